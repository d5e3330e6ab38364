//! Bodies for lite topics: subscription changes (request 200071), and the responses to requests 200074 to 200078 and
//! 190006. Times are in Unix milliseconds.

use super::object::{Value, named_value, objects};
use crate::ordered::OrdMap;
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::json::Reader;

objects! {
    /// The body of `LITE_SUBSCRIPTION_CTL`.
    SubscriptionChanges {
        changes: Vec<SubscriptionChange> = "subscriptionSet",
    }

    /// A change to the set of lite topics that one client subscribes to.
    SubscriptionChange {
        action: SubscriptionAction = "action",
        client: String = "clientId",
        group: String = "group",
        /// Names of lite topics, without the parent.
        lite_topics: Vec<String> = "liteTopicSet",
        /// Moves the group's offset in each named lite topic. Applies only to [`SubscriptionAction::Add`].
        start: Option<StartOffset> = "offsetOption",
        /// The parent topic.
        topic: String = "topic",
        /// Whether the client expects all lite topics, so that any other group must refuse it. A Skylark extension.
        wildcard: Option<bool> = "wildcard",
    }

    /// The response to `GET_BROKER_LITE_INFO`.
    BrokerLiteInfo {
        /// The number of topics and light queues in the store.
        queue_tables: i64 = "cqTableSize",
        light_queues: i64 = "currentLmqNum",
        /// The number of lite topics, over all groups, that have messages ready to pop.
        ready: i64 = "eventMapSize",
        /// The lite groups of each parent topic.
        groups: OrdMap<String, Vec<String>> = "groupMeta",
        subscriptions: i64 = "liteSubscriptionCount",
        max_light_queues: i64 = "maxLmqNum",
        /// The number of committed offsets.
        offsets: i64 = "offsetTableSize",
        /// The number of lite topics, over all groups, that have unacknowledged messages.
        in_flight: i64 = "orderInfoCount",
        store_type: String = "storeType",
        /// The `lite.topic.expiration` of each parent topic in minutes, or -1.
        expirations: OrdMap<String, i64> = "topicMeta",
    }

    /// The response to `GET_PARENT_TOPIC_INFO`.
    ParentInfo {
        /// The lite groups that are bound to the topic.
        groups: Vec<String> = "groups",
        lite_topics: i64 = "liteTopicCount",
        /// The number of light queues on the broker, over all topics.
        light_queues: i64 = "lmqNum",
        topic: String = "topic",
        /// The topic's `lite.topic.expiration` in minutes, or -1.
        expiration: i64 = "ttl",
    }

    /// The response to `GET_LITE_TOPIC_INFO`.
    LiteTopicInfo {
        lite: String = "liteTopic",
        topic: String = "parentTopic",
        /// Whether the lite topic is placed on the responding broker.
        is_on_broker: bool = "shardingToBroker",
        subscribers: Vec<Subscriber> = "subscriber",
        offsets: LiteOffsets = "topicOffset",
    }

    /// A client that subscribes to a lite topic. The client id of a wildcard group is `*`.
    Subscriber {
        client: String = "clientId",
        group: String = "group",
    }

    /// The offset range of a lite topic. All fields are 0 if the lite topic does not exist.
    LiteOffsets {
        last_stored: i64 = "lastUpdateTimestamp",
        max: i64 = "maxOffset",
        min: i64 = "minOffset",
    }

    /// The response to `GET_LITE_CLIENT_INFO`.
    LiteClientInfo {
        client: String = "clientId",
        group: String = "group",
        /// The time of the client's last pop request, or 0.
        last_access: i64 = "lastAccessTime",
        /// The time at which the client last received a message, or 0.
        last_consume: i64 = "lastConsumeTime",
        /// The number of subscribed lite topics, or -1 if the client is unknown.
        count: i64 = "liteTopicCount",
        /// The light queue names (`%LMQ%$parent$name`) of the subscribed lite topics.
        queues: Vec<String> = "liteTopicSet",
        topic: String = "parentTopic",
    }

    /// The response to `GET_LITE_GROUP_INFO`.
    LiteGroupInfo {
        /// The store time of the oldest unconsumed message, or -1.
        oldest_unconsumed: i64 = "earliestUnconsumedTimestamp",
        group: String = "group",
        /// The lite topics with the most unconsumed messages, in descending order.
        most_lagging: Vec<LiteLag> = "lagCountTopK",
        /// The lite topics with the oldest unconsumed messages, oldest first.
        longest_waiting: Vec<LiteLag> = "lagTimestampTopK",
        /// The lite topic that the request named.
        lite: Option<String> = "liteTopic",
        /// The group's position in the lite topic that the request named.
        position: Option<LitePosition> = "liteTopicOffsetWrapper",
        topic: String = "parentTopic",
        /// The number of unconsumed messages, or -1 if the named lite topic does not exist.
        lag: i64 = "totalLagCount",
    }

    /// A group's lag in one lite topic.
    LiteLag {
        /// The store time of the oldest unconsumed message, or -1.
        oldest_unconsumed: i64 = "earliestUnconsumedTimestamp",
        lag: i64 = "lagCount",
        lite: String = "liteTopic",
    }

    /// A group's position in one lite topic.
    LitePosition {
        /// The lite topic's end offset.
        max: i64 = "brokerOffset",
        committed: i64 = "consumerOffset",
        /// The store time of the last consumed message, or 0.
        last_consumed: i64 = "lastTimestamp",
        /// The next offset to pop.
        next: i64 = "pullOffset",
    }

    /// The response to `LIST_LITE_TOPICS`. The order is stable, but not alphabetical. A broker examines a limited number
    /// of light queues per request, so a page can be short or empty although it is not the last.
    LiteTopicPage {
        /// The cursor of the next page. `None` on the last page.
        cursor: Option<i64> = "cursor",
        lite_topics: Vec<ListedLiteTopic> = "liteTopics",
        /// The number of lite topics of the parent, regardless of the prefix.
        total: i64 = "total",
    }

    /// A lite topic in a [`LiteTopicPage`].
    ListedLiteTopic {
        last_stored: i64 = "lastUpdateTimestamp",
        max: i64 = "maxOffset",
        min: i64 = "minOffset",
        name: String = "name",
    }

    /// The JSON form of a [`StartOffset`].
    OffsetOption {
        kind: String = "type",
        value: i64 = "value",
    }
}

crate::named_enum! {
    /// The operation that a [`SubscriptionChange`] applies to a client's set of lite topics.
    #[derive(Default)]
    pub enum SubscriptionAction {
        /// Adds the named lite topics. In an exclusive group, takes them over from other clients.
        #[default]
        Add = "PARTIAL_ADD",
        Remove = "PARTIAL_REMOVE",
        /// Replaces the set. A client repeats this action periodically and after it reconnects.
        Replace = "COMPLETE_ADD",
        /// Removes the client.
        Clear = "COMPLETE_REMOVE",
    }
}

named_value!(SubscriptionAction, "subscription action");

/// The position at which a group continues in a lite topic that a client subscribes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartOffset {
    /// The committed offset, as without a start offset.
    Committed,
    /// The oldest retained message.
    First,
    /// The next message that arrives.
    End,
    Offset(i64),
    /// This number of messages before the committed offset, or before the end if the group has no committed offset.
    Tail(i64),
    /// The first message that was stored at or after this time.
    Timestamp(i64),
}

impl Value for StartOffset {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let option = OffsetOption::read(r)?;
        Ok(match (&*option.kind, option.value) {
            ("POLICY", 0) => Self::Committed,
            ("POLICY", 1) => Self::First,
            ("POLICY", 2) => Self::End,
            ("OFFSET", offset @ 0..) => Self::Offset(offset),
            ("TAIL_N", count @ 0..) => Self::Tail(count),
            ("TIMESTAMP", at @ 0..) => Self::Timestamp(at),
            _ => return Err(WireError::Malformed { item: "offsetOption", at: 0 }),
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        let (kind, value) = match *self {
            Self::Committed => ("POLICY", 0),
            Self::First => ("POLICY", 1),
            Self::End => ("POLICY", 2),
            Self::Offset(offset) => ("OFFSET", offset),
            Self::Tail(count) => ("TAIL_N", count),
            Self::Timestamp(at) => ("TIMESTAMP", at),
        };
        OffsetOption { kind: kind.into(), value }.write(out);
    }
}

/// Maximum size of the body of `LITE_SUBSCRIPTION_CTL`, in bytes. It holds more than 15,000 names of any length.
pub const MAX_SUBSCRIPTION_BODY: usize = 1 << 20;

/// Decodes the body of `LITE_SUBSCRIPTION_CTL` that a peer sent. The size limit bounds the total number of names, which
/// the limit per list does not (SEC-10).
pub fn subscription_changes(bytes: &[u8]) -> Result<Vec<SubscriptionChange>, WireError> {
    if bytes.len() > MAX_SUBSCRIPTION_BODY {
        return Err(WireError::TooLong { item: "subscription body size", max: MAX_SUBSCRIPTION_BODY });
    }
    Ok(SubscriptionChanges::decode(bytes)?.changes)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn subscription_changes_have_apaches_format() {
        let text = concat!(
            r#"{"subscriptionSet":[{"action":"PARTIAL_ADD","clientId":"c","group":"G","liteTopicSet":["a","b"],"#,
            r#""offsetOption":{"type":"TAIL_N","value":3},"topic":"T"}]}"#
        );
        let change = SubscriptionChange {
            action: SubscriptionAction::Add,
            client: "c".into(),
            group: "G".into(),
            lite_topics: vec!["a".into(), "b".into()],
            start: Some(StartOffset::Tail(3)),
            topic: "T".into(),
            wildcard: None,
        };
        assert_eq!(subscription_changes(text.as_bytes()), Ok(vec![change.clone()]));
        assert_eq!(SubscriptionChanges { changes: vec![change] }.encode(), text.as_bytes());
    }

    #[test]
    fn invalid_subscription_changes_are_refused() {
        let long = format!(r#""clientId":"{}""#, "c".repeat(MAX_SUBSCRIPTION_BODY));
        for member in [
            r#""action":"ADD""#,
            r#""offsetOption":{"type":"POLICY","value":3}"#,
            r#""offsetOption":{"type":"OFFSET","value":-1}"#,
            &long,
        ] {
            assert!(subscription_changes(format!(r#"{{"subscriptionSet":[{{{member}}}]}}"#).as_bytes()).is_err());
        }
    }

    #[test]
    fn responses_round_trip() {
        let broker = BrokerLiteInfo {
            groups: [("T".into(), vec!["G".into()])].into(),
            expirations: [("T".into(), -1)].into(),
            ..BrokerLiteInfo::default()
        };
        assert_eq!(BrokerLiteInfo::decode(&broker.encode()), Ok(broker));
        let last = LiteTopicPage { cursor: None, lite_topics: Vec::new(), total: 0 };
        assert_eq!(last.encode(), br#"{"liteTopics":[],"total":0}"#);
        let page = LiteTopicPage { cursor: Some(7), lite_topics: vec![ListedLiteTopic::default()], total: 9 };
        assert_eq!(LiteTopicPage::decode(&page.encode()), Ok(page));
    }
}
