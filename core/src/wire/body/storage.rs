//! A topic's size and effective retention on one broker: the response to `GET_TOPIC_STORAGE`.

use super::object::objects;
use crate::prelude::*;

/// The `reserve.time` that stands for no age limit.
pub const FOREVER_HOURS: i64 = i32::MAX as i64;

/// The topic is a system topic, whose records never outlive their segments.
pub const SYSTEM_TOPIC: &str = "system-topic";
/// The broker keeps no records beyond its log, because a replica could not copy them.
pub const REPLICA_UNSUPPORTED: &str = "replica-unsupported";
/// The broker already keeps records beyond its log, and a replica cannot copy them.
pub const REPLICA_INCOMPLETE: &str = "replica-incomplete";
/// The topic's `reserve.bytes` does not fit in `maxLogBytes`.
pub const LOG_LIMIT: &str = "log-limit";

objects! {
    TopicStorage {
        /// The size of the stored records, or `None` until the broker has counted those from before its start.
        bytes: Option<u64> = "bytes",
        /// The groups that hold the topic or one of its lite topics.
        holds: Vec<String> = "holds",
        /// The size of the records that have outlived their segments.
        kept_bytes: u64 = "keptBytes",
        max_log_bytes: Option<u64> = "maxLogBytes",
        /// The number of lite messages that a drain has moved here, if any. The topic's queues do not list them.
        moved_messages: Option<u64> = "movedMessages",
        /// The store time of the oldest served message in Unix ms, or `None` if there is none.
        oldest_stored_at: Option<i64> = "oldestStoredAt",
        /// Whether the limits in effect are the topic's, and not the broker's default.
        is_own_retention: bool = "ownRetention",
        /// The size limit in effect, if any.
        retention_bytes: Option<u64> = "retentionBytes",
        /// The age limit in effect, if any.
        retention_ms: Option<i64> = "retentionMs",
        /// The reason why the topic's retention is not fully honored, such as [`LOG_LIMIT`].
        retention_problem: Option<String> = "retentionProblem",
    }
}
