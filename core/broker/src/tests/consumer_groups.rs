//! Tests for consumer group configuration, permissions, quotas and filters.

use super::*;
use crate::state::view::{BrokerView, GroupView};
use skylark_core::wire::body::{GroupConfig, GroupTable};
use skylark_core::wire::request::{Body, Group};
use skylark_core::wire::types::TopicConfig;

pub(super) fn consumer_heartbeat(id: &str, group: &str, subscriptions: Vec<Subscription>) -> Heartbeat {
    let data = ConsumerData {
        group: group.into(),
        consume_type: "CONSUME_PASSIVELY".into(),
        message_model: "CLUSTERING".into(),
        from: "CONSUME_FROM_LAST_OFFSET".into(),
        read_mode: skylark_core::wire::types::ReadMode::Unknown,
        subscriptions,
    };
    Heartbeat { client_id: id.into(), consumers: vec![data], ..Default::default() }
}

impl World {
    pub(super) fn set_group(&mut self, config: &GroupConfig) {
        let body = config.encode();
        assert_eq!(self.request(Request::Group(Group::Update { config: Body(&body) })), Some(Reply::Done));
    }

    fn saved_groups(&self) -> GroupTable {
        GroupTable::decode(self.broker.log.store().table(Table::SubscriptionGroups).expect("saved")).expect("readable")
    }
}

#[test]
fn an_invalid_retry_policy_is_stored_with_a_warning_and_acts_as_the_default() {
    let mut world = World::plain();
    world.set_group(&GroupConfig::new("G"));
    // The second text is the first one as a Java tool writes it back.
    let policies = [
        r#"{"type":"EXPONENTIAL","exponentialRetryPolicy":{"multiplier":0}}"#,
        r#"{"exponentialRetryPolicy":{"initial":5000,"max":7200000,"multiplier":0},"type":"EXPONENTIAL"}"#,
    ];
    for policy in policies {
        let config = GroupConfig { retry_policy: policy.into(), orderly: true, ..GroupConfig::new("G") };
        world.set_group(&config);
        assert!(world.saved_groups().groups.contains(&config));
        assert_eq!(world.broker.group("G"), Some(GroupView { orderly: true, ..GroupView::default() }));
    }
    let is_warning = |event: &&ServerEvent| matches!(event, ServerEvent::InvalidRetryPolicy { .. });
    assert_eq!(world.events.iter().filter(is_warning).count(), policies.len());
}

#[test]
fn group_is_auto_created_persisted_updated_and_deleted() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    world.expect_pull(Request::Pull(pull("T", 0)));
    let saved = world.saved_groups();
    assert!(saved.groups.contains(&GroupConfig::new("G")), "created by the pull");
    assert!(saved.groups.contains(&GroupConfig::new("CID_RMQ_SYS_TRANS")), "system group exists");

    let config = GroupConfig { retry_max: 3, retry_queues: 2, ..GroupConfig::new("G") };
    world.set_group(&config);
    assert_eq!(world.saved_groups().version.counter, saved.version.counter + 1);
    let response = world.request(Request::Group(Group::Config { group: "G" }));
    assert_eq!(response, Some(Reply::Body(config.encode())));
    let Some(Reply::Body(all)) = world.request(Request::Group(Group::Configs)) else { panic!("no table") };
    assert_eq!(GroupTable::decode(&all), Ok(world.saved_groups()));

    world.request(Request::UpdateOffset {
        group: "G",
        queue: QueueRef { topic: "T", queue_id: 0 },
        offset: 1,
        last_read: None,
    });
    assert_eq!(world.request(Request::Group(Group::Delete { group: "G", clean_offset: true })), Some(Reply::Done));
    assert!(!world.saved_groups().groups.iter().any(|group| group.name == "G"));
    assert_eq!(world.broker.tables.offsets.get("G", "T", 0), None);

    let mut tables = SavedTables::default();
    tables
        .read(Table::SubscriptionGroups, world.broker.log.store().table(Table::SubscriptionGroups).expect("saved"))
        .unwrap();
    let recovered = RecoveredStore::empty(1 << 20, false);
    let restarted = Broker::new(BrokerConfig::default(), MemoryStore::new(1 << 30), recovered, tables, 7, world.now);
    assert_eq!(restarted.tables.groups.table(), world.broker.tables.groups.table());
}

#[test]
fn group_list_update_is_all_or_nothing() {
    let mut world = World::plain();
    let list = |names: [&str; 2]| {
        let [first, second] = names.map(|name| String::from_utf8(GroupConfig::new(name).encode()).unwrap());
        format!("{{\"groupConfigList\":[{first},{second}]}}")
    };
    let bad = list(["A", "a b"]);
    let refusal = world.expect_refusal(Request::Group(Group::UpdateList { configs: Body(bad.as_bytes()) }));
    assert_eq!(refusal.code, Code::INVALID_PARAMETER);
    assert!(world.broker.tables.groups.get("A").is_none());
    let good = list(["A", "B"]);
    let response = world.request(Request::Group(Group::UpdateList { configs: Body(good.as_bytes()) }));
    assert_eq!(response, Some(Reply::Done));
    assert!(world.broker.tables.groups.get("B").is_some());
    for body in ["{\"groupName\":\"\"}", "{\"groupName\":\"A\",\"retryQueueNums\":-1}", "[", "{\"groupName\":\"..\"}"] {
        world.expect_refusal(Request::Group(Group::Update { config: Body(body.as_bytes()) }));
    }
}

#[test]
fn group_and_topic_limits_are_enforced_and_named() {
    // This test covers guarantees SEC-8 and SEC-10.
    let config = BrokerConfig { max_groups: 9, max_topics: 7, ..BrokerConfig::default() };
    let mut world = World::new(config);
    world.send_ok("T", "a", b"1");
    for (group, within_limit) in [("A", true), ("B", false)] {
        let response = world.request(Request::Pull(PullMessage { group, ..pull("T", 0) }));
        match response {
            Some(Reply::Pulled(_)) => assert!(within_limit),
            Some(Reply::Refused(refusal)) => {
                assert!(!within_limit && refusal.remark.contains("maxGroups"), "{refusal:?}");
            }
            other => panic!("{other:?}"),
        }
    }
    assert!(matches!(
        world.request(Request::Heartbeat(consumer_heartbeat("c", "A", vec![]))),
        Some(Reply::HeartbeatDone { .. })
    ));
    let topics = world.broker.tables.topics.len();
    assert_eq!(topics, 6, "four system topics, T, and the retry topic");
    world.send_ok("U", "a", b"1");
    let refusal = world.expect_refusal(Request::Send(message("V", "", b"1")));
    assert!(refusal.remark.contains("maxTopics"), "{}", refusal.remark);
    world.send_ok("U", "a", b"2");
    let config = topics::plain_config("V", 2, topics::READ | topics::WRITE);
    assert!(world.expect_refusal(Request::UpdateTopic { config }).remark.contains("maxTopics"));
}

#[test]
fn broker_group_and_topic_can_each_forbid_pull() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    world.expect_pull(Request::Pull(pull("T", 0)));
    let forbid = |readable| Request::Group(Group::Forbidden { group: "G", topic: "T", readable });
    let Some(Reply::Body(body)) = world.request(forbid(Some(false))) else { panic!("no response") };
    assert_eq!(body, b"{\"group\":\"G\",\"readable\":false,\"topic\":\"T\"}");
    let refusal = world.expect_refusal(Request::Pull(pull("T", 0)));
    assert_eq!(refusal.code, Code::NO_PERMISSION, "{}", refusal.remark);
    assert_eq!(world.saved_groups().forbidden, [("G".into(), "T".into(), 4)]);
    world.request(forbid(Some(true)));
    world.expect_pull(Request::Pull(pull("T", 0)));

    world.set_group(&GroupConfig { consume_enable: false, ..GroupConfig::new("G") });
    assert_eq!(world.expect_refusal(Request::Pull(pull("T", 0))).code, Code::NO_PERMISSION);

    // A group with broadcasting disabled.
    world.set_group(&GroupConfig { broadcast_enable: false, ..GroupConfig::new("G") });
    let subscription = Subscription { topic: "T".into(), expression: "*".into(), version: 1, ..Default::default() };
    let mut broadcast = consumer_heartbeat("c", "G", vec![subscription]);
    broadcast.consumers[0].message_model = "BROADCASTING".into();
    world.request(Request::Heartbeat(broadcast));
    let by_heartbeat = PullMessage { sys_flag: 0, sub_version: 1, ..pull("T", 0) };
    assert_eq!(world.expect_refusal(Request::Pull(by_heartbeat)).code, Code::NO_PERMISSION);
    world.set_group(&GroupConfig::new("G"));
    world.expect_pull(Request::Pull(by_heartbeat));

    let refusal_code = |config| World::new(config).expect_refusal(Request::Pull(pull("T", 0))).code;
    assert_eq!(
        refusal_code(BrokerConfig { permission: topics::WRITE, ..BrokerConfig::default() }),
        Code::NO_PERMISSION
    );
    let strict = BrokerConfig { auto_create_group: false, ..BrokerConfig::default() };
    assert_eq!(refusal_code(strict), Code::SUBSCRIPTION_GROUP_NOT_EXIST);
    let lite = PullMessage { sys_flag: pull_flag::SUBSCRIPTION | pull_flag::LITE, ..pull("T", 0) };
    let mut world = World::new(BrokerConfig { lite_pull: false, ..BrokerConfig::default() });
    assert_eq!(world.expect_refusal(Request::Pull(lite)).code, Code::NO_PERMISSION);
}

#[test]
fn queue_count_changes_lose_no_messages() {
    let mut world = World::plain();
    let set = |world: &mut World, read_queues, write_queues| {
        let config =
            TopicConfig { read_queues, write_queues, ..topics::plain_config("T", 1, topics::READ | topics::WRITE) };
        assert_eq!(world.request(Request::UpdateTopic { config }), Some(Reply::Done));
    };
    let to = |queue_id| SendMessage { queue_id, ..message("T", "", b"1") };
    set(&mut world, 4, 4);
    assert!(matches!(world.request(Request::Send(to(3))), Some(Reply::Sent(_))));
    // Reduce the write queues from 4 to 2. The broker no longer selects queues 2 and 3 for sends. They stay readable,
    // and they still accept sends from clients that have an old route.
    set(&mut world, 4, 2);
    for _ in 0..8 {
        let Some(Reply::Sent(sent)) = world.request(Request::Send(to(-1))) else { panic!("not stored") };
        assert!(sent.queue_id < 2);
    }
    assert!(matches!(world.request(Request::Send(to(3))), Some(Reply::Sent(_))));
    assert_eq!(world.expect_pull(Request::Pull(PullMessage { queue_id: 3, ..pull("T", 0) })).slices.len(), 2);
    let queue = QueueRef { topic: "T", queue_id: 3 };
    world.request(Request::UpdateOffset { group: "G", queue, offset: 2, last_read: None });
    set(&mut world, 2, 2);
    assert_eq!(world.expect_refusal(Request::Send(to(3))).code, Code::INVALID_PARAMETER);
    let removed = PullMessage { queue_id: 3, ..pull("T", 0) };
    assert_eq!(world.expect_refusal(Request::Pull(removed)).code, Code::INVALID_PARAMETER);
    // To add queues, raise the write queue count first and the read queue count second.
    set(&mut world, 2, 4);
    assert!(matches!(world.request(Request::Send(to(3))), Some(Reply::Sent(_))));
    assert_eq!(world.expect_refusal(Request::Pull(removed)).code, Code::INVALID_PARAMETER);
    set(&mut world, 4, 4);
    assert_eq!(world.expect_pull(Request::Pull(removed)).slices.len(), 3, "nothing was lost");
}

#[test]
fn request_over_quota_is_refused_with_retry_delay() {
    // SEC-10: one overloaded client or topic does not affect the others.
    let quota = skylark_core::config::Quota { messages: 2, bytes: 0 };
    let mut world = World::new(BrokerConfig { client_quota: quota, ..BrokerConfig::default() });
    for _ in 0..3 {
        world.send_ok("T", "a", b"1");
    }
    let refusal = world.expect_refusal(Request::Send(message("T", "", b"1")));
    assert_eq!(refusal.code, Code::SYSTEM_BUSY);
    assert!(refusal.remark.contains("retry after 501 ms"), "{}", refusal.remark);
    assert_eq!(world.expect_pull(Request::Pull(pull("T", 0))).slices.len(), 3);
    assert_eq!(world.expect_refusal(Request::Pull(pull("T", 0))).code, Code::FLOW_CONTROL);
    world.advance(501);
    world.send_ok("T", "a", b"1");
    world.expect_pull(Request::Pull(pull("T", 4)));

    let mut world = World::new(BrokerConfig { topic_quota: quota, ..BrokerConfig::default() });
    for _ in 0..3 {
        world.send_ok("T", "a", b"1");
    }
    assert!(world.expect_refusal(Request::Send(message("T", "", b"1"))).remark.contains("topicMessagesPerSecond"));
    world.send_ok("U", "a", b"1");
}

#[test]
fn subscriptions_may_be_omitted_only_when_broker_has_them() {
    let mut world = World::plain();
    let without_subscriptions = Heartbeat { fingerprint: 7, without_sub: true, ..consumer_heartbeat("c", "G", vec![]) };
    let needs_full =
        |world: &mut World, heartbeat: &Heartbeat| match world.request(Request::Heartbeat(heartbeat.clone())) {
            Some(Reply::HeartbeatDone { sub_changed }) => sub_changed,
            other => panic!("{other:?}"),
        };
    assert!(needs_full(&mut world, &without_subscriptions));
    let subscription = Subscription { topic: "T".into(), expression: "*".into(), version: 1, ..Default::default() };
    let full = Heartbeat { fingerprint: 7, ..consumer_heartbeat("c", "G", vec![subscription]) };
    assert!(!needs_full(&mut world, &full));
    assert!(!needs_full(&mut world, &without_subscriptions));
    // A Java client resends its subscriptions only if their hash (the fingerprint) changes, and that hash does not
    // cover the subscription version. If a pull carries a newer version, the broker must therefore ask for a heartbeat
    // with the full subscriptions.
    world.send_ok("T", "a", b"1");
    let newer = PullMessage { sys_flag: 0, sub_version: 2, ..pull("T", 0) };
    assert_eq!(world.expect_refusal(Request::Pull(newer)).code, Code::SUBSCRIPTION_NOT_LATEST);
    assert!(needs_full(&mut world, &without_subscriptions));
}

#[test]
fn tag_pull_with_newer_subscription_is_served_unfiltered() {
    let mut world = World::plain();
    let tagged = Subscription {
        topic: "T".into(),
        expression: "A".into(),
        tags: vec!["A".into()],
        version: 1,
        ..Default::default()
    };
    world.request(Request::Heartbeat(consumer_heartbeat("c", "G", vec![tagged])));
    let tag = properties::encode([("TAGS", "B")]);
    assert!(matches!(world.request(Request::Send(message("T", &tag, b"1"))), Some(Reply::Sent(_))));
    let current = PullMessage { sys_flag: 0, sub_version: 1, expression_type: Some("TAG"), ..pull("T", 0) };
    assert_eq!(world.expect_pull(Request::Pull(current)).slices.len(), 0);
    // This pull claims a newer subscription version than the broker knows. That version may include tag B, so the
    // broker must not filter the message out.
    let newer = PullMessage { sub_version: 2, ..current };
    assert_eq!(world.expect_pull(Request::Pull(newer)).slices.len(), 1);
    let sql = PullMessage { expression_type: Some("SQL92"), ..newer };
    assert_eq!(world.expect_refusal(Request::Pull(sql)).code, Code::SUBSCRIPTION_NOT_LATEST);
    // A Java consumer commits past the message that it dropped once a pull finds nothing, so only that pull ends early.
    let waiting = PullMessage { sys_flag: pull_flag::SUSPEND, suspend_ms: 15_000, offset: 1, ..current };
    for expected in [Some(Code::PULL_NOT_FOUND), None] {
        assert_eq!(world.request(Request::Pull(waiting)), None);
        world.advance(1000);
        let reply = world.replies.pop_front();
        assert_eq!(
            reply.map(|(_, reply)| if let Reply::Pulled(pulled) = reply { pulled.code } else { panic!() }),
            expected
        );
    }
}

fn sql_pull(topic: &str, offset: i64) -> PullMessage<'_> {
    PullMessage { subscription: Some("a > 1 AND b IS NOT NULL"), expression_type: Some("SQL92"), ..pull(topic, offset) }
}

fn store_with_property(world: &mut World, a: &str, body: &[u8]) {
    let text = properties::encode([("a", a), ("b", "x")]);
    assert!(matches!(world.request(Request::Send(message("T", &text, body))), Some(Reply::Sent(_))));
}

#[test]
fn sql92_pull_returns_matching_messages() {
    let mut world = World::plain();
    for (a, body) in [("1", b"1"), ("2", b"2"), ("x", b"3"), ("10", b"4"), ("0", b"5")] {
        store_with_property(&mut world, a, body);
    }
    let found = world.expect_pull(Request::Pull(sql_pull("T", 0)));
    assert_eq!((bodies(&found), found.next), (vec![b"2".to_vec(), b"4".to_vec()], 5));
    let none = world.expect_pull(Request::Pull(sql_pull("T", 4)));
    assert_eq!((none.code, none.next), (Code::PULL_RETRY_IMMEDIATELY, 5));

    let invalid = PullMessage { subscription: Some("a >"), ..sql_pull("T", 0) };
    let refusal = world.expect_refusal(Request::Pull(invalid));
    assert_eq!(refusal.code, Code::SUBSCRIPTION_PARSE_FAILED, "{}", refusal.remark);
    let mut off = World::new(BrokerConfig { property_filter: false, ..BrokerConfig::default() });
    store_with_property(&mut off, "2", b"1");
    let refusal = off.expect_refusal(Request::Pull(sql_pull("T", 0)));
    assert!(refusal.remark.contains("enablePropertyFilter"), "{}", refusal.remark);
}

#[test]
fn suspended_sql92_pull_keeps_waiting_after_filtered_message() {
    // DEL-1: a message that fails the filter does not end a suspended pull. The pull still returns the next matching
    // message, or times out at its original deadline.
    let mut world = World::plain();
    store_with_property(&mut world, "0", b"1");
    let held = PullMessage { sys_flag: pull_flag::SUBSCRIPTION | pull_flag::SUSPEND, ..sql_pull("T", 1) };
    assert_eq!(world.request(Request::Pull(held)), None);
    store_with_property(&mut world, "1", b"2");
    assert!(world.replies.is_empty());
    store_with_property(&mut world, "3", b"3");
    let Some((_, Reply::Pulled(woken))) = world.replies.pop_front() else { panic!("not woken") };
    assert_eq!((woken.next, bodies(&woken)), (3, vec![b"3".to_vec()]));

    assert_eq!(world.request(Request::Pull(PullMessage { offset: 3, ..held })), None);
    store_with_property(&mut world, "0", b"4");
    world.advance(15_000);
    let Some((_, Reply::Pulled(timed_out))) = world.replies.pop_front() else { panic!("no response by the deadline") };
    assert_eq!((timed_out.code, timed_out.next), (Code::PULL_NOT_FOUND, 4));
}

#[test]
fn heartbeat_sql92_subscription_is_applied_and_validated() {
    let mut world = World::plain();
    store_with_property(&mut world, "1", b"1");
    store_with_property(&mut world, "2", b"2");
    let subscribe = |world: &mut World, expression: &str, version| {
        let subscription = Subscription {
            topic: "T".into(),
            expression: expression.into(),
            expression_type: "SQL92".into(),
            version,
            ..Default::default()
        };
        world.request(Request::Heartbeat(consumer_heartbeat("c", "G", vec![subscription])));
    };
    let by_heartbeat = PullMessage { sys_flag: 0, sub_version: 1, ..pull("T", 0) };
    subscribe(&mut world, "a = 2", 1);
    assert_eq!(bodies(&world.expect_pull(Request::Pull(by_heartbeat))), [b"2".to_vec()]);
    subscribe(&mut world, "a = 1", 2);
    assert_eq!(bodies(&world.expect_pull(Request::Pull(by_heartbeat))), [b"1".to_vec()]);
    subscribe(&mut world, "a = ", 3);
    assert_eq!(world.expect_refusal(Request::Pull(by_heartbeat)).code, Code::SUBSCRIPTION_PARSE_FAILED);

    let check = |world: &mut World, kind: &str, expression: &str| {
        let body = format!(
            "{{\"clientId\":\"c\",\"group\":\"G\",\"subscriptionData\":{{\"expressionType\":\"{kind}\",\"subString\":\"{expression}\",\"topic\":\"T\"}}}}"
        );
        world.request(Request::Group(Group::CheckClient { check: Body(body.as_bytes()) }))
    };
    assert_eq!(check(&mut world, "SQL92", "a = 1"), Some(Reply::Done));
    assert_eq!(check(&mut world, "TAG", "a || b"), Some(Reply::Done));
    let Some(Reply::Refused(refusal)) = check(&mut world, "SQL92", "a = ") else { panic!("not refused") };
    assert_eq!(refusal.code, Code::SUBSCRIPTION_PARSE_FAILED);
}

#[test]
fn topic_size_limit_is_enforced() {
    // This test covers guarantee SEC-10.
    let mut world = World::new(BrokerConfig { max_topic_bytes: 1000, ..BrokerConfig::default() });
    let mut body = vec![1; 600];
    world.send_ok("T", "a", &body);
    world.send_ok("T", "a", &body);
    let refusal = world.expect_refusal(Request::Send(message("T", "", b"1")));
    assert_eq!(refusal.code, Code::SYSTEM_BUSY);
    assert!(refusal.remark.contains("topicStoredBytes"), "{}", refusal.remark);
    world.send_ok("U", "a", b"1");
    let text = super::metrics::scrape(&mut world.broker, world.now);
    let size_of = |topic: &str| {
        let start = format!("skylark_topic_size_bytes{{{},topic=\"{topic}\"}} ", super::metrics::COMMON);
        text.lines().find_map(|line| line.strip_prefix(&start)?.parse::<usize>().ok())
    };
    assert!(size_of("T").is_some_and(|size| (1200..2000).contains(&size)) && size_of("U").is_some(), "{text}");
    world.request(Request::Admin(skylark_core::wire::request::Admin::DeleteTopic { topic: "T" }));
    body.truncate(10);
    world.send_ok("T", "a", &body);
}
