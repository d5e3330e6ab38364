//! Fetches one part of the kept records from another broker, in chunks.

use skylark_core::prelude::*;
use skylark_store::kept::PartId;
use skylark_store::kept::transfer::{MAX_CHUNK, Transfer};

/// Time after which a request counts as lost, in ms.
pub const RETRY_MS: u64 = 3000;
/// The size of the first request. It doubles with each fast response, so that a slow link causes no timeout.
const MIN_CHUNK: usize = 32 << 10;

#[derive(Debug, Default)]
pub struct Download {
    pub received: Vec<u8>,
    chunk_len: usize,
}

impl Download {
    /// Returns the request for the next chunk, or `None` if the part is complete.
    pub fn request(&self, part: PartId) -> Option<Transfer<'static>> {
        let offset = self.received.len();
        (offset < part.len as usize).then(|| Transfer::Read { part, offset, len: self.chunk_len.max(MIN_CHUNK) })
    }

    pub fn on_chunk(&mut self, bytes: &[u8], elapsed_ms: u64) {
        self.received.extend_from_slice(bytes);
        if elapsed_ms < RETRY_MS / 8 {
            self.chunk_len = self.chunk_len.max(2 * bytes.len()).min(MAX_CHUNK);
        }
    }

    pub fn on_timeout(&mut self) {
        self.chunk_len = 0;
    }
}
