//! A map for operations in flight, which get ascending IDs and mostly complete in that order.

use alloc::collections::VecDeque;

/// A deque sorted by key. Unlike in a [`VecMap`](super::VecMap), removing one of the oldest entries is cheap, at the cost
/// of more code. The methods behave like those of `BTreeMap`.
#[derive(Debug)]
pub struct DequeMap<K, V>(VecDeque<(K, V)>);

impl<K, V> Default for DequeMap<K, V> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<K: Ord, V> DequeMap<K, V> {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().map(|(key, value)| (key, value))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.0.iter_mut().map(|(key, value)| (&*key, value))
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    fn find(&self, key: &K) -> Result<usize, usize> {
        match (self.0.front(), self.0.back()) {
            (Some((first, _)), _) if first == key => Ok(0),
            (_, Some((last, _))) if last == key => Ok(self.0.len() - 1),
            (_, Some((last, _))) if last > key => self.0.binary_search_by(|(probe, _)| probe.cmp(key)),
            _ => Err(self.0.len()),
        }
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        Some(&self.0.get(self.find(key).ok()?)?.1)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        Some(&mut self.0.get_mut(self.find(key).ok()?)?.1)
    }

    pub fn insert(&mut self, key: K, value: V) {
        match self.find(&key) {
            Ok(index) => self.0[index].1 = value,
            Err(index) => self.0.insert(index, (key, value)),
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        Some(self.0.remove(self.find(key).ok()?)?.1)
    }
}
