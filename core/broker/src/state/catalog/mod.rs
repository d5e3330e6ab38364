//! The progress of a broker's work on the catalog: its exchanges, reports and store marks.

pub mod identity;

use alloc::sync::Arc;

use skylark_core::backend::table_writer::{TableVersions, Version};
use skylark_core::catalog::Key;
use skylark_core::ids::{Call, ConnId, LogPos, RequestId};
use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::catalog::{Claim, Head, Kind, Report, Row, Stamp, StoreMark, Text};
use skylark_core::wire::body::losses::Loss;
use skylark_core::wire::reason::Reason;
use skylark_store::StoreRequest;

/// The state that a broker does not save.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct CatalogState {
    /// The source of a new cluster ID or store ID.
    pub seed: u64,
    /// One link per NameServer.
    pub links: Vec<SyncLink>,
    /// Whether a transfer has ended since the broker started.
    pub has_settled: bool,
    /// The Raft term, and whether this broker was a slave or follower, when the state was last reset.
    pub role: Option<(i64, bool)>,
    /// The change counters of the topics, groups, users and settings at the last comparison with the copy.
    pub compared: Option<[i64; 4]>,
    /// The items in which the tables may differ from the copy.
    pub unchecked: OrdSet<Key>,
    /// The items in which they did differ at the last comparison.
    pub differing: OrdSet<Key>,
    /// Whether users have changed that the connections have yet to be checked against.
    pub has_new_users: bool,
    /// The latest report, whose items the owner has not all adopted.
    pub report: Report,
    /// Whether this broker has made a report since it became the master.
    pub has_reported: bool,
    /// The save of the copy that makes the report's number durable. The report is not sent before then.
    pub report_save: Option<Version>,
    /// The deletions that wait for a read from storage, each with the time at which it stops waiting.
    pub deferred: Vec<(Arc<Row>, Instant)>,
    /// The status requests that wait for a version, each with its deadline.
    pub waiters: Vec<(Call, i64, Instant)>,
    /// Whether the next save of the copy must wait for the whole topic table, and not only for its recent changes.
    pub has_removed_topics: bool,
    /// The write of the copy, and the table versions that must be saved first.
    pub held_write: Option<(TableVersions, StoreRequest)>,
    /// The end of the log at startup, until the broker first serves it. `None` if the broker copies another log.
    pub opened_end: Option<LogPos>,
    pub store: StoreState,
    /// Whether the store must not serve under this broker's name.
    pub is_store_refused: bool,
    /// Set while no NameServer has a catalog.
    pub adoption: Option<Adoption>,
    /// Whether the broker had no topics at startup.
    pub started_empty: bool,
    /// Whether the copy lists this broker without the cluster's value of a shared setting.
    pub lacks_shared_value: bool,
    /// This broker's values of the shared settings from before it followed the cluster's.
    pub offers: Vec<(String, String)>,
    /// The values of shared settings that this broker has reported since their rows last changed.
    pub reported_settings: Vec<(String, Text)>,
}

/// A master's progress toward a new catalog.
#[derive(Debug)]
pub struct Adoption {
    /// The time since which all NameServers have reported no catalog.
    pub since: Instant,
    /// The claim that the exchanges propose.
    pub claim: Option<Claim>,
    pub wake_at: Option<Instant>,
}

/// Why a broker cannot exchange the catalog with a NameServer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncError {
    pub message: String,
    pub reason: Option<Reason>,
}

impl From<&str> for SyncError {
    fn from(message: &str) -> Self {
        Self { message: message.into(), reason: None }
    }
}

impl CatalogState {
    pub fn new(seed: u64, opened_end: Option<LogPos>) -> Self {
        Self { seed, opened_end, ..Self::default() }
    }

    /// Returns whether the broker is not a new member of an existing cluster. Only then do its `offers` count.
    pub fn is_founder(&self) -> bool {
        !self.started_empty || self.lacks_shared_value
    }

    pub fn deadline(&self) -> Option<Instant> {
        let waits = self.waiters.first().map(|(.., at)| *at).into_iter();
        let requests = self.links.iter().filter_map(|link| link.pending).map(|(_, at)| at);
        let timers = [
            self.deferred.first().map(|(_, at)| *at),
            self.store.deadline,
            self.adoption.as_ref().and_then(|it| it.wake_at),
        ];
        waits.chain(requests).chain(timers.into_iter().flatten()).min()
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

/// The checks and marks of the store since this broker became the master.
#[derive(Debug, Default)]
pub struct StoreState {
    pub baseline: identity::Baseline,
    /// Whether the store lacks messages, and their loss until it is reported.
    pub has_lost: bool,
    pub loss: Option<Loss>,
    /// Whether the first mark waits for the save that records the acceptance of an imported store.
    pub awaits_losses: bool,
    /// The save of the copy that makes the store's ID durable.
    pub id_save: Version,
    /// The number of stored messages, and the end of the log when that number last changed.
    pub stored_count: u64,
    pub messages_end: u64,
    /// The mark for the NameServers, and the earliest time of the next one.
    pub mark: Option<StoreMark>,
    pub mark_at: Instant,
    /// The mark for the catalog, whether it is current, and the earliest time and the interval of the next one.
    pub recorded: Option<Text>,
    pub is_recorded: bool,
    pub record_at: Instant,
    pub record_ms: u64,
    pub deadline: Option<Instant>,
}

/// The exchange of rows over one connection to a NameServer.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct SyncLink {
    pub conn: Option<ConnId>,
    /// The exchange in flight, and its deadline.
    pub pending: Option<(RequestId, Instant)>,
    /// The request that the NameServer answers once it has something new.
    pub watch: Option<RequestId>,
    pub is_due: bool,
    /// Whether the NameServer had accepted this broker's registration at the last check.
    pub is_registered: bool,
    /// Whether the first transfer on this connection has completed or failed.
    pub is_settled: bool,
    /// Whether this master has compared its store with the NameServer's mark.
    pub is_store_checked: bool,
    /// The NameServer's copy as of its last response, if that is a copy of this broker's catalog.
    pub remote: Option<Stamp>,
    /// The versions after which the next pages start, while a transfer is in progress.
    pub pull: Option<i64>,
    pub push: Option<i64>,
    /// The difference between the two copies' digests, and when it appeared.
    pub difference: Option<(i64, Instant)>,
    /// The difference for which all rows have been transferred.
    pub repaired: i64,
    /// The number of the report that the NameServer has.
    pub sent_report: i64,
    /// If the NameServer has no catalog and is ready for one, the broker names that it knows.
    pub members: Option<Vec<String>>,
    /// The claim that a NameServer without a catalog holds.
    pub claim: Option<Head>,
    pub error: Option<SyncError>,
}
