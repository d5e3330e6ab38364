//! Tests exports and imports on real files.

use std::fs;

use skylark_core::record::DelayLevels;
use skylark_core::wire::body::EmptyQueue;
use skylark_store::conformance::sample;
use skylark_store::{ReadResult, Store as _, StoreRequest};

use super::super::faulty::{Faulty, TempDir};
use super::super::tests::{SIZE, append, max_offset, open_with, stored};
use super::*;

/// Creates a store with several segments, then deletes the first two, which removes all messages of topic U.
fn sample_store() -> (TempDir, OpenedStore<Faulty>) {
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    let record = sample(LogPos(0), "U", 2, 6, b"the last of its queue");
    let target = LogPos(SIZE);
    stored(store.backend.execute(StoreRequest::Preallocate { from: LogPos(0), end: target, spare: 0 }))
        .expect("preallocate");
    let write = StoreRequest::Write { at: LogPos(0), bytes: record, flushed: LogPos(0) };
    stored(store.backend.execute(write)).expect("written");
    store.backend.close().expect("closed");
    drop(store);
    let store = open_with(&dir.0, SIZE);
    append(&store, 0..500, 1000);
    drop(store);
    let store = open_with(&dir.0, SIZE);
    let target = LogPos(2 * SIZE);
    let (_, queues) = store.recovered.queues.plan_trim(target);
    store.backend.execute(StoreRequest::DeleteSegments { new_start: target, queues });
    for (table, bytes) in [(Table::Topics, "{\"topicConfigTable\":{}}"), (Table::SubscriptionGroups, "{}")] {
        stored(store.backend.execute(StoreRequest::WriteTable { table, bytes: bytes.into() })).expect("write table");
    }
    drop(store);
    let store = open_with(&dir.0, SIZE);
    assert_eq!(store.recovered.first, LogPos(2 * SIZE));
    (dir, store)
}

fn exported(store: &OpenedStore<Faulty>) -> (Vec<u8>, Vec<String>) {
    let mut out = Vec::new();
    let warnings = export(store, &mut out, DiskGuard::default(), |_, _| ()).expect("exported").warnings;
    (out, warnings)
}

fn import_now(dir: &Path, mut file: &[u8]) -> Result<Imported, String> {
    import(dir, &mut file, DelayLevels::default(), DiskGuard::default(), |_, _, _| ())
        .map_err(|error| error.to_string())
}

fn bounds(store: &OpenedStore<Faulty>, topic: &str, queue_id: u32) -> Option<(u64, u64)> {
    let bounds = store.recovered.queues.bounds(store.recovered.queues.topic_key(topic)?, queue_id);
    Some((bounds.min, bounds.max))
}

#[test]
fn export_then_import_preserves_the_store() {
    let (_dir, store) = sample_store();
    let (file, warnings) = exported(&store);
    assert_eq!(warnings, Vec::<String>::new());
    let target = TempDir::new();
    let imported = import_now(&target.0, &file).expect("imported");
    let copy = open_with(&target.0, SIZE);
    assert_eq!(imported.messages, bounds(&store, "T", 0).map_or(0, |(min, max)| max - min));
    assert_eq!((imported.warnings, copy.recovered.report.clean, copy.recovered.report.messages), (vec![], true, 0));
    assert_eq!((copy.recovered.first, copy.recovered.end), (store.recovered.first, store.recovered.end));
    for (topic, queue_id) in [("T", 0), ("U", 2)] {
        assert_eq!(bounds(&copy, topic, queue_id), bounds(&store, topic, queue_id), "{topic}");
    }
    assert_eq!(bounds(&copy, "U", 2), Some((7, 7)), "ORD-1: no offset is reused");
    for table in [Table::Topics, Table::ConsumerOffsets, Table::SubscriptionGroups] {
        let content = |source: &OpenedStore<Faulty>| {
            let mut content = None;
            source.backend.table(table, |bytes| content.replace(bytes.to_vec()).is_none()).expect("readable");
            content
        };
        assert_eq!(content(&copy), content(&store));
    }
    assert!(exported(&copy).0 == file, "the log is the same, byte for byte");
}

#[test]
fn queue_ends_may_be_before_or_after_the_log_but_not_both() {
    let (_dir, store) = sample_store();
    let (file, _) = exported(&store);
    let mut reader = skylark_store::archive::Reader::new();
    reader.push(&file);
    let sections: Vec<_> = std::iter::from_fn(|| reader.next_section().expect("valid")).collect();
    let with_late_ends = |is_late: fn(&UnitRun) -> bool| {
        let mut sections = sections.clone();
        sections.sort_by_key(|section| match section {
            Section::Units(run) => u8::from(is_late(run)),
            other => 2 * u8::from(*other == Section::End),
        });
        let (mut writer, mut bytes) = Writer::new(&reader.header().expect("a header"), &[]);
        bytes.extend(sections.iter().flat_map(|section| writer.section(section)));
        bytes
    };
    let target = TempDir::new();
    let error = import_now(&target.0, &with_late_ends(|run| &*run.topic == "U")).expect_err("refused");
    assert!(error.contains("both before and after its log"), "{error}");
    import_now(&target.0, &with_late_ends(|_| true)).expect("imported");
    assert!(exported(&open_with(&target.0, SIZE)).0 == file, "the store is the same");
}

#[test]
fn failed_import_leaves_no_files() {
    // This test covers guarantee STO-2.
    let (_dir, store) = sample_store();
    let (file, _) = exported(&store);
    let parent = TempDir::new();
    let target = parent.0.join("target");
    for at in (0..file.len()).step_by(file.len() / 40) {
        let mut flipped = file.clone();
        flipped[at] ^= 1;
        for bad in [&file[..at], &flipped] {
            import_now(&target, bad).expect_err("refused");
            assert_eq!(fs::read_dir(&parent.0).expect("list directory").count(), 0, "byte {at}");
        }
    }
    assert_eq!(import_now(&target, b"").expect_err("refused"), "the file is truncated; copy or export it again");
    fs::create_dir(&target).expect("create directory");
    fs::write(target.join("mine"), "x").expect("file");
    assert!(import_now(&target, &file).expect_err("refused").contains("exists and is not empty"));
    fs::remove_file(target.join("mine")).expect("removed");
    import_now(&target.join(""), &file).expect("an empty directory is accepted, even with a trailing slash");
    assert!(target.join("commitlog").is_dir());
}

#[test]
fn export_skips_corrupt_records_and_preserves_positions() {
    // This test covers guarantees STO-3 and ORD-1.
    let (dir, store) = sample_store();
    let end = store.recovered.end;
    let len = sample(LogPos(0), "T", 0, 0, &[7; 1000]).len() as u64;
    let last = LogPos(end.0 - len);
    let middle = LogPos(4 * SIZE);
    let original_max = max_offset(&store);
    store.backend.close().expect("closed");
    drop(store);
    for at in [last, middle] {
        let path = dir.0.join("commitlog").join(segments::segment_name(at.0 / SIZE * SIZE));
        let mut bytes = fs::read(&path).expect("segment");
        bytes[(at.0 % SIZE) as usize + 300] ^= 1;
        fs::write(&path, bytes).expect("segment");
    }
    let store = open_with(&dir.0, SIZE);
    let (file, warnings) = exported(&store);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    let target = TempDir::new();
    let imported = import_now(&target.0, &file).expect("imported");
    let reported = imported.warnings.iter().filter(|line| line.starts_with("corruption: ")).count();
    assert_eq!(reported, 2, "{:?}", imported.warnings);
    assert!(imported.warnings.iter().any(|line| {
        line.contains("queue 0 of topic T")
            && line.ends_with(&format!("ends at offset {} instead of {original_max}", original_max - 1))
    }));
    let copy = open_with(&target.0, SIZE);
    assert_eq!(copy.recovered.end, end);
    assert!(!matches!(copy.log.read(last, len as usize), ReadResult::Ready(_)));
}

#[test]
fn online_export_equals_offline_export_after_import() {
    let (dir, store) = sample_store();
    // These records follow the checkpoint, and the store stays locked.
    let next = max_offset(&store);
    append(&store, next..next + 100, 1000);
    let mut file = Vec::new();
    assert_eq!(
        export_online(&dir.0, &mut file, DiskGuard::default(), |_, _| ()).expect("exported").warnings,
        Vec::<String>::new()
    );
    let target = TempDir::new();
    assert_eq!(import_now(&target.0, &file).expect("imported").warnings, Vec::<String>::new());
    drop(store);
    let original = open_with(&dir.0, SIZE);
    let copy = open_with(&target.0, SIZE);
    assert_eq!((max_offset(&copy), bounds(&copy, "U", 2)), (next + 100, Some((7, 7))));
    assert!(exported(&copy).0 == exported(&original).0);
}

#[test]
fn an_imported_store_without_a_log_accepts_any_segment_size() {
    let dir = TempDir::new();
    let target = TempDir::new();
    let mut file = Vec::new();
    let _store = open_with(&dir.0, SIZE);
    export_online(&dir.0, &mut file, DiskGuard::default(), |_, _| ()).expect("exported");
    import_now(&target.0, &file).expect("imported");
    assert_eq!(open_with(&target.0, 2 * SIZE).recovered.segment, 2 * SIZE);
}

#[test]
fn online_export_fails_if_the_tail_is_replaced() {
    let (dir, store) = sample_store();
    let end = store.recovered.end;
    let next = max_offset(&store);
    let write = |body: &[u8]| {
        let bytes = sample(end, "T", 0, next, body);
        stored(store.backend.execute(StoreRequest::Write { at: end, bytes, flushed: end })).expect("written");
    };
    write(b"old leader");
    let result = export_online(&dir.0, &mut Vec::new(), DiskGuard::default(), |_, _| write(b"new leader"));
    assert!(matches!(result, Err(TransferError::Changed)), "{result:?}");
}

#[test]
fn export_of_raft_node_keeps_emptied_queues_and_requires_current_data() {
    let (dir, store) = sample_store();
    let export_with = |meta: RaftMeta| {
        let request = StoreRequest::WriteTable { table: Table::Replica, bytes: meta.to_file() };
        stored(store.backend.execute(request)).expect("write table");
        let mut file = Vec::new();
        export_online(&dir.0, &mut file, DiskGuard::default(), |_, _| ()).map(|_| file)
    };
    for meta in [
        RaftMeta { lacks_tables: true, ..RaftMeta::default() },
        RaftMeta { min_vote_entry: (1, 1), ..RaftMeta::default() },
    ] {
        assert!(matches!(export_with(meta), Err(TransferError::Lagging)));
    }
    let empty_queues = vec![
        EmptyQueue { topic: "V".into(), queue: 1, next: 40 },
        EmptyQueue { topic: "%LMQ%topic".into(), queue: 0, next: 7 },
        EmptyQueue::light("%LMQ%light", 9),
    ];
    let file = export_with(RaftMeta { empty_queues, ..RaftMeta::default() }).expect("exported");
    let target = TempDir::new();
    import_now(&target.0, &file).expect("imported");
    let copy = open_with(&target.0, SIZE);
    assert_eq!(bounds(&copy, "V", 1), Some((40, 40)), "ORD-1: no offset is reused");
    assert_eq!(bounds(&copy, "%LMQ%topic", 0), Some((7, 7)), "an ordinary topic can have the prefix of light queues");
    assert!(!copy.recovered.queues.topics().any(|(topic, _)| topic.ends_with("light")));
}

#[test]
fn online_export_does_not_keep_deleted_segments_on_a_full_disk() {
    let dir = TempDir::new();
    append(&open_with(&dir.0, SIZE), 0..200, 1000);
    let _store = open_with(&dir.0, SIZE);
    crate::disk_limit::save(&dir.0, 0).expect("save the limit");
    let export_and_delete = |segment: u64, after: u64| {
        let path = dir.0.join("commitlog").join(segments::segment_name(segment * SIZE));
        export_online(&dir.0, &mut Vec::new(), DiskGuard::default(), |done, _| {
            if done >= after {
                _ = fs::remove_file(&path);
            }
        })
    };
    export_and_delete(0, SIZE).expect("the segment is already exported");
    assert!(matches!(export_and_delete(1, 0), Err(TransferError::Overtaken)));
}
