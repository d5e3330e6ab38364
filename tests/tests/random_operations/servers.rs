//! The server processes of a trial. Each keeps its address and its directory across restarts.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use skylark_tests::{Server, TempDir, binary, reserve_address, reserve_port, write_certificates};

use super::Features;
use crate::front_door::USERS;

const LOOPBACK: &str = "127.0.0.1";
pub const MAX_LOG_BYTES: usize = 32 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Namesrv,
    Single,
    Master,
    Slave,
    Raft,
}

pub struct Node {
    pub role: Role,
    /// The broker name, which is empty for a NameServer.
    pub broker: String,
    pub address: String,
    replication_port: u16,
    process: Option<Server>,
    is_removed: bool,
}

pub struct Servers {
    /// Node N has the directory `nN` and the log `nN.log`.
    pub nodes: Vec<Node>,
    pub dir: TempDir,
    /// The binary under test stands in for the previous release in the short form.
    pub previous_release: PathBuf,
    settings: String,
    broker_settings: String,
    started: Instant,
}

impl Servers {
    /// Starts the NameServers.
    pub fn new(features: &Features, previous_release: Option<PathBuf>) -> Self {
        let dir = TempDir::new();
        write_certificates(&dir, vec![LOOPBACK.into()]);
        std::os::unix::fs::symlink(binary(), dir.join("skylark")).expect("link the binary");
        let path = dir.path().display();
        let users = if features.users { USERS } else { "" };
        let tls = format!("tls.server.certPath={path}/server.pem\ntls.server.keyPath={path}/server.key\n");
        let limit = if features.retention { MAX_LOG_BYTES } else { 0 };
        let mut servers = Self {
            nodes: Vec::new(),
            previous_release: previous_release.unwrap_or_else(binary),
            settings: format!("{users}tls.server.mode=permissive\n{tls}"),
            broker_settings: format!("mappedFileSizeCommitLog=2097152\nmaxLogBytes={limit}\n"),
            started: Instant::now(),
            dir,
        };
        servers.add_and_start("", &vec![Role::Namesrv; features.namesrvs]);
        servers
    }

    /// Prints a line of the transcript, which the test runner shows after a failure.
    pub fn log(&self, line: &str) {
        println!("{:>6.1} s  {line}", self.started.elapsed().as_secs_f32());
    }

    pub fn add(&mut self, broker: &str, role: Role) -> usize {
        let address = reserve_address(LOOPBACK);
        let replication_port = reserve_port(&[LOOPBACK]);
        self.nodes.push(Node {
            role,
            broker: broker.into(),
            address,
            replication_port,
            process: None,
            is_removed: false,
        });
        self.nodes.len() - 1
    }

    pub fn add_and_start(&mut self, broker: &str, roles: &[Role]) {
        let ids: Vec<_> = roles.iter().map(|role| self.add(broker, *role)).collect();
        for id in ids {
            self.start(id);
        }
    }

    pub fn remove(&mut self, id: usize) {
        self.kill(id);
        self.nodes[id].is_removed = true;
    }

    pub fn select(&self, is_selected: impl Fn(&Node) -> bool) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&id| !self.nodes[id].is_removed && is_selected(&self.nodes[id])).collect()
    }

    pub fn replicas(&self, broker: &str) -> Vec<usize> {
        self.select(|node| node.broker == broker)
    }

    pub fn brokers(&self) -> Vec<String> {
        let ids = self.select(|node| node.role != Role::Namesrv);
        let names: std::collections::BTreeSet<_> = ids.iter().map(|&id| self.nodes[id].broker.clone()).collect();
        names.into_iter().collect()
    }

    pub fn new_broker_name(&self) -> String {
        format!("broker-{}", self.nodes.len())
    }

    pub fn namesrvs(&self) -> String {
        self.replicas("").iter().map(|&id| &*self.nodes[id].address).collect::<Vec<_>>().join(";")
    }

    /// Returns a Raft node in the format of `dLegerPeers`.
    pub fn peer(&self, id: usize) -> String {
        format!("n{id}-{LOOPBACK}:{}", self.nodes[id].replication_port)
    }

    pub fn start(&mut self, id: usize) {
        self.start_with(id, &binary());
    }

    pub fn start_with(&mut self, id: usize, program: &Path) {
        self.run(id, program, &[]);
    }

    /// Starts a node with flags that apply to this start only.
    pub fn start_once_with(&mut self, id: usize, flags: &[&str]) {
        self.log(&format!("# pass {} to n{id}", flags.join(" ")));
        self.run(id, &binary(), flags);
    }

    fn run(&mut self, id: usize, program: &Path, flags: &[&str]) {
        let Node { role, broker, address, replication_port, .. } = &self.nodes[id];
        let release = if program == binary() { "" } else { ", with the previous release" };
        self.log(&format!("# start n{id}: {role:?} {broker} at {address}{release}"));
        let replication = match role {
            Role::Namesrv | Role::Single => String::new(),
            Role::Master => format!("haSlaves={LOOPBACK}\nhaListenPort={replication_port}"),
            Role::Slave => "brokerRole=SLAVE\nbrokerId=1".into(),
            Role::Raft => {
                let peers = self.replicas(broker).iter().map(|&id| self.peer(id)).collect::<Vec<_>>().join(";");
                format!("enableDLegerCommitLog=true\ndLegerGroup={broker}\ndLegerPeers={peers}\ndLegerSelfId=n{id}")
            }
        };
        let (kind, own) = if *role == Role::Namesrv {
            ("namesrv", String::new())
        } else {
            (
                "broker",
                format!(
                    "{}brokerName={broker}\nnamesrvAddr={}\n{replication}\n",
                    self.broker_settings,
                    self.namesrvs()
                ),
            )
        };
        let mut command =
            Server::configured(Command::new(program), &self.dir, kind, &format!("n{id}"), &(own + &self.settings));
        command.args(["--listen", address]).args(flags).env("SKYLARK_LOG", "info");
        self.nodes[id].process = Some(Server::run_with_log(self.dir.join(&format!("n{id}.log")), &mut command));
    }

    pub fn stop(&mut self, id: usize) {
        self.log(&format!("# stop n{id}"));
        let status = self.nodes[id].process.take().expect("the node is running").stop();
        assert!(status.success(), "n{id} did not shut down cleanly: {status}");
    }

    pub fn kill(&mut self, id: usize) {
        if let Some(mut process) = self.nodes[id].process.take() {
            self.log(&format!("# kill n{id}"));
            process.assert_healthy();
        }
    }

    pub fn set_frozen(&self, id: usize, is_frozen: bool) {
        self.log(&format!("# {} n{id}", if is_frozen { "freeze" } else { "resume" }));
        self.nodes[id].process.as_ref().expect("the node is running").set_paused(is_frozen);
    }

    pub fn running(&self) -> Vec<usize> {
        self.select(|node| node.process.is_some())
    }

    pub fn assert_healthy(&mut self) {
        self.nodes.iter_mut().filter_map(|node| node.process.as_mut()).for_each(Server::assert_healthy);
    }
}
