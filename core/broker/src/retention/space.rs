//! Decides from the sizes of the topics which of their claimed records fit. `plan` collects the inputs.

use core::ops::Range;

use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::retention::Reason;
use skylark_core::wire::names::RESEND_LOG;
use skylark_store::kept::Kept;

use super::shares::{NOTHING, Share, level};
use crate::deferred::HOLDING_TOPICS;
use crate::log::PlannedDeletion;
use crate::tables::topics::DLQ;

/// Held records are copied while they take at most this share of the stored bytes, in percent.
const MAX_HELD_PERCENT: u64 = 75;
/// The share of unclaimed bytes in the log from which runs copy the claimed ones in order to reach them, in percent.
const MIN_DEAD_PERCENT: u64 = 25;
/// Maximum number of parts. Their list must fit in one message to a replica.
const MAX_PARTS: usize = 400_000;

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
    /// Returns a topic's `reserve.bytes`.
    pub size_limit: &'a dyn Fn(&str) -> Option<u64>,
    /// Whether any topic has a retention of its own.
    pub has_retentions: bool,
    pub max_log_bytes: u64,
    pub clean_forcibly: bool,
    /// The space that was missing for the latest copy.
    pub missing_bytes: u64,
}

impl Space<'_> {
    /// Returns `shares` with their final floors.
    pub fn divide(&self, mut shares: OrdMap<String, Share>) -> OrdMap<String, Share> {
        let (mut due, mut freed) = (0, 0);
        let mut held = Vec::new();
        for (name, share) in &mut shares {
            let bytes = |from: LogPos, to| (self.topic_bytes)(name, from..to).unwrap_or(0);
            share.floor = share.floor.max(share.expired);
            self.apply_size_limit(name, share, bytes(self.old_start, self.limit), bytes(self.limit, NOTHING));
            if share.has_retention {
                share.expired = share.floor;
            }
            share.floor = share.floor.min(share.held.unwrap_or(NOTHING));
            let floor = share.floor;
            share.due += bytes(floor, self.limit);
            share.later = bytes(floor.max(self.limit), NOTHING);
            due += bytes(self.old_start, self.limit);
            freed += bytes(self.old_start, floor) + self.kept_bytes(name, LogPos(0)) - self.kept_bytes(name, floor);
            if let Some(at) = share.held {
                let logged = (self.topic_bytes)(name, LogPos(at.0 - at.0 % self.segment)..NOTHING);
                held.push(self.kept_bytes(name, at) + logged.unwrap_or(share.due));
            }
        }
        self.limit_holds(&mut shares, &held);
        let reason = self.plan.reason(self.limit.max(self.old_start.plus(1)));
        let mut needed = self.kept.part_count().saturating_sub(MAX_PARTS) as u64 * (4 << 20);
        if self.plan.target() > self.old_start && matches!(reason, Reason::Cap | Reason::Forced) {
            needed += due + self.plan.excess.saturating_sub(self.limit.0.saturating_sub(self.old_start.0));
        }
        freed += self.dead_bytes(&shares);
        self.shrink_largest(&mut shares, needed.saturating_sub(freed), true);
        // Space for a copy is of no use while a hold keeps the segment.
        let is_blocked = shares.values().any(|share| share.is_blocking && share.held < Some(self.limit));
        if self.clean_forcibly && self.limit > self.old_start && !is_blocked {
            self.shrink_largest(&mut shares, self.missing_bytes, false);
        }
        self.keep_resend_log(&mut shares);
        shares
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
            share.due = bytes(share.floor).unwrap_or(0);
        }
    }

    /// Raises a topic's floor as far as it then still has its `reserve.bytes`.
    fn apply_size_limit(&self, topic: &str, share: &mut Share, due: u64, later: u64) {
        let Some(limit) = (self.size_limit)(topic) else {
            return;
        };
        let mut size = due + later;
        for part in self.kept.parts_of(topic).rev().filter(|part| part.id.to <= self.log.start) {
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
    fn limit_holds(&self, shares: &mut OrdMap<String, Share>, sizes: &[u64]) {
        let mut allowed = (self.log.end.0 - self.log.start.0 + self.kept.disk_bytes()) * MAX_HELD_PERCENT / 100;
        // The other topics must keep their part even after they have freed the next segment.
        if self.has_retentions {
            allowed = allowed.saturating_sub(self.segment).max(allowed / 4);
        }
        if let cap @ 1.. = self.max_log_bytes {
            allowed = allowed.min(cap.saturating_sub(self.segment));
        }
        let max = level(sizes, sizes.iter().sum::<u64>().saturating_sub(allowed));
        for ((name, share), size) in shares.iter_mut().filter(|(_, share)| share.held.is_some()).zip(sizes) {
            if *size <= max && self.missing_bytes == 0 {
                continue;
            }
            share.is_blocking = share.held.take_if(|at| self.droppable > self.old_start.max(*at)).is_none();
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
            for part in self.kept.parts_in(name, share.floor..self.released) {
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

    fn kept_bytes(&self, topic: &str, floor: LogPos) -> u64 {
        self.kept.bytes_in(topic, floor..self.released)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Divides a log of ten segments of 1,000 bytes, whose oldest one must go. The topic `busy` has 90% of each segment, and
    /// `quiet` has 1%. Returns what each topic does with its records in that segment.
    fn decide(reason: Reason, shares: [Share; 2], change: fn(&mut Space<'_>)) -> [&'static str; 2] {
        let (start, limit) = (LogPos(0), LogPos(1000));
        let cause = |own: Reason| if reason == own { limit } else { start };
        let plan = PlannedDeletion {
            for_age: cause(Reason::Time),
            for_disk: start,
            for_usage: start,
            for_cap: cause(Reason::Cap),
            needed_to_send: start,
            needed_to_append: start,
            excess: 1000,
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
            size_limit: &|_| None,
            has_retentions: true,
            max_log_bytes: 0,
            clean_forcibly: true,
            missing_bytes: 0,
        };
        change(&mut space);
        let shares = space.divide(["busy", "quiet"].map(String::from).into_iter().zip(shares).collect());
        ["busy", "quiet"].map(|name| match &shares[name] {
            share if share.is_blocking => "blocks",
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
        let cases: [Case; 10] = [
            ("enough space", Reason::Time, [keeps(), keeps()], |_| {}, ["copies", "copies"]),
            ("an expired topic", Reason::Time, [keeps(), expired()], |_| {}, ["copies", "loses"]),
            ("a full log", Reason::Cap, [keeps(), keeps()], |_| {}, ["loses", "copies"]),
            (
                "a size limit",
                Reason::Time,
                [keeps(), keeps()],
                |it| it.size_limit = &|_| Some(500),
                ["loses", "copies"],
            ),
            ("a failed copy", Reason::Time, [keeps(), keeps()], |it| it.missing_bytes = 800, ["loses", "copies"]),
            (
                "a failed copy without forced deletion",
                Reason::Time,
                [keeps(), keeps()],
                |it| (it.missing_bytes, it.clean_forcibly) = (800, false),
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
