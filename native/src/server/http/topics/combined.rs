//! `GET /topics/?follow.LABEL=...`: several streams in one response.
//!
//! Each member is an ordinary stream with its own permission check and position. Its event ids start with its label.
//!
//! Invariants:
//! - While the response continues, a member stops only with an event that gives the reason.
//! - The bytes of two events never interleave.

use std::sync::Arc;

use futures::future::join_all;
use hyper::body::Bytes;
use serde_json::Value;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore, mpsc};

use super::auth::Caller;
use super::error::ApiError;
use super::event::{self, EventWriter};
use super::params::Member;
use super::{BrokerTopics, stream};
use crate::server::http::peer::Peer;
use crate::server::http::response::Response;

/// Approximate memory that a member's task and session need, in bytes.
const MEMBER_BYTES: usize = 4 << 10;

/// A response body that several writers share.
#[derive(Clone)]
pub(super) struct SharedBody {
    pub(super) chunks: mpsc::Sender<Bytes>,
    lock: Arc<Mutex<()>>,
}

impl SharedBody {
    /// Excludes the other writers. Release the lock only between events.
    pub(super) async fn lock(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.lock).lock_owned().await
    }

    /// Writes the only event of a member that cannot start.
    pub(super) async fn refuse(&self, label: &str, error: &Value) {
        let _guard = self.lock().await;
        let _ = self.chunks.send(format!("event: end\nid: {label}:\ndata: {error}\n\n").into()).await;
    }
}

/// Returns a response for `count` members, whose events `write` produces. Cancels `write` if the client leaves.
pub(super) fn respond<F: Future<Output = ()> + Send + 'static>(
    peer: &Arc<Peer>,
    count: usize,
    write: impl FnOnce(SharedBody) -> F,
) -> Result<Response, ApiError> {
    let (chunks, response) = event::response(peer)?;
    let charge = peer.charge(count * MEMBER_BYTES).ok_or_else(ApiError::overloaded)?;
    let writing = write(SharedBody { chunks: chunks.clone(), lock: Arc::default() });
    event::spawn(chunks, async move {
        writing.await;
        drop(charge);
    });
    Ok(response)
}

/// Streams the members that this broker serves, and refuses the others.
pub(super) fn start(
    broker: &Arc<BrokerTopics>,
    peer: &Arc<Peer>,
    caller: Caller,
    members: Vec<Member>,
) -> Result<Response, ApiError> {
    let response = respond(peer, members.len(), |body| {
        let (broker, peer) = (Arc::clone(broker), Arc::clone(peer));
        async move {
            let queues = stream::queue_budget(&caller);
            join_all(members.into_iter().map(|member| follow(&broker, &peer, &caller, member, &queues, &body))).await;
        }
    })?;
    peer.state().stream = Some(broker.changes.subscribe());
    Ok(response)
}

async fn follow(
    broker: &Arc<BrokerTopics>,
    peer: &Arc<Peer>,
    caller: &Caller,
    Member { label, request, .. }: Member,
    queues: &Arc<Semaphore>,
    body: &SharedBody,
) {
    let writer = EventWriter::member(Arc::clone(peer), body.clone(), &label);
    let opened = match request {
        Ok(request) => Box::pin(stream::open(broker, peer, caller.clone(), request, Arc::clone(queues), writer)).await,
        Err(error) => Err(error),
    };
    match opened {
        Ok(mut stream) => stream.run().await,
        Err(error) => body.refuse(&label, &error.for_member().to_json()).await,
    }
}
