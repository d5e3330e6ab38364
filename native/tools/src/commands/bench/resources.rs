//! Creates and deletes the benchmark's temporary topic and consumer group.
//!
//! Invariant: only names that this run generated are ever created or deleted. A topic or group that the user names is
//! only used.

use std::time::Duration;

use futures::future::join_all;
use skylark_client::{Client, Code, Credentials, ErrorKind};
use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::request::{Admin, Body, Group, Namesrv, Request};
use skylark_core::wire::types::{TopicConfig, plain_config};

use super::Bench;
use crate::commands::admin::transport::{Tcp, set_tls};
use crate::commands::disk_watch;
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
    /// The address of each master, by broker name.
    masters: OrdMap<String, String>,
    /// Whether the run has certainly created nothing.
    is_untouched: bool,
    /// Whether a consumer may have pulled from the brokers.
    is_ready: bool,
    client: Client,
    namesrvs: String,
    credentials: Option<Credentials>,
}

impl BenchResources {
    /// Chooses the names, and checks those that the user gave. Changes nothing.
    pub(super) async fn plan(options: &Bench) -> Result<Self, CommandError> {
        let client = options.connect().await?;
        set_tls(options.cluster.tls.connector()?);
        let run_name = format!("skylark-bench-{:016x}", skylark_client::internal::seed());
        let topic = options.topic.clone().unwrap_or_else(|| run_name.clone());
        let group = (options.consumers > 0).then(|| options.group.clone().unwrap_or_else(|| run_name.clone()));
        let namesrvs = options.cluster.namesrv.clone();
        let credentials = options.cluster.auth.credentials()?;
        let mut resources = Self {
            run_name,
            topic,
            group,
            masters: OrdMap::new(),
            is_untouched: true,
            is_ready: false,
            client,
            namesrvs,
            credentials,
        };
        resources.masters = resources.find_masters().await?;
        if resources.masters.is_empty() {
            return Err(CommandError::Failed("no master is registered; run `skylark status` to see why".into()));
        }
        resources.check_group_is_unused().await?;
        Ok(resources)
    }

    pub(super) fn broker_count(&self) -> usize {
        self.masters.len()
    }

    /// Waits until the load must stop to protect a master's disk, and returns the reason.
    pub(super) async fn wait_for_disk_limit(&self) -> String {
        disk_watch::wait_for_limit(&self.masters, async |address, request| {
            skylark_admin::send_request(&Tcp, address, request, self.credentials.as_ref()).await?.into_result()
        })
        .await
    }

    fn temporary_topic(&self) -> Option<&str> {
        Some(&*self.topic).filter(|topic| *topic == self.run_name)
    }

    fn temporary_group(&self) -> Option<&str> {
        self.group.as_deref().filter(|group| *group == self.run_name)
    }

    /// Returns the masters of the user's topic, or all masters if the topic is temporary.
    async fn find_masters(&self) -> Result<OrdMap<String, String>, CommandError> {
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
        Ok(brokers.iter().filter_map(|broker| Some((broker.name.clone(), broker.master()?.to_owned()))).collect())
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
            let request = Request::UpdateTopic { config: plain_config(topic, queues, 6) };
            // A killed benchmark must not leave messages that stay owed.
            let attributes = vec![("reserve.time".into(), "1".into())];
            let with_retention =
                Request::UpdateTopic { config: TopicConfig { attributes, ..plain_config(topic, queues, 6) } };
            let results = join_all(self.masters.values().map(|address| self.send(address, &request))).await;
            self.is_untouched = results.iter().all(is_denied);
            results.into_iter().collect::<Result<(), _>>().map_err(|error| {
                CommandError::Failed(escape::line(&format!(
                    "cannot create a temporary topic (to use an existing one, pass --topic): {error}"
                )))
            })?;
            // Apache's older brokers refuse the attribute.
            join_all(self.masters.values().map(|address| self.send(address, &with_retention))).await;
        }
        if let Some(group) = self.temporary_group() {
            // Only a broker with `autoCreateSubscriptionGroup=false` needs this request. If it fails there, the
            // consumers report the missing group.
            let config = GroupConfig::new(group).encode();
            let request = Request::Group(Group::Update { config: Body(&config) });
            let results = join_all(self.masters.values().map(|address| self.send(address, &request))).await;
            // A user who may not create the group probably cannot delete it either.
            if results.iter().all(is_denied) && self.temporary_topic().is_none() {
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
        let group = self.temporary_group().map(ToOwned::to_owned);
        let retry_topic = group.iter().map(|group| format!("%RETRY%{group}"));
        let topics: Vec<String> =
            self.temporary_topic().map(ToOwned::to_owned).into_iter().chain(retry_topic).collect();
        if self.is_untouched {
            self.client.close().await;
            return Ok(());
        }
        // A Raft group may have a new leader by now.
        for (name, address) in self.find_masters().await.unwrap_or_default() {
            self.masters.insert(name, address);
        }
        if group.is_some() && self.is_ready {
            self.wait_for_held_pulls().await;
        }
        let failures = join_all(self.masters.iter().map(async |(name, address)| {
            let topics = topics.iter().map(|topic| Request::Admin(Admin::DeleteTopic { topic }));
            let group = group.iter().map(|group| Request::Group(Group::Delete { group, clean_offset: true }));
            let error = self.send_each(address, group.chain(topics)).await?;
            Some(format!("broker {name}: {error}"))
        }));
        let failures: Vec<String> = failures.await.into_iter().flatten().collect();
        if failures.is_empty() {
            self.delete_routes(&topics).await;
        }
        self.client.close().await;
        if failures.is_empty() {
            return Ok(());
        }
        let Self { run_name: name, namesrvs, .. } = &self;
        let kinds = self.temporary_topic().map(|_| "topic").into_iter().chain(group.map(|_| "group"));
        let commands: Vec<String> =
            kinds.map(|kind| format!("`skylark {kind} delete {name} -n '{namesrvs}'`")).collect();
        Err(CommandError::Failed(escape::line(&format!(
            "cannot clean up on {}; finish the cleanup with {}",
            failures.join(", and on "),
            commands.join(" and ")
        ))))
    }

    /// Apache's broker processes a held pull again when it expires, even if the connection is closed, and creates the
    /// pull's consumer group if it is missing (`PullMessageProcessor`, 5.3.3).
    async fn wait_for_held_pulls(&self) {
        let admin = self.client.admin();
        let infos = join_all(self.masters.values().map(|address| admin.broker_info(address))).await;
        let is_skylark = |(key, value): &(String, String)| key == "brokerVersionDesc" && value.starts_with("Skylark");
        let may_hold_pulls = infos.iter().any(|info| match info {
            Ok(entries) => !entries.iter().any(is_skylark),
            // A broker that refuses the request or responds too late may be Apache's.
            Err(error) => error.kind != ErrorKind::Connect,
        });
        if may_hold_pulls {
            eprint_line!("waiting for the brokers to release the consumers' pulls before cleaning up");
            tokio::time::sleep(PULL_SUSPEND + APACHE_PULL_SCAN).await;
        }
    }

    /// Removes the topics from the NameServers. A failure is only a warning, because the brokers' data is gone.
    async fn delete_routes(&self, topics: &[String]) {
        join_all(self.namesrvs.split(';').map(async |address| {
            let requests = topics.iter().map(|topic| Request::Namesrv(Namesrv::DeleteTopic { topic, cluster: None }));
            if let Some(error) = self.send_each(address, requests).await {
                tracing::warn!("NameServer {address} may still list {}: {error}", topics.join(" and "));
            }
        }))
        .await;
    }

    /// Sends requests in order and returns the last error. Stops early if the server does not respond.
    async fn send_each(
        &self,
        address: &str,
        requests: impl Iterator<Item = Request<'_>>,
    ) -> Option<skylark_admin::CommandError> {
        let mut refusal = None;
        for request in requests {
            match self.send(address, &request).await {
                Ok(()) => {}
                Err(error @ skylark_admin::CommandError::Refused(..)) => refusal = Some(error),
                Err(error) => return Some(error),
            }
        }
        refusal
    }

    async fn send(&self, address: &str, request: &Request<'_>) -> Result<(), skylark_admin::CommandError> {
        skylark_admin::send_request(&Tcp, address, request, self.credentials.as_ref()).await?.into_result().map(drop)
    }
}

fn is_denied(result: &Result<(), skylark_admin::CommandError>) -> bool {
    matches!(result, Err(skylark_admin::CommandError::Refused(Code::NO_PERMISSION, ..)))
}
