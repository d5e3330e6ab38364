//! Tests the timeouts of a gRPC connection over loopback. The tests advance only the runtime's clock, so the broker's
//! own timers expire nothing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use skylark_broker::Broker;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::RequestId;
use skylark_core::wire::request::{Admin, Request};
use skylark_core::wire::sign;
use skylark_file_store::faulty::TempDir;
use skylark_file_store::{self as store, OpenedStore, OsFileSystem};
use skylark_store::SavedTables;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::limits::TICK;
use super::{Grpc, GrpcBroker};
use crate::clock::Clock;
use crate::server::engine::Engine;
use crate::server::http::HttpRouter;
use crate::server::listen::Listener;

/// The framed `HeartbeatRequest` of a push consumer in the group `g`.
const HEARTBEAT: &[u8] = b"\0\0\0\0\x07\x0a\x03\x12\x01g\x10\x02";
const CLIENTS: [&str; 3] = ["calling", "silent", "streaming"];

async fn start_broker(dir: &TempDir) -> SocketAddr {
    let options = store::Options { segment_size: Some(16 << 20), ..store::Options::default() };
    let OpenedStore { log, backend, recovered } = store::open(OsFileSystem::default(), &dir.0, options, drop).unwrap();
    let clock = Clock::default();
    let broker = Broker::new(BrokerConfig::default(), log, recovered, SavedTables::default(), 7, clock.now());
    let engine = Engine::start(broker, Some(Arc::new(backend)), false, clock, None, Box::new(|_| ()));
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), "--listen").await.unwrap();
    let address = listener.address();
    let router = Arc::new(HttpRouter::new(true, "0123456789abcdef".into(), vec![address], &[]));
    let grpc = Grpc::Broker(GrpcBroker::new(
        &engine,
        router.acl(),
        &super::Directory::of_broker(&BrokerConfig::default(), None),
    ));
    tokio::spawn(listener.with_grpc(grpc).serve(engine, router));
    address
}

async fn open(sender: &SendRequest<Bytes>, client_id: &str, method: &str) -> (ResponseFuture, SendStream<Bytes>) {
    let request = http::Request::post(format!("http://localhost/apache.rocketmq.v2.MessagingService/{method}"))
        .header("content-type", "application/grpc")
        .header("x-mq-client-id", client_id);
    sender.clone().ready().await.unwrap().send_request(request.body(()).unwrap(), false).unwrap()
}

async fn heartbeat(sender: &SendRequest<Bytes>, client_id: &str) {
    let (response, mut stream) = open(sender, client_id, "Heartbeat").await;
    stream.send_data(Bytes::from_static(HEARTBEAT), true).unwrap();
    assert!(response.await.unwrap().into_body().data().await.is_some_and(|data| data.is_ok()));
}

/// Returns the clients that the broker lists as members of the group `g`.
async fn members(address: SocketAddr) -> Vec<&'static str> {
    let request = Request::Admin(Admin::ConsumerConnections { group: "g" });
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&sign::request(&request, RequestId(1), false, None)).await.unwrap();
    let mut frame = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut frame).await.unwrap();
    CLIENTS.into_iter().filter(|id| String::from_utf8_lossy(&frame).contains(id)).collect()
}

/// Advances the runtime's clock one tick at a time, while the client `calling` keeps the connection in use.
async fn advance(sender: &SendRequest<Bytes>, seconds: u64) {
    for _ in 0..seconds / TICK.as_secs() {
        // The clock must run during I/O, because a paused clock jumps ahead whenever all tasks wait.
        tokio::time::pause();
        tokio::time::advance(TICK + Duration::from_millis(10)).await;
        tokio::time::resume();
        heartbeat(sender, "calling").await;
    }
}

#[tokio::test]
async fn session_ends_after_two_minutes_without_a_call() {
    let dir = TempDir::new();
    let address = start_broker(&dir).await;
    let stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let (sender, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let _telemetry = open(&sender, "streaming", "Telemetry").await;
    for client_id in CLIENTS {
        heartbeat(&sender, client_id).await;
    }
    advance(&sender, 115).await;
    assert_eq!(members(address).await, CLIENTS);
    advance(&sender, 20).await;
    assert_eq!(members(address).await, ["calling", "streaming"]);
    heartbeat(&sender, "silent").await;
    assert_eq!(members(address).await, CLIENTS, "the next call opens a new session");
}
