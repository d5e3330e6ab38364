//! Tests of committed offsets, lag, resets and the inspection requests.

use super::super::metrics::scrape;
use super::*;
use skylark_core::wire::body::lite::{LiteGroupInfo, LiteTopicPage};
use skylark_core::wire::body::{ConsumeStats, OffsetTable};
use skylark_core::wire::request::Admin;

impl LiteWorld {
    fn wildcard(config: BrokerConfig, bodies: &str) -> Self {
        let mut lite = Self::with_config(config, &[WILDCARD]);
        lite.subscribe(ONE, Replace, "");
        lite.send(bodies);
        lite
    }

    fn body(&mut self, request: Request<'_>) -> Vec<u8> {
        match self.request(ConnId(1), request) {
            Reply::Body(body) => body,
            other => panic!("expected a body, got {other:?}"),
        }
    }

    /// Returns the lag and the in-flight count in each row of the group's consume stats.
    fn lag(&mut self) -> Vec<(i64, i64)> {
        let body = self.body(Request::ConsumeStats { group: "G", topic: None, topics: None });
        let stats = ConsumeStats::decode(&body).expect("consume stats");
        stats.queues.iter().map(|(_, at)| (at.broker - at.consumer, at.pull - at.consumer)).collect()
    }

    fn reset(&mut self, topic: &str, at: i64, offset: Option<i64>) -> Code {
        let queue_id = offset.map(|_| 0);
        let reset = Admin::ResetOffset { group: "G", topic, timestamp: at, force: true, queue_id, offset };
        self.request(ConnId(1), Request::Admin(reset)).code()
    }

    fn offset_count(&self) -> usize {
        self.world.broker.tables.offsets.light.count()
    }
}

#[test]
fn lag_is_one_row_in_consume_stats_metrics_and_history() {
    let mut lite = LiteWorld::new(&[]);
    lite.subscribe(ONE, Add, "a b");
    lite.send("a0 a1 a2 c0");
    let popped = lite.pop(ONE);
    lite.ack(&popped[..1]);
    lite.world.advance(1000);
    lite.send("b0 b1 b2");
    assert_eq!(lite.lag(), [(5, 2)]);
    let metrics = scrape(&mut lite.world.broker, lite.world.now);
    for (name, value) in [("lag_messages", " 5"), ("inflight_messages", " 2"), ("lag_latency", " 1000")] {
        let lines: Vec<_> =
            metrics.lines().filter(|line| line.starts_with(&format!("rocketmq_consumer_{name}"))).collect();
        assert!(matches!(lines[..], [line] if line.ends_with(value)), "{name}: {lines:?}");
    }
    let body = lite.body(Request::Lite(Lite::GroupInfo { group: "G", lite: None, top: Some(1) }));
    let info = LiteGroupInfo::decode(&body).expect("group info");
    assert_eq!((info.lag, info.oldest_unconsumed), (5, lite.world.now.wall.0 - 1000));
    assert_eq!((&*info.most_lagging[0].lite, &*info.longest_waiting[0].lite, info.most_lagging.len()), ("b", "a", 1));

    lite.close(ONE);
    lite.send("a3");
    assert_eq!(lite.lag(), [(6, 0)], "lag keeps growing while the group is offline");
    lite.world.advance(5000);
    let sample = lite.world.broker.history.samples.back().expect("a sample");
    assert_eq!(sample.groups.iter().map(|group| (group.lag, group.consumed)).collect::<Vec<_>>(), [(6, 1)]);
}

#[test]
fn a_reset_moves_all_lite_topics_or_a_named_one() {
    let mut lite = LiteWorld::wildcard(BrokerConfig::default(), "a0 b0");
    lite.world.advance(100);
    lite.send("a1");
    let stale = lite.pop(ONE);
    lite.world.advance(1);
    assert_eq!(lite.reset("T", 0, None), Code::SUCCESS);
    lite.ack(&stale);
    assert_eq!(lite.consume(ONE), "a0 a1 b0");
    lite.reset("T", lite.world.now.wall.0 - 50, None);
    assert_eq!(lite.consume(ONE), "a1");
    lite.reset("%LMQ%$T$b", -1, Some(0));
    assert_eq!(lite.consume(ONE), "b0");
    lite.send("c0");
    lite.reset("T", -1, None);
    assert_eq!((&*lite.consume(ONE), &*lite.lag()), ("", &[(0, 0)][..]));
    assert_eq!(lite.reset("T", -1, Some(0)), Code::INVALID_PARAMETER);
    assert_eq!(lite.reset("%LMQ%$T$b", -1, Some(2)), Code::SYSTEM_ERROR);
}

#[test]
fn a_full_offset_table_is_reported_and_loses_nothing() {
    // This test covers guarantees DEL-1 and SEC-8.
    let config = BrokerConfig { max_lite_offsets: 2, max_offsets: 1, ..BrokerConfig::default() };
    let mut lite = LiteWorld::wildcard(config, "a0 b0 c0 c1");
    assert_eq!(lite.lag(), [(4, 0)]);
    assert_eq!(lite.consume(ONE), "a0 b0");
    let Reply::Refused(refusal) = lite.try_pop(ONE) else { panic!("the pop must be refused") };
    assert!(refusal.remark.contains("maxLiteOffsets"), "{}", refusal.remark);
    lite.send("a1");
    assert_eq!(lite.consume(ONE), "a1");
    let commit = |topic| Request::UpdateOffset {
        group: "H",
        queue: QueueRef { topic, queue_id: 0 },
        offset: 1,
        last_read: None,
    };
    assert_eq!(lite.request(ConnId(1), commit("%LMQ%$T$a")).code(), Code::SYSTEM_BUSY);
    assert_eq!(lite.request(ConnId(1), commit("T")), Reply::Done, "ordinary groups have their own limit");
    lite.world.broker.config.max_lite_offsets = 3;
    lite.world.advance(10_000);
    assert_eq!((&*lite.consume(ONE), &*lite.lag()), ("c0 c1", &[(0, 0)][..]));
}

#[test]
fn offsets_are_removed_with_their_lite_topic_their_group_or_their_parent() {
    let mut lite = LiteWorld::wildcard(BrokerConfig::default(), "a0 b0");
    lite.world.advance(6 * MINUTE);
    lite.send("b1");
    lite.world.advance(6 * MINUTE);
    assert_eq!((lite.offset_count(), &*lite.lag()), (1, &[(2, 0)][..]));
    lite.subscribe(ONE, Replace, "");
    lite.send("a1");
    assert_eq!(lite.consume(ONE), "b0 b1 a1");
    let saved = OffsetTable::decode(&lite.body(Request::Admin(Admin::AllOffsets))).expect("the offsets");
    assert_eq!((saved.entries.len(), &*saved.light[0].offsets), (0, &[("a".into(), 2), ("b".into(), 2)][..]));

    let waiting = lite.start_pop(ONE, 9000, None);
    lite.request(ConnId(1), Request::Group(Group::Delete { group: "G", clean_offset: true }));
    assert!(lite.polled(waiting).is_some() && lite.offset_count() == 0);
    lite.set_group(&[BIND, WILDCARD]);
    assert_eq!(lite.lag(), [(3, 0)]);
    lite.request(ConnId(1), Request::Admin(Admin::DeleteTopic { topic: "T" }));
    assert_eq!(lite.offset_count(), 0);
}

#[test]
fn pages_list_each_matching_lite_topic_once() {
    let mut lite = LiteWorld::new(&[]);
    for name in ["ann", "bob", "abe", "amy", "ann"] {
        lite.world.send_lite(name, "x");
        lite.world.send_with("T2", "x", &[(LITE_TOPIC, name)]);
    }
    let mut cursor = None;
    let mut listed = Vec::new();
    loop {
        let body = lite.body(Request::Lite(Lite::List { topic: "T", prefix: Some("a"), cursor, limit: Some(2) }));
        let page = LiteTopicPage::decode(&body).expect("a page");
        assert!(page.lite_topics.len() <= 2 && page.total == 4, "{page:?}");
        assert!(page.lite_topics.iter().all(|topic| topic.last_stored == lite.world.now.wall.0));
        listed.extend(page.lite_topics.iter().map(|topic| format!("{} {}..{}", topic.name, topic.min, topic.max)));
        cursor = page.cursor;
        if cursor.is_none() {
            break;
        }
    }
    listed.sort();
    assert_eq!(listed, ["abe 0..1", "amy 0..1", "ann 0..2"]);
    assert_eq!(lite.world.min_max(ANN), (0, 2));
}
