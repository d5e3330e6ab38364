//! Identifies the client of a connection.

use core::net::{IpAddr, SocketAddr};

use skylark_core::auth::Principal;
use skylark_core::ids::ConnId;
use skylark_core::output::Output;
use skylark_store::Store;

use crate::Broker;

impl<S: Store> Broker<S> {
    /// Returns the principal and IP address of a connection.
    pub(crate) fn conn_identity(&self, conn: ConnId) -> (Principal, IpAddr) {
        (self.clients.principals.get(&conn).cloned().unwrap_or_default(), self.peer(conn).ip())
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

    pub(crate) fn peer(&self, conn: ConnId) -> SocketAddr {
        self.clients.addrs.get(&conn).map_or(self.config.host, |addrs| addrs.peer)
    }

    /// Returns the class and the name of the principal that owns a connection's lanes and deduplication keys.
    pub(crate) fn owner_of(&self, conn: ConnId) -> (&str, &str) {
        match self.clients.principals.get(&conn) {
            Some(Principal::User(name)) => ("user", name),
            Some(Principal::Token(subject)) => ("subject", &subject.id),
            // The operator keeps the lanes that were opened before authentication was enabled.
            Some(Principal::Operator | Principal::Anonymous) | None => ("", ""),
        }
    }
}
