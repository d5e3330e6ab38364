//! Tests the times of migrated messages, and that a migration deletes nothing at its destination.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::UNIX_EPOCH;

use serde_json::Value;
use skylark_tests::{Connection, Options, Server, TempDir, binary};

use crate::cli_migrate::Migration;
use crate::cli_status::run;

const HOUR_MS: i64 = 3_600_000;

fn hours_ago(hours: i64) -> i64 {
    UNIX_EPOCH.elapsed().expect("the clock is after 1970").as_millis() as i64 - hours * HOUR_MS
}

/// Sends a message that was born a minute before it was stored.
fn send(conn: &mut Connection, (topic, queue): (&str, i32), properties: &str, stored: i64) {
    let text = format!("{properties}__TIMES\u{1}{},{stored}\u{2}", stored - 60_000);
    conn.start_send_with(topic, queue, &text, b"x").expect("send");
    assert_eq!(conn.read_response().expect("a response").code, 0);
}

fn times(conn: &mut Connection, topic: &str, queue: i32) -> Vec<(i64, i64)> {
    conn.pull_all(topic, queue, 0).iter().map(|record| (record.born, record.stored)).collect()
}

fn start(dir: &TempDir, flags: &[&str]) -> Server {
    Server::start(dir, &Options::default().with(flags))
}

#[test]
fn copies_keep_their_times_and_do_not_expire_on_arrival() {
    let dirs = [TempDir::new(), TempDir::new()];
    let [old, new] = dirs.each_ref().map(|dir| start(dir, &[]));
    let migration = Migration { from: &old.namesrv, to: &new.namesrv };
    let mut source = old.connect();
    migration.at_source("topic create orders --queues 2");
    migration.at_source("topic create inbox --queues 2 --type LITE");
    migration.at_destination("topic create orders --queues 2 --retention 2h");
    migration.at_destination("topic create inbox --queues 2 --type LITE --attribute lite.topic.expiration=60");
    (5..9).rev().for_each(|age| send(&mut source, ("orders", 0), "", hours_ago(age)));
    send(&mut source, ("orders", 1), "", hours_ago(30));
    // The lite topic is spread over both queues, so its second run brings an older message.
    send(&mut source, ("inbox", 0), "__LITE_TOPIC\u{1}ann\u{2}", hours_ago(3));
    migration.run("");
    send(&mut source, ("inbox", 1), "__LITE_TOPIC\u{1}ann\u{2}", hours_ago(4));
    migration.run("--cutover");

    assert!(new.stop().success());
    let new = start(&dirs[1], &[]);
    let mut destination = new.connect();
    let expected = times(&mut source, "orders", 0);
    assert_eq!(expected[1].1 - expected[1].0, 60_000);
    assert_eq!(times(&mut destination, "orders", 0), expected);
    assert_eq!(times(&mut destination, "orders", 1), times(&mut source, "orders", 1));
    assert_eq!(destination.offset_at("orders", 0, expected[2].1), 2);
    assert!(!destination.pull_all("orders", 0, 0)[0].properties.contains_key("__TIMES"));
    let read = run(&new.namesrv, "consume inbox --lite ann --from earliest --count 3 --idle 1s");
    assert_eq!(read.stdout.lines().count(), 2, "{read:?}");
}

#[test]
fn store_times_neither_decrease_in_a_queue_nor_lie_in_the_future() {
    let dir = TempDir::new();
    let server = start(&dir, &[]);
    let time = hours_ago(1);
    let mut conn = server.connect();
    for stored in [time, time - 1, time + 2 * HOUR_MS] {
        send(&mut conn, ("orders", 0), "", stored);
    }
    let stored: Vec<_> = times(&mut conn, "orders", 0).into_iter().map(|(_, stored)| stored).collect();
    assert!(stored[..2] == [time; 2] && (time..=hours_ago(0)).contains(&stored[2]), "{stored:?}");
    for text in ["__TIMES\u{1}soon\u{2}", "__TIMES\u{1}1,2\u{2}DELAY\u{1}1\u{2}"] {
        conn.start_send_with("orders", 0, text, b"x").expect("send");
        assert!(conn.read_response().expect("a response").remark.contains("__TIMES"));
    }
}

#[test]
fn only_an_administrator_sets_times() {
    let (cluster, operator) = crate::catalog::two_brokers();
    operator.run("topic create orders --queues 1");
    operator.run("user grant app --topic orders --actions pub");
    operator.settled(3);
    let line = "produce orders x --property __TIMES=1,2";
    let refused = run(&cluster.namesrv.namesrv, &format!("{line} --access-key app --secret-key first"));
    assert!(refused.stderr.contains("requires Update on the cluster"), "{refused:?}");
    operator.run(line);
    let stored: Value = operator.run("consume orders --from earliest --count 1 --json").json();
    assert_eq!(stored["storedAt"], 2);
}

#[test]
fn empty_import_of_a_dry_run_needs_no_space() {
    const IMPORT_RECORDS: i32 = 190_038;
    let dir = TempDir::new();
    let server = start(&dir, &["--segment-size=1M", "--max-message-size=256K", "--max-log-bytes=4M"]);
    let mut conn = server.connect();
    for _ in 0..39 {
        conn.send("clicks", 0, "", &vec![1; 100_000]).expect("a response").expect("a stored message");
    }
    let mut import = |records: &[u8]| conn.call(IMPORT_RECORDS, &[("source", "migrate")], records).expect("a response");
    assert!(import(b"x").remark.contains("is close to maxLogBytes"));
    assert_eq!(import(b"").code, 0);
}

#[test]
fn copy_pauses_at_the_log_limit_of_the_destination_until_a_topic_is_deleted() {
    pause_and_continue(0);
}

#[test]
fn copy_continues_if_history_shares_a_segment_with_the_deleted_topic() {
    pause_and_continue(3);
}

fn pause_and_continue(history: usize) {
    let dirs = [TempDir::new(), TempDir::new()];
    let old = start(&dirs[0], &["--max-message-size=256K"]);
    let new = start(&dirs[1], &["--segment-size=1M", "--max-message-size=256K", "--max-log-bytes=4M"]);
    let migration = Migration { from: &old.namesrv, to: &new.namesrv };
    if history > 0 {
        migration.at_destination("topic create audit --retention forever");
    }
    for (server, topic, count) in [(&new, "audit", history), (&new, "clicks", 25), (&old, "orders", 25 - 3 * history)] {
        let mut conn = server.connect();
        for _ in 0..count {
            conn.send(topic, 0, "", &vec![1; 100_000]).expect("a response").expect("a stored message");
        }
    }
    assert!(migration.run("--dry-run")["warnings"].to_string().contains("the copy would pause and fail"));
    let mut command = Command::new(binary());
    command.args(["migrate", "--from", &old.namesrv, "-n", &new.namesrv]).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("run skylark");
    let mut lines = BufReader::new(child.stderr.take().expect("a pipe")).lines();
    let is_paused = lines.any(|line| line.expect("a line").contains("raise maxLogBytes"));
    _ = (child.kill(), child.wait());
    assert!(is_paused && new.connect().min_offset("clicks", 0) == 0);

    migration.at_destination("topic delete clicks --yes");
    let topic = &migration.run("")["topics"][0];
    assert_eq!((&topic["destination"], &topic["duplicates"]), (&topic["source"], &0.into()));
    if history > 0 {
        assert_eq!(new.connect().pull_all("audit", 0, 0).len(), history);
    }
}
