//! Tests resource use at scale: many topics and connections, and connections that send only part of a frame (SEC-7,
//! SEC-10).

use serde_json::json;
use skylark_tests::{Connection, Options, Server, TempDir, code, metrics};

const MIB: u64 = 1 << 20;
const IN_FLIGHT: usize = 64;
const QUEUES: u32 = 8;

fn raise_file_limit() {
    rlimit::increase_nofile_limit(u64::MAX).expect("raise the open file limit");
}

const UPDATE_AND_CREATE_TOPIC_LIST: i32 = 18;

/// Sends `count` requests with up to [`IN_FLIGHT`] in flight, and asserts that all succeed.
fn pipeline(conn: &mut Connection, count: usize, mut start_request: impl FnMut(&mut Connection, usize)) {
    for at in 0..count + IN_FLIGHT {
        if at < count {
            start_request(conn, at);
        }
        if at >= IN_FLIGHT {
            let response = conn.read_response().expect("response");
            assert_eq!(response.code, 0, "{}", response.remark);
        }
    }
}

#[test]
fn release_tier_ten_thousand_topics_and_connections_use_under_300_mib() {
    const COUNT: usize = 10_000;
    raise_file_limit();
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    let mut conn = server.connect();
    let name =
        |at: usize| format!("names-are-long-where-many-teams-share-a-cluster-and-each-has-its-own-beginning-{at}");
    // Create 1,000 topics per request, because each request saves the table and 10,000 saves are slow on a busy disk.
    for first in (0..COUNT).step_by(1000) {
        let topic = |at| {
            json!({ "topicName": name(at), "readQueueNums": QUEUES, "writeQueueNums": QUEUES, "perm": 6,
                "topicFilterType": "SINGLE_TAG", "topicSysFlag": 0, "order": false })
        };
        let topics: Vec<_> = (first..first + 1000).map(topic).collect();
        let body = json!({ "topicConfigList": topics }).to_string();
        let response = conn.call(UPDATE_AND_CREATE_TOPIC_LIST, &[], body.as_bytes()).expect("response");
        assert_eq!(response.code, 0, "{}", response.remark);
    }
    pipeline(&mut conn, COUNT * QUEUES as usize, |conn, at| {
        conn.start_send(&name(at / QUEUES as usize), at as i32 % QUEUES as i32, "", b"one")
            .expect("write the send request");
    });
    let before = server.memory("RssAnon");
    let idle: Vec<Connection> = (0..COUNT)
        .map(|at| {
            let mut conn = server.connect();
            conn.call_ok(code::GET_MAX_OFFSET, &[("topic", &name(at)), ("queueId", "0")]);
            conn
        })
        .collect();
    let after = server.memory("RssAnon");
    println!("{} MiB with topics, {} MiB with {} connections", before / MIB, after / MIB, idle.len());
    assert!(after < 300 * MIB, "{} MiB, of which {} for connections", after / MIB, (after - before) / MIB);
    assert_eq!(conn.max_offset(&name(9999), 7), 1);
    let metrics = metrics(&server.broker).len();
    assert!(
        metrics > 9 << 20,
        "the metrics response has only {metrics} bytes; to test large responses, it must exceed the memory budget for unverified connections"
    );
    server.assert_healthy();
}

#[test]
fn partial_frames_use_little_memory_and_do_not_block_others() {
    raise_file_limit();
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    server.create_topic("T", 1);
    let mut conn = server.connect();
    let before = server.memory("RssAnon");
    let frame =
        Connection::frame(code::SEND_MESSAGE_V2, 1, &Connection::send_fields("T", "0", ""), &vec![b'x'; 100_000]);
    let partial_conns: Vec<Connection> = (0..1000)
        .map(|_| {
            let mut partial = server.connect();
            // The server may close some of these connections, because all connections that have not yet sent a valid
            // frame share one memory budget.
            let _ = partial.write(&frame[..frame.len() / 2]);
            partial
        })
        .collect();
    for at in 0..100 {
        assert_eq!(conn.send("T", 0, "", b"whole").expect("response").expect("send succeeds").1, at);
    }
    let grown = server.memory("RssAnon").saturating_sub(before);
    println!("{} MiB for {} partial frames", grown / MIB, partial_conns.len());
    assert!(grown < 64 * MIB, "{} MiB", grown / MIB);
    server.assert_healthy();
}
