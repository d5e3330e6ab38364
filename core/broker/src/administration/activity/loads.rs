//! Reads the store times of waiting messages, and counts the delayed retries from before a restart or a failover.

use crate::Broker;
use crate::state::observations::{Cursor, StoreTime};
use skylark_core::ids::QueueOffset;
use skylark_core::record::{Record, properties};
use skylark_store::consume_queue::TopicKey;
use skylark_store::{CacheMiss, ReadResult, Store};

/// Maximum number of storage reads that one request or scrape causes.
const MAX_LOADS: usize = 4096;
/// Maximum number of delayed messages that one call examines.
const MAX_RECORDS: usize = 16_384;

impl<S: Store> Broker<S> {
    /// Returns the age of the message at `offset` in ms, or 0 at the end of the queue. While its record is not in memory,
    /// the result is unknown, or with `allows_stale` that of the cursor's previous offset.
    pub(crate) fn age_at(&mut self, key: TopicKey, cursor: Cursor, offset: i64, allows_stale: bool) -> Option<u64> {
        let bounds = self.known_bounds(key, cursor.0.2);
        let offset = (offset as u64).max(bounds.min);
        if offset >= bounds.max {
            self.observations.store_times.remove(&cursor);
            return Some(0);
        }
        let is_known = self.observations.store_times.get(&cursor).is_some_and(|time| time.offset == offset);
        if !is_known && self.read_store_time(&cursor, offset).is_err() {
            self.observations.wanted.insert(cursor.clone(), offset);
        }
        let time =
            self.observations.store_times.get_mut(&cursor).filter(|time| time.offset == offset || allows_stale)?;
        time.used_at = self.now.mono;
        Some((self.now.wall - time.at).max(0) as u64)
    }

    fn read_store_time(&mut self, cursor: &Cursor, offset: QueueOffset) -> Result<(), CacheMiss> {
        let Some(key) = self.log.queues().topic_key(&cursor.0.1) else { return Ok(()) };
        match self.log.stored_at(key, cursor.0.2, offset)? {
            Some(at) => {
                self.observations.store_times.insert(cursor.clone(), StoreTime { offset, at, used_at: self.now.mono })
            }
            None => self.observations.store_times.remove(cursor),
        };
        Ok(())
    }

    /// Starts to load what the last report lacked, so that the next one has it.
    pub(crate) fn start_activity_loads(&mut self) {
        self.observations.loads_left = MAX_LOADS;
        self.continue_activity_loads();
    }

    pub(crate) fn continue_activity_loads(&mut self) {
        if let left @ 1.. = core::mem::take(&mut self.observations.loads_left)
            && let Err(missing) = self.read_activity()
        {
            self.observations.loads_left = left - 1;
            self.load(missing);
        }
    }

    pub(super) fn read_activity(&mut self) -> Result<(), CacheMiss> {
        while let Some((cursor, offset)) = self.observations.wanted.pop_first() {
            self.read_store_time(&cursor, offset)
                .inspect_err(|_| _ = self.observations.wanted.insert(cursor, offset))?;
        }
        let Some(topic) = self.deferred.levels.topic().filter(|_| !self.is_slave()) else { return Ok(()) };
        for _ in 0..MAX_RECORDS {
            let Some((index, offset)) = self.deferred.levels.next_uncounted(self.log.queues()) else { break };
            let unit = self.log.queues().unit(topic, index as u32, offset)?.filter(|unit| unit.size > 0);
            let slice = match unit.map(|unit| self.log.read(unit.at, unit.size as usize)) {
                Some(ReadResult::Missing(missing)) => return Err(missing),
                Some(ReadResult::Ready(slice)) => Some(slice),
                _ => None,
            };
            let record = slice.as_ref().and_then(|slice| Record::parse(slice.as_ref()).ok());
            let destination = record.and_then(|(record, _)| properties::get(record.properties, properties::REAL_TOPIC));
            self.deferred.levels.count(index, offset, destination.unwrap_or_default());
        }
        Ok(())
    }
}
