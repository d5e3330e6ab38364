//! Tests lite topics on real processes: their messages and offsets survive `kill -9` and a Raft failover.

use std::time::Duration;

use skylark_tests::pull_code::NO_NEW_MESSAGE;
use skylark_tests::{Cluster, Connection, Options, Server, TempDir, code, parse_records, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);
const USERS: usize = 20;
const SERVICE_NOT_AVAILABLE: i32 = 14;
const OFFSET: &str = "INNER_MULTI_QUEUE_OFFSET";

fn inbox(user: usize) -> String {
    format!("%LMQ%$inbox$u{user}")
}

/// Sends each user the message number `round`, and waits for the acknowledgments.
fn send_round(conn: &mut Connection, round: usize) {
    for user in 0..USERS {
        let properties = format!("__LITE_TOPIC\u{1}u{user}\u{2}");
        let body = format!("{user}/{round}");
        conn.start_send_with("inbox", -1, &properties, body.as_bytes()).expect("send");
    }
    for _ in 0..USERS {
        let response = conn.read_response().expect("send response");
        assert_eq!(response.code, 0, "{}", response.remark);
    }
}

/// Asserts that each user's lite topic has exactly that user's messages of `rounds` rounds, at consecutive offsets.
fn assert_inboxes(conn: &mut Connection, rounds: usize) {
    for user in 0..USERS {
        let pulled = wait_for("the messages to be readable", TIMEOUT, || {
            conn.pull(&inbox(user), 0, 0, 32, "*").ok().filter(|pulled| pulled.max >= rounds as i64)
        });
        let records = pulled.records.iter();
        let actual: Vec<_> = records
            .map(|record| format!("{} {}", record.property(OFFSET), String::from_utf8_lossy(&record.body)))
            .collect();
        let expected: Vec<_> = (0..rounds).map(|round| format!("{round} {user}/{round}")).collect();
        assert_eq!(actual, expected);
    }
}

/// Starts a reader's pull of the first user's lite topic, which waits up to `wait_ms` for a message.
fn start_pull(conn: &mut Connection, offset: usize, wait_ms: u64) {
    let fields = [
        ("consumerGroup", "SKYLARK_READER"),
        ("topic", &inbox(0)),
        ("queueId", "0"),
        ("queueOffset", &offset.to_string()),
        ("maxMsgNums", "32"),
        ("sysFlag", "6"),
        ("commitOffset", "0"),
        ("suspendTimeoutMillis", &wait_ms.to_string()),
        ("subscription", "*"),
        ("subVersion", "0"),
    ];
    conn.start_call(code::PULL_MESSAGE, &fields, b"").expect("pull");
}

#[test]
fn lite_topics_survive_kill_9() {
    let dir = TempDir::new();
    let server = Server::start(&dir, &Options::default());
    server.create_topic("inbox", 4);
    send_round(&mut server.connect(), 0);
    server.connect().commit("G", &inbox(0), 0, 1);
    // After the clean shutdown, recovery combines saved state with the messages that follow it in the log.
    assert!(server.stop().success());
    for round in 1..3 {
        let server = Server::start(&dir, &Options::default());
        assert_inboxes(&mut server.connect(), round);
        send_round(&mut server.connect(), round);
        server.kill();
    }
    let server = Server::start(&dir, &Options::default());
    assert_inboxes(&mut server.connect(), 3);
    assert_eq!(server.connect().group_offset("G", &inbox(0), 0), Some(1));
}

/// Joins the wildcard group `W` and pops until no message is left. Acknowledges and returns those that `filter` accepts.
fn consume_wildcard(conn: &mut Connection, filter: impl Fn(&str) -> bool) -> Vec<String> {
    let join = br#"{"subscriptionSet":[{"action":"COMPLETE_ADD","clientId":"c","group":"W","topic":"inbox"}]}"#;
    assert_eq!(conn.call(200_071, &[], join).expect("subscribe").code, 0);
    let common = [("consumerGroup", "W"), ("topic", "inbox")];
    let mut acked = Vec::new();
    loop {
        let pop = [("clientId", "c"), ("maxMsgNum", "32"), ("invisibleTime", "600000"), ("pollTime", "0")];
        let popped = conn.call(200_070, &[&common[..], &pop].concat(), b"").expect("pop");
        if popped.body.is_empty() {
            assert_eq!(popped.code, 210, "{}", popped.remark);
            return acked;
        }
        let receipt = format!("0 {} 600000 999", popped.number("popTime"));
        for record in parse_records(&popped.body, false) {
            let body = String::from_utf8_lossy(&record.body).into_owned();
            let lite = record.property("__LITE_TOPIC");
            let offset = record.property(OFFSET);
            let ack = [("queueId", "0"), ("extraInfo", &*receipt), ("liteTopic", lite), ("offset", offset)];
            if filter(&body) {
                conn.call_ok(200_051, &[&common[..], &ack].concat());
                acked.push(body);
            }
        }
    }
}

#[test]
fn a_wildcard_group_finds_its_backlog_after_a_restart() {
    // This test covers guarantee DEL-1.
    let dir = TempDir::new();
    let server = Server::start(&dir, &Options::default());
    server.create_topic("inbox", 4);
    let mut conn = server.connect();
    let group = br#"{"groupName":"W","attributes":{"+lite.bind.topic":"inbox","+lite.sub.wildcard":"true"}}"#;
    assert_eq!(conn.call(200, &[], group).expect("create the group").code, 0);
    (0..2).for_each(|round| send_round(&mut conn, round));
    assert_eq!(consume_wildcard(&mut conn, |body| body.ends_with("/0")).len(), USERS);
    assert!(server.stop().success());

    // The broker is killed right after it has stored a message in a new lite topic.
    let server = Server::start(&dir, &Options::default());
    let mut conn = server.connect();
    conn.start_send_with("inbox", -1, "__LITE_TOPIC\u{1}new\u{2}", b"new").expect("send");
    assert_eq!(conn.read_response().expect("send response").code, 0);
    server.kill();

    let server = Server::start(&dir, &Options::default());
    let mut actual = consume_wildcard(&mut server.connect(), |_| true);
    let mut expected: Vec<String> = (0..USERS).map(|user| format!("{user}/1")).chain(["new".into()]).collect();
    actual.sort();
    expected.sort();
    assert_eq!(actual, expected);
}

#[test]
fn lite_topics_continue_after_a_raft_failover() {
    let mut group = Cluster::raft(3);
    let connect_to_leader = |group: &Cluster| {
        wait_for("a leader that accepts writes", TIMEOUT, || {
            let mut conn = group.nodes[group.leader()].as_ref()?.connect();
            conn.start_create_topic("inbox", 4).ok()?;
            (conn.read_response().ok()?.code == 0).then_some(conn)
        })
    };
    let mut conn = connect_to_leader(&group);
    send_round(&mut conn, 0);
    let leader = group.leader();
    let mut reader = group.node((leader + 1) % 3).connect();
    assert_inboxes(&mut reader, 1);
    start_pull(&mut reader, 1, 120_000);
    send_round(&mut conn, 1);
    // A follower that has fallen behind refuses its readers until it has caught up.
    let woken = wait_for("the follower's response", TIMEOUT, || {
        let response = reader.read_response().expect("the follower's response");
        if response.code == SERVICE_NOT_AVAILABLE {
            start_pull(&mut reader, 1, 120_000);
            return None;
        }
        Some(response)
    });
    assert_eq!((woken.code, woken.number("nextBeginOffset")), (0, 2), "{}", woken.remark);

    group.kill(leader);
    send_round(&mut connect_to_leader(&group), 2);
    group.start(leader);
    for node in group.nodes.iter().flatten() {
        assert_inboxes(&mut node.connect(), 3);
    }

    // A node that is cut off must send its readers elsewhere.
    for id in 1..3 {
        group.kill(id);
    }
    let mut reader = group.node(0).connect();
    let refused = wait_for("the node to refuse readers", TIMEOUT, || {
        start_pull(&mut reader, 3, 0);
        Some(reader.read_response().expect("pull response")).filter(|response| response.code != NO_NEW_MESSAGE)
    });
    assert_eq!(refused.code, SERVICE_NOT_AVAILABLE, "{}", refused.remark);
}

/// Apache's producers send to every broker that has the parent.
#[test]
fn lite_messages_reach_their_home_through_any_broker() {
    let mut cluster = Cluster::builder().masters(2).start();
    let namesrv = cluster.namesrv.namesrv.clone();
    crate::cli_status::wait_for_status(&namesrv, "--expect broker-0,broker-1", 0, &[]);
    crate::cli_status::run_ok(&namesrv, "topic create inbox --queues 2 --broker broker-0");
    crate::cli_status::run_ok(&namesrv, "topic create inbox --queues 8 --broker broker-1");
    let mut home = cluster.node(0).connect();
    let mut other = cluster.node(1).connect();
    send_round(&mut other, 0);
    send_round(&mut home, 1);
    send_round(&mut other, 2);
    assert_inboxes(&mut home, 3);

    let lite = "__LITE_TOPIC\u{1}u0\u{2}";
    let respond = |conn: &mut Connection| conn.read_response().expect("a response");
    other.start_send_batch("inbox", 7, &Connection::batch_entry(b"batch", lite)).expect("send");
    assert_eq!(respond(&mut other).code, 0);
    let half = format!("{lite}UNIQ_KEY\u{1}id\u{2}TRAN_MSG\u{1}true\u{2}PGROUP\u{1}P\u{2}");
    other.start_send_with("inbox", 0, &half, b"transaction").expect("send");
    let sent = respond(&mut other);
    let at = u64::from_str_radix(&sent.fields["msgId"][16..], 16).expect("a position").to_string();
    let end = [
        ("producerGroup", "P"),
        ("tranStateTableOffset", &sent.fields["queueOffset"]),
        ("commitLogOffset", &at),
        ("commitOrRollback", "8"),
        ("fromTransactionCheck", "false"),
        ("transactionId", "id"),
    ];
    let fields: std::collections::BTreeMap<_, _> = end.into();
    let one_way = serde_json::json!({ "code": 37, "language": "JAVA", "opaque": 0, "flag": 2, "extFields": fields });
    other.write(&Connection::frame_with_header(one_way.to_string().as_bytes(), b"")).expect("commit");
    let pulled = wait_for("the commit", TIMEOUT, || home.pull(&inbox(0), 0, 3, 32, "*").ok().filter(|it| it.max == 5));
    assert!(pulled.records.iter().map(|record| &record.body[..]).eq([&b"batch"[..], b"transaction"]));

    cluster.stop(0);
    other.start_send_with("inbox", 0, lite, b"refused").expect("send");
    let refused = respond(&mut other);
    assert_eq!(refused.code, SERVICE_NOT_AVAILABLE, "{}", refused.remark);
    other.send("inbox", 0, "", b"plain").expect("a response").expect("a stored message");
    assert_eq!(other.pull_all("inbox", 0, 0).len(), 1);
}
