//! Raft replication: leader election, log replication and membership changes, with the CommitLog as the Raft log.
//!
//! `state::replication::raft` holds the state. `drive` connects it to the broker, `entries` runs the `Ready` loop, and
//! `leadership` acts on the result of an election. The tables travel in the log as changes: `metadata` proposes them on
//! the leader, and `apply` executes them on every node.

pub mod apply;
pub mod bootstrap;
pub mod connections;
mod context;
pub mod drive;
pub mod entries;
pub mod forward;
mod generation;
pub mod health;
mod history;
pub mod identity;
mod inbound;
pub mod leadership;
pub mod locks;
mod log_start;
pub mod lost_log;
pub mod membership;
pub mod metadata;
mod parts;
pub mod snapshot;
pub mod status;
