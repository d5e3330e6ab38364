//! A broker's view of its replicas, in one form for Raft groups and for master-slave replication.

use skylark_core::prelude::*;
use skylark_core::time::Unix;

#[derive(Debug)]
pub struct ReplicationStatus {
    /// One of `none`, `async`, `sync` and `raft`.
    pub mode: &'static str,
    /// The time of this status.
    pub now: Unix,
    /// The id of the reporting Raft node, such as `n0`.
    pub node_id: Option<String>,
    pub term: Option<u64>,
    pub leader: Option<String>,
    /// All nodes of a Raft group, or a master's connected and departed slaves.
    pub members: Vec<ReplicaStatus>,
}

/// A Raft node or a slave. A field is `None` if the reporting broker does not know its value.
#[derive(Debug)]
pub struct ReplicaStatus {
    /// A Raft node's id, or the address from which a slave connected.
    pub id: String,
    /// The address for clients.
    pub address: Option<String>,
    /// The address for replication.
    pub peer_address: Option<String>,
    /// One of `leader`, `follower`, `candidate`, `learner` and `slave`.
    pub role: &'static str,
    pub is_up: Option<bool>,
    /// The number of log bytes that the replica has not acknowledged.
    pub lag_bytes: Option<u64>,
    /// The time in ms since the replica last responded.
    pub last_contact_ms: Option<u64>,
}
