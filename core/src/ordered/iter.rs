//! The iterators of an [`OrdMap`].

use alloc::vec::{self, Vec};
use core::slice;

use super::{OrdMap, Position};

/// Yields the entries of `front`, of the chunks in `middle`, and of `back`.
#[derive(Clone, Debug, Default)]
pub(super) struct Walk<Chunks, Entries> {
    front: Entries,
    middle: Chunks,
    back: Entries,
}

type Shared<'a, E> = Walk<slice::Iter<'a, Vec<E>>, slice::Iter<'a, E>>;
type Mutable<'a, E> = Walk<slice::IterMut<'a, Vec<E>>, slice::IterMut<'a, E>>;
type Owned<E> = Walk<vec::IntoIter<Vec<E>>, vec::IntoIter<E>>;

impl<C, E> Walk<C, E>
where
    C: DoubleEndedIterator<Item: IntoIterator<IntoIter = E>> + ExactSizeIterator,
    E: DoubleEndedIterator + ExactSizeIterator + Default,
{
    pub(super) fn new(chunks: C) -> Self {
        Self { front: E::default(), middle: chunks, back: E::default() }
    }

    fn next(&mut self) -> Option<E::Item> {
        if self.front.len() == 0 {
            let Some(chunk) = self.middle.next() else { return self.back.next() };
            self.front = chunk.into_iter();
        }
        self.front.next()
    }

    fn next_back(&mut self) -> Option<E::Item> {
        if self.back.len() == 0 {
            let Some(chunk) = self.middle.next_back() else { return self.front.next_back() };
            self.back = chunk.into_iter();
        }
        self.back.next_back()
    }
}

impl<'a, E> Shared<'a, E> {
    pub(super) fn between(chunks: &'a [Vec<E>], (from, to): (Position, Position)) -> Self {
        match chunks.get(from.0..=to.0) {
            Some([only]) => Self { front: only[from.1..to.1].iter(), ..Self::default() },
            Some([first, middle @ .., last]) => {
                Self { front: first[from.1..].iter(), middle: middle.iter(), back: last[..to.1].iter() }
            }
            _ => Self::default(),
        }
    }
}

impl<'a, E> Mutable<'a, E> {
    pub(super) fn between_mut(chunks: &'a mut [Vec<E>], (from, to): (Position, Position)) -> Self {
        match chunks.get_mut(from.0..=to.0) {
            Some([only]) => Self { front: only[from.1..to.1].iter_mut(), ..Self::default() },
            Some([first, middle @ .., last]) => {
                Self { front: first[from.1..].iter_mut(), middle: middle.iter_mut(), back: last[..to.1].iter_mut() }
            }
            _ => Self::default(),
        }
    }
}

/// Defines an iterator that yields a part of each entry.
macro_rules! iterator {
    ($name:ident<$($life:lifetime,)? K, V>($walk:ty), $entry:pat => $part:expr, $item:ty) => {
        pub struct $name<$($life,)? K, V>(pub(super) $walk);

        impl<$($life,)? K, V> Iterator for $name<$($life,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                let $entry = self.0.next()?;
                Some($part)
            }

            fn last(mut self) -> Option<$item> {
                self.next_back()
            }
        }

        impl<$($life,)? K, V> DoubleEndedIterator for $name<$($life,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                let $entry = self.0.next_back()?;
                Some($part)
            }
        }
    };
}

iterator!(Iter<'a, K, V>(Shared<'a, (K, V)>), (key, value) => (key, value), (&'a K, &'a V));
iterator!(Keys<'a, K, V>(Shared<'a, (K, V)>), (key, _) => key, &'a K);
iterator!(Values<'a, K, V>(Shared<'a, (K, V)>), (_, value) => value, &'a V);
iterator!(IterMut<'a, K, V>(Mutable<'a, (K, V)>), (key, value) => (&*key, value), (&'a K, &'a mut V));
iterator!(ValuesMut<'a, K, V>(Mutable<'a, (K, V)>), (_, value) => value, &'a mut V);
iterator!(IntoIter<K, V>(Owned<(K, V)>), entry => entry, (K, V));
iterator!(IntoKeys<K, V>(Owned<(K, V)>), (key, _) => key, K);
iterator!(IntoValues<K, V>(Owned<(K, V)>), (_, value) => value, V);

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K, V> Clone for Keys<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K, V> IntoIterator for OrdMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> Self::IntoIter {
        IntoIter(Walk::new(self.chunks.into_iter()))
    }
}

impl<'a, K, V> IntoIterator for &'a OrdMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut OrdMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter_mut()
    }
}
