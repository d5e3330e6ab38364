//! Tests advanced client features against a real broker: transactions, request-reply, seeking, filters and queue
//! allocation.

use std::collections::{BTreeMap, BTreeSet};

use skylark_client_core::{
    AdminRequest, Allocation, ClientError, ConsumerId, Event, Message, MessageQueue, OutgoingMessage, QueuePosition,
    RetryPolicy, SendOptions, SendResult, StartFrom, SubscribeOptions,
};
use skylark_core::config::BrokerConfig;
use skylark_core::wire::request::Request;
use skylark_core::wire::types::TopicConfig;
use skylark_test_cluster::{World, address};

use crate::{consume, replication};

/// Starts a NameServer, a broker with the topic `T`, and two clients.
fn cluster(edit: impl FnOnce(&mut BrokerConfig)) -> (World, [usize; 2]) {
    let mut world = World::new();
    let names = [world.namesrv()];
    world.broker(&names, edit);
    world.run(1_000);
    let clients = [world.client(&names), world.client(&names)];
    send(&mut world, clients[0], OutgoingMessage::new("T", "first"));
    (world, clients)
}

fn send(world: &mut World, client: usize, message: OutgoingMessage) -> SendResult {
    let now = world.now;
    let id = world.as_client(client).send(now, "P", message, &SendOptions::default()).expect("accepted");
    world.run(200);
    let result = world.events.iter().find_map(|(node, event)| match event {
        Event::Sent { id: sent_id, result, .. } if (*node, *sent_id) == (client, id) => Some(result.clone()),
        _ => None,
    });
    result.expect("the send completed").expect("the send succeeded").remove(0)
}

fn subscribe(world: &mut World, client: usize, group: &str, options: SubscribeOptions) -> ConsumerId {
    let now = world.now;
    let consumer = world.as_client(client).subscribe(now, group, "T", options).expect("subscribed");
    world.run(1_000);
    consumer
}

fn admin(world: &mut World, client: usize, request: AdminRequest) -> Result<(), ClientError> {
    let now = world.now;
    let request_id = world.as_client(client).admin(now, request).expect("accepted");
    world.run(500);
    let response = world.events.iter().find_map(|(_, event)| match event {
        Event::Admin { id, result } if *id == request_id => Some(result.clone().map(|_| ())),
        _ => None,
    });
    response.expect("a response")
}

/// Acks the messages that a client received since the last call, and returns their bodies.
fn received(world: &mut World, client: usize) -> Vec<String> {
    let mut all = BTreeMap::new();
    consume(world, &mut all);
    all.remove(&client).unwrap_or_default()
}

fn from_first() -> SubscribeOptions {
    SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() }
}

fn end_transaction(sent: &SendResult, commit: bool) -> AdminRequest {
    AdminRequest::EndTransaction {
        group: "P".into(),
        broker: sent.queue.broker.to_string(),
        offset: sent.offset.expect("an offset"),
        offset_message_id: sent.offset_message_id.clone(),
        message_id: sent.message_id.clone(),
        commit: Some(commit),
        checked: false,
    }
}

#[test]
fn consumers_see_only_committed_transactions() {
    let (mut world, [producer, consumer]) = cluster(|_| {});
    subscribe(&mut world, consumer, "G", from_first());
    assert_eq!(received(&mut world, consumer), ["first"]);
    let [committed, rolled_back] =
        ["kept", "dropped"].map(|body| send(&mut world, producer, OutgoingMessage::new("T", body).half("P")));
    world.run(1_000);
    assert!(received(&mut world, consumer).is_empty());
    assert_eq!(admin(&mut world, producer, end_transaction(&committed, true)), Ok(()));
    assert_eq!(admin(&mut world, producer, end_transaction(&rolled_back, false)), Ok(()));
    world.run(60_000);
    assert_eq!(received(&mut world, consumer), ["kept"]);
    let error = admin(&mut world, producer, end_transaction(&rolled_back, true))
        .expect_err("the transaction is already rolled back");
    assert!(error.to_string().contains("end the transaction"), "{error}");
}

#[test]
fn broker_checks_unresolved_transaction() {
    let (mut world, [producer, consumer]) = cluster(|_| {});
    subscribe(&mut world, consumer, "G", from_first());
    send(&mut world, producer, OutgoingMessage::new("T", "half").tag("t").half("P"));
    world.run(60_000);
    assert_eq!(received(&mut world, consumer), ["first"]);
    let checks: Vec<Message> = world
        .events
        .iter()
        .filter_map(|(client, event)| match event {
            Event::TransactionCheck { message } if *client == producer => Some(message.to_message()),
            _ => None,
        })
        .collect();
    let check = checks.first().expect("the broker sent a transaction check");
    assert_eq!((&*check.topic, check.text(), check.tag()), ("T", Some("half"), Some("t")));
    assert_eq!(check.properties.get("PGROUP"), Some("P"));
    let request = AdminRequest::EndTransaction {
        group: "P".into(),
        broker: check.queue.broker.to_string(),
        offset: check.offset,
        offset_message_id: check.offset_message_id.clone(),
        message_id: check.message_id.clone(),
        commit: Some(true),
        checked: true,
    };
    assert_eq!(admin(&mut world, producer, request), Ok(()));
    assert_eq!(received(&mut world, consumer), ["half"]);
}

#[test]
fn transaction_check_goes_to_another_producer_of_group() {
    let (mut world, [departed, successor]) = cluster(|config| {
        config.transaction_timeout = 300;
        config.transaction_check_interval = 300;
    });
    send(&mut world, departed, OutgoingMessage::new("T", "half").half("Q"));
    let now = world.now;
    world.as_client(departed).close(now);
    world.run(50);
    let now = world.now;
    let successor_client = world.as_client(successor);
    successor_client.register_producer(now, "Q").expect("registered");
    successor_client.enable_transaction_checks(now);
    world.run(1_000);
    assert!(
        world.events.iter().any(|(node, event)| *node == successor && matches!(event, Event::TransactionCheck { .. }))
    );
}

#[test]
fn reply_reaches_requester() {
    let (mut world, [requester, responder]) = cluster(|_| {});
    let consumer = subscribe(&mut world, responder, "G", SubscribeOptions::default());
    send(&mut world, requester, OutgoingMessage::new("T", "2+2").asks("7", &format!("client-{requester}"), 3_000));
    let request = world.events.iter().find_map(|(_, event)| match event {
        Event::Messages { consumer: id, batch, .. } if *id == consumer => batch.first().cloned(),
        _ => None,
    });
    let request = request.expect("the request was delivered").to_message();
    let (response, queue) = request.answer("4").expect("the message is a request");
    let now = world.now;
    let options = SendOptions { queue: Some(queue), ..SendOptions::default() };
    world.as_client(responder).send(now, "P", response, &options).expect("accepted");
    world.run(500);
    let replies: Vec<_> = world
        .events
        .iter()
        .filter_map(|(client, event)| match event {
            Event::Replied { message } => {
                Some((*client, message.to_message().body, message.property("CORRELATION_ID")))
            }
            _ => None,
        })
        .collect();
    assert_eq!(replies, [(requester, Ok(b"4".to_vec()), Some("7"))]);
    assert!(world.events.iter().all(|(_, event)| !matches!(event, Event::Sent { result: Err(_), .. })));
}

#[test]
fn timer_message_can_be_recalled() {
    let (mut world, [producer, consumer]) = cluster(|config| config.recall = true);
    subscribe(&mut world, consumer, "G", from_first());
    world.events.clear();
    let delayed = |body| OutgoingMessage::new("T", body).delay(std::time::Duration::from_secs(20));
    let sent = ["stays", "goes"].map(|body| send(&mut world, producer, delayed(body)));
    let handles: Vec<String> = world
        .events
        .iter()
        .filter_map(|(_, event)| match event {
            Event::Sent { recall_handle, .. } => Some(recall_handle.clone()),
            _ => None,
        })
        .collect();
    let topic = "T".into();
    let broker = sent[1].queue.broker.to_string();
    assert_eq!(admin(&mut world, producer, AdminRequest::Recall { topic, broker, handle: handles[1].clone() }), Ok(()));
    world.run(60_000);
    assert_eq!(received(&mut world, consumer), ["stays"]);
}

#[test]
fn seek_moves_consumer_position() {
    let (mut world, [producer, client]) = cluster(|_| {});
    let queue = send(&mut world, producer, OutgoingMessage::new("T", "0")).queue;
    let options = SendOptions { queue: Some(queue.clone()), ..SendOptions::default() };
    let start = world.now.wall;
    for n in 1..10 {
        let now = world.now;
        world
            .as_client(producer)
            .send(now, "P", OutgoingMessage::new("T", format!("{n}")), &options)
            .expect("accepted");
        world.run(1_000);
    }
    let consumer = subscribe(&mut world, client, "G", SubscribeOptions::default());
    let seek = |world: &mut World, position| {
        let now = world.now;
        world.as_client(client).seek(now, consumer, &queue, position).expect("the queue is assigned");
        world.run(1_000);
        received(world, client).join("")
    };
    assert_eq!(received(&mut world, client).join(""), "");
    assert_eq!(seek(&mut world, QueuePosition::At(StartFrom::First)), "0123456789");
    assert_eq!(seek(&mut world, QueuePosition::Offset(7)), "789");
    assert_eq!(seek(&mut world, QueuePosition::At(StartFrom::Time(skylark_core::time::Unix(start.0 + 4_500)))), "6789");
    assert_eq!(seek(&mut world, QueuePosition::At(StartFrom::Last)), "");
    // The new offset applies to the whole group, so another consumer resumes from it.
    assert_eq!(seek(&mut world, QueuePosition::Offset(8)), "89");
    world.kill(client);
    world.run(1_000);
    let names = [0];
    let other = world.client(&names);
    subscribe(&mut world, other, "G", from_first());
    world.run(130_000);
    assert_eq!(received(&mut world, other).join(""), "89", "the seek was committed, but the later acks were not");
    let now = world.now;
    let missing = MessageQueue { id: 99, ..queue };
    let consumer = subscribe(&mut world, other, "H", SubscribeOptions::default());
    let error =
        world.as_client(other).seek(now, consumer, &missing, QueuePosition::Offset(0)).expect_err("no such queue");
    assert!(error.to_string().contains("not assigned to this consumer"), "{error}");
}

#[test]
fn sql_filter_selects_messages() {
    let (mut world, [producer, consumer]) = cluster(|config| config.property_filter = true);
    let cheap = SubscribeOptions { tags: "price < 5 AND TAGS = 'fruit'".into(), sql: true, ..from_first() };
    subscribe(&mut world, consumer, "G", cheap);
    for (body, tag, price) in [("apple", "fruit", "2"), ("melon", "fruit", "9"), ("bread", "bakery", "3")] {
        send(&mut world, producer, OutgoingMessage::new("T", body).tag(tag).property("price", price));
    }
    world.run(1_000);
    assert_eq!(received(&mut world, consumer), ["apple"]);
    let now = world.now;
    let empty = SubscribeOptions { tags: " ".into(), sql: true, ..from_first() };
    let error = world.as_client(consumer).subscribe(now, "H", "T", empty).expect_err("the expression is empty");
    assert!(error.to_string().contains("price > 5"), "{error}");
}

#[test]
fn clients_respect_queue_counts_and_permissions() {
    const ALL: i32 = 6;
    // Each case: write queues, read queues, permissions, expected writable queues, expected assigned queues.
    for (write, read, perm, written, consumed) in
        [(2, 4, ALL, 2, 4), (4, 2, ALL, 4, 2), (3, 2, 4, 0, 2), (3, 2, 2, 3, 0), (3, 2, 0, 0, 0)]
    {
        let mut world = World::new();
        let names = [world.namesrv()];
        let broker = world.broker(&names, |_| {});
        world.run(1_000);
        let config =
            TopicConfig { name: "T".into(), read_queues: read, write_queues: write, perm, ..replication::topic() };
        world.request(broker, Request::UpdateTopic { config });
        world.run(1_000);
        let producer = world.client(&names);
        let consumer = world.client(&names);
        let id = subscribe(&mut world, consumer, "G", from_first());
        let now = world.now;
        for _ in 0..12 {
            let message = OutgoingMessage::new("T", "x");
            world.as_client(producer).send(now, "P", message, &SendOptions::default()).expect("accepted");
        }
        world.run(5_000);
        let accepted: BTreeSet<i32> = world
            .events
            .iter()
            .filter_map(|(_, event)| match event {
                Event::Sent { result: Ok(sent), .. } => Some(sent[0].queue.id),
                _ => None,
            })
            .collect();
        assert_eq!(accepted, (0..written).collect(), "{write} write queues, {read} read queues, perm {perm}");
        let assigned: BTreeSet<i32> = world.as_client(consumer).assigned(id).map(|queue| queue.id).collect();
        assert_eq!(assigned, (0..consumed).collect(), "{write} write queues, {read} read queues, perm {perm}");
    }
}

#[test]
fn queues_are_allocated_by_chosen_strategy() {
    for allocation in [Allocation::Average, Allocation::Circle, Allocation::Hash, Allocation::Pop, Allocation::Own] {
        let (mut world, clients) = cluster(|_| {});
        let options = SubscribeOptions { allocation, ..SubscribeOptions::default() };
        let consumers = clients.map(|client| (client, subscribe(&mut world, client, "G", options.clone())));
        for _ in 0..60 {
            world.run(500);
            // Custom allocation: even queue ids go to the first consumer, and odd ones to the second.
            for (client, event) in std::mem::take(&mut world.events) {
                if let Event::Allocate { consumer, queues, members } = event {
                    let me = members.iter().position(|id| *id == format!("client-{client}")).expect("a member");
                    let assignment: Vec<_> =
                        queues.into_iter().filter(|queue| queue.id as usize % members.len() == me).collect();
                    let now = world.now;
                    world.as_client(client).assign_queues(now, consumer, &assignment);
                }
            }
        }
        let assignments = consumers.map(|(client, consumer)| {
            world.as_client(client).assigned(consumer).map(|queue| queue.id).collect::<BTreeSet<_>>()
        });
        let expected: [&[i32]; 2] = match allocation {
            Allocation::Average => [&[0, 1], &[2, 3]],
            Allocation::Circle | Allocation::Own => [&[0, 2], &[1, 3]],
            // Queue id -1 stands for all queues of the broker.
            Allocation::Pop => [&[-1], &[-1]],
            Allocation::Hash => {
                assert!(
                    assignments[0].is_disjoint(&assignments[1]) && assignments[0].len() + assignments[1].len() == 4,
                    "{assignments:?}"
                );
                continue;
            }
        };
        assert_eq!(assignments, expected.map(|ids| ids.iter().copied().collect()), "{allocation:?}");
    }
}

/// Returns the messages that a client received since the last call, without acking them.
fn take_messages(world: &mut World, client: usize) -> Vec<Message> {
    let (of_client, others): (Vec<_>, Vec<_>) =
        std::mem::take(&mut world.events).into_iter().partition(|(node, _)| *node == client);
    world.events = others;
    let of_client = of_client.into_iter();
    let batches = of_client.filter_map(|(_, event)| match event {
        Event::Messages { batch, .. } => Some(batch),
        _ => None,
    });
    batches.flatten().map(|message| message.to_message()).collect()
}

#[test]
fn pop_reads_all_queues_and_slow_consumer_blocks_none() {
    let (mut world, [slow, quick]) = cluster(|_| {});
    let options =
        SubscribeOptions { allocation: Allocation::Pop, from: StartFrom::First, ..SubscribeOptions::default() };
    let slow_consumer = subscribe(&mut world, slow, "G", options.clone());
    let texts = |messages: &[Message]| {
        messages.iter().map(|message| message.text().unwrap_or_default().to_string()).collect::<Vec<_>>()
    };
    let unacked = take_messages(&mut world, slow);
    assert_eq!(texts(&unacked), ["first"]);
    let quick_consumer = subscribe(&mut world, quick, "G", options);
    let now = world.now;
    world.as_client(slow).pause(now, slow_consumer);
    for body in ["0", "1", "2", "3", "4", "5"] {
        send(&mut world, quick, OutgoingMessage::new("T", body));
    }
    let all = take_messages(&mut world, quick);
    assert_eq!(take_messages(&mut world, slow), []);
    assert_eq!(all.len(), 6, "the paused consumer keeps no message and blocks no queue: {all:?}");
    for message in all {
        assert_eq!(message.reconsume_times, 0);
        world.as_client(quick).ack(now, quick_consumer, &message.queue, message.offset);
    }
    // Cut the slow consumer off, so that the invisible time of its message expires.
    world.isolate(slow, &[1]);
    world.run(70_000);
    world.blocked.clear();
    assert!(world.events.iter().any(|(node, event)| *node == slow && matches!(event, Event::QueueLost { .. })));
    let [first] = &take_messages(&mut world, quick)[..] else { panic!("exactly one message is redelivered") };
    assert_eq!((&*first.topic, first.reconsume_times), ("T", 1));

    // A nacked message is redelivered after the delay. Once its retries are exhausted, it is dead-lettered.
    let now = world.now;
    let policy = RetryPolicy { delay: Some(1_000), retries: Some(2) };
    world.as_client(quick).nack_with(now, quick_consumer, &first.queue, first.offset, policy, "");
    world.run(5_000);
    let twice = take_messages(&mut world, quick);
    assert_eq!((texts(&twice), twice[0].reconsume_times), (vec!["first".to_string()], 2));
    let now = world.now;
    world.as_client(quick).nack_with(now, quick_consumer, &twice[0].queue, twice[0].offset, policy, "");
    world.run(90_000);
    assert_eq!(texts(&take_messages(&mut world, quick)), Vec::<String>::new());
    let now = world.now;
    let dead = world.as_client(slow).subscribe(now, "undertaker", "%DLQ%G", from_first()).expect("subscribed");
    world.run(5_000);
    let dead_letters = take_messages(&mut world, slow);
    assert_eq!(texts(&dead_letters), ["first"]);
    assert_eq!(dead_letters[0].queue.topic.as_ref(), "%DLQ%G");

    // When a consumer unsubscribes, its unacked messages are immediately available to the others.
    send(&mut world, quick, OutgoingMessage::new("T", "last"));
    assert_eq!(texts(&take_messages(&mut world, quick)), ["last"]);
    let now = world.now;
    world.as_client(quick).unsubscribe(now, quick_consumer);
    world.as_client(slow).unsubscribe(now, dead);
    world.as_client(slow).resume(now, slow_consumer);
    world.run(5_000);
    assert_eq!(texts(&take_messages(&mut world, slow)), ["last"]);
}

#[test]
fn message_trace_records_send_and_consume() {
    let (mut world, [trace_consumer, _]) = cluster(|_| {});
    let traced = world.client_with(&[0], |config| config.trace = true);
    let consumer = subscribe(&mut world, traced, "G", SubscribeOptions::default());
    let sent = send(&mut world, traced, OutgoingMessage::new("T", "body").tag("red").key("k1"));
    let message = take_messages(&mut world, traced).remove(0);
    let now = world.now;
    world.as_client(traced).ack(now, consumer, &message.queue, message.offset);
    world.run(6_000);
    let now = world.now;
    world.as_client(trace_consumer).subscribe(now, "R", "RMQ_SYS_TRACE_TOPIC", from_first()).expect("subscribed");
    world.run(5_000);
    let traces = take_messages(&mut world, trace_consumer);
    let [trace] = &*traces else { panic!("one message with all traces: {traces:?}") };
    assert!(trace.keys().any(|key| key == sent.message_id), "the trace is keyed by the message id");
    let records: Vec<Vec<&str>> =
        trace.text().expect("text").split_terminator('\u{2}').map(|record| record.split('\u{1}').collect()).collect();
    let [sending, before, after] = &*records else { panic!("{records:?}") };
    let id = &*sent.message_id;
    assert_eq!(
        (sending[0], &sending[2..9]),
        ("Pub", &["DefaultRegion", "P", "T", id, "red", "k1", &*address(1).to_string()][..])
    );
    assert_eq!((sending[9], sending[11], sending[12], sending[13]), ("4", "0", &*sent.offset_message_id, "true"));
    assert_eq!(
        (before[0], &before[2..4], &before[5..]),
        ("SubBefore", &["DefaultRegion", "G"][..], &[id, "0", "k1"][..])
    );
    assert_eq!((after[0], after[2], &after[4..7], after[8]), ("SubAfter", id, &["true", "k1", "0"][..], "G"));
    assert_eq!(before[4], after[1], "both records of a delivery share a request id");
}

#[test]
fn wake_cancels_reconnect_backoff() {
    let mut world = World::new();
    let names = [world.namesrv()];
    let broker = world.broker(&names, |_| {});
    world.run(1_000);
    let client = world.client(&names);
    send(&mut world, client, OutgoingMessage::new("T", "before"));
    let consumer = subscribe(&mut world, client, "G", SubscribeOptions::default());
    // Keep the broker unreachable until the reconnect backoff has grown to seconds.
    let node = world.nodes[broker].take();
    world.disconnect_node(broker);
    world.run(60_000);
    world.nodes[broker] = node;
    world.events.clear();
    let now = world.now;
    world.as_client(client).wake(now);
    world.run(50);
    send(&mut world, client, OutgoingMessage::new("T", "after"));
    let is_delivery =
        |(_, event): &(usize, Event)| matches!(event, Event::Messages { consumer: id, .. } if *id == consumer);
    assert!(world.events.iter().any(is_delivery), "{:?}", world.events);
}

#[test]
fn compressed_body_round_trips() {
    let (mut world, [producer, consumer]) = cluster(|_| {});
    subscribe(&mut world, consumer, "G", from_first());
    let long = "padding ".repeat(1_000);
    send(&mut world, producer, OutgoingMessage::new("T", long.clone()).compressed());
    let short = OutgoingMessage::new("T", "short").compressed();
    assert_eq!(short, OutgoingMessage::new("T", "short"), "a body that would grow is not compressed");
    assert_eq!(received(&mut world, consumer), ["first".to_owned(), long]);
}

#[test]
fn order_is_preserved_within_queue_only() {
    let (mut world, [producer, consumer]) = cluster(|_| {});
    let now = world.now;
    for n in 0..8 {
        let queue = MessageQueue { topic: "T".into(), broker: "broker-1".into(), id: n % 2 };
        let message = OutgoingMessage::new("T", format!("{n}"));
        let options = SendOptions { queue: Some(queue), ..SendOptions::default() };
        world.as_client(producer).send(now, "P", message, &options).expect("accepted");
    }
    world.run(1_000);
    subscribe(&mut world, consumer, "G", from_first());
    let received: Vec<String> = received(&mut world, consumer).into_iter().filter(|text| text != "first").collect();
    let with_parity = |parity| {
        received.iter().filter(|text| text.parse::<u32>().expect("a number") % 2 == parity).cloned().collect::<Vec<_>>()
    };
    assert_eq!(
        (with_parity(0), with_parity(1)),
        (["0", "2", "4", "6"].map(String::from).into(), ["1", "3", "5", "7"].map(String::from).into())
    );
    assert!(!received.is_sorted(), "{received:?}");
}

#[test]
fn surviving_broker_receives_all_sends() {
    let mut world = World::new();
    let names = [world.namesrv()];
    let brokers = [(); 3].map(|()| world.broker(&names, |_| {}));
    world.run(1_000);
    let client = world.client(&names);
    for _ in 0..12 {
        send(&mut world, client, OutgoingMessage::new("TBW102", "known"));
    }
    world.events.clear();
    brokers[..2].iter().for_each(|broker| world.kill(*broker));
    let now = world.now;
    for _ in 0..12 {
        let message = OutgoingMessage::new("TBW102", "x");
        world.as_client(client).send(now, "P", message, &SendOptions::default()).expect("accepted");
    }
    world.run(1_000);
    let survivor = format!("broker-{}", brokers[2]);
    let accepted = world.events.iter().filter(
        |(_, event)| matches!(event, Event::Sent { result: Ok(sent), .. } if *sent[0].queue.broker == *survivor),
    );
    assert_eq!(accepted.count(), 12, "{:?}", world.events);
}
