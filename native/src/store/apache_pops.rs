//! Reads the records with which Apache's broker tracks popped messages, and turns them into in-flight messages.
//!
//! That broker commits a popped message at once. It sends a checkpoint for each pop, and each ack, to its revive topic as a
//! timer message, and retries the messages that have no ack when their invisible time ends.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::ops::Range;
use std::sync::PoisonError;

use serde_json::Value;
use skylark_core::record::delay::TimerDeadline;
use skylark_core::record::properties::{self, REAL_TOPIC, TAGS};
use skylark_core::record::{Record, TIMER_TOPIC};
use skylark_core::store::Table;
use skylark_core::store::consume_queue::{CqUnit, UNIT};
use skylark_core::store::timer::TimerCheckpoint;
use skylark_core::time::Unix;
use skylark_core::wire::body::losses::LossTable;
use skylark_core::wire::body::tables::{InFlightRange, SavedInFlight};
use skylark_core::wire::body::{MAX_ENTRIES, OffsetTable, TopicConfigTable};
use tracing::{info, warn};

use super::fs::FileSystem;
use super::{OpenError, OpenedStore, io_error};

pub(crate) const REVIVE_PREFIX: &str = "rmq_sys_REVIVE_LOG_";
/// The group that commits the last finished checkpoint.
pub(crate) const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";
/// The number of queue entries per read, and per line of progress.
const BATCH: u64 = 1 << 18;

/// One delivery of a message.
pub(crate) struct Pop {
    pub group: String,
    pub topic: String,
    pub queue_id: i32,
    pub offset: i64,
    pub popped_at: i64,
    /// The end of the invisible time, in Unix ms.
    pub visible_at: i64,
    pub key: u64,
}

/// Adds the deliveries of a checkpoint to `pops`, or the keys of an ack to `acked`. Returns `None` for any other record.
pub(crate) fn parse(record: &Record<'_>, pops: &mut Vec<Pop>, acked: &mut BTreeSet<u64>) -> Option<()> {
    let body: Value = serde_json::from_slice(record.body).ok()?;
    let number = |name: &str| body[name].as_i64();
    let (group, topic, queue_id, popped_at) =
        (body["c"].as_str()?, body["t"].as_str()?, number("q")? as i32, number("pt")?);
    let key =
        |offset: i64| BuildHasherDefault::<DefaultHasher>::new().hash_one((group, topic, queue_id, popped_at, offset));
    match properties::get(record.properties, TAGS)? {
        "ack" => acked.extend([key(number("ao")?)]),
        "bAck" => acked.extend(body["aol"].as_array()?.iter().filter_map(Value::as_i64).map(key)),
        "ck" => {
            let (acked_bits, visible_at) = (number("bm")?, popped_at.checked_add(number("it")?)?);
            for index in (0..number("n").filter(|count| *count <= 32)?).filter(|index| acked_bits >> index & 1 == 0) {
                let offset = number("so")?.checked_add(body["d"][index as usize].as_i64().unwrap_or(index))?;
                pops.push(Pop {
                    group: group.into(),
                    topic: topic.into(),
                    queue_id,
                    offset,
                    popped_at,
                    visible_at,
                    key: key(offset),
                });
            }
        }
        _ => return None,
    }
    Some(())
}

/// Returns the deadline of a timer message that `checkpoint` does not show as delivered.
pub(crate) fn pending_deadline(record: &Record<'_>, checkpoint: &TimerCheckpoint) -> Option<TimerDeadline> {
    TimerDeadline::from_properties(record.properties)
        .filter(|due| due.out_ms >= checkpoint.read_time_ms || record.queue_offset as u64 >= checkpoint.queue_offset)
}

impl<F: FileSystem> OpenedStore<F> {
    /// Saves the unacknowledged pops of an Apache broker with the consumer offsets, if this master takes over its store or was
    /// its slave. Call this before the broker's tables are read. A repeated import can only cause duplicates.
    pub(crate) fn import_apache_pops(&self) -> Result<(), OpenError> {
        let dir = &self.backend.0.store_dir;
        if self.recovered.report.rebuilt && dir.path.join("kvStore").exists() {
            warn!(
                "cannot read the popped messages that Apache's broker has tracked in RocksDB (popConsumerKVServiceEnable); \
                 if any were not acknowledged, reset their groups' offsets"
            );
        }
        if dir.has_raft_state || self.queue_range(TIMER_TOPIC, 0).is_empty() {
            return Ok(());
        }
        let mut offsets = self.decode(Table::ConsumerOffsets, |it| OffsetTable::decode(it).ok())?.unwrap_or_default();
        let was_slave = self.decode(Table::Losses, |it| LossTable::decode(it).ok())?.is_some_and(|it| it.was_slave);
        // Skylark's state version is above 0. So is that of an Apache broker that has run on Skylark's store.
        let takes_over = offsets.version.state_version == 0 || self.recovered.report.rebuilt || was_slave;
        if !takes_over || !offsets.in_flight.is_empty() {
            return Ok(());
        }
        let pops = self.unacknowledged_pops(&offsets)?;
        let count = add_in_flight(&mut offsets, &pops);
        if count > 0 {
            let written = self.backend.0.write_table(Table::ConsumerOffsets, offsets.to_file());
            written.map_err(io_error("save the popped messages in", &dir.path))?;
            info!(count, "imported the unacknowledged pops of Apache's broker");
        }
        Ok(())
    }

    fn unacknowledged_pops(&self, offsets: &OffsetTable) -> Result<Vec<Pop>, OpenError> {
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
        let timers = self.decode(Table::TimerCheck, TimerCheckpoint::decode)?;
        let is_open = |record: &Record<'_>| {
            record.topic != TIMER_TOPIC
                || properties::get(record.properties, REAL_TOPIC).is_some_and(|it| it.starts_with(REVIVE_PREFIX))
                    && timers.is_none_or(|timers| pending_deadline(record, &timers).is_some())
        };
        let (mut pops, mut acked, mut unknown) = (Vec::new(), BTreeSet::new(), 0);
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
        pops.retain(|pop| !acked.contains(&pop.key));
        Ok(pops)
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
        let (shared, Range { start, end }, mut bytes) = (&self.backend.0, self.queue_range(topic, id), Vec::new());
        let mut files = shared.units.lock().unwrap_or_else(PoisonError::into_inner);
        for from in (first.max(start)..end).step_by(BATCH as usize) {
            if end - from > BATCH {
                info!(topic, left = end - from, "searching for the popped messages of Apache's broker");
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

/// Moves each committed offset back to the first of `pops` below it, and lists those as in flight. Returns their number.
fn add_in_flight(offsets: &mut OffsetTable, pops: &[Pop]) -> usize {
    let mut queues = BTreeMap::<_, BTreeMap<i64, &Pop>>::new();
    for pop in pops {
        let latest = queues
            .entry((pop.group.clone(), pop.topic.clone(), pop.queue_id))
            .or_default()
            .entry(pop.offset)
            .or_insert(pop);
        if pop.popped_at > latest.popped_at {
            *latest = pop;
        }
    }
    for entry in &mut offsets.entries {
        for (id, committed) in &mut entry.queues {
            let (group, topic) = (entry.group.clone(), entry.topic.clone());
            let Some(pops) = queues.get(&(group.clone(), topic.clone(), *id)) else { continue };
            let mut pops = pops.range(0..(*committed).max(0)).map(|(offset, pop)| InFlightRange {
                first: *offset,
                count: 1,
                popped_at: Unix(pop.popped_at),
                visible_at: pop.visible_at,
                redeliveries: 0,
            });
            let ranges: Vec<_> = pops.by_ref().take(MAX_ENTRIES).collect();
            // The group pops again from the first message that the file cannot list.
            let next = pops.next().map_or(*committed, |range| range.first);
            if let Some(range) = ranges.first() {
                *committed = range.first;
                offsets.in_flight.push(SavedInFlight {
                    topic,
                    group,
                    queue: *id as u32,
                    next,
                    ordered_attempt: None,
                    ranges,
                });
            }
        }
    }
    offsets.in_flight.iter().map(|queue| queue.ranges.len()).sum()
}

#[cfg(test)]
mod tests {
    use skylark_core::wire::body::tables::GroupOffsets;

    use super::*;

    fn import(committed: i64, pops: impl IntoIterator<Item = (&'static str, i64, i64)>) -> OffsetTable {
        let entry = GroupOffsets { topic: "T".into(), group: "G".into(), queues: vec![(0, committed), (1, 9)] };
        let mut offsets = OffsetTable { entries: vec![entry], ..OffsetTable::default() };
        let pops = pops.into_iter().map(|(group, offset, popped_at)| Pop {
            group: group.into(),
            topic: "T".into(),
            queue_id: 0,
            offset,
            popped_at,
            visible_at: popped_at + 10,
            key: 0,
        });
        add_in_flight(&mut offsets, &pops.collect::<Vec<_>>());
        OffsetTable::decode(&offsets.to_file()).expect("a valid file")
    }

    #[test]
    fn the_latest_pop_of_each_committed_message_is_in_flight() {
        let offsets = import(7, [("G", 5, 200), ("G", 5, 100), ("G", 3, 100), ("G", 7, 300), ("deleted", 1, 100)]);
        assert_eq!(offsets.entries[0].queues, [(0, 3), (1, 9)]);
        let [SavedInFlight { next: 7, ranges, .. }] = &offsets.in_flight[..] else { panic!("{offsets:?}") };
        assert!(ranges.iter().map(|range| (range.first, range.visible_at)).eq([(3, 110), (5, 210)]));
    }

    #[test]
    fn pops_beyond_the_file_limit_are_repeated() {
        let limit = MAX_ENTRIES as i64;
        assert_eq!(import(limit + 9, (0..limit + 2).map(|offset| ("G", offset, 1))).in_flight[0].next, limit);
    }
}
