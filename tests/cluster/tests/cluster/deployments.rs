//! Tests clusters with several NameServers or masters while nodes join and leave.

use std::collections::{BTreeMap, BTreeSet};

use skylark_client_core::{AdminRequest, AdminResponse, Event, StartFrom, SubscribeOptions};
use skylark_core::config::Role;
use skylark_core::ids::LogPos;
use skylark_core::machine::Machine;
use skylark_core::wire::body::TopicRoute;
use skylark_core::wire::request::Request;
use skylark_test_cluster::{Node, World};

use crate::replication::{message, pair, topic};
use crate::{consume, send_many, sent};

/// Queries a NameServer for the route of a topic. Returns `None` if the NameServer has none.
fn route(world: &mut World, namesrv: usize, topic: &str) -> Option<TopicRoute> {
    let client = world.client(&[namesrv]);
    let now = world.now;
    let request_id = world.as_client(client).admin(now, AdminRequest::Route { topic: topic.into() }).expect("accepted");
    world.run(100);
    let response = world.events.iter().find_map(|(_, event)| match event {
        Event::Admin { id, result } if *id == request_id => Some(result.clone()),
        _ => None,
    });
    world.events.clear();
    world.kill(client);
    match response {
        Some(Ok(AdminResponse::Route(route))) => Some(route),
        _ => None,
    }
}

#[test]
fn name_servers_learn_routes_promptly_and_independently() {
    let mut world = World::new();
    let names = [world.namesrv(), world.namesrv(), world.namesrv()];
    world.broker(&names, |_| {});
    world.run(1_000);
    assert!(
        names.iter().all(|name| route(&mut world, *name, "TBW102").is_some()),
        "all NameServers have the route within a second"
    );
    // A NameServer that is down does not delay the others.
    world.kill(names[1]);
    let broker = world.broker(&names, |_| {});
    world.run(1_000);
    world.request(broker, Request::UpdateTopic { config: topic() });
    world.run(100);
    let [first, last] = [names[0], names[2]].map(|name| route(&mut world, name, "U"));
    assert_eq!(first.as_ref().map(|route| route.queues[0].read_queues), Some(1));
    assert_eq!(first, last, "all running NameServers return the same route");
    // A restarted NameServer starts empty and has all routes after one registration interval.
    world.restart_namesrv(names[1]);
    assert_eq!(route(&mut world, names[1], "U"), None);
    world.run(30_000);
    assert_eq!(route(&mut world, names[1], "U"), first);
    let is_namesrv = |node: &usize| names.contains(node);
    assert!(
        !world.frames.iter().any(|(from, to, _)| is_namesrv(from) && is_namesrv(to)),
        "a NameServer sent a request to another NameServer"
    );
}

#[test]
fn client_fails_over_when_name_server_dies_mid_request() {
    const ROUTE: i32 = 105;
    let mut world = World::new();
    let names = [world.namesrv(), world.namesrv()];
    world.broker(&names, |_| {});
    let client = world.client(&names);
    let query_route = |world: &mut World| {
        let now = world.now;
        world.as_client(client).admin(now, AdminRequest::Route { topic: "TBW102".into() }).expect("accepted");
        world.settle();
    };
    world.run(1_000);
    query_route(&mut world);
    world.events.clear();
    // Suspend both NameServers, so that the route request arrives but gets no response.
    let both = names.map(|name| world.nodes[name].take());
    query_route(&mut world);
    let target =
        world.frames.iter().rfind(|(from, _, code)| (*from, *code) == (client, ROUTE)).expect("a route request").1;
    for (name, node) in names.into_iter().zip(both) {
        world.nodes[name] = node;
    }
    assert!(world.events.is_empty());
    world.kill(target);
    world.run(3_000);
    let is_route =
        |(_, event): &(usize, Event)| matches!(event, Event::Admin { result: Ok(AdminResponse::Route(_)), .. });
    assert!(world.events.iter().any(is_route), "{:?}", world.events);
}

#[test]
fn cluster_works_with_one_of_three_name_servers() {
    let mut world = World::new();
    let names = [world.namesrv(), world.namesrv(), world.namesrv()];
    world.broker(&names, |_| {});
    let before = world.client(&names);
    world.run(1_000);
    send_many(&mut world, before, "T", 0..8);
    world.run(1_000);
    world.kill(names[0]);
    world.kill(names[1]);
    let producer = world.client(&names);
    let consumer = world.client(&names);
    let now = world.now;
    let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
    world.as_client(consumer).subscribe(now, "G", "T", options).expect("subscribed");
    send_many(&mut world, before, "T", 8..16);
    send_many(&mut world, producer, "T", 16..24);
    let mut received = BTreeMap::new();
    for _ in 0..30 {
        world.run(1_000);
        consume(&mut world, &mut received);
    }
    assert_eq!(received[&consumer].iter().collect::<BTreeSet<_>>().len(), 24);
}

#[test]
fn new_broker_is_used_and_graceful_shutdown_fails_no_send() {
    let mut world = World::new();
    let names = [world.namesrv()];
    world.broker(&names, |_| {});
    let producer = world.client(&names);
    world.run(1_000);
    send_many(&mut world, producer, "TBW102", 0..8);
    world.run(1_000);
    let joined = world.broker(&names, |_| {});
    for round in 1..=31 {
        send_many(&mut world, producer, "TBW102", round * 8..round * 8 + 8);
        world.run(1_000);
    }
    let name = format!("broker-{joined}");
    let used = |world: &World| sent(world).iter().filter(|(broker, ..)| *broker == name).count();
    assert!(used(&world) > 0, "the new broker received no send within 30 s");
    send_many(&mut world, producer, "TBW102", 256..320);
    let now = world.now;
    if let Some(Node::Broker(broker)) = &mut world.nodes[joined] {
        broker.handle_stop(now);
    }
    world.settle();
    world.kill(joined);
    send_many(&mut world, producer, "TBW102", 320..384);
    world.run(5_000);
    // `sent` panics on any failed send, so this assertion also shows that no send failed.
    assert_eq!(sent(&world).len(), 384);
}

#[test]
fn broker_failure_does_not_block_other_queues() {
    let mut world = World::new();
    let names = [world.namesrv()];
    let brokers = [(); 3].map(|()| world.broker(&names, |_| {}));
    let producer = world.client(&names);
    let consumer = world.client(&names);
    world.run(1_000);
    let now = world.now;
    let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
    world.as_client(consumer).subscribe(now, "G", "TBW102", options).expect("subscribed");
    world.run(1_000);
    let mut received = BTreeMap::new();
    for round in 0..20 {
        if round == 10 {
            world.kill(brokers[1]);
        }
        let before = received.get(&consumer).map_or(0, Vec::len);
        send_many(&mut world, producer, "TBW102", round * 48..round * 48 + 48);
        world.run(1_000);
        consume(&mut world, &mut received);
        let delivered = received[&consumer].len() - before;
        assert!(delivered >= 32, "round {round}: {delivered} messages delivered");
    }
}

#[test]
fn async_master_responds_immediately_without_slave() {
    let (mut world, master, slave) = pair(Role::AsyncMaster, 10);
    let end = |world: &World, node: usize| match &world.nodes[node] {
        Some(Node::Broker(broker)) => broker.status().end,
        _ => LogPos(0),
    };
    assert!(end(&world, master) > LogPos(0) && end(&world, master) == end(&world, slave));
    world.kill(slave);
    // The master must respond at once. `request` does not advance the simulated clock, so no timeout can expire.
    assert!(world.request(master, Request::Send(message("T", b"x"))).is_some());
}
