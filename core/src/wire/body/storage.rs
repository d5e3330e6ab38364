//! A topic's size and effective retention on one broker: the response to `GET_TOPIC_STORAGE`.

use super::object::objects;
use crate::prelude::*;

/// The `reserve.time` that stands for no age limit.
pub const FOREVER_HOURS: i64 = i32::MAX as i64;

/// The topic attribute in which a broker records the retention that a change has shortened, as `HOURS:BYTES@UNTIL`. A
/// limit of 0 is unset. The broker keeps what that retention covers until the time `UNTIL`, in Unix ms. A request can
/// only remove the attribute.
pub const PREVIOUS_RETENTION: &str = "reserve.previous";
/// The time for which the messages beyond a shortened retention remain recoverable, in ms.
pub const RECOVERY_MS: i64 = 24 * 3_600_000;

/// The broker has lost the topic's retention, or cannot read it, and keeps every message.
pub const RETENTION_UNKNOWN: &str = "retention-unknown";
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
        /// The age limit of a topic without a retention.
        default_retention_ms: Option<i64> = "defaultRetentionMs",
        /// The groups that hold the topic or one of its lite topics.
        holds: Vec<String> = "holds",
        /// Set if owed messages stay beyond the age limit in effect.
        keeps_owed: Option<bool> = "keepsOwed",
        /// The size of the records that have outlived their segments.
        kept_bytes: u64 = "keptBytes",
        max_log_bytes: Option<u64> = "maxLogBytes",
        /// The number of lite messages that a drain has moved here, if any. The topic's queues do not list them.
        moved_messages: Option<u64> = "movedMessages",
        /// The broker's clock in Unix ms. Only a broker that has recovery periods reports it.
        now: Option<i64> = "now",
        /// The store time of the oldest served message in Unix ms, or `None` if there is none.
        oldest_stored_at: Option<i64> = "oldestStoredAt",
        /// Whether the limits in effect are the topic's, and not the broker's default.
        is_own_retention: bool = "ownRetention",
        /// The end of the recovery period in Unix ms, if the retention was shortened.
        recoverable_until: Option<i64> = "recoverableUntil",
        /// The size limit in effect, if any.
        retention_bytes: Option<u64> = "retentionBytes",
        /// The age limit in effect, if any.
        retention_ms: Option<i64> = "retentionMs",
        /// The reason why the topic's retention is not fully honored, such as [`LOG_LIMIT`].
        retention_problem: Option<String> = "retentionProblem",
    }
}
