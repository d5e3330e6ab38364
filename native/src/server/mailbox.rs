//! A connection's mailbox, through which other tasks pass it responses, frames, and close and retry signals.
//!
//! A mailbox holds at most [`MAX_QUEUED_BYTES`] of heap memory (SEC-10). If it overflows, the peer is not reading, so
//! the connection is closed. Log slices are reference-counted, so their contents do not count toward the limit. Items
//! are queued under the engine lock, which keeps them in the order in which the state machine produced them. The
//! connection's task is woken once per batch, after the lock is released.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use skylark_core::ids::Call;
use skylark_core::wire::reply::Reply;

/// Maximum heap bytes queued in one mailbox.
pub const MAX_QUEUED_BYTES: usize = 16 << 20;

/// An item for a connection to send.
#[derive(Debug)]
// A `usize` discriminant lets the compiler copy the enum in whole machine words instead of field by field.
#[repr(usize)]
pub enum Outbound<L> {
    /// A response that still has to be encoded.
    Reply(Call, Reply<L>),
    /// An encoded frame.
    Frame(Vec<u8>),
}

impl<L> Outbound<L> {
    /// Returns the approximate heap usage of this item, in bytes.
    pub fn heap_size(&self) -> usize {
        64 + match self {
            Self::Reply(_, Reply::Body(body) | Reply::Registered { body, .. }) | Self::Frame(body) => body.len(),
            Self::Reply(_, Reply::Refused(refusal)) => refusal.remark.len(),
            Self::Reply(_, Reply::Sent(_)) => 128,
            Self::Reply(_, Reply::Combined(combined)) => {
                combined.results.iter().map(|result| 128 + result.as_ref().err().map_or(0, |it| it.remark.len())).sum()
            }
            Self::Reply(_, Reply::Generic(fields)) => fields.body.len() + fields.slices.len() * size_of::<L>(),
            Self::Reply(_, Reply::Pulled(pulled)) => pulled.slices.len() * size_of::<L>(),
            Self::Reply(_, Reply::Messages(slices) | Reply::Queried { slices, .. }) => slices.len() * size_of::<L>(),
            Self::Reply(..) => 0,
        }
    }
}

/// The contents of a mailbox.
#[derive(Debug)]
pub struct MailboxState<L> {
    /// Queued items, oldest first.
    pub items: Vec<Outbound<L>>,
    /// Whether to close the connection after sending the queued items.
    pub close: bool,
    /// Whether the connection may resubmit the request for which the state machine returned `WouldBlock`.
    pub retry: bool,
    heap_size: usize,
    waker: Option<Waker>,
}

impl<L> MailboxState<L> {
    fn is_empty(&self) -> bool {
        self.items.is_empty() && !self.close && !self.retry
    }
}

/// A connection's mailbox.
#[derive(Debug)]
pub struct Mailbox<L>(Mutex<MailboxState<L>>);

impl<L> Default for Mailbox<L> {
    fn default() -> Self {
        Self(Mutex::new(MailboxState { items: Vec::new(), close: false, retry: false, heap_size: 0, waker: None }))
    }
}

impl<L> Mailbox<L> {
    fn lock(&self) -> MutexGuard<'_, MailboxState<L>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn modify(&self, update: impl FnOnce(&mut MailboxState<L>)) -> Option<Waker> {
        let mut state = self.lock();
        update(&mut state);
        state.waker.take()
    }

    /// Returns `true` if no response or frame is queued, and no close or retry signal is set.
    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Queues an item. The caller must wake the returned waker after releasing the engine lock.
    #[must_use]
    pub fn push(&self, item: Outbound<L>) -> Option<Waker> {
        self.modify(|state| {
            state.heap_size += item.heap_size();
            if state.heap_size > MAX_QUEUED_BYTES {
                state.close = true;
                state.items.clear();
            } else {
                state.items.push(item);
            }
        })
    }

    /// Signals the connection to close after sending the queued items.
    #[must_use]
    pub fn close(&self) -> Option<Waker> {
        self.modify(|state| state.close = true)
    }

    /// Signals the connection to retry its blocked request.
    #[must_use]
    pub fn signal_retry(&self) -> Option<Waker> {
        self.modify(|state| state.retry = true)
    }

    /// Moves the queued items to `into` and returns the pending signals. If the mailbox is empty, registers `waker` for
    /// the next change and returns `None`.
    ///
    /// Each signal is returned only once. Otherwise a closing connection with unsent output would poll in a busy loop.
    pub fn take(&self, into: &mut Vec<Outbound<L>>, waker: Option<&Waker>) -> Option<Signals> {
        let mut state = self.lock();
        if state.is_empty() {
            if let Some(waker) = waker
                && !state.waker.as_ref().is_some_and(|w| w.will_wake(waker))
            {
                state.waker = Some(waker.clone());
            }
            return None;
        }
        into.append(&mut state.items);
        state.heap_size = 0;
        if state.items.capacity() > 64 {
            state.items = Vec::new();
        }
        Some(Signals { close: std::mem::take(&mut state.close), retry: std::mem::take(&mut state.retry) })
    }
}

/// The signals that a mailbox delivers along with its items.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Signals {
    /// Whether to close the connection after sending the queued items.
    pub close: bool,
    /// Whether the connection should now retry its blocked request, which the server could not accept earlier
    /// (`WouldBlock`).
    pub retry: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overflow_closes_connection_and_drops_items_sec_10() {
        let mailbox = Mailbox::<Vec<u8>>::default();
        for _ in 0..17 {
            let _ = mailbox.push(Outbound::Frame(vec![0; 1 << 20]));
        }
        let mut items = Vec::new();
        assert_eq!(mailbox.take(&mut items, None), Some(Signals { close: true, retry: false }));
        assert!(items.is_empty());
    }

    #[test]
    fn close_is_signaled_once() {
        let mailbox = Mailbox::<Vec<u8>>::default();
        let _ = mailbox.close();
        assert_eq!(mailbox.take(&mut Vec::new(), None), Some(Signals { close: true, retry: false }));
        assert_eq!(mailbox.take(&mut Vec::new(), None), None);
    }

    #[test]
    fn batch_wakes_task_once() {
        let mailbox = Mailbox::<Vec<u8>>::default();
        let mut items = Vec::new();
        assert_eq!(mailbox.take(&mut items, Some(Waker::noop())), None);
        assert!(mailbox.push(Outbound::Frame(vec![1])).is_some());
        assert!(mailbox.push(Outbound::Frame(vec![2])).is_none());
        assert_eq!(mailbox.take(&mut items, None), Some(Signals::default()));
        assert_eq!(items.len(), 2);
    }
}
