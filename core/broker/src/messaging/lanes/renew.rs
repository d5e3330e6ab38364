//! Keeps durable lanes past retention (DUR-10), and removes the lanes that have no entry left.
//!
//! The master *renews* a durable lane by appending a marker that repeats the position and the key of the last entry. A
//! periodic scan does so early, which covers replicas that run their own retention. Retention also asks before it
//! deletes a segment, which covers a log that turns over faster than the scan.
//!
//! Markers cannot keep causing markers: a lane is renewed only if that frees more log than the markers take, or at a
//! rate that time bounds.

use core::ops::Bound;

use super::renewal::Marker;
use crate::Broker;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_store::light::lanes::{LaneId, LaneKind};
use skylark_store::{CacheMiss, Store};

const HOUR_MS: i64 = 3_600_000;
/// Minimum interval between the starts of two scans, in ms.
const SCAN_MS: u64 = 60_000;
/// Interval between the steps of the background work, in ms.
const STEP_MS: u64 = 5;
/// Delay before a failed load or append is retried, in ms.
const RETRY_MS: u64 = 1000;
/// Number of lanes that one step of the scan visits.
const SCANNED_PER_STEP: usize = 2048;
/// Number of lanes that one step renews.
const RENEWED_PER_STEP: usize = 256;
/// Minimum age at which a lane is renewed because of its age, in ms.
const MIN_AGE_MS: i64 = 600_000;
/// An upper bound for the log bytes of a marker, including the end of a Raft entry.
const MAX_MARKER_BYTES: u64 = 1536;
/// Time for which retention waits for a log that accepts no markers, in ms. It may have to free the space first.
const MAX_BLOCKED_MS: u64 = 2000;
/// Number of loads for one lane that start without delay, and the number after which the lane is skipped.
const LOADS: (u32, u32) = (8, 40);
/// Number of entries at a lane's end among which an intact one is sought.
const MAX_CORRUPT_ENTRIES: u64 = 16;

impl<S: Store> Broker<S> {
    /// Renews the durable lanes whose last entry is below `before`, which retention is about to delete. Returns the
    /// position up to which the log must be durable first, or `None` if retention must call again later.
    pub(crate) fn renew_lanes(&mut self, now: Now, before: LogPos) -> Option<LogPos> {
        if self.log.lanes().count(LaneKind::Durable) == 0 || self.is_slave() {
            return Some(LogPos(0));
        }
        if self.lanes.renewal.covered < before {
            let is_recent = self.lanes.renewal.forced_at.is_some_and(|at| now.mono.ms_since(at) < SCAN_MS);
            if is_recent && !self.sealed_log_holds_markers(1) {
                return None;
            }
            let durable = self.log.lanes().iter_from(Bound::Unbounded).take_while(|id| id.kind() == LaneKind::Durable);
            let due: Vec<_> = durable
                .filter_map(|lane| Some((lane, self.log.last_light_entry(lane.as_str())?)))
                .filter(|(_, (at, _))| (self.log.start()..before).contains(at))
                .map(|(lane, (_, state))| (lane, state.max))
                .collect();
            let renewal = &mut self.lanes.renewal;
            renewal.covered = before;
            renewal.forced_at = if due.is_empty() { renewal.forced_at } else { Some(now.mono) };
            renewal.due.extend(due);
        }
        self.drive_lanes(now);
        let renewal = &self.lanes.renewal;
        let is_stuck = renewal.blocked_since.is_some_and(|since| now.mono.ms_since(since) >= MAX_BLOCKED_MS);
        (renewal.due.is_empty() && (renewal.ready.is_empty() || is_stuck)).then(|| self.log.end())
    }

    /// Returns whether the segments that retention can delete are at least `times` as large as one marker for every
    /// durable lane.
    fn sealed_log_holds_markers(&self, times: u64) -> bool {
        let markers = self.log.lanes().count(LaneKind::Durable) as u64 * MAX_MARKER_BYTES;
        self.newest_segment().0.saturating_sub(self.log.start().0) >= markers * times
    }

    /// Returns the start of the segment that retention never deletes.
    fn newest_segment(&self) -> LogPos {
        let segment = self.log.segment_size();
        LogPos(self.log.end().0.saturating_sub(1) / segment * segment)
    }

    /// Starts a scan over all lanes if one is due.
    pub(crate) fn start_lane_scan(&mut self, now: Now) {
        let renewal = &mut self.lanes.renewal;
        if self.log.lanes().total() > 0 && renewal.scan_at <= now.mono && renewal.is_idle() {
            renewal.scan_at = now.mono.plus_ms(SCAN_MS);
            renewal.cursor = Some(Bound::Unbounded);
        }
    }

    /// Runs one step of the scan and of the renewals in progress.
    #[inline]
    pub(crate) fn drive_lanes(&mut self, now: Now) {
        if !self.lanes.renewal.is_idle() {
            self.step_lanes(now);
        }
    }

    #[inline(never)]
    fn step_lanes(&mut self, now: Now) {
        if let Some(cursor) = self.lanes.renewal.cursor {
            self.lanes.renewal.cursor = self.scan_lanes(now, cursor);
        }
        let load_at = self.read_due_lanes(now);
        let append_at = self.append_ready_markers(now);
        let scan_at = self.lanes.renewal.cursor.map(|_| now.mono.plus_ms(STEP_MS));
        self.lanes.renewal.deadline = skylark_core::time::earliest(&[load_at, append_at, scan_at]);
    }

    /// Visits some lanes. Removes those without entries, and makes those due whose last entry is old or in the older
    /// half of the log. Returns the cursor to continue at.
    fn scan_lanes(&mut self, now: Now, cursor: Bound<LaneId>) -> Option<Bound<LaneId>> {
        let start = self.log.start();
        let sealed_end = self.newest_segment();
        let middle = if self.sealed_log_holds_markers(3) { LogPos(start.0.midpoint(self.log.end().0)) } else { start };
        let max_age = (self.config.retention.reserved_ms() / 2).max(MIN_AGE_MS);
        let lanes: Vec<_> = self.log.lanes().iter_from(cursor).take(SCANNED_PER_STEP).collect();
        for lane in lanes.iter().copied() {
            let Some((at, state)) = self.log.last_light_entry(lane.as_str()) else { continue };
            if at < start {
                if self.lanes.writers.get(lane).is_none() && self.lanes.renewal.ready.is_empty() {
                    self.log.remove_light(lane.as_str());
                }
            } else if lane.kind() == LaneKind::Durable
                && !self.is_slave()
                && at < sealed_end
                && (at < middle || now.wall - state.last_stored >= max_age)
            {
                self.lanes.renewal.due.push_back((lane, state.max));
            }
        }
        lanes.last().copied().filter(|_| lanes.len() == SCANNED_PER_STEP).map(Bound::Excluded)
    }

    /// Turns some due lanes into markers. Returns the time at which to continue, unless a load will resume the work.
    fn read_due_lanes(&mut self, now: Now) -> Option<Instant> {
        for _ in 0..RENEWED_PER_STEP {
            let (lane, end) = *self.lanes.renewal.due.front()?;
            if self.lanes.renewal.load.as_ref().is_some_and(|load| self.parked.loads.is_loading(load)) {
                return None;
            }
            let result = self.marker_for(now, lane, end);
            let renewal = &mut self.lanes.renewal;
            match result {
                Err(_) if renewal.load_at > now.mono => return Some(renewal.load_at),
                Err(missing) if renewal.loads < LOADS.1 => {
                    renewal.loads += 1;
                    renewal.load_at = now.mono.plus_ms(if renewal.loads < LOADS.0 { 0 } else { RETRY_MS });
                    renewal.load = Some(missing.clone());
                    self.load(missing);
                    // A load that waits for a repair from a replica does not report its completion.
                    return Some(now.mono.plus_ms(RETRY_MS));
                }
                result => {
                    renewal.due.pop_front();
                    renewal.ready.extend(result.ok().flatten());
                    renewal.load = None;
                    renewal.loads = 0;
                    renewal.load_at = now.mono;
                }
            }
        }
        self.lanes.renewal.due.front().map(|_| now.mono.plus_ms(STEP_MS))
    }

    /// Returns the marker that renews a lane whose end was `end`. Returns `None` if the lane has grown since, has
    /// expired, or has no intact entry at its end.
    fn marker_for(&self, now: Now, lane: LaneId, end: QueueOffset) -> Result<Option<Marker>, CacheMiss> {
        let Some((_, state)) = self.log.last_light_entry(lane.as_str()).filter(|(_, state)| state.max == end) else {
            return Ok(None);
        };
        // A corrupt message is lost, so repeating the position before it makes the client send it again.
        for index in (end.saturating_sub(MAX_CORRUPT_ENTRIES)..end).rev() {
            let Some((entry, Some(idle_ms))) = self.read_entries(lane, index, 1)?.pop() else { continue };
            // One jump of the wall clock counts as a quarter of the expiration time at most.
            let expiration_ms = i64::from(self.config.lane_expiration_days) * 24 * HOUR_MS;
            let idle_ms = idle_ms.saturating_add((now.wall - state.last_stored).clamp(0, expiration_ms / 4));
            let marker = Marker { lane, index: end, position: entry.position, key: entry.key, idle_ms };
            return Ok((idle_ms < expiration_ms).then_some(marker));
        }
        Ok(None)
    }

    /// Appends some of the markers that are ready. Returns the time at which to continue.
    fn append_ready_markers(&mut self, now: Now) -> Option<Instant> {
        for _ in 0..RENEWED_PER_STEP {
            let marker = self.lanes.renewal.ready.pop_front()?;
            if self.log.light_next_offset(marker.lane.as_str()) == marker.index {
                if self.check_accepts_writes().and_then(|()| self.append_marker(now, &marker)).is_err() {
                    let renewal = &mut self.lanes.renewal;
                    renewal.ready.push_front(marker);
                    let blocked_ms = now.mono.ms_since(*renewal.blocked_since.get_or_insert(now.mono));
                    return Some(now.mono.plus_ms(blocked_ms.clamp(STEP_MS, RETRY_MS)));
                }
                // A pipelined send could otherwise meet the new end by coincidence.
                self.lanes.writers.close(marker.lane);
            }
            self.lanes.renewal.blocked_since = None;
        }
        self.lanes.renewal.ready.front().map(|_| now.mono.plus_ms(STEP_MS))
    }
}
