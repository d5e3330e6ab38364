//! The base of Skylark's sans-I/O core: the protocol, the record format, settings, access control, and the interface of
//! a state machine.
//!
//! RocketMQ's four layers are crates on top of this one: `skylark-namesrv`, `skylark-broker`, `skylark-client-core` and
//! `skylark-store`. None of these crates opens a socket or file, starts a thread, reads a clock, runs an executor, logs,
//! or draws external randomness. Inputs arrive through `handle_*` methods, `poll_output` returns the effects to perform,
//! and `poll_timeout` returns the time at which a state machine must be called again. The native server, the browser and
//! the simulator drive the same state machines. The crates are internal and may change at any time, except for the items
//! that `skylark::client` exposes.
//!
//! To learn the code, follow a request from [`session::Session`], which decodes bytes, to [`machine::Machine`].
#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(
    not(feature = "server"),
    allow(dead_code, unused_imports, unused_macros, reason = "the shared modules have helpers that only servers use")
)]

extern crate alloc;

pub mod allocate;
pub mod auth;
pub mod backend;
#[cfg(feature = "server")]
pub mod catalog;
#[cfg(feature = "server")]
pub mod config;
pub mod ids;
pub mod machine;
mod named_enum;
pub mod ordered;
pub mod output;
pub mod planted;
pub mod prelude;
pub mod record;
pub mod retention;
pub mod session;
pub mod settings;
pub mod sorted;
#[cfg(feature = "testing")]
#[path = "../tests/kit/mod.rs"]
pub mod testing;
pub mod text_encoding;
pub mod time;
#[cfg(feature = "server")]
pub mod topic_attributes;
pub mod wire;
