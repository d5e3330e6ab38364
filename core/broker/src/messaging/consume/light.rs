//! Reads light queues by offset. A request addresses a light queue as queue 0 of a topic with the queue's name.
//!
//! Invariants:
//! - A lite topic that has expired reads like one that does not exist, whether or not it has been removed.
//! - A scan returns a record only if the record's own properties place it at that offset of that queue.

use super::scan::{PullBatch, ScanLimits};
use crate::Broker;
use crate::state::clients::filter::Filter;
use crate::state::tables::topics::Topic;
use skylark_core::ids::QueueOffset;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::{Record, properties};
use skylark_core::time::Unix;
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::{self, LiteTopic, MAX_LITE_NAME, MAX_NAME, PREFIX};
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::{Boundary, QueueRef};
use skylark_store::consume_queue::{CqUnit, OffsetRange};
use skylark_store::light::LightState;
use skylark_store::{CacheMiss, Store};

impl<S: Store> Broker<S> {
    /// Returns whether a request's topic name addresses a light queue. An ordinary topic with such a name takes
    /// precedence.
    pub(crate) fn is_light_queue(&self, topic: &str) -> bool {
        light::is_light(topic) && self.tables.topics.get(topic).is_none()
    }

    /// Validates the name and queue id of a light queue. Returns the parent topic if the queue is a lite topic.
    pub(crate) fn resolve_light(&self, queue: QueueRef<'_>) -> Result<Option<&Topic>, Refusal> {
        let name = queue.topic;
        let lite = LiteTopic::from_queue(queue.topic);
        let remark = if name.len() > MAX_NAME {
            format!("the light queue name is longer than {MAX_NAME} bytes")
        } else if lite.is_none() && name.strip_prefix(PREFIX).is_some_and(|rest| rest.starts_with('$')) {
            format!(
                "invalid lite topic [{}]: use {PREFIX}$TOPIC$NAME, where NAME has 1 to {MAX_LITE_NAME} characters from A-Z, a-z, 0-9, - and _",
                name.escape_debug()
            )
        } else if queue.queue_id != 0 {
            format!(
                "queue {} of [{}] does not exist: a light queue has only queue 0",
                queue.queue_id,
                name.escape_debug()
            )
        } else {
            return lite.map(|lite| self.existing_topic(lite.parent)).transpose();
        };
        Err(Refusal::new(Code::INVALID_PARAMETER, remark))
    }

    /// Returns the offsets of a light queue that are served, or zeros if the queue does not exist or has expired.
    pub(crate) fn light_bounds(&self, name: &str) -> Result<OffsetRange, CacheMiss> {
        let Some(state) = self.live_light_state(name) else { return Ok(OffsetRange::default()) };
        let cutoff = self.light_cutoff(name);
        let min = if state.last_stored < cutoff { state.max } else { self.log.light_offset_at(name, cutoff)? };
        let min = match self.light_held_from(name).filter(|held| *held < min) {
            Some(held) => held.max(self.log.light_offset_at(name, Unix(0))?),
            None => min,
        };
        Ok(OffsetRange { min, max: state.max })
    }

    /// Returns the bounds for a pull of a light queue, and the offset at which the pull starts. A pull at 0 starts at
    /// the first message if the queue has lost none.
    ///
    /// Finding the minimum offset of a long queue can take storage reads. If the message at `offset` is served, the
    /// pull does not wait for them, and the returned minimum is only a lower bound.
    pub(super) fn light_pull_start(&self, name: &str, offset: i64) -> Result<(OffsetRange, i64), CacheMiss> {
        let Some(LightState { base, max, .. }) = self.live_light_state(name) else {
            return Ok((OffsetRange::default(), offset));
        };
        let start = if offset == 0 { base as i64 } else { offset };
        let is_served = match u64::try_from(start) {
            Ok(start) if start >= max => true,
            Ok(start) if start >= base => {
                self.light_stored_at(name, start)?.is_some_and(|at| at >= self.light_cutoff(name))
            }
            _ => false,
        };
        match self.light_bounds(name) {
            Err(_) if is_served => Ok((OffsetRange { min: base, max }, start)),
            Ok(bounds) if planted(Bug::LightGapUnreported) => Ok((bounds, start.max(bounds.min as i64))),
            bounds => Ok((bounds?, start)),
        }
    }

    /// Returns the store time of the message at `offset`, or `None` if the queue has no such message.
    pub(crate) fn light_stored_at(&self, name: &str, offset: QueueOffset) -> Result<Option<Unix>, CacheMiss> {
        let mut entries = Vec::new();
        let first = self.log.read_light(name, offset, 1, &mut entries)?;
        Ok(entries.first().filter(|_| first == offset).map(|entry| entry.stored))
    }

    /// Finds the offset for a timestamp among the served messages of a light queue.
    pub(super) fn search_light(&self, name: &str, at: Unix, boundary: Boundary) -> Result<QueueOffset, CacheMiss> {
        let OffsetRange { min, max } = self.light_bounds(name)?;
        let found = match boundary {
            _ if min == max => min,
            Boundary::Lower => self.log.light_offset_at(name, at)?,
            Boundary::Upper => self.log.light_offset_at(name, Unix(at.0.saturating_add(1)))?.saturating_sub(1),
        };
        Ok(found.max(min))
    }

    /// Scans a light queue as [`Self::scan_queue`] scans an ordinary one. `from` must be within
    /// [`Self::light_bounds`].
    pub(crate) fn scan_light(
        &self,
        name: &str,
        from: QueueOffset,
        limits: ScanLimits,
        filter: &Filter,
    ) -> Result<PullBatch<S::LogSlice>, CacheMiss> {
        let end = self.live_light_state(name).map_or(0, |state| state.max);
        let mut entries = Vec::new();
        let mut read_units = |offset, count, units: &mut Vec<CqUnit>| {
            entries.clear();
            if self.log.read_light(name, offset, count, &mut entries)? == offset {
                units.extend(entries.iter().map(|entry| entry.unit));
            }
            Ok(())
        };
        let mut batch = self.scan(from..end, limits, filter, &mut read_units, |bytes, unit, offset| {
            Record::parse(bytes).is_ok_and(|(record, _)| {
                record.position == unit.at && properties::light_offset(record.properties, name) == Some(offset)
            })
        })?;
        self.end_at_withdrawn(name, &mut batch);
        Ok(batch)
    }

    /// Ends a batch before its first record that is no longer served. If the batch starts with such records, turns it
    /// into a gap that covers them.
    ///
    /// A light queue that is not a lite topic mixes the messages of several topics. Any of those topics can have a
    /// `reserve.time` or be deleted, so the queue's minimum offset cannot exclude these records.
    fn end_at_withdrawn(&self, name: &str, batch: &mut PullBatch<S::LogSlice>) {
        if !self.tables.topics.has_reserve_times() && self.tables.deleted.len() == 0 {
            return;
        }
        let mut records = batch
            .slices
            .iter()
            .filter_map(|slice| Record::parse(slice.as_ref()).ok())
            .map(|(record, _)| (!self.is_readable(&record), record.properties));
        let Some((is_gap, _)) = records.next() else { return };
        let change = records.enumerate().find(|(_, (is_withdrawn, _))| *is_withdrawn != is_gap);
        let end = change.and_then(|(index, (_, text))| Some((index + 1, properties::light_offset(text, name)?)));
        let (count, next) = end.unwrap_or((batch.slices.len(), batch.next));
        batch.slices.truncate(if is_gap { 0 } else { count });
        batch.next = next;
        batch.is_gap = is_gap;
    }

    /// Returns the store time before which a lite topic's messages are not served.
    fn light_cutoff(&self, name: &str) -> Unix {
        let topics = &self.tables.topics;
        let lite = topics.has_reserve_times().then(|| LiteTopic::from_queue(name)).flatten();
        lite.and_then(|lite| topics.cutoff(topics.get(lite.parent)?.key, self.now.wall)).unwrap_or(Unix(0))
    }
}
