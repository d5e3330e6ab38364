//! The results of the operations on messages.

use skylark_core::wire::body::activity::MessageState;

use crate::Result;
use crate::json::{Queue, json_types, json_values};
use crate::operator::{DeadLetterCount, DeferredMessage, MessageStorage, Outcome, QueueEntry};

json_values! {
    impl for MessageState: |it| it.name().into(), |_| crate::json::typescript::union(&MessageState::ALL.map(MessageState::name));
}

json_types! {
    /// A message that a broker has accepted, but has not delivered to its topic.
    Interface("DeferredMessage") for DeferredMessage as it => {
        /// The ID that the producer gave it.
        messageId: &it.copy.id,
        /// The topic that it is for.
        topic: it.copy.destination(),
        /// The time at which the broker accepted it.
        storedAt as "Date": it.copy.stored_at,
        /// The broker's name.
        broker: &it.copy.broker,
        /// `discarded` means that its transaction stayed open through all of the broker's checks.
        state as r#""scheduled" | "uncommitted" | "recalled" | "rolledBack" | "discarded" | "unknown""#: it.state,
        /// The delivery time, or null if it has none or it is unknown.
        dueAt: it.due_at,
    }

    /// The outcome of a message in one consumer group.
    Interface("MessageOutcome") for Outcome as it => {
        /// The group's name.
        group: &it.group,
        /// - `waiting`: the broker has not delivered it.
        /// - `inFlight`: a consumer has it, and has not committed or acknowledged it.
        /// - `failed`: a delivery has failed, and another one follows.
        /// - `deadLettered`: its latest copy is in the dead-letter queue.
        /// - `filtered`: the group's filter excludes it.
        /// - `beforeStart`: the group began to read after it.
        /// - `passed`: the group's offset has passed it and its retries. A reset that skips it has the same effect.
        /// - `unknown`: the group is broadcasting, or a broker or a permission is missing.
        status: it.inspection.state,
        /// A coarser form of `status`. `consumed` means only that the group's offset has passed the message.
        state as r#""pending" | "consumed" | "filtered" | "retrying" | "deadLettered" | "unknown""#: match it.inspection.state {
            MessageState::InFlight if !it.retries.is_empty() => "retrying",
            MessageState::Waiting | MessageState::InFlight => "pending",
            MessageState::Failed => "retrying",
            MessageState::BeforeStart | MessageState::Passed => "consumed",
            state => state.name(),
        },
        /// The number of messages ahead of it in its queue, if it is pending. Otherwise 0.
        ahead: it.inspection.ahead,
        /// The time at which the next delivery is due, or null.
        nextAttemptAt: it.inspection.due_at,
        /// The last consumer's error, or null if the broker has none.
        error: &it.inspection.error,
        /// The store time of each retry, oldest first. A retry appears when its delay has passed.
        retries as "readonly Date[]": &it.retries,
        /// The latest time at which it became a dead letter, or null.
        deadLetteredAt: it.dead_lettered_at,
    }

    /// The number of a group's dead letters.
    Interface("DeadLetterCount") for DeadLetterCount as it => {
        /// The number of dead letters that are neither resent nor dismissed.
        pending: it.pending,
        /// The number of stored dead letters. A resent one stays stored until retention removes it.
        total: it.total,
        /// The number of dismissed dead letters.
        dismissed: it.dismissed,
    }

    /// An entry of a ConsumeQueue, which points to a record in the CommitLog.
    Interface("ConsumeQueueEntry") for QueueEntry as it => {
        queue: Queue(&it.topic, &it.broker, it.queue_id),
        offset: it.offset,
        commitLogOffset: it.position,
        /// The record's size in bytes.
        size: it.size,
        /// The hash of the message's tag.
        tagsCode: it.tags_code,
    }

    /// The result of `getMessageStorage`.
    Interface("MessageStorage extends PartialResult") for MessageStorage as it => {
        entry: &it.entry,
        // The npm package adds the bytes.
        /// The record as the CommitLog stores it.
        record as "Uint8Array": None::<bool>,
        /// The record's fields in order, each with its length in bytes.
        fields: &it.fields,
        /// Up to four records before and four after this one, in log order.
        neighbors: &it.neighbors,
        /// The number of topics that `neighbors` omits: those that the user may not read, and all but the first 200.
        unsearchedTopics: it.unsearched_topics as u64,
        /// The registered brokers of this name. `hasRecord` is null if the request failed with `error`.
        replicas: &it.replicas,
    }

    Inline for (&str, usize) as (name, length) => {
        name: name,
        length: *length as u64,
    }

    Inline for (String, Result<bool>) as (address, result) => {
        address: address,
        hasRecord: result.as_ref().ok(),
        error: result.as_ref().err().map(ToString::to_string),
    }
}
