//! The server processes of a trial. Each keeps its address and its directory across restarts.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use skylark_tests::{Server, TempDir, binary, reserve_address, reserve_port, write_certificates};

use super::Features;
use crate::front_door::USERS;

const LOOPBACK: &str = "127.0.0.1";
pub const MAX_LOG_BYTES: usize = 32 << 20;
/// The `fileReservedTime` of a trial whose files set it.
pub const FILE_HOURS: &str = "720";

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
    /// The `dLegerPeers` of the node's last start as a member.
    peers: Option<String>,
    /// Whether the node is no part of the cluster, although it may run.
    pub is_removed: bool,
    /// Whether the node was removed permanently, so that no step brings it back.
    is_discarded: bool,
    pub has_older_file: bool,
}

pub struct Servers {
    /// Node N has the directory `nN` and the log `nN.log`.
    pub nodes: Vec<Node>,
    pub dir: TempDir,
    /// The binary under test stands in for the previous release in the short form.
    pub previous_release: PathBuf,
    /// Whether that release is the one under test, which shows which of its faults the test finds.
    pub is_previous_release: bool,
    /// The offset of the clocks, if the trial can change it.
    pub days_ahead: Option<usize>,
    settings: String,
    broker_settings: String,
    file_setting: String,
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
            is_previous_release: previous_release == Some(binary()),
            days_ahead: None,
            file_setting: if features.file_setting {
                format!("fileReservedTime={FILE_HOURS}\n")
            } else {
                String::new()
            },
            previous_release: previous_release.unwrap_or_else(binary),
            settings: format!("{users}tls.server.mode=permissive\n{tls}"),
            broker_settings: format!("mappedFileSizeCommitLog=2097152\nmaxLogBytes={limit}\n"),
            started: Instant::now(),
            dir,
        };
        if features.days {
            servers.set_days_ahead(0);
        }
        servers.add_and_start("", &vec![Role::Namesrv; features.namesrvs]);
        servers
    }

    /// Prints a line of the transcript, which the test runner shows after a failure.
    pub fn log(&self, line: &str) {
        println!("{:>6.1} s  {line}", self.started.elapsed().as_secs_f32());
    }

    /// Sets the wall clocks of all servers and commands, which follow within a second.
    pub fn set_days_ahead(&mut self, days: usize) {
        self.log(&format!("# set the clocks {days} days ahead"));
        self.days_ahead = Some(days);
        fs::write(self.dir.join("clock.new"), format!("+{days}d")).expect("write the offset");
        fs::rename(self.dir.join("clock.new"), self.dir.join("clock")).expect("replace the offset");
    }

    pub fn use_clock(&self, command: &mut Command) {
        if self.days_ahead.is_some() {
            // The dynamic linker expands $LIB.
            command.env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1");
            command.env("FAKETIME_TIMESTAMP_FILE", self.dir.join("clock")).env("FAKETIME_CACHE_DURATION", "1");
            command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1");
        }
    }

    /// Returns the line of the settings that has the inner credentials.
    pub fn inner_credentials(&self) -> String {
        self.settings.lines().find(|line| line.starts_with("innerClient")).expect("the trial has users").into()
    }

    /// Edits the file of a running node.
    pub fn replace_in_file(&self, id: usize, old: &str, new: &str) {
        let path = self.dir.join(&format!("n{id}.conf"));
        fs::write(&path, fs::read_to_string(&path).expect("read the file").replace(old, new)).expect("write the file");
    }

    /// Edits the settings of all later starts.
    pub fn replace_in_settings(&mut self, old: &str, new: &str) {
        self.settings = self.settings.replace(old, new);
    }

    /// Adds a node that has a broker's name, but is no part of the cluster.
    pub fn add_outsider(&mut self, broker: &str, role: Role) -> usize {
        let id = self.add(broker, role);
        self.discard(id);
        id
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
            peers: None,
            is_removed: false,
            is_discarded: false,
            has_older_file: false,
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

    pub fn discard(&mut self, id: usize) {
        self.remove(id);
        self.nodes[id].is_discarded = true;
    }

    /// Returns the nodes that were once part of the cluster.
    pub fn removed(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&id| self.nodes[id].is_removed && !self.nodes[id].is_discarded).collect()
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
        if !self.nodes[id].is_removed {
            let peers: Vec<_> = self.replicas(&self.nodes[id].broker).into_iter().map(|id| self.peer(id)).collect();
            self.nodes[id].peers = Some(peers.join(";"));
        }
        let Node { role, broker, address, replication_port, peers, has_older_file, .. } = &self.nodes[id];
        let release = if program == binary() { "" } else { ", with the previous release" };
        self.log(&format!("# start n{id}: {role:?} {broker} at {address}{release}"));
        let replication = match role {
            Role::Namesrv | Role::Single => String::new(),
            Role::Master => format!("haSlaves={LOOPBACK}\nhaListenPort={replication_port}"),
            Role::Slave => "brokerRole=SLAVE\nbrokerId=1".into(),
            Role::Raft => {
                let peers = peers.clone().unwrap_or_else(|| self.peer(id));
                format!("enableDLegerCommitLog=true\ndLegerGroup={broker}\ndLegerPeers={peers}\ndLegerSelfId=n{id}")
            }
        };
        let (kind, own) = if *role == Role::Namesrv {
            ("namesrv", String::new())
        } else {
            (
                "broker",
                format!(
                    "{}{}brokerName={broker}\nnamesrvAddr={}\n{replication}\n",
                    self.broker_settings,
                    if *has_older_file { "" } else { &self.file_setting },
                    self.namesrvs()
                ),
            )
        };
        let mut command =
            Server::configured(Command::new(program), &self.dir, kind, &format!("n{id}"), &(own + &self.settings));
        command.args(["--listen", address]).args(flags).env("SKYLARK_LOG", "info");
        self.use_clock(&mut command);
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
