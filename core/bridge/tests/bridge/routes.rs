//! Tests lanes while topics, queues and brokers come and go, and the pauses that drop nothing.

use skylark_bridge::{BridgeConfig, BridgeEvent};
use skylark_core::time::Unix;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Group, Request};
use skylark_test_cluster::address;

use crate::harness::{Harness, Site, config, message, numbers};

#[test]
fn topics_that_do_not_exist_yet_are_copied_once_they_do() {
    let mut h = Harness::new();
    let edge = h.site(|_| {});
    let center = h.site(|config| config.auto_create_topic = false);
    h.start(config("shop", (edge, center), "orders", ""));
    h.start(config("prices", (edge, center), "", "prices"));
    h.run(1_000);
    assert_eq!(h.status(0).state, BridgeState::Synced);
    h.assert_error(1, BridgeState::Paused, "the remote topic 'prices' does not exist yet");
    h.produce_sized(edge.broker, ("orders", 0), 0..3, 0);
    h.run(5_000);
    h.assert_error(0, BridgeState::Paused, "no broker creates topics automatically; create it");
    assert_eq!(h.status(0).lag, Some(3));
    h.set_topic(center.broker, "orders", 1, 6);
    h.set_topic(center.broker, "prices", 3, 6);
    h.produce_sized(center.broker, ("prices", 2), 5..8, 0);
    h.sync(5_000);
    assert_eq!(
        (h.numbers_in(center.broker, "orders", 0), h.numbers_in(edge.broker, "prices", 2)),
        (numbers(0..3), numbers(5..8))
    );
}

#[test]
fn queues_that_are_added_later_are_copied() {
    let (mut h, edge, center) = Harness::with_sites();
    h.set_topic(center.broker, "prices", 1, 6);
    h.start(config("shop", (edge, center), "T", "prices"));
    h.sync(1_000);
    h.set_topic(edge.broker, "T", 2, 6);
    h.produce_sized(edge.broker, ("T", 1), 0..3, 0);
    h.run(11_000);
    assert_eq!(h.numbers(center.broker), numbers(0..3));
    // The idle bridge refreshes its remote routes after 20 and 40 minutes, and checks for a new queue after 30.
    h.run(1_200_000);
    h.set_topic(center.broker, "prices", 2, 6);
    h.produce_sized(center.broker, ("prices", 1), 3..6, 0);
    h.run(600_000);
    assert_eq!(h.numbers_in(edge.broker, "prices", 1), numbers(3..6));
}

#[test]
fn a_remote_broker_that_gains_the_topic_is_found_sooner_while_messages_arrive() {
    for (old_count, limit_ms) in [(1, 31_000), (0, 301_000)] {
        let (mut h, edge, center) = Harness::with_sites();
        h.start(config("shop", (edge, center), "", "T"));
        h.sync(1_000);
        let second = h.world.broker(&[center.namesrv], |_| {});
        h.set_topic(second, "T", 1, 6);
        h.produce(center.broker, 0..old_count);
        h.produce(second, old_count..3);
        h.run(limit_ms);
        assert_eq!(h.numbers(edge.broker), numbers(0..3));
    }
}

#[test]
fn a_destination_that_takes_only_lite_topics_pauses_a_plain_mapping() {
    let (mut h, edge, center) = Harness::with_sites();
    h.create_topic(center.broker, "inbox", ("message.type", "LITE"));
    h.produce(edge.broker, 0..3);
    h.start(config("shop", (edge, center), "T:inbox", ""));
    h.run(5_000);
    h.assert_error(0, BridgeState::Paused, "PARENT/NAME");
    assert_eq!((h.status(0).lag, h.status(0).dead_lettered), (Some(3), 0));
}

#[test]
fn a_lane_starts_although_the_local_broker_cannot_save_its_choice() {
    let mut h = Harness::new();
    let edge = h.site(|config| config.max_durable_lanes = 0);
    let center = h.site(|_| {});
    h.produce(edge.broker, 0..3);
    h.start(config("shop", (edge, center), "T", ""));
    h.sync(1_000);
    assert_eq!(h.numbers(center.broker), numbers(0..3));
}

/// Returns the sorted numbers of all queues of `T` on some brokers.
fn all_numbers(h: &mut Harness, brokers: &[usize]) -> Vec<usize> {
    let queues = brokers.iter().flat_map(|broker| (0..4).map(move |queue| (*broker, queue)));
    let mut all: Vec<_> = queues.flat_map(|(broker, queue)| h.numbers_in(broker, "T", queue)).collect();
    all.sort_unstable();
    all
}

#[test]
fn a_lane_waits_for_its_broker_even_after_a_restart_of_the_bridge() {
    for is_outward in [true, false] {
        let (mut h, source, destination) = Harness::with_sites();
        let second = h.world.broker(&[destination.namesrv], |_| {});
        h.set_topic(second, "T", 1, 6);
        h.set_topic(source.broker, "T", 2, 6);
        let config = if is_outward {
            config("shop", (source, destination), "T", "")
        } else {
            config("shop", (destination, source), "", "T")
        };
        h.start(config.clone());
        h.produce_sized(source.broker, ("T", 0), 0..5, 0);
        h.produce_sized(source.broker, ("T", 1), 5..10, 0);
        h.sync(1_000);
        assert_eq!([destination.broker, second].map(|broker| h.numbers(broker).len()), [5, 5]);
        h.kill(0);
        h.world.isolate(second, &[0, destination.namesrv]);
        h.produce_sized(source.broker, ("T", 0), 10..15, 0);
        h.produce_sized(source.broker, ("T", 1), 15..20, 0);
        h.start(config);
        h.run(10_000);
        h.assert_error(1, BridgeState::Offline, "its lanes wait until you start it");
        assert_eq!(h.numbers(destination.broker).len(), 10);
        h.world.blocked.clear();
        h.sync(60_000);
        assert_eq!(all_numbers(&mut h, &[destination.broker, second]), numbers(0..20));
    }
}

#[test]
fn a_lane_without_a_saved_choice_finds_its_broker() {
    let mut h = Harness::new();
    let mut edge = h.site(|config| config.name = "edge".into());
    let center = h.site(|_| {});
    h.produce(edge.broker, 0..5);
    h.start(config("shop", (edge, center), "T", ""));
    h.sync(1_000);
    let mut brokers = vec![center.broker];
    for round in 1..4 {
        h.kill(round - 1);
        brokers.push(h.world.broker(&[center.namesrv], |_| {}));
        h.set_topic(brokers[round], "T", 1, 6);
        h.wipe(&mut edge, "edge");
        h.produce(edge.broker, 0..5 + round);
        h.start(config("shop", (edge, center), "T", ""));
        h.sync(1_000);
    }
    assert_eq!((h.numbers(center.broker), all_numbers(&mut h, &brokers)), (numbers(0..8), numbers(0..8)));
}

#[test]
fn a_running_bridge_follows_a_local_broker_that_is_replaced_under_a_new_name() {
    let (mut h, edge, center) = Harness::with_sites();
    h.set_topic(center.broker, "prices", 1, 6);
    h.produce(edge.broker, 0..3);
    h.produce_sized(center.broker, ("prices", 0), 0..2, 0);
    h.start(config("shop", (edge, center), "T", "prices"));
    h.sync(1_000);
    let old = edge.broker;
    h.world.kill(old);
    let new = h.world.broker(&[edge.namesrv], |config| config.host = address(old));
    h.world.nodes.swap(old, new);
    h.set_topic(old, "T", 1, 6);
    h.produce(old, 3..5);
    h.sync(10_000);
    assert_eq!((h.numbers(center.broker), h.numbers_in(old, "prices", 0)), (numbers(0..5), numbers(0..2)));
}

#[test]
fn a_read_only_broker_gets_no_new_lane_and_pauses_an_existing_one() {
    let (mut h, edge, center) = Harness::with_sites();
    let read_only = h.world.broker(&[center.namesrv], |_| {});
    h.set_topic(read_only, "T", 1, 4);
    h.set_topic(edge.broker, "T", 2, 6);
    h.start(config("shop", (edge, center), "T", ""));
    h.produce_sized(edge.broker, ("T", 0), 0..3, 0);
    h.produce_sized(edge.broker, ("T", 1), 3..6, 0);
    h.sync(1_000);
    h.set_topic(center.broker, "T", 1, 4);
    h.produce(edge.broker, 6..9);
    h.run(10_000);
    h.assert_error(0, BridgeState::Paused, "give it write permission");
    h.set_topic(center.broker, "T", 1, 6);
    h.sync(10_000);
    assert_eq!((all_numbers(&mut h, &[center.broker]), h.status(0).dead_lettered), (numbers(0..9), 0));
}

#[test]
fn lanes_follow_a_raft_failover_in_both_directions() {
    let mut h = Harness::new();
    let edge = h.site(|_| {});
    let namesrv = h.world.namesrv();
    let members = [0, 1, 2].map(|n| {
        h.world.broker(&[namesrv], |config| {
            config.name = "g".into();
            config.raft.group = "g".into();
            config.raft.enabled = true;
            config.raft.id = n + 1;
            config.raft.members = (1..4).map(|n| (n as u64, address(namesrv + n).to_string())).collect();
        })
    });
    h.run(5_000);
    h.link.delay_ms = 10;
    h.link.bits_per_second = Some(8_000_000);
    h.produce(edge.broker, 0..1);
    h.start(config("shop", (edge, Site { namesrv, broker: members[0] }), "T", ""));
    h.start(config("echo", (edge, Site { namesrv, broker: members[0] }), "", "T:echo"));
    h.sync(10_000);
    h.produce_sized(edge.broker, ("T", 0), 1..600, 1_000);
    while h.status(1).copied < 2 {
        h.run(10);
    }
    assert!(h.status(0).copied < 600);
    let leader = h.world.frames.iter().rfind(|(_, to, code)| members.contains(to) && *code == 320).expect("a send").1;
    h.world.kill(leader);
    h.sync(30_000);
    h.run(1_000);
    assert_eq!(h.numbers_in(edge.broker, "echo", 0), numbers(0..600));
}

#[test]
fn two_mappings_from_one_topic_commit_only_what_both_have_copied() {
    let (mut h, edge, center) = Harness::with_sites();
    h.set_topic(center.broker, "B", 1, 4);
    h.set_topic(edge.broker, "U", 1, 6);
    h.produce(edge.broker, 0..5);
    h.start(config("shop", (edge, center), "T:A,T:B,U:A", ""));
    h.run(1_000);
    h.produce_sized(edge.broker, ("U", 0), 5..8, 0);
    h.run(1_000);
    assert_eq!((h.numbers_in(center.broker, "A", 0), h.committed(edge.broker)), (numbers(0..8), None));
    h.set_topic(center.broker, "B", 1, 6);
    h.run(5_000);
    assert_eq!((h.numbers_in(center.broker, "B", 0), h.committed(edge.broker)), (numbers(0..5), Some(5)));
}

#[test]
fn messages_that_expired_before_they_were_copied_are_counted_once() {
    let (mut h, edge, center) = Harness::with_sites();
    h.create_topic(center.broker, "T", ("reserve.time", "1"));
    let store = |h: &mut Harness, range: std::ops::Range<usize>| {
        // The messages expire a minute later.
        for number in range {
            h.store_at(center.broker, h.now().wall + -3_540_000, message("T", number.to_string().as_bytes(), ""));
        }
    };
    store(&mut h, 0..3);
    h.start(config("shop", (edge, center), "", "T"));
    h.sync(1_000);
    h.link.is_down = true;
    h.cut();
    store(&mut h, 3..10);
    h.run(65_000);
    h.link.is_down = false;
    h.sync(60_000);
    h.cut();
    store(&mut h, 10..12);
    h.sync(60_000);
    assert_eq!((h.numbers(edge.broker), h.status(0).lost), (vec![0, 1, 2, 10, 11], 7));
    assert!(matches!(h.events[..], [BridgeEvent::Gap { offset: 3, count: Some(7), .. }]), "{:?}", h.events);
}

#[test]
fn a_deleted_and_recreated_source_topic_is_copied_from_its_start() {
    let (mut h, edge, center) = Harness::with_sites();
    h.produce(edge.broker, 0..5);
    h.start(config("shop", (edge, center), "T", ""));
    h.sync(1_000);
    h.world.request(edge.broker, Request::Admin(Admin::DeleteTopic { topic: "T" }));
    h.set_topic(edge.broker, "T", 1, 6);
    for number in 5..13 {
        h.store_at(edge.broker, Unix(1_700_000_001_000), message("T", number.to_string().as_bytes(), ""));
    }
    h.run(10_000);
    assert_eq!(h.numbers(center.broker), numbers(0..13));
}

#[test]
fn a_backlog_leaves_under_a_quota_without_a_new_send() {
    let mut h = Harness::new();
    let edge = h.site(|_| {});
    let center = h.site(|config| config.topic_quota.messages = 200);
    h.produce(edge.broker, 0..3_000);
    h.start(config("shop", (edge, center), "T", ""));
    h.sync(25_000);
    assert_eq!(h.numbers(center.broker), numbers(0..3_000));
}

#[test]
fn a_standalone_bridge_sets_its_hold_and_removes_it_with_its_last_outbound_topic() {
    let (mut h, edge, center) = Harness::with_sites();
    for (outbound, expected) in [("T,inbox/me", Some("T,inbox/me")), ("", None)] {
        let bridge = h.start(BridgeConfig { standalone: true, ..config("shop", (edge, center), outbound, "T") });
        h.run(100);
        h.kill(bridge);
        let reply = h.world.request(edge.broker, Request::Group(Group::Config { group: "SKYLARK_BRIDGE_shop" }));
        let Some(Reply::Body(body)) = reply else { panic!("{reply:?}") };
        let attributes = GroupConfig::decode(&body).expect("a group").attributes;
        assert_eq!(
            attributes.first().map(|(key, value)| (&**key, &**value)),
            expected.map(|topics| ("retention.hold", topics))
        );
    }
}

#[test]
fn copies_of_lite_messages_go_to_the_recorded_home() {
    let (mut h, edge, center) = Harness::with_sites();
    let earlier = h.world.broker(&[center.namesrv], |config| config.name = "a".into());
    let lite = crate::harness::message("T", b"0", "__LITE_TOPIC\u{1}ann\u{2}");
    h.store(center.broker, lite);
    h.set_topic(earlier, "T", 2, 6);
    h.set_topic(edge.broker, "T", 2, 6);
    for queue_id in 0..2 {
        h.store(edge.broker, skylark_core::wire::request::SendMessage { queue_id, ..lite });
    }
    h.start(config("shop", (edge, center), "T", ""));
    h.sync(5_000);
    assert_eq!(h.read(center.broker, "%LMQ%$T$ann", 0).len(), 3);
}
