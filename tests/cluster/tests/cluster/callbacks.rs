//! Tests how a broker finds the client to call back with a transaction check or a reply.

use skylark_client_core::{AdminRequest, Event, Message, OutgoingMessage, SendOptions, SubscribeOptions};
use skylark_core::output::ServerEvent;
use skylark_test_cluster::World;

use crate::sent;

const NAMESRV: [usize; 1] = [0];

/// Starts a NameServer, a broker with the topic `T`, and a client that has sent to it as the producer group `P`.
fn cluster() -> (World, usize) {
    let mut world = World::new();
    world.namesrv();
    world.broker(&NAMESRV, |config| {
        config.transaction_timeout = 1_000;
        config.transaction_check_interval = 1_000;
        config.transaction_check_max = 6;
    });
    world.run(1_000);
    let client = world.client(&NAMESRV);
    send(&mut world, client, "P", OutgoingMessage::new("T", "first"));
    (world, client)
}

fn send(world: &mut World, client: usize, group: &str, message: OutgoingMessage) {
    let now = world.now;
    world.as_client(client).send(now, group, message, &SendOptions::default()).expect("accepted");
    world.run(200);
}

/// Returns the recipients of all transaction checks so far, in order.
fn checked_clients(world: &World) -> Vec<usize> {
    let checks = world.events.iter().filter(|(_, event)| matches!(event, Event::TransactionCheck { .. }));
    checks.map(|(client, _)| *client).collect()
}

#[test]
fn transaction_checks_go_to_the_sender_except_for_the_last() {
    // This test covers guarantee DEL-5.
    let (mut world, other) = cluster();
    let sender = world.client(&NAMESRV);
    // The sender's connection is already open when it first uses the group.
    send(&mut world, sender, "Q", OutgoingMessage::new("T", "plain"));
    send(&mut world, sender, "P", OutgoingMessage::new("T", "half").half("P"));
    world.run(20_000);
    assert_eq!(checked_clients(&world), [sender, sender, sender, sender, sender, other]);
}

#[test]
fn transaction_checks_go_to_another_producer_once_the_sender_is_gone() {
    let (mut world, other) = cluster();
    let sender = world.client(&NAMESRV);
    send(&mut world, sender, "P", OutgoingMessage::new("T", "half").half("P"));
    world.kill(sender);
    world.run(20_000);
    assert_eq!(checked_clients(&world), [other; 6]);
}

/// Subscribes `responder`, and sends a request from a new client whose connection to the broker is already open.
/// Returns that client and the request as `responder` received it.
fn first_request(world: &mut World, responder: usize) -> (usize, Message) {
    let requester = world.client(&NAMESRV);
    let now = world.now;
    world.as_client(responder).subscribe(now, "G", "T", SubscribeOptions::default()).expect("subscribed");
    world.as_client(requester).admin(now, AdminRequest::TopicStats { topic: "T".into() }).expect("accepted");
    world.run(1_000);
    let request = OutgoingMessage::new("T", "ping").asks("7", &format!("client-{requester}"), 3_000);
    send(world, requester, "P", request);
    let request = std::mem::take(&mut world.events).into_iter().find_map(|(_, event)| match event {
        Event::Messages { batch, .. } => Some(batch[0].to_message()),
        _ => None,
    });
    (requester, request.expect("the request was delivered"))
}

fn start_reply(world: &mut World, responder: usize, request: &Message) {
    let (reply, queue) = request.answer("pong").expect("the message is a request");
    let now = world.now;
    let options = SendOptions { queue: Some(queue), ..SendOptions::default() };
    world.as_client(responder).send(now, "P", reply, &options).expect("accepted");
}

#[test]
fn first_request_on_an_open_connection_gets_its_reply() {
    let (mut world, responder) = cluster();
    let (requester, request) = first_request(&mut world, responder);
    start_reply(&mut world, responder, &request);
    world.run(200);
    assert!(world.events.iter().any(|(client, event)| *client == requester && matches!(event, Event::Replied { .. })));
}

#[test]
fn reply_to_a_departed_requester_succeeds() {
    for leaves_during_push in [false, true] {
        let (mut world, responder) = cluster();
        let (requester, request) = first_request(&mut world, responder);
        start_reply(&mut world, responder, &request);
        if leaves_during_push {
            // The connection stays open until the broker has pushed the reply to it.
            world.nodes[requester] = None;
            world.run(200);
        }
        world.kill(requester);
        world.run(200);
        assert_eq!(sent(&world).len(), 1);
    }
}

#[test]
fn two_running_clients_with_one_id_are_reported_once() {
    let reports = |world: &World| {
        let is_report =
            |event: &&ServerEvent| matches!(event, ServerEvent::DuplicateClientId { client, .. } if client == "twin");
        world.server_events.iter().filter(is_report).count()
    };
    let (mut world, _) = cluster();
    let start_twin = |world: &mut World| {
        let client = world.client_with(&NAMESRV, |config| config.client_id = "twin".into());
        send(world, client, "P", OutgoingMessage::new("T", "x"));
        world.run(100_000);
        client
    };
    let crashed = start_twin(&mut world);
    // The broker does not learn that this client's connection is dead.
    world.nodes[crashed] = None;
    start_twin(&mut world);
    assert_eq!(reports(&world), 0);
    start_twin(&mut world);
    assert_eq!(reports(&world), 1);
}
