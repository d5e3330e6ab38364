//! Tests the client's lite topic readers and lite groups against real brokers.

use std::sync::Arc;

use skylark_client_core::{
    ConsumerId, Event, Message, OutgoingMessage, Received, RetryPolicy, SendOptions, Source, StartFrom,
    SubscribeOptions,
};
use skylark_core::auth::{AuthConfig, Principal, Subject, TokenConfig, token_secret};
use skylark_core::config::BrokerConfig;
use skylark_core::machine::Machine;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Auth, Body, Group, Request};
use skylark_core::wire::types::TopicConfig;
use skylark_test_cluster::{TEST, World};

use crate::{raft, replication};

/// A consumer and the node of its client.
#[derive(Clone, Copy)]
struct Member(usize, ConsumerId);

/// Starts a NameServer (node 0), a broker (node 1) with the parent topic `T`, and a producer (node 2).
fn cluster() -> World {
    cluster_with(|_| {})
}

fn cluster_with(edit: impl FnOnce(&mut BrokerConfig)) -> World {
    let mut world = World::new();
    let names = [world.namesrv()];
    let broker = world.broker(&names, edit);
    world.as_broker(broker).handle_authenticated(TEST, &Principal::Operator);
    world.run(1_000);
    let attributes = vec![("message.type".into(), "LITE".into())];
    let config = TopicConfig { name: "T".into(), read_queues: 4, write_queues: 4, attributes, ..replication::topic() };
    world.request(broker, Request::UpdateTopic { config });
    world.run(1_000);
    assert_eq!(world.response(), Some(Reply::Done));
    world.client(&names);
    world
}

/// Sends messages whose lite topic is the first letter of the body, and whose tag is the body.
fn send(world: &mut World, bodies: &[&str]) {
    let now = world.now;
    for body in bodies {
        world.as_client(2).send(now, "P", message(body), &SendOptions::default()).expect("accepted");
    }
    world.run(200);
}

fn message(body: &str) -> OutgoingMessage {
    OutgoingMessage::new("T", body).lite(&body[..1]).tag(body)
}

fn subscribe(world: &mut World, client: usize, options: SubscribeOptions, source: Source) -> Member {
    let now = world.now;
    let consumer = world.as_client(client).subscribe_to(now, "G", "T", options, source).expect("subscribed");
    world.run(200);
    Member(client, consumer)
}

fn read(world: &mut World, client: usize, name: &str, (from, offset): (StartFrom, Option<u64>), tags: &str) -> Member {
    let options = SubscribeOptions { broadcast: true, from, tags: tags.into(), ..SubscribeOptions::default() };
    subscribe(world, client, options, Source::Lite { name: name.into(), offset: offset.map(Into::into) })
}

fn join(world: &mut World, names: &[&str]) -> Member {
    let client = world.client(&[0]);
    subscribe(world, client, SubscribeOptions::default(), Source::LiteGroup(owned(names)))
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Sets attributes of the lite group `G`.
fn configure_group(world: &mut World, attribute: &str) {
    let json = format!(r#"{{"groupName":"G","attributes":{{"+lite.bind.topic":"T",{attribute}}}}}"#);
    let config = Body(json.as_bytes());
    world.request(1, Request::Group(Group::Update { config }));
    world.run(200);
    assert_eq!(world.response(), Some(Reply::Done));
}

impl Member {
    /// Returns the messages that were delivered since the last call.
    fn take(self, world: &mut World) -> Vec<Message> {
        let mut messages = Vec::new();
        world.events.retain(|(client, event)| match event {
            Event::Messages { consumer, batch, .. } if (*client, *consumer) == (self.0, self.1) => {
                messages.extend(batch.iter().map(Received::to_message));
                false
            }
            _ => true,
        });
        messages
    }

    fn ack(self, world: &mut World, message: &Message) {
        let now = world.now;
        world.as_client(self.0).ack(now, self.1, &message.queue, message.offset);
        world.run(200);
    }

    /// Acks messages until no more arrive. Returns each as `body@offset`.
    fn drain(self, world: &mut World) -> Vec<String> {
        let mut all = Vec::new();
        loop {
            let messages = self.take(world);
            if messages.is_empty() {
                return all;
            }
            for message in messages {
                assert_eq!((&*message.topic, message.lite_offset()), ("T", Some(message.offset)));
                all.push(format!("{}@{}", message.text().expect("text"), message.offset));
                self.ack(world, &message);
            }
        }
    }

    /// Returns the only message that was delivered since the last call, and checks its body and retry count.
    fn expect(self, world: &mut World, body: &str, retries: i32) -> Message {
        let mut messages = self.take(world);
        let found: Vec<_> = messages.iter().map(|message| (message.text(), message.reconsume_times)).collect();
        assert_eq!(found, [(Some(body), retries)]);
        messages.remove(0)
    }
}

#[test]
fn readers_on_one_client_start_at_their_own_positions() {
    let mut world = cluster();
    send(&mut world, &["a0", "b0", "a1"]);
    let now = world.now;
    world
        .as_client(2)
        .send_batch(now, "P", &[message("a2"), message("a3")], &SendOptions::default())
        .expect("accepted");
    let client = world.client(&[0]);
    let cases = [
        ("a", (StartFrom::First, None), "*", &["a0@0", "a1@1", "a2@2", "a3@3", "a4@4"][..]),
        ("a", (StartFrom::Last, None), "*", &["a4@4"]),
        ("a", (StartFrom::Time(now.wall), None), "*", &["a2@2", "a3@3", "a4@4"]),
        ("a", (StartFrom::Last, Some(3)), "*", &["a3@3", "a4@4"]),
        ("a", (StartFrom::First, None), "a1 || a4", &["a1@1", "a4@4"]),
        ("b", (StartFrom::First, None), "*", &["b0@0"]),
        ("c", (StartFrom::Last, None), "*", &["c0@0"]),
    ];
    let readers = cases.map(|(name, start, tags, _)| read(&mut world, client, name, start, tags));
    send(&mut world, &["a4", "c0"]);
    for (reader, (.., expected)) in readers.into_iter().zip(cases) {
        assert_eq!(reader.drain(&mut world), expected);
    }
    assert!(!world.events.iter().any(|(_, event)| matches!(event, Event::Gap { .. } | Event::ConsumerError { .. })));
}

#[test]
fn lite_topic_is_written_and_read_in_order_through_a_raft_failover() {
    let mut world = World::new();
    let members = raft::start_group(&mut world, 3);
    world.run(5_000);
    let (leader, _) = raft::send(&mut world, &members, b"creates the topic").expect("a leader is elected");
    world.run(1_000);
    let producer = world.client_with(&[0], |config| config.send_timeout = 20_000);
    let client = world.client(&[0]);
    let reader = read(&mut world, client, "a", (StartFrom::First, None), "*");
    for n in 0..40 {
        if n == 20 {
            world.kill(leader);
        }
        let now = world.now;
        world.as_client(producer).send(now, "P", message(&format!("a{n}")), &SendOptions::default()).expect("accepted");
        world.run(100);
    }
    world.run(20_000);
    assert_eq!(crate::sent(&world).len(), 40);
    assert_eq!(reader.drain(&mut world), (0..40).map(|n| format!("a{n}@{n}")).collect::<Vec<_>>());
}

fn add_parent(world: &mut World, broker: usize) {
    world.request(broker, Request::UpdateTopic { config: TopicConfig { name: "T".into(), ..replication::topic() } });
    world.run(1_000);
}

/// ORD-5
#[test]
fn a_broker_with_an_earlier_name_does_not_move_lite_topics() {
    let mut world = cluster_with(|config| config.name = "home".into());
    send(&mut world, &["a0"]);
    let earlier = world.broker(&[0], |config| config.name = "a".into());
    // A tool copies the topic with its attributes, and a client that ignores the home sends to the copy.
    let config = world.as_broker(1).topic_config("T").expect("the parent").clone();
    world.request(earlier, Request::UpdateTopic { config });
    let stray = skylark_core::testing::message("T", "__LITE_TOPIC\u{1}a\u{2}", b"stray");
    assert!(matches!(world.request(earlier, Request::Send(stray)), Some(Reply::Sent(_))));
    world.run(35_000);
    send(&mut world, &["a1"]);

    // A running client keeps the home while a NameServer without a data directory does not know it.
    world.isolate(1, &[0]);
    world.kill(0);
    world.restart_namesrv(0);
    world.run(45_000);
    send(&mut world, &["ax"]);
    world.run(10_000);
    assert!(world.events.iter().any(|(_, event)| matches!(event, Event::Sent { result: Err(_), .. })));

    world.blocked.clear();
    world.run(15_000);
    let client = world.client(&[0]);
    let reader = read(&mut world, client, "a", (StartFrom::First, None), "*");
    assert_eq!(reader.drain(&mut world), ["a0@0", "a1@1"]);
}

#[test]
fn a_reader_follows_the_route_until_the_home_is_recorded() {
    let mut world = cluster_with(|config| config.name = "z".into());
    let client = world.client(&[0]);
    let starts = [(StartFrom::First, None), (StartFrom::Last, None), (StartFrom::Last, Some(0))];
    let readers = starts.map(|start| read(&mut world, client, "a", start, "*"));
    let earlier = world.broker(&[0], |config| config.name = "a".into());
    add_parent(&mut world, earlier);
    send(&mut world, &["a0"]);
    world.run(35_000);
    assert_eq!(readers.map(|reader| reader.drain(&mut world)), [["a0@0"]; 3]);
}

/// ORD-5
#[test]
fn clients_that_start_during_an_outage_wait_for_the_broker_of_a_lite_topic() {
    for (other_name, has_parent) in [("a", false), ("a", true), ("z", false), ("z", true)] {
        let mut world = cluster_with(|config| config.name = "home".into());
        let other = world.broker(&[0], |config| config.name = other_name.into());
        send(&mut world, &["a0"]);
        if has_parent {
            add_parent(&mut world, other);
        }
        world.isolate(1, &[0]);
        world.run(1_000);
        let producer = world.client_with(&[0], |config| config.send_timeout = 60_000);
        let client = world.client(&[0]);
        let now = world.now;
        world.as_client(producer).send(now, "P", message("a1"), &SendOptions::default()).expect("accepted");
        let reader = read(&mut world, client, "a", (StartFrom::First, None), "*");
        world.run(5_000);
        assert_eq!(crate::sent(&world).len(), 1);
        world.blocked.clear();
        world.run(60_000);
        assert_eq!(reader.drain(&mut world), ["a0@0", "a1@1"]);
    }
}

#[test]
fn lite_group_is_ordered_per_lite_topic_and_concurrent_across_them() {
    let mut world = cluster();
    let backlog: Vec<String> = (0..40).map(|n| format!("a{n}")).collect();
    send(&mut world, &backlog.iter().map(String::as_str).collect::<Vec<_>>());
    let member = join(&mut world, &["a", "b"]);
    let held = member.expect(&mut world, "a0", 0);
    send(&mut world, &["b0", "c0", "b1"]);
    assert_eq!(member.drain(&mut world), ["b0@0", "b1@1"]);
    world.run(400_000);
    assert_eq!(member.take(&mut world), [], "the client keeps the held messages invisible");
    member.ack(&mut world, &held);
    assert_eq!(member.drain(&mut world), (1..40).map(|n| format!("a{n}@{n}")).collect::<Vec<_>>());

    let now = world.now;
    world.as_client(member.0).set_lite_topics(now, member.1, owned(&["c"])).expect("valid names");
    send(&mut world, &["b2", "c1"]);
    assert_eq!(member.drain(&mut world), ["c0@0", "c1@1"]);
}

#[test]
fn failed_lite_message_blocks_its_lite_topic_until_it_is_dead_lettered() {
    let mut world = cluster();
    send(&mut world, &["a0", "a1"]);
    let member = join(&mut world, &["a"]);
    let first = member.expect(&mut world, "a0", 0);
    let now = world.now;
    world.as_client(member.0).suspend(now, member.1, &first.queue, first.offset, 5_000);
    for retries in 0..2 {
        world.run(4_500);
        assert_eq!(member.take(&mut world), []);
        world.run(1_500);
        let again = member.expect(&mut world, "a0", retries);
        let now = world.now;
        let policy = RetryPolicy { delay: Some(5_000), retries: Some(1) };
        world.as_client(member.0).nack_with(now, member.1, &again.queue, again.offset, policy, "");
    }
    world.run(200);
    member.expect(&mut world, "a1", 0);
    assert_eq!(replication::read(&mut world, 1, "%DLQ%G"), [b"a0"]);
}

#[test]
fn lite_group_continues_after_a_reconnect_and_hands_over_on_close() {
    let mut world = cluster();
    let member = join(&mut world, &["a"]);
    send(&mut world, &["a0", "a1", "a2"]);
    member.expect(&mut world, "a0", 0);
    world.isolate(member.0, &[1]);
    world.blocked.clear();
    world.run(3_000);
    assert!(world.events.iter().any(|(_, event)| matches!(event, Event::QueueLost { .. })));
    let again = member.take(&mut world);
    assert_eq!(again.iter().map(Message::text).collect::<Vec<_>>(), [Some("a0")]);
    member.ack(&mut world, &again[0]);
    member.expect(&mut world, "a1", 0);

    let successor = join(&mut world, &["a"]);
    let now = world.now;
    world.as_client(member.0).unsubscribe(now, member.1);
    world.run(1_000);
    assert!(world.events.contains(&(member.0, Event::Unsubscribed { consumer: member.1 })));
    assert_eq!(successor.drain(&mut world), ["a1@1", "a2@2"]);
}

#[test]
fn exclusive_group_tells_the_previous_subscriber_of_a_takeover() {
    let mut world = cluster();
    configure_group(&mut world, r#""+lite.sub.model":"Exclusive""#);
    let old = join(&mut world, &["a", "b"]);
    let new = join(&mut world, &["a"]);
    world.run(100_000);
    let notices: Vec<_> =
        world.events.iter().filter(|(_, event)| matches!(event, Event::LiteUnsubscribed { .. })).collect();
    assert_eq!(notices, [&(old.0, Event::LiteUnsubscribed { consumer: old.1, name: "a".into() })]);
    assert_eq!(world.as_client(old.0).lite_topics(old.1), ["b"]);
    send(&mut world, &["a0", "b0"]);
    assert_eq!((old.drain(&mut world), new.drain(&mut world)), (owned(&["b0@0"]), owned(&["a0@0"])));
}

#[test]
fn wildcard_group_receives_every_lite_topic() {
    let mut world = cluster();
    configure_group(&mut world, r#""+lite.sub.wildcard":"true""#);
    send(&mut world, &["a0"]);
    let client = world.client(&[0]);
    let member = subscribe(&mut world, client, SubscribeOptions::default(), Source::LiteWildcard);
    send(&mut world, &["z0"]);
    assert_eq!(member.drain(&mut world), ["a0@0", "z0@0"]);
}

#[test]
fn wildcard_consumer_in_another_group_reports_the_attribute_until_it_is_set() {
    for is_bound in [false, true] {
        let mut world = cluster();
        if is_bound {
            configure_group(&mut world, r#""+lite.sub.model":"Shared""#);
        }
        send(&mut world, &["a0"]);
        let client = world.client(&[0]);
        let member = subscribe(&mut world, client, SubscribeOptions::default(), Source::LiteWildcard);
        let names_attribute = |event: &Event| matches!(event, Event::ConsumerError { error, .. } if error.message.contains("lite.sub.wildcard=true"));
        assert!(world.events.iter().any(|(_, event)| names_attribute(event)), "{:?}", world.events);
        configure_group(&mut world, r#""+lite.sub.wildcard":"true""#);
        world.run(10_000);
        assert_eq!(member.drain(&mut world), ["a0@0"]);
    }
}

#[test]
fn lite_group_member_needs_permission_only_for_the_group_and_its_lite_topics() {
    let subject = Principal::Token(Arc::new(Subject { id: "a".into(), name: "a".into(), ..Subject::default() }));
    for (principal, resource) in [(subject, "Topic:T/${sub}"), (Principal::User("web".into()), "Topic:T/a")] {
        let secret = token_secret(&"s".repeat(32)).expect("a valid secret");
        let tokens = TokenConfig { secret, role: "web".into(), ..TokenConfig::default() };
        let auth = AuthConfig { authentication: true, tokens, ..AuthConfig::default() };
        let mut world = cluster_with(|config| config.auth = auth);
        configure_group(&mut world, r#""+lite.sub.model":"Shared""#);
        let allow = |resource| format!(r#"{{"resource":"{resource}","actions":["Sub"],"decision":"Allow"}}"#);
        let policies = format!(r#"{{"policies":[{{"entries":[{},{}]}}]}}"#, allow("Group:G"), allow(resource));
        world.request(1, Request::Auth(Auth::CreateUser { name: "web", user: Body(br#"{"password":"s3cret"}"#) }));
        world.request(1, Request::Auth(Auth::CreateAcl { subject: "User:web", policies: Body(policies.as_bytes()) }));
        let client = world.client(&[0]);
        world.principals.extend([(2, Principal::Operator), (client, principal)]);
        send(&mut world, &["a0", "b0", "a1"]);

        let member = subscribe(&mut world, client, SubscribeOptions::default(), Source::LiteGroup(owned(&["a"])));
        let first = member.expect(&mut world, "a0", 0);
        // The client renews the held message, dead-letters it, acks the next one and leaves.
        world.run(100_000);
        let now = world.now;
        let policy = RetryPolicy { delay: None, retries: Some(0) };
        world.as_client(client).nack_with(now, member.1, &first.queue, first.offset, policy, "");
        world.run(200);
        assert_eq!(member.drain(&mut world), ["a1@1"]);
        let now = world.now;
        world.as_client(client).unsubscribe(now, member.1);
        world.run(1_000);
        assert!(world.events.contains(&(client, Event::Unsubscribed { consumer: member.1 })));
        assert!(!world.events.iter().any(|(_, event)| matches!(event, Event::ConsumerError { .. })));
    }
}

#[test]
fn consumers_that_run_across_a_restore_get_every_new_message() {
    // This test covers guarantee ORD-1.
    for (new, is_lite) in [&["ax"][..], &["ax", "ay", "az"]].into_iter().flat_map(|new| [(new, true), (new, false)]) {
        let [mut world, mut restored] = [cluster(), cluster()];
        send(&mut restored, &["a0"]);
        send(&mut world, &["a0"]);
        send(&mut world, &["a1", "a2"]);
        let client = world.client(&[0]);
        let source = if is_lite { Source::Lite { name: "a".into(), offset: None } } else { Source::default() };
        let options = SubscribeOptions { broadcast: is_lite, from: StartFrom::First, ..SubscribeOptions::default() };
        let member = subscribe(&mut world, client, options, source);
        world.run(5000);
        let old = member.take(&mut world);
        assert_eq!(old.len(), 3);
        for message in &old {
            member.ack(&mut world, message);
        }

        restored.run(world.now.mono.ms_since(restored.now.mono) - 200);
        send(&mut restored, new);
        restored.isolate(1, &[0, 2]);
        world.kill(1);
        world.nodes[1] = restored.nodes[1].take();
        world.run(60_000);
        let received = member.take(&mut world);
        let mut bodies: Vec<_> = received.iter().filter_map(Message::text).collect();
        bodies.sort_unstable();
        // The second broker has stored a0 since its own start, so it cannot know that the consumer has it.
        assert_eq!(bodies, [&["a0"], new].concat(), "lite: {is_lite}");
        let mut is_replaced = |m: &Message| world.as_client(client).is_replaced(member.1, &m.queue, m);
        assert!(!is_lite || is_replaced(&old[1]), "a late ack must not settle the new message");
        assert!(!received.iter().any(is_replaced));
        assert!(world.events.iter().any(|(_, event)| matches!(event, Event::Gap { .. })));
    }
}

#[test]
fn saved_cursors_and_consumers_without_a_message_get_every_message_after_a_restore() {
    // This test covers guarantee ORD-1. The second broker is older than the positions, so its start reveals nothing,
    // as after a second restart or a failover.
    let [mut world, mut restored] = [cluster(), cluster()];
    send(&mut world, &["a0", "a1"]);
    let client = world.client(&[0]);
    let saved = read(&mut world, client, "a", (StartFrom::First, None), "*").take(&mut world)[0].cursor().to_string();
    let resume = |world: &mut World| {
        let options = SubscribeOptions { broadcast: true, ..SubscribeOptions::default() };
        subscribe(world, client, options, Source::Lite { name: "a".into(), offset: saved.parse().ok() })
    };
    assert_eq!(resume(&mut world).take(&mut world).len(), 1);
    let reader = read(&mut world, client, "a", (StartFrom::Last, None), "*");
    let member = subscribe(&mut world, client, SubscribeOptions::default(), Source::Topic);
    world.run(5000);
    world.kill(1);

    restored.run(world.now.mono.ms_since(restored.now.mono));
    send(&mut restored, &["ax", "ay", "az"]);
    restored.isolate(1, &[0, 2]);
    world.run(restored.now.mono.ms_since(world.now.mono));
    world.nodes[1] = restored.nodes[1].take();
    world.run(60_000);
    assert_eq!([reader, member, resume(&mut world)].map(|consumer| consumer.take(&mut world).len()), [3; 3]);
}

#[test]
fn reader_needs_no_new_pull_for_each_message() {
    let mut world = cluster();
    send(&mut world, &["a0"]);
    let client = world.client(&[0]);
    let reader = read(&mut world, client, "a", (StartFrom::First, None), "*");
    world.frames.clear();
    for body in ["a1", "a2", "a3", "a4"] {
        send(&mut world, &[body]);
    }
    let pulls = world.frames.iter().filter(|frame| **frame == (client, 1, 11)).count();
    assert_eq!((reader.take(&mut world).len(), pulls), (5, 0));
}

#[test]
fn reader_that_a_quota_keeps_behind_reports_it_once() {
    let mut world = cluster_with(|config| {
        config.client_quota.messages = 5;
        config.max_transfer_count = 5;
    });
    for _ in 0..150 {
        send(&mut world, &["a"]);
    }
    let client = world.client(&[0]);
    let reader = read(&mut world, client, "a", (StartFrom::First, None), "*");
    world.run(40_000);
    let reports = world.events.iter().filter_map(|(_, event)| match event {
        Event::ConsumerError { error, .. } => Some(error.message.contains("read quota")),
        Event::ConsumerRecovered { .. } => Some(false),
        _ => None,
    });
    assert_eq!(reports.collect::<Vec<_>>(), [true, false]);
    assert_eq!(reader.take(&mut world).len(), 150);
}
