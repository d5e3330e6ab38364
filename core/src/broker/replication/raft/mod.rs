//! Raft replication: leader election, log replication and membership changes, with the CommitLog as the Raft log.
//!
//! `node`, `storage` and `peers` hold the state. `drive` runs the `Ready` loop, and `leadership` acts on the result of
//! an election.

pub mod bootstrap;
pub mod connections;
pub mod drive;
pub mod health;
pub mod identity;
pub mod leadership;
pub mod lock_change;
pub mod locks;
pub mod lost_log;
pub mod membership;
pub mod metadata;
pub mod node;
mod outbound;
pub mod peers;
pub mod settings;
pub mod storage;
pub mod transport;
