//! Key lookup without an index: a bounded scan of the messages, newest first.
//!
//! Used by backends that have a small log or keep no index files.

use core::ops::RangeInclusive;

use skylark_core::ids::LogPos;
use skylark_core::time::Unix;

use super::{IndexResult, keys};

/// Approximate maximum number of messages that one lookup scans.
const MAX_SCANNED: usize = 1 << 20;

/// A key lookup in progress.
#[derive(Debug)]
pub struct KeyScan<'a> {
    topic: &'a str,
    key: &'a str,
    stored: RangeInclusive<Unix>,
    max: usize,
    result: IndexResult,
    scanned: usize,
}

impl<'a> KeyScan<'a> {
    /// Starts a lookup for at most `max` messages in `topic` that have `key`.
    pub fn new(topic: &'a str, key: &'a str, stored: RangeInclusive<Unix>, max: usize) -> Self {
        Self { topic, key, stored, max, result: IndexResult::default(), scanned: 0 }
    }

    /// Scans one chunk of complete records that starts at log position `at`. Chunks must be passed newest first.
    /// Returns whether the lookup needs another chunk.
    pub fn scan_chunk(&mut self, at: LogPos, records: &[u8]) -> bool {
        let older = self.result.positions.len();
        let mut last = (Unix(0), LogPos(0));
        // Pass `u64::MAX` because the segment size is unknown here. The scan then treats the padding at the end of a
        // segment as invalid bytes and skips it.
        keys::scan_records(records, at, u64::MAX, true, |record| {
            self.scanned += 1;
            last = (record.stored_at, record.position);
            if self.stored.contains(&record.stored_at) && keys::matches(record, self.topic, self.key, false) {
                self.result.positions.push(record.position);
            }
        });
        self.result.positions[older..].reverse();
        self.result.last = self.result.last.max(last);
        self.result.positions.len() < self.max && self.scanned < MAX_SCANNED
    }

    /// Returns the matches. `indexed_end` is reported as the position up to which the log is indexed.
    pub fn finish(mut self, indexed_end: LogPos) -> IndexResult {
        self.result.positions.truncate(self.max);
        self.result.positions.reverse();
        IndexResult { indexed_end, ..self.result }
    }
}
