//! Decides which of the offsets that consumers committed on a slave its master must receive.
//!
//! The slave compares three values per queue: its own offset, the master's current offset, and the master's offset at
//! the previous synchronization. If in doubt, the master's offset wins, because a lost commit only repeats messages
//! while a wrongly forwarded one skips them.

use crate::state::tables::offsets::in_flight::GroupQueue;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::wire::body::OffsetTable;

/// The master's consumer offsets as of a slave's last synchronization.
#[derive(Debug, Default)]
pub struct SyncedOffsets {
    pub table: OffsetTable,
    /// The commits that the slave has forwarded since it last fetched the master's offsets.
    pub forwarded: Vec<(GroupQueue, i64)>,
}

impl SyncedOffsets {
    /// Returns the offsets in `local` that consumers have advanced on this slave and that `master` lacks.
    pub fn missing_commits(&self, local: &OffsetTable, master: &OffsetTable) -> Vec<(GroupQueue, i64)> {
        // A Skylark master counts offset resets in `stateVersion`, starting at 1. An Apache master reports 0.
        let counts_resets = master.version.state_version > 0;
        let was_reset = counts_resets && master.version.state_version != self.table.version.state_version;
        if was_reset || local.entries == self.table.entries {
            return Vec::new();
        }
        let synced = by_queue(&self.table);
        let master = by_queue(master);
        let is_missing = |(queue, offset): &(QueueKey<'_>, i64)| {
            let synced = synced.get(queue);
            let master = master.get(queue);
            // An offset that is gone was deleted with its group or topic. One that has moved backward was reset, unless
            // the master counts resets: that master was killed before it had saved the offset.
            let was_changed = master < synced && (master.is_none() || !counts_resets);
            Some(offset) > synced && Some(offset) > master && !was_changed
        };
        let missing = by_queue(local).into_iter().filter(is_missing);
        missing.map(|((group, topic, id), offset)| ((group.into(), topic.into(), id as u32), offset)).collect()
    }
}

/// A consumer group, a topic and a queue id.
type QueueKey<'a> = (&'a str, &'a str, i32);

fn by_queue(table: &OffsetTable) -> OrdMap<QueueKey<'_>, i64> {
    let offsets = table
        .entries
        .iter()
        .flat_map(|entry| entry.queues.iter().map(move |(id, offset)| ((&*entry.group, &*entry.topic, *id), *offset)));
    offsets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use skylark_core::wire::body::tables::GroupOffsets;
    use skylark_core::wire::types::DataVersion;

    fn table(state_version: i64, offset: Option<i64>) -> OffsetTable {
        let entry = |offset| GroupOffsets { topic: "T".into(), group: "G".into(), queues: [(0, offset)].into() };
        let version = DataVersion { state_version, ..DataVersion::default() };
        OffsetTable { version, entries: offset.map(entry).into_iter().collect(), ..OffsetTable::default() }
    }

    #[test]
    fn only_progress_that_no_reset_overrides_is_forwarded() {
        for (case, synced, local, (state_version, master), is_forwarded) in [
            ("the master is unchanged", Some(10), 90, (1, Some(10)), true),
            ("the master had later commits", Some(10), 90, (1, Some(20)), true),
            ("the master lost commits", Some(10), 90, (1, Some(5)), true),
            ("the group started on the slave", None, 90, (1, None), true),
            ("the master is ahead", Some(10), 90, (1, Some(95)), false),
            ("a consumer rewound on the master", Some(10), 10, (1, Some(5)), false),
            ("an operator reset the offset", Some(10), 90, (2, Some(10)), false),
            ("the group was deleted", Some(10), 90, (1, None), false),
            ("an Apache master is unchanged", Some(10), 90, (0, Some(10)), true),
            ("an Apache master was rewound", Some(10), 90, (0, Some(5)), false),
        ] {
            let offsets = SyncedOffsets { table: table(1, synced), forwarded: Vec::new() };
            let missing = offsets.missing_commits(&table(1, Some(local)), &table(state_version, master));
            let expected = is_forwarded.then(|| (("G".into(), "T".into(), 0), local));
            assert_eq!(missing, Vec::from_iter(expected), "{case}");
        }
    }
}
