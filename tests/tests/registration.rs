//! Tests a broker's registration with a NameServer when the broker moves, has a duplicate, or lacks TLS.

use std::process::Command;
use std::time::Duration;

use skylark_tests::{Connection, Server, TempDir, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);
const GET_BROKER_CLUSTER_INFO: i32 = 106;

fn start_namesrv(tmp: &TempDir, extra: &[&str]) -> Server {
    let dir = tmp.join("namesrv").display().to_string();
    Server::start_node(tmp, &[&["namesrv", "--listen", "127.0.0.1:0", "--dir", &dir], extra].concat())
}

fn start_broker(tmp: &TempDir, namesrv: &Server, dir: &str) -> Server {
    let dir = tmp.join(dir).display().to_string();
    Server::start_node(tmp, &["broker", "--listen", "127.0.0.1:0", "--dir", &dir, "--namesrv", &namesrv.namesrv])
}

fn is_registered(namesrv: &Server, broker: &Server) -> bool {
    let mut conn = Connection::connect(&namesrv.namesrv).expect("connect to the NameServer");
    let info = conn.call(GET_BROKER_CLUSTER_INFO, &[], &[]).expect("a response").body;
    String::from_utf8_lossy(&info).contains(&broker.broker)
}

#[test]
fn silent_broker_loses_its_name_and_a_live_one_keeps_it() {
    let tmp = TempDir::new();
    let namesrv = start_namesrv(&tmp, &[]);
    let first = start_broker(&tmp, &namesrv, "first");
    wait_for("the first broker to register", TIMEOUT, || is_registered(&namesrv, &first).then_some(()));
    // A stopped process keeps its connection open and does not respond, like a host that vanished.
    let status = Command::new("kill").args(["-STOP", &first.pid().to_string()]).status();
    assert!(status.is_ok_and(|status| status.success()));
    let moved = start_broker(&tmp, &namesrv, "moved");
    wait_for("the moved broker to register", TIMEOUT, || is_registered(&namesrv, &moved).then_some(()));

    // With the retry backoff, the fifth attempt comes after the NameServer's probe has timed out.
    let _duplicate = start_broker(&tmp, &namesrv, "duplicate");
    let refusal = format!("is already registered at {}", moved.broker);
    wait_for("five refusals", TIMEOUT, || (namesrv.stderr().matches(&refusal).count() >= 5).then_some(()));
    assert!(is_registered(&namesrv, &moved));
}

#[test]
fn broker_without_tls_logs_why_it_cannot_register() {
    let tmp = TempDir::new();
    let namesrv = start_namesrv(&tmp, &["--tls", "enforcing"]);
    let broker = start_broker(&tmp, &namesrv, "broker");
    wait_for("the hint", TIMEOUT, || broker.stderr().contains("set tls.enable=true on this broker").then_some(()));
}
