//! Tests of the file-based store: the core's conformance suite on a real directory, and file-specific failures.
//! Preallocation and retention are tested in a submodule.

mod case;
mod kept;
mod lanes;
mod light;
mod preallocation;
mod summaries;
mod timer;

mod index;

use std::collections::BTreeMap;
use std::fs;
#[cfg(target_os = "linux")]
use std::os::unix::fs::MetadataExt;

use skylark_core::ids::LoadId;
use skylark_store::checkpoint::{self, CHECKPOINT_LEN, Checkpoint};
use skylark_store::conformance::{self, Backend, sample};
use skylark_store::consume_queue::{CqUnit, UNIT};
use skylark_store::corruption::CorruptRange;
use skylark_store::light::LightWrite;
use skylark_store::{UnitRun, trailer};

use super::disk_limit::DiskGuard;
use super::faulty::{Faults, Faulty, TempDir};
use super::*;

pub(super) const SIZE: u64 = 64 << 10;

fn options(size: u64) -> Options {
    Options { segment_size: Some(size), index: Some(IndexLayout { slots: 101, entries: 700 }), ..Options::default() }
}

pub(super) fn open_with(dir: &Path, size: u64) -> OpenedStore<Faulty> {
    open(Faulty::default(), dir, options(size), |_| {}).expect("the store opens")
}

fn faults(store: &OpenedStore<Faulty>) -> &Faults {
    &store.backend.0.store_dir.files.faults
}

fn open_error(dir: &Path) -> String {
    open(OsFileSystem::default(), dir, Options::default(), |_| {}).expect_err("open must fail").to_string()
}

pub(super) fn stored(completion: StoreCompletion) -> Result<Option<Vec<u8>>, StoreError> {
    match completion {
        StoreCompletion::Stored { result, .. } => result,
        other => panic!("expected a Stored completion, got {other:?}"),
    }
}

/// Appends records with `body`-byte bodies to queue 0 of topic T, without flushing. Returns their positions.
pub(super) fn append(store: &OpenedStore<Faulty>, offsets: std::ops::Range<u64>, body: usize) -> Vec<LogPos> {
    let size = store.recovered.segment;
    let mut log = skylark_store::commit_log::CommitLog::new(size, store.recovered.end);
    let mut at = Vec::new();
    for offset in offsets {
        let len = sample(LogPos(0), "T", 0, offset, &vec![7; body]).len();
        let needed_end = log.end().plus(2 * len as u64 + 8);
        stored(store.backend.execute(StoreRequest::Preallocate {
            from: LogPos(0),
            end: LogPos(needed_end.0.next_multiple_of(size)),
            spare: 0,
        }))
        .expect("preallocate");
        let fill = |at: LogPos, out: &mut Vec<u8>| out.extend(sample(at, "T", 0, offset, &vec![7; body]));
        at.push(log.append(len, |end| store.log.capacity(end), fill).expect("append"));
        while let Some(write) = log.poll_write() {
            stored(store.backend.execute(write)).expect("written");
        }
    }
    at
}

pub(super) fn max_offset(store: &OpenedStore<Faulty>) -> u64 {
    store.recovered.queues.topic_key("T").map_or(0, |key| store.recovered.queues.bounds(key, 0).max)
}

struct Conforming {
    store: Option<OpenedStore<Faulty>>,
    dir: TempDir,
}

impl Backend for Conforming {
    type Store = LogReader<Faulty>;

    fn execute(&mut self, request: StoreRequest) -> StoreCompletion {
        self.store.as_ref().expect("open").backend.execute(request)
    }

    fn store(&self) -> &LogReader<Faulty> {
        &self.store.as_ref().expect("open").log
    }

    fn table(&self, table: Table) -> Option<Vec<u8>> {
        let backend = &self.store.as_ref().expect("open").backend;
        let mut content = None;
        let accept = |bytes: &[u8]| content.replace(bytes.to_vec()).is_none();
        assert_eq!(backend.table(table, accept).expect("readable"), None);
        content
    }

    fn reopen(&mut self) -> Option<RecoveredStore> {
        self.store.take().expect("open").backend.close().expect("close");
        let OpenedStore { log, backend, recovered } = open_with(&self.dir.0, conformance::SEGMENT);
        assert!(recovered.report.clean);
        self.store = Some(OpenedStore { log, backend, recovered: RecoveredStore::empty(conformance::SEGMENT, true) });
        Some(recovered)
    }
}

#[test]
fn file_store_conforms() {
    conformance::check(|capacity| {
        let dir = TempDir::new();
        let store = open_with(&dir.0, conformance::SEGMENT);
        faults(&store).capacity.store(capacity, Ordering::Relaxed);
        Conforming { store: Some(store), dir }
    });
}

#[test]
fn written_records_survive_a_kill() {
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    let at = append(&store, 0..200, 1000);
    drop(store); // Dropping without `close` simulates a kill: the records are only in the page cache, with no queue entries or checkpoint.
    for round in 0..2 {
        let store = open_with(&dir.0, SIZE);
        let report = &store.recovered.report;
        assert_eq!((report.clean, report.torn, &report.corrupt[..]), (false, false, &[][..]));
        assert_eq!((report.messages, max_offset(&store)), (if round == 0 { 200 } else { 0 }, 200));
        let record = sample(at[150], "T", 0, 150, &[7; 1000]);
        let ready = |read: ReadResult<<OsFile as File>::Slice>| matches!(read, ReadResult::Ready(slice) if *slice == record[..]);
        if round == 1 {
            assert!(
                matches!(store.log.read(at[150], record.len()), ReadResult::Missing(_)),
                "the record is not verified yet"
            );
            let miss = CacheMiss::Log { at: at[150], len: record.len() };
            store.backend.execute(StoreRequest::Load { id: LoadId(1), miss });
        }
        assert!(ready(store.log.read(at[150], record.len())));
    }
}

#[test]
fn record_loads_by_position_and_wrong_position_is_harmless() {
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    let at = append(&store, 0..3, 100);
    store.backend.close().expect("closes");
    drop(store);
    let store = open_with(&dir.0, SIZE);
    store.backend.close().expect("closes");
    drop(store);
    let store = open_with(&dir.0, SIZE);
    let load = |at: LogPos| {
        assert_eq!(store.log.read(at, 4), ReadResult::Missing(CacheMiss::Log { at, len: 4 }));
        store.backend.execute(StoreRequest::Load { id: LoadId(1), miss: CacheMiss::Log { at, len: 4 } });
    };
    load(at[1].plus(1));
    assert!(matches!(store.log.read(at[1].plus(1), 4), ReadResult::Missing(_)), "no record starts there");
    load(at[1]);
    assert!(matches!(store.log.read(at[1], 4), ReadResult::Ready(_)));
    assert!(matches!(store.log.read(at[1], (at[2].0 - at[1].0) as usize), ReadResult::Ready(_)));
}

#[test]
fn torn_tail_is_truncated_permanently() {
    // This test covers guarantees STO-3 and STO-5.
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    let at = append(&store, 0..100, 1000);
    drop(store);
    // Simulate a power failure in which the last segments reached the disk, but an earlier page did not.
    let torn = at[20];
    let file = SegmentFile::at(&dir, torn.0 / SIZE * SIZE);
    file.write(torn.0 % SIZE + 50, &[0; 500]);
    let store = open_with(&dir.0, SIZE);
    assert_eq!((store.recovered.end, max_offset(&store), store.recovered.report.torn), (torn, 20, true));
    // All records have the same length, so the new record ends exactly where an old one starts. Unless recovery zeroed
    // the tail, the old records would look like a valid continuation of the log.
    append(&store, 20..21, 1000);
    drop(store);
    let store = open_with(&dir.0, SIZE);
    assert_eq!((store.recovered.end, max_offset(&store), store.recovered.report.torn), (at[21], 21, false));
}

/// A log segment that a test can corrupt.
struct SegmentFile(fs::File);

impl SegmentFile {
    fn at(dir: &TempDir, base: u64) -> Self {
        let path = dir.0.join("commitlog").join(format!("{base:020}"));
        Self(fs::OpenOptions::new().write(true).open(path).expect("log file"))
    }

    fn write(&self, at: u64, bytes: &[u8]) {
        std::os::unix::fs::FileExt::write_all_at(&self.0, bytes, at).expect("corrupt file");
    }
}

#[test]
fn corrupt_record_is_not_served_and_later_records_survive() {
    // This test covers guarantees STO-2 and STO-3.
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    let at = append(&store, 0..100, 1000);
    drop(store);
    open_with(&dir.0, SIZE); // Opening the store writes a checkpoint that covers all records.
    SegmentFile::at(&dir, 0).write(at[10].0 + 200, &[99]);
    let store = open_with(&dir.0, SIZE);
    let len = (at[11].0 - at[10].0) as usize;
    for at in &at[10..12] {
        store.backend.execute(StoreRequest::Load { id: LoadId(1), miss: CacheMiss::Log { at: *at, len } });
    }
    assert_eq!(store.log.read(at[10], len), ReadResult::Corrupt);
    assert!(matches!(store.log.read(at[11], len), ReadResult::Ready(_)));
    assert_eq!(max_offset(&store), 100);
    drop(store);
    fs::remove_dir_all(dir.0.join("consumequeue")).expect("queues can be rebuilt");
    let store = open_with(&dir.0, SIZE);
    assert_eq!(store.recovered.report.corrupt, [CorruptRange { at: at[10], len: len as u64 }]);
    assert_eq!((max_offset(&store), store.recovered.report.messages), (100, 99));
    let reported = recovery_warnings(&store.recovered);
    let file = format!("commitlog/{:020} has {len} bytes of unreadable data at offset {}", 0, at[10].0);
    assert!(reported.len() == 2 && reported[0].contains("99 messages") && reported[1].contains(&file), "{reported:?}");
    assert_eq!(store.log.read(at[10], len), ReadResult::Corrupt);
}

#[test]
fn second_open_is_rejected_with_the_owner_pid() {
    // This test covers guarantee STO-7.
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    let error = open_error(&dir.0);
    assert!(error.contains(&format!("in use by process {}", std::process::id())) && error.contains("--dir"), "{error}");
    let reader = store.log.clone();
    drop(store);
    open_error(&dir.0);
    drop(reader);
    open_with(&dir.0, SIZE);
}

#[test]
fn unsupported_directories_are_rejected_unmodified() {
    // This test covers guarantee STO-7.
    let listing = |dir: &Path| {
        let mut names: Vec<_> =
            fs::read_dir(dir).expect("list directory").map(|e| e.expect("entry").file_name()).collect();
        names.sort();
        names
    };
    let cases: [(&str, &str); 5] = [
        ("batchconsumequeue/T/0/x", "BatchCQ"),
        ("consumequeue/CURRENT", "RocksDB"),
        ("dledger-n0/data/x", "DLedger"),
        ("checkpoint", "format 11"),
        ("commitlog/notes.txt", "only log segments"),
    ];
    for (path, expected) in cases {
        let dir = TempDir::new();
        let file = dir.0.join(path);
        fs::create_dir_all(file.parent().expect("parent")).expect("create directory");
        let mut bytes = Checkpoint::default().encode(&[]);
        bytes[CHECKPOINT_LEN - 64 + 11] = 11;
        checkpoint::update_checksum(&mut bytes);
        fs::write(&file, bytes).expect("file");
        let before = listing(&dir.0);
        let error = open_error(&dir.0);
        assert!(error.contains(expected) && error.contains("nothing was changed"), "{error}");
        assert_eq!(listing(&dir.0), before);
    }
    let dir = TempDir::new();
    let file = dir.0.join("file");
    fs::write(&file, b"").expect("file");
    assert!(open_error(&file).contains("is not a directory"));
}

#[test]
fn standalone_broker_rejects_raft_directory_unmodified() {
    // This test covers guarantee STO-7.
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    append(&store, 0..3, 100);
    stored(store.backend.execute(StoreRequest::WriteTable { table: Table::Replica, bytes: b"{}".to_vec() }))
        .expect("saved");
    store.backend.close().expect("closes");
    drop(store);
    let standalone = Options { raft: Some(false), ..options(SIZE) };
    let error = open(OsFileSystem::default(), &dir.0, standalone, |_| {}).expect_err("open must fail").to_string();
    assert!(error.contains("config/replica.json: this store belongs to a Raft node"), "{error}");
    assert!(open_with(&dir.0, SIZE).recovered.report.clean, "the store is still marked as cleanly shut down");
}

#[test]
fn segment_size_cannot_change() {
    let dir = TempDir::new();
    append(&open_with(&dir.0, SIZE), 0..10, 100);
    let error = open(OsFileSystem::default(), &dir.0, options(2 * SIZE), |_| {}).expect_err("another size").to_string();
    assert!(error.contains("segments of 65536 bytes, but the configured size is 131072"), "{error}");
    let store = open(Faulty::default(), &dir.0, Options::default(), |_| {}).expect("the store's own size");
    assert_eq!((store.recovered.segment, max_offset(&store)), (SIZE, 10));
    drop(store);
    // An empty segment, as left by a power failure during its creation.
    fs::write(dir.0.join("commitlog").join(segments::segment_name(64 * SIZE)), b"").expect("file");
    assert_eq!(max_offset(&open_with(&dir.0, SIZE)), 10);
    fs::write(dir.0.join("commitlog").join(segments::segment_name(64 * SIZE)), b"x").expect("file");
    assert!(
        open_error(&dir.0)
            .contains("wrong size or start offset: every segment must have the size of the first one (65536 bytes)")
    );
}

#[test]
fn failed_flush_stops_all_writes() {
    // This test covers guarantee DUR-5.
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    append(&store, 0..5, 100);
    faults(&store).fail_next_flush.store(true, Ordering::Relaxed);
    assert!(stored(store.backend.execute(StoreRequest::Flush)).is_err());
    assert_eq!(store.log.capacity(LogPos(0)), Capacity::Failed);
    let requests = [
        StoreRequest::Flush,
        StoreRequest::Write { at: LogPos(0), bytes: vec![1], flushed: LogPos(0) },
        StoreRequest::WriteTable { table: Table::Checkpoint, bytes: vec![1] },
        StoreRequest::WriteUnits { runs: vec![], light: LightWrite::default(), flush: true },
        StoreRequest::Preallocate { from: LogPos(0), end: LogPos(1 << 20), spare: 0 },
    ];
    for request in requests {
        assert!(stored(store.backend.execute(request.clone())).is_err(), "{request:?}");
    }
    store.backend.close().expect("close");
    drop(store);
    let store = open_with(&dir.0, SIZE);
    assert_eq!((store.recovered.report.clean, max_offset(&store)), (false, 5), "the next open performs crash recovery");
}

#[test]
fn full_disk_rejects_writes_until_space_is_freed_and_serves_reads() {
    // This test covers guarantee STO-1.
    let dir = TempDir::new();
    let store = open_with(&dir.0, 32 << 20);
    let at = append(&store, 0..3, 100);
    faults(&store).capacity.store(17 << 20, Ordering::Relaxed);
    let end = LogPos(40 << 20);
    assert_eq!(
        stored(store.backend.execute(StoreRequest::Preallocate { from: LogPos(0), end, spare: 0 })),
        Err(StoreError::Full)
    );
    // The earlier `append` call preallocated the whole first segment (32 MiB), so only the space beyond it is
    // unavailable.
    assert_eq!((store.log.capacity(LogPos(32 << 20)), store.log.capacity(end)), (Capacity::Ready, Capacity::Full));
    assert!(matches!(store.log.read(at[1], 100), ReadResult::Ready(_)));
    faults(&store).capacity.store(u64::MAX, Ordering::Relaxed);
    assert_eq!(stored(store.backend.execute(StoreRequest::Preallocate { from: LogPos(0), end, spare: 0 })), Ok(None));
    assert_eq!(store.log.capacity(end), Capacity::Ready);
}

/// APFS may allocate the holes of small files, which would take 96 GB here.
#[cfg(target_os = "linux")]
#[test]
fn many_queues_use_few_handles_and_blocks() {
    let dir = TempDir::in_memory();
    let store = open_with(&dir.0, SIZE);
    let run = |n: u32, from| UnitRun {
        topic: format!("topic-{}", n / 8),
        queue_id: n % 8,
        from,
        bytes: CqUnit { at: LogPos(0), size: 100, tags: 0 }.encode().to_vec(),
        checksums: vec![],
    };
    for from in [0, 1] {
        let runs = (0..16_000).map(|n| run(n, from)).collect();
        stored(store.backend.execute(StoreRequest::WriteUnits {
            runs,
            light: LightWrite::default(),
            flush: from == 1,
        }))
        .expect("written");
    }
    let handles = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    assert!(handles < 600, "{handles} open files");
    let mut blocks = BTreeMap::new();
    for topic in fs::read_dir(dir.0.join("consumequeue")).expect("queues") {
        for queue in fs::read_dir(topic.expect("topic").path()).expect("queues") {
            let file = queue.expect("queue").path().join(segments::segment_name(0));
            let metadata = fs::metadata(file).expect("file");
            assert_eq!(metadata.len(), consume_queue::FILE_LEN);
            *blocks.entry(metadata.blocks() * 512).or_insert(0) += 1;
        }
    }
    let total: u64 = blocks.iter().map(|(size, count)| size * count).sum();
    assert_eq!(blocks.values().sum::<u64>(), 16_000);
    assert!(total <= 16_000 * 8192, "{total} bytes of blocks: {blocks:?}");
    let miss = CacheMiss::Units { topic: "topic-1999".into(), queue_id: 7, from: 0, count: 3, checksum: None };
    let StoreCompletion::Loaded { result: Ok(bytes), .. } =
        store.backend.execute(StoreRequest::Load { id: LoadId(1), miss })
    else {
        panic!("expected loaded entries")
    };
    assert_eq!(bytes, [run(0, 0).bytes, run(0, 0).bytes, vec![0; UNIT]].concat());
}

#[test]
fn java_checkpoint_forces_a_rebuild() {
    let dir = TempDir::new();
    append(&open_with(&dir.0, SIZE), 0..50, 100);
    drop(open_with(&dir.0, SIZE));
    let path = dir.0.join("checkpoint");
    let mut bytes = fs::read(&path).expect("checkpoint");
    bytes[..8].copy_from_slice(&1_900_000_000_000_i64.to_be_bytes());
    fs::write(&path, bytes).expect("checkpoint");
    let store = open_with(&dir.0, SIZE);
    assert_eq!((store.recovered.report.rebuilt, store.recovered.report.messages, max_offset(&store)), (true, 50, 50));
}

#[test]
fn flushed_record_that_no_trailer_covers_is_corrupt_and_not_torn() {
    for is_flushed in [true, false] {
        let dir = TempDir::new();
        let standalone = Options { raft: Some(false), ..options(SIZE) };
        let store = open(Faulty::default(), &dir.0, standalone.clone(), |_| {}).expect("the store opens");
        let at = append(&store, 0..5, 100);
        if is_flushed {
            stored(store.backend.execute(StoreRequest::Flush)).expect("flushed");
        }
        drop(store);
        let path = dir.0.join("commitlog").join(segments::segment_name(0));
        let mut bytes = fs::read(&path).expect("read");
        bytes[at[2].0 as usize - 60] ^= 0x10;
        fs::write(&path, bytes).expect("write");
        let report = open(Faulty::default(), &dir.0, standalone, |_| {}).expect("the store opens").recovered.report;
        let corrupt = Vec::from_iter(is_flushed.then_some(CorruptRange { at: at[1], len: at[2].0 - at[1].0 }));
        assert_eq!(
            (report.messages, report.corrupt, report.torn),
            (if is_flushed { 4 } else { 1 }, corrupt, !is_flushed)
        );
    }
}

#[test]
fn trailer_never_overwrites_a_later_batch() {
    // This test covers guarantee STO-3.
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    let mut log = skylark_store::commit_log::CommitLog::new(SIZE, store.recovered.end);
    let mut offset = 0;
    let mut written = Vec::new();
    let mut batch = |flush: bool| {
        offset += 1;
        let len = sample(LogPos(0), "T", 0, offset, b"body").len();
        let fill = |at: LogPos, out: &mut Vec<u8>| out.extend(sample(at, "T", 0, offset, b"body"));
        log.append(len, |_| Capacity::Ready, fill).expect("append");
        let write = log.poll_write().expect("a batch");
        if let StoreRequest::Write { at, .. } = write {
            written.push(at);
        }
        if flush {
            written.drain(..).for_each(|at| _ = log.handle_written(at, None));
            log.poll_flush().expect("a flush");
            log.handle_flushed();
        }
        (write, log.end())
    };
    let reported = |end: LogPos| {
        let mut bytes = [0; trailer::TRAILER_LEN];
        store.log.0.log.load(end, &mut bytes).expect("readable");
        trailer::decode(&bytes, end)
    };
    let (first, end) = batch(false);
    let (second, after) = batch(false);
    stored(store.backend.execute(second)).expect("written");
    stored(store.backend.execute(first)).expect("written");
    assert_eq!(
        (reported(end), reported(after)),
        (None, Some(LogPos(0))),
        "a trailer after the first batch would overwrite the second"
    );
    let (third, end) = batch(true);
    stored(store.backend.execute(third)).expect("written");
    assert_eq!(reported(end), Some(LogPos(0)), "the flush happened after the batch was sealed");
    let (fourth, last) = batch(false);
    stored(store.backend.execute(fourth)).expect("written");
    assert_eq!((reported(end), reported(last)), (None, Some(end)));
    drop(store);
    let store = open_with(&dir.0, SIZE);
    assert_eq!(
        (store.recovered.report.messages, store.recovered.report.torn),
        (4, false),
        "a trailer is not a torn record"
    );
}

#[test]
fn corrupt_queue_page_is_rebuilt_even_with_a_bad_checksum() {
    // This test covers guarantees STO-2 and STO-4.
    let dir = TempDir::new();
    drop({
        let store = open_with(&dir.0, SIZE);
        append(&store, 0..1200, 10);
        store
    });
    drop(open_with(&dir.0, SIZE));
    let units = dir.0.join("consumequeue/T/0").join(segments::segment_name(0));
    let checksums = dir.0.join("skylark/sums/T/0");
    let good = fs::read(&units).expect("read entries");
    let good_checksums = fs::read(&checksums).expect("read checksums");
    assert_eq!(good_checksums.len(), 2 * 4, "two pages are full");
    let store = open_with(&dir.0, SIZE);
    assert_eq!(store.recovered.report.messages, 0);
    let open_page = skylark_store::consume_queue::checksums::extend(0, &good[1024 * UNIT..1200 * UNIT]);
    for (from, count, checksum) in [(0, 512, None), (512, 512, None), (1024, 176, Some(open_page))] {
        for case in 0..4 {
            let mut bad = good.clone();
            let mut bad_checksums = good_checksums.clone();
            let page = &mut bad[from * UNIT..(from + count) * UNIT];
            match case {
                0 => page[77] ^= 4,
                1 => page.fill(0),
                2 => bad_checksums.clear(),
                _ => {
                    page[9] = 0xFF;
                    bad_checksums[from / 512 % 2 * 4] = 0xFF;
                }
            }
            fs::write(&units, &bad).expect("corrupt file");
            fs::write(&checksums, &bad_checksums).expect("corrupt file");
            let miss = CacheMiss::Units { topic: "T".into(), queue_id: 0, from: from as u64, count, checksum };
            let StoreCompletion::Loaded { result, .. } =
                store.backend.execute(StoreRequest::Load { id: LoadId(1), miss })
            else {
                panic!("expected a Loaded completion")
            };
            assert!(result.expect("loaded") == good[from * UNIT..(from + count) * UNIT], "{from}, {case}");
            assert!(fs::read(&units).expect("read entries") == good, "{from}, {case}");
            let repaired = fs::read(&checksums).expect("read checksums");
            assert!(count < 512 || repaired[from / 128..][..4] == good_checksums[from / 128..][..4], "{from}, {case}");
        }
    }
}
