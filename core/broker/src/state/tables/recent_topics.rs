//! Saves the changes to a large topic table in a small file, so that a new topic does not rewrite all others.
//!
//! The whole table follows at an interval, after a deletion, at shutdown, and once the small file has cost as much.

use super::topics::Topics;
use skylark_core::backend::table_writer::TableWriter;
use skylark_core::prelude::*;
use skylark_core::wire::body::TopicConfigTable;
use skylark_store::Table;

/// The number of rows from which a table is large.
pub const LARGE_TABLE: usize = 512;

#[derive(Debug, Default)]
pub struct RecentTopics {
    /// The version of the last whole table that was encoded.
    submitted: i64,
    /// The version of the last whole table that this process saved.
    pub base: Option<i64>,
    /// The number of rows written since `submitted`.
    rows: usize,
    /// Whether the file has rows.
    pub is_used: bool,
}

impl RecentTopics {
    /// Adds the saved changes to `table`.
    pub fn restore(table: &mut TopicConfigTable, recent: TopicConfigTable) -> Self {
        let is_used = !recent.topics.is_empty();
        table.merge(recent);
        Self { is_used, ..Self::default() }
    }

    pub fn to_file(&self, topics: &Topics) -> Vec<u8> {
        let rows: Vec<_> = topics.changed_since(self.base.unwrap_or(i64::MIN)).cloned().collect();
        if rows.is_empty() {
            b"{}".into()
        } else {
            TopicConfigTable { version: topics.version(), topics: rows }.to_file()
        }
    }

    pub fn on_submitted(&mut self, table: Table, topics: &Topics, writer: &mut TableWriter) {
        if table == Table::Topics {
            self.submitted = topics.version().counter;
            self.rows = 0;
        } else if table == Table::RecentTopics {
            let rows = topics.changed_since(self.base.unwrap_or(i64::MIN)).count();
            self.is_used = rows > 0;
            self.rows += rows;
            if self.rows >= topics.len() {
                writer.save_now(&[Table::Topics]);
            }
        }
    }

    pub fn on_table_saved(&mut self, writer: &mut TableWriter) {
        self.base = Some(self.submitted);
        if self.is_used {
            writer.mark_changed(Table::RecentTopics);
        }
    }
}
