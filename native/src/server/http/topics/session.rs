//! An HTTP client's session, which checks the caller's permissions and can have several requests in flight.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use skylark_core::ids::ConnAddrs;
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
    replies: FuturesUnordered<BoxFuture<'static, Option<Tagged<M>>>>,
    last_iteration: u64,
}

type Tagged<M> = (i32, Reply<<M as skylark_core::machine::Machine>::LogSlice>);

impl<M: ServerMachine> Session<M> {
    pub(super) fn open(engine: &Arc<Engine<M>>, addrs: ConnAddrs, caller: Caller) -> Self {
        let inner = session::Session::open(engine, addrs, &caller.principal, None);
        Self { inner, caller, replies: FuturesUnordered::new(), last_iteration: 0 }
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
        let (_, response) = self.inner.submit(&request, drain).await.map_err(|error| match error {
            NotAccepted::Closed => ApiError::revoked(),
            NotAccepted::ShutDown => ApiError::shutting_down(),
            NotAccepted::Busy => {
                ApiError::unavailable("the broker cannot accept the request at the moment; retry later")
            }
        })?;
        self.replies.push(Box::pin(response.map(move |reply| Some((id, reply.ok()?)))));
        Ok(())
    }

    /// Waits for the next response. Returns `None` once the session is closed. Canceling the wait loses no response.
    pub(super) async fn next_reply(&mut self) -> Option<Tagged<M>> {
        while let Some(reply) = self.replies.next().await {
            if reply.is_some() {
                return reply;
            }
        }
        self.inner.closed().await;
        None
    }

    /// Returns the first refusal among the responses that have already arrived.
    pub(super) fn first_refusal(&mut self) -> Option<Refusal> {
        let arrived: Vec<_> = std::iter::from_fn(|| self.replies.next().now_or_never().flatten()).flatten().collect();
        let refusal =
            arrived.iter().find_map(|(_, it)| if let Reply::Refused(it) = it { Some(it.clone()) } else { None });
        self.replies.extend(arrived.into_iter().map(|reply| std::future::ready(Some(reply)).boxed()));
        refusal
    }
}
