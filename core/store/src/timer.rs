//! The file formats for timer messages, which are compatible with Apache RocketMQ's.
//!
//! ```text
//! timerlog/<20 digits>   one 52-byte entry per pending message, linked backward within each slot
//! timerwheel             one 32-byte slot per second for 14 days: first entry, last entry, count
//! config/timercheck      how far both files are valid, and how far delivery has progressed
//! ```
//!
//! All of this data is derived from the queue of [`TIMER_TOPIC`](skylark_core::record::TIMER_TOPIC), which is the source of
//! truth (STO-4). The Java broker ignores the last eight bytes of an entry and everything after the first 56 bytes of
//! `timercheck`, so Skylark stores its checksums there (STO-2). The wheel has no checksum; `timercheck` holds a digest
//! of its pending slots instead.
//!
//! `broker::deferred::timer` decides what to write and performs recovery.

pub use skylark_core::backend::{SLOT, TimerLoad, TimerWrite};
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::delay::{PRECISION_MS, slot_of};
use skylark_core::wire::types::DataVersion;

use super::StoreError;

/// Size of a timer log file, in bytes. Java: `mappedFileSizeTimerLog`.
pub const SEGMENT: u64 = 100 << 20;
/// Size of a timer log entry, in bytes.
pub const UNIT: usize = 52;
/// Number of slots in the wheel.
pub const SLOTS: u32 = 7 * 86_400 * 2;
/// Maximum delay of one timer log entry, in ms. A message with a longer delay gets a new entry each time its current
/// entry comes due. Java: `timerRollWindowSlot`.
pub const ROLL_WINDOW_MS: i64 = 172_800_000;
/// Size of `timercheck`, in bytes.
pub const CHECKPOINT_LEN: usize = 4096;

/// Size of the filler that ends a timer log file. A file is full when an entry plus a filler no longer fit.
const FILLER_LEN: usize = 16;
/// Byte offset of Skylark's extension in the `timercheck` file. The extension holds a magic number, a CRC, a checksum
/// of the timer wheel, and a copy of the fields that the Java broker writes.
const EXT: usize = 1024;
const EXT_MAGIC: [u8; 8] = *b"SKYLARK\x01";
const JAVA_LEN: usize = 56;

/// Flag in [`TimerLogUnit::magic`] that is set in every entry.
pub const DEFAULT: u32 = 1;
/// Flag in [`TimerLogUnit::magic`]: the message is due later than the timer wheel slot that holds this entry. When that
/// slot is reached, the broker moves the message to a later slot instead of delivering it.
pub const ROLL: u32 = 2;
/// Flag in [`TimerLogUnit::magic`]: the message recalls another timer message.
pub const CANCEL: u32 = 4;

fn long(bytes: &[u8], at: usize) -> i64 {
    bytes.get(at..).and_then(|b| b.first_chunk()).map_or(0, |b| i64::from_be_bytes(*b))
}

fn int(bytes: &[u8], at: usize) -> i32 {
    bytes.get(at..).and_then(|b| b.first_chunk()).map_or(0, |b| i32::from_be_bytes(*b))
}

/// A timer log entry, which describes one pending message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerLogUnit {
    /// Timer log position of the previous entry in the same slot.
    pub prev: Option<u64>,
    /// Bit flags. [`DEFAULT`] is always set, and [`ROLL`] or [`CANCEL`] may be added.
    pub magic: u32,
    /// The time from which `delay` counts, in Unix ms. It is the message's store time, rounded down to a whole second.
    pub base_time_ms: i64,
    /// Time from `base_time_ms` until the entry is due, in ms.
    pub delay: i32,
    /// Commit log position of the message.
    pub at: LogPos,
    /// Size of the message's record, in bytes.
    pub size: u32,
    /// Java's `String.hashCode` of the destination topic.
    pub topic_hash: i32,
}

impl TimerLogUnit {
    /// Returns the time at which the entry is due, in Unix ms. This time selects the entry's slot in the timer wheel.
    pub fn due_ms(&self) -> i64 {
        self.base_time_ms.saturating_add(self.delay.into())
    }

    /// Encodes the entry as 52 bytes, the last four of which are a CRC-32.
    pub fn encode(&self) -> [u8; UNIT] {
        let mut out = [0; UNIT];
        out[..4].copy_from_slice(&(UNIT as u32).to_be_bytes());
        out[4..12].copy_from_slice(&self.prev.map_or(-1, |prev| prev as i64).to_be_bytes());
        out[12..16].copy_from_slice(&self.magic.to_be_bytes());
        out[16..24].copy_from_slice(&self.base_time_ms.to_be_bytes());
        out[24..28].copy_from_slice(&self.delay.to_be_bytes());
        out[28..36].copy_from_slice(&self.at.0.to_be_bytes());
        out[36..40].copy_from_slice(&self.size.to_be_bytes());
        out[40..44].copy_from_slice(&self.topic_hash.to_be_bytes());
        let crc = crc32fast::hash(&out[..44]);
        out[44..48].copy_from_slice(&EXT_MAGIC[..4]);
        out[48..].copy_from_slice(&crc.to_be_bytes());
        out
    }

    /// Decodes an entry, or returns `None` if it is invalid. Entries written by the Java broker have zeros in place of
    /// the checksum.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.get(..UNIT)?;
        let magic = int(bytes, 12) as u32;
        let crc_matches = bytes[44..48] == EXT_MAGIC[..4] && int(bytes, 48) as u32 == crc32fast::hash(&bytes[..44]);
        if int(bytes, 0) != UNIT as i32 || magic & !0xF != 0 || !(crc_matches || bytes[44..] == [0; 8]) {
            return None;
        }
        let unit = Self {
            prev: u64::try_from(long(bytes, 4)).ok(),
            magic,
            base_time_ms: long(bytes, 16),
            delay: int(bytes, 24),
            at: LogPos(u64::try_from(long(bytes, 28)).ok()?),
            size: u32::try_from(int(bytes, 36)).ok()?,
            topic_hash: int(bytes, 40),
        };
        Some(unit)
    }
}

/// Returns the position of the next entry in a timer log that ends at `end`. If the entry does not fit in the current
/// file, appends the padding for the rest of that file to `out`.
pub fn next_position(end: u64, segment: u64, out: &mut Vec<u8>) -> u64 {
    let rest = segment - end % segment;
    if (UNIT + FILLER_LEN) as u64 <= rest {
        return end;
    }
    let before = out.len();
    if rest >= FILLER_LEN as u64 {
        out.extend_from_slice(&(rest as u32).to_be_bytes());
        out.extend_from_slice(&[0; 8]);
        out.extend_from_slice(&skylark_core::record::FILLER_MAGIC.to_be_bytes());
    }
    out.resize(before + rest as usize, 0);
    end + rest
}

/// A non-empty slot of the wheel, which covers one second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    /// Position of this slot's first entry in the timer log.
    pub first: u64,
    /// Position of this slot's last entry in the timer log. Each entry links to the previous one through
    /// [`TimerLogUnit::prev`].
    pub last: u64,
    /// Number of pending timer messages in this slot. As in the Java broker, an entry that recalls (cancels) a message
    /// counts as -1.
    pub count: i32,
}

impl Slot {
    /// Encodes the slot for `time`, which is in ms and a multiple of [`PRECISION_MS`]. `None` encodes an empty slot.
    pub fn encode(time: i64, slot: Option<&Self>) -> [u8; SLOT] {
        let mut out = [0; SLOT];
        out[..8].copy_from_slice(&(time / PRECISION_MS).to_be_bytes());
        let (first, last, count) = slot.map_or((-1, -1, 0), |s| (s.first as i64, s.last as i64, s.count));
        out[8..16].copy_from_slice(&first.to_be_bytes());
        out[16..24].copy_from_slice(&last.to_be_bytes());
        out[24..28].copy_from_slice(&count.to_be_bytes());
        out
    }

    /// Decodes a slot and its time. Returns `None` for an empty slot.
    pub fn decode(bytes: &[u8]) -> Option<(i64, Self)> {
        let time = long(bytes, 0).checked_mul(PRECISION_MS).filter(|time| *time > 0)?;
        let first = u64::try_from(long(bytes, 8)).ok()?;
        let last = u64::try_from(long(bytes, 16)).ok()?;
        Some((time, Self { first, last, count: int(bytes, 24) }))
    }

    /// Returns the index in the wheel of the slot for `time`.
    pub fn index(time: i64) -> u32 {
        (time / PRECISION_MS).rem_euclid(SLOTS.into()) as u32
    }

    /// Returns the checksum of this timer wheel slot. The slot checksums add up to a digest that detects corruption of
    /// the wheel file. When a slot changes, only its own checksum must be recomputed.
    pub fn digest(&self, time: i64) -> u64 {
        let mut crc = crc32fast::Hasher::new();
        crc.update(&Self::encode(time, Some(self)));
        let low = u64::from(crc.clone().finalize());
        crc.update(b"*");
        u64::from(crc.finalize()) << 32 | low
    }
}

/// Returns the time of the slot that `unit` belongs to.
pub fn slot_for(unit: &TimerLogUnit) -> i64 {
    slot_of(unit.due_ms())
}

/// The content of `timercheck`, which records how far the timer files are valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimerCheckpoint {
    /// Every timer message in a wheel slot before this time (Unix ms) has been delivered to its real topic and flushed.
    /// Java: `lastReadTimeMs`.
    pub read_time_ms: i64,
    /// The timer log is flushed and valid up to this position. Java: `lastTimerLogFlushPos`.
    pub end: u64,
    /// An offset in the timer topic's queue. Every message below it either has a timer log entry or was already
    /// delivered. Java: `lastTimerQueueOffset` and `masterTimerQueueOffset`.
    pub queue_offset: QueueOffset,
    /// The version of this checkpoint, incremented on each change.
    pub version: DataVersion,
    /// A checksum of the timer wheel: the sum of [`Slot::digest`] over all slots from `read_time_ms` onward. `None` if
    /// a Java broker wrote this checkpoint.
    pub digest: Option<u64>,
}

/// A position beyond the end of any timer log.
const INVALID_POS: u64 = 1 << 60;

impl TimerCheckpoint {
    /// Returns a copy of this checkpoint that is deliberately invalid, so that recovery rebuilds the timer files from
    /// the stored messages. The copy keeps the delivery progress.
    #[must_use]
    pub fn for_rebuild(self) -> Self {
        Self { end: INVALID_POS, digest: Some(0), ..self }
    }

    /// Encodes the fields that the Java broker uses. A master sends the same bytes to its slaves.
    pub fn encode_java(&self) -> [u8; JAVA_LEN] {
        let mut out = [0; JAVA_LEN];
        let queue = self.queue_offset as i64;
        let version = [self.version.state_version, self.version.timestamp, self.version.counter];
        let longs = [self.read_time_ms, self.end as i64, queue, queue].into_iter().chain(version);
        for (field, value) in out.as_chunks_mut::<8>().0.iter_mut().zip(longs) {
            *field = value.to_be_bytes();
        }
        out
    }

    /// Encodes the whole file.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![0; CHECKPOINT_LEN];
        out[..JAVA_LEN].copy_from_slice(&self.encode_java());
        let ext = &mut out[EXT..];
        ext[..8].copy_from_slice(&EXT_MAGIC);
        ext[16..24].copy_from_slice(&self.digest.unwrap_or_default().to_be_bytes());
        ext[24..24 + JAVA_LEN].copy_from_slice(&self.encode_java());
        let crc = crc32fast::hash(&ext[16..24 + JAVA_LEN]);
        ext[8..12].copy_from_slice(&crc.to_be_bytes());
        out
    }

    /// Decodes the timer checkpoint file. Returns `None` if it is unusable.
    ///
    /// The file holds two copies of the fields: one in the Java broker's format, and one with a checksum that only
    /// Skylark writes. A Java broker updates only the first copy, and each update increases the counter and timestamp
    /// in `version`. If the copies differ but those two values have not increased, the Java copy is corrupt, and this
    /// function returns Skylark's.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let read = |bytes: &[u8]| Self {
            read_time_ms: long(bytes, 0),
            end: long(bytes, 8) as u64,
            queue_offset: long(bytes, 16).min(long(bytes, 24)).max(0) as u64,
            version: DataVersion {
                state_version: long(bytes, 32),
                timestamp: long(bytes, 40),
                counter: long(bytes, 48),
            },
            digest: None,
        };
        let java = read(bytes.get(..JAVA_LEN)?);
        // With a lower `timerPrecisionMs`, a part of the last second is still pending.
        let java = Self { read_time_ms: slot_of(java.read_time_ms), ..java };
        let ext = bytes
            .get(EXT..EXT + 24 + JAVA_LEN)
            .filter(|ext| ext[..8] == EXT_MAGIC && int(ext, 8) as u32 == crc32fast::hash(&ext[16..]));
        let Some(ext) = ext else {
            return Some(java).filter(|checkpoint| checkpoint.read_time_ms >= 0 && checkpoint.end < 1 << 62);
        };
        let skylark = Self { digest: Some(long(ext, 16) as u64), ..read(&ext[24..]) };
        let newer = |a: DataVersion, b: DataVersion| a.counter > b.counter && a.timestamp > b.timestamp;
        Some(if newer(java.version, skylark.version) { java } else { skylark })
    }
}

/// The range of positions that the timer log files cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// Size of a timer log file in bytes, or [`SEGMENT`] if no file exists yet.
    pub segment: u64,
    /// The timer log position at which the first file starts.
    pub first: u64,
    /// End of the last file.
    pub end: u64,
}

impl Extent {
    /// Encodes the timer log's file size, start and end as the result of [`TimerLoad::Extent`].
    pub fn encode(&self) -> Vec<u8> {
        [self.segment, self.first, self.end].iter().flat_map(|n| n.to_be_bytes()).collect()
    }

    /// Decodes the result of [`TimerLoad::Extent`].
    pub fn decode(bytes: &[u8]) -> Self {
        let [segment, first, end] = [0, 8, 16].map(|at| long(bytes, at) as u64);
        Self { segment, first, end }
    }
}

/// An in-memory timer log and wheel, for backends without files.
#[derive(Clone, Debug, Default)]
pub struct MemoryTimerFiles {
    log: Vec<u8>,
    wheel: OrdMap<u32, [u8; SLOT]>,
}

impl MemoryTimerFiles {
    pub fn save(&mut self, write: &TimerWrite) {
        let at = write.at as usize;
        if write.truncate {
            self.log.truncate(at);
        }
        if write.clear_wheel {
            self.wheel.clear();
        }
        self.log.resize(self.log.len().max(at + write.log.len()), 0);
        self.log[at..at + write.log.len()].copy_from_slice(&write.log);
        self.wheel.extend(write.slots.iter().copied());
    }

    pub fn load(&self, request: TimerLoad) -> Result<Vec<u8>, StoreError> {
        Ok(match request {
            TimerLoad::Extent => Extent { segment: SEGMENT, first: 0, end: self.log.len() as u64 }.encode(),
            TimerLoad::Log { at, len } => {
                let stored = self.log.get(at as usize..).unwrap_or_default();
                let mut out = stored[..len.min(stored.len())].to_vec();
                out.resize(len, 0);
                out
            }
            TimerLoad::Wheel { from, count } => {
                let mut out = vec![0; count as usize * SLOT];
                for (index, slot) in self.wheel.range(from..from + count) {
                    let at = (index - from) as usize * SLOT;
                    out[at..at + SLOT].copy_from_slice(slot);
                }
                out
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit() -> TimerLogUnit {
        let base_time_ms = 1_700_000_000_000;
        let at = LogPos(1 << 30);
        TimerLogUnit {
            prev: None,
            magic: DEFAULT,
            base_time_ms,
            delay: 60_000,
            at,
            size: 162,
            topic_hash: -1_784_167_150,
        }
    }

    #[test]
    fn any_flipped_bit_in_an_entry_is_detected() {
        // This test covers guarantee STO-2.
        let bytes = unit().encode();
        assert_eq!(TimerLogUnit::decode(&bytes), Some(unit()));
        for bit in 0..UNIT * 8 {
            let mut bad = bytes;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(TimerLogUnit::decode(&bad), None, "bit {bit}");
        }
    }

    #[test]
    fn full_file_ends_with_a_filler() {
        let mut out = Vec::new();
        assert_eq!((next_position(0, 200, &mut out), next_position(132, 200, &mut out), out.len()), (0, 132, 0));
        assert_eq!(next_position(160, 200, &mut out), 200);
        assert_eq!(out.len(), 40);
        assert_eq!(TimerLogUnit::decode(&out), None);
    }

    #[test]
    fn checkpoint_survives_corruption_of_either_copy() {
        let checkpoint = TimerCheckpoint {
            read_time_ms: 1_700_000_000_000,
            end: 5200,
            queue_offset: 99,
            version: DataVersion { state_version: 0, timestamp: 1_700_000_000_500, counter: 17 },
            digest: Some(7),
        };
        let bytes = checkpoint.encode();
        assert_eq!((bytes.len(), TimerCheckpoint::decode(&bytes)), (CHECKPOINT_LEN, Some(checkpoint)));
        // The checkpoint file stores its fields twice: in the Java broker's layout, and in Skylark's copy with a
        // checksum. If a bit flips in one copy, `decode` uses the other. Only Skylark's copy has `digest`, so the
        // comparison ignores that field.
        for bit in 0..CHECKPOINT_LEN * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let decoded = TimerCheckpoint::decode(&bad).expect("one copy is intact");
            assert_eq!(TimerCheckpoint { digest: checkpoint.digest, ..decoded }, checkpoint, "bit {bit}");
        }
        // Simulate a Java broker that overwrites the start of the file and leaves Skylark's older extension in place.
        // The decoder must return the Java broker's values.
        let version = DataVersion { state_version: 0, timestamp: 1_700_000_009_500, counter: 27 };
        let java =
            TimerCheckpoint { read_time_ms: 1_700_000_009_000, queue_offset: 120, version, digest: None, ..checkpoint };
        let mut overwritten = bytes;
        overwritten[..JAVA_LEN].copy_from_slice(&java.encode_java());
        assert_eq!(TimerCheckpoint::decode(&overwritten), Some(java));
        assert_eq!(TimerCheckpoint::decode(&overwritten[..JAVA_LEN - 1]), None);
    }
}
