//! Resends dead letters to the consumer group that failed to process them, and to no other group.
//!
//! Each dead letter is sent back (request code 36) without a retry limit, so the broker copies it to the group's retry
//! topic like any other retry. A copy that the client sends itself would not work for an ordered group: while a group
//! holds queue locks, brokers move every message sent to its retry topic straight to the dead-letter queue.
//!
//! Pop consumers read the retry topic `%RETRY%<group>_<topic>` instead. A send-back for a group named `<group>_<topic>`
//! reaches that topic, so such a placeholder group exists for the duration of the resend.
//!
//! A bridge's dead letters are the exception; see `resend_bridged`.
//!
//! Invariant: a dead letter is recorded as resent only after the broker has stored its copy. A crash can therefore
//! duplicate up to [`CHECKPOINT_INTERVAL`] messages, but loses none.

use std::cell::{Cell, RefCell};

use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, pop_retry_topics};
use skylark_core::wire::request::{Body, Group, QueueRef, Request};

use super::resend_bridged::incomplete_error;
use super::{Broker, Cluster, DeadLetter, DeadLetterQueue, RETRY_PREFIX, Result, Selection};
use crate::CommandError;
use crate::discovery::reads::connections;

/// The maximum number of resent messages that are not yet in the resend log.
const CHECKPOINT_INTERVAL: u64 = 100;

/// The mode in which a consumer group receives messages, which determines its retry topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerMode {
    /// Push and ordered consumers, which pull from assigned queues.
    Pull,
    Pop,
}

/// The state that a running resend shares with its caller.
#[derive(Debug, Default)]
pub struct ResendProgress {
    /// The number of messages resent so far, by retry topic.
    pub resent: RefCell<OrdMap<String, u64>>,
    /// Set by the caller to stop after the current message.
    pub stop: Cell<bool>,
    /// The messages that were resent, but are missing from the resend log because their broker failed.
    pub unrecorded: RefCell<Vec<Unrecorded>>,
}

/// Resent dead letters of one queue that the next resend repeats, unless [`Cluster::record_resent`] records them first.
#[derive(Debug)]
pub struct Unrecorded {
    pub broker: String,
    pub queue: i32,
    pub offsets: Vec<i64>,
}

impl ResendProgress {
    pub fn total(&self) -> u64 {
        self.resent.borrow().values().sum()
    }
}

/// Returns the settings of a placeholder group. They identify one that a killed resend left on the broker.
fn placeholder(name: &str) -> GroupConfig {
    GroupConfig { consume_enable: false, notify: false, retry_max: 0, ..GroupConfig::new(name) }
}

fn is_placeholder(config: &GroupConfig) -> bool {
    !config.consume_enable && !config.notify && config.retry_max == 0
}

impl Cluster {
    /// Resends the selected dead letters in order, on all brokers concurrently. If `mode` is `None`, it is detected for
    /// each topic.
    pub async fn resend(&self, selections: &[Selection<'_>], mode: Option<ConsumerMode>, progress: &ResendProgress) {
        let resend = async |broker: &Broker| {
            for selection in selections.iter().filter(|at| at.queue.broker == *broker && at.count() > 0) {
                self.resend_queue(selection, mode, progress).await?;
            }
            Ok(())
        };
        self.on_each(resend).await;
    }

    /// Records dead letters that an earlier resend could not record. A broker that fails is left out of later operations.
    pub async fn record_resent(&self, selection: &Selection<'_>) {
        self.record(&selection.queue.broker.name, self.append_to_resend_log(selection).await);
    }

    async fn resend_queue(
        &self,
        selection: &Selection<'_>,
        mode: Option<ConsumerMode>,
        progress: &ResendProgress,
    ) -> Result<()> {
        let queue = selection.queue;
        let broker = &selection.queue.broker;
        let mut unrecorded = Selection { queue, offsets: Vec::new() };
        // An empty entry checks that progress can be recorded, before anything is resent.
        self.create_resend_log(broker).await?;
        self.append_to_resend_log(&unrecorded).await?;
        // The group to name in the send-back, by original topic.
        let mut targets: OrdMap<String, String> = OrdMap::new();
        let mut incomplete = 0;
        let resend = async |message: DeadLetter<'_>| {
            if progress.stop.get() {
                return Ok(false);
            }
            let topic = if queue.group.starts_with(BRIDGE_GROUP_PREFIX) {
                let Some(topic) = self.resend_bridged(&message).await? else {
                    incomplete += 1;
                    return Ok(true);
                };
                topic
            } else {
                if !targets.contains_key(message.topic()) {
                    targets.insert(message.topic().into(), self.prepare_target(queue, message.topic(), mode).await?);
                }
                let group = &targets[message.topic()];
                let request = Request::SendBack {
                    position: message.record.position.0 as i64,
                    group,
                    // The shortest delay. Level 0 would derive a delay of hours from the number of earlier retries.
                    delay_level: 1,
                    origin_id: &message.id(),
                    origin_topic: message.topic(),
                    max_reconsume_times: Some(i32::MAX),
                    failure: None,
                };
                self.change(broker, &request).await?;
                format!("{RETRY_PREFIX}{group}")
            };
            *progress.resent.borrow_mut().entry(topic).or_default() += 1;
            unrecorded.push(message.record.queue_offset);
            if unrecorded.count() >= CHECKPOINT_INTERVAL {
                self.append_to_resend_log(&unrecorded).await?;
                unrecorded.offsets.clear();
            }
            Ok(true)
        };
        let mut result = self.scan_dead_letters(selection, resend).await;
        if unrecorded.count() > 0 {
            let recorded = self.append_to_resend_log(&unrecorded).await;
            if recorded.is_err() {
                let broker = broker.name.clone();
                let offsets = unrecorded.offsets.into_iter().flatten().collect();
                progress.unrecorded.borrow_mut().push(Unrecorded { broker, queue: queue.id, offsets });
            }
            result = result.and(recorded);
        }
        for group in targets.values().filter(|group| **group != queue.group) {
            result =
                result.and(self.change(broker, &Request::Group(Group::Delete { group, clean_offset: false })).await);
        }
        if incomplete > 0 { result.and(Err(incomplete_error(&queue.group, incomplete))) } else { result }
    }

    /// Returns the group name whose retry topic the consumers of `topic` read, and creates that group if necessary.
    async fn prepare_target(&self, queue: &DeadLetterQueue, topic: &str, mode: Option<ConsumerMode>) -> Result<String> {
        let broker = &queue.broker;
        let group = &*queue.group;
        let request = Request::Group(Group::Config { group });
        let absent = [Code::REQUEST_CODE_NOT_SUPPORTED];
        let config = if let Some(response) = self.find(broker, &request, &absent).await? {
            GroupConfig::decode(&response.body)?
        } else {
            // Apache RocketMQ 4 can only list all groups.
            self.cmd
                .group_configs(&broker.address)
                .await?
                .into_iter()
                .find(|it| it.name == group)
                .unwrap_or_else(|| GroupConfig::new(group))
        };
        // A send-back for a lite group would only create another dead letter.
        if super::lite::bound_topic(&config).is_some() {
            return Err(CommandError::Failed(format!(
                "group {group} is a lite group and has no retry topic to resend to; send the message to its lite topic again, which delivers it to all of its readers"
            )));
        }
        let mode = match mode {
            Some(mode) => mode,
            None => self.detect_mode(broker, group, topic).await?,
        };
        // No send-back reaches a pop retry topic with a unique name. The broker moves the retries there.
        if mode == ConsumerMode::Pull || self.has_topic(broker, &pop_retry_topics(group, topic)[1]).await? {
            // Brokers acknowledge and discard a send-back for a group without retry queues.
            if config.retry_queues <= 0 {
                return Err(CommandError::Failed(format!(
                    "group {group} has no retry queue; set its retryQueueNums with `skylark group update GROUP --retry-queues 1`"
                )));
            }
            return Ok(group.into());
        }
        let name = format!("{group}_{topic}");
        if self
            .cmd
            .group_configs(&broker.address)
            .await?
            .iter()
            .any(|config| config.name == name && !is_placeholder(config))
        {
            return Err(CommandError::Failed(format!(
                "group {name} shares the retry topic {RETRY_PREFIX}{name} with group {group} and would receive its messages; delete group {name} first"
            )));
        }
        self.change(broker, &Request::Group(Group::Update { config: Body(&placeholder(&name).encode()) })).await?;
        Ok(name)
    }

    /// Detects which retry topic a group reads. Java's pop consumers read both.
    async fn detect_mode(&self, broker: &Broker, group: &str, topic: &str) -> Result<ConsumerMode> {
        let retry_topic = format!("{RETRY_PREFIX}{group}");
        let is_pop = if let Some(info) = connections(&self.cmd, &broker.address, group).await? {
            info["subscriptionTable"].get(&retry_topic).is_none()
        } else {
            let queue = QueueRef { topic: &retry_topic, queue_id: 0 };
            let query = Request::QueryOffset { group, queue, zero_if_none: false };
            self.find(broker, &query, &[Code::QUERY_NOT_FOUND, Code::TOPIC_NOT_EXIST]).await?.is_none()
                && self.has_topic(broker, &format!("{retry_topic}_{topic}")).await?
        };
        Ok(if is_pop { ConsumerMode::Pop } else { ConsumerMode::Pull })
    }

    /// Returns whether the broker has a topic that the user may read.
    async fn has_topic(&self, broker: &Broker, topic: &str) -> Result<bool> {
        match self.topic_config(broker, topic).await {
            Err(CommandError::Refused(Code::NO_PERMISSION, ..)) => Ok(self.has_route(topic).await),
            config => Ok(config?.is_some()),
        }
    }
}
