//! Tests retention per topic with slaves and with older stores. tests/browser/retention.test.mjs tests a Raft group.

use std::fs;
use std::path::Path;
use std::time::Duration;

use skylark_tests::{Cluster, Connection, Record, Server, code, parse_records, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);
const SMALL_LOG: &str = "maxLogBytes=4M\nmappedFileSizeCommitLog=1M\nmaxMessageSize=65536\n";
const RETENTION: &str = "+reserve.time=2147483647";
const VIEW_MESSAGE_BY_ID: i32 = 33;
const CONSUMER_SEND_MSG_BACK: i32 = 36;

#[test]
fn slave_that_joins_late_serves_kept_messages_after_its_promotion() {
    let cluster = Cluster::builder().settings(SMALL_LOG).start_namesrv();
    let master = cluster.start_broker("master", "brokerName=a\nhaSlaves=127.0.0.1");
    let mut conn = master.connect();
    conn.create_topic_with("audit", 1, RETENTION);
    let mut expected = send_audit(&mut conn);
    replace_log(&mut conn);

    let slave = cluster.start_broker("slave", "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1");
    wait_for_slave(&master, &slave);
    expected.extend(send_audit(&mut conn));
    replace_log(&mut conn);
    wait_for_slave(&master, &slave);
    master.kill();
    assert!(slave.stop().success());

    let mut promoted = cluster.start_broker("slave", "brokerName=a");
    let mut conn = promoted.connect();
    expected.extend(send_audit(&mut conn));
    replace_log(&mut conn);
    assert_eq!(conn.pull_all("audit", 0, 0), expected);
    assert_eq!(conn.query_by_key("audit", "audit-0"), expected[..1]);
    promoted.assert_healthy();
}

#[test]
fn format_version_rises_only_with_the_first_part() {
    let mut cluster = Cluster::builder().masters(1).settings(SMALL_LOG).start();
    let mut conn = cluster.node(0).connect();
    conn.create_topic_with("audit", 1, RETENTION);
    replace_log(&mut conn);
    let expected = send_audit(&mut conn);
    cluster.stop(0);
    assert_eq!(format_and_parts(&cluster.store(0)), (2, false));

    cluster.start(0);
    replace_log(&mut cluster.node(0).connect());
    cluster.kill(0);
    assert_eq!(format_and_parts(&cluster.store(0)), (7, true));
    cluster.start(0);
    assert_eq!(cluster.node(0).connect().pull_all("audit", 0, 0), expected);
}

#[test]
fn kept_message_is_found_by_position_with_an_empty_cache() {
    let mut cluster = Cluster::builder().masters(1).settings(SMALL_LOG).start();
    let mut conn = cluster.node(0).connect();
    conn.create_topic_with("audit", 1, RETENTION);
    let expected = send_audit(&mut conn);
    replace_log(&mut conn);
    let position = expected[0].position.to_string();
    let mut call_after_restart = |code| {
        cluster.kill(0);
        cluster.start(0);
        cluster.node(0).connect().call_ok(code, &[("offset", &position), ("group", "G"), ("delayLevel", "-1")])
    };
    assert_eq!(parse_records(&call_after_restart(VIEW_MESSAGE_BY_ID).body, false), expected[..1]);
    call_after_restart(CONSUMER_SEND_MSG_BACK);
}

#[test]
fn old_store_keeps_its_messages_after_it_gets_a_retention() {
    let cluster = Cluster::builder().settings(SMALL_LOG).start_namesrv();
    crate::stores::unpack("two-brokers-a8bb29c.tgz", &cluster.dir);
    let start = || cluster.start_broker("a", "brokerName=broker-a");
    let orders = |conn: &mut Connection| (0..8).map(|queue| conn.pull_all("orders", queue, 0)).collect::<Vec<_>>();
    let server = start();
    let mut conn = server.connect();
    let expected = orders(&mut conn);
    assert!(expected.iter().any(|records| !records.is_empty()));
    conn.create_topic_with("orders", 8, RETENTION);
    // The group's hold would keep the messages too.
    for (queue, records) in (0..).zip(&expected) {
        conn.commit("billing", "orders", queue, records.len() as i64);
    }
    replace_log(&mut conn);
    server.kill();
    assert_eq!(orders(&mut start().connect()), expected);
}

/// Sends ten messages with keys, and returns their records.
fn send_audit(conn: &mut Connection) -> Vec<Record> {
    let start = conn.max_offset("audit", 0);
    for offset in start..start + 10 {
        conn.start_send_with("audit", 0, &format!("KEYS\u{1}audit-{offset}\u{2}"), b"signed in").expect("send");
        assert_eq!(conn.read_response().expect("a response").number("queueOffset"), offset);
    }
    conn.pull_all("audit", 0, start)
}

/// Sends other traffic until retention has deleted all current segments.
fn replace_log(conn: &mut Connection) {
    conn.create_topic("clicks", 1);
    let (end, body) = (conn.max_offset("clicks", 0), vec![1; 60_000]);
    wait_for("the deletion of the segments", TIMEOUT, || {
        for _ in 0..10 {
            conn.send("clicks", 0, "", &body).expect("a response").expect("the oldest clicks yield");
        }
        (conn.min_offset("clicks", 0) > end).then_some(())
    });
}

fn wait_for_slave(master: &Server, slave: &Server) {
    // A slave closes its connections when it resets its log.
    let end = |server: &Server| {
        let mut conn = Connection::connect(&server.broker).ok()?;
        let fields = [("topic", "clicks"), ("queueId", "0")];
        conn.pull("audit", 0, 0, 1, "*").ok()?;
        conn.call(code::GET_MAX_OFFSET, &fields, b"").ok()?.fields.remove("offset")
    };
    wait_for("the slave to catch up", TIMEOUT, || (end(slave)? == end(master)?).then_some(()));
}

/// Returns a store's format version, and whether it has a directory of parts.
fn format_and_parts(store: &Path) -> (u8, bool) {
    (fs::read(store.join("checkpoint")).expect("a checkpoint")[4043], store.join("kept").exists())
}
