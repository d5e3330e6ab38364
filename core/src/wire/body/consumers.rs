//! Bodies for consumer groups: configuration lists, queue locks, subscriptions and read permissions.

use super::object::{Value, encode_object, objects};
use super::{GroupConfig, MessageQueue, read_member};
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::types::Subscription;

/// Decodes the body of `UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST`: `{"groupConfigList":[..]}`.
pub fn group_configs(bytes: &[u8]) -> Result<Vec<GroupConfig>, WireError> {
    read_member(bytes, "groupConfigList", Value::read)
}

/// Decodes the subscription in a `CHECK_CLIENT_CONFIG` body, if there is one.
pub fn checked_subscription(bytes: &[u8]) -> Result<Option<Subscription>, WireError> {
    read_member(bytes, "subscriptionData", Value::read)
}

objects! {
    /// The body of `LOCK_BATCH_MQ` and `UNLOCK_BATCH_MQ`: the queues that a client wants to lock or unlock.
    LockRequest {
        client_id: String = "clientId",
        /// The consumer group.
        group: String = "consumerGroup",
        queues: Vec<MessageQueue> = "mqSet",
    }
}

/// Decodes the response to `LOCK_BATCH_MQ`.
pub fn locked_queues(bytes: &[u8]) -> Result<Vec<MessageQueue>, WireError> {
    read_member(bytes, "lockOKMQSet", Value::read)
}

/// Encodes the response to `LOCK_BATCH_MQ`: the queues that the client has locked.
pub fn encode_locked_queues(queues: &[MessageQueue]) -> Vec<u8> {
    encode_object(|o| o.list("lockOKMQSet", queues, |out, queue| queue.write(out)))
}

/// Encodes the response to `QUERY_TOPIC_CONSUME_BY_WHO`: `{"groupList":[..]}`.
pub fn encode_topic_groups<'a>(groups: impl IntoIterator<Item = &'a str>) -> Vec<u8> {
    encode_object(|o| o.strings("groupList", groups))
}

/// Decodes the response to `QUERY_TOPIC_CONSUME_BY_WHO`.
pub fn topic_groups(bytes: &[u8]) -> Result<Vec<String>, WireError> {
    read_member(bytes, "groupList", Value::read)
}

/// Encodes the response to `QUERY_SUBSCRIPTION_BY_CONSUMER`: a group's subscription to a topic.
pub fn encode_group_subscription(group: &str, topic: &str, subscription: Option<&Subscription>) -> Vec<u8> {
    encode_object(|o| {
        o.str("group", group);
        if let Some(subscription) = subscription {
            o.put("subscriptionData", subscription);
        }
        o.str("topic", topic);
    })
}

/// Encodes the response to `UPDATE_AND_GET_GROUP_FORBIDDEN`: whether a group may read a topic.
pub fn encode_readable(group: &str, topic: &str, readable: bool) -> Vec<u8> {
    encode_object(|o| {
        o.str("group", group);
        o.bool("readable", readable);
        o.str("topic", topic);
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_bodies_encode_with_sorted_keys() {
        let text = |body: Vec<u8>| String::from_utf8(body).expect("UTF-8");
        let body = encode_topic_groups(["G", "H"]);
        assert_eq!(topic_groups(&body).as_deref(), Ok(&["G".into(), "H".into()][..]));
        assert_eq!(text(body), r#"{"groupList":["G","H"]}"#);
        assert_eq!(text(encode_group_subscription("G", "T", None)), r#"{"group":"G","topic":"T"}"#);
        let subscription = Subscription { topic: "T".into(), expression: "*".into(), ..Subscription::default() };
        let expected = concat!(
            r#"{"group":"G","subscriptionData":{"classFilterMode":false,"codeSet":[],"expressionType":"TAG","#,
            r#""subString":"*","subVersion":0,"tagsSet":[],"topic":"T"},"topic":"T"}"#
        );
        assert_eq!(text(encode_group_subscription("G", "T", Some(&subscription))), expected);
        assert_eq!(text(encode_readable("G", "T", true)), r#"{"group":"G","readable":true,"topic":"T"}"#);
    }
}
