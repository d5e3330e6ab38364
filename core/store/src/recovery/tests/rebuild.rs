//! Tests of rebuilding corrupt ConsumeQueue entries from the log.

use super::*;
use crate::consume_queue::rebuild::{RebuildRange, RebuildResult, rebuild};

fn read(log: &[u8]) -> impl FnMut(LogPos, &mut [u8]) -> Result<(), ()> {
    move |at, out| {
        let stored = log.get(at.0 as usize..).unwrap_or_default();
        let len = stored.len().min(out.len());
        out[..len].copy_from_slice(&stored[..len]);
        out[len..].fill(0);
        Ok(())
    }
}

#[test]
fn corrupt_entries_are_rebuilt_from_the_log() {
    // This test covers guarantees STO-2 and STO-4.
    let (mut image, at) = written(4096, 301);
    image.open();
    let intact = image.units[&("T".to_string(), 1)].clone();
    let log = LogPos(0)..LogPos(image.log.len() as u64);
    let levels = &DelayLevels::default();
    let target = |from| RebuildRange { topic: "T", queue_id: 1, from, segment: 4096, log: log.clone(), levels };
    let check = |from: usize, to: usize, corrupt: &dyn Fn(&mut [u8])| {
        let mut units = intact[from * UNIT..to * UNIT].to_vec();
        corrupt(&mut units);
        let changed =
            units.as_chunks::<UNIT>().0.iter().zip(intact[from * UNIT..].as_chunks::<UNIT>().0).filter(|(a, b)| a != b);
        let changed = changed.count();
        assert_eq!(rebuild(&target(from as u64), &mut units, read(&image.log)), RebuildResult { changed, lost: 0 });
        assert!(units == intact[from * UNIT..to * UNIT]);
    };
    check(0, 100, &|_| {});
    check(0, 100, &|units| units.fill(0));
    check(40, 60, &|units| units.fill(0xFF));
    check(40, 60, &|units| units.copy_within(5 * UNIT..9 * UNIT, 0));
    for bit in (0..100 * UNIT * 8).step_by(67) {
        check(0, 100, &|units| units[bit / 8] ^= 1 << (bit % 8));
    }
    // Rebuild ConsumeQueue entries that have no valid record in the log. The rebuild keeps such an entry if its log
    // position is between those of its neighbors, and otherwise replaces it with `CqUnit::GAP`.
    let mut unmatched = intact[..10 * UNIT].to_vec();
    let other_queue = RebuildRange { queue_id: 7, ..target(0) };
    assert_eq!(rebuild(&other_queue, &mut unmatched, read(&image.log)).lost, 10);
    let mut log = image.log.clone();
    log[at[31].0 as usize + 50] ^= 1;
    let mut units = intact.clone();
    assert_eq!(rebuild(&target(0), &mut units, read(&log)), RebuildResult { changed: 0, lost: 1 });
    assert!(units == intact, "a plausible entry is kept");
    units[10 * UNIT] ^= 1;
    assert_eq!(rebuild(&target(0), &mut units, read(&log)), RebuildResult { changed: 1, lost: 1 });
    assert_eq!(CqUnit::decode(units[10 * UNIT..].first_chunk().expect("a unit")), Some(CqUnit::GAP));
    units[10 * UNIT..11 * UNIT].copy_from_slice(&intact[10 * UNIT..11 * UNIT]);
    assert!(units == intact);
}

#[test]
fn digest_detects_corrupt_queue_end_and_survives_restarts() {
    // This test covers guarantees STO-2, STO-4 and STO-6.
    let (mut image, at) = written(16_384, 2_000);
    let end = image.log.len();
    image.log.truncate(at[1_700].0 as usize);
    let digest = image.open().queues.digest();
    let again = image.open();
    assert_eq!((again.queues.digest(), again.report.rebuilt), (digest, false));
    let good = image.clone();
    // The queue has 567 entries. The first 512 form a full page, which has its own checksum. The other entries are
    // protected only by a hash in the checkpoint, so corrupt those to test that hash.
    for byte in (512 * UNIT..567 * UNIT).step_by(23) {
        let mut bad = good.clone();
        bad.units.get_mut(&("T".into(), 1)).expect("queue")[byte] ^= 0x40;
        let store = bad.open();
        assert!(store.report.rebuilt, "byte {byte}");
        assert!(store.queues.digest() == digest && bad.units == good.units, "byte {byte}");
    }
    // Simulate a crash after further appends. The queue files already contain some or all of the ConsumeQueue entries
    // that follow the checkpoint.
    let (intact, _) = written(16_384, 2_000);
    let mut all = intact.clone();
    let digest = all.open().queues.digest();
    for keep in [567 * UNIT, 600 * UNIT, 667 * UNIT] {
        let mut crashed = good.clone();
        crashed.log.clone_from(&intact.log);
        assert_eq!(crashed.log.len(), end);
        for (queue, units) in &mut crashed.units {
            *units = all.units[queue][..keep.min(all.units[queue].len())].to_vec();
        }
        let store = crashed.open();
        assert_eq!((store.queues.digest(), store.report.rebuilt), (digest, false));
        assert!(crashed.units == all.units);
    }
}

#[test]
fn corruption_is_reported_until_repaired_or_deleted() {
    // This test covers guarantee STO-3.
    let (mut image, at) = written(4096, 301);
    image.open();
    let intact = image.clone();
    image.log[at[100].0 as usize + 50] ^= 1;
    image.units.clear();
    let expected = vec![CorruptRange { at: at[100], len: at[101].0 - at[100].0 }];
    for _ in 0..3 {
        assert_eq!(image.open().report.corrupt, expected, "reported even when nothing is scanned");
    }
    let mut trimmed = image.clone();
    trimmed.start = 4096 * (at[101].0 / 4096);
    assert_eq!(trimmed.open().report.corrupt, expected, "the corrupt segment still exists");
    trimmed.start += 4096;
    assert_eq!(trimmed.open().report.corrupt, vec![]);
    image.log = intact.log;
    image.units.clear();
    assert_eq!(image.open().report.corrupt, vec![]);
    assert!(image.units == intact.units);
}
