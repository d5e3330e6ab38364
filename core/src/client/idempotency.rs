//! Idempotency keys, with which a consumer recognizes a message that it has already processed.

use alloc::string::String;

use super::message::{Message, OutgoingMessage};

/// The property that holds the key. The npm package uses the same one.
const IDEMPOTENCY_KEY: &str = "IDEMPOTENCY_KEY";

impl OutgoingMessage {
    /// Sets the key that [`Message::idempotency_key`] returns. Use the same key each time the application sends the
    /// same message. The broker does not remove duplicates; a consumer does, by storing the keys that it has processed.
    #[must_use]
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        self.property(IDEMPOTENCY_KEY, key)
    }
}

impl Message {
    /// Returns the key that the producer set with [`OutgoingMessage::idempotency_key`], or else the message ID.
    pub fn idempotency_key(&self) -> &str {
        self.properties.get(IDEMPOTENCY_KEY).unwrap_or(&self.message_id)
    }
}
