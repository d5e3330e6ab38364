//! Tests that every cluster gets a catalog, that each fact has one value, and that the catalog decides who serves (CAT-7 to
//! CAT-9).

use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use skylark_tests::{Cluster, Server, binary, wait_for, without_catalog};

use crate::catalog::{INNER, Operator, signs_in};
use crate::cli_status::wait_for_status;
use crate::front_door::USERS;

const TIMEOUT: Duration = Duration::from_mins(1);

fn operator(cluster: &Cluster) -> Operator {
    Operator(cluster.namesrv.namesrv.clone(), "")
}

/// Waits until a setting has `value` on `count` brokers, and no other value.
pub fn await_setting(operator: &Operator, key: &str, value: &str, count: usize) {
    wait_for(&format!("{key}={value}"), TIMEOUT, || {
        let described = operator.run(&format!("config describe {key} --json")).json();
        let values: Vec<&Value> = described["settings"].as_array()?.iter().map(|it| &it["value"]).collect();
        (values == vec![value; count]).then_some(())
    });
}

fn await_retention(operator: &Operator, topic: &str, hours: i64, count: usize) {
    wait_for(&format!("a retention of {hours} hours"), TIMEOUT, || {
        let described = operator.run(&format!("topic describe {topic} --json")).json();
        let values: Vec<_> =
            described["brokers"].as_array()?.iter().map(|it| it["storage"]["retentionMs"].as_i64()).collect();
        (values == vec![Some(hours * 3_600_000); count]).then_some(())
    });
}

fn await_log(server: &Server, text: &str) {
    wait_for(text, TIMEOUT, || server.stderr().contains(text).then_some(()));
}

fn store(arguments: &[&str]) {
    let output = Command::new(binary()).arg("store").args(arguments).output().expect("run skylark");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn safest_settings_prevail_at_adoption_and_then_only_a_command_changes_them() {
    let cluster = Cluster::builder().start();
    let operator = operator(&cluster);
    let settings = [("a", "fileReservedTime=24"), ("b", "fileReservedTime=720\nflushDiskType=ASYNC_FLUSH")];
    for (name, settings) in settings {
        let broker = cluster.start_broker(name, &(without_catalog(&operator.0) + settings));
        broker.connect().create_topic("orders", 1);
        assert!(broker.stop().success());
    }
    let [_a, b] = settings.map(|(name, settings)| cluster.start_broker(name, settings));
    operator.own("a");
    operator.settled(3);
    await_setting(&operator, "fileReservedTime", "720", 2);
    await_setting(&operator, "flushDiskType", "SYNC_FLUSH", 2);

    assert!(operator.try_run("config set fileReservedTime=1 fileReservedTime=2").stderr.contains("given twice"));
    for (mistake, hint) in
        [("fileReservedtime=1", "did you mean fileReservedTime"), ("fileReservedTime=30d", "set it to")]
    {
        let refused = operator.try_run(&format!("config set {mistake}"));
        assert!(refused.code == 2 && refused.stderr.contains(hint), "{refused:?}");
    }
    assert!(!operator.run("config set fileReservedTime=800").stderr.contains("shorter"));
    assert!(operator.run("config set fileReservedTime=100 flushDiskType=ASYNC_FLUSH").stderr.contains("shorter"));
    assert!(b.stop().success());
    let b = cluster.start_broker("b", "fileReservedTime=1");
    let c = cluster.start_broker("c", "fileReservedTime=2000\nflushDiskType=SYNC_FLUSH");
    operator.settled(4);
    await_setting(&operator, "fileReservedTime", "100", 3);
    await_setting(&operator, "flushDiskType", "ASYNC_FLUSH", 3);
    let status = wait_for_status(&operator.0, "", 0, &[]).to_string();
    assert!(status.contains(&format!("{} is configured with fileReservedTime=1,", b.broker)), "{status}");
    // A default counts only where the configuration states it.
    let names_flush =
        |at: &Server| status.contains(&format!("{} is configured with flushDiskType=SYNC_FLUSH", at.broker));
    assert!(names_flush(&c) && !names_flush(&b), "{status}");

    // Apache's tools address one broker.
    operator.run(&format!("admin updateBrokerConfig -b {} -k fileReservedTime -v 200", b.broker));
    await_setting(&operator, "fileReservedTime", "200", 3);
}

#[test]
fn configuration_of_a_sole_node_speaks_for_its_cluster() {
    let cluster = Cluster::builder().start();
    let operator = operator(&cluster);
    for (settings, value) in [("fileReservedTime=72", "72"), ("", "default"), ("fileReservedTime=5", "5")] {
        let broker = cluster.start_broker("a", settings);
        operator.settled(2);
        await_setting(&operator, "fileReservedTime", value, 1);
        let runtime = operator.run(&format!("admin brokerStatus -b {}", broker.broker)).stdout;
        assert_eq!(runtime.contains("retentionGraceUntil"), value == "5", "{runtime}");
        assert!(broker.stop().success());
    }
}

#[test]
fn topic_has_one_retention_whichever_way_a_broker_got_it() {
    let cluster = Cluster::builder().masters(2).start();
    let operator = operator(&cluster);
    operator.settled(3);
    operator.run("topic create audit --queues 1 --retention 30d --broker broker-0");
    let second = &cluster.node(1).broker;
    operator.run(&format!("admin updateTopic -b {second} -t audit -r 1 -w 1"));
    await_retention(&operator, "audit", 720, 2);
    operator.settled(3);
    operator.run(&format!("admin updateTopic -b {second} -t audit -a +reserve.time=100"));
    await_retention(&operator, "audit", 100, 2);
}

#[test]
fn broker_that_missed_the_adoption_joins_without_widening_rights() {
    let mut cluster = Cluster::builder().shared_settings(USERS).start();
    let operator = Operator(cluster.namesrv.namesrv.clone(), INNER);
    let late = cluster.start_broker("late", &without_catalog(&operator.0));
    wait_for_status(&operator.0, &format!("--expect late {INNER}"), 0, &[]);
    operator.run("topic create audit --queues 1 --retention 30d");
    operator.run(&format!("admin createUser -u old -p old-secret -b {}", late.broker));
    assert!(late.stop().success());
    cluster.kill_and_restart_namesrv();

    let first = cluster.start_broker("first", "");
    operator.settled(2);
    operator.run("user create new --password new-secret");
    operator.run("topic create audit --queues 1 --retention 2d");
    let late = cluster.start_broker("late", "");
    operator.settled(3);
    await_retention(&operator, "audit", 720, 2);
    let accepted = |user: &str| [&first, &late].map(|at| signs_in(&at.broker, user, &format!("{user}-secret")));
    assert_eq!((accepted("old"), accepted("new")), ([false, true], [true, false]));
}

#[test]
fn catalog_of_an_empty_store_gives_way_to_the_original() {
    let mut cluster = Cluster::builder().masters(2).start();
    let operator = operator(&cluster);
    operator.own("broker-1");
    operator.run("group create billing");
    let original = operator.settled(3)["clusterId"].clone();
    cluster.stop(0);
    cluster.stop(1);
    cluster.kill_and_restart_namesrv();
    std::fs::remove_dir_all(cluster.store(0)).expect("remove the store");
    cluster.start(0);
    assert_ne!(operator.settled(2)["clusterId"], original);
    cluster.start(1);
    wait_for("the original catalog", TIMEOUT, || (operator.settled(3)["clusterId"] == original).then_some(()));
    operator.run("group describe billing --broker broker-0");
}

#[test]
fn retired_store_takes_no_route_and_an_empty_one_takes_its_name() {
    let mut cluster = Cluster::builder().masters(2).start();
    let operator = operator(&cluster);
    operator.own("broker-0");
    operator.run("topic create rooms --type LITE --broker broker-1");
    operator.settled(3);
    cluster.kill(1);
    operator.settled(2);
    operator.run("retire broker-1 --yes");
    operator.run("produce rooms new --lite ann");
    cluster.start(1);
    await_log(cluster.node(1), "broker-1 was retired");
    operator.settled(2);
    assert_eq!(operator.run("consume rooms --lite ann --from earliest --count 1 --json").json()["body"], "new");

    let _replacement = cluster.start_broker("replacement", "brokerName=broker-1");
    operator.settled(3);
}

#[test]
fn imported_backup_serves_only_after_an_explicit_takeover() {
    let mut cluster = Cluster::raft(3);
    let operator = operator(&cluster);
    operator.settled(4);
    operator.run("topic create orders --queues 1");
    operator.run("produce orders before");
    operator.settled(4);
    let leader = cluster.leader();
    cluster.stop(leader);
    let [source, archive, spare] = [cluster.store(leader), cluster.dir.join("backup"), cluster.dir.join("spare")]
        .map(|path| path.to_string_lossy().into_owned());
    store(&["export", "--dir", &source, &archive]);
    store(&["import", "--dir", &spare, &archive]);
    cluster.start(leader);
    operator.settled(4);

    let address = skylark_tests::reserve_address("127.0.0.1");
    let name = &cluster.name;
    let raft = format!(
        "brokerName={name}\nenableDLegerCommitLog=true\ndLegerGroup={name}\ndLegerPeers=n0-{address}\ndLegerSelfId=n0\n"
    );
    let drill = cluster.start_broker("spare", &raft);
    await_log(&drill, "this store is an imported backup");
    assert!(drill.stop().success());
    let copy = cluster.start_broker("spare", &format!("{raft}takeOver=true"));
    await_log(&copy, "one of the two is a restored copy");
    assert!(!operator.run("admin topicRoute -t orders").stdout.contains(&copy.broker));

    (0..3).for_each(|id| cluster.kill(id));
    wait_for("the takeover", TIMEOUT, || {
        operator.try_run("admin topicRoute -t orders").stdout.contains(&copy.broker).then_some(())
    });
}
