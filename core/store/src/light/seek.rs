//! Finds the entries of a light queue in the index, or in the log if the index is corrupt.
//!
//! A storage backend answers a [`Seek`] by feeding a [`Walk`] the blocks that it asks for. A walk follows the highest
//! skip links first, and reads at most 17 blocks per level. This module does no I/O.

pub use skylark_core::backend::{LightLoad, Seek, Target};
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::record::{DelayLevels, Record};
use skylark_core::time::Unix;

use super::block::{self, Block, Fields, MAX_ENTRIES};
use super::{LightEntry, MAX_GAP, Membership, memberships};
use crate::consume_queue::CqUnit;

/// Number of entries after which a scan of the log stops.
const SCAN_ENTRIES: usize = 16 * MAX_ENTRIES;

/// Returns whether the entry at `offset` comes before the entry that `target` selects.
pub(super) fn precedes(offset: QueueOffset, entry: &LightEntry, target: Target) -> bool {
    offset < target.offset || entry.unit.at < target.at || entry.stored < target.stored
}

/// Returns the number of `entries`, which start at offset `first`, that come before the entry that `target` selects.
pub(super) fn count_preceding(first: QueueOffset, entries: &[LightEntry], target: Target) -> usize {
    let by_offset = target.offset.saturating_sub(first).min(entries.len() as u64) as usize;
    by_offset.max(entries.partition_point(|entry| precedes(QueueOffset::MAX, entry, target)))
}

/// The result of a [`Seek`]: consecutive entries, starting with the target. If no entry matches, `first` is
/// [`Seek::end`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    pub first: QueueOffset,
    pub entries: Vec<LightEntry>,
    /// Whether the entries come from the log because the index is corrupt.
    pub is_rebuilt: bool,
}

impl Page {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        block::put_all(&mut out, &[self.is_rebuilt.into(), self.first]);
        block::put_entries(&mut out, (LogPos(0), Unix(0)), &self.entries);
        out
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields(bytes);
        let is_rebuilt = fields.number()? != 0;
        let first = fields.offset()?;
        Some(Self { first, entries: fields.entries((LogPos(0), Unix(0)))?, is_rebuilt })
    }

    pub(super) fn end(&self) -> QueueOffset {
        self.first + self.entries.len() as u64
    }
}

/// Follows the links of a queue's blocks backward to a target.
#[derive(Debug)]
pub struct Walk<'a> {
    seek: &'a Seek,
    /// The links of the oldest block so far that reaches the target, starting with the link to the previous block.
    links: Vec<u64>,
    /// Number of levels whose links may still lead to such a block.
    levels: usize,
    page: Page,
}

impl<'a> Walk<'a> {
    pub fn new(seek: &'a Seek) -> Self {
        let page = Page { first: seek.end, ..Page::default() };
        Self { seek, links: alloc::vec![seek.block], levels: usize::MAX, page }
    }

    /// Returns the level and the destination of the next link to follow.
    fn next_link(&self) -> Option<(usize, u64)> {
        let links = self.links.iter().copied().enumerate().take(self.levels);
        links.rev().find(|(level, link)| *link >= self.seek.index_start && (*level == 0 || *link != self.links[0]))
    }

    /// Returns the index position of the next block to read, or `None` if the walk is complete.
    pub fn next_block(&self) -> Option<u64> {
        self.next_link().map(|(_, link)| link)
    }

    /// Handles up to [`block::MAX_BLOCK`] bytes that were read at [`Walk::next_block`]. Returns `false` if they are not
    /// the expected block.
    #[must_use]
    pub fn handle_block(&mut self, bytes: &[u8]) -> bool {
        let Some((level, at)) = self.next_link() else { return true };
        let Some((Block::Queue { name, head, mut entries }, _)) = block::decode(bytes, at) else { return false };
        let end = head.max + entries.len() as u64;
        if name != self.seek.name || entries.is_empty() || level == 0 && end != self.page.first {
            return false;
        }
        let skip = count_preceding(head.max, &entries, self.seek.target);
        if skip == entries.len() {
            self.levels = level;
            return true;
        }
        entries.drain(..skip);
        if level == 0 {
            entries.append(&mut self.page.entries);
        }
        self.page.first = head.max + skip as u64;
        self.page.entries = entries;
        self.links.clear();
        if skip == 0 && head.max > self.seek.target.offset && head.blocks > 0 {
            self.links.push(head.last);
            self.links.extend_from_slice(&head.skips);
        }
        true
    }

    /// Continues without reading the next block. Returns `false` if the walk needs that block.
    #[must_use]
    pub fn avoid_block(&mut self) -> bool {
        let level = self.next_link().map_or(0, |(level, _)| level);
        if level > 0 {
            self.levels = level;
        }
        level > 0
    }

    /// Returns the entries that the walk has found so far.
    pub fn finish(self) -> Page {
        self.page
    }
}

/// Answers a [`Seek`] from the records in [`Seek::log`].
#[derive(Debug)]
pub struct LogScan<'a> {
    seek: &'a Seek,
    last_stored: Unix,
    levels: DelayLevels,
    page: Page,
}

impl<'a> LogScan<'a> {
    pub fn new(seek: &'a Seek) -> Self {
        let page = Page { first: seek.end, entries: Vec::new(), is_rebuilt: true };
        // Delay levels affect only the tag codes of delayed messages, which are in no light queue but a lane.
        Self { seek, last_stored: Unix(i64::MIN), levels: DelayLevels::default(), page }
    }

    /// Handles the next valid record of the log. Returns `false` if the scan is complete.
    pub fn handle_record(&mut self, record: &Record<'_>) -> bool {
        let seek = self.seek;
        let page = &mut self.page;
        let found = memberships(record.topic, &[record.properties]).find(|membership| membership.name == seek.name);
        let Some(Membership { offset, .. }) = found.filter(|_| record.position >= seek.log.0) else {
            return record.position < seek.log.1;
        };
        if offset >= seek.end {
            return false;
        }
        self.last_stored = self.last_stored.max(record.stored_at);
        let unit = CqUnit { at: record.position, size: record.size() as u32, tags: record.tag_code(&self.levels) };
        let entry = LightEntry { unit, stored: self.last_stored };
        if page.entries.is_empty() && !precedes(offset, &entry, seek.target) {
            page.first = offset;
        }
        if let Some(gap) = offset.checked_sub(page.end()) {
            if gap > MAX_GAP {
                return false;
            }
            let placeholder = LightEntry { unit: CqUnit { size: 0, tags: 0, ..unit }, ..entry };
            page.entries.extend(core::iter::repeat_n(placeholder, gap as usize).chain([entry]));
        }
        page.entries.len() < SCAN_ENTRIES && offset + 1 < seek.end
    }

    pub fn finish(self) -> Page {
        self.page
    }
}
