//! A broker's evidence about consumer groups: the responses to `GET_GROUP_ACTIVITY` and `INSPECT_MESSAGE`.
//!
//! A value that the broker does not know is absent.

use super::object::{named_value, objects};
use crate::prelude::*;

objects! {
    ActivityTable {
        groups: Vec<GroupActivity> = "groups",
    }

    /// A consumer group on one broker. Its unused subscriptions count only in `unused_topics`.
    GroupActivity {
        /// The ordered queue whose first message has been in progress for the longest time, with that time in ms.
        blocked: Option<QueueHead> = "blocked",
        /// The number of messages committed in the last 15 s.
        committed: Option<u64> = "committed",
        has_conflict: bool = "conflict",
        consumers: u64 = "consumers",
        is_disabled: bool = "disabled",
        /// The latest distinct errors, newest first.
        errors: Vec<DeliveryError> = "errors",
        /// The number of failed deliveries since the broker started.
        failures: Option<u64> = "failures",
        group: String = "group",
        /// The queue with the highest lag, with that lag.
        hottest: Option<QueueHead> = "hottest",
        lag: u64 = "lag",
        /// The change of the lag in the last minute.
        lag_change: Option<i64> = "lagChange",
        /// The number of queues that the consumers divide among themselves.
        queues: u64 = "queues",
        recent_deliveries: u64 = "recentDeliveries",
        recent_failures: u64 = "recentFailures",
        /// The number of failed messages that wait for their next attempt.
        retrying: Option<u64> = "retrying",
        /// The unordered queue with the oldest message that was pulled and is not committed, with the time for which the
        /// queue has stood at that message in ms.
        stalled: Option<QueueHead> = "stalled",
        topics: Vec<TopicActivity> = "topics",
        unused_topics: Vec<String> = "unusedTopics",
        /// The age of the oldest message that is neither committed nor popped.
        waiting_ms: Option<u64> = "waitingMs",
    }

    /// A group's subscription to one topic on one broker.
    TopicActivity {
        /// The highest number of times that one message has failed, among the failures of the last ten minutes.
        attempts: u64 = "attempts",
        /// Whether the broker lacks the topic.
        is_missing: bool = "missing",
        recent_deliveries: u64 = "recentDeliveries",
        recent_failures: u64 = "recentFailures",
        topic: String = "topic",
        /// The number of waiting messages that the filters of all connected consumers have rejected.
        unmatched: u64 = "unmatched",
    }

    /// A group's first uncommitted message in a queue.
    QueueHead {
        broker: String = "broker",
        offset: i64 = "offset",
        queue: u32 = "queue",
        topic: String = "topic",
        /// The figure for which the queue was selected.
        value: u64 = "value",
    }

    DeliveryError {
        at: i64 = "at",
        /// The name of a [`Cause`](crate::record::failure::Cause).
        cause: String = "cause",
        consumer: String = "consumer",
        /// Empty unless the client reports its errors.
        text: String = "text",
    }

    /// The state of one record in one consumer group, or of a deferred message.
    Inspection {
        /// The number of uncommitted messages before a waiting one.
        ahead: u64 = "ahead",
        /// The time of the next attempt or of the delivery, in Unix ms.
        due_at: Option<i64> = "dueAt",
        error: Option<String> = "error",
        /// The number of later messages that the consumer can receive again if this one is skipped.
        repeats: Option<u64> = "repeats",
        state: MessageState = "state",
    }

    /// A group's filter and start in a topic. It is part of `consumerOffset.json`.
    SavedSubscription {
        /// Absent if it is unknown or too long.
        filter: Option<String> = "filter",
        /// By queue ID, the offset from which `filter` has applied. The default is 0.
        filter_from: Vec<i64> = "filterFrom",
        group: String = "group",
        /// Set once a worker has left a job for another worker.
        has_workers: Option<bool> = "hasWorkers",
        /// The filters of the members while they differ, each as `TAG:` or `SQL92:` and the expression.
        shared: Option<Vec<String>> = "shared",
        is_sql: bool = "sql",
        /// By queue ID, an offset below which the group has read nothing, or -1 while a consumer chooses it.
        starts: Vec<i64> = "starts",
        topic: String = "topic",
        /// The time of the last read in Unix ms, to the hour.
        used_at: i64 = "usedAt",
    }
}

crate::named_enum! {
    #[derive(Default)]
    pub enum MessageState {
        #[default]
        Unknown = "unknown",
        Waiting = "waiting",
        InFlight = "inFlight",
        /// A delivery has failed, and another one follows.
        Failed = "failed",
        DeadLettered = "deadLettered",
        Filtered = "filtered",
        BeforeStart = "beforeStart",
        /// The group's offset has passed the message, which does not prove that a handler succeeded.
        Passed = "passed",
    }
}

named_value!(MessageState);

/// The time at one message after which an unordered queue counts as blocked, in ms. Its consumer commits every 5 s, and can
/// process other messages meanwhile.
const STALLED_MS: u64 = 60_000;

impl GroupActivity {
    /// Returns the ordered or unordered queue that has stood at one message for the longest time.
    pub fn blocked_queue(&self) -> Option<&QueueHead> {
        let stalled = self.stalled.iter().filter(|queue| queue.value >= STALLED_MS);
        stalled.chain(&self.blocked).max_by_key(|queue| queue.value)
    }
}

impl Inspection {
    /// Returns the state of the message at `offset` if only the group's committed and fetched offsets are known.
    pub fn from_offsets(offset: i64, committed: i64, fetched: i64) -> Self {
        match offset - committed {
            ..0 => MessageState::Passed.into(),
            ahead => {
                let state = if offset < fetched { MessageState::InFlight } else { MessageState::Waiting };
                Self { ahead: ahead as u64, ..state.into() }
            }
        }
    }
}

impl From<MessageState> for Inspection {
    fn from(state: MessageState) -> Self {
        Self { state, ..Self::default() }
    }
}
