//! Tests that the bytes of deleted and expired messages leave a quiet broker (DUR-14).

use super::light::{MINUTE, set_topic};
use super::*;
use skylark_core::retention::RetentionPolicy;
use skylark_core::wire::request::Admin;

const DAY: u64 = 24 * 60 * MINUTE;
const TWO_HOURS: (&str, &str) = ("reserve.time", "2");

fn without_expiry(attributes: &[(&str, &str)]) -> World {
    let retention = RetentionPolicy { expires: false, ..RetentionPolicy::default() };
    World::with_topic(BrokerConfig { retention, ..BrokerConfig::default() }, attributes)
}

impl World {
    /// Lets `days` pass, and runs retention on segments whose last write was `hours` ago.
    fn pass_days(&mut self, days: u64, hours: i64) {
        self.skip_wall(days * DAY);
        self.run_retention(hours, 80);
        self.run_retention(hours, 80);
    }

    fn newest_segment(&self) -> u64 {
        self.broker.log.end().0 / self.broker.log.segment_size()
    }

    fn has_kept(&self, text: &str) -> bool {
        self.broker.log.store().parts.values().any(|part| part.windows(text.len()).any(|it| it == text.as_bytes()))
    }
}

#[test]
fn a_quiet_segment_is_closed_and_then_expires() {
    let mut world = World::with_topic(BrokerConfig::default(), &[("reserve.time", "720")]);
    world.send_with("T", "stays", &[]);
    world.send_with("plain", "expires", &[]);
    world.pass_days(2, 48);
    assert_eq!(world.newest_segment(), 0);
    world.pass_days(1, 0);
    assert_eq!((world.first_segment(), world.newest_segment(), &*world.read("plain", 0)), (0, 1, "0:expires"));
    world.pass_days(2, 72);
    assert_eq!((world.first_segment(), world.newest_segment(), world.min_max("plain")), (1, 1, (1, 1)));
    world.send_with("T", "next", &[]);
    assert_eq!((&*world.read("T", 0), world.has_kept("expires")), ("0:stays 1:next", false));
}

#[test]
fn a_segment_stays_open_if_the_next_one_would_exceed_the_size_limit() {
    let mut world = World::new(BrokerConfig { max_log_bytes: 2 << 20, ..BrokerConfig::default() });
    world.send_large("clicks", 25);
    world.pass_days(4, 0);
    assert_eq!((world.first_segment(), world.newest_segment()), (0, 1));
}

#[test]
fn a_merge_does_not_delay_the_erasure_of_an_old_part() {
    let mut world = World::with_topic(BrokerConfig::default(), &[("reserve.time", "720")]);
    for body in ["first", "second", "third"] {
        world.send_with("T", body, &[]);
        world.pass_days(12, 72);
    }
    assert_eq!(["first", "second", "third"].map(|body| world.has_kept(body)), [false, true, true]);
}

#[test]
fn a_broker_without_expiry_erases_only_deleted_and_expired_messages() {
    let mut world = without_expiry(&[TWO_HOURS]);
    world.send_with("plain", "stays", &[]);
    world.pass_days(4, 0);
    assert_eq!(world.newest_segment(), 0, "the log has nothing to erase");

    world.send_with("T", "expires", &[]);
    world.pass_days(1, 0);
    assert_eq!((world.first_segment(), world.has_kept("expires")), (1, false));

    world.send_with("gone", "deleted", &[]);
    world.request(Request::Admin(Admin::DeleteTopic { topic: "gone" }));
    world.pass_days(4, 0);
    assert_eq!((world.first_segment(), world.has_kept("deleted")), (2, false));

    world.request(set_topic("T", &[("reserve.time", "-1")]));
    world.pass_days(400, 0);
    assert_eq!((&*world.read("plain", 0), world.losses()), ("0:stays", vec![]));
}

#[test]
fn a_broker_without_expiry_keeps_its_format_until_a_topic_has_a_retention() {
    let mut world = without_expiry(&[]);
    world.send_with("plain", "stays", &[]);
    world.request(Request::Admin(Admin::DeleteTopic { topic: "T" }));
    world.pass_days(400, 0);
    assert_eq!((world.newest_segment(), world.broker.log.store().parts.len()), (0, 0));
}
