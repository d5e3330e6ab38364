//! Rebalancing: allocates a topic's queues to the members of a consumer group.
//!
//! A member requests the group's member list from a broker when it joins, when the membership or a route changes, and
//! every 20 s. All members compute the allocation from the same sorted lists, so they agree without coordination.
//!
//! Members with different filters or topics would skip each other's messages. A broker then tells them to pop instead.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::ConsumerIds;
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::is_light;
use skylark_core::wire::request::Request;
use skylark_core::wire::response::Response;
use skylark_core::{allocate, sorted};

use super::MemberQuery;
use super::process_queue::{ANY_QUEUE, ProcessQueue};
use super::warnings::Warning;
use crate::config::Allocation;
use crate::connections::Urgency;
use crate::error::{ClientError, ErrorKind};
use crate::message::MessageQueue;
use crate::timers::Timer;
use crate::{AssignId, Client, ConsumerId, Cursor, Event, GroupId, Purpose, refused};

/// Minimum average interval between rebalances of a consumer group, in ms.
const REBALANCE_GAP_MS: u64 = 100;
/// Number of rebalances that may run back to back before `REBALANCE_GAP_MS` applies.
const REBALANCE_BURST: u64 = 8;
/// Delay before reading a newly assigned queue, in ms. It lets a previous owner that uses no claims commit its offset,
/// which avoids consuming messages twice.
const HANDOVER_MS: u64 = 50;
/// Delay before a failed rebalance is retried, in ms.
const REBALANCE_RETRY_MS: u64 = 1_000;
/// Time for which a member pops after a broker has last asked for that, in ms. It spans two regular rebalances.
const POP_MS: u64 = 45_000;

impl Client {
    /// Rebalances a consumer group after a change, subject to a rate limit. The first few changes are handled
    /// immediately, because two members may read the same queue until the rebalance has run. Further changes are
    /// delayed, because each change makes every member request the member list.
    pub(crate) fn rebalance_soon(&mut self, now: Now, id: GroupId) {
        let Some(group) = self.consumers.groups.get(&id) else { return };
        let earliest = Instant(group.rebalances_until.0.saturating_sub(REBALANCE_BURST * REBALANCE_GAP_MS * 1_000));
        if earliest > now.mono {
            self.timers.set_sooner(earliest, Timer::Rebalance(id));
        } else {
            self.rebalance(now, id);
        }
    }

    pub(crate) fn rebalance(&mut self, now: Now, id: GroupId) {
        self.timers.set(now.mono.plus_ms(self.config.rebalance_interval), Timer::Rebalance(id));
        let Some(group) = self.consumers.groups.get_mut(&id) else { return };
        group.rebalances_until = group.rebalances_until.max(now.mono).plus_ms(REBALANCE_GAP_MS);
        for topic in group.subs.keys().cloned().collect::<Vec<_>>() {
            self.rebalance_topic(now, id, &topic);
        }
    }

    /// Starts rebalancing one topic by requesting the group's member list. Broadcast and pop consumers read all queues
    /// and skip the request.
    fn rebalance_topic(&mut self, now: Now, id: GroupId, topic: &Arc<str>) {
        let Some(route) = self.routes.topics.get(topic).filter(|route| !route.read.is_empty()) else { return };
        let Some(group) = self.consumers.groups.get_mut(&id) else { return };
        let is_member = group.is_member();
        let Some(sub) = group.subs.get_mut(topic) else { return };
        if sub.member_query != MemberQuery::Idle {
            sub.member_query = MemberQuery::Stale;
            return;
        }
        if now.mono < sub.starts_at {
            return self.timers.set_sooner(sub.starts_at, Timer::Rebalance(id));
        }
        if !is_member {
            let all = route.read.clone();
            return self.apply_allocation(now, id, topic, &all, 0);
        }
        let brokers = self.routes.brokers_of(topic);
        let mut candidates: Vec<&str> =
            brokers.into_iter().filter(|address| self.heartbeats.has_confirmed(address, group.min_version)).collect();
        // Prefer brokers with which this client has been registered for a full route refresh interval. Other members
        // may not have discovered a new broker yet, so its member list can be incomplete, and this client would take
        // over their queues.
        let is_established = |address: &&str| self.heartbeats.registered_ms(address, now) >= self.config.route_interval;
        if candidates.iter().any(is_established) {
            candidates.retain(is_established);
        }
        let Some(address) = candidates.get(self.random.below(candidates.len())).map(ToString::to_string) else {
            self.heartbeat_outdated(now);
            self.timers.set_sooner(now.mono.plus_ms(REBALANCE_RETRY_MS), Timer::Rebalance(id));
            return;
        };
        if sub.options.reads_all_queues() {
            let all =
                if sub.options.allocation == Allocation::Pop { any_queues(&route.read) } else { route.read.clone() };
            return self.apply_allocation(now, id, topic, &all, 0);
        }
        sub.member_query = MemberQuery::InFlight;
        let name = group.name.clone();
        let purpose = Purpose::Members { group: id, topic: topic.clone() };
        let request = Request::ConsumerList { group: &name };
        self.send_request(now, &address, &request, self.config.request_timeout, Urgency::Background, purpose);
    }

    pub(crate) fn on_members_response(&mut self, now: Now, id: GroupId, topic: &Arc<str>, response: &Response<'_>) {
        let Some(sub) = self.consumers.sub_mut(id, topic) else { return };
        let is_stale = core::mem::replace(&mut sub.member_query, MemberQuery::Idle) == MemberQuery::Stale;
        self.allocate_queues(now, id, topic, response);
        if is_stale {
            self.rebalance_topic(now, id, topic);
        }
    }

    fn allocate_queues(&mut self, now: Now, id: GroupId, topic: &Arc<str>, response: &Response<'_>) {
        let Some(group) = self.consumers.groups.get_mut(&id) else { return };
        let Some(sub) = group.subs.get(topic) else { return };
        let mut members = match ConsumerIds::decode(response.body) {
            Ok(ConsumerIds { ids, must_pop }) if response.is_success() => {
                group.pops_until = if must_pop == Some(true) { now.mono.plus_ms(POP_MS) } else { group.pops_until };
                ids
            }
            // The broker reports "no consumer for this group" as `SYSTEM_ERROR`. It has lost this client's
            // registration.
            _ if response.code == Code::SYSTEM_ERROR => Vec::new(),
            Ok(_) => {
                let error = refused("cannot list the consumer group's members", response);
                self.on_members_failed(now, id, topic, &error);
                return;
            }
            Err(cause) => {
                let message = format!("malformed member list for group '{}': {cause}", group.name);
                self.on_members_failed(now, id, topic, &ClientError::new(ErrorKind::Malformed, message));
                return;
            }
        };
        sorted::sort(&mut members);
        members.dedup();
        if members.binary_search(&self.config.client_id).is_err() {
            // The broker does not list this client. Keep the current queues, register again and retry.
            self.heartbeat_all(now);
            self.timers.set_sooner(now.mono.plus_ms(REBALANCE_RETRY_MS), Timer::Rebalance(id));
            return;
        }
        let Some(route) = self.routes.topics.get(topic) else { return };
        if now.mono < group.pops_until {
            // The broker moves the waiting retries to the topics that pops read.
            let allocation = if sub.consumer.is_some() { any_queues(&route.read) } else { Vec::new() };
            return self.apply_allocation(now, id, topic, &allocation, 0);
        }
        let handover = if members.len() > 1 { HANDOVER_MS } else { 0 };
        let queues = &route.read;
        let client_id = &self.config.client_id;
        let names: Vec<&str> = members.iter().map(String::as_str).collect();
        let allocation = match sub.options.allocation {
            Allocation::Average => allocate::average(queues, &names, client_id).to_vec(),
            Allocation::Circle => allocate::circle(queues, &names, client_id),
            Allocation::Hash => allocate::consistent(queues, &names, client_id, MessageQueue::to_java_string),
            // Pop consumers never request the member list.
            Allocation::Pop => return,
            Allocation::Own => {
                // The retry topic is hidden from the application, so it always uses the average strategy.
                let Some(consumer) = sub.consumer else {
                    let allocation = allocate::average(queues, &names, client_id).to_vec();
                    return self.apply_allocation(now, id, topic, &allocation, handover);
                };
                self.events.push_back(Event::Allocate { consumer, queues: queues.clone(), members });
                return;
            }
        };
        if allocation.is_empty() && !queues.is_empty() {
            let text = format!(
                "is idle, because the group's other members have all {} queues; add queues with `skylark topic update`, or use a worker",
                queues.len()
            );
            self.warn(id, topic, Warning::IdleMember, &text);
        }
        self.apply_allocation(now, id, topic, &allocation, handover);
    }

    /// Makes a group's consumers pop, after a broker has refused a pull.
    pub(super) fn switch_to_pop(&mut self, now: Now, id: GroupId) {
        let Some(group) = self.consumers.groups.get_mut(&id) else { return };
        if core::mem::replace(&mut group.pops_until, now.mono.plus_ms(POP_MS)) <= now.mono {
            self.rebalance_soon(now, id);
        }
    }

    /// Sets a consumer's queues in response to [`Event::Allocate`]. Queues that are not in the topic's route are
    /// ignored.
    pub fn assign_queues(&mut self, now: Now, consumer: ConsumerId, queues: &[MessageQueue]) {
        if let Some((group, topic)) = self.consumers.find(consumer).map(|(group, topic)| (group, topic.clone())) {
            let route = self.routes.topic(&topic);
            let allocation: Vec<MessageQueue> =
                route.read.iter().filter(|queue| queues.contains(queue)).cloned().collect();
            self.apply_allocation(now, group, &topic, &allocation, HANDOVER_MS);
        }
        self.process_pending(now);
    }

    pub(crate) fn on_members_failed(&mut self, now: Now, id: GroupId, topic: &Arc<str>, error: &ClientError) {
        let Some(sub) = self.consumers.sub_mut(id, topic) else { return };
        sub.member_query = MemberQuery::Idle;
        self.timers.set_sooner(now.mono.plus_ms(REBALANCE_RETRY_MS), Timer::Rebalance(id));
        self.report_consumer_error(id, topic, error);
        self.refresh_route_throttled(now, topic);
    }

    /// Revokes the queues that are not in `allocation`. Starts reading newly assigned queues after `handover` ms,
    /// which gives their previous owner time to commit.
    fn apply_allocation(
        &mut self,
        now: Now,
        id: GroupId,
        topic: &Arc<str>,
        allocation: &[MessageQueue],
        handover: u64,
    ) {
        let Some(sub) = self.consumers.sub(id, topic) else { return };
        let mut has_revoked = false;
        // A lite topic keeps its offsets when its home moves, so its reader keeps its position.
        let reader = sub.assigned.values().next().filter(|_| is_light(topic));
        let cursor = reader.and_then(|assign| self.consumers.assigned.get(assign)?.window.as_ref()).map(|window| {
            let offset = window.commit_offset();
            let last = window.last_read.filter(|(last, _)| *last + 1 == offset as i64);
            Cursor { offset, stored: last.map(|(_, stored)| stored) }
        });
        for (queue, assign) in sub.assigned.iter().map(|(queue, assign)| (queue.clone(), *assign)).collect::<Vec<_>>() {
            if allocation.contains(&queue) {
                self.cancel_revoke(now, assign);
            } else if self.revoke(now, assign) {
                self.remove_queue(now, id, &queue);
                has_revoked = true;
            }
        }
        self.clear_consumer_error(id, topic);
        let Some(sub) = self.consumers.sub_mut(id, topic) else { return };
        // An ack does not say whether its message was pulled or popped, so one kind of queue must be released first.
        let is_new = |queue: &&MessageQueue| {
            !sub.assigned.contains_key(queue)
                && sub.assigned.keys().next().is_none_or(|old| (old.id == ANY_QUEUE) == (queue.id == ANY_QUEUE))
        };
        let new: Vec<MessageQueue> = allocation.iter().filter(is_new).cloned().collect();
        sub.unreported |= !new.is_empty();
        for queue in new {
            self.consumers.next_assign += 1;
            let assign = AssignId(self.consumers.next_assign);
            let Some(sub) = self.consumers.sub_mut(id, topic) else { return };
            let pops = queue.id == ANY_QUEUE;
            let skips_commits = pops || sub.options.reads_all_queues();
            let ordered = sub.options.ordered && !pops;
            let is_same = |other: &MessageQueue| *other == queue || pops && other.broker == queue.broker;
            let existed = sub.initial_queues.as_ref().is_none_or(|initial| initial.iter().any(is_same));
            sub.assigned.insert(queue.clone(), assign);
            let mut assigned = ProcessQueue::new(id, queue, existed, skips_commits, ordered);
            assigned.resume_at = sub.start_offset.take().or(cursor);
            self.consumers.assigned.insert(assign, assigned);
            // Normally the consumer waits `handover` ms, so that the queue's previous owner can commit its offset. An
            // ordered queue needs no wait, because the previous owner holds the queue lock until it has committed.
            if handover == 0 || ordered {
                self.find_start(now, assign);
            } else {
                self.timers.set(now.mono.plus_ms(handover), Timer::Queue(assign));
            }
        }
        self.report_assignment(id, topic, has_revoked);
    }

    /// Emits [`Event::Assigned`] if the assignment has changed.
    ///
    /// The event is delayed until every assigned queue has a start offset. This guarantees that the consumer receives
    /// any message that is sent after the event. `force` skips the delay, and is used when queues were revoked.
    pub(crate) fn report_assignment(&mut self, id: GroupId, topic: &str, force: bool) {
        let Some(sub) = self.consumers.sub(id, topic) else { return };
        let Some(consumer) = sub.consumer.filter(|_| sub.unreported) else { return };
        let queues: Vec<MessageQueue> = self.assigned(consumer).cloned().collect();
        let all_started =
            sub.assigned.values().all(|it| self.consumers.assigned.get(it).is_some_and(ProcessQueue::has_started));
        if all_started || force {
            self.events.push_back(Event::Assigned { consumer, queues });
        }
        if let Some(sub) = self.consumers.sub_mut(id, topic) {
            sub.unreported = !all_started;
        }
        if all_started {
            self.check_assignment(id, topic);
        }
    }
}

/// Returns one queue with the ID [`ANY_QUEUE`] for each broker of a sorted list.
fn any_queues(queues: &[MessageQueue]) -> Vec<MessageQueue> {
    let mut all: Vec<MessageQueue> =
        queues.iter().map(|queue| MessageQueue { id: ANY_QUEUE, ..queue.clone() }).collect();
    all.dedup();
    all
}
