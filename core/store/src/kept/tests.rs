//! Tests of the set of parts, and of the decoders.

use proptest::prelude::*;

use super::part::{PartIndex, Run};
use super::*;
use crate::chunks::append_checksum;
use skylark_core::prelude::*;

/// Adds a part with the given offsets of one queue, each at ten times its offset.
fn add(kept: &mut Kept, offsets: Range<u64>) -> PartId {
    add_run(kept, offsets, false)
}

fn add_run(kept: &mut Kept, offsets: Range<u64>, is_first: bool) -> PartId {
    let id = PartId {
        topic_hash: part::hash_topic("T"),
        from: LogPos(offsets.start * 10),
        to: LogPos(offsets.end * 10),
        len: 1,
        checksum: 0,
    };
    let run = Run { queue: "T:0".into(), offsets, is_first, slot: 0, last_at: id.from, last_stored: Unix(0) };
    kept.insert(id, &Header { topic: "T".into(), runs: [run].into(), ..Header::default() });
    id
}

#[test]
fn a_merged_part_replaces_those_that_it_covers() {
    let mut kept = Kept::default();
    let [first, second, third, merged] = [2..4, 4..5, 5..6, 4..9].map(|offsets| add(&mut kept, offsets));
    assert_eq!(kept.garbage, [second, third]);
    kept.remove(first);
    // A replica gets the smaller parts of a new leader before it deletes its own.
    let nested = add(&mut kept, 6..7);
    assert_eq!([0, 5, 8, 9].map(|offset| kept.first_from("T:0", offset)), [Some(4), Some(5), Some(8), None]);
    kept.remove(merged);
    kept.remove(nested);
    assert_eq!((kept.digest(), kept.disk_bytes(), kept.queues.get("T:0").is_some()), (0, 0, false));
}

#[test]
fn a_repaired_part_keeps_the_smaller_ones_that_it_covers() {
    let mut kept = Kept::default();
    for offsets in [4..9, 6..7, 4..9] {
        add(&mut kept, offsets);
    }
    assert_eq!((kept.part_count(), kept.garbage.len()), (2, 0));
    kept.assert_invariants();
}

#[test]
fn the_base_is_the_latest_creation_in_any_order_of_parts() {
    let runs = [(0..3, true), (7..9, true), (9..12, false)];
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [2, 1, 0]] {
        let mut kept = Kept::default();
        for (offsets, is_first) in order.map(|index| runs[index].clone()) {
            add_run(&mut kept, offsets, is_first);
        }
        assert_eq!(kept.base("T:0"), 7, "{order:?}");
    }
}

proptest! {
    #[test]
    fn encoded_runs_behave_like_a_sorted_list(
        steps in prop::collection::vec((0..4_u8, 0..3000_u64, 1..200_u32, any::<u32>()), 0..300),
        is_ascending: bool,
    ) {
        let mut spans = spans::Spans::default();
        let mut list = Vec::<Span>::new();
        for (number, (kind, first, count, slot)) in (0_u64..).zip(steps) {
            if kind == 0 && !list.is_empty() {
                spans.remove(list.remove(first as usize % list.len()).part);
            } else {
                let first = list.last().filter(|_| is_ascending).map_or(first, Span::end);
                let span = Span { first, count, slot, part: number ^ 5 };
                list.insert(list.partition_point(|old| old.end() <= span.end()), span);
                spans.insert(span);
            }
            prop_assert_eq!(spans.after(first).next(), list.iter().copied().find(|span| span.end() > first));
        }
        prop_assert_eq!(spans.rfind(|span| span.count < 9), list.iter().copied().rfind(|span| span.count < 9));
        prop_assert_eq!((spans.is_empty(), spans.after(0).collect::<Vec<_>>()), (list.is_empty(), list));
    }

    #[test]
    fn names_round_trip(topic_hash: u32, from in 0..1_u64 << 62, len in 1..1_u32 << 24, checksum: u32) {
        let id = PartId { topic_hash, from: LogPos(from), to: LogPos(from + 1), len, checksum };
        prop_assert_eq!(PartId::parse(&id.to_string()), Some(id));
        prop_assert_eq!(PartId::parse(&(id.to_string() + ".tmp")), None);
    }

    #[test]
    fn decoders_accept_any_bytes_with_a_valid_checksum(bytes in prop::collection::vec(prop_oneof![0..4_u8, any::<u8>()], 0..64)) {
        if let Some(message) = transfer::Transfer::decode(&bytes) {
            let encoded = message.encode();
            prop_assert_eq!(transfer::Transfer::decode(&encoded), Some(message));
        }
        let bytes: Vec<u8> = append_checksum(bytes);
        prop_assert!(PartIndex::decode(&bytes, 0).is_none_or(|index| index.starts.len() == index.entries.len()));
        let part = [&(bytes.len() as u32).to_be_bytes()[..], &bytes].concat();
        prop_assert!(summary::decode_list(&part).is_none_or(|spans| spans.iter().all(|span| span.count > 0)));
        let is_consistent = |it: summary::Summary| it.lite_topics.iter().all(|entry| entry.last_part < it.parts.len());
        prop_assert!(summary::Summary::decode(&part).is_none_or(is_consistent));
        prop_assert!(Header::decode(&part).is_none_or(|header| header.index.start == part.len()));
    }
}
