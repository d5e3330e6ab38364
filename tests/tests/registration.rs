//! Tests a broker's registration with a NameServer when the broker moves, has a duplicate, or lacks TLS.

use std::time::Duration;

use skylark_tests::{Cluster, Connection, Server, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);
const GET_BROKER_CLUSTER_INFO: i32 = 106;

fn is_registered(namesrv: &Server, broker: &Server) -> bool {
    let mut conn = Connection::connect(&namesrv.namesrv).expect("connect to the NameServer");
    let info = conn.call(GET_BROKER_CLUSTER_INFO, &[], &[]).expect("a response").body;
    String::from_utf8_lossy(&info).contains(&broker.broker)
}

#[test]
fn silent_broker_loses_its_name_and_a_live_one_keeps_it() {
    let cluster = Cluster::builder().start();
    let namesrv = &cluster.namesrv;
    let start_broker = |store| cluster.start_broker(store, "brokerName=a");
    let first = start_broker("first");
    wait_for("the first broker to register", TIMEOUT, || is_registered(namesrv, &first).then_some(()));
    // A stopped process keeps its connection open and does not respond, like a host that vanished.
    first.set_paused(true);
    let moved = start_broker("moved");
    wait_for("the moved broker to register", TIMEOUT, || is_registered(namesrv, &moved).then_some(()));

    // With the retry backoff, the seventh attempt comes after the NameServer's probe has timed out.
    let duplicate = start_broker("duplicate");
    let refusal = format!("is already registered at {}", moved.broker);
    wait_for("seven refusals", TIMEOUT, || (namesrv.stderr().matches(&refusal).count() >= 7).then_some(()));
    assert!(is_registered(namesrv, &moved));
    // No consumer would find a message on the broker without a route.
    let send = |broker: &Server| broker.connect().send("orders", 0, "", b"x").expect("a response");
    assert!(send(&moved).is_ok());
    let refusal = format!("{:?}", send(&duplicate).expect_err("a refusal"));
    assert!(refusal.contains("another broker has this broker's name"), "{refusal}");
}

#[test]
fn broker_without_tls_logs_why_it_cannot_register() {
    let cluster = Cluster::builder().namesrv_args(&["--tls", "enforcing"]).start();
    let broker = cluster.start_broker("a", "");
    wait_for("the hint", TIMEOUT, || broker.stderr().contains("set tls.enable=true on this broker").then_some(()));
}
