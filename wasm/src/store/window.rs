//! Saves the deduplication window with each checkpoint in a browser. Otherwise a reload would read the last two minutes
//! of the log to restore it.
//!
//! Each page is a value in the `tables` space. Its key is the end of the log range that it covers, and it contains the
//! start of that range, the window's entries and a checksum. Recovery reads the log from the first missing page on.

use std::ops::Range;

use skylark_core::ids::LogPos;
use skylark_store::checkpoint::{Checkpoint, CheckpointFile};
use skylark_store::chunks::{append_checksum, strip_checksum};
use skylark_store::dedup::DedupWindow;

use super::PersistentStore;
use super::storage::{Connection, StorageError, TABLES, Transaction, chunk_key, chunk_position};

pub(crate) struct WindowPage {
    /// The log range of the whole window.
    pub(super) window: Range<LogPos>,
    bytes: Vec<u8>,
}

fn window_range(checkpoint: &Checkpoint) -> Range<LogPos> {
    LogPos(checkpoint.queues.0.saturating_sub(checkpoint.dedup_bytes))..checkpoint.queues
}

impl WindowPage {
    /// Writes the page, and deletes those that have left the window.
    pub(super) fn write(&self, tx: &Transaction) -> Result<(), StorageError> {
        tx.delete_range(TABLES, &chunk_key(LogPos(0)), &chunk_key(self.window.start))?;
        tx.put(TABLES, &chunk_key(self.window.end), &self.bytes)
    }
}

impl PersistentStore {
    /// Adds the window's new entries to the transaction that will write `checkpoint`.
    pub(super) fn save_window(&self, checkpoint: &[u8], entries: &DedupWindow) {
        let CheckpointFile::Valid(checkpoint, _) = Checkpoint::decode(checkpoint) else { return };
        let mut state = self.0.state.borrow_mut();
        let window = window_range(&checkpoint);
        let start = state.window_end.max(window.start);
        if start < window.end && !self.is_sqlite() {
            let mut bytes = start.0.to_be_bytes().to_vec();
            entries.encode(start..window.end, &mut bytes);
            state.pending.window = Some(WindowPage { window, bytes: append_checksum(bytes) });
        }
    }
}

/// Reads the saved start of the window, and lowers the checkpoint's `dedup_bytes` to the rest.
pub(super) async fn load(conn: &Connection, checkpoint: &mut Checkpoint) -> Result<DedupWindow, StorageError> {
    let mut entries = DedupWindow::default();
    let mut rest = window_range(checkpoint);

    for key in conn.keys(TABLES).await? {
        let end = chunk_position(&key);
        let page = if rest.start < end && end <= rest.end { conn.get(TABLES, key).await? } else { None };
        let Some((start, bytes)) = page.as_deref().and_then(strip_checksum).and_then(<[u8]>::split_first_chunk) else {
            continue;
        };
        let start = LogPos(u64::from_be_bytes(*start));
        // The first page after a restart repeats the whole window.
        if start <= window_range(checkpoint).start {
            entries = DedupWindow::default();
        } else if start != rest.start {
            continue;
        }
        entries.add_encoded(bytes);
        rest.start = end;
    }
    checkpoint.dedup_bytes = rest.end.0 - rest.start.0;
    Ok(entries)
}
