//! Handlers that serve consumers: pull, pop, send-back, queue assignment and consumer offsets.

pub mod assignment;
#[cfg(feature = "grpc")]
pub mod delivery;
pub mod light;
pub mod offsets;
pub mod pop;
pub mod pop_requests;
pub mod priority;
pub mod pull;
pub mod restart;
pub mod revive;
pub mod scan;
pub mod send_back;
pub mod source;
