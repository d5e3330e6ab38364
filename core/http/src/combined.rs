//! `GET /topics/?follow.LABEL=...`: several streams in one response.
//!
//! Each member is an ordinary stream with its own permission check and position. Its event ids start with its label.
//!
//! Invariants:
//! - While the response continues, a member stops only with an event that gives the reason.
//! - The bytes of two events never interleave.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use serde_json::Value;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore, mpsc};

use crate::event::{self, EventWriter};
use crate::params::Member;
use crate::response::Response;
use crate::{ApiError, Body, Host, Source, Task, stream};

/// Approximate memory that a member's task and session need, in bytes.
pub const MEMBER_BYTES: usize = 4 << 10;

/// A response body that several writers share.
#[derive(Clone)]
pub struct SharedBody {
    pub chunks: mpsc::Sender<Bytes>,
    lock: Arc<Mutex<()>>,
}

impl SharedBody {
    pub fn new(chunks: mpsc::Sender<Bytes>) -> Self {
        Self { chunks, lock: Arc::default() }
    }

    /// Excludes the other writers. Release the lock only between events.
    pub async fn lock(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.lock).lock_owned().await
    }

    /// Writes the only event of a member that cannot start.
    pub async fn refuse(&self, label: &str, error: &Value) {
        let _guard = self.lock().await;
        let _ = self.chunks.send(format!("event: end\nid: {label}:\ndata: {error}\n\n").into()).await;
    }
}

pub(crate) struct Combined<H: Host> {
    host: H,
    members: Vec<Member>,
    body: SharedBody,
    charge: H::Charge,
}

/// Streams the members that this broker serves, and refuses the others.
pub(crate) fn start<H: Host>(host: &H, members: Vec<Member>) -> Result<Response<Body<H>>, ApiError> {
    let charge = host.charge(members.len() * MEMBER_BYTES).ok_or_else(ApiError::overloaded)?;
    let (chunks, body) = mpsc::channel(1);
    let combined = Box::new(Combined { host: host.clone(), members, body: SharedBody::new(chunks.clone()), charge });
    Ok(event::response(Body::Stream(body, Task { chunks, source: Source::Combined(combined) })))
}

impl<H: Host> Combined<H> {
    pub(crate) async fn run(self) {
        let queues = stream::queue_budget(self.host.caller());
        join_all(self.members.into_iter().map(|member| follow(&self.host, member, &queues, &self.body))).await;
        drop(self.charge);
    }
}

async fn follow(host: &impl Host, Member { label, request, .. }: Member, queues: &Arc<Semaphore>, body: &SharedBody) {
    let writer = EventWriter::member(host.clone(), body.clone(), &label);
    let opened = match request {
        Ok(request) => Box::pin(stream::open(host, request, Arc::clone(queues), writer)).await,
        Err(error) => Err(error),
    };
    match opened {
        Ok(mut stream) => stream.run().await,
        Err(error) => body.refuse(&label, &error.for_member().to_json()).await,
    }
}
