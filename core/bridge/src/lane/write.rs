//! Sends a lane's records to its destination in batches, and handles the responses.
//!
//! Conditional sends are pipelined. Other sends are not, because Apache's broker reorders concurrent requests. After a
//! refusal, the lane *probes*: it sends one message, and doubles the count with each acknowledgment. That finds the one
//! invalid message of a batch, and keeps retries small while the destination is full.

use alloc::collections::VecDeque;

use crate::received::Received;
use crate::sources::Sources;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::properties::{LANE, LANE_END, WAIT};
use skylark_core::time::{Instant, Unix};
use skylark_core::wire::codes::Code;
use skylark_core::wire::json;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::LARGE_BYTES;
use skylark_core::wire::request::{Lane as LaneRequest, Request, SendMessage};
use skylark_core::wire::response::Response;

use super::Lane;
use crate::cluster::{Fault, Owner, Ticket, describe, quota_delay_ms};
use crate::config::Side;
use crate::context::Context;
use crate::pacer::Load;
use crate::path::Path;
use crate::position::Position;
use crate::record::{Copier, SourceRecord, write_text, write_with};
use crate::routes::TEMPLATE_TOPIC;
use crate::topic::Names;

const MAX_BATCH_COUNT: u64 = 1_024;
const MAX_BATCH_BYTES: usize = 512 << 10;
const MIN_BATCH_BYTES: usize = 32 << 10;
/// Probing ends once the destination has accepted a send with this limit on the count.
const MAX_PROBE_COUNT: u64 = 128;
/// The time for which skipped records wait for a message that covers them, before a marker does, in ms.
const MARKER_DELAY_MS: u64 = 1_000;
/// The longest time for which a lane yields to another bridge with the same name, in ms.
const CONFLICT_DELAY_MS: u64 = 30_000;

#[derive(Debug, Default)]
pub struct Writer {
    /// The index that the next entry gets, counting those in flight.
    pub lane_end: u64,
    pub run: u64,
    /// The unacknowledged sends and markers, in order.
    sends: VecDeque<Send>,
    /// The total size of `sends`.
    pub bytes: usize,
    /// The sends that were in flight when the lane restarted, to count those that turn out to be stored.
    abandoned: Vec<Send>,
    /// The records that were passed over since the last send.
    unmarked: Option<Unmarked>,
    /// The limit on the number of messages in a send, while the lane probes.
    probe_count: Option<u64>,
    /// The size below which the destination seems to accept batches, if it has refused one.
    size_limit: Option<usize>,
    /// The last offset of a refused batch, and the earlier `size_limit`, which applies again if a message is the cause.
    suspect: Option<(u64, Option<usize>)>,
    /// The offset at which to continue without a search by key, because the only send in flight was refused.
    pub known_offset: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Send {
    ticket: Ticket,
    /// The last record that the send covers.
    position: Position,
    /// The number of messages, which is 0 for a marker.
    count: u64,
    skipped: u64,
    bytes: usize,
    /// The store time of the first record.
    stored_at: Unix,
    sent_at: Instant,
    is_acknowledged: bool,
}

#[derive(Clone, Copy, Debug)]
struct Unmarked {
    position: Position,
    skipped: u64,
    stored_at: Unix,
    mark_at: Instant,
}

/// Consecutive records that go into one send.
struct Batch<'a> {
    first: SourceRecord<'a>,
    last: SourceRecord<'a>,
    /// The size of the records in the source's format, including the skipped ones between them.
    len: usize,
    count: u64,
    skipped: u64,
    /// An upper limit for the size of the request's body.
    bytes: usize,
}

impl Writer {
    pub fn clear(&mut self) {
        if !self.sends.is_empty() {
            self.abandoned = self.sends.drain(..).collect();
        }
        self.bytes = 0;
        self.unmarked = None;
        self.known_offset = None;
    }

    pub fn awaits(&self, ticket: Ticket) -> bool {
        self.sends.iter().any(|send| send.ticket == ticket)
    }

    pub fn is_idle(&self) -> bool {
        self.sends.is_empty()
    }

    /// Starts to probe.
    pub const fn probe(&mut self) {
        self.probe_count = Some(1);
    }

    pub const fn is_probing(&self) -> bool {
        self.probe_count.is_some()
    }

    pub fn max_count(&self) -> u64 {
        self.probe_count.unwrap_or(MAX_BATCH_COUNT)
    }

    pub fn marker_deadline(&self) -> Option<Instant> {
        self.unmarked.map(|unmarked| unmarked.mark_at)
    }

    /// Passes over a record. `skipped` is 1 for a loop or a repeat, and 0 otherwise.
    pub fn pass_over(&mut self, position: Position, stored_at: Unix, skipped: u64, mark_at: Instant) {
        let unmarked = self.unmarked.get_or_insert(Unmarked { position, skipped: 0, stored_at, mark_at });
        unmarked.position = position;
        unmarked.mark_at = unmarked.mark_at.min(mark_at);
        unmarked.skipped += skipped;
    }
}

impl Lane {
    /// Sends as many of the records as the window allows. Returns the length of those that are dealt with.
    pub(super) fn forward(&mut self, cx: &mut Context, records: &[u8]) -> Result<usize, Fault> {
        self.store = self.store_id(cx).unwrap_or(self.store);
        let mut at = 0;
        while at < records.len() && self.can_send(cx) {
            let first = SourceRecord::first(&records[at..], self.names.light_queue());
            let Some(first) = first else {
                self.writer.probe();
                return Err(self.malformed("a record without an offset"));
            };
            let position = first.position(self.writer.run);
            let stored_at = first.record.stored_at;
            let received = &mut cx.received[self.names.index];
            if self.queue.side == Side::Remote
                && !received.is_needed
                && Path::of(&first.record, &self.names.mapping.source.topic).is_imported()
            {
                received.is_needed = true;
                break;
            } else if is_skipped(
                &first,
                &self.copier(&cx.config.name, &self.names),
                received,
                &cx.sources[self.names.index],
            ) {
                self.writer.pass_over(position, stored_at, 1, cx.now.mono.plus_ms(MARKER_DELAY_MS));
            } else if self.dead_letters.was_stored(position) {
                self.writer.pass_over(position, stored_at, 0, cx.now.mono);
            } else if let Some(reason) =
                self.dead_letters.refusal_of(position).or(first.defect(&self.copier(&cx.config.name, &self.names)))
            {
                // An earlier send may still fail, and the record would then be dead-lettered twice.
                if !self.writer.is_idle() {
                    break;
                }
                let reason = reason.into();
                self.dead_letter(cx, &first, reason);
            } else if self.needs_bulk(&first) {
                break;
            } else {
                let batch = self.plan_batch(cx, first, &records[at..]);
                self.send_batch(cx, &batch, &records[at..at + batch.len]);
                at += batch.len;
                continue;
            }
            at += first.record.size();
        }
        Ok(at)
    }

    pub(super) fn needs_bulk(&self, source: &SourceRecord<'_>) -> bool {
        self.queue.side == Side::Local && !self.connection.is_bulk && source.record.size() > LARGE_BYTES
    }

    fn can_send(&self, cx: &Context) -> bool {
        let is_pipelined =
            (self.has_lanes == Some(true) || planted(Bug::BridgePipelinesByKey)) && !self.writer.is_probing();
        // Only the remote link needs protection from many large sends at once.
        let fits = self.queue.side == Side::Remote || self.writer.bytes < cx.budget.sending;
        let is_due =
            self.pacers(cx).all(|pacer| pacer.next_at <= cx.now.mono) && cx.received[self.names.index].is_ready();
        (is_pipelined || self.writer.is_idle()) && fits && is_due && self.awaited.is_none() && !cx.is_stopping
    }

    /// Extends a batch that starts with `first`, the first of `records`.
    fn plan_batch<'a>(&self, cx: &Context, first: SourceRecord<'a>, records: &'a [u8]) -> Batch<'a> {
        let copier = self.copier(&cx.config.name, &self.names);
        let max_bytes =
            cx.budget.share.clamp(MIN_BATCH_BYTES, MAX_BATCH_BYTES).min(self.writer.size_limit.unwrap_or(usize::MAX));
        let len = first.record.size();
        let bytes = copier.max_entry_len(&first);
        let mut batch = Batch { first, last: first, len, count: 1, skipped: 0, bytes };
        // Apache's broker is not known to enter the messages of a batch in their lite topics.
        let is_single = |source: &SourceRecord<'_>| self.has_lanes != Some(true) && copier.lite_topic(source).is_some();
        if is_single(&first) {
            return batch;
        }
        let mut at = len;
        let mut skipped = 0;
        while let Some(next) = SourceRecord::first(&records[at..], self.names.light_queue()) {
            at += next.record.size();
            if is_skipped(&next, &copier, &cx.received[self.names.index], &cx.sources[self.names.index]) {
                skipped += 1;
                continue;
            }
            let bytes = batch.bytes + copier.max_entry_len(&next);
            // A batch has only one `sysFlag`, which says whether its bodies are compressed.
            let fits =
                batch.count < self.writer.max_count() && bytes <= max_bytes && next.sys_flag() == first.sys_flag();
            if !fits || is_single(&next) || self.dead_letters.concerns(next.offset) || next.defect(&copier).is_some() {
                break;
            }
            batch = Batch { first, last: next, len: at, count: batch.count + 1, skipped, bytes };
        }
        batch
    }

    /// Sends a batch, whose records these are. A single message is not sent as a batch, so that it can have the
    /// maximum size.
    fn send_batch(&mut self, cx: &mut Context, batch: &Batch<'_>, records: &[u8]) {
        let (Some(address), Some(target)) = (&self.destination, &self.placement.choice.target) else { return };
        let copier = self.copier(&cx.config.name, &self.names);
        let first = &batch.first;
        let header = &mut cx.scratch;
        header.clear();
        if batch.count == 1 {
            copier.write_properties(first, first.record.born_at, header);
        }
        if self.has_lanes == Some(true) {
            write_text(header, LANE, &self.placement.name);
            write_with(header, LANE_END, |out| json::int(out, self.writer.lane_end as i64));
        } else if batch.count > 1 {
            write_text(header, WAIT, "true");
        }
        let request = Request::Send(SendMessage {
            group: &cx.group,
            topic: &self.names.mapping.destination.topic,
            default_topic: TEMPLATE_TOPIC,
            default_topic_queues: self.placement.queue_count,
            queue_id: target.queue_id,
            sys_flag: first.sys_flag(),
            born_at: first.record.born_at,
            flag: if batch.count == 1 { first.record.flag } else { 0 },
            properties: core::str::from_utf8(header).unwrap_or_default(),
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: batch.count > 1,
            attempt: None,
            after: None,
            is_any_queue: false,
            body: &[],
        });
        let mut write_body = |out: &mut Vec<u8>| {
            if batch.count == 1 {
                return out.extend_from_slice(first.record.body);
            }
            let mut rest = records;
            while let Some(source) = SourceRecord::first(rest, self.names.light_queue()) {
                rest = &rest[source.record.size()..];
                if batch.skipped == 0
                    || !is_skipped(&source, &copier, &cx.received[self.names.index], &cx.sources[self.names.index])
                {
                    copier.write_entry(&source, first.record.born_at, out);
                }
            }
        };
        let cluster = &mut cx.clusters[self.queue.side.other() as usize];
        let ticket =
            cluster.send_with_body(cx.now, address, &request, (batch.bytes, &mut write_body), Owner::Lane(self.index));
        let skipped = batch.skipped + self.writer.unmarked.take().map_or(0, |unmarked| unmarked.skipped);
        self.writer.sends.push_back(Send {
            ticket,
            position: batch.last.position(self.writer.run),
            count: batch.count,
            skipped,
            bytes: batch.bytes,
            stored_at: first.record.stored_at,
            sent_at: cx.now.mono,
            is_acknowledged: false,
        });
        self.writer.bytes += batch.bytes;
        self.writer.lane_end += batch.count;
        self.placement.may_have_sent = true;
        for pacer in cx.pacers.iter_mut().filter(|pacer| self.is_paced_by(pacer)) {
            pacer.on_send(cx.now.mono, Load { count: batch.count, bytes: batch.bytes as u64 });
        }
    }

    /// Moves the lane past the records that it has passed over, if no message has done so.
    pub(super) fn finish_skipping(&mut self, cx: &mut Context) {
        let Some(Unmarked { position, skipped, stored_at, mark_at }) = self.writer.unmarked else {
            if self.writer.is_idle() && self.awaited.is_none() && !self.reader.has_unsent_records() {
                // This also passes a gap at the end of the queue.
                self.progress.oldest_at = self.progress.oldest_at.filter(|_| self.is_busy());
                self.progress.offset = Some(self.reader.delivered);
                if self.reader.has_bounds && !self.is_busy() {
                    // No response will follow that could clear an earlier error.
                    self.connection.on_progress();
                    self.recover();
                }
            }
            return;
        };
        if self.has_lanes != Some(true) && self.writer.is_idle() {
            self.writer.unmarked = None;
            self.counts.skipped += skipped;
            self.progress.acknowledge(position);
            self.finish_skipping(cx);
        } else if self.has_lanes == Some(true) && (mark_at <= cx.now.mono || cx.is_stopping) {
            let topic = &*self.names.destination;
            let lane = &*self.placement.name;
            let end = self.writer.lane_end;
            let request =
                Request::Lane(LaneRequest::Mark { topic, lane, end, position: &position.encode(self.placement.id) });
            let Some(ticket) = self.send_to_destination(cx, &request) else { return };
            let sent_at = cx.now.mono;
            self.writer.sends.push_back(Send {
                ticket,
                position,
                count: 0,
                skipped,
                bytes: 0,
                stored_at,
                sent_at,
                is_acknowledged: false,
            });
            self.writer.lane_end = end + 1;
            self.writer.unmarked = None;
        }
    }

    pub(super) fn on_sent(&mut self, cx: &mut Context, ticket: Ticket, response: &Response<'_>) -> Result<(), Fault> {
        let Some(send) = self.writer.sends.iter_mut().find(|send| send.ticket == ticket) else { return Ok(()) };
        send.is_acknowledged = response.is_success();
        let send = *send;
        if !send.is_acknowledged {
            return self.on_refused(cx, &send, response);
        }
        if self.queue.side == Side::Local && send.count > 0 {
            cx.windows[Side::Local as usize].record(send.bytes, cx.now.mono.ms_since(send.sent_at));
        }
        while let Some(send) = self.writer.sends.pop_front_if(|send| send.is_acknowledged) {
            self.writer.bytes -= send.bytes;
            self.connection.on_progress();
            self.counts.copied += send.count;
            self.counts.skipped += send.skipped;
            self.progress.acknowledge(send.position);
            // If nothing is in flight, the last send is the best estimate for the age of the next record.
            self.progress.oldest_at = Some(self.writer.sends.front().map_or(send.stored_at, |next| next.stored_at));
            self.writer.suspect.take_if(|(last, _)| *last <= send.position.offset);
        }
        self.writer.probe_count =
            self.writer.probe_count.filter(|count| *count < MAX_PROBE_COUNT).map(|count| 2 * count);
        self.recover();
        for (side, address) in [(self.queue.side, &self.source), (self.queue.side.other(), &self.destination)] {
            cx.cluster_mut(side).record_progress(address.as_deref().unwrap_or_default());
        }
        Ok(())
    }

    fn on_refused(&mut self, cx: &mut Context, send: &Send, response: &Response<'_>) -> Result<(), Fault> {
        let code = response.code;
        let is_invalid = match code {
            // A topic that accepts only lite topics refuses every message, so the mapping is at fault.
            Code::MESSAGE_ILLEGAL => response.reason() != Some(Reason::LiteTopicRequired),
            // Apache's broker reports an oversized batch as an exception.
            Code::SYSTEM_ERROR => response.reason() == Some(Reason::BatchTooLarge),
            _ => false,
        };
        if code == Code::LANE_CONFLICT {
            if response.reason() == Some(Reason::LaneTaken) {
                self.record_conflict(cx);
            }
            // Otherwise the broker has added a marker, or has lost its leadership for a moment.
            let retry_at = if self.has_conflict(cx.now.mono) {
                cx.now.mono.plus_ms(self.backoff.jitter(CONFLICT_DELAY_MS))
            } else {
                self.backoff.fail(cx.now.mono, Side::Remote.max_retry_ms())
            };
            self.restart(retry_at);
            return Ok(());
        }
        let delay_ms = quota_delay_ms(response);
        if delay_ms.is_none() {
            self.writer.probe();
        }
        if let Some(delay_ms) = delay_ms {
            // The later sends fail too, because they expect this one in the lane.
            let failed = self.writer.sends.iter().filter(|other| other.ticket >= send.ticket);
            let load = failed.fold(Load::default(), |sum, other| Load {
                count: sum.count + other.count,
                bytes: sum.bytes + other.bytes as u64,
            });
            self.on_send_throttled(cx, response, delay_ms, load);
        } else if is_invalid && send.count > 1 {
            let earlier = self.writer.suspect.map_or(self.writer.size_limit, |(_, earlier)| earlier);
            self.writer.suspect = Some((send.position.offset, earlier));
            self.writer.size_limit = Some(send.bytes / 2);
            self.restart(Instant(0));
        } else if is_invalid && send.count == 1 {
            self.writer.size_limit = self.writer.suspect.take().map_or(self.writer.size_limit, |(_, earlier)| earlier);
            self.dead_letters.record_refusal(send.position, describe(response));
            self.restart(Instant(0));
        } else {
            let fault = self.destination_refused(response);
            self.pause(cx, fault);
        }
        let is_not_stored = matches!(
            code,
            Code::SYSTEM_BUSY
                | Code::SERVICE_NOT_AVAILABLE
                | Code::NO_PERMISSION
                | Code::TOPIC_NOT_EXIST
                | Code::FLOW_CONTROL
        );
        if self.has_lanes == Some(false) && (is_invalid || is_not_stored) {
            self.writer.known_offset = self.progress.offset;
        }
        Ok(())
    }

    /// Counts the messages that were stored although their acknowledgment was lost. The lane resumes at `offset`.
    pub(super) fn count_unacknowledged(&mut self, offset: u64) {
        for send in core::mem::take(&mut self.writer.abandoned).iter().filter(|send| send.position.offset < offset) {
            self.counts.copied += send.count;
            self.counts.skipped += send.skipped;
        }
    }

    pub(super) fn copier<'a>(&self, bridge: &'a str, names: &'a Names) -> Copier<'a> {
        let run = if self.has_lanes == Some(true) { self.writer.run } else { 0 };
        let is_outward = names.side == Side::Local;
        let mapping = &names.mapping;
        let topics = (&*mapping.source.topic, &*mapping.destination.topic);
        Copier {
            bridge,
            store: self.store,
            is_outward,
            topics,
            lane: self.placement.id,
            run,
            lite: &names.lite,
            keeps_times: names.keeps_times,
        }
    }
}

fn is_skipped(source: &SourceRecord<'_>, copier: &Copier<'_>, received: &Received, sources: &Sources) -> bool {
    // A drain waits until the mappings that know a moved message's former broker have read it there.
    let is_copy = source.moved_from().is_some_and(|home| sources.names().any(|name| name == home));
    is_copy || source.has_passed(copier) || received.contains(source, copier)
}
