//! The committed offset and the lag of each consumer group in each light queue.
//!
//! These offsets can far outnumber those in ordinary queues, so they have a table and a limit of their own. The table
//! sums them by parent topic, which is how admin tools and metrics report them. Only the offsets are saved and
//! replicated. The broker derives the lag from its log, and must measure it again after each change of an offset.

use alloc::sync::Arc;

use skylark_core::ids::QueueOffset;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::body::tables::LightGroupOffsets;
use skylark_core::wire::light::{LiteTopic, PREFIX};

/// The name of a consumer group, a topic or a light queue. Indexes share one copy of it.
pub type Name = Arc<str>;

/// A consumer group's position in one light queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Position {
    /// The next offset to consume.
    pub offset: QueueOffset,
    /// The number of unconsumed messages.
    pub lag: u64,
    /// The store time of the oldest unconsumed message. Valid only if `lag` is not 0.
    pub since: Unix,
}

/// A consumer group's positions in the lite topics of one parent topic.
#[derive(Clone, Debug, Default)]
pub struct Backlog {
    positions: OrdMap<Name, Position>,
    /// The queues with unconsumed messages, by the store time of the oldest one.
    lagging: OrdSet<(Unix, Name)>,
    /// The sum of all lags.
    pub lag: u64,
    /// A counter that moves with the offsets, but does not change when a queue is added or removed.
    pub consumed: u64,
}

impl Backlog {
    /// Returns the names of the queues in which the group has an offset.
    pub fn queues(&self) -> impl Iterator<Item = &Name> {
        self.positions.keys()
    }

    /// Returns the queues with unconsumed messages, starting with the queue that has the oldest one.
    pub fn lagging(&self) -> impl Iterator<Item = (&Name, Position)> {
        self.lagging.iter().filter_map(|(_, queue)| Some((queue, *self.positions.get(queue)?)))
    }

    /// Replaces or removes a position, and returns the previous one.
    fn replace(&mut self, queue: &Name, new: Option<Position>) -> Option<Position> {
        let old = match new {
            Some(new) => self.positions.insert(queue.clone(), new),
            None => self.positions.remove(queue),
        };
        self.lag = self.lag - old.map_or(0, |old| old.lag) + new.map_or(0, |new| new.lag);
        let since = |position: Option<Position>| position.filter(|position| position.lag > 0).map(|p| p.since);
        if since(old) != since(new) {
            if let Some(since) = since(old) {
                self.lagging.remove(&(since, queue.clone()));
            }
            self.lagging.extend(since(new).map(|since| (since, queue.clone())));
        }
        old
    }
}

/// The offsets of all consumer groups in light queues.
#[derive(Clone, Debug, Default)]
pub struct LightOffsets {
    /// Backlogs by consumer group and parent topic. Light queues that are not lite topics have an empty parent.
    groups: OrdMap<Name, OrdMap<Name, Backlog>>,
    /// The consumer groups that have an offset in each queue.
    readers: OrdMap<Name, Vec<Name>>,
    /// The consumer groups that have a backlog in each parent topic.
    groups_by_parent: OrdMap<Name, OrdSet<Name>>,
    count: usize,
}

/// Returns the parent topic of a light queue, or an empty string if the queue is not a lite topic.
pub fn parent_of(queue: &str) -> &str {
    LiteTopic::from_queue(queue).map_or("", |topic| topic.parent)
}

impl LightOffsets {
    /// Returns the number of offsets.
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn get(&self, group: &str, queue: &str) -> Option<Position> {
        self.backlog(group, parent_of(queue))?.positions.get(queue).copied()
    }

    pub fn backlog(&self, group: &str, parent: &str) -> Option<&Backlog> {
        self.groups.get(group)?.get(parent)
    }

    /// Returns the consumer groups that have an offset in a queue.
    pub fn readers(&self, queue: &str) -> &[Name] {
        self.readers.get(queue).map_or(&[], Vec::as_slice)
    }

    /// Returns the names of all queues in which any consumer group has an offset.
    pub fn queues(&self) -> impl Iterator<Item = &Name> {
        self.readers.keys()
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(|group| &**group)
    }

    pub fn groups_of_parent(&self, parent: &str) -> impl Iterator<Item = &str> {
        self.groups_by_parent.get(parent).into_iter().flatten().map(|group| &**group)
    }

    /// Returns the parent topics in whose lite topics a consumer group has offsets.
    pub(super) fn parents(&self, group: &str) -> impl Iterator<Item = &str> {
        self.groups.get(group).into_iter().flat_map(OrdMap::keys).map(|name| &**name).filter(|name| !name.is_empty())
    }

    /// Stores an offset, and returns whether it changed. The lag is then 0 until it is measured.
    pub(super) fn set(&mut self, group: &str, queue: &str, offset: QueueOffset) -> bool {
        let new = Position { offset, ..Position::default() };
        if let Some((backlog, queue, old)) = self.find(group, queue) {
            if old.offset != offset {
                backlog.consumed = backlog.consumed.saturating_add(offset).saturating_sub(old.offset);
                backlog.replace(&queue, Some(new));
            }
            return old.offset != offset;
        }
        let group = intern(&self.groups, group);
        let parent = intern(&self.groups_by_parent, parent_of(queue));
        let queue = intern(&self.readers, queue);
        self.groups.entry(group.clone()).or_default().entry(parent.clone()).or_default().replace(&queue, Some(new));
        self.groups_by_parent.entry(parent).or_default().insert(group.clone());
        self.readers.entry(queue).or_insert_with(|| Vec::with_capacity(1)).push(group);
        self.count += 1;
        true
    }

    /// Records the lag at an existing offset, and the store time of the oldest unconsumed message.
    pub(super) fn set_lag(&mut self, group: &str, queue: &str, lag: u64, since: Unix) {
        if let Some((backlog, queue, old)) = self.find(group, queue) {
            backlog.replace(&queue, Some(Position { lag, since, ..old }));
        }
    }

    fn find(&mut self, group: &str, queue: &str) -> Option<(&mut Backlog, Name, Position)> {
        let backlog = self.groups.get_mut(group)?.get_mut(parent_of(queue))?;
        let (queue, position) = backlog.positions.get_key_value(queue).map(|(queue, at)| (queue.clone(), *at))?;
        Some((backlog, queue, position))
    }

    /// Removes an offset, and returns whether it existed.
    pub(super) fn remove(&mut self, group: &str, queue: &str) -> bool {
        let Some((backlog, queue, _)) = self.find(group, queue) else { return false };
        backlog.replace(&queue, None);
        if backlog.positions.is_empty() {
            self.remove_backlog(group, parent_of(&queue));
        }
        self.remove_reader(group, &queue);
        true
    }

    /// Removes all offsets of a consumer group, and returns whether it had any.
    pub(super) fn remove_group(&mut self, group: &str) -> bool {
        let parents: Vec<Name> = self.groups.get(group).into_iter().flat_map(OrdMap::keys).cloned().collect();
        for parent in &parents {
            self.remove_backlog(group, parent);
        }
        !parents.is_empty()
    }

    /// Removes all offsets in the lite topics of a parent topic, and returns whether there were any.
    pub(super) fn remove_parent(&mut self, parent: &str) -> bool {
        let groups = self.groups_by_parent.remove(parent).unwrap_or_default();
        for group in &groups {
            self.remove_backlog(group, parent);
        }
        !groups.is_empty()
    }

    fn remove_backlog(&mut self, group: &str, parent: &str) {
        let Some(backlogs) = self.groups.get_mut(group) else { return };
        let backlog = backlogs.remove(parent).unwrap_or_default();
        if backlogs.is_empty() {
            self.groups.remove(group);
        }
        if let Some(groups) = self.groups_by_parent.get_mut(parent) {
            groups.remove(group);
            if groups.is_empty() {
                self.groups_by_parent.remove(parent);
            }
        }
        backlog.queues().for_each(|queue| self.remove_reader(group, queue));
    }

    fn remove_reader(&mut self, group: &str, queue: &str) {
        let Some(readers) = self.readers.get_mut(queue) else { return };
        readers.retain(|reader| **reader != *group);
        if readers.is_empty() {
            self.readers.remove(queue);
        }
        self.count -= 1;
    }

    /// Returns the offsets in their file format.
    pub(super) fn save(&self) -> Vec<LightGroupOffsets> {
        let mut saved = Vec::new();
        for (group, backlogs) in &self.groups {
            for (parent, backlog) in backlogs {
                let prefix = if parent.is_empty() { PREFIX.into() } else { LiteTopic { parent, name: "" }.queue() };
                let name = |queue: &Name| String::from(queue.strip_prefix(&*prefix).unwrap_or(queue));
                let offsets = backlog.positions.iter().map(|(queue, at)| (name(queue), at.offset as i64)).collect();
                saved.push(LightGroupOffsets { prefix, group: String::from(&**group), offsets });
            }
        }
        saved
    }

    /// Adds saved offsets. Ignores negative ones.
    pub(super) fn restore(&mut self, saved: Vec<LightGroupOffsets>) {
        for LightGroupOffsets { prefix, group, offsets } in saved {
            for (name, offset) in offsets.into_iter().filter(|(_, offset)| *offset >= 0) {
                self.set(&group, &[&*prefix, &name].concat(), offset as QueueOffset);
            }
        }
        for backlog in self.groups.values_mut().flat_map(OrdMap::values_mut) {
            backlog.consumed = backlog.positions.values().fold(0, |sum, at| at.offset.saturating_add(sum));
        }
    }
}

/// Returns the copy of `name` that `map` already has as a key, or a new one.
fn intern<V>(map: &OrdMap<Name, V>, name: &str) -> Name {
    map.get_key_value(name).map_or_else(|| name.into(), |(name, _)| name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "%LMQ%$T$a";
    const B: &str = "%LMQ%$T$b";

    fn offsets() -> LightOffsets {
        let mut offsets = LightOffsets::default();
        for (group, queue, offset) in [("G", A, 3), ("G", B, 4), ("H", A, 5), ("H", "%LMQ%plain", 6)] {
            offsets.set(group, queue, offset);
        }
        offsets
    }

    #[test]
    fn lag_is_summed_by_parent_and_ordered_by_age() {
        let mut offsets = offsets();
        offsets.set_lag("G", A, 2, Unix(20));
        offsets.set_lag("G", B, 5, Unix(10));
        let summary = |offsets: &LightOffsets| {
            let backlog = offsets.backlog("G", "T").expect("the group has offsets");
            (backlog.lag, backlog.consumed, backlog.lagging().map(|(_, at)| at.lag).collect::<Vec<_>>())
        };
        assert_eq!(summary(&offsets), (7, 0, [5, 2].into()));
        offsets.set("G", B, 9);
        assert_eq!(summary(&offsets), (2, 5, [2].into()));
        offsets.remove("G", A);
        assert_eq!(summary(&offsets), (0, 5, [].into()));
    }

    #[test]
    fn saved_offsets_are_restored() {
        let mut restored = LightOffsets::default();
        restored.restore(offsets().save());
        assert_eq!(restored.save(), offsets().save());
        assert_eq!(restored.get("H", "%LMQ%plain").map(|at| at.offset), Some(6));
    }

    #[test]
    fn removals_leave_no_index_entries() {
        let mut offsets = offsets();
        assert!(offsets.remove("G", B) && offsets.remove_parent("T"));
        assert_eq!(offsets.count(), 1);
        assert!(offsets.remove_group("H"));
        assert!(offsets.groups.is_empty() && offsets.readers.is_empty() && offsets.groups_by_parent.is_empty());
        assert_eq!(offsets.count(), 0);
    }
}
