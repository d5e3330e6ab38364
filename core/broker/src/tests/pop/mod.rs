//! Tests for pop consumption, including restarts, crashes and server-side queue assignment.

mod notification;
mod orderly;
mod priority;
mod waiting;

use super::consumer_groups::consumer_heartbeat;
use super::deferred::{RestartableBroker, Shutdown};
use super::*;
use skylark_core::record::Record;
use skylark_core::wire::body::pop::{ConsumeMode, RequestMode};
use skylark_core::wire::body::{ConsumeStats, GroupConfig};
use skylark_core::wire::reply::GenericResponse;
use skylark_core::wire::request::{Body, Group, Pop};

const ANY: QueueRef<'static> = QueueRef { topic: "T", queue_id: -1 };
const RETRY: &str = "%RETRY%G_T";

/// The default pop parameters.
pub(super) const POP: PopArgs = PopArgs { group: "G", max: 32, poll_ms: 0, tags: None, from_end: false, attempt: None };

#[derive(Clone, Copy)]
pub(super) struct PopArgs {
    group: &'static str,
    max: i32,
    poll_ms: i64,
    tags: Option<&'static str>,
    from_end: bool,
    attempt: Option<&'static str>,
}

impl PopArgs {
    pub(super) fn request(self) -> Request<'static> {
        Request::Pop(Pop::Receive {
            group: self.group,
            queue: ANY,
            max: self.max,
            invisible_ms: 60_000,
            poll_ms: self.poll_ms,
            born_at: None,
            init_mode: Some(i32::from(self.from_end)),
            exact_end: None,
            expression_type: Some("TAG"),
            expression: self.tags,
            order: self.attempt.is_some(),
            attempt: self.attempt,
            lease_ms: None,
        })
    }
}

fn orderly(max: i32, attempt: &'static str) -> Request<'static> {
    PopArgs { max, attempt: Some(attempt), ..POP }.request()
}

/// A popped message as a client sees it, with its position, retry count and receipt.
#[derive(Clone, Debug)]
struct Popped {
    body: String,
    topic: String,
    queue: i32,
    offset: i64,
    retries: i32,
    receipt: String,
}

impl Popped {
    fn queue(&self) -> QueueRef<'_> {
        QueueRef { topic: &self.topic, queue_id: self.queue }
    }

    fn ack(&self) -> Request<'_> {
        Request::Pop(Pop::Ack {
            group: "G",
            queue: self.queue(),
            receipt: &self.receipt,
            offset: self.offset,
            lite: None,
        })
    }

    fn change_invisible(&self, ms: i64) -> Request<'_> {
        let queue = self.queue();
        let receipt = &*self.receipt;
        let offset = self.offset;
        Request::Pop(Pop::ChangeInvisible {
            group: "G",
            queue,
            receipt,
            offset,
            invisible_ms: ms,
            suspend: None,
            lite: None,
            failure: None,
            lease_ms: None,
            alone: None,
            max_retries: None,
        })
    }
}

fn field<'f>(fields: &'f GenericResponse<ChunkSlice>, name: &str) -> &'f str {
    fields.fields.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value)
}

fn fields(reply: Option<Reply<ChunkSlice>>) -> GenericResponse<ChunkSlice> {
    match reply {
        Some(Reply::Generic(fields)) => fields,
        other => panic!("expected a generic response, got {other:?}"),
    }
}

/// Decodes a pop response as a Java client does. Asserts that the `startOffsetInfo` and `msgOffsetInfo` header fields
/// both cover every message.
fn decode(reply: Option<Reply<ChunkSlice>>) -> Vec<Popped> {
    let fields = fields(reply);
    assert_eq!(fields.slices.is_empty(), fields.code != Code::SUCCESS, "{fields:?}");
    let split = |text: &str| -> OrdMap<String, String> {
        let parts = text.split(';').filter(|part| !part.is_empty()).map(|part| part.rsplit_once(' ').expect("a list"));
        parts.map(|(key, value)| (key.into(), value.into())).collect()
    };
    let starts = split(field(&fields, "startOffsetInfo"));
    let mut lists = split(field(&fields, "msgOffsetInfo"));
    let times = split(field(&fields, "orderCountInfo"));
    let decode_one = |slice: &ChunkSlice| {
        let (record, _) = Record::parse(slice.as_ref()).expect("a record");
        let retry = i32::from(record.topic.starts_with("%RETRY%"));
        let id = record.queue_id;
        let offset = record.queue_offset;
        let key = format!("{retry} {id}");
        let list = lists.get_mut(&key).expect("the queue is in msgOffsetInfo");
        let (first, rest) = list.split_once(',').unwrap_or((list, ""));
        assert_eq!(first, offset.to_string(), "offsets are listed in order");
        *list = rest.into();
        let order_count = times.get(&format!("{retry} qo{id}%{offset}")).or_else(|| times.get(&key));
        let receipt_prefix =
            format!("{} {} {}", starts[&key], field(&fields, "popTime"), field(&fields, "invisibleTime"));
        Popped {
            body: String::from_utf8(record.body.to_vec()).expect("text"),
            topic: record.topic.into(),
            queue: id,
            offset,
            retries: order_count.map_or(record.reconsume_times, |times| times.parse().expect("a number")),
            receipt: format!("{receipt_prefix} {} {retry} broker-a {id} {offset}", field(&fields, "reviveQid")),
        }
    };
    let all = fields.slices.iter().map(decode_one).collect();
    assert!(lists.values().all(String::is_empty), "msgOffsetInfo lists a message that is not in the body");
    all
}

fn sorted_bodies(messages: &[Popped]) -> Vec<&str> {
    let mut names: Vec<&str> = messages.iter().map(|msg| &*msg.body).collect();
    names.sort_unstable();
    names
}

#[test]
fn pop_that_expires_while_retention_deletes_its_message_is_reported() {
    // This test covers guarantee DUR-11.
    let mut world = World::with_topic(BrokerConfig { max_log_bytes: 4 << 20, ..BrokerConfig::default() }, &[]);
    world.evict_owed();
    world.send_with("T", "a", &[]);
    world.send_with("T", "b", &[]);
    let popped = decode(world.request(POP.request()));
    world.send_large("T", 80);
    world.request(popped[1].change_invisible(1000));
    world.hold = |request| matches!(request, StoreRequest::DeleteSegments { .. });
    world.broker.log.force_space(50_000);
    world.broker.log.request_space(world.now.mono, 50_000);
    world.advance(100);
    let deleted = world.broker.store_mut().execute(world.held.pop().expect("a deletion"));
    world.advance(2000);
    world.broker.handle_store_completion(world.now, deleted);
    world.drain();
    assert_eq!(world.broker.losses.table.losses[0].messages, 22);
}

#[test]
fn messages_that_a_pop_skips_during_their_deletion_are_reported() {
    let mut world = World::with_topic(BrokerConfig { max_log_bytes: 4 << 20, ..BrokerConfig::default() }, &[]);
    world.evict_owed();
    for body in ["in flight", "acknowledged", "skipped", "skipped"] {
        world.send_with("T", body, &[]);
    }
    world.send_large("T", 20);
    world.send_large("other", 60);
    world.send_with("T", "retained", &[]);
    let popped = decode(world.request(PopArgs { max: 2, ..POP }.request()));
    world.request(popped[1].ack());
    world.hold = |request| matches!(request, StoreRequest::DeleteSegments { .. });
    world.broker.log.force_space(50_000);
    world.broker.log.request_space(world.now.mono, 50_000);
    world.advance(100);
    let deleted = world.broker.store_mut().execute(world.held.pop().expect("a deletion"));
    assert_eq!(sorted_bodies(&decode(world.request(POP.request()))), ["retained"]);
    world.broker.handle_store_completion(world.now, deleted);
    world.drain();
    assert_eq!(world.broker.losses.table.losses[0].messages, 23);
}

#[test]
fn messages_are_popped_once_and_acked_individually() {
    let mut node = RestartableBroker::new();
    for body in ["1", "2", "3"] {
        node.send(body, &[]);
    }
    let popped = node.request(POP.request());
    assert_eq!(field(&fields(popped.clone()), "startOffsetInfo"), "0 0 0");
    assert_eq!(field(&fields(popped.clone()), "msgOffsetInfo"), "0 0 0,1,2");
    assert_eq!(field(&fields(popped.clone()), "restNum"), "0");
    let all = decode(popped);
    assert_eq!(sorted_bodies(&all), ["1", "2", "3"]);
    assert_eq!(fields(node.request(POP.request())).code, Code::POLLING_TIMEOUT, "all messages are in flight");
    assert_eq!(node.broker.tables.offsets.get("G", "T", 0), Some(0));
    let stats = |node: &mut RestartableBroker| {
        let Some(Reply::Body(body)) =
            node.request(Request::ConsumeStats { group: "G", topic: Some("T"), topics: None })
        else {
            panic!("no statistics")
        };
        let queue = ConsumeStats::decode(&body).expect("statistics").queues.remove(0).1;
        (queue.broker - queue.consumer, queue.pull - queue.consumer)
    };
    assert_eq!(node.request(all[1].ack()), Some(Reply::Done));
    assert_eq!(stats(&mut node), (2, 2), "lag and in-flight count");
    assert_eq!(node.request(all[0].ack()), Some(Reply::Done));
    assert_eq!(node.request(all[0].ack()), Some(Reply::Done), "a duplicate ack succeeds");
    assert_eq!(node.broker.tables.offsets.get("G", "T", 0), Some(2));
    assert_eq!(node.request(all[2].ack()), Some(Reply::Done));
    assert_eq!((node.broker.tables.offsets.get("G", "T", 0), stats(&mut node)), (Some(3), (0, 0)));
    node.run(70_000);
    assert_eq!(fields(node.request(POP.request())).code, Code::POLLING_TIMEOUT);
}

#[test]
fn unacked_message_is_redelivered_then_dead_lettered() {
    // This test covers guarantee DEL-1.
    let mut node = RestartableBroker::new();
    let config = GroupConfig { retry_max: 2, ..GroupConfig::new("G") }.encode();
    node.request(Request::Group(Group::Update { config: Body(&config) }));
    node.send("1", &[("TAGS", "a")]);
    for retries in 0..3 {
        let all = decode(node.request(PopArgs { tags: Some("a"), poll_ms: 0, ..POP }.request()));
        assert_eq!((sorted_bodies(&all), all[0].retries), (vec!["1"], retries));
        assert_eq!(all[0].topic, if retries == 0 { "T" } else { RETRY });
        node.run(59_999);
        assert_eq!(fields(node.request(POP.request())).code, Code::POLLING_TIMEOUT, "too early");
        node.run(101);
        assert_eq!(node.request(all[0].ack()), Some(Reply::Done), "a late ack has no effect");
    }
    assert_eq!(fields(node.request(POP.request())).code, Code::POLLING_TIMEOUT);
    let (body, _, text) = node.records("%DLQ%G").remove(0);
    assert_eq!((&*body, properties::get(&text, "RETRY_TOPIC")), ("1", Some("T")));
    assert_eq!(properties::get(&text, "1ST_POP_TIME"), Some("1700000000000"));
    assert!(properties::get(&text, "ORIGIN_MESSAGE_ID").is_some());
    assert_eq!(properties::get(&node.records(RETRY)[0].2, "ORIGIN_GROUP"), Some("G"));
    assert_eq!(node.broker.tables.offsets.in_flight_count(), 0);
}

#[test]
fn only_current_receipt_changes_invisible_time() {
    let mut node = RestartableBroker::new();
    node.send("1", &[]);
    let msg = decode(node.request(POP.request())).remove(0);
    node.run(50_000);
    let changed = fields(node.request(msg.change_invisible(30_000)));
    assert_eq!(field(&changed, "invisibleTime"), "30000");
    let receipt = format!("0 {} 30000 0 0 broker-a 0 0", field(&changed, "popTime"));
    let new = Popped { receipt, ..msg.clone() };
    node.run(29_000);
    assert_eq!(fields(node.request(POP.request())).code, Code::POLLING_TIMEOUT, "the invisible time was extended");
    node.request(msg.ack());
    let Some(Reply::Refused(refusal)) = node.request(msg.change_invisible(5)) else {
        panic!("a stale receipt was accepted")
    };
    assert_eq!(refusal.code, Code::NO_MESSAGE);
    node.request(new.change_invisible(0));
    node.run(200);
    let redelivered = decode(node.request(POP.request()));
    assert_eq!((sorted_bodies(&redelivered), redelivered[0].retries), (vec!["1"], 1), "redelivered immediately");
    for invalid in
        [msg.change_invisible(-1), msg.change_invisible(i64::MAX), Popped { receipt: "x".into(), ..msg.clone() }.ack()]
    {
        let Some(Reply::Refused(refusal)) = node.request(invalid) else { panic!("not refused") };
        assert_eq!(refusal.code, Code::INVALID_PARAMETER, "{}", refusal.remark);
    }
    let beyond = Popped { offset: 7, ..msg };
    assert!(matches!(node.request(beyond.ack()), Some(Reply::Refused(refusal)) if refusal.code == Code::NO_MESSAGE));
}

#[test]
fn matching_message_wakes_one_suspended_pop() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"0");
    decode(world.request(POP.request()));
    for _ in 0..2 {
        assert_eq!(world.request(PopArgs { tags: Some("b || c"), poll_ms: 15_000, ..POP }.request()), None);
    }
    let queue = QueueRef { topic: "T", queue_id: -1 };
    let waiting = |world: &mut World| {
        let info = fields(world.request(Request::Pop(Pop::PollingInfo { group: "G", queue })));
        field(&info, "pollingNum").to_string()
    };
    world.send_ok("T", "a", b"1");
    assert_eq!((waiting(&mut world), world.replies.len()), ("2".into(), 0));
    world.send_ok("T", "c", b"2");
    assert_eq!((waiting(&mut world), world.replies.len()), ("1".into(), 1));
    let (_, woken) = world.replies.pop_front().expect("one pop is woken");
    assert_eq!(sorted_bodies(&decode(Some(woken))), ["2"]);
    world.advance(15_000);
    let (_, timed_out) = world.replies.pop_front().expect("the other pop times out");
    assert_eq!(fields(Some(timed_out)).code, Code::POLLING_TIMEOUT);
    // If a connection closes while its pop is suspended, that pop must not take the next message.
    assert_eq!(world.request(PopArgs { poll_ms: 15_000, ..POP }.request()), None);
    world.broker.handle_closed(world.now, ConnId(1));
    world.send_ok("T", "c", b"3");
    assert_eq!(sorted_bodies(&decode(world.request(POP.request()))), ["3"]);
}

#[test]
fn notification_and_peek_do_not_consume() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"0");
    let peek = Request::Pop(Pop::Peek { group: "G", queue: ANY, max: 9 });
    assert_eq!(fields(world.request(peek.clone())).slices.len(), 1);
    assert_eq!(world.broker.tables.offsets.get("G", "T", 0), None, "a peek commits no offset");
    decode(world.request(POP.request()));
    assert_eq!(fields(world.request(peek.clone())).code, Code::PULL_NOT_FOUND);
    let notification = Request::Pop(Pop::Notification {
        group: "G",
        queue: ANY,
        poll_ms: 500,
        order: false,
        attempt: None,
        expression_type: None,
        expression: None,
    });
    assert_eq!(world.request(notification.clone()), None);
    world.advance(500);
    let has_msg = |world: &mut World| {
        let (_, reply) = world.replies.pop_front().expect("a response");
        field(&fields(Some(reply)), "hasMsg").to_string()
    };
    assert_eq!(has_msg(&mut world), "false");
    assert_eq!(world.request(notification), None);
    assert_eq!(world.request(PopArgs { poll_ms: 500, ..POP }.request()), None);
    world.send_ok("T", "a", b"1");
    assert_eq!(has_msg(&mut world), "true");
    assert_eq!(world.replies.len(), 1, "the suspended pop still receives the message");
}

#[test]
fn in_flight_state_survives_shutdown_and_crash() {
    // This test covers guarantees DEL-1 and DEL-4.
    for shutdown in [Shutdown::Clean, Shutdown::Kill, Shutdown::PowerLoss] {
        let mut node = RestartableBroker::new();
        for n in 0..9 {
            node.send(&n.to_string(), &[]);
        }
        let all = decode(node.request(POP.request()));
        node.request(all[4].ack());
        node.run(5_200);
        node.restart(shutdown);
        assert_eq!(
            fields(node.request(POP.request())).code,
            Code::POLLING_TIMEOUT,
            "{shutdown:?}: the messages are still in flight"
        );
        node.request(all[5].ack());
        node.run(60_000);
        // The broker has now copied the expired messages to the retry topic. A crash may lose those copies. In that
        // case the saved state still lists the originals as in flight, so the broker redelivers them anyway.
        node.restart(shutdown);
        node.run(1_000);
        let mut redelivered = decode(node.request(POP.request()));
        redelivered.extend(decode(node.request(PopArgs { poll_ms: 0, ..POP }.request())));
        let mut names = sorted_bodies(&redelivered);
        names.dedup();
        assert_eq!(names, ["0", "1", "2", "3", "6", "7", "8"], "{shutdown:?}");
    }
}

#[test]
fn batch_ack_acknowledges_several_messages() {
    let mut node = RestartableBroker::new();
    for n in 0..9 {
        node.send(&n.to_string(), &[]);
    }
    let all = decode(node.request(POP.request()));
    let at: i64 = all[0].receipt.split(' ').nth(1).and_then(|at| at.parse().ok()).expect("a time");
    // The base64 bitmap `b` acknowledges offsets 0 to 6, and 8.
    let acks = format!(r#"{{"acks":[{{"b":"fwE=","c":"G","pt":{at},"q":0,"r":"0","so":0,"t":"T"}}]}}"#);
    assert_eq!(node.request(Request::Pop(Pop::BatchAck { acks: Body(acks.as_bytes()) })), Some(Reply::Done));
    assert_eq!(
        (node.broker.tables.offsets.get("G", "T", 0), node.broker.tables.offsets.in_flight_count()),
        (Some(7), 1)
    );
    let none = node.request(Request::Pop(Pop::BatchAck { acks: Body(br#"{"acks":[]}"#) }));
    assert!(matches!(none, Some(Reply::Refused(refusal)) if refusal.code == Code::NO_MESSAGE));
    node.run(60_100);
    let msg = decode(node.request(POP.request())).remove(0);
    let at: i64 = msg.receipt.split(' ').nth(1).and_then(|at| at.parse().ok()).expect("a time");
    let acks = format!(r#"{{"acks":[{{"b":"AQ==","c":"G","pt":{at},"q":0,"r":"1","so":0,"t":"T"}}]}}"#);
    node.request(Request::Pop(Pop::BatchAck { acks: Body(acks.as_bytes()) }));
    assert_eq!(node.broker.tables.offsets.get("G", RETRY, 0), Some(1), "in the retry topic");
}

#[test]
fn idle_broker_revives_expired_messages_promptly() {
    let mut node = RestartableBroker::new();
    for body in ["1", "2", "3"] {
        node.send(body, &[]);
    }
    decode(node.request(POP.request()));
    node.run(60_100);
    assert_eq!(sorted_bodies(&decode(node.request(POP.request()))), ["1", "2", "3"]);
}

#[test]
fn colliding_names_get_separate_retry_topics() {
    let mut node = RestartableBroker::new();
    let pairs = [("order", "pay_refund"), ("order_pay", "refund")];
    let pop = |(group, topic)| {
        let Request::Pop(Pop::Receive { max, invisible_ms, expression_type, expression, attempt, .. }) = POP.request()
        else {
            unreachable!()
        };
        let queue = QueueRef { topic, queue_id: -1 };
        let poll_ms = 0;
        let init_mode = None;
        let order = false;
        Request::Pop(Pop::Receive {
            group,
            queue,
            max,
            invisible_ms,
            poll_ms,
            born_at: None,
            init_mode,
            exact_end: None,
            expression_type,
            expression,
            order,
            attempt,
            lease_ms: None,
        })
    };
    for (_, topic) in pairs {
        // The broker ignores a RETRY_TOPIC that the producer sets.
        let text = properties::encode([("RETRY_TOPIC", "refund")]);
        node.request(Request::Send(message(topic, &text, topic.as_bytes())));
    }
    for pair in pairs {
        assert_eq!(sorted_bodies(&decode(node.request(pop(pair)))), [pair.1]);
    }
    for _ in 0..2 {
        node.run(60_200);
        for (pair, name) in pairs.into_iter().zip(["%RETRY%order_pay_refund", "%RETRY%%9%order_pay_refund"]) {
            let redelivered = decode(node.request(pop(pair)));
            assert_eq!((sorted_bodies(&redelivered), &*redelivered[0].topic), (vec![pair.1], name));
        }
        assert_eq!(node.broker.tables.offsets.in_flight_count(), 2);
    }
}

#[test]
fn pop_request_string_lengths_are_limited() {
    // This test covers guarantee SEC-8.
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    let long = "x".repeat(300);
    let pop = |attempt| {
        let Request::Pop(Pop::Receive { group, queue, .. }) = POP.request() else { unreachable!() };
        Request::Pop(Pop::Notification {
            group,
            queue,
            poll_ms: 0,
            order: true,
            attempt: Some(attempt),
            expression_type: None,
            expression: None,
        })
    };
    assert!(world.expect_refusal(pop(&long)).remark.contains("attemptId"));
    assert_eq!(field(&fields(world.request(pop(&long[..255]))), "hasMsg"), "true");
    for (name, len) in [("topic", 300), ("consumerGroup", 300), ("clientId", 1025), ("strategyName", 65)] {
        let mut query = OrdMap::from([("topic", "T"), ("consumerGroup", "G")]);
        let long = "x".repeat(len);
        query.insert(name, &long);
        let query: Vec<String> = query.iter().map(|(name, value)| format!(r#""{name}":"{value}""#)).collect();
        let query = format!("{{{}}}", query.join(","));
        let refusal = world.expect_refusal(Request::Pop(Pop::Assignment { query: Body(query.as_bytes()) }));
        assert!(refusal.remark.contains("longer than"), "{name}: {}", refusal.remark);
    }
}

#[test]
fn in_flight_messages_are_limited() {
    // This test covers guarantee SEC-10.
    for config in [
        BrokerConfig { limit_in_flight: true, max_in_flight_per_queue: 2, ..BrokerConfig::default() },
        BrokerConfig { max_in_flight: 2, ..BrokerConfig::default() },
    ] {
        let mut world = World::new(config);
        for n in 0..4 {
            world.send_ok("T", "a", &[b'0' + n]);
        }
        let two = PopArgs { max: 2, poll_ms: 15_000, ..POP }.request();
        let first = decode(world.request(two.clone()));
        assert_eq!(sorted_bodies(&first), ["0", "1"]);
        assert_eq!(world.request(two), None, "the pop is suspended");
        assert_eq!(world.request(first[1].ack()), Some(Reply::Done));
        let (_, woken) = world.replies.pop_front().expect("the ack frees capacity");
        assert_eq!(sorted_bodies(&decode(Some(woken))), ["2", "3"]);
    }
    // As in the Java broker, `max_in_flight_per_queue` applies only if `limit_in_flight` is set.
    let mut world = World::new(BrokerConfig { max_in_flight_per_queue: 2, ..BrokerConfig::default() });
    for n in 0..4 {
        world.send_ok("T", "a", &[b'0' + n]);
    }
    let single = PopArgs { max: 1, ..POP }.request();
    for n in 0..4 {
        assert_eq!(sorted_bodies(&decode(world.request(single.clone()))), [n.to_string()]);
    }
}

#[test]
fn new_group_follows_init_mode_and_skips_filtered_messages() {
    let mut world = World::new(BrokerConfig { hot_bytes: 0, ..BrokerConfig::default() });
    for n in 0..4 {
        world.send_ok("T", "a", &[b'0' + n]);
    }
    for (group, from_end, first) in [("H", true, "3"), ("I", false, "0")] {
        let pop = PopArgs { group, from_end, ..POP }.request();
        assert_eq!(sorted_bodies(&decode(world.request(pop)))[0], first, "{group}");
    }
    assert_eq!(
        fields(world.request(PopArgs { tags: Some("b"), poll_ms: 0, ..POP }.request())).code,
        Code::POLLING_TIMEOUT
    );
    assert_eq!(world.broker.tables.offsets.get("G", "T", 0), Some(4));
    assert_eq!(world.broker.tables.offsets.in_flight_count(), 5);
}

#[test]
fn assignment_follows_configured_request_mode() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    for (conn, id) in [(1, "a"), (2, "b")] {
        let call = Call { conn: ConnId(conn), ..world.call() };
        let _ = world.broker.handle_request(world.now, call, Request::Heartbeat(consumer_heartbeat(id, "G", vec![])));
    }
    world.drain();
    let query = br#"{"clientId":"a","consumerGroup":"G","messageModel":"CLUSTERING","strategyName":"AVG","topic":"T"}"#;
    let assigned = |world: &mut World| match world.request(Request::Pop(Pop::Assignment { query: Body(query) })) {
        Some(Reply::Body(body)) => String::from_utf8(body).expect("text"),
        other => panic!("{other:?}"),
    };
    let pull = assigned(&mut world);
    assert_eq!(pull.matches(r#""mode":"PULL""#).count(), 2, "{pull}");
    let mode = |topic: &str| {
        RequestMode { topic: topic.into(), group: "G".into(), mode: ConsumeMode { pop: true, share: 0 } }.encode()
    };
    assert_eq!(world.request(Request::Pop(Pop::SetMode { mode: Body(&mode("T")) })), Some(Reply::Done));
    let expected = r#"{"messageQueueAssignments":[{"messageQueue":{"brokerName":"broker-a","queueId":-1,"topic":"T"},"mode":"POP"}]}"#;
    assert_eq!(assigned(&mut world), expected);
    for (topic, code) in [("U", Code::TOPIC_NOT_EXIST), ("%RETRY%G", Code::NO_PERMISSION)] {
        assert_eq!(world.expect_refusal(Request::Pop(Pop::SetMode { mode: Body(&mode(topic)) })).code, code);
    }
    let mut tables = SavedTables::default();
    tables
        .read(Table::RequestModes, world.broker.log.store().table(Table::RequestModes).expect("saved"))
        .expect("readable");
    let Some(Reply::Body(all)) = world.request(Request::Pop(Pop::Modes)) else { panic!("no table") };
    assert_eq!(tables.modes.encode(), all);
    assert_eq!(world.request(Request::Pop(Pop::Rollback)), Some(Reply::Done));
}
