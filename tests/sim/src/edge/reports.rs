//! The losses and the possible duplicates that the bridges have reported at run time.

use std::ops::Range;

use skylark_bridge::{BridgeEvent, Side};

use super::oracle::Located;
use super::topology::Hop;
use crate::world::World;

/// The kind of report about a range of offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Report {
    /// The source has deleted the messages.
    Deleted,
    /// The bridge does not resend the messages, because they went to a broker that has left the center.
    LeftBehind,
    /// The bridge does not resend the messages, although a center without lanes has no copies of them.
    NotFound,
    /// A broker that has left the center may have stored the messages without confirming them.
    MayRepeat,
    /// The destination could not tell whether it has copies of the messages.
    Inconclusive,
}

impl World {
    /// Returns whether the bridge of `hop` has made a report of this kind whose queue and range include `source`.
    pub(super) fn has_reported(&self, hop: &Hop, source: &Located<'_>, kind: Report) -> bool {
        self.events_of(hop).any(|event| {
            let (queue, range): (_, Range<u64>) = match (kind, event) {
                (Report::Deleted, BridgeEvent::Gap { queue, offset, count }) => {
                    (queue, *offset..count.map_or(u64::MAX, |count| offset + count))
                }
                (Report::Deleted, BridgeEvent::StartedLate { queue, offset })
                | (Report::LeftBehind, BridgeEvent::Moved { queue, offset, .. })
                | (Report::NotFound, BridgeEvent::CopiesNotFound { queue, offset }) => (queue, 0..*offset),
                (Report::MayRepeat, BridgeEvent::Moved { queue, offset, may_repeat: true, .. }) => {
                    (queue, *offset..u64::MAX)
                }
                (Report::Inconclusive, BridgeEvent::SearchInconclusive { queue }) => (queue, 0..u64::MAX),
                _ => return false,
            };
            range.contains(&source.record.offset)
                && (queue.side == Side::Local) == hop.is_outbound
                && (&queue.topic, queue.id) == (&hop.from.1, source.record.queue)
                && (self.is_edge_broker(source.broker) || self.names_of(source.broker).contains(&queue.broker))
        })
    }

    /// Returns whether the bridge of `hop` has reported that the unread messages of `source` are lost.
    pub(super) fn has_reported_retirement(&self, hop: &Hop, source: usize) -> bool {
        self.events_of(hop).any(|event| {
            matches!(event, BridgeEvent::SourceRetired { topic, broker }
                if hop.from.1.split('/').next() == Some(topic.as_str()) && self.names_of(source).contains(broker))
        })
    }

    fn events_of(&self, hop: &Hop) -> impl Iterator<Item = &BridgeEvent> {
        self.edges.events.get(&hop.edge).into_iter().flatten()
    }
}
