//! Finds the candidates for a query by tag.
//!
//! Apache's broker adds each message's tag to the key index. Skylark reads the tag hashes in the ConsumeQueues instead,
//! which costs sends nothing and also covers the messages of earlier releases.

use core::ops::Range;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::record::tag_code;
use skylark_core::time::Unix;
use skylark_core::wire::request::Boundary;
use skylark_store::{CacheMiss, Store};

use super::MAX_CANDIDATES;
use crate::Broker;
use crate::messaging::consume::offsets::Probes;

/// Maximum number of queue entries that one query reads. Each queue of the topic gets an equal share.
const MAX_ENTRIES: u64 = if cfg!(test) { 1 << 12 } else { 1 << 20 };

/// The progress of a scan, which continues after each cache miss.
#[derive(Clone, Debug, Default)]
pub struct TagScan {
    queue_id: u32,
    probes: Probes,
    /// The offsets left to read in the current queue, once they are known.
    offsets: Option<Range<QueueOffset>>,
    /// The newest positions with the tag's hash, in ascending order.
    pub positions: Vec<LogPos>,
    /// Whether the time range has more entries than the scan may read.
    pub is_truncated: bool,
}

impl<S: Store> Broker<S> {
    /// Continues a scan of a topic's messages that were stored from `start` to `end`, newest first in each queue.
    pub(super) fn scan_tag(
        &self,
        scan: &mut TagScan,
        (topic, tag): (&str, &str),
        (start, end): (Unix, Unix),
    ) -> Result<(), CacheMiss> {
        let queues = self.log.queues();
        let Some(topic) = queues.topic_key(topic) else { return Ok(()) };
        let count = queues.queue_count(topic);
        let hash = tag_code(Some(tag));
        while scan.queue_id < count {
            if scan.offsets.is_none() {
                let mut find = |at| self.log.offset_at((topic, scan.queue_id), at, Boundary::Lower, &mut scan.probes);
                let low = find(start)? as u64;
                let high = find(Unix(end.0.saturating_add(1)))? as u64;
                let limit = high.saturating_sub(MAX_ENTRIES / u64::from(count));
                scan.is_truncated |= low < limit;
                scan.offsets = Some(low.max(limit)..high);
                scan.probes = Probes::new();
            }
            while let Some(offsets) = scan.offsets.as_mut().filter(|offsets| offsets.start < offsets.end) {
                let unit = queues.unit(topic, scan.queue_id, offsets.end - 1)?;
                offsets.end -= 1;
                let Some(unit) = unit.filter(|unit| unit.size > 0) else { continue };
                let is_full = scan.positions.len() == MAX_CANDIDATES;
                if is_full && scan.positions.first().is_some_and(|oldest| unit.at < *oldest) {
                    break;
                }
                if unit.tags == hash {
                    scan.positions.insert(scan.positions.partition_point(|at| *at < unit.at), unit.at);
                    if is_full {
                        scan.positions.remove(0);
                    }
                }
            }
            scan.queue_id += 1;
            scan.offsets = None;
        }
        Ok(())
    }
}
