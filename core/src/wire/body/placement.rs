//! The placement of sharding keys, lite topics and deduplication keys, and the *absent brokers* of a route: those that
//! had the topic when they went down. A broker keeps its share of each while it is absent or has no master.
//!
//! A Skylark NameServer adds the members `absentBrokers` and `liteBroker` to a route, which other clients ignore. If the
//! topic has only absent brokers, their list ends the remark of `TOPIC_NOT_EXIST`, and starts with the home of the lite
//! topics. [`TopicRoute`] is a public type that cannot gain a field, so a decoded route shows an absent broker as an
//! empty entry of `queues` that `brokers` lacks, and the home as a bit of `sys_flag`.
//!
//! While a broker is absent, the member `keyQueues` lists all [`key_queues`] in the syntax of `orderTopicConf`. A decoded
//! route has it in `order_conf`.
//!
//! The member `replacedBrokers` merges the attribute [`REPLACED_BROKERS`] of the topic's brokers, in the same syntax.

use super::transfer::is_transfer_attribute;
use super::{QueueData, TopicRoute, try_push};
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::json::{self, Reader};

/// Bit of `perm`: consumers may read.
pub const READ: i32 = 4;
/// Bit of `perm`: producers may write.
pub const WRITE: i32 = 2;

/// The topic attribute that keeps sharding keys in order while their queues change. It is either [`PAUSED`], or the new
/// [`key_queues`], to which the broker appends `@` and the time in Unix ms until which it enforces them.
pub const KEYS_MOVING: &str = "keys.moving";
/// The value of [`KEYS_MOVING`] with which a broker refuses all keyed sends.
pub const PAUSED: &str = "paused";
/// The age of a route above which a client refreshes it before a keyed send, in ms.
pub const MAX_KEY_ROUTE_AGE_MS: i64 = 40_000;

/// The topic attribute in which a broker records when it accepted the parent's first lite topic, in Unix ms. The value
/// is 0 if an earlier release accepted it, and not a number if a drain has left the broker with mere copies.
pub const LITE_SINCE: &str = "lite.since";
/// The namespace of a NameServer's KV config that maps each parent topic to its home, as `SINCE:BROKER`.
pub const HOMES: &str = "LITE_TOPIC_HOME";
/// The topic attribute that lists `NAME@STAMP` entries, separated by semicolons. An entry tells bridges that the log that
/// had the broker name is permanently gone, and that its messages must not be sent again. The stamp is in Unix ms, and
/// exceeds every earlier stamp of that name.
pub const REPLACED_BROKERS: &str = "replaced.brokers";
/// Maximum number of replaced brokers per topic. The entry with the lowest stamp is evicted first.
pub const MAX_REPLACED: usize = 64;
/// Maximum length of a replaced broker's name, in bytes.
pub const MAX_REPLACED_NAME: usize = 127;

/// The end of `replacedBrokers` in a cluster that cannot have a second broker.
pub const SOLE_BROKER: &str = ";*";

pub(super) const REPLACED_KEY: &str = "replacedBrokers";
pub(super) const HOME_KEY: &str = "liteBroker";
pub(super) const KEY_QUEUES_KEY: &str = "keyQueues";
const HOME_FLAG: i32 = 1 << 30;
pub(super) const ABSENT_KEY: &str = "absentBrokers";
const ABSENT_REMARK: &str = ". These brokers had the topic and are down: ";

/// Returns whether a topic attribute records one broker's state, so that tools must neither copy nor compare it.
pub fn is_state_attribute(name: &str, value: &str) -> bool {
    [LITE_SINCE, REPLACED_BROKERS, super::storage::PREVIOUS_RETENTION].contains(&name)
        || name == KEYS_MOVING && value != PAUSED
        || is_transfer_attribute(name)
}

/// Returns the brokers that share a topic's sharding keys, sorted by name, each with its number of write queues. The list
/// is incomplete if there is an [`unknown_share`].
pub fn key_queues(route: &TopicRoute) -> Vec<(&str, i32)> {
    let conf = route.order_conf.as_deref().unwrap_or_default();
    let mut shares = parse_key_queues(conf);
    for queues in route.queues.iter().filter(|queues| conf.is_empty() && queues.perm & WRITE != 0) {
        add_share(&mut shares, &queues.broker, queues.write_queues);
    }
    shares
}

/// Returns an absent broker whose write queues the NameServer did not report. No key can be placed without them.
pub fn unknown_share(route: &TopicRoute) -> Option<&str> {
    route.queues.iter().map(|queues| &*queues.broker).find(|name| route.order_conf.is_none() && is_absent(route, name))
}

/// Parses [`key_queues`] from the syntax of `orderTopicConf`, such as `broker-a:4;broker-b:4`.
pub fn parse_key_queues(text: &str) -> Vec<(&str, i32)> {
    let mut shares = Vec::new();
    for (broker, count) in text.split(';').filter_map(|part| part.split_once(':')) {
        add_share(&mut shares, broker, count.trim().parse().unwrap_or(0));
    }
    shares
}

fn add_share<'a>(shares: &mut Vec<(&'a str, i32)>, broker: &'a str, count: i32) {
    if let (Err(at), 1..) = (shares.binary_search_by(|(other, _)| (*other).cmp(broker)), count) {
        shares.insert(at, (broker, count));
    }
}

/// The inverse of [`parse_key_queues`].
pub fn format_key_queues(shares: &[(&str, i32)]) -> String {
    let mut text = String::new();
    for (broker, count) in shares {
        text.extend([if text.is_empty() { "" } else { ";" }, &format!("{broker}:{count}")]);
    }
    text
}

/// Maps the Java hash of a key to one of `count` queues, like Java's `SelectMessageQueueByHash`.
pub fn queue_index(hash: i32, count: i32) -> i32 {
    (hash % count.max(1)).abs()
}

/// Returns the broker and the queue ID for the Java hash of a key.
pub fn key_queue<'a>(shares: &[(&'a str, i32)], hash: i32) -> Option<(&'a str, i32)> {
    let mut index = queue_index(hash, shares.iter().fold(0, |total, (_, count)| count.saturating_add(total)));
    for &(broker, count) in shares {
        if index < count {
            return Some((broker, index));
        }
        index -= count;
    }
    None
}

/// Returns the address of a broker's master, unless the broker is absent or has none.
pub fn master_of<'a>(route: &'a TopicRoute, broker: &str) -> Option<&'a str> {
    route.brokers.iter().find(|data| data.name == broker)?.master()
}

/// Returns the broker that holds a parent's lite topics, even if it is absent: the recorded home, or else the first by
/// name.
pub fn lite_broker(route: &TopicRoute) -> Option<&str> {
    recorded_home(route).or_else(|| route.queues.iter().map(|queues| &*queues.broker).min())
}

/// Returns the home that the NameServer has recorded for a parent's lite topics.
pub fn recorded_home(route: &TopicRoute) -> Option<&str> {
    route.queues.iter().find(|queues| queues.sys_flag & HOME_FLAG != 0).map(|queues| &*queues.broker)
}

/// Returns the brokers that share a topic's deduplication keys. A broker that is down keeps its share, because it may have
/// the first attempt of a send.
pub fn dedup_brokers(route: &TopicRoute) -> impl Iterator<Item = &str> {
    let was_writable =
        |broker: &str| route.order_conf.is_none() || key_queues(route).iter().any(|(name, _)| *name == broker);
    let has_share = move |queues: &&QueueData| {
        queues.perm & WRITE != 0 && queues.write_queues > 0
            || is_absent(route, &queues.broker) && was_writable(&queues.broker)
    };
    route.queues.iter().filter(has_share).map(|queues| &*queues.broker)
}

/// Selects the broker for the Java hash of a deduplication key. With rendezvous hashing, a new broker moves only the keys
/// that it takes over.
pub fn dedup_broker<N: AsRef<str>>(brokers: impl Iterator<Item = N>, hash: i32) -> Option<N> {
    let mix = |state: u64, byte| (state ^ state >> 32 ^ u64::from(byte)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    brokers.max_by_key(|name| name.as_ref().bytes().chain(hash.to_be_bytes()).fold(0, mix))
}

/// Parses a value in [`HOMES`].
pub fn parse_home(value: &str) -> Option<(i64, &str)> {
    let (since, broker) = value.split_once(':')?;
    Some((since.parse().ok()?, broker))
}

/// Returns whether a broker in the route's `queues` is absent.
pub fn is_absent(route: &TopicRoute, broker: &str) -> bool {
    route.brokers.iter().all(|listed| listed.name != broker)
}

/// A route with the members that a Skylark NameServer adds.
#[derive(Debug, Default)]
pub struct Route {
    /// Includes the absent brokers and the recorded home.
    pub route: TopicRoute,
    /// The replaced brokers, in the syntax of [`REPLACED_BROKERS`].
    pub replaced: String,
}

impl Route {
    pub fn decode(body: &[u8]) -> Result<Self, WireError> {
        let mut route = TopicRoute::decode(body)?;
        let mut home = String::new();
        let mut replaced = String::new();
        Reader::new(body).object(|r, key| match &*key {
            ABSENT_KEY => read_absent(r, &mut route),
            KEY_QUEUES_KEY => r.string().map(|queues| route.order_conf = Some(queues)),
            HOME_KEY => r.string().map(|name| home = name),
            REPLACED_KEY => r.string().map(|list| replaced = list),
            _ => r.skip(),
        })?;
        for queues in &mut route.queues {
            queues.sys_flag = queues.sys_flag & !HOME_FLAG | if queues.broker == home { HOME_FLAG } else { 0 };
        }
        Ok(Self { route, replaced })
    }

    /// Returns the names and stamps of the replaced brokers, sorted by name.
    pub fn replaced_brokers(&self) -> Vec<(String, u64)> {
        let mut replaced = Vec::new();
        merge_replaced(&mut replaced, &self.replaced);
        replaced
    }

    pub fn is_replaced(&self, broker: &str) -> bool {
        self.replaced.split(';').any(|entry| entry.strip_prefix(broker).is_some_and(|rest| rest.starts_with('@')))
    }

    /// Returns whether the route's broker is the only one that its cluster can have.
    pub fn has_sole_broker(&self) -> bool {
        self.replaced.ends_with(SOLE_BROKER)
    }
}

/// Decodes a [`Route`] for a caller that ignores replaced brokers.
pub fn decode_route(body: &[u8]) -> Result<TopicRoute, WireError> {
    Ok(Route::decode(body)?.route)
}

/// Returns a route of the absent brokers in the remark of `TOPIC_NOT_EXIST`, if it has any.
pub fn decode_remark(remark: &str) -> Option<TopicRoute> {
    let mut route = TopicRoute::default();
    read_absent(&mut Reader::new(remark.split_once(ABSENT_REMARK)?.1.as_bytes()), &mut route).ok()?;
    route.queues.first_mut()?.sys_flag = HOME_FLAG;
    Some(route)
}

/// Appends the absent brokers to the remark of `TOPIC_NOT_EXIST`.
pub fn extend_remark(remark: &mut String, absent: &[&str]) {
    if !absent.is_empty() {
        let mut list = Vec::new();
        json::list(&mut list, absent, |out, name| json::string(out, name));
        remark.extend([ABSENT_REMARK, &String::from_utf8_lossy(&list)]);
    }
}

fn read_absent(r: &mut Reader<'_>, route: &mut TopicRoute) -> Result<(), WireError> {
    r.list(|r| try_push(&mut route.queues, QueueData { broker: r.string()?, ..QueueData::default() }))
}

/// Adds the valid entries of a [`REPLACED_BROKERS`] value to a list that is sorted by name. The highest stamp of a name
/// wins.
pub fn merge_replaced(replaced: &mut Vec<(String, u64)>, value: &str) {
    for (name, stamp) in value.split(';').filter_map(parse_replaced) {
        match replaced.binary_search_by(|(other, _)| other.as_str().cmp(name)) {
            Ok(at) => replaced[at].1 = replaced[at].1.max(stamp),
            Err(at) => replaced.insert(at, (name.into(), stamp)),
        }
        if replaced.len() > MAX_REPLACED {
            replaced.remove((0..replaced.len()).min_by_key(|at| replaced[*at].1).unwrap_or(0));
        }
    }
}

/// Parses one entry of [`REPLACED_BROKERS`].
pub fn parse_replaced(entry: &str) -> Option<(&str, u64)> {
    let (name, stamp) = entry.rsplit_once('@')?;
    let is_reserved = |byte: u8| byte.is_ascii_control() || b",;=".contains(&byte);
    let is_valid = (1..=MAX_REPLACED_NAME).contains(&name.len()) && !name.bytes().any(is_reserved);
    is_valid.then_some((name, stamp.parse().ok()?))
}

/// Formats a value of [`REPLACED_BROKERS`].
pub fn format_replaced(replaced: &[(String, u64)]) -> String {
    let mut value = String::new();
    for (name, stamp) in replaced {
        value.extend([if value.is_empty() { "" } else { ";" }, &format!("{name}@{stamp}")]);
    }
    value
}
