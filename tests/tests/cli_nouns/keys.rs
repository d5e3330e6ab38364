//! Tests that a sharding key stays in its queue while a broker is down (ORD-6), and moves only in order (ORD-7).

use std::io::{BufRead as _, BufReader};
use std::process::Child;

use serde_json::{Value, json};
use skylark::client::{Client, OutgoingMessage, Producer};
use skylark_tests::{Cluster, Connection, Server, wait_for};
use tokio::runtime::Runtime;

use super::{Cli, TIMEOUT, column};
use crate::http_topics::client::post;

/// The Java hashes of these keys select four consecutive queues.
const KEYS: [&str; 4] = ["0", "1", "2", "3"];

fn start_broker(cluster: &Cluster, name: &str) -> Server {
    let broker = cluster.start_broker(name, "");
    wait_for_broker(cluster, name, true);
    broker
}

fn wait_for_broker(cluster: &Cluster, name: &str, is_up: bool) {
    let mut namesrv = Connection::connect(&cluster.namesrv.namesrv).expect("connect");
    wait_for("the broker's route", TIMEOUT, || (namesrv.has_route(name) == is_up).then_some(()));
}

struct Sender {
    producer: Producer,
    runtime: Runtime,
}

impl Sender {
    fn new(namesrv: &str) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let producer = runtime.block_on(async { Client::connect(namesrv).await?.producer("p") }).expect("a producer");
        Self { producer, runtime }
    }

    /// Returns the broker and the queue of a send, such as `a0`, or `-` if it fails.
    fn send(&self, topic: &str, key: &str) -> String {
        let sent = self.runtime.block_on(self.producer.send(OutgoingMessage::new(topic, "x").by(key)));
        sent.map_or("-".into(), |sent| format!("{}{}", sent.queue.broker, sent.queue.id))
    }
}

/// Like [`Sender::send`], over HTTP.
fn send_http(address: &str, path: &str) -> String {
    let response = post(address, path, &[], b"x");
    match response.header("location") {
        Some(location) => send_http(location.split('/').nth(2).expect("a host"), path),
        None if response.status == 503 => "-".into(),
        None => format!("{}{}", response.json["broker"].as_str().expect("a receipt"), response.json["queue"]),
    }
}

#[test]
fn keys_and_topics_stay_with_a_broker_that_is_down() {
    let cluster = Cluster::builder().start();
    let [a, b] = ["a", "b"].map(|name| start_broker(&cluster, name));
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    let operator = crate::catalog::Operator(cli.namesrv.into(), "");
    operator.own("b");
    cli.text("topic create both --queues 2");
    cli.text("topic create fifo --queues 2 --type FIFO");
    cli.text("topic create pinned --broker a");
    operator.settled(3);
    a.kill();
    wait_for_broker(&cluster, "a", false);

    let sender = Sender::new(cli.namesrv);
    assert_eq!(KEYS.map(|key| sender.send("both", key)), ["-", "-", "b0", "b1"]);
    assert_eq!(sender.send("pinned", "0"), "-");
    cli.text("produce fifo unkeyed");
    for address in [cli.namesrv, &b.broker] {
        assert_eq!(KEYS.map(|key| send_http(address, &format!("/topics/both?orderKey={key}"))), ["-", "-", "b0", "b1"]);
        assert_eq!(["/topics/pinned", "/topics/pinned?orderKey=0"].map(|path| send_http(address, path)), ["-", "-"]);
        assert_ne!(send_http(address, "/topics/fifo"), "-");
    }
    assert!(!b.connect().topics().to_string().contains("pinned"));
    let order_conf = |topic| {
        let fields = [("topic", topic), ("acceptStandardJsonOnly", "true")];
        let route = Connection::connect(cli.namesrv).expect("connect").call_ok(105, &fields);
        serde_json::from_slice::<Value>(&route.body).expect("JSON")["orderTopicConf"].take()
    };
    assert_eq!(["both", "fifo"].map(order_conf), [Value::Null, json!("a:2;b:2")]);
    cli.fails("topic update both --queues 4 --keep-order", 1, "a is not a registered master");

    let a = start_broker(&cluster, "a");
    assert_eq!(KEYS.map(|key| sender.send("both", key)), ["a0", "a1", "b0", "b1"]);
    a.kill();
    wait_for_broker(&cluster, "a", false);
    cli.text("retire a --yes");
    wait_for("the key to move", TIMEOUT, || (sender.send("both", "0") == "b0").then_some(()));
}

#[test]
fn new_broker_gets_the_existing_settings() {
    let cluster = Cluster::builder().start();
    let _b = start_broker(&cluster, "b");
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    let create =
        |topic| cli.json(&format!("topic create {topic} --queues 3 --retention 2h"))["brokers"][0]["after"].take();
    let [created, extended] = ["created", "extended"].map(create);
    cli.text("topic create inbox --type LITE");
    assert!(send_http(cli.namesrv, "/topics/extended/alice").starts_with('b'));
    let _a = start_broker(&cluster, "a");

    cli.fails("topic create created --dry-run", 0, "moves the sharding keys");
    assert_eq!(cli.json("topic create created --broker a")["brokers"][0]["after"], created);
    cli.fails("topic extend inbox --broker a", 1, "LITE");
    cli.fails("topic extend missing --broker a", 1, "not found");
    cli.fails("topic extend --all --broker a --dry-run", 0, "moves the sharding keys of topic extended");
    let topics = &cli.json("topic extend --all --broker a")["topics"];
    assert_eq!(column(topics, "added"), [false, true]);
    assert_eq!(topics[1]["after"], extended);
    assert!(send_http(cli.namesrv, "/topics/extended/alice").starts_with('b'));
}

fn wait_for_progress(command: &mut Child, text: &str) {
    let mut lines = BufReader::new(command.stderr.as_mut().expect("stderr is piped")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains(text)), "the command ended without printing {text:?}");
}

#[test]
fn keys_move_only_after_their_messages_are_consumed() {
    let cluster = Cluster::builder().start();
    let [a, _b] = ["a", "b"].map(|name| start_broker(&cluster, name));
    let cli = Cli { namesrv: &cluster.namesrv.namesrv, brokers: 2, user: None };
    crate::catalog::Operator(cli.namesrv.into(), "").own("b");
    cli.text("topic create t --queues 1 --broker a");
    cli.text("group create g");
    let stale = Sender::new(cli.namesrv);
    let path = "/topics/t?orderKey=1";
    assert_eq!(stale.send("t", "1"), "a0");
    a.connect().commit("g", "t", 0, 0);

    let extend = || cli.command("topic extend t --broker b --keep-order").spawn().expect("run skylark");
    let mut command = extend();
    wait_for_progress(&mut command, "keyed sends continue; waiting for group g (1 left)");
    assert_eq!(send_http(&a.broker, path), "a0");
    a.connect().commit("g", "t", 0, 1);
    wait_for_progress(&mut command, "keyed sends are paused");
    command.kill().expect("interrupt the command");
    command.wait().expect("wait for skylark");

    a.kill();
    wait_for_broker(&cluster, "a", false);
    let a = start_broker(&cluster, "a");
    post(&a.broker, path, &[], b"x").assert_error(503, "unavailable", "paused");
    assert_eq!(send_http(&a.broker, "/topics/t"), "a0");
    assert!(String::from_utf8_lossy(&cli.run("status --json", b"").stdout).contains("keys-paused"));
    cli.fails("topic update t --queues 1 --broker b", 1, "not found");
    let stale = Sender::new(cli.namesrv);
    assert_eq!(stale.send("t", "1"), "-");

    a.connect().commit("g", "t", 0, 3);
    assert!(extend().wait_with_output().expect("wait for skylark").status.success());
    assert_eq!(stale.send("t", "0"), "a0");
    let accepted = |queue: String| (queue != "-").then_some(queue);
    assert_eq!(wait_for("a send", TIMEOUT, || accepted(stale.send("t", "1"))), "b0");
    assert_eq!(wait_for("an HTTP send", TIMEOUT, || accepted(send_http(&a.broker, path))), "b0");
    assert!(!cli.text("topic describe t").contains("keys.moving"));
}

#[test]
fn moving_keys_does_not_wait_for_the_offsets_that_a_drain_leaves() {
    let cluster = Cluster::builder().combined().start();
    let run = |line| crate::cli_status::run_ok(&cluster.namesrv.namesrv, line);
    run("topic create orders --queues 1");
    run("produce orders x");
    cluster.namesrv.connect().commit("CID_RMQ_SYS_DRAIN", "orders", 0, 0);
    assert!(run("topic update orders --queues 2 --keep-order").stdout.contains("1 -> 2"));
}
