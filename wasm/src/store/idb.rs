//! The IndexedDB storage backend. The database has one object store for each space of the storage interface.
//!
//! Invariant: a transaction is reported as successful only on its `complete` event.

use std::cell::Cell;
use std::rc::Rc;

use futures::channel::oneshot;
use idb::{
    Database, DatabaseEvent, Factory, KeyRange, ObjectStore, ObjectStoreParams, Query, Transaction, TransactionMode,
};
use js_sys::{Array, Object, Promise, Reflect, Uint8Array};
use skylark_core::ids::LogPos;
use skylark_core::retention::DiskSpace;
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;
use web_sys::IdbDatabase;

use super::storage::{LOG, SPACES, StorageError, chunk_key, chunk_position};

const VERSION: u32 = 1;

impl From<idb::Error> for StorageError {
    fn from(error: idb::Error) -> Self {
        match error {
            idb::Error::DomException(exception) if exception.name() == "QuotaExceededError" => Self::Full,
            error => Self::Failed(error.to_string()),
        }
    }
}

/// A connection to the database.
pub(crate) struct IdbConnection {
    raw: IdbDatabase,
    /// A wrapper of `raw` that owns the event handlers.
    database: Database,
    lost: Rc<Cell<bool>>,
}

/// A read-write transaction. Aborted on drop unless [`IdbTransaction::complete`] has committed it.
pub(crate) struct IdbTransaction {
    raw: web_sys::IdbTransaction,
    /// The `idb` crate's wrapper around `raw`. It owns the transaction's event handlers.
    transaction: Transaction,
    done: oneshot::Receiver<bool>,
}

// Bindings that the `idb` crate lacks.
#[wasm_bindgen]
extern "C" {
    type Modern;
    /// `IDBDatabase.transaction` with the options argument.
    #[wasm_bindgen(method, catch)]
    fn transaction(
        this: &Modern,
        stores: &Array,
        mode: &str,
        options: &Object,
    ) -> Result<web_sys::IdbTransaction, JsValue>;
    /// `IDBTransaction.commit`.
    #[wasm_bindgen(method, catch)]
    fn commit(this: &Modern) -> Result<(), JsValue>;
}

impl IdbConnection {
    /// Opens the database, creating it if necessary. Returns `None` if a newer version of Skylark created it. `on_lost`
    /// is called if the browser later closes the connection.
    pub(crate) async fn open(name: &str, on_lost: impl FnOnce() + 'static) -> Result<Option<Self>, StorageError> {
        let mut request = Factory::new()?.open(name, Some(VERSION))?;
        request.on_upgrade_needed(|event| {
            if let Ok(database) = event.database() {
                for store in SPACES {
                    // If this fails, the first transaction reports the missing object store.
                    let _ = database.create_object_store(store, ObjectStoreParams::new());
                }
            }
        });
        let raw = match request.await {
            Ok(database) => IdbDatabase::from(database),
            Err(idb::Error::DomException(exception)) if exception.name() == "VersionError" => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let mut database = Database::from(raw.clone());
        let is_lost = Rc::new(Cell::new(false));
        let on_lost = Rc::new(Cell::new(Some(on_lost)));
        let disconnect = {
            let raw = raw.clone();
            let is_lost = Rc::clone(&is_lost);
            move || {
                // Close the connection, because it would otherwise block deletion of the database.
                raw.close();
                is_lost.set(true);
                if let Some(on_lost) = on_lost.take() {
                    on_lost();
                }
            }
        };
        let closed = disconnect.clone();
        database.on_close(move |_| closed());
        database.on_version_change(move |_| disconnect());
        Ok(Some(Self { raw, database, lost: is_lost }))
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.lost.get()
    }

    pub(crate) fn close(&self) {
        self.lost.set(true);
        self.raw.close();
    }

    /// Starts a read-write transaction. If `strict` is set, it completes only once the data is on disk.
    ///
    /// After a quota error, Firefox's next transaction is exempt from the quota, but can only delete. It is left empty
    /// unless `only_deletes` is set.
    pub(crate) fn begin_write(&self, strict: bool, only_deletes: bool) -> Result<IdbTransaction, StorageError> {
        let options = Object::new();
        let _ = Reflect::set(&options, &"durability".into(), &(if strict { "strict" } else { "relaxed" }).into());
        let stores = SPACES.iter().map(|name| JsValue::from(*name)).collect();
        let started = self.raw.unchecked_ref::<Modern>().transaction(&stores, "readwrite", &options);
        let raw = started.map_err(idb::Error::TransactionOpenFailed)?;
        if !only_deletes && Reflect::get(&raw, &"mode".into()).is_ok_and(|mode| mode == "cleanup") {
            return self.begin_write(strict, false);
        }
        let mut transaction = Transaction::from(raw.clone());
        let (done, outcome) = oneshot::channel();
        let done = Rc::new(Cell::new(Some(done)));
        let notify = |committed: bool| {
            let done = Rc::clone(&done);
            move |_| {
                if let Some(done) = done.take() {
                    let _ = done.send(committed);
                }
            }
        };
        transaction.on_complete(notify(true));
        transaction.on_abort(notify(false));
        Ok(IdbTransaction { raw, transaction, done: outcome })
    }

    fn read(&self, store: &str) -> Result<ObjectStore, StorageError> {
        Ok(self.database.transaction(&[store], TransactionMode::ReadOnly)?.object_store(store)?)
    }

    /// Returns the value for `key`, if any.
    pub(crate) async fn get(&self, store: &str, key: JsValue) -> Result<Option<Vec<u8>>, StorageError> {
        let found = self.read(store)?.get(key)?.await?;
        Ok(found.map(|value| Uint8Array::new(&value).to_vec()))
    }

    /// Returns all keys in ascending order.
    pub(crate) async fn keys(&self, store: &str) -> Result<Vec<JsValue>, StorageError> {
        Ok(self.read(store)?.get_all_keys(None, None)?.await?)
    }

    /// Returns the chunks with keys from `first` to `last` inclusive, each with its start position.
    pub(crate) async fn chunks(&self, first: LogPos, last: LogPos) -> Result<Vec<(LogPos, Vec<u8>)>, StorageError> {
        let store = self.read(LOG)?;
        let range = || KeyRange::bound(&chunk_key(first), &chunk_key(last), None, None).map(Query::KeyRange);
        // Issue both requests before awaiting, so that they run in the same transaction.
        let keys = store.get_all_keys(Some(range()?), None)?;
        let values = store.get_all(Some(range()?), None)?;
        let keys = keys.into_future();
        let values = values.into_future();
        let pairs = keys.await?.into_iter().zip(values.await?);
        Ok(pairs.map(|(key, value)| (chunk_position(&key), Uint8Array::new(&value).to_vec())).collect())
    }

    /// Looks up a key `count` times in one transaction.
    pub(super) async fn look_up(&self, store: &str, key: &JsValue, count: u32) -> Result<(), StorageError> {
        let store = self.read(store)?;
        for _ in 1..count {
            store.get(key.clone())?;
        }
        Ok(store.get(key.clone())?.await.map(drop)?)
    }
}

impl Drop for IdbConnection {
    fn drop(&mut self) {
        self.raw.close();
    }
}

impl IdbTransaction {
    fn store(&self, name: &str) -> Result<ObjectStore, StorageError> {
        Ok(self.transaction.object_store(name)?)
    }

    /// Reads a value within this transaction. The request is issued before this method returns, so it is ordered before
    /// later writes.
    pub(crate) fn get(
        &self,
        store: &str,
        key: JsValue,
    ) -> Result<impl Future<Output = Result<Option<Vec<u8>>, StorageError>> + use<>, StorageError> {
        let request = self.store(store)?.get(key)?.into_future();
        let raw = self.raw.clone();
        // A read also fails if an earlier write has aborted the transaction.
        let cause = move |error| raw.error().map_or(error, idb::Error::DomException);
        Ok(async { Ok(request.await.map_err(cause)?.map(|value| Uint8Array::new(&value).to_vec())) })
    }

    pub(crate) fn put(&self, store: &str, key: &JsValue, value: &[u8]) -> Result<(), StorageError> {
        self.store(store)?.put(&Uint8Array::from(value), Some(key))?;
        Ok(())
    }

    pub(crate) fn delete(&self, store: &str, key: impl Into<Query>) -> Result<(), StorageError> {
        self.store(store)?.delete(key)?;
        Ok(())
    }

    pub(crate) fn delete_range(&self, store: &str, start: &JsValue, end: &JsValue) -> Result<(), StorageError> {
        // `KeyRange::bound` fails if the range is empty, in which case there is nothing to delete.
        KeyRange::bound(start, end, None, Some(true)).map_or(Ok(()), |range| self.delete(store, range))
    }

    pub(crate) fn clear(&self, store: &str) -> Result<(), StorageError> {
        self.store(store)?.clear()?;
        Ok(())
    }

    /// Commits the transaction and waits until it has completed with the requested durability.
    pub(crate) async fn complete(mut self) -> Result<(), StorageError> {
        // A browser without `commit()` commits automatically.
        let _ = self.raw.unchecked_ref::<Modern>().commit();
        if (&mut self.done).await == Ok(true) {
            return Ok(());
        }
        let error = self.transaction.error();
        Err(error.map_or_else(
            || StorageError::Failed("transaction aborted".into()),
            |exception| idb::Error::DomException(exception).into(),
        ))
    }
}

impl Drop for IdbTransaction {
    fn drop(&mut self) {
        self.raw.set_oncomplete(None);
        self.raw.set_onabort(None);
        // This has no effect if the transaction has already finished.
        let _ = self.raw.abort();
    }
}

/// Deletes the database. Open connections are notified and close themselves.
pub(crate) async fn erase(name: &str) -> Result<(), StorageError> {
    Ok(Factory::new()?.delete(name)?.await?)
}

/// Returns the origin's total and free quota, or `None` if the browser provides no estimate.
pub(crate) async fn estimate_space() -> Option<DiskSpace> {
    #[wasm_bindgen]
    extern "C" {
        #[wasm_bindgen(catch, js_namespace = ["navigator", "storage"])]
        fn estimate() -> Result<Promise, JsValue>;
    }
    let estimate = JsFuture::from(estimate().ok()?).await.ok()?;
    let number = |name: &str| Reflect::get(&estimate, &name.into()).ok()?.as_f64();
    let quota = number("quota")?;
    let usage = number("usage")?;
    Some(DiskSpace { total: quota as u64, free: (quota - usage).max(0.0) as u64 })
}
