//! Resends a bridge's dead letters. A bridge reads no retry topic, so each one is sent to its mapping's local topic.

use skylark_core::record::properties::{self as p, RETRY_TOPIC};
use skylark_core::record::sys_flag::{COMPRESSED, COMPRESSION, MULTI_TAGS};
use skylark_core::wire::names::TOOLS_GROUP;
use skylark_core::wire::request::{Request, SendMessage};

use super::{Cluster, DeadLetter, Result};
use crate::CommandError;

/// The properties that the bridge and the broker have added to the dead letter.
const ADDED: [&str; 10] = [
    "BRIDGE_ERROR",
    RETRY_TOPIC,
    p::CLUSTER,
    p::MSG_REGION,
    p::TRACE_ON,
    p::CRC32,
    p::SUBJECT,
    p::MULTI_DISPATCH,
    p::MULTI_QUEUE_OFFSET,
    p::LITE_FIRST,
];

impl Cluster {
    /// Sends a bridge's dead letter to its local topic, and returns that topic. Returns `None` for a dead letter that
    /// names no topic: a placeholder, or a message whose properties left no space for the name.
    pub(super) async fn resend_bridged(&self, message: &DeadLetter<'_>) -> Result<Option<String>> {
        let (Some(topic), record) = (message.property(RETRY_TOPIC), &message.record) else { return Ok(None) };
        let send = SendMessage {
            group: TOOLS_GROUP,
            topic,
            default_topic: "TBW102",
            default_topic_queues: 1,
            queue_id: 0,
            sys_flag: record.sys_flag & (COMPRESSED | COMPRESSION | MULTI_TAGS),
            born_at: record.born_at,
            flag: record.flag,
            properties: &p::encode(p::iter(record.properties).filter(|(name, _)| !ADDED.contains(name))),
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: false,
            attempt: None,
            after: None,
            is_any_queue: false,
            body: record.body,
        };
        self.change(&message.queue.broker, &Request::Send(send)).await?;
        Ok(Some(topic.into()))
    }
}

/// Describes the dead letters that [`Cluster::resend_bridged`] has left pending.
pub(super) fn incomplete_error(group: &str, count: u64) -> CommandError {
    CommandError::Failed(format!(
        "cannot resend {count} of the dead letters, because this broker could not store them in full; send the originals again at their source (`skylark dlq list {group} --json` shows each location in BRIDGE_ERROR)"
    ))
}
