//! Access control for the sockets that a server or a Durable Object accepts. JavaScript verifies signatures and closes
//! the socket when the token expires (`wasm/npm/src/server-socket.ts`). Core's session enforces the role's policies.
//!
//! Invariant: no request of a guarded connection reaches a state machine without a verified token (SEC-5).

use std::sync::Arc;

use js_sys::Promise;
use serde::Deserialize;
use skylark_core::auth::{
    AccessControl, AuthConfig, Claims, Principal, Token, TokenConfig, Users, is_read_request, required_claims,
    subject_claims,
};
use skylark_core::ids::Call;
use skylark_core::machine::{Machine, NoSlice};
use skylark_core::session::{Incoming, Session};
use skylark_core::time::{Now, Unix};
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Auth, Body, Request};
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;
use web_sys::MessagePort;

use crate::convert::{error_message, from_js};

/// Maximum number of reads, such as long polls, that a connection may have in flight.
const MAX_READS: usize = 64;
/// Maximum total size of the input buffers of one subject's connections, in bytes. It exceeds the maximum frame size.
const SUBJECT_INPUT_BYTES: usize = 18 << 20;
/// Size of an input buffer that does not count toward any limit, in bytes.
pub(crate) const FREE_INPUT_BYTES: usize = 16 << 10;
/// A pull returns no messages while this many bytes wait for its socket.
const MAX_BACKLOG_BYTES: usize = 4 << 20;
/// The name of the user that has the policies of token holders, and that user as the subject of an ACL.
const ROLE: (&str, &str) = ("tokens", "User:tokens");

#[wasm_bindgen]
extern "C" {
    /// A socket behind the interface of a MessagePort.
    #[derive(Clone)]
    #[wasm_bindgen(extends = MessagePort)]
    pub type SocketPort;
    /// Resolves with a [`Verdict`] whose value is the token's payload.
    #[wasm_bindgen(method)]
    fn verify(this: &SocketPort, token: &str) -> Promise;
    /// Resolves with a [`Verdict`] whose value is the subject name.
    #[wasm_bindgen(method)]
    fn admit(this: &SocketPort, id: &str, expires_at: f64) -> Promise;
    /// A plain field, so reading it runs no JavaScript that could call back into the driver.
    #[wasm_bindgen(method, getter, js_name = queuedBytes)]
    fn queued_bytes(this: &SocketPort) -> usize;
}

/// The result of one step in accepting a token.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Verdict {
    refusal: Option<String>,
    /// Whether a limit, not the token, is the reason for the refusal.
    is_busy: bool,
    value: String,
}

/// The rules for all sockets of one broker.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SocketOptions {
    /// The body of a `CreateUser` request for the role, with a random password.
    user: String,
    /// The body of a `CreateAcl` request for the role.
    policies: String,
    issuer: String,
    audience: String,
    required_claims: String,
    subject_claims: String,
    /// Maximum total size of the sockets' input buffers, in bytes.
    input_bytes: usize,
}

/// The validated form of [`SocketOptions`].
#[derive(Clone)]
pub(crate) struct SocketRules {
    access: Arc<AccessControl>,
    input_bytes: usize,
}

impl SocketRules {
    /// Creates the role, and returns the rules with the broker's matching settings.
    pub(crate) fn new(options: &SocketOptions, cluster: &str) -> Result<(Self, AuthConfig), String> {
        let invalid = |option: &str, expected: String| format!("invalid tokens.{option}: expected {expected}");
        // Core never reads keys, but it applies the rules for token holders only if a source of keys is set.
        let tokens = TokenConfig {
            role: ROLE.0.into(),
            jwks: "tokens".into(),
            issuer: options.issuer.clone(),
            audience: options.audience.clone(),
            required_claims: required_claims(&options.required_claims).map_err(|it| invalid("requiredClaims", it))?,
            subject_claims: subject_claims(&options.subject_claims).map_err(|it| invalid("subjectClaims", it))?,
            ..TokenConfig::default()
        };
        let config = AuthConfig { authentication: true, authorization: true, tokens, ..AuthConfig::default() };
        let mut access = Arc::new(AccessControl::new(config.clone(), cluster, Users::default()));
        for request in [
            Auth::CreateUser { name: ROLE.0, user: Body(options.user.as_bytes()) },
            Auth::CreateAcl { subject: ROLE.1, policies: Body(options.policies.as_bytes()) },
        ] {
            let result = AccessControl::handle(&mut access, &request, Unix(0));
            result.map_err(|refusal| format!("invalid tokens.policies: {}", refusal.remark))?;
        }
        Ok((Self { access, input_bytes: options.input_bytes }, config))
    }

    pub(crate) fn users(&self) -> &Users {
        self.access.users()
    }
}

/// The access control state of one connection.
pub(crate) struct Guard {
    rules: SocketRules,
    port: SocketPort,
    /// The identity that the state machine has for this connection.
    principal: Principal,
    is_verifying: bool,
    /// Number of reads that have no response yet.
    reads: usize,
}

impl Guard {
    pub(crate) fn new(rules: SocketRules, port: SocketPort) -> Self {
        Self { rules, port, principal: Principal::Anonymous, is_verifying: false, reads: 0 }
    }

    /// Identifies the sender of the frames that `session` has just found in `input`.
    pub(crate) fn authenticate(&self, session: &mut Session, peer: std::net::IpAddr, input: &[u8]) {
        session.authenticate(&self.rules.access, peer, false, input);
    }

    /// Returns the verification of the token at which `session` has paused, unless one is already in progress.
    pub(crate) fn start_verification(&mut self, session: &Session, input: &[u8]) -> Option<Verification> {
        let token = session.pending_token(input).filter(|_| !self.is_verifying)?;
        self.is_verifying = true;
        Some(Verification {
            access: Arc::clone(&self.rules.access),
            port: self.port.clone(),
            token: String::from_utf8_lossy(token).into_owned(),
        })
    }

    pub(crate) fn finish_verification(&mut self, session: &mut Session, result: Result<Token, Refusal>, input: &[u8]) {
        self.is_verifying = false;
        session.resolve_token(result, input);
    }

    /// Prepares the state machine for the frame at `index`, and returns the frame. Returns `None` for a valid token,
    /// after writing its response to `output`.
    pub(crate) fn screen<'a>(
        &mut self,
        now: Now,
        machine: &mut impl Machine,
        (session, index): (&Session, usize),
        incoming: Incoming<'a>,
        output: &mut Vec<u8>,
    ) -> Option<Incoming<'a>> {
        let Incoming::Request(call, request) = &incoming else { return Some(incoming) };
        if let Some(signer) = session.signer(index).filter(|signer| **signer != self.principal) {
            machine.handle_authenticated(call.conn, signer);
            self.principal.clone_from(signer);
        }
        if let (Request::Authenticate { .. }, Some(token)) = (request, session.token()) {
            encode::reply(call, &token.response::<NoSlice>(now.wall), output);
            return None;
        }
        // A one-way read would be parked without ever getting a response that ends its count.
        if is_read_request(call.code) && (call.oneway || self.reads >= MAX_READS) {
            let remark =
                format!("a connection with a token can have at most {MAX_READS} reads in flight; read fewer queues");
            return Some(Incoming::Refused(*call, Refusal::new(Code::FLOW_CONTROL, remark)));
        }
        Some(incoming)
    }

    pub(crate) fn on_accepted(&mut self, call: &Call) {
        self.reads += usize::from(is_read_request(call.code));
    }

    /// Ends the count of a read. Returns a refusal to send in place of `reply` if the socket cannot take more messages.
    ///
    /// A consumer pulls from all its queues at once. Without this, their large messages could exceed the limit on queued
    /// output after every reconnect.
    pub(crate) fn on_response<L>(&mut self, call: &Call, reply: &Reply<L>) -> Option<Reply<L>> {
        self.reads = self.reads.saturating_sub(usize::from(is_read_request(call.code) && !reply.is_partial()));
        let has_messages = matches!(reply, Reply::Pulled(pulled) if !pulled.slices.is_empty());
        (has_messages && self.port.queued_bytes() >= MAX_BACKLOG_BYTES).then(|| {
            Reply::Refused(Refusal::new(Code::FLOW_CONTROL, "earlier responses are still being sent; pull again"))
        })
    }

    /// Returns whether the input `buffers` of all guarded connections, given by size, exceed the total limit or the
    /// limit of this connection's subject (SEC-10).
    pub(crate) fn exceeds_input_limit<'a>(&self, buffers: impl Iterator<Item = (&'a Self, usize)>) -> bool {
        let (mut total, mut own) = (0, 0);
        for (guard, bytes) in buffers.filter(|(_, bytes)| *bytes > FREE_INPUT_BYTES) {
            total += bytes;
            own += if guard.principal.identity() == self.principal.identity() { bytes } else { 0 };
        }
        total > self.rules.input_bytes || own > SUBJECT_INPUT_BYTES.min(self.rules.input_bytes / 2)
    }
}

/// A token that JavaScript has yet to verify.
pub(crate) struct Verification {
    access: Arc<AccessControl>,
    port: SocketPort,
    token: String,
}

impl Verification {
    pub(crate) async fn run(self) -> Result<Token, Refusal> {
        let payload = await_verdict(self.port.verify(&self.token)).await?;
        let claims = Claims::check(&payload, self.access.token_config(), Unix(js_sys::Date::now() as i64));
        let claims = claims.map_err(|reason| {
            // The setting `tokenIssuer` is the option `tokens.issuer` here, and so on.
            let names =
                [("tokenI", "tokens.i"), ("tokenA", "tokens.a"), ("tokenR", "tokens.r"), ("tokenS", "tokens.s")];
            let reason = names.iter().fold(reason, |text, (setting, option)| text.replace(setting, option));
            Refusal::new(Code::NO_PERMISSION, format!("token refused: {reason}"))
        })?;
        let name = await_verdict(self.port.admit(&claims.id, claims.expires_at.0 as f64)).await?;
        Ok(claims.into_token(&name))
    }
}

async fn await_verdict(promise: Promise) -> Result<String, Refusal> {
    let Verdict { refusal, is_busy, value } = (JsFuture::from(promise).await.and_then(from_js::<Verdict>))
        .map_err(|error| Refusal::new(Code::SYSTEM_ERROR, format!("token refused: {}", error_message(&error))))?;
    let code = if is_busy { Code::FLOW_CONTROL } else { Code::NO_PERMISSION };
    refusal.map_or(Ok(value), |remark| Err(Refusal::new(code, remark)))
}
