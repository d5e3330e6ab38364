//! The bodies of the requests with which `skylark drain` empties a broker. See docs/internals/drain.md.

use super::object::{named_value, objects};
use crate::prelude::*;

/// The consumer group whose offsets mark the records that a drain has moved.
pub const DRAIN_GROUP: &str = "CID_RMQ_SYS_DRAIN";
/// The value of `lite.since` on a broker that receives a parent's lite topics and is not their home yet.
pub const LITE_INCOMING: &str = "incoming";
/// The value of `lite.since` on a former home.
pub const LITE_MOVED: &str = "moved";
/// The queue of a parent that stores moved lite messages. The parent's consumers do not read it, because they get those
/// messages from the former home.
pub const MOVED_QUEUE: u32 = 1023;

crate::named_enum! {
    #[derive(Default)]
    pub enum DrainState {
        #[default]
        Active = "active",
        /// The broker creates no topics automatically.
        Draining = "draining",
        /// The broker accepts no messages and registers with no NameServer.
        Retired = "retired",
    }

    /// The action of a [`DrainStep`]. Every action can be repeated.
    #[derive(Default)]
    pub enum DrainAction {
        /// Stores `offsets` and `lite_topics`. An ordinary group keeps an offset that it already has.
        #[default]
        SetOffsets = "setOffsets",
        /// Starts a drain, or reverts [`Self::Seal`].
        Start = "start",
        /// Refuses producers' messages and recalls.
        Seal = "seal",
        /// Moves some delay-level and timer messages to the drain topic.
        Export = "export",
        /// Makes the drain irreversible if the broker owes nothing but the history that has moved.
        Commit = "commit",
        /// Retires the broker if it owes nothing.
        Retire = "retire",
        /// Retires the broker whatever it owes.
        Abandon = "abandon",
        Cancel = "cancel",
        /// Prepares to receive the lite topics of `topic`.
        ExpectLite = "expectLite",
        /// Stops the sends to the lite topics of `topic`, and their pops. An empty `topic` ends the pause. After
        /// [`Self::CommitLite`], the step must name the same `broker`.
        PauseLite = "pauseLite",
        /// Returns the [`Self::SetOffsets`] step for a page of the lite topics of `topic`, starting at `cursor`.
        ListLite = "listLite",
        /// Records that `broker` has the paused lite topics of `topic`, so that an interrupted move must be completed.
        CommitLite = "commitLite",
        /// Becomes the home of the lite topics of `topic`, with the time `since`.
        AdoptLite = "adoptLite",
        /// Stops being the home of the lite topics of `topic`.
        ReleaseLite = "releaseLite",
        /// Gives `topic` an [`IncomingQueue`](super::transfer::IncomingQueue) for each queue of `broker` in `offsets`.
        ExpectHistory = "expectHistory",
        /// Moves the groups of `topic` to the end of the incoming queues of `broker`.
        SkipHistory = "skipHistory",
        /// Makes those queues readable.
        AdoptHistory = "adoptHistory",
    }

    #[derive(Default)]
    pub enum ObligationKind {
        /// Messages that a group has not received or not committed.
        #[default]
        Backlog = "backlog",
        /// Popped messages that are not acknowledged.
        InFlight = "in-flight",
        /// Jobs that wait for a worker with a matching filter.
        Unclaimed = "unclaimed",
        Retries = "retries",
        /// The backlog of a group with a hold.
        Held = "held",
        /// Messages of a topic without a group that no reader has passed.
        Unread = "unread",
        DeadLetters = "dead-letters",
        DelayLevels = "delay-levels",
        Timers = "timers",
        /// Messages that wait in the drain topic.
        InTransit = "in-transit",
        Transactions = "transactions",
        /// Counts lite topics instead of messages.
        LiteTopics = "lite-topics",
        LiteBacklog = "lite-backlog",
        Edge = "edge",
    }
}

named_value!(DrainState, "DrainState");
named_value!(DrainAction, "DrainAction");
named_value!(ObligationKind, "ObligationKind");

objects! {
    /// The body of `GET_DRAIN_STATUS`.
    DrainQuery {
        /// The groups that read topics on other brokers. They may not have an offset on this one yet.
        readers: Vec<GroupPosition> = "readers",
    }

    /// The response to `GET_DRAIN_STATUS`.
    DrainStatus {
        /// Whether the broker stores history and migrated messages with their times.
        accepts_transfers: bool = "acceptsTransfers",
        broker: String = "broker",
        cluster: String = "cluster",
        /// The brokers whose lite topics this one has adopted.
        former_homes: Vec<String> = "formerHomes",
        /// Whether [`DrainAction::Commit`] has run. `None` if the broker's release has no commit steps.
        is_committed: Option<bool> = "committed",
        log_end: u64 = "logEnd",
        /// The broker that [`DrainAction::CommitLite`] has named, or empty.
        next_home: String = "nextHome",
        /// Empty if the request had no body.
        obligations: Vec<Obligation> = "obligations",
        /// The parent whose lite topics are paused, or empty.
        paused: String = "paused",
        /// The topics that were not writable before the drain.
        read_only: Vec<String> = "readOnly",
        /// Set while the broker refuses producers' messages, in Unix ms.
        sealed_at: Option<i64> = "sealedAt",
        /// Identifies the drain, in Unix ms.
        started_at: i64 = "startedAt",
        state: DrainState = "state",
    }

    /// Something that would be lost if the broker were retired now.
    Obligation {
        /// `None` if the number is unknown.
        count: Option<u64> = "count",
        /// The consumer group or the edge, or empty.
        group: String = "group",
        kind: ObligationKind = "kind",
        /// Whether the group holds queue locks.
        is_ordered: bool = "ordered",
        topic: String = "topic",
    }

    /// The body of `RUN_DRAIN_STEP`. Each action uses only some fields.
    DrainStep {
        action: DrainAction = "action",
        /// The attributes that the topic of a history has on its source.
        attributes: Vec<(String, String)> = "attributes",
        /// The former or next home, or the source of a history.
        broker: String = "broker",
        cursor: Option<u64> = "cursor",
        /// The lowest offset at which a new lite topic of `topic` may start.
        floor: u64 = "floor",
        lite_topics: Vec<LiteEnd> = "liteTopics",
        offsets: Vec<GroupPosition> = "offsets",
        /// The time of a home, or the [`ARRIVED_AT`](super::transfer::ARRIVED_AT) of the messages to expect.
        since: i64 = "since",
        topic: String = "topic",
    }

    GroupPosition {
        group: String = "group",
        offset: u64 = "offset",
        queue_id: u32 = "queueId",
        topic: String = "topic",
    }

    /// The end of a lite topic, and its groups' offsets.
    LiteEnd {
        end: u64 = "end",
        groups: Vec<(String, u64)> = "groups",
        /// Whether retention has deleted all its messages, or it has expired.
        is_empty: bool = "isEmpty",
        name: String = "name",
    }

    /// The body of `READ_RECORDS`.
    ReadCursor {
        /// The next offset to read, by queue ID.
        offsets: Vec<u64> = "offsets",
        /// Whether to skip the records that a reader has passed or that a drain has moved.
        is_unread_only: bool = "unreadOnly",
    }
}

impl DrainStep {
    pub fn new(action: DrainAction, topic: &str) -> Self {
        Self { action, topic: topic.into(), ..Self::default() }
    }
}

impl Obligation {
    pub fn new(kind: ObligationKind, topic: &str, group: &str, count: Option<u64>) -> Self {
        Self { count, group: group.into(), kind, is_ordered: false, topic: topic.into() }
    }
}
