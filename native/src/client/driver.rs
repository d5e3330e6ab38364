//! Moves bytes between core's client and sockets, and its events to the futures that wait for them.
//!
//! The machine is behind one mutex that is never held across an await. Whoever has given it something takes its
//! outputs and events before letting go ([`Shared::with`]), so nothing waits for another task to be scheduled. Two
//! tasks serve a connection, one each way; one more sleeps until the machine's next deadline.
//!
//! Must stay true: a future's waiter is in place before the machine can answer it; what is queued to a connection is
//! bounded by what the machine allows in flight.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use skylark_core::client::{
    AdminAnswer, AdminId, AdminRequest, Client, ClientConfig, ClientError, ConsumerId, Event, Message, MessageQueue,
    Received, SendId, SendResult,
};
use skylark_core::ids::{Caller, ConnId, LinkId};
use skylark_core::machine::{Machine, NoLease};
use skylark_core::output::Output;
use skylark_core::session::{Incoming, Session};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::encode;
use skylark_core::wire::reply::Reply;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::runtime;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};

use crate::clock::Clock;
use crate::tls::{self, Connector, Socket};

/// Frames that one write takes together.
const FRAMES: usize = 64;
/// What a read buffer grows by, and keeps while idle. Bytes.
const READ: usize = 16 << 10;

/// What became of a send, and what takes it back if it waits for its time.
pub(super) type SendOutcome = Result<(Vec<SendResult>, String), ClientError>;
/// Says how a transaction ended; `None` if that is not known yet.
pub(super) type Check = Arc<dyn Fn(&Message) -> Option<bool> + Send + Sync>;
/// Chooses the queues of a member: all queues, the client ids of all members, and its own.
pub(super) type Share = Arc<dyn Fn(&[MessageQueue], &[String], &str) -> Vec<MessageQueue> + Send + Sync>;
/// Hears of the new queues of a topic from which keys choose.
pub(super) type Moved = Arc<dyn Fn(&[MessageQueue]) + Send + Sync>;
pub(super) type AdminOutcome = Result<AdminAnswer, ClientError>;

/// The users' side: when the last clone's `Arc` goes, the client closes in the background.
#[derive(Debug)]
pub(super) struct Handle {
    pub(super) shared: Arc<Shared>,
    /// Sends that may be under way at once.
    pub(super) room: Semaphore,
}

#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    clock: Clock,
    runtime: runtime::Handle,
    connect_timeout: Duration,
    tls: Option<Connector>,
    /// The deadline that the timer sleeps for is not the first any more.
    sooner: Notify,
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
    /// Requests that wait for an answer, by their ids.
    pub(super) requests: HashMap<String, oneshot::Sender<Message>>,
    pub(super) callbacks: Callbacks,
    /// What the timer sleeps for.
    armed: Option<Instant>,
}

/// Functions of the program.
#[derive(Default)]
pub(super) struct Callbacks {
    /// By producer group.
    pub(super) checks: HashMap<Arc<str>, Check>,
    pub(super) shares: HashMap<ConsumerId, Share>,
    pub(super) moved: Option<Moved>,
}

impl fmt::Debug for Callbacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callbacks").finish_non_exhaustive()
    }
}

/// Sends of the client's own, beside those of the program.
const OWN_SENDS: usize = 1_024;

/// What a consumer has not taken yet. Its messages are bounded by the subscription's prefetch.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    pub(super) messages: VecDeque<(MessageQueue, Received)>,
    pub(super) assigned: Option<Vec<MessageQueue>>,
    pub(super) trouble: Option<ClientError>,
    pub(super) ended: bool,
    pub(super) arrived: Arc<Notify>,
}

/// A number that differs from process to process and from call to call.
pub(crate) fn seed() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

impl Handle {
    pub(super) fn start(config: ClientConfig, tls: Option<Connector>) -> Result<Self, ClientError> {
        let clock = Clock::default();
        let connect_timeout = Duration::from_millis(config.connect_timeout);
        let room = Semaphore::new(config.max_sends);
        // The client itself sends too: traces, and messages that consumers gave back.
        let max_sends = config.max_sends.saturating_add(OWN_SENDS);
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
            sooner: Notify::new(),
            closed: watch::Sender::new(false),
        });
        shared.runtime.spawn(keep_time(shared.clone()));
        Ok(Self { shared, room })
    }

    pub(super) async fn close(&self) {
        let mut closed = self.shared.closed.subscribe();
        self.shared.with(|state, now| state.machine.close(now));
        // An error would say that the sender is gone, and it is ours.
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

    /// Gives the machine something to do and carries out what follows.
    pub(super) fn with<R>(self: &Arc<Self>, turn: impl FnOnce(&mut State, Now) -> R) -> R {
        let mut state = self.lock();
        let result = turn(&mut state, self.clock.now());
        loop {
            if let Some(output) = state.machine.poll_output() {
                self.carry_out(&mut state, output);
            } else if let Some(event) = state.machine.poll_event() {
                // It may be followed by further outputs.
                self.tell(&mut state, event);
            } else {
                break;
            }
        }
        let next = state.machine.poll_timeout();
        if next.is_some_and(|next| state.armed.is_none_or(|armed| next < armed)) {
            state.armed = next;
            self.sooner.notify_one();
        }
        result
    }

    /// Looks at the state without giving the machine anything.
    pub(super) fn look<R>(&self, look: impl FnOnce(&mut State) -> R) -> R {
        look(&mut self.lock())
    }

    fn carry_out(self: &Arc<Self>, state: &mut State, output: Output<NoLease>) {
        match output {
            Output::Dial { link, address } => {
                self.runtime.spawn(dial(self.clone(), link, address));
            }
            Output::Ask { conn, frame } => send(state, conn, frame),
            Output::Reply { call, reply } => {
                let mut frame = Vec::new();
                encode::reply(&call, &reply, &mut frame);
                send(state, call.conn, frame);
            }
            // Its writer ends when it has written what is queued.
            Output::Close { conn } => drop(state.conns.remove(&conn)),
            // A client has no store.
            Output::Disk(_) | Output::Note(_) | Output::Follow { .. } | Output::Reopen(_) => {}
        }
    }

    fn tell(self: &Arc<Self>, state: &mut State, event: Event) {
        // Who does not wait any more does not want to know: results of a send are dropped with its future.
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
            Event::Check { message } => {
                let message = message.to_message();
                let group = message.properties.get("PGROUP").unwrap_or_default().to_owned();
                if let Some(check) = state.callbacks.checks.get(&*group).cloned() {
                    let shared = self.clone();
                    // It may look into a database.
                    self.runtime.spawn_blocking(move || {
                        let request = end_of(&group, &message, check(&message));
                        // If the broker does not hear of it, it asks again.
                        let _ = shared.with(|state, now| state.machine.admin(now, request));
                    });
                }
            }
            Event::Allocate { consumer, queues, members } => {
                if let Some(share) = state.callbacks.shares.get(&consumer).cloned() {
                    let share = share(&queues, &members, &state.machine.config().client_id);
                    state.machine.take(self.clock.now(), consumer, &share);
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
                if let Some(moved) = state.callbacks.moved.clone() {
                    self.runtime.spawn_blocking(move || moved(&queues));
                }
            }
            Event::Assigned { consumer, queues } => {
                if let Some(inbox) = state.inboxes.get_mut(&consumer) {
                    // What another member reads now is not handed out here any more. The queue -1 stands for all of a broker's.
                    let ours = |queue: &MessageQueue| {
                        queues.iter().any(|it| it == queue || it.id < 0 && it.broker == queue.broker)
                    };
                    inbox.messages.retain(|(queue, message)| queue.topic != message.topic || ours(queue));
                    inbox.assigned = Some(queues);
                    inbox.arrived.notify_one();
                }
            }
            Event::Trouble { consumer, error } => {
                if let Some(inbox) = state.inboxes.get_mut(&consumer) {
                    inbox.trouble = Some(error);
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
                self.sooner.notify_one();
            }
            _ => {}
        }
    }
}

/// The answer to a broker that asked whether the transaction of this message was committed.
fn end_of(group: &str, message: &Message, commit: Option<bool>) -> AdminRequest {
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
        // A connection that has just ended is reported by its reader.
        let _ = queue.send(frame);
    }
}

async fn keep_time(shared: Arc<Shared>) {
    let closed = shared.closed.subscribe();
    while !*closed.borrow() {
        let due = shared.look(|state| {
            state.armed = state.machine.poll_timeout();
            state.armed
        });
        let sleep = async {
            match due {
                Some(due) => tokio::time::sleep_until(shared.clock.when(due)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = sleep => shared.with(|state, now| state.machine.handle_timeout(now)),
            () = shared.sooner.notified() => {}
        }
    }
}

async fn dial(shared: Arc<Shared>, link: LinkId, address: String) {
    let dialled = match tokio::time::timeout(shared.connect_timeout, tls::dial(&address, shared.tls.as_ref())).await {
        Ok(Ok(connected)) => Ok(connected),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => Err("connection refused".to_owned()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no connection in {} ms", shared.connect_timeout.as_millis())),
    };
    match dialled {
        Ok((Socket::Plain(stream), caller)) => {
            let (read, write) = stream.into_split();
            serve(shared, link, caller, read, write).await;
        }
        Ok((Socket::Tls(stream), caller)) => {
            let (read, write) = tokio::io::split(stream);
            serve(shared, link, caller, read, write).await;
        }
        Err(why) => shared.with(|state, now| state.machine.handle_link_failed(now, link, &why)),
    }
}

async fn serve<R, W>(shared: Arc<Shared>, link: LinkId, caller: Caller, read: R, write: W)
where
    R: AsyncRead + Unpin + Send + 'static,
    W: AsyncWrite + Unpin,
{
    let (queue, frames) = mpsc::unbounded_channel();
    let conn = shared.look(|state| {
        state.next_conn += 1;
        let conn = ConnId(state.next_conn);
        state.conns.insert(conn, queue);
        conn
    });
    let reader = shared.runtime.spawn(read_all(shared.clone(), conn, read));
    shared.with(|state, now| state.machine.handle_linked(now, link, conn, caller));
    write_all(write, frames).await;
    // Either the reader has ended already, or nothing that comes now is wanted.
    reader.abort();
}

async fn write_all(mut socket: impl AsyncWrite + Unpin, mut frames: mpsc::UnboundedReceiver<Vec<u8>>) {
    let mut batch = Vec::with_capacity(FRAMES);
    let mut bytes = Vec::new();
    while frames.recv_many(&mut batch, FRAMES).await > 0 {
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
            // The reader finds out too, and reports it.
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
        buf.reserve(READ);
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
                    Some(Incoming::Answer(ask, answer)) => state.machine.handle_answer(now, conn, ask, &answer),
                    Some(Incoming::Request(call, request)) => {
                        // A client takes all.
                        let _ = state.machine.handle_request(now, call, request);
                    }
                    Some(Incoming::Refused(call, refusal)) => {
                        let mut frame = Vec::new();
                        encode::reply::<NoLease>(&call, &Reply::Refused(refusal), &mut frame);
                        send(state, conn, frame);
                    }
                    Some(Incoming::Copy(_)) | None => {}
                }
            }
        });
        buf.drain(..used);
        if buf.is_empty() && buf.capacity() > 16 * READ {
            buf = Vec::new();
        }
    }
    shared.with(|state, now| {
        state.conns.remove(&conn);
        state.machine.handle_closed(now, conn);
    });
}
