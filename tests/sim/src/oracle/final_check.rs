//! The final check: every consumer group has consumed its messages, and every acked message is still readable (DEL-1,
//! DUR-2, SIM-5).

use std::collections::BTreeSet;

use super::{BrokerModel, CheckResult, GroupModel, Oracle, QueuePosition, ReportedPosition};
use crate::workload::subscribes_to;

impl Oracle {
    /// Returns the delayed messages and half messages that a broker acknowledged and must not lose. Each item includes
    /// the number that identifies the message in the simulation.
    pub(super) fn required_deferred(&self) -> impl Iterator<Item = (u64, &ReportedPosition)> {
        let deferred =
            self.deferred.iter().filter(|(_, reported)| !self.may_be_corrupt(reported.queue_pos, reported.position));
        let deferred = deferred.filter(|(number, reported)| {
            let lost = |broker: &BrokerModel| {
                broker.lost.iter().any(|(at, key)| *at == reported.position && *key == reported.key)
            };
            // When a deferred message becomes due, the broker appends a copy of it for delivery. The oracle does not
            // know the copy's position, so it cannot require delivery in two cases:
            // - The log was corrupted, and the corruption may have destroyed the copy.
            // - A crash truncated the log. The copy may then have reused an offset that a consumer group had already
            //   consumed.
            let sent_at = self.sent.get(number).map_or(0, |sent| sent.sent_at);
            let may_be_lost = |broker: &BrokerModel| {
                !broker.corrupted.is_empty()
                    || broker.loss_periods.iter().any(|(_, restarted_at)| *restarted_at > sent_at)
            };
            !self.brokers.get(&reported.queue_pos.broker).is_some_and(|broker| lost(broker) || may_be_lost(broker))
        });
        // After a crash truncates a queue, new messages reuse its offsets. A consumer that had already read past those
        // offsets never sees the new messages, so they need not be delivered. The same applies to the consumer that
        // reads back all queues for the final check.
        let reused =
            self.seen.iter().filter(|(queue_pos, _)| self.in_loss_window(**queue_pos)).map(|(_, seen)| seen.number);
        let reused: BTreeSet<u64> = reused.collect();
        deferred.filter(move |(number, _)| !reused.contains(number)).map(|(number, reported)| (*number, reported))
    }

    /// Returns the messages that a consumer group still has to consume, as group, message number and position.
    fn unconsumed(&self) -> impl Iterator<Item = (usize, u64, QueuePosition)> {
        let pending = self
            .required_deferred()
            .filter(|(number, _)| self.must_be_delivered(*number) && !self.may_be_recalled(*number));
        let pending = pending.flat_map(|(number, reported)| {
            let is_missing =
                move |(n, group): &(usize, &GroupModel)| subscribes_to(*n, number) && !group.consumed.contains(&number);
            self.groups
                .iter()
                .enumerate()
                .filter(is_missing)
                .map(move |(n, _)| (n, number, reported.queue_pos, reported.position))
        });
        let acked = self
            .seen
            .iter()
            .filter(|(queue_pos, seen)| seen.acked && queue_pos.topic < self.topics)
            .filter(|(queue_pos, seen)| !self.may_be_corrupt(**queue_pos, seen.position));
        acked
            .flat_map(|(queue_pos, seen)| {
                let is_missing = move |(n, group): &(usize, &GroupModel)| {
                    subscribes_to(*n, seen.number) && !group.consumed.contains(&seen.number)
                };
                let pending = self.groups.iter().enumerate().filter(is_missing);
                pending
                    .filter(|_| !self.in_loss_window(*queue_pos))
                    .map(|(n, _)| (n, seen.number, *queue_pos, seen.position))
            })
            .chain(pending)
            .filter(|(group, _, queue_pos, position)| !self.is_reported_lost(*group, *queue_pos, *position))
            .map(|(group, number, queue_pos, _)| (group, number, queue_pos))
            .filter(|(group, number, _)| !self.retry_may_be_lost(*group, *number))
    }

    /// Returns whether the retry of a nacked message may have been lost.
    ///
    /// Within a minute of the nack, the broker appends the message to the delay topic and then to the retry topic. The
    /// oracle does not know the log positions of those copies. It therefore assumes that they may be lost after any
    /// corruption, or after any data loss during that minute.
    fn retry_may_be_lost(&self, group: usize, number: u64) -> bool {
        self.groups[group].nacked.get(&number).is_some_and(|(node, nacked_at)| {
            self.brokers.get(node).is_some_and(|broker| {
                let lost = |(flushed, restarted_at): &(u64, u64)| {
                    nacked_at < restarted_at && nacked_at + 60_000_000 > *flushed
                };
                !broker.corrupted.is_empty() || broker.loss_periods.iter().any(lost)
            })
        })
    }

    /// Returns whether the cluster has recovered from all faults (SIM-5):
    ///
    /// - Every broker has acked a test message (a probe).
    /// - Every consumer group has consumed its messages.
    /// - Every transaction is resolved.
    /// - The admin settings of every Raft group were read back.
    /// - The auditor, a consumer that reads every topic at the end of the run, has read all messages.
    pub fn has_recovered(&self, mut brokers: std::ops::Range<usize>) -> bool {
        brokers.all(|broker| self.probed.contains(&broker))
            && self.unconsumed().next().is_none()
            && self.unresolved_half().is_none()
            && self.unread().is_none()
            && !self.has_unverified_settings()
    }

    fn unread(&self) -> Option<(QueuePosition, u64)> {
        let retained =
            self.seen.iter().filter(|(queue_pos, seen)| !self.is_deleted_or_corrupt(**queue_pos, seen.position));
        // Exempt messages whose send was never acked and that a crash may have removed from the log. A consumer may
        // have received such a message before the crash, but the final read of all topics cannot find it.
        let retained = retained.filter(|(queue_pos, seen)| seen.acked || !self.in_loss_window(**queue_pos));
        let mut retained = retained.filter(|(queue_pos, _)| queue_pos.topic < self.topics);
        let missing = retained.find(|(queue_pos, _)| !self.audit.contains_key(queue_pos));
        missing.map(|(queue_pos, seen)| (*queue_pos, seen.number))
    }

    /// Runs the checks at the end of a simulation:
    ///
    /// - Every broker accepts sends.
    /// - Each consumer group consumed every message that it is guaranteed to receive.
    /// - The auditor, a client that reads back all topics, found every retained message, without gaps.
    pub fn final_check(&self, brokers: std::ops::Range<usize>) -> CheckResult {
        for broker in brokers {
            if !self.probed.contains(&broker) {
                return Err(("SIM-5", format!("broker {broker} acked no send within a minute after the last fault")));
            }
        }
        if self.has_unverified_settings() {
            return Err(("SIM-5", "a Raft group served no admin request within a minute after the last fault".into()));
        }
        if let Some((group, number, queue_pos)) = self.unconsumed().next() {
            let count = self.groups[group].delivered.get(&number).copied().unwrap_or(0);
            return Err((
                "DEL-1",
                format!(
                    "group {group} never consumed message {number} at {queue_pos:?} (delivered {count} times); {} messages are unconsumed",
                    self.unconsumed().count()
                ),
            ));
        }
        if let Some((number, reported)) = self.unresolved_half() {
            return Err((
                "DEL-5",
                format!("half message {number} at {reported:?} is unresolved but was not discarded"),
            ));
        }
        if let Some((queue_pos, number)) = self.unread() {
            return Err(("DUR-2", format!("message {number} at {queue_pos:?} is no longer readable")));
        }
        let mut last: Option<QueuePosition> = None;
        for queue_pos in self.audit.keys() {
            let intact = self.brokers.get(&queue_pos.broker).is_none_or(|broker| broker.corrupted.is_empty());
            // The final read of a queue must find consecutive offsets, except after a message that retention has
            // deleted on some Raft node. Nodes delete segments independently, so the read may find only some of the
            // messages in that range.
            let is_retained = |at: &QueuePosition| {
                self.seen.get(at).is_none_or(|seen| !self.is_deleted_or_corrupt(*at, seen.position))
            };
            let same = |last: &QueuePosition| intact && last.at(0) == queue_pos.at(0) && is_retained(last);
            if let Some(last) = last.filter(|last| same(last) && last.offset + 1 != queue_pos.offset) {
                return Err(("DUR-2", format!("gap after {last:?}: the next offset is {}", queue_pos.offset)));
            }
            last = Some(*queue_pos);
        }
        Ok(())
    }
}
