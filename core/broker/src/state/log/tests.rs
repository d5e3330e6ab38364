//! Tests of the log without a broker: when messages become durable and visible, when sends are acknowledged,
//! preallocation and replication.

use super::*;
use skylark_core::config::FlushMode;
use skylark_core::prelude::*;
use skylark_store::ReadResult;
use skylark_store::checkpoint::Checkpoint;
use skylark_store::conformance::sample;
use skylark_store::consume_queue::OffsetRange;
use skylark_store::memory::MemoryStore;

const SEGMENT: u64 = 4096;

/// A log on an in-memory store. Pending acks are identified by numbers.
struct TestLog {
    log: Log<MemoryStore, u32>,
    config: BrokerConfig,
    now: Now,
}

impl TestLog {
    fn new(flush: FlushMode) -> Self {
        let config = BrokerConfig { flush, ..BrokerConfig::default() };
        let now = Now::default();
        let log = Log::new(&config, MemoryStore::new(1 << 30), RecoveredStore::empty(SEGMENT, true), now);
        Self { log, config, now }
    }

    /// Appends a message to a queue of topic `T` and returns its end position.
    fn append(&mut self, queue_id: u32, body: &[u8]) -> LogPos {
        let record = sample(LogPos(0), "T", queue_id as i32, 0, body);
        let (record, _) = skylark_core::record::Record::parse(&record).expect("the record is valid");
        let new_record = NewRecord::from_record(&record, record.properties);
        let props = SystemProperties::parse(record.properties);
        let topic = self.log.topic("T");
        let len = new_record.size().expect("the record size is valid");
        self.log.append((topic, queue_id), &mut [(new_record, 7, &props)], len).expect("the log has space").end
    }

    /// Executes the log's storage requests until none is due. Stops at the first request of kind `stop_at`, without
    /// executing it. Returns the kinds of the requests, including that last one.
    fn run(&mut self, stop_at: Option<StoreRequestKind>) -> Vec<StoreRequestKind> {
        let mut polled = Vec::new();
        while let Some(request) = self.log.poll(self.now, &self.config) {
            let kind = request.kind();
            polled.extend(kind);
            if kind.is_some() && kind == stop_at {
                break;
            }
            match self.log.store_mut().execute(request) {
                skylark_store::StoreCompletion::Stored { kind, result } => {
                    self.log.handle_stored(self.now, &self.config, kind, result);
                }
                skylark_store::StoreCompletion::Loaded { result, .. } => self.log.on_size_scan_loaded(result),
                other => panic!("{other:?}"),
            }
        }
        polled
    }

    fn acks(&mut self) -> Vec<(u32, AckOutcome)> {
        core::iter::from_fn(|| self.log.next_ack(self.now.mono)).collect()
    }

    fn drain_dispatched(&mut self) -> usize {
        core::iter::from_fn(|| self.log.next_dispatched()).count()
    }

    /// Returns the log's bytes from `from` to the end of that segment, as a replica receives them.
    fn bytes(&self, from: LogPos) -> Vec<u8> {
        let mut out = Vec::new();
        let mut at = from;
        while at < self.log.end() {
            let ReadResult::Ready(header) = self.log.read(at, 8) else { panic!("no record header at {at:?}") };
            let size = u32::from_be_bytes(*header.first_chunk().expect("8 bytes"));
            let filler = header[4..] == skylark_core::record::FILLER_MAGIC.to_be_bytes();
            let ReadResult::Ready(slice) = self.log.read(at, if filler { 8 } else { size as usize }) else {
                panic!("the record is unreadable")
            };
            out.extend_from_slice(&slice);
            at = at.plus(size.into());
            if filler {
                break;
            }
        }
        out
    }

    fn bounds(&self, queue_id: u32) -> OffsetRange {
        self.log.queues().bounds(self.log.queues().topic_key("T").expect("the topic exists"), queue_id)
    }
}

#[test]
fn preallocation_grows_with_log_size_and_less_with_sync_flush() {
    let now = Now::default();
    let segment = 1 << 30;
    let unflushed = [(0, 8), (16, 8), (64, 32), (512, 128), (8000, 128)].map(|case| (FlushMode::Async, case));
    let flushed = [(64, 8), (512, 64), (8000, 128)].map(|case| (FlushMode::Sync, case));
    for (flush, (log_size, ahead)) in unflushed.into_iter().chain(flushed) {
        let config = BrokerConfig { flush, ..BrokerConfig::default() };
        let recovered = RecoveredStore { end: LogPos(log_size << 20), ..RecoveredStore::empty(segment, true) };
        let mut log = Log::<_, u32>::new(&config, MemoryStore::new(0), recovered, now);
        let target = core::iter::from_fn(|| log.poll(now, &config)).find_map(|request| match request {
            StoreRequest::Preallocate { end, .. } => Some(end.0 >> 20),
            _ => None,
        });
        assert_eq!(target, Some(log_size + ahead));
    }
}

#[test]
fn preallocation_backs_off_only_after_partial_result() {
    for (capacity, immediately) in [(8 << 20, true), (4 << 20, false)] {
        let mut fixture = TestLog::new(FlushMode::Sync);
        *fixture.log.store_mut() = MemoryStore::new(0);
        assert!(fixture.run(Some(StoreRequestKind::Preallocate)).contains(&StoreRequestKind::Preallocate));
        // Append a message before the preallocation completes. The log then needs more space than that preallocation
        // requested.
        *fixture.log.store_mut() = MemoryStore::new(capacity);
        fixture.append(0, b"1");
        fixture.log.handle_stored(fixture.now, &fixture.config, StoreRequestKind::Preallocate, Ok(None));
        assert_eq!(
            fixture.run(Some(StoreRequestKind::Preallocate)).contains(&StoreRequestKind::Preallocate),
            immediately
        );
        assert_eq!(fixture.log.preallocation_deadline(), (!immediately).then(|| fixture.now.mono.plus_ms(1000)));
    }
}

#[test]
fn each_ack_waits_for_its_own_watermarks_or_deadline() {
    // This test covers guarantee DUR-3.
    let mut fixture = TestLog::new(FlushMode::Async);
    let end = fixture.append(0, b"1");
    let later = fixture.now.mono.plus_ms(100);
    let sets = [
        WatermarkSet::WRITTEN,
        WatermarkSet::WRITTEN.with(Watermark::Flushed),
        WatermarkSet::WRITTEN.with(Watermark::Replicated),
        WatermarkSet::WRITTEN.with(Watermark::Flushed).with(Watermark::Replicated).with(Watermark::Committed),
        WatermarkSet::WRITTEN.with(Watermark::Committed),
    ];
    for (n, watermarks) in (0..).zip(sets) {
        fixture.log.enqueue_ack(watermarks, end, later, n);
    }
    assert_eq!(fixture.acks(), []);
    assert_eq!(
        fixture.run(Some(StoreRequestKind::Flush)),
        [StoreRequestKind::Write(LogPos(0)), StoreRequestKind::Flush]
    );
    assert_eq!(fixture.acks(), [(0, AckOutcome::Reached)]);
    fixture.log.advance_watermark(Watermark::Replicated, end);
    assert_eq!(fixture.acks(), [(2, AckOutcome::Reached)]);
    fixture.log.handle_stored(fixture.now, &fixture.config, StoreRequestKind::Flush, Ok(None));
    assert_eq!(fixture.acks(), [(1, AckOutcome::Reached)]);
    assert_eq!(
        [Watermark::Written, Watermark::Flushed, Watermark::Replicated]
            .map(|watermark| fixture.log.watermark(watermark)),
        [end; 3]
    );
    assert_eq!(fixture.log.acks.deadline(false), Some(later));
    fixture.now.mono = later;
    assert_eq!(
        fixture.acks(),
        [(3, AckOutcome::TimedOut(Watermark::Committed)), (4, AckOutcome::TimedOut(Watermark::Committed))],
        "the records were not committed in time"
    );
}

#[test]
fn replica_dispatches_committed_data_and_truncates_diverged_tail() {
    let mut master = TestLog::new(FlushMode::Async);
    let mut slave = TestLog::new(FlushMode::Async);
    slave.log.set_visibility(WatermarkSet::WRITTEN.with(Watermark::Committed));
    for n in 0..40 {
        master.append(n % 3, &[n as u8; 200]);
    }
    master.run(None);
    assert!(master.log.end().0 > 2 * SEGMENT, "the log spans several segments");
    while slave.log.end() < master.log.end() {
        let from = slave.log.end();
        let bytes = master.bytes(slave.log.end());
        // Split the data into chunks that end mid-record, as a network would.
        for chunk_end in [bytes.len() / 3, bytes.len()] {
            let appended = (slave.log.end().0 - from.0).min(bytes.len() as u64) as usize;
            slave
                .log
                .append_replicated(&slave.config, &bytes[appended..chunk_end.max(appended)])
                .expect("the data continues the log");
        }
    }
    slave.run(None);
    assert_eq!(
        (slave.log.end(), slave.drain_dispatched()),
        (master.log.end(), 0),
        "uncommitted messages are not visible"
    );
    let committed = master.log.end();
    slave.log.advance_watermark(Watermark::Committed, committed);
    assert_eq!(slave.drain_dispatched(), 40);
    assert_eq!([0, 1, 2].map(|id| slave.bounds(id)), [0, 1, 2].map(|id| master.bounds(id)));

    // Append different messages to the two logs so that they diverge, as can happen after a leader election.
    let slave_end = slave.append(0, b"mine");
    let master_end = master.append(1, b"the other's");
    slave.append(2, b"mine too");
    slave.log.enqueue_ack(WatermarkSet::WRITTEN.with(Watermark::Committed), slave_end, Instant(u64::MAX), 1);
    slave.run(None);
    master.run(None);
    assert_eq!(slave.log.append_replicated(&slave.config, &master.bytes(committed)), Err(ReplicaAppendError::Diverged));
    assert!(!slave.log.truncate(LogPos(0)), "visible data cannot be truncated");
    assert!(slave.log.truncate(committed));
    let early = slave.log.append_replicated(&slave.config, &master.bytes(committed));
    assert_eq!(
        early,
        Err(ReplicaAppendError::Append(AppendError::Preallocating)),
        "appends wait for the pending truncation"
    );
    assert_eq!(slave.run(None), [StoreRequestKind::Truncate]);
    assert_eq!((slave.log.end(), slave.acks()), (committed, vec![(1, AckOutcome::Unknown)]));
    assert!(!matches!(slave.log.read(committed, 8), ReadResult::Ready(_)), "the truncated record is unreadable");
    assert_eq!(slave.log.append_replicated(&slave.config, &master.bytes(committed)), Ok(master_end));
    slave.run(None);
    slave.log.advance_watermark(Watermark::Committed, master_end);
    assert_eq!(slave.drain_dispatched(), 1);
    assert_eq!([0, 1, 2].map(|id| slave.bounds(id)), [0, 1, 2].map(|id| master.bounds(id)));
    let topic = slave.log.topic("T");
    assert_eq!(slave.log.append((topic, 0), &mut [], 0).map(|appended| appended.first), Ok(slave.bounds(0).max));

    // The checkpoint that the slave writes at shutdown must cover all replicated messages, which are now visible to
    // consumers.
    slave.log.stop();
    slave.run(None);
    let checkpoint = slave.log.store().table(Table::Checkpoint).map(Checkpoint::decode);
    assert!(
        matches!(checkpoint, Some(skylark_store::checkpoint::CheckpointFile::Valid(decoded, _)) if decoded.queues == master_end)
    );
}

#[test]
fn topic_size_includes_messages_from_before_restart() {
    let mut fixture = TestLog::new(FlushMode::Async);
    for n in 0..3000 {
        fixture.append(n % 2, b"1");
    }
    fixture.run(None);
    let topic = fixture.log.topic("T");
    let fillers = fixture.log.end().0 / SEGMENT * SEGMENT;
    let size = fixture.log.topic_size(topic).expect("a new log needs no scan");
    assert!(size > 3000 * 100 && size < fixture.log.end().0 && fillers > 0, "{size}");
    fixture.log.stop();
    fixture.run(None);
    // Simulate a restart on the same store.
    let store = core::mem::replace(fixture.log.store_mut(), MemoryStore::new(0));
    let mut recovered = RecoveredStore::empty(SEGMENT, true);
    recovered.end = fixture.log.end();
    for id in 0..2 {
        let key = recovered.queues.intern("T");
        recovered.queues.restore(key, id, 0, fixture.bounds(id).max, 0);
    }
    let mut restarted = TestLog { log: Log::new(&fixture.config, store, recovered, fixture.now), ..fixture };
    restarted.run(None);
    assert_eq!(restarted.log.topic_size(topic), None, "the scan has not been requested");
    restarted.log.enable_topic_sizes();
    for _ in 0..3 {
        restarted.run(None);
        restarted.now.mono = restarted.log.deadline().expect("a scan or save is pending").max(restarted.now.mono);
    }
    assert_eq!(restarted.log.topic_size(topic), Some(size));
    restarted.log.clear_topic_size(topic);
    assert_eq!(restarted.log.topic_size(topic), Some(0));
}
