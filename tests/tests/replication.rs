//! Tests master-slave replication among Skylark and Apache RocketMQ 5.3.3 and 5.5.0 (ORD-3). A slave must have a
//! byte-for-byte copy of its master's log, and the master's metadata.

use crate::store_interop::{SMALL_SEGMENT, send_mixed};
use skylark_tests::{
    Cluster, Connection, Java, Manifest, Options, Server, TempDir, pull_code, read_segments, wait_for,
};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

const TIMEOUT: Duration = Duration::from_mins(1);

/// Waits until the commit logs in both directories are identical and not empty.
pub fn wait_until_equal(master: &TempDir, slave: &TempDir) {
    wait_for("the slave to replicate the master's log", TIMEOUT, || {
        let log = read_segments(&master.join("store"));
        (!log.is_empty() && log == read_segments(&slave.join("store"))).then_some(())
    });
}

/// Starts a slave of `broker-a` that registers with `namesrv`.
pub fn start_slave(tmp: &TempDir, namesrv: &str, segment: &str) -> Server {
    let store = tmp.join("store").display().to_string();
    let base_args = ["broker", "--namesrv", namesrv, "--listen", "127.0.0.1:0", "--dir", &store, "--name", "broker-a"];
    let role = ["--broker-role", "SLAVE", "--broker-id", "1", "--segment-size", segment];
    Server::start_node(tmp, &[&base_args[..], &role].concat())
}

/// Starts a master that registers with `namesrv` and accepts local slaves.
fn start_master(tmp: &TempDir, namesrv: &str, name: &str, role: &str) -> Server {
    let settings = format!("namesrvAddr={namesrv}\nbrokerName={name}\nbrokerRole={role}\nhaSlaves=127.0.0.1\n");
    Server::start_role(tmp, "broker", "store", &format!("{settings}mappedFileSizeCommitLog={SMALL_SEGMENT}"))
}

#[test]
fn java_slave_replicates_from_skylark_master() {
    run_java_slave(Java::Broker);
}

#[test]
fn latest_java_slave_replicates_from_skylark_master() {
    run_java_slave(Java::BrokerLatest);
}

fn run_java_slave(version: Java) {
    let ours = TempDir::new();
    let theirs = TempDir::new();
    let options = Options::default().with(&["--segment-size", SMALL_SEGMENT, "--ha-slaves", "127.0.0.1"]);
    let server = Server::start(&ours, &options);
    // Write half of the log, then restart the master. The master must then verify the checksums of that older data
    // before it replicates it.
    let first = send_mixed(&server, 10_000);
    assert!(server.stop().success());
    let server = Server::start(&ours, &options);
    let dir = theirs.join("store").display().to_string();
    let file = theirs.join("manifest").display().to_string();
    let arguments =
        ["--dir", &dir, "--manifest", &file, "--namesrv", &server.namesrv, "--id", "1", "--segment", SMALL_SEGMENT];
    let awaited = ["--topic", "store-sent", "--await", "done=1"];
    let mut java = version.prepare().start(theirs.path(), &[&arguments[..], &awaited].concat());
    java.wait_for_report("opened");
    let second = send_mixed(&server, 10_001);
    server.create_topic("done", 1);
    server.connect().send("done", 0, "", b"1").expect("response").expect("send succeeds");
    wait_until_equal(&ours, &theirs);
    java.wait_for_report("written");
    let (succeeded, reports) = java.finish();
    assert!(succeeded, "{reports:?}");
    let slave = Manifest::read(std::path::Path::new(&file));
    let offsets = second.offsets();
    let master = Manifest::query(&mut server.connect(), &offsets);
    master.assert_same(&slave, &["message", "queue", "offset"], "Java slave of a Skylark master");
    first.assert_in(&slave);
    second.assert_in(&slave);
}

#[test]
fn skylark_slave_replicates_from_java_master_and_outlives_it() {
    run_java_master(Java::Broker);
}

#[test]
fn skylark_slave_replicates_from_latest_java_master() {
    run_java_master(Java::BrokerLatest);
}

fn run_java_master(version: Java) {
    let theirs = TempDir::new();
    let ours = TempDir::new();
    let dir = theirs.join("store").display().to_string();
    let arguments = ["--dir", &dir, "--serve", "true", "--count", "20000", "--segment", SMALL_SEGMENT];
    let mut java = version.prepare().start(theirs.path(), &arguments);
    let (namesrv, master) = &java.wait_for_addresses();
    let mut slave = start_slave(&ours, namesrv, SMALL_SEGMENT);
    java.wait_for_report("put");
    wait_until_equal(&theirs, &ours);
    let mut conn = Connection::connect(&slave.broker).expect("connect to the slave").allow_missing_crc();
    // Metadata is synchronized every few seconds, and the first sync may predate the last topic.
    let mut master_conn = Connection::connect(master).expect("connect to the master").allow_missing_crc();
    let topics = master_conn.topics()["topicConfigTable"].as_object().expect("topics").clone();
    wait_for("the slave to have the topics", TIMEOUT, || {
        let slave_topics = &conn.topics()["topicConfigTable"];
        topics.keys().all(|topic| slave_topics.get(topic).is_some()).then_some(())
    });
    let reference = Manifest::default();
    let first = Manifest::query(&mut master_conn, &reference);
    let second = Manifest::query(&mut conn, &reference);
    assert!(first.count("message") >= 20_000, "{}", first.count("message"));
    first.assert_same(&second, &["message", "queue", "topic"], "Skylark slave of a Java master");
    java.kill();
    assert_eq!(Manifest::query(&mut conn, &reference), second, "after the master was killed");
    let refused = conn.send("store-plain", 0, "", b"no").expect("response").expect_err("a slave must refuse sends");
    assert_eq!(refused.code, 14, "{refused:?}");
    slave.assert_healthy();
    assert!(slave.stop().success());
}

/// A slave whose log has diverged quarantines the diverged segments and resumes replication.
#[test]
fn diverged_slave_resyncs_with_master() {
    let cluster = Cluster::builder().start();
    let ours = TempDir::new();
    let other = TempDir::new();
    let namesrv = &cluster.namesrv.namesrv;
    let master = |tmp, name| start_master(tmp, namesrv, name, "ASYNC_MASTER");
    let send_many = |server: &Server, topic: &str, count: usize| {
        let mut conn = server.connect();
        conn.create_topic(topic, 1);
        for n in 0..count {
            conn.send(topic, 0, "", &vec![n as u8 + 1; 10_000]).expect("response").expect("send succeeds");
        }
    };
    // Make the logs diverge: the slave replicates, then runs as a master for a while, as after a manual failover.
    let first = master(&ours, "broker-a");
    send_many(&first, "both", 250);
    assert!(first.stop().success());
    let first = master(&ours, "broker-a");
    let replica = start_slave(&other, namesrv, SMALL_SEGMENT);
    wait_until_equal(&ours, &other);
    assert!(replica.stop().success());
    let standalone = master(&other, "broker-b");
    send_many(&standalone, "other", 50);
    assert!(standalone.stop().success());
    send_many(&first, "mine", 150);

    let mut replica = start_slave(&other, namesrv, SMALL_SEGMENT);
    wait_until_equal(&ours, &other);
    let quarantined = read_segments(&other.join("store/parted-1"));
    assert!(!quarantined.is_empty(), "{}", replica.stderr());
    let mut conn = Connection::connect(&replica.broker).expect("connect to the slave");
    wait_for("the slave to serve the topic", TIMEOUT, || {
        let pulled = conn.pull("mine", 0, 0, 32, "*").ok()?;
        (pulled.code == pull_code::FOUND && pulled.max == 150).then_some(())
    });
    replica.assert_healthy();
    assert!(replica.stop().success());
    // The slave moved its diverged log to `parted-1`. That directory must be usable as a store.
    let quarantine = TempDir::new();
    std::fs::rename(other.join("store/parted-1"), quarantine.join("store")).expect("move the directory");
    let server = Server::start(&quarantine, &Options::default());
    assert_eq!(server.connect().max_offset("other", 0), 50);
}

#[test]
fn java_client_survives_raft_leader_failure() {
    // DEL-6: the client finds the new leader when it refreshes its routes, which this test makes it do every second.
    let mut group = Cluster::raft(3);
    let logs = TempDir::new();
    let leader = group.leader();
    let mut conn = group.node(leader).connect();
    conn.create_topic("lives-sync", 4);
    let workload_args =
        ["both", "--prefix", "lives", "--modes", "sync", "--group", "lives", "--count", "400", "--expect", "400"];
    let timing_args = ["--pace-ms", "10", "--patience-ms", "60000", "--idle-ms", "60000", "--poll-ms", "1000"];
    let arguments = [&workload_args[..], &timing_args, &["--namesrv", &group.namesrv.namesrv]].concat();
    let mut java = Java::Latest.prepare().start(logs.path(), &arguments);
    java.wait_for_report("ready");
    wait_for("some messages", TIMEOUT, || (conn.max_offset("lives-sync", 0) >= 20).then_some(()));
    group.kill(leader);
    // Duplicates are possible: unacknowledged sends are retried, and the latest consumer offsets may be lost.
    let (_, reports) = java.finish();
    let report =
        |kind: &str| reports.iter().find(|report| report["kind"] == kind).unwrap_or_else(|| panic!("{reports:?}"));
    assert_eq!((&report("sent")["acked"], &report("sent")["failed"]), (&400.into(), &0.into()), "{reports:?}");
    let received = report("received");
    assert_eq!((&received["distinct"], &received["damaged"]), (&400.into(), &0.into()), "{received}");
}

#[test]
fn promoted_slave_delivers_deferred_messages() {
    // This test covers guarantee DEL-9.
    let cluster = Cluster::builder().start();
    let ours = TempDir::new();
    let other = TempDir::new();
    let namesrv = &cluster.namesrv.namesrv;
    let master = |tmp: &TempDir, role| start_master(tmp, namesrv, "broker-a", role);
    let now = || SystemTime::UNIX_EPOCH.elapsed().expect("clock is after 1970").as_millis() as i64;
    let first = master(&ours, "SYNC_MASTER");
    let replica = start_slave(&other, namesrv, SMALL_SEGMENT);
    let mut conn = first.connect();
    conn.create_topic("waits", 1);
    let mut send = |properties: &str, body: &str| {
        conn.start_send_with("waits", 0, properties, body.as_bytes()).expect("write to the server");
        conn.read_response().expect("response").code
    };
    wait_for("the slave to be in sync", TIMEOUT, || (send("", "0") == 0).then_some(()));
    for n in 0..10 {
        let due = now() + 10_000;
        assert_eq!(
            send(&format!("UNIQ_KEY\u{1}L{n}\u{2}DELAY\u{1}3\u{2}"), &due.to_string()),
            0,
            "the send is replicated"
        );
        let timer = format!("UNIQ_KEY\u{1}T{n}\u{2}TIMER_DELIVER_MS\u{1}{due}\u{2}");
        assert_eq!(send(&timer, &due.to_string()), 0, "the send is replicated");
    }
    // Lose the master and its disk.
    first.kill();
    drop(ours);
    assert!(replica.stop().success());
    let next = master(&other, "ASYNC_MASTER");
    let mut conn = next.connect();
    wait_for("all deferred messages to be delivered", TIMEOUT, || {
        let mut counts = BTreeMap::new();
        for record in conn.pull_all("waits", 0, 0) {
            let due: i64 = String::from_utf8_lossy(&record.body).parse().expect("a time");
            assert!(record.stored >= due, "{} ms early", due - record.stored);
            *counts.entry(record.properties.get("UNIQ_KEY").cloned()).or_insert(0) += u32::from(due > 0);
        }
        (counts.values().filter(|count| **count == 1).count() == 20).then_some(())
    });
    assert!(next.stop().success());
}

#[test]
fn slave_repairs_corrupt_record_from_master() {
    // This test covers guarantee STO-3.
    let ours = TempDir::new();
    let other = TempDir::new();
    let options = Options::default().with(&["--segment-size", SMALL_SEGMENT, "--ha-slaves", "127.0.0.1"]);
    let server = Server::start(&ours, &options);
    server.create_topic("corrupt", 1);
    let replica = start_slave(&other, &server.namesrv, SMALL_SEGMENT);
    let bodies: Vec<String> = (0..50).map(|n| format!("message {n:02}")).collect();
    for body in &bodies {
        server.connect().send("corrupt", 0, "", body.as_bytes()).expect("response").expect("send succeeds");
    }
    wait_until_equal(&ours, &other);
    assert!(replica.stop().success());
    let segment = other.join("store/commitlog/00000000000000000000");
    let mut log = std::fs::read(&segment).expect("the log");
    let at = log.windows(10).position(|bytes| bytes == b"message 17").expect("message 17 is in the log");
    log[at] ^= 1;
    std::fs::write(&segment, log).expect("write the segment");

    let replica = start_slave(&other, &server.namesrv, SMALL_SEGMENT);
    let mut conn = Connection::connect(&replica.broker).expect("connect to the slave");
    wait_for("the slave to have the topic", TIMEOUT, || conn.topics()["topicConfigTable"].get("corrupt").map(drop));
    // The pull detects the corruption and waits for the repair.
    let pulled = conn.pull("corrupt", 0, 17, 1, "*").expect("response");
    assert_eq!(pulled.records.first().map(|record| &record.body[..]), Some(&b"message 17"[..]), "{pulled:?}");
    wait_until_equal(&ours, &other);
    wait_for("the slave to log the repair", TIMEOUT, || {
        replica.stderr().contains("repaired a corrupt range").then_some(())
    });
    let all = conn.pull_all("corrupt", 0, 0);
    assert!(bodies.iter().map(String::as_bytes).eq(all.iter().map(|record| &record.body[..])), "{all:?}");
}
