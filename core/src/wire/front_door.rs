//! Skylark's additions to the protocol for a front door. Each request is the first frame of a connection, and never reaches
//! a state machine.

use super::encode;
use crate::prelude::*;

/// Asks a front door to pass the rest of the connection to the server at the address `to`.
pub const TUNNEL: i32 = 190_100;
/// Tells a server that a front door has opened the connection for the address `client`.
pub const INTRODUCE: i32 = 190_101;
/// The field of a route or a list of brokers whose addresses must be reached with [`TUNNEL`]. Its value is the
/// addresses of the NameServers, separated by `;`.
pub const TUNNELED: &str = "tunneled";

pub fn tunnel_request(to: &str) -> Vec<u8> {
    encode::extension(TUNNEL, &[("to", to)])
}

/// Returns whether a connection's first bytes are an [`INTRODUCE`] request, as Skylark encodes it.
pub fn is_introduction(bytes: &[u8]) -> bool {
    bytes.first() == Some(&0) && bytes.get(8..).is_some_and(|header| header.starts_with(b"{\"code\":190101,"))
}
