//! Benchmarks the cost of replication. All brokers share this host's CPUs, so the results overstate the cost for a
//! cluster with one host per broker.

use skylark_tests::{Cluster, Options, Server, TempDir};

use crate::load::{self, Sample};
use crate::work::TOPIC;

const WINDOW: usize = 64;

/// Measures a master alone, then a master with one slave. With `sync`, sends wait for the slave.
pub(crate) fn slave(seconds: f64, sync: bool) -> [Sample; 2] {
    [false, true].map(|replicated| {
        let cluster = Cluster::builder().async_flush().start();
        let master = cluster.start_broker(
            "a",
            if replicated && sync {
                "haSlaves=127.0.0.1\nbrokerRole=SYNC_MASTER\n"
            } else {
                "haSlaves=127.0.0.1\nbrokerRole=ASYNC_MASTER\n"
            },
        );
        let slave = replicated.then(|| cluster.start_broker("slave", "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1\n"));
        if let Some(slave) = &slave {
            master.connect().create_topic(TOPIC, 4);
            master.connect().send(TOPIC, 0, "", b"first").expect("send response").expect("send succeeds");
            // Once the slave has this message, replication works and the measurement can start.
            skylark_tests::wait_for("the slave to replicate", std::time::Duration::from_secs(30), || {
                slave.connect().topics()["topicConfigTable"].get(TOPIC)?;
                (slave.connect().max_offset(TOPIC, 0) > 0).then_some(())
            });
        }
        load::send(&master.broker, master.pid(), WINDOW, seconds)
    })
}

/// Measures a standalone broker with sync flush, then a three-node Raft group.
pub(crate) fn raft_group(seconds: f64) -> [Sample; 2] {
    let root = TempDir::new();
    let standalone = Server::start(&root, &Options::sync());
    let single = load::send(&standalone.broker, standalone.pid(), WINDOW, seconds);
    drop(standalone);
    let group = Cluster::raft(3);
    let leader = group.node(group.leader());
    [single, load::send(&leader.broker, leader.pid(), WINDOW, seconds)]
}
