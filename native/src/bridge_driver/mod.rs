//! Runs a [`skylark_bridge::Bridge`] on Tokio, inside `skylark up` or as `skylark bridge`.
//!
//! [`driver`] executes the state machine's outputs, [`dial`] opens its connections, and [`status_log`] logs its status.

mod address;
mod dial;
mod driver;
mod http;
mod proxy;
mod status_log;

pub(crate) use address::ClusterAddress;
pub(crate) use dial::Dialer;
pub(crate) use driver::{Access, RunningBridge};
pub(crate) use proxy::Proxy;
