//! Extracts index keys from records: the `UNIQ_KEY` property and each space-separated word of `KEYS`.
//!
//! As in Apache RocketMQ, half messages are indexed and rolled-back messages are not. Record checksums are not verified
//! here, because the caller of a lookup verifies each record that it reads.

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::record::properties::SystemProperties;
use skylark_core::record::{Record, extend_java_hash, java_hash, sys_flag};
use skylark_core::time::Unix;

use super::IndexKey;
use crate::recovery::check::{Probe, next_candidate, probe_unverified};

/// A record that claims to be larger than this many bytes is treated as invalid.
const MAX_RECORD_SIZE: usize = 64 << 20;

/// Returns the hash of a key: the absolute value of Java's `String.hashCode` of `topic#key`.
pub fn hash(topic: &str, key: &str) -> u32 {
    finish(extend_java_hash(prefix(topic), key))
}

/// Returns the hash of `topic#`, from which the hashes of the topic's keys are computed.
pub fn prefix(topic: &str) -> i32 {
    extend_java_hash(java_hash(topic), "#")
}

/// Returns the absolute value of `hash`, or 0 for `i32::MIN`, as the Java broker does.
fn finish(hash: i32) -> u32 {
    hash.checked_abs().unwrap_or(0) as u32
}

/// Calls `each` for every key of a record: first the unique key, then each word of `KEYS`. The second argument is
/// `true` for the unique key.
fn for_each_key<'a>(flags: i32, properties: &SystemProperties<'a>, mut each: impl FnMut(&'a str, bool)) {
    if flags & sys_flag::TRANSACTION == sys_flag::TRANSACTION_ROLLBACK {
        return;
    }
    if let Some(key) = properties.unique_key {
        each(key, true);
    }
    if let Some(keys) = properties.keys {
        keys.split(' ').filter(|word| !word.is_empty()).for_each(|word| each(word, false));
    }
}

/// Returns whether `record` is in `topic` and has `key`. If `unique` is set, only `UNIQ_KEY` is compared.
pub fn matches(record: &Record<'_>, topic: &str, key: &str, unique: bool) -> bool {
    let properties = SystemProperties::parse(record.properties);
    let mut found = false;
    for_each_key(record.sys_flag, &properties, |other, is_unique| found |= other == key && (is_unique || !unique));
    found && record.topic == topic
}

/// The position at which a scan of a log range stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanProgress {
    /// The log position at which to continue. Everything before it has been scanned. It is never less than the position
    /// at which the scan started.
    pub next: LogPos,
    /// Minimum number of bytes to read at `next`, because the previous read ended inside a record. 0 means no minimum.
    pub needed: usize,
}

/// Calls `each` for every record in `bytes`, which were read from position `at` of a log with `segment`-byte segments.
/// Invalid bytes are skipped up to the next record. `is_last` means that no more bytes follow.
pub fn scan_records(
    bytes: &[u8],
    at: LogPos,
    segment: u64,
    is_last: bool,
    mut each: impl FnMut(&Record<'_>),
) -> ScanProgress {
    let mut i = 0;
    while i < bytes.len() {
        let pos = at.plus(i as u64);
        let rest = segment - pos.0 % segment;
        match probe_unverified(&bytes[i..], pos, rest) {
            Probe::Record(record) => {
                each(&record);
                i += record.size();
            }
            Probe::Filler => return ScanProgress { next: pos.plus(rest), needed: 0 },
            Probe::NeedMore(needed) if !is_last && needed <= MAX_RECORD_SIZE => {
                return ScanProgress { next: pos, needed };
            }
            _ => {
                let rest = &bytes[i..bytes.len().min(i + rest as usize)];
                i += next_candidate(rest);
            }
        }
    }
    ScanProgress { next: at.plus(i as u64), needed: 0 }
}

/// Appends the keys of `record` to `out`.
pub fn push(record: &Record<'_>, out: &mut Vec<IndexKey>) {
    add(
        prefix(record.topic),
        record.sys_flag,
        &SystemProperties::parse(record.properties),
        (record.position, record.stored_at),
        out,
    );
}

/// Appends the keys of a record to `out`, given its topic's [`prefix`], system flags and properties.
#[inline]
pub fn add(
    prefix: i32,
    flags: i32,
    properties: &SystemProperties<'_>,
    (at, stored): (LogPos, Unix),
    out: &mut Vec<IndexKey>,
) {
    for_each_key(flags, properties, |key, _| {
        out.push(IndexKey { hash: finish(extend_java_hash(prefix, key)), at, stored });
    });
}
