//! A WebSocket-to-TCP relay that lets browser clients reach all servers of a cluster through one address.
//!
//! A browser client opens one WebSocket per server and names the server in the URL: `/ws?to=HOST:PORT`. The gateway
//! connects to that server over TCP and relays bytes in both directions. Without `to`, it connects to a NameServer.
//! [`HttpRouter`] decides which clients may open a WebSocket, as on every other port, and [`Relay`] decides which brokers
//! they may reach (SEC-12).

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use skylark_core::ids::ConnAddrs;
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use crate::client::Client;
use crate::server::budget::{Budgets, Reservation};
use crate::server::http::HttpRouter;
use crate::server::http::connection::{HttpConnection, Upgraded};
use crate::server::http::site::{Monitored, Site};
use crate::server::http::topics::Topics;
use crate::server::listen::{Listener, next_connection};
use crate::server::relay::Relay;
use crate::tls::Socket;

/// Time for which the broker list is cached. A request for an address that is not in the list triggers an earlier
/// refresh, at most once per [`MIN_REFRESH_INTERVAL`].
const BROKER_CACHE_TTL: Duration = Duration::from_secs(30);
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// A gateway to one cluster.
#[derive(Debug)]
pub struct Gateway {
    /// Handles HTTP requests and checks their origin and token.
    pub router: Arc<HttpRouter>,
    /// Fetches the broker list from the NameServer.
    pub client: Client,
    /// NameServer addresses, as `HOST:PORT`. Clients are relayed to the first one that accepts the connection.
    pub namesrvs: Vec<String>,
    /// Connects to the servers and copies their traffic.
    pub relay: Relay,
    /// Cached broker addresses, and when they were fetched.
    pub brokers: Mutex<Option<(Instant, HashSet<String>)>>,
}

impl Gateway {
    /// Accepts and relays connections until the task is dropped.
    pub async fn serve(self, listener: Listener) {
        let (gateway, budgets, socket) = (Arc::new(self), Arc::new(Budgets::default()), listener.into_socket());
        let (router, server) = (Arc::clone(&gateway.router), Box::new(Arc::clone(&budgets)));
        let site = Arc::new(Site { router, server, topics: Topics::None });
        loop {
            let (stream, peer, reservation) = next_connection(&socket, &budgets).await;
            let (gateway, site) = (Arc::clone(&gateway), Arc::clone(&site));
            tokio::spawn(
                reservation.until_evicted(|it| async move { gateway.handle_connection(site, stream, peer, it).await }),
            );
        }
    }

    async fn handle_connection(&self, site: Arc<Site>, stream: TcpStream, peer: SocketAddr, reservation: Reservation) {
        let Ok(local) = stream.local_addr() else { return };
        let (socket, addrs) = (Socket::Plain(stream), ConnAddrs::new(peer, local));
        let serving =
            Box::pin(HttpConnection { socket, addrs, reservation, bytes: Vec::new(), lacks_tls: false }.serve(site));
        let Some(Upgraded { socket, reservation, bytes, target }) = serving.await else { return };
        let server = self.connect_upstream(target.to.as_deref()).await;
        self.relay.serve(socket, peer, bytes, server, reservation).await;
    }

    /// Connects to the broker at `to`, or to a NameServer if `to` is `None`.
    async fn connect_upstream(&self, to: Option<&str>) -> Result<Socket, String> {
        if let Some(to) = to {
            return self.relay.connect_broker(to, self.is_broker(to).await?).await;
        }
        let mut reason = String::new();
        for namesrv in &self.namesrvs {
            match self.relay.dial(namesrv, namesrv.as_str()).await {
                Ok(socket) => return Ok(socket),
                Err(error) => reason = error,
            }
        }
        Err(reason)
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

/// A gateway's only state is its connections.
impl Monitored for Arc<Budgets> {
    fn readiness(&self) -> (String, bool) {
        ("ok\n".into(), true)
    }

    fn metrics(&self) -> BoxFuture<'_, Arc<str>> {
        Box::pin(std::future::ready(format!("skylark_connections {}\n", self.connections()).into()))
    }
}
