//! The keys with which a broker recognizes a repeated send, and a consumer a message that it has already processed.

use super::message::{DEDUP, Message, OutgoingMessage};
use skylark_core::prelude::*;

/// The property that holds the key. The npm package uses the same one.
const IDEMPOTENCY_KEY: &str = "IDEMPOTENCY_KEY";

impl OutgoingMessage {
    /// Makes the send safe to repeat. If the same sender has sent this key to the topic within the broker's
    /// `dedupWindowMs`, the send returns the first result and stores nothing. The key has 1 to 255 bytes.
    #[must_use]
    pub fn dedup_key(self, key: impl Into<String>) -> Self {
        self.property(DEDUP, key)
    }

    /// Sets the key that [`Message::idempotency_key`] returns. The broker ignores this key, so prefer
    /// [`Self::dedup_key`].
    #[must_use]
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        self.property(IDEMPOTENCY_KEY, key)
    }
}

impl Message {
    /// Returns the key that the sender set with [`OutgoingMessage::dedup_key`] or the HTTP header `Idempotency-Key`.
    pub fn dedup_key(&self) -> Option<&str> {
        self.properties.get(skylark_core::record::properties::DEDUP_KEY)
    }

    /// Returns the key that the producer set with [`OutgoingMessage::idempotency_key`], or else the message ID.
    pub fn idempotency_key(&self) -> &str {
        self.properties.get(IDEMPOTENCY_KEY).unwrap_or(&self.message_id)
    }
}
