//! Tests of topic permissions, attributes and creation, and of large sends.

use super::*;
use skylark_core::record::{Record, batch};
use skylark_core::session::{Incoming, Session};
use skylark_core::wire::body::transfer::requested_queues;
use skylark_core::wire::encode;
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::request::{Admin, Body, Group};
use skylark_core::wire::types::TopicConfig;

fn update_topic(perm: i32, attributes: &[(&str, &str)]) -> Request<'static> {
    let attributes = attributes.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    Request::UpdateTopic { config: TopicConfig { attributes, ..topics::plain_config("T", 4, perm) } }
}

const READ_WRITE: i32 = topics::READ | topics::WRITE;

#[test]
fn read_only_topic_refuses_sends_but_receives_delayed_messages() {
    let mut world = World::plain();
    world.request(update_topic(READ_WRITE, &[]));
    let delayed = properties::encode([("DELAY", "1"), ("UNIQ_KEY", "K")]);
    assert!(matches!(world.request(Request::Send(message("T", &delayed, b"waits"))), Some(Reply::Sent(_))));
    assert_eq!(world.request(update_topic(topics::READ, &[])), Some(Reply::Done));
    for (text, batch) in [("", false), (&*delayed, false), ("", true)] {
        let refusal = world.expect_refusal(Request::Send(SendMessage { batch, ..message("T", text, b"new") }));
        assert_eq!(refusal.code, Code::NO_PERMISSION, "{}", refusal.remark);
    }
    for _ in 0..5 {
        world.advance(1000);
    }
    assert_eq!(bodies(&world.expect_pull(Request::Pull(pull("T", 0)))), [b"waits".to_vec()]);
}

#[test]
fn attribute_updates_are_merged() {
    let mut world = World::plain();
    let attributes = |world: &World| -> Vec<String> {
        let config = &world.broker.tables.topics.get("T").expect("the topic exists").config;
        config.attributes.iter().map(|(name, value)| format!("{name}={value}")).collect()
    };
    assert_eq!(world.request(update_topic(READ_WRITE, &[("message.type", "FIFO")])), Some(Reply::Done));
    assert_eq!(world.request(update_topic(READ_WRITE, &[])), Some(Reply::Done));
    assert_eq!(attributes(&world), ["message.type=FIFO"], "an unrelated update keeps the attribute");
    for invalid in
        [("no.such", "x"), ("message.type", "OTHER"), ("queue.type", "BatchCQ"), ("cleanup.policy", "COMPACTION")]
    {
        let refusal = world.expect_refusal(update_topic(READ_WRITE, &[invalid]));
        assert!(refusal.remark.contains(invalid.0), "{}", refusal.remark);
    }
    let list = |attributes: &str| {
        format!(r#"{{"topicConfigList":[{{"topicName":"T","perm":6,"attributes":{{{attributes}}}}}]}}"#)
    };
    let mut set = |attributes: &str| {
        world.request(Request::Admin(Admin::UpdateTopics { topics: Body(list(attributes).as_bytes()) }))
    };
    assert!(matches!(set(r#""+no.such":"x""#), Some(Reply::Refused(_))));
    assert_eq!(set(r#""+message.type":"DELAY","+queue.type":"SimpleCQ""#), Some(Reply::Done));
    assert_eq!(set(r#""-queue.type":"""#), Some(Reply::Done));
    assert_eq!(attributes(&world), ["message.type=DELAY"]);
    assert_eq!(world.request(update_topic(READ_WRITE, &[("message.type", "")])), Some(Reply::Done));
    assert!(attributes(&world).is_empty());
}

#[test]
fn topic_list_is_created_atomically() {
    let mut world = World::plain();
    world.broker.config.max_topics = world.broker.tables.topics.iter().count() + 1;
    let mut create = |names: [&str; 2]| {
        let list = names.map(|name| format!(r#"{{"topicName":"{name}","perm":6}}"#)).join(",");
        let topics = format!(r#"{{"topicConfigList":[{list}]}}"#);
        let reply = world.request(Request::Admin(Admin::UpdateTopics { topics: Body(topics.as_bytes()) }));
        (reply == Some(Reply::Done), names.map(|name| world.broker.tables.topics.get(name).is_some()))
    };
    assert_eq!(create(["A", "B"]), (false, [false, false]), "the limit allows only one more topic");
    assert_eq!(create(["A", "A"]), (true, [true, true]), "a duplicate name counts as one topic");
}

#[test]
fn auto_created_topic_is_limited_to_template_queue_count() {
    let mut world = World::plain();
    for (topic, default_topic, queues) in [("A", "DefaultCluster", 16), ("B", topics::AUTO_CREATE, 8)] {
        let send = SendMessage { default_topic, default_topic_queues: 99, ..message(topic, "", b"1") };
        assert!(matches!(world.request(Request::Send(send)), Some(Reply::Sent(_))));
        assert_eq!(
            world.broker.tables.topics.get(topic).expect("the topic was created").config.write_queues,
            queues,
            "{topic}"
        );
    }
}

#[test]
fn removed_queues_stay_readable_until_they_are_consumed() {
    let mut world = World::plain();
    world.request(update_topic(READ_WRITE, &[]));
    for queue_id in [0, 2, 3, 3] {
        assert!(matches!(
            world.request(Request::Send(SendMessage { queue_id, ..message("T", "", b"1") })),
            Some(Reply::Sent(_))
        ));
    }
    world.expect_pull(Request::Pull(pull("T", 0)));
    world.request(Request::UpdateOffset {
        group: "G",
        queue: QueueRef { topic: "T", queue_id: 3 },
        offset: 1,
        last_read: None,
    });
    // Deleting a consumer group without `clean_offset` keeps its offsets.
    let delete = Group::Delete { group: "G", clean_offset: false };
    assert_eq!(world.request(Request::Group(delete)), Some(Reply::Done));
    let resize = |read_queues, write_queues| Request::UpdateTopic {
        config: TopicConfig { write_queues, ..topics::plain_config("T", read_queues, READ_WRITE) },
    };
    let counts = |world: &World| {
        let config = world.broker.topic_config("T").expect("the topic exists");
        (config.read_queues, requested_queues(config), config.write_queues)
    };
    let commit = |world: &mut World, group, queue_id, offset| {
        let queue = QueueRef { topic: "T", queue_id };
        world.request(Request::UpdateOffset { group, queue, offset, last_read: None });
        world.advance(60_000);
    };
    assert_eq!(world.request(resize(1, 1)), Some(Reply::Done));
    assert_eq!(counts(&world), (4, 1, 1));
    world.request(resize(4, 4));
    assert_eq!(counts(&world), (4, 4, 4), "a later request cancels the removal");
    world.request(resize(1, 2));
    commit(&mut world, "slow", 0, 1);
    commit(&mut world, "G", 3, 2);
    assert_eq!(counts(&world), (4, 1, 2), "a group without an offset in the queue has not consumed it");
    commit(&mut world, "slow", 3, 2);
    assert_eq!(counts(&world), (3, 1, 2));
    commit(&mut world, "G", 2, 1);
    commit(&mut world, "slow", 2, 1);
    assert_eq!(counts(&world), (2, 1, 2), "an empty queue stays readable while it is written");
    world.request(resize(1, 1));
    assert_eq!(world.broker.topic_config("T"), Some(&topics::plain_config("T", 1, READ_WRITE)));
    assert_eq!(world.broker.find_hidden_queues(), None);

    world.request(resize(1, 6));
    world.request(Request::Send(SendMessage { queue_id: 4, ..message("T", "", b"1") }));
    assert_eq!(world.broker.find_hidden_queues(), Some(("T", 5)));
}

/// Creates a broker whose segments are large enough for large messages.
fn with_large_segments(config: BrokerConfig) -> World {
    World::with_recovered(config, MemoryStore::new(1 << 30), RecoveredStore::empty(1 << 26, false))
}

#[test]
fn large_batch_is_accepted_and_gets_default_properties() {
    let mut world = with_large_segments(BrokerConfig::default());
    let mut body = Vec::new();
    for _ in 0..1 << 16 {
        batch::write(&batch::BatchEntry { flag: 0, body: b"small", properties: "" }, &mut body);
    }
    let reply = world.request(Request::Send(SendMessage { batch: true, ..message("T", "", &body) }));
    let mut frame = Vec::new();
    encode::reply(&Call::new(ConnId(1), 1), &reply.expect("the batch gets a reply"), &mut frame);
    let mut frames = Frames::new();
    frames.split(&mut frame, MAX_FRAME).expect("Skylark's clients accept the response");
    let ids = frames.get(0, &frame).and_then(|response| response.field("msgId")).expect("the response has IDs");
    assert_eq!(ids.split(|byte| *byte == b',').count(), 1 << 16, "Java's autoBatch counts the IDs");
    let pulled = world.expect_pull(Request::Pull(PullMessage { max: 1, ..pull("T", 19_999) }));
    let (record, _) = Record::parse(pulled.slices[0].as_ref()).expect("the record is valid");
    for (name, value) in [("CLUSTER", "DefaultCluster"), ("MSG_REGION", "DefaultRegion"), ("TRACE_ON", "true")] {
        assert_eq!(properties::get(record.properties, name), Some(value));
    }
}

#[test]
fn max_message_size_applies_from_first_frame() {
    let mut world = with_large_segments(BrokerConfig::default());
    let large = vec![1; 12 << 20];
    assert_eq!(world.expect_refusal(Request::Send(message("T", "", &large))).code, Code::MESSAGE_ILLEGAL);
    let properties = Body(b"maxMessageSize=12582912");
    assert_eq!(world.request(Request::Admin(Admin::UpdateConfig { properties })), Some(Reply::Done));
    let mut frame = Vec::new();
    let mut session = Session::new(ConnId(9));
    encode::request(&Request::Send(message("T", "", &large)), skylark_core::ids::RequestId(1), false, &mut frame);
    let len = frame.len();
    assert_eq!(session.split(&mut frame), Ok(len));
    let Some(Incoming::Request(_, request)) = session.get(0, &frame) else { panic!("expected a request") };
    assert!(matches!(world.request(request), Some(Reply::Sent(_))));
    assert_eq!(world.expect_pull(Request::Pull(pull("T", 0))).slices.len(), 1);
}
