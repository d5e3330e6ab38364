//! The authentication state of each connection. The `tokens` module decides which token to present, and when.

use alloc::sync::Arc;

use skylark_core::ids::{ConnId, RequestId};
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::request::Request;
use skylark_core::wire::sign;

use super::{Connections, InFlightRequest, State};
use crate::Purpose;
use crate::error::ClientError;
use crate::timers::{Timer, Timers};
use crate::transfer::RequestTimeout;

impl Connections {
    /// Returns `true` if a connection is open or being dialed.
    pub(crate) fn has_links(&self) -> bool {
        !self.conns.is_empty() || !self.dials.is_empty()
    }

    /// Returns `true` if a server has not yet responded to a token.
    pub(crate) fn is_authenticating(&self) -> bool {
        self.conns.values().any(|conn| conn.is_authenticating)
    }

    /// Sends the token on each connection that has not presented this version and has no authentication in flight.
    pub(crate) fn present_token(&mut self, now: Instant, timers: &mut Timers, token: &str, version: u32) {
        for (id, conn) in self.conns.iter_mut() {
            if conn.token_version == version || conn.is_authenticating {
                continue;
            }
            conn.token_version = version;
            conn.is_authenticating = true;
            self.next_request = self.next_request % i32::MAX + 1;
            let request_id = RequestId(self.next_request);
            let frame = sign::request(&Request::Authenticate { token }, request_id, false, None);
            let mut timeout = RequestTimeout::new(now, self.request_timeout);
            conn.progress.on_request(frame.len(), &mut timeout);
            self.outputs.push_back(Output::SendFrame { conn: *id, frame });
            timers.set_sooner(timeout.deadline, Timer::Requests);
            let address = conn.address.clone();
            let purpose = Purpose::Authenticate(*id, version);
            let pending = InFlightRequest { address, conn: Some(*id), timeout, oneway: false, purpose };
            self.requests.insert(request_id, Box::new(pending));
        }
    }

    /// Records the response to an authentication. Returns the server's address, and whether the connection still waits
    /// for its first accepted token.
    pub(crate) fn end_authentication(&mut self, conn: ConnId) -> Option<(Arc<str>, bool)> {
        let conn = self.conns.get_mut(&conn)?;
        conn.is_authenticating = false;
        Some((conn.address.clone(), !matches!(self.by_address.get(&conn.address)?.state, State::Up(_))))
    }

    /// Handles an authentication that got no response. An established connection presents the token again.
    pub(crate) fn on_authentication_failed(&mut self, now: Instant, conn: ConnId, error: &ClientError) {
        if self.end_authentication(conn).is_some_and(|(_, is_new)| is_new) {
            self.reject(now, conn, error);
        } else if let Some(conn) = self.conns.get_mut(&conn) {
            conn.token_version = 0;
        }
    }

    /// Rejects the new connections that wait for a token.
    pub(crate) fn reject_unauthenticated(&mut self, now: Instant, error: &ClientError) {
        let waiting = self.conns.iter().filter(|(_, conn)| !conn.is_authenticating && !self.is_up(&conn.address));
        for conn in waiting.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.reject(now, conn, error);
        }
    }

    /// Closes a connection that has not authenticated, and treats it as a failed dial.
    pub(crate) fn reject(&mut self, now: Instant, conn: ConnId, error: &ClientError) {
        if let Some(rejected) = self.conns.remove(&conn) {
            self.outputs.push_back(Output::Close { conn });
            self.back_off(now, &rejected.address, error);
        }
    }
}
