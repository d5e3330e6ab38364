//! Tests the bridge with real processes: transports, credentials, the command line, faults and Apache RocketMQ.

mod access;
mod apache;
mod center;
mod command_line;
mod faults;
mod fleet;
mod link;
mod load;
mod space;
pub mod transports;

use std::process::{Command, Output};
use std::time::Duration;

use skylark_tests::{Connection, Options, Server, TempDir, binary, soak, wait_for};

/// Returns the timeout for anything that a bridge does, including its backoff after failures.
fn timeout() -> Duration {
    Duration::from_mins(if soak() { 20 } else { 2 })
}

/// Keeps the proxies of the test's own environment away from `command`.
fn without_proxy(mut command: Command) -> Command {
    for name in ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"] {
        command.env_remove(name).env_remove(name.to_lowercase());
    }
    command
}

/// Returns the command for the words of `line`.
fn skylark(line: &str) -> Command {
    let mut command = without_proxy(Command::new(binary()));
    command.args(line.split_whitespace());
    command
}

/// Returns the command for `skylark up` in `dir`, with the flags in `line`.
fn up(dir: &TempDir, line: &str) -> Command {
    let flags: Vec<&str> = line.split_whitespace().collect();
    without_proxy(Server::command(&dir.join("store"), &Options::default().with(&flags)))
}

fn run(line: &str) -> Output {
    skylark(line).output().expect("run skylark")
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
fn stdout(line: &str) -> String {
    let output = run(line);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Writes a file in `dir` and returns its path.
fn write_file(dir: &TempDir, name: &str, text: &str) -> String {
    std::fs::write(dir.join(name), text).expect("write the file");
    dir.join(name).display().to_string()
}

#[track_caller]
fn send(server: &Server, topic: &str, body: &[u8]) {
    server.connect().send(topic, 0, "", body).expect("a response").expect("the broker accepts the message");
}

/// Waits until the only queue of `topic` has `count` messages or more, and returns their bodies.
#[track_caller]
fn wait_for_bodies(broker: &str, topic: &str, count: i64) -> Vec<Vec<u8>> {
    let connect = || Connection::connect(broker).expect("connect").allow_missing_crc();
    let mut conn = connect();
    wait_for(&format!("{count} messages in {topic}"), timeout(), || (conn.max_offset(topic, 0) >= count).then_some(()));
    conn.pull_all(topic, 0, 0).into_iter().map(|record| record.body).collect()
}

#[track_caller]
fn wait_for_log(server: &Server, text: &str) {
    wait_for(&format!("{text:?} in the log"), timeout(), || server.stderr().contains(text).then_some(()));
}
