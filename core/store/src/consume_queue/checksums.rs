//! Checksums of the ConsumeQueue files: one per page, and one digest that covers all queues.
//!
//! A page is 512 entries. Its checksum is the CRC-32 of its written entries only, so the checksum is also defined for a
//! queue that starts in the middle of a page. A checksum of 0 means unknown, which allows a checksum file to be sparse.
//!
//! The digest is the wrapping sum of one hash per queue, [`digest_term`]. An append changes only one of these hashes,
//! so updating the digest takes constant time.

use skylark_core::ids::QueueOffset;

use super::UNIT;

/// Extends a page checksum with the encoded entries in `units`, skipping unwritten ones. An empty page has checksum 0.
pub fn extend(checksum: u32, units: &[u8]) -> u32 {
    let written = |unit: &&[u8; UNIT]| **unit != [0; UNIT];
    units.as_chunks::<UNIT>().0.iter().filter(written).fold(checksum, extend_one)
}

/// Extends a page checksum with one written entry.
pub fn extend_one(checksum: u32, unit: &[u8; UNIT]) -> u32 {
    let mut crc = crc32fast::Hasher::new_with_initial(checksum);
    crc.update(unit);
    crc.finalize()
}

/// Returns the FNV-1a hash of a topic name.
pub fn hash_topic(topic: &str) -> u64 {
    topic.bytes().fold(0xCBF2_9CE4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01B3))
}

/// Returns one queue's contribution to the digest, a checksum over all queues that is the sum of these values.
///
/// Hashes the queue's topic, id, end offset (`max`) and `open_crc`. `open_crc` is the checksum of the queue's last,
/// partly filled page.
pub fn digest_term(topic_hash: u64, queue_id: u32, max: QueueOffset, open_crc: u32) -> u64 {
    if max == 0 {
        return 0;
    }
    let mut x = topic_hash ^ (u64::from(queue_id) << 32 | u64::from(open_crc)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    x = (x ^ x >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9).wrapping_add(max);
    x = (x ^ x >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ x >> 31
}
