//! Compares [`OrdMap`] with `BTreeMap`.

use alloc::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::prelude::*;

/// A value so large that a chunk has only 32 entries.
type Value = [u64; 16];

fn assert_invariants(map: &OrdMap<u16, Value>) {
    let chunk = OrdMap::<u16, Value>::CHUNK;
    assert!(map.chunks.iter().all(|entries| (1..=chunk).contains(&entries.len())));
    assert!(map.chunks.iter().all(|entries| entries.capacity() <= 8 * entries.len()));
    assert!(map.chunks.windows(2).all(|pair| pair[0].len() + pair[1].len() > chunk / 2));
    assert_eq!(map.chunks.iter().map(Vec::len).sum::<usize>(), map.len());
}

fn bound(key: u16) -> Bound<u16> {
    [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][usize::from(key % 3)]
}

proptest! {
    #[test]
    fn map_matches_btree_map(steps in proptest::collection::vec((0_u8..16, 0_u16..600, 1_u16..90), 0..80)) {
        let mut map = OrdMap::<u16, Value>::new();
        let mut model = BTreeMap::new();
        for (step, key, count) in steps {
            let keys = key..key + count;
            let value = [count.into(); 16];
            match step {
                0..3 => keys.for_each(|key| assert_eq!(map.insert(key, value), model.insert(key, value))),
                3..6 => keys.rev().for_each(|key| assert_eq!(map.insert(key, value), model.insert(key, value))),
                6..8 => keys.for_each(|key| assert_eq!(map.remove(&key), model.remove(&key))),
                8 => keys.rev().for_each(|key| assert_eq!(map.remove_entry(&key), model.remove_entry(&key))),
                9 => keys.for_each(|_| assert_eq!(map.pop_first(), model.pop_first())),
                10 => assert_eq!(map.get_or_insert_entry(&key, || (key, value)), (&key, model.entry(key).or_insert(value))),
                11 => {
                    let expected = model.entry(key).and_modify(|value| value[0] += 1).or_insert(value);
                    assert_eq!(map.entry(key).and_modify(|value| value[0] += 1).or_insert(value), expected);
                }
                12..14 => {
                    let keep = |other: &u16, _: &mut Value| (other / 40 % 3 == key % 3) || other.is_multiple_of(count);
                    map.retain(keep);
                    model.retain(keep);
                }
                14 => {
                    let taken = map.take_below(&(key / 2));
                    let rest = model.split_off(&(key / 2));
                    assert_invariants(&taken);
                    assert!(taken.into_iter().eq(mem::replace(&mut model, rest)));
                }
                _ => {
                    map.range_mut(keys.clone()).for_each(|(_, value)| value[1] += 1);
                    model.range_mut(keys).for_each(|(_, value)| value[1] += 1);
                }
            }
            assert_invariants(&map);
            assert!(map.iter().eq(&model) && map.clone().into_values().rev().eq(model.values().rev().copied()));
            assert_eq!((map.get(&key), map.len()), (model.get(&key), model.len()));
            assert_eq!((map.first_key_value(), map.last_key_value()), (model.first_key_value(), model.last_key_value()));
            let range = (bound(key), bound(key + count));
            let mut actual = map.range(range);
            let mut expected = model.range(range);
            for _ in 0..count / 2 {
                assert_eq!((actual.next_back(), actual.next()), (expected.next_back(), expected.next()));
            }
            assert!(actual.eq(expected));
        }
    }
}

#[test]
fn equality_and_debug_output_ignore_the_order_of_insertion() {
    let ascending: OrdSet<u32> = (0..5000).collect();
    assert_eq!(ascending, (0..5000).rev().collect());
    assert_ne!(ascending, (1..5001).collect());
    assert_eq!(format!("{:?}", OrdMap::from([(2, 'a'), (1, 'b'), (2, 'c')])), "{1: 'b', 2: 'c'}");
}

#[test]
fn reversed_range_is_empty() {
    let set: OrdSet<u32> = (0..5000).collect();
    assert_eq!(set.range((Bound::Included(4000), Bound::Excluded(7))).next(), None);
}
