//! The JSON form of a consumer group's diagnosis.

use skylark_core::wire::body::activity::{DeliveryError, QueueHead};

use super::{Cause, GroupDiagnosis};
use crate::json::{Queue, json_types, json_values};

json_values! {
    impl for Cause: |it| it.name().into(), |_| crate::json::typescript::union(&Cause::ALL.map(Cause::name));
}

json_types! {
    /// The state of a consumer group. A null figure is unknown.
    Interface("GroupDiagnosis") for GroupDiagnosis as it => {
        /// The main fact about the group. The causes from `bridge` to `behind` explain its lag.
        cause: it.cause(),
        /// Whether a message has waited for over 10 s, or waits while no consumer is connected.
        isLagging: it.is_lagging(),
        /// Whether the group has a member, or an HTTP worker has received recently.
        hasConsumers: it.activity.consumers > 0,
        /// Whether a broker's figures are missing, which makes each figure a minimum.
        isPartial: it.is_partial,
        /// The age of the oldest message that is neither committed nor popped.
        waitingMs: it.activity.waiting_ms.filter(|ms| *ms > 0 || !it.is_partial),
        /// The change of the lag in the last minute.
        lagChange: it.activity.lag_change,
        /// The deliveries of about the last 40 s, and how many of them failed. Apache's broker does not count failures.
        recent: it.reported_recent(),
        /// A topic that fails while another one does not. Unless the whole group fails, `recent` covers only this topic.
        failingTopic: it.failing_topic().map(|topic| &topic.topic),
        /// The number of failed messages that wait for their next attempt.
        retrying: it.activity.retrying,
        /// The latest three distinct errors, newest first. Only Skylark's clients report a `text`.
        errors: &it.activity.errors,
        /// The message that most likely holds the group back, if there is one.
        head: it.head(),
        /// The topics in which the group has offsets, but has read nothing for two days.
        unusedTopics: &it.activity.unused_topics,
    }

    Inline for (u64, u64) as (failures, deliveries) => {
        deliveries: deliveries,
        failures: failures,
    }

    Inline for DeliveryError as it => {
        failedAt as "Date": it.at,
        cause: &it.cause,
        consumer: &it.consumer,
        text: &it.text,
    }

    Handwritten("MessagePosition") for QueueHead as it => {
        queue: Queue(&it.topic, &it.broker, it.queue as i32),
        offset: it.offset,
    }
}
