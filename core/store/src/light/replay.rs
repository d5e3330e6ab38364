//! Restores the light queues from the stored index.
//!
//! With a valid checkpoint, recovery *replays* the part of the index that the checkpoint names, and any invalid block
//! makes it rebuild the index from the log. Before a rebuild, recovery *salvages* what the log no longer shows from all
//! valid blocks: the floors, and the offsets of queues whose messages retention has deleted.

use core::ops::Range;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;

use super::block::{self, Block, Head, MAX_BLOCK};
use super::seek::LightLoad;
use super::{LightCheckpoint, LightKey, LightQueues};

/// Read size, in bytes.
const WINDOW: u64 = 1 << 20;

/// A sequential scan of a range of the index.
#[derive(Clone, Debug)]
pub struct Scan(pub Range<u64>);

impl Scan {
    /// Returns the position and the length of the next read, or `None` if the scan is complete.
    pub fn next_read(&self) -> Option<(u64, usize)> {
        (!self.0.is_empty()).then(|| (self.0.start, (self.0.end - self.0.start).min(WINDOW) as usize))
    }

    /// Handles the result of [`Scan::next_read`], and passes each block with its position to `visit`. Skips invalid or
    /// unreadable bytes, and returns the position of the first one.
    pub fn handle_read(&mut self, bytes: Option<&[u8]>, visit: &mut dyn FnMut(u64, Block<'_>)) -> Option<u64> {
        let (from, len) = self.next_read()?;
        let Some(bytes) = bytes.filter(|bytes| bytes.len() == len) else {
            self.0.start += len as u64;
            return Some(from);
        };
        // A block that starts near the end of the window may extend beyond it.
        let limit = if from + len as u64 == self.0.end { len } else { len - MAX_BLOCK };
        let mut done = 0;
        let mut invalid = None;
        while done < limit {
            let at = from + done as u64;
            if let Some((block, size)) = block::decode(&bytes[done..], at) {
                visit(at, block);
                done += size;
            } else {
                invalid.get_or_insert(at);
                done += 1;
            }
        }
        self.0.start += done as u64;
        invalid
    }
}

/// A replay or a salvage in progress.
#[derive(Debug)]
pub struct Replay {
    scan: Scan,
    is_salvage: bool,
    /// The offsets before the start of the log, of each salvaged queue that continues in the log. Only the log shows which
    /// later entries still exist, because a replica may have truncated it.
    trimmed: OrdMap<Box<str>, Range<QueueOffset>>,
}

impl Replay {
    /// Starts a replay into the empty `queues`. The checkpoint covers the log up to `covered`.
    pub fn resume(queues: &mut LightQueues, checkpoint: LightCheckpoint, covered: LogPos) -> Self {
        queues.is_used = true;
        queues.index.resume(checkpoint, covered);
        Self { scan: Scan(checkpoint.replay_from..checkpoint.end), is_salvage: false, trimmed: OrdMap::new() }
    }

    /// Starts a salvage of the `stored` range into the empty `queues`. The new index starts after that range and after
    /// the position `checkpointed`, so an interrupted rebuild leaves the old checkpoint's part of the index as it was.
    pub fn salvage(queues: &mut LightQueues, stored: Range<u64>, checkpointed: u64) -> Self {
        queues.is_used = true;
        queues.index.restart_after(stored.end.max(checkpointed));
        Self {
            scan: Scan(if queues.log_start > LogPos(0) { stored } else { 0..0 }),
            is_salvage: true,
            trimmed: OrdMap::new(),
        }
    }

    /// Returns the next load, or `None` if nothing is left to read.
    pub fn next_load(&self) -> Option<LightLoad> {
        self.scan.next_read().map(|(at, len)| LightLoad::Bytes { at, len })
    }

    /// Handles the result of [`Replay::next_load`]. Returns `false` if the index must be rebuilt.
    #[must_use]
    pub fn handle_loaded(&mut self, queues: &mut LightQueues, bytes: Option<&[u8]>) -> bool {
        let is_salvage = self.is_salvage;
        let invalid = self.scan.handle_read(bytes, &mut |at, block| {
            if is_salvage {
                self.trimmed.extend(offsets_before(&block, queues.log_start));
            }
            queues.apply(at, block, is_salvage);
        });
        if self.scan.0.is_empty() {
            if is_salvage { queues.finish_salvage(&self.trimmed) } else { queues.trim(queues.log_start) }
        }
        is_salvage || invalid.is_none()
    }
}

/// Returns a queue's name and its offsets before `position`, if it has any and `block` has the next entry.
fn offsets_before(block: &Block<'_>, position: LogPos) -> Option<(Box<str>, Range<QueueOffset>)> {
    let Block::Queue { name, head, entries } = block else { return None };
    let offsets = head.base..head.max + entries.iter().position(|entry| entry.unit.at >= position)? as u64;
    ((head.blocks == 0 || head.last_at < position) && !offsets.is_empty()).then(|| ((*name).into(), offsets))
}

impl LightQueues {
    /// Applies a stored block. A salvage may also see leftover blocks from before a crash, so it keeps the highest end
    /// offset of each queue instead of the last one.
    fn apply(&mut self, at: u64, block: Block<'_>, is_salvage: bool) {
        match block {
            Block::Queue { name, mut head, entries } => {
                if let Some(last) = entries.last() {
                    head.link(at);
                    head.max += entries.len() as u64;
                    head.last_at = last.unit.at;
                    head.last_stored = last.stored;
                }
                let key = self.table.intern(name);
                if !is_salvage || head.max >= self.table[key].head.max {
                    self.table.set_head(key, head);
                }
            }
            Block::Removed { name, end } => {
                self.table.raise_floor(name, end);
                if let Some(key) = self.table.find(name).filter(|key| !is_salvage || end >= self.table[*key].head.max) {
                    self.table.remove(key);
                }
            }
            Block::Mark { index, log } if !is_salvage => _ = self.index.add_mark(index, log),
            Block::Mark { .. } => {}
        }
    }

    /// Empties the salvaged queues, drops those that the log holds in full, and writes the others to the new index.
    fn finish_salvage(&mut self, trimmed: &OrdMap<Box<str>, Range<QueueOffset>>) {
        self.table.floors().for_each(|(name, floor)| self.index.tail.removed(&name, floor));
        for key in (0..self.table.slots()).map(|slot| LightKey(slot as u32)) {
            let queue = &mut self.table[key];
            let Head { base, min, min_at, mut max, mut last_at, last_stored, .. } = queue.head;
            if let Some(offsets) = trimmed.get(&queue.name).filter(|offsets| offsets.start == base) {
                max = offsets.end;
                last_at = LogPos(self.log_start.0 - 1);
            }
            if max > 0 && min == base && min_at >= self.log_start {
                self.table.remove(key);
            } else if max > 0 {
                queue.head = Head { base, min: max, max, last_at, last_stored, ..Head::default() };
                self.index.tail.queue(&queue.name, &queue.head, &[]);
            }
        }
    }
}
