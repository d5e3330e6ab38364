//! Finds the owed messages that a run does not copy. They limit its deletion, or count as lost if a setting lets them go.
//!
//! Invariant: one step does a bounded amount of work and has at most one load in flight.

use core::mem;

use skylark_core::config::WhenLogFull;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::{Record, properties};
use skylark_core::retention::Reason;
use skylark_core::time::{Now, Unix};
use skylark_store::consume_queue::CqUnit;
use skylark_store::{CacheMiss, Store};

use super::context::RetentionContext;
use super::owed::{Owed, claim_of};
use super::shares::Share;
use super::space::HistoryEffect;
use super::{Head, Run, Stage};
use crate::Broker;
use crate::limits::admission::QUOTA_RESERVED_BYTES;
use crate::limits::state::{Blocker, Claim, Obstacle};
use crate::state::deferred::HOLDING_TOPICS;
use crate::state::log::PlannedDeletion;
use crate::state::source::Source;
use crate::state::tables::offsets::light::Backlog;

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
            self.limit = segment;
            self.blocker = Some(Blocker { at: segment, claim, queue, is_released: false, is_at_start });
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
            WhenLogFull::Refuse => LogPos(0),
        };
        let is_measuring = plan.target().max(plan.needed_to_send) > self.log.start() || self.is_measurement_due();
        self.tables.offsets.rewinds = Some(OrdMap::new());
        Run {
            is_mirrored,
            is_measuring,
            is_dry: false,
            owed: Owed::default(),
            expired: OrdMap::new(),
            shares: OrdMap::new(),
            retention_changes: self.tables.topics.retention_changes,
            history: HistoryEffect::Stays,
            has_drops: false,
            is_partial: false,
            stage: if is_mirrored { Stage::Starting } else { Stage::Resolving },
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
        }
    }

    /// Returns whether the messages that a run deletes are gone for consumers, as opposed to only for this replica.
    pub(super) fn can_lose(&self, run: &Run) -> bool {
        run.plan.disk_reason != Reason::Leader && (!self.is_slave() || self.is_raft_node())
    }

    /// Returns the light queues of a parent in which a group has no hold, and has not consumed a message from before `cutoff`.
    fn lagging_light_queues(&self, group: &str, parent: &str, cutoff: Unix) -> Vec<(Source, QueueOffset)> {
        let lagging = self.tables.offsets.light.backlog(group, parent).into_iter().flat_map(Backlog::lagging);
        let old = lagging.take_while(|(_, position)| position.since <= cutoff);
        let unheld = old.filter(|(name, _)| !self.light_holders(name).contains(&group));
        unheld.map(|(name, _)| (Source::Light((&**name).into()), 0)).collect()
    }

    fn queue_starts(&self, topic: &str) -> Vec<(Source, QueueOffset)> {
        self.held_queues(topic).into_iter().map(|(source, _)| (source, 0)).collect()
    }

    /// Returns whether an evictable message in a topic without a group makes a bridge wait for a reader. `maxLogBytes` may
    /// rotate out local messages, and a lite topic's readers do not read its parent's queues.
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
        self.retention_context(run).scan_heads(&mut budget)?;
        while let Some((queue, mut next)) = run.deferred.pop() {
            let result = self.scan_deferred(now, run, queue, &mut next, &mut budget);
            result.inspect_err(|_| run.deferred.push((queue, next)))?;
        }
        Ok(())
    }

    /// Returns the first message of a queue at or after `from` whose record is not known to be corrupt.
    pub(super) fn first_intact_from(
        &self,
        source: &Source,
        mut from: QueueOffset,
    ) -> Result<Option<(QueueOffset, CqUnit)>, CacheMiss> {
        loop {
            match self.first_retained_from(source, from)? {
                (offset, Some(unit)) if unit.size == 0 => from = offset + 1,
                (offset, unit) => return Ok(unit.map(|unit| (offset, unit))),
            }
        }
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

impl<S: Store> RetentionContext<'_, S> {
    /// Lists the queues that the scan must read. A run that deletes nothing still measures the holds.
    pub(super) fn list_claims(&mut self) -> Result<(), Pause> {
        let queues = self.broker.log.queues();
        if let HistoryEffect::Blocks(topic) = &self.run.history
            && let Some(key) = queues.topic_key(topic)
        {
            let claim = Claim { group: String::new(), topic: topic.clone(), is_hold: false, is_history: true };
            let queue = Some((Source::Queue(key, 0), 0));
            self.run.blocker =
                Some(Blocker { at: self.run.old_start, claim, queue, is_released: false, is_at_start: true });
            self.run.limit = self.run.old_start;
        }
        let is_deciding =
            (self.run.limit > self.run.old_start || self.run.has_drops) && self.run.plan.disk_reason != Reason::Leader;
        // A slave that deletes before its master can drop history, which a promotion must report.
        if is_deciding && !self.run.is_mirrored {
            let lite_cutoff = self.lite_cutoff()?;
            self.list_histories();
            self.list_owed(lite_cutoff);
        }
        // The scan starts with the last head, so an error names a hold rather than another group in the same segment.
        for hold in self.broker.active_holds() {
            for topic in self.broker.held_topics(hold) {
                self.add_heads(claim_of(&hold.group, topic, true), self.broker.queue_starts(topic));
            }
        }
        // A master never reports progress for a message that it has lost to corruption, so a slave would keep it forever.
        let master = self.broker.replication.master.as_ref();
        let may_have_pending = is_deciding && master.is_none_or(|master| self.run.limit > master.released_end);
        for key in HOLDING_TOPICS.into_iter().filter_map(|name| queues.topic_key(name)).filter(|_| may_have_pending) {
            self.run.deferred.extend((0..queues.queue_count(key)).map(|id| ((key, id), 0)));
        }
        Ok(())
    }

    /// Returns a store time after which no lite message is in the due segments. A group can lag in millions of lite topics,
    /// so the scan selects them by the time of their oldest unconsumed message.
    fn lite_cutoff(&self) -> Result<Unix, CacheMiss> {
        // Moved lite messages keep their store times, so the log of their new home is not ordered by time.
        let is_ordered = !self.broker.tables.topics.has_drain_topic();
        let is_useful =
            is_ordered && self.run.limit > self.run.old_start && self.broker.tables.offsets.light.count() > 0;
        let first_kept = if is_useful { self.broker.log.record_at(self.run.limit)? } else { None };
        Ok(first_kept.and_then(|slice| Some(Record::parse(slice.as_ref()).ok()?.0.stored_at)).unwrap_or(Unix(i64::MAX)))
    }

    /// Lists the claims on each topic whose oldest owed message is due and may not be copied.
    fn list_owed(&mut self, lite_cutoff: Unix) {
        let offsets = &self.broker.tables.offsets;
        let due_end = self.run.limit.max(self.run.plan.for_cap).max(self.run.old_start);
        for (topic, oldest) in mem::take(&mut self.run.owed.oldest) {
            let is_copied =
                self.run.shares.get(&topic).is_some_and(|share| share.floor <= oldest.at && !share.is_blocking);
            if oldest.at >= due_end || is_copied || !self.broker.can_be_owed(&topic) {
                continue;
            }
            if let Some(sources) = self.run.owed.without_group.remove(&topic) {
                self.add_heads(claim_of("", &topic, false), sources);
            }
            let groups = offsets.groups_of_topic(&topic).chain(self.broker.retry_group_without_offset(&topic));
            for group in groups.filter(|group| self.broker.is_owed_group(group) && !self.broker.has_hold(group, &topic))
            {
                let mut sources = self.broker.lagging_light_queues(group, &topic, lite_cutoff);
                if offsets.queue_offsets(group, &topic).is_some() || offsets.light.backlog(group, &topic).is_none() {
                    sources.extend(self.broker.queue_starts(&topic));
                }
                // The cutoff misses a lite message if the clock was set back after it.
                let is_missing = |(source, _): &(Source, _)| sources.iter().all(|(listed, _)| listed != source);
                sources.extend(oldest.queue.clone().filter(|queue| oldest.claim.group == group && is_missing(queue)));
                self.add_heads(claim_of(group, &topic, false), sources);
            }
        }
        // Light queues that are not lite topics cannot be copied.
        for group in offsets.light.groups_of_parent("").filter(|group| self.broker.is_owed_group(group)) {
            self.add_heads(claim_of(group, "", false), self.broker.lagging_light_queues(group, "", lite_cutoff));
        }
    }

    /// Adds a claim with the first message that it covers in each queue, at or after the given offset.
    fn add_heads(&mut self, claim: Claim, sources: Vec<(Source, QueueOffset)>) {
        let count = self.run.heads.len();
        for (source, from) in sources {
            let offset = from.max(self.broker.claim_start(&claim, &source));
            if !matches!(source, Source::Queue(topic, id) if offset >= self.broker.log.queues().bounds(topic, id).max) {
                self.run.heads.push(Head {
                    claim: self.run.claims.len(),
                    source,
                    offset,
                    popped_end: QueueOffset::MAX,
                });
            }
        }
        if self.run.heads.len() > count {
            self.run.claims.push(claim);
        }
    }

    /// Lists the queues of the topics whose history a run may shorten before its retention ends.
    fn list_histories(&mut self) {
        let topics = &self.broker.tables.topics;
        let is_slave = !self.broker.can_lose(self.run);
        for topic in topics.after(None).take_while(|_| topics.has_retentions()) {
            let name = &topic.config.name;
            let key = topic.key;
            // A slave without kept records has no shares, and keeps nothing.
            let is_dropped =
                || is_slave && self.broker.is_history(topic.policy.retention()) && !self.broker.is_system_topic(name);
            if self.run.shares.get(name).map_or_else(is_dropped, Share::loses_history) {
                let claim = self.run.claims.len();
                self.run.heads.extend((0..self.broker.log.queues().queue_count(key)).map(|id| Head {
                    claim,
                    source: Source::Queue(key, id),
                    offset: self.broker.expired_end(key, id),
                    popped_end: QueueOffset::MAX,
                }));
                self.run.claims.push(Claim {
                    group: String::new(),
                    topic: name.clone(),
                    is_hold: false,
                    is_history: true,
                });
            }
        }
    }

    /// Finds the position of each claim's first message, and decides whether it survives, blocks the deletion or is lost.
    fn scan_heads(&mut self, budget: &mut Budget) -> Result<(), Pause> {
        while let Some(head) = self.run.heads.last_mut() {
            budget.spend(1)?;
            let (offset, unit) = self.broker.first_retained_from(&head.source, head.offset)?;
            // The entry of a corrupt record has no position.
            if unit.is_some_and(|unit| unit.size == 0) {
                head.offset = offset + 1;
                continue;
            }
            let claim = self.run.claims[head.claim].clone();
            let share = self.run.share(&claim.topic).cloned().unwrap_or_else(Share::unclaimed);
            let expired = self.run.expired.get(&claim.topic).copied().filter(|_| !claim.is_hold).unwrap_or_default();
            let unit = match unit {
                Some(unit) if claim.is_history => {
                    if unit.at < share.floor.min(self.run.limit.max(self.run.old_start)) {
                        self.run
                            .lost_heads
                            .extend(self.run.heads.last().map(|head| (unit.at, Head { offset, ..head.clone() })));
                    }
                    None
                }
                unit => unit,
            };
            let droppable = match unit {
                Some(unit) => self.droppable_end(&claim, unit.at)?.max(expired).max(self.run.old_start),
                None => self.run.old_start,
            };
            let survives = self.run.is_mirrored || unit.is_some_and(|unit| unit.at >= share.floor);
            // The copy of a few messages is retried, because a browser frees its space late.
            let is_retried = |share: &Share| {
                let is_small = share.due <= QUOTA_RESERVED_BYTES as u64 || self.broker.retention.missing_bytes == 0;
                !claim.is_hold && self.broker.log.store().is_over_quota() && is_small
            };
            let is_blocking =
                self.run.shares.get(&claim.topic).is_some_and(|share| share.is_blocking && !is_retried(share));
            let is_obstacle = is_blocking || !survives && share.floor > self.run.old_start;
            let bridge = match unit.filter(|unit| is_obstacle && unit.at.max(droppable) < self.run.plan.for_cap) {
                Some(_) if claim.is_hold => Some(String::new()),
                Some(unit) => Some(self.broker.bridge_of(unit.at)?),
                None => None,
            };
            let (Some(head), Some(CqUnit { at, .. })) = (self.run.heads.pop(), unit) else { continue };
            if claim.is_hold {
                self.run.floors.entry(claim.group.clone()).and_modify(|floor| *floor = at.min(*floor)).or_insert(at);
            }
            let segment = self.broker.segment_start(at.max(droppable));
            let queue = (head.source.clone(), offset);
            if let Some(bridge) = bridge {
                self.run.add_obstacle(segment, claim.clone(), queue.clone(), bridge);
            }
            // A kept record yields only if the oldest segment would.
            let keeps_part =
                !survives && (expired..self.run.old_start).contains(&at) && droppable == self.run.old_start;
            if let Some(share) = self.run.shares.get_mut(&claim.topic).filter(|_| keeps_part) {
                share.floor = share.floor.min(at);
            }
            // Without a group, a topic's own retention is the expected end of its messages.
            let has_retention =
                || self.broker.tables.topics.get(&claim.topic).is_some_and(|it| it.policy.has_retention());
            let is_unreported = claim.group.is_empty() && (share.loses_history() || at < expired && has_retention());
            if is_obstacle || keeps_part {
                self.run.block(segment, claim, Some(queue));
            }
            if at < self.run.limit.max(self.run.old_start) && !survives && !keeps_part && !is_unreported {
                self.run.lost_heads.push((at, Head { offset, ..head }));
            }
        }
        Ok(())
    }

    /// Returns the position below which the settings let a run delete the messages of a claim, whose first one is at `at`.
    fn droppable_end(&self, claim: &Claim, at: LogPos) -> Result<LogPos, CacheMiss> {
        let policy = &self.broker.config.retention;
        let mut end = self.run.droppable;
        if policy.expires_owed() && !claim.is_hold {
            end = end.max(self.broker.expired_start(self.run));
        }
        if !self.broker.can_evict(claim) {
            return Ok(end);
        }
        let for_disk = match self.broker.config.in_browser {
            _ if !policy.evicts_owed() || self.run.plan.disk_reason != Reason::Forced => LogPos(0),
            false => self.run.plan.for_disk,
            true if self.broker.now.mono.ms_since(self.broker.statistics.started.mono) < BROWSER_GRACE_MS => LogPos(0),
            true => self.run.plan.for_disk.min(self.run.plan.for_usage),
        };
        let for_cap = self.run.plan.for_cap.max(self.run.plan.for_headroom);
        let yields_to_any_send =
            self.broker.is_slave() || claim.group.is_empty() && at < for_cap && !self.broker.awaits_reader(at)?;
        Ok(end.max(for_disk).max(if yields_to_any_send { for_cap } else { self.broker.log.forced_start() }))
    }
}
