//! Tests that default settings delete no owed message (DUR-8), and that a backlog stops only its own topic (DUR-15). A
//! segment is 1 MiB and takes 20 of the large messages.

use super::light::{ANN, BOB, MINUTE, queue, set_topic};
use super::*;
use skylark_core::wire::names::{READER_GROUP, RESEND_LOG, TOOLS_GROUP};
use skylark_core::wire::request::{Admin, Body, Group};

const HOUR: u64 = 60 * MINUTE;

impl World {
    fn commit_for(&mut self, group: &str, queue: QueueRef<'_>, offset: i64) {
        assert_eq!(self.request(Request::UpdateOffset { group, queue, offset, last_read: None }), Some(Reply::Done));
    }

    /// Lets eight days pass, and retention delete every earlier segment.
    fn pass_a_week(&mut self) {
        let end = self.broker.log.end();
        self.hold = |_| false;
        self.send_large("other", 25);
        self.skip_wall(8 * 24 * HOUR);
        self.run_retention(8 * 24, 80);
        self.run_retention(8 * 24, 80);
        assert!(self.broker.log.start() >= end);
    }

    fn stores(&self, body: &str) -> bool {
        self.broker.log.store().parts.values().any(|part| part.windows(body.len()).any(|it| it == body.as_bytes()))
    }

    fn backlogs(&self) -> Vec<String> {
        let mut all = Vec::new();
        self.broker.describe_backlogs(&mut |key, text| all.push(format!("{key}: {text}")));
        all
    }

    fn pull_as(&mut self, group: &str, topic: &str) {
        self.expect_pull(Request::Pull(PullMessage {
            group,
            sys_flag: pull_flag::SUBSCRIPTION,
            ..super::light::read(topic, 0)
        }));
    }
}

#[test]
fn age_deletes_only_what_is_not_owed() {
    let owed = ["behind", "never-read", "peeked", "%RETRY%G", "%DLQ%G"];
    let others = [
        "finished",
        "broadcast",
        "left",
        "RMQ_SYS_TRACE_TOPIC",
        "DefaultHeartBeatSyncerTopic",
        "%RETRY%TOOLS_CONSUMER",
    ];
    let mut world = World::plain();
    for topic in owed.iter().chain(&others) {
        world.send_with(topic, &format!("body of {topic}"), &[]);
    }
    world.commit_for("G", queue("behind"), 0);
    world.commit_for("H", queue("behind"), 1);
    world.commit_for("G", queue("finished"), 1);
    world.commit_for("skylark-consume-1", queue("finished"), 0);
    world.commit_for("gone", queue("left"), 0);
    world.request(Request::Group(Group::Delete { group: "gone", clean_offset: true }));
    world.pull_as(READER_GROUP, "broadcast");
    world.pull_as(TOOLS_GROUP, "peeked");
    world.pull_as("skylark-consume-1", "peeked");
    for _ in 0..3 {
        world.pass_a_week();
        assert_eq!(owed.map(|topic| world.min_max(topic)), [(0, 1); 5]);
        assert_eq!(
            others.map(|topic| (world.min_max(topic), world.stores(&format!("body of {topic}")))),
            [((1, 1), false); 6]
        );
    }
    assert_eq!((world.losses(), world.broker.log.store().parts.len()), (vec![], owed.len()));
}

#[test]
fn the_record_of_a_reader_is_saved_and_ends_with_its_topic() {
    let mut world = World::plain();
    world.send_with("T", "a", &[]);
    world.pull_as(READER_GROUP, "T");
    world.advance(10_000);
    let saved = world.saved_tables().offsets.subscriptions;
    assert!(saved.iter().any(|row| row.group == READER_GROUP && row.topic == "T"));
    world.request(Request::Admin(Admin::DeleteTopic { topic: "T" }));
    assert!(world.broker.awaits_first_reader("T"));
}

#[test]
fn an_owed_message_is_copied_once_and_without_the_finished_queues_of_its_topic() {
    let mut world = World::plain();
    world.request(Request::UpdateTopic { config: topics::plain_config("T", 2, 6) });
    for (queue_id, body) in [(0, "first finished"), (0, "still owed"), (1, "later finished")] {
        world.request(Request::Send(SendMessage { queue_id, ..message("T", "", body.as_bytes()) }));
    }
    for queue_id in 0..2 {
        world.commit_for("G", QueueRef { topic: "T", queue_id }, 1);
    }
    world.pass_a_week();
    assert_eq!(["first finished", "still owed", "later finished"].map(|body| world.stores(body)), [false, true, false]);
    let parts = world.broker.log.store().parts.clone();
    world.pass_a_week();
    assert_eq!(world.broker.log.store().parts, parts);
    assert_eq!(world.read("T", 1), "1:still owed");
    world.commit_for("G", queue("T"), 2);
    world.run_retention(0, 10);
    assert!(world.broker.log.store().parts.is_empty());
}

#[test]
fn a_nearly_full_disk_deletes_no_owed_message() {
    let mut world = World::plain();
    world.send_large("T", 50);
    world.commit_for("G", queue("T"), 0);
    world.send_large("other", 50);
    for used in [88, 95] {
        (0..5).for_each(|_| world.run_retention(0, used));
        assert_eq!((world.min_max("T"), world.losses()), ((0, 50), vec![]));
    }
    assert!(world.min_max("other").0 > 0 && world.offer_message("T", &[]).is_err());
    world.run_retention(0, 50);
    world.send_large("T", 1);
}

#[test]
fn explicit_settings_delete_owed_messages_with_a_report() {
    for (settings, hours, used, cause) in
        [("fileReservedTime=72", 100, 80, "fileReservedTime ended"), ("cleanFileForciblyEnable=true", 0, 89, "disk")]
    {
        let mut world = World::plain();
        world.send_large("T", 50);
        world.commit_for("G", queue("T"), 0);
        world.request(Request::Admin(Admin::UpdateConfig { properties: Body(settings.as_bytes()) }));
        world.run_retention(hours, used);
        let losses = world.losses();
        assert!(
            matches!(&losses[..], [loss] if loss.starts_with("lost 40 messages") && loss.contains(cause)),
            "{losses:?}"
        );
    }
}

#[test]
fn shorter_reserved_time_deletes_nothing_for_a_day() {
    // This test covers guarantee CAT-8.
    for is_confirmed in [false, true] {
        let mut world = World::plain();
        world.broker.config.follows_catalog = true;
        world.send_large("T", 50);
        world.commit_for("G", queue("T"), 0);
        world.request(Request::Admin(Admin::UpdateConfig { properties: Body(b"fileReservedTime=1") }));
        let until = world.broker.settings.table.grace.as_ref().expect("a grace").until;
        assert_eq!(until - world.now.wall.0, 24 * 3_600_000);
        world.run_retention(20, 80);
        assert_eq!(world.min_max("T"), (0, 50));
        if is_confirmed {
            world.request(Request::DeleteExpired);
        } else {
            world.skip_wall(24 * 3_600_000);
            world.advance(60_000);
        }
        world.run_retention(20, 80);
        assert!(world.min_max("T").0 > 0, "confirmed: {is_confirmed}");
    }
}

#[test]
fn resolved_dead_letters_expire() {
    // With a retention on any topic, the resend log has a share of its own.
    let mut world = World::with_topic(BrokerConfig::default(), &[("reserve.time", "720")]);
    for body in ["a", "b", "c", "d"] {
        world.send_with("%DLQ%G", body, &[]);
    }
    for entry in [r#"["G",0,[[1,2],[3,4]]]"#, "not JSON", r#"["G",0,[[0,1]]]"#, r#"["H",0,[[0,9]]]"#] {
        world.send_with(RESEND_LOG, entry, &[]);
    }
    world.pass_a_week();
    assert_eq!((world.min_max("%DLQ%G"), world.min_max(RESEND_LOG)), ((2, 4), (0, 4)));
    assert!(world.backlogs()[0].contains("skylark dlq dismiss 'G' --all"), "{:?}", world.backlogs());
    world.hold = |_| false;
    world.send_with(RESEND_LOG, r#"["G",0,[[2,3]]]"#, &[]);
    world.pass_a_week();
    assert_eq!((world.min_max("%DLQ%G"), world.backlogs(), world.losses()), ((4, 4), vec![], vec![]));
}

#[test]
fn dead_letters_that_fill_the_store_can_be_dismissed() {
    for is_capped in [true, false] {
        let max_log_bytes = if is_capped { 4 << 20 } else { 0 };
        let mut world = World::new(BrokerConfig { max_log_bytes, ..BrokerConfig::default() });
        world.send_large("%DLQ%G", 70);
        if !is_capped {
            world.run_retention(0, 95);
        }
        world.fill("%DLQ%G");
        // This entry is as large as a refused message.
        let entry = format!(r#"["G",0,[[0,1000]]]{}"#, " ".repeat(50_000));
        world.offer(&Request::Send(message(RESEND_LOG, "", entry.as_bytes()))).expect("reserved space");
        world.run_retention(0, if is_capped { 10 } else { 95 });
        assert!(world.first_segment() > 0 && world.losses().is_empty(), "{is_capped}");
    }
}

#[test]
fn a_lite_topic_is_owed_until_its_groups_have_read_it_or_it_expires() {
    let mut world = World::with_topic(BrokerConfig::default(), &[("message.type", "LITE")]);
    world.send_lite("ann", "a");
    world.send_lite("ann", "b");
    world.send_lite("bob", "x");
    world.commit_for("G", queue(ANN), 1);
    assert_eq!(world.read(BOB, 0), "0:x");
    world.pass_a_week();
    assert_eq!([world.read(ANN, 0), world.read(ANN, 1), world.read(BOB, 0)], ["gap 1", "1:b", "0:x"]);
    world.commit_for("G", queue(ANN), 2);
    world.pass_a_week();
    assert_eq!(world.read(BOB, 0), "0:x");
    assert!(world.backlogs()[0].contains("no group tracks who has read"), "{:?}", world.backlogs());
    world.request(set_topic("T", &[("lite.topic.expiration", "60")]));
    world.pass_a_week();
    assert_eq!((world.broker.log.store().parts.len(), world.losses()), (0, vec![]));
}

#[test]
fn a_backlog_is_listed_early_and_stops_only_its_own_topic_until_it_is_released() {
    let mut world = World::new(BrokerConfig { max_log_bytes: 16 << 20, ..BrokerConfig::default() });
    world.send_large("T", 100);
    world.commit_for("G", queue("T"), 0);
    world.advance(MINUTE);
    let warning = "backlog, T: consumer group [G] has not yet committed the oldest messages of topic [T] (4.7 MiB, 31% of the store); consume them, or release them (`skylark group unsubscribe 'G' --topic 'T'`)";
    assert_eq!(world.backlogs(), [warning]);
    let (count, remark) = world.fill("T");
    assert!(remark.contains("consumer group [G]") && (175..190).contains(&count), "{count}: {remark}");
    world.send_large("other", 1000);
    assert!(world.backlogs()[0].starts_with("backlogFull, T") && !world.broker.limits.is_refusing);
    assert_eq!((world.min_max("T"), world.losses()), ((0, 100 + count as i64), vec![]));

    world.commit_for("G", queue("T"), 100 + count as i64);
    world.advance(10_000);
    world.send_large("T", 20);
    assert!(world.backlogs().is_empty() && world.events.contains(&ServerEvent::LogRecovered));
}

#[test]
fn a_refusal_names_the_largest_backlog() {
    let mut world = World::new(BrokerConfig { max_log_bytes: 16 << 20, ..BrokerConfig::default() });
    for (group, topic) in [("abandoned", "large"), ("workers", "jobs")] {
        world.send_large(topic, 1);
        world.commit_for(group, queue(topic), 0);
    }
    world.fill("large");
    let (_, remark) = world.fill("jobs");
    assert!(remark.contains("for topic [jobs]") && remark.contains("unsubscribe 'abandoned'"), "{remark}");
}

#[test]
fn a_mistyped_topic_is_listed_after_an_hour_and_an_abandoned_group_after_two_days() {
    let mut world = World::plain();
    world.send_with("ordres", "a", &[]);
    world.send_with("T", "a", &[]);
    world.commit_for("G", queue("T"), 0);
    for (hours, expected) in [(0, &[][..]), (1, &["topic delete 'ordres'"]), (47, &["group [G]", "[ordres]"])] {
        world.skip_wall(hours * HOUR);
        world.run_retention(0, 10);
        let listed = world.backlogs();
        assert!(
            listed.len() == expected.len() && listed.iter().zip(expected).all(|(it, part)| it.contains(part)),
            "{listed:?}"
        );
    }
}

#[test]
fn undoing_a_shortened_retention_leaves_no_loss() {
    let mut world = World::with_topic(BrokerConfig::default(), &[]);
    world.send_with("T", "a", &[]);
    world.commit_for("G", queue("T"), 0);
    world.pass_a_week();
    // The second retention is longer than the default, but shorter than the message's age.
    for hours in ["2", "100"] {
        world.request(set_topic("T", &[("reserve.time", hours)]));
        world.run_retention(0, 10);
        assert_eq!(world.read("T", 0), "0:a");
        world.request(set_topic("T", &[("reserve.time", "-1")]));
        world.pass_a_week();
        assert_eq!((world.read("T", 0), world.losses()), ("0:a".into(), vec![]));
    }

    world.request(set_topic("T", &[("reserve.time", "2")]));
    world.pass_a_week();
    assert_eq!((world.min_max("T"), world.losses().len()), ((1, 1), 1));
}

#[test]
fn a_size_limit_reports_the_owed_messages_in_the_parts_that_it_drops() {
    let mut world = World::with_topic(BrokerConfig::default(), &[("reserve.bytes", "1000000")]);
    world.send_large("T", 5);
    world.commit_for("G", queue("T"), 0);
    world.pass_a_week();
    world.send_large("T", 25);
    for _ in 0..7 {
        world.advance(10_000);
        world.answer_measurements(0, 10);
    }
    assert_eq!((world.min_max("T"), world.broker.losses.messages()), ((5, 30), 5));
}

#[test]
fn a_removed_queue_keeps_its_consumed_history() {
    let mut world = World::plain();
    let attributes = vec![("reserve.time".into(), "720".into())];
    world.request(Request::UpdateTopic {
        config: skylark_core::wire::types::TopicConfig { attributes, ..topics::plain_config("T", 2, 6) },
    });
    world.request(Request::Send(SendMessage { queue_id: 1, ..message("T", "", b"a") }));
    world.commit_for("G", QueueRef { topic: "T", queue_id: 1 }, 1);
    world.request(Request::UpdateTopic { config: topics::plain_config("T", 1, 6) });
    world.advance(MINUTE);
    assert_eq!(world.broker.topic_config("T").map(|config| config.read_queues), Some(2));
}

#[test]
fn a_default_log_limit_evicts_nothing() {
    let config = BrokerConfig { max_log_bytes: 8 << 20, is_log_limit_implied: true, ..BrokerConfig::default() };
    let mut world = World::new(config);
    assert!(world.fill("T").1.contains("no consumer has read"));
    assert_eq!((world.min_max("T").0, world.losses()), (0, vec![]));
}
