//! Describes consumer groups for `GET_GROUP_ACTIVITY` and for the metrics.

use crate::state::clients::groups::ConsumerGroup;
use crate::state::tables::topics::RETRY;
use crate::{Broker, HandlerResult};
use skylark_core::ids::Call;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::wire::body::activity::{ActivityTable, GroupActivity, QueueHead, TopicActivity};
use skylark_core::wire::names::{is_system_group, retried_topic};
use skylark_core::wire::reply::Reply;
use skylark_store::Store;

/// Maximum number of storage reads for which a request waits. The values that need more are unknown.
const MAX_AWAITED_LOADS: usize = 512;
/// The numbers of history samples that cover 15 s and a minute.
const COMMIT_SAMPLES: usize = 3;
const TREND_SAMPLES: usize = 13;

/// The time without a read after which a subscription is unused, in ms. A daily job stays in use.
const UNUSED_AFTER_MS: i64 = 48 * 3_600_000;

impl<S: Store> Broker<S> {
    pub(crate) fn activity(&mut self, call: Call, group: Option<&str>) -> HandlerResult<S::LogSlice> {
        let mut names = OrdSet::<String>::new();
        names.extend(group.map(String::from));
        if group.is_none() {
            let connected = self.clients.groups.all_consumers().map(|(name, _)| name);
            names.extend(
                self.tables.offsets.groups().chain(connected).filter(|it| !is_system_group(it)).map(String::from),
            );
        }
        self.with_current_bounds(call, &|_| true, move |broker| {
            let table = broker.activity_table(call, &names);
            if table.groups.iter().all(|group| group.waiting_ms.is_some() && group.retrying.is_some()) {
                return Ok(Some(Reply::Body(table.encode())));
            }
            broker.await_activity(call, names, MAX_AWAITED_LOADS)
        })
    }

    #[expect(clippy::unnecessary_wraps, reason = "the result is the handler's")]
    fn await_activity(&mut self, call: Call, names: OrdSet<String>, loads: usize) -> HandlerResult<S::LogSlice> {
        if let (Err(missing), 1..) = (self.read_activity(), loads) {
            self.park_load(missing, call, move |broker, _, _| broker.await_activity(call, names, loads - 1));
            return Ok(None);
        }
        Ok(Some(Reply::Body(self.activity_table(call, &names).encode())))
    }

    fn activity_table(&mut self, call: Call, names: &OrdSet<String>) -> ActivityTable {
        let mut groups = Vec::new();
        for name in names {
            let mut activity = self.group_activity(name, false, &mut |_, _| {});
            self.add_trend(&mut activity);
            // Token holders can share a group, and must not see each other's errors.
            activity.errors.retain(|_| self.subject_of(call.conn).is_none());
            groups.push(activity);
        }
        ActivityTable { groups }
    }

    /// Describes a group, and calls `on_topic` with the known waiting time in each topic that it uses.
    pub(crate) fn group_activity(
        &mut self,
        group: &str,
        allows_stale: bool,
        on_topic: &mut dyn FnMut(&str, u64),
    ) -> GroupActivity {
        let members = self.clients.groups.consumers(group);
        let offsets = &self.tables.offsets;
        let consumers = self.consumer_count(group) as u64;
        let heads = || {
            let heads = self.observations.heads_of(group).filter(|_| consumers > 0);
            heads.filter(|((_, topic, id), head)| Some(head.offset) >= offsets.get(group, topic, *id))
        };
        let blocked = heads().min_by_key(|(_, head)| head.since);
        let held = heads().filter(|(_, head)| head.retry.is_some()).count() + self.lite.leases.failed(group);
        let mut activity = GroupActivity {
            group: group.into(),
            blocked: blocked
                .map(|((_, topic, id), it)| self.queue_head(topic, *id, it.offset, self.now.mono.ms_since(it.since))),
            has_conflict: members.is_some_and(|members| members.conflict.is_some()),
            consumers,
            is_disabled: self.tables.groups.get(group).is_some_and(|config| !config.consume_enable),
            retrying: self
                .deferred
                .levels
                .retries(&format!("{RETRY}{group}"), self.log.queues())
                .zip(offsets.failed_in_flight(group))
                .map(|(delayed, popped)| delayed + (popped + held) as u64),
            waiting_ms: Some(0),
            ..GroupActivity::default()
        };
        let mut topics = OrdSet::new();
        if !self.is_broadcasting(group) {
            topics.extend(offsets.topics(group).into_iter().map(String::from));
            activity.unused_topics = topics.iter().filter(|topic| self.is_unused(group, topic)).cloned().collect();
            topics.clear();
            topics.extend(self.topics_of_group(group).into_iter().chain(self.uncommitted_retry_topic(group)));
            topics.extend(members.into_iter().flat_map(ConsumerGroup::subscriptions).map(|it| it.topic.clone()));
            topics.retain(|topic| !activity.unused_topics.contains(topic));
            activity.unused_topics.retain(|topic| !topic.starts_with(RETRY));
        }
        let mut oldest_stall = None;
        for topic in &topics {
            let waiting_ms = self
                .add_topic(&mut activity, topic, allows_stale, &mut oldest_stall)
                .inspect(|ms| on_topic(topic, *ms));
            activity.waiting_ms = activity.waiting_ms.zip(waiting_ms).map(|(a, b)| a.max(b));
        }
        activity.retrying.take_if(|_| self.is_slave());
        self.statistics.outcomes.describe(&mut activity);
        activity.topics = self.topic_activities(&activity, &topics);
        activity
    }

    /// Describes a group's subscription to each of `topics`. A retry topic counts toward its topic.
    fn topic_activities(&self, activity: &GroupActivity, topics: &OrdSet<String>) -> Vec<TopicActivity> {
        let group = &*activity.group;
        let mut all = OrdMap::<&str, TopicActivity>::new();
        for name in topics {
            let topic = retried_topic(name, group).unwrap_or(name);
            let queues = self.read_queues(name);
            if !topics.contains(topic) || topic.starts_with('%') {
                continue;
            }
            let row =
                all.entry(topic).or_insert_with(|| TopicActivity { topic: topic.into(), ..TopicActivity::default() });
            let Some((key, queues)) = queues else {
                row.is_missing = topic == name;
                continue;
            };
            if !self.clients.readers.get(group, topic).is_empty() {
                row.unmatched +=
                    (0..queues).map(|id| self.count_unmatched(&(group.into(), name.clone(), id))).sum::<u64>();
            }
            if topic == name {
                self.statistics.outcomes.describe_topic(activity, key, row);
            }
        }
        all.into_iter().map(|(_, row)| row).collect()
    }

    /// Adds a topic's lag to `activity`, and returns the age of its oldest waiting message. `oldest_stall` is the age of the
    /// message in `activity.stalled`.
    fn add_topic(
        &mut self,
        activity: &mut GroupActivity,
        topic: &str,
        allows_stale: bool,
        oldest_stall: &mut Option<u64>,
    ) -> Option<u64> {
        let group = &*activity.group;
        if let Some(lite) = self.lite_progress(group, topic) {
            activity.lag += lite.lag;
            return if lite.lag <= lite.in_flight && self.lite.leases.failed(group) == 0 {
                Some(0)
            } else {
                lite.oldest.map(|at| (self.now.wall - at).max(0) as u64)
            };
        }
        let Some((key, queues)) = self.read_queues(topic) else { return Some(0) };
        let mut oldest = Some(0);
        for id in 0..queues {
            let offsets = &self.tables.offsets;
            let bounds = self.known_bounds(key, id);
            let committed = offsets.get(group, topic, id).unwrap_or(0).max(bounds.min as i64);
            let (popped, next) = offsets.in_flight_stats(group, topic, id).unwrap_or((0, committed));
            let waiting = (bounds.max as i64 - next).max(0) as u64;
            let lag = waiting + popped as u64;
            activity.lag += lag;
            if topic.starts_with(RETRY) {
                activity.retrying = activity.retrying.map(|count| count + waiting);
            } else {
                activity.queues += 1;
                if lag > activity.hottest.as_ref().map_or(0, |queue| queue.value) {
                    activity.hottest = Some(self.queue_head(topic, id, committed, lag));
                }
            }
            let queue = (group.into(), topic.into(), id);
            let unclaimed = offsets.unclaimed_for(&queue, 0).and_then(|(mut offsets, _)| offsets.next());
            // The age of a message that no filter matches says nothing about the consumers' speed.
            let unclaimed = unclaimed.filter(|_| self.count_unmatched(&queue) == 0);
            let stall = self.observations.stalls.get(&queue).filter(|(offset, _)| *offset == next).copied();
            let age = self.age_at(key, (queue, popped > 0), unclaimed.unwrap_or(next), allows_stale);
            if let Some((_, since)) = stall.filter(|_| age > *oldest_stall) {
                *oldest_stall = age;
                activity.stalled = Some(self.queue_head(topic, id, next, self.now.mono.ms_since(since)));
            }
            oldest = oldest.zip(age).map(|(a, b)| a.max(b));
        }
        oldest
    }

    fn queue_head(&self, topic: &str, queue: u32, offset: i64, value: u64) -> QueueHead {
        QueueHead { broker: self.config.name.clone(), offset, queue, topic: topic.into(), value }
    }

    /// Adds the commits and the change of the lag, if the history has the group.
    fn add_trend(&self, activity: &mut GroupActivity) {
        let samples = self.history.samples.iter().rev().take(TREND_SAMPLES).map(|sample| {
            let listed = sample.groups.iter().find(|listed| *listed.name == *activity.group);
            listed.map(|it| (it.lag, it.consumed)).or((!sample.is_truncated).then_some((0, 0)))
        });
        if self.history.samples.len() >= COMMIT_SAMPLES {
            let earlier = samples.clone().next_back().flatten();
            activity.committed = samples.take(COMMIT_SAMPLES).map(|sample| Some(sample?.1)).sum();
            activity.lag_change = earlier.map(|(lag, _)| activity.lag as i64 - lag as i64);
        }
    }

    /// Returns whether `group` has stopped reading `topic`.
    fn is_unused(&self, group: &str, topic: &str) -> bool {
        let offsets = &self.tables.offsets;
        let members = self.clients.groups.consumers(group);
        if topic.starts_with(RETRY) {
            let mut topics = offsets.topics(group).into_iter().filter(|topic| !topic.starts_with(RETRY)).peekable();
            return members.is_none() && topics.peek().is_some() && topics.all(|topic| self.is_unused(group, topic));
        }
        let used_at = offsets.subscriptions.get(group, topic).map_or(self.statistics.started.wall.0, |it| it.used_at);
        self.now.wall.0.saturating_sub(used_at) >= UNUSED_AFTER_MS
            && members.is_none_or(|members| members.subscription(topic).is_none())
            && offsets.queue_offsets(group, topic).is_some()
            && !group.starts_with(skylark_core::wire::names::BRIDGE_GROUP_PREFIX)
            && !self.has_hold(group, topic)
    }
}
