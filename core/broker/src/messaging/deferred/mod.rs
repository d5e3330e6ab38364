//! Stores and delivers deferred messages. `state::deferred` describes them.

pub mod deliver;
pub mod divert;
#[cfg(feature = "raft")]
mod follow_timer;
pub mod timer;
pub mod transactions;
