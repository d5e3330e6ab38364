//! Tests that a lane into Skylark loses and repeats nothing, whatever fails.

use skylark_bridge::{BridgeConfig, BridgeEvent};
use skylark_core::machine::Machine;
use skylark_core::time::Unix;
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::codes::Code;

use crate::harness::{DOWN, Harness, Site, UP, config, message, numbers};

/// Starts a bridge for topic `T`. Returns the harness, the source, the destination and the bridge's configuration.
pub fn one_way(is_outward: bool) -> (Harness, Site, Site, BridgeConfig) {
    let mut h = Harness::new();
    let source = h.site(|config| config.name = "from".into());
    let destination = h.site(|config| config.name = "to".into());
    let config = if is_outward {
        config("shop", (source, destination), "T", "")
    } else {
        config("shop", (destination, source), "", "T")
    };
    (h, source, destination, config)
}

#[test]
fn a_cut_at_any_byte_of_a_batch_or_its_response_loses_and_repeats_nothing() {
    for (is_outward, direction) in [(true, UP), (true, DOWN), (false, DOWN)] {
        let (mut h, source, destination, config) = one_way(is_outward);
        h.start(config);
        let mut count = 0;
        // The loop ends when a whole exchange fits before the cut.
        for bytes in 0.. {
            h.sync(60_000);
            h.link.cut_after = Some((direction, bytes));
            h.produce(source.broker, count..count + 2);
            count += 2;
            h.run(0);
            if h.link.cut_after.take().is_some() {
                break;
            }
            // A message that is copied without a cut ends the backoff.
            h.produce(source.broker, count..count + 1);
            count += 1;
        }
        h.sync(60_000);
        assert!(count > 3 * 150, "only {count} messages were sent");
        assert_eq!(h.numbers(destination.broker), numbers(0..count));
        let status = h.status(0);
        assert_eq!((status.copied, status.lost, status.exactly_once), (count as u64, 0, Some(true)));
    }
}

#[test]
fn a_killed_bridge_continues_in_the_middle_of_a_pipeline() {
    for is_outward in [true, false] {
        let (mut h, source, destination, config) = one_way(is_outward);
        h.link.delay_ms = 20;
        h.link.bits_per_second = Some(8_000_000);
        h.produce_sized(source.broker, ("T", 0), 0..1_500, 1_000);
        for round in 0..8 {
            let bridge = h.start(config.clone());
            h.run(200 + 11 * round);
            h.kill(bridge);
        }
        assert!((1..1_500).contains(&h.numbers(destination.broker).len()));
        h.start(config);
        h.sync(10_000);
        assert_eq!(h.numbers(destination.broker), numbers(0..1_500));
    }
}

#[test]
fn errors_in_place_of_any_response_lose_and_repeat_nothing() {
    let codes = [
        Code::SYSTEM_ERROR,
        Code::FLUSH_DISK_TIMEOUT,
        Code::SLAVE_NOT_AVAILABLE,
        Code::NO_PERMISSION,
        Code::LANE_CONFLICT,
    ];
    for (is_outward, position) in
        [true, false].into_iter().flat_map(|is_outward| (0..40).map(move |at| (is_outward, at)))
    {
        let (mut h, source, destination, config) = one_way(is_outward);
        h.link.delay_ms = 5;
        h.produce_sized(source.broker, ("T", 0), 0..40, 10_000);
        let forge = |index: usize| [position, position + 7].contains(&index).then_some(codes[index % codes.len()]);
        h.forged_codes = (0..50).map(forge).collect();
        h.start(config);
        h.sync(10_000);
        assert_eq!(h.numbers(destination.broker), numbers(0..40));
    }
}

#[test]
fn an_idle_lane_notices_that_the_source_lost_its_tail() {
    for is_outward in [true, false] {
        let (mut h, mut source, destination, config) = one_way(is_outward);
        h.produce(source.broker, 0..40);
        h.start(config);
        h.sync(1_000);
        // The source now ends below the lane's position.
        h.wipe(&mut source, "from");
        h.produce(source.broker, 0..25);
        h.sync(10_000);
        h.produce(source.broker, 100..105);
        h.run(5_000);
        // The source loses a part of the new run, and then grows past the lane's position.
        h.wipe(&mut source, "from");
        for range in [0..25, 100..102, 200..230] {
            h.produce(source.broker, range);
        }
        h.sync(10_000);
        // The source returns to a point in the first run.
        h.wipe(&mut source, "from");
        h.produce(source.broker, 0..10);
        h.produce(source.broker, 300..303);
        h.sync(10_000);
        assert_eq!(h.numbers(destination.broker), [0..40, 100..105, 200..230, 300..303].map(numbers).concat());
        let offsets =
            h.events.iter().map(|event| if let BridgeEvent::SteppedBack { offset, .. } = event { *offset } else { 0 });
        assert_eq!(offsets.collect::<Vec<_>>(), [25, 27, 10]);
    }
}

#[test]
fn a_retried_message_at_the_same_offset_does_not_hide_a_lost_tail() {
    let (mut h, mut source, destination, config) = one_way(true);
    h.produce(source.broker, 0..3);
    h.start(config);
    h.sync(1_000);
    h.wipe(&mut source, "from");
    h.produce(source.broker, 0..1);
    h.produce(source.broker, 7..8);
    h.store_at(source.broker, Unix(1_700_000_000_001), message("T", b"2", "UNIQ_KEY\u{1}T-2\u{2}"));
    h.sync(10_000);
    assert_eq!(h.numbers(destination.broker), [0, 1, 2, 7, 2]);
}

#[test]
fn records_that_reappear_are_not_copied_again() {
    let (mut h, mut source, destination, config) = one_way(true);
    h.produce(source.broker, 0..20);
    h.start(config);
    h.sync(1_000);
    h.wipe(&mut source, "from");
    for range in [0..10, 10..15, 15..22] {
        h.produce(source.broker, range);
        h.run(5_000);
    }
    assert_eq!((h.numbers(destination.broker), &h.events[..]), (numbers(0..22), &[][..]));
}

#[test]
fn an_idle_lane_sends_again_what_the_destination_lost() {
    for is_outward in [true, false] {
        let (mut h, source, mut destination, config) = one_way(is_outward);
        h.produce(source.broker, 0..30);
        h.start(config);
        h.sync(1_000);
        h.wipe(&mut destination, "to");
        h.sync(10_000);
        assert_eq!(h.numbers(destination.broker), numbers(0..30));
    }
}

#[test]
fn two_devices_with_one_name_are_reported_and_take_turns_slowly() {
    let (mut h, center, _) = Harness::with_sites();
    let edges = [0, 1].map(|_| h.site(|config| config.name = "clone".into()));
    for edge in edges {
        h.start(config("shop", (edge, center), "T", ""));
    }
    for second in 0..120 {
        h.produce(edges[0].broker, second..second + 1);
        h.produce(edges[1].broker, 1_000 + second..1_001 + second);
        h.run(1_000);
    }
    h.run(60_000);
    for bridge in [0, 1] {
        h.assert_error(bridge, BridgeState::Conflict, "give each bridge its own name");
    }
    let opens = h.world.frames.iter().filter(|(_, to, code)| (*to, *code) == (center.broker, 190_007)).count();
    assert!(opens < 20, "{opens} opens");
    let (first, second): (Vec<_>, Vec<_>) = h.numbers(center.broker).into_iter().partition(|number| *number < 1_000);
    assert_eq!((first, second), (numbers(0..120), numbers(1_000..1_120)));
    h.kill(1);
    h.run(120_000);
    assert_eq!((h.status(0).state, h.status(0).error), (BridgeState::Synced, None));
}

#[test]
fn a_graceful_stop_commits_the_sends_in_flight() {
    let (mut h, source, destination, config) = one_way(true);
    h.link.delay_ms = 100;
    h.start(config);
    h.sync(5_000);
    h.produce(source.broker, 0..5);
    h.run(10);
    let now = h.now();
    h.bridge(0).handle_stop(now);
    h.produce(source.broker, 5..6);
    assert!(!h.bridge(0).is_stopped());
    h.run(250);
    assert_eq!((h.bridge(0).is_stopped(), h.events.last()), (true, Some(&BridgeEvent::Closed)));
    assert_eq!((h.committed(source.broker), h.numbers(destination.broker)), (Some(5), numbers(0..5)));
    assert_eq!(h.remote_connections(), 0);
}

#[test]
fn a_stop_ends_although_the_link_is_silent() {
    let (mut h, source, _, config) = one_way(true);
    h.start(config);
    h.sync(5_000);
    h.link.is_silent = true;
    h.produce(source.broker, 0..5);
    h.run(200);
    let now = h.now();
    h.bridge(0).handle_stop(now);
    h.run(3_000);
    assert_eq!((h.bridge(0).is_stopped(), h.committed(source.broker), h.remote_connections()), (true, Some(0), 0));
}
