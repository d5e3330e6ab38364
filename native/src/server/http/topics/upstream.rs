//! Requests an event stream from another broker on behalf of a client.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::{HeaderMap, Request, StatusCode};
use serde_json::Value;
use skylark_http::{ApiError, Caller};
use tokio::time::timeout;

use super::forward::{client_of, connect, upstream_headers};
use crate::server::forward::{Client, Forwarder};
use crate::server::http::peer::Peer;
use crate::server::http::response::Body;

/// Maximum time until a broker responds.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum silence of a broker's stream. The client cannot detect it while other brokers send keep-alive comments.
const SILENCE: Duration = Duration::from_secs(40);
/// Maximum size of a broker's error response.
const MAX_ERROR_BYTES: usize = 8 << 10;

/// The client for which streams are requested.
pub(super) struct StreamClient {
    pub forwarder: Arc<Forwarder>,
    pub peer: Arc<Peer>,
    pub client: Client,
    headers: HeaderMap,
}

pub(super) enum OpenError {
    /// The request was not sent.
    Unsent(ApiError),
    NoResponse(hyper::Error),
    /// The broker responded with an error, whose body may be unreadable.
    Refused(StatusCode, Option<Value>),
}

impl StreamClient {
    pub fn new(forwarder: &Arc<Forwarder>, peer: &Arc<Peer>, caller: &Caller, headers: &HeaderMap) -> Self {
        let client = client_of(peer, caller);
        let headers = upstream_headers(headers, caller);
        Self { forwarder: Arc::clone(forwarder), peer: Arc::clone(peer), client, headers }
    }

    pub async fn open(&self, address: String, uri: String) -> Result<Incoming, OpenError> {
        let request = Request::get(uri).body(Empty::<Bytes>::new());
        let mut request = request.map_err(|_| OpenError::Unsent(ApiError::unexpected_reply()))?;
        request.headers_mut().clone_from(&self.headers);
        let mut sender = connect(&self.forwarder, &self.peer, address, self.client).await.map_err(OpenError::Unsent)?;
        let (head, body) = sender.send_request(request).await.map_err(OpenError::NoResponse)?.into_parts();
        if head.status == StatusCode::OK {
            return Ok(body);
        }
        Err(OpenError::Refused(head.status, read_error(Body::Forwarded(body)).await))
    }
}

/// Reads the body of a broker's error response.
pub(super) async fn read_error(body: Body) -> Option<Value> {
    serde_json::from_slice(&Limited::new(body, MAX_ERROR_BYTES).collect().await.ok()?.to_bytes()).ok()
}

/// The reason that a stream ends unexpectedly.
pub(super) const CLOSED: &str = "the connection closed";

/// Returns the next chunk of a stream, or `None` at its regular end.
pub(super) async fn next_chunk(stream: &mut Incoming) -> Result<Option<Bytes>, &'static str> {
    let frame = timeout(SILENCE, stream.frame()).await.map_err(|_| "it stopped responding")?;
    frame.map(|frame| frame.ok().and_then(|frame| frame.into_data().ok()).ok_or(CLOSED)).transpose()
}
