//! Tests the gRPC protocol with a raw client.

mod calls;
mod cluster;
mod connections;
mod limits;
pub mod support;
