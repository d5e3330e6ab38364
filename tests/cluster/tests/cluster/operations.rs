//! Tests that clients and NameServers follow an operator's changes at once.

use std::collections::BTreeMap;

use skylark_client_core::{OutgoingMessage, SendOptions, StartFrom, SubscribeOptions};
use skylark_core::output::ServerEvent;
use skylark_core::testing::{message, topic_config};
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Body, Request};
use skylark_core::wire::types::TopicConfig;
use skylark_test_cluster::World;

use crate::{consume, send_many, sent};

/// Starts NameServer 0 and `count` brokers from node 1 on, each with one queue of the topic `T`.
fn cluster(count: usize) -> World {
    let mut world = World::new();
    world.namesrv();
    for _ in 0..count {
        let broker = world.broker(&[0], |_| {});
        world.run(1_000);
        change(&mut world, broker, Request::UpdateTopic { config: topic_config("T", 1) });
    }
    world
}

fn change(world: &mut World, broker: usize, request: Request<'_>) {
    world.request(broker, request);
    world.run(500);
    assert_eq!(world.response(), Some(Reply::Done));
}

fn set(world: &mut World, broker: usize, setting: &str) {
    change(world, broker, Request::Admin(Admin::UpdateConfig { properties: Body(setting.as_bytes()) }));
}

/// Returns how many of a new producer's ten messages `broker-2` stores.
fn share_of_second_broker(world: &mut World) -> usize {
    world.events.clear();
    let producer = world.client(&[0]);
    send_many(world, producer, "T", 0..10);
    world.run(500);
    assert_eq!(sent(world).len(), 10);
    sent(world).iter().filter(|(broker, ..)| broker == "broker-2").count()
}

#[test]
fn routes_follow_the_broker_permission_in_both_directions() {
    let mut world = cluster(2);
    for (permission, share) in [(4, 0), (6, 5)] {
        set(&mut world, 2, &format!("brokerPermission={permission}"));
        assert_eq!(share_of_second_broker(&mut world), share);
    }
}

#[test]
fn topic_that_is_deleted_on_one_broker_leaves_its_route() {
    let mut world = cluster(2);
    change(&mut world, 2, Request::Admin(Admin::DeleteTopic { topic: "T" }));
    assert_eq!(share_of_second_broker(&mut world), 0);
}

fn subscribe(world: &mut World) -> usize {
    let consumer = world.client(&[0]);
    let now = world.now;
    let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
    world.as_client(consumer).subscribe(now, "G", "T", options).expect("subscribed");
    world.run(2_000);
    consumer
}

fn move_keys(world: &mut World, broker: usize, perm: i32, state: &str) {
    let config = TopicConfig { perm, attributes: vec![("keys.moving".into(), state.into())], ..topic_config("T", 1) };
    change(world, broker, Request::UpdateTopic { config });
}

#[test]
fn keyed_sends_wait_in_order_while_their_keys_move() {
    let mut world = cluster(2);
    let producer = world.client(&[0]);
    let options = SendOptions { timeout: Some(60_000), ..SendOptions::default() };
    (1..=2).for_each(|broker| move_keys(&mut world, broker, 6, "paused"));
    for number in 0..20 {
        let now = world.now;
        let message = OutgoingMessage::new("T", number.to_string()).by(["a", "b"][number % 2]);
        world.as_client(producer).send(now, "P", message, &options).expect("accepted");
        world.run(700);
    }
    assert_eq!(sent(&world), []);
    move_keys(&mut world, 2, 4, "paused");
    move_keys(&mut world, 1, 6, "broker-1:1");
    world.run(2_000);
    assert_eq!(sent(&world).len(), 20);

    let consumer = subscribe(&mut world);
    let mut received = BTreeMap::new();
    consume(&mut world, &mut received);
    let mut numbers: Vec<usize> = received[&consumer].iter().map(|text| text.parse().expect("a number")).collect();
    numbers.sort_by_key(|number| number % 2);
    assert_eq!(numbers, (0..20).step_by(2).chain((1..20).step_by(2)).collect::<Vec<_>>());
}

#[test]
fn consumer_reads_new_queues_before_its_periodic_route_refresh() {
    let mut world = cluster(1);
    let consumer = subscribe(&mut world);
    let mut received = BTreeMap::new();
    change(&mut world, 1, Request::UpdateTopic { config: topic_config("T", 4) });
    let producer = world.client(&[0]);
    send_many(&mut world, producer, "T", 0..8);
    world.run(1_000);
    consume(&mut world, &mut received);
    assert_eq!(received[&consumer].len(), 8);
}

#[test]
fn trace_on_turns_tracing_off_and_on() {
    let mut world = cluster(1);
    let producer = world.client_with(&[0], |config| config.trace = true);
    for is_on in [false, true] {
        set(&mut world, 1, &format!("traceOn={is_on}"));
        send_many(&mut world, producer, "T", 0..1);
        world.run(10_000);
        assert_eq!(world.as_broker(1).topic_config("RMQ_SYS_TRACE_TOPIC").is_some(), is_on);
    }
}

/// CAT-6.
#[test]
fn shutdown_sends_the_last_mark_although_an_exchange_is_unanswered() {
    let mut world = World::new();
    world.namesrv();
    let start = |world: &mut World| {
        world.broker(&[0], |config| {
            config.name = "broker-1".into();
            config.follows_catalog = true;
        });
        world.run(10_000);
    };
    start(&mut world);
    change(&mut world, 1, Request::UpdateTopic { config: topic_config("T", 1) });
    let namesrv = world.nodes[0].take();
    for body in [b"1", b"2"] {
        world.request(1, Request::Send(message("T", "", body)));
    }
    world.nodes[0] = namesrv;
    world.stop(1);
    world.settle();
    world.kill(1);

    start(&mut world);
    let events = &world.server_events;
    assert!(events.iter().any(|event| matches!(event, ServerEvent::MessagesLost(_))), "{events:?}");
}
