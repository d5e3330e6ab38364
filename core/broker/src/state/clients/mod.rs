//! In-memory state of connected clients: group membership, subscriptions, queue locks, quotas and forwarded requests.
//! Only the holders of queue locks are persisted.

pub mod claims;
pub mod filter;
pub mod forward;
pub mod forwarded;
pub mod groups;
mod identity;
pub mod locks;
pub mod quotas;
pub mod readers;
pub mod rebalances;
mod replies;
pub mod subject_requests;
pub mod subjects;
pub mod throttle;
pub mod unserved;

use skylark_core::auth::Principal;
use skylark_core::ids::{ConnAddrs, ConnId};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;

use claims::QueueClaims;
use filter::FilterCache;
use forwarded::ForwardedRequest;
use groups::ConnectedGroups;
use locks::{PendingGrant, QueueLocks};
use quotas::Quotas;
use subjects::Subjects;

/// The broker's state for all connected clients.
#[derive(Debug, Default)]
pub struct Clients {
    /// The addresses of each connection.
    pub addrs: OrdMap<ConnId, ConnAddrs>,
    /// The principal of each authenticated connection.
    pub principals: OrdMap<ConnId, Principal>,
    /// The value of `Broker::awaits_users` when the driver last got the users.
    pub awaits_users: bool,
    pub groups: ConnectedGroups,
    pub rebalances: rebalances::Rebalances,
    pub filters: FilterCache,
    pub readers: readers::Readers,
    pub claims: QueueClaims,
    /// The member that last pulled or committed each queue, among the members that report no read mode.
    pub pullers: QueueClaims,
    pub locks: QueueLocks,
    /// Lock requests that wait until their holder is saved, oldest first.
    pub pending_grants: Vec<PendingGrant>,
    pub quotas: Quotas,
    pub subjects: Subjects,
    pub unserved: unserved::Unserved,
    /// The topics for which a move of keys has refused a producer that cannot prove its route.
    pub paused_topics: OrdSet<String>,
    /// Forwarded requests that are waiting for a response.
    pub forwarded: Vec<ForwardedRequest>,
}
