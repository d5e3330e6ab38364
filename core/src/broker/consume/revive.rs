//! Redelivers popped messages that the consumer did not acknowledge in time. The broker appends a copy with an
//! incremented retry count to the pop retry topic. Once the retry limit is reached, the copy goes to the dead-letter
//! topic instead.
//!
//! The copy goes to queue 0, or with `useSeparateRetryQueue` to the queue with the id of the original's queue. The
//! retry topic grows as needed. Pops read all of its queues, whatever the setting.
//!
//! Invariants (DEL-1):
//!
//! - The original stays in the table of in-flight messages until its copy is in the log.
//! - The broker persists the removal from that table only after the copy is flushed. A crash between these two writes
//!   produces a duplicate (DEL-2).
//! - In a Raft group, one entry carries both the copy and the removal.

use alloc::borrow::{Cow, ToOwned};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::pop::retry_topic;
use crate::broker::Broker;
use crate::broker::deferred::DeliveryPlan;
use crate::broker::deferred::deliver::{Blocked, DELIVERY_COST, DeliveryBudget};
use crate::broker::produce::types::PutError;
use crate::broker::tables::offsets::in_flight::{Expired, GroupQueue};
use crate::broker::tables::topics::{DLQ, RETRY};
use crate::planted::{Bug, planted};
use crate::record::properties::{self, FIRST_POP_TIME, ORIGIN_GROUP, ORIGIN_MESSAGE_ID, RETRY_TOPIC};
use crate::record::{Record, offset_id};
use crate::store::Store;
use crate::store::consume_queue::{CqUnit, OffsetRange, TopicKey};
use crate::time::{Instant, Now, Unix};
use crate::wire::codes::Code;

/// Maximum number of popped messages to collect for redelivery in one batch, after their invisible time has expired.
const REVIVE_BATCH: usize = 64;
/// Minimum interval between scans for expired messages, in milliseconds. A redelivery can be late by this interval.
const SCAN_INTERVAL_MS: u64 = 100;

impl<S: Store> Broker<S> {
    /// Redelivers the in-flight messages whose invisible time has expired. Returns the time of the next scan.
    pub(crate) fn revive_expired(&mut self, now: Now, budget: &mut DeliveryBudget) -> Result<Option<Instant>, Blocked> {
        loop {
            let (expired, next) = self.tables.offsets.expired(now.mono, REVIVE_BATCH);
            if expired.is_empty() {
                return Ok(next.map(|at| at.max(now.mono.plus_ms(SCAN_INTERVAL_MS))));
            }
            for entry in &expired {
                if let Expired::Queue(group_queue) = entry {
                    self.on_queue_unblocked(now, group_queue);
                }
            }
            for entry in expired {
                let Expired::Message(group_queue, offset, at) = entry else { continue };
                budget.spend(DELIVERY_COST)?;
                self.revive_message(now, &group_queue, offset, at, budget)?;
            }
        }
    }

    fn revive_message(
        &mut self,
        now: Now,
        group_queue: &GroupQueue,
        offset: i64,
        at: Unix,
        budget: &mut DeliveryBudget,
    ) -> Result<(), Blocked> {
        let (group, topic, id) = group_queue;
        // A message that retention has deleted or that is past its `reserve.time` is only marked as acknowledged.
        let unit = match self.log.queues().topic_key(topic) {
            Some(key) => self.read_cq_unit((key, *id), offset as u64)?,
            None => CqUnit::GAP,
        };
        if unit.size > 0 && !planted(Bug::ForgottenPop) {
            let is_retry = !self.tables.offsets.is_suspended(group_queue, offset);
            self.deliver_record(now, unit.at, unit.size, budget, |broker, record| {
                let is_expected = (record.topic, record.queue_id, record.queue_offset) == (topic, *id as i32, offset);
                (is_expected && !broker.is_past_reserve_time(record))
                    .then(|| broker.retry_plan(now, group, record, at, is_retry))
            })?;
            self.tables.offsets.required_flush_pos = self.log.end();
        }
        self.tables.offsets.acknowledge(group_queue, offset, at);
        Ok(())
    }

    /// Appends a copy of a message to its group's dead-letter topic, and adds `retries` to the copy's retry count.
    /// Returns `false` if the log cannot take it now.
    pub(crate) fn append_dead_letter(&mut self, now: Now, group: &str, record: &Record<'_>, retries: i32) -> bool {
        if self.check_writable().is_err() || self.is_entry_full() {
            return false;
        }
        // A record in a retry topic is itself a copy, and already names the original.
        let inherited = |name| properties::get(record.properties, name).filter(|_| record.topic.starts_with(RETRY));
        let topic = String::from(inherited(RETRY_TOPIC).unwrap_or(record.topic));
        let origin =
            inherited(ORIGIN_MESSAGE_ID).map_or_else(|| offset_id(&record.store_host, record.position), String::from);
        let plan = DeliveryPlan {
            topic: Some(format!("{DLQ}{group}").into()),
            added_retries: retries,
            added: [(RETRY_TOPIC, topic.into()), (ORIGIN_MESSAGE_ID, origin.into())].into(),
            ..DeliveryPlan::default()
        };
        match self.forward_record(now, record, &plan) {
            // The offset that passes the message must not be saved before the copy is (DEL-1).
            Ok(_) => self.tables.offsets.required_flush_pos = self.log.end(),
            Err(PutError::Refused(refusal)) if refusal.code == Code::MESSAGE_ILLEGAL => {
                self.skip_undeliverable(record.position);
            }
            Err(_) => return false,
        }
        true
    }

    fn retry_plan(&mut self, now: Now, group: &str, record: &Record<'_>, at: Unix, is_retry: bool) -> DeliveryPlan {
        let max_retries = self.tables.groups.get(group).map_or(i32::MAX, |group| group.retry_max);
        let is_exhausted = is_retry && record.reconsume_times >= max_retries;
        let to = if is_exhausted {
            format!("{DLQ}{group}")
        } else if record.topic.starts_with(RETRY) {
            record.topic.to_owned()
        } else {
            retry_topic(group, record.topic)
        };
        let mut queue_id = 0;
        if self.config.separate_retry_queues && !is_exhausted {
            queue_id = record.queue_id as u32;
            let queues = self.tables.topics.get(record.topic).map_or(0, |topic| topic.config.write_queues);
            self.grow_retry_topic(now, &to, queues.max(record.queue_id + 1));
        }
        let property = |name| properties::get(record.properties, name).map(ToOwned::to_owned);
        // `RETRY_TOPIC` names the message's original topic. Trust it only on a record from a retry topic, because a
        // producer may have set it on the original message.
        let from = property(RETRY_TOPIC).filter(|_| record.topic.starts_with(RETRY));
        let added: [(_, String); 4] = [
            (RETRY_TOPIC, from.unwrap_or_else(|| record.topic.to_owned())),
            (
                ORIGIN_MESSAGE_ID,
                property(ORIGIN_MESSAGE_ID).unwrap_or_else(|| offset_id(&record.store_host, record.position)),
            ),
            (FIRST_POP_TIME, property(FIRST_POP_TIME).unwrap_or_else(|| at.0.to_string())),
            (ORIGIN_GROUP, group.to_owned()),
        ];
        let added = Vec::from(added.map(|(name, value)| (name, Cow::Owned(value))));
        DeliveryPlan { topic: Some(to.into()), queue_id, added_retries: is_retry.into(), added, is_carried: false }
    }

    /// Makes sure that a pop reads every queue of its retry topic in which `group` has retries left (DEL-1). The topic
    /// can have too few queues if a crash or a failover lost its last change, or if an operator has shrunk it.
    pub(super) fn restore_retry_queues(&mut self, now: Now, group: &str, retry: TopicKey) {
        let queues = self.log.queues();
        let name = queues.topic_name(retry);
        let used = queues.queue_count(retry);
        if used <= 1 || self.is_slave() {
            return;
        }
        let readable = self.tables.topics.get(name).map_or(used, |topic| topic.config.read_queues as u32);
        let has_retries = |id: u32| {
            let OffsetRange { min, max } = queues.bounds(retry, id);
            self.tables.offsets.get(group, name, id).unwrap_or(0).max(min as i64) < max as i64
        };
        if (readable..used).any(has_retries) {
            let name = String::from(name);
            self.grow_retry_topic(now, &name, used as i32);
        }
    }

    /// Raises the queue count of an existing retry topic to at least `queues`.
    fn grow_retry_topic(&mut self, now: Now, name: &str, queues: i32) {
        let Some(topic) = self.tables.topics.get(name).filter(|topic| topic.config.read_queues < queues) else {
            return;
        };
        let mut config = topic.config.clone();
        (config.read_queues, config.write_queues) = (queues, queues.max(config.write_queues));
        self.set_topic(now, config);
    }
}
