//! The retry policy of a consumer group: the JSON in its `groupRetryPolicy` field.
//!
//! The broker stores the policy and sends it to gRPC push consumers, which use it to delay a failed message.

use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::json::{self, Reader};

/// Apache RocketMQ's default delays, in seconds.
const DEFAULT_DELAYS: [u64; 18] =
    [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200];
/// Apache RocketMQ's defaults for an exponential policy: initial delay in ms, maximum delay in ms, and multiplier.
const DEFAULT_EXPONENTIAL: [i64; 3] = [5000, 7_200_000, 2];

/// The delays between the delivery attempts of a failed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetryPolicy {
    /// One delay per retry, in ms. The list is not empty, and its last delay repeats.
    Customized(Vec<u64>),
    /// A delay that grows with each retry.
    Exponential {
        /// Delay before the first retry.
        initial_ms: u64,
        /// Maximum delay.
        max_ms: u64,
        /// Factor between consecutive delays; at least 1.
        multiplier: u64,
    },
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self::Customized(DEFAULT_DELAYS.iter().map(|seconds| seconds * 1000).collect())
    }
}

impl RetryPolicy {
    /// Parses and validates a policy. Missing fields get Apache RocketMQ's defaults. The error describes the cause.
    pub fn parse(text: &str) -> Result<Self, String> {
        let fields = PolicyFields::read(text).map_err(|error| format!("{error}"))?;
        let [initial, max, multiplier] = fields.exponential;
        match (&*fields.kind, fields.next) {
            ("" | "CUSTOMIZED", None) => Ok(Self::default()),
            ("" | "CUSTOMIZED", Some(next)) if !next.is_empty() && next.iter().all(|ms| *ms >= 0) => {
                Ok(Self::Customized(next.iter().map(|ms| *ms as u64).collect()))
            }
            ("" | "CUSTOMIZED", _) => Err("next must list at least one delay in ms, and no negative delay".into()),
            ("EXPONENTIAL", _) if initial >= 1 && max >= initial && multiplier >= 1 => {
                Ok(Self::Exponential { initial_ms: initial as u64, max_ms: max as u64, multiplier: multiplier as u64 })
            }
            ("EXPONENTIAL", _) => {
                Err("initial must be at least 1 ms, max at least initial, and multiplier at least 1".into())
            }
            _ => Err("type must be CUSTOMIZED or EXPONENTIAL".into()),
        }
    }

    /// Encodes the policy as JSON.
    pub fn encode(&self) -> String {
        let int = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let mut out = Vec::new();
        json::object(&mut out, |o| match self {
            Self::Customized(_) if *self == Self::default() => o.str("type", "CUSTOMIZED"),
            Self::Customized(delays) => {
                o.object("customizedRetryPolicy", |o| o.list("next", delays, |out, ms| json::int(out, int(*ms))));
                o.str("type", "CUSTOMIZED");
            }
            Self::Exponential { initial_ms, max_ms, multiplier } => {
                o.object("exponentialRetryPolicy", |o| {
                    o.int("initial", int(*initial_ms));
                    o.int("max", int(*max_ms));
                    o.int("multiplier", int(*multiplier));
                });
                o.str("type", "EXPONENTIAL");
            }
        });
        String::from_utf8(out).unwrap_or_default()
    }

    /// Returns the delay in ms after the given delivery attempt has failed. The first attempt is 1.
    pub fn delay_ms(&self, attempt: u32) -> u64 {
        let index = attempt.saturating_sub(1);
        match self {
            Self::Customized(delays) => delays.get(index as usize).or(delays.last()).copied().unwrap_or(0),
            Self::Exponential { initial_ms, max_ms, multiplier } => {
                initial_ms.saturating_mul(multiplier.saturating_pow(index)).min(*max_ms)
            }
        }
    }
}

/// The fields of a policy before validation.
struct PolicyFields {
    kind: String,
    next: Option<Vec<i64>>,
    exponential: [i64; 3],
}

impl PolicyFields {
    fn read(text: &str) -> Result<Self, WireError> {
        let mut fields = Self { kind: String::new(), next: None, exponential: DEFAULT_EXPONENTIAL };
        Reader::new(text.as_bytes()).object(|r, key| match &*key {
            "type" => r.string().map(|kind| fields.kind = kind),
            "customizedRetryPolicy" => r.object(|r, key| {
                if key != "next" {
                    return r.skip();
                }
                let next = fields.next.insert(Vec::new());
                r.list(|r| r.i64().map(|ms| next.push(ms)))
            }),
            "exponentialRetryPolicy" => r.object(|r, key| {
                let mut slots = ["initial", "max", "multiplier"].into_iter().zip(&mut fields.exponential);
                match slots.find(|(name, _)| *name == key) {
                    Some((_, slot)) => r.i64().map(|value| *slot = value),
                    None => r.skip(),
                }
            }),
            _ => r.skip(),
        })?;
        Ok(fields)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn delays(text: &str) -> [u64; 5] {
        let policy = RetryPolicy::parse(text).expect(text);
        assert_eq!(RetryPolicy::parse(&policy.encode()).as_ref(), Ok(&policy));
        [1, 2, 3, 4, u32::MAX].map(|attempt| policy.delay_ms(attempt))
    }

    #[test]
    fn missing_fields_get_apaches_defaults() {
        for text in ["{}", r#"{"type":"CUSTOMIZED"}"#, r#"{"customizedRetryPolicy":null,"type":null}"#] {
            assert_eq!(delays(text), [1000, 5000, 10_000, 30_000, 7_200_000]);
        }
        assert_eq!(delays(r#"{"type":"EXPONENTIAL"}"#), [5000, 10_000, 20_000, 40_000, 7_200_000]);
    }

    #[test]
    fn the_type_selects_the_policy() {
        let both = r#"{"customizedRetryPolicy":{"next":[0,70]},"exponentialRetryPolicy":{"initial":10,"max":500,"multiplier":3},"type":"#;
        assert_eq!(delays(&format!("{both}\"CUSTOMIZED\"}}")), [0, 70, 70, 70, 70]);
        assert_eq!(delays(&format!("{both}\"EXPONENTIAL\"}}")), [10, 30, 90, 270, 500]);
    }

    #[test]
    fn errors_name_the_field() {
        for (text, hint) in [
            (r#"{"type":"LINEAR"}"#, "type must"),
            (r#"{"customizedRetryPolicy":{"next":[]}}"#, "next must"),
            (r#"{"customizedRetryPolicy":{"next":[1,-1]}}"#, "next must"),
            (r#"{"customizedRetryPolicy":{"next":["soon"]}}"#, "JSON number"),
            (r#"{"exponentialRetryPolicy":{"max":4999},"type":"EXPONENTIAL"}"#, "max at least initial"),
            (r#"{"exponentialRetryPolicy":{"multiplier":0},"type":"EXPONENTIAL"}"#, "multiplier at least 1"),
        ] {
            let error = RetryPolicy::parse(text).expect_err(text);
            assert!(error.contains(hint), "{error}");
        }
    }

    proptest! {
        #[test]
        fn valid_policies_round_trip(numbers in any::<[i64; 3]>(), is_exponential: bool, attempt: u32) {
            let [a, b, c] = numbers;
            let kind = if is_exponential { "EXPONENTIAL" } else { "CUSTOMIZED" };
            let text = format!(
                "{{customizedRetryPolicy:{{next:[{a},{b}]}},exponentialRetryPolicy:{{initial:{a},max:{b},multiplier:{c}}},type:'{kind}'}}"
            );
            if let Ok(policy) = RetryPolicy::parse(&text) {
                prop_assert!(policy.delay_ms(attempt) <= a.max(b) as u64);
                prop_assert_eq!(RetryPolicy::parse(&policy.encode()), Ok(policy));
            }
        }
    }
}
