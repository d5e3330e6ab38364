//! Tests for the initial offset of a new consumer group, and for topics that are deleted and recreated.

use super::*;
use skylark_core::ids::LogPos;
use skylark_core::record::Record;
use skylark_core::wire::request::{Admin, Group, Pop};
use skylark_store::consume_queue::{CqUnit, OffsetRange};

const QUEUE: QueueRef<'static> = QueueRef { topic: "T", queue_id: 0 };
const GIB: u64 = 1 << 30;

impl World {
    /// Creates a broker whose empty log starts at 5 GiB. Position 0 is then more than `hot_bytes` (4 GiB) behind the
    /// end of the log, so the broker treats it as old data.
    fn with_large_log(on_disk: bool) -> Self {
        let mut recovered = RecoveredStore::empty(1 << 20, on_disk);
        recovered.first = LogPos(5 * GIB);
        recovered.end = LogPos(5 * GIB);
        Self::with_recovered(BrokerConfig::default(), MemoryStore::new(1 << 40), recovered)
    }

    /// Returns the initial offset that the broker reports for a consumer group.
    fn query_initial_offset(&mut self, group: &str) -> Option<i64> {
        match self.request(Request::QueryOffset { group, queue: QUEUE, zero_if_none: true }) {
            Some(Reply::Offset(offset)) => Some(offset),
            Some(Reply::Refused(refusal)) if refusal.code == Code::QUERY_NOT_FOUND => None,
            other => panic!("{other:?}"),
        }
    }

    fn delete_topic_ok(&mut self, topic: &str) {
        assert_eq!(self.request(Request::Admin(Admin::DeleteTopic { topic })), Some(Reply::Done));
    }

    /// Pops messages and returns their bodies, sorted. If `group` has no offset yet, it starts at the end of each
    /// queue.
    pub(super) fn pop_bodies(&mut self, group: &str, topic: &str) -> Vec<String> {
        let pop = Pop::Receive {
            group,
            queue: QueueRef { topic, queue_id: -1 },
            max: 32,
            invisible_ms: 10_000,
            poll_ms: 0,
            born_at: None,
            init_mode: Some(1),
            exact_end: None,
            expression_type: None,
            expression: None,
            order: false,
            attempt: None,
            lease_ms: None,
        };
        let Some(Reply::Generic(response)) = self.request(Request::Pop(pop)) else { panic!("no response") };
        let body = |slice: &ChunkSlice| Record::parse(slice.as_ref()).expect("a record").0.body.to_vec();
        let mut bodies: Vec<_> =
            response.slices.iter().map(|slice| String::from_utf8(body(slice)).expect("text")).collect();
        bodies.sort_unstable();
        bodies
    }

    /// Simulates a restart with the same tables and a new log. The log starts at position `first` and contains
    /// `messages` messages of topic `T`.
    fn restart_with_log(&self, messages: u64, first: u64) -> Self {
        let mut recovered = RecoveredStore::empty(1 << 20, false);
        let key = recovered.queues.intern("T");
        for n in 0..messages {
            let at = LogPos(first + n * 200);
            recovered.queues.push(key, 0, n, CqUnit { at, size: 200, tags: 0 });
        }
        recovered.first = LogPos(first);
        recovered.end = LogPos(first + messages * 200);
        let mut store = MemoryStore::new(1 << 40);
        for table in Table::BROKER_TABLES {
            if let Some(bytes) = self.broker.log.store().table(*table) {
                store.execute(StoreRequest::WriteTable { table: *table, bytes: bytes.to_vec() });
            }
        }
        let mut world = Self::plain();
        world.now = self.now;
        world.broker = Broker::new(BrokerConfig::default(), store, recovered, self.saved_tables(), 7, world.now);
        world.drain();
        world
    }
}

#[test]
fn new_group_reads_new_topic_from_start_on_large_log() {
    // This test covers guarantee DEL-1.
    let mut world = World::with_large_log(false);
    world.send_ok("T", "a", b"0");
    assert_eq!(world.query_initial_offset("early"), Some(0));
    world.send_ok("T", "a", b"1");
    assert_eq!(world.query_initial_offset("late"), Some(0));
    assert_eq!(world.pop_bodies("pops", "T"), ["0", "1"]);
    let strict = Request::QueryOffset { group: "G", queue: QUEUE, zero_if_none: false };
    assert_eq!(world.expect_refusal(strict).code, Code::QUERY_NOT_FOUND);

    // A new group starts at the first message only if that message is within `hot_bytes` of the end of the log. Lower
    // the limit so that it no longer is.
    world.broker.config.hot_bytes = 100;
    assert_eq!(world.query_initial_offset("later"), None);
    assert_eq!(world.pop_bodies("pops-later", "T"), ["1"]);
}

#[test]
fn initial_offset_is_loaded_from_disk_after_eviction() {
    let mut world = World::with_large_log(true);
    for _ in 0..5000 {
        world.send_ok("T", "a", b"x");
    }
    world.advance(2000);
    world.advance(2000);
    let key = world.broker.log.queues().topic_key("T").expect("topic exists");
    assert!(world.broker.log.queues().read(key, 0, 0, 1, &mut Vec::new()).is_err(), "the entry was evicted");
    assert_eq!(world.query_initial_offset("G"), Some(0));
}

#[test]
fn recreated_topic_is_read_from_its_new_start() {
    // This test covers guarantee ORD-1.
    let mut world = World::plain();
    for n in 0..3_u8 {
        world.send_ok("T", "a", &[b'0' + n]);
    }
    world.request(Request::UpdateOffset { group: "was-here", queue: QUEUE, offset: 2, last_read: None });
    world.delete_topic_ok("T");
    assert_eq!(world.send_ok("T", "a", b"new").queue_offset, 3);
    assert_eq!((world.query_initial_offset("was-here"), world.query_initial_offset("is-new")), (Some(3), Some(3)));
    world.send_ok("T", "a", b"newer");
    assert_eq!(world.query_initial_offset("is-newer"), Some(3));
    assert_eq!(world.pop_bodies("pops", "T"), ["new", "newer"]);

    // After a restart, new groups still start at the recreated topic's first message (offset 3). This must hold even if
    // the log no longer has any message from before the topic was deleted.
    for first in [0, 2 << 20] {
        let mut next = world.restart_with_log(5, first);
        assert_eq!(next.query_initial_offset("is-newest"), Some(3), "log starts at {first}");
        let mut last = next.restart_with_log(5, first);
        assert_eq!(last.query_initial_offset("is-newest"), Some(3), "log starts at {first}, second restart");
    }
}

#[test]
fn offsets_reused_after_power_failure_are_not_treated_as_deleted() {
    // This test covers guarantee DEL-1.
    let mut world = World::plain();
    for _ in 0..5 {
        world.send_ok("T", "a", b"old");
    }
    world.delete_topic_ok("T");
    let truncated = world.restart_with_log(3, 0);
    let key = truncated.broker.log.queues().topic_key("T").expect("topic exists");
    assert_eq!(truncated.broker.log.queues().bounds(key, 0), OffsetRange { min: 3, max: 3 });
    let again = truncated.restart_with_log(5, 0);
    assert_eq!(again.broker.log.queues().bounds(key, 0), OffsetRange { min: 3, max: 5 }, "two messages are new");
}

#[test]
fn retries_of_deleted_topic_are_not_redelivered() {
    let mut world = World::plain();
    // The pop retry topic of group `a` for topic `T` cannot have Apache's name, which belongs to group `a_T`.
    let groups = ["G", "a"];
    let own = Request::Group(Group::Config { group: "a_T" });
    assert!(matches!(world.request(own), Some(Reply::Body(_))));
    for topic in ["T", "U"] {
        world.send_ok(topic, "a", format!("old {topic}").as_bytes());
        for group in groups {
            assert_eq!(world.pop_bodies(group, topic), [format!("old {topic}")]);
        }
    }
    let config = topics::plain_config("%RETRY%G+T", 1, 6);
    world.broker.set_topic(world.now, config);
    world.advance(10_000);
    world.advance(1000);
    let key = world.broker.log.queues().topic_key("%RETRY%G_T").expect("retry topic exists");
    assert_eq!(world.broker.log.queues().bounds(key, 0).max, 1, "one retry is pending");
    world.delete_topic_ok("T");
    let exists = |world: &World, name| world.broker.tables.topics.get(name).is_some();
    assert_eq!(["%RETRY%G_T", "%RETRY%G+T"].map(|name| exists(&world, name)), [false; 2]);
    assert_eq!(["%RETRY%G_U", "%RETRY%%1%a_T"].map(|name| exists(&world, name)), [true, false]);
    world.send_ok("T", "a", b"new");
    for group in groups {
        assert_eq!(world.pop_bodies(group, "T"), ["new"], "{group}");
        assert_eq!(world.pop_bodies(group, "U"), ["old U"], "retries of other topics are still delivered");
    }
}

#[test]
fn deleting_group_with_offsets_drops_its_pop_retries() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"old");
    assert_eq!(world.pop_bodies("G", "T"), ["old"]);
    world.advance(10_000);
    world.advance(1000);
    let delete = Request::Group(Group::Delete { group: "G", clean_offset: true });
    assert_eq!(world.request(delete), Some(Reply::Done));
    assert!(world.broker.tables.topics.get("%RETRY%G_T").is_none());
    assert_eq!(world.pop_bodies("G", "T"), ["old"], "delivered once, from the original topic");
}

#[test]
fn push_group_that_runs_across_a_restore_moves_back_unless_it_chose_its_position() {
    // This test covers guarantee ORD-1.
    let commit = |offset| Request::UpdateOffset { group: "G", queue: QUEUE, offset, last_read: None };
    let query = Request::QueryOffset { group: "G", queue: QUEUE, zero_if_none: false };
    // The archive has two messages, and four more follow the restore.
    for (kind, before, (offset, commit_offset), expected) in [
        ("CONSUME_PASSIVELY", None, (4, 4), (2, None)),
        ("CONSUME_PASSIVELY", None, (9, 9), (2, None)),
        ("CONSUME_PASSIVELY", None, (4, 1), (1, Some(1))),
        ("CONSUME_PASSIVELY", None, (2, 2), (6, Some(2))),
        ("CONSUME_PASSIVELY", Some(query), (6, 6), (6, Some(6))),
        ("CONSUME_PASSIVELY", Some(commit(4)), (4, 4), (6, Some(4))),
        ("CONSUME_ACTIVELY", None, (4, 4), (6, Some(4))),
    ] {
        let mut world = World::plain().restart_with_log(2, 0);
        for _ in 0..4 {
            world.send_ok("T", "", b"new");
        }
        before.and_then(|request| world.request(request));
        let call = Call { oneway: true, ..world.call() };
        let _ = world.broker.handle_request(world.now, call, commit(commit_offset));
        let consumers = vec![ConsumerData { group: "G".into(), consume_type: kind.into(), ..ConsumerData::default() }];
        world.request(Request::Heartbeat(Heartbeat { client_id: "c".into(), consumers, ..Heartbeat::default() }));
        let sys_flag = pull_flag::SUBSCRIPTION | pull_flag::COMMIT;
        let next = world.expect_pull(Request::Pull(PullMessage { sys_flag, commit_offset, ..pull("T", offset) })).next;
        assert_eq!((next, world.broker.tables.offsets.get("G", "T", 0)), expected, "{kind} at {offset}");
        assert_eq!(world.expect_pull(Request::Pull(pull("T", next.max(2)))).next, 6);
        assert_eq!(world.expect_pull(Request::Pull(pull("T", 6))).code, Code::PULL_NOT_FOUND);
    }
}

#[test]
fn consumer_of_a_lost_message_gets_new_messages_with_earlier_store_times() {
    // This test covers guarantee ORD-1.
    let mut world = World::plain();
    world.send_ok("T", "", b"old");
    world.advance(10_000);
    world.send_ok("T", "", b"new");
    // The broker no longer knows the restart that lost the message, and its clock was set back since.
    world.broker.restart = None;
    let message = Some((5, Unix(world.now.wall.0 + 30_000)));
    let last_read = Some(skylark_core::wire::request::LastRead { age_ms: 5_000, message });
    assert_eq!(world.expect_pull(Request::Pull(PullMessage { last_read, ..pull("T", 6) })).next, 1);
}

/// Returns a broker with a message in topic `T`, on which `count` groups have started. Also returns the number of bytes
/// that it has written to its tables.
fn start_groups(count: usize) -> (World, usize) {
    let mut world = World::plain();
    world.send_ok("T", "", b"old");
    world.hold = |request| matches!(request, StoreRequest::WriteTable { .. });
    let mut bytes = 0;
    for n in 0..count {
        assert_eq!(world.request(start_at_end(&format!("other{n}"))), None, "the response waits for a save");
        while !world.held.is_empty() {
            for request in &world.held {
                if let StoreRequest::WriteTable { bytes: content, .. } = request {
                    bytes += content.len();
                }
            }
            world.release();
        }
        assert_eq!(world.replies.pop_front().map(|(_, reply)| reply), Some(Reply::Done));
    }
    world.hold = |_| false;
    (world, bytes)
}

fn start_at_end(group: &str) -> Request<'_> {
    Request::StartGroup { group, last: QUEUE, at: None }
}

#[test]
fn confirmed_start_or_reset_survives_a_crash() {
    // This test covers guarantee DEL-4.
    let reset = Admin::ResetOffset { group: "G", topic: "T", queue_id: None, offset: None, timestamp: 0, force: true };
    let commit = Request::UpdateOffset { group: "G", queue: QUEUE, offset: 1, last_read: None };
    let saved = |world: &World| world.restart_with_log(1, 0).broker.tables.offsets.get("G", "T", 0);
    for others in [1, 600] {
        let (mut world, _) = start_groups(others);
        assert_eq!(world.request(start_at_end("G")), Some(Reply::Done));
        assert_eq!(saved(&world), Some(1), "a start beside {others} groups");
        assert_eq!(saved(&world.restart_with_log(1, 0)), Some(1), "a second crash beside {others} groups");
        assert!(matches!(world.request(Request::Admin(reset)), Some(Reply::Body(_))));
        assert_eq!(saved(&world), Some(0), "a reset beside {others} groups");

        let mut world = world.restart_with_log(1, 0);
        world.request(commit.clone());
        assert_eq!(saved(&world), Some(0), "a commit from before the reset is still ignored");
        world.request(Request::Pull(pull("T", 1)));
        assert_eq!(world.request(commit.clone()), Some(Reply::Done));
        assert_eq!(saved(&world), Some(1), "a tool's commit beside {others} groups");
    }
}

#[test]
fn first_pop_at_the_end_waits_until_its_start_is_saved() {
    let (mut world, _) = start_groups(1);
    world.hold = |request| matches!(request, StoreRequest::WriteTable { table: Table::ConsumerOffsets, .. });
    let mut request = pop::POP.request();
    if let Request::Pop(Pop::Receive { init_mode, exact_end, .. }) = &mut request {
        *init_mode = Some(1);
        *exact_end = Some(true);
    }
    assert_eq!(world.request(request), None);
    world.hold = |_| false;
    world.release();
    assert_eq!(world.restart_with_log(1, 0).broker.tables.offsets.get("G", "T", 0), Some(1));
}

#[test]
fn new_group_does_not_rewrite_a_large_table() {
    let before = start_groups(1000).1;
    let after = start_groups(1500).1;
    let table = start_groups(500).0.broker.encode_table(Table::ConsumerOffsets).0.len();
    assert!((after - before) / 500 < table / 4, "{} bytes for each group, and {table} for 500", (after - before) / 500);
}

#[test]
fn consumer_returns_to_the_saved_position_after_an_import_or_a_promotion() {
    // This test covers guarantee DEL-1.
    let import = skylark_core::wire::body::losses::LossTable::AFTER_IMPORT;
    for (losses, has_popped, expected) in [(import, false, 0), (br#"{"slave":true}"#, true, 0), (b"{}", true, 5)] {
        for restarts in 0..2 {
            let mut world = World::plain();
            world.send_ok("T", "", b"job");
            if has_popped {
                world.request(Request::UpdateTopic { config: topics::plain_config("%RETRY%G_T", 1, 6) });
                world.request(Request::UpdateOffset { group: "G", queue: QUEUE, offset: 0, last_read: None });
            }
            world.broker.store_mut().execute(StoreRequest::WriteTable { table: Table::Losses, bytes: losses.into() });
            let mut world = world.restart_with_log(5, 0);
            for _ in 0..restarts {
                world.advance(1000);
                world = world.restart_with_log(5, 0);
            }
            let last_read = Some(skylark_core::wire::request::LastRead { age_ms: 60_000, message: None });
            let sys_flag = pull_flag::SUBSCRIPTION | pull_flag::COMMIT;
            let request = PullMessage { sys_flag, commit_offset: 5, last_read, ..pull("T", 5) };
            assert_eq!(world.expect_pull(Request::Pull(request)).next, expected, "{losses:?}, {restarts} restarts");
        }
    }
}

/// Returns a pull and a commit by a consumer that has processed five messages before the restart.
fn resuming_pull(message: Option<(i64, Unix)>) -> Request<'static> {
    let last_read = Some(skylark_core::wire::request::LastRead { age_ms: 60_000, message });
    let sys_flag = pull_flag::SUBSCRIPTION | pull_flag::COMMIT;
    Request::Pull(PullMessage { sys_flag, commit_offset: 5, last_read, ..pull("T", 5) })
}

/// Returns a broker that has restarted with `messages` messages, of which group G had finished one.
fn restarted_with(messages: u64) -> World {
    let mut world = World::plain();
    world.send_ok("T", "", b"job");
    world.request(Request::UpdateOffset { group: "G", queue: QUEUE, offset: 1, last_read: None });
    world.restart_with_log(messages as _, 0)
}

#[test]
fn consumer_whose_last_message_is_missing_returns_to_the_saved_position() {
    // This test covers guarantee DEL-1.
    let mut world = restarted_with(4);
    assert_eq!(world.expect_pull(resuming_pull(Some((4, Unix(i64::MAX))))).next, 1);
}

#[test]
fn consumer_that_resumed_before_the_store_check_returns_to_the_saved_position() {
    // This test covers guarantee DEL-1.
    let mut world = restarted_with(5);
    let head = skylark_core::wire::body::catalog::Head { id: "id".into(), ..Default::default() };
    world.broker.tables.catalog.merge_head(&head);
    assert_eq!(world.expect_pull(resuming_pull(None)).next, 5);
    assert_eq!(world.broker.tables.offsets.get("G", "T", 0), Some(5));
    world.broker.on_restore_detected(world.broker.log.end());
    assert_eq!(world.expect_pull(Request::Pull(pull("T", 5))).next, 1);
}
