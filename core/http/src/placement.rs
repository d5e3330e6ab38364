//! Chooses the broker for a request from its topic's route, in the same way as the client libraries.

use std::time::Duration;

use http::StatusCode;
use skylark_core::wire::body::TopicRoute;
use skylark_core::wire::body::placement::{
    READ, dedup_broker, dedup_brokers, is_absent, key_queue, key_queues, lite_broker, master_of, unknown_share,
};

use crate::error::ApiError;
use crate::params::{Operation, SendParams, Target};

/// The template for auto-created topics.
pub const DEFAULT_TOPIC: &str = "TBW102";
/// Maximum age of a route with which a server keeps doing what it did. Clients refresh their routes as often.
pub const ROUTE_TTL: Duration = Duration::from_secs(30);
/// Maximum age of a route that chooses a broker, creates a topic, or turns a request away.
pub const FRESH_ROUTE_TTL: Duration = Duration::from_secs(1);

/// The part of a request that decides which broker serves it.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    /// A send or a stream for a lite topic.
    Lite,
    /// A send that any writable broker can store.
    AnyQueue,
    /// A send with the hash of its ordering key.
    Keyed(i32),
    /// A send with the hash of its idempotency key.
    Idempotent(i32),
    /// A stream or a worker of a whole topic, or of its part on the named broker.
    Read(Option<&'a str>),
}

impl<'a> Access<'a> {
    pub fn of(target: &Target, operation: &'a Operation) -> Self {
        match operation {
            Operation::Work(params) => Self::Read(params.required_broker()),
            Operation::Send(params) => Self::send(target, params),
            Operation::Stream(params) => Self::stream(target, params.broker.as_deref()),
        }
    }

    pub fn send(target: &Target, params: &SendParams) -> Self {
        let unordered = params.dedup_hash.map_or(Self::AnyQueue, Self::Idempotent);
        if target.lite.is_some() { Self::Lite } else { params.order_hash.map_or(unordered, Self::Keyed) }
    }

    pub fn stream(target: &Target, broker: Option<&'a str>) -> Self {
        if target.lite.is_some() { Self::Lite } else { Self::Read(broker) }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Choice {
    pub broker: String,
    /// The queue for a send, or -1 for any queue.
    pub queue: i32,
}

/// Chooses a broker. `spread` selects among brokers that are equally suitable.
pub fn choose(route: &TopicRoute, topic: &str, access: Access<'_>, spread: i32) -> Result<Choice, ApiError> {
    let any_queue = |broker: &str| Choice { broker: broker.into(), queue: -1 };
    let mut names: Vec<&str> = route.queues.iter().map(|queues| queues.broker.as_str()).collect();

    names.sort_unstable();
    let choice = match access {
        Access::Lite => lite_broker(route).map(any_queue),
        Access::AnyQueue => {
            let mut shares = key_queues(route);
            shares.retain(|(broker, _)| master_of(route, broker).is_some());
            key_queue(&shares, spread).map(|(broker, _)| broker).or(unknown_share(route)).map(any_queue)
        }
        Access::Keyed(hash) => {
            if let Some(broker) = unknown_share(route) {
                return Err(no_master(broker));
            }
            key_queue(&key_queues(route), hash).map(|(broker, queue)| Choice { broker: broker.into(), queue })
        }
        Access::Idempotent(hash) => dedup_broker(dedup_brokers(route), hash).map(any_queue),
        Access::Read(Some(name)) if names.contains(&name) => Some(any_queue(name)),
        Access::Read(Some(name)) => return Err(not_on_broker(topic, name)),
        Access::Read(None) => {
            let readable = read_brokers(route);
            // If no master is readable, another broker explains why.
            let rank = |name: &&str| (readable.iter().all(|other| other != name), master_of(route, name).is_none());
            names.into_iter().min_by_key(rank).map(any_queue)
        }
    };
    choice.ok_or_else(|| {
        ApiError::unavailable(format!("topic [{topic}] has no writable master; check its permission, or retry later"))
    })
}

/// Returns the sorted names of the brokers that a stream of a whole topic follows, including those that are down.
pub fn read_brokers(route: &TopicRoute) -> Vec<String> {
    let followed = route
        .queues
        .iter()
        .filter(|queues| queues.perm & READ != 0 && queues.read_queues > 0 || is_absent(route, &queues.broker));
    let mut names: Vec<String> = followed.map(|queues| queues.broker.clone()).collect();
    names.sort_unstable();
    names
}

/// Returns the redirect to the master of `broker`, or an error if it has none.
pub fn redirect(route: &TopicRoute, broker: &str, is_tls: bool, target: &Target) -> ApiError {
    let is_valid =
        |address: &&str| address.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".:-_[]".contains(&byte));
    let Some(address) = master_of(route, broker).filter(is_valid) else {
        return no_master(broker);
    };
    let scheme = if is_tls { "https" } else { "http" };
    let message = format!("broker [{broker}] serves this request; repeat it, with its credentials, at the location");
    let location = Some(format!("{scheme}://{address}{}", target.uri));
    ApiError { location, ..ApiError::new(StatusCode::TEMPORARY_REDIRECT, "moved", message) }
}

fn no_master(broker: &str) -> ApiError {
    ApiError::unavailable(format!("broker [{broker}] has no master or Raft leader; retry later"))
}

pub fn not_on_broker(topic: &str, broker: &str) -> ApiError {
    let broker = &broker[..broker.floor_char_boundary(40)];
    ApiError::not_found(format!("topic [{topic}] is not on broker {broker:?}; check the name, or omit the parameter"))
}

#[cfg(test)]
mod tests {
    use skylark_core::wire::body::{BrokerData, QueueData};

    use super::*;

    /// Returns a route with two write queues on each of the brokers `b` and `a`, and on `c`, which has no master.
    fn route() -> TopicRoute {
        let brokers = [("b", 0), ("a", 0), ("c", 1)].map(|(name, id)| BrokerData {
            cluster: "cluster".into(),
            name: name.into(),
            addresses: vec![(id, format!("{name}:1"))],
            acting_master: false,
        });
        let queues = ["b", "a", "c"].map(|name| QueueData {
            broker: name.into(),
            read_queues: 2,
            write_queues: 2,
            perm: 6,
            sys_flag: 0,
        });
        TopicRoute { brokers: brokers.into(), queues: queues.into(), order_conf: None }
    }

    fn chosen(route: &TopicRoute, access: Access<'_>) -> (String, i32) {
        let Choice { broker, queue } = choose(route, "t", access, 0).expect("a broker");
        (broker, queue)
    }

    #[test]
    fn ordering_key_selects_the_same_queue_as_a_client() {
        for (hash, broker, queue) in [(0, "a", 0), (1, "a", 1), (8, "b", 0), (-5, "c", 1), (i32::MIN, "b", 0)] {
            assert_eq!(chosen(&route(), Access::Keyed(hash)), (broker.into(), queue), "{hash}");
        }
        let ordered = TopicRoute { order_conf: Some("c:1;b:3".into()), ..route() };
        assert_eq!(chosen(&ordered, Access::Keyed(3)), ("c".into(), 0));
        let mut incomplete = route();
        incomplete.brokers.pop();
        assert_eq!(choose(&incomplete, "t", Access::Keyed(0), 0).expect_err("c's share is unknown").status, 503);
    }

    #[test]
    fn stream_goes_to_the_first_broker_unless_it_names_one() {
        assert_eq!(chosen(&route(), Access::Lite).0, "a");
        assert_eq!(chosen(&route(), Access::Read(Some("b"))).0, "b");
        assert_eq!(chosen(&route(), Access::Read(None)).0, "a");
        assert_eq!(choose(&route(), "t", Access::Read(Some("x")), 0).expect_err("no such broker").status, 404);
    }
}
