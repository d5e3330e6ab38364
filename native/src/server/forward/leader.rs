//! Passes the sends that reach a Raft follower to its leader. Apache's producers keep a route for 30 s, even if it fails.
//!
//! Invariants:
//! - The leader sees the client's own signature and address, and applies its own policies.
//! - A send of Skylark's clients is never forwarded. They refresh their route at once, so a direct send could overtake a
//!   forwarded one (ORD-2). A forwarded send looks like one of theirs, so it takes at most one hop.
//! - A send is never repeated. If the connection to the leader is lost, the client gets an error.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use skylark_broker::Broker;
use skylark_core::ids::Call;
use skylark_core::wire::codes::request as rc;
use skylark_core::wire::encode;
use skylark_core::wire::frame::Frame;
use skylark_file_store::{LogReader, OsFileSystem};
use skylark_tools::net::exchange::{Parsed, frame_len};
use tokio::time::{Instant, sleep, timeout_at};

use super::exchange::refuse;
use super::remoting::{MAX_IN_FLIGHT, Upstream};
use super::routing::{Server, can_tunnel, unavailable};
use super::{Client, Forwarder};
use crate::server::engine::Engine;
use crate::tls::Socket;

/// The requests that a producer addresses to the master in its route.
const FORWARDED: [i32; 5] =
    [rc::SEND_MESSAGE, rc::SEND_MESSAGE_V2, rc::SEND_BATCH_MESSAGE, rc::END_TRANSACTION, rc::RECALL_MESSAGE];
/// Maximum time that a send waits for a leader. It leaves a part of the client's 3 s for another broker.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks for a new leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

type BrokerEngine = Arc<Engine<Broker<LogReader<OsFileSystem>>>>;

/// Finds the leader of this node's Raft group.
pub(crate) struct Leader {
    engine: BrokerEngine,
    forwarder: Arc<Forwarder>,
    name: String,
    /// Whether the last wait for a leader timed out. Sends then fail without waiting, so that they reach another broker.
    is_missing: AtomicBool,
}

impl Leader {
    /// Returns `None` if the broker is not a Raft node.
    pub(crate) fn of(engine: &BrokerEngine, forwarder: &Arc<Forwarder>) -> Option<Arc<Self>> {
        let name = engine.read(|broker| broker.config().raft.enabled.then(|| broker.config().name.clone()))?;
        let (engine, forwarder) = (Arc::clone(engine), Arc::clone(forwarder));
        Some(Arc::new(Self { engine, forwarder, name, is_missing: AtomicBool::new(false) }))
    }

    fn open(self: &Arc<Self>, client: Client) -> Upstream {
        let leader = Arc::clone(self);
        let task = async move {
            let (socket, address) = leader.connect(client).await?;
            let replaced = async move {
                while leader.address().is_ok_and(|current| current.is_none_or(|current| current == address)) {
                    sleep(CHECK_INTERVAL).await;
                }
            };
            Ok((socket, replaced.boxed()))
        };
        Upstream::new(Server::Broker(self.name.clone()), task.boxed(), Vec::new())
    }

    /// Connects to the leader, and waits for an election if necessary.
    async fn connect(&self, client: Client) -> Result<(Socket, String), String> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let result = match self.address()? {
                Some(address) => match timeout_at(deadline, self.forwarder.connect(&address, client)).await {
                    Ok(socket) => socket.map(|socket| (socket, address)),
                    Err(_) => Err(format!("the connection to {address} timed out")),
                },
                None => Err("the group has no leader".into()),
            };
            if result.is_ok() || self.is_missing.load(Ordering::Relaxed) || Instant::now() + CHECK_INTERVAL >= deadline
            {
                self.is_missing.store(result.is_err(), Ordering::Relaxed);
                return result;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns the leader's address if it is known. Fails if this node has stopped forwarding.
    fn address(&self) -> Result<Option<String>, &'static str> {
        let address =
            self.engine.read(|broker| broker.can_forward_sends().then(|| broker.raft_leader_address().map(Into::into)));
        address.ok_or("this node has become the leader or is shutting down")
    }
}

/// Forwards the sends of one connection.
pub(crate) struct SendForwarder {
    leader: Arc<Leader>,
    client: Client,
    upstream: Option<Box<Upstream>>,
    /// The requests that wait for the leader, by id.
    calls: BTreeMap<i32, Call>,
}

impl SendForwarder {
    pub(crate) fn new(leader: Arc<Leader>, client: Client) -> Self {
        Self { leader, client, upstream: None, calls: BTreeMap::new() }
    }

    /// Queues a request for the leader. Returns `false` if this node must handle the request itself.
    #[cold]
    pub(crate) fn try_forward(&mut self, call: Call, frame: &Frame<'_>) -> bool {
        if !FORWARDED.contains(&call.code) || can_tunnel(frame) {
            return false;
        }
        let Some(bytes) = encode::forwarded(frame) else { return false };
        self.upstream.get_or_insert_with(|| Box::new(self.leader.open(self.client))).send(&bytes);
        self.calls.extend((!call.oneway).then_some((call.opaque, call)));
        true
    }

    pub(crate) fn has_space(&self) -> bool {
        self.upstream.as_ref().is_none_or(|upstream| upstream.has_space() && self.calls.len() < MAX_IN_FLIGHT)
    }

    pub(crate) fn heap_size(&self) -> usize {
        self.upstream.as_ref().map_or(0, |upstream| upstream.heap_size() + self.calls.len() * size_of::<Call>())
    }

    /// Writes the queued requests, and returns the next response frames for the client.
    pub(crate) fn poll_responses(&mut self, cx: &mut Context<'_>, can_read: bool) -> Poll<Vec<u8>> {
        let mut responses = Vec::new();
        while responses.is_empty() {
            let Some(upstream) = &mut self.upstream else { return Poll::Pending };
            let input = ready!(upstream.poll(cx, can_read)).and_then(|()| upstream.take_frames());
            if let Err(error) = input.and_then(|input| self.copy_responses(&input, &mut responses)) {
                self.upstream = None;
                let reason = format!("this Raft follower got no response from its leader: {error}; retry the request");
                for call in std::mem::take(&mut self.calls).values() {
                    responses.append(&mut refuse(call, unavailable(&reason)));
                }
            }
        }
        Poll::Ready(responses)
    }

    fn copy_responses(&mut self, mut input: &[u8], responses: &mut Vec<u8>) -> io::Result<()> {
        let mut parsed = Parsed::default();
        while let Some(bytes) = frame_len(input)?.and_then(|len| input.split_off(..len)) {
            let frame = parsed.parse(bytes)?;
            if frame.is_response() {
                self.calls.remove(&frame.opaque());
                responses.extend_from_slice(bytes);
            }
        }
        Ok(())
    }

    /// Delivers the last one-way requests of a client that has left.
    pub(crate) async fn finish(self) {
        if let Some(upstream) = self.upstream {
            upstream.finish().await;
        }
    }
}
