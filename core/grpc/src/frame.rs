//! gRPC's message framing: a compression flag, a 4-byte big-endian length, and the message.

use bytes::{Buf as _, Bytes, BytesMut};

use crate::{GrpcCode, GrpcError};
use skylark_core::prelude::*;

/// Size of the prefix before each message.
pub const PREFIX_BYTES: usize = 5;

/// Encodes `message` with its prefix.
pub fn encode(message: &impl prost::Message) -> Bytes {
    let mut out = Vec::new();
    encode_into(message, &mut out);
    out.into()
}

/// Appends `message` with its prefix to `out`.
pub fn encode_into(message: &impl prost::Message, out: &mut Vec<u8>) {
    let len = message.encoded_len();
    out.reserve(PREFIX_BYTES + len);
    out.extend_from_slice(&prefix(len));
    message.encode_raw(out);
}

/// Returns the prefix of an uncompressed message of `len` bytes.
pub fn prefix(len: usize) -> [u8; PREFIX_BYTES] {
    let mut prefix = [0; PREFIX_BYTES];
    prefix[1..].copy_from_slice(&(len as u32).to_be_bytes());
    prefix
}

/// Splits the DATA frames of one stream into messages.
///
/// A message that arrives in one chunk is not copied. Memory grows with the bytes received, never with the length that
/// a prefix announces.
#[derive(Debug)]
pub struct Decoder {
    max_bytes: usize,
    /// The received bytes that precede `chunk`.
    partial: BytesMut,
    /// The unread part of the latest chunk.
    chunk: Bytes,
}

impl Decoder {
    /// Creates a decoder for messages of at most `max_bytes`, excluding the prefix.
    pub fn new(max_bytes: usize) -> Self {
        Self { max_bytes, partial: BytesMut::new(), chunk: Bytes::new() }
    }

    /// Adds received bytes. Call [`Self::next_message`] until it returns `None` before adding more.
    pub fn push(&mut self, chunk: Bytes) {
        let unread = core::mem::replace(&mut self.chunk, chunk);
        self.partial.extend_from_slice(&unread);
    }

    /// Returns the next complete message without its prefix. After an error, the stream must be closed.
    pub fn next_message(&mut self) -> Result<Option<Bytes>, GrpcError> {
        let Some(total) = self.announced_len()?.map(|len| len.saturating_add(PREFIX_BYTES)) else { return Ok(None) };
        if self.buffered() < total {
            return Ok(None);
        }
        let mut message = if self.partial.is_empty() {
            self.chunk.split_to(total)
        } else if let Some(missing) = total.checked_sub(self.partial.len()) {
            self.partial.extend_from_slice(&self.chunk.split_to(missing));
            core::mem::take(&mut self.partial).freeze()
        } else {
            self.partial.split_to(total).freeze()
        };
        message.advance(PREFIX_BYTES);
        Ok(Some(message))
    }

    /// Returns the length of the next message, or `None` if its prefix is incomplete.
    pub fn announced_len(&self) -> Result<Option<usize>, GrpcError> {
        let mut bytes = (&self.partial[..]).chain(&self.chunk[..]);
        if bytes.remaining() < PREFIX_BYTES {
            return Ok(None);
        }
        let flag = bytes.get_u8();
        let len = bytes.get_u32() as usize;
        if flag != 0 {
            let message = "compressed gRPC messages are not supported; disable compression on the channel";
            return Err(GrpcError::new(GrpcCode::Unimplemented, message));
        }
        if len > self.max_bytes {
            let max = self.max_bytes;
            let message = format!("the gRPC message has {len} bytes, but the limit is {max}; send a smaller message");
            return Err(GrpcError::new(GrpcCode::ResourceExhausted, message));
        }
        Ok(Some(len))
    }

    /// Returns the number of received bytes that have not been returned yet.
    pub fn buffered(&self) -> usize {
        self.partial.len() + self.chunk.len()
    }

    /// Checks that the stream did not end within a message.
    pub fn finish(&self) -> Result<(), GrpcError> {
        if self.buffered() == 0 {
            return Ok(());
        }
        Err(GrpcError::new(GrpcCode::Internal, "the stream ended within a gRPC message"))
    }
}
