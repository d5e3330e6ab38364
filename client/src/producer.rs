//! The async producer API.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use skylark_client_core::{
    AdminRequest, Client, ClientError, Dedup, ErrorKind, LaneStep, Message, MessageQueue, OutgoingMessage, SendId,
    SendOptions, SendResult,
};
use skylark_core::time::Now;
use skylark_core::wire::body::QueueData;
use skylark_core::wire::body::placement::WRITE;
use skylark_core::wire::codes::Code;
use tokio::sync::oneshot;
use tokio::task::coop;

use crate::admin::Admin;
use crate::driver::{Handle, Shared, seed};
use crate::pending_send::PendingSend;
use crate::send_waiters::{Completion, SendOutcome};
use crate::shutdown::AcceptedSend;

/// Sends messages for one producer group. Clones share the same client.
#[derive(Clone, Debug)]
pub struct Producer {
    handle: Arc<Handle>,
    group: Arc<str>,
}

/// The progress of [`Producer::send`].
enum SendStage<'p> {
    New(OutgoingMessage),
    Started(PendingSend<'p>),
    /// The send could not start at once, because `max_sends` are in flight or its task must yield.
    Queued(Pin<Box<dyn Future<Output = Result<SendResult, ClientError>> + Send + 'p>>),
}

impl Producer {
    pub(crate) fn new(handle: Arc<Handle>, group: &str) -> Result<Self, ClientError> {
        handle.shared.with(|state, now| state.machine.register_producer(now, group))?;
        Ok(Self { handle, group: Arc::from(group) })
    }

    /// Sends a message and waits until a broker has stored it. Failed attempts are retried within the configured
    /// timeout. If `max_sends` sends are already in flight, waits for one to complete first.
    ///
    /// Dropping the future cancels the send, but the message may still be stored.
    ///
    /// # Errors
    /// See [`ErrorKind`]. After [`ErrorKind::Timeout`] or [`ErrorKind::Connect`], the message may or may not have been
    /// stored.
    pub fn send(&self, message: OutgoingMessage) -> impl Future<Output = Result<SendResult, ClientError>> + Send {
        // An `async fn` would hold several copies of the message. With thousands of sends in flight, the size of the
        // future decides how many of them fit in the CPU's cache.
        let mut stage = SendStage::New(message);
        poll_fn(move |cx| {
            loop {
                match &mut stage {
                    SendStage::New(message) => stage = self.start_or_queue(std::mem::take(message), cx)?,
                    SendStage::Started(pending) => return Pin::new(pending).poll(cx).map(only_result),
                    SendStage::Queued(queued) => return queued.as_mut().poll(cx),
                }
            }
        })
    }

    /// Like [`Self::send`], but with custom options.
    ///
    /// # Errors
    /// As for [`Self::send`].
    pub async fn send_with(&self, message: OutgoingMessage, options: &SendOptions) -> Result<SendResult, ClientError> {
        Ok(self.send_one(self.accept()?, message, options).await?.0)
    }

    /// Sends a message to the queue that `choose` selects from the topic's sorted writable queues. A failed send is not
    /// retried on another queue. The list keeps the queues of a broker that is down, so that a choice stays stable.
    ///
    /// ```no_run
    /// # use skylark_client::{ClientError, OutgoingMessage, Producer};
    /// # async fn send(producer: Producer, customer: usize) -> Result<(), ClientError> {
    /// let order = OutgoingMessage::new("orders", "3 apples");
    /// producer.send_choosing(order, |queues| &queues[customer % queues.len()]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Self::send`]. Also fails if the topic has no writable queue.
    pub async fn send_choosing(
        &self,
        message: OutgoingMessage,
        choose: impl FnOnce(&[MessageQueue]) -> &MessageQueue,
    ) -> Result<SendResult, ClientError> {
        let accepted = self.accept()?;
        // Selecting a queue loads the route as a send does, and sends nothing.
        let select = |machine: &mut Client, now| {
            let probe = OutgoingMessage::new(&*message.topic, "-");
            machine.lane_step(now, &self.group, probe, &SendOptions::default(), LaneStep::Select)
        };
        let cached = || self.handle.shared.inspect(|state| state.machine.writable(&message.topic).to_vec());
        let mut queues = cached();
        if queues.is_empty() {
            self.execute_send(accepted.clone(), select).await?;
            queues = cached();
        }
        if queues.is_empty() {
            let reason =
                format!("topic '{}' has a broker that is down, whose queues are unknown; start it", message.topic);
            return Err(ClientError::new(ErrorKind::NoRoute, reason));
        }
        let options = SendOptions { queue: Some(choose(&queues).clone()), ..SendOptions::default() };
        Ok(self.send_one(accepted, message, &options).await?.0)
    }

    /// Sends messages of one topic in one request, so that either all are stored in order or none is. The exception is
    /// a batch that exceeds `max_message_size` (4 MiB by default), which is split into consecutive requests to one queue.
    /// If one of those fails, the messages of the earlier requests remain stored.
    ///
    /// # Errors
    /// As for [`Self::send`]. Also fails if the messages cannot be batched, for example because their topics differ.
    pub async fn send_batch(&self, messages: &[OutgoingMessage]) -> Result<Vec<SendResult>, ClientError> {
        self.send_batch_with(messages, &SendOptions::default()).await
    }

    /// Like [`Self::send_batch`], but with custom options. If the batch is split, the timeout applies to each request.
    ///
    /// # Errors
    /// As for [`Self::send_batch`].
    pub async fn send_batch_with(
        &self,
        messages: &[OutgoingMessage],
        options: &SendOptions,
    ) -> Result<Vec<SendResult>, ClientError> {
        let accepted = self.accept()?;
        let mut options = options.clone();
        let mut results = Vec::<SendResult>::with_capacity(messages.len());
        let mut count = messages.len();
        loop {
            let rest = &messages[results.len()..];
            let part = &rest[..count.min(rest.len())];
            // Later parts go to the queue of the first, which keeps the batch in order.
            options.queue = options.queue.or_else(|| results.first().map(|first| first.queue.clone()));
            let start = |machine: &mut Client, now| machine.send_batch(now, &self.group, part, &options);
            match self.execute_send(accepted.clone(), start).await {
                Err(error) if error.kind == ErrorKind::BatchTooLarge && count > 1 => count = count.div_ceil(2),
                sent => results.extend(sent?.0),
            }
            if results.len() == messages.len() {
                return Ok(results);
            }
        }
    }

    /// Returns a topic's writable queues, sorted.
    ///
    /// # Errors
    /// Fails if the NameServer has no route for the topic.
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>, ClientError> {
        let route = Admin::new(self.handle.clone()).route(topic).await?;
        let expand = |data: &QueueData| {
            let topic: Arc<str> = Arc::from(topic);
            let broker: Arc<str> = Arc::from(&*data.broker);
            (0..data.write_queues).map(move |id| MessageQueue { topic: topic.clone(), broker: broker.clone(), id })
        };
        let mut queues: Vec<_> = route.queues.iter().filter(|data| data.perm & WRITE != 0).flat_map(expand).collect();
        queues.sort();
        Ok(queues)
    }

    /// Sends a timer message ([`OutgoingMessage::delay`]) and also returns a handle with which [`Self::recall`] can
    /// cancel it before delivery. The broker must have `recallMessageEnable` set.
    ///
    /// # Errors
    /// As for [`Self::send`].
    pub async fn send_recallable(&self, message: OutgoingMessage) -> Result<(SendResult, String), ClientError> {
        let (result, (handle, _)) = self.send_one(self.accept()?, message, &SendOptions::default()).await?;
        Ok((result, handle))
    }

    /// Sends a message with a [deduplication key](OutgoingMessage::dedup_key), and also returns whether it was a duplicate.
    /// That is `None` if the message has no such key, or if the broker does not deduplicate.
    ///
    /// # Errors
    /// As for [`Self::send`].
    pub async fn send_deduplicated(
        &self,
        message: OutgoingMessage,
    ) -> Result<(SendResult, Option<Dedup>), ClientError> {
        let (result, (_, dedup)) = self.send_one(self.accept()?, message, &SendOptions::default()).await?;
        Ok((result, dedup))
    }

    /// Recalls a timer message so that it is never delivered.
    ///
    /// # Errors
    /// [`ErrorKind::Refused`] if the message is already due, or if the broker has recall disabled.
    pub async fn recall(&self, sent: &SendResult, handle: &str) -> Result<(), ClientError> {
        let topic = sent.queue.topic.to_string();
        let broker = sent.queue.broker.to_string();
        self.admin_call(AdminRequest::Recall { topic, broker, handle: handle.to_owned() }).await
    }

    /// Starts a transaction by sending a half message. Consumers receive the message only after
    /// [`Transaction::commit`].
    ///
    /// # Errors
    /// As for [`Self::send`]. A half message that was not flushed or replicated as configured is rolled back.
    pub async fn begin(&self, message: OutgoingMessage) -> Result<Transaction, ClientError> {
        let sent = self.send(message.half(&*self.group)).await?;
        self.handle.shared.inspect(|state| state.open_transactions.insert(sent.message_id.clone()));
        Ok(Transaction { producer: self.clone(), sent })
    }

    /// Sets the transaction check callback of this producer group. A broker calls it for a transaction that was not
    /// resolved in time, for example because the application crashed. This client does not call it for its own open
    /// [`Transaction`]s.
    ///
    /// Return `Some(true)` to commit, `Some(false)` to roll back, or `None` if the outcome is not known yet. Return
    /// `None` as long as another process might still be running the transaction. The callback may block.
    pub fn on_check(&self, check: impl Fn(&Message) -> Option<bool> + std::marker::Send + Sync + 'static) {
        let check = Arc::new(check);
        self.handle.shared.with(|state, now| {
            state.callbacks.checks.insert(self.group.clone(), check);
            state.machine.enable_transaction_checks(now);
        });
    }

    /// Sets a callback that is called when a topic's writable queues change, for example because a broker joins or
    /// fails. A sharding key ([`OutgoingMessage::by`]) may then map to a different queue, so consumers may receive its
    /// new messages before its older ones.
    ///
    /// All producers of a client share one callback. The change is detected, and the callback is called, on the next
    /// send with a sharding key.
    pub fn on_moved(&self, moved: impl Fn(&[MessageQueue]) + std::marker::Send + Sync + 'static) {
        self.handle.shared.with(|state, _| state.callbacks.queues_changed = Some(Arc::new(moved)));
    }

    /// Sends a request message and waits for the reply, which a consumer sends with
    /// [`Delivery::reply`](crate::Delivery::reply).
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] if no reply arrives in time, and otherwise as for [`Self::send`].
    pub async fn request(&self, message: OutgoingMessage, timeout: Duration) -> Result<Message, ClientError> {
        let shared = &self.handle.shared;
        let id = format!("{:016x}", seed());
        let (waiter, reply) = oneshot::channel();
        let client_id = shared.inspect(|state| {
            state.requests.insert(id.clone(), waiter);
            state.machine.config().client_id.clone()
        });
        let _request = PendingReply { shared, id: &id };
        let ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let options = SendOptions { timeout: Some(ms), ..SendOptions::default() };
        let round_trip = async {
            self.send_with(message.asks(&id, &client_id, ms), &options).await?;
            reply.await.map_err(|_| closed_error())
        };
        let timeout_error = |_| {
            let message = format!("no reply within {ms} ms; check that a consumer of the request's topic is running");
            ClientError::new(ErrorKind::Timeout, message)
        };
        tokio::time::timeout(timeout, round_trip).await.map_err(timeout_error)?
    }

    async fn admin_call(&self, request: AdminRequest) -> Result<(), ClientError> {
        Admin::new(self.handle.clone()).call(request, |_| Some(())).await
    }

    /// Sends a message without waiting for a response. Completes once the message is handed to the connection, so a
    /// lost message goes unnoticed.
    ///
    /// # Errors
    /// Fails if the message is invalid or cannot be handed to a connection.
    pub async fn send_oneway(&self, message: OutgoingMessage) -> Result<SendResult, ClientError> {
        self.send_with(message, &SendOptions { oneway: true, ..SendOptions::default() }).await
    }

    fn accept(&self) -> Result<AcceptedSend<'_>, ClientError> {
        self.handle.shared.send_gate.accept()
    }

    #[inline]
    fn start_or_queue(&self, message: OutgoingMessage, cx: &mut Context<'_>) -> Result<SendStage<'_>, ClientError> {
        let accepted = self.accept()?;
        if let Poll::Ready(budget) = coop::poll_proceed(cx)
            && let Ok(permit) = self.handle.send_permits.try_acquire()
        {
            budget.made_progress();
            let start = |machine: &mut Client, now| machine.send(now, &self.group, message, &SendOptions::default());
            let waker = cx.waker().clone();
            return PendingSend::start(&self.handle.shared, accepted, Some(permit), waker, start)
                .map(SendStage::Started);
        }
        let send = async move { Ok(self.send_one(accepted, message, &SendOptions::default()).await?.0) };
        Ok(SendStage::Queued(Box::pin(send)))
    }

    /// Sends one message, and returns its result, its recall handle and the outcome of its deduplication.
    async fn send_one(
        &self,
        accepted: AcceptedSend<'_>,
        message: OutgoingMessage,
        options: &SendOptions,
    ) -> Result<(SendResult, (String, Option<Dedup>)), ClientError> {
        let start = |machine: &mut Client, now| machine.send(now, &self.group, message, options);
        let (results, details) = self.execute_send(accepted, start).await?;
        Ok((results.into_iter().next().ok_or_else(closed_error)?, details))
    }

    async fn execute_send(
        &self,
        accepted: AcceptedSend<'_>,
        start: impl FnOnce(&mut Client, Now) -> Result<SendId, ClientError>,
    ) -> SendOutcome {
        // A loop of sends that fail at once must still yield.
        coop::consume_budget().await;
        // The semaphore is never closed.
        let permit = self.handle.send_permits.acquire().await.ok();
        let pending = PendingSend::start(&self.handle.shared, accepted, permit, current_waker().await, start)?;
        match pending.await {
            Completion::Stored(receipts, index) => Ok((vec![receipts.result(index)], (String::new(), None))),
            Completion::Other(outcome) => *outcome,
        }
    }
}

/// A request message that is waiting for its reply. Dropping it removes the waiter.
struct PendingReply<'r> {
    shared: &'r Arc<Shared>,
    id: &'r str,
}

impl Drop for PendingReply<'_> {
    fn drop(&mut self) {
        self.shared.inspect(|state| state.requests.remove(self.id));
    }
}

/// An open transaction. Consumers receive its message only if it is committed. If it is dropped unresolved, the broker
/// later calls the [`Producer::on_check`] callback.
#[derive(Debug)]
#[must_use = "consumers receive the message only after commit() is called"]
pub struct Transaction {
    producer: Producer,
    sent: SendResult,
}

impl Transaction {
    /// Returns the send result of the half message.
    pub fn sent(&self) -> &SendResult {
        &self.sent
    }

    /// Commits the transaction, which makes the message visible to consumers.
    ///
    /// # Errors
    /// [`ErrorKind::Refused`] with [`Code::SYSTEM_ERROR`] if a check or the broker's check limit has already ended the
    /// transaction. The message is then delivered only if a check committed it. After any other error, the broker
    /// resolves the transaction later through the [`Producer::on_check`] callback.
    pub async fn commit(self) -> Result<SendResult, ClientError> {
        self.end(true).await?;
        Ok(self.sent.clone())
    }

    /// Rolls back the transaction, so that no consumer receives the message.
    ///
    /// # Errors
    /// As for [`Self::commit`].
    pub async fn rollback(self) -> Result<(), ClientError> {
        self.end(false).await
    }

    async fn end(&self, commit: bool) -> Result<(), ClientError> {
        let _accepted = self.producer.accept()?;
        let request = AdminRequest::EndTransaction {
            group: self.producer.group.to_string(),
            broker: self.sent.queue.broker.to_string(),
            offset: self.sent.offset.unwrap_or_default(),
            offset_message_id: self.sent.offset_message_id.clone(),
            message_id: self.sent.message_id.clone(),
            commit: Some(commit),
            checked: false,
        };
        self.producer.admin_call(request).await.map_err(|mut error| {
            // The broker has no dedicated response code for a transaction that is no longer open.
            if error.kind == ErrorKind::Refused(Code::SYSTEM_ERROR) {
                error.message += "; the transaction has probably ended already, so return None from on_check while it \
                                  may be running, or raise the broker's transactionCheckMax";
            }
            error
        })
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.producer.handle.shared.inspect(|state| state.open_transactions.remove(&self.sent.message_id));
    }
}

/// Returns the result of a send of one message.
#[inline]
fn only_result(completion: Completion) -> Result<SendResult, ClientError> {
    match completion {
        Completion::Stored(receipts, index) => Ok(receipts.result(index)),
        Completion::Other(outcome) => (*outcome)?.0.pop().ok_or_else(closed_error),
    }
}

/// Returns the waker of the calling task, without yielding.
fn current_waker() -> impl Future<Output = Waker> {
    poll_fn(|cx| Poll::Ready(cx.waker().clone()))
}

fn closed_error() -> ClientError {
    ClientError::new(ErrorKind::Closed, "the client closed before the send completed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_of_a_send_holds_one_copy_of_its_message() {
        fn size_of_result<'p, F>(_: impl FnOnce(&'p Producer, OutgoingMessage) -> F) -> usize {
            size_of::<F>()
        }
        assert!(size_of_result(Producer::send) <= size_of::<OutgoingMessage>() + 2 * size_of::<usize>());
    }
}
