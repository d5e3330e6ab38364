//! Tests of the ConsumeQueues against a model of their files.

use super::*;

fn unit(n: u64) -> CqUnit {
    CqUnit { at: LogPos(n * 100), size: 100, tags: n as i64 }
}

#[test]
fn entry_round_trips() {
    let entry = CqUnit { at: LogPos(0x1_0000_0002), size: 91, tags: -5 };
    assert_eq!(CqUnit::decode(&entry.encode()), Some(entry));
    assert_eq!(CqUnit::decode(&[0; UNIT]), None);
}

#[test]
fn saved_entries_are_evicted_and_reloaded_as_pages() {
    let mut queues = ConsumeQueues::new(true);
    let topic = queues.intern("T");
    for n in 0..10_000 {
        assert_eq!(queues.assign(topic, 0, 1), n);
        assert!(queues.push(topic, 0, n, unit(n)));
    }
    let runs = queues.poll_save();
    assert_eq!((runs.len(), runs[0].from, runs[0].bytes.len()), (1, 0, 10_000 * UNIT));
    queues.on_saved();
    let mut out = Vec::new();
    queues.read(topic, 0, 9_990, 32, &mut out).expect("recent");
    assert_eq!(out.len(), 10);
    out.clear();
    let miss = queues.read(topic, 0, 700, 32, &mut out).expect_err("cold");
    assert_eq!(miss, CacheMiss::Units { topic: "T".into(), queue_id: 0, from: 512, count: 512, checksum: None });
    queues.on_page_loaded("T", 0, 512, &runs[0].bytes[512 * UNIT..1024 * UNIT]);
    queues.read(topic, 0, 700, 400, &mut out).expect("page");
    assert_eq!((out.len(), out[0], out[323]), (324, unit(700), unit(1023)));
}

#[test]
fn failed_save_is_retried_and_duplicate_push_is_ignored() {
    let mut queues = ConsumeQueues::new(true);
    let topic = queues.intern("T");
    queues.push(topic, 1, 0, unit(0));
    assert!(!queues.push(topic, 1, 0, unit(0)), "STO-6: dispatching twice changes nothing");
    assert_eq!(queues.poll_save().len(), 1);
    queues.push(topic, 1, 1, unit(1));
    assert!(queues.poll_save().is_empty(), "one save at a time");
    queues.on_save_failed();
    let runs = queues.poll_save();
    assert_eq!((runs[0].from, runs[0].bytes.len()), (0, 2 * UNIT));
}

#[test]
fn deletion_hides_entries_that_become_visible_afterward() {
    let mut queues = ConsumeQueues::new(true);
    let topic = queues.intern("T");
    queues.assign(topic, 0, 2);
    queues.push(topic, 0, 0, unit(0));
    queues.hide(topic, 0, 2);
    assert_eq!(queues.range(topic, 0), 1..1);
    queues.push(topic, 0, 1, unit(1));
    queues.push(topic, 0, 2, unit(2));
    assert_eq!(queues.range(topic, 0), 2..3);
}

#[test]
fn empty_queue_advances_below_an_uncommitted_record() {
    let mut queues = ConsumeQueues::new(true);
    let topic = queues.intern("T");
    queues.advance_next_offset(topic, 0, 7);
    queues.advance_empty(topic, 0, 6);
    assert_eq!((queues.bounds(topic, 0).max, queues.next_offset(topic, 0)), (6, 7));
}

#[test]
fn empty_queue_advances_to_offset_of_another_broker() {
    // This test covers guarantee ORD-1.
    let mut queues = ConsumeQueues::new(true);
    let topic = queues.intern("T");
    for n in 0..3 {
        queues.push(topic, 0, n, unit(n));
    }
    queues.advance_empty(topic, 0, 7);
    assert_eq!(queues.next_offset(topic, 0), 3, "a non-empty queue does not advance");
    queues.trim(topic, 0, 3);
    queues.advance_empty(topic, 0, 7);
    queues.advance_empty(topic, 0, 5);
    assert_eq!((queues.next_offset(topic, 0), queues.emptied().next()), (7, Some(("T", 0, 7))));
    queues.advance_empty(topic, 0, 0);
    assert_eq!(queues.assign(topic, 0, 1), 7);
    assert!(queues.push(topic, 0, 7, unit(8)));
    let mut new = ConsumeQueues::new(true);
    let topic = new.intern("T");
    let page = [0, 1, 2, 8].map(|n| unit(n).encode());
    new.restore(topic, 0, 7, 8, checksums::extend(0, page.as_flattened()));
    assert_eq!(queues.digest(), new.digest(), "recovery finds the old entries in the same page");
}

#[test]
fn trim_finds_first_retained_message_in_memory_or_on_disk() {
    // This test covers guarantee DUR-8.
    for on_disk in [false, true] {
        let mut queues = ConsumeQueues::new(on_disk);
        let topic = queues.intern("T");
        for n in 0..10_000 {
            queues.push(topic, (n % 2) as u32, n / 2, unit(n));
        }
        queues.push(topic, 2, 0, unit(3));
        let digest = queues.digest();
        let runs = queues.poll_save();
        queues.on_saved();
        for (log_start, expected) in [(3, [2, 1, 0]), (9001, [4501, 4500, 1]), (20_000, [5000, 5000, 1])] {
            let (names, plan) = queues.plan_trim(LogPos(log_start * 100));
            let mut deleted = 0;
            for ((key, id), plan) in names.into_iter().zip(plan) {
                let read = |from: u64, count| {
                    let run = runs.iter().find(|run| run.queue_id == id).expect("only saved entries are read");
                    Ok::<_, ()>(run.bytes[from as usize * UNIT..][..count * UNIT].to_vec())
                };
                let first = crate::trim::first_retained(plan.units, LogPos(log_start * 100), read);
                deleted += queues.trim(key, id, first.expect("read"));
            }
            let mins = [0, 1, 2].map(|id| queues.bounds(topic, id).min);
            assert_eq!(mins, expected, "on disk {on_disk}, {log_start}");
            assert!(deleted > 0 && queues.digest() == digest, "trimming does not change the digest");
        }
        assert_eq!(queues.bounds(topic, 0), OffsetRange { min: 5000, max: 5000 }, "all messages are deleted");
        assert_eq!(queues.assign(topic, 0, 1), 5000, "ORD-1");
        assert!(queues.push(topic, 0, 5000, unit(30_000)));
        assert_eq!(queues.bounds(topic, 0), OffsetRange { min: 5000, max: 5001 });
    }
}

#[test]
fn entries_trimmed_before_a_save_are_still_saved() {
    let mut queues = ConsumeQueues::new(true);
    let topic = queues.intern("T");
    (0..10).for_each(|n| _ = queues.push(topic, 0, n, unit(n)));
    assert_eq!(queues.trim(topic, 0, 7), 7);
    let runs = queues.poll_save();
    assert_eq!((runs[0].from, runs[0].bytes.len()), (0, 10 * UNIT));
    queues.on_saved();
    assert_eq!(queues.trim(topic, 0, 8), 1);
    assert_eq!(queues.bounds(topic, 0), OffsetRange { min: 8, max: 10 });
}

#[test]
fn restored_queue_continues_at_its_end() {
    let mut queues = ConsumeQueues::new(true);
    let topic = queues.intern("T");
    queues.restore(topic, 3, 5, 9, 77);
    assert_eq!(queues.assign(topic, 3, 2), 9);
    assert_eq!(queues.bounds(topic, 3), OffsetRange { min: 5, max: 9 });
    queues.push(topic, 1, 4, unit(4));
    queues.push(topic, 1, 7, unit(7));
    let miss = queues.read(topic, 3, 5, 10, &mut Vec::new());
    assert_eq!(miss, Err(CacheMiss::Units { topic: "T".into(), queue_id: 3, from: 0, count: 9, checksum: Some(77) }));
}

/// A model of one queue's entry files and checksum file.
#[derive(Default)]
struct Files {
    units: Vec<u8>,
    checksums: OrdMap<u64, u32>,
}

impl Files {
    fn save(&mut self, queues: &mut ConsumeQueues, fails: bool) {
        let runs = queues.poll_save();
        if fails {
            return queues.on_save_failed();
        }
        for run in runs {
            let at = run.from as usize * UNIT;
            self.units.resize(self.units.len().max(at + run.bytes.len()), 0);
            self.units[at..at + run.bytes.len()].copy_from_slice(&run.bytes);
            self.checksums.extend(run.checksums);
        }
        queues.on_saved();
    }

    fn checksum(&self, from: u64, count: u64) -> u32 {
        checksums::extend(0, &self.units[from as usize * UNIT..(from + count) as usize * UNIT])
    }
}

#[test]
fn page_checksums_always_match_the_file() {
    // This test covers guarantee STO-2.
    for (start, gap, step) in [(0, 0, 100), (0, 3, 511), (700, 0, 512), (5, 600, 700), (1023, 2, 1), (0, 0, 5000)] {
        let mut queues = ConsumeQueues::new(true);
        let mut files = Files::default();
        let topic = queues.intern("T");
        let mut next = start;
        for round in 0..(5000 / step + 5).min(600) {
            for n in 0..step {
                queues.push(topic, 0, next, unit(next));
                next += if n == step / 2 { 1 + gap } else { 1 };
            }
            files.save(&mut queues, round % 3 == 1);
            files.save(&mut queues, false);
            if round % 4 == 3 {
                queues.trim(topic, 0, queues.bounds(topic, 0).max - 1);
            }
            let max = queues.bounds(topic, 0).max;
            for page in start.div_ceil(PAGE)..max / PAGE {
                assert_eq!(
                    files.checksums.get(&page),
                    Some(&files.checksum(page * PAGE, PAGE)),
                    "page {page} from {start}"
                );
            }
            // Read an entry that was evicted from memory. If its page is only partly filled, the cache miss must carry
            // the expected checksum. Then simulate a restart, which must not change the hash over all queues
            // (`digest`).
            let queue = queues.get(topic, 0).expect("used");
            let cold = queue.recent_from;
            if let Err(CacheMiss::Units { from, count, checksum, .. }) =
                queues.read(topic, 0, cold.saturating_sub(1), 1, &mut Vec::new())
            {
                let expected = files.checksum(from, count as u64);
                assert!(checksum == Some(expected) || checksum.is_none() && count as u64 == PAGE);
            }
            let mut restored = ConsumeQueues::new(true);
            let other = restored.intern("other");
            restored.restore(other, 0, 0, 1, 9);
            restored.restore(other, 0, 0, 0, 0);
            let topic = restored.intern("T");
            restored.restore(topic, 0, start, max, files.checksum(max - max % PAGE, max % PAGE));
            assert_eq!(restored.digest(), queues.digest());
            for (max, open_crc) in [(max - 1, queue.open_crc), (max + 1, queue.open_crc), (max, queue.open_crc ^ 1)] {
                restored.restore(topic, 0, start, max, open_crc);
                assert_ne!(restored.digest(), queues.digest());
            }
        }
    }
}
