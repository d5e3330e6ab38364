//! A connection's read buffer.

use std::ops::{Deref, DerefMut};

/// Unused bytes at the start of the allocation. glibc places a large allocation 16 bytes after a page boundary, and on AMD
/// processors the kernel copies to such an address four times as slowly.
const PADDING: usize = 48;

pub(super) struct ReadBuffer(Vec<u8>);

impl ReadBuffer {
    pub(super) fn new(bytes: &[u8]) -> Self {
        Self([&[0; PADDING], bytes].concat())
    }

    pub(super) fn resize(&mut self, len: usize) {
        self.0.resize(PADDING + len, 0);
    }
}

impl Deref for ReadBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0[PADDING..]
    }
}

impl DerefMut for ReadBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.0[PADDING..]
    }
}
