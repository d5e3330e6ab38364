//! The broker: accepts messages, stores them, and delivers them to consumers.
//!
//! Each directory is a floor. From the bottom up, they are `state`, `commit`, `limits`, `messaging`, `upkeep`,
//! `administration` and `machine`. Code uses only the modules, and the methods and fields of [`Broker`], that are on its
//! own floor or a lower one. A higher floor learns of a change when `Broker::advance` runs it. `cargo xtask tidy` checks this.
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
pub use state::parked::fences::FenceCheck;
#[cfg(feature = "raft")]
pub use state::raft_frame;
pub use state::role::Status;
#[cfg(feature = "grpc")]
pub use state::view;
pub use state::{log, sql};
#[cfg(feature = "raft")]
pub use upkeep::replication::raft::status::RaftStatus;

use alloc::collections::VecDeque;

use skylark_core::backend::table_writer::{TableVersions, TableWriter};
use skylark_core::config::BrokerConfig;
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::{Store, StoreRequest};

use state::parked::PendingAck;

/// The result of a request handler: a response, `Ok(None)` if the broker will respond later, or an error response.
type HandlerResult<L> = Result<Option<Reply<L>>, Refusal>;

/// A callback that resumes a suspended request once the data that it needs has been loaded from storage.
type Continuation<S> = Box<dyn FnOnce(&mut Broker<S>, Now, &[u8]) -> HandlerResult<<S as Store>::LogSlice> + Send>;

/// The sans-I/O state machine of one broker.
// A field belongs to the floor that its type's path names, or else to the first floor.
pub struct Broker<S: Store> {
    config: BrokerConfig,
    settings: state::saved_settings::RuntimeSettings,
    /// The current time, as passed in with the most recent request, timeout or other event.
    now: Now,
    log: state::log::Log<S, PendingAck<S::LogSlice>>,
    tables: state::tables::Tables,
    /// Schedules the saving of changed tables, and tracks which changes are on disk.
    writer: TableWriter,
    recent_topics: state::tables::recent_topics::RecentTopics,
    recent_offsets: state::tables::offsets::recent::RecentOffsets,
    /// The write of a checkpoint, and the table versions that must be saved first.
    held_checkpoint: Option<(TableVersions, StoreRequest)>,
    /// On a Raft leader, the responses whose table changes are not yet in an entry.
    #[cfg(feature = "raft")]
    commit_waiters: Vec<PendingAck<S::LogSlice>>,
    clients: state::clients::Clients,
    parked: state::parked::ParkedRequests<Continuation<S>>,
    links: state::namesrv_links::NamesrvLinks,
    catalog: state::catalog::CatalogState,
    replication: state::replication::Replication,
    deferred: state::deferred::Deferred,
    statistics: state::statistics::Statistics,
    history: state::history::History,
    observations: state::observations::Observations,
    error_slots: state::failure::ErrorSlots,
    scan_at: Instant,
    stopping: bool,
    out: VecDeque<Output<S::LogSlice>>,

    save_waiters: Vec<commit::SaveWaiter<S::LogSlice>>,

    limits: limits::state::LimitState,
    expiry: limits::expiry::Expiry,
    losses: limits::losses::list::Losses,
    bridges: limits::bridge_reports::BridgeReports,

    defaults: messaging::produce::defaults::MessageDefaults,
    /// `None` if this broker copies records from another one.
    restart: Option<messaging::consume::restart::Restart>,
    lite: messaging::lite::LiteState,
    lanes: messaging::lanes::Lanes,
    retry_topics: messaging::consume::retry_topics::RetryTopics,
    #[cfg(feature = "grpc")]
    deliveries: messaging::consume::delivery::GrpcDeliveries,

    retention: upkeep::retention::RetentionState,
    edges: upkeep::edges::contacts::Contacts,
}
