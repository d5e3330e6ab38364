//! The storage interface of a persistent store: three ordered maps, called spaces, with atomic writes. `idb` implements
//! it for browsers, and `sqlite` for other runtimes.
//!
//! ```text
//! log     log position (a number)        → a chunk of consecutive, complete records
//! queues  [topic, queue id, page number] → up to 512 ConsumeQueue entries, with a checksum
//!         page number                    → 16 KiB of the light index
//! tables  name                           → a small table, with a checksum
//!         log position                   → a page of the deduplication window
//! ```
//!
//! Invariant: a transaction is reported as successful only once it is stored with the requested durability. A
//! transaction that did not complete has changed nothing.

use futures::future::{Either, ready};
use skylark_core::ids::LogPos;
use skylark_core::retention::DiskSpace;
use wasm_bindgen::JsValue;

use super::idb::{self, IdbConnection, IdbTransaction};
use super::sqlite::{SqliteStorage, SqliteTransaction};

pub(crate) const LOG: &str = "log";
pub(crate) const QUEUES: &str = "queues";
pub(crate) const TABLES: &str = "tables";
pub(crate) const SPACES: [&str; 3] = [LOG, QUEUES, TABLES];

#[derive(Debug)]
pub(crate) enum StorageError {
    /// The disk is full, or the browser's quota is exceeded. No data was lost, and a retry may succeed later.
    Full,
    /// Any other error, with the backend's message. A retry on a new connection may succeed.
    Failed(String),
}

/// The database that holds a store.
pub(crate) enum Location {
    /// The name of an IndexedDB database.
    IndexedDb(String),
    /// An open SQLite database. The JavaScript caller closes it.
    Sqlite(SqliteStorage),
}

impl Location {
    /// Connects to the database. Returns `None` if a newer version of Skylark created it. `on_lost` is called if the
    /// browser later closes the connection.
    pub(crate) async fn connect(&self, on_lost: impl FnOnce() + 'static) -> Result<Option<Connection>, StorageError> {
        Ok(match self {
            Self::IndexedDb(name) => IdbConnection::open(name, on_lost).await?.map(Connection::IndexedDb),
            Self::Sqlite(storage) => Some(Connection::Sqlite(storage.clone())),
        })
    }

    /// Returns the total and free space of the disk or quota, or `None` if the platform does not report them.
    pub(crate) async fn disk_space(&self) -> Option<DiskSpace> {
        match self {
            Self::IndexedDb(_) => idb::estimate_space().await,
            Self::Sqlite(storage) => storage.disk_space(),
        }
    }

    /// Returns the error message for producers while there is no free space.
    pub(crate) const fn full_message(&self) -> &'static str {
        match self {
            Self::IndexedDb(_) => {
                "the browser's storage quota is exceeded; consume the stored messages, or delete this cluster or other data for this site, then retry"
            }
            Self::Sqlite(_) => "the broker's disk is full; free disk space or lower maxLogBytes, then retry",
        }
    }

    /// Returns the error message for a write that failed permanently.
    pub(crate) fn write_error(&self, reason: String) -> String {
        match self {
            Self::IndexedDb(_) => format!("IndexedDB write failed ({reason}); reload the page"),
            Self::Sqlite(_) => reason,
        }
    }

    pub(crate) fn open_error(&self, error: StorageError) -> String {
        match (self, error) {
            (Self::IndexedDb(name), StorageError::Full) => format!(
                "cannot open store \"{name}\": the browser's storage quota is exceeded; free disk space or delete other data for this site"
            ),
            (Self::IndexedDb(name), StorageError::Failed(reason)) => format!(
                "cannot open store \"{name}\" ({reason}); allow this site to store data, or start with persist: false"
            ),
            (Self::Sqlite(storage), StorageError::Full) => {
                format!("cannot open {}: the disk is full; free disk space", storage.name())
            }
            (Self::Sqlite(storage), StorageError::Failed(reason)) => {
                format!("cannot open {}: {reason}", storage.name())
            }
        }
    }

    /// Returns the error message for a store written by a newer version. `format` is its format version, if known.
    pub(crate) fn newer_version_error(&self, format: Option<u32>) -> String {
        let format = format.map_or_else(String::new, |format| format!(" (format {format})"));
        match self {
            Self::IndexedDb(name) => format!(
                "store \"{name}\" was written by a newer version of Skylark{format}; use that version, start with persist: false, or delete this site's data in the browser"
            ),
            Self::Sqlite(storage) => {
                format!("cannot open {}: a newer version of Skylark wrote it{format}; use that version", storage.name())
            }
        }
    }
}

pub(crate) enum Connection {
    IndexedDb(IdbConnection),
    Sqlite(SqliteStorage),
}

impl Connection {
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self, Self::IndexedDb(conn) if conn.is_lost())
    }

    pub(crate) fn close(&self) {
        if let Self::IndexedDb(conn) = self {
            conn.close();
        }
    }

    /// Starts a transaction. If `strict` is set, it completes only once it and all earlier transactions are on disk.
    pub(crate) fn begin_write(&self, strict: bool) -> Result<Transaction, StorageError> {
        Ok(match self {
            Self::IndexedDb(conn) => Transaction::IndexedDb(conn.begin_write(strict, false)?),
            Self::Sqlite(storage) => Transaction::Sqlite { tx: storage.begin(), strict },
        })
    }

    /// Starts a transaction that only deletes, which a browser allows over its quota.
    pub(crate) fn begin_delete(&self) -> Result<Transaction, StorageError> {
        match self {
            Self::IndexedDb(conn) => Ok(Transaction::IndexedDb(conn.begin_write(false, true)?)),
            Self::Sqlite(_) => self.begin_write(false),
        }
    }

    pub(crate) async fn get(&self, space: &str, key: JsValue) -> Result<Option<Vec<u8>>, StorageError> {
        match self {
            Self::IndexedDb(conn) => conn.get(space, key).await,
            Self::Sqlite(storage) => storage.get(space, &key),
        }
    }

    /// Returns all keys of a space. Keys of the same type are in ascending order.
    pub(crate) async fn keys(&self, space: &str) -> Result<Vec<JsValue>, StorageError> {
        match self {
            Self::IndexedDb(conn) => conn.keys(space).await,
            Self::Sqlite(storage) => storage.keys(space, &JsValue::UNDEFINED),
        }
    }

    /// Returns the chunks with keys from `first` to `last` inclusive, each with its start position.
    pub(crate) async fn chunks(&self, first: LogPos, last: LogPos) -> Result<Vec<(LogPos, Vec<u8>)>, StorageError> {
        match self {
            Self::IndexedDb(conn) => conn.chunks(first, last).await,
            Self::Sqlite(storage) => storage.chunks(first, last),
        }
    }
}

/// A read-write transaction. Dropping it before [`Transaction::complete`] discards its writes.
pub(crate) enum Transaction {
    IndexedDb(IdbTransaction),
    Sqlite { tx: SqliteTransaction, strict: bool },
}

impl Transaction {
    /// Reads a value as of this call: the result includes the transaction's earlier writes, and none of its later ones.
    pub(crate) fn get(
        &self,
        space: &str,
        key: JsValue,
    ) -> Result<impl Future<Output = Result<Option<Vec<u8>>, StorageError>> + use<>, StorageError> {
        Ok(match self {
            Self::IndexedDb(tx) => Either::Left(tx.get(space, key)?),
            Self::Sqlite { tx, .. } => Either::Right(ready(tx.get(space, &key))),
        })
    }

    pub(crate) fn put(&self, space: &str, key: &JsValue, value: &[u8]) -> Result<(), StorageError> {
        match self {
            Self::IndexedDb(tx) => tx.put(space, key, value)?,
            Self::Sqlite { tx, .. } => tx.put(space, key, &value.into()),
        }
        Ok(())
    }

    pub(crate) fn delete(&self, space: &str, key: JsValue) -> Result<(), StorageError> {
        match self {
            Self::IndexedDb(tx) => tx.delete(space, key)?,
            Self::Sqlite { tx, .. } => tx.delete(space, &key),
        }
        Ok(())
    }

    /// Deletes the keys from `start` up to, but not including, `end`.
    pub(crate) fn delete_range(&self, space: &str, start: &JsValue, end: &JsValue) -> Result<(), StorageError> {
        match self {
            Self::IndexedDb(tx) => tx.delete_range(space, start, end)?,
            Self::Sqlite { tx, .. } => tx.delete_range(space, start, end),
        }
        Ok(())
    }

    /// Deletes the contents of all spaces.
    pub(crate) fn clear(&self) -> Result<(), StorageError> {
        for space in SPACES {
            match self {
                Self::IndexedDb(tx) => tx.clear(space)?,
                Self::Sqlite { tx, .. } => tx.clear(space),
            }
        }
        Ok(())
    }

    /// Commits the transaction and waits until it is stored with the requested durability.
    pub(crate) async fn complete(self) -> Result<(), StorageError> {
        match self {
            Self::IndexedDb(tx) => tx.complete().await,
            Self::Sqlite { tx, strict } => tx.complete(strict).await,
        }
    }
}

/// Returns the key of the chunk that starts at `at`. The conversion to `f64` is exact, because log positions are far
/// below 2^53.
pub(crate) fn chunk_key(at: LogPos) -> JsValue {
    (at.0 as f64).into()
}

pub(crate) fn chunk_position(key: &JsValue) -> LogPos {
    LogPos(key.as_f64().unwrap_or_default() as u64)
}
