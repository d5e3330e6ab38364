//! Collects the keys of changed table rows, which a Raft leader replicates.

use skylark_core::ordered::OrdSet;

/// The keys that have changed since they were last taken. Collects nothing unless tracking is on.
#[derive(Clone, Debug)]
pub struct ChangeSet<K>(Option<OrdSet<K>>);

impl<K> Default for ChangeSet<K> {
    fn default() -> Self {
        Self(None)
    }
}

impl<K: Ord> ChangeSet<K> {
    /// Records a change. `key` is called only if tracking is on.
    #[inline]
    pub fn mark(&mut self, key: impl FnOnce() -> K) {
        if let Some(keys) = self.0.as_mut().filter(|_| cfg!(feature = "raft")) {
            keys.insert(key());
        }
    }

    /// Turns tracking on.
    #[cfg(feature = "raft")]
    pub fn start(&mut self) {
        self.0 = Some(OrdSet::new());
    }

    /// Removes and returns the changed keys.
    #[cfg(feature = "raft")]
    pub fn take(&mut self) -> OrdSet<K> {
        self.0.as_mut().map_or_default(core::mem::take)
    }
}
