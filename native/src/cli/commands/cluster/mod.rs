//! `skylark cluster`: runs NameServers and brokers on the local host, for testing replication and failover.
//!
//! Each server is a separate process, so it can be killed individually. The cluster directory contains a configuration
//! file per broker, with which `skylark broker --config` restarts that broker. While the command runs, it locks the
//! file `lock` in that directory and lists the processes in `cluster.json`.

mod processes;
mod security;
mod topology;

use std::fs::{File, TryLockError};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::Value;
use skylark_admin::Invocation;
use skylark_core::wire::request::{Admin, Request};
use skylark_core::wire::sign::Credentials;
use skylark_tools::commands::admin::transport::Tcp;
use skylark_tools::eprint_line;
use skylark_tools::shutdown::ShutdownSignal;
use skylark_tools::terminal::{CommandError, print_line};

use crate::server::listen::Listener;
use processes::{Endpoint, Processes};
use topology::{Preset, Topology};

/// Interval between checks of whether the cluster has formed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Options for `skylark cluster`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  skylark cluster\n  skylark cluster --preset sync --dir ./trial\n  skylark cluster --dir ./trial --status\n\n\
    A cluster file overrides the preset. Its keys are namesrvs, masters, slaves (per master) and members\n\
    (nodes per Raft group), for example masters=2. Any broker.conf setting in it applies to all brokers."
)]
pub(crate) struct LocalCluster {
    /// Cluster file that overrides the preset.
    #[arg(value_parser = skylark_tools::args::paths::parser())]
    file: Option<PathBuf>,
    /// Cluster topology.
    #[arg(long, value_enum, default_value_t)]
    preset: Preset,
    /// Directory for each server's store, configuration file and log.
    #[arg(long, value_name = "DIR", default_value = "./cluster", value_parser = skylark_tools::args::paths::parse_string)]
    dir: String,
    /// Listen address of the first NameServer; port 0 picks a free port. All other servers always use free ports.
    #[arg(long, value_name = "HOST:PORT", default_value = skylark_tools::args::cluster::DEFAULT_NAMESRV, value_parser = crate::cli::parse_listen_address)]
    namesrv: SocketAddr,
    /// Also relay the playground to brokers that join the cluster from this network (CIDR) or IP address; can be
    /// repeated.
    #[arg(long, value_name = "NETWORK", value_parser = skylark_tools::net::parse_network)]
    allow: Vec<skylark_core::auth::Cidr>,
    /// Allow browser clients from this origin on every server. Can be repeated.
    #[arg(long, value_name = "URL", value_parser = crate::cli::parse_origin)]
    origin: Vec<String>,
    /// Show the status of the cluster running in --dir instead of starting one.
    #[arg(long, conflicts_with_all = ["file", "preset", "namesrv", "allow", "origin"])]
    status: bool,
    /// Print the cluster state as one line of JSON when all servers are ready.
    #[arg(long)]
    json: bool,
}

impl LocalCluster {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let dir = std::path::absolute(&self.dir)?;
        if self.status {
            return self.print_status(&dir).await;
        }
        let mut shutdown = ShutdownSignal::install()?;
        if !self.namesrv.ip().is_loopback() {
            let message = "--namesrv must be a loopback address such as 127.0.0.1, because a local cluster has no TLS";
            return Err(CommandError::Usage(message.into()));
        }
        let (mut topology, warnings) = Topology::read(self.preset, self.file.as_deref())
            .map_err(|errors| CommandError::Usage(errors.join("\nskylark: ")))?;
        let has_users = security::prepare(&mut topology)?;
        for line in warnings.into_iter().chain(orphaned_store_warnings(&dir, &topology)) {
            eprint_line!("skylark: {line}");
        }
        std::fs::create_dir_all(&dir).map_err(|error| dir_error("create", &dir, &error))?;
        let lock = try_lock_dir(&dir).map_err(|error| dir_error("lock", &dir, &error))?;
        let _lock = lock.ok_or_else(|| {
            CommandError::Failed(format!(
                "a cluster is already running in {}; choose another directory with --dir",
                dir.display()
            ))
        })?;
        let mut processes = Processes::new(dir, self.origin.clone(), has_users)?;
        let result = self.serve(&topology, &mut processes, &mut shutdown).await;
        processes.stop().await;
        result
    }

    async fn serve(
        &self,
        topology: &Topology,
        processes: &mut Processes,
        shutdown: &mut ShutdownSignal,
    ) -> Result<(), CommandError> {
        processes.remove_state()?;
        // Test that the port is free, so that a bind error names this command's `--namesrv` flag instead of the child
        // process's `--listen`.
        drop(Listener::bind(self.namesrv, "--namesrv").await?);
        let credentials = processes.configure_namesrvs(topology)?;
        for number in 0..topology.namesrvs {
            let listen = if number == 0 { self.namesrv } else { SocketAddr::new(self.namesrv.ip(), 0) };
            processes.start_namesrv(number + 1, listen, &self.allow).await?;
        }
        let roles =
            (0..topology.replicas_per_name()).flat_map(|id| (0..topology.masters).map(move |master| (master, id)));
        for (master, id) in roles {
            tokio::select! {
                started = processes.start_broker(topology, master, id) => started?,
                () = shutdown.wait() => return Ok(()),
            }
        }
        let endpoints = processes.endpoints();
        tokio::select! {
            formed = wait_until_formed(&endpoints, topology, credentials.as_ref()) => formed?,
            exited = processes.next_exit() => {
                let (name, status) = exited.unwrap_or_default();
                return Err(CommandError::Failed(format!("{name} exited during startup ({status}); see {name}.log in the cluster directory")));
            }
            () = shutdown.wait() => return Ok(()),
        }
        processes.write_state()?;
        self.print(processes.state()).await;
        loop {
            let exited = tokio::select! {
                exited = processes.next_exit() => exited,
                () = shutdown.wait() => return Ok(()),
            };
            let Some((name, status)) = exited else {
                return Err(CommandError::Failed("all servers have exited".into()));
            };
            processes.write_state()?;
            eprint_line!("{name} exited ({status}); the other servers are still running");
        }
    }

    /// Prints the status of the cluster that is running in `dir`.
    async fn print_status(&self, dir: &Path) -> Result<(), CommandError> {
        let not_running = || {
            let dir = dir.display();
            CommandError::Failed(format!(
                "no cluster is running in {dir}; start one with `skylark cluster --dir {dir}`"
            ))
        };
        // Check that the lock file exists first, because locking would create it.
        if !dir.join("lock").exists() || try_lock_dir(dir)?.is_some() {
            return Err(not_running());
        }
        let Ok(text) = std::fs::read(dir.join(processes::STATE_FILE)) else {
            return Err(CommandError::Failed(format!(
                "the cluster in {} is still starting; try again shortly",
                dir.display()
            )));
        };
        self.print(serde_json::from_slice(&text)?).await;
        Ok(())
    }

    async fn print(&self, mut state: Value) {
        find_leaders(&mut state, security::credentials(Path::new(&self.dir)).as_ref()).await;
        // The NameServers inherit SKYLARK_WWW, and write their own warning only to their log files.
        if !self.status && std::env::var_os("SKYLARK_WWW").is_none() {
            crate::server::http::assets::Assets::Embedded.warn_if_missing();
        }
        skylark_tools::terminal::output::flush();
        if self.json {
            print_line(&state.to_string());
            let _ = std::io::stdout().flush();
            return;
        }
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), ToOwned::to_owned);
        let mut lines = vec![format!("  NameServer  {}", text(&state["namesrv"]))];
        for broker in state["brokers"].as_array().into_iter().flatten() {
            let [name, role, address, pid] = ["name", "role", "address", "pid"].map(|key| text(&broker[key]));
            lines.push(format!("  {name:10}  {role:8}  {address:15}  process {pid}"));
        }
        lines.push(format!("  Playground  {}", text(&state["playground"])));
        if !self.status {
            lines.insert(
                0,
                "The cluster is running. Press Ctrl-C to stop it, or kill a broker process to test failover.".into(),
            );
            lines.push(format!(
                "To show its status, run in another terminal:\n  skylark cluster --dir {} --status",
                self.dir
            ));
        }
        print_line(&lines.join("\n"));
    }
}

/// Locks the cluster directory exclusively. Returns `None` if another process holds the lock.
fn try_lock_dir(dir: &Path) -> std::io::Result<Option<File>> {
    let file = File::options().create(true).truncate(false).write(true).open(dir.join("lock"))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn dir_error(action: &str, dir: &Path, error: &std::io::Error) -> CommandError {
    CommandError::Failed(format!("cannot {action} {}: {error}; choose another directory with --dir", dir.display()))
}

/// Returns a warning for each broker store in `dir` that `topology` does not use. Such stores are left by an earlier
/// run with more masters.
fn orphaned_store_warnings(dir: &Path, topology: &Topology) -> Vec<String> {
    let names = (topology.masters..26).map(processes::broker_name);
    let has_store = |name: &String| {
        [name.clone(), format!("{name}-n0")].iter().any(|name| dir.join(name).join("commitlog").exists())
    };
    let orphaned = names.filter(has_store);
    orphaned.map(|name| {
        format!("{name} has a store from an earlier run but is not part of the current cluster; its messages stay on disk, but clients cannot read them")
    })
    .collect()
}

/// Queries a NameServer for the current leader of each Raft group, and updates the ids and roles in `state`.
async fn find_leaders(state: &mut Value, credentials: Option<&Credentials>) {
    let namesrvs = state["namesrv"].as_str().unwrap_or_default().split(';').map(String::from).collect();
    let brokers = state["brokers"].as_array_mut().into_iter().flatten();
    let mut nodes: Vec<_> = brokers.filter(|entry| entry["role"] == "follower").collect();
    let cmd = Invocation::new(Tcp::default(), namesrvs, credentials.cloned());
    let listed = if nodes.is_empty() { Vec::new() } else { cmd.listed_brokers().await.unwrap_or_default() };
    for (id, address) in listed.iter().flat_map(|broker| &broker.addresses) {
        for node in nodes.iter_mut().filter(|node| node["address"] == **address) {
            node["id"] = (*id).into();
            node["role"] = if *id == 0 { "leader" } else { "follower" }.into();
        }
    }
}

/// Waits until every broker is registered with every NameServer, and every master's slaves are in sync.
async fn wait_until_formed(
    endpoints: &[Endpoint],
    topology: &Topology,
    credentials: Option<&Credentials>,
) -> Result<(), CommandError> {
    let started = Instant::now();
    let mut warned = false;
    let expected = topology.masters * topology.replicas_per_name();
    let invocation = |to: &Endpoint| Invocation::new(Tcp::default(), vec![to.address.clone()], credentials.cloned());
    for namesrv in endpoints.iter().filter(|endpoint| endpoint.id.is_none()) {
        let cmd = invocation(namesrv);
        loop {
            let brokers = cmd.listed_brokers().await?;
            let has_masters = brokers.iter().all(|broker| broker.master().is_some());
            if has_masters && brokers.iter().map(|broker| broker.addresses.len()).sum::<usize>() >= expected {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    for master in endpoints.iter().filter(|endpoint| endpoint.id == Some(0) && topology.raft_nodes == 0) {
        loop {
            let response =
                invocation(master).request(&master.address, &Request::Admin(Admin::HaStatus)).await?.json()?;
            if response["inSyncSlaveNums"].as_u64() >= Some(topology.slaves as u64) {
                break;
            }
            if !warned && started.elapsed() > processes::SLOW_START_NOTICE {
                warned = true;
                let name = &master.name;
                eprint_line!("waiting for the slaves of {name} to catch up; see {name}-slave-1.log for details");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}
