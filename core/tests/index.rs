//! The index file against the golden vectors, a model, crashes and rot (STO-4, SEC-14).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use skylark_core::ids::LogPos;
use skylark_core::record::{Draft, Record, sys_flag};
use skylark_core::store::index::{Answer, Bytes, Ended, Head, IndexFile, Key, Shape, Sum, Wanted, keys};
use skylark_core::time::Unix;

mod golden;
use golden::{bytes, vector};

/// A sparse file in memory, which may stop taking writes.
#[derive(Debug, Default)]
struct Memory {
    pages: RefCell<BTreeMap<u64, Vec<u8>>>,
    /// Writes that are still taken; of the next one the first half is.
    left: Cell<Option<u32>>,
    writes: Cell<u32>,
}

const PAGE: u64 = 4096;

impl Memory {
    fn get(&self, at: u64) -> u8 {
        self.pages.borrow().get(&(at / PAGE)).map_or(0, |page| page[(at % PAGE) as usize])
    }

    fn set(&self, at: u64, byte: u8) {
        let mut pages = self.pages.borrow_mut();
        pages.entry(at / PAGE).or_insert_with(|| vec![0; PAGE as usize])[(at % PAGE) as usize] = byte;
    }

    fn all(&self, len: u64) -> Vec<u8> {
        (0..len).map(|at| self.get(at)).collect()
    }
}

impl Bytes for &Memory {
    type Error = &'static str;

    fn read(&self, at: u64, out: &mut [u8]) -> Result<(), Self::Error> {
        out.iter_mut().zip(at..).for_each(|(byte, at)| *byte = self.get(at));
        Ok(())
    }

    fn write(&self, at: u64, bytes: &[u8]) -> Result<(), Self::Error> {
        self.writes.set(self.writes.get() + 1);
        let taken = match self.left.get() {
            Some(0) => bytes.len() / 2,
            left => {
                self.left.set(left.map(|left| left - 1));
                bytes.len()
            }
        };
        bytes[..taken].iter().zip(at..).for_each(|(byte, at)| self.set(at, *byte));
        if taken < bytes.len() { Err("full") } else { Ok(()) }
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

const SMALL: Shape = Shape { slots: 97, entries: 1000 };

fn all(hash: u32) -> Wanted {
    Wanted { hash, begin: Unix(0), end: Unix(i64::MAX), max: usize::MAX }
}

fn find(file: &IndexFile<&Memory>, wanted: &Wanted) -> Vec<LogPos> {
    let mut found = Vec::new();
    assert_ne!(file.find(wanted, &mut found), Ok(Ended::Rotten));
    found
}

/// Keys of `n` messages, most of them rare, in log order.
fn some_keys(random: &mut Random, n: u64, mut at: u64, mut time: i64) -> Vec<Key> {
    let mut keys = Vec::new();
    for _ in 0..n {
        at += 100 + random.below(900);
        time += random.below(3000) as i64;
        for _ in 0..=random.below(3) {
            let hash = random.below(1 << 31) as u32;
            let hash = if random.below(3) == 0 { hash % 5 } else { hash };
            keys.push(Key { hash, at: LogPos(at), stored: Unix(time) });
        }
    }
    keys
}

#[test]
fn golden_index_bytes_are_written_and_found() {
    let v = vector("index-header-slot-entries");
    let (want, fields) = (bytes(&v["hex"]), &v["fields"]);
    let at = |name: &str| fields[name]["filePosition"].as_u64().expect("number");
    let memory = Memory::default();
    let mut file = IndexFile::new(&memory, Shape::APACHE, None);
    let hash = keys::hash("TopicA", "k1");
    assert_eq!(u64::from(hash), fields["keyHash"].as_u64().expect("number"));
    let key = |at, stored| Key { hash, at: LogPos(at), stored: Unix(stored) };
    assert_eq!(file.append(&[key(0x4000_0000, 1_700_000_000_123)]), Ok(1));
    assert_eq!(file.append(&[key(0x4000_0C68, 1_700_000_007_999)]), Ok(1));
    assert_eq!(Shape::APACHE.size(), fields["fileSize"].as_u64().expect("number"));
    let slot = fields["slotFilePosition"].as_u64().expect("number");
    let mut made = Vec::new();
    for (from, len) in [(0, 40), (slot, 4), (at("entry1"), 20), (at("entry2"), 20)] {
        made.extend((from..from + len).map(|at| memory.get(at)));
    }
    assert_eq!(made, want);
    assert_eq!(memory.pages.borrow().len(), 3, "nothing else is written");
    assert_eq!(find(&file, &all(hash)), [LogPos(0x4000_0C68), LogPos(0x4000_0000)]);
    let again = IndexFile::open(&memory, Shape::APACHE, None).expect("no error").expect("a head");
    assert_eq!((again.head(), again.sum()), (file.head(), Sum { from: 3, crc: 0 }));
    // Both at once give the same bytes.
    let other = Memory::default();
    let both = [key(0x4000_0000, 1_700_000_000_123), key(0x4000_0C68, 1_700_000_007_999)];
    assert_eq!(IndexFile::new(&other, Shape::APACHE, None).append(&both), Ok(2));
    assert_eq!(*other.pages.borrow(), *memory.pages.borrow());
}

#[test]
fn golden_key_hashes_agree() {
    for case in vector("java-string-hash")["fields"]["cases"].as_array().expect("list") {
        let text = case["string"].as_str().expect("text");
        // A key's text is `topic#key`.
        if let Some((topic, key)) = text.split_once('#') {
            assert_eq!(Some(u64::from(keys::hash(topic, key))), case["indexKeyHash"].as_u64(), "{text}");
        }
    }
    // Trap 23: Java's hash of this text is Integer.MIN_VALUE.
    assert_eq!(skylark_core::record::java_hash("T#ajvakuzm"), i32::MIN);
    assert_eq!(keys::hash("T", "ajvakuzm"), 0);
    assert_eq!(keys::hash("T", "Aa"), keys::hash("T", "BB"));
    assert_ne!(keys::hash("T", "中"), keys::hash("T", "文"));
    assert_eq!(keys::hash("中", "x") as i32, skylark_core::record::java_hash("中#x").abs());
}

#[test]
fn what_is_appended_is_found_newest_first_and_by_time() {
    for seed in 0..20 {
        let mut random = Random(seed);
        let memory = Memory::default();
        let mut file = IndexFile::new(&memory, SMALL, None);
        let keys = some_keys(&mut random, 400, 0, 1_700_000_000_000);
        let mut rest = &keys[..];
        while !rest.is_empty() && !file.is_full() {
            let n = rest.len().min(1 + random.below(50) as usize);
            let taken = file.append(&rest[..n]).expect("room");
            assert!(taken == n || file.is_full());
            rest = &rest[taken..];
        }
        let kept = &keys[..keys.len() - rest.len()];
        assert_eq!(file.head().count as usize, kept.len() + 1);
        assert_eq!((file.head().end, file.head().last), kept.last().map(|k| (k.stored, k.at)).expect("some"));
        let times = [(0, i64::MAX), (kept[200].stored.0, kept[300].stored.0), (kept[3].stored.0, kept[3].stored.0)];
        for hash in (0..5).chain(kept.iter().step_by(31).map(|key| key.hash)) {
            for (begin, end) in times {
                for max in [usize::MAX, 3] {
                    let mut exact: Vec<_> = kept
                        .iter()
                        .rev()
                        .filter(|k| k.hash == hash && (begin..=end).contains(&k.stored.0))
                        .map(|k| k.at)
                        .collect();
                    exact.dedup();
                    let wanted = Wanted { hash, begin: Unix(begin), end: Unix(end), max };
                    let found = find(&file, &wanted);
                    assert!(found.len() <= max && found.is_sorted_by(|a, b| a > b));
                    if max == usize::MAX {
                        // Times are known to the second: nothing is missed, and little is too much.
                        assert!(exact.iter().all(|at| found.contains(at)), "{seed} {hash} {begin}..{end}");
                        let near = |at: &LogPos| {
                            kept.iter()
                                .any(|k| k.at == *at && (begin - 1000..=end.saturating_add(1000)).contains(&k.stored.0))
                        };
                        assert!(found.iter().all(near));
                    }
                }
            }
        }
    }
}

#[test]
fn the_first_entry_of_a_rolled_file_is_found_by_its_own_time() {
    // As by Java, it is written with the difference to the file before, an hour here.
    let memory = Memory::default();
    let before = Head { end: Unix(1_700_000_000_000), last: LogPos(5000), ..Head::after(None) };
    let mut file = IndexFile::new(&memory, SMALL, Some(&before));
    let stored = Unix(1_700_003_600_000);
    file.append(&[Key { hash: 7, at: LogPos(6000), stored }]).expect("room");
    let entry = memory.all(SMALL.size())[40 + 97 * 4 + 20..][..20].to_vec();
    assert_eq!(entry[12..16], 3600_i32.to_be_bytes());
    assert_eq!(find(&file, &Wanted { begin: stored, end: stored, ..all(7) }), [LogPos(6000)]);
    assert_eq!((file.head().begin, file.head().first), (stored, LogPos(6000)));
    let key = |at, hash| Key { hash, at: LogPos(at), stored };
    assert_eq!(file.of_last(), Ok(1));
    file.append(&[key(6000, 8), key(7000, 7), key(7000, 7), key(7000, 8)]).expect("room");
    assert_eq!(file.of_last(), Ok(3));
}

#[test]
fn a_batch_costs_few_writes() {
    let memory = Memory::default();
    let mut file = IndexFile::new(&memory, SMALL, None);
    let keys = some_keys(&mut Random(1), 300, 0, 1);
    file.append(&keys).expect("room");
    assert_eq!(memory.writes.get(), 3, "slots, entries, head");
}

#[test]
fn a_batch_that_takes_several_writes_gives_the_same_file_as_small_ones() {
    let shape = Shape { entries: 40_000, ..SMALL };
    let keys = some_keys(&mut Random(1), 9000, 0, 1_700_000_000_000);
    let [large, small] = [keys.len(), 1000].map(|batch| {
        let memory = Memory::default();
        let mut file = IndexFile::new(&memory, shape, None);
        for keys in keys.chunks(batch) {
            assert_eq!(file.append(keys), Ok(keys.len()));
        }
        (file.sum(), memory.all(shape.size()))
    });
    assert!(large == small);
}

#[test]
fn after_a_write_that_stopped_anywhere_the_file_is_mended_to_what_was_known() {
    // STO-4, STO-6: then the same keys give the same file.
    for stop in 0..3 {
        let mut random = Random(stop.into());
        let (memory, fresh) = (Memory::default(), Memory::default());
        let keys = some_keys(&mut random, 200, 0, 1_700_000_000_000);
        let (known, lost) = keys.split_at(150);
        let mut file = IndexFile::new(&memory, SMALL, None);
        file.append(known).expect("room");
        let (head, sum, image) = (*file.head(), file.sum(), memory.all(SMALL.size()));
        memory.left.set(Some(stop));
        assert_eq!(file.append(lost), Err("full"), "write {stop}");
        memory.left.set(None);
        assert_eq!(file.head(), &head, "what failed is not believed");
        let mut again = IndexFile::open(&memory, SMALL, None).expect("no error").expect("a head");
        assert_eq!(again.mend(head, sum), Ok(true));
        let slots = 40 + 97 * 4;
        assert_eq!(memory.all(SMALL.size())[..slots], image[..slots]);
        again.append(lost).expect("room");
        let mut other = IndexFile::new(&fresh, SMALL, None);
        other.append(&keys).expect("room");
        assert_eq!(memory.all(SMALL.size()), fresh.all(SMALL.size()));
        assert_eq!(again.sum(), other.sum());
    }
}

#[test]
fn entries_that_are_not_what_they_were_are_not_mended() {
    // STO-2: any flipped bit of an entry.
    let memory = Memory::default();
    let mut file = IndexFile::new(&memory, SMALL, None);
    file.append(&some_keys(&mut Random(3), 20, 0, 1)).expect("room");
    let (head, sum) = (*file.head(), file.sum());
    let (from, to) = (40 + 97 * 4 + 20, 40 + 97 * 4 + 20 * u64::from(head.count));
    for at in from..to {
        let byte = memory.get(at);
        memory.set(at, byte ^ 1 << (at % 8));
        assert_eq!(file.mend(head, sum), Ok(false), "byte {at}");
        memory.set(at, byte);
    }
    assert_eq!(file.mend(head, sum), Ok(true));
}

#[test]
fn rotten_bytes_end_a_search_and_never_lead_it_in_circles() {
    let memory = Memory::default();
    let mut file = IndexFile::new(&memory, SMALL, None);
    file.append(&some_keys(&mut Random(4), 300, 0, 1_700_000_000_000)).expect("room");
    let (image, mut random, mut rotten) = (memory.all(SMALL.size()), Random(9), 0);
    for _ in 0..3000 {
        let at = random.below(image.len() as u64);
        memory.set(at, random.below(256) as u8);
        if let Ok(Some(file)) = IndexFile::open(&memory, SMALL, None) {
            let mut found = Vec::new();
            let wanted = Wanted { max: 100, ..all(random.below(5) as u32) };
            rotten += u32::from(file.find(&wanted, &mut found) == Ok(Ended::Rotten));
            assert!(found.len() <= 100);
        }
        memory.set(at, image[at as usize]);
    }
    assert!(rotten > 10, "{rotten}");
    // An entry that names itself, or one behind it, as the one before.
    let number = file.head().count - 1;
    let at = 40 + 97 * 4 + u64::from(number) * 20;
    let hash = u32::from_be_bytes([memory.get(at), memory.get(at + 1), memory.get(at + 2), memory.get(at + 3)]);
    for before in [number, number + 1, u32::MAX] {
        before.to_be_bytes().iter().zip(at + 16..).for_each(|(byte, at)| memory.set(at, *byte));
        assert_eq!(file.find(&all(hash), &mut Vec::new()), Ok(Ended::Rotten));
    }
}

#[test]
fn a_head_that_cannot_be_is_none() {
    let good = Head { used: 3, count: 9, first: LogPos(1), last: LogPos(2), ..Head::after(None) };
    assert_eq!(Head::decode(&good.encode(), SMALL), Some(good));
    // Trap 21: a new file says 0 and means 1.
    assert_eq!(Head::decode(&[0; 40], SMALL), Some(Head::after(None)));
    for bad in [
        Head { count: 1001, ..good },
        Head { used: 9, ..good },
        Head { first: LogPos(3), ..good },
        Head { last: LogPos(u64::MAX), ..good },
        Head { count: u32::MAX, ..good },
    ] {
        assert_eq!(Head::decode(&bad.encode(), SMALL), None, "{bad:?}");
    }
}

#[test]
fn an_answer_reads_back_and_a_cut_one_is_less() {
    let answer = Answer { upto: LogPos(9), last: (Unix(-1), LogPos(7)), at: vec![LogPos(1), LogPos(u64::MAX)] };
    let bytes = answer.encode();
    assert_eq!(Answer::decode(&bytes), answer);
    assert_eq!(Answer::decode(&bytes[..bytes.len() - 1]).at, [LogPos(1)]);
    assert_eq!(Answer::decode(&[]), Answer::default());
}

fn record(at: LogPos, text: &str, flags: i32, body: usize) -> Vec<u8> {
    let draft = Draft {
        topic: "T",
        queue_id: 0,
        queue_offset: 0,
        flag: 0,
        sys_flag: flags,
        born: Unix(1),
        born_host: "10.0.0.1:1".parse().expect("address"),
        store: Unix(2),
        store_host: "10.0.0.1:2".parse().expect("address"),
        reconsume_times: 0,
        prepared: 0,
        body: &vec![0xDA; body],
        properties: text,
        extra: "",
        crc: true,
    };
    let mut out = Vec::new();
    draft.write(at, &mut out);
    out
}

fn keys_in(bytes: &[u8], at: LogPos, segment: u64, whole: bool) -> (Vec<Key>, keys::Gathered) {
    let mut found = Vec::new();
    let gathered = keys::gather(bytes, at, segment, whole, |record| keys::push(record, &mut found));
    (found, gathered)
}

#[test]
fn a_record_is_found_by_its_unique_key_and_each_word() {
    let bytes = record(LogPos(0), "KEYS\u{1}a  b\u{2}UNIQ_KEY\u{1}u\u{2}", 0, 5);
    let hashes = |bytes: &[u8]| keys_in(bytes, LogPos(0), 1 << 20, true).0.iter().map(|k| k.hash).collect::<Vec<_>>();
    assert_eq!(hashes(&bytes), [keys::hash("T", "u"), keys::hash("T", "a"), keys::hash("T", "b")]);
    let (read, _) = Record::check(&bytes).expect("a record");
    let found = |topic: &str, key: &str, unique| keys::matches(&read, topic, key, unique);
    assert!(found("T", "a", false) && found("T", "u", false) && found("T", "u", true));
    assert!(!found("T", "a", true) && !found("U", "a", false) && !found("T", "a  b", false) && !found("T", "", false));
    // Trap 25: half messages are indexed, rolled back ones are not.
    let flagged = |flags| hashes(&record(LogPos(0), "KEYS\u{1}a\u{2}", flags, 5)).len();
    assert_eq!(flagged(sys_flag::TRANSACTION_PREPARED), 1);
    assert_eq!(flagged(sys_flag::TRANSACTION_ROLLBACK), 0);
}

#[test]
fn a_walk_steps_over_what_is_no_record_and_waits_for_what_is_not_whole() {
    const SEGMENT: u64 = 1 << 16;
    let (mut log, mut starts) = (Vec::new(), Vec::new());
    for n in 0..20 {
        starts.push(log.len());
        let text = format!("KEYS\u{1}k{n}\u{2}");
        let next = record(LogPos(log.len() as u64), &text, 0, 100 + n);
        log.extend(next);
    }
    let (found, gathered) = keys_in(&log, LogPos(0), SEGMENT, true);
    assert_eq!((found.len(), gathered), (20, keys::Gathered { next: LogPos(log.len() as u64), want: 0 }));
    // A flipped byte in one record's head costs that record and no other.
    for (n, at) in starts.iter().enumerate() {
        for byte in [0, 1, 2, 3, 4, 30] {
            let mut bad = log.clone();
            bad[at + byte] ^= 0x41;
            let left: Vec<_> = keys_in(&bad, LogPos(0), SEGMENT, true).0.iter().map(|k| k.at.0 as usize).collect();
            let want: Vec<_> = starts.iter().copied().filter(|start| start != at).collect();
            assert_eq!(left, want, "record {n}, byte {byte}");
        }
    }
    // Cut anywhere: all whole ones, and how much the next one needs.
    for cut in (starts[3] + 1..starts[4]).step_by(7) {
        let (found, gathered) = keys_in(&log[..cut], LogPos(0), SEGMENT, false);
        assert_eq!((found.len(), gathered.next), (3, LogPos(starts[3] as u64)));
        assert!(gathered.want > cut - starts[3] && gathered.want <= starts[4] - starts[3]);
    }
    // A filler leads to the next segment.
    let at = LogPos(SEGMENT - 100);
    let mut end = vec![0, 0, 0, 100, 0xCB, 0xD4, 0x31, 0x94];
    end.resize(100, 0xAA);
    assert_eq!(keys_in(&end, at, SEGMENT, false).1, keys::Gathered { next: LogPos(SEGMENT), want: 0 });
}
