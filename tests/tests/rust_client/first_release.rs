//! A program written for the first release of `skylark::client`. It must keep compiling and running unchanged, so do
//! not update it to newer APIs.
//!
//! Its struct literals and matches are exhaustive, because a new field or variant would break such a program. It
//! imports from `skylark-core` the types that the first release did not export.

use super::{Fixture, timed};
use skylark::client::From::First;
use skylark::client::{
    Admin, Allocation, BodyError, BodyTrouble, Client, ClientConfig, ClientError, Connector, Consumer, ConsumerBuilder,
    ConsumerEvent, Delivery, ErrorKind, Message, MessageQueue, OutgoingMessage, Place, Producer, Properties,
    QueueProgress, QueueRange, SendOptions, SendResult, SendStatus, SubscribeOptions, TlsError, Transaction, config,
};
use skylark_core::settings::TlsClient;
use skylark_core::time::Unix;
use skylark_core::wire::body::{ClusterInfo, TopicRoute};
use skylark_core::wire::sign::Credentials;
use skylark_core::wire::types::TopicConfig;
use std::collections::BTreeMap;
use std::time::Duration;

#[tokio::test]
async fn program_for_the_first_release_compiles_and_runs() {
    let fixture = Fixture::start(1).await;
    // Spawning requires that all of the client's futures are `Send`.
    let program = tokio::spawn(program(fixture.server.namesrv.clone()));
    let bodies = timed(program).await.expect("no panic").expect("no error");
    assert_eq!(bodies, ["plain", "batch", "chosen", "oneway", "committed"]);
}

fn is_shareable<T: Send + Sync + Unpin + std::fmt::Debug + 'static>() {}

async fn program(namesrv: String) -> Result<Vec<String>, ClientError> {
    is_shareable::<(Client, Admin, Producer, Transaction, ConsumerBuilder, Consumer, ConsumerEvent, Delivery)>();
    is_shareable::<(Connector, TlsError, BodyError, BodyTrouble, Properties)>();
    let tls = TlsClient { enable: false, verify: false, trust: String::new(), cert: String::new(), key: String::new() };
    let tls: Result<Option<Connector>, TlsError> = Connector::new(&tls);
    let client = Client::connect_over(settings(&namesrv), tls.expect("TLS is off")).await?;
    produce(&client.producer("p")?).await?;
    inspect(&client.admin()).await?;
    let bodies = consume(&client).await?;
    let () = client.clone().close().await;
    let ClientError { kind, message: _ } = client.producer("p").expect_err("the client is closed");
    assert_eq!(kind, ErrorKind::Closed);
    Ok(bodies)
}

fn settings(namesrv: &str) -> ClientConfig {
    ClientConfig {
        namesrvs: config(namesrv).namesrvs,
        client_id: "first-release".to_owned(),
        credentials: None::<Credentials>,
        binary_headers: true,
        ip: None,
        pid: 1,
        connect_timeout: 30_000,
        request_timeout: 30_000,
        send_timeout: 30_000,
        send_retries: 2,
        max_message_size: 4 << 20,
        max_sends: 16,
        max_send_bytes: 1 << 20,
        route_interval: 30_000,
        heartbeat_interval: 30_000,
        rebalance_interval: 20_000,
        commit_interval: 5_000,
        pull_suspend: 15_000,
        pull_timeout: 30_000,
        pull_error_delay: 1_000,
        max_decompressed: 1 << 20,
        avoid_slow: false,
        trace: false,
    }
}

async fn produce(producer: &Producer) -> Result<(), ClientError> {
    let topic = "jobs".to_owned();
    let body = b"plain".to_vec();
    let properties = BTreeMap::new();
    let plain = OutgoingMessage { topic, body, tag: None, keys: vec!["k".to_owned()], properties, flag: 0 };
    let options = SendOptions { queue: None, oneway: false, timeout: None, retries: None };
    let SendResult { status, message_id: _, offset_message_id: _, queue, offset } =
        producer.send_with(plain, &options).await?;
    let is_durable = match status {
        SendStatus::SendOk => true,
        SendStatus::FlushDiskTimeout | SendStatus::FlushSlaveTimeout | SendStatus::SlaveNotAvailable => false,
    };
    assert_eq!((is_durable, offset, producer.queues("jobs").await?), (true, Some(0), vec![queue]));
    producer.on_check(|_: &Message| None);
    producer.on_moved(|_: &[MessageQueue]| ());
    let job = |body: &str| OutgoingMessage::new("jobs", body).tag("t").property("name", "value");
    let _: Vec<SendResult> = producer.send_batch(&[job("batch")]).await?;
    producer.send_choosing(job("chosen"), |queues| &queues[0]).await?;
    producer.send_oneway(job("oneway").by("key").compressed()).await?;
    producer.begin(job("rolled back")).await?.rollback().await?;
    producer.begin(job("committed")).await?.commit().await?;
    let (sent, _handle): (SendResult, String) =
        producer.send_recallable(job("late").delay(Duration::from_hours(1))).await?;
    assert!(producer.recall(&sent, "no handle").await.is_err());
    assert!(producer.request(OutgoingMessage::new("results", "?"), Duration::from_millis(1)).await.is_err());
    Ok(())
}

async fn inspect(admin: &Admin) -> Result<(), ClientError> {
    let ClusterInfo { brokers, clusters: _ } = admin.clusters().await?;
    let TopicRoute { brokers: _, queues: _, order_conf: _ } = admin.route("jobs").await?;
    let configs: Vec<TopicConfig> = admin.topic_configs(&brokers[0].name).await?;
    let jobs = configs.into_iter().find(|config| config.name == "jobs").expect("the topic exists");
    admin.create_topic(jobs, None).await?;
    let _: Vec<String> = admin.topics().await?;
    let _: Vec<(String, String)> = admin.broker_info(&brokers[0].name).await?;
    let QueueRange { queue: _, min: _, max: _, last_update: _ } = admin.topic_stats("jobs").await?.remove(0);
    assert_eq!(admin.query_messages("jobs", "k", false, Unix(0)..=Unix(i64::MAX), 1).await?.len(), 1);
    Ok(())
}

async fn consume(client: &Client) -> Result<Vec<String>, ClientError> {
    let SubscribeOptions {
        tags,
        sql: _,
        from: _,
        prefetch,
        prefetch_bytes: _,
        batch: _,
        broadcast: _,
        ordered: _,
        allocation,
    } = SubscribeOptions::default();
    let (Allocation::Average | Allocation::Circle | Allocation::Hash | Allocation::Pop | Allocation::Own) = allocation;
    let builder = client.consumer("g", "jobs").tags(&tags).from(First).prefetch(prefetch).allocation(allocation);
    let mut consumer = builder.retries(3).clone().start()?;
    consumer.pause();
    consumer.resume();
    let mut bodies = Vec::new();
    while bodies.len() < 5 {
        match consumer.next_event().await.expect("the consumer is open") {
            ConsumerEvent::Message(delivery) => bodies.push(delivery.text().expect("text").to_owned()),
            ConsumerEvent::Assigned(queues) => assert_eq!(queues.len(), 1),
            ConsumerEvent::Trouble(error) => return Err(error),
        }
    }
    consumer.seek(&consumer.assigned()[0], Place::At(First))?;
    consumer.next().await.expect("a message").hold().ack();
    consumer.next().await.expect("a message").nack();
    consumer.next().await.expect("a message").nack_after(Duration::from_mins(1));
    assert!(consumer.next().await.expect("a message").reply("not a request").await.is_err());
    let () = consumer.close().await;
    let QueueProgress { queue: _, broker, consumer: _ } =
        client.admin().consume_stats("g", Some("jobs")).await?.remove(0);
    assert_eq!(broker, 5);
    Ok(bodies)
}
