//! Delivers the client's events to JavaScript, through the callbacks that the npm package provides.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::slice;
use std::sync::Arc;

use js_sys::Array;
use skylark_client_core::{
    AdminResponse, BodyErrorKind, ConsumerId, Envelope, Event, MessageQueue, Received, SendResult,
};
use wasm_bindgen::prelude::*;

use super::queue_ids::QueueIds;
use super::{call_id, to_js_error};
use crate::convert::error_message;
use crate::field_writer::FieldWriter;
use crate::{admin, driver};

#[wasm_bindgen]
extern "C" {
    /// The callbacks that the npm package provides. See `Host` in `client.d.ts`.
    #[wasm_bindgen(typescript_type = "object")]
    pub type Host;
    #[wasm_bindgen(method, catch)]
    fn dial(this: &Host, address: &str) -> Result<JsValue, JsValue>;
    #[wasm_bindgen(method)]
    fn flush(this: &Host);
    #[wasm_bindgen(method, js_name = turnLater)]
    fn turn_later(this: &Host);
    #[wasm_bindgen(method, js_name = deferTimer)]
    fn defer_timer(this: &Host) -> bool;
    #[wasm_bindgen(method)]
    fn queue(this: &Host, queue: f64, topic: &str, broker: &str, id: i32);
    #[wasm_bindgen(method, js_name = forgetQueue)]
    fn forget_queue(this: &Host, consumer: u32, queue: f64);
    #[wasm_bindgen(method, js_name = tokenNeeded)]
    fn token_needed(this: &Host);
    #[wasm_bindgen(method, js_name = tokenFailed)]
    fn token_failed(this: &Host, failure: JsValue);
    #[wasm_bindgen(method)]
    fn sent(this: &Host, texts: &[u8], numbers: &[f64]);
    #[wasm_bindgen(method, js_name = sendFailed)]
    fn send_failed(this: &Host, call: f64, failure: JsValue);
    #[wasm_bindgen(method, js_name = laneResponded)]
    fn lane_responded(this: &Host, call: f64, body: &[u8]);
    #[wasm_bindgen(method)]
    fn answered(this: &Host, call: f64, texts: &[u8], numbers: &[f64]);
    #[wasm_bindgen(method, js_name = askFailed)]
    fn ask_failed(this: &Host, call: f64, failure: JsValue);
    #[wasm_bindgen(method)]
    fn messages(this: &Host, consumer: u32, queue: f64, texts: &[u8], numbers: &[f64], bodies: &[u8]);
    #[wasm_bindgen(method)]
    fn allocate(this: &Host, consumer: u32, queues: &[f64], members: Vec<String>);
    #[wasm_bindgen(method)]
    fn assigned(this: &Host, consumer: u32, topics: Array, brokers: Array, queues: Array);
    #[wasm_bindgen(method)]
    fn trouble(this: &Host, consumer: u32, failure: JsValue);
    #[wasm_bindgen(method)]
    fn recovered(this: &Host, consumer: u32);
    #[wasm_bindgen(method)]
    fn revoking(this: &Host, consumer: u32, queue: f64);
    #[wasm_bindgen(method)]
    fn lost(this: &Host, consumer: u32, queue: f64);
    #[wasm_bindgen(method)]
    fn gap(this: &Host, consumer: u32, queue: f64, from: f64, to: f64);
    #[wasm_bindgen(method, js_name = leaseLost)]
    fn lease_lost(this: &Host, consumer: u32, queue: f64, offset: f64, is_skipped: bool);

    #[wasm_bindgen(method)]
    fn warn(this: &Host, text: &str);

    #[wasm_bindgen(method, js_name = liteRevoked)]
    fn lite_revoked(this: &Host, consumer: u32, name: &str);
    #[wasm_bindgen(method)]
    fn unsubscribed(this: &Host, consumer: u32);
    #[wasm_bindgen(method)]
    fn closed(this: &Host);
}

/// Pseudo consumer id for messages found by a query.
const QUERY: u32 = u32::MAX;
/// Reserved consumer id that marks a message passed to JavaScript as the reply in a request-reply exchange.
const REPLIES: u32 = u32::MAX - 1;
/// Pseudo consumer id for transaction checks. The client passes the half message to JavaScript under this id.
const CHECKS: u32 = u32::MAX - 2;
/// The call id of a token refresh. The ids of admin calls start at 1.
const REFRESH_CALL: f64 = 0.0;

/// The callbacks into the npm package, and the numeric ids by which JavaScript refers to queues.
pub(super) struct JsHost {
    pub(super) host: Host,
    pub(super) queues: RefCell<QueueIds>,
}

impl driver::Host<Event> for JsHost {
    fn dial(&self, address: &str) -> Result<JsValue, String> {
        self.host.dial(address).map_err(|error| error_message(&error))
    }

    fn flush_commands(&self) {
        self.host.flush();
    }

    fn schedule_iteration(&self) {
        self.host.turn_later();
    }

    fn defer_timer(&self) -> bool {
        self.host.defer_timer()
    }

    fn deliver(&self, events: Vec<Event>) {
        let mut sent = FieldWriter::default();
        for event in events {
            if let Event::Sent { id, result: Ok(results), recall_handle, dedup } = &event {
                sent.number(call_id(*id));
                sent.each(results, |sent, result| {
                    self.write_send_result(sent, result);
                    sent.text(recall_handle);
                    sent.number(dedup.map_or(0, |dedup| dedup as u8));
                });
            } else if let Event::Stored(receipts) = &event {
                for (index, id) in receipts.ids().enumerate() {
                    sent.number(call_id(id));
                    sent.each(&[receipts.result(index)], |sent, result| {
                        self.write_send_result(sent, result);
                        sent.text("");
                        sent.number(0);
                    });
                }
            } else {
                self.emit(event);
            }
        }
        if !sent.numbers.is_empty() {
            self.host.sent(&sent.texts, &sent.numbers);
        }
    }
}

impl JsHost {
    /// Returns the numeric id of `queue`. For a new queue, assigns an id and reports the queue to JavaScript.
    fn queue_id(&self, consumer: ConsumerId, queue: &MessageQueue) -> f64 {
        let mut queues = self.queues.borrow_mut();
        if let Some(queue_id) = queues.id(consumer, queue) {
            return queue_id as f64;
        }
        let queue_id = queues.insert(consumer, queue) as f64;
        drop(queues);
        self.host.queue(queue_id, &queue.topic, &queue.broker, queue.id);
        queue_id
    }

    /// Returns the queue that has a numeric id, unless the id was removed.
    pub(super) fn queue(&self, queue_id: f64) -> Option<MessageQueue> {
        self.queues.borrow().queue(queue_id as u64).cloned()
    }

    /// Handles the end of a delivery, after which a member of a lite group no longer needs the queue's id.
    pub(super) fn on_settled(&self, consumer: u32, queue_id: f64) {
        let is_removed = self.queues.borrow_mut().on_settled(queue_id as u64);
        if is_removed {
            self.host.forget_queue(consumer, queue_id);
        }
    }

    fn write_send_result(&self, writer: &mut FieldWriter, result: &SendResult) {
        let SendResult { message_id, offset_message_id, queue, offset, .. } = result;
        let offset = offset.map_or(-1.0, |offset| offset as f64);
        let queue = self.queue_id(ConsumerId::KEYS, queue);
        writer.numbers.extend_from_slice(&[queue, offset]);
        writer.text(message_id);
        writer.text(offset_message_id);
    }

    /// Delivers a batch of messages to JavaScript in one call.
    fn emit_messages(&self, consumer: u32, batch: &[Received]) {
        let Some(last) = batch.last() else { return };
        let mut writer = FieldWriter::default();
        let mut previous_envelope: Option<&Envelope> = None;
        for message in batch {
            let envelope: &Envelope = message;
            let Envelope { topic, offset, born, stored, born_host, store_host, body_error, body_range, .. } = envelope;
            // Omit the topic and hosts if they match the previous message's, because formatting an address is slow.
            let same_as_previous = previous_envelope.replace(envelope).is_some_and(|previous| {
                Arc::ptr_eq(&previous.topic, topic)
                    && previous.born_host == *born_host
                    && previous.store_host == *store_host
                    && previous.body_error == *body_error
            });
            writer.number(same_as_previous);
            if !same_as_previous {
                writer.text(topic);
                writer.text(&format_address(born_host));
                writer.text(&format_address(store_host));
                writer.text(&body_error.map_or_default(describe_body));
            }
            let times = message.reconsume_times;
            let start = body_range.start;
            let len = body_range.len();
            writer.numbers.extend_from_slice(&[
                *offset as f64,
                born.0 as f64,
                stored.0 as f64,
                times.into(),
                start as f64,
                len as f64,
            ]);
            writer.ascii(|out| message.write_offset_message_id(out));
            writer.text(message.properties());
        }
        let bodies = last.bodies().get(..last.body_range.end).unwrap_or_default();
        let queue = self.queue_id(ConsumerId(consumer), last.queue());
        self.host.messages(consumer, queue, &writer.texts, &writer.numbers, bodies);
    }

    fn emit(&self, event: Event) {
        let host = &self.host;
        match event {
            Event::Sent { id, result: Err(error), .. } => host.send_failed(call_id(id), to_js_error(&error)),
            Event::Lane { id, body } => host.lane_responded(call_id(id), &body),
            Event::Messages { consumer, batch, .. } => self.emit_messages(consumer.0, &batch),
            Event::Replied { message } => self.emit_messages(REPLIES, &[message]),
            Event::TransactionCheck { message } => self.emit_messages(CHECKS, &[message]),
            Event::Allocate { consumer, queues, members } => {
                let queues: Vec<f64> = queues.iter().map(|queue| self.queue_id(consumer, queue)).collect();
                host.allocate(consumer.0, &queues, members);
            }
            Event::Assigned { consumer, queues } => {
                let topics = queues.iter().map(|queue| JsValue::from(&*queue.topic)).collect();
                let brokers = queues.iter().map(|queue| JsValue::from(&*queue.broker)).collect();
                host.assigned(
                    consumer.0,
                    topics,
                    brokers,
                    queues.iter().map(|queue| JsValue::from(queue.id)).collect(),
                );
            }
            Event::ConsumerError { consumer, error } => host.trouble(consumer.0, to_js_error(&error)),
            Event::ConsumerRecovered { consumer } => host.recovered(consumer.0),
            Event::Revoking { consumer, queue } => host.revoking(consumer.0, self.queue_id(consumer, &queue)),
            Event::QueueLost { consumer, queue } => {
                let queue = self.queue_id(consumer, &queue);
                host.lost(consumer.0, queue);
                self.on_settled(consumer.0, queue);
            }
            Event::LeaseLost { consumer, queue, offset, is_skipped } => {
                host.lease_lost(consumer.0, self.queue_id(consumer, &queue), offset as f64, is_skipped);
            }
            Event::Warning { text, .. } => host.warn(&text),
            Event::Gap { consumer, gap } => {
                host.gap(consumer.0, self.queue_id(consumer, &gap.queue), gap.from as f64, gap.to as f64);
            }
            Event::LiteUnsubscribed { consumer, name } => host.lite_revoked(consumer.0, &name),
            Event::Unsubscribed { consumer } => {
                host.unsubscribed(consumer.0);
                let unused = self.queues.borrow_mut().remove_consumer(consumer);
                for queue in unused {
                    host.forget_queue(consumer.0, queue as f64);
                }
            }
            Event::TokenRefreshed { result: Ok(()) } => host.answered(REFRESH_CALL, &[], &[]),
            Event::TokenRefreshed { result: Err(error) } => host.ask_failed(REFRESH_CALL, to_js_error(&error)),
            Event::TokenNeeded => host.token_needed(),
            Event::TokenError { error } => host.token_failed(to_js_error(&error)),
            Event::Admin { id, result: Ok(AdminResponse::Messages(found)) } => {
                for message in &found {
                    self.emit_messages(QUERY, slice::from_ref(message));
                }
                host.answered(id.0 as f64, &[], &[]);
            }
            Event::Admin { id, result: Ok(response) } => {
                let FieldWriter { texts, numbers } = admin::response(&response);
                host.answered(id.0 as f64, &texts, &numbers);
            }
            Event::Admin { id, result: Err(error) } => host.ask_failed(id.0 as f64, to_js_error(&error)),
            Event::Closed => host.closed(),
            _ => {}
        }
    }
}

/// Returns the name of the codec with which JavaScript must decompress a body, or else why the body is unreadable.
fn describe_body(error: BodyErrorKind) -> String {
    match error {
        BodyErrorKind::Lz4 => "LZ4".into(),
        BodyErrorKind::Zstd => "ZSTD".into(),
        BodyErrorKind::TooLarge { max } => format!("the decompressed body exceeds {max} bytes; send smaller messages"),
        _ => error.to_string(),
    }
}

/// Formats a socket address. IPv6 addresses are left uncompressed for the npm package to shorten, because the standard
/// library's formatter would add 2 KB to the download.
fn format_address(host: &SocketAddr) -> String {
    let mut text = String::new();
    match host.ip() {
        IpAddr::V4(ip) => {
            for part in ip.octets() {
                let _ = write!(text, "{part}.");
            }
        }
        IpAddr::V6(ip) => {
            text.push('[');
            for part in ip.segments() {
                let _ = write!(text, "{part:x}:");
            }
        }
    }
    text.pop();
    let _ = write!(text, "{}:{}", if host.is_ipv6() { "]" } else { "" }, host.port());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_formatted() {
        for text in ["10.0.0.2:10911", "[2001:db8:0:0:0:0:0:1]:80"] {
            assert_eq!(format_address(&text.parse().unwrap()), text);
        }
    }
}
