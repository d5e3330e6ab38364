//! `QueryRoute` and `QueryAssignment`, which tell a client the brokers of a topic.
//!
//! Only a broker that has a topic knows its type, so any other broker forwards both calls.

mod endpoints;
#[cfg(test)]
mod tests;

use skylark_broker::view::TopicType;
use skylark_core::prelude::*;
use skylark_core::wire::body::ClusterInfo;
use skylark_core::wire::body::placement::{READ, WRITE};
use skylark_core::wire::request::{ProducerRequest, Request};

use self::endpoints::{Caller, Failover};
use crate::placement::{PLACEHOLDER_QUEUE, Placement, Shard, no_master};
use crate::proto::{
    Assignment, Broker, MessageQueue, MessageType, Permission, QueryAssignmentRequest, QueryAssignmentResponse,
    QueryRouteRequest, QueryRouteResponse, Resource,
};
use crate::{Code, Host, Method, Status, validate};

/// Returns a topic's queues. A missing topic is created if a send would create it, because clients cannot start, let
/// alone send, without a route.
pub(crate) async fn query_route(host: &impl Host, request: QueryRouteRequest) -> Result<QueryRouteResponse, Status> {
    let topic = validate::topic(request.topic.as_ref())?;
    host.permit(&Request::Route { topic, standard_json: true, zone: None })?;
    let mut placement = Placement::of(host, topic).await?;
    if placement.shards.is_empty() {
        placement = create_topic(host, topic).await?;
    }
    if placement.local.is_none() {
        return placement.forward(host, Method::QueryRoute, &request, topic).await;
    }
    let cluster = host.cluster().await?;
    let caller = Caller::new(host, request.endpoints.as_ref());
    let message_queues = route(request.topic.as_ref(), &placement, &cluster, caller);
    if message_queues.is_empty() {
        return Err(no_master(topic));
    }
    Ok(QueryRouteResponse { status: Some(Status::ok()), message_queues })
}

/// Returns one assignment for each readable broker. Every consumer gets all of them, because a broker shares its
/// queues among the consumers that ask, in ordered groups too.
pub(crate) async fn query_assignment(
    host: &impl Host,
    request: QueryAssignmentRequest,
) -> Result<QueryAssignmentResponse, Status> {
    let topic = validate::topic(request.topic.as_ref())?;
    host.permit(&Request::Route { topic, standard_json: true, zone: None })?;
    host.permit(&Request::ConsumerList { group: validate::group(request.group.as_ref())? })?;
    let placement = Placement::of(host, topic).await?;
    if placement.shards.is_empty() {
        return Err(not_found(topic));
    }
    if placement.local.is_none() {
        return placement.forward(host, Method::QueryAssignment, &request, topic).await;
    }
    let cluster = host.cluster().await?;
    let caller = Caller::new(host, request.endpoints.as_ref());
    let assignments = assignments(request.topic.as_ref(), &placement, &cluster, caller)?;
    Ok(QueryAssignmentResponse { status: Some(Status::ok()), assignments })
}

/// Creates a topic that has no route, unless a broker that is down may have it.
///
/// The NameServers drop a broker's topics together with the broker. A second, untyped topic of the same name would
/// permanently take over message groups and lite topics, whose earlier messages are on the first broker.
async fn create_topic(host: &impl Host, topic: &str) -> Result<Placement, Status> {
    // Like a send, a recall requires `Pub` on the whole topic.
    let publish = Request::Producer(ProducerRequest::Recall { group: None, topic, handle: "" });
    host.permit(&publish).map_err(|_| not_found(topic))?;
    if host.view(|view| view.limits().auto_create_topics) {
        let absent = host.absent_brokers().await;
        if let Some(broker) = absent.iter().find(|name| host.view(|view| view.name() != *name)) {
            let message = format!(
                "topic [{topic}] has no route, and is not created automatically because it may be on broker [{}], which \
                 is down; start that broker, or create the topic with: skylark topic create {topic}",
                broker.escape_debug()
            );
            return Err(Status::new(Code::HaNotAvailable, message));
        }
        // A broker may have returned since the first lookup.
        let placement = Placement::of(host, topic).await?;
        if !placement.shards.is_empty() {
            return Ok(placement);
        }
        placement.check_not_absent(topic)?;
    }
    host.create_topic(topic)?;
    Ok(Placement::with_route(host, topic, None))
}

fn route(
    topic: Option<&Resource>,
    placement: &Placement,
    cluster: &ClusterInfo,
    caller: Caller<'_>,
) -> Vec<MessageQueue> {
    let accepted = accepted_types(placement.local.and_then(|topic| topic.message_type));
    let mut queues = Vec::new();
    for (shard, broker) in masters(placement, cluster, caller) {
        let count = |bit, count| if shard.perm & bit == 0 { 0 } else { count };
        let readable = count(READ, shard.read_queues);
        let writable = count(WRITE, shard.write_queues);
        // The Node client uses only queue 0, so that one has every permission that any queue has.
        queues.extend((0..readable.max(writable).max(1)).map(|id| MessageQueue {
            // The Node client omits the namespace in some requests, and clients compare what they get with what they sent.
            topic: topic.cloned(),
            id: id as i32,
            permission: permission(id < readable, id < writable).into(),
            broker: Some(broker.clone()),
            accept_message_types: accepted.iter().map(|&kind| kind.into()).collect(),
        }));
    }
    // A front door chooses the broker itself.
    if accepted == [MessageType::Fifo] && caller.failover != Failover::FrontDoor {
        add_placeholders(&mut queues, placement);
    }
    queues
}

/// Fills the positions of the queues whose broker has no master, because a client maps a message group to a position.
///
/// A client cannot start with a dead endpoint, so a placeholder leads to a running broker, which refuses its queue ID.
fn add_placeholders(queues: &mut Vec<MessageQueue>, placement: &Placement) {
    let Some(template) = queues.first().cloned() else { return };
    for (name, count) in &placement.unavailable {
        let at = queues.partition_point(|queue| queue.broker.as_ref().is_some_and(|broker| broker.name < *name));
        let placeholder = |id| MessageQueue {
            id: PLACEHOLDER_QUEUE + id,
            permission: Permission::Write.into(),
            broker: template.broker.clone().map(|broker| Broker { name: name.clone(), ..broker }),
            ..template.clone()
        };
        queues.splice(at..at, (0..PLACEHOLDER_QUEUE.min(*count)).map(placeholder));
    }
}

fn assignments(
    topic: Option<&Resource>,
    placement: &Placement,
    cluster: &ClusterInfo,
    caller: Caller<'_>,
) -> Result<Vec<Assignment>, Status> {
    let name = crate::proto::name_of(topic);
    let masters = masters(placement, cluster, caller);
    if masters.is_empty() {
        return Err(no_master(name));
    }
    let readable = masters.into_iter().filter(|(shard, _)| shard.perm & READ != 0);
    let assignments: Vec<_> = readable
        .map(|(shard, broker)| Assignment {
            message_queue: Some(MessageQueue {
                topic: topic.cloned(),
                id: caller.assignment_id(broker.endpoints.as_ref()),
                permission: permission(true, shard.perm & WRITE != 0).into(),
                broker: Some(broker),
                accept_message_types: Vec::new(),
            }),
        })
        .collect();
    if assignments.is_empty() {
        let message = format!(
            "topic [{name}] is not readable; change its permission with `skylark topic update TOPIC --perm rw`"
        );
        return Err(Status::new(Code::Forbidden, message));
    }
    Ok(assignments)
}

/// Returns the masters that clients use for a topic, sorted by name.
fn masters<'a>(placement: &'a Placement, cluster: &ClusterInfo, caller: Caller<'_>) -> Vec<(&'a Shard, Broker)> {
    let is_lite = placement.local.is_some_and(|topic| topic.message_type == Some(TopicType::Lite));
    let with_broker = |shard: &'a Shard| {
        let endpoints = caller.endpoints(shard, placement.shards.len(), cluster)?;
        Some((shard, Broker { name: shard.broker.clone(), id: 0, endpoints: Some(endpoints) }))
    };
    placement
        .shards
        .iter()
        .filter(|shard| !is_lite || placement.lite_shard() == Some(shard))
        .filter_map(with_broker)
        .collect()
}

/// Returns the message types that a topic accepts. The list must be complete, because the Python client checks it
/// whatever the settings say.
fn accepted_types(topic_type: Option<TopicType>) -> &'static [MessageType] {
    match topic_type {
        Some(TopicType::Normal) => &[MessageType::Normal],
        Some(TopicType::Fifo) => &[MessageType::Fifo],
        Some(TopicType::Delay) => &[MessageType::Delay],
        Some(TopicType::Transaction) => &[MessageType::Transaction],
        Some(TopicType::Lite) => &[MessageType::Lite],
        Some(TopicType::Priority) => &[MessageType::Priority],
        Some(TopicType::Mixed) | None => {
            &[MessageType::Normal, MessageType::Fifo, MessageType::Delay, MessageType::Transaction]
        }
    }
}

fn permission(is_readable: bool, is_writable: bool) -> Permission {
    match (is_readable, is_writable) {
        (true, true) => Permission::ReadWrite,
        (true, false) => Permission::Read,
        (false, true) => Permission::Write,
        (false, false) => Permission::None,
    }
}

fn not_found(topic: &str) -> Status {
    let message = format!("topic [{topic}] does not exist; create it with: skylark topic create {topic}");
    Status::new(Code::TopicNotFound, message)
}
