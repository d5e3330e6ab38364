//! `POST /topics/TOPIC[/LITE]`: stores the request's body as one message.
//!
//! Invariants:
//! - The body is read only after the sender's permission has been checked (SEC-7), and memory grows with the bytes
//!   received, not with the declared length (SEC-8).
//! - Status 200 means that the message is as durable as the broker's settings require (DUR-3).

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::StatusCode;
use hyper::body::{Body, Bytes, Incoming};
use serde_json::json;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Dedup, Reply, SendResponse};
use skylark_core::wire::request::{Attempt, Request, SendMessage};

use super::auth::Caller;
use super::error::ApiError;
use super::params::{SendParams, Target};
use super::placement::Access;
use super::session::Session;
use super::{BrokerTopics, DEFAULT_TOPIC, ROUTE_TTL};
use crate::server::http::peer::{Charge, Peer};
use crate::server::http::response::{Response, json};

/// The number of queues of a topic that a send creates. Client libraries request the same number.
pub(super) const DEFAULT_QUEUES: i32 = 4;
const PRODUCER_GROUP: &str = "SKYLARK_HTTP";
/// An upload fails if no bytes arrive for this long.
const UPLOAD_SILENCE: Duration = Duration::from_secs(30);

pub(super) async fn send(
    broker: &BrokerTopics,
    peer: &Arc<Peer>,
    caller: Caller,
    target: &Target,
    params: &SendParams,
    body: Incoming,
) -> Result<Response, ApiError> {
    let message = SendMessage {
        group: PRODUCER_GROUP,
        topic: &target.topic,
        default_topic: DEFAULT_TOPIC,
        default_topic_queues: DEFAULT_QUEUES,
        queue_id: -1,
        sys_flag: 0,
        born_at: broker.engine.clock().now().wall,
        flag: 0,
        properties: &params.properties,
        reconsume_times: 0,
        max_reconsume_times: None,
        batch: false,
        attempt: params.dedup_hash.map(|_| Attempt::Repeated),
        after: None,
        body: &[],
    };
    caller.permit(&Request::Send(message))?;
    peer.mark_established();
    let local = broker.local_state(&target.topic);
    let queue_id = broker.place(peer, target, Access::send(target, params), local, ROUTE_TTL).await?;
    let limit = broker.engine.read(|broker| broker.config().size_limit(caller.principal.subject().is_some()));
    let upload = read_body(peer, body, limit).await?;
    peer.state().has_upload = false;

    let previous = peer.state().session.take().filter(|session| session.caller.principal == caller.principal);
    let mut session = previous
        .filter(|session| !session.is_closed())
        .unwrap_or_else(|| Session::open(&broker.engine, peer.addrs(), caller.clone()));
    session.caller = caller;
    session.submit(0, Request::Send(SendMessage { queue_id, body: &upload.0, ..message })).await?;
    drop(upload);
    let reply = session.next_reply().await;
    peer.state().session = Some(session);
    match reply {
        Some((_, Reply::Sent(sent))) => Ok(receipt(broker, target, params, &sent)),
        Some((_, Reply::Refused(refusal))) => Err(refusal.into()),
        Some(_) => Err(ApiError::unexpected_reply()),
        None => Err(ApiError::unconfirmed("the broker closed the session before it confirmed the message")),
    }
}

async fn read_body(
    peer: &Arc<Peer>,
    mut body: impl Body<Data = Bytes> + Unpin,
    (max, setting): (usize, &str),
) -> Result<(Vec<u8>, Charge), ApiError> {
    let too_large = || {
        let message = format!("the body is larger than {setting}, {max} bytes; send less or raise the limit");
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message)
    };
    let silent = |_| {
        let message = format!("no part of the body arrived for {} s; send it again", UPLOAD_SILENCE.as_secs());
        ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout", message)
    };
    let limit = match body.size_hint().exact() {
        Some(declared) if declared > max as u64 => return Err(too_large()),
        declared => declared.map_or(max, |declared| declared as usize),
    };
    let (mut bytes, mut charge) = (Vec::new(), peer.charge(0).ok_or_else(ApiError::overloaded)?);
    // The first read also sends `100 Continue`, if the client waits for it.
    while let Some(frame) = tokio::time::timeout(UPLOAD_SILENCE, body.frame()).await.map_err(silent)? {
        let frame = frame.map_err(|_| ApiError::bad_request("the body is incomplete or malformed; send it again"))?;
        let Some(data) = frame.data_ref() else { continue };
        let len = bytes.len() + data.len();
        if len > limit {
            return Err(too_large());
        }
        if len > bytes.capacity() {
            let capacity = (2 * len).min(limit);
            if !charge.resize(capacity) {
                return Err(ApiError::overloaded());
            }
            bytes.reserve_exact(capacity - bytes.len());
        }
        bytes.extend_from_slice(data);
    }
    Ok((bytes, charge))
}

fn receipt(broker: &BrokerTopics, target: &Target, params: &SendParams, sent: &SendResponse) -> Response {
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
    value["broker"] = broker.name.as_str().into();
    if let Some(dedup) = sent.dedup {
        (value["duplicate"], value["contentDiffers"]) =
            ((dedup != Dedup::New).into(), (dedup == Dedup::ContentDiffers).into());
    }
    if let Some(lite) = &target.lite {
        value["lite"] = lite.as_str().into();
    } else if !params.is_delayed {
        // A delayed message gets its offset when it is delivered.
        (value["queue"], value["offset"]) = (sent.queue_id.into(), sent.queue_offset.into());
    }
    json(status, &value)
}

#[cfg(test)]
mod tests {
    use skylark_core::ids::ConnAddrs;
    use tokio::sync::mpsc;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::server::budget::Budgets;
    use crate::server::http::response;

    /// Reads a body of ten chunks of `len` bytes, each of which follows a `pause`.
    async fn upload(len: usize, pause: Duration) -> Result<usize, StatusCode> {
        let address = ([127, 0, 0, 1], 1).into();
        let addrs = ConnAddrs::new(address, address);
        let reservation = Arc::new(Budgets::default()).admit(addrs.peer.ip()).expect("admitted");
        let (sender, chunks) = mpsc::channel(1);
        tokio::spawn(async move {
            for _ in 0..10 {
                sleep(pause).await;
                let _ = sender.send(Bytes::from(vec![0; len])).await;
            }
        });
        let peer = Peer::new(addrs.into(), reservation, Instant::now());
        let result = read_body(&peer, response::Body::Stream(chunks), (usize::MAX, "maxMessageSize")).await;
        result.map(|(bytes, _)| bytes.len()).map_err(|error| error.status)
    }

    #[tokio::test(start_paused = true)]
    async fn upload_is_limited_by_silence_and_memory_but_not_by_duration() {
        assert_eq!(upload(1, UPLOAD_SILENCE / 2).await, Ok(10));
        assert_eq!(upload(1, UPLOAD_SILENCE * 2).await, Err(StatusCode::REQUEST_TIMEOUT));
        assert_eq!(upload(2 << 20, Duration::ZERO).await, Err(StatusCode::SERVICE_UNAVAILABLE));
    }
}
