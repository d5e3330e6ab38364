//! Floor 5, upkeep: what must be copied, saved or deleted?

pub mod access; // applies changed users to connections
pub mod bridge_status; // receives the reports of local bridges
pub mod edges; // the reports of a center's edges
pub mod expiry; // removes expired lite topics
pub mod persist; // saves the tables
pub mod replication; // master-slave replication and Raft
pub mod retention; // decides where the log may start
pub mod settings; // changes settings at runtime
