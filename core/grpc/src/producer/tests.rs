//! Tests of the producer calls against a real broker.

use alloc::sync::Arc;

use skylark_core::auth::{AccessControl, AuthConfig, Users};
use skylark_core::config::{BrokerConfig, FlushMode, Role};
use skylark_core::prelude::*;
use skylark_core::wire::body::placement::decode_route;
use skylark_core::wire::body::{QueueData, TopicRoute};
use skylark_store::StoreRequest;

use crate::proto::{
    Duration, EndTransactionRequest, Message, MessageType, RecallMessageRequest, RecallMessageResponse, Resource,
    SendResultEntry, StatusResponse, SystemProperties, TransactionResolution,
};
use crate::testing::{START, TestHost, message};
use crate::{Code, Host as _, Method};

type Edit = fn(&mut SystemProperties);

const PLAIN: Edit = |_| {};
const FIFO: Edit = |system| system.message_group = Some("a".into());
const DELAY: Edit = |system| system.delivery_timestamp = Some((START + 10_123).into());
const TRANSACTION: Edit = |system| system.set_message_type(MessageType::Transaction);

fn code(host: &TestHost, messages: impl IntoIterator<Item = Message>) -> Code {
    host.send(messages).status.unwrap().code()
}

fn send_one(host: &TestHost, message: Message) -> SendResultEntry {
    let mut response = host.send([message]);
    assert!(response.status.as_ref().unwrap().is_ok(), "{response:?}");
    response.entries.remove(0)
}

fn ids(host: &TestHost, topic: &str, queue: i32) -> Vec<String> {
    host.stored(topic, queue).into_iter().map(|message| message.system_properties.unwrap().message_id).collect()
}

fn with_topic(config: BrokerConfig) -> TestHost {
    let host = TestHost::with_config(config);
    host.add_topic("T", 1, "");
    host
}

fn end(host: &TestHost, sent: &SendResultEntry, resolution: TransactionResolution) -> Code {
    let request = EndTransactionRequest {
        topic: Some(Resource::named("T")),
        message_id: sent.message_id.clone(),
        transaction_id: sent.transaction_id.clone(),
        resolution: resolution.into(),
        ..EndTransactionRequest::default()
    };
    host.unary::<StatusResponse>(Method::EndTransaction, &request).status.unwrap().code()
}

#[test]
fn a_consumer_sees_every_field_of_a_sent_message() {
    let host = with_topic(BrokerConfig::default());
    let mut sent = message("T", "id", |system| {
        system.tag = Some("tag".into());
        system.keys = vec!["k1".into(), "k2".into()];
        system.message_group = Some("云雀".into());
        system.trace_context = Some("00-ab".into());
        system.born_host = "laptop".into();
        system.born_timestamp = Some((START + -1500).into());
    });
    sent.user_properties.insert("color".into(), "blue".into());
    assert_eq!(send_one(&host, sent.clone()).message_id, "id");
    let received = host.stored("T", 0).remove(0);
    let system = received.system_properties.unwrap();
    let expected = SystemProperties {
        message_type: MessageType::Fifo.into(),
        store_timestamp: Some(START.into()),
        queue_offset: Some(0),
        delivery_attempt: Some(1),
        store_host: system.store_host.clone(),
        body_digest: system.body_digest.clone(),
        body_encoding: system.body_encoding,
        ..sent.system_properties.unwrap()
    };
    assert_eq!(system, expected);
    sent.user_properties.insert("TRACE_CONTEXT".into(), "00-ab".into());
    assert_eq!(
        (received.topic, received.user_properties, received.body),
        (sent.topic, sent.user_properties, sent.body)
    );
}

#[test]
fn an_invalid_message_gets_its_specific_code_and_nothing_is_stored() {
    let host = with_topic(BrokerConfig { max_message_size: 2048, timer_max_delay: 10, ..BrokerConfig::default() });
    let edited = |edit: Edit| message("T", "id", edit);
    let with_body = |len| Message { body: vec![0; len].into(), ..edited(PLAIN) };
    let with_properties = |count, name: &str, value: &str| {
        let numbered = (1..count).map(|n: usize| (n.to_string(), "v".into()));
        Message { user_properties: numbered.chain([(name.into(), value.into())]).collect(), ..edited(PLAIN) }
    };
    let cases = [
        (message("a b", "id", PLAIN), Code::IllegalTopic),
        (message(&"t".repeat(128), "id", PLAIN), Code::IllegalTopic),
        (message("other", "id", PLAIN), Code::MessageCorrupted),
        (with_body(0), Code::MessageBodyEmpty),
        (with_body(2049), Code::MessageBodyTooLarge),
        (with_body(2048), Code::MessageBodyTooLarge),
        (with_properties(129, "a", "b"), Code::MessagePropertiesTooLarge),
        (with_properties(1, "a", &"v".repeat(16 << 10)), Code::MessagePropertiesTooLarge),
        (with_properties(1, "WAIT", "false"), Code::IllegalMessagePropertyKey),
        (with_properties(1, "a", "b\u{2}DELAY\u{1}3"), Code::IllegalMessagePropertyKey),
        (edited(|system| system.message_id.clear()), Code::IllegalMessageId),
        (edited(|system| system.tag = Some("a|b".into())), Code::IllegalMessageTag),
        (edited(|system| system.keys = vec![" ".into()]), Code::IllegalMessageKey),
        (edited(|system| system.message_group = Some("g".repeat(64))), Code::IllegalMessageGroup),
        (edited(|system| system.lite_topic = Some("a$b".into())), Code::IllegalLiteTopic),
        (edited(|system| system.priority = Some(-1)), Code::BadRequest),
        (edited(DELAY), Code::IllegalDeliveryTime),
        (
            edited(|system| [DELAY, TRANSACTION].iter().for_each(|edit| edit(system))),
            Code::MessagePropertyConflictWithType,
        ),
        (
            edited(|system| {
                TRANSACTION(system);
                system.orphaned_transaction_recovery_duration = Some(Duration::from_ms(3_600_001));
            }),
            Code::BadRequest,
        ),
    ];
    for (index, (invalid, expected)) in cases.into_iter().enumerate() {
        assert_eq!(code(&host, [edited(PLAIN), invalid]), expected, "case {index}");
    }
    assert_eq!(code(&host, []), Code::MessageCorrupted);
    assert!(host.stored("T", 0).is_empty());
    assert_eq!(code(&host, [with_body(2048)]), Code::Ok);
    assert_eq!(code(&host, [with_properties(128, "a", &"v".repeat(15 << 10))]), Code::Ok);
}

#[test]
fn a_body_of_the_default_maximum_size_is_stored() {
    let host = with_topic(BrokerConfig::default());
    send_one(&host, Message { body: vec![7; 4 << 20].into(), ..message("T", "id", PLAIN) });
    assert_eq!(host.send([message("T", "next", PLAIN)]).entries[0].offset, 1);
}

#[test]
fn a_lite_send_does_not_create_a_parent_that_another_broker_has() {
    let host = TestHost::new();
    let queues = vec![QueueData { broker: "other".into(), ..QueueData::default() }];
    host.world.borrow_mut().routes.insert("T".into(), Arc::new(TopicRoute { queues, ..TopicRoute::default() }));
    let lite: Edit = |system| system.lite_topic = Some("room".into());
    assert_eq!(["T", "new"].map(|topic| code(&host, [message(topic, "id", lite)])), [Code::HaNotAvailable, Code::Ok]);
}

#[test]
fn sends_for_an_absent_broker_are_refused() {
    let host = TestHost::new();
    let route = decode_route(br#"{"absentBrokers":["other"]}"#).unwrap();
    host.world.borrow_mut().routes.insert("pinned".into(), Arc::new(route));
    assert_eq!(code(&host, [message("pinned", "id", PLAIN)]), Code::HaNotAvailable);
    let to_placeholder: Edit = |system| {
        FIFO(system);
        system.queue_id = crate::placement::PLACEHOLDER_QUEUE;
    };
    assert_eq!(code(&host, [message("new", "id", to_placeholder)]), Code::HaNotAvailable);
}

#[test]
fn only_the_recorded_home_accepts_the_first_lite_send() {
    let host = with_topic(BrokerConfig { name: "m".into(), ..BrokerConfig::default() });
    for (other, home, expected) in [("z", "z", Code::HaNotAvailable), ("a", "m", Code::Ok)] {
        let route = format!(r#"{{"absentBrokers":["m","{other}"],"liteBroker":"{home}"}}"#);
        host.world.borrow_mut().routes.insert("T".into(), Arc::new(decode_route(route.as_bytes()).unwrap()));
        assert_eq!(code(&host, [message("T", "id", |system| system.lite_topic = Some("room".into()))]), expected);
    }
}

#[test]
fn a_topics_type_is_enforced_only_where_it_is_set() {
    let host = TestHost::new();
    let kinds: [(&str, Edit); 6] = [
        ("NORMAL", PLAIN),
        ("FIFO", FIFO),
        ("DELAY", DELAY),
        ("TRANSACTION", TRANSACTION),
        ("PRIORITY", |system| system.priority = Some(0)),
        ("LITE", |system| system.lite_topic = Some("room".into())),
    ];
    host.add_topic("untyped", 1, "");
    for (topic, _) in kinds {
        host.add_topic(topic, 1, topic);
        for (kind, edit) in kinds {
            let expected = if kind == topic { Code::Ok } else { Code::MessagePropertyConflictWithType };
            assert_eq!(code(&host, [message(topic, "id", edit)]), expected, "{kind} to {topic}");
        }
    }
    for (kind, edit) in &kinds[..5] {
        assert_eq!(code(&host, [message("untyped", "id", edit)]), Code::Ok, "{kind}");
    }
    let lite = host.stored("%LMQ%$LITE$room", 0).remove(0);
    assert!(lite.user_properties.is_empty(), "{lite:?}");
    assert_eq!(lite.system_properties.unwrap().lite_topic(), "room");
}

#[test]
fn a_message_group_has_the_same_queue_as_behind_apaches_proxy() {
    // The first send creates the topic with four queues.
    let host = TestHost::new();
    for group in ["order-1", "a", "b", "c", "d", "order-2", "云雀"] {
        let id = if group.is_ascii() { group } else { "skylark" };
        send_one(
            &host,
            message("T", id, |system| {
                system.message_group = Some(group.into());
                system.queue_id = 1;
            }),
        );
    }
    let queues = [0, 1, 2, 3].map(|queue| ids(&host, "T", queue).join(" "));
    assert_eq!(queues, ["a b skylark", "d", "c order-2", "order-1"]);
}

#[test]
fn a_missing_topic_is_created_only_if_the_settings_and_the_acl_allow_it() {
    let host = TestHost::with_config(BrokerConfig { auto_create_topic: false, ..BrokerConfig::default() });
    assert_eq!(code(&host, [message("T", "id", PLAIN)]), Code::TopicNotFound);

    let host = TestHost::new();
    host.add_topic("typed", 1, "FIFO");
    let config = AuthConfig { authentication: true, ..AuthConfig::default() };
    host.world.borrow_mut().access = Arc::new(AccessControl::new(config, "c", Users::default()));
    assert_eq!(code(&host, [message("T", "id", PLAIN)]), Code::Unauthorized);
    assert_eq!(host.view(|broker| broker.topic("T")), None);
    assert_eq!(code(&host, [message("typed", "id", PLAIN)]), Code::Unauthorized);
}

#[test]
fn a_request_with_several_messages_has_one_result_for_each() {
    let host = TestHost::new();
    host.add_topic("T", 4, "");
    let offsets = |messages: Vec<Message>| {
        let entries = host.send(messages).entries.into_iter();
        entries.map(|entry| format!("{}@{}", entry.message_id, entry.offset)).collect::<Vec<_>>()
    };
    assert_eq!(offsets(vec![message("T", "1", FIFO), message("T", "2", FIFO)]), ["1@0", "2@1"]);
    let other_group = message("T", "4", |system| system.message_group = Some("c".into()));
    assert_eq!(offsets(vec![message("T", "3", FIFO), other_group, message("T", "5", FIFO)]), ["3@2", "4@0", "5@3"]);
    assert_eq!(ids(&host, "T", 0), ["1", "2", "3", "5"]);
}

#[test]
fn the_first_failure_stops_the_rest_of_a_request() {
    let host = with_topic(BrokerConfig { reject_transactions: true, ..BrokerConfig::default() });
    let response = host.send([message("T", "1", PLAIN), message("T", "2", TRANSACTION), message("T", "3", PLAIN)]);
    assert_eq!(response.status.unwrap().code(), Code::MultipleResults);
    let stored: Vec<_> = response.entries.into_iter().map(|entry| entry.status.unwrap().is_ok()).collect();
    assert_eq!(stored, [true, false, false]);
    assert_eq!(ids(&host, "T", 0), ["1"]);
}

#[test]
fn a_write_that_is_not_durable_in_time_is_never_reported_as_ok() {
    let host = with_topic(BrokerConfig { flush: FlushMode::Sync, ..BrokerConfig::default() });
    let half = send_one(&host, message("T", "half", TRANSACTION));
    let delayed =
        send_one(&host, message("T", "d", |system| system.delivery_timestamp = Some((START + 99_000).into())));
    host.world.borrow_mut().node.hold = |request| matches!(request, StoreRequest::Flush);
    assert_eq!(code(&host, [message("T", "1", PLAIN)]), Code::MasterPersistenceTimeout);
    assert_eq!(code(&host, [message("T", "2", PLAIN), message("T", "3", PLAIN)]), Code::MasterPersistenceTimeout);
    assert_ne!(end(&host, &half, TransactionResolution::Commit), Code::Ok);
    assert_ne!(recall(&host, &delayed.recall_handle).status.unwrap().code(), Code::Ok);

    let host = with_topic(BrokerConfig { role: Role::SyncMaster, ..BrokerConfig::default() });
    assert_eq!(code(&host, [message("T", "1", PLAIN)]), Code::HaNotAvailable);
}

#[test]
fn a_transaction_can_be_ended_late_and_from_another_session() {
    let host = with_topic(BrokerConfig::default());
    let [committed, rolled_back] = ["yes", "no"].map(|id| send_one(&host, message("T", id, TRANSACTION)));
    host.close();
    let host = host.connect();
    host.advance(45_000);
    assert_eq!(end(&host, &committed, TransactionResolution::Unspecified), Code::Ok);
    let mismatched = SendResultEntry { message_id: "yes".into(), ..rolled_back.clone() };
    assert_ne!(end(&host, &mismatched, TransactionResolution::Commit), Code::Ok);
    let malformed = SendResultEntry { transaction_id: "yes".into(), ..committed.clone() };
    assert_eq!(end(&host, &malformed, TransactionResolution::Commit), Code::InvalidTransactionId);
    assert!(host.stored("T", 0).is_empty());

    assert_eq!(end(&host, &rolled_back, TransactionResolution::Rollback), Code::Ok);
    assert_eq!(end(&host, &committed, TransactionResolution::Commit), Code::Ok);
    for ended in [&committed, &rolled_back] {
        assert_ne!(end(&host, ended, TransactionResolution::Commit), Code::Ok);
    }
    assert_eq!(ids(&host, "T", 0), ["yes"]);
}

fn recall(host: &TestHost, handle: &str) -> RecallMessageResponse {
    let request = RecallMessageRequest { topic: Some(Resource::named("T")), recall_handle: handle.into() };
    host.unary(Method::RecallMessage, &request)
}

#[test]
fn a_delayed_message_arrives_at_its_time_unless_it_is_recalled() {
    let host = with_topic(BrokerConfig { recall: true, ..BrokerConfig::default() });
    let [kept, recalled] = ["kept", "recalled"].map(|id| send_one(&host, message("T", id, DELAY)));
    assert_eq!(recall(&host, &recalled.recall_handle).message_id, "recalled");
    assert_eq!(recall(&host, "nonsense").status.unwrap().code(), Code::BadRequest);
    host.advance(10_122);
    assert!(host.stored("T", 0).is_empty());
    host.advance(2000);
    assert_eq!(ids(&host, "T", 0), ["kept"]);
    let delivered = host.stored("T", 0).remove(0);
    assert!(delivered.user_properties.is_empty(), "{delivered:?}");
    assert_eq!(delivered.system_properties.unwrap().delivery_timestamp, Some((START + 10_123).into()));
    assert_eq!(recall(&host, &kept.recall_handle).status.unwrap().code(), Code::BadRequest);
}

#[test]
fn a_call_needs_a_client_id() {
    let mut host = TestHost::new();
    host.metadata.client_id.clear();
    assert_eq!(code(&host, [message("T", "id", PLAIN)]), Code::ClientIdRequired);
}
