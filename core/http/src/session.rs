//! An HTTP client's session, which checks the caller's permissions and can have several requests in flight.

use std::collections::VecDeque;

use futures::channel::mpsc::UnboundedReceiver;
use futures::{FutureExt as _, StreamExt as _};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::Request;

use crate::host::LogSlice;
use crate::{ApiError, Host};

/// The id of the request of [`Session::call`]. No submitted request has it.
const CALL_ID: i32 = i32::MAX;

pub struct Session<H: Host> {
    pub conn: H::Conn,
    /// The responses that have not been read, each with the id of its request.
    replies: UnboundedReceiver<Tagged<H>>,
    /// The responses that precede those in `replies`.
    arrived: VecDeque<Tagged<H>>,
}

type Tagged<H> = (i32, Reply<LogSlice<H>>);

impl<H: Host> Session<H> {
    /// `replies` must end when the broker closes `conn`, which it does when it revokes the caller's access.
    pub fn new(replies: UnboundedReceiver<Tagged<H>>, conn: H::Conn) -> Self {
        Self { conn, replies, arrived: VecDeque::new() }
    }

    /// Makes a request and waits for its response. The responses to submitted requests remain for [`Self::next_reply`].
    pub(crate) async fn call(&mut self, host: &H, request: Request<'_>) -> Result<Reply<LogSlice<H>>, ApiError> {
        self.submit(host, CALL_ID, request).await?;
        loop {
            self.collect();
            match self.arrived.iter().position(|(id, _)| *id == CALL_ID).and_then(|at| self.arrived.remove(at)) {
                Some((_, Reply::Refused(refusal))) => return Err(refusal.into()),
                Some((_, reply)) => return Ok(reply),
                None => self.arrived.push_back(self.replies.next().await.ok_or_else(ApiError::revoked)?),
            }
        }
    }

    /// Authorizes a request and passes it to the state machine. After an error, the request has had no effect.
    pub(crate) async fn submit(&mut self, host: &H, id: i32, request: Request<'_>) -> Result<(), ApiError> {
        host.permit(&request)?;
        Ok(host.submit(&mut self.conn, id, &request).await?)
    }

    /// Waits for the next response. Returns `None` once the session is closed. Canceling the wait loses no response.
    pub(crate) async fn next_reply(&mut self) -> Option<Tagged<H>> {
        if self.arrived.is_empty() {
            self.arrived.extend(self.replies.next().await);
        }
        self.collect();
        self.arrived.pop_front()
    }

    /// Returns the first refusal among the responses that have already arrived.
    pub(crate) fn first_refusal(&mut self) -> Option<Refusal> {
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
