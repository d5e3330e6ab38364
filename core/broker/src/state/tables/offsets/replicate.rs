//! Reads consumer offsets and in-flight messages on a Raft leader, and writes them on the other nodes.

use super::in_flight::GroupQueue;
use super::{ConsumerOffsets, touch};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::tables::InFlightRange;

/// Maximum number of messages in one [`InFlightUpdate`].
pub const MAX_UPDATE_MESSAGES: usize = 256;

/// The new state of some popped messages in one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InFlightUpdate {
    /// The next offset to pop.
    pub next: i64,
    /// The `attemptId` of the last pop if it was orderly.
    pub order: Option<String>,
    /// The messages that are in flight.
    pub ranges: Vec<InFlightRange>,
    /// The offsets of the messages that are no longer in flight.
    pub removed: Vec<i64>,
}

impl ConsumerOffsets {
    /// Starts collecting the changes of offsets and in-flight messages.
    pub fn start_tracking(&mut self) {
        self.changes.start();
        self.light_changes.start();
        self.subscriptions.changes.start();
        self.in_flight.changes.0 = Some(OrdMap::new());
    }

    /// Removes and returns the offsets whose in-flight state has changed, by queue.
    pub fn take_in_flight_changes(&mut self) -> OrdMap<GroupQueue, OrdSet<i64>> {
        self.in_flight.changes.0.as_mut().map_or_default(core::mem::take)
    }

    /// Returns every queue that has a committed offset.
    pub fn group_queues(&self) -> impl Iterator<Item = GroupQueue> {
        let topics = self.table.iter().flat_map(|(group, topics)| topics.iter().map(move |topic| (group, topic)));
        topics.flat_map(|(group, (topic, queues))| queues.keys().map(|id| (group.clone(), topic.clone(), *id)))
    }

    /// Returns every (group, light queue) pair that has a committed offset.
    pub fn light_pairs(&self) -> impl Iterator<Item = (String, String)> {
        let pairs = |queue| self.light.readers(queue).iter().map(move |group| (String::from(&**group), queue.into()));
        self.light.queues().map(|queue| &**queue).flat_map(pairs)
    }

    /// Returns the offsets of all in-flight messages, by queue.
    pub fn in_flight_offsets(&self) -> impl Iterator<Item = (GroupQueue, OrdSet<i64>)> {
        self.in_flight.table.iter().map(|(queue, state)| (queue.clone(), state.offsets_below(i64::MAX).collect()))
    }

    /// Returns the current state of the lowest offsets in `changed`, and removes those offsets from the set.
    /// `replicated` is the table that the other nodes already have.
    pub fn in_flight_update(
        &self,
        now: Now,
        group_queue: &GroupQueue,
        changed: &mut OrdSet<i64>,
        replicated: &Self,
    ) -> InFlightUpdate {
        let state = self.in_flight.table.get(group_queue);
        let mut update = InFlightUpdate {
            next: self.pop_cursor(group_queue),
            order: state.and_then(|state| state.order.clone()),
            ..InFlightUpdate::default()
        };
        for offset in core::iter::from_fn(|| changed.pop_first()).take(MAX_UPDATE_MESSAGES) {
            match state.and_then(|state| state.get(offset)) {
                Some(message) => message.add_to(&mut update.ranges, offset, now),
                None => update.removed.push(offset),
            }
        }
        // The update for the remaining offsets may never be committed. A new leader must then pop again those that
        // it has never seen in flight.
        if let Some(first) = changed.first() {
            update.next = update.next.min(replicated.pop_cursor(group_queue).max(*first));
        }
        update
    }

    /// Returns the next offset to pop.
    fn pop_cursor(&self, group_queue: &GroupQueue) -> i64 {
        let committed = || self.get(&group_queue.0, &group_queue.1, group_queue.2).unwrap_or(0);
        self.in_flight.table.get(group_queue).map_or_else(committed, |state| state.next)
    }

    /// Applies an update that [`Self::in_flight_update`] returned on the leader.
    pub fn apply_in_flight(&mut self, now: Now, group_queue: &GroupQueue, update: &InFlightUpdate) {
        touch(&mut self.touched, &group_queue.0, &group_queue.1);
        let in_flight = &mut self.in_flight;
        let state = in_flight.table.entry(group_queue.clone()).or_default();
        in_flight.count -= state.messages.len();
        update.removed.iter().for_each(|offset| state.remove(*offset));
        for range in &update.ranges {
            let offsets = range.first..range.first.saturating_add(range.count.min(MAX_UPDATE_MESSAGES as i64));
            offsets.clone().for_each(|offset| state.remove(offset));
            state.load(offsets, range, now);
        }
        in_flight.count += state.messages.len();
        // The first scan for expired messages computes the real deadlines.
        state.next = update.next;
        state.due = Instant(0);
        in_flight.due = Instant(0);
        state.order.clone_from(&update.order);
        state.cursors.clear();
        if state.first().is_none() {
            in_flight.table.remove(group_queue);
        }
        self.dirty = true;
    }

    /// Stores an offset from the leader. `is_reset` marks an offset reset that the consumer group has not seen yet.
    pub fn apply_offset(&mut self, group_queue: &GroupQueue, offset: i64, is_reset: bool) {
        self.set(&group_queue.0, &group_queue.1, group_queue.2, offset);
        self.dirty |= is_reset || self.resets.contains_key(group_queue);
        if is_reset {
            self.resets.insert(group_queue.clone(), offset);
        } else {
            self.resets.remove(group_queue);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use skylark_core::time::Unix;

    #[test]
    fn partly_replicated_pops_skip_no_message() {
        // This test covers guarantee DEL-1.
        let now = Now { mono: Instant(0), wall: Unix(1000) };
        let queue = ("G".into(), "T".into(), 0);
        let mut leader = ConsumerOffsets::default();
        let mut follower = ConsumerOffsets::default();
        leader.start_tracking();
        let popped: Vec<i64> = (0..300).collect();
        leader.record_pop(&queue, 300, &popped, (now.wall, now.mono.plus_ms(50)), None);
        assert!(leader.acknowledge(&queue, 1, now.wall));
        let mut changed = leader.take_in_flight_changes().remove(&queue).expect("the queue has changed");
        follower.apply_in_flight(now, &queue, &leader.in_flight_update(now, &queue, &mut changed, &follower));
        assert_eq!(follower.in_flight_stats("G", "T", 0), Some((255, 256)));
        follower.apply_in_flight(now, &queue, &leader.in_flight_update(now, &queue, &mut changed, &follower));
        assert_eq!(follower.table(now, 0).in_flight, leader.table(now, 0).in_flight);
        assert!(changed.is_empty());
        let (_, mut all) = leader.in_flight_offsets().next().expect("messages are in flight");
        follower.apply_in_flight(now, &queue, &leader.in_flight_update(now, &queue, &mut all, &follower));
        assert_eq!(follower.in_flight_stats("G", "T", 0), Some((299, 300)), "half a snapshot changes nothing");
    }
}
