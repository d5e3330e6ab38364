//! The state of one HTTP connection, which its requests and responses share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use skylark_core::ids::ConnAddrs;
use skylark_http::Charge as _;
use tokio::sync::watch;
use tokio::time::Instant;

use super::connection::UpgradeTarget;
use super::topics::{BrokerSession, IdleUpstream};
use crate::server::accept::Source;
use crate::server::budget::Reservation;

/// The client of one HTTP connection.
pub(super) struct Peer {
    source: Source,
    state: Mutex<PeerState>,
}

#[derive(Default)]
pub(super) struct PeerState {
    /// `None` once the connection has stopped serving HTTP.
    pub(super) reservation: Option<Reservation>,
    /// The sum of the connection's [`Charge`]s, in bytes.
    charged: usize,
    /// The time at which the connection is closed, whatever it is doing.
    pub(super) deadline: Option<Instant>,
    /// Set when the server has accepted a WebSocket upgrade.
    pub(super) upgrade: Option<UpgradeTarget>,
    /// Whether the current request uses HTTP/1.0, and its status line has not been written yet.
    pub(super) is_http_10: bool,
    /// Whether the client may still be sending a request body.
    pub(super) has_upload: bool,
    pub(super) is_polling: bool,
    /// Set while the response is an event stream. A graceful shutdown waits until this receiver is dropped.
    pub(super) stream: Option<watch::Receiver<bool>>,
    /// The broker session of the previous request, so that per-connection quotas span the requests of a connection.
    pub(super) session: Option<BrokerSession>,
    pub(super) upstream: Option<IdleUpstream>,
    /// The sender of the current request. A proxy uses one connection for many clients.
    source: Option<Source>,
}

/// Memory that counts against a connection's [`Reservation`] until this value is dropped.
pub(super) struct Charge {
    peer: Arc<Peer>,
    bytes: usize,
}

impl Peer {
    pub(super) fn new(source: Source, reservation: Reservation, deadline: Instant) -> Arc<Self> {
        let state = PeerState { reservation: Some(reservation), deadline: Some(deadline), ..PeerState::default() };
        Arc::new(Self { source, state: Mutex::new(state) })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, PeerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin_request(&self, headers: &hyper::HeaderMap) {
        let source = self.source.of_request(headers);
        let previous = self.addrs();
        let mut state = self.state();
        if source.addrs != previous {
            state.session = None;
            state.reservation.iter_mut().for_each(|reservation| reservation.set_address(source.addrs.peer.ip()));
        }
        state.source = Some(source);
    }

    /// Returns the sender of the current request.
    pub(super) fn source(&self) -> Source {
        self.state().source.as_ref().unwrap_or(&self.source).clone()
    }

    pub(super) fn addrs(&self) -> ConnAddrs {
        self.source().addrs
    }

    /// Returns whether the request is hidden from the network, so that it may carry a password.
    pub(super) fn is_private(&self) -> bool {
        self.source().is_tls || self.source.addrs.peer.ip().is_loopback()
    }

    /// Reserves `bytes` of memory. Returns `None` if that would exceed a budget.
    pub(super) fn charge(self: &Arc<Self>, bytes: usize) -> Option<Charge> {
        let mut charge = Charge { peer: Arc::clone(self), bytes: 0 };
        charge.resize(bytes).then_some(charge)
    }

    /// Runs a long poll, which the connection cancels if the client leaves.
    pub(super) async fn while_connected<T>(&self, poll: impl Future<Output = T>) -> T {
        self.state().is_polling = true;
        let result = poll.await;
        self.state().is_polling = false;
        result
    }

    /// Removes and returns the state, when the connection stops serving HTTP.
    pub(super) fn detach(&self) -> PeerState {
        let mut state = self.state();
        let charged = state.charged;
        std::mem::replace(&mut state, PeerState { charged, ..PeerState::default() })
    }

    /// Lifts the limits for unverified connections. Call this once the client is permitted to use a topic.
    pub(super) fn mark_established(&self) {
        let mut state = self.state();
        state.deadline = None;
        if let Some(reservation) = &mut state.reservation {
            reservation.mark_established();
        }
    }
}

impl skylark_http::Charge for Charge {
    fn resize(&mut self, bytes: usize) -> bool {
        let mut state = self.peer.state();
        let total = state.charged - self.bytes + bytes;
        let fits = state.reservation.as_mut().is_none_or(|reservation| reservation.resize(total));
        if fits {
            state.charged = total;
            self.bytes = bytes;
        }
        fits
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        // Shrinking a reservation never fails.
        let _ = self.resize(0);
    }
}
