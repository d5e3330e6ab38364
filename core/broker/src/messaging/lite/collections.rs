//! Two small collections whose operations take logarithmic time.

use core::borrow::Borrow;

use skylark_core::ordered::{OrdMap, OrdSet};

/// A first-in, first-out queue without duplicates, from which any item can be removed.
#[derive(Debug)]
pub struct Fifo<T> {
    items: OrdMap<i64, T>,
    ranks: OrdMap<T, i64>,
}

impl<T> Default for Fifo<T> {
    fn default() -> Self {
        Self { items: OrdMap::new(), ranks: OrdMap::new() }
    }
}

impl<T: Ord + Clone> Fifo<T> {
    /// Appends an item, unless it is already queued.
    pub fn push(&mut self, item: T) {
        if !self.ranks.contains_key(&item) {
            self.insert(self.items.last_key_value().map_or(0, |(rank, _)| rank + 1), item);
        }
    }

    /// Makes an item the first one.
    pub fn push_front(&mut self, item: T) {
        self.remove(&item);
        self.insert(self.items.first_key_value().map_or(0, |(rank, _)| rank - 1), item);
    }

    fn insert(&mut self, rank: i64, item: T) {
        self.ranks.insert(item.clone(), rank);
        self.items.insert(rank, item);
    }

    pub fn pop(&mut self) -> Option<T> {
        let (_, item) = self.items.pop_first()?;
        self.ranks.remove(&item);
        Some(item)
    }

    pub fn remove(&mut self, item: &T) {
        if let Some(rank) = self.ranks.remove(item) {
            self.items.remove(&rank);
        }
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }
}

/// A map from each key to a non-empty set of values.
#[derive(Debug)]
pub struct Index<K, V>(OrdMap<K, OrdSet<V>>);

impl<K, V> Default for Index<K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

impl<K: Ord, V: Ord> Index<K, V> {
    pub fn insert(&mut self, key: K, value: V) {
        self.0.entry(key).or_default().insert(value);
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q, value: &V)
    where
        K: Borrow<Q>,
    {
        let Some(values) = self.0.get_mut(key) else { return };
        values.remove(value);
        if values.is_empty() {
            self.0.remove(key);
        }
    }

    /// Returns the values of a key in ascending order.
    pub fn get<'a, Q: Ord + ?Sized>(&'a self, key: &Q) -> impl Iterator<Item = &'a V> + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
    {
        self.0.get(key).into_iter().flatten()
    }
}
