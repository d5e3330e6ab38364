//! Tests for send-back, retry and dead-letter topics, and queue locks.

use super::consumer_groups::consumer_heartbeat;
use super::*;
use skylark_core::ids::LogPos;
use skylark_core::record::Record;
use skylark_core::record::properties::get;
use skylark_core::wire::body::{GroupConfig, LockRequest, MessageQueue, consumers};
use skylark_core::wire::request::{Body, Group};

fn send_back(at: u64) -> Request<'static> {
    Request::SendBack {
        position: at as i64,
        group: "G",
        delay_level: 0,
        origin_id: "",
        origin_topic: "T",
        max_reconsume_times: None,
        failure: None,
    }
}

fn with_delay_level(request: Request<'static>, level: i32) -> Request<'static> {
    let Request::SendBack { position, group, origin_id, origin_topic, max_reconsume_times, .. } = request else {
        unreachable!()
    };
    Request::SendBack {
        position,
        group,
        delay_level: level,
        origin_id,
        origin_topic,
        max_reconsume_times,
        failure: None,
    }
}

impl World {
    fn store_one(&mut self, body: &[u8]) -> u64 {
        let Positions::One(at) = self.send_ok("T", "a", body).positions else { panic!("expected one record") };
        at.0
    }

    /// Asserts that queue 0 of `topic` has exactly one message, and returns the result of `inspect` for it.
    fn with_only_record<T>(&mut self, topic: &str, inspect: impl FnOnce(&Record<'_>) -> T) -> T {
        let mut pulled = self.expect_pull(Request::Pull(pull(topic, 0)));
        assert_eq!(pulled.slices.len(), 1, "{topic}: {}", pulled.remark);
        let slice = pulled.slices.remove(0);
        inspect(&Record::parse(slice.as_ref()).expect("a record").0)
    }
}

#[test]
fn sent_back_message_is_redelivered_then_dead_lettered() {
    // DEL-1: a message is delivered until it is acknowledged or dead-lettered.
    let mut world = World::plain();
    world.set_group(&GroupConfig { retry_max: 2, ..GroupConfig::new("G") });
    let first = world.store_one(b"1");
    let mut at = first;
    let mut origin = None;
    for (retries, delay) in [(1, 10_000), (2, 30_000)] {
        assert_eq!(world.request(send_back(at)), Some(Reply::Done));
        world.advance(delay - 1);
        let next = pull("%RETRY%G", retries - 1);
        assert_ne!(world.expect_pull(Request::Pull(next)).code, Code::SUCCESS, "too early");
        world.advance(1);
        let mut pulled = world.expect_pull(Request::Pull(next));
        let slice = pulled.slices.remove(0);
        let record = Record::parse(slice.as_ref()).expect("a record").0;
        assert_eq!((record.body, i64::from(record.reconsume_times)), (&b"1"[..], retries));
        assert_eq!(get(record.properties, properties::RETRY_TOPIC), Some("T"));
        assert_eq!(get(record.properties, properties::UNIQ_KEY), Some("K"));
        let id = get(record.properties, properties::ORIGIN_MESSAGE_ID).map(ToString::to_string);
        assert_eq!(*origin.get_or_insert_with(|| id.clone()), id, "every retry has the original message id");
        at = record.position.0;
    }
    assert_eq!(origin.flatten(), Some(skylark_core::record::offset_id(&world.broker.config.host, LogPos(first))));
    assert_eq!(world.request(send_back(at)), Some(Reply::Done));
    world.with_only_record("%DLQ%G", |record| {
        assert_eq!((record.body, record.reconsume_times), (&b"1"[..], 3));
        assert_eq!(get(record.properties, properties::RETRY_TOPIC), Some("T"));
    });
}

#[test]
fn consumer_chooses_retry_delay_and_limit() {
    let mut world = World::plain();
    let position = world.store_one(b"1");
    assert_eq!(world.request(with_delay_level(send_back(position), 1)), Some(Reply::Done));
    world.advance(1_000);
    world.with_only_record("%RETRY%G", |record| assert_eq!(record.reconsume_times, 1));
    assert_eq!(world.request(with_delay_level(send_back(position), -1)), Some(Reply::Done));
    world.with_only_record("%DLQ%G", |record| assert_eq!(record.reconsume_times, 1));
    // The consumer's retry limit overrides the group's.
    let Request::SendBack { position, group, delay_level, origin_id, origin_topic, .. } = send_back(position) else {
        unreachable!()
    };
    let none = Some(0);
    let limited = Request::SendBack {
        position,
        group,
        delay_level,
        origin_id,
        origin_topic,
        max_reconsume_times: none,
        failure: None,
    };
    assert_eq!(world.request(limited), Some(Reply::Done));
    assert_eq!(world.expect_pull(Request::Pull(pull("%DLQ%G", 0))).slices.len(), 2);
}

#[test]
fn invalid_send_back_is_refused() {
    let mut world = World::plain();
    let at = world.store_one(b"1");
    for invalid in [send_back(at + 1), send_back(1 << 40), send_back(u64::MAX)] {
        let refusal = world.expect_refusal(invalid);
        assert_eq!(refusal.code, Code::SYSTEM_ERROR);
        assert!(refusal.remark.contains("look message by offset failed"), "{}", refusal.remark);
    }
    // A deferred message has not been delivered, so it cannot be sent back.
    let delayed = properties::encode([("DELAY", "3")]);
    let Some(Reply::Sent(sent)) = world.request(Request::Send(message("T", &delayed, b"2"))) else {
        panic!("not stored")
    };
    let Positions::One(deferred_at) = sent.positions else { panic!("expected one record") };
    assert_eq!(world.expect_refusal(send_back(deferred_at.0)).code, Code::NO_PERMISSION);

    let strict = BrokerConfig { auto_create_group: false, ..BrokerConfig::default() };
    assert_eq!(World::new(strict).expect_refusal(send_back(0)).code, Code::SUBSCRIPTION_GROUP_NOT_EXIST);
    world.set_group(&GroupConfig { retry_queues: 0, ..GroupConfig::new("G") });
    let end = world.broker.log.end();
    assert_eq!(world.request(send_back(at)), Some(Reply::Done), "a group without retry queues drops the message");
    assert_eq!(world.broker.log.end(), end);
}

#[test]
fn send_back_with_sync_flush_is_acked_after_flush() {
    // DEL-1: the consumer may commit past the original message as soon as the send-back is acknowledged.
    let mut world = World::sync_flush();
    assert_eq!(world.send("T", "a", b"1"), None);
    world.release();
    let Some((_, Reply::Sent(SendResponse { positions: Positions::One(at), .. }))) = world.replies.pop_front() else {
        panic!("not stored")
    };
    assert_eq!(world.request(send_back(at.0)), None);
    world.release();
    assert!(matches!(world.replies.pop_front(), Some((_, Reply::Done))));
}

#[test]
fn send_to_retry_topic_over_limit_is_dead_lettered() {
    let mut world = World::plain();
    let text = properties::encode([("DELAY", "1"), (properties::RETRY_TOPIC, "T")]);
    let copy = |times, max_reconsume_times| {
        Request::Send(SendMessage { reconsume_times: times, max_reconsume_times, ..message("%RETRY%G", &text, b"1") })
    };
    let strict = BrokerConfig { auto_create_group: false, ..BrokerConfig::default() };
    assert_eq!(World::new(strict).expect_refusal(copy(1, None)).code, Code::SUBSCRIPTION_GROUP_NOT_EXIST);

    assert!(matches!(world.request(copy(3, Some(3))), Some(Reply::Sent(_))), "within the retry limit");
    world.advance(1_000);
    world.with_only_record("%RETRY%G", |record| assert_eq!(record.reconsume_times, 3));
    assert!(matches!(world.request(copy(17, None)), Some(Reply::Sent(_))));
    world.with_only_record("%DLQ%G", |record| assert_eq!(get(record.properties, "DELAY"), Some("-1")));
    assert!(world.broker.tables.topics.get("%RETRY%G").is_some_and(|topic| topic.config.read_queues == 1));
}

pub(super) fn lock_body(client: &str, queues: &[(&str, i32)]) -> Vec<u8> {
    let queues: Vec<String> = queues
        .iter()
        .map(|(topic, id)| format!("{{\"brokerName\":\"broker-a\",\"queueId\":{id},\"topic\":\"{topic}\"}}"))
        .collect();
    format!("{{\"clientId\":\"{client}\",\"consumerGroup\":\"G\",\"mqSet\":[{}]}}", queues.join(",")).into_bytes()
}

#[test]
fn queue_lock_is_exclusive_and_fences_previous_holder() {
    // This test covers guarantee ORD-4.
    let mut world = World::plain();
    for body in [b"1", b"2", b"3"] {
        world.send_ok("T", "a", body);
    }
    let lock = |world: &mut World, client: &str, queues: &[(&str, i32)]| {
        let body = lock_body(client, queues);
        match world.request(Request::Group(Group::Lock { queues: Body(&body) })) {
            Some(Reply::Body(locked)) => {
                let mut ids = Vec::new();
                for id in 0..4 {
                    let queue = MessageQueue { topic: "T".into(), broker: "broker-a".into(), queue_id: id };
                    let encoded = consumers::encode_locked_queues(&[queue]);
                    let encoded = &encoded[b"{\"lockOKMQSet\":[".len()..encoded.len() - 2];
                    if locked.windows(encoded.len()).any(|part| part == encoded) {
                        ids.push(id);
                    }
                }
                ids
            }
            other => panic!("{other:?}"),
        }
    };
    world.submit(ConnId(2), Request::Heartbeat(consumer_heartbeat("b", "G", vec![])));
    world.request(Request::Heartbeat(consumer_heartbeat("a", "G", vec![])));
    assert_eq!(
        lock(&mut world, "a", &[("T", 0), ("T", 1), ("T", 9), ("U", 0)]),
        [0, 1],
        "only existing queues are locked"
    );
    assert_eq!(lock(&mut world, "b", &[("T", 0), ("T", 2)]), [2], "only the free queue is locked");
    let queue = QueueRef { topic: "T", queue_id: 0 };
    let commit = |offset| Request::UpdateOffset { group: "G", queue, offset, last_read: None };
    assert_eq!(world.request(commit(1)), Some(Reply::Done), "the holder can commit");

    // The group holds queue locks, so it consumes in order. A retry would break the order, so the message is
    // dead-lettered.
    let copy = SendMessage { reconsume_times: 1, ..message("%RETRY%G", "", b"x") };
    assert!(matches!(world.request(Request::Send(copy)), Some(Reply::Sent(_))));
    world.with_only_record("%DLQ%G", |record| assert_eq!(record.body, b"x"));

    // Client "a" is still connected but does not renew its lock in time.
    world.advance(60_001);
    assert_eq!(lock(&mut world, "b", &[("T", 0)]), [0]);
    let refusal = world.expect_refusal(commit(3));
    assert_eq!(refusal.code, Code::ILLEGAL_OPERATION, "{}", refusal.remark);
    let flags = pull_flag::SUBSCRIPTION | pull_flag::COMMIT;
    world.expect_pull(Request::Pull(PullMessage { sys_flag: flags, commit_offset: 3, ..pull("T", 0) }));
    assert_eq!(world.broker.tables.offsets.get("G", "T", 0), Some(1));

    let body = lock_body("b", &[("T", 0)]);
    assert_eq!(world.request(Request::Group(Group::Unlock { queues: Body(&body) })), Some(Reply::Done));
    assert_eq!(lock(&mut world, "a", &[("T", 0)]), [0]);
    assert_eq!(world.request(commit(3)), Some(Reply::Done));
    assert!(LockRequest::decode(&body).is_ok_and(|request| request.queues.len() == 1));
}

#[test]
fn group_keeps_offsets_after_switch_to_concurrent_consumption() {
    // This test covers guarantee DEL-4.
    let mut world = World::plain();
    for _ in 0..15 {
        world.send_ok("T", "a", b"x");
    }
    let send_on = |world: &mut World, conn, request: Request<'_>| world.request_on(ConnId(conn), request);
    let queue = QueueRef { topic: "T", queue_id: 0 };
    let commit = |offset| Request::UpdateOffset { group: "G", queue, offset, last_read: None };
    let body = lock_body("orderly", &[("T", 0)]);
    send_on(&mut world, 2, Request::Heartbeat(consumer_heartbeat("orderly", "G", vec![])));
    send_on(&mut world, 2, Request::Group(Group::Lock { queues: Body(&body) }));
    assert_eq!(send_on(&mut world, 2, commit(5)), Some(Reply::Done));
    send_on(&mut world, 2, Request::Group(Group::Unlock { queues: Body(&body) }));
    let leave = Request::UnregisterClient { client_id: "orderly", producer_group: None, consumer_group: Some("G") };
    assert_eq!(send_on(&mut world, 2, leave), Some(Reply::Done));

    // The orderly consumer is replaced by a concurrent one, which takes no lock. It commits an offset and is then
    // killed.
    send_on(&mut world, 3, Request::Heartbeat(consumer_heartbeat("concurrent", "G", vec![])));
    assert_eq!(send_on(&mut world, 3, commit(15)), Some(Reply::Done));
    world.broker.handle_closed(world.now, ConnId(3));
    send_on(&mut world, 4, Request::Heartbeat(consumer_heartbeat("successor", "G", vec![])));
    let query = Request::QueryOffset { group: "G", queue, zero_if_none: true };
    assert_eq!(send_on(&mut world, 4, query), Some(Reply::Offset(15)), "no message is redelivered");
}

#[test]
fn lock_limit_is_enforced_and_named() {
    // This test covers guarantee SEC-8.
    let mut world = World::new(BrokerConfig { max_locks: 2, ..BrokerConfig::default() });
    world.send_ok("T", "a", b"1");
    let body = lock_body("a", &[("T", 0), ("T", 1), ("T", 2)]);
    let refusal = world.expect_refusal(Request::Group(Group::Lock { queues: Body(&body) }));
    assert!(refusal.remark.contains("maxLocks"), "{}", refusal.remark);
}
