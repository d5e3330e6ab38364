//! Runs a handler for each message of a consumer, concurrently and with an optional time limit.
//!
//! Each handler runs in its own task, which also acks or nacks the message. Handlers therefore finish even if the
//! application drops the future of `run`.
//!
//! Invariants:
//! - A handler is registered in the inbox from the moment that its message leaves the buffer until the message is
//!   settled, so a shutdown that waits for the registered handlers commits all their acks.
//! - A message is nacked or released only after its handler's future is dropped, so two attempts never overlap.

use std::any::Any;
use std::error::Error;
use std::fmt;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use skylark_client_core::{ClientError, ConsumerId, ErrorKind, Message, MessageQueue, Received};
use skylark_core::record::failure::INTERRUPTIONS;
use tracing::warn;

use crate::cancellation::{CANCEL_GRACE, CancelReason, Canceler, Cancellation};
use crate::consumer::Consumer;
use crate::delivery::Delivery;
use crate::driver::Handle;
use crate::inbox::{Item, Notice, wait_for};

/// The error that a handler returns. The `?` operator converts any error into it.
pub type HandlerError = Box<dyn Error + Send + Sync>;

type BackoffFn = Arc<dyn Fn(u32, &HandlerFailure) -> Duration + Send + Sync>;
type FailureFn = Arc<dyn Fn(&Message, &HandlerFailure) + Send + Sync>;

/// The reason that a handler did not process its message.
#[derive(Debug)]
#[non_exhaustive]
pub enum HandlerFailure {
    /// The handler returned this error.
    Error(HandlerError),
    /// The handler panicked with this message.
    Panic(String),
    /// The handler was canceled.
    Canceled(CancelReason),
}

impl fmt::Display for HandlerFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error(error) => error.fmt(f),
            Self::Panic(message) => write!(f, "the handler panicked: {message}"),
            Self::Canceled(reason) => reason.fmt(f),
        }
    }
}

/// Options for [`Consumer::run_with`].
#[derive(Clone)]
#[must_use]
pub struct RunOptions {
    concurrency: usize,
    time_limit: Option<Duration>,
    pub(crate) backoff: Option<BackoffFn>,
    on_failure: FailureFn,
}

impl Default for RunOptions {
    fn default() -> Self {
        let log = |message: &Message, failure: &HandlerFailure| {
            warn!(topic = &*message.topic, id = message.message_id, "a message handler failed: {failure}");
        };
        Self { concurrency: 1, time_limit: None, backoff: None, on_failure: Arc::new(log) }
    }
}

impl fmt::Debug for RunOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunOptions")
            .field("concurrency", &self.concurrency)
            .field("time_limit", &self.time_limit)
            .finish_non_exhaustive()
    }
}

impl RunOptions {
    /// Sets the maximum number of handlers that run at the same time. Defaults to 1. An
    /// [ordered](crate::ConsumerBuilder::ordered) consumer runs at most one handler per queue.
    pub fn concurrency(mut self, handlers: usize) -> Self {
        self.concurrency = handlers;
        self
    }

    /// [Cancels](Cancellation) a handler that runs longer than `limit`, and nacks its message. By default, there is no
    /// limit.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.time_limit = Some(limit);
        self
    }

    /// Sets the delay before the message of a failed handler is redelivered, as in [`Delivery::nack_after`]. By
    /// default, the delay is that of [`Delivery::nack`].
    pub fn retry_delay(mut self, delay: Duration) -> Self {
        self.backoff = Some(Arc::new(move |_, _| delay));
        self
    }

    /// Sets a callback for each handler that fails or is canceled. The callback must not block. By default, the failure
    /// is logged as a `tracing` warning.
    pub fn on_failure(mut self, callback: impl Fn(&Message, &HandlerFailure) + Send + Sync + 'static) -> Self {
        self.on_failure = Arc::new(callback);
        self
    }

    pub(crate) fn check(&self) -> Result<(), ClientError> {
        if self.concurrency == 0 || self.time_limit == Some(Duration::ZERO) {
            let message = "invalid run options: the concurrency and the time limit must be greater than zero";
            return Err(ClientError::new(ErrorKind::Usage, message));
        }
        Ok(())
    }
}

impl Consumer {
    /// Like [`Self::run_with`] with the default options: one handler at a time, without a time limit.
    ///
    /// # Errors
    /// As for [`Self::run_with`].
    pub async fn run<F, Fut>(&self, handler: F) -> Result<(), ClientError>
    where
        F: Fn(Delivery, Cancellation) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.run_with(RunOptions::default(), handler).await
    }

    /// Calls `handler` in a new task for each message, until the client is closed.
    ///
    /// The message is acked if the handler returns `Ok`, and nacked if the handler returns an error or panics. The
    /// handler may also ack, nack or [hold](Delivery::hold) the message itself.
    ///
    /// Dropping the future starts no more handlers, but lets the running ones finish. [`Self::close`] and
    /// [`Client::close`](crate::Client::close) wait for them.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if the concurrency or the time limit is zero. A consumer that cannot fetch messages keeps
    /// retrying; see [`Self::trouble`].
    pub async fn run_with<F, Fut>(&self, options: RunOptions, handler: F) -> Result<(), ClientError>
    where
        F: Fn(Delivery, Cancellation) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        options.check()?;
        self.handle.shared.with(|state, _| state.machine.set_concurrency(self.id, options.concurrency));
        self.ack_last();
        let handler = Arc::new(handler);
        let options = Arc::new(options);
        loop {
            // A backlog must not starve the other branches of a `select!`, such as a shutdown signal.
            tokio::task::coop::consume_budget().await;
            let next = wait_for(&self.handle.shared, self.id, |inbox| {
                if let Some(error) = inbox.error.take() {
                    return Some(Step::Trouble(error));
                }
                if inbox.handlers.len() >= options.concurrency {
                    return None;
                }
                let (queue, message) = match inbox.items.pop_front()? {
                    Item::Message(queue, message) => (queue, message),
                    Item::Notice(notice) => return Some(Step::Notice(notice)),
                };
                let canceler = Canceler::default();
                inbox.next_handler += 1;
                inbox.handlers.insert(inbox.next_handler, (queue.clone(), message.offset, canceler.clone()));
                Some(Step::Start(inbox.next_handler, canceler, queue, message))
            });
            match next.await {
                None => return Ok(()),
                Some(Step::Notice(notice)) => self.notices.handle(&notice),
                Some(Step::Trouble(error)) => warn!("a consumer cannot make progress and keeps retrying: {error}"),
                Some(Step::Start(id, canceler, queue, message)) => {
                    let running = RunningHandler { handle: self.handle.clone(), consumer: self.id, id, canceler };
                    let delivery = Delivery::new(self, queue, &message);
                    self.handle.shared.runtime.spawn(running.process(delivery, handler.clone(), options.clone()));
                }
            }
        }
    }
}

/// The next action of [`Consumer::run_with`].
enum Step {
    /// Starts the handler that is registered under this ID.
    Start(u64, Canceler, MessageQueue, Received),
    Notice(Notice),
    Trouble(ClientError),
}

/// A handler's registration in its consumer's inbox. Dropping it frees the handler's slot.
struct RunningHandler {
    handle: Arc<Handle>,
    consumer: ConsumerId,
    id: u64,
    canceler: Canceler,
}

impl RunningHandler {
    async fn process<F, Fut>(self, delivery: Delivery, handler: Arc<F>, options: Arc<RunOptions>)
    where
        F: Fn(Delivery, Cancellation) -> Fut,
        Fut: Future<Output = Result<(), HandlerError>>,
    {
        let work = catch_panic(async { handler(delivery.share(), self.canceler.subscribe()).await });
        let Err(failure) = self.supervise(work, options.time_limit).await else { return delivery.ack_unless_held() };
        match failure {
            HandlerFailure::Canceled(CancelReason::QueueLost) => delivery.abandon(),
            HandlerFailure::Canceled(CancelReason::Shutdown) => delivery.release(),
            _ => {
                let excused = delivery.properties.get(INTERRUPTIONS).and_then(|count| count.parse().ok()).unwrap_or(0);
                let attempt = delivery.reconsume_times.max(0).cast_unsigned().saturating_sub(excused) + 1;
                // After a panic in the backoff, the default delay applies.
                let delay =
                    catch_unwind(AssertUnwindSafe(|| options.backoff.as_ref().map(|delay| delay(attempt, &failure))));
                delivery.nack_with(delay.ok().flatten(), &failure.to_string());
            }
        }
        (options.on_failure)(&delivery, &failure);
    }

    /// Runs `work` until it completes, or until the grace period after its cancellation ends.
    async fn supervise(
        &self,
        work: impl Future<Output = Result<(), HandlerFailure>>,
        time_limit: Option<Duration>,
    ) -> Result<(), HandlerFailure> {
        let cancellation = self.canceler.subscribe();
        let mut work = pin!(work);
        let canceled = async {
            let Some(limit) = time_limit else { return cancellation.canceled().await };
            if tokio::time::timeout(limit, cancellation.canceled()).await.is_err() {
                self.canceler.cancel(CancelReason::TimeLimit);
            }
            cancellation.canceled().await
        };
        tokio::select! {
            biased;
            // A handler that returns `Ok` in response to its cancellation has not processed the message.
            result = &mut work => cancellation.reason().map_or(result, |reason| Err(HandlerFailure::Canceled(reason))),
            reason = canceled => {
                let _ = tokio::time::timeout(CANCEL_GRACE, work).await;
                Err(HandlerFailure::Canceled(reason))
            }
        }
    }
}

impl Drop for RunningHandler {
    fn drop(&mut self) {
        self.handle.shared.inspect(|state| {
            if let Some(inbox) = state.inboxes.get_mut(&self.consumer) {
                inbox.handlers.remove(&self.id);
                inbox.wake();
            }
        });
    }
}

async fn catch_panic(work: impl Future<Output = Result<(), HandlerError>>) -> Result<(), HandlerFailure> {
    let mut work = pin!(work);
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx))) {
        Ok(poll) => poll.map_err(HandlerFailure::Error),
        Err(payload) => Poll::Ready(Err(HandlerFailure::Panic(panic_message(&*payload)))),
    })
    .await
}

fn panic_message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<String>().map(String::as_str).or_else(|| payload.downcast_ref::<&str>().copied());
    text.unwrap_or("the payload is not a string").to_owned()
}
