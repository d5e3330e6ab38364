//! Passes a `/topics` request from a front door to the broker that serves it.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{Either, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Request, StatusCode, Version};
use hyper_util::rt::TokioIo;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use skylark_core::auth::Principal;
use skylark_core::wire::body::placement::master_of;
use skylark_http::params::{Operation, Target};
use skylark_http::placement::{self, Access};
use skylark_http::work::{Action, WorkParams};
use skylark_http::{ApiError, Caller, upload};
use tokio::sync::watch;
use tokio::time::Instant;

use super::host::Upload;
use crate::server::forward::directory::DEFAULT_TOPIC;
use crate::server::forward::{Client, Forwarder, FrontDoor};
use crate::server::http::peer::Peer;
use crate::server::http::response::{Body, Response};

/// The headers that the broker needs. The front door has already checked those that concern browsers and proxies.
const HEADERS: [&str; 5] = ["authorization", "content-length", "content-type", "idempotency-key", "last-event-id"];
const BUFFER_BYTES: usize = 16 << 10;
/// A connection is reused only well before the broker would close it as idle.
const MAX_IDLE: Duration = Duration::from_secs(5);

/// The connection of a client's previous request.
pub(in crate::server::http) struct IdleUpstream {
    key: (String, Client),
    sender: SendRequest<Either<Incoming, Empty<Bytes>>>,
    used_at: Instant,
}

pub(super) async fn forward(
    door: &Arc<Forwarder>,
    peer: &Arc<Peer>,
    caller: Caller,
    (target, operation): (Target, Operation),
    mut parts: Parts,
    body: Incoming,
) -> Result<Response, ApiError> {
    peer.mark_established();
    let client = client_of(peer, &caller);
    let address =
        destination(door, &target, Access::of(&target, &operation), client).await.map_err(ApiError::unavailable)?;
    parts.headers = upstream_headers(&parts.headers, &caller);
    parts.version = Version::HTTP_11;
    let body = if let Operation::Send(_) = operation {
        Some(body)
    } else {
        upload::expect_empty(Upload(Arc::clone(peer), body)).await?;
        None
    };
    let exchange = exchange(door, peer, (address, client), Request::from_parts(parts, body));
    let is_long_poll = matches!(operation, Operation::Work(WorkParams { action: Action::Receive(_), .. }));
    let response = if is_long_poll { peer.while_connected(exchange).await? } else { exchange.await? };
    if response.status() == StatusCode::OK {
        let mut state = peer.state();
        state.has_upload = false;
        state.stream = matches!(operation, Operation::Stream(_)).then(|| watch::channel(false).1);
    }
    Ok(response)
}

/// Makes a request to the broker whose address is in `key`. Only a send has a body.
pub(super) async fn exchange(
    door: &Arc<Forwarder>,
    peer: &Arc<Peer>,
    key: (String, Client),
    request: Request<Option<Incoming>>,
) -> Result<Response, ApiError> {
    let previous = peer.state().upstream.take().filter(|it| it.key == key && it.used_at.elapsed() < MAX_IDLE);
    let mut sender = match previous.filter(|upstream| upstream.sender.is_ready()) {
        Some(upstream) => upstream.sender,
        None => connect(door, peer, key.0.clone(), key.1).await?,
    };
    let is_send = request.body().is_some();
    let request = request.map(|body| body.map_or(Either::Right(Empty::new()), Either::Left));
    let mut response = sender.send_request(request).await.map_err(|_| {
        let cause = "this server lost its connection to the broker";
        if is_send { ApiError::unconfirmed(cause) } else { ApiError::unavailable(format!("{cause}; retry")) }
    })?;
    peer.state().upstream = Some(IdleUpstream { key, sender, used_at: Instant::now() });
    match response.status() {
        StatusCode::TEMPORARY_REDIRECT => return Err(ApiError::unavailable("the topic's route is changing; retry")),
        StatusCode::UNAUTHORIZED => {
            // The front door adds Basic where it applies.
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        _ => {}
    }
    response.headers_mut().remove(header::TRANSFER_ENCODING);
    Ok(response.map(Body::Forwarded))
}

pub(super) fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

pub(super) fn client_of(peer: &Peer, caller: &Caller) -> Client {
    Client { address: peer.addrs().peer, is_operator: caller.principal == Principal::Operator }
}

pub(super) fn upstream_headers(headers: &HeaderMap, caller: &Caller) -> HeaderMap {
    // Each server has its own operator token.
    let is_user = matches!(caller.principal, Principal::User(_) | Principal::Token(_));
    let kept = headers
        .iter()
        .filter(|(name, _)| HEADERS.contains(&name.as_str()) && (is_user || *name != header::AUTHORIZATION));
    let host = (header::HOST, HeaderValue::from_static("localhost"));
    kept.map(|(name, value)| (name.clone(), value.clone())).chain([host]).collect()
}

/// If the route yields no broker, any broker explains why, after it has checked the caller's permissions.
pub(super) async fn destination(
    door: &Forwarder,
    target: &Target,
    access: Access<'_>,
    client: Client,
) -> Result<String, String> {
    let mut route = door.directory.route(&target.topic).await?;
    if route.is_none() {
        route = door.directory.route(DEFAULT_TOPIC).await?;
    }
    let spread = client.address.port().into();
    // Any master reads the whole topic, and the one in this process is known to respond.
    if let (Access::Read(None), Some(route), Some(FrontDoor { broker, .. })) = (access, &route, &door.front_door)
        && master_of(route, broker).is_some()
        && placement::read_brokers(route).contains(broker)
    {
        return door.address_of(broker).await;
    }
    let name = match route.and_then(|route| placement::choose(&route, &target.topic, access, spread).ok()) {
        Some(choice) => choice.broker,
        None => door.broker_names().await?.pop().ok_or("no broker is registered; retry later")?,
    };
    door.address_of(&name).await
}

pub(super) async fn connect<B>(
    door: &Arc<Forwarder>,
    peer: &Arc<Peer>,
    address: String,
    client: Client,
) -> Result<SendRequest<B>, ApiError>
where
    B: hyper::body::Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    let socket = door.connect(&address, client).await.map_err(|reason| ApiError::unavailable(reason + "; retry"))?;
    let charge = peer.charge(socket.heap_size() + BUFFER_BYTES).ok_or_else(ApiError::overloaded)?;
    let handshake = Builder::new().max_buf_size(BUFFER_BYTES).handshake(TokioIo::new(socket)).await;
    let (sender, connection) = handshake.map_err(|error| ApiError::unavailable(error.to_string()))?;
    let replaced = Arc::clone(door).replaced(address);
    tokio::spawn(async move {
        tokio::select! {
            _ = connection => {}
            () = replaced => {}
        }
        drop(charge);
    });
    Ok(sender)
}
