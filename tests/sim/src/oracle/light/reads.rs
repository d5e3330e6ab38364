//! Checks the responses to readers of light queues:
//!
//! - A queue serves only messages that were sent to it, and none whose topic was deleted (DEL-3).
//! - A message has one offset on all replicas, and offsets grow with the log even if the queue was removed in between
//!   (ORD-1, ORD-2).
//! - A reader skips no offset unless it is told of the gap, and every gap has a cause (DEL-1).

use std::ops::Range;

use super::{Cause, Replica};
use crate::light::{DELETED, EXPIRING, QUEUES, parent_of};
use crate::oracle::{CheckResult, MAX_STALENESS_US, Oracle};

/// A message that a replica served.
#[derive(Clone, Copy, Debug)]
pub struct LightRecord {
    /// An index into [`QUEUES`].
    pub queue: usize,
    pub offset: u64,
    pub number: u64,
    pub position: u64,
}

/// A pull of a light queue and its response.
#[derive(Debug)]
pub struct LightPull {
    /// An index into [`QUEUES`].
    pub queue: usize,
    /// The requested offset.
    pub from: u64,
    /// Whether the response code is `PULL_OFFSET_MOVED`.
    pub is_gap: bool,
    /// The offset at which the reader is told to continue.
    pub next: u64,
    /// The queue's maximum offset.
    pub end: u64,
    pub records: Vec<LightRecord>,
}

impl Oracle {
    /// Checks a pull response that `replica` is sending.
    pub fn check_light_pull(&mut self, time: u64, replica: Replica, pull: &LightPull) -> CheckResult {
        let Replica { broker, node } = replica;
        // Until it has compared logs with its master, a slave may serve messages that the master has lost.
        let is_slave = !self.uses_raft && node != broker;
        let may_diverge = self.may_have_lost_tail(broker) && !self.light.is_auditing || self.was_corrupted(broker);
        if is_slave && may_diverge {
            return Ok(());
        }
        let result = self.check_pull(time, replica, pull);
        result.map_err(|(id, error)| (id, format!("{} on node {node}: {error}", QUEUES[pull.queue])))
    }

    fn check_pull(&mut self, time: u64, replica: Replica, pull: &LightPull) -> CheckResult {
        let mut expected = pull.from;
        for record in &pull.records {
            self.check_light_record(time, replica, record)?;
            self.check_unreported_skip(time, replica.broker, pull.queue, expected..record.offset)?;
            expected = record.offset + 1;
        }
        if !pull.is_gap {
            self.check_unreported_skip(time, replica.broker, pull.queue, expected..pull.next)?;
        } else if pull.next >= pull.from {
            self.check_gap(time, replica, pull)?;
        } else if !self.is_deposed(replica) {
            self.check_move_back(time, replica.broker, pull)?;
        }
        if self.is_master(replica) { self.check_end(time, replica.broker, pull) } else { Ok(()) }
    }

    /// Returns whether `replica` is the master, or the latest Raft leader.
    fn is_master(&self, replica: Replica) -> bool {
        if self.uses_raft {
            self.is_leader(replica.node) && !self.is_deposed(replica)
        } else {
            replica.node == replica.broker
        }
    }

    /// Returns whether `replica` still claims to be the Raft leader, although a later term has another one.
    fn is_deposed(&self, Replica { broker, node }: Replica) -> bool {
        self.is_leader(node) && self.leaders.latest(broker).is_some_and(|(latest, _)| latest != node)
    }

    /// Checks that a message belongs to its queue and that its offset agrees with all that any replica has served.
    pub(super) fn check_light_record(&mut self, time: u64, replica: Replica, record: &LightRecord) -> CheckResult {
        let LightRecord { queue: index, offset, number, position } = *record;
        self.check_committed(number)?;
        let is_master = self.is_master(replica);
        let is_auditing = self.light.is_auditing;
        let started_at = self.brokers.get(&replica.broker).map_or(0, |broker| broker.started_at);
        let message = self.light.messages.get(&number);
        let Some(message) = message.filter(|sent| sent.broker == replica.broker && sent.queues.contains(&index)) else {
            return Err(("DEL-3", format!("{record:?} was not sent to this queue")));
        };
        if !message.is_deferred && message.acked_position.is_some_and(|acked| acked != position) {
            return Err(("DEL-2", format!("{record:?} is a second copy of {message:?}")));
        }
        let Some(model) = self.light.brokers.get_mut(&replica.broker) else { return Ok(()) };
        let queue = &mut model.queues[index];
        let entry = queue.entry(position, number, (message.received_at, time))?;
        let is_deleted =
            entry.acked_at.zip(model.confirmed_deletion_at).is_some_and(|(acked, deleted)| acked < deleted);
        if is_master && is_deleted && parent_of(index) == Some(DELETED) {
            return Err(("DEL-3", format!("{record:?} is served although its topic was deleted")));
        }
        entry.audited_on |= u64::from(is_auditing) << replica.node;
        let known_at = entry.known_at;
        if let Some(other) = entry.offset.replace(offset).filter(|other| *other != offset) {
            return Err(("ORD-1", format!("{record:?} had offset {other} before")));
        }
        if let Some(other) = queue.positions.insert(offset, position).filter(|other| *other != position) {
            return Err(("ORD-1", format!("{record:?} reuses the offset of the message at {other}")));
        }
        let before = queue.positions.range(..offset).next_back();
        let after = queue.positions.range(offset + 1..).next();
        if before.is_some_and(|(_, other)| *other > position) || after.is_some_and(|(_, other)| *other < position) {
            return Err(("ORD-2", format!("{record:?} is out of order with {before:?} and {after:?}")));
        }
        if let Some(previous) = before.filter(|(other, _)| **other + 1 == offset).map(|(_, previous)| *previous)
            && let Some(omitted) = queue.entries.range(previous + 1..position).next()
        {
            return Err((
                "DEL-1",
                format!("{record:?} directly follows the message at {previous}, omitting {omitted:?}"),
            ));
        }
        let has_new_leader = self.uses_raft
            && is_master
            && self.leaders.latest(replica.broker).is_some_and(|(_, elected_at)| known_at < elected_at);
        for (condition, point) in [
            (message.is_deferred, "deferred message read from a light queue"),
            (message.queues.len() > 1, "message read from one of its two light queues"),
            (!self.uses_raft && is_master && known_at < started_at, "light queue read after a restart"),
            (!self.uses_raft && !is_master, "light queue read from a slave"),
            (self.uses_raft && !is_master, "light queue read from a Raft follower"),
            (has_new_leader, "light queue read from a new Raft leader"),
        ] {
            self.coverage.hit_if(condition, point);
        }
        Ok(())
    }

    /// Checks offsets that a response passed over without reporting a gap. That is allowed for corrupt records, and for
    /// a reader that starts at 0 in a lite topic that was created at a higher offset.
    fn check_unreported_skip(&mut self, time: u64, broker: usize, queue: usize, skipped: Range<u64>) -> CheckResult {
        if skipped.start <= skipped.end && skipped.clone().all(|offset| self.is_unrepairable(broker, queue, offset)) {
            return Ok(());
        }
        let is_new_queue = skipped.start == 0 && self.may_have_been_removed(broker, queue);
        let is_allowed = |cause| match cause {
            Some(Cause::Corruption) => true,
            Some(Cause::Deletion | Cause::Expiry | Cause::Emptying) => is_new_queue || self.was_corrupted(broker),
            Some(Cause::Retention) | None => false,
        };
        if skipped.start > skipped.end
            || !is_new_queue && !self.was_corrupted(broker)
            || !self.causes(time, broker, queue, skipped.clone()).all(|(_, cause)| is_allowed(cause))
        {
            return Err(("DEL-1", format!("the reader moved over {skipped:?} without being told of a gap")));
        }
        self.coverage.hit_if(is_new_queue, "lite topic created above offset 0");
        Ok(())
    }

    /// Checks a gap that moves the reader forward. Messages leave a queue oldest first, so the message before the gap
    /// must be gone too.
    fn check_gap(&mut self, time: u64, Replica { broker, node }: Replica, pull: &LightPull) -> CheckResult {
        let LightPull { queue, from, next, .. } = *pull;
        let causes: Vec<_> = self.causes(time, broker, queue, from.saturating_sub(1)..next).collect();
        let is_possible = self.light_log_start(broker) > 0 || self.may_have_been_removed(broker, queue);
        // A corrupt record may precede the gap, and a rebuilt queue may start after it.
        let first_checked = if self.was_corrupted(broker) { from } else { 0 };
        let positions = &self.light.brokers[&broker].queues[queue].positions;
        let retained = causes.iter().find(|(offset, cause)| {
            *offset >= first_checked && cause.is_none() && !self.has_slave_dropped(broker, node, positions[offset])
        });
        if retained.is_some() || from == next || !is_possible && !self.was_corrupted(broker) {
            return Err(("DEL-1", format!("gap from {from} to {next} without a cause; retained: {retained:?}")));
        }
        self.count_gap(causes.last().and_then(|(_, cause)| *cause));
        Ok(())
    }

    /// Checks a gap that moves the reader back. The queue must have been removed, or the log must have lost its tail.
    fn check_move_back(&mut self, time: u64, broker: usize, pull: &LightPull) -> CheckResult {
        let LightPull { queue, from, next, .. } = *pull;
        let causes: Vec<_> = self.causes(time, broker, queue, next..from).collect();
        let is_possible =
            self.may_have_been_removed(broker, queue) || self.may_have_lost_tail(broker) || self.was_corrupted(broker);
        // Retention deletes messages, but keeps the queue's end offset.
        let kept = causes.iter().find(|(_, cause)| matches!(cause, None | Some(Cause::Retention)));
        if kept.is_some() || !is_possible {
            return Err(("ORD-1", format!("the reader was moved back from {from} to {next}; still in use: {kept:?}")));
        }
        self.count_gap(causes.last().and_then(|(_, cause)| *cause));
        Ok(())
    }

    /// Checks that the end offset that a master reports covers the last message that it acked.
    fn check_end(&mut self, time: u64, broker: usize, pull: &LightPull) -> CheckResult {
        let queue = &self.light.brokers[&broker].queues[pull.queue];
        let delay = if self.uses_raft { MAX_STALENESS_US } else { 0 };
        let mut acked = queue.entries.iter().filter(|(_, entry)| entry.acked_at.is_some_and(|at| at + delay < time));
        let Some((position, entry)) = acked.next_back() else { return Ok(()) };
        let last = pull.end.checked_sub(1).map_or(Some(&0), |last| queue.positions.get(&last));
        let is_beyond_end = entry.offset.map_or(last.is_some_and(|last| last < position), |offset| offset >= pull.end);
        let cause = self.loss_cause(time, broker, pull.queue, *position);
        if is_beyond_end && matches!(cause, None | Some(Cause::Retention)) {
            return Err(("ORD-1", format!("the queue ends at {}, before {entry:?} at {position}", pull.end)));
        }
        self.coverage.hit_if(cause == Some(Cause::Retention), "light queue emptied by retention");
        Ok(())
    }

    /// Returns each offset in `offsets` that a replica has served, with the reason why its message may be missing now.
    fn causes(
        &self,
        time: u64,
        broker: usize,
        queue: usize,
        offsets: Range<u64>,
    ) -> impl Iterator<Item = (u64, Option<Cause>)> {
        let served = self.light.brokers[&broker].queues[queue].positions.range(offsets);
        served.map(move |(offset, position)| (*offset, self.loss_cause(time, broker, queue, *position)))
    }

    /// Returns whether any queue with the same parent as `queue` may have been removed.
    fn may_have_been_removed(&self, broker: usize, queue: usize) -> bool {
        let was_deleted = self.light.brokers[&broker].deletion_received_at.is_some();
        match parent_of(queue) {
            Some(parent) => parent == EXPIRING || parent == DELETED && was_deleted,
            None => self.light_log_start(broker) > 0,
        }
    }

    fn count_gap(&mut self, cause: Option<Cause>) {
        self.coverage.hit_if(cause == Some(Cause::Retention), "light queue gap after retention");
        self.coverage.hit_if(cause == Some(Cause::Expiry), "light queue gap after expiry");
        self.coverage.hit_if(cause == Some(Cause::Deletion), "light queue gap after topic deletion");
    }
}
