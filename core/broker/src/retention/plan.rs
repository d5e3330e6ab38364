//! Decides which records of each topic survive a retention run.
//!
//! A topic keeps what its retention or a hold claims. Once any topic has a retention, the others claim their records for
//! `fileReservedTime`. If space is short, the unclaimed records go first, and then the oldest ones of the largest topics.

use alloc::string::String;
use alloc::vec::Vec;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::retention::Reason;
use skylark_core::topic_attributes::TopicPolicy;
use skylark_core::wire::names::RESEND_LOG;
use skylark_store::Store;
use skylark_store::kept::Part;

use super::Run;
use super::scan::{Budget, Pause};
use super::shares::{NOTHING, Share, level};
use crate::Broker;
use crate::consume::source::Source;
use crate::tables::Tables;
use crate::tables::topics::DLQ;

/// Held records are copied while they take at most this share of the stored bytes, in percent.
const MAX_HELD_PERCENT: u64 = 75;
/// Maximum number of parts. Their list must fit in one message to a replica.
const MAX_PARTS: usize = 400_000;

/// A queue whose oldest claimed record the plan has yet to find.
#[derive(Debug)]
pub(super) struct Probe {
    topic: String,
    source: Source,
    /// The held offsets, or `None` to find the first unexpired message.
    held: Option<(QueueOffset, QueueOffset)>,
}

impl Run {
    /// Returns the share that keeps the most of a topic or of a held lite topic.
    pub(super) fn share(&self, topic: &str) -> Option<&Share> {
        let parent = topic.split_once('/').and_then(|(parent, _)| self.shares.get(parent));
        self.shares.get(topic).into_iter().chain(parent).min_by_key(|share| share.floor)
    }
}

impl<S: Store> Broker<S> {
    /// Returns the tables that a deletion may rely on.
    fn committed_tables(&self) -> &Tables {
        self.replication.committed_tables().unwrap_or(&self.tables)
    }

    fn reserved_ms(&self) -> i64 {
        i64::from(self.config.retention.reserved_hours) * 3_600_000
    }

    /// Returns the default age limit in ms. The segments of a JavaScript broker do not expire.
    pub(super) fn default_retention_ms(&self) -> i64 {
        if cfg!(target_family = "wasm") { i64::MAX } else { self.reserved_ms() }
    }

    /// Returns whether a topic has asked to keep its messages for longer than the log does.
    pub(super) fn is_history(&self, policy: &TopicPolicy) -> bool {
        policy.has_retention() && policy.max_age_ms(self.default_retention_ms()) > self.reserved_ms()
    }

    /// Lists the topics that may keep records, and returns the queues to read for them.
    pub(super) fn list_shares(&self, run: &mut Run) -> Vec<Probe> {
        let (topics, kept, is_deleting) = (&self.committed_tables().topics, self.log.kept(), run.limit > run.old_start);
        let mut probes = Vec::new();
        if kept.is_empty() && !(is_deleting && self.can_lose(run) && self.replicas_can_keep()) {
            return probes;
        }
        let unclaimed = Share { floor: NOTHING, ..Share::default() };
        for part in kept.parts() {
            if !run.shares.contains_key(&part.topic) {
                run.shares.insert(part.topic.clone(), unclaimed.clone());
            }
        }
        let by_age = if run.plan.disk_reason == Reason::Disk {
            run.plan.for_age.max(run.plan.for_disk)
        } else {
            run.plan.for_age
        };
        for topic in topics.after(None).take_while(|_| topics.has_retentions()) {
            let (name, policy) = (&topic.config.name, topic.policy);
            if self.is_system_topic(name) || !is_deleting && !run.shares.contains_key(name) {
                continue;
            }
            let age = policy.max_age_ms(self.default_retention_ms());
            let old = kept.parts_of(name).take_while(|part| part.newest.0 < self.now.wall.0.saturating_sub(age));
            let mut expired = old.last().map_or(LogPos(0), |part| part.id.to);
            if by_age > run.old_start && age <= self.default_retention_ms() {
                expired = expired.max(by_age);
            }
            // Moved lite messages keep their store times, so a search by time in their parent could skip newer ones.
            let can_search = is_deleting
                && policy.reserve_ms.is_some()
                && !(self.tables.topics.has_drain_topic() && self.log.light_count(Some(name)) > 0)
                && self.tables.topics.get(name).is_some_and(|live| live.policy == policy);
            let ids = 0..if can_search { self.log.queues().queue_count(topic.key) } else { 0 };
            probes.extend(ids.map(|id| Probe {
                topic: name.clone(),
                source: Source::Queue(topic.key, id),
                held: None,
            }));
            let floor = if can_search { NOTHING } else { expired };
            run.shares.insert(
                name.clone(),
                Share {
                    floor,
                    expired,
                    has_retention: policy.has_retention(),
                    is_history: self.is_history(&policy),
                    ..Share::default()
                },
            );
        }
        for hold in self.active_holds() {
            for topic in hold.topics.iter().filter(|topic| !self.is_system_topic(topic)) {
                run.shares.entry(topic.clone()).or_insert_with(|| unclaimed.clone());
                for (source, end) in self.held_queues(topic) {
                    let held = Some((self.uncommitted_from(&hold.group, &source), end));
                    probes.push(Probe { topic: topic.clone(), source, held });
                }
            }
        }
        probes
    }

    /// Runs one step of the plan. Returns `Ok` when every share has its floor.
    pub(super) fn continue_plan(&mut self, run: &mut Run, probes: &mut Vec<Probe>) -> Result<(), Pause> {
        if self.log.is_writing_parts() {
            return Err(Pause::For(10));
        }
        let mut budget = Budget::new();
        while let Some(Probe { topic, source, held }) = probes.last() {
            budget.spend(1)?;
            let from = match (held, source) {
                (Some((from, _)), _) => *from,
                (None, Source::Queue(topic, id)) => match self.served_bounds(*topic, *id)? {
                    bounds if bounds.min < bounds.max && bounds == self.log.queues().bounds(*topic, *id) => {
                        run.shares.entry(self.log.queues().topic_name(*topic).into()).or_default().floor = LogPos(0);
                        bounds.max
                    }
                    bounds => bounds.min,
                },
                (None, Source::Light(_)) => 0,
            };
            let (mut offset, mut unit) = self.first_retained_from(source, from)?;
            while unit.is_some_and(|unit| unit.size == 0) {
                (offset, unit) = self.first_retained_from(source, offset + 1)?;
            }
            match (run.shares.get_mut(topic).zip(unit), held) {
                (Some((share, unit)), Some((_, end))) => {
                    share.held = Some(unit.at.min(share.held.unwrap_or(NOTHING)));
                    // Lite topics have no count of their bytes.
                    if let Source::Light(name) = source {
                        let count = end.saturating_sub(offset.max(self.log.kept().offset_before(name, run.old_start)));
                        share.due = share.due.max(count * u64::from(unit.size));
                    }
                }
                (Some((share, unit)), None) => share.floor = share.floor.min(unit.at),
                (None, _) => {}
            }
            probes.pop();
        }
        let has_claims = run.shares.values().any(|share| share.floor.min(share.held.unwrap_or(NOTHING)) < run.limit);
        if !has_claims && self.log.kept().is_empty() {
            run.shares.clear();
            return Ok(());
        }
        if self.log.is_counting_sizes() && run.plan.target() > run.old_start {
            return Err(Pause::For(10));
        }
        self.check_copy_space();
        // A segment is deleted only after its copy, so a run copies at most about one segment.
        let (mut shares, segment) = (self.divide_space(run), self.log.segment_size());
        let copied: u64 =
            shares.values().filter(|share| share.floor < run.limit && !share.is_blocking).map(|share| share.due).sum();
        if run.limit > run.old_start.plus(segment) && (copied > segment || self.retention.missing_bytes > 0) {
            (run.limit, run.is_partial) = (run.old_start.plus(segment), true);
            shares = self.divide_space(run);
        }
        run.shares = shares;
        run.has_drops = self.dropped_parts(run).count() > 0;
        Ok(())
    }

    /// Returns the parts that do not survive a run.
    pub(super) fn dropped_parts<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a Part> {
        self.log.kept().parts().filter(|part| {
            let parent = part.topic.split('/').next().unwrap_or_default();
            // The run that wrote a later part has not completed.
            part.id.from >= self.log.released()
                || run.shares.get(&part.topic).is_some_and(|share| part.id.to <= share.floor)
                || self.committed_tables().deleted.was_deleted_after(parent, part.id.from)
        })
    }

    /// Returns the shares of a run with their final floors.
    fn divide_space(&self, run: &Run) -> OrdMap<String, Share> {
        let (mut shares, mut due, mut freed) = (run.shares.clone(), 0, 0);
        let mut held = Vec::new();
        for (name, share) in &mut shares {
            let key = self.log.queues().topic_key(name);
            let bytes = |from: LogPos, to| key.map_or(0, |key| self.log.topic_bytes_in(key, from..to));
            share.floor = share.floor.max(share.expired);
            self.apply_size_limit(name, share, bytes(run.old_start, run.limit), bytes(run.limit, NOTHING));
            if share.has_retention {
                share.expired = share.floor;
            }
            share.floor = share.floor.min(share.held.unwrap_or(NOTHING));
            let floor = share.floor;
            share.due += bytes(floor, run.limit);
            share.later = bytes(floor.max(run.limit), NOTHING);
            due += bytes(run.old_start, run.limit);
            freed += bytes(run.old_start, floor) + self.kept_bytes(name, LogPos(0)) - self.kept_bytes(name, floor);
            if let Some(at) = share.held {
                held.push(
                    self.kept_bytes(name, at) + key.map_or(share.due, |_| bytes(self.segment_start(at), NOTHING)),
                );
            }
        }
        self.limit_holds(run, &mut shares, &held);
        let (kept, reason) = (self.log.kept(), run.plan.reason(run.limit.max(run.old_start.plus(1))));
        let mut needed = kept.part_count().saturating_sub(MAX_PARTS) as u64 * (4 << 20);
        if run.plan.target() > run.old_start && matches!(reason, Reason::Cap | Reason::Forced) {
            needed += due + run.plan.excess.saturating_sub(run.limit.0.saturating_sub(run.old_start.0));
        }
        self.shrink_largest(&mut shares, needed.saturating_sub(freed), true);
        // Space for a copy is of no use while a hold keeps the segment.
        let is_blocked = shares.values().any(|share| share.is_blocking && share.held < Some(run.limit));
        if self.config.retention.clean_forcibly && run.limit > run.old_start && !is_blocked {
            self.shrink_largest(&mut shares, self.retention.missing_bytes, false);
        }
        self.keep_resend_log(run, &mut shares);
        shares
    }

    /// Keeps the resend log from the oldest surviving dead letter on. A resent dead letter that outlived its entry would be
    /// pending again.
    fn keep_resend_log(&self, run: &Run, shares: &mut OrdMap<String, Share>) {
        let starts = shares.iter().filter(|(name, _)| name.starts_with(DLQ)).filter_map(|(name, share)| {
            let kept = self.surviving_parts(name, share.floor).next().map(|part| part.id.from);
            kept.or((share.due > 0).then_some(share.floor.max(run.old_start)))
        });
        if let Some((start, key)) = starts.min().zip(self.log.queues().topic_key(RESEND_LOG)) {
            let share = shares.entry(RESEND_LOG.into()).or_insert(Share { floor: NOTHING, ..Share::default() });
            share.floor = share.floor.min(start);
            share.due = self.log.topic_bytes_in(key, share.floor..run.limit);
        }
    }

    /// Raises a topic's floor as far as it then still has its `reserve.bytes`.
    fn apply_size_limit(&self, topic: &str, share: &mut Share, due: u64, later: u64) {
        let Some(limit) = self.committed_tables().topics.get(topic).and_then(|topic| topic.policy.reserve_bytes) else {
            return;
        };
        let mut size = due + later;
        for part in self.log.kept().parts_of(topic).rev().filter(|part| part.id.to <= self.log.start()) {
            if size >= limit {
                share.floor = share.floor.max(part.id.to);
            }
            size += part.record_bytes();
        }
        share.is_oversized = size > limit;
        if later >= limit {
            share.floor = NOTHING;
        }
    }

    /// Finds the holds that are too large to copy. They keep their segments, or yield with `whenLogFull=dropOldest`.
    fn limit_holds(&self, run: &Run, shares: &mut OrdMap<String, Share>, sizes: &[u64]) {
        let mut allowed = (self.log.size() + self.log.kept().disk_bytes()) * MAX_HELD_PERCENT / 100;
        // The other topics must keep their part even after they have freed the next segment.
        if self.tables.topics.has_retentions() {
            allowed = allowed.saturating_sub(self.log.segment_size()).max(allowed / 4);
        }
        if let cap @ 1.. = self.config.max_log_bytes {
            allowed = allowed.min(cap.saturating_sub(self.log.segment_size()));
        }
        let max = level(sizes, sizes.iter().sum::<u64>().saturating_sub(allowed));
        for ((name, share), size) in shares.iter_mut().filter(|(_, share)| share.held.is_some()).zip(sizes) {
            if *size <= max && self.retention.missing_bytes == 0 {
                continue;
            }
            share.is_blocking = share.held.take_if(|at| run.droppable > run.old_start.max(*at)).is_none();
            if !share.is_blocking && !share.has_retention && self.kept_bytes(name, share.floor) == 0 {
                share.floor = NOTHING;
            }
        }
    }

    /// Frees about `bytes` from the oldest records of the largest topics. If it `can_wait`, the topics' later segments count
    /// too, and later runs free those.
    fn shrink_largest(&self, shares: &mut OrdMap<String, Share>, bytes: u64, can_wait: bool) {
        if bytes == 0 {
            return;
        }
        let size = |(name, share): (&String, &Share)| match share.held {
            Some(at) if !share.is_blocking || !can_wait => {
                self.kept_bytes(name, share.floor) - self.kept_bytes(name, at)
            }
            _ if !can_wait && share.floor == NOTHING => 0,
            _ => self.kept_bytes(name, share.floor) + share.due + if can_wait { share.later } else { 0 },
        };
        let sizes: Vec<u64> = shares.iter().map(size).collect();
        let max = level(&sizes, bytes);
        for ((name, share), size) in shares.iter_mut().zip(sizes) {
            let (mut excess, mut has_parts) = (size.saturating_sub(max), false);
            for part in self.surviving_parts(name, share.floor) {
                has_parts = excess == 0;
                if has_parts {
                    break;
                }
                (share.floor, excess) = (part.id.to, excess.saturating_sub(part.id.disk_bytes()));
            }
            // A copy is not worth its cost for a topic that is nearly as large, unless it has asked for a retention.
            let is_busy = can_wait && !share.has_retention && size > max / 2;
            if !has_parts && (excess > share.due / 2 || is_busy) {
                share.floor = NOTHING;
            }
            share.floor = share.floor.min(share.held.unwrap_or(NOTHING));
        }
    }
}
