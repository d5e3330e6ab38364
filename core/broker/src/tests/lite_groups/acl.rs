//! Tests that principals who share a lite group reach only their own lite topics (SEC-4).

use super::*;
use skylark_core::auth::AuthConfig;
use skylark_core::wire::request::Auth;
use skylark_core::wire::sign::Credentials;

/// Both users claim the same client id.
const ALICE: Client = (ConnId(11), "same");
const BOB: Client = (ConnId(12), "same");

impl LiteWorld {
    /// Creates a broker on which Alice may read lite topic `a`, and Bob lite topic `b`.
    fn with_users(attributes: &[(&str, &str)]) -> Self {
        let initial_user = Some(Credentials::new("admin", "12345678"));
        let auth = AuthConfig { authentication: true, initial_user, ..AuthConfig::default() };
        let mut lite = Self::with_config(BrokerConfig { auth, ..BrokerConfig::default() }, attributes);
        lite.world.broker.handle_authenticated(ConnId(1), &Principal::Operator);
        for (name, (conn, _)) in [("alice", ALICE), ("bob", BOB)] {
            lite.world.request(Request::Auth(Auth::CreateUser { name, user: Body(br#"{"password":"s3cret"}"#) }));
            lite.set_policy(name, "Group:G", "Allow");
            lite.set_policy(name, &format!("Topic:T/{}", &name[..1]), "Allow");
            lite.world.broker.handle_authenticated(conn, &Principal::User(name.into()));
        }
        lite
    }

    fn set_policy(&mut self, user: &str, resource: &str, decision: &str) {
        let entry = format!(r#"{{"resource":"{resource}","actions":["Sub"],"decision":"{decision}"}}"#);
        let subject = format!("User:{user}");
        let policies = format!(r#"{{"policies":[{{"entries":[{entry}]}}]}}"#);
        let request = Auth::UpdateAcl { subject: &subject, policies: Body(policies.as_bytes()) };
        assert_eq!(self.world.request(Request::Auth(request)), Some(Reply::Done));
    }
}

#[test]
fn the_rules_require_permission_for_each_named_lite_topic() {
    let lite = LiteWorld::with_users(&[]);
    let (alice, ip) = lite.world.broker.conn_identity(ALICE.0);
    let is_allowed = |request| lite.world.broker.tables.access.permit(&alice, ip, &request).is_ok();
    let ack = |lite| Request::Pop(Pop::Ack { group: "G", queue: PARENT, receipt: "0 1", offset: 0, lite });
    assert!(is_allowed(ack(Some("a"))) && !is_allowed(ack(Some("b"))) && !is_allowed(ack(Some(""))));
    for (group, names, expected) in [("G", r#""a""#, true), ("G", r#""a","b""#, false), ("H", r#""a""#, false)] {
        let body = format!(r#"{{"subscriptionSet":[{{"group":"{group}","topic":"T","liteTopicSet":[{names}]}}]}}"#);
        let request = Request::Lite(Lite::Subscribe { changes: Body(body.as_bytes()) });
        assert_eq!(lite.world.broker.tables.access.permit(&alice, ip, &request).is_ok(), expected, "{body}");
    }
    assert!(!is_allowed(Request::Lite(Lite::List { topic: "T", prefix: None, cursor: None, limit: None })));
}

#[test]
fn another_principals_client_id_reaches_nothing() {
    let mut lite = LiteWorld::with_users(&[]);
    lite.send("a0 b0");
    lite.subscribe(ALICE, Add, "a");
    assert_eq!(lite.try_pop(BOB).code(), Code::SUBSCRIPTION_NOT_EXIST);
    lite.subscribe(BOB, Replace, "b");
    assert_eq!(lite.consume(BOB), "b0");
    lite.subscribe(BOB, Clear, "");
    assert_eq!(lite.consume(ALICE), "a0");
}

#[test]
fn a_revoked_permission_ends_the_subscription() {
    let mut lite = LiteWorld::with_users(&[]);
    lite.subscribe(ALICE, Add, "a");
    lite.set_policy("alice", "Topic:T/a", "Deny");
    lite.send("a0");
    assert_eq!(lite.consume(ALICE), "");
    assert_eq!(lite.notices(), ["same:a"]);
}

#[test]
fn a_wildcard_group_needs_the_whole_parent_at_each_pop() {
    let mut lite = LiteWorld::with_users(&[WILDCARD]);
    assert_eq!(lite.change(ALICE, Replace, "", None), Code::NO_PERMISSION);
    for (name, client) in [("alice", ALICE), ("bob", BOB)] {
        lite.set_policy(name, "Topic:T", "Allow");
        lite.subscribe(client, Replace, "");
    }
    let waiting = lite.start_pop(ALICE, 9000, None);
    lite.set_policy("alice", "Topic:T/b", "Deny");
    lite.send("b0");
    assert_eq!(lite.world.take_reply(waiting).map(|reply| reply.code()), Some(Code::NO_PERMISSION));
    assert_eq!(lite.consume(BOB), "b0");
}

#[test]
fn dead_letters_need_permission_for_the_whole_parent() {
    let mut lite = LiteWorld::with_users(&[]);
    let position = lite.world.send_lite("b", "b0");
    let send_back = |origin_topic| Request::SendBack {
        position,
        group: "G",
        delay_level: -1,
        origin_id: "",
        origin_topic,
        max_reconsume_times: None,
        failure: None,
    };
    assert_eq!(lite.request(ALICE.0, send_back("%LMQ%$T$a")).code(), Code::NO_PERMISSION);
    assert_eq!(lite.request(BOB.0, send_back("%LMQ%$T$b")), Reply::Done);
    let peek = Request::Pop(Pop::Peek { group: "G", queue: QueueRef { topic: "%DLQ%G", queue_id: 0 }, max: 1 });
    for request in [Request::Pull(pull("%DLQ%G", 0)), peek] {
        assert_eq!(lite.request(ALICE.0, request).code(), Code::NO_PERMISSION);
    }
    lite.set_policy("alice", "Topic:T", "Allow");
    assert_eq!(lite.request(ALICE.0, Request::Pull(pull("%DLQ%G", 0))).code(), Code::SUCCESS);
}
