//! Tests rolling restarts of a Raft group: the handover of queue locks (ORD-4), and the pause that clients see.

use std::collections::BTreeMap;

use skylark_client_core::{Event, OutgoingMessage, SendOptions, StartFrom, SubscribeOptions};
use skylark_core::config::Role;
use skylark_core::machine::Machine;
use skylark_core::wire::request::Request;
use skylark_core::wire::types::TopicConfig;
use skylark_test_cluster::World;

use crate::consume;
use crate::raft::start_group;
use crate::raft_faults::lock;
use crate::replication::topic;

const NODES: [usize; 3] = [1, 2, 3];

pub(crate) fn start() -> World {
    let mut world = World::new();
    start_group(&mut world, 3);
    world.run(5000);
    let leader = leader(&mut world);
    let config = TopicConfig { name: "T".into(), read_queues: 2, write_queues: 2, ..topic() };
    world.request(leader, Request::UpdateTopic { config });
    world.run(1000);
    world
}

pub(crate) fn leader(world: &mut World) -> usize {
    let is_leader = |id: &usize| world.nodes[*id].is_some() && world.as_broker(*id).config().role != Role::Slave;
    NODES.into_iter().find(is_leader).expect("a leader")
}

/// Returns the nodes in the order of a rolling restart, which ends with the leader.
fn restart_order(world: &mut World) -> [usize; 3] {
    let leader = leader(world);
    let mut nodes = NODES;
    nodes.sort_by_key(|id| *id == leader);
    nodes
}

fn restart(world: &mut World, id: usize) {
    world.stop(id);
    world.run(100);
    assert!(world.as_broker(id).is_stopped());
    world.restart_broker(id);
    world.run(3000);
}

fn try_lock(world: &mut World, client: &str) -> bool {
    let leader = leader(world);
    lock(world, leader, client, true)
}

#[test]
fn handover_to_a_restarted_node_keeps_the_holders_and_their_expiry() {
    let mut world = start();
    for id in restart_order(&mut world) {
        restart(&mut world, id);
    }
    assert!(try_lock(&mut world, "one"), "a free queue needs no grace period");
    world.run(40_000);
    for id in restart_order(&mut world) {
        restart(&mut world, id);
    }
    assert!(!try_lock(&mut world, "two"));
    world.run(12_000);
    assert!(try_lock(&mut world, "two"), "a handover does not renew the lock of a consumer that is gone");
}

#[test]
fn handover_keeps_the_grace_period_of_a_leader_that_may_lack_locks() {
    let mut world = start();
    for id in NODES {
        world.restart_broker(id);
    }
    world.run(5000);
    let first = leader(&mut world);
    restart(&mut world, first);
    assert!(!try_lock(&mut world, "one"));
    world.run(28_000);
    assert!(try_lock(&mut world, "one"));
}

/// All times are virtual, so they do not depend on the host.
#[test]
fn rolling_restart_pauses_producers_and_ordered_consumers_for_under_two_seconds() {
    const STEP_MS: u64 = 50;
    // The phases move the restarts across the clients' lock renewals and route refreshes.
    for phase in [0, 71, 139, 160, 333] {
        let mut world = start();
        let now = world.now;
        let [producer, consumers @ ..] = [(); 3].map(|()| world.client(&[0]));
        for consumer in consumers {
            let options = SubscribeOptions { from: StartFrom::First, ordered: true, ..SubscribeOptions::default() };
            world.as_client(consumer).subscribe(now, "G", "T", options).expect("subscribed");
        }
        world.run(4000 + phase * STEP_MS);
        let order = restart_order(&mut world);
        let mut received = BTreeMap::new();
        let mut active_at = [0; 3];
        let mut pauses = [0; 3];
        let mut stopped = None;
        let mut acked = 0;
        for step in 0..700 {
            if let Some(&id) = order.get(step as usize / 80) {
                match step % 80 {
                    0 => world.stop(id),
                    1 => {
                        stopped = world.nodes[id].take();
                        world.kill(id);
                    }
                    50 => {
                        world.nodes[id] = stopped.take();
                        world.restart_broker(id);
                    }
                    _ => {}
                }
                world.settle();
            }
            let now = world.now;
            let message = OutgoingMessage::new("T", step.to_string());
            world.as_client(producer).send(now, "P", message, &SendOptions::default()).expect("accepted");
            world.run(STEP_MS);
            for (client, event) in &world.events {
                acked += usize::from(matches!(event, Event::Sent { result: Ok(_), .. }));
                if matches!(event, Event::Sent { .. } | Event::Messages { .. }) {
                    active_at[client - producer] = step;
                }
            }
            for (pause, at) in pauses.iter_mut().zip(active_at) {
                *pause = ((step - at) * STEP_MS).max(*pause);
            }
            consume(&mut world, &mut received);
            world.events.clear();
        }
        println!("phase {phase}: the producer and the consumers paused for {pauses:?} ms");
        assert!(pauses.iter().all(|pause| *pause < 2000), "phase {phase}: {pauses:?}");
        assert_eq!((acked, received.values().flatten().count()), (700, 700), "phase {phase}");
    }
}
