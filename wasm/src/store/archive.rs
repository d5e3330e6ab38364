//! Exports and imports a persistent store as one archive file, in the same format as `skylark store export` (see
//! `skylark_core::store::archive`).
//!
//! Invariants:
//! - An archive is validated to its end before it replaces any stored data.
//! - An import writes the store header last, so an incomplete import is treated as no store at all.

use js_sys::{Function, Math, Promise, Uint8Array};
use skylark_core::ids::LogPos;
use skylark_core::store::archive::{ArchiveError, Header, RangeScan, Reader, Section, Writer, scan_range};
use skylark_core::store::chunks::{StoreHeader, append_checksum};
use skylark_core::store::light::LightWrite;
use skylark_core::store::{Table, UnitRun};
use skylark_core::wire::body::TopicConfigTable;
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;

use crate::convert::error_message;
use crate::store::storage::{Connection, LOG, Location, StorageError, TABLES, chunk_key};
use crate::store::write_batch::{HEADER_KEY, write_units};
use crate::store::{PersistentStore, light};

/// Number of bytes that an import writes per transaction.
const BATCH_BYTES: usize = 4 << 20;

/// Passes the archive to `push` in chunks, and waits for each promise that `push` returns.
/// Messages stored after the export has started are not included.
pub(crate) async fn export(store: &PersistentStore, push: &Function) -> Result<(), String> {
    let store_header = store.committed_header();
    let first = LogPos(store_header.start.0 / store_header.segment * store_header.segment);
    let (mut writer, header) =
        Writer::new(&Header { segment: store_header.segment, first, end: store_header.end, light: store_header.light });
    let push = |bytes: &[u8]| {
        let result = push.call1(&JsValue::NULL, &Uint8Array::from(bytes));
        let pushed = JsFuture::from(result.map_or_else(|error| Promise::reject(&error), |it| Promise::resolve(&it)));
        async { pushed.await.map(drop).map_err(|error| format!("export failed: {}", error_message(&error))) }
    };
    push(&header).await?;
    let recent = store.table(Table::RecentTopics).await?.unwrap_or_default();
    for table in Table::BROKER_TABLES.iter().copied().filter(|table| table.is_archived()) {
        if let Some(bytes) = store.table(table).await? {
            let merged = (table == Table::Topics).then(|| TopicConfigTable::merge_files(&bytes, &recent));
            let bytes = merged.flatten().unwrap_or(bytes);
            push(&writer.section(&Section::Table(table, bytes))).await?;
        }
    }
    let mut at = store_header.start;
    while at < store_header.end {
        let Some((from, chunk)) = store.chunk_at(at).await? else {
            if store.committed_header().start > store_header.start {
                return Err("export failed: retention deleted messages before they were exported; retry".into());
            }
            break;
        };
        let end = from.plus(chunk.len() as u64).min(store_header.end);
        while at < end {
            let bytes = &chunk[(at.0 - from.0) as usize..(end.0 - from.0) as usize];
            match scan_range(bytes, at, store_header.segment, true) {
                RangeScan::Records(len) | RangeScan::SegmentEnd(len) => {
                    push(&writer.section(&Section::Log(at, bytes[..len].to_vec()))).await?;
                    at = at.plus(len as u64);
                }
                // Corrupt ranges are left out of the archive.
                RangeScan::Invalid(len) | RangeScan::NeedMore(len) => at = at.plus(len as u64),
            }
        }
        at = store.next_chunk(from).unwrap_or(store_header.end);
    }
    // If retention has deleted all of a queue's messages, only its ConsumeQueue entries record its end offset.
    if store_header.start > LogPos(0) {
        for run in store.all_units().await? {
            push(&writer.section(&Section::Units(run))).await?;
        }
        if store_header.light {
            for part in store.salvage_light().await?.export() {
                push(&writer.section(&Section::Light(part))).await?;
            }
        }
    }
    push(&writer.section(&Section::End)).await
}

/// An import in progress. Without a target store, it only validates the archive.
#[wasm_bindgen]
pub struct Import {
    reader: Reader,
    conn: Option<Connection>,
    log: Vec<(LogPos, Vec<u8>)>,
    buffered_bytes: usize,
    units: Vec<UnitRun>,
    light: Vec<LightWrite>,
    tables: Vec<(Table, Vec<u8>)>,
}

#[wasm_bindgen]
impl Import {
    /// Starts an import. If `store` is given, clears that store, which must not be open elsewhere.
    pub async fn begin(store: Option<String>) -> Result<Self, JsValue> {
        let conn = match store {
            None => None,
            Some(store) => {
                let location = Location::IndexedDb(store);
                let conn = location.connect(|| ()).await.map_err(import_error)?;
                let conn = conn.ok_or_else(|| location.newer_version_error(None))?;
                let tx = conn.begin_write(false).map_err(import_error)?;
                tx.clear().map_err(import_error)?;
                tx.complete().await.map_err(import_error)?;
                Some(conn)
            }
        };
        let reader = Reader::new();
        Ok(Self {
            reader,
            conn,
            log: Vec::new(),
            buffered_bytes: 0,
            units: Vec::new(),
            light: Vec::new(),
            tables: Vec::new(),
        })
    }

    /// Processes the next bytes of the archive.
    pub async fn push(&mut self, bytes: Vec<u8>) -> Result<(), JsValue> {
        self.reader.push(&bytes);
        while let Some(section) = self.reader.next_section().map_err(archive_error)? {
            if self.conn.is_none() {
                continue;
            }
            match section {
                Section::Table(table, bytes) => self.tables.push((table, bytes)),
                Section::Log(at, bytes) => {
                    self.buffered_bytes += bytes.len();
                    self.log.push((at, bytes));
                }
                Section::Units(run) => {
                    self.buffered_bytes += run.bytes.len();
                    self.units.push(run);
                }
                Section::Light(part) => {
                    self.buffered_bytes += part.bytes.len();
                    self.light.push(part);
                }
                Section::End => {}
            }
            if self.buffered_bytes >= BATCH_BYTES {
                self.save(None).await.map_err(import_error)?;
            }
        }
        Ok(())
    }

    /// Completes the import. Fails if the archive is incomplete or cannot be written.
    pub async fn finish(mut self) -> Result<(), JsValue> {
        self.reader.finish().map_err(archive_error)?;
        let Some(header) = self.reader.header().filter(|_| self.conn.is_some()) else { return Ok(()) };
        let store_header = StoreHeader {
            incarnation: (Math::random() * 2_f64.powi(48)) as u64 + 1,
            epoch: 1,
            segment: header.segment,
            start: header.first,
            end: header.end,
            light: header.light,
        };
        self.save(Some(store_header)).await.map_err(import_error)
    }

    async fn save(&mut self, store_header: Option<StoreHeader>) -> Result<(), StorageError> {
        let Some(conn) = &self.conn else { return Ok(()) };
        let tx = conn.begin_write(store_header.is_some())?;
        for (at, bytes) in self.log.drain(..) {
            tx.put(LOG, &chunk_key(at), &bytes)?;
        }
        for (table, bytes) in self.tables.drain(..) {
            tx.put(TABLES, &table.name().into(), &append_checksum(bytes))?;
        }
        if let Some(store_header) = store_header {
            tx.put(TABLES, &HEADER_KEY.into(), &store_header.encode())?;
        }
        write_units(&tx, &self.units).await?;
        self.units.clear();
        for part in std::mem::take(&mut self.light) {
            light::write(&tx, &part).await?;
        }
        self.buffered_bytes = 0;
        tx.complete().await
    }
}

fn import_error(error: StorageError) -> JsValue {
    match error {
        StorageError::Full => {
            "import failed: the browser's storage quota is exceeded; delete other data for this site and retry".into()
        }
        StorageError::Failed(reason) => format!("import failed: IndexedDB error ({reason}); retry the import").into(),
    }
}

fn archive_error(error: ArchiveError) -> JsValue {
    format!("the file {error}").into()
}
