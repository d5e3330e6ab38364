//! Integration tests of NameServers, brokers, producers and consumers, in virtual time and over the real wire format.

mod callbacks;
mod clients;
mod closed_segments;
mod combined;
mod consumers;
mod deployments;
mod history;
mod lanes;
mod lite_clients;
mod lite_groups;
mod mixed_groups;
mod operations;
mod raft;
mod raft_deferred;
mod raft_delivery;
mod raft_faults;
mod raft_restart;
mod raft_tables;
mod replication;
mod traces;
mod workers;

use std::collections::BTreeMap;

use skylark_client_core::{Event, OutgoingMessage, SendOptions, StartFrom, SubscribeOptions};
use skylark_core::ids::{Call, ConnId};
use skylark_core::machine::{Admission, Machine};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::testing::topic_config;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Namesrv, Request};
use skylark_core::wire::types::TopicConfig;
use skylark_test_cluster::{Node, World};

fn sent(world: &World) -> Vec<(String, i32, i64)> {
    let results = world.events.iter().filter_map(|(_, event)| match event {
        Event::Sent { result, .. } => Some(result.as_ref().expect("sent").clone()),
        _ => None,
    });
    results
        .flatten()
        .map(|result| (result.queue.broker.to_string(), result.queue.id, result.offset.map_or(-1, |n| n as i64)))
        .collect()
}

/// Acks all delivered messages and appends their bodies to `into`, per client and in delivery order.
fn consume(world: &mut World, into: &mut BTreeMap<usize, Vec<String>>) {
    let now = world.now;
    let events = std::mem::take(&mut world.events);
    for (client, event) in events {
        if let Event::Messages { consumer, queue, batch } = event {
            for message in batch {
                into.entry(client).or_default().push(message.to_message().text().expect("text").to_string());
                world.as_client(client).ack(now, consumer, &queue, message.offset);
            }
        } else {
            world.events.push((client, event));
        }
    }
}

fn send_many(world: &mut World, producer: usize, topic: &str, numbers: impl Iterator<Item = usize>) {
    let now = world.now;
    for n in numbers {
        let message = OutgoingMessage::new(topic, format!("{n}")).tag(if n % 2 == 0 { "even" } else { "odd" });
        world.as_client(producer).send(now, "P", message, &SendOptions::default()).expect("accepted");
    }
}

#[test]
fn messages_flow_from_producer_to_consumer() {
    // This test covers guarantees DEL-1 and DEL-3.
    let mut world = World::new();
    let names = [world.namesrv(), world.namesrv()];
    let broker = world.broker(&names, |_| {});
    world.run(1_000);
    assert_eq!(world.server_events.iter().filter(|event| matches!(event, ServerEvent::Registered { .. })).count(), 2);

    let producer = world.client(&names);
    let consumer = world.client(&names);
    let now = world.now;
    let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
    world.as_client(consumer).subscribe(now, "G", "T", options).expect("subscribed");
    send_many(&mut world, producer, "T", 0..100);
    let mut received = BTreeMap::new();
    for _ in 0..120 {
        world.run(500);
        consume(&mut world, &mut received);
    }
    let mut all: Vec<usize> = received[&consumer].iter().map(|text| text.parse().expect("a number")).collect();
    all.sort_unstable();
    assert_eq!(all, (0..100).collect::<Vec<_>>());
    assert_eq!(sent(&world).len(), 100);
    // Only the first send triggers route queries to a NameServer. Every send request itself goes directly to the
    // broker.
    let sends = world.frames.iter().filter(|(from, to, code)| (*from, *to) == (producer, broker) && *code == 310);
    assert_eq!(sends.count(), 100);
}

#[test]
fn duplicate_broker_name_is_refused_until_free() {
    let mut world = World::new();
    let names = [world.namesrv(), world.namesrv()];
    let first = world.broker(&names, |config| config.name = "broker-a".into());
    world.run(1_000);
    let second = world.broker(&names, |config| {
        config.name = "broker-a".into();
        config.cluster = "other".into();
    });
    let producer = world.client(&names);
    world.run(100_000);
    let failures = |world: &World| {
        let is_name_conflict = |event: &&ServerEvent| matches!(event, ServerEvent::RegisterFailed { reason, .. } if reason.contains("--name"));
        world.server_events.iter().filter(is_name_conflict).count()
    };
    assert!(failures(&world) > 10, "the second broker keeps retrying both NameServers: {:?}", world.server_events);
    send_many(&mut world, producer, "TBW102", 0..16);
    world.run(1_000);
    let to = |world: &World, broker| world.frames.iter().filter(|(_, to, code)| *to == broker && *code == 310).count();
    assert_eq!((to(&world, first), to(&world, second)), (16, 0));

    // The name stays reserved for the first broker for two minutes, in case that broker is only restarting.
    world.kill(first);
    world.run(100_000);
    assert_eq!(to(&world, second), 0);
    world.run(31_000);
    let before = failures(&world);
    send_many(&mut world, producer, "TBW102", 0..16);
    world.run(60_000);
    assert_eq!(
        (to(&world, second), failures(&world)),
        (16, before),
        "the second broker registers once the name is free"
    );
}

#[test]
fn ordered_topic_stays_ordered_regardless_of_namesrv_config() {
    let mut world = World::new();
    let names = [world.namesrv()];
    let broker = world.broker(&names, |_| {});
    world.run(1_000);
    let now = world.now;
    let call = Call::new(ConnId(u64::MAX), 1);
    let key = Namesrv::PutKv { namespace: "ORDER_TOPIC_CONFIG", key: "named", value: "broker-1:4" };
    let Some(Node::NameServer(namesrv)) = &mut world.nodes[names[0]] else { panic!("no NameServer") };
    assert_eq!(namesrv.handle_request(now, call, Request::Namesrv(key)), Admission::Accepted);
    let is_ordered = |world: &mut World, name: &str| {
        let Some(Node::Broker(broker)) = &mut world.nodes[broker] else { panic!("no broker") };
        assert_eq!(
            broker.handle_request(now, call, Request::Admin(Admin::TopicConfig { topic: name })),
            Admission::Accepted
        );
        let Some(Output::Reply { reply: Reply::Body(body), .. }) = broker.poll_output() else { panic!("no response") };
        String::from_utf8(body).expect("text").contains(r#""order":true"#)
    };
    for (name, order) in [("made", true), ("named", false), ("plain", false)] {
        let config = TopicConfig { order, ..topic_config(name, 4) };
        let Some(Node::Broker(broker)) = &mut world.nodes[broker] else { panic!("no broker") };
        assert_eq!(broker.handle_request(now, call, Request::UpdateTopic { config }), Admission::Accepted);
    }
    world.run(65_000);
    let ordered = ["made", "named", "plain"].map(|name| is_ordered(&mut world, name));
    assert_eq!(ordered, [true, true, false]);
}

#[test]
fn sends_round_robin_over_brokers_and_survive_broker_failure() {
    let mut world = World::new();
    let names = [world.namesrv()];
    let brokers = [world.broker(&names, |_| {}), world.broker(&names, |_| {})];
    let producer = world.client(&names);
    world.run(1_000);
    send_many(&mut world, producer, "TBW102", 0..64);
    world.run(1_000);
    let mut per_queue: BTreeMap<(String, i32), usize> = BTreeMap::new();
    for (broker, queue, _) in sent(&world) {
        *per_queue.entry((broker, queue)).or_default() += 1;
    }
    assert_eq!(per_queue.len(), 16, "8 queues on each of 2 brokers");
    assert!(per_queue.values().all(|count| *count == 4), "{per_queue:?}");

    world.kill(brokers[0]);
    world.events.clear();
    send_many(&mut world, producer, "TBW102", 0..64);
    world.run(5_000);
    let after = sent(&world);
    assert_eq!(after.len(), 64);
    assert!(after.iter().all(|(broker, ..)| *broker == format!("broker-{}", brokers[1])));
}

#[test]
fn producers_fill_queues_evenly_and_nacked_message_is_redelivered() {
    let mut world = World::new();
    let names = [world.namesrv()];
    world.broker(&names, |_| {});
    let producers = [(); 3].map(|()| world.client(&names));
    let consumers = [(); 3].map(|()| world.client(&names));
    world.run(1_000);
    for member in consumers {
        let now = world.now;
        let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
        world.as_client(member).subscribe(now, "G", "TBW102", options).expect("subscribed");
    }
    // During the first rebalance two consumers may be assigned the same queue, and would both receive its messages.
    world.run(30_000);
    for (n, producer) in producers.into_iter().enumerate() {
        send_many(&mut world, producer, "TBW102", n * 16..n * 16 + 16);
    }
    world.run(1_000);
    let mut queues: BTreeMap<i32, usize> = BTreeMap::new();
    for (_, queue, _) in sent(&world) {
        *queues.entry(queue).or_default() += 1;
    }
    assert!(queues.len() == 8 && queues.values().all(|count| *count == 6), "{queues:?}");
    let mut seen = BTreeMap::<String, Vec<i32>>::new();
    let mut retried = false;
    for _ in 0..60 {
        world.run(1_000);
        let now = world.now;
        let events = std::mem::take(&mut world.events);
        for (client, event) in events {
            let Event::Messages { consumer, queue, batch } = event else { continue };
            for message in batch {
                let text = message.to_message().text().expect("text").to_string();
                let times = seen.entry(text.clone()).or_default();
                times.push(message.reconsume_times);
                retried |= queue.topic.starts_with("%RETRY%");
                let client = world.as_client(client);
                if text == "7" && times.len() == 1 {
                    client.nack(now, consumer, &queue, message.offset);
                } else {
                    client.ack(now, consumer, &queue, message.offset);
                }
            }
        }
    }
    assert_eq!((seen.len(), &seen["7"], retried), (48, &vec![0, 1], true), "{seen:?}");
}

#[test]
fn consumers_rebalance_after_one_dies() {
    // DEL-1, DEL-2: a crash may cause duplicates, but no message is lost.
    let mut world = World::new();
    let names = [world.namesrv()];
    world.broker(&names, |_| {});
    let producer = world.client(&names);
    let first = world.client(&names);
    let second = world.client(&names);
    world.run(1_000);
    send_many(&mut world, producer, "T", 0..1);
    world.run(1_000);
    for member in [first, second] {
        let now = world.now;
        let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
        world.as_client(member).subscribe(now, "G", "T", options).expect("subscribed");
    }
    let mut received = BTreeMap::new();
    for round in 0..40 {
        send_many(&mut world, producer, "T", 1 + round * 8..9 + round * 8);
        world.run(1_000);
        consume(&mut world, &mut received);
    }
    assert!(received[&first].len() > 50 && received[&second].len() > 50, "both consumers receive messages");
    world.kill(second);
    for round in 40..60 {
        send_many(&mut world, producer, "T", 1 + round * 8..9 + round * 8);
        world.run(1_000);
        consume(&mut world, &mut received);
    }
    world.run(30_000);
    consume(&mut world, &mut received);
    let mut all: Vec<usize> = received.values().flatten().map(|text| text.parse().expect("a number")).collect();
    all.sort_unstable();
    all.dedup();
    assert_eq!(all, (0..481).collect::<Vec<_>>());
}

#[test]
fn tag_filter_delivers_only_matching_messages() {
    let mut world = World::new();
    let names = [world.namesrv()];
    world.broker(&names, |_| {});
    let producer = world.client(&names);
    let consumer = world.client(&names);
    world.run(1_000);
    send_many(&mut world, producer, "T", 0..50);
    world.run(1_000);
    let now = world.now;
    let options = SubscribeOptions { tags: "odd".into(), from: StartFrom::First, ..SubscribeOptions::default() };
    world.as_client(consumer).subscribe(now, "G", "T", options).expect("subscribed");
    let mut received = BTreeMap::new();
    for _ in 0..60 {
        world.run(500);
        consume(&mut world, &mut received);
    }
    let mut all: Vec<usize> = received[&consumer].iter().map(|text| text.parse().expect("a number")).collect();
    all.sort_unstable();
    assert_eq!(all, (0..50).filter(|n| n % 2 == 1).collect::<Vec<_>>());
}

/// Builds the delayed message for the test case that `body` names. Returns the expected delay in ms and the message.
fn delayed_message(world: &World, body: &str) -> (i64, OutgoingMessage) {
    let message = OutgoingMessage::new("T", body);
    match body {
        "level 1" => (1_000, message.delay_level(1)),
        "level 3" => (10_000, message.delay_level(3)),
        "at" => (4_321, message.deliver_at(world.now.wall + 4_321)),
        "far" => (3_600_123, message.deliver_at(world.now.wall + 3_600_123)),
        _ => (1_777, message.delay(std::time::Duration::from_millis(1_777))),
    }
}

#[test]
fn delayed_messages_are_delivered_on_time() {
    // This test covers guarantee DEL-5.
    let mut world = World::new();
    let names = [world.namesrv()];
    world.broker(&names, |_| {});
    let producer = world.client(&names);
    let consumer = world.client(&names);
    world.run(1_000);
    let now = world.now;
    let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
    world.as_client(consumer).subscribe(now, "G", "T", options).expect("subscribed");
    world.run(30_000);
    let sent_at = world.now.wall;
    for body in ["level 3", "level 1", "at", "far", "delay"] {
        let now = world.now;
        let (_, message) = delayed_message(&world, body);
        world.as_client(producer).send(now, "P", message, &SendOptions::default()).expect("accepted");
    }
    let mut received = Vec::new();
    for _ in 0..62 {
        world.run(60_000);
        let now = world.now;
        let events = std::mem::take(&mut world.events);
        for (client, event) in events {
            if let Event::Messages { consumer, queue, batch } = event {
                for message in batch {
                    received.push((message.to_message().text().expect("text").to_string(), message.stored - sent_at));
                    world.as_client(client).ack(now, consumer, &queue, message.offset);
                }
            }
        }
    }
    // Sort by delay. The order in which the messages were read depends on their queues, which the random seed selects.
    received.sort_by_key(|(_, after)| *after);
    let order = ["level 1", "delay", "at", "level 3", "far"];
    let expected: Vec<_> = order.iter().map(|body| ((*body).to_string(), delayed_message(&world, body).0)).collect();
    // A delay starts when the broker receives the message. This test has no network latency, so that is the send time.
    assert_eq!(received, expected);
}

#[test]
fn broker_is_removed_on_disconnect_or_heartbeat_timeout() {
    let mut world = World::new();
    let names = [world.namesrv()];
    let broker = world.broker(&names, |_| {});
    world.run(1_000);
    world.kill(broker);
    world.settle();
    assert!(world.server_events.iter().any(|event| matches!(event, ServerEvent::BrokerDown { .. })));

    world.server_events.clear();
    let hung = world.broker(&names, |_| {});
    world.run(1_000);
    let stalled = world.nodes[hung].take();
    world.run(120_000);
    assert!(!world.server_events.iter().any(|event| matches!(event, ServerEvent::BrokerDown { .. })));
    world.run(12_000);
    assert!(world.server_events.iter().any(|event| matches!(event, ServerEvent::BrokerDown { .. })));
    drop(stalled);
}

#[test]
fn cached_routes_work_while_all_name_servers_are_down() {
    let mut world = World::new();
    let names = [world.namesrv(), world.namesrv()];
    world.broker(&names, |_| {});
    let producer = world.client(&names);
    world.run(1_000);
    send_many(&mut world, producer, "T", 0..4);
    world.run(1_000);
    for name in names {
        world.kill(name);
    }
    world.events.clear();
    send_many(&mut world, producer, "T", 4..8);
    world.run(3_500);
    assert_eq!(sent(&world).len(), 4);
}

#[test]
fn sends_to_a_new_topic_wait_through_a_restart_of_all_servers() {
    let mut world = World::new();
    let names = [world.namesrv()];
    let broker = world.broker(&names, |_| {});
    let producer = world.client(&names);
    world.run(1_000);
    let send_for = |world: &mut World, seconds: u64| {
        for _ in 0..20 * seconds {
            let now = world.now;
            let options = SendOptions { timeout: Some(30_000), ..SendOptions::default() };
            world.as_client(producer).send(now, "P", OutgoingMessage::new("T", "x"), &options).expect("accepted");
            world.run(50);
        }
    };
    send_for(&mut world, 2);
    world.kill(broker);
    send_for(&mut world, 2);
    world.kill(names[0]);
    send_for(&mut world, 1);
    world.restart_namesrv(names[0]);
    send_for(&mut world, 3);
    world.broker(&names, |config| config.name = format!("broker-{broker}"));
    world.run(10_000);
    assert_eq!(sent(&world).len(), 160);
}

#[test]
fn broadcast_consumers_read_everything_and_store_no_offsets() {
    let mut world = World::new();
    let names = [world.namesrv()];
    let broker = world.broker(&names, |_| {});
    let producer = world.client(&names);
    let first = world.client(&names);
    let second = world.client(&names);
    world.run(1_000);
    send_many(&mut world, producer, "T", 0..20);
    world.run(1_000);
    for member in [first, second] {
        let now = world.now;
        let options = SubscribeOptions { from: StartFrom::First, broadcast: true, ..SubscribeOptions::default() };
        world.as_client(member).subscribe(now, "G", "T", options).expect("subscribed");
    }
    let mut received = BTreeMap::new();
    for round in 0..40 {
        world.run(500);
        if round == 20 {
            send_many(&mut world, producer, "T", 20..40);
        }
        consume(&mut world, &mut received);
    }
    for member in [first, second] {
        let mut all: Vec<usize> = received[&member].iter().map(|text| text.parse().expect("a number")).collect();
        all.sort_unstable();
        assert_eq!(all, (0..40).collect::<Vec<_>>());
        let now = world.now;
        world.as_client(member).close(now);
    }
    world.run(10_000);
    // The broker received no offset query (14), offset commit (15) or consumer list request (38), and created no retry
    // topic.
    let requested = |code| world.frames.iter().filter(|(_, to, requested)| *to == broker && *requested == code).count();
    assert_eq!((requested(14), requested(15), requested(38)), (0, 0, 0));
    assert!(
        !world
            .server_events
            .iter()
            .any(|event| matches!(event, ServerEvent::TopicCreated { topic } if topic.starts_with("%RETRY%")))
    );
}
