//! The HTTP API without I/O: sends, event streams and workers under `/topics/`, as async functions over the [`Host`] trait.
//!
//! Each HTTP request becomes the typed requests that another client would make. They pass the same permission check and
//! the same broker, so this crate has no rules of its own for rights, quotas or durability.
//!
//! A driver calls [`params::parse`], [`Caller::authenticate`] and [`serve`], and completes the response with [`cors`].
//!
//! Invariants:
//! - No request reaches the broker without `AccessControl::permit` (SEC-4).
//! - A request is served only by the broker that clients would choose for it. Other servers forward, redirect or refuse it.

#![forbid(unsafe_code)]

pub mod auth;
pub mod combined;
pub mod cors;
mod error;
pub mod event;
mod host;
mod local;
pub mod params;
pub mod placement;
pub mod position;
pub mod remote;
pub mod response;
mod send;
mod session;
mod stream;
pub mod upload;
pub mod work;

use bytes::Bytes;
use tokio::sync::mpsc;

pub use self::auth::Caller;
pub use self::error::ApiError;
pub use self::host::{BLOCKED_TIMEOUT, Changes, Charge, Host, NotAccepted, Shared};
use self::params::{ApiRequest, Operation};
use self::response::Response;
pub use self::session::Session;
use self::upload::Upload;

/// The body of a response.
pub enum Body<H: Host> {
    Full(Bytes),
    /// The chunks of the body, and the task that produces them, which the driver must run.
    Stream(mpsc::Receiver<Bytes>, Task<H>),
}

/// Produces a response body.
pub struct Task<H: Host> {
    chunks: mpsc::Sender<Bytes>,
    source: Source<H>,
}

enum Source<H: Host> {
    Stream(Box<stream::Stream<H>>),
    Combined(Box<combined::Combined<H>>),
    Batch(Box<work::Batch<H>>),
}

impl<H: Host> Task<H> {
    /// Returns whether the body has no fixed end.
    pub fn is_event_stream(&self) -> bool {
        !matches!(self.source, Source::Batch(_))
    }

    /// Runs until the body is complete, or its receiver is dropped.
    pub async fn run(self) {
        // The boxes keep an idle stream's task small.
        match self.source {
            Source::Stream(mut stream) => event::until_closed(&self.chunks, Box::pin(stream.run())).await,
            Source::Combined(combined) => event::until_closed(&self.chunks, Box::pin(combined.run())).await,
            Source::Batch(batch) => event::until_closed(&self.chunks, Box::pin(batch.write())).await,
        }
    }
}

/// Serves a request on the host's broker. Dropping the future cancels a long poll.
pub async fn serve<H: Host>(host: &H, request: ApiRequest, body: impl Upload) -> Result<Response<Body<H>>, ApiError> {
    match request {
        ApiRequest::Single(target, Operation::Send(params)) => {
            Ok(send::send(host, &target, &params, body).await?.map(Body::Full))
        }
        ApiRequest::Single(target, Operation::Work(params)) => {
            upload::expect_empty(body).await?;
            Box::pin(work::serve(host, &target, &params)).await
        }
        ApiRequest::Single(target, Operation::Stream(params)) => Box::pin(stream::start(host, target, params)).await,
        ApiRequest::Combined(members) => combined::start(host, members),
    }
}
