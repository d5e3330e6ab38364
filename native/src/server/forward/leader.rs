//! Connects a Raft follower's clients to its leader. Apache's producers keep a route for 30 s, even if it fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use skylark_broker::Broker;
use skylark_file_store::{LogReader, OsFileSystem};
use tokio::time::{Instant, sleep, timeout_at};

use super::remoting::Upstream;
use super::routing::Server;
use super::{Client, Forwarder};
use crate::server::engine::Engine;
use crate::tls::Socket;

/// Maximum time that a send waits for a leader. It leaves a part of the client's 3 s for another broker.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks for a new leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) type BrokerEngine = Arc<Engine<Broker<LogReader<OsFileSystem>>>>;

/// Finds the leader of this node's Raft group.
pub(super) struct Leader {
    engine: BrokerEngine,
    forwarder: Arc<Forwarder>,
    name: String,
    /// Whether the last wait for a leader timed out. Sends then fail without waiting, so that they reach another broker.
    is_missing: AtomicBool,
}

impl Leader {
    /// Returns `None` if the broker is not a Raft node.
    pub(super) fn of(engine: &BrokerEngine, forwarder: &Arc<Forwarder>) -> Option<Arc<Self>> {
        let name = engine.read(|broker| broker.config().raft.enabled.then(|| broker.config().name.clone()))?;
        let engine = Arc::clone(engine);
        let forwarder = Arc::clone(forwarder);
        Some(Arc::new(Self { engine, forwarder, name, is_missing: AtomicBool::new(false) }))
    }

    pub(super) fn open(self: &Arc<Self>, client: Client) -> Upstream {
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
