//! RecallMessage: cancels a delayed message. The handles are those of the remoting protocol.

use skylark_core::prelude::*;
use skylark_core::wire::id::from_base64;
use skylark_core::wire::request::{ProducerRequest, Request};

use super::durable;
use crate::proto::{RecallMessageRequest, RecallMessageResponse};
use crate::{Code, Host, Method, Status, placement, validate};

pub(crate) async fn recall_message(
    host: &impl Host,
    request: RecallMessageRequest,
) -> Result<RecallMessageResponse, Status> {
    let topic = validate::topic(request.topic.as_ref())?;
    let handle = from_base64(&request.recall_handle).and_then(|bytes| String::from_utf8(bytes).ok());
    let (broker, message_id) = handle.as_deref().and_then(broker_and_message_id).ok_or_else(|| {
        Status::new(Code::BadRequest, "invalid recall handle; use the handle from a delayed message's send result")
    })?;
    if let Some(response) = placement::on_broker(host, Method::RecallMessage, &request, topic, broker).await? {
        return Ok(response);
    }
    let recall = ProducerRequest::Recall { group: Some(topic), topic, handle: &request.recall_handle };
    durable(host.call(Request::Producer(recall)).await)?;
    Ok(RecallMessageResponse { status: Some(Status::ok()), message_id: message_id.into() })
}

pub(crate) fn recalled_broker(request: &RecallMessageRequest) -> Option<String> {
    Some(broker_and_message_id(str::from_utf8(&from_base64(&request.recall_handle)?).ok()?)?.0.into())
}

/// Parses a decoded handle, which has the form `v1 TOPIC BROKER DELIVERY_TIME MESSAGE_ID`.
fn broker_and_message_id(handle: &str) -> Option<(&str, &str)> {
    let mut fields = handle.strip_prefix("v1 ")?.split(' ');
    Some((fields.nth(1)?, fields.nth(1)?))
}
