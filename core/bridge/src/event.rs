//! The events that a bridge reports to its driver.

use core::fmt;

use crate::config::Side;
use skylark_core::prelude::*;

/// A notification from the bridge. Its `Display` form is a log message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BridgeEvent {
    /// The driver must call [`Bridge::provide_token`](crate::Bridge::provide_token).
    TokenNeeded(Side),
    /// The state or the error of a bridged topic changed. Changes of the lag and the counters cause no event.
    StatusChanged,
    /// A message cannot be copied, and is now in the bridge's dead-letter topic on the local cluster.
    DeadLettered {
        queue: SourceQueue,
        offset: u64,
        reason: String,
        /// Whether the local broker refused the message too, so that the dead letter only describes it.
        is_placeholder: bool,
    },
    /// The source no longer has messages that were not copied.
    Gap {
        queue: SourceQueue,
        /// The offset of the first missing message.
        offset: u64,
        /// The number of missing messages, or `None` if a lite topic expired, which leaves no count.
        count: Option<u64>,
    },
    /// The source has deleted the messages before `offset`, and the lane has no record of them. They may be older than
    /// the bridge, so they do not count as lost.
    StartedLate { queue: SourceQueue, offset: u64 },
    /// A destination without lanes has confirmed the messages before `offset`, but the lane cannot find their copies.
    CopiesNotFound { queue: SourceQueue, offset: u64 },
    /// The destination has too many messages with one `UNIQ_KEY` to find a copy among them, so the lane may repeat some.
    SearchInconclusive { queue: SourceQueue },
    /// The source lost messages that were already copied. The lane continues at `offset`.
    SteppedBack { queue: SourceQueue, offset: u64 },
    /// An outward lane has left the log of `broker`, and continues in another one at `offset`.
    Moved {
        queue: SourceQueue,
        broker: String,
        offset: u64,
        /// Whether the lane could not ask the broker about unconfirmed sends.
        may_repeat: bool,
    },
    /// An operator has retired or replaced a broker of a source topic, or the bridge has stopped waiting for it.
    SourceRetired { topic: String, broker: String },
    /// The bridge has stopped. This is the last event.
    Closed,
}

/// The queue that a lane reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceQueue {
    pub side: Side,
    /// The topic, or `parent/name` for a lite topic.
    pub topic: String,
    pub broker: String,
    pub id: i32,
}

impl fmt::Display for SourceQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "queue {} of topic '{}' on {} broker '{}'", self.id, self.topic, self.side, self.broker)
    }
}

impl fmt::Display for BridgeEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TokenNeeded(side) => write!(f, "the bridge needs a token for the {side} cluster"),
            Self::StatusChanged => f.write_str("the bridge's status changed"),
            Self::DeadLettered { queue, offset, reason, is_placeholder } => {
                write!(f, "dead-lettered the message at offset {offset} of {queue}: {reason}")?;
                let note = "; the local broker refused it too, so the dead letter is only a placeholder";
                f.write_str(if *is_placeholder { note } else { "" })
            }
            Self::Gap { queue, offset, count: Some(count) } => write!(
                f,
                "lost {count} messages from offset {offset} of {queue}: they were deleted or corrupted before the bridge copied them; check the source's retention"
            ),
            Self::Gap { queue, offset, count: None } => write!(
                f,
                "any messages from offset {offset} of {queue} are lost: the lite topic expired while the bridge was not reading it; check lite.topic.expiration"
            ),
            Self::StartedLate { queue, offset } => write!(
                f,
                "starting at offset {offset} of {queue}: the earlier messages were deleted; if the destination needs them, increase the source's retention"
            ),
            Self::CopiesNotFound { queue, offset } => write!(
                f,
                "cannot find the copies of the messages before offset {offset} of {queue}, and assuming that they expired; if the destination lost them, rename the bridge to resend them"
            ),
            Self::SearchInconclusive { queue } => write!(
                f,
                "messages of {queue} may repeat: too many messages at the destination share one message ID to find their copies; give each message its own ID"
            ),
            Self::SteppedBack { queue, offset } => write!(
                f,
                "{queue} no longer has the last message that the bridge copied, as after a power failure, a restore or a migration; continuing at offset {offset}"
            ),
            Self::Moved { queue, broker, offset, may_repeat } => {
                write!(
                    f,
                    "remote broker '{broker}' is read-only or replaced, so {queue} continues in another log at offset {offset}; earlier messages are not sent again, even if that broker has lost them"
                )?;
                let note = "; messages that the broker stored without confirming them repeat, unless the bridge found their migrated copies";
                f.write_str(if *may_repeat { note } else { "" })
            }
            Self::SourceRetired { topic, broker } => write!(
                f,
                "broker '{broker}' was retired, replaced, or absent for a week; any of its messages in topic '{topic}' that were neither copied nor migrated are lost"
            ),
            Self::Closed => f.write_str("the bridge has stopped"),
        }
    }
}
