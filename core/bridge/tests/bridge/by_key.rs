//! Tests lanes into and out of a broker that behaves like Apache's.

use skylark_core::wire::request::SendMessage;

use crate::apache::Apache;
use crate::harness::{DOWN, Harness, UP, config, message, numbers};
use crate::resume::one_way;

#[test]
fn cuts_and_kills_repeat_nothing_although_the_index_lags() {
    for (is_outward, is_source_apache) in [(true, false), (true, true), (false, true)] {
        let (mut h, source, destination, config) = one_way(is_outward);
        h.apache.insert(destination.broker, Apache::default());
        h.apache.extend(is_source_apache.then(|| (source.broker, Apache::default())));
        h.link.delay_ms = 5;
        h.link.bits_per_second = Some(8_000_000);
        h.produce_sized(source.broker, ("T", 0), 0..1_200, 1_000);
        let mut bridge = h.start(config.clone());
        for round in 0..6 {
            let before = h.status(bridge).copied;
            while h.status(bridge).copied < before + 40 {
                h.run(5 + round);
            }
            if round % 2 == 0 {
                h.kill(bridge);
                bridge = h.start(config.clone());
            } else {
                h.cut();
            }
        }
        h.sync(20_000);
        assert_eq!(h.numbers(destination.broker), numbers(0..1_200));
        assert_eq!(h.status(bridge).exactly_once, Some(false));
    }
}

#[test]
fn a_stored_batch_whose_response_was_lost_is_found_even_if_keys_repeat_or_are_missing() {
    let (mut h, source, destination, config) = one_way(true);
    h.apache.insert(destination.broker, Apache::default());
    h.start(config);
    let mut count = 0;
    for cut in [(DOWN, 0), (UP, 100), (DOWN, 20), (UP, 0)] {
        for properties in ["UNIQ_KEY\u{1}same\u{2}", ""] {
            h.sync(20_000);
            h.link.cut_after = Some(cut);
            // The broker adds no key to the messages of a batch.
            let mut body = Vec::new();
            for number in count..count + 3 {
                let entry = skylark_core::record::batch::BatchEntry {
                    flag: 0,
                    body: &number.to_string().into_bytes(),
                    properties,
                };
                skylark_core::record::batch::write(&entry, &mut body);
            }
            h.store(source.broker, SendMessage { batch: true, ..message("T", &body, "") });
            count += 3;
            h.run(100);
        }
    }
    h.sync(20_000);
    assert_eq!(h.numbers(destination.broker), numbers(0..count));
}

#[test]
fn lost_tails_on_either_side_are_noticed_by_key() {
    let (mut h, mut source, mut destination, config) = one_way(true);
    h.apache.insert(destination.broker, Apache::default());
    h.produce(source.broker, 0..50);
    h.start(config);
    h.sync(10_000);
    h.link.is_down = true;
    h.cut();
    h.wipe(&mut source, "from");
    h.produce(source.broker, 0..31);
    h.produce(source.broker, 100..130);
    h.link.is_down = false;
    h.sync(20_000);
    assert_eq!(h.numbers(destination.broker), [0..50, 100..130].map(numbers).concat());
    h.wipe(&mut source, "from");
    h.produce(source.broker, 200..270);
    h.sync(20_000);
    assert_eq!(h.numbers(destination.broker)[80..], numbers(200..270));
    h.apache.insert(h.world.nodes.len(), Apache::default());
    h.wipe(&mut destination, "to");
    h.sync(20_000);
    assert_eq!(h.numbers(destination.broker), numbers(200..270));
}

#[test]
fn a_topic_migrates_from_apache_exactly_once_and_leaves_nothing_there() {
    let (mut h, source, destination, config) = one_way(false);
    h.apache.insert(source.broker, Apache::default());
    h.link.delay_ms = 50;
    h.produce_sized(source.broker, ("T", 0), 0..3_000, 100);
    h.start(config);
    // One pull of 32 messages per round trip would take over 9 s.
    let elapsed_ms = h.sync(3_000);
    assert_eq!(h.numbers(destination.broker), numbers(0..3_000), "after {elapsed_ms} ms");
    assert_eq!((h.status(0).exactly_once, h.committed(source.broker)), (Some(true), None));
}

#[test]
fn oversized_batches_shrink_and_an_oversized_message_is_dead_lettered() {
    let mut h = Harness::new();
    let edge = h.site(|_| {});
    let center = h.site(|config| config.max_message_size = 8_000);
    h.apache.entry(center.broker).or_default().max_batch_bytes = Some(8_000);
    for (range, size) in [(0..100, 500), (100..101, 8_001), (101..200, 500)] {
        h.produce_sized(edge.broker, ("T", 0), range, size);
    }
    h.start(config("shop", (edge, center), "T", ""));
    h.sync(5_000);
    assert_eq!(h.numbers(center.broker), [0..100, 101..200].map(numbers).concat());
    assert_eq!(h.numbers_in(edge.broker, "%DLQ%SKYLARK_BRIDGE_shop", 0), [100]);
}

#[test]
fn a_topic_in_both_directions_survives_reconnects_at_apache() {
    let (mut h, edge, center) = Harness::with_sites();
    h.apache.insert(center.broker, Apache::default());
    h.start(config("shop", (edge, center), "T", "T"));
    for (broker, range) in
        [(edge.broker, 0..5), (center.broker, 5..400), (edge.broker, 400..403), (center.broker, 403..410)]
    {
        h.produce(broker, range);
        h.run(5_000);
        h.cut();
        h.sync(20_000);
    }
    h.run(200);
    assert_eq!([edge, center].map(|site| h.numbers(site.broker)), [numbers(0..410), numbers(0..410)]);
    assert_eq!((h.committed(edge.broker), h.status(0).skipped), (Some(410), 402));
}
