//! Finds the messages that a group or a hold claims, and releases a blocked deletion when its claim ends.

use skylark_core::config::WhenLogFull;
use skylark_core::ids::QueueOffset;
use skylark_core::wire::names::is_system_group;
use skylark_store::Store;

use crate::Broker;
use crate::consume::source::Source;
use crate::limits::state::{Blocker, Claim};

impl<S: Store> Broker<S> {
    /// Runs retention at once if the message that blocked the last run is no longer claimed.
    #[inline]
    pub(crate) fn check_blocker(&mut self) {
        if self.retention.blocker.as_ref().is_some_and(|blocker| !blocker.is_released && !self.is_claimed(blocker)) {
            self.release_blocker();
        }
    }

    /// Returns whether a message that the last run found still keeps its segment.
    pub(crate) fn is_claimed(&self, blocker: &Blocker) -> bool {
        let Claim { group, topic, is_hold, is_history } = &blocker.claim;
        if *is_history {
            return self.config.when_log_full == WhenLogFull::KeepHistory;
        }
        let is_claimed = blocker.queue.as_ref().is_none_or(|(source, offset)| {
            let applies = if *is_hold {
                self.has_hold(group, topic)
            } else {
                let has_ended = if group.is_empty() {
                    self.has_consumers(topic)
                } else {
                    self.tables.offsets.topics(group).is_empty()
                };
                self.log.forced_start() <= blocker.at && !has_ended
            };
            applies && self.claimed_from(group, source) <= *offset
        });
        is_claimed && self.config.when_log_full != WhenLogFull::DropOldest
    }

    /// Makes sends wait for another retention run.
    pub(crate) fn release_blocker(&mut self) {
        if let Some(blocker) = &mut self.retention.blocker {
            blocker.is_released = true;
            self.log.rerun_retention();
        }
    }

    pub(crate) fn has_consumers(&self, topic: &str) -> bool {
        self.active_holds().any(|hold| self.is_held_by(hold, topic))
            || !self.tables.offsets.groups_of_topic(topic).all(is_system_group)
    }

    /// Returns the first offset of a queue that a group has not committed and that is not past `reserve.time`. The empty
    /// group stands for readers without a group.
    pub(crate) fn claimed_from(&self, group: &str, source: &Source) -> QueueOffset {
        let from = self.uncommitted_from(group, source);
        let Source::Queue(topic, id) = *source else { return from };
        let read =
            self.retention.read_ends.as_ref().filter(|_| group.is_empty()).and_then(|ends| ends.get(&(topic, id)));
        from.max(self.expired_end(topic, id)).max(read.copied().unwrap_or(0))
    }
}
