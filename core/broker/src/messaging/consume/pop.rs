//! Pop consumption: a consumer receives messages from any queue of a topic, and must acknowledge each message before
//! its invisible time expires.
//!
//! The broker represents each request as a [`HeldPop`], and scans the queues of the topic and its retry topic
//! round-robin. If the queues are empty, it suspends the request in `parked::pops`. `tables::offsets::in_flight` tracks
//! popped messages, and `consume::revive` redelivers those that are not acknowledged in time. A receipt handle is valid
//! only if it carries the message's current pop time.
//!
//! Invariants:
//! - A message is recorded as in flight before the response is sent, so it is never lost (DEL-1) and never held by two
//!   consumers at once.
//! - In-flight messages are limited per queue and in total. At the limit, requests wait until a message is acknowledged
//!   or expires (SEC-10).

use alloc::sync::Arc;
use core::ops::Range;

use super::batch::{PopResponse, pop_reply};
use super::scan::{PullBatch, ScanLimits};
use super::sharing::FilteredScan;
use super::{fences, lease};
use crate::commit::IfUnsaved;
use crate::state::clients::filter::Filter;
use crate::state::clients::quotas::QuotaKey;
use crate::state::failure::Terms;
use crate::state::parked::loads::LoadWaiter;
use crate::state::parked::pops::{HeldPop, PopKind, PopStart, Protocol};
use crate::state::refusals::not_master;
use crate::state::tables::offsets::in_flight::GroupQueue;
use crate::state::tables::topics::RETRY;
use crate::{Broker, HandlerResult};
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::config::MAX_IN_FLIGHT_PER_QUEUE;
use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::record::{self, Record};
use skylark_core::sorted::sort_by;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Delivered, DeliveredMessage, Refusal};
use skylark_store::consume_queue::{OffsetRange, TopicKey};
use skylark_store::{CacheMiss, Store};

/// A notification reports a queue with this many unread messages without filtering them. It moves no offset, so it would
/// otherwise scan the same messages each time. Java: `maxMessageFilterNumForNotification`.
const MAX_FILTERED_BACKLOG: i64 = 64;
/// Maximum number of scans in which a pop's filter rejects every message, before other requests get their turn.
const MAX_SCANS: usize = 8;

/// The messages that a pop has collected so far.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct PopBatch<L> {
    delivered: Delivered<L>,
    bytes: usize,
    /// Number of messages left in the scanned queues.
    remaining: i64,
    /// Number of stored messages that a new group has skipped.
    skipped: i64,
    /// Whether the pop has set the group's first offset in a queue.
    has_started: bool,
    /// Whether some queue has unscanned messages left after its scan found nothing that passes the filter.
    has_more: bool,
    /// Whether the remaining queues must wait, for a queue of higher priority or for another response.
    is_closed: bool,
    /// Whether members that pull may own some of the queues.
    has_owners: bool,
    /// Whether some queue waits at a fence.
    is_fenced: bool,
    missing: Option<CacheMiss>,
}

impl<S: Store> Broker<S> {
    /// Responds to a pop, peek or notification request, or suspends it until a message arrives or data is loaded from
    /// storage.
    pub(crate) fn run_pop(&mut self, now: Now, mut pop: HeldPop) -> HandlerResult<S::LogSlice> {
        // The broker may have lost the leadership while the request waited for storage.
        if self.is_raft_follower() && pop.kind != PopKind::Peek {
            return Err(not_master());
        }
        pop.retry = self.open_retry_topic(now, &pop)?;
        if let Some(retry) = pop.retry {
            self.restore_retry_queues(now, &pop.group, retry);
        }
        let mut batch = self.scan_queues(now, &pop)?;
        for _ in 1..MAX_SCANS {
            if !batch.has_more
                || batch.missing.is_some()
                || !batch.delivered.slices.is_empty()
                || pop.kind == PopKind::Peek
            {
                break;
            }
            batch = self.scan_queues(now, &pop)?;
        }
        self.finish_pop(now, pop, batch)
    }

    /// Returns the retry topic that a pop also reads. For an ordered consumer, it brings resent dead letters and the retries
    /// of unordered ones, and delivery works without it.
    fn open_retry_topic(&mut self, now: Now, pop: &HeldPop) -> Result<Option<TopicKey>, Refusal> {
        let topic = String::from(self.log.queues().topic_name(pop.topic));
        let is_apache = matches!(pop.protocol, Protocol::Remoting) && !pop.is_skylark;
        let is_unused = topic.starts_with(RETRY) || pop.order.is_some() && is_apache;
        // A parked pop must not restore the retry topic of a deleted topic or group.
        if is_unused || self.tables.topics.get(&topic).is_none() || self.tables.groups.get(&pop.group).is_none() {
            return Ok(None);
        }
        let is_pop = matches!(pop.kind, PopKind::Pop(_));
        let name = if is_pop {
            self.claim_retry_topic(now, &pop.group, &topic)
        } else {
            Ok(self.pop_retry_topic(&pop.group, &topic))
        };
        let name = if pop.order.is_some() { name.unwrap_or_default() } else { name? };
        let retry = self.tables.topics.get(&name).map(|topic| topic.key);
        if let Some(retry) = retry.filter(|_| is_pop) {
            self.on_retry_reader(pop.call.conn, &pop.group, retry);
            let levels = self.tables.topics.get(&topic).filter(|it| it.policy.is_priority() && pop.is_worker());
            if let Some(levels) = levels.map(|topic| topic.config.write_queues) {
                self.add_retry_levels(now, &name, levels);
            }
        }
        Ok(retry)
    }

    fn scan_queues(&mut self, now: Now, pop: &HeldPop) -> Result<PopBatch<S::LogSlice>, Refusal> {
        let mut batch = PopBatch {
            delivered: Delivered::empty(now.wall),
            bytes: 0,
            remaining: 0,
            skipped: 0,
            has_started: false,
            has_more: false,
            is_closed: false,
            has_owners: pop.kind != PopKind::Peek && self.may_have_owners(&pop.group),
            is_fenced: false,
            missing: None,
        };
        let queues = |key: TopicKey| {
            let topic = self.tables.topics.get(self.log.queues().topic_name(key));
            topic.map_or(0, |topic| topic.config.read_queues as u32)
        };
        let topic_queues = Some((pop.topic, pop.queue.map_or_else(|| 0..queues(pop.topic), |id| id..id + 1)));
        let retry_queues = pop.retry.map(|key| (key, 0..queues(key)));
        let (order, retries_first) = self.next_queue_order(pop);
        let is_by_level = order.is_by_priority() && pop.is_worker();
        let parts =
            if retries_first || is_by_level { [retry_queues, topic_queues] } else { [topic_queues, retry_queues] };
        let mut group_queues = Vec::new();
        let mut steps = Vec::new();
        for (part, (key, ids)) in parts.into_iter().flatten().enumerate() {
            group_queues.push((pop.group.clone(), self.log.queues().topic_name(key).into(), 0));
            let count = ids.len() as u32;
            steps.extend((0..count).map(|step| (part, key, ids.start + order.index(step, count))));
        }
        if is_by_level {
            sort_by(&mut steps, |a, b| order.compare(a.2, b.2).then(a.0.cmp(&b.0)));
        }
        if HAS_CATALOG && order.is_by_priority() && self.tables.topics.has_drain_topic() {
            // A queue of moved history has the level of its origin, and older messages than that level's own queue.
            let origins = self.history_origins(self.log.queues().topic_name(pop.topic));
            let level = |(_, key, id): &(usize, TopicKey, u32)| {
                origins.iter().find(|it| it.id == *id && *key == pop.topic).map_or(*id, |it| it.source_id)
            };
            sort_by(&mut steps, |a, b| {
                let by_part = a.0.cmp(&b.0);
                let by_level = order.compare(level(a), level(b));
                if is_by_level { by_level.then(by_part) } else { by_part.then(by_level) }.then(b.2.cmp(&a.2))
            });
        }
        for (part, key, id) in steps {
            let group_queue = &mut group_queues[part];
            group_queue.2 = id;
            match self.pop_queue(now, pop, key, group_queue, &mut batch) {
                Err(refusal) if batch.delivered.slices.is_empty() => return Err(refusal),
                _ => {}
            }
            batch.is_closed = order.is_by_priority() && (batch.remaining > 0 || batch.missing.is_some())
                || pop.takes_one_queue() && !batch.delivered.slices.is_empty();
        }
        Ok(batch)
    }

    /// Returns the offsets that a pop may read from a queue. Returns `None` if the queue is empty or blocked, or after
    /// recording a cache miss in `batch`.
    fn poppable_range(
        &mut self,
        now: Now,
        pop: &HeldPop,
        key: TopicKey,
        group_queue: &GroupQueue,
        batch: &mut PopBatch<S::LogSlice>,
    ) -> Result<Option<Range<i64>>, Refusal> {
        let group = &*group_queue.0;
        let topic = &*group_queue.1;
        let id = group_queue.2;
        let is_pop = matches!(pop.kind, PopKind::Pop(_));
        let committed = self.tables.offsets.get(group, topic, id);
        let OffsetRange { min, max } = match self.bounds_for_read(key, id, committed.unwrap_or(0)) {
            Ok(bounds) => bounds,
            Err(missing) => {
                batch.missing = Some(missing);
                return Ok(None);
            }
        };
        let min = min as i64;
        let max = max as i64;
        if is_pop {
            self.tables.offsets.take_reset(group, topic, id);
        }
        let start = if committed.is_some() {
            let limit = self.config.limit_in_flight.then_some(self.config.max_in_flight_per_queue);
            let limits = limit.unwrap_or(MAX_IN_FLIGHT_PER_QUEUE as usize);
            self.tables.offsets.next_pop_offset(now.mono, group_queue, pop.order.as_deref(), limits)
        } else {
            let first = match if topic.starts_with(RETRY) { PopStart::First } else { pop.start } {
                // A Raft leader trims the queues of a deleted topic only once the deletion is committed.
                PopStart::First => min.max(self.tables.deleted.first_offset(topic, id) as i64),
                PopStart::End => max,
                PopStart::Recent => match self.initial_offset(key, id) {
                    Ok(first) => first.unwrap_or((max - 1).max(min)),
                    Err(missing) => {
                        batch.missing = Some(missing);
                        return Ok(None);
                    }
                },
            };
            if is_pop {
                self.tables.offsets.try_commit(self.config.max_offsets, group, topic, id, first)?;
                self.save_position(group, topic);
                batch.has_started = true;
                batch.skipped += first - min;
                if first > 0 && self.tracks_subscription(group, topic) {
                    self.tables.offsets.expect_start(now.wall, group, topic, id);
                }
            }
            Some(first)
        };
        if let Some(start) = start.filter(|_| is_pop) {
            self.tables.offsets.record_start(group, topic, id, start);
        }
        let full = is_pop && self.tables.offsets.is_in_flight_full(self.config.max_in_flight);
        let Some(mut start) = start.filter(|start| *start < max && !full) else { return Ok(None) };
        if start < min {
            start = min;
            if is_pop {
                self.tables.offsets.commit(group, topic, id, min);
            }
        }
        Ok(Some(start..max))
    }

    /// Adds the next messages of a queue to a pop's batch, and records them as in flight.
    fn pop_queue(
        &mut self,
        now: Now,
        pop: &HeldPop,
        key: TopicKey,
        group_queue: &GroupQueue,
        batch: &mut PopBatch<S::LogSlice>,
    ) -> Result<(), Refusal> {
        let queue = (key, group_queue.2);
        let has_rejected_all = self.pop_unclaimed(now, pop, key, group_queue, batch)?;
        if batch.has_owners && self.is_owned(&pop.group, queue) {
            return Ok(());
        }
        let Some(Range { start, end: max }) = self.poppable_range(now, pop, key, group_queue, batch)? else {
            return Ok(());
        };
        let Ok(fence) = self.fence_for_pop(pop, queue, start).map_err(|missing| batch.missing = Some(missing)) else {
            return Ok(());
        };
        if HAS_CATALOG && fence == start as u64 {
            batch.is_fenced = true;
            return Ok(());
        }
        let is_notification = pop.kind == PopKind::Notification;
        if is_notification && self.is_filtered_out(pop, group_queue, key, start..max) {
            return Ok(());
        }
        batch.remaining += max - start;
        let Some(mut limits) = self.room(pop, batch).filter(|_| !is_notification) else { return Ok(()) };
        // Skylark's clients rely on the broker to keep the order.
        if pop.is_skylark && pop.order.is_some() {
            limits.messages = 1;
        }
        if pop.kind != PopKind::Peek {
            // If the pop timed out, its messages would expire undelivered, and their retry copies would delay the next
            // pop in turn.
            self.check_commit_delay()?;
        }
        let FilteredScan { mut scanned, unclaimed, is_stopped } =
            match self.scan_share(pop, group_queue, key, start, limits) {
                Ok(share) => share,
                Err(missing) => {
                    batch.missing = Some(missing);
                    return Ok(());
                }
            };
        scanned.stop_at(fence);
        self.log.record_corruption(core::mem::take(&mut scanned.corrupt));
        let messages = self.select_messages(now, pop, key, group_queue, &mut scanned);
        let next = scanned.next as i64;
        batch.remaining -= if is_stopped { max - start } else { next - start };
        if next <= start {
            return Ok(());
        }
        batch.has_more |= messages.is_empty() && next < max && !is_stopped;
        // An orderly pop delivers an expired message again in place.
        let expired = self.tables.offsets.in_flight_message(group_queue, start);
        let expired = expired.filter(|it| !it.is_suspended && it.expires_at <= now.mono && pop.kind != PopKind::Peek);
        self.count_expiry(&pop.group, &group_queue.1, expired.and_then(|it| it.failure.clone()).as_deref());
        self.leave_unclaimed(now, pop, group_queue, &unclaimed, next);
        if let Some(own) = pop.selector.as_ref().filter(|_| has_rejected_all && !unclaimed.is_empty()) {
            self.tables.offsets.reject_unclaimed(group_queue, own.id, next);
        }
        self.add_messages(now, pop, (key, group_queue), (scanned, messages), batch);
        Ok(())
    }

    /// Returns how much more a response can take, if anything.
    fn room(&self, pop: &HeldPop, batch: &PopBatch<S::LogSlice>) -> Option<ScanLimits> {
        let messages = pop.max.saturating_sub(batch.delivered.slices.len());
        let bytes = self.config.max_transfer_bytes.saturating_sub(batch.bytes);
        (!batch.is_closed && messages > 0 && bytes > 0).then_some(ScanLimits { messages, bytes })
    }

    /// Adds the unclaimed messages that a pop's filter wants to its batch. Returns whether it has rejected all others.
    fn pop_unclaimed(
        &mut self,
        now: Now,
        pop: &HeldPop,
        key: TopicKey,
        group_queue: &GroupQueue,
        batch: &mut PopBatch<S::LogSlice>,
    ) -> Result<bool, Refusal> {
        let Some(own) = pop.selector.as_deref().filter(|_| pop.order.is_none()) else { return Ok(false) };
        let room = self.room(pop, batch).filter(|_| pop.kind != PopKind::Notification);
        let (mut scanned, has_more) = match self.scan_unclaimed(own, key, group_queue, room.unwrap_or(ScanLimits::ONE))
        {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(true),
            Err(missing) => {
                batch.missing = Some(missing);
                return Ok(false);
            }
        };
        let first = scanned.slices.first().map(|slice| record::queue_offset(slice.as_ref()));
        let is_left = has_more || first.is_some() && room.is_none();
        batch.remaining += i64::from(is_left);
        batch.has_more |= has_more && first.is_none();
        if first.is_some() && room.is_some() {
            self.check_commit_delay()?;
        }
        self.tables.offsets.reject_unclaimed(
            group_queue,
            own.id,
            first.filter(|_| room.is_none()).unwrap_or(scanned.next as i64),
        );
        if first.is_some() && room.is_some() {
            let messages = self.select_messages(now, pop, key, group_queue, &mut scanned);
            self.add_messages(now, pop, (key, group_queue), (scanned, messages), batch);
        }
        Ok(!is_left)
    }

    /// Adds the selected messages of a scan to a pop's batch, and records them as in flight.
    fn add_messages(
        &mut self,
        now: Now,
        pop: &HeldPop,
        (key, group_queue): (TopicKey, &GroupQueue),
        (mut scanned, mut messages): (PullBatch<S::LogSlice>, Vec<DeliveredMessage>),
        batch: &mut PopBatch<S::LogSlice>,
    ) {
        let bytes: usize = scanned.slices.iter().map(|slice| slice.as_ref().len()).sum();
        batch.bytes += bytes;
        batch.delivered.slices.append(&mut scanned.slices);
        if let PopKind::Pop(ms) = pop.kind {
            let (terms, ms) = lease::grant(now, pop.call.conn, pop.lease_ms, ms);
            let until = now.mono.plus_ms(ms);
            let offsets = messages.iter().map(|it| it.offset).collect::<Vec<_>>();
            let next = scanned.next as i64;
            let order = pop.order.as_deref();
            let times = self.tables.offsets.record_pop(group_queue, next, &offsets, (now.wall, until), order);
            if !messages.is_empty() {
                self.record_attempts(pop, terms, group_queue, &mut messages, &times);
                self.deferred.wake_at(until);
                let count = messages.len() as u64;
                let bytes = bytes as u64;
                self.statistics.record_get(key, &pop.group, count, bytes);
                self.statistics.outcomes.record(&pop.group, Some(pop.topic), count, None);
                let quota_key = QuotaKey::Consumer(pop.call.conn);
                self.clients.quotas.charge(now.mono, quota_key, self.config.client_quota, count, bytes);
            }
        }
        batch.delivered.messages.append(&mut messages);
    }

    /// Reduces a scan to the messages that the consumer gets, and describes them.
    #[cfg_attr(not(feature = "grpc"), expect(unused_variables, clippy::unused_self, reason = "only gRPC selects"))]
    fn select_messages(
        &mut self,
        now: Now,
        pop: &HeldPop,
        key: TopicKey,
        group_queue: &GroupQueue,
        scanned: &mut PullBatch<S::LogSlice>,
    ) -> Vec<DeliveredMessage> {
        let is_retry_topic = pop.retry == Some(key);
        #[cfg(feature = "grpc")]
        if let Protocol::Grpc(receiver) = &pop.protocol {
            return self.select_for_receiver(now, receiver, pop.order.as_deref(), group_queue, is_retry_topic, scanned);
        }
        let describe = |slice: &S::LogSlice| {
            let queue_id = group_queue.2 as i32;
            let offset = record::queue_offset(slice.as_ref());
            DeliveredMessage { attempt: 1, queue_id, offset, is_retry_topic, lite: None }
        };
        scanned.slices.iter().map(describe).collect()
    }

    /// Records the consumer of newly popped messages. A remoting consumer gets the estimated numbers of earlier orderly
    /// deliveries in `times`, whereas the attempts of a gRPC consumer are exact and replace them.
    fn record_attempts(
        &mut self,
        pop: &HeldPop,
        terms: Terms,
        queue: &GroupQueue,
        messages: &mut [DeliveredMessage],
        times: &[i32],
    ) {
        let mut failure = match &pop.protocol {
            Protocol::Remoting => self.expiry_on(pop.call.conn, &pop.group),
            #[cfg(feature = "grpc")]
            Protocol::Grpc(receiver) => crate::state::failure::Failure::expired(&receiver.client),
        };
        failure.terms = terms;
        let failure = Arc::new(failure);
        for (message, times) in messages.iter_mut().zip(times) {
            let Some(state) = self.tables.offsets.in_flight_message_mut(queue, message.offset) else { continue };
            state.failure = Some(Arc::clone(&failure));
            if matches!(pop.protocol, Protocol::Remoting) {
                message.attempt = times.saturating_add(1);
                state.redeliveries += terms.mark();
            } else if pop.order.is_some() {
                state.redeliveries = message.attempt - 1;
            }
        }
    }

    /// Returns whether a notification's filter is known to reject all of a queue's messages at `offsets`. As in Apache's
    /// broker, retries are not filtered.
    fn is_filtered_out(&self, pop: &HeldPop, queue: &GroupQueue, key: TopicKey, offsets: Range<i64>) -> bool {
        let is_short = offsets.end - offsets.start < MAX_FILTERED_BACKLOG;
        let is_filtered = !matches!(pop.filter, Filter::All) && pop.retry != Some(key) && is_short;
        (is_filtered || self.shared_selector(pop).is_some())
            && self.scan_share(pop, queue, key, offsets.start, ScanLimits::ONE).is_ok_and(|share| {
                share.scanned.slices.is_empty()
                    && (share.is_stopped || is_short && share.scanned.next as i64 == offsets.end)
            })
    }

    /// Builds the response for a pop, or suspends the request if there is nothing to return yet.
    fn finish_pop(&mut self, now: Now, pop: HeldPop, batch: PopBatch<S::LogSlice>) -> HandlerResult<S::LogSlice> {
        let is_notification = pop.kind == PopKind::Notification;
        let has_messages = !batch.delivered.slices.is_empty() || is_notification && batch.remaining > 0;
        let code = match batch.missing {
            Some(missing) if !has_messages => {
                let call = pop.call;
                let pop_group = Some(pop.group.clone());
                let resume = Box::new(move |broker: &mut Self, now, _: &[u8]| broker.run_pop(now, pop));
                self.start_load(missing, Some(LoadWaiter { call, pop_group, resume }));
                return Ok(None);
            }
            Some(missing) => {
                self.load_ahead(missing);
                Code::SUCCESS
            }
            None if has_messages => Code::SUCCESS,
            None if pop.kind == PopKind::Peek => Code::PULL_NOT_FOUND,
            None if pop.deadline <= now.mono => Code::POLLING_TIMEOUT,
            None if self.parked.pops.len() >= self.config.max_held_pulls => {
                if batch.has_more {
                    Code::POLLING_TIMEOUT
                } else {
                    Code::POLLING_FULL
                }
            }
            None => {
                let wake_at = match () {
                    () if batch.has_more => now.mono.plus_ms(1),
                    () if HAS_CATALOG && batch.is_fenced => pop.deadline.min(now.mono.plus_ms(fences::RETRY_MS)),
                    () => pop.deadline,
                };
                self.parked.pops.park(wake_at, pop);
                return Ok(None);
            }
        };
        if is_notification {
            let full = code == Code::POLLING_FULL;
            let fields =
                [("hasMsg", has_messages), ("pollingFull", full)].map(|(name, value)| (name, value.to_string()));
            return Ok(Some(pop_reply(Code::SUCCESS, fields, Vec::new())));
        }
        self.statistics.record_read(&pop.group, has_messages, now.mono.ms_since(pop.started_at));
        let remaining = batch.remaining;
        let is_ordered = pop.order.is_some();
        let is_retry_topic = self.log.queues().topic_name(pop.topic).starts_with(RETRY);
        let skipped = pop.lease_ms.map(|_| batch.skipped);
        let response = match pop.kind {
            PopKind::Pop(invisible_ms) => {
                let max_retries = skipped.and_then(|_| Some(self.tables.groups.get(&pop.group)?.retry_max.max(0)));
                let members = self.clients.groups.consumers(&pop.group).filter(|_| pop.is_skylark);
                let has_conflict = members.is_some_and(|members| members.conflict.is_some());
                let has_suspects = self.config.is_embedded && pop.is_worker() && self.has_suspects(&batch.delivered);
                PopResponse::Pop {
                    invisible_ms,
                    remaining,
                    is_ordered,
                    is_retry_topic,
                    skipped,
                    max_retries,
                    has_conflict,
                    has_suspects,
                }
            }
            _ => PopResponse::Peek { remaining },
        };
        let reply = self.deliver_batch(pop.call, pop.protocol, response, code, batch.delivered)?;
        match reply {
            // A group that starts at the first message would start there again after a crash.
            Some(reply) if pop.start != PopStart::First && (batch.has_started || !self.is_raft_node()) => {
                let topic = String::from(self.log.queues().topic_name(pop.topic));
                self.reply_when_position_is_durable(pop.call, reply, (&pop.group, &topic), IfUnsaved::Reply)
            }
            reply => Ok(reply),
        }
    }

    /// Returns whether a batch has a retry, or a message from before the broker's start.
    fn has_suspects(&self, batch: &Delivered<S::LogSlice>) -> bool {
        let start = self.restart.as_ref().map(|restart| restart.log_end);
        let is_old = |slice: &S::LogSlice| Record::parse(slice.as_ref()).is_ok_and(|(it, _)| Some(it.position) < start);
        batch.messages.iter().any(|message| message.is_retry_topic) || batch.slices.iter().any(is_old)
    }

    /// Acknowledges a popped message. Returns `false` if the message is not in flight under this receipt, which is the
    /// case for both a duplicate and a late ack.
    pub(super) fn ack_popped(&mut self, now: Now, group_queue: &GroupQueue, offset: i64, at: Unix) -> bool {
        if !self.tables.offsets.acknowledge(group_queue, offset, at) {
            return false;
        }
        if let Some(due) = self.tables.offsets.next_expiry(group_queue).filter(|due| *due > now.mono) {
            self.deferred.wake_at(due);
        }
        if self.parked.pops.len() == 0 {
            return true;
        }
        // A pop can be suspended even though the queue has unread messages, because it must wait for earlier messages
        // to be acked. Wake such pops, since this ack may let them proceed.
        let (group, topic, id) = group_queue;
        // If the rest of an orderly batch has expired, the next pop starts again at the committed offset.
        let restart = self.tables.offsets.next_pop_offset(now.mono, group_queue, Some(""), 0);
        let next = restart.or_else(|| self.tables.offsets.in_flight_stats(group, topic, *id).map(|(_, next)| next));
        let next = next.unwrap_or(0);
        if self.log.queues().topic_key(topic).is_some_and(|key| self.log.queues().bounds(key, *id).max as i64 > next) {
            self.on_queue_unblocked(now, group_queue);
        }
        true
    }

    /// Wakes a consumer group's suspended pop requests once in-flight messages no longer block the given queue.
    pub(crate) fn on_queue_unblocked(&mut self, now: Now, (group, topic, id): &GroupQueue) {
        if let Some(key) = self.log.queues().topic_key(topic) {
            let woken = self.parked.pops.take_matching((key, *id), Some(group), None);
            self.wake_pops(now, woken);
        }
    }

    /// Runs suspended pops again.
    pub(crate) fn wake_pops(&mut self, now: Now, woken: Vec<HeldPop>) {
        for mut pop in woken {
            let call = pop.call;
            pop.started_at = now.mono;
            let result = self.run_pop(now, pop);
            self.finish(call, result);
        }
    }

    /// Drops the suspended pops of a connection, or only those for `group`, so that no message is popped for a consumer
    /// that has left.
    pub(crate) fn cancel_pops(&mut self, conn: ConnId, group: Option<&str>) {
        #[cfg(feature = "grpc")]
        self.end_deliveries(conn, group);
        self.parked.pops.take_selected(Some(conn), &|pop| group.is_none_or(|group| pop.group == group));
        self.parked.loads.cancel(|parked| {
            let pop_group = parked.pop_group.as_deref().filter(|_| parked.call.conn == conn);
            pop_group.is_some_and(|pop_group| group.is_none_or(|group| pop_group == group))
        });
        self.release_lite_clients(conn, group);
    }
}
