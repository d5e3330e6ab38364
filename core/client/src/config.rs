//! Client, send and subscription options. Unless noted otherwise, the defaults are those of the official Java client.

use core::net::IpAddr;

use skylark_core::prelude::*;
use skylark_core::wire::sign::Credentials;

/// Client configuration. All durations are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientConfig {
    /// NameServer addresses, as `host:port`. The client uses one at a time and fails over to the next.
    pub namesrvs: Vec<String>,
    /// Identifies this client within its groups. Must be unique among running clients.
    pub client_id: String,
    /// Credentials for signing requests, required if the servers have authentication enabled.
    pub credentials: Option<Credentials>,
    /// Whether send requests use binary headers, which are smaller and faster to encode and decode than JSON. Signed
    /// requests always use JSON.
    pub binary_headers: bool,
    /// The IP address embedded in message IDs to distinguish hosts. If `None`, four random bytes are used.
    pub ip: Option<IpAddr>,
    /// The process ID embedded in message IDs to distinguish processes.
    pub pid: u16,
    /// Timeout for opening a connection.
    pub connect_timeout: u64,
    /// Timeout for requests other than sends and pulls.
    pub request_timeout: u64,
    /// Timeout for a send, including all retries.
    pub send_timeout: u64,
    /// Maximum number of retries after a failed attempt that may have stored the message, such as a timeout. An attempt
    /// that certainly stored nothing, because no broker was reachable or accepting messages, does not count and is
    /// retried until `send_timeout` expires.
    pub send_retries: u32,
    /// Maximum size of a message body or of a batch, in bytes.
    pub max_message_size: usize,
    /// Maximum number of in-flight sends. Beyond this limit, the async Rust client waits for capacity, and other
    /// clients fail the send with [`Overloaded`](super::ErrorKind::Overloaded).
    pub max_sends: usize,
    /// Maximum total body size of in-flight sends, in bytes. Further sends fail with
    /// [`Overloaded`](super::ErrorKind::Overloaded).
    pub max_send_bytes: usize,
    /// Interval between refreshes of the topic routes in use.
    pub route_interval: u64,
    /// Interval between heartbeats.
    pub heartbeat_interval: u64,
    /// Interval between periodic rebalances.
    pub rebalance_interval: u64,
    /// Interval between commits of consumer offsets.
    pub commit_interval: u64,
    /// Maximum time for which a broker may suspend a pull that finds no messages (long polling).
    pub pull_suspend: u64,
    /// Timeout for a pull, including the time it is suspended.
    pub pull_timeout: u64,
    /// Delay before a failed pull is retried.
    pub pull_error_delay: u64,
    /// Maximum size of a body after decompression, in bytes (SEC-9). Apache's client has no such limit.
    pub max_decompressed: usize,
    /// Whether sends avoid a slow broker for a time that grows with its latency, like Java's `sendLatencyFaultEnable`.
    /// A broker that is unreachable or unavailable is avoided regardless of this setting.
    pub avoid_slow: bool,
    /// Whether to publish message traces for `mqadmin queryMsgTraceById`, like Java's `enableTrace`. Consumption time
    /// is measured from the message's arrival at this client.
    pub trace: bool,
}

impl ClientConfig {
    /// Creates a configuration with the given NameServers and client ID, and defaults for everything else.
    pub fn new(namesrvs: Vec<String>, client_id: impl Into<String>) -> Self {
        Self {
            namesrvs,
            client_id: client_id.into(),
            credentials: None,
            binary_headers: true,
            ip: None,
            pid: 0,
            connect_timeout: 3_000,
            request_timeout: 3_000,
            send_timeout: 3_000,
            send_retries: 2,
            max_message_size: 4 << 20,
            max_sends: 1_024,
            max_send_bytes: 100 << 20,
            route_interval: 30_000,
            heartbeat_interval: 30_000,
            rebalance_interval: 20_000,
            commit_interval: 5_000,
            pull_suspend: 15_000,
            pull_timeout: 30_000,
            pull_error_delay: 1_000,
            max_decompressed: 16 << 20,
            avoid_slow: false,
            trace: false,
        }
    }
}

/// Options for a single send.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SendOptions {
    /// Sends to this queue only. The send is attempted once and is not retried.
    pub queue: Option<super::MessageQueue>,
    /// Sends without waiting for a response. The send completes once it is handed to the connection, so a lost message
    /// goes unnoticed.
    pub oneway: bool,
    /// Timeout in milliseconds, including all retries. Defaults to [`ClientConfig::send_timeout`].
    pub timeout: Option<u64>,
    /// Maximum number of retries after a failed attempt that may have stored the message, such as a timeout. Defaults
    /// to [`ClientConfig::send_retries`].
    pub retries: Option<u32>,
}

/// The position at which a consumer group starts reading a topic in which it has no committed offset. A group that has
/// offsets in the topic reads a new queue from its first message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartFrom {
    /// Starts with the messages stored after the consumer started. A queue that is created later is read from its
    /// start.
    #[default]
    Last,
    /// Starts with the oldest retained message.
    First,
    /// Starts with the first message stored at or after this time.
    Time(skylark_core::time::Unix),
}

/// Options for a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscribeOptions {
    /// The filter expression: `*` for all messages, tags joined by `||`, or an SQL condition if `sql` is set.
    pub tags: String,
    /// Whether `tags` is an SQL92 condition on message properties, such as `price > 5 AND TAGS = 'fruit'`. The broker
    /// must have `enablePropertyFilter` set.
    pub sql: bool,
    /// The start position of a group that has no committed offset in the topic.
    pub from: StartFrom,
    /// Maximum number of unacked messages per queue.
    pub prefetch: usize,
    /// Maximum total size of the consumer's unacked messages after decompression, in bytes. Each assigned queue gets an
    /// equal share, which its last message can exceed.
    pub prefetch_bytes: usize,
    /// Maximum number of messages per pull, from 1 to 1024. By default, Apache's brokers return at most 32.
    pub batch: usize,
    /// Enables RocketMQ's `BROADCASTING` mode: this consumer reads every queue regardless of other group members. No
    /// offsets are stored, so the consumer starts at `from` each time it subscribes. All consumers in a group must
    /// agree on this option.
    pub broadcast: bool,
    /// Enables ordered consumption: the next message of a queue is delivered only after the previous one is acked, and
    /// the queue is locked on its broker so that no other member reads it.
    pub ordered: bool,
    /// The queue allocation strategy. All members of a consumer group must use the same one.
    pub allocation: Allocation,
}

/// The way in which the application processes a consumer's messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handling {
    /// The number of handlers that run at the same time, or 0 if that is unknown.
    pub concurrency: usize,
    pub retries: Option<u32>,
    /// Makes a pop consumer a worker, whose jobs stay invisible for this many ms after their last renewal.
    pub lease: Option<u64>,
    /// Whether the application left [`SubscribeOptions::from`] unset. A consumer that stores offsets then starts at
    /// the first message, and a broadcast consumer after the last one.
    pub has_default_start: bool,
}

impl Handling {
    pub const DEFAULT_LEASE_MS: u64 = 600_000;
}

/// The part of a topic that a consumer reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Source {
    /// The topic's queues.
    #[default]
    Topic,
    /// One lite topic, read by offset and without a consumer group. Requires [`SubscribeOptions::broadcast`].
    Lite {
        name: String,
        /// The position to start at. It takes precedence over [`SubscribeOptions::from`].
        offset: Option<super::Cursor>,
    },
    /// Like [`Self::Lite`], but starts up to `count` retained messages before [`StartFrom::Last`].
    LiteTail { name: String, count: u32 },
    /// These lite topics, as a member of a lite group. The broker tracks the group's position in each lite topic, and
    /// [`SubscribeOptions::from`] has no effect.
    LiteGroup(Vec<String>),
    /// All lite topics, as a member of a lite group that has the attribute `lite.sub.wildcard`.
    LiteWildcard,
}

/// A strategy for allocating a topic's queues to the members of a consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Allocation {
    /// Assigns a contiguous range of queues to each member, like Java's `AVG`.
    #[default]
    Average,
    /// Assigns queues round-robin, like Java's `AVG_BY_CIRCLE`.
    Circle,
    /// Uses consistent hashing, so that few queues move when a member joins or leaves, like Java's `CONSISTENT_HASH`.
    Hash,
    /// Uses RocketMQ's pop mode: every member consumes from all queues, and the broker tracks the in-flight messages.
    /// This client extends the invisible time of the messages that it holds, buffered ones included. Use a `prefetch` of
    /// 1 for slow processing, so that no message waits here while another member is idle.
    Pop,
    /// The application allocates the queues on each rebalance, in response to
    /// [`Event::Allocate`](super::Event::Allocate).
    Own,
}

impl SubscribeOptions {
    /// Returns `true` if this consumer reads all queues regardless of other group members.
    pub(super) fn reads_all_queues(&self) -> bool {
        self.broadcast || self.allocation == Allocation::Pop
    }

    /// Returns the protocol's name for the type of the filter expression.
    pub(super) fn expression_type(&self) -> &'static str {
        if self.sql { "SQL92" } else { "TAG" }
    }
}

impl Default for SubscribeOptions {
    fn default() -> Self {
        Self {
            tags: "*".into(),
            sql: false,
            from: StartFrom::Last,
            prefetch: 1_000,
            prefetch_bytes: 100 << 20,
            batch: 256,
            broadcast: false,
            ordered: false,
            allocation: Allocation::Average,
        }
    }
}
