//! Tests that the messages of gRPC consumers are neither lost nor left invisible when a Raft group fails over.

use skylark_core::wire::reply::{Delivered, Reply};
use skylark_core::wire::request::{Delivery, QueueRef, Request};
use skylark_test_cluster::World;

use crate::raft::{send, start_group};
use crate::raft_deferred::fail_over;
use crate::raft_faults::elect;

const RECEIVE: Request<'_> = Request::Delivery(Delivery::Receive {
    is_worker: false,
    group: "G",
    topic: "T",
    client: "push",
    max: 2,
    invisible_ms: 20_000,
    renew: true,
    poll_ms: 0,
    expression_type: None,
    expression: None,
    attempt: None,
});

fn receive(world: &mut World, broker: usize) -> Delivered<impl Sized + use<>> {
    match world.request(broker, RECEIVE) {
        Some(Reply::Delivered(delivered)) => delivered,
        other => panic!("expected a delivery, got {other:?}"),
    }
}

/// Receives until the group has no visible message, and returns the attempt number of each message.
fn drain(world: &mut World, broker: usize) -> Vec<i32> {
    let batches = std::iter::repeat_with(|| receive(world, broker).messages).take_while(|batch| !batch.is_empty());
    batches.flatten().map(|message| message.attempt).collect()
}

#[test]
fn renewed_messages_keep_their_receipts_across_a_failover_and_then_return() {
    // This test covers guarantee DEL-1.
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    send(&mut world, &members, b"second").expect("a leader");
    let held = receive(&mut world, leader);
    assert_eq!(held.messages.len(), 2);
    world.run(25_000);
    let leader = fail_over(&mut world, &members, leader);
    assert_eq!(drain(&mut world, leader), [1], "only the message that was sent after the failover");
    let queue = QueueRef { topic: "T", queue_id: held.messages[1].queue_id };
    let offset = held.messages[1].offset;
    let ack = Delivery::Ack { group: "G", queue, is_retry_topic: false, offset, popped_at: held.popped_at, lite: None };
    assert_eq!(world.request(leader, Request::Delivery(ack)), Some(Reply::Done));
    world.run(20_000);
    assert_eq!(drain(&mut world, leader), [2]);
}

#[test]
fn a_delivery_that_fails_to_commit_is_not_renewed() {
    let mut world = World::new();
    let members = start_group(&mut world, 3);
    let leader = elect(&mut world, &members);
    for member in &members {
        world.isolate(*member, &members);
    }
    assert_eq!(world.request(leader, RECEIVE), None);
    world.run(4000);
    assert!(matches!(world.response(), Some(Reply::Refused(_))));
    world.blocked.clear();
    world.run(25_000);
    let leader = send(&mut world, &members, b"second").expect("a leader").0;
    assert_eq!(drain(&mut world, leader).len(), 2);
}
