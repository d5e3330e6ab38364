//! The retention policy, which decides which log segments to delete and whether the disk is too full to accept
//! messages.
//!
//! This module reads neither the clock nor the disk. The backend measures [`DiskUsage`], and the broker calls
//! [`RetentionPolicy::evaluate`] and requests the deletion. The backend then finds each queue's new minimum
//! offset.
//!
//! Invariants (DUR-8): only whole segments that the policy selects are deleted, oldest first, and never the newest.
//!
//! The thresholds match Apache RocketMQ's (docs/internals/apache-notes.md), with one difference: forced cleanup deletes only enough
//! to bring disk usage back to the `forced` threshold.

use crate::ids::LogPos;
use crate::prelude::*;
use crate::time::Unix;

const HOUR_MS: i64 = 3_600_000;
const DEFAULT_RESERVED_HOURS: u32 = 72;

/// A `fileReservedTime` that still protects messages after a change has shortened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grace {
    pub hours: u32,
    /// Whether owed messages did not expire.
    pub keeps_owed: bool,
}

/// The retention settings, which mirror Apache RocketMQ's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionPolicy {
    /// Hours after its last modification at which a segment expires. Java: `fileReservedTime`. If it is unset, a
    /// segment expires after 72 hours, but its owed messages do not.
    pub reserved_hours: Option<u32>,
    /// The value that `reserved_hours` had before a change shortened it. It still applies during a day of grace.
    pub grace: Option<Grace>,
    /// Bit mask of the local hours in which expired segments are deleted; bit 0 is midnight. Java: `deleteWhen`.
    /// Default: 04:00.
    pub delete_when: u32,
    /// Disk usage in percent above which expired segments are deleted at any hour. Java: `diskMaxUsedSpaceRatio`.
    /// Default: 75.
    pub max_used: u8,
    /// Disk usage in percent above which unexpired segments are deleted. Java: `diskSpaceCleanForciblyRatio`. Default:
    /// 85.
    pub forced: u8,
    /// Disk usage in percent above which sends are rejected. Java: `diskSpaceWarningLevelRatio`. Default: 90.
    pub warning: u8,
    /// Whether unexpired segments may be deleted at all. Java: `cleanFileForciblyEnable`. If it is unset, they
    /// may, but their owed messages may not.
    pub clean_forcibly: Option<bool>,
    /// Maximum number of segments to delete in one retention run. Java: `deleteFileBatchMax`. Default: 10.
    pub batch: u32,
    /// Interval between retention runs, in ms. Java: `cleanResourceInterval`. Default: 10,000.
    pub interval: u64,
    /// Whether segments expire. Those of a JavaScript broker do not. No setting changes this or the next field.
    pub expires: bool,
    /// Minimum time for which a segment takes records before the broker closes it, in ms. Default: one day.
    pub min_open_ms: i64,
}

impl Default for RetentionPolicy {
    fn default() -> Self {
        Self {
            reserved_hours: None,
            grace: None,
            delete_when: 1 << 4,
            max_used: 75,
            forced: 85,
            warning: 90,
            clean_forcibly: None,
            batch: 10,
            interval: 10_000,
            expires: !cfg!(target_family = "wasm"),
            min_open_ms: 24 * HOUR_MS,
        }
    }
}

/// The (minimum, maximum) values of the disk usage thresholds `max_used`, `forced` and `warning`, in percent. As in
/// Apache RocketMQ, a value outside its range is clamped.
pub const LIMITS: [(u8, u8); 3] = [(10, 95), (30, 85), (35, 90)];

/// Parses a `deleteWhen` value such as `04` or `04;16` into a bit mask of hours. The error is the first invalid part.
pub fn parse_hours(text: &str) -> Result<u32, &str> {
    text.split(';').map(str::trim).try_fold(0, |bits, part| match part.parse::<u32>() {
        Ok(hour @ 0..24) => Ok(bits | 1 << hour),
        _ => Err(part),
    })
}

/// The size and free space of a disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Used space plus the space available to this process.
    pub total: u64,
    /// Space available to this process.
    pub free: u64,
}

impl DiskSpace {
    /// Returns the used space in percent, rounded up.
    pub fn used_percent(self) -> u8 {
        let used = u128::from(self.total.saturating_sub(self.free));
        (used * 100).div_ceil(u128::from(self.total).max(1)).min(100) as u8
    }
}

/// Disk usage and segment ages, as measured by the backend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Start position and modification time of each segment, if known. A segment that is not listed never expires.
    pub modified: Vec<(LogPos, Unix)>,
    /// The disk that holds the log, or `None` if it could not be measured.
    pub log: Option<DiskSpace>,
    /// The disk that holds the ConsumeQueues, or `None` if it could not be measured.
    pub queues: Option<DiskSpace>,
    /// Offset of local time from UTC, in minutes.
    pub utc_offset: i32,
}

/// The reason for deleting segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The segments had expired, and either it was a `deleteWhen` hour or an operator requested cleanup.
    Time,
    /// The segments had expired, and disk usage was high.
    Disk,
    /// The segments had not expired, but the disk was nearly full.
    Forced,
    /// The log had reached `maxLogBytes`.
    Cap,
    /// The leader of the Raft group had deleted the segments.
    Leader,
}

/// The input to [`RetentionPolicy::evaluate`].
#[derive(Clone, Copy, Debug)]
pub struct RetentionInput<'a> {
    /// The current wall-clock time.
    pub now: Unix,
    /// The first retained log position.
    pub start: LogPos,
    /// The end of the log.
    pub end: LogPos,
    /// Size of a log segment, in bytes.
    pub segment: u64,
    pub usage: &'a DiskUsage,
    /// Whether the last attempt to preallocate log space found the disk full. This can happen even if `usage` shows
    /// free space.
    pub out_of_space: bool,
    /// Whether an operator requested this retention run.
    pub manual: bool,
}

impl RetentionInput<'_> {
    /// Returns the start of the log after its oldest `count` segments are deleted.
    fn start_without(&self, count: u64) -> LogPos {
        if count == 0 { self.start } else { LogPos((self.start.0 / self.segment + count) * self.segment) }
    }
}

/// The result of [`RetentionPolicy::evaluate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionDecision {
    /// The new start of the log; all earlier segments are to be deleted. Equal to the current start if there is nothing
    /// to delete.
    pub new_start: LogPos,
    pub reason: Reason,
    /// Whether the disk is so full that sends must be rejected. `None` keeps the previous decision.
    pub full: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DiskPressure {
    Normal,
    Forced,
    Warning,
}

impl RetentionPolicy {
    /// Returns the time after its last modification at which a segment expires, in hours.
    pub fn hours(&self) -> u32 {
        self.reserved_hours.unwrap_or(DEFAULT_RESERVED_HOURS).max(self.grace.map_or(0, |grace| grace.hours))
    }

    /// Returns the grace that this policy needs to keep every message that `before` keeps, if any.
    pub fn grace_after(&self, before: &Self) -> Option<Grace> {
        let is_shorter = self.reserved_hours.unwrap_or(DEFAULT_RESERVED_HOURS) < before.hours();
        let keeps_owed = !before.expires_owed();
        (is_shorter || keeps_owed && self.reserved_hours.is_some()).then(|| Grace { hours: before.hours(), keeps_owed })
    }

    /// Returns the same time in ms.
    pub fn reserved_ms(&self) -> i64 {
        i64::from(self.hours()) * HOUR_MS
    }

    /// Returns whether unexpired segments may be deleted.
    pub fn can_force(&self) -> bool {
        self.clean_forcibly != Some(false)
    }

    /// Returns whether the operator has asked for owed messages to expire with their segments.
    pub fn expires_owed(&self) -> bool {
        self.expires && self.reserved_hours.is_some() && !self.grace.is_some_and(|grace| grace.keeps_owed)
    }

    /// Returns whether the operator has asked for owed messages to be deleted when space is short.
    pub fn evicts_owed(&self) -> bool {
        self.clean_forcibly == Some(true)
    }

    fn pressure(&self, space: Option<DiskSpace>) -> DiskPressure {
        let clamp = |value: u8, (low, high): (u8, u8)| value.clamp(low, high);
        match space.map(DiskSpace::used_percent) {
            Some(used) if used > clamp(self.warning, LIMITS[2]) => DiskPressure::Warning,
            Some(used) if used > clamp(self.forced, LIMITS[1]) => DiskPressure::Forced,
            _ => DiskPressure::Normal,
        }
    }

    /// Returns whether disk usage is high enough to delete expired segments at any hour. Unknown usage counts as high.
    pub fn exceeds_max_used(&self, space: Option<DiskSpace>) -> bool {
        let (low, high) = LIMITS[0];
        space.is_none_or(|space| space.used_percent() > self.max_used.clamp(low, high))
    }

    /// Decides which segments to delete and whether to reject sends.
    pub fn evaluate(&self, input: &RetentionInput<'_>) -> RetentionDecision {
        let log = self.pressure(input.usage.log);
        let queues = self.pressure(input.usage.queues);
        let full = match (log, queues) {
            (DiskPressure::Warning, _) | (DiskPressure::Normal, DiskPressure::Warning) => Some(true),
            (DiskPressure::Forced, _) => None,
            (DiskPressure::Normal, _) => Some(false),
        };
        let under_pressure = input.out_of_space || log != DiskPressure::Normal || queues != DiskPressure::Normal;
        let high_usage =
            under_pressure || self.exceeds_max_used(input.usage.log) || self.exceeds_max_used(input.usage.queues);
        let hour = (input.now + i64::from(input.usage.utc_offset) * 60_000).0.div_euclid(HOUR_MS).rem_euclid(24);
        let scheduled = input.manual || self.delete_when >> hour & 1 == 1;
        let first = input.start.0 / input.segment;
        let is_expired = |index: u64| {
            let modified = input.usage.modified.iter().find(|(start, _)| start.0 / input.segment == index);
            modified.is_some_and(|(_, modified_at)| input.now - *modified_at >= self.reserved_ms())
        };
        let expired = (0..self.deletable(input)).take_while(|n| is_expired(first + n)).count() as u64;
        let (new_start, reason) = if expired > 0 && (scheduled || high_usage) {
            (input.start_without(expired), if scheduled { Reason::Time } else { Reason::Disk })
        } else if under_pressure && self.can_force() {
            (self.forced_start(input), Reason::Forced)
        } else {
            (input.start, Reason::Time)
        };
        RetentionDecision { new_start, reason, full }
    }

    /// Returns the start of the log after a forced cleanup, which deletes at least one segment if it can.
    pub fn forced_start(&self, input: &RetentionInput<'_>) -> LogPos {
        input.start_without(self.excess(input).div_ceil(input.segment).max(1).min(self.deletable(input)))
    }

    /// Returns a size up to which a log of `size` bytes keeps `disk` five points below the `forced` threshold. Queue files
    /// and preallocation grow too, so one measurement grants only half of the remaining space.
    pub fn safe_size(&self, size: u64, disk: DiskSpace) -> u64 {
        let min_free = disk.total / 100 * u64::from(105 - self.forced.clamp(LIMITS[1].0, LIMITS[1].1));
        (size + disk.free.saturating_sub(min_free) / 2).saturating_sub(min_free.saturating_sub(disk.free))
    }

    /// Returns the number of segments that one run may delete. The newest segment, which holds the last byte, stays.
    fn deletable(&self, input: &RetentionInput<'_>) -> u64 {
        let newest = input.end.0.saturating_sub(1) / input.segment;
        newest.saturating_sub(input.start.0 / input.segment).min(u64::from(self.batch))
    }

    /// Returns the number of bytes to delete to bring the fullest disk down to the `forced` threshold.
    pub fn excess(&self, input: &RetentionInput<'_>) -> u64 {
        let (low, high) = LIMITS[1];
        let over = |space: DiskSpace| {
            let allowed = u128::from(space.total) * u128::from(self.forced.clamp(low, high)) / 100;
            space.total.saturating_sub(space.free).saturating_sub(allowed as u64)
        };
        [input.usage.log, input.usage.queues].into_iter().flatten().map(over).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const NOON: i64 = 1_700_000_000_000 / (24 * HOUR_MS) * 24 * HOUR_MS + 12 * HOUR_MS;

    fn space(used: u64) -> Option<DiskSpace> {
        Some(DiskSpace { total: 100 * GIB, free: (100 - used) * GIB })
    }

    /// Returns the usage of a log with one segment for each age in `ages`, in hours.
    fn disk_usage(ages: &[i64], used: u64) -> DiskUsage {
        let modified = ages.iter().enumerate();
        let modified = modified.map(|(n, age)| (LogPos(n as u64 * GIB), Unix(NOON - age * HOUR_MS))).collect();
        DiskUsage { modified, log: space(used), queues: space(used), utc_offset: 0 }
    }

    fn evaluate(policy: &RetentionPolicy, usage: &DiskUsage) -> (u64, Reason, Option<bool>) {
        let end = LogPos(usage.modified.len() as u64 * GIB - 5);
        let input = RetentionInput {
            now: Unix(NOON),
            start: LogPos(0),
            end,
            segment: GIB,
            usage,
            out_of_space: false,
            manual: false,
        };
        let decision = policy.evaluate(&input);
        assert_eq!(decision.new_start.0 % GIB, 0, "DUR-8: whole segments");
        (decision.new_start.0 / GIB, decision.reason, decision.full)
    }

    #[test]
    fn expired_segments_are_deleted_oldest_first_in_the_scheduled_hour() {
        // This test covers guarantee DUR-8.
        let policy = RetentionPolicy { delete_when: 1 << 12, ..RetentionPolicy::default() };
        assert_eq!(evaluate(&policy, &disk_usage(&[90, 80, 71, 99, 0], 10)), (2, Reason::Time, Some(false)));
        assert_eq!(evaluate(&policy, &disk_usage(&[90, 80, 99, 99], 10)).0, 3, "never the newest");
        assert_eq!(evaluate(&policy, &disk_usage(&[99; 30], 10)).0, 10, "deleteFileBatchMax");
        assert_eq!(evaluate(&policy, &disk_usage(&[99], 10)).0, 0);
        let at_four = RetentionPolicy::default();
        assert_eq!(evaluate(&at_four, &disk_usage(&[90, 80, 0], 10)).0, 0, "not a deleteWhen hour");
        let utc_minus_8 = DiskUsage { utc_offset: -8 * 60, ..disk_usage(&[90, 80, 0], 10) };
        assert_eq!(evaluate(&at_four, &utc_minus_8).0, 2, "deleteWhen is in local time");
        let unknown = DiskUsage { modified: vec![], ..disk_usage(&[90, 80, 0], 10) };
        assert_eq!(
            policy.evaluate(&input(&unknown, false, false)).new_start,
            LogPos(0),
            "a segment of unknown age never expires"
        );
        assert_eq!(
            at_four.evaluate(&input(&disk_usage(&[90, 0], 10), false, true)).new_start,
            LogPos(GIB),
            "manual run"
        );
    }

    fn input(usage: &DiskUsage, out_of_space: bool, manual: bool) -> RetentionInput<'_> {
        let end = LogPos(5 * GIB);
        RetentionInput { now: Unix(NOON), start: LogPos(0), end, segment: GIB, usage, out_of_space, manual }
    }

    #[test]
    fn disk_thresholds_trigger_early_and_forced_deletion() {
        // DUR-8: test each of Apache RocketMQ's disk usage thresholds (75%, 85% and 90%).
        let policy = RetentionPolicy::default();
        let expired = [90, 80, 10, 0];
        assert_eq!(evaluate(&policy, &disk_usage(&expired, 75)), (0, Reason::Time, Some(false)));
        assert_eq!(evaluate(&policy, &disk_usage(&expired, 76)), (2, Reason::Disk, Some(false)));
        assert_eq!(
            evaluate(&policy, &disk_usage(&expired, 86)),
            (2, Reason::Disk, None),
            "expired segments are deleted first"
        );
        let unexpired = [9, 8, 7, 6, 5, 0];
        assert_eq!(evaluate(&policy, &disk_usage(&unexpired, 85)), (0, Reason::Time, Some(false)));
        assert_eq!(evaluate(&policy, &disk_usage(&unexpired, 86)), (1, Reason::Forced, None));
        assert_eq!(
            evaluate(&policy, &disk_usage(&unexpired, 88)),
            (3, Reason::Forced, None),
            "deletes only enough to reach the threshold"
        );
        assert_eq!(evaluate(&policy, &disk_usage(&unexpired, 91)), (5, Reason::Forced, Some(true)), "never the newest");
        let no_forced = RetentionPolicy { clean_forcibly: Some(false), ..RetentionPolicy::default() };
        assert_eq!(evaluate(&no_forced, &disk_usage(&unexpired, 91)), (0, Reason::Time, Some(true)));
        let unreadable = DiskUsage { queues: None, ..disk_usage(&expired, 10) };
        assert_eq!(evaluate(&policy, &unreadable), (2, Reason::Disk, Some(false)));
        let queues = DiskUsage { queues: space(91), ..disk_usage(&unexpired, 10) };
        assert_eq!(evaluate(&policy, &queues).2, Some(true), "the queues' disk counts too");
        let queues = DiskUsage { queues: space(86), ..disk_usage(&unexpired, 10) };
        assert_eq!(evaluate(&policy, &queues), (1, Reason::Forced, Some(false)));
    }

    #[test]
    fn thresholds_are_clamped_and_usage_is_rounded_up() {
        // As in Apache RocketMQ, the policy clamps the disk usage warning threshold from 95% to 90%.
        let policy = RetentionPolicy { warning: 95, forced: 99, max_used: 5, ..RetentionPolicy::default() };
        assert_eq!(evaluate(&policy, &disk_usage(&[9, 0], 91)).2, Some(true));
        assert_eq!(evaluate(&policy, &disk_usage(&[9, 0], 86)).1, Reason::Forced);
        assert_eq!(evaluate(&policy, &disk_usage(&[90, 0], 10)).0, 0, "5 is clamped to 10");
        assert_eq!(DiskSpace { total: 1000, free: 149 }.used_percent(), 86);
        assert_eq!(
            (DiskSpace { total: 0, free: 0 }.used_percent(), DiskSpace { total: 10, free: 0 }.used_percent()),
            (0, 100)
        );
        let half_full = disk_usage(&[9, 8, 0], 50);
        let decision = RetentionPolicy::default().evaluate(&input(&half_full, true, false));
        assert_eq!(
            (decision.new_start, decision.reason),
            (LogPos(GIB), Reason::Forced),
            "failed preallocation forces deletion"
        );
    }

    #[test]
    fn parses_delete_when() {
        assert_eq!(parse_hours("04"), Ok(1 << 4));
        assert_eq!(parse_hours("00; 4;23"), Ok(1 | 1 << 4 | 1 << 23));
        assert_eq!(parse_hours("04;24"), Err("24"));
        assert_eq!(parse_hours(""), Err(""));
    }
}
