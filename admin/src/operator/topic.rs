//! Reads and changes topics. Each broker has its own configuration of a topic, so a change is computed per broker.

use std::ops::Range;

use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::topic_attributes::TopicPolicy;
use skylark_core::wire::body::catalog::{Kind, Text};
use skylark_core::wire::body::placement::{LITE_SINCE, WRITE, is_absent, is_state_attribute, lite_broker, master_of};
use skylark_core::wire::body::transfer::{history_queues, requested_queues};
use skylark_core::wire::body::{BrokerData, QueueStats, TopicRoute, TopicStats, topic_configs, topic_groups};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::BROKER_ONLY;
use skylark_core::wire::request::{Admin, Request};
use skylark_core::wire::types::{TopicConfig, plain_config};

use super::catalog::CATALOG;
use super::{
    Broker, Cluster, DLQ_PREFIX, RESEND_LOG, RETRY_PREFIX, Result, TopicDescription, changed_attributes,
    merge_attributes, merged_route,
};
use crate::CommandError;

/// The read and write bits of a topic's permission.
pub(crate) const READ_WRITE: i32 = 6;
pub(crate) const DEFAULT_QUEUES: i32 = 8;

/// A topic on one broker.
#[derive(Clone, Debug)]
pub struct TopicState {
    pub broker: Broker,
    pub config: TopicConfig,
    /// The queues by ID, in ascending order.
    pub queues: Vec<(i32, QueueStats)>,
}

/// The settings to change. `None` keeps a setting, or gives a new topic the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicChange {
    pub read_queues: Option<i32>,
    pub write_queues: Option<i32>,
    /// The read and write bits.
    pub perm: Option<i32>,
    pub order: Option<bool>,
    /// The attributes to set. An empty value removes an attribute.
    pub attributes: Vec<(String, String)>,
}

/// The planned change of a topic on one broker.
#[derive(Clone, Debug)]
pub struct TopicUpdate {
    pub broker: Broker,
    /// `None` if the broker does not have the topic yet.
    pub before: Option<TopicConfig>,
    pub after: TopicConfig,
    /// The number of messages that the change makes unreadable. It is 0 on a broker that keeps removed queues readable.
    pub unreadable_messages: u64,
}

impl TopicChange {
    /// Returns `config` with the change applied.
    pub fn apply(&self, config: &TopicConfig) -> TopicConfig {
        TopicConfig {
            read_queues: self.read_queues.unwrap_or(config.read_queues),
            write_queues: self.write_queues.unwrap_or(config.write_queues),
            perm: self.perm.map_or(config.perm, |perm| config.perm & !READ_WRITE | perm),
            order: self.order.unwrap_or(config.order),
            attributes: merge_attributes(&config.attributes, &self.attributes),
            ..config.clone()
        }
    }
}

pub(super) fn is_lite(config: &TopicConfig) -> bool {
    config.attributes.iter().any(|(name, value)| name == "message.type" && value == "LITE")
}

/// Returns the settings that an operator has requested, without the attributes and queues that record a broker's state.
pub(super) fn settings_of(mut config: TopicConfig) -> TopicConfig {
    config.read_queues = requested_queues(&config);
    config.attributes.retain(|(name, value)| !is_state_attribute(name, value));
    config
}

pub(super) fn lite_since(topic: &TopicConfig) -> Option<&str> {
    topic.attributes.iter().find(|(name, _)| name == LITE_SINCE).map(|(_, value)| &**value)
}

/// Returns whether brokers or tools, and not applications, own the topic. `brokers` are the registered brokers.
pub fn is_system_topic(topic: &str, brokers: &[BrokerData]) -> bool {
    const NAMES: [&str; 5] =
        ["TBW102", "DefaultHeartBeatSyncerTopic", "BenchmarkTest", "RMQ_SYS_TRACE_TOPIC", RESEND_LOG];
    let cluster = topic.strip_suffix("_REPLY_TOPIC").unwrap_or(topic);
    NAMES.contains(&topic)
        || BROKER_ONLY.contains(&topic)
        || [RETRY_PREFIX, DLQ_PREFIX, "rmq_sys_"].iter().any(|prefix| topic.starts_with(prefix))
        || brokers.iter().any(|broker| broker.name == topic || broker.cluster == cluster)
}

impl Cluster {
    /// Returns the state of a topic on each broker that has it.
    pub async fn topic(&self, topic: &str) -> Vec<TopicState> {
        let states = self.on_each(async |broker| {
            let Some(config) = self.topic_config(broker, topic).await? else { return Ok(None) };
            let queues = self.topic_queues(broker, topic).await?;
            Ok(Some(TopicState { broker: broker.clone(), config, queues }))
        });
        states.await.into_iter().filter_map(|(_, state)| state).collect()
    }

    /// Like [`Self::topic`], and with `is_full` also reads the topic's storage and consumer groups.
    pub async fn describe_topic(&self, topic: &str, is_full: bool) -> TopicDescription {
        let states = self.topic(topic).await;
        if !is_full || states.is_empty() {
            return TopicDescription { storage: states.iter().map(|_| None).collect(), states, groups: OrdMap::new() };
        }
        TopicDescription { storage: self.topic_storage(&states).await, groups: self.topic_lag(topic).await, states }
    }

    /// Returns the consumer groups that subscribe to a topic or have offsets in it.
    pub(super) async fn topic_groups(&self, topic: &str) -> OrdSet<String> {
        let request = Request::Admin(Admin::TopicGroups { topic });
        let groups = self.on_each(async |broker| Ok(topic_groups(&self.request(broker, &request).await?.body)?));
        let mut names = OrdSet::new();
        names.extend(groups.await.into_iter().flat_map(|(_, groups)| groups));
        names
    }

    /// Returns the lag of each consumer group in a topic.
    pub async fn topic_lag(&self, topic: &str) -> OrdMap<String, u64> {
        let mut lag = OrdMap::new();
        for group in self.topic_groups(topic).await {
            // Apache's broker 5.3.3 lists a topic's own name among its groups.
            if group == topic && !self.group(&group).await.exists() {
                continue;
            }
            let queues = self.group_queues(&group, topic).await;
            lag.insert(group, queues.iter().map(super::QueueLag::lag).sum());
        }
        lag
    }

    /// Computes the effect of `change` on each broker. A broker without the topic is left out unless `create` is set,
    /// and then starts with the settings that the topic has elsewhere.
    ///
    /// A topic of type LITE is created on one broker only, and is never added to another.
    pub async fn plan_topic_change(&self, topic: &str, change: &TopicChange, create: bool) -> Vec<TopicUpdate> {
        let mut updates = self.plan_for_running(topic, change, create).await;
        if updates.iter().any(|update| update.before.is_none())
            && let Some(config) = self.existing_config(topic).await
        {
            for update in updates.iter_mut().filter(|update| update.before.is_none()) {
                update.after = change.apply(&config);
            }
        }
        if updates.iter().any(|update| is_lite(&update.after)) {
            self.place_lite_topic(topic, &mut updates).await;
        }
        self.plan_for_absent(topic, change, create, &mut updates).await;
        updates
    }

    /// Like [`Self::plan_topic_change`], but creates the topic on every broker, whatever its type, and copies no settings.
    pub(crate) async fn plan_topic_on_all(&self, topic: &str, change: &TopicChange) -> Vec<TopicUpdate> {
        let mut updates = self.plan_for_running(topic, change, true).await;
        self.plan_for_absent(topic, change, true, &mut updates).await;
        updates
    }

    async fn plan_for_running(&self, topic: &str, change: &TopicChange, create: bool) -> Vec<TopicUpdate> {
        let updates = self.on_each(async |broker| {
            let before =
                if create { self.visible_config(broker, topic).await } else { self.topic_config(broker, topic).await }?;
            if before.is_none() && !create {
                return Ok(None);
            }
            let mut after =
                change.apply(&before.clone().unwrap_or_else(|| plain_config(topic, DEFAULT_QUEUES, READ_WRITE)));
            let mut removed = after.read_queues..before.as_ref().map_or(0, |before| before.read_queues);
            let mut unreadable_messages = 0;
            if !removed.is_empty() {
                let queues = match self.topic_queues(broker, topic).await {
                    Err(CommandError::Refused(Code::NO_PERMISSION, ..)) if create => Vec::new(),
                    result => result?,
                };
                if let Some(count) = self.queues_with_history(broker, topic, &queues).await?
                    && count > after.read_queues
                {
                    let name = &broker.name;
                    self.cmd.note_once(format!(
                        "note: topic {topic} keeps {count} read queues on {name}, for the history of a drained broker"
                    ));
                    after.read_queues = count;
                    removed.start = count;
                }
                unreadable_messages = self.count_unreadable(broker, topic, &queues, removed).await;
            }
            Ok(Some(TopicUpdate { broker: broker.clone(), before, after, unreadable_messages }))
        });
        updates.await.into_iter().filter_map(|(_, update)| update).collect()
    }

    /// Returns the number of messages that become unreadable if a broker loses the read queues `removed`. Apache's broker
    /// and Skylark 0.2 remove them at once.
    async fn count_unreadable(
        &self,
        broker: &Broker,
        topic: &str,
        queues: &[(i32, QueueStats)],
        removed: Range<i32>,
    ) -> u64 {
        let queues = queues.iter().filter(|(id, _)| removed.contains(id));
        let messages = queues.map(|(_, stats)| (stats.max - stats.min).max(0) as u64).sum();
        if messages == 0 {
            return 0;
        }
        if !self.cmd.runtime_info(&broker.address).await.is_ok_and(|info| info.contains_key("keepsRemovedQueues")) {
            return messages;
        }
        self.cmd.note_once(format!("note: the removed queues of topic {topic} stay readable until they are consumed"));
        0
    }

    /// Returns the number of read queues that a broker keeps because they have moved history.
    async fn queues_with_history(
        &self,
        broker: &Broker,
        topic: &str,
        queues: &[(i32, QueueStats)],
    ) -> Result<Option<i32>> {
        if queues.is_empty() {
            return Ok(None);
        }
        // The broker keeps the queues anyway if this user may not read its configuration.
        let config = match self.stored_topic_config(broker, topic).await {
            Err(CommandError::Refused(Code::NO_PERMISSION, ..)) => None,
            result => result?,
        };
        let count = config.map_or(0, |config| history_queues(&config.attributes));
        Ok(queues.iter().rfind(|(id, stats)| *id < count && stats.min < stats.max).map(|(id, _)| id + 1))
    }

    /// Returns a topic's settings on the first broker of its route, preferring one on which it is writable.
    async fn existing_config(&self, topic: &str) -> Option<TopicConfig> {
        let mut route = merged_route(&self.cmd, &self.cmd.namesrvs, topic).await;
        route.queues.retain(|at| route.brokers.iter().all(|it| it.name != at.broker || self.cmd.selects(&it.cluster)));
        let mut unreadable = None;
        for queues in route.queues.iter().filter(|queues| queues.perm & WRITE != 0).chain(&route.queues) {
            if let Some(address) = master_of(&route, &queues.broker) {
                match self.topic_config(&Broker { name: queues.broker.clone(), address: address.into() }, topic).await {
                    Ok(Some(config)) => return Some(config),
                    Ok(None) => continue,
                    Err(_) => {}
                }
            }
            unreadable = Some(&queues.broker);
        }
        let broker = unreadable?;
        self.cmd.note(format!("warning: cannot read the settings of {topic} on {broker}, so they were not copied"));
        None
    }

    /// Keeps the updates that leave a topic of type LITE on one broker.
    async fn place_lite_topic(&self, topic: &str, updates: &mut Vec<TopicUpdate>) {
        if updates.iter().any(|update| update.before.is_some()) {
            return updates.retain(|update| update.before.is_some());
        }
        updates.truncate(1);
        if let Some(host) = lite_broker(&merged_route(&self.cmd, &self.cmd.namesrvs, topic).await)
            && let Some(update) = updates.pop()
        {
            let reason = format!("topic {topic} is already on {host}, and a topic of type LITE stays on one broker");
            self.record::<()>(&update.broker.name, Err(CommandError::Failed(reason)));
        }
    }

    /// Adds the updates of the brokers that have the topic and are down, or records that the change cannot reach them.
    async fn plan_for_absent(&self, topic: &str, change: &TopicChange, create: bool, updates: &mut Vec<TopicUpdate>) {
        let refuse = |broker: &str, reason: &str| self.record::<()>(broker, Err(CommandError::Failed(reason.into())));
        let Some(view) = self.shared_catalog().await else {
            if self.is_whole && !create {
                let route = merged_route(&self.cmd, &self.namesrvs, topic).await;
                for queues in route.queues.iter().filter(|queues| is_absent(&route, &queues.broker)) {
                    refuse(
                        &queues.broker,
                        "it has the topic and is down; start it, or retire it with `skylark retire`",
                    );
                }
            }
            return;
        };
        let hosts = self.absent_hosts(&view, Kind::Topic, topic).await;
        let spreads = create && !updates.iter().any(|update| is_lite(&update.after));
        for name in view.absent().filter(|name| spreads && hosts.iter().all(|(host, _)| host.name != *name)) {
            self.cmd.note(format!(
                "warning: skipped {name}, which is down; later, run: skylark topic extend {topic} --broker {name}"
            ));
        }
        for (broker, value) in hosts {
            let Some(before) = value.to_topic() else { continue };
            let after = change.apply(&before);
            if after.read_queues < before.read_queues {
                refuse(&broker.name, "it is down, so the messages in the removed queues cannot be counted; start it");
            } else if view.owner_address().is_ok() {
                updates.push(TopicUpdate { broker, before: Some(before), after, unreadable_messages: 0 });
            } else if after != before {
                self.record(CATALOG, view.owner_address());
            }
        }
    }

    /// Applies planned updates, and returns those that succeeded.
    pub async fn update_topic(&self, mut updates: Vec<TopicUpdate>) -> Vec<TopicUpdate> {
        let apply = async |broker: &Broker| {
            let Some(update) = updates.iter().find(|update| update.broker == *broker) else { return Ok(()) };
            // A request carries only the attributes that change. Apache's broker refuses to set some of them twice.
            let old = update.before.as_ref().map_or(&[][..], |old| &old.attributes);
            let attributes = changed_attributes(old, &update.after.attributes);
            let config = TopicConfig { attributes, ..update.after.clone() };
            self.change(broker, &Request::UpdateTopic { config }).await
        };
        self.on_each(apply).await;
        updates.retain(|update| !self.has_failed(&update.broker));
        if let Some(absent) = updates.iter().find(|update| update.broker.address.is_empty()) {
            let values = updates.iter().map(|update| (&update.broker, Text::from_topic(&update.after)));
            if !self.define(Kind::Topic, &absent.after.name, values.collect()).await {
                updates.retain(|update| !update.broker.address.is_empty());
            }
        }
        updates
    }

    /// Warns about the settings of an applied plan that can lose messages.
    pub async fn warn_of_effects(&self, plan: &[TopicUpdate]) {
        let has_dedup = |config: &TopicConfig| TopicPolicy::of(&config.attributes).dedup;
        for update in plan.iter().filter(|it| has_dedup(&it.after) && !it.before.as_ref().is_some_and(has_dedup)) {
            self.cmd.note_once(format!(
            "warning: with message.dedup, topic {} drops a repeat of the same message ID and content, also in another queue; a Java producer must create a new Message for each deliberate send",
            update.after.name
        ));
        }
        self.check_retention(plan).await;
    }

    pub(super) async fn topic_config(&self, broker: &Broker, topic: &str) -> Result<Option<TopicConfig>> {
        Ok(self.stored_topic_config(broker, topic).await?.map(settings_of))
    }

    /// Like [`Self::topic_config`], but falls back to the route if this user may not read the configuration.
    async fn visible_config(&self, broker: &Broker, topic: &str) -> Result<Option<TopicConfig>> {
        match self.topic_config(broker, topic).await {
            Err(CommandError::Refused(Code::NO_PERMISSION, ..)) => Ok(self.routed_config(broker, topic).await),
            result => result,
        }
    }

    /// Like [`Self::topic_config`], but includes the attributes that record the broker's state.
    pub(super) async fn stored_topic_config(&self, broker: &Broker, topic: &str) -> Result<Option<TopicConfig>> {
        match self.find(broker, &Request::Admin(Admin::TopicConfig { topic }), &[Code::TOPIC_NOT_EXIST]).await {
            Ok(None) => Ok(None),
            Ok(Some(response)) => {
                let list = format!(r#"{{"topicConfigList":[{}]}}"#, response.text());
                Ok(topic_configs(list.as_bytes())?.pop())
            }
            // Apache RocketMQ 4 can only list all topics.
            Err(CommandError::Refused(Code::REQUEST_CODE_NOT_SUPPORTED, ..)) => {
                Ok(self.cmd.topic_configs(&broker.address).await?.into_iter().find(|config| config.name == topic))
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the part of a topic's configuration that its route reveals, for a user who may create the topic but not
    /// read its configuration.
    async fn routed_config(&self, broker: &Broker, topic: &str) -> Option<TopicConfig> {
        let response = self.cmd.request_namesrv(&crate::discovery::reads::route_request(topic)).await;
        if matches!(response, Err(CommandError::Refused(Code::TOPIC_NOT_EXIST, ..))) {
            return None;
        }
        self.cmd.note(format!(
            "cannot read the settings of {topic} on {} without the Get permission, so settings that were not given may be reset",
            broker.name
        ));
        let route = TopicRoute::decode(&response.ok()?.body).ok()?;
        let queues = route.queues.into_iter().find(|queues| queues.broker == broker.name)?;
        let write_queues = queues.write_queues;
        let perm = queues.perm;
        let sys_flag = queues.sys_flag;
        Some(TopicConfig { write_queues, perm, sys_flag, ..plain_config(topic, queues.read_queues, READ_WRITE) })
    }

    /// Returns a topic's queues by ID, or none if the broker does not have the topic.
    pub async fn topic_queues(&self, broker: &Broker, topic: &str) -> Result<Vec<(i32, QueueStats)>> {
        let Some(response) = self.find(broker, &Request::TopicStats { topic }, &[Code::TOPIC_NOT_EXIST]).await? else {
            return Ok(Vec::new());
        };
        let queues = TopicStats::decode(&response.body)?.queues;
        let by_id: OrdMap<_, _> = queues.into_iter().map(|(queue, stats)| (queue.queue_id, stats)).collect();
        Ok(by_id.into_iter().collect())
    }
}
