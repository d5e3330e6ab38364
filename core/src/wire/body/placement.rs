//! The placement of lite topics and deduplication keys, and the *absent brokers* of a route: those that had the topic when
//! they went down.
//!
//! A Skylark NameServer adds the members `absentBrokers` and `liteBroker` to a route, which other clients ignore. If the
//! topic has only absent brokers, their list ends the remark of `TOPIC_NOT_EXIST`, and starts with the home of the lite
//! topics. [`TopicRoute`] is a public type that cannot gain a field, so a decoded route shows an absent broker as an
//! empty entry of `queues` that `brokers` lacks, and the home as a bit of `sys_flag`.
//!
//! The member `replacedBrokers` merges the attribute [`REPLACED_BROKERS`] of the topic's brokers, in the same syntax.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{QueueData, TopicRoute, try_push};
use crate::wire::WireError;
use crate::wire::json::{self, Reader};

/// The topic attribute in which a broker records when it accepted the parent's first lite topic, in Unix ms. The value
/// is 0 if an earlier release accepted it.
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
const HOME_FLAG: i32 = 1 << 30;
pub(super) const ABSENT_KEY: &str = "absentBrokers";
const ABSENT_REMARK: &str = ". These brokers had the topic and are down: ";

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
    const WRITE: i32 = 2;
    let has_share =
        |queues: &&QueueData| queues.perm & WRITE != 0 && queues.write_queues > 0 || is_absent(route, &queues.broker);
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

/// Decodes a route together with its absent brokers and its recorded home.
pub fn decode_route(body: &[u8]) -> Result<TopicRoute, WireError> {
    let mut route = TopicRoute::decode(body)?;
    let mut home = String::new();
    Reader::new(body).object(|r, key| match &*key {
        ABSENT_KEY => read_absent(r, &mut route),
        HOME_KEY => r.string().map(|name| home = name),
        _ => r.skip(),
    })?;
    for queues in &mut route.queues {
        queues.sys_flag = queues.sys_flag & !HOME_FLAG | if queues.broker == home { HOME_FLAG } else { 0 };
    }
    Ok(route)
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

/// Returns the names and stamps of a route's replaced brokers, sorted by name.
pub fn replaced_brokers(route_body: &[u8]) -> Vec<(String, u64)> {
    let mut replaced = Vec::new();
    merge_replaced(&mut replaced, &replaced_text(route_body));
    replaced
}

/// Returns whether a route's broker is the only one that its cluster can have.
pub fn has_sole_broker(route_body: &[u8]) -> bool {
    replaced_text(route_body).ends_with(SOLE_BROKER)
}

fn replaced_text(route_body: &[u8]) -> String {
    let mut text = String::new();
    _ = Reader::new(route_body).object(|r, key| match &*key {
        REPLACED_KEY => r.string().map(|value| text = value),
        _ => r.skip(),
    });
    text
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
