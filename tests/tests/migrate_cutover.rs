//! Tests that the dry run of `skylark migrate` predicts the cutover, and that a run builds on the earlier ones.

use serde_json::{Value, json};
use skylark_tests::{Options, Server, TempDir, wait_for};

use crate::cli_migrate::{TIMEOUT, send, with_servers};

const GET_BROKER_RUNTIME_INFO: i32 = 28;
const GET_TOPIC_CONFIG: i32 = 351;
const UPDATE_AND_CREATE_TOPIC: i32 = 17;
const UPDATE_AND_GET_GROUP_FORBIDDEN: i32 = 353;

#[test]
fn only_unconsumed_messages_in_removed_queues_fail_the_cutover() {
    with_servers(|migration, old, new| {
        for topic in ["consumed", "unread"] {
            // Skylark's broker would keep a readable queue with unconsumed messages.
            old.create_topic(topic, 2);
            let more_writes = [
                ("topic", topic),
                ("defaultTopic", "TBW102"),
                ("readQueueNums", "2"),
                ("writeQueueNums", "4"),
                ("perm", "6"),
                ("topicFilterType", "SINGLE_TAG"),
                ("order", "false"),
            ];
            old.connect().call_ok(UPDATE_AND_CREATE_TOPIC, &more_writes);
            send(&old.broker, topic, 0, "", 1);
            send(&old.broker, topic, 3, "", 5);
            old.connect().commit("billing", topic, 3, if topic == "consumed" { 5 } else { 2 });
            old.create_topic(topic, 2);
        }
        let problem =
            "topic unread has 3 unconsumed messages in removed queues (queue 3 on broker-a); raise readQueueNums to 4";
        for flags in ["--dry-run", ""] {
            assert_warns(&migration.run(flags), problem);
            migration.assert_refused(&format!("--cutover {flags}"), &[problem]);
        }
        migration.run("--cutover --dry-run --allow unreadable");

        migration.at_source("topic update unread --read-queues 4");
        assert_eq!(migration.run("--cutover")["copied"], 5);
        assert_eq!((queue_counts(new, "consumed"), queue_counts(new, "unread")), ([2, 2], [4, 2]));
        assert_eq!(new.connect().group_offset("billing", "unread", 3), Some(2));
    });
}

#[test]
fn a_test_message_before_consumed_copies_fails_the_cutover_unless_it_is_skipped() {
    with_servers(|migration, old, new| {
        old.create_topic("orders", 1);
        send(&old.broker, "orders", 0, "", 100);
        old.connect().commit("billing", "orders", 0, 100);
        old.connect().commit("audit", "orders", 0, 50);
        migration.run("");
        send(&new.broker, "orders", 0, "UNIQ_KEY\u{1}SMOKE\u{2}", 1);
        send(&old.broker, "orders", 0, "", 210);
        migration.run("--cutover --dry-run");

        old.connect().commit("billing", "orders", 0, 300);
        let problem = "group billing would receive 200 consumed messages of orders again, after 1 message that this \
            migration did not copy (the first is SMOKE at offset 100 of orders, queue 0 on broker-a); pass --skip-existing";
        let predicted = migration.assert_refused("--cutover --dry-run", &[problem]);
        assert_eq!(predicted["offsets"], migration.assert_refused("--cutover", &[problem])["offsets"]);
        assert_warns(&migration.run(""), problem);
        assert_eq!(new.connect().group_offset("audit", "orders", 0), None);

        let row = &migration.run("--cutover --skip-existing")["offsets"][1];
        assert_eq!((&row["lag"], &row["repeated"]), (&json!(10), &json!(0)));
        let offsets = ["audit", "billing"].map(|group| new.connect().group_offset(group, "orders", 0));
        assert_eq!(offsets, [Some(50), Some(301)]);
    });
}

#[test]
fn a_test_message_in_a_lite_topic_is_found_too() {
    with_servers(|migration, old, new| {
        migration.at_source("topic create inbox --type LITE");
        migration.at_source("group create workers --attribute lite.bind.topic=inbox");
        let queue = "%LMQ%$inbox$ann";
        let name = "__LITE_TOPIC\u{1}ann\u{2}";
        send(&old.broker, "inbox", 0, name, 2);
        migration.run("");
        send(&new.broker, "inbox", 0, name, 1);
        send(&old.broker, "inbox", 0, name, 4);
        old.connect().commit("workers", queue, 0, 5);
        for flags in ["--cutover --dry-run", "--cutover"] {
            migration.assert_refused(flags, &["would receive 3 consumed messages of inbox again"]);
        }
        assert_eq!(migration.run("--cutover --skip-existing")["offsets"][0]["lag"], 1);
        assert_eq!(new.connect().group_offset("workers", queue, 0), Some(6));
    });
}

#[test]
fn created_topics_and_groups_follow_the_source_until_the_cutover() {
    with_servers(|migration, old, new| {
        let forbidden = |server: &Server, change: &[(&str, &str)]| {
            let fields = [&[("group", "billing"), ("topic", "orders")], change].concat();
            let body = server.connect().call_ok(UPDATE_AND_GET_GROUP_FORBIDDEN, &fields).body;
            serde_json::from_slice::<Value>(&body).expect("JSON")["readable"] == false
        };
        let assert_group = |settings: [&str; 3]| {
            let config = migration.at_destination("admin getConsumerConfig -g billing -o json");
            assert!(settings.iter().all(|setting| config.contains(setting)), "{config}");
        };
        migration.at_source("topic create orders --queues 2");
        migration.at_source("topic create scratch");
        migration.at_source("group create billing --retry-max-times 3");
        migration.at_source("group update billing --consume-enable false");
        assert!(forbidden(old, &[("readable", "false")]));
        send(&old.broker, "orders", 1, "", 3);
        old.connect().commit("billing", "orders", 1, 1);
        migration.run("");
        assert!(forbidden(new, &[]));

        migration.at_destination("group update billing --orderly true");
        migration.at_source("topic update orders --queues 4");
        migration.at_source("topic delete scratch --yes");
        migration.at_source("group update billing --consume-enable true --retry-max-times 5");
        assert!(!forbidden(old, &[("readable", "true")]));
        send(&old.broker, "orders", 3, "", 2);
        migration.run("--cutover --dry-run");
        assert_eq!(queue_counts(new, "orders"), [2, 2]);
        let report = migration.run("");
        assert_warns(&report, "(consumeMessageOrderly=true instead of false)");
        assert_warns(&report, "no longer has topic scratch");
        assert_eq!(migration.run("--cutover")["mapping"], json!([]));
        assert_eq!((queue_counts(new, "orders"), new.connect().max_offset("orders", 3)), ([4, 4], 2));
        assert_group([r#""consumeEnable":true"#, r#""retryMaxTimes":5"#, r#""consumeMessageOrderly":true"#]);
        assert!(!forbidden(new, &[]));

        migration.at_source("group update billing --consume-enable false");
        assert_warns(&migration.run("--cutover"), "consumeEnable=true instead of false");
    });
}

#[test]
fn the_queues_of_an_operators_topic_are_not_merged_after_the_source_has_grown() {
    with_servers(|migration, old, new| {
        old.create_topic("orders", 2);
        new.create_topic("orders", 2);
        migration.run("");
        old.create_topic("orders", 4);
        send(&old.broker, "orders", 3, "", 2);
        migration.assert_refused("", &["(4 on broker-a to 2 on broker-a), although it had the same layout"]);
        new.create_topic("orders", 4);
        assert_eq!(migration.run("--cutover")["mapping"], json!([]));
    });
}

#[test]
fn a_cutover_reads_only_the_queues_that_have_changed() {
    with_servers(|migration, old, new| {
        for topic in ["busy", "idle"] {
            old.create_topic(topic, 8);
            for queue in 0..8 {
                send(&old.broker, topic, queue, "", 20);
                old.connect().commit("billing", topic, queue, 15);
            }
        }
        let estimate = |flags| {
            let report = migration.run(flags);
            (report["uncopied"].as_u64(), report["downtimeSeconds"].is_u64())
        };
        assert_eq!(estimate("--dry-run"), (Some(320), false));
        migration.run("");
        send(&old.broker, "busy", 5, "", 2);
        assert_eq!(estimate("--cutover --dry-run"), (Some(2), true));

        let before = served_messages(old);
        let report = migration.run("--cutover");
        assert_eq!((&report["copied"], &report["topics"][1]["destination"]), (&json!(2), &json!(160)));
        // The bridge and the comparison each read the last old message of the changed queue too.
        assert_eq!((served_messages(old) - before, &report["inspected"]), (3, &json!(3)));
        assert_eq!(new.connect().group_offset("billing", "idle", 7), Some(15));
    });
}

#[test]
fn a_cutover_reads_only_the_timers_that_are_new_or_pending() {
    with_servers(|migration, old, _| {
        let day = |number: u32| format!("TIMER_DELAY_SEC\u{1}86400\u{2}UNIQ_KEY\u{1}{number}\u{2}");
        old.create_topic("orders", 1);
        old.create_topic("acks", 1);
        for number in 0..2 {
            send(&old.broker, "orders", 0, &day(number), 1);
            send(&old.broker, "acks", 0, "TIMER_DELAY_MS\u{1}300\u{2}", 100);
        }
        let run = |flags: &str| {
            let report = migration.run(&format!("--exclude acks {flags}"));
            (report["inspected"].as_u64().expect("a number"), report)
        };
        assert_eq!(run("").0, 202);
        // The broker's checkpoint follows its deliveries.
        wait_for("a run that skips the delivered timers", TIMEOUT, || (run("").0 < 10).then_some(()));
        send(&old.broker, "orders", 0, &day(2), 1);
        let (inspected, report) = run("--cutover");
        assert!(inspected < 10 && report["moved"] == 3, "{report}");
    });
}

#[test]
fn a_write_only_topic_does_not_stop_the_other_topics() {
    with_servers(|migration, old, new| {
        for topic in ["orders", "sink", "unused"] {
            old.create_topic(topic, 1);
        }
        send(&old.broker, "orders", 0, "", 2);
        send(&old.broker, "sink", 0, "", 3);
        migration.at_source("topic update sink --perm w");
        migration.at_source("topic update unused --perm w");
        migration.assert_refused("--exclude snk", &["no application topic snk; check --exclude"]);
        migration.assert_refused("--topic sink --exclude sink", &["no topic is left"]);
        assert_eq!(migration.run("--exclude sink")["copied"], 2);
        assert!(!new.connect().topics().to_string().contains("sink"));

        let problem = "topic sink has 3 unconsumed messages in write-only queues (queue 0 on broker-a)";
        assert_warns(&migration.run(""), problem);
        migration.assert_refused("--cutover --dry-run", &[problem]);
        migration.run("--cutover --allow unreadable");
        migration.at_source("topic update sink --perm rw");
        assert_eq!(migration.run("--cutover")["copied"], 3);
    });
}

#[test]
fn a_broker_with_the_settings_of_tiered_storage_warns_at_startup_and_in_status() {
    let dir = TempDir::new();
    let file = dir.join("broker.conf");
    let settings =
        "messageStorePlugIn=org.apache.rocketmq.tieredstore.TieredMessageStore\ntieredStoreFileReservedTime=720\n";
    std::fs::write(&file, settings).expect("write the settings");
    let server = Server::start(&dir, &Options::default().with(&["--config", &file.display().to_string()]));
    let status = crate::cli_migrate::Migration { from: &server.namesrv, to: "" }.at_source("status");
    for text in [server.stderr(), status] {
        assert!(text.contains("tiered storage") && text.contains("skylark migrate"), "{text}");
    }
}

#[track_caller]
fn assert_warns(report: &Value, warning: &str) {
    assert!(report["warnings"].to_string().contains(warning), "{report}");
}

/// Returns the numbers of read and write queues.
fn queue_counts(server: &Server, topic: &str) -> [u64; 2] {
    let body = server.connect().call_ok(GET_TOPIC_CONFIG, &[("topic", topic)]).body;
    let config: Value = serde_json::from_slice(&body).expect("JSON");
    ["readQueueNums", "writeQueueNums"].map(|key| config[key].as_u64().expect("a number"))
}

/// Returns the number of messages that a bridge or a consumer has read from a broker.
fn served_messages(server: &Server) -> u64 {
    let info: Value =
        serde_json::from_slice(&server.connect().call_ok(GET_BROKER_RUNTIME_INFO, &[]).body).expect("JSON");
    info["table"]["msgGetTotalTodayNow"].as_str().and_then(|total| total.parse().ok()).expect("a number")
}
