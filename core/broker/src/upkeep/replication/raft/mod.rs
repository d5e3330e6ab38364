//! Raft replication: leader election, log replication and membership changes, with the CommitLog as the Raft log.
//!
//! `node`, `storage` and `peers` hold the state. `drive` connects them to the broker, `entries` runs the `Ready` loop, and
//! `leadership` acts on the result of an election. The tables travel in the log as `change`s: `pending` and `metadata`
//! collect and propose them on the leader, and `apply` executes them on every node.

pub mod apply;
pub mod bootstrap;
pub mod change;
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
pub mod keys;
pub mod leadership;
pub mod locks;
mod log_start;
pub mod lost_log;
pub mod membership;
pub mod metadata;
pub mod node;
mod parts;
pub mod peers;
pub mod pending;
pub mod snapshot;
pub mod status;
pub mod storage;
pub mod table_sync;
pub mod transport;
