//! Releases a blocked deletion when the claim that has blocked it ends.

use skylark_core::config::WhenLogFull;
use skylark_core::ids::QueueOffset;
use skylark_store::Store;

use crate::Broker;
use crate::limits::state::{Blocker, Claim};
use crate::state::source::Source;

impl<S: Store> Broker<S> {
    /// Runs retention at once if the message that blocked the last run is no longer claimed.
    #[inline]
    pub(crate) fn check_blocker(&mut self) {
        if self.limits.blocker.as_ref().is_some_and(|blocker| !blocker.is_released && !self.is_claimed(blocker)) {
            self.release_blocker();
        }
    }

    /// Returns whether a message that the last run found still keeps its segment.
    pub(crate) fn is_claimed(&self, blocker: &Blocker) -> bool {
        let claim = &blocker.claim;
        let is_claimed = blocker.queue.as_ref().filter(|_| !claim.is_history).is_none_or(|(source, offset)| {
            let is_evicted = self.log.forced_start() > blocker.at && self.can_evict(claim);
            self.has_claim(claim) && !is_evicted && self.claim_start(claim, source) <= *offset
        });
        is_claimed && self.config.when_log_full != WhenLogFull::DropOldest
    }

    /// Returns whether the hold, the group or the topic that made a claim still does.
    pub(crate) fn has_claim(&self, Claim { group, topic, is_hold, is_history }: &Claim) -> bool {
        let offsets = &self.tables.offsets;
        if *is_hold {
            self.has_hold(group, topic)
        } else if group.is_empty() {
            self.tables.topics.get(topic).is_some()
                && (*is_history || self.has_lite_topics(topic) || self.awaits_first_reader(topic))
        } else {
            offsets.queue_offsets(group, topic).is_some()
                || offsets.light.backlog(group, topic).is_some()
                || self.retry_group_without_offset(topic) == Some(group)
        }
    }

    /// Returns whether a blocking message makes the broker refuse producers, and not only bridges.
    pub(crate) fn stops_producers(&self, blocker: &Blocker) -> bool {
        blocker.queue.is_none() || !self.can_evict(&blocker.claim) || !self.config.retention.can_force()
    }

    /// Makes sends wait for another retention run.
    pub(crate) fn release_blocker(&mut self) {
        if let Some(blocker) = &mut self.limits.blocker {
            blocker.is_released = true;
            self.log.rerun_retention();
        }
    }

    /// Returns the first unexpired offset of a queue that a claim covers. A message that may be evicted is claimed only
    /// until any reader has passed it.
    pub(crate) fn claim_start(&self, claim: &Claim, source: &Source) -> QueueOffset {
        let from = self.owed_from(&claim.group, source);
        match *source {
            _ if self.can_evict(claim) => from.max(self.claimed_from(&claim.group, source)),
            Source::Queue(topic, id) => from.max(self.expired_end(topic, id)),
            Source::Light(_) => from,
        }
    }

    /// Returns the first offset of a queue that a group has not committed and that is not past `reserve.time`. The empty
    /// group stands for readers without a group.
    pub(crate) fn claimed_from(&self, group: &str, source: &Source) -> QueueOffset {
        let from = self.uncommitted_from(group, source);
        let Source::Queue(topic, id) = *source else { return from };
        let read = self.limits.read_ends.as_ref().filter(|_| group.is_empty()).and_then(|ends| ends.get(&(topic, id)));
        from.max(self.expired_end(topic, id)).max(read.copied().unwrap_or(0))
    }
}
