//! Tests of subscription changes, the subscription models, and their limits.

use super::*;

#[test]
fn a_client_receives_only_its_current_lite_topics() {
    let mut lite = LiteWorld::new(&[]);
    lite.send("a0 b0 c0 d0");
    lite.subscribe(ONE, Add, "a b");
    lite.subscribe(ONE, Remove, "b");
    assert_eq!(lite.consume(ONE), "a0");
    lite.send("a1");
    lite.subscribe(ONE, Replace, "c");
    assert_eq!(lite.consume(ONE), "c0");
    let waiting = lite.start_pop(ONE, 9000, None);
    lite.subscribe(ONE, Add, "d");
    assert_eq!(lite.polled(waiting).as_deref().map(text).as_deref(), Some("d0"));
    lite.subscribe(ONE, Clear, "");
    assert_eq!(lite.try_pop(ONE).code(), Code::SUBSCRIPTION_NOT_EXIST);
    lite.subscribe(TWO, Add, "a d");
    assert_eq!(lite.consume(TWO), "a1 d0+1");
    assert_eq!(lite.change(ONE, Add, "b no$such", None), Code::INVALID_PARAMETER);
}

#[test]
fn a_start_offset_moves_the_groups_position() {
    let mut lite = LiteWorld::new(&[]);
    lite.send("a0 a1");
    lite.world.advance(100);
    lite.send("a2 a3");
    for (start, expected) in [
        (StartOffset::Tail(1), "a3"),
        (StartOffset::Committed, ""),
        (StartOffset::First, "a0 a1 a2 a3"),
        (StartOffset::Tail(2), "a2 a3"),
        (StartOffset::Offset(1), "a1 a2 a3"),
        (StartOffset::Timestamp(lite.world.now.wall.0), "a2 a3"),
        (StartOffset::Offset(99), ""),
    ] {
        assert_eq!(lite.change(ONE, Add, "a", Some(start)), Code::SUCCESS);
        assert_eq!(lite.consume(ONE), expected, "{start:?}");
    }
    lite.send("a4");
    lite.change(ONE, Add, "a b", Some(StartOffset::End));
    lite.send("a5 b0");
    assert_eq!(lite.consume(ONE), "a5 b0");
}

#[test]
fn the_newest_subscriber_of_an_exclusive_group_takes_over() {
    let mut lite = LiteWorld::new(&[EXCLUSIVE]);
    lite.subscribe(ONE, Add, "a b");
    lite.send("a0");
    let held = lite.pop(ONE);
    lite.subscribe(TWO, Add, "a");
    lite.subscribe(ONE, Replace, "a b");
    assert_eq!(lite.notices(), ["one:a", "one:a"], "a periodic resync does not take the lite topic back");
    lite.send("a1 b0");
    assert_eq!(lite.consume(TWO), "", "the previous subscriber still works on a0");
    lite.ack(&held);
    assert_eq!((&*lite.consume(ONE), &*lite.consume(TWO)), ("b0", "a1"));
}

#[test]
fn attributes_reset_the_offset_at_a_takeover_or_an_unsubscribe() {
    let takeover = "+lite.sub.reset.offset.exclusive";
    let unsubscribe = "+lite.sub.reset.offset.unsubscribe";
    for (attribute, expected) in [(takeover, ["a0", ""]), (unsubscribe, ["", "a0"])] {
        let mut lite = LiteWorld::new(&[EXCLUSIVE, (attribute, "true")]);
        lite.send("a0");
        lite.subscribe(ONE, Add, "a");
        assert_eq!(lite.consume(ONE), "a0");
        lite.subscribe(TWO, Add, "a");
        let after_takeover = lite.consume(TWO);
        lite.subscribe(TWO, Remove, "a");
        lite.subscribe(TWO, Add, "a");
        assert_eq!([after_takeover, lite.consume(TWO)], expected, "{attribute}");
    }
}

#[test]
fn a_wildcard_group_receives_the_backlog_of_all_lite_topics() {
    let mut lite = LiteWorld::new(&[]);
    lite.send("a0 b0");
    lite.world.send_with("Other", "x0", &[(LITE_TOPIC, "x")]);
    lite.subscribe(ONE, Add, "a");
    lite.set_group(&[WILDCARD]);
    assert_eq!(lite.try_pop(ONE).code(), Code::SUBSCRIPTION_NOT_EXIST, "the model has changed");
    assert_eq!(lite.change(ONE, Add, "a", None), Code::ILLEGAL_OPERATION);
    lite.subscribe(ONE, Replace, "");
    lite.send("c0");
    assert_eq!(lite.consume(ONE), "a0 b0 c0");
}

#[test]
fn only_an_unused_group_becomes_a_lite_group_by_subscribing() {
    let unbound = || LiteWorld { world: World::with_topic(BrokerConfig::default(), &[]) };
    let mut lite = unbound();
    lite.send("a0");
    lite.subscribe(ONE, Add, "a");
    assert_eq!(lite.consume(ONE), "a0");
    lite.set_group(&[("+lite.bind.topic", "Other")]);
    assert_eq!(lite.change(ONE, Add, "a", None), Code::INVALID_PARAMETER);

    let mut lite = unbound();
    lite.world.request(Request::UpdateOffset { group: "G", queue: PARENT, offset: 0, last_read: None });
    assert_eq!(lite.change(ONE, Add, "a", None), Code::INVALID_PARAMETER);

    let mut lite = unbound();
    lite.world.broker.config.auto_create_group = false;
    assert_eq!(lite.change(ONE, Add, "a", None), Code::SUBSCRIPTION_GROUP_NOT_EXIST);
}

#[test]
fn subscriptions_and_clients_are_limited() {
    // This test covers guarantee SEC-8.
    let config = BrokerConfig { max_lite_subscriptions: 3, ..BrokerConfig::default() };
    let mut lite = LiteWorld::with_config(config, &[("+lite.sub.client.quota", "2")]);
    let exceeded = Code::LITE_SUBSCRIPTION_QUOTA_EXCEEDED;
    assert_eq!(lite.change(ONE, Add, "a b c", None), exceeded);
    lite.subscribe(ONE, Add, "a b a");
    assert_eq!(lite.change(TWO, Replace, "c d", None), exceeded);
    lite.subscribe(TWO, Replace, "c");
    lite.subscribe(ONE, Replace, "d e");
    lite.subscribe((ONE.0, "three"), Replace, "");
    assert_eq!(lite.change((ONE.0, "four"), Replace, "", None), exceeded);
    lite.close(ONE);
    lite.subscribe(TWO, Add, "d");
}

#[test]
fn a_client_expires_unless_it_pops() {
    let mut lite = LiteWorld::new(&[]);
    lite.subscribe(ONE, Add, "a");
    lite.subscribe(TWO, Add, "a");
    lite.world.advance(2 * MINUTE);
    lite.pop(ONE);
    lite.world.advance(2 * MINUTE);
    assert_eq!(lite.try_pop(ONE).code(), Code::POLLING_TIMEOUT);
    assert_eq!(lite.try_pop(TWO).code(), Code::SUBSCRIPTION_NOT_EXIST);
}
