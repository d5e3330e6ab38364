//! The network code that the tools share with the servers.

pub mod exchange;
pub mod ws;

use std::time::Duration;

use skylark_client::internal::tls::{connector, tls_error};
use skylark_client::{Connector, TlsError};
use skylark_core::auth::Cidr;
use skylark_core::settings::TlsClient;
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

/// Returns a connector that trusts the system's root certificates, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`. It
/// presents the client certificate in `settings`, if there is one.
pub fn system_connector(settings: &TlsClient) -> Result<Connector, TlsError> {
    connector(
        settings,
        Some(|| {
            let message = "this host has no root certificates; install them, or set SSL_CERT_FILE to a PEM file";
            let roots = rustls_native_certs::load_native_certs().certs;
            if roots.is_empty() { Err(tls_error(message.into())) } else { Ok(roots) }
        }),
    )
}
