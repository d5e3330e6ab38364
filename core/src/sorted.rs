//! Sorting with a small code size. Each instantiation of a standard library sort adds 3 KiB to a wasm module, and
//! [`sort_by`] a tenth of that.

use core::cmp::Ordering;

use crate::prelude::*;

/// Sorts `items` in ascending order. The sort is unstable.
pub fn sort<T: Ord>(items: &mut [T]) {
    sort_by(items, T::cmp);
}

/// Sorts `items` with a comparator. Uses heapsort, which is unstable and takes O(n log n) time for any input.
pub fn sort_by<T>(items: &mut [T], order: impl Fn(&T, &T) -> Ordering) {
    let sift = |items: &mut [T], mut root: usize| {
        loop {
            let mut child = 2 * root + 1;
            if child + 1 < items.len() && order(&items[child], &items[child + 1]).is_lt() {
                child += 1;
            }
            if child >= items.len() || order(&items[root], &items[child]).is_ge() {
                return;
            }
            items.swap(root, child);
            root = child;
        }
    };
    for root in (0..items.len() / 2).rev() {
        sift(items, root);
    }
    for end in (1..items.len()).rev() {
        items.swap(0, end);
        sift(&mut items[..end], 0);
    }
}

/// Sorts `items` by a key, and keeps the order of equal ones.
pub fn stable_sort_by_key<T, K: Ord>(items: &mut Vec<T>, key: impl Fn(&T) -> K) {
    if !items.is_sorted_by_key(&key) {
        let mut numbered: Vec<_> = items.drain(..).enumerate().collect();
        sort_by(&mut numbered, |(i, a), (j, b)| key(a).cmp(&key(b)).then(i.cmp(j)));
        items.extend(numbered.into_iter().map(|(_, item)| item));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn sort_matches_std(mut items in proptest::collection::vec(any::<u8>(), 0..300)) {
            let mut model = items.clone();
            model.sort_by_key(|item| item % 7);
            stable_sort_by_key(&mut items, |item| item % 7);
            prop_assert_eq!(&items, &model);
            model.sort_unstable();
            sort(&mut items);
            prop_assert_eq!(&items, &model);
            sort_by(&mut items, |a, b| b.cmp(a));
            model.reverse();
            prop_assert_eq!(items, model);
        }
    }
}
