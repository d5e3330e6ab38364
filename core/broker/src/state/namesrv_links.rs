//! State of the broker's registration with NameServers.
//!
//! Tracks the connection to each NameServer. Also tracks the requests that changed a topic and must wait until the
//! broker has registered that change.

use alloc::collections::VecDeque;

use skylark_core::backend::table_writer::TableVersions;
use skylark_core::ids::{Call, ConnId, RequestId};
use skylark_core::machine::LinkState;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};

/// Initial and maximum reconnect backoff, in ms. The maximum is below a NameServer's `warm_up_ms`.
const REDIAL_MS: (u64, u64) = (500, 2000);

/// An open connection to a NameServer.
#[derive(Debug)]
pub struct NamesrvConn {
    pub conn: ConnId,
    /// The broker address that is registered over this connection.
    pub address: String,
}

/// A register or unregister request in flight.
#[derive(Clone, Copy, Debug)]
pub struct PendingRegistration {
    pub request_id: RequestId,
    /// The topic table version that the request carries, or 0 for an unregister request.
    pub version: i64,
    pub deadline: Instant,
}

/// Connection and registration state for one NameServer.
#[derive(Debug)]
pub struct NamesrvLink {
    /// The NameServer's `host:port`.
    pub name: String,
    pub state: LinkState<NamesrvConn>,
    backoff_ms: u64,
    pub pending: Option<PendingRegistration>,
    /// The topic table version that the NameServer has, or `None` before the first full registration on this
    /// connection.
    pub registered_version: Option<i64>,
    /// Whether a registration has succeeded on this or an earlier connection.
    pub has_registered: bool,
    /// Whether the NameServer's last response was that a recovered or restored Raft group has replaced this broker's.
    pub is_superseded: bool,
    /// Time at which the broker next sends its whole topic table to this NameServer.
    pub register_at: Instant,
}

impl NamesrvLink {
    /// Creates a disconnected NameServer link whose first connection attempt is due immediately.
    pub fn new(name: String, now: Now) -> Self {
        Self {
            name,
            state: LinkState::Down(now.mono),
            backoff_ms: REDIAL_MS.0,
            pending: None,
            registered_version: None,
            has_registered: false,
            is_superseded: false,
            register_at: now.mono,
        }
    }

    /// Marks the link as disconnected and schedules a reconnect with exponential backoff.
    pub fn disconnect(&mut self, now: Instant) {
        self.state = LinkState::Down(now.plus_ms(self.backoff_ms));
        self.backoff_ms = (self.backoff_ms * 2).min(REDIAL_MS.1);
        self.pending = None;
        self.registered_version = None;
    }

    /// Records a successful registration and resets the backoff.
    pub fn on_registered(&mut self, version: i64) {
        self.registered_version = Some(version);
        self.backoff_ms = REDIAL_MS.0;
        self.has_registered = true;
    }

    pub fn conn(&self) -> Option<ConnId> {
        if let LinkState::Up(NamesrvConn { conn, .. }) = self.state { Some(conn) } else { None }
    }
}

/// A request that created, updated or deleted a topic, and that waits until the change is saved and registered.
#[derive(Debug)]
pub struct TopicWaiter {
    pub call: Call,
    /// The saves that must complete before the broker responds.
    pub saves: TableVersions,
    /// The request waits until the broker has registered this version of the topic table with the NameServers.
    pub topics_version: i64,
    /// Time at which the request stops waiting for the topic change to be saved and registered with the NameServers.
    pub deadline: Instant,
    /// Whether the request creates or updates a topic, in which case its latency is recorded.
    pub is_upsert: bool,
}

/// The links to all NameServers.
#[derive(Debug)]
pub struct NamesrvLinks {
    /// Indexed by `LinkId`.
    pub namesrvs: Vec<NamesrvLink>,
    /// Topic change requests that await their response, oldest first. The broker responds after it has saved the change
    /// and registered it with the NameServers.
    pub waiters: VecDeque<TopicWaiter>,
    /// The topics whose consumers must refresh their routes, each with the version that the NameServers need first.
    pub outdated_routes: OrdMap<String, i64>,
    /// Whether a NameServer routes this broker's name to another broker, and none has accepted this one since.
    pub is_name_taken: bool,
    last_request_id: i32,
}

impl NamesrvLinks {
    /// Creates one disconnected link per NameServer address.
    pub fn new(names: &[String], now: Now) -> Self {
        let namesrvs = names.iter().map(|name| NamesrvLink::new(name.clone(), now)).collect();
        Self {
            namesrvs,
            waiters: VecDeque::new(),
            outdated_routes: OrdMap::new(),
            is_name_taken: false,
            last_request_id: 0,
        }
    }

    /// Makes a registration of all topics due, for a change that an incremental one cannot express.
    pub fn request_full_registration(&mut self, now: Instant) {
        self.namesrvs.iter_mut().for_each(|namesrv| namesrv.register_at = now);
    }

    /// Allocates the id for an outgoing request. The broker uses this one sequence for all connections, not only those
    /// to NameServers.
    pub fn next_request_id(&mut self) -> RequestId {
        self.last_request_id = self.last_request_id.wrapping_add(1);
        RequestId(self.last_request_id)
    }

    /// Returns the number of requests sent so far. The count wraps around.
    pub fn request_count(&self) -> usize {
        self.last_request_id as usize
    }
}
