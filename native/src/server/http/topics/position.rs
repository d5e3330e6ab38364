//! A stream's position in all its queues, and the event id that encodes it.
//!
//! An id is `SCOPE-OFFSET.OFFSET...` in hexadecimal, with one offset per queue. The scope is a checksum of the broker and
//! topic names, which detects an id from another stream. An id grants nothing: the request's path alone selects the
//! queues.
//!
//! The last part may be a time, marked by a leading zero. Releases that do not know it read it as an extra queue.

use std::fmt;

use super::error::ApiError;

/// Maximum number of queues of one stream. The limit keeps an id small enough for a request header.
pub(super) const MAX_QUEUES: usize = 1024;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Position {
    scope: u32,
    /// The next offset to read in each queue.
    pub(super) offsets: Vec<i64>,
    /// A Unix time in ms at which all messages before `offsets` were stored, or 0 if it is unknown. A newer message at
    /// such an offset shows that the log has lost its end since, as in a restore.
    pub(super) as_of: i64,
}

impl Position {
    /// Returns a position without queues.
    pub(super) fn new(broker: &str, topic: &str) -> Self {
        Self { scope: crc32fast::hash(format!("{broker}/{topic}").as_bytes()), offsets: Vec::new(), as_of: 0 }
    }

    /// Continues from the event id `id`.
    pub(super) fn resume(&mut self, id: &str) -> Result<(), ApiError> {
        let invalid = |cause: &str| {
            ApiError::bad_request(format!("invalid Last-Event-ID: {cause}; pass an id from this stream, or omit it"))
        };
        let parsed = id.split_once('-').and_then(|(scope, offsets)| {
            let offsets = offsets.split('.').map(|offset| i64::from_str_radix(offset, 16).ok().filter(|n| *n >= 0));
            Some((u32::from_str_radix(scope, 16).ok()?, offsets.collect::<Option<Vec<i64>>>()?))
        });
        let (scope, offsets) = parsed.ok_or_else(|| invalid("it is malformed"))?;
        if scope != self.scope {
            return Err(invalid("it belongs to another topic or broker"));
        }
        self.offsets = offsets;
        if id.rsplit_once('.').is_some_and(|(_, last)| last.len() > 1 && last.starts_with('0')) {
            self.as_of = self.offsets.pop().unwrap_or(0);
        }
        Ok(())
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.scope)?;
        let mut offsets = self.offsets.iter().enumerate();
        offsets.try_for_each(|(queue, offset)| write!(f, "{}{offset:x}", if queue == 0 { '-' } else { '.' }))?;
        if self.as_of > 0 { write!(f, ".0{:x}", self.as_of) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "97f1f826-0.ff.7fffffffffffffff";

    fn resumed(topic: &str, id: &str) -> Result<Position, ApiError> {
        let mut position = Position::new("broker-a", topic);
        position.resume(id).map(|()| position)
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
