//! Tests of the Rust client and the CLI commands built on it. Each test starts its own server on free loopback ports.
#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use skylark::client::{
    Client, ConsumerEvent, ErrorKind, Message, OutgoingMessage, QueuePosition, SendOptions, SendStatus, StartFrom,
    config,
};
use skylark_core::time::Unix;
use tokio::time::timeout;

/// Enables broker features that are off by default, and shortens the transaction check delay.
const SETTINGS: &str = "enablePropertyFilter=true
recallMessageEnable=true
transactionTimeOut=500
transactionCheckInterval=500
";
/// A generous timeout that only a hang should reach.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the path of the `skylark` binary, derived from the test executable's path. A compile-time path could point
/// into another checkout.
fn skylark_binary() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let profile = test.ancestors().find(|dir| dir.join(".cargo-lock").exists()).unwrap();
    profile.join(format!("skylark{}", std::env::consts::EXE_SUFFIX))
}

/// Returns a loopback address that refuses connections until a server binds it. Linux gives its port to no other socket.
fn reserve_address() -> String {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket.set_reuseaddr(true).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    if cfg!(target_os = "linux") {
        std::mem::forget(socket);
    }
    address
}

/// A `skylark up` process with its own directory. Dropping it kills the process and deletes the directory.
struct Server {
    child: Child,
    dir: PathBuf,
    namesrv: String,
    broker: String,
}

impl Server {
    fn start() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let n = NEXT.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("skylark-client-{}-{n}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        Self::start_in(dir, &reserve_address(), &reserve_address())
    }

    fn start_in(dir: PathBuf, namesrv: &str, broker: &str) -> Self {
        let settings = dir.join("broker.conf");
        std::fs::write(&settings, SETTINGS).unwrap();
        let mut child = Command::new(skylark_binary())
            .args(["up", "--json", "--segment-size", "16M", "--namesrv", namesrv, "--broker", broker, "--dir"])
            .arg(&dir)
            .arg("-c")
            .arg(&settings)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let printed: serde_json::Value = serde_json::from_str(&line).expect("the server prints its addresses as JSON");
        let address = |name: &str| printed[name].as_str().unwrap().to_owned();
        Self { namesrv: address("namesrv"), broker: address("broker"), child, dir }
    }

    fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    async fn client(&self) -> Client {
        Client::connect(&self.namesrv).await.unwrap()
    }

    fn run(&self, args: &[&str], input: &str) -> Output {
        let mut child = Command::new(skylark_binary())
            .args(args)
            .env("NAMESRV_ADDR", &self.namesrv)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

async fn timed<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.expect("timed out")
}

#[tokio::test]
async fn messages_are_received_once_and_offsets_persist() {
    let server = Server::start();
    let client = server.client().await;
    let producer = client.producer("p").unwrap();
    for i in 0..20 {
        let message = OutgoingMessage::new("orders", format!("{i}")).tag(if i % 2 == 0 { "even" } else { "odd" });
        let sent = timed(producer.send(message.key(format!("k{i}")))).await.unwrap();
        assert_eq!((sent.status, &*sent.queue.topic), (SendStatus::SendOk, "orders"));
    }
    let mut consumer = client.consumer("g", "orders").tags("even").from(StartFrom::First).start().unwrap();
    let mut received = Vec::new();
    while received.len() < 10 {
        let message = timed(consumer.next()).await.unwrap();
        assert_eq!(message.tag(), Some("even"));
        received.push(message.text().unwrap().parse::<u32>().unwrap());
        if received.len() == 10 {
            message.ack();
        }
    }
    received.sort_unstable();
    assert_eq!(received, (0..20).filter(|i| i % 2 == 0).collect::<Vec<_>>());
    timed(consumer.close()).await;
    // DEL-2: without faults there are no duplicates. The group resumes after the last acked message.
    let mut consumer = client.consumer("g", "orders").tags("even").from(StartFrom::First).start().unwrap();
    timed(producer.send(OutgoingMessage::new("orders", "next").tag("even"))).await.unwrap();
    assert_eq!(timed(consumer.next()).await.unwrap().text(), Some("next"));
    timed(client.close()).await;
    assert_eq!(producer.send(OutgoingMessage::new("orders", "x")).await.unwrap_err().kind, ErrorKind::Closed);
    assert!(timed(consumer.next()).await.is_none(), "consumers end when their client is closed");
}

#[tokio::test]
async fn long_polling_delivers_immediately() {
    let server = Server::start();
    let client = server.client().await;
    let admin = client.admin();
    let mut config = timed(admin.topic_configs(&server.broker)).await.unwrap().remove(0);
    config.name = "live".to_owned();
    config.read_queues = 1;
    config.write_queues = 1;
    config.perm = 6;
    timed(admin.create_topic(config, None)).await.unwrap();
    let mut consumer = client.consumer("g", "live").start().unwrap();
    while !matches!(timed(consumer.next_event()).await, Some(ConsumerEvent::Assigned(queues)) if queues.len() == 1) {}
    let producer = client.producer("p").unwrap();
    for i in 0..50 {
        timed(producer.send(OutgoingMessage::new("live", format!("{i}")))).await.unwrap();
        // The timeout is far shorter than the 15 s for which the broker suspends a pull, so the test fails if the pull
        // is not woken.
        let message =
            timeout(Duration::from_secs(5), consumer.next()).await.expect("the suspended pull is woken").unwrap();
        assert_eq!((message.text(), message.offset), (Some(format!("{i}").as_str()), i));
    }
    let stats = timed(admin.topic_stats("live")).await.unwrap();
    assert_eq!((stats.len(), stats[0].max), (1, 50));
    assert!(timed(admin.topics()).await.unwrap().contains(&"live".to_owned()));
    assert_eq!(timed(admin.clusters()).await.unwrap().brokers[0].master(), Some(server.broker.as_str()));
    assert!(!timed(admin.broker_info("broker-a")).await.unwrap().is_empty());
    assert_eq!(timed(admin.route("live")).await.unwrap().queues.len(), 1);
}

#[tokio::test]
async fn two_members_split_queues_without_loss() {
    let server = Server::start();
    let client_a = server.client().await;
    let client_b = server.client().await;
    let producer = client_a.producer("p").unwrap();
    for i in 0..40 {
        timed(producer.send(OutgoingMessage::new("shared", format!("{i}")))).await.unwrap();
    }
    let mut a = client_a.consumer("g", "shared").from(StartFrom::First).start().unwrap();
    let mut b = client_b.consumer("g", "shared").from(StartFrom::First).start().unwrap();
    let mut seen = std::collections::BTreeSet::new();
    let all: std::collections::BTreeSet<String> = (0..60).map(|i| i.to_string()).collect();
    // The remaining messages are sent once both consumers have their queues.
    let mut more = Some(());
    timed(async {
        while seen != all {
            if more.is_some() && a.assigned().len() == 2 && b.assigned().len() == 2 {
                more = None;
                for i in 40..60 {
                    producer.send(OutgoingMessage::new("shared", format!("{i}"))).await.unwrap();
                }
            }
            let event = tokio::select! { event = a.next_event() => event, event = b.next_event() => event };
            if let Some(ConsumerEvent::Message(message)) = event {
                seen.insert(message.text().unwrap().to_owned());
            }
        }
    })
    .await;
    let queues_a = a.assigned();
    let queues_b = b.assigned();
    assert_eq!((queues_a.len(), queues_b.len()), (2, 2));
    assert!(queues_a.iter().all(|queue| !queues_b.contains(queue)));
    // When one consumer leaves, the other is assigned all queues.
    timed(a.close()).await;
    timed(async {
        while b.assigned().len() < 4 {
            b.next_event().await;
        }
    })
    .await;
}

#[tokio::test]
async fn held_message_blocks_committed_offset() {
    let server = Server::start();
    let client = server.client().await;
    let producer = client.producer("p").unwrap();
    let queue = timed(producer.send(OutgoingMessage::new("t", "0"))).await.unwrap().queue;
    let options = SendOptions { queue: Some(queue.clone()), ..SendOptions::default() };
    for body in ["1", "2"] {
        timed(producer.send_with(OutgoingMessage::new("t", body), &options)).await.unwrap();
    }
    let mut consumer = client.consumer("g", "t").from(StartFrom::First).start().unwrap();
    let first = timed(consumer.next()).await.unwrap().hold();
    let second = timed(consumer.next()).await.unwrap();
    second.ack();
    let third = timed(consumer.next()).await.unwrap();
    third.nack();
    timed(consumer.close()).await;
    // Message "0" was held and never acked, so the committed offset stays at 0.
    let progress = timed(client.admin().consume_stats("g", Some("t"))).await.unwrap();
    let queue_progress = progress.iter().find(|progress| progress.queue == queue).unwrap();
    assert_eq!((queue_progress.consumer, queue_progress.broker), (0, 3), "DEL-4");
    assert_eq!(first.text(), Some("0"));
}

#[tokio::test]
async fn sharding_keys_ordered_consumption_and_nack_delay_work() {
    let server = Server::start();
    let client = server.client().await;
    let producer = client.producer("p").unwrap();
    let mut queues = Vec::new();
    for key in ["abc", "a", "abc"] {
        queues.push(timed(producer.send(OutgoingMessage::new("t", key).by(key))).await.unwrap().queue);
    }
    assert_eq!(queues[0], queues[2]);
    assert_ne!(queues[0], queues[1], "their hashes are 96354 and 97");

    // The application is notified when the topic's queues change, because sharding keys may then map to other queues.
    let (sender, mut moved) = tokio::sync::mpsc::unbounded_channel();
    producer.on_moved(move |queues| {
        let _ = sender.send(queues.len());
    });
    server.run(&["topic", "create", "t", "--queues", "16"], "");
    // The topic now has more queues. Starting a consumer makes the client refresh its cached route.
    let mut reader = client.consumer("readers", "t").from(StartFrom::First).start().unwrap();
    timed(reader.next()).await.unwrap().ack();
    timed(producer.send(OutgoingMessage::new("t", "x").by("a"))).await.unwrap();
    assert_eq!(timed(moved.recv()).await, Some(16));

    let mut ordered_consumer = client.consumer("ordered", "t").from(StartFrom::First).ordered().start().unwrap();
    let first = timed(ordered_consumer.next()).await.unwrap().hold();
    let second = timed(ordered_consumer.next()).await.unwrap();
    assert_ne!(first.queue, second.queue, "the next message of the same queue waits for the ack");
    first.ack();
    timed(ordered_consumer.close()).await;
    let mut consumer = client.consumer("g", "t").from(StartFrom::First).start().unwrap();
    let started = Instant::now();
    timed(consumer.next()).await.unwrap().nack_after(Duration::from_millis(900));
    while timed(consumer.next()).await.unwrap().reconsume_times == 0 {}
    assert!(started.elapsed() >= Duration::from_secs(1), "1 s is the first delay level");
}

#[tokio::test]
async fn batches_and_oneway_sends_arrive() {
    let server = Server::start();
    let client = server.client().await;
    let producer = client.producer("p").unwrap();
    let batch: Vec<_> = (0..32).map(|i| OutgoingMessage::new("t", format!("b{i}"))).collect();
    let results = timed(producer.send_batch(&batch)).await.unwrap();
    assert_eq!(results.len(), 32);
    assert!(results.windows(2).all(|pair| pair[0].offset.map(|at| at + 1) == pair[1].offset));
    timed(producer.send_oneway(OutgoingMessage::new("t", "oneway"))).await.unwrap();
    for topic in ["t", "new"] {
        let sent =
            timed(producer.send_choosing(OutgoingMessage::new(topic, "chosen"), |queues| &queues[2])).await.unwrap();
        assert_eq!((&*sent.queue.topic, sent.queue.id), (topic, 2));
    }
    let mut consumer = client.consumer("g", "t").from(StartFrom::First).start().unwrap();
    let mut received = std::collections::BTreeSet::new();
    while received.len() < 34 {
        received.insert(timed(consumer.next()).await.unwrap().text().unwrap().to_owned());
    }
    assert!(received.contains("oneway") && received.contains("b31"));
}

#[tokio::test]
async fn transaction_is_resolved_explicitly_or_by_check() {
    let server = Server::start();
    let client = server.client().await;
    let producer = client.producer("p").unwrap();
    producer.on_check(|message| message.text().map(|text| text == "forgotten"));
    let mut consumer = client.consumer("g", "t").from(StartFrom::First).start().unwrap();
    let rolled_back = timed(producer.begin(OutgoingMessage::new("t", "never"))).await.unwrap();
    timed(rolled_back.rollback()).await.unwrap();
    let committed = timed(producer.begin(OutgoingMessage::new("t", "committed"))).await.unwrap();
    assert_eq!(timed(committed.commit()).await.unwrap().status, SendStatus::SendOk);
    assert_eq!(timed(consumer.next()).await.unwrap().text(), Some("committed"));
    for body in ["dropped", "forgotten"] {
        drop(timed(producer.begin(OutgoingMessage::new("t", body))).await.unwrap());
    }
    assert_eq!(timed(consumer.next()).await.unwrap().text(), Some("forgotten"));
    timed(client.close()).await;
}

#[tokio::test]
async fn request_reply_and_recall_work() {
    let server = Server::start();
    let client = server.client().await;
    let other = server.client().await;
    let producer = client.producer("p").unwrap();
    timed(producer.send(OutgoingMessage::new("sums", "0").property("price", "9"))).await.unwrap();
    let mut cheap = other.consumer("g", "sums").sql("price < 5").from(StartFrom::First).start().unwrap();
    let responder = tokio::spawn(async move {
        let request = cheap.next().await.unwrap();
        request.reply(format!("{}!", request.text().unwrap())).await.unwrap();
    });
    let request = OutgoingMessage::new("sums", "4").property("price", "1");
    assert_eq!(timed(producer.request(request, TIMEOUT)).await.unwrap().text(), Some("4!"));
    timed(responder).await.unwrap();
    let error =
        timed(producer.request(OutgoingMessage::new("sums", "5"), Duration::from_millis(50))).await.unwrap_err();
    assert!(error.kind == ErrorKind::Timeout && error.message.contains("no reply within"), "{error}");

    let late = OutgoingMessage::new("sums", "late").delay(Duration::from_mins(1));
    let (sent, handle) = timed(producer.send_recallable(late)).await.unwrap();
    timed(producer.recall(&sent, &handle)).await.unwrap();
    let error = timed(producer.recall(&sent, "no handle")).await.unwrap_err();
    assert!(error.message.contains("recall a message in topic 'sums'"), "{error}");
}

#[tokio::test]
async fn seek_works_with_custom_allocation() {
    let server = Server::start();
    let client = server.client().await;
    let producer = client.producer("p").unwrap();
    // This batch is too large for one request.
    let batch: Vec<_> = (0..9).map(|_| OutgoingMessage::new("t", vec![b'x'; 1 << 20])).collect();
    let results = timed(producer.send_batch(&batch)).await.unwrap();
    assert_eq!(results.len(), 9);
    let queues = timed(producer.queues("t")).await.unwrap();
    assert!(queues.len() > 1 && results.iter().all(|result| queues.contains(&result.queue)));
    let queue = results[0].queue.clone();
    let count = results.iter().filter(|result| result.queue == queue).count();
    let chosen = queue.clone();
    let offset = results[0].offset.unwrap();
    let consumer = client.consumer("g", "t").allocate(move |all, members, me| {
        assert!(all.len() > 1 && members == [me.to_owned()]);
        vec![chosen.clone()]
    });
    let mut consumer = consumer.from(StartFrom::First).start().unwrap();
    for _ in 0..2 {
        for _ in 0..count {
            assert_eq!(timed(consumer.next()).await.unwrap().queue, queue);
        }
        consumer.seek(&queue, QueuePosition::Offset(offset)).unwrap();
    }
    assert_eq!(consumer.assigned(), std::slice::from_ref(&queue));
    let error =
        consumer.seek(&skylark::client::MessageQueue { id: 77, ..queue }, QueuePosition::Offset(0)).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Usage);
}

#[tokio::test]
async fn dropped_send_is_canceled_and_frees_capacity() {
    let server = Server::start();
    let mut settings = config(&server.namesrv);
    settings.max_sends = 1;
    let client = Client::connect_with(settings).await.unwrap();
    let producer = client.producer("p").unwrap();
    for _ in 0..20 {
        let mut send = Box::pin(producer.send(OutgoingMessage::new("t", "dropped")));
        // Poll once to start the send, then drop it.
        assert!(poll_once(&mut send).await.is_none());
        drop(send);
    }
    timed(producer.send(OutgoingMessage::new("t", "kept"))).await.unwrap();
}

async fn poll_once<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
    std::future::poll_fn(|cx| match std::pin::Pin::new(&mut *future).poll(cx) {
        std::task::Poll::Ready(output) => std::task::Poll::Ready(Some(output)),
        std::task::Poll::Pending => std::task::Poll::Ready(None),
    })
    .await
}

#[tokio::test]
async fn client_reconnects_after_server_is_killed() {
    let mut server = Server::start();
    let client = server.client().await;
    let producer = client.producer("p").unwrap();
    timed(producer.send(OutgoingMessage::new("t", "before"))).await.unwrap();
    let mut consumer = client.consumer("g", "t").from(StartFrom::First).start().unwrap();
    assert_eq!(timed(consumer.next()).await.unwrap().text(), Some("before"));
    server.kill();
    let error = timed(producer.send(OutgoingMessage::new("t", "lost"))).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Connect, "{error}");
    assert!(error.retryable());
    loop {
        match timed(consumer.next_event()).await.unwrap() {
            ConsumerEvent::Trouble(error) => {
                assert_eq!(error.kind, ErrorKind::Connect);
                break;
            }
            ConsumerEvent::Assigned(_) => {}
            ConsumerEvent::Message(message) => panic!("{message:?}"),
        }
    }
    let dir = server.dir.clone();
    let namesrv = server.namesrv.clone();
    let broker = server.broker.clone();
    let restarted = Server::start_in(dir, &namesrv, &broker);
    // The restarted server reuses the directory, so dropping the first `Server` must not delete it.
    server.dir = PathBuf::from("/nonexistent");
    timed(async {
        while producer.send(OutgoingMessage::new("t", "after")).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
    loop {
        let message = timed(consumer.next()).await.unwrap();
        if message.text() == Some("after") {
            break;
        }
        // "before" may be redelivered, because its ack may not have been committed (DEL-2).
        assert_eq!(message.text(), Some("before"));
    }
    drop(restarted);
}

#[tokio::test]
async fn deferred_messages_survive_restart_and_are_never_early() {
    // This test covers guarantee DEL-5.
    let mut server = Server::start();
    let send = |server: &Server, args: &[&str]| {
        let sent = server.run(&[&["produce", "waits"], args].concat(), "");
        assert!(text(&sent.stdout).starts_with("SEND_OK "), "{}", text(&sent.stderr));
    };
    let started = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    send(&server, &["1000", "--level", "1"]);
    send(&server, &["1500", "--delay", "1500ms"]);
    send(&server, &["0", "--deliver-at", "2020-01-01T00:00:00Z"]);
    server.kill();
    let restarted = Server::start_in(server.dir.clone(), "127.0.0.1:0", "127.0.0.1:0");
    // The restarted server reuses the directory, so dropping the first `Server` must not delete it.
    server.dir = PathBuf::from("/nonexistent");
    send(&restarted, &["700", "--delay", "700ms"]);
    let client = restarted.client().await;
    let mut consumer = client.consumer("g", "waits").from(StartFrom::First).start().unwrap();
    let mut delays = Vec::new();
    while delays.len() < 4 {
        let message = timed(consumer.next()).await.unwrap();
        let wait: i64 = message.text().unwrap().parse().unwrap();
        assert!(message.stored.0 >= started + wait, "the message with a delay of {wait} ms was delivered early");
        delays.push(wait);
        message.ack();
    }
    delays.sort_unstable();
    assert_eq!(delays, [0, 700, 1000, 1500]);
    timed(client.close()).await;
}

#[tokio::test]
async fn bad_addresses_give_clear_errors() {
    let error = Client::connect("nowhere").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Usage);
    assert!(error.to_string().contains("host:port"), "{error}");
    let error = timed(Client::connect(&reserve_address())).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NoNameServer);
    assert!(error.to_string().contains("connection refused"), "{error}");
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn cli_produces_and_consumes() {
    let server = Server::start();
    let created = server.run(&["topic", "create", "t", "--queues", "2"], "");
    assert_eq!((created.status.code(), text(&created.stderr)), (Some(0), String::new()));
    let sent = server.run(&["produce", "t", "hello", "--tag", "x", "--key", "k", "--property", "a=b"], "");
    assert!(text(&sent.stdout).starts_with("SEND_OK "), "{}", text(&sent.stderr));
    let lines = (0..500).map(|i| format!("line {i}")).collect::<Vec<_>>().join("\n");
    let sent = server.run(&["produce", "t", "--quiet"], &lines);
    assert!(text(&sent.stderr).contains("500 messages sent"), "{}", text(&sent.stderr));
    let consumed = server.run(&["consume", "t", "--from", "first", "--count", "501"], "");
    let printed = text(&consumed.stdout);
    assert_eq!((printed.lines().count(), consumed.status.code()), (501, Some(0)));
    assert!(printed.lines().any(|line| line.ends_with("[x] #k hello")), "{printed}");
    let consumed = server.run(&["consume", "t", "--from", "first", "--tags", "x", "--count", "1", "--json"], "");
    let json: serde_json::Value = serde_json::from_slice(&consumed.stdout).unwrap();
    assert_eq!((&json["body"], &json["properties"]["a"]), (&"hello".into(), &"b".into()));
    let stats = server.run(&["topic", "stats", "t", "--json"], "");
    let rows: Vec<serde_json::Value> = serde_json::from_slice(&stats.stdout).unwrap();
    assert_eq!(rows.iter().map(|row| row["max"].as_u64().unwrap()).sum::<u64>(), 501);
    let one = server.run(&["topic", "create", "one", "--queues", "1"], "");
    assert_eq!(text(&one.stdout), "topic one has 1 queue on each broker\n");
    // ORD-1: a queue stores and delivers messages in the order in which they were sent.
    let sent = server.run(&["produce", "one"], &lines);
    let offsets = text(&sent.stdout).lines().map(|l| l.rsplit('@').next().unwrap().to_owned()).collect::<Vec<_>>();
    assert_eq!(offsets, (0..500).map(|i| i.to_string()).collect::<Vec<_>>());
    let consumed = server.run(&["consume", "one", "--from", "first", "--count", "500"], "");
    let bodies = text(&consumed.stdout).lines().map(|l| l.split_once(' ').unwrap().1.to_owned()).collect::<Vec<_>>();
    assert_eq!(bodies.join("\n"), lines);
    let list = server.run(&["topic", "list"], "");
    assert!(text(&list.stdout).lines().any(|topic| topic == "t"));
}

#[test]
fn cli_errors_name_the_cause() {
    let server = Server::start();
    for (args, code, part) in [
        (&["topic", "stats", "nope"][..], 1, "nope"),
        (&["topic", "create", "a b"], 1, "invalid topic name [a b]"),
        (&["topic", "create", "t", "--broker", "zz"], 1, "zz"),
        (&["produce", "t", ""], 1, "empty"),
        (&["produce", "t", "x", "--namesrv", "here:x"], 2, "HOST:PORT"),
        (&["consume", "t", "--from", "noon"], 2, "milliseconds"),
        (&["up", "--segment-size", "3"], 2, "a multiple of 64K"),
    ] {
        let output = server.run(args, "");
        let printed = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{printed}");
        assert!(printed.contains(part), "{printed}");
    }
}

#[tokio::test]
async fn key_query_works_before_and_after_kill() {
    let mut server = Server::start();
    let client = server.client().await;
    let producer = client.producer("p").unwrap();
    let mut ids = Vec::new();
    for n in 0..20 {
        let message = OutgoingMessage::new("orders", format!("order {n}")).key(format!("o-{n}")).key("all");
        ids.push(timed(producer.send(message)).await.unwrap().message_id);
    }
    let admin = client.admin();
    let all_times = Unix(0)..=Unix(i64::MAX);
    let texts = |found: Vec<Message>| found.iter().map(|m| m.text().unwrap().to_owned()).collect::<Vec<_>>();
    // Query immediately: the result must not depend on background indexing having caught up.
    let found = timed(admin.query_messages("orders", "o-7", false, all_times.clone(), 32)).await.unwrap();
    assert_eq!(texts(found), ["order 7"]);
    let found = timed(admin.query_messages("orders", &ids[3], true, all_times.clone(), 32)).await.unwrap();
    assert_eq!(texts(found), ["order 3"]);
    let found = timed(admin.query_messages("orders", "all", false, all_times.clone(), 3)).await.unwrap();
    assert_eq!(texts(found), ["order 17", "order 18", "order 19"]);
    let found = timed(admin.query_messages("orders", "o-77", false, all_times.clone(), 32)).await.unwrap();
    assert!(found.is_empty());
    let out = server.run(&["query", "--topic", "orders", "--key", "o-7", "--json"], "");
    let line: serde_json::Value = serde_json::from_slice(&out.stdout).unwrap();
    assert_eq!((line["body"].as_str(), out.status.code()), (Some("order 7"), Some(0)));
    let out = server.run(&["query", "--topic", "orders", "--key", "o-77"], "");
    assert_eq!(out.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&out.stderr).contains("no message with key 'o-77' found in topic 'orders'"));
    client.close().await;
    server.kill();
    let dir = server.dir.clone();
    let namesrv = server.namesrv.clone();
    let broker = server.broker.clone();
    // The restarted server reuses the directory, so dropping the first `Server` must not delete it.
    server.dir = PathBuf::from("/nonexistent");
    let server = Server::start_in(dir, &namesrv, &broker);
    let client = server.client().await;
    let found = timed(client.admin().query_messages("orders", "all", false, all_times, 64)).await.unwrap();
    assert_eq!(found.len(), 20);
    client.close().await;
}

#[test]
fn store_opens_more_files_than_soft_fd_limit() {
    use skylark_core::ids::LogPos;
    use skylark_file_store::{Options, OsFileSystem, open};
    use skylark_store::StoreRequest;
    let dir = std::env::temp_dir().join(format!("skylark-files-{}", std::process::id()));
    let options = Options { segment_size: Some(64 << 10), ..Options::default() };
    let store = open(OsFileSystem::default(), &dir, options, |_| ()).unwrap();
    store.backend.execute(StoreRequest::Preallocate { from: LogPos(0), end: LogPos(100 * (64 << 10)), spare: 0 });
    store.backend.close().unwrap();
    drop(store);
    let limited = Command::new("sh")
        .args(["-c", "ulimit -Sn 50 && exec \"$0\" \"$@\""])
        .arg(skylark_binary())
        .args(["store", "verify", "--dir"])
        .arg(&dir)
        .output();
    let out = limited.unwrap();
    let segments = std::fs::read_dir(dir.join("commitlog")).unwrap().count();
    std::fs::remove_dir_all(&dir).unwrap();
    assert!(out.status.success() && segments == 100, "{segments}: {}", text(&out.stderr));
}
