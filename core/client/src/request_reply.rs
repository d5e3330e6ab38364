//! Request-reply messages and transaction checks: the requests that a broker sends to a producer.
//!
//! As in the Java client, a request message carries a correlation ID, the requester's client ID and a timeout. The
//! consumer sends its reply to the broker, which pushes it to the requester.

use alloc::sync::Arc;
use core::net::{Ipv4Addr, SocketAddr};

use skylark_core::ids::{ConnId, LogPos};
use skylark_core::machine::NoSlice;
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::ProducerRequest;
use skylark_core::wire::response::Response;

use super::consumer::received::Batch;
use super::message::{Message, MessageQueue, OutgoingMessage, REPLY};
use super::{Client, Event};

const CORRELATION_ID: &str = "CORRELATION_ID";
pub(super) const REPLY_TO_CLIENT: &str = "REPLY_TO_CLIENT";
const TTL: &str = "TTL";

/// Returns `true` if the response to a reply message says that the requester has disconnected.
pub(super) fn is_requester_gone(response: &Response<'_>) -> bool {
    response.reason() == Some(Reason::RequesterGone)
}

impl OutgoingMessage {
    /// Turns the message into a request with the correlation ID `id`. The reply is delivered to the client `client_id`
    /// as [`Event::Replied`]. `timeout` is in milliseconds.
    #[must_use]
    pub fn asks(self, id: &str, client_id: &str, timeout: u64) -> Self {
        let message = self.property(CORRELATION_ID, id).property(REPLY_TO_CLIENT, client_id);
        message.property(TTL, timeout.to_string())
    }
}

impl Message {
    /// Builds the reply to this message and returns it with the queue to send it to. Returns `None` if this message is
    /// not a request.
    pub fn answer(&self, body: impl Into<Vec<u8>>) -> Option<(OutgoingMessage, MessageQueue)> {
        let mut reply = OutgoingMessage::new(format!("{}_REPLY_TOPIC", self.properties.get("CLUSTER")?), body);
        for name in [CORRELATION_ID, REPLY_TO_CLIENT, TTL] {
            reply = reply.property(name, self.properties.get(name)?);
        }
        // The reply must go to the broker that stored the request, because the requester is connected to that broker.
        let queue = MessageQueue { topic: Arc::from(&*reply.topic), broker: self.queue.broker.clone(), id: 0 };
        Some((reply.property(REPLY, "1"), queue))
    }

    /// Returns the correlation ID of a request or reply message.
    pub fn correlation_id(&self) -> Option<&str> {
        self.properties.get(CORRELATION_ID)
    }
}

impl Client {
    /// Handles a broker's transaction check. `record` is the message as it will be stored if the transaction commits.
    pub(super) fn on_transaction_check(&mut self, conn: ConnId, record: &[u8]) -> Reply<NoSlice> {
        let batch = Record::parse(record).and_then(|(record, _)| {
            Batch::from_record(
                &record,
                self.queue_at(conn, record.topic, record.queue_id),
                self.config.max_decompressed,
            )
        });
        match batch {
            Ok(batch) => {
                for message in batch.into_messages() {
                    self.events.push_back(Event::TransactionCheck { message });
                }
                Reply::Done
            }
            Err(error) => Reply::Refused(Refusal::new(Code::SYSTEM_ERROR, error.to_string())),
        }
    }

    /// Handles the reply to a request message that this client sent.
    pub(super) fn on_push_reply(&mut self, conn: ConnId, reply: &ProducerRequest<'_>) -> Reply<NoSlice> {
        if let ProducerRequest::PushReply {
            topic,
            queue_id,
            sys_flag,
            born_at,
            flag,
            properties,
            stored_at,
            body,
            ..
        } = *reply
        {
            // The host addresses arrive as text. They are not needed for a reply, and parsing them would add 1 KB to
            // the wasm client.
            let unspecified_addr = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), 0);
            let fields = Record {
                bytes: &[],
                body_crc: 0,
                queue_id,
                flag,
                queue_offset: 0,
                position: LogPos(0),
                sys_flag,
                born_at,
                born_host: unspecified_addr,
                stored_at,
                store_host: unspecified_addr,
                reconsume_times: 0,
                prepared_offset: 0,
                body: body.0,
                topic,
                properties: properties.unwrap_or_default(),
            };
            let mut batch = Batch::new(self.queue_at(conn, topic, queue_id), 0);
            batch.add(&fields, self.config.max_decompressed);
            for message in batch.into_messages() {
                self.events.push_back(Event::Replied { message });
            }
        }
        Reply::Done
    }

    /// Returns the given queue of the broker at the other end of `conn`.
    fn queue_at(&self, conn: ConnId, topic: &str, id: i32) -> MessageQueue {
        let broker = self.connections.address_of(conn).and_then(|address| self.routes.name_of(address));
        MessageQueue { topic: Arc::from(topic), broker: broker.unwrap_or_default(), id }
    }
}
