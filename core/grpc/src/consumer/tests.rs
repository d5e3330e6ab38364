//! Tests of the consumer calls against an in-memory broker.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use skylark_core::auth::{AccessControl, AuthConfig, Principal, Users};
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::request::{Auth, Body, Group, Request, SendMessage};

use super::receive::poll_time;
use crate::proto::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, ChangeInvisibleDurationRequest,
    ChangeInvisibleDurationResponse, Content, Duration, Encoding, FilterExpression, FilterType,
    ForwardMessageToDeadLetterQueueRequest, LiteSubscriptionAction, Message, MessageQueue,
    NotifyClientTerminationRequest, ReceiveMessageRequest, ReceiveMessageResponse, Resource, StatusResponse,
    SyncLiteSubscriptionRequest, SystemProperties,
};
use crate::testing::{TestHost, message};
use crate::{Code, Host, Method, frame};

pub(crate) fn named(name: &str) -> Option<Resource> {
    Some(Resource::named(name))
}

/// Returns a simple consumer's request for the group `G`, with an invisible time of 10 s and no long polling.
pub(crate) fn simple(topic: &str) -> ReceiveMessageRequest {
    ReceiveMessageRequest {
        group: named("G"),
        message_queue: Some(MessageQueue { topic: named(topic), ..MessageQueue::default() }),
        batch_size: 100,
        invisible_duration: Some(Duration::from_ms(10_000)),
        long_polling_timeout: Some(Duration::from_ms(0)),
        ..ReceiveMessageRequest::default()
    }
}

fn push(topic: &str) -> ReceiveMessageRequest {
    ReceiveMessageRequest { auto_renew: true, invisible_duration: None, ..simple(topic) }
}

fn polling(ms: i64, request: ReceiveMessageRequest) -> ReceiveMessageRequest {
    ReceiveMessageRequest { long_polling_timeout: Some(Duration::from_ms(ms)), ..request }
}

/// Receives messages, and checks that they come between a status and a timestamp.
pub(crate) fn receive(host: &TestHost, request: &ReceiveMessageRequest) -> (Code, Vec<Message>) {
    let mut decoder = frame::Decoder::new(usize::MAX);
    let mut contents = Vec::new();
    for chunk in host.run(crate::receive(host, request.encode_to_vec().into())).unwrap() {
        decoder.push(chunk);
        while let Some(bytes) = decoder.next_message().unwrap() {
            contents.push(ReceiveMessageResponse::decode(bytes).unwrap().content.unwrap());
        }
    }
    assert!(matches!(contents.pop(), Some(Content::DeliveryTimestamp(_))));
    let Content::Status(status) = contents.remove(0) else { panic!("the status must come first") };
    let unwrap = |content| if let Content::Message(message) = content { message } else { panic!("not a message") };
    (status.code(), contents.into_iter().map(unwrap).collect())
}

fn receive_one(host: &TestHost, request: &ReceiveMessageRequest) -> SystemProperties {
    let (code, mut messages) = receive(host, request);
    assert_eq!((code, messages.len()), (Code::Ok, 1));
    messages.remove(0).system_properties.unwrap()
}

pub(crate) fn code_of(host: &TestHost, method: Method, request: &impl prost::Message) -> Code {
    host.unary::<StatusResponse>(method, request).status.unwrap().code()
}

fn ack(host: &TestHost, handles: &[&str]) -> (Code, Vec<Code>) {
    let entry = |handle: &&str| AckMessageEntry { receipt_handle: (*handle).into(), ..AckMessageEntry::default() };
    let request =
        AckMessageRequest { group: named("G"), topic: named("T"), entries: handles.iter().map(entry).collect() };
    let response: AckMessageResponse = host.unary(Method::AckMessage, &request);
    (response.status.unwrap().code(), response.entries.into_iter().map(|entry| entry.status.unwrap().code()).collect())
}

fn change(host: &TestHost, handle: &str, ms: i64) -> (Code, String) {
    let request = ChangeInvisibleDurationRequest {
        group: named("G"),
        topic: named("T"),
        receipt_handle: handle.into(),
        invisible_duration: Some(Duration::from_ms(ms)),
        ..ChangeInvisibleDurationRequest::default()
    };
    let response: ChangeInvisibleDurationResponse = host.unary(Method::ChangeInvisibleDuration, &request);
    (response.status.unwrap().code(), response.receipt_handle)
}

pub(crate) fn configure_group(host: &TestHost, edit: impl FnOnce(&mut GroupConfig)) {
    let mut config = GroupConfig::new("G");
    edit(&mut config);
    host.request(Request::Group(Group::Update { config: Body(&config.encode()) }));
}

pub(crate) fn subscribe_lite(host: &TestHost, name: &str) -> Code {
    let request = SyncLiteSubscriptionRequest {
        action: LiteSubscriptionAction::PartialAdd.into(),
        topic: named("T"),
        group: named("G"),
        lite_topic_set: [name.into()].into(),
        ..SyncLiteSubscriptionRequest::default()
    };
    code_of(host, Method::SyncLiteSubscription, &request)
}

/// Starts a broker whose topic `T` has one message for each of `ids`.
fn broker_with(ids: &[&str]) -> TestHost {
    let host = TestHost::new();
    host.add_topic("T", 1, "");
    assert_eq!(receive(&host, &simple("T")).0, Code::MessageNotFound);
    for id in ids {
        assert!(host.send([message("T", id, |_| {})]).status.unwrap().is_ok());
    }
    host
}

#[test]
fn an_ordered_java_push_consumer_of_a_raft_group_gets_one_message_per_response() {
    for (language, is_raft_node, orderly, request, expected) in [
        ("JAVA", true, true, push("T"), 1),
        ("JAVA", true, true, simple("T"), 2),
        ("JAVA", true, false, push("T"), 2),
        ("JAVA", false, true, push("T"), 2),
        ("PYTHON", true, true, push("T"), 2),
    ] {
        let mut host = TestHost::new();
        host.metadata.language = language.into();
        host.world.borrow_mut().is_raft_node = is_raft_node;
        host.add_topic("T", 1, "");
        configure_group(&host, |config| config.orderly = orderly);
        assert_eq!(receive(&host, &request).0, Code::MessageNotFound);
        for id in ["a", "b"] {
            let message = message("T", id, |system| system.message_group = Some(id.into()));
            assert!(host.send([message]).status.unwrap().is_ok());
        }
        assert_eq!(receive(&host, &request).1.len(), expected, "{language} {is_raft_node} {orderly}");
    }
}

#[test]
fn an_acknowledged_message_is_not_redelivered() {
    let host = broker_with(&["a"]);
    let received = receive_one(&host, &simple("T"));
    assert_eq!((&*received.message_id, received.delivery_attempt), ("a", Some(1)));
    // The handle needs no session, and a repeated ack succeeds.
    for _ in 0..2 {
        assert_eq!(ack(&host.connect(), &[received.receipt_handle()]).0, Code::Ok);
    }
    assert_eq!(receive(&host, &polling(25_000, simple("T"))).0, Code::MessageNotFound);
}

#[test]
fn bad_handles_get_the_code_that_stops_client_retries() {
    let host = broker_with(&["a"]);
    let first = receive_one(&host, &simple("T"));
    let second = receive_one(&host, &polling(20_000, simple("T")));
    assert_eq!((&*second.message_id, second.delivery_attempt), ("a", Some(2)));
    let foreign = alloc::format!("{}-other", second.receipt_handle());
    for handle in [first.receipt_handle(), "nonsense", &foreign] {
        assert_eq!(ack(&host, &[handle]).0, Code::InvalidReceiptHandle, "{handle}");
        assert_eq!(change(&host, handle, 1000), (Code::InvalidReceiptHandle, handle.into()));
    }
    let expected = (Code::MultipleResults, [Code::Ok, Code::InvalidReceiptHandle].into());
    assert_eq!(ack(&host, &[second.receipt_handle(), ""]), expected);
}

#[test]
fn a_handle_stays_valid_after_the_invisible_time_changes() {
    let host = broker_with(&["a"]);
    let received = receive_one(&host, &simple("T"));
    assert_eq!(change(&host, received.receipt_handle(), -1).0, Code::IllegalInvisibleTime);
    assert_eq!(change(&host, received.receipt_handle(), 40_000).0, Code::Ok);
    assert_eq!(receive(&host, &polling(25_000, simple("T"))).0, Code::MessageNotFound);
    assert_eq!(ack(&host, &[received.receipt_handle()]).0, Code::Ok);
    assert_eq!(receive(&host, &polling(25_000, simple("T"))).0, Code::MessageNotFound);
}

#[test]
fn a_repeated_dead_letter_call_succeeds_and_stores_one_copy() {
    let host = broker_with(&["a"]);
    let request = ForwardMessageToDeadLetterQueueRequest {
        group: named("G"),
        topic: named("T"),
        receipt_handle: receive_one(&host, &push("T")).receipt_handle.unwrap(),
        ..ForwardMessageToDeadLetterQueueRequest::default()
    };
    for _ in 0..2 {
        assert_eq!(code_of(&host, Method::ForwardMessageToDeadLetterQueue, &request), Code::Ok);
    }
    assert_eq!(host.stored("%DLQ%G", 0).len(), 1);
}

#[test]
fn an_abandoned_response_is_redelivered_without_counting_an_attempt() {
    let host = broker_with(&["a"]);
    host.run(crate::receive(&host, simple("T").encode_to_vec().into())).unwrap().abandon(&host);
    assert_eq!(receive_one(&host, &polling(2000, simple("T"))).delivery_attempt, Some(1));
}

#[test]
fn only_the_largest_message_of_a_response_that_is_too_slow_counts_an_attempt() {
    let host = broker_with(&["a", "largest", "b"]);
    let received = host.run(crate::receive(&host, simple("T").encode_to_vec().into())).unwrap();
    assert!(matches!(received.abandon_as_too_slow(&host), Some(("G", _))));
    host.advance(2000);
    let (_, messages) = receive(&host, &simple("T"));
    let fields = messages.into_iter().map(|message| message.system_properties.unwrap());
    let mut attempts: Vec<_> = fields.map(|system| (system.message_id, system.delivery_attempt.unwrap())).collect();
    attempts.sort();
    assert_eq!(attempts, [("a".into(), 1), ("b".into(), 1), ("largest".into(), 2)]);
}

#[test]
fn an_empty_poll_of_a_go_push_consumer_succeeds() {
    let host = broker_with(&[]);
    crate::Host::client(&host, |state| state.language = Some(crate::proto::Language::Golang));
    let (code, messages) = receive(&host, &polling(1000, push("T")));
    assert_eq!((code, messages.len()), (Code::Ok, 0));
}

#[test]
fn a_push_consumer_keeps_most_of_its_deadline_for_the_response() {
    let host = broker_with(&[]);
    let started_at = host.now().mono;
    assert_eq!(receive(&host, &polling(120_000, push("T"))).0, Code::MessageNotFound);
    assert_eq!(host.now().mono.ms_since(started_at) / 1000, 20);
}

#[test]
fn a_push_consumer_holds_its_messages_until_it_terminates() {
    let host = broker_with(&["a"]);
    let other = host.connect();
    receive_one(&host, &push("T"));
    for _ in 0..3 {
        assert_eq!(receive(&other, &polling(25_000, push("T"))).0, Code::MessageNotFound);
    }
    let request = NotifyClientTerminationRequest { group: None };
    assert_eq!(code_of(&host, Method::NotifyClientTermination, &request), Code::Ok);
    assert_eq!(receive_one(&other, &polling(2000, push("T"))).message_id, "a");
}

#[test]
fn a_listener_that_runs_for_three_minutes_acknowledges_with_its_first_handle() {
    let host = broker_with(&["a"]);
    let received = receive_one(&host, &push("T"));
    // A push consumer keeps polling while its listener runs.
    for _ in 0..9 {
        assert_eq!(receive(&host, &polling(20_000, push("T"))).0, Code::MessageNotFound);
    }
    assert_eq!(ack(&host, &[received.receipt_handle()]).0, Code::Ok);
    host.close();
    host.advance(60_000);
    assert_eq!(receive(&host.connect(), &polling(20_000, push("T"))).0, Code::MessageNotFound);
}

#[test]
fn a_listener_that_always_fails_gets_each_attempt_once() {
    let host = broker_with(&["a"]);
    configure_group(&host, |group| group.retry_max = 2);
    for attempt in 1..=3 {
        let received = receive_one(&host, &polling(20_000, push("T")));
        assert_eq!((&*received.message_id, received.delivery_attempt), ("a", Some(attempt)));
        assert_eq!(change(&host, received.receipt_handle(), 1000).0, Code::Ok);
    }
    assert_eq!(receive(&host, &polling(20_000, push("T"))).0, Code::MessageNotFound);
    assert_eq!(host.stored("%DLQ%G", 0).len(), 1);
}

#[test]
fn a_node_push_consumer_gets_the_delay_of_the_group() {
    let mut host = broker_with(&["a"]);
    host.metadata.language = "HTTP".into();
    configure_group(&host, |group| group.retry_policy = r#"{"customizedRetryPolicy":{"next":[8000]}}"#.into());
    assert_eq!(change(&host, receive_one(&host, &push("T")).receipt_handle(), 0).0, Code::Ok);
    assert_eq!(receive(&host, &polling(7000, push("T"))).0, Code::MessageNotFound);
    assert_eq!(receive_one(&host, &polling(3000, push("T"))).delivery_attempt, Some(2));
}

#[test]
fn polls_end_before_the_deadline() {
    for (requested, timeout, expected) in [
        (Some(20_000), Some(23_000), 20_000),
        (Some(0), Some(3000), 0),
        (Some(20_000), Some(3000), 2000),
        (Some(20_000), Some(100), 50),
        (None, Some(8000), 5000),
        (None, None, 20_000),
        (Some(i64::MAX), Some(u64::MAX), i64::MAX - 1000),
    ] {
        assert_eq!(poll_time(requested, timeout), Ok(expected));
    }
    assert_eq!(poll_time(Some(-1), None).unwrap_err().code(), Code::IllegalPollingTime);
}

#[test]
fn only_a_simple_consumer_of_several_brokers_gets_a_shorter_poll() {
    let host = broker_with(&[]);
    let virtual_seconds = |request| {
        let started_at = host.now().mono;
        assert_eq!(receive(&host, &polling(20_000, request)).0, Code::MessageNotFound);
        host.now().mono.ms_since(started_at) / 1000
    };
    assert_eq!(virtual_seconds(simple("T")), 20);
    let mut route = Arc::unwrap_or_clone(host.run(host.route("T")).unwrap().unwrap());
    route.queues.push(route.queues[0].clone());
    route.queues[1].broker = "other".into();
    host.world.borrow_mut().routes.insert("T".into(), Arc::new(route));
    assert_eq!((virtual_seconds(simple("T")), virtual_seconds(push("T"))), (1, 20));
}

#[test]
fn the_characters_that_the_python_client_sends_form_one_lite_topic() {
    for (language, expected) in [("PYTHON", "b0"), ("JAVA", "b")] {
        let mut host = TestHost::new();
        host.metadata.language = language.into();
        host.add_topic("T", 1, "LITE");
        let request = SyncLiteSubscriptionRequest {
            action: LiteSubscriptionAction::PartialAdd.into(),
            topic: named("T"),
            group: named("G"),
            lite_topic_set: ["b".into(), "0".into()].into(),
            ..SyncLiteSubscriptionRequest::default()
        };
        assert_eq!(code_of(&host, Method::SyncLiteSubscription, &request), Code::Ok);
        for name in ["b", "b0"] {
            host.send([message("T", name, |system| system.lite_topic = Some(name.into()))]);
        }
        assert_eq!(receive_one(&host, &simple("T")).message_id, expected);
    }
}

#[test]
fn invalid_receives_get_specific_codes() {
    let host = broker_with(&[]);
    let filter_expression = Some(FilterExpression { kind: FilterType::Sql.into(), expression: "a >".into() });
    for (request, code) in [
        (simple("missing"), Code::TopicNotFound),
        (simple("a b"), Code::IllegalTopic),
        (ReceiveMessageRequest { group: None, ..simple("T") }, Code::IllegalConsumerGroup),
        (ReceiveMessageRequest { batch_size: 0, ..simple("T") }, Code::BadRequest),
        (ReceiveMessageRequest { invisible_duration: None, ..simple("T") }, Code::IllegalInvisibleTime),
        (ReceiveMessageRequest { filter_expression, ..simple("T") }, Code::IllegalFilterExpression),
    ] {
        assert_eq!(receive(&host, &request), (code, Vec::new()));
    }
}

#[test]
fn a_message_above_the_limit_of_node_is_compressed_or_left_for_another_client() {
    let mut host = broker_with(&[]);
    host.metadata.language = "HTTP".into();
    let send =
        |body: Bytes| assert!(host.send([Message { body, ..message("T", "a", |_| {}) }]).status.unwrap().is_ok());
    let zeros = Bytes::from(alloc::vec![0; 4 << 20]);
    send(zeros.clone());
    let received = receive(&host, &push("T")).1.remove(0);
    assert_eq!(received.system_properties.unwrap().body_encoding(), Encoding::Gzip);
    assert!(miniz_oxide::inflate::decompress_to_vec(&received.body[10..]).unwrap() == zeros);

    let step = |x: &u64| Some(x.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    let random: Bytes = core::iter::successors(Some(1), step).take(4 << 20).map(|x| (x >> 56) as u8).collect();
    send(random.clone());
    assert_eq!(receive(&host, &push("T")), (Code::MessageBodyTooLarge, Vec::new()));
    assert!(receive(&host.connect(), &polling(5000, push("T"))).1.remove(0).body == random);
}

#[test]
fn a_corrupt_body_is_withheld_from_the_cpp_client() {
    let mut host = broker_with(&[]);
    host.metadata.language = "CPP".into();
    let sys_flag = skylark_core::record::sys_flag::COMPRESSED;
    host.request(Request::Send(SendMessage { sys_flag, ..skylark_core::testing::message("T", "", b"not zlib") }));
    assert_eq!(receive(&host, &push("T")), (Code::MessageCorrupted, Vec::new()));
    assert_eq!(receive(&host.connect(), &polling(5000, push("T"))).1.len(), 1);
}

#[test]
fn a_lite_subscription_from_another_session_applies_to_receives() {
    let host = TestHost::new();
    host.add_topic("T", 1, "LITE");
    let mut forwarded = host.connect();
    forwarded.metadata = host.metadata.clone();
    assert_eq!(subscribe_lite(&forwarded, "a b"), Code::IllegalLiteTopic);
    assert_eq!(subscribe_lite(&forwarded, "wanted"), Code::Ok);
    for name in ["other", "wanted"] {
        host.send([message("T", name, |system| system.lite_topic = Some(name.into()))]);
    }
    let received = receive_one(&host, &simple("T"));
    assert_eq!((received.lite_topic(), received.queue_offset), ("wanted", Some(0)));
    assert_eq!(ack(&host, &[received.receipt_handle()]).0, Code::Ok);
    assert_eq!(receive(&host, &polling(20_000, simple("T"))).0, Code::MessageNotFound);
}

#[test]
fn a_blocked_lite_topic_does_not_delay_999_others() {
    let host = TestHost::new();
    host.add_topic("T", 1, "LITE");
    let names: Vec<_> = (0..1000).map(|number| alloc::format!("lite-{number}")).collect();
    for name in &names {
        assert_eq!(subscribe_lite(&host, name), Code::Ok);
        for id in ["0", "1", "2"] {
            assert!(
                host.send([message("T", id, |system| system.lite_topic = Some(name.clone()))]).status.unwrap().is_ok()
            );
        }
    }
    let mut delivered = BTreeMap::<String, String>::new();
    let mut blocked = None;
    while let (Code::Ok, messages) = receive(&host, &push("T")) {
        for system in messages.into_iter().filter_map(|message| message.system_properties) {
            *delivered.entry(system.lite_topic().into()).or_default() += &system.message_id;
            if system.lite_topic() == names[0] {
                blocked = system.receipt_handle;
            } else {
                assert_eq!(ack(&host, &[system.receipt_handle()]).0, Code::Ok);
            }
        }
    }
    assert_eq!(delivered.remove(&names[0]).unwrap(), "0");
    assert_eq!(delivered.values().filter(|ids| *ids == "012").count(), 999);
    assert_eq!(ack(&host, &[&blocked.unwrap()]).0, Code::Ok);
    assert_eq!(receive_one(&host, &push("T")).message_id, "1");
}

#[test]
fn the_host_checks_the_topic_of_a_receive_unless_the_client_names_its_lite_topics() {
    let mut host = broker_with(&["a"]);
    host.add_topic("parent", 1, "LITE");
    configure_group(&host, |group| {
        group.name = "lite".into();
        group.attributes = [("+lite.bind.topic".into(), "parent".into())].into();
    });
    let config = AuthConfig { authentication: true, ..AuthConfig::default() };
    let mut access = Arc::new(AccessControl::new(config, "c", Users::default()));
    let policies = br#"{"policies":[{"entries":[{"resource":"Group:*","actions":["Sub"],"decision":"Allow"}]}]}"#;
    for request in [
        Auth::CreateUser { name: "alice", user: Body(br#"{"password":"s3cret"}"#) },
        Auth::CreateAcl { subject: "User:alice", policies: Body(policies) },
    ] {
        AccessControl::handle(&mut access, &request, Unix(0)).unwrap();
    }
    // Only the host enforces these policies, as it alone knows the address of a forwarded client.
    host.world.borrow_mut().access = access;
    host.principal = Principal::User("alice".into());
    assert_eq!(receive(&host, &simple("T")), (Code::Unauthorized, Vec::new()));
    let lite = ReceiveMessageRequest { group: named("lite"), ..simple("parent") };
    assert_eq!(receive(&host, &lite).0, Code::MessageNotFound);
}
