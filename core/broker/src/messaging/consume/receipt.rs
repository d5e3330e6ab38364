//! Acknowledges or delays one delivered message, whether it came from a queue or from a lite topic.

use alloc::sync::Arc;

use crate::Broker;
use crate::messaging::lite::GroupTopic;
use crate::state::failure::Failure;
use crate::state::tables::offsets::in_flight::GroupQueue;
use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::QueueRef;
use skylark_store::Store;

/// A consumer group and the queue that it received a message from.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReceiptSource {
    Queue(GroupQueue),
    Lite(GroupTopic),
}

/// Identifies one delivery of a message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Receipt {
    pub offset: i64,
    pub popped_at: Unix,
    pub source: ReceiptSource,
}

impl Receipt {
    /// Returns the refusal for a delivery that is no longer in flight.
    pub fn stale(&self) -> Refusal {
        let queue = match &self.source {
            ReceiptSource::Queue((_, topic, id)) => format!("queue {id} of topic [{}]", topic.escape_debug()),
            ReceiptSource::Lite((_, queue)) => format!("lite topic [{}]", queue.escape_debug()),
        };
        let reason = format!(
            "the receipt handle for offset {} in {queue} is no longer valid: the message was already acknowledged, or its invisible time expired",
            self.offset
        );
        Refusal::new(Code::NO_MESSAGE, reason)
    }
}

/// A change of a message's invisible time.
#[derive(Clone, Copy)]
pub(crate) struct VisibilityChange<'a> {
    pub invisible_ms: u64,
    /// Whether the delivery does not count as an attempt.
    pub suspend: bool,
    /// The cause and the error text to record if the message is not acknowledged.
    pub failure: (Cause, &'a str),
    /// Whether an unordered pop's receipt gets a new pop time, as remoting clients expect.
    pub replaces_receipt: bool,
}

impl<S: Store> Broker<S> {
    /// Returns the source of a delivery. `queue` names the topic that the consumer requested.
    pub(super) fn delivery_source(
        &self,
        group: &str,
        queue: QueueRef<'_>,
        is_retry: bool,
        lite: Option<&str>,
    ) -> ReceiptSource {
        if let Some(name) = lite {
            return ReceiptSource::Lite((group.into(), LiteTopic { parent: queue.topic, name }.queue().into()));
        }
        let topic = if is_retry { self.pop_retry_topic(group, queue.topic) } else { queue.topic.into() };
        ReceiptSource::Queue((group.into(), topic, queue.queue_id.cast_unsigned()))
    }

    /// Acknowledges a message. Returns `false` if the delivery is not in flight.
    pub(super) fn ack_delivery(&mut self, now: Now, receipt: &Receipt) -> bool {
        match &receipt.source {
            ReceiptSource::Queue(queue) => self.ack_popped(now, queue, receipt.offset, receipt.popped_at),
            ReceiptSource::Lite(key) => self.ack_leased(key, receipt.offset, receipt.popped_at),
        }
    }

    /// Records the cause with which a delivery fails unless it is acknowledged, and counts a newly reported failure.
    pub(crate) fn update_failure(
        &mut self,
        (group, topic): (&str, &str),
        mut failure: Option<Arc<Failure>>,
        change: VisibilityChange<'_>,
    ) -> Option<Arc<Failure>> {
        let was_reported = failure.as_ref().is_some_and(|it| it.cause.is_reported());
        Failure::update(&mut failure, change.failure, &self.error_slots);
        if let Some(new) = failure.as_ref().filter(|it| it.cause.is_reported() && !was_reported && !change.suspend) {
            self.count_failure(group, topic, &new.with(change.failure));
        }
        failure
    }

    /// Changes the invisible time of a message. Returns the pop time of its receipt from now on, or `None` if the delivery
    /// is not in flight.
    pub(super) fn change_delivery(
        &mut self,
        now: Now,
        receipt: &Receipt,
        change: VisibilityChange<'_>,
    ) -> Option<Unix> {
        let Receipt { offset, popped_at, .. } = *receipt;
        let queue = match &receipt.source {
            ReceiptSource::Queue(queue) => queue,
            ReceiptSource::Lite(key) => return self.change_leased(key, offset, popped_at, change).then_some(popped_at),
        };
        let offsets = &mut self.tables.offsets;
        let until = now.mono.plus_ms(change.invisible_ms);
        let new = if change.replaces_receipt { now.wall } else { popped_at };
        let popped_at = offsets.change_invisible_time(queue, offset, popped_at, (new, until), change.suspend)?;
        let failure = offsets.in_flight_message_mut(queue, offset)?.failure.take();
        self.tables.offsets.in_flight_message_mut(queue, offset)?.failure =
            self.update_failure((&queue.0, &queue.1), failure, change);
        self.deferred.wake_at(until);
        Some(popped_at)
    }
}
