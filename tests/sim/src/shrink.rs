//! Minimizes a failing simulation scenario (a `Plan`), keeping each simplification only if the same failure still
//! occurs (SIM-3). Removes faults first, then sends, then reduces node counts and fault rates.

use crate::plan::Plan;
use crate::run_plan;

/// Simplifies a failing simulation scenario (`plan`) as long as it still violates the guarantee `id`. Returns the
/// smallest failing scenario found, and the number of scenarios tried.
pub fn shrink(plan: &Plan, id: &str, mut progress: impl FnMut(&Plan, u32)) -> (Plan, u32) {
    let mut best = plan.clone();
    let mut tried = 0;
    let mut fails = |plan: &Plan| {
        tried += 1;
        let fails = run_plan(plan.clone(), false).violation.is_some_and(|violation| violation.id == id);
        if fails {
            progress(plan, tried);
        }
        fails
    };
    // Steps after the violation do not matter.
    if let Some(at) = run_plan(best.clone(), false).violation.map(|violation| violation.at) {
        let mut shorter = best.clone();
        shorter.steps.retain(|step| step.at <= at);
        shorter.cluster.seconds = shorter.cluster.seconds.min(at / 1000 + 1);
        if fails(&shorter) {
            best = shorter;
        }
    }
    for faults in [true, false] {
        let mut chunk = best.steps.len().div_ceil(2);
        while chunk > 0 {
            let mut from = 0;
            while from < best.steps.len() {
                let mut shorter = best.clone();
                let mut index = 0;
                shorter.steps.retain(|step| {
                    index += 1;
                    !(from < index && index <= from + chunk) || step.kind.is_workload() == faults
                });
                if shorter.steps.len() < best.steps.len() && fails(&shorter) {
                    best = shorter;
                } else {
                    from += chunk;
                }
            }
            chunk /= 2;
        }
    }
    for (name, _) in best.cluster.settings() {
        let min = u64::from(matches!(
            name,
            "seconds" | "namesrvs" | "brokers" | "producers" | "consumers" | "groups" | "topics" | "queues" | "edges"
        ));
        if matches!(name, "seconds" | "segment" | "flush" | "latency" | "disk" | "work" | "prefetch" | "body" | "sync")
        {
            continue;
        }
        // A lower limit is a worse fault, so only try to remove the limit.
        let values =
            if matches!(name, "bandwidth" | "uplink" | "cap" | "center_cap" | "window" | "max_message" | "keys") {
                &[0][..]
            } else {
                &[min, 1, 2]
            };
        for value in values.iter().copied() {
            let mut smaller = best.clone();
            if let Some(setting) = smaller.cluster.setting(name).filter(|setting| value < **setting) {
                *setting = value;
                // A group without a consumer always violates DEL-1, which would hide the original failure.
                let has_empty_group = name == "consumers" && value < smaller.cluster.groups;
                // Only the default group keeps the messages for filters that it has not seen yet.
                let loses_default_group = name == "groups" && smaller.cluster.mixed > 0;
                if !has_empty_group && !loses_default_group && fails(&smaller) {
                    best = smaller;
                    break;
                }
            }
        }
    }
    (best, tried)
}
