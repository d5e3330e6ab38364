//! The Tokio driver of the client: executes the state machine's outputs, and routes its events to the waiting futures.
//!
//! The state machine is behind one mutex that is never held across an await. Each caller drains the state machine's outputs
//! and events before it releases the lock ([`Shared::with`]), so no work waits for another task to be scheduled. Each
//! connection has a reader task and a writer task, and one more task sleeps until the state machine's next deadline.
//!
//! Invariant: a future registers its waiter before the state machine can produce its result.

use std::collections::{HashMap, HashSet, VecDeque};
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use skylark_client_core::{
    AdminId, AdminRequest, AdminResponse, Client, ClientConfig, ClientError, ConsumerId, Event, Message, MessageQueue,
};
use skylark_core::machine::{Machine, NoSlice};
use skylark_core::output::Output;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::encode;
use tokio::runtime;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tracing::warn;

use crate::cancellation::CancelReason;
use crate::clock::Clock;
use crate::connection::{Connections, dial};
use crate::inbox::{Inbox, Item, Notice, covers};
use crate::send_waiters::{Completion, SendWaiters};
use crate::shutdown::{self, SendGate};
use crate::tls::Connector;
use crate::token::TokenProvider;

/// Responds to a transaction check: `Some(true)` commits, `Some(false)` rolls back, and `None` means unknown.
pub(crate) type CheckFn = Arc<dyn Fn(&Message) -> Option<bool> + Send + Sync>;
/// Returns a member's queues, given all queues, the client IDs of all members, and the member's own client ID.
pub(crate) type AllocateFn = Arc<dyn Fn(&[MessageQueue], &[String], &str) -> Vec<MessageQueue> + Send + Sync>;
/// Receives a topic's new writable queues when they change, which can remap sharding keys.
pub(crate) type QueuesChangedFn = Arc<dyn Fn(&[MessageQueue]) + Send + Sync>;
pub(crate) type AdminOutcome = Result<AdminResponse, ClientError>;

/// The state shared by all public handles. Dropping it closes the client in the background.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) shared: Arc<Shared>,
    /// Limits the number of in-flight sends.
    pub(crate) send_permits: Semaphore,
}

#[derive(Debug)]
pub(crate) struct Shared {
    state: Mutex<State>,
    clock: Clock,
    pub(crate) runtime: runtime::Handle,
    pub(crate) connect_timeout: Duration,
    pub(crate) tls: Option<Connector>,
    tokens: Option<TokenProvider>,
    pub(crate) send_gate: SendGate,
    /// Wakes the timer task when the next deadline moves earlier.
    timer_changed: Notify,
    closed: watch::Sender<bool>,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) machine: Client,
    pub(crate) conns: Connections,
    /// Whether a shutdown has begun, so that no consumer may start.
    pub(crate) closing: bool,
    pub(crate) sends: SendWaiters,
    pub(crate) admins: HashMap<AdminId, oneshot::Sender<AdminOutcome>>,
    pub(crate) inboxes: HashMap<ConsumerId, Inbox>,
    /// Request messages that are waiting for a reply, by correlation ID.
    pub(crate) requests: HashMap<String, oneshot::Sender<Message>>,
    /// The message IDs of the transactions whose `Transaction` value still exists.
    pub(crate) open_transactions: HashSet<String>,
    pub(crate) callbacks: Callbacks,
    /// The deadline that the timer task is sleeping until.
    armed: Option<Instant>,
    /// The time of the latest input.
    now: Now,
}

/// Callbacks registered by the application.
#[derive(Default)]
pub(crate) struct Callbacks {
    /// Transaction check callbacks, by producer group.
    pub(crate) checks: HashMap<Arc<str>, CheckFn>,
    pub(crate) allocators: HashMap<ConsumerId, AllocateFn>,
    pub(crate) queues_changed: Option<QueuesChangedFn>,
}

impl fmt::Debug for Callbacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callbacks").finish_non_exhaustive()
    }
}

/// Number of extra in-flight sends, beyond `max_sends`, that the client reserves for retry copies of nacked
/// messages.
const INTERNAL_SENDS: usize = 1_024;

/// Returns a random number that differs across processes and calls.
pub fn seed() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

impl Handle {
    pub(crate) fn start(
        config: ClientConfig,
        tls: Option<Connector>,
        tokens: Option<TokenProvider>,
    ) -> Result<Self, ClientError> {
        let clock = Clock::default();
        let connect_timeout = Duration::from_millis(config.connect_timeout);
        let send_permits = Semaphore::new(config.max_sends);
        // The semaphore limits the application's sends. The core client needs a higher limit, because it also sends
        // copies of nacked messages.
        let max_sends = config.max_sends.saturating_add(INTERNAL_SENDS);
        let mut machine = Client::new(ClientConfig { max_sends, ..config }, seed(), clock.now())?;
        machine.hold_requests();
        if tokens.is_some() {
            machine.use_tokens();
        }
        let state = State {
            machine,
            conns: Connections::new(),
            closing: false,
            sends: SendWaiters::default(),
            admins: HashMap::new(),
            inboxes: HashMap::new(),
            requests: HashMap::new(),
            open_transactions: HashSet::new(),
            callbacks: Callbacks::default(),
            armed: None,
            now: clock.now(),
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            clock,
            runtime: runtime::Handle::current(),
            connect_timeout,
            tls,
            tokens,
            send_gate: SendGate::default(),
            timer_changed: Notify::new(),
            closed: watch::Sender::new(false),
        });
        shared.runtime.spawn(run_timer(shared.clone()));
        Ok(Self { shared, send_permits })
    }

    pub(crate) async fn close(&self, timeout: Duration) {
        shutdown::close_client(&self.shared, timeout);
        self.shared.closed().await;
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.with(|state, now| state.machine.close(now));
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the client is closed.
    pub(crate) async fn closed(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.closed.subscribe().wait_for(|closed| *closed).await;
    }

    /// Runs `f` on the locked state, then processes all outputs and events that the state machine produces.
    pub(crate) fn with<R>(self: &Arc<Self>, f: impl FnOnce(&mut State, Now) -> R) -> R {
        let mut sent = Vec::new();
        let result = self.with_wakers(&mut sent, f);
        sent.into_iter().for_each(Waker::wake);
        result
    }

    /// Like [`Self::with`], but leaves the wakers of completed sends in `sent`. A woken task starts its next send at once,
    /// so it must not find the lock taken.
    pub(crate) fn with_wakers<R>(self: &Arc<Self>, sent: &mut Vec<Waker>, f: impl FnOnce(&mut State, Now) -> R) -> R {
        let mut state = self.lock();
        self.clock.update(&mut state.now);
        let now = state.now;
        let result = f(&mut state, now);
        loop {
            if let Some(output) = state.machine.poll_output() {
                self.handle_output(&mut state, output);
            } else if let Some(event) = state.machine.poll_event() {
                // Handling an event may make the state machine request more I/O, so the loop polls it again.
                self.handle_event(&mut state, event, sent);
            } else {
                break;
            }
        }
        while let Some(conn) = state.machine.poll_open_request() {
            state.conns.wake_writer(conn);
        }
        let next = state.machine.poll_timeout();
        if next.is_some_and(|next| state.armed.is_none_or(|armed| next < armed)) {
            state.armed = next;
            self.timer_changed.notify_one();
        }
        result
    }

    /// Locks the client state and runs `f` on it. This method does not process the state machine's outputs afterward,
    /// so `f` must not pass any input to the state machine.
    pub(crate) fn inspect<R>(&self, f: impl FnOnce(&mut State) -> R) -> R {
        f(&mut self.lock())
    }

    fn handle_output(self: &Arc<Self>, state: &mut State, output: Output<NoSlice>) {
        match output {
            Output::Dial { link, address } => {
                self.runtime.spawn(dial(self.clone(), link, address));
            }
            Output::SendFrame { conn, frame } => state.conns.send(conn, frame),
            Output::Reply { call, reply } => {
                let mut frame = Vec::new();
                encode::reply(&call, &reply, &mut frame);
                state.conns.send(call.conn, frame);
            }
            // The writer task exits after it has flushed the queued frames.
            Output::Close { conn } => state.conns.remove(conn),
            // A client has no store.
            Output::Store(_) | Output::Event(_) | Output::DialReplication { .. } | Output::Reopen(_) => {}
        }
    }

    /// Handles an event, but leaves the wakers of completed sends in `sent`.
    fn handle_event(self: &Arc<Self>, state: &mut State, event: Event, sent: &mut Vec<Waker>) {
        // If the application has dropped the future that waits for a result, discard that result.
        match event {
            Event::Sent { id, result, recall_handle, dedup } => {
                let outcome = Box::new(result.map(|results| (results, (recall_handle, dedup))));
                sent.extend(state.sends.complete(id, Completion::Other(outcome)));
                self.send_gate.notify();
            }
            Event::Stored(receipts) => {
                let receipts = Arc::new(receipts);
                sent.reserve(receipts.ids().len());
                for (index, id) in receipts.ids().enumerate() {
                    sent.extend(state.sends.complete(id, Completion::Stored(receipts.clone(), index)));
                }
                self.send_gate.notify();
            }
            Event::Replied { message } => {
                let message = message.to_message();
                let waiter = message.correlation_id().and_then(|id| state.requests.remove(id));
                if let Some(waiter) = waiter {
                    let _ = waiter.send(message);
                }
            }
            Event::TransactionCheck { message } => {
                let message = message.to_message();
                let group = message.properties.get("PGROUP").unwrap_or_default().to_owned();
                if state.open_transactions.contains(&message.message_id) {
                    // The callback would find no trace of work that is still running, and roll it back.
                    let _ = state.machine.admin(self.clock.now(), check_response(&group, &message, None));
                } else if let Some(check) = state.callbacks.checks.get(&*group).cloned() {
                    let shared = self.clone();
                    // The callback may block, for example on a database query.
                    self.runtime.spawn_blocking(move || {
                        let request = check_response(&group, &message, check(&message));
                        // If this request is lost, the broker checks again.
                        let _ = shared.with(|state, now| state.machine.admin(now, request));
                    });
                }
            }
            Event::Allocate { consumer, queues, members } => {
                if let Some(allocate) = state.callbacks.allocators.get(&consumer).cloned() {
                    let assignment = allocate(&queues, &members, &state.machine.config().client_id);
                    state.machine.assign_queues(self.clock.now(), consumer, &assignment);
                }
            }
            Event::Admin { id, result } => {
                if let Some(waiter) = state.admins.remove(&id) {
                    let _ = waiter.send(result);
                }
            }
            Event::Messages { consumer, queue, batch } => state.update_inbox(consumer, |inbox, machine| {
                inbox.items.extend(batch.into_iter().map(|message| Item::Message(queue.clone(), message)));
                if inbox.stopping {
                    inbox.release(machine, self.clock.now(), consumer, |_| true);
                }
            }),
            Event::Gap { consumer, gap } => state.notify(consumer, Notice::Gap(gap)),
            Event::LiteUnsubscribed { consumer, name } => state.notify(consumer, Notice::Unsubscribed(name)),
            Event::TokenNeeded => {
                if let Some(tokens) = self.tokens.clone() {
                    self.runtime.spawn(tokens.call(self.clone()));
                }
            }
            // Until the first token is accepted, `connect_with_token` returns the error.
            Event::TokenError { error } if state.machine.subject().is_some() => warn!("retrying: {error}"),
            Event::Assigned { consumer: ConsumerId::KEYS, queues } => {
                if let Some(callback) = state.callbacks.queues_changed.clone() {
                    self.runtime.spawn_blocking(move || callback(&queues));
                }
            }
            Event::Assigned { consumer, queues } => state.update_inbox(consumer, |inbox, _| {
                inbox.assigned = Some(queues);
                inbox.joined = true;
            }),
            Event::Revoking { consumer, queue } => state.update_inbox(consumer, |inbox, machine| {
                inbox.release(machine, self.clock.now(), consumer, |source| covers(&queue, source));
            }),
            Event::QueueLost { consumer, queue } => state.update_inbox(consumer, |inbox, _| {
                inbox.discard(|source| covers(&queue, source));
                inbox.cancel_handlers(CancelReason::QueueLost, |source, _| covers(&queue, source));
            }),
            Event::LeaseLost { consumer, queue, offset, is_skipped } => {
                state.update_inbox(consumer, |inbox, _| inbox.lose_job(&queue, offset, is_skipped));
            }
            Event::Warning { text, .. } => warn!("{text}"),
            Event::ConsumerError { consumer, error } => state.update_inbox(consumer, |inbox, _| {
                inbox.error = Some(error.clone());
                inbox.trouble = Some(error);
            }),
            Event::ConsumerRecovered { consumer } => state.update_inbox(consumer, |inbox, _| inbox.trouble = None),
            Event::Unsubscribed { consumer } => state.update_inbox(consumer, |inbox, _| {
                inbox.ended = true;
                inbox.items = VecDeque::new();
            }),
            Event::Closed => {
                // No reply can arrive now, so fail the requests that wait for one.
                state.requests.clear();
                state.conns.end_events();
                self.closed.send_replace(true);
                self.timer_changed.notify_one();
            }
            _ => {}
        }
    }
}

impl State {
    fn notify(&mut self, consumer: ConsumerId, notice: Notice) {
        self.update_inbox(consumer, |inbox, _| inbox.items.push_back(Item::Notice(notice)));
    }

    /// Changes a consumer's inbox, if the consumer still exists, and wakes the tasks that wait for it.
    fn update_inbox(&mut self, consumer: ConsumerId, update: impl FnOnce(&mut Inbox, &mut Client)) {
        if let Some(inbox) = self.inboxes.get_mut(&consumer) {
            update(inbox, &mut self.machine);
            inbox.wake();
        }
    }
}

/// Builds the response to a broker's transaction check for `message`.
fn check_response(group: &str, message: &Message, commit: Option<bool>) -> AdminRequest {
    AdminRequest::EndTransaction {
        group: group.to_owned(),
        broker: message.queue.broker.to_string(),
        offset: message.offset,
        offset_message_id: message.offset_message_id.clone(),
        message_id: message.message_id.clone(),
        commit,
        checked: true,
    }
}

async fn run_timer(shared: Arc<Shared>) {
    let closed = shared.closed.subscribe();
    while !*closed.borrow() {
        let due = shared.inspect(|state| {
            state.armed = state.machine.poll_timeout();
            state.armed
        });
        let sleep = async {
            match due {
                Some(due) => tokio::time::sleep_until(shared.clock.tokio_instant(due)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = sleep => shared.with(|state, now| state.machine.handle_timeout(now)),
            () = shared.timer_changed.notified() => {}
        }
    }
}
