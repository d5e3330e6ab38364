//! The bridges that report to a cluster's brokers, and the log cap that their unsent messages can fill.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus, BridgedTopic};

use super::diagnosis::Problem;
use super::survey::{Details, Survey};
use crate::cli::pluralize;
use crate::cli::table::{Cell, Table, Tone};

/// Returns each bridge once. A bridge reports to every master, so a master that it cannot reach has an outdated report.
pub(super) fn collect(survey: &Survey) -> Vec<&BridgeStatus> {
    let mut bridges = BTreeMap::new();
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
                "start it, or release the messages that it holds with `skylark bridge --remove`",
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

pub(in crate::cli) fn table(bridges: &[&BridgeStatus]) -> Table {
    let mut table =
        Table::new(&["BRIDGE", "DIRECTION", "TOPIC", "STATE", "LAG", "AGE", "COPIED", "DEAD LETTERS", "LOST"]);
    let fault_count = |count: u64| Cell::from(count).tone(if count > 0 { Tone::Warning } else { Tone::Plain });
    for bridge in bridges {
        for topic in &bridge.topics {
            let BridgedTopic { source, destination, .. } = topic;
            table.row([
                (&bridge.name).into(),
                topic.direction.name().into(),
                if source == destination { source.into() } else { format!("{source}:{destination}").into() },
                Cell::from(topic.state.name()).tone(if topic.state.is_up() { Tone::Good } else { Tone::Warning }),
                topic.lag.into(),
                topic.age_ms.map(|ms| Cell::number(format_age(ms))).into(),
                topic.copied.into(),
                fault_count(topic.dead_lettered),
                fault_count(topic.lost),
            ]);
        }
    }
    table
}

/// Formats a duration in the largest unit of which it has at least two.
pub(in crate::cli) fn format_age(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m")];
    let (unit_ms, unit) = units.into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms).unwrap_or((1000, "s"));
    format!("{}{unit}", ms / unit_ms)
}

pub(super) fn to_json(bridge: &BridgeStatus) -> Value {
    let topics = bridge.topics.iter().map(|topic| {
        json!({
            "direction": topic.direction.name(),
            "source": topic.source,
            "destination": topic.destination,
            "state": topic.state.name(),
            "exactlyOnce": topic.exactly_once,
            "lag": topic.lag,
            "ageMs": topic.age_ms,
            "error": topic.error,
            "copied": topic.copied,
            "skipped": topic.skipped,
            "deadLettered": topic.dead_lettered,
            "lost": topic.lost,
        })
    });
    json!({ "name": bridge.name, "remote": bridge.remote, "topics": topics.collect::<Value>() })
}
