//! Shares the broker's current users and ACLs with all connections of one or more listeners. Checking for an update
//! costs a connection one atomic load if nothing has changed. Also verifies tokens, outside the engine lock.
//!
//! Invariant: if authentication is enabled, the [`SharedAcl`] is set before any listener accepts connections.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use skylark_core::auth::{AccessControl, Token, TokenConfig, tokens_disabled};
use skylark_core::session::Session;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use tokio::sync::Notify;

use crate::clock::Clock;
use crate::jwt::Verifier;
use crate::server::budget::Reservation;
use crate::server::old_passwords;
use crate::server::sign_ins::{Failure, Protocol, SignIn};

/// A connection without a valid token is closed after this many refused tokens.
const MAX_REFUSED_TOKENS: u8 = 8;

/// Maximum time for which a request waits for the initial user. It is below the clients' timeout of 3 s.
const HOLD_TIMEOUT: Duration = Duration::from_secs(2);

/// The numbers of tokens that this process has accepted and refused.
static ACCEPTED_TOKENS: AtomicU64 = AtomicU64::new(0);
static REFUSED_TOKENS: AtomicU64 = AtomicU64::new(0);

/// Returns the token counters in Prometheus text format.
pub(crate) fn token_metrics() -> String {
    let [accepted, refused] = [&ACCEPTED_TOKENS, &REFUSED_TOKENS].map(|count| count.load(Ordering::Relaxed));
    format!(
        "# HELP skylark_tokens_total Number of verified tokens (JWTs) by result.\n# TYPE skylark_tokens_total counter\n\
         skylark_tokens_total{{result=\"accepted\"}} {accepted}\nskylark_tokens_total{{result=\"refused\"}} {refused}\n"
    )
}

/// The current access control state. All requests are allowed until [`SharedAcl::set`] is first called.
#[derive(Debug, Default)]
pub struct SharedAcl {
    /// Incremented on every update.
    version: AtomicU64,
    access: Mutex<Option<Arc<AccessControl>>>,
    changed: Notify,
    verifier: Option<Verifier>,
    max_subject_connections: usize,
}

impl SharedAcl {
    /// Creates the state for a server that accepts tokens if `config` has a key. Must be called inside a tokio runtime.
    pub fn with_tokens(config: &TokenConfig) -> Result<Self, String> {
        let verifier = config.is_enabled().then(|| Verifier::new(config)).transpose()?;
        verifier.iter().for_each(Verifier::start_reloading);
        Ok(Self { verifier, max_subject_connections: config.max_connections, ..Self::default() })
    }

    /// Replaces the access control state for all connections.
    pub fn set(&self, access: &Arc<AccessControl>) {
        *self.access.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(access));
        self.version.fetch_add(1, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Returns whether authentication is enabled.
    pub(crate) fn is_enabled(&self) -> bool {
        self.version.load(Ordering::Acquire) > 0
    }

    /// Returns the current users and policies, or `None` if authentication is disabled.
    pub fn access(&self) -> Option<Arc<AccessControl>> {
        self.access.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn accepts_tokens(&self) -> bool {
        self.verifier.is_some()
    }

    pub(crate) fn lacks_keys(&self) -> bool {
        self.verifier.as_ref().is_some_and(Verifier::lacks_keys)
    }

    /// Verifies a token, and checks that it is not revoked. Waits for a reload of the key set if the key is unknown.
    pub(crate) async fn verify_token(&self, token: &[u8], sign_in: SignIn) -> Result<Token, Refusal> {
        self.check_token(token).await.inspect_err(|refusal| sign_in.refuse(Failure::Token, &refusal.remark))
    }

    async fn check_token(&self, token: &[u8]) -> Result<Token, Refusal> {
        let (Some(verifier), Some(access)) = (&self.verifier, self.access()) else { return Err(tokens_disabled()) };
        let token = token.trim_ascii();
        verifier.load_key_for(token).await;
        let verified = verifier.verify(token, Clock::default().now().wall);
        let result = verified.and_then(|token| access.check_token(&token).map(|()| token));
        if result.is_ok() { &ACCEPTED_TOKENS } else { &REFUSED_TOKENS }.fetch_add(1, Ordering::Relaxed);
        result
    }

    /// Counts a connection and its buffers toward the limits of the token's subject.
    pub fn admit_subject(&self, token: &Token, reservation: &mut Reservation) -> Result<(), Refusal> {
        let admitted = reservation.assign_subject(&token.subject.name, self.max_subject_connections);
        admitted.map_err(|reason| Refusal::new(Code::FLOW_CONTROL, format!("connection refused: {reason}")))
    }
}

/// One connection's cached view of a [`SharedAcl`].
#[derive(Debug)]
pub(crate) struct ConnAcl {
    shared: Arc<SharedAcl>,
    peer_ip: IpAddr,
    /// Whether the client presented the token for the playground web app. Such a client has the permissions of the
    /// server's operator.
    operator: bool,
    version: u64,
    access: Option<Arc<AccessControl>>,
    /// The number of tokens that were refused while the connection had no valid one.
    refused_tokens: u8,
}

impl ConnAcl {
    pub(crate) fn new(shared: Arc<SharedAcl>, peer_ip: IpAddr, operator: bool) -> Self {
        Self { shared, peer_ip: peer_ip.to_canonical(), operator, version: 0, access: None, refused_tokens: 0 }
    }

    /// Returns whether the client must present credentials.
    pub(crate) fn is_enabled(&self) -> bool {
        self.shared.is_enabled() && !self.operator
    }

    /// Authenticates and authorizes the requests in `frames`, which `session` must already have split.
    pub(crate) fn check(&mut self, session: &mut Session, frames: &[u8]) {
        let version = self.shared.version.load(Ordering::Acquire);
        if version != self.version {
            self.version = version;
            self.access = self.shared.access();
        }
        if let Some(access) = &self.access {
            session.authenticate(access, self.peer_ip, self.operator, frames);
            session.reconsider_signatures(frames, |frame| old_passwords::identify(access, frame, self.peer_ip));
            let refused = session.refused_signatures(frames);
            for (frame, refusal) in refused.filter(|(_, refusal)| refusal.reason != Some(Reason::AwaitingUsers)) {
                SignIn(Protocol::Remoting, self.peer_ip).refuse_frame(&frame, refusal);
            }
        }
    }

    /// Waits briefly until `session` no longer needs to hold its frames, and authenticates them again after each change of
    /// the users.
    pub(crate) async fn await_initial_user(&mut self, session: &mut Session, frames: &[u8]) {
        let shared = Arc::clone(&self.shared);
        let deadline = tokio::time::Instant::now() + HOLD_TIMEOUT;
        while session.must_hold(frames) {
            let changed = shared.changed.notified();
            let is_current = shared.version.load(Ordering::Acquire) == self.version;
            if is_current && tokio::time::timeout_at(deadline, changed).await.is_err() {
                return;
            }
            self.check(session, frames);
        }
    }

    /// Verifies the token at which `session` has paused, and passes it the result. Returns `false` if the connection must
    /// close because too many tokens were refused.
    pub(crate) async fn resolve_token(
        &mut self,
        session: &mut Session,
        frames: &[u8],
        reservation: &mut Reservation,
    ) -> bool {
        if self.refused_tokens >= MAX_REFUSED_TOKENS {
            return false;
        }
        let sign_in = SignIn(Protocol::Remoting, self.peer_ip);
        let verified = self.shared.verify_token(session.pending_token(frames).unwrap_or_default(), sign_in).await;
        let result = verified.and_then(|token| {
            session.check_token(&token)?;
            self.shared.admit_subject(&token, reservation).map(|()| token)
        });
        session.resolve_token(result, frames);
        self.refused_tokens += u8::from(session.token().is_none());
        true
    }
}
