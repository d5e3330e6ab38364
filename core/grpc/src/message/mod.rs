//! Conversion between gRPC messages and stored records.
//!
//! A message's system properties are stored as the properties that Apache's proxy uses, so remoting and gRPC clients
//! read each other's messages. Bodies are uncompressed in gRPC responses, because the clients disagree about formats.

mod inbound;
mod outbound;

pub use inbound::Draft;
pub(crate) use outbound::md5_hex;
pub use outbound::{MAX_DECOMPRESSED_BYTES, from_record};

/// The host name that the producer reported.
const BORN_HOST: &str = "__BORNHOST";
const TRACE_CONTEXT: &str = "TRACE_CONTEXT";
const PRIORITY: &str = "_SYS_MSG_PRIORITY_";
/// In a delivered message, the reason why the stored body could not be decompressed. Never stored.
pub(crate) const BODY_ERROR: &str = "__BODY_ERROR";

/// Returns whether a property belongs to the system. Producers cannot set it as a user property, and consumers do not
/// receive it as one, so the user properties of a received message can always be sent again.
#[rustfmt::skip]
fn is_reserved(name: &str) -> bool {
    matches!(
        name,
        // Apache's reserved names.
        "TRACE_ON" | "MSG_REGION" | "KEYS" | "TAGS" | "WAIT" | "DELAY" | "RETRY_TOPIC" | "ORIGIN_GROUP" | "REAL_TOPIC"
        | "REAL_QID" | "TRAN_MSG" | "PGROUP" | "MIN_OFFSET" | "MAX_OFFSET" | "BUYER_ID" | "ORIGIN_MESSAGE_ID"
        | "TRANSFER_FLAG" | "CORRECTION_FLAG" | "MQ2_FLAG" | "RECONSUME_TIME" | "UNIQ_KEY" | "MAX_RECONSUME_TIMES"
        | "CONSUME_START_TIME" | "POP_CK" | "POP_CK_OFFSET" | "1ST_POP_TIME" | "TRAN_PREPARED_QUEUE_OFFSET" | "DUP_INFO"
        | "EXTEND_UNIQ_INFO" | "INSTANCE_ID" | "CORRELATION_ID" | "REPLY_TO_CLIENT" | "TTL" | "ARRIVE_TIME"
        | "PUSH_REPLY_TIME" | "CLUSTER" | "MSG_TYPE" | "INNER_MULTI_QUEUE_OFFSET" | "TIMER_DELAY_MS" | "TIMER_DELAY_SEC"
        | "TIMER_DELIVER_MS" | "TIMER_ENQUEUE_MS" | "TIMER_DEQUEUE_MS" | "TIMER_ROLL_TIMES" | "TIMER_OUT_MS"
        | "TIMER_DEL_UNIQKEY" | "TIMER_DELAY_LEVEL" | "BORN_TIMESTAMP" | "DLQ_ORIGIN_TOPIC" | "DLQ_ORIGIN_MESSAGE_ID"
        | "__CRC32#" | "__LITE_TOPIC" | BORN_HOST | PRIORITY
        // Other properties that change how the broker stores a message.
        | "__SHARDINGKEY" | "__transactionId__" | "__LITE_FIRST" | "__LANE" | "__LANE_END" | "__LANE_ENTRY"
    )
}
