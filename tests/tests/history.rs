//! Tests `brokerHistory` and `departedBrokers` on a Raft group of real processes.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Cluster, binary, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);

fn admin_text(group: &Cluster, args: &[&str]) -> String {
    let output = Command::new(binary()).arg("admin").args(args).args(["-n", &group.namesrv.namesrv]).output();
    String::from_utf8_lossy(&output.expect("run skylark").stdout).into_owned()
}

fn admin(group: &Cluster, args: &[&str]) -> Value {
    serde_json::from_str(&admin_text(group, &[args, &["-o", "json"]].concat())).unwrap_or_default()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[test]
fn history_survives_the_loss_of_the_raft_leader() {
    let mut group = Cluster::raft(3);
    let old = group.leader();
    let old_id = format!("n{old}");
    let old_address = group.node(old).broker.clone();
    group.node(old).connect().create_topic("orders", 1);
    let history_of = |group: &Cluster, id| admin(group, &["brokerHistory", "-b", &group.node(id).broker]);
    wait_for("each node to count a message", TIMEOUT, || {
        group.node(old).connect().send("orders", 0, "", b"order").ok()?.ok()?;
        (0..3).all(|id| history_of(&group, id)["totals"]["in"].as_u64() > Some(0)).then_some(())
    });
    assert_eq!(admin(&group, &["departedBrokers"]), serde_json::json!([]));
    group.kill(old);

    let new = group.leader();
    let history = wait_for("a sample and the failure of the old leader", TIMEOUT, || {
        let history = history_of(&group, new);
        let is_sampled = items(&history["samples"]).any(|sample| sample["topics"]["orders"].as_u64() > Some(0));
        let is_down = items(&history["events"]).any(|e| e["kind"] == "replicaDown" && e["subject"] == *old_id);
        (is_sampled && is_down).then_some(history)
    });
    let replication = &history["replication"];
    let elected = items(&history["events"]).filter(|event| event["kind"] == "leader").last().expect("an election");
    assert_eq!([&replication["leader"], &replication["nodeId"], &elected["subject"]], [&*format!("n{new}"); 3]);
    assert_eq!(elected["detail"], replication["term"].to_string());
    let dead = items(&replication["members"]).find(|member| member["id"] == *old_id).expect("the dead node is listed");
    assert!(dead["up"] == false && dead["address"] == *old_address, "{dead}");

    wait_for("haStatus to count one follower", TIMEOUT, || {
        (admin(&group, &["haStatus"])[0]["inSyncSlaves"] == 1).then_some(())
    });
    let departed = admin(&group, &["departedBrokers"]);
    assert_eq!(items(&departed).map(|broker| &broker["address"]).collect::<Vec<_>>(), [&*old_address]);
    assert_eq!(departed[0]["reason"], "disconnected");
    let tables = admin_text(&group, &["brokerHistory", "-b", &group.node(new).broker]);
    assert!(tables.lines().any(|line| line.contains(" ago") && line.contains("replicaDown")), "{tables}");
    println!("{tables}{}", admin_text(&group, &["departedBrokers"]));

    group.start(old);
    wait_for("the returned node to leave the list", TIMEOUT, || {
        (admin(&group, &["departedBrokers"]) == serde_json::json!([])).then_some(())
    });
}
