//! Describes lanes and their copies to a driver that compares a destination with its source.

use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::properties::{
    self, BRIDGE_AT, KEYS, TAGS, TIMER_DELAY_MS, TIMER_DELAY_SEC, TIMER_DELIVER_MS, UNIQ_KEY,
};

use super::Lane;
use crate::event::SourceQueue;
use crate::position::{mix, mix_text, parse_with_lane};

/// The destination and the progress of one source queue.
#[derive(Clone, Debug)]
pub struct LaneSummary {
    pub queue: SourceQueue,
    /// Identifies the lane in the result of [`copied_from`]. It is valid once the lane has a destination.
    pub id: u64,
    /// The broker name and the queue ID.
    pub destination: Option<(String, i32)>,
    /// The source offset of the next message to copy, if it is known.
    pub offset: Option<u64>,
}

impl Lane {
    pub fn summary(&self) -> LaneSummary {
        LaneSummary {
            queue: self.queue.clone(),
            id: self.placement.id,
            destination: self.placement.choice.target.as_ref().map(|target| (target.broker.clone(), target.queue_id)),
            offset: self.progress.offset,
        }
    }
}

/// Returns the lane ID and the source offset in the encoded properties of a copy.
pub fn copied_from(properties: &str) -> Option<(u64, u64)> {
    parse_with_lane(properties::get(properties, BRIDGE_AT)?).map(|(lane, position)| (lane, position.offset))
}

/// Returns a hash that a message for `topic` keeps while it waits for its delivery, and after it.
pub fn identity(topic: &str, record: &Record<'_>) -> u64 {
    let hash = [record.born_at.0 as u64, record.body_crc.into(), record.reconsume_times as u64]
        .into_iter()
        .fold(mix_text(0, topic), mix);
    let names = [UNIQ_KEY, KEYS, TAGS, TIMER_DELAY_MS, TIMER_DELAY_SEC, TIMER_DELIVER_MS];
    // Brokers remove the timer properties from a retry.
    let names = &names[..if record.reconsume_times == 0 { names.len() } else { 3 }];
    names.iter().fold(hash, |hash, name| mix_text(hash, properties::get(record.properties, name).unwrap_or_default()))
}
