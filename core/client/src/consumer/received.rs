//! The client's internal representation of received messages. All messages of one response share a [`Batch`], which
//! avoids an allocation per message. [`Message`] is the owned form that Rust applications receive.
//!
//! A batch is freed with its last message, so one unacked message keeps the bodies of its whole batch in memory. That
//! memory is bounded, because pulls stop at a fixed distance from the oldest unacked message, and because a message that
//! waits for a local redelivery is copied out of its batch.

use alloc::sync::Arc;
use core::fmt;
use core::net::SocketAddr;
use core::ops::{Deref, Range};

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::record::{self, properties};
use skylark_core::time::Unix;

use crate::message::{BodyError, BodyErrorKind, Message, MessageQueue, Properties, UNIQ_KEY, lite_offset};

/// The messages of one queue that arrived in one response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) queue: MessageQueue,
    pub(crate) envelopes: Vec<Envelope>,
    /// The concatenated bodies of all messages.
    pub(crate) bodies: Vec<u8>,
    /// The concatenated encoded properties of all messages.
    pub(crate) properties: String,
}

/// The fields of a received message other than its body and its properties.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The topic that the message was originally sent to, even if it was read from a retry topic.
    pub topic: Arc<str>,
    /// The offset in the queue that the message was read from.
    pub offset: u64,
    /// The physical offset in the broker's commit log.
    pub position: LogPos,
    /// The application-defined integer that the producer set.
    pub flag: i32,
    /// The time at which the producer created the message.
    pub born: Unix,
    /// The time at which the broker stored the message.
    pub stored: Unix,
    /// The producer's address.
    pub born_host: SocketAddr,
    /// The broker's address.
    pub store_host: SocketAddr,
    /// The reason the body could not be decompressed, if any. The body then holds the stored bytes.
    pub body_error: Option<BodyErrorKind>,
    /// The range of this message's body in [`Received::bodies`].
    pub body_range: Range<usize>,
    pub(crate) properties_range: Range<usize>,
    /// The size of the record in bytes, or 0 for a reply message, which arrives without a record.
    pub(crate) record_size: usize,
    /// The number of failed deliveries that the broker has recorded.
    pub(crate) stored_reconsume_times: i32,
}

/// A received message. It is cheap to clone and dereferences to its [`Envelope`].
#[derive(Clone, PartialEq, Eq)]
pub struct Received {
    batch: Arc<Batch>,
    index: usize,
    /// The number of previous failed deliveries, including local redeliveries by this client.
    pub reconsume_times: i32,
}

impl Batch {
    /// Creates an empty batch with capacity for `bytes` bytes of bodies.
    pub(crate) fn new(queue: MessageQueue, bytes: usize) -> Self {
        Self { queue, envelopes: Vec::new(), bodies: Vec::with_capacity(bytes), properties: String::new() }
    }

    /// Converts the batch into its messages, in order.
    pub(crate) fn into_messages(self) -> Vec<Received> {
        let batch = Arc::new(self);
        let mut messages = Vec::with_capacity(batch.envelopes.len());
        for (index, envelope) in batch.envelopes.iter().enumerate() {
            messages.push(Received { batch: batch.clone(), index, reconsume_times: envelope.stored_reconsume_times });
        }
        messages
    }
}

/// Prints only this message. A derived implementation would print the whole batch for each of its messages.
impl fmt::Debug for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_message().fmt(f)
    }
}

impl Deref for Received {
    type Target = Envelope;

    fn deref(&self) -> &Envelope {
        &self.batch.envelopes[self.index]
    }
}

impl Received {
    /// Returns whether two messages have their bodies in the same buffer.
    pub(crate) fn shares_batch(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.batch, &other.batch)
    }

    /// Returns how many of the earlier attempts do not count toward the retry limit.
    pub(crate) fn interruptions(&self) -> i32 {
        record::failure::interruptions(&self.queue().topic, self.properties()).unwrap_or(0)
    }

    /// Returns the queue that the message was read from.
    pub fn queue(&self) -> &MessageQueue {
        &self.batch.queue
    }

    /// Returns the concatenated bodies of all messages that arrived in the same response.
    pub fn bodies(&self) -> &[u8] {
        &self.batch.bodies
    }

    /// Returns the body, or the stored bytes if it could not be decompressed.
    pub(crate) fn body(&self) -> &[u8] {
        self.bodies().get(self.body_range.clone()).unwrap_or_default()
    }

    /// Returns all properties, in the format of [`Properties::text`].
    pub fn properties(&self) -> &str {
        self.batch.properties.get(self.properties_range.clone()).unwrap_or_default()
    }

    /// Returns the value of a property.
    pub fn property(&self, name: &str) -> Option<&str> {
        properties::get(self.properties(), name)
    }

    /// See [`Message::lite`].
    pub fn lite(&self) -> Option<&str> {
        self.property(properties::LITE_TOPIC)
    }

    /// See [`Message::lite_offset`].
    pub fn lite_offset(&self) -> Option<u64> {
        lite_offset(self.properties())
    }

    /// See [`Message::subject`].
    pub fn subject(&self) -> Option<&str> {
        self.property(properties::SUBJECT)
    }

    /// Returns the approximate number of bytes that this message occupies in memory.
    pub(crate) fn size(&self) -> usize {
        self.record_size.max(self.body_range.len())
    }

    /// Moves this message into a batch of its own, so that it does not keep other messages in memory.
    pub(crate) fn detach(&mut self) {
        let bodies = self.body().to_vec();
        let properties = self.properties().to_string();
        let envelope =
            Envelope { body_range: 0..bodies.len(), properties_range: 0..properties.len(), ..Envelope::clone(self) };
        let batch = Batch { queue: self.queue().clone(), envelopes: Vec::from([envelope]), bodies, properties };
        self.batch = Arc::new(batch);
        self.index = 0;
    }

    /// Returns the producer-assigned ID, or the broker-assigned ID if there is none.
    pub(crate) fn message_id(&self) -> String {
        self.property(UNIQ_KEY).map_or_else(|| self.offset_message_id(), ToString::to_string)
    }

    /// Returns the broker-assigned ID, which is empty for a reply message.
    pub(crate) fn offset_message_id(&self) -> String {
        let mut id = Vec::with_capacity(56);
        self.write_offset_message_id(&mut id);
        String::from_utf8(id).unwrap_or_default()
    }

    /// Appends the broker-assigned ID to `out` as ASCII.
    pub fn write_offset_message_id(&self, out: &mut Vec<u8>) {
        if self.record_size > 0 {
            record::write_offset_id(out, &self.store_host, self.position);
        }
    }

    /// Returns an owned copy that shares no buffer with other messages.
    pub fn to_message(&self) -> Message {
        let raw = self.body().to_vec();
        Message {
            topic: self.topic.clone(),
            queue: self.queue().clone(),
            offset: self.offset,
            position: self.position,
            message_id: self.message_id(),
            offset_message_id: self.offset_message_id(),
            body: match self.body_error {
                None => Ok(raw),
                Some(reason) => Err(BodyError { why: reason, raw }),
            },
            properties: Properties(self.properties().to_string()),
            flag: self.flag,
            born: self.born,
            stored: self.stored,
            born_host: self.born_host,
            store_host: self.store_host,
            reconsume_times: self.reconsume_times,
        }
    }
}
