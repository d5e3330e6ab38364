//! `POST /topics/TOPIC/groups/GROUP/ACTION`: a worker receives messages, and then acknowledges, fails or extends each.
//!
//! The requests are those of a gRPC simple consumer, so the broker applies the group's order, retries and dead letters.
//!
//! Invariant: a receipt depends on no connection or session. A message that gets no outcome returns when its lease ends.

mod params;

use bytes::Bytes;
use http::StatusCode;
use serde_json::{Value, json};
use skylark_broker::view::BrokerView as _;
use skylark_core::record::Record;
use skylark_core::record::failure::{Cause, INTERRUPTIONS};
use skylark_core::record::properties::{self, ORIGIN_GROUP};
use skylark_core::wire::codes::Code;
use skylark_core::wire::receipt_handle::Handle;
use skylark_core::wire::reply::{Delivered, Reply};
use skylark_core::wire::request::{Delivery, Pop, QueueRef, Request};
use tokio::sync::mpsc;

use self::params::delay_within;
pub use self::params::{Action, Outcome, Receipt, Receive, WorkParams};
use crate::event::EventWriter;
use crate::host::LogSlice;
use crate::local::{LocalState, place};
use crate::params::Target;
use crate::placement::{Access, ROUTE_TTL};
use crate::response::{Response, ResponseExt as _, json, uncached};
use crate::{ApiError, Body, Host, Source, Task};

/// The response header with the number of received messages.
pub const MESSAGE_COUNT: &str = "skylark-messages";

/// Serves a request from this broker's queues.
pub async fn serve<H: Host>(host: &H, target: &Target, params: &WorkParams) -> Result<Response<Body<H>>, ApiError> {
    admit(host, target, params).await?;
    match &params.action {
        Action::Receive(options) => receive(host, &target.topic, params, options).await,
        Action::Settle(receipt, outcome) => {
            let result = settle(host, &target.topic, params, receipt.handle(), outcome).await?;
            Ok(json(StatusCode::OK, &result).map(Body::Full))
        }
    }
}

/// Checks that the caller may consume the topic in the group.
pub fn permit(host: &impl Host, topic: &str, group: &str) -> Result<(), ApiError> {
    host.permit(&Request::Pop(Pop::Peek { group, queue: QueueRef { topic, queue_id: -1 }, max: 1 }))?;
    host.on_permitted();
    Ok(())
}

/// Checks the caller's permissions, and that this broker can serve the request.
pub async fn admit(host: &impl Host, target: &Target, params: &WorkParams) -> Result<(), ApiError> {
    permit(host, &target.topic, &params.group)?;
    let local = LocalState::of(host, &target.topic);
    let required = params.required_broker();
    if !local.is_master || required != Some(&host.shared().name) {
        place(host, target, Access::Read(required), local, ROUTE_TTL).await?;
    }
    local.queues.map(drop).ok_or_else(|| ApiError::no_topic(&target.topic))
}

/// Returns the response to a receive that found no message. `warnings` name the brokers that were not read.
pub fn no_messages(warnings: Vec<Value>) -> Response<Bytes> {
    let mut value = json!({ "messages": [] });
    if !warnings.is_empty() {
        value["warnings"] = warnings.into();
    }
    json(StatusCode::OK, &value).with(MESSAGE_COUNT, "0")
}

/// Receives from this broker, after [`admit`].
pub async fn receive<H: Host>(
    host: &H,
    topic: &str,
    params: &WorkParams,
    options: &Receive,
) -> Result<Response<Body<H>>, ApiError> {
    let group = params.group.as_str();
    let (settings, max_ms) =
        host.read(|broker| (broker.group(group).unwrap_or_default(), broker.limits().max_delay_ms));
    if settings.lite.is_some() {
        return Err(ApiError::conflict(format!(
            "group [{group}] is a lite group, which HTTP cannot consume; use another group"
        )));
    }
    let invisible_ms = params.lease_within(max_ms)?;
    let client = host.addrs().peer.to_string();
    let tags = options.tags.join("||");
    let expression_type = Some("TAG");
    let expression = Some(if tags.is_empty() { "*" } else { &tags });
    let poll_ms = host.caller().remaining_ms(host.now().wall).min(options.wait_ms as u64) as i64;
    let request = match options.max as i32 {
        0 => {
            let queue = QueueRef { topic, queue_id: -1 };
            let order = settings.orderly;
            Request::Pop(Pop::Notification { group, queue, poll_ms, order, attempt: None, expression_type, expression })
        }
        max => Request::Delivery(Delivery::Receive {
            group,
            topic,
            client: &client,
            max,
            invisible_ms,
            renew: false,
            poll_ms,
            expression_type,
            expression,
            attempt: None,
            is_worker: true,
        }),
    };
    let delivered = match long_poll(host, topic, group, request).await? {
        Reply::Refused(refusal) => return Err(refusal.into()),
        Reply::Delivered(delivered) if !delivered.messages.is_empty() => delivered,
        _ => return Ok(no_messages(Vec::new()).map(Body::Full)),
    };
    let (chunks, body) = mpsc::channel(1);
    let count = delivered.messages.len().to_string();
    let writer = EventWriter::new(host.clone(), chunks.clone());
    let batch = Batch { writer, topic: topic.into(), group: group.into(), lease_ms: invisible_ms, delivered };
    let body = Body::Stream(body, Task { chunks, source: Source::Batch(Box::new(batch)) });
    Ok(uncached(StatusCode::OK, "application/json", body).with(MESSAGE_COUNT, &count))
}

/// Waits for the response to `request` while the broker runs and the caller keeps its permissions.
async fn long_poll<H: Host>(
    host: &H,
    topic: &str,
    group: &str,
    request: Request<'_>,
) -> Result<Reply<LogSlice<H>>, ApiError> {
    let mut changes = host.shared().changes.subscribe();
    let mut session = host.session();
    if *changes.borrow() {
        return Err(ApiError::shutting_down());
    }
    session.submit(host, 0, request).await?;
    loop {
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            reply = session.next_reply() => {
                host.keep_session(session);
                return reply.map(|(_, reply)| reply).ok_or_else(ApiError::revoked);
            }
        }
        if *changes.borrow() {
            return Err(ApiError::shutting_down());
        }
        permit(host, topic, group).map_err(ApiError::after_start)?;
        if !LocalState::of(host, topic).is_master {
            return Err(ApiError::not_master());
        }
    }
}

async fn settle(
    host: &impl Host,
    topic: &str,
    params: &WorkParams,
    handle: Handle<'_>,
    outcome: &Outcome,
) -> Result<Value, ApiError> {
    let group = params.group.as_str();
    let now = host.now().wall;
    let max_ms = host.read(|broker| broker.limits().max_delay_ms);
    let mut result = json!({});
    let report;
    let request = match outcome {
        Outcome::Ack => handle.ack(group, topic),
        Outcome::Extend => {
            let lease_ms = params.lease_within(max_ms)?;
            result["receipt"] = Receipt::encode(group, topic, &Handle { visible_at: now + lease_ms, ..handle }).into();
            handle.change_invisible(group, topic, lease_ms, Some(Cause::Expired.name()))
        }
        Outcome::Fail { error, is_invalid: true, .. } => {
            report = Cause::Invalid.report(error);
            handle.dead_letter(group, topic, Some(&report))
        }
        Outcome::Fail { error, delay_ms, .. } => {
            report = Cause::Handler.report(error);
            let settings = host.read(|broker| broker.group(group)).unwrap_or_default();
            let backoff_ms = settings.retry_policy.delay_ms(handle.attempt as u32).try_into().unwrap_or(i64::MAX);
            let delay_ms = delay_within("delayMs", *delay_ms, backoff_ms, max_ms)?;
            // No retry follows the last attempt, so its dead letter need not wait.
            let delay_ms = if handle.attempt as u32 > settings.max_retries { 0 } else { delay_ms };
            handle.change_invisible(group, topic, delay_ms, Some(&report))
        }
    };
    let mut session = host.session();
    session.submit(host, 0, request).await?;
    let (_, reply) = session.next_reply().await.ok_or_else(ApiError::revoked)?;
    host.keep_session(session);
    match reply {
        Reply::Refused(refusal) if refusal.code != Code::NO_MESSAGE => Err(refusal.into()),
        // If the delivery ended within its lease, the request repeats one whose response was lost.
        Reply::Refused(_)
            if !matches!(outcome, Outcome::Ack | Outcome::Fail { is_invalid: true, .. })
                || now >= handle.visible_at =>
        {
            let message = "the message's lease has ended, or it already has an outcome; if the work takes longer, raise leaseMs or call extend";
            Err(ApiError::new(StatusCode::CONFLICT, "lease_lost", message))
        }
        _ => Ok(result),
    }
}

/// The messages of one response. They are encoded as the client reads them.
pub(crate) struct Batch<H: Host> {
    writer: EventWriter<H>,
    topic: String,
    group: String,
    lease_ms: i64,
    delivered: Delivered<LogSlice<H>>,
}

impl<H: Host> Batch<H> {
    pub(crate) async fn write(self) {
        let Self { mut writer, topic, group, lease_ms, delivered } = self;
        let broker = writer.host.shared().name.clone();
        let mut start = "{";
        writer.start_batch(delivered.slices.iter().map(|slice| slice.as_ref().len()).sum()).await;
        writer.append(b"{\"messages\":[").await;
        for (message, slice) in delivered.messages.iter().zip(&delivered.slices) {
            // The broker has already parsed the record.
            let Ok((record, _)) = Record::parse(slice.as_ref()) else { continue };
            let receipt =
                Receipt::encode(&group, &topic, &Handle::new(&broker, message, delivered.popped_at, lease_ms));
            let head = format!(
                r#"{start}"receipt":"{receipt}","attempt":{},"broker":{},"#,
                message.attempt,
                Value::from(&*broker)
            );
            writer.append(head.as_bytes()).await;
            let is_own =
                |(name, _): &(&str, &str)| !message.is_retry_topic || ![ORIGIN_GROUP, INTERRUPTIONS].contains(name);
            let properties = &properties::encode(record.properties().filter(is_own));
            writer
                .record(&Record { topic: &topic, properties, ..record }, (message.queue_id as usize, message.offset))
                .await;
            start = ",{";
        }
        writer.append(b"]}\n").await;
        writer.flush().await;
    }
}
