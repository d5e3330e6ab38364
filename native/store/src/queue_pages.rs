//! Loads ConsumeQueue pages for consumers, verifies their checksums, and rebuilds corrupt pages from the log.
//!
//! A page is verified on every load, because it can become corrupt at any time. A full page without a stored checksum
//! (after a lost checkpoint, or from an older release) is verified against the log, and its checksum is then stored.
//! The log is read without holding the lock on the queue files, because old entries never change.

use std::io;
use std::sync::PoisonError;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::record;
use skylark_store::UnitRun;
use skylark_store::consume_queue::rebuild::{RebuildRange, rebuild};
use skylark_store::consume_queue::{CqUnit, PAGE, UNIT, checksums};

use super::fs::FileSystem;
use super::{Shared, Shortage};

/// Loads `count` entries of one page, starting at offset `from`. `checksum` is their expected checksum, if known.
pub fn load<F: FileSystem>(
    shared: &Shared<F>,
    (topic, queue_id): (&str, u32),
    from: QueueOffset,
    count: usize,
    checksum: Option<u32>,
) -> io::Result<Vec<u8>> {
    let is_full_page = count as u64 == PAGE && from.is_multiple_of(PAGE);
    let mut units = shared.units.lock().unwrap_or_else(PoisonError::into_inner);
    let read = units.read(topic, queue_id, from, count);
    // An unreadable checksum file only means that the checksum is unknown.
    let checksum =
        if is_full_page { units.page_checksum(topic, queue_id, from / PAGE).unwrap_or(None) } else { checksum };
    let bytes = match read {
        Ok(bytes) if checksum == Some(checksums::extend(0, &bytes)) || !is_full_page && checksum.is_none() => {
            return Ok(bytes);
        }
        Ok(bytes) => bytes,
        Err(error) if Shortage::of(&error).is_some() => return Err(error),
        // Treat an unreadable page as corrupt.
        Err(error) => {
            tracing::warn!(%error, topic, queue = queue_id, offset = from, "failed to read consume queue entries");
            vec![0; count * UNIT]
        }
    };
    let mut neighbor = |offset| {
        let unit = units.read(topic, queue_id, offset, 1).ok()?;
        CqUnit::decode(unit.first_chunk()?).filter(|unit| unit.size > 0).map(|unit| (offset, unit))
    };
    let before = from.checked_sub(1).and_then(&mut neighbor);
    let after = neighbor(from + count as u64);
    drop(units);
    // The entries just before and after the page narrow the log range to search. They may be corrupt too, so use one
    // only if the record that it points to has the expected queue id and offset.
    let is_trusted = |(offset, unit): &(QueueOffset, CqUnit)| {
        let mut bytes = vec![0; (unit.size as usize).min(shared.log.size() as usize)];
        shared.log.load(unit.at, &mut bytes).is_ok() && record::header_matches(&bytes, unit.at, queue_id, *offset)
    };
    let mut log = shared.log.extent();
    log.start = before.filter(is_trusted).map_or(log.start, |(_, unit)| unit.end().max(log.start));
    log.end = after.filter(is_trusted).map_or(log.end, |(_, unit)| unit.at.min(log.end));
    let target = RebuildRange { topic, queue_id, from, segment: shared.log.size(), log, levels: &shared.levels };
    let mut fixed = bytes;
    let result = rebuild(&target, &mut fixed, |at: LogPos, out: &mut [u8]| shared.log.load(at, out));
    if result.changed > 0 {
        let changed = result.changed;
        let lost = result.lost;
        tracing::warn!(
            topic,
            queue = queue_id,
            offset = from,
            changed,
            lost,
            "a consume queue had corrupt entries; rebuilt them from the commit log"
        );
    }
    let new_checksum = checksums::extend(0, &fixed);
    let checksums = if is_full_page { vec![(from / PAGE, new_checksum)] } else { vec![] };
    let run = UnitRun { topic: topic.to_owned(), queue_id, from, bytes: fixed, checksums };
    let mut units = shared.units.lock().unwrap_or_else(PoisonError::into_inner);
    if let Err(error) = shared.unless_failed(|_| units.write(std::slice::from_ref(&run))) {
        tracing::warn!(
            ?error,
            topic,
            queue = queue_id,
            offset = from,
            "failed to save a repaired consume queue to disk"
        );
    }
    Ok(run.bytes)
}
