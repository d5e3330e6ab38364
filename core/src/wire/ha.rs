//! The master-slave replication protocol, which runs on a dedicated connection. Java: `DefaultHAService`.
//!
//! The slave reports the end of its log as an 8-byte offset, and its first report selects the start position. The
//! master sends log data as position, length and bytes. An empty chunk is a heartbeat. The protocol has no magic
//! number, checksum or version, so any peer that can reach the port is trusted.
//!
//! Raft nodes use the same kind of port. Each node sends on connections that it opened, in frames that do start with a
//! magic number (see `skylark_broker::raft_frame`).

use super::WireError;
use crate::ids::LogPos;
use crate::prelude::*;

/// Whether this build decodes replication frames and Raft markers. The npm client omits them to stay small.
pub const HAS_REPLICATION: bool = cfg!(feature = "server");

/// Skylark's own request code for removing a node from a Raft group.
pub const REMOVE_MEMBER: i32 = 190_001;
/// Skylark's own request code for adding a node to a Raft group.
pub const ADD_MEMBER: i32 = 190_002;

/// Maximum size in bytes of a chunk of log data to send. Java: `haTransferBatchSize`.
pub const TRANSFER_BYTES: usize = 32 << 10;
/// Maximum size in bytes of a received chunk of log data. Matches the read buffer of Java's slaves.
const MAX_CHUNK_BYTES: usize = 4 << 20;
/// Size of a slave's offset report.
const REPORT_BYTES: usize = 8;
/// Size of the header before a chunk of log data.
const HEADER_BYTES: usize = 12;
/// The magic number that starts a Raft frame, followed by a 4-byte content length. No realistic log offset starts with
/// these bytes, so a Raft frame cannot be confused with a slave's offset report or a master's log data.
pub const RAFT_MAGIC: &[u8; 4] = b"RAFT";
/// Size of the magic number and the content length at the start of a Raft frame.
pub const RAFT_HEADER_BYTES: usize = 8;
/// Maximum size in bytes of an encoded Raft envelope. The largest Raft entry must fit: about 1 MiB of records, one more
/// record of the maximum size, and the filler at the end of a segment.
pub const MAX_RAFT_BYTES: usize = 64 << 20;

/// A frame on a replication connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicationFrame<'a> {
    /// Slave to master: the end offset of the slave's log.
    SlaveOffset(i64),
    /// Master to slave: a chunk of the master's log.
    LogData {
        /// The physical offset of the chunk.
        at: i64,
        /// The log bytes. Empty for a heartbeat.
        bytes: &'a [u8],
    },
    /// An encoded `RaftEnvelope` from a peer in the same Raft group.
    Raft(&'a [u8]),
}

/// Splits the bytes read from a replication connection into frames.
#[derive(Debug)]
pub struct ReplicationDecoder {
    to_master: bool,
    /// The start and end of each frame in the read buffer.
    frames: Vec<(usize, usize)>,
}

impl ReplicationDecoder {
    /// Creates a decoder. `to_master` is `true` if the incoming bytes are addressed to a master or Raft node, and
    /// `false` on a slave.
    pub const fn new(to_master: bool) -> Self {
        Self { to_master, frames: Vec::new() }
    }

    /// Finds all complete frames at the start of `buf` and returns their total length. Of several offset reports, only
    /// the last is kept.
    pub fn split(&mut self, buf: &[u8]) -> Result<usize, WireError> {
        self.frames.clear();
        if buf.starts_with(&RAFT_MAGIC[..buf.len().min(RAFT_MAGIC.len())]) {
            return self.split_raft(buf);
        }
        if self.to_master {
            let end = buf.len() / REPORT_BYTES * REPORT_BYTES;
            self.frames.extend(end.checked_sub(REPORT_BYTES).map(|at| (at, end)));
            return Ok(end);
        }
        let mut at = 0;
        while let Some((_, len)) = chunk_header(&buf[at..]) {
            let end =
                usize::try_from(len).ok().filter(|len| *len <= MAX_CHUNK_BYTES).map(|len| at + HEADER_BYTES + len);
            let Some(end) = end else {
                return Err(WireError::TooLong { item: "log data chunk", max: MAX_CHUNK_BYTES });
            };
            if end > buf.len() {
                break;
            }
            self.frames.push((at, end));
            at = end;
        }
        Ok(at)
    }

    fn split_raft(&mut self, buf: &[u8]) -> Result<usize, WireError> {
        let mut at = 0;
        while let Some((header, rest)) = buf[at..].split_first_chunk::<RAFT_HEADER_BYTES>() {
            let len = u32::from_be_bytes([header[4], header[5], header[6], header[7]]) as usize;
            if !header.starts_with(RAFT_MAGIC) {
                return Err(WireError::Malformed { item: "Raft frame", at });
            }
            if len > MAX_RAFT_BYTES {
                return Err(WireError::TooLong { item: "Raft frame", max: MAX_RAFT_BYTES });
            }
            if len > rest.len() {
                break;
            }
            self.frames.push((at, at + header.len() + len));
            at += header.len() + len;
        }
        Ok(at)
    }

    /// Returns the number of frames that the last [`Self::split`] found.
    pub fn len(&self) -> usize {
        self.frames.len()
    }

    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Returns the frame at `index`. `buf` must be the buffer that was split.
    pub fn get<'a>(&self, index: usize, buf: &'a [u8]) -> Option<ReplicationFrame<'a>> {
        let (from, to) = *self.frames.get(index)?;
        let bytes = buf.get(from..to)?;
        if bytes.starts_with(RAFT_MAGIC) {
            return bytes.get(RAFT_HEADER_BYTES..).map(ReplicationFrame::Raft);
        }
        if self.to_master {
            return bytes.first_chunk().map(|at| ReplicationFrame::SlaveOffset(i64::from_be_bytes(*at)));
        }
        let (at, _) = chunk_header(bytes)?;
        Some(ReplicationFrame::LogData { at, bytes: &bytes[HEADER_BYTES..] })
    }
}

fn chunk_header(bytes: &[u8]) -> Option<(i64, i32)> {
    let (at, rest) = bytes.split_first_chunk()?;
    Some((i64::from_be_bytes(*at), i32::from_be_bytes(*rest.first_chunk()?)))
}

/// Encodes a Raft frame. The `write` callback appends the payload after the frame header.
#[cfg(feature = "server")]
pub fn encode_raft(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::from(RAFT_MAGIC);
    out.extend_from_slice(&[0; 4]);
    write(&mut out);
    let len = (out.len() - RAFT_HEADER_BYTES) as u32;
    out[4..8].copy_from_slice(&len.to_be_bytes());
    out
}

/// Encodes a slave's report of its log end.
pub fn encode_slave_offset(end: LogPos) -> Vec<u8> {
    end.0.to_be_bytes().into()
}

/// Encodes a chunk of log data that starts at position `at`.
pub fn encode_log_data(at: LogPos, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER_BYTES + bytes.len());
    out.extend_from_slice(&at.0.to_be_bytes());
    out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_is_independent_of_read_boundaries() {
        let sent = [(0, &b""[..]), (0, b"abc"), (3, b"d"), (1 << 40, b"")];
        let stream: Vec<u8> = sent.iter().flat_map(|(at, bytes)| encode_log_data(LogPos(*at), bytes)).collect();
        for step in 1..=stream.len() {
            let mut decoder = ReplicationDecoder::new(false);
            let mut buf = Vec::new();
            let mut received = Vec::new();
            for part in stream.chunks(step) {
                buf.extend_from_slice(part);
                let used = decoder.split(&buf).expect("valid stream");
                for n in 0..decoder.len() {
                    let Some(ReplicationFrame::LogData { at, bytes }) = decoder.get(n, &buf) else {
                        panic!("expected log data")
                    };
                    received.push((at as u64, bytes.to_vec()));
                }
                buf.drain(..used);
            }
            assert!(buf.is_empty() && received.iter().map(|(at, bytes)| (*at, &bytes[..])).eq(sent), "{step}");
        }
    }

    #[test]
    fn only_last_complete_offset_report_is_kept() {
        let mut decoder = ReplicationDecoder::new(true);
        let bytes: Vec<u8> = [3, 4].map(|end| encode_slave_offset(LogPos(end))).concat();
        assert_eq!(decoder.split(&bytes[..7]), Ok(0));
        assert_eq!((decoder.len(), decoder.split(&bytes[..15])), (0, Ok(8)));
        assert_eq!(decoder.get(0, &bytes), Some(ReplicationFrame::SlaveOffset(3)));
        assert_eq!((decoder.split(&bytes), decoder.len()), (Ok(16), 1));
        assert_eq!(decoder.get(0, &bytes), Some(ReplicationFrame::SlaveOffset(4)));
    }

    #[test]
    fn invalid_length_fails_before_data_arrives_sec_8() {
        for len in [MAX_CHUNK_BYTES as i32 + 1, -1, i32::MIN] {
            let header = [&0_u64.to_be_bytes()[..], &len.to_be_bytes()].concat();
            assert!(ReplicationDecoder::new(false).split(&header).is_err(), "{len}");
        }
    }
}
