//! The log's interface to the [kept records](skylark_store::kept): their writes, and the reads of lite topics.

use core::mem;

use super::Log;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::output::ServerEvent;
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_store::consume_queue::CqUnit;
use skylark_store::kept::{Header, Kept, KeptLoad, KeptWrite, PartId};
use skylark_store::light::LightEntry;
use skylark_store::{CacheMiss, ReadResult, Store, StoreError, StoreRequest};

/// The write of parts that is in flight, and the result of the previous one.
#[derive(Debug, Default)]
pub struct PartWrites {
    /// The parts in flight. Those with a header are new, and the others are being deleted.
    in_flight: Vec<(PartId, Option<Header>)>,
    /// Whether the part in flight replaces a corrupt copy.
    is_repair: bool,
    error: Option<StoreError>,
    /// Segments below this position may be gone, although their deletion has not completed.
    released: LogPos,
}

impl<S: Store, A> Log<S, A> {
    pub fn kept(&self) -> &Kept {
        &self.queues.kept
    }

    /// Reads a record from its segment or, if that is deleted, from its part.
    #[inline]
    pub(super) fn read_stored(&self, at: LogPos, len: usize) -> ReadResult<S::LogSlice> {
        match self.store.read(at, len) {
            ReadResult::Trimmed => self.kept().read(at, len),
            read => read,
        }
    }

    /// Returns the position below which the parts may have the only copy of a record.
    pub fn released(&self) -> LogPos {
        self.part_writes.released.max(self.start())
    }

    /// Records that the parts are complete for a log that starts at `start`.
    pub fn release(&mut self, start: LogPos) {
        self.part_writes.released = self.released().max(start.min(self.visible()));
    }

    pub fn on_part_loaded(&mut self, load: KeptLoad, bytes: &[u8]) {
        self.queues.on_part_loaded(load, bytes);
        self.update_corrupt_parts();
    }

    /// Stops serving a part. [`Self::sync_parts`] deletes it.
    pub fn remove_part(&mut self, id: PartId) {
        self.queues.remove_part(id);
        self.update_corrupt_parts();
        self.cap.set_kept_bytes(self.queues.kept.disk_bytes());
    }

    /// Returns whether the stored parts are the served ones, and starts the deletions that this needs.
    pub fn sync_parts(&mut self) -> Result<bool, StoreError> {
        let writes = &mut self.part_writes;
        writes.error.take().map_or(Ok(()), Err)?;
        if writes.in_flight.is_empty() && !self.queues.kept.garbage.is_empty() {
            let ids = mem::take(&mut self.queues.kept.garbage);
            writes.in_flight = ids.iter().map(|id| (*id, None)).collect();
            self.requests.push_back(StoreRequest::Kept(KeptWrite::Delete(ids)));
        }
        Ok(writes.in_flight.is_empty())
    }

    pub fn is_writing_parts(&self) -> bool {
        !self.part_writes.in_flight.is_empty()
    }

    /// Returns whether no part is being written, or waits for its deletion.
    #[cfg(feature = "raft")]
    pub fn are_parts_synced(&self) -> bool {
        self.part_writes.in_flight.is_empty() && self.kept().garbage.is_empty()
    }

    /// Writes parts, and serves them once they are durable. [`Self::sync_parts`] must have returned `true`.
    pub fn put_parts(&mut self, mut parts: Vec<(PartId, Vec<u8>)>) {
        parts.retain(|(id, _)| !self.kept().contains(*id));
        self.write_parts(parts);
    }

    /// Overwrites a corrupt part with an intact copy. No other write of parts may be in flight.
    pub fn repair_part(&mut self, id: PartId, bytes: Vec<u8>) {
        self.part_writes.is_repair = true;
        self.write_parts([(id, bytes)].into());
    }

    fn write_parts(&mut self, parts: Vec<(PartId, Vec<u8>)>) {
        self.part_writes.in_flight = parts.iter().map(|(id, bytes)| (*id, Some(Header::recover(*id, bytes)))).collect();
        if !parts.is_empty() {
            self.requests.push_back(StoreRequest::Kept(KeptWrite::Put(parts)));
        }
    }

    pub(super) fn on_parts_written(&mut self, error: Option<StoreError>) {
        let parts = mem::take(&mut self.part_writes.in_flight);
        // A failed repair leaves the corrupt copy in place, and does not concern retention or a replica's copy.
        let is_repair = mem::take(&mut self.part_writes.is_repair);
        if error.is_some() && !is_repair {
            self.queues.kept.garbage.splice(..0, parts.iter().map(|(id, _)| *id));
        }
        for (id, header) in parts {
            if let (Some(header), None) = (header, &error)
                && (!is_repair || self.kept().contains(id))
            {
                self.queues.add_part(id, &header);
                self.events.extend(is_repair.then_some(ServerEvent::KeptFileRepaired { part: id }));
            }
        }
        if !is_repair {
            self.part_writes.error = error;
        }
        self.update_corrupt_parts();
        self.cap.set_kept_bytes(self.queues.kept.disk_bytes());
    }

    /// Returns the offsets from a lite topic's first kept message to its end, if it has such a message.
    pub fn kept_light_range(&self, name: &str) -> Option<(QueueOffset, QueueOffset)> {
        let state = (!self.kept().is_empty()).then(|| self.light.state(name))??;
        // A replica that has never had the first record in its log does not know the base.
        let base = state.base.max(self.kept().base(name));
        self.kept().first_from(name, base).filter(|min| *min < state.max).map(|min| (min, state.max))
    }

    /// See [`skylark_store::light::LightQueues::read`].
    pub fn read_light(
        &self,
        name: &str,
        from: QueueOffset,
        max: usize,
        out: &mut Vec<LightEntry>,
    ) -> Result<QueueOffset, CacheMiss> {
        let range = self.kept_light_range(name).filter(|(_, end)| from < *end);
        let Some((min, end)) = range else { return self.light.read(name, from, max, out) };
        let before = out.len();
        let kept_from = from.max(min);
        let kept = self.kept().entries(name, kept_from)?.into_iter().flatten();
        let kept = kept.take(max.min((end - kept_from) as usize).max(1));
        out.extend(kept.take_while(|entry| entry.unit.at < self.start()));
        if out.len() == before {
            let first = self.light.read(name, from, max, out)?;
            if first <= kept_from {
                return Ok(first);
            }
            // The record was corrupt when its segment was deleted.
            out.truncate(before);
            out.push(LightEntry { unit: CqUnit::GAP, stored: Unix(0) });
        }
        out.truncate(before.saturating_add(max));
        Ok(kept_from)
    }

    /// Returns the first retained offset whose message was stored at or after `at`, or the end of the queue. `Unix(0)`
    /// gives the minimum offset.
    pub fn light_offset_at(&self, name: &str, at: Unix) -> Result<QueueOffset, CacheMiss> {
        let kept = self.kept_light_range(name).map(|(min, _)| self.kept().offset_at(name, min, at)).transpose()?;
        match kept.flatten() {
            Some(offset) if offset < self.kept().offset_before(name, self.start()) => Ok(offset),
            kept => Ok(self.light.offset_at(name, at)?.min(kept.unwrap_or(QueueOffset::MAX))),
        }
    }
}
