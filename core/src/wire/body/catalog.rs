//! The rows of a cluster's catalog, and the bodies and the file that contain them. `crate::catalog` has the rules.

use alloc::sync::Arc;
use core::fmt;

use super::object::{Value, named_value, objects};
use crate::prelude::*;
use crate::time::Unix;
#[cfg(feature = "server")]
use crate::topic_attributes::{Retention, TopicPolicy, set_retention};
use crate::wire::WireError;
use crate::wire::json::{self, Reader};
use crate::wire::types::TopicConfig;

/// Whether servers of this build can have a catalog. A JavaScript host's cluster cannot grow, so it omits the code.
pub const HAS_CATALOG: bool = cfg!(not(target_family = "wasm"));

/// Two values of a [`Kind::Broker`] row, which holds the name of a [`DrainState`](super::drain::DrainState).
pub const ACTIVE: &str = "active";
pub const RETIRED: &str = "retired";

/// The name of the [`Kind::Home`] row that holds each broker's [`StoreMark`]. Earlier releases cannot read a row of another
/// kind, but they pass this one on and ignore it, because it has the name of a system topic.
pub const STORES: &str = "rmq_sys_STORES";

/// The text that an admin tool gets in place of a user's values if those have different passwords. Otherwise the text is empty.
pub const PASSWORDS_DIFFER: &str = "passwords differ";

/// The number of ranges in [`Holder::reports`] beyond which the two oldest are joined.
const MAX_REPORT_RANGES: usize = 8;

crate::named_enum! {
    /// The kind of item that a row describes.
    #[derive(Default)]
    pub enum Kind {
        #[default]
        Broker = "broker",
        /// A user, with its password, policies and revoked subjects.
        User = "user",
        Setting = "setting",
        Group = "group",
        Topic = "topic",
        /// The time at which each broker accepted the first lite topic of a parent.
        Home = "home",
    }
}

crate::named_enum! {
    /// The effect of a reported topic on the retention of that topic in the cluster.
    #[derive(Default)]
    pub enum RetentionRole {
        /// The broker takes the cluster's retention.
        #[default]
        Follows = "follows",
        /// The broker had its own retention before, and the longer one prevails.
        Offers = "offers",
        /// A request has changed the retention, for the whole cluster.
        Changes = "changes",
    }
}

impl Kind {
    /// Returns whether only the brokers that a row lists have the item.
    pub const fn is_placed(self) -> bool {
        matches!(self, Self::Topic | Self::Home)
    }
}

/// The value of an item: a JSON object for a user, group or topic, and plain text otherwise.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Text(pub Arc<str>);

impl Text {
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(String::from_utf8_lossy(bytes).into())
    }

    /// Encodes a topic without the attributes that record one broker's state.
    pub fn from_topic(config: &TopicConfig) -> Self {
        let mut config = TopicConfig { read_queues: super::transfer::requested_queues(config), ..config.clone() };
        config.attributes.retain(|(name, value)| !super::placement::is_state_attribute(name, value));
        Self::from_bytes(&config.encode())
    }

    pub fn to_topic(&self) -> Option<TopicConfig> {
        TopicConfig::read(&mut Reader::new(self.0.as_bytes())).ok()
    }

    /// Returns the retention of a topic.
    #[cfg(feature = "server")]
    pub fn retention(&self) -> Option<Retention> {
        Some(TopicPolicy::of(&self.to_topic()?.attributes).retention())
    }

    /// Sets the retention of a topic.
    #[cfg(feature = "server")]
    pub fn set_retention(&mut self, retention: Retention) {
        if let Some(mut topic) = self.to_topic().filter(|_| self.retention() != Some(retention)) {
            set_retention(&mut topic.attributes, retention);
            *self = Self::from_bytes(&topic.encode());
        }
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

/// Omits the text, which can contain a password (SEC-13).
impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Text({} bytes)", self.0.len())
    }
}

objects! {
    /// One item of the catalog.
    Row {
        kind: Kind = "kind",
        name: String = "name",
        /// The catalog's version at the row's last change.
        version: i64 = "version",
        /// The time of the last cluster-wide change, in Unix ms. It increases even if the clock does not.
        written_at: i64 = "writtenAt",
        /// The time of the last cluster-wide deletion or retirement, in Unix ms. It remains if the item is created again.
        deleted_at: i64 = "deletedAt",
        /// The time at which a user was last disabled or had a subject disconnected cluster-wide, in Unix ms.
        restricted_at: i64 = "restrictedAt",
        /// The cluster's value, which a new broker gets.
        definition: Option<Text> = "definition",
        entries: Vec<Entry> = "brokers",
    }

    /// The value of an item on one broker.
    Entry {
        broker: String = "broker",
        /// The number of the broker's last adopted [`Report`] about the item.
        report: i64 = "report",
        /// Whether the value is the row's definition. Otherwise it is `value`, which is an override.
        inherits: bool = "inherits",
        value: Option<Text> = "value",
    }

    /// The identity and the owner of a catalog.
    Head {
        /// The cluster ID, or empty if there is no catalog.
        id: String = "id",
        /// Increases with each change of the owner.
        epoch: i64 = "epoch",
        owner: String = "owner",
        /// The version up to which the rows of deleted topics and groups are dropped.
        horizon: i64 = "horizon",
        /// Set if an empty store created the catalog. That store may have replaced a lost one while the rest of its cluster
        /// was down, so until this time in Unix ms, the catalog gives way to an older one that lists its brokers.
        provisional_until: Option<i64> = "provisionalUntil",
    }

    /// A proposal for the head of a new catalog.
    Claim {
        head: Head = "head",
        /// Whether a NameServer has this claim already.
        is_seen: bool = "seen",
    }

    /// Summarizes a copy. Copies with equal stamps have equal rows.
    Stamp {
        head: Head = "head",
        version: i64 = "version",
        digest: i64 = "digest",
    }

    /// The state that a broker saves beside its copy.
    Holder {
        /// The broker name for which the tables were derived from the copy.
        name: String = "name",
        /// The numbers of the reports that were made from these tables. Each start of a master begins a new range,
        /// because the store may be a restored one that lacks the reports in between.
        reports: Vec<ReportRange> = "reports",
        last_report: i64 = "lastReport",
        /// Whether the tables can be older than the copy, as a slave's are.
        is_stale: bool = "stale",
        /// The users that were restricted without the owner, each with the lowest number of a report that says so.
        lockouts: Vec<(String, i64)> = "lockouts",
        /// See [`StoreMark::id`]. `None` until the store has served under a catalog.
        store_id: Option<String> = "storeId",
        /// See [`StoreMark::start`].
        store_start: Option<u64> = "storeStart",
        /// Set while a broker with its own data copies an existing catalog. The rows then do not replace its values.
        is_joining: Option<bool> = "joining",
        /// Set if the store has started without topics and without a catalog.
        began_empty: Option<bool> = "beganEmpty",
    }

    /// The part of a log that the master of a broker name has served.
    StoreMark {
        /// Identifies the store and its replicas. A store that replaces a lost one gets a new ID.
        id: String = "id",
        /// The log position below which a store with another ID can have the same messages.
        start: u64 = "start",
        end: u64 = "end",
        /// The start of the master's process, in Unix ms.
        started_at: i64 = "startedAt",
    }

    ReportRange {
        first: i64 = "first",
        last: i64 = "last",
    }

    /// The content of `catalog.json`, or the part of it that a Raft entry carries.
    CatalogFile {
        head: Head = "head",
        holder: Holder = "holder",
        rows: Vec<Arc<Row>> = "rows" [read = read_rows],
    }

    /// The items in which a broker's tables differ from its copy.
    Report {
        broker: String = "broker",
        /// The time of the report, in Unix ms. It increases even if the clock does not.
        number: i64 = "number",
        items: Vec<ReportItem> = "items",
    }

    ReportItem {
        kind: Kind = "kind",
        name: String = "name",
        /// The row's `written_at` in the broker's copy.
        base: i64 = "base",
        value: Option<Text> = "value",
        /// The time at which the user was restricted for the whole cluster, in Unix ms.
        locked_out_at: Option<i64> = "lockedOutAt",
        /// The effect on a topic's retention in the cluster. Skylark 0.2 omits it, and keeps its own retention.
        retention: Option<RetentionRole> = "retention",
    }

    /// The body of `SYNC_CATALOG`.
    SyncRequest {
        cluster: String = "cluster",
        broker: String = "broker",
        stamp: Stamp = "stamp",
        rows: Vec<Arc<Row>> = "rows",
        /// Asks for the rows after this version.
        after: Option<i64> = "after",
        /// Replaces the connection's earlier report.
        report: Option<Report> = "report",
        /// Asks for the reports of the other brokers.
        is_owner: bool = "isOwner",
        /// Replaces the mark of the broker's name.
        store: Option<StoreMark> = "store",
        /// The broker's value of the initial user, if that no longer accepts the initial password. Empty after a deletion.
        initial_user: Option<Text> = "initialUser",
        claim: Option<Claim> = "claim",
        /// The broker names of the sender's catalog, until the NameServer has that catalog.
        members: Vec<String> = "members",
        /// The broker's own values of the shared settings, until the cluster's are at least as safe.
        offers: Vec<(String, String)> = "offers",
        /// The broker's current values of the shared settings. Skylark 0.2 sends none.
        values: Vec<(String, String)> = "values",
    }

    /// The response to `SYNC_CATALOG`.
    SyncResponse {
        stamp: Stamp = "stamp",
        rows: Vec<Arc<Row>> = "rows",
        /// The version after which more rows follow.
        next: Option<i64> = "next",
        report: Option<Report> = "report",
        /// The lockouts that brokers have reported and the owner has yet to adopt.
        lockouts: Option<Report> = "lockouts",
        /// Whether the catalog lists the requesting broker.
        is_member: bool = "isMember",
        /// The cluster's registered broker names. `None` while the NameServer warms up, or if one of them does not
        /// support a catalog.
        registered: Option<Vec<String>> = "registered",
        /// The cluster's broker names that have left and are not retired. Only set if there is no catalog.
        departed: Vec<String> = "departed",
        /// The head of the claim that the NameServer holds, if there is no catalog.
        claim: Option<Head> = "claim",
        /// The offers of all brokers, for the owner.
        offers: Vec<(String, String)> = "offers",
        /// The values of all nodes, for the owner. Empty unless every node that the NameServer knows has sent its own.
        values: Vec<(String, String)> = "values",
        /// The latest mark of the requesting broker's name.
        store: Option<StoreMark> = "store",
        /// The store ID of each broker name that has a registered master. It is empty if that master has sent no mark.
        masters: Vec<(String, String)> = "masters",
    }

    /// The response to `GET_CATALOG_STATUS`.
    CatalogStatus {
        stamp: Stamp = "stamp",
        /// Whether the server takes its users from the catalog, which requires the inner credentials.
        shares_users: bool = "sharesUsers",
        /// The state of each broker name.
        brokers: Vec<(String, String)> = "brokers",
        /// The number of this broker's own changes that the owner has not adopted.
        pending: u64 = "pending",
        /// Why the broker cannot exchange the catalog with a NameServer.
        error: Option<String> = "error",
        /// The name of the error's [`Reason`](crate::wire::reason::Reason).
        reason: Option<String> = "reason",
    }
}

impl Row {
    pub fn new(kind: Kind, name: &str) -> Self {
        Self { kind, name: name.into(), ..Self::default() }
    }

    pub fn entry(&self, broker: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.broker == broker)
    }

    /// Returns the value that `broker` should have, or `None` if it should not have the item.
    pub fn value(&self, broker: &str) -> Option<&Text> {
        match self.entry(broker) {
            Some(entry) if !entry.inherits => entry.value.as_ref(),
            None if self.kind.is_placed() => None,
            _ => self.definition.as_ref(),
        }
    }

    /// Returns the listed brokers that have the item, with their values.
    pub fn hosts(&self) -> impl Iterator<Item = (&str, &Text)> {
        self.entries.iter().filter_map(|entry| Some((&*entry.broker, self.value(&entry.broker)?)))
    }

    /// Returns the entries whose value differs from the definition. A broker without a topic is not an override.
    pub fn overrides(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.inherits && (entry.value.is_some() || !self.kind.is_placed()))
    }

    /// Returns the entries of the brokers that have deleted the item themselves.
    pub fn deletions(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.report > 0 && self.value(&entry.broker).is_none())
    }

    /// Returns whether no broker has the item.
    pub fn is_tombstone(&self) -> bool {
        self.definition.is_none() && self.hosts().next().is_none()
    }
}

impl Head {
    /// Returns whether this catalog is provisional, and `other` is an older one.
    pub fn may_yield_to(&self, other: &Self, now: Unix) -> bool {
        self.provisional_until > Some(now.0) && other.provisional_until < self.provisional_until && self.id != other.id
    }
}

impl Holder {
    /// Allocates a report number that is at least `min`.
    pub fn next_report(&mut self, min: i64) -> i64 {
        self.last_report = min.max(self.last_report.saturating_add(1));
        self.last_report
    }

    /// Records that the last number belongs to a report from these tables.
    pub fn record_report(&mut self, continues_range: bool) {
        let last = self.last_report;
        match self.reports.last_mut().filter(|_| continues_range) {
            Some(range) => range.last = last,
            None => self.reports.push(ReportRange { first: last, last }),
        }
        if self.reports.len() > MAX_REPORT_RANGES {
            self.reports[0].last = self.reports.remove(1).last;
        }
    }

    pub fn has_made_report(&self, number: i64) -> bool {
        self.reports.iter().any(|range| (range.first..=range.last).contains(&number))
    }
}

impl CatalogFile {
    /// Returns the file as an archive contains it: without secrets (SEC-13), and without the ranges of reports, because
    /// the broker may make more before the archive is restored.
    #[must_use]
    pub fn for_archive(mut self) -> Self {
        self.rows.retain(|row| row.kind != Kind::User || row.is_tombstone());
        self.holder = Holder { reports: Vec::new(), last_report: 0, lockouts: Vec::new(), ..self.holder };
        self
    }
}

/// Reads a list without the length limit of a request body.
fn read_rows(r: &mut Reader<'_>) -> Result<Vec<Arc<Row>>, WireError> {
    let mut rows = Vec::new();
    r.list(|r| Row::read(r).map(|row| rows.push(Arc::new(row))))?;
    Ok(rows)
}

impl Value for Arc<Row> {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        Row::read(r).map(Self::new)
    }

    fn write(&self, out: &mut Vec<u8>) {
        Row::write(self, out);
    }
}

named_value!(Kind, "kind of a catalog row");
named_value!(RetentionRole, "role of a retention");

impl Value for Text {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        r.text().map(|text| Self(text.into()))
    }

    fn write(&self, out: &mut Vec<u8>) {
        json::string(out, &self.0);
    }
}
