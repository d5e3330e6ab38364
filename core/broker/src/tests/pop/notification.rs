//! Tests of notification requests with a filter.

use super::*;

const FILTERS: [(&str, &str); 2] = [("TAG", "a || c"), ("SQL92", "TAGS = 'a'")];

fn notification((kind, text): (&'static str, &'static str), poll_ms: i64) -> Request<'static> {
    let expression_type = Some(kind);
    let expression = Some(text);
    Request::Pop(Pop::Notification {
        group: "G",
        queue: ANY,
        poll_ms,
        order: false,
        attempt: None,
        expression_type,
        expression,
    })
}

fn has_message(reply: Option<Reply<ChunkSlice>>) -> bool {
    field(&fields(reply), "hasMsg").parse().expect("a boolean")
}

#[test]
fn only_a_matching_message_wakes_a_notification() {
    for filter in FILTERS {
        let mut world = World::plain();
        world.send_ok("T", "b", b"before");
        assert!(!has_message(world.request(notification(filter, 0))), "{filter:?}");
        assert_eq!(world.request(notification(filter, 500)), None);
        let call = Call::new(ConnId(1), world.opaque);
        world.send_ok("T", "b", b"during");
        assert_eq!(world.take_reply(call), None, "{filter:?}");
        world.send_ok("T", "a", b"wanted");
        assert!(has_message(world.take_reply(call)), "{filter:?}");
        assert_eq!(decode(world.request(POP.request())).len(), 3, "a notification skips nothing");
    }
}

#[test]
fn a_long_backlog_is_reported_without_filtering() {
    for filter in FILTERS {
        let mut world = World::plain();
        for count in 1..=64 {
            world.send_ok("T", "b", b"other");
            assert_eq!(has_message(world.request(notification(filter, 0))), count == 64, "{filter:?}");
        }
    }
}

#[test]
fn an_incomplete_or_invalid_filter_is_ignored() {
    let mut world = World::plain();
    world.send_ok("T", "b", b"other");
    for filter in [("", "a"), ("TAG", ""), ("SQL92", "n >"), ("REGEX", "a")] {
        assert!(has_message(world.request(notification(filter, 0))), "{filter:?}");
    }
}
