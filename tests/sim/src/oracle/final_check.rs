//! The final check: every consumer group has consumed its messages, and every acked message is still readable (DEL-1,
//! DUR-2, SIM-5).

use super::{CheckResult, Oracle, QueuePosition};

impl Oracle {
    /// Returns whether the cluster has recovered from all faults (SIM-5):
    ///
    /// - Every broker has acked a test message (a probe).
    /// - Every consumer group has consumed its messages.
    /// - Every transaction is resolved.
    /// - The admin settings of every Raft group were read back.
    /// - The auditor, a consumer that reads every topic at the end of the run, has read all messages.
    pub fn has_recovered(&self, mut brokers: std::ops::Range<usize>) -> bool {
        brokers.all(|broker| self.probed.contains(&broker) || self.draining == Some(broker))
            && self.unaccounted().is_none()
            && self.unread().is_none()
            && self.unreported_history().is_none()
            && !self.has_unverified_settings()
    }

    fn unread(&self) -> Option<(QueuePosition, u64)> {
        let retained =
            self.seen.iter().filter(|(queue_pos, seen)| !self.is_deleted_or_corrupt(**queue_pos, seen.position));
        // Exempt messages whose send was never acked and that a crash may have removed from the log. A consumer may
        // have received such a message before the crash, but the final read of all topics cannot find it.
        let retained = retained.filter(|(queue_pos, seen)| seen.acked || !self.in_loss_window(**queue_pos));
        // A drain does not move consumed messages.
        let mut retained = retained.filter(|(at, _)| at.topic < self.topics && self.draining != Some(at.broker));
        let missing = retained.find(|(queue_pos, _)| !self.audit.contains_key(queue_pos));
        missing.map(|(queue_pos, seen)| (*queue_pos, seen.number))
    }

    /// Runs the checks at the end of a simulation:
    ///
    /// - Every broker accepts sends.
    /// - Each consumer group consumed every message that it is guaranteed to receive.
    /// - The auditor, a client that reads back all topics, found every retained message, without gaps.
    pub fn final_check(&self, brokers: std::ops::Range<usize>) -> CheckResult {
        for broker in brokers.filter(|broker| self.draining != Some(*broker)) {
            if !self.probed.contains(&broker) {
                return Err(("SIM-5", format!("broker {broker} acked no send within a minute after the last fault")));
            }
        }
        if self.has_unverified_settings() {
            return Err(("SIM-5", "a Raft group served no admin request within a minute after the last fault".into()));
        }
        if let Some(description) = self.unaccounted() {
            return Err(("DEL-1", description));
        }
        if let Some((queue_pos, number)) = self.unread() {
            return Err(("DUR-2", format!("message {number} at {queue_pos:?} is no longer readable")));
        }
        if let Some(description) = self.unreported_history() {
            return Err(("DUR-13", description));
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
            let has_gap = |last: &QueuePosition| {
                (last.offset + 1..queue_pos.offset).any(|offset| !self.is_discarded_and_deleted(last.at(offset)))
            };
            if let Some(last) = last.filter(|last| same(last) && has_gap(last)) {
                return Err(("DUR-2", format!("gap after {last:?}: the next offset is {}", queue_pos.offset)));
            }
            last = Some(*queue_pos);
        }
        Ok(())
    }
}
