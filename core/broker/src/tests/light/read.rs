//! Tests of reading light queues by offset.

use super::*;
use crate::tests::consumer_groups::consumer_heartbeat;
use crate::tests::deferred::{RestartableBroker, Shutdown};
use crate::tests::metrics::{assert_lines, scrape};
use skylark_core::wire::body::{GroupConfig, TopicStats};
use skylark_core::wire::request::Admin;

impl World {
    /// Starts a pull that must be suspended, and returns its call.
    pub(super) fn park(&mut self, pull: PullMessage<'_>) -> Call {
        assert_eq!(self.request(Request::Pull(pull)), None);
        Call::new(ConnId(1), self.opaque)
    }
}

#[test]
fn a_pull_waits_for_the_first_message_of_its_own_queue() {
    let mut world = World::with_topic(BrokerConfig::default(), &[]);
    assert_eq!((world.min_max(ANN), world.read(ANN, 0), world.read(ANN, 3)), ((0, 0), "end 0".into(), "gap 0".into()));
    let [phone, laptop, other] = [ANN, ANN, BOB].map(|queue| world.park(wait(queue, 0)));
    assert_eq!(world.broker.log.light_count(None), 0, "a pull creates no queue");
    world.send_lite("ann", "a");
    for call in [phone, laptop] {
        assert_eq!(describe(ANN, world.take_reply(call)), "0:a");
    }
    world.advance(119_000);
    assert_eq!(world.take_reply(other), None);
    world.advance(1000);
    assert_eq!(describe(BOB, world.take_reply(other)), "end 0");
}

#[test]
fn a_reader_that_got_an_invisible_message_from_a_replica_is_not_moved_back() {
    let mut world = World::sync_flush();
    world.request(set_topic("T", &[]));
    assert_eq!(world.request(Request::Send(message("T", "__LITE_TOPIC\u{1}ann", b"a"))), None);
    for queue in [ANN, "T"] {
        assert_eq!((world.read(queue, 1), world.read(queue, 2)), ("end 1".into(), "gap 0".into()), "{queue}");
    }
}

#[test]
fn a_message_is_readable_only_when_it_is_durable() {
    let mut world = World::sync_flush();
    world.request(set_topic("T", &[]));
    let call = world.park(wait(ANN, 0));
    for body in [b"a", b"b"] {
        assert_eq!(world.request(Request::Send(message("T", "__LITE_TOPIC\u{1}ann", body))), None);
    }
    assert_eq!((world.take_reply(call), world.read(ANN, 0)), (None, "end 0".into()));
    world.hold = |_| false;
    world.release();
    assert!(describe(ANN, world.take_reply(call)).starts_with("0:a"));
    assert_eq!(world.read(ANN, 0), "0:a 1:b");
}

#[test]
fn tag_and_sql_filters_apply() {
    let mut world = World::with_topic(BrokerConfig::default(), &[]);
    let by_tag = PullMessage { subscription: Some("red"), ..wait(ANN, 0) };
    let by_sql = PullMessage { subscription: Some("n > 1"), expression_type: Some("SQL92"), ..wait(ANN, 0) };
    let calls = [by_tag, by_sql].map(|pull| world.park(pull));
    world.send_with("T", "a", &[(LITE_TOPIC, "ann"), ("TAGS", "blue"), ("n", "1")]);
    assert_eq!(calls.map(|call| world.take_reply(call)), [None, None]);
    world.send_with("T", "b", &[(LITE_TOPIC, "ann"), ("TAGS", "red"), ("n", "2")]);
    assert_eq!(calls.map(|call| describe(ANN, world.take_reply(call))), ["1:b", "1:b"]);
}

#[test]
fn a_long_queue_is_read_in_pages() {
    let mut world = World::plain();
    for n in 0..200 {
        world.send_lite(["ann", "bob"][n % 2], &(n / 2).to_string());
    }
    for from in [0, 32, 64, 96] {
        let expected: Vec<String> = (from..100.min(from + 32)).map(|n| format!("{n}:{n}")).collect();
        assert_eq!(world.read(BOB, from), expected.join(" "));
    }
    assert_eq!((world.read(BOB, 101), world.read(BOB, -1)), ("gap 100".into(), "gap 0".into()));
}

#[test]
fn the_lite_topic_field_selects_the_queue_to_read_and_to_commit_in() {
    let mut world = World::plain();
    for (name, body) in [("bob", "x"), ("ann", "a"), ("bob", "y")] {
        world.send_lite(name, body);
    }
    let lite = Some("ann");
    assert_eq!(describe(ANN, world.request(Request::Pull(PullMessage { lite, ..read("T", 0) }))), "0:a");
    let waiting = world.park(PullMessage { lite, ..wait("T", 1) });
    world.advance(10);
    world.send_lite("bob", "z");
    assert_eq!(world.take_reply(waiting), None);
    world.send_lite("ann", "b");
    assert_eq!(describe(ANN, world.take_reply(waiting)), "1:b");
    let search = |lite| Request::SearchOffset { queue: queue("T"), timestamp: world.now.wall, boundary: Lower, lite };
    assert_eq!([lite, Some("missing"), None].map(search).map(|search| world.offset(search)), [1, 0, 3]);

    // The group's heartbeat subscribes to the parent topic.
    let subscription = Subscription { topic: "T".into(), version: i64::MAX, ..Subscription::default() };
    world.request(Request::Heartbeat(consumer_heartbeat("client", "G", vec![subscription])));
    let commit = PullMessage { lite, sys_flag: pull_flag::COMMIT, commit_offset: 1, ..pull("T", 1) };
    assert_eq!(describe(ANN, world.request(Request::Pull(commit))), "1:b");
    assert_eq!(world.offset(Request::QueryOffset { group: "G", queue: queue(ANN), zero_if_none: false }), 1);
    assert_eq!(world.broker.tables.offsets.get("G", "T", 0), None);
    for invalid in
        [PullMessage { lite: Some("a$b"), ..read("T", 0) }, PullMessage { lite, queue_id: 1, ..read("T", 0) }]
    {
        assert_eq!(world.expect_refusal(Request::Pull(invalid)).code, Code::INVALID_PARAMETER);
    }
}

#[test]
fn offsets_are_found_by_time() {
    let mut world = World::plain();
    let start = world.now.wall;
    for body in ["a", "b", "c"] {
        world.send_lite("ann", body);
        world.advance(10);
    }
    for (ms, boundary, expected) in [(-1, Lower, 0), (10, Lower, 1), (11, Lower, 2), (11, Upper, 1), (99, Lower, 3)] {
        let search = Request::SearchOffset { queue: queue(ANN), timestamp: start + ms, boundary, lite: None };
        assert_eq!(world.offset(search), expected, "{ms} {boundary:?}");
    }
    assert_eq!(world.offset(Request::EarliestStoreTime(queue(ANN))), start.0);
    assert_eq!(world.offset(Request::EarliestStoreTime(queue(BOB))), -1);
    let Some(Reply::Body(body)) = world.request(Request::TopicStats { topic: ANN }) else { panic!("no stats") };
    let (_, stats) = TopicStats::decode(&body).expect("valid stats").queues.remove(0);
    assert_eq!((stats.min, stats.max, stats.last_update), (0, 3, start.0 + 20));
}

#[test]
fn a_committed_offset_survives_a_restart() {
    let mut node = RestartableBroker::new();
    for body in ["a", "b"] {
        node.send(body, &[(LITE_TOPIC, "ann")]);
    }
    for name in [ANN, BOB] {
        assert_eq!(
            node.request(Request::UpdateOffset { group: "G", queue: queue(name), offset: 9, last_read: None }),
            Some(Reply::Done)
        );
    }
    node.restart(Shutdown::Clean);
    let mut query = |name| node.request(Request::QueryOffset { group: "G", queue: queue(name), zero_if_none: false });
    assert_eq!(query(ANN), Some(Reply::Offset(2)), "DEL-4: limited to the end of the queue");
    assert!(matches!(query(BOB), Some(Reply::Refused(refusal)) if refusal.code == Code::QUERY_NOT_FOUND));
}

#[test]
fn invalid_and_forbidden_pulls_are_refused() {
    let mut world = World::with_topic(BrokerConfig::default(), &[]);
    world.set_group(&GroupConfig { consume_enable: false, ..GroupConfig::new("off") });
    world.request(Request::UpdateTopic { config: topics::plain_config("W", 1, topics::WRITE) });
    let long = format!("%LMQ%{}", "a".repeat(251));
    for (pull, hint) in [
        (read("%LMQ%$U$ann", 0), "topic[U] not exist"),
        (read("%LMQ%$W$ann", 0), "topic [W] is not readable"),
        (read("%LMQ%$T$a b", 0), "invalid lite topic"),
        (read(&long, 0), "longer than 255"),
        (PullMessage { queue_id: 1, ..read(ANN, 0) }, "only queue 0"),
        (PullMessage { group: "off", ..read(ANN, 0) }, "consumption is disabled"),
        (PullMessage { group: "a b", ..read(ANN, 0) }, "invalid consumer group"),
    ] {
        let refusal = world.expect_refusal(Request::Pull(pull));
        assert!(refusal.remark.contains(hint), "{}", refusal.remark);
    }
    world.broker.config.auto_create_group = false;
    assert_eq!(world.expect_refusal(Request::Pull(pull(ANN, 0))).code, Code::SUBSCRIPTION_GROUP_NOT_EXIST);
    assert_eq!((world.read(ANN, 0), world.read("T", 0)), ("end 0".into(), "end 0".into()));
}

#[test]
fn a_deleted_topic_leaves_no_message_in_a_light_queue() {
    let mut world = World::with_topic(with_dispatch(), &[]);
    world.send_with("T", "a", &[(LITE_TOPIC, "ann"), (MULTI_DISPATCH, "%LMQ%all")]);
    world.send_dispatched("U", "%LMQ%all", "b");
    assert_eq!(world.request(Request::Admin(Admin::DeleteTopic { topic: "T" })), Some(Reply::Done));
    assert_eq!(world.broker.log.light_count(Some("T")), 0);
    assert_eq!((world.read("%LMQ%all", 0), world.read("%LMQ%all", 1)), ("gap 1".into(), "1:b".into()));
    world.send_lite("ann", "c");
    assert_eq!(world.read(ANN, 0), "1:c");
}

#[test]
fn metrics_count_reads_under_the_parent_topic() {
    let mut world = World::plain();
    world.set_group(&GroupConfig::new("G"));
    for name in ["ann", "ann", "bob"] {
        world.send_lite(name, "x");
    }
    world.read(ANN, 0);
    world.request(Request::Pull(pull(BOB, 0)));
    let text = scrape(&mut world.broker, world.now);
    assert_lines(
        &text,
        &[
            "skylark_light_queues{@} 2",
            "skylark_light_queue_limit{@} 2000000",
            r#"rocketmq_messages_out_total{@,consumer_group="SKYLARK_READER",topic="T",is_retry="false",is_system="false"} 2"#,
            r#"rocketmq_messages_out_total{@,consumer_group="G",topic="T",is_retry="false",is_system="false"} 1"#,
        ],
    );
    assert!(!text.contains("%LMQ%"), "{text}");
}
