//! Moves a consumer back if it kept its position across a restart that shortened the log, such as a restore (ORD-1).
//!
//! A position from before the restart cannot lie beyond a message that was stored after it. The broker recognizes such a
//! position in pulls and commits, in two ways:
//! - Skylark's clients send the age of their position, and the store time of the message before it. Pull responses
//!   supply that time if the client has not received the message.
//! - A push consumer in clustering mode cannot seek. If its group's first pull or periodic commit in a queue is beyond the
//!   committed offset, the consumer has kept that position.
//!
//! A restore can also lack the retries of messages that it has. Every consumer with a position from before it therefore
//! returns to its group's saved position (DEL-1). The broker learns of a restore from the import, from the catalog's store
//! mark, or from a consumer whose last message is missing.
//!
//! A promotion forgets only the latest pops, so it moves back only the members of a group that pops.
//! `losses.json` has the times of both events, so that a further restart does not forget them.

use core::ops::Range;

use super::offsets::Probes;
use crate::Broker;
use crate::state::source::Source;
use skylark_core::ids::LogPos;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, READER_GROUP};
use skylark_core::wire::request::{Boundary, LastRead};
use skylark_store::consume_queue::TopicKey;
use skylark_store::consume_queue::checksums::hash_topic;
use skylark_store::{CacheMiss, Store, Table};

/// Time after a restart by which every running consumer has sent a heartbeat, in ms.
const REJOIN_MS: u64 = 60_000;

/// The start of a broker that has written all later records itself.
#[derive(Debug)]
pub struct Restart {
    at: Now,
    pub(super) log_end: LogPos,
    /// Whether the catalog knows of a longer log. A doubtful position then moves back, even if that repeats messages.
    has_lost: bool,
    /// The queues in which a group has had a valid position since the restart, each with a hash of the group's name.
    verified: OrdSet<(TopicKey, u32, u64)>,
    /// The saved offsets of the groups that resumed from an earlier position before the catalog had checked the store.
    resumed: OrdMap<(String, TopicKey, u32), i64>,
}

impl Restart {
    pub const fn new(at: Now, log_end: LogPos) -> Self {
        Self { at, log_end, has_lost: false, verified: OrdSet::new(), resumed: OrdMap::new() }
    }

    /// Uses both clocks, because the monotonic one stops while the host is suspended.
    fn elapsed_ms(&self, now: Now) -> u64 {
        now.mono.ms_since(self.at.mono).max(now.wall.0.saturating_sub(self.at.wall.0).max(0) as u64)
    }
}

/// The state of the check of one position, which continues after a cache miss.
pub(super) struct PositionCheck {
    pub offset: i64,
    /// Whether the consumer verifies its position, but knows no message before it yet.
    pub needs_previous: bool,
    /// The offset and store time of the consumer's last message.
    last: Option<(i64, Unix)>,
    /// Whether `age_ms` shows that the consumer obtained the position before the latest restart.
    predates_restart: bool,
    /// The time since the consumer obtained the position, in ms.
    age_ms: i64,
    /// The offsets that the position skips if their messages were stored after the restart.
    unverified: Range<u64>,
    /// The offsets to search for the restart if the consumer's last message is gone.
    before_last: Range<u64>,
    /// The offset to which a restore returns the consumer. `None` unless it commits a position from before the restart.
    after_restore: Option<i64>,
    /// The first offset that may belong to a forgotten pop or retry.
    forgotten: Option<i64>,
    probes: Probes,
}

impl<S: Store> Broker<S> {
    /// Prepares to check a position. `cannot_seek` describes a consumer that sends no `last_read`, and
    /// `commits` is set if the request also commits an offset.
    pub(super) fn position_check(
        &self,
        group: &str,
        source: &Source,
        offset: i64,
        last_read: Option<LastRead>,
        commits: bool,
        cannot_seek: impl Fn() -> bool,
    ) -> PositionCheck {
        let start = match last_read {
            Some(last) => self.restart.as_ref().filter(|restart| last.age_ms > restart.elapsed_ms(self.now)).map(|_| 0),
            None => self.unverified_from(group, source).filter(|_| cannot_seek()),
        };
        let end = offset.max(0) as u64;
        let last = last_read.and_then(|last| last.message);
        let before_last = 0..last.map_or(0, |(last, _)| last.max(0) as u64);
        let unverified = start.unwrap_or(end).min(end)..end;
        let age_ms = last_read.map_or(0, |last| last.age_ms as i64);
        let needs_previous = last_read.is_some() && last.is_none();
        let after_restore = start.filter(|_| commits).and_then(|_| self.position_after_restore(group, source));
        let forgotten = start.and_then(|_| self.first_forgotten(group, source, last_read, after_restore));
        PositionCheck {
            offset,
            needs_previous,
            last,
            predates_restart: last_read.is_some() && start.is_some(),
            age_ms,
            unverified,
            before_last,
            after_restore,
            forgotten,
            probes: Probes::new(),
        }
    }

    /// Returns a group's saved position, or the first message. A bridge has its position at the destination instead.
    fn position_after_restore(&self, group: &str, source: &Source) -> Option<i64> {
        let Source::Queue(key, id) = *source else { return None };
        let saved = self.tables.offsets.pull_start(group, self.log.queues().topic_name(key), id);
        let first = self.log.queues().bounds(key, id).min as i64;
        (!group.starts_with(BRIDGE_GROUP_PREFIX)).then(|| saved.unwrap_or(0).max(first))
    }

    /// Returns the offset from which a restore or a promotion may have forgotten a group's pops or retries, for a position
    /// from before the broker's start.
    fn first_forgotten(
        &self,
        group: &str,
        source: &Source,
        last_read: Option<LastRead>,
        after_restore: Option<i64>,
    ) -> Option<i64> {
        let Source::Queue(key, id) = source else { return None };
        let topic = self.log.queues().topic_name(*key);
        let has_pops = self.tables.topics.get(&self.pop_retry_topic(group, topic)).is_some();
        let is_before = |at: i64| {
            // The age of a position from Apache's clients is unknown.
            at == self.statistics.started.wall.0
                || last_read.map_or(has_pops, |last| last.age_ms as i64 > self.now.wall.0.saturating_sub(at))
        };
        let table = &self.losses.table;
        if after_restore.is_some() && table.restored_at.is_some_and(is_before) {
            return after_restore;
        }
        let saved = self.tables.offsets.pull_start(group, topic, *id);
        saved.filter(|_| has_pops && table.rolled_back_at.is_some_and(is_before))
    }

    /// Remembers a group's saved offset before a position from before the restart replaces it.
    pub(super) fn record_resume(&mut self, group: &str, source: &Source, check: &PositionCheck) {
        let is_unchecked = self.tables.catalog.exists() && self.catalog.store.mark.is_none();
        if let (Source::Queue(key, id), Some(restart)) = (source, &mut self.restart)
            && check.after_restore.is_some()
            && is_unchecked
            && restart.resumed.len() < self.config.max_offsets
        {
            let saved = self.tables.offsets.get(group, self.log.queues().topic_name(*key), *id);
            restart.resumed.entry((group.into(), *key, *id)).or_insert(saved.unwrap_or(0));
        }
    }

    /// Handles the catalog's finding that the log had been longer than `log_end`, at which this broker opened it.
    pub(crate) fn on_restore_detected(&mut self, log_end: LogPos) {
        let started = self.statistics.started;
        let before = self.restart.replace(Restart { has_lost: true, ..Restart::new(started, log_end) });
        self.losses.table.restored_at = Some(started.wall.0);
        self.losses.table.rolled_back_at = Some(started.wall.0);
        self.writer.mark_changed(Table::Losses);
        for ((group, key, id), saved) in before.into_iter().flat_map(|restart| restart.resumed) {
            let topic = self.log.queues().topic_name(key);
            let saved = saved.max(self.log.queues().bounds(key, id).min as i64);
            if let Some(current) = self.tables.offsets.get(&group, topic, id) {
                let reset = self.tables.offsets.reset(self.config.max_offsets, &group, topic, id, saved.min(current));
                debug_assert!(reset.is_ok(), "the reset adds no offset");
            }
        }
    }

    /// Returns the store time of the visible message that precedes `offset`.
    pub(super) fn stored_before(&self, source: &Source, offset: i64) -> Result<Option<Unix>, CacheMiss> {
        match source {
            _ if offset <= 0 => Ok(None),
            Source::Queue(topic, id) => self.log.stored_at(*topic, *id, offset as u64 - 1),
            Source::Light(name) => self.light_stored_at(name, offset as u64 - 1),
        }
    }

    /// Makes a request wait for the load of a group's earlier commit, so that it does not overtake that commit (DEL-4).
    pub(super) fn follow_commit(&self, group: &str, source: &Source) -> Result<(), CacheMiss> {
        let mut commits = self.parked.commits.iter().filter(|(name, queue, _)| name == group && queue == source);
        commits
            .find(|(.., missing)| self.parked.loads.is_loading(missing))
            .map_or(Ok(()), |(.., missing)| Err(missing.clone()))
    }

    pub(super) fn on_commit_parked(&mut self, group: &str, source: &Source, missing: &CacheMiss) {
        let parked = &mut self.parked;
        parked
            .commits
            .retain(|(name, queue, missing)| parked.loads.is_loading(missing) && (name != group || queue != source));
        parked.commits.push((group.into(), source.clone(), missing.clone()));
    }

    /// Returns the first offset below a position that new messages have reused, or will, or that a forgotten pop had.
    pub(super) fn first_reused(&self, source: &Source, check: &mut PositionCheck) -> Result<Option<i64>, CacheMiss> {
        self.search_restart(source, &mut check.unverified)?;
        let mut first = (check.unverified.start as i64).min(check.forgotten.unwrap_or(i64::MAX));
        let obtained_at = Unix(self.now.wall.0.saturating_sub(check.age_ms));
        // A consumer knows no store time for a corrupt record that it has skipped. A rebuild of the queues can reuse that
        // record's offset, also in an earlier run of the broker.
        let known_end = check.last.map_or(0, |(last, _)| last.saturating_add(1));
        if check.predates_restart
            && known_end < check.offset
            && self.stored_before(source, check.offset)? > Some(obtained_at)
        {
            first = first.min(self.first_stored_after(source, obtained_at, &mut check.probes)?.max(known_end));
        }
        let since_restart = Some(first).filter(|first| *first < check.offset);
        let Some((last @ 0.., stored)) = check.last else { return Ok(since_restart) };
        let found = self.stored_before(source, last.saturating_add(1))?.or_else(|| match source {
            // A replica may still truncate its invisible messages.
            Source::Queue(topic, id) if !self.is_slave() => self.log.undispatched_stored_at(*topic, *id, last as u64),
            _ => None,
        });
        let found = match source {
            Source::Light(name) if found > Some(stored) => self.light_record_time(name, last as u64)?.or(found),
            _ => found,
        };
        let end = self.source_end(source).unwrap_or(0).max(self.invisible_end(source) as i64);
        if (self.is_slave() || last < end) && found.is_none_or(|found| found == stored) {
            return Ok(since_restart);
        }
        // A clock jump can falsify both the time since the restart and the order of store times.
        self.search_restart(source, &mut check.before_last)?;
        // If the clock was set back, new messages seem older than the lost one, but not older than the position.
        let first_newer = self.first_stored_after(source, stored.min(obtained_at), &mut check.probes)?;
        let reused = first_newer.min(check.before_last.start as i64).min(since_restart.unwrap_or(last));
        Ok(Some(reused.min(check.after_restore.unwrap_or(reused))))
    }

    fn first_stored_after(&self, source: &Source, time: Unix, probes: &mut Probes) -> Result<i64, CacheMiss> {
        let newer = Unix(time.0.saturating_add(1));
        match source {
            Source::Queue(topic, id) => self.log.offset_at((*topic, *id), newer, Boundary::Lower, probes),
            Source::Light(name) => Ok(self.search_light(name, newer, Boundary::Lower)? as i64),
        }
    }

    /// Returns the store time in the record of a lite message. Its entry has a later one if the record's time is out of
    /// order, as after the migration of a lite topic that was spread over several queues.
    fn light_record_time(&self, name: &str, offset: u64) -> Result<Option<Unix>, CacheMiss> {
        let mut entries = Vec::new();
        let first = self.log.read_light(name, offset, 1, &mut entries)?;
        let Some(entry) = entries.first().filter(|_| first == offset) else { return Ok(None) };
        let slice = self.log.record_at(entry.unit.at)?;
        Ok(slice.and_then(|slice| Some(Record::parse(slice.as_ref()).ok()?.0.stored_at)))
    }

    /// Returns whether a group consists of push consumers, or may not have sent its heartbeat yet.
    pub(super) fn may_be_push_group(&self, group: &str) -> bool {
        let is_recent = self.restart.as_ref().is_some_and(|restart| restart.elapsed_ms(self.now) < REJOIN_MS);
        self.is_push_group(group).unwrap_or(is_recent)
    }

    /// Stops checking a group's positions in a queue.
    pub(super) fn mark_verified(&mut self, group: &str, source: &Source) {
        if let (Source::Queue(topic, id), Some(_)) = (source, self.unverified_from(group, source))
            && let Some(restart) = &mut self.restart
        {
            restart.verified.insert((*topic, *id, hash_topic(group)));
        }
    }

    /// Narrows `range` until it is empty, and starts at its first offset that did not exist at the restart, if any.
    /// After a cache miss, the search continues with the narrowed range.
    fn search_restart(&self, source: &Source, range: &mut Range<u64>) -> Result<(), CacheMiss> {
        // Most positions are valid, which the last offset proves.
        let mut probe = range.end.saturating_sub(1);
        while !range.is_empty() {
            if self.is_after_restart(source, probe)? {
                range.end = probe;
            } else {
                range.start = probe + 1;
            }
            probe = range.start.midpoint(range.end);
        }
        Ok(())
    }

    fn is_after_restart(&self, source: &Source, offset: u64) -> Result<bool, CacheMiss> {
        let Some(restart) = self.restart.as_ref().filter(|restart| restart.log_end <= self.log.visible()) else {
            return Ok(false);
        };
        let unit = match source {
            _ if offset >= self.source_end(source).unwrap_or(0) as u64 => return Ok(true),
            Source::Queue(topic, id) => self.log.queues().unit(*topic, *id, offset)?,
            Source::Light(name) => {
                let mut entries = Vec::new();
                let first = self.log.read_light(name, offset, 1, &mut entries)?;
                entries.first().filter(|_| first == offset).map(|entry| entry.unit)
            }
        };
        Ok(unit.is_some_and(|unit| unit.at >= restart.log_end))
    }

    /// Returns a group's committed offset in a queue, or 0, if the group cannot have read the queue since the restart.
    fn unverified_from(&self, group: &str, source: &Source) -> Option<u64> {
        let (Source::Queue(topic, id), Some(restart)) = (source, &self.restart) else { return None };
        let slaves = &self.replication.slaves;
        let has_read_slave = self.config.slave_read && !(slaves.is_empty() && slaves.departed().is_empty());
        let may_have_read = !restart.has_lost && (restart.log_end == LogPos(0) || has_read_slave)
            || group == READER_GROUP
            || restart.verified.len() >= self.config.max_offsets
            || restart.verified.contains(&(*topic, *id, hash_topic(group)));
        let committed = || self.tables.offsets.get(group, self.log.queues().topic_name(*topic), *id);
        (!may_have_read).then(|| committed().unwrap_or(0) as u64)
    }

    /// Returns whether a group consists of push consumers in clustering mode, or `None` if it has no members.
    pub(super) fn is_push_group(&self, group: &str) -> Option<bool> {
        let group = self.clients.groups.consumers(group)?;
        Some(!group.is_broadcasting() && group.consume_settings().0 == "CONSUME_PASSIVELY")
    }
}
