//! A connection's write buffer: an ordered queue of encoded bytes and log slices.
//!
//! Stored messages are never copied. Their log slices and the surrounding headers go to the socket in one vectored
//! write.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;

/// Maximum number of chunks per vectored write.
pub(crate) const MAX_IO_SLICES: usize = 256;
/// Capacity that an empty buffer may retain, in bytes.
const RETAINED_BYTES: usize = 4 << 10;

#[derive(Debug)]
enum Chunk<L> {
    /// The next `n` unsent bytes of `WriteBuffer::encoded`, where `n` is this value.
    Encoded(usize),
    /// The frame header of a WebSocket message, inserted before the message's chunks once their total length is known.
    Prefix(Vec<u8>),
    /// A range of a log slice. A slice is split if it spans several WebSocket messages.
    LogSlice(L, Range<usize>),
}

/// Bytes waiting to be written to a socket.
#[derive(Debug)]
pub(crate) struct WriteBuffer<L> {
    encoded: Vec<u8>,
    /// Number of bytes of `encoded` that have been written.
    encoded_sent: usize,
    chunks: VecDeque<Chunk<L>>,
    /// Number of bytes at the start of the first chunk that have been written to the socket. An `Encoded` chunk does
    /// not use this field: its length is reduced as it is written.
    sent: usize,
    len: usize,
    /// Start of the WebSocket message being built: the index of its first chunk, and the value of `len` when it was
    /// started.
    ws_message_start: (usize, usize),
}

impl<L: AsRef<[u8]>> Default for WriteBuffer<L> {
    fn default() -> Self {
        Self {
            encoded: Vec::new(),
            encoded_sent: 0,
            chunks: VecDeque::new(),
            sent: 0,
            len: 0,
            ws_message_start: (0, 0),
        }
    }
}

impl<L: Clone> Chunk<L> {
    fn len(&self) -> usize {
        match self {
            Self::Encoded(len) => *len,
            Self::Prefix(bytes) => bytes.len(),
            Self::LogSlice(_, range) => range.len(),
        }
    }

    /// Shortens the chunk to `at` bytes and returns the rest, if any.
    fn split_off(&mut self, at: usize) -> Option<Self> {
        match self {
            Self::Encoded(len) if *len > at => Some(Self::Encoded(std::mem::replace(len, at) - at)),
            Self::LogSlice(slice, range) if range.len() > at => {
                let rest = range.start + at..range.end;
                range.end = rest.start;
                Some(Self::LogSlice(slice.clone(), rest))
            }
            _ => None,
        }
    }
}

impl<L: AsRef<[u8]> + Clone> WriteBuffer<L> {
    /// Returns the number of unwritten bytes.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the allocated heap bytes, excluding the contents of log slices.
    pub(crate) fn capacity(&self) -> usize {
        self.encoded.capacity() + self.chunks.capacity() * size_of::<Chunk<L>>()
    }

    /// Calls `write` to append encoded bytes to the buffer.
    pub(crate) fn push_encoded(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let before = self.encoded.len();
        write(&mut self.encoded);
        let added = self.encoded.len() - before;
        self.len += added;
        let in_message = self.ws_message_start.0 < self.chunks.len();
        match self.chunks.back_mut() {
            Some(Chunk::Encoded(len)) if in_message => *len += added,
            _ if added > 0 => self.chunks.push_back(Chunk::Encoded(added)),
            _ => {}
        }
    }

    /// Appends a log slice without copying it.
    pub(crate) fn push_slice(&mut self, slice: L) {
        let len = slice.as_ref().len();
        if len > 0 {
            self.len += len;
            self.chunks.push_back(Chunk::LogSlice(slice, 0..len));
        }
    }

    /// Starts a WebSocket message, which consists of the bytes appended from now on.
    pub(crate) fn start_ws_message(&mut self) {
        self.ws_message_start = (self.chunks.len(), self.len);
    }

    /// Ends the current WebSocket message and starts a new one. A message of more than `max` bytes is split into several
    /// messages. `prefix` builds the frame header from a message's length, and the header is inserted before the
    /// message. An empty message gets no header.
    pub(crate) fn end_ws_message(&mut self, max: usize, prefix: impl Fn(usize) -> Vec<u8>) {
        let mut index = self.ws_message_start.0;
        let mut remaining = self.len - self.ws_message_start.1;
        while remaining > 0 {
            let mut len = remaining.min(max);
            remaining -= len;
            let prefix = prefix(len);
            self.len += prefix.len();
            self.chunks.insert(index, Chunk::Prefix(prefix));
            index += 1;
            // Find the first chunk of the next message.
            while remaining > 0 && len > 0 {
                if let Some(rest) = self.chunks[index].split_off(len) {
                    self.chunks.insert(index + 1, rest);
                }
                len -= self.chunks[index].len();
                index += 1;
            }
        }
        self.start_ws_message();
    }

    /// Returns all unwritten bytes as one slice, or `None` if they are not contiguous. They are contiguous if every
    /// chunk is a `Chunk::Encoded`, as in responses to sends.
    pub(crate) fn as_contiguous(&self) -> Option<&[u8]> {
        Some(&self.encoded[self.encoded_sent..]).filter(|encoded| encoded.len() == self.len)
    }

    /// Fills `into` with the next chunks to write and returns their number.
    pub(crate) fn slices<'a>(&'a self, into: &mut [IoSlice<'a>; MAX_IO_SLICES]) -> usize {
        let mut count = 0;
        let mut offset = self.encoded_sent;
        let mut sent = self.sent;
        for (slot, chunk) in into.iter_mut().zip(&self.chunks) {
            let bytes = match chunk {
                Chunk::Encoded(len) => {
                    offset += len;
                    &self.encoded[offset - len..offset]
                }
                Chunk::Prefix(bytes) => &bytes[sent..],
                Chunk::LogSlice(slice, range) => &slice.as_ref()[range.start + sent..range.end],
            };
            sent = 0;
            *slot = IoSlice::new(bytes);
            count += 1;
        }
        count
    }

    /// Consumes `n` bytes that were written to the socket.
    pub(crate) fn advance(&mut self, mut n: usize) {
        self.len -= n;
        while n > 0 {
            let Some(chunk) = self.chunks.front_mut() else { break };
            let left = chunk.len() - self.sent;
            let consumed = n.min(left);
            n -= consumed;
            if let Chunk::Encoded(len) = chunk {
                *len -= consumed;
                self.encoded_sent += consumed;
            } else {
                self.sent += consumed;
            }
            if consumed == left {
                self.chunks.pop_front();
                self.sent = 0;
            }
        }
        // Remove the written bytes from `encoded` when nothing is left to write. Removing them earlier requires copying
        // the unwritten bytes to the front. That is worthwhile only if the written bytes are at least half of `encoded`
        // and at least `RETAINED_BYTES`.
        if self.len == 0 || self.encoded_sent >= RETAINED_BYTES.max(self.encoded.len() / 2) {
            self.encoded.drain(..self.encoded_sent);
            self.encoded_sent = 0;
        }
        self.ws_message_start = (self.chunks.len(), self.len);
    }

    /// Releases excess capacity if the buffer is empty.
    pub(crate) fn shrink(&mut self) {
        if self.is_empty() && self.capacity() > RETAINED_BYTES {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(out: &mut WriteBuffer<Vec<u8>>, step: usize) -> Vec<u8> {
        let mut all = Vec::new();
        while !out.is_empty() {
            let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
            let count = out.slices(&mut slices);
            let flat: Vec<u8> = slices[..count].iter().flat_map(|s| s.to_vec()).collect();
            assert!(out.as_contiguous().is_none_or(|encoded| encoded == flat));
            let n = step.min(flat.len());
            all.extend_from_slice(&flat[..n]);
            out.advance(n);
        }
        all
    }

    #[test]
    fn chunks_stay_in_order_for_any_write_size() {
        for step in [1, 2, 3, 5, 100] {
            let mut out = WriteBuffer::<Vec<u8>>::default();
            out.start_ws_message();
            out.push_encoded(|b| b.extend_from_slice(b"ab"));
            out.push_slice(b"CDE".to_vec());
            out.push_slice(Vec::new());
            out.push_encoded(|b| b.extend_from_slice(b"f"));
            out.push_encoded(|b| b.extend_from_slice(b"g"));
            out.end_ws_message(100, |len| format!("<{len}>").into_bytes());
            out.end_ws_message(100, |_| unreachable!("an empty message has no header"));
            out.push_encoded(|b| b.extend_from_slice(b"hi"));
            out.end_ws_message(100, |len| format!("<{len}>").into_bytes());
            assert_eq!(out.len(), 15);
            assert_eq!(drain(&mut out, step), b"<7>abCDEfg<2>hi");
            assert_eq!(out.encoded.len(), 0);
        }
    }

    #[test]
    fn large_messages_are_split_at_the_limit() {
        for step in [1, 2, 3, 5, 100] {
            let mut out = WriteBuffer::<Vec<u8>>::default();
            out.push_encoded(|b| b.extend_from_slice(b"abcd"));
            out.push_slice(b"EFGHIJKL".to_vec());
            out.push_encoded(|b| b.extend_from_slice(b"m"));
            out.end_ws_message(3, |len| format!("<{len}>").into_bytes());
            assert_eq!(drain(&mut out, step), b"<3>abc<3>dEF<3>GHI<3>JKL<1>m");
        }
    }

    #[test]
    fn buffer_stays_small_when_peer_always_lags_slightly_sec_10() {
        let mut out = WriteBuffer::<Vec<u8>>::default();
        out.push_encoded(|b| b.extend_from_slice(&[0; 100]));
        for n in 0..100_000_u32 {
            out.push_encoded(|b| b.extend_from_slice(&[n as u8; 100]));
            out.advance(100);
            let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
            assert_eq!((out.slices(&mut slices), slices[0][0]), (1, n as u8));
            assert_eq!(out.as_contiguous(), Some(&[n as u8; 100][..]));
        }
        assert!(out.capacity() < 100_000, "{} bytes", out.capacity());
    }
}
