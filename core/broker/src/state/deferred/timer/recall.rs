//! Keeps recalled timer messages from being delivered after a restart or a failover (DEL-5).
//!
//! A recall request is a message in the timer topic, after the message that it recalls. Normally the broker reads both
//! long before they are due. After downtime, however, it can reach a message that is already overdue while the recall
//! request is still unread. Before the broker delivers such a message, it therefore looks ahead through the rest of the
//! timer topic for recall requests.
//!
//! A recall request that is not yet flushed or committed is not visible in the timer topic. The broker therefore also
//! remembers a request when it appends it.

use super::TimerWheel;
use skylark_core::ids::QueueOffset;
use skylark_core::planted::{Bug, planted};
use skylark_core::record::delay::{TimerDeadline, recall_key, recall_target, slot_of};
use skylark_core::record::{Record, properties};
use skylark_store::timer::{CANCEL, TimerLogUnit};

/// A lookahead collects the recall requests that are due within this many ms from now. Later requests would only use
/// memory. If the backlog takes longer than this to deliver, the broker looks ahead again.
const HORIZON_MS: i64 = 60_000;

/// A known recall of a timer message.
#[derive(Clone, Copy, Debug)]
pub struct Recall {
    /// The time of the slot in which the recalled message is due.
    pub slot: i64,
    /// The timer log entry of the recall request, or `None` if the request is not enqueued yet.
    pub unit: Option<TimerLogUnit>,
}

/// Progress of the search for recall requests in the unread part of the timer topic.
#[derive(Debug, Default)]
pub struct Lookahead {
    /// The offset of the next message to inspect.
    next: QueueOffset,
    /// The latest due time, in Unix ms, for which the search collects recall requests.
    horizon: i64,
    /// Whether an overdue message is waiting for the search to finish.
    is_active: bool,
}

impl TimerWheel {
    /// Remembers a newly appended request to recall the message `target`, which is due at `due`. Otherwise the broker
    /// could deliver the message while the request waits for its flush or commit, and then confirm the recall.
    pub fn on_recall_appended(&mut self, wall: i64, target: &str, due: i64) {
        if due <= wall + HORIZON_MS && !planted(Bug::RecallTooLate) {
            let recall = Recall { slot: slot_of(TimerDeadline::new(due).out_ms), unit: None };
            self.recalled.entry(target.into()).or_insert(recall);
        }
    }

    /// Returns whether a known request recalls `record`, which is due in `slot`.
    pub(super) fn is_recalled(&self, record: &Record<'_>, slot: i64) -> bool {
        !self.recalled.is_empty()
            && recall_key(record.properties).and_then(|key| self.recalled.get(&key)).is_some_and(|it| it.slot == slot)
    }

    /// Returns whether a due record is a recall request or may have one, which a copy of the record could miss. The caller
    /// must have enqueued all recall requests.
    pub fn may_be_recalled(&self, record: &Record<'_>) -> bool {
        let Some(slot) = TimerDeadline::from_properties(record.properties).map(|due| slot_of(due.out_ms)) else {
            return true;
        };
        let is_loaded = slot <= self.loaded && self.scan.as_ref().is_none_or(|scan| scan.time > slot);
        !is_loaded
            || properties::get(record.properties, properties::TIMER_DEL_UNIQKEY).is_some()
            || self.is_recalled(record, slot)
            || self.near.range((slot, 0)..=(slot, u64::MAX)).any(|(_, unit)| unit.magic & CANCEL != 0)
    }

    /// Returns whether `record`, the next message to enqueue, is overdue and must wait for a lookahead. If so, starts
    /// the lookahead. `end` is the end offset of the timer topic's queue.
    pub fn needs_lookahead(&mut self, wall: i64, record: &Record<'_>, end: QueueOffset) -> bool {
        let Some(due) = TimerDeadline::from_properties(record.properties).filter(|due| due.at <= wall) else {
            return false;
        };
        if self.rebuild.is_some_and(|(_, delivered_before)| slot_of(due.out_ms) < delivered_before) {
            return false;
        }
        if due.at > self.lookahead.horizon {
            self.lookahead = Lookahead { horizon: wall + HORIZON_MS, ..Lookahead::default() };
        }
        self.lookahead.next = self.lookahead.next.max(self.queue + 1);
        self.lookahead.is_active = self.lookahead.next < end;
        self.lookahead.is_active
    }

    /// Returns the offset of the next message that the lookahead must inspect, or `None` if no lookahead is running.
    pub fn next_lookahead(&mut self, end: QueueOffset) -> Option<QueueOffset> {
        self.lookahead.is_active &= self.lookahead.next < end;
        self.lookahead.is_active.then_some(self.lookahead.next)
    }

    /// Remembers `record` if it is a recall request that is due within the lookahead's horizon.
    pub fn collect_recall(&mut self, record: &Record<'_>) {
        let Some(target) = recall_target(record.properties) else { return };
        let slot = TimerDeadline::from_properties(record.properties).map(|due| slot_of(due.out_ms));
        if let Some(slot) = slot.filter(|slot| *slot <= self.lookahead.horizon) {
            self.recalled.insert(target, Recall { slot, unit: None });
        }
    }

    /// Moves the lookahead past the message that it has just inspected.
    pub fn advance_lookahead(&mut self) {
        self.lookahead.next += 1;
    }

    /// Forgets the recalls whose slots have no messages left. The caller must have enqueued the whole timer topic.
    pub fn forget_finished_recalls(&mut self, wall: i64) {
        if !self.recalled.is_empty() && core::mem::take(&mut self.lookahead).horizon > 0 {
            let wheel = &self.wheel;
            self.recalled.retain(|_, recall| recall.slot > wall || wheel.contains_key(&recall.slot));
        }
    }
}
