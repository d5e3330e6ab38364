//! Explicit batches: several messages that one request stores together.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::record::batch;
use skylark_core::record::properties::{LITE_TOPIC, PRIORITY};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Lane, Request};
use skylark_core::wire::response::Response;

use super::PendingSend;
use super::order::LiteTarget;
use super::select_queue::sharding_hash;
use crate::connections::Urgency;
use crate::error::{ClientError, ErrorKind};
use crate::message::{self, DEDUP, DELAY, MessageQueue, OutgoingMessage, REPLY, RETRY_PREFIX, WAIT, check_message};
use crate::{Client, Purpose, SendId, SendOptions};

impl Client {
    /// Starts sending several messages of one topic in one request. The broker stores all of them or none.
    ///
    /// # Errors
    /// As for [`Self::send`]. Also fails if the messages differ in topic, `WAIT`, sharding key or lite topic, are
    /// delayed, compressed or addressed to a retry topic, or together exceed `max_message_size`. Apache's broker
    /// takes no batch with a lite topic or a priority, which the result reports.
    pub fn send_batch(
        &mut self,
        now: Now,
        group: &str,
        messages: &[OutgoingMessage],
        options: &SendOptions,
    ) -> Result<SendId, ClientError> {
        let Some(first) = messages.first() else {
            return Err(ClientError::usage("the batch is empty; add at least one message"));
        };
        let topic = first.topic.clone();
        let wait = first.properties.get(WAIT).cloned();
        let hash = sharding_hash(first);
        if topic.starts_with(RETRY_PREFIX) {
            return Err(ClientError::usage("cannot send a batch to a retry topic; send the messages separately"));
        }
        let lite = first.properties.get(LITE_TOPIC);
        let mut body = Vec::new();
        let mut keys = Vec::with_capacity(messages.len());
        for message in messages {
            check_message(message, self.config.max_message_size)?;
            if message.sys_flag() != 0 || [REPLY, DEDUP].iter().any(|name| message.properties.contains_key(*name)) {
                return Err(ClientError::usage(
                    "a batch cannot contain a compressed, transactional or reply message, or one with a deduplication key; send it separately",
                ));
            }
        }
        for message in messages {
            if message.topic != topic || message.properties.get(WAIT) != wait.as_ref() {
                return Err(ClientError::usage(
                    "all messages in a batch must have the same topic and the same WAIT (waitStoreMsgOK) property; send messages that differ in separate batches",
                ));
            }
            if sharding_hash(message) != hash || message.properties.get(LITE_TOPIC) != lite {
                return Err(ClientError::usage(
                    "all messages in a batch must have the same sharding key and lite topic; send one batch for each",
                ));
            }
            if message.properties.keys().any(|name| name == DELAY || name.starts_with("TIMER_")) {
                return Err(ClientError::usage("a batch cannot contain a delayed message; send it separately"));
            }
            let key = self.producers.keys.next(now);
            let properties = message::property_string(message, &key)?;
            let entry = batch::BatchEntry { flag: message.flag, body: &message.body, properties: &properties };
            batch::write(&entry, &mut body);
            if body.len() > self.config.max_message_size {
                let max = self.config.max_message_size;
                let reason = format!("the batch exceeds {max} bytes; send fewer messages per batch");
                return Err(ClientError::new(ErrorKind::BatchTooLarge, reason));
            }
            keys.push(key);
        }
        let mut outer = OutgoingMessage::new(topic.as_str(), "-");
        if let Some(wait) = wait {
            outer.properties.insert(WAIT.to_string(), wait);
        }
        if let Some(name) = lite {
            outer = outer.lite(name);
        }
        // Up to 5.3.3, Apache's broker would give every message the ID in the header.
        let properties = message::property_string(&outer, "")?;
        let mut send = PendingSend::new(now, &self.config, self.producers.group(group), Arc::from(topic), properties);
        send.body = body;
        send.keys = keys;
        send.hash = hash;
        send.batch = true;
        send.needs_skylark = lite.is_some() || messages.iter().any(|message| message.properties.contains_key(PRIORITY));
        send.lite = LiteTarget::of(first);
        self.start_send(now, send, options)
    }

    /// Asks a broker whether it is Skylark's, before a batch that only such a broker stores correctly. Apache's broker
    /// has no lanes.
    pub(super) fn identify_broker(&mut self, now: Now, id: SendId, queue: MessageQueue, address: &str) {
        let Some(send) = self.producers.sends.get_mut(&id) else { return };
        let request = Request::Lane(Lane::Read { topic: &send.topic, lane: "probe", from: 0, max: 1 });
        let timeout = send.deadline.ms_since(now.mono) + 1;
        let purpose = Purpose::IdentifyBroker(id, queue.broker.clone());
        self.connections.send_request(
            now.mono,
            &mut self.timers,
            address,
            &request,
            false,
            timeout,
            Urgency::Now,
            purpose,
        );
        send.queue = Some(queue);
    }

    pub(crate) fn on_identify_failed(&mut self, now: Now, id: SendId, error: ClientError) {
        // Another such request may have succeeded meanwhile.
        if self.producers.sends.get(&id).is_some_and(|send| send.in_flight.is_none()) {
            self.on_send_failed(now, id, error, false);
        }
    }

    pub(crate) fn on_identify_response(&mut self, now: Now, id: SendId, broker: Arc<str>, response: &Response<'_>) {
        if response.code == Code::REQUEST_CODE_NOT_SUPPORTED {
            let reason = format!(
                "broker '{broker}' is Apache's, which ignores the lite topic and the priority in a batch; send the messages separately"
            );
            return self.finish_send(now, id, Err(ClientError::new(ErrorKind::Refused(response.code), reason)));
        }
        self.producers.skylark_brokers.insert(broker);
        self.try_send(now, id);
    }
}
