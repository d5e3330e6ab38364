//! Parses the durations (`10s`, `1500ms`, `2h`) and timestamps (`2030-01-31T08:00:00+01:00`) that command-line flags
//! accept.

use std::time::{SystemTime, UNIX_EPOCH};

use skylark_client::StartFrom;
use skylark_core::time::Unix;
use skylark_file_store::time_zone;
use tz::UtcDateTime;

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
    // Every number of milliseconds is within the range of years.
    UtcDateTime::from_timespec(seconds, 0).map(|time| time.to_string().replace(".000000000", "")).unwrap_or_default()
}

fn parse_datetime(text: &str) -> Option<i64> {
    let number = |from: usize, len: usize| {
        let digits = text.get(from..from + len)?;
        digits.bytes().all(|b| b.is_ascii_digit()).then(|| digits.parse::<i64>().ok())?
    };
    let separators = [(4, "-"), (7, "-"), (13, ":"), (16, ":")];
    let well_formed = separators.iter().all(|(at, separator)| text.get(*at..*at + 1) == Some(separator))
        && matches!(text.get(10..11), Some("T" | "t" | " " | "#"));
    let year = number(0, 4)?;
    let month = number(5, 2)?;
    let day = number(8, 2)?;
    let hour = number(11, 2)?;
    let minute = number(14, 2)?;
    let second = number(17, 2)?;
    let mut rest = text.get(19..)?;
    let local = text.get(10..11) == Some("#");
    let mut ms = 0;
    if local {
        ms = number(20, 3).filter(|_| rest.len() == 4 && rest.starts_with(':'))?;
        rest = "Z";
    }
    if let Some(fraction) = rest.strip_prefix('.') {
        let end = fraction.find(|c: char| !c.is_ascii_digit())?;
        let (digits, zone) = fraction.split_at(end);
        ms = format!("{digits:0<3}").get(..3)?.parse().ok().filter(|_| end > 0)?;
        rest = zone;
    }
    let at = text.len() - rest.len();
    let zone = match rest.get(..1)? {
        "Z" | "z" if rest.len() == 1 => 0,
        sign @ ("+" | "-") if rest.len() == 6 && rest.get(3..4) == Some(":") => {
            let hours = number(at + 1, 2)?;
            let minutes = number(at + 4, 2)?;
            let zone = hours * 60 + minutes;
            if hours > 23 || minutes > 59 {
                return None;
            }
            if sign == "-" { -zone } else { zone }
        }
        _ => return None,
    };
    let [month, day, hour, minute, second] = [month, day, hour, minute, second].map(|field| field as u8);
    let seconds = UtcDateTime::new(year as i32, month, day, hour, minute, second, 0).ok()?.unix_time() - zone * 60;
    let seconds = if local { seconds - utc_offset(seconds - utc_offset(seconds)) } else { seconds };
    (well_formed && second < 60).then_some(seconds * 1000 + ms)
}

/// Returns the local time zone's offset from UTC in seconds, at the time `at` in Unix seconds.
fn utc_offset(at: i64) -> i64 {
    time_zone().and_then(|zone| Ok(zone.find_local_time_type(at)?.ut_offset())).map_or(0, i64::from)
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
        assert_eq!(ms, parse_timestamp("2026-12-20T07:23:40.001Z").expect("a time") - utc_offset(ms / 1000) * 1000);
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
