//! The async consumer API: a stream of messages in which requesting the next message acks the previous one.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use skylark_client_core::{
    Allocation, ClientError, ConsumerId, Cursor, ErrorKind, Gap, Handling, MessageQueue, QueuePosition, Source,
    StartFrom, SubscribeOptions,
};

use crate::delivery::Delivery;
use crate::driver::{AllocateFn, Handle, Shared};
use crate::inbox::{Inbox, Item, NoticeHandlers, wait_for};
use crate::shutdown;

/// Configures a [`Consumer`]. Call [`Self::start`] to start consuming.
#[derive(Clone)]
#[must_use = "a consumer receives no messages until start() is called"]
pub struct ConsumerBuilder {
    handle: Arc<Handle>,
    group: String,
    topic: String,
    options: SubscribeOptions,
    source: Source,
    offset: Option<Cursor>,
    notices: NoticeHandlers,
    allocator: Option<AllocateFn>,
    pub(crate) handling: Handling,
}

impl fmt::Debug for ConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, topic, options, .. } = self;
        f.debug_struct("ConsumerBuilder").field("group", group).field("topic", topic).field("options", options).finish()
    }
}

impl ConsumerBuilder {
    pub(crate) fn new(handle: Arc<Handle>, group: &str, topic: &str) -> Self {
        Self {
            handle,
            group: group.to_owned(),
            topic: topic.to_owned(),
            options: SubscribeOptions::default(),
            source: Source::Topic,
            offset: None,
            notices: NoticeHandlers::default(),
            allocator: None,
            handling: Handling { has_default_start: true, ..Handling::default() },
        }
    }

    /// Subscribes only to messages with these tags, such as `A || B`. By default, all messages are delivered.
    pub fn tags(mut self, expression: &str) -> Self {
        expression.clone_into(&mut self.options.tags);
        self
    }

    /// Sets the start position of a group that has no committed offset in the topic. By default, a group starts at the
    /// first message, and a reader or a [broadcast](Self::broadcast) consumer receives only new messages.
    pub fn from(mut self, from: StartFrom) -> Self {
        self.options.from = from;
        self.offset = None;
        self.handling.has_default_start = false;
        self
    }

    /// Reads only this lite topic, in order. For a [reader](crate::Client::reader); a consumer group uses
    /// [`Self::lite_topics`].
    pub fn lite(mut self, name: &str) -> Self {
        self.source = Source::Lite { name: name.to_owned(), offset: None };
        self
    }

    /// Starts a reader of a [lite topic](Self::lite) at this offset. To resume, prefer [`Self::from_cursor`].
    pub fn from_offset(self, offset: u64) -> Self {
        self.from_cursor(offset.into())
    }

    /// Resumes a reader of a [lite topic](Self::lite) at the last processed message's [cursor](crate::Message::cursor).
    /// If a restore has removed that message, the reader gets a [`Gap`] and then all newer messages.
    pub fn from_cursor(mut self, cursor: Cursor) -> Self {
        self.offset = Some(cursor);
        self
    }

    /// Makes the consumer a member of a lite group that receives these lite topics. [`Consumer::set_lite_topics`]
    /// changes them.
    ///
    /// The next message of a lite topic is delivered only after the previous one is acked, and different lite topics do
    /// not wait for each other. The group starts at each lite topic's oldest message, regardless of [`Self::from`].
    pub fn lite_topics(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.source = Source::LiteGroup(names.into_iter().map(Into::into).collect());
        self
    }

    /// Like [`Self::lite_topics`], but receives all lite topics. The group needs the attribute `lite.sub.wildcard`.
    pub fn all_lite_topics(mut self) -> Self {
        self.source = Source::LiteWildcard;
        self
    }

    /// Sets a callback for each [`Gap`]: the consumer's position has expired or is beyond the end of its queue. By
    /// default, a gap is logged as a `tracing` warning. Pop consumers and lite groups have no position, and so no gaps.
    ///
    /// The task that receives the messages calls it after the messages before the gap and before those after it. The
    /// callback must not block.
    pub fn on_gap(mut self, callback: impl Fn(&Gap) + Send + Sync + 'static) -> Self {
        self.notices.gap = Arc::new(callback);
        self
    }

    /// Sets a callback for each lite topic that another member of an exclusive lite group takes over. It is called like
    /// that of [`Self::on_gap`]. By default, the takeover is logged as a `tracing` warning.
    pub fn on_lite_unsubscribed(mut self, callback: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.notices.unsubscribed = Arc::new(callback);
        self
    }

    /// Sets the maximum number of unacked messages per queue. Defaults to 1000.
    pub fn prefetch(mut self, messages: usize) -> Self {
        self.options.prefetch = messages;
        self
    }

    /// Sets the maximum total size of this consumer's unacked messages, in bytes after decompression. Defaults to 100
    /// MiB. The limit is checked before each fetch, so the responses in flight can exceed it.
    pub fn prefetch_bytes(mut self, bytes: usize) -> Self {
        self.options.prefetch_bytes = bytes;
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
    /// key](crate::OutgoingMessage::by) are then processed in order. A nacked message is redelivered
    /// before the next one.
    pub fn ordered(mut self) -> Self {
        self.options.ordered = true;
        self
    }

    /// Filters messages with an SQL condition instead of tags, such as `price > 5 AND TAGS = 'fruit'`. The broker must
    /// have `enablePropertyFilter` set.
    pub fn sql(mut self, condition: &str) -> Self {
        condition.clone_into(&mut self.options.tags);
        self.options.sql = true;
        self
    }

    /// Sets the queue allocation strategy. All members of the group must use the same one. Defaults to
    /// [`Allocation::Average`].
    pub fn allocation(mut self, allocation: Allocation) -> Self {
        self.options.allocation = allocation;
        self.allocator = None;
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
    /// `%DLQ%<group>`. Defaults to 16, except that an [ordered](Self::ordered) consumer retries without limit.
    pub fn retries(mut self, times: u32) -> Self {
        self.handling.retries = Some(times);
        self
    }

    /// Joins the consumer group and starts consuming.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if a name or option is invalid, or if this client already consumes
    /// the topic in this group.
    pub fn start(mut self) -> Result<Consumer, ClientError> {
        if self.options.allocation == Allocation::Own && self.allocator.is_none() {
            let message = "the consumer uses Allocation::Own (custom queue allocation) but has no allocation function; pass one to allocate()".to_owned();
            return Err(ClientError::new(ErrorKind::Usage, message));
        }
        match &mut self.source {
            Source::Lite { offset, .. } if self.options.broadcast => *offset = self.offset,
            Source::Lite { .. } => {
                let message = "lite() needs a consumer from Client::reader; in a group, use lite_topics()".to_owned();
                return Err(ClientError::new(ErrorKind::Usage, message));
            }
            _ if self.offset.is_some() => {
                let message =
                    "from_cursor() or from_offset() needs lite(); in other queues, use Consumer::seek".to_owned();
                return Err(ClientError::new(ErrorKind::Usage, message));
            }
            _ => {}
        }
        let id = self.handle.shared.with(|state, now| {
            if state.closing {
                return Err(shutdown::closed_error());
            }
            let id = state.machine.subscribe_with(
                now,
                (&self.group, &self.topic),
                self.options,
                self.source,
                self.handling,
            )?;
            state.inboxes.insert(id, Inbox::default());
            state.callbacks.allocators.extend(self.allocator.map(|allocator| (id, allocator)));
            Ok(id)
        })?;
        Ok(Consumer {
            handle: self.handle,
            id,
            last: Mutex::default(),
            retries: self.handling.retries,
            notices: self.notices,
        })
    }
}

/// A member of a consumer group that reads one topic.
///
/// There are three ways to receive messages:
/// - [`Self::run`] and [`Self::run_with`] call a handler for each message, and ack or nack it by the handler's result.
/// - [`Self::next`] acks the previous message, unless it was already acked, nacked or [held](Delivery::hold).
/// - As a [`Stream`], the consumer yields held messages, each of which the application must ack or nack. A stream
///   combinator may read ahead, so an automatic ack could lose a message that was never processed.
///
/// A message that is never acked is redelivered after a restart or to another member. A dropped consumer closes in the
/// background, as with [`Self::close`].
#[derive(Debug)]
pub struct Consumer {
    pub(crate) handle: Arc<Handle>,
    pub(crate) id: ConsumerId,
    pub(crate) retries: Option<u32>,
    pub(crate) notices: NoticeHandlers,
    /// The last message that `next_event` returned. The next request for a message acks it, unless the application has
    /// called `ack`, `nack` or `hold` on it.
    last: Mutex<Option<Delivery>>,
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
    /// Waits until the consumer has joined its group and has its first assignment, which may be empty. Every message
    /// sent to its queues from then on is delivered. Waits as long as the brokers are unreachable.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the client is closed.
    pub async fn ready(&self) -> Result<(), ClientError> {
        let is_ready = |inbox: &mut Inbox| (inbox.joined || inbox.stopping).then_some(!inbox.stopping);
        let is_ready = wait_for(&self.handle.shared, self.id, is_ready).await;
        if is_ready == Some(true) { Ok(()) } else { Err(shutdown::closed_error()) }
    }

    /// Returns the error that currently keeps the consumer from making progress, for use in a health check. Returns
    /// `None` again once the consumer has recovered, even if no message arrives.
    pub fn trouble(&self) -> Option<ClientError> {
        self.handle.shared.inspect(|state| state.inboxes.get(&self.id)?.trouble.clone())
    }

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
        self.ack_last();
        let event = poll_fn(|cx| self.poll_event(cx)).await;
        if let Some(ConsumerEvent::Message(delivery)) = &event {
            *self.last.get_mut().unwrap_or_else(PoisonError::into_inner) = Some(delivery.share());
        }
        event
    }

    pub(crate) fn ack_last(&self) {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(last) = last {
            last.ack_unless_held();
        }
    }

    fn poll_event(&mut self, cx: &Context<'_>) -> Poll<Option<ConsumerEvent>> {
        loop {
            let polled = self
                .handle
                .shared
                .inspect(|state| state.inboxes.get_mut(&self.id).map_or(Polled::End, |inbox| poll_inbox(inbox, cx)));
            return Poll::Ready(match polled {
                Polled::Item(Item::Message(queue, message)) => {
                    Some(ConsumerEvent::Message(Delivery::new(self, queue, &message)))
                }
                Polled::Item(Item::Notice(notice)) => {
                    self.notices.handle(&notice);
                    continue;
                }
                Polled::Other(event) => Some(event),
                Polled::Nothing => return Poll::Pending,
                Polled::End => None,
            });
        }
    }

    /// Returns the lite topics that a member of a lite group subscribes to, sorted.
    pub fn lite_topics(&self) -> Vec<String> {
        self.handle.shared.inspect(|state| state.machine.lite_topics(self.id).to_vec())
    }

    /// Replaces the lite topics of a consumer that started with [`ConsumerBuilder::lite_topics`]. Brokers get the change
    /// in the background, and [`Self::trouble`] reports a refusal.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if a name is invalid, if there are more than 7,000, or if the consumer is of another kind.
    pub fn set_lite_topics(&self, names: impl IntoIterator<Item = impl Into<String>>) -> Result<(), ClientError> {
        let names = names.into_iter().map(Into::into).collect();
        self.handle.shared.with(|state, now| state.machine.set_lite_topics(now, self.id, names))
    }

    /// Stops pulling messages. Messages that were already pulled are still delivered.
    pub fn pause(&self) {
        self.handle.shared.with(|state, now| state.machine.pause(now, self.id));
    }

    /// Resumes pulling after [`Self::pause`].
    pub fn resume(&self) {
        self.handle.shared.with(|state, now| {
            if state.inboxes.get(&self.id).is_some_and(|inbox| !inbox.stopping) {
                state.machine.resume(now, self.id);
            }
        });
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
                inbox.discard(|source| source == queue);
            }
            Ok(())
        })
    }

    /// Returns the assigned queues whose start offset is known, sorted.
    pub fn assigned(&self) -> Vec<MessageQueue> {
        self.handle.shared.inspect(|state| state.machine.assigned(self.id).cloned().collect())
    }

    /// Like [`Self::close_within`], with a timeout of 30 seconds.
    pub async fn close(self) {
        self.close_within(shutdown::DEFAULT_TIMEOUT).await;
    }

    /// Closes the consumer gracefully: stops fetching, waits for the running handlers of [`Self::run`], commits the
    /// offsets and leaves the consumer group. Handlers that still run after `timeout` are
    /// [canceled](crate::Cancellation).
    ///
    /// Does not ack the last message that [`Self::next`] returned, and does not wait for held messages.
    pub async fn close_within(self, timeout: Duration) {
        shutdown::close_consumer(&self.handle.shared, self.id, timeout).await;
    }
}

impl Stream for Consumer {
    type Item = Delivery;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Delivery>> {
        self.ack_last();
        loop {
            match ready!(self.poll_event(cx)) {
                Some(ConsumerEvent::Message(delivery)) => return Poll::Ready(Some(delivery)),
                Some(ConsumerEvent::Assigned(_) | ConsumerEvent::Trouble(_)) => {}
                None => return Poll::Ready(None),
            }
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        let shared = &self.handle.shared;
        let id = self.id;
        let has_handlers = shared.with(|state, now| {
            shutdown::stop_fetching(state, now, id);
            state.inboxes.get(&id).is_some_and(|inbox| !inbox.ended && !inbox.handlers.is_empty())
        });
        if !has_handlers {
            return remove(shared, id);
        }
        let handle = self.handle.clone();
        shared.runtime.spawn(async move {
            shutdown::close_consumer(&handle.shared, id, shutdown::DEFAULT_TIMEOUT).await;
            remove(&handle.shared, id);
        });
    }
}

/// Unsubscribes a consumer and frees its state in the driver.
fn remove(shared: &Arc<Shared>, id: ConsumerId) {
    shared.with(|state, now| {
        if let Some(mut inbox) = state.inboxes.remove(&id) {
            inbox.wake();
        }
        state.callbacks.allocators.remove(&id);
        state.machine.unsubscribe(now, id);
    });
}

enum Polled {
    Item(Item),
    Other(ConsumerEvent),
    Nothing,
    End,
}

fn poll_inbox(inbox: &mut Inbox, cx: &Context<'_>) -> Polled {
    if inbox.ended {
        return Polled::End;
    }
    if let Some(queues) = inbox.assigned.take() {
        return Polled::Other(ConsumerEvent::Assigned(queues));
    }
    if let Some(item) = inbox.items.pop_front() {
        return Polled::Item(item);
    }
    if let Some(error) = inbox.error.take() {
        return Polled::Other(ConsumerEvent::Trouble(error));
    }
    inbox.reader = Some(cx.waker().clone());
    Polled::Nothing
}
