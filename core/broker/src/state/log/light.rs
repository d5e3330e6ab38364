//! The log's interface to light queues, and the upgrade of the store format that the first of them requires.
//!
//! Names are whole queue names, including `%LMQ%`.
//!
//! Invariant: the store has the light format before it receives a record that is in a light queue, so that an older
//! release refuses the store instead of dropping its light queues (STO-7).

use super::Log;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::time::{Instant, earliest};
use skylark_store::light::lanes::LaneSet;
use skylark_store::light::seek::Seek;
use skylark_store::light::{LightKey, LightQueues, LightState};
use skylark_store::{Store, StoreRequest};

/// Delay before a failed format upgrade is retried, in ms.
const RETRY_MS: u64 = 1000;

/// The progress of the store's upgrade to the light format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Upgrade {
    /// The upgrade starts once a light queue exists, but not before this time.
    Waiting(Instant),
    InFlight,
    Done,
}

/// The schedule of the background work for light queues.
#[derive(Debug)]
pub struct LightWork {
    upgrade: Upgrade,
    next_sweep: Instant,
}

impl LightWork {
    pub fn new(light: &LightQueues, now: Instant) -> Self {
        Self { upgrade: if light.durable().is_some() { Upgrade::Done } else { Upgrade::Waiting(now) }, next_sweep: now }
    }
}

impl<S: Store, A> Log<S, A> {
    /// Returns the state of a light queue, or `None` if the queue does not exist. Never needs a load.
    pub fn light_state(&self, name: &str) -> Option<LightState> {
        self.light.state(name)
    }

    /// Returns the offset that the next record in a light queue must have, counting records that are not visible yet.
    pub fn light_next_offset(&self, name: &str) -> QueueOffset {
        self.light.next_offset(name)
    }

    /// Returns whether a light queue has records that are not visible yet. [`Self::light_state`] does not cover them.
    pub fn has_invisible_light(&self, name: &str) -> bool {
        self.light.has_reservations(name)
    }

    /// Returns the name of a queue in a [`super::Dispatched`].
    pub fn light_name(&self, key: LightKey) -> &str {
        self.light.name(key)
    }

    /// Returns the number of lite topics of `parent`, or the number of all light queues, in constant time.
    pub fn light_count(&self, parent: Option<&str>) -> usize {
        self.light.count(parent)
    }

    /// Returns the number of all light queues, including those whose first record is not visible yet.
    pub fn allocated_light_count(&self) -> usize {
        self.light.allocated()
    }

    /// See [`LightQueues::lanes`].
    pub fn lanes(&self) -> &LaneSet {
        self.light.lanes()
    }

    /// See [`LightQueues::last_entry`].
    pub fn last_light_entry(&self, name: &str) -> Option<(LogPos, LightState)> {
        self.light.last_entry(name)
    }

    /// Visits at most `limit` light queues from `cursor`, which is 0 at first, in a deterministic order. Returns the next
    /// cursor, or `None` at the end. Removing queues between calls does not make the visit skip others.
    pub fn visit_light(&self, cursor: usize, limit: usize, visit: &mut dyn FnMut(&str, LightState)) -> Option<usize> {
        self.light.visit(cursor, limit, visit)
    }

    /// Removes a light queue. Returns `false` if it does not exist or has records that are not visible yet.
    pub fn remove_light(&mut self, name: &str) -> bool {
        self.light.remove(name)
    }

    /// Removes the lite topics of each topic that was deleted when the log ended at the given position.
    pub fn delete_lite_topics<'a>(&mut self, deleted: impl Iterator<Item = (&'a str, LogPos)>) {
        deleted.for_each(|(parent, at)| self.light.delete_parent(parent, at));
        self.light.sweep();
    }

    /// Caches entries that were loaded after a cache miss. If the index is corrupt, the next startup rebuilds it.
    pub fn on_light_loaded(&mut self, seek: &Seek, bytes: &[u8]) {
        if !self.light.on_loaded(seek, bytes) {
            self.on_light_index_corrupt();
        }
    }

    /// Returns whether log writes must wait for the format upgrade.
    pub(super) fn awaits_light_format(&self) -> bool {
        self.light.is_used() && self.light_work.upgrade != Upgrade::Done
    }

    /// Continues the removal of deleted lite topics, and returns the request for the format upgrade if it is due.
    pub(super) fn poll_light(&mut self, now: Instant) -> Option<StoreRequest> {
        if !self.light.is_used() {
            return None;
        }
        if self.light.is_sweeping() && self.light_work.next_sweep <= now {
            self.light.sweep();
            self.light_work.next_sweep = now.plus_ms(10);
        }
        self.upgrade_deadline().filter(|at| *at <= now)?;
        self.light_work.upgrade = Upgrade::InFlight;
        Some(StoreRequest::UpgradeFormat)
    }

    pub(super) fn on_format_upgraded(&mut self, now: Instant, succeeded: bool) {
        self.light_work.upgrade = if succeeded { Upgrade::Done } else { Upgrade::Waiting(now.plus_ms(RETRY_MS)) };
        if !succeeded {
            self.check_store_failure();
        }
    }

    fn upgrade_deadline(&self) -> Option<Instant> {
        match self.light_work.upgrade {
            Upgrade::Waiting(at) if self.light.is_used() && !self.failed => Some(at),
            _ => None,
        }
    }

    pub(super) fn light_deadline(&self) -> Option<Instant> {
        let is_sweeping = self.light.is_used() && self.light.is_sweeping();
        earliest(&[self.upgrade_deadline(), is_sweeping.then_some(self.light_work.next_sweep)])
    }
}
