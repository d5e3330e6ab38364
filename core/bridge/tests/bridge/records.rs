//! Tests what a copy looks like, how batches are split, dead letters and loops.

use skylark_bridge::BridgeEvent;
use skylark_core::record::sys_flag::{COMPRESSED, ZLIB};
use skylark_core::wire::request::SendMessage;

use crate::harness::{Harness, config, message, numbers};

const DEAD_LETTERS: &str = "%DLQ%SKYLARK_BRIDGE_shop";

#[test]
fn copies_keep_their_content_and_compression_and_are_not_delayed_again() {
    let (mut h, edge, center) = Harness::with_sites();
    h.store(edge.broker, message("T", b"0", "DELAY\u{1}1\u{2}"));
    h.store(edge.broker, message("T", b"1", "TIMER_DELAY_SEC\u{1}3\u{2}"));
    h.run(5_000);
    let properties = "TAGS\u{1}red\u{2}KEYS\u{1}k1 k2\u{2}till\u{1}4\u{2}";
    for (body, sys_flag) in
        [(b"2", 0), (b"3", COMPRESSED | ZLIB), (b"4", COMPRESSED | ZLIB), (b"5", COMPRESSED | 0x100), (b"6", 0)]
    {
        h.store(edge.broker, SendMessage { sys_flag, flag: i32::from(body[0]), ..message("T", body, properties) });
    }
    h.start(config("shop", (edge, center), "T:all", ""));
    h.sync(1_000);
    let originals = h.read(edge.broker, "T", 0);
    let copies = h.read(center.broker, "all", 0);
    assert_eq!((originals.len(), copies.len()), (7, 7));
    for (original, copy) in originals.iter().zip(&copies) {
        assert_eq!((&copy.body, copy.flag, copy.sys_flag), (&original.body, original.flag, original.sys_flag));
        for name in ["UNIQ_KEY", "TAGS", "KEYS", "till"] {
            assert_eq!(copy.property(name), original.property(name));
        }
        assert_eq!(
            ["BRIDGE_VIA", "BRIDGE_BORN"].map(|name| copy.property(name)),
            [Some("shop"), Some("1600000000000")]
        );
        assert!(!["DELAY", "TIMER", "REAL_"].iter().any(|name| copy.properties.contains(name)), "{copy:?}");
    }
}

#[test]
fn only_messages_above_the_destinations_limit_are_dead_lettered() {
    let mut h = Harness::new();
    let edge = h.site(|config| config.auto_create_topic = false);
    let center = h.site(|config| config.max_message_size = 10_000);
    for (range, size) in [(0..150, 300), (150..152, 10_000), (152..153, 10_001), (153..300, 300), (300..303, 20_000)] {
        h.produce_sized(edge.broker, ("T", 0), range, size);
    }
    h.start(config("shop", (edge, center), "T", ""));
    h.sync(1_000);
    h.cut();
    h.sync(1_000);
    h.run(200);
    assert_eq!(h.numbers(center.broker), [0..152, 153..300].map(numbers).concat());
    assert_eq!(h.numbers_in(edge.broker, DEAD_LETTERS, 0), [152, 300, 301, 302]);
    let first = &h.read(edge.broker, DEAD_LETTERS, 0)[0];
    assert!(first.property("BRIDGE_ERROR").is_some_and(|error| error.contains("maxMessageSize is 10000")), "{first:?}");
    assert_eq!((first.property("RETRY_TOPIC"), first.body.len()), (Some("T"), 10_001));
    assert_eq!((h.status(0).dead_lettered, h.committed(edge.broker)), (4, Some(303)));
}

#[test]
fn a_message_with_full_properties_is_dead_lettered_intact() {
    let (mut h, edge, center) = Harness::with_sites();
    // The first has no space for the bridge's properties, and the second none for those of the destination's broker.
    for (body, len) in [(b"0", 1), (b"1", 32_600), (b"2", 1), (b"3", 32_540), (b"4", 1)] {
        h.store(edge.broker, message("T", body, &format!("a\u{1}{}\u{2}", "v".repeat(len))));
    }
    h.start(config("shop", (edge, center), "T", ""));
    h.sync(1_000);
    assert_eq!((h.numbers(center.broker), h.numbers_in(edge.broker, DEAD_LETTERS, 0)), (vec![0, 2, 4], vec![1, 3]));
    assert_eq!(h.read(edge.broker, DEAD_LETTERS, 0)[0].property("a").map(str::len), Some(32_600));
}

#[test]
fn a_message_that_is_too_large_for_the_local_broker_leaves_a_placeholder() {
    let mut h = Harness::new();
    let edge = h.site(|config| {
        config.max_message_size = 2_000;
        config.auto_create_topic = false;
    });
    let center = h.site(|_| {});
    for (range, size) in [(0..20, 500), (20..21, 5_000), (21..40, 500)] {
        h.produce_sized(center.broker, ("T", 0), range, size);
    }
    h.start(config("shop", (edge, center), "", "T"));
    h.sync(1_000);
    assert_eq!(h.numbers(edge.broker), [0..20, 21..40].map(numbers).concat());
    let stored = h.read(edge.broker, DEAD_LETTERS, 0);
    assert!(
        stored[0].property("BRIDGE_ERROR").is_some_and(|error| error.starts_with("offset 20 of queue 0")),
        "{stored:?}"
    );
    assert!(
        matches!(h.events[..], [BridgeEvent::DeadLettered { offset: 20, is_placeholder: true, .. }]),
        "{:?}",
        h.events
    );
}

#[test]
fn a_topic_in_both_directions_has_each_message_once_on_each_broker() {
    let (mut h, first, center) = Harness::with_sites();
    let second = h.site(|_| {});
    h.start(config("shop", (first, center), "T", "T"));
    h.start(config("van", (second, center), "T", "T"));
    for round in 0..5 {
        for (index, site) in [first, second, center].into_iter().enumerate() {
            let start = 30 * round + 10 * index;
            h.produce(site.broker, start..start + 10);
        }
        h.run(700);
        h.cut();
    }
    h.run(10_000);
    for site in [first, second, center] {
        let mut stored = h.numbers(site.broker);
        stored.sort_unstable();
        assert_eq!(stored, numbers(0..150));
    }
    let status = h.status(0);
    assert_eq!((status.copied, status.skipped, status.lag, h.committed(first.broker)), (50, 100, Some(0), Some(150)));
}

#[test]
fn a_lane_of_only_skipped_records_advances() {
    let (mut h, edge, center) = Harness::with_sites();
    h.produce(center.broker, 0..10);
    let config = config("shop", (edge, center), "T", "T");
    h.start(config.clone());
    h.run(2_000);
    assert_eq!((h.status(0).skipped, h.committed(edge.broker)), (10, Some(10)));
    h.kill(0);
    h.start(config);
    h.run(2_000);
    assert_eq!((h.status(1).skipped, h.numbers(center.broker)), (0, numbers(0..10)));
}

#[test]
fn a_ring_of_three_bridges_ends() {
    let mut h = Harness::new();
    let sites = [0, 1, 2].map(|_| h.site(|_| {}));
    for (index, name) in ["a", "b", "c"].into_iter().enumerate() {
        h.start(config(name, (sites[index], sites[(index + 1) % 3]), "T", ""));
    }
    h.produce(sites[0].broker, 7..8);
    h.run(5_000);
    assert_eq!(sites.map(|site| h.numbers(site.broker)), [vec![7, 7], vec![7], vec![7]]);
    assert_eq!(h.read(sites[0].broker, "T", 0)[1].property("BRIDGE_VIA"), Some("a,b,c"));
}

#[test]
fn lite_topics_work_as_source_and_destination() {
    let (mut h, edge, center) = Harness::with_sites();
    h.start(config("shop", (edge, center), "T:inbox/shop", "T/shop:commands/mine,T/shop:plain"));
    let send = |h: &mut Harness, range: std::ops::Range<usize>| {
        for number in range {
            let lite = if number % 2 == 0 { "__LITE_TOPIC\u{1}shop\u{2}" } else { "__LITE_TOPIC\u{1}van\u{2}" };
            h.store(center.broker, message("T", number.to_string().as_bytes(), lite));
        }
    };
    h.sync(1_000);
    send(&mut h, 0..600);
    h.produce(edge.broker, 0..5);
    h.sync(1_000);
    h.cut();
    send(&mut h, 600..610);
    h.sync(5_000);
    let even: Vec<_> = (0..610).step_by(2).collect();
    assert_eq!(
        (&h.numbers_in(edge.broker, "%LMQ%$commands$mine", 0), &h.numbers_in(edge.broker, "plain", 0)),
        (&even, &even)
    );
    assert_eq!(h.read(edge.broker, "plain", 0)[0].property("__LITE_TOPIC"), None);
    assert_eq!((h.numbers_in(center.broker, "%LMQ%$inbox$shop", 0), &h.events[..]), (numbers(0..5), &[][..]));
}
