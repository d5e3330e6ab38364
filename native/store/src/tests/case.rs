//! Tests topics whose names differ only in case.

use super::*;

const SEGMENT: u64 = 1 << 20;

fn open_on(files: Faulty, dir: &TempDir) -> OpenedStore<Faulty> {
    open(files, &dir.0, options(SEGMENT), |_| {}).expect("the store opens")
}

/// Writes a log with `count` messages for each topic in turn, and returns their positions.
fn write_log(dir: &TempDir, topics: &[&str], count: u64) -> Vec<LogPos> {
    let mut bytes = Vec::new();
    let mut positions = Vec::new();
    for topic in topics {
        for offset in 0..count {
            let at = LogPos(bytes.len() as u64);
            positions.push(at);
            bytes.extend(sample(at, topic, 0, offset, b"x"));
        }
    }
    let backend = open_on(Faulty::default(), dir).backend;
    stored(backend.execute(StoreRequest::Write { at: LogPos(0), bytes, flushed: LogPos(0) })).expect("write");
    positions
}

/// Returns the positions in the queue files of each topic in turn.
fn read_queues(store: &OpenedStore<Faulty>, topics: &[&str], count: usize) -> Vec<LogPos> {
    let mut units = store.backend.0.units.lock().expect("lock");
    let bytes: Vec<u8> = topics.iter().flat_map(|topic| units.read(topic, 0, 0, count).expect("read")).collect();
    bytes.as_chunks().0.iter().filter_map(CqUnit::decode).map(|unit| unit.at).collect()
}

#[test]
fn topics_keep_their_own_queues_and_checksums() {
    let dir = TempDir::new();
    let topics = ["Orders", "orders", "ORDERS", "%RETRY%g", "%RETRY%G", "%DLQ%g", "%DLQ%G"];
    let positions = write_log(&dir, &topics, 520);
    // The last round moves the store to the host's file system.
    for files in [Faulty::case_insensitive(), Faulty::case_insensitive(), Faulty::default()] {
        let store = open_on(files.clone(), &dir);
        assert!(read_queues(&store, &topics, 520) == positions && !store.recovered.report.rebuilt);
        assert_eq!(read_queues(&store, &["oRDERS"], 1), []);
        drop(store);
        assert_eq!(verify::verify(files, &dir.0, |_| ()).expect("verify").problems, [""; 0]);
    }
}

#[test]
fn shared_directory_of_an_earlier_release_is_rebuilt() {
    let dir = TempDir::new();
    let topics = ["Orders", "orders"];
    let positions = write_log(&dir, &topics, 520);
    open_on(Faulty::case_insensitive(), &dir).backend.close().expect("close");
    for root in ["consumequeue", "skylark/sums"].map(|name| dir.0.join(name)) {
        fs::remove_dir_all(root.join("Orders")).expect("delete");
        fs::rename(root.join("case.00/orders"), root.join("Orders")).expect("rename");
    }
    for is_rebuilt in [true, false] {
        let store = open_on(Faulty::case_insensitive(), &dir);
        assert_eq!(store.recovered.report.rebuilt, is_rebuilt);
        assert!(read_queues(&store, &topics, 520) == positions);
    }
}

#[test]
fn freeing_a_topic_keeps_the_files_of_the_other() {
    for (freed, kept) in [(0, 1), (1, 0)] {
        let dir = TempDir::new();
        let topics = ["Orders", "orders"];
        let positions = write_log(&dir, &topics, 2);
        let store = open_on(Faulty::case_insensitive(), &dir);
        store.backend.0.units.lock().expect("lock").free([(topics[freed], 0, 2)].into_iter()).expect("free");
        drop(store);
        let store = open_on(Faulty::case_insensitive(), &dir);
        assert_eq!(read_queues(&store, &[topics[freed]], 1), []);
        assert_eq!(read_queues(&store, &[topics[kept]], 2), positions[2 * kept..][..2]);
    }
}

#[test]
fn names_of_the_maximum_length_are_kept_apart() {
    let dir = TempDir::new();
    let store = open_on(Faulty::case_insensitive(), &dir);
    let topics = ["a", "A"].map(|letter| letter.repeat(255));
    for (at, topic) in (1..).zip(topics.clone()) {
        let bytes = CqUnit { at: LogPos(at), size: 100, tags: 0 }.encode().into();
        let runs = vec![UnitRun { topic, queue_id: 0, from: 0, bytes, checksums: vec![] }];
        let request = StoreRequest::WriteUnits { runs, light: LightWrite::default(), flush: true };
        stored(store.backend.execute(request)).expect("write");
    }
    assert_eq!(read_queues(&store, &[&topics[0], &topics[1]], 1), [LogPos(1), LogPos(2)]);
}

#[test]
fn layout_changes_only_on_a_case_insensitive_file_system() {
    let dir = TempDir::new();
    write_log(&dir, &["Orders", "orders"], 1);
    drop(open_on(Faulty::default(), &dir));
    assert!(dir.0.join("consumequeue/orders/0").exists());
    assert_eq!(dir.0.join("consumequeue/case.00").exists(), dir.0.join("COMMITLOG").exists());
}
