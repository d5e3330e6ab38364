//! Tests of what retention does to lanes: durable lanes are renewed until they expire, and transient lanes end.

use super::*;
use skylark_core::ids::LogPos;
use skylark_core::wire::names::LANE_TOPIC;
use skylark_store::light::lanes::LaneKind;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

impl World {
    /// Creates a broker with the durable lane `a`, which has two entries.
    fn with_lane(config: BrokerConfig) -> Self {
        let mut world = Self::new(config);
        world.open_lane("a");
        world.append_entry("a", 0, "p0");
        world.append_entry("a", 1, "p1");
        world
    }

    /// Sends plain messages until the log has started `count` new segments.
    fn fill_segments(&mut self, count: u64) {
        let target = (self.broker.log.end().0 >> 20) + count;
        while self.broker.log.end().0 >> 20 < target {
            self.send_ok("Filler", "", &vec![7; 200_000]);
        }
    }

    /// Makes retention delete all segments but the newest, in less time than the interval of the scan.
    fn delete_old_segments(&mut self) {
        let newest = LogPos(self.broker.log.end().0 >> 20 << 20);
        self.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
        self.broker.config.retention.batch = 100;
        self.request(Request::DeleteExpired);
        for _ in 0..30 {
            while !self.held.is_empty() {
                self.complete_measurement(1000, 10);
            }
            self.advance(100);
        }
        self.hold = |_| false;
        self.release();
        assert_eq!(self.broker.log.start(), newest);
    }

    /// Lets a scan over all lanes run to its end.
    fn scan_lanes(&mut self) {
        self.advance(60_000);
        for _ in 0..20 {
            self.advance(5);
        }
    }

    fn marker_count(&mut self) -> i64 {
        self.min_max(LANE_TOPIC).1
    }
}

#[test]
fn an_old_lane_is_renewed_early_and_closed() {
    let mut world = World::with_lane(BrokerConfig::default());
    world.advance(100 * HOUR);
    assert_eq!(world.lane("a"), "0:p0 1:p1", "retention never deletes the newest segment");
    world.fill_segments(1);
    world.scan_lanes();
    assert_eq!(world.lane("a"), "0:p0 1:p1 2:p1*");
    assert_eq!(refusal_of(world.send_entry(FIRST, "a", 3, "by coincidence")).code, Code::LANE_CONFLICT);
    world.delete_old_segments();
    let LaneState { start: 2, end: 3, last: Some(last), .. } = world.open_lane("a") else { panic!("unexpected state") };
    assert_eq!((&*last.position, &*last.key), ("p1", "p1"));
    world.append_entry("a", 3, "p2");
}

#[test]
fn retention_renews_a_lane_before_it_deletes_the_last_entry() {
    let mut world = World::with_lane(BrokerConfig::default());
    for round in 2..4 {
        world.fill_segments(2);
        world.delete_old_segments();
        assert_eq!(world.lane("a"), format!("{round}:p1*"));
    }
}

#[test]
fn a_lane_is_renewed_and_opened_on_a_disk_that_refuses_sends() {
    let mut world = World::with_lane(BrokerConfig::default());
    world.fill_segments(1);
    world.broker.log.set_full(true);
    assert!(world.broker.renew_lanes(world.now, LogPos(1 << 20)).is_some());
    world.drain();
    assert_eq!(world.open_lane("a").end, 3);
    assert_eq!(world.request(mark("a", 3, "p2")), Some(Reply::Done));
    assert_eq!(refusal_of(world.send_entry(FIRST, "a", 4, "x")).code, Code::SERVICE_NOT_AVAILABLE);
}

#[test]
fn a_lane_survives_a_store_without_space_for_its_marker() {
    let mut world = World::with_lane(BrokerConfig::default());
    world.fill_segments(1);
    let end = world.broker.log.end();
    world.broker.store_mut().set_capacity(end.0);
    world.delete_old_segments();
    world.advance(1000);
    assert_eq!(world.lane("a"), "2:p1*");
}

#[test]
fn markers_do_not_cause_markers() {
    // The markers of these lanes fill more than a segment.
    let mut world = World::plain();
    let position = "p".repeat(512);
    let count = 2000;
    for lane in (0..count).map(|n| n.to_string()) {
        world.open_lane(&lane);
        world.request(mark(&lane, 0, &position));
    }
    for _ in 0..3 {
        world.scan_lanes();
    }
    assert_eq!(world.marker_count(), count);
    world.fill_segments(12);
    for _ in 0..5 {
        world.scan_lanes();
        assert_eq!(world.marker_count(), 2 * count, "each lane leaves the older half of the log once");
    }

    // Retention that asks for every sealed segment gets one round of markers a minute at most.
    world.delete_old_segments();
    let before = world.marker_count();
    for _ in 0..20 {
        let newest = LogPos(world.broker.log.end().0 >> 20 << 20);
        world.broker.renew_lanes(world.now, newest);
        world.advance(100);
    }
    assert_eq!(world.marker_count(), before);
    assert!((0..count).all(|n| world.open_lane(&n.to_string()).last.is_some_and(|last| last.position == position)));
}

#[test]
fn a_durable_lane_expires_without_writes_but_not_by_one_clock_jump() {
    let mut world = World::with_lane(BrokerConfig::default());
    let idle = |world: &mut World, days: u64| {
        world.skip_wall(days * DAY);
        world.fill_segments(1);
        world.scan_lanes();
        world.delete_old_segments();
        world.scan_lanes();
        world.lane("a")
    };
    assert_eq!(idle(&mut world, 20_000), "2:p1*");
    world.open_lane("a");
    world.request(mark("a", 3, "p2"));
    for index in 4..8 {
        assert_eq!(idle(&mut world, 90), format!("{index}:p2*"));
    }
    assert_eq!(idle(&mut world, 90), "");
    assert_eq!(world.broker.log.lanes().count(LaneKind::Durable), 0);
}

#[test]
fn a_transient_lane_ends_with_its_last_entry_and_its_indexes_are_not_reused() {
    let mut world = World::plain();
    for lane in ["outbox", "open", "empty"] {
        state_of(world.request(open(lane, "w", false)));
    }
    world.append_entry("open", 0, "p0");
    (0..3).for_each(|end| world.append_entry("outbox", end, "p"));
    world.send_entry(FIRST, "outbox", 0, "closes the lane");
    world.fill_segments(1);
    world.delete_old_segments();
    world.scan_lanes();
    assert_eq!(world.broker.log.lanes().count(LaneKind::Transient), 1, "an open lane stays");
    world.append_entry("open", 1, "p1");
    world.append_entry("empty", 0, "p0");
    assert_eq!((world.lane("open"), world.lane("empty")), ("1:p1".into(), "0:p0".into()));
    let state = state_of(world.request(open("outbox", "w", false)));
    assert_eq!(state, LaneState { start: 3, end: 3, ..LaneState::default() });
    world.send_lite("ann", "x");
    assert_eq!(world.read(light::ANN, 0), "0:x", "lanes have a floor of their own");
}
