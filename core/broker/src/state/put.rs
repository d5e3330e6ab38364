//! The destination, result and error types of a put, which appends a message to the log.

use crate::state::log::{AppendError, AppendResult};
use crate::state::refusals::illegal;
use crate::state::refusals::unavailable;
use skylark_core::prelude::*;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::TopicConfig;
use skylark_store::consume_queue::TopicKey;

/// The topic and queue to which a validated message is appended.
pub struct Destination {
    pub topic: TargetTopic,
    pub queue_id: u32,
}

/// An existing topic, or one to create. A send creates its topic only after all checks have passed.
pub enum TargetTopic {
    Existing(TopicKey),
    New(Box<TopicConfig>),
}

/// Describes how to store a delayed or half message. The broker keeps such a message in an internal queue until it
/// delivers the message to its real topic.
pub struct Diversion<'k> {
    /// The internal topic and queue that hold the deferred message until delivery.
    pub destination: Destination,
    /// Name of the internal topic that holds the message.
    pub topic: &'static str,
    /// The `TIMER_OUT_MS` property of a timer message.
    pub timer_out: Option<String>,
    /// Id of the queue to which the message will be delivered.
    pub real_queue: String,
    /// Delivery time to store in the ConsumeQueue entry in place of the tag hash.
    pub due: Option<i64>,
    /// The `UNIQ_KEY` of a half message.
    pub transaction: Option<&'k str>,
}

/// The result of a successful put.
pub struct PutResult {
    /// Position of the appended records.
    pub log: AppendResult,
    /// Delivery time of a timer message, in Unix ms.
    pub due: Option<i64>,
}

/// The reason why a message was not stored.
pub enum PutError {
    Refused(Refusal),
    /// The log cannot accept the message yet, and the caller must retry.
    WouldBlock,
}

impl From<Refusal> for PutError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<AppendError> for PutError {
    fn from(reason: AppendError) -> Self {
        match reason {
            AppendError::Preallocating => Self::WouldBlock,
            AppendError::TooLong(len) => {
                illegal(&format!("the message or batch ({len} bytes) does not fit in a log segment (mappedFileSizeCommitLog); send a smaller message or batch")).into()
            }
            AppendError::Full(reason) => unavailable(reason).into(),
            AppendError::Failed => unavailable(STORE_FAILED).into(),
        }
    }
}

/// The error message that producers receive after a storage failure.
pub const STORE_FAILED: &str =
    "the store failed and accepts no more messages; see the broker's log, then restart the broker";
