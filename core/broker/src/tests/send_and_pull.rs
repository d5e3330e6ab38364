//! Tests of sending, pulling, flushing and shutdown.

use super::*;

#[test]
fn sent_messages_are_pulled_in_order() {
    let mut world = World::plain();
    for n in 0..40_u8 {
        let sent = world.send_ok("T", "a", &[n + 1]);
        assert_eq!((sent.code, sent.queue_offset), (Code::SUCCESS, n as u64));
    }
    let first = world.expect_pull(Request::Pull(pull("T", 0)));
    assert_eq!((first.code, first.next, first.min, first.max), (Code::SUCCESS, 32, 0, 40));
    let rest = world.expect_pull(Request::Pull(pull("T", first.next)));
    let all: Vec<u8> = bodies(&first).into_iter().chain(bodies(&rest)).flatten().collect();
    assert_eq!(all, (1..=40).collect::<Vec<u8>>());
}

#[test]
fn pull_at_queue_end_waits_for_message_or_timeout() {
    // DEL-1: every suspended pull has a deadline.
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    let flags = pull_flag::SUBSCRIPTION | pull_flag::SUSPEND;
    let held = PullMessage { sys_flag: flags, ..pull("T", 1) };
    assert_eq!(world.request(Request::Pull(held)), None);
    world.send_ok("T", "a", b"2");
    let Some((_, Reply::Pulled(woken))) = world.replies.pop_front() else { panic!("the suspended pull was not woken") };
    assert_eq!((woken.code, woken.next, bodies(&woken)), (Code::SUCCESS, 2, vec![b"2".to_vec()]));

    assert_eq!(world.request(Request::Pull(PullMessage { offset: 2, ..held })), None);
    world.advance(15_000);
    let Some((_, Reply::Pulled(timed_out))) = world.replies.pop_front() else {
        panic!("the suspended pull did not time out")
    };
    assert_eq!((timed_out.code, timed_out.next), (Code::PULL_NOT_FOUND, 2));
}

#[test]
fn suspended_pull_ignores_other_tags() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    let flags = pull_flag::SUBSCRIPTION | pull_flag::SUSPEND;
    let held = PullMessage { sys_flag: flags, subscription: Some("b || c"), ..pull("T", 1) };
    assert_eq!(world.request(Request::Pull(held)), None);
    world.send_ok("T", "a", b"2");
    assert!(world.replies.is_empty());
    world.send_ok("T", "c", b"3");
    let Some((_, Reply::Pulled(woken))) = world.replies.pop_front() else { panic!("the suspended pull was not woken") };
    assert_eq!((woken.next, bodies(&woken)), (3, vec![b"3".to_vec()]));
}

#[test]
fn suspended_pull_returns_early_after_filtered_messages() {
    for (kind, expression, code) in
        [("TAG", "b", Code::PULL_RETRY_IMMEDIATELY), ("SQL92", "TAGS = 'b'", Code::PULL_NOT_FOUND)]
    {
        let mut world = World::plain();
        world.send_ok("T", "a", b"1");
        let flags = pull_flag::SUBSCRIPTION | pull_flag::SUSPEND;
        let expression_type = Some(kind);
        let subscription = Some(expression);
        let held = PullMessage { sys_flag: flags, expression_type, subscription, ..pull("T", 1) };
        assert_eq!(world.request(Request::Pull(held)), None);
        world.advance(1000);
        for _ in 0..3 {
            world.send_ok("T", "a", b"2");
            world.advance(1000);
        }
        world.advance(1999);
        assert!(world.replies.is_empty(), "{kind}");
        world.advance(1);
        let Some((_, Reply::Pulled(response))) = world.replies.pop_front() else {
            panic!("{kind}: the suspended pull did not return")
        };
        assert_eq!((response.code, response.next), (code, 4), "{kind}");
    }
}

#[test]
fn filtered_messages_advance_next_offset() {
    let mut world = World::plain();
    for n in 0..10_u8 {
        world.send_ok("T", if n % 2 == 0 { "even" } else { "odd" }, &[n + 1]);
    }
    let odd = world.expect_pull(Request::Pull(PullMessage { subscription: Some("odd"), ..pull("T", 0) }));
    assert_eq!((odd.next, odd.slices.len()), (10, 5));
    let none = world.expect_pull(Request::Pull(PullMessage { subscription: Some("none"), ..pull("T", 0) }));
    assert_eq!((none.code, none.next), (Code::PULL_RETRY_IMMEDIATELY, 10));
}

#[test]
fn out_of_range_offset_is_corrected_and_empty_queue_is_not_found() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    let beyond = world.expect_pull(Request::Pull(pull("T", 9)));
    assert_eq!((beyond.code, beyond.next), (Code::PULL_OFFSET_MOVED, 1));
    let before = world.expect_pull(Request::Pull(pull("T", -5)));
    assert_eq!((before.code, before.next), (Code::PULL_OFFSET_MOVED, 0));
    let empty = |offset| PullMessage { queue_id: 1, ..pull("T", offset) };
    let at_start = world.expect_pull(Request::Pull(empty(0)));
    assert_eq!(at_start.code, Code::PULL_NOT_FOUND);
    let elsewhere = world.expect_pull(Request::Pull(empty(3)));
    assert_eq!((elsewhere.code, elsewhere.next), (Code::PULL_OFFSET_MOVED, 0));
}

#[test]
fn sync_send_is_acked_and_visible_only_after_flush() {
    // DUR-1, DUR-3: sync flush.
    let mut world = World::sync_flush();
    assert_eq!(world.send("T", "a", b"1"), None);
    assert_eq!(world.expect_pull(Request::Pull(pull("T", 0))).max, 0);
    world.release();
    let Some((_, Reply::Sent(sent))) = world.replies.pop_front() else { panic!("the send was not acknowledged") };
    assert_eq!((sent.code, sent.queue_offset), (Code::SUCCESS, 0));
    assert_eq!(world.expect_pull(Request::Pull(pull("T", 0))).max, 1);
}

#[test]
fn flush_acks_exactly_the_sends_it_covers() {
    let mut world = World::sync_flush();
    assert_eq!(world.send("T", "a", b"1"), None);
    for _ in 0..5 {
        assert_eq!(world.send("T", "a", b"2"), None);
    }
    assert_eq!(world.held.len(), 1, "only one flush is in flight");
    world.release();
    assert_eq!(world.replies.len(), 1, "the first flush started before the other messages were written");
    world.release();
    assert_eq!(world.replies.len(), 6);
}

#[test]
fn slow_flush_times_out_and_failed_flush_stops_acks() {
    // This test covers guarantees DUR-3 and DUR-5.
    let mut world = World::sync_flush();
    assert_eq!(world.send("T", "a", b"1"), None);
    world.advance(5_000);
    let Some((_, Reply::Sent(sent))) = world.replies.pop_front() else { panic!("the send did not time out") };
    assert_eq!(sent.code, Code::FLUSH_DISK_TIMEOUT);

    assert_eq!(world.send("T", "a", b"2"), None);
    let Some(StoreRequest::Flush) = world.held.pop() else { panic!("expected a flush request") };
    world.broker.handle_store_completion(
        world.now,
        StoreCompletion::Stored { kind: StoreRequestKind::Flush, result: Err(StoreError::Failed("EIO".into())) },
    );
    world.drain();
    let Some((_, Reply::Refused(refusal))) = world.replies.pop_front() else { panic!("the send was not refused") };
    assert_eq!(refusal.code, Code::SYSTEM_ERROR, "the message may be stored but is never acknowledged");
    let refusal = world.expect_refusal(Request::Send(message("T", "", b"3")));
    assert_eq!(refusal.code, Code::SERVICE_NOT_AVAILABLE, "the message is not stored");
    world.advance(10_000);
    assert!(world.held.is_empty(), "a failed store receives no more writes or flushes");
}

#[test]
fn wait_false_send_does_not_wait_for_flush() {
    let mut world = World::sync_flush();
    let text = properties::encode([("WAIT", "false")]);
    let reply = world.request(Request::Send(message("T", &text, b"1")));
    assert!(matches!(reply, Some(Reply::Sent(_))), "{reply:?}");
}

#[test]
fn retry_copy_waits_for_flush_despite_wait_false() {
    let mut world = World::sync_flush();
    let text = properties::encode([("WAIT", "false")]);
    let reply = world.request(Request::Send(SendMessage { reconsume_times: 1, ..message("%RETRY%G", &text, b"1") }));
    assert!(reply.is_none(), "{reply:?}");
}

#[test]
fn batch_is_atomic_and_gets_consecutive_offsets() {
    let mut world = World::plain();
    let mut body = Vec::new();
    for n in 0..3_u8 {
        let text = properties::encode([("TAGS", "a")]);
        skylark_core::record::batch::write(
            &skylark_core::record::batch::BatchEntry { flag: 0, body: &[n + 1], properties: &text },
            &mut body,
        );
    }
    let Some(Reply::Sent(sent)) = world.request(Request::Send(SendMessage { batch: true, ..message("T", "", &body) }))
    else {
        panic!("the batch was not stored")
    };
    assert!(matches!(&sent.positions, Positions::Many(at) if at.len() == 3));
    let all = world.expect_pull(Request::Pull(pull("T", 0)));
    assert_eq!((all.max, bodies(&all)), (3, vec![vec![1], vec![2], vec![3]]));

    let torn = &body[..body.len() - 1];
    let refusal = world.expect_refusal(Request::Send(SendMessage { batch: true, ..message("T", "", torn) }));
    assert_eq!(refusal.code, Code::MESSAGE_ILLEGAL);
    assert_eq!(world.expect_pull(Request::Pull(pull("T", 0))).max, 3);
}

#[test]
fn invalid_sends_are_refused_without_side_effects() {
    let mut world = World::new(BrokerConfig { auto_create_topic: false, ..BrokerConfig::default() });
    let unknown = world.expect_refusal(Request::Send(message("T", "", b"1")));
    assert_eq!(unknown.code, Code::TOPIC_NOT_EXIST);
    let config = topics::plain_config("T", 2, topics::READ | topics::WRITE);
    assert_eq!(world.request(Request::UpdateTopic { config }), Some(Reply::Done));
    let end = world.broker.log.end();
    let delayed = properties::encode([("DELAY", "3")]);
    let half = properties::encode([("TRAN_MSG", "true")]);
    let large = vec![0; 5 << 20];
    for (request, code) in [
        (message("T", "", b""), Code::MESSAGE_ILLEGAL),
        (SendMessage { batch: true, ..message("T", &delayed, b"1") }, Code::MESSAGE_ILLEGAL),
        (message("T", &half, b"1"), Code::MESSAGE_ILLEGAL),
        (message("T", "", &large), Code::MESSAGE_ILLEGAL),
        (SendMessage { queue_id: 2, ..message("T", "", b"1") }, Code::INVALID_PARAMETER),
        (message("../T", "", b"1"), Code::INVALID_PARAMETER),
        (message("SCHEDULE_TOPIC_XXXX", "", b"1"), Code::NO_PERMISSION),
    ] {
        let refusal = world.expect_refusal(Request::Send(request));
        assert_eq!(refusal.code, code, "{}", refusal.remark);
    }
    assert_eq!(world.broker.log.end(), end);
    assert_eq!(world.expect_refusal(Request::Unknown { code: 4711 }).code, Code::REQUEST_CODE_NOT_SUPPORTED);
}

#[test]
fn refused_send_does_not_create_topic() {
    let mut world = World::plain();
    let wrong_queue = SendMessage { queue_id: 99, ..message("New", "", b"1") };
    assert_eq!(world.expect_refusal(Request::Send(wrong_queue)).code, Code::INVALID_PARAMETER);
    let too_large = vec![0; 2 << 20];
    assert_eq!(world.expect_refusal(Request::Send(message("New", "", &too_large))).code, Code::MESSAGE_ILLEGAL);
    world.broker.store_mut().set_capacity(0);
    world.expect_refusal(Request::Send(message("New", "", b"1")));
    assert!(world.broker.tables.topics.get("New").is_none());
    world.broker.store_mut().set_capacity(1 << 30);
    assert_eq!(world.send_ok("New", "a", b"1").queue_offset, 0);
}

#[test]
fn full_storage_refuses_sends_and_serves_reads() {
    // This test covers guarantee STO-1.
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    world.broker.store_mut().set_capacity(0);
    let refusal = world.expect_refusal(Request::Send(message("T", "", b"2")));
    assert_eq!(refusal.code, Code::SERVICE_NOT_AVAILABLE);
    assert_eq!(world.expect_pull(Request::Pull(pull("T", 0))).slices.len(), 1);
    // The remaining space may be too small for one message but large enough for another.
    world.broker.store_mut().set_capacity(5_000);
    assert_eq!(world.expect_refusal(Request::Send(message("T", "", &[0; 10_000]))).code, Code::SERVICE_NOT_AVAILABLE);
    assert_eq!(world.send_ok("T", "a", b"3").queue_offset, 1);
    world.broker.store_mut().set_capacity(1 << 30);
    assert_eq!(world.send_ok("T", "a", b"4").queue_offset, 2);
}

#[test]
fn heartbeat_registers_consumer_and_pull_commits_offset() {
    let mut world = World::plain();
    let subscriptions =
        vec![Subscription { topic: "T".into(), expression: "*".into(), version: 1, ..Default::default() }];
    let heartbeat = Heartbeat {
        client_id: "c1".into(),
        consumers: vec![ConsumerData {
            group: "G".into(),
            consume_type: "CONSUME_PASSIVELY".into(),
            message_model: "CLUSTERING".into(),
            from: "CONSUME_FROM_LAST_OFFSET".into(),
            read_mode: skylark_core::wire::types::ReadMode::Unknown,
            subscriptions,
        }],
        ..Default::default()
    };
    assert_eq!(world.expect_refusal(Request::ConsumerList { group: "G" }).code, Code::SYSTEM_ERROR);
    assert_eq!(world.request(Request::Heartbeat(heartbeat)), Some(Reply::HeartbeatDone { sub_changed: true }));
    assert!(matches!(world.request(Request::ConsumerList { group: "G" }), Some(Reply::Body(_))));
    assert!(world.broker.tables.topics.get("%RETRY%G").is_some());

    world.send_ok("T", "a", b"1");
    let from_heartbeat = PullMessage { sys_flag: pull_flag::COMMIT, commit_offset: 1, sub_version: 1, ..pull("T", 0) };
    assert_eq!(world.expect_pull(Request::Pull(from_heartbeat)).slices.len(), 1);
    let queue = QueueRef { topic: "T", queue_id: 0 };
    let query = Request::QueryOffset { group: "G", queue, zero_if_none: true };
    assert_eq!(world.request(query), Some(Reply::Offset(1)));
    let stale = PullMessage { sub_version: 2, ..from_heartbeat };
    assert_eq!(world.expect_refusal(Request::Pull(stale)).code, Code::SUBSCRIPTION_NOT_LATEST);

    world.broker.handle_closed(world.now, ConnId(1));
    assert_eq!(world.expect_refusal(Request::ConsumerList { group: "G" }).code, Code::SYSTEM_ERROR);
}

#[test]
fn every_negative_queue_id_means_any_queue() {
    let mut world = World::plain();
    let queues = [-1, -2, -100, i32::MIN].map(|queue_id| {
        match world.request(Request::Send(SendMessage { queue_id, ..message("T", "", b"1") })) {
            Some(Reply::Sent(sent)) => sent.queue_id,
            other => panic!("queue {queue_id}: {other:?}"),
        }
    });
    assert_eq!(queues, [0, 1, 2, 3]);
}

#[test]
fn offset_search_by_timestamp() {
    let mut world = World::plain();
    let start = world.now.wall;
    for n in 0..10_u8 {
        world.send_ok("T", "a", &[n + 1]);
        world.advance(10);
    }
    let queue = QueueRef { topic: "T", queue_id: 0 };
    let mut at = |ms, boundary| match world.request(Request::SearchOffset {
        queue,
        timestamp: start + ms,
        boundary,
        lite: None,
    }) {
        Some(Reply::Offset(offset)) => offset,
        other => panic!("{other:?}"),
    };
    assert_eq!((at(-5, Lower), at(30, Lower), at(31, Lower), at(999, Lower)), (0, 3, 4, 10));
    assert_eq!((at(-5, Upper), at(30, Upper), at(39, Upper), at(999, Upper)), (0, 3, 3, 9));
}

#[test]
fn view_message_requires_exact_position() {
    let mut world = World::plain();
    let sent = world.send_ok("T", "a", b"1");
    let Positions::One(at) = sent.positions else { panic!("expected a single record") };
    let found = world.request(Request::ViewMessage { position: at.0 as i64 });
    assert!(matches!(found, Some(Reply::Messages(slices)) if slices.len() == 1));
    for wrong in [-1, 1, 1 << 40] {
        assert_eq!(world.expect_refusal(Request::ViewMessage { position: wrong }).code, Code::SYSTEM_ERROR);
    }
}

#[test]
fn shutdown_flushes_log_and_saves_tables() {
    let mut world = World::new(BrokerConfig::default());
    world.send_ok("T", "a", b"1");
    world.request(Request::UpdateOffset {
        group: "G",
        queue: QueueRef { topic: "T", queue_id: 0 },
        offset: 1,
        last_read: None,
    });
    world.broker.handle_stop(world.now);
    world.drain();
    assert!(world.broker.is_stopped());
    assert_eq!(world.broker.log.watermark(Watermark::Flushed), world.broker.log.end());
    let offsets = world.broker.log.store().table(Table::ConsumerOffsets).expect("the offsets are saved");
    assert!(core::str::from_utf8(offsets).expect("valid UTF-8").contains("T@G"));
    let mut tables = SavedTables::default();
    tables
        .read(Table::Topics, world.broker.log.store().table(Table::Topics).expect("the topics are saved"))
        .expect("the topic table is valid");
    assert!(tables.topics.topics.iter().any(|topic| topic.name == "T"));
}

#[test]
fn checkpoint_is_written_under_continuous_load() {
    let mut world = World::async_flush();
    world.hold = |request| matches!(request, StoreRequest::Flush);
    let mut digests = OrdMap::new();
    for _ in 0..130 {
        for _ in 0..2 {
            world.send_ok("T", "a", b"1");
            digests.insert(world.broker.log.end(), world.broker.log.queues_mut().digest());
            world.advance(500);
        }
        // Complete the flush that the test held back. It started before the second message was written, so that message
        // stays unflushed.
        world.release();
        assert!(world.broker.log.watermark(Watermark::Flushed) < world.broker.log.watermark(Watermark::Written));
    }
    let bytes = world.broker.log.store().table(Table::Checkpoint).expect("a checkpoint is written once a minute");
    let CheckpointFile::Valid(checkpoint, _) = Checkpoint::decode(bytes) else { panic!("the checkpoint is invalid") };
    assert!(checkpoint.queues <= world.broker.log.watermark(Watermark::Flushed), "DUR-3");
    assert_eq!(digests.get(&checkpoint.queues), Some(&checkpoint.digest));
}

#[test]
fn out_of_order_writes_are_acked_in_order() {
    let mut world = World::plain();
    world.hold = |request| matches!(request, StoreRequest::Write { .. });
    assert_eq!(world.send("T", "a", b"1"), None);
    assert_eq!(world.send("T", "a", b"2"), None);
    let second = world.held.pop().expect("the second write is held");
    world.execute(second);
    world.drain();
    assert!(world.replies.is_empty(), "DUR-2: a write is not acknowledged before all earlier writes complete");
    world.release();
    let offsets: Vec<_> = world.replies.drain(..).map(|(_, reply)| sent_offset(reply)).collect();
    assert_eq!(offsets, [Some(0), Some(1)]);
}

#[test]
fn failed_table_save_is_retried_after_backoff() {
    // STO-1: the broker keeps serving reads and sends while it waits to retry the save.
    let mut world = World::plain();
    world.hold = |request| matches!(request, StoreRequest::WriteTable { .. });
    world.send_ok("T", "a", b"1");
    let Some(StoreRequest::WriteTable { table: Table::Topics, .. }) = world.held.pop() else {
        panic!("expected a write of the topic table")
    };
    world.broker.handle_store_completion(
        world.now,
        StoreCompletion::Stored { kind: StoreRequestKind::WriteTable(Table::Topics), result: Err(StoreError::Full) },
    );
    world.drain();
    assert!(world.held.is_empty());
    world.send_ok("T", "a", b"2");
    world.advance(1_000);
    assert!(matches!(world.held.pop(), Some(StoreRequest::WriteTable { table: Table::Topics, .. })));
}

#[test]
fn slow_flush_does_not_schedule_another_flush() {
    let mut world = World::async_flush();
    world.hold = |request| matches!(request, StoreRequest::Flush);
    world.send_ok("T", "a", b"1");
    world.advance(500);
    assert_eq!(world.held.len(), 1);
    world.advance(10);
    world.release();
    for _ in 0..100 {
        world.advance(100);
    }
    assert!(world.held.is_empty(), "everything is already flushed");
}

fn follow(max: i32) -> Request<'static> {
    use skylark_core::wire::request::pull_flag::{FOLLOW, SUSPEND};
    let group = skylark_core::wire::names::READER_GROUP;
    Request::Pull(PullMessage { group, max, sys_flag: SUSPEND | FOLLOW, suspend_ms: 50_000, ..pull("T", 1) })
}

#[test]
fn following_pull_responds_in_parts_until_its_count_or_its_time_is_used() {
    for (max, interval_ms) in [(3, 0), (32, 900)] {
        let mut world = World::plain();
        world.send_ok("T", "a", b"x");
        let call = world.start(ConnId(2), follow(max));
        let parts = [0; 4].map(|_| {
            world.advance(interval_ms);
            world.send_ok("T", "a", b"x");
            world.take_reply(call).map(|reply| reply.is_partial())
        });
        assert_eq!(parts, [Some(true), Some(true), Some(false), None]);
    }
}

#[test]
fn many_readers_get_the_first_message_at_once_and_the_rest_of_a_burst_together() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"x");
    (2..502).for_each(|conn| _ = world.start(ConnId(conn), follow(32)));
    world.advance(100);
    (0..10).for_each(|_| _ = world.send_ok("T", "a", b"x"));
    assert_eq!(world.replies.len(), 500);
    world.advance(20);
    let counts = world.replies.iter().map(|(_, reply)| skylark_core::wire::encode::slices(reply).len());
    assert!(counts.eq([[1; 500], [9; 500]].concat()));
}
