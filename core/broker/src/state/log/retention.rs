//! Runs retention: measures disk usage and deletes old segments. The policy is in [`skylark_core::retention`].
//!
//! A retention run performs one operation at a time: it measures disk usage, may delete segments, and after a deletion
//! measures again. If preallocation fails for lack of space, retention runs immediately and sends wait for it. Sends
//! are refused only if retention frees no space (STO-1). The log only proposes a deletion; `broker::retention`
//! decides it.
//!
//! Invariants (DUR-8):
//! - Only segments that the last durable checkpoint covers are deleted, because their ConsumeQueue entries cannot be
//!   rebuilt afterward. If a store over its quota has no space for one, it saves the entries after the deletion.
//! - A queue's minimum offset advances only after the store has reported the new minimum for a completed deletion.

use super::Log;
use super::quota;
use skylark_core::config::{BrokerConfig, WhenLogFull};
use skylark_core::ids::{LoadId, LogPos, QueueOffset};
use skylark_core::output::ServerEvent;
use skylark_core::prelude::*;
use skylark_core::retention::{DiskSpace, DiskUsage, Reason, RetentionDecision, RetentionInput};
use skylark_core::time::{Instant, Now};
use skylark_store::consume_queue::TopicKey;
use skylark_store::{Store, StoreError, StoreRequest};

/// Delay from startup to the first retention run, in ms.
const INITIAL_DELAY_MS: u64 = 60_000;
/// Interval between disk usage checks while usage is low and the log has only one segment, in ms.
const IDLE_INTERVAL_MS: u64 = 60_000;
/// Number of retention runs that one manual deletion request triggers. A single run may not be enough, because it
/// deletes only one batch of segments and more segments may expire in the meantime.
const MANUAL_RUNS: u32 = 20;

/// The space that a forced deletion frees at least, unless a segment is smaller.
const MIN_FREED_BYTES: u64 = 16 << 20;

/// Totals of the data deleted for one reason since startup.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeletedTotals {
    segments: u64,
    bytes: u64,
    messages: u64,
}

/// A deletion that waits for the broker's approval. Each position is the start of the log that one cause asks for.
#[derive(Clone, Copy, Debug)]
pub struct PlannedDeletion {
    /// Deletes the expired segments in a `deleteWhen` hour.
    pub for_age: LogPos,
    /// Relieves the disk.
    pub for_disk: LogPos,
    /// The part of `for_disk` that the reported usage asks for. A browser can refuse writes at any usage.
    pub for_usage: LogPos,
    /// Keeps the log within `maxLogBytes`.
    pub for_cap: LogPos,
    /// Keeps sends from reaching `maxLogBytes`. No claim yields to this cause, and it is set only if there is no other.
    pub for_headroom: LogPos,
    /// Makes the disk accept sends again.
    pub needed_to_send: LogPos,
    /// Makes a completely full disk accept any append.
    pub needed_to_append: LogPos,
    /// The bytes by which the store exceeds `maxLogBytes` or the disk's threshold.
    pub excess: u64,
    /// The bytes to free before a disk above `diskSpaceWarningLevelRatio` accepts sends again, or 0.
    pub over_threshold: u64,
    /// The reason of `for_disk`.
    pub disk_reason: Reason,
}

impl PlannedDeletion {
    pub const NONE: Self = Self {
        for_age: LogPos(0),
        for_disk: LogPos(0),
        for_usage: LogPos(0),
        for_cap: LogPos(0),
        for_headroom: LogPos(0),
        needed_to_send: LogPos(0),
        needed_to_append: LogPos(0),
        excess: 0,
        over_threshold: 0,
        disk_reason: Reason::Disk,
    };

    /// Returns the start that satisfies every cause.
    pub fn target(&self) -> LogPos {
        self.for_age.max(self.for_disk).max(self.for_cap).max(self.for_headroom)
    }

    /// Returns the start that is needed to accept sends.
    pub fn needed(&self) -> LogPos {
        self.for_cap.max(self.needed_to_send).min(self.target())
    }

    /// Returns the reason for moving the start to `new_start`.
    pub fn reason(&self, new_start: LogPos) -> Reason {
        match () {
            () if new_start <= self.for_age => Reason::Time,
            () if new_start <= self.for_disk => self.disk_reason,
            () => Reason::Cap,
        }
    }
}

#[derive(Debug)]
enum RetentionOp {
    None,
    /// Measuring disk usage. If `usage_only` is set, the result is only recorded and no segments are deleted.
    Measuring {
        load_id: LoadId,
        usage_only: bool,
    },
    Planned(PlannedDeletion),
    Deleting {
        new_start: LogPos,
        reason: Reason,
        queues: Vec<(TopicKey, u32)>,
    },
}

/// Disk usage and the state of retention.
#[derive(Debug)]
pub struct Retention {
    /// The first retained log position.
    pub start: LogPos,
    /// Whether disk usage is so high that sends are refused.
    pub full: bool,
    /// Space on the CommitLog disk and on the ConsumeQueue disk, if measured.
    pub space: [Option<DiskSpace>; 2],
    /// Totals of the data deleted since startup, indexed by [`Reason`].
    pub deleted: [DeletedTotals; 5],
    max_size: Option<u64>,
    op: RetentionOp,
    last_load_id: u64,
    /// The id of the pending disk usage query, if the query is only for status reports. Its result updates `space` but
    /// does not trigger deletion of log segments.
    status_measurement: Option<LoadId>,
    measured_at: Instant,
    due: Instant,
    is_usage_low: bool,
    manual_runs: u32,
    /// Whether log preallocation failed for lack of disk space. If so, the next retention check may delete segments
    /// that have not expired yet.
    out_of_space: bool,
    /// Whether retention is trying to free disk space by deleting segments early. Meanwhile, sends that do not fit wait
    /// instead of failing.
    reclaiming: bool,
    next_reclaim_at: Instant,
    /// A postponed segment deletion: the log position to delete up to, and the reason. Segments can be deleted only
    /// after a checkpoint covers them, so this deletion waits for the next checkpoint.
    awaiting_checkpoint: Option<(LogPos, Reason)>,
    /// Whether the disk is too full to preallocate log space, and retention found no segment to delete.
    exhausted: bool,
    /// Whether the next run starts at once, because it can now delete more.
    must_rerun: bool,
    /// The position of the last filler that [`Log::end_newest_segment`] appended.
    pub(super) ended_at: Option<LogPos>,
}

impl Retention {
    /// Creates the state for a log that starts at `start`.
    pub fn new(start: LogPos, now: Now) -> Self {
        Self {
            start,
            full: false,
            space: [None; 2],
            deleted: [DeletedTotals::default(); 5],
            max_size: None,
            op: RetentionOp::None,
            last_load_id: 0,
            status_measurement: None,
            measured_at: now.mono,
            due: now.mono.plus_ms(INITIAL_DELAY_MS),
            is_usage_low: false,
            manual_runs: 0,
            out_of_space: false,
            reclaiming: false,
            next_reclaim_at: now.mono,
            awaiting_checkpoint: None,
            exhausted: false,
            must_rerun: false,
            ended_at: None,
        }
    }

    /// Returns the usage of the CommitLog disk or the ConsumeQueue disk, whichever is higher, in percent.
    fn used_percent(&self) -> u8 {
        self.space.into_iter().flatten().map(DiskSpace::used_percent).max().unwrap_or(0)
    }

    fn next_load_id(&mut self) -> LoadId {
        self.last_load_id += 1;
        LoadId(self.last_load_id)
    }

    /// Returns `true` if retention is neither measuring disk usage nor deleting segments.
    pub fn is_idle(&self) -> bool {
        matches!(self.op, RetentionOp::None)
    }

    /// Returns whether preallocation of log space must wait because retention is still deleting segments to free disk
    /// space.
    pub fn blocks_preallocation(&self) -> bool {
        self.reclaiming && (self.out_of_space || !self.is_idle() || self.awaiting_checkpoint.is_some())
    }

    /// Returns whether a deletion of log segments is waiting for the next checkpoint to be written.
    pub fn wants_checkpoint(&self) -> bool {
        self.awaiting_checkpoint.is_some()
    }

    /// Returns whether retention is trying to free disk space by deleting segments early. Meanwhile, a send that does
    /// not fit waits instead of failing.
    pub fn is_reclaiming_space(&self) -> bool {
        self.reclaiming
    }
}

impl core::fmt::Display for DeletedTotals {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} segments, {} bytes, {} messages", self.segments, self.bytes, self.messages)
    }
}

impl<S: Store, A> Log<S, A> {
    /// Returns the number of log segments that are still stored, excluding the newest one.
    fn sealed_segments(&self) -> u64 {
        let segment = self.commit_log.segment();
        (self.end().0.saturating_sub(1) / segment).saturating_sub(self.retention.start.0 / segment)
    }

    /// Returns whether retention may delete a segment early to free disk space.
    pub fn can_reclaim(&self, config: &BrokerConfig) -> bool {
        config.retention.can_force() && (self.sealed_segments() > 0 || !self.kept().is_empty())
    }

    /// Handles a log preallocation that failed for lack of disk space. Starts deleting the oldest segments, even if
    /// they have not expired.
    ///
    /// Reports a full disk instead if no segment may be deleted, or if a recent deletion of this kind did not free
    /// enough space.
    pub(super) fn on_out_of_space(&mut self, now: Now, config: &BrokerConfig) {
        let can_delete = self.can_reclaim(config);
        let retention = &mut self.retention;
        if core::mem::take(&mut retention.reclaiming) {
            retention.next_reclaim_at = now.mono.plus_ms(config.retention.interval);
        }
        if can_delete && retention.next_reclaim_at <= now.mono {
            retention.reclaiming = true;
            retention.out_of_space = true;
            retention.due = now.mono;
        } else if !core::mem::replace(&mut retention.exhausted, true) {
            self.events.push_back(ServerEvent::DiskFull { used: 100 });
        }
    }

    /// Clears the out-of-space state after storage has provided space.
    pub(super) fn on_space_available(&mut self) {
        self.retention.reclaiming = false;
        // A new run withdraws a Raft node's request for a deletion.
        self.retention.must_rerun |= self.retention.exhausted;
        if core::mem::take(&mut self.retention.exhausted) && !self.retention.full {
            let used = self.retention.used_percent();
            self.events.push_back(ServerEvent::DiskRecovered { used });
        }
    }

    /// Deletes expired segments now, regardless of `deleteWhen`.
    pub fn delete_expired(&mut self, now: Instant) {
        self.retention.manual_runs = MANUAL_RUNS;
        self.retention.due = now;
    }

    /// Runs retention as soon as the current run has ended, because it can now delete more.
    pub fn rerun_retention(&mut self) {
        self.retention.must_rerun = true;
        self.retention.next_reclaim_at = Instant(0);
        self.restart_wait();
    }

    /// Makes retention run within `cleanResourceInterval`, even after startup or with nothing to delete. Its runs also
    /// measure how much of the log is held.
    pub fn keep_retention_active(&mut self, now: Instant, config: &BrokerConfig) {
        self.retention.is_usage_low = false;
        self.retention.due = self.retention.due.min(now.plus_ms(config.retention.interval));
    }

    /// Returns the store time of the newest visible record.
    pub fn last_dispatched_at(&self) -> skylark_core::time::Unix {
        self.last_dispatched_at
    }

    /// Returns the first retained log position.
    pub fn start(&self) -> LogPos {
        self.retention.start
    }

    /// Returns `None` if disk usage allows sends. If the disk is too full, returns `Some(true)` while space is being
    /// reclaimed and `Some(false)` otherwise.
    pub fn disk_full_state(&self) -> Option<bool> {
        self.retention.full.then_some(self.retention.reclaiming)
    }

    /// Returns whether the disk has no space for another append, and retention has found none.
    pub fn is_out_of_space(&self) -> bool {
        self.retention.exhausted
    }

    /// Returns the space on the CommitLog disk and on the ConsumeQueue disk, if measured.
    pub fn disk_space(&self) -> [Option<DiskSpace>; 2] {
        self.retention.space
    }

    /// Returns the size at which the log fills its disk, unless that is unknown or the oldest messages always yield.
    pub fn max_size(&self) -> Option<u64> {
        self.retention.max_size
    }

    /// Returns the totals deleted since startup, by reason.
    pub fn deleted_totals(&self) -> impl Iterator<Item = (&'static str, DeletedTotals)> {
        let [time, disk, forced, cap, leader] = self.retention.deleted;
        let leader = (leader.segments > 0).then_some(("leader", leader));
        let cap = (self.cap.limit > 0).then_some(("maxLogBytes", cap));
        [("time", time), ("disk", disk), ("forced", forced)].into_iter().chain(cap).chain(leader)
    }

    pub(super) fn retention_deadline(&self) -> Option<Instant> {
        let retention = &self.retention;
        if self.failed || self.stopping || !retention.is_idle() {
            return None;
        }
        // With one segment and low disk usage there is nothing to delete, so check the disk usage only once a minute.
        let is_idle = retention.is_usage_low
            && self.sealed_segments() == 0
            && retention.measured_at.plus_ms(IDLE_INTERVAL_MS) > retention.due;
        let due = if is_idle { retention.measured_at.plus_ms(IDLE_INTERVAL_MS) } else { retention.due };
        let due = self.plan_for_quota().map_or(due, |_| due.min(retention.measured_at.plus_ms(quota::INTERVAL_MS)));
        Some(if retention.must_rerun { Instant(0) } else { self.cap_deadline().map_or(due, |at| at.min(due)) })
    }

    pub(super) fn poll_retention(&mut self, now: Instant) -> Option<StoreRequest> {
        if self.retention_deadline().is_none_or(|at| at > now) {
            return None;
        }
        let retention = &mut self.retention;
        retention.out_of_space |=
            core::mem::take(&mut retention.must_rerun) && (retention.exhausted || retention.reclaiming);
        Some(self.measure(false))
    }

    fn measure(&mut self, usage_only: bool) -> StoreRequest {
        let id = self.retention.next_load_id();
        self.retention.op = RetentionOp::Measuring { load_id: id, usage_only };
        StoreRequest::MeasureUsage { id }
    }

    /// Requests a disk usage measurement without running retention, so that the broker's runtime info includes disk
    /// usage right after startup.
    pub fn measure_disk_usage(&mut self) {
        let id = self.retention.next_load_id();
        self.retention.status_measurement = Some(id);
        self.requests.push_back(StoreRequest::MeasureUsage { id });
    }

    /// Measures a nearly full disk again if no retention run does so before `until`, so that reports notice freed space.
    pub fn refresh_high_usage(&mut self, until: Instant, config: &BrokerConfig) {
        let retention = &self.retention;
        if retention.due > until && (retention.exhausted || retention.used_percent() > config.retention.forced) {
            self.measure_disk_usage();
        }
    }

    /// Handles the storage backend's disk usage report, and applies the retention policy to it. The run then waits
    /// for [`Self::delete_planned`].
    pub fn handle_measured(&mut self, now: Now, config: &BrokerConfig, load_id: LoadId, usage: &DiskUsage) {
        let space = [usage.log, usage.queues];
        self.cap.transfer_limit = usage.log.map_or(0, |disk| config.retention.safe_size(self.size(), disk).max(1));
        let disk = usage.log.filter(|_| config.when_log_full != WhenLogFull::DropOldest);
        self.retention.max_size = disk.map(|disk| self.size().saturating_add(disk.free));
        let disk = disk.filter(|_| config.retention.can_force());
        self.cap.bridge_limit = disk.map_or(0, |disk| config.retention.safe_size(self.size(), disk).max(1));
        if self.retention.status_measurement.take_if(|pending| *pending == load_id).is_some() {
            let was_high = self.retention.used_percent() > config.retention.forced;
            self.retention.space = space;
            // A Raft node must not keep asking for a deletion while its status shows free space.
            self.retention.must_rerun |=
                config.raft.enabled && was_high && self.retention.used_percent() <= config.retention.forced;
            return;
        }
        let RetentionOp::Measuring { load_id: expected, usage_only } = self.retention.op else { return };
        if expected != load_id {
            return;
        }
        let policy = &config.retention;
        let end = self.end();
        let retention = &mut self.retention;
        retention.op = RetentionOp::None;
        retention.measured_at = now.mono;
        retention.due = now.mono.plus_ms(policy.interval);
        retention.space = space;
        retention.is_usage_low = !policy.exceeds_max_used(usage.log) && !policy.exceeds_max_used(usage.queues);
        let input = RetentionInput {
            now: now.wall,
            start: retention.start,
            end,
            segment: self.commit_log.segment(),
            usage,
            out_of_space: core::mem::take(&mut retention.out_of_space),
            manual: retention.manual_runs > 0,
        };
        let decision = policy.evaluate(&input);
        if let Some(full) = decision.full
            && full != core::mem::replace(&mut retention.full, full)
        {
            let used = retention.used_percent();
            let event = if full { ServerEvent::DiskFull { used } } else { ServerEvent::DiskRecovered { used } };
            self.events.push_back(event);
        }
        if !usage_only {
            self.retention.manual_runs = self.retention.manual_runs.saturating_sub(1);
            let plan = self.plan_deletion(now.mono, config, &input, decision);
            // With dropOldest, a full disk delays sends instead of refusing them.
            self.retention.reclaiming |=
                self.retention.full && config.when_log_full == WhenLogFull::DropOldest && plan.target() > input.start;
            self.retention.op = RetentionOp::Planned(plan);
        }
        self.retry_preallocation_if_idle();
    }

    /// Combines the decision of the retention policy with `maxLogBytes`.
    fn plan_deletion(
        &mut self,
        now: Instant,
        config: &BrokerConfig,
        input: &RetentionInput<'_>,
        decision: RetentionDecision,
    ) -> PlannedDeletion {
        let (for_age, mut for_disk, mut disk_reason) = match decision.reason {
            Reason::Time => (decision.new_start, input.start, Reason::Disk),
            reason => (input.start, decision.new_start, reason),
        };
        let mut needed = config.retention.forced_start(input).min(decision.new_start);
        let mut excess = self.cap_excess();
        if decision.reason == Reason::Forced || self.store.is_over_quota() {
            excess = excess.max(config.retention.excess(input)).max(input.segment.min(MIN_FREED_BYTES));
            // This position deletes no segment, but asks for the space of kept records.
            if !self.kept().is_empty() && decision.new_start == input.start {
                needed = input.start.plus(1);
                for_disk = input.start.plus(1);
                disk_reason = Reason::Forced;
            }
        }
        // A hold has let sends use up the preallocated space, and one segment may be too little to replace it. A failed
        // preallocation would delay the next deletion by `cleanResourceInterval`.
        if self.cap.is_held && self.retention.exhausted && input.out_of_space && config.retention.can_force() {
            let missing = (self.preallocation_target(config).0 - self.end().0).div_ceil(input.segment);
            needed = needed.max(input.start.plus(missing.min(self.sealed_segments()) * input.segment));
            if needed > decision.new_start {
                disk_reason = Reason::Forced;
            }
        }
        let needed_to_append = if input.out_of_space || self.retention.exhausted { needed } else { input.start };
        let mut needed_to_send = if self.retention.full { needed } else { needed_to_append };
        if let Some(start) = self.plan_for_quota() {
            needed_to_send = needed_to_send.max(start);
            disk_reason = Reason::Forced;
        }
        for_disk = for_disk.max(needed_to_send);
        let for_cap = self.plan_for_cap(now);
        let for_usage = config.retention.evaluate(&RetentionInput { out_of_space: false, ..*input }).new_start;
        let over_threshold = if self.retention.full { config.retention.excess(input) } else { 0 };
        PlannedDeletion {
            for_age,
            for_disk,
            for_usage,
            for_cap,
            for_headroom: LogPos(0),
            needed_to_send,
            needed_to_append,
            excess,
            over_threshold,
            disk_reason,
        }
    }

    /// Returns the deletion that waits for approval, if any.
    pub fn planned_deletion(&self) -> Option<PlannedDeletion> {
        if let RetentionOp::Planned(plan) = self.retention.op { Some(plan) } else { None }
    }

    /// Returns whether an approved deletion has not started yet, because it waits for a checkpoint.
    pub fn is_deletion_postponed(&self) -> bool {
        self.retention.wants_checkpoint()
    }

    /// Replaces a postponed deletion with a new run.
    pub fn cancel_postponed_deletion(&mut self) {
        self.retention.awaiting_checkpoint = None;
        self.rerun_retention();
    }

    /// Ends the planned deletion by deleting the segments below `new_start`. `is_held` is whether a claim prevents a
    /// deletion that is needed to accept sends.
    pub fn delete_planned(&mut self, now: Now, new_start: LogPos, reason: Reason, is_held: bool) {
        self.retention.op = RetentionOp::None;
        self.retention.awaiting_checkpoint = None;
        self.cap.is_held = is_held;
        self.delete_segments(now, new_start, reason);
        self.retry_preallocation_if_idle();
    }

    /// Makes the sends to a full disk wait for the current run, which frees enough space for them.
    pub fn delay_sends(&mut self) {
        self.retention.reclaiming |= self.retention.full;
    }

    /// Measures a full disk after a run that has deleted only parts, so that sends continue at once.
    pub fn measure_freed_space(&mut self) {
        if self.retention.full && self.retention.is_idle() {
            let request = self.measure(true);
            self.requests.push_back(request);
        }
    }

    /// Retries the preallocation of log space once retention has finished, which is the only way to find out whether
    /// the disk is still full.
    fn retry_preallocation_if_idle(&mut self) {
        if self.retention.is_idle() && !self.retention.wants_checkpoint() {
            self.retry_preallocation();
        }
    }

    /// Lowers `target` to the start that the checkpoint allows.
    fn deletable_start(&self, target: LogPos) -> LogPos {
        // Keep the segment that contains the last byte before the checkpoint position. Data before that position is
        // committed, so a restarted Raft node then knows that its first remaining entry is committed.
        let covered = self.flush.checkpointed.0.saturating_sub(1) / self.segment_size() * self.segment_size();
        if self.store.is_over_quota() { target } else { LogPos(target.0.min(covered)) }
    }

    /// Returns the start, up to `target`, to which the log can move at once. If it cannot move, requests a checkpoint.
    pub fn prepare_deletion(&mut self, now: Now, target: LogPos) -> Option<LogPos> {
        let start = Some(self.deletable_start(target)).filter(|start| *start > self.start());
        if start.is_none() {
            self.request_flush(self.visible());
            self.request_checkpoint(now);
        }
        start
    }

    /// Deletes the log segments that lie before both `target` and the checkpoint position. If the checkpoint is too old
    /// to allow any deletion, requests a new checkpoint and retries once it is written.
    fn delete_segments(&mut self, now: Now, target: LogPos, reason: Reason) {
        self.release(target);
        let new_start = self.deletable_start(target);
        if self.failed || self.stopping || new_start <= self.retention.start {
            // Retention may delete only segments that lie before the checkpoint position, so request a new checkpoint.
            // The broker writes a checkpoint only if the log has grown since the last one. Waiting for a checkpoint of
            // an unchanged log would therefore block the sends that need disk space forever.
            if target > self.retention.start && self.flush.checkpointed < self.visible() {
                self.retention.awaiting_checkpoint = Some((target, reason));
                self.request_checkpoint(now);
            }
            return;
        }
        debug_assert!(new_start.0.is_multiple_of(self.segment_size()), "{new_start:?} is within a segment");
        debug_assert!(new_start <= self.released(), "{new_start:?} is beyond the visible and copied records");
        let (names, queues) = self.queues.plan_trim(new_start);
        self.retention.op = RetentionOp::Deleting { new_start, reason, queues: names };
        self.requests.push_back(StoreRequest::DeleteSegments { new_start, queues });
    }

    /// Resumes a deletion that waited for a checkpoint, after the checkpoint write has succeeded or failed.
    pub(super) fn on_checkpoint_written(&mut self, now: Now, succeeded: bool) {
        let Some((target, reason)) = self.retention.awaiting_checkpoint.take() else { return };
        if succeeded && self.retention.is_idle() {
            self.delete_segments(now, target, reason);
        }
        self.retry_preallocation_if_idle();
    }

    /// Handles the result of deleting log segments. On success, `result` holds the new minimum offset of each queue. On
    /// failure, a later retention check retries the deletion.
    pub fn handle_segments_deleted(&mut self, result: Result<Vec<QueueOffset>, StoreError>) {
        if !matches!(self.retention.op, RetentionOp::Deleting { .. }) {
            return;
        }
        let op = core::mem::replace(&mut self.retention.op, RetentionOp::None);
        let (RetentionOp::Deleting { new_start, reason, queues }, Ok(min_offsets)) = (op, result) else {
            self.retry_preallocation();
            return;
        };
        let bytes = new_start.0 - self.retention.start.0;
        let segments = bytes / self.commit_log.segment();
        let mut messages = 0;
        for ((topic, queue_id), min) in queues.into_iter().zip(min_offsets) {
            messages += self.queues.trim(topic, queue_id, min);
        }
        self.retention.start = new_start;
        self.light.trim(new_start);
        self.sizes.retain(new_start..self.end());
        self.trim_corrupt_ranges(new_start);
        let totals = &mut self.retention.deleted[reason as usize];
        totals.segments += segments;
        totals.bytes += bytes;
        totals.messages += messages;
        self.events.push_back(ServerEvent::Trimmed { start: new_start, segments, bytes, messages, reason });
        let request = self.measure(true);
        self.requests.push_back(request);
    }
}

#[cfg(test)]
impl<S: Store, A> Log<S, A> {
    /// Sets the disk-full state for tests.
    pub fn set_full(&mut self, full: bool) {
        self.retention.full = full;
    }
}
