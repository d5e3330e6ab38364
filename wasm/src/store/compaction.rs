//! Makes Chromium free the space of deleted values in an origin that is over its quota.
//!
//! Chromium stores an origin's values below 64 KiB in one LevelDB instance. A deletion adds tombstones and an undo log, so
//! it raises the usage until a compaction. Writes normally drive compactions, but they are refused over the quota. Two
//! operations that need no quota also start one:
//!
//! - The deletion of any database flushes the memtable and compacts the newest files. Their old versions stay on disk until
//!   the next compaction.
//! - Lookups that miss a file and continue in the next level compact that file into that level.
//!
//! Neither changes any data, so they are safe to interrupt, and harmless in other browsers.

use gloo_timers::future::TimeoutFuture;
use js_sys::Math;
use skylark_core::ids::LogPos;
use wasm_bindgen::JsValue;

use super::idb::{self, IdbConnection};
use super::storage::{Connection, LOG, StorageError};

/// The name of an empty database that exists only for a moment.
const SCRATCH_DATABASE: &str = "skylark-compaction";
/// The name of a database that never exists. It sorts just before [`SCRATCH_DATABASE`].
const MISSING_DATABASE: &str = "skylark-absent";
/// LevelDB compacts a file of 2 MiB after 128 misses.
const MISSES: u32 = 150;
/// The minimum distance of a lookup from the start of the log, in bytes. Each further lookup doubles it.
const MIN_DISTANCE: u64 = 256 << 10;
/// The time that a compaction gets in the background, in ms.
const PAUSE_MS: u32 = 300;
/// The number of rounds for which a new store waits for the space of the one that it replaces.
const MAX_ROUNDS: u32 = 10;

/// Runs `write`, which fills a new database. If it does not fit, frees the space of deleted databases and retries.
pub(super) async fn retry_if_full<T>(
    conn: &Connection,
    write: impl AsyncFn() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    let mut rounds = 0;
    loop {
        match (write().await, conn) {
            (Err(StorageError::Full), Connection::IndexedDb(conn)) if rounds < MAX_ROUNDS => {
                _ = compact(conn, LogPos(0)).await;
                rounds += 1;
            }
            (result, _) => return result,
        }
    }
}

/// Runs one round of compactions for a store whose log has been deleted below `start`. Freeing all space can take several.
pub(super) async fn compact(conn: &IdbConnection, start: LogPos) -> Result<(), StorageError> {
    drop(IdbConnection::open(SCRATCH_DATABASE, || ()).await?);
    idb::erase(SCRATCH_DATABASE).await?;
    TimeoutFuture::new(PAUSE_MS).await;
    let mut distance = MIN_DISTANCE;
    while distance < start.0 {
        let at = start.0.saturating_sub(distance + (distance as f64 * Math::random()) as u64);
        // No chunk has a fractional key.
        conn.look_up(LOG, &(at as f64 + 0.5).into(), MISSES).await?;
        distance *= 2;
    }
    // The names of databases are next to the undo logs.
    for _ in 0..MISSES {
        idb::erase(MISSING_DATABASE).await?;
    }
    TimeoutFuture::new(PAUSE_MS).await;
    // Chromium measures its usage again only after a transaction has committed.
    let tx = conn.begin_write(false, true)?;
    tx.delete(LOG, JsValue::from(0.5))?;
    tx.complete().await
}
