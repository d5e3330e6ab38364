//! Tests of light queues on real files, through the broker's log.

use std::fs;
use std::path::PathBuf;

use skylark_broker::log::Log;
use skylark_core::config::BrokerConfig;
use skylark_core::record::properties::{self, SystemProperties};
use skylark_core::record::{NewRecord, Record};
use skylark_core::time::Now;

use super::super::archive::{export, export_online, import};
use super::super::verify::verify;
use super::*;

const A: &str = "%LMQ%$T$a";
const OLD: &str = "%LMQ%old";

/// A log whose storage requests run synchronously. Dropping it is like killing the process.
struct Broker {
    log: Log<LogReader<Faulty>, ()>,
    backend: FileStore<Faulty>,
    config: BrokerConfig,
    now: Now,
    rebuilt: bool,
}

impl Broker {
    fn open(dir: &Path) -> Self {
        let OpenedStore { log, backend, recovered } = open_with(dir, SIZE);
        let config = BrokerConfig { flush: skylark_core::config::FlushMode::Async, ..BrokerConfig::default() };
        let now = Now::default();
        let rebuilt = recovered.report.rebuilt;
        Self { log: Log::new(&config, log, recovered, now), backend, config, now, rebuilt }
    }

    /// Executes the due requests, and returns their kinds.
    fn run(&mut self) -> Vec<StoreRequestKind> {
        let mut kinds = Vec::new();
        while let Some(request) = self.log.poll(self.now, &self.config) {
            let StoreCompletion::Stored { kind, result } = self.backend.execute(request) else { continue };
            kinds.push(kind);
            self.log.handle_stored(self.now, &self.config, kind, result);
        }
        while self.log.next_dispatched().is_some() {}
        kinds
    }

    /// Appends a message whose body is its name and offset. An empty name selects no light queue.
    fn append(&mut self, name: &str) {
        let offset = self.log.light_next_offset(name).to_string();
        let extra = properties::encode([(properties::MULTI_DISPATCH, name), (properties::MULTI_QUEUE_OFFSET, &offset)]);
        let bytes = sample(LogPos(0), "T", 0, 0, format!("{name} {offset}").as_bytes());
        let record = Record::parse(&bytes).expect("a record").0;
        let record = NewRecord { extra: &extra, ..NewRecord::from_record(&record, "") };
        let props = SystemProperties { light: !name.is_empty(), ..SystemProperties::parse("") };
        let topic = self.log.topic("T");
        let len = record.size().expect("a valid size");
        stored(self.backend.execute(StoreRequest::Preallocate {
            from: LogPos(0),
            end: self.log.end().plus(SIZE),
            spare: 0,
        }))
        .expect("space");
        self.log.append((topic, 0), &mut [(record, 0, &props)], len).expect("append");
    }

    fn send(&mut self, name: &str, count: usize) {
        (0..count).for_each(|_| self.append(name));
        self.run();
    }

    fn stop(mut self) {
        self.log.stop();
        self.run();
        assert!(self.log.is_quiescent());
        self.backend.close().expect("close");
    }

    /// Checks every retained message of a queue, and returns their offsets.
    fn read_all(&mut self, name: &str) -> std::ops::Range<u64> {
        let mut offsets: Option<std::ops::Range<u64>> = None;
        loop {
            let from = offsets.as_ref().map_or(0, |offsets| offsets.end);
            let mut entries = Vec::new();
            let first = match self.log.read_light(name, from, 100, &mut entries) {
                Ok(first) => first,
                Err(miss) => {
                    let CacheMiss::Light(LightLoad::Seek(seek)) = miss.clone() else { panic!("{miss:?}") };
                    let loaded = self.backend.execute(StoreRequest::Load { id: LoadId(1), miss });
                    let StoreCompletion::Loaded { result: Ok(page), .. } = loaded else { panic!("{loaded:?}") };
                    self.log.on_light_loaded(&seek, &page);
                    continue;
                }
            };
            let offsets = offsets.get_or_insert(first..first);
            assert_eq!(offsets.end, first, "offsets were skipped");
            for entry in &entries {
                let mut bytes = vec![0; entry.unit.size as usize];
                self.backend.0.log.load(entry.unit.at, &mut bytes).expect("read the record");
                assert_eq!(
                    Record::parse(&bytes).expect("a record").0.body,
                    format!("{name} {}", offsets.end).as_bytes()
                );
                offsets.end += 1;
            }
            if entries.is_empty() {
                return offsets.clone();
            }
        }
    }
}

fn format_version(dir: &Path) -> u8 {
    fs::read(dir.join("checkpoint")).expect("a checkpoint")[4043]
}

fn index_files(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("skylark/light")).expect("a light index");
    let mut files: Vec<_> = files.map(|entry| entry.expect("an entry").path()).collect();
    files.sort();
    files
}

fn flip_a_bit(file: &Path) {
    let mut bytes = fs::read(file).expect("read");
    bytes[20] ^= 1;
    fs::write(file, bytes).expect("write");
}

fn problems(dir: &Path) -> Vec<String> {
    verify(OsFileSystem { read_only: true }, dir, |_| ()).expect("verify").problems
}

/// Creates a store with 3 messages in `OLD`, followed by 2000 in `A`.
fn sample_store() -> TempDir {
    let dir = TempDir::new();
    let mut broker = Broker::open(&dir.0);
    broker.send(OLD, 3);
    broker.send(A, 2000);
    broker.stop();
    dir
}

/// Deletes the first log segment, and returns the offsets that remain in `A`.
fn delete_first_segment(dir: &Path) -> std::ops::Range<u64> {
    fs::remove_file(dir.join("commitlog").join(segments::segment_name(0))).expect("delete");
    let mut broker = Broker::open(dir);
    let retained = broker.read_all(A);
    assert!(retained.start > 0 && retained.end == 2000 && broker.read_all(OLD) == (3..3), "{retained:?}");
    broker.stop();
    retained
}

#[test]
fn the_format_rises_before_the_first_light_record_is_written() {
    let dir = TempDir::new();
    let mut broker = Broker::open(&dir.0);
    broker.send("", 1);
    broker.stop();
    assert_eq!((format_version(&dir.0), dir.0.join("skylark/light").exists()), (2, false));

    let mut broker = Broker::open(&dir.0);
    let earlier = fs::read(dir.0.join("checkpoint")).expect("a checkpoint");
    broker.append(A);
    broker.backend.0.store_dir.files.faults.tear_next_write.store(true, Ordering::Relaxed);
    let is_write = |kind: &StoreRequestKind| matches!(kind, StoreRequestKind::Write(_));
    assert!(!broker.run().iter().any(is_write), "the record must wait while the disk is full");
    assert_eq!((format_version(&dir.0), broker.log.light_state(A)), (2, None));
    broker.now.mono = broker.now.mono.plus_ms(1000);
    assert!(matches!(broker.run()[..], [StoreRequestKind::UpgradeFormat, StoreRequestKind::Write(_), ..]));
    let late = StoreRequest::WriteTable { table: Table::Checkpoint, bytes: earlier };
    stored(broker.backend.execute(late)).expect("write");
    drop(broker);
    assert_eq!(format_version(&dir.0), 5);
    assert_eq!(Broker::open(&dir.0).read_all(A), 0..1);
}

#[test]
fn light_queues_survive_kills_and_failed_saves_without_a_rebuild() {
    let dir = sample_store();
    for round in 1..=3 {
        let mut broker = Broker::open(&dir.0);
        broker.send(A, 200);
        broker.backend.0.store_dir.files.faults.tear_next_write.store(round == 2, Ordering::Relaxed);
        broker.now.mono = broker.now.mono.plus_ms(1000);
        broker.run();
        broker.send(A, 100);
        assert_eq!((broker.rebuilt, broker.read_all(A), broker.read_all(OLD)), (false, 0..2000 + round * 300, 0..3));
    }
    let mut broker = Broker::open(&dir.0);
    assert!(broker.log.remove_light(OLD));
    broker.stop();
    let broker = Broker::open(&dir.0);
    assert_eq!((broker.log.light_state(OLD), broker.log.light_next_offset("%LMQ%new")), (None, 3));
}

#[test]
fn a_missing_or_corrupt_light_index_is_rebuilt() {
    // Upholds guarantee STO-4.
    let dir = sample_store();
    let damages: [fn(&Path); 3] = [
        |dir| fs::remove_dir_all(dir.join("skylark/light")).expect("delete"),
        |dir| fs::write(index_files(dir).last().expect("a file"), b"").expect("truncate"),
        |dir| fs::remove_file(dir.join("checkpoint")).and(fs::remove_file(dir.join("checkpoint.bak"))).expect("delete"),
    ];
    for damage in damages {
        damage(&dir.0);
        let mut broker = Broker::open(&dir.0);
        assert_eq!((broker.rebuilt, broker.read_all(A), broker.read_all(OLD)), (true, 0..2000, 0..3));
        broker.stop();
        assert_eq!((problems(&dir.0), format_version(&dir.0)), (vec![], 5));
    }
}

#[test]
fn a_block_that_becomes_corrupt_is_read_from_the_log() {
    // Upholds guarantees STO-2 and STO-4.
    let dir = sample_store();
    let mut broker = Broker::open(&dir.0);
    for file in index_files(&dir.0) {
        flip_a_bit(&file);
    }
    assert_eq!((broker.read_all(A), broker.read_all(OLD)), (0..2000, 0..3));
    broker.stop();
    let found = problems(&dir.0);
    assert!(found.len() == 1 && found[0].contains("has no valid block at offset 0"), "{found:?}");
    let corrupt = index_files(&dir.0);
    let mut broker = Broker::open(&dir.0);
    assert_eq!((broker.rebuilt, broker.read_all(A)), (true, 0..2000));
    broker.stop();
    assert_eq!(problems(&dir.0), [""; 0]);
    assert!(!corrupt.iter().any(|file| file.exists()), "the old index must be deleted");
}

#[test]
fn end_offsets_outlive_retention_in_a_rebuild_and_in_an_export() {
    // Upholds guarantee ORD-1.
    let dir = sample_store();
    let retained = delete_first_segment(&dir.0);
    let mut online = Vec::new();
    let mut offline = Vec::new();
    export_online(&dir.0, &mut online, DiskGuard::default(), |_, _| ()).expect("export");
    fs::remove_dir_all(dir.0.join("consumequeue")).expect("delete");
    export(&open_with(&dir.0, SIZE), &mut offline, DiskGuard::default(), |_, _| ()).expect("export");
    for archive in [online, offline] {
        assert_eq!(archive[8..12], 2_u32.to_be_bytes());
        let target = TempDir::new();
        let store = target.0.join("store");
        import(&store, &mut &archive[..], DelayLevels::default(), DiskGuard::default(), |_, _, _| ()).expect("import");
        let mut broker = Broker::open(&store);
        assert_eq!((broker.read_all(A), broker.read_all(OLD), format_version(&store)), (retained.clone(), 3..3, 5));
        assert_eq!(broker.log.light_state(A).map(|state| state.base), Some(0));
    }
}

#[test]
fn apaches_queue_files_supply_the_end_of_an_emptied_light_queue() {
    let dir = sample_store();
    fs::remove_file(dir.0.join("commitlog").join(segments::segment_name(0))).expect("delete");
    fs::remove_dir_all(dir.0.join("skylark")).expect("delete");
    fs::write(dir.0.join("checkpoint"), [0; CHECKPOINT_LEN]).expect("write");
    let queue = dir.0.join("consumequeue").join(OLD).join("0");
    fs::create_dir_all(&queue).expect("create");
    let mut units: Vec<u8> = (0..3).flat_map(|n| CqUnit { at: LogPos(n * 200), size: 200, tags: 0 }.encode()).collect();
    units.resize(consume_queue::FILE_LEN as usize, 0);
    fs::write(queue.join(segments::segment_name(0)), units).expect("write");
    for rebuilt in [true, false] {
        let mut broker = Broker::open(&dir.0);
        assert_eq!((broker.rebuilt, broker.read_all(OLD), broker.read_all(A).end), (rebuilt, 3..3, 2000));
        assert_eq!(broker.log.queues().topic_key(OLD), None, "a light queue is not a topic");
        broker.stop();
    }
}

#[test]
fn an_emptied_ordinary_topic_with_the_light_prefix_survives_a_rebuild() {
    // Upholds guarantee ORD-1.
    const TOPIC: &str = "%LMQ%topic";
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    stored(store.backend.execute(StoreRequest::Preallocate { from: LogPos(0), end: LogPos(SIZE), spare: 0 }))
        .expect("space");
    let bytes = sample(LogPos(0), TOPIC, 0, 6, b"the last of its queue");
    stored(store.backend.execute(StoreRequest::Write { at: LogPos(0), bytes, flushed: LogPos(0) })).expect("write");
    store.backend.close().expect("close");
    drop(store);
    let mut broker = Broker::open(&dir.0);
    broker.send("", 2000);
    broker.stop();
    fs::remove_file(dir.0.join("commitlog").join(segments::segment_name(0))).expect("delete");
    fs::remove_dir_all(dir.0.join("consumequeue/T")).expect("delete");
    for rebuilt in [true, false] {
        let broker = Broker::open(&dir.0);
        let end = broker.log.queues().topic_key(TOPIC).map(|key| broker.log.queues().bounds(key, 0).max);
        assert_eq!((broker.rebuilt, end, broker.log.light_state(TOPIC)), (rebuilt, Some(7), None));
        broker.stop();
    }
    assert_eq!(format_version(&dir.0), 2);
}
