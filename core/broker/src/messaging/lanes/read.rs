//! Reads the entries of a lane from their records.
//!
//! An entry stays readable until retention deletes its segment. The deletion of its topic and the topic's
//! `reserve.time` do not affect it, because a lane records what was stored, not what can still be consumed.

use crate::state::refusals::not_master;
use crate::{Broker, HandlerResult};
use skylark_core::ids::{Call, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::record::properties::{self, BRIDGE_AT, LANE_ENTRY, UNIQ_KEY};
use skylark_core::record::{Record, offset_id};
use skylark_core::wire::body::lane::{LaneEntry, encode_entries};
use skylark_core::wire::codes::Code;
use skylark_core::wire::lane::{MAX_POSITION, MAX_READ};
use skylark_core::wire::names::LANE_TOPIC;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::light::lanes::{LaneId, parse_entry};
use skylark_store::{CacheMiss, ReadResult, Store};

/// Maximum number of storage reads for one request. A request needs at most three, unless the cache evicts their data.
pub(super) const MAX_LOADS: u32 = 8;
/// A read stops after records of this total size, which bounds the time for which it holds the broker's lock.
const MAX_READ_BYTES: usize = 4 << 20;

/// An entry, and the time for which the client had not written to the lane when the entry was stored, in ms. The time is
/// `None` if the entry's record is corrupt.
pub(super) type StoredEntry = (LaneEntry, Option<i64>);

impl<S: Store> Broker<S> {
    pub(super) fn read_lane(&mut self, call: Call, name: &str, from: u64, max: u32) -> HandlerResult<S::LogSlice> {
        if self.is_slave() {
            return Err(not_master());
        }
        if !(1..=MAX_READ).contains(&max) {
            let remark = format!("cannot read {max} entries of a lane: ask for 1 to {MAX_READ}");
            return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
        }
        let lane = self.lane_id(call.conn, name)?;
        self.respond_with_entries(call, (lane, from, max as usize), MAX_LOADS)
    }

    fn respond_with_entries(
        &mut self,
        call: Call,
        range @ (lane, from, max): (LaneId, QueueOffset, usize),
        loads: u32,
    ) -> HandlerResult<S::LogSlice> {
        match self.read_entries(lane, from, max) {
            Ok(entries) => {
                let entries: Vec<_> = entries.into_iter().map(|(entry, _)| entry).collect();
                Ok(Some(Reply::Body(encode_entries(&entries))))
            }
            Err(_) if loads == 0 => Err(too_many_loads()),
            Err(missing) => {
                self.park_load(missing, call, move |broker, _, _| broker.respond_with_entries(call, range, loads - 1));
                Ok(None)
            }
        }
    }

    /// Returns at most `max` consecutive entries, starting at the first retained one at or after `from`. Stops early
    /// rather than report a cache miss for a later entry.
    pub(super) fn read_entries(
        &self,
        lane: LaneId,
        from: QueueOffset,
        max: usize,
    ) -> Result<Vec<StoredEntry>, CacheMiss> {
        let mut units = Vec::new();
        let mut entries = Vec::new();
        let mut bytes = 0;
        let first = self.log.read_light(lane.as_str(), from, max, &mut units)?;
        for (index, unit) in (first..).zip(units.iter().map(|entry| entry.unit)) {
            let result = if unit.size == 0 { ReadResult::Corrupt } else { self.log.read(unit.at, unit.size as usize) };
            let slice = match result {
                ReadResult::Ready(slice) => Some(slice),
                ReadResult::Missing(missing) if entries.is_empty() => return Err(missing),
                ReadResult::Missing(_) => break,
                // The store has deleted the segment, but has not reported that to the log yet.
                ReadResult::Trimmed => continue,
                ReadResult::Corrupt => None,
            };
            let record = slice.as_ref().and_then(|slice| Record::parse(slice.as_ref()).ok()).map(|(record, _)| record);
            let entry =
                record.filter(|record| record.position == unit.at).and_then(|record| self.entry_of(&record, lane));
            let corrupt = || (LaneEntry { index, ..LaneEntry::default() }, None);
            entries.push(entry.filter(|(entry, _)| entry.index == index).unwrap_or_else(corrupt));
            bytes += unit.size as usize;
            if bytes >= MAX_READ_BYTES {
                break;
            }
        }
        Ok(entries)
    }

    /// Describes a record, or returns `None` if it is not an entry of `lane`.
    fn entry_of(&self, record: &Record<'_>, lane: LaneId) -> Option<StoredEntry> {
        let get = |name| properties::get(record.properties, name);
        let text = |name| String::from(get(name).filter(|text| text.len() <= MAX_POSITION).unwrap_or_default());
        let (_, index) = get(LANE_ENTRY).and_then(parse_entry).filter(|(queue, _)| *queue == lane.as_str())?;
        let mut entry = LaneEntry { index, position: text(BRIDGE_AT), key: text(UNIQ_KEY), ..LaneEntry::default() };
        if record.topic == LANE_TOPIC {
            return Some((entry, Some((record.stored_at - record.born_at).max(0))));
        }
        let sent = self.response_for(record);
        entry.queue_id = u32::try_from(sent.queue_id).ok();
        entry.queue_offset = sent.queue_offset;
        entry.msg_id = offset_id(&record.store_host, record.position);
        if !entry.key.is_empty() {
            entry.recall_handle = sent.recall_handle.into();
        }
        Some((entry, Some(0)))
    }
}

pub(super) fn too_many_loads() -> Refusal {
    Refusal::new(Code::SYSTEM_BUSY, "cannot read the lane: its records did not stay in the cache; retry the request")
}
