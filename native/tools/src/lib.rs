//! The commands of `skylark` that run no server, and the code that they share with the servers.
//!
//! This crate does not depend on the broker, so a change to the broker does not rebuild it. It is internal.

// This module comes first, because the others use its macro.
#[macro_use]
pub mod terminal;

pub mod args;
pub mod backup;
pub mod bench;
pub mod bridge_driver;
pub mod commands;
pub mod net;
pub mod random;
pub mod shutdown;
