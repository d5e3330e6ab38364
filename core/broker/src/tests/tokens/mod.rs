//! Tests what the broker does for token holders: the role, the subject on messages, quotas and revocation.

mod isolation;
mod rooms;

use alloc::sync::Arc;

use super::*;
use skylark_core::auth::{AuthConfig, Grants, Subject, TokenConfig, Users, token_secret};
use skylark_core::config::Quota;
use skylark_core::record::properties::{LITE_TOPIC, SUBJECT, encode};
use skylark_core::record::sys_flag::TRANSACTION_COMMIT;
use skylark_core::record::{Record, batch};
use skylark_core::wire::names::READER_GROUP;
use skylark_core::wire::request::{Admin, Auth, Body, Group, Lane, ProducerRequest};

const OPERATOR: ConnId = ConnId(1);
const ALICE: ConnId = ConnId(2);
const ALICE_AGAIN: ConnId = ConnId(3);
const BOB: ConnId = ConnId(4);
const REPLY_TOPIC: &str = "DefaultCluster_REPLY_TOPIC";

/// A broker with the topics `inbox`, `requests` and `news`, and the role `web` without policies.
struct TokenWorld {
    world: World,
}

/// Returns a holder whose token grants the lite topic of its own name, which counts only with a `${grant}` policy.
fn principal(id: &str) -> Principal {
    holder(id, &format!(r#"{{"read":["inbox/{id}"],"write":["inbox/{id}"]}}"#), None)
}

fn holder(id: &str, claim: &str, issued_at: Option<Unix>) -> Principal {
    let grants = Grants::parse(claim).expect("a valid claim");
    Principal::Token(Arc::new(Subject { id: format!("id|{id}").into(), name: id.into(), issued_at, grants }))
}

impl TokenWorld {
    fn new(config: BrokerConfig) -> Self {
        let secret = token_secret(&"s".repeat(32)).expect("a valid secret");
        let tokens = TokenConfig { secret, role: "web".into(), ..TokenConfig::default() };
        let auth = AuthConfig { authentication: true, tokens, ..AuthConfig::default() };
        let mut this = Self { world: World::new(BrokerConfig { auth, ..config }) };
        this.world.broker.handle_authenticated(OPERATOR, &Principal::Operator);
        this.ok(OPERATOR, Request::Auth(Auth::CreateUser { name: "web", user: Body(br#"{"password":"s3cret"}"#) }));
        for topic in ["inbox", "requests", "news"] {
            this.ok(OPERATOR, Request::UpdateTopic { config: topics::plain_config(topic, 1, 6) });
        }
        for (conn, name) in [(ALICE, "alice"), (ALICE_AGAIN, "alice"), (BOB, "bob")] {
            this.world.broker.handle_authenticated(conn, &principal(name));
        }
        this
    }

    fn set_policy(&mut self, resource: &str, actions: &str, decision: &str) {
        let actions = actions.replace(',', r#"",""#);
        let entry = format!(r#"{{"resource":"{resource}","actions":["{actions}"],"decision":"{decision}"}}"#);
        let policies = format!(r#"{{"policies":[{{"entries":[{entry}]}}]}}"#);
        self.ok(OPERATOR, Request::Auth(Auth::UpdateAcl { subject: "User:web", policies: Body(policies.as_bytes()) }));
    }

    fn allow(&mut self, resource: &str, actions: &str) {
        self.set_policy(resource, actions, "Allow");
    }

    fn create_group(&mut self, name: &str) {
        let config = format!(r#"{{"groupName":"{name}"}}"#);
        self.ok(OPERATOR, Request::Group(Group::Update { config: Body(config.as_bytes()) }));
    }

    fn request(&mut self, conn: ConnId, request: Request<'_>) -> Option<Reply<ChunkSlice>> {
        self.world.request_on(conn, request)
    }

    #[track_caller]
    fn ok(&mut self, conn: ConnId, request: Request<'_>) -> Option<Reply<ChunkSlice>> {
        let reply = self.request(conn, request);
        assert!(!matches!(reply, Some(Reply::Refused(_))), "{reply:?}");
        reply
    }

    #[track_caller]
    fn assert_refused(&mut self, conn: ConnId, request: Request<'_>, code: Code, reason: &str) {
        let reply = self.request(conn, request);
        let is_expected = matches!(&reply, Some(Reply::Refused(r)) if r.code == code && r.remark.contains(reason));
        assert!(is_expected, "{reply:?}");
    }

    /// Sends a message and returns its physical offset.
    #[track_caller]
    fn send(&mut self, conn: ConnId, topic: &str, properties: &[(&str, &str)], body: &[u8]) -> i64 {
        match self.request(conn, Request::Send(message(topic, &encode(properties.iter().copied()), body))) {
            Some(Reply::Sent(SendResponse { positions: Positions::One(at), .. })) => at.0 as i64,
            other => panic!("expected a send response, got {other:?}"),
        }
    }

    /// Returns the body and the `__SUBJECT` properties of each message in a topic.
    fn read_all(&mut self, topic: &str) -> Vec<String> {
        let Some(Reply::Pulled(pulled)) = self.request(OPERATOR, read(topic, 0)) else { return vec![] };
        let describe = |slice: &ChunkSlice| {
            let record = Record::parse(slice.as_ref()).expect("a valid record").0;
            let subjects = properties::iter(record.properties).filter(|(name, _)| *name == SUBJECT);
            subjects.fold(String::from_utf8_lossy(record.body).into_owned(), |text, (_, id)| text + " by " + id)
        };
        pulled.slices.iter().map(describe).collect()
    }

    fn advance(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.world.tick(1000);
            self.world.drain();
        }
    }
}

fn read(topic: &str, offset: i64) -> Request<'_> {
    Request::Pull(PullMessage { group: READER_GROUP, max: 4096, ..pull(topic, offset) })
}

fn producer_heartbeat(client: &str) -> Request<'static> {
    Request::Heartbeat(Heartbeat { client_id: client.into(), producers: vec!["P".into()], ..Heartbeat::default() })
}

fn commit(offset: i64, position: i64, key: &str) -> Request<'_> {
    let group = "P";
    let outcome = TRANSACTION_COMMIT;
    let transaction = Some(key);
    Request::Producer(ProducerRequest::EndTransaction {
        group,
        offset,
        position,
        outcome,
        from_check: false,
        transaction,
    })
}

fn batch_of(properties: &[&str]) -> Vec<u8> {
    let mut body = Vec::new();
    for properties in properties {
        batch::write(&batch::BatchEntry { flag: 0, body: b"batched", properties }, &mut body);
    }
    body
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

#[test]
fn every_kind_of_message_carries_the_senders_subject_and_no_forged_one() {
    for (conn, suffix) in [(ALICE, " by id|alice"), (OPERATOR, "")] {
        let mut world = TokenWorld::new(BrokerConfig::default());
        world.allow("Topic:*", "Pub");
        let forged = (SUBJECT, "bob");
        let position = world.send(conn, "requests", &[forged], b"single");
        let text = encode([forged]);
        let body = batch_of(&[&encode([forged]), ""]);
        world.ok(conn, Request::Send(SendMessage { batch: true, ..message("requests", &text, &body) }));
        let half = [forged, ("TRAN_MSG", "true"), ("PGROUP", "P"), ("UNIQ_KEY", "K")];
        let half = world.send(conn, "requests", &half, b"half");
        world.ok(conn, commit(0, half, "K"));
        world.send(conn, "requests", &[forged, ("DELAY", "1")], b"delayed");
        world.send(conn, "requests", &[forged, ("TIMER_DELAY_SEC", "3")], b"timer");
        for (group, delay_level) in [("retried", 1), ("dead", -1)] {
            let origin_id = "";
            let origin_topic = "requests";
            let max_reconsume_times = None;
            world.ok(
                OPERATOR,
                Request::SendBack {
                    position,
                    group,
                    delay_level,
                    origin_id,
                    origin_topic,
                    max_reconsume_times,
                    failure: None,
                },
            );
        }
        world.ok(BOB, producer_heartbeat("requester"));
        let text = encode([forged, ("REPLY_TO_CLIENT", "requester")]);
        world.ok(conn, Request::SendReply(message(REPLY_TOPIC, &text, b"reply")));
        world.advance(5);
        world.send(OPERATOR, "requests", &[], b"last");

        let stored = ["requests", "%RETRY%retried", "%DLQ%dead", REPLY_TOPIC].map(|topic| world.read_all(topic));
        let expected =
            ["single", "batched", "batched", "half", "delayed", "timer", "last", "single", "single", "reply"];
        let expected = expected.map(|body| [body, if body == "last" { "" } else { suffix }].concat());
        assert_eq!(stored.concat(), expected);
        let (_, pushed) = world.world.frames.iter().find(|(to, _)| *to == BOB).expect("the pushed reply");
        assert_eq!((contains(pushed, "id|alice"), contains(pushed, "bob")), (conn == ALICE, false));
    }
}

#[test]
fn every_destination_of_a_send_needs_permission() {
    let mut world = TokenWorld::new(BrokerConfig::default());
    world.allow("Topic:inbox/${sub}", "Pub");
    let [own, other] = ["alice", "bob"].map(|name| encode([(LITE_TOPIC, name)]));
    let twice = other.clone() + &own;
    let dispatched = own.clone() + &encode([("INNER_MULTI_DISPATCH", "%LMQ%x")]);
    for (text, resource) in [(&*other, "inbox/bob"), (&twice, "inbox/bob"), ("", "inbox "), (&dispatched, "%LMQ%x")] {
        world.assert_refused(ALICE, Request::Send(message("inbox", text, b"x")), Code::NO_PERMISSION, resource);
        let body = batch_of(&[&own, text]);
        let batch = Request::Send(SendMessage { batch: true, ..message("inbox", &own, &body) });
        world.assert_refused(ALICE, batch, Code::NO_PERMISSION, resource);
    }
    for topic in [REPLY_TOPIC, "inbox"] {
        world.assert_refused(ALICE, Request::SendReply(message(topic, &own, b"x")), Code::NO_PERMISSION, topic);
    }
    assert_eq!(world.read_all("inbox"), [""; 0]);
    world.ok(ALICE, Request::Send(SendMessage { batch: true, ..message("inbox", "", &batch_of(&[&own, &own])) }));
    let half = [(LITE_TOPIC, "alice"), ("TRAN_MSG", "true"), ("PGROUP", "P"), ("UNIQ_KEY", "K")];
    let half = world.send(ALICE, "inbox", &half, b"half");
    world.ok(ALICE_AGAIN, commit(0, half, "K"));
    assert_eq!(world.read_all("%LMQ%$inbox$alice").len(), 3);
}

#[test]
fn role_is_never_a_super_user_and_its_own_signature_has_no_subject() {
    let mut world = TokenWorld::new(BrokerConfig::default());
    world.allow("Topic:inbox/${sub}", "Sub");
    let saved = world.world.broker.tables.access.users().clone();
    assert_eq!(Users::decode(&saved.to_file()), Ok(saved));
    for lite in ["web", "${sub}"] {
        let access = &world.world.broker.tables.access;
        let topic = format!("%LMQ%$inbox${lite}");
        assert!(access.permit(&Principal::User("web".into()), [127, 0, 0, 1].into(), &read(&topic, 0)).is_err());
    }
    world.ok(OPERATOR, Request::Auth(Auth::UpdateUser { name: "web", user: Body(br#"{"userType":"Super"}"#) }));
    world.ok(ALICE, read("%LMQ%$inbox$alice", 0));
    world.assert_refused(ALICE, read("%LMQ%$inbox$bob", 0), Code::NO_PERMISSION, "Topic:inbox/bob");
    world.allow("*", "All");
    world.assert_refused(ALICE, Request::Auth(Auth::DeleteUser { name: "web" }), Code::NO_PERMISSION, "super user");
    for setting in ["tokenRole=admin", "tokenSecret=", "tokenJwks=keys.json"] {
        let update = Request::Admin(Admin::UpdateConfig { properties: Body(setting.as_bytes()) });
        world.assert_refused(OPERATOR, update, Code::NO_PERMISSION, "cannot be changed at runtime");
    }
}

#[test]
fn narrowing_the_role_ends_parked_reads_but_widening_does_not() {
    let changes: [fn(&mut TokenWorld); 4] = [
        |world| world.allow("Topic:news", "Get"),
        |world| world.set_policy("Topic:news/private", "Sub", "Deny"),
        |world| {
            let user = Body(br#"{"userStatus":"disable"}"#);
            world.ok(OPERATOR, Request::Auth(Auth::UpdateUser { name: "web", user }));
        },
        |world| drop(world.ok(OPERATOR, Request::Auth(Auth::DeleteUser { name: "web" }))),
    ];
    for change in changes {
        let mut world = TokenWorld::new(BrokerConfig::default());
        world.allow("Topic:news", "Sub");
        let sys_flag = pull_flag::SUBSCRIPTION | pull_flag::SUSPEND;
        let poll = Request::Pull(PullMessage { group: READER_GROUP, sys_flag, ..pull("news", 0) });
        assert_eq!(world.request(ALICE, poll), None);
        world.allow("Topic:news", "Sub,Get");
        world.allow("Topic:requests", "Pub");
        assert_eq!(world.world.closed, []);
        change(&mut world);
        assert_eq!(world.world.closed, [ALICE, ALICE_AGAIN, BOB]);
        // A slow reader can delay the close, but must not receive the message.
        world.send(OPERATOR, "news", &[], b"x");
        let parked: Vec<_> = world.world.replies.iter().map(|(call, reply)| (call.conn, reply.code())).collect();
        assert_eq!(parked, [(ALICE, Code::NO_PERMISSION)]);
    }
}

#[test]
fn quotas_count_per_subject_across_connections() {
    let mut world =
        TokenWorld::new(BrokerConfig { subject_quota: Quota { messages: 2, bytes: 0 }, ..BrokerConfig::default() });
    world.allow("Topic:news", "Pub,Sub");
    for conn in [ALICE, ALICE_AGAIN, ALICE, BOB, OPERATOR, OPERATOR, OPERATOR, OPERATOR] {
        world.send(conn, "news", &[], b"x");
    }
    for _tab in 0..3 {
        world.ok(ALICE, read("news", 0));
    }
    world.world.broker.handle_closed(world.world.now, ALICE_AGAIN);
    world.world.broker.handle_authenticated(ALICE_AGAIN, &principal("alice"));
    let send = Request::Send(message("news", "", b"x"));
    world.assert_refused(ALICE_AGAIN, send.clone(), Code::SYSTEM_BUSY, "subjectMessagesPerSecond");
    world.assert_refused(ALICE_AGAIN, read("news", 0), Code::FLOW_CONTROL, "retry after 501 ms");
    world.ok(BOB, read("news", 0));
    world.advance(3);
    world.ok(ALICE, send);
    world.ok(ALICE, read("news", 0));
}

#[test]
fn compressed_body_counts_with_its_expanded_size() {
    let mut world = TokenWorld::new(BrokerConfig::default());
    world.allow("Topic:news", "Pub");
    let [fits, too_large] = [2 << 20, 5 << 20].map(|len| miniz_oxide::deflate::compress_to_vec_zlib(&vec![0; len], 1));
    let send = |body| Request::Send(SendMessage { sys_flag: 1, ..message("news", "", body) });
    world.ok(ALICE, send(&fits));
    world.assert_refused(BOB, send(&too_large), Code::MESSAGE_ILLEGAL, "maxMessageSize");
    for conn in [ALICE, BOB] {
        world.assert_refused(conn, send(&fits), Code::SYSTEM_BUSY, "subjectBytesPerSecond");
    }
    world.ok(OPERATOR, send(&too_large));
}

#[test]
fn token_holders_can_have_a_lower_size_limit() {
    let mut world = TokenWorld::new(BrokerConfig { subject_max_size: 2, ..BrokerConfig::default() });
    world.allow("Topic:news", "Pub");
    let send = Request::Send(message("news", "", b"abc"));
    world.assert_refused(ALICE, send.clone(), Code::MESSAGE_ILLEGAL, "subjectMaxMessageSize");
    world.send(ALICE, "news", &[], b"ab");
    world.ok(OPERATOR, send);
}

#[test]
fn subject_creates_only_its_share_of_the_lite_topics() {
    let mut world = TokenWorld::new(BrokerConfig { max_light_queues: 200, ..BrokerConfig::default() });
    world.allow("Topic:inbox/*", "Pub");
    let lite = |name| [(properties::LITE_TOPIC, name)];
    for (conn, name) in [(ALICE, "a"), (ALICE, "a"), (ALICE_AGAIN, "b"), (BOB, "c"), (ALICE, "c")] {
        world.send(conn, "inbox", &lite(name), b"x");
    }
    let text = encode(lite("d"));
    let send = Request::Send(message("inbox", &text, b"x"));
    world.assert_refused(ALICE, send.clone(), Code::LMQ_QUOTA_EXCEEDED, "subjectLiteTopicPercent");
    world.world.tick(86_400_000);
    world.ok(ALICE, send);
}

#[test]
fn subject_takes_only_its_share_of_groups_topics_and_pops() {
    let config = BrokerConfig { max_groups: 100, max_topics: 200, max_in_flight: 16, ..BrokerConfig::default() };
    let mut world = TokenWorld::new(config);
    world.allow("Topic:*", "Pub,Sub,Create");
    world.allow("Group:*", "Sub,Create");
    let join = |groups: &[&str]| {
        let consumers = groups.iter().map(|&group| ConsumerData { group: group.into(), ..ConsumerData::default() });
        Request::Heartbeat(Heartbeat { client_id: "c".into(), consumers: consumers.collect(), ..Heartbeat::default() })
    };
    world.assert_refused(ALICE, join(&["G", "H"]), Code::SUBSCRIPTION_GROUP_NOT_EXIST, "too many in a day");
    world.ok(ALICE, join(&["G"]));
    world.assert_refused(ALICE, join(&["H"]), Code::SUBSCRIPTION_GROUP_NOT_EXIST, "too many in a day");
    for topic in ["T", "U", "T"] {
        world.send(BOB, topic, &[], b"x");
    }
    world.assert_refused(BOB, Request::Send(message("V", "", b"x")), Code::TOPIC_NOT_EXIST, "too many in a day");
    world.ok(ALICE, pop::POP.request());
    world.assert_refused(ALICE_AGAIN, pop::POP.request(), Code::FLOW_CONTROL, "maxInFlight");
    world.ok(OPERATOR, pop::POP.request());
}

#[test]
fn client_ids_belong_to_a_subject_and_are_limited_per_subject() {
    let mut world = TokenWorld::new(BrokerConfig::default());
    world.ok(BOB, producer_heartbeat("bobs"));
    world.ok(ALICE, producer_heartbeat("bobs"));
    assert_eq!(world.world.broker.clients.groups.client("bobs"), Some(BOB));
    world.assert_refused(ALICE, producer_heartbeat(&"c".repeat(256)), Code::INVALID_PARAMETER, "255 bytes");
    let refusal = (100..1000).find_map(|number| {
        world.world.broker.handle_authenticated(ConnId(number), &principal("alice"));
        let reply = world.request(ConnId(number), producer_heartbeat(&number.to_string()));
        world.world.broker.handle_closed(world.world.now, ConnId(number));
        if let Some(Reply::Refused(refusal)) = reply { Some(refusal.remark) } else { None }
    });
    assert!(refusal.as_ref().is_some_and(|remark| remark.contains("token subject [alice]")), "{refusal:?}");
    world.world.broker.handle_authenticated(ConnId(5), &principal("carol"));
    world.ok(ConnId(5), producer_heartbeat("carols"));
}

#[test]
fn token_holder_creates_topics_and_groups_only_with_permission() {
    let mut world = TokenWorld::new(BrokerConfig::default());
    world.allow("Topic:*", "Pub,Sub");
    world.allow("Group:*", "Sub");
    let lite = encode([(LITE_TOPIC, "alice")]);
    let consumers = vec![ConsumerData { group: "H".into(), ..ConsumerData::default() }];
    let requests = [
        (Request::Send(message("new", "", b"x")), Code::TOPIC_NOT_EXIST),
        (Request::Send(message("parent", &lite, b"x")), Code::TOPIC_NOT_EXIST),
        (Request::Send(message("%RETRY%R", "", b"x")), Code::SUBSCRIPTION_GROUP_NOT_EXIST),
        (Request::Pull(pull("news", 0)), Code::SUBSCRIPTION_GROUP_NOT_EXIST),
        (
            Request::Heartbeat(Heartbeat { client_id: "c".into(), consumers, ..Heartbeat::default() }),
            Code::SUBSCRIPTION_GROUP_NOT_EXIST,
        ),
    ];
    for (request, code) in &requests {
        world.assert_refused(ALICE, request.clone(), *code, "Create permission");
    }
    world.allow("Topic:*", "Pub,Sub,Create");
    world.allow("Group:*", "Sub,Create");
    for (request, _) in requests {
        world.ok(ALICE, request);
    }
}

#[test]
fn lane_requests_need_pub_on_their_topic_which_need_not_exist() {
    let mut world = TokenWorld::new(BrokerConfig::default());
    world.allow("Topic:inbox/${sub}", "Pub");
    world.allow("Topic:missing", "Pub");
    world.allow("Topic:news", "Sub,Get");
    for topic in ["inbox/alice", "missing", "inbox/bob", "inbox", "news"] {
        let lane = topic;
        for request in [
            Lane::Open { topic, lane, writer: "w", durable: false },
            Lane::Mark { topic, lane, end: 0, position: "p" },
            Lane::Read { topic, lane, from: 0, max: 1 },
        ] {
            let expected = if matches!(topic, "inbox/alice" | "missing") { Code::SUCCESS } else { Code::NO_PERMISSION };
            assert_eq!(
                world.request(ALICE, Request::Lane(request)).map(|reply| reply.code()),
                Some(expected),
                "{topic}"
            );
        }
    }
}

#[test]
fn finding_a_copy_needs_pub_and_uses_the_read_quota() {
    let mut config = BrokerConfig::default();
    config.subject_quota.messages = 1;
    let mut world = TokenWorld::new(config);
    world.allow("Topic:inbox/${sub}", "Pub");
    let find = Lane::Find { topic: "inbox/alice", lite: "alice", key: "K", via: "shop", origin: "0123456789ABCDEF" };
    let mut code = |conn| world.request(conn, Request::Lane(find)).expect("a response").code();
    assert_eq!([code(ALICE), code(BOB)], [Code::QUERY_NOT_FOUND, Code::NO_PERMISSION]);
    assert!((0..1000).any(|_| code(ALICE) == Code::FLOW_CONTROL));
}
