//! Tests of chunk merging, eviction, loading, and the store header.

use core::net::SocketAddr;

use skylark_core::record::NewRecord;
use skylark_core::time::Unix;

use super::*;
use crate::commit_log::CommitLog;
use crate::{Capacity, StoreRequest};

fn bytes(read: ReadResult<ChunkSlice>) -> Vec<u8> {
    match read {
        ReadResult::Ready(slice) => slice.to_vec(),
        other => panic!("{other:?}"),
    }
}

/// Appends `count` records of equal size. Returns the batch's position, each record's position, and the batch's bytes.
fn records(log: &mut CommitLog, count: usize, body: usize) -> (LogPos, Vec<LogPos>, Vec<u8>) {
    let host = SocketAddr::from(([127, 0, 0, 1], 10911));
    let body = vec![7; body];
    let record = NewRecord {
        topic: "T",
        queue_id: 0,
        flag: 0,
        queue_offset: 0,
        sys_flag: 0,
        born_at: Unix(1),
        born_host: host,
        stored_at: Unix(2),
        store_host: host,
        reconsume_times: 0,
        prepared_offset: 0,
        body: &body,
        properties: "",
        extra: "",
        crc: true,
    };
    let size = record.size().expect("a record");
    let positions =
        (0..count).map(|_| log.append(size, |_| Capacity::Ready, |at, out| record.write(at, out)).expect("append"));
    let positions: Vec<LogPos> = positions.collect();
    let Some(StoreRequest::Write { at, bytes, .. }) = log.poll_write() else { panic!("a batch") };
    (at, positions, bytes)
}

#[test]
fn large_write_is_not_copied() {
    let mut chunks = Chunks::new(u64::MAX);
    let bytes = vec![7; LARGE_WRITE];
    let ptr = bytes.as_ptr();
    assert_eq!(chunks.write(LogPos(0), bytes), (ChunkEdit::default(), None));
    let ReadResult::Ready(slice) = chunks.read(LogPos(0), LARGE_WRITE) else {
        panic!("written bytes must be readable")
    };
    assert_eq!(slice.as_ptr(), ptr);
}

#[test]
fn small_writes_are_merged_even_while_referenced() {
    for referenced in [false, true] {
        let mut chunks = Chunks::new(u64::MAX);
        let mut at = LogPos(0);
        let mut slices = vec![];
        // `storage` simulates a storage backend. It applies only the puts and deletes that `Chunks::write` returns.
        let mut storage = OrdMap::new();
        for n in 0..100_000_u64 {
            let (edit, _) = chunks.write(at, n.to_be_bytes().repeat(3));
            storage.insert(edit.put, chunks.chunk(edit.put).expect("a new chunk is resident").len());
            for deleted in edit.deleted {
                storage.remove(&deleted);
            }
            if referenced {
                slices.push(chunks.read(at, 24));
                slices.drain(..slices.len().saturating_sub(100));
            }
            at = at.plus(24);
        }
        let (size, count) = chunks.size();
        assert_eq!(size, 2_400_000);
        assert!(count < 2_400_000 / LARGE_WRITE + 2 * MERGE_COUNT, "{count} chunks, held: {referenced}");
        for n in (0..100_000_u64).step_by(997) {
            assert_eq!(bytes(chunks.read(LogPos(n * 24), 24)), n.to_be_bytes().repeat(3));
        }
        let keys: Vec<LogPos> = storage.keys().copied().collect();
        assert_eq!(keys, chunks.keys().collect::<Vec<_>>());
        assert_eq!(storage.values().sum::<usize>(), 2_400_000);
    }
}

#[test]
fn evicted_chunks_reload_and_referenced_chunks_stay() {
    let mut log = CommitLog::new(1 << 30, LogPos(0));
    let mut chunks = Chunks::new(100 << 10);
    let mut storage = OrdMap::new();
    let mut positions = Vec::new();
    let mut reference = None;
    for _ in 0..20 {
        let (at, mut batch_positions, bytes) = records(&mut log, 20, 1000);
        positions.append(&mut batch_positions);
        let (edit, _) = chunks.write(at, bytes);
        storage.insert(edit.put, chunks.chunk(edit.put).expect("a new chunk is resident").to_vec());
        reference = reference.or_else(|| chunks.chunk(edit.put));
    }
    let size = positions[1].0 as usize;
    assert!(chunks.resident() <= (100 << 10) + 2 * 22_000, "{}", chunks.resident());
    assert!(matches!(chunks.read(positions[0], size), ReadResult::Ready(_)), "a referenced chunk is not evicted");
    drop(reference);
    let evicted = positions[150];
    let ReadResult::Missing(CacheMiss::Log { at, len }) = chunks.read(evicted, size) else {
        panic!("the chunk should be evicted")
    };
    assert_eq!((at, len), (evicted, size));
    let (first, last) = chunks.to_load(at, len).expect("the chunk needs a load");
    assert!(first <= evicted && last.0 - first.0 >= READ_AHEAD / 2 - 22_000, "the load includes read-ahead");
    for (at, bytes) in storage.range(first..=last) {
        chunks.on_loaded(*at, bytes.clone());
    }
    assert!(chunks.resident() <= (100 << 10) + 22_000);
    // The chunks loaded above exceed the memory budget, so the first of them were evicted and must be loaded again.
    let (first, _) = chunks.to_load(evicted, size).expect("the budget is smaller than a load");
    chunks.on_loaded(first, storage[&first].clone());
    assert_eq!(bytes(chunks.read(evicted, size)).len(), size);
    assert_eq!(chunks.to_load(evicted, size), None);
}

#[test]
fn corrupt_loaded_record_is_not_served() {
    // STO-2: one record has a flipped bit, and its neighbors are still served.
    let mut log = CommitLog::new(1 << 30, LogPos(0));
    let (at, positions, mut bytes) = records(&mut log, 20, 1000);
    let size = positions[1].0 as usize;
    bytes[size + 500] ^= 1;
    let end = at.plus(bytes.len() as u64);
    let mut chunks = Chunks::restore(u64::MAX, LogPos(0), &[at], end);
    assert_eq!(chunks.to_load(positions[1], size), Some((at, at)));
    chunks.on_loaded(at, bytes);
    assert!(matches!(chunks.read(positions[0], size), ReadResult::Ready(_)));
    assert_eq!(chunks.read(positions[1], size), ReadResult::Corrupt);
    assert!(matches!(chunks.read(positions[19], size), ReadResult::Ready(_)));
    assert_eq!(chunks.read(positions[19].plus(1), size), ReadResult::Corrupt, "no record starts there");
    assert_eq!(chunks.read(positions[19], size + 1), ReadResult::Corrupt, "the read extends past the end of the log");
}

#[test]
fn chunk_ending_in_a_filler_is_valid() {
    let mut log = CommitLog::new(64 << 10, LogPos(0));
    let (at, _, bytes) = records(&mut log, 60, 1000);
    assert_eq!(bytes[bytes.len() - 4..], FILLER_MAGIC.to_be_bytes());
    assert!(is_valid_chunk(&bytes, at));
    assert!(!is_valid_chunk(&bytes[1..], at));
}

#[test]
fn copy_range_fills_gaps_with_zeros() {
    let chunks = [(LogPos(10), &[1; 5][..]), (LogPos(20), &[2; 5])];
    let window = |at, len| super::copy_range(LogPos(at), len, chunks);
    assert_eq!(window(12, 10), [1, 1, 1, 0, 0, 0, 0, 0, 2, 2]);
    assert_eq!(window(0, 4), [0; 4]);
    assert_eq!(window(24, 3), [2, 0, 0]);
    assert_eq!(window(30, 2), [0; 2]);
}

#[test]
fn header_round_trips_and_detects_corruption() {
    // This test covers guarantees STO-2 and STO-7.
    let header = StoreHeader {
        kept: false,
        incarnation: 1 << 60,
        epoch: 7,
        segment: 1 << 24,
        start: LogPos(5),
        end: LogPos(1 << 40),
        light: false,
    };
    let bytes = header.encode();
    assert_eq!(StoreHeader::decode(&bytes), Ok(header));
    let light = StoreHeader { light: true, ..header };
    assert_eq!((bytes[3], light.encode()[3], StoreHeader::decode(&light.encode())), (1, 2, Ok(light)));
    for at in 0..bytes.len() {
        let mut bad = bytes.clone();
        bad[at] ^= 4;
        assert_eq!(StoreHeader::decode(&bad), Err(None), "byte {at}");
    }
    let newer = append_checksum([&5_u32.to_be_bytes()[..], &[0; 50]].concat());
    assert_eq!(StoreHeader::decode(&newer), Err(Some(5)));
    assert_eq!(StoreHeader::decode(&[]), Err(None));
}

#[test]
fn a_chunk_larger_than_the_budget_stays_until_the_next_one_is_added() {
    let mut chunks = Chunks::new(LARGE_WRITE as u64);
    let second = LogPos(2 * LARGE_WRITE as u64);
    let (edit, _) = chunks.write(LogPos(0), vec![1; 2 * LARGE_WRITE]);
    assert!(chunks.chunk(edit.put).is_some(), "the backend has yet to save it");
    chunks.write(second, vec![2; 2 * LARGE_WRITE]);
    assert!(chunks.chunk(LogPos(0)).is_none());
    chunks.on_loaded(LogPos(0), vec![1; 2 * LARGE_WRITE]);
    assert!(chunks.chunk(LogPos(0)).is_some() && chunks.chunk(second).is_none());
}
