//! Reads a log in two parts: the queues up to a checkpoint, and the records after it.
//!
//! The table files of a Raft node may lack the changes in the entry markers after its checkpoint. An export and an
//! import therefore preserve the checkpoint's position, so that the restored node applies those markers again.

use std::hash::{BuildHasher as _, RandomState};
use std::io;

use skylark_core::ids::LogPos;
use skylark_core::record::DelayLevels;
use skylark_core::record::raft_marker::{RAFT_TOPIC, index};
use skylark_store::CacheMiss;
use skylark_store::archive::SECTION_SIZE;
use skylark_store::checkpoint::Checkpoint;
use skylark_store::recovery::{Probe, QueueSlot, RecoveredStore, Recovery, RecoveryStep, StoreInventory, probe};

use crate::consume_queue::ConsumeQueueFiles;
use crate::fs::FileSystem;
use crate::light::LightFiles;
use crate::segments::Segments;

/// The queue files of a store.
pub(super) type QueueFiles<'a, F> = (&'a mut ConsumeQueueFiles<F>, &'a mut LightFiles<F>);

/// Recovers the queues as if the log ended at a checkpoint's flushed position. If the queue files do not match the
/// checkpoint, the queues are rebuilt.
pub(super) struct QueueRecovery {
    recovery: Recovery,
    pub end: LogPos,
    /// Whether rebuilt queues are written.
    saves: bool,
    buffer: Vec<u8>,
}

impl QueueRecovery {
    pub fn new<F: FileSystem>(
        log: &Segments<F>,
        (units, light): QueueFiles<'_, F>,
        checkpoint: Checkpoint,
        delay_levels: DelayLevels,
        saves: bool,
    ) -> io::Result<Self> {
        let end = checkpoint.flushed.max(log.first());
        let inventory = StoreInventory {
            segment: log.size(),
            log: log.first()..end,
            checkpoint: Some(checkpoint.encode(&[])),
            queues: units.inventory()?,
            light: light.extent()?,
            clean: true,
        };
        let recovery = Recovery::new(inventory).map_err(|_| io::Error::other("unsupported checkpoint version"))?;
        let recovery = recovery.with_levels(delay_levels).with_seed(RandomState::new().hash_one(0));
        Ok(Self { recovery, end, saves, buffer: Vec::new() })
    }

    /// Continues until recovery needs the log after `written`. `progress` receives the number of log bytes scanned.
    pub fn advance<F: FileSystem>(
        &mut self,
        log: &Segments<F>,
        (units, light): QueueFiles<'_, F>,
        written: LogPos,
        mut progress: impl FnMut(u64),
    ) -> io::Result<()> {
        loop {
            match self.recovery.step() {
                RecoveryStep::Load(mut miss) => {
                    if let CacheMiss::Log { at, len } = &mut miss {
                        *len = self.end.0.saturating_sub(at.0).min(*len as u64) as usize;
                        if written < self.end && written < at.plus(*len as u64) {
                            return Ok(());
                        }
                    }
                    crate::load(&mut self.recovery, miss, log, (units, light), &mut self.buffer);
                }
                RecoveryStep::Save(runs, blocks) => {
                    if self.saves {
                        units.write(&runs)?;
                        light.write(&blocks)?;
                    }
                    progress(self.recovery.progress().scanned);
                    self.recovery.handle_saved();
                }
                RecoveryStep::Finished => return Ok(()),
            }
        }
    }

    /// Reads the rest of the log, and returns the queues.
    pub fn finish<F: FileSystem>(
        mut self,
        log: &Segments<F>,
        files: QueueFiles<'_, F>,
        progress: impl FnMut(u64),
    ) -> io::Result<RecoveredStore> {
        self.advance(log, files, self.end, progress).map(|()| self.recovery.finish())
    }
}

/// A summary of consecutive valid records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Records {
    /// The end of the last record.
    pub end: LogPos,
    /// Number of records that belong in a queue.
    pub messages: u64,
    /// The Raft index of the last entry marker, or 0 if there is none.
    pub last_entry: u64,
    checksum: u32,
}

/// The valid records that follow a checkpoint.
pub(super) struct Tail {
    pub all: Records,
    /// The records up to the last entry marker, which are complete Raft entries.
    pub entries: Records,
}

/// Reads the records from `from` up to `limit` or the first invalid record.
pub(super) fn scan_tail<F: FileSystem>(log: &Segments<F>, from: LogPos, limit: LogPos) -> io::Result<Tail> {
    let empty = Records { end: from, ..Records::default() };
    let mut tail = Tail { all: empty, entries: empty };
    let mut checksum = crc32fast::Hasher::new();
    let mut at = from;
    let mut bytes = Vec::new();
    let mut read_len = SECTION_SIZE;
    while at < limit {
        let start = at;
        let segment_end = at.plus(log.size() - at.0 % log.size());
        bytes.resize((segment_end.min(limit).0 - at.0).min(read_len as u64) as usize, 0);
        log.load(at, &mut bytes)?;
        while at < segment_end {
            let rest = &bytes[(at.0 - start.0) as usize..];
            match probe(rest, at, segment_end.0 - at.0) {
                Probe::Record(record) => {
                    checksum.update(&rest[..record.size()]);
                    at = at.plus(record.size() as u64);
                    tail.all.end = at;
                    tail.all.checksum = checksum.clone().finalize();
                    let QueueSlot::At(_, offset) = QueueSlot::of(&record) else { continue };
                    tail.all.messages += 1;
                    if record.topic == RAFT_TOPIC {
                        tail.all.last_entry = index(offset);
                        tail.entries = tail.all;
                    }
                }
                Probe::Filler => at = segment_end,
                Probe::NeedMore(need) if at > start || need > read_len => {
                    read_len = need.max(SECTION_SIZE);
                    break;
                }
                Probe::NeedMore(_) | Probe::Invalid => return Ok(tail),
            }
        }
    }
    Ok(tail)
}
