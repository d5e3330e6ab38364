//! Formats the reports of bridges.

use serde_json::{Value, json};
use skylark_core::wire::body::bridge::{BridgeStatus, BridgedTopic};

use crate::terminal::table::{Cell, Table, Tone};

pub(crate) fn table(bridges: &[&BridgeStatus]) -> Table {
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
pub(crate) fn format_age(ms: u64) -> String {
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
