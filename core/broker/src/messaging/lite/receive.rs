//! Handles the pops, acks and invisible time changes of lite groups, and dead-letters the messages that exceed their
//! group's retry limit.
//!
//! A lite group has no retry topic. A message that is not acknowledged in time is delivered again from its lite topic.

use alloc::sync::Arc;

use super::held_pops::{LitePop, Recipient};
use super::leases::{GroupTopic, LiteLease, Unacked};
use super::members::{MemberId, MemberKey, Owner};
use super::subscribe::check_lite_name;
use crate::messaging::consume::batch::PopResponse;
use crate::messaging::consume::pop_requests::{MAX_HOLD_MS, check_pop_limits};
use crate::messaging::consume::receipt::VisibilityChange;
use crate::messaging::consume::scan::ScanLimits;
use crate::state::clients::filter::Filter;
use crate::state::clients::quotas::QuotaKey;
use crate::state::deferred::RETRY_MS;
use crate::state::failure::Failure;
use crate::state::parked::loads::LoadWaiter;
use crate::state::parked::pops::Protocol;
use crate::state::refusals::not_master;
use crate::state::tables::offsets::light::{Name, parent_of};
use crate::state::tables::topics::READ;
use crate::{Broker, HandlerResult};
use skylark_core::auth::Actions;
use skylark_core::config::limit_reached;
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::record::{Record, properties};
use skylark_core::time::{Now, Unix};
use skylark_core::wire::codes::{Code, request};
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::reply::{Delivered, DeliveredMessage, Refusal};
use skylark_store::{CacheMiss, Store};

/// A pop request of a remoting or gRPC client.
#[derive(Clone, Copy)]
pub(super) struct LiteRequest<'a> {
    pub group: &'a str,
    pub topic: &'a str,
    pub client: &'a str,
    pub max: i32,
    pub invisible_ms: i64,
    pub poll_ms: i64,
    pub attempt: Option<&'a str>,
}

/// The messages that a pop has collected so far.
struct LiteBatch<L> {
    delivered: Delivered<L>,
    bytes: usize,
    /// The light queues that the messages come from.
    queues: Vec<Name>,
    missing: Option<CacheMiss>,
    /// Whether the pop left a lite topic ready, because it only skipped or dead-lettered messages there.
    has_more: bool,
}

impl<S: Store> Broker<S> {
    /// Validates a pop request and records it as the client's latest attempt.
    pub(super) fn begin_lite_pop(
        &mut self,
        now: Now,
        call: Call,
        request: LiteRequest<'_>,
    ) -> Result<LitePop, Refusal> {
        let LiteRequest { group, topic, client, max, invisible_ms, poll_ms, attempt } = request;
        check_pop_limits(max, attempt)?;
        let invisible_ms = self.validate_invisible_time(invisible_ms)?;
        self.check_pull_quota(now.mono, call.conn)?;
        self.check_lite_readable(now, group, topic)?;
        let sender = self.conn_identity(call.conn);
        let key = MemberKey { group: group.into(), client: client.into(), owner: Owner::from(&sender.0) };
        if self.lite.members.group(group).is_some_and(|group| group.settings.parent != topic) {
            self.lite_settings(group, Some(topic))?;
        }
        let member = self.lite.members.find(&key).ok_or_else(|| unknown_client(group))?;
        let attempt = attempt.filter(|attempt| !attempt.is_empty()).map(String::from);
        self.begin_attempt(now, member, attempt.as_deref());
        let deadline = now.mono.plus_ms(poll_ms.clamp(0, MAX_HOLD_MS) as u64);
        Ok(LitePop {
            call,
            group: key.group,
            member,
            sender,
            max: max as usize,
            invisible_ms,
            attempt,
            deadline,
            protocol: Protocol::Remoting,
        })
    }

    /// Checks that the settings of the broker, the group and the parent topic allow the group to consume.
    pub(super) fn check_lite_readable(&mut self, now: Now, group: &str, topic: &str) -> Result<(), Refusal> {
        if self.existing_topic(topic)?.config.perm & READ == 0 {
            let reason = format!(
                "topic [{topic}] is not readable; change its permission with `skylark topic update TOPIC --perm rw`"
            );
            return Err(Refusal::new(Code::NO_PERMISSION, reason));
        }
        self.check_group_can_read(now, group, topic, false)
    }

    /// Records a client's pop request. If it repeats the previous attempt, the client never got that response, so the
    /// same messages become the first to deliver, without counting a retry.
    fn begin_attempt(&mut self, now: Now, id: MemberId, attempt: Option<&str>) {
        let Some(member) = self.lite.members.get_mut(id) else { return };
        member.active_at = now.mono;
        member.last_access = now.wall;
        let group = member.key.group.clone();
        let popped_at = member.last_consume;
        let Some((_, queues)) = member.last_attempt.take_if(|(last, _)| attempt == Some(last)) else { return };
        for queue in queues.into_iter().rev() {
            let key = (group.clone(), queue.clone());
            let Some(mut lease) = self.lite.leases.take(&key) else { continue };
            if lease.popped_at == popped_at && lease.holder.is_some_and(|(holder, _)| holder == id) {
                lease.release(None);
                lease.messages.iter_mut().for_each(|message| message.is_suspended = true);
                self.lite.members.restore_candidate(id, queue);
                self.lite.unoffered.push(key.clone());
            }
            self.lite.leases.put(key, lease);
        }
    }

    /// Expires batches and suspended pops, and offers the lite topics that have become ready to the waiting clients.
    pub(crate) fn serve_lite_pops(&mut self, now: Now) {
        loop {
            if let Some(key) = self.lite.unoffered.pop() {
                self.offer_lite_topic(now, &key);
            } else if let Some(pop) = self.lite.pops.take_due(now.mono) {
                self.resume_lite_pop(now, pop);
            } else if let Some(key) = self.lite.leases.expire_one(now.mono) {
                self.tables.offsets.touch(&key.0, parent_of(&key.1));
                self.lite.unoffered.push(key);
            } else {
                return;
            }
        }
    }

    /// Offers a lite topic to one client after another, until one pops it.
    fn offer_lite_topic(&mut self, now: Now, key: &GroupTopic) {
        let (group, queue) = key;
        if self.lite.members.is_wildcard(group) {
            if self.is_lite_ready(key)
                && let Some(state) = self.lite.members.group_mut(group)
                && state.settings.parent == parent_of(queue)
            {
                state.candidates.push(queue.clone());
                // A pop that is suspended again must not run twice.
                let before = self.lite.pops.next_id();
                while self.is_lite_ready(key)
                    && let Some(pop) = self.lite.pops.take_oldest(&Recipient::Group(group.clone()), before)
                {
                    self.resume_lite_pop(now, pop);
                }
            }
            return;
        }
        while self.is_lite_ready(key)
            && let Some(member) = self.lite.members.offer(group, queue)
        {
            if let Some(pop) = self.lite.pops.take_oldest(&Recipient::Member(member), u64::MAX) {
                self.resume_lite_pop(now, pop);
            }
        }
    }

    fn is_lite_ready(&self, key: &GroupTopic) -> bool {
        !self.lite.leases.is_blocked(key)
            && !self.is_lite_frozen(parent_of(&key.1))
            && self.tables.offsets.light.get(&key.0, &key.1).is_some_and(|at| at.lag > 0)
    }

    fn resume_lite_pop(&mut self, now: Now, pop: LitePop) {
        let call = pop.call;
        let result = self.run_lite_pop(now, pop);
        self.finish(call, result);
    }

    /// Responds to a pop, or suspends it until a lite topic is ready or data is loaded from storage.
    pub(super) fn run_lite_pop(&mut self, now: Now, pop: LitePop) -> HandlerResult<S::LogSlice> {
        // The broker may have lost the leadership while the request waited for storage.
        if self.is_slave() {
            return Err(not_master());
        }
        let group = self.lite.members.group(&pop.group).filter(|group| group.members.contains(&pop.member));
        let parent = group.ok_or_else(|| unknown_client(&pop.group))?.settings.parent.clone();
        self.check_lite_readable(now, &pop.group, &parent)?;
        let is_wildcard = self.lite.members.is_wildcard(&pop.group);
        // A token's grants may have changed while the request waited.
        let current = self.subject_of(pop.call.conn).map(|_| self.conn_identity(pop.call.conn));
        let sender = current.as_ref().unwrap_or(&pop.sender);
        let permit = |broker: &Self, topic: &str| {
            broker.tables.access.permit_topic(sender, request::POP_LITE_MESSAGE, topic, Actions::SUB)
        };
        if is_wildcard {
            permit(self, &parent)?;
        }
        if self.lite.leases.total_in_flight() >= self.config.max_in_flight {
            let resource = "unacknowledged messages in lite groups";
            return Err(limit_reached(resource, self.config.max_in_flight, "maxInFlight", "acknowledge messages"));
        }
        let delivered = Delivered::empty(now.wall);
        let queues = Vec::new();
        let mut batch = LiteBatch { delivered, bytes: 0, queues, missing: None, has_more: false };
        let mut left_ready = Vec::new();
        while batch.delivered.slices.len() < pop.max
            && batch.bytes < self.config.max_transfer_bytes
            && batch.missing.is_none()
            && let Some(queue) = self.lite.members.take_candidate(pop.member)
        {
            let key = (pop.group.clone(), queue);
            if !self.is_lite_ready(&key) {
                continue;
            }
            if is_wildcard || permit(self, &key.1).is_ok() {
                batch.missing = self.pop_lite_topic(now, &pop, &key, &mut batch).err();
                batch.has_more |= self.is_lite_ready(&key);
            } else {
                self.evict_subscriber(pop.member, &key.1);
            }
            if self.is_lite_ready(&key) {
                left_ready.push(key.1);
            }
        }
        left_ready.into_iter().rev().for_each(|queue| self.lite.members.restore_candidate(pop.member, queue));
        self.finish_lite_pop(now, pop, &parent, batch)
    }

    /// Adds the next messages of a ready lite topic to a pop's batch, and blocks the lite topic.
    fn pop_lite_topic(
        &mut self,
        now: Now,
        pop: &LitePop,
        key: &GroupTopic,
        batch: &mut LiteBatch<S::LogSlice>,
    ) -> Result<(), CacheMiss> {
        let (group, queue) = key;
        let Some(position) = self.tables.offsets.light.get(group, queue) else { return Ok(()) };
        let bounds = self.light_bounds(queue)?;
        let from = position.offset.max(bounds.min);
        if from >= bounds.max {
            // Retention or expiry has removed all unconsumed messages.
            let end = self.log.light_state(queue).map_or(from, |state| state.max);
            self.lite.leases.take(key);
            self.set_light_offset(group, queue, end);
            return Ok(());
        }
        let limits = ScanLimits {
            messages: pop.max_per_topic().min(pop.max - batch.delivered.slices.len()),
            bytes: self.config.max_transfer_bytes - batch.bytes,
        };
        let mut scanned = self.scan_light(queue, from, limits, &Filter::All)?;
        self.log.record_corruption(core::mem::take(&mut scanned.corrupt));
        let previous = self.lite.leases.take(key);
        let failure = previous.as_ref().and_then(|lease| lease.failure.clone());
        let has_failed = previous.as_ref().and_then(|lease| lease.messages.first()).is_some_and(|it| !it.is_suspended);
        self.count_expiry(group, queue, failure.as_deref().filter(|_| has_failed));
        let until = now.mono.plus_ms(pop.invisible_ms);
        let mut messages = Vec::with_capacity(scanned.slices.len());
        for slice in scanned.slices {
            let Ok((record, _)) = Record::parse(slice.as_ref()) else { continue };
            let Some(offset) = properties::light_offset(record.properties, queue) else { continue };
            let retries = previous.as_ref().map_or(0, |lease| lease.next_retries(offset));
            if !self.is_exhausted(group, retries, None) {
                messages.push(Unacked { offset, until, retries, is_suspended: false });
                batch.delivered.messages.push(DeliveredMessage {
                    attempt: retries.saturating_add(1),
                    queue_id: 0,
                    offset: offset as i64,
                    is_retry_topic: false,
                    lite: LiteTopic::from_queue(queue).map(|topic| topic.name.into()),
                });
                batch.bytes += slice.as_ref().len();
                batch.delivered.slices.push(slice);
            } else if !self.append_dead_letter(now, group, &record, retries, failure.as_deref()) {
                // Only the first message has retries, so nothing of this lite topic is in the batch yet.
                if let Some(mut lease) = previous {
                    lease.release(Some(now.mono.plus_ms(RETRY_MS)));
                    self.lite.leases.put(key.clone(), lease);
                }
                return Ok(());
            }
        }
        batch.queues.extend((!messages.is_empty()).then(|| queue.clone()));
        let holder = Some((pop.member, pop.call.conn));
        let failure = self.lite.members.get(pop.member).map(|member| Arc::new(Failure::expired(&member.key.client)));
        let lease = LiteLease { holder, popped_at: now.wall, messages, next: scanned.next, is_expired: false, failure };
        let committed = lease.committed();
        self.lite.leases.put(key.clone(), lease);
        self.set_light_offset(group, queue, committed);
        Ok(())
    }

    /// Builds the response for a pop, or suspends the request if there is nothing to return yet.
    fn finish_lite_pop(
        &mut self,
        now: Now,
        pop: LitePop,
        parent: &str,
        batch: LiteBatch<S::LogSlice>,
    ) -> HandlerResult<S::LogSlice> {
        if batch.delivered.slices.is_empty() {
            if let Some(missing) = batch.missing {
                let call = pop.call;
                let pop_group = Some(String::from(&*pop.group));
                let resume = Box::new(move |broker: &mut Self, now, _: &[u8]| broker.run_lite_pop(now, pop));
                self.start_load(missing, Some(LoadWaiter { call, pop_group, resume }));
                return Ok(None);
            }
            let is_waiting = pop.deadline > now.mono && !batch.has_more;
            if is_waiting && self.lite.pops.len() < self.config.max_held_pulls {
                self.lite.pops.park(pop.deadline, pop);
                return Ok(None);
            }
            // An empty response would hide that messages are waiting.
            if !batch.has_more && self.lite.members.group(&pop.group).is_some_and(|group| group.untracked > 0) {
                self.check_lite_offset_capacity(1)?;
            }
            self.statistics.record_read(&pop.group, false, 0);
            let code = if is_waiting { Code::POLLING_FULL } else { Code::POLLING_TIMEOUT };
            return self.end_lite_pop(pop, code, batch.delivered);
        }
        if let Some(missing) = batch.missing {
            self.load_ahead(missing);
        }
        let count = batch.delivered.slices.len() as u64;
        let bytes = batch.bytes as u64;
        self.statistics.record_read(&pop.group, true, 0);
        if let Some(topic) = self.tables.topics.get(parent) {
            self.statistics.record_get(topic.key, &pop.group, count, bytes);
            self.statistics.outcomes.record(&pop.group, Some(topic.key), count, None);
        }
        self.clients.quotas.charge(now.mono, QuotaKey::Consumer(pop.call.conn), self.config.client_quota, count, bytes);
        if let Some(member) = self.lite.members.get_mut(pop.member) {
            member.last_consume = now.wall;
            member.last_attempt = pop.attempt.clone().map(|id| (id, batch.queues));
        }
        self.end_lite_pop(pop, Code::SUCCESS, batch.delivered)
    }

    pub(super) fn end_lite_pop(
        &mut self,
        pop: LitePop,
        code: Code,
        batch: Delivered<S::LogSlice>,
    ) -> HandlerResult<S::LogSlice> {
        self.deliver_batch(pop.call, pop.protocol, PopResponse::Lite { invisible_ms: pop.invisible_ms }, code, batch)
    }

    /// Removes a message from its lease. Returns `false` if the message is not in flight under this pop time.
    pub(crate) fn ack_leased(&mut self, key: &GroupTopic, offset: i64, popped_at: Unix) -> bool {
        let Some((mut lease, index)) = self.take_lease(key, popped_at, offset) else { return false };
        lease.messages.remove(index);
        let committed = lease.committed();
        self.lite.leases.put(key.clone(), lease);
        self.set_light_offset(&key.0, &key.1, committed);
        self.serve_lite_pops(self.now);
        true
    }

    /// Changes the invisible time of a message. A suspension also covers the later messages of the batch, which must
    /// not be delivered before it. Returns `false` if the message is not in flight under this pop time.
    pub(crate) fn change_leased(
        &mut self,
        key: &GroupTopic,
        offset: i64,
        popped_at: Unix,
        change: VisibilityChange<'_>,
    ) -> bool {
        let Some((mut lease, index)) = self.take_lease(key, popped_at, offset) else { return false };
        for message in lease.messages.iter_mut().skip(index).take(if change.suspend { usize::MAX } else { 1 }) {
            message.until = self.now.mono.plus_ms(change.invisible_ms);
            message.is_suspended = change.suspend;
        }
        // The later messages of a failed batch are returned or renewed, which must not hide the failure.
        if !change.suspend && (index == 0 || change.failure.0 != Cause::Expired) {
            lease.failure = self.update_failure((&key.0, &key.1), lease.failure.take(), change);
        }
        lease.is_expired = false;
        self.lite.leases.put(key.clone(), lease);
        true
    }

    pub(crate) fn check_lite_receipt(&self, group: &str, parent: &str, name: &str) -> Result<(), Refusal> {
        check_lite_name(name)?;
        self.lite_settings(group, Some(parent)).map(drop)
    }

    /// Removes and returns the lease that a receipt handle belongs to, with the index of the handle's message.
    fn take_lease(&mut self, key: &GroupTopic, popped_at: Unix, offset: i64) -> Option<(LiteLease, usize)> {
        let lease = self.lite.leases.get(key).filter(|lease| lease.popped_at == popped_at)?;
        let index = lease.messages.iter().position(|message| message.offset as i64 == offset)?;
        Some((self.lite.leases.take(key)?, index))
    }

    /// Takes a batch from a client that has left. A suspension stays in effect.
    pub(super) fn release_lease(&mut self, key: GroupTopic) {
        let Some(mut lease) = self.lite.leases.take(&key) else { return };
        let until = lease.messages.first().and_then(|first| {
            let delay_ms = self.disconnect_delay_ms(&key.0, first.retries.saturating_add(1), lease.popped_at);
            let until = if first.is_suspended { first.until } else { first.until.min(self.now.mono.plus_ms(delay_ms)) };
            (first.is_suspended || delay_ms > 0).then_some(until)
        });
        lease.release(until);
        if lease.failure.as_ref().is_some_and(|failure| failure.cause == Cause::Expired) {
            Failure::update(&mut lease.failure, (Cause::Disconnected, ""), &self.error_slots);
        }
        self.lite.leases.put(key.clone(), lease);
        self.tables.offsets.touch(&key.0, parent_of(&key.1));
        self.lite.unoffered.push(key);
    }
}

fn unknown_client(group: &str) -> Refusal {
    let reason = format!(
        "this client has no subscription in consumer group [{group}] on this broker; send its lite topics again, then retry"
    );
    Refusal::new(Code::SUBSCRIPTION_NOT_EXIST, reason)
}
