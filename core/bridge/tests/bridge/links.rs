//! Tests slow, distant, silent and idle links, and the status while a link is down.

use skylark_bridge::{BridgeConfig, BridgeEvent, Endpoint, Side};
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Request};
use skylark_core::wire::sign::Credentials;

use crate::harness::{Harness, Site, config, message, numbers};
use crate::resume::one_way;

#[test]
fn a_message_of_4_mib_crosses_a_link_of_50_kbit_per_second() {
    for is_outward in [true, false] {
        let (mut h, source, destination, config) = one_way(is_outward);
        h.link.bits_per_second = Some(50_000);
        h.link.delay_ms = 300;
        for (range, size) in [(0..100, 1_000), (100..101, 4 << 20), (101..200, 1_000)] {
            h.produce_sized(source.broker, ("T", 0), range, size);
        }
        h.start(config);
        // The bodies alone take 703 s.
        h.sync(740_000);
        assert_eq!(h.numbers(destination.broker), numbers(0..200));
        assert!(h.link.longest_pause_ms < 60_000);
    }
}

#[test]
fn one_queue_fills_a_distant_link_within_the_window() {
    for (is_outward, window_bytes, limit_ms) in
        [(true, 32 << 20, 1_200), (false, 32 << 20, 1_200), (true, 1 << 20, 2_200), (false, 1 << 20, 2_200)]
    {
        let (mut h, source, destination, config) = one_way(is_outward);
        h.link.delay_ms = 50;
        h.produce_sized(source.broker, ("T", 0), 0..8_000, 1_024);
        h.start(BridgeConfig { window_bytes, ..config });
        // One response per round trip would take 4 s.
        h.sync(limit_ms);
        assert!(h.link.peak_bytes <= window_bytes + window_bytes / 8, "{} bytes were in flight", h.link.peak_bytes);
        assert_eq!(h.numbers(destination.broker), numbers(0..8_000));
    }
}

#[test]
fn a_large_backlog_does_not_delay_another_queue_on_a_slow_link() {
    let (mut h, source, destination, config) = one_way(true);
    for site in [source, destination] {
        h.set_topic(site.broker, "T", 2, 6);
    }
    h.link.bits_per_second = Some(1_000_000);
    h.link.delay_ms = 20;
    h.produce_sized(source.broker, ("T", 0), 0..3_000, 1_024);
    h.start(config);
    h.run(8_000);
    h.produce_sized(source.broker, ("T", 1), 0..3, 1_024);
    h.run(4_000);
    assert_eq!(h.numbers_in(destination.broker, "T", 1), numbers(0..3));
    assert!((1_000..3_000).contains(&h.numbers(destination.broker).len()));
}

#[test]
fn small_messages_pass_a_large_one_whose_repeated_attempts_are_reported() {
    for is_outward in [true, false] {
        let (mut h, source, destination, config) = one_way(is_outward);
        for site in [source, destination] {
            h.set_topic(site.broker, "T", 2, 6);
        }
        h.link.bits_per_second = Some(256_000);
        h.link.delay_ms = 50;
        h.produce_sized(source.broker, ("T", 0), 0..1, 2 << 20);
        h.start(config);
        for alarm in 0..3 {
            h.cut();
            h.run(10_000);
            h.produce_sized(source.broker, ("T", 1), alarm..alarm + 1, 100);
            h.run(10_000);
            assert_eq!(h.numbers_in(destination.broker, "T", 1), numbers(0..alarm + 1));
        }
        h.assert_error(0, BridgeState::Copying, "the link failed 2 times");
        h.sync(90_000);
        assert_eq!((h.numbers(destination.broker), h.status(0).error), (vec![0], None));
    }
}

#[test]
fn messages_of_very_different_sizes_stay_in_order_in_a_small_window() {
    for is_outward in [true, false] {
        let (mut h, source, destination, config) = one_way(is_outward);
        h.link.delay_ms = 10;
        for site in [source, destination] {
            h.set_topic(site.broker, "T", 3, 6);
        }
        for (queue, number) in (0..3).flat_map(|queue| (0..400).map(move |number| (queue, number))) {
            let size = if number % 97 > 93 { 300_000 } else { number * 7_919 % 3_000 };
            h.produce_sized(source.broker, ("T", queue), number..number + 1, size);
        }
        h.start(BridgeConfig { window_bytes: 256 << 10, ..config });
        h.sync(30_000);
        assert_eq!(
            [0, 1, 2].map(|queue| h.numbers_in(destination.broker, "T", queue)),
            [0, 1, 2].map(|_| numbers(0..400))
        );
    }
}

#[test]
fn a_link_that_goes_silent_is_noticed_when_idle_and_when_busy() {
    for (is_outward, count) in [(true, 0), (false, 0), (true, 500)] {
        let (mut h, source, destination, config) = one_way(is_outward);
        h.start(config);
        h.sync(1_000);
        h.link.is_silent = true;
        h.produce_sized(source.broker, ("T", 0), 0..count, 1_000);
        h.run(85_000);
        h.assert_error(0, BridgeState::Offline, "remote cluster: no response from");
        h.link.is_silent = false;
        h.produce(source.broker, count..count + 1);
        h.sync(120_000);
        assert_eq!(h.numbers(destination.broker), numbers(0..count + 1));
    }
}

#[test]
fn an_offline_bridge_reports_lag_and_age_dials_rarely_and_ignores_the_clock() {
    let (mut h, edge, center) = Harness::with_sites();
    h.set_topic(edge.broker, "T", 8, 6);
    let config = config("shop", (edge, center), "T", "");
    h.produce(edge.broker, 0..2);
    h.start(config.clone());
    h.run(1_000);
    h.kill(0);
    h.link.is_down = true;
    h.link.dials = Vec::new();
    h.start(config);
    h.store(edge.broker, message("T", b"2", ""));
    h.run(600_000);
    h.store(edge.broker, message("T", b"3", ""));
    h.run(3_000);
    h.assert_error(1, BridgeState::Offline, "connection refused");
    assert_eq!((h.status(1).lag, h.status(1).age_ms), (Some(2), Some(603_000)));
    assert!(h.link.dials.len() < 70, "{} dials", h.link.dials.len());
    let Some(Reply::Body(body)) = h.world.request(edge.broker, Request::Admin(Admin::History { since: None })) else {
        panic!()
    };
    let reported = BridgeStatus::decode_history(&body).expect("a history").remove(0).topics.remove(0);
    assert_eq!((reported.state, reported.lag), (BridgeState::Offline, Some(2)));
    h.clock_error_ms = -1_700_000_000_000;
    assert_eq!(h.status(1).age_ms, Some(0));
    h.link.is_down = false;
    let now = h.now();
    h.bridge(1).wake(now);
    h.sync(100);
    assert_eq!((h.numbers(center.broker), h.status(1).age_ms, h.status(1).error), (numbers(0..4), None, None));
}

#[test]
fn an_idle_bridge_moves_less_than_a_megabyte_a_day() {
    /// The TCP/IP headers of a packet and of half an acknowledgment, a TLS record and a WebSocket frame.
    const WRITE_OVERHEAD: usize = 52 + 26 + 22 + 6;
    /// The handshakes of TCP, TLS and WebSocket, with a certificate chain.
    const DIAL_OVERHEAD: usize = 7_000;
    /// The route refreshes of the first day, after the first hour. Each is like one of the first hour.
    const LATER_DIALS: usize = 7;
    let (mut h, edge, center) = Harness::with_sites();
    for (site, topic) in [(edge, "a"), (edge, "b"), (center, "c"), (center, "d")] {
        h.set_topic(site.broker, topic, 8, 6);
    }
    let mut config = config("shop", (edge, center), "a,b", "c,d");
    config.remote.credentials = Some(Credentials::new("shop-17", "secret"));
    h.start(config);
    h.run(60_000);
    (h.link.traffic, h.link.dials) = Default::default();
    h.run(3_600_000);
    let dial_bytes = (h.link.dials.len() + LATER_DIALS) * DIAL_OVERHEAD;
    let [broker, namesrv] = [center.broker, center.namesrv].map(|server| h.link.traffic[&server]);
    let [broker, namesrv] = [broker, namesrv].map(|(bytes, writes)| bytes + writes * WRITE_OVERHEAD);
    let daily = 24 * broker + namesrv + namesrv / h.link.dials.len() * LATER_DIALS + dial_bytes;
    println!("{daily} bytes on the first day");
    assert!(daily < 1_000_000 && h.link.longest_pause_ms < 50_000);
    assert_eq!((h.remote_connections(), h.link.dials.len(), h.bridge(0).is_caught_up()), (1, 4, true));
}

#[test]
fn the_keepalive_interval_limits_the_silence_on_a_link() {
    let (mut h, _, _, config) = one_way(true);
    assert!(BridgeConfig { keepalive_ms: 0, ..config.clone() }.validate().is_err());
    h.start(BridgeConfig { keepalive_ms: 20_000, ..config });
    h.run(200_000);
    assert!((19_000..21_000).contains(&h.link.longest_pause_ms), "{} ms", h.link.longest_pause_ms);
}

#[test]
fn a_missing_token_pauses_the_bridge_and_drops_nothing() {
    let (mut h, source, _, config) = one_way(true);
    h.produce(source.broker, 0..3);
    h.start(BridgeConfig { remote: Endpoint { uses_token: true, ..config.remote.clone() }, ..config });
    h.run(10);
    assert_eq!(h.events, [BridgeEvent::TokenNeeded(Side::Remote)]);
    let now = h.now();
    h.bridge(0).provide_token(now, Side::Remote, Err("the token file is missing"));
    h.run(2_000);
    h.assert_error(0, BridgeState::Paused, "the token file is missing");
    assert_eq!((h.status(0).lag, h.committed(source.broker)), (Some(3), None));
}

#[test]
fn a_new_local_topic_shows_its_lag_within_seconds() {
    for idle_ms in [100, 11_000, 61_000, 64_500] {
        let (mut h, edge, center) = Harness::with_sites();
        h.link.is_down = true;
        h.start(config("shop", (edge, center), "new", ""));
        h.run(idle_ms);
        h.store(edge.broker, message("new", b"0", ""));
        h.run(2_100);
        assert_eq!(h.status(0).lag, Some(1), "after {idle_ms} ms");
    }
}

#[test]
fn the_remedy_for_a_denied_request_matches_its_cause() {
    for (remark, remedy) in [
        ("check signature failed. Verify the secret key", "; check the bridge's access key and secret key"),
        ("User:shop is not found.", "; check the bridge's access key and secret key"),
        ("User:shop has no permission to access Group:SKYLARK_READER", "needs Sub on the group SKYLARK_READER"),
        ("User:shop has no permission to access Topic:T", "Sub on the topic"),
    ] {
        let (mut h, _, _, config) = one_way(false);
        h.forged_codes = [Some(Code::NO_PERMISSION); 100].into();
        h.forged_remark = Some(remark);
        h.start(config);
        h.run(1_000);
        h.assert_error(0, BridgeState::Paused, remedy);
    }
}

#[test]
fn a_brokers_address_in_place_of_a_nameservers_is_named_as_the_cause() {
    let (mut h, edge, center) = Harness::with_sites();
    h.start(config("shop", (edge, Site { namesrv: center.broker, ..center }), "", "T"));
    h.run(1_000);
    h.assert_error(0, BridgeState::Paused, "not of a broker");
}
