//! The client's connections, one per address, and their in-flight requests.
//!
//! A connection is dialed on the first request to its address, and redialed on the first request after it closes.
//!
//! Invariants:
//! - Every request completes exactly once, with either a response or a [`FailedRequest`].
//! - Requests that wait for a connection are sent in the order in which they were made.
//! - A response is accepted only on the connection that carried its request.

mod authenticate;
#[cfg(feature = "raw-requests")]
mod raw;
mod spare_buffers;
mod tunnel;

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use skylark_core::ids::{ConnId, LinkId, RequestId};
use skylark_core::machine::NoSlice;
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::encode;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{ProducerRequest, Request};
use skylark_core::wire::sign::{self, Credentials};

use super::error::{ClientError, ErrorKind};
use super::timers::{Timer, Timers};
use super::transfer::{Expiry, Progress, RequestTimeout};
use super::{ClientConfig, Purpose};
use crate::vec_map::{DequeMap, VecMap};
pub(super) use spare_buffers::SpareBuffers;

/// Initial backoff after a failed dial, in ms. It doubles with each consecutive failure.
const BACKOFF_MS: u64 = 500;
/// Maximum backoff, in ms.
const BACKOFF_MAX_MS: u64 = 5_000;

/// Whether a request respects the backoff that follows a failed dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// A caller is waiting, so dial immediately, even during the backoff.
    Now,
    /// A background request, which is retried automatically. During the reconnect backoff, it fails immediately instead
    /// of dialing.
    Background,
}

/// A request that ended without a response.
#[derive(Debug)]
pub(super) struct FailedRequest {
    pub(super) purpose: Purpose,
    pub(super) error: ClientError,
    /// Whether the request was handed to a connection, in which case the server may have executed it.
    pub(super) was_sent: bool,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Down,
    /// The connection is being dialed, or has not authenticated yet.
    Dialing,
    Up(ConnId),
}

#[derive(Debug, Default)]
struct Link {
    state: State,
    /// Requests that wait for the connection to open, in order.
    waiting: VecDeque<(RequestId, Vec<u8>)>,
    /// Number of consecutive failed dials.
    failures: u32,
    /// The end of the reconnect backoff. Until then, background requests fail instead of opening a connection.
    backoff_until: Instant,
    last_error: Option<ClientError>,
}

#[derive(Debug)]
struct Conn {
    address: Arc<str>,
    progress: Progress,
    /// The version of the last token that was presented on this connection, or 0.
    token_version: u32,
    /// Whether the response to that token is outstanding.
    is_authenticating: bool,
    /// Whether the broker takes combined requests. It is `None` before the client asks, and `false` while it waits.
    combines: Option<bool>,
}

#[derive(Debug)]
struct InFlightRequest {
    address: Arc<str>,
    conn: Option<ConnId>,
    timeout: RequestTimeout,
    oneway: bool,
    purpose: Purpose,
}

#[derive(Debug, Default)]
pub(super) struct Connections {
    by_address: VecMap<Arc<str>, Link>,
    dials: VecMap<LinkId, Arc<str>>,
    conns: VecMap<ConnId, Conn>,
    /// The in-flight requests. They are boxed because the map shifts entries when a response arrives out of order.
    requests: DequeMap<RequestId, Box<InFlightRequest>>,
    next_request: i32,
    next_link: u32,
    connect_timeout: u64,
    request_timeout: u64,
    /// The configured NameServer addresses. Every other address comes from a broker's registration.
    namesrvs: Vec<String>,
    /// The NameServer address that is a front door, and the dials that go through it, each with its connection once open.
    front_door: Option<Arc<str>>,
    tunnels: Vec<(LinkId, Option<ConnId>)>,
    /// The credentials that sign requests, if any.
    credentials: Option<Credentials>,
    /// Whether send requests use binary headers.
    binary: bool,
    pub(super) spare_buffers: SpareBuffers,
    /// Why the client has no valid token, while it waits to call the provider again. No connection is dialed meanwhile.
    pub(super) token_error: Option<ClientError>,
    /// Whether new connections are waiting for the token provider.
    pub(super) awaits_token: bool,
    pub(super) outputs: VecDeque<Output<NoSlice>>,
    pub(super) failures: VecDeque<FailedRequest>,
    /// One-way requests that have been handed to their connection.
    pub(super) oneway_sent: VecDeque<Purpose>,
    /// Whether the client has sent a raw request.
    #[cfg(feature = "raw-requests")]
    is_raw: bool,
    /// The tags and errors of failed raw requests.
    #[cfg(feature = "raw-requests")]
    pub(super) raw_failures: VecDeque<(u64, ClientError)>,
}

impl Connections {
    pub(super) fn new(config: &ClientConfig) -> Self {
        let credentials = config.credentials.clone();
        let binary = config.binary_headers && credentials.is_none();
        let connect_timeout = config.connect_timeout;
        let request_timeout = config.request_timeout;
        let namesrvs = config.namesrvs.clone();
        Self { connect_timeout, request_timeout, namesrvs, credentials, binary, ..Self::default() }
    }

    /// Sends a request, or queues it until the connection opens.
    #[expect(clippy::too_many_arguments, reason = "all kinds of request share this entry point")]
    pub(super) fn send_request(
        &mut self,
        now: Instant,
        timers: &mut Timers,
        address: &str,
        request: &Request<'_>,
        oneway: bool,
        timeout_ms: u64,
        urgency: Urgency,
        purpose: Purpose,
    ) -> RequestId {
        self.submit(now, timers, address, Some(request), oneway, timeout_ms, urgency, purpose)
    }

    /// Like [`Self::send_request`]. A one-way call without a request only waits until the connection is ready.
    #[expect(clippy::too_many_arguments, reason = "all kinds of request share this entry point")]
    pub(super) fn submit(
        &mut self,
        now: Instant,
        timers: &mut Timers,
        address: &str,
        request: Option<&Request<'_>>,
        oneway: bool,
        timeout_ms: u64,
        urgency: Urgency,
        purpose: Purpose,
    ) -> RequestId {
        self.next_request = self.next_request % i32::MAX + 1;
        let id = RequestId(self.next_request);
        let address = match self.dial(now, timers, address, urgency) {
            Ok(address) => address,
            Err(error) => {
                self.failures.push_back(FailedRequest { purpose, error, was_sent: false });
                return id;
            }
        };
        let mut frame = Vec::new();
        match request {
            Some(request @ (Request::Send(_) | Request::Producer(ProducerRequest::Combined { .. }))) if self.binary => {
                frame = self.spare_buffers.take();
                encode::binary_request(request, id, oneway, &mut frame);
            }
            Some(request) => frame = sign::request(request, id, oneway, self.credentials.as_ref()),
            None => {}
        }
        self.enqueue(now, timers, address, (id, frame), oneway, timeout_ms, purpose);
        id
    }

    /// Sends an encoded request to an address that has been dialed, or queues it until the connection opens.
    #[expect(clippy::too_many_arguments, reason = "all kinds of request share this entry point")]
    #[inline]
    fn enqueue(
        &mut self,
        now: Instant,
        timers: &mut Timers,
        address: Arc<str>,
        (id, frame): (RequestId, Vec<u8>),
        oneway: bool,
        timeout_ms: u64,
        purpose: Purpose,
    ) {
        let Some(link) = self.by_address.get_mut(&address) else { return };
        let mut timeout = RequestTimeout::new(now, timeout_ms);
        let conn = match link.state {
            State::Up(conn) => {
                if let Some(conn) = self.conns.get_mut(&conn) {
                    conn.progress.on_request(frame.len(), &mut timeout);
                }
                if !frame.is_empty() {
                    self.outputs.push_back(Output::SendFrame { conn, frame });
                }
                Some(conn)
            }
            State::Down | State::Dialing => {
                link.waiting.push_back((id, frame));
                None
            }
        };
        if oneway && conn.is_some() {
            self.oneway_sent.push_back(purpose);
            return;
        }
        timers.set_sooner(timeout.deadline, Timer::Requests);
        let pending = InFlightRequest { address, conn, timeout, oneway, purpose };
        self.requests.insert(id, Box::new(pending));
    }

    /// Dials an address, unless it is connected, being dialed, or in backoff.
    pub(super) fn open(&mut self, now: Instant, timers: &mut Timers, address: &str) {
        // `dial` fails only during the backoff. No request is waiting, so the error can be ignored.
        let _in_backoff = self.dial(now, timers, address, Urgency::Background);
    }

    fn dial(
        &mut self,
        now: Instant,
        timers: &mut Timers,
        address: &str,
        urgency: Urgency,
    ) -> Result<Arc<str>, ClientError> {
        let (address, link) = self.by_address.get_or_insert_entry(address, || (Arc::from(address), Link::default()));
        let address = address.clone();
        if !matches!(link.state, State::Down) {
            return Ok(address);
        }
        // An urgent request ignores the backoff, unless the server has refused the token.
        let is_blocking = |error: &&ClientError| urgency == Urgency::Background || error.kind == ErrorKind::Token;
        let backoff_error = link.last_error.as_ref().filter(|_| now < link.backoff_until).filter(is_blocking);
        if let Some(error) = self.token_error.as_ref().or(backoff_error) {
            return Err(error.clone());
        }
        self.next_link += 1;
        let dial = LinkId(self.next_link);
        link.state = State::Dialing;
        self.dials.insert(dial, address.clone());
        timers.set(now.plus_ms(self.connect_timeout), Timer::Dial(dial));
        let front_door = self.front_door.as_ref().filter(|_| self.namesrvs.iter().all(|namesrv| **namesrv != *address));
        if front_door.is_some() {
            self.tunnels.push((dial, None));
        }
        self.outputs.push_back(Output::Dial { link: dial, address: front_door.unwrap_or(&address).to_string() });
        Ok(address)
    }

    /// Returns `true` if the address is connected.
    pub(super) fn is_up(&self, address: &str) -> bool {
        self.by_address.get(address).is_some_and(|link| matches!(link.state, State::Up(_)))
    }

    /// Returns the connection to an address, if it takes combined requests.
    pub(super) fn combining(&self, address: &str) -> Option<ConnId> {
        let State::Up(conn) = self.by_address.get(address)?.state else { return None };
        (self.conns.get(&conn)?.combines == Some(true)).then_some(conn)
    }

    /// Returns the address of a connection on which the client has not yet tried a combined request.
    pub(super) fn start_probe(&mut self, conn: ConnId) -> Option<Arc<str>> {
        let conn = self.conns.get_mut(&conn).filter(|conn| conn.combines.is_none())?;
        conn.combines = Some(false);
        Some(conn.address.clone())
    }

    pub(super) fn finish_probe(&mut self, conn: ConnId, combines: bool) {
        if let Some(conn) = self.conns.get_mut(&conn) {
            conn.combines = Some(combines);
        }
    }

    /// Registers the connection of a successful dial and returns its address. Requests keep waiting until
    /// [`Self::set_up`].
    pub(super) fn on_connected(
        &mut self,
        now: Instant,
        timers: &mut Timers,
        dial: LinkId,
        conn: ConnId,
    ) -> Option<Arc<str>> {
        let Some(address) = self.end_dial(timers, dial) else {
            // The dial timed out or was canceled in the meantime.
            self.outputs.push_back(Output::Close { conn });
            return None;
        };
        let progress = Progress::new(now);
        let state =
            Conn { address: address.clone(), progress, token_version: 0, is_authenticating: false, combines: None };
        self.conns.insert(conn, state);
        Some(address)
    }

    /// Makes a connection available for requests. The caller sends any requests that must come first, then calls
    /// [`Self::flush_waiting`].
    pub(super) fn set_up(&mut self, address: &str, conn: ConnId) {
        if let Some(link) = self.by_address.get_mut(address) {
            link.state = State::Up(conn);
            link.failures = 0;
            link.backoff_until = Instant(0);
        }
    }

    /// Sends the requests that were waiting for the connection to open.
    pub(super) fn flush_waiting(&mut self, now: Instant, address: &str) {
        let Some(link) = self.by_address.get_mut(address) else { return };
        let State::Up(conn) = link.state else { return };
        let Some(Conn { progress, .. }) = self.conns.get_mut(&conn) else { return };
        for (id, frame) in link.waiting.drain(..) {
            let Some(pending) = self.requests.get_mut(&id) else { continue };
            pending.timeout.on_connected(now);
            progress.on_request(frame.len(), &mut pending.timeout);
            if !frame.is_empty() {
                self.outputs.push_back(Output::SendFrame { conn, frame });
            }
            pending.conn = Some(conn);
            if pending.oneway {
                self.oneway_sent.extend(self.requests.remove(&id).map(|pending| pending.purpose));
            }
        }
    }

    /// Handles a dial that failed or timed out.
    pub(super) fn on_dial_failed(&mut self, now: Instant, timers: &mut Timers, dial: LinkId, reason: &str) {
        let Some(address) = self.end_dial(timers, dial) else { return };
        let hint = if self.front_door.is_none() { advertise_hint(&self.namesrvs, &address) } else { "" };
        let message =
            format!("cannot connect to {address}: {reason}; check the address and that the server is running{hint}");
        self.back_off(now, &address, &ClientError::connect(message));
    }

    /// Starts the backoff after a failed attempt to open a connection, and fails the waiting requests.
    fn back_off(&mut self, now: Instant, address: &str, error: &ClientError) {
        let Some(link) = self.by_address.get_mut(address) else { return };
        link.state = State::Down;
        link.failures = link.failures.saturating_add(1);
        let backoff = (BACKOFF_MS << (link.failures - 1).min(8)).min(BACKOFF_MAX_MS);
        link.backoff_until = now.plus_ms(backoff);
        link.last_error = Some(error.clone());
        let waiting: Vec<RequestId> = link.waiting.drain(..).map(|(id, _)| id).collect();
        for id in waiting {
            self.fail(id, error.clone());
        }
    }

    /// Handles a closed connection and fails its in-flight requests. Returns the server's address, or `None` if the
    /// connection is unknown.
    pub(super) fn on_closed(&mut self, now: Instant, conn: ConnId) -> Option<Arc<str>> {
        let Conn { address, progress, is_authenticating, .. } = self.conns.remove(&conn)?;
        let hint = if !progress.has_response() {
            " (if the server requires TLS, enable TLS; otherwise it may be at maxConnections)"
        } else if is_authenticating {
            "; the token may have expired while its refresh waited behind an upload; if so, issue longer-lived tokens"
        } else {
            ""
        };
        let message = format!("the connection to {address} closed before the response arrived{hint}");
        let error = ClientError::connect(message);
        match self.by_address.get_mut(&address) {
            Some(link) if matches!(link.state, State::Up(_)) => link.state = State::Down,
            _ => self.back_off(now, &address, &error),
        }
        let lost: Vec<RequestId> =
            self.requests.iter().filter(|(_, pending)| pending.conn == Some(conn)).map(|(id, _)| *id).collect();
        for id in lost {
            self.fail(id, error.clone());
        }
        Some(address)
    }

    /// Completes the request that a response belongs to and returns its purpose. Returns `None` if no such request is
    /// in flight on this connection.
    pub(super) fn on_response(&mut self, now: Instant, conn: ConnId, id: RequestId) -> Option<Purpose> {
        let progress = &mut self.conns.get_mut(&conn)?.progress;
        progress.on_frame(now);
        if self.requests.get(&id)?.conn != Some(conn) {
            return None;
        }
        let pending = self.requests.remove(&id)?;
        progress.on_response(now, &pending.timeout);
        Some(pending.purpose)
    }

    /// Like [`Self::on_response`], for a pull that stays in flight.
    pub(super) fn on_partial_response(&mut self, now: Instant, conn: ConnId, id: RequestId) -> Option<Purpose> {
        self.mark_received(now, conn);
        let pending = self.requests.get(&id).filter(|pending| pending.conn == Some(conn))?;
        if let Purpose::Pull(assign) = pending.purpose { Some(Purpose::Pull(assign)) } else { None }
    }

    /// Returns the remote address of a connection.
    pub(super) fn address_of(&self, conn: ConnId) -> Option<&str> {
        self.conns.get(&conn).map(|conn| &*conn.address)
    }

    /// Clears the dial backoff of every address.
    pub(super) fn reset_backoff(&mut self) {
        for link in self.by_address.values_mut() {
            link.failures = 0;
            link.backoff_until = Instant(0);
        }
    }

    /// Records that a complete frame arrived on a connection.
    pub(super) fn mark_received(&mut self, now: Instant, conn: ConnId) {
        if let Some(conn) = self.conns.get_mut(&conn) {
            conn.progress.on_frame(now);
        }
    }

    /// Records that a transfer on a connection made progress.
    pub(super) fn on_transfer(&mut self, now: Instant, conn: ConnId) {
        if let Some(conn) = self.conns.get_mut(&conn) {
            conn.progress.on_transfer(now);
        }
    }

    /// Returns the requests whose deadlines have passed.
    pub(super) fn expired(&self, now: Instant) -> Vec<RequestId> {
        self.requests.iter().filter(|(_, pending)| pending.timeout.deadline <= now).map(|(id, _)| *id).collect()
    }

    /// Rearms the shared request timer, after it has fired, for the earliest remaining deadline. The timer is not
    /// updated on each response, because most responses arrive long before their deadline.
    pub(super) fn set_timer(&self, timers: &mut Timers) {
        if let Some(earliest) = self.requests.values().map(|pending| pending.timeout.deadline).min() {
            timers.set(earliest, Timer::Requests);
        }
    }

    /// Fails a request whose deadline has passed, unless a large transfer explains the delay. If its connection was
    /// silent for the whole timeout, also closes the connection and returns its address, so that the next request
    /// reconnects.
    pub(super) fn on_request_timeout(&mut self, now: Instant, id: RequestId) -> Option<Arc<str>> {
        let pending = self.requests.get_mut(&id)?;
        let expiry = match pending.conn.and_then(|conn| self.conns.get(&conn)) {
            #[cfg(feature = "raw-requests")]
            Some(conn) if self.is_raw => {
                conn.progress.check_on_slow_link(now, &mut pending.timeout, self.request_timeout)
            }
            Some(conn) => conn.progress.check(now, &mut pending.timeout, self.request_timeout),
            None => Expiry::Unanswered,
        };
        if expiry == Expiry::Extended {
            return None;
        }
        let is_dead = expiry == Expiry::Silent && !matches!(pending.purpose, Purpose::Probe(_));
        let address = pending.address.clone();
        // A request can time out before its dial does, for example if a firewall drops the packets.
        let hint = if pending.conn.is_none() && self.front_door.is_none() {
            advertise_hint(&self.namesrvs, &address)
        } else {
            ""
        };
        let message = format!("no response from {address} within {} ms{hint}", pending.timeout.waited_ms());
        let error = if pending.conn.is_none() && self.awaits_token {
            ClientError {
                reason: Some(Reason::TokenProviderFailed),
                ..ClientError::new(ErrorKind::Token, "timed out while waiting for the token provider")
            }
        } else {
            ClientError::new(ErrorKind::Timeout, message)
        };
        self.fail(id, error);
        let link = self.by_address.get_mut(&address)?;
        link.waiting.retain(|(waiting, _)| *waiting != id);
        if is_dead { self.disconnect(&address) } else { None }
    }

    /// Cancels a request, so that its response is ignored.
    pub(super) fn cancel(&mut self, id: RequestId) {
        let Some(pending) = self.requests.remove(&id) else { return };
        if pending.conn.is_none()
            && let Some(link) = self.by_address.get_mut(&pending.address)
        {
            link.waiting.retain(|(waiting, _)| *waiting != id);
        }
    }

    /// Closes the connection to an address and fails its in-flight requests.
    pub(super) fn disconnect(&mut self, address: &str) -> Option<Arc<str>> {
        let State::Up(conn) = self.by_address.get(address)?.state else { return None };
        self.outputs.push_back(Output::Close { conn });
        // An established connection starts no backoff, so the time is irrelevant.
        self.on_closed(Instant(0), conn)
    }

    /// Closes one connection on which nothing has arrived `since`, and returns its address.
    pub(super) fn disconnect_silent(&mut self, since: Instant) -> Option<Arc<str>> {
        let conn = self.conns.values().find(|conn| conn.progress.active_at < since && self.is_up(&conn.address))?;
        self.disconnect(&conn.address.clone())
    }

    /// Returns the connected addresses.
    pub(super) fn connected(&self) -> impl Iterator<Item = &str> {
        self.by_address.iter().filter(|(_, link)| matches!(link.state, State::Up(_))).map(|(address, _)| &**address)
    }

    /// Cancels all requests.
    pub(super) fn cancel_all(&mut self) {
        for id in self.requests.keys().copied().collect::<Vec<_>>() {
            self.cancel(id);
        }
    }

    /// Returns `true` if no request is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    /// Returns `true` if a request to this address is in flight.
    pub(super) fn is_busy(&self, address: &str) -> bool {
        self.requests.values().any(|pending| *pending.address == *address)
    }

    /// Closes all connections, cancels all dials and fails all requests.
    pub(super) fn shutdown(&mut self, timers: &mut Timers, error: &ClientError) {
        for address in self.connected().map(ToString::to_string).collect::<Vec<_>>() {
            self.disconnect(&address);
        }
        for conn in self.conns.keys().copied().collect::<Vec<_>>() {
            self.reject(Instant(0), conn, error);
        }
        for dial in self.dials.keys().copied().collect::<Vec<_>>() {
            self.end_dial(timers, dial);
        }
        for id in self.requests.keys().copied().collect::<Vec<_>>() {
            self.fail(id, error.clone());
        }
        self.by_address.clear();
    }

    fn end_dial(&mut self, timers: &mut Timers, dial: LinkId) -> Option<Arc<str>> {
        let address = self.dials.remove(&dial)?;
        timers.unset(&Timer::Dial(dial));
        self.cancel_tunnel(dial);
        Some(address)
    }

    fn fail(&mut self, id: RequestId, error: ClientError) {
        let Some(pending) = self.requests.remove(&id) else { return };
        self.failures.push_back(FailedRequest { purpose: pending.purpose, error, was_sent: pending.conn.is_some() });
    }
}

/// Returns the end of the error for an unreachable `address`. Behind NAT or in a container, a running broker may
/// advertise an address that its clients cannot reach.
fn advertise_hint(namesrvs: &[String], address: &str) -> &'static str {
    if namesrvs.iter().any(|namesrv| namesrv == address) {
        return "";
    }
    "; the broker advertises this address, and its --advertise (brokerIP1) setting changes it"
}
