//! Tests a full disk (STO-1, DUR-8). Sends are refused with a clear error, reads continue, the store still opens, and
//! writes resume once space is freed. No acknowledged message is lost, and no offset is assigned twice.

use skylark_tests::{Connection, Disk, Options, Server, TempDir, binary, wait_for};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const TOPIC: &str = "full";
const TIMEOUT: Duration = Duration::from_mins(1);

#[test]
fn full_disk_with_sync_flush() {
    full_disk(&Options::sync());
}

#[test]
fn full_disk_with_async_flush() {
    full_disk(&Options::default());
}

#[test]
fn burst_right_after_the_start_stops_only_its_own_topic() {
    let tmp = TempDir::new();
    let Some(disk) = Disk::new(&tmp, 64 << 20) else { return };
    let flags = ["--segment-size=1M", "--max-message-size=256K"];
    let server = Server::run(&tmp, &mut Server::command(&disk.path().join("data"), &Options::sync().with(&flags)));
    server.create_topic("ordres", 1);
    server.create_topic("quiet", 1);
    let mut conn = server.connect();
    let mut send = |topic| conn.send(topic, 0, "", &vec![7; 20_000]).expect("a response");
    let refusal = (0..4000).find_map(|_| send("ordres").err()).expect("a refusal");
    assert!(refusal.remark.contains("no more space for topic [ordres]"), "{refusal:?}");
    send("quiet").expect("space for other topics");
}

#[test]
fn export_and_import_stay_below_the_disk_limit() {
    let tmp = TempDir::new();
    let Some(disk) = Disk::new(&tmp, 64 << 20) else { return };
    let flags = ["--segment-size=1M", "--max-message-size=256K", "--disk-space-clean-forcibly-ratio=40"];
    let server = Server::run(&tmp, &mut Server::command(&disk.path().join("data"), &Options::default().with(&flags)));
    server.create_topic(TOPIC, 1);
    let mut conn = server.connect();
    for _ in 0..100 {
        conn.send(TOPIC, 0, "", &vec![7; 100_000]).expect("a response").expect("the disk has free space");
    }
    let run = |line: &str| {
        Command::new(binary()).args(line.split(' ')).current_dir(disk.path()).output().expect("run skylark")
    };
    let assert_refused = |line: &str| {
        let count_files = || fs::read_dir(disk.path()).expect("list the disk").count();
        let before = count_files();
        let output = run(line);
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("40% full"),
            "{line}: {output:?}"
        );
        assert_eq!(count_files(), before, "{line}");
    };
    let set_limit = |percent: &str| {
        let line = format!("admin updateBrokerConfig -b {} -k diskSpaceCleanForciblyRatio -v {percent}", server.broker);
        assert!(run(&line).status.success());
        wait_for("the broker to record its limit", TIMEOUT, || {
            (fs::read_to_string(disk.path().join("data/skylark/disk-limit")).ok()?.trim() == percent).then_some(())
        });
    };
    assert_refused("store export --online --dir data backup");
    assert!(run("store export --online --dir data ../backup").status.success());
    assert_refused("store import --dir copy ../backup");
    fs::create_dir(disk.path().join("home")).expect("create a directory");
    assert_refused("store import --dir home/copy ../backup");
    assert!(String::from_utf8_lossy(&run("store import --dir . ../backup").stderr).contains("is a mount point"));
    set_limit("85");
    assert!(run("store export --online --dir data backup").status.success());
    fs::remove_file(disk.path().join("backup")).expect("remove the archive");
    set_limit("40");
    assert!(server.stop().success());
    assert_refused("store export --dir data backup");
    assert!(run("store export --force --dir data backup").status.success());
    assert!(run("store import --force --dir copy backup").status.success());
}

#[test]
fn bench_stops_at_the_disk_limit() {
    let tmp = TempDir::new();
    let Some(_disk) = Disk::new(&tmp, 64 << 20) else { return };
    let flags = ["--segment-size=1M", "--max-message-size=256K", "--disk-space-clean-forcibly-ratio=40"];
    let server = Server::start(&tmp, &Options::default().with(&flags));
    let line = format!("bench -n {} --size 64K --rate 80 --duration 1m --consumers 0", server.namesrv);
    let output = Command::new(binary()).args(line.split(' ')).output().expect("run skylark");
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("40% full"), "{output:?}");
}

/// Runs the full-disk scenario. A commit log segment is larger than the whole disk, so retention cannot free any space.
fn full_disk(options: &Options) {
    let tmp = TempDir::new();
    let Some(disk) = Disk::new(&tmp, 96 << 20) else { return };
    let options = &options.clone().with(&["--clean-resource-interval", "500"]);
    let ballast = disk.path().join("ballast");
    let mut server = Server::start(&tmp, options);
    server.create_topic(TOPIC, 2);
    let mut conn = server.connect();
    let mut acked = Vec::new();
    for _ in 0..50 {
        send(&mut conn, &mut acked).expect("the disk has free space");
    }
    // Fill the disk while the server runs. Sends succeed until the preallocated space is used up.
    // A save during the fill would free the store's reserve, and the ballast would take that space too.
    server.set_paused(true);
    fill(&ballast);
    server.set_paused(false);
    let refusals = collect_refusals(&mut conn, &mut acked);
    assert!(refusals.iter().all(|remark| remark.contains("disk") && remark.contains("full")), "{refusals:?}");
    // Small messages may still fit on the disk, so the server's log must not claim that all messages are rejected.
    assert!(server.stderr().contains("the broker will reject new messages once"), "{}", server.stderr());
    check(&mut conn, &acked);
    conn.commit("group", TOPIC, 0, 7);

    fs::remove_file(&ballast).expect("remove the ballast file");
    wait_for("sends to be accepted again", TIMEOUT, || send(&mut conn, &mut acked).ok());
    check(&mut conn, &acked);
    server.assert_healthy();
    assert!(server.stop().success());

    // Start the server on a disk that is already full.
    fill(&ballast);
    let mut server = Server::start(&tmp, options);
    let mut conn = server.connect();
    check(&mut conn, &acked);
    collect_refusals(&mut conn, &mut acked);
    check(&mut conn, &acked);
    server.assert_healthy();
    server.kill();
    fs::remove_file(&ballast).expect("remove the ballast file");
    let server = Server::start(&tmp, options);
    let mut conn = server.connect();
    check(&mut conn, &acked);
    assert_eq!(conn.group_offset("group", TOPIC, 0), Some(7));
    wait_for("sends to be accepted again", TIMEOUT, || send(&mut conn, &mut acked).ok());
    assert!(server.stop().success());
    let server = Server::start(&tmp, options);
    check(&mut server.connect(), &acked);
    println!("{} messages acknowledged in total", acked.len());
}

/// Sends one message. If it is acknowledged, asserts that it got the next offset of its queue.
fn send(conn: &mut Connection, acked: &mut Vec<Vec<u8>>) -> Result<(), String> {
    let number = acked.len();
    let mut body = format!("{number}:").into_bytes();
    body.resize(30_000, b'a' + (number % 26) as u8);
    match conn.send(TOPIC, (number % 2) as i32, "", &body).expect("response") {
        Ok((_, offset)) => {
            assert_eq!(offset, (number / 2) as i64, "an offset was skipped or assigned twice");
            acked.push(body);
            Ok(())
        }
        Err(refusal) => Err(refusal.remark),
    }
}

/// Sends until the first refusal, then 50 more times. Returns the remarks of the refusals.
fn collect_refusals(conn: &mut Connection, acked: &mut Vec<Vec<u8>>) -> Vec<String> {
    let first = wait_for("a refusal", TIMEOUT, || send(conn, acked).err());
    let more = (0..50).filter_map(|_| send(conn, acked).err());
    let all: Vec<String> = std::iter::once(first).chain(more).collect();
    assert!(all.len() > 40, "{} of 51 sends were accepted on a full disk", 51 - all.len());
    all
}

/// Asserts that the queues contain exactly the acknowledged messages.
fn check(conn: &mut Connection, acked: &[Vec<u8>]) {
    for queue in 0..2 {
        let records = conn.pull_all(TOPIC, queue, 0);
        let expected = acked.iter().skip(queue as usize).step_by(2);
        assert_eq!(records.len(), expected.clone().count(), "messages in queue {queue}");
        assert!(records.iter().map(|record| &record.body).eq(expected), "bodies in queue {queue}");
    }
}

/// Fills all free space with a file at `path`.
fn fill(path: &Path) {
    let mut file = File::create(path).expect("create the ballast file");
    let mut chunk = vec![1; 1 << 20];
    loop {
        match file.write(&chunk) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::StorageFull && chunk.len() > 1 => chunk.truncate(chunk.len() / 2),
            Err(error) if error.kind() == ErrorKind::StorageFull => break,
            Err(error) => panic!("cannot fill the disk: {error}"),
        }
    }
    // ext4 delays block allocation until writeback, so force it.
    drop(file.sync_all());
}
