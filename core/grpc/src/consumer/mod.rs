//! The consumer calls. They keep no table of deliveries: a receipt handle holds all that the broker needs.

pub(crate) mod ack;
pub(crate) mod lite;
pub(crate) mod receive;
mod response;
#[cfg(test)]
pub(crate) mod tests;

use bytes::Bytes;
pub use response::Received;
use skylark_broker::view::GroupView;
use skylark_core::prelude::*;
use skylark_core::wire::receipt_handle::Handle;

use crate::proto::{
    AckMessageRequest, ChangeInvisibleDurationRequest, ForwardMessageToDeadLetterQueueRequest, ReceiveMessageRequest,
    decode,
};
use crate::{Host, Method};

/// Returns a group's settings, or those that it will get when it is created on first use.
pub(crate) fn group_settings(host: &impl Host, group: &str) -> GroupView {
    host.view(|view| view.group(group)).unwrap_or_default()
}

/// Returns the name of the broker that must serve a consumer's call: the one in its queue or its first receipt handle.
pub fn named_broker(method: Method, request: Bytes) -> Option<String> {
    let handle = match method {
        Method::ReceiveMessage => {
            return Some(decode::<ReceiveMessageRequest>(request).ok()?.message_queue?.broker?.name);
        }
        Method::AckMessage => decode::<AckMessageRequest>(request).ok()?.entries.into_iter().next()?.receipt_handle,
        Method::ChangeInvisibleDuration => decode::<ChangeInvisibleDurationRequest>(request).ok()?.receipt_handle,
        Method::ForwardMessageToDeadLetterQueue => {
            decode::<ForwardMessageToDeadLetterQueueRequest>(request).ok()?.receipt_handle
        }
        _ => return None,
    };
    Some(Handle::parse(&handle)?.broker.into())
}
