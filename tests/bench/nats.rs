//! Starts NATS servers with a file-backed JetStream stream, which has one replica on each server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use skylark_tests::{TempDir, wait_for};

use crate::ChildGuard;
use crate::peers::{START_TIMEOUT, free_addresses};

pub(crate) const PROGRAM: &str = "nats-server";
/// Time after which a JetStream API request is sent again. A cluster without a leader may not respond at all.
const API_TIMEOUT: Duration = Duration::from_millis(500);

/// Running NATS servers, which are killed on drop.
pub(crate) struct Nats {
    /// The client address of the stream's leader.
    pub(crate) address: String,
    /// The process id of the stream's leader.
    pub(crate) pid: u32,
    servers: Vec<ChildGuard>,
    pub(crate) dir: TempDir,
}

impl Nats {
    /// Starts `replicas` servers and creates the stream. Returns `None` if NATS is not installed or rejects the
    /// configuration: versions before 2.10 cannot flush before acknowledging.
    pub(crate) fn start(replicas: usize, sync_flush: bool) -> Option<Self> {
        let dir = TempDir::new();
        let addresses = free_addresses(2 * replicas);
        let (clients, routes) = addresses.split_at(replicas);
        let sync_interval = if sync_flush { ", sync_interval: always" } else { "" };
        let route_urls: Vec<String> = routes.iter().map(|route| format!("nats://{route}")).collect();
        let mut servers = Vec::new();
        for (id, (client, route)) in clients.iter().zip(routes).enumerate() {
            let file = dir.join(&format!("n{id}.conf"));
            let store = dir.join(&format!("n{id}"));
            let cluster = if replicas > 1 {
                format!("cluster {{ name: bench, listen: \"{route}\", routes: {route_urls:?} }}\n")
            } else {
                String::new()
            };
            let text = format!(
                "server_name: n{id}\nping_interval: \"24h\"\nlisten: \"{client}\"\njetstream {{ store_dir: \"{}\"{sync_interval} }}\n{cluster}",
                store.display()
            );
            std::fs::write(&file, text).expect("write the NATS config file");
            Command::new(PROGRAM).args(["-t", "-c"]).arg(&file).output().ok().filter(|test| test.status.success())?;
            servers.push(spawn(&file));
        }
        let leader = create_stream(&clients[0], replicas);
        Some(Self { address: clients[leader].clone(), pid: servers[leader].0.id(), servers, dir })
    }

    /// Stops a single server cleanly, calls `while_stopped` with its directory, and starts it again.
    pub(crate) fn restart(&mut self, while_stopped: impl FnOnce(&TempDir)) {
        kill(Pid::from_raw(self.pid as i32), Signal::SIGINT).expect("signal NATS");
        self.servers[0].0.wait().expect("wait for NATS");
        while_stopped(&self.dir);
        self.servers[0] = spawn(&self.dir.join("n0.conf"));
        self.pid = self.servers[0].0.id();
        wait_for("NATS to restart", START_TIMEOUT, || call_api(&self.address, "STREAM.INFO", ""));
    }

    /// Returns the installed version, such as `2.15.0`, or `None` if NATS is not installed.
    pub(crate) fn version() -> Option<String> {
        let output = Command::new(PROGRAM).arg("-v").output().ok()?;
        Some(String::from_utf8_lossy(&output.stdout).trim().rsplit_once(" v")?.1.to_owned())
    }
}

pub(crate) fn spawn(config: &Path) -> ChildGuard {
    let mut command = Command::new(PROGRAM);
    command.arg("-c").arg(config).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    ChildGuard(command.spawn().expect("start NATS"))
}

/// Creates the stream, waits until all its replicas are current, and returns the index of its leader.
fn create_stream(address: &str, replicas: usize) -> usize {
    let config = json!({ "name": "BENCH", "subjects": ["bench"], "storage": "file", "num_replicas": replicas });
    wait_for("NATS to create the stream", START_TIMEOUT, || call_api(address, "STREAM.CREATE", &config.to_string()));
    if replicas == 1 {
        return 0;
    }
    wait_for("the replicas of the NATS stream", START_TIMEOUT, || {
        let cluster = &call_api(address, "STREAM.INFO", "")?["cluster"];
        let current = cluster["replicas"].as_array()?.iter().filter(|follower| follower["current"] == true).count();
        cluster["leader"].as_str().filter(|_| current == replicas - 1)?.strip_prefix('n')?.parse().ok()
    })
}

/// Sends a JetStream API request for the stream. Returns `None` unless the request succeeds within [`API_TIMEOUT`].
pub(crate) fn call_api(address: &str, operation: &str, body: &str) -> Option<Value> {
    request(address, &format!("$JS.API.{operation}.BENCH"), body)
}

/// Sends a request to `subject`. Returns `None` unless it gets a successful JSON response within [`API_TIMEOUT`].
pub(crate) fn request(address: &str, subject: &str, body: &str) -> Option<Value> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(API_TIMEOUT)).expect("set the read timeout");
    // A unique subject keeps the late response to an earlier request from being taken for this one's.
    let inbox = format!("_INBOX.api.{}", stream.local_addr().ok()?.port());
    let request =
        format!("CONNECT {{\"verbose\":false}}\r\nSUB {inbox} 1\r\nPUB {subject} {inbox} {}\r\n{body}\r\n", body.len());
    stream.write_all(request.as_bytes()).ok()?;
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let response: Value = serde_json::from_str(&lines.skip_while(|line| !line.starts_with("MSG ")).nth(1)?).ok()?;
    response.get("error").is_none().then_some(response)
}
