//! Tests the requests with which a bridge finds its position on a broker that has changed.

use super::*;
use skylark_core::record::properties::{BRIDGE_VIA, LITE_TOPIC};

const ORIGIN: &str = "0123456789ABCDEF";

#[test]
fn find_matches_the_key_the_lite_topic_the_bridge_and_the_origin() {
    let mut world = World::new(BrokerConfig::default());
    let position = format!("000000000000000A.{ORIGIN}:3:5:FA1635923A93453D");
    for own in [&[(UNIQ_KEY, "K")][..], &[(UNIQ_KEY, "L"), (LITE_TOPIC, "ann")]] {
        let text = properties::encode(own.iter().copied().chain([(BRIDGE_AT, &*position), (BRIDGE_VIA, "shop,move")]));
        world.request(Request::Send(message("T", &text, b"x")));
    }
    for (topic, lite, key, via, origin, code) in [
        ("T", "", "K", "shop", ORIGIN, Code::SUCCESS),
        ("T", "ann", "L", "move", ORIGIN, Code::SUCCESS),
        ("T/ann", "ann", "L", "shop", ORIGIN, Code::SUCCESS),
        ("U", "", "K", "shop", ORIGIN, Code::QUERY_NOT_FOUND),
        ("T", "", "L", "shop", ORIGIN, Code::QUERY_NOT_FOUND),
        ("T", "", "K", "sho", ORIGIN, Code::QUERY_NOT_FOUND),
        ("T", "", "K", "shop", "0123456789ABCDEE", Code::QUERY_NOT_FOUND),
        ("T", "", "K", "shop", "0123", Code::INVALID_PARAMETER),
        ("T/bob", "ann", "L", "shop", ORIGIN, Code::INVALID_PARAMETER),
    ] {
        let find = Lane::Find { topic, lite, key, via, origin };
        let reply = world.request(Request::Lane(find)).expect("a response");
        assert_eq!((reply.code(), reply == Reply::Offset(0)), (code, code == Code::SUCCESS), "{find:?}");
    }
}

#[test]
fn lane_can_be_opened_and_read_while_the_topic_and_the_broker_are_read_only() {
    let mut world = World::new(BrokerConfig::default());
    world.open_lane("a");
    world.append_entry("a", 0, "p");
    let mut config = skylark_core::testing::topic_config("T", 4);
    config.perm = 4;
    world.broker.config.permission = 4;
    world.request(Request::UpdateTopic { config });
    assert_eq!(refusal_of(world.send_entry(FIRST, "a", 1, "q")).code, Code::NO_PERMISSION);
    assert_eq!((world.open_lane("a").end, &*world.lane("a")), (1, "0:p"));
}
