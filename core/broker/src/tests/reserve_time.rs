//! Tests of the topic attribute `reserve.time`.

use super::deferred::{RestartableBroker, Shutdown};
use super::light::{ANN, BOB, MINUTE, describe, queue, read, set_topic};
use super::metrics::{assert_lines, scrape};
use super::*;
use skylark_core::record::properties::{LITE_TOPIC, MULTI_DISPATCH};
use skylark_core::wire::body::{ConsumeStats, TopicStats};
use skylark_core::wire::request::{Pop, QueryMessage};

const ONE_HOUR: [(&str, &str); 1] = [("reserve.time", "1")];

/// Returns a broker whose topic `T` has two messages that are past its `reserve.time`, and then one that is not. No
/// timer has run since they expired.
fn with_old_messages() -> World {
    let mut world = World::with_topic(BrokerConfig::default(), &ONE_HOUR);
    world.send_with("T", "a", &[(LITE_TOPIC, "ann"), ("KEYS", "k")]);
    world.send_with("T", "b", &[(LITE_TOPIC, "bob"), ("KEYS", "k")]);
    world.request(Request::UpdateOffset { group: "G", queue: queue("T"), offset: 1, last_read: None });
    world.skip_wall(60 * MINUTE);
    world.send_with("T", "c", &[(LITE_TOPIC, "ann"), ("KEYS", "k")]);
    assert_eq!(world.read("T", 0), "0:a 1:b 2:c");
    world.skip_wall(1);
    world
}

pub(super) fn pop(order: bool, invisible_ms: i64) -> Request<'static> {
    Request::Pop(Pop::Receive {
        group: "G",
        queue: queue("T"),
        max: 32,
        invisible_ms,
        poll_ms: 0,
        born_at: None,
        init_mode: Some(0),
        exact_end: None,
        expression_type: None,
        expression: None,
        order,
        attempt: None,
        lease_ms: None,
    })
}

/// Returns the concatenated bodies of the messages in a response.
fn received(reply: Option<Reply<ChunkSlice>>) -> String {
    let slices = match reply {
        Some(Reply::Generic(response)) => response.slices,
        Some(Reply::Queried { slices, .. }) => slices,
        other => panic!("expected messages, got {other:?}"),
    };
    let body =
        |slice: &ChunkSlice| skylark_core::record::Record::parse(slice.as_ref()).expect("a record").0.body.to_vec();
    String::from_utf8(slices.iter().flat_map(body).collect()).expect("text")
}

#[test]
fn no_request_returns_a_message_past_its_reserve_time() {
    for (name, offset, expected) in
        [("T", 0, "gap 2"), ("T", 1, "gap 2"), ("T", 2, "2:c"), (ANN, 0, "gap 1"), (ANN, 1, "1:c"), (BOB, 0, "gap 1")]
    {
        assert_eq!(with_old_messages().read(name, offset), expected, "{name} at {offset}");
    }
    let query = QueryMessage {
        topic: "T",
        key: "k",
        max: 64,
        start: Unix(0),
        end: Unix(i64::MAX),
        unique: false,
        by_tag: false,
    };
    let peek = Request::Pop(Pop::Peek { group: "new", queue: queue("T"), max: 32 });
    for request in [pop(false, 1000), pop(true, 1000), peek, Request::QueryMessage(query)] {
        assert_eq!(received(with_old_messages().request(request)), "c");
    }
    let group = "G";
    let origin_id = "";
    let origin_topic = "T";
    let max_reconsume_times = None;
    let back = Request::SendBack {
        position: 0,
        group,
        delay_level: -1,
        origin_id,
        origin_topic,
        max_reconsume_times,
        failure: None,
    };
    for request in [Request::ViewMessage { position: 0 }, back] {
        assert!(with_old_messages().expect_refusal(request).remark.contains("no message"));
    }
}

#[test]
fn offsets_start_at_the_first_served_message() {
    for (name, min, max) in [("T", 2, 3), (ANN, 1, 2), (BOB, 1, 1)] {
        assert_eq!(with_old_messages().min_max(name), (min, max), "{name}");
        for boundary in [Lower, Upper] {
            let search = Request::SearchOffset { queue: queue(name), timestamp: Unix(0), boundary, lite: None };
            assert_eq!(with_old_messages().offset(search), min, "{name}");
        }
        let mut world = with_old_messages();
        let earliest = if min < max { world.now.wall.0 - 1 } else { -1 };
        assert_eq!(world.offset(Request::EarliestStoreTime(queue(name))), earliest, "{name}");
        let initial = Request::QueryOffset { group: "new", queue: queue(name), zero_if_none: true };
        assert_eq!(with_old_messages().expect_refusal(initial).code, Code::QUERY_NOT_FOUND, "{name}");
        let reply = with_old_messages().request(Request::TopicStats { topic: name });
        let Some(Reply::Body(body)) = reply else { panic!("{reply:?}") };
        assert_eq!(TopicStats::decode(&body).expect("valid stats").queues[0].1.min, min, "{name}");
    }
}

#[test]
fn messages_past_their_reserve_time_are_not_lag() {
    let reply = with_old_messages().request(Request::ConsumeStats { group: "G", topic: None, topics: None });
    let Some(Reply::Body(body)) = reply else { panic!("{reply:?}") };
    let (_, offsets) = ConsumeStats::decode(&body).expect("valid stats").queues.remove(0);
    assert_eq!((offsets.broker, offsets.consumer, offsets.pull), (3, 2, 2));
    let mut world = with_old_messages();
    let lag = r#"rocketmq_consumer_lag_messages{@,consumer_group="G",topic="T",is_retry="false",is_system="false"} 1"#;
    assert_lines(&scrape(&mut world.broker, world.now), &[lag]);
}

#[test]
fn popped_messages_that_expire_in_flight_are_dropped() {
    for order in [false, true] {
        let mut world = World::with_topic(BrokerConfig::default(), &ONE_HOUR);
        world.send_with("T", "a", &[]);
        world.advance(59 * MINUTE);
        assert_eq!(received(world.request(pop(order, 2 * MINUTE as i64))), "a");
        world.send_with("T", "b", &[]);
        world.advance(3 * MINUTE);
        assert_eq!(received(world.request(pop(order, 1000))), "b");
        let offsets = &world.broker.tables.offsets;
        assert_eq!((offsets.in_flight_count(), offsets.get("G", "T", 0)), (1, Some(1)));
    }
}

#[test]
fn a_dispatch_queue_applies_the_reserve_time_of_each_message() {
    let mut world =
        World::with_topic(BrokerConfig { lmq: true, multi_dispatch: true, ..Default::default() }, &ONE_HOUR);
    for (topic, body) in [("U", "a"), ("T", "b"), ("T", "c"), ("U", "d"), ("T", "e")] {
        world.send_with(topic, body, &[(MULTI_DISPATCH, "%LMQ%all")]);
    }
    world.skip_wall(61 * MINUTE);
    assert_eq!([0, 1, 3, 4].map(|offset| world.read("%LMQ%all", offset)), ["0:a", "gap 3", "3:d", "gap 5"]);
}

#[test]
fn raising_the_reserve_time_serves_retained_messages_again() {
    let mut world = with_old_messages();
    world.advance(MINUTE);
    assert_eq!(world.min_max("T"), (2, 3));
    // A group has yet to commit offset 1, which stays while the shortened retention can be undone.
    for (hours, expected) in [("2", "0:a 1:b 2:c"), ("1", "gap 1"), ("-1", "0:a 1:b 2:c")] {
        world.request(set_topic("T", &[("reserve.time", hours)]));
        assert_eq!(world.read("T", 0), expected, "{hours}");
    }
}

#[test]
fn reserve_time_applies_to_the_first_request_after_a_restart() {
    let mut node = RestartableBroker::new();
    node.request(set_topic("T", &ONE_HOUR));
    for _ in 0..1500 {
        node.send("old", &[(LITE_TOPIC, "ann")]);
    }
    node.run(61 * MINUTE as i64);
    node.send("new", &[(LITE_TOPIC, "ann")]);
    for name in ["T", ANN] {
        node.restart(Shutdown::Clean);
        assert_eq!(describe(name, node.request(Request::Pull(read(name, 0)))), "gap 1500");
        assert_eq!(describe(name, node.request(Request::Pull(read(name, 1500)))), "1500:new");
    }
}
