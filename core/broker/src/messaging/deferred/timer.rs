//! Enqueues timer messages into the timer wheel and delivers them when they are due. `deferred::timer` holds the state.

use crate::messaging::deferred::deliver::{DELIVERY_COST, DeliveryBudget};
use crate::state::deferred::Blocked;
use crate::state::deferred::timer::{NotTimerMessage, PendingCount, TimerKey};
use crate::state::statistics::BrokerCounter;
use crate::{Broker, HandlerResult};
use skylark_core::ids::{Call, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::record::{Record, java_hash};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::broker_stats::encode_timer_metrics;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::types::DataVersion;
use skylark_store::consume_queue::TopicKey;
use skylark_store::timer::{CANCEL, ROLL, TimerLoad, TimerLogUnit, slot_for};
use skylark_store::{CacheMiss, ReadResult, Store, StoreError};

impl<S: Store> Broker<S> {
    /// Adds new messages from the timer topic to the timer wheel, and delivers the messages that are due. Returns the
    /// time at which to call this method again.
    pub(crate) fn run_timer(&mut self, now: Now, budget: &mut DeliveryBudget) -> Result<Option<Instant>, Blocked> {
        let Some(topic) = self.deferred.timer.topic else { return Ok(None) };
        self.load_timer_files()?;
        // A message and its recall request are rolled separately. While the copy of either is not yet visible, handle
        // nothing but further rolls.
        let is_rolling = |broker: &Self| broker.log.queues().bounds(topic, 0).max < broker.deferred.timer.rolled_end;
        let enqueued = if is_rolling(self) { Ok(()) } else { self.enqueue_timer_messages(now, topic, budget) };
        let chains = match self.deferred.timer.read_chains(now.wall.0) {
            Ok(next) => next,
            Err(missing) => {
                self.load(missing);
                self.deferred.awaits_storage = true;
                None
            }
        };
        // Deliver nothing while part of the timer topic is unread, because that part may contain a recall request.
        enqueued?;
        if !is_rolling(self) {
            self.deferred.timer.forget_finished_recalls(now.wall.0);
        }
        while let Some((key, unit)) = self.deferred.timer.first_due(now.wall.0) {
            let is_roll = unit.magic & ROLL != 0;
            if !is_roll && is_rolling(self) {
                return Err(Blocked::Completion);
            }
            budget.spend(DELIVERY_COST)?;
            self.fire_timer(now, key, &unit, budget)?;
            if is_roll {
                self.deferred.timer.rolled_end = self.log.queues().next_offset(topic, 0);
            }
        }
        let near = self.deferred.timer.next_due(now);
        let next = chains.into_iter().chain(near).min();
        Ok(next.map(|at| now.mono.plus_ms((at - now.wall.0).max(0) as u64)))
    }

    /// Continues the recovery of the timer wheel. Returns `Ok` once it is complete.
    pub(crate) fn load_timer_files(&mut self) -> Result<(), Blocked> {
        self.deferred.timer.poll_ready().map_err(|part| {
            if let Some(part) = part {
                self.load(CacheMiss::Timer(part));
            }
            Blocked::Completion
        })
    }

    /// Creates timer log entries for the new messages in the timer topic. A message that is already due is delivered at
    /// once and gets no entry.
    fn enqueue_timer_messages(
        &mut self,
        now: Now,
        topic: TopicKey,
        budget: &mut DeliveryBudget,
    ) -> Result<(), Blocked> {
        while let Some((offset, should_enqueue)) = self.deferred.timer.next_message(self.log.queues().bounds(topic, 0))
        {
            let end = self.log.queues().bounds(topic, 0).max;
            self.look_ahead_for_recalls(topic, end, budget)?;
            let unit = self.read_cq_unit((topic, 0), offset)?;
            if !should_enqueue {
                self.deferred.timer.set_newest(unit.at, unit.size);
                continue;
            }
            if unit.size > 0 && self.deferred.timer.is_new(unit.at) {
                budget.spend(1)?;
                let mut due = false;
                let mut must_wait = false;
                self.deliver_record(now, unit.at, unit.size, budget, |broker, record| {
                    must_wait = broker.deferred.timer.needs_lookahead(now.wall.0, record, end);
                    if must_wait {
                        return None;
                    }
                    let delivery = broker.deferred.timer.enqueue(now, record, &broker.deferred.progress);
                    due = matches!(delivery, Ok(Some(_)));
                    delivery.unwrap_or_else(|NotTimerMessage| {
                        broker.skip_undeliverable(record.position);
                        None
                    })
                })?;
                if must_wait {
                    continue;
                }
                self.statistics.increment(BrokerCounter::TimerIn);
                if due {
                    self.statistics.increment(BrokerCounter::TimerOut);
                }
            }
            self.deferred.timer.advance(now, unit.at, unit.size);
        }
        Ok(())
    }

    /// Continues the search for recall requests in the unread part of the timer topic, which ends at offset `end`. Does
    /// nothing unless an overdue message is waiting for that search.
    fn look_ahead_for_recalls(
        &mut self,
        topic: TopicKey,
        end: QueueOffset,
        budget: &mut DeliveryBudget,
    ) -> Result<(), Blocked> {
        while let Some(offset) = self.deferred.timer.next_lookahead(end) {
            budget.spend(1)?;
            let unit = self.read_cq_unit((topic, 0), offset)?;
            match (unit.size > 0).then(|| self.log.read(unit.at, unit.size as usize)) {
                Some(ReadResult::Ready(slice)) => {
                    if let Ok((record, _)) = Record::parse(slice.as_ref()) {
                        self.deferred.timer.collect_recall(&record);
                    }
                }
                Some(ReadResult::Missing(missing)) => {
                    self.load(missing);
                    return Err(Blocked::Completion);
                }
                // An unreadable record is reported when it is enqueued.
                _ => {}
            }
            self.deferred.timer.advance_lookahead();
        }
        Ok(())
    }

    /// Handles a timer log entry that is due by delivering its message. If the message itself specifies a later
    /// delivery time, reschedules the entry instead.
    fn fire_timer(
        &mut self,
        now: Now,
        key: TimerKey,
        unit: &TimerLogUnit,
        budget: &mut DeliveryBudget,
    ) -> Result<(), Blocked> {
        let mut rescheduled = false;
        self.deliver_record(now, unit.at, unit.size, budget, |broker, record| {
            let deferred = &broker.deferred;
            let offset = record.queue_offset as QueueOffset;
            // A drain passes over a recall request, whose message may still be here.
            let is_recall = unit.magic & (ROLL | CANCEL) == CANCEL && broker.recall_epoch().is_some();
            if !is_recall
                && (offset < deferred.timer.carried_end || deferred.progress.is_timer_finished(offset, slot_for(unit)))
            {
                return None;
            }
            let timer = &mut broker.deferred.timer;
            rescheduled = timer.reschedule(now, key, unit, record);
            let fired = if rescheduled { Ok(None) } else { timer.plan_delivery(now, unit, record, unit.base_time_ms) };
            fired.unwrap_or_else(|NotTimerMessage| {
                broker.skip_undeliverable(record.position);
                None
            })
        })?;
        if !rescheduled {
            self.deferred.timer.complete(now, key);
            self.statistics.increment(BrokerCounter::TimerOut);
        }
        Ok(())
    }

    /// Handles a completed read of the timer files.
    pub(crate) fn on_timer_loaded(&mut self, now: Now, part: TimerLoad, result: Result<Vec<u8>, StoreError>) {
        if self.deferred.timer.handle_loaded(part, result) {
            self.deferred.request_rescan();
        } else {
            self.deferred.retry_later(now);
        }
    }

    /// Handles a completed write of the timer files or the timer checkpoint.
    pub(crate) fn on_timer_saved(&mut self, now: Now, succeeded: bool) {
        self.deferred.timer.on_written(now, succeeded);
        // The marks of a Raft group travel in its log.
        if !self.is_slave() && !self.is_raft_node() {
            self.deferred.progress.add_mark(self.deferred.timer.saved_mark());
        }
        if !succeeded {
            self.log.check_store_failure();
        }
        // Run the delivery scan again, because a rebuild of the timer log cannot start during a write and may be
        // waiting for this one.
        self.deferred.request_rescan();
    }

    /// Returns the last saved timer checkpoint in Java's format (request code 60).
    pub(crate) fn timer_checkpoint(&self) -> HandlerResult<S::LogSlice> {
        Ok(Some(Reply::Body(self.deferred.timer.saved_checkpoint().encode_java().to_vec())))
    }

    /// Returns the number of pending timer messages per topic (request code 61).
    pub(crate) fn timer_metrics(&mut self, call: Call) -> HandlerResult<S::LogSlice> {
        let Some(count) = self.deferred.timer.start_count() else {
            let reason = "the broker is still recovering its timer state; retry later";
            return Err(Refusal::new(Code::SYSTEM_BUSY, reason));
        };
        self.run_timer_metrics(call, count, &[])
    }

    fn run_timer_metrics(&mut self, call: Call, mut count: PendingCount, bytes: &[u8]) -> HandlerResult<S::LogSlice> {
        if let Some(part) = self.deferred.timer.count(&mut count, bytes) {
            self.park_load(CacheMiss::Timer(part), call, move |broker, _, bytes| {
                broker.run_timer_metrics(call, count, bytes)
            });
            return Ok(None);
        }
        let now = self.now.wall.0;
        let version = DataVersion { state_version: 0, timestamp: now, counter: self.deferred.timer.version() };
        let names = self.tables.topics.iter().map(|topic| &topic.name);
        let pending = names.filter_map(|name| count.by_topic.remove(&java_hash(name)).map(|count| (&**name, count)));
        Ok(Some(Reply::Body(encode_timer_metrics(&version, pending.filter(|(_, count)| *count > 0)))))
    }
}
