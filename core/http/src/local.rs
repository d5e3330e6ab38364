//! Decides whether this broker serves a request.

use std::time::Duration;

use skylark_core::config::Role;
use skylark_core::wire::body::TopicRoute;
use skylark_core::wire::body::drain::DrainState;
use skylark_core::wire::body::placement::{WRITE, master_of, queue_index};

use crate::params::Target;
use crate::placement::{self, Access, Choice, DEFAULT_TOPIC, FRESH_ROUTE_TTL};
use crate::{ApiError, Host, send};

/// A snapshot of this broker's role, and of one topic on it.
#[derive(Clone, Copy)]
pub struct LocalState {
    /// Whether the broker is neither draining nor retired.
    is_active: bool,
    pub is_master: bool,
    /// The numbers of read queues and write queues, if the topic exists on this broker.
    pub queues: Option<(i32, i32)>,
    is_moving_keys: bool,
    /// The broker's `brokerPermission`.
    permission: i32,
}

impl LocalState {
    pub fn of(host: &impl Host, topic: &str) -> Self {
        let now = host.now().wall;
        host.read(|broker| Self {
            is_master: broker.config().role != Role::Slave,
            queues: broker.topic_config(topic).map(|config| (config.read_queues, config.write_queues)),
            is_moving_keys: broker.is_moving_keys(now, topic),
            permission: broker.config().permission,
            is_active: broker.drain_state() == DrainState::Active,
        })
    }
}

/// Checks that this broker is the one to serve a request, using a route that is at most `max_age` old. Returns the
/// queue that a send must use, or -1 for any queue.
pub async fn place(
    host: &impl Host,
    target: &Target,
    access: Access<'_>,
    local: LocalState,
    mut max_age: Duration,
) -> Result<i32, ApiError> {
    if local.is_moving_keys && matches!(access, Access::Keyed(_)) || !local.is_active || local.queues.is_none() {
        max_age = FRESH_ROUTE_TTL;
    } else if local.is_master && local.permission & WRITE != 0 && matches!(access, Access::AnyQueue) {
        return Ok(-1);
    }
    loop {
        let mut route = host.route(&target.topic, max_age).await.map_err(ApiError::unavailable)?;
        // Two attempts must not create the topic on two brokers.
        if route.is_none() && local.queues.is_none() && matches!(access, Access::Idempotent(_)) {
            route = host.route(DEFAULT_TOPIC, max_age).await.map_err(ApiError::unavailable)?;
        }
        let result = place_by(host, route.as_deref(), target, access, local);
        if result.is_ok() || max_age <= FRESH_ROUTE_TTL {
            return result;
        }
        max_age = FRESH_ROUTE_TTL;
    }
}

fn place_by(
    host: &impl Host,
    route: Option<&TopicRoute>,
    target: &Target,
    access: Access<'_>,
    local: LocalState,
) -> Result<i32, ApiError> {
    let applies = |route: &&TopicRoute| match access {
        _ if !route.brokers.is_empty() => true,
        Access::Lite | Access::Idempotent(_) => true,
        _ => route.queues.iter().any(|queues| queues.broker != host.shared().name),
    };
    let Some(route) = route.filter(applies) else {
        // No NameServer lists the topic, so it is on this broker or nowhere.
        return match access {
            _ if !local.is_master => Err(ApiError::not_master()),
            Access::Read(Some(name)) if name != host.shared().name => {
                Err(placement::not_on_broker(&target.topic, name))
            }
            Access::Keyed(hash) => Ok(queue_index(hash, local.queues.map_or(send::DEFAULT_QUEUES, |(_, write)| write))),
            _ => Ok(-1),
        };
    };
    // Each of a topic's masters can stream the whole topic.
    if matches!(access, Access::Read(None))
        && local.is_master
        && local.queues.is_some()
        && placement::read_brokers(route).contains(&host.shared().name)
    {
        return Ok(-1);
    }
    let Choice { broker, queue } = placement::choose(route, &target.topic, access, host.addrs().peer.port().into())?;
    if broker != host.shared().name {
        return Err(placement::redirect(route, &broker, host.is_tls(), target));
    }
    if local.is_master {
        return Ok(queue);
    }
    // Until the NameServers learn of a new leader, the route may still name this node.
    let own_address = host.read(|broker| broker.config().advertise.clone());
    let own_address = own_address.unwrap_or_else(|| host.addrs().local.to_string());
    if master_of(route, &broker) == Some(&own_address) {
        return Err(ApiError::not_master());
    }
    Err(placement::redirect(route, &broker, host.is_tls(), target))
}
