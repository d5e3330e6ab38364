//! Bodies for consumer offsets and lag: the responses to request codes 208, 222, 303, 308 and 317, and the body of
//! request 220.

use super::object::{Value, codecs, encode_object, members, objects};
use super::{MessageQueue, read_member};
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::json;

objects! {
    /// A consumer group's offsets in one queue.
    #[derive(Copy)]
    ConsumeOffset {
        /// The queue's next write offset.
        broker: i64 = "brokerOffset",
        /// The committed offset, which is the next offset to consume.
        consumer: i64 = "consumerOffset",
        /// The store time of the last consumed message, in Unix milliseconds.
        last_timestamp: i64 = "lastTimestamp",
        /// Skylark's extension: the queue's first offset, if it is above `consumer`.
        first: Option<i64> = "minOffset",
        /// The next offset to pull.
        pull: i64 = "pullOffset",
        /// Skylark's extension: the number of jobs below `pull` that wait for a worker with a matching filter, if any.
        unclaimed: Option<i64> = "unclaimed",
    }
}

/// A consumer group's offsets on one broker: the response to `GET_CONSUME_STATS`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConsumeStats {
    /// One entry for each queue.
    pub queues: Vec<(MessageQueue, ConsumeOffset)>,
    /// Messages consumed per second.
    pub consume_tps: f64,
}

members!(ConsumeStats, Self::default(), {
    consume_tps = "consumeTps",
    queues = "offsetTable",
});
codecs!(ConsumeStats);

/// Encodes the response to `GET_BROKER_CONSUME_STATS`: each group's offsets by topic, the total lag and the total
/// number of in-flight messages.
pub fn encode_all_consume_stats(
    broker: &str,
    groups: &[(String, Vec<ConsumeStats>)],
    (lag, in_flight): (i64, i64),
) -> Vec<u8> {
    encode_object(|o| {
        o.str("brokerAddr", broker);
        o.list("consumeStatsList", groups, |out, (group, topics)| {
            json::object(out, |o| o.put(group, topics));
        });
        o.int("totalDiff", lag);
        o.int("totalInflightDiff", in_flight);
    })
}

objects! {
    /// The time range of a queue's messages and a consumer group's position in it. Times are in Unix milliseconds,
    /// or 0 if there is no such message.
    TimeSpan {
        /// The store time of the last message that the group consumed.
        consumed: i64 = "consumeTimeStamp",
        /// The age of the group's next unconsumed message, in milliseconds.
        delay: i64 = "delayTime",
        /// The store time of the last message.
        last: i64 = "maxTimeStamp",
        queue: MessageQueue = "messageQueue",
        /// The store time of the first message.
        first: i64 = "minTimeStamp",
    }
}

/// Encodes the response to `QUERY_CONSUME_TIME_SPAN`.
pub fn encode_time_spans(spans: &[TimeSpan]) -> Vec<u8> {
    encode_object(|o| o.list("consumeTimeSpanSet", spans, |out, span| span.write(out)))
}

/// Encodes the response to `QUERY_CORRECTION_OFFSET`: an offset per queue id.
pub fn encode_correction_offsets(offsets: impl IntoIterator<Item = (u32, i64)>) -> Vec<u8> {
    encode_object(|o| {
        o.object("correctionOffsets", |o| {
            for (queue, offset) in offsets {
                o.raw_key(|out| json::int(out, queue.into()), |out| json::int(out, offset));
            }
        });
    })
}

/// Encodes the new offset of each queue, for the response to `INVOKE_BROKER_TO_RESET_OFFSET` and the body of
/// `RESET_CONSUMER_CLIENT_OFFSET`.
pub fn encode_queue_offsets(offsets: &[(MessageQueue, i64)]) -> Vec<u8> {
    encode_object(|o| o.with("offsetTable", |out| super::topics::write_queue_table(out, offsets)))
}

/// Like [`encode_queue_offsets`], but as a list, which the C++ client expects.
pub fn encode_queue_offset_list(offsets: &[(MessageQueue, i64)]) -> Vec<u8> {
    encode_object(|o| {
        o.list("offsetTable", offsets, |out, (queue, offset)| {
            json::object(out, |o| {
                o.str("brokerName", &queue.broker);
                o.int("offset", *offset);
                o.int("queueId", queue.queue_id);
                o.str("topic", &queue.topic);
            });
        });
    })
}

/// Decodes the response to `INVOKE_BROKER_TO_RESET_OFFSET`.
pub fn queue_offsets(bytes: &[u8]) -> Result<Vec<(MessageQueue, i64)>, WireError> {
    read_member(bytes, "offsetTable", Vec::read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_bodies_encode_to_expected_json() {
        let text = |body: Vec<u8>| String::from_utf8(body).expect("UTF-8");
        let queue = MessageQueue { topic: "T".into(), broker: "b".into(), queue_id: 1 };
        let offset = ConsumeOffset { broker: 9, consumer: 5, pull: 7, last_timestamp: 3, ..ConsumeOffset::default() };
        let stats = ConsumeStats { queues: alloc::vec![(queue.clone(), offset)], consume_tps: 0.5 };
        assert_eq!(
            text(encode_all_consume_stats("h:1", &[("G".into(), alloc::vec![stats])], (4, 2))),
            concat!(
                r#"{"brokerAddr":"h:1","consumeStatsList":[{"G":[{"consumeTps":0.5,"offsetTable":{"#,
                r#"{"brokerName":"b","queueId":1,"topic":"T"}:"#,
                r#"{"brokerOffset":9,"consumerOffset":5,"lastTimestamp":3,"pullOffset":7}}}]}],"#,
                r#""totalDiff":4,"totalInflightDiff":2}"#
            )
        );
        let span = TimeSpan { queue: queue.clone(), first: 1, last: 4, consumed: 2, delay: 8 };
        assert_eq!(
            text(encode_time_spans(&[span])),
            concat!(
                r#"{"consumeTimeSpanSet":[{"consumeTimeStamp":2,"delayTime":8,"maxTimeStamp":4,"#,
                r#""messageQueue":{"brokerName":"b","queueId":1,"topic":"T"},"minTimeStamp":1}]}"#
            )
        );
        assert_eq!(text(encode_correction_offsets([(0, 2), (1, 3)])), r#"{"correctionOffsets":{0:2,1:3}}"#);

        let offsets = [(queue, 6)];
        let table = encode_queue_offsets(&offsets);
        assert_eq!(queue_offsets(&table).as_deref(), Ok(&offsets[..]));
        assert_eq!(text(table), r#"{"offsetTable":{{"brokerName":"b","queueId":1,"topic":"T"}:6}}"#);
        let list = text(encode_queue_offset_list(&offsets));
        assert_eq!(list, r#"{"offsetTable":[{"brokerName":"b","offset":6,"queueId":1,"topic":"T"}]}"#);
    }
}
