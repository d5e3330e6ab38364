//! Tests that commands reveal servers that disagree.

use serde_json::{Value, json};
use skylark_tests::Cluster;

use crate::cli_status::{run_ok, wait_for_status};
use crate::front_door::USERS;

pub const ADMIN: &str = "--access-key admin --secret-key admin-secret";

/// Omits the note that every cluster in this file gets, because only servers without a catalog can differ.
fn messages(findings: &Value) -> Vec<&str> {
    let findings = findings.as_array().expect("an array").iter().filter(|finding| finding["kind"] != "no-catalog");
    findings.filter_map(|finding| finding["message"].as_str()).collect()
}

#[test]
fn status_compares_the_users_of_masters_slaves_and_namesrvs() {
    let cluster = Cluster::builder().without_catalog().shared_settings(USERS).start();
    let namesrv = &cluster.namesrv.namesrv;
    let port = skylark_tests::reserve_address("127.0.0.1");
    let port = port.rsplit(':').next().expect("a port");
    let master = cluster.start_broker("a", &format!("haSlaves=127.0.0.1\nhaListenPort={port}"));
    let slave = cluster.start_broker("slave", "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1");
    let admin = |line: &str| run_ok(namesrv, &format!("{line} {ADMIN}"));
    assert_eq!(messages(&wait_for_status(namesrv, ADMIN, 0, &[])["notes"]), [""; 0]);

    admin(&format!("admin createUser -u app -p app-secret -b {}", master.broker));
    let status = wait_for_status(namesrv, ADMIN, 3, &["users-missing"; 2]);
    let others = [format!("NameServer {namesrv}"), "a replica 1".into()];
    let expected = others.each_ref().map(|server| format!("{server} lacks 1 user that another server has: app"));
    assert_eq!(messages(&status["problems"]), expected);
    let users = &admin("user list --json").json()["users"];
    assert_eq!((&users[0]["brokers"], &users[0]["servers"]), (&json!(["a"]), &json!(["a", others[1], others[0]])));
    assert_eq!(users[1]["servers"], json!(["a"]));

    admin("user create app --password app-secret");
    admin("user grant app --resource * --actions get,list");
    wait_for_status(namesrv, ADMIN, 0, &[]);
    admin(&format!("admin deleteAcl -s User:app --yes -b {namesrv}"));
    let status = wait_for_status(namesrv, "--access-key app --secret-key app-secret", 0, &[]);
    assert_eq!(status["notes"][0]["kind"], "not-compared", "{status}");

    admin(&format!("admin updateUser -u app -s disable -b {}", slave.broker));
    admin(&format!("admin createAcl -s User:app -r Topic:t -a Pub -b {}", master.broker));
    let status = wait_for_status(namesrv, ADMIN, 3, &["users-differ"]);
    for part in ["status is disabled on a replica 1, but", "permission for Topic:t is allow Pub on a, but unset"] {
        assert!(messages(&status["problems"])[0].contains(part), "{status}");
    }
}

#[test]
fn clusters_that_share_a_namesrv_can_have_different_users() {
    let cluster = Cluster::builder().without_catalog().masters(1).shared_settings(USERS).start();
    let namesrv = &cluster.namesrv.namesrv;
    let _other = cluster.start_broker("b", "brokerClusterName=other");
    wait_for_status(namesrv, &format!("--expect broker-0,b {ADMIN}"), 0, &[]);
    run_ok(namesrv, &format!("user create app --password app-secret -c other {ADMIN}"));
    assert_eq!(wait_for_status(namesrv, ADMIN, 0, &[])["differences"], json!([]));
}

#[test]
fn status_tells_harmful_differences_from_those_that_can_be_deliberate() {
    let cluster = Cluster::builder().without_catalog().masters(2).start();
    let namesrv = &cluster.namesrv.namesrv;
    assert_eq!(messages(&wait_for_status(namesrv, "--expect broker-0,broker-1", 0, &[])["notes"]), [""; 0]);
    run_ok(namesrv, "topic create orders --queues 4 -b broker-0");
    run_ok(namesrv, "group create audit --attribute retention.hold=orders -b broker-0");
    assert_eq!(wait_for_status(namesrv, "", 0, &[])["notes"][0]["kind"], "groups-differ");
    let text = run_ok(namesrv, "group describe audit").stdout;
    assert!(text.contains("retention.hold=orders on broker-0; none on broker-1"), "{text}");

    cluster.node(1).connect().create_topic("orders", 8);
    let status = wait_for_status(namesrv, "", 3, &["groups-differ"]);
    assert!(messages(&status["notes"])[0].contains("readQueueNums is 4 on broker-0, but 8 on broker-1"), "{status}");
    run_ok(namesrv, "group create audit");
    wait_for_status(namesrv, "", 0, &[]);
    run_ok(namesrv, "topic update orders --attribute message.dedup=true -b broker-0");
    wait_for_status(namesrv, "", 3, &["topics-differ"]);
}

#[test]
fn config_describe_shows_the_source_of_each_value() {
    let cluster = Cluster::builder().without_catalog().masters(2).settings("maxTopics=77\n").start();
    let namesrv = &cluster.namesrv.namesrv;
    wait_for_status(namesrv, "--expect broker-0,broker-1", 0, &[]);
    run_ok(namesrv, &format!("admin updateBrokerConfig -b {} -k maxTopics -v 88", cluster.node(1).broker));
    let described = run_ok(namesrv, "config describe maxTopics fileReservedTime --json").json();
    let rows = described["settings"].as_array().expect("an array");
    let rows: Value = rows.iter().map(|row| json!([row["value"], row["source"]])).collect();
    assert_eq!(
        rows,
        json!([["default", "default"], ["77", "configuration"], ["default", "default"], ["88", "runtime"]])
    );
}

#[test]
fn user_is_needed_only_on_the_brokers_of_its_topics() {
    let cluster = Cluster::builder().without_catalog().masters(2).shared_settings(USERS).start();
    let namesrv = &cluster.namesrv.namesrv;
    let own = &cluster.node(0).broker;
    let other = &cluster.node(1).broker;
    let admin = |line: &str| run_ok(namesrv, &format!("admin {line} {ADMIN}"));
    admin(&format!("updateTopic -t shop-orders -b {own}"));
    admin(&format!("updateTopic -t clicks -b {other}"));
    for server in [own, namesrv] {
        admin(&format!("createUser -u shop -p shop-secret -b {server}"));
        admin(&format!("createAcl -s User:shop -r Topic:shop-* -a Pub -b {server}"));
    }
    let status = wait_for_status(namesrv, &format!("--expect broker-0,broker-1 {ADMIN}"), 0, &[]);
    assert_eq!(messages(&status["notes"]), ["user shop is missing on broker-1"]);
    admin(&format!("updateTopic -t shop-returns -b {other}"));
    wait_for_status(namesrv, ADMIN, 3, &["users-missing"]);
}
