//! Tests that a store serves the same kept messages with its summaries as without them.

use std::net::SocketAddr;
use std::path::PathBuf;

use skylark_core::record::{NewRecord, Record, properties};
use skylark_store::kept::{Builder, KeptWrite, PartId, Purpose};

use super::*;

const ROOMS: u64 = 3;
const PARTS: u64 = 7;
const RECORDS_PER_PART: u64 = 4;
const RECORD_SPACING: u64 = 1000;

fn room(number: u64) -> String {
    format!("%LMQ%$K$r{number}")
}

/// Returns a part whose records go to the rooms in turn. Each is stored at the time that equals its position.
fn part(number: u64) -> (PartId, Vec<u8>) {
    let host = SocketAddr::from(([127, 0, 0, 1], 10911));
    let mut builder = Builder::default();
    for offset in number * RECORDS_PER_PART..(number + 1) * RECORDS_PER_PART {
        let at = LogPos(offset * RECORD_SPACING);
        let properties = properties::encode([
            (properties::MULTI_DISPATCH, &*room(offset % ROOMS)),
            (properties::MULTI_QUEUE_OFFSET, &*(10 + offset / ROOMS).to_string()),
            (properties::LITE_FIRST, &*(offset < ROOMS).to_string()),
        ]);
        let record = NewRecord {
            topic: "K",
            queue_id: 0,
            queue_offset: offset,
            flag: 0,
            sys_flag: 0,
            born_at: Unix(0),
            born_host: host,
            stored_at: Unix(at.0 as i64),
            store_host: host,
            reconsume_times: 0,
            prepared_offset: 0,
            body: b"body",
            properties: &properties,
            extra: "",
            crc: true,
        };
        let mut bytes = Vec::new();
        record.write(at, &mut bytes);
        builder.add("K", &Record::parse(&bytes).expect("a record").0);
    }
    builder.finish("K").expect("a part")
}

/// Creates a store whose first segment has been replaced by parts. All but the last are in summaries of two parts.
fn store_with_summaries() -> TempDir {
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    append(&store, 0..200, 1000);
    let parts = (0..PARTS).map(part).collect();
    stored(store.backend.execute(StoreRequest::Kept(KeptWrite::Put(parts)))).expect("written");
    assert_eq!(summary_files(&dir).len(), 0, "the log still has the records");
    store.backend.execute(StoreRequest::DeleteSegments { new_start: LogPos(SIZE), queues: Vec::new() });
    assert_eq!(summary_files(&dir).len(), 3);
    dir
}

fn summary_files(dir: &TempDir) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.0.join("kept")).expect("listed").flatten().map(|entry| entry.path());
    let mut paths: Vec<_> = paths.filter(|path| path.extension().is_some_and(|it| it == "summary")).collect();
    paths.sort();
    paths
}

/// A store, and the purposes of the loads that its reads have needed.
struct Reader(OpenedStore<Faulty>, Vec<Purpose>);

impl Reader {
    fn open(dir: &TempDir) -> Self {
        Self(open_with(&dir.0, SIZE), Vec::new())
    }

    fn kept(&self) -> &skylark_store::kept::Kept {
        &self.0.recovered.queues.kept
    }

    fn read<T>(&mut self, read: impl Fn(&skylark_store::kept::Kept) -> Result<T, CacheMiss>) -> T {
        loop {
            let load = match read(self.kept()) {
                Ok(value) => return value,
                Err(CacheMiss::Kept(load)) => load,
                Err(other) => panic!("{other:?}"),
            };
            let bytes = retention::load_part(&self.0.backend.0, load).expect("loaded");
            self.0.recovered.queues.on_part_loaded(load, &bytes);
            self.kept().assert_invariants();
            self.1.push(load.purpose);
            assert!(self.1.len() < 100, "a read makes no progress");
        }
    }

    /// Returns the number in queue 0 of each kept message of a room.
    fn messages(&mut self, number: u64) -> Vec<u64> {
        let name = room(number);
        let mut found = Vec::new();
        let mut from = 0;
        while let Some((offset, at)) = self.read(|kept| {
            let Some(offset) = kept.first_from(&name, from) else { return Ok(None) };
            let entry = kept.entries(&name, offset)?.and_then(|mut entries| entries.next());
            Ok(Some((offset, entry.expect("the first kept offset has an entry").unit.at)))
        }) {
            found.push(at.0 / RECORD_SPACING);
            assert_eq!(offset, 10 + at.0 / RECORD_SPACING / ROOMS);
            from = offset + 1;
        }
        found
    }

    fn assert_has_parts(&mut self, parts: std::ops::Range<u64>) {
        for number in 0..ROOMS {
            let all = parts.start * RECORDS_PER_PART..parts.end * RECORDS_PER_PART;
            assert_eq!(self.messages(number), all.filter(|offset| offset % ROOMS == number).collect::<Vec<_>>());
        }
    }

    fn delete(&mut self, number: u64) {
        let id = part(number).0;
        self.0.recovered.queues.remove_part(id);
        stored(self.0.backend.execute(StoreRequest::Kept(KeptWrite::Delete(vec![id])))).expect("deleted");
    }

    fn list_loads(&self) -> usize {
        self.1.iter().filter(|purpose| matches!(purpose, Purpose::Runs(_))).count()
    }
}

#[test]
fn the_format_of_a_summary_is_stable() {
    let dir = store_with_summaries();
    let path = &summary_files(&dir)[0];
    let bytes = fs::read(path).expect("read");
    assert_eq!(
        format!("{} {}", path.file_name().expect("a name").display(), bytes.escape_ascii()),
        r#"330c7795-0000000000000000-0000000000001c1b-2-1cd77892.summary \x00\x00\x00\x8c\x02\x95\xef\xb1\x98\x03\x00\xfb\x18\x80\x07\x80\x8a\x8d\xd5\x02\x01K\x00\xb8\x17O(\x01\x00\x03K:0\x00\x04\x00\xb8\x17\xb8\x17\x95\xef\xb1\x98\x03\xa0\x1f\x9b8\x86\x07\xbd\xd7\xf3\xe4\x07\x01K\xa0\x1f\xd86P*\x01\x00\x03K:0\x04\x04\x00\xd86\xd86\n%LMQ%$K$r0\n\x03\x00\xf0.\xf0.\x0b\x01\x10\n%LMQ%$K$r1\n\x03\x00\xd86\xd86\x0b\x01\x10\n%LMQ%$K$r2\n\x02\x00\x88\'\x88\'\x0b\x01\x10\x1c\xd7x\x92\x00\x00\x00\x0c\n\x02\x04\x00\x0c\x01\x07\x01\x8b\xbe\xe3@\x00\x00\x00\x0c\n\x01\x06\x00\x0b\x02\x04\x01C\"\x8d\xf5\x00\x00\x00\x0c\n\x01\x07\x00\x0b\x01\x06\x01\xb8\x0e\x82\x8b"#
    );
}

#[test]
fn a_start_reads_no_header_that_a_summary_has() {
    let dir = store_with_summaries();
    let (id, mut bytes) = part(2);
    bytes[..20].fill(0xFF);
    fs::write(dir.0.join("kept").join(id.to_string()), bytes).expect("written");
    let mut reader = Reader::open(&dir);
    assert_eq!((reader.kept().part_count(), reader.kept().corrupt.len()), (7, 0));
    assert_eq!((reader.kept().base(&room(1)), reader.kept().offset_before(&room(1), LogPos(16_000))), (10, 15));
    let state = reader.0.recovered.light.state(&room(1)).expect("the room exists");
    assert_eq!((state.base, state.max), (10, 19));
    reader.assert_has_parts(0..PARTS);
    assert_eq!(reader.list_loads(), 9);
}

#[test]
fn a_search_by_time_loads_only_the_runs_of_its_summary() {
    let dir = store_with_summaries();
    for (at, expected, loads) in [(0, Some(10), 1), (18_500, Some(16), 1), (24_500, Some(18), 0), (25_500, None, 0)] {
        let mut reader = Reader::open(&dir);
        assert_eq!((reader.read(|kept| kept.offset_at(&room(1), 0, Unix(at))), reader.list_loads()), (expected, loads));
    }
}

#[test]
fn deleted_parts_leave_their_summaries() {
    for (deleted, is_read_first) in (1..=PARTS).flat_map(|deleted| [(deleted, false), (deleted, true)]) {
        let dir = store_with_summaries();
        let mut reader = Reader::open(&dir);
        if is_read_first {
            reader.assert_has_parts(0..PARTS);
        }
        (0..deleted).for_each(|number| reader.delete(number));
        assert_eq!(reader.kept().first_from(&room(0), 0).is_some(), deleted < PARTS);
        reader.assert_has_parts(deleted..PARTS);
        assert_eq!(summary_files(&dir).len() as u64, 3 - deleted / 2);
        drop(reader);
        Reader::open(&dir).assert_has_parts(deleted..PARTS);
    }
}

#[test]
fn a_summary_whose_newest_part_is_gone_is_not_used() {
    let dir = store_with_summaries();
    let last = summary_files(&dir).pop().expect("a summary");
    let bytes = fs::read(&last).expect("read");
    let mut reader = Reader::open(&dir);
    reader.delete(6);
    reader.delete(5);
    reader.assert_has_parts(0..5);
    drop(reader);
    // An earlier release leaves the file.
    fs::write(&last, bytes).expect("written");
    let mut reader = Reader::open(&dir);
    assert_eq!(reader.0.recovered.light.state(&room(1)).map(|state| state.max), Some(17));
    reader.assert_has_parts(0..5);
    assert!(!last.exists());
}

#[test]
fn a_corrupt_or_missing_summary_loses_nothing_and_is_written_again() {
    let dir = store_with_summaries();
    let path = summary_files(&dir).remove(1);
    let intact = fs::read(&path).expect("read");
    let flipped = (0..intact.len()).step_by(7).map(|at| {
        let mut bytes = intact.clone();
        bytes[at] ^= 0x10;
        bytes
    });
    for bytes in flipped.chain([Vec::new(), intact[..intact.len() - 5].to_vec()]) {
        fs::write(&path, bytes).expect("written");
        Reader::open(&dir).assert_has_parts(0..PARTS);
        Reader::open(&dir).assert_has_parts(0..PARTS);
        assert!(fs::read(&path).expect("read") == intact);
    }
    let mut reader = Reader::open(&dir);
    fs::remove_file(&path).expect("removed");
    reader.assert_has_parts(0..PARTS);
    assert!(reader.1.contains(&Purpose::Rebuild));
}
