//! Tests replication between brokers whose addresses differ from the source address that the kernel would choose.

use std::time::Duration;

use skylark_tests::{Cluster, Server, wait_for};

const TIMEOUT: Duration = Duration::from_secs(30);

fn wait_for_message(replica: &Server) {
    let mut conn = replica.connect();
    wait_for("the replica to have the topic", TIMEOUT, || conn.topics()["topicConfigTable"].get("orders").map(drop));
    wait_for("the replica to have the message", TIMEOUT, || (conn.max_offset("orders", 0) == 1).then_some(()));
}

#[test]
fn raft_nodes_connect_from_their_own_addresses() {
    let group = Cluster::builder().raft_on(&["127.0.0.2", "127.0.0.3", "127.0.0.4"]).start();
    let mut conn = group.node(group.leader()).connect();
    conn.create_topic("orders", 1);
    conn.send("orders", 0, "", b"one apple").expect("response").expect("the message is replicated");
    group.nodes.iter().flatten().for_each(wait_for_message);
    assert!(!group.namesrv.stderr().contains("rejected a replication connection"));
}

#[test]
fn slave_connects_from_its_bind_address() {
    let cluster = Cluster::builder().settings("listenPort=0").start();
    let master = cluster.start_broker("a", "bindAddress=127.0.0.2\nhaSlaves=127.0.0.3");
    master.connect().create_topic("orders", 1);
    master.connect().send("orders", 0, "", b"one apple").expect("response").expect("send succeeds");
    wait_for_message(
        &cluster.start_broker("slave", "bindAddress=127.0.0.3\nbrokerName=a\nbrokerRole=SLAVE\nbrokerId=1"),
    );
}
