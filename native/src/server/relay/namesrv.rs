//! The relay on a NameServer's port, through which the playground reaches every broker at the one printed address.
//!
//! Invariant (SEC-12): only a client that presented the operator token is relayed to another process.

use std::net::SocketAddr;
use std::sync::Arc;

use skylark_core::broker::Broker;
use skylark_core::ids::{Call, ConnAddrs};
use skylark_core::namesrv::NameServer;
use skylark_core::wire::body::ClusterInfo;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Request;

use super::{Relay, confirm};
use crate::server::engine::Engine;
use crate::server::http::HttpRouter;
use crate::server::http::connection::Upgraded;
use crate::server::http::ws::WebSocket;
use crate::server::listen::serve_remoting;
use crate::server::mailbox::{Mailbox, Outbound};
use crate::server::traits::Machine as _;
use crate::store::{LogReader, OsFileSystem};

/// Serves the WebSockets on a NameServer's port that name a broker.
pub(crate) struct NamesrvRelay {
    pub(crate) relay: Relay,
    pub(crate) namesrv: Arc<Engine<NameServer>>,
    /// Whether the NameServer enforces TLS. If so, the relay does not forward its clients' traffic in plaintext.
    pub(crate) requires_tls: bool,
    pub(crate) local_broker: Option<LocalBroker>,
}

/// A broker in the NameServer's process. It serves relayed clients directly, so it sees their address and their token.
#[derive(Clone)]
pub(crate) struct LocalBroker {
    pub(crate) engine: Arc<Engine<Broker<LogReader<OsFileSystem>>>>,
    pub(crate) router: Arc<HttpRouter>,
    pub(crate) bound: SocketAddr,
    pub(crate) advertised: Option<String>,
}

impl NamesrvRelay {
    /// Connects a WebSocket to the broker that it names, and serves it until it closes.
    pub(crate) async fn serve(&self, upgraded: Upgraded, addrs: ConnAddrs) {
        let Upgraded { socket: mut browser, reservation, bytes: initial_bytes, target } = upgraded;
        let to = target.to.as_deref().unwrap_or_default();
        if let Some(broker) = &self.local_broker
            && let Some(local) = broker.local_address(to, addrs.local)
        {
            drop(reservation);
            let Some(reservation) = broker.engine.budgets().admit(addrs.peer.ip()) else { return };
            if confirm(&mut browser).await.is_ok() {
                let (engine, acl) =
                    (Arc::clone(&broker.engine), broker.router.conn_acl(addrs.peer.ip(), target.is_operator));
                let (addrs, websocket) = (ConnAddrs::new(addrs.peer, local), Some(WebSocket::default()));
                let serve =
                    |reservation| serve_remoting(engine, browser, addrs, reservation, initial_bytes, websocket, acl);
                let _ = reservation.until_evicted(serve).await;
            }
            return;
        }
        let Relay { command, tls, tls_flag, .. } = &self.relay;
        let server = if !target.is_operator {
            Err("the relay to another process needs the playground token; connect to the broker, or use `skylark gateway --users`".into())
        } else if self.requires_tls && tls.is_none() {
            Err(format!(
                "this port enforces TLS and does not relay in plaintext; start `skylark {command}` with {tls_flag}"
            ))
        } else {
            self.relay.connect_broker(to, self.is_registered(to, addrs)).await
        };
        self.relay.serve(browser, addrs.peer, initial_bytes, server, reservation).await;
    }

    /// Returns whether the NameServer lists a broker at `address` for a client that is connected through `addrs`.
    fn is_registered(&self, address: &str, addrs: ConnAddrs) -> bool {
        let brokers = cluster_info(&self.namesrv, addrs).brokers;
        brokers.iter().flat_map(|broker| &broker.addresses).any(|(_, registered)| registered == address)
    }
}

/// Returns the brokers that a NameServer lists for a client that is connected through `addrs`.
pub(crate) fn cluster_info(namesrv: &Arc<Engine<NameServer>>, addrs: ConnAddrs) -> ClusterInfo {
    let (conn, mailbox, mut responses) = (namesrv.new_conn(), Arc::new(Mailbox::default()), Vec::new());
    namesrv.on_connected(conn, addrs, &mailbox);
    // A NameServer accepts every request, and responds to this one immediately.
    let _ = namesrv.with_machine(|machine, now| machine.handle_request(now, Call::new(conn, 0), Request::ClusterInfo));
    mailbox.take(&mut responses, None);
    namesrv.on_closed(conn);
    let Some(Outbound::Reply(_, Reply::Body(body))) = responses.first() else { return ClusterInfo::default() };
    ClusterInfo::decode(body).unwrap_or_default()
}

impl LocalBroker {
    /// If `to` names this broker, returns the broker's address for a client that reached the NameServer at `namesrv`.
    fn local_address(&self, to: &str, namesrv: SocketAddr) -> Option<SocketAddr> {
        let ip = if self.bound.ip().is_unspecified() { namesrv.ip() } else { self.bound.ip() };
        let local = SocketAddr::new(ip.to_canonical(), self.bound.port());
        (self.advertised.as_deref() == Some(to) || to.parse() == Ok(local)).then_some(local)
    }
}

impl std::fmt::Debug for NamesrvRelay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NamesrvRelay").field("relay", &self.relay).finish_non_exhaustive()
    }
}
