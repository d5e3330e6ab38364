//! Tests for orderly pops, which block a queue until their messages are acknowledged or expire.

use super::*;

#[test]
fn orderly_pop_blocks_queue_until_acked_or_expired() {
    // This test covers guarantee ORD-4.
    let mut node = RestartableBroker::new();
    for body in ["1", "2", "3"] {
        node.send(body, &[]);
    }
    let first = decode(node.request(orderly(2, "x")));
    assert_eq!(sorted_bodies(&first), ["1", "2"]);
    assert!(first[0].receipt.contains(" 999 "), "{}", first[0].receipt);
    assert_eq!(fields(node.request(orderly(2, "y"))).code, Code::POLLING_TIMEOUT);
    let same = decode(node.request(orderly(2, "x")));
    assert_eq!(
        (sorted_bodies(&same), same[0].retries),
        (vec!["1", "2"], 0),
        "a repeated attempt gets the same messages"
    );
    node.request(same[0].ack());
    assert_eq!(fields(node.request(orderly(2, "y"))).code, Code::POLLING_TIMEOUT);
    node.restart(Shutdown::Clean);
    node.run(59_000);
    assert_eq!(fields(node.request(orderly(2, "y"))).code, Code::POLLING_TIMEOUT, "still blocked after a restart");
    node.run(1_100);
    let redelivered = decode(node.request(orderly(2, "y")));
    assert_eq!(redelivered.iter().map(|msg| (&*msg.body, msg.retries)).collect::<Vec<_>>(), [("2", 1), ("3", 0)]);
    for msg in &redelivered {
        node.request(msg.ack());
    }
    assert_eq!(node.broker.tables.offsets.get("G", "T", 0), Some(3));
}

#[test]
fn orderly_queue_restarts_at_first_nacked_message() {
    // This test covers guarantee ORD-4.
    let mut node = RestartableBroker::new();
    for body in ["1", "2", "3", "4"] {
        node.send(body, &[]);
    }
    let first = decode(node.request(orderly(3, "x")));
    for msg in [&first[0], &first[2]] {
        node.request(msg.ack());
    }
    node.request(first[1].change_invisible(1_000));
    assert_eq!(fields(node.request(orderly(3, "y"))).code, Code::POLLING_TIMEOUT);
    node.run(1_000);
    let redelivered = decode(node.request(orderly(3, "y")));
    assert_eq!(
        redelivered.iter().map(|msg| (&*msg.body, msg.retries)).collect::<Vec<_>>(),
        [("2", 1), ("3", 1), ("4", 0)],
        "message 3 is redelivered after message 2"
    );
    for msg in &redelivered {
        node.request(msg.ack());
    }
    assert_eq!(node.broker.tables.offsets.get("G", "T", 0), Some(4));
}

#[test]
fn waiting_orderly_pop_returns_when_the_last_unacked_message_expires() {
    for (ack_after_ms, expected_ms) in [(0, 2_000), (5_000, 5_000)] {
        let mut world = World::plain();
        for body in [b"1", b"2", b"3"] {
            world.send_ok("T", "a", body);
        }
        let first = decode(world.request(orderly(3, "x")));
        world.request(first[0].ack());
        world.request(first[1].change_invisible(2_000));
        assert_eq!(world.request(PopArgs { poll_ms: 30_000, attempt: Some("y"), ..POP }.request()), None);
        world.advance(ack_after_ms);
        assert!(world.replies.is_empty());
        world.request(first[2].ack());
        world.advance(expected_ms - ack_after_ms);
        let popped = decode(Some(world.replies.pop_front().expect("the pop has returned").1));
        assert_eq!(popped.iter().map(|msg| &*msg.body).collect::<Vec<_>>(), ["2", "3"]);
    }
}

#[test]
fn orderly_redelivery_in_small_batches_skips_nothing() {
    // This test covers guarantee ORD-4.
    let mut node = RestartableBroker::new();
    let bodies = ["1", "2", "3", "4", "5"];
    for body in bodies {
        node.send(body, &[]);
    }
    let first = decode(node.request(orderly(5, "x")));
    for msg in [&first[0], &first[2], &first[3]] {
        node.request(msg.ack());
    }
    node.run(60_000);
    let mut retries = Vec::new();
    for (n, body) in bodies.into_iter().enumerate().skip(1) {
        let redelivered = decode(node.request(orderly(1, body)));
        assert_eq!(sorted_bodies(&redelivered), [body]);
        assert_eq!(node.broker.tables.offsets.in_flight_stats("G", "T", 0), Some((1, n as i64 + 1)));
        retries.push(redelivered[0].retries);
        node.request(redelivered[0].ack());
    }
    assert_eq!(retries, [1, 0, 0, 1], "only unacked messages count as retried");
    assert_eq!(node.broker.tables.offsets.get("G", "T", 0), Some(5));
}

#[test]
fn suspended_orderly_pop_wakes_on_last_ack_or_expiry() {
    let mut node = RestartableBroker::new();
    node.send("1", &[]);
    node.send("2", &[]);
    let wait = PopArgs { max: 1, poll_ms: 60_000, attempt: Some("y"), ..POP };
    let msg = decode(node.request(orderly(1, "x"))).remove(0);
    assert_eq!(node.request(wait.request()), None);
    node.request(msg.ack());
    assert_eq!(sorted_bodies(&decode(node.pop_reply())), ["2"]);
    assert_eq!(node.request(PopArgs { attempt: Some("z"), ..wait }.request()), None);
    node.run(59_999);
    assert_eq!(node.replies, []);
    node.run(1);
    let redelivered = decode(node.pop_reply());
    assert_eq!((sorted_bodies(&redelivered), redelivered[0].retries), (vec!["2"], 1));
}
