//! Rules for topic, group, broker and cluster names (SEC-3). Callers enforce their own length limits.

use crate::prelude::*;

/// Returns whether `c` is allowed in the name of a topic, group, broker or cluster. This is RocketMQ's character set,
/// which makes every name usable as a directory name.
pub fn is_name_char(c: char) -> bool {
    NAME_BYTES.get(c as usize).is_some_and(|is_allowed| *is_allowed)
}

/// Returns whether [`is_name_char`] accepts every character of `name`.
pub fn has_only_name_chars(name: &str) -> bool {
    name.bytes().all(|byte| NAME_BYTES[usize::from(byte)])
}

/// Whether each byte is allowed in a name. Every send checks its topic, and a lookup is several times as fast as the
/// comparisons.
static NAME_BYTES: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        table[byte as usize] = byte.is_ascii_alphanumeric() || matches!(byte, b'%' | b'|' | b'-' | b'_');
        byte += 1;
    }
    table
};

/// Prefix of a consumer group's retry topics.
pub const RETRY_PREFIX: &str = "%RETRY%";

/// Returns the two possible names of the topic that holds a group's pop retries of `topic`. The first is Apache's, which
/// other groups can share: `%RETRY%a_b` also belongs to the group `a_b`. The second is unique.
pub fn pop_retry_topics(group: &str, topic: &str) -> [String; 2] {
    [format!("{RETRY_PREFIX}{group}_{topic}"), format!("{RETRY_PREFIX}%{}%{group}_{topic}", group.len())]
}

/// Returns the group and the topic in the unique name of a pop retry topic, without its prefix.
pub fn parse_unique_retry(name: &str) -> Option<(&str, &str)> {
    let (len, pair) = name.strip_prefix('%')?.split_once('%')?;
    let (group, topic) = pair.split_at_checked(len.parse().ok()?)?;
    Some((group, topic.strip_prefix('_')?))
}

/// Returns the topic whose pop retries `name` would hold for `group`, under either name or under Apache's second scheme.
pub fn retried_topic<'a>(name: &'a str, group: &str) -> Option<&'a str> {
    let name = name.strip_prefix(RETRY_PREFIX)?;
    match parse_unique_retry(name) {
        Some((owner, topic)) => (owner == group).then_some(topic),
        None => name.strip_prefix(group)?.strip_prefix(['_', '+']),
    }
}

/// The topic that stores the markers of all lanes.
pub const LANE_TOPIC: &str = "rmq_sys_LANE";

/// Topics that only brokers write to.
pub const BROKER_ONLY: [&str; 9] = [
    "SCHEDULE_TOPIC_XXXX",
    "rmq_sys_wheel_timer",
    "RMQ_SYS_TRANS_HALF_TOPIC",
    "RMQ_SYS_TRANS_OP_HALF_TOPIC",
    "TRANS_CHECK_MAX_TIME_TOPIC",
    "SELF_TEST_TOPIC",
    "OFFSET_MOVED_EVENT",
    LANE_TOPIC,
    DRAIN_TOPIC,
];

/// The topic that holds deferred messages while they move to another broker. Its attributes are the state of a drain.
pub const DRAIN_TOPIC: &str = "rmq_sys_DRAIN";

/// The topic that lists resent dead letters. Each message is the JSON array `[group, queue ID, [[first, end], ...]]`.
pub const RESEND_LOG: &str = "SKYLARK_DLQ_RESENT";

/// The consumer group under which admin tools read messages. A broker does not count these reads.
pub const TOOLS_GROUP: &str = "TOOLS_CONSUMER";

/// The consumer group in which Apache's proxies in cluster mode learn of each other's consumers.
pub const PROXY_GROUP: &str = "CID_DefaultHeartBeatSyncerTopic";

/// The consumer group of readers that keep their own position. A broker stores nothing for this group: no settings, no
/// members and no offsets.
pub const READER_GROUP: &str = "SKYLARK_READER";

/// The consumer group attribute that lists, separated by commas, the topics whose messages retention keeps until the
/// group has committed them.
pub const HOLD_ATTRIBUTE: &str = "retention.hold";

/// Splits a value of [`HOLD_ATTRIBUTE`]. Semicolons also separate topics, because `updateSubGroup` reserves the comma.
pub fn held_topics(value: &str) -> impl Iterator<Item = &str> {
    value.split([',', ';'])
}

/// The prefix of a bridge's consumer group, which is followed by the bridge's name.
pub const BRIDGE_GROUP_PREFIX: &str = "SKYLARK_BRIDGE_";

/// The prefix of the default group of a topic's workers, which is followed by the topic.
pub const WORKER_GROUP_PREFIX: &str = "skylark-jobs-";

/// Returns whether `group` is the default group of the workers of `topic`, in which a job waits for a matching worker.
pub fn is_default_group(group: &str, topic: &str) -> bool {
    group.strip_prefix(WORKER_GROUP_PREFIX) == Some(topic)
}

/// The prefix of the one-off group that `skylark consume` uses if it is not given a group.
pub const ONE_OFF_GROUP_PREFIX: &str = "skylark-consume-";

/// Returns whether brokers or Skylark's tools create the consumer group for their own use.
pub fn is_system_group(name: &str) -> bool {
    const NAMES: [&str; 6] =
        [TOOLS_GROUP, PROXY_GROUP, READER_GROUP, "FILTERSRV_CONSUMER", "SELF_TEST_C_GROUP", "CID_ONS-HTTP-PROXY"];
    const PREFIXES: [&str; 4] = ["CID_ONSAPI_", "CID_RMQ_SYS_", "CID_SYS_RMQ_", ONE_OFF_GROUP_PREFIX];
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
