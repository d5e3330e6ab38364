//! Tests for admin requests: consumer offsets and resets, forwarded requests, topic deletion, statistics and settings.

use super::consumer_groups::consumer_heartbeat;
use super::*;
use skylark_core::ids::LogPos;
use skylark_core::wire::reply::GenericResponse;
use skylark_core::wire::request::{Admin, Body};

impl World {
    fn admin_reply(&mut self, request: Admin<'_>) -> Reply<ChunkSlice> {
        self.request(Request::Admin(request)).expect("an immediate response")
    }

    fn admin_text(&mut self, request: Admin<'_>) -> String {
        match self.admin_reply(request) {
            Reply::Body(body) | Reply::Generic(GenericResponse { body, .. }) => String::from_utf8(body).expect("text"),
            other => panic!("{other:?}"),
        }
    }

    fn admin_error_code(&mut self, request: Admin<'_>) -> Code {
        match self.admin_reply(request) {
            Reply::Refused(refusal) => refusal.code,
            other => panic!("{other:?}"),
        }
    }

    /// Submits an admin request and returns the frames that the broker sends to clients. Any response is queued in
    /// `replies`.
    fn admin_forwarded(&mut self, request: Admin<'_>) -> (Call, Vec<(ConnId, Vec<u8>)>) {
        self.frames.clear();
        (self.start(ConnId(1), Request::Admin(request)), core::mem::take(&mut self.frames))
    }

    fn join_consumer(&mut self, conn: u64, id: &str, language: &str) {
        let subscriptions = vec![Subscription { topic: "T".into(), expression: "*".into(), ..Default::default() }];
        let heartbeat =
            Heartbeat { language: language.into(), version: 479, ..consumer_heartbeat(id, "G", subscriptions) };
        self.start(ConnId(conn), Request::Heartbeat(heartbeat));
    }

    /// Responds with `body` to the request in `frame`, as the consumer on `conn`.
    fn respond_as_consumer(&mut self, conn: u64, frame: &[u8], body: &[u8]) {
        let call = with_frame(frame, |frame| Call::new(ConnId(conn), frame.request_id().0));
        testing::respond(&mut self.broker, self.now, &call, &Reply::Body(body.to_vec()));
        self.drain();
    }

    fn commit_offset(&mut self, offset: i64) {
        let queue = QueueRef { topic: "T", queue_id: 0 };
        self.request(Request::UpdateOffset { group: "G", queue, offset, last_read: None });
    }

    fn committed_offset(&self) -> Option<i64> {
        self.broker.tables.offsets.get("G", "T", 0)
    }

    /// Creates a broker with the same tables on top of a recovered store.
    fn reopen_broker(&self, recovered: RecoveredStore) -> Broker<MemoryStore> {
        Broker::new(BrokerConfig::default(), MemoryStore::new(1 << 30), recovered, self.saved_tables(), 7, self.now)
    }
}

fn reset(offset: Option<i64>, timestamp: i64) -> Admin<'static> {
    let queue_id = offset.map(|_| 0);
    Admin::ResetOffset { group: "G", topic: "T", queue_id, offset, timestamp, force: true }
}

#[test]
fn server_side_reset_is_returned_by_next_pull() {
    let mut world = World::plain();
    for n in 0..10_u8 {
        world.send_ok("T", "a", &[n]);
        world.advance(100);
    }
    assert_eq!(world.admin_error_code(reset(Some(3), -1)), Code::SUBSCRIPTION_GROUP_NOT_EXIST);
    world.expect_pull(Request::Pull(pull("T", 0)));
    world.commit_offset(9);
    assert!(world.admin_text(reset(Some(3), -1)).contains(r#"{"brokerName":"broker-a","queueId":0,"topic":"T"}:3"#));
    world.commit_offset(10);
    assert_eq!(world.committed_offset(), Some(3), "a stale commit is ignored");
    let stale_pull =
        PullMessage { sys_flag: pull_flag::SUBSCRIPTION | pull_flag::COMMIT, commit_offset: 10, ..pull("T", 10) };
    let moved = world.expect_pull(Request::Pull(stale_pull));
    assert_eq!((moved.code, moved.next, world.committed_offset()), (Code::PULL_OFFSET_MOVED, 3, Some(3)));
    world.commit_offset(4);
    assert_eq!(world.committed_offset(), Some(4), "commits apply again after the pull");

    let at = world.now.wall.0 - 450;
    assert!(world.admin_text(reset(None, at)).contains(":6,"), "the first message at or after that time");
    assert!(world.admin_text(reset(None, -1)).contains(":10,"), "the end of the queue");
    assert_eq!(world.admin_error_code(reset(Some(11), -1)), Code::SYSTEM_ERROR);
    let unknown_topic =
        Admin::ResetOffset { group: "G", topic: "No", queue_id: None, offset: None, timestamp: 0, force: true };
    assert_eq!(world.admin_error_code(unknown_topic), Code::TOPIC_NOT_EXIST);
}

#[test]
fn client_side_reset_is_sent_to_consumers() {
    let mut world = World::new(BrokerConfig { server_side_reset: false, ..BrokerConfig::default() });
    world.send_ok("T", "a", b"1");
    assert_eq!(world.admin_error_code(reset(None, -1)), Code::SYSTEM_ERROR, "the group has no offsets");
    for id in 0..world.broker.tables.topics.get("T").expect("topic exists").config.write_queues as u32 {
        world.broker.tables.offsets.commit("G", "T", id, 0);
    }
    assert_eq!(world.admin_error_code(reset(None, -1)), Code::CONSUMER_NOT_ONLINE);
    world.join_consumer(7, "j", "JAVA");
    world.join_consumer(8, "c", "CPP");
    let (call, sent_frames) = world.admin_forwarded(reset(None, -1));
    assert!(matches!(world.take_reply(call), Some(Reply::Body(_))));
    assert_eq!(sent_frames.iter().map(|(conn, _)| conn.0).collect::<Vec<_>>(), [7, 8]);
    let offsets = sent_frames.iter().map(|(_, frame)| {
        with_frame(frame, |frame| match Request::decode(&frame) {
            Ok(Request::Admin(Admin::ResetClient { offsets, .. })) => String::from_utf8_lossy(offsets.0).into_owned(),
            other => panic!("{other:?}"),
        })
    });
    let [java, cpp] = &offsets.collect::<Vec<_>>()[..] else { panic!("expected two requests") };
    assert!(java.starts_with(r#"{"offsetTable":{{"#) && cpp.starts_with(r#"{"offsetTable":[{"#), "{java} {cpp}");
    assert_eq!(world.committed_offset(), Some(0), "the consumers commit the new offset");
}

#[test]
fn forwarded_request_gets_exactly_one_response() {
    let mut world = World::plain();
    let info = Admin::RunningInfo { group: "G", client: "c1", stacks: true };
    assert_eq!(world.admin_error_code(info), Code::SYSTEM_ERROR);
    world.join_consumer(7, "c1", "JAVA");
    world.join_consumer(8, "c2", "GO");

    let (call, sent_frames) = world.admin_forwarded(info);
    assert_eq!(with_frame(&sent_frames[0].1, |frame| Request::decode(&frame).map(|value| value.code())), Ok(307));
    world.respond_as_consumer(8, &sent_frames[0].1, b"{}");
    assert_eq!(world.take_reply(call), None, "a response on another connection is ignored");
    world.respond_as_consumer(7, &sent_frames[0].1, b"{\"jstack\":\"\"}");
    assert_eq!(world.take_reply(call), Some(Reply::Body(b"{\"jstack\":\"\"}".to_vec())));

    let (call, _) = world.admin_forwarded(info);
    world.advance(9_999);
    assert_eq!(world.take_reply(call), None);
    world.advance(1);
    assert!(matches!(world.take_reply(call), Some(Reply::Refused(value)) if value.code == Code::CONSUME_MSG_TIMEOUT));

    let (call, _) = world.admin_forwarded(info);
    world.broker.handle_closed(world.now, ConnId(7));
    world.drain();
    assert!(matches!(world.take_reply(call), Some(Reply::Refused(value)) if value.code == Code::SYSTEM_ERROR));

    world.join_consumer(7, "c1", "JAVA");
    let (call, sent_frames) = world.admin_forwarded(Admin::MemberOffsets { group: "G", topic: "T", client: None });
    assert_eq!(sent_frames.len(), 2);
    world.respond_as_consumer(7, &sent_frames[0].1, br#"{"messageQueueTable":{{"topic":"T"}:5}}"#);
    assert_eq!(world.take_reply(call), None);
    world.advance(5_000);
    let table = br#"{"consumerTable":{"c1":{{"topic":"T"}:5}},"messageQueueTable":{}}"#;
    assert_eq!(world.take_reply(call), Some(Reply::Body(table.to_vec())), "the consumer that timed out is omitted");
}

#[test]
fn forwarded_requests_are_limited() {
    // This test covers guarantee SEC-10.
    let mut world = World::plain();
    world.join_consumer(7, "c1", "JAVA");
    let info = Admin::RunningInfo { group: "G", client: "c1", stacks: false };
    for _ in 0..1000 {
        assert_eq!(world.admin_forwarded(info).1.len(), 1);
    }
    assert_eq!(world.admin_error_code(info), Code::SYSTEM_BUSY);
}

#[test]
fn consume_directly_delivers_message_to_consumer() {
    let mut world = World::plain();
    let sent = world.send_ok("T", "a", b"now");
    let Positions::One(at) = sent.positions else { panic!("expected one record") };
    let id = skylark_core::wire::id::offset_id(&sent.host, at);
    world.join_consumer(7, "c1", "JAVA");
    let direct = |message| Admin::ConsumeDirectly {
        group: "G",
        client: Some("c1"),
        message: Some(message),
        broker: None,
        topic: Some("T"),
        topic_flags: None,
        group_flags: None,
        record: Body(b""),
    };
    assert_eq!(world.admin_error_code(direct("no id")), Code::SYSTEM_ERROR);
    let missing_id = skylark_core::wire::id::offset_id(&sent.host, LogPos(1 << 30));
    assert_eq!(world.admin_error_code(direct(&missing_id)), Code::SYSTEM_ERROR);
    let (call, sent_frames) = world.admin_forwarded(direct(&id));
    with_frame(&sent_frames[0].1, |frame| match Request::decode(&frame) {
        Ok(Request::Admin(Admin::ConsumeDirectly { record, broker, .. })) => {
            assert_eq!(skylark_core::record::Record::parse(record.0).expect("a record").0.body, b"now");
            assert_eq!(broker, Some("broker-a"));
        }
        other => panic!("{other:?}"),
    });
    world.respond_as_consumer(7, &sent_frames[0].1, br#"{"consumeResult":"CR_SUCCESS"}"#);
    assert!(matches!(world.take_reply(call), Some(Reply::Body(_))));
}

#[test]
fn deleted_topic_stays_deleted_and_offsets_are_not_reused() {
    // This test covers guarantee ORD-1.
    let mut world = World::plain();
    for n in 0..5_u8 {
        world.send_ok("T", "a", &[n]);
    }
    world.commit_offset(3);
    assert_eq!(world.admin_reply(Admin::DeleteTopic { topic: "T" }), Reply::Done);
    assert_eq!(world.admin_reply(Admin::DeleteTopic { topic: "T" }), Reply::Done, "deletion is idempotent");
    assert_eq!(world.admin_error_code(Admin::TopicConfig { topic: "T" }), Code::TOPIC_NOT_EXIST);
    assert_eq!(world.committed_offset(), None);
    for system in ["", "TBW102", "broker-a", "DefaultCluster", "SCHEDULE_TOPIC_XXXX"] {
        assert_eq!(world.admin_error_code(Admin::DeleteTopic { topic: system }), Code::INVALID_PARAMETER, "{system}");
    }
    let recreated = world.send_ok("T", "a", b"new");
    assert_eq!(recreated.queue_offset, 5);
    let pulled = world.expect_pull(Request::Pull(pull("T", 0)));
    assert_eq!((pulled.code, pulled.next), (Code::PULL_OFFSET_MOVED, 5));
    assert_eq!(bodies(&world.expect_pull(Request::Pull(pull("T", 5)))), [b"new"]);
    assert_eq!(world.admin_reply(Admin::DeleteTopic { topic: "T" }), Reply::Done);

    // The topic stays deleted even if recovery rebuilds its queue from the log.
    let rebuilt = |first: u64| {
        let mut recovered = RecoveredStore::empty(1 << 20, false);
        let key = recovered.queues.intern("T");
        for n in 0..6 {
            recovered.queues.push(
                key,
                0,
                n,
                skylark_store::consume_queue::CqUnit { at: LogPos(n * 200), size: 200, tags: 0 },
            );
        }
        recovered.first = LogPos(first);
        recovered.end = LogPos(1 << 16);
        recovered
    };
    let next = world.reopen_broker(rebuilt(0));
    let unsaved = World::plain().reopen_broker(rebuilt(0));
    assert_eq!(
        unsaved.topic_config("T").map(|topic| topic.read_queues),
        Some(4),
        "a topic that was never saved returns"
    );
    assert!(next.tables.topics.get("T").is_none());
    let key = next.log.queues().topic_key("T").expect("the topic's messages are still in the log");
    assert_eq!(next.log.queues().bounds(key, 0), skylark_store::consume_queue::OffsetRange { min: 6, max: 6 });
    assert_eq!(world.reopen_broker(rebuilt(1 << 15)).tables.deleted.len(), 0, "the entry is dropped after retention");
}

#[test]
fn new_topic_is_durable_without_a_save_of_a_large_table() {
    let mut world = World::plain();
    let create = |name: &str, queues| Request::UpdateTopic { config: topics::plain_config(name, queues, 6) };
    (0..600).for_each(|n| _ = world.submit(ConnId(1), create(&format!("T{n}"), 1)));
    world.drain();
    world.hold = |request| matches!(request, StoreRequest::WriteTable { table: Table::Topics, .. });
    for (name, queues) in [("A", 2), ("B", 3), ("T0", 4)] {
        assert_eq!(world.request(create(name, queues)), Some(Reply::Done));
    }
    let after_crash = |world: &World| {
        let broker = world.reopen_broker(RecoveredStore::empty(1 << 20, false));
        ["A", "B", "T0", "T599"].map(|name| broker.topic_config(name).map_or(0, |topic| topic.read_queues))
    };
    assert_eq!((after_crash(&world), world.saved_tables().recent_topics.topics.len()), ([2, 3, 4, 1], 3));
    world.hold = |_| false;
    world.release();
    assert_eq!(world.admin_reply(Admin::DeleteTopic { topic: "A" }), Reply::Done);
    assert_eq!((after_crash(&world), world.saved_tables().recent_topics.topics.len()), ([0, 3, 4, 1], 0));
}

#[test]
fn deletion_fails_if_it_cannot_be_persisted() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    world.hold = |store_request| matches!(store_request, StoreRequest::WriteTable { table: Table::DeletedTopics, .. });
    let call = world.call();
    let delete = Request::Admin(Admin::DeleteTopic { topic: "T" });
    assert_eq!(world.broker.handle_request(world.now, call, delete), Admission::Accepted);
    world.drain();
    assert_eq!(world.take_reply(call), None);
    let Some(StoreRequest::WriteTable { .. }) = world.held.pop() else { panic!("expected a table write") };
    world.broker.handle_store_completion(
        world.now,
        StoreCompletion::Stored {
            kind: StoreRequestKind::WriteTable(Table::DeletedTopics),
            result: Err(StoreError::Full),
        },
    );
    world.drain();
    assert!(matches!(world.take_reply(call), Some(Reply::Refused(value)) if value.code == Code::SYSTEM_ERROR));
}

#[test]
fn offsets_are_reported_by_queue_time_and_group() {
    let mut world = World::plain();
    for n in 0..4_u8 {
        world.send_ok("T", "a", &[n]);
        world.advance(1000);
    }
    world.expect_pull(Request::Pull(pull("T", 0)));
    world.commit_offset(2);
    world.join_consumer(7, "c1", "JAVA");
    let Some(Reply::Body(stats)) =
        world.request(Request::ConsumeStats { group: "G", topic: None, topics: Some("T;No") })
    else {
        panic!("no statistics")
    };
    let stats = skylark_core::wire::body::ConsumeStats::decode(&stats).expect("readable");
    let start = 1_700_000_000_000;
    let first = stats.queues[0].1;
    assert_eq!((first.broker, first.consumer, first.pull, first.last_timestamp), (4, 2, 4, start + 1000));
    let span = world.admin_text(Admin::TimeSpan { topic: "T", group: "G" });
    let first = format!(
        r#"{{"consumeTimeSpanSet":[{{"consumeTimeStamp":{},"delayTime":2000,"maxTimeStamp":{},"messageQueue""#,
        start + 1000,
        start + 3000
    );
    assert!(span.starts_with(&first), "{span}");
    assert_eq!(world.admin_text(Admin::TopicGroups { topic: "T" }), r#"{"groupList":["G"]}"#);
    assert!(world.admin_text(Admin::GroupTopics { group: "G" }).contains(r#""topicList":["T"]"#));
    assert!(world.admin_text(Admin::GroupSubscription { group: "G", topic: "T" }).contains(r#""subString":"*""#));
    let all = world.admin_text(Admin::AllConsumeStats { order: false });
    assert!(all.contains(r#""totalDiff":2,"totalInflightDiff":2"#), "{all}");
    assert!(world.admin_text(Admin::AllConsumeStats { order: true }).contains(r#""totalDiff":0"#));
    // Commit past the last message without pulling it, as happens when a filter skips that message.
    world.send_ok("T", "b", b"4");
    world.commit_offset(5);
    let all = world.admin_text(Admin::AllConsumeStats { order: false });
    assert!(all.contains(r#""totalDiff":0,"totalInflightDiff":0"#), "{all}");
    world.commit_offset(2);

    assert_eq!(world.admin_reply(Admin::CloneOffsets { from: "G", to: "H", topic: None, offline: false }), Reply::Done);
    assert_eq!(world.broker.tables.offsets.get("H", "T", 0), Some(2));
    assert!(world.broker.tables.groups.get("H").is_some(), "the target group is created");
    assert!(world.broker.tables.topics.get("%RETRY%H").is_some(), "admin tools find groups by their retry topic");
    world.commit_offset(3);
    let correct = |group, filter| Admin::CorrectionOffset { filter: Some(filter), group, topic: "T" };
    assert_eq!(world.admin_text(correct("G", "")), r#"{"correctionOffsets":{0:9223372036854775807}}"#, "G is past H");
    assert_eq!(world.admin_text(correct("H", "")), r#"{"correctionOffsets":{0:2}}"#);
    assert_eq!(world.admin_text(correct("X", "H,other")), r#"{"correctionOffsets":{0:3}}"#);
    assert!(world.admin_text(Admin::AllOffsets).contains("\"T@H\""));
}

#[test]
fn topic_group_lookup_does_not_scan_all_groups() {
    // Admin tools query every topic. If each query scanned all groups, this test would exceed its suite's timeout.
    let mut world = World::plain();
    let names: Vec<String> = (0..20_000).map(|n| format!("{n}")).collect();
    for name in &names {
        world.broker.tables.offsets.commit(name, name, 0, 1);
    }
    for name in &names {
        let Ok(Some(Reply::Body(body))) = world.broker.topic_groups(name) else { panic!("no response") };
        assert_eq!(body, format!(r#"{{"groupList":["{name}"]}}"#).into_bytes());
    }
}

#[test]
fn connections_statistics_queue_entries_and_settings_are_reported() {
    let mut world = World::plain();
    world.send_ok("T", "a", b"1");
    world.expect_pull(Request::Pull(pull("T", 0)));
    assert_eq!(world.admin_error_code(Admin::ConsumerConnections { group: "G" }), Code::CONSUMER_NOT_ONLINE);
    assert_eq!(world.admin_error_code(Admin::ProducerConnections { group: "P" }), Code::SYSTEM_ERROR);
    world.join_consumer(7, "c1", "GO");
    let body = world.admin_text(Admin::ConsumerConnections { group: "G" });
    assert!(body.contains(r#""clientId":"c1","language":"GO","version":479"#) && body.contains(r#"{"T":{"#), "{body}");
    let producer = Heartbeat { client_id: "p1".into(), producers: vec!["P".into()], ..Default::default() };
    world.request(Request::Heartbeat(producer));
    assert!(world.admin_text(Admin::ProducerConnections { group: "P" }).contains("p1"));
    assert!(world.admin_text(Admin::Producers).starts_with(r#"{"data":{"P":[{"clientId":"p1""#));

    let count_sums =
        |world: &mut World, name, key| world.admin_text(Admin::Statistics { name, key }).matches(r#""sum":1"#).count();
    assert_eq!(count_sums(&mut world, "TOPIC_PUT_NUMS", "T"), 3);
    assert_eq!(count_sums(&mut world, "GROUP_GET_NUMS", "T@G"), 3);
    assert_eq!(world.admin_error_code(Admin::Statistics { name: "TOPIC_PUT_NUMS", key: "No" }), Code::SYSTEM_ERROR);

    let units = Admin::Queue { topic: "T", queue_id: 0, index: 0, count: 5, group: Some("X") };
    let units = world.admin_text(units);
    assert!(
        units.contains(r#""maxQueueIndex":1,"minQueueIndex":0"#) && units.contains("X@T is not online!"),
        "{units}"
    );
    assert_eq!(units.matches("physicOffset").count(), 1);

    assert!(world.admin_text(Admin::Config).contains("maxMessageSize=4194304\n"));
    assert_eq!(world.admin_reply(Admin::UpdateConfig { properties: Body(b"maxMessageSize=1024") }), Reply::Done);
    assert!(world.admin_text(Admin::Config).contains("maxMessageSize=1024\n"));
    assert!(
        world.events.contains(&skylark_core::output::ServerEvent::SettingsChanged { keys: vec!["maxMessageSize"] })
    );
    // This test covers guarantee SEC-2.
    let path = Admin::UpdateConfig { properties: Body(b"storePathRootDir=/etc") };
    assert_eq!(world.admin_error_code(path), Code::NO_PERMISSION);
    let door = Admin::UpdateConfig { properties: Body(b"frontDoor=mq.example.org:8443") };
    assert_eq!(world.admin_error_code(door), Code::INVALID_PARAMETER, "the broker has no front door");
    let Some(Reply::Body(info)) = world.request(Request::BrokerInfo) else { panic!("no runtime info") };
    let info = skylark_core::wire::body::KeyValues::decode(&info).expect("readable").entries;
    for key in
        ["putTps", "getTransferredTps", "msgPutTotalTodayNow", "sendThreadPoolQueueSize", "earliestMessageTimeStamp"]
    {
        assert!(info.iter().any(|(entry_key, _)| entry_key == key), "{key}");
    }
}

#[test]
fn topic_list_update_is_all_or_nothing() {
    let mut world = World::plain();
    let list = br#"{"topicConfigList":[{"topicName":"A","readQueueNums":2,"writeQueueNums":2,"perm":6},{"topicName":"B","perm":6}]}"#;
    assert_eq!(world.admin_reply(Admin::UpdateTopics { topics: Body(list) }), Reply::Done);
    assert!(world.admin_text(Admin::TopicConfig { topic: "A" }).contains(r#""readQueueNums":2"#));
    let bad = br#"{"topicConfigList":[{"topicName":"C","perm":6},{"topicName":"no good","perm":6}]}"#;
    assert_eq!(world.admin_error_code(Admin::UpdateTopics { topics: Body(bad) }), Code::INVALID_PARAMETER);
    assert_eq!(world.admin_error_code(Admin::TopicConfig { topic: "C" }), Code::TOPIC_NOT_EXIST);
    let system = world.admin_text(Admin::SystemTopics);
    assert!(system.contains("TBW102") && system.contains("broker-a") && !system.contains("\"A\""), "{system}");
}
