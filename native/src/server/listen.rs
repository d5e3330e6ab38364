//! Accepts connections, detects each one's protocol from its first bytes, and serves it.
//!
//! A remoting frame starts with the high byte of its length, which is 0 for every allowed length. An HTTP request
//! starts with an uppercase ASCII character, and gRPC with `PRI `. A TLS ClientHello starts with 0x16, and the decrypted
//! stream is then classified in the same way. HTTP bytes are never parsed as remoting (SEC-11).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use skylark_core::auth::TrustedProxies;
use skylark_core::ids::ConnAddrs;
use skylark_tools::net::configure_stream;
use tokio::net::{TcpListener, TcpStream};
use tracing::{debug, warn};

use crate::server::accept::{Accepted, Source};
use crate::server::budget::{AUTH_TIMEOUT, Budgets, Reservation};
use crate::server::conn::{Connection, IDLE_TIMEOUT};
use crate::server::descriptors::{check_unreserved, warn_of_rejection};
use crate::server::engine::Engine;
use crate::server::forward::handshake::accept_introduction;
use crate::server::forward::namesrv::NamesrvRelay;
use crate::server::forward::sends::{SendForwarder, SendRoutes};
use crate::server::grpc::{self, Grpc};
use crate::server::http::maintenance::Maintenance;
use crate::server::http::site::{Monitored, Site};
use crate::server::http::topics::Topics;
use crate::server::http::{self, HttpRouter, is_local_health_check};
use crate::server::reserved_port::{self, ReservedPort};
use crate::server::traits::ServerMachine;
use crate::tls::Acceptor;

/// The default broker port. Apache clients with `vipChannelEnabled` connect to the VIP channel port, which is the
/// broker port minus 2.
pub(crate) const DEFAULT_BROKER_PORT: u16 = 10911;
const VIP_PORT: u16 = DEFAULT_BROKER_PORT - 2;
/// Number of free ports that a broker tries in order to find one whose VIP channel port is free too.
const FREE_PAIR_ATTEMPTS: u32 = 100;
/// Number of connections that may use reserved file descriptors, so that a store with many files cannot lock out
/// operators and health checks.
const MIN_CONNECTIONS: usize = 16;

/// A bound socket that is not yet accepting connections.
pub struct Listener {
    socket: TcpListener,
    /// The socket for a broker's VIP channel port (the broker port minus 2), if that port is bound.
    vip: Option<TcpListener>,
    /// The socket of another port that serves the same clients, such as the default port of gRPC clients.
    alias: Option<TcpListener>,
    /// The reservations of a port that the kernel picked, and of its VIP channel port.
    reserved: Vec<ReservedPort>,
    address: SocketAddr,
    tls: Option<Arc<Acceptor>>,
    relay: Option<Arc<NamesrvRelay>>,
    send_routes: Option<Arc<SendRoutes>>,
    topics: Topics,
    maintenance: Option<Arc<Maintenance>>,
    grpc: Grpc,
    trusted_proxies: Arc<TrustedProxies>,
    /// Whether a front door may connect on behalf of its clients.
    accepts_introductions: bool,
}

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Listener").field("address", &self.address).finish_non_exhaustive()
    }
}

/// Failure to bind a port. The message includes a remedy.
#[derive(Debug, PartialEq, Eq)]
pub struct BindError(pub String);

impl std::fmt::Display for BindError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for BindError {}

impl Listener {
    /// Binds `address`. `option` is the flag or setting that supplied the address, for use in error messages.
    pub async fn bind(address: SocketAddr, option: &str) -> Result<Self, BindError> {
        let failed = |error: io::Error| {
            BindError(match error.kind() {
                io::ErrorKind::AddrInUse => format!(
                    "cannot listen on {address}: the address is already in use{}; stop the other process, or choose another port with \
                     {option} (port 0 picks a free port)",
                    if address.port() == VIP_PORT {
                        " (a broker on port 10911 also listens on this port, which RocketMQ calls the VIP channel)"
                    } else {
                        ""
                    }
                ),
                io::ErrorKind::PermissionDenied => {
                    format!("cannot listen on {address}: permission denied; choose a port above 1023 with {option}")
                }
                io::ErrorKind::AddrNotAvailable => {
                    format!(
                        "cannot listen on {}: not an address of this host; choose a local address with {option}",
                        address.ip()
                    )
                }
                _ => format!("cannot listen on {address}: {error}; choose another address with {option}"),
            })
        };
        let needs_reservation = address.port() == 0 && reserved_port::IS_SUPPORTED;
        let reserved = needs_reservation.then(|| ReservedPort::new(address)).transpose().map_err(failed)?;
        let socket = TcpListener::bind(reserved.as_ref().map_or(address, |port| port.address)).await.map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?;
        Ok(Self {
            socket,
            vip: None,
            alias: None,
            reserved: Vec::from_iter(reserved),
            address,
            tls: None,
            relay: None,
            send_routes: None,
            topics: Topics::None,
            maintenance: None,
            grpc: Grpc::None,
            trusted_proxies: Arc::default(),
            accepts_introductions: false,
        })
    }

    /// Binds a broker's port, and its VIP channel port (the broker port minus 2) if `needs_vip` is set. Otherwise the VIP
    /// port is tried only for the default broker port: with any other port, it may belong to another broker.
    pub async fn bind_broker(address: SocketAddr, needs_vip: bool, option: &str) -> Result<Self, BindError> {
        let reserved = Self::reserve_pair(address).unwrap_or_default();
        let address = reserved.first().map_or(address, |port| port.address);
        let listener = if needs_vip {
            Self::bind_pair(address, option).await?
        } else if address.port() == DEFAULT_BROKER_PORT {
            Self::bind(address, option).await?.with_vip(SocketAddr::new(address.ip(), VIP_PORT)).await
        } else {
            Self::bind(address, option).await?
        };
        Ok(Self { reserved, ..listener })
    }

    /// For port 0, reserves a free port and its VIP channel port. Binding the latter directly could take a port that is
    /// reserved for another server.
    fn reserve_pair(address: SocketAddr) -> Option<Vec<ReservedPort>> {
        if address.port() != 0 || !reserved_port::IS_SUPPORTED {
            return None;
        }
        (0..FREE_PAIR_ATTEMPTS).find_map(|_| {
            let port = ReservedPort::new(address).ok()?;
            let vip = ReservedPort::new(SocketAddr::new(address.ip(), port.address.port().checked_sub(2)?)).ok()?;
            Some(vec![port, vip])
        })
    }

    /// Returns the reservations of this listener's ports, which keep the ports available after it closes.
    pub(crate) fn take_reserved(&mut self) -> Vec<ReservedPort> {
        std::mem::take(&mut self.reserved)
    }

    /// Binds `address` and its VIP channel port. For port 0, looks for a free pair of ports.
    async fn bind_pair(address: SocketAddr, option: &str) -> Result<Self, BindError> {
        let mut attempts = if address.port() == 0 { FREE_PAIR_ATTEMPTS } else { 1 };
        loop {
            let listener = Self::bind(address, option).await?;
            let vip = SocketAddr::new(address.ip(), listener.address.port().saturating_sub(2).max(1));
            attempts -= 1;
            match TcpListener::bind(vip).await {
                Ok(vip) => return Ok(Self { vip: Some(vip), ..listener }),
                Err(_) if attempts > 0 => {}
                Err(error) => {
                    return Err(BindError(format!(
                        "cannot listen on {vip}, the VIP channel port: {error}; choose another broker port with {option}, or set enableVipPort=false"
                    )));
                }
            }
        }
    }

    /// Also binds the VIP channel port (the broker port minus 2), which Java slaves always use to fetch the master's
    /// topics.
    pub(crate) async fn with_vip_for_slaves(self) -> Self {
        let address = SocketAddr::new(self.address.ip(), self.address.port().saturating_sub(2));
        if self.vip.is_none() { self.with_vip(address).await } else { self }
    }

    /// Also binds `address` as the VIP channel port. A failure is only logged, because few clients need that port.
    async fn with_vip(self, address: SocketAddr) -> Self {
        let vip = TcpListener::bind(address).await;
        if let Err(error) = &vip {
            warn!(
                %error,
                "cannot listen on {address} (the VIP channel, a second broker port); without it, clients must set vipChannelEnabled=false (the default in most clients), \
                 and Apache RocketMQ slaves cannot sync topics from this broker"
            );
        }
        Self { vip: vip.ok(), ..self }
    }

    /// Also serves the connections of `alias`, with this listener's settings.
    pub(crate) fn with_alias(self, alias: Option<Self>) -> Self {
        Self { alias: alias.map(Self::into_socket), ..self }
    }

    /// Enables TLS on this listener. The acceptor's mode determines whether plaintext is still accepted.
    #[must_use]
    pub fn with_tls(self, tls: Option<Arc<Acceptor>>) -> Self {
        Self { tls, ..self }
    }

    pub(crate) fn with_proxies(self, trusted: &TrustedProxies) -> Self {
        Self { trusted_proxies: trusted.clone().into(), ..self }
    }

    /// Passes the WebSockets that name a broker to `relay`.
    pub(crate) fn with_relay(self, relay: NamesrvRelay) -> Self {
        Self { relay: Some(Arc::new(relay)), ..self }
    }

    /// Forwards the sends that this broker must not store.
    pub(crate) fn with_send_routes(self, routes: Arc<SendRoutes>) -> Self {
        Self { send_routes: Some(routes), ..self }
    }

    /// Sets the server behind the `/topics` paths.
    pub(crate) fn with_topics(self, topics: Topics) -> Self {
        Self { topics, ..self }
    }

    pub(crate) fn with_maintenance(self, maintenance: Arc<Maintenance>) -> Self {
        Self { maintenance: Some(maintenance), ..self }
    }

    /// Sets the server for gRPC calls.
    pub(crate) fn with_grpc(self, grpc: Grpc) -> Self {
        Self { grpc, ..self }
    }

    /// Returns the socket, for a caller that accepts connections itself.
    pub(crate) fn into_socket(self) -> TcpListener {
        self.socket
    }

    /// Returns the bound address, including the assigned port if port 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn tls(&self) -> Option<&Acceptor> {
        self.tls.as_deref()
    }

    /// Accepts and serves connections until the task is dropped.
    pub async fn serve<M: ServerMachine>(self, engine: Arc<Engine<M>>, router: Arc<HttpRouter>) {
        let budgets = Arc::clone(engine.budgets());
        let server = Box::new(Arc::clone(&engine));
        let relay = self.relay.clone();
        let send_routes = self.send_routes.clone();
        let own_router = Arc::clone(&router);
        let remoting = move |accepted: Accepted| match relay.clone().filter(|_| accepted.to.is_some()) {
            Some(relay) => relay.serve(accepted).boxed(),
            None => serve_remoting(&engine, &own_router, send_routes.clone(), accepted),
        };
        Self { accepts_introductions: true, ..self }.serve_with(budgets, router, server, Box::new(remoting)).await;
    }

    /// Serves only `/metrics`, `/livez` and `/readyz`, until the task is dropped.
    pub(crate) async fn serve_monitoring(self, server: Box<dyn Monitored>) {
        let router = Arc::new(HttpRouter::new(false, String::new(), Vec::new(), &[]));
        self.serve_with(Arc::default(), router, server, Box::new(|_| async {}.boxed())).await;
    }

    /// Like [`Self::serve`], for a port that has no state machine of its own.
    pub(crate) async fn serve_with(
        self,
        budgets: Arc<Budgets>,
        router: Arc<HttpRouter>,
        server: Box<dyn Monitored>,
        remoting: Remoting,
    ) {
        let Self { tls, grpc, topics, maintenance, trusted_proxies, accepts_introductions, .. } = self;
        let site = Arc::new(Site { router, server, topics, maintenance });
        let services = Arc::new(Services { site, tls, grpc, remoting, trusted_proxies, accepts_introductions });
        let sockets = [Some(self.socket), self.vip, self.alias].into_iter().flatten();
        futures::future::join_all(sockets.map(|socket| accept(socket, &budgets, &services))).await;
    }
}

/// Serves a remoting connection, with or without a WebSocket, until it closes.
type Remoting = Box<dyn Fn(Accepted) -> BoxFuture<'static, ()> + Send + Sync>;

/// Everything that a listener's connections can be passed to.
struct Services {
    site: Arc<Site>,
    tls: Option<Arc<Acceptor>>,
    grpc: Grpc,
    remoting: Remoting,
    trusted_proxies: Arc<TrustedProxies>,
    accepts_introductions: bool,
}

async fn accept(listener: TcpListener, budgets: &Arc<Budgets>, services: &Arc<Services>) {
    loop {
        let (stream, peer, reservation) = next_connection(&listener, budgets).await;
        tokio::spawn(reservation.until_evicted(|it| handle_connection(Arc::clone(services), stream, peer, it)));
    }
}

/// Waits for the next connection that `budgets` admits.
async fn next_connection(listener: &TcpListener, budgets: &Arc<Budgets>) -> (TcpStream, SocketAddr, Reservation) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let has_descriptor = budgets.connections() < MIN_CONNECTIONS || check_unreserved(&stream).is_ok();
                if !has_descriptor {
                    // Free a descriptor for the client's next attempt.
                    budgets.evict_oldest();
                } else if let Some(reservation) = budgets.admit(peer.ip()) {
                    configure_stream(&stream);
                    return (stream, peer, reservation);
                } else {
                    warn_of_rejection("the server is at its connection limit; raise maxConnections, or add a server");
                }
                debug!(%peer, "connection rejected: too many connections");
            }
            Err(error) => {
                // Probably out of file descriptors. Existing connections are unaffected; retry after a delay.
                warn!(%error, "cannot accept a connection; raise the open file limit (ulimit -n)");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Detects the protocol of an accepted connection and serves it.
async fn handle_connection(services: Arc<Services>, stream: TcpStream, peer: SocketAddr, reservation: Reservation) {
    let (Ok(local), acl) = (stream.local_addr(), services.site.router.acl()) else { return };
    // Allocate no buffers until the peer sends data. The futures below are boxed, so that the task of a silent
    // connection stays small.
    let timeout = if acl.is_enabled() { AUTH_TIMEOUT } else { IDLE_TIMEOUT };
    let Ok(Ok(())) = tokio::time::timeout(timeout, stream.readable()).await else { return };
    let start = Box::pin(async {
        let source =
            Source { trusted_proxies: Arc::clone(&services.trusted_proxies), ..ConnAddrs::new(peer, local).into() };
        let mut accepted = Accepted::start(stream, source, reservation, services.tls.as_deref()).await?;
        if services.accepts_introductions {
            accept_introduction(&mut accepted, acl).await?;
        }
        services.dispatch(accepted)
    });
    let started = tokio::time::timeout(timeout, start).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    match started {
        Ok(serving) => serving.await,
        Err(error) => debug!(%peer, %error, "connection closed"),
    }
}

impl Services {
    fn dispatch(&self, mut accepted: Accepted) -> io::Result<BoxFuture<'_, ()>> {
        match accepted.bytes.first() {
            Some(0) if !accepted.lacks_tls => Ok((self.remoting)(accepted)),
            Some(_) if accepted.bytes.starts_with(grpc::PREFACE) => {
                Ok(grpc::serve(accepted, self.grpc.clone()).boxed())
            }
            Some(b'A'..=b'Z') => {
                accepted.lacks_tls &= !is_local_health_check(accepted.source.addrs.peer, &accepted.bytes);
                let upgraded = http::connection::serve(accepted, Arc::clone(&self.site)).boxed();
                Ok(upgraded.then(|upgraded| upgraded.map_or_else(|| async {}.boxed(), &self.remoting)).boxed())
            }
            _ => Err(io::Error::other("the client used no protocol that this port accepts")),
        }
    }
}

/// Serves the remoting protocol on an accepted connection until it closes.
pub(crate) fn serve_remoting<M: ServerMachine>(
    engine: &Arc<Engine<M>>,
    router: &HttpRouter,
    send_routes: Option<Arc<SendRoutes>>,
    accepted: Accepted,
) -> BoxFuture<'static, ()> {
    let Accepted { socket, source, reservation, bytes, websocket, .. } = accepted;
    let conn = engine.new_conn();
    let mailbox = Arc::default();
    let acl = router.conn_acl(source.addrs.peer.ip(), source.is_operator);
    engine.on_connected(conn, source.addrs, &mailbox);
    Connection::new(Arc::clone(engine), socket, conn, mailbox, reservation)
        .accepted(bytes, websocket, acl)
        .with_forwarder(send_routes.map(|routes| SendForwarder::new(routes, source.client())))
        .run()
        .boxed()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use skylark_core::wire::request::Request;

    use super::*;
    use crate::server::http::assets::Assets;
    use crate::tests::{connect, contains, encode_requests, queue, read_frame, serve_on};
    use skylark_file_store::faulty::TempDir;

    const ANY_PORT: ([u8; 4], u16) = ([127, 0, 0, 1], 0);

    #[test]
    fn vip_port_serves_the_same_state_machine() {
        let mut vip = None;
        let mut server = serve_on(async {
            let listener =
                Listener::bind(ANY_PORT.into(), "").await.expect("a free port").with_vip(ANY_PORT.into()).await;
            vip = listener.vip.as_ref().and_then(|vip| vip.local_addr().ok());
            listener
        });
        server.address = vip.expect("a VIP port");
        let mut stream = connect(&server);
        stream.write_all(&encode_requests(&[Request::MaxOffset(queue(7))])).expect("writes");
        assert!(contains(&read_frame(&mut stream), "\"offset\":\"7\""));
    }

    #[tokio::test]
    async fn non_default_port_does_not_bind_vip_port() {
        let port = ReservedPort::new(ANY_PORT.into()).expect("a free port");
        let listener = Listener::bind_broker(port.address, false, "").await.expect("the reserved port");
        assert!(listener.vip.is_none());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn picked_port_stays_reserved_for_a_restart() {
        let mut listener = Listener::bind(ANY_PORT.into(), "").await.expect("a free port");
        let address = listener.address;
        let _reserved = listener.take_reserved();
        drop(listener);
        assert!(ReservedPort::new(address).is_err());
        Listener::bind(address, "").await.expect("the reserved port");
    }

    #[test]
    fn in_flight_files_count_against_the_address_budget_sec_7() {
        let dir = TempDir::new();
        std::fs::create_dir_all(&dir.0).expect("creates the directory");
        std::fs::write(dir.0.join("large"), vec![b'x'; 12 << 20]).expect("written");
        let mut server = serve_on(async { Listener::bind(ANY_PORT.into(), "").await.expect("a free port") });
        let listener = server.runtime.block_on(Listener::bind(ANY_PORT.into(), "")).expect("a free port");
        server.address = listener.address;
        let router =
            HttpRouter::new(true, String::new(), vec![listener.address], &[]).with_assets(Assets::Dir(dir.0.clone()));
        server.runtime.spawn(listener.serve(Arc::clone(&server.engine), Arc::new(router)));
        let request = || {
            let mut stream = connect(&server);
            let mut status_line = [0; 12];
            stream.write_all(b"GET /large HTTP/1.1\r\n\r\n").expect("writes");
            stream.read_exact(&mut status_line).expect("a response");
            (stream, String::from_utf8_lossy(&status_line).into_owned())
        };
        // The client never finishes reading the first response, so the 12 MiB file stays in the server's memory. The
        // second request needs that memory.
        let mut first = request();
        let second = request();
        assert_eq!([first.1, second.1], ["HTTP/1.1 200"; 2]);
        assert!(first.0.read_exact(&mut vec![0; 12 << 20]).is_err());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn picked_broker_ports_stay_reserved_for_a_restart() {
        let mut listener = Listener::bind_broker(ANY_PORT.into(), true, "").await.expect("a free pair");
        let address = listener.address;
        let _reserved = listener.take_reserved();
        drop(listener);
        for port in [address.port(), address.port() - 2] {
            ReservedPort::new(SocketAddr::new(address.ip(), port)).expect_err("the port is reserved");
        }
        Listener::bind_broker(address, true, "").await.expect("the reserved pair");
    }

    #[tokio::test]
    async fn vip_port_in_use_is_not_fatal() {
        let other = Listener::bind(ANY_PORT.into(), "").await.expect("a free port");
        let listener = Listener::bind(ANY_PORT.into(), "").await.expect("a free port").with_vip(other.address).await;
        assert!(listener.vip.is_none());
    }

    #[tokio::test]
    async fn required_vip_port_is_bound_or_reported() {
        let listener = Listener::bind_broker(([127, 0, 0, 1], 0).into(), true, "--listen").await.expect("a free pair");
        let Listener { socket, vip, address, .. } = listener;
        assert_eq!(vip.as_ref().map(|vip| vip.local_addr().expect("an address").port()), Some(address.port() - 2));
        drop(socket);
        let error = Listener::bind_broker(address, true, "--listen").await.expect_err("the VIP port is in use");
        assert!(error.0.contains("--listen"), "{error}");
    }
}
