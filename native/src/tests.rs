//! Tests the engine, connections and listeners together over loopback, using a minimal state machine.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use skylark_core::ids::{Call, ConnAddrs, ConnId, LoadId, LogPos, RequestId};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::settings::{TlsMode, TlsServer};
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::encode;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{QueueRef, Request};
use skylark_store::light::LightWrite;
use skylark_store::{CacheMiss, StoreCompletion, StoreRequest, StoreRequestKind, Table};
use tungstenite::{Message, WebSocket};

use crate::clock::Clock;
use crate::server::engine::Engine;
use crate::server::http::HttpRouter;
use crate::server::listen::Listener;
use crate::server::mailbox::{Mailbox, Outbound};
use crate::server::traits::{Admission, Machine, Registration, ServerMachine, StoreExecutor};
use crate::tls;

/// A minimal state machine for tests. It handles requests as follows:
///
/// - `MaxOffset` returns the queue id.
/// - `ViewMessage` returns log slices.
/// - `TopicList` returns a 1 MiB body. The body starts with the number of outputs that the engine has not collected
///   yet.
/// - `MinOffset` gets its response only when the state machine's timer next fires.
/// - `EarliestStoreTime` returns `WouldBlock` until a storage request has completed.
/// - Any other request closes the connection.
///
/// When a connection closes, the state machine emits a `TopicCreated` event so that tests can observe the close.
#[derive(Default)]
pub(crate) struct TestMachine {
    out: VecDeque<Output<Vec<u8>>>,
    parked: Vec<Call>,
    due: Option<Instant>,
    preallocated: bool,
    stopping: bool,
}

impl TestMachine {
    fn reply(&mut self, call: Call, reply: Reply<Vec<u8>>) {
        self.out.push_back(Output::Reply { call, reply });
    }
}

impl Machine for TestMachine {
    type LogSlice = Vec<u8>;
    type Event = ();
    fn handle_request(&mut self, now: Now, call: Call, request: Request<'_>) -> Admission {
        match request {
            Request::MaxOffset(queue) => self.reply(call, Reply::Offset(queue.queue_id.into())),
            Request::ViewMessage { position } => {
                let slices = vec![vec![b'x'; position as usize], b"end".to_vec()];
                self.reply(call, Reply::Messages(slices));
            }
            Request::TopicList => {
                let mut body = format!("{} wait", self.out.len()).into_bytes();
                body.resize(1 << 20, b'.');
                self.reply(call, Reply::Body(body));
            }
            Request::MinOffset(_) => {
                self.parked.push(call);
                self.due = Some(now.mono.plus_ms(20));
            }
            Request::EarliestStoreTime(_) if self.preallocated => self.reply(call, Reply::Timestamp(7)),
            Request::EarliestStoreTime(_) => {
                self.out.push_back(Output::Store(StoreRequest::Preallocate {
                    from: LogPos(0),
                    end: LogPos(1),
                    spare: 0,
                }));
                return Admission::WouldBlock;
            }
            _ => self.out.push_back(Output::Close { conn: call.conn }),
        }
        Admission::Accepted
    }
    fn handle_closed(&mut self, _: Now, _: ConnId) {
        self.out.push_back(Output::Event(ServerEvent::TopicCreated { topic: "closed".into() }));
    }
    fn handle_store_completion(&mut self, _: Now, done: StoreCompletion) {
        self.preallocated = matches!(done, StoreCompletion::Stored { result: Ok(_), .. });
    }
    fn handle_timeout(&mut self, _: Now) {
        self.due = None;
        for call in std::mem::take(&mut self.parked) {
            self.reply(call, Reply::Offset(-1));
        }
    }
    fn handle_stop(&mut self, _: Now) {
        self.stopping = true;
    }
    fn is_stopped(&self) -> bool {
        self.stopping
    }
    fn poll_output(&mut self) -> Option<Output<Vec<u8>>> {
        self.out.pop_front()
    }
    fn poll_timeout(&self) -> Option<Instant> {
        self.due
    }
}

impl ServerMachine for TestMachine {
    fn max_connections(&self) -> usize {
        usize::MAX
    }
    fn unready_reason(&self, _: Now, _: Registration) -> Option<&'static str> {
        self.stopping.then_some("shutting down")
    }
}

struct NullStorage;

impl StoreExecutor for NullStorage {
    fn execute(&self, request: StoreRequest) -> StoreCompletion {
        StoreCompletion::Stored { kind: request.kind().expect("the test machine only preallocates"), result: Ok(None) }
    }
}

/// A storage backend that blocks ConsumeQueue writes and index queries until a log flush or a table write.
struct FlushFirst {
    flush: mpsc::SyncSender<()>,
    flushed: Mutex<mpsc::Receiver<()>>,
    done: mpsc::SyncSender<bool>,
}

impl StoreExecutor for FlushFirst {
    fn execute(&self, request: StoreRequest) -> StoreCompletion {
        match request {
            StoreRequest::WriteUnits { .. } => {
                let flushed = self.flushed.lock().expect("lock").recv_timeout(Duration::from_secs(20));
                self.done.send(flushed.is_ok()).expect("the receiver is alive");
                StoreCompletion::Stored { kind: StoreRequestKind::WriteUnits, result: Ok(None) }
            }
            StoreRequest::Load { id, .. } => {
                let flushed = self.flushed.lock().expect("lock").recv_timeout(Duration::from_secs(20));
                // Several index queries may be waiting for the test's only log flush. Resend the flush signal to
                // unblock the next one.
                let _ = self.flush.try_send(());
                let _ = self.done.try_send(flushed.is_ok());
                StoreCompletion::Loaded { id, result: Ok(Vec::new()) }
            }
            StoreRequest::Flush | StoreRequest::WriteTable { .. } => {
                self.flush.send(()).expect("the receiver is alive");
                StoreCompletion::Stored { kind: request.kind().expect("a write"), result: Ok(None) }
            }
            other => unreachable!("{other:?}"),
        }
    }
}

#[test]
fn flush_does_not_wait_for_queue_writes_or_index_queries() {
    // This test covers guarantee DUR-1.
    let queue_write = StoreRequest::WriteUnits { runs: vec![], light: LightWrite::default(), flush: true };
    let query = |n| {
        let start = Unix(0);
        let end = Unix(i64::MAX);
        let topic = "T".into();
        let key = format!("{n}");
        let max = 1;
        let catch_up_to = LogPos(0);
        StoreRequest::Load { id: LoadId(n), miss: CacheMiss::Index { topic, key, start, end, max, catch_up_to } }
    };
    for earlier_requests in [vec![queue_write], (0..100).map(query).collect()] {
        assert_not_blocked(StoreRequest::Flush, earlier_requests);
    }
}

#[test]
fn votes_and_tables_do_not_wait_for_queue_writes() {
    for table in [Table::Replica, Table::Topics] {
        let queue_write = StoreRequest::WriteUnits { runs: vec![], light: LightWrite::default(), flush: true };
        assert_not_blocked(StoreRequest::WriteTable { table, bytes: vec![] }, vec![queue_write]);
    }
}

fn assert_not_blocked(request: StoreRequest, earlier_requests: Vec<StoreRequest>) {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.max_blocking_threads(4).enable_all().build().expect("runtime");
    let (flush, flushed) = mpsc::sync_channel(1);
    let (done, result) = mpsc::sync_channel(1);
    let out = earlier_requests.into_iter().chain([request]).map(Output::Store).collect();
    let storage = FlushFirst { flush, flushed: Mutex::new(flushed), done };
    let _guard = runtime.enter();
    Engine::start(
        TestMachine { out, ..TestMachine::default() },
        Some(Arc::new(storage)),
        false,
        Clock::default(),
        None,
        Box::new(|_| ()),
    );
    assert_eq!(result.recv_timeout(Duration::from_secs(30)), Ok(true));
}

#[test]
fn inline_flush_runs_on_its_connection_or_the_io_queue() {
    // This test covers guarantee DUR-1.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("runtime");
    let _guard = runtime.enter();
    let (flush, flushed) = mpsc::sync_channel(1);
    let (done, _) = mpsc::sync_channel(1);
    let (_sender, never_flushed) = mpsc::sync_channel(1);
    let storage = Arc::new(FlushFirst { flush, flushed: Mutex::new(never_flushed), done });
    let engine = Engine::start(TestMachine::default(), Some(storage), true, Clock::default(), None, Box::new(|_| ()));
    let conn = ConnId(1);
    let mut last_iteration = 0;
    let mut outbound = Vec::new();
    let mut request_flush = || {
        let effects =
            engine.with_machine_for(conn, &mut last_iteration, &mut outbound, |machine: &mut TestMachine, _| {
                machine.out.push_back(Output::Store(StoreRequest::Flush));
                false
            });
        assert_eq!(
            flushed.try_recv(),
            Err(mpsc::TryRecvError::Empty),
            "the flush must wait so that more requests can share it"
        );
        effects.flush.expect("a flush to run")
    };
    let first = request_flush();
    let second = request_flush();
    assert!(engine.flush(conn, &mut Vec::new(), first).flush.is_none());
    assert_eq!(flushed.try_recv(), Ok(()));
    engine.enqueue_flush(second);
    assert_eq!(flushed.recv_timeout(Duration::from_secs(20)), Ok(()));
}

#[test]
fn one_connection_drains_outputs_for_many() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("runtime");
    let _guard = runtime.enter();
    let engine = Engine::start(TestMachine::default(), None, false, Clock::default(), None, Box::new(|_| ()));
    let local = ([127, 0, 0, 1], 1).into();
    let mut peers: Vec<_> = (1..=20).map(|n| (ConnId(n), Arc::<Mailbox<_>>::default(), 0)).collect();
    for (conn, mailbox, _) in &peers {
        engine.on_connected(*conn, ConnAddrs::new(local, local), mailbox);
    }
    let mut outbound = Vec::new();
    let submit = |(conn, _, last_iteration): &mut (ConnId, _, u64), outbound: &mut Vec<_>| {
        let inputs = |machine: &mut TestMachine, _| {
            machine.reply(Call::new(*conn, 1), Reply::Offset(1));
            false
        };
        engine.with_machine_for(*conn, last_iteration, outbound, inputs).drain_deferred
    };
    for peer in &mut peers {
        submit(peer, &mut outbound);
    }
    engine.drain_batched(ConnId(1), &mut outbound);
    outbound.clear();
    for (_, mailbox, _) in &peers {
        mailbox.take(&mut Vec::new(), None);
    }
    assert!(
        peers.iter_mut().all(|peer| submit(peer, &mut outbound)) && outbound.is_empty(),
        "every connection defers its drain"
    );
    engine.drain_batched(ConnId(1), &mut outbound);
    assert_eq!(outbound.len(), 1, "only the draining connection's response");
    for (_, mailbox, _) in &peers[1..] {
        mailbox.take(&mut outbound, None);
    }
    assert_eq!(outbound.len(), 20);
    // The drain by connection 1 processed all pending outputs, so a second drain adds no responses.
    engine.drain_batched(ConnId(2), &mut outbound);
    assert_eq!(outbound.len(), 20);
    // A connection defers its drain only if another connection has used the engine since its previous request.
    assert_eq!([submit(&mut peers[0], &mut outbound), submit(&mut peers[0], &mut outbound)], [true, false]);
}

#[test]
fn connection_receives_outputs_in_order() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("runtime");
    let _guard = runtime.enter();
    let engine = Engine::start(TestMachine::default(), None, false, Clock::default(), None, Box::new(|_| ()));
    let conn = ConnId(1);
    let mailbox = Arc::<Mailbox<_>>::default();
    let local = ([127, 0, 0, 1], 1).into();
    engine.on_connected(conn, ConnAddrs::new(local, local), &mailbox);
    let write = |machine: &mut TestMachine, n: u8| machine.out.push_back(Output::SendFrame { conn, frame: vec![n] });
    let mut outbound = Vec::new();
    let mut last_iteration = 0;
    let mut own_iteration = |outbound: &mut Vec<_>, n| {
        engine.with_machine_for(conn, &mut last_iteration, outbound, |machine, _| {
            write(machine, n);
            false
        })
    };
    // The connection's own task writes frames 1, 3 and 5, which go directly to `outbound`. Frames 2 and 4 are written
    // from outside that task, so they wait in the connection's mailbox. All five must stay in order.
    own_iteration(&mut outbound, 1);
    engine.with_machine(|machine, _| write(machine, 2));
    own_iteration(&mut outbound, 3);
    engine.with_machine(|machine, _| write(machine, 4));
    mailbox.take(&mut outbound, None);
    own_iteration(&mut outbound, 5);
    let frames = outbound.iter().map(|item| if let Outbound::Frame(frame) = item { frame[0] } else { 0 });
    assert_eq!(frames.collect::<Vec<_>>(), [1, 2, 3, 4, 5]);
}

pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    pub(crate) engine: Arc<Engine<TestMachine>>,
    events: mpsc::Receiver<ServerEvent>,
    pub(crate) runtime: tokio::runtime::Runtime,
}

fn serve() -> Server {
    serve_with_tls(&TlsServer { mode: TlsMode::Disabled, ..TlsServer::default() })
}

pub(crate) fn serve_with_tls(tls: &TlsServer) -> Server {
    serve_on(async {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "--listen").await.expect("a free port");
        listener.with_tls(tls::Acceptor::start(tls).expect("valid TLS files"))
    })
}

pub(crate) fn serve_on(listener: impl Future<Output = Listener>) -> Server {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("runtime");
    let (sender, events) = mpsc::channel();
    let (address, engine) = runtime.block_on(async {
        let on_event = move |event: &ServerEvent| drop(sender.send(event.clone()));
        let storage = Arc::new(NullStorage);
        let engine =
            Engine::start(TestMachine::default(), Some(storage), false, Clock::default(), None, Box::new(on_event));
        let listener = listener.await;
        let address = listener.address();
        let router = Arc::new(HttpRouter::new(true, "0123456789abcdef".into(), vec![address], &[]));
        tokio::spawn(listener.serve(Arc::clone(&engine), router));
        (address, engine)
    });
    Server { address, engine, events, runtime }
}

pub(crate) fn connect(server: &Server) -> TcpStream {
    let stream = TcpStream::connect(server.address).expect("connects");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
    stream
}

pub(crate) fn encode_requests(requests: &[Request<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    for (n, request) in requests.iter().enumerate() {
        encode::request(request, RequestId(n as i32), false, &mut out);
    }
    out
}

/// Reads one frame and returns it without the length prefix.
pub(crate) fn read_frame(stream: &mut impl Read) -> Vec<u8> {
    let mut len = [0; 4];
    stream.read_exact(&mut len).expect("a frame");
    let mut bytes = vec![0; u32::from_be_bytes(len) as usize];
    stream.read_exact(&mut bytes).expect("the rest of the frame");
    bytes
}

pub(crate) fn contains(frame: &[u8], text: &str) -> bool {
    frame.windows(text.len()).any(|w| w == text.as_bytes())
}

pub(crate) fn queue(queue_id: i32) -> QueueRef<'static> {
    QueueRef { topic: "t", queue_id }
}

#[test]
fn responses_are_in_order_for_any_write_size() {
    let server = serve();
    let requests: Vec<_> = (0..1000).map(|n| Request::MaxOffset(queue(n))).collect();
    let bytes = encode_requests(&requests);
    for step in [7, 1000, bytes.len()] {
        let mut stream = connect(&server);
        let mut writer = stream.try_clone().expect("a clone");
        let bytes = bytes.clone();
        let writing =
            std::thread::spawn(move || bytes.chunks(step).for_each(|chunk| writer.write_all(chunk).expect("writes")));
        for n in 0..1000 {
            assert!(contains(&read_frame(&mut stream), &format!("\"offset\":\"{n}\"")), "step {step}, response {n}");
        }
        writing.join().expect("the writer finishes");
    }
}

#[test]
fn log_slices_follow_their_header() {
    let server = serve();
    let mut stream = connect(&server);
    stream
        .write_all(&encode_requests(&[Request::ViewMessage { position: 300_000 }, Request::MaxOffset(queue(5))]))
        .expect("writes");
    let first = read_frame(&mut stream);
    assert!(first.ends_with(b"xxend"));
    assert!(first.len() > 300_003);
    assert!(contains(&read_frame(&mut stream), "\"offset\":\"5\""));
}

#[test]
fn large_responses_are_built_one_at_a_time_sec_10() {
    let server = serve();
    let mut stream = connect(&server);
    stream.write_all(&encode_requests(&vec![Request::TopicList; 100])).expect("writes");
    stream.write_all(&encode_requests(&[Request::MaxOffset(queue(4))])).expect("writes");
    for n in 0..100 {
        assert!(contains(&read_frame(&mut stream)[..300], "0 wait."), "response {n}");
    }
    assert!(contains(&read_frame(&mut stream), "\"offset\":\"4\""));
}

#[test]
fn parked_request_completes_at_its_deadline() {
    let server = serve();
    let mut stream = connect(&server);
    stream.write_all(&encode_requests(&[Request::MinOffset(queue(1)), Request::MaxOffset(queue(2))])).expect("writes");
    assert!(contains(&read_frame(&mut stream), "\"offset\":\"2\""));
    assert!(contains(&read_frame(&mut stream), "\"offset\":\"-1\""));
}

#[test]
fn blocked_request_is_retried_in_order() {
    let server = serve();
    let mut stream = connect(&server);
    let requests = [Request::MaxOffset(queue(1)), Request::EarliestStoreTime(queue(1)), Request::MaxOffset(queue(2))];
    stream.write_all(&encode_requests(&requests)).expect("writes");
    for expected in ["\"offset\":\"1\"", "\"timestamp\":\"7\"", "\"offset\":\"2\""] {
        assert!(contains(&read_frame(&mut stream), expected), "{expected}");
    }
}

#[test]
fn invalid_bytes_close_only_their_connection_sec_8() {
    let server = serve();
    let mut good = connect(&server);
    let hello = [0x16, 3, 1, 0, 200];
    let huge = [0x7F, 0xFF, 0xFF, 0xFF, 0, 0, 0, 0];
    let short = [0, 0, 0, 2, 0, 0];
    for bad in [&hello[..], &huge, &short, b"\xFFgarbage"] {
        let mut stream = connect(&server);
        stream.write_all(bad).expect("writes");
        let mut rest = Vec::new();
        // Either a reset or a clean close is acceptable.
        let _ = stream.read_to_end(&mut rest);
        assert!(rest.is_empty(), "{bad:?}");
        good.write_all(&encode_requests(&[Request::MaxOffset(queue(9))])).expect("writes");
        assert!(contains(&read_frame(&mut good), "\"offset\":\"9\""));
    }
}

#[test]
fn close_follows_pending_responses_and_is_reported() {
    let server = serve();
    let mut stream = connect(&server);
    stream.write_all(&encode_requests(&[Request::MaxOffset(queue(3)), Request::ClusterInfo])).expect("writes");
    assert!(contains(&read_frame(&mut stream), "\"offset\":\"3\""));
    assert_eq!(stream.read(&mut [0]).expect("end of stream"), 0);
    let event = server.events.recv_timeout(Duration::from_secs(20)).expect("an event");
    assert_eq!(event, ServerEvent::TopicCreated { topic: "closed".into() });
}

#[test]
fn websocket_carries_the_remoting_stream() {
    let server = serve();
    let url = format!("ws://{}/ws", server.address);
    let (mut socket, response) = tungstenite::client(url, connect(&server)).expect("an upgrade");
    assert_eq!(response.status(), 101);
    let bytes = encode_requests(&[
        Request::MaxOffset(queue(1)),
        Request::MaxOffset(queue(2)),
        Request::ViewMessage { position: 70_000 },
    ]);
    let (first, second) = bytes.split_at(bytes.len() / 2 + 3);
    socket.send(Message::Binary(first.to_vec().into())).expect("sends");
    socket.send(Message::Ping(vec![1].into())).expect("sends");
    socket.send(Message::Binary(second.to_vec().into())).expect("sends");
    let mut stream = Vec::new();
    while !stream.ends_with(b"xxend") {
        stream.extend(read_binary(&mut socket));
    }
    let mut rest = &stream[..];
    assert!(contains(&read_frame(&mut rest), "\"offset\":\"1\""));
    assert!(contains(&read_frame(&mut rest), "\"offset\":\"2\""));
    assert!(read_frame(&mut rest).len() > 70_000 && rest.is_empty());
    socket.send(Message::Text("text".into())).expect("sends");
    assert!(matches!(socket.read(), Ok(Message::Close(Some(close))) if u16::from(close.code) == 1003));
}

pub(crate) fn read_binary(socket: &mut WebSocket<TcpStream>) -> Vec<u8> {
    loop {
        match socket.read().expect("a message") {
            Message::Binary(bytes) => return bytes.to_vec(),
            Message::Pong(_) => {}
            other => panic!("unexpected message: {other:?}"),
        }
    }
}

#[test]
fn http_is_served_on_the_same_port_with_keep_alive() {
    let server = serve();
    let mut stream = connect(&server);
    for _ in 0..2 {
        write!(stream, "GET /livez HTTP/1.1\r\nHost: {}\r\n\r\n", server.address).expect("writes");
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\nok\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).expect("a response");
            response.push(byte[0]);
        }
        assert!(response.starts_with(b"HTTP/1.1 200 OK\r\n"));
    }
    write!(
        stream,
        "GET /ws?token=0123456789abcdef HTTP/1.1\r\nHost: evil.example\r\nOrigin: http://evil.example\r\n\r\n"
    )
    .expect("writes");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a complete response");
    assert!(response.starts_with("HTTP/1.1 403 "), "{response}");
}

#[test]
fn metrics_and_readiness_are_served_on_the_same_port() {
    let server = serve();
    let get = |path: &str| {
        let mut stream = connect(&server);
        let mut response = String::new();
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").expect("writes");
        stream.read_to_string(&mut response).expect("a complete response");
        response
    };
    // Request the metrics first. Otherwise `skylark_connections` could still include the connection of an earlier HTTP
    // request.
    let metrics = get("/metrics");
    assert!(metrics.contains("\nskylark_connections 1\n"), "{metrics}");
    assert!(get("/readyz").starts_with("HTTP/1.1 200 "));
    server.runtime.block_on(server.engine.stop(Duration::from_secs(20)));
    let response = get("/readyz");
    assert!(response.starts_with("HTTP/1.1 503 ") && response.ends_with("\r\n\r\nshutting down\n"), "{response}");
}

#[test]
fn port_in_use_error_names_the_flag() {
    let server = serve();
    let error = server.runtime.block_on(Listener::bind(server.address, "--broker")).expect_err("the port is in use");
    assert!(error.0.contains("in use") && error.0.contains("--broker"), "{error}");
}

#[test]
fn stop_waits_for_the_machine_and_rejects_later_requests() {
    let server = serve();
    assert!(server.runtime.block_on(server.engine.stop(Duration::from_secs(20))));
    // DEL-4: a stopped server must reject requests, because anything that it acknowledged after its final flush would
    // be lost.
    let mut outbound = Vec::new();
    let effects = server.engine.with_machine_for(ConnId(1), &mut 0, &mut outbound, |_, _| {
        unreachable!("a stopped machine must not receive input")
    });
    assert!(effects.close && outbound.is_empty());
}

#[test]
fn unverified_connection_times_out_on_partial_frame_sec_7() {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().expect("runtime");
    runtime.block_on(async {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let engine = Engine::start(TestMachine::default(), None, false, Clock::default(), None, Box::new(|_| ()));
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "--listen").await.expect("a free port");
        let listener = listener.with_tls(tls::Acceptor::start(&TlsServer::default()).expect("no files"));
        let address = listener.address();
        tokio::spawn(
            listener.serve(engine, Arc::new(HttpRouter::new(true, "0123456789abcdef".into(), vec![address], &[]))),
        );
        // A partial remoting frame, and a partial TLS ClientHello.
        for partial in [[0, 0, 1, 0, 0], [0x16, 3, 1, 0, 200]] {
            let started = tokio::time::Instant::now();
            let mut stream = tokio::net::TcpStream::connect(address).await.expect("connects");
            stream.write_all(&partial).await.expect("writes");
            assert_eq!(stream.read(&mut [0]).await.expect("end of stream"), 0);
            // The runtime's clock is paused, so it jumps to the next deadline when all tasks are idle.
            assert!(started.elapsed() < Duration::from_mins(1), "{:?}", started.elapsed());
        }
    });
}

#[tokio::test(start_paused = true)]
async fn connection_without_credentials_is_closed_sec_7() {
    use skylark_core::auth::{AccessControl, AuthConfig, Users};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let engine = Engine::start(TestMachine::default(), None, false, Clock::default(), None, Box::new(|_| ()));
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "--listen").await.expect("a free port");
    let listener = listener.with_tls(tls::Acceptor::start(&TlsServer::default()).expect("no files"));
    let address = listener.address();
    let router = HttpRouter::new(true, String::new(), Vec::new(), &[]);
    let auth = AuthConfig { authentication: true, ..AuthConfig::default() };
    router.acl().set(&Arc::new(AccessControl::new(auth, "", Users::default())));
    tokio::spawn(listener.serve(engine, Arc::new(router)));
    // A silent peer, and one that repeats a refused request. The clock is virtual.
    for request in [Vec::new(), encode_requests(&[Request::MaxOffset(queue(7))])] {
        let (mut reader, mut writer) = tokio::net::TcpStream::connect(address).await.expect("connects").into_split();
        let mut responses = Vec::new();
        let repeat = async {
            for _ in 0..60 {
                let _ = writer.write_all(&request).await;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::select! {
            () = repeat => panic!("the connection is still open"),
            _ = reader.read_to_end(&mut responses) => assert_eq!(responses.is_empty(), request.is_empty()),
        }
    }
}
