//! Skylark's sans-I/O core: all protocol, storage and client logic.
//!
//! This crate never opens a socket or file, starts a thread, reads a clock, runs an executor, logs, or draws external
//! randomness. Inputs arrive through `handle_*` methods, `poll_output` returns the effects to perform, and
//! `poll_timeout` returns the time at which a state machine must be called again. The native server, the browser and
//! the simulator drive the same state machines. The crate is internal and may change at any time, except for the items
//! that `skylark::client` exposes.
//!
//! Module dependencies point one way: `wire` < `record` < `store` < `session` < `machine` < `broker`, `namesrv`,
//! `client`. The last three do not depend on each other. To learn the code, follow a send request from
//! [`session::Session`], which decodes bytes into requests, through [`broker::Broker`].
#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(
    not(feature = "server"),
    allow(dead_code, unused_imports, unused_macros, reason = "the shared modules have helpers that only servers use")
)]

extern crate alloc;

pub mod allocate;
pub mod auth;
#[cfg(feature = "server")]
pub mod broker;
#[cfg(feature = "server")]
pub mod catalog;
#[cfg(any(feature = "client", feature = "raw-requests"))]
pub mod client;
pub mod ids;
pub mod machine;
#[cfg(feature = "server")]
pub mod namesrv;
pub mod output;
pub mod planted;
pub mod record;
pub mod session;
pub mod settings;
pub mod sorted;
pub mod store;
#[cfg(feature = "testing")]
#[path = "../tests/kit/mod.rs"]
pub mod testing;
pub mod text_encoding;
pub mod time;
pub mod wire;
