//! ReceiveMessage. The request alone determines the delivery, so the call works without settings or a heartbeat.

use bytes::Bytes;
use skylark_broker::view::LiteModel;
use skylark_core::prelude::*;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::{Delivery, Pop, QueueRef, Request};

use super::ack::{check_invisible_time, group_and_topic};
use super::lite;
use super::response::{Batch, Received};
use crate::proto::{self, ClientType, Duration, Language, ReceiveMessageRequest};
use crate::session::{self, Filter};
use crate::{Code, GrpcError, Host, Status};

/// Maximum number of messages in one response.
pub(crate) const MAX_BATCH: i32 = 32;
/// Maximum polling time of a push consumer, and the polling time of a request that has neither that nor a deadline.
const DEFAULT_POLL_MS: i64 = 20_000;
/// The long-polling timeout in a push consumer's settings. The client derives its deadline from it, so the time beyond
/// [`DEFAULT_POLL_MS`] is left for the transfer of a large response on a slow link.
pub(crate) const PUSH_TIMEOUT_MS: i64 = 120_000;
/// The invisible time that the broker keeps extending for a push consumer.
const RENEWED_INVISIBLE_MS: i64 = 30_000;
/// The part of a call's deadline that is reserved for the response.
const DEADLINE_MARGIN_MS: i64 = 1000;
/// The default request timeout of all clients, which they add to the polling time to get the deadline.
const REQUEST_TIMEOUT_MS: i64 = 3000;
/// Maximum polling time of a simple consumer whose topic is on several brokers. Such a consumer polls one broker at a
/// time, so a long poll here would delay the messages of the other brokers.
const SHARED_POLL_MS: i64 = 1000;

/// Handles ReceiveMessage. `message` is the request without its prefix.
pub async fn receive<H: Host>(host: &H, message: Bytes) -> Result<Received<H::Slice>, GrpcError> {
    let request = proto::decode(message)?;
    let result = try_receive(host, request).await;
    Ok(result.unwrap_or_else(|status| Received::failed(status, host.now().wall)))
}

async fn try_receive<H: Host>(host: &H, request: ReceiveMessageRequest) -> Result<Received<H::Slice>, Status> {
    let started_at = host.now().mono;
    host.metadata().check_client_id()?;
    let resource = request.message_queue.as_ref().and_then(|queue| queue.topic.as_ref());
    let (group, topic) = group_and_topic(request.group.as_ref(), resource)?;
    if request.batch_size < 1 {
        return Err(Status::new(Code::BadRequest, format!("invalid batch size {}: use 1 or more", request.batch_size)));
    }
    let (max_invisible_ms, has_topic, lite_model) = host.view(|view| {
        let lite_model = view.group(group).and_then(|group| group.lite).map(|lite| lite.model);
        (view.limits().max_delay_ms, view.topic(topic).is_some(), lite_model)
    });
    let renew = request.auto_renew;
    let filter = Filter::new(request.filter_expression.as_ref());
    let invisible_ms = if renew {
        RENEWED_INVISIBLE_MS.min(max_invisible_ms)
    } else {
        request.invisible_duration.map_or(0, Duration::as_ms)
    };
    check_invisible_time(invisible_ms, 1, max_invisible_ms)?;
    let mut poll_ms = poll_time(request.long_polling_timeout.map(Duration::as_ms), host.metadata().timeout_ms)?;
    if renew {
        poll_ms = poll_ms.min(DEFAULT_POLL_MS);
    }
    let max = request.batch_size.min(if renew { max_push_batch(host, group) } else { MAX_BATCH });
    let delivery = |poll_ms| {
        Request::Delivery(Delivery::Receive {
            is_worker: false,
            group,
            topic,
            client: &host.metadata().client_id,
            max,
            invisible_ms,
            renew,
            poll_ms,
            expression_type: Some(filter.kind),
            expression: Some(filter.expression),
            attempt: request.attempt_id.as_deref().filter(|id| !id.is_empty()),
        })
    };
    let is_lite_group = lite_model.is_some();
    let is_unbound = !is_lite_group && is_lite_consumer(host, group);
    // The rule for a receive covers only the group, and the broker's own check of the topic does not know the address
    // of a forwarded client. A consumer of named lite topics needs no permission for their parent.
    let reads_whole_topic = lite_model.map_or(!is_unbound, |model| model == LiteModel::Wildcard);
    let peek = Request::Pop(Pop::Peek { group, queue: QueueRef { topic, queue_id: -1 }, max: 1 });
    host.permit(&if reads_whole_topic { peek } else { delivery(0) })?;

    if has_topic {
        // A lite consumer's first receive can overtake its subscription, and must not consume the whole parent topic.
        if is_unbound {
            lite::bind(host, group, topic).await?;
        }
        session::on_receive(host, group, client_type(renew, is_lite_group), topic, filter).await;
        if !renew && !is_lite_group && poll_ms > SHARED_POLL_MS && is_on_several_brokers(host, topic).await {
            poll_ms = SHARED_POLL_MS;
        }
    }
    let elapsed_ms = host.now().mono.ms_since(started_at) as i64;
    match host.call(delivery((poll_ms - elapsed_ms).max(0))).await {
        Reply::Delivered(delivered) if delivered.messages.is_empty() => {
            // After MESSAGE_NOT_FOUND, a Go push consumer counts the call as still running, so its shutdown would wait
            // for the whole long-polling timeout.
            let is_go_push = renew && session::language(host) == Language::Golang;
            Err(if is_go_push { Status::ok() } else { Status::new(Code::MessageNotFound, "no new message") })
        }
        Reply::Delivered(delivered) => {
            if !reads_whole_topic && !host.metadata().forwarded_for.is_empty() {
                let names = delivered.messages.iter().filter_map(|message| message.lite.clone());
                lite::permit(host, group, topic, names.collect())?;
            }
            let broker = host.view(|view| view.name().into());
            let group = group.into();
            let topic = resource.cloned().unwrap_or_default();
            Ok(Received::new(host, Batch { broker, group, topic, invisible_ms, is_renewed: renew, delivered }))
        }
        Reply::Refused(refusal) => Err(refusal.into()),
        _ => Err(Status::unexpected_reply()),
    }
}

/// Returns the maximum number of messages in a response to a push consumer.
///
/// In an ordered group, the Java client processes a response one message at a time, and retries each acknowledgment at
/// the broker that delivered it. If that was a leader that has failed, the rest of the response would reach the listener
/// when the node returns, long after the new leader has delivered those messages and their successors.
fn max_push_batch(host: &impl Host, group: &str) -> i32 {
    let is_ordered = || host.view(|view| view.group(group).is_some_and(|group| group.orderly));
    if host.is_raft_node() && session::language(host) == Language::Java && is_ordered() { 1 } else { MAX_BATCH }
}

/// Returns the time to wait for a message: the requested time, shortened so that the response meets the deadline.
pub(super) fn poll_time(requested_ms: Option<i64>, timeout_ms: Option<u64>) -> Result<i64, Status> {
    if requested_ms.is_some_and(i64::is_negative) {
        return Err(Status::new(Code::IllegalPollingTime, "the long-polling timeout is negative; use 0 or more"));
    }
    let Some(timeout_ms) = timeout_ms.map(|ms| i64::try_from(ms).unwrap_or(i64::MAX)) else {
        return Ok(requested_ms.unwrap_or(DEFAULT_POLL_MS));
    };
    let without = |margin_ms: i64| timeout_ms - margin_ms.min(timeout_ms / 2);
    Ok(requested_ms.map_or_else(|| without(REQUEST_TIMEOUT_MS), |ms| ms.min(without(DEADLINE_MARGIN_MS))))
}

fn is_lite_consumer(host: &impl Host, group: &str) -> bool {
    host.client(|state| {
        state.consumer.as_ref().is_some_and(|known| known.group == group && session::is_lite(known.kind))
    })
}

/// Infers the type of a client that has not stated it.
fn client_type(renew: bool, is_lite_group: bool) -> ClientType {
    match (renew, is_lite_group) {
        (true, true) => ClientType::LitePushConsumer,
        (true, false) => ClientType::PushConsumer,
        (false, true) => ClientType::LiteSimpleConsumer,
        (false, false) => ClientType::SimpleConsumer,
    }
}

/// Returns whether several brokers have readable queues of `topic`. Returns `false` if the route is unavailable.
async fn is_on_several_brokers(host: &impl Host, topic: &str) -> bool {
    const READ: i32 = 4;
    let Ok(Some(route)) = host.route(topic).await else { return false };
    route.queues.iter().filter(|data| data.perm & READ != 0 && data.read_queues > 0).count() > 1
}
