//! Flips single bits in every kind of file of a cleanly closed store (STO-2, STO-3, STO-4, DEL-3). Each flip must be
//! detected or harmless. An affected record is never served, and all other records are.

use std::collections::BTreeMap;

use crate::history::{Expected, StoreWriter, check_table, found_by_key, open, read_all};
use skylark_sim::disk::SimFs;
use skylark_sim::random::Random;

const FLIPS: u64 = 10_000;

fn file_kind(path: &str) -> &str {
    let rest = path.strip_prefix("store/").unwrap_or(path);
    rest.split_once('/').map_or(rest, |(dir, file)| if dir == "config" || file == "index" { rest } else { dir })
}

#[test]
fn bit_flip_is_detected_or_harmless() {
    let disk = SimFs::new(3);
    let mut writer = StoreWriter::new(open(&disk).expect("a new store opens"), Expected::default());
    writer.run_workload().expect("no fault is injected");
    writer.write_table().expect("no fault is injected");
    // Fill at least one ConsumeQueue page per queue, so that page checksums exist.
    while writer.expected.sent.len() < 1700 {
        writer.append(10).and_then(|()| writer.write()).expect("no fault is injected");
    }
    let expected_state = writer.close();
    disk.kill();
    disk.make_durable();
    let mut kinds: BTreeMap<String, Vec<(String, Vec<u64>)>> = BTreeMap::new();
    for (path, _) in disk.files() {
        let bytes = disk.content(&path).expect("the file exists");
        // Most of each file is zero-filled preallocated space, so flip only bytes within 40 bytes of nonzero data.
        let used: Vec<u64> = (0..bytes.len())
            .filter(|at| bytes[at.saturating_sub(40)..(at + 41).min(bytes.len())].iter().any(|byte| *byte != 0))
            .map(|at| at as u64)
            .collect();
        if !used.is_empty() {
            kinds.entry(file_kind(&path).to_owned()).or_default().push((path, used));
        }
    }
    for expected in
        ["commitlog", "consumequeue", "index", "skylark/index", "skylark", "checkpoint", "config/topics.json"]
    {
        assert!(kinds.contains_key(expected), "{expected} is not among {:?}", kinds.keys());
    }
    let mut random = Random::salted(11, "flips", 0);
    let mut lost_count = 0;
    let mut flipped = 0;
    for n in 0..FLIPS {
        let (kind, files) = kinds.iter().nth(n as usize % kinds.len()).expect("the index is in range");
        let (path, used) = &files[random.below(files.len() as u64) as usize];
        let at = used[random.below(used.len() as u64) as usize];
        let bit = random.below(8);
        let corrupted = disk.snapshot();
        flipped += u64::from(corrupted.corrupt(path, at, |byte| byte ^ 1 << bit));
        let store = open(&corrupted).unwrap_or_else(|error| panic!("{path}, byte {at}, bit {bit}: {error}"));
        let seen =
            read_all(&store, &expected_state, if kind == "commitlog" || kind == "consumequeue" { 1 } else { 29 });
        assert!(
            expected_state.sent.last().is_some_and(|sent| sent.at < seen.end),
            "{path}, byte {at}, bit {bit}: the log tail is lost"
        );
        let lost: Vec<_> = seen.missing.iter().map(|n| &expected_state.sent[*n]).collect();
        lost_count += lost.len();
        match lost[..] {
            [] => {}
            [sent] => {
                let offset = path
                    .rsplit('/')
                    .next()
                    .and_then(|name| name.parse::<u64>().ok())
                    .map(|segment_start| segment_start + at);
                let record_range = sent.at.0..sent.at.0 + sent.bytes.len() as u64;
                assert!(
                    kind == "commitlog" && offset.is_some_and(|offset| record_range.contains(&offset)),
                    "{path}, byte {at}, bit {bit}"
                );
            }
            _ => panic!("{path}, byte {at}, bit {bit}: {} messages are not served", lost.len()),
        }
        check_table(&store, &expected_state, expected_state.tables.len() - 2);
        // Only the newest index file has a checksum, so corruption in an older one may hide a message from key queries.
        let may_be_missing = kind == "index" && files.last().is_some_and(|(newest, _)| newest != path);
        for sent in expected_state
            .sent
            .iter()
            .skip(n as usize % 97)
            .step_by(97)
            .filter(|sent| lost.iter().all(|lost| lost.at != sent.at))
        {
            assert!(may_be_missing || found_by_key(&store, sent), "{path}, byte {at}, bit {bit}: {}", sent.key);
        }
    }
    assert!(flipped > FLIPS * 9 / 10, "only {flipped} flips changed a byte");
    assert!(lost_count > 500, "only {lost_count} messages were affected");
}
