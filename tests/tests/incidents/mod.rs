//! Stages incidents and harmless situations in virtual time, and checks that every report agrees on each: the findings
//! that `skylark status` and the console's Overview list, the cause on the group's page, and the alert rules.

mod stage;

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};
use skylark_admin::diagnosis::{GroupDiagnosis, diagnose, survey};
use skylark_core::wire::request::{QueueRef, Request};
use skylark_tests::TempDir;

use self::stage::Handler::{
    self, Fails, FailsPoison, Hangs, HangsOnPoison, PostponesPoison, RarelyFails, RejectsPoison, Succeeds,
};
use self::stage::Mode::{self, Broadcast, Ordered, Pop, Pull, Worker};
use self::stage::{SCRAPE_SECONDS, SINGLE, Stage};
use crate::deploy::monitoring::is_prometheus_installed;

const RULES: &str = include_str!("../../../deploy/monitoring/alerts.yml");

/// A name, the staging, the minutes until the check, and the expected reports. Those have the form
/// `status | kinds | the cause for the group billing | alerts that have fired | a part of a finding's text`.
type Case = (&'static str, fn(&mut Stage), u64, &'static str);

const FAILING: &str = "degraded | group-failing | failing | ConsumerFailing | the database is down";
const HEALTHY: &str = "healthy | | fine | | group tryout has not read old";

#[rustfmt::skip]
const INCIDENTS: &[Case] = &[
    ("a pull consumer fails", |it| start_failing(it, Pull), 1, FAILING),
    ("a pop consumer fails", |it| start_failing(it, Pop), 1, FAILING),
    ("a worker fails", |it| start_failing(it, Worker), 1, FAILING),
    ("a broadcasting consumer fails", |it| start_failing(it, Broadcast), 1, FAILING),
    ("an ordered consumer fails", |it| start_failing(it, Ordered), 1,
        "degraded | group-failing | failing | ConsumerBlocked ConsumerFailing | the database is down"),
    ("failures continue through a failover", |it| { start_failing(it, Pull); restart_all(it) }, 1, FAILING),
    ("a worker keeps crashing", |it| (0..12).for_each(|_| crash(it)), 0,
        "degraded | group-failing | failing | ConsumerFailing | the consumer disconnected"),
    ("a message blocks an ordered queue", |it| poison(it, Ordered, HangsOnPoison), 1,
        "degraded | group-blocked | blocked | ConsumerBlocked | has been blocked"),
    ("a handler hangs", |it| _ = it.consume(Pull, Hangs), 16,
        "degraded | group-blocked | blocked | ConsumerBlocked ConsumerLagging | has been blocked"),
    ("a quiet topic fails beside a busy one", fail_quiet_topic, 0,
        "degraded | group-failing | failing | ConsumerFailing | deliveries from old"),
    ("one message keeps failing", |it| poison(it, Pull, FailsPoison), 1,
        "healthy | group-retrying | fine | | a message of orders that has failed 3 times"),
    ("a topic is misspelled", |it| { run_well(it); it.subscribe(("billing", "oders", "*"), Worker, Succeeds); }, 1,
        "healthy | group-topic-missing | fine | | topic oders, which does not exist"),
    ("no worker matches a job", |it| { run_well(it); it.subscribe(("skylark-jobs-orders", "orders", "rare"), Worker, Succeeds); }, 1,
        "healthy | group-lagging group-unmatched | fine | | no consumer's filter matches"),
    ("the consumer is gone, and the brokers restart", |it| { stop_consumer(it); restart_all(it) }, 15,
        "healthy | group-lagging | noConsumers | ConsumerLagging | no consumer is connected"),
    ("a dead letter", |it| poison(it, Pull, RejectsPoison), 1,
        "healthy | dead-letters | fine | DeadLetters | 1 pending dead letter"),
    ("subscriptions differ", subscribe_differently, 7,
        "healthy | group-conflict | fine | SubscriptionConflict | different subscriptions"),
    ("retention overtakes a group", overtake_group, 1, "degraded | messages-lost | fine | MessagesLost | billing"),
    ("a group is abandoned", |it| { it.set_attribute("old", "reserve.time", "-1"); run_well(it) }, 12,
        "healthy | backlog-kept | fine | BacklogKept | has not yet committed the oldest messages of topic [old]"),
    ("a broker is down", |it| { run_well(it); it.world.kill(SINGLE) }, 3,
        "degraded | broker-missing | unknown | NoMaster ServerDown | no broker named b"),
    ("a Raft node is down", |it| { run_well(it); it.world.kill(1) }, 6,
        "degraded | member-down | fine | RaftNoRedundancy ServerDown | member n0"),
    ("a Raft group has no majority", |it| { run_well(it); it.world.kill(1); it.world.kill(2) }, 3,
        "degraded | member-down no-leader | unknown | NoMaster ServerDown | 1 of 3 members"),
    ("a broker cannot register", |it| { run_well(it); it.world.isolate(SINGLE, &[0]) }, 4,
        "degraded | broker-missing | unknown | BrokerNotRegistered | no broker named b"),
    ("a broker is read-only", make_read_only, 6, "degraded | read-only | fine | BrokerReadOnly | brokerPermission"),
    ("a disk is full", fill_disk, 2, "degraded | disk-full | fine | DiskFull | 100% full"),
];

#[rustfmt::skip]
const HARMLESS: &[Case] = &[
    ("an abandoned group, and a group that has left a topic", run_well, 16, HEALTHY),
    ("the log turns over", |it| { run_well(it); it.set_attribute("bulk", "reserve.bytes", "1"); it.overwrite_log("bulk") }, 2, HEALTHY),
    ("an idle topic", |it| { poison(it, Ordered, Succeeds); it.has_traffic = false }, 16, HEALTHY),
    ("a rolling restart", |it| { run_well(it); restart_all(it) }, 16, HEALTHY),
    ("a NameServer restarts", |it| { run_well(it); it.world.kill(0); it.world.restart_namesrv(0) }, 3, HEALTHY),
    ("a deploy", |it| { stop_consumer(it); run_well(it) }, 2, HEALTHY),
    ("one worker crashes", |it| { crash(it); it.consume(Worker, Succeeds); }, 2, HEALTHY),
    ("rare failures", |it| _ = it.consume(Pull, RarelyFails), 5, HEALTHY),
    ("a job waits for its retry", |it| poison(it, Worker, PostponesPoison), 16, HEALTHY),
    ("a filter matches nothing", |it| _ = it.subscribe(("billing", "orders", "rare"), Ordered, Succeeds), 3, HEALTHY),
    ("members on different topics", |it| { run_well(it); it.subscribe(("billing", "old", "*"), Worker, Succeeds); }, 7, HEALTHY),
    ("members with different modes", |it| { run_well(it); it.consume(Worker, Succeeds); }, 7, HEALTHY),
    ("a broadcasting group", |it| _ = it.consume(Broadcast, Succeeds), 2, HEALTHY),
];

#[test]
fn reports_agree_on_incidents() {
    check(INCIDENTS);
}

#[test]
fn harmless_situations_raise_no_alarm() {
    check(HARMLESS);
}

#[test]
fn waiting_retries_are_counted_again_or_unknown_after_restarts() {
    for (mode, after) in [(Pull, Some(8)), (Worker, None)] {
        let mut stage = Stage::new();
        poison(&mut stage, mode, PostponesPoison);
        (0..7).for_each(|_| stage.send("orders", "poison"));
        stage.run(15);
        assert_eq!(group_page(&mut stage).activity.retrying, Some(8));
        restart_all(&mut stage);
        assert_eq!(group_page(&mut stage).activity.retrying, after);
        assert_eq!(group_page(&mut stage).cause().name(), after.map_or("unknown", |_| "retrying"));
    }
}

#[test]
fn remedies_outlast_restarts() {
    let mut stage = Stage::new();
    poison(&mut stage, Ordered, PostponesPoison);
    stage.run(60);
    let head = group_page(&mut stage).head().cloned().expect("a blocking message");
    stage.on_cluster(async |cluster| {
        let broker = cluster.brokers().into_iter().find(|it| it.name == head.broker).expect("the broker");
        let skip = || {
            cluster.skip_message(
                broker,
                "billing",
                QueueRef { topic: "orders", queue_id: head.queue as i32 },
                head.offset,
            )
        };
        skip().await.expect("skip");
        assert!(skip().await.is_err(), "a repeated request must not skip the next message");
        let queues = cluster.dead_letter_queues(Some("billing")).await;
        assert_eq!(cluster.dismiss(&[queues[0].select(false)]).await, 1);
        for group in ["tryout", "billing"] {
            cluster.unsubscribe(group, "old").await;
        }
        assert!(cluster.failures().is_empty(), "{:?}", cluster.failures());
    });
    for _ in 0..2 {
        stage.run(60);
        let found = stage.operate(async |cmd| diagnose(&survey::collect(&cmd, &[]).await));
        assert!(found.problems.is_empty() && found.notes.is_empty(), "{:?} {:?}", found.problems, found.notes);
        restart_all(&mut stage);
    }
}

#[test]
fn runtime_info_has_the_numbers_that_rocketmq_exporter_requires() {
    let address = skylark_test_cluster::address(SINGLE).to_string();
    let response = Stage::new().operate(async |cmd| cmd.request(&address, &Request::BrokerInfo).await);
    let info = response.expect("a response").json().expect("JSON");
    let keys = "dispatchMaxBuffer earliestMessageTimeStamp pullThreadPoolQueueCapacity queryThreadPoolQueueCapacity \
        remainTransientStoreBufferNumbs sendThreadPoolQueueCapacity startAcceptSendRequestTimeStamp";
    for key in keys.split(' ') {
        assert!(info["table"][key].as_str().is_some_and(|text| text.parse::<i64>().is_ok()), "{key}");
    }
}

fn run_well(stage: &mut Stage) {
    stage.consume(Pull, Succeeds);
    stage.run(30);
}

fn start_failing(stage: &mut Stage, mode: Mode) {
    let node = stage.consume(mode, Succeeds);
    stage.run(60);
    stage.handlers.insert(node, Fails);
}

fn poison(stage: &mut Stage, mode: Mode, handler: Handler) {
    stage.consume(mode, handler);
    stage.run(30);
    stage.send("orders", "poison");
}

fn stop_consumer(stage: &mut Stage) {
    let node = stage.consume(Pull, Succeeds);
    stage.run(30);
    stage.world.kill(node);
    stage.run(30);
}

fn overtake_group(stage: &mut Stage) {
    stop_consumer(stage);
    stage.set_attribute("orders", "reserve.bytes", "1");
    stage.overwrite_log("orders");
    run_well(stage);
}

fn crash(stage: &mut Stage) {
    let node = stage.consume(Worker, Hangs);
    stage.run(5);
    stage.world.kill(node);
}

fn restart_all(stage: &mut Stage) {
    for node in 1..=SINGLE {
        stage.world.stop(node);
        stage.world.run(3000);
        stage.world.restart_broker(node);
        stage.run(27);
    }
}

fn subscribe_differently(stage: &mut Stage) {
    run_well(stage);
    stage.has_traffic = false;
    stage.subscribe(("billing", "orders", "rare"), Mode::Custom, Succeeds);
}

fn fail_quiet_topic(stage: &mut Stage) {
    stage.on_cluster(async |cluster| cluster.unsubscribe("billing", "old").await);
    run_well(stage);
    stage.subscribe(("billing", "old", "*"), Worker, Fails);
    for _ in 0..60 {
        (0..40).for_each(|_| stage.send("orders", "busy"));
        stage.run(1);
    }
}

fn make_read_only(stage: &mut Stage) {
    run_well(stage);
    stage.operate(async |mut cmd| {
        let broker = skylark_test_cluster::address(SINGLE).to_string();
        cmd.flags.extend(
            [("brokerAddr", &*broker), ("key", "brokerPermission"), ("value", "4")].map(|(k, v)| (k.into(), v.into())),
        );
        cmd.run("updateBrokerConfig").await.expect("change the permission");
    });
}

fn fill_disk(stage: &mut Stage) {
    run_well(stage);
    stage.world.as_broker(SINGLE).store_mut().set_capacity(1000);
}

fn group_page(stage: &mut Stage) -> GroupDiagnosis {
    stage.on_cluster(async |cluster| cluster.diagnose_groups(&[cluster.group("billing").await]).await.remove(0))
}

fn check(cases: &[Case]) {
    let mut mismatches = Vec::new();
    let mut rule_tests = Vec::new();
    for (name, arrange, minutes, expected) in cases {
        let expected: Vec<_> = expected.split('|').map(str::trim).collect();
        let mut stage = Stage::new();
        arrange(&mut stage);
        stage.run(60 * minutes);
        let diagnosis = stage.operate(async |cmd| diagnose(&survey::collect(&cmd, &[]).await));
        let findings = || diagnosis.problems.iter().chain(&diagnosis.notes);
        let kinds: BTreeSet<_> = findings().filter(|it| it.severity() != "info").map(|it| it.kind).collect();
        let text = findings().map(|it| &*it.message).collect::<Vec<_>>().join("; ");
        let cause = match group_page(&mut stage).cause().name() {
            "none" | "keepingUp" | "retrying" => "fine",
            cause => cause,
        };
        let actual = [diagnosis.health.name(), &Vec::from_iter(kinds).join(" "), cause];
        if actual != expected[..3] || !text.contains(expected[4]) {
            mismatches.push(format!("{name}: {actual:?}: {text}"));
        }
        rule_tests.push(rule_test(name, &stage, expected[3]));
    }
    if is_prometheus_installed() {
        let dir = TempDir::new();
        let file = json!({ "rule_files": ["alerts.yml"], "evaluation_interval": "15s", "tests": rule_tests });
        std::fs::write(dir.join("alerts.yml"), RULES).expect("write the rules");
        std::fs::write(dir.join("test.yml"), file.to_string()).expect("write the test");
        let output =
            Command::new("promtool").args(["test", "rules"]).arg(dir.join("test.yml")).output().expect("run promtool");
        if !output.status.success() {
            mismatches.push(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into());
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// Returns a test for promtool in which the scraped metrics make exactly `alerts` fire.
fn rule_test(name: &str, stage: &Stage, alerts: &str) -> Value {
    let used = stage
        .series
        .iter()
        .filter(|(series, _)| series.split_once('{').is_some_and(|(metric, _)| RULES.contains(metric)));
    let input = used.map(|(series, samples)| {
        let values =
            (0..=stage.seconds / SCRAPE_SECONDS).map(|scrape| samples.get(&scrape).map_or("stale", |value| value));
        json!({ "series": series, "values": values.collect::<Vec<_>>().join(" ") })
    });
    let fired = |alert| json!({ "labels": format!("{{alertname=\"Skylark{alert}\"}}"), "value": 1 });
    json!({
        "interval": format!("{SCRAPE_SECONDS}s"),
        "input_series": input.collect::<Value>(),
        "promql_expr_test": [{
            "expr": format!("max by (alertname) (max_over_time(ALERTS{{alertstate='firing'}}[1h])) # {name}"),
            "eval_time": format!("{}s", stage.seconds),
            "exp_samples": alerts.split_whitespace().map(fired).collect::<Value>(),
        }],
    })
}
