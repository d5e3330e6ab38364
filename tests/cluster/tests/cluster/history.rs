//! Tests the history of replicas: what a follower or a slave samples, and what remains after a failover.

use serde_json::{Value, json};
use skylark_core::config::Role;
use skylark_core::testing;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, PullMessage, QueueRef, Request};
use skylark_test_cluster::{World, address};

use crate::raft::{send, start_group};
use crate::replication::{message, pair};

fn history(world: &mut World, broker: usize) -> Value {
    match world.request(broker, Request::Admin(Admin::History { since: None })) {
        Some(Reply::Body(body)) => serde_json::from_slice(&body).expect("valid JSON"),
        other => panic!("expected a history, got {other:?}"),
    }
}

/// Returns the number at a JSON pointer in each sample, or 0 where it is omitted.
fn series(history: &Value, pointer: &str) -> Vec<u64> {
    let samples = history["samples"].as_array().expect("a list of samples");
    samples.iter().map(|sample| sample.pointer(pointer).and_then(Value::as_u64).unwrap_or(0)).collect()
}

fn events(history: &Value, kind: &str) -> Vec<Value> {
    let events = history["events"].as_array().expect("a list of events");
    events.iter().filter(|event| event["kind"] == kind).map(|event| event["subject"].clone()).collect()
}

/// Sends one message per second. Group `G` stays two messages behind.
fn run_traffic(world: &mut World, master: usize, sent: &mut i64, seconds: u64) {
    for _ in 0..seconds {
        world.request(master, Request::Send(message("T", b"x")));
        *sent += 1;
        world.run(100);
        let queue = QueueRef { topic: "T", queue_id: 0 };
        let offset = (*sent - 2).max(0);
        world.request(master, Request::UpdateOffset { group: "G", queue, offset, last_read: None });
        world.run(900);
    }
}

/// Starts a Raft group of three that has one message. Returns the leader and the two followers.
fn raft_group(world: &mut World) -> (usize, [usize; 2]) {
    let mut members = start_group(world, 3);
    world.run(5000);
    let (leader, _) = send(world, &members, b"x").expect("a leader is elected");
    members.retain(|member| *member != leader);
    (leader, [members[0], members[1]])
}

#[test]
fn new_leader_has_the_history_from_before_the_failover() {
    let mut world = World::new();
    let mut sent = 1;
    let (leader, followers) = raft_group(&mut world);
    run_traffic(&mut world, leader, &mut sent, 30);
    let before = history(&mut world, leader);
    world.kill(leader);
    world.run(3000);
    let (next, _) = send(&mut world, &followers, b"x").expect("a new leader is elected");
    sent += 1;
    run_traffic(&mut world, next, &mut sent, 15);
    let after = history(&mut world, next);
    for pointer in ["/in", "/topics/T", "/lag", "/groups/G/0", "/groups/G/1"] {
        let before = series(&before, pointer);
        let after = series(&after, pointer);
        assert!(after.starts_with(&before) && before[4] > 0, "{pointer}: {before:?}, {after:?}");
        assert!(after.iter().all(|count| *count <= 6) && after.last() == before.last(), "{pointer}: {after:?}");
    }
    assert_eq!(after["totals"]["in"], sent);
    let old_id = &before["replication"]["nodeId"];
    let new_id = &after["replication"]["nodeId"];
    assert_eq!(events(&after, "leader"), [old_id.clone(), new_id.clone()]);
    assert_eq!((events(&after, "replicaDown"), events(&after, "replicaUp")), (vec![old_id.clone()], vec![]));
    let dead = &after["replication"]["members"][leader - 1];
    assert_eq!((&dead["id"], &dead["up"], &dead["role"]), (old_id, &json!(false), &json!("follower")));
    assert_eq!(dead["address"], address(leader).to_string());
}

#[test]
fn catch_up_of_a_follower_is_not_traffic() {
    let mut world = World::new();
    let mut sent = 1;
    let (leader, [follower, other]) = raft_group(&mut world);
    run_traffic(&mut world, leader, &mut sent, 15);
    world.isolate(follower, &[leader, other]);
    run_traffic(&mut world, leader, &mut sent, 60);
    world.blocked.clear();
    run_traffic(&mut world, leader, &mut sent, 25);
    let caught_up = history(&mut world, follower);
    assert_eq!(caught_up["topics"]["T"][2], sent);
    for pointer in ["/in", "/groups/G/1"] {
        let counts = series(&caught_up, pointer);
        assert!(counts.iter().all(|count| *count <= 8) && counts.last() == Some(&5), "{pointer}: {counts:?}");
    }
    assert_eq!(events(&history(&mut world, leader), "replicaUp"), [caught_up["replication"]["nodeId"].clone()]);
}

#[test]
fn catch_up_of_a_slave_is_not_traffic() {
    let (mut world, master, slave) = pair(Role::AsyncMaster, 1);
    let mut sent = 1;
    run_traffic(&mut world, master, &mut sent, 15);
    world.isolate(slave, &[master]);
    run_traffic(&mut world, master, &mut sent, 60);
    world.blocked.clear();
    run_traffic(&mut world, master, &mut sent, 30);
    let caught_up = history(&mut world, slave);
    assert_eq!(caught_up["topics"]["T"][2], sent);
    for pointer in ["/in", "/lag", "/groups/G/1"] {
        let counts = series(&caught_up, pointer);
        assert!(counts.iter().all(|count| *count <= 8) && counts.last() > Some(&0), "{pointer}: {counts:?}");
    }
}

#[test]
fn replicas_do_not_count_an_offset_reset_as_consumption() {
    let mut raft_world = World::new();
    let (leader, [follower, _]) = raft_group(&mut raft_world);
    for (mut world, master, replica) in [(raft_world, leader, follower), pair(Role::AsyncMaster, 1)] {
        run_traffic(&mut world, master, &mut 1, 20);
        for _ in 0..100 {
            world.request(master, Request::Send(message("T", b"x")));
        }
        world.run(10_000);
        let reset =
            Admin::ResetOffset { group: "G", topic: "T", queue_id: None, offset: None, timestamp: -1, force: true };
        world.request(master, Request::Admin(reset));
        // The consumer learns of the reset at once.
        let pull = PullMessage { max: 1, ..testing::pull("T", 0) };
        world.request(master, Request::Pull(pull));
        world.run(15_000);
        let history = history(&mut world, replica);
        let lag = series(&history, "/lag");
        let consumed = series(&history, "/groups/G/1");
        assert!(lag.contains(&102) && lag.last() == Some(&0), "{lag:?}");
        assert!(matches!(consumed.iter().max(), Some(3..=6)), "{consumed:?}");
        assert_eq!(events(&history, "offsetReset").len(), usize::from(history["replication"]["mode"] == "raft"));
    }
}

#[test]
fn master_lists_a_disconnected_slave_until_it_returns() {
    let (mut world, master, slave) = pair(Role::SyncMaster, 0);
    let mut up_after = |change: &dyn Fn(&mut World)| {
        change(&mut world);
        world.run(10_000);
        let history = history(&mut world, master);
        assert_eq!(history["replication"]["mode"], "sync");
        let members = history["replication"]["members"].as_array().expect("a list of members").clone();
        let up: Vec<Value> = members.iter().map(|member| member["up"].clone()).collect();
        (up, events(&history, "replicaUp").len(), events(&history, "replicaDown").len())
    };
    assert_eq!(up_after(&|world| world.isolate(slave, &[master])), (vec![json!(false)], 1, 1));
    assert_eq!(up_after(&|world| world.blocked.clear()), (vec![json!(true)], 2, 1));
}
