//! Changes the write queues of topics without reordering the messages of a sharding key.
//!
//! Each topic goes through these steps, independently of the others:
//! 1. Its consumer groups catch up, so that a backlog or a stopped group does not prolong the pause.
//! 2. Its brokers pause keyed sends, and the groups finish the messages that were stored until then.
//! 3. The queues change, and the brokers resume keyed sends that use the new queues.
//!
//! Invariant: the only state is the topic attribute [`KEYS_MOVING`], so repeating an interrupted change completes it.

use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::time::Unix;
use skylark_core::topic_attributes::{TopicPolicy, TopicType};
use skylark_core::wire::body::placement::{KEYS_MOVING, PAUSED, WRITE, format_key_queues, key_queues};
use skylark_core::wire::body::{BrokerData, QueueData, TopicRoute};
use skylark_core::wire::request::{Admin, QueueRef, Request};
use skylark_core::wire::types::TopicConfig;

use super::retention::retains_dead_letters;
use super::topic::{is_lite, is_system_topic};
use super::{Cluster, Result, TopicChange, TopicUpdate, is_system_group, join_all, merge_attributes, merged_route};
use crate::CommandError;

const CONCURRENT_TOPICS: usize = 16;

/// The progress of a topic whose change waits for its consumer groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyMove {
    pub topic: String,
    /// Whether the brokers refuse the topic's keyed sends.
    pub is_paused: bool,
    /// The number of messages that each group must still consume. Groups that are done are omitted.
    pub remaining: OrdMap<String, u64>,
}

impl std::fmt::Display for KeyMove {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "topic {}: keyed sends {}", self.topic, if self.is_paused { "are paused" } else { "continue" })?;
        self.remaining.iter().try_for_each(|(group, count)| write!(f, "; waiting for group {group} ({count} left)"))
    }
}

#[derive(Default)]
struct Task {
    progress: KeyMove,
    plan: Vec<TopicUpdate>,
    /// The offsets that the groups must reach in the current step, by broker and queue ID.
    marks: OrdMap<(String, i32), i64>,
    has_started: bool,
    /// Whether some brokers may already have the new queues, so that a failure must not end the pause.
    may_have_changed: bool,
    is_done: bool,
}

/// Returns whether a broker with this configuration refuses the topic's keyed sends.
pub fn has_paused_keys(config: &TopicConfig) -> bool {
    config.attributes.iter().any(|(name, value)| name == KEYS_MOVING && value == PAUSED)
}

/// Returns the queues that share the keys of `route` once `plan` is applied.
fn planned_queues(route: &TopicRoute, plan: &[TopicUpdate]) -> String {
    let mut route = route.clone();
    for TopicUpdate { broker, after, .. } in plan {
        route.queues.retain(|queues| queues.broker != broker.name);
        let broker = broker.name.clone();
        let write_queues = after.write_queues;
        let perm = after.perm;
        route.queues.push(QueueData { broker, write_queues, perm, ..QueueData::default() });
    }
    format_key_queues(&key_queues(&route))
}

impl Cluster {
    /// Returns whether a plan from [`Self::plan_topic_change`] maps sharding keys to other queues.
    pub async fn moves_keys(&self, plan: &[TopicUpdate]) -> bool {
        let share = |config: &TopicConfig| (config.perm & WRITE != 0).then_some(config.write_queues);
        let Some(changed) = plan.iter().find(|it| it.before.as_ref().and_then(share) != share(&it.after)) else {
            return false;
        };
        if is_lite(&changed.after) || retains_dead_letters(&changed.after.name, &changed.after.attributes) {
            return false;
        }
        let mut route = merged_route(&self.cmd, &self.cmd.namesrvs, &changed.after.name).await;
        let after = planned_queues(&route, plan);
        if key_queues(&route).is_empty() {
            // The messages of a read-only topic are in the queues that were writable.
            route.queues.iter_mut().for_each(|queues| queues.perm |= WRITE);
        }
        !route.queues.is_empty() && !after.is_empty() && after != planned_queues(&route, &[])
    }

    /// Warns if moving the keys of `topics` in order would stop connected producers of Apache's.
    pub async fn warn_of_paused_producers(&self, topics: &[&TopicConfig]) {
        let is_ordered =
            |it: &&&TopicConfig| it.order || TopicPolicy::of(&it.attributes).message_type == Some(TopicType::Fifo);
        let names: Vec<_> = topics.iter().filter(is_ordered).map(|topic| &*topic.name).collect();
        for address in self.registered.iter().filter_map(BrokerData::master).filter(|_| !names.is_empty()) {
            let groups = self.cmd.request(address, &Request::Admin(Admin::Producers)).await.and_then(|it| it.json());
            let has_only_skylark = groups.is_ok_and(|groups| {
                let producers =
                    groups["data"].as_object().into_iter().flatten().filter_map(|(_, list)| list.as_array());
                producers.flatten().all(|producer| producer["language"] == "RUST")
            });
            if !has_only_skylark {
                return self.cmd.note(format!(
                    "warning: if Apache's clients send to {}, those sends fail during the pause and for 45 s after it; the property __SHARDINGKEY shortens that",
                    names.join(", ")
                ));
            }
        }
    }

    /// Returns the application topics that can be on several brokers, which excludes those of type LITE, and the
    /// dead-letter topics that have a retention.
    pub async fn extensible_topics(&self) -> Result<OrdSet<String>> {
        let configs = self.on_each(async |broker| self.cmd.topic_configs(&broker.address).await).await;
        let configs = configs.into_iter().flat_map(|(_, configs)| configs).filter(|config| !is_lite(config));
        let configs = configs.filter(|it| {
            !is_system_topic(&it.name, &self.registered) || retains_dead_letters(&it.name, &it.attributes)
        });
        Ok(configs.map(|config| config.name).collect())
    }

    /// Applies one plan from [`Self::plan_topic_change`] per topic, and keeps the order of each sharding key. A plan that
    /// moves no key is applied at once, unless an interrupted change has left its topic paused.
    ///
    /// This cluster must include every broker of the topics. `wait` gets the unfinished topics after each poll, and must
    /// sleep until the next one.
    ///
    /// # Errors
    /// Fails if any broker fails. Keyed sends then resume where that is safe, and the error names the other topics.
    pub async fn update_topics_in_order(
        &self,
        plans: Vec<Vec<TopicUpdate>>,
        mut wait: impl AsyncFnMut(&[KeyMove]),
    ) -> Result<()> {
        let task = |plan: Vec<TopicUpdate>| {
            let progress = KeyMove { topic: plan.first()?.after.name.clone(), ..KeyMove::default() };
            Some(Task { progress, plan, ..Task::default() })
        };
        let mut tasks: Vec<Task> = plans.into_iter().filter_map(task).collect();
        loop {
            let mut result = Ok(());
            for chunk in tasks.chunks_mut(CONCURRENT_TOPICS) {
                result = join_all(chunk.iter_mut().map(|task| self.advance_move(task))).await.into_iter().collect();
                if result.is_err() {
                    break;
                }
            }
            tasks.retain(|task| !task.is_done);
            if let Err(error) = result {
                return Err(self.abort_moves(&tasks, &error).await);
            }
            if tasks.is_empty() {
                return Ok(());
            }
            wait(&tasks.iter().map(|task| task.progress.clone()).collect::<Vec<_>>()).await;
        }
    }

    async fn advance_move(&self, task: &mut Task) -> Result<()> {
        let topic = &task.progress.topic.clone();
        if !std::mem::replace(&mut task.has_started, true) {
            task.may_have_changed = self.pauses(topic).await?.contains(&true);
            if !task.may_have_changed && !self.moves_keys(&task.plan).await {
                task.is_done = true;
                self.update_topic(task.plan.clone()).await;
                return self.check_no_failure();
            }
            self.complete_route(topic).await?;
        }
        if task.progress.is_paused || !task.may_have_changed {
            self.count_remaining(task).await?;
        }
        if !task.progress.remaining.is_empty() {
            return Ok(());
        }
        if !task.progress.is_paused {
            // The next poll takes the marks, so that they include the sends that are being flushed or replicated now.
            task.progress.is_paused = true;
            task.marks = OrdMap::new();
            return self.set_keys_moving(topic, PAUSED).await;
        }
        if self.pauses(topic).await?.contains(&false) {
            return Err(CommandError::Failed(format!("another command has resumed the keyed sends of topic {topic}")));
        }
        let queues = planned_queues(&self.complete_route(topic).await?, &task.plan);
        task.may_have_changed = true;
        for TopicUpdate { after, .. } in &mut task.plan {
            after.attributes = merge_attributes(&after.attributes, &[(KEYS_MOVING.into(), PAUSED.into())]);
        }
        // Writable brokers come first, so that sends without a key always have a queue.
        let (writable, read_only) = task.plan.iter().cloned().partition(|update| update.after.perm & WRITE != 0);
        for updates in [writable, read_only] {
            self.update_topic(updates).await;
            self.check_no_failure()?;
        }
        self.set_keys_moving(topic, &queues).await?;
        task.is_done = true;
        Ok(())
    }

    /// Returns a topic's route. Fails if it has a broker that this cluster cannot pause.
    async fn complete_route(&self, topic: &str) -> Result<TopicRoute> {
        let route = merged_route(&self.cmd, &self.cmd.namesrvs, topic).await;
        let reason = match route.queues.iter().find(|queues| self.broker(&queues.broker).is_none()) {
            Some(queues) => {
                format!("topic {topic} is also on {}, which is unavailable; start or retire it", queues.broker)
            }
            None if route.queues.is_empty() => format!("no NameServer has a route for topic {topic}"),
            None => return Ok(route),
        };
        Err(CommandError::Failed(reason))
    }

    /// Returns, for each broker of a topic, whether it has paused keyed sends.
    async fn pauses(&self, topic: &str) -> Result<Vec<bool>> {
        let configs = self.on_each(async |broker| self.topic_config(broker, topic).await).await;
        self.check_no_failure()?;
        Ok(configs.iter().filter_map(|(_, config)| config.as_ref().map(has_paused_keys)).collect())
    }

    async fn set_keys_moving(&self, topic: &str, value: &str) -> Result<()> {
        let change = TopicChange { attributes: vec![(KEYS_MOVING.into(), value.into())], ..TopicChange::default() };
        self.update_topic(self.plan_topic_change(topic, &change, false).await).await;
        self.check_no_failure()
    }

    async fn count_remaining(&self, task: &mut Task) -> Result<()> {
        let KeyMove { topic, remaining, .. } = &mut task.progress;
        let previous = std::mem::take(remaining);
        for group in self.topic_groups(topic).await.into_iter().filter(|it| !is_system_group(it)) {
            if !previous.contains_key(&group) {
                // Brokers do not know a broadcasting group's offsets, and lite topics do not move.
                let state = self.group(&group).await;
                if state.is_broadcasting || state.lite_parent().is_some() {
                    continue;
                }
            }
            let mut count = 0;
            for queue in self.group_queues(&group, topic).await {
                let mark = *task.marks.entry((queue.broker, queue.queue)).or_insert(queue.offsets.broker);
                // Unclaimed jobs have no order, and their worker may never start.
                let unclaimed = queue.offsets.unclaimed.unwrap_or(0);
                count += (mark - queue.offsets.consumer - unclaimed).max(0) as u64;
            }
            remaining.extend((count > 0).then_some((group, count)));
        }
        self.check_no_failure()
    }

    /// Returns whether a group is known to have finished all of a topic's messages that were stored before `time`.
    pub async fn has_finished_before(&self, group: &str, topic: &str, time: Unix) -> bool {
        let results = self.on_each(async |broker| {
            let lags = self.queue_lags(broker, group, Some(topic)).await?;
            for (queue_id, stored) in self.topic_queues(broker, topic).await? {
                let lag = lags.iter().find(|lag| lag.topic == topic && lag.queue == queue_id);
                let next = lag.map_or(0, |lag| lag.offsets.consumer).max(stored.min);
                if next < stored.max && next < self.offset_at(broker, QueueRef { topic, queue_id }, time.0).await? {
                    return Ok(false);
                }
            }
            Ok(true)
        });
        results.await.iter().all(|(_, has_finished)| *has_finished) && self.check_no_failure().is_ok()
    }

    pub(super) fn check_no_failure(&self) -> Result<()> {
        let first = self.failures().into_iter().next();
        first.map_or(Ok(()), |failure| Err(CommandError::Failed(format!("{}: {}", failure.server, failure.error))))
    }

    /// Resumes the keyed sends of the topics whose queues have not changed, and returns the error to report.
    async fn abort_moves(&self, tasks: &[Task], cause: &CommandError) -> CommandError {
        let mut paused = Vec::new();
        for Task { progress, may_have_changed, .. } in tasks {
            if *may_have_changed || progress.is_paused && self.set_keys_moving(&progress.topic, "").await.is_err() {
                paused.push(&*progress.topic);
            }
        }
        let label = if paused.is_empty() { "" } else { ". Until then, keyed sends may stay paused for: " };
        CommandError::Failed(format!(
            "cannot move keys in order: {cause}. Repeat the command when every broker is up and runs this release{label}{}",
            paused.join(", ")
        ))
    }
}
