//! Gives each retry topic one owner, and moves waiting retries to the topic that their group reads.
//!
//! Pull consumers read `%RETRY%GROUP`. Pop and gRPC consumers read a *pop retry topic* for each of their topics. It has
//! Apache's name `%RETRY%GROUP_TOPIC`, unless another group has a claim on that name, and otherwise a unique one. The
//! owner of Apache's name follows from the consumer offsets, so it needs no state of its own.
//!
//! Invariants:
//! - Access to a pop retry topic needs permission for its group and its topic, and no producer can write to it (SEC-4).
//! - The offset that passes a moved retry is saved only after its copy (DEL-1).

use super::retry::dead_letter_plan;
use crate::Broker;
use crate::messaging::deferred::deliver::{DELIVERY_COST, DeliveryBudget};
use crate::state::deferred::Blocked;
use crate::state::deferred::DeliveryPlan;
use crate::state::tables::deleted::MAX_DELETED;
use crate::state::tables::group_attributes::bound_topic;
use crate::state::tables::offsets::ConsumerOffsets;
use crate::state::tables::topics::{DLQ, RETRY};
use skylark_core::auth::Actions;
use skylark_core::ids::{Call, ConnId};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::properties::{self, ORIGIN_GROUP, RETRY_TOPIC};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::{pop_retry_topics, retried_topic};
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::{Admin, Pop, Request};
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

/// The time without a pop after which a pop retry topic has no reader, in ms. A long poll lasts at most a minute.
const READER_IDLE_MS: u64 = 70_000;

/// The in-memory state of retry topics.
#[derive(Debug, Default)]
pub struct RetryTopics {
    /// The connection and the time of the latest pop on each pop retry topic.
    readers: OrdMap<TopicKey, (ConnId, Instant)>,
    /// The (group, retry topic) pairs whose retries must move.
    moves: OrdSet<(String, String)>,
}

impl<S: Store> Broker<S> {
    /// Returns the name of a group's pop retry topic for `topic`.
    pub(crate) fn pop_retry_topic(&self, group: &str, topic: &str) -> String {
        let [shared, unique] = pop_retry_topics(group, topic);
        let namesake = &shared[RETRY.len()..];
        let has_claim = |other: &str| other != group && (other == namesake || retried_topic(&shared, other).is_some());
        // `skylark dlq resend` reaches the topic through a temporary group of that name, which cannot consume.
        let is_taken = self.tables.topics.get(&unique).is_some()
            || self.tables.groups.get(namesake).is_some_and(|group| group.consume_enable)
            || self.tables.offsets.groups_of_topic(&shared).any(has_claim);
        if is_taken { unique } else { shared }
    }

    /// Creates a group's pop retry topic for `topic` if necessary, with the offset that makes the group its owner.
    pub(super) fn claim_retry_topic(&mut self, now: Now, group: &str, topic: &str) -> Result<String, Refusal> {
        let name = self.pop_retry_topic(group, topic);
        self.ensure_topic(now, &name, 1)?;
        if self.tables.offsets.queue_offsets(group, &name).is_none() {
            self.tables.offsets.try_commit(self.config.max_offsets, group, &name, 0, 0)?;
        }
        Ok(name)
    }

    /// Records that a connection pops from one of a group's pop retry topics.
    pub(super) fn on_retry_reader(&mut self, conn: ConnId, group: &str, retry: TopicKey) {
        if self.retry_topics.readers.insert(retry, (conn, self.now.mono)).is_none_or(|last| !self.is_reading(last)) {
            self.find_stranded_retries(group);
        }
    }

    /// Like [`Self::retry_owners`], but a group keeps its own retry topic if it has consumed from it.
    fn exclusive_owners<'a>(&'a self, name: &'a str) -> Vec<(&'a str, &'a str)> {
        if self.has_namesake_offsets(name) { Vec::new() } else { self.retry_owners(name) }
    }

    fn has_namesake_offsets(&self, name: &str) -> bool {
        name.strip_prefix(RETRY).is_some_and(|group| self.tables.offsets.queue_offsets(group, name).is_some())
    }

    /// Checks a request that reads or changes a retry or dead-letter topic.
    #[inline]
    pub(crate) fn check_group_topic_request(&mut self, call: Call, request: &Request<'_>) -> Result<(), Refusal> {
        let (topic, group) = match request {
            Request::Pull(pull) => (pull.topic, pull.group),
            Request::UpdateOffset { group, queue, .. }
            | Request::Pop(Pop::Receive { group, queue, .. } | Pop::Peek { group, queue, .. }) => (queue.topic, *group),
            Request::Admin(Admin::ResetOffset { group, topic, .. }) if retried_topic(topic, group).is_none() => {
                (*topic, *group)
            }
            Request::QueryMessage(query) => (query.topic, ""),
            Request::SendBack { origin_topic: topic, .. } | Request::Admin(Admin::DeleteTopic { topic }) => {
                (*topic, "")
            }
            Request::UpdateTopic { config } => (&*config.name, ""),
            _ => return Ok(()),
        };
        if !topic.starts_with('%') {
            return Ok(());
        }
        self.check_group_topic(call, topic)?;
        if topic.strip_prefix(RETRY) == Some(group) { self.reserve_own_retry_topic(topic) } else { Ok(()) }
    }

    /// Checks the permissions that a topic needs beyond those for its name: the group and the topic of a pop retry topic,
    /// and the parent topic of a lite group's dead letters, because principals with different lite topics share that group.
    pub(crate) fn check_group_topic(&self, call: Call, name: &str) -> Result<(), Refusal> {
        let permit = |topic: &str| {
            self.tables.access.permit_topic(
                &self.conn_identity(call.conn),
                call.code,
                topic,
                Actions::SUB.or(Actions::GET),
            )
        };
        let lite_group = name.strip_prefix(DLQ).and_then(|group| self.tables.groups.get(group));
        lite_group.and_then(bound_topic).map_or(Ok(()), permit)?;
        let owners = self.exclusive_owners(name);
        owners
            .into_iter()
            .try_for_each(|(group, topic)| permit(topic).and_then(|()| permit(&format!("{RETRY}{group}"))))
    }

    /// Refuses a group's use of its retry topic `name` until the pop retries of other groups have moved out.
    pub(crate) fn reserve_own_retry_topic(&mut self, name: &str) -> Result<(), Refusal> {
        let owners: Vec<String> = self.exclusive_owners(name).into_iter().map(|(group, _)| group.into()).collect();
        if owners.is_empty() {
            return Ok(());
        }
        for group in owners {
            self.find_stranded_retries(&group);
        }
        let remark =
            format!("topic [{name}] holds the pop retries of another consumer group; use it after they have moved");
        Err(Refusal::new(Code::SYSTEM_BUSY, remark))
    }

    /// Refuses a producer's message for a pop retry topic.
    #[cold]
    pub(crate) fn check_not_pop_retry_topic(&self, name: &str) -> Result<(), Refusal> {
        if self.exclusive_owners(name).is_empty() {
            return Ok(());
        }
        let remark =
            format!("topic [{name}] holds pop retries, which only the broker writes; send to the original topic");
        Err(Refusal::new(Code::NO_PERMISSION, remark))
    }

    /// Returns the pop retry topics of the given (group, topic) pairs that exist and that no other group has read.
    pub(crate) fn owned_retry_topics<'a>(&self, pairs: impl Iterator<Item = (&'a str, &'a str)>) -> OrdSet<String> {
        let names = pairs.flat_map(|(group, topic)| {
            let all = pop_retry_topics(group, topic).into_iter().chain([format!("{RETRY}{group}+{topic}")]);
            all.filter(move |name| {
                let namesake = self.tables.groups.get(&name[RETRY.len()..]);
                let mut readers = self.tables.offsets.groups_of_topic(name).peekable();
                self.tables.topics.get(name).is_some()
                    && (namesake.is_none() || readers.peek().is_some())
                    && readers.all(|reader| reader == group)
            })
        });
        names.collect()
    }

    /// Looks for the stranded retries of all connected groups.
    pub(crate) fn scan_retry_topics(&mut self) {
        let mut groups: Vec<String> = self.clients.groups.all_consumers().map(|(name, _)| name.into()).collect();
        // A pop consumer needs no heartbeat.
        for (key, _) in self.retry_topics.readers.iter().filter(|(_, reader)| self.is_reading(**reader)) {
            groups.extend(
                self.retry_owners(self.log.queues().topic_name(*key)).into_iter().map(|(group, _)| group.into()),
            );
        }
        for group in groups {
            self.find_stranded_retries(&group);
        }
    }

    /// Schedules the move of a group's retries that wait in a topic that its consumers do not read.
    fn find_stranded_retries(&mut self, group: &str) {
        if self.is_slave() {
            return;
        }
        let own = format!("{RETRY}{group}");
        let names =
            self.tables.offsets.topics(group).into_iter().filter(|name| name.starts_with(RETRY) && *name != own);
        let stranded = names.chain([&*own]).filter(|name| self.is_stranded(group, name));
        let moves: Vec<_> = stranded.map(|name| (group.into(), name.into())).collect();
        if !moves.is_empty() {
            self.retry_topics.moves.extend(moves);
            self.deferred.request_rescan();
        }
    }

    fn is_stranded(&self, group: &str, name: &str) -> bool {
        let Some(topic) = retried_topic(name, group) else {
            let is_popping = |name: &&str| retried_topic(name, group).is_some() && self.has_pop_reader(name);
            return name.strip_prefix(RETRY) == Some(group)
                && self.has_waiting_retries(group, name)
                && !self.pulls_own_retries(group)
                && self.exclusive_owners(name).is_empty()
                && self.tables.offsets.topics(group).iter().any(is_popping);
        };
        if name == self.pop_retry_topic(group, topic) {
            self.has_waiting_retries(group, name) && self.pulls_only(group, topic)
        } else {
            self.has_waiting_retries(group, name) || !self.has_namesake_offsets(name) && !name.contains('+')
        }
    }

    /// Returns a group's own retry topic if retries wait there and the group has never committed an offset in it.
    pub(crate) fn uncommitted_retry_topic(&self, group: &str) -> Option<String> {
        Some(format!("{RETRY}{group}")).filter(|name| {
            !self.has_namesake_offsets(name)
                && self.has_waiting_retries(group, name)
                && self.retry_owners(name).is_empty()
        })
    }

    fn has_waiting_retries(&self, group: &str, name: &str) -> bool {
        let Some(key) = self.tables.topics.get(name).map(|topic| topic.key) else { return false };
        (0..self.log.queues().queue_count(key)).any(|id| self.next_retry(group, key, id).is_some())
    }

    /// Returns the offset of the first message in a queue that a group has not committed, if any.
    pub(super) fn next_retry(&self, group: &str, key: TopicKey, id: u32) -> Option<u64> {
        let name = self.log.queues().topic_name(key);
        let bounds = self.known_bounds(key, id);
        let first = bounds.min.max(self.tables.deleted.first_offset(name, id));
        Some(first.max(self.tables.offsets.get(group, name, id).unwrap_or(0) as u64)).filter(|next| *next < bounds.max)
    }

    fn subscribes(&self, group: &str, topic: &str) -> bool {
        self.clients.groups.consumers(group).is_some_and(|group| group.subscription(topic).is_some())
    }

    fn has_pop_reader(&self, name: &str) -> bool {
        let reader = self.tables.topics.get(name).and_then(|topic| self.retry_topics.readers.get(&topic.key));
        reader.is_some_and(|reader| self.is_reading(*reader))
    }

    fn is_reading(&self, (conn, at): (ConnId, Instant)) -> bool {
        self.clients.addrs.contains_key(&conn) && self.now.mono.ms_since(at) < READER_IDLE_MS
    }

    /// Returns whether a member reads a group's own retry topic. Beside members that pop, its queues can be assigned to
    /// one of those.
    fn pulls_own_retries(&self, group: &str) -> bool {
        let name = format!("{RETRY}{group}");
        let members = self.clients.groups.consumers(group);
        let has_poppers = members.is_some_and(|it| it.must_pop || it.profiles().any(|profile| !profile.pulls));
        let is_owned = |(key, queues)| (0..queues).all(|id| self.is_owned(group, (key, id)));
        self.subscribes(group, &name) && (!has_poppers || self.read_queues(&name).is_some_and(is_owned))
    }

    /// Returns whether a group has pull consumers of `topic` and of its own retry topic, and no pop consumer of `topic`.
    fn pulls_only(&self, group: &str, topic: &str) -> bool {
        self.subscribes(group, topic)
            && self.pulls_own_retries(group)
            && !self.tables.modes.get(topic, group).pop
            && !self.has_pop_reader(&self.pop_retry_topic(group, topic))
    }

    /// Runs the scheduled moves.
    pub(crate) fn move_retries(&mut self, now: Now, budget: &mut DeliveryBudget) -> Result<Option<Instant>, Blocked> {
        while let Some((group, name)) = self.retry_topics.moves.first().cloned() {
            if self.is_stranded(&group, &name) && self.move_topic(now, &group, &name, budget)? {
                self.release_shared_name(now, &group, &name);
            }
            self.retry_topics.moves.remove(&(group, name));
        }
        Ok(None)
    }

    /// Moves a group's retries out of the topic `name`. Returns `false` if their destination cannot be created.
    fn move_topic(&mut self, now: Now, group: &str, name: &str, budget: &mut DeliveryBudget) -> Result<bool, Blocked> {
        let Some(key) = self.tables.topics.get(name).map(|topic| topic.key) else { return Ok(false) };
        // The consumers of the topic's in-flight messages can still acknowledge them, unless the topic has a new name.
        let keeps_popped = retried_topic(name, group).is_some_and(|topic| self.pop_retry_topic(group, topic) == name);
        let next_retry = |broker: &Self, id| {
            let start = broker.tables.offsets.pull_start(group, name, id).filter(|_| keeps_popped).unwrap_or(0) as u64;
            Some(broker.next_retry(group, key, id)?.max(start)).filter(|next| *next < broker.known_bounds(key, id).max)
        };
        for id in 0..self.log.queues().queue_count(key) {
            while let Some(offset) = next_retry(self, id) {
                budget.spend(DELIVERY_COST)?;
                let unit = self.read_cq_unit((key, id), offset)?;
                let mut result = Ok(());
                if unit.size > 0 {
                    self.deliver_record(now, unit.at, unit.size, budget, |broker, record| {
                        broker.move_plan(now, group, record).map_err(|refusal| result = Err(refusal)).ok()?
                    })?;
                }
                let offsets = &mut self.tables.offsets;
                let max = self.config.max_offsets;
                offsets.required_flush_pos = self.log.end();
                offsets.take_reset(group, name, id);
                let commit = if keeps_popped { ConsumerOffsets::try_advance } else { ConsumerOffsets::try_commit };
                if result.and_then(|()| commit(offsets, max, group, name, id, offset as i64 + 1)).is_err() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns where a retry of `group` goes, or `None` if it belongs to another group or to a deleted topic.
    fn move_plan(&mut self, now: Now, group: &str, record: &Record<'_>) -> Result<Option<DeliveryPlan>, Refusal> {
        let get = |name| properties::get(record.properties, name);
        let source = retried_topic(record.topic, group);
        let topic = get(RETRY_TOPIC).unwrap_or_default();
        let is_foreign = source.is_some_and(|source| {
            source != topic || self.has_namesake_offsets(record.topic) && get(ORIGIN_GROUP) != Some(group)
        });
        if is_foreign || self.tables.deleted.was_deleted_after(topic, record.position) {
            return Ok(None);
        }
        let to = if source.is_some() && self.pulls_only(group, topic) {
            let own = format!("{RETRY}{group}");
            self.reserve_own_retry_topic(&own)?;
            own
        } else if self.tables.topics.get(topic).is_some() && !topic.starts_with(RETRY) {
            self.claim_retry_topic(now, group, topic)?
        } else {
            return Ok(Some(dead_letter_plan(group, record, 0, None)));
        };
        let added = Vec::from([(ORIGIN_GROUP, group.to_owned().into())]);
        Ok(Some(DeliveryPlan { topic: Some(to.into()), added, ..DeliveryPlan::default() }))
    }

    /// Empties the topic `name` for its next owner, once all pop retries have moved to topics with unique names.
    fn release_shared_name(&mut self, now: Now, group: &str, name: &str) {
        let Some(topic) = retried_topic(name, group).filter(|topic| self.pop_retry_topic(group, topic) != name) else {
            return;
        };
        let mut owners: Vec<(String, String)> =
            self.retry_owners(name).into_iter().map(|(a, b)| (a.into(), b.into())).collect();
        if self.claim_retry_topic(now, group, topic).is_err() {
            return;
        }
        // Parked pops would continue to read the old topic.
        let parked = self.parked.pops.take_selected(None, &|pop| pop.group == group);
        self.wake_pops(now, parked);
        owners.retain(|(other, topic)| {
            self.has_waiting_retries(other, name)
                || self.tables.topics.get(&pop_retry_topics(other, topic)[1]).is_none()
        });
        if owners.is_empty() && !self.has_namesake_offsets(name) && self.tables.deleted.len() < MAX_DELETED {
            self.drop_topics(now, &[name.into()].into());
            if self.tables.groups.get(&name[RETRY.len()..]).is_some() {
                _ = self.ensure_topic(now, name, 1);
            }
        }
        self.retry_topics.moves.extend(owners.into_iter().map(|(other, _)| (other, name.into())));
    }
}
