//! Offset requests: a queue's minimum and maximum offset, offset lookup by time, and committed consumer offsets.

use super::restart::PositionCheck;
use crate::commit::IfUnsaved;
use crate::state::refusals::not_master;
use crate::state::source::Source;
use crate::{Broker, HandlerResult};
use skylark_core::ids::Call;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::addressed_topic;
use skylark_core::wire::names::BRIDGE_GROUP_PREFIX;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Boundary, Claim, LastRead, QueueRef};
use skylark_store::consume_queue::{OffsetRange, TopicKey};
use skylark_store::{CacheMiss, Store};

/// An offset or timestamp lookup in one queue. After a cache miss, the lookup is retried once the data is loaded from
/// storage.
#[derive(Clone, Debug)]
struct OffsetSearch {
    call: Call,
    source: Source,
    kind: SearchKind,
    probes: Probes,
}

/// The progress of [`Broker::start_group`], which continues after a cache miss.
struct GroupStart {
    call: Call,
    group: String,
    topic: String,
    at: Option<Unix>,
    /// The number of queues that remain.
    queues: u32,
    probes: Probes,
}

/// The store times that a search by time has read so far, by queue offset.
pub(crate) type Probes = OrdMap<u64, Option<Unix>>;

impl OffsetSearch {
    const fn new(call: Call, source: Source, kind: SearchKind) -> Self {
        Self { call, source, kind, probes: OrdMap::new() }
    }
}

#[derive(Clone, Copy, Debug)]
enum SearchKind {
    Offset(Unix, Boundary),
    MinOffset,
    EarliestTime,
    /// The initial offset for a consumer group that has no committed offset.
    InitialOffset,
}

/// The target of an offset reset. `queue_id` is -1 for all queues, and `offset` is -1 to reset by time.
#[derive(Clone, Copy, Debug)]
pub struct ResetTarget {
    pub queue_id: i32,
    pub offset: i64,
    /// The Unix time in milliseconds to reset to. A negative value means the end of the queue.
    pub at: i64,
    /// Whether the reset may move offsets forward as well as backward. Applies only if the consumers perform the reset,
    /// not the broker.
    pub force: bool,
}

impl<S: Store> Broker<S> {
    /// Looks up a queue and returns its topic's internal id, its queue id and its offset range. Fails if the queue is
    /// neither a read queue nor a write queue of the topic.
    pub(crate) fn resolve_queue(&self, queue: QueueRef<'_>) -> Result<(TopicKey, u32, OffsetRange), Refusal> {
        let topic = self.existing_topic(queue.topic)?;
        let count = topic.config.read_queues.max(topic.config.write_queues);
        if !(0..count).contains(&queue.queue_id) {
            let remark = format!(
                "queue {} of topic [{}] does not exist: the topic has {count} queues",
                queue.queue_id, queue.topic
            );
            return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
        }
        let id = queue.queue_id as u32;
        Ok((topic.key, id, self.log.queues().bounds(topic.key, id)))
    }

    /// Like [`Self::resolve_queue`], but also accepts a light queue.
    fn resolve_source(&self, queue: QueueRef<'_>) -> Result<Source, Refusal> {
        if self.is_light_queue(queue.topic) {
            return self.resolve_light(queue).map(|_| Source::Light(queue.topic.into()));
        }
        self.resolve_queue(queue).map(|(topic, id, _)| Source::Queue(topic, id))
    }

    /// Like [`Self::resolve_source`], but also accepts a queue that was removed from its topic, as Apache's broker does.
    fn resolve_stored(&self, queue: QueueRef<'_>) -> Result<Source, Refusal> {
        let id = queue.queue_id as u32;
        match self.tables.topics.get(queue.topic) {
            Some(topic) if id < self.log.queues().queue_count(topic.key) => Ok(Source::Queue(topic.key, id)),
            _ => self.resolve_source(queue),
        }
    }

    /// Returns the offset after a queue's last visible message, or `None` for a light queue that does not exist.
    pub(super) fn source_end(&self, source: &Source) -> Option<i64> {
        match source {
            Source::Queue(topic, id) => Some(self.log.queues().bounds(*topic, *id).max as i64),
            Source::Light(name) => self.live_light_state(name).map(|state| state.max as i64),
        }
    }

    pub(crate) fn max_offset(&self, queue: QueueRef<'_>) -> HandlerResult<S::LogSlice> {
        Ok(Some(Reply::Offset(self.source_end(&self.resolve_stored(queue)?).unwrap_or(0))))
    }

    pub(crate) fn min_offset(&mut self, call: Call, queue: QueueRef<'_>) -> HandlerResult<S::LogSlice> {
        self.run_search(OffsetSearch::new(call, self.resolve_stored(queue)?, SearchKind::MinOffset))
    }

    pub(crate) fn query_offset(
        &mut self,
        call: Call,
        group: &str,
        queue: QueueRef<'_>,
        zero_if_none: bool,
    ) -> HandlerResult<S::LogSlice> {
        let source = self.resolve_source(queue)?;
        if let Err(missing) = self.follow_commit(group, &source) {
            let group = String::from(group);
            let topic = String::from(queue.topic);
            let queue_id = queue.queue_id;
            self.park_load(missing, call, move |broker, _, _| {
                broker.query_offset(call, &group, QueueRef { topic: &topic, queue_id }, zero_if_none)
            });
            return Ok(None);
        }
        let committed = match &source {
            Source::Queue(key, id) if self.is_puller(call.conn, group) && !self.is_slave() => {
                self.note_puller(call.conn, group, (*key, *id));
                let start = self.tables.offsets.pull_start(group, queue.topic, *id);
                // The member keeps its position if this broker crashes, and would then commit past a popped message that
                // the broker has forgotten.
                if let Some(start) = start.filter(|start| !call.oneway && self.follows_pops(group, queue, *start)) {
                    // Without a save, the member repeats the popped messages.
                    let committed = self.tables.offsets.get(group, queue.topic, *id);
                    let if_unsaved = committed.map_or(IfUnsaved::Reply, IfUnsaved::Offset);
                    return self.reply_when_offsets_are_durable(call, Reply::Offset(start), if_unsaved);
                }
                start
            }
            Source::Queue(_, id) => self.tables.offsets.get(group, queue.topic, *id),
            Source::Light(name) => self.tables.offsets.light.get(group, name).map(|position| position.offset as i64),
        };
        if committed.is_none() {
            // The consumer now chooses its start, which may be the end of the queue.
            self.mark_verified(group, &source);
            if let Source::Queue(_, id) = source
                && self.is_member(call.conn, group)
                && self.tracks_subscription(group, queue.topic)
            {
                self.tables.offsets.expect_start(self.now.wall, group, queue.topic, id);
            }
        }
        match committed {
            // Another member has just chosen the group's start.
            Some(offset) if self.recent_offsets.unsaved(group, queue.topic).is_some() => {
                self.reply_when_position_is_durable(call, Reply::Offset(offset), (group, queue.topic), IfUnsaved::Reply)
            }
            Some(offset) => Ok(Some(Reply::Offset(offset))),
            None if zero_if_none => self.run_search(OffsetSearch::new(call, source, SearchKind::InitialOffset)),
            None => Err(self.offset_not_found(&source)),
        }
    }

    /// Returns whether a popped message below `start` may be in flight, or may have moved to the retry topic.
    fn follows_pops(&self, group: &str, queue: QueueRef<'_>, start: i64) -> bool {
        self.tables.offsets.get(group, queue.topic, queue.queue_id as u32) != Some(start)
            || self.tables.topics.get(&self.pop_retry_topic(group, queue.topic)).is_some()
    }

    /// Commits the start offsets of a new group, so that its other members start where the first one decided.
    pub(crate) fn start_group(
        &mut self,
        call: Call,
        group: &str,
        last: QueueRef<'_>,
        at: Option<Unix>,
    ) -> HandlerResult<S::LogSlice> {
        let queues = self.resolve_queue(last)?.1 + 1;
        let group = group.into();
        let topic = last.topic.into();
        self.run_group_start(GroupStart { call, group, topic, at, queues, probes: Probes::new() })
    }

    fn run_group_start(&mut self, mut start: GroupStart) -> HandlerResult<S::LogSlice> {
        if self.is_slave() || self.is_raft_follower() {
            return Err(not_master());
        }
        let group = &*start.group;
        let topic = &*start.topic;
        self.tables.groups.get_or_create(&self.config, self.now.wall, group)?;
        let key = self.existing_topic(topic)?.key;
        // Queue 0 comes last, because clients take its offset for the group's progress.
        while let Some(id) = start.queues.checked_sub(1) {
            if self.tables.offsets.get(group, topic, id).is_none() {
                let max = self.log.queues().bounds(key, id).max;
                let kind = start.at.map(|at| SearchKind::Offset(at, Boundary::Lower));
                let offset = match kind.map_or(Ok(None), |kind| self.search_queue(key, id, kind, &mut start.probes)) {
                    Ok(offset) => offset.unwrap_or(max as i64),
                    Err(missing) => {
                        self.park_load(missing, start.call, move |broker, _, _| broker.run_group_start(start));
                        return Ok(None);
                    }
                };
                self.tables.offsets.try_commit(self.config.max_offsets, group, topic, id, offset)?;
                self.mark_verified(group, &Source::Queue(key, id));
                if self.tracks_subscription(group, topic) {
                    self.tables.offsets.expect_start(self.now.wall, group, topic, id);
                }
                self.save_position(group, topic);
            }
            start.queues = id;
            start.probes = Probes::new();
        }
        self.reply_when_position_is_durable(start.call, Reply::Done, (group, topic), IfUnsaved::Reply)
    }

    /// Claims or releases a queue; see `clients::claims`. A claim holds only while its holder is a member of the group.
    pub(crate) fn claim_queue(
        &mut self,
        call: Call,
        group: &str,
        queue: QueueRef<'_>,
        claim: Claim,
    ) -> HandlerResult<S::LogSlice> {
        let (topic, queue_id, _) = self.resolve_queue(queue)?;
        let key = (group.into(), topic, queue_id);
        let members = self.clients.groups.consumers(group);
        let client_of = |conn| members.and_then(|members| members.client_of(conn));
        let locker = self.clients.locks.holder(group, (topic, queue_id)).and_then(|client| members?.conn_of(client));
        let mut holders = self.clients.claims.holder(&key).into_iter().chain(locker);
        let other = holders.find(|conn| *conn != call.conn).and_then(client_of);
        match (claim, other) {
            (Claim::Release, _) => {
                let reply = self.query_offset(call, group, queue, false);
                self.release_queue(call.conn, &key);
                return reply;
            }
            _ if self.has_ordered_batch(group, queue.topic, queue_id) => {
                return Err(Refusal::new(Code::ILLEGAL_OPERATION, "an ordered consumer holds messages of this queue"));
            }
            (_, Some(other)) if claim == Claim::Acquire || self.clients.claims.is_renewed(&key, self.now.mono) => {
                let remark = format!("client [{}] is still processing messages of this queue", other.escape_debug());
                return Err(Refusal::new(Code::ILLEGAL_OPERATION, remark));
            }
            _ if client_of(call.conn).is_some() => {
                self.clients.claims.grant(key, call.conn, self.now.mono, self.config.max_locks);
            }
            _ => {}
        }
        self.query_offset(call, group, queue, false)
    }

    fn offset_not_found(&self, source: &Source) -> Refusal {
        let remark = format!(
            "the consumer group has no committed offset for queue {} of topic [{}]",
            source.queue_id(),
            source.topic_name(self.log.queues()).escape_debug()
        );
        Refusal::new(Code::QUERY_NOT_FOUND, remark)
    }

    pub(crate) fn update_offset(
        &mut self,
        call: Call,
        group: &str,
        queue: QueueRef<'_>,
        offset: i64,
        last_read: Option<LastRead>,
    ) -> HandlerResult<S::LogSlice> {
        if self.is_raft_follower() {
            return Err(not_master());
        }
        self.prepare_bridge_commit(group, queue);
        self.tables.groups.get_or_create(&self.config, self.now.wall, group)?;
        let source = self.resolve_source(queue)?;
        self.check_can_commit(call, group, queue.topic, &source)?;
        if self.tables.offsets.has_pending_reset(group, queue.topic, source.queue_id()) {
            // Ignore the commit: an operator reset the offset, and the consumer has not seen the reset yet.
            return Ok(Some(Reply::Done));
        }
        if offset < 0 {
            return Err(Refusal::new(
                Code::INVALID_PARAMETER,
                format!("invalid offset {offset}: must not be negative; commit the next offset to consume"),
            ));
        }
        // Consumers commit their progress one-way, whereas a tool that sets an offset waits for the response.
        let check = self
            .position_check(group, &source, offset, last_read, true, || call.oneway && self.may_be_push_group(group));
        self.record_resume(group, &source, &check);
        self.commit_if_valid(call, group, source, check, call.oneway || last_read.is_some())
    }

    fn commit_if_valid(
        &mut self,
        call: Call,
        group: &str,
        source: Source,
        mut check: PositionCheck,
        is_consumer: bool,
    ) -> HandlerResult<S::LogSlice> {
        match self.follow_commit(group, &source).and_then(|()| self.first_reused(&source, &mut check)) {
            Ok(None) => {
                let topic = String::from(source.topic_name(self.log.queues()));
                self.commit_offset((call, is_consumer), group, &topic, &source, check.offset)?;
                // Any other sender is a tool that sets the offset.
                if !is_consumer
                    && !self.is_member(call.conn, group)
                    && !group.starts_with(BRIDGE_GROUP_PREFIX)
                    && matches!(source, Source::Queue(..))
                {
                    self.save_position(group, &topic);
                    return self.reply_when_position_is_durable(call, Reply::Done, (group, &topic), IfUnsaved::Refuse);
                }
            }
            // The consumer's next pull moves it back.
            Ok(Some(_)) => {}
            Err(missing) => {
                self.on_commit_parked(group, &source, &missing);
                let group = String::from(group);
                self.park_load(missing, call, move |broker, _, _| {
                    if broker.is_raft_follower() {
                        Err(not_master())
                    } else {
                        broker.commit_if_valid(call, &group, source, check, is_consumer)
                    }
                });
                return Ok(None);
            }
        }
        self.reply_when_committed(call, Reply::Done)
    }

    /// Refuses a commit from a consumer that has lost the queue's lock. A light queue has no lock.
    pub(super) fn check_can_commit(
        &self,
        call: Call,
        group: &str,
        topic: &str,
        source: &Source,
    ) -> Result<(), Refusal> {
        match source {
            Source::Queue(key, id) => self.check_lock_holder(call.conn, group, topic, (*key, *id)),
            Source::Light(_) => Ok(()),
        }
    }

    /// Commits an offset, limited to the end of the queue (DEL-4). Stores nothing for a light queue that does not
    /// exist, because no expiry would ever remove that offset.
    ///
    /// Only a tool's commit discards popped messages. `is_consumer` marks a consumer whose commit may have overtaken its
    /// first heartbeat on this connection.
    pub(super) fn commit_offset(
        &mut self,
        (call, is_consumer): (Call, bool),
        group: &str,
        topic: &str,
        source: &Source,
        offset: i64,
    ) -> Result<(), Refusal> {
        let Some(offset) = self.source_end(source).map(|end| offset.min(end)) else { return Ok(()) };
        let is_start = matches!(*source, Source::Queue(_, id) if self.tables.offsets.get(group, topic, id).is_none());
        match *source {
            Source::Light(ref name) => self.commit_light_offset(group, name, offset as u64),
            Source::Queue(key, id) if is_consumer || self.is_puller(call.conn, group) => {
                self.note_puller(call.conn, group, (key, id));
                self.tables.offsets.try_advance(self.config.max_offsets, group, topic, id, offset)
            }
            Source::Queue(_, id) => self.tables.offsets.try_commit(self.config.max_offsets, group, topic, id, offset),
        }?;
        if is_start {
            self.save_position(group, topic);
        }
        Ok(())
    }

    pub(crate) fn search_offset(
        &mut self,
        call: Call,
        queue: QueueRef<'_>,
        lite: Option<&str>,
        at: Unix,
        boundary: Boundary,
    ) -> HandlerResult<S::LogSlice> {
        let queue = QueueRef { topic: &addressed_topic(queue.topic, lite), ..queue };
        let kind = SearchKind::Offset(at, boundary);
        self.run_search(OffsetSearch::new(call, self.resolve_source(queue)?, kind))
    }

    pub(crate) fn earliest_time(&mut self, call: Call, queue: QueueRef<'_>) -> HandlerResult<S::LogSlice> {
        self.run_search(OffsetSearch::new(call, self.resolve_source(queue)?, SearchKind::EarliestTime))
    }

    fn run_search(&mut self, mut search: OffsetSearch) -> HandlerResult<S::LogSlice> {
        let result = match &search.source {
            Source::Queue(topic, id) => self.search_queue(*topic, *id, search.kind, &mut search.probes),
            Source::Light(name) => self.search_light_queue(name, search.kind),
        };
        match (result, search.kind) {
            (Ok(time), SearchKind::EarliestTime) => Ok(Some(Reply::Timestamp(time.unwrap_or(-1)))),
            (Ok(Some(offset)), _) => Ok(Some(Reply::Offset(offset))),
            (Ok(None), _) => Err(self.offset_not_found(&search.source)),
            (Err(missing), _) => {
                self.park_load(missing, search.call, move |broker, _, _| broker.run_search(search));
                Ok(None)
            }
        }
    }

    /// Returns the offset or timestamp that a search asks for, if there is one.
    fn search_queue(
        &mut self,
        topic: TopicKey,
        id: u32,
        kind: SearchKind,
        probes: &mut Probes,
    ) -> Result<Option<i64>, CacheMiss> {
        let OffsetRange { min, max } = self.served_bounds(topic, id)?;
        Ok(match kind {
            SearchKind::MinOffset => Some(min as i64),
            SearchKind::InitialOffset => self.initial_offset(topic, id)?,
            SearchKind::Offset(at, boundary) => {
                Some(self.log.offset_at((topic, id), at, boundary, probes)?.max(min as i64))
            }
            SearchKind::EarliestTime if min == max => None,
            SearchKind::EarliestTime => self.log.stored_at(topic, id, min)?.map(|time| time.0),
        })
    }

    fn search_light_queue(&self, name: &str, kind: SearchKind) -> Result<Option<i64>, CacheMiss> {
        let OffsetRange { min, max } = self.light_bounds(name)?;
        Ok(match kind {
            SearchKind::MinOffset => Some(min as i64),
            SearchKind::InitialOffset => {
                self.live_light_state(name).is_none_or(|state| state.base == min).then_some(min as i64)
            }
            SearchKind::Offset(at, boundary) => Some(self.search_light(name, at, boundary)? as i64),
            SearchKind::EarliestTime if min == max => None,
            SearchKind::EarliestTime => self.light_stored_at(name, min)?.map(|time| time.0),
        })
    }
}
