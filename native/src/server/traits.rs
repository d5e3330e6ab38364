//! Traits that the engine needs in addition to the core's [`Machine`]: server status, and execution of storage
//! requests.

use std::net::IpAddr;

use skylark_broker::Broker;
use skylark_broker::Metrics;
pub use skylark_core::machine::{Admission, Machine};
use skylark_core::time::Now;
use skylark_core::wire::reply::Reply;
use skylark_file_store::fs::FileSystem;
use skylark_file_store::{FileStore, NamesrvStore};
use skylark_namesrv::NameServer;
use skylark_store::{Store, StoreCompletion, StoreRequest};

use crate::server::peer_handshake::PeerSecurity;
use crate::server::replication_port;

/// The registration with a NameServer that a broker needs to count as ready.
#[derive(Clone, Copy, Debug, Default)]
pub enum Registration {
    #[default]
    Current,
    /// Any registration since the broker started.
    Once,
}

/// A state machine that runs as a server and reports readiness and metrics.
pub trait ServerMachine: Machine<LogSlice: Send> + Send + 'static {
    /// Returns the reason the server is not ready, or `None` if it is ready.
    fn unready_reason(&self, _: Now, _: Registration) -> Option<&'static str> {
        None
    }
    /// Returns the maximum number of connections.
    fn max_connections(&self) -> usize;
    /// Returns the lines that follow the first line of the `/readyz` response.
    fn readiness_details(&self) -> String {
        String::new()
    }
    /// Collects the next batch of metrics. Returns `true` if more remain.
    fn collect_metrics(&mut self, _: Now, _: &mut Metrics) -> bool {
        false
    }
    /// Returns whether the server is a Raft follower whose connections may pass sends to the leader.
    fn can_forward_sends(&self) -> bool {
        false
    }

    /// Returns the local IP address to open replication connections from.
    fn replication_ip(&self) -> Option<IpAddr> {
        None
    }
    /// Returns the settings for the handshake on a replication connection that this server opens, if there is one.
    fn dialer_security(&self) -> Option<PeerSecurity> {
        None
    }
    /// Replaces the facts that only the driver knows, which the server reports to `skylark status`.
    fn set_driver_info(&mut self, _: Vec<(String, String)>) {}
}

/// Executes a state machine's storage requests.
pub trait StoreExecutor: Send + Sync + 'static {
    /// Executes one request, blocking until it completes. May be called from several threads at once.
    fn execute(&self, request: StoreRequest) -> StoreCompletion;
}

impl<F: FileSystem> StoreExecutor for FileStore<F> {
    fn execute(&self, request: StoreRequest) -> StoreCompletion {
        FileStore::execute(self, request)
    }
}

impl StoreExecutor for NamesrvStore {
    fn execute(&self, request: StoreRequest) -> StoreCompletion {
        NamesrvStore::execute(self, request)
    }
}

impl<S> ServerMachine for Broker<S>
where
    S: Store + Send + 'static,
    S::LogSlice: Send + 'static,
{
    fn unready_reason(&self, _: Now, registration: Registration) -> Option<&'static str> {
        match registration {
            Registration::Once if self.has_ever_registered() => self.local_fault(),
            _ => self.unhealthy_reason(),
        }
    }
    fn max_connections(&self) -> usize {
        self.config().max_connections
    }
    fn readiness_details(&self) -> String {
        self.raft_health().map_or_default(|health| health.to_string())
    }
    fn collect_metrics(&mut self, now: Now, metrics: &mut Metrics) -> bool {
        Broker::collect(self, now, metrics)
    }
    fn can_forward_sends(&self) -> bool {
        Broker::can_forward_sends(self)
    }
    fn replication_ip(&self) -> Option<IpAddr> {
        Some(replication_port::local_ip(self.config()))
    }
    fn dialer_security(&self) -> Option<PeerSecurity> {
        let has_handshake = self.config().raft.enabled || self.authenticates_to_master();
        has_handshake.then(|| PeerSecurity::new(self.config(), self.published_access()))
    }
    fn set_driver_info(&mut self, entries: Vec<(String, String)>) {
        Broker::set_driver_info(self, entries);
    }
}

impl ServerMachine for NameServer {
    fn unready_reason(&self, now: Now, _: Registration) -> Option<&'static str> {
        NameServer::unready_reason(self, now)
    }
    fn set_driver_info(&mut self, entries: Vec<(String, String)>) {
        NameServer::set_driver_info(self, entries);
    }
    fn max_connections(&self) -> usize {
        self.config().max_connections
    }
}

/// Removes the log slices from `reply` and returns them in the order in which they follow its header on the wire.
pub(crate) fn take_log_slices<L>(reply: &mut Reply<L>) -> Vec<L> {
    reply.take_slices()
}
