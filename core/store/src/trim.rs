//! Finds the minimum offset of a queue after retention has deleted log segments.

use core::ops::Range;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::prelude::*;

use super::consume_queue::{CqUnit, UNIT};

/// Number of ConsumeQueue entries per read when skipping gaps (placeholders for missing messages) in a queue.
const GAP_READ_COUNT: u64 = 512;

/// Returns the first queue offset in `units` whose message is at or after log position `log_start`, or `units.end` if
/// there is none. Uses binary search. `read(offset, count)` must return `count` encoded ConsumeQueue entries, starting
/// at `offset`.
pub fn first_retained<E>(
    units: Range<QueueOffset>,
    log_start: LogPos,
    mut read: impl FnMut(QueueOffset, usize) -> Result<Vec<u8>, E>,
) -> Result<QueueOffset, E> {
    let Range { start: mut low, end: mut high } = units;
    // Probe the first entry before bisecting. Usually retention has deleted nothing from the queue, and this one probe
    // ends the search.
    let mut middle = low;
    while low < high {
        // A gap entry (an offset without a message) has no log position, so use the next entry that has one.
        let mut next = middle;
        let mut retained = None;
        let mut count = 1;
        while retained.is_none() && next < high {
            let bytes = read(next, count.min(high - next) as usize)?;
            for unit in bytes.as_chunks::<UNIT>().0 {
                next += 1;
                if let Some(unit) = CqUnit::decode(unit).filter(|unit| unit.size > 0) {
                    retained = Some(unit.at >= log_start);
                    break;
                }
            }
            if bytes.is_empty() {
                break;
            }
            count = GAP_READ_COUNT;
        }
        (low, high) = if retained == Some(false) { (next, high) } else { (low, middle) };
        middle = low + (high - low) / 2;
    }
    Ok(low)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_retained_handles_gaps() {
        let find = |units: &[CqUnit], log_start: u64| {
            let mut reads = 0;
            let found = first_retained(100..100 + units.len() as u64, LogPos(log_start), |from, count| {
                reads += 1;
                let range = (from - 100) as usize..(from - 100) as usize + count;
                Ok::<_, ()>(units[range].iter().flat_map(|unit| unit.encode()).collect())
            });
            (found.expect("reads") - 100, reads)
        };
        let unit = |n: u64| CqUnit { at: LogPos(n * 100), size: 100, tags: 0 };
        let all: Vec<CqUnit> = (0..1000).map(unit).collect();
        for first in [0, 1, 37, 999, 1000] {
            assert_eq!(find(&all, first * 100).0, first);
        }
        assert_eq!(find(&all, 0).1, 1, "one read suffices if nothing is deleted");
        assert_eq!(find(&[], 50).0, 0);
        for gap in [0..3, 300..900, 40..600, 0..999, 998..1000, 0..1000] {
            let mut gapped = all.clone();
            gapped[gap.clone()].fill(CqUnit::GAP);
            for first in [0, 1, 37, 500, 999, 1000] {
                let at = find(&gapped, first * 100).0 as usize;
                let visible: Vec<_> = gapped[at..].iter().filter(|unit| unit.size > 0).collect();
                let retained: Vec<_> = gapped.iter().filter(|unit| unit.size > 0 && unit.at.0 >= first * 100).collect();
                assert_eq!(visible, retained, "gap {gap:?}, first {first}");
            }
        }
    }
}
