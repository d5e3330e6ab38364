//! The async admin API.

use std::ops::RangeInclusive;
use std::sync::Arc;

use skylark_client_core::{
    AdminId, AdminRequest, AdminResponse, ClientError, ErrorKind, GroupMembers, Message, QueueProgress, QueueRange,
    Received,
};
use skylark_core::time::Unix;
use skylark_core::wire::body::{ClusterInfo, TopicRoute};
use skylark_core::wire::types::TopicConfig;
use tokio::sync::oneshot;

use crate::driver::{Handle, Shared};

/// Queries brokers, topics and consumer groups, and creates topics. A `broker` argument accepts a broker name or a
/// `host:port` address.
#[derive(Clone, Debug)]
pub struct Admin {
    handle: Arc<Handle>,
}

struct PendingCall<'s> {
    shared: &'s Arc<Shared>,
    id: AdminId,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.shared.with(|state, _| {
            if state.admins.remove(&self.id).is_some() {
                state.machine.cancel_admin(self.id);
            }
        });
    }
}

impl Admin {
    pub(crate) fn new(handle: Arc<Handle>) -> Self {
        Self { handle }
    }

    pub(crate) async fn call<T>(
        &self,
        request: AdminRequest,
        extract: impl FnOnce(AdminResponse) -> Option<T>,
    ) -> Result<T, ClientError> {
        let shared = &self.handle.shared;
        let (waiter, outcome) = oneshot::channel();
        let id = shared.with(|state, now| {
            let id = state.machine.admin(now, request)?;
            state.admins.insert(id, waiter);
            Ok::<_, ClientError>(id)
        })?;
        let _pending = PendingCall { shared, id };
        let closed_error = || ClientError::new(ErrorKind::Closed, "the client closed before the response arrived");
        extract(outcome.await.map_err(|_| closed_error())??).ok_or_else(closed_error)
    }

    /// Returns all clusters and their brokers.
    ///
    /// # Errors
    /// See [`ErrorKind`]. The same applies to the other admin methods.
    pub async fn clusters(&self) -> Result<ClusterInfo, ClientError> {
        self.call(AdminRequest::Clusters, |response| match response {
            AdminResponse::Clusters(info) => Some(info),
            _ => None,
        })
        .await
    }

    /// Returns the names of all topics, sorted.
    pub async fn topics(&self) -> Result<Vec<String>, ClientError> {
        self.call(AdminRequest::Topics, |response| match response {
            AdminResponse::Topics(topics) => Some(topics),
            _ => None,
        })
        .await
    }

    /// Returns a topic's route: its brokers and their queues.
    pub async fn route(&self, topic: &str) -> Result<TopicRoute, ClientError> {
        self.call(AdminRequest::Route { topic: topic.to_owned() }, |response| match response {
            AdminResponse::Route(route) => Some(route),
            _ => None,
        })
        .await
    }

    /// Returns the configuration of every topic on a broker, sorted by name.
    pub async fn topic_configs(&self, broker: &str) -> Result<Vec<TopicConfig>, ClientError> {
        self.call(AdminRequest::TopicConfigs { broker: broker.to_owned() }, |response| match response {
            AdminResponse::TopicConfigs(topics) => Some(topics),
            _ => None,
        })
        .await
    }

    /// Returns the minimum and maximum offset of each queue of a topic, sorted by queue.
    pub async fn topic_stats(&self, topic: &str) -> Result<Vec<QueueRange>, ClientError> {
        self.call(AdminRequest::TopicStats { topic: topic.to_owned() }, |response| match response {
            AdminResponse::TopicStats(queues) => Some(queues),
            _ => None,
        })
        .await
    }

    /// Creates or updates a topic on the given broker, or on every master if `broker` is `None`.
    pub async fn create_topic(&self, config: TopicConfig, broker: Option<&str>) -> Result<(), ClientError> {
        let request = AdminRequest::CreateTopic { config, broker: broker.map(ToOwned::to_owned) };
        self.call(request, |response| matches!(response, AdminResponse::Done).then_some(())).await
    }

    /// Returns a consumer group's offsets in the given topic, or in all topics, sorted by queue. Use it to compute
    /// consumer lag.
    pub async fn consume_stats(&self, group: &str, topic: Option<&str>) -> Result<Vec<QueueProgress>, ClientError> {
        let request = AdminRequest::ConsumeStats { group: group.to_owned(), topic: topic.map(ToOwned::to_owned) };
        self.call(request, |response| match response {
            AdminResponse::ConsumeStats(queues) => Some(queues),
            _ => None,
        })
        .await
    }

    /// Returns the consumer groups that subscribe to a topic or have offsets in it, sorted.
    pub async fn topic_groups(&self, topic: &str) -> Result<Vec<String>, ClientError> {
        self.call(AdminRequest::TopicGroups { topic: topic.to_owned() }, |response| match response {
            AdminResponse::TopicGroups(groups) => Some(groups),
            _ => None,
        })
        .await
    }

    /// Returns the connected members of a consumer group, which may be none.
    pub async fn group_members(&self, group: &str) -> Result<GroupMembers, ClientError> {
        self.call(AdminRequest::GroupMembers { group: group.to_owned() }, |response| match response {
            AdminResponse::GroupMembers(members) => Some(members),
            _ => None,
        })
        .await
    }

    /// Returns a broker's runtime info as key-value pairs.
    pub async fn broker_info(&self, broker: &str) -> Result<Vec<(String, String)>, ClientError> {
        self.call(AdminRequest::BrokerInfo { broker: broker.to_owned() }, |response| match response {
            AdminResponse::BrokerInfo(entries) => Some(entries),
            _ => None,
        })
        .await
    }

    /// Returns the newest `max` messages (at most 64) that have the given key, oldest first. If `unique` is set, `key`
    /// is a producer-assigned message ID. `stored` is the inclusive range of store times to search.
    pub async fn query_messages(
        &self,
        topic: &str,
        key: &str,
        unique: bool,
        stored: RangeInclusive<Unix>,
        max: usize,
    ) -> Result<Vec<Message>, ClientError> {
        let topic = topic.to_owned();
        let key = key.to_owned();
        let (from, to) = stored.into_inner();
        let request = AdminRequest::QueryMessages { topic, key, unique, from, to, max };
        self.call(request, |response| match response {
            AdminResponse::Messages(messages) => Some(messages.iter().map(Received::to_message).collect()),
            _ => None,
        })
        .await
    }
}
