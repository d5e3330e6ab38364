//! Consuming, as a stream of messages that are acked by asking for the next.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use skylark_core::client::{
    Again, Allocation, ClientError, ConsumerId, ErrorKind, From, Message, MessageQueue, Place, Received, SendOptions,
    SendResult, SubscribeOptions,
};
use tokio::sync::Notify;

use super::driver::{Handle, Inbox, Share};
use super::producer::Producer;

/// The producer group of answers to requests.
const REPLIERS: &str = "SKYLARK_REPLY";

/// What a consumer shall be. Start it with [`Self::start`].
#[derive(Clone)]
#[must_use = "a consumer reads nothing before it is started"]
pub struct ConsumerBuilder {
    handle: Arc<Handle>,
    group: String,
    topic: String,
    options: SubscribeOptions,
    share: Option<Share>,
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
        Self { handle, group: group.to_owned(), topic: topic.to_owned(), options, share: None, retries: None }
    }

    /// Only these tags: `A || B`. Without it, all messages.
    pub fn tags(mut self, expression: &str) -> Self {
        expression.clone_into(&mut self.options.tags);
        self
    }

    /// Where to start in a queue in which the group has no progress yet. Without it, with new messages.
    pub fn from(mut self, from: From) -> Self {
        self.options.from = from;
        self
    }

    /// Messages of one queue that may be delivered and not yet acked. Without it, 1000.
    pub fn prefetch(mut self, messages: usize) -> Self {
        self.options.prefetch = messages;
        self
    }

    /// Reads every queue, whoever else is in the group, and keeps no progress; nothing is left on the broker.
    pub fn broadcast(mut self) -> Self {
        self.options.broadcast = true;
        self
    }

    /// Delivers the next message of a queue only after the one before has been acknowledged, and to one member of the group at a time.
    /// Messages that were sent [by](skylark_core::client::OutgoingMessage::by) one key are then processed in their order. A message that is
    /// given back is delivered again before the next one.
    pub fn ordered(mut self) -> Self {
        self.options.ordered = true;
        self
    }

    /// Only messages that fulfil a condition in SQL, as in `price > 5 AND TAGS = 'fruit'`, in place of tags. Brokers allow that only with
    /// `enablePropertyFilter`.
    pub fn sql(mut self, condition: &str) -> Self {
        (self.options.tags, self.options.sql) = (condition.to_owned(), true);
        self
    }

    /// How the queues are shared out among the members of the group. All members must do it alike. Without it, [`Allocation::Average`].
    pub fn allocation(mut self, allocation: Allocation) -> Self {
        (self.options.allocation, self.share) = (allocation, None);
        self
    }

    /// Shares the queues out with a function, which is given all queues, the client ids of all members, both sorted, and this member's
    /// own id. It returns this member's queues. All members must agree, or a queue has two readers, or none. It must not call the client, which
    /// waits for it.
    pub fn allocate(
        mut self,
        share: impl Fn(&[MessageQueue], &[String], &str) -> Vec<MessageQueue> + Send + Sync + 'static,
    ) -> Self {
        self.options.allocation = Allocation::Own;
        self.share = Some(Arc::new(share));
        self
    }

    /// How often a message that was given back is delivered again before its broker moves it to the dead letters, the topic `%DLQ%` and the
    /// group's name. Without it, 16 times.
    pub fn retries(mut self, times: u32) -> Self {
        self.retries = Some(times);
        self
    }

    /// Joins the group.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`](super::ErrorKind::Usage) for a bad name or number, or when this client consumes the topic
    /// in this group already.
    pub fn start(self) -> Result<Consumer, ClientError> {
        if self.options.allocation == Allocation::Own && self.share.is_none() {
            let message = "Allocation::Own needs a function: give it to allocate()".to_owned();
            return Err(ClientError { kind: ErrorKind::Usage, message });
        }
        let arrived = Arc::new(Notify::new());
        let id = self.handle.shared.with(|state, now| {
            let id = state.machine.subscribe(now, &self.group, &self.topic, self.options)?;
            state.inboxes.insert(id, Inbox { arrived: arrived.clone(), ..Inbox::default() });
            state.callbacks.shares.extend(self.share.map(|share| (id, share)));
            Ok(id)
        })?;
        Ok(Consumer { handle: self.handle, id, arrived, last: None, retries: self.retries })
    }
}

/// A member of a consumer group, reading one topic.
///
/// A message is acked when the next one is asked for, unless it was settled or [held](Delivery::hold) before. What
/// was never acked is delivered again, here after a restart or to another member. A consumer that is dropped leaves
/// its group in the background.
#[derive(Debug)]
pub struct Consumer {
    handle: Arc<Handle>,
    id: ConsumerId,
    arrived: Arc<Notify>,
    /// The message that the next call acks.
    last: Option<(MessageQueue, u64, Arc<AtomicBool>)>,
    retries: Option<u32>,
}

/// What may happen to a consumer.
#[derive(Debug)]
pub enum ConsumerEvent {
    /// A message came.
    Message(Delivery),
    /// These are its queues now. What is sent to them from now on is delivered.
    Assigned(Vec<MessageQueue>),
    /// It cannot read for now, and goes on trying.
    Trouble(ClientError),
}

impl Consumer {
    /// Acks the message before, and waits for the next; `None` once the consumer or the client is closed.
    ///
    /// Cancel safe: a future that is dropped has taken no message.
    pub async fn next(&mut self) -> Option<Delivery> {
        loop {
            if let ConsumerEvent::Message(delivery) = self.next_event().await? {
                return Some(delivery);
            }
        }
    }

    /// As [`Self::next`], telling also which queues the consumer has and why it cannot read.
    pub async fn next_event(&mut self) -> Option<ConsumerEvent> {
        if let Some((queue, offset, settled)) = self.last.take()
            && !settled.swap(true, Ordering::Relaxed)
        {
            self.handle.shared.with(|state, now| state.machine.ack(now, self.id, &queue, offset));
        }
        loop {
            let arrived = self.arrived.clone();
            match self.handle.shared.look(|state| state.inboxes.get_mut(&self.id).map(take)) {
                Some(Taken::Message(queue, message)) => {
                    let message = Box::new(message.to_message());
                    let settled = Arc::new(AtomicBool::new(false));
                    self.last = Some((queue.clone(), message.offset, settled.clone()));
                    let (handle, id, retries) = (self.handle.clone(), self.id, self.retries);
                    return Some(ConsumerEvent::Message(Delivery { handle, id, queue, message, settled, retries }));
                }
                Some(Taken::Other(event)) => return Some(event),
                Some(Taken::Nothing) => arrived.notified().await,
                Some(Taken::End) | None => return None,
            }
        }
    }

    /// Stops reading. What was read before still comes.
    pub fn pause(&self) {
        self.handle.shared.with(|state, _| state.machine.pause(self.id));
    }

    /// Reads on.
    pub fn resume(&self) {
        self.handle.shared.with(|state, now| state.machine.resume(now, self.id));
    }

    /// Goes on reading a queue from another place, for the whole group. What was delivered of the queue and is not acked is forgotten.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`](super::ErrorKind::Usage) if the consumer does not have the queue: see [`Self::assigned`].
    pub fn seek(&self, queue: &MessageQueue, place: Place) -> Result<(), ClientError> {
        self.handle.shared.with(|state, now| {
            state.machine.seek(now, self.id, queue, place)?;
            if let Some(inbox) = state.inboxes.get_mut(&self.id) {
                inbox.messages.retain(|(of, _)| of != queue);
            }
            Ok(())
        })
    }

    /// The queues that the consumer has now and knows where to start in, sorted.
    pub fn assigned(&self) -> Vec<MessageQueue> {
        self.handle.shared.look(|state| state.machine.assigned(self.id).cloned().collect())
    }

    /// Leaves the group, and waits until the progress is committed. The last message is not acked by this.
    pub async fn close(self) {
        self.handle.shared.with(|state, now| state.machine.unsubscribe(now, self.id));
        loop {
            let ended = self.handle.shared.look(|state| state.inboxes.get(&self.id).is_none_or(|inbox| inbox.ended));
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
            state.callbacks.shares.remove(&self.id);
            state.machine.unsubscribe(now, self.id);
        });
    }
}

enum Taken {
    Message(MessageQueue, Received),
    Other(ConsumerEvent),
    Nothing,
    End,
}

fn take(inbox: &mut Inbox) -> Taken {
    if inbox.ended {
        return Taken::End;
    }
    if let Some(queues) = inbox.assigned.take() {
        return Taken::Other(ConsumerEvent::Assigned(queues));
    }
    if let Some((queue, message)) = inbox.messages.pop_front() {
        return Taken::Message(queue, message);
    }
    inbox.trouble.take().map_or(Taken::Nothing, |error| Taken::Other(ConsumerEvent::Trouble(error)))
}

/// A message, and the duty to settle it. Reads like a [`Message`].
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
    /// It is done.
    pub fn ack(self) {
        self.settled.store(true, Ordering::Relaxed);
        self.handle.shared.with(|state, now| state.machine.ack(now, self.id, &self.queue, self.message.offset));
    }

    /// It could not be consumed: it is delivered again later, to this member or another.
    pub fn nack(self) {
        self.give_back(None);
    }

    /// As [`Self::nack`], after this time, rounded up to one of the broker's delay levels: 1 s, 5 s, 10 s, 30 s, 1 min and so on.
    pub fn nack_after(self, delay: Duration) {
        let delay = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        self.give_back(Some(delay));
    }

    fn give_back(self, delay: Option<u64>) {
        let again = Again { delay, retries: self.retries };
        self.settled.store(true, Ordering::Relaxed);
        let (queue, offset) = (&self.queue, self.message.offset);
        self.handle.shared.with(|state, now| state.machine.nack_with(now, self.id, queue, offset, again));
    }

    /// Answers it, if it is a [request](super::Producer::request). It still has to be acked.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if nobody waits for an answer; [`ErrorKind::Refused`] if who asked is not connected any more.
    pub async fn reply(&self, body: impl Into<Vec<u8>>) -> Result<SendResult, ClientError> {
        let Some((answer, queue)) = self.message.answer(body) else {
            let message = "nobody waits for an answer to this message; answer what was sent as a request".to_owned();
            return Err(ClientError { kind: ErrorKind::Usage, message });
        };
        let options = SendOptions { queue: Some(queue), ..SendOptions::default() };
        Producer::new(self.handle.clone(), REPLIERS)?.send_with(answer, &options).await
    }

    /// Asking for the next message shall not ack this one: [`Self::ack`] or [`Self::nack`] will be called, perhaps
    /// from another task. Until then the group's progress does not pass it.
    #[must_use = "a message that is held and never acked stops the group's progress"]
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
