//! The state that the calls of one connection share, and the accounting of their memory.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::forward::Upstreams;
use super::keepalive::Traffic;
use super::limits::{MAX_REQUEST_BYTES, MAX_RESPONSE_BYTES};
use super::session::Attachments;
use crate::server::accept::Source;
use crate::server::budget::Reservation;

/// Reservations change in steps of this many bytes, so that most calls do not touch the listener's shared counters.
const RESERVATION_STEP: usize = 16 << 10;

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One client connection.
pub(super) struct GrpcPeer {
    pub(super) source: Source,
    pub(super) sessions: Attachments,
    pub(super) upstreams: Upstreams,
    pub(super) traffic: Traffic,
    /// Whether a call has submitted input to the engine since the connection last drained it.
    pub(super) needs_drain: AtomicBool,
    /// The number of streams that were reset since the last tick.
    pub(super) resets: AtomicUsize,
    memory: Arc<Mutex<Memory>>,
    is_closing: AtomicBool,
    closing: Notify,
}

impl GrpcPeer {
    /// `base_bytes` is the memory of the connection itself. Returns `None` if it exceeds a budget.
    pub(super) fn new(
        source: Source,
        mut reservation: Reservation,
        base_bytes: usize,
        upstreams: Upstreams,
    ) -> Option<Arc<Self>> {
        reservation.use_grpc_budget();
        reservation.resize(base_bytes).then(|| {
            Arc::new(Self {
                source,
                sessions: Attachments::default(),
                upstreams,
                traffic: Traffic::default(),
                needs_drain: AtomicBool::new(false),
                resets: AtomicUsize::new(0),
                memory: Arc::new(Mutex::new(Memory { reservation, base_bytes, used: [0; 2] })),
                is_closing: AtomicBool::new(false),
                closing: Notify::new(),
            })
        })
    }

    /// Lifts the deadline and the memory limit of a new connection. Call this when a call has been authenticated.
    pub(super) fn mark_established(&self) {
        lock(&self.memory).reservation.mark_established();
    }

    pub(super) fn is_unverified(&self) -> bool {
        lock(&self.memory).reservation.is_unverified()
    }

    pub(super) fn has_unsent_responses(&self) -> bool {
        lock(&self.memory).used[Account::Responses as usize] > 0
    }

    /// Reserves `bytes` of memory. Returns `None` if that exceeds the account's limit or the listener's budget.
    pub(super) fn charge(&self, account: Account, bytes: usize) -> Option<GrpcCharge> {
        let mut charge = GrpcCharge { memory: Arc::clone(&self.memory), account, bytes: 0 };
        charge.resize(bytes).then_some(charge)
    }

    /// Tells the long-running calls to end.
    pub(super) fn begin_close(&self) {
        self.is_closing.store(true, Ordering::Release);
        self.closing.notify_waiters();
    }

    /// Waits until the server shuts down or the connection closes.
    pub(super) async fn closing(&self) {
        let notified = self.closing.notified();
        if !self.is_closing.load(Ordering::Acquire) {
            notified.await;
        }
    }
}

/// The kinds of memory that have separate limits, so that requests cannot crowd out responses.
#[derive(Clone, Copy)]
pub(super) enum Account {
    Requests,
    Responses,
}

struct Memory {
    reservation: Reservation,
    base_bytes: usize,
    /// The charged bytes by [`Account`].
    used: [usize; 2],
}

/// Reserved memory, which is released on drop.
pub(super) struct GrpcCharge {
    memory: Arc<Mutex<Memory>>,
    account: Account,
    bytes: usize,
}

impl GrpcCharge {
    /// Changes the charge to `bytes`. Returns `false` without a change if that exceeds a limit.
    #[must_use]
    pub(super) fn resize(&mut self, bytes: usize) -> bool {
        let mut memory = lock(&self.memory);
        let index = self.account as usize;
        let mut used = memory.used;
        used[index] = used[index] - self.bytes + bytes;
        let total = memory.base_bytes + (used[0] + used[1]).next_multiple_of(RESERVATION_STEP);
        let fits = used[index] <= [MAX_REQUEST_BYTES, MAX_RESPONSE_BYTES][index] && memory.reservation.resize(total);
        if fits {
            memory.used = used;
            self.bytes = bytes;
        }
        fits
    }
}

impl Drop for GrpcCharge {
    fn drop(&mut self) {
        // Shrinking never fails.
        let _ = self.resize(0);
    }
}
