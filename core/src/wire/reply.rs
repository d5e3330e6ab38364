//! Typed responses and refusals. Responses are generic over the log slice type that carries stored messages.

use core::net::SocketAddr;

use crate::ids::LogPos;
use crate::prelude::*;
use crate::time::Unix;
use crate::wire::reason::Reason;

/// A response code of the RocketMQ protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Code(pub i32);

/// The error response to a well-formed request: a code for the client and a message for the user. The message states
/// what failed, the cause and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: Code,
    /// The error message.
    pub remark: String,
    /// The cause, if a requester acts on it and the code does not identify it.
    pub reason: Option<Reason>,
    /// The time until a rate quota admits the request, in ms.
    pub retry_after_ms: Option<u32>,
}

/// The response to a send whose messages were stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendResponse {
    /// `SUCCESS`, or `FLUSH_DISK_TIMEOUT`, `SLAVE_NOT_AVAILABLE` or `FLUSH_SLAVE_TIMEOUT` if the messages were stored
    /// but not flushed or replicated in time.
    pub code: Code,
    /// This broker's address, which is part of the message ids.
    pub host: SocketAddr,
    /// The log position of each stored record.
    pub positions: Positions,
    pub queue_id: i32,
    /// The queue offset of the message, or of the first message of a batch.
    pub queue_offset: u64,
    /// The message's `UNIQ_KEY`, which clients use as the transaction id. Empty for a batch.
    pub unique_key: UniqueKey,
    /// The handle for recalling a timer message. Empty for other messages.
    pub recall_handle: Box<str>,
    /// Set for an idempotent send that has a deduplication key or the field `after`.
    pub dedup: Option<Dedup>,
    /// The broker's setting `traceOn`.
    pub trace_on: bool,
}

/// Whether a broker already had a message with the deduplication key of a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dedup {
    /// The key was new, and the message is stored.
    New = 1,
    /// The broker has kept an earlier message with the same body and tag.
    Duplicate = 2,
    /// The broker has kept an earlier message with another body or tag, and has dropped this one.
    ContentDiffers = 3,
}

impl SendResponse {
    /// Sets the queue offset and the log positions to 0.
    pub fn hide_position(&mut self) {
        self.queue_offset = 0;
        match &mut self.positions {
            Positions::One(position) => *position = LogPos(0),
            Positions::Many(positions) => positions.fill(LogPos(0)),
        }
    }
}

/// The `UNIQ_KEY` in a send response. Most clients generate 32-byte keys, which are stored without an allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UniqueKey {
    /// A `UNIQ_KEY` of exactly 32 bytes, stored without a heap allocation.
    Inline([u8; 32]),
    /// A key that is not exactly 32 bytes long.
    Boxed(Box<str>),
}

impl UniqueKey {
    /// Returns the key as UTF-8 bytes.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Inline(bytes) => bytes,
            Self::Boxed(text) => text.as_bytes(),
        }
    }
}

impl From<&str> for UniqueKey {
    #[inline]
    fn from(key: &str) -> Self {
        key.as_bytes().try_into().map_or_else(|_| Self::Boxed(key.into()), Self::Inline)
    }
}

/// The log positions of the records stored by one send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Positions {
    /// A single message.
    One(LogPos),
    /// The messages of a batch, in order.
    Many(Box<[LogPos]>),
}

/// The response to a pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullResponse<L> {
    /// `SUCCESS` (0), `PULL_NOT_FOUND` (19), `PULL_RETRY_IMMEDIATELY` (20) or `PULL_OFFSET_MOVED` (21).
    pub code: Code,
    /// The name of the pull status, such as `FOUND`. Sent as the response's remark.
    pub remark: &'static str,
    /// The offset to pull next.
    pub next: i64,
    /// The queue's first offset.
    pub min: i64,
    /// The queue's next write offset.
    pub max: i64,
    /// The id of the broker to pull from next. The master has id 0.
    pub suggested_broker: i64,
    /// The store time of the message before `next`, which identifies the log's history. A Skylark extension.
    pub previous: Option<Unix>,
    /// The records, in order. Their concatenation is the frame body.
    pub slices: Vec<L>,
}

/// The remark of a pull response after which the pull stays suspended, so that another response follows.
pub const PARTIAL: &str = "FOUND_PARTIAL";
/// The remark of a pull response to a member that must pop instead, because its group's members disagree.
pub const MUST_POP: &str = "MUST_POP";
/// The remark of a pull response that withholds a record of more than [`LARGE_BYTES`].
pub const WITHHELD: &str = "MESSAGE_TOO_LARGE";
/// The size above which a record delays the other traffic of a slow connection.
pub const LARGE_BYTES: usize = 256 << 10;

impl<L> PullResponse<L> {
    /// Creates a response without messages or offset bounds.
    pub const fn empty(code: Code, remark: &'static str, next: i64) -> Self {
        Self { code, remark, next, min: 0, max: 0, suggested_broker: 0, previous: None, slices: Vec::new() }
    }
}

/// A response with arbitrary header fields, a body and records, for requests that have no dedicated variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GenericResponse<L> {
    /// The response code.
    pub code: Code,
    /// Header fields by name.
    pub fields: Vec<(&'static str, String)>,
    /// The start of the response body. The stored messages in `slices` follow it.
    pub body: Vec<u8>,
    /// The message records, which are sent after `body`.
    pub slices: Vec<L>,
}

/// A response to send. The driver encodes it with [`encode`](super::encode::reply), outside the state machine's lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
// With a `usize` discriminant, the compiler copies a `Reply` in whole machine words instead of field by field.
#[repr(usize)]
pub enum Reply<L> {
    /// A success response with no fields or body.
    Done,
    Refused(Refusal),
    /// The response to a send whose messages were stored. The encoder formats the offset message ids as comma-separated
    /// uppercase hex.
    Sent(SendResponse),
    /// The results of a combined request.
    #[cfg(feature = "server")]
    Combined(super::combined::CombinedResponse),
    /// The response to a pull.
    Pulled(PullResponse<L>),
    /// A response with arbitrary header fields, a body and records.
    Generic(GenericResponse<L>),
    /// The messages that a gRPC consumer receives.
    #[cfg(feature = "server")]
    Delivered(Delivered<L>),
    /// A response with a single `offset` header field.
    Offset(i64),
    /// A single `timestamp` field, in Unix milliseconds.
    Timestamp(i64),
    /// Records exactly as they are stored in the log.
    Messages(Vec<L>),
    /// The records that match a key query, in log order.
    Queried {
        /// The store time and position of the last indexed message.
        last_indexed: (Unix, LogPos),
        slices: Vec<L>,
    },
    /// The response to a heartbeat.
    HeartbeatDone {
        /// Heartbeat V2: whether the client's subscription fingerprint differs from the broker's. If so, the client
        /// must send its subscriptions in full.
        sub_changed: bool,
    },
    /// A JSON or text body.
    Body(Vec<u8>),
    /// A NameServer's response to a broker registration.
    Registered {
        /// The master's `host:port`, for slaves.
        master: Option<String>,
        /// The master's replication address, for slaves.
        ha: Option<String>,
        /// The NameServer's configuration of ordered topics, as JSON. Empty if there is none.
        body: Vec<u8>,
    },
}

impl<L> Reply<L> {
    /// Returns whether another response to the same request follows.
    pub fn is_partial(&self) -> bool {
        matches!(self, Self::Pulled(pulled) if pulled.remark == PARTIAL)
    }

    /// Returns the response code.
    pub fn code(&self) -> Code {
        match self {
            Self::Refused(refusal) => refusal.code,
            Self::Sent(sent) => sent.code,
            #[cfg(feature = "server")]
            Self::Combined(combined) => combined.code,
            Self::Pulled(pulled) => pulled.code,
            Self::Generic(response) => response.code,
            _ => Code::SUCCESS,
        }
    }

    /// Returns the code that reports the durability of stored messages, and the number of sends that it applies to.
    #[cfg(feature = "server")]
    pub fn send_status(&mut self) -> Option<(&mut Code, usize)> {
        match self {
            Self::Sent(sent) => Some((&mut sent.code, 1)),
            Self::Combined(combined) => Some((&mut combined.code, combined.results.iter().flatten().count())),
            _ => None,
        }
    }

    /// Removes the log slices and returns them in the order in which they follow the header on the wire.
    pub fn take_slices(&mut self) -> Vec<L> {
        core::mem::take(match self {
            Self::Pulled(pulled) => &mut pulled.slices,
            Self::Generic(response) => &mut response.slices,
            #[cfg(feature = "server")]
            Self::Delivered(delivered) => &mut delivered.slices,
            Self::Messages(slices) | Self::Queried { slices, .. } => slices,
            _ => return Vec::new(),
        })
    }
}

/// The messages that a pop, a lite pop or a gRPC receive delivers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivered<L> {
    /// The time of this delivery, which later requests about its messages must repeat.
    pub popped_at: Unix,
    /// The records as they are stored. A record from the retry topic names its original topic in `RETRY_TOPIC`.
    pub slices: Vec<L>,
    /// One entry for each of `slices`, in the same order.
    pub messages: Vec<DeliveredMessage>,
}

impl<L> Delivered<L> {
    /// Returns a response without messages.
    pub const fn empty(popped_at: Unix) -> Self {
        Self { popped_at, slices: Vec::new(), messages: Vec::new() }
    }
}

/// The position and delivery count of a received message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveredMessage {
    /// The number of this delivery attempt, starting at 1.
    pub attempt: i32,
    /// The queue id, which is 0 in a lite topic.
    pub queue_id: i32,
    /// The offset in the queue or in the lite topic.
    pub offset: i64,
    /// Whether the queue belongs to the group's retry topic instead of the requested topic.
    pub is_retry_topic: bool,
    /// The name of the lite topic, in a lite group.
    pub lite: Option<String>,
}
