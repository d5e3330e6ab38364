//! Hides the addresses of token holders, and charges their reads. `machine::subjects` has the rules for their requests.

use alloc::sync::Arc;
use core::net::{Ipv4Addr, SocketAddr};

use skylark_core::auth::{Actions, Subject, is_read_request};
use skylark_core::config::Quota;
use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::SendMessage;
use skylark_store::Store;

use skylark_core::record::properties;

use crate::Broker;
use crate::state::parked::pulls::HeldPull;
use crate::state::source::Source;

/// Ratio of a subject's read quota to its send quota. One sender then cannot keep a user's tabs behind.
const READ_FACTOR: u64 = 8;

pub fn is_half(send: &SendMessage<'_>) -> bool {
    properties::get(send.properties, properties::TRAN_MSG).is_some()
}

pub fn revoked() -> Refusal {
    Refusal::new(
        Code::NO_PERMISSION,
        "the token role has changed, or the subject was disconnected; connect again with a new token",
    )
    .with_reason(Reason::TokenEnded)
}

impl<S: Store> Broker<S> {
    /// Returns the subject of the connection's token, if it has one.
    #[inline]
    pub(crate) fn subject_of(&self, conn: ConnId) -> Option<&Arc<Subject>> {
        if !self.config.auth.tokens.is_enabled() {
            return None;
        }
        self.clients.principals.get(&conn)?.subject()
    }

    /// Returns the sender's address to store in the messages of `send`.
    #[inline]
    pub(crate) fn born_host(&self, conn: ConnId, send: &SendMessage<'_>) -> SocketAddr {
        let peer = self.peer(conn);
        let is_hidden = self.config.auth.tokens.is_enabled()
            && (self.subject_of(conn).is_some() || self.tables.access.is_readable_with_token(send.topic));
        // The port lets a transaction check find the sender's connection.
        if is_hidden { (Ipv4Addr::UNSPECIFIED, if is_half(send) { peer.port() } else { 0 }).into() } else { peer }
    }

    /// Returns the address of `conn`, unless `viewer` is a token holder.
    pub(crate) fn peer_seen_by(&self, conn: ConnId, viewer: ConnId) -> SocketAddr {
        self.subject_of(viewer).map_or(self.peer(conn), |_| (Ipv4Addr::UNSPECIFIED, 0).into())
    }

    /// Ends the waiting reads that a connection's new token does not grant. Lite pops check each lite topic themselves.
    pub(crate) fn end_forbidden_reads(&mut self, conn: ConnId) {
        let sender = self.conn_identity(conn);
        let access = &self.tables.access;
        let refusal = |pull: &HeldPull| {
            let Source::Light(queue) = &pull.source else { return None };
            access.permit_topic(&sender, pull.call.code, queue, Actions::SUB).err()
        };
        let pulls = self.parked.pulls.take_selected(Some(conn), &|pull| refusal(pull).is_some());
        let mut ended: Vec<_> = pulls.iter().filter_map(|pull| Some((pull.call, refusal(pull)?))).collect();
        self.parked.loads.cancel(|waiter| {
            let is_ended = waiter.call.conn == conn && is_read_request(waiter.call.code);
            let retry = || Refusal::new(Code::FLOW_CONTROL, "the token's grants have changed; read again");
            ended.extend(is_ended.then(|| (waiter.call, retry())));
            is_ended
        });
        for (call, refusal) in ended {
            self.finish(call, Err(refusal));
        }
    }

    /// Charges the messages in a response to the read quota of the connection's subject, if it has one. Withholds the
    /// messages if the connection is revoked.
    #[inline(never)]
    pub(crate) fn charge_subject_read(&mut self, conn: ConnId, reply: &mut Reply<S::LogSlice>) {
        let slices = encode::slices(reply);
        // A response can hold rewritten records in its body instead of referring to the log.
        let body = if let Reply::Generic(response) = &*reply { response.body.len() } else { 0 };
        let bytes = body + slices.iter().map(|slice| slice.as_ref().len()).sum::<usize>();
        let count = slices.len().max(1);
        if bytes == 0 || self.subject_of(conn).is_none() {
            return;
        }
        if self.clients.subjects.revoked.contains(&conn) {
            *reply = Reply::Refused(revoked());
        } else {
            self.charge_read_quota(conn, count as u64, bytes as u64);
        }
    }

    pub(crate) fn charge_read_quota(&mut self, conn: ConnId, messages: u64, bytes: u64) {
        let Some(name) = self.subject_of(conn).map(|subject| Arc::clone(&subject.name)) else { return };
        let sends = self.config.subject_quota;
        let quota = Quota { messages: sends.messages * READ_FACTOR, bytes: sends.bytes * READ_FACTOR };
        self.clients.subjects.reads.charge(self.now.mono, name, quota, messages, bytes);
    }
}
