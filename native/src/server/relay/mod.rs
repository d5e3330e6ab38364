//! Relays a WebSocket to a server's TCP port. The gateway and a NameServer's port both use it for `/ws?to=HOST:PORT`.
//!
//! A browser cannot read the response to a failed upgrade, so the relay reports its outcome after the upgrade: with an
//! empty message when it has reached the server, and otherwise with a close reason. A close reason is truncated to 123
//! bytes, so the remedy precedes any text of unlimited length.
//!
//! Invariant (SEC-12): the relay connects only to brokers that are registered with the NameServer and are in an allowed
//! network.

pub(crate) mod namesrv;

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use skylark_core::auth::Cidr;
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::sync::Mutex;
use tracing::{debug, warn};

use crate::server::budget::Reservation;
use crate::server::conn::{CLOSE_TIMEOUT, IDLE_TIMEOUT};
use crate::server::http::ws::{self, CloseCode, WebSocket};
use crate::tls::{Connector, Socket};

/// Size of the read buffer for each direction, in bytes. Each read from the server becomes one WebSocket message.
const READ_BYTES: usize = ws::MAX_MESSAGE_BYTES;
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Parses a network such as `10.0.0.0/8`, or a single address. An IPv6 address may be in brackets.
pub fn parse_network(text: &str) -> Result<Cidr, String> {
    let (address, prefix) = text.split_at(text.find('/').unwrap_or(text.len()));
    let address = address.trim_start_matches('[').trim_end_matches(']');
    Cidr::parse(&format!("{address}{prefix}"))
        .map_err(|_| format!("invalid network {text:?}: expected an IP address or CIDR notation, such as 10.0.0.0/8"))
}

/// The settings for a relay's connections to servers.
#[derive(Debug)]
pub struct Relay {
    /// The subcommand that the operator started, such as `gateway`. Refusals name it.
    pub command: &'static str,
    /// The networks in which brokers may be reached.
    pub allowed: Vec<Cidr>,
    /// TLS connector for connections to the servers. `None` means plaintext.
    pub tls: Option<Connector>,
    /// The flag with which `command` enables `tls`.
    pub tls_flag: &'static str,
}

impl Relay {
    /// Connects to the broker at the client-supplied address `to`, if it is registered and in an allowed network.
    pub(crate) async fn connect_broker(&self, to: &str, is_registered: bool) -> Result<Socket, String> {
        let (name, command) = (self.name(), self.command);
        if !is_registered {
            return Err(format!("{name} rejected {to}: no broker with that address is registered with the NameServer"));
        }
        // Resolve the name only once, because a second lookup could return an address that is not allowed.
        let mut addresses: Vec<_> = tokio::net::lookup_host(to).await.into_iter().flatten().collect();
        let first = addresses.first().ok_or_else(|| format!("{name} cannot resolve the broker address {to}"))?;
        let ip = first.ip().to_canonical();
        addresses.retain(|address| self.allowed.iter().any(|network| network.contains(address.ip().to_canonical())));
        if addresses.is_empty() {
            return Err(format!("broker IP not allowed; start `skylark {command}` with --allow {ip} to reach {to}"));
        }
        let dialed = self.dial(to, &addresses[..]).await;
        dialed.map_err(|reason| format!("{reason}; check the broker's --advertise (brokerIP1)"))
    }

    /// Connects to `target`. With TLS, the server's certificate must be valid for the host in `address`.
    pub(crate) async fn dial(&self, address: &str, target: impl ToSocketAddrs) -> Result<Socket, String> {
        let connect = async {
            let stream = TcpStream::connect(target).await?;
            super::descriptors::check_unreserved(&stream)?;
            stream.set_nodelay(true)?;
            match &self.tls {
                Some(tls) => tls.connect(address, stream).await,
                None => Ok(Socket::Plain(stream)),
            }
        };
        match tokio::time::timeout(DIAL_TIMEOUT, connect).await {
            Ok(result) => result.map_err(|error| format!("{} cannot connect to {address}: {error}", self.name())),
            Err(_) => Err(format!("{} timed out connecting to {address}", self.name())),
        }
    }

    fn name(&self) -> &'static str {
        if self.command == "gateway" { "the gateway" } else { "the relay" }
    }

    /// Copies bytes between the upgraded connection `browser` and `server` until either closes. If `server` is an error,
    /// closes `browser` with that reason. `initial_bytes` holds the input that followed the upgrade request.
    pub(crate) async fn serve(
        &self,
        mut browser: Socket,
        peer: SocketAddr,
        initial_bytes: Vec<u8>,
        server: Result<Socket, String>,
        mut reservation: Reservation,
    ) {
        let server = match server {
            Ok(server) => server,
            Err(reason) => {
                warn!(%peer, "{reason}");
                return close(&mut browser, &ws::error_close_frame(&reason)).await;
            }
        };
        if !reservation.resize(2 * READ_BYTES + browser.heap_size() + server.heap_size()) {
            debug!(%peer, "connection closed: the server has reached its memory limit for connection buffers");
            return;
        }
        if confirm(&mut browser).await.is_err() {
            return;
        }
        let ((browser_in, browser_out), (server_in, server_out)) =
            (tokio::io::split(browser), tokio::io::split(server));
        let browser_out = Mutex::new(browser_out);
        let was_dropped = {
            let mut downstream = pin!(to_browser(server_in, &browser_out, reservation));
            tokio::select! {
                () = to_server(browser_in, &browser_out, server_out, initial_bytes) => {
                    // The browser has finished. Wait for the server to read the remaining bytes and close its side.
                    // Closing the server connection while responses are unread would reset it, and the server could lose
                    // those bytes.
                    if tokio::time::timeout(CLOSE_TIMEOUT, downstream).await.is_err() {
                        return;
                    }
                    false
                }
                has_responded = &mut downstream => !has_responded,
            }
        };
        let frame = if was_dropped && self.tls.is_none() {
            let Self { command, tls_flag, .. } = self;
            ws::error_close_frame(&format!(
                "the server closed without a response; if it requires TLS, start `skylark {command}` with {tls_flag}"
            ))
        } else {
            ws::close_frame(CloseCode::Normal)
        };
        close(&mut browser_out.into_inner(), &frame).await;
    }
}

/// Tells the browser that the relay has reached the server.
async fn confirm(browser: &mut Socket) -> io::Result<()> {
    send(browser, &ws::message_header(0)).await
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
        if send(&mut server, &buffer[..len]).await.is_err() {
            return;
        }
        websocket.report_progress(tokio::time::Instant::now());
        let mut controls = websocket.take_control_frames();
        // Send a close frame here only for a protocol error. After a normal close, `Relay::serve` sends it once the
        // server's remaining data has been relayed.
        controls.extend(
            websocket.close_code().filter(|code| *code != CloseCode::Normal).map(ws::close_frame).unwrap_or_default(),
        );
        if !controls.is_empty() && send(&mut *browser_out.lock().await, &controls).await.is_err()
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

/// Relays data from the server to the browser. Returns whether the server sent any.
async fn to_browser(
    mut server: ReadHalf<Socket>,
    browser: &Mutex<WriteHalf<Socket>>,
    mut reservation: Reservation,
) -> bool {
    let mut buffer = vec![0; READ_BYTES];
    while let Ok(n @ 1..) = server.read(&mut buffer).await {
        // A response from the server implies that the browser sent a valid frame, so the limits for unverified
        // connections no longer apply.
        reservation.mark_established();
        let mut browser = browser.lock().await;
        if browser.write_all(&ws::message_header(n)).await.is_err() || send(&mut *browser, &buffer[..n]).await.is_err()
        {
            break;
        }
    }
    !reservation.is_unverified()
}

/// Sends a close frame and shuts the connection down, waiting at most [`CLOSE_TIMEOUT`].
async fn close(browser: &mut (impl AsyncWrite + Unpin), frame: &[u8]) {
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, async { browser.write_all(frame).await.and(browser.shutdown().await) })
        .await;
}

async fn send(socket: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    socket.write_all(bytes).await?;
    socket.flush().await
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
