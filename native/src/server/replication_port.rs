//! The replication port, on which slaves fetch the master's log or Raft peers exchange messages.
//!
//! The port accepts only allowlisted addresses (SEC-5): those in the settings, and Raft nodes that were added at run
//! time. A Raft peer must also complete the handshake in `peer_handshake`, and so must a slave if authentication is enabled.
//! An accepted connection is served like any
//! other, except that its session decodes replication frames instead of requests.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use skylark_broker::Broker;
use skylark_core::config::{BrokerConfig, HostPattern, Role};
use skylark_core::ids::ConnAddrs;
use skylark_core::wire::ha::RAFT_MAGIC;
use skylark_file_store::{LogReader, OsFileSystem};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tracing::{debug, warn};

use crate::server::conn::Connection;
use crate::server::engine::Engine;
use crate::server::listen::{BindError, Listener};
use crate::server::member_query::GroupView;
use crate::server::peer_handshake::{PeerAcceptor, PeerSecurity};
use crate::tls::Socket;

/// Maximum number of connections whose host name lookups are still running. Each lookup occupies a thread, so further
/// connections that need one are closed, and their peers retry.
const MAX_RESOLVING: usize = 16;
/// Maximum number of handshakes in progress. Further connections are closed, and their peers retry.
pub(crate) const MAX_HANDSHAKES: usize = 64;
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between two log lines about the same rejection.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_mins(1);
/// Maximum number of different rejections that are logged in that interval.
const MAX_LOGGED_REJECTIONS: usize = 64;

const UNAUTHENTICATED_SLAVE: &str = "authentication is enabled, and the slave presents no credentials; upgrade it and set \
                                     innerClientAuthenticationCredentials, or for Apache's slaves set \
                                     haAllowUnauthenticated=true on this broker";

/// Logs rejected connections without repetition. A rejected peer retries several times a second.
#[derive(Clone, Default)]
struct RejectionLog(Arc<Mutex<BTreeMap<(IpAddr, String), Instant>>>);

impl RejectionLog {
    fn log(&self, peer: SocketAddr, reason: &str) {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        logged.retain(|_, at| at.elapsed() < REJECTION_LOG_INTERVAL);
        let key = (peer.ip(), reason.to_owned());
        if logged.len() < MAX_LOGGED_REJECTIONS && !logged.contains_key(&key) {
            logged.insert(key, Instant::now());
            warn!(%peer, "rejected a replication connection: {reason}");
        }
    }
}

/// The peers that the settings allow on the replication port.
pub(crate) struct PeerAllowList {
    /// The hosts in `haSlaves`. In a Raft group, these are additional source addresses of nodes, such as a NAT
    /// gateway's.
    slaves: Vec<HostPattern>,
    /// Raft peers, as `HOST:PORT`.
    raft_peers: Vec<String>,
    /// Resolves `HOST:PORT`. May block.
    resolve: fn(&str) -> Vec<SocketAddr>,
}

/// The result of checking a source address against a [`PeerAllowList`].
#[derive(Debug, PartialEq, Eq)]
enum PeerCheck {
    Allowed,
    Denied,
    /// Allowed only if one of these `HOST:PORT` names resolves to the address.
    Resolve(BTreeSet<String>),
}

impl PeerAllowList {
    /// Builds the list of hosts that may connect to the replication port: those in `haSlaves`, and the Raft peers if
    /// Raft is enabled.
    pub(crate) fn from_config(config: &BrokerConfig) -> Self {
        let members = config.raft.members.iter().filter(|_| config.raft.enabled);
        Self {
            slaves: config.slaves.clone(),
            raft_peers: members.map(|(_, address)| address.clone()).collect(),
            resolve: |name| name.to_socket_addrs().into_iter().flatten().collect(),
        }
    }

    /// Checks whether `ip` may connect. `current_members` is the Raft group's current membership, which includes nodes
    /// added at run time.
    fn check(&self, ip: IpAddr, current_members: &[String]) -> PeerCheck {
        let mut names = BTreeSet::new();
        for slave in &self.slaves {
            match slave {
                HostPattern::Name(name) => drop(names.insert(format!("{name}:0"))),
                _ if slave.contains(ip) => return PeerCheck::Allowed,
                _ => {}
            }
        }
        for member in self.raft_peers.iter().chain(current_members) {
            match member.parse::<SocketAddr>() {
                Ok(address) if address.ip().to_canonical() == ip => return PeerCheck::Allowed,
                Ok(_) => {}
                Err(_) => drop(names.insert(member.clone())),
            }
        }
        if names.is_empty() { PeerCheck::Denied } else { PeerCheck::Resolve(names) }
    }

    /// Resolves `names` in parallel, and yields `true` as soon as one of them resolves to `ip`. Holds `permit` until
    /// all lookups have ended. The results are not cached, because DNS records can change.
    fn any_resolves_to(
        &self,
        ip: IpAddr,
        names: BTreeSet<String>,
        permit: OwnedSemaphorePermit,
    ) -> impl Future<Output = bool> + use<> {
        let resolve = self.resolve;
        let permit = Arc::new(permit);
        let (found, mut matches) = mpsc::unbounded_channel();
        for name in names {
            let found = found.clone();
            let permit = Arc::clone(&permit);
            // Storage I/O runs on tokio's blocking threads, so slow lookups must not occupy them. If the thread cannot
            // be started, the name does not match and the peer retries.
            let _ = std::thread::Builder::new().name("resolve".into()).spawn(move || {
                if resolve(&name).iter().any(|address| address.ip().to_canonical() == ip) {
                    let _ = found.send(());
                }
                drop(permit);
            });
        }
        async move { matches.recv().await.is_some() }
    }
}

/// Returns the IP address that a broker opens replication connections from, and that a Raft node's peer port listens on.
///
/// This is the IP address in the node's own `dLegerPeers` entry, because the other nodes admit that address. A slave uses
/// `bindAddress`. So does a node whose entry is a host name, because the name may resolve to an address that is not
/// local, for example behind NAT.
pub(crate) fn local_ip(config: &BrokerConfig) -> IpAddr {
    own_raft_address(config)
        .and_then(|(host, _)| host.trim_matches(['[', ']']).parse().ok())
        .unwrap_or(config.listen_ip)
}

/// Returns the host and port of this node's entry in `dLegerPeers`, if Raft is enabled.
fn own_raft_address(config: &BrokerConfig) -> Option<(&str, &str)> {
    let (_, address) = config.raft.members.iter().find(|(id, _)| config.raft.enabled && *id == config.raft.id)?;
    address.rsplit_once(':')
}

/// Fails if the settings give the replication port the number of one of the broker's client ports.
pub(crate) fn check_port_conflict(config: &BrokerConfig) -> Result<(), BindError> {
    let (port, setting) = if config.raft.enabled {
        (own_raft_port(config), "this node's entry in dLegerPeers")
    } else {
        (if config.slaves.is_empty() { 0 } else { config.ha_port }, "haListenPort")
    };
    let other = match config.listen_port.checked_sub(port) {
        Some(0) if port != 0 => "listenPort",
        Some(2) if port != 0 && config.vip_port => "the VIP channel (enableVipPort)",
        _ => return Ok(()),
    };
    Err(BindError(format!("{setting} and {other} both use port {port}; give replication a port of its own")))
}

fn own_raft_port(config: &BrokerConfig) -> u16 {
    own_raft_address(config).and_then(|(_, port)| port.parse().ok()).unwrap_or_default()
}

/// Binds the replication port if slaves or Raft peers are configured, and updates `config.ha_port`. Returns the
/// broker's listener and the replication listener.
///
/// If slaves are configured, also binds the VIP channel port (the broker's port minus 2), because Java slaves send
/// their requests there.
pub(crate) async fn bind(
    config: &mut BrokerConfig,
    broker: Listener,
) -> Result<(Listener, Option<Listener>), BindError> {
    check_port_conflict(config)?;
    if config.raft.enabled {
        config.ha_port = 0;
        return Ok((broker, Some(bind_raft(config).await?)));
    }
    if config.slaves.is_empty() {
        if config.role == Role::SyncMaster {
            warn!(
                "brokerRole is SYNC_MASTER but haSlaves is empty, so no slave can connect and every send returns SLAVE_NOT_AVAILABLE; list the slaves' addresses in haSlaves"
            );
        }
        config.ha_port = 0;
        return Ok((broker, None));
    }
    // The default is the broker's port plus 1, or a free port if the broker also uses a free port.
    let default_port = if config.listen_port == 0 { 0 } else { config.listen_port.wrapping_add(1) };
    let ha_port = if config.ha_port == 0 { default_port } else { config.ha_port };
    let port = Listener::bind(SocketAddr::new(broker.address().ip(), ha_port), "--ha-listen-port").await?;
    config.ha_port = port.address().port();
    Ok((broker.with_vip_for_slaves().await, Some(port)))
}

pub(crate) async fn bind_raft(config: &BrokerConfig) -> Result<Listener, BindError> {
    let setting = if config.peers.is_empty() { "dLegerPeers" } else { "haListenPort on all hosts" };
    Listener::bind(SocketAddr::new(local_ip(config), own_raft_port(config)), setting).await
}

/// Authenticates a peer as the settings require. Returns `None` if the peer has only asked for the group's members.
async fn authenticate(
    handshake: &PeerAcceptor,
    stream: TcpStream,
    engine: &Engine<Broker<LogReader<OsFileSystem>>>,
) -> io::Result<Option<Socket>> {
    let is_raft = engine.read(|broker| broker.config().raft.enabled);
    if !is_raft {
        if !engine.read(|broker| broker.config().auth.authentication) {
            return Ok(Some(Socket::Plain(stream)));
        }
        // Apache's protocol starts with a log offset, whose first byte is 0.
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Ok(None);
        }
        if first[0] != RAFT_MAGIC[0] {
            let is_refused = engine.read(|broker| broker.config().authenticates_replicas());
            return if is_refused {
                Err(io::Error::other(UNAUTHENTICATED_SLAVE))
            } else {
                Ok(Some(Socket::Plain(stream)))
            };
        }
    }
    let security = engine.read(|broker| PeerSecurity::new(broker.config(), broker.published_access()));
    let view = || {
        engine.read(|broker| GroupView {
            group_id: broker.raft_group_id(),
            ..GroupView::new(broker.config(), broker.raft_members())
        })
    };
    handshake.accept(&security, stream, view).await
}

/// Accepts and serves allowlisted peers until the task is dropped.
pub(crate) async fn serve(
    listener: Listener,
    allowed: PeerAllowList,
    handshake: PeerAcceptor,
    engine: Arc<Engine<Broker<LogReader<OsFileSystem>>>>,
) {
    let members = Arc::clone(&engine);
    let handshake = Arc::new(handshake);
    let permits = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    let rejections = RejectionLog::default();
    let admit = move |stream: TcpStream, peer| {
        let Ok(local) = stream.local_addr() else { return };
        let _ = stream.set_nodelay(true);
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            return rejections.log(peer, "too many handshakes are in progress");
        };
        let engine = Arc::clone(&engine);
        let handshake = Arc::clone(&handshake);
        let rejections = rejections.clone();
        tokio::spawn(async move {
            let authenticated = Box::pin(authenticate(&handshake, stream, &engine));
            let socket = match tokio::time::timeout(HANDSHAKE_TIMEOUT, authenticated).await {
                Ok(Ok(Some(socket))) => socket,
                Ok(Ok(None)) => return,
                // A TCP health check connects and closes without sending anything.
                Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return,
                Ok(Err(error)) => return rejections.log(peer, &error.to_string()),
                Err(_) => return rejections.log(peer, "the handshake timed out"),
            };
            drop(permit);
            debug!(%peer, "accepted a replication connection");
            let conn = engine.new_conn();
            let mailbox = Arc::default();
            engine.on_connected(conn, ConnAddrs::new(peer, local), &mailbox);
            let reservation = engine.budgets().admit_established();
            Connection::new(engine, socket, conn, mailbox, reservation).for_replication(true).run().await;
        });
    };
    let addresses = move || members.read(Broker::raft_members).into_iter().map(|(_, address)| address).collect();
    accept_allowed(listener.into_socket(), allowed, addresses, admit).await;
}

/// Passes each connection from an allowed peer to `admit`. Host name lookups do not delay other connections.
async fn accept_allowed(
    socket: TcpListener,
    allowed: PeerAllowList,
    current_members: impl Fn() -> Vec<String>,
    admit: impl Fn(TcpStream, SocketAddr) + Clone + Send + 'static,
) {
    let resolving = Arc::new(Semaphore::new(MAX_RESOLVING));
    let rejections = RejectionLog::default();
    let log_rejection = move |peer: SocketAddr| {
        rejections.log(
            peer,
            "the peer's IP address is not listed in haSlaves or dLegerPeers and does not belong to a Raft group member",
        );
    };
    loop {
        let (stream, peer) = match socket.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!(%error, "cannot accept a replication connection; raise the open file limit (ulimit -n)");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let ip = peer.ip().to_canonical();
        match allowed.check(ip, &current_members()) {
            PeerCheck::Allowed => admit(stream, peer),
            PeerCheck::Denied => log_rejection(peer),
            PeerCheck::Resolve(names) => {
                let Ok(permit) = Arc::clone(&resolving).try_acquire_owned() else {
                    warn!(%peer, "closed a replication connection: too many host name lookups are pending; check DNS for the names in dLegerPeers and haSlaves");
                    continue;
                };
                let is_member = allowed.any_resolves_to(ip, names, permit);
                let admit = admit.clone();
                let log_rejection = log_rejection.clone();
                tokio::spawn(async move { if is_member.await { admit(stream, peer) } else { log_rejection(peer) } });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::OnceLock;

    use tokio::io::AsyncReadExt;

    use super::*;

    fn allow_list(slaves: &[IpAddr], raft_peers: &[&str]) -> PeerAllowList {
        let slaves = slaves.iter().copied().map(HostPattern::Address).collect();
        let mut config = BrokerConfig { slaves, ..BrokerConfig::default() };
        config.raft.enabled = !raft_peers.is_empty();
        let raft_peers = raft_peers.iter().map(|&peer| peer.to_owned()).collect();
        PeerAllowList { raft_peers, ..PeerAllowList::from_config(&config) }
    }

    fn host(last: u8) -> IpAddr {
        Ipv4Addr::new(127, 0, 0, last).into()
    }

    #[test]
    fn only_listed_slaves_are_allowed() {
        // This test covers guarantee SEC-5.
        let allowed = allow_list(&[host(3)], &[]);
        assert_eq!(allowed.check(host(3), &[]), PeerCheck::Allowed);
        assert_eq!(allowed.check(host(4), &[]), PeerCheck::Denied);
    }

    #[test]
    fn slaves_can_be_listed_by_network_or_name() {
        let slaves = ["127.0.0.8/30", "slave.example"].map(|text| HostPattern::parse(text).expect(text)).into();
        let allowed = PeerAllowList::from_config(&BrokerConfig { slaves, ..BrokerConfig::default() });
        assert_eq!(allowed.check(host(11), &[]), PeerCheck::Allowed);
        assert_eq!(allowed.check(host(12), &[]), PeerCheck::Resolve(["slave.example:0".into()].into()));
    }

    #[tokio::test]
    async fn configured_and_added_raft_peers_are_allowed() {
        let allowed = allow_list(&[host(9)], &["127.0.0.3:40911"]);
        let current_members = ["127.0.0.6:40911".to_owned()];
        assert_eq!(allowed.check(host(3), &[]), PeerCheck::Allowed);
        assert_eq!(allowed.check(host(9), &[]), PeerCheck::Allowed);
        assert_eq!(allowed.check(host(6), &[]), PeerCheck::Denied);
        assert_eq!(allowed.check(host(6), &current_members), PeerCheck::Allowed);
        assert_eq!(allowed.check(host(7), &current_members), PeerCheck::Denied);
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().expect("a permit");
        assert!(allowed.any_resolves_to(host(1), ["localhost:40911".into()].into(), permit).await);
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs several loopback addresses")]
    async fn slow_name_lookup_does_not_delay_other_peers() {
        static DNS_RESPONDS: OnceLock<()> = OnceLock::new();
        let resolve = |name: &str| {
            if name.starts_with("a-slow") {
                DNS_RESPONDS.wait();
                return Vec::new();
            }
            vec![SocketAddr::new(host(3), 1)]
        };
        let allowed = PeerAllowList { resolve, ..allow_list(&[], &["a-slow:1", "b-fast:1", "127.0.0.4:1"]) };
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = socket.local_addr().expect("local address").to_string();
        let (sender, mut admitted) = mpsc::unbounded_channel();
        let admit = move |_, peer: SocketAddr| sender.send(peer.ip()).expect("the test is running");
        tokio::spawn(accept_allowed(socket, allowed, Vec::new, admit));
        let connect = async |last| crate::tls::dial_from(Some(host(last)), &address, None).await.expect("connect").0;
        let test = async {
            let mut unlisted = connect(2).await;
            for member in [3, 4] {
                let _stream = connect(member).await;
                assert_eq!(admitted.recv().await, Some(host(member)));
            }
            DNS_RESPONDS.set(()).expect("set once");
            assert_eq!(unlisted.read(&mut [0]).await.expect("end of stream"), 0);
            assert!(admitted.is_empty(), "the unlisted peer was admitted");
        };
        tokio::time::timeout(Duration::from_secs(30), test).await.expect("the accept loop is not blocked");
    }
}
