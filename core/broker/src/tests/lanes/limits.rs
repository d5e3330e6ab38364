//! Tests of the ownership of lanes, and of their limits.

use alloc::sync::Arc;

use super::*;
use crate::administration::metrics::Metrics;
use skylark_core::auth::Subject;

/// Creates a broker without ACLs whose connections 1 to 4 belong to two users, a subject and the operator.
fn with_owners(config: BrokerConfig) -> World {
    let mut world = World::new(config);
    let subject = Principal::Token(Arc::new(Subject { id: "ann".into(), name: "ann".into(), ..Subject::default() }));
    let owners = [Principal::User("ann".into()), Principal::User("bob".into()), subject, Principal::Operator];
    for (conn, owner) in (1..).zip(owners) {
        world.broker.clients.principals.insert(ConnId(conn), owner);
    }
    world
}

#[track_caller]
fn assert_limited(reply: Option<Reply<ChunkSlice>>, setting: &str) {
    let refusal = refusal_of(reply);
    assert!(refusal.code == Code::LMQ_QUOTA_EXCEEDED && refusal.remark.ends_with(setting), "{refusal:?}");
}

#[test]
fn owners_have_separate_lanes_of_the_same_name() {
    let mut world = with_owners(BrokerConfig::default());
    for conn in (1..=4).map(ConnId) {
        assert_eq!(state_of(world.request_on(conn, open("a", &format!("w{}", conn.0), true))), LaneState::default());
    }
    for conn in (1..=4).map(ConnId) {
        assert!(matches!(world.send_entry(conn, "a", 0, &format!("p{}", conn.0)), Some(Reply::Sent(_))));
    }
    assert_eq!(world.lane("a"), "0:p1");
    let anonymous = state_of(world.request_on(ConnId(5), open("a", "w4", true)));
    assert_eq!(
        anonymous.last.expect("an entry").position,
        "p4",
        "the operator and anonymous clients share their lanes"
    );
}

#[test]
fn lanes_are_limited_per_kind_and_per_owner() {
    let limits = BrokerConfig { max_user_lanes: 2, max_subject_lanes: 1, ..BrokerConfig::default() };
    let mut world = with_owners(BrokerConfig { max_durable_lanes: 4, max_transient_lanes: 1, ..limits });
    state_of(world.request(open("outbox", "w", false)));
    assert_limited(world.request_on(SECOND, open("outbox", "w", false)), "maxTransientLanes");
    world.open_lane("a");
    world.append_entry("a", 0, "p0");
    world.open_lane("b");
    assert_limited(world.request(open("c", "w", true)), "maxUserLanes");
    state_of(world.request_on(ConnId(3), open("a", "w", true)));
    assert_limited(world.request_on(ConnId(3), open("b", "w", true)), "maxSubjectLanes");
    state_of(world.request_on(SECOND, open("a", "w", true)));
    assert_limited(world.request_on(SECOND, open("b", "w", true)), "maxDurableLanes");

    // At the limit, existing lanes still work. A lane without entries ends with its connection.
    assert_eq!(world.open_lane("a").end, 1);
    world.open_lane("b");
    world.append_entry("b", 0, "p0");
    world.broker.handle_closed(world.now, ConnId(3));
    state_of(world.request_on(SECOND, open("b", "w", true)));
}

#[test]
fn a_capped_log_limits_durable_lanes() {
    let mut world = World::new(BrokerConfig { max_log_bytes: 2 << 20, ..BrokerConfig::default() });
    for n in 0..512 {
        world.open_lane(&n.to_string());
    }
    assert_limited(world.request(open("more", "w", true)), "maxLogBytes");
}

#[test]
fn lanes_are_counted_apart_from_light_queues() {
    let mut world = World::new(BrokerConfig { max_light_queues: 1, ..BrokerConfig::default() });
    for lane in ["a", "b"] {
        world.open_lane(lane);
        world.append_entry(lane, 0, "p0");
    }
    state_of(world.request(open("outbox", "w", false)));
    world.send_lite("ann", "x");
    let mut names = Vec::new();
    world.broker.log.visit_light(0, 100, &mut |name, _| names.push(name.to_string()));
    assert_eq!(names, [light::ANN]);
    let mut metrics = Metrics::default();
    while world.broker.collect(world.now, &mut metrics) {}
    let text = metrics.text();
    let value = |name: &str, label: &str| {
        let line = text.lines().find(|line| line.starts_with(&format!("{name}{{")) && line.contains(label));
        line.and_then(|line| line.rsplit(' ').next())
    };
    assert_eq!([value("skylark_lanes", "durable"), value("skylark_lanes", "transient")], [Some("2"), Some("0")]);
    assert_eq!([value("skylark_open_lanes", ""), value("skylark_light_queues", "")], [Some("3"), Some("1")]);
}
