//! Keeps the buffers of finished sends for later ones. A new large buffer costs a page fault for every 4 KiB.

use skylark_core::prelude::*;

/// The limits on the capacity of one buffer and of all, in bytes.
const MAX_BUFFER_BYTES: usize = 512 << 10;
const MAX_TOTAL_BYTES: usize = 16 << 20;
const MAX_BUFFERS: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct SpareBuffers {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

impl SpareBuffers {
    /// Returns an empty buffer. The latest one is the most likely to be in the CPU's cache.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        let buffer = self.buffers.pop().unwrap_or_default();
        self.bytes -= buffer.capacity();
        buffer
    }

    pub(crate) fn put(&mut self, mut buffer: Vec<u8>) {
        let bytes = buffer.capacity();
        if bytes <= MAX_BUFFER_BYTES && self.bytes + bytes <= MAX_TOTAL_BYTES && self.buffers.len() < MAX_BUFFERS {
            buffer.clear();
            self.bytes += bytes;
            self.buffers.push(buffer);
        }
    }
}
