//! Maps the client ids of producers to their connections, and detects two running clients with the same id.

use super::EXPIRY_MS;
use skylark_core::auth::Principal;
use skylark_core::ids::ConnId;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Instant;

/// A client with at least one producer. In request-reply messaging, the broker pushes replies to such clients.
#[derive(Debug)]
pub(super) struct ProducerClient {
    pub(super) principal: Principal,
    /// The connection on which the client has a registered producer. `None` while the client is disconnected.
    pub(super) conn: Option<ConnId>,
    last_seen: Instant,
    /// Whether another client with this id has been reported since `conn` was set.
    is_duplicate_reported: bool,
}

/// Producer clients by client id.
///
/// In request-reply messaging, the broker routes a reply by the requester's client id, which every consumer of the
/// request can see. To keep another user from receiving the replies, an id is reserved for the user who first claimed
/// it. The reservation lasts until the heartbeat timeout, even if the connection drops.
#[derive(Debug, Default)]
pub(super) struct ProducerClients(pub(super) OrdMap<String, ProducerClient>);

impl ProducerClients {
    /// Records a producer's heartbeat, unless another user has reserved the client id. `joined` is `true` if the
    /// producer is new on this connection.
    ///
    /// Returns the connection of another running client with the same id, once. After a reconnect, the old connection
    /// may still look open, so a duplicate is certain only when the older connection sends another heartbeat.
    pub(super) fn on_heartbeat(
        &mut self,
        now: Instant,
        id: &str,
        (conn, principal): (ConnId, &Principal),
        joined: bool,
    ) -> Option<ConnId> {
        match self.0.get_mut(id) {
            Some(client) if client.principal == *principal => {
                client.last_seen = now;
                if joined || client.conn.is_none() {
                    client.conn = Some(conn);
                    client.is_duplicate_reported = false;
                } else if client.conn != Some(conn) && !client.is_duplicate_reported {
                    client.is_duplicate_reported = true;
                    return client.conn;
                }
            }
            Some(client) if !client.is_expired(now) => {}
            _ => {
                let principal = principal.clone();
                let conn = Some(conn);
                self.0.insert(
                    id.into(),
                    ProducerClient { principal, conn, last_seen: now, is_duplicate_reported: false },
                );
            }
        }
        None
    }

    pub(super) fn leave(&mut self, id: &str, conn: ConnId) {
        if self.0.get_mut(id).is_some_and(|client| !client.detach(conn)) {
            self.0.remove(id);
        }
    }

    /// Releases a producer's previous client id after its connection switches to a new one. Otherwise one connection
    /// could reserve any number of client ids.
    pub(super) fn release_id(&mut self, old: &str, conn: ConnId) {
        if self.0.get(old).is_some_and(|client| client.conn == Some(conn)) {
            self.0.remove(old);
        }
    }
}

impl ProducerClient {
    /// Detaches the client from `conn` and returns whether to keep its entry.
    ///
    /// An authenticated client keeps its entry after it disconnects, so that other users cannot claim its client id. A
    /// disconnected anonymous client does not, because short-lived clients would otherwise accumulate entries without
    /// limit.
    fn detach(&mut self, conn: ConnId) -> bool {
        self.conn = self.conn.filter(|current| *current != conn);
        self.conn.is_some() || self.principal != Principal::Anonymous
    }

    pub(super) fn is_expired(&self, now: Instant) -> bool {
        now.ms_since(self.last_seen) > EXPIRY_MS
    }
}
