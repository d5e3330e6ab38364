//! Redelivers popped messages that the consumer did not acknowledge in time. The broker appends a copy with an
//! incremented retry count to the pop retry topic. Once the retry limit is reached, the copy goes to the dead-letter
//! topic instead.
//!
//! The copy goes to queue 0, or to the queue with the id of the original's queue: with `useSeparateRetryQueue`, and
//! for the workers of a priority topic. The retry topic grows as needed. Pops read all of its queues, whatever the setting.
//!
//! Invariants (DEL-1):
//!
//! - The original stays in the table of in-flight messages until its copy is in the log.
//! - The broker persists the removal from that table only after the copy is flushed. A crash between these two writes
//!   produces a duplicate (DEL-2).
//! - In a Raft group, one entry carries both the copy and the removal.

use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::failure::INTERRUPTIONS;
use skylark_core::record::properties::{self, FIRST_POP_TIME, ORIGIN_GROUP};
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::topic_attributes::MESSAGE_TYPE;
use skylark_core::wire::body::losses::{Loss, LossCause};
use skylark_core::wire::names::{RETRY_PREFIX, retried_topic};
use skylark_store::Store;
use skylark_store::consume_queue::{CqUnit, TopicKey};

use super::retry::{Original, dead_letter_plan};
use super::sharing::{RECHECK_MS, Unclaimed};
use crate::Broker;
use crate::messaging::deferred::deliver::{DELIVERY_COST, DeliveryBudget};
use crate::state::deferred::Blocked;
use crate::state::deferred::DeliveryPlan;
use crate::state::tables::offsets::in_flight::{Expired, GroupQueue, InFlightMessage};
use crate::state::tables::topics::RETRY;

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
                if !self.extend_lease(now, &group_queue, offset) {
                    self.revive_message(now, &group_queue, offset, at, budget)?;
                }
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
        // The count would take the message for one that the consumer has acknowledged.
        if unit.at < self.limits.run.uncounted_end {
            return Err(Blocked::Retry);
        }
        let message = self.tables.offsets.in_flight_message(group_queue, offset).cloned();
        if let Some(message) = message.filter(|_| unit.size > 0 && !planted(Bug::ForgottenPop)) {
            let mut fate = Unclaimed::Moves;
            self.deliver_record(now, unit.at, unit.size, budget, |broker, record| {
                let is_expected = (record.topic, record.queue_id, record.queue_offset) == (topic, *id as i32, offset);
                let is_live = is_expected && broker.is_readable(record);
                if is_live && message.is_unclaimed() {
                    fate = broker.judge_unclaimed(group_queue, record);
                }
                (is_live && fate == Unclaimed::Moves).then(|| broker.retry_plan(now, group, record, &message))
            })?;
            if fate == Unclaimed::Waits {
                self.tables.offsets.change_invisible_time(
                    group_queue,
                    offset,
                    at,
                    (at, now.mono.plus_ms(RECHECK_MS)),
                    true,
                );
                return Ok(());
            } else if fate == Unclaimed::IsSkipped {
                let topic = retried_topic(topic, group).unwrap_or(topic);
                self.report_loss(Loss { messages: 1, ..Loss::new(LossCause::Unmatched, group, topic) });
            }
            self.tables.offsets.required_flush_pos = self.log.end();
            // One crash interrupts many messages, so only a repeated interruption counts as a failure.
            let failure =
                message.failure.as_deref().filter(|it| !it.terms.is_shared || topic.starts_with(RETRY_PREFIX));
            self.count_expiry(group, topic, failure.filter(|_| !message.is_suspended));
        }
        self.tables.offsets.acknowledge(group_queue, offset, at);
        Ok(())
    }

    fn retry_plan(&mut self, now: Now, group: &str, record: &Record<'_>, message: &InFlightMessage) -> DeliveryPlan {
        let is_copy = record.topic.starts_with(RETRY);
        let verdict = self.judge_expiry(group, record, message);
        let mut plan = if verdict.is_dead_letter {
            dead_letter_plan(group, record, 1, message.failure.as_deref())
        } else {
            let to = match if is_copy { retried_topic(record.topic, group) } else { Some(record.topic) } {
                Some(topic) => {
                    self.claim_retry_topic(now, group, topic).unwrap_or_else(|_| self.pop_retry_topic(group, topic))
                }
                None => record.topic.to_owned(),
            };
            let mut queue_id = 0;
            let original = Original::of(record, is_copy);
            let has_levels = self.tables.topics.get(&to).is_some_and(|topic| topic.policy.is_priority());
            if verdict.is_attempt {
                let failures =
                    record.reconsume_times.saturating_add(1).saturating_sub(verdict.interruptions.unwrap_or(0));
                self.count_attempts(group, original.topic, failures);
            }
            if self.config.separate_retry_queues || has_levels {
                queue_id = record.queue_id as u32;
                let queues = self.tables.topics.get(record.topic).map_or(0, |topic| topic.config.write_queues);
                self.grow_retry_topic(now, &to, queues.max(record.queue_id + 1));
            }
            let mut added = original.retry();
            added.push((ORIGIN_GROUP, group.to_owned().into()));
            added.push((INTERRUPTIONS, verdict.interruptions.map_or_default(|count| count.to_string()).into()));
            DeliveryPlan {
                topic: Some(to.into()),
                queue_id,
                added_retries: verdict.is_attempt.into(),
                added,
                is_carried: false,
            }
        };
        let first_pop = properties::get(record.properties, FIRST_POP_TIME).map(ToOwned::to_owned);
        let popped_at = if message.is_unclaimed() { now.wall } else { message.popped_at };
        plan.added.push((FIRST_POP_TIME, first_pop.unwrap_or_else(|| popped_at.0.to_string()).into()));
        plan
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
        if (readable..used).any(|id| self.next_retry(group, retry, id).is_some()) {
            let name = String::from(name);
            self.grow_retry_topic(now, &name, used as i32);
        }
    }

    /// Makes an existing retry topic a priority topic, so that retries keep their levels.
    pub(super) fn add_retry_levels(&mut self, now: Now, name: &str, levels: i32) {
        self.grow_retry_topic(now, name, levels);
        if let Some(topic) = self.tables.topics.get(name).filter(|topic| !topic.policy.is_priority()) {
            let mut config = topic.config.clone();
            config.attributes.retain(|(key, _)| key != MESSAGE_TYPE);
            config.attributes.push((MESSAGE_TYPE.into(), "PRIORITY".into()));
            self.set_topic(now, config);
        }
    }

    /// Raises the queue count of an existing retry topic to at least `queues`.
    fn grow_retry_topic(&mut self, now: Now, name: &str, queues: i32) {
        let Some(topic) = self.tables.topics.get(name).filter(|topic| topic.config.read_queues < queues) else {
            return;
        };
        let mut config = topic.config.clone();
        config.read_queues = queues;
        config.write_queues = queues.max(config.write_queues);
        self.set_topic(now, config);
    }
}
