//! Tests `skylark drain` and `skylark retire` (DUR-12).

use std::collections::BTreeSet;
use std::process::Child;
use std::time::Duration;

use serde_json::{Value, json};
use skylark::client::{Client, Consumer, OutgoingMessage, StartFrom};
use skylark_tests::{Cluster, Server, TempDir, wait_for};

use super::{Cli, TIMEOUT, column, find};
use crate::cluster_admin::{AUTH, MASTER, SLAVE, start_broker};
use crate::http_topics::client::{post, stream};

/// A drain in the background, which is killed when it is dropped.
pub(super) struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

impl Running {
    fn start(cli: Cli<'_>, broker: &str) -> Self {
        let mut command = cli.command(&format!("drain {broker} --yes --timeout 90s"));
        Self(command.stderr(std::process::Stdio::inherit()).spawn().expect("run skylark"))
    }

    fn is_done(&mut self) -> bool {
        self.0.try_wait().expect("a status").inspect(|status| assert!(status.success())).is_some()
    }
}

pub(super) fn wait_for_brokers(cli: Cli<'_>, names: &str) {
    let is_healthy = || cli.run(&format!("status --expect {names}"), b"").status.success();
    wait_for("a healthy cluster", TIMEOUT, || is_healthy().then_some(()));
}

pub(super) fn consume(cli: Cli<'_>, flags: &str) -> Vec<Value> {
    let lines = cli.text(&format!("consume {flags} --idle 20s --json"));
    column(&lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")).collect(), "body")
}

/// Returns the counts of some kinds of obligations.
fn owed<const N: usize>(cli: Cli<'_>, broker: &str, kinds: [&str; N]) -> [Value; N] {
    let report = cli.json(&format!("retire {broker} --dry-run"));
    kinds.map(|kind| find(&report["abandoned"], "kind", kind)["count"].clone())
}

fn wait_until_only_unread(cli: Cli<'_>, broker: &str) {
    let unread = json!([{ "kind": "unread", "topic": "audit", "consumer": "", "count": 2 }]);
    cli.wait_until(&format!("drain {broker} --dry-run"), "/remaining", unread);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_moves_what_it_cannot_wait_for_and_survives_crashes() {
    let mut cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv.clone(), brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    for line in [
        "topic create later --queues 1 --retention 2d --broker broker-1",
        "topic create audit --queues 1 --broker broker-1",
        "topic create inbox --type LITE --broker broker-1",
        "group create billing --broker broker-1",
        "produce later a b c --delay 60h",
        "produce later d --level 18",
        "produce audit 1 2",
        "produce inbox 0 1 2 --lite ann",
    ] {
        cli.text(line);
    }
    let mut source = cluster.node(1).connect();
    source.send("%DLQ%billing", 0, "", b"dead").expect("a response").expect("a dead letter");
    source.commit("billing", "later", 0, 0);
    assert_eq!(consume(cli, "inbox --lite ann --group workers --count 1"), ["0"]);
    let mut events = stream(&cluster.node(1).broker, "/topics/inbox/ann?from=first", &[]);
    let last_event = format!("Last-Event-ID: {}", events.expect("message").id);
    let kinds = ["timers", "delay-levels", "dead-letters", "unread", "lite-topics", "lite-backlog"];
    assert_eq!(owed(cli, "broker-1", kinds), [3, 1, 1, 2, 1, 2]);
    let producer = Client::connect(cli.namesrv).await.expect("connect").producer("p").expect("a producer");
    let timer = || producer.send_recallable(OutgoingMessage::new("later", "e").delay(Duration::from_hours(1)));
    let recalled = timer().await.expect("send");
    let moved = timer().await.expect("send");
    producer.recall(&recalled.0, &recalled.1).await.expect("recall");

    let dead_lettered_at = || {
        let line = cli.text("dlq export billing");
        serde_json::from_str::<Value>(&line).expect("one dead letter")["storedAt"].as_i64().expect("a time")
    };
    let before_move = dead_lettered_at();
    let drain = Running::start(cli, "broker-1");
    wait_until_only_unread(cli, "broker-1");
    assert!(producer.recall(&moved.0, &moved.1).await.expect_err("a refusal").to_string().contains("has moved it"));
    drop(drain);
    cluster.kill(1);
    cluster.start(1);
    wait_for_brokers(cli, "broker-0,broker-1");
    assert!(cluster.node(1).connect().send("new", 0, "", b"x").expect("a response").is_err());
    assert_eq!(post(&cluster.node(1).broker, "/topics/audit", &[], b"x").status, 307);
    assert_eq!(cli.json("drain broker-1 --move-unread --timeout 1m")["state"], "retired");
    cli.text("status");
    cluster.stop(1);
    cli.text("status");

    cluster.start(1);
    cluster.kill(0);
    cluster.start(0);
    wait_for_brokers(cli, "broker-0");
    cli.wait_until("retire broker-0 --dry-run", "/abandoned/2/count", 5);
    assert_eq!(owed(cli, "broker-0", ["timers", "dead-letters", "unread"]), [5, 1, 2]);
    assert_eq!(dead_lettered_at(), before_move);
    assert!(cli.json("topic describe later").to_string().contains(r#""reserve.time":"48""#));
    cli.text("produce inbox 3 --lite ann");
    assert_eq!(consume(cli, "inbox --lite ann --offset 2 --count 2"), ["2", "3"]);
    let mut events = stream(&cluster.node(0).broker, "/topics/inbox/ann", &[&last_event]);
    assert_eq!(events.body(), "1");
    assert_eq!(consume(cli, "inbox --lite ann --group workers --count 3"), ["1", "2", "3"]);
    assert_eq!(consume(cli, "inbox --from earliest --count 1"), ["3"], "the parent does not repeat moved messages");
    cli.text("produce later now");
    assert_eq!(consume(cli, "later --group billing --count 1"), ["now"]);
    assert!(!cli.text("status").contains("broker-1"));
    cli.fails("drain broker-0 --yes", 1, "no other active broker");
}

#[test]
fn drain_of_a_master_with_users_is_undone_and_then_abandoned() {
    let tmp = TempDir::new();
    let server = Server::start_role(&tmp, "namesrv", "ns", AUTH);
    let _brokers = [("master", MASTER), ("slave", SLAVE), ("b", "brokerName=b\n")]
        .map(|(dir, settings)| start_broker(&tmp, dir, &server.namesrv, settings));
    let cli = Cli { namesrv: &server.namesrv, brokers: 2, user: Some(("admin", "12345678")) };
    wait_for_brokers(cli, "a,b");
    cli.text("topic create audit --queues 1 --broker a");
    cli.text("topic create archive --perm r --broker a");
    cli.text("produce audit 1 2");
    cli.text("user create app --password app-password");
    Cli { user: Some(("app", "app-password")), ..cli }.fails("drain a --yes", 1, "NO_PERMISSION");
    cli.fails("drain a", 2, "pass --yes");
    cli.fails("retire a --yes", 1, "run `skylark drain a`");
    let route = |topic| cli.json(&format!("admin topicRoute -t {topic}"))[0].clone();
    let before = ["audit", "archive", "TBW102"].map(route);
    let interrupt_drain = || {
        cli.text(&format!("produce audit {} --delay 1h", ["later"; 4].join(" ")));
        let _drain = Running::start(cli, "a");
        wait_until_only_unread(cli, "a");
    };
    interrupt_drain();
    assert_ne!(route("audit"), before[0]);
    cli.text("drain a --undo --timeout 1m");
    assert_eq!(["audit", "archive", "TBW102"].map(route), before);

    interrupt_drain();
    cli.text("retire a --yes");
    assert_eq!(owed(cli, "b", ["timers"]), [8]);
    let status = String::from_utf8(cli.run("status", b"").stdout).expect("UTF-8");
    assert!(status.contains("lost 2 unconsumed messages of topic audit, because their broker was retired"), "{status}");
    cli.run("status --acknowledge", b"");
    cli.text("status");
}

#[test]
fn retiring_a_stopped_broker_reports_an_unknown_loss() {
    let mut cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv.clone(), brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    cluster.stop(1);
    assert_eq!(cli.json("retire broker-1 --yes")["abandoned"], Value::Null);
    let status = String::from_utf8(cli.run("status", b"").stdout).expect("UTF-8");
    assert!(status.contains("lost an unknown number of messages"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_of_a_raft_group_under_load_loses_and_reorders_nothing() {
    let cluster = Cluster::raft(3);
    let _target = cluster.start_broker("target", "");
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    wait_for_brokers(cli, "g,target");
    cli.create_topic("keyed", 2);
    cli.create_topic("delayed", 2);
    cli.text("topic create inbox --type LITE --broker g");
    let client = Client::connect(cli.namesrv).await.expect("connect");
    let producer = client.producer("p").expect("a producer");
    let consumers = [
        client.consumer("ordered", "keyed").ordered(),
        client.reader("inbox").lite("ann"),
        client.consumer("workers", "inbox").lite_topics(["ann"]),
        client.consumer("timers", "delayed"),
        client.reader("inbox").lite("bob"),
    ];
    let total = tokio::sync::watch::Sender::new(usize::MAX);
    let mut tasks = Vec::new();
    for builder in consumers {
        let consumer = builder.from(StartFrom::First).start().expect("a consumer");
        tasks.push(tokio::spawn(receive_all(consumer, total.subscribe())));
    }
    let mut drain = None;
    let mut sent = 0;
    let mut is_done = false;
    while !is_done {
        is_done = sent > 50 && drain.get_or_insert_with(|| Running::start(cli, "g")).is_done();
        let message = |topic| OutgoingMessage::new(topic, sent.to_string());
        let delay = sent as u64 % 30 * 100;
        for message in [
            message("keyed").by("d"),
            message("inbox").lite("ann"),
            message("delayed").delay(Duration::from_millis(delay)),
            message("inbox").lite("bob").delay(Duration::from_millis(delay)),
        ] {
            let send = async { while producer.send(message.clone()).await.is_err() {} };
            tokio::time::timeout(TIMEOUT, send).await.expect("a successful send");
        }
        sent += 1;
    }
    total.send_replace(sent);
    for (index, task) in tasks.into_iter().enumerate() {
        let received = tokio::time::timeout(TIMEOUT, task).await;
        let received = received.unwrap_or_else(|_| panic!("consumer {index} lacks messages")).expect("a result");
        assert!(index > 2 || received.is_sorted(), "consumer {index}: {received:?}");
    }
    cli.text("status");
}

/// Returns the numbers in the order of their first delivery, once there are `total`.
async fn receive_all(mut consumer: Consumer, mut total: tokio::sync::watch::Receiver<usize>) -> Vec<usize> {
    let mut seen = BTreeSet::new();
    let mut numbers = Vec::new();
    while numbers.len() < *total.borrow() {
        tokio::select! {
            _ = total.changed() => {}
            Some(message) = consumer.next() => {
                let number = message.text().and_then(|text| text.parse::<usize>().ok()).expect("a number");
                numbers.extend(seen.insert(number).then_some(number));
                message.ack();
            }
        }
    }
    numbers
}

#[test]
fn lite_topics_stay_while_a_drain_waits_for_a_group() {
    let cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    cli.text("topic create inbox --type LITE --broker broker-1");
    cli.text("topic create orders --queues 1");
    cli.text("produce orders 1 2");
    cli.text("produce inbox 0 --lite ann");
    cluster.node(1).connect().commit("stopped", "orders", 0, 0);
    assert!(!cli.run("drain broker-1 --yes --timeout 2s", b"").status.success());
    cli.text("drain broker-1 --undo");
    assert_eq!(cli.json("produce inbox 1 --lite ann")["broker"], "broker-1");
}

#[test]
fn former_home_takes_lite_messages_again_when_the_new_one_is_retired() {
    let mut cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv.clone(), brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    cli.text("topic create inbox --type LITE --broker broker-1");
    cli.text("topic create audit --broker broker-1");
    cli.text("produce inbox 0 --lite ann");
    cli.text("produce audit 1 2");
    let drain = Running::start(cli, "broker-1");
    wait_until_only_unread(cli, "broker-1");
    drop(drain);
    cli.text("drain broker-1 --undo");
    assert!(!cli.text("status").contains("inbox"));
    cluster.stop(0);
    cli.text("retire broker-0 --yes");
    assert_eq!(cli.json("produce inbox 1 --lite ann")["broker"], "broker-1");
}

#[test]
fn event_ids_of_a_lost_broker_stay_valid_after_its_retirement() {
    let mut cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv.clone(), brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    crate::catalog::Operator(cli.namesrv.into(), "").own("broker-0");
    cli.text("topic create inbox --type LITE --broker broker-1");
    cli.text("produce inbox old --lite ann");
    let paths = ["/topics/inbox/ann?from=first", "/topics/inbox?from=first"];
    let ids = paths.map(|path| stream(&cluster.node(1).broker, path, &[]).expect("message").id);
    // A broker reports a new topic to the catalog after it has responded, and `retire` reads the topics from there.
    crate::catalog::Operator(cli.namesrv.into(), "").settled(3);
    cluster.stop(1);
    cli.text("retire broker-1 --yes");
    cli.text("produce inbox new --lite ann");
    for ((path, id), notice) in paths.into_iter().zip(ids).zip(["gap", "warning"]) {
        let mut events = stream(&cluster.node(0).broker, path, &[&format!("Last-Event-ID: {id}")]);
        events.expect(notice);
        assert_eq!(events.body(), "new");
    }
}

#[test]
fn lite_event_id_stays_valid_through_two_drains() {
    let cluster = Cluster::builder().masters(3).start();
    let run = |line| crate::cli_status::run_ok(&cluster.namesrv.namesrv, line);
    crate::cli_status::wait_for_status(&cluster.namesrv.namesrv, "--expect broker-0,broker-1,broker-2", 0, &[]);
    run("topic create inbox --type LITE --broker broker-0");
    run("produce inbox 0 1 --lite ann");
    let id = stream(&cluster.node(0).broker, "/topics/inbox/ann?from=first", &[]).expect("message").id;
    let is_on_1 = run("drain broker-0 --yes").stdout.contains("goes to broker-1");
    run(if is_on_1 { "drain broker-1 --yes" } else { "drain broker-2 --yes" });
    let last = &cluster.node(if is_on_1 { 2 } else { 1 }).broker;
    assert_eq!(stream(last, "/topics/inbox/ann", &[&format!("Last-Event-ID: {id}")]).body(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_continue_while_an_undo_waits_for_a_transaction() {
    let cluster = Cluster::builder().masters(2).start();
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    wait_for_brokers(cli, "broker-0,broker-1");
    cli.text("topic create jobs --queues 1 --broker broker-1");
    cli.text("topic create inbox --type LITE --broker broker-1");
    cli.text("produce inbox 0 --lite ann");
    let producer = Client::connect(cli.namesrv).await.expect("connect").producer("p").expect("a producer");
    let transaction = producer.begin(OutgoingMessage::new("jobs", "open")).await.expect("begin");
    let drain = Running::start(cli, "broker-1");
    let is_sealed = || cluster.node(1).connect().send("jobs", 0, "", b"x").expect("a response").is_err();
    wait_for("the lite topics to move", TIMEOUT, || {
        cluster.node(1).connect().topics().to_string().contains(r#""lite.since":"moved""#).then_some(())
    });
    drop(drain);
    cli.text("topic update jobs --perm rw --broker broker-1 --yes");

    let mut undo = cli.command("drain broker-1 --undo");
    let mut undo = Running(undo.stderr(std::process::Stdio::piped()).spawn().expect("run skylark"));
    let mut progress = std::io::BufRead::lines(std::io::BufReader::new(undo.0.stderr.take().expect("a pipe")));
    assert!(progress.any(|line| line.expect("a line").contains("wait for their producers")));
    wait_for("a send", TIMEOUT, || (!is_sealed()).then_some(()));
    assert!(!undo.is_done());
    transaction.commit().await.expect("commit");
    wait_for("the undo", TIMEOUT, || undo.is_done().then_some(()));
}
