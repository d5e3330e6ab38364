//! Structs that both requests and bodies carry: topic settings, subscriptions, heartbeats and broker registrations.

use crate::prelude::*;

/// The configuration of a topic on one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    /// The topic name.
    pub name: String,
    /// The number of queues that consumers read from.
    pub read_queues: i32,
    /// The number of queues that producers write to.
    pub write_queues: i32,
    /// Permission bits: 4 for read, 2 for write, and 1 if the topic may serve as the template for auto-created topics.
    pub perm: i32,
    /// RocketMQ's `topicSysFlag` bits, used in multi-unit deployments: 1 marks a unit topic, and 2 a topic with unit
    /// subscriptions.
    pub sys_flag: i32,
    /// Whether the topic is ordered, in which case sends do not fail over to another broker.
    pub order: bool,
    /// `SINGLE_TAG` or `MULTI_TAG`. The value is stored but has no effect.
    pub filter_type: String,
    /// Attributes such as `message.type`, sorted by name. In an update request, an empty value removes the attribute.
    pub attributes: Vec<(String, String)>,
}

/// Returns a default topic configuration with equal read and write queue counts.
pub fn plain_config(name: &str, queue_count: i32, perm: i32) -> TopicConfig {
    TopicConfig {
        name: name.into(),
        read_queues: queue_count,
        write_queues: queue_count,
        perm,
        sys_flag: 0,
        order: false,
        filter_type: "SINGLE_TAG".into(),
        attributes: Vec::new(),
    }
}

/// A consumer's subscription to one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    pub topic: String,
    /// The filter: `*`, tags separated by `||`, or an SQL92 expression.
    pub expression: String,
    /// `TAG` or `SQL92`. An empty value means `TAG`.
    pub expression_type: String,
    /// The tags in the expression. An empty list matches all tags.
    pub tags: Vec<String>,
    /// The subscription version. A subscription with a higher version replaces one with a lower version. Java clients
    /// use a timestamp in milliseconds, and Go clients in nanoseconds.
    pub version: i64,
}

/// A consumer group in a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerData {
    /// The group name.
    pub group: String,
    /// `CONSUME_ACTIVELY` (pull), `CONSUME_PASSIVELY` (push) or `CONSUME_POP`.
    pub consume_type: String,
    /// `CLUSTERING` or `BROADCASTING`.
    pub message_model: String,
    /// `CONSUME_FROM_LAST_OFFSET`, `CONSUME_FROM_FIRST_OFFSET` or `CONSUME_FROM_TIMESTAMP`.
    pub from: String,
    /// A Skylark extension.
    pub read_mode: ReadMode,
    pub subscriptions: Vec<Subscription>,
}

crate::named_enum! {
    /// The way in which a member of a consumer group reads.
    #[derive(Default)]
    pub enum ReadMode {
        /// Apache's remoting clients report no mode.
        #[default]
        Unknown = "unknown",
        Pop = "pop",
        /// The member pulls, and pops instead while the broker asks for that.
        Pull = "pull",
        /// The member pulls the queues that its application selects.
        PullOnly = "pullOnly",
    }
}

/// A client's identity and its producer and consumer groups: code 34.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// The id that identifies the client within its groups.
    pub client_id: String,
    /// Producer groups.
    pub producers: Vec<String>,
    /// Consumer groups.
    pub consumers: Vec<ConsumerData>,
    /// A hash of the subscriptions. Nonzero only for heartbeat V2.
    pub fingerprint: i32,
    /// Heartbeat V2: whether the subscriptions were omitted because they did not change.
    pub without_sub: bool,
    /// The client's language, from the frame header.
    pub language: String,
    /// The client's `MQVersion` ordinal.
    pub version: i32,
}

/// The version of a broker table, such as its topics or consumer offsets. Two versions are equal only if all three
/// fields are equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataVersion {
    /// The leadership term of the broker that wrote the table, or 0 if masters are not elected. A NameServer prefers
    /// the registration with the higher term.
    pub state_version: i64,
    /// The time of the last change, in Unix milliseconds.
    pub timestamp: i64,
    /// The number of times that the table has changed.
    pub counter: i64,
}

/// A broker's registration with a NameServer: code 103.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterBroker {
    /// The broker's cluster.
    pub cluster: String,
    /// The broker name, which a master shares with its slaves.
    pub name: String,
    /// The `host:port` for clients.
    pub address: String,
    /// The broker id. The master has id 0.
    pub id: i64,
    /// The `host:port` for replication.
    pub ha_address: String,
    /// The time without a heartbeat after which the NameServer removes the broker. Defaults to 120 seconds.
    pub heartbeat_timeout_ms: Option<i64>,
    /// Whether a slave may act as the master. Only 5.x brokers send this.
    pub acting_master: Option<bool>,
    /// The broker's zone. Empty if zones are not used.
    pub zone: String,
    /// Version of the topic table.
    pub version: DataVersion,
    pub topics: Vec<TopicConfig>,
    /// Whether `topics` is the whole table. Only brokers that report their lite topics send this.
    pub is_full: Option<bool>,
}

/// The number of Raft terms in a generation. A group that is restored from a backup starts the next generation.
pub const GENERATION_TERMS: u64 = 1_000_000_000;

impl DataVersion {
    /// Returns the generation of the sender's Raft group, or `None` if it has no term.
    pub fn generation(&self) -> Option<u64> {
        (self.state_version > 0).then(|| self.state_version.unsigned_abs() / GENERATION_TERMS)
    }
}
