//! Servers that do the same work as Skylark: another build of it, Redis streams, NATS JetStream and Apache's broker.

use std::any::Any;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use skylark_tests::{Folder, Java, Options, Server, wait_for};

use crate::Program;
use crate::connections::Connections;
use crate::work::{Sends, Work};

/// How long one may take to serve.
const START: Duration = Duration::from_mins(1);

/// A server that is measured.
pub(crate) struct Measured {
    pub(crate) name: &'static str,
    /// Where it takes messages, and where it tells routes.
    pub(crate) address: String,
    pub(crate) routes: String,
    pub(crate) pid: u32,
    /// What it is sent instead of remoting frames, for a body of so many bytes.
    work: Option<fn(usize) -> Work>,
    /// It ends when this is dropped.
    _running: Box<dyn Any>,
    _folder: Folder,
}

impl Measured {
    /// Skylark; `program`: another build of it.
    pub(crate) fn skylark(name: &'static str, program: Option<&Path>, options: &Options) -> Self {
        let folder = Folder::new();
        let server = Server::start(&folder, &Options { program: program.map(Path::to_owned), ..options.clone() });
        let (address, routes, pid) = (server.broker.clone(), server.namesrv.clone(), server.pid());
        Self { name, address, routes, pid, work: None, _running: Box::new(server), _folder: folder }
    }

    /// What it is asked when it is to take these sends.
    pub(crate) fn work(&self, sends: Sends) -> Work {
        self.work.map_or_else(|| Work::sends(sends), |work| work(sends.body))
    }

    /// Starts Apache's broker. `None`: Java or Maven is not installed.
    pub(crate) fn apache(flushes: bool) -> Option<Self> {
        let is_installed = |program: &&str| {
            Command::new(program).arg("-version").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
        };
        if !["mvn", "java"].iter().all(is_installed) {
            return None;
        }
        let folder = Folder::new();
        let dir = folder.join("store").display().to_string();
        let java = Java::BrokerLatest.prepare().as_a_server();
        let flush = if flushes { "SYNC_FLUSH" } else { "ASYNC_FLUSH" };
        let mut run = java.start(folder.path(), &["--dir", &dir, "--serve", "true", "--flush", flush]);
        let serves = run.until("serves");
        let (routes, address) =
            serves["addresses"].as_str().and_then(|both| both.split_once(' ')).expect("two addresses");
        let (address, routes, pid) = (address.into(), routes.into(), run.pid());
        Some(Self { name: "Apache", address, routes, pid, work: None, _running: Box::new(run), _folder: folder })
    }

    /// Starts a Redis server that writes to an append-only file. `None`: Redis is not installed.
    pub(crate) fn redis(flushes: bool) -> Option<Self> {
        let (fsync, port) = (if flushes { "always" } else { "everysec" }, free_port());
        let port_text = port.to_string();
        let arguments =
            ["--port", &port_text, "--bind", "127.0.0.1", "--save", "", "--appendonly", "yes", "--appendfsync", fsync];
        Self::other("Redis", "redis-server", &arguments, "--dir", port, Work::redis)
    }

    /// Starts a NATS server with a JetStream stream on disk. `None`: NATS is not installed, or it is older than 2.10 and cannot flush
    /// before it acknowledges.
    pub(crate) fn nats(flushes: bool) -> Option<Self> {
        let (port, folder) = (free_port(), Folder::new());
        let settings = folder.join("nats.conf").display().to_string();
        let text = if flushes { "jetstream { sync_interval: always }\n" } else { "jetstream {}\n" };
        std::fs::write(&settings, text).expect("a file for the settings");
        Command::new("nats-server").args(["-t", "-c", &settings]).output().ok().filter(|test| test.status.success())?;
        let arguments = ["-a", "127.0.0.1", "-p", &port.to_string(), "-c", &settings];
        let peer = Self::other("NATS", "nats-server", &arguments, "-sd", port, Work::nats)?;
        let (work, stream) = (Work::nats_stream(), TcpStream::connect(&peer.address).expect("NATS accepts"));
        let (mut nats, mut is_there) = (Connections::new(work.cut), false);
        nats.add(stream, work.greeting.as_bytes().to_vec());
        while !is_there {
            let ended = nats.turn(|answer, _| is_there |= (work.is_answer)(answer), || ());
            assert_eq!(ended, 0, "NATS closed the connection");
        }
        Some(peer)
    }

    fn other(
        name: &'static str,
        program: &str,
        arguments: &[&str],
        dir: &str,
        port: u16,
        work: fn(usize) -> Work,
    ) -> Option<Self> {
        let folder = Folder::new();
        let mut command = Command::new(program);
        command
            .args(arguments)
            .arg(dir)
            .arg(folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let running = Program(command.spawn().ok()?);
        let (address, pid) = (format!("127.0.0.1:{port}"), running.0.id());
        wait_for(program, START, || TcpStream::connect(&address).ok());
        let routes = address.clone();
        Some(Self { name, address, routes, pid, work: Some(work), _running: Box::new(running), _folder: folder })
    }
}

/// A port that is free now, for programs that cannot take one themselves.
fn free_port() -> u16 {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.local_addr().expect("its address").port()
}
