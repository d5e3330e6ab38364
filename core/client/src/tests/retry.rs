//! Redelivery of nacked messages.

use super::consumers::{from_first, subscribe};
use super::*;

#[test]
fn message_is_redelivered_locally_if_send_back_is_unsupported() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.put("a", "T", 0, "", "0");
    world.put("a", "T", 0, "", "1");
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    let now = world.time();
    world.client.nack(now, consumer, &messages[0].queue, 0);
    world.ack(consumer, &messages[1]);
    world.advance(9_999);
    assert!(world.delivered().is_empty());
    assert_eq!(world.offset("g", "T", "a", 0), Some(0), "DEL-1: the nacked message blocks the commit");
    world.advance(1);
    let redelivered = world.delivered();
    assert_eq!((bodies(&redelivered), redelivered[0].reconsume_times), (["0"].to_vec(), 1));
    let now = world.time();
    world.client.nack(now, consumer, &redelivered[0].queue, 0);
    world.advance(29_999);
    assert!(world.delivered().is_empty(), "the second delay is longer");
    world.advance(1);
    let redelivered = world.delivered();
    assert_eq!(redelivered[0].reconsume_times, 2);
    world.ack(consumer, &redelivered[0]);
    world.advance(6_000);
    assert_eq!(world.offset("g", "T", "a", 0), Some(2));
    assert_eq!(world.count("send back T@0"), 2);
}

#[test]
fn nacked_message_is_not_committed_until_its_copy_is_replicated() {
    // This test covers guarantee DEL-1.
    let mut world = World::new(&["a"]).topic("T", 1).topic("%RETRY%g", 1);
    world.cluster.send_back_code = Some(Code::SYSTEM_ERROR);
    let address = world.address("a");
    world.cluster.refusals.insert(address, [Code::FLUSH_SLAVE_TIMEOUT].into());
    world.put("a", "T", 0, "UNIQ_KEY\u{1}U\u{2}", "0");
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    let now = world.time();
    world.client.nack(now, consumer, &messages[0].queue, 0);
    world.advance(6_000);
    assert_eq!(world.offset("g", "T", "a", 0), Some(0), "the copy is not replicated yet");
    world.advance(10_000);
    assert!(bodies(&world.delivered()).contains(&"0"), "the message is redelivered locally");
}

#[test]
fn copy_is_sent_to_retry_topic_if_send_back_is_refused() {
    let mut world = World::new(&["a"]).topic("T", 1).topic("%RETRY%g", 1);
    world.cluster.send_back_code = Some(Code::SYSTEM_ERROR);
    world.put("a", "T", 0, "TAGS\u{1}x\u{2}UNIQ_KEY\u{1}U\u{2}", "0");
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    let now = world.time();
    world.client.nack(now, consumer, &messages[0].queue, 0);
    world.advance(1_000);
    world.wake(|_, _| true);
    let redelivered = world.delivered();
    assert_eq!(bodies(&redelivered), ["0"]);
    assert_eq!(
        (&*redelivered[0].topic, &*redelivered[0].queue.topic),
        ("T", "%RETRY%g"),
        "the message has its original topic"
    );
    assert_eq!(redelivered[0].properties.get("DELAY"), Some("3"));
    assert_eq!(redelivered[0].tag(), Some("x"));
    assert!(!world.events.iter().any(|e| matches!(e, Event::Sent { .. })), "an internal send emits no event");
    world.ack(consumer, &redelivered[0]);
    world.advance(6_000);
    assert_eq!(world.offset("g", "T", "a", 0), Some(1));
    assert_eq!(world.offset("g", "%RETRY%g", "a", 0), Some(1));
}

#[test]
fn retry_policy_sets_delay_level_and_max_retries() {
    let mut world = World::new(&["a"]).topic("T", 1).topic("%RETRY%g", 1);
    world.cluster.send_back_code = Some(Code::SYSTEM_ERROR);
    world.put("a", "T", 0, "", "0");
    world.put("a", "T", 0, "", "1");
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    let now = world.time();
    for (message, delay) in messages.iter().zip([4_000, 86_400_000]) {
        let policy = RetryPolicy { delay: Some(delay), retries: Some(2) };
        world.client.nack_with(now, consumer, &message.queue, message.offset, policy, "");
    }
    world.advance(1_000);
    world.wake(|_, _| true);
    let redelivered = world.delivered();
    let property = |name| redelivered.iter().filter_map(|message| message.properties.get(name)).collect::<Vec<_>>();
    assert_eq!(property("DELAY"), ["2", "18"], "4 s rounds up to the 5 s level, and 2 h is the highest level");
    assert_eq!(property("MAX_RECONSUME_TIMES"), ["2", "2"]);
}

#[test]
fn local_redelivery_uses_requested_delay() {
    let mut world = World::new(&["a"]).topic("T", 1);
    world.put("a", "T", 0, "", "0");
    let consumer = subscribe(&mut world, from_first());
    let messages = world.delivered();
    let now = world.time();
    let policy = RetryPolicy { delay: Some(1_000), retries: None };
    world.client.nack_with(now, consumer, &messages[0].queue, 0, policy, "");
    world.advance(999);
    assert!(world.delivered().is_empty());
    world.advance(1);
    assert_eq!(bodies(&world.delivered()), ["0"]);
}
