//! Tests graceful shutdown under load. On SIGTERM the server stops accepting sends, exits with status 0, and keeps every
//! acknowledged message. The guarantees for a killed process (docs/reference/guarantees.md, "Durability") also apply to a
//! graceful shutdown.

use crate::crash::CRASH_LOG_LINE;
use skylark_tests::{Connection, Flush, Options, Server, TempDir, spawn_confined};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const PRODUCERS: i32 = 4;
const GROUP: &str = "drain";

/// Sends until a send is refused or the connection closes. Returns the acknowledged bodies in order.
fn produce(mut conn: Connection, queue: i32, acked: &AtomicUsize) -> Vec<Vec<u8>> {
    let mut bodies = Vec::new();
    loop {
        let body = format!("{queue}-{}", bodies.len()).into_bytes();
        match conn.send("T", queue, "", &body) {
            Ok(Ok(_)) => bodies.push(body),
            Ok(Err(refusal)) => {
                // SERVICE_NOT_AVAILABLE, which makes official clients switch to another broker immediately.
                assert_eq!(refusal.code, 14, "{refusal:?}");
                return bodies;
            }
            Err(_) => return bodies,
        }
        acked.fetch_add(1, Ordering::Relaxed);
    }
}

/// Consumes and commits until the connection closes. Returns the last acknowledged commit.
fn consume(mut conn: Connection, queue: i32) -> i64 {
    let mut next = 0;
    let mut committed = 0;
    while let Ok(pulled) = conn.pull("T", queue, next, 8, "*") {
        next = pulled.next;
        if conn.try_commit(GROUP, "T", queue, next).is_err() {
            break;
        }
        committed = next;
    }
    committed
}

#[test]
fn shutdown_under_load_keeps_acknowledged_messages() {
    for flush in [Flush::Async, Flush::Sync] {
        let tmp = TempDir::new();
        let options = Options { flush, ..Options::default() };
        let server = Server::start(&tmp, &options);
        server.create_topic("T", PRODUCERS as u32);
        let acked = AtomicUsize::new(0);
        let connect_all = || (0..PRODUCERS).map(|queue| (queue, server.connect()));
        let producing: Vec<_> = connect_all().collect();
        let consuming: Vec<_> = connect_all().collect();
        let (sent, committed) = std::thread::scope(|scope| {
            let acked = &acked;
            let producers: Vec<_> =
                producing.into_iter().map(|(queue, conn)| scope.spawn(move || produce(conn, queue, acked))).collect();
            let consumers: Vec<_> =
                consuming.into_iter().map(|(queue, conn)| scope.spawn(move || consume(conn, queue))).collect();
            skylark_tests::wait_for("load", Duration::from_secs(30), || {
                (acked.load(Ordering::Relaxed) > 2000).then_some(())
            });
            assert!(server.stop().success(), "the server did not exit with status 0");
            let sent: Vec<_> = producers.into_iter().map(|handle| handle.join().expect("a producer")).collect();
            let committed: Vec<_> = consumers.into_iter().map(|handle| handle.join().expect("a consumer")).collect();
            (sent, committed)
        });
        let server = Server::start(&tmp, &options);
        let mut conn = server.connect();
        for (queue, (sent, committed)) in (0..).zip(sent.iter().zip(committed)) {
            let stored: Vec<_> = conn.pull_all("T", queue, 0).into_iter().map(|record| record.body).collect();
            // The last message may have been stored without its response arriving.
            assert!(
                stored.starts_with(sent) && stored.len() <= sent.len() + 1,
                "queue {queue}: {} messages stored, {} acknowledged",
                stored.len(),
                sent.len()
            );
            let offset = conn.group_offset(GROUP, "T", queue).unwrap_or(0);
            assert!(offset >= committed, "queue {queue}: committed {committed}, stored {offset}");
        }
    }
}

/// SIGTERM can arrive at any time, including during recovery after a kill and right after the ready line.
#[test]
fn sigterm_during_startup_shuts_down_cleanly() {
    let tmp = TempDir::new();
    let options = Options::default();
    let server = Server::start(&tmp, &options);
    server.create_topic("T", 1);
    let mut conn = server.connect();
    for _ in 0..1000 {
        conn.send("T", 0, "", &[b'x'; 10_000]).expect("response").expect("send succeeds");
    }
    server.kill();

    let mut command = Server::command(&tmp.join("store"), &options);
    let mut child = spawn_confined(command.stdin(Stdio::null()).stdout(Stdio::null())).expect("start the server");
    let files = format!("/proc/{}/fd", child.id());
    skylark_tests::wait_for("the log to be opened", Duration::from_secs(30), || {
        let mut files = std::fs::read_dir(&files).ok()?.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
        files.any(|file| file.to_string_lossy().contains("/commitlog/")).then_some(())
    });
    let signaled = Command::new("kill").args(["-TERM", &child.id().to_string()]).status();
    assert!(signaled.is_ok_and(|status| status.success()), "cannot signal the server");
    let status = skylark_tests::wait_for("the server to exit", Duration::from_mins(1), || {
        child.try_wait().expect("poll the server process")
    });
    assert!(status.success(), "{status:?}");

    for _ in 0..3 {
        assert!(Server::start(&tmp, &options).stop().success(), "the server did not exit with status 0");
    }
    let server = Server::start(&tmp, &options);
    let stderr = server.stderr();
    for line in [CRASH_LOG_LINE, "could not be marked as cleanly shut down"] {
        assert!(!stderr.contains(line), "{stderr}");
    }
    assert_eq!(server.connect().pull_all("T", 0, 0).len(), 1000);
}
