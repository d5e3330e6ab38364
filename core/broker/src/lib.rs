//! The broker: accepts messages, stores them, and delivers them to consumers.
//!
//! `machine` defines [`Broker`] and passes each input to its handler. The other modules each cover one feature:
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`log`] | CommitLog, ConsumeQueues, watermarks, flushing, disk usage |
//! | `tables` | topics, subscription groups, consumer offsets, users |
//! | `produce` | send, request-reply, recall |
//! | `consume` | pull, pop, send-back, queue assignment |
//! | `lite` | lite consumer groups: subscriptions, ordered pops, lag |
//! | `lanes` | conditional sends: opening, reading and renewing lanes |
//! | `bridge_status`, `edges` | the reports of local bridges, and of the edges of a center |
//! | `deferred` | delay-level, timer and transactional messages |
//! | `expiry` | retention per topic, and the removal of expired light queues |
//! | `retention` | decides where the log may start, and refuses sends when it cannot shrink |
//! | `losses` | reports the messages that consumers can no longer get |
//! | `drain` | empties a broker, and receives the messages of another one |
//! | `parked` | requests that wait for a message or for a read from storage |
//! | `clients` | connected clients, their groups, queue locks, quotas |
//! | `replication` | master-slave replication and Raft |
//! | `registration` | NameServer connections |
//! | `catalog` | this broker's part in the cluster's catalog |
//! | `activity` | the lag, failures and waiting retries of consumer groups |
//! | `admin` | requests from admin tools |
//! | [`metrics`] | counters and Prometheus metrics |
//! | `history` | an hour of traffic and lag samples, and recent events |
//!
//! A file either defines state and never names `Broker`, or contains `impl Broker` handlers. Framing is in the `wire`
//! and `session` modules, and file I/O is in the drivers.
//!
//! This example is a complete driver for an in-memory broker and a client that lists its topics:
//!
//! ```
//! use skylark_broker::Broker;
//! use skylark_store::SavedTables;
//! use crate::config::BrokerConfig;
//! use skylark_core::ids::{ConnAddrs, ConnId};
//! use skylark_core::machine::{Admission, Machine};
//! use skylark_core::output::Output;
//! use skylark_core::session::{Incoming, Session};
//! use crate::backend::memory::MemoryStore;
//! use crate::backend::recovery::RecoveredStore;
//! use skylark_core::time::{Instant, Now, Unix};
//! use skylark_core::wire::encode;
//!
//! let now = Now { mono: Instant(0), wall: Unix(1_700_000_000_000) };
//! let (store, recovered) = (MemoryStore::new(1 << 30), RecoveredStore::empty(1 << 30, false));
//! let mut broker = Broker::new(BrokerConfig::default(), store, recovered, SavedTables::default(), 1, now);
//!
//! // A client connects and sends a frame: frame length, header length, header.
//! let address = "127.0.0.1:10911".parse().unwrap();
//! broker.handle_connected(now, ConnId(1), ConnAddrs { peer: address, local: address });
//! let header = br#"{"code":21,"flag":0,"language":"JAVA","opaque":7,"version":401}"#;
//! let length = header.len() as u32;
//! let mut input = [&(length + 4).to_be_bytes()[..], &length.to_be_bytes(), header].concat();
//!
//! // The session decodes the bytes into requests.
//! let mut session = Session::new(ConnId(1));
//! session.split(&mut input).unwrap();
//! for index in 0..session.len() {
//!     if let Some(Incoming::Request(call, request)) = session.get(index, &input) {
//!         assert_eq!(broker.handle_request(now, call, request), Admission::Accepted);
//!     }
//! }
//!
//! // Drain and execute the outputs.
//! let mut sent = Vec::new();
//! while let Some(output) = broker.poll_output() {
//!     match output {
//!         Output::Store(request) => {
//!             let completion = broker.store_mut().execute(request);
//!             broker.handle_store_completion(now, completion);
//!         }
//!         Output::Reply { call, reply } => encode::reply(&call, &reply, &mut sent),
//!         _ => {}
//!     }
//! }
//! assert!(String::from_utf8_lossy(&sent).contains("TBW102"));
//! assert!(broker.poll_timeout() > Some(now.mono));
//! ```
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod activity;
mod admin;
mod bridge_status;
mod catalog;
mod clients;
mod consume;
mod deferred;
mod dispatch;
mod drain;
mod edges;
mod expiry;
mod history;
mod lanes;
mod lite;
pub mod log;
mod losses;
mod machine;
pub mod metrics;
mod parked;
mod produce;
#[cfg(feature = "raft")]
pub mod raft_frame;
mod registration;
mod replication;
mod retention;
mod saved_settings;
pub mod sql;
mod tables;
#[cfg(feature = "testing")]
#[path = "../tests/kit/mod.rs"]
pub mod testing;
#[cfg(test)]
mod tests;
#[cfg(feature = "grpc")]
pub mod view;

pub use machine::{Broker, Status};
use machine::{HandlerResult, bad_body, not_supported};
#[cfg(feature = "raft")]
pub use replication::raft::change::count_table_changes;
#[cfg(feature = "raft")]
pub use replication::raft::status::RaftStatus;
pub use retention::{HoldCounts, TopicCounts};

/// Whether this build has Raft. Code that checks it compiles to nothing without the feature.
const HAS_RAFT: bool = cfg!(feature = "raft");
