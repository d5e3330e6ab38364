//! Typed request and response bodies, and the file formats of the broker's tables.
//!
//! Keys are written in alphabetical order and without whitespace, because the Go client extracts route addresses from
//! the raw text. Offset tables use `MessageQueue` objects as keys, which both Java and Go accept. Decoders ignore
//! unknown keys, use defaults for missing keys, and accept the lenient syntax of `wire::json`. The number of decoded
//! entries is limited (SEC-8).
//!
//! A body has an `encode_*` function instead of a struct if the struct would only repeat the arguments. The macros in
//! `object` generate the codecs of plain objects.

pub mod activity;
pub mod bridge;
pub mod broker_stats;
pub mod catalog;
pub mod connections;
pub mod consume_stats;
pub mod consumers;
pub mod drain;
pub mod edge;
pub mod heartbeat;
pub mod kv;
pub mod lane;
pub mod lite;
pub mod locks;
pub mod losses;
mod object;
pub mod placement;
pub mod pop;
#[cfg(feature = "server")]
pub mod raft_health;
#[cfg(feature = "server")]
pub mod raft_meta;
pub mod register;
pub mod retry_policy;
pub mod route;
pub mod settings;
pub mod storage;
pub mod tables;
pub mod topics;
pub mod transfer;

use self::object::{codecs, encode_object, members, objects};
use super::WireError;
use super::json::Reader;
use super::types::DataVersion;
use crate::prelude::*;
pub use connections::GroupMembers;
pub use consume_stats::{ConsumeOffset, ConsumeStats, queue_offsets};
pub use consumers::{LockRequest, locked_queues, topic_groups};
pub use kv::KeyValues;
#[cfg(feature = "server")]
pub use raft_meta::{EmptyQueue, LogKey, RaftMember, RaftMeta};
pub use route::{BrokerData, ClusterInfo, QueueData, TopicRoute};
pub use tables::{DelayTable, GroupConfig, GroupTable, OffsetTable};
pub use topics::{MessageQueue, QueueStats, TopicConfigTable, TopicStats, topic_configs};

/// Maximum number of entries in a decoded list or table.
pub const MAX_ENTRIES: usize = 1 << 17;

/// Appends `item` to a list that is being decoded. Fails if the list already has [`MAX_ENTRIES`] items.
fn try_push<T>(list: &mut Vec<T>, item: T) -> Result<(), WireError> {
    if list.len() >= MAX_ENTRIES {
        return Err(WireError::TooLong { item: "list length", max: MAX_ENTRIES });
    }
    list.push(item);
    Ok(())
}

members!(DataVersion, Self::default(), {
    counter = "counter",
    state_version = "stateVersion",
    timestamp = "timestamp",
});
codecs!(DataVersion);

/// Encodes `{"topicList":[..]}`, the response to every request that lists topics. Some responses also include a broker
/// address.
pub fn encode_topics<T: AsRef<str>>(broker: Option<&str>, topics: impl IntoIterator<Item = T>) -> Vec<u8> {
    encode_object(|o| {
        if let Some(address) = broker {
            o.str("brokerAddr", address);
        }
        o.strings("topicList", topics);
    })
}

objects! {
    /// The response to `GET_ALL_TOPIC_LIST_FROM_NAMESERVER`: `{"topicList":[..]}`.
    TopicList {
        topics: Vec<String> = "topicList",
    }

    /// The response to `GET_CONSUMER_LIST_BY_GROUP`: `{"consumerIdList":[..]}`.
    ConsumerIds {
        /// Client ids.
        ids: Vec<String> = "consumerIdList",
        /// Whether the requesting member must pop instead of pull. A Skylark extension.
        must_pop: Option<bool> = "mustPop",
    }
}

/// Reads the member `name` of a JSON body and skips all others. Returns the default if the member is missing.
fn read_member<'a, T: Default>(
    bytes: &'a [u8],
    name: &str,
    mut read: impl FnMut(&mut Reader<'a>) -> Result<T, WireError>,
) -> Result<T, WireError> {
    let mut found = T::default();
    Reader::new(bytes).object(|r, key| {
        if key == name {
            found = read(r)?;
            return Ok(());
        }
        r.skip()
    })?;
    Ok(found)
}
