//! Tests that the broker renews a push consumer's messages for as long as the consumer holds them, and no longer.

use super::*;
use crate::tests::deferred::{RestartableBroker, Shutdown};

#[test]
fn a_held_message_is_renewed_for_three_hours() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0 b0");
        let held = fixture.receive(PUSH);
        for _ in 0..179 {
            fixture.run(60_000);
            assert_eq!(fixture.consume(SIMPLE), "", "{mode:?}");
        }
        fixture.ok(held[1].ack());
        fixture.run(60_000 + INVISIBLE_MS);
        assert_eq!(fixture.consume(SIMPLE), "a0#2", "{mode:?}");
        assert_eq!(fixture.world.broker.deliveries.next_deadline(), None, "{mode:?}");
    }
}

#[test]
fn an_ack_or_a_change_ends_the_renewal() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0 b0");
        let held = fixture.receive(PUSH);
        fixture.ok(held[0].change(100_000, false));
        fixture.ok(held[1].ack());
        assert_eq!(fixture.world.broker.deliveries.next_deadline(), None, "{mode:?}");
        fixture.run(99_000);
        assert_eq!(fixture.consume(SIMPLE), "", "{mode:?}");
        fixture.run(1000 + REVIVE_MS);
        assert_eq!(fixture.consume(SIMPLE), "a0#2", "{mode:?}");
    }
}

#[test]
fn held_messages_return_when_the_session_ends() {
    for mode in Mode::ALL {
        for (end, expected) in [(Fixture::close as fn(&mut Fixture, Consumer), "a0#2"), (Fixture::leave, "a0#1")] {
            let mut fixture = Fixture::new(mode);
            fixture.send("a0");
            fixture.receive(PUSH);
            let own = fixture.poll(PUSH);
            let other = fixture.poll(SIMPLE);
            end(&mut fixture, PUSH);
            fixture.run(REVIVE_MS);
            assert_eq!([fixture.polled(own), fixture.polled(other)], ["", expected], "{mode:?}");
        }
    }
}

#[test]
fn repeated_disconnects_wait_for_the_retry_policy() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0");
        for attempt in ["a0#1", "a0#2"] {
            if mode == Mode::Lite {
                fixture.subscribe(PUSH, "a");
            }
            assert_eq!(text(&fixture.receive(PUSH)), attempt, "{mode:?}");
            fixture.close(PUSH);
            fixture.run(REVIVE_MS);
        }
        fixture.run(4000);
        assert_eq!(fixture.consume(SIMPLE), "", "{mode:?}");
        fixture.run(1000);
        assert_eq!(fixture.consume(SIMPLE), "a0#3", "{mode:?}");
    }
}

#[test]
fn a_response_that_a_broken_link_may_have_lost_is_not_renewed() {
    let mut fixture = Fixture::new(Mode::Unordered);
    fixture.send("old");
    fixture.receive(PUSH);
    fixture.run(11_000);
    fixture.send("arrived held");
    let arrived = fixture.receive(PUSH);
    fixture.send("lost");
    fixture.receive(PUSH);
    fixture.world.broker.distrust_deliveries(fixture.world.now, PUSH.conn, 10_000);
    fixture.ok(arrived[0].ack());
    fixture.run(3 * INVISIBLE_MS);
    assert_eq!(fixture.consume(SIMPLE), "lost#2");
}

#[test]
fn a_simple_consumer_can_acknowledge_after_it_reconnects() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0");
        let held = fixture.receive(SIMPLE);
        fixture.close(SIMPLE);
        fixture.run(REVIVE_MS);
        fixture.ok(held[0].ack());
    }
}

#[test]
fn a_repeated_attempt_gets_the_messages_of_the_lost_response() {
    for mode in Mode::ALL {
        let mut fixture = Fixture::new(mode);
        fixture.send("a0");
        let consumer = Consumer { attempt: Some("first"), ..PUSH };
        let lost = fixture.receive(consumer);
        fixture.run(1000);
        assert_eq!(fixture.consume(Consumer { attempt: Some("second"), ..PUSH }), "", "{mode:?}");
        let call = fixture.start(ConnId(13), consumer.waiting().request());
        fixture.run(REVIVE_MS);
        let repeated = messages(fixture.world.take_reply(call));
        assert_eq!(text(&repeated), "a0#1", "{mode:?}");
        fixture.close(PUSH);
        assert_eq!(fixture.code(lost[0].change(0, true)), Code::NO_MESSAGE, "{mode:?}");
        fixture.ok(repeated[0].ack());
    }
}

#[test]
fn receipts_survive_a_restart_and_unacknowledged_messages_return() {
    // This test covers guarantee DEL-1.
    for mode in [Mode::Unordered, Mode::Ordered] {
        for kind in [Shutdown::Clean, Shutdown::Kill, Shutdown::PowerLoss] {
            let mut node = RestartableBroker::new();
            node.request(Request::Group(Group::Update { config: Body(&mode.group()) }));
            for body in ["a0", "b0"] {
                node.send(body, &[(SHARDING_KEY, body)]);
            }
            let held = messages(node.request(PUSH.request()));
            node.run(100_000);
            if matches!(kind, Shutdown::Clean) {
                // A driver closes the connections during the shutdown.
                let now = node.broker.now;
                node.broker.handle_stop(now);
                node.broker.handle_closed(now, ConnId(1));
            }
            node.restart(kind);
            node.run(20_000);
            assert_eq!(text(&messages(node.request(SIMPLE.request()))), "", "{mode:?}");
            assert_eq!(node.request(held[1].ack()), Some(Reply::Done), "{mode:?}");
            node.run(INVISIBLE_MS as i64);
            assert_eq!(text(&messages(node.request(SIMPLE.request()))), "a0#2", "{mode:?}");
        }
    }
}
