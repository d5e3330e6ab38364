//! Handles `INSPECT_MESSAGE`: the state of one record. The caller follows the record's retries and dead letters.

use crate::state::clients::filter::{SqlFilter, split_tags};
use crate::state::deferred::transaction::HALF_TOPIC;
use crate::state::failure::Failure;
use crate::state::tables::offsets::in_flight::GroupQueue;
use crate::state::tables::offsets::subscriptions::MAX_QUEUES;
use crate::{Broker, HandlerResult};
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::record::delay::{SCHEDULE_TOPIC, TIMER_TOPIC, TimerDeadline, slot_of};
use skylark_core::record::{Record, properties};
use skylark_core::time::Instant;
use skylark_core::wire::body::activity::{Inspection, MessageState};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::Store;

/// A record needs its queue entry, its size and its bytes, and the store can evict each once.
const MAX_LOADS: u8 = 6;

impl<S: Store> Broker<S> {
    /// Loads the record at an offset, and then inspects or skips it.
    pub(crate) fn with_record(
        &mut self,
        call: Call,
        (queue, offset): (GroupQueue, i64),
        skips: bool,
        loads: u8,
    ) -> HandlerResult<S::LogSlice> {
        let (_, topic, id) = &queue;
        let key = self.existing_topic(topic)?.key;
        let missing = || {
            let reason = format!("queue {id} of topic [{topic}] has no readable message at offset {offset}");
            Refusal::new(Code::NO_MESSAGE, reason)
        };
        if !self.log.queues().range(key, *id).contains(&(offset as u64)) {
            return Err(missing());
        }
        let read = self.log.queues().unit(key, *id, offset as u64).and_then(|unit| {
            let Some(unit) = unit.filter(|unit| unit.size > 0) else { return Ok(None) };
            Ok(self.log.record_at(unit.at)?.map(|slice| (slice, unit.tags)))
        });
        let (slice, tags) = match read {
            Err(miss) if loads < MAX_LOADS => {
                self.park_load(miss, call, move |broker, _, _| {
                    broker.with_record(call, (queue, offset), skips, loads + 1)
                });
                return Ok(None);
            }
            read => read.ok().flatten().ok_or_else(missing)?,
        };
        let (record, _) = Record::parse(slice.as_ref()).map_err(|_| missing())?;
        if skips {
            return self.skip_message(call, &queue, &record);
        }
        if !queue.0.is_empty() && !self.is_readable(&record) {
            return Err(missing());
        }
        let mut found =
            if queue.0.is_empty() { self.inspect_deferred(&record, tags) } else { self.inspect(&queue, &record) };
        found.error.take_if(|error| error.is_empty() || self.subject_of(call.conn).is_some());
        Ok(Some(Reply::Body(found.encode())))
    }

    /// `tags` is the tag code of the record's queue entry, which for a delay level is the due time.
    fn inspect_deferred(&self, record: &Record<'_>, tags: i64) -> Inspection {
        let offset = record.queue_offset as u64;
        let progress = &self.deferred.progress;
        let (is_waiting, due_at) = match (record.topic, TimerDeadline::from_properties(record.properties)) {
            (SCHEDULE_TOPIC, _) => (offset >= progress.next_in_level(record.queue_id as u8), Some(tags)),
            (TIMER_TOPIC, Some(due)) => (!progress.is_timer_finished(offset, slot_of(due.out_ms)), Some(due.at)),
            (HALF_TOPIC, _) => (self.deferred.transactions.first_open_from(offset) == offset, None),
            _ => return Inspection::default(),
        };
        let is_waiting = is_waiting && !self.is_deleted(record);
        Inspection { due_at, ..if is_waiting { MessageState::Waiting } else { MessageState::Passed }.into() }
    }

    fn inspect(&self, queue: &GroupQueue, record: &Record<'_>) -> Inspection {
        let (group, topic, id) = queue;
        let offset = record.queue_offset;
        let offsets = &self.tables.offsets;
        if self.lite_progress(group, topic).is_some() {
            return self.inspect_lite(group, record);
        }
        if let Some(message) = offsets.in_flight_message(queue, offset) {
            if message.is_unclaimed() {
                return MessageState::Waiting.into();
            }
            return self.inspect_popped(
                message.failure.as_deref(),
                (message.is_known(), message.is_suspended),
                message.expires_at,
            );
        }
        if self.is_broadcasting(group) {
            return Inspection::default();
        }
        let start = offsets.subscriptions.get(group, topic).and_then(|it| it.starts.get(*id as usize).copied());
        let committed = offsets.get(group, topic, *id).or(start).unwrap_or(0).max(0);
        let is_online = self.consumer_count(group) > 0;
        // The messages that a pop consumer has fetched and that are not in flight are acknowledged.
        let passed = offsets.in_flight_stats(group, topic, *id).map_or(committed, |(_, next)| next);
        let is_reading = is_online && !offsets.has_pending_reset(group, topic, *id);
        let fetched = if is_reading { offsets.fetched(group, topic, *id) } else { passed };
        let head = self.observations.heads.get(queue).filter(|head| is_online && head.offset >= committed);
        let is_before_start = offset < passed && offsets.subscriptions.is_before_start(queue, offset);
        if self.is_excluded(queue, record, is_before_start || offset >= fetched) {
            MessageState::Filtered.into()
        } else if is_before_start {
            MessageState::BeforeStart.into()
        } else if let Some((at, error)) = head.filter(|head| head.offset == offset).and_then(|head| head.retry.clone())
        {
            Inspection { due_at: Some(at.0), error: Some(error), ..MessageState::Failed.into() }
        } else {
            let repeats =
                Some((fetched - offset - 1).max(0) as u64).filter(|count| *count > 0 && self.skip_repeats(queue));
            Inspection {
                repeats,
                ..Inspection::from_offsets(offset, passed, head.map_or(fetched, |head| head.offset + 1))
            }
        }
    }

    /// Returns whether the filter that has applied to a record, or will apply to an unread one, is known to exclude it.
    fn is_excluded(&self, (group, topic, id): &GroupQueue, record: &Record<'_>, is_unread: bool) -> bool {
        let Some(saved) = self.tables.offsets.subscriptions.get(group, topic) else { return false };
        let applies =
            is_unread || *id < MAX_QUEUES && Some(&record.queue_offset) >= saved.filter_from.get(*id as usize);
        match saved.filter.as_deref().map(str::trim).filter(|_| applies) {
            None | Some("" | "*") => false,
            Some(text) if saved.is_sql => SqlFilter::new(text).is_ok_and(|filter| !filter.matches(record.properties)),
            Some(text) => split_tags(text).all(|tag| Some(tag) != properties::get(record.properties, properties::TAGS)),
        }
    }

    fn inspect_popped(
        &self,
        failure: Option<&Failure>,
        (is_known, is_suspended): (bool, bool),
        until: Instant,
    ) -> Inspection {
        let error = failure.filter(|it| it.cause.is_reported() && !is_suspended).map(|it| it.error.clone());
        let state = match error {
            _ if is_suspended => MessageState::Waiting,
            None if until > self.now.mono && !is_known => MessageState::Unknown,
            None if until > self.now.mono => return MessageState::InFlight.into(),
            _ => MessageState::Failed,
        };
        Inspection { due_at: Some((self.now.wall + until.ms_since(self.now.mono) as i64).0), error, ..state.into() }
    }

    fn inspect_lite(&self, group: &str, record: &Record<'_>) -> Inspection {
        let Some(name) = properties::get(record.properties, properties::LITE_TOPIC) else {
            return MessageState::Filtered.into();
        };
        let queue = LiteTopic { parent: record.topic, name }.queue();
        let Some(offset) = properties::light_offset(record.properties, &queue) else { return Inspection::default() };
        if let Some(lease) = self.lite.leases.get(&(group.into(), queue.as_str().into()))
            && let Some(message) = lease.messages.iter().find(|message| message.offset == offset)
            && (lease.committed() == offset || message.until > self.now.mono && !message.is_suspended)
        {
            let failure = lease.failure.as_deref().filter(|_| lease.committed() == offset);
            return self.inspect_popped(failure, (true, message.is_suspended), message.until);
        }
        let committed = self.tables.offsets.light.get(group, &queue).map_or(0, |position| position.offset);
        Inspection::from_offsets(offset as i64, committed as i64, 0)
    }
}
