//! Parses the requests of workers, and encodes their receipts.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use skylark_core::wire::names::has_only_name_chars;
use skylark_core::wire::receipt_handle::Handle;

use crate::ApiError;
use crate::params::{check_tag_filter, decode_name, invalid, unknown};
use crate::position::scope;

const MAX_GROUP: usize = 248;
const MAX_BATCH: i64 = 32;
const DEFAULT_WAIT_MS: i64 = 20_000;
const MAX_WAIT_MS: i64 = 60_000;
const DEFAULT_LEASE_MS: i64 = 60_000;
/// The broker also limits a lease to `timerMaxDelaySec`.
const LEASE_MS: RangeInclusive<i64> = 1000..=MAX_DELAY_MS;
const MAX_DELAY_MS: i64 = u32::MAX as i64;

#[derive(Clone, Debug)]
pub struct WorkParams {
    pub group: String,
    /// The only broker that may serve the request.
    pub broker: Option<String>,
    pub lease_ms: Option<i64>,
    pub action: Action,
}

#[derive(Clone, Debug)]
pub enum Action {
    Receive(Receive),
    Settle(Receipt, Outcome),
}

#[derive(Clone, Debug)]
pub struct Receive {
    /// With 0, the request only waits until a message may be available.
    pub max: i64,
    pub wait_ms: i64,
    pub tags: Vec<String>,
}

#[derive(Clone, Debug)]
pub enum Outcome {
    Ack,
    Extend,
    Fail { delay_ms: Option<i64>, error: String, is_invalid: bool },
}

/// Identifies one delivery. Its text is a checksum of the group and the topic, followed by a [`Handle`] in Base64.
#[derive(Clone, Debug)]
pub struct Receipt {
    pub broker: String,
    handle: Handle<'static>,
}

impl Receipt {
    pub fn encode(group: &str, topic: &str, handle: &Handle<'_>) -> String {
        let handle = handle.to_string();
        format!("{:08x}{}", checksum(group, topic, &handle), URL_SAFE_NO_PAD.encode(handle))
    }

    fn decode(group: &str, topic: &str, text: &str) -> Option<Self> {
        let (sum, encoded) = text.split_at_checked(8)?;
        let text = String::from_utf8(URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()?;
        let Handle { broker, queue_id, offset, is_retry_topic, popped_at, visible_at, attempt, is_renewed, .. } =
            Handle::parse(&text)?;
        let handle = Handle {
            broker: "",
            queue_id,
            offset,
            is_retry_topic,
            lite: None,
            popped_at,
            visible_at,
            attempt,
            is_renewed,
        };
        (u32::from_str_radix(sum, 16) == Ok(checksum(group, topic, &text)))
            .then(|| Self { broker: broker.into(), handle })
    }

    pub fn handle(&self) -> Handle<'_> {
        Handle { broker: &self.broker, ..self.handle }
    }
}

/// A repeated ack succeeds, so an ack with a damaged or misplaced receipt would otherwise succeed without any effect.
fn checksum(group: &str, topic: &str, handle: &str) -> u32 {
    scope(group, topic) ^ crc32fast::hash(handle.as_bytes())
}

impl WorkParams {
    /// Parses a request for `topic` whose path ends with `GROUP/ACTION`.
    pub(crate) fn parse(topic: &str, path: &str, query: Vec<(String, String)>) -> Result<Self, ApiError> {
        let (group, action) = path.split_once('/').unwrap_or((path, ""));
        let group = decode_name(group);
        if !(1..=MAX_GROUP).contains(&group.len()) || !has_only_name_chars(&group) {
            return Err(ApiError::bad_request(format!(
                "invalid group name: use 1 to {MAX_GROUP} letters, digits, '-', '_', '|' and '%' (encoded as %25)"
            )));
        }
        let supported = match action {
            "receive" => "max, waitMs, leaseMs, tag and broker",
            "ack" => "receipt",
            "fail" => "receipt, delayMs, error and invalid",
            "extend" => "receipt and leaseMs",
            _ => {
                return Err(ApiError::bad_request(
                    "unknown action: end the path with /receive, /ack, /fail or /extend",
                ));
            }
        };
        let mut receive = Receive { max: 1, wait_ms: DEFAULT_WAIT_MS, tags: Vec::new() };
        let (mut broker, mut lease_ms, mut receipt, mut delay_ms, mut error, mut is_invalid) = Default::default();
        for (name, value) in query {
            let number = |range: RangeInclusive<i64>| {
                let expected = || format!("expected a whole number from {} to {}", range.start(), range.end());
                value.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| invalid(&name, &expected()))
            };
            match (action, name.as_str()) {
                (_, "broker") => broker = Some(value),
                ("receive", "max") => receive.max = number(0..=MAX_BATCH)?,
                ("receive", "waitMs") => receive.wait_ms = number(0..=MAX_WAIT_MS)?,
                ("receive", "tag") => receive.tags.push(check_tag_filter(value)?),
                ("receive" | "extend", "leaseMs") => lease_ms = Some(number(LEASE_MS)?),
                ("ack" | "fail" | "extend", "receipt") => receipt = Receipt::decode(&group, topic, &value),
                ("fail", "delayMs") => delay_ms = Some(number(0..=MAX_DELAY_MS)?),
                ("fail", "error") => error = value,
                ("fail", "invalid") => {
                    is_invalid = value.parse().map_err(|_| invalid(&name, "expected true or false"))?;
                }
                _ => return Err(unknown(&name, supported)),
            }
        }
        let action = match (action, receipt) {
            ("receive", _) => Action::Receive(receive),
            (_, None) => {
                return Err(invalid("receipt", "expected the unchanged receipt of a message of this topic and group"));
            }
            ("ack", Some(receipt)) => Action::Settle(receipt, Outcome::Ack),
            ("extend", Some(receipt)) => Action::Settle(receipt, Outcome::Extend),
            (_, Some(receipt)) => Action::Settle(receipt, Outcome::Fail { delay_ms, error, is_invalid }),
        };
        Ok(Self { group, broker, lease_ms, action })
    }

    /// Returns the broker that must serve the request, if any.
    pub fn required_broker(&self) -> Option<&str> {
        match &self.action {
            Action::Receive(_) => self.broker.as_deref(),
            Action::Settle(receipt, _) => Some(&receipt.broker),
        }
    }

    pub(super) fn lease_within(&self, max_ms: i64) -> Result<i64, ApiError> {
        delay_within("leaseMs", self.lease_ms, DEFAULT_LEASE_MS, max_ms)
    }
}

/// Returns the value of the parameter `name` or its default, under the broker's limit `max_ms`.
pub(super) fn delay_within(name: &str, given: Option<i64>, default: i64, max_ms: i64) -> Result<i64, ApiError> {
    if given > Some(max_ms) {
        return Err(invalid(name, &format!("the limit is {max_ms}; use less, or raise timerMaxDelaySec")));
    }
    Ok(given.unwrap_or(default.min(max_ms)))
}
