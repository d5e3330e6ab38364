//! Transfers the offsets that the log no longer shows to another store, so that no offset is reused there (ORD-1).

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::light::MAX_NAME;

use super::block::{Encoder, Head};
use super::table::{floor_name, is_floor_name, parent_name};
use super::{LightQueues, LightWrite, lanes};
use crate::archive::SECTION_SIZE;
use crate::kept::part::Run;
use crate::recovery::MAX_OFFSET;

/// Maximum number of queues that [`LightQueues::ends`] lists by name.
const MAX_ENDS: usize = 4096;

impl LightQueues {
    /// Returns the end offsets of the queues whose messages retention has deleted, followed by the floors. If there are
    /// too many such queues, the rest count as removed, lite topics first. An emptied lane always counts as removed.
    pub fn ends(&self) -> Vec<(Box<str>, QueueOffset)> {
        let mut ends = Vec::new();
        let mut floors: OrdMap<u32, QueueOffset> = OrdMap::new();
        for wants_lite in [false, true] {
            let emptied = |head: &Head| head.min == head.max || head.last_at < self.log_start;
            let unnamed = self.table.parent_ids.get("").copied();
            for queue in self.table.queues() {
                if (Some(queue.parent) != unnamed) != wants_lite || !emptied(&queue.head) {
                    continue;
                }
                if ends.len() < MAX_ENDS && !queue.name.starts_with(lanes::PREFIX) {
                    ends.push((queue.name.clone(), queue.head.max));
                } else {
                    let floor = floors.entry(queue.parent).or_default();
                    *floor = queue.head.max.max(*floor);
                }
            }
        }
        for (name, id) in &self.table.parent_ids {
            let floor = self.table.parents[*id as usize].floor.max(floors.get(id).copied().unwrap_or(0));
            if floor > 0 {
                ends.push((floor_name(name), floor));
            }
        }
        ends
    }

    /// Applies one result of [`LightQueues::ends`], unless this store already knows of the offsets below `end`.
    ///
    /// A lite topic counts as idle since `now`. If it expired early, a reader at 0 would not be told of the gap.
    pub fn restore_end(&mut self, name: &str, end: QueueOffset, now: Unix) {
        let exists = self.table.find(name).is_some_and(|key| self.table[key].head.max >= end);
        let floor = self.table.parent(parent_name(name)).map_or(0, |parent| parent.floor);
        // The floor applies only to a new queue.
        let is_covered = exists || end <= floor && self.find_live(name).is_none();
        // A log that starts at 0 has had no deletion, so `end` describes a log that this store has lost.
        if self.log_start == LogPos(0) || is_covered || end > MAX_OFFSET || name.len() > MAX_NAME {
            return;
        }
        self.is_used = true;
        if is_floor_name(name) {
            self.table.raise_floor(name, end);
            return self.index.tail.removed(name, end);
        }
        let key = self.table.intern(name);
        let Head { base, min, max, last_at, last_stored, .. } = self.table[key].head;
        if min == max || last_at < self.log_start {
            // The queue's last message is somewhere before the log. Assume the latest such position, so that an earlier
            // deletion of its parent does not remove the queue, which would hide the gap from a reader at 0.
            let last_at = last_at.max(LogPos(self.log_start.0.saturating_sub(1)));
            let last_stored = if parent_name(name).is_empty() { last_stored } else { last_stored.max(now) };
            self.table.set_head(key, Head { base, min: end, max: end, last_at, last_stored, ..Head::default() });
            self.index.tail.queue(name, &self.table[key].head, &[]);
        }
    }

    /// Makes a lite topic end after a run of kept records, unless this store knows of those offsets.
    pub fn restore_run(&mut self, run: &Run) {
        let known = self.table.find(&run.queue).map(|key| self.table[key].head.clone()).filter(|head| head.max > 0);
        let end = run.offsets.end;
        if end <= known.as_ref().map_or_else(|| self.table.floor(&run.queue), |head| head.max)
            || run.queue.len() > MAX_NAME
        {
            return;
        }
        let base = if run.is_first { run.offsets.start } else { known.map_or(0, |head| head.base) };
        let key = self.table.intern(&run.queue);
        self.is_used = true;
        self.table.set_head(
            key,
            Head { base, min: end, max: end, last_at: run.last_at, last_stored: run.last_stored, ..Head::default() },
        );
        self.index.tail.queue(&run.queue, &self.table[key].head, &[]);
    }

    /// Encodes the floors and the state of every queue as a new index without entries, in parts. A store that is given
    /// this index and the log salvages the index and rebuilds the entries.
    pub fn export(&self) -> impl Iterator<Item = LightWrite> {
        let mut encoder = Encoder::default();
        self.table.floors().for_each(|(name, floor)| encoder.removed(&name, floor));
        let mut queues = self.table.queues();
        core::iter::from_fn(move || {
            while encoder.bytes.len() < SECTION_SIZE
                && let Some(queue) = queues.next()
            {
                encoder.queue(&queue.name, &Head { blocks: 0, ..queue.head.clone() }, &[]);
            }
            let next = Encoder { start: encoder.end(), bytes: Vec::new() };
            let Encoder { start, bytes } = core::mem::replace(&mut encoder, next);
            (!bytes.is_empty()).then_some(LightWrite { at: start, bytes, delete_below: 0 })
        })
    }
}
