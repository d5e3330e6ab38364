//! Converts a broker's send response into send results.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::wire::response::Response;

use crate::error::{ClientError, ErrorKind};
use crate::message::{MessageQueue, SendResult, SendStatus};

/// Returns the result of each stored message, and the recall handle of a timer message. `keys` holds the unique ID of
/// each message.
pub(crate) fn parse_send_results(
    topic: &Arc<str>,
    queue: Option<&MessageQueue>,
    keys: Vec<String>,
    response: &Response<'_>,
) -> Result<(Vec<SendResult>, String), ClientError> {
    let malformed = |detail: &str| {
        let detail =
            format!("the broker stored a message for topic '{topic}', but its response is malformed: {detail}");
        ClientError::new(ErrorKind::Malformed, detail)
    };
    let sent = response.send_receipt().map_err(|cause| malformed(&cause.to_string()))?;
    let broker = queue.map_or_default(|queue| queue.broker.clone());
    let queue = MessageQueue { topic: topic.clone(), broker, id: sent.queue_id };
    let first_offset = u64::try_from(sent.queue_offset).map_err(|_| malformed("negative queue offset"))?;
    let mut ids = sent.msg_id.split(',');
    let results = (0_u64..).zip(keys).map(|(i, key)| SendResult {
        status: SendStatus::SendOk,
        message_id: key,
        offset_message_id: ids.next().unwrap_or_default().to_string(),
        queue: queue.clone(),
        offset: Some(first_offset.saturating_add(i)),
    });
    Ok((results.collect(), sent.recall_handle.to_string()))
}
