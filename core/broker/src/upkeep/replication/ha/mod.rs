//! Master/slave replication over Apache RocketMQ's HA protocol.
//!
//! `slaves` and `send_log` are the master's side. `master_link`, `fetch_log`, `divergence`, `sync_tables`,
//! `forward_offsets` and `synced_offsets` are the slave's side.

pub mod divergence;
pub mod fetch_log;
pub mod forward_offsets;
pub mod master_link;
pub mod send_log;
pub mod slaves;
pub mod sync_tables;
pub mod synced_offsets;
