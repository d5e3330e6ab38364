//! Handles requests that manage users and ACL policies. A change is acknowledged after it is durable.
//!
//! Also tracks the principal of each connection. The broker needs the principal to authorize requests that do not name
//! their resource, and to authorize data that it pushes to a client. The authorization rules are in `skylark_core::auth`.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;

use crate::{Broker, HandlerResult};
use skylark_core::auth::{AccessControl, Principal, Users};
use skylark_core::ids::{Call, ConnId};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::wire::body::catalog::Kind;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::Auth;
use skylark_store::{Store, Table};

impl<S: Store> Broker<S> {
    /// Returns the current users, policies and revocations.
    #[must_use]
    pub fn access(&self) -> &Arc<AccessControl> {
        &self.tables.access
    }

    /// Applies [`Users::define_role`] to the token role of a standalone broker, and saves any change.
    pub fn define_token_role(&mut self, password: &str, policies: &[u8]) -> Result<(), Refusal> {
        let (role, mut users) = (&self.config.auth.tokens.role, self.tables.access.users().clone());
        users.define_role(role, password, policies)?;
        if users != *self.tables.access.users() {
            AccessControl::copy_user(&mut self.tables.access, role, &users);
            self.writer.mark_changed(Table::Users);
            self.enforce_access_control(None);
        }
        Ok(())
    }

    /// Records the principal for a connection's subsequent requests. Not called if authentication is disabled.
    pub(crate) fn set_principal(&mut self, conn: ConnId, principal: &Principal) {
        let earlier = self.clients.principals.insert(conn, principal.clone());
        if let (Some(Principal::Token(earlier)), Some(subject)) = (earlier, principal.subject())
            && earlier.grants != subject.grants
        {
            self.end_forbidden_reads(conn);
        }
        // The user may have been disabled or deleted since the request's signature was verified.
        self.close_if_revoked(conn);
    }

    /// Returns the principal and IP address of a connection.
    pub(crate) fn conn_identity(&self, conn: ConnId) -> (Principal, IpAddr) {
        (self.clients.principals.get(&conn).cloned().unwrap_or_default(), self.peer(conn).ip())
    }

    pub(crate) fn handle_auth_request(&mut self, call: Call, request: &Auth<'_>) -> HandlerResult<S::LogSlice> {
        self.check_lockout(request)?;
        #[cfg(feature = "raft")]
        if self.is_raft_node() && Users::changed_by(request).is_some() {
            return self.replicate_request(call, &skylark_core::wire::request::Request::Auth(*request));
        }
        // A tool that sends a change to each server can be slower than the catalog.
        let row = Users::changed_by(request).and_then(|name| self.tables.catalog.get(Kind::User, name));
        if row.is_some_and(|row| self.is_slave() || row.entry(&self.config.name).is_none())
            && self.tables.access.users().is_repeat(request)
        {
            return self.reply_when_durable(call, Table::Users);
        }
        if let Some(body) = AccessControl::handle(&mut self.tables.access, request, self.now.wall)? {
            return Ok(Some(Reply::Body(body)));
        }
        self.writer.mark_changed(Table::Users);
        self.enforce_access_control(Some(call.conn));
        self.reply_when_durable(call, Table::Users)
    }

    /// Applies changed permissions at once, before they are durable. Closes the connections of disabled or deleted users,
    /// which also ends their suspended requests and group memberships. The connection of the request that made the
    /// change stays open for the response.
    pub(crate) fn enforce_access_control(&mut self, caller: Option<ConnId>) {
        self.revoke_tokens_if_narrowed();
        self.publish_access_control();
        let conns = self.clients.principals.keys().copied();
        let others: Vec<ConnId> = conns.filter(|conn| Some(*conn) != caller && !self.awaits_forwarded(*conn)).collect();
        for conn in others {
            self.close_if_revoked(conn);
        }
    }

    /// Closes the connections of all token holders if their role has lost a permission. That ends their parked requests
    /// and subscriptions, which are authorized again when the clients reconnect.
    fn revoke_tokens_if_narrowed(&mut self) {
        let subjects = &mut self.clients.subjects;
        if subjects.access.as_ref().is_some_and(|earlier| self.tables.access.has_narrower_role_than(earlier)) {
            for (&conn, principal) in &self.clients.principals {
                if principal.subject().is_some() && subjects.revoked.insert(conn) {
                    self.out.push_back(Output::Close { conn });
                }
            }
        }
    }

    /// Closes a connection if its user is disabled or deleted, or its subject was disconnected.
    pub(crate) fn close_if_revoked(&mut self, conn: ConnId) {
        let principal = self.clients.principals.get(&conn).filter(|principal| **principal != Principal::Anonymous);
        let is_closing = self.clients.subjects.revoked.contains(&conn);
        if !is_closing && principal.is_some_and(|principal| !self.tables.access.is_active(principal)) {
            self.clients.subjects.revoked.extend(principal.and_then(Principal::subject).map(|_| conn));
            self.out.push_back(Output::Close { conn });
        }
    }

    pub(crate) fn publish_access_control(&mut self) {
        if self.tables.access.is_authentication_enabled() {
            self.clients.subjects.access = Some(Arc::clone(&self.tables.access));
            self.out.push_back(Output::Event(ServerEvent::AccessChanged(Arc::clone(&self.tables.access))));
        }
    }
}
