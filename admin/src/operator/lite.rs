//! Reads lite topics, and the lag of lite consumer groups.

use skylark_core::wire::body::lite::{LiteGroupInfo, LiteTopicInfo, LiteTopicPage};
use skylark_core::wire::body::{GroupConfig, QueueStats};
use skylark_core::wire::light::{LiteTopic, MAX_LITE_NAME, is_valid_lite_name};
use skylark_core::wire::request::{Lite, Request};

use super::{Broker, Cluster, GroupState, Result};
use crate::CommandError;

/// The number of most lagging lite topics that a group's description lists.
const MOST_LAGGING: i32 = 20;

impl GroupState {
    /// Returns the parent topic if this is a lite group.
    pub fn lite_parent(&self) -> Option<&str> {
        self.configs.values().find_map(bound_topic)
    }
}

pub(super) fn bound_topic(config: &GroupConfig) -> Option<&str> {
    config.attributes.iter().find(|(name, _)| name == "lite.bind.topic").map(|(_, topic)| topic.as_str())
}

impl Cluster {
    /// Returns the broker that holds the lite topics of the topic that this cluster was discovered for.
    /// If the caller selected brokers, returns the first of them.
    pub fn lite_broker(&self) -> Result<&Broker> {
        let is_home = |name: &String| self.lite_home.as_ref().is_none_or(|home| home == name);
        if let Some(broker) = self.brokers().into_iter().find(|broker| is_home(&broker.name)) {
            return Ok(broker);
        }
        Err(match (self.failures().iter().find(|failure| is_home(&failure.server)), &self.lite_home) {
            (Some(failure), _) => CommandError::Failed(format!("{}: {}", failure.server, failure.error)),
            (None, Some(home)) => {
                CommandError::Failed(format!("broker {home} holds the lite topics, and is down or in another cluster"))
            }
            (None, None) => crate::discovery::no_brokers(None),
        })
    }

    /// Reads up to `limit` lite topics whose names start with `prefix`.
    pub async fn lite_topics(
        &self,
        topic: &str,
        prefix: &str,
        cursor: Option<i64>,
        limit: i32,
    ) -> Result<LiteTopicPage> {
        let prefix = Some(prefix).filter(|prefix| !prefix.is_empty());
        let request = Request::Lite(Lite::List { topic, prefix, cursor, limit: Some(limit) });
        Ok(LiteTopicPage::decode(&self.request(self.lite_broker()?, &request).await?.body)?)
    }

    /// Returns a lite topic's offsets and subscribers.
    pub async fn lite_topic(&self, topic: &str, lite: &str) -> Result<LiteTopicInfo> {
        check_name(lite)?;
        let request = Request::Lite(Lite::TopicInfo { topic, lite });
        Ok(LiteTopicInfo::decode(&self.request(self.lite_broker()?, &request).await?.body)?)
    }

    /// Returns a lite topic's offsets. Unlike [`Self::lite_topic`], it needs no permission on the whole parent.
    pub async fn lite_offsets(&self, topic: LiteTopic<'_>) -> Result<Option<QueueStats>> {
        check_name(topic.name)?;
        Ok(self.topic_queues(self.lite_broker()?, &topic.queue()).await?.pop().map(|(_, stats)| stats))
    }

    /// Returns a lite group's position in one lite topic, or else its most lagging lite topics.
    pub async fn lite_group(&self, group: &str, lite: Option<&str>) -> Result<LiteGroupInfo> {
        let request = Request::Lite(Lite::GroupInfo { group, lite, top: Some(MOST_LAGGING) });
        Ok(LiteGroupInfo::decode(&self.request(self.lite_broker()?, &request).await?.body)?)
    }
}

fn check_name(name: &str) -> Result<()> {
    if is_valid_lite_name(name) {
        return Ok(());
    }
    Err(CommandError::Usage(format!(
        "invalid lite topic name {name:?}: use up to {MAX_LITE_NAME} letters, digits, - and _"
    )))
}
