//! The topic attributes that have their own flag in `skylark topic` and their own field in `skylark apply`.

use skylark_core::settings::{bytes, parse_duration};
use skylark_core::wire::body::storage::FOREVER_HOURS;

/// The attributes of a retention: its age limit and its size limit.
pub const RETENTION_ATTRIBUTES: [&str; 2] = ["reserve.time", "reserve.bytes"];
pub const MESSAGE_TYPES: [&str; 6] = ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "LITE", "PRIORITY"];

/// Returns the attributes for the values that are given.
pub fn named_attributes(
    message_type: Option<&str>,
    retention_hours: Option<i64>,
    retention_bytes: Option<i64>,
    lite_expiration_minutes: Option<i64>,
) -> Vec<(String, String)> {
    let [time, size] = RETENTION_ATTRIBUTES;
    let named = [
        ("message.type", message_type.map(str::to_ascii_uppercase)),
        (time, retention_hours.map(|hours| hours.to_string())),
        (size, retention_bytes.map(|bytes| bytes.to_string())),
        ("lite.topic.expiration", lite_expiration_minutes.map(|minutes| minutes.to_string())),
    ];
    named.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

pub fn parse_retention(text: &str) -> Result<i64, String> {
    match text {
        "forever" => Ok(FOREVER_HOURS),
        "default" | "never" => Ok(-1),
        _ => parse_whole(text, 3_600_000).map(|hours| hours.min(FOREVER_HOURS)).ok_or_else(|| {
            format!("invalid duration {text:?}; expected a whole number of hours above 0, such as 12h, 30d, 2w or 7y, or forever (no age limit), or default (the broker's fileReservedTime)")
        }),
    }
}

/// Formats an age limit so that [`parse_retention`] accepts it.
pub(crate) fn format_retention(ms: Option<i64>) -> String {
    match ms.map(|ms| ms / 3_600_000) {
        None => "default".into(),
        Some(FOREVER_HOURS..) => "forever".into(),
        Some(hours) if hours % 24 == 0 => format!("{}d", hours / 24),
        Some(hours) => format!("{hours}h"),
    }
}

pub fn parse_retention_size(text: &str) -> Result<i64, String> {
    match text {
        "default" | "never" => Ok(-1),
        _ => bytes(text, 1..=i64::MAX).map_err(|_| {
            format!("invalid size {text:?}; expected a whole number of bytes, K, M or G above 0, such as 10G, or default (no size limit)")
        }),
    }
}

/// Formats a size limit so that [`parse_retention_size`] accepts it.
pub(crate) fn format_retention_size(bytes: Option<u64>) -> String {
    let Some(bytes) = bytes else { return "default".into() };
    let (shift, unit) = [(30, "G"), (20, "M"), (10, "K")]
        .into_iter()
        .find(|(shift, _)| bytes.trailing_zeros() >= *shift)
        .unwrap_or((0, ""));
    format!("{}{unit}", bytes >> shift)
}

/// Parses a number of minutes. `never` becomes -1, which turns the setting off.
pub fn parse_minutes(text: &str) -> Result<i64, String> {
    parse_whole(text, 60_000).or((text == "never").then_some(-1)).ok_or_else(|| {
        format!("invalid duration {text:?}; expected a whole number of minutes above 0, such as 12h, or never")
    })
}

fn parse_whole(text: &str, unit_ms: i64) -> Option<i64> {
    parse_duration(text).filter(|ms| *ms > 0 && ms % unit_ms == 0).map(|ms| ms / unit_ms)
}
