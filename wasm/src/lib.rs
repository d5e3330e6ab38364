//! Skylark for browsers and JavaScript runtimes: the core's state machines, driven by the JavaScript event loop. The
//! public API is the TypeScript in `wasm/npm`; this crate is the small internal layer below it.
//!
//! Cargo features select the modules:
//! - `driver` runs one state machine over connections (`conn`) on transports from `link`.
//! - `client` is the client behind the npm package.
//! - `bridge` copies topics between an embedded broker and a remote cluster.
//! - `single_node` is a cluster of one NameServer and one broker. `store` persists its data in IndexedDB or SQLite, and
//!   `guard` checks the requests of remote clients against the broker's users in `access`. `http` serves the HTTP API.
//! - `cluster_node` is one node of an in-browser cluster with several brokers, which also uses `store`.
//! - `commands` provides mqadmin's commands and `operator` the typed operations, independently of the other modules.
//!   `settings_file` parses the native server's settings.
//! - `convert`, `field_writer` and `events` convert values between Rust and JavaScript.
//!
//! Invariants:
//! - This crate contains no RocketMQ protocol logic.
//! - Invalid input causes an error, never a panic.
//! - JavaScript is called only while no `RefCell` is borrowed.

#![allow(
    clippy::cast_precision_loss,
    reason = "JavaScript numbers are f64, and all converted values are far below 2^53"
)]

/// An allocator whose code is 2.5 KB smaller than the default's. The wasm modules without a server use it, because they
/// allocate little and their download size matters.
#[cfg(all(
    any(feature = "bridge", feature = "client", feature = "tools"),
    target_arch = "wasm32",
    not(feature = "broker")
))]
#[global_allocator]
static ALLOCATOR: rlsf::SmallGlobalTlsf = rlsf::SmallGlobalTlsf::new();

#[cfg(feature = "broker")]
mod access;
#[cfg(feature = "client")]
mod admin;
#[cfg(feature = "bridge")]
mod bridge;
#[cfg(feature = "client")]
mod client;
#[cfg(feature = "member")]
mod cluster_node;
#[cfg(feature = "tools")]
mod commands;
#[cfg(any(feature = "bridge", feature = "client", feature = "broker"))]
mod conn;
#[cfg(any(feature = "bridge", feature = "client", feature = "broker"))]
mod convert;
#[cfg(any(feature = "bridge", feature = "client", feature = "broker"))]
mod driver;
#[cfg(feature = "broker")]
mod events;
#[cfg(feature = "client")]
mod field_writer;
#[cfg(feature = "broker")]
mod guard;
#[cfg(feature = "embedded")]
mod http;
#[cfg(any(feature = "bridge", feature = "client", feature = "broker"))]
mod link;
#[cfg(feature = "tools")]
mod operator;
#[cfg(any(feature = "bridge", feature = "client", feature = "broker", feature = "tools"))]
mod panic;
#[cfg(feature = "tools")]
mod settings_file;
#[cfg(feature = "broker")]
mod single_node;
#[cfg(feature = "broker")]
mod store;
