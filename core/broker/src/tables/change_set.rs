//! Collects the keys of changed table rows, which a Raft leader replicates.

use alloc::collections::BTreeSet;

/// The keys that have changed since they were last taken. Collects nothing unless tracking is on.
#[derive(Clone, Debug)]
pub struct ChangeSet<K>(Option<BTreeSet<K>>);

impl<K> Default for ChangeSet<K> {
    fn default() -> Self {
        Self(None)
    }
}

impl<K: Ord> ChangeSet<K> {
    /// Records a change. `key` is called only if tracking is on.
    #[inline]
    pub fn mark(&mut self, key: impl FnOnce() -> K) {
        if let Some(keys) = self.0.as_mut().filter(|_| skylark_core::wire::ha::HAS_RAFT) {
            keys.insert(key());
        }
    }

    /// Turns tracking on.
    #[cfg(feature = "raft")]
    pub fn start(&mut self) {
        self.0 = Some(BTreeSet::new());
    }

    /// Removes and returns the changed keys.
    #[cfg(feature = "raft")]
    pub fn take(&mut self) -> BTreeSet<K> {
        self.0.as_mut().map(core::mem::take).unwrap_or_default()
    }
}
