//! Tests of the key index on a real directory (STO-1, STO-4).
//!
//! Lookups must recover from a full disk, and from index files that are missing, torn, corrupt or written by the Java
//! broker. A rebuilt index must be identical to the original.

use std::path::PathBuf;

use skylark_core::ids::QueueOffset;
use skylark_core::record::Record;
use skylark_store::checkpoint::{Checkpoint, CheckpointFile, index_time};
use skylark_store::commit_log::CommitLog;
use skylark_store::conformance::keyed;
use skylark_store::index::{IndexResult, PendingKeys, keys};

use super::*;

/// Returns the record for message `n`.
fn bytes(n: usize, at: LogPos) -> Vec<u8> {
    keyed(at, "T", 0, n as QueueOffset, &format!("k{n} all"), &[7; 100])
}

/// A test store whose messages have index keys, with the log position of each message.
struct KeyedStore {
    dir: TempDir,
    opened: OpenedStore<Faulty>,
    log: CommitLog,
    at: Vec<LogPos>,
}

const SIZE: u64 = 256 << 10;

impl KeyedStore {
    fn new(count: usize) -> Self {
        let dir = TempDir::in_memory();
        let opened = open_with(&dir.0, SIZE);
        let log = CommitLog::new(SIZE, LogPos(0));
        let mut this = Self { dir, opened, log, at: Vec::new() };
        this.append(count);
        this
    }

    /// Appends `count` messages. Message `n` has the keys `k<n>` and `all`.
    fn append(&mut self, count: usize) {
        let backend = &self.opened.backend;
        for _ in 0..count {
            let n = self.at.len();
            let bytes = |at| bytes(n, at);
            let end = LogPos((self.log.end().0 + 1000).next_multiple_of(SIZE));
            stored(backend.execute(StoreRequest::Preallocate { from: LogPos(0), end, spare: 0 })).expect("preallocate");
            let capacity = |end| self.opened.log.capacity(end);
            let at =
                self.log.append(bytes(LogPos(0)).len(), capacity, |at, out| out.extend(bytes(at))).expect("append");
            self.at.push(at);
            while let Some(write) = self.log.poll_write() {
                let StoreRequest::Write { at, .. } = write else { unreachable!("the log emits only writes") };
                stored(backend.execute(write)).expect("written");
                self.log.handle_written(at, None);
            }
        }
    }

    fn index(&self) -> Result<Option<Vec<u8>>, StoreError> {
        stored(self.opened.backend.execute(StoreRequest::Index { end: self.log.end(), pending: None }))
    }

    /// Indexes the messages from `first` onward by passing their keys, as the broker does after an append.
    fn index_pending(&self, first: usize) {
        let from = self.at[first];
        let end = self.log.end();
        let mut keys = Vec::new();
        for (n, at) in self.at.iter().enumerate().skip(first) {
            keys::push(&Record::parse(&bytes(n, *at)).expect("a record").0, &mut keys);
        }
        let pending = Some(PendingKeys { from, keys });
        stored(self.opened.backend.execute(StoreRequest::Index { end, pending })).expect("indexed");
    }

    fn find(&self, key: &str, max: usize) -> IndexResult {
        let start = Unix(0);
        let end = Unix(i64::MAX);
        let catch_up_to = self.log.end();
        let miss = CacheMiss::Index { topic: "T".into(), key: key.into(), start, end, max, catch_up_to };
        match self.opened.backend.execute(StoreRequest::Load { id: LoadId(1), miss }) {
            StoreCompletion::Loaded { result, .. } => IndexResult::decode(&result.expect("look up key")),
            other => panic!("{other:?}"),
        }
    }

    fn check(&self) {
        for (n, at) in self.at.iter().enumerate() {
            assert_eq!(self.find(&format!("k{n}"), 10).positions, [*at], "k{n}");
        }
        assert_eq!(self.find("all", 100_000).positions, self.at);
        assert_eq!(self.find("none", 10), IndexResult { positions: vec![], ..self.find("all", 1) });
    }

    /// Closes the store, calls `tamper` on its directory, and opens it again.
    fn reopen(self, clean: bool, tamper: impl FnOnce(&Path)) -> Self {
        let Self { dir, opened, log, at } = self;
        if clean {
            opened.backend.close().expect("close");
        }
        drop(opened);
        tamper(&dir.0);
        let opened = open_with(&dir.0, SIZE);
        assert_eq!(opened.recovered.end, log.end());
        Self { dir, opened, log, at }
    }

    fn files(&self) -> BTreeMap<String, Vec<u8>> {
        self.opened.backend.0.index().save().expect("saved");
        files(&self.dir.0)
    }
}

fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir.join("index")).into_iter().flatten() {
        let path = entry.expect("entry").path();
        let name = path.file_name().and_then(|name| name.to_str()).expect("UTF-8").to_owned();
        found.insert(name, fs::read(path).expect("readable"));
    }
    found
}

fn newest(dir: &Path) -> PathBuf {
    dir.join("index").join(files(dir).into_keys().next_back().expect("a file"))
}

#[test]
fn pending_keys_and_log_scan_build_identical_files() {
    let mut from_pending = KeyedStore::new(300);
    let mut from_scan = KeyedStore::new(300);
    from_pending.index_pending(0);
    from_scan.index().expect("indexed");
    from_pending.append(700);
    from_scan.append(700);
    // Pass only the keys of messages 500 and later, although the index ends at message 300. Because of this gap, the
    // store ignores the passed keys and reads them from the log.
    from_pending.index_pending(500);
    from_scan.index().expect("indexed");
    assert_eq!(from_pending.files(), from_scan.files());
    from_pending.check();
}

#[test]
fn index_is_rebuilt_identically_after_tampering() {
    let mut store = KeyedStore::new(1000);
    store.index().expect("indexed");
    store.check();
    let built = store.files();
    assert!(built.len() >= 3, "several files: {}", built.len());
    let remove_state = |dir: &Path| fs::remove_file(dir.join("skylark/index")).expect("removed");
    let remove_all = |dir: &Path| fs::remove_dir_all(dir.join("index")).expect("removed");
    let nothing = |_: &Path| ();
    let tamperings: [&dyn Fn(&Path); 9] = [
        &nothing,
        &remove_all,
        &|dir| {
            remove_all(dir);
            remove_state(dir);
        },
        &|dir| fs::write(newest(dir), b"short").expect("written"),
        &|dir| fs::remove_file(newest(dir)).expect("removed"),
        &|dir| {
            let oldest = files(dir).into_keys().next().expect("a file");
            fs::remove_file(dir.join("index").join(oldest)).expect("removed");
        },
        &|dir| fs::write(dir.join("skylark/index"), [7; 60]).expect("written"),
        &|dir| {
            let mut bytes = fs::read(newest(dir)).expect("readable");
            bytes[..40].fill(0xFF);
            fs::write(newest(dir), bytes).expect("written");
        },
        &|dir| fs::write(dir.join("index/20991231235959999"), b"").expect("written"),
    ];
    for (n, tamper) in tamperings.iter().enumerate() {
        for clean in [true, false] {
            store = store.reopen(clean, tamper);
            store.check();
            assert!(store.files() == built, "{n}, clean: {clean}");
        }
    }
    store.append(300);
    store.check();
}

#[test]
fn crash_between_saves_loses_and_duplicates_no_keys() {
    for lost in [0, 1, 40, 300] {
        let mut store = KeyedStore::new(200);
        store.index().expect("indexed");
        store.files();
        store.append(lost);
        store.index().expect("indexed");
        // Simulate a crash in which only some of the unflushed index writes reached the disk: the header and half of
        // the hash slots.
        store = store.reopen(false, |dir| {
            let path = newest(dir);
            let mut bytes = fs::read(&path).expect("readable");
            bytes[200..444].fill(0);
            fs::write(path, bytes).expect("written");
        });
        store.check();
        let fresh = KeyedStore::new(200 + lost);
        fresh.index().expect("indexed");
        assert!(store.files() == fresh.files(), "{lost} lost");
    }
}

#[test]
fn lookup_detects_corrupt_file_and_triggers_rebuild() {
    let mut store = KeyedStore::new(1000);
    store.index().expect("indexed");
    let built = store.files();
    for name in built.keys() {
        store = store.reopen(true, |dir| {
            let path = dir.join("index").join(name);
            let mut bytes = fs::read(&path).expect("readable");
            // Make every entry point to itself as its predecessor.
            for (number, entry) in (0_u32..).zip(bytes[40 + 101 * 4..].as_chunks_mut::<20>().0) {
                entry[16..].copy_from_slice(&number.to_be_bytes());
            }
            fs::write(path, bytes).expect("written");
        });
        let result = store.find("all", 100_000);
        assert!(result.indexed_end < store.log.end(), "the result reports that the index is incomplete");
        assert!(result.positions.iter().all(|at| store.at.contains(at)));
        store.index().expect("rebuild index");
        store.check();
    }
}

#[test]
fn java_entries_are_kept_only_if_durable() {
    use skylark_store::index::{IndexFile, IndexKey, keys};
    let layout = options(SIZE).index.expect("small");
    // Simulate a Java broker that adds 50 more messages to the newest index file. It does not update `skylark/index`,
    // the file in which Skylark saves the state of the index.
    for (clean, index_ms) in [(true, 0), (false, 0), (false, i64::MAX)] {
        let mut store = KeyedStore::new(100);
        store.index().expect("indexed");
        store.files();
        store.append(50);
        let java: Vec<IndexKey> = (100..150)
            .flat_map(|n| [format!("k{n}"), "all".into()].map(|key| (n, key)))
            .map(|(n, key): (usize, String)| IndexKey {
                hash: keys::hash("T", &key),
                at: store.at[n],
                stored: Unix(1_700_000_000_000 + store.at[n].0 as i64),
            })
            .collect();
        store = store.reopen(clean, |dir| {
            let file = Faulty::default().open(&newest(dir), false).expect("open index file");
            let mut file =
                IndexFile::open(crate::index::FileAccess(file), layout, None).expect("read").expect("valid header");
            assert_eq!(file.append(&java).expect("written"), java.len());
            let mut checkpoint = fs::read(dir.join("checkpoint")).unwrap_or_else(|_| vec![0; CHECKPOINT_LEN]);
            checkpoint[16..24].copy_from_slice(&i64::to_be_bytes(index_ms));
            fs::write(dir.join("checkpoint"), checkpoint).expect("written");
            if index_ms == i64::MAX {
                fs::remove_file(dir.join("skylark/index")).expect("removed");
            }
        });
        store.check();
        store.append(20);
        store.check();
        store = store.reopen(false, |_| ());
        store.check();
    }
}

#[test]
fn messages_lost_in_a_crash_are_removed_from_the_index() {
    let store = KeyedStore::new(100);
    stored(store.opened.backend.execute(StoreRequest::Flush)).expect("flushed");
    store.index().expect("indexed");
    store.files();
    let KeyedStore { dir, opened, mut at, .. } = store;
    drop(opened);
    // Erase the last ten messages.
    let new_end = at[90];
    let path = dir.0.join("commitlog").join(segments::segment_name(0));
    let mut bytes = fs::read(&path).expect("readable");
    bytes[new_end.0 as usize..].fill(0);
    fs::write(&path, bytes).expect("written");
    fs::remove_file(dir.0.join("checkpoint")).expect("removed");
    at.truncate(90);
    let opened = open_with(&dir.0, SIZE);
    assert_eq!(opened.recovered.end, new_end);
    let mut store = KeyedStore { dir, opened, log: CommitLog::new(SIZE, new_end), at };
    store.check();
    store.append(10);
    store.check();
}

#[test]
fn full_disk_only_delays_indexing() {
    let mut store = KeyedStore::new(100);
    store.index().expect("indexed");
    store.append(50);
    faults(&store.opened).full.store(true, Ordering::Relaxed);
    assert_eq!(store.index(), Err(StoreError::Full));
    assert_eq!(store.find("k3", 10).positions, [store.at[3]]);
    let result = store.find("k120", 10);
    assert!(result.positions.is_empty() && result.indexed_end < store.log.end());
    faults(&store.opened).full.store(false, Ordering::Relaxed);
    // The disk can also fill up in the middle of a write.
    for _ in 0..3 {
        faults(&store.opened).tear_next_write.store(true, Ordering::Relaxed);
        assert_eq!(store.index(), Err(StoreError::Full));
        store.index().expect("roll back and retry");
        store.check();
        store.append(50);
    }
    let fresh = KeyedStore::new(store.at.len());
    fresh.index().expect("indexed");
    store.index().expect("indexed");
    assert!(store.files() == fresh.files());
}

#[test]
fn retention_deletes_old_index_files_but_not_the_newest() {
    // This test covers guarantee DUR-8.
    let store = KeyedStore::new(2000);
    store.index().expect("indexed");
    let before = store.files().len();
    assert!(store.log.end().0 > SIZE + 1 && before >= 5);
    let new_start = LogPos(SIZE);
    let done = store.opened.backend.execute(StoreRequest::DeleteSegments { new_start, queues: Vec::new() });
    assert!(matches!(done, StoreCompletion::SegmentsDeleted { result: Ok(_), .. }), "{done:?}");
    let after = files(&store.dir.0);
    assert!(after.len() < before && !after.is_empty());
    let retained: Vec<_> = store.at.iter().copied().filter(|at| *at >= new_start).collect();
    assert!(store.find("all", 100_000).positions.ends_with(&retained));
    // A full rebuild also covers only the retained messages.
    let store = store.reopen(true, |dir| fs::remove_dir_all(dir.join("index")).expect("removed"));
    assert_eq!(store.find("all", 100_000).positions, retained);
}

#[test]
fn corrupt_records_are_not_indexed() {
    let mut store = KeyedStore::new(100);
    stored(store.opened.backend.execute(StoreRequest::Flush)).expect("flushed");
    let bad = store.at[50];
    store = store.reopen(false, |_| ()); // Reopening the store writes a checkpoint that covers all records.
    // Flip a bit in one record's body. Its keys remain readable, so the indexer must verify the checksum to notice the
    // corruption and skip the record.
    store = store.reopen(false, |dir| {
        let path = dir.join("commitlog").join(segments::segment_name(0));
        let mut bytes = fs::read(&path).expect("readable");
        let body = bytes[bad.0 as usize..].windows(9).position(|w| w == [7; 9]).expect("a body");
        bytes[bad.0 as usize + body] ^= 1;
        fs::write(&path, bytes).expect("written");
        fs::remove_dir_all(dir.join("consumequeue")).expect("the log is scanned");
    });
    assert_eq!(store.opened.recovered.report.corrupt.len(), 1);
    assert!(store.find("k50", 10).positions.is_empty());
    for n in [49, 51] {
        let at = store.find(&format!("k{n}"), 10).positions;
        assert_eq!(at, [store.at[n]]);
        let len = (store.at[n + 1].0 - at[0].0) as usize;
        let ReadResult::Ready(slice) = store.opened.log.read(at[0], len) else { panic!("readable") };
        assert!(Record::parse(slice.as_ref()).is_ok());
    }
}

#[test]
fn file_name_is_local_time_of_first_message() {
    use crate::index::file_name;
    assert_eq!(file_name(Unix(0), 0), "19700101000000000");
    assert_eq!(file_name(Unix(951_782_400_001), 0), "20000229000000001");
    assert_eq!(file_name(Unix(1_700_000_000_123), 0), "20231114221320123");
    assert_eq!(file_name(Unix(1_700_000_000_123), 480), "20231115061320123");
    assert_eq!(file_name(Unix(1_704_067_199_999), 0), "20231231235959999");
    assert_eq!(file_name(Unix(i64::MIN), -480).len(), 17);
    assert_eq!(file_name(Unix(i64::MAX), 480), "99991231235959999");
}

#[test]
fn check_detects_corrupt_headers_slots_and_entries() {
    // This test covers guarantees STO-2 and STO-4.
    let mut store = KeyedStore::new(1000);
    store.index().expect("indexed");
    let names: Vec<String> = store.files().into_keys().collect();
    assert!(names.len() > 2);
    store = store.reopen(true, |dir| {
        let reported = || {
            crate::index::check(&OsFileSystem { read_only: true }, dir, options(SIZE).index.expect("index layout"))
                .expect("readable")
        };
        assert_eq!(reported(), Vec::<String>::new());
        for name in &names {
            let path = dir.join("index").join(name);
            let good = fs::read(&path).expect("readable");
            let slot = (40..).step_by(4).find(|at| good[*at..*at + 4] != [0; 4]).expect("a slot in use");
            for at in [39, slot + 3, 40 + 101 * 4 + 20 + 19] {
                let mut bad = good.clone();
                bad[at] ^= 1;
                fs::write(&path, bad).expect("corrupt file");
                let reported = reported();
                assert!(reported.len() == 1 && reported[0].contains(name), "byte {at} of {name}: {reported:?}");
            }
            fs::write(&path, &good[1..]).expect("corrupt file");
            assert_eq!(reported().len(), 1, "a byte is missing");
            fs::write(&path, good).expect("restore");
        }
        let path = dir.join("skylark/index");
        let mut state = fs::read(&path).expect("readable");
        state[20] ^= 1;
        fs::write(path, state).expect("corrupt file");
        assert!(reported()[0].contains("skylark/index: checksum mismatch"));
    });
    store.check();
}

#[test]
fn indexing_skips_segments_deleted_during_the_scan() {
    let store = KeyedStore::new(4000);
    let new_start = LogPos(2 * SIZE);
    assert!(store.log.end() > new_start);
    // Scan part of the first segment, then delete that segment. The scan must resume at the new start of the log.
    let position = scan_from(&store, store.at[1]);
    assert!(position > store.at[1] && position < LogPos(SIZE));
    store.opened.backend.0.log.delete_below(new_start).expect("delete segments");
    assert_eq!(scan_from(&store, position), new_start);
}

fn scan_from(store: &KeyedStore, at: LogPos) -> LogPos {
    crate::index::scan_keys(&store.opened.backend.0.log, at, at.plus(1), store.log.end(), &mut Vec::new())
        .expect("scan log")
}

#[test]
fn checkpoint_records_flush_time_of_full_index_files() {
    // The checkpoint's index time matters to the Java broker. After a crash, it deletes the index files that are newer
    // than this time, and reindexes only the end of the log.
    let reported = |dir: &Path| index_time(&fs::read(dir.join("checkpoint")).expect("a checkpoint"));
    let write_checkpoint = |store: &KeyedStore| {
        let bytes = store.opened.recovered.checkpoint.encode(&[]);
        let done = store.opened.backend.execute(StoreRequest::WriteTable { table: Table::Checkpoint, bytes });
        stored(done).expect("write checkpoint");
    };
    let mut store = KeyedStore::new(100);
    store.index().expect("indexed");
    write_checkpoint(&store);
    assert_eq!(reported(&store.dir.0), Unix(0), "the only file is not full");
    store.append(900);
    store.index().expect("indexed");
    write_checkpoint(&store);
    let ends: Vec<[u8; 8]> =
        files(&store.dir.0).values().map(|file| *file[8..].first_chunk().expect("header")).collect();
    let full = Unix(i64::from_be_bytes(ends[ends.len() - 2]));
    assert!(ends.len() > 2 && full > Unix(0) && ends[ends.len() - 1] > ends[ends.len() - 2]);
    assert_eq!(reported(&store.dir.0), full);
    let bytes = fs::read(store.dir.0.join("checkpoint")).expect("a checkpoint");
    assert!(matches!(Checkpoint::decode(&bytes), CheckpointFile::Valid(..)), "the checksum covers the index time");

    // The checkpoint records the time up to which the key index is flushed. That timestamp survives recovery, and is
    // available before any index file is opened.
    let store = store.reopen(false, |_| {});
    assert_eq!(reported(&store.dir.0), full);
    write_checkpoint(&store);
    assert_eq!(reported(&store.dir.0), full);
    // The file `skylark/index` records which index files are valid. Without it, recovery relies on the index timestamp
    // in the checkpoint, and deletes the index files that contain newer messages.
    let store = store.reopen(false, |dir| fs::remove_file(dir.join("skylark/index")).expect("removed"));
    store.opened.backend.0.index().delete_below(LogPos(0)).expect("recover index");
    assert_eq!(files(&store.dir.0).len(), ends.len() - 1);
    write_checkpoint(&store);
    assert_eq!(
        reported(&store.dir.0),
        Unix(i64::from_be_bytes(ends[ends.len() - 3])),
        "the newest file does not count as full"
    );
    // Corrupt the checkpoint's index timestamp so that it is later than the last message's store time. Recovery must
    // not trust that value.
    let store = store.reopen(false, |dir| {
        let mut bytes = fs::read(dir.join("checkpoint")).expect("a checkpoint");
        bytes[16] = 0x7F;
        fs::write(dir.join("checkpoint"), bytes).expect("corrupt file");
    });
    assert!(reported(&store.dir.0) <= Unix(store.opened.recovered.checkpoint.log_time_ms));
    store.index().expect("indexed");
    store.check();
    write_checkpoint(&store);
    assert_eq!(reported(&store.dir.0), full);
}
