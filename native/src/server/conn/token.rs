//! Verifies the tokens that a connection presents, limits its reads, and closes it when its token expires.

use std::time::Duration;

use skylark_core::auth::MAX_READS;
use skylark_core::auth::is_read_request;
use skylark_core::ids::Call;
use skylark_core::session::Incoming;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::{Refusal, Reply};
use tokio::time::Instant;

use super::{CloseReason, Connection};
use crate::server::mailbox::{Outbound, Signals};
use crate::server::traits::ServerMachine;

impl<M: ServerMachine> Connection<M> {
    /// Verifies the tokens and the initial user's requests among the received frames, then submits the frames.
    pub(super) async fn verify_tokens(&mut self) -> Result<(), CloseReason> {
        self.token.is_pending = false;
        // Other connections may be waiting for this flush, and a verification may wait for the network.
        if let Some(flush) = self.flush.take() {
            self.engine.enqueue_flush(flush);
        }
        let frames = &self.buffer[..self.frames.bytes];
        if let Some(acl) = &mut self.acl {
            acl.await_initial_user(&mut self.session, frames).await;
        }
        while let (Some(acl), Some(_)) = (&mut self.acl, self.session.pending_token(frames)) {
            if !acl.resolve_token(&mut self.session, frames, &mut self.reservation).await {
                return Err("too many refused tokens".into());
            }
        }
        if let Some(token) = self.session.token() {
            let deadline = Instant::now() + Duration::from_millis(token.remaining_ms(self.engine.clock().now().wall));
            self.token.deadline = Some(deadline);
            let earliest = deadline.min(self.sleep.deadline());
            self.sleep.as_mut().reset(earliest);
        }
        if self.token.is_expired() { self.expire_token() } else { self.submit_frames() }
    }

    /// Refuses the reads in flight, and returns the reason for closing. Completed sends still get their responses.
    pub(super) fn expire_token(&mut self) -> Result<(), CloseReason> {
        let refusal = Refusal::new(Code::NO_PERMISSION, "the token has expired; connect again with a new token")
            .with_reason(Reason::TokenEnded);
        self.outbound.retain(|item| matches!(item, Outbound::Reply(call, _) if !is_read_request(call.code)));
        let reads = self.token.reads.drain(..);
        self.outbound.extend(reads.map(|call| Outbound::Reply(call, Reply::Refused(refusal.clone()))));
        self.encode_outbound(Signals { close: true, retry: false })?;
        Err("the token expired".into())
    }
}

#[derive(Debug, Default)]
pub(super) struct TokenState {
    /// Whether the received frames have credentials that are not verified yet.
    pub(super) is_pending: bool,
    /// The time at which the token expires, or `None` if the connection has no token.
    pub(super) deadline: Option<Instant>,
    /// The reads that have no response yet.
    reads: Vec<Call>,
}

impl TokenState {
    pub(super) fn is_expired(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Tracks a read until its response, and refuses it if the connection has too many.
    #[inline]
    pub(super) fn screen(&mut self, incoming: &mut Option<Incoming<'_>>) {
        let (Some(_), Some(Incoming::Request(call, _) | Incoming::Refused(call, _))) = (self.deadline, &*incoming)
        else {
            return;
        };
        let call = *call;
        if !is_read_request(call.code) {
            return;
        }
        // A one-way read would be parked without ever getting a response that ends its count.
        if call.oneway || self.reads.len() >= MAX_READS {
            let remark =
                format!("a connection with a token can have at most {MAX_READS} reads in flight; read fewer queues");
            *incoming = Some(Incoming::Refused(call, Refusal::new(Code::FLOW_CONTROL, remark)));
        }
        self.reads.extend((!call.oneway).then_some(call));
    }

    #[inline]
    pub(super) fn on_response(&mut self, call: &Call) {
        if let Some(at) = self.reads.iter().rposition(|read| (read.opaque, read.code) == (call.opaque, call.code)) {
            self.reads.swap_remove(at);
        }
    }
}
