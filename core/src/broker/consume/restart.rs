//! Moves a consumer back if it kept its position across a restart that shortened the log, such as a restore (ORD-1).
//!
//! A position from before the restart cannot lie beyond a message that was stored after it. The broker recognizes such a
//! position in two ways:
//! - Skylark's clients send the age of their position.
//! - A push consumer in clustering mode cannot seek. If its group's first pull or periodic commit in a queue is beyond the
//!   committed offset, the consumer has kept that position.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;

use super::source::Source;
use crate::broker::Broker;
use crate::ids::LogPos;
use crate::store::consume_queue::TopicKey;
use crate::store::consume_queue::checksums::hash_topic;
use crate::store::{CacheMiss, Store};
use crate::time::Now;
use crate::wire::names::READER_GROUP;
use crate::wire::request::PullMessage;

/// Time after a restart by which every running consumer has sent a heartbeat, in ms.
const REJOIN_MS: u64 = 60_000;

/// The start of a broker that has written all later records itself.
#[derive(Debug)]
pub struct Restart {
    at: Now,
    log_end: LogPos,
    /// The queues in which a group has had a valid position since the restart, each with a hash of the group's name.
    verified: BTreeSet<(TopicKey, u32, u64)>,
}

impl Restart {
    pub const fn new(at: Now, log_end: LogPos) -> Self {
        Self { at, log_end, verified: BTreeSet::new() }
    }

    /// Uses both clocks, because the monotonic one stops while the host is suspended.
    fn elapsed_ms(&self, now: Now) -> u64 {
        now.mono.ms_since(self.at.mono).max(now.wall.0.saturating_sub(self.at.wall.0).max(0) as u64)
    }
}

impl<S: Store> Broker<S> {
    /// Returns the offsets that a pull would skip if their messages were stored after the restart.
    pub(super) fn unverified_by_pull(&self, pull: &PullMessage<'_>, source: &Source) -> Range<u64> {
        let predates = |age_ms| self.restart.as_ref().is_some_and(|restart| age_ms > restart.elapsed_ms(self.now));
        let end = pull.offset.max(0) as u64;
        let start = match pull.last_read {
            // `verify_position` checks the offsets up to the last received message.
            Some(last) => predates(last.age_ms).then(|| last.message.map_or(0, |(offset, _)| offset.max(0) as u64 + 1)),
            None => self.unverified_from(pull.group, source).filter(|_| self.is_push_group(pull.group) == Some(true)),
        };
        start.unwrap_or(end).min(end)..end
    }

    /// Returns whether a periodic commit would skip messages that were stored after the restart.
    pub(super) fn is_stale_commit(&self, group: &str, source: &Source, offset: u64) -> bool {
        let (Some(start), Some(restart)) = (self.unverified_from(group, source), &self.restart) else { return false };
        self.is_push_group(group).unwrap_or(restart.elapsed_ms(self.now) < REJOIN_MS)
            && start < offset
            && self.is_after_restart(source, offset - 1).unwrap_or(true)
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
    pub(super) fn search_restart(&self, source: &Source, range: &mut Range<u64>) -> Result<(), CacheMiss> {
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
        let may_have_read = restart.log_end == LogPos(0)
            || group == READER_GROUP
            || self.config.slave_read && !(slaves.is_empty() && slaves.departed().is_empty())
            || restart.verified.len() >= self.config.max_offsets
            || restart.verified.contains(&(*topic, *id, hash_topic(group)));
        let committed = || self.tables.offsets.get(group, self.log.queues().topic_name(*topic), *id);
        (!may_have_read).then(|| committed().unwrap_or(0) as u64)
    }

    /// Returns whether a group consists of push consumers in clustering mode, or `None` if it has no members.
    fn is_push_group(&self, group: &str) -> Option<bool> {
        let group = self.clients.groups.consumers(group)?;
        Some(!group.is_broadcasting() && group.consume_settings().0 == "CONSUME_PASSIVELY")
    }
}
