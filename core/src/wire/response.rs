//! Responses as the requester sees them: the response code and typed views of the header fields.
//!
//! Bodies are decoded by the `body` module.

use super::WireError;
use super::codes::{Code, Language, VERSION};
use super::decimal::{parse_i32, parse_i64};
use super::frame::Frame;
use super::reason::{REASON, RETRY_AFTER, Reason, delay_from_text};
use crate::time::Unix;

/// A response that borrows from its frame.
#[derive(Clone, Copy, Debug)]
pub struct Response<'a> {
    pub code: Code,
    /// The error or status message. Empty if the peer sent none.
    pub remark: &'a str,
    /// The peer's `MQVersion` ordinal.
    pub version: i32,
    /// The body: JSON or a sequence of records.
    pub body: &'a [u8],
    frame: Frame<'a>,
}

/// The result of a send whose message was stored (response codes 0, 10, 11 and 12).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendReceipt<'a> {
    /// The offset message id. For a batch, a comma-separated list of ids.
    pub msg_id: &'a str,
    pub queue_id: i32,
    /// The queue offset of the message, or of the first message of a batch.
    pub queue_offset: i64,
    /// The message's unique key. Empty if the broker did not return it.
    pub transaction_id: &'a str,
    /// The handle for recalling a timer message. Empty for other messages.
    pub recall_handle: &'a str,
}

/// The result of a pull (response codes 0, 19, 20 and 21).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PullReceipt<'a> {
    /// The offset to pull next.
    pub next: i64,
    /// The queue's first offset.
    pub min: i64,
    /// The queue's next write offset.
    pub max: i64,
    /// The id of the broker to pull from next.
    pub suggested_broker: i64,
    /// The store time of the message before `next`, if the broker reports it.
    pub previous: Option<Unix>,
    /// The messages as a sequence of records, for `Record::parse`.
    pub records: &'a [u8],
}

impl<'a> Response<'a> {
    /// Creates a view of a response frame.
    pub fn from_frame(frame: Frame<'a>) -> Self {
        Self { code: Code(frame.code()), remark: frame.remark(), version: frame.version(), body: frame.body(), frame }
    }

    /// Returns whether another response to the same request follows.
    pub fn is_partial(&self) -> bool {
        self.is_success() && self.remark == crate::wire::reply::PARTIAL
    }

    /// Returns the cause of a refusal.
    pub fn reason(&self) -> Option<Reason> {
        if self.is_success() { None } else { Reason::named_or_from_text(self.field(REASON), self.remark) }
    }

    /// Returns the delay in ms that the server asks for, if it has refused the request for a rate quota.
    pub fn quota_delay_ms(&self) -> Option<u64> {
        if !matches!(self.code, Code::SYSTEM_BUSY | Code::FLOW_CONTROL) || !self.reason()?.is_quota() {
            return None;
        }
        self.field(RETRY_AFTER).map_or_else(|| delay_from_text(self.remark), |ms| ms.parse().ok())
    }

    /// Returns whether the sender identifies itself as Skylark's servers do.
    pub fn is_from_skylark(&self) -> bool {
        self.frame.language() == Language::RUST && self.version == VERSION
    }

    pub fn is_success(&self) -> bool {
        self.code == Code::SUCCESS
    }

    /// Returns a header field, or `None` if it is missing or not valid UTF-8.
    pub fn field(&self, name: &str) -> Option<&'a str> {
        core::str::from_utf8(self.frame.field(name)?).ok()
    }

    fn long(&self, name: &'static str) -> Result<i64, WireError> {
        let value = self.frame.field(name).unwrap_or_default();
        parse_i64(value).ok_or(WireError::Malformed { item: name, at: 0 })
    }

    /// Parses the result of a send. This runs for every message, so it extracts all fields in one pass.
    pub fn send_receipt(&self) -> Result<SendReceipt<'a>, WireError> {
        let [mut id, mut queue, mut offset, mut transaction, mut handle] = [&[][..]; 5];
        for (name, value) in self.frame.fields() {
            match name {
                b"msgId" => id = value,
                b"queueId" => queue = value,
                b"queueOffset" => offset = value,
                b"transactionId" => transaction = value,
                b"recallHandle" => handle = value,
                _ => {}
            }
        }
        let text = |value| core::str::from_utf8(value).unwrap_or_default();
        Ok(SendReceipt {
            msg_id: text(id),
            queue_id: parse_i32(queue).ok_or(WireError::Malformed { item: "queueId", at: 0 })?,
            queue_offset: parse_i64(offset).ok_or(WireError::Malformed { item: "queueOffset", at: 0 })?,
            transaction_id: text(transaction),
            recall_handle: text(handle),
        })
    }

    /// Parses the result of a pull.
    pub fn pull_receipt(&self) -> Result<PullReceipt<'a>, WireError> {
        Ok(PullReceipt {
            next: self.long("nextBeginOffset")?,
            min: self.long("minOffset")?,
            max: self.long("maxOffset")?,
            suggested_broker: self.long("suggestWhichBrokerId")?,
            previous: self.long("lastStoreTimestamp").ok().map(Unix),
            records: self.body,
        })
    }

    /// Returns the `offset` field of the response to `QUERY_CONSUMER_OFFSET`, `SEARCH_OFFSET_BY_TIMESTAMP`,
    /// `GET_MAX_OFFSET` or `GET_MIN_OFFSET`.
    pub fn offset(&self) -> Result<i64, WireError> {
        self.long("offset")
    }

    /// Returns the `timestamp` field of the response to `GET_EARLIEST_MSG_STORETIME`, in Unix milliseconds.
    pub fn timestamp(&self) -> Result<i64, WireError> {
        self.long("timestamp")
    }
}
