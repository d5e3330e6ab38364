//! The interface shared by all state machines: inputs arrive through `handle_*` and effects leave through
//! `poll_output`.
//!
//! A driver supplies I/O and time and contains no protocol logic. It passes inputs to the state machine, drains the
//! outputs and executes them. It calls the state machine again with the results, and when the deadline from
//! `poll_timeout` expires. The documentation of `skylark-broker` has a complete driver.
//!
//! Invariants: a state machine never calls out and does nothing between calls. It implements only the methods that
//! apply to it. For example, a NameServer never dials and a client has no store.

use crate::auth::Principal;
use crate::backend::StoreCompletion;
use crate::ids::{Call, ConnAddrs, ConnId, LinkId, RequestId};
use crate::output::Output;
use crate::session::{Incoming, Session};
use crate::time::{Instant, Now};
use crate::wire::ha::ReplicationFrame;
use crate::wire::request::Request;
use crate::wire::response::Response;

/// The [`Machine::LogSlice`] of a state machine that has no message log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoSlice {}

impl AsRef<[u8]> for NoSlice {
    fn as_ref(&self) -> &[u8] {
        match *self {}
    }
}

/// The [`Machine::Event`] of a state machine that emits no events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Never {}

/// Whether a state machine accepted a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Admission {
    /// The request was accepted. Its response is queued now or later.
    Accepted,
    /// The request cannot be accepted yet, and no state changed. Submit it again after the next store completion.
    WouldBlock,
}

/// A sans-I/O state machine that turns inputs into effects.
pub trait Machine {
    /// A reference-counted range of stored message bytes.
    type LogSlice: AsRef<[u8]> + Clone;
    /// An event for the application that embeds the state machine.
    type Event;

    /// Decodes frame `index` of the frames that the last [`Session::split`] found in `input`. Returns `None` if there
    /// is no such frame.
    fn incoming<'a>(session: &'a Session, index: usize, input: &'a [u8]) -> Option<Incoming<'a>> {
        session.get(index, input)
    }
    /// Handles a new inbound connection.
    fn handle_connected(&mut self, _now: Now, _conn: ConnId, _addrs: ConnAddrs) {}
    /// Sets the principal for subsequent requests on a connection. Never called if authentication is disabled.
    fn handle_authenticated(&mut self, _conn: ConnId, _principal: &Principal) {}
    /// Handles a request. The response is returned by [`Machine::poll_output`], immediately or later.
    fn handle_request(&mut self, now: Now, call: Call, request: Request<'_>) -> Admission;
    /// Handles the response to a request that this state machine sent.
    fn handle_response(&mut self, _now: Now, _conn: ConnId, _request_id: RequestId, _response: &Response<'_>) {}
    /// Records that a transfer on a connection is making progress, so that requests do not time out while they wait for
    /// it. The call produces no output and does not change [`Machine::poll_timeout`].
    ///
    /// A driver calls this when bytes arrive: either before it passes on the frames that they complete, or afterward if
    /// an incomplete frame remains. It also calls this when outgoing bytes drain that had to wait for the socket. A write
    /// that succeeds at once must not be reported, because the kernel also accepts bytes for a dead peer.
    fn handle_transfer(&mut self, _now: Now, _conn: ConnId) {}
    /// Handles a frame from a dedicated replication connection.
    fn handle_replication(&mut self, _now: Now, _conn: ConnId, _frame: ReplicationFrame<'_>) -> Admission {
        Admission::Accepted
    }
    /// Handles the close of an inbound or outbound connection.
    fn handle_closed(&mut self, _now: Now, _conn: ConnId) {}
    /// Handles a successful dial.
    fn handle_linked(&mut self, _now: Now, _link: LinkId, _conn: ConnId, _addrs: ConnAddrs) {}
    /// Handles a failed dial. The reason is a short phrase such as "connection refused".
    fn handle_link_failed(&mut self, _now: Now, _link: LinkId, _reason: &str) {}
    /// Handles the completion of a store request.
    fn handle_store_completion(&mut self, _now: Now, _completion: StoreCompletion) {}
    /// Notifies the state machine that a requested log flush is starting now. The I/O layer may delay a flush to batch
    /// more writes, so the flush covers everything written up to this call.
    fn handle_flush_started(&mut self) {}
    /// Handles the expiry of the deadline from [`Machine::poll_timeout`]. Calling this early is harmless.
    fn handle_timeout(&mut self, _now: Now) {}
    /// Starts a graceful shutdown.
    fn handle_stop(&mut self, _now: Now) {}
    /// Returns whether the shutdown started by [`Machine::handle_stop`] is complete, so that the process may exit.
    fn is_stopped(&self) -> bool {
        true
    }
    /// Returns the next effect. The driver must drain all effects after each batch of inputs.
    #[must_use]
    fn poll_output(&mut self) -> Option<Output<Self::LogSlice>>;
    /// Returns the next event for the application.
    fn poll_event(&mut self) -> Option<Self::Event> {
        None
    }
    /// Returns the time at which to call [`Machine::handle_timeout`], or `None` if no timer is pending.
    fn poll_timeout(&self) -> Option<Instant>;
}

/// State of an outgoing connection that is redialed after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState<C = ConnId> {
    /// Disconnected. Holds the time of the next connection attempt.
    Down(Instant),
    Dialing,
    Up(C),
}
