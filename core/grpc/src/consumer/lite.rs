//! SyncLiteSubscription.
//!
//! Some clients send this call to their configured endpoint, which forwards it. It then arrives on another session than
//! the client's receives, so it does not use or change the session's state. The broker identifies the subscriber by
//! its group, client id and principal.

use skylark_core::prelude::*;
use skylark_core::wire::body::lite::{StartOffset, SubscriptionAction, SubscriptionChange, SubscriptionChanges};
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Body, Lite, Request};

use super::ack::group_and_topic;
use crate::proto::{LiteSubscriptionAction, OffsetType, Policy, StatusResponse, SyncLiteSubscriptionRequest};
use crate::{Code, Host, Method, Status, placement, validate};

/// Handles SyncLiteSubscription.
pub(crate) async fn sync(host: &impl Host, mut request: SyncLiteSubscriptionRequest) -> Result<StatusResponse, Status> {
    let (group, topic) = group_and_topic(request.group.as_ref(), request.topic.as_ref())?;
    let action = match LiteSubscriptionAction::try_from(request.action) {
        Ok(LiteSubscriptionAction::PartialAdd) => SubscriptionAction::Add,
        Ok(LiteSubscriptionAction::PartialRemove) => SubscriptionAction::Remove,
        Ok(LiteSubscriptionAction::CompleteAdd) => SubscriptionAction::Replace,
        Ok(LiteSubscriptionAction::CompleteRemove) => SubscriptionAction::Clear,
        Err(_) => return Err(Status::new(Code::BadRequest, "unknown lite subscription action; use 0 to 3")),
    };
    // The Python client 5.1.2 adds or removes one lite topic at a time, but sends each character of its name as an entry.
    if matches!(action, SubscriptionAction::Add | SubscriptionAction::Remove)
        && host.metadata().language == "PYTHON"
        && request.lite_topic_set.len() > 1
        && request.lite_topic_set.iter().all(|name| name.chars().count() == 1)
    {
        request.lite_topic_set = [request.lite_topic_set.concat()].into();
    }
    request.lite_topic_set.iter().try_for_each(|name| validate::lite_topic(name))?;
    let start = request.offset_option.as_ref().and_then(|option| option.offset_type.as_ref());
    let start = start.map(start_offset).transpose()?;
    if let Some(response) = placement::on_lite_broker(host, Method::SyncLiteSubscription, &request, topic).await? {
        return Ok(response);
    }
    let change =
        SubscriptionChange { lite_topics: request.lite_topic_set, start, ..change(host, action, group, topic) };
    submit(host, change).await?;
    Ok(StatusResponse { status: Some(Status::ok()) })
}

/// Adds the client to a group without subscriptions. This makes an unused group a lite group, and fails for a group that
/// cannot become one.
pub(super) async fn bind(host: &impl Host, group: &str, topic: &str) -> Result<(), Status> {
    submit(host, change(host, SubscriptionAction::Add, group, topic)).await
}

/// Checks that the client may read these lite topics. The broker's own check does not know the address of a forwarded client
/// (RPC-16).
pub(super) fn permit(host: &impl Host, group: &str, topic: &str, lite_topics: Vec<String>) -> Result<(), Status> {
    let body = encode(SubscriptionChange { lite_topics, ..change(host, SubscriptionAction::Add, group, topic) });
    Ok(host.permit(&Request::Lite(Lite::Subscribe { changes: Body(&body) }))?)
}

/// Ends the client's subscriptions if `group` is a lite group, including those that it made through another broker.
pub(crate) fn leave(host: &impl Host, group: &str) {
    if let Some(lite) = super::group_settings(host, group).lite {
        let body = encode(change(host, SubscriptionAction::Clear, group, &lite.parent));
        host.notify(Request::Lite(Lite::Subscribe { changes: Body(&body) }));
    }
}

fn start_offset(option: &OffsetType) -> Result<StartOffset, Status> {
    let invalid =
        || Status::new(Code::IllegalOffset, "invalid offset option: use a known policy or a value of 0 or more");
    Ok(match *option {
        OffsetType::Policy(policy) => match Policy::try_from(policy).map_err(|_| invalid())? {
            Policy::Last => StartOffset::Committed,
            Policy::Min => StartOffset::First,
            Policy::Max => StartOffset::End,
        },
        OffsetType::Offset(offset @ 0..) => StartOffset::Offset(offset),
        OffsetType::TailN(count @ 0..) => StartOffset::Tail(count),
        OffsetType::Timestamp(at @ 0..) => StartOffset::Timestamp(at),
        _ => return Err(invalid()),
    })
}

fn change(host: &impl Host, action: SubscriptionAction, group: &str, topic: &str) -> SubscriptionChange {
    let client = host.metadata().client_id.clone();
    SubscriptionChange { action, client, group: group.into(), topic: topic.into(), ..SubscriptionChange::default() }
}

fn encode(change: SubscriptionChange) -> Vec<u8> {
    SubscriptionChanges { changes: [change].into() }.encode()
}

async fn submit(host: &impl Host, change: SubscriptionChange) -> Result<(), Status> {
    let body = encode(change);
    match host.call(Request::Lite(Lite::Subscribe { changes: Body(&body) })).await {
        Reply::Refused(refusal) => Err(refusal.into()),
        _ => Ok(()),
    }
}
