//! The runs of one queue in all parts, encoded in about four bytes each.
//!
//! Messages that are spread over many lite topics make almost one run per message, so this size determines the memory that
//! their history takes. A run is stored as its difference from the previous one, in blocks that are decoded as a whole.
//!
//! Invariants: the runs are ordered by their ends, and no block is empty.

use alloc::collections::VecDeque;

use skylark_core::ids::QueueOffset;
use skylark_core::prelude::*;

use crate::light::block::{Fields, put_all};

/// The size after which an appended run starts a new block.
const BLOCK_BYTES: usize = 240;
/// A block grows by this many bytes, because doubling would waste a quarter of the memory.
const GROWTH_BYTES: usize = 64;
/// The space that a run needs unless its numbers are unusually large.
const SPAN_BYTES: usize = 8;

/// A run in a stored part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub first: QueueOffset,
    pub count: u32,
    /// The start of the run in the index's slots.
    pub slot: u32,
    /// The number of its part.
    pub part: u64,
}

impl Span {
    pub fn end(&self) -> QueueOffset {
        self.first + u64::from(self.count)
    }
}

#[derive(Debug, Default)]
struct SpanBlock {
    /// The end and the part of the last run.
    end: QueueOffset,
    part: u64,
    bytes: Vec<u8>,
}

impl SpanBlock {
    fn push(&mut self, span: Span) {
        if self.bytes.capacity() - self.bytes.len() < SPAN_BYTES {
            self.bytes.reserve_exact(self.bytes.len().min(GROWTH_BYTES) + SPAN_BYTES);
        }
        let gap = span.first.wrapping_sub(self.end);
        let count = u64::from(span.count) << 1 | u64::from(gap != 0);
        let numbers = [count, span.slot.into(), zigzag(span.part.wrapping_sub(self.part)), gap];
        put_all(&mut self.bytes, &numbers[..3 + usize::from(gap != 0)]);
        self.end = span.end();
        self.part = span.part;
    }

    fn iter(&self) -> impl Iterator<Item = Span> {
        let mut fields = Fields(&self.bytes);
        let mut end = 0_u64;
        let mut part = 0_u64;
        core::iter::from_fn(move || {
            let count = fields.number()?;
            let slot = fields.number()? as u32;
            let step = fields.number()?;
            part = part.wrapping_add(step >> 1 ^ (step & 1).wrapping_neg());
            let first = end.wrapping_add(if count & 1 == 1 { fields.number()? } else { 0 });
            end = first + (count >> 1);
            Some(Span { first, count: (count >> 1) as u32, slot, part })
        })
    }
}

/// Maps a difference of either sign to a small number.
fn zigzag(difference: u64) -> u64 {
    difference << 1 ^ (difference >> 63).wrapping_neg()
}

#[derive(Debug, Default)]
pub struct Spans {
    blocks: VecDeque<SpanBlock>,
}

impl Spans {
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Returns the runs that end after `offset`.
    pub fn after(&self, offset: QueueOffset) -> impl Iterator<Item = Span> {
        let later = self.blocks.range(self.blocks.partition_point(|block| block.end <= offset)..);
        later.flat_map(SpanBlock::iter).skip_while(move |span| span.end() <= offset)
    }

    /// Returns the last run that matches.
    pub fn rfind(&self, is_match: impl Fn(&Span) -> bool) -> Option<Span> {
        self.blocks.iter().rev().find_map(|block| block.iter().collect::<Vec<_>>().into_iter().rfind(&is_match))
    }

    pub fn insert(&mut self, span: Span) {
        match self.blocks.back_mut() {
            Some(last) if last.end > span.end() => {
                let index = self.blocks.partition_point(|block| block.end <= span.end());
                let mut spans: Vec<Span> = self.blocks[index].iter().collect();
                spans.insert(spans.partition_point(|old| old.end() <= span.end()), span);
                self.replace_block(index, &spans);
            }
            Some(last) if last.bytes.len() < BLOCK_BYTES => last.push(span),
            _ => self.insert_block(self.blocks.len(), &[span]),
        }
    }

    /// Removes one run of a part.
    pub fn remove(&mut self, part: u64) {
        // Retention removes the oldest part, and a merge the newest ones.
        let has_part = |block: &SpanBlock| block.iter().any(|span| span.part == part);
        let index =
            if self.blocks.front().is_some_and(has_part) { Some(0) } else { self.blocks.iter().rposition(has_part) };
        let Some(index) = index else { return };
        let mut spans: Vec<Span> = self.blocks[index].iter().collect();
        if let Some(position) = spans.iter().position(|span| span.part == part) {
            spans.remove(position);
        }
        self.replace_block(index, &spans);
    }

    fn replace_block(&mut self, index: usize, spans: &[Span]) {
        // A replica gets the newest parts first, so all its insertions go into the first block.
        let is_large = self.blocks.remove(index).is_some_and(|block| block.bytes.len() > 2 * BLOCK_BYTES);
        let (front, back) = spans.split_at(if is_large { spans.len() / 2 } else { 0 });
        self.insert_block(index, back);
        self.insert_block(index, front);
    }

    fn insert_block(&mut self, index: usize, spans: &[Span]) {
        if spans.is_empty() {
            return;
        }
        let mut block = SpanBlock::default();
        for span in spans {
            block.push(*span);
        }
        // Most lite topics need few blocks.
        if self.blocks.len() < 4 {
            self.blocks.reserve_exact(1);
        }
        self.blocks.insert(index, block);
    }
}
