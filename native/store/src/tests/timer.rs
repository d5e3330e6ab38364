//! Tests of the timer files: entries that span files, truncation, wheel slots, and retention.

use skylark_core::ids::LoadId;
use skylark_core::machine::Machine;
use skylark_store::timer::{Extent, SEGMENT, SLOT, SLOTS, TimerLoad, TimerLogUnit, TimerWrite, UNIT, next_position};

use super::super::archive::{export, import};
use super::preallocation::Harness;
use super::*;

fn save(store: &OpenedStore<Faulty>, write: TimerWrite) {
    let done = store.backend.execute(StoreRequest::Timer { write });
    assert_eq!(done, StoreCompletion::Stored { kind: StoreRequestKind::Timer, result: Ok(None) });
}

fn load(store: &OpenedStore<Faulty>, request: TimerLoad) -> Vec<u8> {
    match store.backend.execute(StoreRequest::Load { id: LoadId(1), miss: CacheMiss::Timer(request) }) {
        StoreCompletion::Loaded { result: Ok(bytes), .. } => bytes,
        other => panic!("not loaded: {other:?}"),
    }
}

fn unit(at: u64) -> TimerLogUnit {
    TimerLogUnit {
        prev: None,
        magic: 1,
        base_time_ms: 1_700_000_000_000,
        delay: 1,
        at: LogPos(at),
        size: 100,
        topic_hash: 7,
    }
}

/// Encodes `count` timer log entries, which refer to the commit log positions `from`, `from + 1` and so on. Returns a
/// write that appends them at timer log position `end`, and the position of each entry.
fn units(mut end: u64, from: u64, count: u64) -> (TimerWrite, Vec<u64>) {
    let at = end;
    let mut log = Vec::new();
    let mut positions = Vec::new();
    for n in 0..count {
        end = next_position(end, SEGMENT, &mut log);
        log.extend_from_slice(&unit(from + n).encode());
        positions.push(end);
        end += UNIT as u64;
    }
    (TimerWrite { at, log, ..TimerWrite::default() }, positions)
}

#[test]
fn entries_span_files_round_trip_and_truncate() {
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    assert_eq!(Extent::decode(&load(&store, TimerLoad::Extent)), Extent { segment: SEGMENT, first: 0, end: 0 });
    assert!(
        !dir.0.join("timerwheel").exists() && !dir.0.join("timerlog").exists(),
        "files are created only on first use"
    );
    let start = SEGMENT / UNIT as u64 * UNIT as u64 - 10 * UNIT as u64;
    let (first, positions) = units(start, 0, 20);
    let last = positions[19];
    save(&store, TimerWrite { slots: vec![(5, [7; SLOT]), (SLOTS - 1, [9; SLOT])], ..first });
    drop(store);
    let store = open_with(&dir.0, SIZE);
    assert_eq!(
        Extent::decode(&load(&store, TimerLoad::Extent)),
        Extent { segment: SEGMENT, first: 0, end: 2 * SEGMENT }
    );
    for (n, at) in positions.iter().enumerate() {
        assert_eq!(TimerLogUnit::decode(&load(&store, TimerLoad::Log { at: *at, len: UNIT })), Some(unit(n as u64)));
    }
    assert_eq!(load(&store, TimerLoad::Wheel { from: 4, count: 3 })[SLOT..2 * SLOT], [7; SLOT]);
    assert_eq!(load(&store, TimerLoad::Wheel { from: SLOTS - 1, count: 1 }), [9; SLOT]);
    // The Java broker rejects files of other lengths.
    let length = |path: &str| fs::metadata(dir.0.join(path)).expect("a file").len();
    assert_eq!((length("timerwheel"), length("timerlog/00000000000104857600")), (38_707_200, SEGMENT));
    // The timer log spans two files. Truncating at a position in either file must zero everything after that position.
    save(&store, TimerWrite { truncate: true, at: last, ..TimerWrite::default() });
    assert_eq!(load(&store, TimerLoad::Log { at: last, len: UNIT }), [0; UNIT]);
    assert_eq!(TimerLogUnit::decode(&load(&store, TimerLoad::Log { at: positions[18], len: UNIT })), Some(unit(18)));
    save(&store, TimerWrite { truncate: true, clear_wheel: true, at: positions[3], ..TimerWrite::default() });
    assert_eq!(Extent::decode(&load(&store, TimerLoad::Extent)).end, SEGMENT);
    assert_eq!(load(&store, TimerLoad::Log { at: positions[3], len: 7 * UNIT }), [0; 7 * UNIT]);
    assert_eq!(load(&store, TimerLoad::Wheel { from: 5, count: 1 }), [0; SLOT]);
    assert_eq!(length("timerlog/00000000000000000000"), SEGMENT);
}

#[test]
fn kill_during_truncation_keeps_file_length() {
    for calls in 0.. {
        let dir = TempDir::new();
        let store = open_with(&dir.0, SIZE);
        save(&store, units(0, 0, 100).0);
        faults(&store).calls_left.store(calls, std::sync::atomic::Ordering::Relaxed);
        let truncation = TimerWrite { truncate: true, at: 50 * UNIT as u64, ..TimerWrite::default() };
        let done = store.backend.execute(StoreRequest::Timer { write: truncation });
        drop(store);
        let store = open_with(&dir.0, SIZE);
        assert_eq!(Extent::decode(&load(&store, TimerLoad::Extent)).segment, SEGMENT, "{calls}");
        if matches!(done, StoreCompletion::Stored { result: Ok(_), .. }) {
            assert!(calls > 0);
            break;
        }
    }
}

#[test]
fn file_shorter_than_an_entry_is_ignored() {
    // This test covers guarantee SEC-14.
    let dir = TempDir::new();
    fs::create_dir(dir.0.join("timerlog")).expect("create directory");
    for base in [0, 5, 10] {
        fs::write(dir.0.join("timerlog").join(segments::segment_name(base)), b"short").expect("file");
    }
    let store = open_with(&dir.0, SIZE);
    store.backend.0.timer.lock().expect("lock is not poisoned").delete_below(LogPos(99)).expect("nothing to do");
}

#[test]
fn file_is_deleted_with_its_last_message() {
    // This test covers guarantee DUR-8.
    let dir = TempDir::new();
    let store = open_with(&dir.0, SIZE);
    for file in 0..3 {
        let end = (file + 1) * SEGMENT - SEGMENT % UNIT as u64 - 4 * UNIT as u64;
        save(&store, units(end, 1000 * (file + 1), 4).0);
    }
    let first = |store: &OpenedStore<Faulty>| Extent::decode(&load(store, TimerLoad::Extent)).first / SEGMENT;
    let mut timer = store.backend.0.timer.lock().expect("lock is not poisoned");
    timer.delete_below(LogPos(1002)).expect("nothing to do");
    drop(timer);
    assert_eq!(first(&store), 0);
    for (log_start, first_file) in [(2000, 1), (99_999, 2)] {
        store.backend.0.timer.lock().expect("lock is not poisoned").delete_below(LogPos(log_start)).expect("removed");
        assert_eq!(first(&store), first_file, "the last file stays");
    }
}

#[test]
fn imported_store_rebuilds_the_wheel_from_the_queue() {
    // This test covers guarantees DEL-1, DEL-5 and STO-4.
    let dir = TempDir::new();
    let mut harness = Harness::new(open_with(&dir.0, SIZE), true);
    let reply = harness.send_with("T", "TIMER_DELAY_MS\u{1}60000\u{2}");
    assert!(reply.starts_with("Sent"), "{reply}");
    (0..10).for_each(|_| harness.wait(1000));
    harness.broker.handle_stop(harness.now);
    harness.drain();
    assert!(harness.broker.is_stopped());
    harness.store.backend.close().expect("closed");
    drop(harness);
    assert!(dir.0.join("timerlog").is_dir() && dir.0.join("config/timercheck").is_file());
    let mut file = Vec::new();
    let target = TempDir::new();
    export(&open_with(&dir.0, SIZE), &mut file, DiskGuard::default(), |_, _| ()).expect("exported");
    import(&target.0, &mut &file[..], DelayLevels::default(), DiskGuard::default(), |_, _, _| ()).expect("imported");
    assert!(!target.0.join("timerlog").exists() && target.0.join("config/timercheck").is_file());
    let mut harness = Harness::new(open_with(&target.0, SIZE), true);
    let end = harness.store.log.0.log.extent().end;
    (0..59).for_each(|_| harness.wait(1000));
    assert_eq!(harness.store.log.0.log.extent().end, end, "the message is not delivered early");
    (0..3).for_each(|_| harness.wait(1000));
    assert!(harness.store.log.0.log.extent().end > end, "the message is delivered");
    assert!(target.0.join("timerlog").is_dir());
}
