//! Dispatches admin requests, and handles those for topic lists, broker settings, statistics and ConsumeQueue entries.

pub mod acl;
#[cfg(not(target_family = "wasm"))]
pub mod config_page;
pub mod connections;
pub mod consumer_lag;
pub mod reset_offset;
pub mod runtime_info;
pub mod store_times;
mod subscription_groups;
pub mod topics;

use skylark_core::config::SETTINGS;
use skylark_core::ids::Call;
use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::settings;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::body::broker_stats::{QueueEntries, QueueEntry, Statistic, StatsItem};
use skylark_core::wire::body::{encode_topics, topic_configs};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{GenericResponse, Refusal, Reply};
use skylark_core::wire::request::Admin;
use skylark_core::wire::types::{DataVersion, TopicConfig};
use skylark_store::consume_queue::{CqUnit, OffsetRange, TopicKey};
use skylark_store::{Store, Table};

use self::store_times::StoreTimes;
use crate::messaging::consume::offsets::ResetTarget;
use crate::messaging::deferred::transactions::ResumeCheck;
use crate::state::log::Watermark;
use crate::state::refusals::{bad_body, not_supported};
use crate::state::statistics::{Window, ratio};
use crate::{Broker, HandlerResult};

/// Maximum number of ConsumeQueue entries in one response.
const MAX_UNITS: i32 = 4096;

/// A request for ConsumeQueue entries. Owns its data, so that it can resume after entries are loaded from storage.
#[derive(Clone, Debug)]
pub struct ConsumeQueueQuery {
    pub call: Call,
    topic: String,
    key: TopicKey,
    queue_id: u32,
    from: u64,
    count: usize,
    group: Option<String>,
    units: Vec<CqUnit>,
}

impl<S: Store> Broker<S> {
    /// Dispatches an admin request to its handler.
    pub(crate) fn handle_admin_request(
        &mut self,
        now: Now,
        call: Call,
        request: Admin<'_>,
    ) -> HandlerResult<S::LogSlice> {
        match request {
            Admin::UpdateTopics { topics } => {
                let configs = topic_configs(topics.0).map_err(|reason| bad_body("topics", &reason))?;
                self.update_topics(now, call, configs)
            }
            Admin::DeleteTopic { topic } => self.delete_topic(now, call, topic),
            #[cfg(feature = "raft")]
            Admin::UpdateConfig { .. } if self.is_raft_node() => {
                self.replicate_request(call, &skylark_core::wire::request::Request::Admin(request))
            }
            Admin::UpdateConfig { properties } => {
                self.change_settings(properties.0)?;
                self.reply_when_durable(call, Table::Settings)
            }
            Admin::Config => {
                let version =
                    DataVersion { state_version: 0, timestamp: now.wall.0, counter: self.statistics.config_changes };
                let version = String::from_utf8_lossy(&version.encode()).into_owned();
                let fields = alloc::vec![("version", version), ("sources", self.settings.sources())];
                let body = settings::to_properties(SETTINGS, &self.config);
                Ok(Some(Reply::Generic(GenericResponse { code: Code::SUCCESS, fields, body, slices: Vec::new() })))
            }
            Admin::TopicConfig { topic } => Ok(Some(Reply::Body(self.existing_topic(topic)?.config.encode()))),
            Admin::TopicGroups { topic } => self.topic_groups(topic),
            Admin::TopicStorage { topic } => self.topic_storage(call, topic),
            Admin::SystemTopics => {
                let system =
                    self.tables.topics.iter().map(|topic| &topic.name).filter(|name| self.is_system_topic(name));
                Ok(Some(Reply::Body(encode_topics(None, system))))
            }
            Admin::ConsumerConnections { group } => self.consumer_connections(call.conn, group),
            Admin::ProducerConnections { group } => self.producer_connections(call.conn, group),
            Admin::Producers => self.all_producer_connections(call.conn),
            Admin::ResetOffset { group, topic, queue_id, offset, timestamp, force } => {
                let to = ResetTarget {
                    queue_id: queue_id.unwrap_or(-1),
                    offset: offset.unwrap_or(-1),
                    at: timestamp,
                    force,
                };
                self.reset_offset(call, group, topic, to)
            }
            Admin::MemberOffsets { group, topic, client } => {
                self.request_consumer_offsets(now, call, group, topic, client)
            }
            Admin::RunningInfo { group, client, stacks } => self.running_info(now, call, group, client, stacks),
            Admin::ConsumeDirectly { group, client, message, topic, .. } => {
                self.consume_directly(now, call, (group, client), message, topic)
            }
            Admin::TimeSpan { topic, group } => {
                let name = String::from(topic);
                let group = String::from(group);
                self.with_current_bounds(call, &|other| other == topic, move |broker| {
                    broker.with_store_times(call, StoreTimes::default(), move |broker, times| {
                        broker.consume_time_span(times, &name, &group)
                    })
                })
            }
            Admin::CorrectionOffset { filter, group, topic } => {
                self.correction_offset(filter.unwrap_or_default(), group, topic)
            }
            Admin::CloneOffsets { from, to, topic, offline } => {
                self.clone_offsets(now, call, (from, to), topic.filter(|topic| !topic.is_empty()), offline)
            }
            Admin::Statistics { name, key } => self.view_stats_item(name, key),
            Admin::AllConsumeStats { order } => self.with_current_bounds(call, &|_| true, move |broker| {
                broker.with_store_times(call, StoreTimes::default(), move |broker, times| {
                    broker.all_consume_stats(times, order)
                })
            }),
            Admin::Queue { topic, queue_id, index, count, group } => {
                let key = self.existing_topic(topic)?.key;
                let queue_id = u32::try_from(queue_id).unwrap_or(u32::MAX);
                let from = index.max(0) as u64;
                let count = count.clamp(0, MAX_UNITS) as usize;
                let group = group.map(String::from);
                let units = Vec::new();
                let query = ConsumeQueueQuery { call, topic: topic.into(), key, queue_id, from, count, group, units };
                self.with_current_bounds(call, &|other| other == topic, |broker| broker.run_consume_queue_query(query))
            }
            Admin::GroupTopics { group } => self.group_topics(group),
            Admin::GroupSubscription { group, topic } => self.group_subscription(group, topic),
            Admin::AllOffsets => self.all_offsets(),
            Admin::DelayOffsets => Ok(Some(Reply::Body(self.encode_table(Table::DelayOffsets).0))),
            Admin::TimerCheckPoint => self.timer_checkpoint(),
            Admin::TimerMetrics => self.timer_metrics(call),
            Admin::ResumeCheck { message, .. } => {
                self.resume_check(now, ResumeCheck { call, message_id: message.into(), loaded: false })
            }
            // These requests are no-ops. Retention already removes expired queue data together with the log segments,
            // and a master does not track a slave's flush offset.
            Admin::CleanQueues | Admin::CleanTopics | Admin::ResetFlushed { .. } => Ok(Some(Reply::Done)),
            Admin::HaInfo { .. } => {
                let address = self.advertised_address();
                let flushed = self.log.watermark(Watermark::Flushed).0.to_string();
                let fields =
                    [("masterHaAddress", address.clone()), ("masterFlushOffset", flushed), ("masterAddress", address)];
                let fields = fields.into();
                let body = Vec::new();
                Ok(Some(Reply::Generic(GenericResponse { code: Code::SUCCESS, fields, body, slices: Vec::new() })))
            }
            Admin::HaStatus => Ok(Some(Reply::Body(self.ha_status().encode()))),
            Admin::History { since } => Ok(Some(Reply::Body(self.encode_history(since.unwrap_or(Unix(i64::MIN)))))),
            Admin::KeptParts { request } => self.send_parts(call, request.0),
            Admin::AcknowledgeLosses { until } => self.acknowledge_losses(call, until),
            #[cfg(not(target_family = "wasm"))]
            Admin::DrainStatus { query } => self.drain_status(query.0),
            #[cfg(not(target_family = "wasm"))]
            Admin::DrainStep { step } => self.run_drain_step(now, call, step.0),
            #[cfg(not(target_family = "wasm"))]
            Admin::ReadRecords { topic, cursor } => self.read_records(call, topic, cursor.0),
            #[cfg(not(target_family = "wasm"))]
            Admin::ReportLosses { losses } => self.report_abandoned(call, losses.0),
            #[cfg(target_family = "wasm")]
            Admin::DrainStatus { .. }
            | Admin::DrainStep { .. }
            | Admin::ReadRecords { .. }
            | Admin::ReportLosses { .. } => Err(not_supported(request.code())),
            Admin::ImportRecords { .. }
            | Admin::StartQueue { .. }
            | Admin::ResetClient { .. }
            | Admin::ClientOffsets { .. } => Err(not_supported(request.code())),
        }
    }

    /// Returns the address that this broker advertises to clients.
    pub(crate) fn advertised_address(&self) -> String {
        self.config.advertise.clone().unwrap_or_else(|| self.config.host.to_string())
    }

    /// Creates or updates several topics, either all or none. As in Apache RocketMQ, if even one topic already has the
    /// requested configuration, the request succeeds without changing any topic.
    fn update_topics(&mut self, now: Now, call: Call, configs: Vec<TopicConfig>) -> HandlerResult<S::LogSlice> {
        let validated = configs.into_iter().map(|config| self.tables.topics.validate_update(&self.config, config));
        let configs = validated.collect::<Result<Vec<_>, _>>()?;
        let current = |config: &TopicConfig| self.tables.topics.get(&config.name).map(|topic| &topic.config);
        if configs.iter().any(|config| current(config) == Some(config)) {
            return self.reply_when_committed(call, Reply::Done);
        }
        let names = configs.iter().map(|config| &*config.name);
        let new: OrdSet<&str> = names.filter(|name| self.tables.topics.get(name).is_none()).collect();
        self.tables.topics.check_capacity(&self.config, new.len())?;
        for config in configs {
            self.set_requested_topic(now, config);
        }
        self.wait_for_topic(now, call, true);
        Ok(None)
    }

    fn view_stats_item(&self, name: &str, key: &str) -> HandlerResult<S::LogSlice> {
        let topic = |name: &str| self.tables.topics.get(name).map(|topic| topic.key);
        let Some((windows, bytes)) = self.statistics.view(name, key, &self.config.cluster, topic, self.now.wall) else {
            let reason = format!("The stats <{}> <{}> not exist", name.escape_debug(), key.escape_debug());
            return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
        };
        let [minute, hour, day] = windows.map(|Window { amount, ms }| {
            let total = if bytes { amount.bytes } else { amount.count };
            StatsItem { average: ratio(total, amount.count), sum: total as i64, tps: ratio(total * 1000, ms) }
        });
        Ok(Some(Reply::Body(Statistic { minute, hour, day }.encode())))
    }

    pub(crate) fn run_consume_queue_query(&mut self, mut query: ConsumeQueueQuery) -> HandlerResult<S::LogSlice> {
        let OffsetRange { min, max } = self.known_bounds(query.key, query.queue_id);
        let from = query.from.max(min);
        while query.units.len() < query.count && from + (query.units.len() as u64) < max {
            let at = from + query.units.len() as u64;
            let left = query.count - query.units.len();
            if let Err(missing) = self.log.queues().read(query.key, query.queue_id, at, left, &mut query.units) {
                self.park_load(missing, query.call, move |broker, _, _| broker.run_consume_queue_query(query));
                return Ok(None);
            }
        }
        let group = query.group.as_deref();
        let subscription = group
            .and_then(|group| self.clients.groups.consumers(group))
            .and_then(|group| group.subscription(&query.topic));
        let filter = group.map(|group| {
            let absent = || format!("{group}@{} is not online!", query.topic);
            // The Java broker returns the text `null` for a consumer that has no compiled filter.
            subscription.map_or_else(absent, |_| "null".into())
        });
        let entry =
            |unit: &CqUnit| QueueEntry { position: unit.at.0 as i64, size: i64::from(unit.size), tag_code: unit.tags };
        let entries = query.units.iter().map(entry).collect();
        let body = QueueEntries { min: min as i64, max: max as i64, entries, filter, subscription };
        Ok(Some(Reply::Body(body.encode())))
    }
}
