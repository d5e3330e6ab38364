//! The conformance checks for the light index.

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::record::properties;
use skylark_core::time::Unix;

use super::{Backend, SEGMENT, execute, load};
use crate::consume_queue::CqUnit;
use crate::light::seek::LightLoad;
use crate::light::{LightEntry, LightQueues, LightWrite, segment_size};
use crate::{CacheMiss, StoreRequest};

fn write(backend: &mut impl Backend, light: LightWrite) {
    execute(backend, StoreRequest::WriteUnits { runs: vec![], light, flush: true }).expect("write the light index");
}

pub(super) fn index_bytes_round_trip(backend: &mut impl Backend) {
    let segment = segment_size(SEGMENT);
    let bytes = |from: u64, to: u64| (from..to).map(|at| (at % 251 + 1) as u8).collect::<Vec<_>>();
    let read = |at, len| CacheMiss::Light(LightLoad::Bytes { at, len });
    assert_eq!(load(backend, read(0, 10)), [0; 10], "unwritten bytes must read as zeros");
    execute(backend, StoreRequest::UpgradeFormat).expect("upgrade the format");
    write(backend, LightWrite { at: 0, bytes: vec![0xFF; 100], delete_below: 0 });
    write(backend, LightWrite { at: 50, bytes: bytes(50, 2 * segment + 7), delete_below: 0 });
    assert_eq!(load(backend, read(49, 3)), [0xFF, 51, 52], "a write must replace earlier bytes");
    assert_eq!(load(backend, read(segment - 5, 10)), bytes(segment - 5, segment + 5));
    write(backend, LightWrite { at: 2 * segment + 7, bytes: vec![], delete_below: segment });
    let expected = [vec![0; 5], bytes(segment, 2 * segment + 7), vec![0; 3]].concat();
    assert_eq!(load(backend, read(segment - 5, expected.len())), expected);
}

pub(super) fn seeks_find_old_entries(backend: &mut impl Backend) {
    const NAMES: [&str; 3] = ["%LMQ%a", "%LMQ%b", "%LMQ%$T$c"];
    let entry = |n: u64| LightEntry { unit: CqUnit { at: LogPos(n * 91), size: 91, tags: 3 }, stored: Unix(n as i64) };
    let mut queues = LightQueues::new(SEGMENT, LogPos(0), true);
    for n in 0..9000 {
        let name = NAMES[n as usize % 3];
        let offset = format!("{}", n / 3);
        let entry = entry(n);
        let text = properties::encode([(properties::MULTI_DISPATCH, name), (properties::MULTI_QUEUE_OFFSET, &offset)]);
        queues.reserve(entry.unit.at, "T", &[&text]);
        queues.dispatch(entry.unit, entry.stored);
        queues.release(entry.unit.at);
        queues.seal();
    }
    write(backend, queues.poll_save());
    queues.on_saved(true);
    for offset in [0, 255, 1000] {
        let mut out = Vec::new();
        let Err(CacheMiss::Light(LightLoad::Seek(seek))) = queues.read(NAMES[1], offset, 1, &mut out) else {
            panic!("the entry at offset {offset} must not be in memory");
        };
        let page = load(backend, CacheMiss::Light(LightLoad::Seek(seek.clone())));
        assert!(queues.on_loaded(&seek, &page), "the index must be intact");
        assert_eq!((queues.read(NAMES[1], offset, 1, &mut out), out), (Ok(offset), vec![entry(offset * 3 + 1)]));
    }
}
