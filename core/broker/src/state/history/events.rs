//! The latest events of a broker. They take at most 250 KB.

use skylark_core::prelude::*;
use skylark_core::time::Unix;

/// Maximum number of retained events about topics and consumer groups. The same limit applies separately to the events
/// about edges and to all others, so that many topics or edges do not evict a failover.
pub const MAX_EVENTS: usize = 128;

skylark_core::named_enum! {
    /// The kind of an event in a `GET_BROKER_HISTORY` response.
    pub enum EventKind {
        Started = "started",
        Leader = "leader",
        ReplicaUp = "replicaUp",
        ReplicaDown = "replicaDown",
        DiskFull = "diskFull",
        DiskAvailable = "diskAvailable",
        LogFull = "logFull",
        LogAvailable = "logAvailable",
        MessagesDropped = "messagesDropped",
        MessagesLost = "messagesLost",
        BridgeUp = "bridgeUp",
        BridgeDown = "bridgeDown",
        EdgeHealthy = "edgeHealthy",
        EdgeBehind = "edgeBehind",
        EdgeFailing = "edgeFailing",
        EdgeOffline = "edgeOffline",
        EdgeForgotten = "edgeForgotten",
        // The remaining kinds are about topics and consumer groups.
        OffsetReset = "offsetReset",
        TopicCreated = "topicCreated",
        TopicUpdated = "topicUpdated",
        TopicDeleted = "topicDeleted",
        GroupDeleted = "groupDeleted",
    }
}

impl EventKind {
    /// Identifies the kinds that share a limit.
    fn category(self) -> u8 {
        u8::from(self >= Self::EdgeHealthy) + u8::from(self >= Self::OffsetReset)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Event {
    pub at: Unix,
    pub kind: EventKind,
    /// The topic, consumer group, Raft node, slave or bridge.
    pub subject: String,
    /// The term of a new leader, the topic of an offset reset, the group of a loss, or the error of a bridge.
    pub detail: String,
}

/// The retained events, oldest first.
#[derive(Debug, Default)]
pub struct Events(Vec<Event>);

impl Events {
    /// Adds an event, unless it repeats the previous one. A Raft follower sees an offset reset once per queue.
    pub fn push(&mut self, at: Unix, kind: EventKind, subject: &str, detail: &str) {
        let at = self.0.last().map_or(at, |last| at.max(last.at));
        let event = Event { at, kind, subject: subject.into(), detail: detail.into() };
        if self.0.last() == Some(&event) {
            return;
        }
        let is_alike = |other: &Event| other.kind.category() == kind.category();
        if self.0.iter().filter(|other| is_alike(other)).count() == MAX_EVENTS
            && let Some(oldest) = self.0.iter().position(is_alike)
        {
            self.0.remove(oldest);
        }
        self.0.push(event);
    }

    /// Moves the events that are later than `now` back to `now`, after the clock was set back.
    pub fn clamp_times(&mut self, now: Unix) {
        for event in &mut self.0 {
            event.at = event.at.min(now);
        }
    }

    /// Returns the events that are later than `since`.
    pub fn after(&self, since: Unix) -> &[Event] {
        &self.0[self.0.partition_point(|event| event.at <= since)..]
    }
}
