//! Finds the position of an inward lane in a source queue that was renamed, or migrated from another cluster.
//!
//! [`Received`](crate::received::Received) alone would download the queue again, and would repeat the messages whose
//! copies the local retention has deleted. So the lane first looks for an *anchor*: a record that a lane of its mapping
//! has passed, along with all earlier records of that queue. A renamed queue has the anchor at the same offset. A
//! migrated queue has a copy of it, at the same distance from the first copy unless other messages lie between them.
//!
//! Invariant: a lane skips to a migrated anchor only after it has read the records before it. The distance alone is no
//! proof, because another writer's message can take the place of one that the migration left out.

use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::response::Response;

use super::choice::Target;
use super::floor::Resume;
use super::place::{is_writable, queues_on};
use super::{Lane, Phase};
use crate::cluster::Fault;
use crate::context::Context;
use crate::position::Position;
use crate::record::SourceRecord;

#[derive(Debug)]
pub struct RelocationSearch {
    at: Resume,
    /// The anchors with this queue ID, each with its source broker.
    anchors: Vec<(String, Position)>,
    /// The offset to read next.
    offset: u64,
    /// The lane and the run that wrote the source's first record, if that record is a copy.
    writer: Option<(u64, u64)>,
    /// In ascending order of their offsets. The list is empty while the search reads from the start of the queue.
    probes: Vec<Probe>,
    /// The offset below which `writer` has written every record that the lane would skip.
    verified_end: u64,
    /// Whether the search is reading the records from `verified_end` to its last probe.
    is_verifying: bool,
}

impl RelocationSearch {
    /// Moves `verified_end` past the records of `writer`. Returns the offset to read next, until the last probe is decided.
    fn verify(&mut self, mut records: &[u8], topic: &str) -> Option<u64> {
        let start = self.verified_end;
        while let Some(source) = SourceRecord::first(records, None)
            && source.original(topic).map(|(lane, position)| (lane, position.run)) == self.writer
        {
            self.verified_end = source.offset + 1;
            records = &records[source.record.size()..];
        }
        if self.verified_end == start || !records.is_empty() {
            for probe in &mut self.probes {
                probe.is_for_copy &= probe.offset <= self.verified_end;
            }
        }
        self.is_verifying = self.probes.last().is_some_and(|last| last.is_for_copy && self.verified_end < last.offset);
        self.is_verifying.then_some(self.verified_end)
    }
}

/// An offset that may have an anchor.
#[derive(Debug)]
struct Probe {
    offset: u64,
    anchor: Position,
    broker: String,
    /// Whether the anchor's copy has this offset if no other message lies before it.
    is_for_copy: bool,
}

impl Lane {
    /// Starts to copy at `at`, or after a later anchor.
    pub(super) fn relocate(&mut self, cx: &mut Context, at: Resume) {
        let received = &cx.received[self.names.index];
        let has_new_run = at.run == self.writer.lane_end;
        let anchors = received.anchors(self.queue.id);
        if !received.is_ready() {
            self.phase = Phase::Loading(at);
        } else if anchors.iter().any(|(broker, _)| has_new_run || cx.sources[self.names.index].is_gone(broker)) {
            let offset = if has_new_run { 0 } else { at.offset };
            let search = RelocationSearch {
                at,
                anchors,
                offset,
                writer: None,
                probes: Vec::new(),
                verified_end: at.offset,
                is_verifying: false,
            };
            self.probe(cx, search);
        } else {
            self.start_copying(at.offset, at.run);
        }
    }

    pub(super) fn probe(&mut self, cx: &mut Context, search: RelocationSearch) {
        let is_scanning = search.writer.is_some() && search.probes.is_empty();
        let count = if is_scanning || search.is_verifying { 256 } else { 1 };
        self.awaited = self.peek(cx, search.offset, count);
        self.phase = Phase::Relocating(search);
    }

    pub(super) fn on_probed(
        &mut self,
        cx: &mut Context,
        mut search: RelocationSearch,
        response: &Response<'_>,
    ) -> Result<(), Fault> {
        let pulled = self.read_bounds(response)?;
        let names = self.names.clone();
        let records = if response.is_success() { response.body } else { &[] };
        let topic = &*names.mapping.source.topic;
        let first = SourceRecord::first(records, names.light_queue());
        let original = first.and_then(|first| first.original(topic));
        let mut next = None;
        let mut has_anchor = false;
        if search.is_verifying {
            next = search.verify(records, topic);
        } else if let Some(probe) = search.probes.pop() {
            let Probe { anchor, ref broker, is_for_copy, .. } = probe;
            let is_renamed = first.is_some_and(|first| first.position(anchor.run) == anchor);
            let is_migrated = original.filter(|_| is_for_copy).is_some_and(|(lane, position)| {
                search.writer == Some((lane, position.run)) && Position { run: anchor.run, ..position } == anchor
            });
            search.verified_end = search.verified_end.max(pulled.start);
            if is_migrated && !is_renamed && search.verified_end < probe.offset {
                search.probes.push(probe);
                search.is_verifying = true;
                next = Some(search.verified_end);
            } else if let Some(first) = first.filter(|_| is_renamed || is_migrated) {
                if self.inherit_target(cx, broker) {
                    self.restart(Instant(0));
                    return Ok(());
                }
                self.skip_to(cx, &mut search, &first);
                search.probes.clear();
                has_anchor = true;
                if is_renamed && cx.sources[names.index].is_gone(broker) {
                    cx.cluster_mut(names.side).routes.record_rename(broker, &self.queue.broker);
                }
            }
        } else {
            search.writer = search.writer.or(original.map(|(lane, position)| (lane, position.run)));
            // A copy names its original's offset in the parent topic, so a lite topic must be read to find the anchor.
            let is_open = first.is_none() || names.light_queue().is_some() && self.scan(cx, &mut search, records);
            next = Some(pulled.next).filter(|next| is_open && (search.offset + 1..pulled.end).contains(next));
            for (broker, anchor) in search.anchors.iter().filter(|_| next.is_none()) {
                let renamed = cx.sources[names.index].is_gone(broker).then_some(anchor.offset);
                let distance = original.and_then(|(_, position)| anchor.offset.checked_sub(position.offset));
                let migrated = first.zip(distance).map(|(first, distance)| first.offset + distance);
                let migrated = migrated.filter(|_| names.light_queue().is_none());
                let offsets = renamed.into_iter().chain(migrated);
                let ahead = offsets.filter(|at| (pulled.start..pulled.end).contains(at) && at + 1 >= search.at.offset);
                search.probes.extend(ahead.map(|offset| Probe {
                    offset,
                    anchor: *anchor,
                    broker: broker.clone(),
                    is_for_copy: migrated == Some(offset),
                }));
            }
            skylark_core::sorted::sort_by(&mut search.probes, |a, b| a.offset.cmp(&b.offset));
        }
        // If retention has deleted the anchors, a broker that is gone is still the most likely predecessor.
        let predecessor =
            search.anchors.iter().find(|(broker, _)| !has_anchor && cx.sources[names.index].is_gone(broker));
        match next.or(search.probes.last().map(|probe| probe.offset)) {
            Some(offset) => self.probe(cx, RelocationSearch { offset, ..search }),
            None if predecessor.is_some_and(|(broker, _)| self.inherit_target(cx, broker)) => self.restart(Instant(0)),
            None => self.start_copying(search.at.offset, search.at.run),
        }
        Ok(())
    }

    /// Gives an empty lane the destination that its queue had on `broker`, so that new messages follow the earlier ones.
    /// Returns whether the destination has changed.
    fn inherit_target(&mut self, cx: &Context, broker: &str) -> bool {
        let earlier = cx.received[self.names.index].destination(broker, self.queue.id);
        let Some((master, queue_id)) = earlier.filter(|_| self.writer.lane_end == 0) else { return false };
        let route = cx.cluster(self.queue.side.other()).routes.get(&self.names.mapping.destination.topic);
        let masters = cx.cluster(self.queue.side.other()).routes.masters();
        let Some((name, _)) = masters.iter().find(|(_, address)| *address == master) else { return false };
        let queues = route.and_then(|route| queues_on(route, name));
        let target = Some(Target { broker: name.clone(), queue_id });
        if target == self.placement.choice.target
            || !queues.is_some_and(|it| is_writable(it) && queue_id < it.write_queues)
        {
            return false;
        }
        self.placement.choice.target = target;
        self.placement.is_dirty = true;
        true
    }

    /// Looks for copies of anchors in `records`. Returns whether the search's writer has written all of them.
    fn scan(&mut self, cx: &Context, search: &mut RelocationSearch, mut records: &[u8]) -> bool {
        while let Some(source) = SourceRecord::first(records, self.names.light_queue()) {
            let original = source.original(&self.names.mapping.source.topic);
            let Some((_, position)) = original.filter(|(lane, it)| search.writer == Some((*lane, it.run))) else {
                return false;
            };
            if search.anchors.iter().any(|(_, anchor)| anchor.fingerprint == position.fingerprint) {
                self.skip_to(cx, search, &source);
            }
            records = &records[source.record.size()..];
        }
        search.at.run == self.writer.lane_end
    }

    fn skip_to(&mut self, cx: &Context, search: &mut RelocationSearch, anchor: &SourceRecord<'_>) {
        if search.at.offset <= anchor.offset {
            search.at.offset = anchor.offset + 1;
            self.writer.pass_over(anchor.position(search.at.run), anchor.record.stored_at, 0, cx.now.mono);
        }
    }
}
