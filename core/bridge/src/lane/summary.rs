//! Describes lanes and their copies to a driver that compares a destination with its source.

use alloc::string::String;

use skylark_core::record::properties::{self, BRIDGE_AT};

use super::Lane;
use crate::event::SourceQueue;
use crate::position::parse_with_lane;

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
