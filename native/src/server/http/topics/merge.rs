//! Serves a combined stream at a front door, which opens one stream to each broker and merges their events.
//!
//! The members of an unreachable broker get an `end` event. If an open stream breaks, the whole response ends, because
//! it may contain a part of an event.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hyper::HeaderMap;
use hyper::body::Incoming;
use serde_json::Value;
use skylark_http::combined::{MEMBER_BYTES, SharedBody};
use skylark_http::params::Member;
use skylark_http::placement::Access;
use skylark_http::{ApiError, Caller, event};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::forward::destination;
use super::upstream::{OPEN_TIMEOUT, OpenError, StreamClient, next_chunk};
use crate::server::forward::Forwarder;
use crate::server::http::peer::Peer;
use crate::server::http::response::{Body, ConnectionExt as _, Response};

struct Merger {
    upstream: StreamClient,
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
    let charge = peer.charge(members.len() * MEMBER_BYTES).ok_or_else(ApiError::overloaded)?;
    let (chunks, body) = mpsc::channel(1);
    let merger =
        Merger { upstream: StreamClient::new(door, peer, caller, headers), body: SharedBody::new(chunks.clone()) };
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
        let access = Access::stream(target, params.broker.as_deref());
        let address = destination(&self.upstream.forwarder, target, access, self.upstream.client);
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
        self.upstream.open(address, format!("/topics/?{query}")).await.map_err(|error| match error {
            OpenError::Unsent(error) => error.to_json(),
            OpenError::Refused(_, Some(error)) => error,
            OpenError::Refused(_, None) | OpenError::NoResponse(_) => no_response(),
        })
    }

    /// Copies a broker's events to the client. Returns `None` if the stream breaks.
    async fn relay(&self, mut events: Incoming) -> Option<()> {
        let mut guard = None;
        let mut tail = [0; 2];
        while let Some(chunk) = next_chunk(&mut events).await.ok()? {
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

fn no_response() -> Value {
    ApiError::unavailable("the topic's broker did not respond to the front door; retry").to_json()
}
