//! Tests for priority topics: the queue of a send, and the order of pops.

use super::*;
use skylark_core::record::batch;
use skylark_core::record::properties::{LANE, LANE_END, PRIORITY, SHARDING_KEY};
use skylark_core::wire::request::Lane;
use skylark_core::wire::types::TopicConfig;

/// Returns a broker whose topic `T` has 8 queues and the given type.
fn broker_with(message_type: &str) -> RestartableBroker {
    let mut node = RestartableBroker::new();
    let attributes = vec![("message.type".into(), message_type.into())];
    let config = TopicConfig { attributes, ..topics::plain_config("T", 8, 6) };
    assert_eq!(node.request(Request::UpdateTopic { config }), Some(Reply::Done));
    node
}

fn queue_of(reply: Reply<ChunkSlice>) -> Result<i32, String> {
    match reply {
        Reply::Sent(sent) => Ok(sent.queue_id),
        Reply::Refused(refusal) => Err(refusal.remark),
        other => panic!("expected a send response, got {other:?}"),
    }
}

/// Sends one message for each of the space-separated priorities. A message's body is its priority.
fn send_all(node: &mut RestartableBroker, priorities: &str) {
    for priority in priorities.split(' ') {
        queue_of(node.send(priority, &[(PRIORITY, priority)])).expect("stored");
    }
}

fn pop_bodies(node: &mut RestartableBroker, max: i32) -> String {
    let popped = decode(node.request(PopArgs { max, ..POP }.request()));
    popped.iter().map(|message| &*message.body).collect::<Vec<_>>().join(" ")
}

fn update_group(node: &mut RestartableBroker, factor: &str) -> Option<Reply<ChunkSlice>> {
    let config = GroupConfig { attributes: vec![("+priority.factor".into(), factor.into())], ..GroupConfig::new("G") };
    node.request(Request::Group(Group::Update { config: Body(&config.encode()) }))
}

#[test]
fn the_priority_selects_the_queue_in_a_priority_topic() {
    let mut node = broker_with("PRIORITY");
    let mut send = |properties: &[(&str, &str)]| queue_of(node.send("x", properties));
    assert_eq!(send(&[(PRIORITY, "3")]), Ok(3));
    assert_eq!(send(&[(PRIORITY, "100")]), Ok(7));
    assert_eq!(send(&[]), Ok(0));
    assert_eq!(send(&[(PRIORITY, "3"), (SHARDING_KEY, "order-1")]), Ok(0));
    for invalid in ["-1", "high", "1.5"] {
        assert!(send(&[(PRIORITY, invalid)]).is_err_and(|remark| remark.contains(PRIORITY)));
    }
    let mut node = broker_with("NORMAL");
    for ignored in ["3", "high"] {
        assert_eq!(queue_of(node.send("x", &[(PRIORITY, ignored)])), Ok(0));
    }
}

#[test]
fn a_batch_must_have_one_level() {
    let mut node = broker_with("PRIORITY");
    let mut send = |priorities: &[&str]| {
        let mut body = Vec::new();
        for priority in priorities {
            let properties = &properties::encode([(PRIORITY, *priority)]);
            batch::write(&batch::BatchEntry { flag: 0, body: priority.repeat(2).as_bytes(), properties }, &mut body);
        }
        queue_of(node.request(Request::Send(SendMessage { batch: true, ..message("T", "", &body) })).expect("a reply"))
    };
    assert_eq!((send(&["2", "2"]), send(&["7", "9"])), (Ok(2), Ok(7)));
    for mixed in [["1", "2"], ["1", ""], ["", "1"]] {
        assert!(send(&mixed).is_err_and(|remark| remark.contains("one batch for each priority")));
    }
    assert_eq!(pop_bodies(&mut node, 32), "77 99 22 22");
}

#[test]
fn a_send_in_a_lane_keeps_its_queue() {
    let mut node = broker_with("PRIORITY");
    node.request(Request::Lane(Lane::Open { topic: "T", lane: "a", writer: "w", durable: true }));
    assert_eq!(queue_of(node.send("x", &[(PRIORITY, "5"), (LANE, "a"), (LANE_END, "0")])), Ok(0));
}

#[test]
fn a_delayed_message_is_delivered_at_its_level() {
    let mut node = broker_with("PRIORITY");
    node.send("late", &[(PRIORITY, "6"), ("TIMER_DELAY_MS", "1000")]);
    send_all(&mut node, "5 7");
    node.run(3000);
    assert_eq!(pop_bodies(&mut node, 32), "7 late 5");
}

#[test]
fn pops_take_the_highest_level_first_and_keep_the_order_within_a_level() {
    let mut node = broker_with("PRIORITY");
    send_all(&mut node, "2 100 0 5 7 1 6 3 4");
    for expected in ["100", "7", "6", "5"] {
        assert_eq!(pop_bodies(&mut node, 1), expected);
    }
    send_all(&mut node, "6");
    assert_eq!(pop_bodies(&mut node, 3), "6 4 3");
    node.broker.config.priority_ascending = false;
    assert_eq!(pop_bodies(&mut node, 3), "0 1 2");
}

#[test]
fn a_lower_level_waits_while_a_higher_level_is_read_from_disk() {
    let mut node = broker_with("PRIORITY");
    send_all(&mut node, "7 7 3");
    node.run(1000);
    node.restart(Shutdown::Clean);
    send_all(&mut node, "1");
    let order: Vec<String> = (0..4).map(|_| pop_bodies(&mut node, 1)).collect();
    assert_eq!(order, ["7", "7", "3", "1"]);
}

#[test]
fn a_lower_level_waits_while_a_filter_skips_messages_of_a_higher_level() {
    let mut node = broker_with("PRIORITY");
    for _ in 0..5000 {
        node.send("skipped", &[(PRIORITY, "7"), ("TAGS", "other")]);
    }
    for priority in ["7", "0"] {
        node.send(priority, &[(PRIORITY, priority), ("TAGS", "a")]);
    }
    let pop = PopArgs { tags: Some("a"), ..POP };
    let order: Vec<String> = (0..100).flat_map(|_| decode(node.request(pop.request()))).map(|at| at.body).collect();
    assert_eq!(order, ["7", "0"]);
}

#[test]
fn retries_come_last_unless_the_broker_prefers_them() {
    for (percent, expected) in [(0, "0 7"), (100, "7 0")] {
        let mut node = broker_with("PRIORITY");
        node.broker.config.priority_retry_percent = percent;
        for _ in 0..10 {
            send_all(&mut node, "7");
            let failed = decode(node.request(POP.request())).remove(0);
            node.request(failed.change_invisible(0));
            node.run(200);
            send_all(&mut node, "0");
            assert_eq!(pop_bodies(&mut node, 32), expected);
        }
    }
}

#[test]
fn the_priority_factor_is_the_percentage_of_pops_that_follow_the_levels() {
    // A round-robin pop starts at the highest of the 8 queues once in 8 times.
    for (factor, expected) in [("100", 200..=200), ("50", 100..=125), ("0", 25..=25)] {
        let mut node = broker_with("PRIORITY");
        assert_eq!(update_group(&mut node, factor), Some(Reply::Done));
        (0..200).for_each(|_| send_all(&mut node, "7 6"));
        let highest = (0..200).filter(|_| pop_bodies(&mut node, 1) == "7").count();
        assert!(expected.contains(&highest), "factor {factor}: {highest}");
    }
    for invalid in ["101", "-1", "half"] {
        assert!(matches!(update_group(&mut RestartableBroker::new(), invalid), Some(Reply::Refused(_))));
    }
}

/// Pops all messages and returns them to the broker, lowest level first.
fn fail_all(node: &mut RestartableBroker) {
    for message in decode(node.request(POP.request())).iter().rev() {
        node.request(message.change_invisible(0));
        node.run(200);
    }
}

/// Pops and acknowledges all messages, and lists them as `body@queue`.
fn consume_all(node: &mut RestartableBroker) -> String {
    let popped = decode(node.request(POP.request()));
    for message in &popped {
        assert_eq!(node.request(message.ack()), Some(Reply::Done));
    }
    assert_eq!(node.broker.tables.offsets.in_flight_count(), 0);
    popped.iter().map(|message| format!("{}@{}", message.body, message.queue)).collect::<Vec<_>>().join(" ")
}

fn retry_queues(node: &RestartableBroker) -> (i32, i32) {
    let config = &node.broker.tables.topics.get(RETRY).expect("the retry topic").config;
    (config.read_queues, config.write_queues)
}

#[test]
fn separate_retry_queues_keep_the_level_until_the_message_is_dead_lettered() {
    let mut node = broker_with("PRIORITY");
    let config = GroupConfig { retry_max: 2, ..GroupConfig::new("G") }.encode();
    node.request(Request::Group(Group::Update { config: Body(&config) }));
    node.broker.config.separate_retry_queues = true;
    send_all(&mut node, "2 6 4");
    fail_all(&mut node);
    fail_all(&mut node);
    let failed = decode(node.request(PopArgs { max: 1, ..POP }.request())).remove(0);
    assert_eq!((&*failed.body, failed.queue, failed.retries), ("6", 6, 2));
    node.request(failed.change_invisible(0));
    node.run(200);
    send_all(&mut node, "0");
    assert_eq!(consume_all(&mut node), "0@0 4@4 2@2");
    assert_eq!(node.records("%DLQ%G")[0].0, "6");
}

#[test]
fn no_retry_is_lost_when_separate_retry_queues_are_turned_on_and_off() {
    let mut node = broker_with("PRIORITY");
    send_all(&mut node, "3 5");
    let popped = decode(node.request(POP.request()));
    for (message, is_separate, queues) in [(&popped[0], false, 1), (&popped[1], true, 8)] {
        node.broker.config.separate_retry_queues = is_separate;
        node.request(message.change_invisible(0));
        node.run(200);
        assert_eq!(retry_queues(&node), (queues, queues));
    }
    // The broker starts with the setting off.
    node.restart(Shutdown::Clean);
    let peeked = fields(node.request(Request::Pop(Pop::Peek { group: "G", queue: ANY, max: 9 })));
    assert_eq!(peeked.slices.len(), 2);
    fail_all(&mut node);
    assert_eq!(consume_all(&mut node), "5@0 3@0");
}

#[test]
fn a_retry_topic_that_lost_its_queues_gets_them_back_while_they_have_retries() {
    let mut node = broker_with("PRIORITY");
    node.broker.config.separate_retry_queues = true;
    send_all(&mut node, "5");
    fail_all(&mut node);
    node.broker.config.separate_retry_queues = false;
    for (expected, queues) in [("5@5", 6), ("", 1)] {
        // A crash can lose the change that added the queues.
        let now = node.now;
        node.broker.set_topic(now, topics::plain_config(RETRY, 1, 6));
        assert_eq!(consume_all(&mut node), expected);
        assert_eq!(retry_queues(&node), (queues, queues));
    }
}
