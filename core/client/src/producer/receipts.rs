//! Handles the outcome of a combined request: reports its stored plain sends together, and passes every other send to the
//! rules for single requests.

use alloc::sync::Arc;
use core::net::SocketAddr;

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::combined::{self, Receipt, SendOutcome};
use skylark_core::wire::frame::{Frames, MAX_FRAME};
use skylark_core::wire::id::{offset_id, parse_offset_id};
use skylark_core::wire::reply::Dedup;
use skylark_core::wire::response::Response;

use super::combine::{COMBINED, CombinedRequest, Destination, Entry, PlainSend};
use super::{PendingSend, Producers};
use crate::error::{ClientError, ErrorKind};
use crate::message::{MessageQueue, SendResult, SendStatus};
use crate::{Client, Event, SendId};

/// The results of sends that a broker has acknowledged together. None has a recall handle or a deduplication outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipts {
    host: SocketAddr,
    destinations: Vec<Destination>,
    keys: String,
    key_len: usize,
    sends: Vec<StoredSend>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StoredSend {
    id: SendId,
    destination: u32,
    key_at: u32,
    receipt: Receipt,
}

impl Receipts {
    /// Iterates over the sends.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = SendId> {
        self.sends.iter().map(|send| send.id)
    }

    /// Returns the result of the send at `index` in [`Self::ids`].
    ///
    /// # Panics
    /// If `index` is out of range.
    pub fn result(&self, index: usize) -> SendResult {
        let StoredSend { destination, key_at, receipt, .. } = self.sends[index];
        let Destination { topic, broker, .. } = &self.destinations[destination as usize];
        let key = self.keys.get(key_at as usize..key_at as usize + self.key_len).unwrap_or_default();
        send_result(key.into(), (topic, broker), &self.host, &receipt)
    }

    /// Converts the receipts into one [`Event::Sent`] for each send.
    pub fn events(&self) -> impl Iterator<Item = Event> {
        self.ids().enumerate().map(|(index, id)| Event::Sent {
            id,
            result: Ok(Vec::from([self.result(index)])),
            recall_handle: String::new(),
            dedup: None,
        })
    }
}

#[inline]
fn send_result(
    message_id: String,
    (topic, broker): (&Arc<str>, &Arc<str>),
    host: &SocketAddr,
    receipt: &Receipt,
) -> SendResult {
    SendResult {
        status: SendStatus::SendOk,
        message_id,
        offset_message_id: offset_id(host, receipt.position),
        queue: MessageQueue { topic: topic.clone(), broker: broker.clone(), id: receipt.queue_id },
        offset: Some(receipt.queue_offset),
    }
}

impl Producers {
    pub(super) fn forget_plain(&mut self, plain: &PlainSend) {
        self.combiner.plain_sends -= 1;
        self.bytes -= plain.body_len as usize;
    }
}

impl Client {
    pub(crate) fn on_combined_response(&mut self, now: Now, number: u64, response: &Response<'_>) {
        let Some(request) = self.producers.combiner.sent.remove(&number) else { return };
        let host = response.field("msgId").and_then(parse_offset_id).map(|(host, _)| host);
        let is_traced = self.config.trace && response.field("TRACE_ON") != Some("false");
        let mut stored = Vec::with_capacity(request.entries.len());
        let mut body = response.body;
        for entry in &request.entries {
            match (combined::read_outcome(&mut body), host, &entry.plain) {
                (Some(SendOutcome::Stored(receipt)), Some(_), Some(plain)) if response.is_success() => {
                    self.producers.forget_plain(plain);
                    let destination = entry.destination as u32;
                    stored.push(StoredSend { id: entry.id, destination, key_at: plain.key_at, receipt });
                }
                (Some(SendOutcome::Stored(receipt)), Some(host), None) if response.is_success() => {
                    self.on_send_stored(now, entry.id, (&host, &receipt), is_traced);
                }
                (outcome, ..) => self.on_other_outcome(now, (&request, entry), outcome, response),
            }
        }
        let CombinedRequest { destinations, keys, opened_at, body, .. } = request;
        self.connections.spare_buffers.put(body);
        if let (Some(host), Some(first)) = (host, stored.first()) {
            let broker = &destinations[first.destination as usize].broker;
            let latency = now.mono.ms_since(opened_at);
            self.producers.faulty.record_success(now.mono, broker, latency, self.config.avoid_slow);
            let keys = String::from_utf8(keys).unwrap_or_default();
            let key_len = self.producers.keys.key_len();
            self.events.push_back(Event::Stored(Receipts { host, destinations, keys, key_len, sends: stored }));
        }
    }

    /// Completes a send that has a [`PendingSend`].
    fn on_send_stored(&mut self, now: Now, id: SendId, (host, receipt): (&SocketAddr, &Receipt), is_traced: bool) {
        self.record_success(now, id, receipt.is_deduplicated);
        let Some(send) = self.producers.sends.get_mut(&id) else { return };
        let (Some(queue), Some(key)) = (&send.queue, send.keys.pop()) else { return };
        send.in_flight = None;
        send.is_untraced = !is_traced;
        send.dedup = (receipt.is_deduplicated && send.dedup_hash.is_some()).then_some(Dedup::New);
        let result = send_result(key, (&queue.topic, &queue.broker), host, receipt);
        self.finish_send(now, id, Ok(Vec::from([result])));
    }

    /// Handles a send that has a response of its own, or that shares the failure of its request.
    #[cold]
    fn on_other_outcome(
        &mut self,
        now: Now,
        (request, entry): (&CombinedRequest, &Entry),
        outcome: Option<SendOutcome<'_>>,
        response: &Response<'_>,
    ) {
        self.promote(now, request, entry);
        if let Some(SendOutcome::Frame(bytes)) = outcome {
            let mut bytes = bytes.to_vec();
            let mut frames = Frames::new();
            if let Some(frame) = frames.split(&mut bytes, MAX_FRAME).ok().and_then(|_| frames.get(0, &bytes)) {
                return self.on_send_response(now, entry.id, &Response::from_frame(frame));
            }
        } else if !response.is_success() {
            return self.on_send_response(now, entry.id, response);
        }
        let reason = "the broker may have stored the message, but its response is malformed";
        self.finish_send(now, entry.id, Err(ClientError::new(ErrorKind::Malformed, reason)));
    }

    pub(crate) fn on_combined_failed(&mut self, now: Now, number: u64, error: &ClientError, was_sent: bool) {
        let Some(request) = self.producers.combiner.sent.remove(&number) else { return };
        for entry in &request.entries {
            self.promote(now, &request, entry);
            self.on_send_failed(now, entry.id, error.clone(), was_sent);
        }
    }

    /// Gives every plain send a [`PendingSend`], and abandons the combined requests.
    pub(crate) fn abandon_combined(&mut self, now: Now) {
        self.submit_combined();
        let sent = core::mem::take(&mut self.producers.combiner.sent);
        for request in sent.values() {
            request.entries.iter().for_each(|entry| self.promote(now, request, entry));
        }
    }

    /// Gives a plain send the [`PendingSend`] that it would have after its first attempt has started.
    fn promote(&mut self, now: Now, request: &CombinedRequest, entry: &Entry) {
        let Some(plain) = entry.plain else { return };
        let Some(Ok(message)) = combined::sends(&request.body[plain.at as usize..]).next() else { return };
        let Destination { group, topic, broker } = request.destinations[entry.destination].clone();
        let mut send = PendingSend::new(now, &self.config, group, topic.clone(), message.properties.into());
        let key = &request.keys[plain.key_at as usize..][..self.producers.keys.key_len()];
        send.keys.push(String::from_utf8(key.into()).unwrap_or_default());
        send.body = message.body.into();
        send.flag = message.flag;
        send.sys_flag = message.sys_flag;
        send.born = message.born_at;
        send.attempts_left = plain.attempts;
        send.deadline = plain.deadline;
        send.timeout = plain.timeout;
        send.is_combinable = true;
        send.in_flight = Some(COMBINED);
        send.sent_at = request.opened_at;
        send.queue = Some(MessageQueue { topic, broker, id: message.queue_id });
        self.producers.combiner.plain_sends -= 1;
        self.producers.sends.insert(entry.id, send);
    }
}
