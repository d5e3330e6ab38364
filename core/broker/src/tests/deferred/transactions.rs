//! Tests for transactions (DEL-5), request-reply, and the recall and counting of timer messages.

use super::*;
use crate::state::deferred::transaction::Transactions;
use crate::tests::metrics::{assert_lines, scrape};
use skylark_core::record::sys_flag::{TRANSACTION_COMMIT as COMMIT, TRANSACTION_ROLLBACK as ROLLBACK};
use skylark_core::wire::body::OffsetTable;
use skylark_core::wire::frame::Frame;
use skylark_core::wire::request::{Admin, ProducerRequest};
use skylark_core::wire::types::Heartbeat;

const HALF: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
const OP: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
const DISCARDED: &str = "TRANS_CHECK_MAX_TIME_TOPIC";

/// The queue offset and physical offset of a half message, as its producer knows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Half {
    offset: i64,
    at: i64,
}

impl RestartableBroker {
    fn send_half_with(&mut self, key: &str, more: &[(&str, &str)]) -> Half {
        let properties = [("TRAN_MSG", "true"), ("PGROUP", "P")].into_iter().chain(more.iter().copied());
        let reply = self.send(key, &properties.collect::<Vec<_>>());
        let sent = sent(&reply);
        let Positions::One(at) = sent.positions else { panic!("expected one record") };
        assert_eq!((sent.queue_id, &sent.unique_key), (0, &key.into()));
        Half { offset: sent.queue_offset as i64, at: at.0 as i64 }
    }

    fn send_half(&mut self, key: &str) -> Half {
        self.send_half_with(key, &[])
    }

    fn end_transaction(&mut self, half: Half, key: &str, outcome: i32) -> Option<Reply<ChunkSlice>> {
        let Half { offset, at: position } = half;
        let end = ProducerRequest::EndTransaction {
            group: "P",
            offset,
            position,
            outcome,
            from_check: false,
            transaction: Some(key),
        };
        self.request(Request::Producer(end))
    }

    /// Commits with a one-way request, as official clients do.
    fn commit_oneway(&mut self, Half { offset, at: position }: Half) {
        let outcome = COMMIT;
        let from_check = false;
        let transaction = None;
        let end = ProducerRequest::EndTransaction { group: "P", offset, position, outcome, from_check, transaction };
        let call = Call { oneway: true, ..Call::new(ConnId(1), 0) };
        assert_eq!(self.world.broker.handle_request(self.world.now, call, Request::Producer(end)), Admission::Accepted);
        self.drain();
    }

    fn bodies(&mut self, topic: &str) -> Vec<String> {
        self.records(topic).into_iter().map(|(body, ..)| body).collect()
    }

    fn join_producer(&mut self) {
        let heartbeat = Heartbeat { client_id: "c".into(), producers: vec!["P".into()], ..Heartbeat::default() };
        assert!(matches!(self.request(Request::Heartbeat(heartbeat)), Some(Reply::HeartbeatDone { .. })));
    }

    /// Runs for `ms`, a multiple of 30 s, while a producer sends heartbeats.
    fn run_with_producer(&mut self, ms: u64) {
        for _ in 0..ms / 30_000 {
            self.join_producer();
            self.run(30_000);
        }
    }

    /// Drains the transaction checks sent to producers, and returns each one's key, half message and check count.
    fn take_checks(&mut self) -> Vec<(String, Half, String)> {
        let decode = |frame: Frame<'_>| match Request::decode(&frame).expect("a valid request") {
            Request::Producer(ProducerRequest::CheckTransaction { offset, position, record, message, .. }) => {
                let (record, _) = Record::parse(record.0).expect("a record");
                assert_eq!((record.topic, record.queue_id, record.position.0 as i64), ("T", 0, position));
                let times = properties::get(record.properties, "TRANSACTION_CHECK_TIMES").expect("a check count");
                Some((message.expect("a key").into(), Half { offset, at: position }, times.into()))
            }
            _ => None,
        };
        self.frames.drain(..).filter_map(|(_, frame)| with_frame(&frame, decode)).collect()
    }
}

#[test]
fn half_message_is_visible_only_after_commit() {
    // This test covers guarantee DEL-5.
    let mut node = RestartableBroker::new();
    node.join_producer();
    let a = node.send_half_with("a", &[("TAGS", "t"), ("REAL_TOPIC", "Other")]);
    let b = node.send_half("b");
    node.run(1000);
    assert!(node.bodies("T").is_empty());
    let (_, _, text) = node.records(HALF).remove(0);
    for (name, value) in [("REAL_TOPIC", "T"), ("REAL_QID", "0"), ("__transactionId__", "a")] {
        assert_eq!(properties::get(&text, name), Some(value), "same properties as in Apache RocketMQ");
    }
    assert_eq!(node.end_transaction(a, "a", COMMIT), Some(Reply::Done));
    assert_eq!(node.end_transaction(b, "b", ROLLBACK), Some(Reply::Done));
    assert_eq!((node.bodies("T"), node.bodies(OP)), (vec!["a".into()], vec!["0,".into(), "1,".into()]));
    let key = node.broker.log.queues().topic_key("T").expect("topic exists");
    let mut units = vec![];
    node.broker.log.queues().read(key, 0, 0, 1, &mut units).expect("cached");
    assert_eq!(units[0].tags, skylark_core::record::tag_code(Some("t")));
    let ReadResult::Ready(slice) = node.broker.log.store().read(units[0].at, units[0].size as usize) else {
        panic!("the record is not in memory")
    };
    let (record, _) = Record::parse(&slice).expect("a record");
    assert_eq!((record.sys_flag, record.prepared_offset), (COMMIT, a.at));
    assert_eq!(properties::get(record.properties, "TRANSACTION_CHECK_TIMES"), None, "no check was sent");

    // A repeated or late commit has no effect.
    for (half, key) in [(a, "a"), (b, "b")] {
        assert!(matches!(node.end_transaction(half, key, COMMIT), Some(Reply::Refused(_))));
    }
    node.run(600_000);
    assert_eq!((node.bodies("T").len(), node.take_checks(), node.bodies(DISCARDED)), (1, vec![], vec![]));
}

#[test]
fn transaction_and_timer_metrics_are_per_topic() {
    let mut node = RestartableBroker::new();
    let a = node.send_half("a");
    let b = node.send_half("b");
    let _ = node.send_half("c");
    node.end_transaction(a, "a", COMMIT);
    node.end_transaction(b, "b", ROLLBACK);
    for _ in 0..2 {
        node.send("soon", &[("TIMER_DELAY_MS", "5000")]);
    }
    node.run(10_000);
    node.send("later", &[("TIMER_DELAY_MS", "5000")]);
    node.run(10);
    let storage = "storage_type=\"local\",storage_medium=\"disk\"";
    assert_lines(
        &scrape(&mut node.world.broker, node.world.now),
        &[
            "rocketmq_commit_messages_total{@,topic=\"T\"} 1",
            "rocketmq_rollback_messages_total{@,topic=\"T\"} 1",
            "rocketmq_half_messages{@} 1",
            "rocketmq_messages_in_total{@,topic=\"T\",message_type=\"transaction\",is_system=\"false\"} 1",
            "rocketmq_messages_in_total{@,topic=\"T\",message_type=\"delay\",is_system=\"false\"} 2",
            &format!("rocketmq_timer_enqueue_total{{@,topic=\"T\",{storage}}} 3"),
            &format!("rocketmq_timer_dequeue_total{{@,topic=\"T\",{storage}}} 2"),
            &format!("rocketmq_timer_dequeue_lag{{@,{storage}}} 1"),
        ],
    );
}

#[test]
fn end_transaction_must_match_half_message() {
    let mut node = RestartableBroker::new();
    let half = node.send_half("a");
    node.send_half("b");
    let end = |group, offset, position, transaction| {
        Request::Producer(ProducerRequest::EndTransaction {
            group,
            offset,
            position,
            outcome: COMMIT,
            from_check: false,
            transaction,
        })
    };
    for invalid in [
        end("Q", half.offset, half.at, None),
        end("P", half.offset + 1, half.at, None),
        end("P", half.offset, half.at + 1, None),
        end("P", half.offset, half.at, Some("b")),
        end("P", 9, half.at, None),
        end("P", -1, -1, None),
    ] {
        assert!(matches!(node.request(invalid), Some(Reply::Refused(_))));
    }
    assert!(node.bodies("T").is_empty());
    assert_eq!(node.request(end("P", half.offset, half.at, None)), Some(Reply::Done));
    let open = [("TRAN_MSG", "true"), ("PGROUP", "P"), ("DELAY", "1")];
    for refused in [&open[..], &open[..1]] {
        assert!(matches!(node.send("c", refused), Reply::Refused(refusal) if refusal.code == Code::MESSAGE_ILLEGAL));
    }
    node.broker.config.reject_transactions = true;
    assert!(matches!(node.send("c", &open[..2]), Reply::Refused(refusal) if refusal.code == Code::NO_PERMISSION));
}

#[test]
fn unresolved_transaction_is_checked_then_discarded() {
    // This test covers guarantee DEL-5.
    let mut node = RestartableBroker::new();
    node.broker.config.transaction_check_max = 3;
    node.join_producer();
    node.run(27_000);
    let a = node.send_half("a");
    let b = node.send_half("b");
    let c = node.send_half_with("c", &[("CHECK_IMMUNITY_TIME_IN_SECONDS", "60")]);
    node.run(5_999);
    assert_eq!(node.take_checks(), []);
    node.run(30_000);
    assert_eq!(node.take_checks(), [("a".into(), a, "1".into()), ("b".into(), b, "1".into())]);
    assert_eq!(node.end_transaction(b, "b", COMMIT), Some(Reply::Done));
    assert_eq!(node.end_transaction(a, "a", 0), Some(Reply::Done), "an unknown outcome is accepted");
    node.run(30_000);
    assert_eq!(node.take_checks(), [("a".into(), a, "2".into()), ("c".into(), c, "1".into())]);
    node.run_with_producer(60_000);
    assert_eq!((node.bodies("T"), node.bodies(DISCARDED)), (vec!["b".into()], vec!["a".into()]));
    node.run_with_producer(60_000);
    assert_eq!(node.bodies(DISCARDED), ["a", "c"]);
    node.events.retain(|event| matches!(event, ServerEvent::TransactionDiscarded { .. }));
    assert_eq!(
        node.events,
        ["a", "c"].map(|id| ServerEvent::TransactionDiscarded { topic: "T".into(), id: id.into() })
    );
    assert!(node.broker.deferred.transactions.is_saved());
    node.take_checks();

    // The broker has discarded message "a" after too many transaction checks. An operator resumes its checks, and this
    // time the producer commits it.
    let discarded = node.broker.log.queues().topic_key(DISCARDED).expect("topic exists");
    let mut units = vec![];
    node.broker.log.queues().read(discarded, 0, 0, 1, &mut units).expect("cached");
    let id = skylark_core::record::offset_id(&node.config.host, units[0].at);
    let resume = |message| Request::Admin(Admin::ResumeCheck { topic: None, message });
    assert_eq!(node.request(resume(&id)), Some(Reply::Done));
    let other = skylark_core::record::offset_id(&node.config.host, LogPos(a.at as u64));
    assert!(matches!(node.request(resume(&other)), Some(Reply::Refused(_))), "only a discarded message can be resumed");
    node.join_producer();
    node.run(40_000);
    let (key, again, times) = node.take_checks().remove(0);
    assert_eq!((&*key, &*times), ("a", "1"));
    assert_eq!(node.end_transaction(again, "a", COMMIT), Some(Reply::Done));
    assert_eq!(node.bodies("T"), ["b", "a"]);
    for (_, body, text) in node.records("T") {
        let times = properties::get(&text, "TRANSACTION_CHECK_TIMES");
        assert_eq!(times, Some("1"), "{body:?} carries its check count");
    }
}

#[test]
fn transaction_stays_open_while_no_producer_can_be_asked() {
    // This test covers guarantee DEL-5.
    let mut node = RestartableBroker::new();
    node.broker.config.transaction_check_max = 2;
    node.broker.config.retention.reserved_hours = Some(1);
    let findings = |node: &RestartableBroker| {
        let mut found = Vec::new();
        node.broker.describe_transactions(&mut |key, value| found.push(format!("{key}={value}")));
        found
    };
    let a = node.send_half("a");
    let b = node.send_half("b");
    node.run(2 * 3_600_000);
    assert_eq!(findings(&node), ["absentProducerGroup=P"]);

    node.join_producer();
    node.run(30_000);
    assert_eq!(node.take_checks(), [("a".into(), a, "1".into()), ("b".into(), b, "1".into())]);
    assert_eq!(node.end_transaction(a, "a", COMMIT), Some(Reply::Done));
    node.run(60_000);
    assert_eq!((node.bodies("T"), node.bodies(DISCARDED)), (vec!["a".into()], vec!["b".into()]));
    assert_eq!(findings(&node), ["abandonedTransactions=1"]);
    let queue = QueueRef { topic: DISCARDED, queue_id: 0 };
    node.request(Request::UpdateOffset { group: "review", queue, offset: 1, last_read: None });
    assert_eq!(findings(&node), [""; 0]);
}

#[test]
fn transactions_survive_shutdown_and_crash() {
    // DEL-5: no message is lost, and no resolved transaction is checked again.
    for kind in [Shutdown::Clean, Shutdown::Kill, Shutdown::PowerLoss] {
        let mut node = RestartableBroker::new();
        let halves: Vec<(String, Half)> = (0..60)
            .map(|n| {
                node.run(100);
                (format!("{n}"), node.send_half(&format!("{n}")))
            })
            .collect();
        node.run(200);
        for (n, (key, half)) in halves.iter().enumerate().take(50) {
            node.run(if n < 40 { 1_000 } else { 0 });
            if n % 3 < 2 {
                node.end_transaction(*half, key, if n % 3 == 0 { COMMIT } else { ROLLBACK });
            }
        }
        let committed = node.bodies("T");
        node.restart(kind);
        node.join_producer();
        // The broker must accept a transaction commit that arrives immediately after the restart.
        node.end_transaction(halves[59].1, "59", COMMIT);
        node.run(60_000);
        let open = node.take_checks();
        let was_checked = |n: usize| open.iter().any(|(key, half, _)| (key, half) == (&halves[n].0, &halves[n].1));
        let may_lose_data = matches!(kind, Shutdown::PowerLoss);
        for n in 0..59 {
            let ended = n < 50 && n % 3 < 2;
            assert!(was_checked(n) != ended || may_lose_data && n >= 39, "{kind:?}: {n}");
        }
        for (key, half, _) in open {
            node.end_transaction(half, &key, COMMIT);
        }
        let mut bodies = node.bodies("T");
        assert!(bodies.starts_with(&committed) || may_lose_data, "{kind:?}");
        let count = bodies.len();
        bodies.sort_unstable();
        bodies.dedup();
        assert_eq!(bodies.len(), count, "{kind:?}: no duplicates");
        // Every message that was not rolled back must be delivered. A rolled-back message may or may not be, because a
        // power failure may have lost its rollback.
        assert!((0..60).all(|n| n < 50 && n % 3 == 1 || bodies.contains(&format!("{n}"))), "{kind:?}");
        node.run(60_000);
        assert_eq!(
            (node.take_checks(), node.broker.deferred.transactions.open_and_gaps(60)),
            (vec![], (0, 0)),
            "{kind:?}"
        );
    }
}

#[test]
fn only_oneway_commit_is_queued_during_op_replay() {
    // This test covers guarantee DEL-5.
    let mut node = RestartableBroker::new();
    let a = node.send_half("a");
    let b = node.send_half("b");
    node.end_transaction(a, "a", ROLLBACK);
    node.run(1_000);
    node.broker.deferred.transactions = Transactions::new(node.broker.log.queues(), &OffsetTable::default());
    let busy = node.end_transaction(b, "b", COMMIT);
    assert!(matches!(busy, Some(Reply::Refused(refusal)) if refusal.code == Code::SYSTEM_BUSY));
    node.commit_oneway(a);
    node.commit_oneway(b);
    assert!(node.bodies("T").is_empty());
    node.broker.deferred.request_rescan();
    node.run(0);
    assert_eq!(node.bodies("T"), ["b"]);
}

#[test]
fn apache_op_records_are_replayed() {
    let mut node = RestartableBroker::new();
    node.join_producer();
    for n in 0..6 {
        node.send_half(&format!("{n}"));
    }
    // An op record marks half messages as committed or rolled back. Apache RocketMQ lists several offsets in one such
    // record, so write one in that format. After a restart, the broker must check only the unlisted transactions.
    let text = properties::encode([("TAGS", "d")]);
    let destination = crate::state::put::Destination { topic: node.broker.internal_target(OP, 1), queue_id: 0 };
    let born_at = Unix(T0);
    let host = node.config.host;
    let record = skylark_core::record::NewRecord {
        topic: OP,
        queue_id: 0,
        queue_offset: 0,
        flag: 0,
        sys_flag: 0,
        born_at,
        born_host: host,
        stored_at: born_at,
        store_host: host,
        reconsume_times: 0,
        prepared_offset: 0,
        body: b"0,2,3,77,",
        properties: &text,
        extra: "",
        crc: true,
    };
    assert!(
        node.broker
            .append(
                &mut [(record, 0, &skylark_core::record::properties::SystemProperties::parse(&text))],
                &destination,
                crate::state::statistics::MessageKind::Normal
            )
            .is_ok()
    );
    node.drain();
    node.run(1000);
    node.restart(Shutdown::Kill);
    node.join_producer();
    node.run(35_000);
    let keys: Vec<String> = node.take_checks().into_iter().map(|(key, ..)| key).collect();
    assert_eq!(keys, ["1", "4", "5"]);
}

#[test]
fn open_transactions_use_no_memory_and_gaps_are_limited() {
    // This test covers guarantee SEC-10.
    let mut node = RestartableBroker::new();
    node.join_producer();
    let halves: Vec<Half> = (0..2_000).map(|_| node.send_half("k")).collect();
    assert_eq!(node.broker.deferred.transactions.open_and_gaps(2_000), (2_000, 0));
    node.run(30_100);
    assert_eq!(node.frames.len(), 3 * 64, "checks are sent in batches with pauses");
    node.run(3_000);
    assert_eq!(node.take_checks().len(), 2_000);
    for half in halves.iter().skip(1).step_by(2) {
        node.end_transaction(*half, "k", ROLLBACK);
    }
    assert_eq!(node.broker.deferred.transactions.open_and_gaps(2_000), (1_000, 1_000));
    let half = [("TRAN_MSG", "true"), ("PGROUP", "P")];
    assert!(matches!(node.send("x", &half), Reply::Refused(refusal) if refusal.code == Code::SYSTEM_BUSY));
    node.run_with_producer(600_000);
    assert_eq!(node.broker.deferred.transactions.open_and_gaps(2_000), (0, 0));
    assert_eq!(node.bodies(DISCARDED).len(), 1_000);
    node.send_half("x");
}

#[test]
fn large_messages_are_checked_in_smaller_batches() {
    // SEC-10: the data queued for one connection is limited.
    let mut node = RestartableBroker::new();
    node.join_producer();
    let text = properties::encode([("TRAN_MSG", "true"), ("PGROUP", "P"), ("UNIQ_KEY", "k")]);
    for _ in 0..20 {
        node.request(Request::Send(message("T", &text, "x".repeat(320 << 10).as_bytes())));
    }
    node.run(30_000);
    assert_eq!(node.take_checks().len(), 4);
    node.run(1_000);
    assert_eq!(node.take_checks().len(), 16);
}

#[test]
fn reply_is_pushed_to_requester_and_result_returned() {
    let mut node = RestartableBroker::new();
    let text = properties::encode([("REPLY_TO_CLIENT", "c"), ("CORRELATION_ID", "7"), ("UNIQ_KEY", "K")]);
    let reply = message("DefaultCluster_REPLY_TOPIC", &text, b"answer");
    let Some(Reply::Refused(refusal)) = node.request(Request::SendReply(reply)) else {
        panic!("not refused although the requester is offline")
    };
    assert!(refusal.remark.contains("<c> not found"), "{}", refusal.remark);
    node.join_producer();
    for code in [Code::SUCCESS, Code::SYSTEM_ERROR] {
        assert_eq!(node.request(Request::SendReply(reply)), None);
        let call = with_frame(&node.frames.pop().expect("pushed").1, |frame| {
            let Ok(Request::Producer(ProducerRequest::PushReply { properties: Some(text), body, .. })) =
                Request::decode(&frame)
            else {
                panic!("expected a pushed reply")
            };
            assert_eq!((body.0, properties::get(text, "CORRELATION_ID")), (&b"answer"[..], Some("7")));
            Call::new(ConnId(1), frame.request_id().0)
        });
        testing::respond(&mut node.world.broker, node.world.now, &call, &Reply::Refused(Refusal::new(code, "so")));
        node.drain();
        match node.pop_reply() {
            Some(Reply::Sent(sent)) => assert_eq!((sent.queue_id, code), (0, Code::SUCCESS)),
            Some(Reply::Refused(refusal)) => assert_eq!(refusal.code, code),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(node.bodies("DefaultCluster_REPLY_TOPIC").len(), 2);
    node.world.broker.handle_closed(node.world.now, ConnId(1));
    assert!(matches!(node.request(Request::SendReply(reply)), Some(Reply::Refused(_))));
}

#[test]
fn timer_message_is_recalled_by_handle() {
    let mut node = RestartableBroker::new();
    let time = (T0 + 60_000).to_string();
    let handle = |reply: &Reply<ChunkSlice>| sent(reply).recall_handle.clone().into_string();
    let first = node.send("60000", &[("TIMER_DELIVER_MS", &time)]);
    node.send_at(60_000);
    assert_eq!(
        handle(&node.send("10000", &[("DELAY", "3")])),
        "",
        "as in Java, delay-level messages have no recall handle"
    );
    let recall = |topic, handle| Request::Producer(ProducerRequest::Recall { group: Some("P"), topic, handle });
    let good = handle(&first);
    let late = skylark_core::wire::id::base64(b"v1 T broker-a 5 K");
    let other = skylark_core::wire::id::base64(format!("v1 T broker-b {time} K").as_bytes());
    for (topic, bad) in [("T", "x"), ("T", &*late), ("T", &*other), ("SELF_TEST_TOPIC", &*good), ("None", &*good)] {
        assert!(matches!(node.request(recall(topic, bad)), Some(Reply::Refused(_))), "{topic} {bad}");
    }
    let Some(Reply::Generic(done)) = node.request(recall("T", &good)) else { panic!("not recalled") };
    assert_eq!(done.fields, [("msgId", "60000".into()), ("MSG_REGION", "DefaultRegion".into())]);
    node.run(120_000);
    // The two timer messages above share a `UNIQ_KEY`, so one recall cancels both. Only the delay-level message is
    // delivered.
    assert_eq!(node.bodies("T"), ["10000"]);
    node.broker.config.recall = false;
    assert!(matches!(node.request(recall("T", &good)), Some(Reply::Refused(r)) if r.code == Code::NO_PERMISSION));
}

#[test]
fn pending_timer_messages_are_counted_by_topic() {
    let mut node = RestartableBroker::new();
    let metrics = |node: &mut RestartableBroker| match node.request(Request::Admin(Admin::TimerMetrics)) {
        Some(Reply::Body(body)) => String::from_utf8(body).expect("text"),
        other => panic!("{other:?}"),
    };
    assert!(metrics(&mut node).ends_with(r#""timingCount":{}}"#));
    for n in 0..30 {
        node.send_at(60_000 + n % 7 * 1_000);
    }
    node.run(500);
    assert!(metrics(&mut node).contains(r#""T":{"count":30,"#), "unflushed entries are counted");
    node.run(5_000);
    node.send_at(60_000);
    for kind in [None, Some(Shutdown::Clean), Some(Shutdown::Kill)] {
        if let Some(kind) = kind {
            node.restart(kind);
        }
        let text = metrics(&mut node);
        assert!(text.contains(r#""T":{"count":31,"#), "{text}");
    }
    let Some(Reply::Body(checkpoint)) = node.request(Request::Admin(Admin::TimerCheckPoint)) else {
        panic!("no checkpoint")
    };
    assert_eq!((checkpoint.len(), &checkpoint[..8]), (56, &(T0 + 6_000).to_be_bytes()[..]));
    node.run(70_000);
    assert!(metrics(&mut node).ends_with(r#""timingCount":{}}"#));
}
