//! Requests that serve gRPC consumers and HTTP workers.
//!
//! They work on the same state as pops, but the broker does what a remoting client does for itself: it chooses
//! unordered, ordered or lite delivery, compares tags, renews invisible times and enforces the retry limit.

use super::QueueRef;
use super::macros::family;
use crate::time::Unix;

family! {
    /// A request from a gRPC consumer.
    ///
    /// `Ack`, `ChangeInvisible` and `DeadLetter` identify a delivery by the topic that was received from and by the
    /// values in [`Delivered`](crate::wire::reply::Delivered). They fail with `NO_MESSAGE` if that delivery is no longer in flight.
    Delivery<'a> {
        /// Receives messages from all queues of a topic, or from the client's lite topics (code 190011). The response
        /// is a `Delivered`, which is empty if no message arrives in time.
        Receive = RECEIVE_DELIVERY {
            group: &'a str = "consumerGroup",
            topic: &'a str = "topic",
            /// The client id, which selects the subscriptions in a lite group.
            client: &'a str = "clientId",
            /// Maximum number of messages to return: 1 to 32.
            max: i32 = "maxMsgNums",
            /// The time for which the messages stay invisible to other consumers.
            invisible_ms: i64 = "invisibleTime",
            /// Whether the broker extends the invisible time while the connection is open, for at most 3 hours.
            renew: bool = "renew",
            /// Maximum time to suspend the request if no message is available.
            poll_ms: i64 = "pollTime",
            /// `TAG` or `SQL92`. A missing or empty value means `TAG`.
            expression_type: Option<&'a str> = "expType",
            /// The filter expression. Lite groups ignore it.
            expression: Option<&'a str> = "exp",
            /// The attempt id. Repeating an id reports that the response to its earlier request was lost.
            attempt: Option<&'a str> = "attemptId",
            /// Whether the sender is an HTTP worker, which does not register. Its new group starts at the first message.
            is_worker: bool = "worker",
        },
        /// Acknowledges a message (code 190012).
        Ack = ACK_DELIVERY {
            group: &'a str = "consumerGroup",
            queue: QueueRef<'a> = "queueId",
            is_retry_topic: bool = "retry",
            offset: i64 = "offset",
            popped_at: Unix = "popTime",
            lite: Option<&'a str> = "liteTopic",
        },
        /// Sets the remaining invisible time of a message and stops renewing it (code 190013). The pop time does not
        /// change, so existing receipt handles stay valid.
        ChangeInvisible = CHANGE_DELIVERY {
            group: &'a str = "consumerGroup",
            queue: QueueRef<'a> = "queueId",
            is_retry_topic: bool = "retry",
            offset: i64 = "offset",
            popped_at: Unix = "popTime",
            lite: Option<&'a str> = "liteTopic",
            invisible_ms: i64 = "invisibleTime",
            /// Whether the consumer did not process the message, so that this delivery does not count as an attempt.
            suspend: bool = "suspend",
            /// The reason to record if this was the last attempt, as in [`Pop::ChangeInvisible`](super::Pop::ChangeInvisible).
            failure: Option<&'a str> = "failure",
        },
        /// Moves a message to its group's dead-letter topic (code 190014).
        DeadLetter = DEAD_LETTER_DELIVERY {
            group: &'a str = "consumerGroup",
            queue: QueueRef<'a> = "queueId",
            is_retry_topic: bool = "retry",
            offset: i64 = "offset",
            popped_at: Unix = "popTime",
            lite: Option<&'a str> = "liteTopic",
            /// The reason to record.
            failure: Option<&'a str> = "failure",
        },
    }
}
