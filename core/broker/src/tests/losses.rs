//! Tests that retention keeps deferred messages (DUR-9), and reports what else it takes from consumers (DUR-11). A segment
//! is 1 MiB and takes 20 of the large messages.

use super::light::{ANN, MINUTE, queue, set_topic};
use super::metrics::{assert_lines, scrape};
use super::*;
use skylark_core::ids::LogPos;
use skylark_core::record::sys_flag::TRANSACTION_COMMIT;
use skylark_core::wire::body::bridge::{BridgeStatus, BridgedTopic, Direction};
use skylark_core::wire::body::edge::EdgeReport;
use skylark_core::wire::request::{Admin, Body, BridgeRequest, ProducerRequest};

const DELAYS: [(&str, &str); 2] = [("DELAY", "6"), ("TIMER_DELAY_SEC", "120")];

/// Creates a broker with the topic `T` and a limit of four segments.
fn capped() -> World {
    World::with_topic(BrokerConfig { max_log_bytes: 4 << 20, recall: true, ..BrokerConfig::default() }, &[])
}

/// Like [`capped`], with `cleanFileForciblyEnable=true`.
fn evicting() -> World {
    let mut world = capped();
    world.evict_owed();
    world
}

impl World {
    pub(super) fn losses(&self) -> Vec<String> {
        self.broker.losses.table.losses.iter().map(ToString::to_string).collect()
    }

    fn commit_as_g(&mut self, topic: &str, offset: i64) {
        assert_eq!(
            self.request(Request::UpdateOffset { group: "G", queue: queue(topic), offset, last_read: None }),
            Some(Reply::Done)
        );
    }

    /// Sends a large message as the bridge `name`, with the disk `used` percent full. Returns the text of a refusal.
    fn offer_bridged(&mut self, name: &str, topic: &str, used: u64) -> Result<(), String> {
        let group = format!("SKYLARK_BRIDGE_{name}");
        let body = vec![0; 50_000];
        let text = properties::encode([(properties::BRIDGE_AT, "1"), (properties::BRIDGE_VIA, name)]);
        let call = self.call();
        let send = Request::Send(SendMessage { group: &group, ..message(topic, &text, &body) });
        for _ in 0..10 {
            _ = self.broker.handle_request(self.now, call, send.clone());
            self.drain();
            match self.take_reply(call) {
                Some(Reply::Refused(refusal)) => return Err(refusal.remark),
                Some(_) => return Ok(()),
                None => self.run_retention(0, used),
            }
        }
        panic!("the send is still waiting");
    }

    fn runtime_text(&mut self) -> String {
        let Some(Reply::Body(info)) = self.request(Request::BrokerInfo) else { panic!("expected runtime info") };
        String::from_utf8_lossy(&info).into_owned()
    }

    fn run_seconds(&mut self, seconds: usize) {
        for _ in 0..seconds {
            self.tick(1000);
            self.drain();
        }
    }

    /// Starts a broker with this one's saved tables, and with a log that begins at `first`.
    fn restarted_at(&self, first: LogPos) -> Self {
        let recovered = RecoveredStore { first, end: first, ..RecoveredStore::empty(1 << 20, false) };
        let config = self.broker.config.clone();
        let store = MemoryStore::new(1 << 30);
        Self::undrained(Broker::new(config, store, recovered, self.saved_tables(), 7, self.now))
    }
}

#[test]
fn delayed_messages_outlive_their_segments_and_arrive_once_and_on_time() {
    for delay in DELAYS {
        let mut world = capped();
        world.send_with("T", "a", &[delay]);
        world.send_with("T", "b", &[delay, (properties::LITE_TOPIC, "ann")]);
        world.send_large("other", 50);
        world.run_retention(100, 80);
        assert_eq!(world.first_segment(), 2, "age does not wait for the delivery");
        world.hold = |_| false;
        world.send_large("other", 300);
        world.run_seconds(59);
        assert_eq!(world.read("T", 0), "end 0");
        world.run_seconds(2);
        assert_eq!([world.read("T", 0), world.read(ANN, 0)], ["0:a 1:b", "0:b"], "{delay:?}");
        assert!(world.losses().is_empty());
    }
}

#[test]
fn a_carried_message_arrives_once_if_its_segment_stays_until_the_copy_is_flushed() {
    for delay in DELAYS {
        let mut world = capped();
        world.send_with("T", "a", &[delay]);
        world.send_large("other", 80);
        world.run_seconds(61);
        world.hold = |request| matches!(request, StoreRequest::Flush);
        world.broker.log.request_space(world.now.mono, 50_000);
        world.run_seconds(70);
        assert_eq!((world.first_segment(), &*world.read("T", 0)), (0, "end 0"));
        world.hold = |_| false;
        world.release();
        world.run_seconds(70);
        assert_eq!(world.read("T", 0), "0:a");
    }
}

#[test]
fn a_carried_message_stays_recalled() {
    let mut world = capped();
    let Ok(Reply::Sent(sent)) = world.offer_message("T", &DELAYS[1..]) else { panic!("expected a send response") };
    world.send_large("other", 30);
    let recall = ProducerRequest::Recall { group: None, topic: "T", handle: &sent.recall_handle };
    world.offer(&Request::Producer(recall)).expect("the message is not due");
    world.send_large("other", 200);
    world.run_seconds(130);
    assert_eq!(world.min_max("T"), (0, 0));
}

#[test]
fn a_carried_half_message_can_be_committed() {
    let mut world = capped();
    world.send_with("T", "a", &[("TRAN_MSG", "true"), ("PGROUP", "P")]);
    world.send_large("other", 90);
    let half = world.broker.deferred.transactions.half_topic().expect("the half topic");
    let position = world.broker.log.queues().unit(half, 0, 1).expect("cached").expect("the copy").at.0 as i64;
    let group = "P";
    let outcome = TRANSACTION_COMMIT;
    let end =
        ProducerRequest::EndTransaction { group, offset: 1, position, outcome, from_check: false, transaction: None };
    assert_eq!(world.request(Request::Producer(end)), Some(Reply::Done));
    assert_eq!((world.first_segment(), &*world.read("T", 0)), (1, "0:a"));
}

#[test]
fn delayed_messages_that_fill_the_log_follow_when_log_full() {
    let mut world = capped();
    world.mark_read(&["T"]);
    let refused = (0..100).find_map(|count| Some((count, world.offer_message("T", &DELAYS[1..]).err()?)));
    let (count, refusal) = refused.expect("a refusal");
    assert!(refusal.remark.contains("topic [T] that is not yet delivered"), "{refusal:?}");
    world.run_seconds(150);
    assert_eq!((count, world.min_max("T").1), (80, 80));
    world.send_large("other", 100);

    world.broker.config.when_log_full = WhenLogFull::DropOldest;
    for _ in 0..100 {
        world.offer_message("T", &DELAYS[1..]).expect("the oldest messages yield");
    }
    world.run_seconds(150);
    let lost = 180 - world.min_max("T").1;
    assert_eq!(
        world.losses(),
        [format!("lost {lost} unconsumed messages of topic T, because the log reached maxLogBytes")]
    );
}

#[test]
fn a_delayed_message_does_not_outlive_its_topic() {
    for (delay, traffic) in DELAYS.into_iter().flat_map(|delay| [(delay, 0), (delay, 100)]) {
        let mut world = capped();
        for topic in ["T", "U"] {
            world.send_with(topic, "old", &[delay]);
            world.request(Request::Admin(Admin::DeleteTopic { topic }));
        }
        world.request(set_topic("T", &[]));
        world.send_with("T", "new", &[delay]);
        world.send_large("other", traffic);
        world.run_seconds(130);
        assert_eq!((&*world.read("T", 0), world.broker.topic_config("U")), ("0:new", None));
        assert_eq!(world.broker.tables.deleted.contains("U"), traffic == 0, "the entry ends with its segment");
    }
}

#[test]
fn a_loss_is_reported_once_and_listed_until_it_is_acknowledged_or_a_day_old() {
    let mut world = evicting();
    for _ in 0..40 {
        world.offer_message("T", &[(properties::LITE_TOPIC, "ann")]).expect("the log has space");
        world.send_large("U", 1);
    }
    world.commit_as_g(ANN, 1);
    world.commit_as_g("U", 5);
    world.send_large("U", 40);
    let cause = "that group G had not committed, because the log reached maxLogBytes";
    let expected = [
        format!("lost 19 messages of topic T {cause} (latest: {ANN} offsets 10-19)"),
        format!("lost 15 messages of topic U {cause} (latest: queue 0 offsets 10-19)"),
    ];
    assert_eq!(world.losses(), expected);
    assert_eq!(world.events.iter().filter(|event| matches!(event, ServerEvent::MessagesLost(_))).count(), 4);
    let metrics = ["skylark_lost_messages_total{@,cause=\"cap\"} 34", "skylark_unacknowledged_lost_messages{@} 34"];
    assert_lines(&scrape(&mut world.broker, world.now), &metrics);
    assert_eq!(world.restarted_at(world.broker.log.start()).losses(), expected);

    let until = world.now.wall;
    world.advance(1);
    world.send_large("U", 20);
    assert_eq!(world.request(Request::Admin(Admin::AcknowledgeLosses { until })), Some(Reply::Done));
    world.advance(23 * 60 * MINUTE);
    assert!(!world.losses().is_empty(), "the operator has not seen the latest loss");
    world.advance(60 * MINUTE);
    assert!(world.losses().is_empty());
}

#[test]
fn evictions_from_a_topic_without_a_group_are_reported() {
    let mut world = capped();
    world.send_large("T", 100);
    world.run_retention(0, 89);
    let at_cap =
        "lost 20 unconsumed messages of topic T, because the log reached maxLogBytes (latest: queue 0 offsets 0-19)";
    assert_eq!(world.losses(), [at_cap]);
    world.evict_owed();
    world.run_retention(0, 89);
    let for_disk =
        "lost 60 unconsumed messages of topic T, because the disk was nearly full (latest: queue 0 offsets 20-79)";
    assert_eq!(world.losses(), [at_cap, for_disk]);
}

#[test]
fn deleting_a_topic_frees_a_log_that_its_timer_messages_fill() {
    let mut world = capped();
    assert!((0..100).any(|_| world.offer_message("T", &DELAYS[1..]).is_err()));
    world.request(Request::Admin(Admin::DeleteTopic { topic: "T" }));
    world.run_seconds(11);
    world.send_large("other", 100);
}

#[test]
fn a_retry_counts_before_its_group_has_read_the_retry_topic() {
    let mut world = evicting();
    world.commit_as_g("T", 0);
    world.send_large("%RETRY%G", 100);
    assert!(
        matches!(&world.losses()[..], [loss] if loss.starts_with("lost 20 messages of topic %RETRY%G that group G"))
    );
}

#[test]
fn a_crash_during_a_deletion_does_not_hide_the_loss() {
    let mut world = evicting();
    world.send_large("T", 50);
    world.commit_as_g("T", 5);
    world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. } | StoreRequest::DeleteSegments { .. });
    world.advance(MINUTE);
    world.complete_measurement(0, 89);
    assert!(world.restarted_at(LogPos(0)).losses().is_empty());
    assert!(world.restarted_at(LogPos(1 << 20)).losses()[0].contains("group G had not committed, because the disk"));
}

#[test]
fn only_a_producer_with_forced_cleanup_displaces_uncommitted_messages_of_its_topic() {
    let mut world = evicting();
    world.send_large("T", 80);
    world.commit_as_g("T", 5);
    let body = vec![0; 50_000];
    let bridged = Request::Send(SendMessage { group: "SKYLARK_BRIDGE_shop", ..message("T", "", &body) });
    assert!(world.offer(&bridged).is_err_and(|refusal| refusal.remark.contains("consumer group [G]")));
    world.broker.config.retention.clean_forcibly = Some(false);
    assert_eq!(world.fill("T").0, 0);
    world.commit_as_g("T", 20);
    world.offer(&bridged).expect("the commit has freed a segment");
    assert_eq!((world.fill("T").0, world.losses().len()), (19, 0));
    world.broker.config.retention.clean_forcibly = Some(true);
    world.send_large("T", 1);
    assert_eq!(world.broker.losses.messages(), 20);
}

#[test]
fn a_bridge_waits_for_a_reader_at_the_cap_and_on_a_nearly_full_disk() {
    let body = vec![0; 50_000];
    let text = properties::encode([(properties::BRIDGE_AT, "1")]);
    let bridged = Request::Send(SendMessage { group: "SKYLARK_BRIDGE_shop", ..message("T", &text, &body) });
    for (is_capped, used) in [(true, 10), (false, 81)] {
        let mut world = if is_capped { capped() } else { World::with_topic(BrokerConfig::default(), &[]) };
        assert!((0..80).all(|_| world.offer(&bridged).is_ok()));
        world.run_retention(0, used);
        _ = world.broker.handle_request(world.now, Call::new(ConnId(1), 1), bridged.clone());
        world.run_retention(0, used);
        assert!(world.offer(&bridged).is_err_and(|refusal| refusal.remark.contains("no consumer has read")));
        assert_eq!((world.first_segment(), &*world.read("T", 80)), (0, "end 80"));
        world.run_retention(0, used);
        assert!(world.first_segment() > 0 && world.offer(&bridged).is_ok() && world.losses().is_empty());
    }
}

#[test]
fn a_bridge_pauses_for_unread_messages_of_its_own_topics_only() {
    for (is_capped, used) in [(true, 10), (false, 81)] {
        let mut world = if is_capped { capped() } else { World::with_topic(BrokerConfig::default(), &[]) };
        world.evict_owed();
        world.send_with("other", "a", &[]);
        world.commit_as_g("other", 0);
        world.commit_as_g("T", 0);
        assert!((0..80).all(|_| world.offer_bridged("shop", "T", 10).is_ok()));
        world.run_retention(0, used);
        let cause = "group [G] has not yet committed the oldest messages of topic [T]";
        for (name, topic) in [("shop", "T"), ("shop", "U"), ("van", "T")] {
            assert!(world.offer_bridged(name, topic, used).is_err_and(|it| it.contains(cause)), "{name} {topic}");
        }
        world.run_retention(0, used);
        let info = world.runtime_text();
        assert!(info.contains("bridgeBlocked, T") && info.contains(cause) && !info.contains("logFullReason"), "{info}");

        world.commit_as_g("T", 80);
        assert_eq!(world.offer_bridged("shop", "T", used), Ok(()));
        assert!(!world.runtime_text().contains("bridgeBlocked"));
        assert_eq!(world.min_max("other"), (0, 1), "a small backlog is copied");
        assert!((0..80).any(|_| world.offer_bridged("shop", "T", used).is_err()), "new messages count too");
        assert!(world.losses().is_empty());
        assert_eq!(world.offer_bridged("van", "U", used), Ok(()));
    }
}

#[test]
fn a_bridge_pauses_for_its_reported_topics_and_their_retries() {
    for (direction, unread) in [(Direction::Out, "T"), (Direction::In, "T"), (Direction::Out, "%RETRY%G")] {
        let mut world = evicting();
        world.commit_as_g("T", 0);
        world.send_large(unread, 80);
        let topic = BridgedTopic { direction, source: "S".into(), destination: "T".into(), ..BridgedTopic::default() };
        let status = BridgeStatus { name: "shop".into(), remote: String::new(), topics: [topic].into() };
        let local = status.encode();
        let remote = EdgeReport::new(status).encode();
        let report = match direction {
            Direction::In => BridgeRequest::Report { group: "SKYLARK_BRIDGE_shop", status: Body(&local) },
            Direction::Out => BridgeRequest::ReportEdge { report: Body(&remote) },
        };
        assert_eq!(world.request(Request::Bridge(report)), Some(Reply::Done));
        assert!(world.offer_bridged("shop", "U", 10).is_err_and(|remark| remark.contains("group [G]")), "{unread}");
        assert_eq!(world.offer_bridged("van", "U", 10), Ok(()));
    }
}

#[test]
fn a_hold_on_a_nearly_full_disk_pauses_bridges_but_not_producers() {
    let hold = Hold { group: "G".into(), topics: vec!["other".into()] };
    let mut world = World::with_topic(BrokerConfig { hold: Some(hold), ..BrokerConfig::default() }, &[]);
    world.send_large("other", 50);
    world.run_retention(0, 81);
    assert!(world.offer_bridged("shop", "T", 81).is_err_and(|remark| remark.contains("retention.hold")));
    world.send_large("T", 1);
    let info = world.runtime_text();
    assert!(info.contains("bridgeBlocked, T") && info.contains(r#""logFull":"false""#), "{info}");
}

#[test]
fn delayed_messages_leave_space_for_their_delivery() {
    for delay in DELAYS {
        let mut world = World::with_topic(BrokerConfig::default(), &[]);
        world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
        world.broker.log.measure_disk_usage();
        world.drain();
        world.complete_measurement(0, 99);
        let count = (0..200).take_while(|_| world.offer_message("T", &[delay]).is_ok()).count();
        assert_eq!(count, 105, "half of the free 10 MiB");
        world.run_seconds(150);
        world.offer_message("T", &[delay]).expect("delivered messages do not count");
    }
}

#[test]
fn timers_that_are_due_together_leave_space_to_free_their_segments() {
    let mut world = World::with_store(BrokerConfig::default(), MemoryStore::new(40 << 20));
    world.mark_read(&["T"]);
    // The oldest messages are due last.
    for n in 0..380 {
        let at = (world.now.wall.0 + 120_000 - n).to_string();
        world.offer_message("T", &[("TIMER_DELIVER_MS", &at)]).expect("half of the store is free");
    }
    world.send_large("other", 220);
    world.run_seconds(180);
    let queue = QueueRef { topic: "T", queue_id: 0 };
    assert_eq!(world.request(Request::MaxOffset(queue)), Some(Reply::Offset(380)));
    world.offer_message("T", &[]).expect("sends resume");
}

#[test]
fn promotion_without_a_catalog_reports_that_the_master_may_have_acknowledged_sends_alone() {
    let mut world = World::plain();
    world.broker.config.role = skylark_core::config::Role::Slave;
    world.broker.losses.table.has_semi_sync_master = Some(true);
    world.broker.writer.mark_changed(Table::Losses);
    world.run_seconds(10);
    let mut world = world.restarted_at(world.broker.log.start());
    world.run_seconds(10);
    assert!(world.losses().is_empty());
    world.broker.config.role = BrokerConfig::default().role;
    let losses = world.restarted_at(world.broker.log.start()).losses();
    assert!(
        matches!(&losses[..], [loss] if loss.starts_with("may have lost messages, because this slave")),
        "{losses:?}"
    );
}

#[test]
fn promotion_reports_the_deferred_messages_that_a_full_slave_deleted() {
    let mut world = World::with_store(BrokerConfig::default(), MemoryStore::new(16 << 20));
    world.send_with("T", "a", &[("TIMER_DELAY_SEC", "1000")]);
    world.send_large("other", 150);
    world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
    world.send_large("other", 20);
    world.broker.config.role = skylark_core::config::Role::Slave;
    world.run_retention(0, 100);
    world.run_seconds(10);
    assert!(world.first_segment() > 0 && world.losses().is_empty());
    let mut world = world.restarted_at(world.broker.log.start());
    world.run_seconds(10);
    assert!(world.losses().is_empty());
    world.broker.config.role = BrokerConfig::default().role;
    let loss = "lost at least 1 unconsumed message of topic T, because retention had deleted them before this slave";
    assert_eq!(world.restarted_at(world.broker.log.start()).losses(), [format!("{loss} was promoted")]);
}

#[test]
fn promotion_reports_the_history_that_a_full_slave_deleted_and_did_not_copy_again() {
    for is_copied_again in [false, true] {
        let mut world = World::with_store(BrokerConfig::default(), MemoryStore::new(16 << 20));
        assert_eq!(world.request(set_topic("T", &[("reserve.time", "720")])), Some(Reply::Done));
        world.send_with("T", "a", &[]);
        world.send_large("other", 150);
        world.hold = |request| matches!(request, StoreRequest::MeasureUsage { .. });
        world.send_large("other", 20);
        world.broker.config.role = skylark_core::config::Role::Slave;
        world.run_retention(0, 100);
        world.run_seconds(10);
        assert_eq!((world.min_max("T"), world.losses()), ((1, 1), vec![]));
        if is_copied_again {
            world.broker.replication.mirror.start = world.broker.log.start();
            world.run_retention(0, 10);
            world.run_seconds(10);
        }
        let mut world = world.restarted_at(world.broker.log.start());
        world.run_seconds(10);
        assert!(world.losses().is_empty());
        world.broker.config.role = BrokerConfig::default().role;
        let losses = world.restarted_at(world.broker.log.start()).losses();
        assert_eq!(losses.len(), usize::from(!is_copied_again), "{losses:?}");
        assert!(losses.iter().all(|loss| loss.contains("topic T") && loss.ends_with("was promoted")), "{losses:?}");
    }
}

#[test]
fn messages_that_expire_unconsumed_are_reported_once() {
    let lite = [("message.type", "LITE"), ("lite.topic.expiration", "60")];
    for (attributes, queue, range) in [(&[("reserve.time", "1")][..], "T", "queue 0 offsets 1-2"), (&lite, ANN, ANN)] {
        let mut world = World::with_topic(BrokerConfig::default(), attributes);
        for _ in 0..3 {
            world.send_lite("ann", "x");
        }
        world.commit_as_g(queue, 1);
        world.skip_wall(61 * MINUTE);
        world.run_seconds(130);
        let loss = "lost 2 messages of topic T that group G had not committed, because they expired";
        assert_eq!(world.losses(), [format!("{loss} (latest: {range})")]);
    }
}
