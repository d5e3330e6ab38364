//! Applies changed users and policies to the open connections.

use alloc::sync::Arc;

use skylark_core::auth::AccessControl;
use skylark_core::ids::ConnId;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::wire::sign::Credentials;
use skylark_store::Store;

use crate::Broker;

impl<S: Store> Broker<S> {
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
    pub(crate) fn revoke_tokens_if_narrowed(&mut self) {
        let subjects = &mut self.clients.subjects;
        if subjects.access.as_ref().is_some_and(|earlier| self.tables.access.has_narrower_role_than(earlier)) {
            for (&conn, principal) in &self.clients.principals {
                if principal.subject().is_some() && subjects.revoked.insert(conn) {
                    self.out.push_back(Output::Close { conn });
                }
            }
        }
    }

    /// Replaces `innerClientAuthenticationCredentials`.
    pub fn set_inner_credentials(&mut self, credentials: &Credentials) {
        self.config.auth.inner = Some(credentials.clone());
        AccessControl::set_inner(&mut self.tables.access, credentials);
        self.publish_access_control();
    }

    pub(crate) fn publish_access_control(&mut self) {
        if self.tables.access.is_authentication_enabled() {
            self.clients.subjects.access = Some(Arc::clone(&self.tables.access));
            self.clients.awaits_users = self.awaits_users();
            self.out.push_back(Output::Event(ServerEvent::AccessChanged(self.published_access())));
        }
    }

    /// Returns the users and policies with which the driver checks connections.
    #[must_use]
    pub fn published_access(&self) -> Arc<AccessControl> {
        let access = &self.tables.access;
        if self.awaits_users() { Arc::new(access.without_initial_password()) } else { Arc::clone(access) }
    }

    /// Returns whether this is a Raft node that has yet to get its group's tables, in which the initial password may have
    /// been replaced (SEC-5).
    pub(crate) fn awaits_users(&self) -> bool {
        #[cfg(feature = "raft")]
        if let Some(node) = &self.replication.raft {
            return node.is_new() || node.meta.lacks_tables;
        }
        false
    }
}
