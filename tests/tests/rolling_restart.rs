//! Tests what clients see during a rolling restart of a Raft group: queue locks (ORD-4), and sends with a stale route.

use std::time::Duration;

use serde_json::{Map, Value, json};
use skylark::client::Credentials;
use skylark_tests::{Cluster, Connection, Frame, code, wait_for};

use crate::front_door::{USERS, admin};
use crate::http_topics::client::get;

const TIMEOUT: Duration = Duration::from_mins(1);
const LOCK_BATCH_MQ: i32 = 41;
const SERVICE_NOT_AVAILABLE: i32 = 14;
const NO_PERMISSION: i32 = 16;

fn wait_until_ready(group: &Cluster, id: usize) {
    wait_for("the node to be ready", TIMEOUT, || {
        (get(&group.node(id).broker, "/readyz", &[]).status == 200).then_some(())
    });
}

/// Returns whether the leader grants a lock.
fn lock(group: &Cluster, client: &str, queue: i32) -> bool {
    let queues = [json!({ "topic": "orders", "brokerName": group.name, "queueId": queue })];
    let body = json!({ "consumerGroup": "G", "clientId": client, "mqSet": queues }).to_string();
    let response = wait_for("the leader's response", TIMEOUT, || {
        group.node(group.leader()).connect().call(LOCK_BATCH_MQ, &[], body.as_bytes()).ok().filter(|it| it.code == 0)
    });
    String::from_utf8_lossy(&response.body).contains("orders")
}

#[test]
fn restarted_node_takes_over_the_queue_locks() {
    let mut group = Cluster::raft(3);
    let leader = group.leader();
    group.node(leader).connect().create_topic("orders", 2);
    assert!(lock(&group, "one", 0));
    for id in [1, 2, 0].map(|n| (leader + n) % 3) {
        group.stop(id);
        group.start(id);
        wait_until_ready(&group, id);
    }
    assert_eq!([lock(&group, "two", 0), lock(&group, "one", 0), lock(&group, "two", 1)], [false, true, true]);
}

#[test]
fn follower_forwards_sends_in_order_to_each_new_leader() {
    let mut group = Cluster::raft(3);
    let first = group.leader();
    group.node(first).connect().create_topic("orders", 1);
    group.stop(first);
    group.start(first);
    wait_until_ready(&group, first);
    let mut producer = group.node(first).connect();
    let bodies: Vec<_> = (0..20).map(|n| vec![n; if n == 7 { 1 << 20 } else { 10 }]).collect();
    for body in &bodies {
        producer.start_send("orders", 0, "a\"é", body).expect("send");
    }
    for _ in &bodies {
        let response = producer.read_response().expect("a response");
        assert_eq!(response.code, 0, "{}", response.remark);
    }
    let second = group.leader();
    assert!(group.node(second).connect().pull_all("orders", 0, 0).iter().map(|record| &record.body).eq(&bodies));

    let mut producers = [producer, group.node(3 - first - second).connect()];
    let mut send_all = || producers.each_mut().map(|it| it.send("orders", 0, "", b"x").expect("a response").is_ok());
    assert_eq!(send_all(), [true; 2]);
    group.stop(second);
    wait_for("the next leader", TIMEOUT, || (send_all() == [true; 2]).then_some(()));
}

/// Sends a message as the user `app` from the address `source`.
fn send_as(address: &str, source: &str, (language, version): (&str, i64)) -> Frame {
    let fields = Connection::send_fields("orders", "0", "TAGS\u{1}a\u{2}");
    let fields = Value::from(fields.iter().map(|&(name, value)| (name.into(), value.into())).collect::<Map<_, _>>());
    let header = format!(
        r#"{{"code":{},"extFields":{fields},"language":"{language}","version":{version},"opaque":1,"flag":0}}"#,
        code::SEND_MESSAGE_V2
    );
    let mut frame = Connection::frame_with_header(header.as_bytes(), b"x");
    Credentials::new("app", "app-secret").sign(&mut frame).expect("a JSON header");
    let mut connection = Connection::connect(address).expect("connect to the node");
    connection.write(&[format!("PROXY TCP4 {source} 192.0.2.1 1 2\r\n").as_bytes(), &frame].concat()).expect("send");
    connection.read_response().expect("a response")
}

#[test]
fn forwarded_send_has_its_senders_permissions_and_skylark_clients_are_refused() {
    const JAVA: (&str, i64) = ("JAVA", 409);
    const SKYLARK: (&str, i64) = ("RUST", 479);
    let group = Cluster::builder().raft(3).shared_settings(USERS).settings("trustedProxies=127.0.0.1\n").start();
    (0..3).for_each(|id| wait_until_ready(&group, id));
    let namesrv = &group.namesrv.namesrv;
    admin(namesrv, "topic create orders");
    admin(namesrv, "user create app --password app-secret");
    admin(namesrv, "admin createAcl -c DefaultCluster -s User:app -r Topic:orders -a Pub -i 192.0.2.7");
    let codes = |source, client| {
        let mut codes = [0, 1, 2].map(|id| send_as(&group.node(id).broker, source, client).code);
        codes.sort_unstable();
        codes
    };
    wait_for("the policy on all nodes", TIMEOUT, || {
        (!codes("192.0.2.7", SKYLARK).contains(&NO_PERMISSION)).then_some(())
    });
    assert_eq!(codes("192.0.2.7", JAVA), [0; 3]);
    assert_eq!(codes("192.0.2.8", JAVA), [NO_PERMISSION; 3]);
    assert_eq!(codes("192.0.2.7", SKYLARK), [0, SERVICE_NOT_AVAILABLE, SERVICE_NOT_AVAILABLE]);
}
