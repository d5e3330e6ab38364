//! Compares [`VecMap`] and [`DequeMap`] with `BTreeMap`.

use alloc::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

proptest! {
    #[test]
    fn map_matches_btree_map(steps in proptest::collection::vec((0_u8..5, 0_u16..40, any::<u8>()), 0..200)) {
        let mut map = VecMap::new();
        let mut model = BTreeMap::new();
        for (step, key, value) in steps {
            match step {
                0 | 1 => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                2 => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                3 => {
                    let expected = *model.entry(key).or_insert_with(|| value);
                    prop_assert_eq!(*map.get_or_insert_with(key, || value), expected);
                }
                _ => {
                    map.retain(|key, _| key % 7 != 0);
                    model.retain(|key, _| key % 7 != 0);
                }
            }
            prop_assert_eq!(map.get(&key), model.get(&key));
            prop_assert_eq!(map.contains_key(&key), model.contains_key(&key));
            prop_assert!(map.iter().eq(model.iter()));
            prop_assert_eq!(map.len(), model.len());
        }
    }

    #[test]
    fn deque_map_matches_btree_map(steps in proptest::collection::vec((any::<bool>(), 0_u16..20, any::<u8>()), 0..200)) {
        let mut map = DequeMap::default();
        let mut model = BTreeMap::new();
        for (is_insert, key, value) in steps {
            if is_insert {
                map.insert(key, value);
                model.insert(key, value);
            } else {
                prop_assert_eq!(map.remove(&key), model.remove(&key));
            }
            prop_assert!((0..20).all(|key| map.get(&key) == model.get(&key)));
            prop_assert!(map.iter().eq(model.iter()));
        }
    }
}

#[test]
fn collect_keeps_last_duplicate() {
    let map: VecMap<_, _> = [(2, 'a'), (1, 'b'), (2, 'c')].into_iter().collect();
    assert_eq!(map.into_iter().collect::<Vec<_>>(), [(1, 'b'), (2, 'c')]);
}
