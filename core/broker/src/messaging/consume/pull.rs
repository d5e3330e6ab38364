//! Handles pull requests on ordinary and light queues. A pull at the end of its queue is suspended until a message
//! arrives (long polling).
//!
//! Invariants:
//! - A pull at an offset that is not served gets `PULL_OFFSET_MOVED`, so that the consumer learns of the gap.
//! - So does a pull at a position from before a restore (`restart`).
//! - A slave does not move a consumer group past messages that its master may still have.
//! - A pull of a light queue creates no consumer group. A pull by [`READER_GROUP`] stores nothing at all.

use super::fences;
use super::restart::PositionCheck;
use super::scan::{PullBatch, ScanLimits};
use crate::state::clients::filter::{Filter, FilterText};
use crate::state::clients::groups::ConsumerGroup;
use crate::state::clients::quotas::QuotaKey;
use crate::state::parked::pulls::{FILTERED_HOLD_MS, HeldPull};
use crate::state::refusals::unavailable;
use crate::state::replication::master_link::MasterLink;
use crate::state::source::Source;
use crate::state::tables::subscription_groups::check_group_name;
use crate::state::tables::topics::{READ, RETRY};
use crate::{Broker, HandlerResult};
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::ids::{Call, ConnId, LogPos};
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::properties::{self, RETRY_TOPIC};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light;
use skylark_core::wire::names::{READER_GROUP, TOOLS_GROUP};
use skylark_core::wire::reply::{LARGE_BYTES, MUST_POP, PARTIAL, PullResponse, Refusal, Reply, WITHHELD};
use skylark_core::wire::request::{PullMessage, QueueRef, pull_flag};
use skylark_store::consume_queue::OffsetRange;
use skylark_store::{CacheMiss, Store};

/// Maximum long-polling time in milliseconds.
const MAX_HOLD_MS: i64 = 60_000;
/// Maximum long-polling time for [`READER_GROUP`], in milliseconds. A server closes a connection that is idle for 120 s,
/// so a reader that waits longer must send other requests meanwhile.
const MAX_READER_HOLD_MS: i64 = 3_600_000;
/// The long polls of [`READER_GROUP`] end on multiples of this time, in microseconds. The broker then wakes once for
/// many idle readers instead of once for each.
const READER_WAKE_US: u64 = 1_000_000;
/// Maximum long-polling time right after a response with unfiltered messages, in milliseconds. A Java consumer drops the
/// messages that it does not want, but moves its offset past them only when a later pull finds nothing.
const HOLD_AFTER_UNFILTERED_MS: u64 = 1000;
/// The age at which a pull gets no more partial responses, in milliseconds. The next pull has its permissions checked.
const FOLLOW_MS: u64 = 2000;

impl<S: Store> Broker<S> {
    pub(crate) fn pull(&mut self, now: Now, call: Call, pull: &PullMessage<'_>) -> HandlerResult<S::LogSlice> {
        if self.is_slave() && !self.config.slave_read {
            let response = PullResponse::empty(Code::PULL_RETRY_IMMEDIATELY, "SLAVE_READ_DISABLED", pull.offset);
            return Ok(Some(Reply::Pulled(response)));
        }
        let topic = &*light::addressed_topic(pull.topic, pull.lite);
        let held = self.validate_pull(now, call, pull, topic)?;
        let reset = self.tables.offsets.has_pending_reset(pull.group, topic, held.source.queue_id());
        let commit = pull.sys_flag & pull_flag::COMMIT != 0 && pull.commit_offset >= 0;
        if reset {
            return self.run_pull(now, held);
        }
        // A replica cannot verify a position that it has not reached. If it held the pull, the messages that arrive
        // below the position could differ from those that the consumer has read.
        if self.is_slave() && pull.last_read.is_some() && pull.offset > self.source_end(&held.source).unwrap_or(0) {
            let response = PullResponse::empty(Code::PULL_RETRY_IMMEDIATELY, "OFFSET_NOT_REPLICATED", pull.offset);
            return Ok(Some(Reply::Pulled(response)));
        }
        let is_push = || self.is_push_group(pull.group) == Some(true);
        let check = self.position_check(pull.group, &held.source, pull.offset, pull.last_read, commit, is_push);
        self.record_resume(pull.group, &held.source, &check);
        self.pull_if_valid(now, held, topic, commit.then_some(pull.commit_offset), check)
    }

    /// Runs a pull and its commit, unless its position belongs to another history. The consumer then moves back, at
    /// least to its commit, because Apache's clients drop their buffered messages.
    fn pull_if_valid(
        &mut self,
        now: Now,
        pull: HeldPull,
        topic: &str,
        commit: Option<i64>,
        mut check: PositionCheck,
    ) -> HandlerResult<S::LogSlice> {
        let order = commit.map_or(Ok(()), |_| self.follow_commit(&pull.group, &pull.source));
        let reused = order.and_then(|()| self.first_reused(&pull.source, &mut check)).and_then(|reused| {
            if check.needs_previous && reused.is_none() {
                // Load the record, so that the response has its store time.
                self.stored_before(&pull.source, pull.offset)?;
            }
            Ok(reused)
        });
        match reused {
            Ok(None) => self.mark_verified(&pull.group, &pull.source),
            Ok(Some(next)) => return Ok(Some(self.offset_reused(&pull.source, next.min(commit.unwrap_or(next))))),
            Err(missing) => {
                if commit.is_some() {
                    self.on_commit_parked(&pull.group, &pull.source, &missing);
                }
                let topic = String::from(topic);
                self.park_load(missing, pull.call, move |broker, now, _| {
                    broker.pull_if_valid(now, pull, &topic, commit, check)
                });
                return Ok(None);
            }
        }
        // The offsets of a Raft follower come only from the log. A consumer that lost the queue's lock may still pull,
        // but its commit is ignored.
        if let Some(offset) = commit.filter(|_| pull.group != READER_GROUP && !self.is_raft_follower())
            && self.check_can_commit(pull.call, &pull.group, topic, &pull.source).is_ok()
        {
            self.commit_offset((pull.call, true), &pull.group, topic, &pull.source, offset)?;
        }
        self.run_pull(now, pull)
    }

    fn offset_reused(&self, source: &Source, next: i64) -> Reply<S::LogSlice> {
        let OffsetRange { min, max } = match source {
            Source::Queue(topic, id) => self.known_bounds(*topic, *id),
            Source::Light(name) => {
                self.live_light_state(name).map_or_default(|state| OffsetRange { min: state.base, max: state.max })
            }
        };
        let response = PullResponse::empty(Code::PULL_OFFSET_MOVED, "OFFSET_REUSED", next);
        Reply::Pulled(PullResponse { min: min as i64, max: max as i64, ..response })
    }

    /// Returns the id of the broker that the consumer should pull from next. Suggests a slave if the consumer lags so
    /// far that the master would have to read from disk.
    fn suggested_broker_id(&self, pull: &HeldPull, is_empty: bool) -> i64 {
        let has_in_sync_slave = || self.in_sync_slaves(self.log.end()) > 0;
        let has_slaves = self.config.slave_read && (self.is_slave() || has_in_sync_slave());
        let (Source::Queue(topic, queue_id), true) = (&pull.source, has_slaves && !is_empty) else { return 0 };
        let unit = self.log.queues().unit(*topic, *queue_id, pull.offset as u64).ok().flatten();
        let is_cold = unit.is_some_and(|unit| self.log.end().0 - unit.at.0 > self.config.hot_bytes);
        let group = self.tables.groups.get(&pull.group).filter(|_| is_cold);
        group.map_or(0, |group| if self.is_slave() { self.config.id } else { group.slow_broker_id })
    }

    /// Validates a pull request and converts it to a [`HeldPull`]. `name` is the topic or light queue to read. The
    /// subscription is that of `pull.topic`, which is the parent topic if the request names a lite topic separately.
    fn validate_pull(&mut self, now: Now, call: Call, pull: &PullMessage<'_>, name: &str) -> Result<HeldPull, Refusal> {
        let is_light = self.is_light_queue(name);
        let group = self.pull_group(pull.group, is_light)?;
        // A read restriction on a topic covers its lite topics.
        let topic = light::LiteTopic::from_queue(name).map_or(name, |lite| lite.parent);
        self.check_group_can_read(now, group, topic, pull.sys_flag & pull_flag::LITE != 0)?;
        self.check_pull_quota(now.mono, call.conn)?;
        let source = self.readable_source(QueueRef { topic: name, queue_id: pull.queue_id }, is_light)?;
        self.check_reader_stays(pull, name)?;
        let filter = self.pull_filter(call.conn, pull)?;
        if let Source::Queue(key, id) = source {
            self.note_puller(call.conn, group, (key, id));
        }
        if !is_light && self.tracks_subscription(group, name) {
            self.record_pull_subscription(call.conn, pull);
        } else if !is_light && self.is_broadcast_reader(call.conn, group) {
            self.tables.offsets.record_reader(name);
        }
        let unfiltered_at = self.clients.groups.consumers(pull.group).and_then(|group| group.unfiltered_at);
        let follows_unfiltered = unfiltered_at.is_some_and(|at| now.mono.ms_since(at) < HOLD_AFTER_UNFILTERED_MS);
        let max_hold = match pull.group {
            READER_GROUP => MAX_READER_HOLD_MS,
            _ if follows_unfiltered => HOLD_AFTER_UNFILTERED_MS as i64,
            _ => MAX_HOLD_MS,
        };
        let hold = if pull.sys_flag & pull_flag::SUSPEND == 0 { 0 } else { pull.suspend_ms.clamp(0, max_hold) };
        let deadline = hold_deadline(now.mono, hold as u64, pull.group == READER_GROUP);
        Ok(HeldPull {
            call,
            group: group.into(),
            source,
            offset: pull.offset,
            max: (pull.max.max(1) as usize).min(self.config.max_transfer_count),
            max_bytes: pull
                .max_bytes
                .filter(|b| *b > 0)
                .map_or(self.config.max_transfer_bytes, |b| b as usize)
                .min(self.config.max_transfer_bytes),
            reports_previous: pull.last_read.is_some() || !matches!(filter, None | Some(Filter::All)),
            is_unfiltered: filter.is_none(),
            filter: filter.unwrap_or(Filter::All),
            started_at: now.mono,
            deadline,
            follows_until: (pull.sys_flag & pull_flag::FOLLOW != 0 && group == READER_GROUP).then_some(deadline),
            rejects_large: pull.sys_flag & pull_flag::NO_LARGE != 0,
        })
    }

    fn record_pull_subscription(&mut self, conn: ConnId, pull: &PullMessage<'_>) {
        let listed = self.clients.groups.consumers(pull.group).and_then(|group| group.filter(conn, pull.topic));
        let filter = match listed.filter(|_| pull.sys_flag & pull_flag::SUBSCRIPTION == 0) {
            Some((listed, _)) => FilterText::of(listed),
            None => FilterText::new(pull.expression_type.unwrap_or_default(), pull.subscription.unwrap_or("*")),
        };
        let filter = self.clients.readers.sole_filter(pull.group, pull.topic, filter);
        self.tables.offsets.record_use(self.now.wall, (pull.group, pull.topic), filter);
        self.tables.offsets.record_start(pull.group, pull.topic, pull.queue_id as u32, pull.offset);
    }

    /// Returns the group that a pull counts as. A group that does not exist reads a light queue as [`READER_GROUP`],
    /// instead of being created.
    fn pull_group<'p>(&self, group: &'p str, is_light: bool) -> Result<&'p str, Refusal> {
        if !is_light || group == READER_GROUP || self.tables.groups.get(group).is_some() {
            return Ok(group);
        }
        check_group_name(group)?;
        // As in Apache RocketMQ, a group with the prefix of light queues never has to be created.
        Ok(if self.config.auto_create_group || light::is_light(group) { READER_GROUP } else { group })
    }

    /// Resolves the queue of a pull, and checks that its topic is readable.
    fn readable_source(&self, queue: QueueRef<'_>, is_light: bool) -> Result<Source, Refusal> {
        let topic = if is_light { self.resolve_light(queue)? } else { Some(self.existing_topic(queue.topic)?) };
        if let Some(topic) = topic.filter(|topic| topic.config.perm & READ == 0) {
            let remark = format!(
                "topic [{}] is not readable; change its permission with `skylark topic update TOPIC --perm rw`",
                topic.config.name
            );
            return Err(Refusal::new(Code::NO_PERMISSION, remark));
        }
        let Some(topic) = topic.filter(|_| !is_light) else { return Ok(Source::Light(queue.topic.into())) };
        let queues = topic.config.read_queues;
        if !(0..queues).contains(&queue.queue_id) {
            let remark = format!(
                "queue {} of topic [{}] does not exist: the topic has {queues} read queues",
                queue.queue_id, queue.topic
            );
            return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
        }
        Ok(Source::Queue(topic.key, queue.queue_id as u32))
    }

    /// Checks that the broker and group settings allow the consumer group to read the topic.
    pub(crate) fn check_group_can_read(
        &mut self,
        now: Now,
        name: &str,
        topic: &str,
        lite: bool,
    ) -> Result<(), Refusal> {
        let broadcast = self.clients.groups.consumers(name).is_some_and(ConsumerGroup::is_broadcasting);
        let (can_consume, can_broadcast) = if name == READER_GROUP {
            (true, true)
        } else {
            let group = self.tables.groups.get_or_create(&self.config, now.wall, name)?;
            (group.consume_enable, group.broadcast_enable)
        };
        let reason = if self.config.permission & READ == 0 {
            "the broker setting brokerPermission does not allow reads; set it to 6 (read-write) or 4 (read-only)"
        } else if lite && !self.config.lite_pull {
            "this broker does not accept lite pull consumers; set litePullMessageEnable=true, or use a push consumer"
        } else if !can_consume {
            "consumption is disabled for the group; set consumeEnable with `skylark group update GROUP --consume-enable true`"
        } else if broadcast && !can_broadcast {
            "broadcasting mode is disabled for the group; set consumeBroadcastEnable with `skylark group update GROUP --broadcast-enable true`, or use clustering mode"
        } else if self.tables.groups.is_forbidden(name, topic) {
            "an administrator has blocked this group from reading the topic; to unblock it, send the admin request UPDATE_AND_GET_GROUP_FORBIDDEN with readable=true"
        } else {
            return Ok(());
        };
        let remark = format!("consumer group [{name}] cannot read topic [{}]: {reason}", topic.escape_debug());
        Err(Refusal::new(Code::NO_PERMISSION, remark))
    }

    /// Returns the filter of a pull, or `None` if the pull must be served unfiltered because the broker's copy of the
    /// subscription is outdated.
    fn pull_filter(&mut self, conn: ConnId, pull: &PullMessage<'_>) -> Result<Option<Filter>, Refusal> {
        if pull.sys_flag & pull_flag::SUBSCRIPTION != 0 || pull.group == READER_GROUP {
            let kind = pull.expression_type.unwrap_or("");
            let expression = pull.subscription.unwrap_or("*");
            return self.clients.filters.for_expression(&self.config, kind, expression).map(Some);
        }
        let group = self.clients.groups.consumers(pull.group);
        let Some((subscription, filter)) = group.and_then(|g| g.filter(conn, pull.topic)) else {
            if group.is_some() && pull.topic.starts_with(RETRY) {
                return Ok(Some(Filter::All));
            }
            let remark = format!(
                "consumer group [{}] has no subscription to topic [{}] on this broker; retry after the consumer's next heartbeat registers the subscription",
                pull.group, pull.topic
            );
            return Err(Refusal::new(Code::SUBSCRIPTION_NOT_EXIST, remark));
        };
        if subscription.version < pull.sub_version {
            self.clients.groups.request_full_heartbeat(pull.group);
            // The broker's copy of the subscription is stale. After a rebalance, a Java client may not send its new
            // subscription for 30 s. Serving a tag subscription unfiltered is safe, because clients check tags again.
            if pull.expression_type == Some("TAG") {
                return Ok(None);
            }
            let remark = format!(
                "the broker has not yet received the latest subscription of consumer group [{}]; retry after the consumer's next heartbeat",
                pull.group
            );
            return Err(Refusal::new(Code::SUBSCRIPTION_NOT_LATEST, remark));
        }
        match filter {
            Some(filter) => Ok(Some(filter.clone())),
            // The filter failed to compile earlier. Compile it again, so that the response can report the error if it
            // still fails.
            None => self.clients.filters.for_subscription(&self.config, subscription).map(Some),
        }
    }

    /// Responds to a pull, or suspends it until a message arrives or data is loaded from storage.
    pub(crate) fn run_pull(&mut self, now: Now, pull: HeldPull) -> HandlerResult<S::LogSlice> {
        if self.must_pop(pull.call.conn, &pull.group) {
            return Ok(Some(Reply::Pulled(PullResponse::empty(Code::PULL_RETRY_IMMEDIATELY, MUST_POP, pull.offset))));
        }
        let start = match &pull.source {
            Source::Queue(topic, id) => self.bounds_for_read(*topic, *id, pull.offset).map(|at| (at, pull.offset)),
            Source::Light(name) => self.light_pull_start(name, pull.offset),
        };
        let (OffsetRange { min, max }, offset) = match start {
            Ok(start) => start,
            Err(missing) => return self.resume_pull_after(missing, pull),
        };
        if pull.group != TOOLS_GROUP {
            self.limits.on_pull(&pull.source, max.min(offset.max(0) as u64));
        }
        // A slave may not yet have the messages that the group already read from the master. A replica can also show a
        // message before the master does, if the master's disk is slower.
        let is_ahead = offset > max as i64 && (self.is_slave() || offset as u64 <= self.invisible_end(&pull.source));
        let at_end = offset == max as i64 || is_ahead;
        // In a Raft group, only the leader hands out an offset reset, so that the consumer gets it once.
        let topic_name = pull.source.topic_name(self.log.queues());
        let queue_id = pull.source.queue_id();
        let can_reset = !self.is_raft_follower();
        let reset = can_reset.then(|| self.tables.offsets.take_reset(&pull.group, topic_name, queue_id)).flatten();
        // A reader asks for a new route only after an error, so it would wait forever on a node that is cut off.
        if let Some(reason) = (at_end && pull.group == READER_GROUP).then(|| self.raft_unready_reason()).flatten() {
            return Err(unavailable(reason));
        }
        // A node can read kept records only once its log has reached them. A scan would skip them as corrupt. It can also
        // know a queue's end before its records, which looks like a gap, or in a light queue like corrupt records.
        if let Some(reason) = (!at_end && self.is_raft_follower()).then(|| self.raft_unready_reason()).flatten()
            && (offset < min as i64
                || matches!(pull.source, Source::Light(_)) && self.is_raft_lagging()
                || self.log.kept().parts().any(|part| part.id.to > self.log.end()))
        {
            return Err(unavailable(reason));
        }
        let fence = match reset.map_or_else(|| self.fence_for_pull(&pull, offset), |_| Ok(u64::MAX)) {
            Ok(fence) => fence,
            Err(missing) => return self.resume_pull_after(missing, pull),
        };
        let is_fenced = HAS_CATALOG && offset >= min as i64 && offset as u64 == fence;
        let can_park = pull.deadline > now.mono && self.parked.pulls.len() < self.config.max_held_pulls;
        if (at_end || is_fenced) && reset.is_none() && can_park {
            let deadline =
                if is_fenced { pull.deadline.min(now.mono.plus_ms(fences::RETRY_MS)) } else { pull.deadline };
            self.parked.pulls.park(deadline, HeldPull { deadline, ..pull });
            return Ok(None);
        }
        let (code, remark, next, slices) = if let Some(offset) = reset {
            (Code::PULL_OFFSET_MOVED, "OFFSET_RESET", offset as u64, Vec::new())
        } else if matches!(pull.source, Source::Queue(topic, id) if self.log.diverged_queues.contains(&(topic, id)))
            && self.defers_gap_to_master(&pull.group, LogPos(u64::MAX))
        {
            // Whatever its log's start, the master has records that this slave could not index.
            (Code::PULL_RETRY_IMMEDIATELY, "OFFSET_TOO_SMALL", offset as u64, Vec::new())
        } else if is_ahead {
            (Code::PULL_NOT_FOUND, "OFFSET_OVERFLOW_BADLY", offset as u64, Vec::new())
        } else if max == 0 {
            let code = if offset == 0 { Code::PULL_NOT_FOUND } else { Code::PULL_OFFSET_MOVED };
            (code, "NO_MESSAGE_IN_QUEUE", 0, Vec::new())
        } else if (0..min as i64).contains(&offset) && self.defers_gap_to_master(&pull.group, self.log.start()) {
            (Code::PULL_RETRY_IMMEDIATELY, "OFFSET_TOO_SMALL", offset as u64, Vec::new())
        } else if offset < min as i64 {
            (Code::PULL_OFFSET_MOVED, "OFFSET_TOO_SMALL", min, Vec::new())
        } else if at_end {
            (Code::PULL_NOT_FOUND, "OFFSET_OVERFLOW_ONE", max, Vec::new())
        } else if is_fenced {
            (Code::PULL_NOT_FOUND, "FENCED", offset as u64, Vec::new())
        } else if offset as u64 > max {
            (Code::PULL_OFFSET_MOVED, "OFFSET_OVERFLOW_BADLY", max, Vec::new())
        } else {
            let from = offset as u64;
            let limits = ScanLimits { messages: pull.max, bytes: pull.max_bytes };
            let mut batch = match &pull.source {
                Source::Queue(topic, id) => self.scan_queue((*topic, *id), from, limits, &pull.filter),
                Source::Light(name) => self.scan_light(name, from, limits, &pull.filter),
            };
            if let Ok(batch) = &mut batch {
                batch.stop_at(fence);
                self.log.record_corruption(core::mem::take(&mut batch.corrupt));
                if self.may_mix_deleted_topics(&pull.source) {
                    batch.slices.retain(|slice| Record::parse(slice.as_ref()).is_ok_and(|it| self.is_readable(&it.0)));
                }
            }
            match batch {
                // Until the deletion has completed, a slave does not know whether its master has kept more.
                Ok(PullBatch { deleted_end: Some(_), .. })
                    if self.defers_gap_to_master(&pull.group, self.log.end()) =>
                {
                    (Code::PULL_RETRY_IMMEDIATELY, "OFFSET_TOO_SMALL", from, Vec::new())
                }
                Ok(PullBatch { deleted_end: Some(next), .. } | PullBatch { is_gap: true, next, .. }) => {
                    (Code::PULL_OFFSET_MOVED, "OFFSET_TOO_SMALL", next, Vec::new())
                }
                // The SQL92 filter rejected everything up to the end of the queue, so suspend the pull at the end.
                Ok(batch)
                    if batch.slices.is_empty()
                        && matches!(pull.filter, Filter::Sql(_))
                        && batch.next == max
                        && pull.deadline > now.mono
                        && self.parked.pulls.len() < self.config.max_held_pulls =>
                {
                    let deadline = pull.deadline.min(now.mono.plus_ms(FILTERED_HOLD_MS));
                    self.parked.pulls.park(deadline, HeldPull { offset: max as i64, deadline, ..pull });
                    return Ok(None);
                }
                Ok(batch) if batch.slices.is_empty() => {
                    (Code::PULL_RETRY_IMMEDIATELY, "NO_MATCHED_MESSAGE", batch.next, batch.slices)
                }
                Ok(batch) if pull.rejects_large && batch.slices.iter().any(|it| it.as_ref().len() > LARGE_BYTES) => {
                    (Code::PULL_RETRY_IMMEDIATELY, WITHHELD, from, Vec::new())
                }
                Ok(batch) => (Code::SUCCESS, "FOUND", batch.next, batch.slices),
                Err(missing) => return self.resume_pull_after(missing, pull),
            }
        };
        self.statistics.record_read(&pull.group, !slices.is_empty(), now.mono.ms_since(pull.started_at));
        if !slices.is_empty() {
            self.record_pulled(now, &pull, &slices, next);
            if let Source::Queue(topic, id) = pull.source {
                self.prefetch_queue((topic, id), next, pull.max, &pull.filter);
            }
        }
        let mut response = PullResponse {
            code,
            remark,
            next: next as i64,
            min: min as i64,
            max: max as i64,
            suggested_broker: self.suggested_broker_id(&pull, slices.is_empty()),
            previous: pull.reports_previous.then(|| self.stored_before(&pull.source, next as i64).ok()?).flatten(),
            slices,
        };
        self.follow(now.mono, pull, &mut response);
        Ok(Some(Reply::Pulled(response)))
    }

    /// Makes `response` partial and suspends the rest of the pull, if the pull allows that and has caught up.
    fn follow(&mut self, now: Instant, pull: HeldPull, response: &mut PullResponse<S::LogSlice>) {
        let Some(deadline) = pull.follows_until.filter(|at| *at > now) else { return };
        let max = pull.max.saturating_sub(response.slices.len());
        let max_bytes = pull.max_bytes.saturating_sub(response.slices.iter().map(|it| it.as_ref().len()).sum());
        if (response.code, response.next) == (Code::SUCCESS, response.max)
            && max.min(max_bytes) > 0
            && now.ms_since(pull.call.received_at) < FOLLOW_MS
            && self.parked.pulls.len() < self.config.max_held_pulls
        {
            response.remark = PARTIAL;
            self.parked.pulls.park(deadline, HeldPull { offset: response.next, max, max_bytes, deadline, ..pull });
        }
    }

    /// Returns whether a pull below this slave's minimum offset must go to the master, whose log may start earlier, or
    /// which may have kept records that the slave lacks.
    ///
    /// Readers and tools get the gap instead, because they commit no offset and may be unable to switch brokers.
    fn defers_gap_to_master(&self, group: &str, log_start: LogPos) -> bool {
        let lacks_parts = |master: &MasterLink| master.serves_parts != Some(false) && !self.has_source_parts();
        self.is_slave()
            && self
                .replication
                .master
                .as_ref()
                .is_some_and(|master| master.log_start < log_start || lacks_parts(master))
            && group != READER_GROUP
            && group != TOOLS_GROUP
    }

    /// Returns the offset after a queue's last record, counting those that are not visible yet. Returns 0 for a light
    /// queue without such records.
    pub(super) fn invisible_end(&self, source: &Source) -> u64 {
        match source {
            Source::Queue(topic, id) => self.log.queues().next_offset(*topic, *id),
            Source::Light(name) if self.log.has_invisible_light(name) => self.log.light_next_offset(name),
            Source::Light(_) => 0,
        }
    }

    #[expect(clippy::unnecessary_wraps, reason = "the result is the handler's")]
    fn resume_pull_after(&mut self, missing: CacheMiss, pull: HeldPull) -> HandlerResult<S::LogSlice> {
        self.park_load(missing, pull.call, move |broker, now, _| broker.run_pull(now, pull));
        Ok(None)
    }

    /// Charges the messages of a pull to its quota and statistics. A light queue's messages count under their topic.
    fn record_pulled(&mut self, now: Now, pull: &HeldPull, slices: &[S::LogSlice], next: u64) {
        if pull.is_unfiltered {
            self.clients.groups.record_unfiltered_pull(&pull.group, now.mono);
        }
        let bytes = slices.iter().map(|slice| slice.as_ref().len() as u64).sum();
        let client = QuotaKey::Consumer(pull.call.conn);
        let quota = self.config.client_quota;
        self.clients.quotas.charge(now.mono, client, quota, slices.len() as u64, bytes);
        let queues = self.log.queues();
        if let Source::Queue(topic, queue_id) = pull.source {
            self.statistics.record_get(topic, &pull.group, slices.len() as u64, bytes);
            if pull.group != TOOLS_GROUP && pull.group != READER_GROUP {
                let max = self.config.max_offsets;
                let name = queues.topic_name(topic);
                self.tables.offsets.record_pull(max, &pull.group, name, queue_id, next as i64);
                if name.starts_with(RETRY) {
                    // A retry counts toward its own topic.
                    for (record, _) in slices.iter().filter_map(|slice| Record::parse(slice.as_ref()).ok()) {
                        let topic = properties::get(record.properties, RETRY_TOPIC).and_then(|it| queues.topic_key(it));
                        self.statistics.outcomes.record(&pull.group, topic, 1, None);
                    }
                } else {
                    self.statistics.outcomes.record(&pull.group, Some(topic), slices.len() as u64, None);
                }
            }
            return;
        }
        for (record, _) in slices.iter().filter_map(|slice| Record::parse(slice.as_ref()).ok()) {
            if let Some(topic) = queues.topic_key(record.topic) {
                self.statistics.record_get(topic, &pull.group, 1, record.size() as u64);
                self.statistics.outcomes.record(&pull.group, Some(topic), 1, None);
            }
        }
    }

    /// Ends the suspended pulls of [`READER_GROUP`] if this Raft node is not receiving new messages.
    pub(crate) fn release_readers_if_unready(&mut self, now: Now) {
        if self.raft_unready_reason().is_some() {
            let readers = self.parked.pulls.take_selected(None, &|pull| pull.group == READER_GROUP);
            self.wake_pulls(now, readers);
        }
    }

    /// Runs suspended pulls again after new messages become visible.
    pub(crate) fn wake_pulls(&mut self, now: Now, woken: Vec<HeldPull>) {
        for mut pull in woken {
            let call = pull.call;
            pull.started_at = now.mono;
            // Set the deadline to now, so that the pull responds with whatever is available. A pull with an SQL92
            // filter keeps its deadline, because the filter may reject the new messages and the pull must then keep
            // waiting.
            if !matches!(pull.filter, Filter::Sql(_)) {
                pull.deadline = now.mono;
            }
            pull.offset += i64::from(planted(Bug::SkipOnWake));
            let result = self.run_pull(now, pull);
            self.finish(call, result);
        }
    }
}

/// Returns the time at which a pull stops waiting. A reader's poll can end early by up to half of its length.
fn hold_deadline(now: Instant, hold_ms: u64, is_reader: bool) -> Instant {
    let deadline = now.plus_ms(hold_ms);
    let is_aligned = is_reader && hold_ms * 1000 >= 2 * READER_WAKE_US;
    if is_aligned { Instant(deadline.0 - deadline.0 % READER_WAKE_US) } else { deadline }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_polls_of_readers_end_together() {
        assert_eq!([2_000_001, 2_999_999].map(|now| hold_deadline(Instant(now), 60_000, true).0), [62_000_000; 2]);
        assert_eq!(hold_deadline(Instant(1), 1_000, true).0, 1_000_001);
        assert_eq!(hold_deadline(Instant(1), 60_000, false).0, 60_000_001);
    }
}
