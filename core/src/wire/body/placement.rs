//! The placement of lite topics, and the *absent brokers* of a route: those that had the topic when they went down.
//!
//! A Skylark NameServer lists absent brokers in the route's member `absentBrokers`, which other clients ignore. If the
//! topic has no other broker, the list ends the remark of `TOPIC_NOT_EXIST`. [`TopicRoute`] is a public type that cannot
//! gain a field, so a decoded route shows an absent broker as an empty entry of `queues` that `brokers` lacks.

use alloc::string::String;
use alloc::vec::Vec;

use super::{QueueData, TopicRoute, try_push};
use crate::wire::WireError;
use crate::wire::json::{self, Reader};

pub(super) const ABSENT_KEY: &str = "absentBrokers";
const ABSENT_REMARK: &str = ". These brokers had the topic and are down: ";

/// Returns the broker that holds a parent's lite topics: the first by name, even if it is absent.
pub fn lite_broker(route: &TopicRoute) -> Option<&str> {
    route.queues.iter().map(|queues| &*queues.broker).min()
}

/// Returns whether a broker in the route's `queues` is absent.
pub fn is_absent(route: &TopicRoute, broker: &str) -> bool {
    route.brokers.iter().all(|listed| listed.name != broker)
}

/// Decodes a route together with its absent brokers.
pub fn decode_route(body: &[u8]) -> Result<TopicRoute, WireError> {
    let mut route = TopicRoute::decode(body)?;
    Reader::new(body).object(|r, key| if &*key == ABSENT_KEY { read_absent(r, &mut route) } else { r.skip() })?;
    Ok(route)
}

/// Returns a route of the absent brokers in the remark of `TOPIC_NOT_EXIST`, if it has any.
pub fn decode_remark(remark: &str) -> Option<TopicRoute> {
    let mut route = TopicRoute::default();
    read_absent(&mut Reader::new(remark.split_once(ABSENT_REMARK)?.1.as_bytes()), &mut route).ok()?;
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
