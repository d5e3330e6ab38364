//! Producer requests other than a single send: combined sends, ending and checking transactions, delivering reply
//! messages, and recalling timer messages.

use super::macros::{Body, family};
use crate::time::Unix;

family! {
    /// A request from or to a producer, other than a single send.
    ProducerRequest<'a> {
        /// Stores independent messages. A client sends an empty request first, to learn whether the broker supports it.
        Combined = SEND_COMBINED {
            /// The sends, in the format of [`combined`](crate::wire::combined).
            sends: Body<'a> = "",
        },
        /// Commits or rolls back a transaction (code 37).
        EndTransaction = END_TRANSACTION {
            /// The producer group of the half message.
            group: &'a str = "producerGroup",
            /// The half message's queue offset.
            offset: i64 = "tranStateTableOffset",
            /// The half message's physical offset.
            position: i64 = "commitLogOffset",
            /// [`TRANSACTION_COMMIT`](crate::record::sys_flag::TRANSACTION_COMMIT),
            /// [`TRANSACTION_ROLLBACK`](crate::record::sys_flag::TRANSACTION_ROLLBACK), or 0 if the outcome is still
            /// unknown.
            outcome: i32 = "commitOrRollback",
            /// Whether the request is the result of a transaction check.
            from_check: bool = "fromTransactionCheck",
            /// The half message's `UNIQ_KEY`.
            transaction: Option<&'a str> = "transactionId",
        },
        /// Checks the state of a transaction (code 39, sent by a broker to a producer).
        CheckTransaction = CHECK_TRANSACTION_STATE {
            /// The broker name.
            broker: Option<&'a str> = "bname",
            /// The internal topic that stores half messages, not the message's destination topic.
            topic: Option<&'a str> = "topic",
            /// The half message's queue offset.
            offset: i64 = "tranStateTableOffset",
            /// The half message's physical offset.
            position: i64 = "commitLogOffset",
            /// The half message's `UNIQ_KEY`.
            message: Option<&'a str> = "msgId",
            /// The transaction id, which is also the `UNIQ_KEY`.
            transaction: Option<&'a str> = "transactionId",
            /// The half message's offset message id.
            offset_id: Option<&'a str> = "offsetMsgId",
            /// The message, encoded as a record with its destination topic.
            record: Body<'a> = "",
        },
        /// Delivers a reply message (code 326, sent by a broker to the requesting producer).
        PushReply = PUSH_REPLY_MESSAGE_TO_CLIENT {
            /// The replier's producer group.
            group: &'a str = "producerGroup",
            /// The reply topic.
            topic: &'a str = "topic",
            /// The template topic for automatic topic creation, copied from the send request that carried the reply
            /// message.
            default_topic: &'a str = "defaultTopic",
            /// The `defaultTopicQueueNums` value from the replier's send request.
            default_topic_queues: i32 = "defaultTopicQueueNums",
            queue_id: i32 = "queueId",
            /// The message's system flags.
            sys_flag: i32 = "sysFlag",
            /// The time at which the replier created the message.
            born_at: Unix = "bornTimestamp",
            /// An application-defined flag.
            flag: i32 = "flag",
            /// The encoded properties, including the request's `CORRELATION_ID`.
            properties: Option<&'a str> = "properties",
            /// The number of failed delivery attempts.
            reconsume_times: Option<i32> = "reconsumeTimes",
            /// The replier's `host:port`.
            born_host: &'a str = "bornHost",
            /// The broker's `host:port`.
            store_host: &'a str = "storeHost",
            /// The time at which the broker received the reply.
            stored_at: Unix = "storeTimestamp",
            /// The message body, unchanged.
            body: Body<'a> = "",
        },
        /// Recalls a pending timer message (code 370).
        Recall = RECALL_MESSAGE {
            /// The producer group.
            group: Option<&'a str> = "producerGroup",
            /// The topic that the message was sent to.
            topic: &'a str = "topic",
            /// The recall handle from the send response.
            handle: &'a str = "recallHandle",
        },
    }
}
