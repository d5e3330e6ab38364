//! Tests of queue selection, filters and the warning about FIFO topics.

use super::*;
use crate::tests::light::set_topic;

#[test]
fn a_receive_reads_all_queues() {
    let mut fixture = Fixture::new(Mode::Unordered);
    fixture.ok(Request::UpdateTopic { config: topics::plain_config("T", 3, 6) });
    for queue_id in 0..3 {
        fixture.world.request(Request::Send(SendMessage { queue_id, ..message("T", "", b"m") }));
    }
    let mut queues: Vec<i32> = fixture.receive(SIMPLE).iter().map(|message| message.position.queue_id).collect();
    queues.sort_unstable();
    assert_eq!(queues, [0, 1, 2]);
}

#[test]
fn tags_with_the_same_hash_are_distinguished() {
    assert_eq!(skylark_core::record::tag_code(Some("Aa")), skylark_core::record::tag_code(Some("BB")));
    for mode in [Mode::Unordered, Mode::Ordered] {
        let mut fixture = Fixture::new(mode);
        for tag in ["BB", "Aa", "BB", "other"] {
            fixture.world.send_ok("T", tag, tag.as_bytes());
        }
        assert_eq!(fixture.consume(Consumer { filter: ("TAG", "x || Aa"), ..SIMPLE }), "Aa#1", "{mode:?}");
        assert_eq!(fixture.world.broker.tables.offsets.get("G", "T", 0), Some(4), "{mode:?}: nothing stays in flight");
    }
}

#[test]
fn sql_filters_apply_and_invalid_filters_are_refused() {
    let mut fixture = Fixture::new(Mode::Unordered);
    fixture.world.send_with("T", "low", &[("n", "1")]);
    fixture.world.send_with("T", "high", &[("n", "9")]);
    for filter in [("SQL92", "n >"), ("TAG", &*"x".repeat(40_000).leak())] {
        assert_eq!(fixture.code(Consumer { filter, ..SIMPLE }.request()), Code::SUBSCRIPTION_PARSE_FAILED);
    }
    assert_eq!(fixture.consume(Consumer { filter: ("SQL92", "n > 5"), ..SIMPLE }), "high#1");
}

#[test]
fn an_unordered_group_on_a_fifo_topic_causes_one_warning() {
    for (mode, topic_type, expected) in
        [(Mode::Unordered, "FIFO", 1), (Mode::Ordered, "FIFO", 0), (Mode::Unordered, "NORMAL", 0)]
    {
        let mut fixture = Fixture::new(mode);
        fixture.ok(set_topic("F", &[("message.type", topic_type)]));
        for consumer in [SIMPLE, PUSH] {
            fixture.receive(Consumer { topic: "F", ..consumer });
        }
        let warning = ServerEvent::UnorderedFifoConsumer { group: "G".into(), topic: "F".into() };
        assert_eq!(
            fixture.world.events.iter().filter(|event| **event == warning).count(),
            expected,
            "{mode:?} {topic_type}"
        );
    }
}

#[test]
fn a_retry_in_a_separate_queue_wakes_a_receive_and_is_acknowledged() {
    let mut fixture = Fixture::new(Mode::Unordered);
    fixture.world.broker.config.separate_retry_queues = true;
    fixture.ok(Request::UpdateTopic { config: topics::plain_config("T", 3, 6) });
    fixture.world.request(Request::Send(SendMessage { queue_id: 2, ..message("T", "", b"m") }));
    let first = fixture.receive(SIMPLE).remove(0);
    let waiting = fixture.poll(SIMPLE);
    fixture.ok(first.change(0, false));
    fixture.run(200);
    let retry = messages(fixture.world.take_reply(waiting)).remove(0);
    assert_eq!((retry.position.is_retry_topic, retry.position.queue_id, retry.position.attempt), (true, 2, 2));
    fixture.ok(retry.ack());
    assert_eq!(fixture.world.broker.tables.offsets.get("G", "%RETRY%G_T", 2), Some(1));
}

#[test]
fn http_worker_starts_at_the_first_message_and_counts_as_a_consumer() {
    let mut fixture = Fixture::with_config(Mode::Unordered, BrokerConfig { hot_bytes: 0, ..BrokerConfig::default() });
    fixture.send("a b");
    assert_eq!(text(&fixture.receive(Consumer { is_worker: true, ..SIMPLE })), "a#1 b#1");
    fixture.run(INVISIBLE_MS / 2);
    assert_eq!(fixture.world.broker.consumer_count("G"), 1);
    fixture.run(INVISIBLE_MS);
    assert_eq!(fixture.world.broker.consumer_count("G"), 0);
}
