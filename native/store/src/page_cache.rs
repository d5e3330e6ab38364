//! Tells whether a range of a mapped segment is in the page cache, so that no network thread waits for a page fault.
//!
//! A system call for each record would slow reads down. A page that was just written, loaded or found in the cache
//! therefore counts as cached for up to a second.

use std::fs::File;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use super::mmap::MappedFile;

/// The smallest page size of any platform.
const PAGE_BYTES: usize = 4096;
/// A multiple of every platform's page size.
const BLOCK_BYTES: usize = u64::BITS as usize * PAGE_BYTES;
/// One in this many checks covers the whole block. That costs as much as this many records, which a sparse reader would
/// never make up for.
const CHECKS_PER_BLOCK: u8 = 16;

#[derive(Debug, Default)]
struct Block {
    /// The second since [`PageCache::created`] in which `pages` is valid.
    second: u32,
    /// One bit for each page that counts as cached.
    pages: u64,
    checks: u8,
}

/// A mapping, and what is known about its pages.
#[derive(Debug)]
pub struct PageCache {
    pub map: Arc<MappedFile>,
    created: Instant,
    blocks: Mutex<Box<[Block]>>,
}

impl PageCache {
    pub fn new(map: Arc<MappedFile>) -> Self {
        let blocks = (0..map.size().div_ceil(BLOCK_BYTES)).map(|_| Block::default()).collect();
        Self { map, created: Instant::now(), blocks: Mutex::new(blocks) }
    }

    pub fn mark_cached(&self, range: Range<usize>) {
        let (second, mut blocks) = self.lock();
        for part in split_at_blocks(range) {
            if let Some(block) = blocks.get_mut(part.start / BLOCK_BYTES) {
                *block.pages_in(second) |= page_bits(&part);
            }
        }
    }

    /// Returns the number of bytes at the start of `range` that are cached. `file` is the mapped file.
    pub fn cached_len(&self, file: &File, range: Range<usize>) -> usize {
        let (second, mut blocks) = self.lock();
        for part in split_at_blocks(range.clone()) {
            let Some(block) = blocks.get_mut(part.start / BLOCK_BYTES) else { break };
            let wanted = page_bits(&part);
            if *block.pages_in(second) & wanted == wanted {
                continue;
            }
            block.checks = (block.checks + 1) % CHECKS_PER_BLOCK;
            let start = part.start - part.start % BLOCK_BYTES;
            if block.checks == 0 && self.map.first_missing(file, start..start + BLOCK_BYTES).is_none() {
                block.pages = u64::MAX;
                continue;
            }
            let mut rest = part;
            while let Some(at) = self.map.first_missing(file, rest.clone()) {
                // Some file systems report a page as missing even after it was loaded.
                if block.pages & page_bits(&(at..at + 1)) == 0 {
                    return at - range.start;
                }
                rest.start = (at + 1).next_multiple_of(PAGE_BYTES);
                if rest.is_empty() {
                    break;
                }
            }
            block.pages |= wanted;
        }
        range.len()
    }

    /// Returns the current second and the blocks.
    fn lock(&self) -> (u32, MutexGuard<'_, Box<[Block]>>) {
        let blocks = self.blocks.lock().unwrap_or_else(PoisonError::into_inner);
        (self.created.elapsed().as_secs() as u32, blocks)
    }
}

impl Block {
    /// Returns the bits of the cached pages, after it has cleared those of an earlier second.
    fn pages_in(&mut self, second: u32) -> &mut u64 {
        if self.second != second {
            self.second = second;
            self.pages = 0;
        }
        &mut self.pages
    }
}

/// Splits `range` into parts that are not empty and lie in one block each.
fn split_at_blocks(range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    (range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES))
        .map(move |index| range.start.max(index * BLOCK_BYTES)..range.end.min((index + 1) * BLOCK_BYTES))
        .filter(|part| !part.is_empty())
}

/// Returns the bits of the pages that `part` touches. It must come from [`split_at_blocks`].
fn page_bits(part: &Range<usize>) -> u64 {
    let [first, last] = [part.start, part.end - 1].map(|at| at % BLOCK_BYTES / PAGE_BYTES);
    (u64::MAX << first) & (u64::MAX >> (u64::BITS as usize - 1 - last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_maps_to_the_pages_that_it_touches() {
        let bits = |range| split_at_blocks(range).map(|part| page_bits(&part)).collect::<Vec<_>>();
        assert_eq!(bits(100..100), [0; 0]);
        assert_eq!(bits(0..PAGE_BYTES), [0b1]);
        assert_eq!(bits(2 * PAGE_BYTES - 1..2 * PAGE_BYTES + 1), [0b110]);
        assert_eq!(bits(BLOCK_BYTES - 1..2 * BLOCK_BYTES + 1), [1 << 63, u64::MAX, 0b1]);
    }

    #[test]
    fn pages_count_as_cached_only_in_the_second_of_their_mark() {
        let mut block = Block::default();
        *block.pages_in(7) |= 0b01;
        *block.pages_in(7) |= 0b10;
        assert_eq!(*block.pages_in(7), 0b11);
        assert_eq!(*block.pages_in(8), 0);
    }
}
