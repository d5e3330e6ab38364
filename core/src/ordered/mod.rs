//! An ordered map and set, which generate a fraction of the code of `BTreeMap` and `BTreeSet`.
//!
//! The servers have about 170 kinds of table, and the compiler generates a map's code for each kind. An [`OrdMap`] is a
//! B-tree with only two levels: a sorted list of sorted chunks of up to 4 KiB. A lookup takes logarithmic time. An insertion
//! or a removal also shifts part of one chunk. When a chunk splits or merges, the list shifts by 24 bytes per chunk, which
//! averages about a microsecond per operation with ten million entries. The methods behave like those of `BTreeMap`.
//!
//! Invariants:
//! - No chunk is empty.
//! - Two adjacent chunks together are more than half full, so memory use follows the number of entries.

mod iter;
mod set;
#[cfg(test)]
mod tests;

use core::borrow::Borrow;
use core::ops::{Bound, Index, RangeBounds};
use core::{fmt, mem};

use iter::Walk;

use crate::prelude::*;
pub use iter::{IntoIter, IntoKeys, IntoValues, Iter, IterMut, Keys, Values, ValuesMut};
pub use set::OrdSet;

/// A map that iterates in key order.
#[derive(Clone)]
pub struct OrdMap<K, V> {
    chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The index of a chunk, and an index in that chunk. Only a position in the last chunk can be at the end of its chunk.
type Position = (usize, usize);

impl<K, V> OrdMap<K, V> {
    /// The maximum number of entries in a chunk. It is a power of two, like the capacity of a growing vector.
    const CHUNK: usize = {
        let fitting = 4096 / (size_of::<(K, V)>() + 1);
        if fitting < 32 { 32 } else { 1 << fitting.ilog2() }
    };

    pub const fn new() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter(Walk::new(self.chunks.iter()))
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut(Walk::new(self.chunks.iter_mut()))
    }

    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter().0)
    }

    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter().0)
    }

    pub fn values_mut(&mut self) -> ValuesMut<'_, K, V> {
        ValuesMut(self.iter_mut().0)
    }

    pub fn into_keys(self) -> IntoKeys<K, V> {
        IntoKeys(self.into_iter().0)
    }

    pub fn into_values(self) -> IntoValues<K, V> {
        IntoValues(self.into_iter().0)
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.first()?.first()?;
        Some((key, value))
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.chunks.last()?.last()?;
        Some((key, value))
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at((0, 0))) }
    }

    /// Keeps only the entries for which `keep` returns `true`. Visits them in key order.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.retain_dyn(&mut keep);
    }

    /// Takes a trait object, so that all callers share one copy of the code.
    fn retain_dyn(&mut self, keep: &mut dyn FnMut(&K, &mut V) -> bool) {
        let mut chunk = 0;
        while let Some(entries) = self.chunks.get_mut(chunk) {
            self.len -= entries.len();
            entries.retain_mut(|(key, value)| keep(key, value));
            self.len += entries.len();
            chunk += 1;
        }
        while chunk > 0 {
            chunk -= 1;
            self.compact(chunk);
        }
    }

    fn insert_at(&mut self, (mut chunk, mut index): Position, entry: (K, V)) -> &mut (K, V) {
        if self.chunks.is_empty() {
            self.chunks.reserve_exact(1);
            self.chunks.insert(0, Vec::new());
        } else if self.chunks[chunk].len() >= Self::CHUNK {
            // Ascending keys leave full chunks behind.
            let middle = if index == Self::CHUNK { index } else { Self::CHUNK / 2 };
            let tail = self.chunks[chunk].split_off(middle);
            self.chunks.insert(chunk + 1, tail);
            if index >= middle {
                chunk += 1;
                index -= middle;
            }
        }
        self.len += 1;
        let entries = &mut self.chunks[chunk];
        entries.insert(index, entry);
        &mut entries[index]
    }

    fn remove_at(&mut self, (chunk, index): Position) -> (K, V) {
        let entry = self.chunks[chunk].remove(index);
        self.len -= 1;
        self.compact(chunk);
        if chunk > 0 {
            self.compact(chunk - 1);
        }
        entry
    }

    /// Restores the invariants for a chunk that has lost entries, and its successor.
    fn compact(&mut self, chunk: usize) {
        while let Some([entries, next]) = self.chunks.get_mut(chunk..chunk + 2)
            && entries.len() + next.len() <= Self::CHUNK / 2
        {
            entries.append(next);
            self.chunks.remove(chunk + 1);
        }
        match self.chunks.get_mut(chunk) {
            Some(entries) if entries.is_empty() => drop(self.chunks.remove(chunk)),
            Some(entries) if entries.capacity() > 8 * entries.len() => entries.shrink_to(2 * entries.len()),
            _ => {}
        }
    }
}

impl<K: Ord, V> OrdMap<K, V> {
    /// Returns the position of the first entry that is not below `key` or, with `after`, that is above it.
    fn seek<Q: Ord + ?Sized>(&self, key: &Q, after: bool) -> Position
    where
        K: Borrow<Q>,
    {
        let precedes = |entry: &(K, V)| (entry.0.borrow().cmp(key) as i8) < i8::from(after);
        let mut low = 0;
        let mut high = self.chunks.len().saturating_sub(1);
        while low < high {
            let middle = usize::midpoint(low, high);
            if self.chunks[middle].last().is_some_and(precedes) { low = middle + 1 } else { high = middle }
        }
        let Some(entries) = self.chunks.get(low) else { return (0, 0) };
        let chunk = low;
        low = 0;
        high = entries.len();
        while low < high {
            let middle = usize::midpoint(low, high);
            if precedes(&entries[middle]) { low = middle + 1 } else { high = middle }
        }
        (chunk, low)
    }

    /// Returns the position of `key`, or else the position at which to insert it.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let at = self.seek(key, false);
        match self.chunks.get(at.0) {
            Some(entries) if at.1 < entries.len() && entries[at.1].0.borrow().cmp(key).is_eq() => Ok(at),
            _ => Err(at),
        }
    }

    /// Returns the start and the end of a range. A reversed range is empty.
    fn locate<Q: Ord + ?Sized>(&self, start: Bound<&Q>, end: Bound<&Q>) -> (Position, Position)
    where
        K: Borrow<Q>,
    {
        let from = match start {
            Bound::Included(key) | Bound::Excluded(key) => self.seek(key, matches!(start, Bound::Excluded(_))),
            Bound::Unbounded => (0, 0),
        };
        let to = match end {
            Bound::Included(key) | Bound::Excluded(key) => self.seek(key, matches!(end, Bound::Included(_))),
            Bound::Unbounded => (self.chunks.len().saturating_sub(1), self.chunks.last().map_or(0, Vec::len)),
        };
        (from, to.max(from))
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Ok((chunk, index)) = self.find(key) else { return None };
        let (key, value) = &self.chunks[chunk][index];
        Some((key, value))
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let Ok((chunk, index)) = self.find(key) else { return None };
        Some(&self.chunks[chunk][index].1)
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok((chunk, index)) = self.find(key) else { return None };
        Some(&mut self.chunks[chunk][index].1)
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    /// Inserts a value and returns the previous value of the key.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok((chunk, index)) => Some(mem::replace(&mut self.chunks[chunk][index].1, value)),
            Err(at) => {
                self.insert_at(at, (key, value));
                None
            }
        }
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { found: self.find(&key), map: self, key }
    }

    /// Returns the stored key and the value for `key`, inserting the entry from `make` first if the key is missing. The
    /// key is borrowed, so finding an existing entry does not allocate.
    pub fn get_or_insert_entry<Q: Ord + ?Sized>(&mut self, key: &Q, make: impl FnOnce() -> (K, V)) -> (&K, &mut V)
    where
        K: Borrow<Q>,
    {
        let (key, value) = match self.find(key) {
            Ok((chunk, index)) => &mut self.chunks[chunk][index],
            Err(at) => self.insert_at(at, make()),
        };
        (key, value)
    }

    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.find(key) else { return None };
        Some(self.remove_at(at))
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Some(self.remove_entry(key)?.1)
    }

    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        Iter(Walk::between(&self.chunks, self.locate(range.start_bound(), range.end_bound())))
    }

    pub fn range_mut<Q: Ord + ?Sized, R: RangeBounds<Q>>(&mut self, range: R) -> IterMut<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let bounds = self.locate(range.start_bound(), range.end_bound());
        IterMut(Walk::between_mut(&mut self.chunks, bounds))
    }

    /// Removes the entries below `key`, and returns them.
    #[must_use]
    pub fn take_below(&mut self, key: &K) -> Self {
        let (chunk, index) = self.seek(key, false);
        let mut chunks: Vec<_> = self.chunks.drain(..chunk).collect();
        if index > 0 {
            chunks.push(self.chunks[0].drain(..index).collect());
            self.compact(0);
        }
        let mut taken = Self { len: chunks.iter().map(Vec::len).sum(), chunks };
        self.len -= taken.len;
        taken.compact(chunk.saturating_sub(1));
        taken
    }
}

/// The place of a key in an [`OrdMap`], which may have no value yet.
pub struct Entry<'a, K, V> {
    map: &'a mut OrdMap<K, V>,
    key: K,
    found: Result<Position, Position>,
}

impl<'a, K, V> Entry<'a, K, V> {
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        match self.found {
            Ok((chunk, index)) => &mut self.map.chunks[chunk][index].1,
            Err(at) => &mut self.map.insert_at(at, (self.key, make())).1,
        }
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    #[must_use]
    pub fn and_modify(self, change: impl FnOnce(&mut V)) -> Self {
        if let Ok((chunk, index)) = self.found {
            change(&mut self.map.chunks[chunk][index].1);
        }
        self
    }
}

impl<K, V> Default for OrdMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for OrdMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for OrdMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let mut others = other.iter();
        self.len == other.len && self.iter().all(|entry| others.next() == Some(entry))
    }
}

impl<K: Eq, V: Eq> Eq for OrdMap<K, V> {}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for OrdMap<K, V> {
    type Output = V;

    /// Returns the value of `key`. Panics if the key is missing.
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the key is in the map")
    }
}

impl<K: Ord, V> Extend<(K, V)> for OrdMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for OrdMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for OrdMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}
