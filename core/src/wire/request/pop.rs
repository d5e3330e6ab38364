//! Requests for pop consumption and server-side queue assignment.
//!
//! A popped message is invisible to other consumers until it is acknowledged, or until its invisible time expires and
//! it is redelivered. Each consumer group uses either pull or pop for a topic.

use super::macros::{Body, family};
use crate::time::Unix;
use crate::wire::request::QueueRef;

family! {
    /// A request for pop consumption or queue assignment.
    Pop<'a> {
        /// Pops messages (code 200050).
        Receive = POP_MESSAGE {
            /// The consumer group.
            group: &'a str = "consumerGroup",
            /// The queue. A queue id of -1 means any queue.
            queue: QueueRef<'a> = "queueId",
            /// Maximum number of messages to return.
            max: i32 = "maxMsgNums",
            /// The time for which the messages stay invisible to other consumers.
            invisible_ms: i64 = "invisibleTime",
            /// Maximum time to suspend the request if no message is available.
            poll_ms: i64 = "pollTime",
            /// The time at which the client sent the request. Apache's broker measures the poll timeout from this time.
            born_at: Option<Unix> = "bornTime",
            /// The start position for a group with no committed offset: 0 for the start of the queue, 1 for its end.
            init_mode: Option<i32> = "initMode",
            /// Whether `init_mode` 1 skips every stored message. Without this extension, a new group receives recent
            /// messages too, as it does from Apache's broker.
            exact_end: Option<bool> = "exactEnd",
            /// `TAG` or `SQL92`.
            expression_type: Option<&'a str> = "expType",
            /// The filter expression.
            expression: Option<&'a str> = "exp",
            /// Whether to pop in order. A queue then returns no more messages until the popped ones are acknowledged.
            order: bool = "order",
            /// The attempt id. A repeated ordered request with the same id gets the same messages.
            attempt: Option<&'a str> = "attemptId",
            /// Skylark's extension: the time for which the messages stay invisible while the connection is open, in place of
            /// `invisible_ms`. With any value, including 0, an expiry counts as an interruption. If `max` is 0, the request
            /// only ends the connection's leases.
            lease_ms: Option<i64> = "lease",
        },
        /// Acknowledges a popped message (code 200051).
        Ack = ACK_MESSAGE {
            /// The consumer group.
            group: &'a str = "consumerGroup",
            /// The queue that contains the message.
            queue: QueueRef<'a> = "queueId",
            /// The receipt handle from the pop.
            receipt: &'a str = "extraInfo",
            /// The message's queue offset.
            offset: i64 = "offset",
            /// The lite topic of a message that a lite group popped. `queue` is then queue 0 of the parent topic, and
            /// `offset` is the message's offset in the lite topic.
            lite: Option<&'a str> = "liteTopic",
        },
        /// Acknowledges several popped messages (code 200151).
        BatchAck = BATCH_ACK_MESSAGE {
            /// JSON that [`acks`](crate::wire::body::pop::acks) decodes.
            acks: Body<'a> = "",
        },
        /// Changes the invisible time of a popped message (code 200053).
        ChangeInvisible = CHANGE_MESSAGE_INVISIBLETIME {
            /// The consumer group.
            group: &'a str = "consumerGroup",
            /// The queue that contains the message.
            queue: QueueRef<'a> = "queueId",
            /// The receipt handle from the pop.
            receipt: &'a str = "extraInfo",
            /// The message's queue offset.
            offset: i64 = "offset",
            /// The new invisible time, counted from now. With 0, the message is redelivered immediately.
            invisible_ms: i64 = "invisibleTime",
            /// Whether the next delivery does not count as a retry.
            suspend: Option<bool> = "suspend",
            /// The reason to record if this was the last attempt: a cause, and optionally `:` and an error text.
            failure: Option<&'a str> = "failure",
            /// Makes the request a renewal that keeps the receipt handle. The value is as in [`Receive`](Self::Receive).
            lease_ms: Option<i64> = "lease",
            /// Whether the renewed message is processed alone, so that an expiry is its own failure.
            alone: Option<bool> = "alone",
            /// The consumer's retry limit, which overrides the group's.
            max_retries: Option<i32> = "maxReconsumeTimes",
            /// The lite topic, as in [`Ack`](Self::Ack).
            lite: Option<&'a str> = "liteTopic",
        },
        /// Reads available messages without popping them (code 200052).
        Peek = PEEK_MESSAGE {
            /// The consumer group.
            group: &'a str = "consumerGroup",
            /// The queue. A queue id of -1 means any queue.
            queue: QueueRef<'a> = "queueId",
            /// Maximum number of messages to return.
            max: i32 = "maxMsgNums",
        },
        /// Waits until a message is available to pop (code 200054).
        Notification = NOTIFICATION {
            /// The consumer group.
            group: &'a str = "consumerGroup",
            /// The queue. A queue id of -1 means any queue.
            queue: QueueRef<'a> = "queueId",
            /// Maximum time to wait.
            poll_ms: i64 = "pollTime",
            /// Whether the consumer pops in order.
            order: bool = "order",
            /// The attempt id of an ordered pop.
            attempt: Option<&'a str> = "attemptId",
            /// `TAG` or `SQL92`.
            expression_type: Option<&'a str> = "expType",
            /// The filter that a message must match. Applies only together with `expression_type`.
            expression: Option<&'a str> = "exp",
        },
        /// Counts suspended pop requests (code 200055).
        PollingInfo = POLLING_INFO {
            /// The consumer group.
            group: &'a str = "consumerGroup",
            /// The queue whose suspended pops are counted. Queue id -1 counts the pops that did not name a specific
            /// queue.
            queue: QueueRef<'a> = "queueId",
        },
        /// Migrates in-flight pop state from RocksDB to files (code 200056).
        Rollback = POP_ROLLBACK,
        /// Gets a consumer's queue assignment and consume mode (code 400).
        Assignment = QUERY_ASSIGNMENT {
            /// An [`AssignmentQuery`](crate::wire::body::pop::AssignmentQuery) as JSON.
            query: Body<'a> = "",
        },
        /// Sets whether a group pulls or pops a topic (code 401).
        SetMode = SET_MESSAGE_REQUEST_MODE {
            /// A [`RequestMode`](crate::wire::body::pop::RequestMode) as JSON.
            mode: Body<'a> = "",
        },
        /// Gets the consume modes of all groups (code 402).
        Modes = GET_ALL_MESSAGE_REQUEST_MODE,
    }
}
