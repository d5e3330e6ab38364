//! Rebalancing between the members of a consumer group.

use super::consumers::{assigned, from_first, subscribe};
use super::*;

#[test]
fn membership_notification_triggers_average_rebalance() {
    let mut world = World::new(&["a"]).topic("T", 4);
    let consumer = subscribe(&mut world, from_first());
    world.put("a", "T", 3, "", "mine for now");
    assert_eq!(assigned(&world, consumer).len(), 4);
    let messages = world.delivered();
    world.advance(1_500);
    // Client "he" sorts before "me", so it gets the first half of the queues.
    world.cluster.members.entry("g".to_owned()).or_default().insert("he".to_owned());
    let conn = *world.conns.iter().find(|(_, at)| **at == world.cluster.brokers[0].1).unwrap().0;
    let call = Call { oneway: true, ..Call::new(conn, 1) };
    let now = world.time();
    assert_eq!(
        world.client.handle_request(now, call, Request::NotifyConsumerIds { group: "g", topic: None }),
        Admission::Accepted
    );
    world.run();
    assert_eq!(assigned(&world, consumer), ["T/a/2", "T/a/3"]);
    let reported = world.events.iter().rev().find_map(|event| match event {
        Event::Assigned { queues, .. } => Some(queues.len()),
        _ => None,
    });
    assert_eq!(reported, Some(2));
    world.ack(consumer, &messages[0]);
    // The other consumer (client id "he") leaves the group. The next periodic rebalance (20 s) assigns all queues to
    // this client again.
    world.cluster.members.get_mut("g").unwrap().remove("he");
    world.advance(20_000);
    assert_eq!(assigned(&world, consumer).len(), 4);
    assert_eq!(world.offset("g", "T", "a", 3), Some(1));
}

#[test]
fn member_join_triggers_immediate_commit_and_rebalance() {
    let mut world = World::new(&["a"]).topic("T", 2);
    for body in ["0", "1"] {
        world.put("a", "T", 0, "", body);
    }
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    world.ack(consumer, &messages[0]);
    world.cluster.members.entry("g".to_owned()).or_default().insert("he".to_owned());
    let conn = *world.conns.iter().find(|(_, at)| **at == world.cluster.brokers[0].1).unwrap().0;
    let now = world.time();
    let call = Call { oneway: true, ..Call::new(conn, 1) };
    assert_eq!(
        world.client.handle_request(now, call, Request::NotifyConsumerIds { group: "g", topic: None }),
        Admission::Accepted
    );
    world.run();
    assert_eq!(world.offset("g", "T", "a", 0), Some(1), "offsets are committed first");
    world.ack(consumer, &messages[1]);
    assert_eq!(
        assigned(&world, consumer),
        ["T/a/1"],
        "a member change triggers a rebalance even right after the previous one"
    );
}

#[test]
fn new_member_waits_for_previous_owner_to_commit() {
    let mut world = World::new(&["a"]).topic("T", 2);
    for body in ["0", "1", "2"] {
        world.put("a", "T", 1, "", body);
    }
    world.cluster.members.entry("g".to_owned()).or_default().insert("he".to_owned());
    subscribe(&mut world, from_first());
    let address = world.address("a");
    world.cluster.offsets.insert(("g".to_owned(), "T".to_owned(), address, 1), 2);
    world.advance(100);
    assert_eq!(bodies(&world.delivered()), ["2"]);
}

#[test]
fn member_list_is_not_requested_from_new_broker() {
    // The client picks the broker at random, so try several seeds.
    for seed in 0..10 {
        let mut world = World::seeded(&["a", "b"], seed).topic("T", 2);
        let new = world.cluster.brokers.pop().unwrap();
        world.cluster.members.entry("g".to_owned()).or_default().insert("he".to_owned());
        let consumer = subscribe(&mut world, from_first());
        world.advance(31_000);
        assert_eq!(assigned(&world, consumer), ["T/a/1"]);
        world.cluster.undiscovered.insert(new.1.clone());
        world.cluster.brokers.push(new);
        world.advance(29_500);
        assert_eq!(assigned(&world, consumer), ["T/b/0", "T/b/1"]);
    }
}

#[test]
fn membership_change_during_member_query_repeats_query() {
    let mut world = World::new(&["a"]).topic("T", 4);
    let consumer = subscribe(&mut world, from_first());
    let conn = *world.conns.iter().find(|(_, at)| **at == world.cluster.brokers[0].1).unwrap().0;
    let now = world.time();
    let call = Call { oneway: true, ..Call::new(conn, 1) };
    let mut responses = Vec::new();
    for member in ["he", "it"] {
        world.cluster.members.entry("g".to_owned()).or_default().insert(member.to_owned());
        assert_eq!(
            world.client.handle_request(now, call, Request::NotifyConsumerIds { group: "g", topic: None }),
            Admission::Accepted
        );
        // Hold back the responses to the client's member list queries until both members have joined. The first
        // response is then stale when it arrives.
        while let Some(Output::SendFrame { conn, frame }) = world.client.poll_output() {
            responses.extend(world.serve(conn, frame).map(|(call, reply)| (conn, call, reply)));
        }
    }
    assert!(!responses.is_empty());
    for (conn, call, reply) in responses {
        world.respond(conn, &call, &reply);
    }
    world.run();
    assert_eq!(assigned(&world, consumer), ["T/a/3"]);
}

#[test]
fn running_info_lists_assigned_queues() {
    let mut world = World::new(&["a"]).topic("T", 2);
    world.put("a", "T", 1, "", "x");
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    world.ack(consumer, &messages[0]);
    let conn = *world.conns.iter().find(|(_, at)| **at == world.cluster.brokers[0].1).unwrap().0;
    let now = world.time();
    let mut running_info = |group| {
        let request = Request::Admin(Admin::RunningInfo { group, client: "me", stacks: false });
        assert_eq!(world.client.handle_request(now, Call::new(conn, 1), request), Admission::Accepted);
        let Some(Output::Reply { reply: Reply::Body(body), .. }) = world.client.poll_output() else {
            panic!("no response")
        };
        alloc::string::String::from_utf8(body).unwrap()
    };
    let text = running_info("g");
    for (queue, offset) in [(0, 0), (1, 1)] {
        let part = alloc::format!(
            "{{\"brokerName\":\"a\",\"queueId\":{queue},\"topic\":\"T\"}}:{{\"commitOffset\":{offset}}}"
        );
        assert!(text.contains(&part), "{text}");
    }
    assert!(running_info("another").starts_with("{\"mqTable\":{},"));
}
