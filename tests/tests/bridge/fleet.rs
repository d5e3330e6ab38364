//! Tests `skylark edge`, and the status and metrics of a center with edges.

use serde_json::{Value, json};
use skylark_tests::{Cluster, Options, Server, TempDir, metrics, wait_for};

use super::link::Link;
use super::{run, send, stdout, timeout, up};

fn json_of(line: &str) -> Value {
    serde_json::from_str(&stdout(&format!("{line} --json"))).expect("JSON")
}

/// Waits until `skylark edge list FLAGS` returns exactly the `expected` names and health, and returns those edges.
#[track_caller]
pub(super) fn wait_for_edges(flags: &str, expected: &[impl AsRef<str>]) -> Vec<Value> {
    wait_for("the expected edges", timeout(), || {
        let edges = json_of(&format!("edge list {flags}"))["edges"].as_array()?.clone();
        let found = edges.iter().map(|edge| format!("{} {}", edge["name"], edge["health"]).replace('"', ""));
        found.eq(expected.iter().map(AsRef::as_ref)).then_some(edges)
    })
}

#[test]
fn center_names_exactly_the_edges_that_are_offline_or_behind() {
    check_fleet(3, 1, 1);
}

#[test]
fn release_tier_center_names_15_unhealthy_edges_of_100() {
    check_fleet(100, 10, 5);
}

fn check_fleet(total: usize, killed: usize, behind: usize) {
    let center = Cluster::builder().settings("edgeBehindMs=5000\n").masters(2).start();
    let namesrv = &center.namesrv.namesrv;
    let slow_link = Link::start();
    stdout(&format!("topic create orders --queues 1 -n {namesrv}"));
    stdout(&format!("topic create prices --queues 1 -n {namesrv}"));
    slow_link.set_rate(Some(20_000));
    let dirs: Vec<_> = (0..total).map(|_| TempDir::new()).collect();
    let slow = killed..killed + behind;
    let start = |(n, dir)| {
        let link = if slow.contains(&n) { slow_link.flag() } else { String::new() };
        let mappings = "--max-log-bytes 32M --bridge-out orders --bridge-in prices";
        let flags = format!("--bridge-name shop-{n:02} --bridge-to tcp://{namesrv} {mappings} {link}");
        let edge = Server::run(dir, &mut up(dir, &flags));
        edge.create_topic("orders", 1);
        send(&edge, "orders", b"first");
        edge
    };
    let mut edges: Vec<_> = dirs.iter().enumerate().map(start).collect();
    let healthy: Vec<_> = (0..total).map(|n| format!("shop-{n:02} healthy")).collect();
    wait_for_edges(&format!("-n {namesrv}"), &healthy);

    for edge in &edges[slow.clone()] {
        (0..300).for_each(|_| send(edge, "orders", &[0; 10_000]));
    }
    edges.drain(..killed).for_each(Server::kill);
    let unhealthy: Vec<_> =
        (0..slow.end).map(|n| format!("shop-{n:02} {}", if n < killed { "offline" } else { "behind" })).collect();
    let listed = wait_for_edges(&format!("-n {namesrv} --unhealthy"), &unhealthy);
    assert_eq!(listed[killed]["brokers"].as_array().map(Vec::len), Some(2));
    let counts =
        json!({ "healthy": total - slow.end, "unknown": 0, "behind": behind, "failing": 0, "offline": killed });
    assert_eq!(json_of(&format!("status -n {namesrv}"))["edges"], counts);
    let text = metrics(&center.node(0).broker);
    assert_eq!(
        text.lines().filter(|line| line.starts_with("skylark_edge_health{") && line.ends_with(" 4")).count(),
        killed
    );

    let forget = |flags: &str| format!("edge forget -n {namesrv} {flags}");
    assert_eq!(run(&forget("shop-00")).status.code(), Some(2));
    assert_eq!(run(&forget("typo --yes")).status.code(), Some(1));
    assert_eq!(json_of(&forget("--offline-for 1h --yes"))["edges"], json!([]));
    for flags in ["--offline-for 1s --dry-run", "--offline-for 1s --yes"] {
        assert_eq!(json_of(&forget(flags))["edges"], json!(listed[..killed]));
    }
    wait_for_edges(&format!("-n {namesrv} --unhealthy"), &unhealthy[killed..]);
}

#[test]
fn report_survives_a_restart_and_stays_text() {
    const REPORT_EDGE: i32 = 190_018;
    let dir = TempDir::new();
    let text = "\u{1b}[2J\u{202e}\"} 1\nforged 1";
    let center = Server::start(&dir, &Options::default());
    let topics = [json!({ "source": text, "error": text.repeat(2) })];
    let report = json!({ "name": "shop", "version": "1.0", "error": text, "lost": 7, "topics": topics });
    let mut conn = center.connect();
    assert_eq!(conn.call(REPORT_EDGE, &[], report.to_string().as_bytes()).expect("a response").code, 0);
    let mut edge = json_of(&format!("edge describe shop -n {}", center.namesrv));
    assert!(center.stop().success());

    let center = Server::start(&dir, &Options::default());
    edge["health"] = "unknown".into();
    assert_eq!(json_of(&format!("edge describe shop -n {}", center.namesrv)), edge);
    for command in ["list", "list --json", "describe shop", "forget shop --dry-run"] {
        let output = stdout(&format!("edge {command} -n {}", center.namesrv));
        assert!(output.contains("\\nforged") && !output.contains(['\u{1b}', '\u{202e}']), "{output:?}");
    }
    let metrics = metrics(&center.broker);
    assert!(metrics.contains(r#"edge="shop",owner=""} 7"#) && !metrics.contains("forged"), "{metrics}");
}
