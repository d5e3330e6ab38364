//! The interface between the handlers and the driver that runs them.

use alloc::sync::Arc;

use bytes::Bytes;
use skylark_broker::view::BrokerView;
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::{ClusterInfo, TopicRoute};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::Request;

use crate::{ClientState, Metadata, Method, Status};

/// One call's view of its client's session, which the broker sees as one connection.
#[allow(async_fn_in_trait, reason = "drivers use concrete hosts, so the compiler infers whether a future is Send")]
pub trait Host {
    /// A range of the commit log.
    type Slice: AsRef<[u8]>;

    fn now(&self) -> Now;

    /// Returns the headers of this call.
    fn metadata(&self) -> &Metadata;

    /// Checks that the session's principal may make `request`, without submitting it.
    fn permit(&self, request: &Request<'_>) -> Result<(), Refusal>;

    /// Checks the permission for `request`, submits it to the broker and waits for the response. The host retries
    /// under backpressure, and reports every error as [`Reply::Refused`].
    async fn call(&self, request: Request<'_>) -> Reply<Self::Slice>;

    /// Submits a one-way request without a permission check. It is synchronous, so cleanup code can call it in `Drop`.
    fn notify(&self, request: Request<'_>);

    /// Passes the broker the response frame for a request that it sent to this session.
    fn respond(&self, frame: Vec<u8>);

    /// Reads the broker's topics, groups and limits. `read` may run under the broker's lock, so it must be short.
    fn view<R>(&self, read: impl FnOnce(&dyn BrokerView) -> R) -> R;

    /// Reads or updates the session's state, which starts as the default. `update` must not call the host.
    fn client<R>(&self, update: impl FnOnce(&mut ClientState) -> R) -> R;

    /// Returns the route of `topic` from the NameServers or a cache, or `None` if the topic does not exist.
    async fn route(&self, topic: &str) -> Result<Option<Arc<TopicRoute>>, Status>;

    /// Returns the clusters and brokers that the NameServers list, possibly from a cache.
    async fn cluster(&self) -> Result<Arc<ClusterInfo>, Status>;

    /// Returns the names of the brokers that a NameServer has lost recently, and that have no master now.
    async fn absent_brokers(&self) -> Vec<String>;

    /// Returns whether the broker belongs to a Raft group.
    fn is_raft_node(&self) -> bool;

    /// Creates a missing topic as a first send would, if the broker creates topics automatically.
    fn create_topic(&self, name: &str) -> Result<(), Refusal>;

    /// Makes the same call, with the client's headers, to the broker at `address`. Neither `message` nor the
    /// response has a prefix.
    async fn forward(&self, address: &str, method: Method, message: Bytes) -> Result<Bytes, Status>;
}
