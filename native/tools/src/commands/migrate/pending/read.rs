//! Reads the places in which a source broker holds pending messages. A second read continues where the first one ended.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use skylark_admin::operator::DLQ_PREFIX;
use skylark_bridge::identity;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::delay::{recall_key, recall_target, slot_of};
use skylark_core::record::properties::{
    self, CHECK_TIMES, PREPARED_OFFSET, REAL_QID, REAL_TOPIC, RETRY_TOPIC, TIMER_ROLL_TIMES,
};
use skylark_core::record::{DelayLevels, Record, SCHEDULE_TOPIC, TIMER_TOPIC};
use skylark_core::wire::body::DelayTable;
use skylark_core::wire::names::{RETRY_PREFIX, retried_topic};
use skylark_core::wire::request::{Admin, Request};
use skylark_file_store::apache_pops::{self, Pop, REVIVE_GROUP, REVIVE_PREFIX};
use skylark_store::timer::TimerCheckpoint;

use super::{Entry, HALF_TOPIC, Pending, PendingState, Route, TimerScan};
use crate::commands::migrate::Result;
use crate::commands::migrate::inventory::{Inventory, Master};
use crate::commands::migrate::report::Risk;
use crate::commands::scope::check_plan;
use crate::terminal::CommandError;

/// Each message of this topic lists the offsets of resolved half messages.
const OP_TOPIC: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
/// The group under which a broker commits its progress in the half and op topics.
const TRANSACTION_GROUP: &str = "CID_RMQ_SYS_TRANS";
/// The settings with which Apache's broker keeps pending messages in RocksDB, where no request lists them.
const UNREADABLE: [(&str, Risk, &str); 3] = [
    ("timerRocksDBEnable", Risk::Delayed, "wait until they are delivered"),
    ("transRocksDBEnable", Risk::Transactions, "let the producers finish them"),
    ("popConsumerKVServiceEnable", Risk::Retries, "stop the pop consumers, and wait for their invisible time"),
];

/// The state of the reads from one broker.
#[derive(Default)]
pub(super) struct ReadProgress {
    ends: OrdMap<(String, i32), i64>,
    /// The checkpoint at the first read.
    timers: Option<TimerCheckpoint>,
    /// The key of the half message at each offset.
    halves: OrdMap<i64, u64>,
    pops: Vec<Pop>,
    /// The keys of the messages that need no delivery.
    pub canceled: OrdSet<u64>,
}

struct Reader<'a> {
    source: &'a Inventory,
    master: &'a Master,
    pending: &'a mut Pending,
    progress: ReadProgress,
}

impl Pending {
    pub(in crate::commands::migrate) async fn read(&mut self, source: &Inventory) -> Result<()> {
        let dead_letters = source.cluster.dead_letter_queues(None).await;
        check_plan(&source.cluster, false)?;
        for (name, master) in &source.masters {
            let progress = self.readers.remove(name).unwrap_or_default();
            let mut reader = Reader { source, master, pending: self, progress };
            let mut results = vec![
                (Risk::Transactions, reader.read_transactions().await),
                (Risk::Delayed, reader.read_delay_levels().await),
                (Risk::Delayed, reader.read_timers().await),
            ];
            // Retries wait as delayed messages.
            let delays = results[1..].iter().find_map(|(_, result)| result.as_ref().err().map(ToString::to_string));
            results.extend(delays.map(|reason| (Risk::Retries, Err(CommandError::Failed(reason)))));
            results.push((Risk::Retries, reader.read_pops().await));
            for topic in master.topics.values().filter(|topic| topic.name.starts_with(RETRY_PREFIX)) {
                results.push((Risk::Retries, reader.read_retries(&topic.name, topic.read_queues).await));
            }
            for queue in dead_letters.iter().filter(|queue| queue.broker.name == *name) {
                let topic = format!("{DLQ_PREFIX}{}", queue.group);
                let first = queue.pending.first().map_or(queue.stored.end, |it| it.start);
                let scan = reader.scan(&topic, queue.id, first, |reader, record| {
                    if record.queue_offset >= queue.stored.end
                        || queue.pending.iter().any(|it| it.contains(&record.queue_offset))
                    {
                        reader.add(record, PendingState::Arrived, &topic, record.stored_at.0, 0);
                    }
                });
                results.push((Risk::DeadLetters, scan.await));
            }
            let progress = reader.progress;
            self.readers.insert(name.clone(), progress);
            self.unknown
                .extend(results.into_iter().filter_map(|(kind, result)| Some((kind, result.err()?.to_string()))));
            for (key, kind, remedy) in UNREADABLE.into_iter().filter(|(key, ..)| master.property(key) == "true") {
                self.unknown.insert((
                    kind,
                    format!("broker {name} keeps them in RocksDB ({key}); {remedy}, and turn that off"),
                ));
            }
        }
        Ok(())
    }
}

impl Reader<'_> {
    /// Visits a queue's new messages, or at the first read those from `first` on.
    async fn scan(
        &mut self,
        topic: &str,
        id: i32,
        first: i64,
        mut visit: impl FnMut(&mut Self, &Record<'_>),
    ) -> Result<()> {
        let source = self.source;
        let queue = (self.master.broker.name.clone(), id);
        let stored = source.bounds(topic, &queue).await?;
        let first = self.progress.ends.insert((topic.into(), id), stored.end).unwrap_or(first);
        source.scan(topic, &queue, first.max(stored.start)..stored.end, |record| visit(self, record)).await
    }

    fn committed(&self, topic: &str, group: &str, id: i32) -> Option<i64> {
        self.source.committed(topic, group, &(self.master.broker.name.clone(), id))
    }

    fn add(&mut self, record: &Record<'_>, state: PendingState, target: &str, due: i64, key: u64) {
        let get = |name| properties::get(record.properties, name);
        let mut route = Route {
            topic: record.topic.into(),
            queue: (self.master.broker.name.clone(), record.queue_id),
            state,
            target: target.into(),
            target_queue: 0,
            origin: target.into(),
        };
        let retry_group = self.retry_group(target);
        if let Some(group) = retry_group.or_else(|| target.strip_prefix(DLQ_PREFIX)) {
            let is_original = state == PendingState::InFlight && !record.topic.starts_with(RETRY_PREFIX);
            let named = get(RETRY_TOPIC).filter(|_| !is_original).unwrap_or(if state == PendingState::Delayed {
                target
            } else {
                record.topic
            });
            route.origin = retried_topic(named, group).unwrap_or(named).into();
            route.target = retry_group.map_or(route.target, |group| format!("{RETRY_PREFIX}{group}"));
        } else {
            let queues = self.master.topics.get(target).map_or(1, |config| config.read_queues.max(1));
            route.target_queue = get(REAL_QID).and_then(|id| id.parse::<i32>().ok()).unwrap_or(0).rem_euclid(queues);
        }
        let identity = identity(&route.target, record);
        if self.pending.seen.insert(identity) || !is_rewritten(record) {
            self.pending.messages.entry(route).or_default().push(Entry {
                offset: record.queue_offset,
                identity,
                due,
                key,
            });
        }
    }

    /// Returns the group whose retries a topic holds.
    fn retry_group<'t>(&'t self, topic: &'t str) -> Option<&'t str> {
        let namesake = topic.strip_prefix(RETRY_PREFIX)?;
        let readers = self.source.offsets.get(topic);
        if readers.is_some_and(|readers| readers.contains_key(namesake)) {
            return Some(namesake);
        }
        let others = self.master.groups.keys().take_while(|_| !self.master.groups.contains_key(namesake));
        let mut groups = readers.into_iter().flat_map(OrdMap::keys).chain(others);
        let owner =
            groups.find(|group| retried_topic(topic, group).is_some_and(|it| self.master.topics.contains_key(it)));
        Some(owner.map_or(namesake, String::as_str))
    }

    async fn read_transactions(&mut self) -> Result<()> {
        let [half, op] = [HALF_TOPIC, OP_TOPIC].map(|topic| self.committed(topic, TRANSACTION_GROUP, 0).unwrap_or(0));
        let scan = self.scan(HALF_TOPIC, 0, half, |reader, record| {
            let key = identity(real_topic(record), record);
            reader.progress.halves.insert(record.queue_offset, key);
            reader.add(record, PendingState::Uncommitted, real_topic(record), record.stored_at.0, key);
        });
        scan.await?;
        let is_skylark = self.master.is_skylark();
        let newest: OrdMap<_, _> = self.progress.halves.iter().map(|(offset, key)| (*key, *offset)).collect();
        let scan = self.scan(OP_TOPIC, 0, op, |Reader { progress, .. }, record| {
            for offset in String::from_utf8_lossy(record.body).split(',').flat_map(str::parse::<i64>) {
                // A Skylark broker also resolves a half message that it has replaced with a copy.
                progress
                    .canceled
                    .extend(progress.halves.get(&offset).filter(|key| !is_skylark || newest[*key] == offset).copied());
            }
        });
        scan.await
    }

    async fn read_delay_levels(&mut self) -> Result<()> {
        let levels = DelayLevels::parse(self.master.property("messageDelayLevel")).map_err(CommandError::Failed)?;
        let response = self.source.cluster.request(&self.master.broker, &Request::Admin(Admin::DelayOffsets)).await?;
        let delivered: OrdMap<_, _> = DelayTable::decode(&response.body)?.levels.into_iter().collect();
        let queues =
            self.master.topics.get(SCHEDULE_TOPIC).filter(|_| self.master.is_skylark()).map_or(0, |it| it.read_queues);
        for level in 1..=queues.max(levels.len() as i32) {
            let scan =
                self.scan(SCHEDULE_TOPIC, level - 1, delivered.get(&level).copied().unwrap_or(0), |reader, record| {
                    reader.add(
                        record,
                        PendingState::Delayed,
                        real_topic(record),
                        record.stored_at.0 + levels.delay(level as usize),
                        0,
                    );
                });
            scan.await?;
        }
        Ok(())
    }

    async fn read_timers(&mut self) -> Result<()> {
        if !self.master.is_skylark() && self.master.property("timerWheelEnable") != "true" {
            return Ok(());
        }
        let response =
            self.source.cluster.request(&self.master.broker, &Request::Admin(Admin::TimerCheckPoint)).await?;
        let invalid =
            || CommandError::Failed(format!("broker {} has an invalid timer checkpoint", self.master.broker.name));
        let source = self.source;
        let name = &self.master.broker.name;
        let is_first = self.progress.timers.is_none();
        let checkpoint =
            *self.progress.timers.get_or_insert(TimerCheckpoint::decode(&response.body).ok_or_else(invalid)?);
        let queue = (name.clone(), 0);
        let mut earlier = self.pending.timer_scans.get(name).filter(|_| is_first).cloned().unwrap_or_default();
        let stored = source.bounds(TIMER_TOPIC, &queue).await?;
        if !source.continues(TIMER_TOPIC, &queue, earlier.read, &stored).await? {
            earlier = TimerScan::default();
        }
        let mut scan = TimerScan::after(earlier.read);
        for offsets in earlier.pending(checkpoint) {
            let offsets = offsets.start.max(stored.start)..offsets.end;
            source.scan(TIMER_TOPIC, &queue, offsets, |record| self.add_timer(record, &checkpoint, &mut scan)).await?;
        }
        self.scan(TIMER_TOPIC, 0, earlier.read.end, |reader, record| reader.add_timer(record, &checkpoint, &mut scan))
            .await?;
        if is_first {
            self.pending.timer_scans.insert(name.clone(), scan);
        }
        Ok(())
    }

    fn add_timer(&mut self, record: &Record<'_>, checkpoint: &TimerCheckpoint, scan: &mut TimerScan) {
        let due = apache_pops::pending_deadline(record, checkpoint);
        scan.add(record, due.map(|due| due.out_ms));
        let Some(due) = due else { return };
        let key = |name: Option<String>| hash((name, slot_of(due.out_ms)));
        match recall_target(record.properties) {
            None if real_topic(record).starts_with(REVIVE_PREFIX) => self.add_pop_event(record),
            None => {
                self.add(record, PendingState::Delayed, real_topic(record), due.at, key(recall_key(record.properties)));
            }
            target => _ = self.progress.canceled.insert(key(target)),
        }
    }

    fn add_pop_event(&mut self, record: &Record<'_>) {
        if apache_pops::parse(record, &mut self.progress.pops, &mut self.progress.canceled).is_none() {
            let reason = format!(
                "broker {} tracks popped messages in an unknown format; wait for their invisible time",
                self.master.broker.name
            );
            self.pending.unknown.insert((Risk::Retries, reason));
        }
    }

    async fn read_pops(&mut self) -> Result<()> {
        let source = self.source;
        let master = self.master;
        for topic in
            master.topics.values().filter(|topic| topic.name.starts_with(REVIVE_PREFIX) && !master.is_skylark())
        {
            for id in 0..topic.read_queues {
                let first = self.committed(&topic.name, REVIVE_GROUP, id).map_or(0, |last| last + 1);
                self.scan(&topic.name, id, first, Self::add_pop_event).await?;
            }
        }
        let in_flight = self
            .pending
            .messages
            .iter()
            .filter(|(route, _)| route.state == PendingState::InFlight && route.queue.0 == master.broker.name);
        let mut known: OrdSet<_> = in_flight.flat_map(|(_, entries)| entries).map(|entry| entry.key).collect();
        for Pop { group, topic, queue_id, offset, visible_at, key, .. } in std::mem::take(&mut self.progress.pops) {
            if !self.progress.canceled.contains(&key) && known.insert(key) {
                let queue = (master.broker.name.clone(), queue_id);
                let end = offset + 1;
                let scan = source.scan(&topic, &queue, offset..end, |record| {
                    let retry = Record { reconsume_times: record.reconsume_times + 1, ..*record };
                    self.add(&retry, PendingState::InFlight, &format!("{RETRY_PREFIX}{group}"), visible_at, key);
                });
                scan.await?;
            }
        }
        Ok(())
    }

    async fn read_retries(&mut self, topic: &str, queues: i32) -> Result<()> {
        for id in 0..queues {
            let first = self.retry_group(topic).and_then(|group| self.committed(topic, group, id)).unwrap_or(0);
            self.scan(topic, id, first, |reader, record| {
                reader.add(record, PendingState::Arrived, topic, record.stored_at.0, 0);
            })
            .await?;
        }
        Ok(())
    }
}

/// Returns whether a record replaces an earlier one of a message that is still waiting.
pub(super) fn is_rewritten(record: &Record<'_>) -> bool {
    let has = |name| properties::get(record.properties, name).is_some();
    match record.topic {
        TIMER_TOPIC => has(TIMER_ROLL_TIMES) || record.prepared_offset > 0,
        HALF_TOPIC => has(CHECK_TIMES) || has(PREPARED_OFFSET),
        _ => false,
    }
}

pub(super) fn real_topic<'a>(record: &Record<'a>) -> &'a str {
    properties::get(record.properties, REAL_TOPIC).unwrap_or_default()
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}
