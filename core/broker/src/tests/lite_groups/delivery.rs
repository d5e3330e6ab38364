//! Tests of order, long polling, retries and dead-lettering.

use super::*;

fn with_two_clients(bodies: &str) -> LiteWorld {
    let mut lite = LiteWorld::new(&[]);
    lite.send(bodies);
    lite.subscribe(ONE, Add, "a b");
    lite.subscribe(TWO, Add, "a b");
    lite
}

#[test]
fn a_batch_blocks_only_its_own_lite_topic_until_it_is_acknowledged() {
    // This test covers guarantee ORD-4.
    let mut lite = with_two_clients("a0 c0 a1");
    let first = lite.pop(ONE);
    assert_eq!(text(&first), "a0 a1");
    lite.send("a2 b0");
    assert_eq!(lite.consume(TWO), "b0");
    lite.ack(&first[1..]);
    assert_eq!(lite.consume(TWO), "");
    lite.ack(&first);
    assert_eq!(lite.consume(TWO), "a2");
    assert_eq!(lite.consume(ONE), "");
}

#[test]
fn a_message_wakes_one_waiting_client_and_passes_those_that_do_not_pop() {
    for (attributes, names) in [(&[][..], "a"), (&[WILDCARD], "")] {
        let mut lite = LiteWorld::new(attributes);
        let three = (ConnId(13), "three");
        for client in [ONE, TWO, three] {
            lite.subscribe(client, Replace, names);
        }
        let second = lite.start_pop(TWO, 3000, None);
        let third = lite.start_pop(three, 3000, None);
        lite.send("a0 a1");
        let popped = lite.polled(second).expect("the pop is woken");
        assert_eq!(text(&popped), "a0");
        assert!(lite.polled(third).is_none());
        lite.ack(&popped);
        assert_eq!(lite.polled(third).as_deref().map(text).as_deref(), Some("a1"));
        let empty = lite.start_pop(ONE, 3000, None);
        lite.world.advance(2999);
        assert!(lite.polled(empty).is_none());
        lite.world.advance(1);
        assert!(lite.polled(empty).is_some_and(|popped| popped.is_empty()));
    }
}

#[test]
fn an_expired_batch_restarts_at_its_first_unacknowledged_message() {
    // This test covers guarantees DEL-1 and ORD-4.
    let mut lite = with_two_clients("a0 a1 a2 a3");
    let first = lite.pop(ONE);
    lite.ack(&first[..1]);
    lite.ack(&first[2..3]);
    let waiting = lite.start_pop(TWO, 20_000, None);
    lite.world.advance(INVISIBLE_MS);
    let second = lite.polled(waiting).expect("the pop is woken");
    assert_eq!(text(&second), "a1+1 a2 a3");
    lite.ack(&first);
    assert_eq!(lite.change_invisible(&first[1], 0, false), Code::NO_MESSAGE);
    lite.world.advance(INVISIBLE_MS);
    lite.ack(&second[..1]);
    assert_eq!(lite.consume(ONE), "a2 a3", "a late ack counts if no other pop came first");
}

#[test]
fn a_suspension_holds_the_lite_topic_back_without_counting_a_retry() {
    let mut lite = with_two_clients("a0 a1");
    let popped = lite.pop(ONE);
    assert_eq!(lite.change_invisible(&popped[0], 1000, true), Code::SUCCESS);
    lite.close(ONE);
    lite.send("b0");
    assert_eq!(lite.consume(TWO), "b0");
    lite.world.advance(1000);
    let popped = lite.pop(TWO);
    assert_eq!(text(&popped), "a0 a1");
    // A client retries one message by delaying it and returning the rest of the batch.
    lite.change_invisible(&popped[0], 1000, false);
    lite.change_invisible(&popped[1], 0, true);
    assert_eq!(lite.consume(TWO), "");
    lite.world.advance(1000);
    assert_eq!(lite.consume(TWO), "a0+1 a1");
}

#[test]
fn a_message_beyond_the_retry_limit_is_dead_lettered_alone() {
    let mut lite = with_two_clients("a0 a1");
    for expected in ["a0 a1", "a0+1 a1", "a0+2 a1", "a1"] {
        assert_eq!(text(&lite.pop(ONE)), expected);
        lite.world.advance(INVISIBLE_MS);
    }
    assert_eq!(lite.dead_letters(), [b"a0"]);
    assert_eq!(lite.world.min_max("%LMQ%$T$a"), (0, 2), "the copy enters no lite topic");
}

#[test]
fn a_send_back_dead_letters_because_the_group_reads_no_retry_topic() {
    let mut lite = with_two_clients("a0 a1");
    let popped = lite.pop(ONE);
    for (message, delay_level) in popped.iter().zip([-1, 0]) {
        let position = message.position;
        let max_reconsume_times = None;
        let send_back = Request::SendBack {
            position,
            group: "G",
            delay_level,
            origin_id: "",
            origin_topic: "T",
            max_reconsume_times,
            failure: None,
        };
        assert_eq!(lite.request(ONE.0, send_back), Reply::Done);
    }
    assert_eq!(lite.dead_letters(), [b"a0", b"a1"]);
}

#[test]
fn a_closed_connection_releases_its_messages_and_subscriptions_at_once() {
    let mut lite = with_two_clients("a0");
    assert_eq!(text(&lite.pop(ONE)), "a0");
    let own = lite.start_pop(ONE, 20_000, None);
    let other = lite.start_pop(TWO, 20_000, None);
    lite.close(ONE);
    assert!(lite.polled(own).is_none());
    assert_eq!(lite.polled(other).as_deref().map(text).as_deref(), Some("a0+1"));
    assert_eq!(lite.try_pop((ConnId(13), ONE.1)).code(), Code::SUBSCRIPTION_NOT_EXIST);
}

#[test]
fn a_client_may_pop_on_another_connection_than_it_subscribed_on() {
    let mut lite = with_two_clients("a0");
    let other = (ConnId(13), ONE.1);
    assert_eq!(text(&lite.pop(other)), "a0");
    lite.close(other);
    assert_eq!(lite.consume(ONE), "a0+1");
}

#[test]
fn a_repeated_attempt_gets_the_same_messages_without_a_retry() {
    let mut lite = with_two_clients("a0 b0");
    for (client, attempt, expected) in [(ONE, "x", "a0 b0"), (TWO, "x", ""), (ONE, "y", ""), (ONE, "x", "a0 b0")] {
        let call = lite.start_pop(client, 0, Some(attempt));
        assert_eq!(lite.polled(call).as_deref().map(text).as_deref(), Some(expected));
        lite.world.advance(10);
    }
}

#[test]
fn unacknowledged_messages_are_limited() {
    // This test covers guarantee SEC-10.
    let mut lite = with_two_clients("a0 a1");
    lite.world.broker.config.max_in_flight = 2;
    let popped = lite.pop(ONE);
    lite.send("b0");
    assert_eq!(lite.try_pop(ONE).code(), Code::SYSTEM_BUSY);
    lite.ack(&popped);
    assert_eq!(lite.consume(ONE), "b0");
}
