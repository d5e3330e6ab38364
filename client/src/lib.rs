//! An async client for Skylark and Apache RocketMQ: producers, consumers and admin calls on Tokio. The `skylark` crate
//! re-exports this crate as `skylark::client`.
//!
//! ```no_run
//! use skylark_client::{Client, OutgoingMessage, StartFrom};
//!
//! # async fn example() -> Result<(), skylark_client::ClientError> {
//! let client = Client::connect("127.0.0.1:9876").await?;
//!
//! let producer = client.producer("orders-in")?;
//! let sent = producer.send(OutgoingMessage::new("orders", "one apple").tag("fruit").key("order-1")).await?;
//! println!("{} is stored in {} at offset {:?}", sent.message_id, sent.queue, sent.offset);
//!
//! let mut consumer = client.consumer("billing", "orders").tags("fruit || bread").from(StartFrom::First).start()?;
//! while let Some(message) = consumer.next().await {
//!     println!("{}", message.text().unwrap_or("not text"));
//!     // The next call to next() acks this message. Call message.nack() to have it redelivered instead.
//! }
//! client.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! [`Consumer::run_with`] processes messages concurrently and supports a graceful shutdown.
//!
//! Dropping a future cancels only its own operation. Handles are cheap to clone. When the last one is dropped, the
//! client closes in the background; await [`Client::close`] to wait for the final offset commits.
#![warn(missing_docs)]

mod admin;
mod cancellation;
mod clock;
mod connection;
mod consumer;
mod delivery;
mod driver;
mod events;
mod inbox;
mod pending_send;
mod producer;
mod run;
mod send_waiters;
mod shutdown;
mod socket;
mod stream;
mod tls;
mod token;
mod worker;

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

pub use admin::Admin;
pub use cancellation::{CancelReason, Cancellation};
pub use consumer::{Consumer, ConsumerBuilder, ConsumerEvent};
pub use delivery::Delivery;
pub use events::{ConnectionEvent, ConnectionEvents};
pub use producer::{Producer, Transaction};
pub use run::{HandlerError, HandlerFailure, RunOptions};
pub use skylark_client_core::{
    Allocation, BodyError, BodyErrorKind, ClientConfig, ClientError, Cursor, Dedup, ErrorKind, Gap, GroupMembers,
    Message, MessageQueue, OutgoingMessage, Properties, QueuePosition, QueueProgress, QueueRange, SendOptions,
    SendResult, SendStatus, StartFrom, SubscribeOptions,
};
pub use skylark_core::ids::LogPos;
pub use skylark_core::settings::TlsClient;
pub use skylark_core::time::Unix;
pub use skylark_core::wire::WireError;
pub use skylark_core::wire::body::{BrokerData, ClusterInfo, QueueData, TopicRoute};
pub use skylark_core::wire::codes::Code;
pub use skylark_core::wire::reason::Reason;
pub use skylark_core::wire::sign::{Credentials, Secret};
pub use skylark_core::wire::types::TopicConfig;
pub use tls::{Connector, TlsError};
pub use token::{TokenProvider, lite_name};
pub use worker::{Worker, WorkerBuilder};

use driver::Handle;
use skylark_client_core::AdminRequest;
use skylark_core::wire::names::READER_GROUP;

/// Code that the `skylark` server shares with the client. It is not part of the API and may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::driver::seed;

    pub mod clock {
        pub use crate::clock::Clock;
    }

    pub mod socket {
        pub use crate::socket::{Socket, dial, dial_from};
    }

    pub mod stream {
        pub use crate::stream::{deliver, read_all, write_all};
    }

    pub mod tls {
        pub use crate::tls::{
            connector, explain_error, key_mismatch, parse_chain, parse_private_key, parse_roots, provider, read,
            read_all, system_roots, tls_error, to_tls_error,
        };
    }

    pub mod token {
        pub use crate::token::fetch_token;
    }
}

/// A client for one cluster. Clones share the same connections.
#[derive(Clone, Debug)]
pub struct Client {
    handle: Arc<Handle>,
}

impl Client {
    /// Connects to a cluster. `namesrvs` lists its NameServers as `host:port`, separated by `;`.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if an address is invalid, and [`ErrorKind::NoNameServer`] if no NameServer is reachable.
    pub async fn connect(namesrvs: &str) -> Result<Self, ClientError> {
        Self::connect_with(config(namesrvs)).await
    }

    /// Connects with a custom configuration. Use [`config`] to start from the defaults.
    ///
    /// # Errors
    /// As for [`Self::connect`].
    ///
    /// # Panics
    /// Panics if called outside a Tokio runtime.
    pub async fn connect_with(config: ClientConfig) -> Result<Self, ClientError> {
        Self::connect_over(config, None).await
    }

    /// Like [`Self::connect_with`], but uses TLS for all connections if `tls` is set.
    ///
    /// # Errors
    /// As for [`Self::connect`].
    ///
    /// # Panics
    /// Panics if called outside a Tokio runtime.
    pub async fn connect_over(config: ClientConfig, tls: Option<Connector>) -> Result<Self, ClientError> {
        let client = Self { handle: Arc::new(Handle::start(config, tls, None)?) };
        client.admin().clusters().await?;
        Ok(client)
    }

    /// Like [`Self::connect_over`], but authenticates every connection with a token (JWT). The client refreshes the
    /// token before it expires, without reconnecting. Apache RocketMQ does not support tokens.
    ///
    /// # Errors
    /// As for [`Self::connect`]. Also [`ErrorKind::Token`] if the provider fails or the NameServer refuses the first
    /// token, and [`ErrorKind::Usage`] if `config` has credentials.
    ///
    /// # Panics
    /// Panics if called outside a Tokio runtime.
    pub async fn connect_with_token(
        config: ClientConfig,
        tls: Option<Connector>,
        tokens: TokenProvider,
    ) -> Result<Self, ClientError> {
        if config.credentials.is_some() {
            let message = "a client cannot use both credentials and a token; remove one of them".to_owned();
            return Err(ClientError::new(ErrorKind::Usage, message));
        }
        let client = Self { handle: Arc::new(Handle::start(config, tls, Some(tokens))?) };
        client.admin().call(AdminRequest::Connect, |_| Some(())).await?;
        Ok(client)
    }

    /// Returns the [subject name](lite_name) of this client's tokens, or `None` if it uses no tokens.
    pub fn subject(&self) -> Option<String> {
        self.handle.shared.inspect(|state| state.machine.subject().map(ToOwned::to_owned))
    }

    /// Creates a producer in the given producer group.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if the group name is invalid, and [`ErrorKind::Closed`] if the client is closed.
    pub fn producer(&self, group: &str) -> Result<Producer, ClientError> {
        Producer::new(self.handle.clone(), group)
    }

    /// Returns a builder for a consumer of `topic` in the given consumer group.
    pub fn consumer(&self, group: &str, topic: &str) -> ConsumerBuilder {
        ConsumerBuilder::new(self.handle.clone(), group, topic)
    }

    /// Returns a builder for a worker, which runs the messages of `topic` as jobs that survive crashes and deploys.
    pub fn worker(&self, group: &str, topic: &str) -> WorkerBuilder {
        WorkerBuilder::new(self.consumer(group, topic))
    }

    /// Like [`Self::worker`], in the topic's default group `skylark-jobs-TOPIC`.
    pub fn default_worker(&self, topic: &str) -> WorkerBuilder {
        self.worker(&format!("{}{topic}", skylark_core::wire::names::WORKER_GROUP_PREFIX), topic)
    }

    /// Returns a builder for a [broadcast](ConsumerBuilder::broadcast) consumer of `topic` that joins no group. Brokers
    /// store nothing for it, and it needs no permission on a group. With [`ConsumerBuilder::lite`], it reads one lite
    /// topic.
    pub fn reader(&self, topic: &str) -> ConsumerBuilder {
        self.consumer(READER_GROUP, topic).broadcast()
    }

    /// Returns a handle for querying the cluster and creating topics.
    pub fn admin(&self) -> Admin {
        Admin::new(self.handle.clone())
    }

    /// Subscribes to changes in the client's connections. The subscription starts with a
    /// [`Connected`](ConnectionEvent::Connected) event for each connection that is already open.
    pub fn connection_events(&self) -> ConnectionEvents {
        self.handle.shared.inspect(|state| state.conns.subscribe())
    }

    /// Like [`Self::close_within`], with a timeout of 30 seconds.
    pub async fn close(&self) {
        self.close_within(shutdown::DEFAULT_TIMEOUT).await;
    }

    /// Closes the client gracefully: stops fetching, waits for the running handlers of [`Consumer::run`], completes the
    /// accepted sends, commits offsets and leaves all groups. New sends are accepted until the handlers have finished.
    ///
    /// Handlers that still run after `timeout` are [canceled](Cancellation). The remaining steps take at most seven
    /// more seconds, even if the servers do not respond. The shutdown continues if this future is dropped, and a second
    /// call with a shorter timeout shortens it.
    ///
    /// A handler that awaits this method waits for itself until the timeout, so it should spawn a task for the call.
    pub async fn close_within(&self, timeout: Duration) {
        self.handle.close(timeout).await;
    }
}

/// Returns the default configuration for the given NameServers, with a unique client ID.
pub fn config(namesrvs: &str) -> ClientConfig {
    let list: Vec<String> = namesrvs
        .split([';', ','])
        .map(str::trim)
        .filter(|address| !address.is_empty())
        .map(ToOwned::to_owned)
        .collect();
    let ip = list.first().and_then(|address| local_ip(address)).unwrap_or(IpAddr::from([127, 0, 0, 1]));
    let pid = std::process::id();
    let mut config = ClientConfig::new(list, format!("{ip}@{pid}#{:x}", driver::seed()));
    config.ip = Some(ip);
    config.pid = pid as u16;
    config
}

/// Returns the local IP address that is used to reach `peer`. Sends no packets.
fn local_ip(peer: &str) -> Option<IpAddr> {
    let peer: SocketAddr = peer.parse().ok()?;
    let any: SocketAddr = if peer.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0_u16; 8], 0).into() };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(peer).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Compiles the code in the manual.
#[cfg(doctest)]
#[doc = include_str!("../../docs/clients/rust.md")]
struct Manual;
