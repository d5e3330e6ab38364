//! The property names that brokers and clients give a meaning of their own.

use super::properties;

/// System properties that a producer is allowed to set.
const SETTABLE: [&str; 8] = [
    properties::DELAY,
    properties::WAIT,
    "TIMER_DELAY_SEC",
    "TIMER_DELAY_MS",
    "TIMER_DELIVER_MS",
    properties::SHARDING_KEY,
    "BUYER_ID",
    "INSTANCE_ID",
];

/// Properties that are reserved for brokers and clients, or that have a dedicated message field.
const RESERVED: [&str; 36] = [
    properties::TAGS,
    properties::KEYS,
    properties::UNIQ_KEY,
    "RETRY_TOPIC",
    "ORIGIN_MESSAGE_ID",
    "RECONSUME_TIME",
    "MAX_RECONSUME_TIMES",
    "TRAN_MSG",
    "PGROUP",
    "CHECK_IMMUNITY_TIME_IN_SECONDS",
    "__transactionId__",
    "TRAN_PREPARED_QUEUE_OFFSET",
    "TRANSACTION_CHECK_TIMES",
    "REAL_TOPIC",
    "REAL_QID",
    "MIN_OFFSET",
    "MAX_OFFSET",
    "CONSUME_START_TIME",
    "MSG_REGION",
    "TRACE_ON",
    "CLUSTER",
    "MSG_TYPE",
    "POP_CK",
    "POP_CK_OFFSET",
    "1ST_POP_TIME",
    "INNER_NUM",
    "INNER_BASE",
    properties::MULTI_DISPATCH,
    properties::MULTI_QUEUE_OFFSET,
    properties::LITE_FIRST,
    properties::SUBJECT,
    properties::LANE,
    properties::LANE_END,
    properties::LANE_ENTRY,
    "__CRC32#",
    "TIMER_OUT_MS",
];

/// Returns whether brokers or clients give the property a meaning of their own.
pub fn is_reserved_property(name: &str) -> bool {
    RESERVED.contains(&name) || SETTABLE.contains(&name)
}

/// Returns whether a producer must not set the property itself.
pub fn is_forbidden_property(name: &str) -> bool {
    RESERVED.contains(&name)
}
