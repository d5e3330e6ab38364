//! Tests of retention per topic (DUR-13). A segment is 1 MiB and takes 20 of the large test messages.

use super::light::{ANN, BOB, MINUTE, queue, set_topic};
use super::*;
use skylark_core::ids::LogPos;
use skylark_core::retention::RetentionPolicy;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::storage::PREVIOUS_RETENTION;
use skylark_core::wire::request::{Admin, Body, Group, QueryMessage};
use skylark_store::StoreError;
use skylark_store::kept::{Header, KeptLoad, KeptWrite, Purpose};

const CAP: u64 = 6 << 20;
const MONTH: (&str, &str) = ("reserve.time", "720");

fn capped(attributes: &[(&str, &str)]) -> World {
    World::with_topic(BrokerConfig { max_log_bytes: CAP, ..BrokerConfig::default() }, attributes)
}

fn dropping(attributes: &[(&str, &str)]) -> World {
    let mut world = capped(attributes);
    world.broker.config.when_log_full = WhenLogFull::DropOldest;
    world
}

impl World {
    /// Turns the log over once.
    fn flood(&mut self) {
        self.send_large("clicks", 130);
        assert!(self.broker.log.size() + self.broker.log.kept().disk_bytes() <= CAP);
    }

    /// Starts a broker with only this one's tables and parts, like a replica that has never had the segments.
    fn with_parts_only(&self, edit: impl Fn(&mut Vec<u8>)) -> Self {
        let start = self.broker.log.start();
        let mut store = MemoryStore::new(1 << 30);
        let mut recovered = RecoveredStore::empty_from(start, 1 << 20, false);
        store.execute(StoreRequest::DeleteSegments { new_start: start, queues: Vec::new() });
        for (id, mut bytes) in self.broker.log.store().parts.clone() {
            edit(&mut bytes);
            recovered.restore_part(id, &Header::decode(&bytes).unwrap_or_else(|| Header::recover(id, &bytes)));
            store.parts.insert(id, bytes);
        }
        let mut world = Self::undrained(Broker::new(
            self.broker.config.clone(),
            store,
            recovered,
            self.saved_tables(),
            7,
            self.now,
        ));
        world.now = self.now;
        world
    }

    fn count_keyed(&mut self, key: &str) -> usize {
        let query = QueryMessage {
            topic: "T",
            key,
            max: 64,
            start: Unix(0),
            end: Unix(i64::MAX),
            unique: false,
            by_tag: false,
        };
        match self.request(Request::QueryMessage(query)) {
            Some(Reply::Queried { slices, .. }) => slices.len(),
            _ => 0,
        }
    }

    /// Reads all `count` messages of topic T. A pull ends before a record whose corruption is not known yet.
    fn read_corrupt(&mut self, count: i64) -> String {
        for offset in 0..count {
            self.read("T", offset);
        }
        self.read("T", 0)
    }

    /// Returns the topic of each part that the broker has reported as corrupt.
    fn corrupt_topics(&self) -> Vec<&str> {
        let topics = self.events.iter().filter_map(|event| match event {
            ServerEvent::KeptFileCorrupt { topic, .. } => Some(&**topic),
            _ => None,
        });
        topics.collect()
    }

    fn commit_in(&mut self, topic: &str, offset: i64) {
        self.request(Request::UpdateOffset { group: "G", queue: queue(topic), offset, last_read: None });
    }
}

#[test]
fn quiet_topics_outlive_a_flood_at_their_offsets_positions_and_keys() {
    let mut world = capped(&[MONTH]);
    for body in ["a", "b", "c"] {
        world.send_with("T", body, &[("KEYS", "order-1")]);
        world.send_with("plain", body, &[]);
        world.flood();
    }
    for world in [&mut world.with_parts_only(|_| ()), &mut world] {
        assert!(matches!(world.request(Request::ViewMessage { position: 1 }), Some(Reply::Refused(_))));
        assert!(!matches!(world.request(Request::ViewMessage { position: 0 }), Some(Reply::Refused(_)) | None));
        assert_eq!((world.count_keyed("order-1"), world.count_keyed("order-2")), (3, 0));
        world.send_with("T", "d", &[]);
        assert_eq!(world.read("T", 0), "0:a 1:b 2:c 3:d");
        assert_eq!((world.min_max("plain"), world.losses()), ((0, 3), vec![]));
    }
}

#[test]
fn a_broker_without_a_retention_or_owed_messages_keeps_nothing() {
    let mut world = capped(&[]);
    world.mark_read(&["T"]);
    world.send_with("T", "a", &[]);
    world.flood();
    assert_eq!((world.min_max("T"), world.broker.log.store().parts.len()), ((1, 1), 0));
}

#[test]
fn lite_topics_keep_their_history_and_continue_it() {
    let mut world = capped(&[MONTH]);
    for (name, body) in [("ann", "a"), ("bob", "x"), ("ann", "b")] {
        world.send_lite(name, body);
    }
    world.flood();
    for world in [&mut world.with_parts_only(|_| ()), &mut world] {
        world.send_lite("ann", "c");
        assert_eq!([world.read(ANN, 0), world.read(BOB, 0)], ["0:a 1:b 2:c", "0:x"]);
        assert_eq!(world.min_max(ANN), (0, 3));
    }
}

#[test]
fn a_retention_outlasts_the_age_of_the_log_and_then_frees_its_space() {
    let mut world = World::with_topic(BrokerConfig::default(), &[MONTH]);
    world.mark_read(&["plain"]);
    world.send_with("T", "a", &[]);
    world.send_with("plain", "a", &[]);
    world.send_large("clicks", 50);
    world.skip_wall(100 * 60 * MINUTE);
    world.run_retention(100, 80);
    assert_eq!((world.first_segment() >= 2, world.min_max("T"), world.min_max("plain")), (true, (0, 1), (1, 1)));
    world.skip_wall(620 * 60 * MINUTE);
    world.run_retention(720, 10);
    assert_eq!((world.min_max("T"), world.broker.log.store().parts.len()), ((1, 1), 0));
}

#[test]
fn a_size_limit_keeps_the_newest_messages() {
    let mut world = capped(&[("reserve.bytes", "1000000")]);
    world.send_large("T", 50);
    world.flood();
    world.flood();
    let (min, max) = world.min_max("T");
    assert!((20..=26).contains(&(max - min)), "{min}..{max}");
}

#[test]
fn the_largest_topic_loses_its_oldest_messages_and_the_loss_is_reported() {
    let mut world = dropping(&[MONTH]);
    world.send_with("plain", "a", &[]);
    world.send_large("T", 30);
    world.commit_in("T", 0);
    world.flood();
    assert_eq!(world.min_max("T"), (0, 30));
    world.send_large("T", 150);
    let lost = world.min_max("T").0;
    assert!(lost > 30);
    let reported: Vec<_> = world.broker.losses.table.losses.iter().map(|loss| (&*loss.group, loss.messages)).collect();
    assert_eq!(reported, [("", lost), ("G", lost)]);
    assert_eq!(world.read("plain", 0), "0:a");
}

#[test]
fn history_outranks_smaller_busy_topics() {
    let mut world = capped(&[MONTH]);
    world.send_with("plain", "a", &[]);
    for _ in 0..45 {
        world.send_large("T", 2);
        (0..6).for_each(|n| world.send_large(&format!("busy{n}"), 2));
    }
    assert_eq!((world.min_max("T"), world.read("plain", 0), world.losses()), ((0, 90), "0:a".into(), vec![]));
    assert!(world.broker.log.size() + world.broker.log.kept().disk_bytes() <= CAP);
    let (bytes, limit) = world.broker.history_space().expect("the space of the history");
    assert_eq!((bytes * 10 / limit, limit), (8, CAP - (1 << 20)));
}

#[test]
fn history_yields_to_the_disk_only_with_drop_oldest_and_if_that_keeps_sends_going() {
    let mut world = World::with_topic(BrokerConfig::default(), &[MONTH]);
    world.mark_read(&["T"]);
    world.send_large("T", 1400);
    world.send_with("plain", "a", &[]);
    world.send_large("T", 20);
    // The history takes 7% of the disk, and sends resume at 85%.
    for used in [88, 95, 91] {
        (0..10).for_each(|_| world.run_retention(0, used));
        assert_eq!((world.min_max("T"), world.losses()), ((0, 1420), vec![]), "{used}%");
    }
    assert!(world.offer_message("T", &[]).is_err());
    world.broker.config.when_log_full = WhenLogFull::DropOldest;
    world.run_retention(0, 91);
    assert!((1200..1400).contains(&world.min_max("T").0), "{:?}", world.min_max("T"));
    assert_eq!((world.min_max("plain"), world.losses().len()), ((0, 1), 1));
}

#[test]
fn history_refuses_sends_until_a_retention_is_lowered() {
    let mut world = capped(&[MONTH]);
    let refusal = (0..200).find_map(|_| world.offer_message("T", &[]).err()).expect("a refusal");
    assert!(refusal.remark.contains("topic [T] keeps its history"), "{}", refusal.remark);
    assert!(world.min_max("T").1 >= 90);
    world.flood();
    assert_eq!((world.min_max("T").0, world.losses()), (0, vec![]));
    world.request(set_topic("T", &[("reserve.bytes", "1000000")]));
    world.advance(10_000);
    world.send_large("T", 200);
    assert_eq!((world.broker.limits.is_refusing, world.losses()), (false, vec![]));
}

#[test]
fn a_shortened_retention_is_recoverable_for_a_day() {
    let config = || BrokerConfig {
        retention: RetentionPolicy { reserved_hours: Some(1), ..RetentionPolicy::default() },
        ..BrokerConfig::default()
    };
    for change in [("reserve.time", "2"), ("reserve.time", "-1"), ("reserve.bytes", "1")] {
        for (hours, is_skipped, is_recovered) in [(23, false, true), (25, false, false), (0, true, false)] {
            let mut world = World::with_topic(config(), &[MONTH]);
            world.send_large("T", 25);
            world.send_large("clicks", 40);
            world.skip_wall(100 * 60 * MINUTE);
            world.run_retention(100, 80);
            world.request(set_topic("T", &[change]));
            if is_skipped {
                world.request(set_topic("T", &[(PREVIOUS_RETENTION, "")]));
            }
            world.skip_wall(hours * 60 * MINUTE);
            world.run_retention(100, 80);
            let ended = ServerEvent::RecoveryEnded { topic: "T".into(), is_for_space: false };
            assert_eq!(world.events.contains(&ended), !is_recovered, "{change:?} after {hours} h");
            world.request(set_topic("T", &[MONTH, ("reserve.bytes", "-1")]));
            assert_eq!(world.min_max("T").0 == 0, is_recovered, "{change:?} after {hours} h");
            assert_eq!(world.broker.tables.topics.get("T").expect("the topic").policy.recovery, None);
        }
    }
}

#[test]
fn a_retention_that_is_set_during_a_run_applies_to_it() {
    let mut world = World::with_topic(BrokerConfig::default(), &[]);
    world.request(set_topic("U", &[MONTH]));
    world.send_with("U", "a", &[]);
    world.send_large("T", 30);
    world.skip_wall(100 * 60 * MINUTE);
    world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. } | StoreRequest::Kept(KeptWrite::Put(_)));
    world.advance(MINUTE);
    world.complete_measurement(100, 80);
    let write = world.held.pop().expect("the copy of U");
    world.request(set_topic("T", &[MONTH]));
    world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
    let completion = world.broker.log.store_mut().execute(write);
    world.broker.handle_store_completion(world.now, completion);
    world.run_retention(100, 80);
    assert_eq!((world.first_segment(), world.min_max("T"), world.min_max("U")), (2, (0, 30), (0, 1)));
}

#[test]
fn a_topic_whose_table_is_lost_keeps_its_messages() {
    let mut world = capped(&[MONTH]);
    world.send_with("T", "a", &[]);
    world.flood();
    world.broker.tables.topics.remove(world.now.wall, "T");
    world.broker.create_system_topics(world.now);
    world.skip_wall(1000 * 60 * MINUTE);
    world.flood();
    assert_eq!(world.read("T", 0), "0:a");
    world.request(set_topic("T", &[("reserve.time", "-1")]));
    world.skip_wall(25 * 60 * MINUTE);
    world.flood();
    assert_eq!(world.min_max("T"), (1, 1));
}

#[test]
fn retries_inherit_holds_and_they_and_dead_letters_inherit_history() {
    let names = ["%RETRY%G", "%RETRY%G_T", "%DLQ%G", "%RETRY%G_U", "%DLQ%H"];
    for (is_held, expected) in [(true, [0, 0, 1, 1, 1]), (false, [0, 0, 0, 1, 1])] {
        let mut world = World::with_topic(BrokerConfig::default(), if is_held { &[] } else { &[MONTH] });
        world.broker.config.retention.reserved_hours = Some(72);
        let attributes = Vec::from_iter(is_held.then(|| ("+retention.hold".into(), "T".into())));
        let config = GroupConfig { attributes, ..GroupConfig::new("G") };
        world.request(Request::Group(Group::Update { config: Body(&config.encode()) }));
        for name in names {
            world.send_with(name, "a", &[]);
        }
        for name in ["T", "%RETRY%G_T", "%RETRY%G_U"] {
            world.commit_in(name, 0);
        }
        world.send_large("clicks", 50);
        world.skip_wall(100 * 60 * MINUTE);
        world.run_retention(100, 80);
        assert_eq!(names.map(|name| world.min_max(name).0), expected, "held: {is_held}");
    }
}

#[test]
fn a_hold_keeps_only_its_own_messages_until_they_are_committed() {
    for (held, name) in [("T", "T"), ("T/ann", ANN)] {
        let mut world = capped(&[]);
        let config = GroupConfig { attributes: vec![("+retention.hold".into(), held.into())], ..GroupConfig::new("G") };
        world.request(Request::Group(Group::Update { config: Body(&config.encode()) }));
        world.send_lite("ann", "a");
        world.flood();
        assert_eq!(world.read(name, 0), "0:a");
        world.commit_in(name, 1);
        world.commit_in(ANN, 1);
        world.flood();
        assert_eq!((world.broker.log.store().parts.len(), world.losses()), (0, vec![]));
    }
}

#[test]
fn a_deleted_topic_does_not_return_with_its_name() {
    let mut world = capped(&[MONTH]);
    world.send_lite("ann", "old");
    world.flood();
    world.request(Request::Admin(Admin::DeleteTopic { topic: "T" }));
    world.request(set_topic("T", &[MONTH]));
    world.send_lite("ann", "new");
    for _ in 0..2 {
        assert_eq!((world.min_max("T"), world.read(ANN, 0)), ((1, 2), "1:new".into()));
        world.flood();
    }
}

#[test]
fn a_trickle_needs_few_parts_and_large_parts_are_written_once() {
    let mut world = capped(&[MONTH]);
    world.send_large("T", 3);
    world.flood();
    let first = world.broker.log.store().parts.keys().next().copied().expect("a part");
    for _ in 0..40 {
        world.send_with("T", "a", &[]);
        world.send_large("clicks", 20);
    }
    let parts = &world.broker.log.store().parts;
    assert!(parts.contains_key(&first) && parts.len() <= 6, "{:?}", parts.keys().collect::<Vec<_>>());
}

#[test]
fn a_failed_copy_deletes_no_segment() {
    let mut world = World::with_topic(BrokerConfig::default(), &[MONTH]);
    world.send_large("T", 30);
    world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. } | StoreRequest::Kept(KeptWrite::Put(_)));
    world.advance(MINUTE);
    while let Some(request) = world.held.first().cloned() {
        if matches!(request, StoreRequest::Kept(_)) {
            world.held.remove(0);
            world.broker.handle_store_completion(world.now, request.fail_with(StoreError::Failed("I/O error".into())));
            world.drain();
        } else {
            world.complete_measurement(100, 80);
        }
    }
    assert_eq!(world.broker.log.start(), LogPos(0));
    world.run_retention(100, 80);
    assert_eq!((world.first_segment(), world.min_max("T")), (1, (0, 30)));
}

#[test]
fn a_flipped_bit_in_a_part_costs_one_message_at_most() {
    let mut world = capped(&[MONTH]);
    for body in ["a", "b", "c"] {
        world.send_with("T", body, &[]);
    }
    world.flood();
    let part = world.broker.log.store().parts.values().next().expect("a part");
    let first_record = Header::decode(part).expect("a header").index.end;
    for at in 0..part.len() {
        let mut damaged = world.with_parts_only(|bytes| bytes[at] ^= 4);
        let read = damaged.read_corrupt(3);
        assert!(
            read == "0:a 1:b 2:c" || at >= first_record && ["1:b 2:c", "0:a 2:c", "0:a 1:b"].contains(&&*read),
            "byte {at}: {read}"
        );
        assert_eq!((damaged.corrupt_topics(), damaged.broker.log.corrupt_ranges()), (vec!["T"], &[][..]), "byte {at}");
    }
}

#[test]
fn a_part_that_is_cut_inside_a_record_does_not_serve_that_record() {
    let mut world = capped(&[MONTH]);
    for body in ["a", "b"] {
        world.send_with("T", body, &[("KEYS", "order-1")]);
    }
    world.flood();
    let part = world.broker.log.store().parts.values().next().expect("a part");
    let last_record = usize::midpoint(Header::decode(part).expect("a header").index.end, part.len());
    for len in last_record..part.len() {
        let mut damaged = world.with_parts_only(|bytes| bytes.truncate(len));
        assert_eq!((&*damaged.read_corrupt(2), damaged.corrupt_topics()), ("0:a", vec!["T"]), "{len} bytes");
    }
}

#[test]
fn the_background_check_finds_an_unread_corrupt_part_and_notices_its_replacement() {
    // This test covers guarantee STO-3.
    let mut world = capped(&[MONTH]);
    world.send_with("T", "a", &[]);
    world.flood();
    let flip = |world: &mut World| {
        let part = world.broker.store_mut().parts.values_mut().next().expect("a part");
        *part.last_mut().expect("a record") ^= 1;
    };
    flip(&mut world);
    world.advance(MINUTE);
    world.advance(10 * MINUTE);
    assert_eq!((world.corrupt_topics(), world.broker.log.kept().corrupt.len()), (vec!["T"], 1));
    flip(&mut world);
    world.advance(24 * 60 * MINUTE);
    assert_eq!((world.broker.log.kept().corrupt.len(), &*world.read("T", 0)), (0, "0:a"));
}

#[test]
fn a_key_query_skips_the_parts_that_the_backend_rules_out() {
    let mut world = capped(&[MONTH]);
    world.send_with("T", "a", &[("KEYS", "order-1")]);
    world.send_large("T", 20);
    world.flood();
    let mut world = world.with_parts_only(|_| ());
    let first = world.broker.log.kept().parts().next().expect("a part").id;
    let mut before = world.broker.log.start();
    let mut excluded = 0;
    let found = loop {
        let load: KeptLoad =
            match world.broker.log.kept().find_key(("T", "order-1"), &(Unix(0)..=Unix(i64::MAX)), &mut before) {
                Ok(found) => break found,
                Err(CacheMiss::Kept(load)) if matches!(load.purpose, Purpose::Key(_)) => load,
                Err(other) => panic!("unexpected load: {other:?}"),
            };
        let bytes = if load.part == first { load.slice(&world.broker.log.store().parts[&first]) } else { Vec::new() };
        excluded += usize::from(bytes.is_empty());
        world.broker.log.on_part_loaded(load, &bytes);
    };
    assert!(excluded > 1);
    assert_eq!((found, excluded + 1), (Some(first.from), world.broker.log.kept().part_count()));
}

#[test]
fn history_without_a_group_is_reported_when_it_fills_the_log_itself() {
    let mut world = dropping(&[MONTH]);
    world.send_large("T", 200);
    let reported: i64 = world.broker.losses.table.losses.iter().map(|loss| loss.messages).sum();
    assert_eq!((reported, world.min_max("T").0), (80, 80));
}

#[test]
fn consumed_history_is_reported_unless_its_retention_has_ended() {
    let text = "lost 80 messages of topic T before the end of its retention, because the log reached maxLogBytes";
    for (attribute, reports) in [(MONTH, 1), (("reserve.bytes", "1000000"), 0)] {
        let mut world = dropping(&[attribute]);
        for sent in (10..=200).step_by(10) {
            world.send_large("T", 10);
            world.commit_in("T", sent);
        }
        let losses = world.losses();
        assert!(losses.len() == reports && losses.iter().all(|loss| loss.starts_with(text)), "{losses:?}");
    }
}

#[test]
fn a_growing_hold_refuses_sends_before_it_displaces_a_quiet_topic() {
    let mut world = World::with_topic(BrokerConfig { max_log_bytes: 4 << 20, ..BrokerConfig::default() }, &[MONTH]);
    let config = GroupConfig { attributes: vec![("+retention.hold".into(), "held".into())], ..GroupConfig::new("G") };
    world.request(Request::Group(Group::Update { config: Body(&config.encode()) }));
    world.send_large("T", 2);
    let refusal =
        ["held", "clicks", "clicks"].iter().cycle().take(1000).find_map(|topic| world.offer_message(topic, &[]).err());
    assert!(refusal.is_some_and(|refusal| refusal.remark.contains("topic [held]")));
    assert_eq!((world.min_max("T"), world.min_max("held").0), ((0, 2), 0));
}

#[test]
fn a_message_that_a_hold_has_kept_stays_while_a_later_group_needs_it() {
    let mut world = capped(&[]);
    let config = GroupConfig { attributes: vec![("+retention.hold".into(), "T/ann".into())], ..GroupConfig::new("G") };
    world.request(Request::Group(Group::Update { config: Body(&config.encode()) }));
    let commit = |group, offset| Request::UpdateOffset { group, queue: queue(ANN), offset, last_read: None };
    world.send_lite("ann", "a");
    world.request(commit("early", 1));
    world.flood();
    let topics: Vec<_> = world.broker.log.kept().parts().map(|part| &*part.topic).collect();
    assert_eq!(topics, ["T/ann"]);
    world.request(commit("late", 0));
    world.request(commit("G", 1));
    world.flood();
    assert_eq!(world.read(ANN, 0), "0:a");
    world.request(commit("late", 1));
    world.flood();
    assert_eq!((world.broker.log.store().parts.len(), world.losses()), (0, vec![]));
}
