//! Tests of holds and of `maxLogBytes` (DUR-9, STO-10). A segment is 1 MiB and takes 20 of the test messages.

use super::light::{ANN, BOB, MINUTE, queue, set_topic};
use super::metrics::{assert_lines, scrape};
use super::*;
use skylark_core::ids::LogPos;
use skylark_core::record::batch::{self, BatchEntry};
use skylark_core::record::properties::LITE_TOPIC;
use skylark_core::wire::body::{GroupConfig, OffsetTable};
use skylark_core::wire::request::{Admin, Body, Group, Lane};

const MIB: u64 = 1 << 20;
const GROUP: &str = "SKYLARK_BRIDGE_shop";
static BODY: [u8; 50_000] = [7; 50_000];

fn holding(topics: &[&str]) -> BrokerConfig {
    let hold = Hold { group: GROUP.into(), topics: topics.iter().map(|topic| (*topic).into()).collect() };
    BrokerConfig { hold: Some(hold), ..BrokerConfig::default() }
}

/// Returns a configuration with a hold and a limit of four segments.
fn capped(topics: &[&str], when_log_full: WhenLogFull) -> BrokerConfig {
    BrokerConfig { max_log_bytes: 4 * MIB, when_log_full, ..holding(topics) }
}

impl World {
    /// Submits a request as a driver does: again after the storage requests have completed, if it would block.
    pub(super) fn offer(&mut self, request: &Request<'_>) -> Result<Reply<ChunkSlice>, Refusal> {
        let call = self.call();
        for _ in 0..100 {
            let admission = self.broker.handle_request(self.now, call, request.clone());
            self.drain();
            self.assert_not_spinning();
            match (admission, self.take_reply(call)) {
                (Admission::WouldBlock, _) => self.advance(1),
                (_, Some(Reply::Refused(refusal))) => return Err(refusal),
                (_, reply) => return Ok(reply.expect("a response")),
            }
        }
        panic!("the request is still waiting");
    }

    pub(super) fn offer_message(&mut self, topic: &str, pairs: &[(&str, &str)]) -> Result<Reply<ChunkSlice>, Refusal> {
        // These topics only turn the log over.
        if ["other", "clicks"].contains(&topic) || topic.starts_with("busy") {
            self.mark_read(&[topic]);
        }
        self.offer(&Request::Send(message(topic, &properties::encode(pairs.iter().copied()), &BODY)))
    }

    /// Records a broadcast reader for each topic, so that its messages are owed only to its groups.
    pub(super) fn mark_read(&mut self, topics: &[&str]) {
        for topic in topics {
            self.broker.tables.offsets.record_reader(topic);
        }
    }

    /// Lets a shortage of space delete owed messages.
    pub(super) fn evict_owed(&mut self) {
        self.broker.config.retention.clean_forcibly = Some(true);
    }

    pub(super) fn send_large(&mut self, topic: &str, count: usize) {
        for _ in 0..count {
            self.offer_message(topic, &[]).expect("the log has space");
            let cap = self.broker.config.max_log_bytes;
            assert!(cap == 0 || self.broker.log.size() <= cap, "{} bytes", self.broker.log.size());
        }
    }

    /// Sends until a send is refused. Returns the number of accepted messages and the refusal's text.
    pub(super) fn fill(&mut self, topic: &str) -> (usize, String) {
        let refused = (0..1000).find_map(|count| Some((count, self.offer_message(topic, &[]).err()?)));
        let (count, refusal) = refused.expect("a refusal");
        assert_eq!(refusal.code, Code::SERVICE_NOT_AVAILABLE);
        (count, refusal.remark)
    }

    fn commit(&mut self, topic: &str, offset: i64) {
        assert_eq!(
            self.request(Request::UpdateOffset { group: GROUP, queue: queue(topic), offset, last_read: None }),
            Some(Reply::Done)
        );
    }

    fn set_hold(&mut self, group: &str, key: &str, value: &str) -> Result<Reply<ChunkSlice>, Refusal> {
        let config = GroupConfig { attributes: vec![(key.into(), value.into())], ..GroupConfig::new(group) };
        self.offer(&Request::Group(Group::Update { config: Body(&config.encode()) }))
    }

    /// Runs retention once, with every segment `hours` old and the disk `used` percent full.
    pub(super) fn run_retention(&mut self, hours: i64, used: u64) {
        self.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
        self.advance(MINUTE);
        self.answer_measurements(hours, used);
    }

    pub(super) fn answer_measurements(&mut self, hours: i64, used: u64) {
        while !self.held.is_empty() {
            self.complete_measurement(hours, used);
        }
    }

    pub(super) fn first_segment(&self) -> u64 {
        self.broker.log.start().0 / MIB
    }

    fn dropped(&self, topic: &str) -> u64 {
        self.broker.hold_counts().topics.get(topic).map_or(0, |counts| counts.dropped)
    }
}

#[test]
fn the_cap_deletes_the_oldest_segments_before_a_send_would_exceed_it() {
    let mut world = World::new(BrokerConfig { max_log_bytes: 2 * MIB, ..BrokerConfig::default() });
    world.send_large("T", 200);
    assert_eq!(world.min_max("T"), (160, 200));
    let mut batch = Vec::new();
    (0..19).for_each(|_| batch::write(&BatchEntry { flag: 0, body: &BODY, properties: "" }, &mut batch));
    world.offer(&Request::Send(SendMessage { batch: true, ..message("T", "", &batch) })).expect("a full segment fits");
    let refusal = world.offer(&Request::Send(message("T", "", &vec![0; 2 << 20]))).expect_err("larger than a segment");
    assert_eq!((refusal.code, world.min_max("T")), (Code::MESSAGE_ILLEGAL, (180, 219)));
}

/// Sends one message each `interval_ms`, and returns how many sends had to wait and the smallest size of the log.
fn send_steadily(world: &mut World, count: usize, interval_ms: u64) -> (usize, u64) {
    let mut waits = 0;
    let mut smallest = u64::MAX;
    for _ in 0..count {
        waits += usize::from(!world.broker.log.fits_cap(BODY.len() + 1024));
        world.send_large("T", 1);
        world.advance(interval_ms);
        smallest = smallest.min(world.broker.log.size());
    }
    (waits, smallest)
}

fn eight_segments() -> BrokerConfig {
    BrokerConfig { max_log_bytes: 8 * MIB, ..BrokerConfig::default() }
}

#[test]
fn a_full_log_deletes_about_a_second_before_sends_need_the_space() {
    let mut world = World::new(eight_segments());
    send_steadily(&mut world, 160, 10);
    assert_eq!(world.first_segment(), 0, "a burst that fits is stored whole");
    assert_eq!(send_steadily(&mut world, 1, 10).0, 1);
    send_steadily(&mut world, 19, 200);
    let (waits, smallest) = send_steadily(&mut world, 100, 200);
    assert_eq!((waits, world.first_segment()), (0, 7));
    assert!(smallest > 7 * MIB - 6 * BODY.len() as u64, "{smallest} bytes");
    let (waits, smallest) = send_steadily(&mut world, 100, 1);
    assert_eq!(waits, 0);
    assert!(smallest > 6 * MIB, "{smallest} bytes");
}

#[test]
fn evictable_messages_and_history_yield_only_to_a_send_that_does_not_fit() {
    for (when_log_full, attributes) in [
        (WhenLogFull::Refuse, &[][..]),
        (WhenLogFull::DropOldest, &[]),
        (WhenLogFull::DropOldest, &[("reserve.time", "720")]),
    ] {
        let mut world = World::with_topic(BrokerConfig { when_log_full, ..eight_segments() }, attributes);
        world.broker.config.retention.clean_forcibly = Some(true);
        if attributes.is_empty() {
            world.request(Request::UpdateOffset { group: "G", queue: queue("T"), offset: 0, last_read: None });
        }
        for _ in 0..300 {
            let fits = world.broker.log.fits_cap(BODY.len() + 1024);
            let min = world.min_max("T").0;
            send_steadily(&mut world, 1, 50);
            assert!(!fits || world.min_max("T").0 == min, "{when_log_full:?} {attributes:?}: lost offset {min} early");
        }
        assert!(world.min_max("T").0 > 100);
    }
}

#[test]
fn age_and_disk_usage_delete_no_uncommitted_message() {
    let mut world = World::new(holding(&["T", "later"]));
    world.send_large("other", 20);
    world.send_large("T", 50);
    world.run_retention(100, 80);
    assert_eq!((world.first_segment(), world.min_max("T")), (3, (0, 50)), "T has no committed offset yet");
    world.commit("T", 39);
    world.run_retention(0, 89);
    assert!((20..=39).contains(&world.min_max("T").0), "{:?}", world.min_max("T"));
    world.send_large("later", 1);
    world.send_large("other", 40);
    world.commit("T", 50);
    world.run_retention(100, 89);
    assert_eq!((world.first_segment(), world.min_max("later")), (5, (0, 1)));
    assert_eq!(*world.broker.hold_counts(), HoldCounts::default());
}

#[test]
fn a_full_log_refuses_sends_until_the_bridge_commits() {
    let mut world = World::new(capped(&["T"], WhenLogFull::Refuse));
    let (count, remark) = world.fill("T");
    assert_eq!((count, world.fill("inbound").0), (80, 0));
    for part in ["maxLogBytes (4194304 bytes)", "bridge [shop]", "topic [T]", "whenLogFull=dropOldest"] {
        assert!(remark.contains(part), "{remark}");
    }
    assert!(world.broker.tables.topics.get("inbound").is_none(), "a refused send creates no topic");
    let held = format!("skylark_held_bytes{{@,consumer_group=\"{GROUP}\"}} {}", world.broker.log.size());
    let refused = ["skylark_refused_sends_total{@,topic=\"T\"} 1", "skylark_refused_sends_total{@,topic=\"\"} 1"];
    assert_lines(&scrape(&mut world.broker, world.now), &["skylark_log_full{@} 1", &held, refused[0], refused[1]]);
    world.commit("T", 19);
    assert_eq!((world.first_segment(), world.fill("T").0), (0, 0), "one message of the segment is still held");

    world.commit("T", 20);
    assert_eq!(world.min_max("T"), (20, 80), "the commit alone frees the segment");
    let is_about_holds =
        |event: &&ServerEvent| matches!(event, ServerEvent::LogFull { .. } | ServerEvent::LogRecovered);
    let events: Vec<_> = world.events.iter().filter(is_about_holds).cloned().collect();
    assert_eq!(events, [ServerEvent::LogFull { reason: remark }, ServerEvent::LogRecovered]);
    let Some(Reply::Body(info)) = world.request(Request::BrokerInfo) else { panic!("expected runtime info") };
    for entry in [r#""logFull":"false""#, r#""refusedSends":"3""#, r#""droppedMessages":"0""#] {
        assert!(String::from_utf8_lossy(&info).contains(entry), "{entry}");
    }
    assert_eq!(world.fill("T").0, 20);
}

#[test]
fn drop_oldest_counts_exactly_the_uncommitted_messages_that_it_deletes() {
    let mut world = World::with_topic(capped(&["T/ann", "U"], WhenLogFull::DropOldest), &[]);
    world.set_hold("archive", "+retention.hold", "U").expect("a valid hold");
    for name in ["ann", "bob", "ann", "ann"] {
        world.send_lite(name, "x");
    }
    world.send_with("U", "x", &[("DELAY", "18")]);
    world.commit(ANN, 1);
    world.send_large("U", 80);
    world.commit("U", 5);
    world.run_retention(100, 89);
    assert_eq!(world.min_max("U"), (0, 80), "age and the forced threshold drop nothing");
    world.hold = |_| false;
    world.send_large("U", 40);
    let dropped = world.dropped("U");
    assert_eq!((world.min_max("U"), world.dropped("T/ann")), ((dropped as i64, 120), 0));
    assert!((20..=60).contains(&dropped), "{dropped}");
    assert_eq!(world.read(ANN, 1), "1:x 2:x", "a small hold is kept");
    assert!(world.events.iter().any(|it| matches!(it, ServerEvent::HeldMessagesDropped { topic, .. } if topic == "U")));
    let metric = format!("skylark_dropped_messages_total{{@,topic=\"U\"}} {dropped}");
    assert_lines(&scrape(&mut world.broker, world.now), &[&metric]);
    assert_eq!(world.broker.hold_counts().refused, 0);
}

#[test]
fn a_commit_during_a_deletion_does_not_hide_the_dropped_messages() {
    let mut world = World::new(capped(&["T"], WhenLogFull::DropOldest));
    world.send_large("T", 80);
    world.commit("T", 5);
    world.hold = |request| matches!(request, StoreRequest::DeleteSegments { .. });
    let call = world.call();
    let admission = world.broker.handle_request(world.now, call, Request::Send(message("T", "", &BODY)));
    assert!(matches!(admission, Admission::WouldBlock));
    world.drain();
    world.advance(1);
    assert_eq!(world.held.len(), 1, "the deletion is in progress");
    // The group's pulls have skipped the records that the store has already deleted.
    world.commit("T", 20);
    world.release();
    assert_eq!((world.min_max("T"), world.dropped("T")), ((20, 80), 15));
}

#[test]
fn a_full_memory_store_follows_when_log_full() {
    let mut world = World::with_store(holding(&["T"]), MemoryStore::new(16 * MIB));
    let (count, remark) = world.fill("T");
    assert!(remark.contains("no more space for topic [T]: bridge [shop]"), "{remark}");
    assert_eq!(world.min_max("T"), (0, count as i64));
    world.commit("T", count as i64);
    world.advance(10_000);
    world.send_large("T", 20);
    world.fill("T");
    world.request(Request::Admin(Admin::UpdateConfig { properties: Body(b"whenLogFull=dropOldest") }));
    world.advance(10_000);
    world.send_large("T", 400);
    assert_eq!(world.dropped("T") as i64, world.min_max("T").0 - count as i64);
}

#[test]
fn a_disk_above_the_warning_level_recovers_when_the_bridge_commits() {
    let mut world = World::new(holding(&["T"]));
    world.send_large("T", 50);
    world.run_retention(0, 91);
    assert!(world.fill("T").1.contains("storage is full: bridge [shop]"));
    world.set_hold(GROUP, "+retention.hold", "T").expect("creates the group");
    world.send_large(&format!("%DLQ%{GROUP}"), 1);
    world.commit("T", 50);
    world.complete_measurement(0, 91);
    world.answer_measurements(0, 80);
    assert_eq!(world.min_max("T"), (40, 50));
    world.send_large("T", 1);
}

#[test]
fn a_released_segment_is_deleted_without_a_further_checkpoint() {
    let mut world = World::new(capped(&["T"], WhenLogFull::Refuse));
    world.fill("T");
    world.hold = |request| matches!(request, StoreRequest::WriteUnits { .. } | StoreRequest::WriteTable { .. });
    world.commit("T", 20);
    world.advance(3000);
    assert_eq!(world.first_segment(), 1);
}

#[test]
fn dead_letters_and_markers_pass_the_cap_up_to_twice_its_size() {
    let mut world = World::new(capped(&["T"], WhenLogFull::Refuse));
    world.fill("T");
    world.commit("T", 0);
    let topic = "T";
    let lane = "choice";
    let mark = |end| Request::Lane(Lane::Mark { topic, lane, end, position: "broker-b" });
    let open = Request::Lane(Lane::Open { topic, lane, writer: "w", durable: true });
    let Ok(Reply::Body(state)) = world.offer(&open) else { panic!("expected the lane's state") };
    let end = skylark_core::wire::body::lane::LaneState::decode(&state).expect("a valid state").end;
    assert_eq!(world.offer(&mark(end)), Ok(Reply::Done));
    assert_eq!(world.fill(&format!("%DLQ%{GROUP}")).0, 81);
    assert_eq!(world.offer(&mark(end + 1)).map_err(|refusal| refusal.code), Err(Code::SERVICE_NOT_AVAILABLE));

    world.commit("T", 80);
    world.request(Request::Admin(Admin::DeleteTopic { topic: &format!("%DLQ%{GROUP}") }));
    world.send_large("other", 200);
    let Ok(Reply::Body(state)) = world.offer(&open) else { panic!("expected the lane's state") };
    let last = skylark_core::wire::body::lane::LaneState::decode(&state).expect("a valid state").last;
    assert_eq!(last.map(|entry| entry.position), Some("broker-b".into()), "the lane outlives its segment");
}

#[test]
fn a_hold_ends_with_its_attribute_its_group_or_its_topic() {
    let endings: [fn(&mut World); 3] = [
        |world| assert_eq!(world.set_hold("G", "-retention.hold", ""), Ok(Reply::Done)),
        |world| drop(world.request(Request::Group(Group::Delete { group: "G", clean_offset: false }))),
        |world| drop(world.request(Request::Admin(Admin::DeleteTopic { topic: "T" }))),
    ];
    for end_hold in endings {
        let mut world = World::new(BrokerConfig { max_log_bytes: 4 * MIB, ..BrokerConfig::default() });
        world.set_hold("G", "+retention.hold", "U,T").expect("a valid hold");
        assert!(world.fill("T").1.contains("consumer group [G]"));
        end_hold(&mut world);
        assert_eq!((world.first_segment(), world.events.contains(&ServerEvent::LogRecovered)), (1, true));
        world.send_large("other", 100);
    }
}

#[test]
fn the_number_of_holds_is_not_limited() {
    let mut world = World::plain();
    for n in 0..200 {
        world.set_hold(&format!("G{n}"), "retention.hold", "T").expect("a valid hold");
    }
    world.set_hold("G0", "retention.hold", "U").expect("an existing hold can change");
    assert_eq!([world.broker.holders("T").len(), world.broker.holders("U").len()], [199, 1]);
}

#[test]
fn reserve_time_and_lite_expiration_spare_held_messages() {
    let mut world =
        World::with_topic(holding(&["T/ann", "U"]), &[("reserve.time", "1"), ("lite.topic.expiration", "5")]);
    world.request(set_topic("U", &[("reserve.time", "1")]));
    for body in ["a", "b"] {
        world.send_lite("ann", body);
        world.send_lite("bob", body);
        world.send_with("U", body, &[]);
    }
    world.advance(120 * MINUTE);
    assert_eq!([world.read("U", 0), world.read(ANN, 0), world.read(BOB, 0)], ["0:a 1:b", "0:a 1:b", "end 0"]);
    world.commit("U", 1);
    world.commit(ANN, 1);
    assert_eq!([world.read("U", 0), world.read("U", 1)], ["gap 1", "1:b"]);
    assert_eq!([world.read(ANN, 0), world.read(ANN, 1)], ["gap 1", "1:b"]);
    world.commit("U", 2);
    world.commit(ANN, 2);
    assert_eq!((world.min_max("U"), world.min_max(ANN)), ((2, 2), (0, 0)));
}

#[test]
fn a_held_lite_topic_blocks_only_from_its_own_first_uncommitted_message() {
    let mut world = World::with_topic(capped(&["T/ann"], WhenLogFull::Refuse), &[]);
    world.send_lite("bob", "x");
    world.commit(BOB, 1);
    world.send_large("other", 30);
    (0..100).find_map(|_| world.offer_message("T", &[(LITE_TOPIC, "ann")]).err()).expect("the log is full");
    assert_eq!((world.first_segment(), world.broker.hold_counts().topics["T/ann"].refused), (1, 1));
    world.commit(ANN, 10);
    assert_eq!(world.first_segment(), 2);
}

#[test]
fn a_commit_is_saved_before_its_segment_is_deleted() {
    let mut world = World::new(capped(&["T"], WhenLogFull::Refuse));
    world.fill("T");
    world.commit("T", 1);
    world.hold = |request| matches!(request, StoreRequest::WriteTable { table: Table::ConsumerOffsets, .. });
    world.commit("T", 20);
    assert_eq!((world.first_segment(), world.held.len()), (0, 1), "the save does not wait for its interval");
    world.release();
    let saved = OffsetTable::decode(world.broker.log.store().table(Table::ConsumerOffsets).expect("a saved table"));
    assert_eq!((world.first_segment(), &saved.expect("a valid table").entries[0].queues[..]), (1, &[(0, 20)][..]));

    // A save that never completes only delays the deletion.
    world.fill("T");
    world.commit("T", 40);
    world.advance(3000);
    assert_eq!(world.first_segment(), 2);
}

#[test]
fn a_lower_commit_holds_again_and_a_commit_beyond_the_end_releases_no_later_message() {
    let mut world = World::new(capped(&["T"], WhenLogFull::Refuse));
    world.send_large("T", 10);
    world.commit("T", 1000);
    world.send_large("T", 50);
    assert_eq!(world.fill("T").0, 20);
    world.commit("T", 80);
    world.commit("T", 25);
    assert_eq!((world.fill("T").0, world.min_max("T")), (20, (20, 100)));
}

#[test]
fn a_bridge_can_commit_without_automatic_groups_and_after_an_offset_reset() {
    let mut world = World::new(BrokerConfig { auto_create_group: false, ..capped(&["T"], WhenLogFull::Refuse) });
    world.fill("T");
    world.commit("T", 1);
    world.broker.tables.offsets.reset(100, GROUP, "T", 0, 0).expect("below the limit");
    world.commit("T", 20);
    assert_eq!(world.first_segment(), 1);
}

#[test]
fn the_search_loads_one_page_at_a_time_and_deletes_nothing_if_a_load_fails() {
    const QUEUES: i32 = 300;
    let config = BrokerConfig { max_log_bytes: 8 * MIB, ..holding(&["T"]) };
    let mut world = World::with_recovered(config, MemoryStore::new(1 << 30), RecoveredStore::empty(MIB, true));
    world.request(Request::UpdateTopic { config: topics::plain_config("T", QUEUES, 6) });
    world.send_large("other", 21);
    for queue_id in 0..QUEUES {
        world.request(Request::Send(SendMessage { queue_id, ..message("T", "", b"x") }));
    }
    world.advance(2000);
    // Evict the entries from memory, as a restart does. There are more queues than cached pages.
    let key = world.broker.log.topic("T");
    (0..QUEUES as u32).for_each(|id| world.broker.log.queues_mut().restore(key, id, 0, 1, 0));
    while world.broker.log.fits_cap(BODY.len() + 1024) {
        world.send_large("other", 1);
    }

    world.hold = |request| matches!(request, StoreRequest::Load { .. });
    let call = world.call();
    assert_eq!(
        world.broker.handle_request(world.now, call, Request::Send(message("T", "", &BODY))),
        Admission::WouldBlock
    );
    world.drain();
    let failure = world.held.remove(0).fail_with(StoreError::Failed("I/O error".into()));
    world.broker.handle_store_completion(world.now, failure);
    world.drain();
    assert_eq!((world.first_segment(), world.held.len()), (0, 0));
    world.advance(250);
    let mut loads = 0;
    while !world.held.is_empty() {
        assert_eq!(world.held.len(), 1);
        world.release();
        loads += 1;
    }
    assert_eq!((loads, world.first_segment()), (2 * QUEUES, 1), "the plan and the scan read each queue");
}

#[test]
fn a_replica_exceeds_the_cap_for_a_hold_and_drops_only_when_its_disk_is_full() {
    let mut master = World::plain();
    master.send_large("T", 400);
    let config = BrokerConfig { role: Role::Slave, id: 1, ..capped(&["T"], WhenLogFull::Refuse) };
    let mut slave = World::with_store(config, MemoryStore::new(20 * MIB + MIB / 2));
    let mut copy_segments = |count| {
        for _ in 0..count {
            let at = slave.broker.log.end();
            let end = LogPos(slave.broker.log.end().0 + MIB).min(master.broker.log.end());
            let mut bytes = Vec::new();
            while at.plus(bytes.len() as u64) < end {
                let from = at.plus(bytes.len() as u64);
                let len = master.broker.log.verified_len(from, (end.0 - from.0) as usize);
                let skylark_store::ReadResult::Ready(slice) = master.broker.log.read(from, len) else {
                    panic!("unreadable")
                };
                bytes.extend_from_slice(&slice);
            }
            slave.broker.log.append_replicated(&slave.broker.config, &bytes).expect("a replica refuses nothing");
            slave.drain();
            slave.advance(1000);
        }
        (slave.first_segment(), slave.dropped("T"))
    };
    assert_eq!(copy_segments(10), (0, 0));
    let (first, dropped) = copy_segments(10);
    assert!(first > 0 && dropped == 20 * first, "{first} segments, {dropped} messages");
}

#[test]
fn a_new_store_gets_segments_that_suit_the_cap() {
    let with_cap = |max_log_bytes| BrokerConfig { max_log_bytes, ..BrokerConfig::default() };
    let sizes = [0, 1 << 40, 200 * MIB, 9 * MIB].map(|cap| with_cap(cap).new_segment_size(1 << 30));
    assert_eq!(sizes, [1 << 30, 1 << 30, 16 * MIB, 4 * MIB + 65_536]);
    assert_eq!(with_cap(9 * MIB).check_log_cap(sizes[3], true), Ok(()));
    let error = with_cap(8 * MIB).check_log_cap(sizes[3], true).expect_err("one segment");
    assert!(error.ends_with("at least 9 MiB, or lower maxMessageSize"), "{error}");

    let recovered = RecoveredStore::empty(sizes[3], false);
    let mut world = World::with_recovered(with_cap(9 * MIB), MemoryStore::new(1 << 30), recovered);
    let text = properties::encode([("long", &*"p".repeat(32_000))]);
    let body = vec![1; 4 << 20];
    for _ in 0..4 {
        world.offer(&Request::Send(message("T", &text, &body))).expect("the largest message fits");
    }
    assert_eq!(world.min_max("T"), (2, 4));
}
