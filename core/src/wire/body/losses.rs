//! Lost messages: the format of `losses.json`, and part of the response to `GET_BROKER_HISTORY`.

use core::fmt;

use super::object::objects;
use crate::prelude::*;

objects! {
    LossTable {
        /// The losses that the deletion in progress causes if the log's start passes their `position`. On a slave, the
        /// deleted history, and the deleted deferred messages, each with its due time in `at`.
        expected: Vec<Loss> = "expected",
        /// The broker's first start after the last import or loss of a part of its log, in Unix ms. An import writes 0.
        restored_at: Option<i64> = "importedAt",
        losses: Vec<Loss> = "losses",
        /// Set from an import until the cluster has accepted the store.
        is_unaccepted: Option<bool> = "unaccepted",
        /// The broker's first start after the last promotion or loss of a part of its log, in Unix ms.
        rolled_back_at: Option<i64> = "rolledBackAt",
        /// Set on a slave whose master acknowledges sends alone while no slave is in sync.
        has_semi_sync_master: Option<bool> = "semiSyncMaster",
        /// Whether the broker last ran as a slave, which reports nothing that its retention deletes.
        was_slave: bool = "slave",
    }

    /// Messages of one topic that a consumer group can no longer get.
    Loss {
        /// The time of the latest loss, in Unix ms.
        at: i64 = "at",
        /// The name of a [`LossCause`].
        cause: String = "cause",
        /// Empty if the messages were deferred or history, or no group consumes their topic.
        group: String = "group",
        /// Set if the topic's own retention still covered the messages, which may have been consumed.
        is_history: Option<bool> = "history",
        messages: i64 = "messages",
        /// Set if the count is incomplete. With 0 messages, the number is unknown.
        is_minimum: Option<bool> = "minimum",
        /// The log position of the first message, if the loss is only expected.
        position: Option<i64> = "position",
        /// The offsets of the latest loss, as text for an operator.
        ranges: String = "ranges",
        /// Empty if it is unknown.
        topic: String = "topic",
    }
}

crate::named_enum! {
    pub enum LossCause {
        Age = "age",
        Disk = "disk",
        Cap = "cap",
        /// The topic's `reserve.time` or `lite.topic.expiration` ended.
        Expiry = "expiry",
        /// A slave became the master without the messages.
        Promotion = "promotion",
        /// A bridge's remote cluster deleted the messages.
        Source = "source",
        /// A stored message was unreadable or had no valid destination.
        Undeliverable = "undeliverable",
        /// A slave removed records that its master lacks.
        Diverged = "diverged",
        /// An operator retired a broker without a complete drain.
        Retired = "retired",
        /// A master started on a store that lacks a part of the log that its name had served.
        Store = "store",
        /// No consumer whose filter had matched the messages returned in time.
        Unmatched = "unmatched",
    }
}

impl LossTable {
    /// The file that an import writes.
    pub const AFTER_IMPORT: &[u8] = br#"{"importedAt":0,"unaccepted":true}"#;
}

impl Loss {
    pub fn new(cause: LossCause, group: &str, topic: &str) -> Self {
        Self { cause: cause.name().into(), group: group.into(), topic: topic.into(), ..Self::default() }
    }

    /// Returns the cause in words, and the way to prevent further losses.
    pub fn explain(&self) -> (&str, &'static str) {
        match LossCause::parse(&self.cause) {
            Some(LossCause::Age) => {
                ("fileReservedTime ended", "consume sooner, or set fileReservedTime=default to keep unread messages")
            }
            Some(LossCause::Disk) => ("the disk was nearly full", "free disk space"),
            Some(LossCause::Cap) if self.is_history.is_some() => {
                ("the log reached maxLogBytes", "raise maxLogBytes, or set whenLogFull=refuse to refuse sends instead")
            }
            Some(LossCause::Cap) => ("the log reached maxLogBytes", "consume sooner, or raise maxLogBytes"),
            Some(LossCause::Expiry) => ("they expired", "consume sooner, or raise the topic's retention or expiration"),
            Some(LossCause::Promotion) if self.messages == 0 => (
                "this slave was promoted, and its master may have acknowledged sends without it",
                "start the old master as a slave, which saves such messages in a parted-N directory",
            ),
            Some(LossCause::Promotion) => (
                "retention had deleted them before this slave was promoted",
                "give slaves enough disk space and retention time",
            ),
            Some(LossCause::Source) => {
                ("retention at the remote cluster overtook the bridge", "keep messages there for longer")
            }
            Some(LossCause::Undeliverable) => ("the stored record is unreadable or invalid", "check the disk"),
            Some(LossCause::Diverged) => (
                "the master lacks the end of its slave's log",
                "recover the messages from the slave's parted-N directory",
            ),
            Some(LossCause::Retired) => ("their broker was retired", "remove brokers with `skylark drain`"),
            Some(LossCause::Store) => (
                "it started on an empty, older or different store",
                "if its data directory is wrong or not mounted, restart it with the right one, or promote an intact slave",
            ),
            Some(LossCause::Unmatched) => (
                "no consumer with a matching filter returned within ten minutes",
                "unless you have changed the filter on purpose, start that consumer and reset the group's offsets",
            ),
            None => (&self.cause, "read the broker's log"),
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.group.is_empty() && self.is_history.is_none() { "unconsumed " } else { "" };
        let bound = if self.is_minimum.is_some() { "at least " } else { "" };
        if self.messages == 0 && self.cause == LossCause::Promotion.name() {
            f.write_str("may have lost messages")?;
        } else if self.messages == 0 {
            f.write_str("lost an unknown number of messages")?;
        } else {
            write!(f, "lost {bound}{} {kind}message{}", self.messages, if self.messages == 1 { "" } else { "s" })?;
        }
        if !self.topic.is_empty() {
            write!(f, " of topic {}", self.topic)?;
        }
        if !self.group.is_empty() {
            write!(f, " that group {} had not committed", self.group)?;
        }
        if self.is_history.is_some() {
            f.write_str(" before the end of its retention")?;
        }
        write!(f, ", because {}", self.explain().0)?;
        if self.ranges.is_empty() { Ok(()) } else { write!(f, " (latest: {})", self.ranges) }
    }
}
