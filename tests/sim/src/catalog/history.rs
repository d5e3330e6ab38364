//! Decides which values an item may have once the copies converge (CAT-5).
//!
//! An acknowledged change replaces the values that its broker knew of. Of two changes that did not know of each other,
//! either may win. A change without an acknowledgment may take effect, or not.

use std::collections::BTreeMap;

/// The number of the change that set an item, or `None` if the item does not exist.
pub type Value = Option<i32>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Broker,
    Cluster,
    /// A cluster-wide change that the owner adopts at some later time.
    Lockout,
}

#[derive(Clone, Debug)]
pub struct Change {
    pub id: i32,
    /// The broker whose store has the change.
    pub broker: usize,
    pub scope: Scope,
    /// The new value on each broker, and whether that broker must take it.
    pub effects: BTreeMap<usize, (Value, bool)>,
    /// Whether the change deletes or disables the item.
    pub is_removal: bool,
    /// The definition in the broker's copy before the change.
    pub replaces: Value,
    /// Whether the broker had the row on which the copies last converged.
    pub is_informed: bool,
    pub sent_at: u64,
    pub acked_at: Option<u64>,
}

impl Change {
    fn follows(&self, earlier: &Self) -> bool {
        let is_next = self.broker == earlier.broker && earlier.acked_at.is_some_and(|at| at < self.sent_at);
        match earlier.scope {
            Scope::Broker => is_next,
            Scope::Cluster => is_next || self.scope != Scope::Broker && self.replaces == Some(earlier.id),
            Scope::Lockout => false,
        }
    }
}

/// The changes to one item since the copies last converged.
#[derive(Debug, Default)]
pub struct ItemHistory {
    /// Each broker's value at that time.
    pub converged: BTreeMap<usize, Value>,
    pub changes: Vec<Change>,
    /// The values that a broker may have brought back from an older store.
    pub restored: Vec<(usize, Value)>,
}

impl ItemHistory {
    pub fn on_response(&mut self, time: u64, id: i32, is_success: bool) {
        let Some(at) = self.changes.iter().position(|change| change.id == id) else { return };
        if is_success {
            self.changes[at].acked_at = Some(time);
        } else if self.changes[at].sent_at == time {
            // Only an immediate refusal means that the request had no effect.
            self.changes.remove(at);
        }
    }

    /// Withdraws the acknowledgments of `broker`, unless `keeper` has saved their result.
    pub fn on_store_lost(&mut self, broker: usize, keeper: Option<usize>) {
        for change in self.changes.iter_mut().filter(|change| change.broker == broker) {
            match keeper {
                Some(keeper) => change.broker = keeper,
                None => change.acked_at = None,
            }
        }
    }

    pub fn recent_values(&self, broker: usize) -> impl Iterator<Item = Value> {
        let changed = self.changes.iter().filter_map(move |change| Some(change.effects.get(&broker)?.0));
        changed.chain(self.restored_values(broker))
    }

    fn restored_values(&self, broker: usize) -> impl Iterator<Item = Value> {
        self.restored.iter().filter(move |(other, _)| *other == broker).map(|(_, value)| *value)
    }

    pub fn allowed_values(&self, broker: usize) -> Vec<Value> {
        let is_binding = |change: &&Change| {
            change.acked_at.is_some() && change.is_informed && matches!(change.effects.get(&broker), Some((_, true)))
        };
        let binding = || self.changes.iter().filter(is_binding);
        let latest = self.changes.iter().filter(|change| !binding().any(|later| later.follows(change)));
        let unchanged = binding().next().is_none().then(|| self.converged.get(&broker).copied().flatten());
        let changed = latest.filter_map(|change| Some(change.effects.get(&broker)?.0));
        changed.chain(unchanged).chain(self.restored_values(broker)).collect()
    }
}
