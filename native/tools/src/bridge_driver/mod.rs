//! Runs a [`skylark_bridge::Bridge`] on Tokio, inside `skylark up` or as `skylark bridge`.
//!
//! `driver` executes the state machine's outputs, `dial` opens its connections, and `status_log` logs its status.

mod address;
mod dial;
mod driver;
mod proxy;
mod status_log;

pub use address::ClusterAddress;
pub use dial::Dialer;
pub use driver::{Access, RunningBridge};
pub use proxy::Proxy;
