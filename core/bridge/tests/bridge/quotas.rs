//! Tests that a bridge copies at the rate of a quota, and transfers few bytes twice.

use skylark_core::config::{BrokerConfig, Quota};
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{QueueRef, Request};

use crate::harness::{Harness, config, numbers};
use crate::resume::one_way;

const QUOTA: Quota = Quota { messages: 200, bytes: 128 << 10 };
/// Backlogs, as the number of queues, the messages in each, and their size.
const BACKLOGS: [(i32, usize, usize); 4] = [(1, 10, 512 << 10), (4, 4, 256 << 10), (4, 50, 16 << 10), (1, 4_000, 200)];

/// Copies each backlog with a quota at the source or at the destination. `max_percent` limits the traffic.
fn drain(is_outward: bool, limits_source: bool, limit: fn(&mut BrokerConfig), max_percent: usize) {
    for (queues, count, size) in BACKLOGS {
        let mut h = Harness::new();
        let [source, destination] =
            [limits_source, !limits_source].map(|is_limited| if is_limited { h.site(limit) } else { h.site(|_| {}) });
        for site in [source, destination] {
            h.set_topic(site.broker, "T", queues, 6);
        }
        for (queue, number) in (0..queues).flat_map(|queue| (0..count).map(move |number| (queue, number))) {
            h.produce_sized(source.broker, ("T", queue), number..number + 1, size);
            // The producer has a quota too.
            if limits_source && (size > 1_000 || number % 100 == 99) {
                h.run(500.max(size as u64 / 125));
            }
        }
        h.link.delay_ms = 20;
        h.start(if is_outward {
            config("shop", (source, destination), "T", "")
        } else {
            config("shop", (destination, source), "", "T")
        });
        h.run(1_000);
        let total = queues as usize * count;
        let bytes = total * (size + 300);
        let mut elapsed_ms = 1_000;
        let ideal_ms = (total * 1_000 / QUOTA.messages as usize).max(bytes * 1_000 / QUOTA.bytes as usize);
        while !h.bridge(0).is_caught_up() {
            let status = h.status(0);
            assert!(status.state == BridgeState::Copying && status.error.is_none(), "size {size}: {status:?}");
            assert!(elapsed_ms < ideal_ms * 13 / 10, "size {size}, after {elapsed_ms} ms: {status:?}");
            h.run(100);
            elapsed_ms += 100;
        }
        let percent = h.link.traffic.values().map(|(bytes, _)| bytes).sum::<usize>() * 100 / bytes;
        println!("size {size}: {elapsed_ms} ms of {ideal_ms} ms, {percent}% of the bytes");
        assert!(elapsed_ms > ideal_ms / 2 && percent <= max_percent, "size {size}: {elapsed_ms} ms, {percent}%");
        assert_eq!(h.status(0).copied, total as u64);
        for queue_id in 0..queues {
            let end = h.world.request(destination.broker, Request::MaxOffset(QueueRef { topic: "T", queue_id }));
            assert_eq!(end, Some(Reply::Offset(count as i64)));
            // A client quota at the destination ends this read early.
            let stored = h.numbers_in(destination.broker, "T", queue_id);
            assert_eq!(stored, numbers(0..if limits_source { count } else { stored.len() }));
        }
    }
}

#[test]
fn a_pull_quota_at_the_center_repeats_no_download() {
    drain(false, true, |config| config.client_quota = QUOTA, 115);
}

#[test]
fn a_pull_quota_at_the_edge_repeats_no_upload() {
    drain(true, true, |config| config.client_quota = QUOTA, 115);
}

#[test]
fn a_send_quota_at_the_center_repeats_few_uploads() {
    drain(true, false, |config| config.client_quota = QUOTA, 170);
}

#[test]
fn a_send_quota_at_the_edge_repeats_few_downloads() {
    drain(false, false, |config| config.topic_quota = QUOTA, 250);
}

#[test]
fn busy_responses_without_a_delay_lose_and_repeat_nothing() {
    for (is_outward, period) in [true, false].into_iter().flat_map(|is_outward| (2..12).map(move |at| (is_outward, at)))
    {
        let (mut h, source, destination, config) = one_way(is_outward);
        h.link.delay_ms = 5;
        h.produce_sized(source.broker, ("T", 0), 0..100, 20_000);
        h.forged_codes = (1..80).map(|index| (index % period == 0).then_some(Code::FLOW_CONTROL)).collect();
        h.start(config);
        h.sync(120_000);
        assert_eq!(h.numbers(destination.broker), numbers(0..100));
    }
}

#[test]
fn a_source_that_stays_busy_pauses_the_mapping() {
    let (mut h, source, destination, config) = one_way(false);
    h.produce_sized(source.broker, ("T", 0), 0..100, 20_000);
    h.link.delay_ms = 50;
    h.start(config);
    while h.status(0).copied == 0 {
        h.run(10);
    }
    h.forged_codes = [Some(Code::FLOW_CONTROL); 1_000].into();
    h.run(20_000);
    h.assert_error(0, BridgeState::Paused, "FLOW_CONTROL");
    h.forged_codes.clear();
    h.sync(20_000);
    assert_eq!(h.numbers(destination.broker), numbers(0..100));
}

#[test]
fn a_search_continues_when_its_own_reads_exhaust_the_quota() {
    let mut h = Harness::new();
    let edge = h.site(|_| {});
    let mut center = h.site(|config| config.name = "center".into());
    h.produce_sized(center.broker, ("T", 0), 0..6, 300_000);
    h.start(config("shop", (edge, center), "", "T"));
    h.sync(1_000);
    // The center returns with a quota and three different messages, so the search reads several large ones.
    h.world.kill(center.broker);
    center.broker = h.world.broker(&[center.namesrv], |config| {
        config.name = "center".into();
        config.client_quota = QUOTA;
    });
    h.set_topic(center.broker, "T", 1, 6);
    h.link.is_down = true;
    h.cut();
    for number in [0, 1, 2, 13, 14, 15] {
        h.produce_sized(center.broker, ("T", 0), number..number + 1, 300_000);
        h.run(3_000);
    }
    h.link.is_down = false;
    h.sync(40_000);
    assert_eq!(h.numbers(edge.broker), [0..6, 13..16].map(numbers).concat());
}
