//! The topic attributes that have their own flag in `skylark topic` and their own field in `skylark apply`.

use skylark_core::settings::{bytes, parse_duration};
use skylark_core::wire::body::storage::FOREVER_HOURS;

/// The attributes of a retention: its age limit and its size limit.
pub(crate) const RETENTION_ATTRIBUTES: [&str; 2] = ["reserve.time", "reserve.bytes"];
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
        _ => parse_whole(text, 3_600_000, "hours").map_err(|error| error + " (unset), or forever (no age limit)"),
    }
}

pub fn parse_retention_size(text: &str) -> Result<i64, String> {
    match text {
        "never" => Ok(-1),
        _ => bytes(text, 1..=i64::MAX).map_err(|_| {
            format!("invalid size {text:?}; expected a whole number of bytes, K, M or G above 0, such as 10G, or never")
        }),
    }
}

pub fn parse_minutes(text: &str) -> Result<i64, String> {
    parse_whole(text, 60_000, "minutes")
}

/// Parses a duration into a whole number of units. `never` becomes -1, which turns the setting off.
fn parse_whole(text: &str, unit_ms: i64, unit: &str) -> Result<i64, String> {
    match parse_duration(text) {
        Some(ms) if ms > 0 && ms % unit_ms == 0 => Ok(ms / unit_ms),
        None if text == "never" => Ok(-1),
        _ => {
            Err(format!("invalid duration {text:?}; expected a whole number of {unit} above 0, such as 12h, or never"))
        }
    }
}
