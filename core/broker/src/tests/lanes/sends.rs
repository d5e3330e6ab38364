//! Tests of conditional sends: the condition, fencing, the kinds of messages, copies, and watermarks.

use super::*;
use crate::tests::light::{ANN, wait};
use skylark_core::record::properties::{LANE_ENTRY, LITE_TOPIC, MULTI_DISPATCH};
use skylark_core::wire::names::LANE_TOPIC;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::Admin;

fn send_batch(world: &mut World, end: u64, messages: &[&[(&str, &str)]]) -> Option<Reply<ChunkSlice>> {
    let mut body = Vec::new();
    for pairs in messages {
        let properties = &properties::encode(pairs.iter().copied());
        batch::write(&batch::BatchEntry { flag: 0, body: b"batched", properties }, &mut body);
    }
    world.request(Request::Send(SendMessage { batch: true, ..message("T", &conditional("a", end, &[]), &body) }))
}

#[test]
fn messages_batches_and_markers_become_consecutive_entries() {
    let mut world = World::plain();
    assert_eq!(world.open_lane("a"), LaneState::default());
    world.append_entry("a", 0, "p0");
    world.send_ok("T", "plain", b"x");
    assert!(matches!(
        send_batch(&mut world, 1, &[&[(BRIDGE_AT, "p1")], &[], &[(BRIDGE_AT, "p3")]]),
        Some(Reply::Sent(_))
    ));
    assert_eq!(world.request(mark("a", 4, "p4")), Some(Reply::Done));
    world.append_entry("a", 5, "p5");
    assert_eq!(world.lane("a"), "0:p0 1:p1 2: 3:p3 4:p4* 5:p5");
    assert_eq!((world.read_entries("a", 5).len(), world.read_entries("a", 6).len()), (1, 0));
    let LaneState { start: 0, end: 6, exists: true, last: Some(last), displaced: None } = world.open_lane("a") else {
        panic!("unexpected state")
    };
    assert_eq!((&*last.key, last.queue_id, last.queue_offset), ("p5", Some(0), 5));
    let is_stripped = |text: &String| properties::get(text, LANE).or(properties::get(text, LANE_END)).is_none();
    assert!(world.message_properties("T").iter().all(is_stripped));
    assert_eq!(world.lane("other"), "");
}

#[test]
fn a_send_at_the_wrong_end_stores_nothing_and_closes_the_lane() {
    let mut world = World::plain();
    assert_eq!(refusal_of(world.send_entry(FIRST, "a", 0, "unopened")).code, Code::LANE_CONFLICT);
    world.open_lane("a");
    world.append_entry("a", 0, "p0");
    let end = world.broker.log.end();
    for wrong in [0, 2] {
        world.open_lane("a");
        assert_eq!(refusal_of(world.send_entry(FIRST, "a", wrong, "x")).code, Code::LANE_CONFLICT);
        assert_eq!(refusal_of(world.send_entry(FIRST, "a", 1, "x")).code, Code::LANE_CONFLICT);
        world.open_lane("a");
        assert_eq!(world.expect_refusal(mark("a", wrong, "x")).code, Code::LANE_CONFLICT);
        assert_eq!(refusal_of(send_batch(&mut world, 1, &[&[]])).code, Code::LANE_CONFLICT);
    }
    assert_eq!(world.broker.log.end(), end);
}

#[test]
fn every_refusal_closes_the_lane() {
    let mut world = World::plain();
    let plain = conditional("a", 0, &[]);
    let half = conditional("a", 0, &[("TRAN_MSG", "true"), ("PGROUP", "P")]);
    let without_end = properties::encode([(LANE, "a")]);
    let too_long = "x".repeat(513);
    for (request, code) in [
        (Request::Send(message("T", &plain, b"")), Code::MESSAGE_ILLEGAL),
        (Request::Send(message("T", &half, b"x")), Code::MESSAGE_ILLEGAL),
        (Request::Send(message("T", &without_end, b"x")), Code::MESSAGE_ILLEGAL),
        (Request::Send(message(LANE_TOPIC, &plain, b"x")), Code::NO_PERMISSION),
        (mark("a", 0, ""), Code::INVALID_PARAMETER),
        (mark("a", 0, &too_long), Code::INVALID_PARAMETER),
        (mark("a", 0, "p\u{2}TAGS\u{1}x"), Code::INVALID_PARAMETER),
    ] {
        world.open_lane("a");
        assert_eq!(world.expect_refusal(request).code, code);
        assert_eq!(refusal_of(world.send_entry(FIRST, "a", 0, "x")).code, Code::LANE_CONFLICT);
    }
    assert_eq!(world.broker.log.end().0, 0);
}

#[test]
fn invalid_requests_are_refused() {
    let mut world = World::plain();
    world.open_lane("a");
    let long = "x".repeat(129);
    let read = |max| Request::Lane(Lane::Read { topic: "T", lane: "a", from: 0, max });
    let names = [open("", "w", true), open("a b", "w", true), open(&long, "w", true), open("a", &long[..65], true)];
    for request in names.into_iter().chain([open("a", "w", false), read(0), read(257)]) {
        assert_eq!(world.expect_refusal(request).code, Code::INVALID_PARAMETER);
    }
}

#[test]
fn opening_fences_the_previous_connection_and_reports_another_writer() {
    let mut world = World::plain();
    world.open_lane("a");
    assert_eq!(state_of(world.request_on(SECOND, open("a", "w", true))).displaced, None, "a reconnect");
    let late = refusal_of(world.send_entry(FIRST, "a", 0, "late"));
    assert_eq!((late.code, late.reason), (Code::LANE_CONFLICT, None));
    assert!(matches!(world.send_entry(SECOND, "a", 0, "p0"), Some(Reply::Sent(_))), "the late send closed nothing");

    assert_eq!(state_of(world.request_on(FIRST, open("a", "clone", true))).displaced.as_deref(), Some("w"));
    assert_eq!(refusal_of(world.send_entry(SECOND, "a", 1, "x")).reason, Some(Reason::LaneTaken));
    world.broker.handle_closed(world.now, FIRST);
    assert_eq!(state_of(world.request_on(SECOND, open("a", "restarted", true))).displaced, None);
}

#[test]
fn a_delayed_message_is_an_entry_once_when_it_is_accepted() {
    let mut world = World::new(BrokerConfig { recall: true, ..BrokerConfig::default() });
    world.open_lane("a");
    let mut responses = Vec::new();
    for (end, delay) in [(0, ("DELAY", "1")), (1, ("TIMER_DELAY_SEC", "2"))] {
        let text = conditional("a", end, &[delay, (UNIQ_KEY, "K"), (LITE_TOPIC, "ann")]);
        let reply = world.request(Request::Send(SendMessage { queue_id: 3, ..message("T", &text, b"later") }));
        let Some(Reply::Sent(SendResponse { positions: Positions::One(at), host, recall_handle, .. })) = reply else {
            panic!("expected a send response, got {reply:?}")
        };
        responses.push((Some(3), skylark_core::record::offset_id(&host, at), String::from(recall_handle)));
    }
    assert_ne!(responses[1].2, "");
    for _ in 0..5 {
        let entries = world.read_entries("a", 0).into_iter();
        assert_eq!(
            entries.map(|entry| (entry.queue_id, entry.msg_id, entry.recall_handle)).collect::<Vec<_>>(),
            responses
        );
        world.advance(1000);
    }
    assert_eq!(world.read(ANN, 0), "0:later 1:later");
    assert!(world.message_properties(ANN).iter().all(|text| !text.contains("__LANE")));
    world.append_entry("a", 2, "p2");
}

#[test]
fn a_message_in_a_lane_keeps_its_light_queues_and_wakes_their_readers() {
    let mut world = World::with_topic(BrokerConfig { lmq: true, multi_dispatch: true, ..BrokerConfig::default() }, &[]);
    world.send_lite("ann", "plain");
    world.open_lane("a");
    assert_eq!(world.request(Request::Pull(wait("%LMQ%x", 0))), None);
    let both = [(LITE_TOPIC, "ann"), (MULTI_DISPATCH, "%LMQ%x")];
    let reply = world.request(Request::Send(message("T", &conditional("a", 0, &both), b"single")));
    assert!(matches!(reply, Some(Reply::Sent(_))) && matches!(world.replies.pop_front(), Some((_, Reply::Pulled(_)))));
    send_batch(&mut world, 1, &[&[(LITE_TOPIC, "ann")], &[], &both]);
    assert_eq!(world.read(ANN, 0), "0:plain 1:single 2:batched 3:batched");
    assert_eq!((world.read("%LMQ%x", 0), world.lane("a")), ("0:single 1:batched".into(), "0: 1: 2: 3:".into()));
    assert_eq!(properties::get(&world.message_properties(ANN)[2], MULTI_DISPATCH), Some(ANN));
}

#[test]
fn no_copy_of_an_entry_enters_the_lane() {
    let mut world = World::plain();
    world.open_lane("a");
    world.append_entry("a", 0, "p0");
    let consumed = world.message_properties("T").remove(0);
    let queue = properties::get(&consumed, LANE_ENTRY).and_then(|value| value.strip_suffix(",0")).expect("an entry");
    // The index is that of the next entry, which the lane would accept.
    let next = consumed.replace(",0\u{2}", ",1\u{2}");
    for extra in ["", "DELAY\u{1}1\u{2}", "__LITE_TOPIC\u{1}ann\u{2}"] {
        assert!(matches!(
            world.request(Request::Send(message("T", &(next.clone() + extra), b"x"))),
            Some(Reply::Sent(_))
        ));
    }
    let mut body = Vec::new();
    batch::write(&batch::BatchEntry { flag: 0, body: b"x", properties: &next }, &mut body);
    world.request(Request::Send(SendMessage { batch: true, ..message("T", "", &body) }));
    for delay_level in [1, -1] {
        let group = "G";
        let origin_id = "";
        let origin_topic = "T";
        world.request(Request::Pull(pull("T", 0)));
        let send_back = Request::SendBack {
            position: 0,
            group,
            delay_level,
            origin_id,
            origin_topic,
            max_reconsume_times: None,
            failure: None,
        };
        assert_eq!(world.request(send_back), Some(Reply::Done));
    }
    world.advance(2000);
    let stored = ["T", "%RETRY%G", "%DLQ%G"].map(|topic| world.message_properties(topic)).concat();
    assert_eq!((stored.len(), stored.iter().filter(|text| text.contains(LANE_ENTRY)).count()), (7, 1));
    assert_eq!(world.expect_refusal(Request::Pull(light::read(queue, 0))).code, Code::TOPIC_NOT_EXIST);
    world.append_entry("a", 1, "p1");
    assert_eq!(world.lane("a"), "0:p0 1:p1");
}

#[test]
fn a_lane_outlives_its_topic() {
    let mut world = World::with_topic(BrokerConfig::default(), &[]);
    world.open_lane("a");
    world.append_entry("a", 0, "p0");
    assert_eq!(world.request(Request::Admin(Admin::DeleteTopic { topic: "T" })), Some(Reply::Done));
    world.advance(70_000);
    assert_eq!(world.open_lane("a").last.as_ref().map(describe_entry).as_deref(), Some("0:p0"));
    world.append_entry("a", 1, "p1");
}

#[test]
fn a_read_of_large_records_returns_few_entries() {
    let mut world = World::with_recovered(
        BrokerConfig::default(),
        MemoryStore::new(1 << 30),
        RecoveredStore::empty(1 << 30, false),
    );
    world.open_lane("a");
    let body = vec![7; 4 << 20];
    let long = "x".repeat(513);
    for end in 0..2 {
        world.request(Request::Send(message("T", &conditional("a", end, &[(BRIDGE_AT, &long)]), &body)));
    }
    assert_eq!((world.lane("a"), world.read_entries("a", 1).len()), ("0:".into(), 1));
}

#[test]
fn open_waits_for_the_write_with_async_flush() {
    let mut world = World::async_flush();
    world.open_lane("a");
    world.hold = |request| matches!(request, StoreRequest::Write { .. } | StoreRequest::Flush);
    assert_eq!(world.send_entry(FIRST, "a", 0, "p0"), None);
    assert_eq!(world.request_on(SECOND, open("a", "w", true)), None);
    world.release();
    let state = state_of(world.replies.pop_back().map(|(_, reply)| reply));
    assert_eq!((state.end, state.last.expect("an entry").position), (1, "p0".into()));
}

#[test]
fn open_waits_for_the_flush_with_sync_flush_and_can_time_out() {
    let mut world = World::sync_flush();
    world.open_lane("a");
    assert_eq!(world.send_entry(FIRST, "a", 0, "p0"), None);
    assert_eq!(world.request_on(SECOND, open("a", "w", true)), None);
    assert_eq!(world.lane("a"), "", "an unflushed entry is not readable");
    world.advance(world.broker.config.sync_flush_timeout);
    let codes: Vec<_> = world.replies.drain(..).map(|(_, reply)| reply.code()).collect();
    assert_eq!(codes, [Code::FLUSH_DISK_TIMEOUT; 2]);
    assert_eq!(refusal_of(world.send_entry(SECOND, "a", 1, "p1")).code, Code::LANE_CONFLICT);

    assert_eq!(world.request_on(SECOND, open("a", "w", true)), None);
    world.release();
    assert_eq!(state_of(world.replies.pop_back().map(|(_, reply)| reply)).end, 1);
}
