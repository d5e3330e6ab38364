//! Finds the messages that consumer groups claim. The scan reads one entry of each queue with uncommitted messages.
//!
//! Invariant: one step does a bounded amount of work and has at most one load in flight.

use skylark_core::config::WhenLogFull;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::record::{Record, properties};
use skylark_core::retention::Reason;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::names::is_system_group;
use skylark_store::consume_queue::CqUnit;
use skylark_store::{CacheMiss, Store};

use super::shares::{NOTHING, Share};
use super::space::History;
use super::{Head, Run, Stage};
use crate::Broker;
use crate::consume::source::Source;
use crate::deferred::HOLDING_TOPICS;
use crate::limits::admission::QUOTA_RESERVED_BYTES;
use crate::limits::state::{Blocker, Claim, Obstacle};
use crate::log::PlannedDeletion;
use crate::tables::offsets::light::Backlog;

/// The time after a page opens a full store in which no unread message yields, so that the page can read it, in ms.
const BROWSER_GRACE_MS: u64 = 60_000;
/// Maximum number of queue entries that one step examines.
const STEP_ENTRIES: usize = 1024;

/// The reason why a step ended before its work was complete.
pub(super) enum Pause {
    Load(CacheMiss),
    /// The work continues after this many ms.
    For(u64),
}

impl From<CacheMiss> for Pause {
    fn from(missing: CacheMiss) -> Self {
        Self::Load(missing)
    }
}

/// The number of queue entries that the current step may still examine.
pub(super) struct Budget(usize);

impl Budget {
    pub(super) fn new() -> Self {
        Self(STEP_ENTRIES)
    }

    pub(super) fn spend(&mut self, entries: usize) -> Result<(), Pause> {
        if self.0 == 0 {
            return Err(Pause::For(1));
        }
        self.0 = self.0.saturating_sub(entries);
        Ok(())
    }
}

impl Run {
    /// Keeps the segment that starts at `segment`, and all later ones, for a claim.
    pub(super) fn block(&mut self, segment: LogPos, claim: Claim, queue: Option<(Source, QueueOffset)>) {
        if segment < self.limit {
            let is_at_start = segment <= self.old_start;
            (self.limit, self.blocker) =
                (segment, Some(Blocker { at: segment, claim, queue, is_released: false, is_at_start }));
        }
    }

    fn add_obstacle(&mut self, at: LogPos, claim: Claim, queue: (Source, QueueOffset), bridge: String) {
        // The heads of a claim are adjacent.
        let mut known = self.obstacles.iter().rev().take_while(|known| known.message.claim == claim);
        if known.all(|known| known.bridge != bridge) {
            let is_at_start = at <= self.old_start;
            let message = Blocker { at, claim, queue: Some(queue), is_released: false, is_at_start };
            self.obstacles.push(Obstacle { message, bridge });
        }
    }
}

impl<S: Store> Broker<S> {
    pub(super) fn segment_start(&self, at: LogPos) -> LogPos {
        LogPos(at.0 - at.0 % self.log.segment_size())
    }

    pub(super) fn new_run(&mut self, plan: PlannedDeletion) -> Run {
        let mut limit = self.segment_start(plan.target().min(self.log.claims_end()));
        let is_mirrored = self.limit_to_mirror(&plan, &mut limit);
        let droppable = match self.config.when_log_full {
            _ if plan.disk_reason == Reason::Leader => plan.target(),
            WhenLogFull::DropOldest => plan.needed().min(self.segment_start(self.log.end())),
            // A slave that cannot append stops replicating, and its master still has the messages.
            _ if self.is_slave() && !self.is_raft_node() => plan.needed_to_append,
            WhenLogFull::Refuse | WhenLogFull::KeepHistory => LogPos(0),
        };
        let mut run = Run {
            is_mirrored,
            shares: OrdMap::new(),
            retention_changes: self.tables.topics.retention_changes,
            history: History::Stays,
            has_drops: false,
            is_partial: false,
            stage: Stage::Starting,
            plan,
            old_start: self.log.start(),
            old_end: self.log.end(),
            limit,
            droppable,
            claims: Vec::new(),
            heads: Vec::new(),
            deferred: Vec::new(),
            waiting_since: None,
            awaits_delivery: false,
            floors: OrdMap::new(),
            blocker: None,
            obstacles: Vec::new(),
            lost_heads: Vec::new(),
            lost_deferred: OrdMap::new(),
        };
        if !is_mirrored {
            run.stage = Stage::Planning(self.list_shares(&mut run));
        }
        run
    }

    /// Returns whether the messages that a run deletes are gone for consumers, as opposed to only for this replica.
    pub(super) fn can_lose(&self, run: &Run) -> bool {
        run.plan.disk_reason != Reason::Leader && (!self.is_slave() || self.is_raft_node())
    }

    /// Lists the queues that the scan must read. A run that deletes nothing still measures the holds.
    pub(super) fn list_claims(&self, run: &mut Run) -> Result<(), Pause> {
        let (offsets, queues) = (&self.tables.offsets, self.log.queues());
        if let History::Blocks(topic) = &run.history
            && let Some(key) = queues.topic_key(topic)
        {
            let claim = Claim { group: String::new(), topic: topic.clone(), is_hold: false, is_history: true };
            let queue = Some((Source::Queue(key, 0), 0));
            run.blocker = Some(Blocker { at: run.old_start, claim, queue, is_released: false, is_at_start: true });
            run.limit = run.old_start;
        }
        let is_deciding = (run.limit > run.old_start || run.has_drops) && run.plan.disk_reason != Reason::Leader;
        let has_groups = is_deciding && self.can_lose(run);
        // A group can lag in millions of lite topics, so select them by the time of their oldest unconsumed message.
        let first_kept = if has_groups && run.limit > run.old_start && offsets.light.count() > 0 {
            self.log.record_at(run.limit)?
        } else {
            None
        };
        let stored_at = first_kept.and_then(|slice| Some(Record::parse(slice.as_ref()).ok()?.0.stored_at));
        // Moved lite messages keep their store times, so the log of their new home is not ordered by time.
        let cutoff = stored_at.filter(|_| !self.tables.topics.has_drain_topic()).unwrap_or(Unix(i64::MAX));
        let is_forced = has_groups && run.reason() == Reason::Forced;
        let is_early = is_forced || has_groups && run.plan.for_cap.max(run.plan.for_headroom) > run.old_start;
        // A slave that deletes before its master can drop history, which a promotion must report.
        if is_deciding && !run.is_mirrored {
            self.list_histories(run);
        }
        let may_lose = |topic: &str| run.shares.get(topic).is_none_or(|share| share.floor > LogPos(0));
        let mut add = |group: &str, topic: &str, is_hold, sources: Vec<(Source, QueueOffset)>| {
            let (claim, count) = (run.claims.len(), run.heads.len());
            for (source, end) in sources {
                let offset = self.claimed_from(group, &source);
                run.heads.extend((offset < end).then_some(Head {
                    claim,
                    source,
                    offset,
                    popped_end: QueueOffset::MAX,
                }));
            }
            if run.heads.len() > count {
                run.claims.push(Claim { group: group.into(), topic: topic.into(), is_hold, is_history: false });
            }
        };
        // A full disk or a bridge's backlog can also overtake a group that the broker has not seen yet.
        for topic in self.tables.topics.iter().take_while(|_| is_early).map(|topic| &*topic.name) {
            if may_lose(topic) && !self.has_consumers(topic) && !self.is_system_topic(topic) {
                add("", topic, false, self.held_queues(topic));
            }
        }
        for group in offsets.groups().filter(|group| has_groups && !is_system_group(group)) {
            for topic in
                offsets.topics(group).into_iter().filter(|topic| may_lose(topic) && !self.has_hold(group, topic))
            {
                let mut sources =
                    offsets.queue_offsets(group, topic).map_or_else(Vec::new, |_| self.held_queues(topic));
                let lagging = offsets.light.backlog(group, topic).into_iter().flat_map(Backlog::lagging);
                let old = lagging.take_while(|(_, position)| position.since <= cutoff);
                let unheld = old.filter(|(name, _)| self.light_holds(name).all(|hold| hold.group != group));
                sources.extend(unheld.map(|(name, _)| (Source::Light((&**name).into()), QueueOffset::MAX)));
                add(group, topic, false, sources);
            }
        }
        for topic in self.tables.topics.iter().take_while(|_| has_groups && !is_forced).map(|topic| &*topic.name) {
            if let Some(group) = self.retry_group_without_offset(topic).filter(|group| !self.has_hold(group, topic)) {
                add(group, topic, false, self.held_queues(topic));
            }
        }
        // The scan starts with the last head, so an error names a hold rather than another group in the same segment.
        for hold in self.active_holds() {
            for topic in self.held_topics(hold) {
                add(&hold.group, topic, true, self.held_queues(topic));
            }
        }
        for key in HOLDING_TOPICS.into_iter().filter_map(|name| queues.topic_key(name)).filter(|_| is_deciding) {
            run.deferred.extend((0..queues.queue_count(key)).map(|id| ((key, id), 0)));
        }
        Ok(())
    }

    /// Adds the groups that have committed their first offset in a topic since the scan, so that their losses are counted.
    pub(super) fn list_late_claims(&self, run: &mut Run) {
        let (offsets, can_lose) = (&self.tables.offsets, self.can_lose(run));
        let known: OrdSet<_> = run.claims.iter().map(|claim| (claim.group.clone(), claim.topic.clone())).collect();
        for group in offsets.groups().filter(|group| can_lose && !is_system_group(group)) {
            for topic in offsets.topics(group) {
                if offsets.queue_offsets(group, topic).is_none() || known.contains(&(group.into(), topic.into())) {
                    continue;
                }
                let claim = run.claims.len();
                run.claims.push(Claim { group: group.into(), topic: topic.into(), is_hold: false, is_history: false });
                for (source, end) in self.held_queues(topic) {
                    let offset = self.first_retained_offset(&source, self.claimed_from(group, &source)).unwrap_or(end);
                    // The position is unknown, and `limit` keeps the head out of the expected losses.
                    let head = Head { claim, source, offset, popped_end: QueueOffset::MAX };
                    run.lost_heads.extend((offset < end).then_some((run.limit, head)));
                }
            }
        }
    }

    /// Lists the queues of the topics whose history a run may shorten before its retention ends.
    fn list_histories(&self, run: &mut Run) {
        let (topics, is_slave) = (&self.tables.topics, !self.can_lose(run));
        for topic in topics.after(None).take_while(|_| topics.has_retentions()) {
            let (name, key) = (&topic.config.name, topic.key);
            // A slave without kept records has no shares, and keeps nothing.
            let is_dropped = || is_slave && self.is_history(topic.policy.retention()) && !self.is_system_topic(name);
            if run.shares.get(name).map_or_else(is_dropped, Share::loses_history) {
                let claim = run.claims.len();
                run.heads.extend((0..self.log.queues().queue_count(key)).map(|id| Head {
                    claim,
                    source: Source::Queue(key, id),
                    offset: self.expired_end(key, id),
                    popped_end: QueueOffset::MAX,
                }));
                run.claims.push(Claim { group: String::new(), topic: name.clone(), is_hold: false, is_history: true });
            }
        }
    }

    /// Returns whether an unread message in a topic without a group is claimed. `maxLogBytes` may rotate out
    /// local messages, and a lite topic's readers do not read its parent's queues.
    fn awaits_reader(&self, at: LogPos) -> Result<bool, CacheMiss> {
        let slice = self.log.record_at(at)?;
        let Some(Ok((record, _))) = slice.as_ref().map(|slice| Record::parse(slice.as_ref())) else { return Ok(false) };
        let has = |name| properties::get(record.properties, name).is_some();
        Ok(!has(properties::LITE_TOPIC) && (has(properties::BRIDGE_AT) || self.config.max_log_bytes == 0))
    }

    /// Returns the name of the bridge that appended the record at `at`, or an empty string.
    fn bridge_of(&self, at: LogPos) -> Result<String, CacheMiss> {
        let slice = self.log.record_at(at)?;
        let record = slice.as_ref().and_then(|slice| Record::parse(slice.as_ref()).ok());
        let path = record.and_then(|(record, _)| properties::get(record.properties, properties::BRIDGE_VIA));
        Ok(path.and_then(|path| path.rsplit(',').next()).unwrap_or_default().into())
    }

    /// Runs one step of a scan. Returns `Ok` when the scan is complete.
    pub(super) fn continue_scan(&mut self, now: Now, run: &mut Run) -> Result<(), Pause> {
        let mut budget = Budget::new();
        let for_disk = match self.config.in_browser {
            false => run.plan.for_disk,
            true if now.mono.ms_since(self.statistics.started.mono) < BROWSER_GRACE_MS => LogPos(0),
            true => run.plan.for_disk.min(run.plan.for_usage),
        };
        let unheld = run.droppable.max(run.plan.for_age).max(for_disk).max(self.log.forced_start());
        while let Some(head) = run.heads.last_mut() {
            budget.spend(1)?;
            let (offset, unit) = self.first_retained_from(&head.source, head.offset)?;
            // The entry of a corrupt record has no position.
            if unit.is_some_and(|unit| unit.size == 0) {
                head.offset = offset + 1;
                continue;
            }
            let claim = run.claims[head.claim].clone();
            let share = run.share(&claim.topic).cloned().unwrap_or(Share { floor: NOTHING, ..Share::default() });
            let is_optional = claim.group.is_empty() && run.reason() != Reason::Forced;
            let end = run.limit.max(run.plan.for_cap);
            let unit = match unit {
                Some(unit) if claim.is_history => {
                    if unit.at < share.floor.min(run.limit.max(run.old_start)) {
                        run.lost_heads.extend(run.heads.last().map(|head| (unit.at, Head { offset, ..head.clone() })));
                    }
                    None
                }
                Some(unit) if is_optional && (unit.at >= end || !self.awaits_reader(unit.at)?) => None,
                unit => unit,
            };
            let droppable = if claim.is_hold { run.droppable } else { unheld }.max(run.old_start);
            let survives = run.is_mirrored || unit.is_some_and(|unit| unit.at >= share.floor);
            // The copy of a few dead letters is retried, because a browser frees its space late.
            let is_too_large = |share: &Share| {
                self.log.store().is_over_quota()
                    && self.retention.missing_bytes > 0
                    && share.due > QUOTA_RESERVED_BYTES as u64
            };
            let is_blocking = run
                .shares
                .get(&claim.topic)
                .is_some_and(|share| share.is_blocking && (claim.is_hold || is_too_large(share)));
            let is_obstacle = is_blocking || !survives && share.floor > run.old_start;
            let bridge = match unit.filter(|unit| is_obstacle && unit.at.max(droppable) < run.plan.for_cap) {
                Some(_) if claim.is_hold => Some(String::new()),
                Some(unit) => Some(self.bridge_of(unit.at)?),
                None => None,
            };
            let (Some(head), Some(CqUnit { at, .. })) = (run.heads.pop(), unit) else { continue };
            if claim.is_hold {
                run.floors.entry(claim.group.clone()).and_modify(|floor| *floor = at.min(*floor)).or_insert(at);
            }
            let (segment, queue) = (self.segment_start(at.max(droppable)), (head.source.clone(), offset));
            if let Some(bridge) = bridge {
                run.add_obstacle(segment, claim.clone(), queue.clone(), bridge);
            }
            // A kept record yields only if the oldest segment would.
            let keeps_part = !survives && (share.expired..run.old_start).contains(&at) && droppable == run.old_start;
            if let Some(share) = run.shares.get_mut(&claim.topic).filter(|_| keeps_part) {
                share.floor = share.floor.min(at);
            }
            let counts_as_history = claim.group.is_empty() && share.loses_history();
            if is_obstacle || keeps_part {
                run.block(segment, claim, Some(queue));
            }
            if at < run.limit.max(run.old_start) && !survives && !keeps_part && !counts_as_history {
                run.lost_heads.push((at, Head { offset, ..head }));
            }
        }
        while let Some((queue, mut next)) = run.deferred.pop() {
            let result = self.scan_deferred(now, run, queue, &mut next, &mut budget);
            result.inspect_err(|_| run.deferred.push((queue, next)))?;
        }
        Ok(())
    }

    /// Returns the first retained offset of a queue at or after `from`, with its entry unless it is the queue's end.
    pub(super) fn first_retained_from(
        &self,
        source: &Source,
        from: QueueOffset,
    ) -> Result<(QueueOffset, Option<CqUnit>), CacheMiss> {
        match source {
            Source::Queue(topic, id) => {
                let offset = from.max(self.log.queues().bounds(*topic, *id).min);
                Ok((offset, self.log.queues().unit(*topic, *id, offset)?))
            }
            Source::Light(name) => {
                let mut entries = Vec::new();
                let offset = self.log.read_light(name, from, 1, &mut entries)?;
                Ok((offset, entries.first().map(|entry| entry.unit)))
            }
        }
    }

    /// Like [`Self::first_retained_from`], but returns only the offset, which needs no load for an ordinary queue.
    pub(super) fn first_retained_offset(&self, source: &Source, from: QueueOffset) -> Result<QueueOffset, CacheMiss> {
        match source {
            Source::Queue(topic, id) => Ok(from.max(self.log.queues().bounds(*topic, *id).min)),
            Source::Light(_) => Ok(self.first_retained_from(source, from)?.0),
        }
    }
}
