//! Finds the brokers of a topic, and forwards the calls that another broker must serve.
//!
//! Invariant: a call is forwarded only to an address that a NameServer lists, never to one from a request.

use bytes::Bytes;
use prost::Message;
use skylark_broker::view::TopicView;
use skylark_core::prelude::*;
use skylark_core::wire::body::placement::{is_absent, key_queues, lite_broker};
use skylark_core::wire::body::{BrokerData, QueueData, TopicRoute};

use crate::{Code, Host, Method, Status};

/// The lowest ID of a placeholder for a queue whose broker has no master. It exceeds every real queue ID.
pub(crate) const PLACEHOLDER_QUEUE: i32 = 1 << 16;

/// A topic's queues under one broker name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shard {
    pub(crate) broker: String,
    /// The master's registered address, or `None` if the NameServers list no master for the topic under this name.
    pub(crate) master: Option<String>,
    pub(crate) is_local: bool,
    pub(crate) read_queues: u32,
    pub(crate) write_queues: u32,
    pub(crate) perm: i32,
}

/// A topic's place in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Placement {
    /// The topic on this broker.
    pub(crate) local: Option<TopicView>,
    /// The topic's queues, sorted by broker name. The list is empty if the topic does not exist.
    pub(crate) shards: Vec<Shard>,
    /// The broker that holds the topic's lite topics. It has no shard while it is down.
    pub(crate) lite_broker: Option<String>,
    /// The other brokers that have a share of the message groups but no master, with their numbers of write queues.
    pub(crate) unavailable: Vec<(String, i32)>,
}

impl Placement {
    pub(crate) async fn of(host: &impl Host, topic: &str) -> Result<Self, Status> {
        let route = host.route(topic).await?;
        Ok(Self::with_route(host, topic, route.as_deref()))
    }

    pub(crate) fn with_route(host: &impl Host, topic: &str, route: Option<&TopicRoute>) -> Self {
        let (name, local) = host.view(|view| (String::from(view.name()), view.topic(topic)));
        Self::merge(route, name, local)
    }

    /// Combines a route with the state of this broker, which is newer: a topic that was just created or deleted here
    /// may not have reached the NameServers or the cache yet.
    pub(crate) fn merge(route: Option<&TopicRoute>, name: String, local: Option<TopicView>) -> Self {
        let mut queues = route.map_or_else(Vec::new, |route| route.queues.clone());
        if local.is_some() {
            queues.push(QueueData { broker: name.clone(), ..QueueData::default() });
        } else {
            queues.retain(|queues| queues.broker != name);
        }
        let lite_broker = lite_broker(&TopicRoute { queues, ..TopicRoute::default() }).map(String::from);
        let listed = route.into_iter().flat_map(|route| {
            route.queues.iter().filter(|queues| !is_absent(route, &queues.broker)).map(|queues| Shard {
                broker: queues.broker.clone(),
                master: master_of(&route.brokers, &queues.broker).map(String::from),
                is_local: false,
                read_queues: queues.read_queues.max(0) as u32,
                write_queues: queues.write_queues.max(0) as u32,
                perm: queues.perm,
            })
        });
        let mut unavailable = Vec::new();
        if let Some(route) = route {
            let is_down = |broker: &str| broker != name && master_of(&route.brokers, broker).is_none();
            let shares = key_queues(route).into_iter().filter(|(broker, _)| is_down(broker));
            unavailable.extend(shares.map(|(broker, count)| (broker.into(), count)));
        }
        let (own, mut shards): (Vec<_>, Vec<_>) = listed.partition(|shard| shard.broker == name);
        if let Some(TopicView { read_queues, write_queues, perm, .. }) = local {
            // The route also reflects `brokerPermission` and `wipeWritePerm`.
            let (master, allowed) = own.into_iter().next().map_or((None, perm), |shard| (shard.master, shard.perm));
            shards.push(Shard {
                broker: name,
                master,
                is_local: true,
                read_queues,
                write_queues,
                perm: perm & allowed,
            });
        }
        shards.sort_unstable_by(|a, b| a.broker.cmp(&b.broker));
        Self { local, shards, lite_broker, unavailable }
    }

    /// Returns the shard that holds the topic's lite topics, unless its broker is down.
    pub(crate) fn lite_shard(&self) -> Option<&Shard> {
        self.shards.iter().find(|shard| Some(&shard.broker) == self.lite_broker.as_ref())
    }

    /// Fails if only absent brokers have the topic, which must then not be created on this one.
    pub(crate) fn check_not_absent(&self, topic: &str) -> Result<(), Status> {
        if self.shards.is_empty() && self.lite_broker.is_some() { Err(no_master(topic)) } else { Ok(()) }
    }

    /// Forwards a call to the first master of the topic that responds.
    pub(crate) async fn forward<R: Message + Default>(
        &self,
        host: &impl Host,
        method: Method,
        request: &impl Message,
        topic: &str,
    ) -> Result<R, Status> {
        let mut error = no_master(topic);
        for shard in &self.shards {
            let Some(address) = &shard.master else { continue };
            match forward(host, address, method, request).await {
                Ok(response) => return Ok(response),
                Err(status) => error = status,
            }
        }
        Err(error)
    }
}

/// Forwards a call to the master of `broker`. Returns `None` if this broker has that name and must serve the call.
pub async fn on_broker<R: Message + Default>(
    host: &impl Host,
    method: Method,
    request: &impl Message,
    topic: &str,
    broker: &str,
) -> Result<Option<R>, Status> {
    if host.view(|view| view.name() == broker) {
        return Ok(None);
    }
    let cluster = host.cluster().await?;
    let Some(address) = master_of(&cluster.brokers, broker) else {
        let broker = broker.escape_debug();
        let topic = topic.escape_debug();
        let message = format!(
            "broker [{broker}], which has this message of topic [{topic}], has no registered master; retry when it is running"
        );
        return Err(Status::new(Code::HaNotAvailable, message));
    };
    forward(host, address, method, request).await.map(Some)
}

/// Forwards a call to the broker that holds the lite topics of the parent `topic`. Returns `None` if
/// this broker must serve the call.
pub async fn on_lite_broker<R: Message + Default>(
    host: &impl Host,
    method: Method,
    request: &impl Message,
    topic: &str,
) -> Result<Option<R>, Status> {
    let placement = match Placement::of(host, topic).await {
        Ok(placement) => placement,
        // Subscribers must be able to renew their subscriptions while the NameServers are down.
        Err(_) if host.view(|view| view.topic(topic).is_some()) => return Ok(None),
        Err(status) => return Err(status),
    };
    let shard = placement.lite_shard();
    if placement.lite_broker.is_none() || shard.is_some_and(|shard| shard.is_local) {
        return Ok(None);
    }
    let address = shard.and_then(|shard| shard.master.as_deref()).ok_or_else(|| no_master(topic))?;
    forward(host, address, method, request).await.map(Some)
}

async fn forward<R: Message + Default>(
    host: &impl Host,
    address: &str,
    method: Method,
    request: &impl Message,
) -> Result<R, Status> {
    let response = host.forward(address, method, Bytes::from(request.encode_to_vec())).await?;
    R::decode(response).map_err(|error| {
        Status::new(Code::InternalServerError, format!("the broker at {address} sent a malformed response: {error}"))
    })
}

pub(crate) fn master_of<'a>(brokers: &'a [BrokerData], name: &str) -> Option<&'a str> {
    brokers.iter().find(|broker| broker.name == name)?.master()
}

pub(crate) fn no_master(topic: &str) -> Status {
    Status::new(Code::HaNotAvailable, format!("topic [{topic}] has no master or Raft leader; retry later"))
}
