//! The commands that show a cluster's recent past: `brokerHistory` and `departedBrokers`.

use serde_json::{Value, json};
use skylark_core::time::Unix;

use crate::{CommandError, CommandOutput, Invocation};

const MINUTE_MS: i64 = 60_000;

pub(super) async fn broker_history(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let since = cmd.get("timestamp").map(|_| cmd.parsed("timestamp", 0)).transpose()?;
    // As in the other commands, -1 stands for the end.
    let since = since.map(|ms| Unix(if ms == -1 { i64::MAX } else { ms }));
    let history = cmd.broker_history(cmd.require("brokerAddr")?, since).await?;
    let replicas = rows(&history["replication"]["members"], &["id", "role", "up", "address", "lagBytes"]);
    let events = rows(&history["events"], &["at", "kind", "subject", "detail"]);
    let mut tables = vec![traffic_table(&history)];
    if !events.is_empty() {
        tables.push(CommandOutput::Table(&["time", "event", "subject", "detail"], events));
    }
    if !replicas.is_empty() {
        tables.push(CommandOutput::Table(&["replica", "role", "up", "address", "lagBytes"], replicas));
    }
    Ok(CommandOutput::Report(history, tables))
}

pub(super) async fn departed_brokers(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let departed = cmd.departed_replicas().await?;
    let rows = rows(&departed, &["cluster", "name", "id", "address", "at", "reason"]);
    let table = CommandOutput::Table(&["cluster", "broker", "id", "address", "time", "reason"], rows);
    Ok(CommandOutput::Report(departed, vec![table]))
}

/// Returns one row per minute, with the messages in and out during that minute and the lag at its end.
fn traffic_table(history: &Value) -> CommandOutput {
    let number = |sample: &Value, key: &str| sample[key].as_i64().unwrap_or(0);
    let minute = |sample: &Value| number(sample, "at").saturating_sub(1).div_euclid(MINUTE_MS);
    let row = |samples: &[Value]| {
        let sum = |key| json!(samples.iter().map(|sample| number(sample, key)).fold(0, i64::saturating_add));
        let last = &samples[samples.len() - 1];
        vec![last["at"].clone(), sum("in"), sum("out"), last["lag"].clone()]
    };
    let minutes = items(&history["samples"]).chunk_by(|a, b| minute(a) == minute(b));
    CommandOutput::Table(&["time", "in", "out", "lag"], minutes.map(row).collect())
}

/// Returns the given fields of each object in `list`. An unknown value becomes `-`.
fn rows(list: &Value, keys: &[&str]) -> Vec<Vec<Value>> {
    let cell = |value: &Value| if value.is_null() { json!("-") } else { value.clone() };
    items(list).iter().map(|item| keys.iter().map(|key| cell(&item[*key])).collect()).collect()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_is_summed_per_minute() {
        let sample = |at: i64, lag: i64| json!({ "at": at, "in": 10, "out": 4, "lag": lag });
        let history = json!({ "samples": [sample(55_000, 6), sample(60_000, 12), sample(65_000, 18)] });
        assert_eq!(
            traffic_table(&history).json(),
            json!([{ "time": 60_000, "in": 20, "out": 8, "lag": 12 }, { "time": 65_000, "in": 10, "out": 4, "lag": 18 }])
        );
    }
}
