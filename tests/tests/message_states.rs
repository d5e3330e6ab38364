//! Follows one order through every state with every kind of consumer, on two brokers whose oldest messages are deleted.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skylark::client::{Allocation, Client, ClientConfig, OutgoingMessage, config};
use skylark_tests::{Cluster, GrpcClient, Java, Random, wait_for};
use tokio::runtime::Runtime;

use crate::cli_nouns::Cli;
use crate::grpc_clients::driver::{self, Driver};

const TIMEOUT: Duration = Duration::from_mins(1);
const KINDS: [&str; 7] =
    ["java-pull", "java-pop", "java-ordered", "grpc-push", "rust-pull", "rust-pop", "rust-ordered"];
/// The states whose groups start before the order is sent.
const STATES: [&str; 6] = ["waiting", "inFlight", "failed", "deadLettered", "filtered", "passed"];

#[test]
fn where_reports_each_state_for_each_kind_of_consumer() {
    let java = Java::Cases5.prepare();
    let driver = Driver::start(GrpcClient::Java);
    let runtime = Runtime::new().expect("a runtime");
    let mut cluster =
        Cluster::builder().masters(2).settings("maxLogBytes=15728640\nmappedFileSizeCommitLog=5242880\n").start();
    let namesrv = cluster.namesrv.namesrv.clone();
    let cli = Cli { namesrv: &namesrv, brokers: 2, user: None };
    cli.wait_until("status", "/brokers/1/state", "up");
    cli.create_topic("orders", 1);
    let client = runtime
        .block_on(Client::connect_with(ClientConfig { send_timeout: 30_000, ..config(&namesrv) }))
        .expect("connect");
    let producer = client.producer("shop").expect("a producer");
    let send = |message| runtime.block_on(producer.send(message)).expect("send");
    (0..34).for_each(|n| _ = send(OutgoingMessage::new("orders", Random::new(n).bytes(1 << 20))));

    let mut jvm = java
        .command(cluster.dir.path(), "skylark.tests.States")
        .arg(&namesrv)
        .stdin(Stdio::piped())
        .spawn()
        .expect("run java");
    let mut listeners = BTreeMap::new();
    let mut start = |state: &'static str| {
        for kind in KINDS {
            let group = format!("{kind}-{state}");
            let tags = if state == "filtered" { "refund" } else { "*" };
            let retries = if state == "deadLettered" { "1s --retry-max-times 0" } else { "1h" };
            cli.text(&format!("group create {group} --retry-policy {retries}"));
            if kind == "java-pop" {
                cli.text(&format!("admin setConsumeMode -c DefaultCluster -t orders -g {group} -m POP"));
            }
            match &kind[..4] {
                "java" => writeln!(jvm.stdin.as_mut().expect("stdin is piped"), "{group}").expect("start a consumer"),
                "rust" => drop(runtime.spawn(consume(client.clone(), group, tags))),
                _ => {
                    let listener = open(&driver, cli, json!({ "kind": "push", "group": group, "tags": tags }));
                    listener.consume(if state == "filtered" { 0 } else { 2 });
                    listeners.insert(state, listener);
                }
            }
        }
    };
    STATES.into_iter().for_each(&mut start);
    for group in KINDS.iter().flat_map(|kind| STATES.map(|state| format!("{kind}-{state}"))) {
        cli.wait_until(&format!("group describe {group}"), "/queues/1/lag", 0);
        cli.wait_until(&format!("group describe {group}"), "/lag", 0);
        if group.ends_with("waiting") {
            cli.text(&format!("group update {group} --consume-enable false"));
        }
    }
    // This message ends the long polls that the disabled groups have open.
    send(OutgoingMessage::new("orders", "a plum").by("alice"));
    let sent = send(OutgoingMessage::new("orders", "an apple").tag("order").key("order-4711").by("alice"));
    // A new pop group of Apache's clients begins at the last message of each queue.
    send(OutgoingMessage::new("orders", "a pear").key("order-4712").by("alice"));
    start("beforeStart");
    for state in ["failed", "deadLettered", "passed"] {
        listeners[state].consume_with(3, |message| state == "passed" || message["body"] != "an apple");
    }
    check_states(cli);
    for id in [&sent.message_id, &sent.offset_message_id] {
        assert_eq!(cli.json(&format!("where {id}"))["messages"][0]["messageId"], *sent.message_id);
    }

    check_remedies(cli, &sent.queue.broker);
    runtime.block_on(schedule(&client));
    check_deferred(cli, &driver);

    cluster.kill(usize::from(&*sent.queue.broker == "broker-1"));
    cli.wait_until("status", "/summary/omitted/0/reason", "it is not registered");
    for line in [
        "where order-4711",
        "where order-4711 -t orders",
        "group list",
        "dlq list",
        "dlq resend rust-pull-deadLettered --all --yes",
        "topic describe orders",
    ] {
        assert!(cli.fails(&format!("{line} --json"), 1, "it is down").contains(r#""complete":false"#));
    }
    cli.fails("query orders --key order-4711", 1, "is down, so the result omits it");
    jvm.wait().expect("java exits at the end of its input");
}

fn open<'a>(driver: &'a Driver, cli: Cli<'_>, mut arguments: Value) -> driver::Client<'a> {
    arguments["endpoint"] = cli.namesrv.into();
    arguments["topics"] = json!(["orders"]);
    driver.open(arguments).expect("open a gRPC client")
}

async fn consume(client: Client, group: String, tags: &str) {
    let retries = if group.ends_with("deadLettered") { 0 } else { 1000 };
    let builder = client.consumer(&group, "orders").from(skylark::client::StartFrom::Last).tags(tags).retries(retries);
    let builder = match group.split('-').nth(1) {
        Some("pop") => builder.allocation(Allocation::Pop),
        Some("ordered") => builder.ordered(),
        _ => builder,
    };
    let mut consumer = builder.start().expect("a consumer");
    while let Some(message) = consumer.next().await {
        if group.ends_with("passed") || message.keys().all(|key| key != "order-4711") {
            message.ack();
        } else if group.ends_with("inFlight") {
            std::future::pending::<()>().await;
        } else {
            message.nack_with_error("no stock");
        }
    }
}

fn outcomes(cli: Cli<'_>, key: &str) -> BTreeMap<String, Value> {
    let groups: Vec<Value> =
        serde_json::from_value(cli.json(&format!("where {key}"))["messages"][0]["groups"].take()).expect("groups");
    groups.into_iter().map(|it| (it["group"].as_str().expect("a name").into(), it)).collect()
}

fn check_states(cli: Cli<'_>) {
    let started = Instant::now();
    let found = wait_for("every state", 2 * TIMEOUT, || {
        let found = outcomes(cli, "order-4711");
        // Java's ordered consumer retries without telling the broker.
        let is_right = |group: &str, status: &str| {
            if group == "java-ordered-failed" { status == "inFlight" } else { group.ends_with(status) }
        };
        let mut wrong: Vec<_> =
            found.iter().map(|(group, it)| (group, it["status"].as_str().expect("a status"))).collect();
        wrong.retain(|(group, status)| !is_right(group, status));
        assert!(wrong.iter().all(|(_, status)| *status != "passed") && started.elapsed() < TIMEOUT, "{wrong:?}");
        (wrong.is_empty() && found.len() == KINDS.len() * (STATES.len() + 1)).then_some(found)
    });
    for kind in KINDS.into_iter().filter(|kind| *kind != "java-ordered") {
        assert!(found[&format!("{kind}-failed")]["nextAttemptAt"].is_i64(), "{kind}");
        let describe = format!("group describe {kind}-failed");
        cli.wait_until(&describe, "/diagnosis/retrying", 1);
        cli.wait_until(&describe, "/diagnosis/errors/0/text", if kind.starts_with("rust") { "no stock" } else { "" });
    }
}

fn check_remedies(cli: Cli<'_>, broker: &str) {
    let blocked = ["java-ordered-failed", "rust-ordered-failed", "grpc-push-failed"];
    for group in blocked {
        let skip = format!("group skip {group} --topic orders --broker {broker} --queue 0");
        assert!(cli.text(&format!("{skip} --dry-run")).contains("an apple"));
        cli.fails(&format!("{skip} --offset 0 --yes"), 1, "is not at offset 0");
        assert_eq!(cli.json(&format!("{skip} --yes"))["message"]["keys"], "order-4711");
    }
    for group in blocked {
        cli.wait_until(&format!("group describe {group}"), "/lag", 0);
        assert_eq!(outcomes(cli, "order-4711")[group]["status"], "deadLettered");
    }
    let dlq = |line: &str| cli.json(&format!("dlq {line} --group rust-ordered-failed"));
    for (filter, count) in
        [("--key order-4711 --reason STOCK --from 1h", 1), ("--key order", 0), ("--reason timeout", 0), ("--to 1h", 0)]
    {
        assert_eq!(dlq(&format!("list {filter}"))["selected"], count, "{filter}");
    }
    assert_eq!(dlq("export --reason skipped")["body"], "an apple");
    assert_eq!(dlq("dismiss --key order-4711 --yes")["dismissed"], 1);
    let list = dlq("list");
    assert_eq!([&list["pending"], &list["resent"], &list["dismissed"]], [0, 0, 1]);
    cli.fails("group unsubscribe rust-pull-passed --topic orders --yes", 1, "stop it first");
}

async fn schedule(client: &Client) {
    let producer = client.producer("shop").expect("a producer");
    let order = |key| OutgoingMessage::new("orders", "x").key(key);
    producer.send(order("scheduled").delay_level(18)).await.expect("send");
    producer.send(order("scheduled").delay(Duration::from_hours(2))).await.expect("send");
    let (sent, handle) =
        producer.send_recallable(order("recalled").delay(Duration::from_hours(2))).await.expect("send");
    producer.recall(&sent, &handle).await.expect("recall");
}

fn check_deferred(cli: Cli<'_>, driver: &Driver) {
    let producer = open(driver, cli, json!({ "kind": "producer" }));
    for (key, end) in [("uncommitted", None), ("rolledBack", Some("rollback")), ("stored", Some("commit"))] {
        let message = json!({ "topic": "orders", "body": "x", "keys": [key] });
        let transaction = producer.call("begin", json!({}));
        producer.call("send", json!({ "message": message, "transaction": transaction }));
        if let Some(end) = end {
            driver.call(end, &transaction, json!({})).expect(end);
        }
    }
    for (state, count) in [("scheduled", 2), ("recalled", 1), ("uncommitted", 1), ("rolledBack", 1), ("stored", 1)] {
        cli.wait_until(&format!("where {state}"), "/messages/0/state", state);
        let messages: Vec<Value> =
            serde_json::from_value(cli.json(&format!("where {state}"))["messages"].take()).expect("a list");
        assert_eq!(messages.len(), count, "{messages:?}");
        assert!(messages.iter().all(|it| it["state"] == state && (state != "scheduled" || it["dueAt"].is_i64())));
    }
    cli.fails("where order-1", 1, "no message in");
}
