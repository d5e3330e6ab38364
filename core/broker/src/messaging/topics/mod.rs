//! Creates, updates and deletes topics, for admin requests, automatic creation, replicas and the catalog alike.

mod delete;
mod history_queues;
mod removed_queues;
pub mod retention;

use skylark_core::catalog::HAS_CATALOG;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::raft_marker::RAFT_TOPIC;
use skylark_core::time::Now;
use skylark_core::topic_attributes::{Recovery, TopicPolicy, set_recovery, set_retention};
use skylark_core::wire::body::catalog::{Kind, Text};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::READER_GROUP;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::TopicConfig;
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

use crate::Broker;
use crate::state::parked::pulls::HeldPull;
use crate::state::source::Source;
use crate::state::tables::topics;
use crate::state::tables::topics::{MAX_GROUP_TOPIC, READ, REPLY_TOPIC, WRITE, plain_config};

/// The number of queues that RocketMQ's producers request.
pub(crate) const QUEUES: i32 = 4;

impl<S: Store> Broker<S> {
    /// Notes the removal of a topic, which the topic table does not record.
    pub(crate) fn report_topic_removal(&mut self, name: &str) {
        self.links.request_full_registration(self.now.mono);
        if self.supports_catalog() && self.tables.catalog.exists() && !self.is_slave() {
            self.catalog.on_topic_removed(name);
        }
    }

    /// Creates the system topics that clients and admin tools expect on every broker. Also recreates topics that have
    /// messages in the log but are missing from the topic table.
    pub(crate) fn create_system_topics(&mut self, now: Now) {
        // A Raft follower leaves these topics to the leader, which replicates them.
        let stored_topics = if self.is_raft_follower() { Vec::new() } else { self.unlisted_topics() };
        let read_write = topics::READ | topics::WRITE;
        let all = read_write | topics::INHERIT;
        let cluster = self.config.cluster.clone();
        let name = self.config.name.clone();
        let replies = format!("{cluster}{REPLY_TOPIC}");
        // A NameServer refuses a broker's first registration if it lists only one topic. The cluster topic and the
        // broker topic can have the same name, so always create a third topic, as the Java broker does.
        let (third, count, perm) = if self.config.auto_create_topic {
            (topics::AUTO_CREATE, self.config.default_topic_queues, all)
        } else {
            (topics::SELF_TEST, 1, read_write)
        };
        let stored_topics = stored_topics.into_iter().map(|(topic, count)| (topic, count, read_write));
        // The topic would mark the store as renamed, so it waits until the cluster has accepted the store under this name.
        let is_accepted = !self.supports_catalog() || ["", &*name].contains(&&*self.tables.holder.name);
        let own = is_accepted.then_some((name, 1, all));
        let system = [Some((cluster, 16, all)), own, Some((third.into(), count, perm)), Some((replies, 1, read_write))];
        for (topic, count, perm) in stored_topics.chain(system.into_iter().flatten()) {
            if self.tables.topics.get(&topic).is_none() {
                let key = self.log.topic(&topic);
                let mut config = plain_config(&topic, count, perm);
                // The lost table had the reason for the kept messages, unless the catalog restores it.
                if self.log.kept().parts_of(&topic).next().is_some()
                    && self.tables.catalog.get(Kind::Topic, &topic).is_none()
                {
                    set_recovery(&mut config.attributes, Some(Recovery::UNKNOWN));
                }
                self.tables.topics.set(now.wall, config, key);
            }
        }
    }

    /// Returns the topics that have messages but are not in the table, each with its likely number of queues. The queues
    /// of a deleted topic are empty.
    pub(crate) fn unlisted_topics(&self) -> Vec<(String, i32)> {
        let queues = self.log.queues();
        let unlisted = queues.topics().filter(|(name, count)| {
            let has_messages = |key| (0..*count).any(|id| !queues.range(key, id).is_empty());
            *name != RAFT_TOPIC
                && self.tables.topics.get(name).is_none()
                && queues.topic_key(name).is_some_and(has_messages)
        });
        // The log shows only the queues that were used, and a crash can follow the send that created the topic.
        let is_internal = |name: &str| name.starts_with('%') || self.is_system_topic(name);
        let min = |name| if is_internal(name) { 1 } else { QUEUES.min(self.config.default_topic_queues) };
        unlisted.map(|(name, count)| (name.into(), min(name).max(count as i32))).collect()
    }

    /// Creates or updates a topic and registers the change with the NameServers.
    pub(crate) fn set_topic(&mut self, now: Now, mut config: TopicConfig) {
        if self.tables.topics.has_drain_topic() && !self.is_slave() {
            self.guard_history_queues(&mut config);
        }
        self.keep_cluster_retention(&mut config);
        self.update_recovery(now, &mut config);
        let name = config.name.clone();
        let is_new = self.tables.topics.get(&config.name).is_none();
        let key = self.log.topic(&name);
        if self.topic_config(&name).is_some_and(|old| old.read_queues < config.read_queues) {
            self.release_readers_of(now, key);
        }
        if self.tables.topics.set(now.wall, config, key) {
            self.record_topic_change(&name, is_new);
            if is_new {
                self.out.push_back(Output::Event(ServerEvent::TopicCreated { topic: name }));
            } else {
                // Even a changed attribute counts, because `keys.moving` announces the queues of another broker.
                self.announce_route_change(&name);
            }
            self.poll_register();
        }
    }

    /// Gives a topic the retention that it has on other brokers, if this broker recreates it before it has reported its
    /// deletion. The report would otherwise ask the cluster to remove that retention.
    fn keep_cluster_retention(&self, config: &mut TopicConfig) {
        let is_new = self.tables.topics.get(&config.name).is_none() && !self.is_slave();
        if HAS_CATALOG
            && is_new
            && let Some(row) = self.tables.catalog.get(Kind::Topic, &config.name)
            && let Some(retention) = row.value(&self.config.name).and_then(Text::retention)
            && row.hosts().count() > 1
            && !TopicPolicy::of(&config.attributes).retention().is_set()
        {
            set_retention(&mut config.attributes, retention);
        }
    }

    /// Ends the long polls of a topic's readers without a group, which get no notification, so that they find its new queues.
    fn release_readers_of(&mut self, now: Now, topic: TopicKey) {
        let is_reader = |pull: &HeldPull| {
            pull.group == READER_GROUP && matches!(pull.source, Source::Queue(key, _) if key == topic)
        };
        for pull in self.parked.pulls.take_selected(None, &is_reader) {
            self.parked.pulls.park(now.mono, HeldPull { deadline: now.mono, follows_until: None, ..pull });
        }
    }

    /// Creates a consumer group's retry topic if it does not exist. Fails if the name is too long or the topic limit is
    /// reached.
    pub(crate) fn ensure_topic(&mut self, now: Now, name: &str, queues: i32) -> Result<(), Refusal> {
        if self.tables.topics.get(name).is_none() && !self.is_raft_follower() {
            if name.len() > MAX_GROUP_TOPIC {
                let remark = format!(
                    "retry topic name [{name}] is longer than {MAX_GROUP_TOPIC} bytes; use a shorter group or topic name"
                );
                return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
            }
            self.tables.topics.check_capacity(&self.config, 1)?;
            self.set_topic(now, plain_config(name, queues, READ | WRITE));
        }
        Ok(())
    }
}
