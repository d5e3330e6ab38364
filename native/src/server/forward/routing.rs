//! Chooses the servers for a remoting request at a front door.
//!
//! Apache's clients see one address for all brokers. Java names the broker in most requests. For the other requests, the
//! topic or the consumer group must determine it.
//!
//! Invariant: a request that reads or changes one broker's queue is refused if its broker is ambiguous.

use skylark_core::wire::body::placement::key_queues;
use skylark_core::wire::codes::{Code, Language, VERSION, request as rc};
use skylark_core::wire::frame::Frame;
use skylark_core::wire::json::Reader;
use skylark_core::wire::names::RETRY_PREFIX;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::Request;
use skylark_tools::net::exchange::Parsed;

use super::Forwarder;
use super::directory::DEFAULT_TOPIC;
use super::handshake::text;
use super::old_clients::{REMEDY, omits_brokers};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Server {
    /// The NameServer at this address.
    Namesrv(String),
    /// The master of the broker with this name.
    Broker(String),
}

/// The servers whose success makes a request succeed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quorum {
    Any,
    All,
}

/// Returns whether the sender is one of Skylark's clients, which open a tunnel to each broker.
pub(super) fn can_tunnel(frame: &Frame<'_>) -> bool {
    frame.language() == Language::RUST && frame.version() == VERSION
}

/// Returns the group of a retry topic that an old client uses. The topic is on every broker that gets the group's heartbeats,
/// but has messages only where the group's own topics are.
pub(super) fn inferred_retry_group<'a>(frame: &Frame<'a>) -> Option<&'a str> {
    let field = if frame.code() == rc::SEND_MESSAGE_V2 { "b" } else { "topic" };
    omits_brokers(frame).then(|| text(frame, field)?.strip_prefix(RETRY_PREFIX))?
}

pub(super) fn unavailable(reason: impl Into<String>) -> Refusal {
    Refusal::new(Code::SERVICE_NOT_AVAILABLE, reason)
}

/// Returns the servers for a request. `heartbeat` is the client's latest one.
pub(super) async fn route(
    door: &Forwarder,
    frame: &Frame<'_>,
    heartbeat: &[u8],
) -> Result<(Vec<Server>, Quorum), Refusal> {
    let namesrvs = || door.directory.namesrvs.iter().cloned().map(Server::Namesrv);
    match frame.code() {
        rc::REGISTER_BROKER
        | rc::UNREGISTER_BROKER
        | rc::REGISTER_TOPIC_IN_NAMESRV
        | rc::QUERY_DATA_VERSION
        | rc::BROKER_HEARTBEAT => Err(Refusal::new(
            Code::NO_PERMISSION,
            "a broker cannot register through a front door; set namesrvAddr to the NameServers",
        )),
        rc::AUTHENTICATE
        | rc::GET_ROUTEINFO_BY_TOPIC
        | rc::GET_BROKER_CLUSTER_INFO
        | rc::GET_ALL_TOPIC_LIST_FROM_NAMESERVER
        | rc::GET_TOPICS_BY_CLUSTER
        | rc::GET_SYSTEM_TOPIC_LIST_FROM_NS
        | rc::GET_UNIT_TOPIC_LIST..=rc::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST
        | rc::GET_KV_CONFIG
        | rc::GET_KVLIST_BY_NAMESPACE
        | rc::GET_NAMESRV_CONFIG
        | rc::GET_BROKER_MEMBER_GROUP
        | rc::GET_CATALOG_STATUS
        | rc::GET_DEPARTED_BROKERS => Ok((namesrvs().collect(), Quorum::Any)),
        rc::PUT_KV_CONFIG
        | rc::DELETE_KV_CONFIG
        | rc::UPDATE_NAMESRV_CONFIG
        | rc::DELETE_TOPIC_IN_NAMESRV
        | rc::WIPE_WRITE_PERM_OF_BROKER
        | rc::ADD_WRITE_PERM_OF_BROKER
        | rc::FORGET_BROKER => Ok((namesrvs().collect(), Quorum::All)),
        code @ (rc::AUTH_CREATE_USER..=rc::AUTH_LIST_ACL | rc::DISCONNECT_SUBJECT) => {
            let is_read = matches!(code, rc::AUTH_GET_USER | rc::AUTH_LIST_USER | rc::AUTH_GET_ACL | rc::AUTH_LIST_ACL);
            let brokers =
                if can_tunnel(frame) { Vec::new() } else { door.broker_names().await.map_err(unavailable)? };
            let namesrvs = namesrvs().filter(|_| can_tunnel(frame) || !is_read);
            let servers = brokers.into_iter().map(Server::Broker).chain(namesrvs);
            Ok((servers.collect(), if is_read { Quorum::Any } else { Quorum::All }))
        }
        _ => {
            let is_send = matches!(frame.code(), rc::SEND_MESSAGE | rc::SEND_MESSAGE_V2 | rc::SEND_BATCH_MESSAGE);
            let name = match named_broker(frame) {
                _ if inferred_retry_group(frame).is_some() => None,
                None if is_send => place_send(door, frame).await?,
                name => name,
            };
            if let Some(name) = name {
                return Ok((vec![Server::Broker(name)], Quorum::Any));
            }
            let (names, quorum) = Box::pin(infer_brokers(door, frame, heartbeat)).await?;
            Ok((names.into_iter().map(Server::Broker).collect(), quorum))
        }
    }
}

fn named_broker(frame: &Frame<'_>) -> Option<String> {
    match frame.code() {
        rc::SEND_MESSAGE_V2 | rc::SEND_BATCH_MESSAGE | rc::SEND_REPLY_MESSAGE_V2 => text(frame, "n").map(Into::into),
        rc::LOCK_BATCH_MQ | rc::UNLOCK_BATCH_MQ | rc::BATCH_ACK_MESSAGE => body_member(frame, "brokerName"),
        _ => None,
    }
    .or_else(|| text(frame, "bname").or_else(|| text(frame, "brokerName")).map(Into::into))
}

/// Returns the first string with the given key in a JSON body, at any depth.
fn body_member(frame: &Frame<'_>, key: &str) -> Option<String> {
    let (_, rest) = str::from_utf8(frame.body()).ok()?.split_once(&format!("\"{key}\":"))?;
    Reader::new(rest.as_bytes()).string().ok()
}

async fn infer_brokers(
    door: &Forwarder,
    frame: &Frame<'_>,
    heartbeat: &[u8],
) -> Result<(Vec<String>, Quorum), Refusal> {
    let all = door.broker_names().await.map_err(unavailable)?;
    let topics = match (frame.code(), inferred_retry_group(frame)) {
        (
            rc::HEART_BEAT
            | rc::UNREGISTER_CLIENT
            | rc::CHECK_CLIENT_CONFIG
            | rc::GET_CONSUMER_CONNECTION_LIST
            | rc::GET_PRODUCER_CONNECTION_LIST
            | rc::GET_CONSUMER_RUNNING_INFO
            | rc::GET_SYSTEM_TOPIC_LIST_FROM_BROKER,
            _,
        ) => return Ok((all, Quorum::Any)),
        // A broker ignores the outcome of a transaction that it does not have.
        (rc::END_TRANSACTION, _) if text(frame, "transactionId").is_some() => return Ok((all, Quorum::Any)),
        (
            rc::UPDATE_AND_CREATE_TOPIC
            | rc::UPDATE_AND_CREATE_TOPIC_LIST
            | rc::DELETE_TOPIC_IN_BROKER
            | rc::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP
            | rc::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST
            | rc::DELETE_SUBSCRIPTIONGROUP
            | rc::SET_MESSAGE_REQUEST_MODE
            | rc::FORGET_EDGE
            | rc::GET_CONSUME_STATS,
            _,
        ) => return Ok((all, Quorum::All)),
        (rc::GET_CONSUMER_LIST_BY_GROUP, _) => subscriptions(heartbeat, text(frame, "consumerGroup")),
        (rc::QUERY_ASSIGNMENT, _) => Vec::from_iter(body_member(frame, "topic")),
        (_, Some(group)) => subscriptions(heartbeat, Some(group)),
        _ => Vec::from_iter(text(frame, "topic").or_else(|| text(frame, "originTopic")).map(Into::into)),
    };
    let mut names = Vec::new();
    for topic in &topics {
        let route = door.directory.route(topic).await.map_err(unavailable)?;
        names.extend(route.iter().flat_map(|route| &route.queues).map(|queues| queues.broker.clone()));
    }
    if names.is_empty() {
        names.clone_from(&all);
    }
    names.sort_unstable();
    names.dedup();
    match frame.code() {
        _ if names.len() == 1 => Ok((names, Quorum::Any)),
        rc::GET_CONSUMER_LIST_BY_GROUP
        | rc::QUERY_ASSIGNMENT
        | rc::GET_TOPIC_CONFIG
        | rc::QUERY_TOPIC_CONSUME_BY_WHO => Ok((names, Quorum::Any)),
        rc::GET_TOPIC_STATS_INFO | rc::INVOKE_BROKER_TO_RESET_OFFSET | rc::QUERY_MESSAGE => Ok((names, Quorum::All)),
        rc::SEND_REPLY_MESSAGE | rc::SEND_REPLY_MESSAGE_V2 => Ok((all.into_iter().take(1).collect(), Quorum::Any)),
        code => Err(Refusal::new(
            Code::NO_PERMISSION,
            format!(
                "the front door cannot tell whether request {code} is for {}, because the client names no broker; \
                 {REMEDY}, or connect from inside the cluster's network",
                names.join(" or ")
            ),
        )),
    }
}

/// Places a send by its queue id, so that each of the client's queues stays in order. A new topic starts on one broker.
async fn place_send(door: &Forwarder, frame: &Frame<'_>) -> Result<Option<String>, Refusal> {
    let Request::Send(send) = Request::decode(frame)? else { return Err(unavailable("the request is not a send")) };
    for (topic, queue) in [(send.topic, send.queue_id.max(0)), (DEFAULT_TOPIC, 0)] {
        let Some(route) = door.directory.route(topic).await.map_err(unavailable)? else { continue };
        let shares = key_queues(&route).into_iter();
        let names: Vec<&str> = shares.filter(|(_, count)| queue < *count).map(|(name, _)| name).collect();
        let name = names.get(queue as usize % names.len().max(1)).copied();
        return Ok(name.or(route.queues.first().map(|it| &*it.broker)).map(Into::into));
    }
    Ok(door.broker_names().await.map_err(unavailable)?.pop())
}

/// Returns the topics to which a heartbeat subscribes `group`, except its retry topic.
fn subscriptions(heartbeat: &[u8], group: Option<&str>) -> Vec<String> {
    let Ok(parsed) = Parsed::new(heartbeat) else { return Vec::new() };
    let Ok(Request::Heartbeat(heartbeat)) = Request::decode(&parsed.frame()) else { return Vec::new() };
    let consumers = heartbeat.consumers.into_iter().filter(|consumer| Some(&*consumer.group) == group);
    let topics = consumers.flat_map(|consumer| consumer.subscriptions).map(|subscription| subscription.topic);
    topics.filter(|topic| !topic.starts_with(RETRY_PREFIX)).collect()
}
