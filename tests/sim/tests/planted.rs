//! Checks that the simulator detects every planted (deliberately injected) bug (SIM-8). Each bug needs a seed that
//! fails with the bug and passes without it.
#![cfg(feature = "planted")]

use skylark_core::planted::{Bug, choose};
use skylark_sim::plan::Plan;
use skylark_sim::run_plan;

/// Generates a simulation scenario from a seed and a duration in seconds.
type PlanFn = fn(u64, u64) -> Plan;

/// For each planted bug, a scenario generator and a seed that detects the bug in a five-minute run.
///
/// After a change to the product or the generator, a seed may no longer detect its bug. The test then tries seeds 0 to
/// 999, which is slow. To find new seeds, run `cargo xtask sim --planted all --minutes 5 --seeds 1000`.
const DETECTING_SEEDS: &[(Bug, PlanFn, u64)] = &[
    (Bug::AckBeforeFlush, Plan::new, 9),
    (Bug::AckAfterFailedFlush, Plan::new, 35),
    (Bug::AckOverHole, Plan::new, 2),
    (Bug::ShowBeforeFlush, Plan::new, 6),
    (Bug::CutTooMuch, Plan::new, 0),
    (Bug::TornTailIsDamage, Plan::new, 0),
    (Bug::DamageIsTornTail, Plan::new, 25),
    (Bug::SegmentWithoutName, Plan::new, 1),
    (Bug::FlushOneSegment, Plan::new, 13),
    (Bug::CommitTooFar, Plan::new, 0),
    (Bug::SkipOnWake, Plan::new, 0),
    (Bug::TagsLost, Plan::new, 4),
    (Bug::LockForAll, Plan::new, 10),
    (Bug::EarlyDelay, Plan::new, 6),
    (Bug::LostDelay, Plan::new, 2),
    (Bug::HalfVisible, Plan::new, 2),
    (Bug::ForgottenPop, Plan::new, 2),
    (Bug::LogsNotCompared, Plan::new, 1),
    (Bug::AckBeforeCopy, Plan::new, 1),
    (Bug::AckBeforeMajority, Plan::new, 2),
    (Bug::ReportBeforeFlush, Plan::new, 2),
    (Bug::ShowBeforeMajority, Plan::drill, 1),
    (Bug::HeldOffsetsAgain, Plan::new, 4),
    (Bug::VoteNotSaved, Plan::storm, 12),
    (Bug::EmptyMemberVotes, Plan::storm, 0),
    (Bug::BelieveMemory, Plan::drill, 0),
    (Bug::AckWhatWasCut, Plan::drill, 1),
    (Bug::EmptiedQueuesAgain, Plan::drill, 2),
    (Bug::CutComesBack, Plan::drill, 15),
    (Bug::ProgressAhead, Plan::drill, 5),
    (Bug::VoteTwice, Plan::new, 2),
    (Bug::StaleLeader, Plan::drill, 11),
    (Bug::LogWithoutTopics, Plan::new, 2),
    (Bug::DeliverAgain, Plan::drill, 4),
    (Bug::RecallTooLate, Plan::drill, 4),
    (Bug::UsersNotReplicated, Plan::drill, 4),
    (Bug::PopAcksNotReplicated, Plan::drill, 4),
    (Bug::NoReconnect, Plan::new, 5),
    (Bug::LocksNotReplicated, Plan::drill, 99),
    (Bug::LightOffsetsReused, light, 0),
    (Bug::LightEntriesLost, light, 0),
    (Bug::LightGapUnreported, light, 2),
    (Bug::LaneEndIgnored, Plan::edge, 2),
    (Bug::LaneOpenedEarly, reconnect_during_flush, 1),
    (Bug::BridgeResumesFromCommit, Plan::edge, 0),
    (Bug::BridgeIgnoresFingerprint, Plan::edge, 4),
    (Bug::BridgeIgnoresVia, Plan::edge, 0),
    (Bug::BridgePipelinesByKey, Plan::edge, 9),
    (Bug::HoldNeedsCommit, Plan::edge, 17),
    (Bug::CatalogLastWriteWins, Plan::catalog, 20),
    (Bug::CatalogSavedFirst, Plan::catalog, 61),
    (Bug::ConsumedHistoryDeleted, retentions, 0),
    (Bug::FilterDiscardsJobs, Plan::new, 9),
];

fn light(seed: u64, seconds: u64) -> Plan {
    Plan::new(seed, seconds).with_light_queues()
}

fn retentions(seed: u64, seconds: u64) -> Plan {
    Plan::new(seed, seconds).with_retentions()
}

/// Returns a plan in which a bridge reconnects while the center is still flushing its last batch.
fn reconnect_during_flush(seed: u64, _seconds: u64) -> Plan {
    let cluster = "seconds 30 namesrvs 1 brokers 1 groups 1 queues 1 segment 64 flush 500 latency 200 disk 1000 sync 1";
    let steps = "1000 publish 3 1 800\n10000 slow 1 5000 1000\n10000 publish 3 3 800\n10100 reset 4 0 0";
    Plan::parse(&format!("seed {seed}\nshape {cluster} edges 1\n{steps}")).expect("the plan is valid")
}

#[test]
fn every_planted_bug_is_detected() {
    for bug in Bug::ALL {
        assert!(DETECTING_SEEDS.iter().any(|(found, ..)| found == bug), "{} has no seed", bug.name());
    }
    for (bug, generate, seed) in DETECTING_SEEDS {
        let detects = |seed: &u64| {
            let run = || run_plan(generate(*seed, 300), false).violation;
            choose(Some(*bug));
            let with_bug = run();
            choose(None);
            with_bug.is_some() && run().is_none()
        };
        assert!(
            [*seed].into_iter().chain(0..1000).any(|seed| detects(&seed)),
            "none of 1,000 seeds detects {}",
            bug.name()
        );
    }
}
