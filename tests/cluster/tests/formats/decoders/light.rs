//! Feeds arbitrary blocks to the readers of the light index.

use skylark_core::ids::LogPos;
use skylark_core::time::Unix;
use skylark_store::CacheMiss;
use skylark_store::light::lanes::parse_entry;
use skylark_store::light::replay::Replay;
use skylark_store::light::seek::{LightLoad, Page, Walk};
use skylark_store::light::{LightCheckpoint, LightQueues, block, memberships};

fn crc32(initial: u32, bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0xEDB8_8320);
    !bytes.iter().fold(!initial, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

/// Reads `bytes` as payloads that each start with their length. Gives them valid checksums, restores the queues from the
/// resulting index, and reads every queue.
pub(crate) fn read_light_index(bytes: &[u8]) {
    std::hint::black_box((block::decode(bytes, 0), Page::decode(bytes)));
    std::hint::black_box(str::from_utf8(bytes).map(|text| (parse_entry(text), memberships("T", &[text]).count())).ok());
    let mut index = Vec::new();
    let mut rest = bytes;
    while let Some((len, tail)) = rest.split_first() {
        let payload;
        (payload, rest) = tail.split_at(tail.len().min(usize::from(*len)));
        let checked = [&(payload.len() as u16).to_be_bytes(), payload].concat();
        index.extend(crc32(index.len() as u32, &checked).to_be_bytes().into_iter().chain(checked));
    }
    let end = index.len() as u64;
    for is_salvage in [false, true] {
        let mut queues = LightQueues::new(4096, LogPos(1), true);
        let mut replay = if is_salvage {
            Replay::salvage(&mut queues, 0..end, 0)
        } else {
            Replay::resume(&mut queues, LightCheckpoint { start: 0, replay_from: 0, end }, LogPos(1))
        };
        while let Some(LightLoad::Bytes { at, len }) = replay.next_load() {
            _ = replay.handle_loaded(&mut queues, Some(&index[at as usize..][..len]));
        }
        let mut names = Vec::new();
        queues.visit(0, usize::MAX, &mut |name, _| names.push(name.to_owned()));
        assert_eq!(names.len(), queues.count(None));
        for name in names {
            if let Err(CacheMiss::Light(LightLoad::Seek(seek))) = queues.read(&name, 0, 32, &mut Vec::new()) {
                let mut walk = Walk::new(&seek);
                while walk.next_block().is_some_and(|at| walk.handle_block(&index[at as usize..])) {}
                assert!(queues.on_loaded(&seek, &walk.finish().encode()));
            }
            std::hint::black_box((
                queues.read(&name, 0, 32, &mut Vec::new()).ok(),
                queues.offset_at(&name, Unix(6)).ok(),
            ));
            assert!(queues.remove(&name));
        }
        std::hint::black_box(queues.poll_save());
    }
}
