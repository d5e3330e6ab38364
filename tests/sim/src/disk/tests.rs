//! Tests the crash model of the simulated disk.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use skylark_file_store::fs::{File, FileSystem};

use super::files::SimFile;
use super::*;

fn disk(seed: u64) -> (SimFs, SimFile) {
    let disk = SimFs::new(seed);
    disk.create_dir(Path::new("d")).expect("created");
    let file = disk.open(Path::new("d/f"), true).expect("created");
    file.write_at(&[1; 2 * PAGE], 0).expect("written");
    disk.make_durable();
    (disk, file)
}

/// Returns the distinct contents of the test file after a power failure with each of 200 seeds.
fn outcomes(disk: &SimFs) -> BTreeSet<Option<Vec<u8>>> {
    let after = |seed| {
        let after = disk.snapshot();
        after.power_loss(seed);
        after.content("d/f")
    };
    (0..200).map(after).collect()
}

#[test]
fn unflushed_data_survives_per_sector() {
    let (disk, file) = disk(1);
    file.write_at(&[2; PAGE], 100).expect("written");
    let outcomes = outcomes(&disk);
    assert!(outcomes.len() > 20, "{}", outcomes.len());
    for bytes in outcomes.iter().flatten() {
        for (at, sector) in bytes.chunks(SECTOR).enumerate() {
            let written = |i: usize| (100..100 + PAGE).contains(&(at * SECTOR + i));
            let old = sector.iter().all(|b| *b == 1);
            let new = sector.iter().enumerate().all(|(i, b)| *b == if written(i) { 2 } else { 1 });
            assert!(old || new, "sector {at}");
        }
    }
    file.sync_data().expect("flushed");
    assert_eq!(self::outcomes(&disk).len(), 1);
}

#[test]
fn names_and_lengths_are_durable_after_flush() {
    let (disk, file) = disk(2);
    file.set_len(10 * PAGE as u64).expect("grown");
    disk.open(Path::new("d/g"), true).expect("created").write_at(b"new", 0).expect("written");
    disk.rename(Path::new("d/g"), Path::new("d/f")).expect("renamed");
    let before = outcomes(&disk);
    // Possible outcomes: the old file with either length, or the new file with or without its contents.
    assert!(before.len() >= 4, "{}", before.len());
    assert!(before.iter().all(Option::is_some), "a rename leaves either the old or the new file");
    disk.open(Path::new("d/f"), false).expect("the file exists").sync_data().expect("flushed");
    disk.sync_dir(Path::new("d")).expect("flushed");
    assert_eq!(outcomes(&disk), BTreeSet::from([Some(b"new".to_vec())]));
    disk.remove(Path::new("d/f")).expect("removed");
    assert_eq!(outcomes(&disk).len(), 2);
}

#[test]
fn failed_flush_drops_pages_and_next_flush_succeeds() {
    // This test covers guarantee DUR-5.
    let (disk, file) = disk(3);
    disk.set_faults(Faults { flush: 1, ..Faults::default() });
    file.write_at(&[2; 2 * PAGE], 0).expect("written");
    assert!(file.sync_data().is_err());
    disk.set_faults(Faults::default());
    file.sync_data().expect("nothing is dirty any more");
    assert_eq!(disk.content("d/f"), Some(vec![2; 2 * PAGE]));
    let lost = (0..20).filter(|seed| {
        let (disk, file) = self::disk(100 + seed);
        disk.set_faults(Faults { flush: 1, ..Faults::default() });
        file.write_at(&[2; 2 * PAGE], 0).expect("written");
        assert!(file.sync_data().is_err());
        disk.power_loss(*seed);
        disk.content("d/f") != Some(vec![2; 2 * PAGE])
    });
    assert!(lost.count() > 5);
}

#[test]
fn crash_point_fails_all_operations_until_restart() {
    let (disk, file) = disk(4);
    disk.take_operations();
    disk.crash_at(Some(disk.operations() + 2));
    file.write_at(b"one", 0).expect("the write precedes the crash point");
    assert!(file.write_at(b"two", 0).is_err());
    assert!(disk.has_crashed() && file.sync_data().is_err());
    let kinds: Vec<_> = disk.take_operations().into_iter().map(|operation| operation.kind).collect();
    assert_eq!(kinds, ["write", "write"]);
    disk.power_loss(1);
    assert!(file.size().is_err(), "handles are stale after a restart");
    assert!(disk.open(Path::new("d/f"), false).is_ok());
}

#[test]
fn full_disk_rejects_new_pages_and_lock_is_exclusive() {
    // This test covers guarantees STO-1 and STO-7.
    let (disk, file) = disk(5);
    disk.set_capacity(3 * PAGE as u64);
    file.allocate(2 * PAGE as u64, PAGE as u64).expect("one page is free");
    let full = file.write_at(&[1; 2 * PAGE], 2 * PAGE as u64).expect_err("full");
    assert_eq!(full.kind(), io::ErrorKind::StorageFull);
    let lock = disk.lock(Path::new("d/lock")).expect("no I/O error").expect("the lock is free");
    assert!(disk.lock(Path::new("d/lock")).expect("no I/O error").is_none());
    drop(lock);
    assert!(disk.lock(Path::new("d/lock")).expect("no I/O error").is_some());
    assert_eq!(disk.space(Path::new("d")).expect("no I/O error").free, 0);
    disk.remove(Path::new("d/f")).expect("removed");
    assert_eq!(disk.space(Path::new("d")).expect("no I/O error").free, 3 * PAGE as u64);
}
