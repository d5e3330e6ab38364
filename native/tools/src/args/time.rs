//! Parses the durations (`10s`, `1500ms`, `2h`) and timestamps (`2030-01-31T08:00:00+01:00`) that command-line flags
//! accept.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use skylark_client::StartFrom;
use skylark_core::time::Unix;

/// Returns the current time in Unix milliseconds.
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as i64)
}

/// 2000-01-01 in Unix milliseconds. A smaller positive timestamp is rejected, because it is probably in seconds, as
/// printed by `date +%s`.
const YEAR_2000: i64 = 946_684_800_000;

/// Parses a position in a queue: its start, its end, or a time in the past.
pub fn parse_position(text: &str) -> Result<StartFrom, String> {
    match text {
        "latest" | "last" => Ok(StartFrom::Last),
        "earliest" | "first" => Ok(StartFrom::First),
        _ => parse_past_time(text)
            .map(StartFrom::Time)
            .map_err(|reason| format!("{reason}; `earliest` and `latest` are also accepted")),
    }
}

/// Parses a timestamp, or a duration that is subtracted from the current time.
pub fn parse_past_time(text: &str) -> Result<Unix, String> {
    match parse_duration(text) {
        Ok(ago) => Ok(Unix(now_ms().saturating_sub(ago))),
        Err(_) => parse_timestamp(text).map(Unix).map_err(|reason| match text.parse::<i64>() {
            Ok(_) => reason,
            Err(_) => format!(
                "{reason}; a relative time is also accepted, such as 90s, 15m, 2h or 7d (meaning that long ago)"
            ),
        }),
    }
}

/// Parses a number followed by `ms`, `s`, `m`, `h` or `d`, and returns the duration in milliseconds.
pub fn parse_duration(text: &str) -> Result<i64, String> {
    skylark_core::settings::parse_duration(text).ok_or_else(|| {
        format!("invalid duration {text:?}; expected a number followed by ms, s, m, h or d, for example 10s")
    })
}

/// Like [`parse_duration`], but returns a `Duration`.
pub fn parse_std_duration(text: &str) -> Result<std::time::Duration, String> {
    Ok(std::time::Duration::from_millis(parse_duration(text)? as u64))
}

/// Parses a duration, or a plain number that counts units of `UNIT_MS`. Returns the duration in milliseconds.
pub fn parse_duration_or<const UNIT_MS: u64>(text: &str) -> Result<u64, String> {
    match text.parse::<u64>() {
        Ok(number) => Ok(number.saturating_mul(UNIT_MS)),
        Err(_) => parse_duration(text).map(|ms| ms as u64),
    }
}

/// Parses a timestamp and returns it in Unix milliseconds. Accepts Unix milliseconds (including 0), `now`, RFC 3339,
/// and mqadmin's format `2030-01-31#08:00:00:000`, which is in the local time zone.
pub fn parse_timestamp(text: &str) -> Result<i64, String> {
    match text.parse::<i64>() {
        Ok(ms) if ms == 0 || ms >= YEAR_2000 => return Ok(ms),
        Ok(seconds) if seconds > 0 => {
            return Err(format!(
                "timestamp {seconds} is before the year 2000: timestamps are in Unix milliseconds, so it means {}; if you meant seconds, use {seconds}000",
                format_timestamp(seconds)
            ));
        }
        _ if text == "now" => return Ok(now_ms()),
        _ => {}
    }
    if text.contains('#')
        && let Ok(name) = std::env::var("TZ")
        && TimeZone::try_system().is_err()
    {
        return Err(format!(
            "TZ={name:?} is not a known time zone; correct it, or use a time such as 2030-01-31T08:00:00Z"
        ));
    }
    parse_datetime(text).ok_or_else(|| {
        format!(
            "invalid time {text:?}; expected a timestamp with a time zone, such as 2030-01-31T08:00:00Z or \
             2030-01-31T09:00:00+01:00, or Unix milliseconds"
        )
    })
}

/// Formats Unix milliseconds as an RFC 3339 timestamp in UTC, rounded up to the second.
pub fn format_timestamp(ms: i64) -> String {
    let seconds = ms.div_euclid(1000) + i64::from(ms.rem_euclid(1000) > 0);
    Timestamp::from_second(seconds).map_or_else(|_| format!("{ms} ms"), |time| time.to_string())
}

fn parse_datetime(text: &str) -> Option<i64> {
    let time = match text.rsplit_once(':').filter(|_| text.contains('#')) {
        Some((_, ms)) if ms.len() != 3 => return None,
        Some(_) => TimeZone::system().to_timestamp(DateTime::strptime("%Y-%m-%d#%H:%M:%S:%f", text).ok()?),
        None => text.parse(),
    };
    time.ok().map(Timestamp::as_millisecond)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_is_a_keyword_or_a_time() {
        let first = StartFrom::First;
        let last = StartFrom::Last;
        let parsed = ["earliest", "first", "latest", "last", "0"].map(parse_position);
        assert_eq!(parsed, [first, first, last, last, StartFrom::Time(Unix(0))].map(Ok));
        assert!(parse_position("yesterday").expect_err("not a time").contains("milliseconds"));
    }

    #[test]
    fn past_time_is_a_timestamp_or_a_duration() {
        assert_eq!(parse_past_time("1700000000000"), Ok(Unix(1_700_000_000_000)));
        let hour = parse_past_time("1h").expect("a time");
        let day = parse_past_time("1d").expect("a time");
        assert!((hour - day - 23 * 3_600_000).abs() < 60_000);
        for invalid in ["", "h", "yesterday", "-1h", "-1", "1x", "\u{e9}", "1\u{e9}"] {
            assert!(parse_past_time(invalid).expect_err(invalid).contains("milliseconds"), "{invalid}");
        }
    }

    #[test]
    fn unix_seconds_are_rejected() {
        assert_eq!((parse_timestamp("0"), parse_past_time("0")), (Ok(0), Ok(Unix(0))));
        for read in [parse_timestamp, |text: &str| parse_past_time(text).map(|at| at.0)] {
            let reason = read("1766215420").expect_err("January 1970");
            assert!(reason.contains("1970-01-21T10:36:56Z") && reason.contains("use 1766215420000"), "{reason}");
            assert_eq!(read("1766215420000"), Ok(1_766_215_420_000));
            assert_eq!(read("2025-12-20T07:23:40Z"), Ok(1_766_215_420_000));
        }
    }

    #[test]
    fn mqadmin_format_uses_local_time_zone() {
        let ms = parse_timestamp("2026-12-20#07:23:40:001").expect("a time");
        let local = TimeZone::system().to_datetime(Timestamp::from_millisecond(ms).expect("in range"));
        assert_eq!(local.to_string(), "2026-12-20T07:23:40.001");
        for bad in ["2026-12-20#07:23:40", "2026-12-20#07:23:40:1", "2026-12-20#07:23:40:0000", "2026-12-20#07:23:40Z"]
        {
            assert!(parse_timestamp(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn formatted_timestamps_round_trip() {
        assert_eq!(format_timestamp(1_700_000_000_001), "2023-11-14T22:13:21Z");
        let days = (0..200_000).step_by(17).chain([11_016, 19_782, 47_540, 47_541]);
        for ms in days.map(|day| day * 86_400_000 + 86_399_000) {
            assert_eq!(parse_timestamp(&format_timestamp(ms)), Ok(ms), "{}", format_timestamp(ms));
        }
    }

    #[test]
    fn durations_and_rfc_3339_timestamps_parse() {
        assert_eq!(
            [parse_duration("10s"), parse_duration("1500ms"), parse_duration("2h"), parse_duration("0s")],
            [Ok(10_000), Ok(1500), Ok(7_200_000), Ok(0)]
        );
        for bad in ["", "s", "10", "1.5s", "-1s", "10 s", "9999999999999999d", "ü"] {
            assert!(parse_duration(bad).expect_err(bad).contains("for example 10s"), "{bad}");
        }
        for (text, ms) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2023-11-14T22:13:20Z", 1_700_000_000_000),
            ("2023-11-14T23:43:20.25+01:30", 1_700_000_000_250),
            ("2023-11-14 17:13:20.1239-05:00", 1_700_000_000_123),
            ("2024-02-29T12:00:00Z", 1_709_208_000_000),
            ("2000-03-01T00:00:00Z", 951_868_800_000),
        ] {
            assert_eq!(parse_timestamp(text), Ok(ms), "{text}");
        }
        for bad in [
            "",
            "tomorrow",
            "2023-11-14",
            "2023-11-14T22:13:20",
            "2023-02-29T00:00:00Z",
            "2023-13-01T00:00:00Z",
            "2023-11-14T24:00:00Z",
            "2023-11-14T22:13:20.Z",
            "2023-11-14T22:13:20+1:00",
            "2023-11-14T22:13:20Zx",
            "2023-11-14Tü2:13:20Z",
        ] {
            assert!(parse_timestamp(bad).expect_err(bad).contains("2030-01-31T08:00:00Z"), "{bad}");
        }
    }
}
