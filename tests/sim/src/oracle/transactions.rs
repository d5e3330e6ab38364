//! Checks transactions (DEL-5): a half message becomes visible only after its commit, never after a rollback, and is
//! discarded if its outcome stays unknown.

use super::{CheckResult, Oracle, SendRecord, SendState};
use crate::transactions::commits;

#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionState {
    committing: bool,
    discarded: bool,
}

impl Oracle {
    /// Records that a producer sent a half message.
    pub fn on_send_half(&mut self, time: u64, producer: (usize, u64), number: u64, topic: u64) {
        let half = Some(TransactionState::default());
        let ordered = None;
        let key = None;
        let delayed = None;
        let sent =
            SendRecord { topic, producer, sent_at: time, state: SendState::Pending, ordered, key, delayed, half };
        self.sent.insert(number, sent);
    }

    fn transaction(&mut self, number: u64) -> Option<&mut TransactionState> {
        self.sent.get_mut(&number)?.half.as_mut()
    }

    /// Records that the producer sent a commit for this message.
    pub fn on_commit(&mut self, number: u64) {
        if let Some(half) = self.transaction(number) {
            half.committing = true;
        }
    }

    /// Checks that transactional message `number`, which consumers can now see, was committed by its producer.
    pub(super) fn check_committed(&mut self, number: u64) -> CheckResult {
        match self.transaction(number) {
            Some(half) if !half.committing => {
                Err(("DEL-5", format!("half message {number} is visible but was never committed")))
            }
            _ => Ok(()),
        }
    }

    /// Checks a half message that the broker discarded to `TRANS_CHECK_MAX_TIME_TOPIC`. It must be transactional. In a
    /// simulation without faults, its transaction's outcome must also be unknown.
    pub(super) fn on_discarded(&mut self, number: u64) -> CheckResult {
        let fault_free = self.fault_free;
        let Some(half) = self.transaction(number) else {
            return Err(("DEL-5", format!("message {number} was discarded but is not transactional")));
        };
        half.discarded = true;
        if fault_free && commits(number).is_some() {
            return Err(("DEL-5", format!("half message {number} was discarded although its outcome was known")));
        }
        Ok(())
    }

    /// Returns whether a deferred message must be delivered. A non-transactional message always must. A transactional
    /// message must be delivered if its transaction commits, unless the broker discarded it. A broker may discard a
    /// half message if the producer does not respond to its checks in time.
    pub(super) fn must_be_delivered(&self, number: u64) -> bool {
        let half = self.sent.get(&number).and_then(|sent| sent.half);
        half.is_none_or(|half| commits(number) == Some(true) && !half.discarded)
    }

    pub(super) fn is_rolled_back(&self, number: u64) -> bool {
        commits(number) == Some(false) && self.sent.get(&number).is_some_and(|sent| sent.half.is_some())
    }
}
