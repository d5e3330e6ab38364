//! Connection events, consumer health, and slow links.

use super::{Fixture, timed, until};
use skylark::client::{Client, ClientConfig, ConnectionEvent, ErrorKind, OutgoingMessage, StartFrom, config};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// A relay forwards at most this many bytes per `TICK` in each direction, which is 200 KiB/s.
const CHUNK: usize = 4 << 10;
const TICK: Duration = Duration::from_millis(20);

/// A slow loopback relay in front of a fixture's NameServer and broker.
struct SlowLink {
    namesrv: String,
    broker: String,
    broker_connections: Arc<AtomicUsize>,
    /// While set, the relay closes its connections when it next has bytes to forward.
    is_down: Arc<AtomicBool>,
    _tasks: JoinSet<()>,
}

impl SlowLink {
    async fn start(fixture: &Fixture) -> Self {
        let bind = async || TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let listeners = [bind().await, bind().await];
        let [namesrv, broker] =
            listeners.each_ref().map(|listener| listener.local_addr().expect("address").to_string());
        assert_eq!(broker.len(), fixture.server.broker.len(), "routes are rewritten in place");
        let counts = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
        let is_down = Arc::new(AtomicBool::new(false));
        let targets = [&fixture.server.namesrv, &fixture.server.broker];
        let mut tasks = JoinSet::new();
        for ((listener, target), count) in listeners.into_iter().zip(targets.map(String::clone)).zip(counts.clone()) {
            let rewrite = [fixture.server.broker.clone(), broker.clone()];
            let is_down = is_down.clone();
            tasks.spawn(async move {
                while let Ok((inbound, _)) = listener.accept().await {
                    count.fetch_add(1, Ordering::SeqCst);
                    let (from_client, to_client) = inbound.into_split();
                    let (from_server, to_server) = TcpStream::connect(&target).await.expect("connect").into_split();
                    tokio::spawn(forward(from_client, to_server, rewrite.clone(), is_down.clone()));
                    tokio::spawn(forward(from_server, to_client, rewrite.clone(), is_down.clone()));
                }
            });
        }
        let [_, broker_connections] = counts;
        Self { namesrv, broker, broker_connections, is_down, _tasks: tasks }
    }
}

/// Copies bytes slowly, and replaces the broker's address with the relay's, so that routes lead through the relay.
async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, [old, new]: [String; 2], is_down: Arc<AtomicBool>) {
    let mut buffer = vec![0; CHUNK];
    while let Ok(len @ 1..) = from.read(&mut buffer).await {
        let chunk = &mut buffer[..len];
        while let Some(at) = chunk.windows(old.len()).position(|window| window == old.as_bytes()) {
            chunk[at..at + old.len()].copy_from_slice(new.as_bytes());
        }
        if is_down.load(Ordering::SeqCst) || to.write_all(chunk).await.is_err() {
            return;
        }
        tokio::time::sleep(TICK).await;
    }
}

#[tokio::test]
async fn transfers_that_outlast_every_timeout_complete_on_one_connection() {
    let fixture = Fixture::start(1).await;
    // This body takes five seconds in each direction.
    let body = vec![b'x'; 1 << 20];
    let direct = fixture.client.producer("p").expect("a producer");
    direct.send(OutgoingMessage::new("jobs", body.clone())).await.expect("send");
    let link = SlowLink::start(&fixture).await;
    let connect = async || {
        let settings = ClientConfig { pull_suspend: 500, pull_timeout: 3_000, ..config(&link.namesrv) };
        Client::connect_with(settings).await.expect("connect")
    };
    let producer = connect().await.producer("p").expect("a producer");
    let mut consumer = connect().await.consumer("g", "jobs").from(StartFrom::First).start().expect("a consumer");
    let upload = producer.send(OutgoingMessage::new("results", body.clone()));
    let (sent, received) = timed(async { tokio::join!(upload, consumer.next()) }).await;
    sent.expect("the upload completes");
    assert!(received.expect("the download completes").body.as_ref() == Ok(&body));
    assert_eq!(fixture.stored("results").await, 1);
    assert_eq!(link.broker_connections.load(Ordering::SeqCst), 2, "each client connects once");
}

#[tokio::test]
async fn outage_is_reported_and_trouble_clears_without_a_message() {
    let fixture = Fixture::start(1).await;
    let link = SlowLink::start(&fixture).await;
    let settings = ClientConfig { pull_suspend: 200, pull_error_delay: 100, ..config(&link.namesrv) };
    let client = Client::connect_with(settings).await.expect("connect");
    let mut events = client.connection_events();
    let connected = |address: &str| Some(ConnectionEvent::Connected { address: address.to_owned() });
    assert_eq!(timed(events.next()).await, connected(&link.namesrv));
    let consumer = client.consumer("g", "jobs").start().expect("a consumer");
    timed(consumer.ready()).await.expect("joined");
    assert_eq!((timed(events.next()).await, consumer.trouble()), (connected(&link.broker), None));

    link.is_down.store(true, Ordering::SeqCst);
    while timed(events.next()).await != Some(ConnectionEvent::Disconnected { address: link.broker.clone() }) {}
    until(async || consumer.trouble().is_some_and(|error| error.kind == ErrorKind::Connect)).await;
    link.is_down.store(false, Ordering::SeqCst);
    while timed(events.next()).await != connected(&link.broker) {}
    until(async || consumer.trouble().is_none()).await;

    timed(client.close()).await;
    timed(async { while events.next().await.is_some() {} }).await;
}

#[tokio::test]
async fn refused_connection_is_reported_with_its_reason() {
    let Fixture { client, server, _dir } = Fixture::start(1).await;
    let mut events = client.connection_events();
    let address = server.namesrv.clone();
    server.kill();
    while timed(events.next()).await != Some(ConnectionEvent::Disconnected { address: address.clone() }) {}
    assert_eq!(client.admin().topics().await.expect_err("the server is gone").kind, ErrorKind::NoNameServer);
    let reason = "connection refused".to_owned();
    assert_eq!(timed(events.next()).await, Some(ConnectionEvent::ConnectFailed { address, reason }));
}
