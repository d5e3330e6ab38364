//! The flush trailer, which follows the last batch in the log and records how far the log was flushed when that batch
//! was written.
//!
//! ```text
//! 8 zeros | "SKYM" | own position, u64 | flushed, u64 | CRC-32 of the preceding bytes, u32      big-endian, 32 bytes
//! ```
//!
//! A file backend writes the trailer in the same system call as the batch, and the next batch overwrites it, so it
//! needs no extra flush. The recorded position was already flushed when the trailer was written, so an invalid record
//! below that position is corruption and not a torn tail (STO-3). For the same reason, a stale trailer that survives
//! later batches remains correct.
//!
//! A trailer never parses as a record. The Java broker reads size 0 and magic 0 and treats it as the end of the log.
//! The trailer is not part of the log and may be absent. The backend decides which batch gets a trailer, because only
//! the backend can determine that nothing has been written after that batch.

use skylark_core::ids::LogPos;

/// Size of a trailer, in bytes.
pub const TRAILER_LEN: usize = 32;
const ZEROS: usize = 8;
const PREFIX: [u8; 12] = *b"\0\0\0\0\0\0\0\0SKYM";

/// Encodes the flush trailer that is written at log position `at`, directly after a batch of records. `flushed` is the
/// position up to which the log was flushed when the batch's write was issued.
pub fn encode(at: LogPos, flushed: LogPos) -> [u8; TRAILER_LEN] {
    let mut out = [0; TRAILER_LEN];
    out[..12].copy_from_slice(&PREFIX);
    out[12..20].copy_from_slice(&at.0.to_be_bytes());
    out[20..28].copy_from_slice(&flushed.0.to_be_bytes());
    let checksum = crc32fast::hash(&out[..28]);
    out[28..].copy_from_slice(&checksum.to_be_bytes());
    out
}

/// Decodes the flush trailer at the start of `bytes`, which were read from log position `at`. A trailer records how far
/// the log was flushed. Returns that position, or `None` if there is no valid trailer.
pub fn decode(bytes: &[u8], at: LogPos) -> Option<LogPos> {
    let trailer = bytes.first_chunk::<TRAILER_LEN>()?;
    let long = |from: usize| trailer[from..].first_chunk().map(|b| u64::from_be_bytes(*b));
    let flushed = LogPos(long(20)?);
    (flushed <= at && *trailer == encode(at, flushed)).then_some(flushed)
}

/// The result of scanning the bytes after the last valid record of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TailScan {
    /// The highest flushed position found in any valid flush trailer. A flush trailer is a small marker after the end
    /// of the log. It records how far the log was flushed when the marker was written.
    pub flushed: LogPos,
    /// The position just after the last garbage byte, or 0 if there is no garbage. Garbage is any non-zero byte outside
    /// a valid trailer.
    pub garbage_end: LogPos,
}

impl TailScan {
    /// Searches `bytes`, which were read from log position `at`, for flush trailers and other non-zero data. Returns
    /// the number of bytes consumed. `last` means that no more data follows. Otherwise the next call must start with
    /// the unconsumed bytes.
    pub fn search(&mut self, bytes: &[u8], at: LogPos, last: bool) -> usize {
        let mut i = 0;
        while let Some(skip) = bytes[i..].iter().position(|b| *b != 0) {
            // Move to the first non-zero byte. A flush trailer starts with eight zeros, so check for one that starts
            // eight bytes before this byte.
            i += skip;
            let start = i
                .checked_sub(ZEROS)
                .filter(|start| PREFIX.starts_with(&bytes[*start..bytes.len().min(start + PREFIX.len())]));
            match start {
                Some(start) if start + TRAILER_LEN > bytes.len() && !last => return start,
                Some(start) if let Some(flushed) = decode(&bytes[start..], at.plus(start as u64)) => {
                    self.flushed = self.flushed.max(flushed);
                    i = start + TRAILER_LEN;
                }
                _ => {
                    i += 1;
                    self.garbage_end = at.plus(i as u64);
                }
            }
        }
        if last { bytes.len() } else { i.max(bytes.len().saturating_sub(ZEROS)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use skylark_core::record::{ScanResult, scan};

    #[test]
    fn trailer_is_valid_only_intact_at_its_own_position() {
        let trailer = encode(LogPos(1000), LogPos(900));
        assert_eq!(decode(&trailer, LogPos(1000)), Some(LogPos(900)));
        assert_eq!(decode(&trailer, LogPos(1001)), None);
        assert_eq!(
            decode(&encode(LogPos(1000), LogPos(1001)), LogPos(1000)),
            None,
            "the watermark cannot be after the trailer"
        );
        for bit in 0..8 * TRAILER_LEN {
            let mut bad = trailer;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&bad, LogPos(1000)), None, "bit {bit}");
        }
        assert_eq!(scan(&trailer, LogPos(1000)), ScanResult::Empty);
    }

    #[test]
    fn scan_separates_trailers_from_garbage_at_any_window_size() {
        let at = LogPos(500);
        let mut log = vec![0; 300];
        for start in [3, 100, 250] {
            log[start..start + TRAILER_LEN].copy_from_slice(&encode(at.plus(start as u64), LogPos(start as u64)));
        }
        let garbage: [(usize, &[u8]); 5] = [
            (0, b""),
            (141, b"\0\0\0\0\0\0\0\0SKYMSKYM"),
            (141, &encode(LogPos(1), LogPos(1))),
            (240, &[1]),
            (299, &[1]),
        ];
        for (start, bytes) in garbage {
            let mut log = log.clone();
            log[start..start + bytes.len()].copy_from_slice(bytes);
            for window in 33..=300 {
                let mut scan = TailScan::default();
                let mut from = 0;
                while from < log.len() {
                    let to = log.len().min(from + window);
                    from += scan.search(&log[from..to], at.plus(from as u64), to == log.len());
                }
                let end = (start + bytes.len()) as u64;
                let garbage_end = if bytes.is_empty() { LogPos(0) } else { at.plus(end) };
                assert_eq!(scan, TailScan { flushed: LogPos(250), garbage_end }, "{start}, window {window}");
            }
        }
    }
}
