//! Handlers that serve consumers: pull, pop, send-back, queue assignment and consumer offsets.

pub mod assignment;
pub mod batch;
#[cfg(feature = "grpc")]
pub mod delivery;
mod fences;
pub mod lease;
pub mod light;
pub mod offsets;
pub mod pop;
pub mod pop_requests;
pub mod priority;
pub mod pull;
pub mod receipt;
pub mod restart;
pub mod retry;
pub mod retry_topics;
pub mod revive;
pub mod scan;
pub mod send_back;
pub mod sharing;
