//! Tests `maxLogBytes` and holds with a real server (DUR-9, STO-10).

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use skylark_tests::{Connection, Disk, Options, Server, TempDir, binary, metrics, wait_for};

const TOPIC: &str = "orders";
const GROUP: &str = "SKYLARK_BRIDGE_shop";
const MIB: u64 = 1 << 20;
const TIMEOUT: Duration = Duration::from_mins(1);

#[test]
fn held_messages_fill_the_cap_survive_a_kill_and_leave_with_a_commit() {
    let tmp = TempDir::new();
    let options = Options::default().with(&["--max-log-bytes", "20MB"]);
    let server = start_with_hold(&tmp, &options);
    let mut conn = server.connect();
    conn.send(TOPIC, 0, "", &vec![1; 4 << 20]).expect("a response").expect("the largest message fits");
    let (end, remark) = fill(&mut conn);
    assert!(remark.contains("maxLogBytes") && remark.contains("bridge [shop]"), "{remark}");
    assert!(metrics(&server.broker).lines().any(|line| line.starts_with("skylark_log_full{") && line.ends_with(" 1")));
    assert!(skylark(&server, &["group", "describe", GROUP]).contains("retention.hold=orders"));
    wait_for("the warning", TIMEOUT, || server.stderr().contains("bridge [shop]").then_some(()));
    server.kill();

    let server = Server::start(&tmp, &options);
    let mut conn = server.connect();
    assert_eq!((fill(&mut conn).0, conn.pull_all(TOPIC, 0, 0).len() as i64), (end, end));
    conn.commit(GROUP, TOPIC, 0, end);
    wait_for("the deletion, without a new send", TIMEOUT, || (conn.min_offset(TOPIC, 0) > 0).then_some(()));
    let (later_end, _) = fill(&mut conn);
    assert!(later_end > end + 40 && conn.min_offset(TOPIC, 0) <= end, "{end}, {later_end}");
    assert!(server.stop().success());
    // The allowance covers the preallocated log, the ConsumeQueues and the key index.
    assert!(disk_usage(&tmp.join("store")) < 20 * MIB + 16 * MIB);
    let verified = Command::new(binary()).args(["store", "verify", "--dir"]).arg(tmp.join("store")).output();
    assert!(verified.as_ref().is_ok_and(|output| output.status.success()), "{verified:?}");
}

#[test]
fn a_cap_below_two_existing_segments_is_refused_with_the_remedy() {
    let tmp = TempDir::new();
    assert!(Server::start(&tmp, &Options::default()).stop().success());
    let options = Options::default().with(&["--max-log-bytes", "200MB"]);
    let Output { status, stderr, .. } = Server::command(&tmp.join("store"), &options).output().expect("run skylark");
    let stderr = String::from_utf8_lossy(&stderr);
    assert!(!status.success() && stderr.contains("raise maxLogBytes to at least 2048 MiB, or start with"), "{stderr}");
    assert!(!tmp.join("store/abort").exists(), "the store was not opened");
}

#[test]
fn the_backlog_of_a_full_disk_is_kept_and_a_commit_frees_the_disk() {
    let tmp = TempDir::new();
    let Some(disk) = Disk::new(&tmp, 64 * MIB) else { return };
    let mut server = start_with_hold(&tmp, &Options::default().with(&["--segment-size", "4M"]));
    let mut conn = server.connect();
    let (end, remark) = fill(&mut conn);
    assert!(remark.contains("bridge [shop] has not yet copied"), "{remark}");
    assert!(disk_usage(disk.path()) > 40 * MIB);
    // On a slow disk, the log fills up before the first checkpoint, which the deletion then needs space for.
    let probe = disk.path().join("probe");
    fs::write(&probe, vec![1; 1 << 20]).expect("the log leaves space for a checkpoint");
    fs::remove_file(&probe).expect("remove the probe");
    assert_eq!(conn.pull_all(TOPIC, 0, 0).len() as i64, end);
    conn.commit(GROUP, TOPIC, 0, end);
    wait_for("the deletion, without a new send", TIMEOUT, || (conn.min_offset(TOPIC, 0) > 0).then_some(()));
    wait_for("an accepted send", TIMEOUT, || conn.send(TOPIC, 0, "", &vec![2; 250_000]).expect("a response").ok());
    server.assert_healthy();
}

#[test]
fn status_reports_a_loss_across_a_restart_until_it_is_acknowledged() {
    let tmp = TempDir::new();
    let options = Options::default().with(&["--max-log-bytes", "20MB", "--clean-file-forcibly-enable", "true"]);
    let server = Server::start(&tmp, &options);
    server.create_topic(TOPIC, 1);
    let mut conn = server.connect();
    conn.commit("billing", TOPIC, 0, 0);
    for _ in 0..30 {
        conn.send(TOPIC, 0, "", &vec![1; 1 << 20]).expect("a response").expect("the oldest messages yield");
    }
    let loss = format!("lost {} messages of topic orders that group billing", conn.min_offset(TOPIC, 0));
    wait_for("the warning", TIMEOUT, || server.stderr().contains("group billing").then_some(()));
    assert!(server.stop().success());

    let server = Server::start(&tmp, &options);
    for (flag, is_listed) in [("--json", true), ("--acknowledge", true), ("--json", false)] {
        let output =
            Command::new(binary()).args(["status", flag, "-n", &server.namesrv]).output().expect("run skylark");
        assert_eq!(String::from_utf8_lossy(&output.stdout).contains(&loss), is_listed, "{output:?}");
        assert!(!is_listed || output.status.code() == Some(3), "{output:?}");
    }
}

#[test]
fn a_backlog_stops_only_its_own_topic_also_after_a_restart() {
    // This test covers guarantee DUR-15.
    let tmp = TempDir::new();
    let options = Options::default().with(&["--max-log-bytes", "40M"]);
    let server = Server::start(&tmp, &options);
    server.create_topic(TOPIC, 1);
    let mut conn = server.connect();
    conn.commit("billing", TOPIC, 0, 0);
    let body = vec![1; 200 << 10];
    assert!((0..300).any(|_| conn.send(TOPIC, 0, "", &body).expect("a response").is_err()));
    assert!(server.stop().success());

    let server = Server::start(&tmp, &options);
    wait_for("the problem", TIMEOUT, || {
        let status = Command::new(binary()).args(["status", "-n", &server.namesrv]).output().expect("run skylark");
        String::from_utf8_lossy(&status.stdout).contains("refuses sends to topic orders").then_some(())
    });
    let mut conn = server.connect();
    assert!(conn.send(TOPIC, 0, "", &body).expect("a response").is_err());
    for _ in 0..300 {
        conn.send("other", 0, "", &body).expect("a response").expect("the other topic has space");
    }
    assert_eq!(conn.min_offset(TOPIC, 0), 0);
}

fn start_with_hold(tmp: &TempDir, options: &Options) -> Server {
    let server = Server::start(tmp, options);
    server.create_topic(TOPIC, 1);
    skylark(&server, &["group", "create", GROUP, "--attribute", "retention.hold=orders"]);
    server
}

/// Runs a command against the server, and returns its output.
fn skylark(server: &Server, arguments: &[&str]) -> String {
    let output = Command::new(binary()).args(arguments).args(["--namesrv", &server.namesrv]).output();
    let output = output.expect("run skylark");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Sends until a send is refused. Returns the end of the queue and the refusal's text.
fn fill(conn: &mut Connection) -> (i64, String) {
    let body = vec![1; 250_000];
    let refusal = (0..1000).find_map(|_| conn.send(TOPIC, 0, "", &body).expect("a response").err());
    (conn.max_offset(TOPIC, 0), refusal.expect("a refusal").remark)
}

/// Returns the bytes that the files below `path` occupy.
fn disk_usage(path: &Path) -> u64 {
    let inside = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| disk_usage(&entry.path()));
    fs::metadata(path).map_or(0, |metadata| metadata.blocks() * 512) + inside.sum::<u64>()
}
