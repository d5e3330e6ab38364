//! Finds the position of a lane whose destination supports conditional appends.
//!
//! The lane continues after the newest entry whose record the source still has. That is normally the last entry. If
//! the source has lost its tail, the lane searches its runs from the newest, and bisects the first run whose first
//! entry matches. A record that retention has deleted counts as a match, because nothing before it is left to copy.
//!
//! An offset past the source's end proves nothing, because the record may only be invisible, as after an election. The
//! lane therefore sends nothing until the source has a record that differs from the entry for its offset.

use skylark_core::planted::{Bug, planted};
use skylark_core::time::Instant;
use skylark_core::wire::body::lane::{LaneEntry, LaneState, decode_entries};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Lane as LaneRequest, Request};
use skylark_core::wire::response::Response;

use super::{Lane, Phase};
use crate::cluster::Fault;
use crate::config::Side;
use crate::context::Context;
use crate::event::BridgeEvent;
use crate::position::Position;
use crate::record::SourceRecord;

#[derive(Debug)]
pub struct Search {
    /// The index of the lane's first readable entry.
    start: u64,
    /// The lowest index that is known not to match, or the lane's end.
    high: u64,
    /// The first readable index of the run that is being searched.
    run_start: u64,
    /// The newest entry that is known to match.
    best: Option<(u64, Position)>,
    /// Of the entries that were past the source's end, the one with the lowest offset.
    unseen: Option<Position>,
    /// Whether the source's offset range is known from this search.
    has_bounds: bool,
    awaits: Awaits,
}

#[derive(Clone, Copy, Debug)]
enum Awaits {
    /// The entry with this index.
    Entry(u64),
    /// The source's record for the entry with this index.
    Record(u64, Position),
    /// The source's record for an entry that was past the source's end earlier in the search.
    Recheck(Position),
}

/// The result of comparing a position with the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// The same record, or one that retention has deleted.
    Same,
    Different,
    PastEnd,
}

impl Lane {
    pub(super) fn open(&mut self, cx: &mut Context) {
        if let Some(offset) = self.writer.known_offset.take() {
            return self.resume(cx, offset, 0);
        }
        let topic = &*self.names.destination;
        let lane = &*self.placement.name;
        let writer = cx.writer.clone();
        let request = Request::Lane(LaneRequest::Open { topic, lane, writer: &writer, durable: true });
        self.awaited = self.send_to_destination(cx, &request);
        self.phase = Phase::Opening;
    }

    pub(super) fn on_opened(&mut self, cx: &mut Context, response: &Response<'_>) -> Result<(), Fault> {
        if response.code == Code::REQUEST_CODE_NOT_SUPPORTED {
            self.has_lanes = Some(false);
            if self.record_destination(cx) {
                self.restart(Instant(0));
            } else {
                self.search_by_key(cx);
            }
            return Ok(());
        }
        if !response.is_success() {
            return Err(self.destination_refused(response));
        }
        let state = LaneState::decode(response.body).map_err(|_| self.malformed("an invalid lane state"))?;
        // At the first attempt, the displaced writer may be this bridge's previous run, on a dead connection.
        if state.displaced.is_some() && self.has_opened {
            self.record_conflict(cx);
        }
        // The response follows all earlier writes of the mapping's lanes, which an earlier load may have missed.
        if !self.has_opened {
            cx.received[self.names.index].reload();
        }
        self.has_lanes = Some(true);
        self.has_opened = true;
        self.writer.lane_end = state.end;
        let last = state.last.filter(|last| last.index < state.end);
        if last.is_none() && self.placement.may_have_sent && self.queue.side == Side::Local {
            self.on_entries_missing(cx);
            return Ok(());
        }
        self.placement.may_have_sent = last.is_some();
        if self.verify_queue(cx, state.end) || self.verify_floor(cx, state.end) {
            return Ok(());
        }
        if self.record_destination(cx) {
            self.restart(Instant(0));
            return Ok(());
        }
        let Some(last) = last else {
            self.progress.forget_losses();
            self.resume(cx, 0, state.end);
            return Ok(());
        };
        let last_queue =
            last.queue_id.and_then(|id| i32::try_from(id).ok()).filter(|id| *id < self.placement.queue_count);
        if let (Some(target), Some(id)) = (&mut self.placement.choice.target, last_queue) {
            target.queue_id = id;
        }
        if planted(Bug::BridgeResumesFromCommit) {
            self.start_copying(self.progress.offset.unwrap_or(0), state.end);
            return Ok(());
        }
        let start = state.start.min(last.index);
        let high = state.end;
        let awaits = Awaits::Entry(last.index);
        let search = Search { start, high, run_start: high, best: None, unseen: None, has_bounds: false, awaits };
        self.examine(cx, search, &last);
        Ok(())
    }

    pub(super) fn on_search_response(
        &mut self,
        cx: &mut Context,
        mut search: Search,
        response: &Response<'_>,
    ) -> Result<(), Fault> {
        match search.awaits {
            Awaits::Entry(_) if !response.is_success() => return Err(self.destination_refused(response)),
            Awaits::Entry(index) => {
                let entries = decode_entries(response.body).unwrap_or_default();
                let entry = entries.first().filter(|entry| entry.index == index);
                self.examine(cx, search, entry.ok_or_else(|| self.malformed("no entry of the lane"))?);
            }
            Awaits::Record(index, position) => {
                search.has_bounds = true;
                search.record(index, Some(position), self.compare(position, response)?);
                self.continue_search(cx, search);
            }
            Awaits::Recheck(position) if self.compare(position, response)? == Found::Same => self.restart(Instant(0)),
            Awaits::Recheck(_) => self.finish_search(cx, &search),
        }
        Ok(())
    }

    pub(super) fn repeat_search_request(&mut self, cx: &mut Context, search: Search) {
        match search.awaits {
            Awaits::Entry(_) => self.continue_search(cx, search),
            Awaits::Record(_, position) | Awaits::Recheck(position) => {
                self.awaited = self.peek(cx, position.offset, 1);
                self.phase = Phase::Searching(search);
            }
        }
    }

    fn examine(&mut self, cx: &mut Context, mut search: Search, entry: &LaneEntry) {
        match Position::parse(&entry.position) {
            Some(position) if !search.has_bounds || position.offset < self.progress.end => {
                search.awaits = Awaits::Record(entry.index, position);
                self.awaited = self.peek(cx, position.offset, 1);
                self.phase = Phase::Searching(search);
            }
            position => {
                search.record(
                    entry.index,
                    position,
                    if position.is_some() { Found::PastEnd } else { Found::Different },
                );
                self.continue_search(cx, search);
            }
        }
    }

    /// Evaluates the response to a pull at the position's offset.
    pub(super) fn compare(&mut self, position: Position, response: &Response<'_>) -> Result<Found, Fault> {
        let pulled = self.read_bounds(response)?;
        if response.code == Code::SUCCESS {
            let source = SourceRecord::first(response.body, self.names.light_queue());
            let is_same = source.is_some_and(|source| source.position(position.run) == position);
            let is_deleted = position.offset < pulled.start;
            let is_match = is_same || is_deleted || planted(Bug::BridgeIgnoresFingerprint);
            return Ok(if is_match { Found::Same } else { Found::Different });
        }
        match response.code {
            Code::PULL_OFFSET_MOVED if pulled.next > position.offset => Ok(Found::Same),
            Code::PULL_OFFSET_MOVED if position.offset >= pulled.end => Ok(Found::PastEnd),
            Code::PULL_NOT_FOUND if position.offset == pulled.end => Ok(Found::PastEnd),
            // The broker skipped a corrupt record.
            _ if pulled.next > position.offset => Ok(Found::Different),
            // The broker is a replica, or has records that are not visible yet.
            _ => Err(self.source_refused(response)),
        }
    }

    fn continue_search(&mut self, cx: &mut Context, mut search: Search) {
        let is_source_empty = search.has_bounds && self.progress.end == 0;
        if let Some(from) = search.next_index().filter(|_| !is_source_empty) {
            let topic = &*self.names.destination;
            let lane = &*self.placement.name;
            search.awaits = Awaits::Entry(from);
            self.awaited =
                self.send_to_destination(cx, &Request::Lane(LaneRequest::Read { topic, lane, from, max: 1 }));
        } else if let Some(position) = search.unseen.filter(|position| position.offset < self.progress.end) {
            search.awaits = Awaits::Recheck(position);
            self.awaited = self.peek(cx, position.offset, 1);
        } else {
            return self.finish_search(cx, &search);
        }
        self.phase = Phase::Searching(search);
    }

    fn finish_search(&mut self, cx: &mut Context, search: &Search) {
        let offset = search.best.map_or(0, |(_, position)| position.offset + 1);
        let last = search.best.filter(|(index, _)| index + 1 == self.writer.lane_end).map(|(_, position)| position);
        // A deleted record was not compared, and a restore can bring back a different one. A run must not have a
        // mismatch before a match.
        let run = last.filter(|last| last.offset >= self.progress.start).map_or(self.writer.lane_end, |last| last.run);
        // The source may yet get the messages of an earlier run again, from an edge that resends them.
        let received = &mut cx.received[self.names.index];
        received.is_needed |= self.queue.side == Side::Remote && run > search.start;
        if last.is_none() || run == self.writer.lane_end && self.progress.start < self.progress.end {
            received.reload();
        }
        if last.is_some() {
            return self.resume(cx, offset, run);
        }
        self.progress.forget_losses();
        if search.has_bounds && offset.max(self.progress.start) >= self.progress.end {
            self.progress.resume_at(self.progress.end);
            self.reader.was_caught_up = true;
            self.recover();
            self.awaited = self.long_poll(cx, self.progress.end, (1, 1));
            self.phase = Phase::Watching;
            return;
        }
        // A lane that two bridges share always ends with the other bridge's entries.
        if !self.has_conflict(cx.now.mono) {
            cx.events.push_back(BridgeEvent::SteppedBack { queue: self.queue.clone(), offset });
        }
        self.resume(cx, offset, run);
    }

    pub(super) fn on_watch_ended(&mut self, cx: &Context, response: &Response<'_>) {
        self.progress.distrust_source();
        // The delay prevents a tight loop if the broker does not suspend pulls.
        self.restart(cx.now.mono.plus_ms(if response.is_success() { 0 } else { 1_000 }));
    }
}

impl Search {
    fn record(&mut self, index: u64, position: Option<Position>, found: Found) {
        if found == Found::Same {
            self.best = position.map(|position| (index, position));
            return;
        }
        self.high = index;
        self.run_start = position.map_or(index, |position| position.run.min(index)).max(self.start);
        if found == Found::PastEnd && self.unseen.zip(position).is_none_or(|(known, new)| new.offset < known.offset) {
            self.unseen = position;
        }
    }

    /// Returns the index of the next entry to examine, or `None` if the search is complete.
    fn next_index(&self) -> Option<u64> {
        match self.best {
            Some((low, _)) => (low + 1 < self.high).then(|| low.midpoint(self.high)),
            None if self.run_start < self.high => Some(self.run_start),
            None => (self.start < self.high).then(|| self.high - 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Each run is given as its numbers of matching and differing entries.
        #[test]
        fn the_search_finds_the_newest_matching_entry(runs in proptest::collection::vec((0..9_u64, 0..9_u64), 1..5), start in 0..9_u64) {
            let mut entries = Vec::new();
            for (same, different) in runs {
                let run = entries.len() as u64;
                entries.extend((0..same + different).map(|offset| (Position { run, offset, fingerprint: 0 }, offset < same)));
            }
            let end = entries.len() as u64;
            let awaits = Awaits::Entry(0);
            let mut search = Search { start, high: end, run_start: end, best: None, unseen: None, has_bounds: true, awaits };
            while let Some(index) = search.next_index() {
                let (position, is_same) = entries[index as usize];
                search.record(index, Some(position), if is_same { Found::Same } else { Found::Different });
            }
            prop_assert_eq!(search.best.map(|(index, _)| index), (start..end).rev().find(|index| entries[*index as usize].1));
        }
    }
}
