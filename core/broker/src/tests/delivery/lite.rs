//! Tests of lite groups with gRPC consumers.

use super::*;

#[test]
fn a_response_has_one_message_per_lite_topic() {
    let mut fixture = Fixture::new(Mode::Lite);
    fixture.send("c0 a0 a1 b0");
    let first = fixture.receive(PUSH);
    assert_eq!(text(&first), "a0#1 b0#1");
    fixture.ok(first[0].ack());
    let expected =
        DeliveredMessage { attempt: 1, queue_id: 0, offset: 1, is_retry_topic: false, lite: Some("a".into()) };
    assert_eq!(fixture.receive(PUSH).into_iter().map(|message| message.position).collect::<Vec<_>>(), [expected]);
}

#[test]
fn a_receive_before_the_subscription_waits_for_it() {
    let mut fixture = Fixture::with_config(Mode::Lite, BrokerConfig::default());
    fixture.send("a0");
    let waiting = fixture.poll(PUSH);
    fixture.subscribe(PUSH, "a");
    assert_eq!(fixture.polled(waiting), "a0#1");
}

#[test]
fn subscriptions_move_to_the_connection_that_receives() {
    let mut fixture = Fixture::new(Mode::Lite);
    let waiting = fixture.poll(Consumer { conn: ConnId(13), ..PUSH });
    fixture.close(PUSH);
    fixture.send("a0");
    assert_eq!(fixture.polled(waiting), "a0#1");
}

#[test]
fn a_lite_group_cannot_receive_from_another_topic() {
    let mut fixture = Fixture::new(Mode::Lite);
    fixture.world.send_with("U", "m", &[]);
    for client in ["push", "unknown"] {
        assert_eq!(fixture.code(Consumer { topic: "U", client, ..PUSH }.request()), Code::INVALID_PARAMETER);
    }
}
