//! The format of the light index: a sequence of checksummed blocks.
//!
//! ```text
//! block  CRC u32 | payload length u16 | payload
//!   1 queue    name, base, min, position of min, store time of min, max, last position, last store time,
//!              block count, [last block, link count, links], entry count, entries
//!   2 removed  name, end offset
//!   3 mark     index position, log position
//! entry  position (delta), size, tag hash (zigzag), store time (delta)
//! ```
//!
//! A payload starts with its kind. Its numbers are LEB128 varints, and a name has a one-byte length. The CRC-32 covers
//! the block's own position in the index, its length and its payload, so a misplaced block is invalid.
//!
//! A queue block holds the queue's whole [`Head`] as it was before the block, so the newest block of a queue is enough
//! to restore the queue.

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::time::Unix;

use super::LightEntry;
use crate::consume_queue::CqUnit;
use crate::recovery::MAX_OFFSET;

/// Maximum number of entries in a block.
pub const MAX_ENTRIES: usize = 128;
/// Upper limit for the size of a block, in bytes.
pub const MAX_BLOCK: usize = 5 << 10;
/// Each level of skip links spans 2 to the power of this many times more blocks than the level below it.
const LEVEL_BITS: u32 = 4;
const HEADER: usize = 6;

/// The state of a light queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The first offset since the queue was created.
    pub base: QueueOffset,
    /// No entry below this offset is retained. Retention may have deleted later ones.
    pub min: QueueOffset,
    /// Log position of the entry at `min`.
    pub min_at: LogPos,
    /// Store time of the entry at `min`.
    pub min_stored: Unix,
    /// The end offset. It is 0 until the queue's first message is visible.
    pub max: QueueOffset,
    /// Log position of the newest entry.
    pub last_at: LogPos,
    /// Store time of the newest entry.
    pub last_stored: Unix,
    /// Number of blocks with entries.
    pub blocks: u64,
    /// Index position of the newest block with entries, if there is one.
    pub last: u64,
    /// Element `k` is the index position of the newest block whose number, counting from 1, is a multiple of 16^(k+1).
    pub skips: Box<[u64]>,
}

impl Head {
    /// Makes the block at index position `at` the newest block of the queue.
    pub fn link(&mut self, at: u64) {
        self.blocks += 1;
        self.last = at;
        let levels = (self.blocks.trailing_zeros() / LEVEL_BITS) as usize;
        match self.skips.get_mut(..levels) {
            Some(skips) => skips.fill(at),
            None => self.skips = alloc::vec![at; levels].into(),
        }
    }
}

/// A decoded block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Block<'a> {
    /// A queue's state, and the entries that follow it from offset `head.max`.
    Queue { name: &'a str, head: Head, entries: Vec<LightEntry> },
    /// The queue does not exist, and the floor of its parent is at least `end`.
    Removed { name: &'a str, end: QueueOffset },
    /// All entries below the index position `index` refer to records below the log position `log`.
    Mark { index: u64, log: LogPos },
}

/// Appends blocks to a buffer that starts at the index position `start`.
#[derive(Debug, Default)]
pub struct Encoder {
    pub start: u64,
    pub bytes: Vec<u8>,
}

impl Encoder {
    /// Returns the index position of the next block.
    pub fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    pub fn queue(&mut self, name: &str, head: &Head, entries: &[LightEntry]) {
        self.block(1, &|out| {
            put_name(out, name);
            put_all(out, &[head.base, head.min, head.min_at.0, head.min_stored.0 as u64]);
            put_all(out, &[head.max, head.last_at.0, head.last_stored.0 as u64, head.blocks]);
            if head.blocks > 0 {
                put_all(out, &[head.last, head.skips.len() as u64]);
                put_all(out, &head.skips);
            }
            put_entries(out, (head.last_at, head.last_stored), entries);
        });
    }

    pub fn removed(&mut self, name: &str, end: QueueOffset) {
        self.block(2, &|out| {
            put_name(out, name);
            put_all(out, &[end]);
        });
    }

    pub fn mark(&mut self, index: u64, log: LogPos) {
        self.block(3, &|out| put_all(out, &[index, log.0]));
    }

    fn block(&mut self, kind: u8, fill: &dyn Fn(&mut Vec<u8>)) {
        let at = self.end();
        let from = self.bytes.len();
        self.bytes.extend_from_slice(&[0, 0, 0, 0, 0, 0, kind]);
        fill(&mut self.bytes);
        let block = &mut self.bytes[from..];
        let len = (block.len() - HEADER) as u16;
        block[4..HEADER].copy_from_slice(&len.to_be_bytes());
        let crc = checksum(at, &block[4..]);
        block[..4].copy_from_slice(&crc.to_be_bytes());
    }
}

fn checksum(at: u64, bytes: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new_with_initial((at ^ at >> 32) as u32);
    crc.update(bytes);
    crc.finalize()
}

fn put_name(out: &mut Vec<u8>, name: &str) {
    out.push(name.len() as u8);
    out.extend_from_slice(name.as_bytes());
}

pub(crate) fn put_all(out: &mut Vec<u8>, numbers: &[u64]) {
    for mut number in numbers.iter().copied() {
        while number >= 0x80 {
            out.push(number as u8 | 0x80);
            number >>= 7;
        }
        out.push(number as u8);
    }
}

/// Appends the number of entries and the entries. The first one is encoded relative to `previous`.
pub(crate) fn put_entries(out: &mut Vec<u8>, mut previous: (LogPos, Unix), entries: &[LightEntry]) {
    put_all(out, &[entries.len() as u64]);
    for LightEntry { unit, stored } in entries {
        let at = unit.at.0.wrapping_sub(previous.0.0);
        let time = stored.0.wrapping_sub(previous.1.0);
        put_all(out, &[at, unit.size.into(), (unit.tags << 1 ^ unit.tags >> 63) as u64, time as u64]);
        previous = (unit.at, *stored);
    }
}

/// Reads the fields of a payload.
pub(crate) struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    pub fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = *self.0.split_off_first()?;
            number |= u64::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// Reads an offset or a count, which is small enough to add to without overflow.
    pub fn offset(&mut self) -> Option<QueueOffset> {
        self.number().filter(|offset| *offset <= MAX_OFFSET)
    }

    fn name(&mut self) -> Option<&'a str> {
        let len = usize::from(*self.0.split_off_first()?);
        core::str::from_utf8(self.0.split_off(..len)?).ok()
    }

    pub fn entries(&mut self, (mut at, mut stored): (LogPos, Unix)) -> Option<Vec<LightEntry>> {
        let count = self.number().filter(|count| *count <= self.0.len() as u64)?;
        let mut entries = Vec::with_capacity(count as usize);
        for _ in 0..count {
            at = LogPos(at.0.wrapping_add(self.number()?));
            let size = u32::try_from(self.number()?).ok()?;
            let tags = self.number()?;
            stored = Unix(stored.0.wrapping_add(self.number()? as i64));
            let tags = (tags >> 1) as i64 ^ -((tags & 1) as i64);
            entries.push(LightEntry { unit: CqUnit { at, size, tags }, stored });
        }
        Some(entries)
    }

    /// Reads the head of a block at index position `at`. Links must point backward, so every chain ends.
    fn head(&mut self, at: u64) -> Option<Head> {
        let mut head = Head {
            base: self.offset()?,
            min: self.offset()?,
            min_at: LogPos(self.number()?),
            min_stored: Unix(self.number()? as i64),
            max: self.offset()?,
            last_at: LogPos(self.number()?),
            last_stored: Unix(self.number()? as i64),
            blocks: self.offset()?,
            ..Head::default()
        };
        if head.blocks > 0 {
            head.last = self.number().filter(|link| *link < at)?;
            let count = self.number().filter(|count| *count < 16)?;
            head.skips = (0..count).map(|_| self.number().filter(|link| *link < at)).collect::<Option<_>>()?;
        }
        (head.min <= head.max).then_some(head)
    }
}

/// Decodes the block at the start of `bytes`, which were read from the index position `at`. Returns the block and its
/// size, or `None` if it is invalid or incomplete.
pub fn decode(bytes: &[u8], at: u64) -> Option<(Block<'_>, usize)> {
    let [a, b, c, d, high, low, kind @ 1..=3] = *bytes.first_chunk()? else { return None };
    let size = HEADER + usize::from(u16::from_be_bytes([high, low]));
    if size > MAX_BLOCK || checksum(at, bytes.get(4..size)?) != u32::from_be_bytes([a, b, c, d]) {
        return None;
    }
    let mut fields = Fields(bytes.get(HEADER + 1..size)?);
    let block = match kind {
        1 => {
            let name = fields.name()?;
            let head = fields.head(at)?;
            let entries = fields.entries((head.last_at, head.last_stored))?;
            (head.max > 0 || !entries.is_empty()).then_some(Block::Queue { name, head, entries })?
        }
        2 => Block::Removed { name: fields.name()?, end: fields.offset()? },
        _ => Block::Mark { index: fields.number().filter(|index| *index <= at)?, log: LogPos(fields.number()?) },
    };
    fields.0.is_empty().then_some((block, size))
}
