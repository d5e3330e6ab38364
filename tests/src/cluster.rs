//! A NameServer and its brokers, each in its own process and all in one temporary directory.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::{Connection, Network, Server, TempDir, binary, code, reserve_address, wait_for};

/// Long enough for any election, and for a restart on a busy host.
const TIMEOUT: Duration = Duration::from_mins(1);
const LOOPBACK: &str = "127.0.0.1";

/// Describes a [`Cluster`]. The default is a NameServer without brokers.
#[derive(Debug, Default)]
#[must_use]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct ClusterBuilder {
    settings: String,
    namesrv_settings: String,
    namesrv_args: Vec<String>,
    namesrv_program: Option<PathBuf>,
    /// The loopback address of each node.
    ips: Vec<&'static str>,
    is_raft: bool,
    is_combined: bool,
    lacks_catalog: bool,
    is_deployed: bool,
    network: Option<Network>,
}

/// Returns a broker's `namesrvAddr` with a further NameServer that never starts, so that the broker creates no catalog.
pub fn without_catalog(namesrvs: &str) -> String {
    format!("namesrvAddr={namesrvs};{}\n", reserve_address(LOOPBACK))
}

impl ClusterBuilder {
    /// Keeps the brokers from creating a catalog, so that commands go to each server as with Apache's.
    pub fn without_catalog(self) -> Self {
        Self { lacks_catalog: true, ..self }
    }

    /// Adds lines to the configuration file of every broker.
    pub fn settings(self, lines: &str) -> Self {
        Self { settings: self.settings + lines, ..self }
    }

    /// Makes every broker acknowledge a send before its flush. Raft nodes ignore this.
    pub fn async_flush(self) -> Self {
        self.settings("flushDiskType=ASYNC_FLUSH\n")
    }

    /// Adds lines to the configuration file of every server, including the NameServer.
    pub fn shared_settings(mut self, lines: &str) -> Self {
        self.namesrv_settings += lines;
        self.settings(lines)
    }

    /// Sets extra command-line arguments of the NameServer.
    pub fn namesrv_args(self, args: &[&str]) -> Self {
        Self { namesrv_args: args.iter().map(|&argument| argument.to_owned()).collect(), ..self }
    }

    /// Runs the NameServer with `program` instead of the binary under test.
    pub fn namesrv_program(self, program: &Path) -> Self {
        Self { namesrv_program: Some(program.to_owned()), ..self }
    }

    /// Runs one broker in the NameServer's process, as `skylark up`.
    pub fn combined(self) -> Self {
        Self { is_combined: true, ..self }
    }

    /// Makes the nodes `count` masters, named `broker-0`, `broker-1` and so on.
    pub fn masters(self, count: usize) -> Self {
        Self { ips: vec![LOOPBACK; count], ..self }
    }

    /// Makes the nodes a Raft group of `count` members.
    pub fn raft(self, count: usize) -> Self {
        self.raft_on(&vec![LOOPBACK; count])
    }

    /// Makes the nodes a Raft group, with one member on each of the loopback addresses `ips`.
    pub fn raft_on(self, ips: &[&'static str]) -> Self {
        Self { ips: ips.to_vec(), is_raft: true, ..self }
    }

    /// Runs node N on host N of `network`, instead of on loopback.
    pub fn network(self, network: Network) -> Self {
        Self { network: Some(network), ..self }
    }

    /// Like [`Self::network`], but as in production: peers have host names, brokers bind the wildcard address and the
    /// default port, and the settings must enforce authentication and TLS. Node N logs to its own file, `nN.log`.
    pub fn deployed_on(self, network: Network) -> Self {
        Self { is_deployed: true, ..self.network(network) }
    }

    /// Starts the NameServer and all nodes.
    pub fn start(self) -> Cluster {
        let mut cluster = self.start_namesrv();
        cluster.start_all();
        cluster
    }

    /// Starts only the NameServer.
    pub fn start_namesrv(mut self) -> Cluster {
        let dir = TempDir::new();
        let network = self.network.take();
        let address = match &network {
            Some(network) => format!("{}:{}", network.local_address(), Cluster::NAMESRV_PORT),
            None => reserve_address(LOOPBACK),
        };
        let program = Command::new(self.namesrv_program.unwrap_or_else(binary));
        let mut namesrv_command = if self.is_combined {
            let mut command = Server::configured(program, &dir, "up", "store", &self.settings);
            command.args(["--namesrv", &address, "--broker", &reserve_address(LOOPBACK)]);
            command
        } else {
            let mut command = Server::configured(program, &dir, "namesrv", "namesrv", &self.namesrv_settings);
            command.args(["--listen", &address]);
            command
        };
        // The test network is private, so authentication is unnecessary.
        namesrv_command.args(&self.namesrv_args).args((network.is_some() && !self.is_deployed).then_some("--insecure"));
        let peer = |(id, ip): (usize, &&str)| match &network {
            Some(network) if self.is_deployed => format!("n{id}-{}:{}", network.host_name(id), Cluster::RAFT_PORT),
            Some(network) => format!("n{id}-{}:{}", network.address(id), Cluster::RAFT_PORT),
            None => format!("n{id}-{}", reserve_address(ip)),
        };
        if self.lacks_catalog {
            self.settings += &without_catalog(&address);
        }
        Cluster {
            nodes: self.ips.iter().map(|_| None).collect(),
            namesrv: Server::run(&dir, &mut namesrv_command),
            name: "g",
            peers: self.ips.iter().enumerate().filter(|_| self.is_raft).map(peer).collect(),
            settings: self.settings,
            ips: self.ips,
            is_deployed: self.is_deployed,
            namesrv_command,
            network,
            dir,
        }
    }
}

/// A running cluster. Dropping it kills its processes.
#[derive(Debug)]
pub struct Cluster {
    /// The process of each node, or `None` if the node is not running.
    pub nodes: Vec<Option<Server>>,
    pub namesrv: Server,
    /// The name of the Raft group, which is also its broker name.
    pub name: &'static str,
    /// The Raft address of each node, in `dLegerPeers` format. Empty without Raft.
    pub peers: Vec<String>,
    /// Extra lines for the configuration file of each broker that starts from now on.
    pub settings: String,
    /// The loopback address of each initial node.
    ips: Vec<&'static str>,
    is_deployed: bool,
    namesrv_command: Command,
    network: Option<Network>,
    /// Contains the nodes' store directories: `n0`, `n1` and so on.
    pub dir: TempDir,
}

impl Cluster {
    /// The NameServer's port on a [`Network`], where each server has its own network namespace.
    pub const NAMESRV_PORT: u16 = 9876;
    /// The Raft port of every node on a [`Network`].
    pub const RAFT_PORT: u16 = 40911;
    /// The client port of every node after [`ClusterBuilder::deployed_on`].
    pub const BROKER_PORT: u16 = 10911;

    pub fn builder() -> ClusterBuilder {
        ClusterBuilder::default()
    }

    /// Starts a Raft group of `count` nodes with the default settings.
    pub fn raft(count: usize) -> Self {
        Self::builder().raft(count).start()
    }

    /// Adds a stopped node that the initial members of the Raft group do not know.
    pub fn add_peer(&mut self) {
        self.peers.push(format!("n{}-{}", self.nodes.len(), reserve_address(LOOPBACK)));
        self.nodes.push(None);
    }

    /// Starts node `id`. Except in a deployed cluster, it gets a new client port.
    pub fn start(&mut self, id: usize) {
        self.start_with(id, &binary());
    }

    /// Like [`Self::start`], but runs `program` instead of the binary under test.
    pub fn start_with(&mut self, id: usize, program: &Path) {
        let role = if self.peers.is_empty() {
            format!("brokerName=broker-{id}\n")
        } else {
            let name = self.name;
            let peers = self.peers[..self.ips.len().max(id + 1)].join(";");
            format!(
                "brokerName={name}\nenableDLegerCommitLog=true\ndLegerGroup={name}\ndLegerPeers={peers}\ndLegerSelfId=n{id}\n"
            )
        };
        let (command, ip) = match &self.network {
            Some(network) => (network.command(id, program), network.address(id)),
            None => (Command::new(program), self.ips.get(id).copied().unwrap_or(LOOPBACK).to_owned()),
        };
        let name = format!("n{id}");
        self.nodes[id] = Some(if self.is_deployed {
            let role = format!("{role}bindAddress=0.0.0.0\nlistenPort={}\n", Self::BROKER_PORT);
            let mut command = self.broker_command(command, &name, &role);
            Server::run_with_log(self.dir.join(&format!("{name}.log")), command.env("SKYLARK_LOG", "info"))
        } else {
            let mut command = self.broker_command(command, &name, &role);
            Server::run(&self.dir, command.args(["--insecure", "--listen", &format!("{ip}:0")]))
        });
    }

    /// Starts the initial nodes.
    pub fn start_all(&mut self) {
        (0..self.ips.len()).for_each(|id| self.start(id));
    }

    /// Starts a broker that the caller owns, with the store directory `name`. That is also its broker name, unless
    /// `settings` has one.
    pub fn start_broker(&self, name: &str, settings: &str) -> Server {
        self.start_broker_with(name, settings, &binary())
    }

    /// Like [`Self::start_broker`], but runs `program` instead of the binary under test.
    pub fn start_broker_with(&self, name: &str, settings: &str, program: &Path) -> Server {
        let default_name =
            if settings.contains("brokerName=") { String::new() } else { format!("brokerName={name}\n") };
        let mut command = self.broker_command(Command::new(program), name, &(default_name + settings));
        Server::run(&self.dir, command.args((!settings.contains("bindAddress=")).then_some("--listen=127.0.0.1:0")))
    }

    fn broker_command(&self, command: Command, name: &str, settings: &str) -> Command {
        let settings = format!("namesrvAddr={}\n{settings}\n{}", self.namesrv.namesrv, self.settings);
        Server::configured(command, &self.dir, "broker", name, &settings)
    }

    /// Returns node `id`, which must be running.
    pub fn node(&self, id: usize) -> &Server {
        self.nodes[id].as_ref().expect("node is running")
    }

    /// Returns the store directory of node `id`.
    pub fn store(&self, id: usize) -> PathBuf {
        self.dir.join(&format!("n{id}"))
    }

    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("the cluster has a network")
    }

    pub fn network_mut(&mut self) -> &mut Network {
        self.network.as_mut().expect("the cluster has a network")
    }

    /// Shuts down node `id` gracefully.
    pub fn stop(&mut self, id: usize) {
        let status = self.nodes[id].take().expect("node is running").stop();
        assert!(status.success(), "n{id} did not shut down cleanly: {status}");
    }

    /// Kills node `id` with SIGKILL.
    pub fn kill(&mut self, id: usize) {
        let mut node = self.nodes[id].take().expect("node is running");
        node.assert_healthy();
        node.kill();
    }

    /// Kills the NameServer's process with SIGKILL, and starts it again on the same ports.
    pub fn kill_and_restart_namesrv(&mut self) {
        self.namesrv.kill_in_place();
        self.namesrv = Server::run(&self.dir, &mut self.namesrv_command);
    }

    /// Like [`Self::kill_and_restart_namesrv`], but switches to the binary under test.
    pub fn upgrade_namesrv(&mut self) {
        let old = std::mem::replace(&mut self.namesrv_command, Command::new(binary()));
        self.namesrv_command.args(old.get_args());
        self.kill_and_restart_namesrv();
    }

    /// Asserts that the NameServer and the running nodes have neither exited nor panicked.
    pub fn assert_healthy(&mut self) {
        self.nodes.iter_mut().flatten().chain([&mut self.namesrv]).for_each(Server::assert_healthy);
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
            let min = ends.iter().min()?;
            let max = ends.iter().max()?;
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
