//! Tests of the light queues on an in-memory log and index.

use proptest::prelude::*;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;

use super::block::{Block, Encoder, MAX_BLOCK, MAX_ENTRIES, decode};
use super::replay::Replay;
use super::seek::{LightLoad, Walk};
use super::*;
use crate::CacheMiss;
use crate::chunks::copy_range;

/// A log segment size that gives the smallest index segments.
const SEGMENT: u64 = 4096;
const RECORD: u64 = 100;

fn lite(name: impl core::fmt::Display) -> String {
    format!("%LMQ%$T${name}")
}

fn entry(at: u64) -> LightEntry {
    let unit = CqUnit { at: LogPos(at), size: RECORD as u32, tags: 500 - at as i64 };
    LightEntry { unit, stored: Unix(1000 + (at / RECORD / 3) as i64) }
}

/// Light queues with a log, a stored index and a checkpoint. Record `n` is at position `n * RECORD`.
struct Fixture {
    queues: LightQueues,
    /// The properties of each record.
    log: Vec<String>,
    start: usize,
    visible: usize,
    index: Vec<u8>,
    deleted: u64,
    checkpoint: (usize, Option<LightCheckpoint>),
    loads: usize,
    blocks_read: usize,
}

impl Fixture {
    fn new() -> Self {
        Self {
            queues: LightQueues::new(SEGMENT, LogPos(0), true),
            log: Vec::new(),
            start: 0,
            visible: 0,
            index: Vec::new(),
            deleted: 0,
            checkpoint: (0, None),
            loads: 0,
            blocks_read: 0,
        }
    }

    fn end(&self) -> LogPos {
        LogPos(self.log.len() as u64 * RECORD)
    }

    fn append_at(&mut self, name: &str, offset: QueueOffset, is_first: bool) {
        let offset = format!("{offset}");
        let first = if is_first { "true" } else { "" };
        let text = properties::encode([
            (properties::MULTI_DISPATCH, name),
            (properties::MULTI_QUEUE_OFFSET, &offset),
            (properties::LITE_FIRST, first),
        ]);
        self.queues.reserve(self.end(), "T", &[&text]);
        self.log.push(text);
    }

    fn show(&mut self) {
        for at in (self.visible..self.log.len()).map(|n| n as u64 * RECORD) {
            self.queues.dispatch(entry(at).unit, entry(at).stored);
            self.queues.release(LogPos(at));
        }
        self.visible = self.log.len();
    }

    /// Adds a visible message, and returns its offset.
    fn send(&mut self, name: &str) -> QueueOffset {
        let offset = self.queues.next_offset(name);
        self.append_at(name, offset, false);
        self.show();
        offset
    }

    fn save(&mut self) {
        let LightWrite { at, bytes, delete_below } = self.queues.poll_save();
        let range = at as usize..at as usize + bytes.len();
        self.index.resize(self.index.len().max(range.end), 0);
        self.index[range].copy_from_slice(&bytes);
        self.index[..delete_below as usize].fill(0);
        self.deleted = self.deleted.max(delete_below);
        self.queues.on_saved(true);
    }

    fn checkpoint(&mut self) {
        self.save();
        self.checkpoint = (self.visible, self.queues.checkpoint());
        self.queues.on_checkpoint(self.checkpoint.1);
    }

    /// Deletes the records before record `start`.
    fn trim(&mut self, start: usize) {
        self.start = start;
        self.queues.trim(LogPos(start as u64 * RECORD));
    }

    fn read_index(&self, at: u64, len: usize) -> Vec<u8> {
        copy_range(LogPos(at), len, [(LogPos(0), &self.index[..])])
    }

    /// Recovers the queues from the checkpoint, or from the whole log. Returns `false` if the replay fails.
    fn restart(&mut self, rebuild: bool) -> bool {
        let mut queues = LightQueues::new(SEGMENT, LogPos(self.start as u64 * RECORD), true);
        let (mut replay, from) = match self.checkpoint {
            (from, Some(light)) if !rebuild => (Replay::resume(&mut queues, light, LogPos(from as u64 * RECORD)), from),
            _ => (Replay::salvage(&mut queues, self.deleted..self.index.len() as u64, 0), self.start),
        };
        while let Some(LightLoad::Bytes { at, len }) = replay.next_load() {
            if !replay.handle_loaded(&mut queues, Some(&self.read_index(at, len))) {
                return false;
            }
        }
        self.log.truncate(self.visible);
        for (n, text) in self.log.iter().enumerate().skip(from) {
            queues.reserve(LogPos(n as u64 * RECORD), "T", &[text]);
        }
        self.queues = queues;
        self.visible = from;
        self.show();
        true
    }

    /// Retries `read` until it needs no more loads.
    fn with_loads<T>(&mut self, mut read: impl FnMut(&LightQueues) -> Result<T, CacheMiss>) -> T {
        for _ in 0..2 {
            let seek = match read(&self.queues) {
                Ok(result) => return result,
                Err(CacheMiss::Light(LightLoad::Seek(seek))) => seek,
                Err(other) => panic!("{other:?}"),
            };
            self.loads += 1;
            let mut walk = Walk::new(&seek);
            while let Some(at) = walk.next_block() {
                self.blocks_read += 1;
                assert!(walk.handle_block(&self.read_index(at, MAX_BLOCK)), "invalid block at {at}");
            }
            assert!(self.queues.on_loaded(&seek, &walk.finish().encode()));
        }
        panic!("a read needed more than one load");
    }

    fn read(&mut self, name: &str, from: QueueOffset, max: usize) -> (QueueOffset, Vec<LightEntry>) {
        let mut out = Vec::new();
        (self.with_loads(|queues| queues.read(name, from, max, &mut out)), out)
    }

    /// Returns the first retained offset of a queue, and the numbers of its records. `None` is a placeholder.
    fn records(&mut self, name: &str) -> (QueueOffset, Vec<Option<u64>>) {
        let (first, entries) = self.read(name, 0, 1000);
        (first, entries.iter().map(|entry| (entry.unit.size > 0).then_some(entry.unit.at.0 / RECORD)).collect())
    }

    fn bounds(&self, name: &str) -> Option<(QueueOffset, QueueOffset)> {
        self.queues.state(name).map(|state| (state.base, state.max))
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// Appends this many messages to a queue. If the flag is set, seals after each.
    Send(usize, usize, bool),
    /// Appends a message to each of two queues, and truncates both.
    Truncate(usize, usize),
    Save,
    FailSave,
    Checkpoint,
    /// Deletes this percentage of the checkpointed log.
    Trim(usize),
    Remove(usize),
    /// Restarts, with a rebuild if the flag is set.
    Restart(bool),
    /// Reads a queue from this percentage of its offsets.
    Read(usize, u64),
}

fn step() -> impl Strategy<Value = Step> {
    let queue = || 0..5_usize;
    prop_oneof![
        6 => (queue(), 1..4_usize, any::<bool>()).prop_map(|(queue, count, seals)| Step::Send(queue, count, seals)),
        2 => (queue(), 1..400_usize, any::<bool>()).prop_map(|(queue, count, seals)| Step::Send(queue, count, seals)),
        1 => (queue(), queue()).prop_map(|(a, b)| Step::Truncate(a, b)),
        3 => Just(Step::Save),
        1 => Just(Step::FailSave),
        3 => Just(Step::Checkpoint),
        2 => (0..=100_usize).prop_map(Step::Trim),
        1 => queue().prop_map(Step::Remove),
        2 => prop::bool::weighted(0.3).prop_map(Step::Restart),
        5 => (queue(), 0..=100_u64).prop_map(|(queue, percent)| Step::Read(queue, percent)),
    ]
}

/// The base of each queue, and the positions of all its messages.
type Model = OrdMap<usize, (QueueOffset, Vec<u64>)>;

/// Checks a read from an offset, a search for that offset's time, and the minimum offset.
fn check_read(fixture: &mut Fixture, name: &str, (base, positions): &(QueueOffset, Vec<u64>), from: QueueOffset) {
    let deleted = positions.partition_point(|at| *at < fixture.start as u64 * RECORD);
    let skip = deleted.max(from.saturating_sub(*base) as usize).min(positions.len());
    let (first, entries) = fixture.read(name, from, 200);
    assert_eq!((first, entries.is_empty()), (base + skip as u64, skip == positions.len()));
    assert!(entries.iter().copied().eq(positions[skip..skip + entries.len()].iter().map(|at| entry(*at))));
    for time in entries.first().map(|entry| entry.stored).into_iter().chain([Unix(0)]) {
        let expected = deleted.max(positions.partition_point(|at| entry(*at).stored < time));
        assert_eq!(fixture.with_loads(|queues| queues.offset_at(name, time)), base + expected as u64);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn queues_match_a_model_through_crashes_retention_and_removal(steps in prop::collection::vec(step(), 1..80)) {
        let mut fixture = Fixture::new();
        let mut model = Model::new();
        let mut ends = [0; 5];
        for step in steps {
            match step {
                Step::Send(queue, count, seals) => for _ in 0..count {
                    let offset = fixture.queues.next_offset(&lite(queue));
                    prop_assert!(offset >= ends[queue], "an offset was reused");
                    let (base, positions) = model.entry(queue).or_insert((offset, Vec::new()));
                    prop_assert_eq!(offset, *base + positions.len() as u64);
                    positions.push(fixture.end().0);
                    fixture.append_at(&lite(queue), offset, positions.len() == 1);
                    fixture.show();
                    ends[queue] = offset + 1;
                    if seals {
                        fixture.queues.seal();
                    }
                },
                Step::Truncate(a, b) => {
                    let to = fixture.end();
                    let before = [a, b].map(|queue| fixture.queues.next_offset(&lite(queue)));
                    for name in [a, b].map(lite) {
                        let offset = fixture.queues.next_offset(&name);
                        fixture.append_at(&name, offset, false);
                        prop_assert_eq!(fixture.queues.next_offset(&name), offset + 1);
                        prop_assert!(!fixture.queues.remove(&name));
                    }
                    fixture.log.truncate(fixture.visible);
                    fixture.queues.truncate(to);
                    prop_assert_eq!([a, b].map(|queue| fixture.queues.next_offset(&lite(queue))), before);
                }
                Step::Save => fixture.save(),
                Step::FailSave => {
                    fixture.queues.poll_save();
                    fixture.queues.on_saved(false);
                }
                Step::Checkpoint => fixture.checkpoint(),
                Step::Trim(percent) => fixture.trim(fixture.start.max(fixture.checkpoint.0 * percent / 100)),
                Step::Remove(queue) => prop_assert_eq!(fixture.queues.remove(&lite(queue)), model.remove(&queue).is_some()),
                Step::Restart(rebuild) => {
                    prop_assert!(fixture.restart(rebuild));
                    // A removal that no checkpoint covers is undone, and expiry then repeats it.
                    for queue in (0..5).filter(|queue| !model.contains_key(queue)) {
                        fixture.queues.remove(&lite(queue));
                    }
                }
                Step::Read(queue, percent) => if let Some(expected) = model.get(&queue) {
                    check_read(&mut fixture, &lite(queue), expected, ends[queue] * percent / 100);
                },
            }
            for queue in 0..5 {
                let expected = model.get(&queue).map(|(base, positions)| (*base, base + positions.len() as u64));
                prop_assert_eq!(fixture.bounds(&lite(queue)), expected);
            }
            prop_assert_eq!((fixture.queues.count(None), fixture.queues.count(Some("T"))), (model.len(), model.len()));
        }
    }

    #[test]
    fn blocks_round_trip_and_fit_their_limit(
        numbers in any::<[(u64, u32, i64, i64); 4]>(),
        count in 1..=MAX_ENTRIES,
        at in 1_u64 << 40..1 << 62,
    ) {
        let to_entry = |&(at, size, tags, time)| LightEntry { unit: CqUnit { at: LogPos(at), size, tags }, stored: Unix(time) };
        let entries: Vec<_> = numbers.iter().map(to_entry).cycle().take(count).collect();
        let last_at = entries[0].unit.at;
        let last_stored = entries[0].stored;
        let head = Head { max: MAX_OFFSET, last_at, last_stored, blocks: 1, skips: [at - 1; 15].into(), ..Head::default() };
        let name = &"n".repeat(MAX_NAME);
        let mut encoder = Encoder { start: at, bytes: Vec::new() };
        encoder.queue(name, &head, &entries);
        prop_assert_eq!(decode(&encoder.bytes, at), Some((Block::Queue { name, head, entries }, encoder.bytes.len())));
    }
}

#[test]
fn blocks_have_a_stable_format_and_detect_corruption() {
    let head = Head {
        base: 1,
        min: 2,
        min_at: LogPos(3),
        min_stored: Unix(4),
        max: 300,
        last_at: LogPos(600),
        last_stored: Unix(1002),
        blocks: 16,
        last: 7,
        skips: [7].into(),
    };
    let mut encoder = Encoder { start: 1000, bytes: Vec::new() };
    encoder.queue("%LMQ%a", &head, &[entry(600), entry(900)]);
    encoder.removed("%LMQ%a", 302);
    encoder.mark(1000, LogPos(1));
    let golden = [
        "c5eebdad00220106254c4d51256101020304ac02d804ea0710070107020064c70100ac02649f0601",
        "d6af2b84000a0206254c4d512561ae02",
        "3b6c2c32000403e80701",
    ];
    let byte = |hex: &str, at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex digits");
    let blocks = golden.map(|hex| (0..hex.len()).step_by(2).map(|at| byte(hex, at)).collect::<Vec<_>>());
    assert_eq!(encoder.bytes, blocks.concat());
    let mut at = 1000;
    for block in blocks {
        assert_eq!(decode(&block, at).map(|(_, size)| size), Some(block.len()));
        assert_eq!((decode(&block, at + 1), decode(&block[..block.len() - 1], at)), (None, None));
        for bit in 0..block.len() * 8 {
            let mut bad = block.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&bad, at), None, "bit {bit}");
        }
        at += block.len() as u64;
    }
}

#[test]
fn only_usable_properties_enter_a_record_in_a_queue() {
    let parse = |topic, names, offsets| {
        let text = properties::encode([(properties::MULTI_DISPATCH, names), (properties::MULTI_QUEUE_OFFSET, offsets)]);
        memberships(topic, &[&text]).map(|found| format!("{}={}", found.name, found.offset)).collect::<Vec<_>>()
    };
    assert_eq!(parse("T", "%LMQ%a,other,%LMQ%$T$b", "1,2,3"), ["%LMQ%a=1", "%LMQ%$T$b=3"]);
    let too_long = format!("%LMQ%{}", "a".repeat(251));
    for (topic, names, offsets) in [
        ("T", "%LMQ%a", ""),
        ("T", "", "1"),
        ("T", "%LMQ%a", "1,2"),
        ("T", "%LMQ%a", "-1"),
        ("T", "%LMQ%a", "18446744073709551615"),
        ("T", "%LMQ%$T$", "1"),
        ("T", &too_long, "1"),
        ("%RETRY%g", "%LMQ%a", "1"),
        (SCHEDULE_TOPIC, "%LMQ%a", "1"),
    ] {
        assert_eq!(parse(topic, names, offsets), [""; 0], "{topic} {names} {offsets}");
    }
}

#[test]
fn a_long_queue_takes_bounded_memory_and_few_reads_at_any_offset() {
    let mut fixture = Fixture::new();
    let name = lite("hot");
    for n in 0..10_000 {
        fixture.send(&name);
        fixture.save();
        assert_eq!(fixture.read(&name, n, 32), (n, vec![entry(n * RECORD)]));
        assert_eq!(fixture.queues.offset_at(&name, Unix(0)), Ok(0));
    }
    assert_eq!(fixture.loads, 0, "a reader at the end of the queue needs no load");
    assert!(fixture.queues.index.tail.bytes.len() <= 2 * SEGMENT as usize);
    for offset in (0..9800).step_by(97) {
        fixture.blocks_read = 0;
        assert_eq!(fixture.read(&name, offset, 1), (offset, vec![entry(offset * RECORD)]));
        assert!((1..=4 * 17).contains(&fixture.blocks_read), "{} blocks for offset {offset}", fixture.blocks_read);
    }
}

#[test]
fn the_replay_stays_short_and_retention_deletes_the_index() {
    const QUEUES: u64 = 200;
    let mut fixture = Fixture::new();
    (0..QUEUES).for_each(|queue| _ = fixture.send(&lite(queue)));
    assert!(fixture.queues.remove(&lite(0)));
    for _ in 0..10_000 {
        fixture.send("%LMQ%hot");
        fixture.checkpoint();
        let LightCheckpoint { replay_from, end, .. } = fixture.checkpoint.1.expect("light queues are in use");
        assert!(end - replay_from < QUEUES * 600, "{replay_from}..{end}");
    }
    fixture.trim(fixture.visible - 10);
    fixture.checkpoint();
    assert!(fixture.queues.has_garbage());
    fixture.save();
    assert!(fixture.index.len() as u64 - fixture.deleted < QUEUES * 600);
    for rebuild in [false, true] {
        assert!(fixture.restart(rebuild));
        assert!((1..QUEUES).all(|queue| fixture.bounds(&lite(queue)) == Some((0, 1))));
        assert_eq!((fixture.bounds(&lite(0)), fixture.queues.next_offset(&lite(0))), (None, 1));
        assert_eq!((fixture.records(&lite(1)), fixture.records("%LMQ%hot").0), ((1, vec![]), 9990));
    }
}

#[test]
fn the_minimum_offset_needs_one_load_after_retention() {
    let mut fixture = Fixture::new();
    let name = lite("a");
    (0..1000).for_each(|_| _ = fixture.send(&name));
    fixture.checkpoint();
    fixture.trim(300);
    assert!(fixture.restart(false));
    assert_eq!(fixture.with_loads(|queues| queues.offset_at(&name, Unix(0))), 300);
    fixture.queues.cache = read::Cache::default();
    assert_eq!((fixture.loads, fixture.queues.offset_at(&name, Unix(0))), (1, Ok(300)));
}

#[test]
fn a_corrupt_block_fails_the_replay() {
    let mut fixture = Fixture::new();
    (0..3).for_each(|queue| _ = fixture.send(&lite(queue)));
    fixture.checkpoint();
    for at in 0..fixture.index.len() {
        fixture.index[at] ^= 4;
        assert!(!fixture.restart(false), "byte {at}");
        fixture.index[at] ^= 4;
    }
    assert!(fixture.restart(false));
}

#[test]
fn unexpected_offsets_restart_a_queue_or_are_ignored() {
    let mut fixture = Fixture::new();
    let name = lite("a");
    let mut after = |offset, is_first, is_corrupt| {
        if is_corrupt {
            let end = fixture.end();
            fixture.queues.on_corruption(end);
        }
        fixture.append_at(&name, offset, is_first);
        fixture.show();
        (fixture.bounds(&name).expect("the queue exists").0, fixture.records(&name))
    };
    assert_eq!(after(5, false, false), (5, (5, vec![Some(0)])), "a new queue starts at its first offset");
    assert_eq!(after(5, false, false), (5, (5, vec![Some(0)])), "a used offset is ignored");
    assert_eq!(after(7, false, true), (5, (5, vec![Some(0), None, Some(2)])), "a corrupt record leaves a placeholder");
    assert_eq!(after(20, false, false), (20, (20, vec![Some(3)])), "the queue was created again at a floor");
    assert_eq!(after(21, true, false), (21, (21, vec![Some(4)])), "the queue was created again at its old end");
    assert_eq!(after(0, false, false), (0, (0, vec![Some(5)])), "another broker created the queue again");
}

#[test]
fn a_repaired_record_replaces_its_placeholder() {
    let mut fixture = Fixture::new();
    let name = lite("a");
    (0..3).for_each(|_| _ = fixture.send(&name));
    let lost = core::mem::take(&mut fixture.log[1]);
    let mut queues = LightQueues::new(SEGMENT, LogPos(0), true);
    (0..).zip(&fixture.log).for_each(|(n, text)| queues.reserve(LogPos(n * RECORD), "T", &[text]));
    queues.on_corruption(LogPos(2 * RECORD));
    fixture.queues = queues;
    fixture.visible = 0;
    fixture.show();
    assert_eq!(fixture.records(&name), (0, vec![Some(0), None, Some(2)]));
    fixture.queues.on_repair(entry(RECORD).unit, "T", &lost);
    assert_eq!(fixture.records(&name), (0, vec![Some(0), Some(1), Some(2)]));
}

#[test]
fn deleting_a_topic_removes_its_lite_topics_in_steps() {
    let mut fixture = Fixture::new();
    (0..SWEEP_STEP + 10).for_each(|queue| _ = fixture.send(&lite(queue)));
    fixture.send("%LMQ%$U$other");
    fixture.append_at(&lite("invisible"), 0, false);
    let deleted_at = fixture.end();
    fixture.queues.delete_parent("T", deleted_at);
    assert_eq!((fixture.bounds(&lite(1)), fixture.records(&lite(1))), (None, (0, vec![])));
    assert_eq!(fixture.send(&lite(1)), 1, "offsets are not reused");
    fixture.queues.sweep();
    assert!(fixture.queues.is_sweeping());
    fixture.queues.sweep();
    assert!(!fixture.queues.is_sweeping());
    for rebuild in [false, true] {
        let mut names = Vec::new();
        assert_eq!(fixture.queues.visit(0, usize::MAX, &mut |name, _| names.push(String::from(name))), None);
        assert_eq!(names, [&lite(1), "%LMQ%$U$other"]);
        assert_eq!((fixture.queues.count(Some("T")), fixture.queues.next_offset(&lite(2))), (1, 1));
        assert_eq!(fixture.records(&lite(1)), (1, vec![Some(deleted_at.0 / RECORD)]));
        assert!(fixture.restart(rebuild));
        fixture.queues.delete_parent("T", deleted_at);
        (0..2).for_each(|_| fixture.queues.sweep());
    }
}

#[test]
fn another_store_continues_the_offsets_of_emptied_queues() {
    let mut fixture = Fixture::new();
    (0..5000).for_each(|queue| _ = fixture.send(&lite(queue)));
    (0..7).for_each(|_| _ = fixture.send("%LMQ%lane"));
    fixture.send(&lite(4999));
    fixture.trim(fixture.visible);
    let mut other = LightQueues::new(SEGMENT, fixture.end(), true);
    for _ in 0..2 {
        fixture.queues.ends().iter().for_each(|(name, end)| other.restore_end(name, *end, Unix(9)));
        assert_eq!(other.state(&lite(0)).map(|state| state.last_stored), Some(Unix(9)), "it must not expire early");
        assert_eq!([&lite(0), &lite(4999), "%LMQ%lane", "%LMQ%new"].map(|name| other.next_offset(name)), [1, 2, 7, 0]);
        assert_eq!(other.count(None), 4096);
    }
}

#[test]
fn a_restored_queue_is_removed_only_by_a_deletion_after_its_messages() {
    let log_start = LogPos(SEGMENT);
    for (deleted_at, remaining) in [(LogPos(1), 1), (log_start, 0)] {
        let mut queues = LightQueues::new(SEGMENT, log_start, true);
        queues.restore_end(&lite(0), 10, Unix(9));
        queues.delete_parent("T", deleted_at);
        queues.sweep();
        assert_eq!((queues.count(Some("T")), queues.next_offset(&lite(0))), (remaining, 10), "{deleted_at:?}");
    }
}

#[test]
fn a_rebuild_forgets_truncated_entries_but_not_trimmed_ones() {
    let mut fixture = Fixture::new();
    // In the second round, the new entries follow an empty queue.
    for _ in 0..2 {
        (0..3).for_each(|_| _ = fixture.send(&lite(0)));
        fixture.checkpoint();
        fixture.trim(1);
        fixture.visible = 1;
        assert!(fixture.restart(true));
        assert_eq!(fixture.bounds(&lite(0)), Some((0, 1)));
    }
}

#[test]
fn an_index_in_memory_needs_no_load_and_shrinks_with_the_log() {
    let mut fixture = Fixture { queues: LightQueues::new(SEGMENT, LogPos(0), false), ..Fixture::new() };
    (0..20_000).for_each(|n| _ = fixture.send(&lite(n % 2)));
    assert_eq!((fixture.read(&lite(1), 3, 1), fixture.queues.unsaved()), ((3, vec![entry(7 * RECORD)]), 0));
    let size = fixture.queues.index.tail.bytes.len();
    fixture.trim(15_000);
    assert_eq!((fixture.read(&lite(0), 0, 1), fixture.loads), ((7500, vec![entry(15_000 * RECORD)]), 0));
    assert!(fixture.queues.index.tail.bytes.len() < size / 2);
}

#[test]
fn a_salvaged_queue_reports_no_gap_for_records_that_await_dispatch() {
    let mut fixture = Fixture::new();
    // This is the result of a salvage if the index lacks the block with offset 5, the first one in the log.
    let key = fixture.queues.table.intern(&lite(0));
    fixture.queues.table.set_head(key, Head { min: 7, max: 7, last_at: LogPos(RECORD), ..Head::default() });
    (5..7).for_each(|offset| fixture.append_at(&lite(0), offset, false));
    assert_eq!((fixture.read(&lite(0), 5, 2), fixture.queues.next_offset(&lite(0))), ((5, vec![]), 7));
    fixture.show();
    assert_eq!(fixture.read(&lite(0), 5, 2), (5, vec![entry(0), entry(RECORD)]));
}

#[test]
fn an_outdated_queue_gets_its_end_although_the_floor_is_higher() {
    let mut queues = LightQueues::new(SEGMENT, LogPos(SEGMENT), true);
    queues.restore_end(&lite(0), 3, Unix(9));
    queues.restore_end("%LMQ%$T$", 7, Unix(9));
    queues.restore_end(&lite(0), 5, Unix(9));
    assert_eq!([0, 1].map(|queue| queues.next_offset(&lite(queue))), [5, 7]);
}
