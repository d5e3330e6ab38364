//! The messages with which a replica copies the parts of its master or leader.

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;

use super::PartId;
use crate::light::block::{Fields, put_all};

/// Maximum number of bytes of a part in one message.
pub const MAX_CHUNK: usize = 4 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transfer<'a> {
    /// Asks for [`Self::Parts`]. `digest` describes the replica's own parts.
    List { digest: u64 },
    /// The parts that belong to a log that starts at `start`. The list is empty if the request had the same digest.
    /// `is_keeping` is whether the next deletion may add parts.
    Parts { start: LogPos, is_keeping: bool, digest: u64, parts: Vec<PartId> },
    /// Asks for [`Self::Chunk`].
    Read { part: PartId, offset: usize, len: usize },
    /// Bytes of a part, or none if the sender cannot read it.
    Chunk { part: PartId, offset: usize, bytes: &'a [u8] },
    /// Reports that the receiver's copy of a part arrived corrupt. The response is a [`Self::Chunk`] at the part's end.
    /// Earlier releases ignore or refuse this message.
    Verify { part: PartId },
    /// Asks a master for the next offsets of the queues that retention has emptied. Earlier releases refuse this message.
    EmptyQueues,
}

impl<'a> Transfer<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::List { digest } => put_all(&mut out, &[0, *digest]),
            Self::Parts { start, is_keeping, digest, parts } => {
                put_all(&mut out, &[1, start.0, (*is_keeping).into(), *digest]);
                for part in parts {
                    put_all(&mut out, &part.numbers());
                }
            }
            Self::Read { part, offset, len } => {
                put_all(&mut out, &[2, *offset as u64, *len as u64]);
                put_all(&mut out, &part.numbers());
            }
            Self::Chunk { part, offset, bytes } => {
                put_all(&mut out, &[3, *offset as u64]);
                put_all(&mut out, &part.numbers());
                out.extend_from_slice(bytes);
            }
            Self::EmptyQueues => put_all(&mut out, &[5, 0]),
            Self::Verify { part } => {
                put_all(&mut out, &[4, 0]);
                put_all(&mut out, &part.numbers());
            }
        }
        out
    }

    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let fields = &mut Fields(bytes);
        let part = |fields: &mut Fields<'_>| PartId::from_numbers(&mut || fields.number());
        Some(match (fields.number()?, fields.number()?) {
            (0, digest) => Self::List { digest },
            (1, start) => {
                let is_keeping = fields.number()? == 1;
                let digest = fields.number()?;
                let mut parts = Vec::new();
                while !fields.0.is_empty() {
                    parts.push(part(fields)?);
                }
                Self::Parts { start: LogPos(start), is_keeping, digest, parts }
            }
            (2, offset) => Self::Read { offset: offset as usize, len: fields.number()? as usize, part: part(fields)? },
            (3, offset) => Self::Chunk { offset: offset as usize, part: part(fields)?, bytes: fields.0 },
            (4, _) => Self::Verify { part: part(fields)? },
            (5, _) => Self::EmptyQueues,
            _ => return None,
        })
    }
}
