//! Appends blocks to the light index, hands them to the storage backend, and decides which part of the index to keep.
//!
//! Recovery restores the heads by replaying the index from [`LightCheckpoint::replay_from`]. To keep that part short,
//! a *refresh* writes every head again, a few with each seal. When a refresh is complete, the replay can start where the
//! refresh began. No step therefore takes time in proportion to the number of queues.

use alloc::collections::VecDeque;

pub use skylark_core::backend::LightWrite;
use skylark_core::ids::LogPos;
use skylark_core::prelude::*;

use super::block::{Encoder, MAX_ENTRIES};
use super::{LightEntry, LightKey, LightQueues};

/// Maximum number of written bytes that stay in memory for readers near the ends of their queues.
const MAX_TAIL: u64 = 4 << 20;
/// A refresh starts when the replay exceeds this many bytes per queue, which is about the size of two blocks.
const REPLAY_PER_QUEUE: u64 = 192;
/// Number of index bytes that count as one unsaved entry.
const BYTES_PER_ENTRY: u64 = 64;

/// Returns the size of an index segment, the unit in which retention deletes the index.
pub fn segment_size(log_segment: u64) -> u64 {
    (log_segment / 16).max(4096)
}

/// The part of the light index that a checkpoint covers, as index positions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LightCheckpoint {
    /// The entries below this position refer only to deleted records.
    pub start: u64,
    /// The blocks from this position on contain the state of every queue.
    pub replay_from: u64,
    /// The end of the index. Stored bytes after it are meaningless.
    pub end: u64,
}

#[derive(Clone, Copy, Debug)]
struct Refresh {
    /// The index position at which the refresh began.
    from: u64,
    next_slot: usize,
    /// Number of slots when the refresh began. Queues in later slots have written a block since.
    slots: usize,
}

/// The state of the light index.
#[derive(Debug, Default)]
pub struct Index {
    segment: u64,
    on_disk: bool,
    /// The newest blocks, including all that are not written yet.
    pub tail: Encoder,
    pub start: u64,
    replay_from: u64,
    refresh: Option<Refresh>,
    /// The end of the index after the last seal.
    sealed: u64,
    written: u64,
    deleted: u64,
    /// The values of `written` and `deleted` after the write in flight.
    saving: Option<(u64, u64)>,
    /// The content of the mark blocks above `start`: about one per segment.
    marks: VecDeque<(u64, LogPos)>,
    /// All sealed entries refer to records below this position.
    covered: LogPos,
    /// The light part of the last durable checkpoint.
    durable: Option<LightCheckpoint>,
}

impl Index {
    pub fn new(segment: u64, on_disk: bool) -> Self {
        Self { segment, on_disk, ..Self::default() }
    }

    /// Continues a stored index, whose entries refer to records below `covered`.
    pub fn resume(&mut self, LightCheckpoint { start, replay_from, end }: LightCheckpoint, covered: LogPos) {
        let tail = Encoder { start: end, bytes: Vec::new() };
        let empty = Self::new(self.segment, self.on_disk);
        *self = Self { tail, start, replay_from, sealed: end, written: end, covered, ..empty };
    }

    /// Starts an empty index in the first segment at or after `position`.
    pub fn restart_after(&mut self, position: u64) {
        let start = position.next_multiple_of(self.segment);
        self.resume(LightCheckpoint { start, replay_from: start, end: start }, LogPos(0));
    }

    /// Remembers a mark. Returns `false` if its segment already has one.
    pub fn add_mark(&mut self, index: u64, log: LogPos) -> bool {
        let is_new = index / self.segment > self.marks.back().map_or(self.start, |(last, _)| *last) / self.segment;
        if is_new {
            self.marks.push_back((index, log));
        }
        is_new
    }

    /// Returns the position below which the last durable checkpoint needs no index segment.
    fn deletable(&self) -> u64 {
        let needed = self.durable.map_or(0, |durable| durable.start.min(durable.replay_from));
        needed - needed % self.segment
    }

    /// Drops the bytes below `position` from memory.
    fn evict(&mut self, position: u64) {
        if position > self.tail.start {
            self.tail.bytes.drain(..(position - self.tail.start) as usize);
            self.tail.bytes.shrink_to(4 * MAX_TAIL as usize);
            self.tail.start = position;
        }
    }
}

impl LightQueues {
    /// Encodes the pending entries as blocks, so that the index covers all visible records.
    pub fn seal(&mut self) {
        let mut entries: Vec<LightEntry> = Vec::new();
        for (link, pending) in (1..).zip(&self.pending) {
            if self.table[pending.key].pending != link {
                continue;
            }
            entries.clear();
            entries.extend(self.pending_of(pending.key));
            entries.reverse();
            let queue = &mut self.table[pending.key];
            queue.pending = 0;
            let head = &mut queue.head;
            head.max -= entries.len() as u64;
            for block in entries.chunks(MAX_ENTRIES) {
                // The entries are encoded relative to these two fields.
                head.last_at = block[0].unit.at;
                head.last_stored = block[0].stored;
                let at = self.index.tail.end();
                self.index.tail.queue(&queue.name, head, block);
                head.link(at);
                head.max += block.len() as u64;
            }
            head.last_at = pending.entry.unit.at;
            head.last_stored = pending.entry.stored;
            self.index.covered = pending.entry.unit.end();
        }
        self.pending.clear();
        let end = self.index.tail.end();
        let covered = self.index.covered;
        if self.index.add_mark(end, covered) {
            self.index.tail.mark(end, covered);
        }
        if self.index.on_disk && end > self.index.sealed {
            self.refresh(end - self.index.sealed);
        }
        self.index.sealed = self.index.tail.end();
    }

    /// Starts or continues a refresh after the index has grown by `grown` bytes. No entry may be pending.
    fn refresh(&mut self, grown: u64) {
        let Self { index, table, .. } = self;
        let items = (table.count + table.parents.len() + index.marks.len()) as u64;
        let limit = items * REPLAY_PER_QUEUE + index.segment.min(MAX_TAIL);
        if index.refresh.is_none() && index.tail.end() - index.replay_from > limit {
            index.refresh = Some(Refresh { from: index.tail.end(), next_slot: 0, slots: table.slots() });
            index.marks.iter().for_each(|(position, log)| index.tail.mark(*position, *log));
            table.floors().for_each(|(name, floor)| index.tail.removed(&name, floor));
        }
        let Some(refresh) = &mut index.refresh else { return };
        // This writes about twice as many bytes as the index has grown by.
        let step = (grown / 40).clamp(1, 4 * super::MAX_PENDING as u64) as usize;
        let end = refresh.slots.min(refresh.next_slot + step);
        for slot in refresh.next_slot..end {
            let queue = &table[LightKey(slot as u32)];
            let is_fresh = queue.head.blocks > 0 && queue.head.last >= refresh.from;
            if queue.head.max > 0 && !is_fresh {
                index.tail.queue(&queue.name, &queue.head, &[]);
            }
        }
        refresh.next_slot = end;
        if end == refresh.slots {
            index.replay_from = refresh.from;
            index.refresh = None;
        }
    }

    /// Returns whether the index covers all visible records, which a checkpoint requires.
    pub fn is_sealed(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns the light part of a checkpoint, or `None` if the store has never had a light queue.
    pub fn checkpoint(&self) -> Option<LightCheckpoint> {
        let index = &self.index;
        self.is_used.then(|| LightCheckpoint {
            start: index.start,
            replay_from: index.replay_from,
            end: index.tail.end(),
        })
    }

    /// Returns the light part of the last durable checkpoint.
    pub fn durable(&self) -> Option<LightCheckpoint> {
        self.index.durable
    }

    /// Records that a checkpoint has become durable.
    pub fn on_checkpoint(&mut self, checkpoint: Option<LightCheckpoint>) {
        self.index.durable = checkpoint;
    }

    /// Returns whether the queues have changed since the last durable checkpoint.
    pub fn needs_checkpoint(&self) -> bool {
        !self.is_sealed() || self.checkpoint() != self.index.durable
    }

    /// Returns the approximate number of entries that wait to be saved. It is 0 only if there is nothing to write.
    pub fn unsaved(&self) -> usize {
        let index = &self.index;
        if !self.is_used || !index.on_disk {
            return 0;
        }
        let written = index.saving.map_or(index.written, |(written, _)| written);
        self.pending.len() + (index.tail.end() - written).div_ceil(BYTES_PER_ENTRY) as usize
    }

    /// Returns whether the next save would delete index segments.
    pub fn has_garbage(&self) -> bool {
        let index = &self.index;
        self.is_used && index.on_disk && index.saving.is_none() && index.deletable() > index.deleted
    }

    /// Seals the pending entries and starts a save. The previous save must have completed.
    pub fn poll_save(&mut self) -> LightWrite {
        if !self.is_used || !self.index.on_disk {
            return LightWrite::default();
        }
        self.seal();
        let index = &mut self.index;
        let bytes = index.tail.bytes[(index.written - index.tail.start) as usize..].to_vec();
        let deletable = index.deletable();
        index.saving = Some((index.tail.end(), deletable.max(index.deleted)));
        LightWrite { at: index.written, bytes, delete_below: if deletable > index.deleted { deletable } else { 0 } }
    }

    /// Handles the result of a save. After a failure, the next save writes the same bytes again.
    pub fn on_saved(&mut self, succeeded: bool) {
        let index = &mut self.index;
        let Some(saved) = index.saving.take().filter(|_| succeeded) else { return };
        (index.written, index.deleted) = saved;
        let keep = index.segment.min(MAX_TAIL);
        if index.written - index.tail.start > 2 * keep {
            index.evict(index.written - keep);
        }
    }

    /// Records that retention has deleted the log below `log_start`.
    pub fn trim(&mut self, log_start: LogPos) {
        self.log_start = log_start;
        let index = &mut self.index;
        while let Some((position, _)) = index.marks.front().copied().filter(|(_, log)| *log <= log_start) {
            index.marks.pop_front();
            index.start = position;
        }
        if !index.on_disk {
            index.evict(index.start);
        }
    }
}
