//! The reason that a dead letter records, and the form in which a client reports it.

use crate::prelude::*;

/// The property of a dead letter that has the name of its [`Cause`]. It is missing if a restart erased the cause.
pub const DLQ_CAUSE: &str = "DLQ_CAUSE";
/// The property of a dead letter that has the id or the address of its last consumer.
pub const DLQ_CONSUMER: &str = "DLQ_CONSUMER";
/// The property of a dead letter that has its last consumer's error text.
pub const DLQ_ERROR: &str = "DLQ_ERROR";
/// The property of a moved dead letter that has its store time on the first broker, in Unix ms.
pub const DLQ_TIME: &str = "DLQ_TIME";
/// Maximum length of a consumer id or an error text in a dead letter, in bytes.
pub const MAX_TEXT: usize = 512;

/// The property of a retry that counts the attempts which ended without an outcome, possibly because of another message.
/// They are part of its retry count, but do not use up its retries.
pub const INTERRUPTIONS: &str = "INTERRUPTIONS";
/// The number of interruptions after which Skylark's clients process a message only alone.
pub const ISOLATE_AFTER: i32 = 2;

/// Returns the [`INTERRUPTIONS`] of a record in `topic`. Only a retry is trusted, because a producer can set any property.
pub fn interruptions(topic: &str, properties: &str) -> Option<i32> {
    let count = topic.starts_with("%RETRY%").then(|| super::properties::get(properties, INTERRUPTIONS))??;
    count.parse().ok().filter(|count| *count >= 0)
}

crate::named_enum! {
    /// The way in which a delivery failed.
    pub enum Cause {
        /// The consumer reported a failure.
        Handler = "handler",
        /// The invisible time ended without an ack.
        Expired = "expired",
        /// The consumer cannot decode or receive the message.
        Invalid = "invalid",
        /// The consumer disconnected while it held the message.
        Disconnected = "disconnected",
        /// An operator skipped the message.
        Skipped = "skipped",
    }
}

impl Cause {
    /// Returns whether the consumer itself has reported the failure.
    pub const fn is_reported(self) -> bool {
        matches!(self, Self::Handler | Self::Invalid)
    }

    /// Returns the value of a request's `failure` field.
    pub fn report(self, error: &str) -> String {
        format!("{}:{}", self.name(), bounded(error))
    }

    /// Returns the cause and the error text in a `failure` field. Apache's clients send none.
    pub fn parse_report(report: Option<&str>) -> (Self, &str) {
        let report = report.unwrap_or_default();
        let (name, error) = report.split_once(':').unwrap_or((report, ""));
        let cause = [Self::Expired, Self::Invalid].into_iter().find(|cause| cause.name() == name);
        (cause.unwrap_or(Self::Handler), error)
    }
}

/// Returns at most [`MAX_TEXT`] bytes of `text`, with spaces in place of control characters.
pub fn bounded(text: &str) -> String {
    let chars = text.char_indices().take_while(|(at, c)| at + c.len_utf8() <= MAX_TEXT);
    chars.map(|(_, c)| if c.is_control() { ' ' } else { c }).collect()
}
