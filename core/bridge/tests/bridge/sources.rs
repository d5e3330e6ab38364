//! Tests that a bridge accounts for source brokers that are down, and for messages that have expired.

use skylark_bridge::BridgeConfig;
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::request::Request;
use skylark_core::wire::types::TopicConfig;
use skylark_test_cluster::address;

use crate::harness::{Harness, Site, config, message, numbers};
use crate::resume::one_way;

/// Adds the source broker `second`, and runs a bridge until it has caught up. Returns that broker.
fn drain_two_brokers(h: &mut Harness, source: Site, config: &BridgeConfig) -> usize {
    let second = h.world.broker(&[source.namesrv], |config| config.name = "second".into());
    h.set_topic(second, "T", 1, 6);
    h.start(config.clone());
    h.sync(1_000);
    h.kill(0);
    second
}

/// Replaces a NameServer with one that, like Apache's, does not know which brokers are down.
fn restart_namesrv(h: &mut Harness, site: Site) {
    h.world.kill(site.namesrv);
    let new = h.world.namesrv();
    h.world.nodes.swap(site.namesrv, new);
    h.run(35_000);
}

#[test]
fn a_new_bridge_waits_for_a_broker_that_the_name_server_reports_as_absent() {
    let (mut h, edge, center) = Harness::with_sites();
    let second = h.world.broker(&[center.namesrv], |config| config.name = "second".into());
    h.set_topic(second, "T", 1, 6);
    h.set_topic(second, "inbox", 1, 6);
    h.produce(edge.broker, 0..2);
    h.world.isolate(second, &[0, center.namesrv]);
    h.start(config("in", (edge, center), "", "T"));
    h.start(config("out", (edge, center), "T:inbox/shop", ""));
    h.run(5_000);
    for bridge in [0, 1] {
        h.assert_error(bridge, BridgeState::Offline, "broker 'second'");
    }
    h.world.blocked.clear();
    h.sync(60_000);
    assert_eq!(h.numbers_in(second, "%LMQ%$inbox$shop", 0), [0, 1]);
}

#[test]
fn a_restarted_bridge_waits_for_a_source_broker_that_is_down() {
    for (is_outward, standalone) in [(true, true), (false, true), (false, false)] {
        let (mut h, source, destination, config) = one_way(is_outward);
        let config = BridgeConfig { standalone, ..config };
        let second = drain_two_brokers(&mut h, source, &config);
        h.produce(source.broker, 0..2);
        h.produce(second, 2..5);
        h.world.isolate(second, &[0, source.namesrv]);
        restart_namesrv(&mut h, source);
        h.start(config);
        h.run(20_000);
        h.assert_error(1, BridgeState::Offline, "broker 'second'");
        assert_eq!((h.status(1).lag, h.numbers(destination.broker)), (None, numbers(0..2)));
        h.world.blocked.clear();
        h.sync(60_000);
        assert_eq!(h.numbers(destination.broker), numbers(0..5));
    }
}

/// Adds write queues that consumers cannot read. Skylark's broker would keep a readable queue with unconsumed messages.
fn add_unreadable_queues(h: &mut Harness, broker: usize) {
    let mut config = skylark_core::wire::types::plain_config("T", 1, 6);
    config.write_queues = 8;
    h.world.request(broker, Request::UpdateTopic { config });
}

#[test]
fn a_drain_waits_for_the_messages_in_removed_queues() {
    for is_outward in [true, false] {
        let (mut h, source, _, config) = one_way(is_outward);
        add_unreadable_queues(&mut h, source.broker);
        h.produce(source.broker, 0..2);
        h.produce_sized(source.broker, ("T", 3), 2..5, 0);
        h.set_topic(source.broker, "T", 1, 6);
        h.start(BridgeConfig { standalone: true, drain: true, ..config });
        for _ in 0..2_500 {
            h.run(10);
            assert!(!h.bridge(0).is_caught_up());
        }
        h.assert_error(0, BridgeState::Paused, "(3 in total); raise readQueueNums to 4");
        h.set_topic(source.broker, "T", 4, 6);
        h.sync(60_000);
        assert_eq!(h.status(0).copied, 5);
    }
}

#[test]
fn a_drain_ignores_a_removed_queue_whose_messages_have_expired() {
    let (mut h, source, _, config) = one_way(false);
    add_unreadable_queues(&mut h, source.broker);
    h.produce_sized(source.broker, ("T", 3), 0..3, 0);
    h.set_topic(source.broker, "T", 1, 6);
    h.apache.entry(source.broker).or_default().expired_queue = Some(3);
    h.start(BridgeConfig { standalone: true, drain: true, ..config });
    h.sync(5_000);
    assert_eq!(h.status(0).copied, 0);
}

#[test]
fn a_broker_that_returns_without_the_topic_is_forgotten() {
    let (mut h, source, _, config) = one_way(false);
    let second = drain_two_brokers(&mut h, source, &config);
    h.world.kill(second);
    let empty = h.world.broker(&[source.namesrv], |config| config.name = "second".into());
    h.start(config.clone());
    h.sync(30_000);
    h.kill(1);
    h.world.kill(empty);
    h.start(config);
    h.sync(1_000);
}

#[test]
fn a_broker_that_is_renamed_is_not_absent() {
    let (mut h, source, _, config) = one_way(false);
    let second = drain_two_brokers(&mut h, source, &config);
    h.world.kill(second);
    let new = h.world.broker(&[source.namesrv], |config| config.host = address(second));
    h.world.nodes.swap(second, new);
    h.set_topic(second, "T", 1, 6);
    h.start(config);
    h.sync(10_000);
}

#[test]
fn only_an_embedded_bridge_forgets_a_broker_after_a_week() {
    for standalone in [true, false] {
        let (mut h, source, _, config) = one_way(false);
        let config = BridgeConfig { standalone, ..config };
        let second = drain_two_brokers(&mut h, source, &config);
        h.world.kill(second);
        restart_namesrv(&mut h, source);
        h.start(config.clone());
        h.run(1_000);
        h.kill(1);
        h.clock_error_ms = 8 * 86_400_000;
        h.start(config);
        h.run(1_000);
        assert_eq!(h.bridge(2).is_caught_up(), !standalone);
    }
}

#[test]
fn a_write_queue_that_cannot_be_read_is_reported() {
    let (mut h, source, _, config) = one_way(false);
    let topic = TopicConfig { write_queues: 2, ..skylark_core::testing::topic_config("T", 1) };
    h.world.request(source.broker, Request::UpdateTopic { config: topic });
    h.run(100);
    h.start(config);
    h.run(1_000);
    h.assert_error(0, BridgeState::Paused, "raise readQueueNums to 2");
}

#[test]
fn expired_messages_of_a_lite_topic_are_counted_without_a_next_message() {
    for (copied, lost) in [(2, 3), (0, 1)] {
        let (mut h, edge, center) = Harness::with_sites();
        h.create_topic(center.broker, "T", ("reserve.time", "1"));
        let store = |h: &mut Harness, count| {
            // The messages expire a minute later.
            for _ in 0..count {
                h.store_at(center.broker, h.now().wall + -3_540_000, message("T", b"0", "__LITE_TOPIC\u{1}shop\u{2}"));
            }
        };
        store(&mut h, copied);
        h.start(config("shop", (edge, center), "", "T/shop:T"));
        h.sync(1_000);
        h.link.is_down = true;
        h.cut();
        store(&mut h, 3);
        h.run(65_000);
        h.link.is_down = false;
        h.sync(60_000);
        assert_eq!(h.status(0).lost, lost);
        h.cut();
        store(&mut h, 1);
        h.sync(60_000);
        assert_eq!((h.status(0).lost, h.events.len(), h.numbers(edge.broker).len()), (lost, 1, copied + 1));
    }
}
