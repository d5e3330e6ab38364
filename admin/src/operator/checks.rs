//! The conditions under which an operation is refused. The CLI and the npm package both apply them.

use skylark_core::ordered::OrdMap;

use super::{Cluster, Failure, GroupState, Result, TopicChange, TopicState, TopicUpdate};
use crate::topic_attributes::RETENTION_ATTRIBUTES;
use crate::{CommandError, pluralize};

/// The consequence of a failure that precedes a change.
pub const UNCHANGED: &str = "nothing was changed. ";

impl Cluster {
    /// Fails if any server has failed. The error starts with `consequence`, and has the first failure's response code.
    pub fn require_complete(&self, consequence: &str) -> Result<()> {
        let failures = self.failures();
        // Servers that refused a request for the same reason are listed together.
        let mut servers_by_reason: OrdMap<String, Vec<&str>> = OrdMap::new();
        for Failure { server, error } in &failures {
            servers_by_reason.entry(error.without_server()).or_default().push(server);
        }
        let reasons: Vec<_> =
            servers_by_reason.iter().map(|(reason, servers)| format!("{}: {reason}", servers.join(", "))).collect();
        failures.first().map_or(Ok(()), |it| Err(it.error.reworded(format!("{consequence}{}", reasons.join(". ")))))
    }

    /// Returns the names of the brokers that a result covers.
    pub fn broker_names(&self) -> Vec<&str> {
        self.brokers().into_iter().map(|broker| &*broker.name).collect()
    }

    /// Returns the error for an item that no broker has. If a broker failed, returns that error instead.
    pub fn not_found(&self, noun: &str, name: &str) -> CommandError {
        self.require_complete(&format!("cannot find {noun} {name}. ")).err().unwrap_or_else(|| {
            let brokers = self.broker_names().join(", ");
            CommandError::Failed(format!("{noun} {name} not found on {brokers}; see `skylark {noun} list`"))
        })
    }

    pub async fn existing_group(&self, name: &str) -> Result<GroupState> {
        Some(self.group(name).await).filter(GroupState::exists).ok_or_else(|| self.not_found("group", name))
    }

    /// Fails if the group would be recreated after its deletion.
    pub async fn check_group_deletion(&self, GroupState { name, members, .. }: &GroupState) -> Result<()> {
        let has_bridge = self.has_running_bridge(name).await;
        self.require_complete(UNCHANGED)?;
        Err(CommandError::Failed(match members.len() {
            _ if has_bridge => {
                format!("the bridge of group {name} is running, and would recreate it; stop the bridge first")
            }
            0 => return Ok(()),
            count => format!(
                "group {name} has {}, which would recreate it; stop the consumers first (see `skylark group describe {name}`)",
                pluralize(count, "connected consumer")
            ),
        }))
    }

    /// Returns the state of a topic that can be deleted.
    pub async fn plan_topic_deletion(&self, topic: &str) -> Result<Vec<TopicState>> {
        let states = self.topic(topic).await;
        self.require_complete(UNCHANGED)?;
        // An interrupted deletion can leave only the route.
        if states.is_empty() && !self.has_route(topic).await {
            return Err(self.not_found("topic", topic));
        }
        Ok(states)
    }

    /// Fails if the `plan` for `change` would hide new messages, or give a topic two retentions.
    pub async fn check_topic_plan(&self, change: &TopicChange, plan: &[TopicUpdate]) -> Result<()> {
        if change.read_queues.or(change.write_queues).is_some()
            && let Some(TopicUpdate { after, .. }) = plan.iter().find(|it| it.after.write_queues > it.after.read_queues)
        {
            return Err(CommandError::Usage(format!(
                "the topic would have {} but only {}, so some new messages would be unreadable; set both",
                pluralize(after.write_queues, "write queue"),
                pluralize(after.read_queues, "read queue")
            )));
        }
        if change.sets_retention() && !self.is_whole { self.check_retention_scope(plan).await } else { Ok(()) }
    }
}

impl TopicChange {
    pub fn sets_retention(&self) -> bool {
        self.attributes.iter().any(|(name, _)| RETENTION_ATTRIBUTES.contains(&&**name))
    }
}
