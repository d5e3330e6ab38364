//! Chooses the endpoints at which a client reaches a broker.
//!
//! A route normally names the master alone, and the client finds its successor at the next route refresh. The Go and
//! Node.js clients cannot leave an address that has stopped responding, so they get endpoints that outlive the master.

use core::net::IpAddr;

use skylark_core::prelude::*;
use skylark_core::wire::body::ClusterInfo;

use crate::placement::{Shard, master_of};
use crate::proto::{Address, AddressScheme, Endpoints, Language};
use crate::{Host, session};

/// The id of an assignment that stands for all queues of a broker.
const ALL_QUEUES: i32 = -1;

/// The way in which a client gets from a lost master to its successor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Failover {
    /// The client refreshes its routes and assignments.
    #[default]
    Refresh,
    /// If the cluster is one Raft group, the client makes all calls to its configured endpoint, which forwards them to
    /// the current leader.
    ///
    /// The Go client dials a dead address for 5 s under a lock that all its calls need, so its route refresh and its
    /// acknowledgments time out. It cannot use a list of addresses, because it sends the list as the TLS server name.
    ConfiguredEndpoint,
    /// The endpoints list the replicas after the master. The client connects to the first one that is running.
    ///
    /// A Node.js producer never replaces its first route. If the replicas cannot be listed, it is treated like the Go
    /// client.
    ReplicaList,
    /// The configured endpoint is a front door, which finds the current master of every broker.
    FrontDoor,
}

/// The client that asks for a route, and the way in which it reached this broker.
#[derive(Clone, Copy, Default)]
pub(super) struct Caller<'a> {
    pub(super) configured: Option<&'a Endpoints>,
    /// Whether the configured endpoints lead to another process, which forwarded the call.
    pub(super) is_forwarded: bool,
    pub(super) failover: Failover,
    /// Whether this broker belongs to a Raft group.
    pub(super) is_raft_node: bool,
}

impl<'a> Caller<'a> {
    pub(super) fn new(host: &impl Host, configured: Option<&'a Endpoints>) -> Self {
        let failover = match session::language(host) {
            _ if host.metadata().uses_front_door => Failover::FrontDoor,
            Language::Golang => Failover::ConfiguredEndpoint,
            Language::NodeJs if uses_addresses_as_target(&host.metadata().version) => Failover::ReplicaList,
            _ => Failover::Refresh,
        };
        Self {
            configured: configured.filter(|endpoints| !endpoints.addresses.is_empty()),
            is_forwarded: !host.metadata().forwarded_for.is_empty(),
            failover,
            is_raft_node: host.is_raft_node(),
        }
    }

    /// Returns the endpoints of a shard's master, or `None` if it has no master. `shards` is the topic's number of shards.
    pub(super) fn endpoints(self, shard: &Shard, shards: usize, cluster: &ClusterInfo) -> Option<Endpoints> {
        let is_only_name = shards == 1 && cluster.brokers.iter().all(|broker| broker.name == shard.broker);
        let master = if shard.is_local {
            self.local_endpoints(shard, is_only_name, cluster)
        } else {
            shard.master.as_deref().and_then(parse_endpoints)
        };
        // With several broker names, the configured endpoint could not tell which broker a message is for.
        let configured = self.configured.filter(|_| self.is_raft_node && shard.is_local && is_only_name).cloned();
        match self.failover {
            Failover::Refresh => master,
            Failover::FrontDoor => self.configured.cloned().or(master),
            Failover::ConfiguredEndpoint => configured.or(master),
            Failover::ReplicaList => master
                .clone()
                .and_then(|master| with_replicas(master, &shard.broker, cluster))
                .or(configured)
                .or(master),
        }
    }

    /// Returns the endpoints at which the client reaches this broker.
    fn local_endpoints(self, shard: &Shard, is_only_name: bool, cluster: &ClusterInfo) -> Option<Endpoints> {
        let registered = shard.master.as_deref().or_else(|| master_of(&cluster.brokers, &shard.broker));
        let registered = registered.and_then(parse_endpoints);
        let Some(configured) = self.configured.filter(|_| !self.is_forwarded) else { return registered };
        // The client's own endpoints also work behind a mapped port. With more brokers, they may be a load balancer's.
        let is_only_broker = is_only_name && cluster.brokers.iter().all(|broker| broker.addresses.len() <= 1);
        let Some(mut registered) = registered.filter(|_| !is_only_broker) else { return Some(configured.clone()) };
        // A broker on a wildcard address registers as loopback with a NameServer on its own host.
        if let ([own], [used]) = (&mut registered.addresses[..], &configured.addresses[..])
            && is_loopback(&own.host)
            && !is_loopback(&used.host)
        {
            own.host.clone_from(&used.host);
            registered.scheme = configured.scheme;
        }
        Some(registered)
    }

    /// Returns the queue id of an assignment with `endpoints`. Brokers ignore the id in a receive.
    ///
    /// A Node.js push consumer adopts new endpoints only together with a new id, so its id depends on the master.
    pub(super) fn assignment_id(self, endpoints: Option<&Endpoints>) -> i32 {
        let master = endpoints.and_then(|endpoints| endpoints.addresses.first());
        let Some(master) = master.filter(|_| self.failover == Failover::ReplicaList) else { return ALL_QUEUES };
        let bytes = master.host.bytes().chain(master.port.to_be_bytes());
        let hash = bytes.fold(0_i32, |hash, byte| hash.wrapping_mul(257).wrapping_add(byte.into()));
        hash | i32::MIN
    }
}

/// Returns whether this version of the Node.js client joins the addresses into a gRPC target without adding a scheme.
/// The versions after 1.0.8 are unknown.
fn uses_addresses_as_target(version: &str) -> bool {
    version.strip_prefix("1.0.").and_then(|patch| patch.parse::<u8>().ok()).is_some_and(|patch| patch <= 8)
}

/// Appends the replicas of the broker `name` to a Node.js client's endpoints. Returns `None` if none can be listed.
///
/// A gRPC target can list only IP addresses of one family, and must then start with that family's scheme. The client
/// does not add the scheme, so the first host carries it as a prefix.
fn with_replicas(mut endpoints: Endpoints, name: &str, cluster: &ClusterInfo) -> Option<Endpoints> {
    let [master] = &endpoints.addresses[..] else { return None };
    let master_ip: IpAddr = master.host.parse().ok()?;
    let is_alike = |ip: IpAddr| ip.is_ipv4() == master_ip.is_ipv4() && ip.is_loopback() == master_ip.is_loopback();
    let members = cluster.brokers.iter().filter(|broker| broker.name == name).flat_map(|broker| &broker.addresses);
    let replicas: Vec<_> = members
        .filter(|(id, _)| *id != 0)
        .filter_map(|(_, address)| parse_endpoints(address)?.addresses.pop())
        .filter(|replica| replica != master && replica.host.parse().is_ok_and(is_alike))
        .collect();
    if replicas.is_empty() {
        return None;
    }
    endpoints.addresses.extend(replicas);
    for (index, Address { host, .. }) in endpoints.addresses.iter_mut().enumerate() {
        match (index, master_ip) {
            (0, IpAddr::V4(_)) => *host = format!("ipv4:{host}"),
            (0, IpAddr::V6(_)) => *host = format!("ipv6:[{host}]"),
            (_, IpAddr::V6(_)) => *host = format!("[{host}]"),
            (_, IpAddr::V4(_)) => {}
        }
    }
    Some(endpoints)
}

/// Converts a registered `HOST:PORT`.
pub(super) fn parse_endpoints(address: &str) -> Option<Endpoints> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let scheme = match host.parse() {
        Ok(IpAddr::V4(_)) => AddressScheme::Ipv4,
        Ok(IpAddr::V6(_)) => AddressScheme::Ipv6,
        Err(_) => AddressScheme::DomainName,
    };
    let address = Address { host: host.into(), port: port.parse::<u16>().ok()?.into() };
    Some(Endpoints { scheme: scheme.into(), addresses: alloc::vec![address] })
}

fn is_loopback(host: &str) -> bool {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
