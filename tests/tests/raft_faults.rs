//! Tests a Raft group of real processes with large messages, a lost log, another group's store and a restart of all nodes.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use skylark_tests::{Cluster, Connection, binary, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);
/// The request code of `LOCK_BATCH_MQ`.
const LOCK: i32 = 41;

/// Waits until node `id` serves `count` messages in queue 0 of topic `T`.
fn wait_for_messages(group: &Cluster, id: usize, count: i64) {
    let mut conn = group.node(id).connect();
    wait_for("the node to have all messages", TIMEOUT, || {
        conn.topics()["topicConfigTable"].get("T")?;
        (conn.max_offset("T", 0) == count).then_some(())
    });
}

#[test]
fn concurrent_large_messages_replicate_and_a_stopped_follower_catches_up() {
    // The test checks progress, not speed, so the timeouts allow for a busy host.
    let mut group = Cluster::builder().raft(3).settings("syncFlushTimeout=25000\nraftElectionTimeoutMs=3000\n").start();
    let leader = group.leader();
    group.node(leader).connect().create_topic("T", 1);
    let stopped = (leader + 1) % 3;
    group.stop(stopped);
    let body = vec![7; 4_000_000];
    std::thread::scope(|scope| {
        for mut conn in (0..8).map(|_| group.node(leader).connect()) {
            // The first requests of one address share 18 MiB (SEC-7), so make each connection's first request small.
            conn.topics();
            let body = &body;
            scope.spawn(move || {
                for _ in 0..3 {
                    conn.send("T", 0, "", body).expect("response").expect("send succeeds");
                }
            });
        }
    });
    group.start(stopped);
    wait_for_messages(&group, stopped, 24);
}

#[test]
fn node_that_lost_its_log_does_not_elect_a_leader_without_the_acknowledged_messages() {
    // This test covers guarantee DEL-6.
    let mut group = Cluster::raft(3);
    let leader = group.leader();
    let lagging = (leader + 1) % 3;
    let damaged = (leader + 2) % 3;
    let mut conn = group.node(leader).connect();
    conn.create_topic("T", 1);
    wait_for_messages(&group, lagging, 0);
    group.kill(lagging);
    for _ in 0..30 {
        conn.send("T", 0, "", b"acknowledged").expect("response").expect("send succeeds");
    }
    // Each send was a separate Raft entry. Wait until the node has recorded that at least 30 entries are committed.
    let dir = group.store(damaged);
    wait_for("the commit index to be recorded", TIMEOUT, || {
        let meta: Value = serde_json::from_slice(&fs::read(dir.join("config/replica.json")).ok()?).ok()?;
        (meta["needsIndex"].as_u64()? >= 30).then_some(())
    });
    group.kill(leader);
    group.kill(damaged);
    fs::remove_dir_all(dir.join("commitlog")).expect("delete the log");

    group.start(lagging);
    group.start(damaged);
    // The missing leader is reported after 5 s, which is several election timeouts.
    wait_for("the old leader to be reported", TIMEOUT, || {
        group.node(damaged).stderr().contains("a Raft peer is unreachable").then_some(())
    });
    assert!(group.node(damaged).stderr().contains("the local log lacks Raft entries"));
    group.start(leader);
    (0..3).for_each(|id| wait_for_messages(&group, id, 30));
}

#[test]
fn node_that_lost_its_log_just_after_a_commit_waits_for_the_node_that_has_it() {
    // This test covers guarantee DEL-6.
    let mut group = Cluster::raft(3);
    let leader = group.leader();
    let lagging = (leader + 1) % 3;
    let damaged = (leader + 2) % 3;
    let mut conn = group.node(leader).connect();
    conn.create_topic("T", 1);
    let mut send = || conn.send("T", 0, "", b"acknowledged").expect("response").expect("send succeeds");
    for _ in 0..5 {
        send();
    }
    wait_for_messages(&group, lagging, 5);
    // The node records its commit index once a second, so the record will not include the next messages.
    let dir = group.store(damaged);
    wait_for("the commit index to be recorded", TIMEOUT, || {
        let meta: Value = serde_json::from_slice(&fs::read(dir.join("config/replica.json")).ok()?).ok()?;
        (meta["needsIndex"].as_u64()? >= 5).then_some(())
    });
    group.kill(lagging);
    for _ in 0..30 {
        send();
    }
    group.kill(damaged);
    group.kill(leader);
    fs::remove_dir_all(dir.join("commitlog")).expect("delete the log");

    group.start(lagging);
    group.start(damaged);
    // The missing leader is reported after 5 s, which is several election timeouts.
    wait_for("the old leader to be reported", TIMEOUT, || {
        group.node(damaged).stderr().contains("a Raft peer is unreachable").then_some(())
    });
    group.start(leader);
    assert_eq!(group.node(group.leader()).connect().max_offset("T", 0), 35, "the leader has every message");
    (0..3).for_each(|id| wait_for_messages(&group, id, 35));
}

#[test]
fn follower_that_lost_its_log_catches_up_in_an_idle_group() {
    let mut group = Cluster::raft(3);
    let leader = group.leader();
    let mut conn = group.node(leader).connect();
    conn.create_topic("T", 1);
    conn.send("T", 0, "", b"acknowledged").expect("response").expect("send succeeds");
    let follower = (leader + 1) % 3;
    wait_for_messages(&group, follower, 1);
    group.kill(follower);
    fs::remove_dir_all(group.dir.join(&format!("n{follower}/commitlog"))).expect("delete the log");
    group.start(follower);
    wait_for_messages(&group, follower, 1);
}

/// Requests the lock on queue 0 of topic `T` for `client`, and returns whether it was granted.
fn lock(conn: &mut Connection, client: &str) -> bool {
    let queues = [json!({ "topic": "T", "brokerName": "g", "queueId": 0 })];
    let body = json!({ "consumerGroup": "G", "clientId": client, "mqSet": queues }).to_string();
    let response = conn.call(LOCK, &[], body.as_bytes()).expect("response");
    let granted: Value = serde_json::from_slice(&response.body).expect("a lock response");
    granted["lockOKMQSet"].as_array().is_some_and(|queues| !queues.is_empty())
}

#[test]
fn restarted_group_does_not_give_a_locked_queue_to_another_consumer() {
    // This test covers guarantee ORD-4.
    let mut group = Cluster::raft(3);
    let mut conn = group.node(group.leader()).connect();
    conn.create_topic("T", 1);
    assert!(lock(&mut conn, "one"));
    group.wait_for_replication();
    (0..3).for_each(|id| group.stop(id));
    group.start_all();
    assert!(!lock(&mut group.node(group.leader()).connect(), "two"));
}

#[test]
fn store_of_another_group_is_refused() {
    let mut group = Cluster::raft(1);
    group.leader();
    group.stop(0);
    let file = group.dir.join("n0.conf");
    let config = fs::read_to_string(&file).expect("the config file");
    fs::write(&file, config.replace("dLegerGroup=g", "dLegerGroup=other")).expect("write the config file");
    // With `--attached`, a broker that wrongly starts stops again when its standard input closes.
    let mut command = Command::new(binary());
    command
        .args(["broker", "--attached", "--listen", "127.0.0.1:0", "--config"])
        .arg(&file)
        .arg("--dir")
        .arg(group.store(0));
    let output = command.stdin(Stdio::piped()).output().expect("run skylark");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && stderr.contains("belongs to Raft group g, but dLegerGroup is other"),
        "{stderr}"
    );
    group.start(0);
    group.leader();
}
