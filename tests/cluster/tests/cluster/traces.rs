//! Tests that message traces are complete under load.

use std::collections::BTreeSet;

use skylark_client_core::{Event, OutgoingMessage, SendOptions, StartFrom, SubscribeOptions};
use skylark_test_cluster::World;

use crate::send_many;

#[test]
fn every_message_of_a_burst_is_traced() {
    const WINDOW: usize = 700;
    let mut world = World::new();
    let names = [world.namesrv()];
    world.broker(&names, |_| {});
    world.run(1_000);
    let producer = world.client_with(&names, |config| {
        config.trace = true;
        config.max_sends = WINDOW;
    });
    send_many(&mut world, producer, "T", 0..WINDOW);
    world.settle();
    // The window is full when the buffered traces are due, and the client closes before the sends complete.
    send_many(&mut world, producer, "T", 1..WINDOW);
    let now = world.now;
    let batch = vec![OutgoingMessage::new("T", "x"); 1_000];
    world.as_client(producer).send_batch(now, "P", &batch, &SendOptions::default()).expect("accepted");
    world.as_client(producer).close(now);
    world.run(1_000);

    let reader = world.client(&names);
    let now = world.now;
    let options = SubscribeOptions { from: StartFrom::First, ..SubscribeOptions::default() };
    world.as_client(reader).subscribe(now, "G", "RMQ_SYS_TRACE_TOPIC", options).expect("subscribed");
    world.run(5_000);
    let mut sent = BTreeSet::new();
    let mut traced = BTreeSet::new();
    for (_, event) in &world.events {
        match event {
            Event::Sent { result, .. } => {
                sent.extend(result.as_ref().expect("sent").iter().map(|result| &*result.message_id));
            }
            Event::Messages { batch, .. } => {
                traced.extend(batch.iter().flat_map(|trace| trace.property("KEYS").expect("keys").split(' ')));
            }
            _ => {}
        }
    }
    assert_eq!((sent.len(), sent.difference(&traced).count()), (2 * WINDOW - 1 + batch.len(), 0));
}
