//! Tests of the expiry of light queues, and of the gaps that readers see.

use super::*;
use crate::tests::deferred::{RestartableBroker, Shutdown};

const EXPIRING: [(&str, &str); 1] = [("lite.topic.expiration", "5")];

#[test]
fn an_expired_lite_topic_is_not_served_before_the_sweep_removes_it() {
    let mut world = World::with_topic(BrokerConfig::default(), &EXPIRING);
    world.send_lite("ann", "a");
    world.send_lite("bob", "b");
    world.send_with("U", "c", &[(LITE_TOPIC, "ann")]);
    world.skip_wall(5 * MINUTE);
    world.send_lite("bob", "d");
    assert_eq!(world.read(ANN, 0), "0:a");
    world.skip_wall(1);
    for count in [3, 2] {
        assert_eq!(world.broker.log.light_count(None), count);
        assert_eq!(
            (world.min_max(ANN), world.read(ANN, 0), world.read(ANN, 1)),
            ((0, 0), "end 0".into(), "gap 0".into())
        );
        assert_eq!(world.read(BOB, 0), "0:b 1:d", "a new message keeps the whole lite topic");
        assert_eq!(world.read("%LMQ%$U$ann", 0), "0:c", "its parent has no expiration");
        world.advance(MINUTE);
    }
    assert_eq!(world.read("T", 0), "0:a 1:b 2:d");
}

#[test]
fn a_reader_whose_position_expired_is_told_of_the_gap() {
    for sweeps in [false, true] {
        let mut world = World::with_topic(BrokerConfig::default(), &EXPIRING);
        for body in ["a", "b", "c"] {
            world.send_lite("ann", body);
        }
        if sweeps {
            world.advance(6 * MINUTE);
        } else {
            world.skip_wall(6 * MINUTE);
        }
        let new_reader = world.park(wait(ANN, 0));
        world.send_lite("ann", "d");
        assert_eq!(describe(ANN, world.take_reply(new_reader)), "3:d");
        assert_eq!((world.read(ANN, 1), world.read(ANN, 3)), ("gap 3".into(), "3:d".into()));
        assert_eq!(world.min_max(ANN), (3, 4));
    }
}

#[test]
fn expired_messages_do_not_return_after_a_crash() {
    let mut node = RestartableBroker::new();
    node.request(set_topic("T", &[("lite.topic.expiration", "1")]));
    node.send("a", &[(LITE_TOPIC, "ann")]);
    node.run(61_000);
    node.send("b", &[(LITE_TOPIC, "ann")]);
    node.restart(Shutdown::Kill);
    assert_eq!(describe(ANN, node.request(Request::Pull(read(ANN, 0)))), "1:b");
}

#[test]
fn a_rebuild_does_not_serve_removed_lite_topics_while_the_expiration_is_unchanged() {
    let mut node = RestartableBroker::new();
    node.request(set_topic("T", &[("lite.topic.expiration", "1")]));
    node.send("a", &[(LITE_TOPIC, "ann")]);
    node.send("b", &[(LITE_TOPIC, "bob")]);
    node.run(180_000);
    assert_eq!(node.broker.log.light_count(None), 0);
    // This broker has no checkpoint, so each restart rebuilds the light index from the log.
    node.restart(Shutdown::Kill);
    assert_eq!(describe(ANN, node.request(Request::Pull(read(ANN, 0)))), "end 0");
    node.send("c", &[(LITE_TOPIC, "bob")]);
    assert_eq!(describe(BOB, node.request(Request::Pull(read(BOB, 0)))), "1:c");
    node.restart(Shutdown::Kill);
    node.request(set_topic("T", &[("lite.topic.expiration", "-1")]));
    assert_eq!(
        describe(BOB, node.request(Request::Pull(read(BOB, 0)))),
        "1:c",
        "a new lite topic replaced the old one"
    );
}

#[test]
fn a_replica_hides_expired_messages_but_removes_only_what_its_log_shows_to_be_expired() {
    let mut world = World::with_topic(BrokerConfig::default(), &[EXPIRING[0], ("reserve.time", "1")]);
    world.send_lite("ann", "a");
    world.skip_wall(6 * MINUTE);
    world.send_lite("bob", "b");
    world.broker.config.role = Role::Slave;
    assert_eq!(world.read(BOB, 7), "end 7", "a replica may lag behind the reader");
    world.advance(55 * MINUTE);
    assert_eq!((world.read(BOB, 0), world.read("T", 0)), ("end 0".into(), "gap 1".into()));
    assert_eq!([ANN, BOB].map(|name| world.broker.log.light_state(name).is_some()), [false, true]);
}

#[test]
fn the_sweep_removes_a_bounded_number_of_queues_at_a_time() {
    let mut world = World::with_topic(BrokerConfig { max_light_queues: 3000, ..BrokerConfig::default() }, &EXPIRING);
    for n in 0..3000 {
        world.send_lite(&n.to_string(), "x");
    }
    world.refuse_send(&[(LITE_TOPIC, "ann")]);
    let counts = [6 * MINUTE, 5, 5].map(|ms| {
        world.advance(ms);
        world.broker.log.light_count(None)
    });
    assert_eq!(counts, [1976, 952, 0]);
    world.send_lite("ann", "x");
}

#[test]
fn retention_leaves_a_gap_and_removes_only_emptied_dispatch_queues() {
    let mut config = with_dispatch();
    config.retention.delete_when = 0;
    config.retention.reserved_hours = Some(72);
    let mut world = World::with_topic(config, &[]);
    world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
    world.send_with("T", "a", &[(LITE_TOPIC, "ann"), (MULTI_DISPATCH, "%LMQ%gone")]);
    world.send_with("T", "b", &[(LITE_TOPIC, "bob"), (MULTI_DISPATCH, "%LMQ%kept")]);
    world.advance(1000);
    for _ in 0..2 {
        world.send_ok("T", "", &vec![0; 700_000]);
    }
    world.send_with("T", "c", &[(LITE_TOPIC, "bob"), (MULTI_DISPATCH, "%LMQ%kept")]);
    world.advance(MINUTE);
    world.complete_measurement(73, 80);
    world.advance(MINUTE);
    assert_eq!((world.min_max(ANN), world.read(ANN, 0)), ((1, 1), "gap 1".into()));
    for queue in [BOB, "%LMQ%kept"] {
        assert_eq!((world.read(queue, 0), world.read(queue, 1)), ("gap 1".into(), "1:c".into()));
    }
    assert_eq!((world.min_max("%LMQ%gone"), world.broker.log.light_count(None)), ((0, 0), 3));
    world.send_dispatched("T", "%LMQ%gone", "d");
    assert_eq!(world.read("%LMQ%gone", 0), "1:d", "offsets are not reused");
}
