//! Tests the server under the seccomp filters of the systemd unit. The harness applies them to every other test too.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use nix::sys::signal::Signal;
use skylark_tests::{Options, Server, TempDir, confine_thread, skip};

/// Runs a program under the filters, or skips the test.
fn run_confined(command: &mut Command) -> Option<std::process::Output> {
    let run =
        || confine_thread().map(|()| command.output().expect("run the command")).map_err(|error| error.to_string());
    let output = std::thread::scope(|scope| scope.spawn(run).join().expect("no panic"));
    output.inspect_err(|reason| skip(&format!("cannot apply seccomp filters: {reason}"))).ok()
}

#[test]
fn filters_kill_for_a_forbidden_call_and_refuse_other_sockets() {
    let tmp = TempDir::new();
    let Some(chroot) = run_confined(Command::new("unshare").args(["--root=/", "true"]).current_dir(tmp.path())) else {
        return;
    };
    assert_eq!(chroot.status.signal(), Some(Signal::SIGSYS as i32), "{chroot:?}");
    let Some(netlink) = run_confined(Command::new("ip").arg("link").env("LC_ALL", "C")) else { return };
    assert!(String::from_utf8_lossy(&netlink.stderr).contains("Address family not supported"), "{netlink:?}");
}

#[test]
fn confined_server_reads_messages_that_are_not_in_memory() {
    if run_confined(&mut Command::new("true")).is_none() {
        return;
    }
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::sync());
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the server's status");
    assert!(status.contains("Seccomp:\t2"), "the harness did not confine the server:\n{status}");
    server.create_topic("T", 1);
    let mut conn = server.connect();
    let body = |n: usize| vec![n as u8; 10_000];
    for n in 0..200 {
        conn.send("T", 0, "", &body(n)).expect("a response").expect("stored");
    }
    assert!(server.stop().success());
    server = Server::start(&tmp, &Options::sync());
    for _ in 0..2 {
        let evict = format!("if={}", tmp.join("store/commitlog/00000000000000000000").display());
        assert!(
            Command::new("dd")
                .args([&*evict, "iflag=nocache", "count=0", "status=none"])
                .status()
                .is_ok_and(|it| it.success())
        );
        let records = server.connect().pull_all("T", 0, 0);
        assert!(records.iter().map(|record| record.body.clone()).eq((0..200).map(body)));
    }
    server.assert_healthy();
}
