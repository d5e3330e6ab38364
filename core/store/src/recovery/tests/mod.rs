//! Tests of recovery from corrupt and truncated stores.

mod crash;
mod rebuild;

use skylark_core::ids::LoadId;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;

use super::*;
use crate::commit_log::CommitLog;
use crate::conformance::sample as record;
use crate::consume_queue::{CqUnit, OffsetRange, PAGE, UNIT};
use crate::light::LightWrite;
use crate::memory::MemoryStore;
use crate::{Capacity, StoreCompletion, StoreRequest, StoreRequestKind};

/// An in-memory store whose bytes a test can corrupt.
#[derive(Clone, Default)]
struct Image {
    segment: u64,
    log: Vec<u8>,
    units: OrdMap<(String, u32), Vec<u8>>,
    checkpoint: Option<Vec<u8>>,
    bad_blocks: Vec<Range<u64>>,
    /// If set, reads of the queue files fail.
    queues_unreadable: bool,
    start: u64,
}

impl Image {
    fn inventory(&self) -> StoreInventory {
        StoreInventory {
            light: 0..0,
            segment: self.segment,
            log: LogPos(self.start)..LogPos(self.log.len() as u64),
            checkpoint: self.checkpoint.clone(),
            queues: self
                .units
                .iter()
                .map(|((topic, id), units)| QueueInventory {
                    topic: topic.clone(),
                    queue_id: *id,
                    units: 0..(units.len() / UNIT) as u64,
                })
                .collect(),
            clean: false,
        }
    }

    fn load(&self, miss: &CacheMiss) -> Result<Vec<u8>, StoreError> {
        let read = |bytes: &[u8], from: usize, len: usize| {
            let mut out = vec![0; len];
            let stored = bytes.get(from..).unwrap_or_default();
            let len = len.min(stored.len());
            out[..len].copy_from_slice(&stored[..len]);
            out
        };
        match miss {
            CacheMiss::Records(_) | CacheMiss::Kept(_) => panic!("recovery reads no single records"),
            CacheMiss::Timer(_) | CacheMiss::Light(_) => unreachable!("this store has no timer files or light index"),
            CacheMiss::Log { at, len } => {
                let range = at.0..at.0 + *len as u64;
                if self.bad_blocks.iter().any(|b| b.start < range.end && range.start < b.end) {
                    return Err(StoreError::Failed("bad block".into()));
                }
                Ok(read(&self.log, at.0 as usize, *len))
            }
            CacheMiss::Units { .. } if self.queues_unreadable => Err(StoreError::Failed("bad block".into())),
            CacheMiss::Units { topic, queue_id, from, count, .. } => {
                let units = self.units.get(&(topic.clone(), *queue_id)).map_or(&[][..], Vec::as_slice);
                Ok(read(units, *from as usize * UNIT, *count * UNIT))
            }
            CacheMiss::Index { .. } => panic!("recovery does not read the index"),
        }
    }

    fn save(&mut self, runs: Vec<UnitRun>) {
        for run in runs {
            let units = self.units.entry((run.topic, run.queue_id)).or_default();
            let at = run.from as usize * UNIT;
            units.resize(units.len().max(at + run.bytes.len()), 0);
            units[at..at + run.bytes.len()].copy_from_slice(&run.bytes);
        }
    }

    /// Runs recovery as a driver would, and applies its result to the image.
    fn open(&mut self) -> RecoveredStore {
        self.open_within(usize::MAX).expect("no limit")
    }

    fn open_within(&mut self, steps: usize) -> Option<RecoveredStore> {
        let mut recovery = Recovery::new(self.inventory()).expect("known format");
        for _ in 0..steps {
            match recovery.step() {
                RecoveryStep::Load(miss) => {
                    let loaded = self.load(&miss);
                    recovery.handle_loaded(loaded.as_deref().map_err(Clone::clone));
                }
                RecoveryStep::Save(runs, _) => {
                    self.save(runs);
                    recovery.handle_saved();
                }
                RecoveryStep::Finished => {
                    let store = recovery.finish();
                    if let Some(zero) = &store.must_zero {
                        self.log.truncate(zero.start.0 as usize);
                    }
                    for stale in &store.stale {
                        if let Some(units) = self.units.get_mut(&(stale.topic.clone(), stale.queue_id)) {
                            units[stale.units.start as usize * UNIT..stale.units.end as usize * UNIT].fill(0);
                        }
                    }
                    self.checkpoint = Some(store.checkpoint.encode(&store.report.corrupt));
                    return Some(store);
                }
            }
        }
        None
    }
}

/// Writes `count` messages across three queues. Returns the image and the position of each record.
fn written(segment: u64, count: u64) -> (Image, Vec<LogPos>) {
    let mut log = CommitLog::new(segment, LogPos(0));
    let mut at = vec![];
    for n in 0..count {
        let body = n.to_string().repeat(n as usize % 9 + 1).into_bytes();
        let len = record(LogPos(0), "T", 0, 0, &body).len();
        let fill = |at: LogPos, out: &mut Vec<u8>| out.extend(record(at, "T", (n % 3) as i32, n / 3, &body));
        at.push(log.append(len, |_| Capacity::Ready, fill).expect("append"));
    }
    let mut image = Image { segment, ..Image::default() };
    while let Some(StoreRequest::Write { at, bytes, .. }) = log.poll_write() {
        image.log.resize(at.0 as usize, 0);
        image.log.extend(bytes);
    }
    (image, at)
}

fn max_offsets(store: &RecoveredStore) -> Vec<u64> {
    let Some(topic) = store.queues.topic_key("T") else { return vec![] };
    (0..3).map(|id| store.queues.bounds(topic, id).max).collect()
}

#[test]
fn queues_are_rebuilt_from_a_multi_segment_log() {
    let (mut image, at) = written(4096, 301);
    let end = LogPos(image.log.len() as u64);
    image.log.resize(image.log.len() + 500, 0);
    let store = image.open();
    assert_eq!((store.end, max_offsets(&store)), (end, vec![101, 100, 100]));
    assert!(store.report.rebuilt && !store.report.torn && store.report.corrupt.is_empty());
    assert_eq!(store.report.messages, 301);
    let unit = |n: usize| {
        CqUnit::decode(image.units[&("T".into(), 0)][n * UNIT..].first_chunk().expect("unit")).expect("unit")
    };
    assert_eq!((unit(100).at, unit(100).tags), (at[300], i64::from(b't')));
}

#[test]
fn second_recovery_trusts_queues_and_scans_nothing() {
    // This test covers guarantee STO-6.
    let (mut image, _) = written(4096, 301);
    let first = image.open();
    let units = image.units.clone();
    let again = image.open();
    assert_eq!((again.end, max_offsets(&again)), (first.end, max_offsets(&first)));
    assert_eq!((again.report.messages, again.report.rebuilt), (0, false));
    assert_eq!(again.checkpoint, first.checkpoint);
    assert_eq!(image.units, units);
}

#[test]
fn interrupted_recovery_can_be_restarted() {
    // This test covers guarantee STO-6.
    let (image, _) = written(2048, 200);
    let mut intact = image.clone();
    let expected = intact.open();
    for steps in 0..40 {
        let mut image = image.clone();
        image.open_within(steps);
        let store = image.open();
        assert_eq!((store.end, max_offsets(&store)), (expected.end, max_offsets(&expected)), "{steps} steps");
        assert_eq!(image.units, intact.units);
    }
}

#[test]
fn missing_or_truncated_queues_are_rebuilt() {
    // This test covers guarantee STO-4.
    let (mut image, _) = written(4096, 301);
    image.open();
    let good = image.units.clone();
    for corrupt in 0..3 {
        let mut bad = image.clone();
        match corrupt {
            0 => bad.units.clear(),
            1 => _ = bad.units.remove(&("T".into(), 1)),
            _ => bad.units.get_mut(&("T".into(), 2)).expect("queue").truncate(50 * UNIT),
        }
        let store = bad.open();
        assert_eq!((max_offsets(&store), store.report.rebuilt), (vec![101, 100, 100], true), "case {corrupt}");
        assert_eq!(bad.units, good);
    }
}

#[test]
fn torn_record_above_watermark_is_truncated_at_any_length() {
    // STO-3: the torn record must be truncated both with and without a checkpoint. Without a checkpoint, recovery
    // treats the record as torn because no valid record follows it.
    let (image, at) = written(8192, 31);
    let last = at[30].0 as usize;
    let end = image.log.len();
    for keep in last..end {
        for has_checkpoint in [false, true] {
            let mut torn = image.clone();
            if has_checkpoint {
                torn.log.truncate(at[20].0 as usize);
                torn.open();
                torn.log = image.log.clone();
            }
            torn.log[keep..].fill(0);
            // The last record ends in non-zero bytes, so zeroing its tail always changes it, and recovery must drop it.
            let store = torn.open();
            assert_eq!(
                (store.end, max_offsets(&store)),
                (at[30], vec![10, 10, 10]),
                "kept {keep}, checkpoint {has_checkpoint}"
            );
            assert_eq!(store.report.corrupt, vec![]);
            assert!(keep < last + 8 || store.report.torn);
            assert!(torn.log[last..].iter().all(|b| *b == 0), "only zeros follow the end of the log");
        }
    }
}

#[test]
fn hole_above_watermark_ends_the_log() {
    // DUR-2: writes may reach the disk in any order, but the recovered log has no hole.
    let (image, at) = written(16384, 60);
    let mut holed = image.clone();
    holed.log.truncate(at[20].0 as usize);
    holed.open();
    holed.log = image.log.clone();
    holed.log[at[40].0 as usize..at[41].0 as usize].fill(0);
    let store = holed.open();
    assert_eq!((store.end, max_offsets(&store)), (at[40], vec![14, 13, 13]));
    assert_eq!(store.must_zero, Some(at[40]..LogPos(image.log.len() as u64)));
}

type Corrupt = fn(&mut Image, &[LogPos]);

#[test]
fn corruption_below_watermark_keeps_later_records() {
    // STO-3: recovery must keep the records that follow a corrupt range. The cases are a flipped bit, several
    // overwritten records, a zeroed segment start, and unreadable disk blocks.
    let (mut image, at) = written(8192, 300);
    let intact = image.open();
    let last = max_offsets(&intact);
    let corruptions: [(Corrupt, usize, usize); 4] = [
        (|m, at| m.log[at[100].0 as usize + 90] ^= 1, 100, 101),
        (|m, at| m.log[at[100].0 as usize + 3..at[104].0 as usize].fill(0xEE), 100, 104),
        (|m, _| m.log[8192..8192 + 40].fill(0), usize::MAX, 0),
        (|m, _| m.bad_blocks.push(4096..8192), usize::MAX, 0),
    ];
    for (index, (corrupt, from, to)) in corruptions.into_iter().enumerate() {
        let mut bad = image.clone();
        corrupt(&mut bad, &at);
        bad.units.clear();
        let store = bad.open();
        assert_eq!((store.end, max_offsets(&store)), (intact.end, last.clone()), "case {index}");
        assert_eq!(store.report.corrupt.len(), 1, "case {index}: {:?}", store.report.corrupt);
        assert!(store.report.messages < 300 && store.report.messages > 200, "case {index}: {}", store.report.messages);
        if from < 300 {
            let len = at[to].0 - at[from].0;
            assert_eq!(store.report.corrupt, vec![CorruptRange { at: at[from], len }]);
            assert_eq!(store.report.messages, 300 - (to - from) as u64);
        }
    }
}

#[test]
fn without_watermark_later_records_prove_corruption() {
    // STO-3: a corrupt checkpoint is treated like a missing one.
    let (mut image, at) = written(8192, 300);
    image.log[at[50].0 as usize + 90] ^= 1;
    let mut bad_checkpoint = image.clone();
    let mut checkpoint =
        Checkpoint { flushed: at[299], queues: at[299], digest: 299, ..Checkpoint::default() }.encode(&[]);
    checkpoint[40] ^= 1;
    bad_checkpoint.checkpoint = Some(checkpoint);
    for mut image in [image, bad_checkpoint] {
        let store = image.open();
        assert_eq!(store.report.corrupt, vec![CorruptRange { at: at[50], len: at[51].0 - at[50].0 }]);
        assert_eq!((max_offsets(&store), store.report.torn), (vec![100, 100, 100], false));
    }
}

#[test]
fn log_shorter_than_watermark_reuses_no_position() {
    // ORD-1: simulates an operator who deleted the newest segments by hand.
    let (mut image, _) = written(8192, 300);
    let intact = image.open();
    image.log.truncate(8192);
    let store = image.open();
    assert_eq!((store.end, max_offsets(&store)), (intact.end, max_offsets(&intact)));
    assert_eq!(store.report.corrupt, vec![CorruptRange { at: LogPos(8192), len: intact.end.0 - 8192 }]);
}

#[test]
fn entries_of_truncated_records_are_cleared() {
    // STO-5: the queue files may be ahead of a log that has lost its tail.
    let (image, at) = written(16384, 90);
    let mut ahead = image.clone();
    ahead.log.truncate(at[30].0 as usize);
    ahead.open();
    let checkpoint = ahead.checkpoint.clone();
    ahead.log = image.log.clone();
    ahead.open();
    ahead.checkpoint = checkpoint;
    ahead.log.truncate(at[60].0 as usize);
    let store = ahead.open();
    assert_eq!((store.end, max_offsets(&store)), (at[60], vec![20, 20, 20]));
    assert_eq!(store.stale.len(), 3);
    assert_eq!(store.stale[0].units, 20..30);
    for units in ahead.units.values() {
        assert!(units[20 * UNIT..].iter().all(|b| *b == 0));
    }
}

#[test]
fn min_offsets_are_recovered_after_retention() {
    let (mut image, at) = written(4096, 301);
    image.open();
    image.start = 8192;
    let first = at.iter().position(|at| at.0 >= 8192).expect("kept") as u64;
    for rebuild in [false, true] {
        if rebuild {
            image.checkpoint = None;
        }
        let store = image.open();
        let topic = store.queues.topic_key("T").expect("topic");
        for id in 0..3 {
            let max = if id == 0 { 101 } else { 100 };
            let min = (first + 2 - u64::from(id)) / 3;
            assert_eq!(store.queues.bounds(topic, id), OffsetRange { min, max }, "queue {id}, rebuild {rebuild}");
        }
    }
}

#[test]
fn min_offset_search_handles_gaps() {
    // DEL-1: corrupt records leave a gap in each queue. Recovery must not place a queue's minimum offset after the gap
    // while intact messages remain before it.
    let (mut image, at) = written(4096, 301);
    image.open();
    let gaps = 21..61;
    image.log[at[63].0 as usize..at[183].0 as usize].fill(0xEE);
    image.units.clear();
    image.open();
    let mut seen = (0, 0);
    for start in (4096..at[300].0).step_by(4096) {
        let mut trimmed = image.clone();
        trimmed.start = start;
        let store = trimmed.open();
        let topic = store.queues.topic_key("T").expect("topic");
        assert!(!store.report.rebuilt);
        for id in 0..3 {
            let intact = |n: &usize| at[*n].0 >= start && n % 3 == id && !gaps.contains(&(n / 3));
            let first = (0..301).find(intact).expect("kept") / 3;
            let OffsetRange { min, max } = store.queues.bounds(topic, id as u32);
            let min = min as usize;
            assert_eq!(max, if id == 0 { 101 } else { 100 });
            assert!(min == first || min < first && (min..first).all(|n| gaps.contains(&n)), "{start}: {min}, {first}");
            seen = (seen.0 + usize::from(min < 21), seen.1 + usize::from(gaps.contains(&min)));
        }
    }
    assert!(seen.0 > 0 && seen.1 > 0, "{seen:?}");
}

#[test]
fn min_offset_is_stable_if_first_message_is_corrupt() {
    // This test covers guarantee STO-6.
    let (mut image, at) = written(4096, 301);
    image.log[at[0].0 as usize + 90] ^= 1;
    image.log[at[1].0 as usize + 90] ^= 1;
    for rebuilt in [true, false] {
        let store = image.open();
        let topic = store.queues.topic_key("T").expect("topic");
        assert_eq!(store.report.rebuilt, rebuilt);
        assert_eq!(store.queues.bounds(topic, 0), OffsetRange { min: 0, max: 101 });
        assert_eq!(store.queues.bounds(topic, 1), OffsetRange { min: 0, max: 100 });
    }
}

#[test]
fn fully_deleted_queue_keeps_its_next_offset() {
    // ORD-1: after retention has deleted all of a queue's messages, only the queue file records its next offset.
    let (mut image, _) = written(4096, 301);
    image.open();
    let mut log = record(LogPos(0), "Old", 2, 6, b"x");
    log.resize(4096, 0);
    let old = CqUnit { at: LogPos(0), size: 100, tags: 0 }.encode();
    image.units.insert(("Old".into(), 2), [vec![0; 6 * UNIT], old.to_vec(), vec![0; 100 * UNIT]].concat());
    image.start = 4096;
    image.checkpoint = None;
    let store = image.open();
    let topic = store.queues.topic_key("Old").expect("topic");
    assert_eq!(store.queues.bounds(topic, 2), OffsetRange { min: 7, max: 7 });
    image.queues_unreadable = true;
    let store = image.open();
    let topic = store.queues.topic_key("Old").expect("topic");
    assert_eq!(store.queues.bounds(topic, 2), OffsetRange { min: PAGE, max: PAGE }, "no offset is reused");
    assert!(store.stale.iter().all(|stale| stale.topic != "Old"));
}

#[test]
fn torn_entry_is_not_mistaken_for_a_deleted_message() {
    // DUR-2. Simulate a crash before the last ConsumeQueue entries were flushed. They read as zeros, except for one
    // torn entry that has a size but no log position.
    let (mut image, _) = written(4096, 301);
    image.open();
    image.start = 4096;
    image.open();
    let units = image.units.get_mut(&("T".into(), 0)).expect("a queue");
    units[90 * UNIT..98 * UNIT].fill(0);
    units[97 * UNIT + 8..][..4].copy_from_slice(&91_u32.to_be_bytes());
    units[98 * UNIT..].fill(0);
    image.checkpoint = None;
    let store = image.open();
    let topic = store.queues.topic_key("T").expect("topic");
    let OffsetRange { min, max } = store.queues.bounds(topic, 0);
    assert!(min < 90, "{min}");
    assert_eq!(max, 101);
    let unit = |n: usize| CqUnit::decode(image.units[&("T".into(), 0)][n * UNIT..].first_chunk().expect("unit"));
    assert!((min..max).all(|n| unit(n as usize).is_some_and(|unit| unit.size > 0)), "every message is found");
}

#[test]
fn invalid_records_are_counted_and_use_no_memory() {
    // This test covers guarantee SEC-14.
    let mut image = Image { segment: 1 << 20, ..Image::default() };
    let long_topic = "x".repeat(200);
    let invalid = [
        ("T", -1, 0),
        ("T", i32::MAX, 0),
        ("T", 0, u64::MAX - 4),
        ("T", 1, i64::MAX as u64),
        ("../T", 0, 0),
        (&*long_topic, 0, 0),
    ];
    for (topic, queue_id, offset) in
        [("T", 0, 0)].into_iter().chain(invalid).chain([("T", 0, 900_000_000), ("T", 0, 1)])
    {
        let at = LogPos(image.log.len() as u64);
        image.log.extend(record(at, topic, queue_id, offset, b"x"));
    }
    let store = image.open();
    assert_eq!((store.report.messages, store.report.invalid_records), (3, 6));
    assert_eq!(max_offsets(&store), [2, 0, 0]);
}

#[test]
fn recovery_of_random_corruption_terminates_and_is_idempotent() {
    // SEC-14, SEC-16, STO-6: 1,000 randomly corrupted stores from one seed.
    let (mut good, _) = written(4096, 120);
    good.open();
    let mut state = 0x5EED_u64;
    let mut below = move |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % limit.max(1)
    };
    for round in 0..1000 {
        let mut bad = good.clone();
        for _ in 0..=below(4) {
            let from = below(bad.log.len());
            let len = below(300);
            let to = bad.log.len().min(from + len);
            match below(6) {
                0 => bad.log[from] ^= 1 << below(8),
                1 => bad.log[from..to].fill(0),
                2 => bad.log[from..to].fill_with(|| below(256) as u8),
                3 => bad.log.truncate(from),
                4 => bad.log.copy_within(from..to, 0),
                _ => {
                    let sector = from as u64 / 4096 * 4096;
                    bad.bad_blocks.push(sector..sector + 4096);
                }
            }
            if bad.log.is_empty() {
                break;
            }
        }
        match below(5) {
            0 => bad.checkpoint = None,
            1 => bad.units.clear(),
            2 => {
                let checkpoint = LogPos(below(20_000) as u64);
                let bogus = Checkpoint {
                    flushed: checkpoint,
                    queues: checkpoint,
                    digest: below(200) as u64,
                    ..Checkpoint::default()
                };
                bad.checkpoint = Some(bogus.encode(&[]));
            }
            3 => {
                for units in bad.units.values_mut() {
                    let at = below(units.len());
                    units[at..].fill_with(|| below(256) as u8);
                }
            }
            _ => {}
        }
        let first = bad.open_within(100_000).unwrap_or_else(|| panic!("round {round}: recovery did not terminate"));
        let again =
            bad.open_within(100_000).unwrap_or_else(|| panic!("round {round}: second recovery did not terminate"));
        assert_eq!((again.end, max_offsets(&again)), (first.end, max_offsets(&first)), "round {round}");
    }
}

#[test]
fn newer_format_is_rejected() {
    // This test covers guarantee STO-7.
    let mut bytes = Checkpoint::default().encode(&[]);
    bytes[4096 - 64 + 11] = 11;
    checkpoint::update_checksum(&mut bytes);
    let inventory = StoreInventory { segment: 4096, checkpoint: Some(bytes), ..StoreInventory::default() };
    assert_eq!(Recovery::new(inventory).err(), Some(UnsupportedVersion(11)));
}

#[test]
fn empty_store_recovers_as_empty() {
    let mut image = Image { segment: 4096, ..Image::default() };
    let store = image.open();
    assert_eq!((store.end, store.queues.digest(), store.report.rebuilt), (LogPos(0), 0, false));
    let expected = RecoveredStore::empty(4096, true);
    assert_eq!((store.end, store.must_zero, store.checkpoint), (expected.end, expected.must_zero, expected.checkpoint));
}

#[test]
fn memory_store_writes_and_loads_queue_entries() {
    let mut store = MemoryStore::new(1 << 20);
    let run = UnitRun { topic: "T".into(), queue_id: 1, from: 2, bytes: vec![9; UNIT], checksums: vec![] };
    let done = store.execute(StoreRequest::WriteUnits { runs: vec![run], light: LightWrite::default(), flush: true });
    assert_eq!(done, StoreCompletion::Stored { kind: StoreRequestKind::WriteUnits, result: Ok(None) });
    let miss = CacheMiss::Units { topic: "T".into(), queue_id: 1, from: 1, count: 3, checksum: None };
    let StoreCompletion::Loaded { result: Ok(bytes), .. } = store.execute(StoreRequest::Load { id: LoadId(1), miss })
    else {
        panic!()
    };
    assert_eq!(bytes, [vec![0; UNIT], vec![9; UNIT], vec![0; UNIT]].concat());
}

#[test]
fn directory_with_invalid_queue_id_uses_no_memory() {
    // This test covers guarantee SEC-14.
    let mut image = Image { segment: 1 << 20, ..Image::default() };
    image.units.insert(("T".into(), u32::MAX), vec![0; UNIT]);
    let mut unit = CqUnit { at: LogPos(0), size: 100, tags: 0 }.encode().to_vec();
    unit.resize(UNIT * 2, 0);
    image.units.insert(("T".into(), u32::MAX - 1), unit);
    image.checkpoint =
        Some(Checkpoint { flushed: LogPos(100), queues: LogPos(100), ..Checkpoint::default() }.encode(&[]));
    let store = image.open();
    assert_eq!(store.queues.topics().map(|(_, count)| count).max().unwrap_or(0), 0);
}
