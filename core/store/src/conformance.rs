//! A conformance suite that every storage backend runs in its own tests; see [`check`].
//!
//! The suite drives a backend as the broker does, only through [`StoreRequest`] and the [`Store`] trait, and panics at
//! the first failure. It does not cover crashes, because crash behavior differs between backends.

mod light;

use core::net::SocketAddr;

use skylark_core::ids::{LoadId, LogPos};
use skylark_core::prelude::*;
use skylark_core::record::{FILLER_MAGIC, NewRecord, Record, properties};
use skylark_core::time::Unix;

use super::checkpoint::Checkpoint;
use super::commit_log::CommitLog;
use super::consume_queue::{ConsumeQueues, CqUnit, UNIT};
use super::index::IndexResult;
use super::recovery::RecoveredStore;
use super::{CacheMiss, Capacity, ReadResult, Store, StoreCompletion, StoreError, StoreRequest, Table, UnitRun};
use crate::light::LightWrite;

/// Size of a log segment in this suite, in bytes.
pub const SEGMENT: u64 = 1 << 20;

/// A storage backend under test.
pub trait Backend {
    /// The backend's [`Store`] implementation, through which a broker reads the log and checks capacity.
    type Store: Store;

    /// Executes a request synchronously.
    fn execute(&mut self, request: StoreRequest) -> StoreCompletion;

    fn store(&self) -> &Self::Store;

    /// Returns a table's content as a restarted process would read it.
    fn table(&self, table: Table) -> Option<Vec<u8>>;

    /// Shuts the store down cleanly and opens it again. Returns `None` if the backend is not persistent.
    fn reopen(&mut self) -> Option<RecoveredStore>;
}

/// Runs the whole suite. `new_backend` creates an empty backend with the given log capacity in bytes.
pub fn check<M: Backend>(mut new_backend: impl FnMut(u64) -> M) {
    appended_records_are_readable(&mut new_backend(64 << 20));
    full_store_rejects_appends_without_changes(&mut new_backend(4 * SEGMENT));
    queue_entries_round_trip(&mut new_backend(SEGMENT));
    light::index_bytes_round_trip(&mut new_backend(SEGMENT));
    light::seeks_find_old_entries(&mut new_backend(SEGMENT));
    tables_are_replaced(&mut new_backend(SEGMENT));
    index_finds_messages_by_key(&mut new_backend(64 << 20));
    reopen_preserves_all_data(&mut new_backend(64 << 20));
    truncated_records_are_replaced_by_new_appends(&mut new_backend(64 << 20));
    delete_segments_removes_only_older_data(&mut new_backend(64 << 20));
}

/// A deterministic pseudo-random number generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: usize) -> usize {
        self.0 += 1;
        (self.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 33) as usize % limit
    }
}

/// Executes a request and checks that the completion identifies it.
fn execute(backend: &mut impl Backend, request: StoreRequest) -> Result<Option<Vec<u8>>, StoreError> {
    let expected = request.kind().expect("the request must have a kind");
    match backend.execute(request) {
        StoreCompletion::Stored { kind, result } => {
            assert_eq!(kind, expected, "the completion must identify its request");
            result
        }
        other => panic!("expected a Stored completion, got {other:?}"),
    }
}

fn load(backend: &mut impl Backend, miss: CacheMiss) -> Vec<u8> {
    match backend.execute(StoreRequest::Load { id: LoadId(77), miss }) {
        StoreCompletion::Loaded { id: LoadId(77), result } => result.expect("the load succeeds"),
        other => panic!("expected a Loaded completion, got {other:?}"),
    }
}

/// A commit log and ConsumeQueues that write to a backend, as in the broker.
struct TestLog {
    log: CommitLog,
    queues: ConsumeQueues,
    rng: Rng,
    records: Vec<(LogPos, Vec<u8>)>,
}

impl TestLog {
    fn new() -> Self {
        let log = CommitLog::new(SEGMENT, LogPos(0));
        let queues = ConsumeQueues::new(true);
        Self { log, queues, rng: Rng(1), records: Vec::new() }
    }

    fn append(&mut self, backend: &mut impl Backend, queue_id: u32, body: usize) -> Result<LogPos, Capacity> {
        let topic = self.queues.intern("Conformance");
        let offset = self.queues.next_offset(topic, queue_id);
        let mut encoded = Vec::new();
        for _ in 0..100 {
            let result = self.log.append(
                record(LogPos(0), "Conformance", queue_id, offset, body).len(),
                |end| backend.store().capacity(end),
                |at, out| {
                    encoded = record(at, "Conformance", queue_id, offset, body);
                    out.extend_from_slice(&encoded);
                },
            );
            match result {
                Err(Capacity::Preallocating) => {
                    let target = self.log.end().plus(body as u64 + 1000);
                    _ = execute(backend, StoreRequest::Preallocate { from: LogPos(0), end: target, spare: 0 });
                    let target = LogPos(target.0.next_multiple_of(SEGMENT) + body as u64 + 1000);
                    _ = execute(backend, StoreRequest::Preallocate { from: LogPos(0), end: target, spare: 0 });
                }
                Err(capacity) => return Err(capacity),
                Ok(at) => {
                    self.queues.assign(topic, queue_id, 1);
                    let size = encoded.len() as u32;
                    self.queues.push(topic, queue_id, offset, CqUnit { at, size, tags: 0 });
                    self.records.push((at, encoded));
                    return Ok(at);
                }
            }
        }
        panic!("the backend still reports Preallocating after preallocation");
    }

    /// Executes all pending writes in random order.
    fn write(&mut self, backend: &mut impl Backend) {
        let mut pending = Vec::new();
        while let Some(write) = self.log.poll_write() {
            pending.push(write);
        }
        while !pending.is_empty() {
            let write = pending.swap_remove(self.rng.below(pending.len()));
            let StoreRequest::Write { at, .. } = write else { panic!("expected a write, got {write:?}") };
            let buffer = execute(backend, write).expect("write log");
            self.log.handle_written(at, buffer);
        }
        assert_eq!(self.log.written(), self.log.end());
    }

    fn flush(&mut self, backend: &mut impl Backend) {
        if let Some(flush) = self.log.poll_flush() {
            execute(backend, flush).expect("the flush succeeds");
            assert_eq!(self.log.handle_flushed(), Some(self.log.end()));
        }
    }

    fn save(&mut self, backend: &mut impl Backend) {
        let runs = self.queues.poll_save();
        execute(backend, StoreRequest::WriteUnits { runs, light: LightWrite::default(), flush: true })
            .expect("write queue entries");
        self.queues.on_saved();
    }

    /// Returns the checkpoint for a fully flushed and saved store.
    fn checkpoint(&self) -> Checkpoint {
        let end = self.log.end();
        let digest = self.queues.digest();
        Checkpoint { flushed: end, queues: end, digest, ..Checkpoint::default() }
    }

    fn read_all(&self, backend: &mut impl Backend) {
        for (at, bytes) in &self.records {
            let slice = match backend.store().read(*at, bytes.len()) {
                ReadResult::Missing(miss) => {
                    load(backend, miss);
                    backend.store().read(*at, bytes.len())
                }
                other => other,
            };
            match slice {
                ReadResult::Ready(slice) => {
                    assert!(slice.as_ref() == bytes, "the record at {at:?} differs from what was written");
                }
                ReadResult::Missing(_) => panic!("the record at {at:?} is missing although it was loaded"),
                ReadResult::Corrupt | ReadResult::Trimmed => panic!("the record at {at:?} cannot be read"),
            }
        }
    }
}

fn appended_records_are_readable(backend: &mut impl Backend) {
    let mut writer = TestLog::new();
    for round in 0..12 {
        for n in 0..40 {
            let body = if n == 7 { 300_000 } else { writer.rng.below(3000) };
            writer.append(backend, round % 3, body).expect("append");
            if n % 5 == 0 {
                writer.write(backend);
            }
        }
        writer.write(backend);
        writer.flush(backend);
        writer.read_all(backend);
    }
    let segments = writer.log.end().0 / SEGMENT;
    assert!(segments >= 3, "the suite must cross segments");
    for segment in 1..=segments {
        let last = writer.records.iter().rev().find(|(at, _)| at.0 < segment * SEGMENT).expect("a record");
        let end = last.0.plus(last.1.len() as u64);
        let ReadResult::Ready(filler) = backend.store().read(end, 8) else {
            panic!("the segment's filler must be readable")
        };
        assert_eq!(filler.as_ref()[..4], ((segment * SEGMENT - end.0) as u32).to_be_bytes());
        assert_eq!(filler.as_ref()[4..], FILLER_MAGIC.to_be_bytes());
    }
}

fn full_store_rejects_appends_without_changes(backend: &mut impl Backend) {
    // Upholds guarantee STO-1.
    let mut writer = TestLog::new();
    let capacity = loop {
        match writer.append(backend, 0, 100_000) {
            Ok(at) => assert!(at.0 < 6 * SEGMENT, "the backend never reported that it is full"),
            Err(capacity) => break capacity,
        }
        writer.write(backend);
    };
    assert_eq!(capacity, Capacity::Full);
    let end = writer.log.end();
    assert!(end.0 > 2 * SEGMENT, "the backend reported full too early, at {end:?}");
    assert_eq!(writer.append(backend, 0, 200_000), Err(Capacity::Full));
    assert_eq!((writer.log.end(), writer.log.written()), (end, end));
    writer.flush(backend);
    writer.read_all(backend);
}

fn queue_entries_round_trip(backend: &mut impl Backend) {
    let entries = |topic: &str, queue_id, from, count: u64| {
        let unit = |n| CqUnit { at: LogPos(n * 7), size: 91, tags: n as i64 }.encode();
        UnitRun {
            topic: topic.into(),
            queue_id,
            from,
            bytes: (from..from + count).flat_map(unit).collect(),
            checksums: vec![],
        }
    };
    let miss = |topic: &str, queue_id, from, count| CacheMiss::Units {
        topic: topic.into(),
        queue_id,
        from,
        count,
        checksum: None,
    };
    // An Apache ConsumeQueue file holds 300,000 entries, so the second range spans two files.
    let runs = vec![entries("A", 0, 0, 10), entries("A", 1, 299_990, 20), entries("%RETRY%g", 0, 5, 5)];
    execute(backend, StoreRequest::WriteUnits { runs, light: LightWrite::default(), flush: false })
        .expect("write queue entries");
    let runs = vec![entries("A", 0, 10, 10)];
    execute(backend, StoreRequest::WriteUnits { runs, light: LightWrite::default(), flush: true })
        .expect("write queue entries");
    assert_eq!(load(backend, miss("A", 0, 0, 20)), entries("A", 0, 0, 20).bytes);
    assert_eq!(load(backend, miss("A", 0, 3, 2)), entries("A", 0, 3, 2).bytes);
    assert_eq!(load(backend, miss("A", 1, 299_990, 20)), entries("A", 1, 299_990, 20).bytes);
    let zeros_first = [vec![0; 5 * UNIT], entries("%RETRY%g", 0, 5, 5).bytes].concat();
    assert_eq!(load(backend, miss("%RETRY%g", 0, 0, 10)), zeros_first, "unwritten entries must read as zeros");
    assert_eq!(load(backend, miss("Unknown", 0, 0, 2)), vec![0; 2 * UNIT]);
}

fn tables_are_replaced(backend: &mut impl Backend) {
    let tables = [Table::Topics, Table::ConsumerOffsets, Table::SubscriptionGroups];
    for length in [40_000, 10, 500] {
        for table in tables {
            let bytes = format!("{{\"{table:?}\":\"{}\"}}", "x".repeat(length)).into_bytes();
            execute(backend, StoreRequest::WriteTable { table, bytes: bytes.clone() }).expect("write table");
            assert_eq!(backend.table(table), Some(bytes));
        }
    }
}

fn reopen_preserves_all_data(backend: &mut impl Backend) {
    let mut writer = TestLog::new();
    for n in 0..2000 {
        writer.append(backend, n % 5, 2000).expect("append");
    }
    writer.write(backend);
    writer.flush(backend);
    writer.save(backend);
    let checkpoint = writer.checkpoint();
    execute(backend, StoreRequest::WriteTable { table: Table::Checkpoint, bytes: checkpoint.encode(&[]) })
        .expect("write checkpoint");
    execute(backend, StoreRequest::WriteTable { table: Table::Topics, bytes: b"{}".to_vec() }).expect("write table");
    let ends = |queues: &ConsumeQueues| -> Vec<(String, u64, u64)> {
        queues
            .topics()
            .flat_map(|(name, count)| (0..count).map(move |id| (name, id)))
            .filter_map(|(name, id)| {
                let bounds = queues.bounds(queues.topic_key(name)?, id);
                Some((format!("{name}-{id}"), bounds.min, bounds.max))
            })
            .collect()
    };
    for _ in 0..2 {
        let Some(recovered) = backend.reopen() else { return };
        assert_eq!(
            (recovered.end, recovered.report.messages),
            (writer.log.end(), 0),
            "a clean restart must not rescan the log"
        );
        assert_eq!(ends(&recovered.queues), ends(&writer.queues));
        assert_eq!(backend.table(Table::Topics).as_deref(), Some(&b"{}"[..]));
        writer.read_all(backend);
    }
    // After the restart, new records are appended where the log ended before.
    writer.log = CommitLog::new(SEGMENT, writer.log.end());
    for n in 0..100 {
        writer.append(backend, n % 5, 2000).expect("append");
    }
    writer.write(backend);
    writer.flush(backend);
    let Some(recovered) = backend.reopen() else { return };
    assert_eq!((recovered.end, recovered.report.messages), (writer.log.end(), 100));
    assert_eq!(ends(&recovered.queues), ends(&writer.queues));
    writer.read_all(backend);
}

fn truncated_records_are_replaced_by_new_appends(backend: &mut impl Backend) {
    let mut writer = TestLog::new();
    for n in 0..1000 {
        writer.append(backend, n % 5, 2000).expect("append");
    }
    writer.write(backend);
    writer.flush(backend);
    // Truncate within one segment, then across several.
    for retained in [990, 100] {
        let from = writer.log.end();
        let (to, deleted) = writer.records[retained].clone();
        execute(backend, StoreRequest::Truncate { from, to }).expect("truncate log");
        assert!(
            !matches!(backend.store().read(to, deleted.len()), ReadResult::Ready(slice) if slice.as_ref() == deleted)
        );
        writer.log = CommitLog::new(SEGMENT, to);
        writer.records.truncate(retained);
        for _ in 0..3 {
            writer.append(backend, 7, 300).expect("append");
            writer.write(backend);
        }
        writer.flush(backend);
        writer.read_all(backend);
    }
    let Some(recovered) = backend.reopen() else { return };
    assert_eq!((recovered.end, recovered.report.corrupt), (writer.log.end(), vec![]));
    writer.read_all(backend);
}

fn delete_segments_removes_only_older_data(backend: &mut impl Backend) {
    // Upholds guarantee DUR-8.
    let mut writer = TestLog::new();
    for n in 0..3000 {
        writer.append(backend, n % 5, 2000).expect("append");
    }
    writer.append(backend, 5, 2000).expect("append");
    writer.write(backend);
    writer.flush(backend);
    writer.save(backend);
    let StoreCompletion::Measured { id: LoadId(9), usage } =
        backend.execute(StoreRequest::MeasureUsage { id: LoadId(9) })
    else {
        panic!("expected a Measured completion")
    };
    let space = usage.log.expect("the size of the disk is known");
    assert!(space.free <= space.total && usage.queues.is_some(), "{usage:?}");
    assert!(usage.modified.iter().all(|(at, _)| at.0 % SEGMENT == 0), "{usage:?}");
    let first = writer.records.first().map(|(at, bytes)| backend.store().read(*at, bytes.len()));
    let Some(ReadResult::Ready(slice)) = first else { panic!("a record that was just written must be readable") };
    for segments in [2, 4] {
        let new_start = LogPos(segments * SEGMENT);
        let (names, queues) = writer.queues.plan_trim(new_start);
        // Repeat the request, as a retry after a crash would.
        for _ in 0..2 {
            let StoreCompletion::SegmentsDeleted { result } =
                backend.execute(StoreRequest::DeleteSegments { new_start, queues: queues.clone() })
            else {
                panic!("expected a SegmentsDeleted completion")
            };
            for ((topic, queue_id), min) in names.iter().zip(result.expect("delete segments")) {
                writer.queues.trim(*topic, *queue_id, min);
            }
        }
        let (deleted, retained): (Vec<_>, Vec<_>) = writer.records.drain(..).partition(|(at, _)| *at < new_start);
        for (at, bytes) in &deleted {
            assert!(
                matches!(backend.store().read(*at, bytes.len()), ReadResult::Trimmed),
                "{at:?} is below {new_start:?}"
            );
        }
        writer.records = retained;
        writer.read_all(backend);
        let topic = writer.queues.intern("Conformance");
        let retained: u64 =
            (0..6).map(|id| writer.queues.bounds(topic, id)).map(|bounds| bounds.max - bounds.min).sum();
        assert_eq!(retained, writer.records.len() as u64);
    }
    assert_eq!(
        slice.as_ref()[..4],
        (slice.as_ref().len() as u32).to_be_bytes(),
        "a log slice must outlive its deleted segment"
    );
    let topic = writer.queues.intern("Conformance");
    let before: Vec<_> = (0..6).map(|id| writer.queues.bounds(topic, id)).collect();
    let checkpoint = writer.checkpoint();
    execute(backend, StoreRequest::WriteTable { table: Table::Checkpoint, bytes: checkpoint.encode(&[]) })
        .expect("write checkpoint");
    let Some(recovered) = backend.reopen() else { return };
    let topic = recovered.queues.topic_key("Conformance").expect("the topic");
    let after: Vec<_> = (0..6).map(|id| recovered.queues.bounds(topic, id)).collect();
    assert_eq!((recovered.first, recovered.report.messages, after), (LogPos(4 * SEGMENT), 0, before));
    writer.read_all(backend);
}

/// Returns the log positions of the messages with `key`, and asserts that the index has reached `log_end`.
fn lookup(backend: &mut impl Backend, key: &str, log_end: LogPos) -> Vec<LogPos> {
    let start = Unix(0);
    let end = Unix(i64::MAX);
    let miss =
        CacheMiss::Index { topic: "Conformance".into(), key: key.into(), start, end, max: 10, catch_up_to: log_end };
    let result = IndexResult::decode(&load(backend, miss));
    assert_eq!(result.indexed_end, log_end);
    result.positions
}

fn index_finds_messages_by_key(backend: &mut impl Backend) {
    // STO-4: lookups also work after a restart, including for messages appended after the restart.
    let mut writer = TestLog::new();
    for round in 0..3 {
        for n in 0..300 {
            let body = writer.rng.below(9000);
            writer.append(backend, n % 3, body).expect("append");
        }
        writer.write(backend);
        writer.flush(backend);
        let mut indexed = LogPos(0);
        // Skip indexing in the last round (`round == 2`), to test that a lookup by key indexes the new messages on
        // demand.
        while round < 2 && indexed < writer.log.end() {
            let log_end = writer.log.end();
            let result = execute(backend, StoreRequest::Index { end: log_end, pending: None }).expect("update index");
            let reached =
                result.and_then(|at| at.first_chunk().map(|at| LogPos(u64::from_be_bytes(*at)))).unwrap_or(log_end);
            assert!(reached > indexed && reached <= log_end, "each index request must make progress");
            indexed = reached;
        }
        for (at, bytes) in writer.records.iter().step_by(7) {
            let (record, _) = Record::parse(bytes).expect("a record");
            let key = format!("k{}-{}", record.queue_id, record.queue_offset);
            assert_eq!(lookup(backend, &key, writer.log.end()), [*at], "{key}");
        }
        assert_eq!(lookup(backend, "k9-9", writer.log.end()), []);
        let last = writer.records.iter().rev().take(10).map(|(at, _)| *at).collect::<Vec<_>>();
        assert!(
            lookup(backend, "all", writer.log.end()).iter().rev().eq(&last),
            "the newest matches, in ascending order"
        );
        backend.reopen();
    }
}

fn record(at: LogPos, topic: &str, queue_id: u32, offset: u64, len: usize) -> Vec<u8> {
    let body: Vec<u8> = (0..len).map(|n| (n as u64 ^ at.0 ^ offset) as u8).collect();
    keyed(at, topic, queue_id as i32, offset, &format!("k{queue_id}-{offset} all"), &body)
}

/// Returns an encoded record with tag `t`, as the broker would write it.
pub fn sample(at: LogPos, topic: &str, queue_id: i32, queue_offset: u64, body: &[u8]) -> Vec<u8> {
    keyed(at, topic, queue_id, queue_offset, "", body)
}

/// Like [`sample`], with `keys` as the `KEYS` property.
pub fn keyed(at: LogPos, topic: &str, queue_id: i32, queue_offset: u64, keys: &str, body: &[u8]) -> Vec<u8> {
    let host = SocketAddr::from(([127, 0, 0, 1], 10911));
    let time = Unix(1_700_000_000_000 + at.0 as i64);
    let mut out = Vec::new();
    let new_record = NewRecord {
        topic,
        queue_id,
        queue_offset,
        flag: 0,
        sys_flag: 0,
        born_at: time,
        born_host: host,
        stored_at: time,
        store_host: host,
        reconsume_times: 0,
        prepared_offset: 0,
        body,
        properties: &properties::encode([("TAGS", "t"), ("KEYS", keys)]),
        extra: "",
        crc: true,
    };
    new_record.write(at, &mut out);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryStore;

    impl Backend for MemoryStore {
        type Store = Self;

        fn execute(&mut self, request: StoreRequest) -> StoreCompletion {
            Self::execute(self, request)
        }

        fn store(&self) -> &Self {
            self
        }

        fn table(&self, table: Table) -> Option<Vec<u8>> {
            Self::table(self, table).map(<[u8]>::to_vec)
        }

        fn reopen(&mut self) -> Option<RecoveredStore> {
            None
        }
    }

    #[test]
    fn memory_conforms() {
        check(MemoryStore::new);
    }
}
