//! Tests of preallocation and retention: interrupted segment deletion, a full disk, and zero-filling.

use skylark_broker::Broker;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::{Call, ConnId};
use skylark_core::machine::{Admission, Machine};
use skylark_core::output::Output;
use skylark_core::retention::RetentionPolicy;
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::request::{QueueRef, Request, SendMessage};
use skylark_store::SavedTables;
use skylark_store::light::LightWrite;

use super::*;

fn bounds(store: &OpenedStore<Faulty>, queue_id: u32) -> (u64, u64) {
    let queues = &store.recovered.queues;
    let bounds = queues.bounds(queues.topic_key("T").expect("a topic"), queue_id);
    (bounds.min, bounds.max)
}

fn delete_segments(store: &OpenedStore<Faulty>, new_start: LogPos) -> Vec<u64> {
    let (_, queues) = store.recovered.queues.plan_trim(new_start);
    let StoreCompletion::SegmentsDeleted { result, .. } =
        store.backend.execute(StoreRequest::DeleteSegments { new_start, queues })
    else {
        panic!("expected a SegmentsDeleted completion")
    };
    result.expect("delete segments")
}

#[test]
fn interrupted_segment_deletion_is_harmless_and_resumes() {
    // DUR-8, STO-6: simulate a crash after each segment deletion, and check that the store recovers.
    let dir = TempDir::new();
    let at = append(&open_with(&dir.0, SIZE), 0..500, 1000);
    let first_from = |base: u64| at.iter().position(|at| at.0 >= base).expect("a record") as u64;
    for deleted in 1..=3 {
        // Delete only the log segment, as if the broker had crashed before deleting any ConsumeQueue file.
        fs::remove_file(dir.0.join("commitlog").join(segments::segment_name((deleted - 1) * SIZE))).expect("a segment");
        let store = open_with(&dir.0, SIZE);
        assert_eq!(
            (store.recovered.first, bounds(&store, 0)),
            (LogPos(deleted * SIZE), (first_from(deleted * SIZE), 500))
        );
        assert_eq!((store.recovered.report.rebuilt, &store.recovered.report.corrupt[..]), (false, &[][..]));
        assert_eq!(store.log.read(at[0], 100), ReadResult::Trimmed);
    }
    let store = open_with(&dir.0, SIZE);
    for _ in 0..2 {
        assert_eq!(delete_segments(&store, LogPos(5 * SIZE)), [first_from(5 * SIZE)]);
    }
    // After a rebuild of the queues, deleted messages stay deleted and no offset is reused (ORD-1).
    drop(store);
    fs::remove_file(dir.0.join("checkpoint")).expect("a checkpoint");
    let store = open_with(&dir.0, SIZE);
    assert_eq!((store.recovered.report.rebuilt, bounds(&store, 0)), (true, (first_from(5 * SIZE), 500)));
    // The newest segment is kept regardless of the request.
    let segments = || fs::read_dir(dir.0.join("commitlog")).expect("segments").count();
    delete_segments(&store, LogPos(1 << 40));
    assert_eq!(segments(), 1);
}

#[test]
fn only_large_writes_prefetch_and_no_data_is_lost() {
    const MIB: u64 = 1 << 20;
    // The store prefetches 8 MiB ahead of the write position, but never past the end of the current 16 MiB segment. It
    // therefore never prefetches the first 8 MiB of the second segment (offsets 16 to 24 MiB).
    for (body, count, expected) in [(4000, 1200, vec![]), (100_000, 220, vec![12 * MIB..16 * MIB, 28 * MIB..32 * MIB])]
    {
        let dir = TempDir::new();
        let store = open_with(&dir.0, 16 * MIB);
        append(&store, 0..count, body);
        assert_eq!(*faults(&store).prefetched.lock().expect("lock is not poisoned"), expected);
        drop(store);
        let store = open_with(&dir.0, 16 * MIB);
        assert_eq!((max_offset(&store), &store.recovered.report.corrupt[..]), (count, &[][..]));
    }
}

#[cfg(target_os = "linux")]
#[test]
fn deleted_segment_stays_mapped_until_last_slice_is_dropped() {
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    let at = append(&store, 0..200, 1000);
    let ReadResult::Ready(slice) = store.log.read(at[1], 100) else { panic!("just written") };
    let before = slice.to_vec();
    let maps = || fs::read_to_string("/proc/self/maps").expect("maps").matches(&*dir.0.to_string_lossy()).count();
    assert_eq!(maps(), 1);
    delete_segments(&store, LogPos(SIZE));
    assert_eq!((store.log.read(at[1], 100), &slice[..], maps()), (ReadResult::Trimmed, &before[..], 1));
    drop(slice);
    assert_eq!(maps(), 0);
}

#[test]
fn queue_files_without_retained_entries_are_deleted() {
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    let per_file = consume_queue::FILE_LEN / UNIT as u64;
    let run = |from| UnitRun {
        topic: "T".into(),
        queue_id: 0,
        from,
        bytes: CqUnit { at: LogPos(0), size: 100, tags: 0 }.encode().repeat(2),
        checksums: vec![],
    };
    let runs = [0, per_file, 2 * per_file, 3 * per_file].map(run).into();
    stored(store.backend.execute(StoreRequest::WriteUnits { runs, light: LightWrite::default(), flush: true }))
        .expect("written");
    let files = || {
        let names = fs::read_dir(dir.0.join("consumequeue/T/0")).expect("queue");
        let mut files: Vec<u64> = names
            .filter_map(|name| segments::parse_base(name.ok()?.file_name().to_str()?))
            .map(|base| base / consume_queue::FILE_LEN)
            .collect();
        files.sort_unstable();
        files
    };
    for (min, left) in [
        (per_file - 1, vec![0, 1, 2, 3]),
        // The queue now starts at the first entry of file 1. That entry's checksummed page begins in file 0, so the
        // store must keep file 0.
        (per_file, vec![0, 1, 2, 3]),
        (per_file + 512, vec![1, 2, 3]),
        (9 * per_file, vec![3]),
    ] {
        let queues =
            vec![skylark_store::QueueToTrim { topic: "T".into(), queue_id: 0, units: min..min, is_deleted: false }];
        store.backend.execute(StoreRequest::DeleteSegments { new_start: LogPos(0), queues });
        assert_eq!(files(), left, "minimum {min}");
    }
}

#[test]
fn a_deleted_topic_frees_its_files_and_keeps_its_offsets() {
    let dir = TempDir::new();
    append(&open_with(&dir.0, SIZE), 0..1100, 10);
    let store = open_with(&dir.0, SIZE);
    let ends = [0, 1].map(|id| bounds(&store, id).1);
    let (_, mut queues) = store.recovered.queues.plan_trim(store.recovered.end);
    for queue in &mut queues {
        queue.is_deleted = true;
        queue.units.start = queue.units.end;
    }
    store.backend.execute(StoreRequest::DeleteSegments { new_start: LogPos(0), queues });
    assert!(!dir.0.join("consumequeue/T").exists() && !dir.0.join("skylark/sums/T").exists());
    drop(store);
    let store = open_with(&dir.0, SIZE);
    assert_eq!(([0, 1].map(|id| bounds(&store, id).1), store.recovered.report.rebuilt), (ends, false));
    append(&store, 1100..1110, 10);
    drop(store);
    for _ in 0..2 {
        let store = open_with(&dir.0, SIZE);
        assert!(bounds(&store, 0).1 > ends[0] && !store.recovered.report.rebuilt);
    }
}

#[test]
fn preallocation_step_grows_with_the_log() {
    let dir = TempDir::new();
    let mib = |at: u64| LogPos(at << 20);
    let store = open_with(&dir.0, 64 << 20);
    for (wanted, allocated) in [(1, 16), (17, 32), (33, 64), (65, 128)] {
        stored(store.backend.execute(StoreRequest::Preallocate { from: LogPos(0), end: mib(wanted), spare: 0 }))
            .expect("preallocate");
        assert_eq!(
            (store.log.capacity(mib(allocated)), store.log.capacity(mib(allocated + 1))),
            (Capacity::Ready, Capacity::Preallocating)
        );
    }
}

#[test]
fn zero_fill_does_not_change_log_content() {
    let dir = TempDir::new();
    let size = 32 << 20;
    let options = Options { zero_fill: true, ..options(size) };
    let written = || {
        let file = fs::File::open(dir.0.join("commitlog").join(segments::segment_name(0))).expect("a segment");
        nix::unistd::lseek(&file, 20 << 20, nix::unistd::Whence::SeekData).is_ok()
    };
    let store = open(Faulty::default(), &dir.0, options.clone(), |_| {}).expect("the store opens");
    assert_eq!(
        (store.log.capacity(LogPos(1 << 20)), store.log.capacity(LogPos(2 << 20))),
        (Capacity::Ready, Capacity::Preallocating)
    );
    let first = append(&store, 0..3, 1000);
    assert_eq!(store.log.capacity(LogPos(size)), Capacity::Ready);
    assert!(written(), "zero-filled blocks count as data, unlike blocks that are only allocated");
    assert!(matches!(store.log.read(first[2], 1000), ReadResult::Ready(_)));
    drop(store);
    for _ in 0..2 {
        let store = open(Faulty::default(), &dir.0, options.clone(), |_| {}).expect("the store opens again");
        assert_eq!((max_offset(&store), store.recovered.report.torn), (3, false));
        assert_eq!(store.recovered.report.corrupt, []);
    }
    let store = open_with(&dir.0, size);
    let more = append(&store, 3..5, 1000);
    assert!(more[0] > first[2] && matches!(store.log.read(more[1], 1000), ReadResult::Ready(_)));
}

#[test]
fn zeros_are_written_only_while_flushes_are_small() {
    const MIB: u64 = 1 << 20;
    let dir = TempDir::new();
    let log = segments::Segments::open(Faulty::default(), dir.0.clone(), 64 * MIB, &[], true).expect("the log opens");
    let mut end = LogPos(0);
    let mut step_after = |bytes: usize, allocated: u64| {
        for _ in 0..40 {
            log.write(end, &mut vec![1; bytes], end).and_then(|()| log.flush()).expect("write and flush");
            end = end.plus(bytes as u64);
        }
        log.preallocate(LogPos(allocated + 1), 0).expect("preallocate");
        (1..64).take_while(|mib| log.capacity(LogPos(allocated + mib * MIB)) == Capacity::Ready).count()
    };
    log.preallocate_first(LogPos(16 * MIB)).expect("preallocate");
    // Zeros are written in steps of 1 MiB.
    assert_eq!((step_after(256 << 10, 16 * MIB), step_after(1024, 32 * MIB)), (16, 1));
}

/// A broker on a file store, with the responses that it has sent.
pub(super) struct Harness {
    pub(super) store: OpenedStore<Faulty>,
    pub(super) broker: Broker<LogReader<Faulty>>,
    pub(super) now: Now,
    replies: Vec<String>,
}

impl Harness {
    pub(super) fn new(store: OpenedStore<Faulty>, clean_forcibly: bool) -> Self {
        let now = Now { mono: Instant(0), wall: Unix(1_700_000_000_000) };
        let mut tables = SavedTables::default();
        for &table in Table::BROKER_TABLES {
            let warning = store.backend.table(table, |bytes| tables.read(table, bytes).is_ok()).expect("readable");
            assert_eq!(warning, None);
        }
        let retention = RetentionPolicy { clean_forcibly: Some(clean_forcibly), ..RetentionPolicy::default() };
        let config = BrokerConfig { retention, ..BrokerConfig::default() };
        let OpenedStore { log, backend, recovered } = store;
        let handles =
            OpenedStore { log: log.clone(), backend, recovered: RecoveredStore::empty(recovered.segment, true) };
        let broker = Broker::new(config, log, recovered, tables, 7, now);
        Self { store: handles, broker, now, replies: Vec::new() }
    }

    /// Submits a request until the broker accepts it, runs all resulting I/O, and returns the response.
    fn call(&mut self, request: Request<'_>) -> String {
        let call = Call::new(ConnId(1), 1);
        for _ in 0..20 {
            let admission = self.broker.handle_request(self.now, call, request.clone());
            self.drain();
            if admission == Admission::Accepted {
                return self.replies.pop().expect("response");
            }
        }
        panic!("the broker never accepted the request");
    }

    pub(super) fn drain(&mut self) {
        while let Some(output) = self.broker.poll_output() {
            match output {
                Output::Store(request) => {
                    self.broker.handle_store_completion(self.now, self.store.backend.execute(request));
                }
                Output::Reply { reply, .. } => self.replies.push(format!("{reply:?}")),
                _ => {}
            }
        }
    }

    pub(super) fn wait(&mut self, ms: u64) {
        self.now.mono = self.now.mono.plus_ms(ms);
        self.now.wall.0 += ms as i64;
        self.broker.handle_timeout(self.now);
        self.drain();
    }

    fn send(&mut self, topic: &str) -> String {
        self.send_with(topic, "")
    }

    pub(super) fn send_with(&mut self, topic: &str, properties: &str) -> String {
        let body = vec![7; 50_000];
        self.call(Request::Send(SendMessage {
            group: "g",
            topic,
            default_topic: "TBW102",
            default_topic_queues: 1,
            queue_id: 0,
            sys_flag: 0,
            born_at: Unix(0),
            flag: 0,
            properties,
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: false,
            attempt: None,
            after: None,
            is_any_queue: false,
            body: &body,
        }))
    }
}

#[test]
fn full_disk_rejects_sends_or_forces_deletion() {
    // STO-1, DUR-8: follows a disk-full error from the file system all the way to the producer's response.
    const MIB: u64 = 1 << 20;
    for clean_forcibly in [false, true] {
        let dir = TempDir::new();
        let mut harness = Harness::new(open_with(&dir.0, MIB), clean_forcibly);
        let queue = QueueRef { topic: "T", queue_id: 0 };
        // The broker preallocates 8 MiB ahead of the end of the log.
        faults(&harness.store).free_bytes.store(24 * MIB as i64, Ordering::Relaxed);
        let mut refused = None;
        for n in 0..1000 {
            let reply = harness.send("T");
            if !reply.contains("Code(0)") {
                refused = Some((n, reply));
                break;
            }
            harness.wait(20);
        }
        if clean_forcibly {
            assert_eq!(refused, None);
            let min = harness.call(Request::MinOffset(queue));
            assert!(min != "Offset(0)", "{min}");
            let segments = fs::read_dir(dir.0.join("commitlog")).expect("segments").count();
            assert!(segments <= 25, "{segments}");
            continue;
        }
        let (sent, reply) = refused.expect("a full disk must reject a send");
        assert!(sent > 300 && reply.contains("the disk is full; free up disk space and retry"), "{sent}: {reply}");
        assert!(harness.send("New").contains("the disk is full"));
        assert_eq!(harness.call(Request::MaxOffset(queue)), format!("Offset({sent})"));
        assert!(harness.call(Request::ViewMessage { position: 0 }).contains("Messages"));
        assert!(harness.call(Request::MaxOffset(QueueRef { topic: "New", queue_id: 0 })).contains("not exist"));
        harness.wait(5_000);
        faults(&harness.store).free_bytes.store(i64::MAX / 2, Ordering::Relaxed);
        harness.wait(5_000);
        assert!(harness.send("New").contains("Code(0)"), "sends resume without a restart");
        harness.broker.handle_stop(harness.now);
        harness.drain();
        assert!(harness.broker.is_stopped());
        let Harness { store, broker, .. } = harness;
        store.backend.close().expect("close");
        drop((store, broker));
        let store = open_with(&dir.0, MIB);
        assert_eq!((store.recovered.report.clean, max_offset(&store)), (true, sent));
        let topics = fs::read_to_string(dir.0.join("config/topics.json")).expect("topics");
        assert!(topics.contains("\"T\"") && topics.contains("\"New\""), "{topics}");
    }
}
