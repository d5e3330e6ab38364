//! Typed requests that borrow from their frames.
//!
//! There is one variant per operation, regardless of request code and serialization. For example, codes 10, 310 and 320
//! all decode to [`Request::Send`]. A missing optional header field becomes `None` or the protocol's default. A missing
//! required field causes a [`Refusal`](super::reply::Refusal), because Apache's decoder also responds with an error and
//! keeps the connection open.

mod admin;
mod auth;
mod bridge;
mod catalog;
#[cfg(feature = "server")]
mod delivery;
mod group;
mod lane;
mod lite;
pub(super) mod macros;
mod namesrv;
mod pop;
mod producer;

use super::types::{Heartbeat, RegisterBroker, TopicConfig};
use crate::time::Unix;
pub use admin::Admin;
pub use auth::Auth;
pub use bridge::BridgeRequest;
pub use catalog::CatalogRequest;
#[cfg(feature = "server")]
pub use delivery::Delivery;
pub use group::Group;
pub use lane::Lane;
pub use lite::Lite;
pub use macros::Body;
pub use namesrv::Namesrv;
pub use pop::Pop;
pub use producer::ProducerRequest;

/// A request to store a message: code 10, 310 (short header names) or 320 (batch).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendMessage<'a> {
    /// The producer group.
    pub group: &'a str,
    pub topic: &'a str,
    /// The template for auto-creating the topic if it does not exist (`TBW102`).
    pub default_topic: &'a str,
    /// The requested number of queues for an auto-created topic.
    pub default_topic_queues: i32,
    /// The queue id, or -1 to let the broker choose.
    pub queue_id: i32,
    /// System flags, such as compression and transaction state.
    pub sys_flag: i32,
    /// The time at which the producer created the message.
    pub born_at: Unix,
    /// An application-defined flag that is stored with the message.
    pub flag: i32,
    /// The encoded properties: `name 0x01 value 0x02`, repeated.
    pub properties: &'a str,
    /// The number of failed delivery attempts, for a send to a retry topic.
    pub reconsume_times: i32,
    /// The retry limit requested by the consumer.
    pub max_reconsume_times: Option<i32>,
    /// Whether the body is a batch of messages, each with its own properties.
    pub batch: bool,
    /// Set if the sender asks for deduplication. Apache's broker ignores the field.
    pub attempt: Option<Attempt>,
    /// Set for a send whose order matters: the message ID of the unacknowledged send that must be stored first, or else empty. The
    /// header field `y` has it after a `+`.
    pub after: Option<&'a str>,
    /// Whether the application has left the choice of the queue to its client: the header field `x`.
    pub is_any_queue: bool,
    /// The message body or the encoded batch.
    pub body: &'a [u8],
}

/// Tells the broker whether an idempotent send has had earlier attempts: the header field `z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// The send's key has never been used.
    First = 1,
    /// The broker may have a send with the same key.
    Repeated = 2,
}

/// A request to pull messages from one queue, with long polling: code 11 or 361.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PullMessage<'a> {
    /// The consumer group.
    pub group: &'a str,
    pub topic: &'a str,
    pub queue_id: i32,
    /// The first queue offset to return.
    pub offset: i64,
    /// Maximum number of messages to return.
    pub max: i32,
    /// Approximate limit for the size of the returned messages, in bytes.
    pub max_bytes: Option<i32>,
    /// Bits of [`pull_flag`].
    pub sys_flag: i32,
    /// The consumer offset to commit. Valid with [`pull_flag::COMMIT`].
    pub commit_offset: i64,
    /// Maximum time to suspend the request if no message is available. Valid with [`pull_flag::SUSPEND`].
    pub suspend_ms: i64,
    /// The filter expression. Valid with [`pull_flag::SUBSCRIPTION`].
    pub subscription: Option<&'a str>,
    /// The minimum subscription version that the broker must have received by heartbeat.
    pub sub_version: i64,
    /// `TAG` or `SQL92`. A missing or empty value means `TAG`.
    pub expression_type: Option<&'a str>,
    /// The lite topic of `topic` to read instead of the topic's own queue.
    pub lite: Option<&'a str>,
    /// A Skylark extension, with which the broker detects a position from before a restore.
    pub last_read: Option<LastRead>,
}

/// The origin of the offset in a pull or a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastRead {
    /// The time since the consumer set its position or sent the last pull that a broker served, in ms.
    pub age_ms: u64,
    /// The offset and store time of the last message that the consumer received.
    pub message: Option<(i64, Unix)>,
}

/// Bits of a pull request's `sysFlag`.
pub mod pull_flag {
    /// The broker must commit `commitOffset`.
    pub const COMMIT: i32 = 1;
    /// The broker may suspend the request (long polling).
    pub const SUSPEND: i32 = 2;
    /// The broker must use the request's `subscription` and `expressionType`.
    pub const SUBSCRIPTION: i32 = 4;
    /// The request comes from a lite pull consumer.
    pub const LITE: i32 = 16;
    /// Skylark only: the broker may respond in parts as messages arrive. The request's limits apply to their sum.
    pub const FOLLOW: i32 = 1 << 16;
    /// Skylark only: the broker must not return a record above [`LARGE_BYTES`](crate::wire::reply::LARGE_BYTES).
    pub const NO_LARGE: i32 = 1 << 17;
}

/// A request to find messages by key or by tag: code 12.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryMessage<'a> {
    pub topic: &'a str,
    pub key: &'a str,
    /// Maximum number of messages to return.
    pub max: i32,
    /// The earliest store time, inclusive.
    pub start: Unix,
    /// The latest store time, inclusive.
    pub end: Unix,
    /// Whether the key is a producer-generated `UNIQ_KEY`. Header field: `_UNIQUE_KEY_QUERY`.
    pub unique: bool,
    /// Whether the key is a tag. Header field: `indexType`, with the value `T`.
    pub by_tag: bool,
}

/// Identifies a queue on this broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueRef<'a> {
    pub topic: &'a str,
    pub queue_id: i32,
}

crate::named_enum! {
    /// The operation of a [`Request::ClaimQueue`], in its header field `claim`.
    pub enum Claim {
        /// Claims the queue, unless another member has claimed it.
        Acquire = "acquire",
        /// Claims the queue even if another member has claimed it.
        TakeOver = "takeOver",
        /// Releases the sender's claim.
        Release = "release",
    }
}

/// Which message a search by timestamp selects: the first at or after the time, or the last at or before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Boundary {
    /// The first message stored at or after the time.
    #[default]
    Lower,
    /// The last message stored at or before the time.
    Upper,
}

/// Any request that a peer may send. An unrecognized code becomes [`Request::Unknown`] and is refused with response
/// code 3.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request<'a> {
    /// Sends a message or a batch (codes 10, 310 and 320).
    Send(SendMessage<'a>),
    /// Sends a reply message to the client named in `REPLY_TO_CLIENT` (codes 324 and 325).
    SendReply(SendMessage<'a>),
    /// Pulls messages from a queue (codes 11 and 361).
    Pull(PullMessage<'a>),
    /// Finds messages by key (code 12).
    QueryMessage(QueryMessage<'a>),
    /// Gets a group's consumer offset for a queue (code 14).
    QueryOffset {
        /// The consumer group.
        group: &'a str,
        queue: QueueRef<'a>,
        /// Whether to return 0 instead of "not found" if the group has no committed offset.
        zero_if_none: bool,
    },
    /// Claims or releases a queue for one member of a consumer group, and gets the group's consumer offset. This is
    /// code 14 with the extra field `claim`. Apache's broker ignores the field and only returns the offset.
    ClaimQueue {
        /// The consumer group.
        group: &'a str,
        queue: QueueRef<'a>,
        claim: Claim,
    },
    /// Gives a new consumer group an offset in each queue up to `last` that has none. This is code 14 with the extra field
    /// `startAt`, which other brokers ignore. The response's field `skipped` counts the messages before these offsets.
    StartGroup {
        group: &'a str,
        last: QueueRef<'a>,
        /// The store time of the first message to consume, or `None` for the end of each queue.
        at: Option<Unix>,
    },
    /// Reports a failed delivery that the consumer retries by itself. It is a one-way request with code 14 and the extra
    /// field `failure`, which other brokers ignore.
    ReportFailure {
        group: &'a str,
        queue: QueueRef<'a>,
        offset: i64,
        /// The time until the next attempt.
        delay_ms: i64,
        failure: &'a str,
    },
    /// Commits a consumer offset (code 15).
    UpdateOffset {
        /// The consumer group.
        group: &'a str,
        queue: QueueRef<'a>,
        /// The next offset to consume.
        offset: i64,
        last_read: Option<LastRead>,
    },
    /// Finds a queue offset by timestamp (code 29).
    SearchOffset {
        queue: QueueRef<'a>,
        timestamp: Unix,
        /// Selects the first message stored at or after `timestamp`, or the last one stored at or before it.
        boundary: Boundary,
        /// The lite topic to search, as in [`PullMessage::lite`].
        lite: Option<&'a str>,
    },
    /// Gets a queue's next write offset (code 30).
    MaxOffset(QueueRef<'a>),
    /// Gets a queue's oldest retained offset (code 31).
    MinOffset(QueueRef<'a>),
    /// Gets the store time of a queue's oldest message (code 32).
    EarliestStoreTime(QueueRef<'a>),
    /// Gets a message by physical offset (code 33).
    ViewMessage {
        /// The message's physical offset.
        position: i64,
    },
    /// Registers a client and its groups (code 34).
    Heartbeat(Heartbeat),
    /// Removes a client from a group (code 35).
    UnregisterClient {
        client_id: &'a str,
        /// The producer group to leave, if any.
        producer_group: Option<&'a str>,
        /// The consumer group to leave, if any.
        consumer_group: Option<&'a str>,
    },
    /// Sends back a message that a consumer failed to process, for later redelivery (code 36).
    SendBack {
        /// The message's physical offset.
        position: i64,
        /// The consumer group.
        group: &'a str,
        /// The delay level for the redelivery. With 0, the broker derives it from the retry count. A negative level
        /// dead-letters the message.
        delay_level: i32,
        /// The id of the message that the consumer received.
        origin_id: &'a str,
        /// The topic that the message was originally sent to.
        origin_topic: &'a str,
        /// The client's limit on redeliveries before the message is dead-lettered.
        max_reconsume_times: Option<i32>,
        /// The reason to record in a dead letter, as in [`Pop::ChangeInvisible`].
        failure: Option<&'a str>,
    },
    /// Lists the client ids of a consumer group's members (code 38).
    ConsumerList {
        /// The consumer group.
        group: &'a str,
    },
    /// Notifies a client that its consumer group's membership changed (code 40).
    NotifyConsumerIds {
        /// The consumer group.
        group: &'a str,
        /// A topic of the group whose route has changed. Apache's clients ignore this field.
        topic: Option<&'a str>,
    },
    /// Creates or updates a topic (code 17).
    UpdateTopic {
        /// The new configuration.
        config: TopicConfig,
    },
    /// Lists the broker's topic configurations (code 21).
    TopicConfigs,
    /// Gets one page of a broker's topic configurations (code 21) or consumer groups (code 201). A wasm build leaves this
    /// out and responds with the whole table, which the protocol allows.
    #[cfg(not(target_family = "wasm"))]
    ConfigPage {
        /// Whether to list consumer groups instead of topics.
        groups: bool,
        /// The index of the first entry.
        from: i32,
        /// Maximum number of entries.
        max: Option<i32>,
    },
    /// Gets the broker's runtime info as key-value pairs (code 28).
    BrokerInfo,
    /// Deletes expired log segments now, regardless of the configured deletion hour (code 329).
    DeleteExpired,
    /// Gets the offset range of each queue of a topic (code 202).
    TopicStats { topic: &'a str },
    /// Gets a consumer group's offset and the write offset for each queue (code 208).
    ConsumeStats {
        /// The consumer group.
        group: &'a str,
        /// A single topic. By default, all topics in which the group has offsets are reported.
        topic: Option<&'a str>,
        /// Several topics, separated by `;`.
        topics: Option<&'a str>,
    },
    /// Registers a broker with a NameServer (code 103).
    RegisterBroker(RegisterBroker),
    /// Unregisters a broker from a NameServer (code 104).
    UnregisterBroker { cluster: &'a str, name: &'a str, address: &'a str, id: i64 },
    /// Gets a topic's route (code 105).
    Route {
        topic: &'a str,
        /// Whether to quote numeric keys in the response. Set if the client's version is V4_9_4 or later, or if it
        /// sends `acceptStandardJsonOnly`.
        standard_json: bool,
        /// The client's zone. If set, brokers in other zones are omitted.
        zone: Option<&'a str>,
    },
    /// Lists all clusters and brokers (code 106).
    ClusterInfo,
    /// Lists all topics of a NameServer (code 206).
    TopicList,
    /// Presents a token as a connection's first request, or refreshes it (code 190005). The response has the header
    /// fields `subject` and `expiresInMs`.
    Authenticate {
        /// The JWT, which is sent as the body.
        token: &'a str,
    },
    /// Any other NameServer request.
    Namesrv(Namesrv<'a>),
    /// A request about a transaction, a reply message or a recall.
    Producer(ProducerRequest<'a>),
    /// An admin request.
    Admin(Admin<'a>),
    /// A request about consumer group settings or queue locks.
    Group(Group<'a>),
    /// A request for pop consumption.
    Pop(Pop<'a>),
    /// A request about lite topics or lite consumer groups.
    Lite(Lite<'a>),
    /// A request from a gRPC consumer.
    #[cfg(feature = "server")]
    Delivery(Delivery<'a>),
    /// A request about a lane.
    Lane(Lane<'a>),
    /// A request from a bridge.
    Bridge(BridgeRequest<'a>),
    /// A request about the cluster's catalog.
    Catalog(CatalogRequest<'a>),
    /// A request about users or ACL policies.
    Auth(Auth<'a>),
    /// Removes a node from the Raft group.
    #[cfg(feature = "server")]
    RemoveMember {
        /// The node's name, such as `n3`.
        member: &'a str,
    },
    /// Adds a node to the Raft group.
    #[cfg(feature = "server")]
    AddMember {
        /// The node's name and Raft address, such as `n3-10.0.0.6:40911`.
        member: &'a str,
    },
    /// A request with an unsupported code.
    Unknown {
        /// The request code.
        code: i32,
    },
}

impl Request<'_> {
    /// Returns whether the response size grows with the server's state. A driver sends such a response before it
    /// handles the next request, so that a peer cannot make the server buffer many large responses by pipelining small
    /// requests (SEC-10).
    pub fn has_large_response(&self) -> bool {
        #[cfg(not(target_family = "wasm"))]
        if let Self::ConfigPage { .. } = self {
            return true;
        }
        matches!(
            self,
            Self::QueryMessage(_)
                | Self::TopicConfigs
                | Self::TopicStats { .. }
                | Self::ConsumeStats { .. }
                | Self::ConsumerList { .. }
                | Self::Route { .. }
                | Self::ClusterInfo
                | Self::TopicList
                | Self::Admin(_)
                | Self::Auth(_)
                | Self::Group(Group::Configs)
                | Self::Lane(Lane::Read { .. })
                | Self::Lite(
                    Lite::BrokerInfo
                        | Lite::ParentInfo { .. }
                        | Lite::TopicInfo { .. }
                        | Lite::ClientInfo { .. }
                        | Lite::GroupInfo { .. }
                        | Lite::List { .. }
                )
        )
    }
}
