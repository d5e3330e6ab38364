//! Delivers deferred messages that are due. As in Apache RocketMQ, the broker appends a due message to its original
//! topic and queue, with its properties.
//!
//! The broker limits how much of this work it does per iteration of its event loop. Delay-level messages, timer
//! messages, transactions and expired pops share that limit.
//!
//! Invariants:
//! - No message is delivered early according to the broker's clock.
//! - The saved progress covers only deliveries that are flushed to the log, and recovery finds the later ones in the
//!   log. A crash therefore neither loses nor repeats a delay-level or timer message (DEL-1, DEL-2).
//! - A message whose queue is no longer readable goes to another queue of its topic.
//! - Unfinished work always resumes, at a deadline, when a storage request completes or when the log is committed.

use skylark_core::ids::LogPos;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::delivery::Delivery;
use skylark_core::record::properties::{self, REAL_QID, REAL_TOPIC, SystemProperties};
use skylark_core::record::{NewRecord, Record, SCHEDULE_TOPIC, TIMER_TOPIC, sys_flag};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::{BROKER_ONLY, DRAIN_TOPIC};
use skylark_store::consume_queue::MAX_QUEUES;
use skylark_store::corruption::CorruptRange;
use skylark_store::{ReadResult, Store, is_valid_topic};

use crate::Broker;
use crate::state::deferred::Blocked;
use crate::state::deferred::DeliveryPlan;
use crate::state::deferred::delay_levels::DelayProgress;
use crate::state::deferred::transaction::HALF_TOPIC;
use crate::state::log::AppendResult;
use crate::state::put::{Destination, PutError};
use crate::state::statistics::{MessageKind, TopicEvent};
use crate::state::tables::topics::DLQ;

/// Limits on one iteration of the loop that delivers deferred messages, as (work, bytes). They bound how long the loop
/// holds the broker lock. Inspecting a message counts as 1 toward the work limit, and delivering one counts as
/// `DELIVERY_COST`.
const BUDGET: (usize, usize) = (512, 256 << 10);
pub(crate) const DELIVERY_COST: usize = 8;
/// Delay before delivery resumes if the Raft entry being built is full, in ms.
const FULL_ENTRY_RETRY_MS: u64 = 10;

/// Limits the work and the bytes that one iteration of the deferred message delivery loop may process. Inspecting a
/// message subtracts 1 from `work`, and delivering one subtracts `DELIVERY_COST`.
#[derive(Debug)]
pub(crate) struct DeliveryBudget {
    work: usize,
    bytes: usize,
}

impl DeliveryBudget {
    /// Deducts `work` from the allowance for this iteration of the delivery loop. Fails if the iteration has already
    /// reached its work limit or its byte limit.
    pub(crate) fn spend(&mut self, work: usize) -> Result<(), Blocked> {
        if self.work == 0 || self.bytes == 0 {
            return Err(Blocked::BudgetSpent);
        }
        self.work = self.work.saturating_sub(work);
        Ok(())
    }
}

impl<S: Store> Broker<S> {
    /// Returns whether this broker maintains a timer wheel. A master delivers from its wheel, and a Raft follower keeps
    /// one so that it can take over at once.
    pub(crate) fn has_timer_wheel(&self) -> bool {
        !self.log.has_failed() && (!self.is_slave() || self.is_raft_node())
    }

    /// Adds the deliveries that have become visible in the log to the delivery progress.
    pub(crate) fn record_deliveries(&mut self) {
        while let Some(delivery) = self.log.next_delivery() {
            if planted(Bug::DeliverAgain) {
                continue;
            }
            self.deferred.progress.record(delivery);
            if let Some(master) = &mut self.replication.master {
                master.recent_deliveries.record(delivery);
            }
        }
    }

    /// Makes each delay level continue after the last delivery in the log.
    pub(crate) fn resume_delay_levels(&mut self) {
        self.record_deliveries();
        self.deferred.levels =
            DelayProgress::new(self.config.delay_levels.len(), self.log.queues(), &self.deferred.progress);
    }

    /// Delivers the deferred messages that are due and schedules the next iteration.
    pub(crate) fn deliver_due(&mut self, now: Now) {
        if !self.has_timer_wheel() || self.stopping {
            return;
        }
        let Some(first) = self.deferred.start_iteration(now.mono, self.log.visible()..self.log.end()) else { return };
        let mut budget = DeliveryBudget { work: BUDGET.0, bytes: BUDGET.1 };
        #[cfg(feature = "raft")]
        if self.is_slave() {
            let next = self.follow_timer(now, &mut budget).err().and_then(|blocked| blocked.resume_at(now));
            return self.deferred.finish_iteration(next, first);
        }
        if self.is_entry_full() {
            return self.deferred.finish_iteration(Some(now.mono.plus_ms(FULL_ENTRY_RETRY_MS)), first);
        }
        let mut next = None;
        let mut exhausted_at = None;
        let levels = self.deferred.levels.len();
        let source_count = levels + 4;
        self.deferred.awaits_storage = false;
        for index in (first..source_count).chain(0..first) {
            let result = match index.checked_sub(levels) {
                None => self.run_delay_level(now, index, &mut budget),
                Some(0) => self.run_timer(now, &mut budget),
                Some(1) => self.run_transaction_checks(now, &mut budget),
                Some(2) => self.revive_expired(now, &mut budget),
                Some(_) => self.move_retries(now, &mut budget),
            };
            if result == Err(Blocked::BudgetSpent) {
                exhausted_at.get_or_insert(index);
            }
            self.deferred.awaits_storage |= result == Err(Blocked::Completion);
            let at = result.unwrap_or_else(|blocked| blocked.resume_at(now));
            next = next.into_iter().chain(at).min();
        }
        self.deferred.pace(exhausted_at.is_some(), self.log.visible()..self.log.end());
        self.deferred.finish_iteration(next, exhausted_at.map_or(0, |index| (index + 1) % source_count));
    }

    /// Delivers the due messages of one delay level. Returns the time at which the level's next message is due.
    fn run_delay_level(
        &mut self,
        now: Now,
        index: usize,
        budget: &mut DeliveryBudget,
    ) -> Result<Option<Instant>, Blocked> {
        let delay = self.config.delay_levels.delay(index + 1);
        while let (Some(topic), Some(offset)) =
            (self.deferred.levels.topic(), self.deferred.levels.next_offset(index, self.log.queues()))
        {
            let unit = self.read_cq_unit((topic, index as u32), offset)?;
            if unit.size > 0 {
                if let Some(until) = self.deferred.levels.wait_deadline(now, index, unit.tags, delay) {
                    return Ok(Some(until));
                }
                budget.spend(DELIVERY_COST)?;
                self.deliver_record(now, unit.at, unit.size, budget, |broker, record| {
                    let expected = (index as i32, offset as i64);
                    let is_expected =
                        record.topic == SCHEDULE_TOPIC && (record.queue_id, record.queue_offset) == expected;
                    if !is_expected {
                        broker.skip_undeliverable(record.position);
                    }
                    broker.deferred.levels.uncount(
                        index,
                        offset,
                        properties::get(record.properties, REAL_TOPIC).unwrap_or_default(),
                    );
                    is_expected.then(DeliveryPlan::default)
                })?;
            }
            self.deferred.levels.advance(index, offset);
            // A skipped message leaves no record in the log. Raft can still truncate the deliveries before it, so a Raft
            // node lets the next delivery cover it.
            if let Some(index) = u8::try_from(index).ok().filter(|_| !self.is_raft_node()) {
                self.deferred.progress.advance_level(index, offset + 1);
            }
        }
        Ok(None)
    }

    /// Reads the deferred record at `at` and appends it to its destination topic. `choose` returns the changes to make
    /// to the record, such as a different topic, or `None` if there is nothing to deliver.
    ///
    /// If the record is unreadable or has no valid destination, reports it as lost.
    pub(crate) fn deliver_record(
        &mut self,
        now: Now,
        at: LogPos,
        size: u32,
        budget: &mut DeliveryBudget,
        choose: impl FnOnce(&mut Self, &Record<'_>) -> Option<DeliveryPlan>,
    ) -> Result<(), Blocked> {
        let slice = match self.log.read(at, size as usize) {
            ReadResult::Ready(slice) => slice,
            ReadResult::Missing(missing) => {
                self.load(missing);
                return Err(Blocked::Completion);
            }
            // Retention has carried the message forward or reported its loss.
            ReadResult::Trimmed => return Ok(()),
            ReadResult::Corrupt => {
                self.log.record_corruption([CorruptRange { at, len: size.into() }].into());
                self.skip_undeliverable(at);
                return Ok(());
            }
        };
        let Some((record, _)) = Record::parse(slice.as_ref()).ok().filter(|(record, _)| record.position == at) else {
            self.skip_undeliverable(at);
            return Ok(());
        };
        let Some(plan) = choose(self, &record) else { return Ok(()) };
        if self.must_pause_deliveries() {
            return Err(Blocked::Retry);
        }
        match self.forward_record(now, &record, &plan) {
            Ok(_) => budget.bytes = budget.bytes.saturating_sub(size as usize),
            Err(PutError::Refused(refusal)) if refusal.code == Code::MESSAGE_ILLEGAL => self.skip_undeliverable(at),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Appends a deferred record to its destination, preserving its properties. Returns `None` and skips the record if
    /// it has no valid destination, or its topic was deleted while it waited.
    pub(crate) fn forward_record(
        &mut self,
        now: Now,
        record: &Record<'_>,
        plan: &DeliveryPlan,
    ) -> Result<Option<AppendResult>, PutError> {
        let get = |name| properties::get(record.properties, name);
        if self.is_deleted(record) {
            return Ok(None);
        }
        let committed = record.topic == HALF_TOPIC && plan.topic.is_none();
        let (topic, queue_id) = if let Some(topic) = &plan.topic {
            (&**topic, plan.queue_id)
        } else {
            let queue_id = get(REAL_QID).and_then(|id| id.parse::<u32>().ok()).filter(|id| *id < MAX_QUEUES);
            let topic = get(REAL_TOPIC).filter(|topic| is_valid_topic(topic) && !BROKER_ONLY.contains(topic));
            let (Some(topic), Some(queue_id)) = (topic, queue_id) else {
                self.skip_undeliverable(record.position);
                return Ok(None);
            };
            // The topic may have lost queues since the send, by an update or by a crash before it was saved.
            let readable = self.tables.topics.get(topic).map_or(0, |topic| topic.config.read_queues.max(0) as u32);
            if self.is_lite_frozen(topic) && get(properties::LITE_TOPIC).is_some() {
                // The drain takes the message to the home of its lite topic.
                (DRAIN_TOPIC, 0)
            } else {
                (topic, queue_id.checked_rem(readable).unwrap_or(queue_id))
            }
        };
        let destination = Destination { topic: self.internal_target(topic, queue_id as i32 + 1), queue_id };
        let replaced: Vec<&str> =
            plan.added.iter().map(|(name, _)| *name).chain([properties::CRC32, properties::LANE_ENTRY]).collect();
        let text = properties::without(record.properties, &replaced);
        let added = properties::encode(plan.added.iter().map(|(name, value)| (*name, &**value)));
        let new_record = NewRecord {
            topic,
            queue_id: queue_id as i32,
            sys_flag: record.sys_flag | if committed { sys_flag::TRANSACTION_COMMIT } else { 0 },
            stored_at: now.wall,
            reconsume_times: record.reconsume_times.saturating_add(plan.added_retries),
            prepared_offset: if committed {
                record.position.0 as i64
            } else {
                Delivery::header_for(record, plan.is_carried)
            },
            extra: &added,
            ..NewRecord::from_record(record, &text)
        };
        let props = SystemProperties::parse(record.properties);
        let kind = match record.topic {
            HALF_TOPIC => MessageKind::Transaction,
            SCHEDULE_TOPIC | TIMER_TOPIC => MessageKind::Delay,
            _ => MessageKind::Normal,
        };
        let mut result = self.append_copy(&new_record, &props, &destination, kind);
        if !plan.is_carried
            && matches!(&result, Err(PutError::Refused(refusal)) if refusal.code == Code::MESSAGE_ILLEGAL)
        {
            // The properties that the broker adds on delivery made the record exceed the property size limit, so append
            // it without them.
            result = self.append_copy(&NewRecord { extra: "", ..new_record }, &props, &destination, kind);
        }
        self.deferred.resolve_topics(self.log.queues());
        let stored = result?;
        self.limits.on_copied(record.position, stored.end, self.durable_offset());
        if let Some(delivery) = Delivery::from_header(new_record.prepared_offset, now.wall, record.properties) {
            self.log.track_delivery(delivery);
        }
        if record.topic == TIMER_TOPIC && plan.topic.is_none() {
            self.count_topic_event(topic, TopicEvent::TimerOut);
        } else if let Some(group) = topic.strip_prefix(DLQ) {
            let origin = plan.added.iter().find(|(name, _)| *name == properties::RETRY_TOPIC);
            self.count_dead_letter(group, origin.map_or(record.topic, |(_, topic)| topic));
        }
        Ok(Some(stored))
    }
}
