//! Tests a server whose output is unwritable, closed or not read (STO-1), and its handling of SIGHUP.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::{Child, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use skylark_tests::{Connection, Options, Server, TempDir, reserve_address, spawn_confined, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);
const UPDATE_BROKER_CONFIG: i32 = 25;
/// Number of warnings that overflows both a pipe and the server's queue.
const FLOOD: usize = 10_000;

#[test]
fn server_runs_with_output_on_a_full_disk() {
    let full = || File::options().write(true).open("/dev/full").expect("open /dev/full");
    let mut server = Redirected::start(full(), full());
    server.log_warnings("maxTopics", 3);
    server.stop_with(Signal::SIGTERM);
}

#[test]
fn server_runs_with_closed_output() {
    let closed = || std::io::pipe().expect("a pipe").1;
    let mut server = Redirected::start(closed(), closed());
    server.log_warnings("maxTopics", 3);
    server.stop_with(Signal::SIGTERM);
}

#[test]
fn server_runs_and_stops_with_an_unread_log() {
    let mut server = Redirected::start(Stdio::null(), Stdio::piped());
    server.log_warnings("maxTopics", FLOOD);
    server.stop_with(Signal::SIGTERM);
}

#[test]
fn late_reader_gets_the_last_lines_and_a_warning_about_dropped_ones() {
    let mut server = Redirected::start(Stdio::null(), Stdio::piped());
    server.log_warnings("maxTopics", FLOOD);
    server.log_warnings("fileReservedTime", 1);
    server.signal(Signal::SIGTERM);
    wait_for("the store to close", TIMEOUT, || (!server.tmp.join("store/abort").exists()).then_some(()));
    let mut log = String::new();
    server.child.stderr.take().expect("a pipe").read_to_string(&mut log).expect("read the log");
    assert!(log.contains("fileReservedTime"));
    assert_eq!(log.matches("dropped log lines").count(), 1);
}

#[test]
fn sighup_is_ignored_without_a_terminal() {
    let mut server = Redirected::start(Stdio::null(), Stdio::piped());
    server.log_warnings("maxTopics", 1);
    server.signal(Signal::SIGHUP);
    let log = BufReader::new(server.child.stderr.take().expect("a pipe"));
    assert!(log.lines().any(|line| line.expect("read the log").contains("ignored SIGHUP")));
    server.log_warnings("maxTopics", 1);
    server.stop_with(Signal::SIGTERM);
}

#[test]
fn sighup_shuts_down_a_server_in_a_terminal() {
    let terminal = File::options().write(true).custom_flags(nix::libc::O_NOCTTY).open("/dev/ptmx");
    let mut server = Redirected::start(terminal.expect("open a pseudoterminal"), Stdio::null());
    server.log_warnings("maxTopics", 1);
    server.stop_with(Signal::SIGHUP);
}

/// A server whose output the test chooses. Dropping it kills the process.
struct Redirected {
    child: Child,
    broker: &'static str,
    tmp: TempDir,
}

impl Redirected {
    fn start(stdout: impl Into<Stdio>, stderr: impl Into<Stdio>) -> Self {
        let tmp = TempDir::new();
        let broker = &*reserve_address("127.0.0.1").leak();
        let mut command = Server::command(&tmp.join("store"), &Options { broker, ..Options::default() });
        let child =
            spawn_confined(command.stdin(Stdio::null()).stdout(stdout).stderr(stderr)).expect("start the server");
        Self { child, broker, tmp }
    }

    /// Sets `key` to `count` different values. The server logs a warning with the key for each change.
    fn log_warnings(&mut self, key: &str, count: usize) {
        let mut conn = wait_for("the server to listen", TIMEOUT, || {
            assert_eq!(self.child.try_wait().expect("poll the server"), None);
            Connection::connect(self.broker).ok()
        });
        // The changes of one batch share a save of the settings.
        for batch in (100..100 + count).collect::<Vec<_>>().chunks(500) {
            for value in batch {
                conn.start_call(UPDATE_BROKER_CONFIG, &[], format!("{key}={value}").as_bytes()).expect("send");
            }
            assert!(batch.iter().all(|_| conn.read_response().expect("a response").code == 0));
        }
    }

    /// Asserts that `signal` causes a clean shutdown.
    fn stop_with(&mut self, signal: Signal) {
        self.signal(signal);
        let status = wait_for("the server to exit", TIMEOUT, || self.child.try_wait().expect("poll the server"));
        assert!(status.success() && !self.tmp.join("store/abort").exists(), "{status}");
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id().cast_signed()), signal).expect("signal the server");
    }
}

impl Drop for Redirected {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
