//! Creates and deletes the benchmark's temporary topic and consumer group.
//!
//! Invariant: only names that this run generated are ever created or deleted. A topic or group that the user names is
//! only used.

use std::time::Duration;

use skylark_admin::Invocation;
use skylark_admin::operator::{Broker, Cluster, Failure};
use skylark_client::{Client, Code, ErrorKind};
use skylark_core::wire::body::{BrokerData, GroupConfig};
use skylark_core::wire::request::{Body, Group, Request};
use skylark_core::wire::types::{TopicConfig, plain_config};

use super::Bench;
use crate::terminal::{CommandError, escape};

/// Maximum time for which a broker holds a pull of the benchmark's consumers.
pub(super) const PULL_SUSPEND: Duration = Duration::from_secs(1);
/// Interval at which Apache's broker checks for expired pulls (`PullRequestHoldService`, 5.3.3), plus a margin.
const APACHE_PULL_SCAN: Duration = Duration::from_millis(5500);

pub(super) struct BenchResources {
    /// A name that is unique to this run. It is the tag of every message, and the name of whatever the run creates.
    pub run_name: String,
    pub topic: String,
    /// `None` if there are no consumers.
    pub group: Option<String>,
    pub masters: Vec<Broker>,
    /// Whether the run has certainly created nothing.
    is_untouched: bool,
    /// Whether a consumer may have pulled from the brokers.
    is_ready: bool,
    client: Client,
    cmd: Invocation,
}

impl BenchResources {
    /// Chooses the names, and checks those that the user gave. Changes nothing.
    pub(super) async fn plan(options: &Bench) -> Result<Self, CommandError> {
        let client = options.connect().await?;
        let cmd = options.cluster.invocation(None)?;
        let run_name = format!("skylark-bench-{:016x}", skylark_client::internal::seed());
        let topic = options.topic.clone().unwrap_or_else(|| run_name.clone());
        let group = (options.consumers > 0).then(|| options.group.clone().unwrap_or_else(|| run_name.clone()));
        let mut resources =
            Self { run_name, topic, group, masters: Vec::new(), is_untouched: true, is_ready: false, client, cmd };
        resources.masters = resources.find_masters().await?;
        if resources.masters.is_empty() {
            return Err(CommandError::Failed("no master is registered; run `skylark status` to see why".into()));
        }
        resources.check_group_is_unused().await?;
        Ok(resources)
    }

    /// Returns the masters, without the failures of earlier operations.
    pub(super) fn cluster(&self) -> Cluster {
        Cluster::with_brokers(self.cmd.clone(), self.masters.clone())
    }

    fn temporary_topic(&self) -> Option<&str> {
        Some(&*self.topic).filter(|topic| *topic == self.run_name)
    }

    fn temporary_group(&self) -> Option<&str> {
        self.group.as_deref().filter(|group| *group == self.run_name)
    }

    /// Returns the masters of the user's topic, or all masters if the topic is temporary.
    async fn find_masters(&self) -> Result<Vec<Broker>, CommandError> {
        let admin = self.client.admin();
        let topic = &self.topic;
        let brokers = match self.temporary_topic() {
            Some(_) => admin.clusters().await?.brokers,
            None => match admin.route(topic).await {
                Err(error) if error.kind == ErrorKind::Refused(Code::TOPIC_NOT_EXIST) => {
                    return Err(CommandError::Failed(format!(
                        "topic {topic:?} does not exist; create it with `skylark topic create`, or omit --topic to use a temporary topic"
                    )));
                }
                route => route?.brokers,
            },
        };
        let master = |it: &BrokerData| Some(Broker { name: it.name.clone(), address: it.master()?.into() });
        Ok(brokers.iter().filter_map(master).collect())
    }

    /// Refuses a group whose messages the benchmark would take away. The lookups fail for a new group, and for a user
    /// without the Get permission, so their errors are ignored.
    async fn check_group_is_unused(&self) -> Result<(), CommandError> {
        let Some(group) = self.group.as_ref().filter(|_| self.temporary_group().is_none()) else { return Ok(()) };
        let admin = self.client.admin();
        let (members, queues) = tokio::join!(admin.group_members(group), admin.consume_stats(group, None));
        let mut queues = queues.iter().flatten();
        let reason = if members.is_ok_and(|members| !members.clients.is_empty()) {
            "it has connected consumers"
        } else if queues.any(|queue| *queue.queue.topic == self.topic && queue.consumer < queue.broker) {
            "the benchmark would skip its unconsumed messages"
        } else {
            return Ok(());
        };
        Err(CommandError::Failed(format!(
            "cannot use consumer group {group:?}: {reason}; choose another group, or omit --group"
        )))
    }

    /// Creates the temporary topic and group on every master. After an error, some masters may have them.
    pub(super) async fn create(&mut self, queues: i32) -> Result<(), CommandError> {
        if let Some(topic) = self.temporary_topic() {
            let config = plain_config(topic, queues, 6);
            // A killed benchmark must not leave messages that stay owed.
            let attributes = vec![("reserve.time".into(), "1".into())];
            let with_retention = Request::UpdateTopic { config: TopicConfig { attributes, ..config.clone() } };
            let failures = self.change_all(&Request::UpdateTopic { config }).await;
            self.is_untouched = self.are_all_denied(&failures);
            if let Some(Failure { error, .. }) = failures.first() {
                let reason = format!("cannot create a temporary topic (to use an existing one, pass --topic): {error}");
                return Err(CommandError::Failed(escape::line(&reason)));
            }
            // Apache's older brokers refuse the attribute.
            self.change_all(&with_retention).await;
        }
        if let Some(group) = self.temporary_group() {
            // Only a broker with `autoCreateSubscriptionGroup=false` needs this request. If it fails there, the
            // consumers report the missing group.
            let config = GroupConfig::new(group).encode();
            let failures = self.change_all(&Request::Group(Group::Update { config: Body(&config) })).await;
            // A user who may not create the group probably cannot delete it either.
            if self.are_all_denied(&failures) && self.temporary_topic().is_none() {
                return Err(CommandError::Failed(
                    "cannot create a temporary consumer group: the user has no permission; pass --group, or --consumers 0".into(),
                ));
            }
            self.is_untouched = false;
        }
        self.is_ready = true;
        Ok(())
    }

    /// Deletes the temporary topic and group. The consumers must be closed first, or their requests create the group
    /// again.
    pub(super) async fn delete(mut self) -> Result<(), CommandError> {
        // A Raft group may have a new leader by now.
        for found in if self.is_untouched { Vec::new() } else { self.find_masters().await.unwrap_or_default() } {
            self.masters.retain(|known| known.name != found.name);
            self.masters.push(found);
        }
        self.client.close().await;
        let cluster = self.cluster();
        let topic = self.temporary_topic().filter(|_| !self.is_untouched);
        let group = self.temporary_group().filter(|_| !self.is_untouched);
        // Apache's broker processes a held pull again when it expires, even if the connection is closed, and creates the
        // pull's consumer group if it is missing (`PullMessageProcessor`, 5.3.3).
        for broker in self.masters.iter().filter(|_| group.is_some() && self.is_ready) {
            if cluster.is_apache_broker(broker).await != Some(false) {
                eprint_line!("waiting for the brokers to release the consumers' pulls before cleaning up");
                tokio::time::sleep(PULL_SUSPEND + APACHE_PULL_SCAN).await;
                break;
            }
        }
        cluster.delete_topics(topic.as_slice()).await;
        if let Some(group) = group {
            cluster.delete_group(group, true).await;
        }
        cluster.require_complete("cannot clean up on ").map_err(|error| {
            let kinds = topic.map(|_| "topic").into_iter().chain(group.map(|_| "group"));
            let command =
                |kind| format!("`skylark {kind} delete {} -n '{}'`", self.run_name, self.cmd.namesrvs.join(";"));
            let commands = kinds.map(command).collect::<Vec<_>>().join(" and ");
            CommandError::Failed(escape::line(&format!("{error}; finish the cleanup with {commands}")))
        })
    }

    async fn change_all(&self, request: &Request<'_>) -> Vec<Failure> {
        let cluster = self.cluster();
        cluster.change_all(request).await;
        cluster.failures()
    }

    fn are_all_denied(&self, failures: &[Failure]) -> bool {
        let is_denied =
            |it: &&Failure| matches!(it.error, skylark_admin::CommandError::Refused(Code::NO_PERMISSION, ..));
        failures.iter().filter(is_denied).count() == self.masters.len()
    }
}
