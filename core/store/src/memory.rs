//! An in-memory storage backend, for tests and for a browser broker without persistence. The log is stored as `Chunks`.

use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::retention::{DiskSpace, DiskUsage};

pub use super::chunks::ChunkSlice;
use super::chunks::{Chunks, copy_range};
use super::consume_queue::UNIT;
use super::index::scan::KeyScan;
use super::index::{PendingKeys, keys};
use super::kept::{KeptWrite, PartId};
use super::light::LightWrite;
use super::light::seek::{LightLoad, Walk};
use super::{
    CacheMiss, Capacity, ReadResult, Store, StoreCompletion, StoreError, StoreRequest, StoreRequestKind, Table,
    UnitRun, timer,
};
use crate::trim::first_retained;

/// Holds a broker's log, ConsumeQueue entries and tables in memory.
#[derive(Debug)]
pub struct MemoryStore {
    capacity: u64,
    chunks: Chunks,
    units: OrdMap<(String, u32), Vec<u8>>,
    /// The position and the bytes of the light index.
    light: Box<(u64, Vec<u8>)>,
    tables: OrdMap<Table, Vec<u8>>,
    pub parts: OrdMap<PartId, Vec<u8>>,
    part_bytes: u64,
    timer: timer::MemoryTimerFiles,
}

impl MemoryStore {
    /// Creates an empty store that holds up to `capacity` bytes of log. Retention treats `capacity` as the disk size
    /// and deletes the oldest segments as the store fills. Segments in this store never expire by age.
    pub fn new(capacity: u64) -> Self {
        Self {
            capacity,
            chunks: Chunks::new(u64::MAX),
            units: OrdMap::new(),
            light: Box::default(),
            tables: OrdMap::new(),
            parts: OrdMap::new(),
            part_bytes: 0,
            timer: timer::MemoryTimerFiles::default(),
        }
    }

    /// Changes the log capacity, in bytes. Existing data is kept.
    pub fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
    }

    /// Stores log bytes at `at`. Returns the buffer for reuse if it was copied.
    pub fn write(&mut self, at: LogPos, bytes: Vec<u8>) -> Option<Vec<u8>> {
        self.chunks.write(at, bytes).1
    }

    /// Executes a request synchronously.
    pub fn execute(&mut self, request: StoreRequest) -> StoreCompletion {
        let stored = |kind, result| StoreCompletion::Stored { kind, result };
        match request {
            StoreRequest::Write { at, bytes, .. } => stored(StoreRequestKind::Write(at), Ok(self.write(at, bytes))),
            StoreRequest::Flush => stored(StoreRequestKind::Flush, Ok(None)),
            StoreRequest::Truncate { to, .. } => {
                self.chunks.truncate(to);
                stored(StoreRequestKind::Truncate, Ok(None))
            }
            // In-memory records are never corrupt.
            StoreRequest::Repair { .. } => stored(StoreRequestKind::Repair, Ok(None)),
            StoreRequest::Index { end: target, pending } => {
                debug_assert!(
                    pending.is_none_or(|pending| self.matches_log(&pending, target)),
                    "the keys waiting to be indexed do not match the messages in the commit log"
                );
                stored(StoreRequestKind::Index, Ok(None))
            }
            StoreRequest::Preallocate { end: target, .. } => stored(
                StoreRequestKind::Preallocate,
                if self.capacity(target) == Capacity::Ready { Ok(None) } else { Err(StoreError::Full) },
            ),
            StoreRequest::WriteUnits { runs, light, .. } => {
                self.write_light(&light);
                for run in &runs {
                    self.write_units(run);
                }
                stored(StoreRequestKind::WriteUnits, Ok(None))
            }
            StoreRequest::WriteTable { table, bytes } => {
                self.tables.insert(table, bytes);
                stored(StoreRequestKind::WriteTable(table), Ok(None))
            }
            StoreRequest::Timer { write } => {
                self.timer.save(&write);
                stored(StoreRequestKind::Timer, Ok(None))
            }
            StoreRequest::Kept(write) => {
                match write {
                    KeptWrite::Put(parts) => self.parts.extend(parts),
                    KeptWrite::Delete(ids) => {
                        for id in &ids {
                            self.parts.remove(id);
                        }
                    }
                }
                self.part_bytes = self.parts.keys().map(|id| u64::from(id.len)).sum();
                stored(StoreRequestKind::Kept, Ok(None))
            }
            StoreRequest::UpgradeFormat => stored(StoreRequestKind::UpgradeFormat, Ok(None)),
            StoreRequest::Load { id, miss } => StoreCompletion::Loaded { id, result: self.load(&miss) },
            StoreRequest::MeasureUsage { id } => {
                let free = self
                    .capacity
                    .saturating_sub(self.chunks.end().0.saturating_sub(self.chunks.start().0) + self.part_bytes);
                let log = Some(DiskSpace { total: self.capacity, free });
                StoreCompletion::Measured { id, usage: DiskUsage { log, queues: log, ..DiskUsage::default() } }
            }
            StoreRequest::DeleteSegments { new_start: target, queues } => {
                let min_offset = |queue: crate::QueueToTrim| {
                    let topic = queue.topic;
                    let queue_id = queue.queue_id;
                    first_retained(queue.units, target, |from, count| {
                        self.load(&CacheMiss::Units { topic: topic.clone(), queue_id, from, count, checksum: None })
                    })
                };
                let result = queues.into_iter().map(min_offset).collect();
                self.chunks.trim(target);
                StoreCompletion::SegmentsDeleted { result }
            }
        }
    }

    fn write_units(&mut self, run: &UnitRun) {
        let units = self.units.entry((run.topic.clone(), run.queue_id)).or_default();
        let start = run.from as usize * UNIT;
        if units.len() < start + run.bytes.len() {
            units.resize(start + run.bytes.len(), 0);
        }
        units[start..start + run.bytes.len()].copy_from_slice(&run.bytes);
    }

    fn write_light(&mut self, write: &LightWrite) {
        let (start, bytes) = &mut *self.light;
        if write.delete_below > *start {
            bytes.drain(..bytes.len().min((write.delete_below - *start) as usize));
            *start = write.delete_below;
        }
        if !write.bytes.is_empty() {
            bytes.resize(write.at.saturating_sub(*start) as usize, 0);
            bytes.extend_from_slice(&write.bytes);
        }
    }

    fn load(&self, miss: &CacheMiss) -> Result<Vec<u8>, StoreError> {
        match miss {
            CacheMiss::Log { at, len } => match self.read(*at, *len) {
                ReadResult::Ready(slice) => Ok(slice.to_vec()),
                _ => Err(StoreError::Failed("the requested log range does not exist".into())),
            },
            CacheMiss::Light(LightLoad::Bytes { at, len }) => {
                Ok(copy_range(LogPos(*at), *len, [(LogPos(self.light.0), &self.light.1[..])]))
            }
            CacheMiss::Light(LightLoad::Seek(seek)) => {
                let mut walk = Walk::new(seek);
                let (start, bytes) = &*self.light;
                while let Some(at) = walk.next_block() {
                    let block = at.checked_sub(*start).and_then(|skip| bytes.get(skip as usize..));
                    if !block.is_some_and(|block| walk.handle_block(block)) {
                        return Err(StoreError::Failed("the requested light index block does not exist".into()));
                    }
                }
                Ok(walk.finish().encode())
            }
            CacheMiss::Kept(load) => Ok(load.slice(self.parts.get(&load.part).map_or(&[], Vec::as_slice))),
            CacheMiss::Records(_) => Ok(Vec::new()),
            CacheMiss::Timer(request) => self.timer.load(*request),
            CacheMiss::Units { topic, queue_id, from, count, .. } => {
                let mut out = alloc::vec![0; count * UNIT];
                if let Some(units) = self.units.get(&(topic.clone(), *queue_id)) {
                    let stored = units.get(*from as usize * UNIT..).unwrap_or_default();
                    let len = stored.len().min(out.len());
                    out[..len].copy_from_slice(&stored[..len]);
                }
                Ok(out)
            }
            CacheMiss::Index { topic, key, start, end, max, catch_up_to: target } => {
                let mut scan = KeyScan::new(topic, key, *start..=*end, *max);
                let _ = self.chunks.newest_first().all(|(at, chunk)| scan.scan_chunk(at, chunk));
                Ok(scan.finish(*target).encode())
            }
        }
    }

    /// Returns whether `pending.keys` equals the index keys of the log's messages from `pending.from` up to `target`.
    fn matches_log(&self, pending: &PendingKeys, target: LogPos) -> bool {
        let mut keys = Vec::new();
        let range = pending.from.max(self.chunks.start())..target;
        let chunks: Vec<_> =
            self.chunks.newest_first().take_while(|(at, chunk)| at.plus(chunk.len() as u64) > range.start).collect();
        for (at, chunk) in chunks.into_iter().rev() {
            keys::scan_records(chunk, at, u64::MAX, true, |record| {
                if range.contains(&record.position) {
                    keys::push(record, &mut keys);
                }
            });
        }
        pending.keys.iter().filter(|key| key.at >= range.start).eq(&keys)
    }

    /// Returns the last written content of `table`.
    pub fn table(&self, table: Table) -> Option<&[u8]> {
        self.tables.get(&table).map(Vec::as_slice)
    }

    /// Returns the size of the log in bytes and its number of chunks.
    pub fn size(&self) -> (u64, usize) {
        self.chunks.size()
    }
}

impl Store for MemoryStore {
    type LogSlice = ChunkSlice;

    fn read(&self, at: LogPos, len: usize) -> ReadResult<ChunkSlice> {
        self.chunks.read(at, len)
    }

    fn verified_len(&self, at: LogPos, max: usize) -> usize {
        self.chunks.resident_len(at).min(max)
    }

    fn capacity(&self, end: LogPos) -> Capacity {
        if end.0.saturating_sub(self.chunks.start().0) + self.part_bytes > self.capacity {
            Capacity::Full
        } else {
            Capacity::Ready
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slice_outlives_segment_deletion() {
        let mut store = MemoryStore::new(100);
        store.write(LogPos(0), vec![1; 60]);
        let ReadResult::Ready(slice) = store.read(LogPos(10), 20) else { panic!("written bytes must be readable") };
        assert_eq!(store.capacity(LogPos(101)), Capacity::Full);
        let refused = StoreCompletion::Stored { kind: StoreRequestKind::Preallocate, result: Err(StoreError::Full) };
        assert_eq!(store.execute(StoreRequest::Preallocate { from: LogPos(0), end: LogPos(101), spare: 0 }), refused);
        let delete = StoreRequest::DeleteSegments { new_start: LogPos(60), queues: vec![] };
        assert_eq!(store.execute(delete), StoreCompletion::SegmentsDeleted { result: Ok(vec![]) });
        assert_eq!(store.capacity(LogPos(101)), Capacity::Ready);
        assert_eq!(store.read(LogPos(10), 20), ReadResult::Trimmed);
        assert_eq!(&*slice, [1; 20]);
    }
}
