//! Reads a lane's source queue ahead of its sends.
//!
//! The end of the queue is known, so the lane pipelines pulls for adjacent offset ranges. It sizes each range to fit in
//! one response, and fills the rest of a range whose response was short with another pull. Records that arrive in order
//! go from the response straight into a send. Other records are buffered.
//!
//! Invariant: records reach the writer in offset order, and every offset that the source skips is reported.

use alloc::collections::VecDeque;

use skylark_core::prelude::*;
use skylark_core::record::is_stray;
use skylark_core::record::properties::{self, LITE_FIRST};
use skylark_core::time::Instant;
use skylark_core::wire::codes::{Code, VERSION_MAPPINGS};
use skylark_core::wire::names::READER_GROUP;
use skylark_core::wire::reply::WITHHELD;
use skylark_core::wire::request::{PullMessage, QueueRef, Request, pull_flag};
use skylark_core::wire::response::Response;

use super::count_limit::{CountLimit, MAX_PULL_COUNT};
use super::{Lane, Phase};
use crate::cluster::{Fault, Ticket, is_busy, quota_delay_ms};
use crate::config::Side;
use crate::context::Context;
use crate::pacer::Pacer;
use crate::record::{self, SourceRecord};

/// The time for which a broker may suspend a pull at the end of a queue, in ms.
const LONG_POLL_MS: i64 = 3_600_000;
/// The minimum interval between two long polls that find nothing, in ms.
const MIN_POLL_MS: u64 = 1_000;
/// A Skylark broker's default limit for the size of one response.
const MAX_PULL_BYTES: usize = 256 << 10;
const MIN_PULL_BYTES: usize = 16 << 10;
/// Maximum number of pulls in flight in one lane.
const MAX_PULLS: usize = 256;

#[derive(Debug, Default)]
pub struct Reader {
    /// The requested ranges, in offset order.
    pulls: VecDeque<Pull>,
    /// The total `bytes` of `pulls`.
    pull_bytes: usize,
    /// The offset after the records that have arrived in order.
    pub delivered: u64,
    /// Records that have arrived in order. Those from `consumed` on have not been sent.
    buffer: Vec<u8>,
    consumed: usize,
    /// The average record size in the last response, or 0 if it is unknown.
    record_bytes: usize,
    count_limit: CountLimit,
    /// The suspended pull and its offset. It outlives a restart of the lane, so that restarts do not pile up pulls.
    pub long_poll: Option<(Ticket, u64)>,
    pub pause_until: Instant,
    /// Whether the source has answered a pull since the lane started to copy.
    pub has_bounds: bool,
    /// Whether the lane has been waiting at the end of the source since it last received a record.
    pub was_caught_up: bool,
    /// The start of a gap in a lite topic. The record after the gap shows whether the lite topic has started again.
    lite_gap: Option<u64>,
}

#[derive(Debug)]
struct Pull {
    ticket: Ticket,
    from: u64,
    /// The end of the range, or `None` if the pull takes whatever the source has. Such a pull is always the last.
    to: Option<u64>,
    /// The expected size of the response, and then its actual size.
    bytes: usize,
    sent_at: Instant,
    is_long_poll: bool,
    /// Whether a busy source has refused the pull, which must be repeated.
    is_refused: bool,
    /// The records and their number, if they arrived before those of an earlier pull.
    records: Option<(Vec<u8>, u64)>,
}

/// The offsets in a pull's response.
#[derive(Clone, Copy, Debug)]
pub struct Pulled {
    pub next: u64,
    pub start: u64,
    pub end: u64,
}

impl Reader {
    pub fn clear(&mut self) {
        self.truncate(0);
        self.buffer = Vec::new();
        self.consumed = 0;
        self.has_bounds = false;
        self.lite_gap = None;
    }

    pub fn awaits(&self, ticket: Ticket) -> bool {
        self.pulls.iter().any(|pull| pull.ticket == ticket)
    }

    /// Returns whether a response from the source is pending, which will report the queue's end.
    pub fn is_pulling(&self) -> bool {
        !self.pulls.is_empty()
    }

    pub const fn has_unsent_records(&self) -> bool {
        self.consumed < self.buffer.len()
    }

    pub const fn bytes(&self) -> usize {
        self.pull_bytes + self.buffer.len() - self.consumed
    }

    /// Forgets the pulls from `index` on. Their responses will be ignored.
    fn truncate(&mut self, index: usize) {
        self.pull_bytes -= self.pulls.drain(index.min(self.pulls.len())..).map(|pull| pull.bytes).sum::<usize>();
    }
}

impl Lane {
    /// Starts to copy at `offset`, in the run that began at the lane index `run`. Offset 0 stands for the first message
    /// that the source retains.
    pub(super) fn start_copying(&mut self, offset: u64, run: u64) {
        self.count_unacknowledged(offset);
        self.progress.resume_at(offset);
        self.reader.delivered = offset;
        self.writer.run = run;
        self.phase = Phase::Copying;
    }

    /// Sends the buffered records, and requests more.
    pub(super) fn copy(&mut self, cx: &mut Context) {
        if self.reader.has_unsent_records() {
            let buffer = core::mem::take(&mut self.reader.buffer);
            match self.forward(cx, &buffer[self.reader.consumed..]) {
                Ok(len) if self.reader.consumed + len < buffer.len() => {
                    self.reader.buffer = buffer;
                    self.reader.consumed += len;
                }
                Ok(_) => self.reader.consumed = 0,
                Err(fault) => return self.pause(cx, fault),
            }
        }
        self.finish_skipping(cx);
        let next = || SourceRecord::first(&self.reader.buffer[self.reader.consumed..], self.names.light_queue());
        let is_settled = self.writer.is_idle() && self.awaited.is_none() && self.writer.marker_deadline().is_none();
        if is_settled && next().is_some_and(|next| self.needs_bulk(&next)) {
            return self.move_to_bulk();
        }
        if !cx.is_stopping && self.reader.pause_until <= cx.now.mono {
            self.repeat_refused_pulls(cx);
            while self.pull_next(cx).is_some() {}
        }
    }

    fn repeat_refused_pulls(&mut self, cx: &mut Context) {
        for index in 0..self.reader.pulls.len() {
            let Pull { from, to: Some(to), is_refused: true, .. } = self.reader.pulls[index] else { continue };
            let Some(ticket) = self.pull(cx, from, (to - from, MAX_PULL_BYTES), 0) else { return };
            let pull = &mut self.reader.pulls[index];
            pull.ticket = ticket;
            pull.sent_at = cx.now.mono;
            pull.is_refused = false;
        }
    }

    /// Delays further pulls after a busy source has refused one. The lane keeps the records of all other pulls.
    fn on_pull_refused(&mut self, cx: &mut Context, index: usize, response: &Response<'_>) {
        let now = cx.now.mono;
        let pull = &mut self.reader.pulls[index];
        let is_long_poll = pull.is_long_poll;
        pull.is_refused = true;
        cx.windows[self.queue.side as usize].shrink(pull.bytes);
        let len = self.reader.pulls.iter().rposition(|pull| !pull.is_refused).map_or(0, |last| last + 1);
        self.reader.truncate(len);
        if let Some(delay_ms) = quota_delay_ms(response) {
            self.reader.pause_until = self.throttle(now, delay_ms);
            return;
        }
        // An accepted long poll gets no response that could clear the error, so a plain pull must come first.
        self.reader.has_bounds &= !is_long_poll;
        if self.reader.pause_until <= now {
            self.reader.pause_until = self.backoff.fail(now, Side::Remote.max_retry_ms());
            self.record_refusal(self.source_fault(response));
        }
    }

    /// Requests the records after the last requested one, if the window allows it.
    fn pull_next(&mut self, cx: &mut Context) -> Option<()> {
        let reader = &self.reader;
        let used = self.usage().total();
        let mut budget = cx.budget;
        budget.share = self.pacers(cx).map(Pacer::read_ahead_bytes).fold(budget.share, usize::min);
        let from = reader.pulls.back().map_or(Some(reader.delivered), |pull| pull.to)?;
        // After a refusal, the lane reads no more than its next send can carry.
        let max_count = self.writer.max_count().min(MAX_PULL_COUNT);
        if reader.pulls.len() >= MAX_PULLS || self.writer.is_probing() && used > 0 {
            return None;
        }
        let max_bytes = (budget.share / 4).clamp(MIN_PULL_BYTES, MAX_PULL_BYTES);
        let available = self.progress.end.saturating_sub(from);
        let is_long_poll = reader.has_bounds && available == 0;
        // The offsets of a lite topic need not start at 0.
        let is_range = reader.has_bounds && available > 0 && reader.record_bytes > 0 && from > 0;
        let limit = reader.count_limit.get().min(max_count);
        let count = ((max_bytes - max_bytes / 8) / reader.record_bytes.max(1)).max(1) as u64;
        let count = count.min(limit).min(available);
        let bytes = match (is_long_poll, is_range) {
            (true, _) => 0,
            (_, true) => count as usize * reader.record_bytes,
            _ => max_bytes.max(reader.record_bytes),
        };
        let fits =
            if used == 0 { budget.memory > 0 || is_long_poll } else { used + bytes <= budget.share.min(budget.memory) };
        if !fits {
            return None;
        }
        let ticket = match (is_long_poll, is_range) {
            (true, _) => self.long_poll(cx, from, (max_count, max_bytes)),
            (_, true) => self.pull(cx, from, (count, MAX_PULL_BYTES), 0),
            _ => self.pull(cx, from, (max_count, max_bytes), 0),
        }?;
        let to = is_range.then_some(from + count);
        self.reader.pulls.push_back(Pull {
            ticket,
            from,
            to,
            bytes,
            sent_at: cx.now.mono,
            is_long_poll,
            is_refused: false,
            records: None,
        });
        self.reader.pull_bytes += bytes;
        Some(())
    }

    pub(super) fn on_pulled(&mut self, cx: &mut Context, ticket: Ticket, response: &Response<'_>) -> Result<(), Fault> {
        let Some(index) = self.reader.pulls.iter().position(|pull| pull.ticket == ticket) else { return Ok(()) };
        if is_busy(response) {
            self.on_pull_refused(cx, index, response);
            return Ok(());
        }
        let Pull { from, to, bytes, sent_at, is_long_poll, .. } = self.reader.pulls[index];
        let known_end = if self.reader.has_bounds { self.progress.end } else { 0 };
        let Pulled { next, end, .. } = self.read_bounds(response)?;
        // Responses can overtake each other, so a lower end means nothing unless the pull fails.
        self.progress.end = end.max(known_end);
        if response.remark == WITHHELD {
            self.reader.truncate(index);
            return Ok(());
        }
        let is_stray = from == 0 && is_stray(response.body, &self.names.source_queue, self.queue.id);
        let records = if response.is_success() && !is_stray { response.body } else { &[] };
        let next = if is_stray { 1 } else { next };
        let count = record::count(records).ok_or_else(|| self.malformed("an incomplete record"))?;
        let is_at_end = response.code == Code::PULL_NOT_FOUND && next == from && end == from && to.is_none();
        if response.code == Code::PULL_OFFSET_MOVED && next <= from {
            // The queue ends before the lane's position, because it was deleted or has expired.
            self.progress.distrust_source();
            let retry_at = self.backoff.fail(cx.now.mono, Side::Remote.max_retry_ms());
            self.restart(retry_at);
            return Ok(());
        } else if next <= from && !is_at_end || response.remark == "OFFSET_RESET" {
            return Err(self.source_refused(response));
        }
        if response.version < VERSION_MAPPINGS {
            self.progress.on_skipped_by_version_4(from..next.saturating_sub(count));
        }
        self.reader.has_bounds = true;
        self.reader.was_caught_up |= is_long_poll;
        if !self.writer.is_probing() || is_at_end && self.usage().total() == bytes {
            self.recover();
        }
        if is_at_end {
            self.reader.truncate(index);
            self.reader.pause_until = if is_long_poll { sent_at.plus_ms(MIN_POLL_MS) } else { Instant(0) };
            return Ok(());
        }
        if let Some(average) = records.len().checked_div(count as usize) {
            self.reader.record_bytes = average;
        }
        if self.queue.side == Side::Remote && !is_long_poll {
            cx.windows[Side::Remote as usize].record(records.len(), cx.now.mono.ms_since(sent_at));
        }
        // Records that are much larger than expected are dropped if they exceed the memory limit, and requested again.
        let others = self.usage().total() - bytes;
        let is_alone = others == 0 && cx.budget.memory > 0;
        if records.len() > 2 * bytes && others + records.len() > cx.budget.memory && !is_alone {
            self.reader.truncate(index);
            return Ok(());
        }
        self.resize_range(cx, index, next, (count, records.len()));
        if index > 0 {
            self.reader.pulls[index].records = Some((records.to_vec(), count));
            return Ok(());
        }
        self.deliver(cx, records, count)?;
        while let Some((records, count)) = self.reader.pulls.front_mut().and_then(|pull| pull.records.take()) {
            self.deliver(cx, &records, count)?;
        }
        Ok(())
    }

    /// Makes the range of an answered pull end at `next`, and keeps the following ranges adjacent to it.
    fn resize_range(&mut self, cx: &mut Context, index: usize, next: u64, (count, bytes): (u64, usize)) {
        let reader = &mut self.reader;
        let to = reader.pulls[index].to.replace(next);
        let expected = core::mem::replace(&mut reader.pulls[index].bytes, bytes);
        reader.pull_bytes = reader.pull_bytes - expected + bytes;
        let Some(to) = to else { return };
        if next >= to {
            reader.count_limit.on_complete(count);
        } else if count > 0 && bytes + 2 * reader.record_bytes < MAX_PULL_BYTES {
            reader.count_limit.on_short(count);
        }
        // The following ranges are useless if the source has skipped into them, or if their sizes were underestimated.
        if next > to || next < to && bytes > 2 * expected {
            reader.truncate(index + 1);
        } else if next < to && index + 1 < reader.pulls.len() {
            let bytes = expected.saturating_sub(bytes);
            let Some(ticket) = self.pull(cx, next, (to - next, MAX_PULL_BYTES), 0) else { return };
            let rest = Pull {
                ticket,
                from: next,
                to: Some(to),
                bytes,
                sent_at: cx.now.mono,
                is_long_poll: false,
                is_refused: false,
                records: None,
            };
            self.reader.pulls.insert(index + 1, rest);
            self.reader.pull_bytes += bytes;
        }
    }

    /// Completes the first pull, whose records these are.
    fn deliver(&mut self, cx: &mut Context, records: &[u8], count: u64) -> Result<(), Fault> {
        let Some(pull) = self.reader.pulls.pop_front() else { return Ok(()) };
        let from = pull.from;
        let next = pull.to.unwrap_or(pull.from);
        self.reader.pull_bytes -= pull.bytes;
        self.reader.delivered = next;
        let first = SourceRecord::first(records, self.names.light_queue());
        let missing_to = next.saturating_sub(count).max(from);
        if self.names.light_queue().is_none() {
            self.record_gap(cx, from, Some(missing_to));
        } else if first.is_some() || next >= self.progress.end {
            let start = self.reader.lite_gap.take().or(first.is_none().then_some(from));
            let from = start.unwrap_or(from);
            // A lite topic that expired starts again at an unrelated offset.
            let is_new = first.is_some_and(|first| properties::get(first.record.properties, LITE_FIRST).is_some());
            if from > 0 && from < missing_to && !(is_new && self.reader.was_caught_up) {
                self.record_gap(cx, from, (!is_new).then_some(missing_to));
            } else if start == Some(0) && !is_new && self.record_late_start(cx, missing_to) {
                // The first offset of a lite topic is unknown, so only the last missing message is certain.
                self.counts.lost += u64::from(self.progress.has_seen_start());
            }
        } else {
            self.reader.lite_gap.get_or_insert(from);
        }
        if let Some(first) = first {
            self.progress.oldest_at.get_or_insert(first.record.stored_at);
            self.reader.was_caught_up = false;
            cx.cluster_mut(self.queue.side).routes.is_active = true;
        }
        let sent = if self.reader.has_unsent_records() { 0 } else { self.forward(cx, records)? };
        let reader = &mut self.reader;
        if reader.consumed > reader.buffer.len() / 2 {
            reader.buffer.drain(..core::mem::take(&mut reader.consumed));
        }
        reader.buffer.extend_from_slice(&records[sent..]);
        Ok(())
    }

    /// Parses the offsets in a pull's response, and records the queue's range.
    pub(super) fn read_bounds(&mut self, response: &Response<'_>) -> Result<Pulled, Fault> {
        let is_pull_result = matches!(
            response.code,
            Code::SUCCESS | Code::PULL_NOT_FOUND | Code::PULL_RETRY_IMMEDIATELY | Code::PULL_OFFSET_MOVED
        );
        let receipt =
            response.pull_receipt().ok().filter(|_| is_pull_result && response.remark != "SLAVE_READ_DISABLED");
        let receipt = receipt.ok_or_else(|| self.source_refused(response))?;
        let [next, start, end] = [receipt.next, receipt.min, receipt.max].map(|offset| offset.max(0) as u64);
        self.progress.set_bounds(start, end);
        Ok(Pulled { next, start, end })
    }

    /// Pulls up to `count` records without waiting for them.
    pub(super) fn peek(&self, cx: &mut Context, offset: u64, count: u64) -> Option<Ticket> {
        self.pull(cx, offset, (count, MAX_PULL_BYTES), 0)
    }

    /// Waits for the record at `offset`, with the pull of an earlier attempt if that is still suspended.
    pub(super) fn long_poll(&mut self, cx: &mut Context, offset: u64, limits: (u64, usize)) -> Option<Ticket> {
        if self.reader.long_poll.is_none_or(|(_, at)| at != offset) {
            self.reader.long_poll = Some((self.pull(cx, offset, limits, LONG_POLL_MS)?, offset));
        }
        self.reader.long_poll.map(|(ticket, _)| ticket)
    }

    fn pull(&self, cx: &mut Context, offset: u64, limits: (u64, usize), suspend_ms: i64) -> Option<Ticket> {
        let mut request = pull_request(self.source_queue(), offset, limits, suspend_ms);
        // Only a lane with conditional appends can start over while it has sends in flight.
        let can_move = self.queue.side == Side::Remote && self.has_lanes == Some(true);
        // A long poll that returned a large message would hide the lag for the whole transfer.
        if let (Request::Pull(pull), true) = (&mut request, can_move && (!self.connection.is_bulk || suspend_ms > 0)) {
            pull.sys_flag |= pull_flag::NO_LARGE;
        }
        self.send_to_source(cx, &request)
    }

    pub(super) fn source_queue(&self) -> QueueRef<'_> {
        QueueRef { topic: &self.names.source_queue, queue_id: self.queue.id }
    }
}

pub fn pull_request(queue: QueueRef<'_>, offset: u64, (count, bytes): (u64, usize), suspend_ms: i64) -> Request<'_> {
    Request::Pull(PullMessage {
        group: READER_GROUP,
        topic: queue.topic,
        queue_id: queue.queue_id,
        offset: offset as i64,
        max: count as i32,
        max_bytes: Some(bytes as i32),
        sys_flag: pull_flag::SUBSCRIPTION | if suspend_ms > 0 { pull_flag::SUSPEND } else { 0 },
        commit_offset: 0,
        suspend_ms,
        subscription: Some("*"),
        sub_version: 0,
        last_read: None,
        expression_type: Some("TAG"),
        lite: None,
    })
}
