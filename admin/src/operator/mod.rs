//! Typed operations on a whole cluster, for `skylark topic`, `group`, `dlq` and `user` and for the npm package.
//!
//! Unlike the mqadmin commands, an operation continues if one broker fails, and a change is split into a plan and its
//! execution, so that the caller can ask for confirmation.
//!
//! Invariant: every server that is missing from a result is listed in [`Cluster::failures`].

mod apply;
mod broker_settings;
mod catalog;
mod checks;
mod dead_letters;
mod definitions;
mod differences;
mod drain;
mod edges;
mod group;
mod group_settings;
mod lite;
mod locate;
mod messages;
mod move_keys;
mod outcomes;
mod overlap;
mod remedies;
mod replace;
mod resend;
mod resend_bridged;
mod results;
mod retention;
mod servers;
mod shortening;
mod storage;
pub(crate) mod topic;
mod unique_keys;
mod user;
mod user_change;

use std::cell::RefCell;

use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::catalog::Kind;
use skylark_core::wire::body::{BrokerData, TopicRoute, placement};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::RETRY_PREFIX;
pub use skylark_core::wire::names::{ONE_OFF_GROUP_PREFIX, RESEND_LOG, is_system_group};
use skylark_core::wire::request::{Admin, Namesrv, Request};

use crate::Result;
pub use crate::discovery::reads::parse_records;
use crate::discovery::reads::route_request;
use crate::discovery::{Registry, no_brokers};
pub(crate) use crate::transport::join_all;
use crate::{AdminResponse, CommandError, Invocation};
pub use broker_settings::BrokerSetting;
pub use catalog::CatalogCopy;
pub use checks::UNCHANGED;
pub use dead_letters::{
    DeadLetter, DeadLetterCount, DeadLetterFilter, DeadLetterQueue, Selection, decoded_body, original_topic,
};
pub use definitions::Definitions;
pub use differences::{Comparison, Difference, ObjectKind};
pub use drain::{Drain, DrainHost, DrainReport, READER_GRACE_MS};
pub use edges::EdgeState;
pub use group::{GroupState, Member, QueueLag, QueueReset, ResetPlan};
pub use group_settings::{GroupChange, GroupUpdate};
pub use locate::{DeferredMessage, MessageCopy};
pub use move_keys::{KeyMove, has_paused_keys};
pub use outcomes::Outcome;
pub use overlap::Overlap;
pub use replace::{Retirement, stamp_brokers};
pub use resend::{ConsumerMode, ResendProgress, Unrecorded};
pub use results::{GroupPlan, TopicDescription, TopicPlan};
pub use retention::{TopicHistory, retains_dead_letters};
pub use servers::{Server, ServerRole};
pub use shortening::Shortening;
pub use storage::{MessageStorage, QueueEntry};
pub use topic::{TopicChange, TopicState, TopicUpdate, is_system_topic};
pub use user::{Permission, PermissionChange, User, normalize_resource, parse_action};
pub use user_change::{UserChange, UserSettings};

pub const DLQ_PREFIX: &str = "%DLQ%";

/// A master, or the leader of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    pub name: String,
    /// Empty for a broker that is down, and gets a change from the catalog.
    pub address: String,
}

/// A server that an operation could not read or change, or a topic or group that a search could not read.
#[derive(Clone, Debug)]
pub struct Failure {
    pub server: String,
    pub error: CommandError,
}

/// The brokers that operations apply to.
pub struct Cluster {
    pub cmd: Invocation,
    brokers: Vec<Broker>,
    failures: RefCell<Vec<Failure>>,
    /// The home of the lite topics, if the brokers were found from a topic's route.
    lite_home: Option<String>,
    /// All registered brokers of the cluster, and the NameServers that listed them.
    registered: Vec<BrokerData>,
    namesrvs: Vec<String>,
    /// Whether the caller selected no brokers.
    is_whole: bool,
    /// All brokers in the topic's route, if the brokers were found from one.
    hosts: Vec<String>,
}

impl Cluster {
    /// Asks the NameServers for the brokers. The flag `clusterName` of `cmd` selects a cluster, and `selected` selects
    /// brokers by name or address. If `topic` has a route, brokers outside that route are left out.
    pub async fn discover(cmd: Invocation, selected: &[String], topic: Option<&str>) -> Result<Self> {
        let Registry { brokers: mut registered, namesrvs, failed_namesrvs, .. } = cmd.registry().await?;
        for (address, error) in &failed_namesrvs {
            cmd.note(format!("NameServer {address} is unavailable, so the other NameServers were used: {error}"));
        }
        let all = registered.clone();
        let is_named = |broker: &BrokerData, name: &String| broker.name == *name || broker.master() == Some(name);
        let mut brokers = Vec::new();
        let mut lite_home = None;
        let mut hosts = Vec::new();
        for name in selected.iter().filter(|name| !registered.iter().any(|broker| is_named(broker, name))) {
            if !name.contains(':') {
                let known: Vec<&str> = registered.iter().map(|broker| &*broker.name).collect();
                let known = if known.is_empty() { "none".into() } else { known.join(", ") };
                return Err(CommandError::Failed(format!("broker {name} not found; registered brokers: {known}")));
            }
            brokers.push(Broker { name: name.clone(), address: name.clone() });
        }
        if !selected.is_empty() {
            registered.retain(|broker| selected.iter().any(|name| is_named(broker, name)));
        } else if registered.is_empty() {
            return Err(no_brokers(cmd.cluster()));
        } else if let Some(topic) = topic {
            let route = merged_route(&cmd, &namesrvs, topic).await;
            registered.retain(|broker| route.brokers.is_empty() || !placement::is_absent(&route, &broker.name));
            lite_home = placement::lite_broker(&route).map(String::from);
            hosts.extend(route.queues.into_iter().map(|queues| queues.broker));
        }
        let mut failures = Vec::new();
        for broker in registered {
            if let Some(address) = broker.master().map(ToOwned::to_owned) {
                brokers.push(Broker { name: broker.name, address });
            } else {
                let reason = "no master is registered; start the master, or a majority of the Raft group";
                failures.push(Failure { server: broker.name, error: CommandError::Failed(reason.into()) });
            }
        }
        let is_whole = selected.is_empty();
        Ok(Self { cmd, brokers, failures: failures.into(), lite_home, registered: all, namesrvs, is_whole, hosts })
    }

    /// Finds the brokers that a plan lists. Only a cluster-wide plan can list a broker that is down.
    pub async fn for_plan(cmd: Invocation, planned: &[String]) -> Result<Self> {
        let mut cluster = Self::discover(cmd, &[], None).await?;
        let is_planned = |name: &str| planned.iter().any(|listed| listed == name);
        let view = cluster.catalog().await.filter(|view| view.absent().any(is_planned));
        if view.is_none() {
            cluster.take_notes();
            return Self::discover(cluster.cmd, planned, None).await;
        }
        cluster.brokers.retain(|broker| is_planned(&broker.name));
        Ok(cluster)
    }

    /// Uses brokers that an earlier [`Self::discover`] found.
    pub fn with_brokers(cmd: Invocation, brokers: Vec<Broker>) -> Self {
        Self {
            cmd,
            brokers,
            failures: RefCell::default(),
            lite_home: None,
            registered: Vec::new(),
            namesrvs: Vec::new(),
            is_whole: false,
            hosts: Vec::new(),
        }
    }

    /// Reads from a replica of each broker that [`Self::discover`] found without a master.
    pub fn use_replicas(&mut self) {
        self.failures.get_mut().retain(|failure| {
            let broker = self.registered.iter().find(|broker| broker.name == failure.server);
            let replica = broker.and_then(|broker| broker.addresses.first());
            self.brokers.extend(replica.map(|(_, at)| Broker { name: failure.server.clone(), address: at.clone() }));
            replica.is_none()
        });
    }

    /// Returns the selected brokers that have not failed.
    pub fn brokers(&self) -> Vec<&Broker> {
        self.brokers.iter().filter(|broker| !self.has_failed(broker)).collect()
    }

    /// Returns the servers that have failed so far, each with its first error.
    pub fn failures(&self) -> Vec<Failure> {
        self.failures.borrow().clone()
    }

    /// Turns the failures of [`Self::discover`], which are the brokers without a master, into warnings, unless no broker
    /// is left. Returns whether there were any.
    pub fn skip_brokers_without_master(&self) -> bool {
        let skipped = if self.brokers.is_empty() { Vec::new() } else { self.failures.take() };
        let notes = skipped.iter().map(|Failure { server, error }| format!("warning: skipped {server}: {error}"));
        self.cmd.notes.borrow_mut().extend(notes);
        !skipped.is_empty()
    }

    /// Removes and returns the warnings collected so far.
    pub fn take_notes(&self) -> Vec<String> {
        self.cmd.notes.take()
    }

    fn has_failed(&self, broker: &Broker) -> bool {
        self.failures.borrow().iter().any(|failure| failure.server == broker.name)
    }

    /// Returns the broker with this name, unless it has failed.
    fn broker(&self, name: &str) -> Option<&Broker> {
        self.brokers().into_iter().find(|broker| broker.name == name)
    }

    /// Returns the value of `result`, or records its error as a failure of `server`.
    fn record<T>(&self, server: &str, result: Result<T>) -> Option<T> {
        let mut failures = self.failures.borrow_mut();
        let is_new = failures.iter().all(|failure| failure.server != server);
        result.map_err(|error| failures.extend(is_new.then(|| Failure { server: server.into(), error }))).ok()
    }

    /// Runs `operation` concurrently on each broker that has not failed, and returns the successful results.
    pub(crate) async fn on_each<T>(&self, operation: impl AsyncFn(&Broker) -> Result<T>) -> Vec<(&Broker, T)> {
        let brokers = self.brokers();
        let results = join_all(brokers.iter().map(|broker| operation(broker))).await;
        let results = brokers.into_iter().zip(results);
        results.filter_map(|(broker, result)| Some((broker, self.record(&broker.name, result)?))).collect()
    }

    /// Returns the brokers that have left the cluster and are not retired. Apache's NameServer reports none.
    pub async fn departed_brokers(&self) -> Vec<String> {
        let mut names = self.cmd.departed().await;
        names.retain(|name| self.brokers.iter().all(|broker| broker.name != *name));
        names
    }

    /// Returns the known brokers that the selection would include if they were registered.
    pub async fn absent_brokers(&self) -> Vec<String> {
        let mut names = self.hosts.clone();
        // A route does not name the cluster of an absent broker.
        if self.is_whole && (names.is_empty() || self.cmd.cluster().is_some()) {
            names = self.cmd.departed().await;
            names.extend(self.catalog().await.iter().flat_map(crate::CatalogView::absent).map(String::from));
            names.retain(|name| self.hosts.is_empty() || self.hosts.contains(name));
        }
        names.retain(|name| self.registered.iter().all(|broker| broker.name != *name));
        names
    }

    /// Lists the brokers that are down as failures. Every read of messages or offsets needs this, whereas a change of
    /// settings reaches such brokers through the catalog.
    pub async fn require_absent(&self) {
        for name in self.absent_brokers().await {
            let reason = "it is down; start it, or remove it with `skylark retire`";
            self.record::<()>(&name, Err(CommandError::Failed(reason.into())));
        }
    }

    /// Warns about the brokers that are down, for an operation that succeeds without them.
    pub async fn warn_absent(&self) {
        self.cmd.note_absent(&mut self.absent_brokers().await.iter(), &[]);
    }

    /// Sends one request. An error is returned, and not recorded as a failure.
    pub async fn request(&self, broker: &Broker, request: &Request<'_>) -> Result<AdminResponse> {
        self.cmd.request(&broker.address, request).await
    }

    /// Like [`Self::request`], but returns `None` if the response has one of the codes in `absent`.
    pub async fn find(&self, broker: &Broker, request: &Request<'_>, absent: &[Code]) -> Result<Option<AdminResponse>> {
        let response = self.cmd.request_raw(&broker.address, request).await?;
        if absent.contains(&response.code) { Ok(None) } else { response.into_result().map(Some) }
    }

    pub async fn change(&self, broker: &Broker, request: &Request<'_>) -> Result<()> {
        self.cmd.send_change(&broker.address, request).await.map(drop)
    }

    /// Sends a change to each broker that has not failed.
    pub async fn change_all(&self, request: &Request<'_>) {
        self.on_each(async |broker| self.change(broker, request).await).await;
    }

    /// Deletes topics from the brokers and then from the NameServers. If a broker fails, the routes are kept, because
    /// that broker still has the topics.
    pub async fn delete_topics(&self, topics: &[&str]) {
        for topic in topics {
            let request = Request::Admin(Admin::DeleteTopic { topic });
            if self.delete_on_absent(Kind::Topic, topic, &request).await {
                self.change_all(&request).await;
            }
        }
        if !self.failures.borrow().is_empty() {
            return;
        }
        for address in &self.cmd.namesrvs {
            for topic in topics {
                let request = Request::Namesrv(Namesrv::DeleteTopic { topic, cluster: self.cmd.cluster() });
                let result = self.cmd.send_change(address, &request).await;
                if self.record(&format!("NameServer {address}"), result).is_none() {
                    break;
                }
            }
        }
    }

    /// Returns whether a NameServer has a route for `topic`.
    pub async fn has_route(&self, topic: &str) -> bool {
        !merged_route(&self.cmd, &self.cmd.namesrvs, topic).await.brokers.is_empty()
    }
}

/// Returns the attributes that differ between `old` and `new`. A removed attribute has an empty value.
fn changed_attributes(old: &[(String, String)], new: &[(String, String)]) -> Vec<(String, String)> {
    let removed = old.iter().filter(|(key, _)| new.iter().all(|(kept, _)| kept != key));
    let removed = removed.map(|(key, _)| (key.clone(), String::new()));
    new.iter().filter(|attribute| !old.contains(attribute)).cloned().chain(removed).collect()
}

/// Returns `attributes` with `changes` applied, sorted by name. An empty value removes an attribute.
pub fn merge_attributes(attributes: &[(String, String)], changes: &[(String, String)]) -> Vec<(String, String)> {
    let mut merged = OrdMap::new();
    merged.extend(attributes.iter().chain(changes).cloned());
    merged.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

/// Returns the concatenated routes of `topic` from all of `namesrvs`, including absent brokers.
async fn merged_route(cmd: &Invocation, namesrvs: &[String], topic: &str) -> TopicRoute {
    let request = route_request(topic);
    let mut merged = TopicRoute::default();
    for response in
        join_all(namesrvs.iter().map(|address| cmd.request_raw(address, &request))).await.into_iter().flatten()
    {
        let route = placement::decode_remark(&response.error_message)
            .or_else(|| placement::decode_route(&response.body).ok())
            .unwrap_or_default();
        merged.brokers.extend(route.brokers);
        merged.queues.extend(route.queues);
    }
    merged
}
