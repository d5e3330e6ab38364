//! The response stream of ReceiveMessage: a status, the messages, and a delivery timestamp.
//!
//! Messages are converted as the driver asks for them, so a slow reader holds log slices instead of copies.

use alloc::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::record::{Record, sys_flag};
use skylark_core::time::Unix;
use skylark_core::wire::receipt_handle::Handle;
use skylark_core::wire::reply::Delivered;

use super::ack::retry_delay_ms;
use crate::proto::{
    Content, Digest, DigestType, Duration, Encoding, Language, Message, ReceiveMessageResponse, Resource,
};
use crate::{Code, Host, Status, frame, message, session};

/// Size at which a chunk ends.
const CHUNK_BYTES: usize = 64 << 10;
/// The largest gRPC message that the Node.js, C# and Rust clients accept. A larger one fails their whole receive.
const CLIENT_LIMIT: usize = 4 << 20;
/// An uncompressed record of at most this size is certain to stay below [`CLIENT_LIMIT`].
const SAFE_RECORD_BYTES: usize = CLIENT_LIMIT - (512 << 10);

/// The messages that one receive got from the broker.
#[derive(Debug)]
pub(super) struct Batch<L> {
    pub broker: String,
    pub group: String,
    /// The topic as the client named it, with its namespace.
    pub topic: Resource,
    pub invisible_ms: i64,
    pub is_renewed: bool,
    pub delivered: Delivered<L>,
}

impl<L: AsRef<[u8]>> Batch<L> {
    fn len(&self) -> usize {
        self.delivered.messages.len()
    }

    fn handle(&self, index: usize) -> Option<Handle<'_>> {
        let message = self.delivered.messages.get(index)?;
        let popped_at = self.delivered.popped_at;
        Some(Handle { is_renewed: self.is_renewed, ..Handle::new(&self.broker, message, popped_at, self.invisible_ms) })
    }

    fn record(&self, index: usize) -> Option<Record<'_>> {
        Record::parse(self.delivered.slices.get(index)?.as_ref()).ok().map(|(record, _)| record)
    }

    /// Converts a message. Returns `None` if its record is malformed, which the broker has already ruled out.
    fn message(&self, index: usize) -> Option<Message> {
        let record = self.record(index)?;
        let handle = self.handle(index)?;
        let mut message = message::from_record(&record);
        // Clients repeat this topic in their acks.
        message.topic = Some(self.topic.clone());
        let system = message.system_properties.get_or_insert_default();
        system.receipt_handle = Some(handle.to_string());
        system.delivery_attempt = Some(handle.attempt);
        system.invisible_duration = Some(Duration::from_ms(self.invisible_ms));
        system.queue_id = handle.queue_id;
        system.queue_offset = Some(handle.offset);
        Some(message)
    }

    /// Ends a delivery as a failed attempt, so that the group's retry policy applies.
    fn fail(&self, host: &impl Host, handle: &Handle<'_>, report: &str) {
        let max_ms = host.view(|view| view.limits().max_delay_ms);
        let delay_ms = retry_delay_ms(host, &self.group, handle.attempt).min(max_ms);
        host.notify(handle.change_invisible(&self.group, &self.topic.name, delay_ms, Some(report)));
    }

    /// Returns the reason why the body of the message at `index` cannot be decompressed, if any.
    fn body_error(&self, index: usize) -> Option<String> {
        let record = self.record(index).filter(|record| record.sys_flag & sys_flag::COMPRESSED != 0)?;
        message::from_record(&record).user_properties.remove(message::BODY_ERROR)
    }

    /// Returns the message at `index` if it exceeds [`CLIENT_LIMIT`].
    fn oversized(&self, index: usize) -> Option<Message> {
        let record = self.record(index)?;
        let is_safe = record.bytes.len() <= SAFE_RECORD_BYTES && record.sys_flag & sys_flag::COMPRESSED == 0;
        if is_safe { None } else { self.message(index).filter(|message| !fits(message)) }
    }
}

/// The special treatment of a message that the client cannot receive as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Treatment {
    Compress,
    Withhold,
}

/// The response to one ReceiveMessage call. It yields chunks of framed messages.
#[derive(Debug)]
pub struct Received<L> {
    /// The status, until it has been yielded.
    status: Option<Status>,
    batch: Option<Batch<L>>,
    special: BTreeMap<usize, Treatment>,
    next: usize,
    /// The delivery timestamp, until it has been yielded.
    sent_at: Option<Unix>,
}

impl<L: AsRef<[u8]>> Received<L> {
    pub(super) fn failed(status: Status, now: Unix) -> Self {
        Self { status: Some(status), batch: None, special: BTreeMap::new(), next: 0, sent_at: Some(now) }
    }

    pub(super) fn new(host: &impl Host, batch: Batch<L>) -> Self {
        let language = session::language(host);
        let mut special = BTreeMap::new();
        let mut refusal = None;
        for index in 0..batch.len() {
            let (code, reason) = match language {
                Language::NodeJs | Language::DotNet | Language::Rust => {
                    let Some(message) = batch.oversized(index) else { continue };
                    // The Rust client cannot decompress a body.
                    if language != Language::Rust && fits(&compress(message)) {
                        special.insert(index, Treatment::Compress);
                        continue;
                    }
                    let reason = format!(
                        "it exceeds this client's receive limit of {CLIENT_LIMIT} bytes; consume it with the Java, Go or \
                         Python client, or lower maxMessageSize"
                    );
                    (Code::MessageBodyTooLarge, reason)
                }
                // The C++ client crashes on the digest that marks a corrupt body.
                Language::Cpp => {
                    let Some(reason) = batch.body_error(index) else { continue };
                    (Code::MessageCorrupted, reason)
                }
                _ => break,
            };
            // Count a failed attempt, so that the message reaches another consumer or the dead-letter topic.
            batch.handle(index).inspect(|handle| batch.fail(host, handle, &Cause::Invalid.report(&reason)));
            special.insert(index, Treatment::Withhold);
            refusal = Some(Status::new(code, format!("a message will be retried and then dead-lettered: {reason}")));
        }
        let has_message = special.values().filter(|it| **it == Treatment::Withhold).count() < batch.len();
        let status = refusal.filter(|_| !has_message).unwrap_or_else(Status::ok);
        Self { status: Some(status), batch: Some(batch), special, next: 0, sent_at: Some(host.now().wall) }
    }

    /// Makes all messages of this response available again at once, without counting an attempt. The driver calls this
    /// if the client did not get the complete response.
    pub fn abandon(&self, host: &impl Host) {
        self.return_messages(host, None);
    }

    /// Like [`Self::abandon`], for a response that is too large for the client's link. The largest message counts a
    /// failed attempt, because it would otherwise be resent forever and hold up the others. Returns the consumer group
    /// and that message's stored size.
    pub fn abandon_as_too_slow(&self, host: &impl Host) -> Option<(&str, usize)> {
        let batch = self.batch.as_ref()?;
        let sizes = self.sent().filter_map(|index| Some((batch.delivered.slices.get(index)?.as_ref().len(), index)));
        let (size, largest) = sizes.max()?;
        self.return_messages(host, Some(largest));
        Some((&batch.group, size))
    }

    /// Returns the indexes of the messages that the response contains.
    fn sent(&self) -> impl Iterator<Item = usize> {
        let len = self.batch.as_ref().map_or(0, Batch::len);
        (0..len).filter(|index| self.special.get(index) != Some(&Treatment::Withhold))
    }

    fn return_messages(&self, host: &impl Host, failed: Option<usize>) {
        let Some(batch) = &self.batch else { return };
        for (index, handle) in self.sent().filter_map(|index| Some((index, batch.handle(index)?))) {
            if failed == Some(index) {
                batch.fail(host, &handle, &Cause::Expired.report("the download exceeded the client's request timeout"));
            } else {
                host.notify(handle.change_invisible(&batch.group, &batch.topic.name, 0, None));
            }
        }
    }

    fn next_content(&mut self) -> Option<Content> {
        if let Some(status) = self.status.take() {
            return Some(Content::Status(status));
        }
        while let Some(batch) = self.batch.as_ref().filter(|batch| self.next < batch.len()) {
            let message = match self.special.get(&self.next) {
                None => batch.message(self.next),
                Some(Treatment::Compress) => batch.message(self.next).map(compress),
                Some(Treatment::Withhold) => None,
            };
            self.next += 1;
            if let Some(message) = message {
                return Some(Content::Message(message));
            }
        }
        self.sent_at.take().map(|at| Content::DeliveryTimestamp(at.into()))
    }
}

impl<L: AsRef<[u8]>> Iterator for Received<L> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES
            && let Some(content) = self.next_content()
        {
            frame::encode_into(&ReceiveMessageResponse { content: Some(content) }, &mut chunk);
        }
        (!chunk.is_empty()).then(|| chunk.into())
    }
}

/// Returns whether the response that carries `message` stays within [`CLIENT_LIMIT`].
fn fits(message: &Message) -> bool {
    let len = message.encoded_len();
    1 + prost::length_delimiter_len(len) + len <= CLIENT_LIMIT
}

/// Compresses the body with gzip.
fn compress(mut message: Message) -> Message {
    const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    // A corrupt body must keep the digest that marks it.
    if !message.user_properties.contains_key(message::BODY_ERROR) {
        let system = message.system_properties.get_or_insert_default();
        let crc = crc32fast::hash(&message.body);
        let len = message.body.len() as u32;
        let deflated = miniz_oxide::deflate::compress_to_vec(&message.body, 1);
        message.body = [&HEADER[..], &deflated, &crc.to_le_bytes(), &len.to_le_bytes()].concat().into();
        system.set_body_encoding(Encoding::Gzip);
        system.body_digest = Some(Digest { kind: DigestType::Md5.into(), checksum: message::md5_hex(&message.body) });
    }
    message
}
