//! The network code that the tools share with the servers.

pub mod exchange;
pub mod http;
pub mod ws;

use std::time::Duration;

use skylark_core::auth::Cidr;
use tokio::net::TcpStream;

/// Timeout for the final write and the shutdown of a closing connection.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Parses a network such as `10.0.0.0/8`, or a single address. An IPv6 address may be in brackets.
pub fn parse_network(text: &str) -> Result<Cidr, String> {
    let (address, prefix) = text.split_at(text.find('/').unwrap_or(text.len()));
    let address = address.trim_start_matches('[').trim_end_matches(']');
    Cidr::parse(&format!("{address}{prefix}"))
        .map_err(|_| format!("invalid network {text:?}: expected an IP address or CIDR notation, such as 10.0.0.0/8"))
}

/// Disables Nagle's algorithm, and limits the unsent bytes that the kernel buffers.
///
/// Linux otherwise buffers megabytes and wakes the writer only when a third of them are sent. On a slow link that takes
/// minutes, so a healthy transfer would look like a stalled one. Bytes in flight are not limited.
pub fn configure_stream(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(128 << 10);
}
