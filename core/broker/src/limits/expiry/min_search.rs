//! A resumable search for the first message of a queue that was stored at or after a cutoff time.
//!
//! The search gallops from its previous result and then bisects, so a cutoff that has barely moved costs few reads. It
//! keeps its progress across cache misses. Like every search by time, it relies on store times increasing in a queue.

use skylark_core::ids::QueueOffset;
use skylark_core::time::Unix;
use skylark_store::CacheMiss;
use skylark_store::consume_queue::OffsetRange;

/// The state of the search in one queue.
#[derive(Debug, Default)]
pub struct MinSearch {
    /// All messages below this offset were stored before `cutoff`. Only a message that was read raises it, because a
    /// replica's queue grows backward when it receives kept records.
    low: QueueOffset,
    cutoff: Unix,
    /// The distance from `low` of the next probe while `high` is unknown.
    step: u64,
    /// The lowest known offset of a message that is not older than `cutoff`, with its store time.
    high: Option<(QueueOffset, Unix)>,
    /// The offset below which the broker has reported the messages that expired unconsumed.
    pub reported: QueueOffset,
}

impl MinSearch {
    /// Returns an offset below which all messages were stored before `cutoff`, without reading any.
    pub fn known_min(&self, cutoff: Unix) -> QueueOffset {
        if cutoff < self.cutoff { 0 } else { self.low }
    }

    /// Returns the first offset within `bounds` whose message was not stored before `cutoff`, or the end. `stored_at`
    /// returns a message's store time, or `None` if its record is unreadable.
    pub fn run(
        &mut self,
        bounds: OffsetRange,
        cutoff: Unix,
        stored_at: &dyn Fn(QueueOffset) -> Result<Option<Unix>, CacheMiss>,
    ) -> Result<QueueOffset, CacheMiss> {
        if cutoff < self.cutoff || self.high.map_or(self.low, |(high, _)| high) > bounds.max {
            *self = Self::default();
        }
        if let Some((high, _)) = self.high.take_if(|(_, stored)| *stored < cutoff) {
            self.low = high + 1;
            self.step = 0;
        }
        self.high.take_if(|(high, _)| *high < bounds.min);
        self.cutoff = cutoff;
        let mut low = self.low.max(bounds.min);
        let mut end = self.high.map_or(bounds.max, |(high, _)| high);
        while low < end {
            let distance = if end < bounds.max { (end - low) / 2 } else { self.step.min(end - low - 1) };
            let probe = low + distance;
            // An unreadable record says nothing about the age of the messages before it, so use the next readable one.
            let mut times = (probe..end).map(|offset| stored_at(offset).map(|time| time.map(|time| (offset, time))));
            match times.find_map(Result::transpose).transpose()? {
                Some((offset, stored)) if stored < cutoff => {
                    low = offset + 1;
                    self.low = low;
                    self.step = self.step.saturating_mul(2) | 1;
                }
                Some((_, stored)) => {
                    end = probe;
                    self.high = Some((probe, stored));
                }
                None => end = probe,
            }
        }
        self.step = 0;
        Ok(low)
    }
}

#[cfg(test)]
mod tests {
    use core::cell::{Cell, RefCell};

    use super::*;
    use skylark_core::ids::LogPos;

    const MILLION: OffsetRange = OffsetRange { min: 0, max: 1_000_000 };

    #[test]
    fn finds_every_boundary_as_the_cutoff_moves_in_either_direction() {
        let mut search = MinSearch::default();
        for cutoff in (0..25).chain((0..25).rev()).chain([3, 20, 7, 24]) {
            let found = search.run(OffsetRange { min: 2, max: 40 }, Unix(cutoff), &|at| Ok(Some(Unix(at as i64 / 2))));
            assert_eq!(found, Ok((2 * cutoff as u64).clamp(2, 40)), "cutoff {cutoff}");
        }
    }

    #[test]
    fn messages_that_arrive_below_the_minimum_are_served() {
        let stored_at = |at: u64| Ok(Some(Unix(at as i64)));
        let mut search = MinSearch::default();
        assert_eq!(search.run(OffsetRange { min: 92, max: 100 }, Unix(10), &stored_at), Ok(92));
        assert_eq!(search.known_min(Unix(10)), 0);
        assert_eq!(search.run(OffsetRange { min: 0, max: 100 }, Unix(10), &stored_at), Ok(10));
    }

    #[test]
    fn an_unreadable_record_hides_no_earlier_message() {
        for unreadable in 11..40 {
            let stored_at = |at: u64| Ok((!(unreadable..unreadable + 9).contains(&at)).then_some(Unix(at as i64)));
            assert_eq!(MinSearch::default().run(OffsetRange { min: 0, max: 40 }, Unix(10), &stored_at), Ok(10));
        }
    }

    #[test]
    fn a_cache_of_one_record_needs_logarithmically_many_loads() {
        let cached = Cell::new(None);
        let mut search = MinSearch::default();
        let mut loads = 0;
        let stored_at = |at: u64| match cached.replace(Some(at)) {
            Some(loaded) if loaded == at => Ok(Some(Unix(at as i64))),
            _ => Err(CacheMiss::Log { at: LogPos(at), len: 1 }),
        };
        while search.run(MILLION, Unix(700_001), &stored_at).is_err() {
            loads += 1;
            assert!(loads <= 40);
        }
        assert_eq!(search.known_min(Unix(700_001)), 700_001);
    }

    #[test]
    fn a_small_move_of_the_cutoff_reads_only_nearby_records() {
        let probes = RefCell::new(alloc::vec::Vec::new());
        let mut search = MinSearch::default();
        let stored_at = |at: u64| {
            probes.borrow_mut().push(at);
            Ok(Some(Unix(at as i64)))
        };
        assert_eq!(search.run(MILLION, Unix(5000), &stored_at), Ok(5000));
        probes.take();
        assert_eq!(search.run(MILLION, Unix(5000), &stored_at), Ok(5000));
        assert!(probes.take().is_empty());
        assert_eq!(search.run(MILLION, Unix(5010), &stored_at), Ok(5010));
        assert!(probes.take().iter().all(|at| (5000..5020).contains(at)));
    }
}
