//! Tests a broker that runs out of file descriptors or inodes (STO-1).

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use skylark_tests::{Connection, Disk, Options, Server, TempDir, binary, wait_for};

const TOPIC: &str = "orders";
const TIMEOUT: Duration = Duration::from_mins(1);

#[test]
fn idle_connections_leave_descriptors_for_the_store() {
    let tmp = TempDir::new();
    let (server, mut conn) = start(&tmp);
    set_open_file_limit(&server, 256);
    let idle: Vec<_> = (0..300).map(|_| server.connect()).collect();
    wait_for("the warning", TIMEOUT, || server.stderr().contains("ulimit -n").then_some(()));
    // Send more than the broker has preallocated.
    for _ in 0..60 {
        send(&mut conn).expect("the store can create segments");
    }
    assert_eq!(server.stderr().matches("rejecting new connections").count(), 1);
    drop(idle);
    wait_for("a new connection to be served", TIMEOUT, || server.connect().send(TOPIC, 0, "", b"new").ok()?.ok());
    assert!(server.stop().success());
}

#[test]
fn exhausted_descriptors_are_named_and_sends_resume() {
    let tmp = TempDir::new();
    let (server, mut conn) = start(&tmp);
    set_open_file_limit(&server, 3);
    assert_refuses(&server, &mut conn, "run out of file descriptors");
    set_open_file_limit(&server, 256);
    assert_recovers(server, &mut conn);
}

#[test]
fn exhausted_inodes_are_named_and_sends_resume() {
    let tmp = TempDir::new();
    let Some(disk) = Disk::new(&tmp, 96 << 20) else { return };
    let (server, mut conn) = start(&tmp);
    let ballast = disk.path().join("ballast");
    fs::create_dir(&ballast).expect("create a directory");
    (0..u32::MAX)
        .try_for_each(|n| File::create(ballast.join(n.to_string())).map(drop))
        .expect_err("no inodes are left");
    assert_refuses(&server, &mut conn, "run out of inodes");
    let status = Command::new(binary()).args(["status", "--namesrv", &server.namesrv]).output().expect("run skylark");
    assert!(!status.status.success() && String::from_utf8_lossy(&status.stdout).contains("inodes"), "{status:?}");
    fs::remove_dir_all(&ballast).expect("free the inodes");
    assert_recovers(server, &mut conn);
}

/// Starts a server with small segments and sync flush, with which an I/O error in a preallocation fails the store.
fn start(tmp: &TempDir) -> (Server, Connection) {
    let server = Server::start(tmp, &Options::sync().with(&["--segment-size", "1M"]));
    server.create_topic(TOPIC, 1);
    let mut conn = server.connect();
    send(&mut conn).expect("send succeeds");
    (server, conn)
}

fn set_open_file_limit(server: &Server, limit: u32) {
    let arguments = [format!("--pid={}", server.pid()), format!("--nofile={limit}:")];
    assert!(Command::new("prlimit").args(arguments).status().expect("run prlimit").success());
}

fn assert_refuses(server: &Server, conn: &mut Connection, cause: &str) {
    let remark = wait_for("a refusal", TIMEOUT, || send(conn).err());
    assert!(remark.contains(cause), "{remark}");
    wait_for("the warning", TIMEOUT, || server.stderr().contains(cause).then_some(()));
}

fn assert_recovers(server: Server, conn: &mut Connection) {
    let last = wait_for("sends to resume", TIMEOUT, || send(conn).ok());
    assert_eq!(conn.pull_all(TOPIC, 0, 0).len() as i64, last + 1);
    assert!(server.stop().success());
}

/// Returns the message's offset, or the remark of the refusal.
fn send(conn: &mut Connection) -> Result<i64, String> {
    let sent = conn.send(TOPIC, 0, "", &vec![b'x'; 200_000]).expect("a response");
    sent.map(|(_, offset)| offset).map_err(|refusal| refusal.remark)
}
