//! The reads that the mqadmin commands and the operator share. Each sends one request and decodes its response.

use serde_json::Value;
use skylark_core::record::Record;
use skylark_core::wire::body::{ConsumeStats, GroupConfig, GroupTable, TopicConfigTable, TopicList, TopicStats};
use skylark_core::wire::names::TOOLS_GROUP;
use skylark_core::wire::request::{Admin, Group, PullMessage, QueueRef, Request, pull_flag};
use skylark_core::wire::types::TopicConfig;

use crate::Result;
use crate::cluster::properties;
use crate::{CommandError, Invocation};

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

impl Invocation {
    /// Returns the topics that the first responding NameServer lists.
    pub(crate) async fn topic_names(&self) -> Result<Vec<String>> {
        Ok(TopicList::decode(&self.request_namesrv(&Request::TopicList).await?.body)?.topics)
    }

    /// Returns a broker's settings as an object of strings.
    pub(crate) async fn broker_settings(&self, address: &str) -> Result<Value> {
        Ok(properties(&self.request(address, &Request::Admin(Admin::Config)).await?.text()).into())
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
