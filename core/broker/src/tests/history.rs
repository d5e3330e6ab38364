//! Tests of the broker's history.

use serde_json::{Value, json};

use super::consumer_groups::consumer_heartbeat;
use super::metrics::scrape;
use super::*;
use crate::state::history::events::MAX_EVENTS;
use crate::state::history::{MAX_LISTED, MAX_SAMPLES};
use crate::state::statistics::BrokerCounter;
use skylark_core::wire::body::ConsumeStats;
use skylark_core::wire::frame::MAX_FRAME;
use skylark_core::wire::names::TOOLS_GROUP;
use skylark_core::wire::request::{Admin, Group};

const START: i64 = 1_700_000_000_000;
const QUEUE: QueueRef<'_> = QueueRef { topic: "T", queue_id: 0 };

impl World {
    fn history_body(&mut self, since: Option<i64>) -> Vec<u8> {
        match self.request(Request::Admin(Admin::History { since: since.map(Unix) })) {
            Some(Reply::Body(body)) => body,
            other => panic!("expected a history, got {other:?}"),
        }
    }

    fn history(&mut self, since: Option<i64>) -> Value {
        serde_json::from_slice(&self.history_body(since)).expect("valid JSON")
    }

    /// Ends the interval in progress and returns its sample.
    fn next_sample(&mut self) -> Value {
        let since = self.now.wall.0;
        self.advance(5000);
        self.history(Some(since))["samples"][0].take()
    }

    fn sample_times(&self) -> Vec<i64> {
        self.broker.history.samples.iter().map(|sample| sample.at.0 - START).collect()
    }

    fn send_many(&mut self, topic: &str, count: usize) {
        for _ in 0..count {
            self.send_ok(topic, "", b"x");
        }
    }

    fn commit_to(&mut self, group: &str, offset: i64) {
        assert_eq!(
            self.request(Request::UpdateOffset { group, queue: QUEUE, offset, last_read: None }),
            Some(Reply::Done)
        );
    }

    fn reported_lag(&mut self, group: &str) -> i64 {
        let Some(Reply::Body(body)) = self.request(Request::ConsumeStats { group, topic: None, topics: None }) else {
            panic!("expected consumer offsets");
        };
        let queues = ConsumeStats::decode(&body).expect("valid offsets").queues;
        queues.iter().map(|(_, offsets)| offsets.broker - offsets.consumer).sum()
    }

    fn set_wall_clock(&mut self, ms: i64) {
        self.now.wall = Unix(START + ms);
        self.advance(0);
    }
}

#[test]
fn sample_has_the_traffic_and_lag_of_user_topics_and_groups() {
    let mut world = World::plain();
    world.send_many("T", 10);
    world.send_many("%DLQ%G", 1);
    world.expect_pull(Request::Pull(PullMessage { max: 6, ..pull("T", 0) }));
    world.commit_to("G", 4);
    world.commit_to("skylark-consume-1", 1);
    assert_eq!(world.history(None)["totals"], json!({ "in": 10, "out": 6 }), "totals do not wait for a sample");
    world.advance(5000);
    assert_eq!(
        world.history(None),
        json!({
            "now": START + 5000, "startedAt": START, "intervalMs": 5000,
            "samples": [{
                "at": START + 5000, "in": 10, "out": 6, "lag": 6,
                "topics": { "T": 10 }, "groups": { "G": [6, 4] }, "truncated": false,
            }],
            "events": [
                { "at": START, "kind": "started", "subject": "", "detail": "" },
                { "at": START, "kind": "topicCreated", "subject": "T", "detail": "" },
            ],
            "totals": { "in": 10, "out": 6 },
            "topics": { "T": [4, 10, 10] },
            "replication": { "mode": "none", "nodeId": null, "term": null, "leader": null, "members": [] },
        })
    );
    world.commit_to("G", 10);
    assert_eq!(world.next_sample()["groups"], json!({ "G": [0, 6] }));
    assert_eq!(world.next_sample()["groups"], json!({}));
    assert_eq!(world.history(Some(START))["events"], json!([]));
}

#[test]
fn input_after_an_idle_period_belongs_to_its_own_interval() {
    let mut world = World::plain();
    world.send_many("T", 1);
    world.now = Now { mono: Instant(0).plus_ms(9000), wall: Unix(START + 9000) };
    world.broker.handle_timeout(world.now);
    world.send_many("T", 2);
    world.advance(10_000);
    let added: Vec<u64> = world.broker.history.samples.iter().map(|sample| sample.added).collect();
    assert_eq!(added, [1, 2, 0]);
}

#[test]
fn lag_matches_consumer_progress() {
    let mut world = World::plain();
    world.send_many("T", 5);
    world.request(Request::Send(SendMessage { queue_id: 1, ..message("T", "", b"no offset is committed here") }));
    world.send_many("%RETRY%G", 2);
    world.commit_to("G", 2);
    world.request(Request::UpdateOffset {
        group: "G",
        queue: QueueRef { topic: "%RETRY%G", ..QUEUE },
        offset: 0,
        last_read: None,
    });
    assert_eq!(world.pop_bodies("pops", "T").len(), 6);
    let assert_lag = |world: &mut World, expected: i64| {
        let sample = world.next_sample();
        assert_eq!((world.reported_lag("G"), &sample["groups"]["G"][0]), (expected, &json!(expected)));
        assert_eq!(sample["groups"]["pops"][0], world.reported_lag("pops"));
    };
    assert_lag(&mut world, 6);
    assert_eq!(world.reported_lag("pops"), 6, "popped messages count until they are acknowledged");
    // A connected group's lag excludes the topics that it no longer subscribes to.
    world.request(Request::Heartbeat(consumer_heartbeat("c1", "G", vec![])));
    assert_lag(&mut world, 2);
    world.broker.handle_closed(world.now, ConnId(1));
    assert_lag(&mut world, 6);
    world.request(Request::UpdateTopic { config: topics::plain_config("T", 1, 6) });
    // The removed queue stays readable until it is consumed.
    assert_lag(&mut world, 6);
    world.request(Request::Group(Group::Delete { group: "G", clean_offset: true }));
    assert_eq!(world.next_sample()["groups"].get("G"), None);
}

#[test]
fn pop_acks_count_as_consumed_in_any_order() {
    let mut world = World::plain();
    world.send_many("T", 3);
    world.pop_bodies("G", "T");
    let popped_at = world.now.wall;
    assert_eq!(world.next_sample()["groups"], json!({ "G": [3, 0] }));
    assert!(world.broker.tables.offsets.acknowledge(&("G".into(), "T".into(), 0), 2, popped_at));
    assert_eq!(world.next_sample()["groups"], json!({ "G": [2, 1] }));
}

#[test]
fn reset_and_start_at_the_end_are_not_consumption() {
    let mut world = World::plain();
    world.send_many("T", 20);
    world.commit_to("G", 0);
    world.commit_to("late", 20);
    assert_eq!(world.next_sample()["groups"], json!({ "G": [20, 0] }));
    let reset = Admin::ResetOffset { group: "G", topic: "T", queue_id: None, offset: None, timestamp: -1, force: true };
    world.request(Request::Admin(reset));
    assert_eq!(world.next_sample()["groups"], json!({}));
    let event = json!({ "at": START + 5000, "kind": "offsetReset", "subject": "G", "detail": "T" });
    assert_eq!(world.history(Some(START))["events"], json!([event]));
    world.send_many("T", 2);
    world.expect_pull(Request::Pull(pull("T", 0)));
    world.commit_to("G", 22);
    assert_eq!(world.next_sample()["groups"], json!({ "G": [0, 2], "late": [2, 0] }));
}

#[test]
fn clock_jumps_add_no_duplicate_or_invented_samples() {
    let mut world = World::plain();
    world.advance(20_000);
    world.set_wall_clock(19_000);
    world.advance(1000);
    assert_eq!(world.sample_times(), [5000, 10_000, 15_000, 20_000], "a small step back repeats nothing");
    world.set_wall_clock(7000);
    world.advance(5000);
    assert_eq!(world.sample_times(), [5000, 10_000]);
    world.set_wall_clock(601_000);
    world.advance(5000);
    assert_eq!(world.sample_times(), [5000, 10_000, 15_000, 605_000]);
    world.set_wall_clock(1_000_000_000_000);
    world.advance(5000);
    assert_eq!(world.sample_times(), [1_000_000_005_000]);
}

#[test]
fn history_is_bounded_with_many_topics_and_groups() {
    let mut world = World::plain();
    let name = |kind: &str, n: u32| format!("{kind}{n:0120}");
    let mut keys = Vec::new();
    for n in 0..50_000 {
        let key = world.broker.log.topic(&name("t", n));
        world.broker.tables.topics.set(world.now.wall, topics::plain_config(&name("t", n), 1, 6), key);
        keys.push(key);
    }
    for n in 0..20_000 {
        world.broker.log.queues_mut().restore(keys[n as usize], 0, 0, u64::from(n) + 1, 0);
        world.broker.tables.offsets.commit(&name("g", n), &name("t", n), 0, 0);
    }
    // The test sets only the time, because saving these tables would take most of its run time.
    let end_interval = |world: &mut World| {
        world.now.wall = world.now.wall + 5000;
        world.broker.set_time(world.now);
    };
    end_interval(&mut world);
    for _ in 0..MAX_SAMPLES + 5 {
        // These topics have no consumer group, so no lag is measured again.
        for key in &keys[20_000..20_060] {
            world.broker.history.record_message(*key, world.now.wall, None);
        }
        end_interval(&mut world);
        assert!(world.broker.history.progress.is_idle());
    }
    let samples = &world.broker.history.samples;
    let bytes = samples.iter().map(|s| size_of_val(s) + size_of_val(&*s.topics) + size_of_val(&*s.groups));
    assert_eq!(samples.len() as i64, MAX_SAMPLES);
    assert!(bytes.sum::<usize>() <= 1_500_000);
    let last = samples.back().expect("a sample");
    assert_eq!((last.added, last.lag, last.is_truncated), (60, 20_000 * 20_001 / 2, true));
    assert_eq!((last.topics.len(), last.groups.len(), last.groups[0].lag), (MAX_LISTED, MAX_LISTED, 20_000));
    assert!(world.broker.encode_history(Unix(0)).len() < MAX_FRAME);
}

#[test]
fn many_topic_events_do_not_evict_other_events() {
    let mut world = World::plain();
    for n in 0..MAX_EVENTS + 10 {
        world.send_many(&format!("t{n}"), 1);
    }
    world.request(Request::Admin(Admin::DeleteTopic { topic: "t0" }));
    let events = world.history(None)["events"].take();
    assert_eq!(events.as_array().map(Vec::len), Some(MAX_EVENTS + 1));
    assert_eq!([&events[0]["kind"], &events[1]["subject"]], ["started", "t11"]);
    assert_eq!([&events[MAX_EVENTS]["kind"], &events[MAX_EVENTS]["subject"]], ["topicDeleted", "t0"]);
}

#[test]
fn reads_of_admin_tools_change_and_count_nothing() {
    let mut world = World::plain();
    world.send_many("T", 3);
    world.request(Request::Group(Group::Delete { group: TOOLS_GROUP, clean_offset: true }));
    let state = |world: &mut World| {
        let tables = &world.broker.tables;
        let sizes = (tables.topics.len(), tables.groups.len(), tables.offsets.groups().count());
        let reads = [BrokerCounter::Get, BrokerCounter::Found, BrokerCounter::Missed]
            .map(|counter| world.broker.statistics.recent(counter, world.now.wall)[0].amount);
        (sizes, reads, tables.offsets.pull_offset(TOOLS_GROUP, "T", 0))
    };
    let before = state(&mut world);
    let sys_flag = pull_flag::SUBSCRIPTION;
    let read = |offset| Request::Pull(PullMessage { group: TOOLS_GROUP, sys_flag, ..pull("T", offset) });
    assert_eq!((world.expect_pull(read(0)).slices.len(), world.expect_pull(read(3)).slices.len()), (3, 0));
    assert_eq!(state(&mut world), before);
    assert_eq!(world.next_sample()["out"], 0);
    let metrics = scrape(&mut world.broker, world.now);
    assert!(!metrics.lines().any(|line| line.contains("_out_total") && line.contains(TOOLS_GROUP)), "{metrics}");
    // A program that consumes under this group still keeps its offsets.
    world.commit_to(TOOLS_GROUP, 3);
    assert_eq!(world.broker.tables.offsets.get(TOOLS_GROUP, "T", 0), Some(3));
}

#[test]
fn lag_falls_when_messages_pass_their_reserve_time() {
    let mut world = World::with_topic(BrokerConfig::default(), &[("reserve.time", "1")]);
    world.send_many("T", 10);
    world.commit_to("G", 4);
    world.advance(1_800_000);
    world.send_many("T", 3);
    assert_eq!(world.next_sample()["lag"], 9);
    world.advance(1_800_000);
    assert_eq!(world.next_sample()["lag"], 3);
}
