//! Tests of the plan generators and the text format.

use super::*;

#[test]
fn plan_round_trips_through_text() {
    for seed in 0..50 {
        for plan in [Plan::new(seed, 600), Plan::edge(seed, 600)] {
            assert_eq!(Plan::parse(&plan.to_string()), Ok(plan));
        }
    }
    assert!(Plan::parse("seed 1\n5 explode 1 2 3").is_err_and(|error| error.contains("line 2")));
    assert!(Plan::parse("shape brokers").is_err());
}

#[test]
fn seeds_cover_all_step_kinds() {
    // This test covers guarantee SIM-2.
    let mut plans: Vec<Plan> = (0..200).map(|seed| Plan::new(seed, 600)).collect();
    plans.extend((0..20).map(|seed| Plan::new(seed, 600).with_light_queues()));
    plans.extend((0..200).map(|seed| Plan::new(seed, 600).with_operator()));
    plans.extend((0..20).map(|seed| Plan::new(seed, 600).with_retentions()));
    plans.extend((0..100).map(|seed| Plan::edge(seed, 600)));
    plans.extend((0..20).map(|seed| Plan::catalog(seed, 600)));
    plans.extend((0..20).map(|seed| Plan::commands(seed, 600)));
    assert!(plans.iter().filter(|plan| plan.is_fault_free()).count() > 20);
    // Only scenarios remove a bridge.
    for kind in StepKind::ALL.iter().filter(|kind| **kind != StepKind::RemoveBridge) {
        let count = plans.iter().filter(|plan| plan.steps.iter().any(|step| step.kind == *kind)).count();
        assert!(count > 5, "{} in {count} of 200", kind.name());
    }
    for name in ["bandwidth", "hostnames", "wildcard", "ntp", "large_fragments"] {
        let is_set = |plan: &&Plan| plan.cluster.settings().iter().any(|(key, value)| *key == name && *value > 0);
        let count = plans.iter().filter(is_set).count();
        assert!(count > 5, "{name} in {count} of 200");
    }
}
