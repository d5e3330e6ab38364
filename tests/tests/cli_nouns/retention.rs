//! Tests how the commands set, show and move the retention of topics.

use std::io::Write as _;
use std::net::TcpStream;

use serde_json::{Value, json};
use skylark_tests::{Cluster, Server, TempDir, reserve_address, wait_for};

use super::drain::{consume, wait_for_brokers};
use super::{Cli, TIMEOUT, column, find, has_row};
use crate::catalog::Operator;

const CAP: &str = "maxLogBytes=4M\nmappedFileSizeCommitLog=1M\nmaxMessageSize=256K\n";
const DAY_MS: i64 = 86_400_000;

/// Returns one field of a topic's storage on each broker.
fn storage(cli: Cli<'_>, topic: &str, field: &str) -> Vec<Value> {
    column(&column(&cli.json(&format!("topic describe {topic}"))["brokers"], "storage").into(), field)
}

#[track_caller]
fn warnings(cli: Cli<'_>, line: &str) -> String {
    let output = cli.run(line, b"");
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stderr).expect("UTF-8 text")
}

/// Sends other traffic until the broker has deleted all segments that it has now.
fn overwrite_log(broker: &Server) {
    let mut conn = broker.connect();
    for _ in 0..32 {
        conn.send("clicks", 0, "", &vec![1; 200 << 10]).expect("a response").expect("a stored message");
    }
}

fn send_dead_letter(broker: &Server, group: &str) {
    broker.connect().send(&format!("%DLQ%{group}"), 0, "", b"dead").expect("a response").expect("a dead letter");
}

fn apply(cli: Cli<'_>, topics: &Value) -> String {
    let tmp = TempDir::new();
    std::fs::write(tmp.join("skylark.json"), json!({ "topics": topics }).to_string()).expect("write the file");
    warnings(cli, &format!("apply {}", tmp.join("skylark.json").display()))
}

#[test]
fn describe_shows_the_size_and_the_retention_in_effect() {
    let mut cluster = Cluster::builder().masters(2).settings(CAP).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv.clone(), brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    assert_eq!(warnings(cli, "topic create audit --retention forever --retention-size 1M --broker broker-1"), "");
    cli.text("produce audit 1 2 3");
    cli.text("topic extend audit --broker broker-0");
    cli.wait_until("topic describe audit", "/brokers/1/broker", "broker-1");
    assert_eq!(storage(cli, "audit", "retentionBytes"), [1 << 20; 2]);
    assert_eq!(storage(cli, "audit", "keptBytes"), [0, 0]);
    let bytes = storage(cli, "audit", "bytes");
    let oldest = storage(cli, "audit", "oldestStoredAt");
    assert!(bytes[0] == 0 && bytes[1].as_u64() > Some(0) && oldest[0].is_null() && oldest[1].is_i64());

    let operator = Operator(cli.namesrv.into(), "--cluster DefaultCluster");
    operator.own("broker-0");
    operator.settled(3);
    let refusal = operator.try_run("topic update audit --retention-size 3M --broker broker-0");
    assert!(refusal.code == 1 && refusal.stderr.contains("one retention on all brokers"), "{refusal:?}");
    overwrite_log(cluster.node(1));
    operator.settled(3);
    cluster.stop(1);
    // The catalog gives the change to the broker that is down.
    cli.text("topic update audit --retention 30d --retention-size 2M");
    cluster.start(1);
    cli.wait_until("topic describe audit", "/brokers/1/storage/retentionBytes", 2 << 20);
    cli.wait_until("topic describe audit", "/brokers/1/storage/bytes", bytes[1].clone());
    assert_eq!((storage(cli, "audit", "keptBytes"), storage(cli, "audit", "oldestStoredAt")), (bytes, oldest));

    cli.text("group create billing --attribute retention.hold=audit");
    for (flags, shown) in [
        ("--perm rw", "30d or 2.0 MiB"),
        ("--retention never", "2.0 MiB"),
        ("--retention-size default", "3d (broker default), or until consumed"),
        ("--retention 2w", "14d"),
        ("--retention forever", "forever"),
    ] {
        cli.text(&format!("topic update audit {flags}"));
        let text = cli.text("topic describe audit");
        assert!(has_row(&text, &format!("broker-0 0 B 0 B - {shown} 4.0 MiB billing")), "{text}");
    }
    cli.fails("topic update audit --retention-size 0", 2, "such as 10G");
    cli.fails("topic update audit --retention always", 2, "forever");
    assert!(apply(cli, &json!({ "audit": { "retentionSize": "10G" } })).contains("raise maxLogBytes"));
    assert!(warnings(cli, "topic update DefaultCluster --retention 30d").contains("a system topic"));
    assert_eq!(storage(cli, "DefaultCluster", "retentionMs"), [3 * DAY_MS; 2]);
}

#[test]
fn a_shorter_retention_names_its_cost_and_can_be_undone() {
    let cluster = Cluster::builder().masters(1).settings(CAP).settings("fileReservedTime=0\n").start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 1, user: None };
    wait_for_brokers(cli, "broker-0");
    cli.text("topic create audit --retention forever");
    cli.text("produce audit 1 2 3");
    overwrite_log(cluster.node(0));
    let undo = "skylark topic update 'audit' --retention forever";
    for flag in [" --dry-run", ""] {
        let text = warnings(cli, &format!("topic update audit --retention default{flag}"));
        let cost = "excludes 3 messages, of which the oldest is less than an hour old";
        assert!(text.contains(cost) && text.contains("recoverable for a day") && text.contains(undo), "{text}");
        assert!(text.contains("A broker that is full may now delete the topic's consumed messages"), "{text}");
    }
    overwrite_log(cluster.node(0));
    assert!(cli.text("topic describe audit").contains("recoverable for 24h"));
    assert!(cli.text("topic update audit --retention forever").contains("-> reserve.time=forever"));
    assert_eq!(consume(cli, "audit --from earliest --count 3").len(), 3);

    let update = format!("admin updateTopic -b {} -t audit -a +reserve.time=48", cluster.node(0).broker);
    assert!(warnings(cli, &update).contains(undo));
    cli.text("topic update audit --retention forever");

    let shortened = json!({ "messages": 3, "recoverable": false, "undo": undo });
    let mut report = cli.json("topic update audit --retention default --yes")["shortened"].take();
    assert!(report.as_object_mut().expect("an object").remove("oldestAgeMs").is_some_and(|age| age.is_i64()));
    assert_eq!(report, shortened);
    overwrite_log(cluster.node(0));
    assert_eq!(storage(cli, "audit", "bytes"), [0]);
}

#[test]
fn status_warns_before_history_fills_the_log() {
    let cluster = Cluster::builder().masters(1).settings(CAP).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 1, user: None };
    wait_for_brokers(cli, "broker-0");
    cli.text("topic create audit --retention forever");
    let mut conn = cluster.node(0).connect();
    let mut send = || conn.send("audit", 0, "", &vec![1; 200 << 10]).expect("a response");
    for _ in 0..12 {
        send().expect("a stored message");
    }
    let message = find(&cli.json("status")["notes"], "kind", "history-filling")["message"].to_string();
    assert!(message.contains("stores 2.3 MiB of history, and refuses sends before about 3.0 MiB"), "{message}");
    assert!((0..20).any(|_| send().is_err()));
    let text = String::from_utf8(cli.run("status", b"").stdout).expect("UTF-8 text");
    assert!(text.contains("topic [audit] keeps its history") && !text.contains("lost"), "{text}");
}

#[test]
fn commands_warn_about_a_slave_that_cannot_copy_kept_messages() {
    let cluster = Cluster::builder().masters(1).start();
    let address = reserve_address("127.0.0.1");
    let port = address.replace("127.0.0.1:", "");
    let master = cluster.start_broker("a", &format!("{CAP}haSlaves=127.0.0.1\nhaListenPort={port}"));
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    for name in ["a", "broker-0"] {
        cli.wait_until(&format!("topic describe {name}"), "/brokers/0/broker", name);
    }
    cli.text("topic create audit --retention 30d");
    master.connect().send("audit", 0, "", b"1").expect("a response").expect("a stored message");
    let problem = "/brokers/0/storage/retentionProblem";
    for (expected, days, remedy) in [("replica-unsupported", 3, "remove that"), ("replica-incomplete", 30, "failover")]
    {
        // Like Apache's slave, this one only reports its log offset.
        let mut slave = TcpStream::connect(&address).expect("connect");
        slave.write_all(&[0; 8]).expect("report an offset");
        cli.wait_until("topic describe audit", problem, expected);
        assert_eq!(storage(cli, "audit", "retentionMs"), [days * DAY_MS, 30 * DAY_MS]);
        let text = warnings(cli, "topic update audit --retention 30d");
        assert!(text.contains("a cannot honor") && text.contains(remedy) && !text.contains("broker-0"), "{text}");
        drop(slave);
        cli.wait_until("topic describe audit", problem, Value::Null);
        overwrite_log(&master);
    }
}

#[test]
fn dead_letters_get_a_retention_on_every_broker() {
    let cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    cli.fails("topic update %DLQ%created --retention 30d", 1, "skylark topic create");
    assert_eq!(
        cli.text("topic create %DLQ%created --retention 30d"),
        "topic %DLQ%created has 8 queues on each broker\n"
    );
    let groups = ["created", "updated", "applied"];
    for group in groups {
        send_dead_letter(cluster.node(0), group);
    }
    assert_eq!(warnings(cli, "topic update %DLQ%updated --retention 30d"), "");
    assert_eq!(apply(cli, &json!({ "%DLQ%applied": { "retention": "30d" } })), "");
    let _added = cluster.start_broker("added", "");
    wait_for("the new broker", TIMEOUT, || cli.run("topic extend --all -b added", b"").status.success().then_some(()));
    for group in groups {
        send_dead_letter(cluster.node(1), group);
        cli.wait_until(&format!("topic describe %DLQ%{group}"), "/brokers/2/broker", "broker-1");
        assert_eq!(storage(cli, &format!("%DLQ%{group}"), "retentionMs"), [30 * DAY_MS; 3]);
    }
}

#[test]
fn drain_moves_kept_messages_and_retire_names_the_history_that_it_abandons() {
    let mut cluster = Cluster::builder().masters(2).settings(CAP).settings("fileReservedTime=0\n").start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv.clone(), brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    for topic in ["audit", "unread", "%DLQ%billing", "rooms --type LITE"] {
        cli.text(&format!("topic create {topic} --queues 1 --retention 30d --retention-size 1M --broker broker-1"));
    }
    for line in ["group create billing", "produce audit a b c", "produce unread 1 2", "produce rooms 0 1 2 --lite ann"]
    {
        cli.text(line);
    }
    cluster.node(1).connect().commit("billing", "audit", 0, 3);
    // The dismissal must last as long as its dead letter.
    send_dead_letter(cluster.node(1), "billing");
    cli.text("dlq dismiss billing --all --yes");
    send_dead_letter(cluster.node(1), "billing");
    overwrite_log(cluster.node(1));
    cli.text("topic delete clicks --yes");
    cli.text("produce rooms 3 --lite ann");
    cluster.stop(1);
    assert_eq!(cli.json("retire broker-1 --dry-run")["history"], Value::Null);
    cluster.start(1);
    wait_for_brokers(cli, "broker-0,broker-1");
    for topic in ["audit", "unread", "%DLQ%billing", "rooms"] {
        assert!(storage(cli, topic, "keptBytes")[0].as_u64() > Some(0), "{topic}");
    }

    let history = json!([{ "topic": "audit", "messages": 3 }, { "topic": "unread", "messages": 2 }]);
    assert_eq!(cli.json("retire broker-1 --dry-run")["history"], history);
    let text = warnings(cli, "retire broker-1 --dry-run");
    assert!(text.contains("audit (3 messages)") && text.contains("skylark drain broker-1"), "{text}");
    assert!(cli.text("drain broker-1 --dry-run").contains("The history of audit (3 messages) goes to broker-0."));
    assert_eq!(
        column(&cli.json("drain broker-1 --move-unread --yes --timeout 1m")["movedHistory"], "messages"),
        [3, 2]
    );
    cluster.stop(1);
    assert!(!cli.run("topic describe broker-1", b"").status.success(), "the topic of its name has moved");
    overwrite_log(cluster.node(0));
    assert_eq!(find(&cli.json("retire broker-0 --dry-run")["abandoned"], "kind", "dead-letters")["count"], 1);
    assert_eq!(consume(cli, "rooms --lite ann --offset 1 --count 3"), ["1", "2", "3"]);
    assert!(cli.text("topic describe rooms").contains("4; see `skylark topic lite rooms`"));
    assert_eq!(consume(cli, "unread --from earliest --count 2"), ["1", "2"]);
    assert_eq!(consume(cli, "audit --from earliest --count 3"), ["a", "b", "c"]);
    for topic in ["audit", "unread", "%DLQ%billing", "rooms"] {
        assert_eq!(storage(cli, topic, "retentionBytes"), [1 << 20]);
        assert!(storage(cli, topic, "oldestStoredAt")[0].is_i64(), "{topic}");
    }
}
