//! Decides whether a client's message is appended when the log is near `maxLogBytes` or owed messages fill the disk.
//!
//! A send that does not fit waits while retention deletes segments. It is refused if a claim prevents the deletion.

use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::TIMER_TOPIC;
use skylark_core::wire::body::drain::DrainState;
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, RESEND_LOG};
use skylark_core::wire::request::SendMessage;
use skylark_store::Store;

use super::bridges::BridgeSend;
use crate::Broker;
use crate::limits::state::Blocker;
use crate::state::history::events::EventKind;
use crate::state::log::AppendError;
use crate::state::put::{PutError, STORE_FAILED};
use crate::state::refusals::not_master;
use crate::state::refusals::unavailable;
use crate::state::source::Source;
use crate::state::tables::topics::{DLQ, RETRY};

/// An upper bound on the bytes of a record besides its body and the producer's properties, unless its names are
/// unusually long.
pub(crate) const RECORD_OVERHEAD: usize = 512;
/// Preallocated log space that sends leave unused beside a hold or in a Raft group, in bytes. If another program fills the disk, a
/// bridge can still write the lane markers that it needs to start, and a Raft leader can still record commits.
const RESERVED_BYTES: usize = 64 << 10;
/// The same in a store over a browser's quota, where it also takes retries, dead letters and copies of deferred messages.
pub(crate) const QUOTA_RESERVED_BYTES: usize = 192 << 10;
/// Maximum number of topics for which the broker lists a paused bridge.
const MAX_PAUSED_TOPICS: usize = 64;

/// The resource that has run out.
#[derive(Clone, Copy)]
enum ExhaustedResource<'a> {
    Cap,
    /// The part of the disk that bridges may fill. Other sends continue.
    BridgeSpace,
    /// The disk or the browser's quota, with the message to use if no hold is the cause.
    Storage(&'a str),
}

fn bridge_send<'a>(send: &SendMessage<'a>) -> Option<BridgeSend<'a>> {
    Some(BridgeSend { name: send.group.strip_prefix(BRIDGE_GROUP_PREFIX)?, topic: send.topic })
}

impl<S: Store> Broker<S> {
    /// Like [`Self::check_writable`], for a client's send, but names the claim that has filled the disk. A nearly full disk
    /// accepts a hold's dead letters, and the entries that resolve dead letters.
    #[inline]
    pub(crate) fn check_writable_for(&mut self, send: &SendMessage<'_>) -> Result<(), PutError> {
        // No consumer would find the message. A Raft group needs no such check, because it has one leader.
        if self.links.is_name_taken && !self.is_raft_node() && !self.is_slave() {
            let reason = "another broker has this broker's name; send to that one, and if it was promoted, make this one its slave";
            return Err(unavailable(reason).into());
        }
        if self.log.disk_full_state().is_some() && send.topic == RESEND_LOG {
            return self.check_accepts_writes();
        }
        if self.log.disk_full_state().is_none() || !self.has_holds() && self.limits.blocker.is_none() {
            return self.check_writable();
        }
        self.check_accepts_writes()?;
        match self.check_writable() {
            _ if self.is_dead_letter_of_hold(send) => Ok(()),
            Err(PutError::Refused(refusal)) => Err(self.refuse_send(send, ExhaustedResource::Storage(&refusal.remark))),
            other => other,
        }
    }

    /// Checks that the log may grow by the `count` messages of a send.
    #[inline]
    pub(crate) fn check_log_space(&mut self, send: &SendMessage<'_>, count: usize) -> Result<(), PutError> {
        self.check_backlog(send.topic)?;
        let is_limited = self.config.max_log_bytes > 0 || send.group.starts_with(BRIDGE_GROUP_PREFIX);
        if !is_limited && !self.has_reserve() && self.limits.blocker.is_none() && !self.log.store().is_over_quota() {
            return Ok(());
        }
        self.check_limited_space(send, send.body.len() + send.properties.len() + count * RECORD_OVERHEAD)
    }

    #[inline(never)]
    fn check_limited_space(&mut self, send: &SendMessage<'_>, len: usize) -> Result<(), PutError> {
        // The append refuses an oversized message, and no segment must be deleted for it.
        if send.body.len() > self.log.max_append_len() {
            return Ok(());
        }
        // A bridge commits a rejected message only after it has stored the dead letter.
        if self.is_dead_letter_of_hold(send) && self.check_reserved_space().is_ok() {
            return Ok(());
        }
        // Only an entry of the resend log releases dead letters, which may have taken all of the reserved space.
        if send.topic == RESEND_LOG && self.fits_reserved_space(2 * self.log.segment_size()) {
            return Ok(());
        }
        let bridge = bridge_send(send);
        if bridge.is_some() {
            self.limits.read_ends.get_or_insert_default();
        }
        if !self.log.fits_cap(len) {
            self.make_space(send, len, ExhaustedResource::Cap)?;
        } else if bridge.is_some() && !self.log.admit_bridged(len) {
            self.make_space(send, len, ExhaustedResource::BridgeSpace)?;
        }
        let is_over_quota = self.log.store().is_over_quota();
        // A consumer commits a failed message only after it has sent the retry or the dead letter.
        if is_over_quota && (send.topic.starts_with(RETRY) || send.topic.starts_with(DLQ)) {
            return Ok(());
        }
        // The deliveries that free space need what is left of the preallocated log.
        if self.limits.is_blocked_by_deferred() && self.log.is_storage_full() {
            return Err(self.refuse_send(send, ExhaustedResource::Storage("")));
        }
        if !self.has_reserve() && !is_over_quota {
            return Ok(());
        }
        match self.log.check_reserve(len + if is_over_quota { QUOTA_RESERVED_BYTES } else { RESERVED_BYTES }) {
            Err(AppendError::Full(reason)) => Err(self.refuse_send(send, ExhaustedResource::Storage(reason))),
            other => Ok(other?),
        }
    }

    fn has_reserve(&self) -> bool {
        self.has_holds() || self.is_raft_node()
    }

    /// Makes a send of `len` bytes wait for a deletion, or refuses it. Returns `Ok` if it may proceed without one.
    fn make_space(
        &mut self,
        send: &SendMessage<'_>,
        len: usize,
        shortage: ExhaustedResource<'_>,
    ) -> Result<(), PutError> {
        let needed = self.log.start_for_append(len);
        let is_at_cap = matches!(shortage, ExhaustedResource::Cap);
        if self.config.retention.can_force() && bridge_send(send).is_none_or(|it| self.may_bridge_pass(it, needed)) {
            // The backlog of another topic does not stop a bridge before it stops producers.
            if !is_at_cap {
                self.log.restart_wait();
                return Ok(());
            }
            self.log.force_space(len);
        }
        self.check_blocker();
        let may_wait = self.log.request_space(self.now.mono, len);
        let is_held = self.limits.blocker.as_ref().is_some_and(|it| !it.is_released && it.at < needed);
        Err(if may_wait && !is_held { PutError::WouldBlock } else { self.refuse_send(send, shortage) })
    }

    /// Refuses a message for the holding topic `topic` if its pending messages take half of the log's disk. Each delivery
    /// is another append, which must fit before retention can delete the original.
    pub(crate) fn check_delay_space(&mut self, topic: &str) -> Result<(), PutError> {
        let limit = self.log.max_size().map_or(u64::MAX, |size| size / 2);
        if self.log.size() <= limit {
            return Ok(());
        }
        self.log.enable_topic_sizes();
        if self.pending_bytes(topic) <= limit {
            return Ok(());
        }
        let reason = "delayed messages take half of the broker's storage, and their delivery needs the rest; wait for their delivery, or free up space";
        Err(unavailable(reason).into())
    }

    /// Estimates the size of the undelivered messages in the timer topic or the delay-level topic. It is 0 until the
    /// topic sizes are counted.
    pub(crate) fn pending_bytes(&self, topic: &str) -> u64 {
        let queues = self.log.queues();
        let Some(key) = queues.topic_key(topic) else { return 0 };
        let mut stored = 0;
        let mut pending = 0;
        for id in 0..queues.queue_count(key) {
            let range = queues.range(key, id);
            stored += range.end - range.start;
            pending += match topic {
                TIMER_TOPIC => self.deferred.timer.pending(range.end),
                _ => self.deferred.levels.pending(id as usize, &range),
            };
        }
        self.log.topic_size(key).unwrap_or(0) / stored.max(1) * pending.min(stored)
    }

    /// Checks that the log may grow by a record that a bridge needs to make progress: a dead letter or a lane marker.
    /// These may exceed `maxLogBytes`, because the dead letters of one backlog can double the log.
    pub(crate) fn check_reserved_space(&self) -> Result<(), PutError> {
        if self.fits_reserved_space(0) {
            return Ok(());
        }
        Err(unavailable(&self.describe_shortage(ExhaustedResource::Cap, self.limits.blocker.as_ref())).into())
    }

    fn fits_reserved_space(&self, extra_bytes: u64) -> bool {
        let cap = self.config.max_log_bytes;
        cap == 0 || self.log.size() < cap + cap.max(self.limits.initial_size) + extra_bytes
    }

    fn is_dead_letter_of_hold(&self, send: &SendMessage<'_>) -> bool {
        send.topic.strip_prefix(DLQ).is_some_and(|group| self.holds_of(group).next().is_some())
    }

    pub(crate) fn count_refusal(&mut self, held_topic: Option<String>) {
        self.limits.counts.refused += 1;
        self.limits.counts.topics.entry(held_topic.unwrap_or_default()).or_default().refused += 1;
    }

    /// Counts a refused send, and returns its error.
    #[cold]
    fn refuse_send(&mut self, send: &SendMessage<'_>, shortage: ExhaustedResource<'_>) -> PutError {
        self.count_refusal(self.held_topic(send.topic, send.properties));
        let pause = bridge_send(send).and_then(|bridge| Some((bridge.name, self.obstacle_of(bridge)?)));
        let reason = self.describe_shortage(shortage, pause.map(|(_, it)| it).or(self.limits.blocker.as_ref()));
        if let Some((name, _)) = pause.filter(|_| self.limits.paused.len() < MAX_PAUSED_TOPICS) {
            self.limits.paused.insert(send.topic.into(), name.into());
        }
        if let Some(blocker @ Blocker { claim, .. }) = &self.limits.blocker
            && !self.limits.is_refusing
            && !matches!(shortage, ExhaustedResource::BridgeSpace)
            && self.stops_producers(blocker)
        {
            self.history.events.push(self.now.wall, EventKind::LogFull, &claim.group, &claim.topic);
            self.out.push_back(Output::Event(ServerEvent::LogFull { reason: reason.clone() }));
            self.limits.is_refusing = true;
        }
        unavailable(&reason).into()
    }

    /// Adds the reasons for refused sends and paused bridges to the runtime info.
    pub(crate) fn describe_refusals(&self, add: &mut dyn FnMut(&str, String)) {
        let cap = self.log.is_at_cap().then_some(ExhaustedResource::Cap);
        if self.limits.is_refusing {
            let shortage = cap.unwrap_or(ExhaustedResource::Storage(""));
            return add("logFullReason", self.describe_shortage(shortage, self.limits.blocker.as_ref()));
        }
        for (topic, name) in self.limits.paused.iter().filter(|_| !self.is_slave()) {
            if let obstacle @ Some(_) = self.obstacle_of(BridgeSend { name, topic }) {
                let reason = self.describe_shortage(cap.unwrap_or(ExhaustedResource::BridgeSpace), obstacle);
                add(&format!("bridgeBlocked, {topic}"), reason);
            }
        }
    }

    /// Returns the cause and the remedy, separated by a semicolon.
    fn describe_shortage(&self, shortage: ExhaustedResource<'_>, blocker: Option<&Blocker>) -> String {
        let (what, add_space) = match (shortage, blocker) {
            (ExhaustedResource::BridgeSpace, None) => return "the disk is nearly full; free up disk space".into(),
            (ExhaustedResource::BridgeSpace, Some(_)) => ("the disk is nearly full".into(), "free up disk space"),
            (ExhaustedResource::Storage(reason), None) => return reason.into(),
            (ExhaustedResource::Storage(_), Some(_)) => ("the broker's storage is full".into(), "free up space"),
            (ExhaustedResource::Cap, _) => {
                (format!("the log has reached maxLogBytes ({} bytes)", self.config.max_log_bytes), "raise maxLogBytes")
            }
        };
        let Some(blocker) = blocker else {
            return format!("{what}, and its oldest segment cannot be deleted yet; retry, and see the broker's log");
        };
        let (cause, release) = match &blocker.queue {
            Some((source, _)) => self.describe_claim(&blocker.claim, matches!(source, Source::Light(_))),
            None => (
                format!(
                    "no space is left to move a delayed or transactional message of topic [{}] that is not yet delivered",
                    blocker.claim.topic
                ),
                "wait for its delivery".into(),
            ),
        };
        if self.config.in_browser && matches!(shortage, ExhaustedResource::Storage(_)) {
            return format!("{cause}, and {}", self.log.store().full_message());
        }
        format!(
            "{what}: {cause}; {release}, or else {add_space}, or set whenLogFull=dropOldest to discard the oldest messages"
        )
    }

    pub(crate) fn is_short_of_space(&self) -> bool {
        self.log.disk_full_state().is_some() || self.log.is_storage_full() && self.log.can_reclaim(&self.config)
    }

    /// Returns whether deliveries must leave the remaining space to retention, which needs it to carry messages forward.
    pub(crate) fn must_pause_deliveries(&self) -> bool {
        let is_stuck = self.limits.blocker.as_ref().is_some_and(|it| it.queue.is_none() && it.is_at_start);
        self.is_short_of_space() && !is_stuck && !self.limits.run.awaits_delivery
    }

    /// Checks that the broker accepts messages, which includes the disk usage threshold.
    pub(crate) fn check_writable(&self) -> Result<(), PutError> {
        self.check_accepts_writes()?;
        match self.log.disk_full_state() {
            None => Ok(()),
            Some(true) => Err(PutError::WouldBlock),
            Some(false) => {
                let reason = "the disk is too full to accept messages (diskSpaceWarningLevelRatio); free space on it, then retry";
                Err(unavailable(reason).into())
            }
        }
    }

    /// Checks that this broker may append to its log, whatever the disk usage.
    pub(crate) fn check_accepts_writes(&self) -> Result<(), PutError> {
        if self.log.has_failed() {
            return Err(unavailable(STORE_FAILED).into());
        }
        if self.is_slave() {
            return Err(not_master().into());
        }
        if self.drain_state() == DrainState::Retired {
            return Err(self.drain_refusal().into());
        }
        if self.is_transferring_leadership() {
            return Err(PutError::WouldBlock);
        }
        if self.stopping {
            return Err(
                unavailable("the broker is shutting down; send to another broker, or retry after it restarts").into()
            );
        }
        if self.is_entry_full() && self.log.disk_full_state().is_none() {
            return Err(PutError::WouldBlock);
        }
        Ok(())
    }
}
