//! Access control for the sockets that a server or a Durable Object accepts. Core's session checks each request against
//! the broker's users. JavaScript closes a socket when its token expires (`wasm/npm/src/server/socket.ts`).
//!
//! Invariant: no request of a guarded connection reaches a state machine without a valid token or signature (SEC-5).

use std::rc::Rc;

use serde::Deserialize;
use skylark_core::auth::{MAX_READS, Principal, Token, is_read_request};
use skylark_core::ids::Call;
use skylark_core::machine::{Machine, NoSlice};
use skylark_core::session::{Incoming, Session};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::Request;
use wasm_bindgen::prelude::*;
use web_sys::MessagePort;

use crate::access::Access;
use crate::convert::{error_message, from_js};

/// Maximum total size of the input buffers of one subject's connections, in bytes. It exceeds the maximum frame size.
pub(crate) const SUBJECT_INPUT_BYTES: usize = 18 << 20;
/// Size of an input buffer that does not count toward any limit, in bytes.
pub(crate) const FREE_INPUT_BYTES: usize = 16 << 10;
/// A pull returns no messages while this many bytes wait for its socket.
const MAX_BACKLOG_BYTES: usize = 4 << 20;

#[wasm_bindgen]
extern "C" {
    /// A socket behind the interface of a MessagePort.
    #[derive(Clone)]
    #[wasm_bindgen(extends = MessagePort)]
    pub type SocketPort;
    /// Counts a presented token, and closes the socket after too many.
    #[wasm_bindgen(method, js_name = countAttempt)]
    fn count_attempt(this: &SocketPort);
    #[wasm_bindgen(method, getter, js_name = isGatewayUrl)]
    fn is_gateway_url(this: &SocketPort) -> bool;
    /// Counts the socket toward its subject's limit. Returns a [`Verdict`].
    #[wasm_bindgen(method)]
    fn admit(this: &SocketPort, id: &str, expires_at: f64) -> JsValue;
    /// A plain field, like `queuedBytes`.
    #[wasm_bindgen(method, setter, js_name = isSigned)]
    fn set_is_signed(this: &SocketPort, is_signed: bool);
    /// A plain field, so reading it runs no JavaScript that could call back into the driver.
    #[wasm_bindgen(method, getter, js_name = queuedBytes)]
    fn queued_bytes(this: &SocketPort) -> usize;
}

/// The result of admitting a socket.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Verdict {
    refusal: Option<String>,
    /// Whether a limit, not the token, is the reason for the refusal.
    is_busy: bool,
}

/// The access control state of one connection.
pub(crate) struct Guard {
    access: Rc<Access>,
    /// Maximum total size of all sockets' input buffers, in bytes.
    input_bytes: usize,
    port: SocketPort,
    /// The identity that the state machine has for this connection.
    principal: Principal,
    is_gateway_url: bool,
    is_verifying: bool,
    /// Number of reads that have no response yet.
    reads: usize,
}

impl Guard {
    pub(crate) fn new(access: Rc<Access>, input_bytes: usize, port: SocketPort) -> Self {
        Self {
            is_gateway_url: port.is_gateway_url(),
            access,
            input_bytes,
            port,
            principal: Principal::Anonymous,
            is_verifying: false,
            reads: 0,
        }
    }

    /// Identifies the sender of the frames that `session` has just found in `input`.
    pub(crate) fn authenticate(&self, session: &mut Session, peer: std::net::IpAddr, input: &[u8]) {
        session.authenticate(&self.access.current(), peer, false, input);
        if self.principal == Principal::Anonymous && session.is_verified() && session.token().is_none() {
            self.port.set_is_signed(true);
        }
    }

    /// Returns the verification of the token at which `session` has paused, unless one is already in progress.
    pub(crate) fn start_verification(&mut self, session: &Session, input: &[u8]) -> Option<Verification> {
        let token = session.pending_token(input).filter(|_| !self.is_verifying)?;
        self.is_verifying = true;
        Some(Verification {
            access: Rc::clone(&self.access),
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
        // Without this parameter, the client would look for the broker at its virtual address.
        if !self.is_gateway_url {
            let remark = "connection refused: the URL lacks \"?gateway\"; add it";
            return Some(Incoming::Refused(*call, Refusal::new(Code::NO_PERMISSION, remark)));
        }
        if let Some(signer) = session.signer(index).filter(|signer| **signer != self.principal) {
            machine.handle_authenticated(call.conn, signer);
            self.principal.clone_from(signer);
        }
        if let (Request::Authenticate { .. }, Some(token)) = (request, session.token()) {
            encode::reply(call, &token.response::<NoSlice>(now.wall), output);
            return None;
        }
        // A one-way read would be parked without ever getting a response that ends its count.
        if session.token().is_some() && is_read_request(call.code) && (call.oneway || self.reads >= MAX_READS) {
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
    /// limit of this connection's subject (SEC-10). All unauthenticated connections count as one subject.
    pub(crate) fn exceeds_input_limit<'a>(&self, buffers: impl Iterator<Item = (&'a Self, usize)>) -> bool {
        let mut total = 0;
        let mut own = 0;
        for (guard, bytes) in buffers.filter(|(_, bytes)| *bytes > FREE_INPUT_BYTES) {
            total += bytes;
            own += if guard.principal.identity() == self.principal.identity() { bytes } else { 0 };
        }
        let has_share = matches!(self.principal, Principal::Token(_) | Principal::Anonymous);
        total > self.input_bytes || (has_share && own > SUBJECT_INPUT_BYTES.min(self.input_bytes / 2))
    }
}

/// A token that JavaScript has yet to verify.
pub(crate) struct Verification {
    access: Rc<Access>,
    port: SocketPort,
    token: String,
}

impl Verification {
    pub(crate) async fn run(self) -> Result<Token, Refusal> {
        self.port.count_attempt();
        let token = self.access.verify_token(&self.token).await?;
        let Verdict { refusal, is_busy } = from_js(self.port.admit(&token.subject.id, token.expires_at.0 as f64))
            .map_err(|error| Refusal::new(Code::SYSTEM_ERROR, format!("token refused: {}", error_message(&error))))?;
        let code = if is_busy { Code::FLOW_CONTROL } else { Code::NO_PERMISSION };
        refusal.map_or(Ok(token), |remark| Err(self.access.refusal(code, &remark)))
    }
}
