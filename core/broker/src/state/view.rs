//! Read-only access to a broker's limits, topics and consumer groups, for protocol handlers in the same process.

pub use super::tables::group_attributes::{LiteSettings, Model as LiteModel};
use crate::Broker;
pub use skylark_core::topic_attributes::TopicType;
use skylark_core::wire::body::GroupConfig;
pub use skylark_core::wire::body::retry_policy::RetryPolicy;
use skylark_core::wire::light::MAX_LITE_NAME;
use skylark_store::Store;

/// The state of a broker that a handler can read without sending a request. No method checks ACLs.
pub trait BrokerView {
    /// Returns the broker's name, which a master shares with its replicas.
    fn name(&self) -> &str;

    /// Returns whether the broker is a master or a Raft leader.
    fn is_master(&self) -> bool;

    /// Returns the limits that the broker's settings define.
    fn limits(&self) -> Limits;

    /// Returns a topic, or `None` if this broker does not have it. Does not allocate.
    fn topic(&self, name: &str) -> Option<TopicView>;

    /// Returns whether this broker stores lite topics of `parent`.
    fn has_lite_topics(&self, parent: &str) -> bool;

    /// Returns a consumer group, or `None` if this broker does not have it. A group that is created on first use gets
    /// the settings of [`GroupView::default`].
    fn group(&self, name: &str) -> Option<GroupView>;
}

/// The limits and defaults of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a message body in bytes (`maxMessageSize`).
    pub max_body: usize,
    /// Maximum delay of a timer message, and maximum invisible time, in ms (`timerMaxDelaySec`).
    pub max_delay_ms: i64,
    /// Maximum length of a lite topic's name in bytes.
    pub max_lite_name: usize,
    /// Whether the first send to a missing topic creates it (`autoCreateTopicEnable`).
    pub auto_create_topics: bool,
    /// Maximum number of queues of an automatically created topic (`defaultTopicQueueNums`).
    pub default_queues: u32,
    /// Whether a consumer group is created on first use (`autoCreateSubscriptionGroup`).
    pub auto_create_groups: bool,
}

/// A topic on one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicView {
    /// The attribute `message.type`, or `None` if it is missing or `UNSPECIFIED`.
    pub message_type: Option<TopicType>,
    /// Number of queues that consumers read.
    pub read_queues: u32,
    /// Number of queues that producers write.
    pub write_queues: u32,
    /// The topic's permission bits: 4 allows reads, and 2 allows writes.
    pub perm: i32,
}

/// The settings of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    /// Whether the group consumes in order (`consumeMessageOrderly`).
    pub orderly: bool,
    /// Number of retries before a message is dead-lettered (`retryMaxTimes`). A message has one more attempt than this.
    pub max_retries: u32,
    /// The group's retry policy, or the default policy if the stored one is invalid.
    pub retry_policy: RetryPolicy,
    /// The settings of a lite group, or `None` for any other group.
    pub lite: Option<LiteSettings>,
}

impl GroupView {
    fn of(group: &GroupConfig) -> Self {
        Self {
            orderly: group.orderly,
            max_retries: group.retry_max.max(0) as u32,
            retry_policy: RetryPolicy::parse(&group.retry_policy).unwrap_or_default(),
            lite: LiteSettings::of(group),
        }
    }
}

impl Default for GroupView {
    fn default() -> Self {
        Self::of(&GroupConfig::new(""))
    }
}

impl<S: Store> BrokerView for Broker<S> {
    fn name(&self) -> &str {
        &self.config.name
    }

    fn is_master(&self) -> bool {
        !self.is_slave()
    }

    fn limits(&self) -> Limits {
        Limits {
            max_body: self.config.max_message_size,
            max_delay_ms: self.config.timer_max_delay.saturating_mul(1000),
            max_lite_name: MAX_LITE_NAME,
            auto_create_topics: self.config.auto_create_topic,
            default_queues: self.config.default_topic_queues.max(1) as u32,
            auto_create_groups: self.config.auto_create_group,
        }
    }

    fn topic(&self, name: &str) -> Option<TopicView> {
        self.tables.topics.get(name).map(|topic| TopicView {
            message_type: topic.policy.message_type,
            read_queues: topic.config.read_queues.max(0) as u32,
            write_queues: topic.config.write_queues.max(0) as u32,
            perm: topic.config.perm,
        })
    }

    fn has_lite_topics(&self, parent: &str) -> bool {
        self.log.light_count(Some(parent)) > 0
    }

    fn group(&self, name: &str) -> Option<GroupView> {
        self.tables.groups.get(name).map(GroupView::of)
    }
}
