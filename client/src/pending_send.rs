//! The future of a send that the state machine has accepted.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use skylark_client_core::{Client, ClientError, SendId};
use skylark_core::time::Now;
use tokio::sync::SemaphorePermit;

use crate::driver::Shared;
use crate::send_waiters::Completion;
use crate::shutdown::AcceptedSend;

/// An in-flight send, which resolves to its outcome. Dropping it earlier cancels the send.
pub(crate) struct PendingSend<'s> {
    shared: &'s Arc<Shared>,
    id: SendId,
    state: PollState,
    _permit: Option<SemaphorePermit<'s>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PollState {
    /// The send has registered the waker of its task, which the first poll therefore need not do.
    Started,
    Waiting,
    Done,
}

impl<'s> PendingSend<'s> {
    /// Starts a send of the task that `waker` wakes. That task must poll the result at once.
    #[inline]
    pub(crate) fn start(
        shared: &'s Arc<Shared>,
        accepted: AcceptedSend<'_>,
        permit: Option<SemaphorePermit<'s>>,
        waker: Waker,
        start: impl FnOnce(&mut Client, Now) -> Result<SendId, ClientError>,
    ) -> Result<Self, ClientError> {
        let id = shared.with(|state, now| {
            let id = start(&mut state.machine, now)?;
            state.sends.insert(id, waker);
            Ok::<_, ClientError>(id)
        })?;
        // From here on, a shutdown waits for the entry in `sends`, which is removed even if the future is not polled.
        drop(accepted);
        Ok(Self { shared, id, state: PollState::Started, _permit: permit })
    }
}

impl Future for PendingSend<'_> {
    type Output = Completion;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Completion> {
        if std::mem::replace(&mut self.state, PollState::Waiting) == PollState::Started {
            return Poll::Pending;
        }
        let Some(completion) = self.shared.inspect(|state| state.sends.poll(self.id, cx.waker())) else {
            return Poll::Pending;
        };
        self.state = PollState::Done;
        Poll::Ready(completion)
    }
}

impl Drop for PendingSend<'_> {
    fn drop(&mut self) {
        if self.state == PollState::Done {
            return;
        }
        self.shared.with(|state, now| {
            if state.sends.remove(self.id) {
                state.machine.cancel(now, self.id);
                self.shared.send_gate.notify();
            }
        });
    }
}
