//! Serves RocketMQ 5's gRPC clients: HTTP/2, sessions and limits. The handlers are in the `skylark-grpc` crate.
//!
//! One task serves a connection and runs all its calls. Each client has a session, which the broker sees as a
//! connection of its own.
//!
//! Invariants:
//! - A client is authenticated by its headers before its request is buffered (SEC-4, SEC-7).
//! - Requests and responses are charged to the connection's reservation (SEC-10).
//! - Received messages whose response cannot be written are returned to the broker.
//! - A browser cannot make a call (SEC-11).

mod call;
mod connection;
mod forward;
mod front_door;
mod host;
mod keepalive;
mod limits;
mod peer;
mod proxy;
mod session;
mod stream;
mod telemetry;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use skylark_tools::net::CLOSE_TIMEOUT;
use tokio::sync::watch;

pub(crate) use self::connection::serve;
pub(crate) use self::proxy::GrpcNamesrv;
use self::session::Sessions;
use crate::server::FileBroker;
use crate::server::acl::SharedAcl;
use crate::server::engine::Engine;
use crate::server::forward::Forwarder;
use crate::server::forward::directory::Directory;
use crate::server::traits::Machine;

/// The first bytes of the HTTP/2 connection preface.
pub(crate) const PREFACE: &[u8] = b"PRI ";

type LogSlice = <FileBroker as Machine>::LogSlice;

/// The server behind a listener's gRPC connections.
#[derive(Clone, Default)]
pub(crate) enum Grpc {
    /// A port that has no access to messages, such as a gateway's.
    #[default]
    None,
    Broker(Arc<GrpcBroker>),
    /// A NameServer without a broker in its process.
    Namesrv(Arc<GrpcNamesrv>),
    FrontDoor(Arc<Forwarder>, Arc<SharedAcl>),
}

impl Grpc {
    fn forwarder(&self) -> Option<&Arc<Forwarder>> {
        match self {
            Self::None => None,
            Self::Broker(broker) => Some(&broker.forwarder),
            Self::Namesrv(namesrv) => Some(&namesrv.forwarder),
            Self::FrontDoor(door, _) => Some(door),
        }
    }

    /// Returns the broker in this process.
    fn broker(&self) -> Option<&Arc<GrpcBroker>> {
        if let Self::Broker(broker) = self { Some(broker) } else { None }
    }
}

/// The state that all gRPC connections of a broker share.
pub(crate) struct GrpcBroker {
    engine: Arc<Engine<FileBroker>>,
    acl: Arc<SharedAcl>,
    forwarder: Arc<Forwarder>,
    sessions: Sessions,
    /// Set when the broker has stopped. Each connection holds a receiver.
    stopped: watch::Sender<bool>,
}

impl GrpcBroker {
    pub(crate) fn new(engine: &Arc<Engine<FileBroker>>, acl: &Arc<SharedAcl>, directory: &Arc<Directory>) -> Arc<Self> {
        Arc::new(Self {
            engine: Arc::clone(engine),
            acl: Arc::clone(acl),
            forwarder: Arc::new(Forwarder::new(directory)),
            sessions: Sessions::default(),
            stopped: watch::Sender::default(),
        })
    }

    /// Ends all calls, and waits briefly until their responses are written.
    ///
    /// Call this after the broker has stopped. A running broker would redeliver the messages that the clients of the
    /// closed sessions are still processing.
    pub(crate) async fn shut_down(&self) {
        self.stopped.send_replace(true);
        self.sessions.close_all();
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.stopped.closed()).await;
    }
}
