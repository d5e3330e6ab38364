//! Tests that `skylark drain` moves the history of topics with a retention, and that a retired store is readable (DUR-12).

use std::io::{BufRead as _, BufReader};

use serde_json::json;
use skylark::client::Client;
use skylark_tests::{Cluster, Connection, Options, Record, Server, wait_for};

use super::drain::{Running, consume, wait_for_brokers};
use super::{Cli, TIMEOUT};
use crate::catalog::Operator;

const SMALL_SEGMENTS: &str = "mappedFileSizeCommitLog=1M\nmaxMessageSize=256K\n";

/// Sends a message that has `name` as its key, and in its ID and body. Its times are `age` hours before a fixed one.
fn send(conn: &mut Connection, queue: i32, name: &str, age: i64) {
    let stored = 1_700_000_000_000 - age * 3_600_000;
    let text = format!("UNIQ_KEY\u{1}ID{name}\u{2}KEYS\u{1}{name}\u{2}__TIMES\u{1}{},{stored}\u{2}", stored - 5);
    conn.start_send_with("audit", queue, &text, name.as_bytes()).expect("send");
    assert_eq!(conn.read_response().expect("a response").code, 0);
}

fn contents(records: &[Record]) -> Vec<(&[u8], &str, &str, i64, i64)> {
    records
        .iter()
        .map(|it| (&*it.body, &*it.properties["UNIQ_KEY"], &*it.properties["KEYS"], it.born, it.stored))
        .collect()
}

/// Starts a drain of `broker-1`, and waits until it prints `cause`.
fn drain_until(cli: Cli<'_>, cause: &str) {
    let mut drain = Running(cli.command("drain broker-1 --yes --timeout 1m").spawn().expect("run skylark"));
    let mut lines = BufReader::new(drain.0.stderr.take().expect("a pipe")).lines().map(|line| line.expect("a line"));
    assert!(lines.any(|line| line.contains("the transfer is paused") && line.contains(cause)));
}

#[tokio::test(flavor = "multi_thread")]
async fn history_moves_with_its_times_and_no_group_receives_it_again() {
    let cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    cli.text("topic create audit --queues 2 --retention forever");
    let [mut target, mut source] = [0, 1].map(|id| cluster.node(id).connect());
    send(&mut target, 0, "own", 0);
    for (queue, name, age) in [(0, "a", 9), (1, "x", 8), (0, "b", 7), (0, "c", 5), (1, "y", 4)] {
        send(&mut source, queue, name, age);
    }
    assert_eq!(consume(cli, "audit --group indexer --from earliest --count 6").len(), 6);
    let originals = [0, 1].map(|queue| source.pull_all("audit", queue, 0));
    let client = Client::connect(cli.namesrv).await.expect("connect");
    let mut reader = client.reader("audit").start().expect("a reader");
    reader.ready().await.expect("an assignment");

    let report = cli.json("drain broker-1 --yes --timeout 1m");
    assert_eq!(report["movedHistory"], json!([{ "topic": "audit", "messages": 5, "broker": "broker-0" }]));
    assert_eq!(report["history"], json!([]));
    for (queue, originals) in (2..).zip(&originals) {
        assert_eq!(contents(&target.pull_all("audit", queue, 0)), contents(originals));
        assert_eq!(target.group_offset("indexer", "audit", queue), Some(originals.len() as i64));
    }
    let time = originals[0][1].stored;
    assert_eq!(target.offset_at("audit", 2, time), 1);
    for (key, time) in [("b", time), ("own", 1_700_000_000_000)] {
        let time = time.to_string();
        let range = [("beginTimestamp", &*time), ("endTimestamp", &time)];
        target.call_ok(12, &[[("topic", "audit"), ("key", key)], range, [("maxNum", "9"); 2]].concat());
    }

    // The new write queue is one of the two with history.
    cli.text("topic update audit --queues 3");
    target.create_topic("audit", 3);
    assert_eq!(consume(cli, "audit --from earliest --count 6").len(), 6);
    target.send("audit", 2, "", b"new").expect("a response").expect("a stored message");
    assert_eq!(consume(cli, "audit --group indexer --count 1"), ["new"]);
    let next = tokio::time::timeout(TIMEOUT, reader.next()).await.expect("a message").expect("an open reader");
    assert_eq!(next.text(), Some("new"));
    cli.text("status");
}

#[test]
fn drain_pauses_at_the_log_limit_of_the_target_and_resumes_without_repeats() {
    let cluster = Cluster::builder().settings(SMALL_SEGMENTS).start_namesrv();
    let target = cluster.start_broker("broker-0", "maxLogBytes=4M");
    let source = cluster.start_broker("broker-1", "");
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    cli.text("topic create audit --queues 1 --retention forever --broker broker-1");
    for (server, topic, count) in [(&target, "clicks", 20), (&source, "audit", 30)] {
        let mut conn = server.connect();
        for number in 0..count {
            conn.send(topic, 0, "", &vec![number; 100_000]).expect("a response").expect("a stored message");
        }
    }
    source.connect().commit("indexer", "audit", 0, 30);

    drain_until(cli, "raise maxLogBytes");
    let mut conn = target.connect();
    assert!(conn.min_offset("clicks", 0) == 0 && (1..30).contains(&conn.max_offset("audit", 1)));
    cli.text("drain broker-1 --undo");
    assert_eq!(cli.json("admin topicRoute -t audit")[0]["readQueues"], 1, "the partial copy stays hidden");
    target.kill();
    let target = cluster.start_broker("broker-0", "maxLogBytes=16M");
    wait_for_brokers(cli, "broker-0,broker-1");
    cli.text("drain broker-1 --yes --timeout 1m");
    let mut conn = target.connect();
    assert!(conn.pull_all("audit", 1, 0).iter().map(|record| record.body[0]).eq(0..30));
    assert_eq!((conn.min_offset("clicks", 0), conn.group_offset("indexer", "audit", 1)), (0, Some(30)));
}

#[test]
fn drain_pauses_at_the_size_limit_of_the_topic_and_the_retired_store_is_readable() {
    let mut cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv.clone(), brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    crate::catalog::Operator(cli.namesrv.into(), "").own("broker-0");
    cli.text("topic create audit --queues 1 --retention-size 1M");
    for id in 0..2 {
        let mut conn = cluster.node(id).connect();
        conn.send("audit", 0, "", &vec![b'x'; 600_000]).expect("a response").expect("a stored message");
        conn.commit("indexer", "audit", 0, 1);
    }
    drain_until(cli, "--retention-size 2M");
    cli.text("retire broker-1 --yes");
    cluster.stop(1);

    let start = |flags| Server::command(&cluster.store(1), &Options::default().with(flags));
    let refusal = start(&[]).output().expect("run skylark");
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("--read-retired-store"), "{refusal:?}");
    let server = Server::run(&cluster.dir, &mut start(&["--read-retired-store", "true"]));
    assert_eq!(consume(Cli { namesrv: &server.namesrv, ..cli }, "audit --from earliest --count 1").len(), 1);
    assert!(server.connect().send("audit", 0, "", b"x").expect("a response").is_err());
    let status = String::from_utf8(Cli { namesrv: &server.namesrv, ..cli }.run("status", b"").stdout).expect("UTF-8");
    assert!(status.contains("is retired") && !status.contains("skylark drain"), "{status}");
}

/// This test also covers STO-7.
#[test]
fn old_cluster_with_kept_messages_opens_whole_and_keeps_them_through_a_drain() {
    let shared = "authenticationEnabled=true\nauthorizationEnabled=true\n\
        innerClientAuthenticationCredentials={\"accessKey\":\"inner\",\"secretKey\":\"SECRET0\"}\n";
    let settings = "mappedFileSizeCommitLog=1M\nmaxMessageSize=64K\nmaxLogBytes=8M\nfileReservedTime=876000\n\
        maxHashSlotNum=1000\nmaxIndexNum=10000\n";
    let mut cluster = Cluster::builder().raft(3).shared_settings(shared).settings(settings).start_namesrv();
    cluster.name = "broker-a";
    crate::stores::unpack("catalog-and-kept-bf61be92.tgz", &cluster.dir);
    cluster.start_all();
    let source = cluster.start_broker("b", "brokerName=broker-b");
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: Some(("admin", "SECRET1")) };
    Operator(cli.namesrv.into(), "--access-key admin --secret-key SECRET1").settled(5);
    wait_for("both brokers", TIMEOUT, || cli.run("topic describe audit", b"").status.success().then_some(()));
    let signs_in = |user, password| crate::catalog::signs_in(&source.broker, user, password);
    assert!(signs_in("alice", "SECRET3") && !cli.text("user list").contains("gone"));
    let assert_whole = || {
        let mut expected: Vec<_> = (1..=1000).map(|number| json!(format!("audit {number} 订单"))).collect();
        let mut found = consume(cli, "audit --from earliest --count 1000");
        expected.sort_by_key(ToString::to_string);
        found.sort_by_key(ToString::to_string);
        assert_eq!(found, expected);
        assert_eq!(consume(cli, "inbox --lite ann --from earliest --count 100").len(), 100);
    };
    assert_whole();
    assert_eq!(cli.json("group describe billing")["lag"], 600);
    assert_eq!(consume(cli, "audit --group billing --count 600").len(), 600);

    cli.text("topic delete clicks --yes");
    cli.text("drain broker-b --yes --timeout 1m");
    assert!(source.stop().success());
    assert_whole();
    assert_eq!(cli.json("group describe billing")["lag"], 0);
}
