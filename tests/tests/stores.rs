//! Tests that this version opens stores from an earlier version without loss (STO-7): the store directories of a
//! killed server, Raft group and edge, and export files. `golden/stores/README.md` describes their contents.
//!
//! Also tests that an export file from a newer version is refused with an error that names the file and its format
//! version, and that a store's format version rises only when it gets a light queue.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, SystemTime};

use crate::replication;
use skylark_tests::{Cluster, Options, Server, TempDir, binary, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);

/// An archive of a single broker's data directory. It unpacks to a directory named `store`.
const STORE: &str = "store-23ea6bf.tgz";
/// An export of [`STORE`].
const EXPORT: &str = "store-23ea6bf.skylark.gz";

/// Delivery time of the messages in topic `later`, in Unix seconds.
const DUE: u64 = 1_797_897_600;

#[test]
fn old_store_of_killed_server_opens_intact() {
    let tmp = TempDir::new();
    unpack(STORE, &tmp);
    let mut server = Server::start(&tmp, &Options::default());
    assert_golden_data(&server);
    server.assert_healthy();
    assert!(server.stop().success(), "the server did not stop cleanly");

    // The users, passwords and ACLs must survive too, because these requests fail without them.
    let settings = golden("store-23ea6bf.conf").display().to_string();
    let server = Server::start(&tmp, &Options::default().with(&["--config", &settings]));
    let consume = |user, secret, group| {
        let arguments =
            ["consume", "orders", "--group", group, "--from", "first", "--count", "1", "--namesrv", &server.namesrv];
        run(Command::new(binary()).args(arguments).env("ROCKETMQ_ACCESS_KEY", user).env("ROCKETMQ_SECRET_KEY", secret))
    };
    for (user, secret, group) in [("admin", "SECRET1", "any"), ("alice", "SECRET2", "billing-2")] {
        let output = consume(user, secret, group);
        assert!(output.status.success(), "{user} cannot consume: {output:?}");
    }
}

#[test]
fn old_store_seeds_raft_group() {
    let mut group = Cluster::builder().raft(3).start_namesrv();
    group.settings = "mappedFileSizeCommitLog=262144\n".into();
    unpack(STORE, &group.dir);
    fs::rename(group.dir.join("store"), group.dir.join("n0")).expect("move the store");
    group.start_all();
    let leader = group.leader();
    group.wait_for_replication();
    assert_golden_data(group.node(leader));
    let ends = |node: &Option<Server>| {
        let mut conn = node.as_ref().expect("node is running").connect();
        conn.topics()["topicConfigTable"].get("orders")?;
        Some((0..4).map(|queue| conn.max_offset("orders", queue)).collect::<Vec<_>>())
    };
    wait_for("all nodes to serve the messages", TIMEOUT, || {
        group.nodes.iter().all(|node| ends(node) == ends(&group.nodes[leader])).then_some(())
    });
    // The checkpoint of a Raft node has format version 4, which makes earlier releases refuse the store.
    group.stop(0);
    let checkpoint = fs::read(group.dir.join("n0/checkpoint")).expect("a checkpoint");
    assert_eq!(checkpoint[4040..4044], 4_u32.to_be_bytes());
}

#[test]
fn old_raft_group_opens_intact() {
    let mut group = Cluster::builder().raft(3).start_namesrv();
    group.name = "orders-a";
    group.settings = "mappedFileSizeCommitLog=262144\n".into();
    unpack("group-7783ff3.tgz", &group.dir);
    group.start_all();
    group.leader();
    for node in group.nodes.iter().flatten() {
        wait_for("the node to serve all messages", TIMEOUT, || {
            let mut conn = node.connect();
            ((0..4).map(|queue| conn.max_offset("orders", queue)).sum::<i64>() == 3000).then_some(())
        });
        assert_golden_data(node);
    }
}

#[test]
fn old_store_replicates_to_slave() {
    let tmp = TempDir::new();
    let slave_dir = TempDir::new();
    unpack(STORE, &tmp);
    let master = Server::start(&tmp, &Options::default().with(&["--ha-slaves", "127.0.0.1"]));
    let slave = replication::start_slave(&slave_dir, &master.namesrv, "262144");
    replication::wait_until_equal(&tmp, &slave_dir);
    wait_for("the slave to have the topics", TIMEOUT, || {
        slave.connect().topics()["topicConfigTable"].get("orders").map(drop)
    });
    assert_golden_data(&master);
    for queue in 0..4 {
        assert_eq!(slave.connect().pull_all("orders", queue, 0), master.connect().pull_all("orders", queue, 0));
    }
}

#[test]
fn old_export_imports_intact() {
    let tmp = TempDir::new();
    import(EXPORT, &tmp, "store");
    let mut server = Server::start(&tmp, &Options::default().with(&["--file-reserved-time", "876000"]));
    assert_golden_data(&server);
    server.assert_healthy();
}

#[test]
fn import_preserves_the_age_of_segments() {
    let tmp = TempDir::new();
    import(EXPORT, &tmp, "store");
    assert!(Server::start(&tmp, &Options::default().with(&["--file-reserved-time", "876000"])).stop().success());
    for start in [0, 262_144] {
        let segment = fs::metadata(tmp.join(&format!("store/commitlog/{start:020}"))).expect("a segment");
        // The messages were stored shortly before the timer messages were due.
        let modified = segment.mtime().cast_unsigned();
        assert!((DUE - 7 * 86_400..DUE).contains(&modified), "segment {start} was modified at {modified}");
    }
}

#[test]
fn old_edge_resumes_copying_to_old_center() {
    resume_old_edge("broker-a");
}

#[test]
fn old_edge_resumes_copying_to_renamed_center() {
    resume_old_edge("renamed");
}

fn resume_old_edge(center_name: &'static str) {
    let mut center = stopped_center();
    center.name = center_name;
    center.settings += "dLegerGroup=broker-a\n";
    unpack("edge-and-center-1e6fb9d.tgz", &center.dir);
    center.start_all();
    assert_center_data(&center, 1000);

    let config = center.dir.join("edge.conf");
    let settings = fs::read_to_string(&config).expect("the edge's settings");
    fs::write(&config, settings.replace("127.0.0.1:28876", &center.namesrv.namesrv)).expect("write the settings");
    let options = Options::sync().with(&["--config", &config.display().to_string()]);
    let edge = Server::run(&center.dir, &mut Server::command(&center.dir.join("edge"), &options));
    assert_orders(&edge, 1500);
    assert_center_data(&center, 1500);
    center.assert_healthy();
}

#[test]
fn old_export_with_lite_topics_restores_raft_group() {
    let mut center = stopped_center();
    import("center-1e6fb9d.skylark.gz", &center.dir, "n0");
    center.start_all();
    assert_center_data(&center, 1000);
    let namesrv = &center.namesrv.namesrv;
    let earlier = Server::start_role(&center.dir, "broker", "a", &format!("namesrvAddr={namesrv}\nbrokerName=a"));
    crate::cli_status::wait_for_status(namesrv, "--expect a", 0, &[]);
    earlier.connect().create_topic("inbox", 1);
    let output = run(Command::new(binary()).args(["topic", "lite", "inbox", "ann", "--namesrv", namesrv]));
    assert!(output.status.success(), "the lite topics moved to the new broker: {output:?}");
    center.assert_healthy();
}

#[test]
fn export_from_newer_version_is_refused() {
    let tmp = TempDir::new();
    let file = exported(EXPORT, &tmp);
    let mut bytes = fs::read(&file).expect("the file");
    bytes[8..12].copy_from_slice(&100_u32.to_be_bytes());
    fs::write(&file, &bytes).expect("the changed file");
    let output = run(Command::new(binary()).args(["store", "import", "--dir"]).arg(tmp.join("store")).arg(&file));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    let expected = [&*file.display().to_string(), "newer Skylark version", "format 100"];
    assert!(expected.iter().all(|part| stderr.contains(part)), "{stderr}");
    assert!(!tmp.join("store").exists(), "the failed import created a store");
    assert!(fs::read(&file).is_ok_and(|now| now == bytes), "the file was changed");
}

#[test]
fn the_first_lite_message_raises_the_format_version_before_it_is_acknowledged() {
    let tmp = TempDir::new();
    let version = || fs::read(tmp.join("store/checkpoint")).expect("a checkpoint")[4043];
    let send = |server: &Server, properties: &str, body: &[u8]| {
        let mut conn = server.connect();
        conn.start_send_with("inbox", 0, properties, body).expect("send");
        assert_eq!(conn.read_response().expect("a response").code, 0);
    };
    let server = Server::start(&tmp, &Options::default());
    server.create_topic("inbox", 1);
    send(&server, "", b"plain");
    assert!(server.stop().success());
    assert_eq!((version(), tmp.join("store/skylark/light").exists()), (2, false));
    for body in [b"one", b"two"] {
        let server = Server::start(&tmp, &Options::default());
        send(&server, "__LITE_TOPIC\u{1}alice\u{2}", body);
        server.kill();
        assert_eq!(version(), 5);
    }
    let server = Server::start(&tmp, &Options::default());
    let records = server.connect().pull_all("%LMQ%$inbox$alice", 0, 0);
    assert_eq!(records.into_iter().map(|record| record.body).collect::<Vec<_>>(), [b"one", b"two"]);
}

/// Unpacks a golden archive into `tmp`. Modification times are not restored, because retention would otherwise
/// delete the segments as expired.
pub fn unpack(archive: &str, tmp: &TempDir) {
    let unpacked = Command::new("tar").arg("-xzmf").arg(golden(archive)).arg("-C").arg(tmp.path()).status();
    assert!(unpacked.is_ok_and(|status| status.success()), "tar cannot unpack the store");
}

fn golden(name: &str) -> PathBuf {
    Path::new("golden/stores").join(name)
}

/// Imports a golden export file into the directory `store` of `tmp`.
fn import(name: &str, tmp: &TempDir, store: &str) {
    let file = exported(name, tmp);
    let output = run(Command::new(binary()).args(["store", "import", "--dir"]).arg(tmp.join(store)).arg(file));
    assert!(output.status.success(), "{output:?}");
}

/// Decompresses a golden export file and returns its path.
fn exported(name: &str, tmp: &TempDir) -> PathBuf {
    let output = run(Command::new("gzip").arg("-dc").arg(golden(name)));
    assert!(output.status.success(), "gzip cannot unpack the file");
    let file = tmp.join("store.skylark");
    fs::write(&file, output.stdout).expect("write the file");
    file
}

fn run(command: &mut Command) -> Output {
    command.stdin(Stdio::null()).output().expect("run skylark")
}

/// Returns a Raft group with the settings of the golden center. Its nodes are not started.
fn stopped_center() -> Cluster {
    let settings = "mappedFileSizeCommitLog=262144\nfileReservedTime=876000\n";
    let mut center = Cluster::builder().raft(3).settings(settings).start_namesrv();
    center.name = "broker-a";
    center
}

/// Asserts that the golden center has its consumer offsets, and that each node has the lite topics and `orders` orders.
fn assert_center_data(center: &Cluster, orders: i64) {
    for node in center.nodes.iter().flatten() {
        assert_orders(node, orders);
        let mut conn = node.connect();
        for name in ["ann", "bob"] {
            let queue = format!("%LMQ%$inbox${name}");
            // A node refuses pulls of lite topics until it has caught up.
            wait_for("the lite topic's messages", TIMEOUT, || {
                conn.pull(&queue, 0, 0, 1, "*").ok().filter(|it| it.max >= 100)
            });
            let bodies: Vec<_> = conn.pull_all(&queue, 0, 0).into_iter().map(|record| record.body).collect();
            assert_eq!(bodies, (1..=100).map(|n| format!("{name} {n}").into_bytes()).collect::<Vec<_>>());
        }
    }
    let mut conn = center.node(center.leader()).connect();
    assert_eq!((0..4).filter_map(|queue| conn.group_offset("billing", "orders", queue)).sum::<i64>(), 400);
}

/// Waits until `server` has `count` orders, and asserts that it has each of the first `count` exactly once.
fn assert_orders(server: &Server, count: i64) {
    let mut conn = server.connect();
    wait_for("all orders", TIMEOUT, || {
        conn.topics()["topicConfigTable"].get("orders")?;
        ((0..4).map(|queue| conn.max_offset("orders", queue)).sum::<i64>() >= count).then_some(())
    });
    let records = (0..4).flat_map(|queue| conn.pull_all("orders", queue, 0));
    let mut bodies: Vec<_> = records.map(|record| String::from_utf8(record.body).expect("UTF-8 text")).collect();
    bodies.sort_by_cached_key(|body| (body.len(), body.clone()));
    assert_eq!(bodies, (1..=count).map(|n| format!("order {n} 订单")).collect::<Vec<_>>());
}

/// Asserts that the server serves the expected messages and offsets after it opens test data written by an earlier
/// version. Checks only the data that is in both the saved store and the saved export file.
fn assert_golden_data(server: &Server) {
    let mut conn = server.connect();
    let mut bodies = BTreeSet::new();
    let mut consumed = 0;
    for queue in 0..4 {
        for (offset, record) in (0..).zip(conn.pull_all("orders", queue, 0)) {
            assert_eq!((record.queue, record.offset), (queue, offset));
            assert_eq!([&*record.properties["TAGS"], &record.properties["KEYS"]], ["paid", "base"]);
            bodies.insert(String::from_utf8(record.body).expect("UTF-8 text"));
        }
        consumed += conn.group_offset("billing", "orders", queue).expect("a committed offset");
    }
    let all = (0..3000).map(|n| format!("order {n} 订单 {}", "x".repeat(n % 97))).collect();
    assert_eq!(bodies, all);
    assert_eq!(consumed, 1000);
    assert!(!conn.query_by_key("orders", "base").is_empty(), "the key query returned nothing");

    // The timer messages stay deferred until they are due, and are delivered immediately after that.
    let mut delivered = || (0..4).map(|queue| conn.max_offset("later", queue)).sum::<i64>();
    let before = delivered();
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("a clock after 1970");
    if now.as_secs() < DUE {
        assert_eq!(before, 0, "the timer messages are not due yet");
    } else {
        wait_for("both timer messages", Duration::from_secs(20), || (delivered() == 2).then_some(()));
    }
}
