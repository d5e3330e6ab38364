//! Skylark for native platforms: the implementation of the `skylark` binary.
//!
//! This crate contains the I/O drivers; all RocketMQ protocol logic is in `skylark-core`. A connection is accepted by
//! `server::listen`, read and written by `server::conn`, and its requests reach the state machine through
//! `server::engine`. The same port also serves HTTP and WebSocket (`server::http`), with or without TLS ([`tls`]). The
//! command line is in [`cli`].
//!
//! Only [`client`], a re-export of the `skylark-client` crate, is a stable public API. Everything else is internal and
//! may change in any release.

// This module comes first, because the others use its macro.
#[cfg(feature = "server")]
#[macro_use]
mod terminal;

#[cfg(feature = "server")]
pub mod bench;
#[cfg(feature = "server")]
mod bridge_driver;
#[cfg(feature = "server")]
pub mod cli;
#[cfg(feature = "server")]
pub mod jwt;
#[cfg(feature = "server")]
pub mod server;
#[cfg(feature = "server")]
mod startup;
pub mod store;
#[cfg(feature = "server")]
pub mod tls;

#[cfg(feature = "server")]
pub use skylark_client as client;
#[cfg(feature = "server")]
use skylark_client::internal::clock;
use skylark_core::text_encoding;

#[cfg(all(test, feature = "server"))]
mod tests;
