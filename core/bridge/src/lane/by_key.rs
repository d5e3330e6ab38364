//! Finds the position of a lane whose destination has no conditional append, such as Apache's broker.
//!
//! The lane has one send in flight, so a copy at the destination proves that all earlier messages are there too. The
//! search starts at the saved progress, and queries the destination by `UNIQ_KEY`. It gallops forward while it finds
//! copies, or backward until it finds one, and then bisects. A key can occur twice, so a copy must have the expected
//! `BRIDGE_AT`. If the index lags or a copy has expired, the lane repeats messages. It never skips one.
//!
//! A [`Handover`] uses the same search, but asks every broker of the destination for a copy with the record's origin.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::properties::{self, BRIDGE_AT, UNIQ_KEY};
use skylark_core::time::{Instant, Unix};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Lane as LaneRequest, QueryMessage, QueueRef, Request};
use skylark_core::wire::response::Response;

use super::floor::Handover;
use super::resume::Found;
use super::{Lane, Phase};
use crate::cluster::Fault;
use crate::context::Context;
use crate::event::BridgeEvent;
use crate::path::Path;
use crate::position::{Position, parse_with_lane};
use crate::record::SourceRecord;

/// The time for the destination to store and index the requests of the previous connection, in ms.
const INDEX_DELAY_MS: u64 = 2_000;
/// Maximum number of messages per query, which is also Apache's limit for a query by `UNIQ_KEY`.
const MAX_RESULTS: i32 = 32;
/// The number of consecutive records without a copy that a search looks past after a log was replaced. A migration
/// lacks the messages that were dead-lettered or had expired.
const MAX_MISSING: u64 = 64;

#[derive(Debug)]
pub struct KeySearch {
    awaits: KeyAwaits,
    /// The offset up to which the destination once acknowledged all messages.
    hint: u64,
    /// The source's end when the search began. Later records were not examined, and may reuse offsets below `hint`.
    end: u64,
    /// The offset after the last record whose copy was found.
    low: Option<u64>,
    /// No record from this offset on has a copy.
    high: u64,
    /// The lowest offset of a record that needs a copy and has none.
    first_missing: Option<u64>,
    /// The offset from which the current probe looks for a record to query.
    probe: u64,
    stride: u64,
    /// Whether the destination has indexed any message.
    has_index: bool,
    /// Whether a broker had too many messages with a key to rule out a copy.
    is_inconclusive: bool,
    /// In a search by origin, the masters to ask, and the index of the one whose turn it is.
    masters: Vec<(String, Arc<str>)>,
    turn: usize,
}

#[derive(Clone, Copy, Debug)]
enum KeyAwaits {
    Commit,
    SourceStart,
    SourceEnd,
    Index(Instant),
    /// The source's records from this offset.
    Records(u64),
    Copy(Position),
    /// The source's record for the last acknowledged message.
    LastRecord(Position),
    DestinationEnd,
    DestinationStart,
}

impl KeySearch {
    pub const fn deadline(&self) -> Option<Instant> {
        if let KeyAwaits::Index(at) = self.awaits { Some(at) } else { None }
    }
}

impl Lane {
    pub(super) fn search_by_key(&mut self, cx: &mut Context) {
        let is_by_origin = self.has_lanes == Some(true);
        // Unlike the committed offset, the last position may be ahead of a source that has lost its tail.
        let hint = self.progress.last.filter(|_| !is_by_origin).map(|position| position.offset + 1);
        let awaits = if hint.is_some() { KeyAwaits::SourceStart } else { KeyAwaits::Commit };
        let hint = hint.unwrap_or(0);
        let mut masters = if is_by_origin { self.destination_masters(cx) } else { Vec::new() };
        // A restarted NameServer lists no brokers, although the lane has reached its target.
        if is_by_origin && masters.is_empty() {
            let target = self.placement.choice.target.as_ref().map(|target| target.broker.clone());
            masters.extend(target.zip(self.destination.clone()));
        }
        let search = KeySearch {
            awaits,
            hint,
            end: 0,
            low: None,
            high: 0,
            first_missing: None,
            probe: 0,
            stride: 1,
            has_index: false,
            is_inconclusive: false,
            masters,
            turn: 0,
        };
        self.request(cx, search, awaits);
    }

    /// Sends the request whose response the search needs next.
    fn request(&mut self, cx: &mut Context, mut search: KeySearch, awaits: KeyAwaits) {
        let source = self.source_queue();
        let group = cx.group.clone();
        let queue_id = self.placement.choice.target.as_ref().map_or(0, |target| target.queue_id);
        let destination = QueueRef { topic: &self.names.mapping.destination.topic, queue_id };
        self.awaited = match awaits {
            KeyAwaits::Commit => {
                self.send_to_source(cx, &Request::QueryOffset { group: &group, queue: source, zero_if_none: false })
            }
            KeyAwaits::SourceStart => self.send_to_source(cx, &Request::MinOffset(source)),
            KeyAwaits::SourceEnd => self.send_to_source(cx, &Request::MaxOffset(source)),
            KeyAwaits::Records(offset) => self.peek(cx, offset, if offset == search.probe { 1 } else { 256 }),
            KeyAwaits::LastRecord(position) => self.peek(cx, position.offset, 1),
            KeyAwaits::DestinationEnd => self.send_to_destination(cx, &Request::MaxOffset(destination)),
            KeyAwaits::DestinationStart => self.send_to_destination(cx, &Request::MinOffset(destination)),
            KeyAwaits::Index(_) | KeyAwaits::Copy(_) => self.awaited,
        };
        search.awaits = awaits;
        self.phase = Phase::SearchingByKey(search);
    }

    pub(super) fn repeat_key_search_request(&mut self, cx: &mut Context, search: KeySearch) {
        // A query needs the key of the probed record.
        let awaits =
            if let KeyAwaits::Copy(at) = search.awaits { KeyAwaits::Records(at.offset) } else { search.awaits };
        self.request(cx, search, awaits);
    }

    pub(super) fn end_index_delay(&mut self, cx: &mut Context) {
        match core::mem::replace(&mut self.phase, Phase::Opening) {
            Phase::SearchingByKey(mut search) if search.deadline().is_some_and(|at| at <= cx.now.mono) => {
                search.probe = search.hint.max(self.progress.start);
                if search.probe < search.high {
                    let first = KeyAwaits::Records(search.probe);
                    self.request(cx, search, first);
                } else {
                    self.continue_key_search(cx, search);
                }
            }
            phase => self.phase = phase,
        }
    }

    pub(super) fn on_key_search_response(
        &mut self,
        cx: &mut Context,
        mut search: KeySearch,
        response: &Response<'_>,
    ) -> Result<(), Fault> {
        let offset = response.offset().ok().filter(|_| response.is_success()).map(|offset| offset.max(0) as u64);
        let is_absent =
            matches!(response.code, Code::QUERY_NOT_FOUND | Code::TOPIC_NOT_EXIST | Code::REQUEST_CODE_NOT_SUPPORTED);
        if response.reason() == Some(Reason::SearchInconclusive)
            && !core::mem::replace(&mut search.is_inconclusive, true)
        {
            cx.events.push_back(BridgeEvent::SearchInconclusive { queue: self.queue.clone() });
        }
        let next = match search.awaits {
            KeyAwaits::Commit
                if offset.is_some() || is_absent || response.code == Code::SUBSCRIPTION_GROUP_NOT_EXIST =>
            {
                search.hint = offset.unwrap_or(0);
                KeyAwaits::SourceStart
            }
            KeyAwaits::Commit => return Err(self.commit_refused(cx, response)),
            KeyAwaits::SourceStart => {
                self.progress.start = offset.ok_or_else(|| self.source_refused(response))?;
                KeyAwaits::SourceEnd
            }
            KeyAwaits::SourceEnd => {
                search.high = offset.ok_or_else(|| self.source_refused(response))?;
                search.end = search.high;
                self.progress.end = search.high;
                if search.hint > search.high {
                    self.progress.forget_losses();
                }
                let has_delay = self.progress.start < search.high && self.has_lanes != Some(true);
                KeyAwaits::Index(cx.now.mono.plus_ms(if has_delay { INDEX_DELAY_MS } else { 0 }))
            }
            KeyAwaits::Records(from) => return self.on_probe_records(cx, search, from, response),
            KeyAwaits::Copy(at) if is_absent && search.turn + 1 < search.masters.len() => {
                search.turn += 1;
                KeyAwaits::Records(at.offset)
            }
            KeyAwaits::Copy(at)
                if is_absent
                    && self.has_replaced_logs(cx)
                    && at.offset + 1 < search.high.min(search.probe + MAX_MISSING) =>
            {
                search.turn = 0;
                search.first_missing = Some(search.first_missing.unwrap_or(u64::MAX).min(at.offset));
                KeyAwaits::Records(at.offset + 1)
            }
            KeyAwaits::Copy(position) if response.is_success() || is_absent => {
                let master = search.masters.get(core::mem::take(&mut search.turn)).filter(|_| !is_absent);
                self.placement.heir = master.map(|(name, _)| name.clone()).or(self.placement.heir.take());
                if let Some(((broker, _), queue_id)) = master.zip(offset) {
                    self.placement.correct_queue(broker, queue_id);
                }
                search.has_index |= response.field("indexLastUpdateTimestamp").is_some_and(|time| time != "0");
                if !is_absent && !search.masters.is_empty() || has_copy(response.body, (self.placement.id, position)) {
                    search.stride =
                        if search.low.is_none() && position.offset < search.hint { u64::MAX } else { search.stride };
                    search.low = Some(position.offset + 1);
                } else {
                    let first = search.first_missing.unwrap_or(u64::MAX).min(position.offset);
                    search.high = search.probe;
                    search.first_missing = Some(first);
                }
                self.continue_key_search(cx, search);
                return Ok(());
            }
            KeyAwaits::LastRecord(position) if self.compare(position, response)? == Found::Same => {
                KeyAwaits::DestinationEnd
            }
            KeyAwaits::DestinationEnd if offset.is_some_and(|end| end > 0) => KeyAwaits::DestinationStart,
            // If no message has ever expired from the destination queue, the copies were lost.
            KeyAwaits::DestinationStart if offset.is_some() => {
                let is_lost = offset == Some(0) && search.has_index && self.placement.is_saved;
                if !is_lost && core::mem::replace(&mut self.progress.assumed_offset, search.hint) != search.hint {
                    cx.events.push_back(BridgeEvent::CopiesNotFound { queue: self.queue.clone(), offset: search.hint });
                }
                self.resume(cx, if is_lost { 0 } else { search.hint }, 0);
                return Ok(());
            }
            KeyAwaits::Copy(_) | KeyAwaits::DestinationStart => return Err(self.query_refused(response)),
            KeyAwaits::DestinationEnd if offset.is_none() && !is_absent => return Err(self.query_refused(response)),
            KeyAwaits::LastRecord(_) | KeyAwaits::DestinationEnd | KeyAwaits::Index(_) => {
                self.progress.forget_losses();
                self.resume(cx, 0, 0);
                return Ok(());
            }
        };
        self.request(cx, search, next);
        Ok(())
    }

    /// Queries the first of the records that the lane would have sent.
    fn on_probe_records(
        &mut self,
        cx: &mut Context,
        mut search: KeySearch,
        from: u64,
        response: &Response<'_>,
    ) -> Result<(), Fault> {
        let pulled = self.read_bounds(response)?;
        let names = self.names.clone();
        let name = cx.config.name.clone();
        let copier = self.copier(&name, &names);
        let mut records = if response.is_success() { response.body } else { &[] };
        while let Some(source) =
            SourceRecord::first(records, names.light_queue()).filter(|source| source.offset < search.high)
        {
            let position = source.position(0);
            if source.has_passed(&copier) || source.defect(&copier).is_some() || self.dead_letters.was_stored(position)
            {
                records = &records[source.record.size()..];
                continue;
            }
            // A source can receive a message twice, so a copy of a forwarded one proves nothing about earlier records.
            let is_forwarded = !Path::of(&source.record, &names.mapping.source.topic).is_empty();
            let unproven = search.low.unwrap_or(0).max(search.hint).max(self.progress.start);
            if is_forwarded && !search.masters.is_empty() && unproven < search.probe {
                search.probe = unproven;
                search.stride = 1;
                self.request(cx, search, KeyAwaits::Records(unproven));
                return Ok(());
            }
            let missing = search.first_missing.filter(|it| (search.probe..source.offset).contains(it));
            if is_forwarded && !search.masters.is_empty() && (missing.is_some() || !self.has_replaced_logs(cx)) {
                search.high = search.probe;
                search.first_missing = missing.or(Some(source.offset));
                self.continue_key_search(cx, search);
                return Ok(());
            }
            let derived = copier.derived_key(&position);
            let key = properties::get(source.record.properties, UNIQ_KEY);
            let key = key.map_or_else(|| String::from_utf8_lossy(derived.as_flattened()), Into::into);
            let topic = &*names.mapping.destination.topic;
            let start = Unix(0);
            let end = Unix(i64::MAX);
            let query = QueryMessage { topic, key: &key, max: MAX_RESULTS, start, end, unique: true, by_tag: false };
            self.awaited = if let Some((_, address)) = search.masters.get(search.turn) {
                let topic = &*names.destination;
                let lite = copier.lite_topic(&source).unwrap_or_default();
                // The destination can get a two-way topic back from elsewhere. Only a direct copy has the fingerprint.
                let has_other_path = cx.config.inbound.iter().any(|it| it.source == names.mapping.destination);
                let own = position.fingerprint;
                let origin =
                    if has_other_path && !self.has_replaced_logs(cx) { own } else { copier.origin(&source, own) };
                let origin = &format!("{origin:016X}");
                let find = LaneRequest::Find { topic, lite, key: &key, via: &name, origin };
                Some(self.send(cx, names.side.other(), address, &Request::Lane(find)))
            } else {
                self.send_to_destination(cx, &Request::QueryMessage(query))
            };
            self.request(cx, search, KeyAwaits::Copy(position));
            return Ok(());
        }
        if pulled.next <= from {
            return Err(self.source_refused(response));
        } else if pulled.next < search.high {
            self.request(cx, search, KeyAwaits::Records(pulled.next));
        } else {
            search.high = search.probe;
            self.continue_key_search(cx, search);
        }
        Ok(())
    }

    fn continue_key_search(&mut self, cx: &mut Context, mut search: KeySearch) {
        // A replaced log may have lost its tail before it was migrated, which only an earlier copy can show. Without one,
        // the messages that it confirmed have expired or were retired with it.
        let floor = self.placement.choice.floor.map_or(0, |floor| floor.position.offset + 1);
        let is_finished = search.high <= search.low.unwrap_or(self.progress.start).max(floor);
        if self.placement.handover >= Some(Handover::Replaced)
            && search.hint <= search.end
            && is_finished
            && search.low.is_none_or(|low| low <= floor)
        {
            return self.resume(cx, search.hint.max(self.progress.start), 0);
        }
        // The records between the last copy and this offset need no copy.
        let resume_at = search.first_missing.unwrap_or(search.end).min(search.hint);
        search.probe = match search.low {
            Some(low) if low >= search.high => return self.resume(cx, low.max(resume_at), 0),
            Some(low) => low + (search.stride - 1).min((search.high - low) / 2),
            None if search.high > self.progress.start => {
                search.high.saturating_sub(search.stride).max(self.progress.start)
            }
            // A destination that has lost the lane also lacks the deleted records, which a read from the start reports.
            None if search.hint > search.end || self.has_lanes == Some(true) => return self.resume(cx, 0, 0),
            None if resume_at == search.hint => return self.resume(cx, resume_at, 0),
            // Acknowledged messages have no copy. The copies have expired, or one of the two sides has lost its data.
            None => {
                let next = self.progress.last.map_or(KeyAwaits::DestinationEnd, KeyAwaits::LastRecord);
                return self.request(cx, search, next);
            }
        };
        search.stride = search.stride.saturating_mul(4);
        let records = KeyAwaits::Records(search.probe);
        self.request(cx, search, records);
    }

    fn has_replaced_logs(&self, cx: &Context) -> bool {
        !cx.cluster(self.queue.side.other()).routes.replaced(&self.names.mapping.destination.topic).is_empty()
    }

    fn query_refused(&self, response: &Response<'_>) -> Fault {
        let side = self.queue.side.other();
        let topic = &self.names.mapping.destination.topic;
        let request = format!("cannot query the {side} topic '{topic}' for the last copied message");
        Fault::refused(&request, response, "a broker without lanes requires Get or Sub on the topic, besides Pub")
    }
}

/// Returns whether one of the records has this position.
fn has_copy(mut records: &[u8], position: (u64, Position)) -> bool {
    while let Ok((record, rest)) = Record::parse(records) {
        if properties::get(record.properties, BRIDGE_AT).and_then(parse_with_lane) == Some(position) {
            return true;
        }
        records = rest;
    }
    false
}
