//! Runs the scenarios in `tests/scenarios.txt` with the Rust client and the Java client 5.5.0, against Skylark and
//! against Apache RocketMQ.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use skylark::client::{Client, ClientConfig, ClientError, OutgoingMessage, SendOptions, StartFrom, config};
use skylark_core::wire::types::TopicConfig;
use skylark_tests::{Java, Options, Server, TempDir};
use tokio::runtime::Runtime;

/// One line of `scenarios.txt`.
struct Step {
    verb: &'static str,
    topic: &'static str,
    argument: &'static str,
    options: HashMap<&'static str, &'static str>,
    expected: &'static str,
}

fn steps() -> impl Iterator<Item = Step> {
    let lines = include_str!("../scenarios.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let (step, expected) = line.split_once("=>").unwrap_or((line, ""));
        let mut words = step.split_whitespace();
        let verb = words.next().expect("a verb");
        let topic = words.next().expect("a topic");
        let (options, positional): (Vec<_>, Vec<_>) = words.partition(|word| word.contains('='));
        let options = options.into_iter().filter_map(|option| option.split_once('=')).collect();
        Step {
            verb,
            topic,
            argument: positional.first().copied().unwrap_or_default(),
            options,
            expected: expected.trim(),
        }
    })
}

#[test]
fn scenarios_pass_on_skylark() {
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    run_scenarios(tmp.path(), &server.namesrv);
    server.assert_healthy();
}

#[test]
fn release_tier_scenarios_pass_on_apache_broker() {
    let tmp = TempDir::new();
    let dir = tmp.join("store").display().to_string();
    let broker = Java::BrokerLatest.prepare();
    let mut apache = broker.start(tmp.path(), &["--dir", &dir, "--serve", "true", "--segment", "67108864"]);
    let (namesrv, _) = &apache.wait_for_addresses();
    run_scenarios(tmp.path(), namesrv);
    apache.kill();
}

fn run_scenarios(tmp: &Path, namesrv: &str) {
    let runtime = Runtime::new().expect("a runtime");
    // The first send makes Apache's broker load classes, which is slow on a busy host.
    let settings = ClientConfig { send_timeout: 30_000, ..config(namesrv) };
    let client = runtime.block_on(Client::connect_with(settings)).expect("a client");
    for prefix in ["rust-", "java-"] {
        for Step { topic, argument, options, .. } in steps().filter(|step| step.verb == "topic") {
            let queues = argument.parse().expect("a number of queues");
            let config = TopicConfig {
                name: format!("{prefix}{topic}"),
                read_queues: queues,
                write_queues: queues,
                perm: options.get("perm").map_or(6, |perm| perm.parse().expect("a number")),
                sys_flag: 0,
                order: false,
                filter_type: "SINGLE_TAG".into(),
                attributes: Vec::new(),
            };
            runtime.block_on(client.admin().create_topic(config, None)).expect("a topic");
        }
    }
    let expected: Vec<_> = steps().filter(|step| step.verb != "topic").map(|step| step.expected.to_owned()).collect();
    let java = Java::Latest.prepare();
    let file = std::fs::canonicalize("scenarios.txt").expect("the scenarios").display().to_string();
    let run = java.start(tmp, &["scenarios", "--namesrv", namesrv, "--prefix", "java-", "--file", &file]);
    let ours: Vec<_> = runtime.block_on(async {
        let mut all = Vec::new();
        for step in steps().filter(|step| step.verb != "topic") {
            let result = tokio::time::timeout(Duration::from_mins(1), run_step(&client, &step)).await;
            all.push(result.expect(step.verb).unwrap_or_else(|error| format!("error {}", error.code())));
        }
        client.close().await;
        all
    });
    assert_eq!(ours, expected, "the Rust client");
    let (_, reports) = run.finish();
    let theirs: Vec<_> = reports.iter().filter_map(|report| report["gives"].as_str()).collect();
    assert_eq!(theirs, expected, "the Java client: {reports:?}");
}

async fn run_step(client: &Client, step: &Step) -> Result<String, ClientError> {
    let topic = format!("rust-{}", step.topic);
    let argument = step.argument;
    let option = |name| step.options.get(name).copied();
    let group = format!("rust-{}", option("group").unwrap_or_default());
    let producer = client.producer("scenarios")?;
    let message = || OutgoingMessage::new(topic.as_str(), argument);
    Ok(match step.verb {
        "send" => {
            let mut message = message();
            if let Some(size) = option("large") {
                message.body = vec![0; size.parse().expect("a size")];
            }
            message.tag = option("tag").map(Into::into);
            message.keys = option("keys").into_iter().map(Into::into).collect();
            let sharding_key = option("by");
            let message = if let Some(sharding_key) = sharding_key { message.by(sharding_key) } else { message };
            let sent = producer.send(message).await?;
            if sharding_key.is_some() {
                format!("{} {}", sent.status.name(), sent.queue.id)
            } else {
                sent.status.name().into()
            }
        }
        "choose" => {
            let n: usize = option("queue").and_then(|queue| queue.parse().ok()).expect("a queue");
            let sent = producer.send_choosing(message(), |queues| &queues[n]).await?;
            format!("{} {}", sent.status.name(), sent.queue.id)
        }
        "oneway" => {
            producer.send_with(message(), &SendOptions { oneway: true, ..SendOptions::default() }).await?;
            "sent".into()
        }
        "batch" => {
            let batch: Vec<_> = argument.split(',').map(|body| OutgoingMessage::new(topic.as_str(), body)).collect();
            producer.send_batch(&batch).await?.iter().map(|sent| sent.status.name()).collect::<Vec<_>>().join(" ")
        }
        "consume" | "inorder" => {
            let is_ordered = step.verb == "inorder";
            let mut found =
                consume(client, &topic, &group, option("tags"), is_ordered, argument.parse().expect("a number"))
                    .await?;
            if !is_ordered {
                found.sort();
            }
            found.join(" ")
        }
        "fail" => {
            let mut consumer = client.consumer(&group, &topic).from(StartFrom::First).start()?;
            let first = consumer.next().await.expect("a message");
            let times = first.reconsume_times;
            first.nack_after(Duration::from_secs(1));
            let redelivered = consumer.next().await.expect("a redelivery");
            let times = format!("{times} {}", redelivered.reconsume_times);
            redelivered.ack();
            consumer.close().await;
            times
        }
        "bury" => {
            let mut consumer = client.consumer(&group, &topic).from(StartFrom::First).retries(0).start()?;
            consumer.next().await.expect("a message").nack();
            let dead_letters =
                consume(client, &format!("%DLQ%{group}"), &format!("{group}-dead"), None, false, 1).await?;
            consumer.close().await;
            dead_letters.concat()
        }
        "transact" => {
            let half = producer.begin(message()).await?;
            let status = half.sent().status.name().to_owned();
            if option("commit") == Some("true") {
                half.commit().await?;
            } else {
                half.rollback().await?;
            }
            status
        }
        "request" => {
            let mut consumer = client.consumer(&group, &topic).from(StartFrom::First).start()?;
            let responder = tokio::spawn(async move {
                let request = consumer.next().await.expect("a request");
                request.reply(format!("re:{}", request.text().unwrap_or_default())).await.expect("send the reply");
                request.ack();
                consumer.close().await;
            });
            let reply = producer.request(message(), Duration::from_secs(20)).await?;
            responder.await.expect("responder task");
            reply.text().unwrap_or_default().into()
        }
        "delay" => {
            producer
                .send(message().delay_level(option("level").and_then(|level| level.parse().ok()).expect("a level")))
                .await?;
            let mut consumer = client.consumer(&group, &topic).from(StartFrom::First).start()?;
            let delayed = consumer.next().await.expect("a message");
            if delayed.stored.0 - delayed.born.0 >= 1_000 { "after 1 s".into() } else { "early".into() }
        }
        other => panic!("unknown step: {other}"),
    })
}

async fn consume(
    client: &Client,
    topic: &str,
    group: &str,
    tags: Option<&str>,
    is_ordered: bool,
    count: usize,
) -> Result<Vec<String>, ClientError> {
    let mut builder = client.consumer(group, topic).from(StartFrom::First).tags(tags.unwrap_or("*"));
    if is_ordered {
        builder = builder.ordered();
    }
    let mut consumer = builder.start()?;
    let mut found = Vec::new();
    while found.len() < count {
        let message = consumer.next().await.expect("a message");
        let parts = message.text().into_iter().chain(message.tag()).chain(message.keys());
        found.push(parts.collect::<Vec<_>>().join(":"));
        message.ack();
    }
    consumer.close().await;
    Ok(found)
}
