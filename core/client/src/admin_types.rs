//! The request and response types of admin calls. The `admin` module executes them.

use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::body::{ClusterInfo, GroupMembers, TopicRoute};
use skylark_core::wire::types::TopicConfig;

use super::consumer::received::Received;
use super::error::ClientError;
use super::message::{MessageQueue, check_topic};

/// An admin call. A `broker` field accepts a broker name or a `host:port` address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// Waits until a NameServer is connected and, if the client uses tokens, has accepted one. Needs no permission.
    Connect,
    /// Lists all clusters and brokers.
    Clusters,
    /// Lists all topics.
    Topics,
    /// Gets a topic's route.
    Route { topic: String },
    /// Lists a broker's topics with their configuration.
    TopicConfigs { broker: String },
    /// Gets the minimum and maximum offset of each queue of a topic.
    TopicStats { topic: String },
    /// Creates or updates a topic.
    CreateTopic {
        config: TopicConfig,
        /// The target broker, or `None` for every master.
        broker: Option<String>,
    },
    /// Gets a consumer group's offsets.
    ConsumeStats {
        group: String,
        /// The topic, or `None` for all topics in which the group has offsets.
        topic: Option<String>,
    },
    /// Lists the consumer groups of a topic.
    TopicGroups { topic: String },
    /// Lists the connected members of a consumer group.
    GroupMembers { group: String },
    /// Gets a broker's runtime info.
    BrokerInfo { broker: String },
    /// Queries messages by key on all brokers that host the topic.
    QueryMessages {
        topic: String,
        key: String,
        /// Whether `key` is a producer-assigned message ID (`UNIQ_KEY`).
        unique: bool,
        /// Earliest store time, inclusive.
        from: Unix,
        /// Latest store time, inclusive.
        to: Unix,
        /// Maximum number of messages, from 1 to 64. The newest ones are returned.
        max: usize,
    },
    /// Commits or rolls back a transaction.
    EndTransaction {
        /// The producer group of the half message.
        group: String,
        /// The name of the broker that stores the half message.
        broker: String,
        /// The queue offset of the half message, from its send result.
        offset: u64,
        /// The broker-assigned ID of the half message.
        offset_message_id: String,
        /// The producer-assigned ID of the half message.
        message_id: String,
        /// `Some(true)` commits and `Some(false)` rolls back. `None` means that the outcome is unknown, so the broker
        /// checks again later.
        commit: Option<bool>,
        /// Whether this request responds to a transaction check.
        checked: bool,
    },
    /// Recalls a timer message that has not been delivered yet.
    Recall {
        /// The topic that the message was sent to.
        topic: String,
        /// The name of the broker that stores the message.
        broker: String,
        /// The recall handle from the send response.
        handle: String,
    },
}

/// The response to the [`AdminRequest`] variant of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminResponse {
    /// All clusters and brokers.
    Clusters(ClusterInfo),
    /// All topics, sorted.
    Topics(Vec<String>),
    /// The topic's route.
    Route(TopicRoute),
    /// The broker's topics, sorted by name.
    TopicConfigs(Vec<TopicConfig>),
    /// The offset range of each queue, sorted by queue.
    TopicStats(Vec<QueueRange>),
    /// The request succeeded and returns no data.
    Done,
    /// The consumer group's offsets, sorted by queue.
    ConsumeStats(Vec<QueueProgress>),
    /// The consumer groups that subscribe to the topic or have offsets in it, sorted.
    TopicGroups(Vec<String>),
    /// The connected members of the consumer group, which may be none.
    GroupMembers(GroupMembers),
    /// The broker's runtime info, as key-value pairs.
    BrokerInfo(Vec<(String, String)>),
    /// The matching messages, oldest first.
    Messages(Vec<Received>),
}

/// The range of offsets stored in a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueRange {
    /// The queue that the offsets belong to.
    pub queue: MessageQueue,
    /// The oldest retained offset.
    pub min: u64,
    /// The offset of the next message to be written.
    pub max: u64,
    /// The time at which the last message was stored, if any.
    pub last_update: Option<Unix>,
}

/// A consumer group's offset in a queue. The consumer lag is `broker - consumer`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueProgress {
    /// The queue that the offsets belong to.
    pub queue: MessageQueue,
    /// The offset of the next message to be written.
    pub broker: u64,
    /// The group's committed offset, which is the next message to be consumed.
    pub consumer: u64,
}

pub(super) fn check_config(config: &TopicConfig) -> Result<(), ClientError> {
    check_topic(&config.name)?;
    for (kind, n) in [("read", config.read_queues), ("write", config.write_queues)] {
        if !(1..=65_535).contains(&n) {
            return Err(ClientError::usage(format!("invalid number of {kind} queues: {n}; use 1 to 65535")));
        }
    }
    if !(0..=7).contains(&config.perm) {
        return Err(ClientError::usage(format!(
            "invalid permission {}; use 6 (read-write), 4 (read-only) or 2 (write-only)",
            config.perm
        )));
    }
    Ok(())
}

/// Describes a request as a verb phrase, for use in error messages.
pub(super) fn describe_request(request: &AdminRequest) -> String {
    match request {
        AdminRequest::Connect => "connect".to_string(),
        AdminRequest::Clusters => "list clusters".to_string(),
        AdminRequest::Topics => "list topics".to_string(),
        AdminRequest::Route { topic } => format!("get the route of topic '{topic}'"),
        AdminRequest::TopicConfigs { broker } => format!("list the topics of broker '{broker}'"),
        AdminRequest::TopicStats { topic } => format!("get the offsets of topic '{topic}'"),
        AdminRequest::CreateTopic { config, .. } => format!("create topic '{}'", config.name),
        AdminRequest::ConsumeStats { group, .. } => format!("get the offsets of group '{group}'"),
        AdminRequest::TopicGroups { topic } => format!("list the groups of topic '{topic}'"),
        AdminRequest::GroupMembers { group } => format!("list the members of group '{group}'"),
        AdminRequest::BrokerInfo { broker } => format!("get the runtime info of broker '{broker}'"),
        AdminRequest::QueryMessages { topic, key, .. } => format!("find key '{key}' in topic '{topic}'"),
        AdminRequest::EndTransaction { message_id, .. } => format!("end the transaction of message '{message_id}'"),
        AdminRequest::Recall { topic, .. } => format!("recall a message in topic '{topic}'"),
    }
}
