//! The relay on a NameServer's port, through which the playground reaches every broker at the one printed address.
//!
//! Invariant (SEC-12): only a client that presented the operator token is relayed to another process, unless the forwarder
//! tells the broker the client's address, as a front door does.

use std::net::SocketAddr;
use std::sync::Arc;

use skylark_broker::Broker;
use skylark_core::ids::ConnAddrs;
use skylark_file_store::{LogReader, OsFileSystem};
use skylark_tools::net::ws;
use tokio::io::AsyncWriteExt as _;

use super::{Forwarder, refuse};
use crate::server::accept::Accepted;
use crate::server::engine::Engine;
use crate::server::http::HttpRouter;
use crate::server::listen::serve_remoting;

/// Serves the WebSockets on a NameServer's port that name a broker.
pub(crate) struct NamesrvRelay {
    pub(crate) forwarder: Arc<Forwarder>,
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
    pub(crate) async fn serve(self: Arc<Self>, mut accepted: Accepted) {
        let ConnAddrs { peer, local } = accepted.source.addrs;
        if let Some(broker) = &self.local_broker
            && let Some(local) = broker.local_address(accepted.to.as_deref().unwrap_or_default(), local)
        {
            drop(accepted.reservation);
            let Some(reservation) = broker.engine.budgets().admit(peer.ip()) else { return };
            accepted.source.addrs = ConnAddrs::new(peer, local);
            if accepted.socket.write_all(&ws::message_header(0)).await.is_ok() {
                let serve = |reservation| {
                    serve_remoting(&broker.engine, &broker.router, None, Accepted { reservation, ..accepted })
                };
                let _ = reservation.until_evicted(serve).await;
            }
        } else if accepted.source.is_operator || self.forwarder.front_door.is_some() {
            Box::pin(Arc::clone(&self.forwarder).relay(accepted)).await;
        } else {
            let reason = "the relay to another process needs the playground token; connect to the broker, or use `skylark gateway --users`";
            Box::pin(refuse(accepted, &reason.to_owned().into())).await;
        }
    }
}

impl LocalBroker {
    /// If `to` names this broker, returns the broker's address for a client that reached the NameServer at `namesrv`.
    fn local_address(&self, to: &str, namesrv: SocketAddr) -> Option<SocketAddr> {
        let ip = if self.bound.ip().is_unspecified() { namesrv.ip() } else { self.bound.ip() };
        let local = SocketAddr::new(ip.to_canonical(), self.bound.port());
        (self.advertised.as_deref() == Some(to) || to.parse() == Ok(local)).then_some(local)
    }
}
