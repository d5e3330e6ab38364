//! A delivered message and its ack state.
//!
//! Invariant: a delivery is settled at most once, by the application or by the client, whichever comes first.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skylark_client_core::{
    Client, ClientError, ConsumerId, ErrorKind, Message, MessageQueue, Received, RetryPolicy, SendOptions, SendResult,
};
use skylark_core::time::Now;

use crate::consumer::Consumer;
use crate::driver::Handle;
use crate::producer::Producer;

/// The producer group that sends reply messages.
const REPLY_GROUP: &str = "SKYLARK_REPLY";

/// A delivered message that must be acked or nacked. Dereferences to [`Message`].
#[derive(Debug)]
pub struct Delivery(Arc<DeliveryState>);

#[derive(Debug)]
struct DeliveryState {
    handle: Arc<Handle>,
    consumer: ConsumerId,
    queue: MessageQueue,
    message: Message,
    retries: Option<u32>,
    is_held: AtomicBool,
    is_settled: AtomicBool,
}

impl Delivery {
    pub(crate) fn new(consumer: &Consumer, queue: MessageQueue, message: &Received) -> Self {
        Self(Arc::new(DeliveryState {
            handle: consumer.handle.clone(),
            consumer: consumer.id,
            queue,
            message: message.to_message(),
            retries: consumer.retries,
            is_held: AtomicBool::new(false),
            is_settled: AtomicBool::new(false),
        }))
    }

    /// Acknowledges that the message has been consumed.
    pub fn ack(self) {
        self.settle(Client::ack);
    }

    /// Reports that the message could not be consumed. It is redelivered later, to this or another group member.
    pub fn nack(self) {
        self.nack_with(None, "");
    }

    /// Like [`Self::nack`], but redelivers after `delay`, rounded up to one of the broker's delay levels: 1 s, 5 s, 10
    /// s, 30 s, 1 min and so on. A worker's delay is exact.
    pub fn nack_after(self, delay: Duration) {
        self.nack_with(Some(delay), "");
    }

    /// Like [`Self::nack`]. If this was the last attempt, the dead letter records the first 512 bytes of `error`.
    pub fn nack_with_error(self, error: impl std::fmt::Display) {
        self.nack_with(None, &error.to_string());
    }

    /// Makes the message a dead letter without further retries. The dead letter records the first 512 bytes of `error`.
    pub fn nack_invalid(self, error: impl std::fmt::Display) {
        self.settle(|machine, now, consumer, queue, offset| {
            machine.nack_invalid(now, consumer, queue, offset, &error.to_string());
        });
    }

    /// Redelivers the message after `delay`, at most 12 hours, without counting a retry. In a lite group, the rest of its
    /// lite topic waits as well, while other lite topics continue.
    pub fn suspend(self, delay: Duration) {
        let ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.settle(|machine, now, consumer, queue, offset| machine.suspend(now, consumer, queue, offset, ms));
    }

    /// Replies to a [request](crate::Producer::request) message. The request must still be acked. If the
    /// requester has disconnected, the reply is dropped and the result has no offset.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if the message is not a request, and otherwise as for [`Producer::send`].
    pub async fn reply(&self, body: impl Into<Vec<u8>>) -> Result<SendResult, ClientError> {
        let Some((reply, queue)) = self.0.message.answer(body) else {
            let message = "cannot reply: the message was not sent as a request (with Producer::request), so no producer is waiting for a reply".to_owned();
            return Err(ClientError::new(ErrorKind::Usage, message));
        };
        let options = SendOptions { queue: Some(queue), ..SendOptions::default() };
        Producer::new(self.0.handle.clone(), REPLY_GROUP)?.send_with(reply, &options).await
    }

    /// Disables the automatic ack of this message. The application must call [`Self::ack`] or [`Self::nack`] later,
    /// possibly from another task. Until then, the group's committed offset does not pass the message.
    #[must_use = "after hold(), call ack() or nack(); until then, the consumer group's committed offset cannot advance past this message"]
    pub fn hold(self) -> Self {
        self.0.is_held.store(true, Ordering::Relaxed);
        self
    }

    /// Returns a second reference to this delivery, with which the client settles it if the application does not.
    pub(crate) fn share(&self) -> Self {
        Self(self.0.clone())
    }

    pub(crate) fn ack_unless_held(&self) {
        if !self.0.is_held.load(Ordering::Relaxed) {
            self.settle(Client::ack);
        }
    }

    pub(crate) fn nack_with(&self, delay: Option<Duration>, error: &str) {
        let delay = delay.map(|delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
        let policy = RetryPolicy { delay, retries: self.0.retries };
        self.settle(|machine, now, consumer, queue, offset| {
            machine.nack_with(now, consumer, queue, offset, policy, error);
        });
    }

    /// Returns the message to the consumer group without counting a failed attempt.
    pub(crate) fn release(&self) {
        self.settle(|machine, now, consumer, queue, offset| machine.release_messages(now, consumer, queue, &[offset]));
    }

    /// Ignores any later ack or nack. The message's queue is lost, and if the queue returns, its offset refers to a new
    /// delivery.
    pub(crate) fn abandon(&self) {
        self.0.is_settled.store(true, Ordering::Relaxed);
    }

    fn settle(&self, report: impl FnOnce(&mut Client, Now, ConsumerId, &MessageQueue, u64)) {
        let DeliveryState { handle, consumer, queue, message, is_settled, .. } = &*self.0;
        if !is_settled.swap(true, Ordering::Relaxed) {
            handle.shared.with(|state, now| {
                if !state.machine.is_replaced(*consumer, queue, message) {
                    report(&mut state.machine, now, *consumer, queue, message.offset);
                }
            });
        }
    }
}

impl Deref for Delivery {
    type Target = Message;

    fn deref(&self) -> &Message {
        &self.0.message
    }
}
