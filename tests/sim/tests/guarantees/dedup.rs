//! Checks that a Raft group stores each send once through lost acknowledgments and leader changes (DEL-18).

use skylark_sim::plan::{Plan, Step, StepKind};
use skylark_sim::run_plan;

const SETTINGS: &str = "namesrvs 1 brokers 1 producers 1 consumers 1 groups 1 poppers 0 slaves 0 members 3 in_sync 0 topics 1 queues 4 segment 1024 ordered 0 body 40 retries 5 latency 2000 disk 1000 work 1 nack 0 split 0 reset 0 clog 0";
const PRODUCER: u64 = 2;
const MEMBERS: [u64; 3] = [1, 4, 5];

#[test]
fn unmodified_producer_stores_no_duplicate_on_a_topic_with_the_attribute() {
    let mut plan = Plan::new(57, 0);
    assert!(plan.cluster.apply_settings(SETTINGS));
    plan.cluster.seconds = 560;
    let step = |at, kind, a, b, c| Step { at, kind, a, b, c };
    plan.steps = vec![step(10_000, StepKind::SetTopic, 1, 0, 6 + 16)];
    for n in 0..540 {
        let at = 15_000 + n * 1000;
        let member = MEMBERS[n as usize / 6 % 3];
        let (fault, node) = if n % 6 == 0 { (StepKind::Kill, member) } else { (StepKind::Reset, PRODUCER) };
        plan.steps.extend([step(at, StepKind::Send, 0, 8, 0), step(at + 3 + n % 5, fault, node, 3000, 0)]);
    }
    let outcome = run_plan(plan, false);
    assert_eq!(outcome.violation, None);
    let coverage = &outcome.coverage.0;
    assert!(coverage["retry to a topic with message.dedup"] >= 1000, "{coverage:?}");
    assert!(coverage["Raft group elected a new leader"] >= 20, "{coverage:?}");
}
