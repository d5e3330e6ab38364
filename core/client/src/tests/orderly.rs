//! Ordered consumption.

use skylark_core::wire::body::{LockRequest, consumers};

use super::consumers::{from_first, subscribe};
use super::*;

impl Cluster {
    pub(super) fn lock(&mut self, body: &[u8]) -> Reply<Vec<u8>> {
        let mut request = LockRequest::decode(body).unwrap();
        request.queues.retain(|queue| {
            *self.locks.entry(queue.queue_id).or_insert_with(|| request.client_id.clone()) == request.client_id
        });
        Reply::Body(consumers::encode_locked_queues(&request.queues))
    }

    pub(super) fn unlock(&mut self, body: &[u8]) -> Reply<Vec<u8>> {
        let request = LockRequest::decode(body).unwrap();
        let stays_locked = |queue| request.queues.iter().all(|unlocked| unlocked.queue_id != queue);
        self.locks.retain(|queue, client| *client != request.client_id || stays_locked(*queue));
        Reply::Done
    }
}

fn ordered() -> SubscribeOptions {
    SubscribeOptions { ordered: true, ..from_first() }
}

fn with_messages(count: usize) -> World {
    let mut world = World::new(&["a"]).topic("T", 1);
    for n in 0..count {
        world.put("a", "T", 0, "", &n.to_string());
    }
    world
}

#[test]
fn next_message_is_delivered_after_previous_ack() {
    // This test covers guarantee ORD-1.
    let mut world = with_messages(3);
    let consumer = subscribe(&mut world, ordered());
    for body in ["0", "1", "2"] {
        let messages = world.delivered();
        assert_eq!(bodies(&messages), [body]);
        world.advance(100_000);
        assert!(world.delivered().is_empty());
        world.ack(consumer, &messages[0]);
    }
    assert!(world.count("lock") > 10, "the lock is renewed");
    let now = world.time();
    world.client.unsubscribe(now, consumer);
    world.run();
    assert_eq!(world.offset("g", "T", "a", 0), Some(3));
    assert!(world.cluster.locks.is_empty(), "the lock is released for the next member");
}

#[test]
fn local_client_commits_each_ack_and_confirms_its_lock_after_a_disconnect() {
    let mut world = with_messages(3);
    world.client.set_local();
    let consumer = subscribe(&mut world, ordered());
    let first = world.delivered();
    world.ack(consumer, &first[0]);
    world.advance(1);
    assert_eq!(world.offset("g", "T", "a", 0), Some(1));

    let second = world.delivered();
    for address in world.conns.values().cloned().collect::<Vec<_>>() {
        world.disconnect(&address);
    }
    world.ack(consumer, &second[0]);
    assert!(world.delivered().is_empty());
    world.advance(5000);
    assert_eq!(bodies(&world.delivered()), ["2"]);
}

#[test]
fn nacked_message_blocks_queue_until_dead_lettered() {
    let mut world = with_messages(2);
    world.cluster.send_back_code = Some(Code::SUCCESS);
    let consumer = subscribe(&mut world, ordered());
    for times in 0..=2 {
        let messages = world.delivered();
        assert_eq!((bodies(&messages), messages[0].reconsume_times), (["0"].to_vec(), times));
        assert_eq!(world.count("send back T@0"), 0);
        let now = world.time();
        let policy = RetryPolicy { delay: None, retries: Some(2) };
        world.client.nack_with(now, consumer, &messages[0].queue, 0, policy, "");
        world.run();
        if times < 2 {
            world.advance(999);
            assert!(world.delivered().is_empty());
            world.advance(1);
        }
    }
    assert_eq!(world.count("send back T@0"), 1);
    assert_eq!(bodies(&world.delivered()), ["1"]);
}

#[test]
fn lock_is_renewed_after_reconnect_without_busy_loop() {
    let mut world = with_messages(1);
    subscribe(&mut world, ordered());
    let address = world.address("a");
    let locks = world.count("lock");
    world.disconnect(&address);
    world.advance(1_000);
    assert_eq!(world.count("lock"), locks + 1, "the lock is renewed, because a restarted broker loses its locks");
    // Simulate a server that accepts each connection and then closes it. The client must not renew the lock on every
    // reconnect.
    let dials = world.dials;
    for _ in 0..40 {
        world.disconnect(&address);
        world.advance(100);
    }
    assert!(world.dials - dials <= 40 && world.count("lock") <= locks + 6, "{} locks", world.count("lock"));
}

#[test]
fn delivery_stops_while_lock_may_have_expired() {
    // ORD-4: the process was suspended for longer than a lock stays valid without renewal.
    let mut world = with_messages(2);
    let consumer = subscribe(&mut world, ordered());
    let messages = world.delivered();
    world.now = world.now.plus_ms(31_000);
    let now = world.time();
    world.client.ack(now, consumer, &messages[0].queue, 0);
    assert!(world.client.poll_event().is_none());
    world.advance(2_000);
    assert_eq!(bodies(&world.delivered()), ["1"], "the lock was reacquired");
}

#[test]
fn lock_renewal_refreshes_route_while_master_is_missing() {
    let mut world = with_messages(1);
    subscribe(&mut world, ordered());
    let address = world.address("a");
    world.cluster.has_no_masters = true;
    let now = world.time();
    world.client.refresh_all_routes(now);
    world.disconnect(&address);
    world.advance(3_000);
    let locks = world.count("lock");
    world.cluster.has_no_masters = false;
    world.advance(2_500);
    assert_eq!(world.count("lock"), locks + 1);
}

#[test]
fn consumer_waits_for_lock_held_by_another_member() {
    let mut world = with_messages(1);
    world.cluster.locks.insert(0, "other".to_owned());
    subscribe(&mut world, ordered());
    world.advance(5_000);
    assert!(world.delivered().is_empty());
    world.cluster.locks.clear();
    world.advance(1_000);
    assert_eq!(bodies(&world.delivered()), ["0"]);
    // The broker restarted, and another member acquired the lock first.
    world.cluster.locks.insert(0, "other".to_owned());
    world.advance(20_000);
    world.cluster.locks.clear();
    world.advance(1_000);
    assert_eq!(bodies(&world.delivered()), ["0"], "the unacked message is redelivered");
}

#[test]
fn revoked_queue_is_released_after_current_message_is_acked() {
    let mut world = with_messages(2);
    let consumer = subscribe(&mut world, ordered());
    let messages = world.delivered();
    // Members are sorted by client ID and the first one gets the only queue, so "another" takes the queue from "me".
    world.cluster.members.get_mut("g").unwrap().insert("another".to_owned());
    world.advance(25_000);
    assert_eq!(world.count("unlock"), 0);
    world.ack(consumer, &messages[0]);
    world.advance(200);
    assert_eq!(world.count("unlock"), 1);
    assert!(world.delivered().is_empty());
    assert_eq!(world.offset("g", "T", "a", 0), Some(1));
}
