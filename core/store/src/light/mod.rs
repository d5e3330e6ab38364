//! Light queues: additional queues of a record that cost no file, so that a broker can have millions of them.
//!
//! A record names its light queues and its offset in each of them in two properties, so the log is their source of
//! truth too (STO-4). Their entries are stored in one append-only *light index*, in blocks that link to earlier blocks
//! of the same queue. Memory holds each queue's [`block::Head`], the newest part of the index, and a bounded cache.
//!
//! A [lane](lanes) is a light queue too. A third property names it, and it is left out of all counts and lists of light
//! queues.
//!
//! A record is *reserved* when it is appended, which assigns its offsets. It is *dispatched* when it becomes visible,
//! which adds pending entries. A *seal* encodes the pending entries as blocks, which the storage backend then writes.
//!
//! Invariants:
//! - Heads and blocks cover only visible records, so a log truncation affects only reservations.
//! - A queue's entries have consecutive offsets, and their log positions and store times never decrease.
//! - A block stays in memory until its write has completed.

pub mod block;
mod ends;
mod index;
pub mod lanes;
mod read;
pub mod replay;
pub mod seek;
mod table;
#[cfg(test)]
mod tests;

use alloc::collections::VecDeque;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::{SCHEDULE_TOPIC, properties};
use skylark_core::time::Unix;
use skylark_core::wire::light::{MAX_NAME, MAX_PER_MESSAGE, is_light};

use super::consume_queue::CqUnit;
use super::recovery::MAX_OFFSET;
use block::Head;
pub use index::{LightCheckpoint, LightWrite, segment_size};
use lanes::LaneSet;
use table::Table;

/// Number of pending entries that triggers a seal. It bounds the time that one seal takes.
const MAX_PENDING: usize = 4096;
/// Maximum number of consecutive offsets that get placeholders because their records are corrupt.
const MAX_GAP: u64 = 1024;
/// Number of slots that one step of the sweep examines.
const SWEEP_STEP: usize = 4096;

/// Identifies a light queue until the queue is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LightKey(u32);

/// The offsets of a light queue that are known without a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LightState {
    /// The first offset since the queue was created. It is 0 if that offset is unknown.
    pub base: QueueOffset,
    /// The offset after the last visible message.
    pub max: QueueOffset,
    /// Store time of the newest message.
    pub last_stored: Unix,
}

/// An entry of a light queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LightEntry {
    /// The message's record. Its size is 0 if the record is corrupt.
    pub unit: CqUnit,
    /// The message's store time, or that of an earlier message in the queue if the clock has moved backward since.
    pub stored: Unix,
}

/// An offset that belongs to the record at `at`.
#[derive(Clone, Copy, Debug)]
struct Reservation {
    at: LogPos,
    key: LightKey,
    offset: QueueOffset,
    is_first: bool,
}

/// An entry that is not in a block yet.
#[derive(Clone, Copy, Debug)]
struct Pending {
    key: LightKey,
    /// One more than the index of the queue's previous pending entry, or 0.
    previous: u32,
    entry: LightEntry,
}

/// A record's place in a light queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Membership<'a> {
    pub name: &'a str,
    pub offset: QueueOffset,
    /// Whether the record created the queue, so that any earlier entries belong to a removed queue of the same name.
    pub is_first: bool,
}

/// Returns a record's places in light queues. `texts` holds the record's encoded properties, in one or more parts.
pub fn memberships<'a>(topic: &str, texts: &[&'a str]) -> impl Iterator<Item = Membership<'a>> + use<'a> {
    let mut names = "";
    let mut offsets = "";
    let mut is_first = false;
    let mut lane = "";
    for (name, value) in texts.iter().flat_map(|text| properties::iter(text)) {
        match name {
            properties::MULTI_DISPATCH => names = value,
            properties::MULTI_QUEUE_OFFSET => offsets = value,
            properties::LITE_FIRST => is_first = value == "true",
            properties::LANE_ENTRY => lane = value,
            _ => {}
        }
    }
    // Apache's broker keeps both properties in the copies that it stores under these topics.
    let is_copy = || topic.starts_with("%RETRY%") || topic.starts_with("rmq_sys_") || topic == SCHEDULE_TOPIC;
    let is_usable = !offsets.is_empty() && !is_copy() && names.split(',').count() == offsets.split(',').count();
    let pairs = is_usable.then(|| names.split(',').zip(offsets.split(','))).into_iter().flatten();
    let queues = pairs.filter_map(move |(name, offset)| {
        let offset = offset.parse().ok().filter(|offset| *offset < MAX_OFFSET)?;
        let is_first = is_first && !table::parent_name(name).is_empty();
        (is_light(name) && name.len() <= MAX_NAME && !table::is_floor_name(name)).then_some(Membership {
            name,
            offset,
            is_first,
        })
    });
    let lane = lanes::parse_entry(lane).filter(|(_, offset)| *offset < MAX_OFFSET);
    queues.chain(lane.map(|(name, offset)| Membership { name, offset, is_first: false }))
}

/// All light queues of a broker.
#[derive(Debug)]
pub struct LightQueues {
    table: Table,
    /// Reservations in log order. Each stays here until [`LightQueues::release`] returns it.
    reserved: VecDeque<Reservation>,
    /// Number of reservations at the front of `reserved` that have been dispatched.
    dispatched: usize,
    /// The newest reservation of each queue that has one.
    newest: OrdMap<LightKey, Reservation>,
    pending: Vec<Pending>,
    index: index::Index,
    cache: read::Cache,
    /// The entries of corrupt records that were restored from a replica. Reads return them instead of placeholders. They
    /// reach the index only when it is rebuilt.
    repaired: OrdMap<(LightKey, QueueOffset), CqUnit>,
    log_start: LogPos,
    /// The end of the last known corrupt range of the log.
    corrupt_end: LogPos,
    /// The next slot to check for a lite topic of a deleted topic, while such lite topics may exist.
    sweep: Option<usize>,
    is_used: bool,
}

impl LightQueues {
    /// Creates an empty set of queues for a log with segments of `log_segment` bytes. Without `on_disk`, the whole index
    /// stays in memory.
    pub fn new(log_segment: u64, log_start: LogPos, on_disk: bool) -> Self {
        Self {
            table: Table::default(),
            reserved: VecDeque::new(),
            dispatched: 0,
            newest: OrdMap::new(),
            pending: Vec::new(),
            index: index::Index::new(segment_size(log_segment), on_disk),
            cache: read::Cache::default(),
            repaired: OrdMap::new(),
            log_start,
            corrupt_end: LogPos(0),
            sweep: None,
            is_used: false,
        }
    }

    /// Sets the seed for hashing names, which come from users. Has no effect once a queue has been added.
    pub fn set_seed(&mut self, seed: u64) {
        self.table.set_seed(seed);
    }

    /// Returns whether the store has ever had a light queue.
    pub fn is_used(&self) -> bool {
        self.is_used
    }

    pub fn name(&self, key: LightKey) -> &str {
        &self.table[key].name
    }

    /// Returns whether a queue has had a visible message since its parent was last deleted.
    fn is_live(&self, key: LightKey) -> bool {
        let head = &self.table[key].head;
        head.max > 0 && head.last_at >= self.table.parent_of(key).deleted_at
    }

    fn find_live(&self, name: &str) -> Option<LightKey> {
        self.table.find(name).filter(|key| self.is_live(*key))
    }

    fn state_of(&self, key: LightKey) -> LightState {
        let Head { base, max, last_stored, .. } = self.table[key].head;
        LightState { base, max, last_stored }
    }

    pub fn state(&self, name: &str) -> Option<LightState> {
        self.find_live(name).map(|key| self.state_of(key))
    }

    /// Returns the offset of the queue's next record, counting records that are not visible yet.
    pub fn next_offset(&self, name: &str) -> QueueOffset {
        let Some(key) = self.table.find(name) else {
            return if planted(Bug::LightOffsetsReused) { 0 } else { self.table.floor(name) };
        };
        let max = self.table[key].head.max;
        let max = if self.is_live(key) { max } else { max.max(self.table.parent_of(key).floor) };
        self.newest.get(&key).map_or(max, |newest| self.table[key].head.max.max(newest.offset + 1))
    }

    pub fn allocated(&self) -> usize {
        self.table.used_slots() - self.table.lanes.total()
    }

    /// Returns the lanes that have had an entry, visible or not.
    pub fn lanes(&self) -> &LaneSet {
        &self.table.lanes
    }

    /// Returns the position of a queue's last record, and the queue's state. Returns `None` if the queue does not exist
    /// or has records that are not visible yet.
    pub fn last_entry(&self, name: &str) -> Option<(LogPos, LightState)> {
        let key = self.find_live(name).filter(|key| !self.newest.contains_key(key))?;
        Some((self.table[key].head.last_at, self.state_of(key)))
    }

    fn is_lane(&self, key: LightKey) -> bool {
        self.name(key).starts_with(lanes::PREFIX)
    }

    pub fn has_reservations(&self, name: &str) -> bool {
        !self.newest.is_empty() && self.table.find(name).is_some_and(|key| self.newest.contains_key(&key))
    }

    /// Returns the number of lite topics of `parent`, or the number of all light queues.
    pub fn count(&self, parent: Option<&str>) -> usize {
        let count_of = |name: &str| self.table.parent(name).map_or(0, |parent| parent.count);
        parent.map_or_else(|| self.table.count - count_of(lanes::PREFIX), count_of)
    }

    /// Visits the queues in at most `limit` slots from `cursor`. Returns the next cursor, or `None` at the end.
    pub fn visit(&self, cursor: usize, limit: usize, visit: &mut dyn FnMut(&str, LightState)) -> Option<usize> {
        let end = cursor.saturating_add(limit).min(self.table.slots());
        for key in (cursor..end).map(|slot| LightKey(slot as u32)).filter(|key| self.is_live(*key)) {
            if !self.is_lane(key) {
                visit(self.name(key), self.state_of(key));
            }
        }
        (end < self.table.slots()).then_some(end)
    }

    /// Reserves the offsets that the record at `at` has in its light queues. See [`memberships`] for the arguments.
    pub fn reserve(&mut self, at: LogPos, topic: &str, texts: &[&str]) {
        for Membership { name, offset, is_first } in memberships(topic, texts) {
            let reservation = Reservation { at, key: self.table.intern(name), offset, is_first };
            // A salvaged queue can end after records that are still in the log. Until a Raft node dispatches them, readers
            // must not be told that they are gone.
            let head = &mut self.table[reservation.key].head;
            if head.last_at >= at && head.min == head.max && (head.base.max(1)..head.max).contains(&offset) {
                head.min = offset;
                head.max = offset;
            }
            self.reserved.push_back(reservation);
            self.newest.insert(reservation.key, reservation);
            self.is_used = true;
        }
    }

    /// Adds a record that has become visible to the queues in which it has a reservation. Call this in log order.
    #[inline]
    pub fn dispatch(&mut self, unit: CqUnit, stored: Unix) {
        while let Some(&reservation) = self.reserved.get(self.dispatched)
            && reservation.at == unit.at
        {
            self.dispatched += 1;
            self.push(reservation, LightEntry { unit, stored });
        }
    }

    /// Ends the reservations of the dispatched record at `at`, and returns its first queues. Call this in log order.
    #[inline]
    pub fn release(&mut self, at: LogPos) -> [Option<LightKey>; MAX_PER_MESSAGE] {
        let mut keys = [None; MAX_PER_MESSAGE];
        while let Some(Reservation { key, .. }) = self.reserved.front().copied().filter(|front| front.at == at) {
            self.reserved.pop_front();
            self.dispatched -= 1;
            if self.newest.get(&key).is_some_and(|newest| newest.at == at) {
                self.newest.remove(&key);
            }
            if !self.is_live(key) {
                self.sweep = Some(0);
            } else if let Some(free) = keys.iter_mut().find(|slot| slot.is_none()).filter(|_| !self.is_lane(key)) {
                *free = Some(key);
            }
        }
        keys
    }

    /// Cancels the reservations of the records at or after `to`, none of which is visible.
    pub fn truncate(&mut self, to: LogPos) {
        self.reserved.retain(|reservation| reservation.at < to);
        let before = core::mem::take(&mut self.newest);
        for reservation in &self.reserved {
            self.newest.insert(reservation.key, *reservation);
        }
        for key in before.into_keys().filter(|key| !self.newest.contains_key(key)) {
            if self.table[key].head.max == 0 {
                self.table.remove(key);
            } else if !self.is_live(key) {
                self.sweep = Some(0);
            }
        }
    }

    /// Notes that the log is corrupt in a range that ends at `end`, which explains missing offsets.
    pub fn on_corruption(&mut self, end: LogPos) {
        self.corrupt_end = self.corrupt_end.max(end);
    }

    /// Adds an entry at `offset`. The offset is the queue's end, unless this broker's view of the queue differs from that
    /// of the broker that assigned the offset.
    fn push(&mut self, Reservation { key, offset, is_first, .. }: Reservation, mut entry: LightEntry) {
        let is_live = self.is_live(key);
        let floor = self.table.parent_of(key).floor;
        let Head { base, min, max, last_at, last_stored, .. } = self.table[key].head;
        let has_entries = is_live && !is_first && min < max && last_at >= self.log_start;
        let follows_corruption = offset > max && offset - max <= MAX_GAP && last_at < self.corrupt_end;
        if has_entries && (offset == max || follows_corruption) {
            entry.stored = entry.stored.max(last_stored);
            for _ in max..offset {
                self.push_pending(key, LightEntry { unit: CqUnit { size: 0, tags: 0, ..entry.unit }, ..entry });
            }
        } else if has_entries && (1..max).contains(&offset) {
            return;
        } else {
            // The queue is new, has no entries left, or was removed and created again. If this broker may have missed
            // its first messages, a base of 0 makes readers report a gap.
            let has_whole_log = self.log_start.max(self.corrupt_end) == LogPos(0);
            // Only a lite topic marks its first record.
            let may_be_first = offset <= floor && table::parent_name(&self.table[key].name).is_empty();
            let is_complete = has_whole_log || may_be_first || has_entries || max > 0 && !is_live;
            let base = match () {
                () if is_first => offset,
                () if is_live && (offset <= max || follows_corruption) => base.min(offset),
                () if is_complete => offset,
                () => 0,
            };
            let min_at = entry.unit.at;
            let min_stored = entry.stored;
            self.table.set_head(key, Head { base, min: offset, min_at, min_stored, max: offset, ..Head::default() });
            self.table[key].pending = 0;
            self.forget_entries(key);
        }
        self.push_pending(key, entry);
        if self.pending.len() >= MAX_PENDING {
            self.seal();
        }
    }

    fn push_pending(&mut self, key: LightKey, entry: LightEntry) {
        let queue = &mut self.table[key];
        self.pending.push(Pending { key, previous: queue.pending, entry });
        queue.pending = self.pending.len() as u32;
        queue.head.max += 1;
        queue.head.last_at = entry.unit.at;
        queue.head.last_stored = entry.stored;
    }

    /// Returns a queue's pending entries, newest first.
    fn pending_of(&self, key: LightKey) -> impl Iterator<Item = LightEntry> {
        let get = |link: u32| self.pending.get((link as usize).checked_sub(1)?);
        core::iter::successors(get(self.table[key].pending), move |pending| get(pending.previous))
            .map(|pending| pending.entry)
    }

    /// Removes a queue and raises its parent's floor. Returns `false` if the queue does not exist or has reservations.
    pub fn remove(&mut self, name: &str) -> bool {
        self.table.find(name).is_some_and(|key| self.remove_key(key))
    }

    fn remove_key(&mut self, key: LightKey) -> bool {
        if self.table[key].head.max == 0 || self.newest.contains_key(&key) {
            return false;
        }
        let queue = self.table.remove(key);
        self.table.raise_floor(&queue.name, queue.head.max);
        self.index.tail.removed(&queue.name, queue.head.max);
        self.forget_entries(key);
        true
    }

    /// Hides the messages below the log position `at` in all lite topics of `parent`, and starts removing the lite topics
    /// that have no later message.
    pub fn delete_parent(&mut self, parent: &str, at: LogPos) {
        let parent = self.table.parent_mut(parent);
        if parent.deleted_at < at {
            parent.deleted_at = at;
            if parent.count > 0 {
                self.sweep = Some(0);
            }
        }
    }

    /// Returns whether [`LightQueues::sweep`] has work left.
    pub fn is_sweeping(&self) -> bool {
        self.sweep.is_some()
    }

    /// Removes some of the lite topics of deleted topics.
    pub fn sweep(&mut self) {
        let Some(from) = self.sweep else { return };
        let end = (from + SWEEP_STEP).min(self.table.slots());
        for key in (from..end).map(|slot| LightKey(slot as u32)) {
            if !self.is_live(key) {
                self.remove_key(key);
            }
        }
        self.sweep = (end < self.table.slots()).then_some(end);
    }
}
