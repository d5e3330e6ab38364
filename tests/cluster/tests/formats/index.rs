//! Tests the index file against the golden vectors, a reference model, crashes and corruption (STO-4, SEC-14).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use golden::{bytes, vector};
use skylark_core::ids::LogPos;
use skylark_core::record::{NewRecord, Record, sys_flag};
use skylark_core::time::Unix;
use skylark_store::index::{
    EntryChecksum, IndexFile, IndexHeader, IndexKey, IndexLayout, IndexQuery, IndexResult, RandomAccess, SearchEnd,
    keys,
};

use crate::golden;

/// A sparse in-memory file whose writes can be made to fail.
#[derive(Debug, Default)]
struct MemoryFile {
    pages: RefCell<BTreeMap<u64, Vec<u8>>>,
    /// Number of writes that still succeed. After that, a write stores only its first half and fails.
    writes_left: Cell<Option<u32>>,
    writes: Cell<u32>,
}

const PAGE: u64 = 4096;

impl MemoryFile {
    fn get(&self, at: u64) -> u8 {
        self.pages.borrow().get(&(at / PAGE)).map_or(0, |page| page[(at % PAGE) as usize])
    }

    fn set(&self, at: u64, byte: u8) {
        let mut pages = self.pages.borrow_mut();
        pages.entry(at / PAGE).or_insert_with(|| vec![0; PAGE as usize])[(at % PAGE) as usize] = byte;
    }

    fn contents(&self, len: u64) -> Vec<u8> {
        (0..len).map(|at| self.get(at)).collect()
    }
}

impl RandomAccess for &MemoryFile {
    type Error = &'static str;

    fn read(&self, at: u64, out: &mut [u8]) -> Result<(), Self::Error> {
        out.iter_mut().zip(at..).for_each(|(byte, at)| *byte = self.get(at));
        Ok(())
    }

    fn write(&self, at: u64, bytes: &[u8]) -> Result<(), Self::Error> {
        self.writes.set(self.writes.get() + 1);
        let written = match self.writes_left.get() {
            Some(0) => bytes.len() / 2,
            left => {
                self.writes_left.set(left.map(|left| left - 1));
                bytes.len()
            }
        };
        bytes[..written].iter().zip(at..).for_each(|(byte, at)| self.set(at, *byte));
        if written < bytes.len() { Err("full") } else { Ok(()) }
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

const SMALL: IndexLayout = IndexLayout { slots: 97, entries: 1000 };

fn query_all(hash: u32) -> IndexQuery {
    IndexQuery { hash, start: Unix(0), end: Unix(i64::MAX), max: usize::MAX }
}

fn find(file: &IndexFile<&MemoryFile>, query: &IndexQuery) -> Vec<LogPos> {
    let mut found = Vec::new();
    assert_ne!(file.find(query, &mut found), Ok(SearchEnd::Corrupt));
    found
}

/// Generates the keys of `n` messages in log order. Most keys are unique.
fn random_keys(random: &mut Random, n: u64, mut at: u64, mut time: i64) -> Vec<IndexKey> {
    let mut keys = Vec::new();
    for _ in 0..n {
        at += 100 + random.below(900);
        time += random.below(3000) as i64;
        for _ in 0..=random.below(3) {
            let hash = random.below(1 << 31) as u32;
            let hash = if random.below(3) == 0 { hash % 5 } else { hash };
            keys.push(IndexKey { hash, at: LogPos(at), stored: Unix(time) });
        }
    }
    keys
}

#[test]
fn golden_index_bytes_are_written_and_found() {
    let v = vector("index-header-slot-entries");
    let want = bytes(&v["hex"]);
    let fields = &v["fields"];
    let at = |name: &str| fields[name]["filePosition"].as_u64().expect("number");
    let memory = MemoryFile::default();
    let mut file = IndexFile::new(&memory, IndexLayout::APACHE, None);
    let hash = keys::hash("TopicA", "k1");
    assert_eq!(u64::from(hash), fields["keyHash"].as_u64().expect("number"));
    let key = |at, stored| IndexKey { hash, at: LogPos(at), stored: Unix(stored) };
    assert_eq!(file.append(&[key(0x4000_0000, 1_700_000_000_123)]), Ok(1));
    assert_eq!(file.append(&[key(0x4000_0C68, 1_700_000_007_999)]), Ok(1));
    assert_eq!(IndexLayout::APACHE.size(), fields["fileSize"].as_u64().expect("number"));
    let slot = fields["slotFilePosition"].as_u64().expect("number");
    let mut actual = Vec::new();
    for (from, len) in [(0, 40), (slot, 4), (at("entry1"), 20), (at("entry2"), 20)] {
        actual.extend((from..from + len).map(|at| memory.get(at)));
    }
    assert_eq!(actual, want);
    assert_eq!(memory.pages.borrow().len(), 3, "nothing else is written");
    assert_eq!(find(&file, &query_all(hash)), [LogPos(0x4000_0C68), LogPos(0x4000_0000)]);
    let reopened = IndexFile::open(&memory, IndexLayout::APACHE, None).expect("no error").expect("a valid header");
    assert_eq!((reopened.header(), reopened.verified()), (file.header(), EntryChecksum { from: 3, crc: 0 }));
    // Appending both keys in one call produces the same bytes.
    let other = MemoryFile::default();
    let both = [key(0x4000_0000, 1_700_000_000_123), key(0x4000_0C68, 1_700_000_007_999)];
    assert_eq!(IndexFile::new(&other, IndexLayout::APACHE, None).append(&both), Ok(2));
    assert_eq!(*other.pages.borrow(), *memory.pages.borrow());
}

#[test]
fn golden_key_hashes_agree() {
    for case in vector("java-string-hash")["fields"]["cases"].as_array().expect("list") {
        let text = case["string"].as_str().expect("text");
        // The hashed text is `topic#key`.
        if let Some((topic, key)) = text.split_once('#') {
            assert_eq!(Some(u64::from(keys::hash(topic, key))), case["indexKeyHash"].as_u64(), "{text}");
        }
    }
    // The Java hash of this text is `Integer.MIN_VALUE`, which has no absolute value.
    assert_eq!(skylark_core::record::java_hash("T#ajvakuzm"), i32::MIN);
    assert_eq!(keys::hash("T", "ajvakuzm"), 0);
    assert_eq!(keys::hash("T", "Aa"), keys::hash("T", "BB"));
    assert_ne!(keys::hash("T", "中"), keys::hash("T", "文"));
    assert_eq!(keys::hash("中", "x") as i32, skylark_core::record::java_hash("中#x").abs());
}

#[test]
fn keys_are_found_newest_first_and_by_time_range() {
    for seed in 0..20 {
        let mut random = Random(seed);
        let memory = MemoryFile::default();
        let mut file = IndexFile::new(&memory, SMALL, None);
        let keys = random_keys(&mut random, 400, 0, 1_700_000_000_000);
        let mut rest = &keys[..];
        while !rest.is_empty() && !file.is_full() {
            let n = rest.len().min(1 + random.below(50) as usize);
            let written = file.append(&rest[..n]).expect("the write succeeds");
            assert!(written == n || file.is_full());
            rest = &rest[written..];
        }
        let indexed = &keys[..keys.len() - rest.len()];
        assert_eq!(file.header().count as usize, indexed.len() + 1);
        assert_eq!((file.header().end, file.header().last), indexed.last().map(|k| (k.stored, k.at)).expect("some"));
        let times =
            [(0, i64::MAX), (indexed[200].stored.0, indexed[300].stored.0), (indexed[3].stored.0, indexed[3].stored.0)];
        for hash in (0..5).chain(indexed.iter().step_by(31).map(|key| key.hash)) {
            for (start, end) in times {
                for max in [usize::MAX, 3] {
                    let mut exact: Vec<_> = indexed
                        .iter()
                        .rev()
                        .filter(|k| k.hash == hash && (start..=end).contains(&k.stored.0))
                        .map(|k| k.at)
                        .collect();
                    exact.dedup();
                    let query = IndexQuery { hash, start: Unix(start), end: Unix(end), max };
                    let found = find(&file, &query);
                    assert!(found.len() <= max && found.is_sorted_by(|a, b| a > b));
                    if max == usize::MAX {
                        // The index stores times in whole seconds. A search must find every key in the time range, and
                        // may also return keys up to two seconds outside it.
                        assert!(exact.iter().all(|at| found.contains(at)), "{seed} {hash} {start}..{end}");
                        let near = |at: &LogPos| {
                            indexed
                                .iter()
                                .any(|k| k.at == *at && (start - 2000..=end.saturating_add(2000)).contains(&k.stored.0))
                        };
                        assert!(found.iter().all(near));
                    }
                }
            }
        }
    }
}

#[test]
fn first_entry_of_rolled_file_is_found_by_its_time() {
    // As in Java, the first entry of a new index file stores its time relative to the end time of the previous file.
    // Here the difference is one hour.
    let memory = MemoryFile::default();
    let previous = IndexHeader { end: Unix(1_700_000_000_000), last: LogPos(5000), ..IndexHeader::after(None) };
    let mut file = IndexFile::new(&memory, SMALL, Some(&previous));
    let stored = Unix(1_700_003_600_000);
    file.append(&[IndexKey { hash: 7, at: LogPos(6000), stored }]).expect("the write succeeds");
    let entry = memory.contents(SMALL.size())[40 + 97 * 4 + 20..][..20].to_vec();
    assert_eq!(entry[12..16], 3600_i32.to_be_bytes());
    assert_eq!(find(&file, &IndexQuery { start: stored, end: stored, ..query_all(7) }), [LogPos(6000)]);
    assert_eq!((file.header().start, file.header().first), (stored, LogPos(6000)));
    let key = |at, hash| IndexKey { hash, at: LogPos(at), stored };
    assert_eq!(file.last_message_keys(), Ok(1));
    file.append(&[key(6000, 8), key(7000, 7), key(7000, 7), key(7000, 8)]).expect("the write succeeds");
    assert_eq!(file.last_message_keys(), Ok(3));
}

#[test]
fn batch_takes_three_writes() {
    let memory = MemoryFile::default();
    let mut file = IndexFile::new(&memory, SMALL, None);
    let keys = random_keys(&mut Random(1), 300, 0, 1);
    file.append(&keys).expect("the write succeeds");
    assert_eq!(memory.writes.get(), 3, "slots, entries and header");
}

#[test]
fn large_and_small_batches_produce_same_file() {
    let layout = IndexLayout { entries: 40_000, ..SMALL };
    let keys = random_keys(&mut Random(1), 9000, 0, 1_700_000_000_000);
    let [large, small] = [keys.len(), 1000].map(|batch| {
        let memory = MemoryFile::default();
        let mut file = IndexFile::new(&memory, layout, None);
        for keys in keys.chunks(batch) {
            assert_eq!(file.append(keys), Ok(keys.len()));
        }
        (file.verified(), memory.contents(layout.size()))
    });
    assert!(large == small);
}

#[test]
fn interrupted_write_is_rolled_back() {
    // STO-4, STO-6: after a failed append is rolled back, appending the same keys again produces the same file as if
    // the append had never failed.
    for failed_write in 0..3 {
        let mut random = Random(failed_write.into());
        let memory = MemoryFile::default();
        let fresh = MemoryFile::default();
        let keys = random_keys(&mut random, 200, 0, 1_700_000_000_000);
        let (durable, lost) = keys.split_at(150);
        let mut file = IndexFile::new(&memory, SMALL, None);
        file.append(durable).expect("the write succeeds");
        let header = *file.header();
        let verified = file.verified();
        let image = memory.contents(SMALL.size());
        memory.writes_left.set(Some(failed_write));
        assert_eq!(file.append(lost), Err("full"), "write {failed_write}");
        memory.writes_left.set(None);
        assert_eq!(file.header(), &header, "a failed append leaves the header unchanged");
        let mut reopened = IndexFile::open(&memory, SMALL, None).expect("no error").expect("a valid header");
        assert_eq!(reopened.roll_back(header, verified), Ok(true));
        let slots = 40 + 97 * 4;
        assert_eq!(memory.contents(SMALL.size())[..slots], image[..slots]);
        reopened.append(lost).expect("the write succeeds");
        let mut other = IndexFile::new(&fresh, SMALL, None);
        other.append(&keys).expect("the write succeeds");
        assert_eq!(memory.contents(SMALL.size()), fresh.contents(SMALL.size()));
        assert_eq!(reopened.verified(), other.verified());
    }
}

#[test]
fn rollback_rejects_corrupt_entries() {
    // STO-2: a flipped bit in any byte of an entry is detected.
    let memory = MemoryFile::default();
    let mut file = IndexFile::new(&memory, SMALL, None);
    file.append(&random_keys(&mut Random(3), 20, 0, 1)).expect("the write succeeds");
    let header = *file.header();
    let verified = file.verified();
    let from = 40 + 97 * 4 + 20;
    let to = 40 + 97 * 4 + 20 * u64::from(header.count);
    for at in from..to {
        let byte = memory.get(at);
        memory.set(at, byte ^ 1 << (at % 8));
        assert_eq!(file.roll_back(header, verified), Ok(false), "byte {at}");
        memory.set(at, byte);
    }
    assert_eq!(file.roll_back(header, verified), Ok(true));
}

#[test]
fn corruption_ends_search_without_looping() {
    let memory = MemoryFile::default();
    let mut file = IndexFile::new(&memory, SMALL, None);
    file.append(&random_keys(&mut Random(4), 300, 0, 1_700_000_000_000)).expect("the write succeeds");
    let image = memory.contents(SMALL.size());
    let mut random = Random(9);
    let mut corrupt = 0;
    for _ in 0..3000 {
        let at = random.below(image.len() as u64);
        memory.set(at, random.below(256) as u8);
        if let Ok(Some(file)) = IndexFile::open(&memory, SMALL, None) {
            let mut found = Vec::new();
            let query = IndexQuery { max: 100, ..query_all(random.below(5) as u32) };
            corrupt += u32::from(file.find(&query, &mut found) == Ok(SearchEnd::Corrupt));
            assert!(found.len() <= 100);
        }
        memory.set(at, image[at as usize]);
    }
    assert!(corrupt > 10, "{corrupt}");
    // An entry whose previous-entry link points to itself or to a later entry.
    let number = file.header().count - 1;
    let at = 40 + 97 * 4 + u64::from(number) * 20;
    let hash = u32::from_be_bytes([memory.get(at), memory.get(at + 1), memory.get(at + 2), memory.get(at + 3)]);
    for previous in [number, number + 1, u32::MAX] {
        previous.to_be_bytes().iter().zip(at + 16..).for_each(|(byte, at)| memory.set(at, *byte));
        assert_eq!(file.find(&query_all(hash), &mut Vec::new()), Ok(SearchEnd::Corrupt));
    }
}

#[test]
fn invalid_header_is_rejected() {
    let good = IndexHeader { used: 3, count: 9, first: LogPos(1), last: LogPos(2), ..IndexHeader::after(None) };
    assert_eq!(IndexHeader::decode(&good.encode(), SMALL), Some(good));
    // A new file stores an entry count of 0, which decodes as 1 because entry numbers start at 1.
    assert_eq!(IndexHeader::decode(&[0; 40], SMALL), Some(IndexHeader::after(None)));
    for bad in [
        IndexHeader { count: 1001, ..good },
        IndexHeader { used: 9, ..good },
        IndexHeader { first: LogPos(3), ..good },
        IndexHeader { last: LogPos(u64::MAX), ..good },
        IndexHeader { count: u32::MAX, ..good },
    ] {
        assert_eq!(IndexHeader::decode(&bad.encode(), SMALL), None, "{bad:?}");
    }
}

#[test]
fn index_result_round_trips_and_tolerates_truncation() {
    let result = IndexResult {
        indexed_end: LogPos(9),
        last: (Unix(-1), LogPos(7)),
        positions: vec![LogPos(1), LogPos(u64::MAX)],
    };
    let bytes = result.encode();
    assert_eq!(IndexResult::decode(&bytes), result);
    assert_eq!(IndexResult::decode(&bytes[..bytes.len() - 1]).positions, [LogPos(1)]);
    assert_eq!(IndexResult::decode(&[]), IndexResult::default());
}

fn record(at: LogPos, text: &str, flags: i32, body: usize) -> Vec<u8> {
    let record = NewRecord {
        topic: "T",
        queue_id: 0,
        queue_offset: 0,
        flag: 0,
        sys_flag: flags,
        born_at: Unix(1),
        born_host: "10.0.0.1:1".parse().expect("address"),
        stored_at: Unix(2),
        store_host: "10.0.0.1:2".parse().expect("address"),
        reconsume_times: 0,
        prepared_offset: 0,
        body: &vec![0xDA; body],
        properties: text,
        extra: "",
        crc: true,
    };
    let mut out = Vec::new();
    record.write(at, &mut out);
    out
}

fn keys_in(bytes: &[u8], at: LogPos, segment: u64, complete: bool) -> (Vec<IndexKey>, keys::ScanProgress) {
    let mut found = Vec::new();
    let progress = keys::scan_records(bytes, at, segment, complete, |record| keys::push(record, &mut found));
    (found, progress)
}

#[test]
fn record_is_indexed_by_unique_key_and_each_key() {
    let bytes = record(LogPos(0), "KEYS\u{1}a  b\u{2}UNIQ_KEY\u{1}u\u{2}", 0, 5);
    let hashes = |bytes: &[u8]| keys_in(bytes, LogPos(0), 1 << 20, true).0.iter().map(|k| k.hash).collect::<Vec<_>>();
    assert_eq!(hashes(&bytes), [keys::hash("T", "u"), keys::hash("T", "a"), keys::hash("T", "b")]);
    let (parsed, _) = Record::parse(&bytes).expect("a record");
    let found = |topic: &str, key: &str, unique| keys::matches(&parsed, topic, key, unique);
    assert!(found("T", "a", false) && found("T", "u", false) && found("T", "u", true));
    assert!(!found("T", "a", true) && !found("U", "a", false) && !found("T", "a  b", false) && !found("T", "", false));
    // Half messages are indexed, but rolled-back messages are not.
    let flagged = |flags| hashes(&record(LogPos(0), "KEYS\u{1}a\u{2}", flags, 5)).len();
    assert_eq!(flagged(sys_flag::TRANSACTION_PREPARED), 1);
    assert_eq!(flagged(sys_flag::TRANSACTION_ROLLBACK), 0);
}

#[test]
fn scan_skips_corrupt_records_and_waits_for_partial_ones() {
    const SEGMENT: u64 = 1 << 16;
    let mut log = Vec::new();
    let mut starts = Vec::new();
    for n in 0..20 {
        starts.push(log.len());
        let text = format!("KEYS\u{1}k{n}\u{2}");
        let next = record(LogPos(log.len() as u64), &text, 0, 100 + n);
        log.extend(next);
    }
    let (found, progress) = keys_in(&log, LogPos(0), SEGMENT, true);
    assert_eq!((found.len(), progress), (20, keys::ScanProgress { next: LogPos(log.len() as u64), needed: 0 }));
    // A corrupt byte in a record's header loses only that record.
    for (n, at) in starts.iter().enumerate() {
        for byte in [0, 1, 2, 3, 4, 30] {
            let mut bad = log.clone();
            bad[at + byte] ^= 0x41;
            let remaining: Vec<_> = keys_in(&bad, LogPos(0), SEGMENT, true).0.iter().map(|k| k.at.0 as usize).collect();
            let want: Vec<_> = starts.iter().copied().filter(|start| start != at).collect();
            assert_eq!(remaining, want, "record {n}, byte {byte}");
        }
    }
    // For truncated input, the scan returns all complete records and the number of bytes needed for the next one.
    for len in (starts[3] + 1..starts[4]).step_by(7) {
        let (found, progress) = keys_in(&log[..len], LogPos(0), SEGMENT, false);
        assert_eq!((found.len(), progress.next), (3, LogPos(starts[3] as u64)));
        assert!(progress.needed > len - starts[3] && progress.needed <= starts[4] - starts[3]);
    }
    // An end-of-segment filler advances the scan to the next segment.
    let at = LogPos(SEGMENT - 100);
    let mut end = vec![0, 0, 0, 100, 0xCB, 0xD4, 0x31, 0x94];
    end.resize(100, 0xAA);
    assert_eq!(keys_in(&end, at, SEGMENT, false).1, keys::ScanProgress { next: LogPos(SEGMENT), needed: 0 });
}
