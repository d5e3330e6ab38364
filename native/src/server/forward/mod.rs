//! Forwards clients to other servers, for a front door, a gateway, a NameServer's relay, and between brokers.
//!
//! Invariants (SEC-12):
//! - A destination is a configured NameServer, a broker that is registered with one, or this node's Raft leader. A relay
//!   also requires an allowed network, and a front door its own cluster.
//! - The destination authenticates and authorizes the client.

pub(crate) mod directory;
mod exchange;
pub(crate) mod handshake;
pub(crate) mod health;
mod homes;
mod leader;
pub(crate) mod namesrv;
mod old_clients;
mod pipe;
mod relay_error;
pub(crate) mod remoting;
mod routing;
pub(crate) mod sends;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use skylark_core::auth::Cidr;
use skylark_core::config::BrokerConfig;
use skylark_core::wire::body::BrokerData;
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::sync::watch;
use tracing::warn;

use self::directory::{Directory, FRESH_ROUTE_TTL, ROUTE_TTL};
use self::pipe::{Pipe, tunnel};
use self::relay_error::{RelayError, RelayFault};
use super::accept::Accepted;
use crate::tls::{Connector, Socket};

/// Timeout for all handshakes with a server. Clients wait for 3 s.
const DIAL_TIMEOUT: Duration = Duration::from_millis(2500);

/// The client for which a connection is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    pub(crate) is_operator: bool,
}

/// The settings of a gateway, or of the relay on a NameServer's port.
pub(crate) struct Relay {
    /// The subcommand that the operator started, and its flag for TLS to the servers. Refusals name them.
    pub(crate) command: &'static str,
    pub(crate) tls_flag: &'static str,
    /// The networks in which WebSockets may reach brokers.
    pub(crate) allowed: Vec<Cidr>,
    /// Whether the port enforces TLS, and therefore forwards nothing in plaintext.
    pub(crate) requires_tls: bool,
    pub(crate) tls: Option<Connector>,
}

pub(crate) struct FrontDoor {
    /// The address that clients use, which can change at runtime. `None` if a server forwards the clients of its own port.
    pub(crate) address: Option<watch::Receiver<String>>,
    pub(crate) cluster: String,
    /// The name of the broker in this process.
    pub(crate) broker: String,
    /// This broker's advertised address, which may be unreachable from its own host, and the address to dial instead.
    pub(crate) own: Option<(String, String)>,
}

/// Finds the servers of a cluster, and connects to them for clients.
pub(crate) struct Forwarder {
    pub(crate) directory: Arc<Directory>,
    pub(crate) relay: Option<Relay>,
    pub(crate) front_door: Option<FrontDoor>,
    pub(crate) on_unserved: Option<old_clients::Reporter>,
}

impl Forwarder {
    pub(crate) fn new(directory: &Arc<Directory>) -> Self {
        Self { directory: Arc::clone(directory), relay: None, front_door: None, on_unserved: None }
    }

    /// Returns a forwarder that introduces the clients of a broker's own port to other brokers, as a front door does.
    pub(crate) fn for_broker(directory: &Arc<Directory>, config: &BrokerConfig) -> Arc<Self> {
        let cluster = config.cluster.clone();
        let front_door = Some(FrontDoor { address: None, cluster, broker: config.name.clone(), own: None });
        Arc::new(Self { front_door, ..Self::new(directory) })
    }

    pub(crate) fn for_relay(directory: Directory, relay: Relay) -> Arc<Self> {
        Arc::new(Self { relay: Some(relay), ..Self::new(&Arc::new(directory)) })
    }

    pub(crate) fn tls(&self) -> Option<&Connector> {
        self.relay.as_ref().map_or(&self.directory.tls, |relay| &relay.tls).as_ref()
    }

    /// Logs a client that cannot be served, and lists it in the broker's status.
    fn report_unserved(&self, client: Option<String>) {
        if let Some((client, report)) = client.zip(self.on_unserved.as_ref())
            && report(&client)
        {
            warn!("cannot serve {client}");
        }
    }

    fn name(&self) -> &'static str {
        match (&self.relay, &self.front_door) {
            (Some(Relay { command: "gateway", .. }), _) => "the gateway",
            (Some(_), _) => "the relay",
            (_, Some(door)) if door.address.is_some() => "the front door",
            _ => "this broker",
        }
    }

    /// Returns the brokers to which clients may be forwarded.
    pub(crate) async fn brokers(&self, max_age: Duration) -> Result<Vec<BrokerData>, String> {
        let is_member =
            |broker: &&BrokerData| self.front_door.as_ref().is_none_or(|door| door.cluster == broker.cluster);
        Ok(self.directory.cluster(max_age).await?.brokers.iter().filter(is_member).cloned().collect())
    }

    pub(crate) async fn broker_names(&self) -> Result<Vec<String>, String> {
        Ok(self.brokers(FRESH_ROUTE_TTL).await?.into_iter().map(|broker| broker.name).collect())
    }

    /// Returns the address of a broker's master, or of a replica while it has none.
    pub(crate) async fn address_of(&self, name: &str) -> Result<String, String> {
        let broker = self.brokers(FRESH_ROUTE_TTL).await?.into_iter().find(|broker| broker.name == name);
        let missing =
            || format!("broker [{}] is not registered in this cluster; retry when it is running", name.escape_debug());
        broker.as_ref().and_then(BrokerData::master_or_slave).map(Into::into).ok_or_else(missing)
    }

    /// Returns when another node is the master of the broker at `address`. A frozen host does not close its connections.
    pub(crate) async fn replaced(self: Arc<Self>, address: String) {
        let mut name = None;
        loop {
            let cluster = Box::pin(self.directory.cluster(FRESH_ROUTE_TTL)).await.unwrap_or_default();
            name =
                name.or_else(|| cluster.brokers.iter().find(|it| has_address(it, &address)).map(|it| it.name.clone()));
            let broker = cluster.brokers.iter().find(|broker| Some(&broker.name) == name.as_ref());
            if broker.and_then(BrokerData::master).is_some_and(|master| master != address) {
                return;
            }
            tokio::time::sleep(FRESH_ROUTE_TTL).await;
        }
    }

    /// Checks that forwarding does not expose the traffic of clients that must use TLS.
    pub(crate) fn check_tls(&self) -> Result<(), String> {
        let Some(Relay { command, tls_flag, requires_tls: true, tls: None, .. }) = &self.relay else { return Ok(()) };
        Err(format!(
            "this port enforces TLS and does not relay in plaintext; start `skylark {command}` with {tls_flag}"
        ))
    }

    /// Connects to a server whose address comes from the directory.
    pub(crate) async fn connect(&self, address: &str, client: Client) -> Result<Socket, String> {
        let own = self.front_door.as_ref().and_then(|door| door.own.as_ref()).filter(|(own, _)| own == address);
        Box::pin(self.dial(address, own.map_or(address, |(_, bound)| bound), client)).await
    }

    /// Connects to the broker at the address `to`, which comes from the client.
    async fn connect_registered(&self, to: &str, client: Client) -> Result<Socket, RelayError> {
        self.check_tls().map_err(|reason| RelayFault::NeedsTls.error(reason))?;
        let unreachable = |reason: String| RelayFault::Unreachable.error(reason);
        let name = self.name();
        let lists = |brokers: Vec<BrokerData>| brokers.iter().any(|it| has_address(it, to));
        if !lists(self.brokers(ROUTE_TTL).await?) && !lists(self.brokers(FRESH_ROUTE_TTL).await?) {
            let reason = "no broker with that address is registered with the NameServer";
            return Err(RelayFault::NotRegistered.error(format!("{name} rejected {to}: {reason}")));
        }
        let Some(Relay { command, allowed, .. }) = &self.relay else {
            return self.connect(to, client).await.map_err(unreachable);
        };
        // Resolve the name only once, because a second lookup could return an address that is not allowed.
        let mut addresses: Vec<_> = tokio::net::lookup_host(to).await.into_iter().flatten().collect();
        let first =
            addresses.first().ok_or_else(|| unreachable(format!("{name} cannot resolve the broker address {to}")))?;
        let ip = first.ip().to_canonical();
        addresses.retain(|address| allowed.iter().any(|network| network.contains(address.ip().to_canonical())));
        if addresses.is_empty() {
            let reason = format!("broker IP not allowed; start `skylark {command}` with --allow {ip} to reach {to}");
            return Err(RelayFault::NotAllowed.error(reason));
        }
        let dialed = self.dial(to, &addresses[..], client).await;
        dialed.map_err(|reason| unreachable(format!("{reason}; check the broker's --advertise (brokerIP1)")))
    }

    /// Connects to `target`. With TLS, the server's certificate must be valid for the host in `address`.
    async fn dial(&self, address: &str, target: impl ToSocketAddrs, client: Client) -> Result<Socket, String> {
        let connect = async {
            let stream = TcpStream::connect(target).await?;
            super::descriptors::check_unreserved(&stream)?;
            skylark_tools::net::configure_stream(&stream);
            let mut socket = match self.tls() {
                Some(tls) => tls.connect(address, stream).await?,
                None => Socket::Plain(stream),
            };
            if self.front_door.is_some() {
                let is_namesrv = self.directory.namesrvs.iter().any(|namesrv| namesrv == address);
                handshake::introduce(&mut socket, client, self.directory.credentials().as_ref(), is_namesrv).await?;
            }
            std::io::Result::Ok(socket)
        };
        match tokio::time::timeout(DIAL_TIMEOUT, connect).await {
            Ok(result) => result.map_err(|error| format!("{} cannot connect to {address}: {error}", self.name())),
            Err(_) => Err(format!("{} timed out connecting to {address}", self.name())),
        }
    }

    /// Connects a WebSocket to the broker that its URL names, or else to the first NameServer that accepts it.
    pub(crate) async fn relay(self: Arc<Self>, accepted: Accepted) {
        let client = accepted.source.client();
        let mut server = Err(String::new().into());
        match &accepted.to {
            _ if accepted.websocket.is_none() => return,
            Some(to) => server = Box::pin(self.connect_registered(to, client)).await,
            None => {
                for namesrv in &self.directory.namesrvs {
                    if server.is_err() {
                        server =
                            self.connect(namesrv, client).await.map_err(|reason| RelayFault::Unreachable.error(reason));
                    }
                }
            }
        }
        let server = match server {
            Ok(server) => server,
            Err(error) => return refuse(accepted, &error).await,
        };
        let hint =
            self.relay.as_ref().filter(|relay| relay.tls.is_none()).map(|Relay { command, tls_flag, .. }| {
                let remedy = format!("if it requires TLS, start `skylark {command}` with {tls_flag}");
                RelayFault::NeedsTls.error(format!("the server closed without a response; {remedy}"))
            });
        let mut pipe = Pipe::new(accepted.socket, accepted.websocket, accepted.bytes);
        pipe.confirm();
        tunnel(pipe, server, accepted.reservation, hint).await;
    }
}

fn has_address(broker: &BrokerData, address: &str) -> bool {
    broker.addresses.iter().any(|(_, registered)| registered == address)
}

/// Closes a WebSocket with the reason why it is not relayed.
async fn refuse(accepted: Accepted, error: &RelayError) {
    warn!(peer = %accepted.source.addrs.peer, "{}", error.message);
    Pipe::new(accepted.socket, accepted.websocket, Vec::new()).close(Some(error)).await;
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use skylark_tools::net::parse_network;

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
