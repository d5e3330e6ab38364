//! The checkpoint file, which records how far the log is flushed and how far the ConsumeQueue files are valid.
//!
//! The file (`checkpoint`, 4096 bytes) has the same size and the same five leading 64-bit fields as Apache RocketMQ's,
//! so a Java broker can open the store directory. Skylark's additional fields are at the end of the file, and the known
//! corrupt log ranges are in the middle. One checksum covers all 4096 bytes. A Java broker that writes to the file
//! invalidates the checksum, and recovery then ignores the file and scans the whole log. Recovery also ignores a
//! version 1 checkpoint, which has no ConsumeQueue digest.

use core::ops::Range;

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::time::Unix;

use super::corruption::{self, CorruptRange};
use super::light::LightCheckpoint;

/// Size of the file, in bytes.
pub const CHECKPOINT_LEN: usize = 4096;
/// Byte range of the index timestamp.
const INDEX_TIME: Range<usize> = 16..24;
/// Offset of Skylark's extension fields.
const EXT: usize = CHECKPOINT_LEN - 64;
/// Byte offset in the checkpoint file of the list of corrupt log ranges. Each range takes 16 bytes.
const CORRUPT_RANGES: usize = 1024;
const MAGIC: [u8; 8] = *b"SKYLARK\0";
/// The format version that a broker without Raft writes.
pub const VERSION: u32 = 2;
/// The format version that a Raft node writes. Releases without Raft reject it, because they would treat the
/// uncommitted tail of the log as committed. Releases that write version 3 reject it too, because they cannot decode
/// the metadata changes in the entry markers.
const RAFT_VERSION: u32 = 4;
/// The format version of a store that has had a light queue. Earlier releases would not maintain the light index.
const LIGHT_VERSION: u32 = 5;
/// The format version of a Raft node that has had a light queue.
const RAFT_LIGHT_VERSION: u32 = 6;
/// The version that replaces each of the others once a store has had kept records, which earlier releases would not serve.
const KEPT_VERSIONS: [(u32, u32); 4] = [(VERSION, 7), (RAFT_VERSION, 8), (LIGHT_VERSION, 9), (RAFT_LIGHT_VERSION, 10)];

/// The content of a checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// Store time of the last flushed message, in ms. Java: `physicMsgTimestamp`.
    pub log_time_ms: i64,
    /// Store time of the last message whose ConsumeQueue entry is on disk, in ms. Java: `logicsMsgTimestamp`.
    pub queues_time_ms: i64,
    /// The log is flushed up to this position. An invalid record below it is corruption, and one above it is a torn
    /// tail (STO-3).
    pub flushed: LogPos,
    /// The ConsumeQueue entries of all messages below this log position are flushed. It is a record boundary, and never
    /// exceeds `flushed`. Java: `confirmPhyOffset`.
    pub queues: LogPos,
    /// A hash of where each ConsumeQueue ended at log position `queues` (see `ConsumeQueues::digest`). Recovery uses it
    /// to detect a missing queue, an extra queue, or corruption in a queue's last entries.
    pub digest: u64,
    /// Whether the broker is a Raft node.
    pub raft: bool,
    /// The state of the light index at log position `queues`, if the store has ever had a light queue.
    pub light: Option<LightCheckpoint>,
    /// The deduplication window starts this many bytes before `queues`. A release without a window writes 0.
    pub dedup_bytes: u64,
}

/// The result of decoding a checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckpointFile {
    /// A valid checkpoint, with the known corrupt log ranges.
    Valid(Checkpoint, Vec<CorruptRange>),
    /// The file is missing, corrupt, in an older format, or was last written by a Java broker. Recovery must not rely
    /// on it.
    Unknown,
    /// A newer release wrote the file, in this format version. The store must not be modified (STO-7).
    UnsupportedVersion(u32),
}

impl Checkpoint {
    /// Encodes the checkpoint file, including as many of the corrupt ranges as fit.
    pub fn encode(&self, corrupt: &[CorruptRange]) -> Vec<u8> {
        let mut out = vec![0; CHECKPOINT_LEN];
        out[..8].copy_from_slice(&self.log_time_ms.to_be_bytes());
        out[8..16].copy_from_slice(&self.queues_time_ms.to_be_bytes());
        out[32..40].copy_from_slice(&self.queues.0.to_be_bytes());
        out[EXT..EXT + 8].copy_from_slice(&MAGIC);
        let version = match (self.raft, self.light.is_some()) {
            (false, false) => VERSION,
            (true, false) => RAFT_VERSION,
            (false, true) => LIGHT_VERSION,
            (true, true) => RAFT_LIGHT_VERSION,
        };
        out[EXT + 8..EXT + 12].copy_from_slice(&version.to_be_bytes());
        let LightCheckpoint { start, replay_from, end } = self.light.unwrap_or_default();
        out[EXT + 32..EXT + 56].copy_from_slice([start, replay_from, end].map(u64::to_be_bytes).as_flattened());
        out[EXT + 16..EXT + 24].copy_from_slice(&self.flushed.0.to_be_bytes());
        out[EXT + 24..EXT + 32].copy_from_slice(&self.digest.to_be_bytes());
        out[EXT + 56..].copy_from_slice(&self.dedup_bytes.to_be_bytes());
        for (slot, corrupt) in
            out[CORRUPT_RANGES..].as_chunks_mut::<16>().0.iter_mut().zip(corrupt.iter().take(corruption::MAX_RANGES))
        {
            slot[..8].copy_from_slice(&corrupt.at.0.to_be_bytes());
            slot[8..].copy_from_slice(&corrupt.len.to_be_bytes());
        }
        update_checksum(&mut out);
        out
    }

    /// Decodes the content of a checkpoint file.
    pub fn decode(bytes: &[u8]) -> CheckpointFile {
        let Some(ext) = bytes.get(EXT..CHECKPOINT_LEN).filter(|_| bytes.len() == CHECKPOINT_LEN) else {
            return CheckpointFile::Unknown;
        };
        if ext[..8] != MAGIC {
            return CheckpointFile::Unknown;
        }
        let word = |at: usize| ext[at..].first_chunk().map_or(0, |b| u32::from_be_bytes(*b));
        let long = |part: &[u8], at: usize| part[at..].first_chunk().map_or(0, |b| u64::from_be_bytes(*b));
        if word(12) != checksum(bytes) {
            return CheckpointFile::Unknown;
        }
        let version = KEPT_VERSIONS.iter().find(|(_, kept)| *kept == word(8)).map_or(word(8), |(plain, _)| *plain);
        let raft = version > VERSION && version != LIGHT_VERSION;
        if version > RAFT_LIGHT_VERSION {
            return CheckpointFile::UnsupportedVersion(word(8));
        }
        let light = LightCheckpoint { start: long(ext, 32), replay_from: long(ext, 40), end: long(ext, 48) };
        let checkpoint = Self {
            log_time_ms: long(bytes, 0) as i64,
            queues_time_ms: long(bytes, 8) as i64,
            flushed: LogPos(long(ext, 16)),
            queues: LogPos(long(bytes, 32)),
            digest: long(ext, 24),
            raft,
            light: (version >= LIGHT_VERSION).then_some(light),
            dedup_bytes: long(ext, 56),
        };
        let is_light_valid = light.start.max(light.replay_from) <= light.end && light.end < 1 << 62;
        if version >= VERSION && checkpoint.queues <= checkpoint.flushed && is_light_valid {
            let slots = bytes[CORRUPT_RANGES..].as_chunks::<16>().0.iter().take(corruption::MAX_RANGES);
            let mut list = Vec::new();
            for slot in slots {
                corruption::add(&mut list, CorruptRange { at: LogPos(long(slot, 0)), len: long(slot, 8) });
            }
            CheckpointFile::Valid(checkpoint, list)
        } else {
            CheckpointFile::Unknown
        }
    }
}

/// Returns an encoded checkpoint in the format of a store with light queues, or `None` if it already has that format.
/// An invalid checkpoint is replaced with one that makes recovery scan the whole log.
pub fn upgrade(bytes: &[u8], raft: bool) -> Option<Vec<u8>> {
    let (checkpoint, corrupt) = match Checkpoint::decode(bytes) {
        CheckpointFile::Valid(Checkpoint { light: Some(_), .. }, _) => return None,
        CheckpointFile::Valid(checkpoint, corrupt) => (checkpoint, corrupt),
        _ => (Checkpoint { digest: u64::MAX, raft, ..Checkpoint::default() }, Vec::new()),
    };
    let mut upgraded = Checkpoint { light: Some(LightCheckpoint::default()), ..checkpoint }.encode(&corrupt);
    set_index_time(&mut upgraded, index_time(bytes));
    Some(upgraded)
}

/// Returns an encoded checkpoint in the format of a store with kept records. An invalid checkpoint is replaced as in
/// [`upgrade`].
pub fn with_kept_format(bytes: &[u8]) -> Vec<u8> {
    let mut out = match Checkpoint::decode(bytes) {
        CheckpointFile::Valid(checkpoint, corrupt) => checkpoint.encode(&corrupt),
        _ => Checkpoint { digest: u64::MAX, ..Checkpoint::default() }.encode(&[]),
    };
    let version = &mut out[EXT + 8..EXT + 12];
    if let Some((_, kept)) = KEPT_VERSIONS.iter().find(|(plain, _)| *version == plain.to_be_bytes()) {
        version.copy_from_slice(&kept.to_be_bytes());
    }
    set_index_time(&mut out, index_time(bytes));
    out
}

/// Reads the index timestamp from an encoded checkpoint (Java: `indexMsgTimestamp`). It is the store time of the last
/// message in the index files that are full and flushed. After a crash, the Java broker deletes newer index files.
pub fn index_time(bytes: &[u8]) -> Unix {
    Unix(bytes.get(INDEX_TIME).and_then(|b| b.first_chunk()).map_or(0, |b| i64::from_be_bytes(*b)))
}

/// Sets the index timestamp in an encoded checkpoint. Only the storage backend knows this time.
pub fn set_index_time(bytes: &mut [u8], time: Unix) {
    if bytes.len() == CHECKPOINT_LEN {
        bytes[INDEX_TIME].copy_from_slice(&time.0.to_be_bytes());
        update_checksum(bytes);
    }
}

/// Updates the checksum of an encoded checkpoint. The checksum has the same offset in every format version and covers
/// the rest of the file, so a corrupt version field is not mistaken for a newer format.
pub fn update_checksum(bytes: &mut [u8]) {
    let crc = checksum(bytes);
    bytes[EXT + 12..EXT + 16].copy_from_slice(&crc.to_be_bytes());
}

/// Returns the CRC-32 of the whole file, excluding the checksum field.
fn checksum(bytes: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&bytes[..EXT + 12]);
    crc.update(&bytes[EXT + 16..]);
    crc.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Checkpoint {
        Checkpoint {
            log_time_ms: 1_700_000_000_123,
            queues_time_ms: 1_700_000_000_100,
            flushed: LogPos(5000),
            queues: LogPos(4000),
            digest: 17,
            raft: false,
            light: None,
            dedup_bytes: 0,
        }
    }

    fn corrupt_ranges() -> Vec<CorruptRange> {
        (0..corruption::MAX_RANGES as u64).map(|n| CorruptRange { at: LogPos(100 * n), len: n % 50 + 1 }).collect()
    }

    #[test]
    fn round_trips_with_java_compatible_layout() {
        let bytes = sample().encode(&corrupt_ranges());
        assert_eq!(bytes.len(), CHECKPOINT_LEN);
        assert_eq!(bytes[0..8], 1_700_000_000_123_i64.to_be_bytes());
        assert_eq!(bytes[8..16], 1_700_000_000_100_i64.to_be_bytes());
        assert_eq!(bytes[16..32], [0; 16]);
        assert_eq!(bytes[32..40], 4000_i64.to_be_bytes());
        assert_eq!(Checkpoint::decode(&bytes), CheckpointFile::Valid(sample(), corrupt_ranges()));
        let mut with_index_time = bytes.clone();
        set_index_time(&mut with_index_time, Unix(1_700_000_000_050));
        assert_eq!(with_index_time[16..24], 1_700_000_000_050_i64.to_be_bytes());
        assert_eq!(
            (index_time(&with_index_time), index_time(&bytes), index_time(&[])),
            (Unix(1_700_000_000_050), Unix(0), Unix(0))
        );
        assert_eq!(Checkpoint::decode(&with_index_time), CheckpointFile::Valid(sample(), corrupt_ranges()));
    }

    #[test]
    fn only_a_store_with_light_queues_has_a_higher_version() {
        let light = Some(LightCheckpoint { start: 1, replay_from: 2, end: 3 });
        for (raft, light, version) in [(false, None, 2), (true, None, 4), (false, light, 5), (true, light, 6)] {
            let checkpoint = Checkpoint { raft, light, ..sample() };
            let bytes = checkpoint.encode(&corrupt_ranges());
            assert_eq!(bytes[EXT + 8..EXT + 12], [0, 0, 0, version]);
            assert_eq!(Checkpoint::decode(&bytes), CheckpointFile::Valid(checkpoint, corrupt_ranges()));
            let upgraded = Checkpoint { light: Some(LightCheckpoint::default()), ..checkpoint };
            assert_eq!(upgrade(&bytes, raft), light.is_none().then(|| upgraded.encode(&corrupt_ranges())));
        }
        assert_eq!(upgrade(&[], true).expect("a new checkpoint")[EXT + 8..EXT + 12], [0, 0, 0, 6]);
    }

    #[test]
    fn any_corrupt_byte_is_detected() {
        // STO-2, STO-3: a corrupt checkpoint is never trusted.
        let bytes = sample().encode(&corrupt_ranges());
        for at in (0..CHECKPOINT_LEN).step_by(7).chain(0..40).chain(EXT..CHECKPOINT_LEN) {
            let mut bad = bytes.clone();
            bad[at] ^= 0x10;
            let decoded = Checkpoint::decode(&bad);
            assert!(!matches!(decoded, CheckpointFile::Valid(..)), "byte {at}: {decoded:?}");
        }
        assert_eq!(Checkpoint::decode(&bytes[..CHECKPOINT_LEN - 1]), CheckpointFile::Unknown);
        assert_eq!(Checkpoint::decode(&[0; CHECKPOINT_LEN]), CheckpointFile::Unknown);
    }

    #[test]
    fn java_writes_and_other_format_versions_are_detected() {
        let mut java = sample().encode(&corrupt_ranges());
        java[0..8].copy_from_slice(&1_800_000_000_000_i64.to_be_bytes());
        assert_eq!(Checkpoint::decode(&java), CheckpointFile::Unknown);
        let mut newer = sample().encode(&corrupt_ranges());
        newer[EXT + 8..EXT + 12].copy_from_slice(&11_u32.to_be_bytes());
        assert_eq!(
            Checkpoint::decode(&newer),
            CheckpointFile::Unknown,
            "a corrupt version field is not a newer format"
        );
        update_checksum(&mut newer);
        assert_eq!(Checkpoint::decode(&newer), CheckpointFile::UnsupportedVersion(11));
        let raft_node = Checkpoint { raft: true, ..sample() };
        assert_eq!(raft_node.encode(&[])[EXT + 8..EXT + 12], [0, 0, 0, 4], "earlier releases must reject this version");
        assert_eq!(Checkpoint::decode(&raft_node.encode(&[])), CheckpointFile::Valid(raft_node, Vec::new()));
        newer[EXT + 8..EXT + 12].copy_from_slice(&1_u32.to_be_bytes());
        update_checksum(&mut newer);
        assert_eq!(Checkpoint::decode(&newer), CheckpointFile::Unknown, "an older format is not trusted");
    }
}
