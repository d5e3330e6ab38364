//! Reads what brokers store of a topic, and warns if they cannot honor its retention.

use skylark_core::topic_attributes::TopicPolicy;
use skylark_core::wire::body::catalog::Kind;
use skylark_core::wire::body::storage::{
    LOG_LIMIT, REPLICA_INCOMPLETE, REPLICA_UNSUPPORTED, RETENTION_UNKNOWN, SYSTEM_TOPIC, TopicStorage,
};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Admin, Request};
use skylark_core::wire::types::TopicConfig;

use super::topic::is_lite;
use super::{Broker, Cluster, DLQ_PREFIX, Result, TopicState, TopicUpdate, join_all};
use crate::CommandError;

/// The messages that a topic's retention keeps on a broker.
#[derive(Clone, Debug)]
pub struct TopicHistory {
    pub topic: String,
    pub messages: u64,
}

impl Cluster {
    /// Returns the storage of a topic for each of `states`, or `None` where the broker does not report it.
    pub async fn topic_storage(&self, states: &[TopicState]) -> Vec<Option<TopicStorage>> {
        join_all(states.iter().map(|state| self.read_storage(&state.broker, &state.config))).await
    }

    /// Refuses a plan that gives only some of a topic's brokers another retention, unless the cluster has no catalog.
    pub(super) async fn check_retention_scope(&self, plan: &[TopicUpdate]) -> Result<()> {
        let Some(TopicUpdate { after, .. }) = plan.first().filter(|it| !it.after.name.starts_with(DLQ_PREFIX)) else {
            return Ok(());
        };
        let Some(view) = self.catalog().await else { return Ok(()) };
        let retention = TopicPolicy::of(&after.attributes).retention();
        let rows = self.cmd.catalog_rows(&view, Some((Kind::Topic, &after.name))).await?;
        let is_planned = |name: &str| plan.iter().any(|update| update.broker.name == name);
        let mut hosts = rows.iter().flat_map(|row| row.hosts());
        match hosts.find(|(name, value)| !is_planned(name) && value.retention() != Some(retention)) {
            Some((other, _)) => Err(CommandError::Failed(format!(
                "topic {} has one retention on all brokers, and is also on {other}; change the retention without selecting brokers",
                after.name
            ))),
            None => Ok(()),
        }
    }

    /// Warns about each broker that cannot honor the retention of an applied plan.
    pub(super) async fn check_retention(&self, plan: &[TopicUpdate]) {
        for TopicUpdate { broker, after, .. } in plan {
            // An older broker refuses `reserve.bytes`, and the warning has the remedy for that too.
            let is_down = self
                .failures()
                .iter()
                .any(|it| it.server == broker.name && matches!(it.error, CommandError::Unreachable(..)));
            if has_retention(after) && !broker.address.is_empty() && !is_down {
                self.read_storage(broker, after).await;
            }
        }
    }

    async fn read_storage(&self, broker: &Broker, config: &TopicConfig) -> Option<TopicStorage> {
        let topic = &*config.name;
        let name = &broker.name;
        let response = self.request(broker, &Request::Admin(Admin::TopicStorage { topic })).await;
        let storage = response.and_then(|response| Ok(TopicStorage::decode(&response.body)?));
        let problem = match &storage {
            Ok(storage) => storage.retention_problem.as_deref().map(explain_problem),
            Err(CommandError::Refused(Code::REQUEST_CODE_NOT_SUPPORTED, ..)) => has_retention(config).then_some(
                "it is an older or Apache broker, which deletes all topics together with its log; upgrade it, or raise its fileReservedTime",
            ),
            Err(error) => {
                if !self.has_failed(broker) {
                    self.cmd.note_once(format!("warning: cannot read the retention of topic {topic} on {name}: {error}"));
                }
                None
            }
        };
        if let Some(problem) = problem {
            self.cmd.note_once(format!("warning: {name} cannot honor the retention of topic {topic}: {problem}"));
        }
        storage.ok()
    }

    /// Returns the nonempty histories of `topics` on a running broker.
    pub(super) async fn histories(
        &self,
        broker: &Broker,
        topics: impl Iterator<Item = &TopicConfig>,
    ) -> Result<Vec<TopicHistory>> {
        let mut histories = Vec::new();
        for config in topics.filter(|config| has_history(config)) {
            let queues = self.topic_queues(broker, &config.name).await?;
            let count = queues.iter().map(|(_, at)| (at.max - at.min).max(0) as u64).sum();
            histories.extend((count > 0).then(|| TopicHistory { topic: config.name.clone(), messages: count }));
        }
        Ok(histories)
    }
}

fn explain_problem(problem: &str) -> &str {
    match problem {
        SYSTEM_TOPIC => "a system topic is deleted together with the log; raise fileReservedTime instead",
        REPLICA_UNSUPPORTED => {
            "a replica is an older or Apache broker, or has not connected yet, so the topic is deleted together with the log; upgrade, start or remove that replica"
        }
        REPLICA_INCOMPLETE => {
            "a replica is an older or Apache broker, and lacks the messages that are older than its log; upgrade or replace it before a failover"
        }
        LOG_LIMIT => "the retention size does not fit in maxLogBytes; lower the size, or raise maxLogBytes",
        RETENTION_UNKNOWN => {
            "it has lost the retention or cannot read it, so it keeps every message; set the retention again"
        }
        unknown => unknown,
    }
}

/// Returns whether a topic keeps history in its queues. A topic of type LITE keeps it in its lite topics.
pub(super) fn has_history(config: &TopicConfig) -> bool {
    let policy = TopicPolicy::of(&config.attributes);
    (policy.has_retention() || policy.recovery.is_some_and(|it| it.retention.is_set())) && !is_lite(config)
}

fn has_retention(config: &TopicConfig) -> bool {
    TopicPolicy::of(&config.attributes).has_retention()
}

/// Returns whether `attributes` give a dead-letter topic a retention. Such a topic belongs on every broker, because a
/// broker that lacks it creates it without attributes.
pub fn retains_dead_letters(topic: &str, attributes: &[(String, String)]) -> bool {
    topic.starts_with(DLQ_PREFIX) && TopicPolicy::of(attributes).has_retention()
}
