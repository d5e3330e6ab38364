//! Tests for message queries by key and by tag, and for index building.

use super::deferred::{RestartableBroker, Shutdown};
use super::*;
use skylark_core::ids::LogPos;
use skylark_core::record::Record;
use skylark_core::wire::request::QueryMessage;
use skylark_store::index::IndexResult;

const ANY_TIME: (i64, i64) = (0, i64::MAX);

fn query<'a>(topic: &'a str, key: &'a str, (start, end): (i64, i64)) -> QueryMessage<'a> {
    QueryMessage { topic, key, max: 64, start: Unix(start), end: Unix(end), unique: false, by_tag: false }
}

impl World {
    fn store_keyed(&mut self, topic: &str, unique: &str, keys: &str, body: &[u8]) -> LogPos {
        let text = properties::encode([("UNIQ_KEY", unique), ("KEYS", keys)]);
        match self.request(Request::Send(message(topic, &text, body))) {
            Some(Reply::Sent(SendResponse { positions: Positions::One(at), .. })) => at,
            other => panic!("not stored: {other:?}"),
        }
    }

    /// Returns the bodies of the messages that a query finds, or an empty list for `QUERY_NOT_FOUND`.
    fn query_bodies(&mut self, query: QueryMessage<'_>) -> Vec<Vec<u8>> {
        match self.request(Request::QueryMessage(query)) {
            Some(Reply::Queried { slices, .. }) => {
                slices.iter().map(|slice| Record::parse(slice).expect("a record").0.body.to_vec()).collect()
            }
            Some(Reply::Refused(refusal)) if refusal.code == Code::QUERY_NOT_FOUND => vec![],
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn query_finds_messages_by_any_key_oldest_first() {
    let mut world = World::plain();
    let start = world.now.wall.0;
    for n in 0..10_u8 {
        world.store_keyed("T", &format!("U{n}"), &format!("all k{n}"), &[n]);
        world.store_keyed("Other", "U1", "all k1", b"other");
        world.advance(10);
    }
    assert_eq!(world.query_bodies(query("T", "k3", ANY_TIME)), [[3]]);
    assert_eq!(world.query_bodies(query("T", "U4", ANY_TIME)), [[4]], "the unique key is also indexed as a key");
    assert_eq!(world.query_bodies(QueryMessage { unique: true, ..query("T", "U4", ANY_TIME) }), [[4]]);
    assert!(world.query_bodies(QueryMessage { unique: true, ..query("T", "k4", ANY_TIME) }).is_empty());
    let all: Vec<Vec<u8>> = (0..10).map(|n| vec![n]).collect();
    assert_eq!(world.query_bodies(query("T", "all", ANY_TIME)), all);
    assert_eq!(world.query_bodies(query("T", "all", (start + 30, start + 50))), all[3..=5]);
    assert_eq!(
        world.query_bodies(QueryMessage { max: 2, ..query("T", "all", ANY_TIME) }),
        all[8..],
        "the newest matches are returned"
    );
    assert_eq!(world.query_bodies(QueryMessage { max: -1, ..query("T", "all", ANY_TIME) }), all[9..]);
    for (topic, key) in [("T", "al"), ("T", "all k1"), ("t", "all"), ("Nowhere", "all")] {
        assert!(world.query_bodies(query(topic, key, ANY_TIME)).is_empty(), "{topic} {key}");
    }
    for (topic, key) in [("T", ""), ("", "all")] {
        let refusal = world.expect_refusal(Request::QueryMessage(query(topic, key, ANY_TIME)));
        assert_eq!(refusal.code, Code::INVALID_PARAMETER);
    }
}

fn tag_query(tag: &str, times: (i64, i64)) -> QueryMessage<'_> {
    QueryMessage { by_tag: true, ..query("T", tag, times) }
}

#[test]
fn tag_query_finds_the_newest_messages_of_all_queues() {
    let mut world = World::plain();
    let start = world.now.wall.0;
    world.request(Request::UpdateTopic { config: topics::plain_config("T", 3, 6) });
    // The tags "Aa" and "BB" have the same hash.
    for n in 0..200_u8 {
        for (topic, tag) in [("T", "Aa"), ("T", "BB"), ("T", "other"), ("Other", "Aa")] {
            let text = properties::encode([("TAGS", tag), ("KEYS", "k")]);
            let body = [n, tag.as_bytes()[0]];
            world.request(Request::Send(SendMessage { queue_id: i32::from(n % 3), ..message(topic, &text, &body) }));
        }
        world.advance(1);
    }
    let expected = |range: core::ops::Range<u8>| range.map(|n| vec![n, b'A']).collect::<Vec<_>>();
    assert_eq!(world.query_bodies(tag_query("Aa", ANY_TIME)), expected(136..200));
    assert_eq!(world.query_bodies(QueryMessage { max: 2, ..tag_query("Aa", ANY_TIME) }), expected(198..200));
    assert_eq!(world.query_bodies(tag_query("Aa", (start + 3, start + 7))), expected(3..8));
    for missing in [tag_query("k", ANY_TIME), tag_query("Aa", (start + 7, start + 3)), query("T", "Aa", ANY_TIME)] {
        assert!(world.query_bodies(missing).is_empty(), "{missing:?}");
    }
    assert!(world.query_bodies(QueryMessage { topic: "Nowhere", ..tag_query("Aa", ANY_TIME) }).is_empty());
}

#[test]
fn tag_query_reads_a_limited_number_of_entries_from_storage() {
    let mut node = RestartableBroker::new();
    node.send("old", &[("TAGS", "old")]);
    let first_time = node.records("T")[0].1;
    node.run(1000);
    for n in 0..5000 {
        node.send("new", &[("TAGS", if n == 1000 { "rare" } else { "common" })]);
    }
    node.restart(Shutdown::Clean);
    let mut count = |tag, times| match node.request(Request::QueryMessage(tag_query(tag, times))) {
        Some(Reply::Queried { slices, .. }) => Ok(slices.len()),
        Some(Reply::Refused(refusal)) => Err(refusal.remark),
        other => panic!("{other:?}"),
    };
    assert_eq!(count("rare", ANY_TIME), Ok(1));
    assert!(count("old", ANY_TIME).is_err_and(|remark| remark.contains("narrow it")));
    assert_eq!(count("old", (0, first_time)), Ok(1));
}

#[test]
fn query_response_is_limited_in_count_and_size() {
    let mut world = World::plain();
    for _ in 0..100 {
        world.store_keyed("T", "U", "k", b"x");
    }
    assert_eq!(world.query_bodies(QueryMessage { max: i32::MAX, ..query("T", "k", ANY_TIME) }).len(), 64);
    assert_eq!(world.query_bodies(QueryMessage { unique: true, ..query("T", "U", ANY_TIME) }).len(), 32);
    let mut world = World::new(BrokerConfig::default());
    for _ in 0..40 {
        world.store_keyed("T", "U", "k", &vec![7; 500_000]);
    }
    assert_eq!(world.query_bodies(query("T", "k", ANY_TIME)).len(), 16);
}

#[test]
fn index_results_are_verified_against_log() {
    // STO-4: the broker must check each position from the key index against the log. The test fakes an index result
    // with other messages' positions, invalid positions, duplicates and positions past the end of the log. The keys
    // "Aa" and "BB" have the same hash.
    let mut world = World::plain();
    let wanted = world.store_keyed("T", "U", "Aa", b"right");
    let other = world.store_keyed("T", "V", "BB", b"wrong");
    world.hold = |request| matches!(request, StoreRequest::Load { .. });
    let call = world.call();
    _ = world.broker.handle_request(world.now, call, Request::QueryMessage(query("T", "Aa", ANY_TIME)));
    world.drain();
    let Some(StoreRequest::Load { id, miss: CacheMiss::Index { catch_up_to, .. } }) = world.held.pop() else {
        panic!("expected an index load")
    };
    let mut positions = vec![LogPos(1), wanted, LogPos(wanted.0 + 1), other, LogPos(1 << 40), LogPos(u64::MAX)];
    positions.extend((0..1000).map(|_| other));
    positions.push(wanted);
    let bytes = IndexResult { indexed_end: catch_up_to, positions, ..IndexResult::default() }.encode();
    world.broker.handle_store_completion(world.now, StoreCompletion::Loaded { id, result: Ok(bytes) });
    world.drain();
    let Some(Reply::Queried { slices, .. }) = world.take_reply(call) else { panic!("expected a query result") };
    assert_eq!(slices.len(), 1);
    assert_eq!(Record::parse(&slices[0]).expect("a record").0.body, b"right");
}

#[test]
fn miss_in_incomplete_index_returns_busy() {
    let mut world = World::plain();
    world.store_keyed("T", "U", "k", b"x");
    world.hold = |request| matches!(request, StoreRequest::Load { .. });
    let call = world.call();
    _ = world.broker.handle_request(world.now, call, Request::QueryMessage(query("T", "k", ANY_TIME)));
    world.drain();
    let Some(StoreRequest::Load { id, .. }) = world.held.pop() else { panic!("expected an index load") };
    world.broker.handle_store_completion(
        world.now,
        StoreCompletion::Loaded { id, result: Ok(IndexResult::default().encode()) },
    );
    world.drain();
    assert!(matches!(world.take_reply(call), Some(Reply::Refused(refusal)) if refusal.code == Code::SYSTEM_BUSY));
}

#[test]
fn indexing_runs_one_step_at_a_time_and_delays_shutdown() {
    let mut world = World::plain();
    world.hold = |request| matches!(request, StoreRequest::Index { .. });
    let complete_step = |world: &mut World, reached: Option<u64>| {
        let Some(StoreRequest::Index { end, .. }) = world.held.pop() else { panic!("expected an index step") };
        world.broker.handle_store_completion(
            world.now,
            StoreCompletion::Stored {
                kind: StoreRequestKind::Index,
                result: Ok(reached.map(|reached| reached.to_be_bytes().into())),
            },
        );
        world.drain();
        end
    };
    // For the first message after startup, the broker asks the store to update the key index immediately. For later
    // messages, it waits for a timer.
    world.store_keyed("T", "U", "k", b"x");
    complete_step(&mut world, None);
    let first = world.broker.log.visible();
    world.store_keyed("T", "U", "k", b"x");
    assert!(world.held.is_empty());
    world.advance(1000);
    world.store_keyed("T", "U", "k", b"x");
    world.advance(5000);
    assert_eq!(world.held.len(), 1, "only one step is in flight");
    // If the store indexes less of the log than the broker requested, the broker immediately sends another index
    // request.
    assert!(complete_step(&mut world, Some(first.0 + 1)) > first);
    complete_step(&mut world, None);
    world.advance(5000);
    assert!(world.held.is_empty(), "the index has caught up");
    world.store_keyed("T", "U", "k", b"x");
    world.broker.handle_stop(world.now);
    world.drain();
    assert!(!world.broker.is_stopped(), "shutdown waits for the index");
    assert_eq!(complete_step(&mut world, None), world.broker.log.visible());
    assert!(world.broker.is_stopped());
}

#[test]
fn indexing_on_full_disk_retries_and_does_not_block_shutdown() {
    // This test covers guarantee STO-1.
    let mut world = World::plain();
    world.hold = |request| matches!(request, StoreRequest::Index { .. });
    world.store_keyed("T", "U", "k", b"x");
    for _ in 0..3 {
        let Some(StoreRequest::Index { .. }) = world.held.pop() else { panic!("expected an index step") };
        world.broker.handle_store_completion(
            world.now,
            StoreCompletion::Stored { kind: StoreRequestKind::Index, result: Err(StoreError::Full) },
        );
        world.drain();
        assert!(world.held.is_empty(), "the retry waits for a backoff");
        world.assert_not_spinning();
        world.advance(1000);
    }
    assert_eq!(world.query_bodies(query("T", "k", ANY_TIME)), [b"x"]);
    let Some(StoreRequest::Index { .. }) = world.held.pop() else { panic!("expected an index step") };
    world.broker.handle_stop(world.now);
    world.broker.handle_store_completion(
        world.now,
        StoreCompletion::Stored { kind: StoreRequestKind::Index, result: Err(StoreError::Full) },
    );
    world.drain();
    assert!(world.broker.is_stopped(), "the remaining work is left for the next startup");
}

#[test]
fn stalled_indexing_retries_and_does_not_block_shutdown() {
    let mut world = World::plain();
    world.hold = |request| matches!(request, StoreRequest::Index { .. });
    world.store_keyed("T", "U", "k", b"x");
    let complete_without_progress = |world: &mut World| {
        let Some(StoreRequest::Index { .. }) = world.held.pop() else { panic!("expected an index step") };
        world.broker.handle_store_completion(
            world.now,
            StoreCompletion::Stored { kind: StoreRequestKind::Index, result: Ok(Some(0_u64.to_be_bytes().into())) },
        );
        world.drain();
        assert!(world.held.is_empty(), "the retry waits for a backoff");
        world.assert_not_spinning();
    };
    complete_without_progress(&mut world);
    world.advance(1000);
    complete_without_progress(&mut world);
    world.broker.handle_stop(world.now);
    world.drain();
    assert!(world.broker.is_stopped());
}
