//! The interface between the handlers and the driver that runs them.

use std::sync::Arc;
use std::time::Duration;

use skylark_broker::Broker;
use skylark_core::auth::AccessControl;
use skylark_core::ids::ConnAddrs;
use skylark_core::output::ServerEvent;
use skylark_core::time::Now;
use skylark_core::wire::body::TopicRoute;
use skylark_core::wire::request::Request;
use skylark_store::Store;
use tokio::sync::watch;

use crate::event::EventCache;
use crate::params::{StreamParams, Target};
use crate::remote::Remotes;
use crate::{ApiError, Caller, Session};

/// Maximum time for which a request waits until the state machine can accept it.
pub const BLOCKED_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) type LogSlice<H> = <<H as Host>::Store as Store>::LogSlice;

/// One request's view of its broker and its client. The provided methods suit a single broker that sees no connections.
#[allow(async_fn_in_trait, reason = "drivers use concrete hosts, so the compiler infers whether a future is Send")]
pub trait Host: Clone + 'static {
    type Store: Store;
    /// A connection to the broker. Dropping it cancels its parked requests.
    type Conn;
    type Charge: Charge;
    type Sleep: Future<Output = ()>;
    type Remotes: Remotes<Self::Charge>;

    fn shared(&self) -> &Shared;

    fn caller(&self) -> &Caller;

    fn addrs(&self) -> ConnAddrs;

    fn now(&self) -> Now;

    fn sleep(&self, ms: u64) -> Self::Sleep;

    /// Returns the current users and policies, or `None` if authentication is disabled.
    fn access(&self) -> Option<Arc<AccessControl>>;

    /// Reads the broker's state. `read` may run under the broker's lock, so it must be short.
    fn read<R>(&self, read: impl FnOnce(&Broker<Self::Store>) -> R) -> R;

    /// Reserves memory. Returns `None` if that would exceed a limit.
    fn charge(&self, bytes: usize) -> Option<Self::Charge>;

    /// Opens a session for the caller, or returns the one from [`Self::keep_session`].
    fn session(&self) -> Session<Self>;

    /// Offers an idle session for the next request, so that per-connection quotas span the requests of a connection.
    fn keep_session(&self, _session: Session<Self>) {}

    /// Passes a request to the broker, and repeats it under backpressure. The session receives the response with `id`.
    async fn submit(&self, conn: &mut Self::Conn, id: i32, request: &Request<'_>) -> Result<(), NotAccepted>;

    /// Called once the caller is known to be permitted to use a topic.
    fn on_permitted(&self) {}

    /// Returns whether the client uses TLS, which a redirect preserves.
    fn is_tls(&self) -> bool {
        false
    }

    /// Returns a route that is at most `max_age` old, or `None` if no NameServer lists the topic.
    async fn route(&self, _topic: &str, _max_age: Duration) -> Result<Option<Arc<TopicRoute>>, String> {
        Ok(None)
    }

    /// Returns the readers of the topic's other brokers, for a stream of a whole topic.
    async fn remotes(&self, _target: &Target, _params: &StreamParams) -> Option<Box<Self::Remotes>> {
        None
    }

    /// Checks that the caller may make `request`, under the current policies.
    fn permit(&self, request: &Request<'_>) -> Result<(), ApiError> {
        self.caller().permit(self.access().as_deref(), || self.now().wall, request)
    }
}

/// Memory that counts toward a limit until this value is dropped.
pub trait Charge: Send + Sync + 'static {
    /// Changes the amount to `bytes`. Returns `false`, and changes nothing, if that would exceed the limit.
    #[must_use]
    fn resize(&mut self, bytes: usize) -> bool;
}

/// The reason why a request has had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotAccepted {
    /// The session is closed, for example because the state machine has revoked the client's access.
    Closed,
    ShutDown,
    Busy,
}

/// The state that all requests to one broker share.
pub struct Shared {
    /// The broker's name.
    pub name: String,
    pub changes: Changes,
    pub(crate) events: EventCache,
}

impl Shared {
    /// The broker's events must be passed to `changes`.
    pub fn new(name: String, changes: Changes) -> Self {
        Self { name, changes, events: EventCache::default() }
    }
}

/// Tells streams and long polls when to check whether they may continue. The value is whether the broker is shutting down.
#[derive(Clone, Default)]
pub struct Changes(watch::Sender<bool>);

impl Changes {
    pub fn on_event(&self, event: &ServerEvent) {
        if matches!(event, ServerEvent::AccessChanged(_) | ServerEvent::BecameFollower { .. }) {
            self.0.send_modify(|_| ());
        }
    }

    pub fn subscribe(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    /// Ends all streams and long polls.
    pub fn shut_down(&self) {
        self.0.send_replace(true);
    }

    /// Waits until all receivers are dropped.
    pub async fn drained(&self) {
        self.0.closed().await;
    }
}
