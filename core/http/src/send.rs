//! `POST /topics/TOPIC[/LITE]`: stores the request's body as one message.
//!
//! Invariants:
//! - The body is read only after the sender's permission has been checked (SEC-7).
//! - Status 200 means that the message is as durable as the broker's settings require (DUR-3).

use bytes::Bytes;
use http::StatusCode;
use serde_json::json;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Dedup, Refusal, Reply, SendResponse};
use skylark_core::wire::request::{Attempt, Request, SendMessage};

use crate::local::{LocalState, place};
use crate::params::{SendParams, Target};
use crate::placement::{Access, DEFAULT_TOPIC, ROUTE_TTL};
use crate::response::{Response, json};
use crate::upload::{self, Upload};
use crate::{ApiError, Host};

/// The number of queues of a topic that a send creates. Client libraries request the same number.
pub const DEFAULT_QUEUES: i32 = 4;
const PRODUCER_GROUP: &str = "SKYLARK_HTTP";

pub async fn send(
    host: &impl Host,
    target: &Target,
    params: &SendParams,
    body: impl Upload,
) -> Result<Response<Bytes>, ApiError> {
    let message = SendMessage {
        group: PRODUCER_GROUP,
        topic: &target.topic,
        default_topic: DEFAULT_TOPIC,
        default_topic_queues: DEFAULT_QUEUES,
        queue_id: -1,
        sys_flag: 0,
        born_at: host.now().wall,
        flag: 0,
        properties: &params.properties,
        reconsume_times: 0,
        max_reconsume_times: None,
        batch: false,
        attempt: params.dedup_hash.map(|_| Attempt::Repeated),
        after: None,
        is_any_queue: true,
        body: &[],
    };
    host.permit(&Request::Send(message))?;
    host.on_permitted();
    let local = LocalState::of(host, &target.topic);
    let queue_id = place(host, target, Access::send(target, params), local, ROUTE_TTL).await?;
    let limit = host.read(|broker| broker.config().size_limit(host.caller().principal.subject().is_some()));
    let mut charge = host.charge(0).ok_or_else(ApiError::overloaded)?;
    let body = upload::read(body, &mut charge, limit).await?;
    // The broker would take an empty body with a known Idempotency-Key for a duplicate.
    if body.is_empty() {
        return Err(ApiError::bad_request(
            "the message body is empty; send at least one byte, and let no middleware read it first",
        ));
    }

    let mut session = host.session();
    session.submit(host, 0, Request::Send(SendMessage { queue_id, body: &body, ..message })).await?;
    drop((body, charge));
    let reply = session.next_reply().await;
    host.keep_session(session);
    match reply {
        Some((_, Reply::Sent(sent))) => Ok(receipt(&host.shared().name, target, params, &sent)),
        Some((_, Reply::Refused(refusal))) => {
            let remark = refusal.remark.replace("set the property __LITE_TOPIC", "use the path /topics/TOPIC/LITE");
            Err(Refusal { remark, ..refusal }.into())
        }
        Some(_) => Err(ApiError::unexpected_reply()),
        None => Err(ApiError::unconfirmed("the broker closed the session before it confirmed the message")),
    }
}

fn receipt(broker: &str, target: &Target, params: &SendParams, sent: &SendResponse) -> Response<Bytes> {
    let cause = match sent.code {
        Code::SUCCESS => None,
        Code::FLUSH_DISK_TIMEOUT => Some("the message was written, but not flushed to disk in time"),
        Code::SLAVE_NOT_AVAILABLE => Some("the message was written, but too few slaves are in sync to replicate it"),
        _ => Some("the message was written, but not replicated in time"),
    };
    let (status, mut value) = match cause.map(ApiError::unconfirmed) {
        Some(error) => (error.status, error.to_json()),
        None => (StatusCode::OK, json!({})),
    };
    value["messageId"] = String::from_utf8_lossy(sent.unique_key.as_bytes()).into();
    value["topic"] = target.topic.as_str().into();
    value["broker"] = broker.into();
    if let Some(dedup) = sent.dedup {
        value["duplicate"] = (dedup != Dedup::New).into();
        value["contentDiffers"] = (dedup == Dedup::ContentDiffers).into();
    }
    if let Some(lite) = &target.lite {
        value["lite"] = lite.as_str().into();
    } else if !params.is_delayed {
        // A delayed message gets its offset when it is delivered.
        value["queue"] = sent.queue_id.into();
        value["offset"] = sent.queue_offset.into();
    }
    json(status, &value)
}
