//! Tests of failure handling: shutdown under load, failed, full or corrupt storage, refused registrations and excessive
//! requests.

use super::*;
use skylark_core::ids::{LinkId, LogPos};
use skylark_core::output::ServerEvent;
use skylark_store::consume_queue::CqUnit;
use skylark_store::corruption::CorruptRange;
use skylark_store::{Capacity, ReadResult};

#[test]
fn shutdown_refuses_sends_and_completes_under_load() {
    let mut world = World::async_flush();
    world.hold = |request| matches!(request, StoreRequest::Flush);
    world.send_ok("T", "a", b"1");
    world.broker.handle_stop(world.now);
    for topic in ["T", "New"] {
        let refusal = world.expect_refusal(Request::Send(message(topic, "", b"2")));
        assert_eq!(refusal.code, Code::SERVICE_NOT_AVAILABLE, "{}", refusal.remark);
    }
    assert!(world.broker.tables.topics.get("New").is_none(), "a refused send creates no topic");
    world.release();
    assert!(world.broker.is_stopped());
}

#[test]
fn shutdown_waits_for_table_saves() {
    // DEL-4: a clean shutdown loses no committed offset.
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    world.hold = |request| matches!(request, StoreRequest::WriteTable { table: Table::ConsumerOffsets, .. });
    world.request(Request::UpdateOffset {
        group: "G",
        queue: QueueRef { topic: "T", queue_id: 0 },
        offset: 1,
        last_read: None,
    });
    world.broker.handle_stop(world.now);
    world.drain();
    let Some(StoreRequest::WriteTable { .. }) = world.held.pop() else {
        panic!("expected a write of the offset table")
    };
    world.broker.handle_store_completion(
        world.now,
        StoreCompletion::Stored {
            kind: StoreRequestKind::WriteTable(Table::ConsumerOffsets),
            result: Err(StoreError::Full),
        },
    );
    world.drain();
    assert!(!world.broker.is_stopped(), "the offsets are not saved");
    world.advance(1_000);
    world.release();
    assert!(world.broker.is_stopped());
}

#[test]
fn pending_write_is_refused_after_failed_flush() {
    // This test covers guarantee DUR-5.
    let mut world = World::async_flush();
    world.hold = |request| matches!(request, StoreRequest::Write { .. } | StoreRequest::Flush);
    assert_eq!(world.send("T", "a", b"1"), None);
    world.release();
    world.replies.clear();
    world.advance(500);
    let Some(StoreRequest::Flush) = world.held.pop() else { panic!("expected a flush request") };
    assert_eq!(world.send("T", "a", b"2"), None);
    world.broker.handle_store_completion(
        world.now,
        StoreCompletion::Stored { kind: StoreRequestKind::Flush, result: Err(StoreError::Failed("EIO".into())) },
    );
    world.release();
    let Some((_, Reply::Refused(refusal))) = world.replies.pop_front() else { panic!("the send was not refused") };
    assert_eq!(refusal.code, Code::SYSTEM_ERROR, "{}", refusal.remark);
    assert!(world.replies.is_empty(), "unexpected replies: {:?}", world.replies);
    assert_eq!(world.expect_pull(Request::Pull(pull("T", 0))).max, 1);
}

#[test]
fn offset_commit_is_clamped_to_queue_end() {
    // DEL-4: a committed offset past the end of the queue would make the group skip future messages.
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    let queue = QueueRef { topic: "T", queue_id: 0 };
    let query = Request::QueryOffset { group: "G", queue, zero_if_none: false };
    assert_eq!(
        world.request(Request::UpdateOffset { group: "G", queue, offset: 9, last_read: None }),
        Some(Reply::Done)
    );
    assert_eq!(world.request(query.clone()), Some(Reply::Offset(1)));
    world.send_ok("T", "a", b"2");
    let flags = pull_flag::SUBSCRIPTION | pull_flag::COMMIT;
    world.expect_pull(Request::Pull(PullMessage { sys_flag: flags, commit_offset: 9, ..pull("T", 0) }));
    assert_eq!(world.request(query), Some(Reply::Offset(2)));
}

#[test]
fn pull_with_too_many_tags_is_refused() {
    // SEC-8, SEC-10: the number of tags is limited, because a suspended pull holds its tags in memory.
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    let tags = "a||".repeat(2_000);
    let refusal = world.expect_refusal(Request::Pull(PullMessage { subscription: Some(&tags), ..pull("T", 0) }));
    assert_eq!(refusal.code, Code::SUBSCRIPTION_PARSE_FAILED, "{}", refusal.remark);
}

/// A store whose reads miss the cache unless its second field is `true`.
#[derive(Debug)]
struct ColdStore(MemoryStore, bool);

impl Store for ColdStore {
    type LogSlice = ChunkSlice;
    fn read(&self, at: LogPos, len: usize) -> ReadResult<ChunkSlice> {
        if self.1 { self.0.read(at, len) } else { ReadResult::Missing(CacheMiss::Log { at, len }) }
    }
    fn capacity(&self, end: LogPos) -> Capacity {
        self.0.capacity(end)
    }
}

#[test]
fn reads_succeed_after_loading_from_storage() {
    let mut now = testing::START;
    let store = ColdStore(MemoryStore::new(1 << 30), false);
    let recovered = RecoveredStore::empty(1 << 20, false);
    let mut broker = Broker::new(BrokerConfig::default(), store, recovered, SavedTables::default(), 7, now);
    let call = Call::new(ConnId(1), 1);
    let mut replies = Vec::new();
    for request in [
        Request::Send(message("T", "", b"1")),
        Request::ViewMessage { position: 0 },
        Request::ViewMessage { position: 1 },
        Request::Pull(pull("T", 0)),
    ] {
        assert_eq!(broker.handle_request(now, call, request), Admission::Accepted);
        while let Some(output) = broker.poll_output() {
            match output {
                Output::Reply { reply, .. } => replies.push(reply),
                Output::Store(StoreRequest::Load { id, .. }) => {
                    broker.store_mut().1 = true;
                    now.mono = now.mono.plus_ms(12);
                    broker.handle_store_completion(now, StoreCompletion::Loaded { id, result: Ok(Vec::new()) });
                    broker.store_mut().1 = false;
                }
                Output::Store(request) => {
                    let completion = broker.store_mut().0.execute(request);
                    broker.handle_store_completion(now, completion);
                }
                _ => {}
            }
        }
    }
    let [Reply::Sent(_), Reply::Messages(_), Reply::Refused(_), Reply::Pulled(pulled)] = &replies[..] else {
        panic!("{replies:?}")
    };
    assert_eq!((pulled.slices.len(), broker.statistics.max_read_ms), (1, 12));
}

#[test]
fn a_delivery_that_waits_for_storage_keeps_an_idle_host_running() {
    let store = ColdStore(MemoryStore::new(1 << 30), false);
    let mut now = testing::START;
    let recovered = RecoveredStore::empty(1 << 20, false);
    let mut broker = Broker::new(BrokerConfig::default(), store, recovered, SavedTables::default(), 7, now);
    let delay = properties::encode([("DELAY", "1")]);
    let admission = broker.handle_request(now, Call::new(ConnId(1), 1), Request::Send(message("T", &delay, b"1")));
    assert_eq!(admission, Admission::Accepted);
    let mut is_loading = false;
    for _ in 0..3 {
        now = testing::time_at(now.mono.plus_ms(1000));
        broker.handle_timeout(now);
        while let Some(output) = broker.poll_output() {
            match output {
                Output::Store(StoreRequest::Load { .. }) => is_loading = true,
                Output::Store(request) => {
                    let completion = broker.store_mut().0.execute(request);
                    broker.handle_store_completion(now, completion);
                }
                _ => {}
            }
        }
    }
    assert!(is_loading && broker.deferred_deadline().is_some());
}

/// A store with a corrupt record at the given position.
#[derive(Debug)]
struct CorruptStore(MemoryStore, LogPos);

impl Store for CorruptStore {
    type LogSlice = ChunkSlice;
    fn read(&self, at: LogPos, len: usize) -> ReadResult<ChunkSlice> {
        if at == self.1 { ReadResult::Corrupt } else { self.0.read(at, len) }
    }
    fn capacity(&self, end: LogPos) -> Capacity {
        self.0.capacity(end)
    }
}

#[test]
fn checkpoint_passes_unsaved_deliveries_only_on_a_full_disk() {
    // This test covers guarantee DEL-2.
    for (error, is_checkpointed) in [(StoreError::Failed("EIO".into()), false), (StoreError::Full, true)] {
        let mut world = World::plain();
        world.hold = |request| matches!(request, StoreRequest::WriteTable { table: Table::DelayOffsets, .. });
        world.request(Request::Send(SendMessage { properties: "DELAY\u{1}1\u{2}", ..message("T", "", b"1") }));
        for _ in 0..130 {
            world.advance(1_000);
            for _ in core::mem::take(&mut world.held) {
                let kind = StoreRequestKind::WriteTable(Table::DelayOffsets);
                let failure = StoreCompletion::Stored { kind, result: Err(error.clone()) };
                world.broker.handle_store_completion(world.now, failure);
                world.drain();
            }
        }
        assert_eq!(world.expect_pull(Request::Pull(pull("T", 0))).slices.len(), 1, "the message was delivered");
        let checkpoint = world.broker.log.store().table(Table::Checkpoint).map(Checkpoint::decode);
        let end = world.broker.log.end();
        assert_eq!(matches!(checkpoint, Some(CheckpointFile::Valid(at, _)) if at.queues == end), is_checkpointed);
    }
}

#[test]
fn corrupt_message_is_skipped_reported_once_and_checkpointed() {
    // This test covers guarantees STO-2 and STO-3.
    let mut now = testing::START;
    let store = CorruptStore(MemoryStore::new(1 << 30), LogPos(u64::MAX));
    let mut recovered = RecoveredStore::empty(1 << 20, false);
    let preexisting = CorruptRange { at: LogPos(1 << 40), len: 7 };
    recovered.report.corrupt.push(preexisting);
    let mut broker = Broker::new(BrokerConfig::default(), store, recovered, SavedTables::default(), 7, now);
    let call = Call::new(ConnId(1), 1);
    let mut step = |broker: &mut Broker<CorruptStore>, request: Option<Request<'_>>, wait: u64| {
        let mut reply = None;
        let mut events = Vec::new();
        now.mono = now.mono.plus_ms(wait);
        match request {
            Some(request) => assert_eq!(broker.handle_request(now, call, request), Admission::Accepted),
            None => broker.handle_timeout(now),
        }
        while let Some(output) = broker.poll_output() {
            match output {
                Output::Reply { reply: output_reply, .. } => reply = Some(output_reply),
                Output::Store(request) => {
                    let completion = broker.store_mut().0.execute(request);
                    broker.handle_store_completion(now, completion);
                }
                Output::Event(event @ ServerEvent::Corruption { .. }) => events.push(event),
                _ => {}
            }
        }
        (reply, events)
    };
    let mut at = Vec::new();
    for body in [b"1", b"2", b"3"] {
        at.push(broker.log.end());
        step(&mut broker, Some(Request::Send(message("T", "", body))), 0);
    }
    step(&mut broker, None, 500);
    step(&mut broker, None, 61_000);
    let checkpointed = |broker: &Broker<CorruptStore>| match Checkpoint::decode(
        broker.log.store().0.table(Table::Checkpoint).expect("a checkpoint was written"),
    ) {
        CheckpointFile::Valid(checkpoint, ranges) => (checkpoint.queues, ranges),
        other => panic!("{other:?}"),
    };
    assert_eq!(checkpointed(&broker), (broker.log.end(), vec![preexisting]));
    for corrupt_index in 0..3 {
        broker.store_mut().1 = at[corrupt_index];
        let len = if corrupt_index == 2 { broker.log.end().0 } else { at[corrupt_index + 1].0 } - at[corrupt_index].0;
        for is_first in [true, false] {
            let (reply, events) = step(&mut broker, Some(Request::Pull(pull("T", 0))), 0);
            let Some(Reply::Pulled(pulled)) = reply else { panic!("{reply:?}") };
            assert_eq!((pulled.slices.len(), pulled.next), (2, 3), "the intact messages are delivered");
            let expected = if is_first { vec![ServerEvent::Corruption { at: at[corrupt_index], len }] } else { vec![] };
            assert_eq!(events, expected);
        }
        step(&mut broker, None, 61_000);
        let detected = CorruptRange { at: at[0], len: at[corrupt_index].0 + len - at[0].0 };
        assert_eq!(checkpointed(&broker), (broker.log.end(), vec![detected, preexisting]));
    }
    broker.log.trim_corrupt_ranges(LogPos(1 << 30));
    assert_eq!(broker.log.corrupt_ranges(), [preexisting]);
}

#[test]
fn corrupt_consume_queue_entry_is_skipped() {
    // This test covers guarantees DEL-3 and STO-4.
    let mut world = World::plain();
    let at = [b"1", b"2", b"3"].map(|body| {
        let at = world.broker.log.end();
        world.send_ok("T", "a", body);
        at
    });
    let key = world.broker.log.queues().topic_key("T").expect("the topic exists");
    let size = (at[1].0 - at[0].0) as u32;
    for wrong_position in [at[0], at[1], LogPos(at[1].0 + 4)] {
        world.broker.log.queues_mut().restore(key, 0, 3, 3, 0);
        world.broker.log.queues_mut().push(key, 0, 3, CqUnit { at: wrong_position, size, tags: 0 });
        world.broker.log.queues_mut().push(key, 0, 4, CqUnit { at: at[2], size, tags: 0 });
        let pulled = world.expect_pull(Request::Pull(pull("T", 3)));
        assert_eq!((pulled.slices.len(), pulled.next), (0, 5));
    }
}

/// A mock store with space up to the log position in the first field. Beyond that position, `capacity` returns the
/// second field.
#[derive(Debug)]
struct LimitedStore(u64, Capacity);

impl Store for LimitedStore {
    type LogSlice = Vec<u8>;
    fn read(&self, _: LogPos, _: usize) -> ReadResult<Vec<u8>> {
        ReadResult::Corrupt
    }
    fn capacity(&self, end: LogPos) -> Capacity {
        if end.0 <= self.0 { Capacity::Ready } else { self.1 }
    }
}

fn broker_on(store: LimitedStore, segment: u64) -> Broker<LimitedStore> {
    let now = testing::START;
    let config = BrokerConfig { flush: FlushMode::Async, ..BrokerConfig::default() };
    Broker::new(config, store, RecoveredStore::empty(segment, false), SavedTables::default(), 7, now)
}

fn try_send(broker: &mut Broker<LimitedStore>, body: &[u8]) -> Admission {
    let call = Call::new(ConnId(1), 1);
    broker.handle_request(broker.now, call, Request::Send(message("T", "", body)))
}

/// Drains the outputs, completes preallocations and writes, and returns the first reply.
fn drain_outputs(broker: &mut Broker<LimitedStore>) -> Option<Reply<Vec<u8>>> {
    let mut reply = None;
    let now = broker.now;
    while let Some(output) = broker.poll_output() {
        match output {
            Output::Reply { reply: output_reply, .. } => reply = reply.or(Some(output_reply)),
            Output::Store(StoreRequest::Preallocate { end, spare: 0, .. }) => {
                broker.store_mut().0 = end.0;
                broker.handle_store_completion(
                    now,
                    StoreCompletion::Stored { kind: StoreRequestKind::Preallocate, result: Ok(None) },
                );
            }
            Output::Store(StoreRequest::Write { at, .. }) => {
                broker.handle_store_completion(
                    now,
                    StoreCompletion::Stored { kind: StoreRequestKind::Write(at), result: Ok(None) },
                );
            }
            _ => {}
        }
    }
    reply
}

#[test]
fn preallocation_fits_largest_message_at_segment_boundary() {
    // The large message does not fit in the rest of the first segment, so its send waits for log space. The broker must
    // then preallocate enough for the retry to succeed.
    let large = vec![1; 4 << 20];
    let mut broker = broker_on(LimitedStore(u64::MAX, Capacity::Full), 1 << 30);
    assert_eq!(try_send(&mut broker, b"1"), Admission::Accepted);
    let small = broker.log.end().0;
    let mut broker = broker_on(LimitedStore(0, Capacity::Preallocating), small - 1 + large.len() as u64 + 8);
    drain_outputs(&mut broker);
    assert_eq!(try_send(&mut broker, b"1"), Admission::Accepted);
    assert!(matches!(drain_outputs(&mut broker), Some(Reply::Sent(_))));
    assert_eq!(try_send(&mut broker, &large), Admission::WouldBlock);
    drain_outputs(&mut broker);
    assert_eq!(try_send(&mut broker, &large), Admission::Accepted);
    assert!(matches!(drain_outputs(&mut broker), Some(Reply::Sent(_))));
}

#[test]
fn combined_request_continues_after_a_preallocation() {
    let mut broker = broker_on(LimitedStore(5000, Capacity::Preallocating), 1 << 30);
    let body = combined::body_of(&[message("T", "UNIQ_KEY\u{1}A", &[1; 2000]); 4]);
    let offer =
        |broker: &mut Broker<_>| broker.handle_request(broker.now, Call::new(ConnId(1), 1), combined::request(&body));
    assert_eq!(offer(&mut broker), Admission::WouldBlock);
    assert!(broker.log.end().0 > 4000 && drain_outputs(&mut broker).is_none());
    assert_eq!(offer(&mut broker), Admission::Accepted);
    assert_eq!(combined::offsets(drain_outputs(&mut broker)), [Ok(0), Ok(1), Ok(2), Ok(3)]);
}

#[test]
fn preallocation_keeps_half_a_second_ahead_of_a_fast_log() {
    let mut broker = broker_on(LimitedStore(0, Capacity::Preallocating), 64 << 20);
    drain_outputs(&mut broker);
    for _ in 0..6 {
        assert_eq!(try_send(&mut broker, &vec![1; 1 << 20]), Admission::Accepted);
    }
    broker.handle_timeout(Now { mono: broker.now.mono.plus_ms(100), ..broker.now });
    drain_outputs(&mut broker);
    assert_eq!((broker.store_mut().0 - broker.log.end().0) >> 20, 30);
}

#[test]
fn failed_storage_is_not_reported_as_full() {
    // This test covers guarantee DUR-5.
    let mut broker = broker_on(LimitedStore(0, Capacity::Failed), 1 << 30);
    assert_eq!(try_send(&mut broker, b"1"), Admission::Accepted);
    let Some(Reply::Refused(refusal)) = drain_outputs(&mut broker) else { panic!("the send was not refused") };
    assert!(refusal.remark.contains("failed"), "{}", refusal.remark);
    assert!(broker.log.has_failed());
}

#[test]
fn shutdown_completes_after_storage_failure() {
    let mut broker = broker_on(LimitedStore(u64::MAX, Capacity::Failed), 1 << 30);
    assert_eq!(try_send(&mut broker, b"1"), Admission::Accepted);
    drain_outputs(&mut broker);
    // Make storage fail. No more sends arrive, so the broker can detect the failure only when it writes ConsumeQueue
    // entries, metadata tables or the key index.
    broker.store_mut().0 = 0;
    broker.handle_stop(broker.now);
    for second in 1..=10 {
        let now = Now { mono: Instant(second * 1_000_000), ..broker.now };
        broker.handle_timeout(now);
        while let Some(output) = broker.poll_output() {
            match output {
                Output::Store(StoreRequest::Flush) => broker.handle_store_completion(
                    now,
                    StoreCompletion::Stored { kind: StoreRequestKind::Flush, result: Ok(None) },
                ),
                Output::Store(
                    request @ (StoreRequest::WriteUnits { .. }
                    | StoreRequest::WriteTable { .. }
                    | StoreRequest::Index { .. }),
                ) => {
                    broker.handle_store_completion(
                        now,
                        request.fail_with(StoreError::Failed("the store already failed".into())),
                    );
                }
                _ => {}
            }
        }
    }
    assert!(broker.is_stopped());
}

#[test]
fn refused_registration_is_retried_after_backoff() {
    let mut world = World::new(BrokerConfig { namesrvs: vec!["n:9876".into()], ..BrokerConfig::default() });
    let addrs = ConnAddrs { peer: ([127, 0, 0, 1], 9876).into(), local: ([127, 0, 0, 1], 5000).into() };
    let drain_frames = |world: &mut World| {
        world.drain();
        core::mem::take(&mut world.frames)
    };
    world.broker.handle_linked(world.now, LinkId(0), ConnId(9), addrs);
    assert_eq!(drain_frames(&mut world).len(), 1);
    let call = Call::new(ConnId(9), world.broker.links.request_count() as i32);
    testing::respond(&mut world.broker, world.now, &call, &Reply::Refused(Refusal::new(Code::SYSTEM_ERROR, "full")));
    assert!(drain_frames(&mut world).is_empty(), "an immediate retry would loop forever");
    world.assert_not_spinning();
}

#[test]
fn broker_named_like_its_cluster_registers_multiple_topics() {
    // NameServers refuse a broker's first registration if it contains only one topic. The broker must have several
    // topics even if its name equals the cluster name.
    let config = |auto_create_topic| BrokerConfig {
        name: "x".into(),
        cluster: "x".into(),
        auto_create_topic,
        ..BrokerConfig::default()
    };
    for auto in [true, false] {
        assert!(World::new(config(auto)).broker.tables.topics.len() > 1, "{auto}");
    }
}

#[test]
fn topic_stats_wait_for_the_last_update_time() {
    let now = testing::START;
    let recovered = RecoveredStore::empty(1 << 20, true);
    let mut world = World::with_recovered(BrokerConfig::default(), MemoryStore::new(1 << 30), recovered);
    world.send_ok("T", "a", b"1");
    world.advance(2_000);
    // As after a restart, the queue is on disk and none of its entries is in memory.
    let key = world.broker.log.queues().topic_key("T").expect("the topic exists");
    world.broker.log.queues_mut().restore(key, 0, 0, 1, 0);
    let mut stats = || match world.request(Request::TopicStats { topic: "T" }) {
        Some(Reply::Body(body)) => {
            skylark_core::wire::body::TopicStats::decode(&body).expect("the topic stats are valid").queues[0]
                .1
                .last_update
        }
        other => panic!("{other:?}"),
    };
    assert_eq!((stats(), stats()), (now.wall.0, now.wall.0));
}
