//! Serves a combined stream at a front door, which opens one stream to each broker and merges their events.
//!
//! The members of an unreachable broker get an `end` event. If an open stream breaks, the whole response ends, because
//! it may contain a part of an event.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::{HeaderMap, Request, StatusCode};
use serde_json::Value;
use skylark_http::combined::{MEMBER_BYTES, SharedBody};
use skylark_http::params::Member;
use skylark_http::placement::Access;
use skylark_http::{ApiError, Caller, event};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::forward::{client_of, connect, destination, upstream_headers};
use crate::server::forward::{Client, Forwarder};
use crate::server::http::peer::Peer;
use crate::server::http::response::{Body, ConnectionExt as _, Response};

/// Maximum time until a broker responds.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum silence of a broker's stream. The client cannot detect it while other brokers send keep-alive comments.
pub(super) const SILENCE: Duration = Duration::from_secs(40);
/// Maximum size of a broker's error response.
const MAX_ERROR_BYTES: usize = 8 << 10;

struct Merger {
    door: Arc<Forwarder>,
    peer: Arc<Peer>,
    client: Client,
    headers: HeaderMap,
    body: SharedBody,
}

pub(super) fn start(
    door: &Arc<Forwarder>,
    peer: &Arc<Peer>,
    caller: &Caller,
    headers: &HeaderMap,
    members: Vec<Member>,
) -> Result<Response, ApiError> {
    peer.mark_established();
    let (client, headers) = (client_of(peer, caller), upstream_headers(headers, caller));
    let charge = peer.charge(members.len() * MEMBER_BYTES).ok_or_else(ApiError::overloaded)?;
    let (chunks, body) = mpsc::channel(1);
    let merger = Merger {
        door: Arc::clone(door),
        peer: Arc::clone(peer),
        client,
        headers,
        body: SharedBody::new(chunks.clone()),
    };
    tokio::spawn(async move {
        event::until_closed(&chunks, Box::pin(merger.run(members))).await;
        drop(charge);
    });
    peer.state().stream = Some(watch::channel(false).1);
    Ok(event::response(Body::Stream(body)).closing())
}

impl Merger {
    async fn run(self, members: Vec<Member>) {
        let addresses = join_all(members.iter().map(|member| self.address_of(member))).await;
        let mut brokers = BTreeMap::<String, Vec<Member>>::new();
        for (member, address) in members.into_iter().zip(addresses) {
            match address {
                Ok(address) => brokers.entry(address).or_default().push(member),
                Err(error) => self.body.refuse(&member.label, &error).await,
            }
        }
        let mut streams: FuturesUnordered<_> =
            brokers.into_iter().map(|(address, members)| self.follow(address, members)).collect();
        while streams.next().await.flatten().is_some() {}
    }

    async fn address_of(&self, member: &Member) -> Result<String, Value> {
        let (target, params) = member.request.as_ref().map_err(ApiError::to_json)?;
        let address = destination(&self.door, target, Access::stream(target, params.broker.as_deref()), self.client);
        address.await.map_err(|reason| ApiError::unavailable(reason).to_json())
    }

    /// Streams the members on one broker. Returns `None` if the stream breaks.
    async fn follow(&self, address: String, members: Vec<Member>) -> Option<()> {
        let error = match timeout(OPEN_TIMEOUT, Box::pin(self.open(address, &members))).await {
            Ok(Ok(events)) => return self.relay(events).await,
            Ok(Err(error)) => error,
            Err(_) => no_response(),
        };
        for member in &members {
            self.body.refuse(&member.label, &error).await;
        }
        Some(())
    }

    async fn open(&self, address: String, members: &[Member]) -> Result<Incoming, Value> {
        let query = members.iter().map(|member| member.parameter.as_str()).collect::<Vec<_>>().join("&");
        let request = Request::get(format!("/topics/?{query}")).body(Empty::<Bytes>::new());
        let mut request = request.map_err(|_| ApiError::unexpected_reply().to_json())?;
        request.headers_mut().clone_from(&self.headers);
        let mut sender = connect(&self.door, &self.peer, address, self.client).await.map_err(|it| it.to_json())?;
        let response = sender.send_request(request).await.map_err(|_| no_response())?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            // The front door has parsed the same request, so the broker runs an earlier release.
            StatusCode::BAD_REQUEST | StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => {
                Err(ApiError::unavailable("the topic's broker cannot serve combined streams; upgrade it").to_json())
            }
            _ => Err(read_error(Body::Forwarded(response.into_body())).await.unwrap_or_else(no_response)),
        }
    }

    /// Copies a broker's events to the client. Returns `None` if the stream breaks.
    async fn relay(&self, mut events: Incoming) -> Option<()> {
        let (mut guard, mut tail) = (None, [0; 2]);
        while let Some(frame) = timeout(SILENCE, events.frame()).await.ok()? {
            let chunk = frame.ok()?.into_data().ok()?;
            for byte in &chunk[chunk.len().saturating_sub(2)..] {
                tail = [tail[1], *byte];
            }
            if guard.is_none() {
                guard = Some(self.body.lock().await);
            }
            self.body.chunks.send(chunk).await.ok()?;
            if tail == *b"\n\n" {
                guard = None;
            }
        }
        guard.is_none().then_some(())
    }
}

/// Reads the body of a broker's error response.
pub(super) async fn read_error(body: Body) -> Option<Value> {
    serde_json::from_slice(&Limited::new(body, MAX_ERROR_BYTES).collect().await.ok()?.to_bytes()).ok()
}

fn no_response() -> Value {
    ApiError::unavailable("the topic's broker did not respond to the front door; retry").to_json()
}
