//! Loads log chunks and ConsumeQueue entries from storage after a cache miss.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use skylark_core::ids::{LoadId, LogPos};
use skylark_core::ordered::OrdMap;
use skylark_store::index::scan::KeyScan;
use skylark_store::kept::PartId;
use skylark_store::{CacheMiss, StoreCompletion, StoreError};

use super::PersistentStore;
use super::write_batch::{read_units, to_store_error};

/// Number of log bytes that a key search loads at a time. It always loads at least one chunk.
const SCAN_BYTES: u64 = 1 << 20;
/// Number of recently loaded chunks that a [`LoadChain`] tracks.
const CHAIN_HISTORY: usize = 1024;
/// Maximum number of bytes that a [`LoadChain`] keeps in memory.
const MAX_PINNED_BYTES: usize = 48 << 20;

/// A sequence of loads, each of which the broker started while it handled the result of the previous one.
///
/// Some requests, such as a reset of offsets to a time, start over after every cache miss. If the chunks that they need exceed the
/// cache, they would never finish. A chain therefore pins each chunk that it loads for the second time.
#[derive(Default)]
pub(super) struct LoadChain {
    recent: RefCell<VecDeque<LogPos>>,
    pinned: RefCell<Vec<Arc<Vec<u8>>>>,
}

impl LoadChain {
    fn record(&self, at: LogPos, chunk: &Arc<Vec<u8>>) -> Result<(), StoreError> {
        let mut recent = self.recent.borrow_mut();
        let mut pinned = self.pinned.borrow_mut();
        if !recent.contains(&at) {
            recent.truncate(CHAIN_HISTORY);
            recent.push_front(at);
        } else if pinned.iter().map(|chunk| chunk.len()).sum::<usize>() + chunk.len() <= MAX_PINNED_BYTES {
            pinned.push(Arc::clone(chunk));
        } else {
            return Err(StoreError::Failed("the request needs more of the log than fits in memory".into()));
        }
        Ok(())
    }
}

impl PersistentStore {
    pub(super) async fn load(self, load_id: LoadId, miss: CacheMiss, chain: Rc<LoadChain>) {
        // Keeps the loaded chunk cached until the broker has read it, even if it is larger than the cache.
        let mut chunk = None;
        let result = match miss {
            CacheMiss::Units { topic, queue_id, from, count, .. } => {
                self.load_units(&topic, queue_id, from, count).await
            }
            CacheMiss::Log { at, len } => {
                let wanted = self.0.state.borrow().chunks.to_load(at, len);
                match wanted {
                    Some((first, last)) => self.load_chunks(first, last).await.and_then(|loaded| {
                        chunk = loaded;
                        chunk.iter().try_for_each(|chunk| chain.record(first, chunk)).map(|()| Vec::new())
                    }),
                    None => Ok(Vec::new()),
                }
            }
            CacheMiss::Kept(load) => self.load_part(load.part).await.map(|part| load.slice(&part.unwrap_or_default())),
            CacheMiss::Records(_) => Ok(Vec::new()),
            CacheMiss::Light(load) => self.load_light(load).await,
            CacheMiss::Timer(timer_load) => self.0.state.borrow().timer.load(timer_load),
            CacheMiss::Index { topic, key, start, end, max, catch_up_to } => {
                let mut scan = KeyScan::new(&topic, &key, start..=end, max);
                self.scan_log(&mut scan).await.map(|()| scan.finish(catch_up_to).encode())
            }
        };
        self.0.state.borrow_mut().load_chain = Some(chain);
        self.report_completion(StoreCompletion::Loaded { id: load_id, result });
        self.0.state.borrow_mut().load_chain = None;
        drop(chunk);
    }

    pub(super) async fn load_part(&self, id: PartId) -> Result<Option<Vec<u8>>, StoreError> {
        let conn = self.connection().await.map_err(|error| StoreError::Failed(error.message))?;
        super::kept::read(&conn, id).await.map_err(to_store_error)
    }

    pub(super) async fn load_units(
        &self,
        topic: &str,
        queue_id: u32,
        from: u64,
        count: usize,
    ) -> Result<Vec<u8>, StoreError> {
        let conn = self.connection().await.map_err(|error| StoreError::Failed(error.message))?;
        read_units(&conn, topic, queue_id, from, count).await
    }

    /// Feeds the log's chunks to `scan`, newest first, without caching them.
    pub(super) async fn scan_log(&self, scan: &mut KeyScan<'_>) -> Result<(), StoreError> {
        let conn = self.connection().await.map_err(|error| StoreError::Failed(error.message))?;
        let keys: Vec<LogPos> = self.0.state.borrow().chunks.keys().collect();
        let mut remaining = &keys[..];
        while let Some(last) = remaining.last() {
            let keys;
            (remaining, keys) = remaining.split_at(remaining.partition_point(|at| at.plus(SCAN_BYTES) <= *last));
            let first = keys.first().unwrap_or(last);
            let mut chunks: OrdMap<LogPos, Arc<Vec<u8>>> = OrdMap::new();
            for (at, bytes) in conn.chunks(*first, *last).await.map_err(to_store_error)? {
                chunks.insert(at, Arc::new(bytes));
            }
            // Prefer the in-memory copy of a log chunk, because it is at least as recent as the stored copy.
            let state = self.0.state.borrow();
            chunks.extend(keys.iter().filter_map(|at| Some((*at, state.chunks.chunk(*at)?))));
            if !chunks.iter().rev().all(|(at, bytes)| scan.scan_chunk(*at, bytes)) {
                break;
            }
        }
        Ok(())
    }

    /// Caches the chunks from `first` to `last`. Returns the first chunk, which stays cached while the caller holds it.
    async fn load_chunks(&self, first: LogPos, last: LogPos) -> Result<Option<Arc<Vec<u8>>>, StoreError> {
        let conn = self.connection().await.map_err(|error| StoreError::Failed(error.message))?;
        let mut loaded = conn.chunks(first, last).await.map_err(to_store_error)?.into_iter().peekable();
        let chunks = &mut self.0.state.borrow_mut().chunks;
        // A missing chunk means corruption. Cache it as empty so that it is not loaded again.
        chunks.on_loaded(first, loaded.next_if(|(at, _)| *at == first).unwrap_or_default().1);
        let wanted = chunks.chunk(first);
        loaded.for_each(|(at, bytes)| chunks.on_loaded(at, bytes));
        Ok(wanted)
    }
}
