//! Links a delivered delay-level or timer message to its source, the record that waited in a holding topic.
//!
//! The delivered record names its source in the header field `preparedTransactionOffset`. Apache RocketMQ uses that
//! field only for committed transactional messages, and a client cannot set it.
//!
//! | Bits 60 to 63 | Source | Remaining bits |
//! |---|---|---|
//! | 4 | None | Zero. The record is a [start marker](START_MARKER) |
//! | 5 | A queue of the schedule topic | The queue id in bits 52 to 59, and the queue offset in bits 0 to 51 |
//! | 6 | The timer topic | The queue offset in bits 0 to 51 |
//! | 7 | The timer topic, for a copy that retention has carried forward | The same |
//! | 8 to 15 | None | The fingerprint of an idempotent send (`store::dedup`) |

use super::delay::{TimerDeadline, slot_of};
use super::{Record, SCHEDULE_TOPIC, TIMER_TOPIC};
use crate::ids::QueueOffset;
use crate::time::Unix;

const LEVEL: i64 = 5;
const TIMER: i64 = 6;
const CARRIED: i64 = 7;
const KIND_SHIFT: u32 = 60;
const OFFSET_BITS: u32 = 52;

/// The header value of the record that precedes the first offset of a migrated queue. No client can read that record.
pub const START_MARKER: i64 = 4 << KIND_SHIFT;
/// The tag code of a start marker, which no tag or due time has.
pub const START_TAG: i64 = i64::MAX - 1;

/// The delivery of one deferred message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The message at `offset` in queue `index` of the schedule topic was delivered.
    Level { index: u8, offset: QueueOffset },
    /// The message at `offset` in the timer topic was delivered or rolled. Its timer wheel slot is at most `slot`.
    Timer { offset: QueueOffset, slot: i64 },
    /// The message at `offset` in the timer topic was carried forward, and all earlier ones are finished.
    Carried { offset: QueueOffset },
}

impl Delivery {
    /// Returns the header value that names `source`, or 0 if `source` is neither a delay-level nor a timer message.
    pub fn header_for(source: &Record<'_>, is_carried: bool) -> i64 {
        let kind = match (source.topic, u8::try_from(source.queue_id)) {
            (SCHEDULE_TOPIC, Ok(index)) => LEVEL << KIND_SHIFT | i64::from(index) << OFFSET_BITS,
            (TIMER_TOPIC, _) if is_carried => CARRIED << KIND_SHIFT,
            (TIMER_TOPIC, _) => TIMER << KIND_SHIFT,
            _ => return 0,
        };
        if source.queue_offset >> OFFSET_BITS == 0 { kind | source.queue_offset } else { 0 }
    }

    /// Returns the delivery that `record` represents, if it names a source.
    #[inline]
    pub fn of(record: &Record<'_>) -> Option<Self> {
        Self::from_header(record.prepared_offset, record.stored_at, record.properties)
    }

    /// Decodes the header value of a record that has the given store time and properties.
    #[inline]
    pub fn from_header(header: i64, stored_at: Unix, properties: &str) -> Option<Self> {
        let offset = (header & ((1 << OFFSET_BITS) - 1)) as QueueOffset;
        match header >> KIND_SHIFT {
            LEVEL => Some(Self::Level { index: (header >> OFFSET_BITS) as u8, offset }),
            CARRIED => Some(Self::Carried { offset }),
            TIMER => {
                // A rolled message leaves its slot before it is due, so the store time bounds the slot too.
                let due = TimerDeadline::from_properties(properties).map_or(i64::MAX, |due| due.out_ms);
                Some(Self::Timer { offset, slot: slot_of(due.min(stored_at.0)) })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_headers_are_decoded() {
        let decode = |header, properties| Delivery::from_header(header, Unix(9500), properties);
        assert_eq!(decode(0x5110_0000_0000_0102, ""), Some(Delivery::Level { index: 17, offset: 258 }));
        let timer = |slot| Some(Delivery::Timer { offset: 7, slot });
        assert_eq!(decode(0x6000_0000_0000_0007, "TIMER_OUT_MS\u{1}4200\u{2}"), timer(4000));
        assert_eq!(decode(0x6000_0000_0000_0007, "TIMER_OUT_MS\u{1}999999\u{2}"), timer(9000), "a rolled message");
        assert_eq!(decode(0x7000_0000_0000_0007, ""), Some(Delivery::Carried { offset: 7 }));
        for position in [0, 1 << 40, -1] {
            assert_eq!(decode(position, ""), None, "a transaction's physical offset names no source");
        }
    }
}
