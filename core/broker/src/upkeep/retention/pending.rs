//! Keeps the deferred messages in the segments that retention is about to delete.
//!
//! A master *carries* such a message forward: it appends a copy to a holding topic, and counts the original as finished.
//! A delay-level message becomes a timer message, because the queue of a level must stay ordered by due time. A message
//! that cannot be carried keeps its segment.
//!
//! Invariant: the messages of a queue are carried in order, so each copy states that all earlier ones are finished.

use skylark_core::ids::QueueOffset;
use skylark_core::prelude::*;
use skylark_core::record::delay::TimerDeadline;
use skylark_core::record::properties::{self, REAL_TOPIC, TIMER_DEL_UNIQKEY, TIMER_OUT_MS, TIMER_ROLL_TIMES};
use skylark_core::record::{Record, SCHEDULE_TOPIC, TIMER_TOPIC};
use skylark_core::time::Now;
use skylark_store::consume_queue::TopicKey;
use skylark_store::{ReadResult, Store};

use super::Run;
use super::scan::{Budget, Pause};
use crate::Broker;
use crate::limits::state::Claim;
use crate::state::deferred::DeliveryPlan;
#[cfg(feature = "raft")]
use crate::state::deferred::progress::TimerMark;
use crate::state::deferred::transaction::{self, HALF_TOPIC};
use crate::state::put::PutError;
#[cfg(feature = "raft")]
use crate::state::replication::raft::change::Change;
#[cfg(feature = "raft")]
use crate::state::replication::raft::pending::Row;

/// Time for which a run waits for one message to be delivered or carried, and the interval of its attempts, in ms.
const WAIT_MS: (u64, u64) = (3000, 10);
/// Carrying pauses while this many bytes of the log are not visible yet.
const MAX_INVISIBLE_BYTES: u64 = 1 << 20;
/// A message counts as one more queue entry of a step for each multiple of this size.
const BYTES_PER_ENTRY: usize = 1024;
/// Messages are carried again only if they are at most this many times as large as the other appends in between.
/// Otherwise a log that is full of them would be rewritten without end.
const MAX_CARRIED_RATIO: u64 = 4;
/// Time after which a slave considers an overdue timer message delivered, in ms. Apache's master does not report that.
const SLAVE_GRACE_MS: i64 = 3_600_000;
/// The age up to which a half message may keep an expired segment, in ms.
const RECENT_HALF_MS: i64 = 3_600_000;

/// The result of an attempt to release a deferred message's record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Released,
    /// Another attempt may succeed shortly.
    Busy,
    /// The message is due and cannot be carried, so only its delivery releases it.
    Due,
    Kept,
}

impl<S: Store> Broker<S> {
    /// Reads one queue of deferred messages from offset `next`, until it leaves the segments that may be deleted.
    pub(super) fn scan_deferred(
        &mut self,
        now: Now,
        run: &mut Run,
        queue: (TopicKey, u32),
        next: &mut QueueOffset,
        budget: &mut Budget,
    ) -> Result<(), Pause> {
        while run.limit > run.old_start {
            let offset = self.first_undelivered(queue, *next);
            let Some(unit) = self.log.queues().unit(queue.0, queue.1, offset)? else { break };
            budget.spend(1 + unit.size as usize / BYTES_PER_ENTRY)?;
            let slice = match unit.size {
                0 => self.log.repair_blocking_gap().map_or(Ok(None), Err)?,
                _ if unit.at >= run.limit => break,
                size => match self.log.read(unit.at, size as usize) {
                    ReadResult::Ready(slice) => Some(slice),
                    ReadResult::Missing(missing) => return Err(missing.into()),
                    ReadResult::Corrupt | ReadResult::Trimmed => None,
                },
            };
            if let Some(Ok((record, _))) = slice.as_ref().map(|slice| Record::parse(slice.as_ref())) {
                let outcome = self.release_deferred(now, run, &record, unit.tags);
                run.awaits_delivery = outcome == Outcome::Due;
                if matches!(outcome, Outcome::Busy | Outcome::Due)
                    && now.mono.ms_since(*run.waiting_since.get_or_insert(now.mono)) < WAIT_MS.0
                {
                    return Err(Pause::For(WAIT_MS.1));
                }
                run.waiting_since = None;
                run.awaits_delivery = false;
                if outcome != Outcome::Released {
                    self.claim_deferred(now, run, &record, unit.tags);
                } else if record.topic == TIMER_TOPIC && run.lost_deferred.is_empty() {
                    self.retention.timer_end = offset + 1;
                }
            }
            *next = offset + 1;
        }
        Ok(())
    }

    /// Returns the first offset at or after `from` in a queue of deferred messages that is not known to be finished.
    pub(super) fn first_undelivered(&mut self, (topic, id): (TopicKey, u32), from: QueueOffset) -> QueueOffset {
        let queues = self.log.queues();
        let is_slave = self.is_slave();
        let from = from.max(queues.bounds(topic, id).min);
        let deferred = &mut self.deferred;
        from.max(match queues.topic_name(topic) {
            SCHEDULE_TOPIC if is_slave => u8::try_from(id).map_or(0, |index| deferred.progress.next_in_level(index)),
            SCHEDULE_TOPIC => deferred.levels.next_offset(id as usize, queues).unwrap_or(QueueOffset::MAX),
            // Only a master tracks the open transactions. A replica knows the offset of the oldest one.
            HALF_TOPIC if is_slave => self.tables.offsets.get(transaction::GROUP, HALF_TOPIC, 0).unwrap_or(0) as u64,
            HALF_TOPIC => deferred.transactions.first_open_from(from),
            _ => deferred.timer.finished_end().max(self.retention.timer_end),
        })
    }

    /// Carries a deferred message forward, unless it is finished. `due` is the due time of a delay-level message.
    fn release_deferred(&mut self, now: Now, run: &mut Run, record: &Record<'_>, due: i64) -> Outcome {
        if !self.is_slave() && self.is_deleted(record) {
            return Outcome::Released;
        }
        let timer = &self.deferred.timer;
        let offset = record.queue_offset as QueueOffset;
        let wall = now.wall.0;
        let timer_end = timer.topic.map_or(0, |topic| self.log.queues().next_offset(topic, 0));
        let mut is_due = false;
        let is_ready = match record.topic {
            TIMER_TOPIC => match timer.pending_until(wall, record, &self.deferred.progress) {
                None => return Outcome::Released,
                Some(at) if self.replication.master.is_some() && at < wall - SLAVE_GRACE_MS => {
                    return Outcome::Released;
                }
                Some(_) if !self.is_slave() && self.log.is_delivering_timer(offset) => return Outcome::Released,
                Some(at) if at > wall => timer.has_enqueued(offset),
                // Deliveries of the messages that are due before this one could use up the space that frees its segment.
                Some(_) if self.is_short_of_space() && !timer.may_be_recalled(record) => {
                    is_due = true;
                    timer.has_enqueued(timer_end.saturating_sub(1))
                        || timer.has_enqueued(offset) && self.retention.due_copies_end == timer_end
                }
                Some(_) if self.is_slave() || !run.lost_deferred.is_empty() => return Outcome::Kept,
                Some(_) => return Outcome::Due,
            },
            // A copy makes the producer's commit wait for a check, so a recent half message moves only if space is short.
            HALF_TOPIC
                if record.position >= run.plan.for_disk.max(run.plan.for_cap)
                    && now.wall - record.stored_at < RECENT_HALF_MS =>
            {
                return Outcome::Kept;
            }
            HALF_TOPIC => self.deferred.transactions.next_op_to_replay().is_none(),
            _ => true,
        };
        if self.is_slave() || !run.lost_deferred.is_empty() {
            return Outcome::Kept;
        }
        if !is_ready || self.log.end() > self.log.visible().plus(MAX_INVISIBLE_BYTES) {
            return Outcome::Busy;
        }
        // A store over its quota also deletes its newest segment, so the copy must go to the next one.
        if run.limit > self.log.end() {
            if !self.log.is_newest_segment_small() {
                self.log.end_newest_segment();
                return Outcome::Busy;
            }
            run.limit = self.segment_start(self.log.end());
            if record.position >= run.limit {
                return Outcome::Kept;
            }
        }
        let end = self.log.end();
        let (pass_start, carried) = self.retention.carried;
        if record.position >= pass_start {
            if carried > (end.0 - pass_start.0).saturating_sub(carried) * MAX_CARRIED_RATIO {
                return Outcome::Kept;
            }
            self.retention.carried = (end, 0);
        }
        match self.carry(now, record, due, TIMER_TOPIC) {
            Ok(()) => {
                self.retention.due_copies_end = if is_due { timer_end + 1 } else { 0 };
                // The copies use up what this run frees, and their delivery waits for the next one.
                if is_due {
                    self.log.rerun_retention();
                }
                // A filler at the end of a segment counts too.
                self.retention.carried.1 += self.log.end().0 - end.0;
                Outcome::Released
            }
            Err(PutError::WouldBlock) if self.is_entry_full() || !self.log.is_storage_full() => Outcome::Busy,
            Err(_) => Outcome::Kept,
        }
    }

    /// Carries a message forward. A delay-level or timer message goes to the topic `to`.
    pub(super) fn carry(&mut self, now: Now, record: &Record<'_>, due: i64, to: &'static str) -> Result<(), PutError> {
        self.check_accepts_writes()?;
        if record.topic == HALF_TOPIC {
            return self.carry_half(now, record);
        }
        let offset = record.queue_offset as QueueOffset;
        let plan = |name, value: String| DeliveryPlan {
            topic: Some(to.into()),
            added: Vec::from([(name, value.into())]),
            is_carried: true,
            ..DeliveryPlan::default()
        };
        if record.topic == SCHEDULE_TOPIC {
            // Even if the clock was set back, the message waits no longer than its level's delay.
            let due = due.min(now.wall.0 + self.config.delay_levels.delay(record.queue_id as usize + 1));
            // In the timer topic, this property would make the message a recall request.
            let text = properties::without(record.properties, &[TIMER_DEL_UNIQKEY]);
            let plan = plan(TIMER_OUT_MS, TimerDeadline::relative(due.max(now.wall.0)).out_ms.to_string());
            self.forward_record(now, &Record { properties: &text, ..*record }, &plan)?;
            self.deferred.levels.advance(record.queue_id as usize, offset);
            return Ok(());
        }
        let times = properties::get(record.properties, TIMER_ROLL_TIMES).unwrap_or("0");
        self.forward_record(now, record, &plan(TIMER_ROLL_TIMES, times.into()))?;
        let timer = &mut self.deferred.timer;
        timer.carried_end = offset + 1;
        timer.rolled_end = timer.topic.map_or(0, |topic| self.log.queues().next_offset(topic, 0));
        // A node of protocol version 3 does not derive this mark from the copy.
        #[cfg(feature = "raft")]
        if let Some(leader) = self.replication.leader_state() {
            leader.put(Row::TimerMark(usize::MAX), Change::TimerMark(TimerMark::carried(offset)));
        }
        Ok(())
    }

    /// Keeps the segment of a deferred message, or counts the message if every claim on that segment yields.
    fn claim_deferred(&self, now: Now, run: &mut Run, record: &Record<'_>, due: i64) {
        let topic = properties::get(record.properties, REAL_TOPIC).unwrap_or_default();
        let held = self.held_topic(topic, record.properties);
        let is_hold = held.is_some();
        let topic = held.unwrap_or_else(|| topic.into());
        let segment = self.segment_start(record.position);
        if record.position < run.droppable {
            let due = match record.topic {
                SCHEDULE_TOPIC => Some(due),
                _ => properties::get(record.properties, TIMER_OUT_MS).and_then(|at| at.parse().ok()),
            };
            let (count, latest) = run.lost_deferred.entry((segment, topic, is_hold)).or_default();
            *count += 1;
            *latest = due.unwrap_or(now.wall.0 + SLAVE_GRACE_MS).max(*latest);
        } else {
            run.block(segment, Claim { group: String::new(), topic, is_hold, is_history: false }, None);
        }
    }
}
