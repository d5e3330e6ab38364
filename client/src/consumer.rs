//! The async consumer API: a stream of messages in which requesting the next message acks the previous one.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skylark_core::client::{
    Allocation, ClientError, ConsumerId, ErrorKind, Message, MessageQueue, QueuePosition, Received, RetryPolicy,
    SendOptions, SendResult, StartFrom, SubscribeOptions,
};
use tokio::sync::Notify;

use super::driver::{AllocateFn, Handle, Inbox};
use super::producer::Producer;

/// The producer group that sends reply messages.
const REPLY_GROUP: &str = "SKYLARK_REPLY";

/// Configures a [`Consumer`]. Call [`Self::start`] to start consuming.
#[derive(Clone)]
#[must_use = "a consumer receives no messages until start() is called"]
pub struct ConsumerBuilder {
    handle: Arc<Handle>,
    group: String,
    topic: String,
    options: SubscribeOptions,
    allocator: Option<AllocateFn>,
    retries: Option<u32>,
}

impl fmt::Debug for ConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, topic, options, .. } = self;
        f.debug_struct("ConsumerBuilder").field("group", group).field("topic", topic).field("options", options).finish()
    }
}

impl ConsumerBuilder {
    pub(super) fn new(handle: Arc<Handle>, group: &str, topic: &str) -> Self {
        let options = SubscribeOptions::default();
        Self { handle, group: group.to_owned(), topic: topic.to_owned(), options, allocator: None, retries: None }
    }

    /// Subscribes only to messages with these tags, such as `A || B`. By default, all messages are delivered.
    pub fn tags(mut self, expression: &str) -> Self {
        expression.clone_into(&mut self.options.tags);
        self
    }

    /// Sets the start position in queues for which the group has no committed offset. By default, only new messages are
    /// delivered.
    pub fn from(mut self, from: StartFrom) -> Self {
        self.options.from = from;
        self
    }

    /// Sets the maximum number of unacked messages per queue. Defaults to 1000.
    pub fn prefetch(mut self, messages: usize) -> Self {
        self.options.prefetch = messages;
        self
    }

    /// Enables broadcast mode: the consumer reads every queue regardless of other group members, and no offsets are
    /// stored on the broker.
    pub fn broadcast(mut self) -> Self {
        self.options.broadcast = true;
        self
    }

    /// Enables ordered consumption: each queue is read by one group member at a time, and its next message is delivered
    /// only after the previous one is acked. Messages sent with the same [sharding
    /// key](skylark_core::client::OutgoingMessage::by) are then processed in order. A nacked message is redelivered
    /// before the next one.
    pub fn ordered(mut self) -> Self {
        self.options.ordered = true;
        self
    }

    /// Filters messages with an SQL condition instead of tags, such as `price > 5 AND TAGS = 'fruit'`. The broker must
    /// have `enablePropertyFilter` set.
    pub fn sql(mut self, condition: &str) -> Self {
        (self.options.tags, self.options.sql) = (condition.to_owned(), true);
        self
    }

    /// Sets the queue allocation strategy. All members of the group must use the same one. Defaults to
    /// [`Allocation::Average`].
    pub fn allocation(mut self, allocation: Allocation) -> Self {
        (self.options.allocation, self.allocator) = (allocation, None);
        self
    }

    /// Sets a custom queue allocation function. It receives all queues (sorted), the client IDs of all members (sorted)
    /// and this client's ID, and returns this member's queues.
    ///
    /// All members must compute consistent results, or a queue ends up with two consumers or none. The function runs
    /// while the client's internal mutex is held, so calling the client from it deadlocks.
    pub fn allocate(
        mut self,
        allocator: impl Fn(&[MessageQueue], &[String], &str) -> Vec<MessageQueue> + Send + Sync + 'static,
    ) -> Self {
        self.options.allocation = Allocation::Own;
        self.allocator = Some(Arc::new(allocator));
        self
    }

    /// Sets how many times a nacked message is redelivered before the broker moves it to the dead-letter topic,
    /// `%DLQ%<group>`. Defaults to 16.
    pub fn retries(mut self, times: u32) -> Self {
        self.retries = Some(times);
        self
    }

    /// Joins the consumer group and starts consuming.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if a name or option is invalid, or if this client already consumes
    /// the topic in this group.
    pub fn start(self) -> Result<Consumer, ClientError> {
        if self.options.allocation == Allocation::Own && self.allocator.is_none() {
            let message = "the consumer uses Allocation::Own (custom queue allocation) but has no allocation function; pass one to allocate()".to_owned();
            return Err(ClientError { kind: ErrorKind::Usage, message });
        }
        let arrived = Arc::new(Notify::new());
        let id = self.handle.shared.with(|state, now| {
            let id = state.machine.subscribe(now, &self.group, &self.topic, self.options)?;
            state.inboxes.insert(id, Inbox { arrived: arrived.clone(), ..Inbox::default() });
            state.callbacks.allocators.extend(self.allocator.map(|allocator| (id, allocator)));
            Ok(id)
        })?;
        Ok(Consumer { handle: self.handle, id, arrived, last: None, retries: self.retries })
    }
}

/// The position and ack state of a delivered message.
#[derive(Debug)]
struct LastDelivery {
    queue: MessageQueue,
    offset: u64,
    /// Whether the application has already acked or nacked the message, or called `hold` to ack it later. The message's
    /// [`Delivery`] shares this flag.
    settled: Arc<AtomicBool>,
}

/// A member of a consumer group that reads one topic.
///
/// Requesting the next message acks the previous one, unless it was already acked, nacked or [held](Delivery::hold). A
/// message that is never acked is redelivered after a restart or to another member. A dropped consumer leaves its group
/// in the background.
#[derive(Debug)]
pub struct Consumer {
    handle: Arc<Handle>,
    id: ConsumerId,
    arrived: Arc<Notify>,
    /// The last delivered message. The next call to `next_event` acks it automatically, unless the application has
    /// called `ack`, `nack` or `hold` on it.
    last: Option<LastDelivery>,
    retries: Option<u32>,
}

/// An event returned by [`Consumer::next_event`].
#[derive(Debug)]
pub enum ConsumerEvent {
    /// A message was delivered.
    Message(Delivery),
    /// The consumer's assigned queues changed to this list. Every message sent to them from now on is delivered.
    Assigned(Vec<MessageQueue>),
    /// The consumer cannot fetch messages because of this error, and keeps retrying.
    Trouble(ClientError),
}

impl Consumer {
    /// Acks the previous message and waits for the next one. Returns `None` once the consumer or the client is closed.
    ///
    /// This method is cancel safe: dropping the future does not lose a message.
    pub async fn next(&mut self) -> Option<Delivery> {
        loop {
            if let ConsumerEvent::Message(delivery) = self.next_event().await? {
                return Some(delivery);
            }
        }
    }

    /// Like [`Self::next`], but also returns assignment changes and read errors.
    pub async fn next_event(&mut self) -> Option<ConsumerEvent> {
        if let Some(LastDelivery { queue, offset, settled }) = self.last.take()
            && !settled.swap(true, Ordering::Relaxed)
        {
            self.handle.shared.with(|state, now| state.machine.ack(now, self.id, &queue, offset));
        }
        loop {
            let arrived = self.arrived.clone();
            match self.handle.shared.inspect(|state| state.inboxes.get_mut(&self.id).map(poll_inbox)) {
                Some(Polled::Message(queue, message)) => {
                    let message = Box::new(message.to_message());
                    let settled = Arc::new(AtomicBool::new(false));
                    self.last =
                        Some(LastDelivery { queue: queue.clone(), offset: message.offset, settled: settled.clone() });
                    let (handle, id, retries) = (self.handle.clone(), self.id, self.retries);
                    return Some(ConsumerEvent::Message(Delivery { handle, id, queue, message, settled, retries }));
                }
                Some(Polled::Other(event)) => return Some(event),
                Some(Polled::Nothing) => arrived.notified().await,
                Some(Polled::End) | None => return None,
            }
        }
    }

    /// Stops pulling messages. Messages that were already pulled are still delivered.
    pub fn pause(&self) {
        self.handle.shared.with(|state, now| state.machine.pause(now, self.id));
    }

    /// Resumes pulling after [`Self::pause`].
    pub fn resume(&self) {
        self.handle.shared.with(|state, now| state.machine.resume(now, self.id));
    }

    /// Moves the read position of a queue and resets the consumer group's offset to it. The queue's unacked messages
    /// are discarded.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if the queue is not assigned to this consumer. See
    /// [`Self::assigned`].
    pub fn seek(&self, queue: &MessageQueue, position: QueuePosition) -> Result<(), ClientError> {
        self.handle.shared.with(|state, now| {
            state.machine.seek(now, self.id, queue, position)?;
            if let Some(inbox) = state.inboxes.get_mut(&self.id) {
                inbox.messages.retain(|(source, _)| source != queue);
            }
            Ok(())
        })
    }

    /// Returns the assigned queues whose start offset is known, sorted.
    pub fn assigned(&self) -> Vec<MessageQueue> {
        self.handle.shared.inspect(|state| state.machine.assigned(self.id).cloned().collect())
    }

    /// Leaves the consumer group and waits until the offsets are committed. Does not ack the last delivered message.
    pub async fn close(self) {
        self.handle.shared.with(|state, now| state.machine.unsubscribe(now, self.id));
        loop {
            let ended = self.handle.shared.inspect(|state| state.inboxes.get(&self.id).is_none_or(|inbox| inbox.ended));
            if ended {
                return;
            }
            self.arrived.notified().await;
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.handle.shared.with(|state, now| {
            state.inboxes.remove(&self.id);
            state.callbacks.allocators.remove(&self.id);
            state.machine.unsubscribe(now, self.id);
        });
    }
}

enum Polled {
    Message(MessageQueue, Received),
    Other(ConsumerEvent),
    Nothing,
    End,
}

fn poll_inbox(inbox: &mut Inbox) -> Polled {
    if inbox.ended {
        return Polled::End;
    }
    if let Some(queues) = inbox.assigned.take() {
        return Polled::Other(ConsumerEvent::Assigned(queues));
    }
    if let Some((queue, message)) = inbox.messages.pop_front() {
        return Polled::Message(queue, message);
    }
    inbox.error.take().map_or(Polled::Nothing, |error| Polled::Other(ConsumerEvent::Trouble(error)))
}

/// A delivered message that must be acked or nacked. Dereferences to [`Message`].
#[derive(Debug)]
pub struct Delivery {
    handle: Arc<Handle>,
    id: ConsumerId,
    queue: MessageQueue,
    message: Box<Message>,
    settled: Arc<AtomicBool>,
    retries: Option<u32>,
}

impl Delivery {
    /// Acknowledges that the message has been consumed.
    pub fn ack(self) {
        self.settled.store(true, Ordering::Relaxed);
        self.handle.shared.with(|state, now| state.machine.ack(now, self.id, &self.queue, self.message.offset));
    }

    /// Reports that the message could not be consumed. It is redelivered later, to this or another group member.
    pub fn nack(self) {
        self.nack_with(None);
    }

    /// Like [`Self::nack`], but redelivers after `delay`, rounded up to one of the broker's delay levels: 1 s, 5 s, 10
    /// s, 30 s, 1 min and so on.
    pub fn nack_after(self, delay: Duration) {
        let delay = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.nack_with(Some(delay));
    }

    fn nack_with(self, delay: Option<u64>) {
        let policy = RetryPolicy { delay, retries: self.retries };
        self.settled.store(true, Ordering::Relaxed);
        let (queue, offset) = (&self.queue, self.message.offset);
        self.handle.shared.with(|state, now| state.machine.nack_with(now, self.id, queue, offset, policy));
    }

    /// Replies to a [request](super::Producer::request) message. The request must still be acked.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if the message is not a request, and [`ErrorKind::Refused`] if the requester has
    /// disconnected.
    pub async fn reply(&self, body: impl Into<Vec<u8>>) -> Result<SendResult, ClientError> {
        let Some((reply, queue)) = self.message.answer(body) else {
            let message = "cannot reply: the message was not sent as a request (with Producer::request), so no producer is waiting for a reply".to_owned();
            return Err(ClientError { kind: ErrorKind::Usage, message });
        };
        let options = SendOptions { queue: Some(queue), ..SendOptions::default() };
        Producer::new(self.handle.clone(), REPLY_GROUP)?.send_with(reply, &options).await
    }

    /// Disables the automatic ack of this message. The application must call [`Self::ack`] or [`Self::nack`] later,
    /// possibly from another task. Until then, the group's committed offset does not pass the message.
    #[must_use = "after hold(), call ack() or nack(); until then, the consumer group's committed offset cannot advance past this message"]
    pub fn hold(self) -> Self {
        self.settled.store(true, Ordering::Relaxed);
        self
    }
}

impl Deref for Delivery {
    type Target = Message;

    fn deref(&self) -> &Message {
        &self.message
    }
}
