//! A Raft group of broker processes and its NameServer, all in one temporary directory.

use std::time::Duration;

use crate::{Connection, Network, Server, TempDir, binary, code, reserve_address, wait_for};

/// Long enough for any election, and for a restart on a busy host.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The Raft port of every node, when each node has its own IP address.
const PORT: u16 = 40911;

#[derive(Debug)]
pub struct RaftGroup {
    /// The broker name, which is also the name of the Raft group.
    pub name: &'static str,
    /// The process of each node, or `None` if the node is not running.
    pub nodes: Vec<Option<Server>>,
    pub namesrv: Server,
    /// The Raft address of each node, in `dLegerPeers` format.
    pub peers: Vec<String>,
    /// The simulated network, or `None` if the nodes use loopback.
    pub network: Option<Network>,
    /// Extra lines for each node's configuration file.
    pub settings: &'static str,
    /// Contains the nodes' store directories: `n0`, `n1` and so on.
    pub dir: TempDir,
}

impl RaftGroup {
    /// Creates a Raft group of `nodes` nodes on free loopback ports, and starts the first `start` of them.
    pub fn new(nodes: usize, start: usize) -> Self {
        Self::on_loopback(&vec!["127.0.0.1"; nodes], start)
    }

    /// Like [`Self::new`], with one node on each of the loopback addresses `ips`.
    pub fn on_loopback(ips: &[&str], start: usize) -> Self {
        let peers = ips.iter().map(|ip| reserve_address(ip)).collect();
        Self::with_peers(peers, None, "127.0.0.1", start)
    }

    /// Creates and starts a three-node Raft group, with each node on its own host of `network`.
    pub fn on_network(network: Network) -> Self {
        let (peers, host) =
            ((0..3).map(|id| format!("{}:{PORT}", network.address(id))).collect(), network.local_address());
        Self::with_peers(peers, Some(network), host, 3)
    }

    fn with_peers(peers: Vec<String>, network: Option<Network>, host: &str, start: usize) -> Self {
        let root = TempDir::new();
        let (dir, listen) = (root.join("namesrv").display().to_string(), format!("{host}:0"));
        // The test network is private, so authentication is unnecessary.
        let arguments = ["namesrv", "--listen", &listen, "--dir", &dir, "--insecure"];
        let namesrv = Server::start_node(&root, &arguments);
        let peers: Vec<String> = (0..).zip(peers).map(|(id, address): (usize, _)| format!("n{id}-{address}")).collect();
        let nodes = peers.iter().map(|_| None).collect();
        let mut group = Self { name: "g", nodes, namesrv, peers, network, settings: "", dir: root };
        for id in 0..start {
            group.start(id, 0..start);
        }
        group
    }

    /// Starts node `id`, configured with the nodes in `initial_peers`.
    pub fn start(&mut self, id: usize, initial_peers: std::ops::Range<usize>) {
        let (file, dir) = (self.dir.join(&format!("n{id}.conf")), self.dir.join(&format!("n{id}")));
        let name = self.name;
        let text = format!(
            "brokerName={name}\nstorePathRootDir={}\nnamesrvAddr={}\nenableDLegerCommitLog=true\ndLegerGroup={name}\ndLegerPeers={}\n\
             dLegerSelfId=n{id}\n{}",
            dir.display(),
            self.namesrv.namesrv,
            self.peers[initial_peers].join(";"),
            self.settings
        );
        std::fs::write(&file, text).expect("write the config file");
        let (mut command, ip) = if let Some(network) = &self.network {
            (network.command(id, &binary()), network.address(id))
        } else {
            let ip = self.peers[id].split(['-', ':']).nth(1).expect("ID-IP:PORT");
            (std::process::Command::new(binary()), ip.into())
        };
        command.args(["broker", "--json", "--insecure", "--listen", &format!("{ip}:0"), "--config"]).arg(&file);
        self.nodes[id] = Some(Server::run(&self.dir, &mut command));
    }

    /// Shuts down node `id` gracefully.
    pub fn stop(&mut self, id: usize) {
        assert!(self.nodes[id].take().expect("node is running").stop().success());
    }

    /// Waits for a leader and returns its index.
    pub fn leader(&self) -> usize {
        wait_for("a leader", TIMEOUT, || {
            self.nodes.iter().position(|node| node.as_ref().and_then(role).as_deref() == Some("LEADER"))
        })
    }

    /// Waits until there is exactly one leader and all running nodes have caught up with its log.
    pub fn wait_for_replication(&self) {
        wait_for("all nodes to catch up", TIMEOUT, || {
            let ends: Vec<i64> = self
                .nodes
                .iter()
                .flatten()
                .map(|node| runtime_info(node, "commitLogMaxOffset")?.parse().ok())
                .collect::<Option<_>>()?;
            let leader_count =
                self.nodes.iter().flatten().filter(|node| role(node).as_deref() == Some("LEADER")).count();
            let (min, max) = (ends.iter().min()?, ends.iter().max()?);
            // Allow the log ends to differ by up to 64 KiB, because producers may still be sending.
            (leader_count == 1 && max - min < 1 << 16).then_some(())
        });
    }
}

fn role(node: &Server) -> Option<String> {
    runtime_info(node, "brokerRole")
}

/// Returns one value from a broker's runtime info, or `None` if the broker does not respond.
fn runtime_info(node: &Server, name: &str) -> Option<String> {
    let response = Connection::connect(&node.broker).ok()?.call(code::GET_BROKER_RUNTIME_INFO, &[], &[]).ok()?;
    let body: serde_json::Value = serde_json::from_slice(&response.body).ok()?;
    Some(body["table"][name].as_str()?.to_owned())
}
