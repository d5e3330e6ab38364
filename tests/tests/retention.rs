//! Tests retention per topic with replicas and with older stores. tests/browser/retention.test.mjs tests more of a Raft group.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use skylark_tests::{Cluster, Connection, Record, Server, code, parse_records, wait_for};

use crate::catalog::Operator;

const TIMEOUT: Duration = Duration::from_mins(1);
const SMALL_LOG: &str = "maxLogBytes=4M\nmappedFileSizeCommitLog=1M\nmaxMessageSize=65536\n";
const RETENTION: &str = "+reserve.time=2147483647";
const VIEW_MESSAGE_BY_ID: i32 = 33;
const CONSUMER_SEND_MSG_BACK: i32 = 36;
const DELETE_TOPIC_IN_BROKER: i32 = 215;
const DELETE_EXPIRED_COMMITLOG: i32 = 329;

#[test]
fn slave_that_joins_late_serves_kept_messages_after_its_promotion() {
    let cluster = Cluster::builder().settings(SMALL_LOG).start_namesrv();
    let master = cluster.start_broker("master", "brokerName=a\nhaSlaves=127.0.0.1");
    let mut conn = master.connect();
    conn.create_topic_with("audit", 1, RETENTION);
    let mut expected = send_audit(&mut conn);
    replace_log(&mut conn);

    let slave = cluster.start_broker("slave", "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1");
    wait_for_slave(&master, &slave);
    expected.extend(send_audit(&mut conn));
    replace_log(&mut conn);
    wait_for_slave(&master, &slave);
    master.kill();
    assert!(slave.stop().success());

    let mut promoted = promote_slave(&cluster);
    let mut conn = promoted.connect();
    expected.extend(send_audit(&mut conn));
    replace_log(&mut conn);
    assert_eq!(conn.pull_all("audit", 0, 0), expected);
    assert_eq!(conn.query_by_key("audit", "audit-0"), expected[..1]);
    promoted.assert_healthy();
}

#[test]
fn promotion_of_a_stale_slave_reports_itself_as_the_cause_of_the_loss() {
    let cluster = Cluster::builder().settings(SMALL_LOG).start_namesrv();
    let master = cluster.start_broker("master", "brokerName=a\nhaSlaves=127.0.0.1");
    let slave = cluster.start_broker("slave", "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1");
    let mut conn = master.connect();
    conn.create_topic("audit", 1);
    replace_log(&mut conn);
    Operator(cluster.namesrv.namesrv.clone(), "--cluster DefaultCluster").settled(3);
    wait_for_slave(&master, &slave);
    assert!(slave.stop().success());
    send_audit(&mut conn);
    assert!(master.stop().success());

    let promoted = promote_slave(&cluster);
    let cause = "because this slave was promoted";
    wait_for("the report", TIMEOUT, || promoted.stderr().contains(cause).then_some(()));
    assert!(!promoted.stderr().contains("different store"));
}

/// Starts the store "slave" as the master. Its master could have acknowledged sends alone, so that needs a confirmation.
fn promote_slave(cluster: &Cluster) -> Server {
    let mut unconfirmed = std::process::Command::new(skylark_tests::binary());
    unconfirmed
        .args(["broker", "--name=a", "--listen=127.0.0.1:0", "--attached", "--dir"])
        .arg(cluster.dir.join("slave"));
    unconfirmed.args(["--namesrv", &cluster.namesrv.namesrv]).stdin(std::process::Stdio::piped());
    let refusal = String::from_utf8(unconfirmed.output().expect("run the broker").stderr).expect("text");
    let (_, end) = refusal.split_once("pass --promote-at ").unwrap_or_else(|| panic!("not refused: {refusal}"));
    cluster.start_broker("slave", &format!("brokerName=a\npromoteAt={end}"))
}

#[test]
fn corrupt_kept_file_is_repaired_on_the_leader_and_on_a_follower_that_copies_it() {
    // This test covers guarantee STO-3.
    let mut cluster = Cluster::builder().raft(3).settings(SMALL_LOG).start();
    let leader = cluster.leader();
    let mut conn = cluster.node(leader).connect();
    conn.create_topic_with("audit", 1, RETENTION);
    let expected = send_audit(&mut conn);
    replace_log(&mut conn);
    let (path, intact) = kept_file(&cluster.store(leader));
    let paths = [0, 1, 2].map(|id| cluster.store(id).join("kept").join(path.file_name().expect("a name")));
    let wait_for_intact_copies = || {
        let is_intact = |path| fs::read(path).is_ok_and(|bytes| bytes == intact);
        wait_for("an intact copy on each node", TIMEOUT, || paths.iter().all(is_intact).then_some(()));
    };
    wait_for_intact_copies();

    // No consumer reads the file, so only the transfer can find the corruption.
    flip_last_bit(&path);
    let follower = (leader + 1) % 3;
    cluster.stop(follower);
    fs::remove_dir_all(cluster.store(follower)).expect("remove the store");
    cluster.start(follower);
    wait_for_intact_copies();

    let leader = cluster.leader();
    flip_last_bit(&paths[leader]);
    assert_eq!(cluster.node(leader).connect().pull_all("audit", 0, 0), expected);
    wait_for_intact_copies();
}

#[test]
fn slave_repairs_a_corrupt_kept_file_from_its_master_or_skips_the_message() {
    // This test covers guarantee STO-3.
    let cluster = Cluster::builder().settings(SMALL_LOG).start_namesrv();
    let master = cluster.start_broker("master", "brokerName=a\nhaSlaves=127.0.0.1");
    let mut conn = master.connect();
    conn.create_topic_with("audit", 1, RETENTION);
    let expected = send_audit(&mut conn);
    replace_log(&mut conn);
    let start_slave = || cluster.start_broker("slave", "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1");
    let slave = start_slave();
    wait_for_slave(&master, &slave);
    assert!(slave.stop().success());

    let (path, intact) = kept_file(&cluster.dir.join("slave"));
    flip_last_bit(&path);
    let slave = start_slave();
    assert_eq!(slave.connect().pull_all("audit", 0, 0), expected);
    assert_eq!(fs::read(&path).expect("read the file"), intact);
    assert!(slave.stop().success());

    flip_last_bit(&path);
    flip_last_bit(&kept_file(&cluster.dir.join("master")).0);
    let slave = start_slave();
    let pull = |offset| slave.connect().pull("audit", 0, offset, 32, "*").expect("a response");
    assert_eq!((pull(9).records.len(), pull(9).next, pull(0).records.len()), (0, 10, 9));
}

#[test]
fn deleted_message_leaves_a_quiet_store_and_its_replica() {
    // This test covers guarantee DUR-14.
    let cluster = Cluster::builder().settings("fileReservedTime=0\ncleanResourceInterval=100\n").start_namesrv();
    let start_master = || cluster.start_broker("master", "brokerName=a\nhaSlaves=127.0.0.1");
    let master = start_master();
    let mut conn = master.connect();
    // Only a restart makes the broker take the age of a segment from a transferred message.
    conn.start_send_with("clicks", 0, "__TIMES\u{1}1000,1000\u{2}", b"old").expect("send");
    assert_eq!(conn.read_response().expect("a response").code, 0);
    conn.send("secrets", 0, "", b"top secret").expect("a response").expect("stored");
    conn.call_ok(DELETE_TOPIC_IN_BROKER, &[("topic", "secrets")]);
    conn.create_topic_with("audit", 1, RETENTION);
    let expected = send_audit(&mut conn);
    assert!(master.stop().success());

    let master = start_master();
    let slave = cluster.start_broker("slave", "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1");
    wait_for_slave(&master, &slave);
    for (server, name) in [(&master, "master"), (&slave, "slave")] {
        let mut conn = server.connect();
        let log = cluster.dir.join(name).join("commitlog");
        wait_for("the deletion of the first segment", TIMEOUT, || {
            conn.call_ok(DELETE_EXPIRED_COMMITLOG, &[]);
            (!log.join("00000000000000000000").exists()).then_some(())
        });
        assert_eq!(conn.pull_all("audit", 0, 0), expected);
        let files = fs::read_dir(log).expect("list the segments").flatten();
        let blocks: u64 = files.map(|file| file.metadata().expect("a file").blocks()).sum();
        assert!(blocks * 512 <= 32 << 20, "the {name} has allocated {blocks} blocks");
    }
    master.kill();
    let mut conn = slave.connect();
    let master = start_master();
    assert_eq!((conn.pull_all("audit", 0, 0), master.connect().pull_all("audit", 0, 0)), (expected.clone(), expected));
}

#[test]
fn format_version_rises_only_with_the_first_part() {
    let mut cluster = Cluster::builder().masters(1).settings(SMALL_LOG).start();
    let mut conn = cluster.node(0).connect();
    conn.create_topic_with("audit", 1, RETENTION);
    replace_log(&mut conn);
    let expected = send_audit(&mut conn);
    cluster.stop(0);
    assert_eq!(format_and_parts(&cluster.store(0)), (2, false));

    cluster.start(0);
    replace_log(&mut cluster.node(0).connect());
    let is_logged = || cluster.node(0).stderr().contains("raised the store's format version").then_some(());
    wait_for("the log line", TIMEOUT, is_logged);
    cluster.kill(0);
    assert_eq!(format_and_parts(&cluster.store(0)), (7, true));
    cluster.start(0);
    assert_eq!(cluster.node(0).connect().pull_all("audit", 0, 0), expected);
}

#[test]
fn kept_message_is_found_by_position_with_an_empty_cache() {
    let mut cluster = Cluster::builder().masters(1).settings(SMALL_LOG).start();
    let mut conn = cluster.node(0).connect();
    conn.create_topic_with("audit", 1, RETENTION);
    let expected = send_audit(&mut conn);
    replace_log(&mut conn);
    let position = expected[0].position.to_string();
    let mut call_after_restart = |code| {
        cluster.kill(0);
        cluster.start(0);
        cluster.node(0).connect().call_ok(code, &[("offset", &position), ("group", "G"), ("delayLevel", "-1")])
    };
    assert_eq!(parse_records(&call_after_restart(VIEW_MESSAGE_BY_ID).body, false), expected[..1]);
    call_after_restart(CONSUMER_SEND_MSG_BACK);
}

#[test]
fn old_store_keeps_its_messages_after_it_gets_a_retention() {
    let cluster = Cluster::builder().settings(SMALL_LOG).start_namesrv();
    crate::stores::unpack("two-brokers-a8bb29c.tgz", &cluster.dir);
    let start = || cluster.start_broker("a", "brokerName=broker-a");
    let orders = |conn: &mut Connection| (0..8).map(|queue| conn.pull_all("orders", queue, 0)).collect::<Vec<_>>();
    let server = start();
    let mut conn = server.connect();
    let expected = orders(&mut conn);
    assert!(expected.iter().any(|records| !records.is_empty()));
    conn.create_topic_with("orders", 8, RETENTION);
    // The group's hold would keep the messages too.
    for (queue, records) in (0..).zip(&expected) {
        conn.commit("billing", "orders", queue, records.len() as i64);
    }
    replace_log(&mut conn);
    server.kill();
    assert_eq!(orders(&mut start().connect()), expected);
}

/// Sends ten messages with keys, and returns their records.
fn send_audit(conn: &mut Connection) -> Vec<Record> {
    let start = conn.max_offset("audit", 0);
    for offset in start..start + 10 {
        conn.start_send_with("audit", 0, &format!("KEYS\u{1}audit-{offset}\u{2}"), b"signed in").expect("send");
        assert_eq!(conn.read_response().expect("a response").number("queueOffset"), offset);
    }
    conn.pull_all("audit", 0, start)
}

/// Sends other traffic until retention has deleted all current segments.
fn replace_log(conn: &mut Connection) {
    conn.create_topic("clicks", 1);
    let end = conn.max_offset("clicks", 0);
    let body = vec![1; 60_000];
    wait_for("the deletion of the segments", TIMEOUT, || {
        for _ in 0..10 {
            conn.send("clicks", 0, "", &body).expect("a response").expect("the oldest clicks yield");
        }
        (conn.min_offset("clicks", 0) > end).then_some(())
    });
}

fn wait_for_slave(master: &Server, slave: &Server) {
    // A slave closes its connections when it resets its log.
    let end = |server: &Server| {
        let mut conn = Connection::connect(&server.broker).ok()?;
        let fields = [("topic", "clicks"), ("queueId", "0")];
        conn.pull("audit", 0, 0, 1, "*").ok()?;
        conn.call(code::GET_MAX_OFFSET, &fields, b"").ok()?.fields.remove("offset")
    };
    wait_for("the slave to catch up", TIMEOUT, || (end(slave)? == end(master)?).then_some(()));
}

/// Returns the path and the content of the file that has the messages of [`send_audit`].
fn kept_file(store: &Path) -> (PathBuf, Vec<u8>) {
    let paths = fs::read_dir(store.join("kept")).expect("list the files").flatten().map(|entry| entry.path());
    let mut files = paths.filter_map(|path| fs::read(&path).ok().map(|bytes| (path, bytes)));
    files.find(|(_, bytes)| bytes.windows(7).any(|text| text == b"audit-0")).expect("a file of the topic")
}

fn flip_last_bit(path: &Path) {
    let mut bytes = fs::read(path).expect("read the file");
    *bytes.last_mut().expect("a record") ^= 1;
    fs::write(path, bytes).expect("write the file");
}

/// Returns a store's format version, and whether it has a directory of parts.
fn format_and_parts(store: &Path) -> (u8, bool) {
    // A broker that is killed while it replaces the checkpoint leaves only the backup.
    let checkpoint = fs::read(store.join("checkpoint")).or_else(|_| fs::read(store.join("checkpoint.bak")));
    (checkpoint.expect("a checkpoint")[4043], store.join("kept").exists())
}
