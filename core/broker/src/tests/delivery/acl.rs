//! Tests the permissions of gRPC consumers (SEC-4).

use super::*;
use skylark_core::auth::AuthConfig;
use skylark_core::wire::request::Auth;
use skylark_core::wire::sign::Credentials;

impl Fixture {
    /// Creates a broker on which `PUSH` is the user `alice`, with `Sub` on the group.
    fn with_user(mode: Mode) -> Self {
        let initial_user = Some(Credentials::new("admin", "12345678"));
        let auth = AuthConfig { authentication: true, initial_user, ..AuthConfig::default() };
        let mut fixture = Self::with_config(mode, BrokerConfig { auth, ..BrokerConfig::default() });
        fixture.world.broker.handle_authenticated(ConnId(1), &Principal::Operator);
        fixture.ok(Request::Auth(Auth::CreateUser { name: "alice", user: Body(br#"{"password":"s3cret"}"#) }));
        fixture.set_policy("Group:G", "Allow");
        fixture.world.broker.handle_authenticated(PUSH.conn, &Principal::User("alice".into()));
        fixture
    }

    fn set_policy(&mut self, resource: &str, decision: &str) {
        let entry = format!(r#"{{"resource":"{resource}","actions":["Sub"],"decision":"{decision}"}}"#);
        let policies = format!(r#"{{"policies":[{{"entries":[{entry}]}}]}}"#);
        self.ok(Request::Auth(Auth::UpdateAcl { subject: "User:alice", policies: Body(policies.as_bytes()) }));
    }

    fn permits(&self, request: &Request<'_>) -> bool {
        let (alice, ip) = self.world.broker.conn_identity(PUSH.conn);
        self.world.broker.tables.access.permit(&alice, ip, request).is_ok()
    }

    /// Returns whether the user may acknowledge, delay and dead-letter a message.
    fn permits_each(&self, message: &Message) -> [bool; 3] {
        [message.ack(), message.change(0, false), message.dead_letter()].map(|request| self.permits(&request))
    }
}

#[test]
fn a_consumer_needs_the_group_and_the_whole_topic() {
    for mode in [Mode::Unordered, Mode::Ordered] {
        let mut fixture = Fixture::with_user(mode);
        fixture.send("a0");
        fixture.set_policy("Topic:T/a", "Allow");
        assert_eq!(fixture.request(PUSH.conn, PUSH.request()).map(|reply| reply.code()), Some(Code::NO_PERMISSION));
        fixture.set_policy("Topic:T", "Allow");
        let received = fixture.receive(PUSH);
        assert_eq!(fixture.permits_each(&received[0]), [true; 3]);
        for resource in ["Topic:T", "Group:G"] {
            fixture.set_policy(resource, "Deny");
            assert_eq!(fixture.permits_each(&received[0]), [false; 3], "{resource}");
            assert_eq!(fixture.permits(&PUSH.request()), resource != "Group:G", "the broker checks the topic");
            fixture.set_policy(resource, "Allow");
        }
    }
}

#[test]
fn a_lite_consumer_needs_only_its_own_lite_topics() {
    let mut fixture = Fixture::with_user(Mode::Lite);
    fixture.set_policy("Topic:T/a", "Allow");
    fixture.subscribe(PUSH, "a b");
    fixture.send("a0 b0");
    let mut received = fixture.receive(PUSH);
    assert_eq!((&*text(&received), fixture.permits_each(&received[0])), ("a0#1", [true; 3]));
    for lite in [Some("b".into()), None] {
        received[0].position.lite = lite;
        assert_eq!(fixture.permits_each(&received[0]), [false; 3]);
    }
}

#[test]
fn a_pop_retry_topic_needs_its_real_group_and_topic() {
    let mut fixture = Fixture::with_user(Mode::Unordered);
    fixture.world.broker.handle_authenticated(SIMPLE.conn, &Principal::Operator);
    fixture.send("a0");
    fixture.receive(SIMPLE);
    fixture.run(INVISIBLE_MS + REVIVE_MS);
    fixture.set_policy("Group:G*", "Allow");
    let read = || Request::Pull(PullMessage { group: "G2", ..pull("%RETRY%G_T", 0) });
    let code = |fixture: &mut Fixture, request| fixture.request(PUSH.conn, request).map(|reply| reply.code());
    let forged = properties::encode([(properties::RETRY_TOPIC, "T")]);
    assert!(!fixture.permits(&Request::Send(message("%RETRY%G", &forged, b"forged"))));
    let requests = [
        read(),
        Consumer { topic: "%RETRY%G_T", ..PUSH }.request(),
        Request::Admin(skylark_core::wire::request::Admin::DeleteTopic { topic: "%RETRY%G_T" }),
    ];
    for request in requests {
        assert_eq!(code(&mut fixture, request), Some(Code::NO_PERMISSION));
    }
    fixture.set_policy("Topic:T", "Allow");
    assert_eq!(code(&mut fixture, read()), Some(Code::SUCCESS));
    assert_eq!(code(&mut fixture, Request::Send(message("%RETRY%G_T", "", b"forged"))), Some(Code::NO_PERMISSION));
    assert_eq!(fixture.consume(SIMPLE), "a0#2");
}
