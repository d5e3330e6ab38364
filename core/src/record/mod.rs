//! The message format, which is stored in the CommitLog and sent to consumers unchanged.
//!
//! [`NewRecord`] encodes a record, [`Record`] decodes one, and [`scan`] reads a log that may have a torn tail. A record
//! has a CRC of its body. By default, its last property is a second CRC over the whole record, so that corruption in
//! any field is detected (STO-2).
//!
//! Submodules cover message properties (`properties`), batch bodies (`batch`), client-generated message ids
//! (`unique_key`), delays (`delay`), the sources of delivered messages (`delivery`) and Raft entry markers
//! (`raft_marker`). ConsumeQueue entries are in `store::consume_queue`.
//!
//! Invariants: every field of a record that passed [`Record::parse`] is readable without further errors, and no input
//! causes a panic (SEC-14, SEC-16).

pub mod batch;
pub mod compression;
pub mod decode;
pub mod delay;
mod deletion;
pub mod delivery;
pub mod encode;
pub mod failure;
pub mod properties;
pub mod raft_marker;
pub mod reserved;
pub mod unique_key;

pub use crate::wire::id::{crc, extend_java_hash, java_hash, offset_id, parse_offset_id, write_offset_id};
pub use decode::{
    FILLER_MAGIC, MAGIC_V1, MAGIC_V2, Record, RecordError, ScanResult, header_matches, is_stray, queue_offset, scan,
};
pub use delay::{DelayLevels, SCHEDULE_TOPIC, TIMER_TOPIC};
pub use encode::NewRecord;

/// Upper limit in bytes for the body of a message or of a whole batch, regardless of settings. A body of this size fits
/// in a frame together with its properties.
pub const MAX_BODY: usize = 15 << 20;
/// Maximum size of the encoded properties in bytes, including those that the broker adds.
pub const MAX_PROPERTIES: usize = 32_767;
/// Maximum length of a record's topic name in bytes.
pub const MAX_TOPIC: usize = 255;

/// Bits of a message's `sysFlag`.
pub mod sys_flag {
    /// The body is compressed. Bits 8 to 10 select the algorithm.
    pub const COMPRESSED: i32 = 0x1;
    /// The message has multiple tags.
    pub const MULTI_TAGS: i32 = 0x2;
    /// Mask for the transaction state.
    pub const TRANSACTION: i32 = 0xC;
    /// A half message.
    pub const TRANSACTION_PREPARED: i32 = 0x4;
    /// A committed transactional message.
    pub const TRANSACTION_COMMIT: i32 = 0x8;
    /// A rolled-back transactional message.
    pub const TRANSACTION_ROLLBACK: i32 = 0xC;
    /// The born host is an IPv6 address.
    pub const BORN_V6: i32 = 0x10;
    /// The store host is an IPv6 address.
    pub const STORE_V6: i32 = 0x20;
    /// The record contains a batch that the client must unwrap.
    pub const NEED_UNWRAP: i32 = 0x40;
    /// The record contains a batch.
    pub const INNER_BATCH: i32 = 0x80;
    /// Mask for the compression algorithm: 0 or [`ZLIB`] for zlib, 0x100 for LZ4, 0x200 for Zstandard.
    pub const COMPRESSION: i32 = 0x700;
    /// The zlib compression algorithm.
    pub const ZLIB: i32 = 0x300;
    /// The value of [`COMPRESSION`] for an LZ4 frame.
    pub const LZ4: i32 = 0x100;
    /// The value of [`COMPRESSION`] for Zstandard.
    pub const ZSTD: i32 = 0x200;
}

/// Returns the tag code of a ConsumeQueue entry: the tag's Java hash, sign-extended, or 0 if there is no tag.
pub fn tag_code(tags: Option<&str>) -> i64 {
    tags.map_or(0, |tags| i64::from(java_hash(tags)))
}
