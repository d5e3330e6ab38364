//! The light index in storage: pages of bytes in the `queues` space, keyed by page number.

use std::ops::Range;

use skylark_core::ids::LogPos;
use skylark_store::StoreError;
use skylark_store::chunks::copy_range;
use skylark_store::consume_queue::rebuild::walk_log;
use skylark_store::light::block::MAX_BLOCK;
use skylark_store::light::replay::Replay;
use skylark_store::light::seek::{LightLoad, LogScan, Seek, Walk};
use skylark_store::light::{LightQueues, LightWrite};
use wasm_bindgen::JsValue;

use super::PersistentStore;
use super::storage::{Connection, QUEUES, StorageError, Transaction};
use super::write_batch::to_store_error;

/// Size of a page, in bytes. The blocks in a page have their own checksums.
const PAGE: u64 = 16 << 10;

fn key(page: u64) -> JsValue {
    (page as f64).into()
}

/// Returns the range of index positions that the pages cover, given the keys of the `queues` space.
pub(super) fn extent(keys: &[JsValue]) -> Range<u64> {
    let mut pages = keys.iter().filter_map(JsValue::as_f64).map(|page| page as u64);
    let Some(first) = pages.next() else { return 0..0 };
    first * PAGE..(pages.next_back().unwrap_or(first) + 1) * PAGE
}

/// Applies a write. It drops the rest of its last page, which is after the end of the index.
pub(super) async fn write(tx: &Transaction, write: &LightWrite) -> Result<(), StorageError> {
    tx.delete_range(QUEUES, &key(0), &key(write.delete_below / PAGE))?;
    let mut at = write.at;
    let mut bytes = &write.bytes[..];
    while !bytes.is_empty() {
        let page = key(at / PAGE);
        let skip = (at % PAGE) as usize;
        let (current, rest) = bytes.split_at(bytes.len().min(PAGE as usize - skip));
        let mut content = if skip > 0 { tx.get(QUEUES, page.clone())?.await?.unwrap_or_default() } else { Vec::new() };
        content.resize(skip, 0);
        content.extend_from_slice(current);
        tx.put(QUEUES, &page, &content)?;
        at += current.len() as u64;
        bytes = rest;
    }
    Ok(())
}

/// Reads `len` bytes at `at`. Bytes that no page holds read as zeros.
pub(super) async fn read(conn: &Connection, at: u64, len: usize) -> Result<Vec<u8>, StoreError> {
    let mut pages = Vec::new();
    for page in at / PAGE..(at + len as u64).div_ceil(PAGE) {
        let bytes = conn.get(QUEUES, key(page)).await.map_err(to_store_error)?;
        pages.push((LogPos(page * PAGE), bytes.unwrap_or_default()));
    }
    Ok(copy_range(LogPos(at), len, pages.iter().map(|(at, bytes)| (*at, &bytes[..]))))
}

impl PersistentStore {
    pub(super) async fn load_light(&self, load: LightLoad) -> Result<Vec<u8>, StoreError> {
        let conn = self.connection().await.map_err(|error| StoreError::Failed(error.message))?;
        let seek = match load {
            LightLoad::Bytes { at, len } => return read(&conn, at, len).await,
            LightLoad::Seek(seek) => seek,
        };
        let mut walk = Walk::new(&seek);
        while let Some(at) = walk.next_block() {
            if !walk.handle_block(&read(&conn, at, MAX_BLOCK).await?) {
                return self.scan_light(&seek).await.map_err(StoreError::Failed);
            }
        }
        Ok(walk.finish().encode())
    }

    /// Reads the offsets that the log no longer shows from the stored index.
    pub(super) async fn salvage_light(&self) -> Result<LightQueues, String> {
        let conn = self.connection().await.map_err(|error| error.message)?;
        let header = self.committed_header();
        let stored = extent(&conn.keys(QUEUES).await.map_err(|error| format!("{error:?}"))?);
        let mut queues = LightQueues::new(header.segment, header.start, true);
        queues.set_seed(header.incarnation);
        let mut replay = Replay::salvage(&mut queues, stored, 0);
        while let Some(LightLoad::Bytes { at, len }) = replay.next_load() {
            let bytes = read(&conn, at, len).await.map_err(|error| format!("{error:?}"))?;
            // A salvage skips invalid blocks.
            let _ = replay.handle_loaded(&mut queues, Some(&bytes));
        }
        Ok(queues)
    }

    /// Answers a seek from the log, because the index is corrupt (STO-4).
    async fn scan_light(&self, seek: &Seek) -> Result<Vec<u8>, String> {
        let header = self.committed_header();
        let mut scan = LogScan::new(seek);
        let mut next = Some(seek.log.0.max(header.start));
        while let Some(at) = next
            && let Some((from, chunk)) = self.chunk_at(at).await?
        {
            let mut read = |at, out: &mut [u8]| {
                out.copy_from_slice(&copy_range(at, out.len(), [(from, &chunk[..])]));
                Ok::<(), ()>(())
            };
            let mut wants_more = true;
            walk_log(header.segment, at..from.plus(chunk.len() as u64), &mut read, |record| {
                wants_more = scan.handle_record(record);
                wants_more
            });
            next = self.next_chunk(from).filter(|_| wants_more);
        }
        Ok(scan.finish().encode())
    }
}
