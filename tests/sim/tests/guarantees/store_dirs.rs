//! Corrupts a valid store directory with mutations that are decoded from fuzzer input. The store must either refuse to
//! open with a descriptive error, or serve only valid records at their correct offsets (STO-2, STO-6, STO-7, SEC-14).
//! Shared by a test and a fuzz target.

use std::path::Path;
use std::sync::OnceLock;

use skylark_core::ids::{LoadId, LogPos, QueueOffset};
use skylark_core::record::{NewRecord, Record};
use skylark_core::time::Unix;
use skylark_file_store::fs::{File, FileSystem};
use skylark_file_store::{OpenedStore, Options, open};
use skylark_sim::disk::SimFs;
use skylark_store::consume_queue::CqUnit;
use skylark_store::{CacheMiss, ReadResult, SavedTables, Store, StoreCompletion, StoreRequest, Table};

const STORE: &str = "store";
const SEGMENT: u64 = 64 << 10;
const MESSAGES: u32 = 40;

/// The files that may be corrupted: those of the valid store, and some that other programs might create.
const NAMES: [&str; 20] = [
    "commitlog/00000000000000000000",
    "commitlog/00000000000000065536",
    "commitlog/00000000000000131072",
    "commitlog/00000000000000196608",
    "consumequeue/T/0/00000000000000000000",
    "consumequeue/T/1/00000000000000000000",
    "consumequeue/T/1/00000000000006000000",
    "consumequeue/U/x/00000000000000000000",
    "checkpoint",
    "checkpoint.bak",
    "abort",
    "config/topics.json",
    "config/topics.json.bak",
    "config/topics.json.crc",
    "config/consumerOffset.json",
    "config/delayOffset.json",
    "index/20261125012239975",
    "skylark/index",
    "timerwheel",
    "timerlog/00000000000000000000",
];

/// Returns the records and end-of-segment fillers in the log of the uncorrupted store, with their physical offsets.
fn records() -> Vec<(LogPos, Vec<u8>)> {
    let mut at = 0;
    let mut all = Vec::new();
    for number in 0..MESSAGES {
        let body = vec![number as u8; 3000 + number as usize];
        let record = NewRecord {
            topic: "T",
            queue_id: (number % 2) as i32,
            queue_offset: QueueOffset::from(number / 2),
            flag: 0,
            sys_flag: 0,
            born_at: Unix(1),
            born_host: ([192, 0, 2, 7], 1).into(),
            stored_at: Unix(1_700_000_000_000 + i64::from(number)),
            store_host: ([127, 0, 0, 1], 10911).into(),
            reconsume_times: 0,
            prepared_offset: 0,
            body: &body,
            properties: "KEYS\u{1}a b\u{2}TAGS\u{1}t\u{2}",
            extra: "",
            crc: true,
        };
        let size = record.size().expect("the record is within the size limits") as u64;
        if at % SEGMENT + size + 8 > SEGMENT {
            let rest = SEGMENT - at % SEGMENT;
            let filler = [(rest as u32).to_be_bytes(), 0xCBD4_3194_u32.to_be_bytes()].concat();
            all.push((LogPos(at), filler));
            at += rest;
        }
        let mut bytes = Vec::new();
        record.write(LogPos(at), &mut bytes);
        all.push((LogPos(at), bytes));
        at += size;
    }
    all
}

/// Returns a valid store with three segments that was opened once and closed cleanly.
fn valid_store() -> &'static SimFs {
    static VALID: OnceLock<SimFs> = OnceLock::new();
    VALID.get_or_init(|| {
        let disk = SimFs::new(1);
        for (at, bytes) in records() {
            let name = format!("{STORE}/commitlog/{:020}", at.0 / SEGMENT * SEGMENT);
            disk.create_dir(Path::new("store/commitlog")).expect("created");
            let file = disk.open(Path::new(&name), true).expect("created");
            file.set_len(SEGMENT).expect("grown");
            file.write_at(&bytes, at.0 % SEGMENT).expect("written");
        }
        let OpenedStore { backend: store, .. } =
            open(disk.clone(), Path::new(STORE), Options::default(), |_| {}).expect("the store opens");
        let topics = br#"{"dataVersion":{"counter":1,"stateVersion":0,"timestamp":1},"topicConfigTable":{}}"#;
        for _ in 0..2 {
            let completion = store.execute(StoreRequest::WriteTable { table: Table::Topics, bytes: topics.to_vec() });
            assert!(matches!(completion, StoreCompletion::Stored { result: Ok(_), .. }), "{completion:?}");
        }
        store.close().expect("closed");
        drop(store);
        disk.make_durable();
        disk
    })
}

/// Applies the mutations encoded in `bytes` to a copy of the valid store, then opens and reads the copy.
pub(crate) fn check_store_dir(bytes: &[u8]) {
    let disk = valid_store().snapshot();
    corrupt(&disk, bytes);
    let Some(first) = open_and_read(&disk) else { return };
    // Recovery must be idempotent.
    assert_eq!(open_and_read(&disk), Some(first), "a second recovery gave a different result");
}

/// Applies the mutations in `bytes`. Each consists of a file index, an action, a 3-byte offset, a length and data.
fn corrupt(disk: &SimFs, mut bytes: &[u8]) {
    while let Some((&[name, action, at0, at1, at2, len], rest)) = bytes.split_first_chunk::<6>() {
        let (data, rest) = rest.split_at(rest.len().min(usize::from(len)));
        bytes = rest;
        let path = Path::new(STORE).join(NAMES[usize::from(name) % NAMES.len()]);
        let at = u64::from(u32::from_be_bytes([0, at0, at1, at2]));
        if action % 8 == 0 {
            drop(disk.remove(&path));
            continue;
        }
        let create = action % 8 < 3;
        if create {
            drop(disk.create_dir(path.parent().expect("the path has a parent")));
        }
        let Ok(file) = disk.open(&path, create) else { continue };
        match action % 8 {
            1 => drop(file.set_len(at)),
            // Replace the contents of the file.
            2 => drop(file.set_len(0).and_then(|()| file.write_at(data, 0))),
            _ => {
                let end = file.size().unwrap_or(0).max(1);
                drop(file.write_at(data, at % end));
            }
        }
    }
}

/// Opens the store, reads the records in its queues, and closes it. Returns the queue bounds, or `None` if the store
/// refuses to open with a descriptive error.
fn open_and_read(disk: &SimFs) -> Option<Vec<(String, u32, u64, u64)>> {
    let OpenedStore { log, backend: store, recovered } =
        match open(disk.clone(), Path::new(STORE), Options::default(), |_| {}) {
            Ok(opened) => opened,
            Err(error) => {
                assert!(error.to_string().len() > 20, "{error}");
                return None;
            }
        };
    for table in [Table::Topics, Table::ConsumerOffsets] {
        let mut tables = SavedTables::default();
        let _ = store.table(table, |bytes| tables.read(table, bytes).is_ok());
    }
    let mut ends = Vec::new();
    let mut queues = recovered.queues;
    let topics: Vec<(String, u32)> = queues.topics().map(|(name, count)| (name.to_owned(), count)).collect();
    for (topic, count) in topics {
        let key = queues.intern(&topic);
        for queue_id in 0..count.min(64) {
            let bounds = queues.bounds(key, queue_id);
            ends.push((topic.clone(), queue_id, bounds.min, bounds.max));
            let mut units = Vec::new();
            let end = bounds.max.min(bounds.min + 100);
            while bounds.min + (units.len() as u64) < end {
                let from = bounds.min + units.len() as u64;
                let Err(miss) = queues.read(key, queue_id, from, (end - from) as usize, &mut units) else { continue };
                let CacheMiss::Units { from, .. } = miss else { panic!("unexpected cache miss in a queue: {miss:?}") };
                let StoreCompletion::Loaded { result: Ok(bytes), .. } =
                    store.execute(StoreRequest::Load { id: LoadId(1), miss })
                else {
                    break;
                };
                queues.on_page_loaded(&topic, queue_id, from, &bytes);
            }
            for (offset, unit) in (bounds.min..).zip(units) {
                // A `GAP` entry is a placeholder for a missing message. It is allowed only if recovery reported
                // corruption (STO-3).
                if unit == CqUnit::GAP {
                    assert!(
                        !recovered.report.corrupt.is_empty(),
                        "{topic} {queue_id}: offset {offset} is missing, but no corruption was reported"
                    );
                    continue;
                }
                check_entry(&log, &store, unit, &topic, queue_id, offset);
            }
        }
    }
    store.close().expect("the store closes");
    Some(ends)
}

/// Checks that a ConsumeQueue entry yields either no data or exactly the valid record for that queue offset.
fn check_entry<S: Store>(
    log: &S,
    store: &skylark_file_store::FileStore<SimFs>,
    unit: CqUnit,
    topic: &str,
    queue_id: u32,
    offset: u64,
) {
    let len = unit.size as usize;
    let mut read = log.read(unit.at, len);
    if matches!(read, ReadResult::Missing(_)) {
        store.execute(StoreRequest::Load { id: LoadId(2), miss: CacheMiss::Log { at: unit.at, len } });
        read = log.read(unit.at, len);
    }
    let ReadResult::Ready(slice) = read else { return };
    let (record, rest) = Record::parse(slice.as_ref()).expect("the served bytes are a valid record");
    assert!(rest.is_empty(), "more than one record was served");
    assert_eq!((record.topic, record.queue_id as u32, record.queue_offset as u64), (topic, queue_id, offset));
    assert_eq!(record.position, unit.at);
}
