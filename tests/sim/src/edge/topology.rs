//! The layout of an edge deployment: its nodes, the site that each bridge connects to, and the topics that it copies.

use std::collections::BTreeSet;

use skylark_bridge::{BridgeConfig, Endpoint, Mapping};

use crate::node;
use crate::plan::ClusterConfig;

/// The name of the bridge that copies the center to its successor.
pub const MOVER: &str = "move";

/// One of the three nodes of an edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EdgeNode {
    NameServer,
    Broker,
    Bridge,
}

impl EdgeNode {
    /// The nodes in the order of their ids.
    pub const ALL: [Self; 3] = [Self::NameServer, Self::Broker, Self::Bridge];
}

/// A topic that the bridges can copy. `a/b` is a lite topic, and `*` stands for the name of a bridge.
#[derive(Clone, Copy, Debug)]
pub struct Stream {
    pub source: &'static str,
    pub destination: &'static str,
    pub is_outbound: bool,
    pub is_inbound: bool,
}

/// Every bridge copies stream 0. Bit `n` of the setting `streams` adds stream `n`.
pub const STREAMS: [Stream; 7] = [
    Stream { source: "orders", destination: "orders", is_outbound: true, is_inbound: false },
    Stream { source: "prices", destination: "prices", is_outbound: false, is_inbound: true },
    Stream { source: "shared", destination: "shared", is_outbound: true, is_inbound: true },
    Stream { source: "readings", destination: "all-readings", is_outbound: true, is_inbound: false },
    Stream { source: "catalog", destination: "local-catalog", is_outbound: false, is_inbound: true },
    Stream { source: "commands/*", destination: "commands/*", is_outbound: false, is_inbound: true },
    Stream { source: "alerts/local", destination: "alerts/*", is_outbound: true, is_inbound: false },
];

/// One direction of one stream through one bridge.
#[derive(Clone, Debug)]
pub struct Hop {
    pub edge: usize,
    /// The name of the bridge.
    pub bridge: String,
    pub is_outbound: bool,
    /// Whether the destination supports lanes, without which a bridge copies at least once.
    pub has_lanes: bool,
    /// The site and the topic that the bridge reads.
    pub from: (usize, String),
    /// The site and the topic that the bridge writes.
    pub to: (usize, String),
}

/// Returns the node id of one part of an edge. The edges follow all nodes of the center.
pub fn edge_node(cluster: &ClusterConfig, edge: usize, part: EdgeNode) -> usize {
    let clients = cluster.producers + cluster.consumers + cluster.poppers;
    let first = cluster.namesrvs + cluster.brokers * (1 + cluster.extra_replicas()) + clients;
    first as usize + EdgeNode::ALL.len() * edge + part as usize
}

/// Returns the site that the bridge of `edge` connects to. The edge's own site is `edge + 1`.
pub fn remote_site(cluster: &ClusterConfig, edge: usize) -> usize {
    match cluster.topology {
        _ if edge as u64 == cluster.edges => 0,
        1 if cluster.edges > 1 => (edge + 1) % cluster.edges as usize + 1,
        2 => edge,
        _ => 0,
    }
}

pub fn bridge_name(cluster: &ClusterConfig, edge: usize) -> String {
    format!("shop-{}", if cluster.clones == 1 { 1 } else { edge + 1 })
}

/// Returns the addresses of the NameServers of `site`.
pub fn namesrvs(cluster: &ClusterConfig, site: usize) -> Vec<String> {
    match site.checked_sub(1) {
        Some(edge) => vec![node::address(edge_node(cluster, edge, EdgeNode::NameServer), 0).to_string()],
        None => node::namesrvs(cluster),
    }
}

/// Returns the topics that the edges use at the center, with the names of their lite topics.
fn center_queues(cluster: &ClusterConfig) -> BTreeSet<String> {
    let ends = (0..cluster.edges as usize).flat_map(|edge| hops(cluster, edge)).flat_map(|hop| [hop.from, hop.to]);
    ends.filter(|(site, _)| *site == 0).map(|(_, topic)| topic).collect()
}

/// Returns the topics that the edges use at the center.
pub fn center_topics(cluster: &ClusterConfig) -> BTreeSet<String> {
    center_queues(cluster).iter().filter_map(|name| name.split('/').next()).map(String::from).collect()
}

/// Returns everything that the bridge of `edge` copies. The successor follows the last edge.
pub fn hops(cluster: &ClusterConfig, edge: usize) -> Vec<Hop> {
    if edge as u64 == cluster.edges {
        let hop = |topic: String| Hop {
            edge,
            bridge: MOVER.into(),
            is_outbound: false,
            has_lanes: true,
            from: (0, topic.clone()),
            to: (edge + 1, topic),
        };
        return center_queues(cluster).into_iter().map(hop).collect();
    }
    let bridge = bridge_name(cluster, edge);
    let local = edge + 1;
    let remote = remote_site(cluster, edge);
    let mut hops = Vec::new();
    for (_, stream) in STREAMS.iter().enumerate().filter(|(index, _)| (cluster.streams | 1) >> index & 1 == 1) {
        let hop = |is_outbound, from, to| Hop {
            edge,
            bridge: bridge.clone(),
            is_outbound,
            has_lanes: to > 0 || cluster.no_lanes == 0,
            from: (from, stream.source.replace('*', &bridge)),
            to: (to, stream.destination.replace('*', &bridge)),
        };
        hops.extend(stream.is_outbound.then(|| hop(true, local, remote)));
        hops.extend(stream.is_inbound.then(|| hop(false, remote, local)));
    }
    hops
}

pub fn bridge_config(cluster: &ClusterConfig, edge: usize) -> BridgeConfig {
    let endpoint = |site| Endpoint::new(namesrvs(cluster, site));
    if edge as u64 == cluster.edges {
        let topics = Vec::from_iter(center_topics(cluster)).join(",");
        let inbound = Mapping::parse_list(&topics).expect("the mappings are valid");
        let config = BridgeConfig::new(MOVER, endpoint(edge + 1), endpoint(0));
        return BridgeConfig { inbound, standalone: true, drain: true, ..config };
    }
    let mut config =
        BridgeConfig::new(bridge_name(cluster, edge), endpoint(edge + 1), endpoint(remote_site(cluster, edge)));
    for Hop { is_outbound, from, to, .. } in hops(cluster, edge) {
        let mappings = if is_outbound { &mut config.outbound } else { &mut config.inbound };
        mappings.extend(Mapping::parse_list(&format!("{}:{}", from.1, to.1)).expect("the mapping is valid"));
    }
    config.standalone = cluster.standalone == 1;
    if cluster.window > 0 {
        config.window_bytes = (cluster.window << 10) as usize;
    }
    config
}
