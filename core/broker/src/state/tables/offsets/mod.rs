//! The committed offset of each consumer group in each queue.
//!
//! As in Apache RocketMQ, the last commit wins, even if it is lower. The caller must ensure that an offset does not
//! exceed the end of its queue (DEL-4). `in_flight` tracks popped messages that are not yet acknowledged, and
//! `light` holds the offsets in light queues.

pub mod in_flight;
pub mod light;
mod offset_set;
pub mod recent;
#[cfg(feature = "raft")]
pub mod replicate;
pub mod subscriptions;
mod unclaimed;

use in_flight::{GroupQueue, InFlight};
use light::{LightOffsets, parent_of};

use super::change_set::ChangeSet;
use skylark_core::config::limit_reached;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::body::tables::GroupOffsets;
use skylark_core::wire::body::{MAX_ENTRIES, OffsetTable};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::DataVersion;

/// Maximum number of (group, topic) pairs that clients may create. The offset file holds at most `MAX_ENTRIES` pairs.
/// The broker reserves two of them to store its own offsets in the half message topic and the transaction op topic.
const MAX_GROUP_TOPICS: usize = MAX_ENTRIES - 2;

/// One consumer group's offsets in one topic: the next offset to consume, by queue id.
pub type QueueOffsets = OrdMap<u32, i64>;

/// Offsets by consumer group and topic.
type Table = OrdMap<String, OrdMap<String, QueueOffsets>>;

/// Topic names by consumer group.
pub type GroupTopics = OrdMap<String, OrdSet<String>>;

/// The offsets of all consumer groups.
#[derive(Clone, Debug, Default)]
pub struct ConsumerOffsets {
    /// Grows with each reset and each removal of a group, which invalidate what was known of a group's progress.
    pub epoch: u64,
    table: Table,
    /// Reverse index: the consumer groups that have offsets in each topic.
    groups_by_topic: OrdMap<String, OrdSet<String>>,
    /// The number of (group, topic) pairs, and the total number of queues in them.
    count: (usize, usize),
    /// Offset resets that the consumer group has not seen yet. The broker ignores offset commits for these queues until
    /// the group's next pull or pop.
    resets: OrdMap<(String, String, u32), i64>,
    /// The offset that each consumer group has pulled up to. Not persisted.
    pull_offsets: OrdMap<String, OrdMap<String, QueueOffsets>>,
    /// The number of queues in `pull_offsets`.
    pull_offset_count: usize,
    in_flight: InFlight,
    pub light: LightOffsets,
    pub subscriptions: subscriptions::Subscriptions,
    /// The (group, light queue) pairs whose offset was changed or removed.
    pub light_changes: ChangeSet<(String, String)>,
    /// The queues whose offset or pending reset has changed.
    pub changes: ChangeSet<GroupQueue>,
    /// The (group, topic) pairs whose lag may have changed since [`Self::take_touched`]. `None` stands for all pairs.
    touched: Option<GroupTopics>,
    /// The topics and light queues in which each group has started or moved back. Recorded only during a retention run.
    pub rewinds: Option<GroupTopics>,
    /// The log must be flushed up to this position before the table is persisted.
    pub required_flush_pos: LogPos,
    dirty: bool,
    /// The number of times that operators have overwritten offsets. Saved as `stateVersion`, plus one, so that a slave
    /// can tell it from the 0 of an Apache master (see `ha::forward_offsets`).
    reset_count: i64,
}

impl ConsumerOffsets {
    /// Returns a consumer group's committed offset in a queue, which is the next offset to consume.
    pub fn get(&self, group: &str, topic: &str, queue_id: u32) -> Option<i64> {
        self.table.get(group)?.get(topic)?.get(&queue_id).copied()
    }

    /// Commits a consumer offset. `max` limits the total number of stored offsets. At the limit, only existing offsets
    /// can be updated.
    pub fn try_commit(
        &mut self,
        max: usize,
        group: &str,
        topic: &str,
        queue_id: u32,
        offset: i64,
    ) -> Result<(), Refusal> {
        let queue_offsets = self.table.get(group).and_then(|topics| topics.get(topic));
        let (topics, queues) = self.count;
        if queues >= max && queue_offsets.is_none_or(|queues| !queues.contains_key(&queue_id)) {
            return Err(limit_reached(
                "consumer offsets",
                max,
                "maxOffsets",
                "delete unused consumer groups and their offsets",
            ));
        }
        if topics >= MAX_GROUP_TOPICS && queue_offsets.is_none() {
            let remark = format!(
                "cannot store the offset: the broker already stores offsets for the maximum of {MAX_GROUP_TOPICS} (group, topic) pairs; delete unused groups or topics"
            );
            return Err(Refusal::new(Code::SYSTEM_BUSY, remark));
        }
        self.commit(group, topic, queue_id, offset);
        Ok(())
    }

    /// Like [`Self::try_commit`], for a reader that has started at [`Self::pull_start`]. Unordered popped messages stay in
    /// flight.
    pub fn try_advance(&mut self, max: usize, group: &str, topic: &str, id: u32, offset: i64) -> Result<(), Refusal> {
        if self.in_flight.advance(group, topic, id, offset) {
            self.dirty = true;
            touch(&mut self.touched, group, topic);
            return Ok(());
        }
        self.try_commit(max, group, topic, id, offset)
    }

    /// Resets a consumer group's offset in a queue and drops the group's popped, unacknowledged messages there. Until
    /// the group next reads the queue, the broker ignores its offset commits, which may predate the reset.
    pub fn reset(&mut self, max: usize, group: &str, topic: &str, queue_id: u32, offset: i64) -> Result<(), Refusal> {
        let group_queue = (group.into(), topic.into(), queue_id);
        self.resets.remove(&group_queue);
        self.epoch += 1;
        self.in_flight.clear_queue(&group_queue);
        self.changes.mark(|| group_queue.clone());
        self.try_commit(max, group, topic, queue_id, offset)?;
        touch(&mut self.touched, group, topic);
        self.resets.insert(group_queue, offset);
        self.dirty = true;
        Ok(())
    }

    /// Commits a consumer offset in a light queue. The caller must check the limit, and then measure the lag.
    pub fn commit_light(&mut self, group: &str, queue: &str, offset: QueueOffset) {
        if self.rewinds.is_some() && self.light.get(group, queue).is_none_or(|old| old.offset > offset) {
            touch(&mut self.rewinds, group, queue);
        }
        if self.light.set(group, queue, offset) {
            self.dirty = true;
            self.light_changes.mark(|| (group.into(), queue.into()));
        }
        self.touch(group, parent_of(queue));
    }

    /// Records a consumer group's lag in a light queue, and the store time of its oldest unconsumed message.
    pub fn set_light_lag(&mut self, group: &str, queue: &str, lag: u64, since: Unix) {
        self.light.set_lag(group, queue, lag, since);
        self.touch(group, parent_of(queue));
    }

    /// Removes a consumer group's offset in a light queue.
    pub fn remove_light(&mut self, group: &str, queue: &str) {
        if self.light.remove(group, queue) {
            self.dirty = true;
            self.light_changes.mark(|| (group.into(), queue.into()));
            self.touch(group, parent_of(queue));
            if self.light.backlog(group, parent_of(queue)).is_none() {
                self.touch_all();
            }
        }
    }

    /// Returns the number of offsets, including those in light queues.
    pub fn count(&self) -> usize {
        self.count.1 + self.light.count()
    }

    /// Records that an operator is overwriting offsets, so that slaves do not forward their older commits.
    pub fn count_reset(&mut self) {
        self.reset_count = self.reset_count.saturating_add(1);
        self.dirty = true;
    }

    /// Records the offset that a consumer group has pulled up to, whether or not it has committed that offset.
    pub fn record_pull(&mut self, max: usize, group: &str, topic: &str, queue_id: u32, next: i64) {
        let existing = self.pull_offsets.get_mut(group).and_then(|topics| topics.get_mut(topic));
        let queues = match existing {
            Some(queues) => queues,
            None if self.pull_offset_count >= max => return,
            None => self.pull_offsets.entry(group.into()).or_default().entry(topic.into()).or_default(),
        };
        self.pull_offset_count += usize::from(queues.insert(queue_id, next).is_none());
    }

    /// Returns the offset that a consumer group has pulled up to since this broker started.
    pub fn pull_offset(&self, group: &str, topic: &str, queue_id: u32) -> Option<i64> {
        self.pull_offsets.get(group)?.get(topic)?.get(&queue_id).copied()
    }

    /// Returns whether the queue has an offset reset that the consumer group has not seen yet.
    pub fn has_pending_reset(&self, group: &str, topic: &str, queue_id: u32) -> bool {
        !self.resets.is_empty() && self.resets.contains_key(&(group.into(), topic.into(), queue_id))
    }

    /// Removes and returns the target offset of an offset reset that the consumer group has not seen yet. Called when
    /// the group reads the queue.
    pub fn take_reset(&mut self, group: &str, topic: &str, queue_id: u32) -> Option<i64> {
        if self.resets.is_empty() {
            return None;
        }
        let (group_queue, offset) = self.resets.remove_entry(&(group.into(), topic.into(), queue_id))?;
        self.changes.mark(|| group_queue);
        self.dirty = true;
        Some(offset)
    }

    /// Returns a consumer group's offsets in a topic.
    pub fn queue_offsets(&self, group: &str, topic: &str) -> Option<&QueueOffsets> {
        self.table.get(group)?.get(topic)
    }

    /// Returns all consumer groups that have offsets.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.table
            .keys()
            .map(String::as_str)
            .chain(self.light.groups().filter(|group| !self.table.contains_key(*group)))
    }

    /// Returns the consumer groups that have offsets in the ordinary queues of a topic.
    pub fn groups_of_queues(&self, topic: &str) -> impl Iterator<Item = &str> {
        self.groups_by_topic.get(topic).into_iter().flatten().map(String::as_str)
    }

    /// Returns the consumer groups that have offsets in a topic or in its lite topics.
    pub fn groups_of_topic(&self, topic: &str) -> impl Iterator<Item = &str> {
        let ordinary = self.groups_by_topic.get(topic);
        let lite =
            self.light.groups_of_parent(topic).filter(move |group| ordinary.is_none_or(|all| !all.contains(*group)));
        ordinary.into_iter().flatten().map(String::as_str).chain(lite)
    }

    /// Records that a consumer group's lag in a topic may have changed.
    pub fn touch(&mut self, group: &str, topic: &str) {
        touch(&mut self.touched, group, topic);
    }

    /// Records that the lag of all consumer groups in a topic may have changed.
    pub fn touch_topic(&mut self, topic: &str) {
        for group in self.groups_by_topic.get(topic).into_iter().flatten() {
            touch(&mut self.touched, group, topic);
        }
    }

    /// Records that a consumer group's lag may have changed in any of its topics.
    pub fn touch_group(&mut self, group: &str) {
        for topic in self.table.get(group).into_iter().flat_map(OrdMap::keys) {
            touch(&mut self.touched, group, topic);
        }
    }

    /// Records that any pair may have changed or been removed.
    pub fn touch_all(&mut self) {
        self.touched = None;
    }

    /// Returns the pairs whose lag may have changed since the previous call, or `None` after [`Self::touch_all`].
    pub fn take_touched(&mut self) -> Option<GroupTopics> {
        self.touched.replace(GroupTopics::new())
    }

    /// Removes all consumer groups' state for a topic.
    pub fn remove_topic(&mut self, topic: &str) {
        self.subscriptions.remove(None, Some(topic));
        if self.light.remove_parent(topic) {
            self.dirty = true;
            self.touched = None;
        }
        self.in_flight.retain(|(_, other, _)| other != topic);
        self.resets.retain(|(_, other, _), _| other != topic);
        for topics in self.pull_offsets.values_mut() {
            self.pull_offset_count -= topics.remove(topic).map_or(0, |queues| queues.len());
        }
        for group in self.groups_by_topic.remove(topic).unwrap_or_default() {
            self.touch_all();
            let Some(topics) = self.table.get_mut(&group) else { continue };
            if let Some(queues) = topics.remove(topic) {
                self.count = (self.count.0 - 1, self.count.1 - queues.len());
                self.dirty = true;
            }
            if topics.is_empty() {
                self.table.remove(&group);
            }
        }
    }

    /// Removes all state of a consumer group.
    pub fn remove_group(&mut self, group: &str) {
        self.epoch += 1;
        self.record_former_reader(group, None);
        if self.light.remove_group(group) {
            self.dirty = true;
            self.touched = None;
        }
        self.remove_offsets(group, None);
    }

    /// Removes a consumer group's state in the ordinary queues of one topic.
    pub fn remove_subscription(&mut self, group: &str, topic: &str) {
        self.record_former_reader(group, Some(topic));
        self.remove_offsets(group, Some(topic));
    }

    fn remove_offsets(&mut self, group: &str, only: Option<&str>) {
        let is_kept = |topic: &str| only.is_some_and(|only| only != topic);
        let take = |table: &mut Table| {
            let mut topics = table.remove(group).unwrap_or_default();
            let taken = match only {
                Some(topic) => Vec::from_iter(topics.remove_entry(topic)),
                None => Vec::from_iter(core::mem::take(&mut topics)),
            };
            table.extend((!topics.is_empty()).then(|| (group.into(), topics)));
            taken
        };
        self.subscriptions.remove(Some(group), only);
        self.in_flight.retain(|(other, topic, _)| other != group || is_kept(topic));
        self.resets.retain(|(other, topic, _), _| other != group || is_kept(topic));
        self.pull_offset_count -= take(&mut self.pull_offsets).iter().map(|(_, queues)| queues.len()).sum::<usize>();
        for (topic, queues) in take(&mut self.table) {
            self.touch_all();
            self.count = (self.count.0 - 1, self.count.1 - queues.len());
            self.dirty = true;
            if let Some(groups) = self.groups_by_topic.get_mut(&topic) {
                groups.remove(group);
                if groups.is_empty() {
                    self.groups_by_topic.remove(&topic);
                }
            }
        }
    }

    /// Commits a consumer offset without checking the size limit of the offset table. Any popped messages below the
    /// offset count as consumed, even if the consumer has not acknowledged them.
    pub fn commit(&mut self, group: &str, topic: &str, queue_id: u32, offset: i64) {
        let offset = self.in_flight.on_commit(group, topic, queue_id, offset);
        self.set_checked(group, topic, queue_id, offset);
    }

    /// Stores an offset that this broker has decided on. A follower uses [`Self::set`], because the leader's offset can
    /// precede the acknowledgments in the same entry.
    fn set_checked(&mut self, group: &str, topic: &str, queue_id: u32, offset: i64) {
        debug_assert!(
            self.in_flight.first_unacknowledged(group, topic, queue_id).is_none_or(|first| offset <= first),
            "DEL-4: offset {offset} of {group} passes an unacknowledged message in queue {queue_id} of {topic}"
        );
        self.set(group, topic, queue_id, offset);
    }

    fn set(&mut self, group: &str, topic: &str, queue_id: u32, offset: i64) {
        let existing = self.table.get_mut(group).and_then(|topics| topics.get_mut(topic));
        let queue_offsets = if let Some(queue_offsets) = existing {
            queue_offsets
        } else {
            self.count.0 += 1;
            self.groups_by_topic.entry(topic.into()).or_default().insert(group.into());
            self.table.entry(group.into()).or_default().entry(topic.into()).or_default()
        };
        let old = queue_offsets.insert(queue_id, offset);
        self.count.1 += usize::from(old.is_none());
        if old.is_none_or(|old| old > offset) {
            touch(&mut self.rewinds, group, topic);
        }
        if old != Some(offset) {
            self.dirty = true;
            touch(&mut self.touched, group, topic);
            self.changes.mark(|| (group.into(), topic.into(), queue_id));
        }
    }

    /// Returns the topics in which, or in whose lite topics, a consumer group has offsets.
    pub fn topics(&self, group: &str) -> Vec<&str> {
        let lite = self.light.parents(group).filter(|topic| self.queue_offsets(group, topic).is_none());
        self.table.get(group).into_iter().flat_map(OrdMap::keys).map(String::as_str).chain(lite).collect()
    }

    /// Returns the table in its file format.
    pub fn table(&self, now: Now, counter: i64) -> OffsetTable {
        let mut table = OffsetTable {
            version: self.version(now, counter),
            in_flight: self.in_flight.save(now),
            light: self.light.save(),
            subscriptions: self.subscriptions.iter().cloned().collect(),
            ..OffsetTable::default()
        };
        for (group, topics) in &self.table {
            for topic in topics.keys() {
                self.add_pair(&mut table, group, topic);
            }
        }
        table
    }

    fn version(&self, now: Now, counter: i64) -> DataVersion {
        DataVersion { state_version: self.reset_count.saturating_add(1), timestamp: now.wall.0, counter }
    }

    /// Adds a group's offsets and pending resets in a topic to `table`.
    fn add_pair(&self, table: &mut OffsetTable, group: &str, topic: &str) {
        let Some(offsets) = self.queue_offsets(group, topic) else { return };
        let queues: Vec<_> = offsets.iter().map(|(id, offset)| (*id as i32, *offset)).collect();
        let mut resets = queues.clone();
        resets.retain(|(id, _)| self.has_pending_reset(group, topic, *id as u32));
        if !resets.is_empty() {
            table.resets.push(GroupOffsets { topic: topic.into(), group: group.into(), queues: resets });
        }
        table.entries.push(GroupOffsets { topic: topic.into(), group: group.into(), queues });
    }

    /// Restores the table and clamps each offset in an ordinary queue to the queue's end. Ignores negative queue ids and offsets.
    pub fn restore(table: OffsetTable, now: Now, end: impl Fn(&str, u32) -> i64) -> Self {
        let mut offsets = Self { reset_count: table.version.state_version.max(1) - 1, ..Self::default() };
        for entry in table.entries {
            for (id, offset) in entry.queues {
                match (u32::try_from(id), offset) {
                    // Apache's broker lists the offsets in lite topics among the others.
                    (Ok(0), 0..) if LiteTopic::from_queue(&entry.topic).is_some() => {
                        offsets.commit_light(&entry.group, &entry.topic, offset as u64);
                    }
                    (Ok(id), 0..) => offsets.commit(&entry.group, &entry.topic, id, offset),
                    _ => {}
                }
            }
        }
        offsets.light.restore(table.light);
        for row in table.subscriptions {
            offsets.put_subscription(row);
        }
        offsets.dirty = false;
        offsets.in_flight = InFlight::restore(table.in_flight, now, &end);
        offsets.clamp(end);
        for GroupOffsets { topic, group, queues } in table.resets {
            for (id, _) in queues {
                if let Some(offset) = offsets.get(&group, &topic, id as u32) {
                    offsets.resets.insert((group.clone(), topic.clone(), id as u32), offset);
                }
            }
        }
        offsets
    }

    /// Replaces all offsets with the master's. Only the master delivers its pending resets.
    pub fn replace_with(&mut self, table: OffsetTable, now: Now, end: impl Fn(&str, u32) -> i64) {
        let required_flush_pos = self.required_flush_pos;
        *self = Self { required_flush_pos, dirty: true, resets: OrdMap::new(), ..Self::restore(table, now, end) };
    }

    /// Returns whether the table changed since the last call to [`Self::take_dirty`].
    pub fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Returns and clears the dirty flag.
    pub fn take_dirty(&mut self) -> bool {
        core::mem::take(&mut self.dirty)
    }

    /// Clamps each offset to the end of its queue, which a crash may have truncated (DEL-4).
    fn clamp(&mut self, max: impl Fn(&str, u32) -> i64) {
        if planted(Bug::ProgressAhead) {
            return;
        }
        for topics in self.table.values_mut() {
            for (topic, queue_offsets) in topics {
                for (queue_id, offset) in queue_offsets {
                    let end = max(topic, *queue_id);
                    if *offset > end {
                        *offset = end;
                        self.dirty = true;
                    }
                }
            }
        }
    }
}

fn touch(touched: &mut Option<GroupTopics>, group: &str, topic: &str) {
    // Most calls repeat a pair, so check before allocating.
    if let Some(touched) = touched
        && !touched.get(group).is_some_and(|topics| topics.contains(topic))
    {
        touched.entry(group.into()).or_default().insert(topic.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_commit_wins_and_only_changes_mark_dirty() {
        let mut offsets = ConsumerOffsets::default();
        offsets.commit("G", "T", 1, 9);
        assert!(offsets.take_dirty());
        offsets.commit("G", "T", 1, 9);
        assert!(!offsets.take_dirty());
        offsets.commit("G", "T", 1, 4);
        assert_eq!(offsets.get("G", "T", 1), Some(4));
        assert_eq!(offsets.get("G", "T", 2), None);
    }

    #[test]
    fn number_of_offsets_is_limited() {
        // This test covers guarantee SEC-8.
        let mut offsets = ConsumerOffsets::default();
        for queue_id in 0..2 {
            offsets.try_commit(2, "G", "T", queue_id, 1).expect("below the limit");
        }
        let refusal = offsets.try_commit(2, "G", "T", 2, 1).expect_err("limit reached");
        assert!(refusal.remark.contains("maxOffsets"), "{}", refusal.remark);
        assert!(offsets.try_commit(2, "G", "T", 1, 2).is_ok(), "an existing offset can still be updated");
        offsets.remove_group("G");
        assert!(offsets.try_commit(2, "H", "T", 0, 1).is_ok());
        assert!(offsets.groups_of_topic("T").eq(["H"]));
        offsets.remove_topic("T");
        assert!(offsets.groups_by_topic.is_empty() && offsets.table.is_empty() && offsets.count == (0, 0));
    }

    #[test]
    fn offset_past_queue_end_is_clamped() {
        // This test covers guarantee DEL-4.
        let mut offsets = ConsumerOffsets::default();
        offsets.commit("G", "T", 0, 9);
        offsets.take_dirty();
        offsets.clamp(|_, _| 5);
        assert_eq!(offsets.get("G", "T", 0), Some(5));
        assert!(offsets.take_dirty());
    }
}
