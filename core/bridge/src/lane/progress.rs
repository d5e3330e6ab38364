//! Tracks how far a lane has come: commits its offset, measures its lag, and counts what the source has lost.
//!
//! The committed offset releases the retention hold, and is the starting point of a search by key. An outward lane
//! commits on its source's broker. An inward lane does so only if its destination has no lanes.
//!
//! Invariant: the lane commits only an offset that it has verified on its current connection to the source. After a
//! restart, the source may have given that offset to another message.

use core::ops::Range;

use skylark_core::prelude::*;
use skylark_core::time::{Instant, Unix};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::Request;
use skylark_core::wire::response::Response;

use super::{Lane, Phase};
use crate::cluster::{Fault, Owner, Ticket};
use crate::config::Side;
use crate::context::Context;
use crate::event::BridgeEvent;
use crate::position::Position;
use crate::record::SourceRecord;
use crate::reports::update_group;

/// The minimum interval between two commits, in ms.
const COMMIT_INTERVAL_MS: u64 = 100;
/// The interval at which an idle outward lane repeats its commit, in case its group was deleted, in ms.
const RECOMMIT_MS: u64 = 60_000;
const COMMIT_RETRY_MS: u64 = 2_000;
/// The interval at which an outward lane that is not pulling measures its lag, in ms.
const MEASURE_INTERVAL_MS: u64 = 1_000;
/// The number of gaps that a lane remembers, so that it does not count them again when it starts over.
const MAX_GAPS: usize = 64;

#[derive(Debug, Default)]
pub struct Progress {
    /// The offset of the first record that the destination lacks, as far as the lane knows.
    pub offset: Option<u64>,
    /// Whether `offset` was compared with the source on the current connection.
    is_verified: bool,
    /// The last record that was acknowledged or passed over.
    pub last: Option<Position>,
    /// The source's offset range.
    pub start: u64,
    pub end: u64,
    has_bounds: bool,
    /// The store time of the record at `offset`, or of one shortly before it.
    pub oldest_at: Option<Unix>,
    /// The source's first offset when the lane first saw it. Earlier messages do not count as lost.
    first_start: Option<u64>,
    /// The offsets that a source with an unreliable minimum had when the lane first saw it, without those found expired.
    first_stored: Option<Range<u64>>,
    /// The most recent gaps that were counted.
    gaps: Vec<Range<u64>>,
    /// The offset in the last [`BridgeEvent::StartedLate`].
    late_start: u64,
    /// The offset in the last [`BridgeEvent::CopiesNotFound`].
    pub assumed_offset: u64,
    /// The offset that the source's broker has, or that is being committed.
    committed: Option<u64>,
    commit: Option<Ticket>,
    commit_at: Instant,
    pub commit_fault: Option<Fault>,
    /// Whether the lane has tried to create the group, after a broker refused a commit without it.
    has_created_group: bool,
    measurement: Option<(Ticket, Measure)>,
    measure_at: Instant,
    /// The source's first offset in the current measurement.
    measured_start: u64,
    /// The offset of the record whose store time a measurement has read.
    dated_offset: Option<u64>,
}

/// The requests of a measurement, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Measure {
    Committed,
    Start,
    End,
    Oldest(u64),
}

impl Progress {
    /// Records the position that a search has found.
    pub fn resume_at(&mut self, offset: u64) {
        self.last = self.last.filter(|last| last.offset + 1 == offset);
        if self.offset != Some(offset) {
            self.oldest_at = None;
            self.dated_offset = None;
        }
        self.offset = Some(offset);
        self.is_verified = true;
    }

    pub const fn acknowledge(&mut self, position: Position) {
        self.offset = Some(position.offset + 1);
        self.last = Some(position);
    }

    /// Records that the source may have lost messages and commits.
    pub const fn distrust_source(&mut self) {
        self.is_verified = false;
        self.committed = None;
        self.dated_offset = None;
    }

    /// Records that the source's offsets may have been reused, so that earlier gaps say nothing about new ones.
    pub fn forget_losses(&mut self) {
        self.gaps.retain(|gap| gap.end <= self.start);
        self.late_start = self.late_start.min(self.start);
        self.first_start = self.first_start.map(|first| first.min(self.start));
    }

    pub fn set_bounds(&mut self, start: u64, end: u64) {
        self.start = start;
        self.end = end;
        self.has_bounds = true;
        self.first_start.get_or_insert(start);
    }

    /// Handles offsets that Apache RocketMQ 4 has skipped. It does not raise the minimum of a queue whose messages have all
    /// expired, so those before the lane's first message are no loss.
    pub fn on_skipped_by_version_4(&mut self, offsets: Range<u64>) {
        let stored = self.first_stored.get_or_insert(0..self.end);
        if offsets.start <= stored.start {
            stored.start = offsets.end.clamp(stored.start, stored.end);
        }
    }

    /// Returns whether the source had deleted nothing when the lane first saw it.
    pub fn has_seen_start(&self) -> bool {
        self.first_start == Some(0)
    }

    /// Returns the number of retained records that the destination lacks, if it is known.
    pub fn lag(&self) -> Option<u64> {
        Some(self.end.saturating_sub(self.offset.filter(|_| self.has_bounds)?.max(self.start)))
    }

    pub const fn is_committing(&self) -> bool {
        self.commit.is_some()
    }

    pub fn on_failure(&mut self, ticket: Ticket, retry_at: Instant) {
        if self.commit.take_if(|commit| *commit == ticket).is_some() {
            self.committed = None;
            self.commit_at = retry_at;
        }
        if self.measurement.take_if(|(measurement, _)| *measurement == ticket).is_some() {
            self.measure_at = self.measure_at.max(retry_at);
        }
    }

    pub const fn deadlines(&self) -> [Option<Instant>; 2] {
        [Some(self.commit_at), Some(self.measure_at)]
    }
}

impl Lane {
    /// Returns the offset that this lane allows to be committed.
    pub fn verified_offset(&self) -> Option<u64> {
        self.progress.offset.filter(|_| self.progress.is_verified)
    }

    pub fn needs_commits(&self) -> bool {
        self.queue.side == Side::Local || self.has_lanes == Some(false)
    }

    /// Commits an offset for the lane's queue, unless the broker has it.
    pub fn commit(&mut self, cx: &mut Context, offset: Option<u64>) {
        if self.queue.side == Side::Local && cx.now.mono.ms_since(self.progress.commit_at) > RECOMMIT_MS {
            self.progress.committed = None;
        }
        let progress = &self.progress;
        let is_due = progress.commit_at <= cx.now.mono || cx.is_stopping && progress.committed.is_some();
        let Some(offset) = offset.filter(|_| is_due && progress.commit.is_none() && offset != progress.committed)
        else {
            return;
        };
        let group = cx.group.clone();
        let request =
            Request::UpdateOffset { group: &group, queue: self.source_queue(), offset: offset as i64, last_read: None };
        self.progress.commit = self.send_to_source(cx, &request);
        self.progress.committed = Some(offset);
        self.progress.commit_at = cx.now.mono.plus_ms(COMMIT_INTERVAL_MS);
    }

    pub(super) fn commit_refused(&self, cx: &Context, response: &Response<'_>) -> Fault {
        let request = format!("cannot use the offset of group {} in {}", cx.group, self.queue);
        Fault::refused(&request, response, "the bridge needs Sub on the group")
    }

    /// Measures the lag of an outward lane that gets no pull responses, as when it is offline.
    pub(super) fn measure_lag(&mut self, cx: &mut Context) {
        let is_blind = !self.reader.is_pulling() && !matches!(self.phase, Phase::Watching | Phase::Retired);
        let progress = &self.progress;
        let is_due = progress.measurement.is_none() && progress.measure_at <= cx.now.mono && !cx.is_stopping;
        if self.queue.side == Side::Local && is_blind && is_due {
            self.progress.measure_at = cx.now.mono.plus_ms(MEASURE_INTERVAL_MS);
            self.measure(cx, if self.progress.is_verified { Measure::Start } else { Measure::Committed });
        }
    }

    fn measure(&mut self, cx: &mut Context, measure: Measure) {
        let queue = self.source_queue();
        let group = cx.group.clone();
        let ticket = match measure {
            Measure::Committed => {
                self.send_to_source(cx, &Request::QueryOffset { group: &group, queue, zero_if_none: false })
            }
            Measure::Start => self.send_to_source(cx, &Request::MinOffset(queue)),
            Measure::End => self.send_to_source(cx, &Request::MaxOffset(queue)),
            Measure::Oldest(offset) => self.peek(cx, offset, 1),
        };
        self.progress.measurement = ticket.map(|ticket| (ticket, measure));
    }

    pub(super) fn on_progress_response(&mut self, cx: &mut Context, ticket: Ticket, response: &Response<'_>) {
        if self.progress.commit.take_if(|commit| *commit == ticket).is_some() {
            self.on_committed(cx, response);
        }
        let Some((_, measure)) = self.progress.measurement.take_if(|(measurement, _)| *measurement == ticket) else {
            return;
        };
        let offset = response.offset().ok().filter(|_| response.is_success()).map(|offset| offset.max(0) as u64);
        let is_searching = matches!(self.phase, Phase::Searching(_) | Phase::SearchingByKey(_));
        let progress = &mut self.progress;
        match (measure, offset) {
            (Measure::Committed, _) => {
                if !progress.is_verified && (offset.is_some() || response.code == Code::QUERY_NOT_FOUND) {
                    progress.offset = offset.or(Some(0));
                }
                self.measure(cx, Measure::Start);
            }
            (Measure::Start, Some(start)) => {
                progress.measured_start = start;
                self.measure(cx, Measure::End);
            }
            (Measure::End, Some(end)) => {
                // A search relies on the bounds that its own requests have returned.
                if !is_searching || !progress.has_bounds {
                    progress.set_bounds(progress.measured_start, end);
                }
                let oldest = progress.offset.unwrap_or(0).max(progress.start);
                if oldest < end && progress.dated_offset != Some(oldest) {
                    self.measure(cx, Measure::Oldest(oldest));
                }
            }
            (Measure::Oldest(offset), _) if response.is_success() => {
                let source = SourceRecord::first(response.body, self.names.light_queue());
                progress.oldest_at = source.map(|source| source.record.stored_at);
                progress.dated_offset = Some(offset);
            }
            _ => {}
        }
    }

    fn on_committed(&mut self, cx: &mut Context, response: &Response<'_>) {
        if response.is_success() {
            self.progress.commit_fault = None;
            return;
        }
        self.progress.committed = None;
        self.progress.commit_at = cx.now.mono.plus_ms(COMMIT_RETRY_MS);
        let is_missing = response.code == Code::SUBSCRIPTION_GROUP_NOT_EXIST;
        if let Some(address) = self.source.as_ref().filter(|_| is_missing) {
            update_group(cx, self.queue.side, address, None, Owner::Ignored);
        }
        if is_missing && !core::mem::replace(&mut self.progress.has_created_group, true) {
            self.progress.commit_at = cx.now.mono.plus_ms(COMMIT_INTERVAL_MS);
        } else {
            self.progress.commit_fault = Some(self.commit_refused(cx, response));
        }
    }

    /// Counts and reports the missing offsets `from..to`. `to` is `None` if the size of the gap is unknown.
    pub(super) fn record_gap(&mut self, cx: &mut Context, from: u64, to: Option<u64>) {
        let mut offset = from;
        let end = to.unwrap_or(from + 1);
        if from == 0 {
            offset = self.progress.first_start.unwrap_or(0).min(end);
            self.record_late_start(cx, offset);
        }
        offset = offset.max(self.progress.first_stored.as_ref().map_or(0, |stored| stored.start));
        let gaps = &mut self.progress.gaps;
        let whole = offset..end;
        if whole.is_empty() {
            return;
        }
        // A lane that starts over can find a gap that surrounds earlier ones.
        while offset < end {
            if let Some(known) = gaps.iter().find(|gap| gap.contains(&offset)) {
                offset = known.end;
                continue;
            }
            let next = gaps.iter().map(|gap| gap.start).filter(|start| offset < *start).fold(end, u64::min);
            let count = to.map(|_| next - offset);
            self.counts.lost = self.counts.lost.saturating_add(count.unwrap_or(0));
            cx.events.push_back(BridgeEvent::Gap { queue: self.queue.clone(), offset, count });
            offset = next;
        }
        gaps.retain(|gap| gap.start < whole.start || whole.end < gap.end);
        if gaps.len() == MAX_GAPS {
            gaps.remove(0);
        }
        gaps.push(whole);
    }

    /// Reports that a lane without a position starts at `offset`. Returns `false` if that was already reported.
    pub(super) fn record_late_start(&mut self, cx: &mut Context, offset: u64) -> bool {
        let is_new = self.progress.late_start < offset;
        self.progress.late_start = self.progress.late_start.max(offset);
        // A drain is asked to copy only what the source retains.
        if is_new && !cx.config.drain {
            cx.events.push_back(BridgeEvent::StartedLate { queue: self.queue.clone(), offset });
        }
        is_new
    }
}
