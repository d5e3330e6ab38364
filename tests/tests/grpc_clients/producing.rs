//! Scenarios for each message type, and for the fields of a message.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use skylark_tests::{Connection, GrpcClient, code};

use super::cluster::{Context, connect};
use super::driver::{Driver, bodies, sorted};

const MIB: usize = 1 << 20;

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is after 1970").as_millis() as u64
}

fn keys(message: &Value) -> Vec<&str> {
    sorted(message["keys"].as_array().expect("keys").iter().filter_map(Value::as_str).collect())
}

fn stored_bodies(cx: &Context<'_>) -> Vec<String> {
    sorted(cx.stored(&cx.name, 4).iter().map(|record| String::from_utf8_lossy(&record.body).into_owned()).collect())
}

pub(super) fn all_fields_reach_grpc_and_remoting_consumers(cx: &Context<'_>) {
    cx.set_up("NORMAL");
    let consumer = cx.open("simple");
    let producer = cx.open("producer");
    let properties = json!({"region": "欧洲", "note": "a b=c"});
    let fields = json!({"tag": "paid", "keys": ["k1", "k2"], "properties": properties});
    // The Python client rounds times down to seconds.
    let start = now_ms() / 1000 * 1000;
    let receipt = producer.send(&cx.message("云雀 sings", fields));
    let received = &consumer.receive_and_ack(1)[0];
    let expected = json!({
        "id": receipt["id"], "topic": cx.name, "body": "云雀 sings", "tag": "paid",
        "properties": properties, "attempt": 1,
    });
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(&received[name], value, "{name} of {received}");
    }
    assert_eq!(keys(received), ["k1", "k2"]);
    assert!((start..=now_ms()).contains(&received["bornAt"].as_u64().expect("a time")), "{received}");

    let records = cx.stored(&cx.name, 4);
    let [record] = &records[..] else { panic!("expected one record: {records:?}") };
    assert_eq!(record.body, "云雀 sings".as_bytes());
    assert_eq!(receipt["id"], record.property("UNIQ_KEY"));
    assert_eq!(["TAGS", "region", "note"].map(|name| record.property(name)), ["paid", "欧洲", "a b=c"]);
    assert_eq!(sorted(record.property("KEYS").split_whitespace().collect()), ["k1", "k2"]);
}

/// Returns `data` as a zlib stream with one stored block.
fn zlib(data: &[u8]) -> Vec<u8> {
    let (low, high) = data.iter().fold((1, 0), |(low, high), &byte| {
        let low = (low + u32::from(byte)) % 65521;
        (low, (high + low) % 65521)
    });
    let length = data.len() as u16;
    [&[0x78, 0x01, 0x01][..], &length.to_le_bytes(), &(!length).to_le_bytes(), data, &(high << 16 | low).to_be_bytes()]
        .concat()
}

/// Remoting producers compress large bodies with zlib, which not every gRPC client can read.
pub(super) fn remoting_messages_reach_grpc_consumers(cx: &Context<'_>) {
    const ID: &str = "7F00000100002A9F00000000000000AB";
    cx.set_up("NORMAL");
    let consumer = cx.open("push");
    let properties = format!("UNIQ_KEY\u{1}{ID}\u{2}TAGS\u{1}paid\u{2}KEYS\u{1}k1 k2\u{2}region\u{1}欧洲\u{2}");
    for master in &cx.cluster.masters {
        for (sys_flag, body) in [("0", b"hello".to_vec()), ("1", zlib(b"hello"))] {
            let fields = Connection::send_fields(&cx.name, "3", &properties)
                .map(|(name, value)| (name, if name == "f" { sys_flag } else { value }));
            let response = connect(master).call(code::SEND_MESSAGE_V2, &fields, &body).expect("send response");
            assert_eq!(response.code, 0, "{}", response.remark);
            let received = &consumer.consume(1)[0];
            let actual = ["id", "body", "tag", "properties", "bornAt"].map(|name| &received[name]);
            assert_eq!(json!(actual), json!([ID, "hello", "paid", {"region": "欧洲"}, 1_700_000_000_000_u64]));
            assert_eq!(keys(received), ["k1", "k2"]);
        }
    }
}

pub(super) fn largest_message_is_delivered(cx: &Context<'_>) {
    cx.set_up("NORMAL");
    let length = match cx.driver.client {
        GrpcClient::Java | GrpcClient::Python => 4 * MIB,
        // This client sends at most 2 MiB, including the other fields.
        GrpcClient::Go => 2 * MIB - 4096,
        // This client receives at most 4 MiB, including the other fields.
        GrpcClient::Node => 4 * MIB - 4096,
    };
    let body = "0123456789abcdef".repeat(length / 16);
    let consumer = cx.open("push");
    cx.open("producer").send(&cx.message(&body, json!({})));
    assert!(consumer.consume(1)[0]["body"] == body.as_str(), "the body changed");
}

pub(super) fn delayed_message_is_delivered_unless_recalled(cx: &Context<'_>) {
    cx.set_up("DELAY");
    let consumer = cx.open("push");
    let producer = cx.open("producer");
    let mut deliver_at = 0;
    // Producers rotate through the queues, so these messages reach every master.
    for _ in 0..5 {
        deliver_at = now_ms() / 1000 * 1000 + 10_000;
        let receipt = producer.send(&cx.message("recalled", json!({"deliverAt": deliver_at})));
        let recalled = producer.call("recall", json!({"topic": cx.name, "recallHandle": receipt["recallHandle"]}));
        assert_eq!(recalled, receipt["id"]);
    }
    deliver_at += 2000;
    producer.send(&cx.message("kept", json!({"deliverAt": deliver_at})));
    let received = &consumer.consume(1)[0];
    assert!(now_ms() >= deliver_at, "delivered early: {received}");
    assert_eq!((&received["body"], &received["deliverAt"]), (&json!("kept"), &json!(deliver_at)));
    assert_eq!(stored_bodies(cx), ["kept"]);
}

pub(super) fn only_committed_transactions_are_delivered(cx: &Context<'_>) {
    cx.set_up("TRANSACTION");
    let consumer = cx.open("push");
    let producer = cx.open("producer");
    let send = |body: &str| {
        let transaction = producer.call("begin", json!({}));
        let message = cx.message(body, json!({"properties": {"order": "7"}}));
        (producer.call("send", json!({"message": message, "transaction": transaction})), transaction)
    };
    for op in ["rollback", "commit"] {
        cx.driver.call(op, &send(op).1, json!({})).expect(op);
    }
    // The checker has not answered yet, so only the explicit commit can deliver this message.
    assert_eq!(bodies(&consumer.consume(1)), ["commit"]);
    for body in ["rollback after check", "commit after check"] {
        let id = send(body).0["id"].take();
        // The broker repeats a check until it gets the answer, so checks of earlier messages may come first.
        loop {
            let checked = producer.next_callback();
            producer.resolve(&checked, checked["body"].as_str().is_some_and(|body| body.starts_with("commit")));
            if checked["body"] == body {
                assert_eq!(
                    json!([checked["id"], checked["topic"], checked["properties"]["order"]]),
                    json!([id, cx.name, "7"])
                );
                break;
            }
        }
    }
    assert_eq!(bodies(&consumer.consume(1)), ["commit after check"]);
    assert_eq!(stored_bodies(cx), ["commit", "commit after check"]);
}

/// Priorities order the messages of one broker. Priority 0 is left out, because the Node.js client cannot send it.
pub(super) fn higher_priority_is_delivered_first(cx: &Context<'_>) {
    cx.set_up_on_one_master("PRIORITY", 8);
    let producer = cx.open("producer");
    for priority in [3, 1, 7, 100, 5, 2] {
        producer.send(&cx.message(&priority.to_string(), json!({"priority": priority})));
    }
    let received = cx.open("simple").receive_and_ack(6);
    // Priorities above the highest queue share that queue.
    assert_eq!(bodies(&received), ["7", "100", "5", "3", "2", "1"]);
    // The Go client has no accessor for the priority of a received message.
    if cx.driver.client != GrpcClient::Go {
        assert_eq!(received[1]["priority"], 100);
    }
}

/// Each client hashes message groups differently. The broker chooses the queue, but the client chooses the broker, so
/// the order holds across languages only for a topic on one master.
pub(super) fn message_group_keeps_its_order_across_languages(cx: &Context<'_>) {
    cx.set_up_on_one_master("FIFO", 8);
    cx.create_group(&cx.name, json!({"consumeMessageOrderly": true}));
    let drivers = Driver::all();
    // Behind a proxy, the endpoint depends on the client.
    let arguments = |driver| Context { driver, name: cx.name.clone(), ..*cx }.arguments("producer", &Value::Null);
    let open = |driver| Driver::open(driver, arguments(driver)).expect("producer");
    let producers: Vec<_> = drivers.iter().map(|driver| open(driver)).collect();
    let sent: Vec<String> = (0..12).map(|number| number.to_string()).collect();
    for (body, producer) in sent.iter().zip(producers.iter().cycle()) {
        producer.send(&cx.message(body, json!({"group": "order-1"})));
    }
    let received = cx.open("push").consume(sent.len());
    assert_eq!(bodies(&received), sent);
    assert!(received.iter().all(|message| message["group"] == "order-1"), "{received:?}");
    let records = cx.stored(&cx.name, 8);
    assert!(records.iter().all(|record| record.queue == records[0].queue), "{records:?}");
}
