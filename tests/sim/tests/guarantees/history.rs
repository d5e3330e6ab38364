//! A short store workload that mimics a broker: 200 operations over three 64 KiB segments, with queues, an index,
//! tables and checkpoints. Also provides the checks for a store that was recovered after a fault.

use std::path::Path;

use skylark_core::ids::{LoadId, LogPos};
use skylark_core::record::NewRecord;
use skylark_core::time::Unix;
use skylark_file_store::{self as store, FileStore, LogReader, OpenError, OpenedStore, Options};
use skylark_sim::disk::SimFs;
use skylark_store::checkpoint::Checkpoint;
use skylark_store::commit_log::CommitLog;
use skylark_store::consume_queue::{ConsumeQueues, CqUnit};
use skylark_store::index::{IndexLayout, IndexResult};
use skylark_store::light::LightWrite;
use skylark_store::{CacheMiss, Capacity, ReadResult, Store, StoreCompletion, StoreError, StoreRequest, Table};

pub const SEGMENT: u64 = 64 << 10;
pub const STORE: &str = "store";
pub const QUEUES: u32 = 3;
pub const TIME: i64 = 1_700_000_000_000;

/// A message that the workload appended.
pub struct Sent {
    pub at: LogPos,
    pub bytes: Vec<u8>,
    pub queue_id: u32,
    pub offset: u64,
    pub key: String,
}

/// The contents that the store is expected to have.
#[derive(Default)]
pub struct Expected {
    pub sent: Vec<Sent>,
    pub flushed: LogPos,
    /// Every version of the topic table that was written. The last write may not have completed.
    pub tables: Vec<Vec<u8>>,
}

pub fn open(disk: &SimFs) -> Result<OpenedStore<SimFs>, OpenError> {
    let index = Some(IndexLayout { slots: 97, entries: 120 });
    let options = Options { segment_size: Some(SEGMENT), index, ..Options::default() };
    store::open(disk.clone(), Path::new(STORE), options, |_| ())
}

fn write_result(completion: StoreCompletion) -> Result<Option<Vec<u8>>, StoreError> {
    match completion {
        StoreCompletion::Stored { result, .. } => result,
        other => panic!("not a write completion: {other:?}"),
    }
}

fn load(backend: &FileStore<SimFs>, miss: CacheMiss) -> Result<Vec<u8>, StoreError> {
    match backend.execute(StoreRequest::Load { id: LoadId(1), miss }) {
        StoreCompletion::Loaded { result, .. } => result,
        other => panic!("not a load completion: {other:?}"),
    }
}

/// Writes to a store as a broker does, and tracks the expected contents.
pub struct StoreWriter {
    pub expected: Expected,
    log: CommitLog,
    queues: ConsumeQueues,
    store: LogReader<SimFs>,
    backend: FileStore<SimFs>,
}

const APPEND_FAILED: StoreError = StoreError::Full;

impl StoreWriter {
    pub fn new(opened_store: OpenedStore<SimFs>, expected: Expected) -> Self {
        let OpenedStore { log: store, backend, recovered } = opened_store;
        let log = CommitLog::new(recovered.segment, recovered.end);
        Self { expected, log, queues: recovered.queues, store, backend }
    }

    pub fn append(&mut self, body: usize) -> Result<(), StoreError> {
        let n = self.expected.sent.len();
        let queue_id = n as u32 % QUEUES;
        let key = format!("key-{n}");
        let topic = self.queues.intern("T");
        let offset = self.queues.next_offset(topic, queue_id);
        let properties = format!("TAGS\u{1}t\u{2}KEYS\u{1}{key}\u{2}");
        let body = [b'a' + (n % 26) as u8].repeat(body);
        let host = ([127, 0, 0, 1], 10911).into();
        let record = |at: LogPos, out: &mut Vec<u8>| {
            let time = Unix(TIME + n as i64);
            let record = NewRecord {
                topic: "T",
                queue_id: queue_id as i32,
                queue_offset: offset,
                flag: 0,
                sys_flag: 0,
                born_at: time,
                born_host: host,
                stored_at: time,
                store_host: host,
                reconsume_times: 0,
                prepared_offset: 0,
                body: &body,
                properties: &properties,
                extra: "",
                crc: true,
            };
            record.write(at, out);
        };
        let mut bytes = Vec::new();
        record(LogPos(0), &mut bytes);
        let len = bytes.len();
        let at = loop {
            match self.log.append(len, |end| self.store.capacity(end), record) {
                Ok(at) => break at,
                Err(Capacity::Preallocating) => {
                    let preallocate_end = self.log.end().plus(2 * len as u64 + 16);
                    write_result(self.backend.execute(StoreRequest::Preallocate {
                        from: LogPos(0),
                        end: preallocate_end,
                        spare: 0,
                    }))?;
                }
                Err(_) => return Err(APPEND_FAILED),
            }
        };
        bytes.clear();
        record(at, &mut bytes);
        self.queues.assign(topic, queue_id, 1);
        self.queues.push(topic, queue_id, offset, CqUnit { at, size: len as u32, tags: i64::from(b't') });
        self.expected.sent.push(Sent { at, bytes, queue_id, offset, key });
        Ok(())
    }

    pub fn write(&mut self) -> Result<(), StoreError> {
        while let Some(write) = self.log.poll_write() {
            let StoreRequest::Write { at, .. } = write else { unreachable!("poll_write returns only writes") };
            let buffer = write_result(self.backend.execute(write))?;
            self.log.handle_written(at, buffer);
        }
        Ok(())
    }

    pub fn flush(&mut self) -> Result<(), StoreError> {
        if let Some(flush) = self.log.poll_flush() {
            write_result(self.backend.execute(flush))?;
            self.expected.flushed = self.log.handle_flushed().expect("a flush is in progress");
        }
        Ok(())
    }

    pub fn save_queues(&mut self, flush: bool) -> Result<(), StoreError> {
        let runs = self.queues.poll_save();
        write_result(self.backend.execute(StoreRequest::WriteUnits { runs, light: LightWrite::default(), flush }))?;
        self.queues.on_saved();
        Ok(())
    }

    pub fn checkpoint(&mut self) -> Result<(), StoreError> {
        self.write()?;
        self.flush()?;
        self.save_queues(true)?;
        let end = self.log.end();
        let time = TIME + self.expected.sent.len() as i64 - 1;
        let digest = self.queues.digest();
        let checkpoint = Checkpoint {
            log_time_ms: time,
            queues_time_ms: time,
            flushed: end,
            queues: end,
            digest,
            ..Checkpoint::default()
        };
        let bytes = checkpoint.encode(&[]);
        write_result(self.backend.execute(StoreRequest::WriteTable { table: Table::Checkpoint, bytes }))?;
        write_result(self.backend.execute(StoreRequest::Index { end, pending: None })).map(|_| ())
    }

    pub fn write_table(&mut self) -> Result<(), StoreError> {
        let bytes = format!("{{\"n\":{},\"fill\":\"{}\"}}", self.expected.tables.len(), "x".repeat(700)).into_bytes();
        self.expected.tables.push(bytes.clone());
        write_result(self.backend.execute(StoreRequest::WriteTable { table: Table::Topics, bytes })).map(|_| ())
    }

    /// Runs the workload. Stops at the first error.
    pub fn run_workload(&mut self) -> Result<(), StoreError> {
        for n in 0..200_u64 {
            // A deterministic pseudorandom order of operations.
            match n.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 60 {
                0..7 => self.append(900 + (n * 37 % 1300) as usize)?,
                7..11 => self.write()?,
                11..13 => self.flush()?,
                13 => self.save_queues(n % 2 == 0)?,
                14 => self.write_table()?,
                _ => self.checkpoint()?,
            }
            // Append enough data to reach the third segment.
            if n % 2 == 0 {
                self.append(1100)?;
            }
        }
        Ok(())
    }

    /// Writes a checkpoint and closes the store cleanly.
    pub fn close(mut self) -> Expected {
        self.checkpoint().expect("no fault is injected");
        self.backend.close().expect("no fault is injected");
        self.expected
    }
}

/// The result of reading back a recovered store.
pub struct ReadBack {
    pub end: LogPos,
    /// Indexes into `Expected::sent` of the messages that could not be read, although they are before the end of the
    /// log.
    pub missing: Vec<usize>,
}

/// Reads every `step`th message through its queue, as a consumer does. Panics if a message differs from what was
/// appended.
pub fn read_all(opened_store: &OpenedStore<SimFs>, expected: &Expected, step: usize) -> ReadBack {
    let end = opened_store.recovered.end;
    let queues = &opened_store.recovered.queues;
    let retained = expected.sent.iter().filter(|sent| sent.at < end).count();
    for queue_id in 0..QUEUES {
        let max = queues.topic_key("T").map_or(0, |topic| queues.bounds(topic, queue_id).max);
        let sent = expected.sent[..retained].iter().filter(|sent| sent.queue_id == queue_id).count() as u64;
        assert_eq!(max, sent, "queue {queue_id} must contain exactly the messages below the end of the log");
    }
    let mut pages = std::collections::BTreeMap::new();
    let mut missing = Vec::new();
    for (n, sent) in expected.sent[..retained].iter().enumerate().step_by(step) {
        let topic = queues.topic_key("T").expect("the topic has messages");
        let mut units = Vec::new();
        if let Err(CacheMiss::Units { topic, queue_id, from, count, checksum }) =
            queues.read(topic, sent.queue_id, sent.offset, 1, &mut units)
        {
            let page = pages.entry((queue_id, from)).or_insert_with(|| {
                load(&opened_store.backend, CacheMiss::Units { topic, queue_id, from, count, checksum })
                    .expect("the ConsumeQueue page loads")
            });
            let unit = &page[(sent.offset - from) as usize * 20..];
            units.extend(unit.first_chunk().and_then(CqUnit::decode));
        }
        let served = units.first().and_then(|unit| {
            let len = unit.size as usize;
            for _ in 0..2 {
                match opened_store.log.read(unit.at, len) {
                    ReadResult::Ready(slice) => return Some(slice.as_ref().to_vec()),
                    ReadResult::Missing(miss) => _ = load(&opened_store.backend, miss).expect("the log range loads"),
                    ReadResult::Corrupt | ReadResult::Trimmed => return None,
                }
            }
            panic!("cache miss after a successful load");
        });
        match served {
            Some(bytes) => assert!(bytes == sent.bytes, "message {n} differs from what was appended"),
            None => missing.push(n),
        }
    }
    ReadBack { end, missing }
}

/// Returns whether an index query by key finds the message.
pub fn found_by_key(opened_store: &OpenedStore<SimFs>, sent: &Sent) -> bool {
    let topic = "T".into();
    let key = sent.key.clone();
    let log_end = opened_store.recovered.end;
    let miss = CacheMiss::Index {
        topic,
        key,
        start: Unix(TIME - 5000),
        end: Unix(TIME + 60_000),
        max: 64,
        catch_up_to: log_end,
    };
    IndexResult::decode(&load(&opened_store.backend, miss).expect("the index query succeeds"))
        .positions
        .contains(&sent.at)
}

/// Checks that the stored topic table is one of the written versions, and no older than version `from`.
pub fn check_table(opened_store: &OpenedStore<SimFs>, expected: &Expected, from: usize) {
    let mut found = None;
    let capture = |bytes: &[u8]| {
        found = Some(bytes.to_vec());
        true
    };
    opened_store.backend.table(Table::Topics, capture).expect("readable");
    let allowed = &expected.tables[from.min(expected.tables.len())..];
    match found {
        Some(bytes) => assert!(allowed.contains(&bytes), "the table is stale or was never written"),
        None => assert!(from == 0, "a written table is missing"),
    }
}
