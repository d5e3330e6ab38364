//! Checks delay-level and timer messages: a recalled message is never delivered (DEL-5), and a message that was stored
//! once is delivered to its topic once (DEL-2).

use std::collections::{BTreeMap, BTreeSet};

use super::{CheckResult, Oracle, QueuePosition, SendRecord, SendState};

#[derive(Debug, Default)]
pub(super) struct Deliveries {
    /// The number of send requests that a broker received, by broker and message number. Each may have been stored.
    attempts: BTreeMap<(usize, u64), usize>,
    /// The positions at which the auditor found a message, by broker and message number.
    copies: BTreeMap<(usize, u64), BTreeSet<QueuePosition>>,
    /// The recalls that were sent and not refused, by message number.
    recalls: BTreeMap<u64, Recall>,
    /// The deferred messages that a client has received.
    received: BTreeSet<u64>,
    /// The nodes whose disk space the simulator has limited at some time.
    limited_disks: BTreeSet<usize>,
    /// The messages of which a broker received an attempt after days had passed, which ends the deduplication window.
    beyond_window: BTreeSet<u64>,
}

#[derive(Debug)]
struct Recall {
    broker: usize,
    sent_at: u64,
    confirmed_at: Option<u64>,
}

impl Deliveries {
    pub(super) fn on_send_attempt(&mut self, broker: usize, number: u64) {
        *self.attempts.entry((broker, number)).or_default() += 1;
    }
}

impl Oracle {
    /// Records that a producer sent a timer message to topic 0.
    pub fn on_send_timer(&mut self, time: u64, producer: (usize, u64), number: u64, delay_ms: u64) {
        let state = SendState::Pending;
        let delayed = Some((self.current_clocks.clone(), delay_ms as i64));
        let sent =
            SendRecord { topic: 0, producer, sent_at: time, state, ordered: None, key: None, delayed, half: None };
        self.sent.insert(number, sent);
    }

    pub fn on_recall_sent(&mut self, time: u64, broker: usize, number: u64) {
        self.deliveries.recalls.insert(number, Recall { broker, sent_at: time, confirmed_at: None });
    }

    /// Records that a recall came too late, so the message must be delivered.
    pub fn on_recall_refused(&mut self, number: u64) {
        self.deliveries.recalls.remove(&number);
    }

    /// Records that a broker confirmed a recall, and checks that the message has not been delivered already.
    ///
    /// A broker accepts a recall if the due time is in the future by its current clock. If the clock was set back, or a
    /// Raft node with a slower clock took over, the message may have been delivered already. That case is exempt.
    /// `was_due` says whether any clock of the broker has ever reached the due time.
    pub fn on_recall_confirmed(&mut self, time: u64, number: u64, was_due: bool) -> CheckResult {
        let (Some(recall), Some(sent)) = (self.deliveries.recalls.get_mut(&number), self.sent.get(&number)) else {
            return Ok(());
        };
        let set_back_at = self.brokers.get(&recall.broker).and_then(|broker| broker.clock_set_back_at);
        if was_due && set_back_at.is_some_and(|at| at >= sent.sent_at) {
            return Ok(());
        }
        self.coverage.hit("recall confirmed");
        recall.confirmed_at = Some(time);
        if self.deliveries.received.contains(&number) && self.is_recalled(number) {
            return Err(("DEL-5", format!("the recall of message {number} was confirmed after its delivery")));
        }
        Ok(())
    }

    /// Records that a client received a message, and checks that the message was not recalled.
    pub(super) fn check_not_recalled(&mut self, number: u64) -> CheckResult {
        if self.sent.get(&number).is_some_and(|sent| sent.delayed.is_some()) {
            self.deliveries.received.insert(number);
        }
        if self.is_recalled(number) {
            return Err(("DEL-5", format!("message {number} was delivered although its recall was confirmed")));
        }
        Ok(())
    }

    /// Returns whether a recall of the message was confirmed and must have survived. A recall is a record in the log,
    /// so a broker outside a Raft group can lose it in the same ways as an acked message.
    fn is_recalled(&self, number: u64) -> bool {
        let Some(Recall { broker, sent_at, confirmed_at: Some(confirmed_at) }) = self.deliveries.recalls.get(&number)
        else {
            return false;
        };
        let may_be_lost = |(flushed_at, restarted_at): &(u64, u64)| confirmed_at > flushed_at && sent_at < restarted_at;
        let periods = self.brokers.get(broker).map_or(&[][..], |broker| &broker.loss_periods);
        !self.was_corrupted(*broker) && !periods.iter().any(may_be_lost)
    }

    /// Returns whether a recall of the message may have taken effect.
    pub(super) fn may_be_recalled(&self, number: u64) -> bool {
        self.deliveries.recalls.contains_key(&number)
    }

    /// Records that a broker accepted a send request. An attempt on an abandoned connection can arrive after the ack.
    pub(super) fn on_plain_send_attempt(&mut self, number: u64) {
        if self.sent.get(&number).is_some_and(|sent| self.light.have_days_passed_since(sent.sent_at)) {
            self.deliveries.beyond_window.insert(number);
        }
    }

    /// Records that the simulator limited the free disk space of `node`.
    pub fn on_disk_limited(&mut self, node: usize) {
        self.deliveries.limited_disks.insert(node);
    }

    /// Records a message that the auditor found in its topic. If the message was deferred, checks that the topic has no
    /// more copies of it than the broker received send requests for it. A Raft group must have a plain message once,
    /// however often its producer retried.
    ///
    /// A broker outside a Raft group is exempt after corruption or a full disk, because it may have lost the records
    /// that show what it has delivered.
    pub(super) fn check_delivered_once(&mut self, number: u64, queue_pos: QueuePosition) -> CheckResult {
        let broker = queue_pos.broker;
        let is_plain = self.sent.get(&number).is_some_and(|sent| sent.half.is_none() && sent.delayed.is_none());
        if self.uses_raft && is_plain && !self.deliveries.beyond_window.contains(&number) {
            let copies = self.deliveries.copies.entry((broker, number)).or_default();
            if copies.insert(queue_pos) && copies.len() > 1 {
                return Err(("DEL-18", format!("message {number} is stored at {copies:?}")));
            }
        }
        let is_exempt = self.was_corrupted(broker) || self.deliveries.limited_disks.contains(&broker);
        let Some(attempts) = self.deliveries.attempts.get(&(broker, number)).filter(|_| self.uses_raft || !is_exempt)
        else {
            return Ok(());
        };
        self.coverage.hit("deferred message checked for duplicates");
        let copies = self.deliveries.copies.entry((broker, number)).or_default();
        copies.insert(queue_pos);
        // A drain moves the copies of the attempts that reached the drained broker.
        let drained = self.draining.filter(|drained| *drained != broker);
        let attempts =
            attempts + drained.and_then(|drained| self.deliveries.attempts.get(&(drained, number))).unwrap_or(&0);
        if copies.len() > attempts {
            return Err((
                "DEL-2",
                format!("deferred message {number} was sent {attempts} times but is stored at {copies:?}"),
            ));
        }
        Ok(())
    }
}
