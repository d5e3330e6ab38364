//! Prometheus metrics, with the names and labels of Apache's broker 5.3.3, whose exporter appends the unit to each name
//! (`_milliseconds`, `_bytes`). Metrics that Apache lacks start with `skylark`.
//!
//! The driver calls [`Broker::collect`] repeatedly until it returns `false`, so that each call holds the broker's lock
//! only briefly, and then renders the text outside the lock. Unlike in Apache RocketMQ, the half message count has no
//! topic label. The drivers add process metrics.

use crate::Broker;
use crate::state::clients::groups::Member;
use crate::state::log::Watermark;
use crate::state::statistics::{Buckets, CREATE_LATENCIES, Histogram, LATENCIES, MessageKind, SIZES, TopicEvent};
use crate::state::tables::topics::{DLQ, RETRY};
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::config::BrokerConfig;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::retention::DiskSpace;
use skylark_core::time::Now;
use skylark_core::wire::body::drain::DrainState;
use skylark_core::wire::body::edge::EdgeId;
use skylark_core::wire::body::losses::LossCause;
use skylark_core::wire::codes::REQUESTS;
use skylark_core::wire::exposition::{MetricDesc, Samples, counter, gauge, histogram, label};
use skylark_core::wire::names::READER_GROUP;
use skylark_store::Store;
use skylark_store::light::lanes::LaneKind;

/// Approximate number of topics or queues to visit in one batch when collecting metrics.
const STEP_BUDGET: usize = 512;

/// Labels of all storage metrics.
const STORAGE_LABELS: &str = ",storage_type=\"local\",storage_medium=\"disk\"";
/// Name prefix of system consumer groups.
const SYSTEM_GROUP: &str = "CID_RMQ_SYS_";

const PERMISSION: MetricDesc = gauge("rocketmq_broker_permission", "Broker permission bits: 4 is read, 2 is write");
const TOPICS: MetricDesc = gauge("rocketmq_topic_number", "Number of topics");
const GROUPS: MetricDesc = gauge("rocketmq_consumer_group_number", "Number of consumer groups");
const LIGHT_QUEUES: MetricDesc = gauge("skylark_light_queues", "Number of light queues, including lite topics");
const LIGHT_QUEUE_LIMIT: MetricDesc = gauge("skylark_light_queue_limit", "Maximum number of light queues");
const LANES: MetricDesc = gauge("skylark_lanes", "Number of stored lanes, by kind");
const OPEN_LANES: MetricDesc = gauge("skylark_open_lanes", "Number of lanes that a connection has open");
const DUPLICATES: MetricDesc = counter("skylark_duplicate_sends_total", "Repeated sends that stored nothing");
const EVICTED: MetricDesc =
    counter("skylark_dedup_evictions_total", "Sends that left a full deduplication window early");
const LOG_SIZE: MetricDesc = gauge("rocketmq_storage_size_bytes", "Size of the commit log in bytes");
const TOPIC_SIZE: MetricDesc = gauge("skylark_topic_size_bytes", "Commit log bytes used by a topic");
const IS_READY: MetricDesc = gauge("skylark_ready", "1 if the broker passes its readiness check, and 0 if not");
const IS_MASTER: MetricDesc = gauge("skylark_master", "1 for a master or Raft leader, and 0 for a slave or follower");
const IS_RETIRED: MetricDesc = gauge("skylark_retired", "1 if a drain has retired the broker");
const IS_REGISTERED: MetricDesc =
    gauge("skylark_registered", "1 if a NameServer has accepted the broker's registration, and 0 if not");
const DISK_USED: MetricDesc = gauge("skylark_disk_used_percent", "Usage of the fuller of the store's disks in percent");
const DISK_FULL: MetricDesc =
    gauge("skylark_disk_full", "1 if the broker rejects sends because of disk usage, and 0 if not");
const LOG_LIMIT: MetricDesc = gauge("skylark_log_limit_bytes", "The setting maxLogBytes, or 0 for no limit");
const LOG_FULL: MetricDesc = gauge(
    "skylark_log_full",
    "1 if the broker refuses sends because owed messages or history fill the log, and 0 if not",
);
const HISTORY: MetricDesc =
    gauge("skylark_history_bytes", "Size of the topics whose retention exceeds fileReservedTime");
const HISTORY_LIMIT: MetricDesc = gauge("skylark_history_limit_bytes", "Space that history and owed messages can take");
const BACKLOG: MetricDesc =
    gauge("skylark_backlog_bytes", "Size of a topic's owed messages or history, if they are old or take much space");
const BACKLOG_LIMIT: MetricDesc =
    gauge("skylark_backlog_limit_bytes", "Size of that backlog from which sends to its topic are refused");
const HELD: MetricDesc = gauge("skylark_held_bytes", "Commit log bytes from a group's oldest held message on");
const REFUSED: MetricDesc = counter("skylark_refused_sends_total", "Sends refused because the log or disk was full");
const DROPPED: MetricDesc =
    counter("skylark_dropped_messages_total", "Held messages deleted because the log or disk was full");
const LOST: MetricDesc = counter("skylark_lost_messages_total", "Messages that a consumer group can no longer get");
const LOST_LISTED: MetricDesc =
    gauge("skylark_unacknowledged_lost_messages", "Lost messages of the last day that no operator has acknowledged");
const UNFLUSHED: MetricDesc = gauge("rocketmq_storage_flush_behind_bytes", "Bytes not yet flushed to disk");
const UNDISPATCHED: MetricDesc = gauge(
    "rocketmq_storage_dispatch_behind_bytes",
    "Commit log bytes that are written but not yet visible to consumers",
);
const REPLICA_LAG: MetricDesc =
    gauge("skylark_slave_behind_bytes", "Replication lag of a slave or Raft follower in bytes");
#[cfg(feature = "raft")]
const RAFT_TERM: MetricDesc = gauge("skylark_raft_term", "Current Raft term");
#[cfg(feature = "raft")]
const RAFT_LEADER: MetricDesc = gauge("skylark_raft_has_leader", "1 if this node knows of a Raft leader, and 0 if not");
#[cfg(feature = "raft")]
const RAFT_CONTACT: MetricDesc =
    gauge("skylark_raft_last_contact_milliseconds", "Time since a Raft peer last responded to this node");
#[cfg(feature = "raft")]
const RAFT_TOLERANCE: MetricDesc = gauge(
    "skylark_raft_tolerated_failures",
    "Number of further nodes that can fail before the Raft group loses its quorum",
);
const OLDEST_AGE: MetricDesc = gauge("rocketmq_storage_message_reserve_time_milliseconds", "Age of the oldest message");
const TOPIC_CREATE_TIME: MetricDesc =
    histogram("rocketmq_topic_create_execution_time_milliseconds", "Latency of requests that create or update a topic");
const GROUP_CREATE_TIME: MetricDesc = histogram(
    "rocketmq_consumer_group_create_execution_time_milliseconds",
    "Latency of requests that create or update a consumer group",
);
const TIMER_ENQUEUE_LAG: MetricDesc =
    gauge("rocketmq_timer_enqueue_lag", "Timer messages stored but not yet scheduled");
const TIMER_PENDING: MetricDesc = gauge("rocketmq_timer_dequeue_lag", "Timer messages waiting for their delivery time");
const TIMER_LATENCY: MetricDesc =
    gauge("rocketmq_timer_dequeue_latency_milliseconds", "Delivery lag of timer messages in milliseconds");
const TIMER_IN: MetricDesc = counter("rocketmq_timer_enqueue_total", "Timer messages scheduled");
const TIMER_OUT: MetricDesc = counter("rocketmq_timer_dequeue_total", "Timer messages delivered");
const COMMITTED: MetricDesc = counter("rocketmq_commit_messages_total", "Transactional messages committed");
const ROLLED_BACK: MetricDesc = counter("rocketmq_rollback_messages_total", "Transactional messages rolled back");
const HALF: MetricDesc = gauge("rocketmq_half_messages", "Transactional messages not yet committed or rolled back");
const PRODUCERS: MetricDesc = gauge("rocketmq_producer_connections", "Connected producers");
const CONSUMERS: MetricDesc = gauge("rocketmq_consumer_connections", "Connected consumers");
const IN: MetricDesc = counter("rocketmq_messages_in_total", "Messages stored");
const SIZE: MetricDesc = histogram("rocketmq_message_size", "Size of each stored message in bytes");
const RPC_LATENCY: MetricDesc = histogram("rocketmq_rpc_latency_milliseconds", "Request latency");
const BYTES_IN: MetricDesc = counter("rocketmq_throughput_in_total", "Bytes stored");
const DEAD_LETTERS: MetricDesc =
    counter("rocketmq_send_to_dlq_messages_total", "Messages moved to a consumer group's dead-letter queue");
const OUT: MetricDesc = counter("rocketmq_messages_out_total", "Messages delivered to consumers");
const BYTES_OUT: MetricDesc = counter("rocketmq_throughput_out_total", "Bytes delivered to consumers");
const LAG: MetricDesc = gauge("rocketmq_consumer_lag_messages", "Messages that a consumer group has not consumed");
const LAG_LATENCY: MetricDesc = gauge(
    "rocketmq_consumer_lag_latency_milliseconds",
    "Age of the oldest message that a consumer group has not consumed",
);
const IN_FLIGHT: MetricDesc =
    gauge("rocketmq_consumer_inflight_messages", "Messages delivered to a consumer group but not yet acknowledged");
const QUEUEING: MetricDesc = gauge(
    "rocketmq_consumer_queueing_latency_milliseconds",
    "Age of the oldest message that a consumer group has not fetched",
);
const READY: MetricDesc = gauge("rocketmq_consumer_ready_messages", "Messages that a consumer group has not fetched");

const WAITING: MetricDesc =
    gauge("skylark_consumer_waiting_milliseconds", "Age of the oldest message that is neither committed nor popped");
const BLOCKED: MetricDesc = gauge(
    "skylark_consumer_blocked_milliseconds",
    "Longest time that an ordered queue has spent at its current message",
);
const CONFLICT: MetricDesc =
    gauge("skylark_consumer_conflict", "1 if a group's consumers have different subscriptions, and 0 if not");
const FAILURES: MetricDesc = counter("skylark_consumer_failures_total", "Failed deliveries");
const RECENT_DELIVERIES: MetricDesc = gauge("skylark_consumer_recent_deliveries", "Recent deliveries");
const RECENT_FAILURES: MetricDesc = gauge("skylark_consumer_recent_failures", "Recent failed deliveries");
const TOPIC_DELIVERIES: MetricDesc =
    gauge("skylark_subscription_recent_deliveries", "Recent deliveries to a group from one topic");
const TOPIC_FAILURES: MetricDesc =
    gauge("skylark_subscription_recent_failures", "Recent failed deliveries from one topic");
const UNMATCHED: MetricDesc =
    gauge("skylark_subscription_unmatched_messages", "Messages that wait for a consumer with a matching filter");
const RETRYING: MetricDesc = gauge("skylark_consumer_retrying_messages", "Failed messages that wait for a retry");

/// Metrics are collected in batches. This cursor records where the next batch starts.
#[derive(Debug, Default)]
enum CollectCursor {
    #[default]
    Broker,
    Topics(Option<String>),
    Groups(Option<String>),
    Edges(Option<EdgeId>),
}

/// The samples collected so far.
#[derive(Debug, Default)]
pub struct Metrics {
    cursor: CollectCursor,
    common_labels: String,
    samples: Samples,
}

impl Metrics {
    fn add(&mut self, metric: MetricDesc, labels: &str, value: u64) {
        self.samples.add(metric, "", labels, value);
    }

    /// Omits an unknown value.
    fn add_known(&mut self, metric: MetricDesc, labels: &str, value: Option<u64>) {
        if let Some(value) = value {
            self.add(metric, labels, value);
        }
    }

    fn add_histogram(&mut self, metric: MetricDesc, labels: &str, bounds: Buckets, values: &Histogram) {
        let mut count = 0;
        for (at, bucket_count) in values.counts[..=bounds.len()].iter().enumerate() {
            count += bucket_count;
            let bound = bounds.get(at).map_or("+Inf".into(), ToString::to_string);
            self.samples.add(metric, "_bucket", &(labels.to_owned() + &label("le", &bound)), count);
        }
        self.samples.add(metric, "_sum", labels, values.sum);
        self.samples.add(metric, "_count", labels, count);
    }

    /// Renders the samples in the Prometheus text format.
    pub fn text(&self) -> String {
        self.samples.text(&self.common_labels)
    }
}

fn is_system_group(name: &str) -> bool {
    name.get(..SYSTEM_GROUP.len()).is_some_and(|start| start.eq_ignore_ascii_case(SYSTEM_GROUP))
}

/// Returns the name of a client version from its ordinal in Apache's `MQVersion`. From 4.0.0 on, each version has two
/// ordinals: one for its snapshot build, then one for its release.
fn version(ordinal: i32) -> String {
    let Ok(since_v4 @ 0..400) = u32::try_from(ordinal.saturating_sub(212)) else {
        return if ordinal < 212 { "v3".into() } else { "higher_version".into() };
    };
    let number = since_v4 / 2;
    let snapshot = if since_v4 % 2 == 0 { "_snapshot" } else { "" };
    format!("v{}_{}_{}{snapshot}", 4 + number / 100, number / 10 % 10, number % 10)
}

/// Counts clients by their language and version labels.
fn count_clients<'m>(members: impl Iterator<Item = &'m Member>) -> OrdMap<String, u64> {
    let mut counts = OrdMap::new();
    for member in members {
        let labels = label("language", &member.language.to_lowercase()) + &label("version", &version(member.version));
        *counts.entry(labels + ",protocol_type=\"remoting\"").or_default() += 1;
    }
    counts
}

fn common_labels(config: &BrokerConfig) -> String {
    format!("node_type=\"broker\"{}{}", label("cluster", &config.cluster), label("node_id", &config.name))
}

impl<S: Store> Broker<S> {
    /// Returns why the broker is not ready, or `None` if it is. A master with a full disk is ready, because it serves reads.
    pub fn unhealthy_reason(&self) -> Option<&'static str> {
        self.local_fault().or_else(|| {
            let is_listed = self.is_registered() || self.config.namesrvs.is_empty();
            (!is_listed)
                .then_some("the broker is not registered with a NameServer; see the broker's log")
                .or_else(|| self.catalog_unready_reason())
        })
    }

    /// Returns whether a NameServer has listed the broker and given it the catalog since it started.
    pub fn has_ever_registered(&self) -> bool {
        self.links.namesrvs.iter().any(|namesrv| namesrv.has_registered) && self.catalog_unready_reason().is_none()
    }

    /// Like [`Self::unhealthy_reason`], but ignores the NameServers.
    pub fn local_fault(&self) -> Option<&'static str> {
        match () {
            () if self.stopping => Some("the broker is shutting down"),
            () if self.log.has_failed() => Some("the store failed; see the broker's log"),
            // A leader with a full disk still serves the consumers that free its space.
            () if self.is_raft_follower() && self.log.is_out_of_space() => {
                Some("this node's disk is full, so it does not replicate; free disk space")
            }
            () => self.log.store().shortage().or_else(|| self.exclusion()).or_else(|| self.raft_unready_reason()),
        }
    }

    /// Collects the next batch of samples. Returns `false` when the collection is complete.
    pub fn collect(&mut self, now: Now, metrics: &mut Metrics) -> bool {
        self.set_time(now);
        match core::mem::take(&mut metrics.cursor) {
            CollectCursor::Broker => {
                self.collect_broker_metrics(now, metrics);
                self.start_activity_loads();
                metrics.cursor = CollectCursor::Topics(None);
            }
            CollectCursor::Topics(after) => {
                let last = self.collect_topic_metrics(after, metrics);
                metrics.cursor = if last.is_some() { CollectCursor::Topics(last) } else { CollectCursor::Groups(None) };
            }
            CollectCursor::Groups(after) => {
                let last = self.collect_group_metrics(now, after, metrics);
                if last.is_none() {
                    self.start_activity_loads();
                }
                metrics.cursor = if last.is_some() { CollectCursor::Groups(last) } else { CollectCursor::Edges(None) };
            }
            CollectCursor::Edges(after) => {
                let Some(last) = self.collect_edge_metrics(after, &mut metrics.samples) else { return false };
                metrics.cursor = CollectCursor::Edges(Some(last));
            }
        }
        true
    }

    fn collect_hold_metrics(&self, metrics: &mut Metrics) {
        metrics.add(LOG_LIMIT, "", self.config.max_log_bytes);
        metrics.add(LOG_FULL, "", self.limits.is_refusing.into());
        if let Some((bytes, limit)) = self.history_space() {
            metrics.add(HISTORY, "", bytes);
            metrics.add(HISTORY_LIMIT, "", limit);
        }
        for backlog in self.listed_backlogs() {
            let labels = [label("topic", &backlog.claim.topic), label("consumer_group", &backlog.claim.group)].concat();
            metrics.add(BACKLOG, &labels, backlog.bytes);
            if let Some(limit) = backlog.limit {
                metrics.add(BACKLOG_LIMIT, &labels, limit);
            }
        }
        for group in self.active_holds().map(|hold| &*hold.group).collect::<OrdSet<_>>() {
            metrics.add(HELD, &label("consumer_group", group), self.held_bytes(group));
        }
        // Report zeros too, so that Prometheus sees the first increase.
        let topics = self.active_holds().flat_map(|hold| &hold.topics).map(String::as_str);
        for topic in topics.chain([""]).collect::<OrdSet<_>>() {
            let counts = self.hold_counts().topics.get(topic).copied().unwrap_or_default();
            metrics.add(REFUSED, &label("topic", topic), counts.refused);
            metrics.add(DROPPED, &label("topic", topic), counts.dropped);
        }
    }

    fn collect_broker_metrics(&mut self, now: Now, metrics: &mut Metrics) {
        metrics.common_labels = common_labels(&self.config);
        self.log.enable_topic_sizes();
        metrics.add(PERMISSION, "", self.config.permission as u64);
        metrics.add(IS_READY, "", self.unhealthy_reason().is_none().into());
        metrics.add(IS_MASTER, "", (!self.is_slave()).into());
        metrics.add(IS_REGISTERED, "", self.is_registered().into());
        if HAS_CATALOG && self.drain_state() == DrainState::Retired {
            metrics.add(IS_RETIRED, "", 1);
        }
        metrics.add(DISK_FULL, "", (self.log.disk_full_state() == Some(false)).into());
        if let Some(used) = self.log.disk_space().into_iter().flatten().map(DiskSpace::used_percent).max() {
            metrics.add(DISK_USED, "", used.into());
        }
        self.collect_hold_metrics(metrics);
        for (cause, total) in LossCause::ALL.into_iter().zip(self.losses.totals) {
            metrics.add(LOST, &label("cause", cause.name()), total);
        }
        metrics.add(LOST_LISTED, "", self.losses.messages());
        metrics.add(TOPICS, "", self.tables.topics.len() as u64);
        metrics.add(GROUPS, "", self.tables.groups.len() as u64);
        metrics.add(LIGHT_QUEUES, "", self.log.light_count(None) as u64);
        metrics.add(LIGHT_QUEUE_LIMIT, "", self.config.light_queue_limit() as u64);
        for (kind, name) in [(LaneKind::Durable, "durable"), (LaneKind::Transient, "transient")] {
            metrics.add(LANES, &label("kind", name), self.log.lanes().count(kind) as u64);
        }
        metrics.add(OPEN_LANES, "", self.open_lane_count() as u64);
        metrics.add(DUPLICATES, "", self.statistics.duplicates);
        metrics.add(EVICTED, "", self.log.dedup.evicted);
        let success = label("invocation_status", "success");
        let [topics, groups] = &self.statistics.create_latency;
        metrics.add_histogram(TOPIC_CREATE_TIME, &format!("{success},is_system=\"false\""), CREATE_LATENCIES, topics);
        metrics.add_histogram(GROUP_CREATE_TIME, &success, CREATE_LATENCIES, groups);
        for (key, histogram) in self.statistics.rpc_latency() {
            let request =
                REQUESTS.iter().find(|spec| spec.code == key.request_code).map_or("unknown", |spec| spec.name);
            let labels = label("request_code", &request.to_lowercase())
                + &label("response_code", &key.response_code.name().to_lowercase())
                + &label("is_long_polling", if key.is_long_poll { "true" } else { "false" });
            let labels = labels + ",result=\"success\",protocol_type=\"remoting\"";
            metrics.add_histogram(RPC_LATENCY, &labels, LATENCIES, histogram);
        }
        let end = self.log.end().0;
        metrics.add(LOG_SIZE, STORAGE_LABELS, end - self.log.start().0);
        metrics.add(UNFLUSHED, STORAGE_LABELS, end - self.log.watermark(Watermark::Flushed).0);
        metrics.add(UNDISPATCHED, STORAGE_LABELS, end - self.log.visible().0);
        for slave in self.ha_status().slaves {
            metrics.add(REPLICA_LAG, &label("slave", &slave.address), end.saturating_sub(slave.acked_offset as u64));
        }
        #[cfg(feature = "raft")]
        if let Some(health) = self.raft_health() {
            metrics.add(RAFT_TERM, "", health.term);
            let leader = label("leader", health.leader.as_deref().unwrap_or_default());
            metrics.add(RAFT_LEADER, &leader, health.leader.is_some().into());
            metrics.add(RAFT_TOLERANCE, "", health.tolerated_failures);
            for member in &health.members {
                if let Some(elapsed_ms) = member.last_contact_ms {
                    metrics.add(RAFT_CONTACT, &label("peer", &member.id), elapsed_ms);
                }
            }
        }
        if let Some(earliest) = self.oldest_store_time() {
            metrics.add(OLDEST_AGE, STORAGE_LABELS, (now.wall.0 - earliest).max(0) as u64);
        }
        self.bridge_statuses().for_each(|status| metrics.samples.add_bridge(&status));
        metrics.add(HALF, "", self.deferred.transactions.len(self.log.queues()));
        let state = self.deferred.timer.stats(now, self.log.queues());
        for (name, value) in [TIMER_LATENCY, TIMER_ENQUEUE_LAG, TIMER_PENDING].into_iter().zip(state) {
            metrics.add(name, STORAGE_LABELS, value);
        }
        let producers = self.clients.groups.all_producers().flat_map(|(_, members)| members.values());
        for (labels, count) in count_clients(producers) {
            metrics.add(PRODUCERS, &labels, count);
        }
    }

    /// Collects metrics for a batch of topics that follow `after`. Returns the last topic visited, or `None` if no
    /// topic was left.
    fn collect_topic_metrics(&self, after: Option<String>, metrics: &mut Metrics) -> Option<String> {
        let mut last = None;
        for topic in self.tables.topics.after(after.as_deref()).take(STEP_BUDGET) {
            let name = &topic.config.name;
            last = Some(name.clone());
            if let Some(group) = name.strip_prefix(DLQ) {
                for (topic, count) in self.statistics.dead_letters(group).take(STEP_BUDGET) {
                    let is_system = self.is_system_topic(topic) || is_system_group(group);
                    let labels = label("consumer_group", group) + &label("topic", topic);
                    metrics.add(DEAD_LETTERS, &format!("{labels},is_system=\"{is_system}\""), count);
                }
            }
            if let Some(size) = self.log.stored_bytes(topic.key) {
                metrics.add(TOPIC_SIZE, &label("topic", name), size);
            }
            // Retried and dead-lettered messages were already counted under their original topic.
            if name.starts_with(DLQ) || name.starts_with(RETRY) {
                continue;
            }
            let topic_label = label("topic", name);
            let is_system = self.is_system_topic(name);
            let (kinds, events) = self.statistics.topic_totals(topic.key);
            for (kind, put) in MessageKind::LABELS.iter().zip(kinds).filter(|(_, put)| put.count() > 0) {
                let labels = format!("{topic_label},message_type=\"{kind}\",is_system=\"{is_system}\"");
                metrics.add(IN, &labels, put.count());
                metrics.add(BYTES_IN, &labels, put.sum);
                metrics.add_histogram(SIZE, &labels, SIZES, &put);
            }
            // The metrics of consumer groups cover only the topics in which a group has offsets.
            let has_lite_topics = self.log.light_count(Some(name)) > 0;
            for (group, delivered) in self.statistics.topic_get_totals(topic.key) {
                if group == READER_GROUP || has_lite_topics && self.tables.offsets.queue_offsets(group, name).is_none()
                {
                    let labels = label("consumer_group", group) + &topic_label;
                    let labels = format!("{labels},is_retry=\"false\",is_system=\"{is_system}\"");
                    metrics.add(OUT, &labels, delivered.count);
                    metrics.add(BYTES_OUT, &labels, delivered.bytes);
                }
            }
            for (name, event, extra_labels) in [
                (COMMITTED, TopicEvent::Commit, ""),
                (ROLLED_BACK, TopicEvent::Rollback, ""),
                (TIMER_IN, TopicEvent::TimerIn, STORAGE_LABELS),
                (TIMER_OUT, TopicEvent::TimerOut, STORAGE_LABELS),
            ] {
                let count = events[event as usize];
                if count > 0 {
                    metrics.add(name, &(topic_label.clone() + extra_labels), count);
                }
            }
        }
        last
    }

    /// Only a master reports these, so that a sum over brokers counts each delivery once.
    fn collect_activity_metrics(&mut self, group: &str, metrics: &mut Metrics) {
        if self.is_slave() || skylark_core::wire::names::is_system_group(group) {
            return;
        }
        let name = label("consumer_group", group);
        let activity = self.group_activity(group, true, &mut |topic, ms| {
            metrics.add(WAITING, &(name.clone() + &label("topic", topic)), ms);
        });
        metrics.add(BLOCKED, &name, activity.blocked_queue().map_or(0, |queue| queue.value));
        for topic in &activity.topics {
            let labels = name.clone() + &label("topic", &topic.topic);
            metrics.add(TOPIC_DELIVERIES, &labels, topic.recent_deliveries);
            metrics.add(TOPIC_FAILURES, &labels, topic.recent_failures);
            metrics.add(UNMATCHED, &labels, topic.unmatched);
        }
        metrics.add(CONFLICT, &name, activity.has_conflict.into());
        metrics.add(RECENT_DELIVERIES, &name, activity.recent_deliveries);
        metrics.add(RECENT_FAILURES, &name, activity.recent_failures);
        metrics.add_known(FAILURES, &name, activity.failures);
        metrics.add_known(RETRYING, &name, activity.retrying);
    }

    /// Collects metrics for the next batch of consumer groups, starting after the group named `last`. Returns the last
    /// group visited, or `None` once all groups are done.
    fn collect_group_metrics(&mut self, now: Now, mut last: Option<String>, metrics: &mut Metrics) -> Option<String> {
        let mut work = 0;
        while work < STEP_BUDGET {
            let group = self.tables.groups.after(last.as_deref())?.to_owned();
            work += 1;
            let name = label("consumer_group", &group);
            if let Some(live) = self.clients.groups.consumers(&group) {
                let mode = match live.consume_settings().0 {
                    "CONSUME_ACTIVELY" => "pull",
                    "CONSUME_POP" => "pop",
                    _ => "push",
                };
                let is_system = is_system_group(&group);
                for (labels, count) in count_clients(live.members().map(|(_, member)| member)) {
                    let labels = format!("{name}{labels},consume_mode=\"{mode}\",is_system=\"{is_system}\"");
                    metrics.add(CONSUMERS, &labels, count);
                }
            }
            self.collect_activity_metrics(&group, metrics);
            for topic in self.topics_of_group(&group) {
                let Some((key, queues)) = self.read_queues(&topic) else { continue };
                let mut in_flight = 0;
                let mut ready = 0;
                let mut oldest = Some(0);
                let mut queueing = Some(0);
                let lite = self.lite_progress(&group, &topic);
                if let Some(lite) = lite {
                    in_flight = lite.in_flight as i64;
                    ready = lite.lag.saturating_sub(lite.in_flight) as i64;
                    oldest = lite.oldest.map(|at| (now.wall - at).max(0) as u64).or((lite.lag == 0).then_some(0));
                    queueing = if ready > 0 { oldest } else { Some(0) };
                }
                for id in (0..queues).filter(|_| lite.is_none()) {
                    let Some(committed) = self.tables.offsets.get(&group, &topic, id) else { continue };
                    work += 1;
                    self.refresh_bounds(key, id);
                    let expired = self.expired_end(key, id) as i64;
                    let committed = committed.max(expired);
                    let end = self.log.queues().bounds(key, id).max as i64;
                    let (count, unfetched) =
                        self.tables.offsets.in_flight_stats(&group, &topic, id).unwrap_or_else(|| {
                            let pulled = self
                                .tables
                                .offsets
                                .pull_offset(&group, &topic, id)
                                .unwrap_or(committed)
                                .clamp(committed, end.max(committed));
                            (pulled - committed, pulled)
                        });
                    let unfetched = unfetched.max(expired);
                    in_flight += count.min(unfetched - expired);
                    ready += (end - unfetched).max(0);
                    for (age, from, is_unfetched) in [(&mut oldest, committed, false), (&mut queueing, unfetched, true)]
                    {
                        let own = self.age_at(key, ((group.clone(), topic.clone(), id), is_unfetched), from, true);
                        *age = age.zip(own).map(|(a, b)| a.max(b));
                    }
                }
                let is_retry = topic.starts_with(RETRY);
                let is_system = self.is_system_topic(&topic) || is_system_group(&group);
                let labels =
                    format!("{name}{},is_retry=\"{is_retry}\",is_system=\"{is_system}\"", label("topic", &topic));
                let delivered = self.statistics.group_get_total(key, &group);
                metrics.add_known(LAG_LATENCY, &labels, oldest);
                metrics.add_known(QUEUEING, &labels, queueing);
                for (name, value) in [
                    (LAG, (in_flight + ready) as u64),
                    (IN_FLIGHT, in_flight as u64),
                    (READY, ready as u64),
                    (OUT, delivered.count),
                    (BYTES_OUT, delivered.bytes),
                ] {
                    metrics.add(name, &labels, value);
                }
            }
            last = Some(group);
        }
        last
    }
}
