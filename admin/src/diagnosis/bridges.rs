//! Checks the bridges and edges that report to a cluster's brokers, and the log cap that their unsent messages can fill.

use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus};

use super::survey::{Details, Survey};
use super::{Problem, abbreviate};
use crate::pluralize;

/// Returns each bridge once. A bridge reports to every master, so a master that it cannot reach has an outdated report.
pub fn collect(survey: &Survey) -> Vec<&BridgeStatus> {
    let mut bridges = OrdMap::new();
    for (_, details) in survey.sets.iter().flat_map(super::survey::ReplicaSet::responding) {
        for bridge in &details.bridges {
            let known = bridges.entry(&bridge.name).or_insert(bridge);
            if known.topics.iter().any(|topic| topic.state == BridgeState::Stopped) {
                *known = bridge;
            }
        }
    }
    bridges.into_values().collect()
}

/// Reports the most severe state of each bridge. Of the topics in that state, it names the one with the highest lag.
pub(super) fn check(survey: &Survey, problems: &mut Vec<Problem>) {
    for BridgeStatus { name, topics, .. } in collect(survey) {
        let Some(worst) = topics.iter().max_by_key(|topic| (topic.state, topic.lag)) else { continue };
        let (kind, fault, remedy) = match worst.state {
            BridgeState::Synced | BridgeState::Copying | BridgeState::Connecting => continue,
            BridgeState::Offline => ("bridge-offline", "is offline", "restore the link; the bridge resumes by itself"),
            BridgeState::Paused => ("bridge-paused", "is paused", "remove the cause; the bridge resumes by itself"),
            BridgeState::Conflict => {
                ("bridge-conflict", "shares its name with another bridge", "give each device its own bridge.name")
            }
            BridgeState::Stopped => (
                "bridge-stopped",
                "is not running",
                "start it, or release the messages that it holds with `skylark bridge --bridge-name NAME --remove`",
            ),
        };
        let error = worst.error.as_ref().filter(|_| worst.state != BridgeState::Stopped);
        let cause = error.map_or_else(String::new, |error| format!(" (topic {}): {error}", worst.source));
        problems.push(Problem::degraded(kind, name, format!("bridge {name} {fault}{cause}"), remedy));
    }
}

/// Returns whether a broker refuses sends because messages that it must keep fill its log.
pub(super) fn is_log_full(details: &Details) -> bool {
    details.statistic("logFull") == Some(true)
}

/// Returns the kind, the fault and the remedy of each problem with a broker's log cap.
pub(super) fn cap_problems(details: &Details) -> Vec<(&'static str, String, &str)> {
    const REMEDY: &str = "let the bridge or group catch up, or raise maxLogBytes";
    let mut problems = Vec::new();
    if is_log_full(details) {
        let refused = pluralize(details.statistic::<u64>("refusedSends").unwrap_or(0), "send");
        let reason = details.runtime.get("logFullReason").and_then(|reason| reason.split_once("; "));
        let (cause, remedy) = reason.unwrap_or(("messages that it must keep fill its log", REMEDY));
        problems.push(("log-full", format!("has refused {refused}, because {cause}"), remedy));
    }
    for (key, reason) in &details.runtime {
        if let Some((topic, (cause, remedy))) = key.strip_prefix("bridgeBlocked, ").zip(reason.split_once("; ")) {
            problems.push(("bridge-blocked", format!("has paused a bridge to topic {topic}, because {cause}"), remedy));
        }
    }
    // The count lasts until a restart, so it is a problem only while a bridge is still behind.
    let is_behind = details.bridges.iter().flat_map(|bridge| &bridge.topics).any(|topic| !topic.state.is_up());
    if let Some(dropped @ 1..) = details.statistic::<u64>("droppedMessages").filter(|_| is_behind) {
        let fault = format!("has dropped {} since it started (whenLogFull)", pluralize(dropped, "unsent message"));
        problems.push(("messages-dropped", fault, REMEDY));
    }
    problems
}

/// Edges only cause warnings, because a center is healthy without them.
pub(super) fn check_edges(survey: &Survey, problems: &mut Vec<Problem>) {
    let edges = survey.edges();
    for health in ["offline", "failing", "behind"] {
        let affected = edges.iter().filter(|state| state.edge.health.name() == health);
        let names: Vec<_> = affected.map(|state| state.edge.report.name.clone()).collect();
        if !names.is_empty() {
            let subject = abbreviate(&names);
            let message = format!("{} {health}: {subject}", pluralize(names.len(), "edge"));
            let problem = Problem::degraded("edges-unhealthy", &subject, message, "run: skylark edge list --unhealthy");
            problems.push(problem.into_warning().with("cause", health).with("count", names.len()));
        }
    }
}
