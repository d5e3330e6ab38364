//! The parts of the kept records, in the `tables` space. A second value has each part's header, for a fast start.

use skylark_core::ordered::OrdSet;
use skylark_store::kept::{Header, KeptWrite, PartId, part};
use skylark_store::recovery::RecoveredStore;
use wasm_bindgen::JsValue;

use super::storage::{Connection, StorageError, TABLES, Transaction};

const PART: &str = "kept/";
const HEADER: &str = "kept-header/";

fn key(prefix: &str, id: PartId) -> JsValue {
    format!("{prefix}{id}").into()
}

pub(super) fn write(tx: &Transaction, write: &KeptWrite) -> Result<(), StorageError> {
    match write {
        KeptWrite::Put(parts) => parts.iter().try_for_each(|(id, bytes)| {
            // Without a header, the next start reads the whole part, and so reports one that an import found corrupt.
            let header_len = if part::is_intact(*id, bytes) { Header::encoded_len(bytes) } else { 0 };
            tx.put(TABLES, &key(HEADER, *id), &bytes[..header_len])?;
            tx.put(TABLES, &key(PART, *id), bytes)
        }),
        KeptWrite::Delete(ids) => ids.iter().try_for_each(|id| {
            tx.delete(TABLES, key(HEADER, *id))?;
            tx.delete(TABLES, key(PART, *id))
        }),
    }
}

pub(super) async fn list(conn: &Connection) -> Result<OrdSet<PartId>, StorageError> {
    let mut ids = OrdSet::new();
    ids.extend(conn.keys(TABLES).await?.iter().filter_map(|key| PartId::parse(key.as_string()?.strip_prefix(PART)?)));
    Ok(ids)
}

pub(super) async fn read(conn: &Connection, id: PartId) -> Result<Option<Vec<u8>>, StorageError> {
    conn.get(TABLES, key(PART, id)).await
}

pub(super) async fn restore(conn: &Connection, recovered: &mut RecoveredStore) -> Result<(), StorageError> {
    for id in list(conn).await? {
        let header = match conn.get(TABLES, key(HEADER, id)).await?.as_deref().and_then(Header::decode) {
            Some(header) => header,
            None => Header::recover(id, &read(conn, id).await?.unwrap_or_default()),
        };
        recovered.restore_part(id, &header);
    }
    Ok(())
}
