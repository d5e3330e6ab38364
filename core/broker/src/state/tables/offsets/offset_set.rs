//! A set of queue offsets that stores consecutive ones as one range.

use core::ops::Range;

use skylark_core::ordered::OrdMap;

#[derive(Clone, Debug, Default)]
pub(super) struct OffsetSet {
    /// The start of each range by its end. Ranges neither overlap nor touch.
    starts: OrdMap<i64, i64>,
    len: usize,
}

impl OffsetSet {
    pub const fn len(&self) -> usize {
        self.len
    }

    pub fn range_count(&self) -> usize {
        self.starts.len()
    }

    pub fn first(&self) -> Option<i64> {
        self.starts.values().next().copied()
    }

    pub fn contains(&self, offset: i64) -> bool {
        self.within(offset..offset.saturating_add(1)).next().is_some()
    }

    /// Returns the parts of the ranges that lie within `bounds`, in ascending order.
    pub fn within(&self, bounds: Range<i64>) -> impl Iterator<Item = Range<i64>> {
        let Range { start: from, end: to } = bounds;
        let ranges = self.starts.range(from.saturating_add(1)..);
        ranges.map(move |(end, start)| from.max(*start)..to.min(*end)).take_while(|range| !range.is_empty())
    }

    pub fn count(&self, bounds: Range<i64>) -> i64 {
        self.within(bounds).map(|range| range.end - range.start).sum()
    }

    pub fn insert(&mut self, range: Range<i64>) {
        if range.is_empty() {
            return;
        }
        self.remove(range.clone());
        self.len += (range.end - range.start) as usize;
        let start = self.starts.remove(&range.start).unwrap_or(range.start);
        let following = self.starts.range(range.end..).next().filter(|(_, start)| **start == range.end);
        let end = following.map_or(range.end, |(end, _)| *end);
        self.starts.insert(end, start);
    }

    pub fn remove(&mut self, range: Range<i64>) {
        while let Some((&end, &start)) = self.starts.range(range.start.saturating_add(1)..).next()
            && start.max(range.start) < range.end
        {
            self.len -= (end.min(range.end) - start.max(range.start)) as usize;
            if range.end < end {
                self.starts.insert(end, range.end);
            } else {
                self.starts.remove(&end);
            }
            if start < range.start {
                self.starts.insert(range.start, start);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skylark_core::prelude::*;

    #[test]
    fn set_agrees_with_a_bitmap() {
        let ranges = || (0..6).flat_map(|start| (start..=6).map(move |end| start..end));
        for (mask, range, is_insert) in
            (0..64).flat_map(|mask| ranges().flat_map(move |range| [true, false].map(|it| (mask, range.clone(), it))))
        {
            let mut set = OffsetSet::default();
            (0..6).filter(|offset| mask >> offset & 1 == 1).for_each(|offset| set.insert(offset..offset + 1));
            if is_insert {
                set.insert(range.clone());
            } else {
                set.remove(range.clone());
            }
            let has = |offset: &i64| if range.contains(offset) { is_insert } else { mask >> offset & 1 == 1 };
            let expected: Vec<i64> = (0..6).filter(has).collect();
            assert_eq!(set.within(0..i64::MAX).flatten().collect::<Vec<_>>(), expected);
            assert_eq!((set.len(), set.range_count()), (expected.len(), expected.chunk_by(|a, b| a + 1 == *b).count()));
            assert!((0..6).all(|offset| set.contains(offset) == has(&offset)));
        }
    }
}
