//! Checks orderly consumption (ORD-4). Apart from redeliveries, a queue's messages must be delivered in offset order,
//! each only after the previous one is consumed.
//!
//! A sharding key keeps its queue, even while a broker is down (ORD-6), so messages must also be in order per key.

use std::collections::BTreeMap;

use super::{CheckResult, GroupModel, Oracle, QueuePosition};
use crate::workload::{group_name, subscribes_to, topic_name};

/// The messages delivered to a consumer group: message number by queue position.
pub(super) type DeliveryOrder = BTreeMap<QueuePosition, u64>;

/// A consumer's node and incarnation.
type Member = (usize, u64);

/// Per queue: the consumer that received the last message, the position of that message, and the delivery time.
pub(super) type QueueOwners = BTreeMap<QueuePosition, (Member, QueuePosition, u64)>;

/// Time within which a client renews each queue lock, in microseconds. A broker keeps a lock for more than twice as
/// long.
const LOCK_RENEWAL_US: u64 = 25_000_000;

impl Oracle {
    /// Checks that a message was delivered in queue order. Does nothing unless the consumer group uses orderly
    /// consumption.
    pub(super) fn check_delivery_order(&mut self, group: usize, number: u64, queue_pos: QueuePosition) -> CheckResult {
        let queue = queue_pos.at(0);
        let GroupModel { delivery_order, consumed, .. } = &self.groups[group];
        // After corruption, deliveries may be out of order: a consumer skips a corrupt record, and may receive it later
        // once it is repaired.
        if group >= self.orderly_groups
            || delivery_order.contains_key(&queue_pos)
            || self.in_loss_window(queue_pos)
            || self.was_corrupted(queue_pos.broker)
        {
            return Ok(());
        }
        let may_be_lost =
            |at: &QueuePosition| self.seen.get(at).is_none_or(|seen| self.is_deleted_or_corrupt(*at, seen.position));
        let before = delivery_order.range(queue..queue_pos).next_back();
        if let Some((before, unacked)) = before.filter(|(at, number)| !consumed.contains(number) && !may_be_lost(at)) {
            let description =
                format!("message {number} at {queue_pos:?} before message {unacked} at {} was consumed", before.offset);
            return Err(("ORD-4", format!("group {group} received {description}")));
        }
        // A group skips a message that its master has deleted, and can replay it from a slave or a backup that kept it.
        // Retention must have reported that deletion, if the group had an offset. A topic's deletion needs no report.
        let has_report = self.ledger.has_report(queue.broker, topic_name(queue.topic), group_name(group));
        let was_deleted = self.ledger.replaced_logs.contains(&queue.broker)
            && self.seen.get(&queue_pos).is_some_and(|it| {
                let was_not_owed =
                    || self.ledger.was_trimmed_before_subscription(queue.broker, it.position, &group_name(group));
                self.is_destroyed(queue_pos, it.position)
                    || self.is_deleted_or_corrupt(queue_pos, it.position) && (has_report || was_not_owed())
            });
        let after = delivery_order.range(queue_pos..=queue.at(u64::MAX)).next();
        if let Some((after, later)) = after.filter(|_| !was_deleted) {
            let description = format!("message {number} at {queue_pos:?} after message {later} at {}", after.offset);
            return Err(("ORD-4", format!("group {group} received {description}")));
        }
        self.groups[group].delivery_order.insert(queue_pos, number);
        Ok(())
    }

    /// Records a delivery to `member`, and checks that no other consumer owns the ordered queue at the same time.
    ///
    /// Returns the previous owner if there is a conflict: that consumer has not acked its last message, and its queue
    /// lock should still be valid.
    pub fn conflicting_owner(
        &mut self,
        time: u64,
        group: usize,
        member: Member,
        queue_pos: QueuePosition,
    ) -> Option<Member> {
        // A broker loses its queue locks on restart, so the check below allows time for consumers to reacquire them.
        if group >= self.orderly_groups {
            return None;
        }
        let started_at = self.broker(queue_pos.broker).started_at;
        let GroupModel { owners, unacked, .. } = &mut self.groups[group];
        let (other, at, since) = owners.insert(queue_pos.at(0), (member, queue_pos, time))?;
        let lock_is_valid = since > started_at + LOCK_RENEWAL_US && time < since + LOCK_RENEWAL_US;
        (other != member && unacked.contains(&at) && lock_is_valid).then_some(other)
    }

    fn is_consumed_in_order(&self, number: u64) -> bool {
        (0..self.orderly_groups)
            .all(|group| self.groups[group].consumed.contains(&number) || !subscribes_to(group, number))
    }

    /// Checks that all messages with the same sharding key are in the same queue. A command may move a key only after
    /// the orderly groups have consumed its previous message.
    pub(super) fn check_key_queue(&mut self, number: u64, queue: QueuePosition) -> CheckResult {
        let sent = self.sent.get(&number).filter(|sent| !self.misled_producers.contains(&sent.producer));
        let Some(key) = sent.and_then(|sent| sent.key) else { return Ok(()) };
        match self.queue_by_key.as_mut().and_then(|queues| queues.insert((queue.topic, key), (queue, number))) {
            Some((_, previous)) if self.may_move_keys && self.is_consumed_in_order(previous) => Ok(()),
            Some((other, _)) if other != queue => {
                Err(("ORD-6", format!("messages with key {key} are in {other:?} and in {queue:?}")))
            }
            _ => Ok(()),
        }
    }
}
