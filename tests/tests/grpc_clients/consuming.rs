//! Scenarios for simple, push and lite consumers.

use serde_json::{Value, json};
use skylark_tests::wait_for;

use super::cluster::{Context, connect};
use super::driver::{TIMEOUT, bodies, sorted};

const GET_CONSUMER_CONNECTION_LIST: i32 = 203;

/// Returns each delivery as `BODY/ATTEMPT`.
fn attempts(messages: &[Value]) -> Vec<String> {
    bodies(messages).iter().zip(messages).map(|(body, message)| format!("{body}/{}", message["attempt"])).collect()
}

/// Returns a listener that fails the first delivery of `body`. It cannot use the message's attempt number, which the
/// Python client does not increase when it retries a FIFO message.
fn fail_once(body: &str) -> impl FnMut(&Value) -> bool {
    let mut has_failed = false;
    move |message| message["body"] != body || std::mem::replace(&mut has_failed, true)
}

/// Waits for the group's only dead letter, and asserts that it is the message with `receipt` and `body`.
fn assert_dead_lettered(cx: &Context<'_>, receipt: &Value, body: &str) {
    let topic = format!("%DLQ%{}", cx.name);
    cx.wait_for_route(&topic, 1);
    let records = wait_for("a dead letter", TIMEOUT, || Some(cx.stored(&topic, 1)).filter(|found| !found.is_empty()));
    let [record] = &records[..] else { panic!("expected one dead letter: {records:?}") };
    assert_eq!(record.body, body.as_bytes());
    assert_eq!(receipt["id"], record.property("UNIQ_KEY"));
}

pub(super) fn only_unacknowledged_message_is_redelivered(cx: &Context<'_>) {
    cx.set_up_on_one_master("NORMAL", 4);
    let consumer = cx.open("simple");
    let producer = cx.open("producer");
    producer.send(&cx.message("acknowledged", json!({})));
    let first = consumer.receive(10);
    // The acknowledgment uses the receipt handle that this call returns.
    consumer.call("changeInvisible", json!({"message": first["handle"], "invisibleSeconds": 10}));
    consumer.ack(&first);

    let receipt = producer.send(&cx.message("kept", json!({})));
    let mut deliveries = vec![consumer.receive(3600)];
    consumer.call("changeInvisible", json!({"message": deliveries[0]["handle"], "invisibleSeconds": 1}));
    // This invisible time ends after that of the first message.
    deliveries.push(consumer.receive(10));
    deliveries.extend(consumer.receive_and_ack(1));
    assert_eq!(attempts(&deliveries), ["kept/1", "kept/2", "kept/3"]);
    assert!(deliveries.iter().all(|message| message["id"] == receipt["id"] && message["topic"] == cx.name.as_str()));
}

pub(super) fn tag_filter_compares_tags_exactly(cx: &Context<'_>) {
    cx.set_up_on_one_master("NORMAL", 1);
    let consumer = cx.open_with("simple", &json!({"tags": "Aa || paid"}));
    let producer = cx.open("producer");
    producer.send(&cx.message("no tag", json!({})));
    // `Aa` and `BB` have the same hash.
    for tag in ["BB", "Aa", "other", "paid"] {
        producer.send(&cx.message(tag, json!({"tag": tag})));
    }
    assert_eq!(bodies(&consumer.receive_and_ack(2)), ["Aa", "paid"]);
}

pub(super) fn sql_filter_selects_by_property(cx: &Context<'_>) {
    cx.set_up("NORMAL");
    let consumer = cx.open_with("push", &json!({"sql": "region = 'eu' AND price > 10"}));
    let producer = cx.open("producer");
    for price in ["11", "12", "13"] {
        for (region, price) in [("us", price), ("eu", "10"), ("eu", price)] {
            let fields = json!({"properties": {"region": region, "price": price}});
            producer.send(&cx.message(&format!("{region} {price}"), fields));
        }
        assert_eq!(bodies(&consumer.consume(1)), [format!("eu {price}")]);
    }
}

/// The Node.js client can miss settings that arrive while it still queries the routes of further topics. It then does
/// not start until it gets them again.
pub(super) fn consumers_receive_from_three_topics(cx: &Context<'_>) {
    let parts = ["a", "b", "c"].map(|suffix| Context { name: format!("{}-{suffix}", cx.name), ..*cx });
    for part in &parts {
        part.set_up_on_one_master("NORMAL", 1);
    }
    let topics = parts.each_ref().map(|part| part.name.as_str());
    let arguments = json!({"topics": topics});
    let producer = cx.open_with("producer", &arguments);
    for part in &parts {
        producer.send(&part.message(&part.name, json!({})));
    }
    let push = parts[0].open_with("push", &arguments);
    let simple = parts[1].open_with("simple", &arguments);
    assert_eq!(sorted(bodies(&push.consume(3))), topics);
    // The Go client picks a topic at random, and waits if that is empty, so each topic always has a message.
    let mut missing = topics.to_vec();
    wait_for("a message of each topic", TIMEOUT, || {
        let body = bodies(&simple.receive_and_ack(1)).concat();
        let part = parts.iter().find(|part| part.name == body).expect("a message that the test sent");
        producer.send(&part.message(&part.name, json!({})));
        missing.retain(|topic| *topic != body);
        missing.is_empty().then_some(())
    });
}

pub(super) fn failing_message_is_retried_then_dead_lettered(cx: &Context<'_>) {
    cx.set_up("NORMAL");
    cx.create_group(&cx.name, json!({"retryMaxTimes": 1}));
    let consumer = cx.open("push");
    let receipt = cx.open("producer").send(&cx.message("poison", json!({})));
    assert_eq!(attempts(&consumer.consume_with(2, |_| false)), ["poison/1", "poison/2"]);
    assert_dead_lettered(cx, &receipt, "poison");
}

pub(super) fn failed_fifo_message_blocks_its_successors(cx: &Context<'_>) {
    cx.set_up("FIFO");
    cx.create_group(&cx.name, json!({"consumeMessageOrderly": true}));
    let producer = cx.open("producer");
    for number in 0..5 {
        for group in ["a", "b"] {
            producer.send(&cx.message(&format!("{group}{number}"), json!({"group": group})));
        }
    }
    let deliveries = cx.open("push").consume_with(11, fail_once("a2"));
    let (a, b): (Vec<_>, Vec<_>) = deliveries.into_iter().partition(|message| message["group"] == "a");
    assert_eq!(bodies(&a), ["a0", "a1", "a2", "a2", "a3", "a4"]);
    assert_eq!(attempts(&b), ["b0/1", "b1/1", "b2/1", "b3/1", "b4/1"]);
}

pub(super) fn dead_lettered_fifo_message_unblocks_its_successors(cx: &Context<'_>) {
    cx.set_up("FIFO");
    cx.create_group(&cx.name, json!({"consumeMessageOrderly": true, "retryMaxTimes": 1}));
    let producer = cx.open("producer");
    let [receipt, _] = ["poison", "next"].map(|body| producer.send(&cx.message(body, json!({"group": "a"}))));
    let consumer = cx.open("push");
    let deliveries = consumer.consume_with(3, |message| message["body"] == "next");
    assert_eq!(bodies(&deliveries), ["poison", "poison", "next"]);
    assert_dead_lettered(cx, &receipt, "poison");
}

fn set_up_lite(cx: &Context<'_>, is_ordered: bool) {
    cx.set_up("LITE");
    cx.create_group(
        &cx.name,
        json!({"consumeMessageOrderly": is_ordered, "attributes": {"+lite.bind.topic": cx.name}}),
    );
}

pub(super) fn lite_push_consumer_receives_its_lite_topics_in_order(cx: &Context<'_>) {
    set_up_lite(cx, false);
    let [a, b] = consume_two_lite_topics(cx);
    assert_eq!(attempts(&a), ["a0/1", "a1/1", "a1/2", "a2/1"]);
    assert_eq!(attempts(&b), ["b0/1", "b1/1", "b2/1"]);
}

/// In an ordered group, the client retries a failed message itself.
pub(super) fn ordered_lite_group_receives_its_lite_topics_in_order(cx: &Context<'_>) {
    set_up_lite(cx, true);
    let [a, b] = consume_two_lite_topics(cx);
    assert_eq!(bodies(&a), ["a0", "a1", "a1", "a2"]);
    assert_eq!(attempts(&b), ["b0/1", "b1/1", "b2/1"]);
}

/// Returns a push consumer's deliveries from the lite topics `a` and `b`. Its listener fails `a1` once.
fn consume_two_lite_topics(cx: &Context<'_>) -> [Vec<Value>; 2] {
    let consumer = cx.open("litePush");
    let producer = cx.open("producer");
    for lite in ["a", "b"] {
        consumer.call("subscribeLite", json!({"lite": lite}));
    }
    for number in 0..3 {
        for lite in ["other", "a", "b"] {
            producer.send(&cx.message(&format!("{lite}{number}"), json!({"lite": lite})));
        }
    }
    let deliveries = consumer.consume_with(7, fail_once("a1"));
    deliveries.into_iter().partition::<Vec<_>, _>(|message| message["lite"] == "a").into()
}

pub(super) fn lite_simple_consumer_receives_its_lite_topic(cx: &Context<'_>) {
    set_up_lite(cx, false);
    let consumer = cx.open("liteSimple");
    let producer = cx.open("producer");
    consumer.call("subscribeLite", json!({"lite": "a"}));
    for (lite, body) in [("other", "other"), ("a", "a0"), ("a", "a1")] {
        producer.send(&cx.message(body, json!({"lite": lite})));
    }
    assert_eq!(bodies(&consumer.receive_and_ack(2)), ["a0", "a1"]);
}

/// Returns the ids of the group's members, as the masters report them.
fn members(cx: &Context<'_>) -> Vec<String> {
    let mut ids = Vec::new();
    for master in &cx.cluster.masters {
        let response = connect(master).call(GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", &cx.name)], b"");
        let body: Value = serde_json::from_slice(&response.expect("connection list").body).unwrap_or_default();
        let connections = body["connectionSet"].as_array().into_iter().flatten();
        ids.extend(connections.filter_map(|connection| connection["clientId"].as_str().map(str::to_owned)));
    }
    sorted(ids)
}

pub(super) fn admin_commands_list_clients_until_they_close(cx: &Context<'_>) {
    cx.set_up("NORMAL");
    let consumer = cx.open_with("push", &json!({"tags": "paid"}));
    let producer = cx.open("producer");
    producer.send(&cx.message("hello", json!({"tag": "paid"})));
    consumer.consume(1);
    let ids = wait_for("the consumer to register with every master", TIMEOUT, || {
        let ids = members(cx);
        // The Node.js client also connects to a Raft follower if the leader takes more than 250 ms to accept it.
        let is_split = cx.driver.client == skylark_tests::GrpcClient::Node && ids.len() > cx.cluster.masters.len();
        assert!(!is_split, "{ids:?} has a second session, because its connection to the leader timed out; retry");
        Some(ids).filter(|ids| ids.len() == cx.cluster.masters.len())
    });
    let name = &cx.name;
    let output = cx.cluster.admin(&format!("consumerConnection -g {name}"));
    assert!([&ids[0], name, "paid"].iter().all(|text| output.contains(text)), "{output}");
    // A gRPC producer's group has the name of its topic. Every client id contains `@`.
    let output = cx.cluster.admin(&format!("producerConnection -g {name} -t {name}"));
    assert!(output.contains('@'), "{output}");
    consumer.close();
    wait_for("the consumer to leave its group", TIMEOUT, || members(cx).is_empty().then_some(()));
}
