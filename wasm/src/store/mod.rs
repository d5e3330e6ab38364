//! A broker store that persists to IndexedDB or SQLite (see `storage`). It
//! batches storage requests and runs one write transaction at a time.
//!
//! While one transaction is in flight, the next batch fills, which lets concurrent sends share a transaction. Each
//! transaction writes log chunks, ConsumeQueue entries, tables and the store header together, so the header always
//! matches the stored data. Each transaction also checks that the stored header still has this writer's epoch, because
//! another tab can take over the store's lock, and a frozen tab can later resume (STO-8).
//!
//! Invariants:
//! - A write is reported as complete only after its transaction has completed. A flush uses a strict transaction.
//! - No write is reported as complete while there is no database connection.
//! - If another writer has taken over or the store was deleted, all requests fail permanently.
//! - An exceeded quota loses no acknowledged message (see `full`).

pub(crate) mod archive;
pub(crate) mod backend;
mod capacity;
mod compaction;
mod full;
pub(crate) mod idb;
mod kept;
mod light;
mod load;
pub(crate) mod open;
pub(crate) mod sqlite;
pub(crate) mod storage;
mod window;
pub(crate) mod write_batch;

use std::cell::RefCell;
use std::mem;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use gloo_timers::future::TimeoutFuture;
use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdMap;
use skylark_core::time::Instant;
use skylark_store::chunks::{ChunkSlice, Chunks, StoreHeader};
use skylark_store::trim::first_retained;
use skylark_store::{
    CacheMiss, Capacity, QueueToTrim, ReadResult, Store, StoreCompletion, StoreError, StoreRequest, StoreRequestKind,
    Table, timer,
};
use wasm_bindgen_futures::spawn_local;

use crate::driver::now;
use crate::events::{Listener, StoreEvent};
use crate::store::load::LoadChain;
use crate::store::storage::{Connection, Location, StorageError, TABLES};
use crate::store::write_batch::{Fence, HEADER_KEY, PAGE_UNITS, WriteBatch, write_batch};

/// Retry delay after a connection error, in milliseconds.
const RECONNECT_DELAY_MS: u32 = 200;
/// Maximum number of retries after connection errors before the store fails.
const MAX_RETRIES: u32 = 25;
/// Each write stores its whole chunk again, up to 16 KiB. A write that follows a pause of this many ms therefore extends
/// only a chunk below this many bytes. Frequent writes extend larger ones, because merging small chunks takes longer.
const SLOW_WRITE: (u64, usize) = (100, 1 << 10);

/// A handle to a persistent store. Clones share the same state.
#[derive(Clone)]
pub(crate) struct PersistentStore(Rc<Inner>);

struct Inner {
    location: Location,
    /// Whether every transaction waits until its data is on disk.
    strict: bool,
    /// Whether the broker flushes every log write. A strict write then saves the flush a transaction of its own.
    flushes_writes: bool,
    is_replicated: bool,
    state: RefCell<StoreState>,
    listener: Listener,
}

type CompletionFn = Rc<dyn Fn(Vec<StoreCompletion>)>;

struct StoreState {
    conn: Option<Rc<Connection>>,
    header: StoreHeader,
    /// The header written by the last completed transaction.
    committed: StoreHeader,
    fence: Fence,
    reserve: full::Reserve,
    /// The log position up to which this writer has saved the deduplication window.
    window_end: LogPos,
    chunks: Chunks,
    last_write_at: Instant,
    /// The timer log and wheel. They are not persisted, but rebuilt from the commit log when the store is opened.
    timer: timer::MemoryTimerFiles,
    pending: WriteBatch,
    running: bool,
    /// Whether all completed log writes are on disk.
    durable: bool,
    /// The position up to which the log may grow, according to the last quota estimate.
    capacity_end: LogPos,
    /// Whether the last preallocation failed because the browser's storage quota was too small.
    quota_low: bool,
    /// Whether the last transaction found the disk full or the quota exceeded.
    quota_exceeded: bool,
    failed: Option<String>,
    /// Callback for completed requests.
    on_complete: Option<CompletionFn>,
    /// The chain of the load whose completion the broker is handling. Loads that start meanwhile join it.
    load_chain: Option<Rc<LoadChain>>,
}

/// An error that makes the store permanently unusable.
struct FatalError {
    kind: &'static str,
    message: String,
}

impl PersistentStore {
    pub(crate) fn new(
        open::StoreOptions { location, strict, is_replicated, .. }: open::StoreOptions,
        flushes_writes: bool,
        conn: Connection,
        (header, fence): (StoreHeader, Fence),
        chunks: Chunks,
        listener: Listener,
    ) -> Self {
        let state = StoreState {
            conn: Some(Rc::new(conn)),
            header,
            committed: header,
            fence,
            reserve: full::Reserve::default(),
            window_end: LogPos(0),
            chunks,
            last_write_at: Instant(0),
            timer: timer::MemoryTimerFiles::default(),
            pending: WriteBatch::default(),
            running: false,
            durable: true,
            capacity_end: header.end,
            quota_low: false,
            quota_exceeded: matches!(fence, Fence::Unclaimed(_)),
            failed: None,
            on_complete: None,
            load_chain: None,
        };
        let state = RefCell::new(state);
        let store = Self(Rc::new(Inner { location, strict, flushes_writes, is_replicated, state, listener }));
        let capacity_end = store.end_when_full(&store.0.state.borrow());
        store.0.state.borrow_mut().capacity_end = capacity_end;
        store
    }

    /// Sets the callback for completed requests. The store's state is not borrowed during the callback, so the callback
    /// may call into the store.
    pub(crate) fn set_completion_handler(&self, on_complete: impl Fn(Vec<StoreCompletion>) + 'static) {
        self.0.state.borrow_mut().on_complete = Some(Rc::new(on_complete));
    }

    /// Returns the random id that was assigned when this store was created.
    pub(crate) fn incarnation(&self) -> u64 {
        self.0.state.borrow().header.incarnation
    }

    /// Returns the header written by the last completed transaction.
    pub(crate) fn committed_header(&self) -> StoreHeader {
        self.0.state.borrow().committed
    }

    /// Returns the start position and the bytes of the chunk that contains `at`.
    pub(crate) async fn chunk_at(&self, at: LogPos) -> Result<Option<(LogPos, Arc<Vec<u8>>)>, String> {
        // Retry if the chunk is gone, because a concurrent write may have merged it into another chunk.
        for _ in 0..MAX_RETRIES {
            let Some(from) = self.0.state.borrow().chunks.key_of(at) else { return Ok(None) };
            if let Some(bytes) = self.0.state.borrow().chunks.chunk(from) {
                return Ok(Some((from, bytes)));
            }
            let conn = self.connection().await.map_err(|error| error.message)?;
            let loaded = conn.chunks(from, from).await.map_err(|error| format!("{error:?}"))?;
            if let Some((from, bytes)) = loaded.into_iter().next() {
                return Ok(Some((from, Arc::new(bytes))));
            }
        }
        Ok(None)
    }

    /// Returns the start position of the chunk after the one at `from`.
    pub(crate) fn next_chunk(&self, from: LogPos) -> Option<LogPos> {
        self.0.state.borrow().chunks.next_key(from)
    }

    /// Closes the connection. No further completions are reported.
    pub(crate) fn close(&self) {
        let mut state = self.0.state.borrow_mut();
        state.failed.get_or_insert_with(|| "the store is closed".into());
        state.on_complete = None;
        if let Some(conn) = state.conn.take() {
            conn.close();
        }
    }

    /// Returns a callback to invoke when the browser closes the connection.
    pub(crate) fn disconnect_handler(&self) -> impl Fn() + use<> {
        let weak: Weak<Inner> = Rc::downgrade(&self.0);
        move || {
            if let Some(inner) = weak.upgrade() {
                Self(inner).on_disconnect();
            }
        }
    }

    /// Reconnects immediately after a disconnect, to detect whether the store was deleted or opened by
    /// another writer.
    fn on_disconnect(&self) {
        let store = self.clone();
        spawn_local(async move {
            if let Err(error) = store.connection().await {
                store.fail(error);
            }
        });
    }

    /// Starts a storage request. Returns its completion if it finished immediately; otherwise reports the completion
    /// later through the callback.
    pub(crate) fn execute(&self, request: StoreRequest) -> Option<StoreCompletion> {
        let mut state = self.0.state.borrow_mut();
        let done = |kind, buffer| StoreCompletion::Stored { kind, result: Ok(buffer) };
        let done = match request {
            StoreRequest::Load { id: load_id, miss: CacheMiss::Timer(timer_load) } => {
                return Some(StoreCompletion::Loaded { id: load_id, result: state.timer.load(timer_load) });
            }
            StoreRequest::Load { id: load_id, miss } => {
                spawn_local(self.clone().load(load_id, miss, state.load_chain.clone().unwrap_or_default()));
                return None;
            }
            StoreRequest::MeasureUsage { id: load_id } => {
                spawn_local(self.clone().measure(load_id));
                return None;
            }
            StoreRequest::Preallocate { end: target, spare, .. } if state.failed.is_none() => {
                spawn_local(self.clone().preallocate(target, spare));
                return None;
            }
            StoreRequest::DeleteSegments { new_start: target, queues } if state.failed.is_none() => {
                spawn_local(self.clone().delete_before(target, queues));
                return None;
            }
            StoreRequest::Timer { write } => {
                state.timer.save(&write);
                return Some(done(StoreRequestKind::Timer, None));
            }
            // There is no index. Key queries scan the log.
            StoreRequest::Index { .. } => return Some(done(StoreRequestKind::Index, None)),
            StoreRequest::Flush if state.durable && state.pending.puts.is_empty() => {
                return Some(done(StoreRequestKind::Flush, None));
            }
            StoreRequest::Flush => {
                state.pending.strict = true;
                done(StoreRequestKind::Flush, None)
            }
            StoreRequest::Write { at, bytes, .. } => {
                state.header.end = at.plus(bytes.len() as u64);
                state.pending.strict |= self.0.flushes_writes;
                let (pause_ms, max_len) = SLOW_WRITE;
                let now = now().mono;
                let is_slow = now.ms_since(mem::replace(&mut state.last_write_at, now)) >= pause_ms;
                // A chunk that has another reference is not extended.
                let last = state.chunks.key_of(at).and_then(|key| state.chunks.chunk(key));
                let _sealed = last.filter(|chunk| is_slow && chunk.len() >= max_len && !self.is_sqlite());
                let (edit, buffer) = state.chunks.write(at, bytes);
                state.skip_padding();
                let chunk = state.chunks.chunk(edit.put);
                state.pending.puts.extend(chunk.map(|chunk| (edit.put, chunk)));
                for deleted in edit.deleted {
                    state.pending.puts.remove(&deleted);
                    state.pending.deletes.insert(deleted);
                }
                done(StoreRequestKind::Write(at), buffer)
            }
            StoreRequest::Truncate { to, .. } => {
                let (_, deleted) = state.chunks.truncate(to);
                state.header.end = to;
                state.pending.strict = true;
                state.pending.truncated = state.chunks.key_of(to).map(|at| (at, to));
                state.pending.deletes.extend(deleted);
                done(StoreRequestKind::Truncate, None)
            }
            // Chunks are never overwritten, so the store hands the record back.
            StoreRequest::Repair { bytes, .. } => return Some(done(StoreRequestKind::Repair, Some(bytes))),
            StoreRequest::WriteUnits { runs, light, .. } => {
                state.pending.light.push(light);
                state.pending.units.extend(runs);
                done(StoreRequestKind::WriteUnits, None)
            }
            StoreRequest::Kept(write) => {
                state.header.kept = true;
                state.pending.kept = Some(write);
                done(StoreRequestKind::Kept, None)
            }
            StoreRequest::UpgradeFormat => {
                state.header.light = true;
                done(StoreRequestKind::UpgradeFormat, None)
            }
            StoreRequest::WriteTable { table, bytes } => {
                // A Raft node must not forget its vote.
                state.pending.strict |= table == Table::Replica;
                state.pending.tables.insert(table, bytes);
                done(StoreRequestKind::WriteTable(table), None)
            }
            StoreRequest::Preallocate { .. } => done(StoreRequestKind::Preallocate, None),
            StoreRequest::DeleteSegments { .. } => StoreCompletion::SegmentsDeleted { result: Ok(Vec::new()) },
        };
        if let Some(reason) = &state.failed {
            return Some(into_failure(done, reason));
        }
        state.pending.completions.push(done);
        drop(state);
        self.start_writer();
        None
    }

    fn start_writer(&self) {
        if !mem::replace(&mut self.0.state.borrow_mut().running, true) {
            spawn_local(self.clone().write_pending());
        }
    }

    /// Commits the queued writes, one transaction at a time, until none remain.
    async fn write_pending(self) {
        loop {
            let (mut batch, header) = {
                let mut state = self.0.state.borrow_mut();
                if state.pending.completions.is_empty() && !state.pending.strict || state.failed.is_some() {
                    state.running = false;
                    return;
                }
                (mem::take(&mut state.pending), state.header)
            };
            batch.strict |= self.0.strict;
            match self.commit(&batch, header).await {
                Ok(false) => self.on_full(batch).await,
                Ok(true) => {
                    let mut state = self.0.state.borrow_mut();
                    state.window_end = batch.window.as_ref().map_or(state.window_end, |page| page.window.end);
                    state.durable = batch.strict || state.durable && batch.puts.is_empty();
                    let on_complete = state.on_complete.clone();
                    drop(state);
                    if let Some(on_complete) = on_complete {
                        on_complete(batch.completions);
                    }
                }
                Err(error) => {
                    self.0.state.borrow_mut().pending.completions.append(&mut batch.completions);
                    self.fail(error);
                }
            }
        }
    }

    /// Writes `batch`, and retries up to [`MAX_RETRIES`] times on connection errors. Returns `false` if it does not fit.
    async fn commit(&self, batch: &WriteBatch, header: StoreHeader) -> Result<bool, FatalError> {
        let mut tries = 0;
        loop {
            let conn = self.connection().await?;
            let fence = self.0.state.borrow().fence;
            match write_batch(&conn, batch, Some(header), fence).await {
                Ok(Some(owner)) => return Err(self.fenced(owner)),
                Ok(None) => {
                    self.update_quota_state(|state| {
                        state.quota_exceeded = false;
                        state.reserve.on_committed(batch);
                        state.committed = header;
                        state.fence = Fence::Claimed(header);
                    });
                    self.shrink_capacity();
                    return Ok(true);
                }
                Err(StorageError::Full) => return Ok(false),
                Err(StorageError::Failed(reason)) => {
                    tries += 1;
                    if tries > MAX_RETRIES {
                        return Err(FatalError { kind: "failed", message: self.0.location.write_error(reason) });
                    }
                    self.0.state.borrow_mut().conn = None;
                    TimeoutFuture::new(RECONNECT_DELAY_MS).await;
                }
            }
        }
    }

    /// Returns the connection, reconnecting if necessary. After reconnecting, checks that the store has not
    /// been deleted, and that no other browser tab has become its owner.
    async fn connection(&self) -> Result<Rc<Connection>, FatalError> {
        for _ in 0..MAX_RETRIES {
            let fence = {
                let state = self.0.state.borrow();
                if let Some(reason) = &state.failed {
                    return Err(FatalError { kind: "failed", message: reason.clone() });
                }
                if let Some(conn) = state.conn.as_ref().filter(|conn| !conn.is_lost()) {
                    return Ok(Rc::clone(conn));
                }
                state.fence
            };
            let opened = self.0.location.connect(self.disconnect_handler()).await;
            let header = match &opened {
                Ok(Some(conn)) => conn.get(TABLES, HEADER_KEY.into()).await,
                _ => Err(StorageError::Full),
            };
            if let (Ok(Some(conn)), Ok(stored)) = (opened, header) {
                if let Some(other) = fence.other_writer(stored.as_deref()) {
                    return Err(self.fenced(other));
                }
                return Ok(Rc::clone(self.0.state.borrow_mut().conn.insert(Rc::new(conn))));
            }
            TimeoutFuture::new(RECONNECT_DELAY_MS).await;
        }
        let message = self.0.location.open_error(StorageError::Failed("the database is unavailable".into()));
        Err(FatalError { kind: "failed", message })
    }

    fn fenced(&self, stored_header: StoreHeader) -> FatalError {
        if stored_header.incarnation != self.incarnation() {
            return Self::cleared();
        }
        let message = "another tab has taken over this cluster's store; this tab no longer accepts messages";
        FatalError { kind: "fenced", message: message.into() }
    }

    fn cleared() -> FatalError {
        let message = "this cluster's stored data was deleted; restart the cluster to create an empty store";
        FatalError { kind: "cleared", message: message.into() }
    }

    /// Fails the store permanently: all pending and future requests fail.
    fn fail(&self, FatalError { kind: reason, message }: FatalError) {
        let (completions, on_complete, is_first_failure) = {
            let mut state = self.0.state.borrow_mut();
            let is_first_failure = state.failed.is_none();
            state.failed.get_or_insert_with(|| message.clone());
            state.conn = None;
            (mem::take(&mut state.pending.completions), state.on_complete.clone(), is_first_failure)
        };
        if let Some(on_complete) = on_complete {
            on_complete(completions.into_iter().map(|completions| into_failure(completions, &message)).collect());
            if is_first_failure {
                self.emit(&StoreEvent::Failed { why: reason, message: &message });
            }
        }
    }

    pub(crate) fn emit(&self, event: &StoreEvent<'_>) {
        self.0.listener.emit(event);
    }

    fn report_completion(&self, completion: StoreCompletion) {
        let on_complete = self.0.state.borrow().on_complete.clone();
        if let Some(on_complete) = on_complete {
            on_complete(vec![completion]);
        }
    }

    /// Schedules the log chunks and ConsumeQueue pages before log position `new_start` for deletion in the next
    /// transaction. Also finds the new minimum offset of each queue.
    async fn delete_before(self, new_start: LogPos, queues: Vec<QueueToTrim>) {
        let mut first = Vec::with_capacity(queues.len());
        for QueueToTrim { topic, queue_id, units, .. } in &queues {
            let mut loaded = OrdMap::new();
            // `first_retained` is synchronous, so it cannot read from storage. When it reports missing ConsumeQueue
            // entries, read them here and call it again.
            let found = loop {
                let lookup = |from, count| loaded.get(&(from, count)).cloned().ok_or((from, count));
                let (from, count) = match first_retained(units.clone(), new_start, lookup) {
                    Ok(found) => break Ok(found),
                    Err(wanted) => wanted,
                };
                match self.load_units(topic, *queue_id, from, count).await {
                    Ok(units) => loaded.insert((from, count), units),
                    Err(reason) => break Err(reason),
                };
            };
            match found {
                Ok(found) => first.push(found),
                Err(reason) => return self.report_completion(StoreCompletion::SegmentsDeleted { result: Err(reason) }),
            }
        }
        {
            let mut state = self.0.state.borrow_mut();
            state.chunks.trim(new_start);
            state.header.start = new_start;
            state.header.end = new_start.max(state.header.end);
            let expired_below = state.chunks.key_of(new_start).or(Some(new_start));
            state.pending.append(WriteBatch { expired_below, ..WriteBatch::default() });
            for (queue, first) in queues.into_iter().zip(&first) {
                // The last entry of an empty queue records its end.
                state.pending.queue_trims.push((queue.topic, queue.queue_id, first.saturating_sub(1) / PAGE_UNITS));
            }
            state.pending.completions.push(StoreCompletion::SegmentsDeleted { result: Ok(first) });
        }
        self.start_writer();
    }
}

impl Store for PersistentStore {
    type LogSlice = ChunkSlice;

    fn read(&self, at: LogPos, len: usize) -> ReadResult<ChunkSlice> {
        self.0.state.borrow().chunks.read(at, len)
    }

    fn capacity(&self, end: LogPos) -> Capacity {
        let state = self.0.state.borrow();
        match () {
            () if state.failed.is_some() => Capacity::Failed,
            () if state.quota_exceeded => Capacity::Full,
            () if end <= state.capacity_end => Capacity::Ready,
            () if state.quota_low => Capacity::Full,
            () => Capacity::Preallocating,
        }
    }

    fn verified_len(&self, at: LogPos, max: usize) -> usize {
        self.0.state.borrow().chunks.resident_len(at).min(max)
    }

    fn is_over_quota(&self) -> bool {
        let state = self.0.state.borrow();
        (state.quota_exceeded || state.is_nearly_full()) && self.has_quota_retention()
    }

    fn full_message(&self) -> &'static str {
        self.0.location.full_message()
    }
}

/// Converts `completion` to a failed completion with the given reason.
fn into_failure(completion: StoreCompletion, reason: &str) -> StoreCompletion {
    let reason = || StoreError::Failed(reason.into());
    match completion {
        StoreCompletion::Stored { kind, .. } => StoreCompletion::Stored { kind, result: Err(reason()) },
        StoreCompletion::Loaded { id: load_id, .. } => StoreCompletion::Loaded { id: load_id, result: Err(reason()) },
        StoreCompletion::SegmentsDeleted { .. } => StoreCompletion::SegmentsDeleted { result: Err(reason()) },
        measured @ StoreCompletion::Measured { .. } => measured,
    }
}
