//! The state of a serving Raft leader: its committed tables, and the changes that are not yet in an entry.
//!
//! The leader applies each request to the broker's tables at once, so that the next request sees the result. It also
//! keeps a second copy of the tables, to which it applies only committed entries. That copy is what the node saves, and
//! what it returns to if it loses the leadership.

use alloc::collections::VecDeque;

use super::change::Change;
use super::keys::Nonce;
use crate::state::tables::Tables;
use crate::state::tables::offsets::in_flight::GroupQueue;
use skylark_core::catalog::Key;
use skylark_core::ids::LogPos;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::LogKey;
use skylark_core::wire::body::catalog::CatalogFile;
use skylark_core::wire::body::edge::EdgeId;

/// Maximum number of queues in one [`Change::Deleted`].
const MAX_DELETED_QUEUES: usize = 512;

/// Identifies a row that has changed. Rows enter the log in this order, so a removal precedes the rows that were added
/// after it, and a consumer offset follows the in-flight messages that it depends on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Row {
    SnapshotStart,
    /// The nth part of the offsets at which a topic was deleted.
    Deleted(String, usize),
    TopicRemoved(String),
    GroupOffsetsRemoved(String),
    SubscriptionRemoved((String, String)),
    Topic(String),
    InFlight(GroupQueue),
    Offset(GroupQueue),
    /// The offset of a (group, light queue) pair.
    LightOffset((String, String)),
    LocksStart,
    Lock(GroupQueue),
    LocksEnd,
    Group(String),
    Forbidden((String, String)),
    Mode((String, String)),
    User(String),
    Setting(String),
    DelayLevel(u8),
    /// Number 0 is the timer wheel's latest mark. A snapshot uses the following numbers for the committed marks,
    /// and retention uses the last number.
    TimerMark(usize),
    Edge(EdgeId),
    Subscription((String, String)),
    /// A row of the catalog, or else its head. These follow the tables that they have changed.
    Catalog(Option<Key>),
    SnapshotEnd,
}

/// The state that a node has only while it serves clients as the leader.
#[derive(Debug)]
pub struct LeaderState {
    /// The tables as of the last committed entry.
    pub committed: Tables,
    /// The changed rows. A row without a value is read from the broker's tables when it is encoded.
    rows: OrdMap<Row, Option<Change>>,
    /// The changed offsets of each [`Row::InFlight`].
    in_flight: OrdMap<GroupQueue, OrdSet<i64>>,
    /// The latest change of each setting in this term. The broker's own settings lack it until it is committed.
    settings: OrdMap<String, Change>,
    /// The encoded changes for the next entry.
    pub payload: Vec<u8>,
    /// Earliest time at which changes that no client waits for get an entry of their own.
    pub propose_at: Instant,
    /// The end position and proposal time of recent entries, including all uncommitted ones.
    pub proposals: VecDeque<(LogPos, Instant)>,
    /// A lower bound for the index at which this leader's latest snapshot starts.
    pub snapshot_index: u64,
    term: u64,
    /// The number of nonces used in this term.
    serial: u32,
}

impl LeaderState {
    /// Starts tracking the changes to `tables`, which must contain exactly the committed state.
    pub fn new(tables: &mut Tables, term: u64, now: Instant) -> Self {
        let committed = tables.clone();
        tables.topics.changes.start();
        tables.groups.changes.start();
        tables.groups.forbidden_changes.start();
        tables.offsets.start_tracking();
        let rows = OrdMap::new();
        let in_flight = OrdMap::new();
        Self {
            committed,
            rows,
            in_flight,
            settings: OrdMap::new(),
            payload: Vec::new(),
            propose_at: now,
            proposals: VecDeque::new(),
            snapshot_index: 0,
            term,
            serial: 0,
        }
    }

    /// Queues a row of the broker's tables.
    pub fn mark(&mut self, row: Row) {
        self.rows.insert(row, None);
    }

    /// Queues a row that is not in the broker's tables, with its value.
    pub fn put(&mut self, row: Row, change: Change) {
        self.rows.insert(row, Some(change));
    }

    /// Queues the change of a setting.
    pub fn put_setting(&mut self, key: String, value: String, version: u64) {
        let change = Change::Setting { key: key.clone(), value, version };
        self.put(Row::Setting(key.clone()), change.clone());
        self.settings.insert(key, change);
    }

    /// Queues a row unless a newer value is already queued.
    pub fn put_if_absent(&mut self, row: Row, change: Change) {
        self.rows.entry(row).or_insert(Some(change));
    }

    /// Queues the offsets at which `topic` was deleted.
    pub fn mark_deleted(&mut self, tables: &Tables, topic: &str) {
        let parts = tables.deleted.get(topic).count().div_ceil(MAX_DELETED_QUEUES);
        (0..parts).for_each(|part| self.mark(Row::Deleted(topic.into(), part)));
    }

    /// Queues the rows that `tables` have recorded as changed.
    pub fn collect(&mut self, tables: &mut Tables) {
        let topics = tables.topics.changes.take().into_iter().map(Row::Topic);
        let groups = tables.groups.changes.take().into_iter().map(Row::Group);
        let forbidden = tables.groups.forbidden_changes.take().into_iter().map(Row::Forbidden);
        let offsets = tables.offsets.changes.take().into_iter().map(Row::Offset);
        let light = tables.offsets.light_changes.take().into_iter().map(Row::LightOffset);
        topics.chain(groups).chain(forbidden).chain(offsets).chain(light).for_each(|row| self.mark(row));
        for pair in tables.offsets.subscriptions.changes.take() {
            self.mark(Row::Subscription(pair));
        }
        self.mark_in_flight(tables.offsets.take_in_flight_changes().into_iter());
    }

    fn mark_in_flight(&mut self, changes: impl Iterator<Item = (GroupQueue, OrdSet<i64>)>) {
        for (queue, offsets) in changes {
            self.in_flight.entry(queue.clone()).or_default().extend(offsets);
            self.mark(Row::InFlight(queue));
        }
    }

    /// Queues every row of `tables`, and the settings that have changed in this term, as a snapshot.
    pub fn mark_all(&mut self, tables: &Tables) {
        self.put(Row::SnapshotStart, Change::SnapshotStart);
        tables.deleted.names().for_each(|topic| self.mark_deleted(tables, topic));
        let groups = tables.groups.table();
        let rows = (tables.topics.iter().map(|topic| Row::Topic(topic.name.clone())))
            .chain(tables.offsets.group_queues().map(Row::Offset))
            .chain(tables.offsets.light_pairs().map(Row::LightOffset))
            .chain(groups.groups.into_iter().map(|group| Row::Group(group.name)))
            .chain(groups.forbidden.into_iter().map(|(group, topic, _)| Row::Forbidden((group, topic))))
            .chain(tables.modes.keys().cloned().map(Row::Mode))
            .chain(
                tables.offsets.subscriptions.iter().map(|it| Row::Subscription((it.group.clone(), it.topic.clone()))),
            )
            .chain(tables.edges.rows.keys().cloned().map(Row::Edge))
            .chain(tables.access.users().names().map(|name| Row::User(name.into())));
        rows.for_each(|row| self.mark(row));
        if tables.catalog.exists() {
            self.mark(Row::Catalog(None));
            tables.catalog.all_rows().for_each(|row| self.mark(Row::Catalog(Some((row.kind, row.name.clone())))));
        }
        self.mark_in_flight(tables.offsets.in_flight_offsets());
        // A node that catches up can skip the entry of a change that is not committed yet.
        for (key, change) in &self.settings {
            self.rows.insert(Row::Setting(key.clone()), Some(change.clone()));
        }
        self.put(Row::SnapshotEnd, Change::SnapshotEnd);
    }

    /// Returns whether any change has yet to be proposed.
    pub fn has_changes(&self) -> bool {
        !self.rows.is_empty() || !self.payload.is_empty()
    }

    /// Encodes queued rows until the payload has at least `len` bytes. `key` is called for each secret row.
    pub fn fill_payload(&mut self, tables: &Tables, now: Now, len: usize, mut key: impl FnMut() -> LogKey) {
        let mut payload = core::mem::take(&mut self.payload);
        while payload.len() < len
            && let Some((row, value)) = self.rows.pop_first()
        {
            if let Some(change) = value.or_else(|| self.read(tables, now, row)) {
                change.encode(&mut payload, || (key(), self.next_nonce()));
            }
        }
        self.payload = payload;
    }

    /// Returns a nonce that is unique in the Raft group, because each term has at most one leader.
    fn next_nonce(&mut self) -> Nonce {
        self.serial += 1;
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.term.to_be_bytes());
        nonce[8..].copy_from_slice(&self.serial.to_be_bytes());
        nonce
    }

    /// Returns the current value of a row. Returns `None` for a row that an earlier removal covers.
    fn read(&mut self, tables: &Tables, now: Now, row: Row) -> Option<Change> {
        Some(match row {
            Row::Deleted(topic, part) => {
                let queues = tables.deleted.get(&topic).skip(part * MAX_DELETED_QUEUES).take(MAX_DELETED_QUEUES);
                Change::Deleted(topic.clone(), queues.collect())
            }
            Row::TopicRemoved(topic) => Change::TopicRemoved(topic),
            Row::GroupOffsetsRemoved(group) => Change::GroupOffsetsRemoved(group),
            Row::Topic(name) => Change::Topic(tables.topics.get(&name)?.config.clone()),
            Row::InFlight(queue) => {
                let mut offsets = self.in_flight.remove(&queue)?;
                let update = tables.offsets.in_flight_update(now, &queue, &mut offsets, &self.committed.offsets);
                if !offsets.is_empty() {
                    self.in_flight.insert(queue.clone(), offsets);
                    self.mark(Row::InFlight(queue.clone()));
                }
                Change::InFlight(queue, update)
            }
            Row::Offset(queue) => {
                let (group, topic, id) = &queue;
                let offset = tables.offsets.get(group, topic, *id)?;
                let is_reset = tables.offsets.has_pending_reset(group, topic, *id);
                Change::Offset(queue, offset, is_reset)
            }
            Row::LightOffset(pair) => {
                let offset = tables.offsets.light.get(&pair.0, &pair.1).map(|position| position.offset);
                Change::LightOffset(pair, offset)
            }
            Row::Group(name) => tables.groups.get(&name).cloned().map_or(Change::GroupRemoved(name), Change::Group),
            Row::Forbidden(pair) => {
                let mask = tables.groups.forbidden_mask(&pair);
                Change::Forbidden(pair, mask)
            }
            Row::Mode(pair) => {
                let mode = tables.modes.get(&pair.0, &pair.1);
                Change::Mode(pair, mode)
            }
            Row::SubscriptionRemoved((group, topic)) => Change::SubscriptionRemoved(group, topic),
            Row::Subscription((group, topic)) => {
                Change::Subscription(tables.offsets.subscriptions.get(&group, &topic)?.clone().into())
            }
            Row::Edge(id) => {
                let edge = tables.edges.rows.get(&id).cloned();
                Change::Edge(id, edge.map(Into::into))
            }
            Row::Catalog(None) => Change::Catalog(tables.catalog_file(Vec::new()).into()),
            Row::Catalog(Some((kind, name))) => {
                let rows = [tables.catalog.get(kind, &name)?.clone()].into();
                Change::Catalog(CatalogFile { rows, ..CatalogFile::default() }.into())
            }
            Row::User(name) => {
                let user = tables.access.users().only(&name).unwrap_or_default();
                Change::User(name, user)
            }
            _ => return None,
        })
    }
}
