//! Push consumers: subscriptions and consumer group membership.
//!
//! A consumer is one subscription of a consumer group to a topic. Consumers of the same group share one membership and
//! one subscription to the group's retry topic. `rebalance` assigns the queues, `start` finds their start
//! offsets, `pull` reads them, `deliver` tracks their messages, and `handover` passes them to the next owner.
//!
//! A consumer without a group has a [`Group`] of its own, named [`READER_GROUP`], that brokers never hear about. If it
//! reads a lite topic, its subscription is to the lite topic's light queue.

pub mod ack_window;
pub mod commit;
pub mod decode;
pub mod deliver;
mod dispatch;
pub mod handover;
pub mod health;
pub mod leave;
pub mod lite_group;
pub mod orderly;
pub mod pop;
pub mod pop_outcome;
mod probe;
pub mod process_queue;
pub mod progress;
pub mod pull;
pub mod rebalance;
pub mod received;
pub mod retry;
pub mod running_info;
pub mod start;
pub mod subscribe;
mod suspects;
mod warnings;

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::names::READER_GROUP;
use skylark_core::wire::types::{ConsumerData, ReadMode, Subscription};

use super::config::{Allocation, Handling, StartFrom, SubscribeOptions};
use super::error::{ClientError, ErrorKind};
use super::message::{MessageQueue, TAGS, parse_tags};
use super::route_table::DEFAULT_TOPIC;
use super::timers::Timer;
use super::{AssignId, Client, ConsumerId, GroupId};
use crate::vec_map::{VecMap, VecSet};
use lite_group::LiteSet;
use process_queue::{ANY_QUEUE, ProcessQueue};
use received::Received;

/// Interval between route lookups for a subscribed topic that has no route, in ms. Apache's client waits for its
/// regular 30 s refresh instead.
const MISSING_ROUTE_MS: u64 = 3_000;

/// A consumer group's subscription to one topic.
#[derive(Debug)]
pub(super) struct TopicSubscription {
    /// The consumer that receives the topic's messages. `None` for the group's retry topic, which has no consumer of
    /// its own.
    pub(super) consumer: Option<ConsumerId>,
    pub(super) options: SubscribeOptions,
    /// The lite topics, if the consumer is a member of a lite group.
    lite: Option<LiteSet>,
    /// The offset at which a reader of a lite topic starts, until its queue is assigned.
    start_offset: Option<super::Cursor>,
    /// The number of messages before the end at which a reader of a lite topic starts.
    tail: u32,
    pub(super) tags: Vec<String>,
    pub(super) version: i64,
    pub(super) paused: bool,
    /// Whether the application only waits for its handlers before it unsubscribes.
    is_closing: bool,
    handling: Handling,
    /// Whether a worker takes `handling.retries` from its group's settings.
    has_group_retries: bool,
    /// The time by which the other members have found a topic that was missing, and have reported their filters.
    starts_at: Instant,
    pace: dispatch::Pace,
    /// A bit for each kind of warning that was given.
    warned: u16,
    /// The queues in the topic's first route after subscribing. A queue that appears later contains only messages newer
    /// than the subscription, or the history of a drained broker, so it is read from its start.
    pub(super) initial_queues: Option<VecSet<MessageQueue>>,
    progress: GroupProgress,
    pub(super) assigned: VecMap<MessageQueue, AssignId>,
    pub(super) member_query: MemberQuery,
    /// Whether the assignment changed and the consumer has not been notified yet.
    pub(super) unreported: bool,
    /// The kind of the last reported error, until its cause is gone.
    last_error: Option<ErrorKind>,
}

/// Whether the consumer group had a committed offset in the topic when this client subscribed.
#[derive(Clone, Debug, PartialEq, Eq)]
enum GroupProgress {
    /// Not every broker has answered yet. `without_offset` lists those that have answered.
    Unknown {
        without_offset: Vec<Arc<str>>,
        in_flight: usize,
    },
    /// The group is new, and no member may have recorded its start yet.
    New,
    /// This number of brokers have yet to respond to the request that records the start.
    Starting(usize),
    None,
    Some,
}

/// The state of the request for a consumer group's member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberQuery {
    /// No request is in flight.
    Idle,
    InFlight,
    /// A request is in flight, but the membership changed after it was sent, so it must be repeated.
    Stale,
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) name: Arc<str>,
    pub(super) broadcast: bool,
    pub(super) subs: VecMap<Arc<str>, TopicSubscription>,
    /// The client numbers each version of its heartbeat contents. This is the first version that includes the group's
    /// current subscriptions. A broker has those subscriptions once it has confirmed this version or a later one.
    pub(super) min_version: u64,
    /// State of the rebalance rate limiter. Each rebalance advances this time by `REBALANCE_GAP_MS`. Rebalances are
    /// delayed while it is more than `REBALANCE_BURST` such intervals in the future.
    pub(super) rebalances_until: Instant,
    /// The time until which the consumers pop instead of pull, because a broker has found that the members disagree.
    pops_until: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Consumers {
    pub(super) groups: VecMap<GroupId, Group>,
    by_id: VecMap<ConsumerId, (GroupId, Arc<str>)>,
    pub(super) assigned: VecMap<AssignId, ProcessQueue>,
    /// Consumers that were unsubscribed, and that leave once their acks and nacks have reached the broker. Each has
    /// the time at which it leaves regardless.
    settling: VecMap<ConsumerId, Instant>,
    /// Consumers that are leaving, each with the number of responses that it still waits for.
    leaving: VecMap<ConsumerId, usize>,
    next_group: u32,
    next_consumer: u32,
    pub(super) next_assign: u64,
    next_popped: u64,
    last_version: i64,
}

impl Group {
    /// Returns `true` if the client registers with brokers as a member of this group.
    pub(super) fn is_member(&self) -> bool {
        *self.name != *READER_GROUP
    }

    /// Returns the consumer that receives a message of the subscription `sub`. A message from the retry topic belongs to
    /// the consumer of its original topic, and to any consumer if it names no such topic.
    fn consumer_for(&self, sub: &TopicSubscription, message: &Received) -> Option<ConsumerId> {
        sub.consumer.or_else(|| self.subs.get(&message.topic)?.consumer.or_else(|| self.consumers().next()))
    }

    fn read_mode(&self) -> ReadMode {
        let allocations = || self.subs.values().filter(|sub| sub.consumer.is_some()).map(|sub| sub.options.allocation);
        if self.broadcast || allocations().any(|it| it == Allocation::Own) {
            ReadMode::PullOnly
        } else if allocations().all(|it| it == Allocation::Pop) {
            ReadMode::Pop
        } else {
            ReadMode::Pull
        }
    }

    fn consumers(&self) -> impl Iterator<Item = ConsumerId> {
        self.subs.values().filter_map(|sub| sub.consumer)
    }

    /// Returns `true` if pulls for the subscription are paused. The retry topic is paused when all consumers are.
    fn is_paused(&self, sub: &TopicSubscription) -> bool {
        match sub.consumer {
            Some(_) => sub.paused,
            None => self.subs.values().all(|sub| sub.consumer.is_none() || sub.paused),
        }
    }
}

impl Consumers {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns `true` if the client is a member of a consumer group.
    pub(super) fn has_members(&self) -> bool {
        self.groups.values().any(Group::is_member)
    }

    pub(super) fn ids(&self) -> Vec<ConsumerId> {
        self.by_id.keys().copied().collect()
    }

    pub(super) fn have_all_left(&self) -> bool {
        self.by_id.is_empty() && self.leaving.is_empty()
    }

    pub(super) fn active_and_leaving(&mut self) -> Vec<ConsumerId> {
        self.by_id.keys().chain(self.leaving.keys()).copied().collect()
    }

    pub(super) fn find(&self, consumer: ConsumerId) -> Option<(GroupId, &Arc<str>)> {
        self.by_id.get(&consumer).map(|(group, topic)| (*group, topic))
    }

    pub(super) fn sub(&self, group: GroupId, topic: &str) -> Option<&TopicSubscription> {
        self.groups.get(&group)?.subs.get(topic)
    }

    pub(super) fn sub_mut(&mut self, group: GroupId, topic: &str) -> Option<&mut TopicSubscription> {
        self.groups.get_mut(&group)?.subs.get_mut(topic)
    }

    fn sub_of(&mut self, consumer: ConsumerId) -> Option<&mut TopicSubscription> {
        let (group, topic) = self.by_id.get(&consumer)?;
        self.groups.get_mut(group)?.subs.get_mut(topic)
    }

    /// Returns the subscription to which a queue is assigned.
    fn sub_at(&self, assign: AssignId) -> Option<&TopicSubscription> {
        self.assigned.get(&assign).and_then(|assigned| self.sub(assigned.group, &assigned.queue.topic))
    }

    /// Returns the assignment ID of `queue` if the queue is assigned to this client in the consumer's group.
    pub(super) fn assignment(&self, consumer: ConsumerId, queue: &MessageQueue) -> Option<AssignId> {
        let (group, _) = self.find(consumer)?;
        self.sub(group, &queue.topic)?.assigned.get(queue).copied()
    }

    /// Returns the queues from which a consumer receives messages: those of its topic and of its group's retry topic.
    fn queues_of(&self, consumer: ConsumerId) -> Vec<AssignId> {
        let group = self.find(consumer).and_then(|(group, _)| self.groups.get(&group));
        let subs = group.into_iter().flat_map(|group| group.subs.values());
        let subs = subs.filter(|sub| sub.consumer.is_none_or(|other| other == consumer));
        subs.flat_map(|sub| sub.assigned.values().copied()).collect()
    }

    /// Describes the consumer groups for a heartbeat.
    pub(super) fn describe(&self) -> Vec<ConsumerData> {
        let subscription = |(topic, sub): (&Arc<str>, &TopicSubscription)| Subscription {
            topic: topic.to_string(),
            expression: sub.options.tags.clone(),
            expression_type: sub.options.expression_type().to_string(),
            tags: sub.tags.clone(),
            version: sub.version,
        };
        let from = |group: &Group| {
            let first = group.subs.values().find(|sub| sub.consumer.is_some()).map(|sub| sub.options.from);
            match first {
                None | Some(StartFrom::Last) => "CONSUME_FROM_LAST_OFFSET",
                Some(StartFrom::First) => "CONSUME_FROM_FIRST_OFFSET",
                Some(StartFrom::Time(_)) => "CONSUME_FROM_TIMESTAMP",
            }
        };
        // A lite group subscribes with its own request. Listing its parent topic here would need permission for all of it.
        let data = |group: &Group| ConsumerData {
            group: group.name.to_string(),
            consume_type: "CONSUME_PASSIVELY".to_string(),
            message_model: if group.broadcast { "BROADCASTING" } else { "CLUSTERING" }.to_string(),
            from: from(group).to_string(),
            read_mode: group.read_mode(),
            subscriptions: group.subs.iter().filter(|(_, sub)| sub.lite.is_none()).map(subscription).collect(),
        };
        self.groups.values().filter(|group| group.is_member()).map(data).collect()
    }
}

impl Client {
    /// Stops pulling for a consumer. Messages that were already pulled are still delivered. A pop consumer returns the
    /// messages that arrive while it is paused, so that other members can take them.
    pub fn pause(&mut self, now: Now, consumer: ConsumerId) {
        self.set_paused(consumer, true);
        for assign in self.consumers.queues_of(consumer) {
            self.pop(now, assign);
        }
        self.process_pending(now);
    }

    /// Pauses a consumer that will unsubscribe once its handlers have finished. Until then, no handover takes their queues.
    pub fn begin_close(&mut self, now: Now, consumer: ConsumerId) {
        if let Some(sub) = self.consumers.sub_of(consumer) {
            sub.is_closing = true;
        }
        self.pause(now, consumer);
    }

    /// Records the number of a consumer's handlers, so that the client can warn if some would stay idle.
    pub fn set_concurrency(&mut self, consumer: ConsumerId, concurrency: usize) {
        let Some((group, topic)) = self.consumers.by_id.get(&consumer).cloned() else { return };
        let Some(sub) = self.consumers.sub_mut(group, &topic) else { return };
        sub.handling.concurrency = concurrency;
        if !sub.unreported {
            self.check_assignment(group, &topic);
        }
    }

    /// Resumes pulling after [`Self::pause`], and delivers the released messages again.
    pub fn resume(&mut self, now: Now, consumer: ConsumerId) {
        if !self.consumers.settling.contains_key(&consumer) {
            self.set_paused(consumer, false);
            for assign in self.consumers.queues_of(consumer) {
                self.deliver_queued(now, assign);
                self.pull_next(now, assign);
            }
        }
        self.process_pending(now);
    }

    fn set_paused(&mut self, consumer: ConsumerId, paused: bool) {
        if let Some(sub) = self.consumers.sub_of(consumer) {
            sub.paused = paused;
        }
    }

    /// Returns the consumer's assigned queues whose start offset is known, sorted. A consumer that pops only for the sake
    /// of its group has none.
    pub fn assigned(&self, consumer: ConsumerId) -> impl Iterator<Item = &MessageQueue> {
        let subscription = self.consumers.find(consumer).and_then(|(group, topic)| self.consumers.sub(group, topic));
        let has_started =
            |assign: &AssignId| self.consumers.assigned.get(assign).is_some_and(ProcessQueue::has_started);
        subscription
            .into_iter()
            .filter(|sub| !sub.is_switched())
            .flat_map(|sub| sub.assigned.iter())
            .filter(move |(_, assign)| has_started(assign))
            .map(|(queue, _)| queue)
    }

    pub(super) fn is_consumed(&self, topic: &str) -> bool {
        self.consumers.groups.values().any(|group| group.subs.contains_key(topic))
    }

    // Route and membership changes.

    /// Handles a change in a topic's queues or broker addresses by rebalancing the groups that subscribe to it.
    pub(super) fn on_route_changed(&mut self, now: Now, topic: &Arc<str>) {
        self.record_initial_queues(now, topic);
        if self.consumers.has_members() || **topic == *DEFAULT_TOPIC {
            self.heartbeat_outdated(now);
        }
        if self.awaits_broker(topic) {
            self.timers.set_sooner(now.mono.plus_ms(MISSING_ROUTE_MS), Timer::MissingRoutes);
        }
        let groups = self.groups_of(topic);
        for group in groups {
            self.rebalance_soon(now, group);
        }
    }

    /// Handles a failed route lookup: the topic has no route, or no NameServer was reachable.
    pub(super) fn on_topic_unavailable(&mut self, now: Now, topic: &Arc<str>, error: &ClientError) {
        if error.kind == ErrorKind::NoRoute {
            self.record_initial_queues(now, topic);
        }
        if !self.routes.topic(topic).read.is_empty() {
            return;
        }
        for group in self.groups_of(topic) {
            self.report_consumer_error(group, topic, error);
            if error.kind == ErrorKind::NoRoute {
                self.announce_member(now, group, topic);
            }
            // A producer that starts at the same time may be about to create the topic.
            let is_overdue = |sub: &TopicSubscription| {
                sub.assigned.is_empty() && now.wall.0 - sub.version >= MISSING_ROUTE_MS as i64 / 2
            };
            // A dead-letter topic is normally missing.
            if error.kind == ErrorKind::NoRoute
                && !topic.starts_with("%DLQ%")
                && self.consumers.sub(group, topic).is_some_and(is_overdue)
            {
                self.warn(
                    group,
                    topic,
                    warnings::Warning::MissingTopic,
                    "waits, because no running broker has the topic; check its name, create it, or send to it",
                );
            }
        }
        if self.groups_of(topic).iter().any(|id| self.consumers.sub(*id, topic).is_some_and(|s| s.consumer.is_some())) {
            self.timers.set_sooner(now.mono.plus_ms(MISSING_ROUTE_MS), Timer::MissingRoutes);
        }
    }

    /// Joins a group on the brokers that a send can create a missing topic on.
    ///
    /// A member with a filter does so to keep the first member that finds the topic from skipping its messages. If there
    /// are no such brokers, it will start late. A worker does so to let `skylark status` report the topic, because it
    /// has no retry topic that leads it to a broker.
    fn announce_member(&mut self, now: Now, id: GroupId, topic: &str) {
        let Some(group) = self.consumers.groups.get_mut(&id).filter(|group| !group.broadcast) else { return };
        let Some(sub) = group.subs.get_mut(topic) else { return };
        let has_filter = !matches!(sub.options.tags.trim(), "" | "*");
        if !has_filter && (sub.handling.lease.is_none() || sub.lite.is_some()) {
            return;
        }
        let default = self.routes.topic(DEFAULT_TOPIC);
        if has_filter && default.has_response && default.read.is_empty() {
            sub.starts_at = now.mono.plus_ms(2 * MISSING_ROUTE_MS + 1000);
        }
        self.refresh_route_throttled(now, DEFAULT_TOPIC);
    }

    /// Requests the route of each subscribed topic that has none yet, and schedules another lookup until all of them
    /// exist. A missing retry topic does not schedule another lookup, because the broker creates that topic on the
    /// group's first heartbeat.
    pub(super) fn request_missing_routes(&mut self, now: Now) {
        let subs = self.consumers.groups.values().flat_map(|group| group.subs.iter());
        let topics: Vec<(Arc<str>, bool)> = subs.map(|(topic, sub)| (topic.clone(), sub.consumer.is_some())).collect();
        for (topic, has_consumer) in topics {
            let awaits_broker = self.awaits_broker(&topic);
            if self.routes.topic(&topic).read.is_empty() || awaits_broker {
                self.refresh_route(now, &topic);
                if has_consumer || awaits_broker {
                    self.timers.set_sooner(now.mono.plus_ms(MISSING_ROUTE_MS), Timer::MissingRoutes);
                }
            }
        }
    }

    /// Returns whether a group consumes a topic of which one broker is down. Its queues would otherwise stay unread from its
    /// return until the next periodic refresh.
    fn awaits_broker(&self, topic: &str) -> bool {
        self.routes
            .topics
            .get(topic)
            .is_some_and(|route| route.keys.iter().any(|queue| !route.brokers.contains(&queue.broker)))
            && self.consumers.groups.values().any(|group| group.is_member() && group.subs.contains_key(topic))
    }

    fn groups_of(&self, topic: &str) -> Vec<GroupId> {
        self.consumers.groups.iter().filter(|(_, group)| group.subs.contains_key(topic)).map(|(id, _)| *id).collect()
    }

    fn record_initial_queues(&mut self, now: Now, topic: &Arc<str>) {
        let queues: VecSet<MessageQueue> = self.routes.topic(topic).read.iter().cloned().collect();
        for group in self.consumers.groups.values_mut() {
            if let Some(sub) = group.subs.get_mut(topic) {
                sub.initial_queues.get_or_insert_with(|| queues.clone());
            }
        }
        for group in self.groups_of(topic) {
            self.query_progress(now, group, topic);
        }
    }

    /// Handles a broker's notification that a consumer group's membership changed.
    pub(super) fn on_members_changed(&mut self, now: Now, group: &str) {
        let group_id = self.consumers.groups.iter().find(|(_, existing)| *existing.name == *group).map(|(id, _)| *id);
        if let Some(id) = group_id {
            // The change may move queues to another member, which then fetches the group's committed offsets. Commit
            // first, so that it does not consume acked messages again.
            self.commit_all(now);
            self.rebalance_soon(now, id);
        }
    }

    /// Schedules a rebalance for each consumer group whose subscriptions a broker has just accepted in a heartbeat.
    ///
    /// The client increments a version number whenever its heartbeat's content changes. `version` is the one that the
    /// broker just accepted, and `previous_version` is the one that it had accepted before.
    pub(super) fn on_heartbeat_confirmed(&mut self, now: Now, previous_version: u64, version: u64) {
        let is_newly_confirmed = |group: &Group| group.min_version > previous_version && group.min_version <= version;
        let groups: Vec<GroupId> =
            self.consumers.groups.iter().filter(|(_, group)| is_newly_confirmed(group)).map(|(id, _)| *id).collect();
        for id in groups {
            self.rebalance_soon(now, id);
        }
    }

    /// Reports a refused heartbeat to the consumers that are waiting to register with that broker.
    pub(super) fn on_heartbeat_refused(&mut self, address: &str, error: &ClientError) {
        let mut waiting: Vec<(GroupId, Arc<str>)> = Vec::new();
        let is_waiting =
            |group: &Group| group.is_member() && !self.heartbeats.has_confirmed(address, group.min_version);
        for (id, group) in self.consumers.groups.iter().filter(|(_, group)| is_waiting(group)) {
            let is_hosted = |topic: &&Arc<str>| self.routes.brokers_of(topic).contains(&address);
            waiting.extend(group.subs.keys().filter(is_hosted).map(|topic| (*id, Arc::clone(topic))));
        }
        for (id, topic) in waiting {
            self.report_consumer_error(id, &topic, error);
        }
    }
}

impl TopicSubscription {
    fn new(consumer: Option<ConsumerId>, mut options: SubscribeOptions, version: i64) -> Self {
        // Only the broker evaluates SQL expressions. Tags are also checked here, because the broker compares only their
        // hashes.
        let tags = if options.sql { Vec::new() } else { parse_tags(&options.tags) };
        if tags.is_empty() && !options.sql {
            options.tags = "*".to_string();
        }
        // The group's progress matters only if `from` can skip messages, and only if the group stores offsets.
        let progress = if options.from == StartFrom::First || options.broadcast || consumer.is_none() {
            GroupProgress::None
        } else {
            GroupProgress::Unknown { without_offset: Vec::new(), in_flight: 0 }
        };
        Self {
            consumer,
            progress,
            options,
            lite: None,
            start_offset: None,
            tail: 0,
            tags,
            version,
            paused: false,
            is_closing: false,
            handling: Handling::default(),
            has_group_retries: false,
            starts_at: Instant(0),
            pace: dispatch::Pace::default(),
            warned: 0,
            initial_queues: None,
            assigned: VecMap::new(),
            member_query: MemberQuery::Idle,
            // The first assignment is reported even if it is empty, because it signals that the consumer has joined its
            // group.
            unreported: true,
            last_error: None,
        }
    }

    fn is_worker(&self) -> bool {
        self.handling.lease.is_some()
    }

    /// Returns whether the consumer pops instead of pulling, because the members of its group disagree.
    fn is_switched(&self) -> bool {
        self.options.allocation != Allocation::Pop && self.assigned.keys().any(|queue| queue.id == ANY_QUEUE)
    }

    /// Returns each assigned queue's share of `prefetch_bytes`. Equal shares keep a blocked queue from stalling others.
    fn bytes_per_queue(&self) -> usize {
        (self.options.prefetch_bytes / self.assigned.len().max(1)).max(1)
    }

    /// Returns `true` if the message matches the subscribed tags. The broker compares only tag hashes, which can
    /// collide.
    pub(super) fn matches(&self, message: &Received) -> bool {
        self.tags.is_empty() || message.property(TAGS).is_some_and(|tag| self.tags.iter().any(|wanted| wanted == tag))
    }
}
