//! The table in which the futures of sends wait for their outcomes.
//!
//! The sends of a combined request share its receipts, and each future builds its own result from them. A send therefore
//! allocates nothing here.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::Waker;

use skylark_client_core::{ClientError, Dedup, Receipts, SendId, SendResult};

/// The results of a send, the recall handle of a timer message, and the outcome of the deduplication.
pub(crate) type SendOutcome = Result<(Vec<SendResult>, (String, Option<Dedup>)), ClientError>;

/// The outcome of a send.
#[derive(Debug)]
pub(crate) enum Completion {
    /// The send has this index in the receipts of its combined request.
    Stored(Arc<Receipts>, usize),
    Other(Box<SendOutcome>),
}

#[derive(Debug)]
enum Slot {
    Waiting(Waker),
    Done(Completion),
}

/// The client numbers its sends consecutively, so their slots form a ring that is visited in order.
#[derive(Debug, Default)]
pub(crate) struct SendWaiters {
    /// The length is zero or a power of two.
    ring: Vec<Option<(SendId, Slot)>>,
    /// The sends whose place in the ring a later one has taken.
    displaced: HashMap<SendId, Slot>,
    /// The number of slots that wait.
    in_flight: usize,
}

impl SendWaiters {
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(crate) fn insert(&mut self, id: SendId, waker: Waker) {
        self.in_flight += 1;
        if self.ring.len() < 2 * self.in_flight {
            let larger = std::iter::repeat_with(|| None).take((2 * self.in_flight).next_power_of_two()).collect();
            for (id, slot) in std::mem::replace(&mut self.ring, larger).into_iter().flatten() {
                self.put(id, slot);
            }
        }
        self.put(id, Slot::Waiting(waker));
    }

    /// Stores an outcome, and returns the waker of its future. Returns `None` if the future is gone.
    pub(crate) fn complete(&mut self, id: SendId, completion: Completion) -> Option<Waker> {
        let Slot::Waiting(waker) = std::mem::replace(self.get_mut(id)?, Slot::Done(completion)) else { return None };
        self.in_flight -= 1;
        Some(waker)
    }

    /// Removes and returns an outcome. If there is none yet, its arrival wakes `waker`.
    pub(crate) fn poll(&mut self, id: SendId, waker: &Waker) -> Option<Completion> {
        if let Slot::Waiting(current) = self.get_mut(id)? {
            current.clone_from(waker);
            return None;
        }
        if let Slot::Done(completion) = self.take(id)? { Some(completion) } else { None }
    }

    /// Forgets a send, and returns whether it was in flight.
    pub(crate) fn remove(&mut self, id: SendId) -> bool {
        let was_waiting = matches!(self.take(id), Some(Slot::Waiting(_)));
        self.in_flight -= usize::from(was_waiting);
        was_waiting
    }

    fn index(&self, id: SendId) -> usize {
        id.0 as usize & self.ring.len().wrapping_sub(1)
    }

    fn put(&mut self, id: SendId, slot: Slot) {
        let index = self.index(id);
        if let Some((older, slot)) = self.ring[index].replace((id, slot)) {
            self.displaced.insert(older, slot);
        }
    }

    fn get_mut(&mut self, id: SendId) -> Option<&mut Slot> {
        let index = self.index(id);
        match self.ring.get_mut(index)? {
            Some((owner, slot)) if *owner == id => Some(slot),
            _ => self.displaced.get_mut(&id),
        }
    }

    fn take(&mut self, id: SendId) -> Option<Slot> {
        let index = self.index(id);
        let slot = self.ring.get_mut(index)?.take_if(|(owner, _)| *owner == id);
        slot.map(|(_, slot)| slot).or_else(|| self.displaced.remove(&id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_send_keeps_its_outcome_and_does_not_grow_the_ring() {
        let done = |id: u64| Completion::Other(Box::new(Ok((Vec::new(), (id.to_string(), None)))));
        let finish = |waiters: &mut SendWaiters, id: u64| {
            assert!(waiters.poll(SendId(id), Waker::noop()).is_none());
            assert!(waiters.complete(SendId(id), done(id)).is_some());
            let Some(Completion::Other(outcome)) = waiters.poll(SendId(id), Waker::noop()) else { panic!("{id}") };
            assert_eq!(outcome.expect("a success").1.0, id.to_string());
        };
        let mut waiters = SendWaiters::default();
        waiters.insert(SendId(0), Waker::noop().clone());
        waiters.insert(SendId(1), Waker::noop().clone());
        for id in 2..100 {
            waiters.insert(SendId(id), Waker::noop().clone());
            finish(&mut waiters, id);
        }
        finish(&mut waiters, 0);
        assert!(waiters.remove(SendId(1)) && waiters.complete(SendId(1), done(1)).is_none());
        assert_eq!((waiters.in_flight(), waiters.ring.len(), waiters.displaced.len()), (0, 8, 0));
    }
}
