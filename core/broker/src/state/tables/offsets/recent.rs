//! Saves the start positions and resets in a large offset table in a small file, so that a new group does not rewrite
//! the offsets of all others.
//!
//! The small file has the whole state of each (group, topic) pair that has started or was reset since the last save of the
//! whole table. Both files carry a counter that continues across restarts, and the one with the higher counter wins.

use super::ConsumerOffsets;
use crate::state::tables::recent_topics::LARGE_TABLE;
use skylark_core::backend::table_writer::{TableWriter, Version};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::OffsetTable;
use skylark_store::Table;

/// All versions are those of [`Table::ConsumerOffsets`].
#[derive(Debug, Default)]
pub struct RecentOffsets {
    /// The counter of the saved offsets at the broker's start.
    base: i64,
    /// The (group, topic) pairs whose position the saved whole table lacks, each with the version that has it.
    pairs: OrdMap<(String, String), Version>,
    /// The version at which the small file was last encoded.
    submitted: Version,
    /// The version of the small file on disk.
    saved: Version,
    /// The number of rows written since the whole table was last encoded.
    rows: usize,
    /// Whether the small file has rows.
    pub is_used: bool,
}

impl RecentOffsets {
    /// Adds the saved changes to `table`. If [`Self::is_used`] is set, the caller must mark the whole table as changed.
    pub fn restore(table: &mut OffsetTable, recent: OffsetTable) -> Self {
        let mut pairs: OrdMap<_, _> =
            recent.entries.iter().map(|it| ((it.group.clone(), it.topic.clone()), 1)).collect();
        let is_used = !pairs.is_empty();
        if !table.merge(recent) {
            pairs.clear();
        }
        Self { base: table.version.counter, pairs, saved: is_used.into(), is_used, ..Self::default() }
    }

    /// Returns the counter for a file that is encoded now.
    pub fn counter(&self, writer: &TableWriter) -> i64 {
        self.base.saturating_add(writer.version(Table::ConsumerOffsets) as i64)
    }

    /// Starts to save a group's position in a topic.
    pub fn save(&mut self, offsets: &ConsumerOffsets, group: &str, topic: &str, writer: &mut TableWriter) {
        writer.mark_changed(Table::ConsumerOffsets);
        self.pairs.insert((group.into(), topic.into()), writer.version(Table::ConsumerOffsets));
        if offsets.count() >= LARGE_TABLE {
            writer.mark_changed(Table::RecentOffsets);
        } else {
            writer.save_now(&[Table::ConsumerOffsets]);
        }
    }

    /// Returns the version that has a group's position in a topic, if a crash would lose that position.
    pub fn unsaved(&self, group: &str, topic: &str) -> Option<Version> {
        self.pairs.get(&(group.into(), topic.into())).copied().filter(|version| *version > self.saved)
    }

    /// Returns the version up to which the small file has the positions that the whole table lacks.
    pub const fn saved_version(&self) -> Version {
        self.saved
    }

    pub fn to_file(&self, offsets: &ConsumerOffsets, now: Now, writer: &TableWriter) -> Vec<u8> {
        let mut table = OffsetTable { version: offsets.version(now, self.counter(writer)), ..OffsetTable::default() };
        for (group, topic) in self.pairs.keys() {
            offsets.add_pair(&mut table, group, topic);
            let queues = (group.clone(), topic.clone(), 0)..=(group.clone(), topic.clone(), u32::MAX);
            table.in_flight.extend(offsets.in_flight.table.range(queues).map(|(queue, state)| state.save(queue, now)));
            table.subscriptions.extend(offsets.subscriptions.get(group, topic).cloned());
        }
        table.to_file()
    }

    /// Makes the whole table due once the small file has cost as much.
    pub fn on_submitted(&mut self, table: Table, offsets: &ConsumerOffsets, writer: &mut TableWriter) {
        if table == Table::ConsumerOffsets {
            self.rows = 0;
        } else if table == Table::RecentOffsets {
            self.submitted = writer.version(Table::ConsumerOffsets);
            self.is_used = !self.pairs.is_empty();
            self.rows += self.pairs.len();
            if self.rows >= offsets.count.0 {
                writer.save_now(&[Table::ConsumerOffsets]);
            }
        }
    }

    pub fn on_saved(&mut self, table: Table, writer: &mut TableWriter) {
        if table == Table::RecentOffsets {
            self.saved = self.submitted;
        } else if table == Table::ConsumerOffsets {
            self.pairs.retain(|_, version| *version > writer.saved_version(table));
            if self.is_used {
                writer.mark_changed(Table::RecentOffsets);
            }
        }
    }
}
