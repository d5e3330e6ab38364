//! Tests the state that the playground draws: Raft roles and logs, failed sends, and the samples of the timeline.

use super::Lab;
use super::preset_tests::{exec, world};

/// Starts a Raft group of three that receives 20 messages per second. Node 1 is the leader, and nodes 3 and 4 follow.
fn start_raft_group() -> Lab {
    let mut lab = Lab::default();
    for line in ["begin 7 topics 1 brokers 1 members 3 consumers 0", "advance 15000", "rate 20", "advance 2000"] {
        exec(&mut lab, line);
    }
    assert_eq!([1, 3, 4].map(|node| raft_status(&lab, node).role), ["leader", "follower", "follower"]);
    lab
}

fn raft_status(lab: &Lab, node: usize) -> skylark_broker::RaftStatus {
    world(lab).nodes[node].broker_status().and_then(|status| status.raft).expect("a Raft node is running")
}

#[test]
fn election_timer_runs_out_and_a_new_term_begins_in_the_log() {
    let mut lab = start_raft_group();
    // Stop sending, so that the entries of the first term stay in memory.
    exec(&mut lab, "rate 0");
    let old = raft_status(&lab, 1);
    assert!(raft_status(&lab, 3).election_elapsed_ms <= 200, "heartbeats reset the timer");
    let state = exec(&mut lab, "kill 1");
    assert!(state.contains(r#""runs":false,"final":{"role":"LEADER""#), "{state}");

    exec(&mut lab, "advance 800");
    let waiting = raft_status(&lab, 3);
    assert!((700..waiting.election_timeout_ms).contains(&waiting.election_elapsed_ms), "{waiting:?}");

    let state = exec(&mut lab, "advance 1500");
    for event in ["campaigns", "votes", "leads"] {
        assert!(state.contains(&format!("\"{event}\"")), "{event}: {state}");
    }
    let new = [3, 4].map(|node| raft_status(&lab, node)).into_iter().find(|status| status.role == "leader").unwrap();
    let [(_, first_term), (start, second_term)] = new.term_starts[..] else { panic!("{new:?}") };
    assert_eq!((first_term, second_term), (old.term, new.term));
    assert!(old.commit_index < start && start <= new.commit_index, "{old:?} {new:?}");
}

#[test]
fn sends_fail_without_a_quorum() {
    let mut lab = start_raft_group();
    assert_eq!(world(&lab).stats.failed, 0);
    for line in ["kill 3", "kill 4", "advance 100"] {
        exec(&mut lab, line);
    }
    let acked = world(&lab).stats.acked;
    for line in ["advance 5000", "rate 0", "advance 20000"] {
        exec(&mut lab, line);
    }
    let stats = world(&lab).stats;
    assert!(stats.failed >= 100, "{stats:?}");
    assert_eq!((stats.acked, stats.failed), (acked, stats.sent - acked));
}

#[test]
fn samples_do_not_depend_on_how_time_is_divided() {
    let samples = |step_ms: u64| {
        let mut lab = start_raft_group();
        let of_step = |_| {
            let state = exec(&mut lab, &format!("advance {step_ms}"));
            let list = state.split_once("\"samples\":[").and_then(|(_, rest)| rest.split_once("],\"version\""));
            list.expect("the state has samples").0.replace("],[", "][")
        };
        (0..2100 / step_ms).map(of_step).collect::<String>()
    };
    let at_once = samples(2100);
    assert_eq!(at_once.matches('[').count(), 8, "{at_once}");
    assert_eq!(samples(70), at_once);
}
