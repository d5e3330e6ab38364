//! Reads from the log by position, queue offset or time. If the data is not in memory, a read returns a [`CacheMiss`]
//! that describes what the caller must load.

use super::Log;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::record::decode::{MIN_RECORD_BYTES, POSITION, Record};
use skylark_core::time::Unix;
use skylark_core::wire::request::Boundary;
use skylark_store::consume_queue::CqUnit;
use skylark_store::consume_queue::{OffsetRange, TopicKey};
use skylark_store::kept::queue_name;
use skylark_store::{CacheMiss, ReadResult, Store};

/// Maximum size of a record that can be read by position, in bytes.
const MAX_RECORD_BYTES: usize = 16 << 20;
/// The limits of one read-ahead.
const READ_AHEAD_BYTES: usize = 1 << 20;
pub const READ_AHEAD_RECORDS: usize = 256;
/// Length of a record's leading size field, in bytes.
const SIZE_FIELD_LEN: usize = 4;

impl<S: Store, A> Log<S, A> {
    /// Like [`Log::read`], but reports a corrupt record immediately, even if a replica could repair it.
    #[cfg(feature = "raft")]
    pub fn read_local(&self, at: LogPos, len: usize) -> ReadResult<S::LogSlice> {
        self.store.read(at, len)
    }

    /// Extends the miss of a record to the reader's `next` records, which start with that one.
    pub fn read_ahead(&self, missing: CacheMiss, next: impl Iterator<Item = CqUnit>) -> CacheMiss {
        let (true, &CacheMiss::Log { at, len }) = (self.store.loads_records(), &missing) else { return missing };
        if self.is_repairable(at, len) {
            return missing;
        }
        let mut records = alloc::vec![(at, len)];
        let mut bytes = len;
        for unit in next.filter(|unit| unit.at > at && unit.size > 0) {
            bytes += unit.size as usize;
            if bytes > READ_AHEAD_BYTES || records.len() == READ_AHEAD_RECORDS {
                break;
            }
            records.push((unit.at, unit.size as usize));
        }
        CacheMiss::Records(records)
    }

    /// Returns how many log bytes starting at `at` can be read immediately, up to `max_len`. The store may first have
    /// to fetch the remaining bytes or verify their checksums. See [`Store::verified_len`].
    pub fn verified_len(&self, at: LogPos, max_len: usize) -> usize {
        self.store.verified_len(at, max_len)
    }

    /// Returns the start of the last record if it is known, and otherwise the start of the last segment. Returns `None`
    /// if the log is empty.
    pub fn last_record(&self) -> Option<LogPos> {
        let start = self.start();
        let end = self.end();
        let segment = self.segment_size();
        let segment_start = |at: u64| LogPos(at - at % segment).max(start);
        (start < end).then(|| self.last.filter(|last| *last < end).unwrap_or_else(|| segment_start(end.0 - 1)))
    }

    /// Caches a page of ConsumeQueue entries that was loaded after a cache miss.
    pub fn on_units_loaded(&mut self, topic: &str, queue_id: u32, from: QueueOffset, bytes: &[u8]) {
        self.queues.on_page_loaded(topic, queue_id, from, bytes);
    }

    /// Returns the record at `at`. Returns `None` if no intact record starts there (STO-2), or if consumers may not
    /// read it yet.
    pub fn record_at(&self, at: LogPos) -> Result<Option<S::LogSlice>, CacheMiss> {
        self.record_below(at, self.visible())
    }

    /// Returns the record at `at` if it is intact and ends at or before `end`.
    pub fn record_below(&self, at: LogPos, end: LogPos) -> Result<Option<S::LogSlice>, CacheMiss> {
        let read = |len: usize| {
            if at.0.saturating_add(len as u64) > end.0 {
                return Ok(None);
            }
            match self.read_stored(at, len) {
                ReadResult::Ready(slice) => Ok(Some(slice)),
                ReadResult::Missing(missing) => Err(missing),
                ReadResult::Corrupt | ReadResult::Trimmed => Ok(None),
            }
        };
        let Some(header) = read(SIZE_FIELD_LEN)? else { return Ok(None) };
        let size = header.as_ref().first_chunk().map_or(0, |size| u32::from_be_bytes(*size) as usize);
        let Some(slice) = read(size.clamp(MIN_RECORD_BYTES, MAX_RECORD_BYTES))? else { return Ok(None) };
        let is_intact = Record::parse(slice.as_ref())
            .is_ok_and(|(record, _)| record.position == at && record.size() == size && record.verify().is_ok());
        Ok(is_intact.then_some(slice))
    }

    /// Returns whether a read at `at` failed because the record there is corrupt, and not because no record starts
    /// there.
    ///
    /// Returns `true` if `at` is in a known corrupt range, or if the bytes look like a record header whose position
    /// field equals `at`.
    pub fn is_corrupt_at(&self, at: LogPos) -> bool {
        let is_known = self.corrupt_ranges().iter().any(|range| (range.at..range.end()).contains(&at));
        let has_position = |header: &[u8]| header.get(POSITION).is_some_and(|position| *position == at.0.to_be_bytes());
        at < self.visible()
            && (is_known
                || match self.store.read(at, POSITION.end) {
                    ReadResult::Ready(header) => has_position(header.as_ref()),
                    ReadResult::Corrupt => true,
                    ReadResult::Trimmed => matches!(self.kept().read::<S::LogSlice>(at, 1), ReadResult::Corrupt),
                    ReadResult::Missing(_) => false,
                })
    }

    /// Returns the store time of the message at a queue offset, or `None` if its record is corrupt or deleted.
    pub fn stored_at(&self, topic: TopicKey, queue_id: u32, offset: QueueOffset) -> Result<Option<Unix>, CacheMiss> {
        let Some(unit) = self.queues.unit(topic, queue_id, offset)?.filter(|unit| unit.size > 0) else {
            return Ok(None);
        };
        match self.store.read(unit.at, unit.size as usize) {
            ReadResult::Ready(slice) => Ok(Record::parse(slice.as_ref()).ok().map(|(record, _)| record.stored_at)),
            ReadResult::Missing(missing) => Err(missing),
            ReadResult::Corrupt => Ok(None),
            ReadResult::Trimmed => {
                let entries = self.kept().entries(&queue_name(self.queues.topic_name(topic), queue_id), offset)?;
                Ok(entries.and_then(|mut entries| Some(entries.next()?.stored)))
            }
        }
    }

    /// Finds the queue offset for a timestamp by binary search, which relies on store times increasing within a queue.
    ///
    /// `probes` collects the store times that the search has read. If the caller passes it again after a cache miss, the
    /// search does not need those records to be in the cache.
    pub fn offset_at(
        &self,
        (topic, queue_id): (TopicKey, u32),
        at: Unix,
        boundary: Boundary,
        probes: &mut OrdMap<QueueOffset, Option<Unix>>,
    ) -> Result<i64, CacheMiss> {
        let OffsetRange { min, max } = self.queues.bounds(topic, queue_id);
        let mut low = min;
        let mut high = max;
        while low < high {
            let middle = low + (high - low) / 2;
            if !probes.contains_key(&middle) {
                probes.insert(middle, self.stored_at(topic, queue_id, middle)?);
            }
            let before = probes[&middle].is_none_or(|time| match boundary {
                Boundary::Lower => time < at,
                Boundary::Upper => time <= at,
            });
            if before { low = middle + 1 } else { high = middle }
        }
        Ok(match boundary {
            Boundary::Lower => low,
            Boundary::Upper => low.saturating_sub(1).max(min),
        } as i64)
    }
}
