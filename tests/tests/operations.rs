//! Tests what an operator's commands and mistakes do to a cluster of real processes.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Cluster, Server, binary, reserve_address, wait_for};

use crate::catalog::{INNER, Operator, signs_in, two_brokers};
use crate::cli_status::{run, run_ok, topics_and_groups, wait_for_status};

const TIMEOUT: Duration = Duration::from_mins(1);
const HEART_BEAT: i32 = 34;

#[test]
fn replicas_accept_the_deletions_that_apache_tools_send_to_all_of_them() {
    const DELETE_TOPIC_IN_BROKER: i32 = 215;
    const DELETE_SUBSCRIPTIONGROUP: i32 = 207;
    let cluster = Cluster::raft(3);
    let namesrv = &cluster.namesrv.namesrv;
    let port = reserve_address("127.0.0.1").replace("127.0.0.1:", "");
    let master = cluster.start_broker("pair", &format!("haSlaves=127.0.0.1\nhaListenPort={port}"));
    let slave = cluster.start_broker("slave", "brokerName=pair\nbrokerRole=SLAVE\nbrokerId=1");
    wait_for_status(namesrv, "--expect g,pair", 0, &[]);
    run_ok(namesrv, "topic create old");
    run_ok(namesrv, "group create old");
    for server in [&slave, &master, cluster.node((cluster.leader() + 1) % 3)] {
        server.connect().call_ok(DELETE_TOPIC_IN_BROKER, &[("topic", "old")]);
        server.connect().call_ok(DELETE_SUBSCRIPTIONGROUP, &[("groupName", "old")]);
    }
    for server in cluster.nodes.iter().flatten().chain([&master, &slave]) {
        wait_for("the deletions", TIMEOUT, || {
            (!topics_and_groups(&server.broker).contains(&"old".into())).then_some(())
        });
    }
}

/// Starts two brokers with a catalog, and stores two messages on each.
fn two_used_brokers() -> (Cluster, Operator) {
    let (cluster, operator) = two_brokers();
    operator.run("topic create orders --queues 1");
    operator.run("produce orders 1 2 3 4");
    wait_for_marks(&cluster, 0, 2);
    (cluster, operator)
}

/// Waits until the saved catalog of `node` says that `count` broker names have served a log.
fn wait_for_marks(cluster: &Cluster, node: usize, count: usize) {
    wait_for("the marks of the stores", TIMEOUT, || {
        let row = marks(cluster, node)?;
        (row["brokers"].as_array()?.len() == count && !row.to_string().contains(r#"end\":0"#)).then_some(())
    });
}

/// Returns the end of the log that `broker` has served, according to the saved catalog of node 0.
fn marked_end(cluster: &Cluster, broker: &str) -> Option<u64> {
    let row = marks(cluster, 0)?;
    let entry = row["brokers"].as_array()?.iter().find(|entry| entry["broker"] == broker)?;
    serde_json::from_str::<Value>(entry["value"].as_str()?).ok()?["end"].as_u64()
}

fn marks(cluster: &Cluster, node: usize) -> Option<Value> {
    let file: Value = serde_json::from_slice(&fs::read(cluster.store(node).join("config/catalog.json")).ok()?).ok()?;
    file["rows"].as_array()?.iter().find(|row| row["name"] == "rmq_sys_STORES").cloned()
}

/// Waits for problems of these kinds, runs the first one's remedy, and waits for a healthy cluster.
fn follow_remedy(operator: &Operator, kinds: &[&str]) {
    let remedy = wait_for_status(&operator.0, INNER, 3, kinds)["problems"][0]["remedy"].take();
    operator.run(remedy.as_str().and_then(|it| it.rsplit_once("run: skylark ")).expect("a command").1);
    wait_for_status(&operator.0, INNER, 0, &[]);
}

fn copy_store(cluster: &Cluster, from: &str, to: &str) {
    let status = Command::new("cp").arg("-a").args([from, to].map(|name| cluster.dir.join(name))).status();
    assert!(status.expect("run cp").success());
}

fn move_store(cluster: &Cluster, from: &str, to: &str) {
    fs::rename(cluster.dir.join(from), cluster.dir.join(to)).expect("move the store");
}

fn acknowledge_lost_store(operator: &Operator, broker: &str) {
    let problem = wait_for_status(&operator.0, INNER, 3, &["messages-lost"])["problems"][0].take();
    assert!(problem["cause"] == "store" && problem["broker"] == broker, "{problem}");
    operator.try_run("status --acknowledge");
    wait_for_status(&operator.0, INNER, 0, &[]);
}

fn wait_for_log(server: &Server, text: &str) {
    wait_for(text, TIMEOUT, || server.stderr().contains(text).then_some(()));
}

/// CAT-6.
#[test]
fn empty_store_is_a_loss_even_after_a_restart_of_the_namesrv() {
    let (mut cluster, operator) = two_used_brokers();
    cluster.kill(1);
    move_store(&cluster, "n1", "volume");
    cluster.kill_and_restart_namesrv();
    cluster.start(1);
    acknowledge_lost_store(&operator, "broker-1");

    cluster.stop(1);
    move_store(&cluster, "n1", "unused");
    move_store(&cluster, "volume", "n1");
    cluster.start(1);
    operator.settled(3);
    assert_eq!(operator.run("consume orders --from earliest --count 4").stdout.lines().count(), 4);
    wait_for_status(&operator.0, INNER, 0, &[]);
}

/// ORD-1.
#[test]
fn push_consumer_of_apache_moves_back_after_an_empty_start() {
    let mut cluster = Cluster::builder().masters(2).start();
    let operator = Operator(cluster.namesrv.namesrv.clone(), INNER);
    wait_for_status(&operator.0, "--expect broker-0,broker-1", 0, &[]);
    operator.own("broker-0");
    for line in ["topic create orders --queues 1", "produce orders 1 2 3 4"] {
        operator.run(line);
    }
    wait_for_marks(&cluster, 0, 2);
    cluster.kill(1);
    move_store(&cluster, "n1", "volume");
    cluster.start(1);
    acknowledge_lost_store(&operator, "broker-1");
    operator.run("produce orders 5 6");

    let mut java = cluster.node(1).connect();
    let group = r#"{"groupName":"tests","consumeType":"CONSUME_PASSIVELY","messageModel":"CLUSTERING"}"#;
    let heartbeat = format!(r#"{{"clientID":"shop","consumerDataSet":[{group}]}}"#);
    assert_eq!(java.call(HEART_BEAT, &[], heartbeat.as_bytes()).expect("a response").code, 0);
    assert_eq!(java.pull("orders", 0, 2, 32, "*").expect("a response").next, 0);
}

#[test]
fn restore_is_a_loss_only_if_the_archive_lacks_messages() {
    let (mut cluster, operator) = two_used_brokers();
    let store = cluster.store(1);
    let archive = cluster.dir.join("backup.skylark");
    let transfer = |action| {
        let output = Command::new(binary()).args(["store", action]).arg(&archive).arg("--dir").arg(&store).output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
    };
    let users = cluster.dir.join("first/config/users.json");
    let restore = || {
        transfer("import");
        std::fs::copy(&users, store.join("config/users.json")).expect("copy the users");
    };
    let archived_end = marked_end(&cluster, "broker-1");
    cluster.stop(1);
    transfer("export");
    move_store(&cluster, "n1", "first");
    restore();
    cluster.settings += "takeOver=true\n";
    cluster.start(1);
    operator.settled(3);
    operator.run("produce orders 5 6");
    // A restored broker sends marks only after it has saved its tables.
    wait_for("the mark of the new message", TIMEOUT, || {
        (marked_end(&cluster, "broker-1") > archived_end).then_some(())
    });
    wait_for_status(&operator.0, INNER, 0, &[]);

    cluster.stop(1);
    move_store(&cluster, "n1", "second");
    restore();
    cluster.start(1);
    acknowledge_lost_store(&operator, "broker-1");
}

#[test]
fn cloned_or_swapped_store_is_refused_but_a_renamed_one_joins() {
    let (mut cluster, operator) = two_used_brokers();
    cluster.stop(1);
    copy_store(&cluster, "n1", "copy");
    cluster.start(1);
    operator.settled(3);
    let clone = cluster.start_broker("copy", "");
    wait_for_log(&clone, "copy has a copy of the store that broker-1 is using");
    assert!(operator.settled(3)["brokers"]["copy"].is_null());
    drop(clone);

    (0..2).for_each(|node| cluster.stop(node));
    wait_for_log(&cluster.start_broker("n1", "brokerName=broker-0"), "broker-0 has the store of broker-1");
    let slave = "brokerName=broker-0\nbrokerRole=SLAVE\nbrokerId=1";
    wait_for_log(&cluster.start_broker("n1", slave), "this replica of broker-0 has the store of broker-1");

    cluster.start(0);
    let _renamed = cluster.start_broker("copy", "");
    wait_for_marks(&cluster, 0, 3);
    cluster.start(1);
    wait_for_log(cluster.node(1), "broker-1 has a copy of the store that copy is using");
    assert_eq!(operator.run("retire broker-1 --yes --json").json()["renamedTo"], "copy");
    wait_for_status(&operator.0, INNER, 0, &[]);
    assert!(!operator.run("topic list").stdout.contains("broker-1"));
}

#[test]
fn store_that_started_under_the_wrong_name_hides_no_later_loss() {
    let (mut cluster, operator) = two_used_brokers();
    let unused = cluster.start_broker("unused", "");
    wait_for("the mark of the third store", TIMEOUT, || marks(&cluster, 0)?["brokers"].get(2).map(drop));
    drop(unused);
    (0..2).for_each(|node| cluster.stop(node));
    for name in ["broker-1", "unused"] {
        let refused = cluster.start_broker("n0", &format!("brokerName={name}"));
        wait_for_log(&refused, &format!("{name} has the store of broker-0"));
        assert!(refused.stop().success());
    }
    cluster.start(0);
    operator.settled(2);
    assert!(!operator.try_run("admin topicRoute -t broker-1").stdout.contains("broker-0"));
    operator.run("retire broker-1 --yes");
    let problems = wait_for_status(&operator.0, INNER, 3, &["broker-missing", "messages-lost"])["problems"].take();
    assert_eq!(problems[1]["cause"], "retired");
}

#[test]
fn owner_on_the_store_of_another_cluster_is_reported_and_undoes_no_lockout() {
    let (mut other, other_operator) = two_brokers();
    other_operator.run("user create eve --password secret");
    other.stop(0);
    let (mut cluster, operator) = two_used_brokers();
    cluster.stop(0);
    move_store(&cluster, "n0", "own");
    fs::rename(other.store(0), cluster.store(0)).expect("move the store");
    cluster.start(0);
    wait_for("the report", TIMEOUT, || {
        let problems = operator.try_run("status --json").json()["problems"].take();
        let problems = problems.as_array()?;
        let names_join = |problem: &Value| problem["remedy"].to_string().contains("catalog join broker-0");
        (problems.iter().any(|problem| problem["kind"] == "foreign-store") && problems.iter().all(names_join))
            .then_some(())
    });
    assert!(operator.run("catalog join broker-0 --dry-run").stdout.contains("reported as lost"));
    assert!(operator.try_run("user create bob --password secret").stderr.contains("store of another cluster"));
    operator.run("user delete app --yes");

    cluster.stop(0);
    move_store(&cluster, "n0", "foreign");
    move_store(&cluster, "own", "n0");
    cluster.start(0);
    operator.settled(3);
    wait_for_status(&operator.0, INNER, 0, &[]);
    for address in [&operator.0, &cluster.node(0).broker, &cluster.node(1).broker] {
        assert!(!signs_in(address, "app", "first"), "{address}");
    }
}

#[test]
fn cluster_wide_admin_commands_reach_a_broker_that_is_down() {
    let (mut cluster, operator) = two_brokers();
    for line in ["topic create old", "topic create grown --queues 1", "topic create closed", "group create old"] {
        operator.run(line);
    }
    operator.settled(3);
    cluster.stop(1);
    for line in [
        "deleteTopic -t old --yes",
        "updateTopic -t grown -r 3 -w 3",
        "updateTopicPerm -t closed -p 4",
        "deleteSubGroup -g old -r true --yes",
        "updateSubGroup -g new -r 77",
    ] {
        let outcome = operator.run(&format!("admin {line} -c DefaultCluster"));
        assert!(outcome.stderr.contains("broker-1 is unavailable, and gets the change"), "{line}: {outcome:?}");
    }
    let kept_offsets = operator.run("admin deleteSubGroup -g other --yes -c DefaultCluster");
    assert!(kept_offsets.stderr.contains("repeat the command"), "{kept_offsets:?}");
    cluster.start(1);
    operator.settled(3);
    assert_eq!(wait_for_status(&operator.0, INNER, 0, &[])["differences"], serde_json::json!([]));
    for kind in ["topic", "group"] {
        assert!(operator.try_run(&format!("{kind} describe old")).stderr.contains("not found"), "{kind}");
    }
    assert_eq!(operator.run("group describe new --json").json()["settings"][1]["retryMaxTimes"], 77);
}

#[test]
fn missing_file_of_users_deletes_no_user() {
    let (mut cluster, operator) = two_brokers();
    operator.settled(3);
    cluster.stop(0);
    fs::remove_file(cluster.store(0).join("config/users.json")).expect("remove the file");
    cluster.start(0);
    operator.settled(3);
    wait_for_status(&operator.0, INNER, 0, &[]);
    assert!(signs_in(&cluster.node(0).broker, "app", "first"));
}

#[test]
fn write_only_broker_is_a_problem() {
    let (cluster, operator) = two_brokers();
    operator.run(&format!("admin updateBrokerConfig -b {} -k brokerPermission -v 2", cluster.node(1).broker));
    follow_remedy(&operator, &["write-only"]);
}

#[test]
fn raft_group_has_lost_its_store_only_if_all_nodes_have() {
    let mut group = Cluster::builder().raft(3).settings("createCatalog=true\n").start();
    let operator = Operator(group.namesrv.namesrv.clone(), INNER);
    operator.settled(4);
    operator.run("produce orders 1 2 3 4");
    let leader = group.leader();
    wait_for_marks(&group, leader, 1);
    for nodes in [leader..leader + 1, 0..3] {
        wait_for_status(&operator.0, INNER, 0, &[]);
        for node in nodes.clone() {
            group.kill(node);
            fs::remove_dir_all(group.store(node)).expect("remove the store");
        }
        nodes.for_each(|node| group.start(node));
        operator.settled(4);
    }
    acknowledge_lost_store(&operator, "g");
}

#[test]
fn status_names_the_raft_node_whose_messages_a_stale_majority_lacks() {
    let mut group = Cluster::raft(3);
    let namesrv = group.namesrv.namesrv.clone();
    let intact = group.leader();
    let stale = [(intact + 1) % 3, (intact + 2) % 3];
    run_ok(&namesrv, "produce orders old");
    for node in stale {
        wait_for_status(&namesrv, "", 0, &[]);
        group.stop(node);
        copy_store(&group, &format!("n{node}"), &format!("copy{node}"));
        group.start(node);
    }
    wait_for_status(&namesrv, "", 0, &[]);
    run_ok(&namesrv, "produce orders lost");
    for node in stale {
        group.kill(node);
        fs::remove_dir_all(group.store(node)).expect("remove the store");
        move_store(&group, &format!("copy{node}"), &format!("n{node}"));
    }
    group.stop(intact);
    for node in stale {
        group.start(node);
    }
    wait_for("a send", TIMEOUT, || (run(&namesrv, "produce orders 1 2 3 4").code == 0).then_some(()));
    group.start(intact);
    wait_for("the report", TIMEOUT, || {
        let status = run(&namesrv, "status").stdout;
        (status.contains("the leader lacks messages") && !status.contains("removeMember")).then_some(())
    });
}

#[test]
fn status_names_a_node_that_returns_after_its_removal() {
    let mut group = Cluster::raft(3);
    let namesrv = group.namesrv.namesrv.clone();
    let leader = group.leader();
    let removed = (leader + 1) % 3;
    wait_for_status(&namesrv, "", 0, &[]);
    group.stop(removed);
    run_ok(&namesrv, &format!("admin removeMember -b {} -m n{removed} --yes", group.node(leader).broker));
    group.start(removed);
    wait_for("the report", TIMEOUT, || run(&namesrv, "status --json").stdout.contains("not-a-member").then_some(()));
    group.stop(removed);
    wait_for_status(&namesrv, "", 3, &["too-few-members"]);
}

#[test]
fn retiring_a_lost_broker_keeps_the_topics_that_only_it_had() {
    let (mut cluster, operator) = two_brokers();
    operator.run("topic create inbox --type LITE --lite-expiration 7d --broker broker-1");
    operator.run("topic create audit --type FIFO --retention forever --broker broker-1");
    operator.run("topic create moved");
    operator.run("topic update moved --perm r --broker broker-0");
    operator.run("group create auditors --retry-max-times 77 --broker broker-1");
    operator.run("produce inbox first --lite alice");
    assert!(operator.run("retire broker-1 --dry-run").stderr.contains("the command fails"));
    operator.settled(3);
    cluster.kill(1);
    operator.settled(2);
    let expected = ["audit", "inbox", "moved"].map(|topic| serde_json::json!({ "topic": topic, "broker": "broker-0" }));
    for flag in ["--dry-run", "--yes"] {
        assert_eq!(
            operator.run(&format!("retire broker-1 --json {flag}")).json()["newPlacements"],
            serde_json::json!(expected)
        );
    }
    for (line, text) in [
        ("topic describe audit", "message.type=FIFO"),
        ("topic describe audit", "reserve.time="),
        ("topic describe inbox", "lite.topic.expiration=10080"),
        ("group describe auditors", "77"),
        ("produce inbox second --lite alice", "broker-0"),
        ("produce moved x", "broker-0"),
    ] {
        let outcome = operator.run(line);
        assert!(outcome.stdout.contains(text), "{outcome:?}");
    }
}

#[test]
fn printed_remedy_completes_a_change_of_a_user_that_reached_one_broker() {
    let (cluster, operator) = two_brokers();
    let first = &cluster.node(0).broker;
    let second = &cluster.node(1).broker;
    let accepted = || [&operator.0, first, second].map(|address| signs_in(address, "app", "second"));
    operator.run(&format!("admin updateUser -u app -p second -b {first}"));
    follow_remedy(&operator, &["users-differ"]);
    assert_eq!(accepted(), [true; 3]);

    operator.run(&format!("admin deleteUser -u app --yes -b {first}"));
    operator.settled(3);
    let new = cluster.start_broker("new", "");
    operator.settled(4);
    assert_eq!((accepted(), signs_in(&new.broker, "app", "second")), ([true, false, true], false));
    assert_eq!(operator.try_run("catalog unify user app --from new").code, 1);
    follow_remedy(&operator, &["users-missing"; 2]);
    assert_eq!(accepted(), [false; 3]);
}

#[test]
fn moving_keys_warns_of_apache_producers_and_status_reports_their_pause() {
    let cluster = Cluster::builder().combined().start();
    let namesrv = &cluster.namesrv.namesrv;
    let mut java = cluster.namesrv.connect();
    run_ok(namesrv, "topic create orders --type FIFO --queues 1");
    let warns =
        |flag| run_ok(namesrv, &format!("topic update orders --queues 2 --keep-order {flag}")).stderr.contains("45 s");
    assert!(!warns("--dry-run"));
    let heartbeat = br#"{"clientID":"shop","producerDataSet":[{"groupName":"shop"}]}"#;
    java.call(HEART_BEAT, &[], heartbeat).expect("a response");
    assert!(warns("--dry-run") && warns("--yes"));
    wait_for_status(namesrv, "", 0, &[]);
    assert!(java.send("orders", 0, "", b"x").expect("a response").is_err());
    wait_for_status(namesrv, "", 3, &["keys-paused"]);
}

#[test]
fn commands_name_a_broker_that_is_down_in_text_and_in_json() {
    let mut cluster = Cluster::builder().without_catalog().masters(2).start();
    let operator = Operator(cluster.namesrv.namesrv.clone(), INNER);
    wait_for_status(&operator.0, "--expect broker-0,broker-1", 0, &[]);
    operator.run("topic create orders");
    cluster.stop(1);
    assert_eq!(operator.run("topic create partial --queues 2").stdout, "topic partial has 2 queues on broker-0\n");
    let refused = operator.try_run("topic update orders --retention 12h --json");
    assert!(
        refused.code == 1 && refused.json()["complete"] == false && refused.json()["errors"][0]["server"] == "broker-1"
    );
}

#[test]
fn printed_remedy_gives_a_topic_one_type() {
    let (_cluster, operator) = two_brokers();
    operator.run("topic create orders --type FIFO --broker broker-0");
    operator.run("topic create orders --type NORMAL --broker broker-1");
    follow_remedy(&operator, &["topics-differ"]);
}
