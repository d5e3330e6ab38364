//! Tests the guarantees of each cluster preset in simulations without background faults.

use super::Lab;
use crate::node::{Machine, Role};
use crate::world::World;

/// Starts a cluster with one producer and these settings, and runs it for 20 s.
fn start_cluster(settings: &str) -> Lab {
    let mut lab = Lab::default();
    exec(&mut lab, &format!("begin 7 consumers 0 topics 1 {settings}"));
    exec(&mut lab, "advance 20000");
    lab
}

pub(super) fn exec(lab: &mut Lab, line: &str) -> String {
    lab.command(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

pub(super) fn world(lab: &Lab) -> &World {
    &lab.0.as_ref().expect("the cluster is running").world
}

/// Returns the id of the first node whose role matches.
fn find_node(lab: &Lab, matches_role: impl Fn(Role) -> bool) -> usize {
    world(lab).nodes.iter().position(|node| matches_role(node.role)).expect("a node has this role")
}

#[test]
fn partitioned_namesrv_converges_after_healing() {
    let mut lab = start_cluster("namesrvs 2 brokers 2");
    let views = |lab: &Lab| {
        let count = |id: usize| match &world(lab).nodes[id].machine {
            Some(Machine::NameServer(namesrv)) => namesrv.broker_count(),
            _ => panic!("node {id} is not a running NameServer"),
        };
        [count(0), count(1)]
    };
    assert_eq!(views(&lab), [2, 2]);
    exec(&mut lab, "cut 2 200000 1");
    exec(&mut lab, "advance 199000");
    assert_eq!(views(&lab), [2, 0], "the partitioned NameServer expires brokers after two minutes without a heartbeat");
    // Brokers register every 30 s.
    exec(&mut lab, "advance 32000");
    assert_eq!(views(&lab), [2, 2]);
}

#[test]
fn idle_consumer_receives_message_promptly_without_busy_polling() {
    let mut lab = start_cluster("brokers 1 consumers 1");
    exec(&mut lab, "send 0 1 0");
    exec(&mut lab, "advance 60000");
    let events = world(&lab).stats.events;
    exec(&mut lab, "advance 10000");
    let events = world(&lab).stats.events - events;
    assert!(events < 100, "{events} events in ten idle seconds");
    let delivered = world(&lab).stats.delivered;
    exec(&mut lab, "send 0 1 0");
    exec(&mut lab, "advance 50");
    assert_eq!(world(&lab).stats.delivered, delivered + 1);
}

#[test]
fn slave_failure_does_not_slow_async_master() {
    let mut lab = start_cluster("brokers 1 slaves 1");
    let time = |lab: &mut Lab| {
        let start = world(lab).time;
        let acked = world(lab).stats.acked + 500;
        exec(lab, "send 0 500 0");
        while world(lab).stats.acked < acked {
            exec(lab, "advance 1");
        }
        (world(lab).time - start) / 1000
    };
    time(&mut lab);
    let before = time(&mut lab);
    let slave = find_node(&lab, |role| matches!(role, Role::Slave { .. }));
    exec(&mut lab, &format!("kill {slave} 600000 0"));
    let after = time(&mut lab);
    assert!(after <= before + before / 10, "500 sends took {before} ms with the slave, and {after} ms without");
}

#[test]
fn unreplicated_messages_are_lost_with_async_master_disk() {
    for (in_sync, lost) in [(0, 7), (2, 0)] {
        let mut lab = start_cluster(&format!("brokers 1 slaves 1 in_sync {in_sync}"));
        exec(&mut lab, "send 0 10 0");
        exec(&mut lab, "advance 20000");
        let slave = find_node(&lab, |role| matches!(role, Role::Slave { .. }));
        let master = world(&lab).brokers().start;
        exec(&mut lab, &format!("cut {} 600000 1", 1 << slave));
        exec(&mut lab, "send 0 7 0");
        exec(&mut lab, "advance 5000");
        assert_eq!(world(&lab).stats.acked, 10 + lost);
        // The master loses its disk. The operator replaces it with the slave's disk and restarts the master.
        exec(&mut lab, &format!("wipe {master} 1000 0"));
        let state = exec(&mut lab, "advance 20000");
        assert!(state.contains(&format!("\"lost\":{lost},")), "{state}");
        assert!(!state.contains("violation"), "{state}");
    }
}
