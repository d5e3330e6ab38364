//! Passes on the sends that this broker must not store: a Raft follower's to its leader, and a lite message to its home.
//!
//! Invariants:
//! - The destination sees the client's own signature and address, and applies its own policies.
//! - A send of Skylark's clients is never forwarded. They refresh their route at once, so a direct send could overtake a
//!   forwarded one (ORD-2). A forwarded send looks like one of theirs, so it takes at most one hop.
//! - A send is never repeated. If the connection to its destination is lost, the client gets an error.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use skylark_core::ids::Call;
use skylark_core::wire::codes::request as rc;
use skylark_core::wire::encode;
use skylark_core::wire::frame::Frame;
use skylark_core::wire::request::Request;
use skylark_tools::net::exchange::{Parsed, frame_len};

use super::exchange::refuse;
use super::handshake::text;
use super::homes::{Home, Homes};
use super::leader::{BrokerEngine, Leader};
use super::remoting::{MAX_IN_FLIGHT, Upstream};
use super::routing::{Server, can_tunnel, unavailable};
use super::{Client, Forwarder};

/// The requests that a producer addresses to the master in its route.
const FORWARDED: [i32; 5] =
    [rc::SEND_MESSAGE, rc::SEND_MESSAGE_V2, rc::SEND_BATCH_MESSAGE, rc::END_TRANSACTION, rc::RECALL_MESSAGE];

/// The destinations of a broker's forwarded sends.
pub(crate) struct SendRoutes {
    forwarder: Arc<Forwarder>,
    leader: Option<Arc<Leader>>,
    homes: Arc<Homes>,
}

impl SendRoutes {
    pub(crate) fn new(engine: &BrokerEngine, forwarder: &Arc<Forwarder>) -> Arc<Self> {
        let leader = Leader::of(engine, forwarder);
        let homes = Homes::new(engine, &forwarder.directory);
        Arc::new(Self { forwarder: Arc::clone(forwarder), leader, homes })
    }
}

/// The result of [`SendForwarder::offer`].
pub(crate) enum Forwarding {
    /// This broker must handle the request itself.
    Local,
    Queued,
    /// The request must be offered again after [`SendForwarder::poll_responses`] has returned no bytes.
    Blocked,
}

/// Forwards the sends of one connection.
pub(crate) struct SendForwarder {
    routes: Arc<SendRoutes>,
    client: Client,
    links: Vec<Link>,
    lookup: Option<BoxFuture<'static, ()>>,
}

/// The connection to one destination.
struct Link {
    /// The name of a home, or `None` for this node's leader.
    home: Option<Arc<str>>,
    upstream: Upstream,
    /// The requests that wait for a response, by id.
    calls: BTreeMap<i32, Call>,
}

impl SendForwarder {
    pub(crate) fn new(routes: Arc<SendRoutes>, client: Client) -> Self {
        Self { routes, client, links: Vec::new(), lookup: None }
    }

    /// Queues `request` for another broker if it belongs there. `frame` is the request as it was received.
    pub(crate) fn offer(
        &mut self,
        call: Call,
        frame: &Frame<'_>,
        request: &Request<'_>,
        is_follower: bool,
    ) -> Forwarding {
        if !FORWARDED.contains(&call.code) || can_tunnel(frame) {
            return Forwarding::Local;
        }
        let home = match request {
            Request::Send(send) => self.routes.homes.of(send).ok_or(send.topic),
            _ => Ok(Home::Here),
        };
        // The producer ends a transaction where it sent the half message. A broker ignores an ID that it does not have.
        if call.code == rc::END_TRANSACTION && call.oneway && text(frame, "transactionId").is_some() {
            for link in self.links.iter_mut().filter(|link| link.home.is_some()) {
                link.upstream.send(&encode::forwarded(frame).unwrap_or_default());
            }
        }
        match home {
            Ok(Home::Elsewhere(name)) => self.forward(call, frame, Some(name)),
            Ok(Home::Here) if is_follower => self.forward(call, frame, None),
            Ok(Home::Here) => Forwarding::Local,
            Err(parent) => {
                self.lookup.get_or_insert_with(|| Arc::clone(&self.routes.homes).look_up(parent.into()).boxed());
                Forwarding::Blocked
            }
        }
    }

    #[cold]
    fn forward(&mut self, call: Call, frame: &Frame<'_>, home: Option<Arc<str>>) -> Forwarding {
        let Some(bytes) = encode::forwarded(frame) else { return Forwarding::Local };
        let at = self.links.iter().position(|link| link.home == home).unwrap_or(self.links.len());
        if at == self.links.len() {
            let SendRoutes { forwarder, leader, .. } = &*self.routes;
            let upstream = match (&home, leader) {
                (Some(name), _) => Upstream::open(forwarder, Server::Broker(name.to_string()), self.client, Vec::new()),
                (None, Some(leader)) => leader.open(self.client),
                (None, None) => return Forwarding::Local,
            };
            self.links.push(Link { home, upstream, calls: BTreeMap::new() });
        }
        self.links[at].upstream.send(&bytes);
        self.links[at].calls.extend((!call.oneway).then_some((call.opaque, call)));
        Forwarding::Queued
    }

    pub(crate) fn has_space(&self) -> bool {
        self.links.iter().all(|link| link.upstream.has_space() && link.calls.len() < MAX_IN_FLIGHT)
    }

    pub(crate) fn heap_size(&self) -> usize {
        self.links.iter().map(|link| link.upstream.heap_size() + link.calls.len() * size_of::<Call>()).sum()
    }

    /// Writes the queued requests, and returns the next response frames for the client. Returns no bytes when a blocked
    /// request can continue.
    pub(crate) fn poll_responses(&mut self, cx: &mut Context<'_>, can_read: bool) -> Poll<Vec<u8>> {
        let mut responses = Vec::new();
        if self.lookup.take_if(|lookup| lookup.poll_unpin(cx).is_ready()).is_some() {
            return Poll::Ready(responses);
        }
        self.links.retain_mut(|link| {
            let Poll::Ready(Err(error)) = link.poll(cx, can_read, &mut responses) else { return true };
            let reason = match &link.home {
                Some(name) => {
                    format!("{name}, the home of the lite topic, did not respond: {error}; retry the request")
                }
                None => format!("this Raft follower got no response from its leader: {error}; retry the request"),
            };
            responses.extend(link.calls.values().flat_map(|call| refuse(call, unavailable(&reason))));
            false
        });
        if responses.is_empty() { Poll::Pending } else { Poll::Ready(responses) }
    }

    /// Delivers the last one-way requests of a client that has left.
    pub(crate) async fn finish(self) {
        join_all(self.links.into_iter().map(|link| link.upstream.finish())).await;
    }
}

impl Link {
    /// Is ready once it has appended a response to `responses`.
    fn poll(&mut self, cx: &mut Context<'_>, can_read: bool, responses: &mut Vec<u8>) -> Poll<io::Result<()>> {
        let before = responses.len();
        let mut parsed = Parsed::default();
        while responses.len() == before {
            ready!(self.upstream.poll(cx, can_read))?;
            let frames = self.upstream.take_frames()?;
            let mut input = &frames[..];
            while let Some(bytes) = frame_len(input)?.and_then(|len| input.split_off(..len)) {
                let frame = parsed.parse(bytes)?;
                if frame.is_response() {
                    self.calls.remove(&frame.opaque());
                    responses.extend_from_slice(bytes);
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}
