//! The size and retention of a topic in `skylark topic describe`.

use std::time::Duration;

use skylark_admin::operator::TopicState;
use skylark_core::settings::format_size;
use skylark_core::wire::body::storage::TopicStorage;

use crate::args::delivery::format_duration;
use crate::commands::scope::Cluster;
use crate::terminal::table::{Cell, Table, Tone};

/// The number of further requests, and their interval, while a broker counts its messages.
const SIZE_POLLS: (u32, Duration) = (10, Duration::from_millis(100));

/// Reads `all` again while a size is missing. A restarted broker counts its messages only after the first request.
pub(super) async fn await_sizes(
    cluster: &Cluster,
    states: &[TopicState],
    mut all: Vec<Option<TopicStorage>>,
) -> Vec<Option<TopicStorage>> {
    for _ in 0..SIZE_POLLS.0 {
        if all.iter().flatten().all(|storage| storage.bytes.is_some()) {
            break;
        }
        tokio::time::sleep(SIZE_POLLS.1).await;
        all = cluster.topic_storage(states).await;
    }
    all
}

pub(super) fn table(states: &[TopicState], all: &[Option<TopicStorage>]) -> Table {
    let mut table = Table::new(&["BROKER", "SIZE", "KEPT", "OLDEST-MESSAGE", "RETENTION", "LOG-LIMIT", "HELD-BY"]);
    for (state, storage) in states.iter().zip(all) {
        let cells = storage.as_ref().map_or_else(|| ["unknown"; 6].map(Cell::from), cells);
        table.row([(&state.broker.name).into()].into_iter().chain(cells));
    }
    table
}

fn cells(storage: &TopicStorage) -> [Cell; 6] {
    let tone = if storage.retention_problem.is_some() { Tone::Warning } else { Tone::Plain };
    [
        Cell::number(storage.bytes.map_or_else(|| "counting".into(), format_size)),
        Cell::number(format_size(storage.kept_bytes)),
        Cell::age(storage.oldest_stored_at.unwrap_or(0)),
        Cell::from(format_retention(storage)).tone(tone),
        storage.max_log_bytes.map(format_size).into(),
        (!storage.holds.is_empty()).then(|| storage.holds.join(",")).into(),
    ]
}

fn format_retention(storage: &TopicStorage) -> String {
    let age = storage.retention_ms.map(|ms| format_duration(ms.unsigned_abs()));
    let limits: Vec<_> = age.into_iter().chain(storage.retention_bytes.map(format_size)).collect();
    let text = if limits.is_empty() { "forever".into() } else { limits.join(" or ") };
    let text = if storage.is_own_retention { text } else { text + " (broker default)" };
    let is_limited = storage.retention_ms.is_some();
    let text = if storage.keeps_owed.is_some() && is_limited { text + ", or until consumed" } else { text };
    match storage
        .recoverable_until
        .zip(storage.now)
        .map(|(until, now)| (until - now).max(0).unsigned_abs().div_ceil(3_600_000))
    {
        Some(hours @ 1..) => format!("{text}, shortened (recoverable for {hours}h)"),
        _ => text,
    }
}
