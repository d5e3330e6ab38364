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

mod administration;
mod commit;
mod limits;
mod machine;
mod messaging;
mod state;
mod upkeep;

#[cfg(feature = "testing")]
#[path = "../tests/kit/mod.rs"]
pub mod testing;
#[cfg(test)]
mod tests;

pub use crate::administration::metrics::Metrics;
#[cfg(feature = "raft")]
pub use crate::state::replication::raft::change::count_table_changes;
pub use limits::state::{HoldCounts, TopicCounts};
pub use machine::{Broker, Status};
use machine::{HandlerResult, bad_body, not_supported};
#[cfg(feature = "raft")]
pub use state::raft_frame;
#[cfg(feature = "grpc")]
pub use state::view;
pub use state::{log, sql};
#[cfg(feature = "raft")]
pub use upkeep::replication::raft::status::RaftStatus;
