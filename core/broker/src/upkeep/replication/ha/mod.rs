//! Master/slave replication over Apache RocketMQ's HA protocol.
//!
//! `send_log` is the master's side. `fetch_log`, `divergence`, `sync_tables` and `forward_offsets` are the slave's side.

pub mod divergence;
pub mod fetch_log;
pub mod forward_offsets;
pub mod send_log;
pub mod sync_tables;
