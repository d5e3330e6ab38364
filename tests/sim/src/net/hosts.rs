//! Host addresses and the faults that leave stale connections behind: half-open connections and address changes.

use std::net::SocketAddr;

use super::IDLE_TIMEOUT_US;
use crate::node::{self, Role};
use crate::world::World;

impl World {
    /// Returns the current address of `node`.
    pub fn address(&self, node: usize) -> SocketAddr {
        node::address(node, self.nodes[node].subnet)
    }

    /// Returns the node that `from` reaches by dialing `address`, or `None` if no host has that address.
    pub fn resolve(&mut self, from: usize, address: &str) -> Option<usize> {
        let Ok(socket_address) = address.parse::<SocketAddr>() else {
            return (0..self.nodes.len()).find(|node| node::named_address(*node) == address);
        };
        // Linux connects the wildcard address to the local host.
        if socket_address.ip().is_unspecified() {
            return Some(from);
        }
        let node = node::from_address(address).filter(|node| *node < self.nodes.len())?;
        let is_current = self.address(node) == socket_address;
        self.coverage.hit_if(!is_current, "dial to an abandoned address");
        is_current.then_some(node)
    }

    /// Drops all further traffic on the open connections of `node` in both directions, like a firewall that has lost
    /// its state. The connections never heal, so the nodes must detect the silence and reconnect.
    pub fn make_half_open(&mut self, node: usize, replication_only: bool) {
        self.blackhole(node, replication_only);
        if !replication_only {
            // A broker counts a consumer as a group member until the consumer's connection times out.
            self.stale_until = self.stale_until.max(self.time + IDLE_TIMEOUT_US);
        }
    }

    /// Makes a server's host disappear, and restarts it after `down` microseconds at a new IP address.
    pub fn move_host(&mut self, node: usize, down: u64) {
        let cluster = &self.plan.cluster;
        let is_raft_node = cluster.members > 0 && self.logical_broker(node).is_some();
        let is_namesrv = node < cluster.namesrvs as usize;
        let is_server = matches!(self.nodes[node].role, Role::Server | Role::Slave { .. } | Role::Member { .. });
        if !is_server || (is_raft_node || is_namesrv) && cluster.hostnames == 0 {
            return;
        }
        self.blackhole(node, false);
        self.kill(node, false, down);
        let host = &mut self.nodes[node];
        host.subnet = host.subnet.wrapping_add(1);
        host.powered_off = true;
        self.coverage.hit_if(is_raft_node, "Raft node moved to a new address");
        if is_namesrv {
            // A broker notices that its connection is dead only when a periodic registration times out.
            self.stale_until = self.stale_until.max(self.time + IDLE_TIMEOUT_US);
        }
    }

    fn blackhole(&mut self, node: usize, replication_only: bool) {
        let sockets = self.sockets.values_mut().filter(|socket| socket.node == node || socket.peer_node == node);
        for socket in sockets.filter(|socket| socket.is_replication || !replication_only) {
            socket.is_half_open = true;
            let is_raft = socket.is_replication && self.plan.cluster.members > 0;
            self.coverage.hit_if(is_raft, "Raft connection became half-open");
        }
    }
}
