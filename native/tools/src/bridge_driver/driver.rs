//! The Tokio driver of the bridge. As in the client's driver, whose socket loops it shares, the task that has an input
//! locks the state machine and drains its outputs.
//!
//! Invariants:
//! - The lock is never held across an await.
//! - A connection's write queue is bounded by the bridge's window, and is freed soon after the connection is closed.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use skylark_admin::operator::stamp_brokers;
use skylark_bridge::{Bridge, BridgeConfig, BridgeEvent, ConfigError, LaneSummary, Side};
use skylark_client::TokenProvider;
use skylark_client::internal::clock::Clock;
use skylark_client::internal::seed;
use skylark_client::internal::socket::Socket;
use skylark_client::internal::stream::{deliver, read_all, write_all};
use skylark_client::internal::token::fetch_token;
use skylark_core::ids::{ConnId, LinkId};
use skylark_core::machine::{Machine as _, NoSlice};
use skylark_core::ordered::OrdMap;
use skylark_core::output::Output;
use skylark_core::session::Session;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::bridge::BridgeStatus;
use skylark_core::wire::encode;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tracing::warn;

use super::dial::{Dialed, Dialer};
use super::status_log::StatusLog;
use crate::net::CLOSE_TIMEOUT;
use crate::net::ws::{self, WebSocket};

/// Maximum size of a WebSocket message, which is the limit of brokers in JavaScript hosts. Messages are not smaller than
/// necessary, because a server reports the progress of an upload only within one message.
const MAX_WEBSOCKET_MESSAGE_BYTES: usize = 1 << 20;
/// Interval between checks for progress to log.
const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between two reads of the status, for the log or to detect that the bridge has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The means to reach one cluster.
pub struct Access {
    pub dialer: Dialer,
    pub tokens: Option<TokenProvider>,
}

/// A handle to a running bridge.
#[derive(Clone)]
pub struct RunningBridge(Arc<Shared>);

struct Shared {
    state: Mutex<DriverState>,
    clock: Clock,
    local: Access,
    remote: Access,
    /// Wakes the timer task when the next deadline moves earlier.
    timer_changed: Notify,
    status_changed: Notify,
    closed: watch::Sender<bool>,
}

struct DriverState {
    machine: Bridge,
    conns: OrdMap<ConnId, Outgoing>,
    last_conn: u64,
    /// The deadline that the timer task is sleeping until.
    armed: Option<Instant>,
    /// The last logged reason for which a server closed a WebSocket.
    close_reason: String,
}

/// The sending half of a connection. Dropping it closes the connection.
struct Outgoing {
    queue: mpsc::UnboundedSender<Vec<u8>>,
    is_websocket: bool,
    _open: oneshot::Sender<()>,
}

impl RunningBridge {
    /// Starts a bridge, without waiting for either cluster. Must be called inside a Tokio runtime.
    pub fn start(config: BridgeConfig, local: Access, remote: Access) -> Result<Self, ConfigError> {
        let clock = Clock::default();
        let machine = Bridge::new(config, seed(), clock.now())?;
        let state =
            DriverState { machine, conns: OrdMap::new(), last_conn: 0, armed: None, close_reason: String::new() };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            clock,
            local,
            remote,
            timer_changed: Notify::new(),
            status_changed: Notify::new(),
            closed: watch::Sender::new(false),
        });
        shared.with(|_, _| ());
        let tasks = Arc::clone(&shared);
        tokio::spawn(async move {
            tokio::select! {
                () = tasks.run_timer() => {}
                () = tasks.log_status() => {}
                () = tasks.closed() => {}
            }
        });
        Ok(Self(shared))
    }

    pub fn status(&self) -> BridgeStatus {
        self.0.status()
    }

    pub fn lanes(&self) -> Vec<LaneSummary> {
        self.0.lock().machine.lanes()
    }

    /// Returns the number of open connections to both clusters.
    pub fn connections(&self) -> usize {
        self.0.lock().conns.len()
    }

    /// Waits until the destinations have every message of the sources.
    pub async fn caught_up(&self) {
        while !self.0.lock().machine.is_caught_up() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns each local topic that receives a whole remote topic, with the brokers that it replaces after a drain.
    pub fn brokers_to_replace(&self) -> Vec<(String, Vec<(String, u64)>)> {
        let state = self.0.lock();
        let now = self.0.clock.now().wall;
        let mappings = state.machine.config().inbound.iter().filter(|mapping| mapping.source.lite.is_none());
        let topics = mappings.map(|mapping| {
            let (brokers, replaced) = state.machine.remote_brokers(&mapping.source.topic);
            (mapping.destination.topic.clone(), stamp_brokers(replaced.to_vec(), brokers, now))
        });
        topics.collect()
    }

    /// Returns the sorted names of the brokers that the bridge reads from.
    pub fn source_brokers(&self) -> Vec<String> {
        let state = self.0.lock();
        let names: std::collections::BTreeSet<&str> = state.machine.source_brokers().collect();
        names.into_iter().map(String::from).collect()
    }

    /// Commits the bridge's progress and closes its connections. The state machine limits the time that this takes.
    pub async fn stop(&self) {
        self.0.with(|state, now| state.machine.handle_stop(now));
        self.0.closed().await;
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, DriverState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn status(&self) -> BridgeStatus {
        self.lock().machine.status(self.clock.now())
    }

    fn access(&self, side: Side) -> &Access {
        if side == Side::Local { &self.local } else { &self.remote }
    }

    async fn closed(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.closed.subscribe().wait_for(|closed| *closed).await;
    }

    /// Runs `input` on the locked state, then processes all outputs and events that the state machine produces.
    fn with<R>(self: &Arc<Self>, input: impl FnOnce(&mut DriverState, Now) -> R) -> R {
        let mut state = self.lock();
        let result = input(&mut state, self.clock.now());
        while let Some(output) = state.machine.poll_output() {
            self.handle_output(&mut state, output);
        }
        while let Some(event) = state.machine.poll_event() {
            self.handle_event(event);
        }
        let next = state.machine.poll_timeout();
        if next.is_some_and(|next| state.armed.is_none_or(|armed| next < armed)) {
            state.armed = next;
            self.timer_changed.notify_one();
        }
        result
    }

    fn handle_output(self: &Arc<Self>, state: &mut DriverState, output: Output<NoSlice>) {
        match output {
            Output::Dial { link, address } => drop(tokio::spawn(Arc::clone(self).dial(link, address))),
            Output::SendFrame { conn, frame } => state.send(conn, frame),
            Output::Reply { call, reply } => {
                let mut frame = Vec::new();
                encode::reply(&call, &reply, &mut frame);
                state.send(call.conn, frame);
            }
            Output::Close { conn } => drop(state.conns.remove(&conn)),
            // A bridge has no store.
            Output::Store(_) | Output::Event(_) | Output::DialReplication { .. } | Output::Reopen(_) => {}
        }
    }

    fn handle_event(self: &Arc<Self>, event: BridgeEvent) {
        match event {
            BridgeEvent::TokenNeeded(side) => drop(tokio::spawn(Arc::clone(self).provide_token(side))),
            BridgeEvent::StatusChanged => self.status_changed.notify_one(),
            BridgeEvent::Closed => drop(self.closed.send_replace(true)),
            event => warn!("{event}"),
        }
    }

    async fn provide_token(self: Arc<Self>, side: Side) {
        let Some(tokens) = &self.access(side).tokens else { return };
        let Some(token) = fetch_token(tokens).await else { return };
        self.with(|state, now| state.machine.provide_token(now, side, token.as_deref().map_err(String::as_str)));
    }

    async fn dial(self: Arc<Self>, link: LinkId, address: String) {
        let Some((side, address)) = Side::split(&address) else { return };
        let Dialed { socket, addrs, websocket } = match self.access(side).dialer.dial(address).await {
            Ok(dialed) => dialed,
            Err(reason) => return self.with(|state, now| state.machine.handle_link_failed(now, link, &reason)),
        };
        let (queue, frames) = mpsc::unbounded_channel();
        let (open, closed) = oneshot::channel();
        let conn = self.with(|state, now| {
            state.last_conn += 1;
            let conn = ConnId(state.last_conn);
            state.conns.insert(conn, Outgoing { queue, is_websocket: websocket.is_some(), _open: open });
            state.machine.handle_linked(now, link, conn, addrs);
            conn
        });
        match socket {
            Socket::Plain(stream) => self.serve(conn, stream.into_split(), websocket, frames, closed).await,
            Socket::Tls(stream) => self.serve(conn, tokio::io::split(stream), websocket, frames, closed).await,
        }
    }

    /// Moves bytes until either end closes the connection.
    async fn serve(
        self: &Arc<Self>,
        conn: ConnId,
        (read, write): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
        websocket: Option<WebSocket>,
        frames: mpsc::UnboundedReceiver<Vec<u8>>,
        closed: oneshot::Receiver<()>,
    ) {
        let on_drain = || self.with(|state, now| state.machine.handle_transfer(now, conn));
        let mut writing = pin!(write_all(write, frames, on_drain, || false, || (), |_| ()));
        tokio::select! {
            () = &mut writing => return,
            _ = closed => {}
            () = self.read(conn, read, websocket) => self.with(|state, now| {
                if state.conns.remove(&conn).is_some() {
                    state.machine.handle_closed(now, conn);
                }
            }),
        }
        // On a slow link, the rest of an abandoned upload would compete with its retry.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, writing).await;
    }

    async fn read(self: &Arc<Self>, conn: ConnId, socket: impl AsyncRead + Unpin, mut websocket: Option<WebSocket>) {
        let decode = |bytes: &mut [u8]| {
            let Some(websocket) = &mut websocket else { return Some(bytes.len()) };
            let len = websocket.decode(bytes);
            let pongs = websocket.take_control_frames();
            if !pongs.is_empty()
                && let Some(outgoing) = self.lock().conns.get(&conn)
            {
                let _ = outgoing.queue.send(pongs);
            }
            // Deliver the responses that precede a close frame. The next read finds the end of the stream.
            (len > 0 || websocket.close_code().is_none()).then_some(len)
        };
        let on_read = |session: &Session, input: &[u8], _: &mut Vec<_>| {
            self.with(|state, now| {
                let refusals = deliver(&mut state.machine, now, conn, session, input);
                state.send(conn, refusals);
            });
        };
        read_all(conn, socket, decode, on_read).await;
        let Some(reason) = websocket.as_ref().map(WebSocket::close_reason).filter(|text| !text.is_empty()) else {
            return;
        };
        if std::mem::replace(&mut self.lock().close_reason, reason.to_string()) != reason {
            warn!(why = %reason, "the remote cluster closed a WebSocket of the bridge");
        }
    }

    async fn run_timer(self: &Arc<Self>) {
        loop {
            let due = {
                let mut state = self.lock();
                state.armed = state.machine.poll_timeout();
                state.armed
            };
            tokio::select! {
                () = tokio::time::sleep_until(self.clock.tokio_instant(due.unwrap_or(Instant(u64::MAX)))) => {
                    self.with(|state, now| state.machine.handle_timeout(now));
                }
                () = self.timer_changed.notified() => {}
            }
        }
    }

    async fn log_status(&self) {
        let mut log = StatusLog::default();
        loop {
            log.update(self.clock.now().mono, &self.status());
            // A busy topic changes its state with every message, so do not build a status for each change.
            tokio::time::sleep(POLL_INTERVAL).await;
            let _ = tokio::time::timeout(LOG_INTERVAL, self.status_changed.notified()).await;
        }
    }
}

impl DriverState {
    fn send(&self, conn: ConnId, frame: Vec<u8>) {
        let Some(Outgoing { queue, is_websocket, .. }) = self.conns.get(&conn).filter(|_| !frame.is_empty()) else {
            return;
        };
        // Sending fails only if the connection has just closed, which its task reports.
        if *is_websocket {
            frame.chunks(MAX_WEBSOCKET_MESSAGE_BYTES).for_each(|chunk| drop(queue.send(ws::client_message(chunk))));
        } else {
            let _ = queue.send(frame);
        }
    }
}
