//! Connections that exchange typed requests with the state machine, instead of bytes. HTTP requests use them.

use futures::channel::{mpsc, oneshot};
use skylark_core::auth::Principal;
use skylark_core::ids::{Call, ConnAddrs, ConnId};
use skylark_core::machine::Admission;
use skylark_core::ordered::OrdMap;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Request;
use skylark_http::NotAccepted;

use super::{DriverHandle, Host, WasmMachine, now};

/// A response, with the id of its request.
type Tagged<L> = (i32, Reply<L>);

pub(super) struct Sessions<L> {
    pub(super) open: OrdMap<ConnId, mpsc::UnboundedSender<Tagged<L>>>,
    /// The requests that got `WouldBlock`. Dropping a sender makes its request try again.
    pub(super) blocked: Vec<oneshot::Sender<()>>,
    is_shut_down: bool,
}

impl<L> Sessions<L> {
    pub(super) fn new() -> Self {
        Self { open: OrdMap::new(), blocked: Vec::new(), is_shut_down: false }
    }

    pub(super) fn shut_down(&mut self) {
        *self = Self { is_shut_down: true, ..Self::new() };
    }
}

impl<M: WasmMachine, H: Host<M::Event> + ?Sized> DriverHandle<M, H> {
    pub(crate) fn read<R>(&self, read: impl FnOnce(&M) -> R) -> R {
        read(&self.0.state.borrow().machine)
    }

    /// Opens a session. Its channel ends when the state machine closes it.
    pub(crate) fn open_session(
        &self,
        addrs: ConnAddrs,
        principal: &Principal,
    ) -> (ConnId, mpsc::UnboundedReceiver<Tagged<M::LogSlice>>) {
        let mut state = self.0.state.borrow_mut();
        let (sender, replies) = mpsc::unbounded();
        let conn = state.next_conn_id();
        if !state.sessions.is_shut_down {
            state.sessions.open.insert(conn, sender);
            state.machine.handle_connected(now(), conn, addrs);
            if *principal != Principal::Anonymous {
                state.machine.handle_authenticated(conn, principal);
            }
        }
        (conn, replies)
    }

    /// Passes a request to the state machine. Under backpressure, returns the signal to repeat it.
    pub(crate) fn submit(
        &self,
        call: Call,
        request: &Request<'_>,
    ) -> Result<Option<oneshot::Receiver<()>>, NotAccepted> {
        let mut state = self.0.state.borrow_mut();
        if !state.sessions.open.contains_key(&call.conn) {
            return Err(if state.sessions.is_shut_down { NotAccepted::ShutDown } else { NotAccepted::Closed });
        }
        let is_blocked = state.machine.handle_request(now(), call, request.clone()) == Admission::WouldBlock;
        let (signal, retry) = is_blocked.then(oneshot::channel).unzip();
        state.sessions.blocked.extend(signal);
        drop(state);
        self.run_iteration();
        Ok(retry)
    }

    pub(crate) fn close_session(&self, conn: ConnId) {
        let mut state = self.0.state.borrow_mut();
        if state.sessions.open.remove(&conn).is_some() {
            state.machine.handle_closed(now(), conn);
            drop(state);
            self.run_iteration();
        }
    }
}
