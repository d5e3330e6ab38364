//! Runs a `skylark` server process on free loopback ports, observes it from outside, and stops or kills it by process
//! id.
//!
//! Build the binary first with `cargo build --bin skylark`, or set `SKYLARK_BIN` to its path.

use crate::{Connection, TempDir, spawn_confined, wait_for};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

const START_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_mins(1);

/// The flush mode, which determines when a send is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// Acknowledge a send once the message is in the page cache.
    Async,
    /// Acknowledge a send once the message is on disk.
    Sync,
}

/// Options for starting a server.
#[derive(Clone, Debug)]
pub struct Options {
    /// The value of the server's `--flush` flag.
    pub flush: Flush,
    /// The broker's listen address, passed as `--broker`.
    pub broker: &'static str,
    /// Extra command-line arguments.
    pub extra_args: Vec<String>,
    /// A binary to run instead of the default from [`binary`].
    pub program: Option<PathBuf>,
}

impl Default for Options {
    fn default() -> Self {
        Self { flush: Flush::Async, broker: "127.0.0.1:0", extra_args: Vec::new(), program: None }
    }
}

impl Options {
    /// Returns the default options with sync flush.
    pub fn sync() -> Self {
        Self { flush: Flush::Sync, ..Self::default() }
    }

    /// Appends command-line arguments.
    #[must_use]
    pub fn with(mut self, args: &[&str]) -> Self {
        self.extra_args.extend(args.iter().map(|&argument| argument.to_owned()));
        self
    }
}

/// Returns the path of the `skylark` binary under test.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("SKYLARK_BIN") {
        return path.into();
    }
    let default_path = build_output("skylark");
    assert!(
        default_path.exists(),
        "{} not found; run `cargo build --bin skylark` or set SKYLARK_BIN",
        default_path.display()
    );
    default_path
}

/// Returns the path of a binary that was built with the running test.
pub(crate) fn build_output(name: &str) -> PathBuf {
    crate::dir::profile_dir().join(name)
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    child: Child,
    stderr_path: PathBuf,
    /// `HOST:PORT` of the NameServer.
    pub namesrv: String,
    /// `HOST:PORT` of the broker.
    pub broker: String,
    /// `HOST:PORT` of the port that `--grpc-port` opened.
    pub grpc: String,
    /// URL of the playground. It includes the token unless the server has users.
    pub playground: String,
    /// The access token, from that URL or from the data directory.
    pub token: String,
    /// `HOST:PORT` of a standalone bridge's metrics.
    pub metrics: String,
}

impl Server {
    /// Starts `skylark up` on `root`/store and waits until it is ready. Panics with the server's stderr if it fails to
    /// start.
    pub fn start(root: &TempDir, options: &Options) -> Self {
        let server = Self::run(root, &mut Self::command(&root.join("store"), options));
        assert!(
            [&server.namesrv, &server.broker, &server.playground].iter().all(|address| !address.is_empty()),
            "{server:?}"
        );
        server
    }

    /// Starts a standalone NameServer or broker with `arguments`. Addresses that do not apply to its role are empty.
    pub fn start_node(root: &TempDir, arguments: &[&str]) -> Self {
        Self::run(root, Command::new(binary()).args(arguments).arg("--json"))
    }

    /// Starts a NameServer or a broker on a free port, with `settings` and the store directory `name`.
    pub fn start_role(root: &TempDir, role: &str, name: &str, settings: &str) -> Self {
        Self::run(
            root,
            Self::configured(Command::new(binary()), root, role, name, settings).arg("--listen=127.0.0.1:0"),
        )
    }

    /// Writes `settings` to `name`.conf, and makes `command` run `role` with that file and the store directory `name`.
    pub fn configured(mut command: Command, root: &TempDir, role: &str, name: &str, settings: &str) -> Command {
        let file = root.join(&format!("{name}.conf"));
        std::fs::write(&file, settings).expect("write the config file");
        command.args([role, "--json", "--config"]).arg(file).arg("--dir").arg(root.join(name));
        command
    }

    /// Runs `command`, which must start a server with `--json`, and waits until the server is ready.
    pub fn run(root: &TempDir, command: &mut Command) -> Self {
        Self::run_with_log(root.join("stderr.txt"), command)
    }

    /// Like [`Self::run`], but appends the server's stderr to a file of its own.
    pub fn run_with_log(stderr_path: PathBuf, command: &mut Command) -> Self {
        let log = File::options().create(true).append(true).open(&stderr_path).expect("open the server's stderr file");
        let mut child =
            spawn_confined(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log)).expect("start the server");
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                drop(sender.send(line));
            }
        });
        let Ok(line) = receiver.recv_timeout(START_TIMEOUT) else {
            drop(child.kill());
            let status = child.wait();
            let output = std::fs::read_to_string(&stderr_path).unwrap_or_default();
            panic!("the server was not ready within {START_TIMEOUT:?} ({status:?}):\n{output}");
        };
        let ready: Value = serde_json::from_str(&line)
            .unwrap_or_else(|error| panic!("the server's ready line is not JSON ({error}): {line}"));
        let text = |name: &str| ready[name].as_str().unwrap_or_default().to_owned();
        assert_eq!(ready["pid"].as_u64(), Some(u64::from(child.id())), "the pid in {line}");
        let dir = command.get_args().skip_while(|arg| *arg != "--dir").nth(1).map(Path::new);
        let stored = dir.and_then(|dir| std::fs::read_to_string(dir.join("skylark/token")).ok()).unwrap_or_default();
        Self {
            stderr_path,
            token: text("playground").split_once("#token=").map_or(stored.trim(), |(_, token)| token).into(),
            namesrv: text("namesrv"),
            broker: text("broker"),
            grpc: text("grpc"),
            playground: text("playground"),
            metrics: text("metrics"),
            child,
        }
    }

    /// Returns the `skylark up` command for the store directory `dir`.
    pub fn command(dir: &Path, options: &Options) -> Command {
        let mut command = Command::new(options.program.clone().unwrap_or_else(binary));
        command.args(["up", "--namesrv", "127.0.0.1:0", "--broker", options.broker, "--json", "--flush"]);
        command.arg(match options.flush {
            Flush::Async => "async",
            Flush::Sync => "sync",
        });
        command.arg("--dir").arg(dir).args(&options.extra_args);
        command
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Opens a new connection to the broker.
    pub fn connect(&self) -> Connection {
        Connection::connect(&self.broker)
            .unwrap_or_else(|error| panic!("cannot connect to the broker at {}: {error}", self.broker))
    }

    /// Creates a topic and waits until the NameServer has its route.
    pub fn create_topic(&self, topic: &str, queues: u32) {
        self.connect().create_topic(topic, queues);
        let mut namesrv = Connection::connect(&self.namesrv).expect("connect to the NameServer");
        wait_for("the topic's route", Duration::from_secs(10), || namesrv.has_route(topic).then_some(()));
    }

    /// Returns the stderr output so far of all servers started in this directory.
    pub fn stderr(&self) -> String {
        std::fs::read_to_string(&self.stderr_path).unwrap_or_default()
    }

    /// Asserts that the server is still running and that none of its threads has panicked.
    pub fn assert_healthy(&mut self) {
        let status = self.child.try_wait().expect("poll the server process");
        let output = self.stderr();
        assert!(status.is_none(), "the server exited ({status:?}):\n{output}");
        assert!(!output.contains("panicked"), "the server panicked:\n{output}");
    }

    /// Returns a memory value from `/proc/PID/status`, such as `RssAnon` or `VmRSS`, in bytes.
    pub fn memory(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("server is running");
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let kibibytes = line.and_then(|line| line.trim().trim_end_matches("kB").trim().parse::<u64>().ok());
        kibibytes.unwrap_or_else(|| panic!("no {name} in the server's /proc status")) * 1024
    }

    /// Returns the number of memory mappings.
    pub fn mappings(&self) -> usize {
        std::fs::read_to_string(format!("/proc/{}/maps", self.pid())).expect("server is running").lines().count()
    }

    /// Returns the number of open files and sockets.
    pub fn open_files(&self) -> usize {
        std::fs::read_dir(format!("/proc/{}/fd", self.pid())).expect("server is running").count()
    }

    /// Sends SIGTERM, waits for the server to exit, and returns its exit status.
    pub fn stop(mut self) -> ExitStatus {
        kill(Pid::from_raw(self.pid() as i32), Signal::SIGTERM).expect("signal the server");
        let status = wait_for("the server to exit after SIGTERM", STOP_TIMEOUT, || {
            self.child.try_wait().expect("poll the server process")
        });
        let output = self.stderr();
        assert!(!output.contains("panicked"), "the server panicked:\n{output}");
        status
    }

    /// Pauses the server with SIGSTOP, or resumes it with SIGCONT.
    pub fn set_paused(&self, paused: bool) {
        let signal = if paused { Signal::SIGSTOP } else { Signal::SIGCONT };
        kill(Pid::from_raw(self.pid() as i32), signal).expect("signal the server");
    }

    /// Kills the server with SIGKILL.
    pub fn kill(mut self) {
        self.kill_in_place();
    }

    pub(crate) fn kill_in_place(&mut self) {
        self.child.kill().expect("kill the server");
        self.child.wait().expect("wait for the server");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
        if std::thread::panicking() {
            let output = self.stderr();
            let tail = output.char_indices().rev().nth(2000).map_or(0, |(at, _)| at);
            eprintln!("end of the server's stderr:\n{}", &output[tail..]);
        }
    }
}
