//! Prepares an accepted connection: learns who the client is, performs the TLS handshake, and reads enough to detect the
//! protocol.
//!
//! Invariant: only a trusted proxy, or a front door with the cluster's inner credentials, can name another client address.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use proxy_header::{ParseConfig, ProxyHeader};
use skylark_core::auth::TrustedProxies;
use skylark_core::ids::ConnAddrs;
use skylark_tools::net::ws::WebSocket;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use super::budget::Reservation;
use super::descriptors::Throttle;
use super::forward::Client;
use super::grpc;
use crate::tls::{self, Acceptor, Socket};

/// The first byte of a TLS ClientHello.
const TLS_HANDSHAKE_BYTE: u8 = 0x16;
/// Size of the buffer for a new connection's first read, and the maximum size of a PROXY protocol header.
const FIRST_READ_BYTES: usize = 4 << 10;
/// The start of a header of each version of the PROXY protocol.
const PROXY_SIGNATURES: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"];

/// A connection that a listener has accepted.
pub(crate) struct Accepted {
    pub(crate) socket: Socket,
    pub(crate) source: Source,
    pub(crate) reservation: Reservation,
    /// The input that has been read but not handled.
    pub(crate) bytes: Vec<u8>,
    /// Whether the connection is plaintext although the port requires TLS.
    pub(crate) lacks_tls: bool,
    pub(crate) websocket: Option<WebSocket>,
    /// The server that a WebSocket's URL names.
    pub(crate) to: Option<String>,
}

/// The sender of a connection's bytes.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) addrs: ConnAddrs,
    /// Whether the connection uses TLS, or a front door has applied the rules for plaintext to the client's.
    pub(crate) is_tls: bool,
    /// Whether the client has presented the operator token.
    pub(crate) is_operator: bool,
    pub(crate) trusted_proxies: Arc<TrustedProxies>,
}

impl From<ConnAddrs> for Source {
    fn from(addrs: ConnAddrs) -> Self {
        Self { addrs, is_tls: false, is_operator: false, trusted_proxies: Arc::default() }
    }
}

impl Source {
    pub(crate) fn client(&self) -> Client {
        Client { address: self.addrs.peer, is_operator: self.is_operator }
    }

    /// Returns the time for which an idle HTTP connection stays open, if the sender is a trusted proxy.
    pub(crate) fn proxy_idle_timeout(&self) -> Option<Duration> {
        self.trusts(self.addrs.peer.ip()).then(|| Duration::from_secs(self.trusted_proxies.idle_seconds))
    }

    fn trusts(&self, ip: IpAddr) -> bool {
        self.trusted_proxies.networks.0.iter().any(|network| network.contains(ip))
    }

    /// Returns the sender of one request. Each proxy appends its peer to `X-Forwarded-For`, so the client is the last entry
    /// that is not a trusted proxy.
    pub(crate) fn of_request(&self, headers: &HeaderMap) -> Self {
        let mut source = self.clone();
        if !self.trusts(self.addrs.peer.ip()) {
            return source;
        }
        source.is_tls |= headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
        let lists = headers.get_all("x-forwarded-for").iter();
        for entry in lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b',')).rev() {
            let entry = str::from_utf8(entry).unwrap_or_default().trim();
            let Ok(ip) = entry.parse().or_else(|_| entry.parse().map(|address: SocketAddr| address.ip())) else {
                break;
            };
            source.addrs.peer.set_ip(ip.to_canonical());
            if !self.trusts(ip.to_canonical()) {
                break;
            }
        }
        source
    }
}

impl Accepted {
    pub(super) async fn start(
        mut stream: TcpStream,
        mut source: Source,
        mut reservation: Reservation,
        tls: Option<&Acceptor>,
    ) -> io::Result<Self> {
        static HANDSHAKES: Throttle = Throttle::new();
        static PROXIES: Throttle = Throttle::new();
        let mut bytes = Vec::new();
        let mut first = [0];
        if source.trusts(source.addrs.peer.ip())
            && let Some(client) = read_proxy_header(&mut stream, &mut bytes).await?
        {
            source.addrs = ConnAddrs::new(client, source.addrs.local);
            reservation.set_address(client.ip());
        }
        if bytes.is_empty() {
            stream.peek(&mut first).await?;
        }
        let peer = source.addrs.peer;
        let socket = match tls.filter(|_| first == [TLS_HANDSHAKE_BYTE]) {
            Some(_) if !reservation.resize(tls::HANDSHAKE_BYTES) => {
                return Err(io::Error::other("too many TLS handshakes are in progress"));
            }
            Some(tls) => tls.accept(stream).await.inspect_err(|error| {
                if error.kind() == io::ErrorKind::InvalidData {
                    HANDSHAKES.warn(format_args!("the TLS handshake with {peer} failed: {error}"));
                }
            })?,
            None => Socket::Plain(stream),
        };
        // Shrinking a reservation never fails.
        let _ = reservation.resize(socket.heap_size());
        source.is_tls = matches!(socket, Socket::Tls(_));
        let lacks_tls = !source.is_tls && tls.is_some_and(Acceptor::is_enforcing);
        let mut accepted = Self { socket, source, reservation, bytes, lacks_tls, websocket: None, to: None };
        accepted.read_first_bytes().await?;
        if PROXY_SIGNATURES.iter().any(|signature| accepted.bytes.starts_with(signature)) {
            PROXIES.warn(format_args!(
                "refused a PROXY protocol header from {peer}; if it is your load balancer, add it to trustedProxies"
            ));
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(accepted)
    }

    /// Reads enough bytes to detect the protocol, unless the peer closes the connection first.
    pub(super) async fn read_first_bytes(&mut self) -> io::Result<()> {
        self.bytes.reserve(FIRST_READ_BYTES);
        let is_undecided = |bytes: &[u8]| bytes.len() < grpc::PREFACE.len() && grpc::PREFACE.starts_with(bytes);
        while is_undecided(&self.bytes) && self.socket.read_buf(&mut self.bytes).await? > 0 {}
        Ok(())
    }
}

/// Reads a PROXY protocol header, if there is one, and nothing beyond it. Input that only began like one remains in `read`.
async fn read_proxy_header(stream: &mut TcpStream, read: &mut Vec<u8>) -> io::Result<Option<SocketAddr>> {
    loop {
        let before = read.len();
        read.resize(FIRST_READ_BYTES, 0);
        let len = before + stream.peek(&mut read[before..]).await?;
        read.truncate(len);
        if len == before || !PROXY_SIGNATURES.iter().any(|it| it.starts_with(read) || read.starts_with(it)) {
            read.truncate(before);
            return Ok(None);
        }
        match ProxyHeader::parse(read, ParseConfig::default()) {
            Ok((header, len)) => {
                let client = header.proxied_address().map(|address| address.source);
                stream.read_exact(read.get_mut(before..len).unwrap_or_default()).await?;
                read.clear();
                return Ok(client);
            }
            Err(proxy_header::Error::BufferTooShort) => stream.read_exact(&mut read[before..]).await?,
            Err(error) => return Err(io::Error::other(format!("invalid PROXY protocol header: {error}"))),
        };
    }
}
