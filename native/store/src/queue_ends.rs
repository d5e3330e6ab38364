//! The ends of the queues whose files were freed, in `consumequeue/deleted.ends`.
//!
//! A recreated topic continues its offsets (ORD-1), so a queue's end must outlive its files. Each line of the file holds
//! one queue's last entry, which reads return in place of an unwritten one. The entry's tag code is chosen so that the
//! entry alone has the checksum of its whole page. Freeing a queue therefore changes nothing that recovery, a checkpoint
//! or a replica can observe.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::Path;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_store::consume_queue::{CqUnit, UNIT, checksums};
use skylark_store::is_valid_topic;

use super::fs::{self, File as _, FileSystem, ignore_not_found};

/// No topic name contains a period.
const FILE: &str = "deleted.ends";

/// The last entry of each queue and its offset, by topic and queue id.
pub type QueueEnds = BTreeMap<(String, u32), (QueueOffset, CqUnit)>;

/// Reads the file in `dir`. Skips invalid lines, after which the checkpoint's digest makes recovery rebuild the queues.
pub fn load<F: FileSystem>(files: &F, dir: &Path) -> io::Result<QueueEnds> {
    let bytes = ignore_not_found(fs::read(files, &dir.join(FILE)))?.unwrap_or_default();
    let parse = |line: &str| {
        let [topic, id, offset, at, size, tags] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let unit = CqUnit { at: LogPos(at.parse().ok()?), size: size.parse().ok()?, tags: tags.parse().ok()? };
        let offset = offset.parse().ok().filter(|offset| *offset < 1 << 58)?;
        is_valid_topic(topic).then_some(((topic.to_owned(), id.parse().ok()?), (offset, unit)))
    };
    Ok(String::from_utf8_lossy(&bytes).lines().filter_map(parse).collect())
}

/// Replaces the file in `dir` atomically and durably.
pub fn save<F: FileSystem>(files: &F, dir: &Path, ends: &QueueEnds) -> io::Result<()> {
    let mut text = Vec::new();
    let new = dir.join("deleted.new");
    for ((topic, id), (offset, CqUnit { at, size, tags })) in ends {
        writeln!(text, "{topic} {id} {offset} {} {size} {tags}", at.0)?;
    }
    fs::write(files, &new, &text)?.sync_data()?;
    files.rename(&new, &dir.join(FILE))?;
    files.sync_dir(dir)
}

/// Returns the last entry of `page`, changed to have the checksum of all entries. Returns `None` if it has no message.
pub fn summarize(page: &[u8]) -> Option<CqUnit> {
    const POLYNOMIAL: u32 = 0xEDB8_8320;
    let mut last = *page.last_chunk::<UNIT>()?;
    // Run the CRC-32 backward over the last four bytes.
    let step_back = |crc: u32, _| if crc >> 31 == 1 { (crc ^ POLYNOMIAL) << 1 | 1 } else { crc << 1 };
    let suffix = (0..32).fold(!checksums::extend(0, page), step_back) ^ !crc32fast::hash(&last[..UNIT - 4]);
    last[UNIT - 4..].copy_from_slice(&suffix.to_le_bytes());
    CqUnit::decode(&last).filter(|unit| unit.size > 0)
}
