//! Feeds arbitrary bytes to every decoder. Shared by the property tests and the fuzz targets.
#![allow(dead_code, reason = "each test binary uses only some of these functions")]

mod light;

use core::cell::RefCell;
use std::sync::Arc;

use skylark_broker::count_table_changes;
use skylark_broker::raft_frame::RaftEnvelope;
use skylark_broker::sql::Expression;
use skylark_core::auth::{AccessControl, AuthConfig, Users};
use skylark_core::ids::LogPos;
use skylark_core::record::{DelayLevels, NewRecord, Record, batch, properties, scan};
use skylark_core::time::Unix;
use skylark_core::wire::body::{
    ClusterInfo, ConsumeStats, ConsumerIds, DelayTable, GroupTable, KeyValues, OffsetTable, RaftMeta, TopicConfigTable,
    TopicList, TopicRoute, TopicStats, catalog, connections, heartbeat, kv, lane, lite, pop, register,
};
use skylark_core::wire::combined;
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::request::{Auth, Body, Request};
use skylark_core::wire::response::Response;
use skylark_core::wire::sign::Credentials;
use skylark_store::archive::{self, scan_range};
use skylark_store::checkpoint::{CHECKPOINT_LEN, Checkpoint};
use skylark_store::consume_queue::{CqUnit, UNIT};
use skylark_store::index::{IndexFile, IndexLayout, IndexQuery, IndexResult, RandomAccess, keys};
use skylark_store::kept::transfer::Transfer;
use skylark_store::kept::{self, PartId, part};
use skylark_store::trailer::{self, TailScan};

/// A fuzz target's name and function.
type Target = (&'static str, fn(&[u8]));

/// All decoders of untrusted input, by fuzz target name.
pub(crate) const TARGETS: [Target; 10] = [
    ("frames", |bytes| read_frames(bytes.to_vec())),
    ("headers", read_headers),
    ("bodies", read_bodies),
    ("records", read_records),
    ("properties", read_properties),
    ("store", read_store),
    ("index", read_index),
    ("light", light::read_light_index),
    ("kept", read_kept),
    ("sql", read_sql),
];

/// Discards a decoded value without letting the compiler optimize the decoding away.
fn sink<T>(value: T) {
    drop(std::hint::black_box(value));
}

/// Splits frames, reads every field, and decodes each frame as a request and as a response.
pub(crate) fn read_frames(mut bytes: Vec<u8>) {
    let mut frames = Frames::new();
    if let Ok(used) = frames.split(&mut bytes, MAX_FRAME) {
        assert!(used <= bytes.len());
    }
    for frame in frames.iter(&bytes) {
        for (key, value) in frame.fields() {
            assert!(key.len() + value.len() <= bytes.len());
        }
        sink(Request::decode(&frame));
        let response = Response::from_frame(frame);
        sink((response.send_receipt(), response.pull_receipt(), response.offset(), response.timestamp()));
    }
}

pub(crate) fn read_bodies(bytes: &[u8]) {
    combined::sends(bytes).for_each(sink);
    let mut results = bytes;
    std::iter::from_fn(|| combined::read_outcome(&mut results)).for_each(sink);
    sink(TopicRoute::decode(bytes));
    sink(ClusterInfo::decode(bytes));
    sink(TopicList::decode(bytes));
    sink(ConsumerIds::decode(bytes));
    sink(KeyValues::decode(bytes));
    sink(TopicConfigTable::decode(bytes));
    sink(TopicStats::decode(bytes));
    sink(ConsumeStats::decode(bytes));
    sink(OffsetTable::decode(bytes));
    sink(GroupTable::decode(bytes));
    sink(DelayTable::decode(bytes));
    sink(RaftMeta::decode(bytes));
    sink(skylark_core::wire::body::bridge::BridgeStatus::decode(bytes));
    sink(skylark_core::wire::body::edge::EdgeReport::decode(bytes));
    sink(skylark_core::wire::body::edge::EdgeList::decode(bytes));
    sink((catalog::SyncRequest::decode(bytes), catalog::SyncResponse::decode(bytes)));
    let mut copy = skylark_core::catalog::Catalog::default();
    for row in catalog::CatalogFile::decode(bytes).unwrap_or_default().rows {
        copy.merge(&row);
        sink((copy.page(row.version, true), copy.finish(copy.draft(row.kind, &row.name), Unix(0))));
    }
    sink(lane::LaneState::decode(bytes));
    sink(lane::decode_entries(bytes));
    sink(lite::subscription_changes(bytes));
    sink(lite::BrokerLiteInfo::decode(bytes));
    sink(lite::LiteGroupInfo::decode(bytes));
    sink(lite::LiteTopicInfo::decode(bytes));
    sink(lite::LiteTopicPage::decode(bytes));
    sink(pop::acks(bytes));
    sink(pop::AssignmentQuery::decode(bytes));
    sink(pop::ModeTable::decode(bytes));
    sink(connections::client_offsets(bytes));
    sink(kv::kv_config(bytes, |_, _, _| Ok(())));
    sink(heartbeat::decode(bytes));
    sink(register::decode(bytes, true));
    read_users(bytes);
}

/// Decodes users and policies as admin tools submit them, then reads them back.
fn read_users(bytes: &[u8]) {
    if let Ok(users) = Users::decode(bytes) {
        assert_eq!(Users::decode(&users.to_file()), Ok(users));
    }
    let config = AuthConfig { initial_user: Some(Credentials::new("u", "p")), ..AuthConfig::default() };
    let mut access = Arc::new(AccessControl::new(config, "c", Users::default()));
    let subject = "User:u";
    let body = Body(bytes);
    for request in [
        Auth::UpdateUser { name: "u", user: body },
        Auth::CreateAcl { subject, policies: body },
        Auth::GetAcl { subject },
        Auth::DeleteAcl { subject, kind: None, resource: None },
    ] {
        sink(AccessControl::handle(&mut access, &request, Unix(0)));
    }
}

/// Parses the first line as an SQL expression and evaluates it, with the rest as message properties.
pub(crate) fn read_sql(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (expression, properties) = text.split_once('\n').unwrap_or((&text, ""));
    match Expression::parse(expression) {
        Ok(parsed) => {
            assert!(parsed.property_names().len() <= expression.len());
            sink(parsed.evaluate(&|name: &str| properties::get(properties, name)));
        }
        Err(error) => assert!(error.at <= expression.len()),
    }
}

pub(crate) fn read_records(bytes: &[u8]) {
    sink(scan(bytes, LogPos(0)));
    if let Ok((record, rest)) = Record::parse(bytes) {
        assert_eq!(record.size() + rest.len(), bytes.len());
        sink((record.verify(), record.tag_code(&DelayLevels::default()), record.properties().count()));
    }
    let size: usize = batch::entries(bytes).filter_map(Result::ok).map(|e| e.body.len() + e.properties.len()).sum();
    assert!(size <= bytes.len());
}

/// Builds a frame with valid lengths around an arbitrary header and body.
pub(crate) fn framed(kind: u8, header: &[u8], body: &[u8]) -> Vec<u8> {
    let mut out = (4 + header.len() as u32 + body.len() as u32).to_be_bytes().to_vec();
    out.extend_from_slice(&(u32::from(kind) << 24 | header.len() as u32).to_be_bytes());
    out.extend_from_slice(header);
    out.extend_from_slice(body);
    out
}

/// Decodes an arbitrary header. The first byte selects the serialization.
fn read_headers(bytes: &[u8]) {
    if let Some((kind, header)) = bytes.split_first() {
        read_frames(framed(kind & 1, &header[..header.len().min(1 << 16)], b"body"));
    }
}

/// Decodes store data other than records: the checkpoint, flush trailers, ConsumeQueue entries and archives.
pub(crate) fn read_store(bytes: &[u8]) {
    sink(count_table_changes(bytes));
    sink(count_table_changes(&[&[0xFF], bytes].concat()));
    sink(RaftEnvelope::decode(bytes));
    let mut checkpoint = vec![0; CHECKPOINT_LEN];
    let end = bytes.len().min(CHECKPOINT_LEN);
    checkpoint[CHECKPOINT_LEN - end..].copy_from_slice(&bytes[..end]);
    for bytes in [bytes, &checkpoint] {
        sink(Checkpoint::decode(bytes));
    }
    for unit in bytes.as_chunks::<UNIT>().0 {
        sink(CqUnit::decode(unit).map(CqUnit::end));
    }
    for at in [0, 48, u64::MAX - 100] {
        assert!(trailer::decode(bytes, LogPos(at)).is_none_or(|flushed| flushed.0 <= at));
    }
    let mut tail = TailScan::default();
    assert!(tail.search(bytes, LogPos(0), true) <= bytes.len());
    assert!(tail.flushed.0 <= bytes.len() as u64 && tail.garbage_end.0 <= bytes.len() as u64, "{tail:?}");
    sink(scan_range(bytes, LogPos(64), 1 << 16, true));
    let mut reader = archive::Reader::new();
    for half in [&bytes[..bytes.len() / 2], &bytes[bytes.len() / 2..]] {
        reader.push(half);
        while let Ok(Some(section)) = reader.next_section() {
            sink(section);
        }
    }
    sink((reader.header(), reader.finish()));
}

/// An in-memory file.
struct InMemory(RefCell<Vec<u8>>);

impl RandomAccess for InMemory {
    type Error = ();

    fn read(&self, at: u64, out: &mut [u8]) -> Result<(), ()> {
        let bytes = self.0.borrow();
        let from = bytes.get(at as usize..).unwrap_or_default();
        let found = from.len().min(out.len());
        out[..found].copy_from_slice(&from[..found]);
        out[found..].fill(0);
        Ok(())
    }

    fn write(&self, at: u64, bytes: &[u8]) -> Result<(), ()> {
        let end = at as usize + bytes.len();
        assert!(end as u64 <= SMALL.size(), "write past the end of the file");
        let mut all = self.0.borrow_mut();
        let len = all.len().max(end);
        all.resize(len, 0);
        all[at as usize..end].copy_from_slice(bytes);
        Ok(())
    }
}

const SMALL: IndexLayout = IndexLayout { slots: 5, entries: 20 };

/// Decodes an index result, then treats the bytes as an index file: searches it, rolls it back and appends to it.
pub(crate) fn read_index(bytes: &[u8]) {
    sink(IndexResult::decode(bytes));
    keys::scan_records(bytes, LogPos(0), 1 << 16, true, |record| {
        let mut found = Vec::new();
        keys::push(record, &mut found);
        assert!(found.is_empty() || !record.topic.is_empty());
    });
    let file = InMemory(RefCell::new(bytes.to_vec()));
    let Ok(Some(mut file)) = IndexFile::open(file, SMALL, None) else { return };
    for hash in 0..SMALL.slots {
        let mut found = Vec::new();
        let query = IndexQuery { hash, start: Unix(0), end: Unix(i64::MAX), max: 64 };
        sink(file.find(&query, &mut found));
        assert!(found.len() <= 64);
    }
    let header = *file.header();
    let verified = file.verified();
    sink(file.roll_back(header, verified));
    let mut added = Vec::new();
    keys::scan_records(&sample_record(), LogPos(0), 1 << 16, true, |record| keys::push(record, &mut added));
    if file.append(&added) == Ok(added.len()) {
        let query = IndexQuery { hash: added[0].hash, start: Unix(0), end: Unix(i64::MAX), max: 64 };
        sink(file.find(&query, &mut Vec::new()));
    }
}

/// Returns a record with two keys at physical offset 0.
fn sample_record() -> Vec<u8> {
    let mut out = Vec::new();
    let born_host = ([192, 0, 2, 7], 1).into();
    let store_host = ([127, 0, 0, 1], 10911).into();
    let record = NewRecord {
        topic: "T",
        queue_id: 0,
        queue_offset: 0u32.into(),
        flag: 0,
        sys_flag: 0,
        born_at: Unix(1),
        born_host,
        stored_at: Unix(2),
        store_host,
        reconsume_times: 0,
        prepared_offset: 0,
        body: b"body",
        properties: "KEYS\u{1}a b\u{2}",
        extra: "",
        crc: true,
    };
    record.write(LogPos(0), &mut out);
    out
}

/// Parses `bytes` as message properties. Checks that re-encoding preserves them, and that removing one property leaves
/// the others unchanged.
pub(crate) fn read_properties(bytes: &[u8]) {
    let Ok(text) = core::str::from_utf8(bytes) else { return };
    let encoded = properties::encode(properties::iter(text));
    assert!(properties::iter(&encoded).eq(properties::iter(text)));
    sink(properties::SystemProperties::parse(text));
    let dropped = properties::without(text, &["a"]);
    assert!(properties::iter(&dropped).eq(properties::iter(text).filter(|(n, _)| *n != "a")));
}

/// Decodes a hexadecimal string.
pub(crate) fn from_hex(hex: &str) -> Vec<u8> {
    let digit = |at: usize| hex.get(at..at + 2).and_then(|two| u8::from_str_radix(two, 16).ok());
    (0..hex.len()).step_by(2).map(|at| digit(at).expect("hexadecimal digits")).collect()
}

/// Returns a deterministic mutation of `seed`. Flips bits, overwrites bytes with boundary values, deletes or duplicates
/// ranges, and splices in ranges from other seeds.
pub(crate) fn mutated(seed: &[u8], seeds: &[Vec<u8>], round: u64) -> Vec<u8> {
    let mut state = seed.iter().fold(round, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    let mut below = |end: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        ((state >> 33) as usize) % end.max(1)
    };
    let mut out = seed.to_vec();
    for _ in 0..=below(4) {
        let at = below(out.len() + 1);
        let len = below(16);
        let end = out.len().min(at + len);
        match below(6) {
            0 if at < out.len() => out[at] ^= 1 << below(8),
            1 if at < out.len() => out[at] = [0, 1, 0x7f, 0x80, 0xff][below(5)],
            2 => drop(out.drain(at..end)),
            3 => drop(out.splice(at..at, seed[at.min(seed.len())..].iter().copied().take(len).collect::<Vec<u8>>())),
            4 => {
                let number = [0_u32, 1, u32::MAX, 1 << 31, out.len() as u32, 8][below(6)];
                let end = out.len().min(at + 4);
                drop(out.splice(at..end, number.to_be_bytes()));
            }
            _ => {
                let other = &seeds[below(seeds.len())];
                let from = below(other.len());
                drop(out.splice(at..end, other[from..].iter().copied().take(2 * len).collect::<Vec<u8>>()));
            }
        }
    }
    out
}

/// Reads a part of kept records, and a message that transfers one.
fn read_kept(bytes: &[u8]) {
    if let Some(message) = Transfer::decode(bytes) {
        assert_eq!(Transfer::decode(&message.encode()), Some(message));
    }
    let id = PartId { to: LogPos(1 << 63), len: bytes.len() as u32, ..PartId::default() };
    let header = kept::Header::recover(id, bytes);
    assert_eq!(header.is_corrupt, !part::is_intact(id, bytes));
    serve_part(id, &header, bytes);
    let checked: Vec<u8> = skylark_store::chunks::append_checksum(bytes.to_vec());
    sink(kept::part::PartIndex::decode(&checked, 0));
    let block = [&(checked.len() as u32).to_be_bytes()[..], &checked].concat();
    if let Some(header) = kept::Header::decode(&block) {
        serve_part(id, &header, bytes);
    }
    sink(kept::summary::Summary::decode(&block));
}

/// Adds a part to a store, reads the first record of each run as a broker without replicas does, and removes the part.
fn serve_part(id: PartId, header: &kept::Header, bytes: &[u8]) {
    let mut queues = skylark_store::recovery::RecoveredStore::empty(1 << 20, false).queues;
    queues.add_part(id, header);
    for run in &header.runs {
        let mut loads = 0;
        loop {
            let entry = queues.kept.entries(&run.queue, run.offsets.start).map(|entries| entries?.next());
            let read = entry.map(|entry| entry.map(|entry| queues.kept.read::<Vec<u8>>(entry.unit.at, 1)));
            let (Err(skylark_store::CacheMiss::Kept(load))
            | Ok(Some(skylark_store::ReadResult::Missing(skylark_store::CacheMiss::Kept(load))))) = read
            else {
                break;
            };
            queues.on_part_loaded(load, &load.slice(bytes));
            queues.kept.corrupt.values_mut().for_each(|corruption| corruption.is_skipped = true);
            loads += 1;
            assert!(loads < 8, "a read makes no progress");
        }
    }
    queues.kept.assert_invariants();
    queues.remove_part(id);
    queues.kept.assert_invariants();
}
