//! The bridge: a state machine without I/O that copies topics between a local and a remote cluster.
//!
//! The bridge is a client of both clusters. It has no queue of its own, because the source's log is the buffer. Each
//! source queue is a *lane*, which is copied in order to one destination queue. After every start, reconnect or
//! refusal, a lane asks the destination what it has, compares that with the source, and continues from there. A Skylark
//! destination stores a lane's messages exactly once, by conditional appends. At any other destination, the lane finds
//! its position by key, and a message can be stored twice.
//!
//! A driver runs a [`Bridge`] like any other [`Machine`](skylark_core::machine::Machine). [`Side::split`] tells it which
//! cluster an address belongs to.
//!
//! Invariants:
//! - The same seed and inputs produce the same outputs. Only the status and start positions depend on the wall clock.
//! - A message is copied, skipped as a loop or a repeat, dead-lettered or reported as lost. Any other failure pauses
//!   its lane.
//! - The committed offset of a queue never passes a message that a destination has not acknowledged.
//! - Memory use depends on the window and the number of lanes, and not on the backlog.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod backoff;
mod bridge;
mod center_reports;
mod cluster;
mod config;
mod context;
mod event;
mod lane;
mod pacer;
mod path;
mod position;
mod received;
mod record;
mod removed;
mod reports;
mod routes;
mod saved;
mod sources;
mod topic;
mod window;

pub use bridge::Bridge;
pub use config::{
    BridgeConfig, CONNECT_TIMEOUT_MS, ConfigError, DEFAULT_KEEPALIVE_MS, DEFAULT_WINDOW_BYTES, Endpoint,
    KEEPALIVE_RANGE_MS, MIN_WINDOW_BYTES, Mapping, Side, Start, TopicName, group_name, validate_name,
};
pub use event::{BridgeEvent, SourceQueue};
pub use lane::summary::{LaneSummary, copied_from, identity};
pub use topic::{MAX_LANES, inbound_lane_id};
