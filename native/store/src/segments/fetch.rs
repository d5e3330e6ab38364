//! Brings records into the page cache and verifies them, outside the broker's lock.

use skylark_core::ids::LogPos;
use skylark_core::record::decode::{MIN_RECORD_BYTES, POSITION};
use skylark_core::record::{self, FILLER_MAGIC, ScanResult};

use super::{MAX_RECORD_SIZE, READ_SIZE, Segments, VerifiedRanges, unpoison};
use crate::fs::{File, FileSystem};

/// The bytes that are read after a single record. The kernel adds more for a sequential reader.
const READ_AHEAD: usize = 16 << 10;
/// Records that are at most this many bytes apart share a read.
const MAX_GAP: u64 = 4096;
/// Maximum number of verified log ranges and corrupt positions to cache. Beyond this limit the cache is cleared, and
/// records are verified again when they are read. A sparse reader adds one range for each record, and a range takes about
/// 35 bytes.
const MAX_TRACKED: usize = 1 << 18;

impl<F: FileSystem> Segments<F> {
    /// Makes later reads return the `len`-byte record at `at`, or report it as corrupt.
    ///
    /// If the record's size is unknown, pass a `len` below the minimum record size. `at` then does not have to be a
    /// record boundary. Replication passes 0, and gets a long read.
    pub fn fetch_record(&self, at: LogPos, len: usize) {
        self.fetch(at, len, if len == 0 { READ_SIZE } else { len + READ_AHEAD });
    }

    /// Fetches the given records, and reads no other pages unless the records are dense.
    pub fn fetch_records(&self, records: &[(LogPos, usize)]) {
        let is_near = |(at, len): &(LogPos, usize), (next, _): &(LogPos, usize)| {
            at < next && *next <= at.plus(*len as u64 + MAX_GAP) && at.0 / self.size == next.0 / self.size
        };
        let reads = records.chunk_by(is_near).map(|run| {
            let (at, len) = run[0];
            let (last, last_len) = run[run.len() - 1];
            // The header of a record of unknown size tells how much more to read.
            (at, len, (last.0 - at.0) as usize + last_len.max(MIN_RECORD_BYTES))
        });
        // The disk serves these requests in parallel.
        let is_dense = records.len() > 1 && reads.clone().count() == 1;
        for (at, _, total) in reads.clone() {
            let from = at.0 % self.size;
            let total = if is_dense { 2 * total } else { total };
            if let Some(segment) = self.segment(at) {
                segment.file.read_ahead(from..from + total as u64);
            }
        }
        for (at, len, total) in reads {
            self.fetch(at, len, total);
        }
    }

    /// Reads `total` bytes for the record at `at` and those after it.
    fn fetch(&self, at: LogPos, len: usize, total: usize) {
        let Some(segment) = self.segment(at) else { return };
        let from = at.0 % self.size;
        let rest = (self.size - from) as usize;
        // An error may lie after the record, so retry with just the record.
        let read = |len: usize, total: usize| {
            let attempt = |len: usize| {
                let mut bytes = vec![0; len.min(rest)];
                crate::fs::read_or_zeros(&segment.file, &mut bytes, from).map(|()| bytes)
            };
            let result = attempt(total).or_else(|_| attempt(len.max(1)));
            result
                .inspect_err(|error| tracing::error!(%error, position = at.0, "failed to read a log record"))
                .unwrap_or_default()
        };
        let mut bytes = read(len, total);
        let stored_size = bytes.first_chunk().map_or(0, |size| u32::from_be_bytes(*size) as usize);
        if len < MIN_RECORD_BYTES
            && stored_size > bytes.len()
            && stored_size <= MAX_RECORD_SIZE.min(rest)
            && has_header(&bytes, at)
        {
            bytes = read(stored_size, stored_size + READ_AHEAD);
        }
        segment.file.on_loaded(from..from + bytes.len() as u64);
        if at.0 >= self.verified_from {
            if bytes.is_empty() && self.verified_len(at, 1) > 0 {
                unpoison(self.corrupt.write()).push(at.0..at.0 + len.max(1) as u64);
            }
        } else if bytes.is_empty() || self.verified_len(at, bytes.len()) < bytes.len() {
            self.verify(at, len, &bytes);
        }
    }

    /// Verifies the records in `bytes`, which were read at `at`.
    fn verify(&self, at: LogPos, len: usize, bytes: &[u8]) {
        let rest = self.size - at.0 % self.size;
        let size_unknown = len < MIN_RECORD_BYTES;
        let mut end = at;
        let mut i = 0;
        while let ScanResult::Record(record) = record::scan(&bytes[i..], end) {
            if i == 0 && record.size() != len && !size_unknown {
                break;
            }
            i += record.size();
            end = at.plus(i as u64);
        }
        let filler = [((rest - i as u64) as u32).to_be_bytes(), FILLER_MAGIC.to_be_bytes()].concat();
        if size_unknown && bytes[i..].starts_with(&filler) {
            // A filler record marks the rest of the segment as unused, so there is nothing more to verify in this
            // segment.
            end = at.plus(rest);
        }
        // A read within a verified range can start anywhere, and fails only with an I/O error.
        let is_verified = self.verified_len(at, len.max(1)) == len.max(1);
        if end == at && if is_verified { !bytes.is_empty() } else { size_unknown && !has_header(bytes, at) } {
            return;
        }
        let mut verified = unpoison(self.verified.lock());
        if verified.ranges.len() + verified.corrupt.len() >= MAX_TRACKED {
            *verified = VerifiedRanges::default();
        }
        if end == at {
            tracing::error!(position = at.0, length = len, "a log record is corrupt and will not be served");
            verified.corrupt.insert(at.0);
            return;
        }
        // Merge adjacent ranges.
        let before =
            verified.ranges.range(..=at.0).next_back().filter(|(_, stop)| **stop >= at.0).map(|(start, _)| *start);
        let start = before.unwrap_or(at.0);
        let mut stop = end.0.max(verified.ranges.get(&start).copied().unwrap_or(0));
        while let Some((next, next_stop)) = verified.ranges.range(start + 1..=stop).next().map(|(a, b)| (*a, *b)) {
            verified.ranges.remove(&next);
            stop = stop.max(next_stop);
        }
        verified.ranges.insert(start, stop);
    }
}

/// Returns whether a record starts at `at`. Its header contains that position, which usually survives corruption.
fn has_header(bytes: &[u8], at: LogPos) -> bool {
    bytes.get(POSITION).is_some_and(|position| *position == at.0.to_be_bytes())
}
