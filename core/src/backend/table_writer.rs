//! Schedules the saving of metadata tables.
//!
//! Each table is written in full, with at most one write in flight. The first change after an idle period is saved
//! immediately. Later saves are limited to one per interval, and a failed save is retried.
//!
//! The broker or NameServer marks a table as changed. When the save is due, it passes in a serialized snapshot of the
//! table. When the write completes, it responds to the requests that were waiting for the save.
//!
//! A snapshot may refer to log data that is not flushed yet. Its write then waits for that flush, and changes made in
//! the meantime go into the next save.

use alloc::collections::VecDeque;

use crate::backend::{StoreError, StoreRequest, Table};
use crate::ids::{Call, LogPos};
use crate::prelude::*;
use crate::time::Instant;
use crate::wire::codes::Code;
use crate::wire::reply::Refusal;

/// Delay before a failed save is retried, in ms.
const RETRY_MS: u64 = 1000;

/// A counter that increases with each change to a table.
pub type Version = u64;

#[derive(Debug, Default)]
struct Slot {
    version: Version,
    /// The table's own change counter, as last passed to [`TableWriter::track_counter`]. A different value means that
    /// the table has changed.
    counter: Option<i64>,
    /// The version of the table when it was last serialized for saving.
    submitted: Version,
    /// The latest persisted version.
    saved: Version,
    /// Earliest time of the next save.
    due_at: Instant,
    /// The pending snapshot, and the position to which the log must be flushed before the snapshot is written.
    snapshot: Option<(LogPos, Vec<u8>)>,
    saving: bool,
    waiters: VecDeque<(Version, Call)>,
}

impl Slot {
    fn is_due(&self) -> bool {
        self.version > self.saved && self.snapshot.is_none() && !self.saving
    }
}

/// The versions that some tables had at one moment.
#[derive(Clone, Debug)]
pub struct TableVersions(Vec<(Table, Version)>);

impl TableVersions {
    pub fn contains(&self, table: Table) -> bool {
        self.0.iter().any(|(listed, _)| *listed == table)
    }
}

/// Tracks the save state of all tables of a broker or NameServer.
#[derive(Debug, Default)]
pub struct TableWriter {
    /// Indexed by `Table as usize`.
    slots: [Slot; Table::ALL.len()],
    /// Whether any table has unsaved changes. This flag avoids checking every table on each poll, which happens several
    /// times per message.
    dirty: bool,
    /// After a failed save, no save starts before this time.
    retry_at: Instant,
}

impl TableWriter {
    /// Records a change to `table`.
    pub fn mark_changed(&mut self, table: Table) {
        self.slots[table as usize].version += 1;
        self.dirty = true;
    }

    /// Marks `table` as changed if `counter`, the table's own change counter, differs from the value in the previous
    /// call. The first call only records the value.
    pub fn track_counter(&mut self, table: Table, counter: i64) {
        if self.slots[table as usize].counter.replace(counter).is_some_and(|before| before != counter) {
            self.mark_changed(table);
        }
    }

    /// Returns the latest version of `table`.
    pub fn version(&self, table: Table) -> Version {
        self.slots[table as usize].version
    }

    /// Returns the persisted version of `table`.
    pub fn saved_version(&self, table: Table) -> Version {
        self.slots[table as usize].saved
    }

    /// Makes the unsaved changes of `tables` due at once. Pass the result to [`TableWriter::are_saved`] to find out when
    /// they are on disk.
    pub fn save_now(&mut self, tables: &[Table]) -> TableVersions {
        let unsaved = tables.iter().filter_map(|table| {
            let slot = Some(&mut self.slots[*table as usize]).filter(|slot| slot.version > slot.saved)?;
            slot.due_at = Instant(0);
            Some((*table, slot.version))
        });
        TableVersions(unsaved.collect())
    }

    /// Returns whether `versions` or later versions are saved.
    pub fn are_saved(&self, versions: &TableVersions) -> bool {
        versions.0.iter().all(|(table, version)| self.saved_version(*table) >= *version)
    }

    /// Returns whether a save has failed, and the next attempt is not due yet.
    pub fn is_backing_off(&self, now: Instant) -> bool {
        self.retry_at > now
    }

    /// Registers `call` to wait until the current version of `table` is saved. Returns `false`, without registering, if
    /// that version is already saved.
    pub fn wait(&mut self, table: Table, call: Call) -> bool {
        let slot = &mut self.slots[table as usize];
        if slot.version > slot.saved {
            slot.waiters.push_back((slot.version, call));
        }
        slot.version > slot.saved
    }

    /// Returns a table that is due to be saved. The caller encodes it and passes the bytes to [`TableWriter::submit`].
    /// `force` ignores the save interval.
    pub fn next_due(&self, now: Instant, force: bool) -> Option<Table> {
        if !self.dirty || self.retry_at > now {
            return None;
        }
        let is_due = |(_, slot): &(Table, &Slot)| slot.is_due() && (force || slot.due_at <= now);
        Table::ALL.into_iter().zip(&self.slots).find(is_due).map(|(table, _)| table)
    }

    /// Queues `snapshot`, the encoded content of `table`. It is written once the commit log is flushed up to position
    /// `after`. The table's next save is due in `interval_ms`.
    pub fn submit(&mut self, now: Instant, table: Table, after: LogPos, snapshot: Vec<u8>, interval_ms: u64) {
        let slot = &mut self.slots[table as usize];
        slot.submitted = slot.version;
        slot.due_at = now.plus_ms(interval_ms);
        slot.snapshot = Some((after, snapshot));
    }

    /// Returns a request to write the next pending snapshot of a metadata table. A snapshot is written only after
    /// `flushed` has reached the log position that was passed to `submit`.
    pub fn poll(&mut self, flushed: LogPos) -> Option<StoreRequest> {
        if !self.dirty {
            return None;
        }
        Table::ALL.into_iter().zip(&mut self.slots).find_map(|(table, slot)| {
            let (_, bytes) = slot.snapshot.take_if(|(after, _)| *after <= flushed)?;
            slot.saving = true;
            Some(StoreRequest::WriteTable { table, bytes })
        })
    }

    /// Handles a completed save, and returns the calls that waited for it.
    pub fn on_saved(&mut self, now: Instant, table: Table, succeeded: bool) -> Vec<Call> {
        let slot = &mut self.slots[table as usize];
        slot.saving = false;
        if succeeded {
            slot.saved = slot.submitted;
        } else {
            self.retry_at = now.plus_ms(RETRY_MS);
        }
        let done = slot.waiters.iter().take_while(|(version, _)| *version <= slot.submitted).count();
        let waiters = slot.waiters.drain(..done).map(|(_, call)| call).collect();
        self.dirty = self.slots.iter().any(|slot| slot.version != slot.saved);
        waiters
    }

    /// Returns the earliest time at which a changed metadata table is due to be saved. Ignores a table whose save is
    /// already queued or in flight. `force` ignores the minimum interval between saves.
    pub fn deadline(&self, force: bool) -> Option<Instant> {
        if !self.dirty {
            return None;
        }
        let due =
            self.slots.iter().filter(|slot| slot.is_due()).map(|slot| if force { self.retry_at } else { slot.due_at });
        due.map(|due| due.max(self.retry_at)).min()
    }

    /// Returns whether all changes are persisted.
    pub fn is_clean(&self) -> bool {
        !self.dirty
    }
}

/// Returns the error response for a request whose change was applied but could not be saved.
pub fn not_saved(error: &StoreError) -> Refusal {
    let reason = match error {
        StoreError::Full => "the disk is full",
        StoreError::Failed(reason) => reason,
    };
    Refusal::new(
        Code::SYSTEM_ERROR,
        format!(
            "the change was applied but could not be saved: {reason}; the server will retry the save, but the change is lost if the server stops first"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::ConnId;

    const T: Table = Table::Topics;

    #[test]
    fn save_now_overrides_the_interval() {
        let mut writer = TableWriter::default();
        let now = Instant(0);
        writer.mark_changed(T);
        writer.submit(now, T, LogPos(0), b"1".into(), 5000);
        assert!(writer.poll(LogPos(0)).is_some());
        writer.mark_changed(T);
        let versions = writer.save_now(&[T, Table::Users]);
        assert!(versions.contains(T) && !versions.contains(Table::Users));
        writer.on_saved(now, T, true);
        assert_eq!((writer.are_saved(&versions), writer.next_due(now, false)), (false, Some(T)));
        writer.submit(now, T, LogPos(0), b"2".into(), 5000);
        writer.on_saved(now, T, true);
        assert!(writer.are_saved(&versions));
    }

    #[test]
    fn saves_are_rate_limited_and_release_their_waiters() {
        let mut writer = TableWriter::default();
        let at = |ms| Instant(0).plus_ms(ms);
        let call = |id| Call::new(ConnId(id), 1);
        assert!(!writer.wait(T, call(1)) && writer.is_clean() && writer.deadline(false).is_none());
        writer.mark_changed(T);
        assert!(writer.wait(T, call(1)));
        assert_eq!(writer.next_due(at(0), false), Some(T), "the first change is due immediately");
        writer.submit(at(0), T, LogPos(9), b"1".into(), 50);
        writer.mark_changed(T);
        assert!(writer.wait(T, call(2)));
        assert_eq!(
            (writer.poll(LogPos(8)), writer.next_due(at(60), true)),
            (None, None),
            "the snapshot waits for the log flush"
        );
        assert_eq!(writer.poll(LogPos(9)), Some(StoreRequest::WriteTable { table: T, bytes: b"1".into() }));
        assert_eq!(writer.on_saved(at(1), T, true), [call(1)]);
        assert_eq!((writer.deadline(false), writer.next_due(at(49), false)), (Some(at(50)), None));
        assert_eq!(writer.next_due(at(2), true), Some(T));
        writer.submit(at(50), T, LogPos(0), b"2".into(), 50);
        assert!(writer.poll(LogPos(9)).is_some() && writer.poll(LogPos(9)).is_none());
        assert_eq!(writer.on_saved(at(51), T, false), [call(2)], "a failed save also releases its waiters");
        assert_eq!(
            (writer.next_due(at(1050), true), writer.deadline(true)),
            (None, Some(at(1051))),
            "a failed save is retried"
        );
        writer.submit(at(1051), T, LogPos(0), b"2".into(), 50);
        assert!(writer.poll(LogPos(0)).is_some() && writer.on_saved(at(1051), T, true).is_empty() && writer.is_clean());
    }
}
