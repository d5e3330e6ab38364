//! Delay levels and the delivery times of timer messages.
//!
//! A delay-level message is held in [`SCHEDULE_TOPIC`] and a timer message in [`TIMER_TOPIC`]. Both store their
//! destination in the `REAL_TOPIC` and `REAL_QID` properties. `broker::deferred` delivers them.

use core::fmt;

use super::properties;
use crate::prelude::*;

/// The topic that holds delay-level messages until they are due. Each level uses queue `level - 1`.
pub const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";
/// The topic that holds timer messages, in queue 0, until they are due.
pub const TIMER_TOPIC: &str = "rmq_sys_wheel_timer";
/// The width of a timer wheel slot in milliseconds. Java: `timerPrecisionMs`.
pub const PRECISION_MS: i64 = 1000;

/// The lowest `timerPrecisionMs` that a Java broker uses.
const MIN_PRECISION_MS: i64 = 100;
/// Maximum number of delay levels.
const MAX_LEVELS: usize = 64;
const MAX_DELAY_MS: i64 = 366 * 86_400_000;

/// The delay of each level in milliseconds. Java: `messageDelayLevel`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DelayLevels(Vec<i64>);

impl Default for DelayLevels {
    fn default() -> Self {
        let minutes = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 20, 30, 60, 120].map(|m| m * 60_000);
        Self([1_000, 5_000, 10_000, 30_000].into_iter().chain(minutes).collect())
    }
}

impl DelayLevels {
    /// Parses Java's format, such as `1s 5s 1m 2h 1d`, starting with level 1. The error is a message for users.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut levels = Vec::new();
        for word in text.split_ascii_whitespace() {
            let unit = match word.as_bytes().last() {
                Some(b's') => 1_000,
                Some(b'm') => 60_000,
                Some(b'h') => 3_600_000,
                Some(b'd') => 86_400_000,
                _ => 0,
            };
            let number = word.get(..word.len() - 1).and_then(|digits| digits.parse::<i64>().ok());
            let delay = number.and_then(|n| n.checked_mul(unit)).filter(|ms| (1..=MAX_DELAY_MS).contains(ms));
            levels.push(delay.ok_or_else(|| {
                format!(
                    "invalid delay {word:?}: expected a number followed by s, m, h or d, up to 366d, for example 10s"
                )
            })?);
        }
        if levels.is_empty() || levels.len() > MAX_LEVELS {
            return Err(format!(
                "found {} delay levels: expected 1 to {MAX_LEVELS}, for example \"1s 5s 1m 2h\"",
                levels.len()
            ));
        }
        Ok(Self(levels))
    }

    /// Returns the delay of `level` in milliseconds. A level that is out of range is clamped.
    pub fn delay(&self, level: usize) -> i64 {
        self.0[level.clamp(1, self.0.len()) - 1]
    }

    /// Returns the number of levels.
    #[expect(clippy::len_without_is_empty, reason = "there is always at least one level")]
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Display for DelayLevels {
    /// Uses the format that [`DelayLevels::parse`] accepts.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, ms) in self.0.iter().enumerate() {
            let units = [(86_400_000, 'd'), (3_600_000, 'h'), (60_000, 'm')];
            let (unit, suffix) = units.into_iter().find(|(unit, _)| ms % unit == 0).unwrap_or((1000, 's'));
            write!(f, "{}{}{suffix}", if n > 0 { " " } else { "" }, ms / unit)?;
        }
        Ok(())
    }
}

/// The delivery time of a pending timer message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerDeadline {
    /// The `TIMER_OUT_MS` value, which selects the timer wheel slot.
    pub out_ms: i64,
    /// The exact delivery time in Unix milliseconds. Never earlier than the time that the producer requested.
    pub at: i64,
}

impl TimerDeadline {
    /// Creates the deadline for a delivery at `at`, in Unix ms.
    ///
    /// The Java broker sets the `TIMER_OUT_MS` property to the last whole second before `at`, and delivers one second
    /// later. Skylark sets it to `at - 1`, which selects the same timer wheel slot but keeps millisecond precision.
    pub const fn new(at: i64) -> Self {
        Self { out_ms: at - 1, at }
    }

    /// Like [`Self::new`], for a record without `TIMER_DELIVER_MS`. Adds 1 ms if the value would look rounded.
    pub const fn relative(at: i64) -> Self {
        Self::new(if at % MIN_PRECISION_MS == 1 { at + 1 } else { at })
    }

    /// Reads the delivery time from a record's properties. Returns `None` if the record is not a pending timer message.
    ///
    /// Skylark sets `TIMER_OUT_MS` to the delivery time minus 1 ms, whereas the Java broker rounds it down to a
    /// multiple of its `timerPrecisionMs`. If the value may have been rounded, the delivery time is `TIMER_DELIVER_MS` if that
    /// is within the precision, and otherwise the latest time that rounds to the value.
    pub fn from_properties(text: &str) -> Option<Self> {
        let number = |name| properties::get(text, name).and_then(|value| value.parse::<i64>().ok());
        let out_ms =
            number(properties::TIMER_OUT_MS).filter(|out_ms| (0..i64::MAX - 2 * PRECISION_MS).contains(out_ms))?;
        let Some(precision) = [PRECISION_MS, 500, 200, MIN_PRECISION_MS].into_iter().find(|ms| out_ms % ms == 0) else {
            return Some(Self::new(out_ms + 1));
        };
        let exact = number(properties::TIMER_DELIVER_MS).filter(|at| (out_ms + 1..=out_ms + precision).contains(at));
        Some(Self { out_ms, at: exact.unwrap_or(out_ms + precision) })
    }
}

/// Returns the name `TOPIC+KEY` under which a timer message with these properties is recalled.
pub fn recall_key(text: &str) -> Option<String> {
    Some(format!("{}+{}", properties::get(text, properties::REAL_TOPIC)?, properties::get(text, properties::UNIQ_KEY)?))
}

/// Returns the [`recall_key`] that a recall request names. Apache's broker omits the topic by default
/// (`appendTopicForTimerDeleteKey`).
pub fn recall_target(text: &str) -> Option<String> {
    let target = properties::get(text, properties::TIMER_DEL_UNIQKEY)?;
    let topic = properties::get(text, properties::REAL_TOPIC).filter(|_| !target.contains('+'));
    Some(topic.map_or_else(|| target.into(), |topic| format!("{topic}+{target}")))
}

/// Returns the start of the timer wheel slot that contains `ms`, in Unix milliseconds.
pub const fn slot_of(ms: i64) -> i64 {
    ms.saturating_sub(ms.rem_euclid(PRECISION_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_precision_of_a_java_broker_makes_a_message_early() {
        for at in 5001..=6000 {
            let read =
                |out_ms| TimerDeadline::from_properties(&format!("TIMER_OUT_MS\u{1}{out_ms}")).expect("a deadline").at;
            for precision in [100, 200, 500, 1000] {
                assert!((at..=6000).contains(&read((at - 1) / precision * precision)), "{at} at {precision}");
            }
            assert!((at..=at + 1).contains(&read(TimerDeadline::relative(at).out_ms)), "{at}");
        }
    }

    #[test]
    fn a_recall_names_its_message_with_or_without_the_topic() {
        for target in ["K", "T+K"] {
            let text = properties::encode([("REAL_TOPIC", "T"), ("UNIQ_KEY", "K"), ("TIMER_DEL_UNIQKEY", target)]);
            assert_eq!([recall_target(&text), recall_key(&text)], [Some("T+K".into()), Some("T+K".into())]);
        }
    }

    #[test]
    fn delay_levels_default_to_java_and_parse() {
        let levels = DelayLevels::default();
        assert_eq!((levels.len(), levels.delay(1), levels.delay(3), levels.delay(18)), (18, 1_000, 10_000, 7_200_000));
        assert_eq!(levels.delay(99), 7_200_000);
        assert_eq!(
            DelayLevels::parse("1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h"),
            Ok(DelayLevels::default())
        );
        assert_eq!(DelayLevels::parse(" 2s  1d ").map(|l| (l.len(), l.delay(2))), Ok((2, 86_400_000)));
        for bad in ["", "1", "s", "1x", "-1s", "0s", "1s 2", "9999999999999999h", "367d", "ü", &"1s ".repeat(65)] {
            let error = DelayLevels::parse(bad).expect_err(bad);
            assert!(error.contains("for example"), "{bad}: {error}");
        }
    }

    #[test]
    fn slot_of_handles_extreme_times() {
        // SEC-16: store timestamps are read from files, so they can have any value.
        assert_eq!((slot_of(-1), slot_of(1_999), slot_of(i64::MIN)), (-1_000, 1_000, i64::MIN));
    }

    #[test]
    fn deadline_round_trips_and_uses_java_slot() {
        // DEL-5: if the delivery time is exactly on a second boundary, the Java broker stores the previous second in
        // `TIMER_OUT_MS`.
        for at in [1_700_000_000_000, 1_700_000_000_002, 1_700_000_000_999] {
            let java = if at % 1000 == 0 { at - 1000 } else { at / 1000 * 1000 };
            let due = TimerDeadline::new(at);
            assert_eq!(slot_of(due.out_ms), java);
            let text = format!("TIMER_OUT_MS\u{1}{}\u{2}", due.out_ms);
            assert_eq!(TimerDeadline::from_properties(&text), Some(due));
            // Java rounds `TIMER_OUT_MS` down. The decoded delivery time must still not be earlier than the requested
            // one.
            let text = format!("TIMER_OUT_MS\u{1}{java}\u{2}TIMER_DELAY_MS\u{1}500\u{2}");
            assert!(
                TimerDeadline::from_properties(&text).is_some_and(|due| due.at >= at && due.at < at + 1000),
                "{at}"
            );
            let text = format!("TIMER_OUT_MS\u{1}{java}\u{2}TIMER_DELIVER_MS\u{1}{at}\u{2}");
            assert_eq!(TimerDeadline::from_properties(&text).map(|due| due.at), Some(at));
        }
        let ambiguous = "TIMER_OUT_MS\u{1}1700000000000\u{2}TIMER_DELIVER_MS\u{1}1700000000001\u{2}";
        assert_eq!(TimerDeadline::from_properties(ambiguous), Some(TimerDeadline::new(1_700_000_000_001)));
        for bad in
            ["", "TIMER_OUT_MS\u{1}x\u{2}", "TIMER_OUT_MS\u{1}-5\u{2}", "TIMER_OUT_MS\u{1}9223372036854775807\u{2}"]
        {
            assert_eq!(TimerDeadline::from_properties(bad), None, "{bad}");
        }
    }
}
