//! Tells whether a range of a mapped segment is in the page cache, so that no network thread waits for a page fault.
//!
//! A system call for each record would slow hot reads down. A block that was just written, or found to be cached in full,
//! therefore counts as cached for a second.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Instant;

use super::mmap::MappedFile;

/// A multiple of every platform's page size.
const BLOCK_BYTES: usize = 256 << 10;
const VALID_MS: u64 = 1000;
/// One in this many checks covers the whole block. That costs as much as this many records, which a sparse reader would
/// never make up for.
const CHECKS_PER_BLOCK: u8 = 16;

#[derive(Debug, Default)]
struct Block {
    /// The time until which the block counts as cached, in ms since [`PageCache::created`].
    cached_until: AtomicU64,
    checks: AtomicU8,
}

/// A mapping, and what is known about its pages.
#[derive(Debug)]
pub struct PageCache {
    pub map: Arc<MappedFile>,
    created: Instant,
    blocks: Box<[Block]>,
}

impl PageCache {
    pub fn new(map: Arc<MappedFile>) -> Self {
        let blocks = (0..map.size().div_ceil(BLOCK_BYTES)).map(|_| Block::default()).collect();
        Self { map, created: Instant::now(), blocks }
    }

    fn now_ms(&self) -> u64 {
        self.created.elapsed().as_millis() as u64
    }

    pub fn mark_cached(&self, range: Range<usize>) {
        let until = self.now_ms() + VALID_MS;
        for block in self.blocks.iter().take(range.end.div_ceil(BLOCK_BYTES)).skip(range.start / BLOCK_BYTES) {
            block.cached_until.store(until, Ordering::Relaxed);
        }
    }

    /// Returns the number of bytes at the start of `range` that are cached.
    pub fn cached_len(&self, range: Range<usize>) -> usize {
        let now = self.now_ms();
        for index in range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES) {
            let Some(block) = self.blocks.get(index).filter(|block| block.cached_until.load(Ordering::Relaxed) <= now)
            else {
                continue;
            };
            let (start, end) = (index * BLOCK_BYTES, (index + 1) * BLOCK_BYTES);
            let is_dense = block.checks.fetch_add(1, Ordering::Relaxed) % CHECKS_PER_BLOCK == CHECKS_PER_BLOCK - 1;
            if is_dense && self.map.missing_pages(start..end).next().is_none() {
                block.cached_until.store(now + VALID_MS, Ordering::Relaxed);
            } else if let Some(page) = self.map.missing_pages(start.max(range.start)..end.min(range.end)).next() {
                return page.start.clamp(range.start, range.end) - range.start;
            }
        }
        range.len()
    }
}
