//! Topic attributes: their accepted values, and the settings that the broker derives from them.
//!
//! Invariant: only a changed attribute is validated. A stored value that this release does not accept does not prevent
//! other changes to the topic. It has no effect, except that the broker keeps every message if it is a retention.

use crate::catalog::HAS_CATALOG;
use crate::prelude::*;
use crate::sorted::sort;
use crate::wire::body::placement::{
    KEYS_MOVING, LITE_SINCE, PAUSED, REPLACED_BROKERS, format_replaced, merge_replaced, parse_replaced,
};
use crate::wire::body::storage::{FOREVER_HOURS, PREVIOUS_RETENTION};
use crate::wire::body::transfer::{ARRIVED_AT, FENCES, is_transfer_attribute};
use crate::wire::codes::Code;
use crate::wire::reply::Refusal;

/// The attribute that holds a topic's message type.
pub const MESSAGE_TYPE: &str = "message.type";
const RESERVE_TIME: &str = "reserve.time";
const RESERVE_BYTES: &str = "reserve.bytes";
const LITE_EXPIRATION: &str = "lite.topic.expiration";
const DEDUP: &str = "message.dedup";
const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// The values that an attribute accepts.
#[derive(Clone, Copy)]
enum Values {
    OneOf(&'static [&'static str]),
    /// A whole number of `unit` up to `max`. As in Apache RocketMQ, both -1 and 0 turn the attribute off.
    Count {
        unit: &'static str,
        max: i64,
    },
    ReplacedBrokers,
    KeyQueues,
}

/// The supported attributes. Java: `TopicAttributes`.
const ATTRIBUTES: [(&str, Values); 9] = [
    (
        MESSAGE_TYPE,
        Values::OneOf(&["UNSPECIFIED", "NORMAL", "FIFO", "DELAY", "TRANSACTION", "LITE", "PRIORITY", "MIXED"]),
    ),
    ("queue.type", Values::OneOf(&["SimpleCQ"])),
    ("cleanup.policy", Values::OneOf(&["DELETE"])),
    (RESERVE_TIME, Values::Count { unit: "hours", max: i64::MAX }),
    (LITE_EXPIRATION, Values::Count { unit: "minutes", max: 30 * 24 * 60 }),
    (RESERVE_BYTES, Values::Count { unit: "bytes", max: i64::MAX }),
    (DEDUP, Values::OneOf(&["true", "false"])),
    (REPLACED_BROKERS, Values::ReplacedBrokers),
    (KEYS_MOVING, Values::KeyQueues),
];

crate::named_enum! {
    /// The kind of messages that a topic is for: its attribute `message.type`.
    pub enum TopicType {
        /// Messages of none of the other types.
        Normal = "NORMAL",
        /// Messages with a message group.
        Fifo = "FIFO",
        /// Messages with a delivery time.
        Delay = "DELAY",
        /// Transactional messages.
        Transaction = "TRANSACTION",
        /// Messages that name a lite topic.
        Lite = "LITE",
        /// Messages with a priority.
        Priority = "PRIORITY",
        /// Messages of several types.
        Mixed = "MIXED",
    }
}

/// The limits of a topic's retention. With neither, the broker's default applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub ms: Option<i64>,
    pub bytes: Option<u64>,
}

impl Retention {
    pub const FOREVER: Self = Self { ms: Some(FOREVER_HOURS * HOUR_MS), bytes: None };

    pub fn is_set(self) -> bool {
        self.ms.is_some() || self.bytes.is_some()
    }

    /// Returns the age up to which messages are kept. A size limit alone sets no such age.
    pub fn max_age_ms(self, default_ms: i64) -> i64 {
        self.ms.unwrap_or(if self.is_set() { i64::MAX } else { default_ms }).min(FOREVER_HOURS * HOUR_MS)
    }

    /// Returns whether this retention asks to keep messages for longer than a log that keeps them for `reserved_ms`.
    pub fn is_history(self, reserved_ms: i64) -> bool {
        self.is_set() && self.max_age_ms(0) > reserved_ms
    }

    /// Returns whether this retention keeps every message that `other` keeps.
    pub fn covers(self, other: Self, default_ms: i64) -> bool {
        self.max_age_ms(default_ms) >= other.max_age_ms(default_ms)
            && self.bytes.unwrap_or(u64::MAX) >= other.bytes.unwrap_or(u64::MAX)
    }

    /// Returns a retention that covers both.
    #[must_use]
    pub fn union(self, other: Self, default_ms: i64) -> Self {
        if self.covers(other, default_ms) {
            self
        } else if other.covers(self, default_ms) {
            other
        } else {
            let ms = self.max_age_ms(default_ms).max(other.max_age_ms(default_ms));
            Self { ms: Some(ms), bytes: self.bytes.zip(other.bytes).map(|(a, b)| a.max(b)) }
        }
    }
}

/// A retention that still protects messages after a change has shortened it: the attribute [`PREVIOUS_RETENTION`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    pub retention: Retention,
    /// The end of the recovery period, in Unix ms.
    pub until: i64,
}

impl Recovery {
    /// Keeps every message until an operator sets the retention.
    pub const UNKNOWN: Self = Self { retention: Retention::FOREVER, until: i64::MAX };

    fn parse(text: &str) -> Option<Self> {
        let (hours, (bytes, until)) = text.split_once(':').and_then(|(a, rest)| Some((a, rest.split_once('@')?)))?;
        let count = |text: &str| text.parse::<i64>().ok();
        let ms = Some(count(hours)?.saturating_mul(HOUR_MS)).filter(|ms| *ms > 0);
        let bytes = Some(count(bytes)?).filter(|bytes| *bytes > 0).map(i64::unsigned_abs);
        Some(Self { retention: Retention { ms, bytes }, until: count(until)? })
    }
}

/// Sets or removes [`PREVIOUS_RETENTION`].
pub fn set_recovery(attributes: &mut Vec<(String, String)>, recovery: Option<Recovery>) {
    let value = recovery.map(|Recovery { retention: Retention { ms, bytes }, until }| {
        format!("{}:{}@{until}", ms.unwrap_or(0) / HOUR_MS, bytes.unwrap_or(0))
    });
    set_attribute(attributes, PREVIOUS_RETENTION, &value.unwrap_or_default());
}

/// Sets or removes the two attributes of a retention.
pub fn set_retention(attributes: &mut Vec<(String, String)>, Retention { ms, bytes }: Retention) {
    set_attribute(attributes, RESERVE_TIME, &ms.map_or_default(|ms| (ms / HOUR_MS).to_string()));
    set_attribute(attributes, RESERVE_BYTES, &bytes.map_or_default(|bytes| bytes.to_string()));
}

/// Returns the text of the two attributes that set a retention.
pub fn retention_values(attributes: &[(String, String)]) -> [Option<&str>; 2] {
    [RESERVE_TIME, RESERVE_BYTES].map(|name| attributes.iter().find(|(key, _)| key == name).map(|(_, value)| &**value))
}

/// The settings that a topic's attributes select.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicPolicy {
    pub message_type: Option<TopicType>,
    /// The time after its newest message at which a lite topic expires.
    pub lite_expiration_ms: Option<i64>,
    /// The age at which a message is no longer served.
    pub reserve_ms: Option<i64>,
    /// The size of the newest messages that retention keeps.
    pub reserve_bytes: Option<u64>,
    pub recovery: Option<Recovery>,
    /// Whether the broker has recorded when it accepted the first lite topic.
    pub has_lite_since: bool,
    /// Whether every send with a message ID is idempotent.
    pub dedup: bool,
    /// The time until which [`KEYS_MOVING`] restricts keyed sends, in Unix ms, or 0.
    pub keys_moving_until: i64,
    /// The value of [`ARRIVED_AT`], or 0.
    pub arrived_at: i64,
    /// Whether the topic has [`FENCES`].
    pub has_fences: bool,
}

impl TopicPolicy {
    pub fn of(attributes: &[(String, String)]) -> Self {
        let get = |name: &str| attributes.iter().find(|(key, _)| key == name).map(|(_, value)| &**value);
        let duration = |name, unit_ms: i64| {
            let count = get(name)?.parse::<i64>().ok().filter(|count| *count > 0)?;
            Some(count.saturating_mul(unit_ms))
        };
        let is_unreadable = retention_values(attributes).into_iter().flatten().any(|it| it.parse::<i64>().is_err());
        Self {
            recovery: if is_unreadable {
                Some(Recovery::UNKNOWN)
            } else {
                get(PREVIOUS_RETENTION).and_then(Recovery::parse)
            },
            message_type: get(MESSAGE_TYPE).and_then(TopicType::parse),
            lite_expiration_ms: duration(LITE_EXPIRATION, MINUTE_MS),
            reserve_ms: duration(RESERVE_TIME, HOUR_MS),
            reserve_bytes: duration(RESERVE_BYTES, 1).map(i64::unsigned_abs),
            has_lite_since: get(LITE_SINCE).is_some(),
            arrived_at: duration(ARRIVED_AT, 1).unwrap_or(0),
            has_fences: HAS_CATALOG && get(FENCES).is_some(),
            dedup: get(DEDUP) == Some("true"),
            keys_moving_until: match get(KEYS_MOVING) {
                Some(PAUSED) => i64::MAX,
                value => value.and_then(|value| value.split_once('@')?.1.parse().ok()).unwrap_or(0),
            },
        }
    }

    /// Returns whether the topic has a retention of its own.
    pub fn has_retention(&self) -> bool {
        self.retention().is_set()
    }

    pub fn retention(&self) -> Retention {
        Retention { ms: self.reserve_ms, bytes: self.reserve_bytes }
    }

    /// Returns whether the topic has type LITE, so that every message must name a lite topic.
    pub fn is_lite(&self) -> bool {
        self.message_type == Some(TopicType::Lite)
    }

    /// Returns whether the topic has type PRIORITY, so that each queue is a priority level.
    pub fn is_priority(&self) -> bool {
        self.message_type == Some(TopicType::Priority)
    }
}

/// Sets [`LITE_SINCE`], unless it is set.
pub fn set_lite_since(attributes: &mut Vec<(String, String)>, since: i64) {
    if attributes.iter().all(|(name, _)| name != LITE_SINCE) {
        attributes.push((LITE_SINCE.into(), format!("{since}")));
        sort(attributes);
    }
}

/// Sets an attribute without validating it. An empty value removes it.
pub fn set_attribute(attributes: &mut Vec<(String, String)>, name: &str, value: &str) {
    attributes.retain(|(key, _)| key != name);
    attributes.extend((!value.is_empty()).then(|| (name.into(), value.into())));
    sort(attributes);
}

/// Applies attribute changes to a topic's attributes. Attributes that are not named stay unchanged, and an empty value
/// removes an attribute. [`LITE_SINCE`], the attributes of a transfer and a value of [`PREVIOUS_RETENTION`] are ignored,
/// because a tool may have copied them from another broker. [`REPLACED_BROKERS`] is merged, so that a concurrent or outdated
/// update loses no entry.
pub fn apply_changes(
    current: &[(String, String)],
    changes: &[(String, String)],
) -> Result<Vec<(String, String)>, Refusal> {
    let mut updated = current.to_vec();
    for (name, value) in changes.iter().filter(|(name, _)| name != LITE_SINCE && !is_transfer_attribute(name)) {
        if name == PREVIOUS_RETENTION {
            updated.retain(|(key, _)| key != name || !value.is_empty());
            continue;
        }
        let keeps_or_removes = current.iter().any(|(key, old)| key == name && (old == value || value.is_empty()));
        if !keeps_or_removes {
            check_attribute(name, value).map_err(|error| Refusal::new(Code::SYSTEM_ERROR, error))?;
        }
        let mut value = value.clone();
        if name == REPLACED_BROKERS && !value.is_empty() {
            let mut entries = Vec::new();
            merge_replaced(&mut entries, updated.iter().find(|(key, _)| key == name).map_or("", |(_, old)| old));
            merge_replaced(&mut entries, &value);
            value = format_replaced(&entries);
        }
        updated.retain(|(key, _)| key != name);
        updated.extend((!value.is_empty()).then(|| (name.clone(), value)));
    }
    sort(&mut updated);
    Ok(updated)
}

fn check_attribute(name: &str, value: &str) -> Result<(), String> {
    let Some((_, values)) = ATTRIBUTES.iter().find(|(key, _)| *key == name) else {
        let names = ATTRIBUTES.map(|(name, _)| name).join(", ");
        return Err(format!("unknown topic attribute [{}]; supported attributes: {names}", name.escape_debug()));
    };
    let supported = match *values {
        _ if value.is_empty() => return Ok(()),
        Values::OneOf(values) if values.contains(&value) => return Ok(()),
        Values::Count { max, .. } if value.parse().is_ok_and(|count| (-1..=max).contains(&count)) => return Ok(()),
        Values::ReplacedBrokers if value.split(';').all(|entry| parse_replaced(entry).is_some()) => return Ok(()),
        Values::ReplacedBrokers => "NAME@UNIX_MS entries, separated by semicolons".into(),
        Values::KeyQueues if value == PAUSED || value.contains(':') => return Ok(()),
        Values::KeyQueues => PAUSED.into(),
        Values::OneOf(values) => values.join(", "),
        Values::Count { unit, max: i64::MAX } => format!("a whole number of {unit}, or -1 for no limit"),
        Values::Count { unit, max } => format!("1 to {max} {unit}, or -1 for no limit"),
    };
    Err(format!("unsupported topic attribute {name}={}; supported values: {supported}", value.escape_debug()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attributes(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn durations_use_apaches_units() {
        let changes = attributes(&[(MESSAGE_TYPE, "LITE"), (RESERVE_TIME, "2"), (LITE_EXPIRATION, "43200")]);
        let policy = TopicPolicy::of(&apply_changes(&[], &changes).expect("valid attributes"));
        let expected = TopicPolicy {
            keys_moving_until: 0,
            arrived_at: 0,
            has_fences: false,
            message_type: Some(TopicType::Lite),
            lite_expiration_ms: Some(2_592_000_000),
            reserve_ms: Some(7_200_000),
            reserve_bytes: None,
            recovery: None,
            has_lite_since: false,
            dedup: false,
        };
        assert_eq!(policy, expected);
        for off in ["-1", "0"] {
            let changes = attributes(&[(RESERVE_TIME, off), (LITE_EXPIRATION, off)]);
            assert_eq!(TopicPolicy::of(&apply_changes(&[], &changes).expect("valid")), TopicPolicy::default());
        }
        assert_eq!(TopicPolicy::of(&attributes(&[(RESERVE_TIME, "9223372036854775807")])).reserve_ms, Some(i64::MAX));
    }

    #[test]
    fn a_request_can_only_remove_the_previous_retention() {
        let recovery = Recovery { retention: Retention { ms: Some(2 * HOUR_MS), bytes: None }, until: 7 };
        let mut stored = Vec::new();
        set_recovery(&mut stored, Some(recovery));
        assert_eq!(stored, attributes(&[(PREVIOUS_RETENTION, "2:0@7")]));
        assert_eq!(TopicPolicy::of(&stored).recovery, Some(recovery));
        assert_eq!(apply_changes(&stored, &attributes(&[(PREVIOUS_RETENTION, "9:0@9")])), Ok(stored.clone()));
        assert_eq!(apply_changes(&stored, &attributes(&[(PREVIOUS_RETENTION, "")])), Ok(Vec::new()));
    }

    #[test]
    fn a_union_covers_both_retentions() {
        let limits = [None, Some(1), Some(100)];
        let all = || {
            limits.iter().flat_map(|ms| limits.map(|bytes| Retention { ms: *ms, bytes: bytes.map(i64::unsigned_abs) }))
        };
        for (a, b) in all().flat_map(|a| all().map(move |b| (a, b))) {
            assert!(a.union(b, 10).covers(a, 10) && a.union(b, 10).covers(b, 10), "{a:?} and {b:?}");
        }
    }

    #[test]
    fn replaced_brokers_are_merged_and_bounded() {
        let list = |value: &str| attributes(&[(REPLACED_BROKERS, value)]);
        assert_eq!(apply_changes(&list("b@2;c@2"), &list("c@3;b@1;a@1")), Ok(list("a@1;b@2;c@3")));
        assert!(apply_changes(&[], &list("a@1;b")).is_err());
        let from = |first| list(&(first..200).map(|n| format!("b{n}@{n}")).collect::<Vec<_>>().join(";"));
        assert_eq!(apply_changes(&[], &from(100)), Ok(from(200 - 64)));
    }

    #[test]
    fn errors_name_the_allowed_values() {
        for (name, value, hint) in [
            (MESSAGE_TYPE, "lite", "TRANSACTION, LITE, PRIORITY, MIXED"),
            (LITE_EXPIRATION, "43201", "1 to 43200 minutes, or -1"),
            (LITE_EXPIRATION, "-2", "1 to 43200 minutes, or -1"),
            (RESERVE_TIME, "1.5", "a whole number of hours, or -1"),
            ("lite.expiration", "5", "reserve.time, lite.topic.expiration"),
        ] {
            let refusal = apply_changes(&[], &attributes(&[(name, value)])).expect_err(value);
            assert!(refusal.remark.contains(hint), "{}", refusal.remark);
        }
    }

    #[test]
    fn unsupported_stored_values_delete_nothing_and_allow_other_changes() {
        let stored = attributes(&[(MESSAGE_TYPE, "FUTURE"), ("other", "x"), (RESERVE_TIME, "soon")]);
        assert_eq!(
            TopicPolicy::of(&stored),
            TopicPolicy { recovery: Some(Recovery::UNKNOWN), ..TopicPolicy::default() }
        );
        let changes = attributes(&[(MESSAGE_TYPE, "FUTURE"), ("other", ""), (RESERVE_TIME, "1")]);
        assert_eq!(apply_changes(&stored, &changes), Ok(attributes(&[(MESSAGE_TYPE, "FUTURE"), (RESERVE_TIME, "1")])));
    }
}
