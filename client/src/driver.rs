//! The Tokio driver of the client: moves bytes between the core client and sockets, and routes its events to the
//! waiting futures.
//!
//! The state machine is behind one mutex that is never held across an await. Each caller drains the state machine's outputs
//! and events before it releases the lock ([`Shared::with`]), so no work waits for another task to be scheduled. Each
//! connection has a reader task and a writer task, and one more task sleeps until the state machine's next deadline.
//!
//! Invariants:
//! - A future registers its waiter before the state machine can produce its result.
//! - A connection's write queue is bounded by the state machine's in-flight limits.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use skylark_core::client::{
    AdminId, AdminRequest, AdminResponse, Client, ClientConfig, ClientError, ConsumerId, Event, Message, MessageQueue,
    Received, SendId, SendResult,
};
use skylark_core::ids::{ConnAddrs, ConnId, LinkId};
use skylark_core::machine::{Machine, NoSlice};
use skylark_core::output::Output;
use skylark_core::session::{Incoming, Session};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::encode;
use skylark_core::wire::reply::Reply;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::runtime;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};

use crate::clock::Clock;
use crate::socket::{self, Socket};
use crate::tls::Connector;

/// Maximum number of frames combined into one write.
const MAX_WRITE_FRAMES: usize = 64;
/// Number of bytes reserved in the read buffer before each read.
const READ_BYTES: usize = 16 << 10;

/// The results of a send, and the recall handle of a timer message.
pub(super) type SendOutcome = Result<(Vec<SendResult>, String), ClientError>;
/// Responds to a transaction check: `Some(true)` commits, `Some(false)` rolls back, and `None` means unknown.
pub(super) type CheckFn = Arc<dyn Fn(&Message) -> Option<bool> + Send + Sync>;
/// Returns a member's queues, given all queues, the client IDs of all members, and the member's own client ID.
pub(super) type AllocateFn = Arc<dyn Fn(&[MessageQueue], &[String], &str) -> Vec<MessageQueue> + Send + Sync>;
/// Receives a topic's new writable queues when they change, which can remap sharding keys.
pub(super) type QueuesChangedFn = Arc<dyn Fn(&[MessageQueue]) + Send + Sync>;
pub(super) type AdminOutcome = Result<AdminResponse, ClientError>;

/// The state shared by all public handles. Dropping it closes the client in the background.
#[derive(Debug)]
pub(super) struct Handle {
    pub(super) shared: Arc<Shared>,
    /// Limits the number of in-flight sends.
    pub(super) send_permits: Semaphore,
}

#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    clock: Clock,
    runtime: runtime::Handle,
    connect_timeout: Duration,
    tls: Option<Connector>,
    /// Wakes the timer task when the next deadline moves earlier.
    timer_changed: Notify,
    closed: watch::Sender<bool>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) machine: Client,
    conns: HashMap<ConnId, mpsc::UnboundedSender<Vec<u8>>>,
    next_conn: u64,
    pub(super) sends: HashMap<SendId, oneshot::Sender<SendOutcome>>,
    pub(super) admins: HashMap<AdminId, oneshot::Sender<AdminOutcome>>,
    pub(super) inboxes: HashMap<ConsumerId, Inbox>,
    /// Request messages that are waiting for a reply, by correlation ID.
    pub(super) requests: HashMap<String, oneshot::Sender<Message>>,
    pub(super) callbacks: Callbacks,
    /// The deadline that the timer task is sleeping until.
    armed: Option<Instant>,
}

/// Callbacks registered by the application.
#[derive(Default)]
pub(super) struct Callbacks {
    /// Transaction check callbacks, by producer group.
    pub(super) checks: HashMap<Arc<str>, CheckFn>,
    pub(super) allocators: HashMap<ConsumerId, AllocateFn>,
    pub(super) queues_changed: Option<QueuesChangedFn>,
}

impl fmt::Debug for Callbacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callbacks").finish_non_exhaustive()
    }
}

/// Number of extra in-flight sends, beyond `max_sends`, that the client reserves for its own messages: trace records
/// and retry copies of nacked messages.
const INTERNAL_SENDS: usize = 1_024;

/// The events that a consumer has not polled yet. The subscription's prefetch limit bounds the number of messages.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    pub(super) messages: VecDeque<(MessageQueue, Received)>,
    pub(super) assigned: Option<Vec<MessageQueue>>,
    pub(super) error: Option<ClientError>,
    pub(super) ended: bool,
    pub(super) arrived: Arc<Notify>,
}

/// Returns a random number that differs across processes and calls.
pub fn seed() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

impl Handle {
    pub(super) fn start(config: ClientConfig, tls: Option<Connector>) -> Result<Self, ClientError> {
        let clock = Clock::default();
        let connect_timeout = Duration::from_millis(config.connect_timeout);
        let send_permits = Semaphore::new(config.max_sends);
        // The semaphore limits the application's sends. The core client needs a higher limit, because it also sends
        // traces and copies of nacked messages.
        let max_sends = config.max_sends.saturating_add(INTERNAL_SENDS);
        let machine = Client::new(ClientConfig { max_sends, ..config }, seed(), clock.now())?;
        let state = State {
            machine,
            conns: HashMap::new(),
            next_conn: 0,
            sends: HashMap::new(),
            admins: HashMap::new(),
            inboxes: HashMap::new(),
            requests: HashMap::new(),
            callbacks: Callbacks::default(),
            armed: None,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            clock,
            runtime: runtime::Handle::current(),
            connect_timeout,
            tls,
            timer_changed: Notify::new(),
            closed: watch::Sender::new(false),
        });
        shared.runtime.spawn(run_timer(shared.clone()));
        Ok(Self { shared, send_permits })
    }

    pub(super) async fn close(&self) {
        let mut closed = self.shared.closed.subscribe();
        self.shared.with(|state, now| state.machine.close(now));
        // This cannot fail, because `self` owns the sender.
        let _ = closed.wait_for(|closed| *closed).await;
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

    /// Runs `f` on the locked state, then processes all outputs and events that the state machine produces.
    pub(super) fn with<R>(self: &Arc<Self>, f: impl FnOnce(&mut State, Now) -> R) -> R {
        let mut state = self.lock();
        let result = f(&mut state, self.clock.now());
        loop {
            if let Some(output) = state.machine.poll_output() {
                self.handle_output(&mut state, output);
            } else if let Some(event) = state.machine.poll_event() {
                // Handling an event may make the state machine request more I/O, so the loop polls it again.
                self.handle_event(&mut state, event);
            } else {
                break;
            }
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
    pub(super) fn inspect<R>(&self, f: impl FnOnce(&mut State) -> R) -> R {
        f(&mut self.lock())
    }

    fn handle_output(self: &Arc<Self>, state: &mut State, output: Output<NoSlice>) {
        match output {
            Output::Dial { link, address } => {
                self.runtime.spawn(dial(self.clone(), link, address));
            }
            Output::SendFrame { conn, frame } => send(state, conn, frame),
            Output::Reply { call, reply } => {
                let mut frame = Vec::new();
                encode::reply(&call, &reply, &mut frame);
                send(state, call.conn, frame);
            }
            // The writer task exits after it has flushed the queued frames.
            Output::Close { conn } => drop(state.conns.remove(&conn)),
            // A client has no store.
            Output::Store(_) | Output::Event(_) | Output::DialReplication { .. } | Output::Reopen(_) => {}
        }
    }

    fn handle_event(self: &Arc<Self>, state: &mut State, event: Event) {
        // If the application has dropped the future that waits for a result, discard that result.
        match event {
            Event::Sent { id, result, recall_handle } => {
                if let Some(waiter) = state.sends.remove(&id) {
                    let _ = waiter.send(result.map(|results| (results, recall_handle)));
                }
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
                if let Some(check) = state.callbacks.checks.get(&*group).cloned() {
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
            Event::Messages { consumer, queue, batch } => {
                if let Some(inbox) = state.inboxes.get_mut(&consumer) {
                    inbox.messages.extend(batch.into_iter().map(|message| (queue.clone(), message)));
                    inbox.arrived.notify_one();
                }
            }
            Event::Assigned { consumer: ConsumerId::KEYS, queues } => {
                if let Some(callback) = state.callbacks.queues_changed.clone() {
                    self.runtime.spawn_blocking(move || callback(&queues));
                }
            }
            Event::Assigned { consumer, queues } => {
                if let Some(inbox) = state.inboxes.get_mut(&consumer) {
                    // Drop the buffered messages of queues that now belong to another consumer. Keep messages from the
                    // retry topic, because `queues` never lists its queues. In pop mode, queue ID -1 stands for all
                    // queues of a broker.
                    let is_assigned = |queue: &MessageQueue| {
                        queues
                            .iter()
                            .any(|assigned| assigned == queue || assigned.id < 0 && assigned.broker == queue.broker)
                    };
                    inbox.messages.retain(|(queue, message)| queue.topic != message.topic || is_assigned(queue));
                    inbox.assigned = Some(queues);
                    inbox.arrived.notify_one();
                }
            }
            Event::ConsumerError { consumer, error } => {
                if let Some(inbox) = state.inboxes.get_mut(&consumer) {
                    inbox.error = Some(error);
                    inbox.arrived.notify_one();
                }
            }
            Event::Unsubscribed { consumer } => {
                if let Some(inbox) = state.inboxes.get_mut(&consumer) {
                    inbox.ended = true;
                    inbox.messages.clear();
                    inbox.arrived.notify_one();
                }
            }
            Event::Closed => {
                self.closed.send_replace(true);
                self.timer_changed.notify_one();
            }
            _ => {}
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

fn send(state: &State, conn: ConnId, frame: Vec<u8>) {
    if let Some(queue) = state.conns.get(&conn).filter(|_| !frame.is_empty()) {
        // This fails only if the connection has just closed. The connection's reader task reports the close.
        let _ = queue.send(frame);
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

async fn dial(shared: Arc<Shared>, link: LinkId, address: String) {
    let dialed = match tokio::time::timeout(shared.connect_timeout, socket::dial(&address, shared.tls.as_ref())).await {
        Ok(Ok(connected)) => Ok(connected),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => Err("connection refused".to_owned()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("timed out after {} ms", shared.connect_timeout.as_millis())),
    };
    match dialed {
        Ok((Socket::Plain(stream), addrs)) => {
            let (read, write) = stream.into_split();
            serve(shared, link, addrs, read, write).await;
        }
        Ok((Socket::Tls(stream), addrs)) => {
            let (read, write) = tokio::io::split(stream);
            serve(shared, link, addrs, read, write).await;
        }
        Err(reason) => shared.with(|state, now| state.machine.handle_link_failed(now, link, &reason)),
    }
}

async fn serve<R, W>(shared: Arc<Shared>, link: LinkId, addrs: ConnAddrs, read: R, write: W)
where
    R: AsyncRead + Unpin + Send + 'static,
    W: AsyncWrite + Unpin,
{
    let (queue, frames) = mpsc::unbounded_channel();
    let conn = shared.inspect(|state| {
        state.next_conn += 1;
        let conn = ConnId(state.next_conn);
        state.conns.insert(conn, queue);
        conn
    });
    let reader = shared.runtime.spawn(read_all(shared.clone(), conn, read));
    shared.with(|state, now| state.machine.handle_linked(now, link, conn, addrs));
    write_all(write, frames).await;
    // The connection is closed, so stop the reader task if it is still running.
    reader.abort();
}

async fn write_all(mut socket: impl AsyncWrite + Unpin, mut frames: mpsc::UnboundedReceiver<Vec<u8>>) {
    let mut batch = Vec::with_capacity(MAX_WRITE_FRAMES);
    let mut bytes = Vec::new();
    while frames.recv_many(&mut batch, MAX_WRITE_FRAMES).await > 0 {
        let written = if let [frame] = &batch[..] {
            socket.write_all(frame).await
        } else {
            bytes.clear();
            for frame in &batch {
                bytes.extend_from_slice(frame);
            }
            socket.write_all(&bytes).await
        };
        batch.clear();
        if written.and(socket.flush().await).is_err() {
            // Discard the remaining frames. The reader task also sees the failure and reports the connection as closed.
            while frames.recv().await.is_some() {}
            return;
        }
    }
    let _ = socket.shutdown().await;
}

async fn read_all(shared: Arc<Shared>, conn: ConnId, mut socket: impl AsyncRead + Unpin) {
    let mut session = Session::new(conn);
    let mut buf = Vec::new();
    loop {
        buf.reserve(READ_BYTES);
        match socket.read_buf(&mut buf).await {
            Ok(1..) => {}
            Ok(0) | Err(_) => break,
        }
        let Ok(used) = session.split(&mut buf) else { break };
        if used == 0 {
            continue;
        }
        shared.with(|state, now| {
            for at in 0..session.len() {
                match session.get(at, &buf) {
                    Some(Incoming::Response(request_id, response)) => {
                        state.machine.handle_response(now, conn, request_id, &response);
                    }
                    Some(Incoming::Request(call, request)) => {
                        // A client never applies backpressure, so the result can be ignored.
                        let _ = state.machine.handle_request(now, call, request);
                    }
                    Some(Incoming::Refused(call, refusal)) => {
                        let mut frame = Vec::new();
                        encode::reply::<NoSlice>(&call, &Reply::Refused(refusal), &mut frame);
                        send(state, conn, frame);
                    }
                    Some(Incoming::Replication(_)) | None => {}
                }
            }
        });
        buf.drain(..used);
        if buf.is_empty() && buf.capacity() > 16 * READ_BYTES {
            buf = Vec::new();
        }
    }
    shared.with(|state, now| {
        state.conns.remove(&conn);
        state.machine.handle_closed(now, conn);
    });
}
