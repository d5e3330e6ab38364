//! Graceful shutdown of a consumer or of the whole client.
//!
//! The order is: stop fetching, release the buffered messages, wait for the running handlers, complete the accepted
//! sends, and only then let the state machine commit offsets and leave its groups. Handlers can therefore send and ack
//! until they finish, and their queues stay locked.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use skylark_client_core::{ClientError, ConsumerId, ErrorKind};
use skylark_core::time::Now;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::cancellation::{CANCEL_GRACE, CancelReason};
use crate::driver::{Shared, State};
use crate::inbox::wait_for;

/// The time for which `close` waits for running handlers and accepted sends.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts to close the client. The shutdown continues in a task, so it does not depend on the caller's future.
pub(crate) fn close_client(shared: &Arc<Shared>, limit: Duration) {
    let consumers = shared.with(|state, now| {
        state.closing = true;
        let consumers: Vec<ConsumerId> = state.inboxes.keys().copied().collect();
        for id in &consumers {
            stop_fetching(state, now, *id);
        }
        consumers
    });
    let runtime = &shared.runtime;
    let shared = shared.clone();
    let started = Instant::now();
    runtime.spawn(async move {
        finish_handlers(&shared, &consumers, limit).await;
        let _ = timeout(limit.saturating_sub(started.elapsed()), finish_sends(&shared)).await;
        shared.with(|state, now| state.machine.close(now));
    });
}

/// Closes a consumer and waits until it has left its group.
pub(crate) async fn close_consumer(shared: &Arc<Shared>, id: ConsumerId, limit: Duration) {
    shared.with(|state, now| stop_fetching(state, now, id));
    finish_handlers(shared, &[id], limit).await;
    shared.with(|state, now| state.machine.unsubscribe(now, id));
    wait_for(shared, id, |_| None::<()>).await;
}

/// Stops a consumer from fetching and from handing out messages.
pub(crate) fn stop_fetching(state: &mut State, now: Now, id: ConsumerId) {
    let Some(inbox) = state.inboxes.get_mut(&id).filter(|inbox| !inbox.stopping) else { return };
    inbox.stopping = true;
    state.machine.begin_close(now, id);
    inbox.release(&mut state.machine, now, id, |_| true);
    inbox.wake();
}

/// Waits for the consumers' running handlers, and cancels those that still run after `limit`.
async fn finish_handlers(shared: &Shared, consumers: &[ConsumerId], limit: Duration) {
    let all_finished = || async {
        for id in consumers {
            wait_for(shared, *id, |inbox| inbox.handlers.is_empty().then_some(())).await;
        }
    };
    if timeout(limit, all_finished()).await.is_ok() {
        return;
    }
    shared.inspect(|state| {
        for inbox in consumers.iter().filter_map(|id| state.inboxes.get(id)) {
            inbox.cancel_handlers(CancelReason::Shutdown, |_, _| true);
        }
    });
    // A handler that blocks its thread cannot be dropped after its grace period, so this wait needs its own limit.
    let _ = timeout(2 * CANCEL_GRACE, all_finished()).await;
}

/// Refuses new sends and waits until the accepted ones have completed.
async fn finish_sends(shared: &Shared) {
    let gate = &shared.send_gate;
    gate.is_closed.store(true, Ordering::SeqCst);
    loop {
        let changed = gate.changed.notified();
        if gate.waiting.load(Ordering::SeqCst) == 0 && shared.inspect(|state| state.sends.in_flight() == 0) {
            return;
        }
        changed.await;
    }
}

/// Tracks the sends that the client has accepted but has not passed to the state machine yet, such as those that wait
/// for capacity.
#[derive(Debug, Default)]
pub(crate) struct SendGate {
    waiting: AtomicUsize,
    is_closed: AtomicBool,
    changed: Notify,
}

impl SendGate {
    /// Accepts a send, unless a shutdown has begun to wait for the accepted ones.
    pub(crate) fn accept(&self) -> Result<AcceptedSend<'_>, ClientError> {
        // Count first, so that a concurrent shutdown either sees this send or is seen by it.
        let accepted = AcceptedSend::new(self);
        if self.is_closed.load(Ordering::SeqCst) { Err(closed_error()) } else { Ok(accepted) }
    }

    /// Wakes a shutdown that waits for sends. Call this whenever a send completes or is canceled.
    pub(crate) fn notify(&self) {
        if self.is_closed.load(Ordering::SeqCst) {
            self.changed.notify_waiters();
        }
    }
}

/// Delays the client's shutdown until it is dropped.
pub(crate) struct AcceptedSend<'g>(&'g SendGate);

impl<'g> AcceptedSend<'g> {
    fn new(gate: &'g SendGate) -> Self {
        gate.waiting.fetch_add(1, Ordering::SeqCst);
        Self(gate)
    }
}

impl Clone for AcceptedSend<'_> {
    fn clone(&self) -> Self {
        Self::new(self.0)
    }
}

impl Drop for AcceptedSend<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
        self.0.notify();
    }
}

pub(crate) fn closed_error() -> ClientError {
    ClientError::new(ErrorKind::Closed, "the client is closed; create a new one")
}
