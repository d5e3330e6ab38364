//! Tests of settings, registration and Telemetry commands against an in-memory broker.

use alloc::sync::Arc;
use core::pin::pin;

use prost::Message as _;
use skylark_core::auth::{AccessControl, AuthConfig, Users};
use skylark_core::config::BrokerConfig;
use skylark_core::prelude::*;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Request};

use super::{on_broker_request, on_closed, on_command, repeat_settings};
use crate::consumer::tests::{code_of, configure_group, named, receive, simple, subscribe_lite};
use crate::proto::{
    ClientType, Command, CustomizedBackoff, Duration, EndTransactionRequest, Endpoints, ExponentialBackoff,
    HeartbeatRequest, Language, MessageType, NotifyClientTerminationRequest, PubSub, Publishing, Resource, Settings,
    Strategy, Subscription, SubscriptionEntry, TelemetryCommand, ThreadStackTrace, TransactionResolution, UserAgent,
    VerifyMessageResult,
};
use crate::testing::{TestHost, message, poll_once, unframe};
use crate::{Code, GrpcCode, GrpcError, Host, Method, Status};

fn consumer(kind: ClientType, language: Language, version: &str) -> Settings {
    let topic = Some(Resource { resource_namespace: "ns".into(), name: "T".into() });
    let subscriptions = [SubscriptionEntry { topic, expression: None }].into();
    Settings {
        client_type: Some(kind.into()),
        access_point: Some(Endpoints::default()),
        pub_sub: Some(PubSub::Subscription(Subscription {
            group: named("G"),
            subscriptions,
            ..Subscription::default()
        })),
        user_agent: Some(UserAgent { language: language.into(), version: version.into(), ..UserAgent::default() }),
        ..Settings::default()
    }
}

fn java_consumer() -> Settings {
    consumer(ClientType::PushConsumer, Language::Java, "5.2.2")
}

fn producer() -> Settings {
    Settings { pub_sub: Some(PubSub::Publishing(Publishing::default())), ..Settings::default() }
}

fn write(host: &TestHost, status: Option<Status>, command: Command) -> Result<Vec<TelemetryCommand>, GrpcError> {
    let message = TelemetryCommand { status, command: Some(command) }.encode_to_vec();
    Ok(host.run(on_command(host, message.into()))?.iter().map(|framed| unframe(framed)).collect())
}

fn exchange(host: &TestHost, settings: Settings) -> Settings {
    let TelemetryCommand { status, command } = write(host, None, Command::Settings(settings)).unwrap().remove(0);
    assert!(status.unwrap().is_ok());
    let Some(Command::Settings(settings)) = command else { panic!("expected settings") };
    settings
}

/// Returns the commands for the requests that the broker has sent to a session.
fn commands(host: &TestHost) -> Vec<Command> {
    let framed = host.take_frames().into_iter().filter_map(|frame| on_broker_request(host, frame));
    framed.map(|framed| unframe::<TelemetryCommand>(&framed).command.unwrap()).collect()
}

/// Returns a response's body or its error message.
fn text<L>(reply: Reply<L>) -> String {
    match reply {
        Reply::Body(body) => String::from_utf8(body).unwrap(),
        Reply::Refused(refusal) => refusal.remark,
        _ => panic!("expected a body"),
    }
}

fn connections(host: &TestHost) -> String {
    text(host.run(host.call(Request::Admin(Admin::ConsumerConnections { group: "G" }))))
}

#[test]
fn consumer_settings_reflect_the_group() {
    let host = TestHost::new();
    configure_group(&host, |group| {
        group.orderly = true;
        group.retry_max = 2;
        group.retry_policy = r#"{"customizedRetryPolicy":{"next":[100,2500]}}"#.into();
    });
    let settings = exchange(&host, java_consumer());
    let policy = settings.backoff_policy.unwrap();
    let next = [100, 2500].map(Duration::from_ms).into();
    assert_eq!(
        (policy.max_attempts, policy.strategy),
        (3, Some(Strategy::CustomizedBackoff(CustomizedBackoff { next })))
    );
    let Some(PubSub::Subscription(subscription)) = settings.pub_sub else { panic!("expected a subscription") };
    assert_eq!((subscription.fifo, subscription.receive_batch_size), (Some(true), Some(32)));
    assert_eq!(subscription.long_polling_timeout, Some(Duration::from_ms(120_000)));
    assert_eq!((subscription.lite_subscription_quota, subscription.max_lite_topic_size), (Some(2000), Some(64)));
    assert_eq!(subscription.subscriptions[0].topic.as_ref().unwrap().resource_namespace, "ns");
    assert!(!settings.metric.unwrap().on);
    assert_eq!(repeat_settings(&host), None);
}

#[test]
fn producer_settings_have_the_body_limit() {
    let settings = exchange(&TestHost::new(), producer());
    let publishing = Publishing { topics: Vec::new(), max_body_size: 4 << 20, validate_message_type: true };
    assert_eq!(settings.pub_sub, Some(PubSub::Publishing(publishing)));
    assert_eq!(settings.backoff_policy.unwrap().max_attempts, 3);
}

#[test]
fn node_gets_an_exponential_policy_in_its_unit_and_repeated_settings() {
    let host = TestHost::new();
    for (version, scale) in [("1.0.8", 1000), ("1.1.0", 1)] {
        let settings = exchange(&host, consumer(ClientType::PushConsumer, Language::NodeJs, version));
        let [initial, max] = [1000, 7_200_000].map(|ms| Some(Duration::from_ms(ms * scale)));
        let expected = Strategy::ExponentialBackoff(ExponentialBackoff { initial, max, multiplier: 2.0 });
        assert_eq!(settings.backoff_policy.clone().unwrap().strategy, Some(expected));
        let repeated: TelemetryCommand = unframe(&repeat_settings(&host).unwrap());
        assert_eq!(repeated.command, Some(Command::Settings(settings)));
    }
}

#[test]
fn metrics_are_on_only_for_the_python_version_that_needs_them() {
    let host = TestHost::new();
    let is_on =
        |version| exchange(&host, consumer(ClientType::PushConsumer, Language::Python, version)).metric.unwrap().on;
    assert_eq!(["5.1.0", "5.1.2"].map(is_on), [true, false]);
}

#[test]
fn invalid_settings_end_the_stream() {
    let host = TestHost::new();
    host.add_topic("T", 1, "LITE");
    configure_group(&host, |group| group.attributes = [("+lite.bind.topic".into(), "T".into())].into());
    for settings in [Settings::default(), java_consumer()] {
        assert_eq!(write(&host, None, Command::Settings(settings)).unwrap_err().code, GrpcCode::InvalidArgument);
    }
}

#[test]
fn a_consumer_is_listed_with_its_language_until_it_terminates() {
    let host = TestHost::new();
    exchange(&host, consumer(ClientType::PushConsumer, Language::NodeJs, "1.0.8"));
    on_closed(&host);
    let heartbeat = HeartbeatRequest { group: named("G"), client_type: ClientType::PushConsumer.into() };
    for _ in 0..3 {
        host.advance(60_000);
        assert_eq!(code_of(&host, Method::Heartbeat, &heartbeat), Code::Ok);
    }
    let listed = connections(&host);
    assert!(listed.contains(r#""language":"NODE_JS""#) && listed.contains(r#""topic":"T""#), "{listed}");
    code_of(&host, Method::NotifyClientTermination, &NotifyClientTerminationRequest { group: named("G") });
    assert!(connections(&host).contains("not online"));
}

#[test]
fn consumers_without_settings_register_without_a_subscription_conflict() {
    let mut first = TestHost::new();
    first.metadata.language = "GO".into();
    let second = first.connect();
    let third = first.connect();
    for (host, topic) in [(&first, "T"), (&second, "U")] {
        host.add_topic(topic, 1, "");
        assert_eq!(receive(host, &simple(topic)).0, Code::MessageNotFound);
    }
    let heartbeat = HeartbeatRequest { group: named("G"), client_type: ClientType::SimpleConsumer.into() };
    assert_eq!(code_of(&third, Method::Heartbeat, &heartbeat), Code::Ok);
    let listed = connections(&first);
    assert_eq!(listed.matches("clientId").count(), 3);
    for part in [r#""language":"GO""#, r#""topic":"T""#, r#""topic":"U""#] {
        assert!(listed.contains(part), "{listed}");
    }
    assert!(!listed.contains("disagreement"), "{listed}");
}

#[test]
fn transaction_checks_reach_a_producer_only_while_it_has_a_stream() {
    let host = TestHost::new();
    host.add_topic("T", 1, "");
    exchange(&host, producer());
    let sent = host.send([message("T", "a", |system| system.set_message_type(MessageType::Transaction))]);
    let keep_alive = |seconds| {
        for _ in 0..seconds / 10 {
            code_of(&host, Method::Heartbeat, &HeartbeatRequest { group: None, client_type: 1 });
            host.advance(10_000);
        }
    };
    keep_alive(70);
    let Command::RecoverOrphanedTransaction(check) = commands(&host).remove(0) else { panic!("expected a check") };
    assert_eq!((&check.transaction_id, check.message.unwrap().topic), (&sent.entries[0].transaction_id, named("T")));

    on_closed(&host);
    keep_alive(70);
    assert!(host.take_frames().is_empty());
    exchange(&host, producer());
    keep_alive(70);
    assert!(!commands(&host).is_empty());

    let commit = EndTransactionRequest {
        topic: named("T"),
        message_id: "a".into(),
        transaction_id: check.transaction_id,
        resolution: TransactionResolution::Commit.into(),
        ..EndTransactionRequest::default()
    };
    assert_eq!(code_of(&host, Method::EndTransaction, &commit), Code::Ok);
    assert_eq!(host.stored("T", 0).len(), 1);
}

#[test]
fn rounds_without_a_producer_to_ask_do_not_use_up_the_checks() {
    let config =
        BrokerConfig { transaction_check_interval: 10_000, transaction_check_max: 3, ..BrokerConfig::default() };
    let host = TestHost::with_config(config);
    host.add_topic("T", 1, "");
    host.send([message("T", "a", |system| system.set_message_type(MessageType::Transaction))]);
    host.advance(600_000);
    exchange(&host, producer());
    host.advance(100_000);
    assert_eq!(commands(&host).len(), 3);
    assert_eq!(host.stored("TRANS_CHECK_MAX_TIME_TOPIC", 0).len(), 1);
}

/// Makes an admin request that the broker forwards to `client`, which passes each command to `answer`.
fn forward(client: &TestHost, request: Admin<'_>, answer: impl FnMut(Command)) -> String {
    let admin = client.connect();
    let mut call = pin!(admin.call(Request::Admin(request)));
    assert!(poll_once(call.as_mut()).is_pending());
    commands(client).into_iter().for_each(answer);
    text(admin.run(call))
}

#[test]
fn admin_tools_get_running_info_and_stack_traces() {
    let host = TestHost::new();
    exchange(&host, java_consumer());
    let request = |stacks| Admin::RunningInfo { group: "G", client: &host.metadata.client_id, stacks };
    let info = forward(&host, request(true), |command| {
        let Command::PrintThreadStackTrace(command) = command else { panic!("expected a stack trace command") };
        let trace = ThreadStackTrace { nonce: command.nonce, thread_stack_trace: Some("at \"main\"".into()) };
        assert_eq!(write(&host, None, Command::ThreadStackTrace(trace)), Ok(Vec::new()));
    });
    assert!(info.starts_with(r#"{"jstack":"at \"main\"","mqTable":{}"#), "{info}");
    on_closed(&host);
    assert!(forward(&host, request(false), |_| panic!("no command")).contains(r#""topic":"T""#));
    assert!(forward(&host, request(true), |_| panic!("no command")).contains("no Telemetry stream"));
}

#[test]
fn admin_tools_can_make_a_consumer_verify_a_message() {
    let host = TestHost::new();
    host.add_topic("T", 1, "");
    host.send([message("T", "a", |_| {})]);
    exchange(&host, java_consumer());
    let request = Admin::ConsumeDirectly {
        group: "G",
        client: None,
        message: Some("7F00000100002A9F0000000000000000"),
        broker: None,
        topic: None,
        topic_flags: None,
        group_flags: None,
        record: skylark_core::wire::request::Body(&[]),
    };
    for (code, expected) in
        [(Code::Ok, "CR_SUCCESS"), (Code::FailedToConsumeMessage, "CR_LATER"), (Code::NotImplemented, "cannot verify")]
    {
        let result = forward(&host, request, |command| {
            let Command::VerifyMessage(command) = command else { panic!("expected a verify command") };
            assert_eq!(command.message.unwrap().body, "a");
            let result = Command::VerifyMessageResult(VerifyMessageResult { nonce: command.nonce });
            write(&host, Some(Status::new(code, "")), result).unwrap();
        });
        assert!(result.contains(expected), "{result}");
    }
}

#[test]
fn a_takeover_is_reported_on_the_stream_although_the_subscription_was_forwarded() {
    let host = TestHost::new();
    host.add_topic("T", 1, "LITE");
    configure_group(&host, |group| {
        let attributes = [("+lite.bind.topic", "T"), ("+lite.sub.model", "Exclusive")];
        group.attributes = attributes.map(|(name, value)| (name.into(), value.into())).into();
    });
    exchange(&host, consumer(ClientType::LitePushConsumer, Language::Golang, "5.1.4"));
    let mut forwarded = host.connect();
    forwarded.metadata = host.metadata.clone();
    let successor = host.connect();
    assert_eq!([&forwarded, &successor].map(|host| subscribe_lite(host, "chat")), [Code::Ok; 2]);
    assert!(matches!(&commands(&host)[..], [Command::NotifyUnsubscribeLite(command)] if command.lite_topic == "chat"));
    host.send([message("T", "a", |system| system.lite_topic = Some("chat".into()))]);
    assert_eq!([&host, &successor].map(|host| receive(host, &simple("T")).1.len()), [0, 1]);
}

#[test]
fn a_receive_that_overtakes_the_lite_subscription_does_not_consume_the_parent_topic() {
    let host = TestHost::new();
    host.add_topic("T", 1, "LITE");
    host.send([message("T", "a", |system| system.lite_topic = Some("chat".into()))]);
    exchange(&host, consumer(ClientType::LiteSimpleConsumer, Language::Python, "5.1.2"));
    assert_eq!(receive(&host, &simple("T")).0, Code::MessageNotFound);
    assert_eq!(subscribe_lite(&host, "chat"), Code::Ok);
    assert_eq!(receive(&host, &simple("T")).1.len(), 1);
}

#[test]
fn a_client_without_permission_neither_joins_a_group_nor_receives() {
    let host = TestHost::new();
    host.add_topic("T", 1, "");
    host.send([message("T", "a", |_| {})]);
    let config = AuthConfig { authentication: true, ..AuthConfig::default() };
    let strict = Arc::new(AccessControl::new(config, "c", Users::default()));
    let open = core::mem::replace(&mut host.world.borrow_mut().access, strict);
    assert_eq!(write(&host, None, Command::Settings(java_consumer())).unwrap_err().code, GrpcCode::Unauthenticated);
    assert_eq!(receive(&host, &simple("T")), (Code::Unauthorized, Vec::new()));
    assert_eq!(subscribe_lite(&host, "chat"), Code::Unauthorized);
    let heartbeat = HeartbeatRequest { group: named("G"), client_type: ClientType::PushConsumer.into() };
    assert_eq!(code_of(&host, Method::Heartbeat, &heartbeat), Code::Unauthorized);
    host.world.borrow_mut().access = open;
    assert!(connections(&host).contains("not online"));
}
