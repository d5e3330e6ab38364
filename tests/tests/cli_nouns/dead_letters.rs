//! Tests `skylark dlq`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Output;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use skylark::client::{Allocation, Client, ClientConfig, Consumer, Credentials, OutgoingMessage, StartFrom, config};
use skylark_tests::{Options, Random, Server, TempDir, wait_for};

use super::{Cli, TIMEOUT, column, find, has_row};

/// The groups that fail, named after the way they consume.
const GROUPS: [&str; 3] = ["push", "pop", "ordered"];

/// Each kind of consumer gets its dead letters back unchanged, and no other group gets them.
pub fn check_resend(cli: Cli<'_>) {
    cli.create_topic("orders", 1);
    cli.text("admin updateSubGroup -c DefaultCluster -g bystander");
    tokio::runtime::Runtime::new().expect("a runtime").block_on(fail_and_resend(cli));
    assert_eq!(cli.json("topic describe orders")["messages"], 4, "the topic's other groups get no copy");
    let groups = cli.json("group list")["groups"].clone();
    assert!(!column(&groups, "group").contains(&json!("pop_orders")), "{groups}");
    assert_eq!(find(&groups, "group", "push")["deadLetters"], 0);
    assert!(has_row(&cli.text("dlq list"), "pop 0 4"));
    assert_eq!(cli.json("dlq list bystander")["messages"], json!([]));
    cli.fails("dlq resend typo --all --yes", 1, "group typo not found");

    // Without connected consumers, the mode follows from the group's offsets and topics.
    for (group, retry_topic) in [("push", "%RETRY%push"), ("pop", "%RETRY%pop_orders")] {
        cli.wait_until(&format!("group describe {group}"), "/members", 0);
        let id = &cli.json(&format!("dlq list {group} --include-resent --limit 1"))["messages"][0]["id"];
        let line = format!("dlq resend {group} --id {} --include-resent --yes", id.as_str().expect("an ID"));
        assert_eq!(cli.json(&line)["retryTopics"], json!({ retry_topic: 1 }));
    }
}

/// Checks the reasons that Skylark's broker has recorded in [`check_resend`].
pub fn check_reasons(cli: Cli<'_>) {
    for group in GROUPS {
        let message = &cli.json(&format!("dlq list {group} --include-resent"))["messages"][0];
        assert_eq!([&message["cause"], &message["error"]], ["handler", "no stock"], "{group}");
        assert!(message["attempts"] == 1 && message["consumer"].is_string(), "{message}");
    }
}

async fn fail_and_resend(cli: Cli<'_>) {
    let credentials = cli.user.map(|(name, password)| Credentials::new(name, password));
    let settings = ClientConfig { credentials, send_timeout: 30_000, request_timeout: 30_000, ..config(cli.namesrv) };
    let client = Client::connect_with(settings).await.expect("connect");
    let bodies = BTreeMap::from([
        ("small", b"apple".to_vec()),
        ("cjk", "订单".into()),
        ("long", b"pear ".repeat(10_000)),
        ("large", Random::new(1).bytes(4 << 20)),
    ]);
    let producer = client.producer("shop").expect("a producer");
    for (key, body) in &bodies {
        let mut message = OutgoingMessage::new("orders", body.clone());
        message.tag = Some("fruit".into());
        message.keys = vec![(*key).into()];
        message.properties.insert("color".into(), "red".into());
        producer.send(message).await.expect("send");
    }
    let mut consumers = GROUPS.map(|group| {
        let builder = client.consumer(group, "orders").from(StartFrom::First).tags("fruit").retries(0);
        match group {
            "pop" => builder.allocation(Allocation::Pop).start(),
            "ordered" => builder.ordered().start(),
            _ => builder.start(),
        }
        .expect("a consumer")
    });
    for consumer in &mut consumers {
        receive(consumer, &bodies, false).await;
    }
    for group in GROUPS {
        cli.wait_until(&format!("dlq list {group}"), "/pending", 4);
    }
    check_selection(cli);
    for (group, rest) in GROUPS.into_iter().zip([3, 4, 4]) {
        assert_eq!(cli.json(&format!("dlq resend --group {group} --all --yes"))["resent"], rest);
        assert_eq!(cli.json(&format!("dlq resend {group} --all"))["selected"], 0);
    }
    for consumer in &mut consumers {
        receive(consumer, &bodies, true).await;
    }
    for consumer in consumers {
        consumer.close().await;
    }
    client.close().await;
}

/// Receives each message once and checks it. Acks it if `succeed` is set, and otherwise nacks it.
async fn receive(consumer: &mut Consumer, bodies: &BTreeMap<&str, Vec<u8>>, succeed: bool) {
    let mut missing = bodies.clone();
    while !missing.is_empty() {
        let message =
            tokio::time::timeout(TIMEOUT, consumer.next()).await.expect("a message in time").expect("a message");
        let property = |name| message.properties.get(name);
        assert_eq!((&*message.topic, property("TAGS"), property("color")), ("orders", Some("fruit"), Some("red")));
        let key = property("KEYS").expect("a key");
        assert!(missing.remove(key) == message.body.clone().ok(), "{key} is a duplicate or has a different body");
        if succeed { message.ack() } else { message.nack_with_error("no stock") }
    }
}

/// Lists the four dead letters of the group `push`, and resends one of them.
fn check_selection(cli: Cli<'_>) {
    assert_eq!(find(&cli.json("dlq list")["groups"], "group", "ordered")["pending"], 4);
    assert_eq!(cli.json("group describe push")["deadLetters"], 4);
    let messages = &cli.json("dlq list push")["messages"];
    let long = find(messages, "keys", "long");
    assert!(long["bodySize"] == 50_000 && long["body"].as_str().is_some_and(|body| body.len() == 4096));
    assert_eq!(find(messages, "keys", "large")["body"], Value::Null);
    let id = find(messages, "keys", "cjk")["id"].as_str().expect("an ID");
    assert!(has_row(&cli.text("dlq list --group push"), &format!("{id} orders fruit cjk")));

    cli.fails("dlq resend push --all", 2, "resends 4 dead letters to group push");
    cli.fails(&format!("dlq resend push --id {id},TYPO --yes"), 1, "no dead letter with ID TYPO");
    assert_eq!(cli.json("dlq resend push --all --dry-run")["selected"], 4);
    for resent in [1, 0] {
        assert_eq!(cli.json(&format!("dlq resend push --id {id} --yes"))["resent"], resent);
    }
    let keys = column(&cli.json("dlq list push")["messages"], "keys");
    assert!(keys.len() == 3 && !keys.contains(&json!("cjk")), "{keys:?}");
}

#[test]
fn interrupted_resend_continues_and_loses_nothing() {
    const COUNT: usize = 600;
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let cli = Cli { namesrv: &server.namesrv, brokers: 1, user: None };
    cli.text("admin updateSubGroup -c DefaultCluster -g G");
    let mut conn = server.connect();
    for number in 0..COUNT {
        conn.start_send_with("%DLQ%G", 0, "RETRY_TOPIC\u{1}T\u{2}", number.to_string().as_bytes()).expect("send");
        assert_eq!(conn.read_response().expect("response").code, 0);
    }

    let output = resend_until_signal(cli, &server.broker, Signal::SIGKILL, 130);
    assert_eq!(output.status.code(), None, "{output:?}");
    assert_eq!(cli.json("dlq list G")["resent"], 100, "the last checkpoint");

    let output = resend_until_signal(cli, &server.broker, Signal::SIGINT, 10);
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert!(output.status.code() == Some(1) && report["interrupted"] == true, "{output:?}");
    let rest = 500 - report["resent"].as_u64().expect("a count");
    assert_eq!(cli.json("dlq resend G --all --yes")["resent"], rest);

    // Only the 29 messages between the checkpoint and the kill are duplicates.
    wait_for("the copies", TIMEOUT, || (conn.max_offset("%RETRY%G", 0) == COUNT as i64 + 29).then_some(()));
    let bodies: BTreeSet<_> = conn.pull_all("%RETRY%G", 0, 0).into_iter().map(|record| record.body).collect();
    assert_eq!(bodies.len(), COUNT);
}

/// Runs a resend through a proxy, which sends `signal` to the command when send-back number `at` arrives.
fn resend_until_signal(cli: Cli<'_>, broker: &str, signal: Signal, at: usize) -> Output {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let line = format!("dlq resend G --all --yes --json --broker {}", proxy.local_addr().expect("an address"));
    let child = cli.command(&line).spawn().expect("run skylark");
    let pid = Pid::from_raw(child.id() as i32);
    let mut broker = TcpStream::connect(broker).expect("connect to the broker");
    std::thread::spawn(move || {
        let mut send_backs = 0;
        for mut client in proxy.incoming().flatten() {
            while let Some(request) = read_frame(&mut client) {
                let is_send_back = String::from_utf8_lossy(&request).contains("originMsgId");
                send_backs += usize::from(is_send_back);
                if is_send_back && send_backs == at {
                    kill(pid, signal).expect("signal the command");
                    if signal == Signal::SIGKILL {
                        return;
                    }
                }
                broker.write_all(&request).expect("forward the request");
                client.write_all(&read_frame(&mut broker).expect("a response")).expect("forward the response");
            }
        }
    });
    child.wait_with_output().expect("wait for skylark")
}

fn read_frame(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut len = [0; 4];
    stream.read_exact(&mut len).ok()?;
    let mut frame = [&len[..], &vec![0; u32::from_be_bytes(len) as usize]].concat();
    stream.read_exact(&mut frame[4..]).ok().map(|()| frame)
}

/// Runs the Java test cases `names` from `ResendCases`, and resends their dead letters.
pub fn check_java_resend(cli: Cli<'_>, tmp: &TempDir, names: &[&str]) {
    for name in names {
        cli.create_topic(&format!("java-{name}"), 4);
    }
    let arguments = [&[cli.namesrv, "java"], names].concat();
    let java = skylark_tests::Java::Cases5.prepare().start_cases(tmp.path(), &arguments);
    for name in names {
        cli.wait_until(&format!("dlq list group-java-{name}"), "/pending", 2);
        let messages = &cli.json(&format!("dlq list group-java-{name}"))["messages"];
        assert_eq!(find(messages, "keys", "compressed")["bodySize"], 50_000);
        assert_eq!(cli.json(&format!("dlq resend group-java-{name} --all --yes"))["resent"], 2);
    }
    let (succeeded, reports) = java.finish();
    assert!(succeeded && reports.len() == names.len(), "{reports:?}");
}
