//! Tests that clients and NameServers follow an operator's changes at once.

use skylark_core::testing::topic_config;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Admin, Body, Request};
use skylark_test_cluster::World;

use crate::{send_many, sent};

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
