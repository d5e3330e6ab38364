//! Exports and imports a persistent store as one archive file, in the same format as `skylark store export` (see
//! `skylark_store::archive`).
//!
//! Invariants:
//! - An archive is validated to its end before it replaces any stored data.
//! - An import writes the store header last, so an incomplete import is treated as no store at all.

use std::mem::take;

use js_sys::{Function, Math, Promise, Uint8Array};
use skylark_core::ids::LogPos;
use skylark_core::wire::body::losses::LossTable;
use skylark_core::wire::body::{OffsetTable, TopicConfigTable};
use skylark_store::archive::{ArchiveError, ArchiveHeader, Eraser, RangeScan, Reader, Section, Writer, scan_range};
use skylark_store::chunks::{StoreHeader, append_checksum, strip_checksum};
use skylark_store::kept::{KeptWrite, PartId, part};
use skylark_store::light::LightWrite;
use skylark_store::{Table, UnitRun};
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;

use super::kept;
use crate::convert::error_message;
use crate::events::StoreEvent;
use crate::store::sqlite::SqliteStorage;
use crate::store::storage::{Connection, LOG, Location, QUEUES, StorageError, TABLES, chunk_key};
use crate::store::write_batch::{HEADER_KEY, PAGE_UNITS, parse_page_key, write_units};
use crate::store::{PersistentStore, compaction, idb, light};

/// Number of bytes that an import writes per transaction.
const BATCH_BYTES: usize = 4 << 20;
const OVERTAKEN: &str = "export failed: retention deleted messages before they were exported; retry";
/// The start of an exported topic table. The rest of the broker's name follows: the low 16 bits of the store's
/// incarnation, as four hex digits. Readers of the table ignore unknown members, so this needs no new archive version.
const NAME_PREFIX: &str = r#"{"brokerName":"broker-"#;

/// Passes the archive to `push` in chunks, and waits for each promise that `push` returns.
/// Messages stored after the export has started are not included.
pub(crate) async fn export(store: &PersistentStore, push: &Function) -> Result<(), String> {
    let store_header = store.committed_header();
    let first = LogPos(store_header.start.0 / store_header.segment * store_header.segment);
    let push = |bytes: &[u8]| {
        let result = push.call1(&JsValue::NULL, &Uint8Array::from(bytes));
        let pushed = JsFuture::from(result.map_or_else(|error| Promise::reject(&error), |it| Promise::resolve(&it)));
        async { pushed.await.map(drop).map_err(|error| format!("export failed: {}", error_message(&error))) }
    };
    let mut tables = Vec::new();
    let recent = store.table(Table::RecentTopics).await?.unwrap_or_default();
    let recent_offsets = store.table(Table::RecentOffsets).await?.unwrap_or_default();
    for table in Table::BROKER_TABLES.iter().copied().filter(|table| table.is_archived()) {
        if let Some(bytes) = store.table(table).await? {
            let merged = match table {
                Table::Topics => TopicConfigTable::merge_files(&bytes, &recent),
                Table::ConsumerOffsets => OffsetTable::merge_files(&bytes, &recent_offsets),
                _ => None,
            };
            let mut bytes = merged.unwrap_or(bytes);
            if table == Table::Topics && bytes.starts_with(b"{") {
                let name = format!("{NAME_PREFIX}{:04x}\",", store_header.incarnation as u16);
                bytes = [name.as_bytes(), &bytes[1..]].concat();
            }
            tables.push((table, bytes));
        }
    }
    let header = ArchiveHeader {
        segment: store_header.segment,
        first,
        end: store_header.end,
        light: store_header.light,
        kept: store_header.kept,
    };
    let (mut writer, header) = Writer::new(&header, &tables);
    let eraser = Eraser::new(&tables);
    push(&header).await?;
    for (table, bytes) in tables {
        push(&writer.section(&Section::Table(table, bytes))).await?;
    }
    if store_header.kept {
        let conn = store.connection().await.map_err(|error| error.message)?;
        for id in kept::list(&conn).await.map_err(|error| format!("{error:?}"))? {
            let bytes = store.load_part(id).await.map_err(|error| format!("{error:?}"))?.ok_or(OVERTAKEN)?;
            if !part::is_intact(id, &bytes) {
                let message = format!("kept/{id} is corrupt, so the export lacks some of its messages");
                store.emit(&StoreEvent::Damaged { message: &message });
            }
            if let Some((id, bytes)) = part::before(id, first, bytes) {
                push(&writer.section(&Section::Kept(id, bytes))).await?;
            }
        }
    }
    let mut at = store_header.start;
    while at < store_header.end {
        let Some((from, chunk)) = store.chunk_at(at).await? else {
            if store.committed_header().start > store_header.start {
                return Err(OVERTAKEN.into());
            }
            break;
        };
        let end = from.plus(chunk.len() as u64).min(store_header.end);
        while at < end {
            let bytes = &chunk[(at.0 - from.0) as usize..(end.0 - from.0) as usize];
            match scan_range(bytes, at, store_header.segment, true) {
                RangeScan::Records(len) | RangeScan::SegmentEnd(len) => {
                    push(&writer.section(&eraser.log_section(at, &bytes[..len]))).await?;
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

impl PersistentStore {
    /// Reads a table. Returns `None` if it is missing or fails its checksum.
    async fn table(&self, table: Table) -> Result<Option<Vec<u8>>, String> {
        let conn = self.connection().await.map_err(|error| error.message)?;
        let checksummed = conn.get(TABLES, table.name().into()).await.map_err(|error| format!("{error:?}"))?;
        Ok(checksummed.as_deref().and_then(strip_checksum).map(<[u8]>::to_vec))
    }

    /// Reads the ConsumeQueue entries of all queues, skipping unreadable pages.
    async fn all_units(&self) -> Result<Vec<UnitRun>, String> {
        let conn = self.connection().await.map_err(|error| error.message)?;
        let mut runs = Vec::new();
        for key in conn.keys(QUEUES).await.map_err(|error| format!("{error:?}"))? {
            let (Some((topic, queue_id, page)), Ok(Some(checksummed))) =
                (parse_page_key(&key), conn.get(QUEUES, key).await)
            else {
                continue;
            };
            if let Some(bytes) = strip_checksum(&checksummed) {
                runs.push(UnitRun {
                    topic,
                    queue_id,
                    from: page * PAGE_UNITS,
                    bytes: bytes.to_vec(),
                    checksums: Vec::new(),
                });
            }
        }
        Ok(runs)
    }
}

/// An import in progress. Without a target store, it only validates the archive.
#[wasm_bindgen]
#[derive(Default)]
pub struct Import {
    reader: Reader,
    conn: Option<Connection>,
    /// The `maxLogBytes` of the broker that will open the store, or 0.
    max_log_bytes: u64,
    /// The bits of the incarnation that determined the exporting broker's name.
    name_bits: Option<u16>,
    log: Vec<(LogPos, Vec<u8>)>,
    buffered_bytes: usize,
    units: Vec<UnitRun>,
    light: Vec<LightWrite>,
    parts: Vec<(PartId, Vec<u8>)>,
    tables: Vec<(Table, Vec<u8>)>,
}

#[wasm_bindgen]
impl Import {
    /// Starts an import. If `store` is given, deletes that store, which must not be open elsewhere.
    pub async fn begin(store: Option<String>) -> Result<Self, JsValue> {
        let conn = match store {
            None => None,
            Some(store) => {
                let location = Location::IndexedDb(store.clone());
                let connect = async || -> Result<Connection, JsValue> {
                    let conn = location.connect(|| ()).await.map_err(import_error)?;
                    Ok(conn.ok_or_else(|| location.newer_version_error(None))?)
                };
                drop(connect().await?);
                // Chromium frees a deleted database sooner than deleted values.
                idb::erase(&store).await.map_err(import_error)?;
                Some(connect().await?)
            }
        };
        Ok(Self { conn, ..Self::default() })
    }

    /// Starts an import into a SQLite database. Returns `None` if the database already has a store.
    #[wasm_bindgen(js_name = beginIfEmpty)]
    pub async fn begin_if_empty(storage: SqliteStorage, max_log_bytes: f64) -> Result<Option<Self>, JsValue> {
        let conn = Connection::Sqlite(storage.clone());
        let failed = |error| Location::Sqlite(storage.clone()).open_error(error);
        if storage.get(TABLES, &HEADER_KEY.into()).map_err(failed)?.is_some() {
            return Ok(None);
        }
        // Remove anything left by an incomplete import.
        let tx = conn.begin_write(false).map_err(failed)?;
        tx.clear().map_err(failed)?;
        tx.complete().await.map_err(failed)?;
        Ok(Some(Self { conn: Some(conn), max_log_bytes: max_log_bytes as u64, ..Self::default() }))
    }

    /// Processes the next bytes of the archive.
    pub async fn push(&mut self, bytes: Vec<u8>) -> Result<(), JsValue> {
        self.reader.push(&bytes);
        while let Some(section) = self.reader.next_section().map_err(archive_error)? {
            if self.conn.is_none() {
                continue;
            }
            self.check_log_size()?;
            match section {
                Section::Table(table, mut bytes) => {
                    self.name_bits = take_name(&mut bytes).or(self.name_bits);
                    self.tables.push((table, bytes));
                }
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
                Section::Kept(id, bytes) => {
                    self.buffered_bytes += bytes.len();
                    self.parts.push((id, bytes));
                }
                Section::End => {}
            }
            if self.buffered_bytes >= BATCH_BYTES {
                self.save(None).await.map_err(|error| self.error(error))?;
            }
        }
        Ok(())
    }

    /// Completes the import. Fails if the archive is incomplete or cannot be written.
    pub async fn finish(mut self) -> Result<(), JsValue> {
        self.reader.finish().map_err(archive_error)?;
        let Some(header) = self.reader.header().filter(|_| self.conn.is_some()) else { return Ok(()) };
        let random = (Math::random() * 2_f64.powi(48)) as u64 + 1;
        // A server keeps its name for the bridges that know it. A tab's import replaces a store under running clients,
        // which must not reuse their offsets (STO-8).
        let name_bits = self.name_bits.filter(|_| self.is_sqlite());
        let store_header = StoreHeader {
            incarnation: name_bits.map_or(random, |bits| (random & !0xffff) | u64::from(bits)),
            epoch: 1,
            segment: header.segment,
            start: header.first,
            end: header.end,
            light: header.light,
            kept: header.kept,
        };
        self.tables.push((Table::Losses, LossTable::AFTER_IMPORT.into()));
        self.save(Some(store_header)).await.map_err(|error| self.error(error))
    }

    fn is_sqlite(&self) -> bool {
        matches!(self.conn, Some(Connection::Sqlite(_)))
    }

    /// Fails if the broker would delete imported messages at once, or could not open the store.
    fn check_log_size(&self) -> Result<(), String> {
        let (Some(header), cap @ 1..) = (self.reader.header(), self.max_log_bytes) else { return Ok(()) };
        let needed = (header.end.0 - header.first.0).max(header.segment.saturating_mul(2));
        if needed <= cap {
            return Ok(());
        }
        Err(format!("import failed: the archive's log needs {needed} bytes, but maxLogBytes is {cap}; raise it"))
    }

    fn error(&self, error: StorageError) -> JsValue {
        match error {
            StorageError::Full if self.is_sqlite() => "import failed: the disk is full; free disk space".into(),
            StorageError::Failed(reason) if self.is_sqlite() => format!("import failed: {reason}").into(),
            error => import_error(error),
        }
    }

    async fn save(&mut self, store_header: Option<StoreHeader>) -> Result<(), StorageError> {
        let Some(conn) = &self.conn else { return Ok(()) };
        let log = take(&mut self.log);
        let tables = take(&mut self.tables);
        let parts = KeptWrite::Put(take(&mut self.parts));
        let units = take(&mut self.units);
        let light_parts = take(&mut self.light);
        self.buffered_bytes = 0;
        let write = async || {
            let tx = conn.begin_write(store_header.is_some())?;
            for (at, bytes) in &log {
                tx.put(LOG, &chunk_key(*at), bytes)?;
            }
            for (table, bytes) in &tables {
                tx.put(TABLES, &table.name().into(), &append_checksum(bytes.clone()))?;
            }
            if let Some(store_header) = store_header {
                tx.put(TABLES, &HEADER_KEY.into(), &store_header.encode())?;
            }
            kept::write(&tx, &parts)?;
            write_units(&tx, &units).await?;
            for part in &light_parts {
                light::write(&tx, part).await?;
            }
            tx.complete().await
        };
        compaction::retry_if_full(conn, write).await
    }
}

/// Removes the broker's name from an exported table, and returns its number.
fn take_name(table: &mut Vec<u8>) -> Option<u16> {
    let (digits, rest) = table.strip_prefix(NAME_PREFIX.as_bytes())?.split_at_checked(4)?;
    let bits = u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?;
    *table = [b"{".as_slice(), rest.strip_prefix(b"\",")?].concat();
    Some(bits)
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
