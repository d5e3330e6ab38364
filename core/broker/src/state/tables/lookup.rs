//! Looks up topics, groups and holds.

use skylark_core::catalog::HAS_CATALOG;
use skylark_core::config::Hold;
use skylark_core::prelude::*;
use skylark_core::wire::body::MessageQueue;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::{parse_unique_retry, retried_topic};
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::TopicConfig;
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

use super::group_attributes::bound_topic;
use super::topics::{READ, RETRY, Topic, WRITE, is_system_on, plain_config};
use crate::Broker;
use crate::state::put::TargetTopic;

impl<S: Store> Broker<S> {
    /// Returns whether this broker can follow a catalog. With authentication, that requires the inner credentials,
    /// because the broker could not tell its cluster's rows from forged ones.
    pub(crate) fn supports_catalog(&self) -> bool {
        HAS_CATALOG && self.config.follows_catalog && (self.config.shares_users() || !self.config.auth.authentication)
    }

    /// Returns the holds that apply now.
    pub(crate) fn active_holds(&self) -> impl Iterator<Item = &Hold> {
        self.config.hold.iter().chain(self.tables.groups.holds.iter())
    }

    /// Returns the groups that keep pop retries in the topic `name`, each with the topic of those retries. There are
    /// several only in a store from a release that shared the name.
    pub(crate) fn retry_owners<'a>(&'a self, name: &'a str) -> Vec<(&'a str, &'a str)> {
        let Some(namesake) = name.strip_prefix(RETRY) else { return Vec::new() };
        if let Some(owner) = parse_unique_retry(namesake) {
            return Vec::from([owner]);
        }
        self.tables
            .offsets
            .groups_of_topic(name)
            .filter_map(|group| Some((group, retried_topic(name, group)?)))
            .collect()
    }

    pub(crate) fn is_system_topic(&self, name: &str) -> bool {
        is_system_on(&self.config, name)
    }

    pub(crate) fn existing_topic(&self, name: &str) -> Result<&Topic, Refusal> {
        self.tables.topics.get(name).ok_or_else(|| {
            let name = name.escape_debug();
            Refusal::new(
                Code::TOPIC_NOT_EXIST,
                format!("topic[{name}] not exist, apply first please! The topic does not exist on this broker; create it with: skylark topic create {name}"),
            )
        })
    }

    pub(crate) fn message_queue(&self, topic: &str, id: u32) -> MessageQueue {
        MessageQueue { topic: topic.into(), broker: self.config.name.clone(), queue_id: id as i32 }
    }

    /// Returns the topics in which a consumer group has offsets. For a connected group, omits topics that it no longer
    /// subscribes to. Always includes the parent topic of a lite group.
    pub(crate) fn topics_of_group(&self, group: &str) -> Vec<String> {
        let connected = self.clients.groups.consumers(group);
        let is_subscribed = |topic: &str| {
            connected.is_none_or(|connected| topic.starts_with(RETRY) || connected.subscription(topic).is_some())
        };
        let bound = self.tables.groups.get(group).and_then(bound_topic);
        let topics = self.tables.offsets.topics(group).into_iter();
        topics.filter(|topic| is_subscribed(topic) && Some(*topic) != bound).chain(bound).map(String::from).collect()
    }

    pub(crate) fn read_queues(&self, topic: &str) -> Option<(TopicKey, u32)> {
        self.tables.topics.get(topic).map(|topic| (topic.key, topic.config.read_queues as u32))
    }

    /// Returns the configuration of a topic on this broker.
    pub fn topic_config(&self, name: &str) -> Option<&TopicConfig> {
        self.tables.topics.get(name).map(|topic| &topic.config)
    }

    /// Looks up an internal topic, such as the timer topic, for an append. If the topic does not exist, returns the
    /// configuration with which to create it.
    pub(crate) fn internal_target(&self, name: &str, queue_count: i32) -> TargetTopic {
        match self.tables.topics.get(name) {
            Some(topic) => TargetTopic::Existing(topic.key),
            None => TargetTopic::New(plain_config(name, queue_count, READ | WRITE).into()),
        }
    }
}
