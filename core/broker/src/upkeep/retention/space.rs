//! Decides from the sizes of the topics which of their claimed records fit. `plan` collects the inputs.
//!
//! When space is short, records are evicted in this order. Within a step, the largest topics lose their oldest ones first.
//!
//! 1. Records that nothing claims, or that are beyond their topic's retention.
//! 2. The records of busy topics without history, down to the size of a quiet topic.
//! 3. The records that only a shortened retention protects.
//! 4. History, but only with `whenLogFull=dropOldest`, or on a slave.
//! 5. The rest of the quiet topics.
//!
//! Steps 3 to 5 apply only if sends would otherwise be refused, and can then continue.
//!
//! An owed record is in none of these steps, unless a setting makes it evictable. It is copied out of its segment. If a copy
//! would free too little, it keeps the segment, or is dropped with `whenLogFull=dropOldest`.

use core::ops::Range;

use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::retention::Reason;
use skylark_core::wire::names::RESEND_LOG;
use skylark_store::kept::{Kept, Part};

use super::shares::{Class, NOTHING, Share, level};
use crate::state::deferred::HOLDING_TOPICS;
use crate::state::log::PlannedDeletion;
use crate::state::tables::topics::DLQ;

/// A shortage of space copies owed records while they take at most this share of the stored bytes, in percent.
const MAX_OWED_PERCENT: u64 = 95;
/// The same with `whenLogFull=dropOldest`, which would soon drop the copies.
const MAX_DROPPABLE_PERCENT: u64 = 75;
/// The share of unclaimed bytes in the log from which runs copy the claimed ones in order to reach them, in percent.
const MIN_DEAD_PERCENT: u64 = 25;
/// Maximum number of parts. Their list must fit in one message to a replica.
const MAX_PARTS: usize = 400_000;

/// The size of a quiet topic, and of all quiet topics together, in percent of the stored bytes.
const QUIET_PERCENT: (u64, u64) = (1, 10);

/// The effect of a division of the space on history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HistoryEffect {
    Stays,
    /// Sends need more than the busy topics can free, and continue after the run.
    Yields,
    /// Sends need the space, but are refused instead. This topic has the largest history.
    Blocks(String),
}

/// The store as one retention run finds it.
pub(super) struct Space<'a> {
    /// The run deletes the segments from `old_start` to `limit`, for the causes in `plan`.
    pub plan: &'a PlannedDeletion,
    pub old_start: LogPos,
    pub limit: LogPos,
    /// Every claim below this position yields.
    pub droppable: LogPos,
    pub log: Range<LogPos>,
    pub segment: u64,
    pub kept: &'a Kept,
    /// The parts from this position on belong to a run that has not completed.
    pub released: LogPos,
    /// Returns a topic's bytes in a range of the log, or `None` for a lite topic or an unknown one.
    pub topic_bytes: &'a dyn Fn(&str, Range<LogPos>) -> Option<u64>,
    /// The start of the segment that sends need, which no run can free.
    pub newest: LogPos,
    /// The bytes to free before sends can fill that segment within `maxLogBytes`.
    pub over_cap: u64,
    /// The size of the undelivered delayed messages.
    pub pending_bytes: u64,
    /// Whether the broker is the slave of a master, which has the messages too.
    pub is_slave: bool,
    pub keeps_history: bool,
    /// Whether the oldest segment has expired, so that the records in it that nothing claims must be erased.
    pub is_for_age: bool,
    /// Whether any topic has a retention of its own.
    pub has_retentions: bool,
    pub max_log_bytes: u64,
    pub can_force: bool,
    /// The space that was missing for the latest copy.
    pub missing_bytes: u64,
}

/// The records that must yield, beyond the busy topics, to keep sends going.
struct Shortage {
    history: HistoryEffect,
    classes: &'static [Class],
    bytes: u64,
}

impl Shortage {
    const NONE: Self = Self { history: HistoryEffect::Stays, classes: &[], bytes: 0 };
}

impl Space<'_> {
    /// Returns `shares` with their final floors.
    pub fn divide(&self, mut shares: OrdMap<String, Share>) -> (OrdMap<String, Share>, HistoryEffect) {
        for (name, share) in &mut shares {
            self.apply_retention(name, share);
            self.keep_owed(name, share);
        }
        self.keep_owed_lite_parts(&mut shares);
        let unfreed = self.unfreed_bytes(&shares);
        self.block_large_backlogs(&mut shares);
        let quiet = self.quiet_size(&shares);
        let shortage = self.find_shortage(&shares, quiet);
        let from_busy = if shortage.bytes > 0 { u64::MAX } else { unfreed.saturating_sub(self.dead_bytes(&shares)) };
        self.shrink(&mut shares, &[Class::Busy], from_busy, NOTHING, quiet);
        self.shrink(&mut shares, shortage.classes, shortage.bytes, self.newest, 0);
        self.make_room_for_copy(&mut shares, shortage.classes, quiet);
        self.keep_resend_log(&mut shares);
        debug_assert!(shares.values().all(|share| share.floor <= share.held.unwrap_or(NOTHING)), "DUR-8");
        if self.droppable > self.old_start {
            self.exclude_dropped_lite_parts(&mut shares);
        }
        (shares, shortage.history)
    }

    /// Raises a share's floor to what its retention, or the one before a recent change, still covers.
    fn apply_retention(&self, name: &str, share: &mut Share) {
        let (oversized, is_oversized) = self.beyond_size(name, share.size_limit);
        share.floor = share.floor.max(share.expired).max(oversized);
        share.is_oversized = is_oversized;
        if share.has_retention {
            share.expired = share.floor;
        }
        if let Some(previous) = share.previous {
            share.floor = share.floor.min(previous.expired.max(self.beyond_size(name, previous.size_limit).0));
        }
    }

    /// Lowers a share's floor to its oldest owed record, and counts the bytes that the share then keeps.
    fn keep_owed(&self, name: &str, share: &mut Share) {
        share.is_owed_only = share.floor >= self.limit;
        let mut owed = share.owed.unwrap_or(NOTHING);
        // A retention that can still be undone has not released its owed records yet.
        if share.previous.is_some_and(|previous| !previous.is_owed_expiring) {
            share.floor = share.floor.min(owed);
        }
        if share.is_owed_expiring {
            owed = owed.max(share.expired);
        }
        if !share.is_owed_evictable && owed < share.held.unwrap_or(NOTHING) {
            share.held = Some(owed);
        }
        share.floor = share.floor.min(owed).min(share.held.unwrap_or(NOTHING));
        share.due += self.logged_bytes(name, share.floor..self.limit);
        share.later = self.logged_bytes(name, share.floor.max(self.limit)..NOTHING);
    }

    /// If a hold has kept `part` for a lite topic, returns the parent and the position at which the parent's own records
    /// start. The part can have the only copy of an earlier record.
    fn parent_of<'p>(&self, part: &'p Part) -> Option<(&'p str, LogPos)> {
        let (parent, _) = part.topic.split_once('/')?;
        Some((parent, self.kept.parts_of(parent).next().map_or(self.old_start, |first| first.id.from)))
    }

    /// Keeps the parts of a lite topic while its parent owes a record of which the parent has no copy.
    fn keep_owed_lite_parts(&self, shares: &mut OrdMap<String, Share>) {
        for part in self.kept.parts() {
            if let Some((parent, start)) = self.parent_of(part)
                && let Some(&Share { floor, owed: Some(owed), held, .. }) = shares.get(parent)
                && owed < start
                && let Some(share) = shares.get_mut(&part.topic)
            {
                share.floor = share.floor.min(floor.max(owed));
                if held.unwrap_or(NOTHING) < share.held.unwrap_or(NOTHING) {
                    share.held = held;
                }
            }
        }
    }

    /// Raises a parent's floor above the records that only a dropped part of a lite topic has, so that they count as lost.
    fn exclude_dropped_lite_parts(&self, shares: &mut OrdMap<String, Share>) {
        for part in self.kept.parts() {
            if let Some((parent, start)) = self.parent_of(part)
                && shares.get(&part.topic).is_some_and(|share| part.id.to <= share.floor)
                && let Some(share) = shares.get_mut(parent)
            {
                share.floor = share.floor.max(part.id.to.min(start));
            }
        }
    }

    /// Returns how much less the run frees than a full log or a nearly full disk asks for.
    fn unfreed_bytes(&self, shares: &OrdMap<String, Share>) -> u64 {
        let mut due = 0;
        let mut freed = 0;
        for (name, share) in shares {
            due += self.logged_bytes(name, self.old_start..self.limit);
            freed += self.logged_bytes(name, self.old_start..share.floor);
            freed += self.kept_bytes(name, LogPos(0)) - self.kept_bytes(name, share.floor);
        }
        let deleted = self.limit.0.saturating_sub(self.old_start.0);
        // Without retentions, only the topics with owed records have shares, and the others free their part of the segments.
        if !self.has_retentions {
            due = due.saturating_sub(deleted / 2);
        }
        let reason = self.plan.reason(self.limit.max(self.old_start.plus(1)));
        let is_short = self.plan.target() > self.old_start && matches!(reason, Reason::Cap | Reason::Forced);
        let needed = if is_short { due + self.plan.excess.saturating_sub(deleted) } else { 0 };
        (needed + self.bytes_over_part_limit()).saturating_sub(freed)
    }

    fn bytes_over_part_limit(&self) -> u64 {
        self.kept.part_count().saturating_sub(MAX_PARTS) as u64 * (4 << 20)
    }

    /// Finds the backlogs that are too large to copy. They keep their segments, or yield with `whenLogFull=dropOldest`.
    fn block_large_backlogs(&self, shares: &mut OrdMap<String, Share>) {
        let size = |(name, share): (&String, &Share)| {
            let at = share.held?;
            let logged = (self.topic_bytes)(name, LogPos(at.0 - at.0 % self.segment)..NOTHING);
            Some(self.kept_bytes(name, at) + logged.unwrap_or(share.due))
        };
        let sizes: Vec<u64> = shares.iter().filter_map(size).collect();
        let max = level(&sizes, sizes.iter().sum::<u64>().saturating_sub(self.max_copied_bytes(shares)));
        let can_copy = self.missing_bytes + self.bytes_over_part_limit() == 0;
        for ((name, share), size) in shares.iter_mut().filter(|(_, share)| share.held.is_some()).zip(sizes) {
            if size <= max && can_copy {
                continue;
            }
            share.is_blocking = share.held.take_if(|at| self.droppable > self.old_start.max(*at)).is_none();
            if !share.is_blocking && !share.has_retention && self.kept_bytes(name, share.floor) == 0 {
                share.floor = NOTHING;
            }
        }
    }

    /// Returns the size up to which the backlogs together are worth copying.
    fn max_copied_bytes(&self, shares: &OrdMap<String, Share>) -> u64 {
        if self.is_for_age && self.droppable <= self.old_start {
            return u64::MAX;
        }
        let percent = if self.keeps_history { MAX_OWED_PERCENT } else { MAX_DROPPABLE_PERCENT };
        let mut allowed = self.stored_bytes(self.log.end) * percent / 100;
        if let cap @ 1.. = self.max_log_bytes {
            allowed = allowed.min(cap.saturating_sub(self.segment));
        }
        let history: u64 = self.sizes(shares, Class::History, NOTHING).iter().sum();
        allowed.saturating_sub(history).max(allowed / 4)
    }

    /// Returns the size down to which busy topics shrink before any other class yields.
    fn quiet_size(&self, shares: &OrdMap<String, Share>) -> u64 {
        let percent = if self.has_retentions { self.stored_bytes(self.log.end) / 100 } else { 0 };
        let sizes = self.sizes(shares, Class::Busy, NOTHING);
        level(&sizes, sizes.iter().sum::<u64>().saturating_sub(percent * QUIET_PERCENT.1))
            .min(percent * QUIET_PERCENT.0)
    }

    /// Decides whether more than the busy topics must yield to keep sends going.
    fn find_shortage(&self, shares: &OrdMap<String, Share>, quiet: u64) -> Shortage {
        let over_parts = self.bytes_over_part_limit();
        let required = self.bytes_over_disk_limit().max(self.over_cap);
        // A backlog that keeps its segments stops the sends anyway.
        if required + over_parts == 0 || shares.values().any(|share| share.is_blocking) {
            return Shortage::NONE;
        }
        let total = |class| self.sizes(shares, class, self.newest).iter().sum::<u64>();
        let busy = self.sizes(shares, Class::Busy, self.newest).iter().map(|size| size.saturating_sub(quiet)).sum();
        let freeable = self.freeable_bytes(shares, busy);
        let recoverable = total(Class::Recoverable);
        let history = total(Class::History);
        let without_history = recoverable + total(Class::Quiet).saturating_sub(busy);
        // Another program's files can keep the disk full whatever the broker deletes.
        let most = (freeable + without_history + history).min(self.stored_bytes(self.newest));
        let is_futile = most < self.plan.over_threshold && !self.is_slave;
        if is_futile && self.over_cap + over_parts == 0 {
            return Shortage::NONE;
        }
        let missing = if is_futile { self.over_cap } else { required }.saturating_sub(freeable).max(over_parts);
        let keeps_history = self.keeps_history && !self.is_slave;
        if keeps_history && history > 0 && missing > without_history {
            return Shortage { history: HistoryEffect::Blocks(self.largest_history(shares)), ..Shortage::NONE };
        }
        // A run that frees less than its segment would first have to copy what the next run deletes.
        let segment = self.segment.min(self.limit.0.saturating_sub(self.old_start.0));
        let bytes = match missing {
            0 => 0,
            _ if keeps_history && history > 0 => missing,
            _ => missing.max(segment.saturating_sub(freeable)),
        };
        Shortage {
            history: if bytes > 0 && recoverable + history > 0 { HistoryEffect::Yields } else { HistoryEffect::Stays },
            classes: if keeps_history {
                &[Class::Recoverable, Class::Quiet]
            } else {
                &[Class::Recoverable, Class::History, Class::Quiet]
            },
            bytes,
        }
    }

    /// Returns the bytes to free before the disk accepts sends again.
    fn bytes_over_disk_limit(&self) -> u64 {
        match self.plan.over_threshold {
            _ if self.plan.needed_to_send <= self.old_start || self.plan.for_disk <= self.old_start => 0,
            0 => self.plan.excess,
            bytes => bytes,
        }
    }

    /// Returns the bytes that this run and later ones can free if only `busy` of the claimed bytes yield.
    fn freeable_bytes(&self, shares: &OrdMap<String, Share>, busy: u64) -> u64 {
        let surviving = shares.iter().map(|(name, share)| self.bytes_in(name, share.floor..self.newest, self.newest));
        // Delayed messages may fill four fifths of the log.
        let protected = surviving.sum::<u64>().saturating_sub(busy) + self.pending_bytes * 5 / 4;
        self.stored_bytes(self.newest).saturating_sub(protected)
    }

    fn largest_history(&self, shares: &OrdMap<String, Share>) -> String {
        let sizes = shares.keys().zip(self.sizes(shares, Class::History, self.newest));
        sizes.max_by_key(|(_, size)| *size).map_or_default(|(name, _)| name.clone())
    }

    /// Evicts records after a copy has failed for lack of space.
    fn make_room_for_copy(&self, shares: &mut OrdMap<String, Share>, classes: &[Class], quiet: u64) {
        // Space for a copy is of no use while a backlog keeps the segment.
        let is_blocked = shares.values().any(|share| share.is_blocking && share.held < Some(self.limit));
        if self.can_force && self.limit > self.old_start && !is_blocked {
            let missing = self.shrink(shares, &[Class::Busy], self.missing_bytes, self.limit, quiet);
            self.shrink(shares, classes, missing, self.limit, 0);
        }
    }

    /// Returns the size of the kept records and of the log up to `end`.
    fn stored_bytes(&self, end: LogPos) -> u64 {
        end.min(self.log.end).0.saturating_sub(self.log.start.0) + self.kept.disk_bytes()
    }

    /// Returns the bytes in the later segments that no topic claims, such as those of a deleted topic. Later runs free them
    /// without a loss. They count only if they are worth the copies.
    fn dead_bytes(&self, shares: &OrdMap<String, Share>) -> u64 {
        let later = self.log.end.0.saturating_sub(self.limit.0);
        let deferred = HOLDING_TOPICS.iter().filter_map(|name| (self.topic_bytes)(name, self.limit..NOTHING));
        let dead = later.saturating_sub(shares.values().map(|share| share.later).chain(deferred).sum());
        // The run for the newest segment comes too late.
        let dead = dead.saturating_sub(self.segment);
        if self.has_retentions && dead >= later * MIN_DEAD_PERCENT / 100 { dead } else { 0 }
    }

    /// Keeps the resend log from the oldest surviving dead letter on. A resent dead letter that outlived its entry would be
    /// pending again.
    fn keep_resend_log(&self, shares: &mut OrdMap<String, Share>) {
        let starts = shares.iter().filter(|(name, _)| name.starts_with(DLQ)).filter_map(|(name, share)| {
            let kept = self.kept.parts_in(name, share.floor..self.released).next().map(|part| part.id.from);
            kept.or((share.due > 0).then_some(share.floor.max(self.old_start)))
        });
        let bytes = |from: LogPos| (self.topic_bytes)(RESEND_LOG, from..self.limit);
        if let Some(start) = starts.min().filter(|start| bytes(*start).is_some()) {
            let share = shares.entry(RESEND_LOG.into()).or_insert(Share { floor: NOTHING, ..Share::default() });
            share.floor = share.floor.min(start);
            share.is_owed_only = false;
            share.due = bytes(share.floor).unwrap_or(0);
        }
    }

    /// Returns the position below which a topic can lose its records and still have `limit` bytes, and whether it exceeds
    /// them.
    fn beyond_size(&self, topic: &str, limit: Option<u64>) -> (LogPos, bool) {
        let Some(limit) = limit else { return (LogPos(0), false) };
        let bytes = |range| (self.topic_bytes)(topic, range).unwrap_or(0);
        let later = bytes(self.limit..NOTHING);
        let mut size = bytes(self.old_start..self.limit) + later;
        let mut floor = LogPos(0);
        for part in self.kept.parts_of(topic).rev().filter(|part| part.id.to <= self.log.start) {
            if size >= limit {
                floor = floor.max(part.id.to);
            }
            size += part.record_bytes();
        }
        (if later >= limit { NOTHING } else { floor }, size > limit)
    }

    /// Frees about `bytes` from the oldest records of the largest topics, in one class after the other, and returns the bytes
    /// that are still missing. The log counts up to `horizon`, and later runs free its later segments. No topic shrinks
    /// below about `min_size`.
    fn shrink(
        &self,
        shares: &mut OrdMap<String, Share>,
        classes: &[Class],
        mut bytes: u64,
        horizon: LogPos,
        min_size: u64,
    ) -> u64 {
        for class in classes {
            if bytes == 0 {
                break;
            }
            let sizes = self.sizes(shares, *class, horizon);
            let max = level(&sizes, bytes).max(min_size);
            for ((name, share), size) in shares.iter_mut().zip(sizes) {
                let Some(end) = share.end_of(*class).map(|end| end.min(share.held.unwrap_or(NOTHING))) else {
                    continue;
                };
                let before = share.floor;
                let mut excess = size.saturating_sub(max);
                let mut has_parts = false;
                bytes = bytes.saturating_sub(excess);
                let due = self.logged_bytes(name, before..end.min(self.limit));
                for part in self.kept.parts_in(name, share.floor..self.released) {
                    has_parts = excess == 0;
                    if has_parts {
                        break;
                    }
                    share.floor = part.id.to;
                    excess = excess.saturating_sub(part.id.disk_bytes());
                }
                // A copy is not worth its cost for a topic that is nearly as large, unless it has asked for a retention.
                let is_busy = horizon == NOTHING && !share.has_retention && size > (max / 2).max(min_size);
                if !has_parts && (excess > due / 2 || is_busy) {
                    share.floor = NOTHING;
                }
                share.floor = share.floor.min(end).max(before);
                share.loses_recoverable |= *class == Class::Recoverable && share.floor > before;
            }
        }
        bytes
    }

    /// Returns the bytes of `class` in each share, with the log up to `horizon`.
    fn sizes(&self, shares: &OrdMap<String, Share>, class: Class, horizon: LogPos) -> Vec<u64> {
        let size = |(name, share): (&String, &Share)| {
            // A backlog that keeps its segments counts as if it could shrink, so that no other topic yields in its place.
            let held = share.held.filter(|_| !share.is_blocking || horizon != NOTHING).unwrap_or(NOTHING);
            share.end_of(class).map_or(0, |end| self.bytes_in(name, share.floor..end.min(held), horizon))
        };
        shares.iter().map(size).collect()
    }

    /// Returns a topic's bytes in `range`, in its parts and in the log up to `horizon`.
    fn bytes_in(&self, topic: &str, range: Range<LogPos>, horizon: LogPos) -> u64 {
        let logged = self.logged_bytes(topic, range.start..range.end.min(horizon));
        self.kept_bytes(topic, range.start).saturating_sub(self.kept_bytes(topic, range.end)) + logged
    }

    fn logged_bytes(&self, topic: &str, range: Range<LogPos>) -> u64 {
        if range.is_empty() { 0 } else { (self.topic_bytes)(topic, range).unwrap_or(0) }
    }

    fn kept_bytes(&self, topic: &str, floor: LogPos) -> u64 {
        self.kept.bytes_in(topic, floor..self.released)
    }
}

#[cfg(test)]
mod tests {
    use super::super::shares::Previous;
    use super::*;

    /// Divides a log of ten segments of 1,000 bytes, whose oldest one must go. The topic `busy` has 90% of each segment, and
    /// `quiet` has 1%. Returns what each topic does with its records in that segment.
    fn decide(reason: Reason, shares: [Share; 2], change: fn(&mut Space<'_>)) -> [&'static str; 2] {
        let start = LogPos(0);
        let limit = LogPos(1000);
        let cause = |own: Reason| if reason == own { limit } else { start };
        let plan = PlannedDeletion {
            for_age: cause(Reason::Time),
            for_disk: start,
            for_usage: start,
            for_cap: cause(Reason::Cap),
            for_headroom: start,
            needed_to_send: start,
            needed_to_append: start,
            excess: 1000,
            over_threshold: 0,
            disk_reason: Reason::Disk,
        };
        let topic_bytes = |name: &str, range: Range<LogPos>| {
            Some(range.end.0.min(10_000).saturating_sub(range.start.0) * if name == "busy" { 90 } else { 1 } / 100)
        };
        let mut space = Space {
            plan: &plan,
            old_start: start,
            limit,
            droppable: start,
            log: start..LogPos(10_000),
            segment: 1000,
            kept: &Kept::default(),
            released: start,
            topic_bytes: &topic_bytes,
            newest: LogPos(10_000),
            over_cap: if reason == Reason::Cap { 1000 } else { 0 },
            pending_bytes: 0,
            is_slave: false,
            keeps_history: false,
            is_for_age: reason == Reason::Time,
            has_retentions: true,
            max_log_bytes: 0,
            can_force: true,
            missing_bytes: 0,
        };
        change(&mut space);
        let (shares, history) = space.divide(["busy", "quiet"].map(String::from).into_iter().zip(shares).collect());
        ["busy", "quiet"].map(|name| match &shares[name] {
            share if share.is_blocking || history == HistoryEffect::Blocks(name.into()) => "blocks",
            share if share.floor < limit => "copies",
            _ => "loses",
        })
    }

    #[test]
    fn the_largest_topic_yields_unless_it_is_held() {
        type Case = (&'static str, Reason, [Share; 2], fn(&mut Space<'_>), [&'static str; 2]);
        let keeps = || Share { has_retention: true, ..Share::default() };
        let expired = || Share { expired: LogPos(1000), ..keeps() };
        let held = || Share { floor: NOTHING, held: Some(LogPos(0)), ..Share::default() };
        let history = || Share { is_history: true, ..keeps() };
        let small = || Share { size_limit: Some(500), ..keeps() };
        let previous =
            Some(Previous { expired: LogPos(0), size_limit: None, is_history: true, is_owed_expiring: true });
        let shortened = || Share { previous, is_history: true, ..small() };
        let only_topics: fn(&mut Space<'_>) = |it| {
            it.topic_bytes = &|name, range| {
                let percent = [("busy", 70), ("quiet", 30)].iter().find(|it| it.0 == name)?.1;
                Some(range.end.0.min(10_000).saturating_sub(range.start.0) * percent / 100)
            };
        };
        let cases: [Case; 15] = [
            ("history beside a smaller topic", Reason::Cap, [history(), keeps()], only_topics, ["copies", "loses"]),
            ("only history", Reason::Cap, [history(), history()], only_topics, ["loses", "copies"]),
            (
                "history by default",
                Reason::Cap,
                [history(), history()],
                |it| it.keeps_history = true,
                ["blocks", "copies"],
            ),
            ("a recovery period", Reason::Time, [shortened(), keeps()], |_| {}, ["copies", "copies"]),
            (
                "a recovery period in a full log",
                Reason::Cap,
                [history(), shortened()],
                only_topics,
                ["copies", "loses"],
            ),
            ("enough space", Reason::Time, [keeps(), keeps()], |_| {}, ["copies", "copies"]),
            ("an expired topic", Reason::Time, [keeps(), expired()], |_| {}, ["copies", "loses"]),
            ("a full log", Reason::Cap, [keeps(), keeps()], |_| {}, ["loses", "copies"]),
            ("a size limit", Reason::Time, [small(), small()], |_| {}, ["loses", "copies"]),
            ("a failed copy", Reason::Time, [keeps(), keeps()], |it| it.missing_bytes = 800, ["loses", "copies"]),
            (
                "a failed copy without forced deletion",
                Reason::Time,
                [keeps(), keeps()],
                |it| {
                    it.missing_bytes = 800;
                    it.can_force = false;
                },
                ["copies", "copies"],
            ),
            (
                "a log that a deleted topic fills",
                Reason::Cap,
                [keeps(), keeps()],
                |it| it.topic_bytes = &|_, range| Some(range.end.0.min(10_000).saturating_sub(range.start.0) / 100),
                ["copies", "copies"],
            ),
            ("a small hold", Reason::Cap, [keeps(), held()], |_| {}, ["loses", "copies"]),
            ("a large hold", Reason::Cap, [held(), keeps()], |_| {}, ["blocks", "copies"]),
            ("dropOldest", Reason::Cap, [held(), keeps()], |it| it.droppable = it.limit, ["loses", "copies"]),
        ];
        for (case, reason, shares, change, expected) in cases {
            assert_eq!(decide(reason, shares, change), expected, "{case}");
        }
    }
}
