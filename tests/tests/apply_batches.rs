//! Tests that `skylark apply` saves many groups and users in batches.

use serde_json::{Map, Value, json};
use skylark_tests::{Cluster, Server, TempDir};

use crate::catalog::Operator;
use crate::cli_nouns::Cli;
use crate::cluster_admin::AUTH;

/// More than one batch.
const ENTRIES: usize = 600;

fn entries(prefix: &str, definition: &Value) -> Map<String, Value> {
    (0..ENTRIES).map(|index| (format!("{prefix}{index}"), definition.clone())).collect()
}

/// Applies the definitions, and returns the number of changes.
fn apply(cli: Cli<'_>, definitions: &Value) -> usize {
    let tmp = TempDir::new();
    std::fs::write(tmp.join("skylark.json"), definitions.to_string()).expect("write the file");
    let report = cli.json(&format!("apply {}", tmp.join("skylark.json").display()));
    report["changes"].as_array().expect("a list of changes").len()
}

/// Returns the number of bytes that a server has passed to `write`, which includes the tables that it has saved.
fn written_bytes(server: &Server) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{}/io", server.pid())).expect("read the I/O counters");
    counters.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok()).expect("a wchar line")
}

#[test]
fn many_groups_and_users_need_few_saves_and_reach_every_broker() {
    let mut cluster = Cluster::builder().masters(2).shared_settings(AUTH).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv.clone(), brokers: 2, user: Some(("admin", "12345678")) };
    let operator = Operator(cli.namesrv.into(), "--access-key admin --secret-key 12345678");
    operator.own("broker-0");
    operator.settled(3);
    let file = |retries: u64, action: &str| {
        let user = json!({ "allow": { "Topic:orders": [action] } });
        json!({ "groups": entries("g", &json!({ "retries": retries })), "users": entries("u", &user) })
    };
    let before = written_bytes(cluster.node(0));
    assert_eq!(apply(cli, &file(3, "Sub")), 3 * ENTRIES);
    // A save for each of these changes would write several times as much.
    let written = written_bytes(cluster.node(0)) - before;
    assert!(written < 256 << 20, "{written} bytes");

    assert_eq!(apply(cli, &file(3, "Sub")), 0);
    assert_eq!(apply(cli, &file(5, "Pub")), 2 * ENTRIES);
    let users = cli.json("user describe u599")["users"].take();
    assert_eq!(users[0]["brokers"], json!(["broker-0", "broker-1"]));
    assert_eq!(users[0]["permissions"][0]["actions"], json!(["Pub"]));

    // A broker that joins later gets the groups from the catalog.
    let _third = cluster.start_broker("broker-2", "");
    cli.wait_until("group describe g599", "/settings/2/retryMaxTimes", 5);
    cluster.assert_healthy();
}
