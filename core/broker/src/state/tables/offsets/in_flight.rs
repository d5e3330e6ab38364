//! Tracks in-flight messages: those that a consumer has popped but not yet acknowledged.
//!
//! While a queue has in-flight messages, the group's committed offset is the offset of the first one. A pull consumer,
//! or another broker that opens the same store, therefore misses no message. With nothing in flight, the committed
//! offset is the next message to pop, and this module keeps no state for the queue. Offsets and in-flight messages are
//! persisted together in one snapshot.
//!
//! A member that pulls starts after the messages of unordered pops, and its commits leave them in flight. After any other
//! commit, all messages below its offset count as consumed. A commit can move the offset backward only if nothing is in
//! flight.
//!
//! After an orderly pop, the queue is blocked until all its in-flight messages are acknowledged or expire. Delivery
//! then restarts at the committed offset. It repeats later messages even if they were acknowledged, so that no message
//! is seen before an older one (ORD-4).
//!
//! For unordered pops, `consume::revive` redelivers the expired messages.

use alloc::sync::Arc;
use core::ops::Range;

use super::offset_set::OffsetSet;
use super::unclaimed::{OVERFLOW, is_overflow};
use super::{ConsumerOffsets, touch};
use crate::state::failure::{Failure, Terms};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::body::MAX_ENTRIES;
use skylark_core::wire::body::tables::{InFlightRange, SavedInFlight};

/// A queue as one consumer group reads it: group, topic and queue id.
pub type GroupQueue = (String, String, u32);

const NEVER: Instant = Instant(u64::MAX);
/// The value of [`InFlightMessage::redeliveries`] for an unclaimed message.
pub(super) const UNCLAIMED: i32 = -1;

/// A popped message that is not yet acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InFlightMessage {
    /// The time of the pop. The consumer's receipt handle is valid only if it carries this time.
    pub popped_at: Unix,
    /// The end of the invisible time.
    pub expires_at: Instant,
    /// The number of times that earlier orderly pops have already delivered this message. After an unordered pop, it is
    /// [`UNCLAIMED`] or a [`Terms::mark`], which are thus saved and replicated in the existing formats.
    pub redeliveries: i32,
    /// Whether the consumer returned the message unprocessed, so that the next delivery does not count as a retry. This
    /// flag is neither persisted nor replicated.
    pub is_suspended: bool,
    /// `None` after a restart or a failover.
    pub failure: Option<Arc<Failure>>,
}

impl InFlightMessage {
    pub const fn is_unclaimed(&self) -> bool {
        self.redeliveries == UNCLAIMED
    }

    /// Returns `false` if a restart has erased whether a consumer still holds the message or has failed it.
    pub fn is_known(&self) -> bool {
        self.failure.is_some() || self.is_suspended
    }

    /// Adds this message, which is at `offset`, to a list of ranges in ascending order.
    pub(super) fn add_to(&self, ranges: &mut Vec<InFlightRange>, offset: i64, now: Now) {
        // An expired message must also be expired for a reader whose clock is behind.
        let visible_at = match self.expires_at.ms_since(now.mono) {
            0 => self.popped_at.0,
            remaining_ms => now.wall.0.saturating_add(remaining_ms as i64),
        };
        let range = InFlightRange {
            first: offset,
            count: 1,
            popped_at: self.popped_at,
            visible_at,
            redeliveries: self.redeliveries,
        };
        match ranges.last_mut() {
            Some(last) if (InFlightRange { first: last.first + last.count, count: 1, ..*last }) == range => {
                last.count += 1;
            }
            _ => ranges.push(range),
        }
    }

    /// Returns the state that all messages of `range` share.
    pub(super) fn from_range(range: &InFlightRange, now: Now) -> Self {
        // If the clock was set back to before the pop, count from the pop time, so that the message does not stay
        // invisible for longer than requested.
        let remaining_ms = range.visible_at.saturating_sub(now.wall.max(range.popped_at).0).max(0);
        let expires_at = now.mono.plus_ms(remaining_ms as u64);
        Self {
            popped_at: range.popped_at,
            expires_at,
            redeliveries: range.redeliveries,
            is_suspended: range.redeliveries == UNCLAIMED,
            failure: None,
        }
    }
}

/// The in-flight messages of one queue.
#[derive(Clone, Debug, Default)]
pub(super) struct InFlightQueue {
    /// The next offset to pop.
    pub(super) next: i64,
    /// In-flight messages by offset.
    ///
    /// With orderly pops, the map can also hold offsets at or after `next`. Those messages await redelivery, and their
    /// entries only preserve the redelivery count.
    pub(super) messages: OrdMap<i64, InFlightMessage>,
    /// The unclaimed messages that are not in `messages`. They count toward no limit.
    pub(super) overflow: OffsetSet,
    /// No popped message in this queue reaches the end of its invisible time before this instant.
    pub(super) due: Instant,
    /// The `attemptId` of the last orderly pop, by which a client's retry of that pop is recognized. May be empty.
    /// `None` for unordered pops.
    pub(super) order: Option<String>,
    /// Whether the queue has had an unclaimed message.
    pub(super) has_unclaimed: bool,
    /// By selector ID, the offset below which that filter has rejected every unclaimed message.
    pub(super) cursors: OrdMap<u64, i64>,
}

impl InFlightQueue {
    pub(super) fn get(&self, offset: i64) -> Option<&InFlightMessage> {
        self.messages.get(&offset).or_else(|| self.overflow.contains(offset).then_some(&OVERFLOW))
    }

    /// Returns the lowest offset that is not acknowledged.
    pub(super) fn first(&self) -> Option<i64> {
        self.messages.keys().next().copied().into_iter().chain(self.overflow.first()).min()
    }

    /// Returns the offsets below `end` that are not acknowledged, in no particular order.
    pub(super) fn offsets_below(&self, end: i64) -> impl Iterator<Item = i64> {
        self.messages.range(..end).map(|(offset, _)| *offset).chain(self.overflow.within(0..end).flatten())
    }

    pub(super) fn save(&self, (group, topic, queue): &GroupQueue, now: Now) -> SavedInFlight {
        let mut ranges: Vec<InFlightRange> = Vec::new();
        for (offset, message) in &self.messages {
            message.add_to(&mut ranges, *offset, now);
        }
        for range in self.overflow.within(0..i64::MAX) {
            // A restore reads at most `MAX_ENTRIES` messages from one range.
            for first in range.clone().step_by(MAX_ENTRIES) {
                let count = (range.end - first).min(MAX_ENTRIES as i64);
                ranges.push(InFlightRange {
                    first,
                    count,
                    popped_at: OVERFLOW.popped_at,
                    visible_at: 0,
                    redeliveries: UNCLAIMED,
                });
            }
        }
        SavedInFlight {
            topic: topic.clone(),
            group: group.clone(),
            queue: *queue,
            next: self.next,
            ordered_attempt: self.order.clone(),
            ranges,
        }
    }

    /// Adds the messages at `offsets`, whose saved or replicated state is `range`.
    pub(super) fn load(&mut self, offsets: Range<i64>, range: &InFlightRange, now: Now) {
        self.has_unclaimed |= range.redeliveries == UNCLAIMED;
        if is_overflow(range) {
            self.overflow.insert(offsets);
        } else {
            self.messages.extend(offsets.map(|offset| (offset, InFlightMessage::from_range(range, now))));
        }
    }

    pub(super) fn remove(&mut self, offset: i64) {
        self.messages.remove(&offset);
        self.overflow.remove(offset..offset.saturating_add(1));
    }

    fn is_expired(&self, now: Instant) -> bool {
        self.messages.values().all(|message| message.expires_at <= now)
    }

    /// Returns the next expiry time. After an unordered pop, each message expires on its own. After an orderly pop, all
    /// messages expire together, at the latest of their expiry times.
    fn next_due(&self) -> Instant {
        let times = self.messages.values().map(|message| message.expires_at);
        if self.order.is_some() { times.max() } else { times.min() }.unwrap_or(NEVER)
    }
}

/// The offsets whose in-flight state has changed, by queue. Collects nothing while it is `None`.
#[derive(Clone, Debug, Default)]
pub(super) struct InFlightChanges(pub(super) Option<OrdMap<GroupQueue, OrdSet<i64>>>);

impl InFlightChanges {
    fn mark(&mut self, group_queue: &GroupQueue, offsets: impl IntoIterator<Item = i64>) {
        if let Some(changes) = self.0.as_mut().filter(|_| cfg!(feature = "raft")) {
            changes.entry(group_queue.clone()).or_default().extend(offsets);
        }
    }
}

/// The in-flight messages of all queues.
#[derive(Clone, Debug, Default)]
pub(super) struct InFlight {
    pub(super) changes: InFlightChanges,
    pub(super) table: OrdMap<GroupQueue, InFlightQueue>,
    /// The total number of in-flight messages.
    pub(super) count: usize,
    /// No popped message in any queue reaches the end of its invisible time before this instant.
    pub(super) due: Instant,
}

impl InFlight {
    pub(super) fn retain(&mut self, keep: impl Fn(&GroupQueue) -> bool) {
        self.table.retain(|group_queue, state| {
            let keep = keep(group_queue);
            self.count -= if keep { 0 } else { state.messages.len() };
            keep
        });
    }

    /// Drops the in-flight messages of one queue.
    pub(super) fn clear_queue(&mut self, group_queue: &GroupQueue) {
        if let Some(state) = self.table.remove(group_queue) {
            self.count -= state.messages.len();
            self.changes.mark(group_queue, state.offsets_below(i64::MAX));
        }
    }

    /// Handles an offset commit: stops tracking the unacked popped messages below `offset`. Returns the offset to store
    /// as committed.
    pub(super) fn on_commit(&mut self, group: &str, topic: &str, queue_id: u32, offset: i64) -> i64 {
        if self.table.is_empty() {
            return offset;
        }
        let group_queue = (group.into(), topic.into(), queue_id);
        let Some(state) = self.table.get_mut(&group_queue) else { return offset };
        self.changes.mark(&group_queue, state.offsets_below(offset));
        self.count -= state.messages.take_below(&offset).len();
        state.overflow.remove(0..offset);
        state.next = state.next.max(offset);
        self.update_committed(&group_queue).unwrap_or(offset)
    }

    pub(super) fn first_unacknowledged(&self, group: &str, topic: &str, queue_id: u32) -> Option<i64> {
        self.table.get(&(group.into(), topic.into(), queue_id))?.first()
    }

    /// Raises the next offset to pop. Returns `false` unless messages of unordered pops are in flight.
    pub(super) fn advance(&mut self, group: &str, topic: &str, queue_id: u32, offset: i64) -> bool {
        if self.table.is_empty() {
            return false;
        }
        let group_queue = (group.into(), topic.into(), queue_id);
        let Some(state) = self.table.get_mut(&group_queue).filter(|state| state.order.is_none()) else { return false };
        if state.next < offset {
            state.next = offset;
            self.changes.mark(&group_queue, []);
        }
        true
    }

    /// Returns the consumer offset to commit for a queue. It is the lower of the first unacked offset and the next
    /// offset to pop. Removes the queue's entry if no message is unacked.
    fn update_committed(&mut self, group_queue: &GroupQueue) -> Option<i64> {
        let state = self.table.get_mut(group_queue)?;
        if state.order.is_some() {
            // An orderly batch expires with its last message, so removing a message can make it expire sooner.
            state.due = state.due.min(state.next_due());
            self.due = self.due.min(state.due);
        }
        let first = state.first();
        let next = state.next;
        if first.is_none() {
            self.table.remove(group_queue);
        }
        Some(first.map_or(next, |first| first.min(next)))
    }

    /// Returns the in-flight state in its file format.
    pub(super) fn save(&self, now: Now) -> Vec<SavedInFlight> {
        self.table.iter().map(|(queue, state)| state.save(queue, now)).collect()
    }

    /// Restores the saved in-flight messages. `end` returns a queue's end offset. Messages at or beyond that offset
    /// were lost in a crash and are dropped.
    pub(super) fn restore(saved: Vec<SavedInFlight>, now: Now, end: impl Fn(&str, u32) -> i64) -> Self {
        let mut in_flight = Self::default();
        for SavedInFlight { topic, group, queue, next, ordered_attempt, ranges } in saved {
            let end = end(&topic, queue);
            let mut state = InFlightQueue { next: next.min(end), order: ordered_attempt, ..InFlightQueue::default() };
            for range in ranges {
                let offsets = range.first..range.first.saturating_add(range.count.min(MAX_ENTRIES as i64)).min(end);
                state.load(offsets, &range, now);
            }
            if state.first().is_none() {
                continue;
            }
            in_flight.count += state.messages.len();
            if state.overflow.len() == 0 {
                state.due = state.next_due();
            }
            in_flight.table.insert((group, topic, queue), state);
        }
        in_flight
    }
}

/// A pop whose invisible time has expired without an ack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expired {
    /// A message that was popped in non-orderly mode: its queue, its offset and the time of the pop.
    Message(GroupQueue, i64, Unix),
    /// A queue whose batch from an orderly (FIFO) pop was not acked in time. Consumers can pop the queue again.
    Queue(GroupQueue),
}

impl ConsumerOffsets {
    /// Returns the offset from which a consumer group's next pop reads. Returns `None` if the group has no committed
    /// offset, or if in-flight (popped but unacknowledged) messages block the queue:
    ///
    /// - For unordered pops, the queue is blocked once `max` messages are in flight.
    /// - If this pop or the previous one is orderly, a single in-flight message blocks the queue.
    /// - Messages from an orderly pop stop blocking the queue when their invisible time expires. They also do not block
    ///   a retry of that pop, which has the same attempt id (`order`).
    pub fn next_pop_offset(
        &self,
        now: Instant,
        group_queue: &GroupQueue,
        order: Option<&str>,
        max: usize,
    ) -> Option<i64> {
        let (group, topic, queue_id) = group_queue;
        let committed = self.get(group, topic, *queue_id);
        let Some(state) = self.in_flight.table.get(group_queue) else { return committed };
        match (state.order.as_deref(), order) {
            (None, None) => (state.messages.len() < max).then_some(state.next),
            // A pop that repeats the previous pop's `attemptId` is a retry after a lost response. Deliver the same
            // messages again.
            (Some(last), Some(attempt)) if !last.is_empty() && last == attempt => committed,
            (Some(_), _) if state.is_expired(now) => committed,
            _ => None,
        }
    }

    /// Returns the offset at which a member starts to pull a queue.
    pub fn pull_start(&self, group: &str, topic: &str, queue_id: u32) -> Option<i64> {
        let state = self.in_flight.table.get(&(group.into(), topic.into(), queue_id));
        state.filter(|state| state.order.is_none()).map(|state| state.next).or(self.get(group, topic, queue_id))
    }

    /// Returns whether the messages of an orderly pop block a queue.
    pub fn has_ordered_batch(&self, now: Instant, group_queue: &GroupQueue) -> bool {
        self.in_flight.table.get(group_queue).is_some_and(|state| state.order.is_some() && !state.is_expired(now))
    }

    /// Records that a consumer group popped the messages at `offsets`, and that its next pop starts at `next`. Returns,
    /// for each message, how many times orderly pops delivered it before.
    pub fn record_pop(
        &mut self,
        group_queue: &GroupQueue,
        next: i64,
        offsets: &[i64],
        (popped_at, expires_at): (Unix, Instant),
        order: Option<&str>,
    ) -> Vec<i32> {
        let in_flight = &mut self.in_flight;
        let previous_next = in_flight.table.get(group_queue).map_or(i64::MIN, |state| state.next);
        let state = in_flight.table.entry(group_queue.clone()).or_insert_with(|| InFlightQueue {
            next,
            due: NEVER,
            order: order.map(Into::into),
            ..InFlightQueue::default()
        });
        let repeated = order.is_some_and(|attempt| !attempt.is_empty() && state.order.as_deref() == Some(attempt));
        in_flight.count -= state.messages.len();
        let replaced =
            state.messages.keys().take(if order.is_some() || state.order.is_some() { usize::MAX } else { 0 });
        in_flight.changes.mark(group_queue, replaced.chain(offsets).copied());
        for offset in offsets {
            state.overflow.remove(*offset..offset + 1);
        }
        if order.is_none() && state.order.is_some() {
            // An unordered pop discards the state of earlier orderly pops.
            state.messages = OrdMap::new();
            state.next = next;
            state.due = NEVER;
        }
        // An orderly pop rereads the queue up to offset `next`, and `offsets` lists the messages that it found. These
        // replace the in-flight messages below `next`. An old in-flight message that is missing from `offsets` no
        // longer matches the filter, so drop it.
        let old = if order.is_some() { state.messages.take_below(&next) } else { OrdMap::new() };
        // Compute each message's redelivery count. An orderly pop may redeliver a message that was already acked, and
        // the ack discarded that message's count. The count is then estimated: 1 in the first pop after the invisible
        // time expires, and 0 in a later pop.
        let previous_count = |offset: &i64| old.get(offset).map_or(0, |message| message.redeliveries);
        let increment = |offset: &i64| {
            let has_failed = old.get(offset).map_or(*offset < previous_next, |message| !message.is_suspended);
            i32::from(order.is_some() && !repeated && has_failed)
        };
        let times: Vec<i32> = offsets.iter().map(|offset| previous_count(offset) + increment(offset)).collect();
        state.messages.extend(offsets.iter().zip(&times).map(|(offset, times)| {
            (
                *offset,
                InFlightMessage { popped_at, expires_at, redeliveries: *times, is_suspended: false, failure: None },
            )
        }));
        in_flight.count += state.messages.len();
        // An orderly pop sets the next offset to the end of this batch, even if that moves it backward. The broker then
        // delivers all later messages again, including those already acknowledged.
        state.next = if order.is_some() { next } else { state.next.max(next) };
        state.order = order.map(Into::into);
        state.due = if order.is_some() { state.next_due() } else { state.due.min(expires_at) };
        in_flight.due = in_flight.due.min(state.due);
        self.sync_committed(group_queue);
        times
    }

    /// Acknowledges a popped message. Returns `false` if the message is not in flight, or if its latest pop was not at
    /// time `at`.
    pub fn acknowledge(&mut self, group_queue: &GroupQueue, offset: i64, at: Unix) -> bool {
        let Some(state) = self.in_flight.table.get_mut(group_queue) else { return false };
        if state.get(offset).is_none_or(|message| message.popped_at != at) {
            return false;
        }
        self.in_flight.count -= usize::from(state.messages.contains_key(&offset));
        state.remove(offset);
        self.in_flight.changes.mark(group_queue, [offset]);
        self.sync_committed(group_queue);
        true
    }

    /// Changes the time at which a popped, unacknowledged message becomes available for redelivery. `at` is the pop
    /// time from the consumer's receipt handle. Returns the pop time for the new receipt handle, or `None` if no
    /// in-flight message matches `offset` and `at`.
    ///
    /// A message from an orderly pop keeps its pop time, because all messages of that pop share the same one.
    pub fn change_invisible_time(
        &mut self,
        group_queue: &GroupQueue,
        offset: i64,
        at: Unix,
        (wall, until): (Unix, Instant),
        suspend: bool,
    ) -> Option<Unix> {
        let state = self.in_flight.table.get_mut(group_queue)?;
        let new = if state.order.is_some() { at } else { wall };
        let message = state.messages.get_mut(&offset).filter(|message| message.popped_at == at)?;
        message.popped_at = new;
        message.expires_at = until;
        message.is_suspended = suspend;
        state.due = if state.order.is_some() { state.next_due() } else { state.due.min(until) };
        self.in_flight.due = self.in_flight.due.min(state.due);
        self.in_flight.changes.mark(group_queue, [offset]);
        self.dirty = true;
        Some(new)
    }

    /// Returns the state of a message that is popped and not yet acknowledged.
    pub fn in_flight_message(&self, group_queue: &GroupQueue, offset: i64) -> Option<&InFlightMessage> {
        self.in_flight.table.get(group_queue)?.get(offset)
    }

    /// Like [`Self::in_flight_message`], to change a message that has just been popped or delayed.
    pub fn in_flight_message_mut(&mut self, group_queue: &GroupQueue, offset: i64) -> Option<&mut InFlightMessage> {
        self.in_flight.table.get_mut(group_queue)?.messages.get_mut(&offset)
    }

    /// Returns a group's in-flight messages in all queues of a topic. The caller may only postpone their expiry.
    pub fn in_flight_of_topic(&mut self, group: &str, topic: &str) -> impl Iterator<Item = &mut InFlightMessage> {
        let queues = (group.into(), topic.into(), 0)..=(group.into(), topic.into(), u32::MAX);
        self.in_flight.table.range_mut(queues).flat_map(|(_, state)| state.messages.values_mut())
    }

    /// Sets the terms of a message whose invisible time has just changed, unless it is from an orderly pop.
    pub fn set_terms(&mut self, group_queue: &GroupQueue, offset: i64, terms: Terms) {
        let state = self.in_flight.table.get_mut(group_queue).filter(|state| state.order.is_none());
        let Some(message) = state.and_then(|state| state.messages.get_mut(&offset)) else { return };
        message.redeliveries = terms.mark();
        if let Some(failure) = message.failure.as_mut().filter(|failure| failure.terms != terms) {
            Arc::make_mut(failure).terms = terms;
        }
    }

    /// Returns the number of failed attempts of the message at `offset`, for an ordered gRPC delivery with the id
    /// `attempt`. Returns `None` if the message is acknowledged. A suspended delivery and a lost response do not count.
    #[cfg(feature = "grpc")]
    pub fn failed_attempts(&self, group_queue: &GroupQueue, offset: i64, attempt: &str) -> Option<i32> {
        let Some(state) = self.in_flight.table.get(group_queue) else { return Some(0) };
        let Some(message) = state.messages.get(&offset) else { return (offset >= state.next).then_some(0) };
        let was_lost = !attempt.is_empty() && state.order.as_deref() == Some(attempt) && offset < state.next;
        Some(message.redeliveries.saturating_add((!message.is_suspended && !was_lost).into()))
    }

    /// Returns up to `max` pops whose invisible time has expired, and the time of the next expiry. An unordered pop
    /// yields one item per message. An orderly (FIFO) pop yields one item for the whole queue.
    pub fn expired(&mut self, now: Instant, max: usize) -> (Vec<Expired>, Option<Instant>) {
        let mut expired = Vec::new();
        let mut next = NEVER;
        if self.in_flight.due > now {
            return (expired, (self.in_flight.due < NEVER).then_some(self.in_flight.due));
        }
        for (group_queue, state) in &mut self.in_flight.table {
            if state.due <= now && expired.len() < max {
                self.in_flight.count += state.refill_from_overflow();
                state.due = state.next_due();
                if state.order.is_none() {
                    let timed_out = state.messages.iter().filter(|(_, message)| message.expires_at <= now);
                    let capacity = max - expired.len();
                    expired.extend(
                        timed_out
                            .take(capacity)
                            .map(|(at, message)| Expired::Message(group_queue.clone(), *at, message.popped_at)),
                    );
                } else if state.due <= now {
                    state.due = NEVER;
                    expired.push(Expired::Queue(group_queue.clone()));
                }
            }
            next = next.min(state.due);
        }
        self.in_flight.due = next;
        (expired, (next < NEVER).then_some(next))
    }

    /// Returns the time before which no in-flight message of a queue expires, or `None` if nothing is in flight.
    pub fn next_expiry(&self, group_queue: &GroupQueue) -> Option<Instant> {
        self.in_flight.table.get(group_queue).map(|state| state.due).filter(|due| *due < NEVER)
    }

    /// Returns a queue's in-flight count and next pop offset, or `None` if nothing is in flight.
    pub fn in_flight_stats(&self, group: &str, topic: &str, queue_id: u32) -> Option<(i64, i64)> {
        if self.in_flight.table.is_empty() {
            return None;
        }
        let state = self.in_flight.table.get(&(group.into(), topic.into(), queue_id))?;
        let awaiting_redelivery = state.messages.range(state.next..).count();
        Some(((state.messages.len() + state.overflow.len() - awaiting_redelivery) as i64, state.next))
    }

    /// Returns how many of `offsets` are acknowledged, although the committed offset has not passed them.
    pub fn acknowledged_in(&self, group: &str, topic: &str, queue_id: u32, offsets: Range<i64>) -> i64 {
        self.in_flight.table.get(&(group.into(), topic.into(), queue_id)).map_or(0, |state| {
            let start = offsets.start.max(self.get(group, topic, queue_id).unwrap_or(0));
            let end = offsets.end.min(state.next).max(start);
            end - start - state.messages.range(start..end).count() as i64 - state.overflow.count(start..end)
        })
    }

    /// Returns the total number of in-flight messages.
    #[cfg(test)]
    pub fn in_flight_count(&self) -> usize {
        self.in_flight.count
    }

    /// Returns the number of a group's unacknowledged messages.
    pub fn group_in_flight(&self, group: &str) -> usize {
        let queues = self.in_flight.table.range((group.into(), String::new(), 0)..);
        queues.take_while(|(queue, _)| queue.0 == group).map(|(_, state)| state.messages.len()).sum()
    }

    /// Returns the number of a group's popped messages that wait for a retry, if the state of each is known.
    pub fn failed_in_flight(&self, group: &str) -> Option<usize> {
        let queues = self.in_flight.table.range((group.into(), String::new(), 0)..);
        let messages = queues.take_while(|(queue, _)| queue.0 == group).flat_map(|(_, state)| state.messages.values());
        let has_failed =
            |it: &InFlightMessage| !it.is_suspended && it.failure.as_ref().is_some_and(|it| it.cause.is_reported());
        messages.map(|it| it.is_known().then(|| usize::from(has_failed(it)))).sum()
    }

    /// Returns the queues that an orderly pop blocks.
    pub fn ordered_queues(&self) -> impl Iterator<Item = &GroupQueue> {
        self.in_flight.table.iter().filter(|(_, state)| state.order.is_some()).map(|(queue, _)| queue)
    }

    /// Returns whether pops must wait: either `max` messages are in flight, or the offsets file cannot hold another
    /// queue.
    pub fn is_in_flight_full(&self, max: usize) -> bool {
        self.in_flight.count >= max || self.in_flight.table.len() >= MAX_ENTRIES
    }

    fn sync_committed(&mut self, group_queue: &GroupQueue) {
        touch(&mut self.touched, &group_queue.0, &group_queue.1);
        if let Some(committed) = self.in_flight.update_committed(group_queue) {
            self.set_checked(&group_queue.0, &group_queue.1, group_queue.2, committed);
        }
        self.dirty = true;
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use skylark_core::wire::body::OffsetTable;

    const NOW: Now = Now { mono: Instant(0), wall: Unix(1_000_000) };

    fn test_queue() -> GroupQueue {
        ("G".into(), "T".into(), 0)
    }

    fn popped(order: Option<&str>) -> (ConsumerOffsets, GroupQueue, Instant) {
        let mut offsets = ConsumerOffsets::default();
        let group_queue = test_queue();
        let until = NOW.mono.plus_ms(100);
        offsets.commit("G", "T", 0, 5);
        assert_eq!(offsets.next_pop_offset(NOW.mono, &group_queue, order, 10), Some(5));
        assert_eq!(offsets.record_pop(&group_queue, 10, &[5, 6, 9], (NOW.wall, until), order), [0, 0, 0]);
        (offsets, group_queue, until)
    }

    #[test]
    fn committed_offset_is_first_unacked_message() {
        // This test covers guarantee DEL-4.
        let (mut offsets, group_queue, _) = popped(None);
        let committed = |offsets: &ConsumerOffsets| offsets.get("G", "T", 0);
        assert!(!offsets.acknowledge(&group_queue, 6, NOW.wall + 1), "wrong receipt");
        assert!(offsets.acknowledge(&group_queue, 6, NOW.wall));
        assert_eq!((committed(&offsets), offsets.in_flight_stats("G", "T", 0)), (Some(5), Some((2, 10))));
        assert!(offsets.acknowledge(&group_queue, 5, NOW.wall));
        assert_eq!(committed(&offsets), Some(9));
        assert!(offsets.acknowledge(&group_queue, 9, NOW.wall) && !offsets.acknowledge(&group_queue, 9, NOW.wall));
        assert_eq!((committed(&offsets), offsets.in_flight_stats("G", "T", 0)), (Some(10), None));
        assert_eq!(offsets.in_flight_count(), 0);
    }

    #[test]
    fn commit_only_moves_forward_while_messages_are_in_flight() {
        let (mut offsets, group_queue, _) = popped(None);
        offsets.commit("G", "T", 0, 2);
        assert_eq!(offsets.get("G", "T", 0), Some(5));
        offsets.commit("G", "T", 0, 6);
        assert_eq!((offsets.get("G", "T", 0), offsets.in_flight_count()), (Some(6), 2));
        offsets.commit("G", "T", 0, 12);
        assert_eq!((offsets.get("G", "T", 0), offsets.in_flight_count()), (Some(12), 0));
        assert_eq!(offsets.next_pop_offset(NOW.mono, &group_queue, None, 10), Some(12));
        offsets.record_pop(&group_queue, 13, &[12], (NOW.wall, NOW.mono), None);
        offsets.reset(9, "G", "T", 0, 1).expect("below the limit");
        assert_eq!((offsets.get("G", "T", 0), offsets.in_flight_count()), (Some(1), 0), "a reset can move backward");
    }

    #[test]
    fn orderly_queue_blocks_until_acked_or_expired() {
        // This test covers guarantee ORD-4.
        let (mut offsets, group_queue, until) = popped(Some("a"));
        assert_eq!(offsets.next_pop_offset(NOW.mono, &group_queue, Some("b"), 10), None);
        assert_eq!(offsets.next_pop_offset(NOW.mono, &group_queue, None, 10), None);
        assert_eq!(
            offsets.next_pop_offset(NOW.mono, &group_queue, Some("a"), 10),
            Some(5),
            "a repeated attempt is allowed"
        );
        assert_eq!(offsets.record_pop(&group_queue, 10, &[5, 6, 9], (NOW.wall, until), Some("a")), [0, 0, 0]);
        assert!(offsets.acknowledge(&group_queue, 6, NOW.wall));
        assert_eq!(offsets.expired(NOW.mono, 9), (vec![], Some(until)));
        assert_eq!(offsets.expired(until, 9), (vec![Expired::Queue(group_queue.clone())], None));
        assert_eq!(offsets.next_pop_offset(until, &group_queue, Some("b"), 10), Some(5));
        assert_eq!(offsets.record_pop(&group_queue, 11, &[5, 6, 9, 10], (NOW.wall, until), Some("b")), [1, 1, 1, 0]);
        assert_eq!(
            offsets.next_pop_offset(until, &group_queue, None, 10),
            Some(5),
            "expired again, so any consumer can pop"
        );
    }

    #[test]
    fn unordered_pop_replaces_expired_orderly_state() {
        // This test covers guarantee ORD-4.
        let (mut offsets, group_queue, until) = popped(Some("a"));
        assert!(offsets.acknowledge(&group_queue, 6, NOW.wall));
        assert_eq!(offsets.next_pop_offset(until, &group_queue, None, 10), Some(5));
        assert_eq!(offsets.record_pop(&group_queue, 8, &[5, 7], (NOW.wall, until), None), [0, 0]);
        assert_eq!(
            (offsets.in_flight_stats("G", "T", 0), offsets.in_flight_count()),
            (Some((2, 8)), 2),
            "only the unordered pop is in flight"
        );
    }

    #[test]
    fn maximum_in_flight_state_round_trips() {
        // This test covers guarantee DEL-4.
        let mut offsets = ConsumerOffsets::default();
        let until = NOW.mono.plus_ms(9);
        let mut total = 0;
        let max = skylark_core::config::MAX_IN_FLIGHT_PER_QUEUE as usize;
        offsets.commit("G", "T", 0, 0);
        while let Some(next) = offsets.next_pop_offset(NOW.mono, &test_queue(), None, max) {
            // Give each message its own pop time. The saved table then needs a separate range for each, which is the
            // worst case for its size.
            for offset in next..next + 32 {
                offsets.record_pop(&test_queue(), offset + 1, &[offset], (NOW.wall + offset, until), None);
                total += 1;
            }
        }
        assert!(total >= max);
        while !offsets.is_in_flight_full(usize::MAX) {
            let group_queue = ("G".into(), "T".into(), 1 + offsets.in_flight.table.len() as u32);
            offsets.record_pop(&group_queue, 1, &[0], (NOW.wall, until), None);
            total += 1;
        }
        let table = OffsetTable::decode(&offsets.table(NOW, 0).to_file()).expect("readable");
        assert_eq!(ConsumerOffsets::restore(table, NOW, |_, _| i64::MAX).in_flight_count(), total);
    }

    #[test]
    fn in_flight_state_is_restored_up_to_queue_end() {
        // This test covers guarantee DEL-1.
        let (mut offsets, group_queue, until) = popped(None);
        let later = offsets.change_invisible_time(&group_queue, 6, NOW.wall, (NOW.wall + 7, until.plus_ms(50)), false);
        assert_eq!(later, Some(NOW.wall + 7));
        let saved = offsets.in_flight.save(NOW);
        assert_eq!(saved[0].ranges.len(), 3);
        let now = Now { mono: Instant(9), wall: NOW.wall + 40 };
        let restore = |end| ConsumerOffsets {
            in_flight: InFlight::restore(saved.clone(), now, |_, _| end),
            ..ConsumerOffsets::default()
        };
        let mut all = restore(10);
        let first = now.mono.plus_ms(60);
        assert_eq!(all.expired(now.mono, 9), (vec![], Some(first)));
        let entry = |offset| Expired::Message(group_queue.clone(), offset, NOW.wall);
        assert_eq!(all.expired(first, 9).0, [entry(5), entry(9)]);
        assert_eq!(all.expired(first, 1).0, [entry(5)]);
        assert_eq!((all.in_flight_count(), restore(7).in_flight_count(), restore(0).in_flight_count()), (3, 2, 0));
    }

    #[test]
    fn expired_message_stays_expired_for_a_clock_that_is_behind() {
        let message = InFlightMessage {
            popped_at: NOW.wall,
            expires_at: NOW.mono,
            redeliveries: 0,
            is_suspended: false,
            failure: None,
        };
        let mut ranges = Vec::new();
        message.add_to(&mut ranges, 7, Now { mono: NOW.mono.plus_ms(1), wall: NOW.wall + 130_000 });
        let later = Now { mono: NOW.mono.plus_ms(5000), wall: NOW.wall + 5000 };
        assert_eq!(InFlightMessage::from_range(&ranges[0], later).expires_at, later.mono);
    }
}
