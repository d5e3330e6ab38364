//! The topic attributes in which a broker records the messages that a drain or a migration brings to it, and the moves of
//! keys. See docs/internals/drain.md.

use crate::ordered::OrdSet;
use crate::prelude::*;
use crate::time::Unix;
use crate::wire::types::TopicConfig;

/// The time of the latest transfer, in Unix ms. No earlier message expires until the topic's limits have passed since then.
pub const ARRIVED_AT: &str = "transfer.arrivedAt";
/// The [`IncomingQueue`]s, separated by semicolons.
pub const INCOMING_QUEUES: &str = "transfer.incoming";
/// The number of read queues that includes the last queue with moved history.
pub const HISTORY_QUEUES: &str = "transfer.queues";
/// The number of read queues that an operator has requested, while the broker keeps more because they have unconsumed
/// messages. The prefix makes earlier releases treat it as one broker's state.
pub const REQUESTED_QUEUES: &str = "transfer.requestedQueues";
/// The [`HistoryOrigin`]s, separated by semicolons.
pub const HISTORY_ORIGINS: &str = "transfer.origins";
/// The times at which the topic's keys have moved to other queues, in Unix ms, ascending and separated by semicolons.
pub const FENCES: &str = "transfer.fences";
/// The number of [`FENCES`] that a topic keeps.
const MAX_FENCES: usize = 64;

/// A queue that receives the history of another broker's queue. It is beyond the topic's queues, so no client reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncomingQueue<'a> {
    pub id: u32,
    pub source: &'a str,
    pub source_id: u32,
}

impl<'a> IncomingQueue<'a> {
    pub fn list(attributes: &'a [(String, String)]) -> impl Iterator<Item = Self> {
        get(attributes, INCOMING_QUEUES).split(';').filter_map(|entry| {
            let (id, rest) = entry.split_once(':')?;
            let (source_id, source) = rest.split_once(':')?;
            Some(Self { id: id.parse().ok()?, source, source_id: source_id.parse().ok()? })
        })
    }

    /// Formats a value of [`INCOMING_QUEUES`].
    pub fn format(queues: impl Iterator<Item = Self>) -> String {
        queues.map(|it| format!("{}:{}:{}", it.id, it.source_id, it.source)).collect::<Vec<_>>().join(";")
    }
}

/// The queue of a drained broker whose history is in the queue `id`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryOrigin {
    pub id: u32,
    pub source: String,
    pub source_id: u32,
    /// The offset on the source that follows the last copied message.
    pub source_end: u64,
}

impl HistoryOrigin {
    pub fn list(attributes: &[(String, String)]) -> impl Iterator<Item = Self> {
        get(attributes, HISTORY_ORIGINS).split(';').filter_map(|entry| {
            let mut fields = entry.splitn(4, ':');
            Some(Self {
                id: fields.next()?.parse().ok()?,
                source_id: fields.next()?.parse().ok()?,
                source_end: fields.next()?.parse().ok()?,
                source: fields.next()?.into(),
            })
        })
    }

    /// Formats a value of [`HISTORY_ORIGINS`].
    pub fn format(origins: &[Self]) -> String {
        let entries = origins.iter().map(|it| format!("{}:{}:{}:{}", it.id, it.source_id, it.source_end, it.source));
        entries.collect::<Vec<_>>().join(";")
    }
}

/// Returns the value of [`FENCES`].
pub fn fences(attributes: &[(String, String)]) -> impl Iterator<Item = Unix> {
    get(attributes, FENCES).split(';').filter_map(|time| time.parse().ok().map(Unix))
}

/// Adds times to [`FENCES`], and drops the oldest ones at the limit.
#[cfg(feature = "server")]
pub fn add_fences(attributes: &mut Vec<(String, String)>, added: impl IntoIterator<Item = Unix>) {
    let all: OrdSet<_> = fences(attributes).chain(added).collect();
    let kept: Vec<_> = all.iter().skip(all.len().saturating_sub(MAX_FENCES)).map(|at| at.0.to_string()).collect();
    crate::topic_attributes::set_attribute(attributes, FENCES, &kept.join(";"));
}

/// Returns whether an attribute is one of this module's, which only the broker itself sets.
pub fn is_transfer_attribute(name: &str) -> bool {
    name.starts_with("transfer.")
}

/// Returns the number of read queues that a topic has once its removed queues are consumed.
pub fn requested_queues(config: &TopicConfig) -> i32 {
    get(&config.attributes, REQUESTED_QUEUES).parse().unwrap_or(config.read_queues)
}

/// Returns the value of [`HISTORY_QUEUES`], or 0.
pub fn history_queues(attributes: &[(String, String)]) -> i32 {
    get(attributes, HISTORY_QUEUES).parse().unwrap_or(0)
}

fn get<'a>(attributes: &'a [(String, String)], name: &str) -> &'a str {
    attributes.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
}
