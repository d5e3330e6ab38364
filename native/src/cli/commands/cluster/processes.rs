//! Starts and stops the child processes of a local cluster.
//!
//! Invariants:
//! - No child outlives the command, even if the command is killed.
//! - Signals are sent only to children that have not been reaped, so a reused PID is never signaled.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use futures::future::select_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use skylark_core::settings::find;
use skylark_core::wire::sign::Credentials;
use skylark_tools::eprint_line;
use skylark_tools::terminal::CommandError;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use super::security;
use super::topology::Topology;
use crate::cli::settings;
use crate::cli::token::load_token;
use crate::server::reserved_port::ReservedPort;

/// Name of the file that lists the running processes.
pub(crate) const STATE_FILE: &str = "cluster.json";
/// Time that a process has to shut down gracefully before it is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(1);
/// Delay before a slow startup is reported to the user.
pub(crate) const SLOW_START_NOTICE: Duration = Duration::from_secs(5);

/// The name and address of a running server.
pub(crate) struct Endpoint {
    pub(crate) name: String,
    /// The broker id (0 for a master), or `None` for a NameServer.
    pub(crate) id: Option<usize>,
    pub(crate) address: String,
}

/// A running NameServer or broker process.
struct Process {
    name: String,
    id: Option<usize>,
    address: String,
    child: Child,
    /// The child stops when this pipe closes, which also happens if this process is killed.
    _stdin: Option<ChildStdin>,
    /// The child's stdout. Nothing is read after the ready line, but the pipe stays open so that the child's later
    /// writes do not fail.
    _stdout: Lines<BufReader<ChildStdout>>,
}

/// All running processes of the cluster.
pub(crate) struct Processes {
    dir: PathBuf,
    token: String,
    /// The web apps that every server allows, besides the playground.
    origins: Vec<String>,
    playground: String,
    running: Vec<Process>,
    /// The Raft ports of each Raft group. They stay reserved, so that a node finds its port free at every start.
    raft_ports: Vec<Vec<ReservedPort>>,
}

/// Returns the broker name shared by a master and its slaves, or by the nodes of a Raft group.
pub(crate) fn broker_name(master: usize) -> String {
    format!("broker-{}", char::from(b'a' + master as u8))
}

impl Processes {
    pub(crate) fn new(dir: PathBuf, origins: Vec<String>, has_users: bool) -> Result<Self, CommandError> {
        let token = load_token(Some(&dir), false, has_users)?;
        Ok(Self { dir, token, origins, playground: String::new(), running: Vec::new(), raft_ports: Vec::new() })
    }

    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        let to_endpoint = |process: &Process| Endpoint {
            name: process.name.clone(),
            id: process.id,
            address: process.address.clone(),
        };
        self.running.iter().map(to_endpoint).collect()
    }

    /// Writes the NameServers' configuration file, and returns the credentials that all servers accept, if they need any.
    pub(crate) fn configure_namesrvs(&self, topology: &Topology) -> Result<Option<Credentials>, CommandError> {
        let settings = topology.settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let shared = settings.filter(|(key, _)| find(skylark_namesrv::config::SETTINGS, key).is_some());
        security::write_config(&security::namesrv_file(&self.dir), "", shared)?;
        Ok(security::credentials(&self.dir))
    }

    pub(crate) async fn start_namesrv(
        &mut self,
        number: usize,
        listen: SocketAddr,
        allowed: &[skylark_core::auth::Cidr],
    ) -> Result<(), CommandError> {
        let name = format!("namesrv-{number}");
        let listen = listen.to_string();
        let dir = self.dir.join(&name);
        let dir = dir.display().to_string();
        let allowed: Vec<_> = allowed.iter().map(|network| format!("--allow={network}")).collect();
        let config = security::namesrv_file(&self.dir).display().to_string();
        let mut arguments = vec!["namesrv", "--listen", &listen, "--dir", &dir, "--config", &config];
        arguments.extend(allowed.iter().map(String::as_str));
        let ready = self.start(name, None, &arguments).await?;
        if self.playground.is_empty() {
            self.playground = string_field(&ready, "playground");
        }
        Ok(())
    }

    pub(crate) async fn start_broker(
        &mut self,
        topology: &Topology,
        master: usize,
        id: usize,
    ) -> Result<(), CommandError> {
        let shared_name = broker_name(master);
        let name = match id {
            _ if topology.raft_nodes > 0 => format!("{shared_name}-n{id}"),
            0 => shared_name.clone(),
            _ => format!("{shared_name}-slave-{id}"),
        };
        let file = self.dir.join(format!("{name}.conf"));
        // If this broker previously ran without Raft, node 0 of the Raft group reuses its store.
        let reuse_store = topology.raft_nodes > 0 && id == 0 && !self.dir.join(&name).exists();
        let reuse_store = reuse_store && self.dir.join(&shared_name).join("commitlog").exists();
        let store = self.dir.join(if reuse_store { &shared_name } else { &name }).display().to_string();
        let namesrvs = self.namesrvs().join(";");
        let broker_id = id.to_string();
        let peers = self.raft_peers(master, topology.raft_nodes)?;
        let node_id = format!("n{id}");
        let master_settings = [("haSlaves", "127.0.0.1")];
        let slave_settings = [("brokerRole", "SLAVE"), ("brokerId", &*broker_id)];
        let raft_settings = [
            ("enableDLegerCommitLog", "true"),
            ("dLegerGroup", &*shared_name),
            ("dLegerPeers", &*peers),
            ("dLegerSelfId", &*node_id),
        ];
        let role_settings: &[(&str, &str)] = if topology.raft_nodes > 0 {
            &raft_settings
        } else if id > 0 {
            &slave_settings
        } else if topology.slaves > 0 {
            &master_settings
        } else {
            &[]
        };
        // Only one process can listen on the front door's port.
        let common = topology.settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let common = common.filter(|(key, _)| !key.starts_with("frontDoor") || (master, id) == (0, 0));
        let common = common.filter(|(key, _)| id == 0 || *key != "brokerRole");
        let base_settings = [
            ("brokerName", &*shared_name),
            ("createCatalog", if master == 0 { "true" } else { "false" }),
            ("storePathRootDir", &store),
            ("namesrvAddr", &namesrvs),
            ("listenPort", "0"),
            ("enableVipPort", "true"),
        ];
        let comment = format!(" To run only this broker:\n#   skylark broker --config {}", file.display());
        let is_overridden = |key: &str| common.clone().any(|(common_key, _)| common_key == key);
        let generated = base_settings.iter().chain(role_settings).copied().filter(|(key, _)| !is_overridden(key));
        security::write_config(&file, &comment, generated.chain(common.clone()))?;
        let file = file.display().to_string();
        let origin = self.playground.split("/#").next().unwrap_or_default().to_owned();
        self.start(name, Some(id), &["broker", "--config", &file, "--origin", &origin]).await.map(drop)
    }

    /// Returns the `dLegerPeers` value of Raft group number `group`. The first call for a group reserves its ports.
    fn raft_peers(&mut self, group: usize, nodes: usize) -> std::io::Result<String> {
        if self.raft_ports.len() == group {
            let ports = (0..nodes).map(|_| ReservedPort::new(([127, 0, 0, 1], 0).into()));
            self.raft_ports.push(ports.collect::<Result<_, _>>()?);
        }
        let peers = self.raft_ports[group].iter().enumerate().map(|(id, port)| format!("n{id}-{}", port.address));
        Ok(peers.collect::<Vec<_>>().join(";"))
    }

    /// Spawns a server and waits for the JSON line that it prints when it is ready. Returns that JSON.
    async fn start(&mut self, name: String, id: Option<usize>, arguments: &[&str]) -> Result<Value, CommandError> {
        let log_path = self.dir.join(format!("{name}.log"));
        let log = std::fs::File::options().create(true).append(true).open(&log_path);
        let mut command = Command::new(std::env::current_exe()?);
        command.args(arguments).args(["--json", "--attached"]).env("SKYLARK_TOKEN", &self.token);
        command.args(self.origins.iter().flat_map(|origin| ["--origin", origin]));
        // Remove broker settings from the child's environment. An inherited variable such as SKYLARK_BROKER_NAME would
        // override the configuration file of every broker.
        for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
            if settings::is_broker_variable(&name) {
                command.env_remove(name);
            }
        }
        // If this future is canceled, the child is not in `self.running` yet and `stop` would miss it, so kill it on
        // drop.
        command.kill_on_drop(true);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.map_err(|error| super::dir_error("write", &log_path, &error))?);
        let mut child = command.spawn()?;
        let Some(stdout) = child.stdout.take() else {
            return Err(CommandError::Failed(format!("cannot capture the output of {name}")));
        };
        // Take stdin, because `Child::wait` would close it and thereby stop the server.
        let stdin = child.stdin.take();
        let mut stdout = BufReader::new(stdout).lines();
        let line = if let Ok(line) = tokio::time::timeout(SLOW_START_NOTICE, stdout.next_line()).await {
            line?
        } else {
            eprint_line!("waiting for {name} to start; see {} for details", log_path.display());
            stdout.next_line().await?
        };
        let Some(line) = line else {
            let status = child.wait().await?;
            return Err(CommandError::Failed(format!("{name} failed to start ({status}): {}", last_line(&log_path))));
        };
        let ready: Value = serde_json::from_str(&line)?;
        let address = string_field(&ready, if id.is_some() { "broker" } else { "namesrv" });
        self.running.push(Process { name, id, address, child, _stdin: stdin, _stdout: stdout });
        Ok(ready)
    }

    fn namesrvs(&self) -> Vec<String> {
        self.running.iter().filter(|process| process.id.is_none()).map(|process| process.address.clone()).collect()
    }

    /// Returns the cluster state that `--json` prints.
    pub(crate) fn state(&self) -> Value {
        let brokers = self.running.iter().filter_map(|process| {
            let id = process.id?;
            let name = process.name.split("-slave-").next();
            let (name, role) = match name.and_then(|name| name.rsplit_once("-n")) {
                // Report every Raft node as a follower for now. `find_leaders` later asks a NameServer which node is
                // the leader.
                Some((group, _)) => (Some(group), "follower"),
                None => (name, if id == 0 { "master" } else { "slave" }),
            };
            Some(json!({ "name": name, "id": id, "role": role, "address": process.address, "pid": process.child.id() }))
        });
        let brokers: Vec<Value> = brokers.collect();
        let namesrv = self.namesrvs().join(";");
        json!({ "namesrv": namesrv, "playground": self.playground, "brokers": brokers, "pid": std::process::id() })
    }

    /// Writes the cluster state to [`STATE_FILE`] atomically.
    pub(crate) fn write_state(&self) -> Result<(), CommandError> {
        let file = self.dir.join(STATE_FILE);
        let new = self.dir.join("cluster.json.new");
        let written = std::fs::write(&new, self.state().to_string()).and_then(|()| std::fs::rename(&new, &file));
        written.map_err(|error| super::dir_error("write", &file, &error))
    }

    /// Deletes [`STATE_FILE`] if it exists.
    pub(crate) fn remove_state(&self) -> Result<(), CommandError> {
        match std::fs::remove_file(self.dir.join(STATE_FILE)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(super::dir_error("write", &self.dir, &error))
            }
            _ => Ok(()),
        }
    }

    /// Waits for the next process to exit, and returns its name and exit status. Returns `None` if none is running.
    pub(crate) async fn next_exit(&mut self) -> Option<(String, String)> {
        if self.running.is_empty() {
            return None;
        }
        let (status, index, _) =
            select_all(self.running.iter_mut().map(|process| Box::pin(process.child.wait()))).await;
        let status = status.map_or_else(|error| error.to_string(), |status: ExitStatus| status.to_string());
        Some((self.running.remove(index).name, status))
    }

    /// Stops all processes gracefully. Brokers stop first, so that they can still unregister from the NameServers.
    pub(crate) async fn stop(&mut self) {
        for stop_brokers in [true, false] {
            let mut selected: Vec<&mut Process> =
                self.running.iter_mut().filter(|process| process.id.is_some() == stop_brokers).collect();
            for pid in selected.iter().filter_map(|process| process.child.id()) {
                let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM);
            }
            for process in &mut selected {
                if tokio::time::timeout(SHUTDOWN_TIMEOUT, process.child.wait()).await.is_err() {
                    eprint_line!("{} did not exit within {} s; killing it", process.name, SHUTDOWN_TIMEOUT.as_secs());
                    let _ = process.child.kill().await;
                }
            }
        }
        let _ = self.remove_state();
    }
}

fn string_field(object: &Value, key: &str) -> String {
    object[key].as_str().unwrap_or_default().to_owned()
}

/// Returns the last line of a process's log file.
fn last_line(log_path: &Path) -> String {
    let contents = std::fs::read_to_string(log_path).unwrap_or_default();
    contents.lines().last().unwrap_or("its log is empty").trim_start_matches("skylark: ").to_owned()
}
