//! Priorities and message groups, which the client sets and reads as properties.

use skylark::client::{Allocation, OutgoingMessage, StartFrom, TopicConfig};

use super::{Fixture, number, timed};

const PRIORITY: &str = "_SYS_MSG_PRIORITY_";

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_consumer_receives_the_highest_priority_first() {
    let fixture = Fixture::start(4).await;
    let client = &fixture.client;
    let broker = &fixture.server.broker;
    let configs = client.admin().topic_configs(broker).await.expect("the topics");
    let jobs = configs.into_iter().find(|config| config.name == "jobs").expect("the topic");
    let attributes = vec![("message.type".into(), "PRIORITY".into())];
    client.admin().create_topic(TopicConfig { attributes, ..jobs }, None).await.expect("set the type");

    let producer = client.producer("p").expect("a producer");
    for priority in [1, 9, 0, 2] {
        let message = OutgoingMessage::new("jobs", priority.to_string()).property(PRIORITY, priority.to_string());
        assert_eq!(producer.send(message).await.expect("send").queue.id, priority.min(3));
    }
    let consumer = client.consumer("workers", "jobs").from(StartFrom::First).allocation(Allocation::Pop);
    let mut consumer = consumer.prefetch(1).start().expect("a consumer");
    for expected in [9, 2, 1, 0] {
        let message = timed(consumer.next()).await.expect("a message");
        assert_eq!((number(&message), message.properties.get(PRIORITY)), (expected, Some(&*expected.to_string())));
    }

    producer.send(OutgoingMessage::new("jobs", "5").by("order-1")).await.expect("send");
    assert_eq!(timed(consumer.next()).await.expect("a message").properties.get("__SHARDINGKEY"), Some("order-1"));
}
