//! An HTTP or gRPC client's session with a state machine, which sees it as it sees a remoting connection.
//!
//! No task reads the session's mailbox. The task that fills it also passes each response to the request that awaits it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};

use futures::channel::{mpsc, oneshot};
use skylark_core::auth::Principal;
use skylark_core::ids::{Call, ConnAddrs, ConnId};
use skylark_core::time::Now;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Request;
use skylark_http::BLOCKED_TIMEOUT;
pub(crate) use skylark_http::NotAccepted;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::server::engine::Engine;
use crate::server::mailbox::{Mailbox, Outbound};
use crate::server::traits::{Admission, ServerMachine};

/// A response that has not been read. It fails if the session closes first.
pub(crate) type PendingReply<L> = oneshot::Receiver<Reply<L>>;

/// A registered connection. Dropping it cancels its parked requests.
pub(crate) struct Session<M: ServerMachine> {
    pub(crate) engine: Arc<Engine<M>>,
    pub(crate) conn: ConnId,
    inbox: Arc<Inbox<M::LogSlice>>,
}

struct Inbox<L> {
    mailbox: Arc<Mailbox<L>>,
    state: Mutex<State<L>>,
    /// Notified when blocked requests may be retried, and when the session closes.
    changed: Notify,
}

struct State<L> {
    last_request_id: i32,
    pending: BTreeMap<i32, oneshot::Sender<Reply<L>>>,
    /// Takes the state machine's own requests.
    frames: Option<mpsc::UnboundedSender<Vec<u8>>>,
    /// Takes the responses that are not in `pending`, each with the id of its request.
    replies: Option<mpsc::UnboundedSender<(i32, Reply<L>)>>,
    is_closed: bool,
}

impl<M: ServerMachine> Session<M> {
    /// Opens a session. The state machine's requests go to `frames`, which ends with the session.
    pub(crate) fn open(
        engine: &Arc<Engine<M>>,
        addrs: ConnAddrs,
        principal: &Principal,
        frames: Option<mpsc::UnboundedSender<Vec<u8>>>,
    ) -> Self {
        let state =
            Mutex::new(State { last_request_id: 0, pending: BTreeMap::new(), frames, replies: None, is_closed: false });
        let conn = engine.new_conn();
        let inbox = Arc::new(Inbox { mailbox: Arc::default(), state, changed: Notify::new() });
        inbox.wake_by_ref();
        engine.on_connected(conn, addrs, &inbox.mailbox);
        if *principal != Principal::Anonymous {
            engine.with_machine(|machine, _| machine.handle_authenticated(conn, principal));
        }
        Self { engine: Arc::clone(engine), conn, inbox }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.inbox.state().is_closed
    }

    pub(crate) async fn closed(&self) {
        loop {
            let changed = self.inbox.changed.notified();
            if self.is_closed() {
                return;
            }
            changed.await;
        }
    }

    /// Unregisters the session. The requests that have no response yet fail.
    pub(crate) fn close(&self) {
        self.engine.on_closed(self.conn);
        self.inbox.mailbox.close().into_iter().for_each(Waker::wake);
    }

    /// Passes input to the state machine. The caller must then drain the engine.
    pub(crate) fn input(&self, input: impl FnOnce(&mut M, Now) -> Admission) -> Result<Admission, NotAccepted> {
        if self.is_closed() {
            return Err(NotAccepted::Closed);
        }
        self.engine.submit(self.conn, input).ok_or(NotAccepted::ShutDown)
    }

    /// Returns the responses to [`Self::submit_call`]. The channel ends with the session.
    pub(crate) fn replies(&self) -> mpsc::UnboundedReceiver<(i32, Reply<M::LogSlice>)> {
        let (sender, replies) = mpsc::unbounded();
        let mut state = self.inbox.state();
        state.replies = (!state.is_closed).then_some(sender);
        replies
    }

    /// Like [`Self::submit_call`], and returns the request's only response.
    pub(crate) async fn submit<F: Future<Output = ()>>(
        &self,
        request: &Request<'_>,
        drain: impl FnMut() -> F,
    ) -> Result<(Call, PendingReply<M::LogSlice>), NotAccepted> {
        let (sender, response) = oneshot::channel();
        let call = self.new_call(request);
        self.inbox.state().pending.insert(call.opaque, sender);
        let result = self.submit_call(call, request, drain).await;
        result.map(|()| (call, response)).inspect_err(|_| drop(self.inbox.state().pending.remove(&call.opaque)))
    }

    /// Submits a request, and repeats it while the state machine applies backpressure. `drain` runs after each attempt, and
    /// must drain the engine or arrange for that.
    pub(crate) async fn submit_call<F: Future<Output = ()>>(
        &self,
        call: Call,
        request: &Request<'_>,
        mut drain: impl FnMut() -> F,
    ) -> Result<(), NotAccepted> {
        let mut deadline = None;
        loop {
            let changed = self.inbox.changed.notified();
            let admission = self.input(|machine, now| machine.handle_request(now, call, request.clone()));
            drain().await;
            if admission? == Admission::Accepted {
                return Ok(());
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + BLOCKED_TIMEOUT);
            Box::pin(timeout_at(deadline, changed)).await.map_err(|_| NotAccepted::Busy)?;
        }
    }

    pub(crate) fn new_call(&self, request: &Request<'_>) -> Call {
        let mut state = self.inbox.state();
        state.last_request_id = state.last_request_id.wrapping_add(1);
        Call { code: request.code(), ..Call::new(self.conn, state.last_request_id) }
    }
}

impl<M: ServerMachine> Drop for Session<M> {
    fn drop(&mut self) {
        self.close();
    }
}

impl<L> Inbox<L> {
    fn state(&self) -> MutexGuard<'_, State<L>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<L: Send + 'static> Wake for Inbox<L> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    /// Empties the mailbox, and waits for its next change unless the session has closed.
    fn wake_by_ref(self: &Arc<Self>) {
        let mut items = Vec::new();
        let waker = Waker::from(Arc::clone(self));
        while let Some(signals) = self.mailbox.take(&mut items, Some(&waker)) {
            let mut state = self.state();
            for item in items.drain(..) {
                match item {
                    Outbound::Reply(call, reply) => match state.pending.remove(&call.opaque) {
                        Some(to) => drop(to.send(reply)),
                        None => _ = state.replies.as_ref().map(|to| to.unbounded_send((call.opaque, reply)).ok()),
                    },
                    Outbound::Frame(frame) => drop(state.frames.as_ref().map(|to| to.unbounded_send(frame))),
                }
            }
            if signals.close {
                state.is_closed = true;
                state.frames = None;
                state.replies = None;
                state.pending.clear();
            }
            drop(state);
            if signals.close || signals.retry {
                self.changed.notify_waiters();
            }
            if signals.close {
                return;
            }
        }
    }
}
