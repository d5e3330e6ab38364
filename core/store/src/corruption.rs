//! The list of known corrupt log ranges, sorted by position and with adjacent ranges merged.
//!
//! The list is reported to operators and determines which records to fetch from replicas. Corrupt data is never served
//! whether or not it is listed, so the list can have a size limit: a range that is left out is detected again on the
//! next read. The checkpoint persists each range until retention deletes that part of the log.

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;

/// Maximum number of corrupt log ranges that the store tracks.
pub const MAX_RANGES: usize = 128;

/// A flushed log range that contains no valid record. The bytes stay in the log and are never served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptRange {
    pub at: LogPos,
    /// Length in bytes.
    pub len: u64,
}

impl CorruptRange {
    /// Returns the position after the last byte.
    pub fn end(self) -> LogPos {
        LogPos(self.at.0.saturating_add(self.len))
    }
}

/// Adds a range to the list and merges it with any range that it overlaps or adjoins. Returns whether the list changed.
pub fn add(list: &mut Vec<CorruptRange>, new: CorruptRange) -> bool {
    let from = list.partition_point(|old| old.end() < new.at);
    let to = list.partition_point(|old| old.at <= new.end());
    let touched = list.get(from..to).unwrap_or_default();
    if new.len == 0 || touched.iter().any(|old| old.at <= new.at && new.end() <= old.end()) {
        return false;
    }
    if touched.is_empty() && list.len() >= MAX_RANGES {
        return false;
    }
    let at = touched.first().map_or(new.at, |old| old.at.min(new.at));
    let end = touched.last().map_or(new.end(), |old| old.end().max(new.end()));
    list.splice(from..to, [CorruptRange { at, len: end.0 - at.0 }]);
    true
}

/// Removes a repaired range from the list, splitting the range that contains it if necessary.
pub fn remove(list: &mut Vec<CorruptRange>, repaired: CorruptRange) {
    let contains = |range: &CorruptRange| range.at <= repaired.at && repaired.end() <= range.end();
    let Some((index, range)) = list.iter().copied().enumerate().find(|(_, range)| contains(range)) else { return };
    let rest = [(range.at, repaired.at), (repaired.end(), range.end())]
        .map(|(at, end)| CorruptRange { at, len: end.0 - at.0 });
    list.splice(index..=index, rest.into_iter().filter(|rest| rest.len > 0));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remove_keeps_the_rest_of_the_range() {
        let range = |at, len| CorruptRange { at: LogPos(at), len };
        let mut list = [range(50, 10), range(100, 30)].into();
        remove(&mut list, range(110, 5));
        assert_eq!(list, [range(50, 10), range(100, 10), range(115, 15)]);
        remove(&mut list, range(50, 10));
        remove(&mut list, range(115, 5));
        remove(&mut list, range(90, 20));
        assert_eq!(list, [range(100, 10), range(120, 10)]);
    }

    #[test]
    fn add_merges_adjacent_ranges_and_reports_changes() {
        let mut list = Vec::new();
        let range = |at, len| CorruptRange { at: LogPos(at), len };
        assert!(add(&mut list, range(100, 10)) && add(&mut list, range(200, 10)) && add(&mut list, range(50, 10)));
        assert!(!add(&mut list, range(102, 3)) && !add(&mut list, range(300, 0)));
        assert!(add(&mut list, range(110, 90)));
        assert_eq!(list, [range(50, 10), range(100, 110)]);
        for n in 0..1000 {
            add(&mut list, range(1000 + 10 * n, 5));
        }
        assert_eq!(list.len(), MAX_RANGES);
        assert!(add(&mut list, range(0, u64::MAX)));
        assert_eq!(list, [range(0, u64::MAX)]);
    }
}
