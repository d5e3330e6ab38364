//! Tests of ordered consumer groups (ORD-4).

use super::*;

#[test]
fn a_response_has_one_message_per_message_group() {
    let mut fixture = Fixture::new(Mode::Ordered);
    fixture.send("a0 b0 a1 c0 a2");
    let first = fixture.receive(PUSH);
    assert_eq!(text(&first), "a0#1 b0#1");
    let waiting = fixture.poll(SIMPLE);
    fixture.ok(first[1].ack());
    assert_eq!(fixture.world.take_reply(waiting), None);
    fixture.ok(first[0].ack());
    assert_eq!(fixture.polled(waiting), "a1#1 c0#1");
}

#[test]
fn messages_without_a_message_group_are_ordered_per_queue() {
    let mut fixture = Fixture::new(Mode::Ordered);
    for body in ["0", "1"] {
        fixture.world.send_with("T", body, &[]);
    }
    assert_eq!([fixture.consume(PUSH), fixture.consume(PUSH)], ["0#1", "1#1"]);
}

#[test]
fn a_retry_repeats_no_acknowledged_message() {
    let mut fixture = Fixture::new(Mode::Ordered);
    fixture.send("a0 b0 a1 b1");
    let first = fixture.receive(PUSH);
    fixture.ok(first[0].change(1000, false));
    fixture.ok(first[1].ack());
    let waiting = fixture.poll(SIMPLE);
    fixture.run(1000 + REVIVE_MS);
    let retried = messages(fixture.world.take_reply(waiting));
    assert_eq!(text(&retried), "a0#2");
    fixture.ok(retried[0].ack());
    assert_eq!(fixture.consume(PUSH), "a1#1 b1#1");
}

#[test]
fn a_group_that_becomes_ordered_still_gets_its_retries() {
    let mut fixture = Fixture::new(Mode::Unordered);
    fixture.send("a0");
    let first = fixture.receive(PUSH);
    fixture.ok(first[0].change(1000, false));
    fixture.set_mode(Mode::Ordered);
    let waiting = fixture.poll(PUSH);
    fixture.run(1000 + REVIVE_MS);
    let retried = messages(fixture.world.take_reply(waiting));
    assert_eq!((retried.len(), &*retried[0].body), (1, "a0"));
    fixture.ok(retried[0].ack());
}

#[test]
fn a_waiting_receive_gets_a_message_from_the_retry_topic() {
    let mut fixture = Fixture::new(Mode::Ordered);
    fixture.send("a0");
    fixture.consume(PUSH);
    let waiting = fixture.poll(PUSH);
    // `skylark dlq resend` sends the message back for a group that has the retry topic's name and cannot consume.
    let config = GroupConfig { consume_enable: false, ..GroupConfig::new("G_T") }.encode();
    fixture.ok(Request::Group(Group::Update { config: Body(&config) }));
    let position = 0;
    let delay_level = 1;
    let origin_id = "";
    let origin_topic = "T";
    let max_reconsume_times = None;
    let failure = None;
    let group = "G_T";
    fixture.ok(Request::SendBack {
        position,
        group,
        delay_level,
        origin_id,
        origin_topic,
        max_reconsume_times,
        failure,
    });
    fixture.run(1500);
    assert_eq!(fixture.polled(waiting), "a0#1");
}

#[test]
fn a_message_stays_in_its_queue_while_the_dead_letter_cannot_be_written() {
    let mut fixture = Fixture::new(Mode::Ordered);
    fixture.send("a0 a1");
    fixture.world.broker.stopping = true;
    for _ in 0..3 {
        let received = fixture.receive(PUSH);
        assert_eq!(fixture.code(received[0].dead_letter()), Code::SYSTEM_BUSY);
        fixture.ok(received[0].change(0, false));
    }
    assert_eq!(fixture.consume(PUSH), "");
    fixture.world.broker.stopping = false;
    assert_eq!([fixture.consume(PUSH), fixture.dead_letters()], ["a1#1", "a0@T"]);
}
