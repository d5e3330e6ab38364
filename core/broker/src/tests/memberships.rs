//! Tests of consumer group heartbeats: invalid group names, broadcasting groups and subscription conflicts.

use super::consumer_groups::consumer_heartbeat;
use super::*;

fn subscription(topic: &str, expression: &str) -> Subscription {
    let tags = expression.split("||").map(str::trim).filter(|tag| *tag != "*").map(Into::into).collect();
    Subscription { topic: topic.into(), expression: expression.into(), tags, version: 1, ..Default::default() }
}

impl World {
    fn send_heartbeat(&mut self, conn: u64, heartbeat: Heartbeat) {
        let reply = self.request_on(ConnId(conn), Request::Heartbeat(heartbeat));
        assert!(matches!(reply, Some(Reply::HeartbeatDone { .. })));
    }

    fn take_conflicts(&mut self) -> Vec<ServerEvent> {
        let events = core::mem::take(&mut self.events);
        events.into_iter().filter(|event| matches!(event, ServerEvent::SubscriptionConflict { .. })).collect()
    }
}

#[test]
fn overlong_group_name_is_refused_without_affecting_other_groups() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    let long = "g".repeat(248);
    let longer = "g".repeat(249);
    for _ in 0..2 {
        let mut heartbeat = consumer_heartbeat("c", &longer, vec![subscription("T", "*")]);
        for group in ["G", &long] {
            heartbeat.consumers.extend(consumer_heartbeat("c", group, vec![subscription("T", "*")]).consumers);
        }
        world.send_heartbeat(1, heartbeat);
    }
    for group in ["G", &long] {
        let by_heartbeat = PullMessage { group, sys_flag: 0, sub_version: 1, ..pull("T", 0) };
        assert_eq!(world.expect_pull(Request::Pull(by_heartbeat)).slices.len(), 1, "{group}");
        assert!(matches!(world.request(Request::ConsumerList { group }), Some(Reply::Body(_))), "{group}");
    }
    assert!(world.broker.tables.topics.get(&format!("%RETRY%{long}")).is_some());
    let reason = "the consumer group name is longer than 248 bytes";
    for request in
        [Request::ConsumerList { group: &longer }, Request::Pull(PullMessage { group: &longer, ..pull("T", 0) })]
    {
        assert_eq!(world.expect_refusal(request).remark, reason);
    }
    let refusals = world.events.iter().filter(|event| matches!(event, ServerEvent::GroupRefused { .. }));
    assert_eq!(
        refusals.collect::<Vec<_>>(),
        [&ServerEvent::GroupRefused { client: "c".into(), reason: reason.into() }]
    );
}

#[test]
fn broadcasting_group_creates_no_retry_topic() {
    let mut world = World::plain();
    let mut heartbeat = consumer_heartbeat("c", "G", vec![subscription("T", "*")]);
    heartbeat.consumers[0].message_model = "BROADCASTING".into();
    world.send_heartbeat(1, heartbeat);
    assert!(world.broker.tables.topics.get("%RETRY%G").is_none());
}

#[test]
fn subscription_conflict_is_reported_once() {
    let mut world = World::plain();
    world.send_heartbeat(
        1,
        consumer_heartbeat("one", "G", vec![subscription("T", "a || b"), subscription("%RETRY%G", "*")]),
    );
    world.send_heartbeat(
        2,
        consumer_heartbeat("two", "G", vec![subscription("T", "b||a"), subscription("%RETRY%G", "*")]),
    );
    assert!(world.take_conflicts().is_empty(), "the subscriptions are equivalent");
    for _ in 0..3 {
        world.send_heartbeat(2, consumer_heartbeat("two", "G", vec![subscription("T", "a")]));
    }
    let conflict = |subscriptions: [&str; 2]| ServerEvent::SubscriptionConflict {
        group: "G".into(),
        members: ["one".into(), "two".into()],
        subscriptions: subscriptions.map(Into::into),
    };
    assert_eq!(world.take_conflicts(), [conflict(["T: a || b", "T: a"])]);
    let connections = Request::Admin(skylark_core::wire::request::Admin::ConsumerConnections { group: "G" });
    let Some(Reply::Body(body)) = world.request(connections) else { panic!("expected the consumer connections") };
    let body = alloc::string::String::from_utf8(body).expect("valid UTF-8");
    let expected = r#""disagreement":{"members":["one","two"],"subscriptions":["T: a || b","T: a"]}"#;
    assert!(body.contains(expected), "{body}");

    let mut world = World::plain();
    let pulling =
        |id, topic, tags| consumer_heartbeat(id, "G", vec![subscription(topic, tags), subscription("%RETRY%G", "*")]);
    world.send_heartbeat(1, pulling("one", "T", "*"));
    world.send_heartbeat(2, consumer_heartbeat("two", "G", vec![subscription("U", "*")]));
    assert!(world.take_conflicts().is_empty(), "a member that pops another topic is independent");
    world.send_heartbeat(2, pulling("two", "U", "*"));
    assert_eq!(world.take_conflicts(), [conflict(["T: *", "U: *"])], "Apache's clients would get each other's retries");
    // The same client id appears on a second connection with another subscription. A client does not conflict with
    // itself.
    let mut world = World::plain();
    world.send_heartbeat(1, pulling("one", "T", "*"));
    world.send_heartbeat(2, pulling("one", "T", "a"));
    assert!(world.take_conflicts().is_empty());
}
