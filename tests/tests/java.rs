//! Tests the official Java clients 4.9.8, 5.3.3 and 5.5.0 with JSON and ROCKETMQ headers (DEL-1, DEL-2, DEL-3, ORD-2).
//!
//! Each client makes sync, async, one-way and batch sends while its push consumer receives. The test then checks each
//! message in the commit log against what was sent.

use serde_json::Value;
use skylark_tests::{
    Connection, Java, JavaClient, Options, Server, TempDir, body_of, key_of, reserve_address, scan_log, tag_of,
};
use std::collections::BTreeMap;
use std::net::{Shutdown, TcpListener, TcpStream};

use crate::cli_status::run_ok;

const COUNT: usize = 10_000;
const MODES: [&str; 4] = ["sync", "async", "oneway", "batch"];
/// The consumer's tag expression. It excludes "BB", which has the same hash code as "Aa", so filtering by hash alone
/// fails the test.
const SUBSCRIBED: &str = "TagA || Aa";

#[test]
fn java_4_with_json_headers() {
    send_and_consume(&Java::V4.prepare(), "V4_9_8", "JSON");
}

#[test]
fn java_4_with_binary_headers() {
    send_and_consume(&Java::V4.prepare().with_binary_headers(), "V4_9_8", "ROCKETMQ");
}

#[test]
fn java_5_with_json_headers() {
    send_and_consume(&Java::V5.prepare(), "V5_3_3", "JSON");
}

#[test]
fn java_5_with_binary_headers() {
    send_and_consume(&Java::Latest.prepare().with_binary_headers(), "V5_5_0", "ROCKETMQ");
}

/// Runs the commands of the guide's Testcontainers example, with a proxy in place of the container's published port.
#[test]
fn java_uses_a_port_that_is_mapped_after_startup() {
    const GUIDE: &str = include_str!("../../docs/clients/java-and-go.md");
    let arguments = |prefix: &str| {
        let call = GUIDE.split_once(prefix).and_then(|(_, rest)| rest.split_once(')')).expect(prefix).0;
        call.split('"').skip(1).step_by(2).map(String::from).collect::<Vec<_>>()
    };
    let client = Java::V5.prepare();
    let tmp = TempDir::new();
    let inside = reserve_address("127.0.0.1");
    let flags = arguments(".withCommand(").into_iter().skip(3);
    let flags = flags.map(|flag| if flag.ends_with(":9000") { inside.clone() } else { flag }).collect();
    let server = Server::start(&tmp, &Options { extra_args: flags, ..Options::default() });

    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let mapped = listener.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(&inside).expect("connect to the front door");
            let clone = |stream: &TcpStream| stream.try_clone().expect("clone the socket");
            for (mut from, mut to) in [(clone(&client), clone(&server)), (server, client)] {
                std::thread::spawn(move || (std::io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
            }
        }
    });
    let update = [&arguments(".execInContainer(")[1..], std::slice::from_ref(&mapped)].concat();
    run_ok(&server.namesrv, &update.join(" "));
    server.create_topic("mapped", 1);
    let route = Connection::connect(&mapped).expect("connect").route("mapped", "broker-a");
    assert_eq!(route["0"], mapped);
    let reports =
        client.run(tmp.path(), &["send", "--namesrv", &mapped, "--topic", "mapped", "--count", "3", "--mode", "sync"]);
    assert_eq!(find_report(&reports, "sent", "mode", "sync")["acked"], 3);
}

fn send_and_consume(client: &JavaClient, version: &str, headers: &str) {
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    for mode in MODES {
        server.create_topic(&format!("all-{mode}"), 8);
    }
    let mut matching = (0..COUNT).filter(|&index| matches!(tag_of(index), "TagA" | "Aa"));
    let expected = matching.clone().count();
    let last = matching.next_back().expect("at least one tag matches");

    let count = COUNT.to_string();
    let total = (expected * MODES.len()).to_string();
    let common = ["--namesrv", &server.namesrv, "--group", "tests-all", "--tags", SUBSCRIBED];
    let arguments = [&["both", "--prefix", "all", "--count", &count, "--expect", &total], common.as_slice()].concat();
    let (succeeded, reports) = client.start(tmp.path(), &arguments).finish();
    // Only the client's warnings show whether a retried send or a repeated pull has caused a duplicate.
    eprintln!("{}", std::fs::read_to_string(tmp.join("rocketmq_client.log")).unwrap_or_default());
    let client_info = find_report(&reports, "client", "kind", "client");
    assert_eq!((&client_info["version"], &client_info["serialize"]), (&version.into(), &headers.into()));
    for mode in MODES {
        let sent = find_report(&reports, "sent", "mode", mode);
        assert_eq!((&sent["acked"], &sent["failed"]), (&COUNT.into(), &0.into()), "{sent}");
        let offsets = if mode == "oneway" { 0 } else { COUNT };
        assert_eq!(sent["places"], offsets, "acknowledged offsets: {sent}");

        let received = find_report(&reports, "received", "topic", &format!("all-{mode}"));
        for (key, number) in [("count", expected), ("distinct", expected), ("last", last)] {
            assert_eq!(received[key], number, "{key} of {received}");
        }
        for key in ["duplicates", "wrongTags", "foreign", "damaged"] {
            assert_eq!(received[key], 0, "{key} of {received}");
        }
        // Async sends use several threads, so they are not stored in index order.
        if mode != "async" {
            assert_eq!(received["disorder"], 0, "a queue is out of order: {received}");
        }
    }
    assert!(succeeded, "the Java client reported a failure: {reports:?}");

    // The consumer group resumes at its committed offsets, so nothing is redelivered (DEL-4).
    let topics = MODES.map(|mode| format!("all-{mode}")).join(",");
    let consume_args = [&["consume", "--topic", &topics, "--expect", "0"], common.as_slice()].concat();
    for received in client.run(tmp.path(), &consume_args).iter().filter(|report| report["kind"] == "received") {
        assert_eq!(received["count"], 0, "messages were redelivered to a new consumer in the same group: {received}");
    }

    server.assert_healthy();
    assert!(server.stop().success(), "the server did not stop cleanly");
    assert_log_contents(&tmp);
}

/// Asserts that the log has each message exactly once, unmodified and with contiguous offsets (DEL-3, ORD-1).
fn assert_log_contents(tmp: &TempDir) {
    let mut seen: BTreeMap<String, Vec<bool>> = BTreeMap::new();
    let mut next: BTreeMap<(String, i32), i64> = BTreeMap::new();
    let mut count = 0;
    scan_log(&tmp.join("store"), |record| {
        if !record.topic.starts_with("all-") {
            return;
        }
        count += 1;
        let offset = next.entry((record.topic.clone(), record.queue)).or_default();
        assert_eq!(record.offset, *offset, "offset in queue {} of {}", record.queue, record.topic);
        *offset += 1;
        let key = record.property("KEYS");
        let index: usize = key
            .strip_prefix(&format!("{}-", record.topic))
            .and_then(|index| index.parse().ok())
            .expect("a key from this test");
        assert_eq!(key, key_of(&record.topic, index));
        assert_eq!(record.property("TAGS"), tag_of(index), "tag of {key}");
        let body = body_of(&record.topic, index);
        let compressed = record.sys_flag & 1 != 0;
        assert_eq!(
            compressed,
            body.len() >= 4096 && record.topic != "all-batch",
            "Java compresses long bodies, except in batches"
        );
        assert!(compressed || record.body == body, "body of {key}");
        let seen = seen.entry(record.topic.clone()).or_insert_with(|| vec![false; COUNT]);
        assert!(!std::mem::replace(&mut seen[index], true), "{key} is in the log twice");
    });
    assert_eq!(count, COUNT * MODES.len(), "messages in the log");
    assert_eq!(seen.len(), MODES.len());
}

fn find_report<'a>(reports: &'a [Value], kind: &str, field: &str, value: &str) -> &'a Value {
    let mut found = reports.iter().filter(|report| report["kind"] == kind && report[field] == value);
    let first = found.next().unwrap_or_else(|| panic!("no {kind} with {field} {value} in {reports:?}"));
    assert!(found.next().is_none(), "more than one {kind} with {field} {value} in {reports:?}");
    first
}

/// The first send creates a missing topic, because a client on loopback has the operator's permissions.
#[test]
fn java_creates_a_topic_by_sending() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    for client in [Java::V4.prepare(), Java::V5.prepare()] {
        let arguments = ["send", "--namesrv", &server.namesrv, "--topic", "new", "--count", "100", "--mode", "sync"];
        let (succeeded, reports) = client.start(tmp.path(), &arguments).finish();
        assert!(succeeded, "{reports:?}");
    }
    let stored: usize = (0..4).map(|queue| server.connect().pull_all("new", queue, 0).len()).sum();
    assert_eq!(stored, 200, "messages in the four queues of the new topic");
}
