//! The append side of the CommitLog. Tracks the write position, the writes in flight, and how far the log is written
//! and flushed.
//!
//! A record is encoded directly into a batch, which is the buffer for one write, so a message body is copied only once.
//! A batch stops accepting records when the I/O driver collects the pending writes. Writes may complete in any order,
//! but the written and flushed positions never advance past an incomplete write.
//!
//! Records and batches never cross a segment boundary. If a record does not fit, an 8-byte filler ends the segment and
//! the record starts the next one. As in Apache RocketMQ, the condition is `size + 8 > remaining`.

use alloc::collections::VecDeque;

use skylark_core::ids::LogPos;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::FILLER_MAGIC;

use super::{Capacity, StoreRequest};

/// Size in bytes of the filler record that marks the rest of a segment as unused. It consists of a size field and a
/// magic number.
pub const FILLER_LEN: u64 = 8;
/// Size limit in bytes for a batch of records that is written to the log in one call. It bounds the duration of one
/// write.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// Maximum number of batch buffers to keep for reuse.
const MAX_SPARES: usize = 2;
/// Maximum capacity of a buffer that is kept for reuse, in bytes.
const MAX_SPARE_BYTES: usize = MAX_BATCH_BYTES;

/// A batch of encoded records, and the log position at which to write it.
#[derive(Debug)]
struct Batch {
    at: LogPos,
    bytes: Vec<u8>,
}

#[derive(Debug)]
struct InFlightWrite {
    at: LogPos,
    /// The log position up to which the log counts as written once this write and all earlier ones complete.
    end: LogPos,
    done: bool,
}

/// Tracks where the commit log ends, and how far it has been written and flushed. Positions are byte offsets from the
/// start of the log.
#[derive(Debug)]
pub struct CommitLog {
    segment: u64,
    end: LogPos,
    filling: Option<Batch>,
    sealed: VecDeque<Batch>,
    spares: Vec<Vec<u8>>,
    /// Size of the previous batch, in bytes. Used as the initial capacity of a new batch buffer when no spare buffer is
    /// available.
    last_len: usize,
    writes: VecDeque<InFlightWrite>,
    written: LogPos,
    /// The position that the in-flight flush makes durable.
    flushing: Option<LogPos>,
    flushed: LogPos,
}

impl CommitLog {
    /// Creates a log that is written and flushed up to `end`. `segment` is the segment size in bytes.
    pub fn new(segment: u64, end: LogPos) -> Self {
        Self {
            segment,
            end,
            filling: None,
            sealed: VecDeque::new(),
            spares: Vec::new(),
            last_len: 0,
            writes: VecDeque::new(),
            written: end,
            flushing: None,
            flushed: end,
        }
    }

    /// Returns the segment size in bytes.
    pub fn segment(&self) -> u64 {
        self.segment
    }

    /// Returns the end of the log. The next record is written here if it fits in the current segment.
    pub fn end(&self) -> LogPos {
        self.end
    }

    /// Returns the written watermark: all writes below it have completed.
    pub fn written(&self) -> LogPos {
        self.written
    }

    /// Returns the flushed watermark: all data below it survives a power failure.
    pub fn flushed(&self) -> LogPos {
        self.flushed
    }

    /// Returns the maximum size of one append, in bytes.
    pub fn max_append_len(&self) -> u64 {
        self.segment - FILLER_LEN
    }

    /// Returns the position at which `len` bytes would be appended, or an error if `capacity` reports that the log
    /// cannot grow that far.
    pub fn next_position(&self, len: usize, capacity: impl Fn(LogPos) -> Capacity) -> Result<LogPos, Capacity> {
        let remaining = self.segment - self.end.0 % self.segment;
        let fits = len as u64 + FILLER_LEN <= remaining;
        let at = if fits { self.end } else { LogPos(self.end.0 + remaining) };
        match capacity(at.plus(len as u64 + FILLER_LEN)) {
            Capacity::Ready => Ok(at),
            other => Err(other),
        }
    }

    /// Appends `len` contiguous bytes and returns their position. `fill` receives the position and the batch buffer,
    /// and must append exactly `len` bytes.
    ///
    /// `capacity` reports whether the log can grow to a position. If it does not return [`Capacity::Ready`], the log is
    /// unchanged.
    #[cfg_attr(not(target_family = "wasm"), inline(always))]
    pub fn append(
        &mut self,
        len: usize,
        capacity: impl Fn(LogPos) -> Capacity,
        fill: impl FnOnce(LogPos, &mut Vec<u8>),
    ) -> Result<LogPos, Capacity> {
        let at = self.next_position(len, capacity)?;
        if at != self.end {
            self.write_filler(at.0 - self.end.0);
        }
        if self.filling.as_ref().is_some_and(|b| b.bytes.len() + len > MAX_BATCH_BYTES) {
            self.seal();
        }
        let batch = self.filling();
        let before = batch.bytes.len();
        fill(at, &mut batch.bytes);
        debug_assert_eq!(batch.bytes.len() - before, len, "an append must write exactly the bytes that it reserved");
        self.end = at.plus((batch.bytes.len() - before) as u64);
        Ok(at)
    }

    /// Pads the rest of the current segment with a filler record, so that the next record starts a new segment.
    pub fn end_segment(&mut self, capacity: impl Fn(LogPos) -> Capacity) -> Result<(), Capacity> {
        match capacity(self.end.plus(FILLER_LEN)) {
            Capacity::Ready => {
                self.write_filler(self.segment - self.end.0 % self.segment);
                Ok(())
            }
            other => Err(other),
        }
    }

    /// Returns whether all appended data is written and no flush is in flight.
    pub fn is_idle(&self) -> bool {
        self.written == self.end && self.flushing.is_none()
    }

    /// Resets the end and the watermarks after the backend has truncated the log to `to`. The log must be idle.
    pub fn on_truncated(&mut self, to: LogPos) {
        self.end = to;
        self.written = to;
        self.flushed = to;
    }

    fn filling(&mut self) -> &mut Batch {
        let at = self.end;
        let spares = &mut self.spares;
        let len = self.last_len.min(MAX_SPARE_BYTES);
        self.filling.get_or_insert_with(|| {
            let bytes = spares.pop().unwrap_or_else(|| Vec::with_capacity(len));
            Batch { at, bytes }
        })
    }

    /// Ends the current segment with a filler, which marks the `remaining` bytes as unused. Writes only the filler's
    /// size and magic number.
    fn write_filler(&mut self, remaining: u64) {
        let batch = self.filling();
        batch.bytes.extend_from_slice(&(remaining as u32).to_be_bytes());
        batch.bytes.extend_from_slice(&FILLER_MAGIC.to_be_bytes());
        self.seal();
        self.end = LogPos(self.end.0 + remaining);
    }

    fn seal(&mut self) {
        if let Some(batch) = self.filling.take() {
            self.last_len = batch.bytes.len();
            self.sealed.push_back(batch);
        }
    }

    /// Returns the next [`StoreRequest::Write`], in log order.
    pub fn poll_write(&mut self) -> Option<StoreRequest> {
        if self.sealed.is_empty() {
            self.seal();
        }
        let batch = self.sealed.pop_front()?;
        // `end` is the position up to which the log counts as written once this batch completes. It is the start of the
        // next batch, which may be in the next segment.
        let end = match (self.sealed.front(), &self.filling) {
            (Some(next), _) | (None, Some(next)) => next.at,
            (None, None) => self.end,
        };
        self.writes.push_back(InFlightWrite { at: batch.at, end, done: false });
        Some(StoreRequest::Write { at: batch.at, bytes: batch.bytes, flushed: self.flushed })
    }

    /// Handles the completion of the write at `at`, and keeps `buffer` for reuse. Returns the new written watermark if
    /// it advanced.
    pub fn handle_written(&mut self, at: LogPos, buffer: Option<Vec<u8>>) -> Option<LogPos> {
        if let Some(mut bytes) = buffer
            && self.spares.len() < MAX_SPARES
            && bytes.capacity() <= MAX_SPARE_BYTES
        {
            bytes.clear();
            self.spares.push(bytes);
        }
        self.writes.iter_mut().find(|w| w.at == at)?.done = true;
        let before = self.written;
        let holes = planted(Bug::AckOverHole) && self.writes.iter().any(|w| w.done);
        while self.writes.front().is_some_and(|w| w.done || holes) {
            if let Some(write) = self.writes.pop_front() {
                self.written = write.end;
            }
        }
        (self.written > before).then_some(self.written)
    }

    /// Starts a flush of all written data. Returns `None` if a flush is in flight or there is nothing to flush.
    pub fn poll_flush(&mut self) -> Option<StoreRequest> {
        if self.flushing.is_some() || self.flushed >= self.written {
            return None;
        }
        self.flushing = Some(self.written);
        Some(StoreRequest::Flush)
    }

    /// Extends the in-flight flush to all data written so far. Call this only before the backend starts that flush.
    pub fn extend_flush(&mut self) {
        if let Some(end) = &mut self.flushing {
            *end = self.written;
        }
    }

    /// Handles a completed flush. Returns the new flushed watermark, or `None` if no flush was in flight.
    pub fn handle_flushed(&mut self) -> Option<LogPos> {
        self.flushed = self.flushing.take()?;
        Some(self.flushed)
    }

    pub fn is_flushing(&self) -> bool {
        self.flushing.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(log: &mut CommitLog, len: usize) -> LogPos {
        log.append(len, |_| Capacity::Ready, |_, out| out.resize(out.len() + len, 7)).expect("append")
    }

    fn write(log: &mut CommitLog) -> (LogPos, Vec<u8>) {
        match log.poll_write() {
            Some(StoreRequest::Write { at, bytes, flushed }) => {
                assert_eq!(flushed, log.flushed());
                (at, bytes)
            }
            other => panic!("expected a write, got {other:?}"),
        }
    }

    #[test]
    fn record_that_does_not_fit_starts_next_segment() {
        let mut log = CommitLog::new(64, LogPos(0));
        assert_eq!(put(&mut log, 40), LogPos(0));
        assert_eq!(put(&mut log, 17), LogPos(64)); // The record (17 bytes) plus end-of-segment padding (8) exceeds the 24 bytes left.
        let (first, bytes) = write(&mut log);
        assert_eq!((first, bytes.len()), (LogPos(0), 48));
        assert_eq!(bytes[40..], [0, 0, 0, 24, 0xCB, 0xD4, 0x31, 0x94]);
        let (second, _) = write(&mut log);
        assert_eq!(second, LogPos(64));
        assert_eq!(log.handle_written(second, None), None);
        assert_eq!(log.handle_written(first, None), Some(LogPos(81)));
    }

    #[test]
    fn record_fits_if_exactly_a_filler_remains() {
        let mut log = CommitLog::new(64, LogPos(0));
        assert_eq!(put(&mut log, 56), LogPos(0));
        assert_eq!(put(&mut log, 1), LogPos(64));
    }

    #[test]
    fn append_to_full_store_changes_nothing() {
        let mut log = CommitLog::new(64, LogPos(0));
        let full = log.append(20, |_| Capacity::Full, |_, _| unreachable!("a rejected append must not call fill"));
        assert_eq!(full, Err(Capacity::Full));
        assert_eq!(log.end(), LogPos(0));
        assert!(log.poll_write().is_none());
    }

    #[test]
    fn flush_covers_only_writes_completed_before_it_started() {
        let mut log = CommitLog::new(1 << 20, LogPos(0));
        put(&mut log, 10);
        let (w1, _) = write(&mut log);
        assert_eq!(log.poll_flush(), None);
        log.handle_written(w1, Some(vec![0; 10]));
        assert_eq!(log.poll_flush(), Some(StoreRequest::Flush));
        put(&mut log, 10);
        let (w2, _) = write(&mut log);
        log.handle_written(w2, None);
        assert_eq!(log.poll_flush(), None);
        assert_eq!(log.handle_flushed(), Some(LogPos(10)));
        assert_eq!((log.written(), log.flushed()), (LogPos(20), LogPos(10)));
        assert_eq!(log.poll_flush(), Some(StoreRequest::Flush));
        put(&mut log, 10);
        let (w3, _) = write(&mut log);
        put(&mut log, 10);
        let _unwritten = write(&mut log);
        log.handle_written(w3, None);
        log.extend_flush();
        assert_eq!(
            log.handle_flushed(),
            Some(LogPos(30)),
            "the flush covers only writes that completed before it started"
        );
    }
}
