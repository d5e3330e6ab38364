//! The catalog: a cluster's brokers, topics, groups, lite homes, users and runtime settings.
//!
//! One broker name, the owner, writes the catalog (`owner`). Every other server holds a copy and fetches the rows after its
//! version. docs/internals/catalog.md describes the protocol.
//!
//! Invariants:
//! - A row is replaced only by one that outranks it, so a restored or former owner cannot undo a later change.
//! - Merging is commutative and idempotent, so copies with the same rows are equal, whatever their history.

mod owner;
pub mod seal;
#[cfg(test)]
mod tests;

use alloc::sync::Arc;
use core::hash::Hasher;

use twox_hash::XxHash64;

use crate::ordered::{OrdMap, OrdSet};
use crate::planted::{Bug, planted};
use crate::prelude::*;
pub use crate::wire::body::catalog::HAS_CATALOG;
use crate::wire::body::catalog::{CatalogStatus, Head, Kind, RETIRED, Row, Stamp};
pub use owner::Draft;

/// Size at which a message takes no more rows, in bytes.
pub const PAGE_BYTES: usize = 512 << 10;
/// Maximum size of a row, in bytes (SEC-10).
pub const MAX_ROW_BYTES: usize = 4 << 20;
/// Maximum size of all rows, in bytes (SEC-10).
pub const MAX_BYTES: usize = 256 << 20;
/// Maximum time that a status request waits for a version, in ms.
pub const STATUS_WAIT_MS: u64 = 3000;
/// Maximum number of waiting status requests on one server. Further ones get their response at once.
pub const MAX_STATUS_WAITERS: usize = 1024;
/// Maximum time between two exchanges of a broker with a NameServer, in ms.
pub const WATCH_MS: u64 = 20_000;

/// Identifies a row.
pub type Key = (Kind, String);

/// One server's copy of a catalog.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    head: Head,
    /// Indexed by kind.
    rows: [OrdMap<String, Arc<Row>>; Kind::ALL.len()],
    by_version: OrdSet<(i64, Kind, String)>,
    /// The XOR of the rows' hashes, indexed by kind.
    digests: [i64; Kind::ALL.len()],
    bytes: usize,
    /// The number of rows that a higher horizon would drop.
    droppable: usize,
}

impl Catalog {
    pub fn exists(&self) -> bool {
        HAS_CATALOG && !self.head.id.is_empty()
    }

    pub fn head(&self) -> &Head {
        &self.head
    }

    pub fn version(&self) -> i64 {
        self.by_version.last().map_or(0, |(version, ..)| *version).max(self.head.horizon)
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Summarizes the copy. Without `with_users`, the digest omits the users, which travel only encrypted.
    pub fn stamp(&self, with_users: bool) -> Stamp {
        let omitted = if with_users { 0 } else { self.digests[Kind::User as usize] };
        let digest = self.digests.iter().fold(omitted, |all, digest| all ^ digest);
        Stamp { head: self.head.clone(), version: self.version(), digest }
    }

    pub fn status(&self, shares_users: bool) -> CatalogStatus {
        let state = |row: &Arc<Row>| Some((row.name.clone(), (*row.definition.as_ref()?.0).into()));
        let brokers = self.rows(Kind::Broker).filter_map(state).collect();
        CatalogStatus { stamp: self.stamp(shares_users), shares_users, brokers, ..CatalogStatus::default() }
    }

    pub fn get(&self, kind: Kind, name: &str) -> Option<&Arc<Row>> {
        self.rows[kind as usize].get(name)
    }

    pub fn rows(&self, kind: Kind) -> impl Iterator<Item = &Arc<Row>> {
        self.rows[kind as usize].values()
    }

    pub fn all_rows(&self) -> impl Iterator<Item = &Arc<Row>> {
        self.rows.iter().flat_map(OrdMap::values)
    }

    /// Returns the broker names that are not retired.
    pub fn brokers(&self) -> impl Iterator<Item = &str> {
        self.rows(Kind::Broker).filter(|row| !is_retirement(row)).map(|row| &*row.name)
    }

    /// Returns the first rows after `version`, and the version after which more follow.
    pub fn page(&self, version: i64, with_users: bool) -> (Vec<Arc<Row>>, Option<i64>) {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut last = version;
        for (next, kind, name) in self.by_version.range((version.saturating_add(1), Kind::Broker, String::new())..) {
            // Two owners can have used the same version, so a page ends only between versions.
            if bytes >= PAGE_BYTES && *next > last {
                return (rows, Some(last));
            }
            if let Some(row) = self.get(*kind, name).filter(|_| with_users || *kind != Kind::User) {
                bytes += row_bytes(row);
                last = *next;
                rows.push(Arc::clone(row));
            }
        }
        (rows, None)
    }

    /// Takes the owner and the horizon of `head` if they are later. Ignores the head of another cluster. Returns whether
    /// the copy changed.
    pub fn merge_head(&mut self, head: &Head) -> bool {
        if head.id.is_empty() || self.exists() && head.id != self.head.id {
            return false;
        }
        let is_later = !self.exists() || (head.epoch, &head.owner) > (self.head.epoch, &self.head.owner);
        if is_later {
            self.head = Head { horizon: self.head.horizon, ..head.clone() };
        }
        if head.horizon <= self.head.horizon {
            return is_later;
        }
        self.head.horizon = head.horizon;
        for row in self.all_rows().filter(|row| self.is_expired(row)).cloned().collect::<Vec<_>>() {
            self.remove(row.kind, &row.name);
        }
        true
    }

    /// Returns whether [`Self::merge`] would take `row`.
    pub fn accepts(&self, row: &Row) -> bool {
        let old = self.get(row.kind, &row.name);
        let bytes = row_bytes(row);
        let fits = bytes <= MAX_ROW_BYTES && self.bytes + bytes <= MAX_BYTES + old.map_or(0, |old| row_bytes(old));
        fits && old.map_or(!self.is_expired(row), |old| rank(row) > rank(old))
    }

    /// Stores `row` if it outranks the current one. Returns whether the copy changed.
    pub fn merge(&mut self, row: &Arc<Row>) -> bool {
        if !self.accepts(row) {
            return false;
        }
        self.remove(row.kind, &row.name);
        if !self.is_expired(row) {
            self.by_version.insert((row.version, row.kind, row.name.clone()));
            self.digests[row.kind as usize] ^= hash(row);
            self.bytes += row_bytes(row);
            self.droppable += usize::from(is_droppable(row));
            self.rows[row.kind as usize].insert(row.name.clone(), Arc::clone(row));
        }
        true
    }

    /// # Panics
    /// Unless the index and the totals match the rows.
    pub fn assert_invariants(&self) {
        assert_eq!(self.by_version.len(), self.all_rows().count());
        let is_indexed = |(version, kind, name): &(i64, Kind, String)| {
            self.get(*kind, name).is_some_and(|row| row.version == *version)
        };
        assert!(self.by_version.iter().all(is_indexed));
        assert_eq!(self.digests, Kind::ALL.map(|kind| self.rows(kind).fold(0, |digest, row| digest ^ hash(row))));
        assert_eq!(self.bytes, self.all_rows().map(|row| row_bytes(row)).sum::<usize>());
        assert_eq!(self.droppable, self.all_rows().filter(|row| is_droppable(row)).count());
        assert!(self.bytes <= MAX_BYTES && self.all_rows().all(|row| !self.is_expired(row)));
    }

    fn remove(&mut self, kind: Kind, name: &str) {
        let Some((name, row)) = self.rows[kind as usize].remove_entry(name) else { return };
        self.by_version.remove(&(row.version, kind, name));
        self.digests[kind as usize] ^= hash(&row);
        self.bytes -= row_bytes(&row);
        self.droppable -= usize::from(is_droppable(&row));
    }

    fn is_expired(&self, row: &Row) -> bool {
        row.version <= self.head.horizon && is_droppable(row)
    }
}

/// Returns whether `row` says that a broker is retired.
pub fn is_retirement(row: &Row) -> bool {
    row.kind == Kind::Broker && row.definition.as_ref().is_some_and(|state| &*state.0 == RETIRED)
}

/// Returns the approximate size of a row in memory and in a message.
pub fn row_bytes(row: &Row) -> usize {
    let values = row.entries.iter().flat_map(|entry| &entry.value).chain(&row.definition);
    let entries: usize = row.entries.iter().map(|entry| 64 + entry.broker.len()).sum();
    128 + row.name.len() + entries + values.map(|value| value.0.len()).sum::<usize>()
}

/// The row of a deleted user stays forever, so that no copy can bring the user back.
fn is_droppable(row: &Row) -> bool {
    row.kind != Kind::User && row.is_tombstone()
}

/// Orders the states of a row. One owner's changes rank in their order. Between two owners, the one that knew of the
/// later deletion wins, then the later lockout, and then the later cluster-wide change.
fn rank(row: &Row) -> [i64; 5] {
    if planted(Bug::CatalogLastWriteWins) {
        return [0, 0, row.written_at, row.version, hash(row)];
    }
    [row.deleted_at, row.restricted_at, row.written_at, row.version, hash(row)]
}

/// Hashes a row without the values of users, because any client can read a digest.
fn hash(row: &Row) -> i64 {
    let mut hasher = XxHash64::with_seed(row.kind as u64);
    hasher.write(row.name.as_bytes());
    for number in [row.version, row.written_at, row.deleted_at, row.restricted_at, row.definition.is_some().into()] {
        hasher.write(&number.to_be_bytes());
    }
    for entry in &row.entries {
        hasher.write(entry.broker.as_bytes());
        hasher.write(&entry.report.to_be_bytes());
        hasher.write(&[entry.inherits.into()]);
    }
    if let Some(definition) = row.definition.as_ref().filter(|_| row.kind != Kind::User) {
        hasher.write(definition.0.as_bytes());
    }
    (hasher.finish() >> 1) as i64
}
