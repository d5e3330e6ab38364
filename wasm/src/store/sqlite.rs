//! The SQLite storage backend: bindings to the classes in `wasm/npm/src/sqlite/index.ts`. Reads are synchronous.

use js_sys::{Object, Promise, Reflect, Uint8Array};
use skylark_core::ids::LogPos;
use skylark_core::retention::DiskSpace;
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;

use super::storage::{LOG, StorageError, chunk_key, chunk_position};
use crate::convert::error_message;

#[wasm_bindgen]
extern "C" {
    #[derive(Clone)]
    pub type SqliteStorage;
    #[wasm_bindgen(method, getter)]
    pub(crate) fn name(this: &SqliteStorage) -> String;
    #[wasm_bindgen(method, catch, js_name = get)]
    fn raw_get(this: &SqliteStorage, space: &str, key: &JsValue) -> Result<Option<Uint8Array>, JsValue>;
    #[wasm_bindgen(method, catch, js_name = keys)]
    fn raw_keys(this: &SqliteStorage, space: &str, range: &JsValue) -> Result<js_sys::Array, JsValue>;
    #[wasm_bindgen(method, js_name = diskSpace)]
    fn raw_disk_space(this: &SqliteStorage) -> JsValue;
    #[wasm_bindgen(method)]
    pub(crate) fn begin(this: &SqliteStorage) -> SqliteTransaction;

    pub(crate) type SqliteTransaction;
    #[wasm_bindgen(method, catch, js_name = get)]
    fn raw_get(this: &SqliteTransaction, space: &str, key: &JsValue) -> Result<Option<Uint8Array>, JsValue>;
    #[wasm_bindgen(method)]
    pub(crate) fn put(this: &SqliteTransaction, space: &str, key: &JsValue, value: &Uint8Array);
    #[wasm_bindgen(method)]
    pub(crate) fn delete(this: &SqliteTransaction, space: &str, key: &JsValue);
    #[wasm_bindgen(method, js_name = deleteRange)]
    pub(crate) fn delete_range(this: &SqliteTransaction, space: &str, start: &JsValue, end: &JsValue);
    #[wasm_bindgen(method)]
    pub(crate) fn clear(this: &SqliteTransaction, space: &str);
    #[wasm_bindgen(method)]
    fn commit(this: &SqliteTransaction, durable: bool) -> Promise;
}

impl SqliteStorage {
    pub(crate) fn get(&self, space: &str, key: &JsValue) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(self.raw_get(space, key)?.map(|bytes| bytes.to_vec()))
    }

    /// Returns the keys in `range`, a `KeyRange` object, or all keys if it is `undefined`.
    pub(crate) fn keys(&self, space: &str, range: &JsValue) -> Result<Vec<JsValue>, StorageError> {
        Ok(self.raw_keys(space, range)?.to_vec())
    }

    pub(crate) fn chunks(&self, first: LogPos, last: LogPos) -> Result<Vec<(LogPos, Vec<u8>)>, StorageError> {
        let range = Object::new();
        Reflect::set(&range, &"first".into(), &chunk_key(first))?;
        Reflect::set(&range, &"last".into(), &chunk_key(last))?;
        let read = |key: &JsValue| Ok((chunk_position(key), self.get(LOG, key)?.unwrap_or_default()));
        self.keys(LOG, &range)?.iter().map(read).collect()
    }

    pub(crate) fn disk_space(&self) -> Option<DiskSpace> {
        let space = Some(self.raw_disk_space()).filter(JsValue::is_object)?;
        let bytes = |name: &str| Some(Reflect::get(&space, &name.into()).ok()?.as_f64()? as u64);
        Some(DiskSpace { total: bytes("total")?, free: bytes("free")? })
    }
}

impl SqliteTransaction {
    pub(crate) fn get(&self, space: &str, key: &JsValue) -> Result<Option<Vec<u8>>, StorageError> {
        Ok(self.raw_get(space, key)?.map(|bytes| bytes.to_vec()))
    }

    pub(crate) async fn complete(self, durable: bool) -> Result<(), StorageError> {
        JsFuture::from(self.commit(durable)).await?;
        Ok(())
    }
}

/// Converts an exception from `sqlite/index.ts`.
impl From<JsValue> for StorageError {
    fn from(error: JsValue) -> Self {
        let is_full = Reflect::get(&error, &"codeName".into()).is_ok_and(|name| name == "STORAGE_FULL");
        if is_full { Self::Full } else { Self::Failed(error_message(&error)) }
    }
}
