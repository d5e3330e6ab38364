//! Opens the connections to one cluster: TCP, then an optional proxy tunnel, optional TLS and an optional WebSocket.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::{Request, Response, StatusCode, header};
use hyper::body::Bytes;
use skylark_client::Connector;
use skylark_client::internal::socket::Socket;
use skylark_core::ids::ConnAddrs;
use skylark_core::settings::{TlsClient, is_address};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::address::{ClusterAddress, WebSocketUrl};
use super::proxy::Proxy;
use crate::net::configure_stream;
use crate::net::http::send;
use crate::net::ws::{self, WebSocket};

/// Timeout for all handshakes of a connection together. It ends before the state machine abandons the dial.
const DIAL_TIMEOUT: Duration = Duration::from_millis(skylark_bridge::CONNECT_TIMEOUT_MS - 1_000);
/// Maximum number of bytes of a server's explanation that an error repeats.
const MAX_EXPLANATION_BYTES: usize = 1024;

/// An open connection.
pub(super) struct Dialed {
    pub(super) socket: Socket,
    pub(super) addrs: ConnAddrs,
    pub(super) websocket: Option<WebSocket>,
}

/// Dials the servers of one cluster.
#[derive(Default)]
pub struct Dialer {
    /// Unset until the files in `tls_settings` have been loaded. Contains `None` for plaintext.
    tls: OnceLock<Option<Connector>>,
    tls_settings: TlsClient,
    proxy: Option<Proxy>,
    /// The reason why the environment's proxy is unusable. Every dial then fails, so that none bypasses the proxy.
    proxy_error: Option<String>,
    /// `HOST:PORT` and URL of each NameServer or gateway, or nothing if the transport is not WebSocket.
    urls: Vec<(String, WebSocketUrl)>,
    /// The index in `urls` of the entry that provides the URLs of brokers.
    for_brokers: AtomicUsize,
    /// An address that routes contain, and the address to dial instead.
    alias: Option<(String, String)>,
}

impl Dialer {
    /// Creates a dialer for the local cluster, which never uses a proxy.
    pub fn local(tls: Option<Connector>, alias: Option<(String, String)>) -> Self {
        Self { tls: OnceLock::from(tls), alias, ..Self::default() }
    }

    pub fn remote(cluster: &ClusterAddress, tls_settings: TlsClient, proxy: Result<Option<Proxy>, String>) -> Self {
        let urls = cluster.namesrvs.iter().cloned().zip(cluster.urls.iter().cloned()).collect();
        let proxy_error = proxy.as_ref().err().cloned();
        Self { tls_settings, proxy: proxy.unwrap_or_default(), proxy_error, urls, ..Self::default() }
    }

    /// Fails if the proxy or the TLS files are unusable.
    pub fn check(&self) -> Result<(), String> {
        self.proxy_error.clone().map_or_else(|| self.connector().map(drop), Err)
    }

    /// Returns the TLS connector, and loads its files if no earlier call could.
    fn connector(&self) -> Result<Option<&Connector>, String> {
        if let Some(loaded) = self.tls.get() {
            return Ok(loaded.as_ref());
        }
        let loaded = Connector::new(&self.tls_settings);
        let loaded = loaded.map_err(|error| format!("cannot set up TLS for the bridge: {error}"))?;
        Ok(self.tls.get_or_init(|| loaded).as_ref())
    }

    /// Connects to the NameServer or broker at `address` (`HOST:PORT`). The error is a phrase without secrets.
    pub(super) async fn dial(&self, address: &str) -> Result<Dialed, String> {
        self.check()?;
        // A broker's address comes from the NameServer, and becomes part of HTTP requests.
        if !is_address(address) {
            return Err("the address is not HOST:PORT; check the broker's --advertise (brokerIP1)".into());
        }
        let namesrv = self.urls.iter().position(|(namesrv, _)| namesrv == address);
        let index = namesrv.unwrap_or_else(|| self.for_brokers.load(Ordering::Relaxed));
        let dialing = async {
            match self.urls.get(index) {
                None => {
                    self.connect(self.alias.as_ref().filter(|(from, _)| from == address).map_or(address, |(_, to)| to))
                        .await
                }
                Some((gateway, url)) if url.is_gateway || namesrv.is_some() => {
                    let target = url.target(namesrv.is_none().then_some(address));
                    self.connect_websocket(gateway, &target, url.authorization.as_deref()).await
                }
                // The URL's credentials are for a reverse proxy at its own host.
                Some((_, url)) => self.connect_websocket(address, &url.target(None), None).await,
            }
        };
        let dialed = tokio::time::timeout(DIAL_TIMEOUT, Box::pin(dialing)).await;
        let dialed = dialed.unwrap_or_else(|_| {
            let proxy = self.proxy.as_ref().filter(|proxy| proxy.applies_to(address));
            let route = proxy.map_or_default(|proxy| format!(" through the proxy {proxy}"));
            Err(format!("timed out after {} s{route}", DIAL_TIMEOUT.as_secs()))
        });
        if self.urls.get(index).is_some_and(|(_, url)| url.is_gateway) {
            // Stay with a gateway that works, and otherwise try the next one.
            self.for_brokers.store((index + usize::from(dialed.is_err())) % self.urls.len(), Ordering::Relaxed);
        }
        dialed
    }

    async fn connect(&self, server: &str) -> Result<Dialed, String> {
        let proxy = self.proxy.as_ref().filter(|proxy| proxy.applies_to(server));
        let mut stream = match proxy {
            None => TcpStream::connect(server).await.map_err(describe)?,
            Some(proxy) => TcpStream::connect(&proxy.address)
                .await
                .map_err(|error| format!("cannot connect to the proxy {proxy}: {}", describe(error)))?,
        };
        configure_stream(&stream);
        let addrs = ConnAddrs::new(stream.peer_addr().map_err(describe)?, stream.local_addr().map_err(describe)?);
        if let Some(proxy) = proxy {
            proxy.open_tunnel(&mut stream, server).await?;
        }
        let socket = match self.connector()? {
            Some(tls) => tls.connect(server, stream).await.map_err(|error| format!("TLS handshake failed: {error}"))?,
            None => Socket::Plain(stream),
        };
        Ok(Dialed { socket, addrs, websocket: None })
    }

    async fn connect_websocket(
        &self,
        server: &str,
        target: &str,
        authorization: Option<&str>,
    ) -> Result<Dialed, String> {
        let Dialed { mut socket, addrs, .. } = self.connect(server).await?;
        let host = server.strip_suffix(if self.connector()?.is_some() { ":443" } else { ":80" }).unwrap_or(server);
        let key = tungstenite::handshake::client::generate_key();
        let mut request = Request::get(target)
            .header(header::HOST, host)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_KEY, &key);
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let failed = |error| format!("WebSocket handshake failed: {}", describe(error));
        let (response, first) = send(&mut socket, request, MAX_EXPLANATION_BYTES).await.map_err(failed)?;
        let accept = response.headers().get(header::SEC_WEBSOCKET_ACCEPT);
        let is_accepted = accept.is_some_and(|accept| *accept == ws::accept_key(key.as_bytes()));
        if response.status() != StatusCode::SWITCHING_PROTOCOLS || !is_accepted {
            let status = response.status().as_u16();
            return Err(format!(
                "{server} refused the WebSocket with status {status}{}",
                explanation(response, target)
            ));
        }
        let websocket = confirm(&mut socket, first.into()).await.map_err(failed)?;
        Ok(Dialed { socket, addrs, websocket: Some(websocket) })
    }
}

/// Waits for the server's first frame. A relay accepts the WebSocket before it dials the broker, and then either confirms
/// the connection or closes it with a reason. Other servers send nothing unasked, so a ping makes them respond.
/// `bytes` have arrived with the handshake.
async fn confirm(socket: &mut Socket, mut bytes: Vec<u8>) -> io::Result<WebSocket> {
    // If the relay has closed the connection already, its reason is more useful than the error of this write.
    let _ = socket.write_all(&ws::client_ping()).await.and(socket.flush().await);
    let mut websocket = WebSocket::client();
    if bytes.is_empty() {
        socket.take(256).read_buf(&mut bytes).await?;
    }
    if websocket.decode(&mut bytes) > 0 {
        return Err(io::Error::other("the server does not speak RocketMQ's protocol; check the URL's path"));
    }
    if bytes.is_empty() || websocket.close_code().is_some() {
        let reason = websocket.close_reason();
        return Err(io::Error::other(if reason.is_empty() { "the server closed the connection" } else { &reason }));
    }
    Ok(websocket)
}

/// Returns `: TEXT` if the body of a refusal is plain text, as Skylark's is, and otherwise a remedy.
fn explanation(response: Response<io::Result<Bytes>>, target: &str) -> String {
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_text = kind.is_some_and(|value| value.as_bytes().starts_with(b"text/plain"));
    let body = response.into_body().ok().filter(|_| is_text).unwrap_or_default();
    let text = String::from_utf8_lossy(&body);
    // Some servers repeat the request's URL, which may contain a token.
    if text.trim().is_empty() || target.contains("token=") && text.contains("token=") {
        return "; check the URL and its credentials".into();
    }
    format!(": {}", text.trim().trim_end_matches('.'))
}

fn describe(error: io::Error) -> String {
    if error.kind() == io::ErrorKind::ConnectionRefused { "connection refused".into() } else { error.to_string() }
}
