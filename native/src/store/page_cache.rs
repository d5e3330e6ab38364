//! Tells whether a range of a mapped segment is in the page cache, so that no network thread waits for a page fault.
//!
//! A system call for each record would slow hot reads down. A block that was just written, or found to be cached in full,
//! therefore counts as cached for a second.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use super::mmap::MappedFile;

/// A multiple of every platform's page size.
const BLOCK_BYTES: usize = 256 << 10;
const VALID_MS: u64 = 1000;

/// A mapping, and what is known about its pages.
#[derive(Debug)]
pub struct PageCache {
    pub map: Arc<MappedFile>,
    created: Instant,
    /// The time until which each block counts as cached, in ms since `created`.
    cached_until: Box<[AtomicU64]>,
}

impl PageCache {
    pub fn new(map: Arc<MappedFile>) -> Self {
        let cached_until = (0..map.size().div_ceil(BLOCK_BYTES)).map(|_| AtomicU64::new(0)).collect();
        Self { map, created: Instant::now(), cached_until }
    }

    fn now_ms(&self) -> u64 {
        self.created.elapsed().as_millis() as u64
    }

    pub fn mark_cached(&self, range: Range<usize>) {
        let until = self.now_ms() + VALID_MS;
        for block in self.cached_until.iter().take(range.end.div_ceil(BLOCK_BYTES)).skip(range.start / BLOCK_BYTES) {
            block.store(until, Ordering::Relaxed);
        }
    }

    /// Returns the number of bytes at the start of `range` that are cached.
    pub fn cached_len(&self, range: Range<usize>) -> usize {
        let now = self.now_ms();
        for index in range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES) {
            let Some(until) = self.cached_until.get(index).filter(|until| until.load(Ordering::Relaxed) <= now) else {
                continue;
            };
            let mut missing = self.map.missing_pages(index * BLOCK_BYTES, BLOCK_BYTES).peekable();
            if missing.peek().is_none() {
                until.store(now + VALID_MS, Ordering::Relaxed);
            } else if let Some(page) = missing.find(|page| page.end > range.start) {
                return page.start.clamp(range.start, range.end) - range.start;
            }
        }
        range.len()
    }
}
