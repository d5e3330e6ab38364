//! Checks the pop state of Raft groups (DEL-2): a message is not redelivered after a confirmed ack, and a pop that
//! expires is copied to the retry topic once. A broker outside a Raft group may lose recent pop state in a crash.

use std::collections::{BTreeMap, BTreeSet};

use super::{CheckResult, Oracle};
use crate::workload::group_name;

/// Identifies a message or one of its copies in the pop retry topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PopAttempt {
    pub broker: usize,
    /// The physical offset of the original message.
    pub origin: u64,
    /// 0 for the original message, and one more for each copy.
    pub retries: i32,
}

#[derive(Debug, Default)]
pub(super) struct Pops {
    /// The physical offset of each record that was popped.
    positions: BTreeMap<PopAttempt, u64>,
    /// The records whose ack was confirmed within the invisible time.
    acked: BTreeSet<PopAttempt>,
}

impl Oracle {
    /// A group that is deleted starts again at the first message.
    fn keeps_pop_state(&self, broker: usize) -> bool {
        self.uses_raft && !self.was_deleted(broker, &group_name(self.groups.len() - 1))
    }

    /// Checks message `number`, which a consumer popped from the record at `position`.
    pub fn on_popped(&mut self, number: u64, attempt: PopAttempt, position: u64) -> CheckResult {
        if !self.keeps_pop_state(attempt.broker) {
            return Ok(());
        }
        self.coverage.hit_if(attempt.retries > 0, "expired pop retried in a Raft group");
        if let Some(acked) = self.pops.acked.range(PopAttempt { retries: 0, ..attempt }..=attempt).next() {
            return Err(("DEL-2", format!("message {number} was popped again after the confirmed ack of {acked:?}")));
        }
        match self.pops.positions.insert(attempt, position) {
            Some(other) if other != position => {
                Err(("DEL-2", format!("message {number} was copied twice for {attempt:?}, to {other} and {position}")))
            }
            _ => Ok(()),
        }
    }

    /// Records an ack that was confirmed within the invisible time, and checks that the message has no later copy.
    pub fn on_pop_acked(&mut self, attempt: PopAttempt) -> CheckResult {
        if !self.keeps_pop_state(attempt.broker) {
            return Ok(());
        }
        self.coverage.hit("pop ack confirmed in a Raft group");
        self.pops.acked.insert(attempt);
        if self.pops.positions.contains_key(&PopAttempt { retries: attempt.retries + 1, ..attempt }) {
            return Err(("DEL-2", format!("{attempt:?} was redelivered before its invisible time ended")));
        }
        Ok(())
    }
}
