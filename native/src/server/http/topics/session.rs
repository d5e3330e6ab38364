//! An HTTP client's session, which checks the caller's permissions and can have several requests in flight.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::channel::mpsc::UnboundedReceiver;
use futures::{FutureExt as _, StreamExt as _};
use skylark_core::ids::{Call, ConnAddrs};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::Request;

use super::auth::Caller;
use super::error::ApiError;
use crate::server::engine::Engine;
use crate::server::session::{self, NotAccepted};
use crate::server::traits::ServerMachine;

pub(in crate::server::http) struct Session<M: ServerMachine> {
    inner: session::Session<M>,
    pub(super) caller: Caller,
    /// The responses that have not been read, each with the id of its request.
    replies: UnboundedReceiver<Tagged<M>>,
    /// The responses that precede those in `replies`.
    arrived: VecDeque<Tagged<M>>,
    last_iteration: u64,
}

type Tagged<M> = (i32, Reply<<M as skylark_core::machine::Machine>::LogSlice>);

impl<M: ServerMachine> Session<M> {
    pub(super) fn open(engine: &Arc<Engine<M>>, addrs: ConnAddrs, caller: Caller) -> Self {
        let inner = session::Session::open(engine, addrs, &caller.principal, None);
        Self { replies: inner.replies(), arrived: VecDeque::new(), inner, caller, last_iteration: 0 }
    }

    /// Returns whether the state machine has closed the session, which it does when it revokes the caller's access.
    pub(super) fn is_closed(&self) -> bool {
        self.inner.is_closed()
    }

    /// Makes a request and waits for its response. No other request may be in flight.
    pub(super) async fn call(&mut self, request: Request<'_>) -> Result<Reply<M::LogSlice>, ApiError> {
        self.submit(0, request).await?;
        match self.next_reply().await {
            Some((_, Reply::Refused(refusal))) => Err(refusal.into()),
            Some((_, reply)) => Ok(reply),
            None => Err(ApiError::revoked()),
        }
    }

    /// Authorizes a request and passes it to the state machine. After an error, the request has had no effect.
    pub(super) async fn submit(&mut self, id: i32, request: Request<'_>) -> Result<(), ApiError> {
        self.caller.permit(&request)?;
        let (engine, is_busy) = (&self.inner.engine, self.inner.engine.is_busy(&mut self.last_iteration));
        // If this future is dropped before it drains the engine, dropping the session does.
        let drain = || async move {
            if is_busy {
                // Let other connections add their requests to the same log write.
                tokio::task::yield_now().await;
            }
            engine.with_machine(|_, _| ());
        };
        let call = Call { code: request.code(), ..Call::new(self.inner.conn, id) };
        self.inner.submit_call(call, &request, drain).await.map_err(|error| match error {
            NotAccepted::Closed => ApiError::revoked(),
            NotAccepted::ShutDown => ApiError::shutting_down(),
            NotAccepted::Busy => {
                ApiError::unavailable("the broker cannot accept the request at the moment; retry later")
            }
        })
    }

    /// Waits for the next response. Returns `None` once the session is closed. Canceling the wait loses no response.
    pub(super) async fn next_reply(&mut self) -> Option<Tagged<M>> {
        if self.arrived.is_empty() {
            self.arrived.extend(self.replies.next().await);
        }
        self.collect();
        self.arrived.pop_front()
    }

    /// Returns the first refusal among the responses that have already arrived.
    pub(super) fn first_refusal(&mut self) -> Option<Refusal> {
        self.collect();
        self.arrived.iter().find_map(|(_, it)| if let Reply::Refused(it) = it { Some(it.clone()) } else { None })
    }

    /// Empties `replies`, and joins the parts of a pull's response, so that a stream writes them together.
    fn collect(&mut self) {
        while let Some((id, mut reply)) = self.replies.next().now_or_never().flatten() {
            if let Reply::Pulled(pulled) = &mut reply
                && !pulled.slices.is_empty()
                && let Some((_, Reply::Pulled(earlier))) = self.arrived.pop_back_if(|(earlier, _)| *earlier == id)
            {
                pulled.slices.splice(..0, earlier.slices);
            }
            self.arrived.push_back((id, reply));
        }
    }
}
