//! Serves gRPC consumers and HTTP workers with the state and the scans of pop consumption and lite groups.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `receive` | the choice of unordered, ordered or lite delivery, message selection and cancellation |
//! | `dead_letter` | dead-lettering at a consumer's request |
//! | `renewal` | extending invisible times, and returning the messages that a consumer no longer holds |
//!
//! Invariants:
//! - A response has at most one message per message group of an ordered queue, and at most one per lite topic (ORD-4).
//! - Renewal only moves the end of an invisible time, which is saved and replicated as for any pop. If the broker loses
//!   its renewals, the messages are redelivered when that time expires (DEL-1).
//! - Every receive gets exactly one response.

mod dead_letter;
mod receive;
mod renewal;

use crate::state::parked::pops::ReceiveOptions;
use renewal::Renewals;

use super::receipt::{Receipt, ReceiptSource, VisibilityChange};
use crate::{Broker, HandlerResult};
use skylark_core::ids::Call;
use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Delivery;
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

/// The in-memory state that only gRPC consumers need.
#[derive(Debug, Default)]
pub struct GrpcDeliveries {
    renewals: Renewals,
    /// The FIFO topics and unordered groups that the broker has warned about.
    warned: OrdSet<(TopicKey, String)>,
}

impl GrpcDeliveries {
    /// Returns the time of the next renewal.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.renewals.next_deadline()
    }
}

impl<S: Store> Broker<S> {
    /// Dispatches a request from a gRPC consumer to its handler.
    pub(crate) fn handle_delivery_request(
        &mut self,
        now: Now,
        call: Call,
        request: Delivery<'_>,
    ) -> HandlerResult<S::LogSlice> {
        let result = match request {
            Delivery::Receive {
                group,
                topic,
                client,
                max,
                invisible_ms,
                renew,
                poll_ms,
                expression_type,
                expression,
                attempt,
                is_worker,
            } => {
                let receiver = ReceiveOptions {
                    group: group.into(),
                    topic: topic.into(),
                    client: client.into(),
                    attempt: attempt.filter(|attempt| !attempt.is_empty()).map(String::from),
                    invisible_ms: renewal::invisible_time(self.validate_invisible_time(invisible_ms)?, renew),
                    renew,
                    tags: None,
                    is_worker,
                    max,
                    poll_ms,
                };
                self.receive(now, call, receiver, expression_type.unwrap_or_default(), expression.unwrap_or_default())
            }
            Delivery::Ack { group, queue, is_retry_topic, offset, popped_at, lite } => {
                let source = self.delivery_source(group, queue, is_retry_topic, lite);
                self.ack_received(now, call, &Receipt { offset, popped_at, source })
            }
            Delivery::ChangeInvisible {
                group,
                queue,
                is_retry_topic,
                offset,
                popped_at,
                lite,
                invisible_ms,
                suspend,
                failure,
            } => {
                let invisible_ms = self.validate_invisible_time(invisible_ms)?;
                let failure = Cause::parse_report(failure);
                let receipt =
                    Receipt { offset, popped_at, source: self.delivery_source(group, queue, is_retry_topic, lite) };
                // A late extension must not replace the backoff of a failure.
                if failure.0 == Cause::Expired && self.has_failed(&receipt) {
                    return Err(receipt.stale());
                }
                self.deliveries.renewals.remove_message(&receipt);
                let change = VisibilityChange { invisible_ms, suspend, failure, replaces_receipt: false };
                self.change_delivery(now, &receipt, change).ok_or_else(|| receipt.stale())?;
                self.reply_when_committed(call, Reply::Done)
            }
            Delivery::DeadLetter { group, queue, is_retry_topic, offset, popped_at, lite, failure } => {
                let source = self.delivery_source(group, queue, is_retry_topic, lite);
                self.dead_letter_delivery(now, call, Receipt { offset, popped_at, source }, failure.map(String::from))
            }
        };
        self.serve_lite_pops(now);
        result
    }

    /// Returns whether the consumer of a queue's message has reported its failure.
    fn has_failed(&self, receipt: &Receipt) -> bool {
        let ReceiptSource::Queue(queue) = &receipt.source else { return false };
        let message = self.tables.offsets.in_flight_message(queue, receipt.offset).filter(|it| !it.is_suspended);
        message.and_then(|it| it.failure.as_ref()).is_some_and(|it| it.cause.is_reported())
    }

    fn ack_received(&mut self, now: Now, call: Call, receipt: &Receipt) -> HandlerResult<S::LogSlice> {
        self.deliveries.renewals.remove_message(receipt);
        if self.ack_delivery(now, receipt) {
            self.reply_when_committed(call, Reply::Done)
        } else {
            Err(receipt.stale())
        }
    }
}
