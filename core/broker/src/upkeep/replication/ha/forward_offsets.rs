//! Forwards the offsets that consumers committed on a slave to its master (DEL-4).
//!
//! Consumers commit on a slave while the master is down. Each time the slave has fetched the master's offsets, it sends
//! the commits that the master lacks as ordinary `UPDATE_CONSUMER_OFFSET` requests, which an Apache master accepts too.
//! `synced_offsets` decides which commits those are.
//!
//! Invariant: a commit is forwarded only right after a comparison with the master's current offsets.

use crate::Broker;
use skylark_core::ids::ConnId;
use skylark_core::time::Now;
use skylark_core::wire::body::OffsetTable;
use skylark_core::wire::request::{LastRead, QueueRef, Request};
use skylark_store::Store;

/// Maximum number of commits forwarded in one synchronization. The rest follow in the next ones.
const MAX_FORWARDED: usize = 4096;

impl<S: Store> Broker<S> {
    /// Records the local offsets as the master's, so that later changes count as commits on this slave.
    pub(crate) fn record_synced_offsets(&mut self) {
        if let Some(master) = self.replication.master.as_mut() {
            master.offsets.table = self.tables.offsets.table(self.now, 0);
        }
    }

    /// Sends the master the commits that `body`, its encoded offset table, lacks.
    pub(super) fn forward_offset_commits(&mut self, conn: ConnId, body: &[u8]) {
        let Some(master) = &self.replication.master else { return };
        let Ok(table) = OffsetTable::decode(body) else { return };
        let mut commits = master.offsets.missing_commits(&self.tables.offsets.table(self.now, 0), &table);
        commits.truncate(MAX_FORWARDED);
        commits.retain(|((group, topic, id), offset)| {
            // The master may have lost the last committed message, and reused its offset.
            let key = self.log.queues().topic_key(topic).filter(|_| *offset > 0);
            let stored = key.map_or(Ok(None), |key| self.log.stored_at(key, *id, *offset as u64 - 1));
            let Ok(stored) = stored.map_err(|missing| self.load_ahead(missing)) else { return false };
            let last_read = Some(LastRead { age_ms: 0, message: stored.map(|stored| (offset - 1, stored)) });
            let queue = QueueRef { topic, queue_id: *id as i32 };
            self.send_oneway(conn, &Request::UpdateOffset { group, queue, offset: *offset, last_read });
            true
        });
        if let Some(master) = &mut self.replication.master {
            master.offsets.forwarded = commits;
        }
    }

    /// Replaces the local offsets with the master's, but keeps the commits that `table` lacks.
    pub(super) fn apply_master_offsets(&mut self, now: Now, table: OffsetTable) {
        let Some(master) = &mut self.replication.master else { return };
        let missing = master.offsets.missing_commits(&self.tables.offsets.table(now, 0), &table);
        // The master counts its offset resets, but does not say which groups they affected.
        if table.version.state_version > master.offsets.table.version.state_version {
            self.history.progress.ignore_all(1);
        }
        let queues = self.log.queues();
        let light_end = |name: &str| self.log.light_state(name).map_or(0, |state| state.max);
        let end = |topic: &str, id| {
            let range = queues.topic_key(topic).map_or_else(|| 0..light_end(topic), |key| queues.range(key, id));
            // A slave that joined late does not know the end of a queue that retention had emptied.
            if range.is_empty() && self.log.start().0 > 0 { i64::MAX } else { range.end as i64 }
        };
        self.tables.offsets.replace_with(table, now, end);
        // The master has since responded to later requests on the same connection, so it has received the forwarded
        // commits. Sending them again could undo a consumer's rewind.
        for ((group, topic, id), offset) in core::mem::take(&mut master.offsets.forwarded) {
            self.tables.offsets.commit(&group, &topic, id, offset);
        }
        self.record_synced_offsets();
        self.reload_lite_groups();
        for ((group, topic, id), offset) in missing {
            self.tables.offsets.commit(&group, &topic, id, offset);
        }
    }
}
