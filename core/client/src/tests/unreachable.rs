//! Errors for servers that the client cannot reach.

use super::*;

const SETTING: &str = "--advertise (brokerIP1)";

fn failed_send(world: &mut World) -> ClientError {
    let now = world.time();
    let id = world.client.send(now, "p", OutgoingMessage::new("T", b"x".to_vec()), &SendOptions::default()).unwrap();
    world.advance(4_000);
    world.sent(id).unwrap_err()
}

#[test]
fn error_for_an_unreachable_broker_names_its_address_and_the_setting() {
    for is_refused in [true, false] {
        let mut world = World::new(&["a"]).topic("T", 1);
        let address = world.address("a");
        if is_refused { &mut world.cluster.dead } else { &mut world.cluster.filtered }.insert(address.clone());
        let error = failed_send(&mut world);
        assert!(error.message.contains(&address) && error.message.contains(SETTING), "{error}");
    }
}

#[test]
fn new_consumer_reports_an_unreachable_broker() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.cluster.dead.insert(world.address("a"));
    let handling = crate::Handling { has_default_start: true, ..crate::Handling::default() };
    let options = crate::SubscribeOptions::default();
    world.client.subscribe_with(world.time(), ("g", "T"), options, crate::Source::Topic, handling).unwrap();
    world.advance(4_000);
    let is_reported =
        |event: &Event| matches!(event, Event::ConsumerError { error, .. } if error.message.contains(SETTING));
    assert!(world.events.iter().any(is_reported), "{:?}", world.events);
}

#[test]
fn other_failures_do_not_name_the_setting() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.cluster.silent.insert(world.address("a"));
    let error = failed_send(&mut world);
    assert!(error.kind == ErrorKind::Timeout && !error.message.contains(SETTING), "{error}");

    let mut world = World::new(&["a"]).topic("T", 1);
    world.cluster.dead.insert(NAMESRV.to_owned());
    let error = failed_send(&mut world);
    assert!(error.message.contains(NAMESRV) && !error.message.contains(SETTING), "{error}");
}
