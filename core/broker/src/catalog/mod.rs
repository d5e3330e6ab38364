//! A broker's part in the cluster's catalog. The copy itself is one of the broker's tables.
//!
//! `sync` exchanges rows with the NameServers, `reconcile` decides how they change the other tables, and `apply` makes those
//! changes. `report` tells the owner about changes that this broker made itself, and `requests` serves admin tools.
//!
//! Invariant: the other tables are saved or committed before the copy. Any difference between the two is therefore a
//! change that this broker made, and the broker needs no separate record of such changes.

mod apply;
mod reconcile;
mod report;
mod requests;
mod sync;

use alloc::sync::Arc;

use skylark_core::backend::table_writer::{TableVersions, Version};
use skylark_core::catalog::Key;
use skylark_core::ids::{Call, ConnId, RequestId};
use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::catalog::{Kind, Report, Row, Stamp};
use skylark_store::StoreRequest;

/// The state that a broker does not save.
#[derive(Debug, Default)]
pub struct CatalogState {
    /// The source of a new cluster ID.
    seed: u64,
    /// One link per NameServer.
    links: Vec<SyncLink>,
    /// Whether a transfer has ended since the broker started.
    has_settled: bool,
    /// The Raft term, and whether this broker was a slave or follower, when the state was last reset.
    role: Option<(i64, bool)>,
    /// The change counters of the topics, groups, users and settings at the last comparison with the copy.
    compared: Option<[i64; 4]>,
    /// The items in which the tables may differ from the copy.
    unchecked: OrdSet<Key>,
    /// The items in which they did differ at the last comparison.
    differing: OrdSet<Key>,
    /// Whether users have changed that the connections have yet to be checked against.
    has_new_users: bool,
    /// The latest report, whose items the owner has not all adopted.
    report: Report,
    /// Whether this broker has made a report since it became the master.
    has_reported: bool,
    /// The save of the copy that makes the report's number durable. The report is not sent before then.
    report_save: Option<Version>,
    /// The deletions that wait for a read from storage, each with the time at which it stops waiting.
    deferred: Vec<(Arc<Row>, Instant)>,
    /// The status requests that wait for a version, each with its deadline.
    waiters: Vec<(Call, i64, Instant)>,
    /// Whether the next save of the copy must wait for the whole topic table, and not only for its recent changes.
    pub has_removed_topics: bool,
    /// The write of the copy, and the table versions that must be saved first.
    pub held_write: Option<(TableVersions, StoreRequest)>,
}

impl CatalogState {
    pub fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let waits = self.waiters.first().map(|(.., at)| *at).into_iter();
        let requests = self.links.iter().filter_map(|link| link.pending).map(|(_, at)| at);
        waits.chain(requests).chain(self.deferred.first().map(|(_, at)| *at)).min()
    }

    /// Returns whether the first transfer with a NameServer over `conn` has completed or failed.
    pub fn is_settled_on(&self, namesrv: usize, conn: Option<ConnId>) -> bool {
        self.links.get(namesrv).is_some_and(|link| link.conn == conn && link.is_settled)
    }

    pub fn on_topic_removed(&mut self, name: &str) {
        self.has_removed_topics = true;
        self.unchecked.extend([(Kind::Topic, name.into()), (Kind::Home, name.into())]);
    }

    /// Makes an exchange with every NameServer due.
    pub fn wake_links(&mut self) {
        self.links.iter_mut().for_each(|link| link.is_due = true);
    }
}

/// The exchange of rows over one connection to a NameServer.
#[derive(Debug, Default)]
struct SyncLink {
    conn: Option<ConnId>,
    /// The exchange in flight, and its deadline.
    pending: Option<(RequestId, Instant)>,
    /// The request that the NameServer answers once it has something new.
    watch: Option<RequestId>,
    is_due: bool,
    /// Whether the NameServer had accepted this broker's registration at the last check.
    is_registered: bool,
    /// Whether the first transfer on this connection has completed or failed.
    is_settled: bool,
    /// The NameServer's copy as of its last response, if that is a copy of this broker's catalog.
    remote: Option<Stamp>,
    /// The versions after which the next pages start, while a transfer is in progress.
    pull: Option<i64>,
    push: Option<i64>,
    /// The difference between the two copies' digests, and when it appeared.
    difference: Option<(i64, Instant)>,
    /// The difference for which all rows have been transferred.
    repaired: i64,
    /// The number of the report that the NameServer has.
    sent_report: i64,
    error: Option<String>,
}
