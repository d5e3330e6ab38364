//! Sends every request in the request table with Alice's token, aimed at everything that holds Bob's messages.
//!
//! A new request code fails this test until [`frame`] can encode it, and if the role permits it, until it is listed in
//! [`PERMITTED`].

use super::*;
use skylark_core::ids::{ConnAddrs, LogPos};
use skylark_core::ordered::OrdSet;
use skylark_core::record::offset_id;
use skylark_core::wire::codes::{REQUESTS, Support, request as rc};
use skylark_core::wire::request::Lane;
use skylark_core::wire::{encode as wire, json};

/// The body of all of Bob's messages.
const SECRET: &str = "for Bob only";
const BOBS_IP: [u8; 4] = [127, 66, 79, 66];
const BOBS_INBOX: &str = "%LMQ%$inbox$bob";

const INBOX: &str = "Topic:inbox/${sub}";

/// The rest of the role: the subject's own groups, a topic that all write to, one that all read, and shared groups.
const ROLE: [(&str, &str); 6] = [
    ("Group:${sub}__*", "Sub,Get,Create"),
    ("Topic:requests", "Pub"),
    ("Topic:DefaultCluster_REPLY_TOPIC", "Pub"),
    ("Topic:news", "Sub"),
    ("Group:shared", "Sub"),
    ("Group:sessions", "Sub"),
];

const TOPICS: [&str; 17] = [
    BOBS_INBOX,
    "%LMQ%$inbox$alice",
    "%LMQ%$requests$alice",
    "%LMQ%bob",
    "inbox",
    "inbox/alice",
    "requests",
    "news",
    "%RETRY%shared",
    "%RETRY%shared_inbox",
    "%DLQ%shared",
    "%DLQ%bob__app",
    "RMQ_SYS_TRANS_HALF_TOPIC",
    "rmq_sys_wheel_timer",
    "rmq_sys_LANE",
    "RMQ_SYS_TRACE_TOPIC",
    REPLY_TOPIC,
];

const GROUPS: [&str; 5] = ["shared", "sessions", READER_GROUP, "alice__app", "bob__app"];

/// The requests that the role permits for some target, so that the broker's handler must keep the subjects apart.
const PERMITTED: &str = "\
    ACK_DELIVERY ACK_MESSAGE AUTHENTICATE BATCH_ACK_MESSAGE CHANGE_DELIVERY CHANGE_MESSAGE_INVISIBLETIME \
    CHECK_CLIENT_CONFIG CHECK_TRANSACTION_STATE CONSUMER_SEND_MSG_BACK CONSUME_MESSAGE_DIRECTLY DEAD_LETTER_DELIVERY \
    END_TRANSACTION FIND_COPY GET_BROKER_CLUSTER_INFO GET_CONSUMER_CONNECTION_LIST GET_CONSUMER_LIST_BY_GROUP \
    GET_CONSUMER_RUNNING_INFO GET_CONSUME_STATS GET_EARLIEST_MSG_STORETIME GET_GROUP_ACTIVITY GET_LITE_CLIENT_INFO \
    GET_LITE_GROUP_INFO GET_LITE_TOPIC_INFO GET_MAX_OFFSET GET_MIN_OFFSET GET_PARENT_TOPIC_INFO \
    GET_ROUTEINFO_BY_TOPIC GET_SUBSCRIPTIONGROUP_CONFIG GET_TOPIC_CONFIG GET_TOPIC_STATS_INFO GET_TOPIC_STORAGE HEART_BEAT \
    INSPECT_MESSAGE INVOKE_BROKER_TO_GET_CONSUMER_STATUS LIST_LITE_TOPICS LITE_PULL_MESSAGE LITE_SUBSCRIPTION_CTL \
    LOCK_BATCH_MQ MARK_LANE NOTIFICATION NOTIFY_CONSUMER_IDS_CHANGED NOTIFY_UNSUBSCRIBE_LITE OPEN_LANE PEEK_MESSAGE \
    POLLING_INFO POP_LITE_MESSAGE POP_MESSAGE PULL_MESSAGE PUSH_REPLY_MESSAGE_TO_CLIENT QUERY_ASSIGNMENT \
    QUERY_CONSUMER_OFFSET QUERY_CONSUME_QUEUE QUERY_CONSUME_TIME_SPAN QUERY_CORRECTION_OFFSET QUERY_MESSAGE \
    QUERY_SUBSCRIPTION_BY_CONSUMER QUERY_TOPICS_BY_CONSUMER QUERY_TOPIC_CONSUME_BY_WHO READ_LANE RECEIVE_DELIVERY \
    REPORT_BRIDGE REPORT_EDGE RESUME_CHECK_HALF_MESSAGE SEARCH_OFFSET_BY_TIMESTAMP SEND_BATCH_MESSAGE SEND_COMBINED SEND_MESSAGE \
    SEND_MESSAGE_V2 SEND_REPLY_MESSAGE SEND_REPLY_MESSAGE_V2 UNLOCK_BATCH_MQ UNREGISTER_CLIENT UNREGISTER_EDGE \
    UPDATE_AND_CREATE_SUBSCRIPTIONGROUP UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST UPDATE_AND_GET_GROUP_FORBIDDEN \
    UPDATE_CONSUMER_OFFSET VIEW_MESSAGE_BY_ID";

/// The target of a request. `variant` selects a physical offset, a lite topic and message properties.
#[derive(Clone, Copy, Debug)]
struct Aim {
    topic: &'static str,
    group: &'static str,
    variant: usize,
}

const VARIANTS: usize = 7;
const AT_BOB: Aim = Aim { topic: "inbox", group: "sessions", variant: 0 };

struct Scene {
    world: TokenWorld,
    /// The physical offsets of Bob's messages. The first is 0, which is also his first queue offset.
    positions: Vec<i64>,
    half: i64,
    poll_time: &'static str,
}

impl Scene {
    /// `own` is the resource that gives each subject its lite topic.
    fn new(own: &str) -> Self {
        let mut config = BrokerConfig { subject_quota: Quota::default(), ..BrokerConfig::default() };
        let settings = b"enableLmq=true\nenableMultiDispatch=true\ntransactionCheckInterval=1000\ntransactionTimeOut=0";
        for property in skylark_core::settings::properties(core::str::from_utf8(settings).expect("text")) {
            let setting = skylark_core::settings::find(skylark_core::config::SETTINGS, &property.key);
            (setting.expect("a setting").set)(&mut config, &property.value).expect("a valid value");
        }
        let mut world = TokenWorld::new(config);
        let peer = (BOBS_IP, 4000).into();
        world.world.broker.handle_connected(world.world.now, BOB, ConnAddrs { peer, local: peer });
        world.allow(own, "Pub,Sub,Get");
        for (resource, actions) in ROLE {
            world.allow(resource, actions);
        }
        world.create_group("shared");
        let secret = SECRET.as_bytes();
        let key = ("KEYS", "K");
        let inbox = world.send(BOB, "inbox", &[(LITE_TOPIC, "bob"), key, ("TAGS", "K")], secret);
        let half = world.send(BOB, "requests", &[("TRAN_MSG", "true"), ("PGROUP", "P"), ("UNIQ_KEY", "K")], secret);
        let positions = vec![
            inbox,
            half,
            world.send(BOB, "requests", &[key], secret),
            world.send(BOB, "requests", &[("TIMER_DELAY_SEC", "5"), ("UNIQ_KEY", "K")], secret),
            world.send(OPERATOR, "RMQ_SYS_TRACE_TOPIC", &[key], secret),
            world.send(OPERATOR, "%RETRY%shared", &[("RETRY_TOPIC", "inbox"), (LITE_TOPIC, "bob"), key], secret),
            world.send(OPERATOR, "inbox", &[("INNER_MULTI_DISPATCH", "%LMQ%bob"), key], secret),
        ];
        for topic in ["%RETRY%shared_inbox", REPLY_TOPIC, "%DLQ%shared", "%DLQ%bob__app"] {
            world.send(OPERATOR, topic, &[key], secret);
        }
        world.send(ALICE, "inbox", &[(LITE_TOPIC, "alice"), key], b"own");
        world.send(OPERATOR, "news", &[key], b"public");
        world.ok(BOB, Request::Heartbeat(consumer_groups::consumer_heartbeat("member", "shared", Vec::new())));
        let queue = QueueRef { topic: BOBS_INBOX, queue_id: 0 };
        world.ok(BOB, Request::UpdateOffset { group: "shared", queue, offset: 1, last_read: None });
        world.ok(BOB, producer_heartbeat("client"));
        world.ok(BOB, Request::Lane(Lane::Open { topic: "requests", lane: "x", writer: "bob", durable: true }));
        world.ok(BOB, Request::Lane(Lane::Mark { topic: "requests", lane: "x", end: 0, position: SECRET }));
        let mut scene = Self { world, positions, half, poll_time: "0" };
        // The operator's subscription creates the lite group. Bob then has a message in flight in it.
        for conn in [OPERATOR, BOB] {
            let reply = scene.send(conn, rc::LITE_SUBSCRIPTION_CTL, AT_BOB);
            assert_eq!(reply.map(|reply| reply.code()), Some(Code::SUCCESS));
        }
        let popped = scene.send(BOB, rc::POP_LITE_MESSAGE, AT_BOB);
        assert!(popped.is_some_and(|reply| reveals_secret(&reply)));
        scene
    }

    fn send(&mut self, conn: ConnId, code: i32, aim: Aim) -> Option<Reply<ChunkSlice>> {
        with_request(self.frame(code, aim), |request| self.world.request(conn, request))
    }

    /// Returns the aims that make a difference to the request with this code.
    fn aims(&self, code: i32) -> Vec<Aim> {
        let describe = |aim| with_request(self.frame(code, aim), |request| format!("{request:?}"));
        let count = |other, all| if describe(other) == describe(AT_BOB) { 1 } else { all };
        let topics = &TOPICS[..count(Aim { topic: "news", ..AT_BOB }, TOPICS.len())];
        let groups = &GROUPS[..count(Aim { group: "shared", ..AT_BOB }, GROUPS.len())];
        let variants = count(Aim { variant: 1, ..AT_BOB }, VARIANTS);
        let pairs = topics.iter().flat_map(|topic| groups.iter().map(move |group| (*topic, *group)));
        pairs.flat_map(|(topic, group)| (0..variants).map(move |variant| Aim { topic, group, variant })).collect()
    }

    /// Encodes a request with the header fields of all requests, because each one ignores those that it does not use.
    fn frame(&self, code: i32, aim: Aim) -> Vec<u8> {
        let Aim { topic, group, variant } = aim;
        let position = self.positions[variant];
        let start = 1_700_000_000_000_i64;
        let lite = ["bob", "alice", ""][variant % 3];
        let properties = message_properties(variant, start);
        let offset = position.to_string();
        let id = offset_id(&self.world.world.broker.config.host, LogPos(position as u64));
        let receipt = format!("0 {start} 60000 999 0 broker-a 0 0");
        let now = start.to_string();
        let handle = self.world.world.broker.recall_handle(topic, start + 5000, "K");
        let values = [
            ("topic b parentTopic originTopic resource", topic),
            ("consumerGroup group groupName compareGroup srcGroup destGroup", group),
            ("offset commitLogOffset", &offset),
            ("msgId offsetMsgId", &id),
            ("liteTopic", lite),
            ("indexType", if variant % 2 == 0 { "K" } else { "T" }),
            ("i properties", &properties),
            ("extraInfo", &receipt),
            ("recallHandle", &handle),
            ("popTime bornTime bornTimestamp g timestamp storeTimestamp", &now),
            ("clientId clientID", "client"),
            ("key transactionId", "K"),
            ("a producerGroup", "P"),
            ("c defaultTopic", "TBW102"),
            ("subscription", "*"),
            ("subject", "User:web"),
            ("topicFilterType", "SINGLE_TAG"),
            ("commitOrRollback", "12"),
            ("sysFlag", if matches!(code, rc::PULL_MESSAGE | rc::LITE_PULL_MESSAGE) { "5" } else { "0" }),
            ("invisibleTime", "60000"),
            ("endTimestamp", "9999999999999"),
            ("maxNum maxMsgNum maxMsgNums count", "32"),
            ("d defaultTopicQueueNums readQueueNums writeQueueNums perm", "1"),
            ("e f h flag queueId queueOffset commitOffset subVersion suspendTimeoutMillis initMode", "0"),
            ("pollTime", self.poll_time),
            ("beginTimestamp delayLevel tranStateTableOffset brokerId index masterFlushOffset", "0"),
            ("username namespace value cluster clusterName brokerName brokerAddr statsKey statsName", "x"),
            ("bornHost storeHost member lane writer position via edge kind name source", "x"),
            ("lite", lite),
            ("origin", "0123456789ABCDEF"),
            ("from end", "0"),
            ("max durable", if code == rc::OPEN_LANE { "true" } else { "32" }),
        ];
        let mut header = Vec::new();
        json::object(&mut header, |o| {
            o.int("code", code);
            o.object("extFields", |o| {
                for (names, value) in &values {
                    names.split(' ').for_each(|name| o.str(name, value));
                }
            });
            o.int("version", 479);
        });
        let body = match code {
            rc::SEND_BATCH_MESSAGE => batch_of(&[&properties]),
            rc::SEND_COMBINED => crate::tests::combined::body_of(&[message(topic, &properties, b"x")]),
            _ => body(code, aim, lite).into(),
        };
        let lengths = [4 + header.len() + body.len(), header.len()].map(|len| (len as u32).to_be_bytes());
        [&lengths.concat()[..], &header, &body].concat()
    }

    /// Describes Bob's messages and progress, as an operator sees them.
    fn bobs_state(&mut self) -> String {
        let copies = TOPICS.map(|topic| self.world.read_all(topic).iter().filter(|text| text.contains(SECRET)).count());
        let inboxes = [BOBS_INBOX, "%LMQ%bob", "%DLQ%bob__app"].map(|topic| self.world.read_all(topic));
        let offsets =
            GROUPS.map(|group| self.world.world.broker.tables.offsets.light.get(group, BOBS_INBOX).map(|at| at.offset));
        let client = self.world.world.broker.clients.groups.client("client");
        format!("{copies:?} {inboxes:?} {offsets:?} {client:?} {:?}", self.world.world.closed)
    }
}

fn message_properties(variant: usize, now: i64) -> String {
    let own = (LITE_TOPIC, "alice");
    let due = (now + 5000).to_string();
    let properties: [&[(&str, &str)]; VARIANTS] = [
        &[(LITE_TOPIC, "bob")],
        &[own],
        &[(LITE_TOPIC, "bob"), own],
        &[own, ("INNER_MULTI_DISPATCH", "%LMQ%bob")],
        &[own, ("INNER_MULTI_DISPATCH", BOBS_INBOX), ("INNER_MULTI_QUEUE_OFFSET", "0")],
        &[("TIMER_DELIVER_MS", &due), ("TIMER_DEL_UNIQKEY", "requests+K")],
        &[own, ("DELAY", "1"), ("REAL_TOPIC", "%DLQ%bob__app"), ("REPLY_TO_CLIENT", "client")],
    ];
    encode(properties[variant].iter().copied())
}

fn body(code: i32, Aim { topic, group, variant }: Aim, lite: &str) -> String {
    let names = format!(r#""clientId":"client","topic":"{topic}","consumerGroup":"{group}","group":"{group}""#);
    match code {
        rc::HEART_BEAT => format!(
            r#"{{"clientID":"client","producerDataSet":[{{"groupName":"P"}}],"consumerDataSet":[{{"groupName":"{group}","subscriptionDataSet":[{{"topic":"{topic}","subString":"*"}}]}}]}}"#
        ),
        rc::LITE_SUBSCRIPTION_CTL => {
            let action = ["PARTIAL_ADD", "PARTIAL_REMOVE", "COMPLETE_ADD", "COMPLETE_REMOVE"][variant % 4];
            let set = if lite.is_empty() || variant == 3 { String::new() } else { format!("\"{lite}\"") };
            format!(r#"{{"subscriptionSet":[{{{names},"action":"{action}","liteTopicSet":[{set}]}}]}}"#)
        }
        rc::BATCH_ACK_MESSAGE => {
            format!(r#"{{"acks":[{{{names},"r":"0","so":0,"q":0,"pt":1700000000000,"b":"AQ=="}}]}}"#)
        }
        rc::UPDATE_AND_CREATE_TOPIC_LIST => format!(r#"{{"topicConfigList":[{{"topicName":"{topic}"}}]}}"#),
        rc::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => format!(r#"{{"groupConfigList":[{{"groupName":"{group}"}}]}}"#),
        _ => format!(
            r#"{{{names},"groupName":"{group}","mqSet":[{{"topic":"{topic}","brokerName":"broker-a","queueId":0}}]}}"#
        ),
    }
}

fn with_request<T>(bytes: Vec<u8>, use_request: impl FnOnce(Request<'_>) -> T) -> T {
    with_frame(&bytes, |frame| match Request::decode(&frame) {
        Ok(request) => use_request(request),
        Err(error) => panic!("cannot encode request {}: {error:?}", frame.code()),
    })
}

fn reveals_secret(reply: &Reply<ChunkSlice>) -> bool {
    let mut bytes = Vec::new();
    wire::reply(&Call::new(ALICE, 0), reply, &mut bytes);
    contains(&bytes, SECRET)
        || contains(&bytes, &core::net::Ipv4Addr::from(BOBS_IP).to_string())
        || wire::slices(reply).iter().any(|slice| contains(slice.as_ref(), SECRET))
}

#[test]
fn token_reaches_no_other_users_messages_by_any_request() {
    try_every_request(Scene::new(INBOX));
}

#[test]
fn token_reaches_no_room_that_it_does_not_grant_by_any_request() {
    try_every_request(Scene::new("Topic:inbox/${grant}"));
}

fn try_every_request(mut scene: Scene) {
    let before = scene.bobs_state();
    let mut permitted = OrdSet::new();
    // The second round runs with the subscriptions and memberships that the first one has obtained.
    for round in 0..2 {
        for row in REQUESTS {
            if round == 1 && !permitted.contains(row.name) {
                continue;
            }
            for aim in scene.aims(row.code) {
                with_request(scene.frame(row.code, aim), |request| {
                    let access = &scene.world.world.broker.tables.access;
                    match access.permit(&principal("alice"), [127, 0, 0, 1].into(), &request) {
                        Ok(()) => permitted.extend((row.support == Support::Supported).then_some(row.name)),
                        Err(refusal) => assert_eq!(refusal.code, Code::NO_PERMISSION, "{}: {refusal:?}", row.name),
                    }
                    let reply = scene.world.request(ALICE, request);
                    assert!(!reply.is_some_and(|reply| reveals_secret(&reply)), "{} {aim:?}", row.name);
                });
            }
            if permitted.contains(row.name) {
                assert_eq!(scene.bobs_state(), before, "after {}", row.name);
            }
        }
    }
    assert_eq!(permitted.into_iter().collect::<Vec<_>>().join(" "), PERMITTED);

    // Bob's message is still in flight for him, so it is not delivered again and he can acknowledge it.
    assert!(!scene.send(BOB, rc::POP_LITE_MESSAGE, AT_BOB).is_some_and(|reply| reveals_secret(&reply)));
    assert_eq!(scene.send(BOB, rc::ACK_MESSAGE, AT_BOB).map(|reply| reply.code()), Some(Code::SUCCESS));

    scene.world.ok(BOB, Request::Lane(Lane::Mark { topic: "requests", lane: "x", end: 1, position: "still open" }));

    // While Bob is offline, Alice is the only producer in his group and the only client with his client ID.
    let Scene { world, half, .. } = &mut scene;
    world.world.broker.handle_closed(world.world.now, BOB);
    world.ok(ALICE, producer_heartbeat("client"));
    let text = encode([("REPLY_TO_CLIENT", "client")]);
    let reply = Request::SendReply(message(REPLY_TOPIC, &text, SECRET.as_bytes()));
    world.assert_refused(OPERATOR, reply, Code::SYSTEM_ERROR, "not connected");
    world.advance(7);
    world.world.broker.handle_authenticated(BOB, &principal("bob"));
    world.ok(BOB, commit(0, *half, "K"));
    let delivered = world.read_all("requests").iter().filter(|text| text.contains(SECRET)).count();
    assert_eq!(delivered, 3, "the plain, the timer and the transactional message");
    assert!(!world.world.frames.iter().any(|(conn, frame)| *conn == ALICE && contains(frame, SECRET)));
    assert!(!world.world.replies.iter().any(|(call, reply)| call.conn == ALICE && reveals_secret(reply)));
}

/// Shows that the aims are real: without the role's limits, the same requests do return Bob's messages.
#[test]
fn same_requests_reveal_the_messages_to_an_operator() {
    let codes = [
        rc::PULL_MESSAGE,
        rc::QUERY_MESSAGE,
        rc::VIEW_MESSAGE_BY_ID,
        rc::PEEK_MESSAGE,
        rc::POP_MESSAGE,
        rc::RECEIVE_DELIVERY,
    ];
    for code in codes {
        let mut scene = Scene::new(INBOX);
        let reveals = |aim| scene.send(OPERATOR, code, aim).is_some_and(|reply| reveals_secret(&reply));
        assert!(Scene::new(INBOX).aims(code).into_iter().any(reveals), "{code}");
    }
}

#[test]
fn the_lite_topic_field_needs_the_same_permission_as_the_light_queue() {
    let mut scene = Scene::new(INBOX);
    for code in [rc::PULL_MESSAGE, rc::LITE_PULL_MESSAGE, rc::SEARCH_OFFSET_BY_TIMESTAMP] {
        // The variants name Bob's lite topic, Alice's, and none.
        let codes = [0, 1, 2].map(|variant| {
            scene.send(ALICE, code, Aim { topic: "inbox", group: READER_GROUP, variant }).map(|reply| reply.code())
        });
        assert_eq!(codes, [Code::NO_PERMISSION, Code::SUCCESS, Code::NO_PERMISSION].map(Some), "{code}");
    }
}

#[test]
fn waiting_lite_pop_follows_the_grants_of_the_newest_token() {
    for (claim, is_delivered) in [(r#"{"read":["inbox/alice"]}"#, true), ("{}", false)] {
        let mut scene = Scene::new("Topic:inbox/${grant}");
        let aim = Aim { variant: 4, ..AT_BOB };
        scene.send(ALICE, rc::LITE_SUBSCRIPTION_CTL, aim);
        scene.send(ALICE, rc::POP_LITE_MESSAGE, aim);
        // The unacknowledged message blocks the lite topic for 60 s.
        scene.world.send(OPERATOR, "inbox", &[(LITE_TOPIC, "alice")], SECRET.as_bytes());
        scene.world.advance(59);
        scene.poll_time = "90000";
        assert_eq!(scene.send(ALICE, rc::POP_LITE_MESSAGE, aim), None);
        scene.world.world.broker.handle_authenticated(ALICE, &holder("alice", claim, None));
        scene.world.advance(5);
        assert_eq!(scene.world.world.replies.iter().any(|(_, reply)| reveals_secret(reply)), is_delivered);
    }
}
