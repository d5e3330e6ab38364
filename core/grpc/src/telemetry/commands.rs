//! Translates the broker's requests into Telemetry commands, and the client's results into responses.
//!
//! A command's nonce is the id of the broker's request, so no table of pending commands is needed. The broker enforces
//! the timeout, and ignores a response that matches no request to this session.

use bytes::Bytes;
use skylark_core::ids::{Call, ConnId};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::wire::codes::Code as Remoting;
use skylark_core::wire::frame::Frames;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Admin, Lite, ProducerRequest, Request};
use skylark_core::wire::{encode, json};

use crate::proto::{
    Command, Message, NotifyUnsubscribeLiteCommand, PrintThreadStackTraceCommand, RecoverOrphanedTransactionCommand,
    ThreadStackTrace, VerifyMessageCommand,
};
use crate::transaction::TransactionId;
use crate::{Code, Host, Status, message, session};

/// Handles one remoting request frame that the broker sent to this session. Returns the framed command to write to the
/// newest stream. A request that does not become a command is answered through [`Host::respond`].
pub fn on_broker_request(host: &impl Host, mut frame: Vec<u8>) -> Option<Bytes> {
    let mut frames = Frames::new();
    let len = frame.len();
    frames.split(&mut frame, len).ok()?;
    let frame = frames.get(0, &frame).filter(|frame| !frame.is_response())?;
    let reply = match Request::decode(&frame) {
        Ok(Request::Admin(Admin::RunningInfo { stacks: false, .. })) => Reply::Body(running_info(host, None)),
        request => match request.and_then(|request| translate(host, request, frame.opaque())) {
            Ok(command) => return Some(super::encode(command)),
            Err(refusal) => Reply::Refused(refusal),
        },
    };
    if !frame.is_oneway() {
        respond(host, frame.opaque(), &reply);
    }
    None
}

fn translate(host: &impl Host, request: Request<'_>, request_id: i32) -> Result<Command, Refusal> {
    if !host.client(|state| state.has_stream) {
        let remark = "the gRPC client has no Telemetry stream to this broker; retry after it has resent its settings";
        return Err(Refusal::new(Remoting::SYSTEM_ERROR, remark));
    }
    let nonce = request_id.to_string();
    Ok(match request {
        Request::Producer(ProducerRequest::CheckTransaction { broker, offset, position, record, .. }) => {
            let transaction_id = TransactionId { broker: broker.unwrap_or_default(), offset, position }.to_string();
            let message = Some(convert(record.0)?);
            Command::RecoverOrphanedTransaction(RecoverOrphanedTransactionCommand { message, transaction_id })
        }
        Request::Admin(Admin::RunningInfo { .. }) => {
            Command::PrintThreadStackTrace(PrintThreadStackTraceCommand { nonce })
        }
        Request::Admin(Admin::ConsumeDirectly { record, .. }) => {
            Command::VerifyMessage(VerifyMessageCommand { nonce, message: Some(convert(record.0)?) })
        }
        Request::Lite(Lite::Unsubscribed { lite, .. }) => {
            Command::NotifyUnsubscribeLite(NotifyUnsubscribeLiteCommand { lite_topic: lite.into() })
        }
        _ => {
            return Err(Refusal::new(Remoting::REQUEST_CODE_NOT_SUPPORTED, "gRPC clients do not support this request"));
        }
    })
}

fn convert(record: &[u8]) -> Result<Message, Refusal> {
    let (record, _) =
        Record::parse(record).map_err(|_| Refusal::new(Remoting::SYSTEM_ERROR, "the record is corrupt"))?;
    Ok(message::from_record(&record))
}

pub(super) fn on_stack_trace(host: &impl Host, trace: ThreadStackTrace) {
    if let Ok(request_id) = trace.nonce.parse() {
        respond(host, request_id, &Reply::Body(running_info(host, trace.thread_stack_trace.as_deref())));
    }
}

pub(super) fn on_verified(host: &impl Host, nonce: &str, status: Option<Status>) {
    let (Ok(request_id), status) = (nonce.parse(), status.unwrap_or_default()) else { return };
    let result = |result| {
        let mut body = Vec::new();
        json::object(&mut body, |o| {
            o.bool("autoCommit", true);
            o.str("consumeResult", result);
            o.bool("order", false);
            o.str("remark", &status.message);
        });
        Reply::Body(body)
    };
    let reply = match status.code() {
        Code::Ok => result("CR_SUCCESS"),
        Code::FailedToConsumeMessage => result("CR_LATER"),
        _ => {
            let detail: String = status.message.chars().take(200).collect();
            let remark = format!("the gRPC client cannot verify a message: status {} {detail:?}", status.code);
            Reply::Refused(Refusal::new(Remoting::SYSTEM_ERROR, remark))
        }
    };
    respond(host, request_id, &reply);
}

/// Encodes a consumer's running info from the session's state. A gRPC consumer has no assigned queues.
fn running_info(host: &impl Host, stack_trace: Option<&str>) -> Vec<u8> {
    let consumer = host.client(|state| state.consumer.clone());
    let mut body = Vec::new();
    json::object(&mut body, |o| {
        if let Some(stack_trace) = stack_trace {
            o.str("jstack", stack_trace);
        }
        o.object("mqTable", |_| {});
        o.object("properties", |o| {
            o.str("PROP_CLIENT_VERSION", &host.metadata().version);
            if let Some(consumer) = &consumer {
                o.str("PROP_CONSUMER_START_TIMESTAMP", &consumer.joined_at.0.to_string());
                o.str("PROP_CONSUME_TYPE", consumer.consume_type());
            }
            o.str("language", session::language_name(session::language(host)));
            o.str("protocol", "gRPC");
        });
        o.list("subscriptionSet", consumer.iter().flat_map(|consumer| &consumer.subscriptions), |out, subscription| {
            json::object(out, |o| {
                o.str("expressionType", &subscription.expression_type);
                o.str("subString", &subscription.expression);
                o.strings("tagsSet", &subscription.tags);
                o.str("topic", &subscription.topic);
            });
        });
    });
    body
}

fn respond(host: &impl Host, request_id: i32, reply: &Reply<&[u8]>) {
    let mut frame = Vec::new();
    // The connection id is not part of the frame.
    encode::reply(&Call::new(ConnId(0), request_id), reply, &mut frame);
    host.respond(frame);
}
