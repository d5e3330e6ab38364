//! Starts the servers to compare: Skylark builds, Redis streams, NATS JetStream and Apache RocketMQ.

use std::any::Any;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use skylark_tests::{Java, JavaClient, Options, Server, TempDir, reserve_address, wait_for};

use crate::ChildGuard;
use crate::nats::Nats;
use crate::work::{SendSpec, Workload};

pub(crate) const START_TIMEOUT: Duration = Duration::from_mins(1);

/// A running server under measurement.
pub(crate) struct BenchServer {
    pub(crate) name: &'static str,
    /// The address to which producers send messages.
    pub(crate) address: String,
    /// Address that serves routes.
    pub(crate) namesrv: String,
    pub(crate) pid: u32,
    /// Builds the workload for a given body size, if the server does not speak the remoting protocol.
    custom_workload: Option<fn(usize) -> Workload>,
    /// Stops the server and then deletes its directory on drop.
    _running: Box<dyn Any>,
}

impl BenchServer {
    /// Starts Skylark. `program` selects a binary other than the default.
    pub(crate) fn skylark(name: &'static str, program: Option<&Path>, options: &Options) -> Self {
        let tmp = TempDir::new();
        let server = Server::start(&tmp, &Options { program: program.map(Path::to_owned), ..options.clone() });
        let address = server.broker.clone();
        let namesrv = server.namesrv.clone();
        let pid = server.pid();
        Self { name, address, namesrv, pid, custom_workload: None, _running: Box::new((server, tmp)) }
    }

    /// Returns the workload that sends messages to this server as `sends` specifies.
    pub(crate) fn workload(&self, sends: SendSpec) -> Workload {
        self.custom_workload.map_or_else(|| Workload::sends(sends), |workload| workload(sends.body))
    }

    /// Starts Apache RocketMQ's broker. Returns `None` if Java or Maven is not installed.
    pub(crate) fn apache(sync_flush: bool) -> Option<Self> {
        let java = apache_broker()?;
        let tmp = TempDir::new();
        let dir = tmp.join("store").display().to_string();
        let flush = if sync_flush { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let mut run = java.start(tmp.path(), &["--dir", &dir, "--serve", "true", "--flush", flush]);
        let (namesrv, address) = run.wait_for_addresses();
        let pid = run.pid();
        Some(Self { name: "Apache", address, namesrv, pid, custom_workload: None, _running: Box::new((run, tmp)) })
    }

    /// Starts a Redis server with an append-only file. Returns `None` if Redis is not installed.
    pub(crate) fn redis(sync_flush: bool) -> Option<Self> {
        let tmp = TempDir::new();
        let address = free_addresses(1).remove(0);
        let (ip, port) = address.split_once(':').expect("IP:PORT");
        let fsync = if sync_flush { "always" } else { "everysec" };
        let mut command = Command::new("redis-server");
        command.args(["--port", port, "--bind", ip, "--save", "", "--appendonly", "yes", "--appendfsync", fsync]);
        command.arg("--dir").arg(tmp.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let running = ChildGuard(command.spawn().ok()?);
        wait_for("redis-server", START_TIMEOUT, || TcpStream::connect(&address).ok());
        Some(Self::external("Redis", address, running.0.id(), Workload::redis, Box::new((running, tmp))))
    }

    /// Starts a NATS server. Returns `None` in the same cases as [`Nats::start`].
    pub(crate) fn nats(sync_flush: bool) -> Option<Self> {
        let nats = Nats::start(1, sync_flush)?;
        Some(Self::external("NATS", nats.address.clone(), nats.pid, Workload::nats, Box::new(nats)))
    }

    fn external(
        name: &'static str,
        address: String,
        pid: u32,
        workload: fn(usize) -> Workload,
        running: Box<dyn Any>,
    ) -> Self {
        Self { name, namesrv: address.clone(), address, pid, custom_workload: Some(workload), _running: running }
    }
}

/// Builds the Java program that contains Apache RocketMQ's broker. Returns `None` if Java or Maven is not installed.
pub(crate) fn apache_broker() -> Option<JavaClient> {
    is_java_installed().then(|| Java::BrokerLatest.prepare().with_server_options())
}

/// Returns whether both Java and Maven are installed.
pub(crate) fn is_java_installed() -> bool {
    let is_installed = |program: &&str| {
        Command::new(program).arg("-version").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
    };
    ["mvn", "java"].iter().all(is_installed)
}

/// Reserves `count` loopback addresses, for servers that cannot pick a port themselves.
pub(crate) fn free_addresses(count: usize) -> Vec<String> {
    (0..count).map(|_| reserve_address("127.0.0.1")).collect()
}
