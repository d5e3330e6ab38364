//! Tests the command line against Apache RocketMQ's NameServer and broker. The JVM starts slowly, so one test runs all
//! checks. Each check uses its own topics and groups.

use std::process::Command;

use skylark_tests::{Java, TempDir, binary};

#[test]
fn commands_work_against_apache() {
    let tmp = TempDir::new();
    let dir = tmp.join("store").display().to_string();
    let mut java = Java::Broker.prepare().start(tmp.path(), &["--dir", &dir, "--serve", "true"]);
    let ready = java.wait_for_report("serves");
    // The broker is named `broker-a`.
    let (namesrv, _broker) = ready["addresses"].as_str().and_then(|both| both.split_once(' ')).expect("two addresses");
    check_topic_list(namesrv);
    crate::cli_status::check_apache(namesrv);
    crate::cli_bench::check_apache(namesrv);
}

fn check_topic_list(namesrv: &str) {
    let output = Command::new(binary()).args(["topic", "list", "-n", namesrv]).output().expect("run skylark");
    assert!(String::from_utf8_lossy(&output.stdout).lines().any(|topic| topic == "TBW102"), "{output:?}");
}
