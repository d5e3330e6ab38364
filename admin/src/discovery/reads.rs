//! The reads that the mqadmin commands and the operator share. Each sends one request and decodes its response.

use serde_json::Value;
use skylark_core::record::Record;
use skylark_core::sorted::sort;
use skylark_core::time::Unix;
use skylark_core::wire::body::{ConsumeStats, GroupConfig, GroupTable, TopicConfigTable, TopicList, TopicStats};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::TOOLS_GROUP;
use skylark_core::wire::request::{Admin, Group, Namesrv, PullMessage, QueueRef, Request, pull_flag};
use skylark_core::wire::types::TopicConfig;

use crate::{AdminResponse, CommandError, Invocation, Properties, Result};

pub(crate) fn route_request(topic: &str) -> Request<'_> {
    Request::Route { topic, standard_json: true, zone: None }
}

/// Returns a pull that neither creates a consumer group nor commits an offset.
pub(crate) fn pull_request(queue: QueueRef<'_>, offset: i64, max: i32) -> Request<'_> {
    Request::Pull(PullMessage {
        group: TOOLS_GROUP,
        topic: queue.topic,
        queue_id: queue.queue_id,
        offset,
        max,
        max_bytes: None,
        sys_flag: pull_flag::SUBSCRIPTION,
        commit_offset: 0,
        suspend_ms: 0,
        subscription: Some("*"),
        sub_version: 0,
        last_read: None,
        expression_type: None,
        lite: None,
    })
}

/// Parses the records in the body of a response.
pub fn parse_records(mut bytes: &[u8]) -> Result<Vec<Record<'_>>> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let (record, rest) = Record::parse(bytes).map_err(|error| {
            CommandError::Failed(format!("the response contains an invalid message record: {error:?}"))
        })?;
        records.push(record);
        bytes = rest;
    }
    Ok(records)
}

/// Returns a consumer group's connections on one broker, or `None` if no consumer is connected to that broker.
pub(crate) async fn connections(cmd: &Invocation, address: &str, group: &str) -> Result<Option<Value>, CommandError> {
    let response = cmd.request_raw(address, &Request::Admin(Admin::ConsumerConnections { group })).await?;
    if response.code == Code::CONSUMER_NOT_ONLINE {
        return Ok(None);
    }
    response.into_result()?.json().map(Some)
}

/// Returns the objects in a response body, which is an object, an array of objects, or empty.
pub(crate) fn objects(response: &AdminResponse) -> Result<Vec<Value>> {
    Ok(match if response.body.is_empty() { Value::Array(Vec::new()) } else { response.json()? } {
        Value::Array(all) => all,
        one => vec![one],
    })
}

pub(crate) fn members(group_info: &Value) -> Vec<Value> {
    group_info["connectionSet"].as_array().cloned().unwrap_or_default()
}

/// Returns a warning if the broker reports a subscription conflict in the consumer group.
pub(crate) fn subscription_conflict(group_info: &Value) -> Option<String> {
    let text = |key: &str, index: usize| group_info["disagreement"][key][index].as_str();
    Some(format!(
        "subscription conflict: {} subscribes to {} but {} subscribes to {}, so some messages may never be consumed; use the same subscription on all consumers",
        text("members", 0)?,
        text("subscriptions", 0)?,
        text("members", 1)?,
        text("subscriptions", 1)?
    ))
}

impl Invocation {
    /// Returns the sorted topics that the first responding NameServer lists, in one cluster or in all.
    pub async fn topic_names(&self, cluster: Option<&str>) -> Result<Vec<String>> {
        let request =
            cluster.map_or(Request::TopicList, |cluster| Request::Namesrv(Namesrv::ClusterTopics { cluster }));
        let mut topics = TopicList::decode(&self.request_namesrv(&request).await?.body)?.topics;
        sort(&mut topics);
        Ok(topics)
    }

    pub async fn broker_settings(&self, address: &str) -> Result<Properties> {
        Ok(self.request(address, &Request::Admin(Admin::Config)).await?.settings())
    }

    pub async fn runtime_info(&self, address: &str) -> Result<Properties> {
        self.request(address, &Request::BrokerInfo).await?.key_values()
    }

    /// Returns a broker's traffic and events after `since`, and the state of its replicas.
    pub async fn broker_history(&self, address: &str, since: Option<Unix>) -> Result<Value> {
        self.request(address, &Request::Admin(Admin::History { since })).await?.json()
    }

    /// Returns the replicas that have left the routes, from the first NameServer that responds.
    pub async fn departed_replicas(&self) -> Result<Value> {
        self.request_namesrv(&Request::Namesrv(Namesrv::Departed)).await?.json()
    }

    pub(crate) async fn topic_configs(&self, address: &str) -> Result<Vec<TopicConfig>> {
        Ok(TopicConfigTable::decode(&self.request(address, &Request::TopicConfigs).await?.body)?.topics)
    }

    pub(crate) async fn topic_stats(&self, address: &str, topic: &str) -> Result<TopicStats> {
        Ok(TopicStats::decode(&self.request(address, &Request::TopicStats { topic }).await?.body)?)
    }

    pub(crate) async fn group_configs(&self, address: &str) -> Result<Vec<GroupConfig>> {
        Ok(GroupTable::decode(&self.request(address, &Request::Group(Group::Configs)).await?.body)?.groups)
    }

    pub(crate) async fn consume_stats(&self, address: &str, group: &str, topic: Option<&str>) -> Result<ConsumeStats> {
        Ok(ConsumeStats::decode(
            &self.request(address, &Request::ConsumeStats { group, topic, topics: None }).await?.body,
        )?)
    }
}
