//! Rebuilds ConsumeQueue entries from the log, which is the source of truth (STO-4).
//!
//! Each entry is checked against the record that it points to. If the check fails, the log is searched for the right
//! record. A queue's messages are in the log in offset order, so the search covers only the range between the two
//! neighboring valid entries.
//!
//! The search may find no valid record. An entry that points into the searched range is then kept. Any other entry
//! becomes a gap, which is an offset without a message.

use core::ops::Range;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::record::{DelayLevels, Record};

use super::{CqUnit, UNIT};
use crate::recovery::check::{Probe, next_candidate, probe};

/// Read size when searching for a record, in bytes.
const WINDOW: usize = 1 << 20;
/// Number of bytes to skip when a part of the log cannot be read.
const SECTOR: u64 = 4096;

/// Identifies the entries to rebuild and the log range that holds their records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildRange<'a> {
    pub topic: &'a str,
    pub queue_id: u32,
    /// Queue offset of the first entry.
    pub from: QueueOffset,
    /// Size of a log segment, in bytes.
    pub segment: u64,
    /// The log range to search. It must start at a record boundary.
    pub log: Range<LogPos>,
    /// The broker's delay levels.
    pub levels: &'a DelayLevels,
}

/// The outcome of a rebuild.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RebuildResult {
    /// Number of ConsumeQueue entries that the rebuild corrected.
    pub changed: usize,
    /// Number of entries for which the log has no valid record.
    pub lost: usize,
}

/// Corrects the encoded entries in `units` to match the log. `read` fills a buffer with the log bytes at a position.
pub fn rebuild<E>(
    target: &RebuildRange<'_>,
    units: &mut [u8],
    mut read: impl FnMut(LogPos, &mut [u8]) -> Result<(), E>,
) -> RebuildResult {
    let (units, _) = units.as_chunks_mut::<UNIT>();
    let mut verified: Vec<Option<CqUnit>> = Vec::with_capacity(units.len());
    let mut buffer = Vec::new();
    for (unit, offset) in units.iter().zip(target.from..) {
        let unit = CqUnit::decode(unit).filter(|unit| {
            let in_range = unit.at >= target.log.start && unit.end() <= target.log.end;
            in_range && u64::from(unit.size) <= target.segment - unit.at.0 % target.segment && {
                buffer.resize(unit.size as usize, 0);
                read(unit.at, &mut buffer).is_ok() && target.unit(&buffer, unit.at, offset) == Some(*unit)
            }
        });
        verified.push(unit);
    }
    let mut result = RebuildResult::default();
    let mut next = 0;
    while let Some(skip) = verified[next..].iter().position(Option::is_none) {
        let from = next + skip;
        let to = verified[from..].iter().position(Option::is_some).map_or(verified.len(), |len| from + len);
        let start = verified[..from].last().copied().flatten().map_or(target.log.start, CqUnit::end);
        let end = verified.get(to).copied().flatten().map_or(target.log.end, |unit| unit.at);
        let offsets = target.from + from as u64..target.from + to as u64;
        walk_log(target.segment, start..end, &mut read, |record| {
            if !target.owns(record) {
                return true;
            }
            let offset = record.queue_offset as u64;
            if offsets.contains(&offset) {
                verified[(offset - target.from) as usize] = target.unit(record.bytes, record.position, offset);
            }
            offset + 1 < offsets.end
        });
        let mut start = start;
        for (found, bytes) in verified[from..to].iter().zip(&mut units[from..to]) {
            let old = CqUnit::decode(bytes);
            let new = found.or_else(|| {
                result.lost += 1;
                old.filter(|unit| unit.size > 0 && unit.at >= start && unit.end() <= end)
            });
            start = found.map_or(start, CqUnit::end);
            let new = new.unwrap_or(CqUnit::GAP).encode();
            result.changed += usize::from(*bytes != new);
            *bytes = new;
        }
        next = to;
    }
    result
}

impl RebuildRange<'_> {
    /// Returns the entry for the record in `bytes`, if the record is valid and belongs to this queue at `offset`.
    fn unit(&self, bytes: &[u8], at: LogPos, offset: QueueOffset) -> Option<CqUnit> {
        let Probe::Record(record) = probe(bytes, at, self.segment - at.0 % self.segment) else { return None };
        let unit = CqUnit { at, size: record.size() as u32, tags: record.tag_code(self.levels) };
        (self.owns(&record) && record.queue_offset as u64 == offset).then_some(unit)
    }

    fn owns(&self, record: &Record<'_>) -> bool {
        record.topic == self.topic && record.queue_id as u32 == self.queue_id
    }
}

/// Calls `visit` for each valid record from `range.start`, until `visit` returns `false` or a read has passed
/// `range.end`. `read` fills a buffer with the log bytes at a position.
pub fn walk_log<E>(
    segment: u64,
    range: Range<LogPos>,
    read: &mut impl FnMut(LogPos, &mut [u8]) -> Result<(), E>,
    mut visit: impl FnMut(&Record<'_>) -> bool,
) {
    let mut pos = range.start;
    let mut read_len = WINDOW;
    let mut bytes = vec![];
    while pos < range.end {
        let rest = |pos: LogPos| segment - pos.0 % segment;
        bytes.resize((read_len as u64).min(rest(pos)) as usize, 0);
        if read(pos, &mut bytes).is_err() {
            let was_large_read = core::mem::replace(&mut read_len, SECTOR as usize) > SECTOR as usize;
            pos = if was_large_read { pos } else { pos.plus(SECTOR.min(rest(pos))) };
            continue;
        }
        let mut i = 0;
        while i < bytes.len() {
            match probe(&bytes[i..], pos, rest(pos)) {
                Probe::Record(record) => {
                    if !visit(&record) {
                        return;
                    }
                    i += record.size();
                    pos = pos.plus(record.size() as u64);
                }
                Probe::Filler => {
                    pos = pos.plus(rest(pos));
                    break;
                }
                Probe::NeedMore(need) if i > 0 || need > read_len => {
                    read_len = need.max(WINDOW);
                    break;
                }
                _ => {
                    let step = next_candidate(&bytes[i..]);
                    i += step;
                    pos = pos.plus(step as u64);
                }
            }
        }
    }
}
