//! Scenarios for bridges. The oracle checks BRG-1 to BRG-8 in each, and the coverage points show that the scenario
//! reached the situation that it is named after.
//!
//! Node 1 is the center's broker. Without replicas, nodes 2, 3 and 4 are the first edge's NameServer, broker and bridge.
//! The last argument of `publish` is the body size followed by two digits: the style and the stream. Stream 0 is outbound,
//! stream 1 is inbound, and stream 2 goes both ways.

use skylark_sim::plan::Plan;
use skylark_sim::run_plan;

const CLUSTER: &str = "seconds 20 namesrvs 1 brokers 1 groups 1 queues 1 segment 64 flush 500 latency 200 disk 100 ntp 1 \
                       edges 1 uplink_latency 20";

/// Runs the steps, which are separated by semicolons, and returns the count of each coverage point.
fn run(settings: &str, steps: &str) -> impl Fn(&str) -> u64 + use<> {
    let text = format!("seed 1\nshape {CLUSTER} {settings}\n{}", steps.replace(';', "\n"));
    let outcome = run_plan(Plan::parse(&text).expect("the plan is valid"), false);
    assert_eq!(outcome.violation, None, "{text}");
    move |point| outcome.coverage.0.get(point).copied().unwrap_or(0)
}

#[test]
fn link_can_fail_after_every_byte_of_a_batch_and_its_response() {
    // In each direction: a reset, and late delivery. The loop ends at the first byte beyond the exchange.
    for kind in [0, 1, 6000, 6001] {
        let is_cut = |bytes: &u64| {
            let steps = format!("1000 publish 3 1 800; 8000 sever 0 {bytes} {kind}; 8001 publish 3 2 810");
            let count = run("seconds 9", &steps);
            assert_eq!(count("messages copied"), 4, "three messages and the probe");
            count("uplink failed") == 1
        };
        let bytes = (0..10_000).take_while(is_cut).count();
        assert!(bytes > 100, "the exchange has only {bytes} bytes");
    }
}

#[test]
fn bridge_steps_back_when_its_source_reuses_offsets() {
    // All messages have the same key, so only their store times tell the old records from the new ones.
    for (broker, stream) in [(3, 0), (1, 1)] {
        for (fault, new_messages) in [("restore", 2), ("restore", 5), ("restore", 9), ("wipe", 20)] {
            let steps = format!(
                "1000 publish {broker} 5 80{stream}; 5000 backup {broker} 0 0; 6000 publish {broker} 5 80{stream};
                 39000 offline 0 8000 0; 40000 {fault} {broker} 500 0; 42000 publish {broker} {new_messages} 80{stream}"
            );
            let count = run("seconds 50 streams 2 keys 1", &steps);
            assert!(count("bridge stepped back to a reused offset") > 0, "{steps}");
            assert_eq!(count("messages copied"), 10 + new_messages + 2, "{steps}");
        }
    }
}

#[test]
fn search_by_key_skips_no_message_that_arrives_while_it_runs() {
    // The restored queue is shorter than the bridge's position, and grows past it while the bridge waits for the index.
    let steps =
        "1000 publish 1 1 802; 15000 backup 3 0 0; 16000 publish 3 2 802; 25000 restore 3 50 0; 26500 publish 3 5 802";
    let count = run("seconds 30 streams 4 no_lanes 1", steps);
    assert_eq!(count("messages copied"), 1 + 2 + 5 + 3);
}

#[test]
fn bridge_resends_what_its_destination_lost() {
    for (source, destination, stream) in [(3, 1, 0), (1, 3, 1)] {
        let steps = format!(
            "1000 publish {source} 5 80{stream}; 39000 backup {destination} 0 0; 40000 publish {source} 7 80{stream};
             45000 restore {destination} 500 0"
        );
        assert_eq!(run("seconds 50 streams 2", &steps)("message copied again after its destination lost it"), 7);
    }
}

#[test]
fn edge_that_returns_after_a_month_repeats_nothing() {
    // Messages that no bridge copies fill the center's log, so that retention deletes the lane's entries there. The
    // edge still has all its messages, because they are in its newest segment.
    let steps = "1000 publish 3 10 800; 10000 offline 0 100000 0; 11000 publish 1 60 400003; 12000 publish 3 3 800;
                 20000 age 0 720 0; 90000 outage 0 1000 0";
    for (center, edge_broker) in [("", 3), ("slaves 1", 4), ("members 3", 5)] {
        let steps = steps.replace("publish 3", &format!("publish {edge_broker}"));
        let count = run(&format!("seconds 110 retention 72 {center}"), &steps);
        assert!(count("retention deleted segments") > 0 && count("lane carried past retention") > 0, "{center}");
        assert_eq!(count("messages copied"), 14, "{center}");
    }
}

#[test]
fn lane_follows_a_raft_truncation() {
    // The leader stores a batch that it cannot replicate, and loses it to the next leader.
    let truncations = [1, 2, 3].map(|node| {
        let others = (0b1110 & !(1 << node)) * 2 + 1;
        let steps = format!("5000 publish 5 5 800; 35000 cut {} 12000 {others}; 35001 publish 5 5 800", 1 << node);
        let count = run("seconds 55 members 3", &steps);
        assert_eq!(count("messages copied"), 11);
        count("Raft group elected a new leader")
    });
    assert!(truncations.iter().any(|count| *count > 0));
}

#[test]
fn unreplicated_messages_are_not_confirmed_to_the_bridge() {
    // The master has ten messages that its slave lacks. If the bridge committed them, the sends to another topic would
    // push them out of the edge's capped log before the slave replaces the master.
    let steps = "2000 publish 4 1 800; 15000 cut 2 80000 9; 16000 publish 4 10 400000; 60000 publish 4 60 400003;
                 70000 publish 4 60 400003; 90000 wipe 1 500 0";
    let count = run("seconds 100 slaves 1 in_sync 2 cap 4", steps);
    assert_eq!(count("slave promoted to master"), 1);
    assert_eq!(count("messages copied"), 12);
}

#[test]
fn lane_that_has_nothing_left_to_send_clears_its_error() {
    // A refusal makes the lane probe. After the restart, it finds only a message that it must skip.
    let steps = "1000 publish 1 1 802; 5000 publish 3 1 500002; 15000 kill 3 1000 0; 15500 publish 1 1 802";
    assert_eq!(run("streams 4 no_lanes 1 max_message 4", steps)("bridge dead-lettered a message"), 1);
}

#[test]
fn cloned_devices_report_their_shared_name() {
    let sends = (1..40).map(|second| format!("{second}000 publish {} 1 800", 3 + 3 * (second % 2)));
    let steps = sends.collect::<Vec<_>>().join(";");
    assert!(run("seconds 60 edges 2 clones 1", &steps)("bridge reported a name conflict") > 0);
    assert_eq!(run("seconds 60 edges 2", &steps)("bridge reported a name conflict"), 0);
}

#[test]
fn topic_in_both_directions_is_once_on_each_broker() {
    let count = run("edges 2 streams 4", "1000 publish 1 1 802; 1000 publish 3 1 802; 1000 publish 6 1 802");
    // Each message gets two copies. The final check sends one message per hop: 4 to this topic, and 2 to stream 0.
    assert_eq!(count("messages copied"), 2 * (3 + 4) + 2);
}

#[test]
fn ring_of_three_ends() {
    // This message and the three of the final check each pass all three bridges once.
    let count = run("edges 3 topology 1", "1000 publish 3 1 800");
    assert_eq!((count("messages copied"), count("loop ended")), (12, 4));
}

#[test]
fn backlog_outlives_retention_and_a_full_disk_and_leaves_without_a_new_send() {
    let steps = "5000 offline 0 95000 0; 6000 publish 3 60 400000; 10000 age 0 720 0; 20000 full 3 75000 0; 21000 publish 3 60 400000";
    for standalone in [0, 1] {
        let count = run(&format!("seconds 100 retention 72 standalone {standalone}"), steps);
        assert!(count("disk full") > 0 && count("messages copied") > 60);
        assert_eq!(count("message without a hold expired before it was copied"), 0);
    }
}

#[test]
fn capped_log_refuses_sends_or_drops_and_counts_its_oldest_messages() {
    let sends = (6..26).map(|second| format!("{second}000 publish 3 10 400000"));
    let steps = format!("5000 offline 0 25000 0; {}", sends.collect::<Vec<_>>().join(";"));
    for drops in [0, 1] {
        let count = run(&format!("seconds 30 cap 4 drop_oldest {drops}"), &steps);
        assert_eq!(count("held message dropped") > 100, drops == 1);
        assert_eq!(count("send refused at the cap") > 100, drops == 0);
    }
}

#[test]
fn removing_a_bridge_ends_its_hold() {
    let steps = "5000 offline 0 95000 0; 6000 publish 3 60 400000; 10000 age 0 720 0; 20000 remove-bridge 0 0 0";
    for standalone in [0, 1] {
        let count = run(&format!("seconds 100 retention 72 standalone {standalone}"), steps);
        assert!(count("message without a hold expired before it was copied") > 40);
    }
}

#[test]
fn largest_message_crosses_a_link_of_50_kbit_per_second() {
    for steps in ["1000 publish 3 1 419430400", "1000 publish 1 1 419430401"] {
        let count = run("segment 8192 streams 2 uplink 6", steps);
        assert_eq!(count("large message copied"), 1);
        assert!(count("seconds to catch up") < 1_000, "a transfer of 700 s was repeated");
    }
}

#[test]
fn move_resends_what_a_restored_center_lost_while_the_edge_was_offline() {
    let steps = "1000 publish 3 5 800; 9000 backup 1 0 0; 10000 publish 3 7 800; 20000 offline 0 60000 0;
                 21000 restore 1 500 0; 25000 move-center 0 0 1";
    for successor in [1, 2] {
        let count = run(&format!("seconds 80 successor {successor}"), steps);
        assert_eq!((count("center moved"), count("message copied again after its destination lost it")), (1, 7));
    }
}

#[test]
fn edge_reports_messages_that_expired_in_a_topic_that_it_has_never_read() {
    let settings = "seconds 100 streams 2 retention 72";
    let steps = "5000 offline 0 90000 0; 6000 publish 1 60 400001; 10000 age 0 720 0";
    assert_eq!(run(settings, steps)("bridge reported the offset of a lost message"), 45);
    // A move takes the offsets with it, whether or not it keeps the broker's name and the center's address.
    for (successor, keeps_address) in [(1, 0), (1, 1), (2, 0), (2, 1)] {
        let steps = format!("{steps}; 70000 move-center 0 0 {keeps_address}");
        let count = run(&format!("{settings} successor {successor}"), &steps);
        assert_eq!(count("bridge reported the retirement of a lost message's broker"), 45);
    }
}

#[test]
fn edge_reports_copies_that_it_cannot_find_at_a_center_without_lanes() {
    // The center has deleted other messages of the queue, so the lost copies could have expired too.
    let steps = "1000 publish 1 40 400000; 3000 publish 1 20 400000; 5000 publish 1 20 400000; 20000 backup 1 0 0;
                 21000 publish 3 5 800; 40000 restore 1 500 0";
    let count = run("seconds 100 center_cap 4 no_lanes 1", steps);
    assert_eq!(count("bridge reported that it does not resend a confirmed message"), 5);
}
