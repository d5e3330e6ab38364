//! Delivers pulled messages to the application, and processes its acks.
//!
//! Compressed bodies can be a thousand times larger than their response. The client therefore decodes a response only
//! up to the queue's prefetch limit, and keeps the remaining records until acks free enough space.

use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::record::properties::{MOVED_FROM, MOVED_OFFSET};
use skylark_core::time::Now;
use skylark_core::wire::request::QueueRef;

use super::process_queue::{DeliveryState, PopOutcome, ProcessQueue, Unacked};
use super::received::{Batch, Received};
use crate::config::StartFrom;
use crate::error::{ClientError, corrupt_message};
use crate::message::{Message, MessageQueue};
use crate::timers::Timer;
use crate::{AssignId, Client, ConsumerId, Event};

/// The size of the decompressed bodies at which a [`Batch`] ends. One unacked message keeps its whole batch in memory.
const BATCH_BYTES: usize = 1 << 20;

impl Client {
    /// Acknowledges a message, which allows its offset to be committed. Does nothing if the client no longer holds the
    /// message.
    pub fn ack(&mut self, now: Now, consumer: ConsumerId, queue: &MessageQueue, offset: u64) {
        self.ack_all(now, consumer, queue, &[offset]);
    }

    /// Acknowledges several messages of one queue. Offsets that the client no longer holds are ignored.
    pub fn ack_all(&mut self, now: Now, consumer: ConsumerId, queue: &MessageQueue, offsets: &[u64]) {
        if let Some(assign) = self.consumers.assignment(consumer, queue) {
            self.apply_acks(now, assign, offsets);
        } else {
            self.ack_popped(now, consumer, queue, offsets);
        }
        self.process_pending(now);
    }

    /// Drops a pulled message that an operator has made a dead letter, and keeps the progress after it.
    pub(crate) fn on_message_skipped(&mut self, now: Now, conn: ConnId, group: &str, queue: QueueRef<'_>, offset: u64) {
        let is_match = |at: &ProcessQueue| {
            (&*at.queue.topic, at.queue.id) == (queue.topic, queue.queue_id)
                && self.consumers.groups.get(&at.group).is_some_and(|it| *it.name == *group)
                && self.routes.master(&at.queue.broker) == self.connections.address_of(conn)
        };
        let Some((assign, at)) = self.consumers.assigned.iter().find(|(_, at)| is_match(at)) else { return };
        let assign = *assign;
        let queue = at.queue.clone();
        for consumer in self.receivers(at.group, &queue) {
            self.events.push_back(Event::LeaseLost { consumer, queue: queue.clone(), offset, is_skipped: true });
        }
        self.apply_acks(now, assign, &[offset]);
        self.commit(now, assign);
    }

    /// Returns whether the offset of a delivered message now belongs to another message, as it can after a restore.
    pub fn is_replaced(&mut self, consumer: ConsumerId, queue: &MessageQueue, message: &Message) -> bool {
        let assigned = self.consumers.assignment(consumer, queue).and_then(|id| self.consumers.assigned.get_mut(&id));
        let unacked = assigned.and_then(|assigned| assigned.unacked_mut(message.offset));
        unacked.is_some_and(|unacked| unacked.message.stored != message.stored)
    }

    pub(crate) fn apply_acks(&mut self, now: Now, assign: AssignId, offsets: &[u64]) {
        let mut has_acked = false;
        for offset in offsets {
            let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
            // After a truncation, a late ack can name an offset that now belongs to an undelivered message.
            if (assigned.lock.is_some() || assigned.revoked_at.is_some())
                && assigned.unacked_mut(*offset).is_some_and(|unacked| unacked.state == DeliveryState::Queued)
            {
                continue;
            }
            let Some(unacked) = assigned.window.as_mut().and_then(|window| window.ack(*offset)) else { continue };
            has_acked = true;
            assigned.highest_acked = assigned.highest_acked.max(*offset);
            let group = assigned.group;
            match unacked.state {
                DeliveryState::Backoff | DeliveryState::Unsent(_) | DeliveryState::SendingBack(_) => {
                    self.timers.unset(&Timer::Redeliver(assign, *offset));
                }
                _ => self.trace_consumed(now, group, &unacked.message, unacked.received_at, true),
            }
        }
        if has_acked {
            if self.is_local {
                self.timers.set_sooner(now.mono, Timer::Commit);
            }
            if self.consumers.assigned.get(&assign).is_some_and(|assigned| assigned.lock.is_some()) {
                self.deliver_queued(now, assign);
            }
            self.advance_revoke(now, assign);
            self.pull_next(now, assign);
        }
    }

    /// Takes back delivered messages that the application has not started to process. This does not count as a retry.
    ///
    /// Popped messages become available to other members. Pulled messages go to the queue's next owner, or are
    /// delivered again after [`Self::resume`] or if the queue stays with this client.
    pub fn release_messages(&mut self, now: Now, consumer: ConsumerId, queue: &MessageQueue, offsets: &[u64]) {
        if let Some(assign) = self.consumers.assignment(consumer, queue) {
            self.requeue(assign, offsets);
            // The revocation that the application responds to may have been canceled in the meantime.
            if self.is_reading(assign) {
                self.deliver_queued(now, assign);
            }
            self.advance_revoke(now, assign);
        } else {
            for offset in offsets {
                self.settle_popped(now, consumer, queue, *offset, |_| PopOutcome::Release(0));
            }
        }
        self.process_pending(now);
    }

    pub(super) fn requeue(&mut self, assign: AssignId, offsets: &[u64]) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        for offset in offsets {
            if let Some(unacked) = assigned.unacked_mut(*offset).filter(|at| at.state == DeliveryState::Delivered) {
                unacked.state = DeliveryState::Queued;
            }
        }
    }

    /// Returns `true` if no consumer that receives the queue's messages is paused.
    pub(super) fn is_reading(&self, assign: AssignId) -> bool {
        let Some(assigned) = self.consumers.assigned.get(&assign) else { return false };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return false };
        match group.subs.get(&assigned.queue.topic) {
            Some(sub) if sub.consumer.is_some() => !sub.paused,
            _ => group.subs.values().all(|sub| !sub.paused),
        }
    }

    /// Decodes and delivers the records of a pull response, up to the prefetch limit. `next` is the offset that follows
    /// the records.
    pub(super) fn deliver(
        &mut self,
        now: Now,
        assign: AssignId,
        mut records: &[u8],
        next: u64,
    ) -> Result<(), ClientError> {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return Ok(()) };
        let Some(window) = &mut assigned.window else { return Ok(()) };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return Ok(()) };
        let Some(sub) = group.subs.get(&assigned.queue.topic) else { return Ok(()) };
        let must_queue = assigned.lock.is_some() || assigned.revoked_at.is_some();
        // The history of a drained broker arrives in new queues, but is not new to a consumer that has read that broker.
        let skips_history = assigned.skips_commits && !assigned.existed && sub.options.from == StartFrom::Last;
        let is_old = |message: &Received| {
            let is_source = |queue: &MessageQueue| message.property(MOVED_FROM) == Some(&queue.broker);
            skips_history
                && message.property(MOVED_OFFSET).is_some()
                && sub.initial_queues.as_ref().is_some_and(|queues| queues.iter().any(is_source))
        };
        let mut result = Ok(());
        while result.is_ok() && !records.is_empty() && window.bytes() < sub.bytes_per_queue() {
            let max_bytes = BATCH_BYTES.min(sub.bytes_per_queue() - window.bytes());
            let mut pulled = Batch::new(assigned.queue.clone(), records.len().min(max_bytes));
            result = pulled.add_records(&mut records, self.config.max_decompressed, max_bytes);
            let mut batches: Vec<(ConsumerId, Vec<Received>)> = Vec::new();
            for message in pulled.into_messages().into_iter().filter(|message| sub.matches(message) && !is_old(message))
            {
                window.last_read = Some((message.offset as i64, message.stored));
                let consumer = group.consumer_for(sub, &message).filter(|_| !must_queue);
                let state = if consumer.is_some() { DeliveryState::Delivered } else { DeliveryState::Queued };
                let unacked = Unacked {
                    message: message.clone(),
                    state,
                    received_at: now.mono,
                    failure: alloc::string::String::new(),
                };
                if let (true, Some(consumer)) = (window.insert(message.offset, message.size(), unacked), consumer) {
                    match batches.last_mut() {
                        Some((last, batch)) if *last == consumer => batch.push(message),
                        _ => batches.push((consumer, Vec::from([message]))),
                    }
                }
            }
            for (consumer, batch) in batches {
                self.events.push_back(Event::Messages { consumer, queue: assigned.queue.clone(), batch });
            }
        }
        let result = result.map_err(|cause| corrupt_message(&assigned.queue, window.position(), cause));
        match result {
            Ok(()) if records.is_empty() => window.advance(next),
            Ok(()) => assigned.undecoded = Some((records.to_vec(), next)),
            Err(_) => {}
        }
        if assigned.lock.is_some() {
            self.deliver_queued(now, assign);
        }
        result
    }

    /// Delivers the queued messages that have a consumer. In an ordered queue, only the oldest unacked message can be
    /// delivered, and only while the lock is certainly valid.
    pub(super) fn deliver_queued(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let is_unconfirmed = self.is_local && assigned.is_lock_failing;
        if assigned.revoked_at.is_some() || assigned.lock.is_some_and(|lock| is_unconfirmed || !lock.is_valid(now)) {
            return;
        }
        let Some(window) = &mut assigned.window else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return };
        let Some(sub) = group.subs.get(&assigned.queue.topic) else { return };
        let limit = if assigned.lock.is_some() { 1 } else { usize::MAX };
        for unacked in window.iter_mut().take(limit).filter(|unacked| unacked.state == DeliveryState::Queued) {
            if let Some(consumer) = group.consumer_for(sub, &unacked.message) {
                unacked.state = DeliveryState::Delivered;
                let queue = assigned.queue.clone();
                let batch = Vec::from([unacked.message.clone()]);
                self.events.push_back(Event::Messages { consumer, queue, batch });
            }
        }
    }
}
