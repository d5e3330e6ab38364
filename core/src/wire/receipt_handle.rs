//! Receipt handles, which identify one delivery of a message.
//!
//! A handle is a line of fields that are separated by spaces:
//! `1 FLAGS QUEUE OFFSET POP_TIME VISIBLE_AT ATTEMPT LITE_TOPIC BROKER`. The first field is the format's version. A
//! handle grants nothing: the broker checks the caller's permissions, and that the delivery is in flight.

use core::fmt;

use crate::time::Unix;
use crate::wire::reply::DeliveredMessage;
use crate::wire::request::{Delivery, QueueRef, Request};

const RETRY_TOPIC: u8 = 1;
const RENEWED: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handle<'a> {
    pub broker: &'a str,
    pub queue_id: i32,
    pub offset: i64,
    pub is_retry_topic: bool,
    pub lite: Option<&'a str>,
    pub popped_at: Unix,
    /// The end of the invisible time when the handle was issued. The broker may have extended it since.
    pub visible_at: Unix,
    pub attempt: i32,
    /// Whether the receive asked the broker to renew the invisible time, as push consumers do.
    pub is_renewed: bool,
}

impl<'a> Handle<'a> {
    /// Returns the handle of a message that `broker` has delivered without renewal.
    pub fn new(broker: &'a str, message: &'a DeliveredMessage, popped_at: Unix, invisible_ms: i64) -> Self {
        let DeliveredMessage { queue_id, offset, is_retry_topic, attempt, .. } = *message;
        let lite = message.lite.as_deref();
        let visible_at = popped_at + invisible_ms;
        Self { broker, queue_id, offset, is_retry_topic, lite, popped_at, visible_at, attempt, is_renewed: false }
    }

    pub fn parse(text: &'a str) -> Option<Self> {
        let mut fields = text.strip_prefix("1 ")?.splitn(8, ' ');
        let flags: u8 = fields.next()?.parse().ok()?;
        Some(Self {
            is_retry_topic: flags & RETRY_TOPIC != 0,
            is_renewed: flags & RENEWED != 0,
            queue_id: fields.next()?.parse().ok().filter(|id| *id >= 0)?,
            offset: fields.next()?.parse().ok().filter(|offset| *offset >= 0)?,
            popped_at: Unix(fields.next()?.parse().ok()?),
            visible_at: Unix(fields.next()?.parse().ok()?),
            attempt: fields.next()?.parse().ok().filter(|attempt| *attempt >= 0)?,
            lite: Some(fields.next()?).filter(|name| !name.is_empty()),
            broker: fields.next()?,
        })
    }

    pub fn ack(self, group: &'a str, topic: &'a str) -> Request<'a> {
        let Self { queue_id, offset, is_retry_topic, lite, popped_at, .. } = self;
        let queue = QueueRef { topic, queue_id };
        Request::Delivery(Delivery::Ack { group, queue, is_retry_topic, offset, popped_at, lite })
    }

    pub fn dead_letter(self, group: &'a str, topic: &'a str, failure: Option<&'a str>) -> Request<'a> {
        let Self { queue_id, offset, is_retry_topic, lite, popped_at, .. } = self;
        let queue = QueueRef { topic, queue_id };
        Request::Delivery(Delivery::DeadLetter { group, queue, is_retry_topic, offset, popped_at, lite, failure })
    }

    /// `failure` is the report of a failed attempt. Without one, the delivery does not count as an attempt.
    pub fn change_invisible(
        self,
        group: &'a str,
        topic: &'a str,
        invisible_ms: i64,
        failure: Option<&'a str>,
    ) -> Request<'a> {
        let suspend = failure.is_none();
        let Self { queue_id, offset, is_retry_topic, lite, popped_at, .. } = self;
        let queue = QueueRef { topic, queue_id };
        let change = Delivery::ChangeInvisible {
            group,
            queue,
            is_retry_topic,
            offset,
            popped_at,
            lite,
            invisible_ms,
            suspend,
            failure,
        };
        Request::Delivery(change)
    }
}

impl fmt::Display for Handle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { broker, queue_id, offset, attempt, .. } = self;
        let flags = u8::from(self.is_retry_topic) * RETRY_TOPIC + u8::from(self.is_renewed) * RENEWED;
        let popped_at = self.popped_at.0;
        let visible_at = self.visible_at.0;
        let lite = self.lite.unwrap_or_default();
        write!(f, "1 {flags} {queue_id} {offset} {popped_at} {visible_at} {attempt} {lite} {broker}")
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn handles_keep_their_format() {
        let plain = Handle {
            broker: "broker-a",
            queue_id: 3,
            offset: 70,
            is_retry_topic: true,
            lite: None,
            popped_at: Unix(1000),
            visible_at: Unix(31_000),
            attempt: 2,
            is_renewed: false,
        };
        let lite = Handle { queue_id: 0, is_retry_topic: false, lite: Some("chat-1"), is_renewed: true, ..plain };
        for (handle, text) in
            [(plain, "1 1 3 70 1000 31000 2  broker-a"), (lite, "1 2 0 70 1000 31000 2 chat-1 broker-a")]
        {
            assert_eq!(handle.to_string(), text);
            assert_eq!(Handle::parse(text), Some(handle));
        }
        for text in ["", "nonsense", "0 1798224206634 30000 1 0 broker-a 3 0 2496095", "1 0 -1 0 0 0 1  b", "1 0 0 0"] {
            assert_eq!(Handle::parse(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn parsed_handles_round_trip(text in "1( [-0-9]{0,2}[0-9]){5,7} .{0,8} .{0,8}") {
            if let Some(handle) = Handle::parse(&text) {
                let encoded = handle.to_string();
                prop_assert_eq!(Handle::parse(&encoded), Some(handle));
            }
        }
    }
}
