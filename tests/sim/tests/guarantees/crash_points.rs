//! Injects a power failure at every disk operation of a workload, and another during each recovery (STO-3 to STO-6,
//! DUR-2, DUR-6, ORD-1). Flushed data must survive, only the log tail may be lost, and recovery must be repeatable.

use std::path::Path;

use skylark_core::ids::LogPos;
use skylark_core::output::Resync;
use skylark_file_store::resync;
use skylark_sim::disk::SimFs;

use crate::history::{Expected, SEGMENT, Sent, StoreWriter, check_table, found_by_key, open, read_all};

const SEEDS_PER_CRASH: u64 = 5;

/// Runs the workload on a new disk, which crashes during operation number `crash_point`.
fn run_until_crash(crash_point: Option<u64>) -> (SimFs, Expected) {
    let disk = SimFs::new(7);
    let mut writer = StoreWriter::new(open(&disk).expect("a new store opens"), Expected::default());
    disk.make_durable();
    disk.crash_at(crash_point);
    let result = writer.run_workload();
    assert_eq!(result.is_err(), disk.has_crashed(), "{result:?}");
    (disk, writer.expected)
}

/// Recovers the store and checks its contents. Returns the end of the log.
fn recover_and_check(disk: &SimFs, expected: &Expected) -> LogPos {
    let store = open(disk).unwrap_or_else(|error| panic!("recovery failed after a crash: {error}"));
    let report = &store.recovered.report;
    assert!(report.corrupt.is_empty(), "a power failure must not be reported as corruption: {:?}", report.corrupt);
    assert!(
        store.recovered.end >= expected.flushed,
        "DUR-2: the recovered log ends at {:?}, but it was flushed up to {:?}",
        store.recovered.end,
        expected.flushed
    );
    let seen = read_all(&store, expected, 1);
    assert!(seen.missing.is_empty(), "DUR-2: missing messages: {:?}", seen.missing);
    // The crash may have interrupted the last table write, so the previous version is also acceptable.
    check_table(&store, expected, expected.tables.len().saturating_sub(2));
    for sent in expected.sent.iter().filter(|sent| sent.at < seen.end).step_by(17) {
        assert!(found_by_key(&store, sent), "STO-4: {}", sent.key);
    }
    seen.end
}

#[test]
fn power_failure_at_any_operation_loses_only_unflushed_tail() {
    let (disk, expected) = run_until_crash(None);
    let first = SimFs::new(7);
    let last = disk.operations();
    open(&first).expect("a new store opens");
    let first = first.operations() + 1;
    assert!(expected.sent.last().expect("messages were appended").at.0 > 2 * SEGMENT, "the log spans three segments");
    assert!(last > 400, "{last} operations");
    let mut lost = 0;
    let mut interrupted = 0;
    for crash_point in first..=last {
        let (crashed, expected) = run_until_crash(Some(crash_point));
        for seed in 0..SEEDS_PER_CRASH {
            let disk = crashed.snapshot();
            disk.power_loss(seed);
            let before = disk.snapshot();
            let end = recover_and_check(&disk, &expected);
            lost += usize::from(expected.sent.last().is_some_and(|sent| sent.at >= end));
            disk.kill();
            assert_eq!(
                recover_and_check(&disk, &expected),
                end,
                "STO-6: second recovery, crash point {crash_point}, seed {seed}"
            );
            // Inject another power failure during the recovery.
            let point = before.operations()
                + 1
                + (crash_point * SEEDS_PER_CRASH + seed) % (disk.operations() - before.operations()).max(1);
            before.crash_at(Some(point));
            _ = open(&before);
            interrupted += usize::from(before.has_crashed());
            before.power_loss(crash_point);
            assert_eq!(
                recover_and_check(&before, &expected),
                end,
                "STO-6: recovery interrupted at {point}, crash point {crash_point}, seed {seed}"
            );
            before.kill();
            check_appends_resume(&before, truncate_expected(&expected, end), crash_point);
        }
    }
    assert!(lost > 200 && interrupted > 500, "{lost} runs lost messages, {interrupted} recoveries were interrupted");
}

fn truncate_expected(expected: &Expected, end: LogPos) -> Expected {
    let sent = expected.sent.iter().filter(|sent| sent.at < end).map(|sent| Sent {
        at: sent.at,
        bytes: sent.bytes.clone(),
        queue_id: sent.queue_id,
        offset: sent.offset,
        key: sent.key.clone(),
    });
    Expected { sent: sent.collect(), flushed: end, tables: Vec::new() }
}

/// Checks that appends continue at the end of the log, and that truncated records do not reappear after another power
/// failure (STO-5).
fn check_appends_resume(disk: &SimFs, expected: Expected, seed: u64) {
    let mut writer = StoreWriter::new(open(disk).expect("the store opens"), expected);
    writer.append(300).and_then(|()| writer.write()).and_then(|()| writer.flush()).expect("no fault is injected");
    writer.append(500).and_then(|()| writer.write()).expect("no fault is injected");
    let expected = writer.expected;
    disk.power_loss(seed + 1);
    let store = open(disk).expect("the store opens");
    assert!(store.recovered.end >= expected.flushed && store.recovered.report.corrupt.is_empty());
    assert!(read_all(&store, &expected, 1).missing.is_empty());
}

#[test]
fn interrupted_reset_leaves_a_prefix_of_the_old_log_or_only_the_new_one() {
    let (original, _) = run_until_crash(None);
    original.kill();
    original.make_durable();
    let segments = |disk: &SimFs| -> Vec<u64> {
        disk.files().iter().filter_map(|(name, _)| name.strip_prefix("store/commitlog/")?.parse().ok()).collect()
    };
    let old = segments(&original);
    let new = 1000 * SEGMENT;
    assert!(old.len() > 1, "{old:?}");
    for point in 0.. {
        let disk = original.snapshot();
        disk.crash_at(Some(disk.operations() + point));
        let is_done = resync::apply(&disk, Path::new("store"), Resync::ResetTo(LogPos(new))).is_ok();
        for seed in 0..SEEDS_PER_CRASH {
            let disk = disk.snapshot();
            disk.power_loss(seed);
            let left = segments(&disk);
            assert!(left == [new] || !is_done && old.starts_with(&left), "crash point {point}: {left:?}");
        }
        if is_done {
            break;
        }
    }
}
