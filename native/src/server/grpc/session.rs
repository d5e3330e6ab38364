//! A gRPC client's session, which the broker sees as one connection.
//!
//! A session belongs to a client id, a principal and a source address, and not to a TCP connection, because proxies close,
//! pool and recycle those. It ends after NotifyClientTermination, when the broker closes it, or when it has had no running
//! call for some time: [`SESSION_GRACE`] if its connections or its last long call have ended abruptly, and otherwise
//! [`IDLE_TIMEOUT`].

use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::channel::mpsc;
use http::HeaderMap;
use skylark_core::auth::Principal;
use skylark_core::ids::ConnAddrs;
use skylark_grpc::{ClientState, Code, Metadata, Status, telemetry};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::host::CallHost;
use super::limits::{IN_TRANSIT, MAX_SESSIONS, SESSION_BYTES, SESSION_GRACE};
use super::peer::{Account, GrpcCharge, GrpcPeer, lock};
use super::{FileBroker, GrpcBroker};
use crate::server::conn::IDLE_TIMEOUT;
use crate::server::session;

/// A client id and a source address.
type SessionKey = (String, IpAddr);

/// The open sessions of a broker.
#[derive(Default)]
pub(super) struct Sessions(Mutex<HashMap<SessionKey, Vec<Arc<GrpcSession>>>>);

impl Sessions {
    pub(super) fn close_all(&self) {
        let all = std::mem::take(&mut *lock(&self.0));
        all.into_values().flatten().for_each(|session| session.link.close());
    }
}

/// The sessions that one connection has used.
#[derive(Default)]
pub(super) struct Attachments(Mutex<Vec<Attachment>>);

struct Attachment {
    session: Arc<GrpcSession>,
    /// The start of the session's latest call on this connection.
    last_call: Instant,
}

impl Attachments {
    /// Starts a call in the client's session, which is opened if necessary.
    pub(super) fn enter(
        &self,
        broker: &Arc<GrpcBroker>,
        peer: &GrpcPeer,
        addrs: ConnAddrs,
        metadata: &Metadata,
        principal: Principal,
    ) -> Result<ActiveCall, Status> {
        let mut attached = lock(&self.0);
        let now = Instant::now();
        for Attachment { session, last_call } in attached.iter_mut() {
            if session.key.0 == metadata.client_id
                && session.key.1 == addrs.peer.ip()
                && let Some(call) = session.start_call(&principal, now)
            {
                *last_call = now;
                return Ok(call);
            }
        }
        attached.retain(|attachment| !attachment.session.link.is_closed());
        let charge = peer.charge(Account::Requests, SESSION_BYTES).filter(|_| attached.len() < MAX_SESSIONS);
        let charge = charge.ok_or_else(|| {
            let message = format!(
                "the connection has reached its limit of {MAX_SESSIONS} clients, or its memory limit; shut down unused clients"
            );
            Status::new(Code::TooManyRequests, message)
        })?;
        let key = (metadata.client_id.clone(), addrs.peer.ip());
        let mut open = lock(&broker.sessions.0);
        let sessions = open.entry(key.clone()).or_default();
        let call = sessions.iter().find_map(|session| session.start_call(&principal, now)).unwrap_or_else(|| {
            let (sender, frames) = mpsc::unbounded();
            let state = Activity {
                last_call: now,
                active_at: now,
                calls: 1,
                connections: 0,
                streams: Vec::new(),
                ending: None,
            };
            let session = Arc::new(GrpcSession {
                link: session::Session::open(&broker.engine, addrs, &principal, Some(sender)),
                broker: Arc::clone(broker),
                principal,
                key,
                client: Mutex::default(),
                state: Mutex::new(state),
                may_end: Notify::new(),
                _charge: charge,
            });
            sessions.push(Arc::clone(&session));
            tokio::spawn(Arc::clone(&session).run(frames));
            ActiveCall { session, started_at: now }
        });
        lock(&call.state).connections += 1;
        attached.push(Attachment { session: Arc::clone(&call.session), last_call: now });
        Ok(call)
    }

    /// Forgets the sessions that have closed, or all of them.
    pub(super) fn release(&self, all: bool) {
        lock(&self.0).retain(|attachment| !all && !attachment.session.link.is_closed());
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        let mut state = lock(&self.session.state);
        state.connections -= 1;
        state.active_at = Instant::now();
        self.session.may_end.notify_one();
    }
}

pub(super) struct GrpcSession {
    pub(super) link: session::Session<FileBroker>,
    pub(super) broker: Arc<GrpcBroker>,
    pub(super) principal: Principal,
    pub(super) key: SessionKey,
    pub(super) client: Mutex<ClientState>,
    state: Mutex<Activity>,
    may_end: Notify,
    /// The session's memory, which the connection that opened it reserves until it ends.
    _charge: GrpcCharge,
}

struct Activity {
    /// The start of the latest call, and the latest end of a call or a connection.
    last_call: Instant,
    active_at: Instant,
    calls: usize,
    connections: usize,
    /// The Telemetry streams, oldest first.
    streams: Vec<mpsc::UnboundedSender<Bytes>>,
    ending: Option<Ending>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// A long call has ended abruptly, and no call has started since.
    Interrupted,
    /// The client has announced its termination.
    Terminating,
    Ended,
}

impl Activity {
    /// Returns the time at which the session ends unless a call starts.
    fn deadline(&self) -> Instant {
        match self.ending {
            _ if self.calls > 0 => Instant::now() + IDLE_TIMEOUT,
            None if self.connections > 0 => self.active_at + IDLE_TIMEOUT,
            None | Some(Ending::Interrupted) => self.active_at + SESSION_GRACE,
            Some(Ending::Terminating | Ending::Ended) => self.active_at,
        }
    }
}

impl GrpcSession {
    fn start_call(self: &Arc<Self>, principal: &Principal, now: Instant) -> Option<ActiveCall> {
        let mut state = lock(&self.state);
        if self.principal != *principal || state.ending == Some(Ending::Ended) || self.link.is_closed() {
            return None;
        }
        state.calls += 1;
        state.last_call = now;
        state.ending.take_if(|ending| *ending == Ending::Interrupted);
        Some(ActiveCall { session: Arc::clone(self), started_at: now })
    }

    /// Sets whether the session closes when its last call ends.
    pub(super) fn set_terminating(&self, is_terminating: bool) {
        lock(&self.state).ending = is_terminating.then_some(Ending::Terminating);
    }

    /// Adds a Telemetry stream, which gets the broker's requests from now on.
    pub(super) fn add_stream(&self) -> mpsc::UnboundedReceiver<Bytes> {
        let (sender, commands) = mpsc::unbounded();
        lock(&self.state).streams.push(sender);
        commands
    }

    /// Removes a Telemetry stream, and returns whether it was the last one.
    pub(super) fn remove_stream(&self, commands: mpsc::UnboundedReceiver<Bytes>) -> bool {
        drop(commands);
        let mut state = lock(&self.state);
        state.streams.retain(|stream| !stream.is_closed());
        state.streams.is_empty()
    }

    /// Passes the broker's requests to the newest Telemetry stream until the session ends.
    async fn run(self: Arc<Self>, mut frames: mpsc::UnboundedReceiver<Vec<u8>>) {
        let no_headers = HeaderMap::new();
        let metadata = Metadata { client_id: self.key.0.clone(), ..Metadata::default() };
        loop {
            let deadline = {
                let mut state = lock(&self.state);
                if state.deadline() <= Instant::now() {
                    state.ending = Some(Ending::Ended);
                    break;
                }
                state.deadline()
            };
            let frame = tokio::select! {
                frame = frames.next() => frame,
                () = self.may_end.notified() => continue,
                () = sleep_until(deadline) => continue,
            };
            let Some(frame) = frame else { break };
            if let Some(command) =
                telemetry::on_broker_request(&CallHost::new(None, &self, &no_headers, &metadata), frame)
                && let Some(stream) = lock(&self.state).streams.last()
            {
                drop(stream.unbounded_send(command));
            }
        }
        self.link.close();
        let mut open = lock(&self.broker.sessions.0);
        let sessions = open.entry(self.key.clone()).or_default();
        sessions.retain(|session| !Arc::ptr_eq(session, &self));
        if sessions.is_empty() {
            open.remove(&self.key);
        }
    }
}

/// Keeps a session open while a call runs.
pub(super) struct ActiveCall {
    session: Arc<GrpcSession>,
    started_at: Instant,
}

impl ActiveCall {
    /// Handles the abrupt end of a long poll, or the end of a Telemetry stream. If the client's link has broken, the
    /// responses around its last call may not have arrived, so the broker must not renew their messages for hours.
    pub(super) fn on_interrupted(&self, peer: &GrpcPeer, is_telemetry: bool) {
        let attached = lock(&peer.sessions.0);
        let on_connection = attached.iter().find(|it| Arc::ptr_eq(&it.session, &self.session)).map(|it| it.last_call);
        drop(attached);
        let mut state = lock(&self.state);
        state.ending.get_or_insert(Ending::Interrupted);
        let last_call = match on_connection.filter(|at| *at > self.started_at) {
            Some(at) => at,
            // A proxy gives each call its own connection, and ends a quiet stream while the other calls continue.
            None if is_telemetry && state.calls > 1 => return,
            None => state.last_call,
        };
        drop(state);
        let max_age_ms = (last_call.elapsed() + IN_TRANSIT).as_millis() as u64;
        self.link.engine.with_machine(|broker, now| broker.distrust_deliveries(now, self.link.conn, max_age_ms));
    }
}

impl Deref for ActiveCall {
    type Target = GrpcSession;

    fn deref(&self) -> &GrpcSession {
        &self.session
    }
}

impl Drop for ActiveCall {
    fn drop(&mut self) {
        let mut state = lock(&self.state);
        state.calls -= 1;
        state.active_at = Instant::now();
        match state.ending.filter(|_| state.calls == 0) {
            Some(Ending::Terminating) => {
                state.ending = Some(Ending::Ended);
                drop(state);
                self.link.close();
            }
            Some(_) => self.may_end.notify_one(),
            None => {}
        }
    }
}
