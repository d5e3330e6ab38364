//! Tests the files of kept records, and reads of pages that are not in memory.

use skylark_core::record::Record;
use skylark_store::index::keys;
use skylark_store::kept::{Builder, Header, KeptLoad, KeptWrite, PartId, Purpose};

use super::*;
use crate::archive::{export, import};
use crate::disk_limit::DiskGuard;
use crate::kept::KeptFiles;

fn part(offset: u64) -> (PartId, Vec<u8>) {
    let mut builder = Builder::default();
    let bytes = conformance::keyed(LogPos(offset * 1000), "K", 0, offset, "key", b"body");
    builder.add("K", &Record::parse(&bytes).expect("a record").0);
    builder.finish("K").expect("a part")
}

/// Creates a store whose first segment has been replaced by three parts.
fn store_with_parts() -> TempDir {
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    append(&store, 0..200, 1000);
    stored(store.backend.execute(StoreRequest::Kept(KeptWrite::Put((0..3).map(part).collect())))).expect("written");
    store.backend.execute(StoreRequest::DeleteSegments { new_start: LogPos(SIZE), queues: Vec::new() });
    dir
}

#[test]
fn the_format_of_a_part_is_stable() {
    let (id, bytes) = part(7);
    let records = Header::decode(&bytes).expect("a header").index.end;
    assert_eq!(
        format!("{id} {}", bytes[..records].escape_ascii()),
        r#"330c7795-0000000000001b58-0000000000001bdc-c2-f9a882d1 \x00\x00\x00\"\x01K\xd8\x86\x96\xff\xbc1\xd8\x86\x96\xff\xbc1\x18\x03K:0\x07\x01\x00\xd86\xd8\x86\x96\xff\xbc1\xf2\x95y\x84\x01\xd86\x84\x01\xe8\x01\xd8\x86\x96\xff\xbc1\x01\x00\xa7\xd4\xc9!\x00wnV<"#
    );
}

#[test]
fn a_store_opens_after_retention_has_deleted_a_part_but_not_after_a_loss() {
    for lost in [1, 2] {
        let dir = store_with_parts();
        let deletion = StoreRequest::Kept(KeptWrite::Delete(vec![part(0).0]));
        stored(open_with(&dir.0, SIZE).backend.execute(deletion)).expect("deleted");
        let path = dir.0.join("kept").join(part(lost).0.to_string());
        fs::remove_file(&path).expect("removed");
        assert!(open_error(&dir.0).contains("only 1 of its 2 files of kept messages"));
        let problems = verify::verify(OsFileSystem { read_only: true }, &dir.0, |_| ()).expect("verified").problems;
        assert_eq!(problems.len(), 1, "{problems:?}");

        fs::write(path, part(lost).1).expect("restored");
        assert_eq!(open_with(&dir.0, SIZE).recovered.queues.kept.part_count(), 2);
    }
}

#[test]
fn lost_and_corrupt_parts_are_reported() {
    let dir = store_with_parts();
    let path = |offset| dir.0.join("kept").join(part(offset).0.to_string());
    fs::remove_file(path(1)).expect("removed");
    fs::write(dir.0.join("kept/used"), []).expect("the operator accepts the loss");
    let warnings = recovery_warnings(&open_with(&dir.0, SIZE).recovered).join("\n");
    assert!(warnings.contains("lacks the offsets 1-1 of queue K:0"), "{warnings}");

    fs::write(path(2), &part(2).1[1..]).expect("written");
    let problems = verify::verify(OsFileSystem { read_only: true }, &dir.0, |_| ()).expect("verified").problems;
    assert!(problems.len() == 2 && problems[0].starts_with(&format!("kept/{}", part(2).0)), "{problems:?}");

    fs::remove_dir_all(dir.0.join("kept")).expect("removed");
    assert!(open_error(&dir.0).contains("the directory of kept messages is missing"));
}

#[test]
fn a_store_opens_after_the_repair_of_a_part_whose_file_was_removed_while_it_ran() {
    let dir = store_with_parts();
    let id = part(1).0;
    let store = open_with(&dir.0, SIZE);
    fs::remove_file(dir.0.join("kept").join(id.to_string())).expect("removed");
    let miss = CacheMiss::Kept(KeptLoad::whole(id, Purpose::Verify));
    store.backend.execute(StoreRequest::Load { id: LoadId(1), miss });
    stored(store.backend.execute(StoreRequest::Kept(KeptWrite::Put(vec![part(1)])))).expect("written");
    drop(store);
    assert_eq!(open_with(&dir.0, SIZE).recovered.queues.kept.part_count(), 3);
}

#[test]
fn a_truncated_part_is_found_at_startup() {
    let dir = store_with_parts();
    let (id, bytes) = part(1);
    fs::write(dir.0.join("kept").join(id.to_string()), &bytes[..bytes.len() - 30]).expect("written");
    assert_eq!(open_with(&dir.0, SIZE).recovered.queues.kept.corrupt.keys().collect::<Vec<_>>(), [&id]);
}

#[test]
fn a_failed_flush_fails_a_large_write_of_parts_where_syncfs_would_hide_it() {
    let dir = TempDir::new();
    let files = Faulty::default();
    let kept = KeptFiles(&files, &dir.0);
    let parts = (0..40).map(part).collect::<Vec<_>>();
    kept.mark_used().expect("marked");
    files.faults.lacks_sync_all.store(true, Ordering::Relaxed);
    files.faults.fail_next_flush.store(true, Ordering::Relaxed);
    assert!(kept.put(&parts).is_err());
    assert_eq!(kept.list().expect("listed").len(), 0);
    kept.put(&parts).expect("written");
    assert_eq!(kept.list().expect("listed").len(), 40);
}

#[test]
fn an_export_reports_a_corrupt_part_and_leaves_out_only_its_corrupt_records() {
    let dir = store_with_parts();
    let target = TempDir::new();
    let (id, mut bytes) = part(1);
    *bytes.last_mut().expect("a record") ^= 1;
    fs::write(dir.0.join("kept").join(id.to_string()), bytes).expect("written");
    let mut archive = Vec::new();
    let exported = export(&open_with(&dir.0, SIZE), &mut archive, DiskGuard::default(), |_, _| ()).expect("exported");
    assert_eq!(exported.warnings, [format!("corruption: kept/{id} is corrupt; exported only its valid records")]);
    import(&target.0, &mut &archive[..], DelayLevels::default(), DiskGuard::default(), |_, _, _| ()).expect("imported");
    let imported = KeptFiles(&OsFileSystem::default(), &target.0).list().expect("listed");
    assert_eq!(imported, [part(0).0, part(2).0].into());
}

#[test]
fn an_import_reports_corrupt_parts_and_messages_beyond_their_retention() {
    use skylark_core::wire::body::TopicConfigTable;
    use skylark_store::archive::{self, Section, Writer};

    let import_with = |hours: &str, parts: Vec<(PartId, Vec<u8>)>| {
        let mut topic = skylark_core::testing::topic_config("K", 1);
        topic.attributes.push(("reserve.time".into(), hours.into()));
        let table = (Table::Topics, TopicConfigTable { topics: vec![topic], ..TopicConfigTable::default() }.encode());
        let first = LogPos(SIZE);
        let log = conformance::sample(LogPos(SIZE), "T", 0, 0, b"body");
        let end = first.plus(log.len() as u64);
        let header = archive::ArchiveHeader { segment: SIZE, first, end, light: false, kept: true };
        let (mut writer, mut bytes) = Writer::new(&header, std::slice::from_ref(&table));
        let parts = parts.into_iter().map(|(id, bytes)| Section::Kept(id, bytes));
        for section in
            [Section::Table(table.0, table.1)].into_iter().chain(parts).chain([Section::Log(first, log), Section::End])
        {
            bytes.extend(writer.section(&section));
        }
        let dir = TempDir::new();
        let levels = DelayLevels::default();
        import(&dir.0, &mut &bytes[..], levels, DiskGuard::default(), |_, _, _| ()).expect("imported").warnings
    };
    assert_eq!(import_with("2147483647", vec![part(0), part(1)]), [""; 0]);
    let expired = import_with("2160", vec![part(0), part(1)]);
    assert!(expired.len() == 1 && expired[0].contains("topic K has ended for 2 of its messages"), "{expired:?}");
    let (id, mut bytes) = part(1);
    *bytes.last_mut().expect("a record") ^= 1;
    let corrupt = import_with("2147483647", vec![part(0), (id, bytes)]);
    assert!(corrupt.len() == 1 && corrupt[0].contains(&format!("kept/{id} was corrupt")), "{corrupt:?}");
}

#[test]
fn a_key_filter_spares_the_index_and_is_rebuilt_if_it_is_missing_or_corrupt() {
    let dir = TempDir::new();
    let files = OsFileSystem::default();
    let mut builder = Builder::default();
    for n in 0..1000 {
        let bytes = conformance::keyed(LogPos(n * 1000), "K", 0, n, &format!("order-{n}"), b"body");
        builder.add("K", &Record::parse(&bytes).expect("a record").0);
    }
    let kept = KeptFiles(&files, &dir.0);
    let (id, bytes) = builder.finish("K").expect("a part");
    kept.mark_used().and_then(|()| kept.put(&[(id, bytes.clone())])).expect("written");
    let index = Header::decode(&bytes).expect("a header").index;
    let needs_index = |n: &u32| {
        let purpose = Purpose::Key(keys::hash("K", &format!("order-{n}")));
        let loaded = kept.load(KeptLoad { part: id, offset: index.start, len: index.len(), purpose }).expect("read");
        assert!(loaded.is_empty() || loaded == bytes[index.clone()]);
        !loaded.is_empty()
    };
    assert_eq!((0..1000).filter(needs_index).count(), 1000);
    let false_positives = (1000..6000).filter(needs_index).count();
    assert!(false_positives <= 5, "{false_positives}");
    assert_eq!(kept.read(id).expect("read"), bytes);

    let path = dir.0.join("kept").join(id.to_string());
    let complete = fs::read(&path).expect("read");
    for filter in [Vec::new(), vec![0; complete.len() - bytes.len()]] {
        fs::write(&path, [&bytes[..], &filter].concat()).expect("written");
        assert!(needs_index(&7) && fs::read(&path).expect("read") == complete);
    }
}

#[test]
fn an_empty_queue_file_gets_its_length_although_it_was_read_first() {
    let dir = TempDir::new();
    let path = dir.0.join("consumequeue/T/0").join(segments::segment_name(0));
    fs::create_dir_all(path.parent().expect("a directory")).expect("created");
    fs::write(&path, []).expect("written");
    let store = open_with(&dir.0, SIZE);
    let mut units = store.backend.0.units.lock().expect("locked");
    let bytes = CqUnit::GAP.encode().into();
    units.read("T", 0, 0, 1).expect("read");
    units.write(&[UnitRun { topic: "T".into(), queue_id: 0, from: 0, bytes, checksums: Vec::new() }]).expect("written");
    assert_eq!(fs::metadata(path).expect("a file").len(), 6_000_000);
}

#[test]
#[cfg(target_os = "linux")]
fn an_evicted_record_is_a_cache_miss_whose_load_skips_other_records() {
    use nix::fcntl::{PosixFadviseAdvice::POSIX_FADV_DONTNEED, posix_fadvise};

    // The temporary directory may be in memory.
    let dir = TempDir::within(std::env::current_exe().expect("a path").parent().expect("a directory"));
    let at = append(&open_with(&dir.0, 16 << 20), 0..3000, 4000);
    let store = open(OsFileSystem::default(), &dir.0, options(16 << 20), |_| ()).expect("the store opens");
    let file = fs::File::open(dir.0.join("commitlog").join(segments::segment_name(0))).expect("a segment");
    posix_fadvise(&file, 0, 0, POSIX_FADV_DONTNEED).expect("evicted");
    let len = (at[1].0 - at[0].0) as usize;
    let ready = || [100, 150, 200].map(|index| matches!(store.log.read(at[index], len), ReadResult::Ready(_)));
    assert_eq!((ready(), store.log.verified_len(at[100], len)), ([false; 3], 0));
    store
        .backend
        .execute(StoreRequest::Load { id: LoadId(1), miss: CacheMiss::Records(vec![(at[100], len), (at[200], len)]) });
    assert_eq!(ready(), [true, false, true]);
    // A drain asks for the size field of its first record.
    store.backend.execute(StoreRequest::Load { id: LoadId(2), miss: CacheMiss::Records(vec![(at[150], 4)]) });
    assert_eq!(ready(), [true; 3]);
}

#[test]
fn preallocation_leaves_the_space_for_a_copy() {
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    let preallocate = |spare| {
        stored(store.backend.execute(StoreRequest::Preallocate { from: LogPos(0), end: LogPos(3 * SIZE), spare }))
    };
    assert_eq!([preallocate(1 << 60), preallocate(1)], [Err(StoreError::Full), Ok(None)]);
}
