//! A stream's position in all its queues, and the event id that encodes it.
//!
//! An id is `SCOPE-OFFSET.OFFSET...` in hexadecimal, with one offset per queue. The scope is a checksum of the broker and
//! topic names, which detects an id from another stream. An id grants nothing: the request's path alone selects the
//! queues.
//!
//! The last part may be a time, marked by a leading zero. Releases that do not know it read it as an extra queue.
//!
//! If the topic is on several brokers, the id joins one such id for each with `_`, so any of them can resume the stream. A
//! broker that has not responded yet has `SCOPE-tTIME`, with its start time. A broker that has left the topic has the
//! prefix `x`. A broker that an id lacks was added later, and is read from its first message.

use std::collections::BTreeMap;
use std::fmt;

use skylark_core::time::Unix;

use crate::error::ApiError;
use crate::params::Start;

/// Maximum number of queues of one stream. The limit keeps an id small enough for a request header.
pub const MAX_QUEUES: usize = 1024;

/// Maximum number of brokers in an id.
pub const MAX_BROKERS: usize = 64;

/// Returns the checksum that identifies a topic on one broker.
pub fn scope(broker: &str, topic: &str) -> u32 {
    crc32fast::hash(format!("{broker}/{topic}").as_bytes())
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub scope: u32,
    /// The next offset to read in each queue. If there is none, reading starts at the time `as_of`.
    pub offsets: Vec<i64>,
    /// A Unix time in ms at which all messages before `offsets` were stored, or 0 if it is unknown. A newer message at
    /// such an offset shows that the log has lost its end since, as in a restore.
    pub as_of: i64,
    /// Whether the client was told that this broker has left the topic. The position remains in case the broker returns.
    pub has_left: bool,
    /// The positions on the topic's other brokers, by scope.
    pub others: BTreeMap<u32, Self>,
}

impl Position {
    /// Returns the position before a broker's first message.
    pub fn new(broker: &str, topic: &str) -> Self {
        Self { scope: scope(broker, topic), ..Self::default() }
    }

    /// Continues from the event id `id`, which must contain this position's scope or one that `is_known` accepts.
    pub fn resume(&mut self, id: &str, is_known: impl Fn(u32) -> bool) -> Result<(), ApiError> {
        let invalid = |cause: &str| {
            ApiError::bad_request(format!("invalid Last-Event-ID: {cause}; pass an id from this stream, or omit it"))
        };
        let parts = id.splitn(MAX_BROKERS, '_').map(|part| Self::parse(part).map(|part| (part.scope, part)));
        self.others = parts.collect::<Option<_>>().ok_or_else(|| invalid("it is malformed"))?;
        if let Some(own) = self.others.remove(&self.scope) {
            self.offsets = own.offsets;
            self.as_of = own.as_of;
        } else if !self.others.keys().copied().any(is_known) {
            return Err(invalid("it belongs to another topic or broker"));
        }
        Ok(())
    }

    /// Parses the position on one broker.
    pub fn parse(id: &str) -> Option<Self> {
        let number = |text| i64::from_str_radix(text, 16).ok().filter(|n| *n >= 0);
        let (scope, rest) = id.strip_prefix('x').unwrap_or(id).split_once('-')?;
        let mut position =
            Self { scope: u32::from_str_radix(scope, 16).ok()?, has_left: id.starts_with('x'), ..Self::default() };
        if let Some(time) = rest.strip_prefix('t') {
            return Some(Self { as_of: number(time)?, ..position });
        }
        position.offsets = rest.split('.').map(number).collect::<Option<_>>()?;
        if rest.rsplit_once('.').is_some_and(|(_, last)| last.len() > 1 && last.starts_with('0')) {
            position.as_of = position.offsets.pop()?;
        }
        Some(position)
    }

    /// Returns where reading starts, unless the position has offsets.
    pub fn start(&self) -> Option<Start> {
        self.offsets.is_empty().then_some(if self.as_of > 0 { Start::Time(Unix(self.as_of)) } else { Start::First })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{:08x}", if self.has_left { "x" } else { "" }, self.scope)?;
        let mut offsets = self.offsets.iter().enumerate();
        offsets.try_for_each(|(queue, offset)| write!(f, "{}{offset:x}", if queue == 0 { '-' } else { '.' }))?;
        if self.offsets.is_empty() {
            write!(f, "-t{:x}", self.as_of)?;
        } else if self.as_of > 0 {
            write!(f, ".0{:x}", self.as_of)?;
        }
        self.others.values().try_for_each(|other| write!(f, "_{other}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "97f1f826-0.ff.7fffffffffffffff";

    fn resumed(topic: &str, id: &str) -> Result<Position, ApiError> {
        let mut position = Position::new("broker-a", topic);
        position.resume(id, |_| false).map(|()| position)
    }

    #[test]
    fn id_format_is_stable_and_bound_to_its_topic() {
        let position = resumed("orders", ID).expect("a valid id");
        assert_eq!((position.to_string().as_str(), &position.offsets[..]), (ID, &[0, 255, i64::MAX][..]));
        let timed = resumed("orders", "97f1f826-0.0.0ff").expect("a valid id");
        assert_eq!(
            (timed.to_string().as_str(), &timed.offsets[..], timed.as_of),
            ("97f1f826-0.0.0ff", &[0, 0][..], 255)
        );
        let merged = resumed("orders", "00000001-tff_97f1f826-7_x00000002-3.0ff").expect("a valid id");
        assert_eq!(merged.to_string(), "97f1f826-7_00000001-tff_x00000002-3.0ff");
        assert!(resumed("other", ID).is_err_and(|error| error.message.contains("another topic")));
    }

    #[test]
    fn any_corrupted_id_is_refused_or_has_valid_offsets() {
        for at in 0..ID.len() {
            for replacement in ["", "-", ".", "..", "+", "f", "ff", "é", " ", "\n"] {
                let id = [&ID[..at], replacement, &ID[at + 1..]].concat();
                if let Ok(position) = resumed("orders", &id) {
                    assert!(position.offsets.iter().all(|offset| *offset >= 0), "{id}");
                    assert_eq!(resumed("orders", &position.to_string()), Ok(position), "{id}");
                }
            }
        }
    }
}
