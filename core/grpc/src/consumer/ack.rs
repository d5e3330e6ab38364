//! The calls that act on a delivery: AckMessage, ChangeInvisibleDuration and ForwardMessageToDeadLetterQueue.
//!
//! Push consumers repeat a failed call every second until it succeeds or gets `INVALID_RECEIPT_HANDLE`. Every failure
//! that a handle causes therefore has that code.

use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::wire::codes::Code as Remoting;
use skylark_core::wire::light::is_valid_lite_name;
use skylark_core::wire::receipt_handle::Handle;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Request;

use super::group_settings;
use crate::proto::{
    AckMessageRequest, AckMessageResponse, AckMessageResultEntry, ChangeInvisibleDurationRequest,
    ChangeInvisibleDurationResponse, Duration, ForwardMessageToDeadLetterQueueRequest, Language, Resource,
};
use crate::{Code, Host, Status, session, validate};

/// Maximum number of entries in one AckMessage call.
const MAX_ACK_ENTRIES: usize = 1024;

/// Handles AckMessage.
pub(crate) async fn ack(host: &impl Host, request: AckMessageRequest) -> Result<AckMessageResponse, Status> {
    let (group, topic) = group_and_topic(request.group.as_ref(), request.topic.as_ref())?;
    if !(1..=MAX_ACK_ENTRIES).contains(&request.entries.len()) {
        let message = format!("an acknowledgment must have 1 to {MAX_ACK_ENTRIES} entries");
        return Err(Status::new(Code::BadRequest, message));
    }
    let mut entries = Vec::with_capacity(request.entries.len());
    let mut overall: Option<Status> = None;
    for entry in request.entries {
        let status = ack_one(host, group, topic, &entry.receipt_handle).await.err().unwrap_or_else(Status::ok);
        if overall.get_or_insert_with(|| status.clone()).code != status.code {
            overall = Some(Status::new(Code::MultipleResults, "the results differ; check the status of each entry"));
        }
        let message_id = entry.message_id;
        let receipt_handle = entry.receipt_handle;
        entries.push(AckMessageResultEntry { message_id, receipt_handle, status: Some(status) });
    }
    Ok(AckMessageResponse { status: overall, entries })
}

async fn ack_one(host: &impl Host, group: &str, topic: &str, handle: &str) -> Result<(), Status> {
    let handle = parse(host, handle)?;
    // If the delivery ended before the handle expired, this call repeats an ack whose response was lost.
    if submit(host, handle.ack(group, topic)).await? || host.now().wall < handle.visible_at {
        return Ok(());
    }
    Err(expired())
}

/// Handles ChangeInvisibleDuration.
pub(crate) async fn change_invisible(
    host: &impl Host,
    request: ChangeInvisibleDurationRequest,
) -> ChangeInvisibleDurationResponse {
    // Clients store the returned handle before they check the status, so a failure repeats the old handle.
    let (status, receipt_handle) = match try_change_invisible(host, &request).await {
        Ok(handle) => (Status::ok(), handle),
        Err(status) => (status, request.receipt_handle),
    };
    ChangeInvisibleDurationResponse { status: Some(status), receipt_handle }
}

async fn try_change_invisible(host: &impl Host, request: &ChangeInvisibleDurationRequest) -> Result<String, Status> {
    let (group, topic) = group_and_topic(request.group.as_ref(), request.topic.as_ref())?;
    let handle = parse(host, &request.receipt_handle)?;
    let suspend = request.suspend();
    let mut invisible_ms = request.invisible_duration.map_or(0, Duration::as_ms);
    let max_ms = host.view(|view| view.limits().max_delay_ms);
    if handle.is_renewed {
        // The Node.js client only has an approximation of the group's retry policy.
        if !suspend && session::language(host) == Language::NodeJs {
            invisible_ms = retry_delay_ms(host, group, handle.attempt);
        }
        // A push consumer would repeat a refused delay forever.
        invisible_ms = invisible_ms.min(max_ms).max(0);
    }
    check_invisible_time(invisible_ms, 0, max_ms)?;
    let visible_at = host.now().wall + invisible_ms;
    // Only a simple consumer makes this call to gain time.
    let failure = (!suspend).then_some(if handle.is_renewed { Cause::Handler } else { Cause::Expired }.name());
    if !submit(host, handle.change_invisible(group, topic, invisible_ms, failure)).await? {
        return Err(expired());
    }
    Ok(Handle { visible_at, ..handle }.to_string())
}

/// Handles ForwardMessageToDeadLetterQueue.
pub(crate) async fn dead_letter(
    host: &impl Host,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> Result<(), Status> {
    let (group, topic) = group_and_topic(request.group.as_ref(), request.topic.as_ref())?;
    // Clients repeat this call after any error, even for an expired handle, and consume nothing more of the message
    // group meanwhile. An ended delivery therefore succeeds: its message is dead-lettered already, or is redelivered.
    submit(host, parse(host, &request.receipt_handle)?.dead_letter(group, topic, None)).await.map(drop)
}

/// Returns the delay that the group's retry policy defines after a failed attempt.
pub(super) fn retry_delay_ms(host: &impl Host, group: &str, attempt: i32) -> i64 {
    i64::try_from(group_settings(host, group).retry_policy.delay_ms(attempt as u32)).unwrap_or(i64::MAX)
}

pub(super) fn check_invisible_time(ms: i64, min_ms: i64, max_ms: i64) -> Result<(), Status> {
    if (min_ms..=max_ms).contains(&ms) {
        return Ok(());
    }
    let message =
        format!("invalid invisible duration {ms} ms: must be between {min_ms} and {max_ms} ms (timerMaxDelaySec)");
    Err(Status::new(Code::IllegalInvisibleTime, message))
}

pub(super) fn group_and_topic<'a>(
    group: Option<&'a Resource>,
    topic: Option<&'a Resource>,
) -> Result<(&'a str, &'a str), Status> {
    Ok((validate::group(group)?, validate::topic(topic)?))
}

/// Parses a handle that this broker issued.
fn parse<'a>(host: &impl Host, text: &'a str) -> Result<Handle<'a>, Status> {
    let handle = Handle::parse(text)
        .filter(|handle| handle.lite.is_none_or(is_valid_lite_name))
        .ok_or_else(|| invalid("the receipt handle is malformed; use the handle of the received message unchanged"))?;
    if host.view(|view| view.name() != handle.broker) {
        return Err(invalid("the receipt handle is from another broker; call the endpoint that delivered the message"));
    }
    Ok(handle)
}

/// Submits a request about a delivery. Returns whether the delivery was in flight.
async fn submit(host: &impl Host, request: Request<'_>) -> Result<bool, Status> {
    let Reply::Refused(refusal) = host.call(request).await else { return Ok(true) };
    match refusal.code {
        Remoting::NO_MESSAGE => Ok(false),
        // The queue, topic or group is gone, so a retry cannot succeed.
        Remoting::TOPIC_NOT_EXIST
        | Remoting::SUBSCRIPTION_GROUP_NOT_EXIST
        | Remoting::INVALID_PARAMETER
        | Remoting::MESSAGE_ILLEGAL
        | Remoting::ILLEGAL_OPERATION => Err(invalid(&refusal.remark)),
        _ => Err(refusal.into()),
    }
}

fn expired() -> Status {
    let message = "the receipt handle has expired: the message was acknowledged, or its invisible time ended; \
                   use a longer invisible duration if processing takes longer";
    invalid(message)
}

/// Applications recognize this error by the name in its text, which Apache's proxy includes.
fn invalid(reason: &str) -> Status {
    Status::new(Code::InvalidReceiptHandle, ["INVALID_RECEIPT_HANDLE: ", reason].concat())
}
