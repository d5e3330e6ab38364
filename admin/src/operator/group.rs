//! Reads consumer groups, resets their offsets and deletes them. Also lists producers.

use serde_json::Value;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus};
use skylark_core::wire::body::catalog::Kind;
use skylark_core::wire::body::lite::LiteGroupInfo;
use skylark_core::wire::body::{ConsumeOffset, ConsumeStats, GroupConfig, QueueStats, queue_offsets};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, is_system_group, retried_topic};
use skylark_core::wire::request::{Admin, Group, Lite, QueueRef, Request};

use super::{Broker, Cluster, DLQ_PREFIX, RETRY_PREFIX, Result, join_all};
use crate::CommandError;
use crate::discovery::reads::{connections, members, subscription_conflict};

/// The number of groups that are read concurrently.
const CONCURRENT_GROUPS: usize = 16;

/// A consumer group, merged from all brokers.
#[derive(Clone, Debug, Default)]
pub struct GroupState {
    pub name: String,
    /// The group's settings, by broker name.
    pub configs: OrdMap<String, GroupConfig>,
    /// The connected consumers, by client ID.
    pub members: OrdMap<String, Member>,
    /// The filter expression of each topic that the connected consumers subscribe to.
    pub subscriptions: OrdMap<String, String>,
    /// The topics whose filter expression is SQL92 instead of a list of tags.
    pub sql_topics: OrdSet<String>,
    /// Whether each consumer receives every message. Such consumers store their offsets locally.
    pub is_broadcasting: bool,
    /// A warning, if consumers have different subscriptions.
    pub conflict: Option<String>,
    /// Sorted by topic, broker and queue ID. Retry topics come last.
    pub queues: Vec<QueueLag>,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub address: String,
    pub language: String,
    /// The RocketMQ version that the client reports, such as `5.3.3`.
    pub version: String,
}

/// A consumer group's position in one queue.
#[derive(Clone, Debug)]
pub struct QueueLag {
    pub topic: String,
    pub broker: String,
    pub queue: i32,
    pub offsets: ConsumeOffset,
}

/// A planned reset of a group's offsets.
#[derive(Clone, Debug)]
pub struct ResetPlan {
    /// The target time in Unix milliseconds. 0 is the start of each queue, and -1 its end.
    pub timestamp: i64,
    pub queues: Vec<QueueReset>,
}

#[derive(Clone, Debug)]
pub struct QueueReset {
    pub topic: String,
    pub broker: String,
    pub queue: i32,
    /// The current offset, or the queue's first offset if that is higher.
    pub from: i64,
    pub to: i64,
}

impl QueueReset {
    /// Returns the number of messages that the resets replay, and the number that they skip.
    pub fn count_moves(queues: &[Self]) -> (i64, i64) {
        let sum = |sign: i64| queues.iter().map(|queue| ((queue.to - queue.from) * sign).max(0)).sum();
        (sum(-1), sum(1))
    }
}

impl Member {
    /// Reads a client from a broker's response, which has its address in the field `address_key`.
    fn new(client: &Value, address_key: &str) -> Self {
        let text = |key: &str| client[key].as_str().unwrap_or_default().to_owned();
        let version = version_name(client["version"].as_i64().unwrap_or(0));
        Self { address: text(address_key), language: text("language"), version }
    }
}

impl QueueLag {
    /// Returns the number of stored messages that the group has not committed.
    pub fn lag(&self) -> u64 {
        (self.offsets.broker - self.offsets.first.unwrap_or(self.offsets.consumer)).max(0) as u64
    }

    /// Returns the number of messages that consumers have pulled and not committed.
    pub fn in_flight(&self) -> i64 {
        (self.offsets.pull - self.offsets.consumer).max(0)
    }

    pub fn is_retry(&self) -> bool {
        self.topic.starts_with(RETRY_PREFIX)
    }
}

impl GroupState {
    pub fn exists(&self) -> bool {
        !(self.configs.is_empty() && self.members.is_empty() && self.queues.is_empty())
    }

    /// Returns the total lag, including retries, or `None` for a broadcasting group.
    pub fn lag(&self) -> Option<u64> {
        (!self.is_broadcasting).then(|| self.queues.iter().map(QueueLag::lag).sum())
    }

    /// Returns the topics that the group subscribes to or has offsets in, without retry topics.
    pub fn topics(&self) -> OrdSet<&str> {
        let topics = self.queues.iter().map(|queue| &queue.topic).chain(self.subscriptions.keys());
        topics.map(String::as_str).filter(|topic| !topic.starts_with(RETRY_PREFIX)).collect()
    }

    fn add_connections(&mut self, info: &Value) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        for member in members(info) {
            self.members.entry(text(&member["clientId"])).or_insert_with(|| Member::new(&member, "clientAddr"));
        }
        for (topic, data) in info["subscriptionTable"].as_object().into_iter().flatten() {
            self.subscriptions.insert(topic.clone(), text(&data["subString"]));
            self.sql_topics.extend((data["expressionType"] == "SQL92").then(|| topic.clone()));
        }
        self.is_broadcasting |= info["messageModel"] == "BROADCASTING";
        self.conflict = self.conflict.take().or_else(|| subscription_conflict(info));
    }
}

/// Returns the version for an ordinal of Apache's `MQVersion`. From 4.0.0 on, a version has two ordinals: one for its
/// snapshot build, then one for its release.
fn version_name(ordinal: i64) -> String {
    let since_v4 @ 0..400 = ordinal.saturating_sub(212) else {
        return if (1..212).contains(&ordinal) { "3.x" } else { "unknown" }.into();
    };
    let number = since_v4 / 2;
    let suffix = if since_v4 % 2 == 0 { "-SNAPSHOT" } else { "" };
    format!("{}.{}.{}{suffix}", 4 + number / 100, number / 10 % 10, number % 10)
}

impl Cluster {
    /// Returns all consumer groups except system groups, sorted by name.
    pub async fn groups(&self) -> Vec<GroupState> {
        let mut groups: OrdMap<String, OrdMap<String, GroupConfig>> = OrdMap::new();
        for (broker, configs) in self.on_each(async |broker| self.cmd.group_configs(&broker.address).await).await {
            for config in configs.into_iter().filter(|config| !is_system_group(&config.name)) {
                groups.entry(config.name.clone()).or_default().insert(broker.name.clone(), config);
            }
        }
        let count = groups.len();
        let mut states = Vec::new();
        let mut reads = groups.into_iter().map(|(name, configs)| self.group_state(name, configs));
        while states.len() < count {
            states.extend(join_all(reads.by_ref().take(CONCURRENT_GROUPS)).await);
        }
        states
    }

    /// Returns one consumer group. The settings are omitted if the user may not list groups, because a request for the
    /// settings of one group would create that group.
    pub async fn group(&self, name: &str) -> GroupState {
        let configs = self.on_each(async |broker| match self.cmd.group_configs(&broker.address).await {
            Err(CommandError::Refused(Code::NO_PERMISSION, ..)) => Ok(None),
            configs => Ok(configs?.into_iter().find(|config| config.name == name)),
        });
        let configs = configs.await.into_iter().filter_map(|(broker, config)| Some((broker.name.clone(), config?)));
        self.group_state(name.into(), configs.collect()).await
    }

    /// Returns the connected producers by group and client ID, except those that clients use internally.
    pub async fn producers(&self) -> OrdMap<(String, String), Member> {
        let request = Request::Admin(Admin::Producers);
        let mut producers = OrdMap::new();
        for (_, table) in self.on_each(async |broker| self.request(broker, &request).await?.json()).await {
            let groups = table["data"].as_object().into_iter().flatten();
            for (group, clients) in groups.filter(|(group, _)| *group != "CLIENT_INNER_PRODUCER") {
                for client in clients.as_array().into_iter().flatten() {
                    let id = client["clientId"].as_str().unwrap_or_default();
                    producers.insert((group.clone(), id.into()), Member::new(client, "remoteIP"));
                }
            }
        }
        producers
    }

    async fn group_state(&self, name: String, configs: OrdMap<String, GroupConfig>) -> GroupState {
        let mut state = GroupState { name: name.clone(), configs, ..GroupState::default() };
        let reports = self.on_each(async |broker| {
            Ok((connections(&self.cmd, &broker.address, &name).await?, self.queue_lags(broker, &name, None).await?))
        });
        for (_, (info, queues)) in reports.await {
            info.inspect(|info| state.add_connections(info));
            state.queues.extend(queues);
        }
        // A broker reports only topics in which the group has committed an offset, but its other messages are lag too.
        let uncommitted = self.on_each(async |broker| {
            let mut queues = Vec::new();
            for topic in state.topics().into_iter().filter(|_| !state.is_broadcasting) {
                if !state.queues.iter().any(|queue| queue.broker == broker.name && queue.topic == topic) {
                    queues.extend(self.queue_lags(broker, &name, Some(topic)).await?);
                }
            }
            Ok(queues)
        });
        let uncommitted = uncommitted.await;
        state.queues.extend(uncommitted.into_iter().flat_map(|(_, queues)| queues));
        state.queues.sort_by_cached_key(|at| (at.is_retry(), at.topic.clone(), at.broker.clone(), at.queue));
        state
    }

    /// Returns a group's position in each queue of a topic.
    pub async fn group_queues(&self, group: &str, topic: &str) -> Vec<QueueLag> {
        let queues = self.on_each(async |broker| self.queue_lags(broker, group, Some(topic)).await).await;
        queues.into_iter().flat_map(|(_, queues)| queues).collect()
    }

    pub(super) async fn queue_lags(&self, broker: &Broker, group: &str, topic: Option<&str>) -> Result<Vec<QueueLag>> {
        let request = Request::ConsumeStats { group, topic, topics: None };
        let absent = [Code::TOPIC_NOT_EXIST, Code::SUBSCRIPTION_GROUP_NOT_EXIST];
        let Some(response) = self.find(broker, &request, &absent).await? else { return Ok(Vec::new()) };
        let queues = ConsumeStats::decode(&response.body)?.queues.into_iter().map(|(queue, offsets)| QueueLag {
            topic: queue.topic,
            broker: broker.name.clone(),
            queue: queue.queue_id,
            offsets,
        });
        Ok(queues.collect())
    }

    /// Computes the offsets that a reset to `timestamp` would give the group in `topics`. The timestamp is in Unix
    /// milliseconds; 0 is the start of each queue, and -1 its end.
    pub async fn plan_reset(&self, group: &GroupState, selected: &[String], timestamp: i64) -> Result<ResetPlan> {
        let topics = &if selected.is_empty() { group.topics() } else { selected.iter().map(String::as_str).collect() };
        let mut queues = Vec::new();
        for topic in topics {
            let plans = self.on_each(async |broker| self.plan_topic_reset(broker, group, topic, timestamp).await);
            queues.extend(plans.await.into_iter().flat_map(|(_, queues)| queues));
        }
        // A reset to the end also skips the waiting retries. The group's own retry topic has those of all its topics.
        let is_skipped = |queue: &&QueueLag| match retried_topic(&queue.topic, &group.name) {
            Some(topic) => topics.contains(topic),
            None => {
                queue.topic.strip_prefix(RETRY_PREFIX) == Some(&group.name)
                    && group.topics().difference(topics).next().is_none()
            }
        };
        let retries = group.queues.iter().filter(|it| timestamp < 0 && it.lag() > 0 && !topics.contains(&*it.topic));
        queues.extend(retries.filter(is_skipped).cloned().map(|QueueLag { topic, broker, queue, offsets }| {
            QueueReset { topic, broker, queue, from: offsets.consumer, to: offsets.broker }
        }));
        if let Some(topic) = selected.iter().find(|topic| queues.iter().all(|queue| queue.topic != **topic)) {
            return Err(self.not_found("topic", topic));
        }
        if queues.is_empty() {
            self.require_complete("")?;
            return Err(CommandError::Usage(format!("group {} has no offsets to reset; select a topic", group.name)));
        }
        Ok(ResetPlan { timestamp, queues })
    }

    async fn plan_topic_reset(
        &self,
        broker: &Broker,
        group: &GroupState,
        topic: &str,
        at: i64,
    ) -> Result<Vec<QueueReset>> {
        if let Some(lite) = LiteTopic::from_queue(topic).filter(|lite| group.lite_parent() == Some(lite.parent)) {
            return Ok(self.plan_lite_reset(broker, group, lite, at).await?.into_iter().collect());
        }
        let lags = self.queue_lags(broker, &group.name, Some(topic)).await?;
        let is_lite = group.lite_parent() == Some(topic);
        let mut resets = Vec::new();
        let mut lag_after = 0;
        let reset = |queue, from, to| QueueReset { topic: topic.into(), broker: broker.name.clone(), queue, from, to };
        for (queue, stats) in self.topic_queues(broker, topic).await? {
            let Some(current) = lags.iter().find(|lag| is_lite || lag.queue == queue) else { continue };
            let to = self.reset_target(broker, QueueRef { topic, queue_id: queue }, &stats, at).await?;
            lag_after += stats.max - to;
            resets.push(reset(queue, current.offsets.consumer.max(stats.min), to));
        }
        // A lite group has one pair of counters for all its lite topics. The plan assumes that it subscribes to all.
        if let (true, [QueueLag { queue, offsets, .. }]) = (is_lite, &lags[..]) {
            return Ok(vec![reset(*queue, offsets.consumer, (offsets.broker - lag_after).max(0))]);
        }
        Ok(resets)
    }

    /// Plans the reset of a lite group in one lite topic. Returns `None` if the broker does not have the lite topic.
    async fn plan_lite_reset(
        &self,
        broker: &Broker,
        group: &GroupState,
        lite: LiteTopic<'_>,
        at: i64,
    ) -> Result<Option<QueueReset>> {
        let topic = lite.queue();
        let stats = self.topic_queues(broker, &topic).await?.pop();
        let Some((queue, stats)) = stats.filter(|(_, stats)| stats.max > 0) else { return Ok(None) };
        let mut from = stats.min;
        if group.configs.contains_key(&broker.name) {
            let request = Request::Lite(Lite::GroupInfo { group: &group.name, lite: Some(lite.name), top: None });
            let info = LiteGroupInfo::decode(&self.request(broker, &request).await?.body)?;
            from = info.position.map_or(from, |position| position.committed.max(from));
        }
        let to = self.reset_target(broker, QueueRef { topic: &topic, queue_id: queue }, &stats, at).await?;
        Ok(Some(QueueReset { topic, broker: broker.name.clone(), queue, from, to }))
    }

    /// Returns the offset that a reset to the timestamp `at` selects in a queue.
    async fn reset_target(&self, broker: &Broker, queue: QueueRef<'_>, stats: &QueueStats, at: i64) -> Result<i64> {
        match at {
            ..0 => Ok(stats.max),
            0 => Ok(stats.min),
            _ => self.offset_at(broker, queue, at).await,
        }
    }

    /// Resets the offsets, and returns the queues that were reset, with the offsets that the brokers chose. With
    /// `is_exact`, each queue moves to its planned offset. Otherwise, brokers look up the plan's time again.
    pub async fn reset(&self, group: &GroupState, plan: ResetPlan, is_exact: bool) -> Vec<QueueReset> {
        let mut done = Vec::new();
        for queues in plan.queues.chunk_by(|a, b| (&a.topic, &a.broker) == (&b.topic, &b.broker)) {
            let Some(broker) = self.broker(&queues[0].broker) else { continue };
            let mut offsets = OrdMap::new();
            let reset = async {
                // A broker refuses to reset a group that has never connected to it.
                if let Some(config) = group.configs.values().next()
                    && !group.configs.contains_key(&broker.name)
                {
                    self.put_group(broker, None, config).await?;
                }
                for QueueReset { topic, queue, to, .. } in queues {
                    // Apache's broker 4 ignores the queue and offset, and resets the whole topic to the timestamp.
                    if offsets.contains_key(queue) {
                        continue;
                    }
                    let is_exact = is_exact && group.lite_parent() != Some(topic);
                    let (queue_id, offset) = if is_exact { (Some(*queue), Some(*to)) } else { (Some(-1), Some(-1)) };
                    let group = &*group.name;
                    let timestamp = plan.timestamp;
                    let reset = Admin::ResetOffset { group, topic, queue_id, offset, timestamp, force: true };
                    if let Some(response) = self.cmd.send_change(&broker.address, &Request::Admin(reset)).await? {
                        offsets.extend(queue_offsets(&response.body)?.into_iter().map(|(at, to)| (at.queue_id, to)));
                    }
                }
                Ok(())
            };
            self.record(&broker.name, reset.await);
            let reset = |queue: &QueueReset| Some(QueueReset { to: *offsets.get(&queue.queue)?, ..queue.clone() });
            done.extend(queues.iter().filter_map(reset));
        }
        done
    }

    /// Returns whether the group belongs to a bridge that is connected to one of the brokers.
    pub(super) async fn has_running_bridge(&self, group: &str) -> bool {
        let Some(name) = group.strip_prefix(BRIDGE_GROUP_PREFIX) else { return false };
        let is_running = |status: &BridgeStatus| {
            // A broker also lists a bridge that it knows only from its hold, without a remote address.
            let has_reported = status.name == name && !status.remote.is_empty();
            has_reported && status.topics.iter().any(|topic| topic.state != BridgeState::Stopped)
        };
        let reports = self.on_each(async |broker| {
            let request = Request::Admin(Admin::History { since: None });
            let absent = [Code::REQUEST_CODE_NOT_SUPPORTED, Code::NO_PERMISSION];
            let Some(history) = self.find(broker, &request, &absent).await? else { return Ok(false) };
            Ok(BridgeStatus::decode_history(&history.body)?.iter().any(is_running))
        });
        reports.await.into_iter().any(|(_, is_running)| is_running)
    }

    /// Deletes a group with its retries and dead letters, and with its offsets if `clean_offset` is set. The group itself
    /// goes last, so that an incomplete deletion can be repeated.
    pub async fn delete_group(&self, group: &str, clean_offset: bool) {
        let request = Request::Group(Group::Delete { group, clean_offset });
        if !self.delete_on_absent(Kind::Group, group, &request).await {
            return;
        }
        self.delete_topics(&[&format!("{RETRY_PREFIX}{group}"), &format!("{DLQ_PREFIX}{group}")]).await;
        self.change_all(&request).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_ordinals_become_version_numbers() {
        let names = [0, 121, 232, 317, 409, 479, 513, 612].map(version_name);
        assert_eq!(names, ["unknown", "3.x", "4.1.0-SNAPSHOT", "4.5.2", "4.9.8", "5.3.3", "5.5.0", "unknown"]);
    }
}
