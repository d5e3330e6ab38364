//! The topic attributes in which a broker records the messages that a drain or a migration brings to it. See
//! docs/internals/drain.md.

use crate::prelude::*;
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
