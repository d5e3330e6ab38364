//! A TLS client that accepts any certificate, as the Java and Go gRPC clients do by default.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use skylark::client::Connector;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Connects to `address` and offers the ALPN `protocols`.
pub(super) async fn connect(address: &str, protocols: &[&str]) -> TlsStream<TcpStream> {
    let mut config = ClientConfig::clone(&Connector::unverified().expect("a TLS connector").rustls_config());
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    let name = ServerName::try_from("localhost").expect("a server name");
    TlsConnector::from(Arc::new(config)).connect(name, super::dial(address).await).await.expect("a TLS handshake")
}

/// Returns the protocol that the server at `address` selects from `protocols`.
pub fn negotiate(address: &str, protocols: &[&str]) -> Option<String> {
    let stream = super::block_on(connect(address, protocols));
    stream.get_ref().1.alpn_protocol().map(|protocol| String::from_utf8_lossy(protocol).into())
}
