//! Tests bridges and `skylark status` at a center whose log is full.

use serde_json::Value;
use skylark_tests::{Cluster, Connection, Server, TempDir, wait_for};

use super::{run, timeout, up};

const CAP: &str = "maxLogBytes=4M\nmappedFileSizeCommitLog=1M\nmaxMessageSize=256K\n";
/// Only a bridge then waits for a group.
const EVICT: &str = "cleanFileForciblyEnable=true\n";
const COUNT: i64 = 60;

#[test]
fn one_of_two_brokers_names_the_group_that_pauses_a_bridge() {
    let center = Cluster::builder().settings(CAP).settings(EVICT).masters(2).start();
    pause_and_resume(&center, center.node(1), "bridge-blocked");
}

#[test]
fn a_raft_center_names_the_group_that_pauses_a_bridge() {
    let center = Cluster::builder().settings(CAP).settings(EVICT).raft(3).start();
    pause_and_resume(&center, center.node(center.leader()), "bridge-blocked");
}

#[test]
fn a_center_with_default_settings_names_the_group_that_stops_sends() {
    let builder = || Cluster::builder().settings(CAP);
    let center = builder().masters(2).start();
    pause_and_resume(&center, center.node(1), "log-full");
    let center = builder().raft(3).start();
    pause_and_resume(&center, center.node(center.leader()), "log-full");
}

/// Fills `broker` through a bridge, while `office` does not read the bridged topic and `tryout` does not read another.
fn pause_and_resume(center: &Cluster, broker: &Server, kind: &str) {
    let namesrv = &center.namesrv.namesrv;
    let mut conn = broker.connect();
    let mut routes = Connection::connect(namesrv).expect("connect to the NameServer");
    for (group, topic) in [("tryout", "other"), ("office", "sales")] {
        conn.create_topic(topic, 1);
        wait_for("the route", timeout(), || routes.has_route(topic).then_some(()));
        conn.commit(group, topic, 0, 0);
    }
    super::send(broker, "other", b"unread");
    let dir = TempDir::new();
    let edge =
        Server::run(&dir, &mut up(&dir, &format!("--bridge-name shop --bridge-to tcp://{namesrv} --bridge-out sales")));
    edge.create_topic("sales", 1);
    for _ in 0..COUNT {
        super::send(&edge, "sales", &vec![1; 100_000]);
    }
    let problem = || {
        let status: Value = serde_json::from_slice(&run(&format!("status --json -n {namesrv}")).stdout).expect("JSON");
        status["problems"].as_array().expect("a list").iter().find(|it| it["kind"] == kind).map(Value::to_string)
    };
    let json = wait_for(kind, timeout(), || problem().filter(|json| json.contains("office")));
    let status = run(&format!("status -n {namesrv}"));
    assert!(!status.status.success() && conn.min_offset("sales", 0) == 0, "{status:?}");
    for text in [&*json, &*String::from_utf8_lossy(&status.stdout)] {
        assert!([&*broker.broker, "skylark group unsubscribe 'office'"].iter().all(|it| text.contains(it)), "{text}");
    }
    let end = conn.max_offset("sales", 0);
    conn.commit("office", "sales", 0, end);
    wait_for("the remaining messages", timeout(), || (conn.max_offset("sales", 0) == COUNT).then_some(()));
    assert_eq!((problem(), conn.min_offset("other", 0)), (None, 0));
}
