//! Tests authorization of operations whose request does not name the affected topic or group (SEC-4): transaction
//! checks, reply messages, and the admin request that makes a consumer process a given message.

use super::consumer_groups::consumer_heartbeat;
use super::*;
use skylark_core::auth::AuthConfig;
use skylark_core::ids::LinkId;
use skylark_core::record::properties::encode;
use skylark_core::record::sys_flag::TRANSACTION_COMMIT;
use skylark_core::wire::codes::request;
use skylark_core::wire::request::{Admin, Auth, Body, Pop, ProducerRequest};
use skylark_core::wire::sign::Credentials;
use skylark_core::wire::types::Heartbeat;

/// Connections of the test users.
const ALICE: ConnId = ConnId(2);
const ALICE_AGAIN: ConnId = ConnId(3);
const BOB: ConnId = ConnId(4);

/// A test broker with authentication enabled.
struct AuthWorld(World);

impl AuthWorld {
    /// Creates a broker where Alice may use topic `T`, Bob may use topic `Other`, and both may consume as group `G`.
    fn new(authorization: bool) -> Self {
        let initial_user = Some(Credentials::new("admin", "12345678"));
        let auth = AuthConfig {
            authentication: true,
            authorization: Some(authorization),
            initial_user,
            ..AuthConfig::default()
        };
        let mut world = Self(World::new(BrokerConfig { auth, ..BrokerConfig::default() }));
        for (name, topic) in [("alice", "T"), ("bob", "Other")] {
            world.0.request(Request::Auth(Auth::CreateUser { name, user: Body(br#"{"password":"s3cret"}"#) }));
            let entry =
                |resource: &str| format!(r#"{{"resource":"{resource}","actions":["Pub","Sub"],"decision":"Allow"}}"#);
            let entries = [entry(&format!("Topic:{topic}")), entry("Group:G")].join(",");
            let policies = format!(r#"{{"policies":[{{"entries":[{entries}]}}]}}"#);
            let subject = format!("User:{name}");
            world.0.request(Request::Auth(Auth::CreateAcl { subject: &subject, policies: Body(policies.as_bytes()) }));
        }
        for (conn, name) in [(ALICE, "alice"), (ALICE_AGAIN, "alice"), (BOB, "bob")] {
            world.0.broker.handle_authenticated(conn, &Principal::User(name.into()));
        }
        world
    }

    /// Sends `request` on `conn`. Returns the response, if there is one yet, and the connection and code of each
    /// request that the broker sent.
    fn request(&mut self, conn: ConnId, request: Request<'_>) -> (Option<Reply<ChunkSlice>>, Vec<(ConnId, i32)>) {
        self.0.frames.clear();
        let call = self.0.submit(conn, request);
        let requests = self.drain_requests();
        (self.0.take_reply(call), requests)
    }

    fn drain_requests(&mut self) -> Vec<(ConnId, i32)> {
        self.0.drain();
        self.0.frames.drain(..).map(|(conn, frame)| (conn, with_frame(&frame, |frame| frame.code()))).collect()
    }

    /// Sends a heartbeat for `client` with a producer of group `P`.
    fn heartbeat(&mut self, conn: ConnId, client: &str) {
        let heartbeat = Heartbeat { client_id: client.into(), producers: vec!["P".into()], ..Heartbeat::default() };
        assert!(matches!(self.request(conn, Request::Heartbeat(heartbeat)).0, Some(Reply::HeartbeatDone { .. })));
    }

    /// Advances time by `ms` and returns the connection of each transaction check that the broker sent.
    fn collect_checks(&mut self, ms: u64) -> Vec<ConnId> {
        self.0.frames.clear();
        let mut requests = vec![];
        let end = self.0.now.mono.plus_ms(ms);
        while self.0.now.mono < end {
            self.0.tick(1000);
            requests.extend(
                self.drain_requests().into_iter().filter(|(_, code)| *code == request::CHECK_TRANSACTION_STATE),
            );
        }
        requests.into_iter().map(|(conn, _)| conn).collect()
    }

    fn refusal(&mut self, conn: ConnId, request: Request<'_>) -> String {
        match self.request(conn, request).0 {
            Some(Reply::Refused(refusal)) => refusal.remark,
            other => panic!("not refused: {other:?}"),
        }
    }
}

#[test]
fn checking_and_ending_transactions_needs_pub_permission_sec_4() {
    for authorization in [true, false] {
        let mut world = AuthWorld::new(authorization);
        let half = encode([("TRAN_MSG", "true"), ("PGROUP", "P"), ("UNIQ_KEY", "K")]);
        let (sent, _) = world.request(ALICE, Request::Send(message("T", &half, b"secret")));
        let Some(Reply::Sent(SendResponse { positions: Positions::One(position), queue_offset, .. })) = sent else {
            panic!("{sent:?}")
        };
        world.heartbeat(BOB, "b");
        assert_eq!(world.collect_checks(70_000).is_empty(), authorization);
        world.heartbeat(ALICE, "a");
        world.heartbeat(BOB, "b");
        let requests = world.collect_checks(100_000);
        assert!(requests.len() >= 3 && requests.contains(&ALICE), "{requests:?}");
        assert_eq!(requests.contains(&BOB), !authorization, "{requests:?}");

        let offset = queue_offset as i64;
        let position = position.0 as i64;
        let outcome = TRANSACTION_COMMIT;
        let group = "P";
        let transaction = Some("K");
        let end = || {
            Request::Producer(ProducerRequest::EndTransaction {
                group,
                offset,
                position,
                outcome,
                from_check: false,
                transaction,
            })
        };
        if authorization {
            let reason = world.refusal(BOB, end());
            assert!(reason.contains("User:bob has no permission to access Topic:T"), "{reason}");
            let reason = world.refusal(ConnId(9), end());
            assert!(reason.contains("requires authentication"), "{reason}");
            assert_eq!(world.request(ALICE, end()).0, Some(Reply::Done));
        } else {
            assert_eq!(world.request(BOB, end()).0, Some(Reply::Done));
        }
    }
}

#[test]
fn resuming_transaction_checks_needs_update_permission() {
    let mut world = AuthWorld::new(true);
    world.0.broker.config.transaction_check_max = 0;
    let half = encode([("TRAN_MSG", "true"), ("PGROUP", "P"), ("UNIQ_KEY", "K")]);
    world.request(ALICE, Request::Send(message("T", &half, b"x")));
    world.collect_checks(100_000);
    let log = &world.0.broker.log;
    let mut entries = vec![];
    let discard_topic = log.queues().topic_key("TRANS_CHECK_MAX_TIME_TOPIC").expect("the half message was discarded");
    log.queues().read(discard_topic, 0, 0, 1, &mut entries).expect("entry is cached");
    let id = skylark_core::record::offset_id(&world.0.broker.config.host, entries[0].at);
    let resume = || Request::Admin(Admin::ResumeCheck { topic: None, message: &id });
    assert!(world.refusal(ALICE, resume()).contains("no Update permission"));
    let policies =
        Body(br#"{"policies":[{"entries":[{"resource":"Topic:T","actions":["Update"],"decision":"Allow"}]}]}"#);
    world.0.request(Request::Auth(Auth::UpdateAcl { subject: "User:alice", policies }));
    assert_eq!(world.request(ALICE, resume()).0, Some(Reply::Done));
}

#[test]
fn other_user_cannot_intercept_replies_by_reusing_client_id() {
    let mut world = AuthWorld::new(true);
    let properties = encode([("REPLY_TO_CLIENT", "c"), ("CORRELATION_ID", "7"), ("UNIQ_KEY", "K")]);
    let recipient = |world: &mut AuthWorld| {
        let reply = Request::SendReply(message("DefaultCluster_REPLY_TOPIC", &properties, b"answer"));
        let (_, requests) = world.request(BOB, reply);
        requests.first().map(|(conn, code)| {
            assert_eq!((*code, requests.len()), (request::PUSH_REPLY_MESSAGE_TO_CLIENT, 1));
            *conn
        })
    };
    world.heartbeat(ALICE, "c");
    world.heartbeat(BOB, "c");
    assert_eq!(recipient(&mut world), Some(ALICE));
    world.heartbeat(ALICE_AGAIN, "c");
    assert_eq!(recipient(&mut world), Some(ALICE_AGAIN), "replies follow a reconnect");
    world.0.broker.handle_closed(world.0.now, ALICE);
    assert_eq!(recipient(&mut world), Some(ALICE_AGAIN));
    world.0.broker.handle_closed(world.0.now, ALICE_AGAIN);
    world.heartbeat(BOB, "c");
    assert_eq!(recipient(&mut world), None, "the client id stays reserved for Alice");
    world.0.broker.handle_authenticated(ALICE, &Principal::User("alice".into()));
    world.heartbeat(ALICE, "c");
    assert_eq!(recipient(&mut world), Some(ALICE));
    let unregister = Request::UnregisterClient { client_id: "c", producer_group: Some("P"), consumer_group: None };
    world.request(ALICE, unregister);
    assert_eq!(recipient(&mut world), None);
    world.0.advance(130_000);
    world.heartbeat(BOB, "c");
    assert_eq!(recipient(&mut world), Some(BOB), "the reservation has expired");
}

#[test]
fn direct_consume_needs_sub_permission() {
    let mut world = AuthWorld::new(true);
    let ids = ["T", "Other"].map(|topic| {
        let (sent, _) = world.request(ALICE, Request::Send(message(topic, "", b"x")));
        let Some(Reply::Sent(SendResponse { positions: Positions::One(at), .. })) = sent else { panic!("{sent:?}") };
        skylark_core::record::offset_id(&world.0.broker.config.host, at)
    });
    world.request(ALICE, Request::Heartbeat(consumer_heartbeat("a", "G", vec![])));
    let direct = |id| Admin::ConsumeDirectly {
        group: "G",
        client: Some("a"),
        message: Some(id),
        broker: None,
        topic: None,
        topic_flags: None,
        group_flags: None,
        record: Body(b""),
    };
    let [own, other] = &ids;
    assert_eq!(world.request(ALICE, Request::Admin(direct(own))).1, [(ALICE, request::CONSUME_MESSAGE_DIRECTLY)]);
    let reason = world.refusal(ALICE, Request::Admin(direct(other)));
    assert!(reason.contains("no Sub permission") && !reason.contains("Other"), "{reason}");
    world.0.broker.handle_authenticated(ConnId(9), &Principal::Operator);
    assert_eq!(world.request(ConnId(9), Request::Admin(direct(own))).1, [(ALICE, request::CONSUME_MESSAGE_DIRECTLY)]);
    let reason = world.refusal(ConnId(9), Request::Admin(direct(other)));
    assert!(reason.contains("User:alice has no permission to access Topic:Other"), "{reason}");
}

#[test]
fn disabled_or_deleted_user_is_disconnected_sec_5() {
    let disable = Auth::UpdateUser { name: "alice", user: Body(br#"{"userStatus":"disable"}"#) };
    let delete = |name| Auth::DeleteUser { name };
    let late = ConnId(9);
    let own = ConnId(1);
    for (name, change, expected) in [
        ("alice", disable, &[ALICE, ALICE_AGAIN, late][..]),
        ("bob", delete("bob"), &[BOB, late]),
        ("admin", delete("admin"), &[late, own]),
    ] {
        let mut world = AuthWorld::new(false);
        world.0.broker.handle_authenticated(own, &Principal::User("admin".into()));
        let call = world.0.call();
        assert_eq!(world.0.broker.handle_request(world.0.now, call, Request::Auth(change)), Admission::Accepted);
        // Simulate a race: this connection authenticated before the admin request changed its user, but the broker
        // learns of the authentication only now.
        world.0.broker.handle_authenticated(late, &Principal::User(name.into()));
        // Some requests are exempt from authentication.
        world.0.broker.handle_authenticated(ConnId(10), &Principal::Anonymous);
        let mut closed = vec![];
        let mut responded = false;
        while let Some(output) = world.0.broker.poll_output() {
            match output {
                Output::Close { conn } => {
                    assert!(conn != own || responded, "the response must be sent before the connection closes");
                    closed.push(conn);
                }
                Output::Reply { .. } => responded = true,
                Output::Store(store_request) => world.0.execute(store_request),
                _ => {}
            }
        }
        assert_eq!(closed, expected);
    }
}

#[test]
fn canceling_timer_message_needs_pub_permission() {
    let mut world = AuthWorld::new(true);
    let time = (world.0.now.wall.0 + 60_000).to_string();
    let cancel = encode([("TIMER_DELIVER_MS", &*time), ("TIMER_DEL_UNIQKEY", "T+K"), ("UNIQ_KEY", "K")]);
    let reason = world.refusal(BOB, Request::Send(message("Other", &cancel, b"x")));
    assert!(reason.contains("of another topic"), "{reason}");
    assert!(matches!(world.request(ALICE, Request::Send(message("T", &cancel, b"x"))).0, Some(Reply::Sent(_))));
}

#[test]
fn viewing_message_needs_get_permission_sec_4() {
    let mut world = AuthWorld::new(true);
    let (sent, _) = world.request(ALICE, Request::Send(message("T", "", b"x")));
    let Some(Reply::Sent(SendResponse { positions: Positions::One(at), .. })) = sent else { panic!("{sent:?}") };
    let view = || Request::ViewMessage { position: at.0 as i64 };
    let reason = world.refusal(ALICE, view());
    assert!(reason.contains("no Get permission") && !reason.contains("Topic:"), "{reason}");
    for (name, resource) in [("alice", "Topic:T"), ("bob", "Cluster:DefaultCluster")] {
        let policies = format!(
            r#"{{"policies":[{{"entries":[{{"resource":"{resource}","actions":["Get"],"decision":"Allow"}}]}}]}}"#
        );
        let subject = format!("User:{name}");
        world.0.request(Request::Auth(Auth::UpdateAcl { subject: &subject, policies: Body(policies.as_bytes()) }));
    }
    for conn in [ALICE, BOB] {
        assert!(matches!(world.request(conn, view()).0, Some(Reply::Messages(_))));
    }
}

/// A NameServer with authentication refuses an unsigned route request, which would leave pop consumers without queues.
#[test]
fn route_request_for_a_queue_assignment_is_signed() {
    let auth = AuthConfig { inner: Some(Credentials::new("inner-user", "s3cret")), ..AuthConfig::default() };
    let mut world = World::new(BrokerConfig { auth, namesrvs: vec!["n:9876".into()], ..BrokerConfig::default() });
    let addrs = ConnAddrs { peer: ([127, 0, 0, 1], 9876).into(), local: ([127, 0, 0, 1], 5000).into() };
    world.broker.handle_linked(world.now, LinkId(0), ConnId(9), addrs);
    world.drain();
    let query = br#"{"clientId":"a","consumerGroup":"G","messageModel":"CLUSTERING","strategyName":"AVG","topic":"T"}"#;
    let call = world.call();
    let _ = world.broker.handle_request(world.now, call, Request::Pop(Pop::Assignment { query: Body(query) }));
    let Some(Output::SendFrame { conn: ConnId(9), frame }) = world.broker.poll_output() else {
        panic!("expected a request to the NameServer")
    };
    let frame = String::from_utf8_lossy(&frame);
    assert!(frame.contains("inner-user") && frame.contains("Signature"), "{frame}");
}

#[test]
fn forbidden_send_of_a_combined_request_fails_alone() {
    let mut world = AuthWorld::new(true);
    let dispatch = encode([("INNER_MULTI_DISPATCH", "%LMQ%bob")]);
    let own = message("T", "", b"x");
    let body = combined::body_of(&[own, message("Other", "", b"x"), own, message("T", &dispatch, b"x"), own]);
    let denied = Err(Code::NO_PERMISSION);
    assert_eq!(
        combined::offsets(world.request(ALICE, combined::request(&body)).0),
        [Ok(0), denied, Ok(1), denied, Ok(2)]
    );
}
