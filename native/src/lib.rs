//! Skylark for native platforms: the implementation of the `skylark` binary.
//!
//! This crate contains the I/O drivers; all RocketMQ protocol logic is in the core crates. A connection is accepted by
//! `server::listen`, read and written by `server::conn`, and its requests reach the state machine through
//! `server::engine`. The same port also serves HTTP and WebSocket (`server::http`), with or without TLS ([`tls`]). The
//! command line is in [`cli`].
//!
//! Only [`client`], a re-export of the `skylark-client` crate, is a stable public API. Everything else is internal and
//! may change in any release.

pub mod cli;
pub mod jwt;
pub mod server;
mod startup;
pub mod tls;

pub use skylark_client as client;
use skylark_client::internal::clock;

#[cfg(test)]
mod tests;
