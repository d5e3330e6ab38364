//! A WebSocket-to-TCP relay that lets browser clients reach all servers of a cluster through one address.
//!
//! A browser client opens one WebSocket per server and names the server in the URL: `/ws?to=HOST:PORT`. The gateway
//! connects to that server over TCP and relays bytes in both directions. Without `to`, it connects to a NameServer.
//! [`HttpRouter`] decides which clients may open a WebSocket, as on every other port.
//!
//! Invariant (SEC-12): the gateway connects only to brokers that are registered with the NameServer and are in a
//! network that the operator has allowed.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skylark_core::auth::Cidr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::sync::Mutex;
use tracing::{debug, warn};

use crate::client::Client;
use crate::server::budget::{Budgets, Reservation, frame_timeout};
use crate::server::conn::{CLOSE_TIMEOUT, IDLE_TIMEOUT};
use crate::server::http::ws::{self, CloseCode, WebSocket};
use crate::server::http::{HttpRequest, HttpResponse, HttpRouter, MAX_HEADER_BYTES, StatusEndpoint};
use crate::server::listen::Listener;
use crate::tls::{Connector, Socket};

/// Size of the read buffer for each direction, in bytes. Each read from the server becomes one WebSocket message.
const READ_BYTES: usize = ws::MAX_MESSAGE_BYTES;
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which the broker list is cached. A request for an address that is not in the list triggers an earlier
/// refresh, at most once per [`MIN_REFRESH_INTERVAL`].
const BROKER_CACHE_TTL: Duration = Duration::from_secs(30);
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Parses a network such as `10.0.0.0/8`, or a single address. An IPv6 address may be in brackets.
pub fn parse_network(text: &str) -> Result<Cidr, String> {
    let (address, prefix) = text.split_at(text.find('/').unwrap_or(text.len()));
    let address = address.trim_start_matches('[').trim_end_matches(']');
    Cidr::parse(&format!("{address}{prefix}"))
        .map_err(|_| format!("invalid network {text:?}: expected an IP address or CIDR notation, such as 10.0.0.0/8"))
}

/// A gateway to one cluster.
#[derive(Debug)]
pub struct Gateway {
    /// Handles HTTP requests and checks their origin and token.
    pub router: HttpRouter,
    /// Fetches the broker list from the NameServer.
    pub client: Client,
    /// NameServer addresses, as `HOST:PORT`. Clients are relayed to the first one that accepts the connection.
    pub namesrvs: Vec<String>,
    /// The networks in which brokers may be reached.
    pub allowed: Vec<Cidr>,
    /// TLS connector for connections to the servers. `None` means plaintext.
    pub tls: Option<Connector>,
    /// Cached broker addresses, and when they were fetched.
    pub brokers: Mutex<Option<(Instant, HashSet<String>)>>,
}

impl Gateway {
    /// Accepts and relays connections until the task is dropped.
    pub async fn serve(self, listener: Listener) {
        let (gateway, budgets, socket) = (Arc::new(self), Arc::new(Budgets::default()), listener.into_socket());
        loop {
            match socket.accept().await {
                Ok((stream, peer)) => {
                    if let Some(reservation) = budgets.admit(peer.ip()) {
                        let gateway = Arc::clone(&gateway);
                        tokio::spawn(async move { gateway.handle_connection(stream, peer, reservation).await });
                    } else {
                        debug!(%peer, "connection rejected: too many connections");
                    }
                }
                Err(error) => {
                    warn!(%error, "cannot accept a connection; raise the open file limit (ulimit -n)");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    async fn handle_connection(&self, mut stream: TcpStream, peer: SocketAddr, mut reservation: Reservation) {
        let Ok(local) = stream.local_addr() else { return };
        let _ = stream.set_nodelay(true);
        let Ok(Ok(Some((request, rest)))) = tokio::time::timeout(frame_timeout(0), read_request(&mut stream)).await
        else {
            return;
        };
        let mut response = self.router.respond(&request, local);
        match response.pending_endpoint() {
            Some(StatusEndpoint::Ready) => response.set_body("ok\n".into(), true),
            Some(StatusEndpoint::Metrics) => {
                response.set_body(format!("skylark_connections {}\n", reservation.connections()), true);
            }
            None => {}
        }
        let upgraded = response.status == 101;
        // Close the connection after the response unless it was upgraded.
        response.keep_alive = false;
        let (header, file) = response.encode();
        if stream.write_all(&header).await.and(stream.write_all(file).await).is_err() || !upgraded {
            let _ = stream.shutdown().await;
            return;
        }
        let server = match self.connect_upstream(request.to.as_deref()).await {
            Ok(server) => server,
            Err(reason) => {
                warn!(%peer, "{reason}");
                let _ = stream.write_all(&ws::error_close_frame(&reason)).await;
                let _ = stream.shutdown().await;
                return;
            }
        };
        if !reservation.resize(2 * READ_BYTES) {
            debug!(%peer, "connection closed: the server has reached its memory limit for connection buffers");
            return;
        }
        let ((browser_in, browser_out), (server_in, server_out)) =
            (tokio::io::split(Socket::Plain(stream)), tokio::io::split(server));
        let browser_out = Mutex::new(browser_out);
        let mut downstream = pin!(to_browser(server_in, &browser_out, reservation));
        tokio::select! {
            () = to_server(browser_in, &browser_out, server_out, rest) => {
                // The browser has finished. Wait for the server to read the remaining bytes and close its side. Closing
                // the server connection while responses are unread would reset it, and the server could lose those
                // bytes.
                let _ = tokio::time::timeout(CLOSE_TIMEOUT, downstream).await;
            }
            () = &mut downstream => {}
        }
    }

    /// Connects to the broker at `to`, or to a NameServer if `to` is `None`.
    async fn connect_upstream(&self, to: Option<&str>) -> Result<Socket, String> {
        if let Some(to) = to {
            let allowed = self.resolve_allowed(to).await?;
            let dialed = self.dial(to, &allowed[..]).await;
            return dialed.map_err(|reason| format!("{reason}; check the broker's --advertise (brokerIP1)"));
        }
        let mut reason = String::new();
        for namesrv in &self.namesrvs {
            match self.dial(namesrv, namesrv.as_str()).await {
                Ok(socket) => return Ok(socket),
                Err(error) => reason = error,
            }
        }
        Err(reason)
    }

    /// Connects to `target`. With TLS, the server's certificate must be valid for the host in `address`.
    async fn dial(&self, address: &str, target: impl ToSocketAddrs) -> Result<Socket, String> {
        let connect = async {
            let stream = TcpStream::connect(target).await?;
            stream.set_nodelay(true)?;
            match &self.tls {
                Some(tls) => tls.connect(address, stream).await,
                None => Ok(Socket::Plain(stream)),
            }
        };
        match tokio::time::timeout(DIAL_TIMEOUT, connect).await {
            Ok(result) => result.map_err(|error| format!("the gateway cannot connect to {address}: {error}")),
            Err(_) => Err(format!("the gateway timed out connecting to {address}")),
        }
    }

    /// Resolves a client-supplied broker address and returns the results that are allowed. The caller must dial these,
    /// because a second DNS lookup could give a different result.
    async fn resolve_allowed(&self, to: &str) -> Result<Vec<SocketAddr>, String> {
        if !self.is_broker(to).await? {
            return Err(format!(
                "the gateway rejected {to}: no broker with that address is registered with the NameServer"
            ));
        }
        let mut addresses: Vec<_> = tokio::net::lookup_host(to).await.into_iter().flatten().collect();
        let first = addresses.first().ok_or_else(|| format!("the gateway cannot resolve the broker address {to}"))?;
        let ip = first.ip().to_canonical();
        addresses.retain(|address| self.allowed.iter().any(|network| network.contains(address.ip().to_canonical())));
        if !addresses.is_empty() {
            return Ok(addresses);
        }
        // The remedy precedes the broker address, because a WebSocket close reason is truncated to 123 bytes.
        Err(format!("broker IP not allowed; start the gateway with --allow {ip} to reach the broker at {to}"))
    }

    async fn is_broker(&self, address: &str) -> Result<bool, String> {
        let mut cache = self.brokers.lock().await;
        if let Some((at, brokers)) = &*cache {
            let is_cached = brokers.contains(address);
            if at.elapsed() < if is_cached { BROKER_CACHE_TTL } else { MIN_REFRESH_INTERVAL } {
                return Ok(is_cached);
            }
        }
        let info = match (self.client.admin().clusters().await, &*cache) {
            (Ok(info), _) => info,
            // Brokers keep serving while the NameServers are down, so keep using the cached list.
            (Err(_), Some((_, brokers))) if brokers.contains(address) => return Ok(true),
            (Err(error), _) => return Err(error.to_string()),
        };
        let addresses =
            info.brokers.into_iter().flat_map(|broker| broker.addresses.into_iter().map(|(_, address)| address));
        let (_, brokers) = cache.insert((Instant::now(), addresses.collect()));
        Ok(brokers.contains(address))
    }
}

/// Reads an HTTP request and returns it with any bytes that follow its headers. Returns `None` if the peer closed the
/// connection, or if the request was invalid and an error response was sent.
async fn read_request(stream: &mut TcpStream) -> std::io::Result<Option<(HttpRequest, Vec<u8>)>> {
    let mut bytes = Vec::new();
    loop {
        match HttpRequest::parse(&bytes) {
            Ok(Some((request, len))) => return Ok(Some((request, bytes.split_off(len)))),
            Ok(None) if bytes.len() < MAX_HEADER_BYTES => {
                if stream.read_buf(&mut bytes).await? == 0 {
                    return Ok(None);
                }
            }
            failure => {
                let response = failure.err().unwrap_or_else(HttpResponse::overloaded);
                stream.write_all(&response.encode().0).await?;
                return Ok(None);
            }
        }
    }
}

/// Relays data from the browser to the server, then shuts down the write side of the server connection. `initial_bytes`
/// holds the bytes that were read after the upgrade request's headers.
async fn to_server(
    mut browser: ReadHalf<Socket>,
    browser_out: &Mutex<WriteHalf<Socket>>,
    mut server: WriteHalf<Socket>,
    initial_bytes: Vec<u8>,
) {
    let (mut websocket, mut buffer) = (WebSocket::default(), initial_bytes);
    loop {
        let len = websocket.decode(&mut buffer);
        if server.write_all(&buffer[..len]).await.and(server.flush().await).is_err() {
            return;
        }
        websocket.report_progress(tokio::time::Instant::now());
        let mut controls = websocket.take_control_frames();
        // Send a close frame here only for a protocol error. After a normal close, `to_browser` sends it once the
        // server's remaining data has been relayed.
        controls.extend(
            websocket.close_code().filter(|code| *code != CloseCode::Normal).map(ws::close_frame).unwrap_or_default(),
        );
        if !controls.is_empty() && browser_out.lock().await.write_all(&controls).await.is_err()
            || websocket.close_code().is_some()
        {
            break;
        }
        buffer.resize(READ_BYTES, 0);
        // A connected client sends data at least every 30 s, so a read timeout means that the client is gone.
        match tokio::time::timeout(IDLE_TIMEOUT, browser.read(&mut buffer)).await {
            Ok(Ok(n @ 1..)) => buffer.truncate(n),
            _ => break,
        }
    }
    let _ = server.shutdown().await;
}

/// Relays data from the server to the browser.
async fn to_browser(mut server: ReadHalf<Socket>, browser: &Mutex<WriteHalf<Socket>>, mut reservation: Reservation) {
    let mut buffer = vec![0; READ_BYTES];
    while let Ok(n @ 1..) = server.read(&mut buffer).await {
        // A response from the server implies that the browser sent a valid frame, so the limits for unverified
        // connections no longer apply.
        reservation.mark_established();
        let mut browser = browser.lock().await;
        if browser.write_all(&ws::message_header(n)).await.is_err() || browser.write_all(&buffer[..n]).await.is_err() {
            return;
        }
    }
    let _ = browser.lock().await.write_all(&ws::close_frame(CloseCode::Normal)).await;
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    #[test]
    fn cidr_parses_and_matches_by_prefix() {
        let network = |text: &str| parse_network(text).expect(text);
        let ip = |text: &str| text.parse::<IpAddr>().expect(text);
        for (text, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("192.168.1.7", "192.168.1.7", "192.168.1.6"),
            ("0.0.0.0/0", "1.2.3.4", "::1"),
            ("fd00::/8", "fd12::1", "fe80::1"),
            ("[fd00::]/8", "fd12::1", "fe80::1"),
            ("::/0", "2001:db8::1", "1.2.3.4"),
        ] {
            assert!(network(text).contains(ip(inside)) && !network(text).contains(ip(outside)), "{text}");
        }
        for bad in ["", "10.0.0.0/33", "10.0.0/8", "localhost", "10.0.0.0/x", "::/129"] {
            assert!(parse_network(bad).expect_err(bad).contains("10.0.0.0/8"), "{bad}");
        }
    }
}
