//! A center that is restored, shrunk or moved, and the start position of a mapping.

use std::ops::Range;

use skylark_bridge::{BridgeConfig, BridgeEvent, Mapping};
use skylark_core::wire::body::bridge::BridgeState;
use skylark_namesrv::{NameServer, NamesrvConfig};
use skylark_test_cluster::Node;

use crate::harness::{DOWN, Harness, Site, config, message, numbers};

/// Copies topics from `old` to `new` with a bridge.
fn migrate(h: &mut Harness, (old, new): (Site, Site), topics: &str) {
    let mover = h.start(BridgeConfig { standalone: true, ..config("move", (new, old), "", topics) });
    h.sync(10_000);
    h.kill(mover);
}

fn produce_lite(h: &mut Harness, broker: usize, name: &str, range: Range<usize>) {
    for number in range {
        h.store(broker, message("L", number.to_string().as_bytes(), &format!("__LITE_TOPIC\u{1}{name}\u{2}")));
    }
}

#[test]
fn messages_that_an_edge_resends_late_to_a_restored_center_do_not_repeat_at_another_edge() {
    let mut h = Harness::new();
    let one = h.site(|_| {});
    let two = h.site(|_| {});
    let mut center = h.site(|config| config.name = "c".into());
    let configs = [("one", one), ("two", two)].map(|(name, site)| config(name, (site, center), "T", "T"));
    h.produce(one.broker, 0..5);
    h.start(configs[0].clone());
    h.start(configs[1].clone());
    h.run(3_000);
    h.kill(0);
    h.wipe(&mut center, "c");
    h.produce(center.broker, 5..7);
    h.run(10_000);
    h.kill(1);
    h.produce(one.broker, 7..9);
    for config in configs {
        h.start(config);
    }
    h.run(10_000);
    assert_eq!((h.numbers(center.broker), h.numbers(two.broker)), (vec![5, 6, 0, 1, 2, 3, 4, 7, 8], numbers(0..9)));
}

#[test]
fn a_lane_leaves_a_read_only_broker_and_can_return_to_it() {
    let (mut h, edge, center) = Harness::with_sites();
    h.produce(edge.broker, 0..3);
    h.start(config("shop", (edge, center), "T", ""));
    h.sync(1_000);
    let brokers = [center.broker, h.world.broker(&[center.namesrv], |_| {})];
    for round in 1..3 {
        h.set_topic(brokers[round % 2], "T", 1, 6);
        h.set_topic(brokers[1 - round % 2], "T", 1, 4);
        h.produce(edge.broker, 3 * round..3 * round + 3);
        h.run(5_000);
        h.kill(round - 1);
        h.start(config("shop", (edge, center), "T", ""));
        h.sync(1_000);
    }
    assert_eq!(brokers.map(|broker| h.numbers(broker)), [vec![0, 1, 2, 6, 7, 8], numbers(3..6)]);
}

#[test]
fn an_edge_waits_for_a_missing_broker_until_it_is_retired() {
    let mut h = Harness::new();
    let edge = h.site(|_| {});
    let center = h.site(|config| config.name = "old".into());
    h.produce(edge.broker, 0..3);
    h.start(config("shop", (edge, center), "T", "T"));
    h.run(3_000);
    h.kill(0);
    h.world.kill(center.broker);
    h.world.restart_namesrv(center.namesrv);
    let other = h.world.broker(&[center.namesrv], |_| {});
    h.set_topic(other, "T", 1, 6);
    h.produce(edge.broker, 3..5);
    h.start(config("shop", (edge, center), "T", "T"));
    h.run(10_000);
    h.assert_error(1, BridgeState::Offline, "skylark retire");
    h.create_topic(other, "T", ("replaced.brokers", "old@1"));
    h.sync(60_000);
    assert_eq!(h.numbers(other), numbers(3..5));
    assert!(h.events.iter().any(|event| matches!(event, BridgeEvent::Moved { offset: 3, may_repeat: true, .. })));
    assert!(h.events.iter().any(|event| matches!(event, BridgeEvent::SourceRetired { .. })));
}

#[test]
fn an_edge_does_not_wait_for_the_former_name_of_a_sole_broker() {
    let (mut h, edge, mut center) = Harness::with_sites();
    h.produce(edge.broker, 0..3);
    h.start(config("shop", (edge, center), "T", "T"));
    h.run(3_000);
    h.world.kill(center.namesrv);
    let sole = NamesrvConfig { has_sole_broker: true, ..NamesrvConfig::default() };
    h.world.nodes[center.namesrv] = Some(Node::NameServer(Box::new(NameServer::new(sole, h.world.now))));
    h.wipe(&mut center, "new");
    h.sync(60_000);
    assert_eq!((h.numbers(center.broker), h.numbers(edge.broker)), (numbers(0..3), numbers(0..3)));
}

#[test]
fn a_moved_center_repeats_nothing_whatever_its_names_and_queues() {
    for (name, queues) in [("c", 2), ("other", 2), ("c", 1), ("other", 1)] {
        let mut h = Harness::new();
        let [edge, old, new] = ["edge", "c", name].map(|name| h.site(|config| config.name = name.into()));
        for (site, queues) in [(edge, 1), (old, 2), (new, queues)] {
            h.set_topic(site.broker, "P", queues, 6);
        }
        h.produce(edge.broker, 0..3);
        h.produce_sized(old.broker, ("P", 0), 0..3, 0);
        h.produce_sized(old.broker, ("P", 1), 3..6, 0);
        h.start(config("shop", (edge, old), "T", "P"));
        h.run(3_000);
        // The old center stores these messages, but the edge never learns that.
        h.link.cut_after = Some((DOWN, 0));
        h.link.is_down = true;
        h.produce(edge.broker, 3..5);
        h.run(100);
        h.kill(0);
        assert!(h.numbers(old.broker).len() > 3 && h.committed(edge.broker) == Some(3));
        h.link.is_down = false;
        h.produce(edge.broker, 5..7);
        h.produce_sized(old.broker, ("P", 0), 6..8, 0);
        migrate(&mut h, (old, new), "T,P");
        h.start(config("shop", (edge, new), "T", "P"));
        h.sync(10_000);
        let mut prices = h.numbers_in(edge.broker, "P", 0);
        prices.sort_unstable();
        assert_eq!((h.numbers(new.broker), prices), (numbers(0..7), numbers(0..8)), "{name} {queues}");
    }
}

#[test]
fn a_message_that_takes_the_place_of_a_migrations_dead_letter_is_copied() {
    let mut h = Harness::new();
    let [edge, old] = ["edge", "c"].map(|name| h.site(|config| config.name = name.into()));
    let new = h.site(|config| {
        config.name = "c".into();
        config.max_message_size = 1024;
    });
    h.produce(old.broker, 0..2);
    h.produce_sized(old.broker, ("T", 0), 2..3, 2048);
    let mover = h.start(BridgeConfig { standalone: true, ..config("move", (new, old), "", "T") });
    h.sync(10_000);
    h.produce(new.broker, 5..6);
    h.produce(old.broker, 3..5);
    h.sync(10_000);
    h.kill(mover);
    assert_eq!(h.numbers(new.broker), [0, 1, 5, 3, 4]);
    for center in [old, new] {
        let bridge = h.start(config("shop", (edge, center), "", "T"));
        h.sync(10_000);
        h.kill(bridge);
    }
    assert_eq!(h.numbers(edge.broker), numbers(0..6));
}

#[test]
fn a_moved_center_gets_no_message_again_that_had_expired_at_the_old_one() {
    let mut h = Harness::new();
    let [edge, old, new] = ["edge", "c", "c"].map(|name| h.site(|config| config.name = name.into()));
    h.produce(edge.broker, 0..3);
    h.start(config("shop", (edge, old), "T", ""));
    h.run(3_000);
    h.kill(0);
    h.create_topic(new.broker, "T", ("replaced.brokers", "c@1"));
    h.produce(edge.broker, 3..5);
    h.start(config("shop", (edge, new), "T", ""));
    h.sync(10_000);
    assert_eq!(h.numbers(new.broker), numbers(3..5));
}

#[test]
fn a_start_position_applies_once_and_survives_a_restore_a_rename_and_a_move() {
    let mut h = Harness::new();
    let [edge, mut old, new] = ["edge", "c", "new"].map(|name| h.site(|config| config.name = name.into()));
    let run = |h: &mut Harness, center| {
        let bridge = h.start(config("shop", (edge, center), "", "T@latest"));
        h.sync(10_000);
        h.kill(bridge);
    };
    h.produce(old.broker, 100..105);
    run(&mut h, old);
    let restore = |h: &mut Harness, site: &mut Site, name, count| {
        h.wipe(site, name);
        h.produce(site.broker, 100..103);
        for number in 0..count {
            let wall = skylark_core::testing::START.wall + 1;
            h.store_at(site.broker, wall, message("T", format!("{number}").as_bytes(), "UNIQ_KEY\u{1}K\u{2}"));
        }
    };
    restore(&mut h, &mut old, "c", 1);
    run(&mut h, old);
    assert_eq!(h.numbers(edge.broker), [0]);
    restore(&mut h, &mut old, "renamed", 2);
    run(&mut h, old);
    h.set_topic(old.broker, "T", 2, 6);
    h.produce_sized(old.broker, ("T", 1), 2..4, 0);
    run(&mut h, old);
    h.produce(old.broker, 4..5);
    h.world.restart_namesrv(old.namesrv);
    h.world.disconnect_node(old.namesrv);
    h.set_topic(new.broker, "T", 2, 6);
    h.run(30_000);
    migrate(&mut h, (old, new), "T");
    run(&mut h, new);
    assert_eq!(h.numbers(edge.broker), numbers(0..5));
}

#[test]
fn a_lite_topic_keeps_its_position_in_a_move() {
    let (mut h, edge, old) = Harness::with_sites();
    let new = h.site(|_| {});
    for site in [old, new] {
        h.create_topic(site.broker, "L", ("message.type", "LITE"));
    }
    produce_lite(&mut h, old.broker, "other", 0..7);
    produce_lite(&mut h, old.broker, "shop", 100..105);
    h.start(config("shop", (edge, old), "", "L/shop:T@latest"));
    h.sync(1_000);
    produce_lite(&mut h, old.broker, "shop", 0..2);
    h.run(1_000);
    h.kill(0);
    produce_lite(&mut h, old.broker, "shop", 2..4);
    migrate(&mut h, (old, new), "L");
    let bridge = h.start(config("shop", (edge, new), "", "L/shop:T@latest"));
    h.sync(10_000);
    assert_eq!((h.numbers(edge.broker), h.status(bridge).lost), (numbers(0..4), 0));
}

#[test]
fn a_start_position_keeps_recent_messages_and_those_of_a_topic_that_is_created_later() {
    let (mut h, edge, center) = Harness::with_sites();
    h.produce(edge.broker, 0..3);
    h.run(120_000);
    h.store(edge.broker, message("T", b"3", ""));
    h.run(1_000);
    h.start(config("shop", (edge, center), "T@1m,T:N@latest", "P@latest"));
    h.store(edge.broker, message("T", b"4", ""));
    h.run(3_000);
    h.produce_sized(center.broker, ("P", 0), 0..2, 0);
    h.sync(60_000);
    let copies = [(center, "T"), (center, "N"), (edge, "P")].map(|(site, topic)| h.numbers_in(site.broker, topic, 0));
    assert_eq!(copies, [3..5, 4..5, 0..2].map(numbers));
    assert!(Mapping::parse("T@soon").is_err_and(|error| error.0.contains("@latest")));
}
