//! Tests what an operator's commands and mistakes do to a cluster of real processes.

use std::time::Duration;

use skylark_tests::{Cluster, reserve_address, wait_for};

use crate::cli_status::{run_ok, topics_and_groups, wait_for_status};

const TIMEOUT: Duration = Duration::from_mins(1);

#[test]
fn replicas_accept_the_deletions_that_apache_tools_send_to_all_of_them() {
    const DELETE_TOPIC_IN_BROKER: i32 = 215;
    const DELETE_SUBSCRIPTIONGROUP: i32 = 207;
    let cluster = Cluster::raft(3);
    let (namesrv, port) = (&cluster.namesrv.namesrv, reserve_address("127.0.0.1").replace("127.0.0.1:", ""));
    let master = cluster.start_broker("pair", &format!("haSlaves=127.0.0.1\nhaListenPort={port}"));
    let slave = cluster.start_broker("slave", "brokerName=pair\nbrokerRole=SLAVE\nbrokerId=1");
    wait_for_status(namesrv, "--expect g,pair", 0, &[]);
    run_ok(namesrv, "topic create old");
    run_ok(namesrv, "group create old");
    for server in [&slave, &master, cluster.node((cluster.leader() + 1) % 3)] {
        server.connect().call_ok(DELETE_TOPIC_IN_BROKER, &[("topic", "old")]);
        server.connect().call_ok(DELETE_SUBSCRIPTIONGROUP, &[("groupName", "old")]);
    }
    for server in cluster.nodes.iter().flatten().chain([&master, &slave]) {
        wait_for("the deletions", TIMEOUT, || {
            (!topics_and_groups(&server.broker).contains(&"old".into())).then_some(())
        });
    }
}
