//! The broker: accepts messages, stores them, and delivers them to consumers.
//!
//! The modules form floors, which this file lists from the bottom up. A method of [`Broker`] calls only those of its own
//! floor and of lower ones. A higher floor learns of a change when `Broker::advance` runs it. `cargo xtask tidy` checks
//! the calls against this list.
//!
//! A file either defines state and never names `Broker`, or contains `impl Broker` handlers. Framing is in
//! `skylark-core`, and file I/O is in the drivers.
//!
//! This example is a complete driver for an in-memory broker and a client that lists its topics:
//!
//! ```
//! use skylark_broker::Broker;
//! use skylark_core::config::BrokerConfig;
//! use skylark_core::ids::{ConnAddrs, ConnId};
//! use skylark_core::machine::{Admission, Machine};
//! use skylark_core::output::Output;
//! use skylark_core::session::{Incoming, Session};
//! use skylark_core::time::{Instant, Now, Unix};
//! use skylark_core::wire::encode;
//! use skylark_store::SavedTables;
//! use skylark_store::memory::MemoryStore;
//! use skylark_store::recovery::RecoveredStore;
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

// Floor 1, state: what does this broker hold?
mod clients; // connections, their identities and quotas, and the members of groups
pub mod log; // the CommitLog, ConsumeQueues, watermarks, flushes and disk usage
mod parked; // requests that wait for a message or for a read from storage
#[cfg(feature = "raft")]
pub mod raft_frame; // the messages between Raft nodes
mod recording; // counts failures and notes changes, for the reports of floor 6
mod role; // master, slave, leader or follower
mod saved_settings; // the settings that were changed at runtime
pub mod sql; // SQL92 filters
mod tables; // topics, groups, consumer offsets, users and the catalog's copy
#[cfg(feature = "grpc")]
pub mod view; // read-only settings for the gRPC and HTTP handlers

// Floor 2, commit: when does a change count?
mod commit; // once it is saved, or committed by the Raft group
mod registration; // for a topic, also once the NameServers know it

// Floor 3, limits: what may be read and written?
mod limits; // served offsets, holds, and space for a write
mod losses; // the messages that consumers can no longer get

// Floor 4, messaging: how is a message accepted and delivered?
mod consume; // pull, pop, send-back and queue assignment
mod deferred; // delay-level, timer and transactional messages
mod dispatch; // wakes consumers and acknowledges sends when a watermark advances
mod lanes; // conditional sends
mod lite; // lite consumer groups
mod members; // heartbeats and queue locks
mod produce; // send, request-reply and recall
mod query; // finds messages by key or position
mod topics; // creates and deletes topics

// Floor 5, upkeep: what must be copied, saved or deleted?
mod access; // applies changed users to connections
mod bridge_status; // the reports of local bridges
mod edges; // the reports of a center's edges
mod expiry; // removes expired lite topics
mod persist; // saves the tables
mod replication; // master-slave replication and Raft
mod retention; // decides where the log may start
mod settings; // changes settings at runtime

// Floor 6, administration: what does an operator or another server ask?
mod activity; // the lag, failures and waiting retries of groups
mod admin; // the requests of admin tools
mod catalog; // follows or owns the cluster's catalog
#[cfg(not(target_family = "wasm"))]
mod drain; // empties a broker, and receives the messages of another one
mod history; // an hour of samples, and recent events
pub mod metrics; // counters and Prometheus output

// Floor 7, the machine: routes each input, and runs `advance`.
mod machine;

#[cfg(feature = "testing")]
#[path = "../tests/kit/mod.rs"]
pub mod testing;
#[cfg(test)]
mod tests;

pub use limits::state::{HoldCounts, TopicCounts};
pub use machine::{Broker, Status};
use machine::{HandlerResult, bad_body, not_supported};
#[cfg(feature = "raft")]
pub use replication::raft::change::count_table_changes;
#[cfg(feature = "raft")]
pub use replication::raft::status::RaftStatus;
