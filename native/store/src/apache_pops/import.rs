//! Finds an Apache broker's popped messages in the store that a Skylark master takes over.

use std::io;
use std::ops::Range;
use std::sync::PoisonError;

use skylark_core::ordered::OrdSet;
use skylark_core::record::properties::{self, REAL_TOPIC};
use skylark_core::record::{Record, TIMER_TOPIC};
use skylark_core::wire::body::losses::LossTable;
use skylark_core::wire::body::{OffsetTable, TopicConfigTable};
use skylark_store::Table;
use skylark_store::consume_queue::{CqUnit, UNIT};
use skylark_store::timer::TimerCheckpoint;
use tracing::warn;

use super::offsets::{add_in_flight, add_ordered, catch_up};
use super::{Pop, REVIVE_GROUP, REVIVE_PREFIX, parse, pending_deadline};
use crate::fs::{self, FileSystem};
use crate::{OpenError, OpenedStore, io_error};

/// The lowest state version of the offsets after an import. Apache's broker writes 0, and its Skylark slave 1.
const IMPORTED: i64 = 2;
/// The number of queue entries per read, and per line of progress.
const BATCH: u64 = 1 << 18;

impl<F: FileSystem> OpenedStore<F> {
    /// Saves the unacknowledged pops of an Apache broker with the consumer offsets, if this master takes over its store or was
    /// its slave. Call this before the broker's tables are read.
    pub fn import_apache_pops(&self) -> Result<(), OpenError> {
        let dir = &self.backend.0.store_dir;
        if self.recovered.report.rebuilt && dir.path.join("kvStore").exists() {
            warn!(
                "cannot read the popped messages that Apache's broker has tracked in RocksDB (popConsumerKVServiceEnable); \
                 if any were not acknowledged, reset their groups' offsets"
            );
        }
        let path = dir.path.join("config/consumerOrderInfo.json");
        let ordered = fs::ignore_not_found(fs::read(&dir.files, &path)).map_err(io_error("read", &path))?;
        if dir.has_raft_state || ordered.is_none() && self.queue_range(TIMER_TOPIC, 0).is_empty() {
            return Ok(());
        }
        let mut offsets = self.decode(Table::ConsumerOffsets, |it| OffsetTable::decode(it).ok())?.unwrap_or_default();
        let was_slave = self.decode(Table::Losses, |it| LossTable::decode(it).ok())?.is_some_and(|it| it.was_slave);
        let timers = self.decode(Table::TimerCheck, TimerCheckpoint::decode)?;
        let version = offsets.version.state_version;
        // An Apache broker that has run on Skylark's store can keep its state version.
        let was_apache = version == 0 || self.recovered.report.rebuilt && timers.is_some_and(|it| it.digest.is_none());
        if !(was_apache || was_slave && version < IMPORTED) || !offsets.in_flight.is_empty() {
            return Ok(());
        }
        let (mut pops, acked) = self.read_pops(&offsets, timers)?;
        let has_pops = !pops.is_empty();
        if was_slave || !self.recovered.report.clean {
            catch_up(&mut offsets, &pops);
        }
        pops.retain(|pop| !acked.contains(&pop.key));
        add_in_flight(&mut offsets, &pops);
        if let Some(Err(error)) = ordered.map(|bytes| add_ordered(&mut offsets, &bytes)) {
            warn!("cannot read {}: {error}; unacknowledged ordered messages are redelivered at once", path.display());
        }
        let count: usize = offsets.in_flight.iter().map(|queue| queue.ranges.len()).sum();
        if has_pops || count > 0 {
            offsets.version.state_version = version.max(IMPORTED);
            let written = self.backend.0.write_table(Table::ConsumerOffsets, offsets.to_file());
            written.map_err(io_error("save the popped messages in", &dir.path))?;
            warn!(count, "imported the unacknowledged pops of Apache's broker");
        }
        Ok(())
    }

    /// Returns the pops that Apache's broker has not finished, and the keys of their acks.
    fn read_pops(
        &self,
        offsets: &OffsetTable,
        timers: Option<TimerCheckpoint>,
    ) -> Result<(Vec<Pop>, OrdSet<u64>), OpenError> {
        let mut topics = self.decode(Table::Topics, |it| TopicConfigTable::decode(it).ok())?.unwrap_or_default().topics;
        topics.retain(|topic| topic.name.starts_with(REVIVE_PREFIX));
        let mut queues = Vec::from_iter(topics.first().map(|_| (TIMER_TOPIC, 0, 0)));
        for topic in &topics {
            let finished = offsets.entries.iter().find(|it| it.topic == topic.name && it.group == REVIVE_GROUP);
            for id in 0..topic.read_queues {
                let last = finished.and_then(|it| it.queues.iter().find(|(queue, _)| *queue == id));
                queues.push((&topic.name, id as u32, last.map_or(0, |(_, last)| last.saturating_add(1).max(0) as u64)));
            }
        }
        let is_open = |record: &Record<'_>| {
            record.topic != TIMER_TOPIC
                || properties::get(record.properties, REAL_TOPIC).is_some_and(|it| it.starts_with(REVIVE_PREFIX))
                    && timers.is_none_or(|timers| pending_deadline(record, &timers).is_some())
        };
        let mut pops = Vec::new();
        let mut acked = OrdSet::new();
        let mut unknown = 0;
        for (topic, id, first) in queues {
            let scan = self.scan(topic, id, first, |record| {
                unknown += u64::from(is_open(record) && parse(record, &mut pops, &mut acked).is_none());
            });
            scan.map_err(io_error("read the popped messages in", &self.backend.0.store_dir.path))?;
        }
        if unknown > 0 {
            warn!(
                "{unknown} pop records of Apache's broker have an unknown format; if their messages were not acknowledged, \
                 reset the groups' offsets"
            );
        }
        Ok((pops, acked))
    }

    fn decode<T>(&self, table: Table, decode: impl Fn(&[u8]) -> Option<T>) -> Result<Option<T>, OpenError> {
        let mut decoded = None;
        self.backend.table(table, |bytes| {
            decoded = decode(bytes);
            decoded.is_some()
        })?;
        Ok(decoded)
    }

    fn queue_range(&self, topic: &str, id: u32) -> Range<u64> {
        let queues = &self.recovered.queues;
        queues.topic_key(topic).map_or(0..0, |key| queues.logged_range(key, id))
    }

    /// Visits a queue's records from `first` on. Recovery has reported those that are corrupt.
    fn scan(&self, topic: &str, id: u32, first: u64, mut visit: impl FnMut(&Record<'_>)) -> io::Result<()> {
        let shared = &self.backend.0;
        let Range { start, end } = self.queue_range(topic, id);
        let mut bytes = Vec::new();
        let mut files = shared.units.lock().unwrap_or_else(PoisonError::into_inner);
        for from in (first.max(start)..end).step_by(BATCH as usize) {
            if end - from > BATCH {
                warn!(topic, left = end - from, "searching for the popped messages of Apache's broker");
            }
            let units = files.read(topic, id, from, BATCH.min(end - from) as usize)?;
            for (offset, saved) in (from..).zip(units.as_chunks::<UNIT>().0) {
                // On a full disk, the newest entries are only in memory.
                let queues = &self.recovered.queues;
                let unit = CqUnit::decode(saved).or_else(|| queues.unit(queues.topic_key(topic)?, id, offset).ok()?);
                let is_logged = |it: &CqUnit| it.at >= self.recovered.first && it.end() <= self.recovered.end;
                let Some(unit) = unit.filter(is_logged) else { continue };
                bytes.resize(unit.size as usize, 0);
                shared.log.load(unit.at, &mut bytes)?;
                if let Ok((record, _)) = Record::parse(&bytes) {
                    visit(&record);
                }
            }
        }
        Ok(())
    }
}
