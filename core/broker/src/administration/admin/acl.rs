//! Handles requests that manage users and ACL policies. A change is acknowledged after it is durable.
//!
//! Also tracks the principal of each connection. The broker needs the principal to authorize requests that do not name
//! their resource, and to authorize data that it pushes to a client. The authorization rules are in `skylark_core::auth`.

use alloc::sync::Arc;

use skylark_core::auth::{AccessControl, Principal, Users};
use skylark_core::ids::{Call, ConnId};
use skylark_core::wire::body::catalog::Kind;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::Auth;
use skylark_store::{Store, Table};

use crate::{Broker, HandlerResult};

impl<S: Store> Broker<S> {
    /// Returns the current users, policies and revocations.
    #[must_use]
    pub fn access(&self) -> &Arc<AccessControl> {
        &self.tables.access
    }

    /// Applies [`Users::define_role`] to the token role of a standalone broker, and saves any change.
    pub fn define_token_role(&mut self, password: &str, policies: &[u8]) -> Result<(), Refusal> {
        let role = &self.config.auth.tokens.role;
        let mut users = self.tables.access.users().clone();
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
}
