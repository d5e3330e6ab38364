//! Handles the pops, acks and invisible time changes of lite groups, and dead-letters the messages that exceed their
//! group's retry limit.
//!
//! A lite group has no retry topic. A message that is not acknowledged in time is delivered again from its lite topic.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::held_pops::{LitePop, Recipient};
use super::leases::{GroupTopic, Lease, Unacked};
use super::members::{MemberId, MemberKey, Owner};
use super::subscribe::check_lite_name;
use crate::auth::Actions;
use crate::broker::clients::filter::Filter;
use crate::broker::clients::quotas::QuotaKey;
use crate::broker::config::limit_reached;
use crate::broker::consume::pop::{ORDERLY_REVIVE_QUEUE, pop_reply};
use crate::broker::consume::pop_requests::{MAX_HOLD_MS, check_pop_limits, receipt_time, stale_receipt};
use crate::broker::deferred::RETRY_MS;
use crate::broker::machine::not_master;
use crate::broker::parked::loads::LoadWaiter;
use crate::broker::tables::group_attributes::bound_topic;
use crate::broker::tables::offsets::light::{Name, parent_of};
use crate::broker::tables::topics::{DLQ, READ};
use crate::broker::{Broker, HandlerResult};
use crate::ids::Call;
use crate::record::{Record, properties};
use crate::store::{CacheMiss, Store};
use crate::time::{Now, Unix};
use crate::wire::codes::{Code, request};
use crate::wire::light::LiteTopic;
use crate::wire::reply::{Refusal, Reply};
use crate::wire::request::{Pop, QueueRef, Request};

/// The messages that a pop has collected so far.
struct LiteBatch<L> {
    slices: Vec<L>,
    /// The retry count of each message.
    retries: Vec<i32>,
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
        (group, topic, client): (&str, &str, &str),
        (max, invisible_ms, poll_ms): (i32, i64, i64),
        attempt: Option<&str>,
    ) -> Result<LitePop, Refusal> {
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
            #[cfg(feature = "grpc")]
            receiver: None,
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
        (member.active_at, member.last_access) = (now.mono, now.wall);
        let (group, popped_at) = (member.key.group.clone(), member.last_consume);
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
        !self.lite.leases.is_blocked(key) && self.tables.offsets.light.get(&key.0, &key.1).is_some_and(|at| at.lag > 0)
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
        let permit = |broker: &Self, topic: &str| {
            broker.tables.access.permit_topic(&pop.sender, request::POP_LITE_MESSAGE, topic, Actions::SUB)
        };
        if is_wildcard {
            permit(self, &parent)?;
        }
        if self.lite.leases.total_in_flight() >= self.config.max_in_flight {
            let resource = "unacknowledged messages in lite groups";
            return Err(limit_reached(resource, self.config.max_in_flight, "maxInFlight", "acknowledge messages"));
        }
        let (slices, retries, queues) = (Vec::new(), Vec::new(), Vec::new());
        let mut batch = LiteBatch { slices, retries, bytes: 0, queues, missing: None, has_more: false };
        let mut left_ready = Vec::new();
        while batch.slices.len() < pop.max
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
        let limits =
            (pop.max_per_topic().min(pop.max - batch.slices.len()), self.config.max_transfer_bytes - batch.bytes);
        let mut scanned = self.scan_light(queue, from, limits, &Filter::All)?;
        self.log.record_corruption(core::mem::take(&mut scanned.corrupt));
        let previous = self.lite.leases.take(key);
        let max_retries = self.tables.groups.get(group).map_or(i32::MAX, |group| group.retry_max.max(0));
        let until = now.mono.plus_ms(pop.invisible_ms);
        let mut messages = Vec::with_capacity(scanned.slices.len());
        for slice in scanned.slices {
            let Ok((record, _)) = Record::parse(slice.as_ref()) else { continue };
            let Some(offset) = properties::light_offset(record.properties, queue) else { continue };
            let retries = previous.as_ref().map_or(0, |lease| lease.next_retries(offset));
            if retries <= max_retries {
                messages.push(Unacked { offset, until, retries, is_suspended: false });
                batch.retries.push(retries);
                batch.bytes += slice.as_ref().len();
                batch.slices.push(slice);
            } else if !self.append_dead_letter(now, group, &record, retries) {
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
        let lease = Lease { holder, popped_at: now.wall, messages, next: scanned.next, is_expired: false };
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
        if batch.slices.is_empty() {
            if let Some(missing) = batch.missing {
                let (call, pop_group) = (pop.call, Some(String::from(&*pop.group)));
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
            #[cfg(feature = "grpc")]
            if let Some(receiver) = pop.receiver {
                return self.finish_receive(pop.call, receiver, code, crate::wire::request::Delivered::empty(now.wall));
            }
            return Ok(Some(lite_reply(code, now.wall, pop.invisible_ms, &[], Vec::new())));
        }
        if let Some(missing) = batch.missing {
            self.load_ahead(missing);
        }
        let (count, bytes) = (batch.slices.len() as u64, batch.bytes as u64);
        self.statistics.record_read(&pop.group, true, 0);
        if let Some(topic) = self.tables.topics.get(parent) {
            self.statistics.record_get(topic.key, &pop.group, count, bytes);
        }
        self.clients.quotas.charge(now.mono, QuotaKey::Consumer(pop.call.conn), self.config.client_quota, count, bytes);
        #[cfg(feature = "grpc")]
        let messages = pop.receiver.is_some().then(|| self.describe_leases(&pop.group, &batch.queues));
        if let Some(member) = self.lite.members.get_mut(pop.member) {
            (member.last_consume, member.last_attempt) = (now.wall, pop.attempt.map(|attempt| (attempt, batch.queues)));
        }
        #[cfg(feature = "grpc")]
        if let Some((receiver, messages)) = pop.receiver.zip(messages) {
            let delivered = crate::wire::request::Delivered { popped_at: now.wall, slices: batch.slices, messages };
            return self.finish_receive(pop.call, receiver, Code::SUCCESS, delivered);
        }
        // A deposed Raft leader must not hand out messages that the new leader gives to another client.
        self.reply_when_committed(
            pop.call,
            lite_reply(Code::SUCCESS, now.wall, pop.invisible_ms, &batch.retries, batch.slices),
        )
    }

    /// Responds to a suspended pop without messages.
    pub(super) fn end_lite_pop(&mut self, pop: &LitePop) {
        #[cfg(feature = "grpc")]
        if pop.receiver.is_some() {
            return self.reply_without_messages(pop.call);
        }
        let reply = lite_reply(Code::POLLING_TIMEOUT, self.now.wall, pop.invisible_ms, &[], Vec::new());
        self.queue_reply(pop.call, reply);
    }

    /// Acknowledges a message. As in an ordinary pop, a duplicate or late ack is not an error.
    pub(crate) fn ack_lite(
        &mut self,
        call: Call,
        (group, queue, lite): (&str, QueueRef<'_>, &str),
        (receipt, offset): (&str, i64),
    ) -> HandlerResult<S::LogSlice> {
        let key = self.lite_receipt_key(group, queue, lite)?;
        self.ack_leased(&key, offset, receipt_time(receipt)?);
        self.reply_when_committed(call, Reply::Done)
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

    /// Handles a request to change the invisible time of a message.
    pub(crate) fn change_lite_invisible_time(
        &mut self,
        (group, queue, lite): (&str, QueueRef<'_>, &str),
        (receipt, offset): (&str, i64),
        (ms, suspend): (u64, bool),
    ) -> HandlerResult<S::LogSlice> {
        let (now, key, popped_at) = (self.now, self.lite_receipt_key(group, queue, lite)?, receipt_time(receipt)?);
        if !self.change_leased(&key, offset, popped_at, (ms, suspend)) {
            return Err(stale_receipt(&format!("offset {offset} in lite topic [{lite}] of topic [{}]", queue.topic)));
        }
        self.serve_lite_pops(now);
        let invisible_ms = ((now.wall + ms as i64) - popped_at).max(0) as u64;
        Ok(Some(lite_reply(Code::SUCCESS, popped_at, invisible_ms, &[], Vec::new())))
    }

    /// Changes the invisible time of a message. A suspension also covers the later messages of the batch, which must
    /// not be delivered before it. Returns `false` if the message is not in flight under this pop time.
    pub(crate) fn change_leased(
        &mut self,
        key: &GroupTopic,
        offset: i64,
        popped_at: Unix,
        (ms, suspend): (u64, bool),
    ) -> bool {
        let Some((mut lease, index)) = self.take_lease(key, popped_at, offset) else { return false };
        for message in lease.messages.iter_mut().skip(index).take(if suspend { usize::MAX } else { 1 }) {
            (message.until, message.is_suspended) = (self.now.mono.plus_ms(ms), suspend);
        }
        lease.is_expired = false;
        self.lite.leases.put(key.clone(), lease);
        true
    }

    fn lite_receipt_key(&self, group: &str, queue: QueueRef<'_>, lite: &str) -> Result<GroupTopic, Refusal> {
        check_lite_name(lite)?;
        self.lite_settings(group, Some(queue.topic))?;
        Ok((group.into(), LiteTopic { parent: queue.topic, name: lite }.queue().into()))
    }

    /// Removes and returns the lease that a receipt handle belongs to, with the index of the handle's message.
    fn take_lease(&mut self, key: &GroupTopic, popped_at: Unix, offset: i64) -> Option<(Lease, usize)> {
        let lease = self.lite.leases.get(key).filter(|lease| lease.popped_at == popped_at)?;
        let index = lease.messages.iter().position(|message| message.offset as i64 == offset)?;
        Some((self.lite.leases.take(key)?, index))
    }

    /// Takes a batch from a client that has left. A suspension stays in effect.
    pub(super) fn release_lease(&mut self, key: GroupTopic) {
        let Some(mut lease) = self.lite.leases.take(&key) else { return };
        lease.release(lease.messages.first().filter(|first| first.is_suspended).map(|first| first.until));
        self.lite.leases.put(key.clone(), lease);
        self.tables.offsets.touch(&key.0, parent_of(&key.1));
        self.lite.unoffered.push(key);
    }

    /// Refuses a request that reads a lite group's dead letters without permission for the whole parent topic.
    #[inline]
    pub(crate) fn check_lite_dead_letter_request(&self, call: Call, request: &Request<'_>) -> Result<(), Refusal> {
        match request {
            Request::Pull(pull) => self.check_lite_dead_letters(call, pull.topic),
            Request::QueryMessage(query) => self.check_lite_dead_letters(call, query.topic),
            Request::SendBack { origin_topic, .. } => self.check_lite_dead_letters(call, origin_topic),
            Request::Pop(Pop::Receive { queue, .. } | Pop::Peek { queue, .. }) => {
                self.check_lite_dead_letters(call, queue.topic)
            }
            _ => Ok(()),
        }
    }

    /// Checks that the sender of a request may read `topic` if it is the dead-letter topic of a lite group. Permission
    /// for the group is not enough, because principals with different lite topics can share the group (SEC-4).
    pub(crate) fn check_lite_dead_letters(&self, call: Call, topic: &str) -> Result<(), Refusal> {
        let group = topic.strip_prefix(DLQ).and_then(|group| self.tables.groups.get(group));
        let Some(parent) = group.and_then(bound_topic) else { return Ok(()) };
        let sender = self.conn_identity(call.conn);
        self.tables.access.permit_topic(&sender, call.code, parent, Actions::SUB.or(Actions::GET))
    }
}

fn unknown_client(group: &str) -> Refusal {
    let reason = format!(
        "this client has no subscription in consumer group [{group}] on this broker; send its lite topics again, then retry"
    );
    Refusal::new(Code::SUBSCRIPTION_NOT_EXIST, reason)
}

fn lite_reply<L>(code: Code, popped_at: Unix, invisible_ms: u64, retries: &[i32], slices: Vec<L>) -> Reply<L> {
    let fields = [
        ("popTime", popped_at.0.to_string()),
        ("invisibleTime", invisible_ms.to_string()),
        ("reviveQid", ORDERLY_REVIVE_QUEUE.to_string()),
        ("orderCountInfo", retries.iter().map(ToString::to_string).collect::<Vec<_>>().join(";")),
    ];
    pop_reply(code, fields.into_iter().filter(|(_, value)| !value.is_empty()), slices)
}
