//! The timer wheel of a Raft follower.
//!
//! A follower adds the timer messages to its own wheel, and removes the slots that the leader's marks cover. It delivers
//! nothing. A new leader therefore starts with a current wheel, however many timer messages the log holds.

use super::{NotTimerMessage, TimerState, TimerWheel};
use crate::state::deferred::progress::{DeliveryProgress, TimerMark};
use skylark_core::record::Record;
use skylark_core::record::delay::slot_of;
use skylark_core::time::Now;

impl TimerWheel {
    /// Returns the leader's current mark if it may have changed since the last call.
    pub fn take_new_mark(&mut self, now: Now) -> Option<TimerMark> {
        let is_complete = matches!(self.state, TimerState::Running) && self.rebuild.is_none();
        (is_complete && core::mem::take(&mut self.has_new_mark)).then(|| self.mark(slot_of(now.wall.0)))
    }

    /// Adds an unfinished timer message to the wheel, even if it is overdue.
    pub fn enqueue_standby(&mut self, record: &Record<'_>, progress: &DeliveryProgress) -> Result<(), NotTimerMessage> {
        if let Some((unit, _)) = self.entry_for(record, progress)? {
            self.append(&unit);
        }
        Ok(())
    }

    /// Removes the slots in which a mark covers every message.
    pub fn drop_finished_slots(&mut self, now: Now, progress: &DeliveryProgress) {
        let is_running = matches!(self.state, TimerState::Running);
        let marks = progress.marks().iter().filter(|mark| is_running && mark.offset >= self.queue);
        let Some(limit) = marks.map(|mark| mark.slot).max() else { return };
        while let Some(time) = self.wheel.keys().next().copied().filter(|time| *time < limit) {
            self.set_slot(time, None);
            self.mark_dirty(now);
        }
    }

    /// Schedules a return to the last saved checkpoint, which covers only committed deliveries. Called when the broker
    /// stops being the leader.
    pub fn roll_back(&mut self) {
        self.state = TimerState::Stale;
        self.dirty = None;
        if !self.is_writing() {
            self.flush = None;
        }
    }

    /// Starts loading the files again. Returns `false` if a write must finish first.
    pub(super) fn reload(&mut self) -> bool {
        let is_idle = !self.is_writing();
        if is_idle {
            *self = Self::new(self.topic, self.checkpoint);
        }
        is_idle
    }

    /// Returns whether the wheel waits for [`Self::reload`].
    pub(super) fn is_stale(&self) -> bool {
        matches!(self.state, TimerState::Stale)
    }
}
