//! Collects the state of every NameServer and of every broker that any of them lists.
//!
//! Servers are asked concurrently, so silent servers cost one timeout per step, not one timeout each.

use std::str::FromStr;
use std::time::Duration;

use futures::future::{join, join3, join4};
use serde_json::Value;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::time::Unix;
use skylark_core::wire::body::bridge::BridgeStatus;
use skylark_core::wire::body::edge::{Edge, EdgeList};
use skylark_core::wire::body::losses::{Loss, LossTable};
use skylark_core::wire::body::{ClusterInfo, TopicList, TopicRoute, placement};
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Admin, BridgeRequest, Namesrv as NamesrvRequest, Request};

use super::catalog::{self, CatalogSurvey};
use super::differences;
use super::groups::{self, GroupSurvey};
use crate::discovery::Departed;
use crate::discovery::reads::route_request;
use crate::operator::{Comparison, EdgeState, join_all};
use crate::{Invocation, Properties, Result};

/// Time for a registration that is in progress to reach every NameServer.
const REGISTRATION_DELAY: Duration = Duration::from_millis(500);
/// The read and write bits of a topic's or a broker's permission.
pub const READ: i32 = 4;
pub const WRITE: i32 = 2;

#[derive(Default)]
pub struct Survey {
    pub namesrvs: Vec<Namesrv>,
    /// Sorted by cluster and name.
    pub sets: Vec<ReplicaSet>,
    /// The differences between the servers, by cluster.
    pub comparisons: OrdMap<String, Comparison>,
    pub(super) catalogs: OrdMap<String, CatalogSurvey>,
    /// A note for each cluster that could have a catalog.
    pub(super) missing_catalogs: Vec<super::Problem>,
    pub(super) expected: OrdSet<Expected>,
    pub groups: GroupSurvey,
}

/// A broker that should be registered.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expected {
    pub name: String,
    /// Empty if any broker with the name will do.
    pub address: String,
}

pub struct Namesrv {
    pub address: String,
    pub brokers: Result<OrdSet<Registration>>,
    pub topics: Result<OrdSet<String>>,
    /// Empty if the NameServer has not reported them.
    pub settings: Properties,
    /// The brokers that have left recently or hold lite topics.
    pub remembered: Vec<Expected>,
    /// If the address is a front door's, the addresses of its NameServers.
    pub behind_door: Option<String>,
}

/// One broker, as a NameServer lists it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Registration {
    pub cluster: String,
    pub name: String,
    pub id: i64,
    pub address: String,
}

/// The brokers that share a name: a master with its slaves, or a Raft group.
pub struct ReplicaSet {
    pub cluster: String,
    pub name: String,
    /// Sorted by broker ID.
    pub brokers: Vec<SurveyedBroker>,
    /// Whether a NameServer's routes deny writes to these brokers, as they do after `wipeWritePerm`.
    pub is_route_read_only: bool,
}

pub struct SurveyedBroker {
    pub id: i64,
    pub address: String,
    pub details: Result<Details>,
}

/// The state that a broker reports.
#[derive(Default)]
pub struct Details {
    pub runtime: Properties,
    pub settings: Properties,
    /// The response to `GET_BROKER_HA_STATUS`, or null. RocketMQ 4 and Apache's DLedger brokers do not support it.
    pub replication: Value,
    pub unready_reason: Option<String>,
    pub bridges: Vec<BridgeStatus>,
    pub edges: Vec<Edge>,
    pub losses: Vec<Loss>,
}

pub async fn collect(cmd: &Invocation, expected: &[Expected]) -> Survey {
    let mut namesrvs = join_all(cmd.namesrvs.iter().map(|address| ask_namesrv(cmd, address))).await;
    if let Some(list) = namesrvs.iter().find_map(|namesrv| namesrv.behind_door.clone()) {
        namesrvs.retain(|namesrv| namesrv.behind_door.is_none());
        namesrvs.extend(join_all(list.split(';').map(|address| ask_namesrv(cmd, address))).await);
    }
    if !do_namesrvs_agree(&namesrvs) {
        cmd.transport.sleep(REGISTRATION_DELAY).await;
        let reachable = namesrvs.iter_mut().filter(|namesrv| namesrv.brokers.is_ok());
        join_all(reachable.map(|namesrv| async { *namesrv = ask_namesrv(cmd, &namesrv.address).await })).await;
    }
    let mut names: OrdMap<_, Vec<&Registration>> = OrdMap::new();
    for registration in all_brokers(&namesrvs) {
        let set = names.entry((&registration.cluster, &registration.name)).or_default();
        // During a failover, NameServers can list one address under different IDs. Keep the lowest.
        if set.iter().all(|known| known.address != registration.address) {
            set.push(registration);
        }
    }
    let sets = names.into_iter().map(async |((cluster, name), registrations)| {
        let brokers = registrations.into_iter().map(async |Registration { id, address, .. }| SurveyedBroker {
            id: *id,
            address: address.clone(),
            details: ask_broker(cmd, address).await,
        });
        let (brokers, is_route_read_only) = join(join_all(brokers), is_read_only(cmd, &namesrvs, name)).await;
        ReplicaSet { cluster: cluster.clone(), name: name.clone(), brokers, is_route_read_only }
    });
    let sets = join_all(sets).await;
    let (comparisons, (catalogs, missing_catalogs), groups) = join3(
        differences::collect(cmd, &namesrvs, &sets),
        catalog::collect(cmd, &namesrvs, &sets),
        groups::collect(cmd, &namesrvs, &sets),
    )
    .await;
    let mut survey =
        Survey { namesrvs, sets, comparisons, catalogs, missing_catalogs, groups, expected: OrdSet::new() };
    survey.expected.extend(survey.namesrvs.iter().flat_map(|namesrv| &namesrv.remembered).chain(expected).cloned());
    survey
}

async fn ask_namesrv(cmd: &Invocation, address: &str) -> Namesrv {
    let (brokers, topics, settings, remembered) = join4(
        cmd.request(address, &Request::ClusterInfo),
        cmd.request(address, &Request::TopicList),
        cmd.request(address, &Request::Namesrv(NamesrvRequest::Config)),
        remembered_brokers(cmd, address),
    )
    .await;
    let behind_door = brokers.as_ref().ok().and_then(|response| response.field.clone());
    let brokers = brokers.and_then(|response| Ok(ClusterInfo::decode(&response.body)?));
    let topics = topics.and_then(|response| Ok(TopicList::decode(&response.body)?));
    let registrations = |info: ClusterInfo| {
        let sets = info.brokers.into_iter().flat_map(|set| {
            let cluster = set.cluster;
            let name = set.name;
            let registration =
                move |(id, address)| Registration { cluster: cluster.clone(), name: name.clone(), id, address };
            set.addresses.into_iter().map(registration)
        });
        sets.collect()
    };
    Namesrv {
        address: address.to_owned(),
        brokers: brokers.map(registrations),
        topics: topics.map(|list| list.topics.into_iter().collect()),
        settings: settings.map_or_default(|response| response.settings()),
        remembered,
        behind_door,
    }
}

/// Returns no names for Apache's NameServer, which refuses both requests.
async fn remembered_brokers(cmd: &Invocation, address: &str) -> Vec<Expected> {
    let ask = async |request| cmd.request(address, &Request::Namesrv(request)).await.ok();
    let (departed, homes) =
        join(ask(NamesrvRequest::Departed), ask(NamesrvRequest::ListKv { namespace: placement::HOMES })).await;
    let departed = departed.and_then(|response| Departed::parse(&response).ok()).unwrap_or_default();
    let departed = departed.iter().map(|replica| (&*replica.name, &*replica.address));
    let homes = homes.and_then(|response| response.key_values().ok()).unwrap_or_default();
    let homes = homes.values().filter_map(|home| placement::parse_home(home));
    departed
        .chain(homes.map(|(_, name)| (name, "")))
        .map(|(name, address)| Expected { name: name.into(), address: address.into() })
        .collect()
}

async fn ask_broker(cmd: &Invocation, address: &str) -> Result<Details> {
    let replication = cmd.request(address, &Request::Admin(Admin::HaStatus));
    let (runtime, settings, replication) =
        join3(cmd.runtime_info(address), cmd.broker_settings(address), replication).await;
    let mut details = Details { runtime: runtime?, settings: settings?, ..Details::default() };
    details.replication = match replication {
        Err(error) if error.is_outage() || error.is_denial() => return Err(error),
        response => response.and_then(|response| response.json()).unwrap_or_default(),
    };
    details.unready_reason = details.runtime.get("unreadyReason").cloned();
    if details.runtime.contains_key("bridges") || details.runtime.contains_key("lostMessages") {
        let history = cmd.request(address, &Request::Admin(Admin::History { since: Some(Unix(i64::MAX)) })).await?;
        details.bridges = BridgeStatus::decode_history(&history.body)?;
        details.losses = LossTable::decode(&history.body)?.losses;
    }
    if details.runtime.contains_key("edges") {
        // Edges do not affect the cluster's health, so neither does a failure to list them.
        let list =
            cmd.request(address, &Request::Bridge(BridgeRequest::ListEdges { name: None, known_version: None })).await;
        details.edges = list.ok().and_then(|list| EdgeList::decode(&list.body).ok()).unwrap_or_default().edges;
    }
    Ok(details)
}

/// Checks the route of the topic that every broker registers under its own name. A failed lookup counts as writable,
/// because the user may lack permission for that topic.
async fn is_read_only(cmd: &Invocation, namesrvs: &[Namesrv], name: &str) -> bool {
    let lookups = namesrvs.iter().filter(|namesrv| namesrv.brokers.is_ok()).map(async |namesrv| {
        TopicRoute::decode(&cmd.request(&namesrv.address, &route_request(name)).await.ok()?.body).ok()
    });
    let mut queues = join_all(lookups).await.into_iter().flatten().flat_map(|route| route.queues);
    queues.any(|queues| queues.broker == name && queues.perm & (READ | WRITE) == READ)
}

/// Returns whether all NameServers that responded list the same brokers and topics.
pub fn do_namesrvs_agree(namesrvs: &[Namesrv]) -> bool {
    let brokers = all_brokers(namesrvs).len();
    let topics = all_topics(namesrvs).len();
    namesrvs.iter().all(|namesrv| {
        namesrv.brokers.iter().all(|own| own.len() == brokers) && namesrv.topics.iter().all(|own| own.len() == topics)
    })
}

pub fn all_brokers(namesrvs: &[Namesrv]) -> OrdSet<&Registration> {
    namesrvs.iter().flat_map(|namesrv| namesrv.brokers.iter().flatten()).collect()
}

pub fn all_topics(namesrvs: &[Namesrv]) -> OrdSet<&String> {
    namesrvs.iter().flat_map(|namesrv| namesrv.topics.iter().flatten()).collect()
}

impl Survey {
    /// Returns the known broker names under which nothing is registered.
    pub fn missing_brokers(&self) -> OrdSet<&str> {
        let members = self.catalogs.values().flat_map(|catalog| catalog.view.members());
        let names = self.expected.iter().map(|broker| broker.name.trim()).chain(members);
        let mut missing = OrdSet::new();
        missing.extend(names.filter(|name| self.sets.iter().all(|set| set.name != *name)));
        missing
    }

    pub fn edges(&self) -> Vec<EdgeState> {
        EdgeState::merge(self.sets.iter().filter_map(|set| Some((&*set.name, set.master()?.1.edges.clone()))))
    }
}

impl ReplicaSet {
    /// Returns whether a broker's peers would refuse its next connection, because only they have the new inner secret.
    pub(super) fn is_locked_out(&self, details: &Details) -> bool {
        details.has_outdated_secret() && self.responding().any(|(_, other)| !other.has_outdated_secret())
    }

    /// Returns the brokers that reported their details.
    pub fn responding(&self) -> impl Iterator<Item = (&SurveyedBroker, &Details)> {
        self.brokers.iter().filter_map(|broker| Some((broker, broker.details.as_ref().ok()?)))
    }

    /// Returns the responding broker that is registered as the master and has not stepped down since.
    pub fn master(&self) -> Option<(&SurveyedBroker, &Details)> {
        self.responding().find(|(broker, _)| broker.is_master())
    }

    /// Returns the role of one of these brokers. The others reveal whether a silent broker is a Raft node.
    pub fn role(&self, broker: &SurveyedBroker) -> &'static str {
        let is_raft = match &broker.details {
            Ok(details) => details.is_raft(),
            Err(_) => self.responding().any(|(_, details)| details.is_raft()),
        };
        match (is_raft, broker.is_master()) {
            (true, true) => "leader",
            (true, false) => "follower",
            (false, true) => "master",
            (false, false) => "slave",
        }
    }
}

impl SurveyedBroker {
    pub fn is_master(&self) -> bool {
        let role = self.details.as_ref().ok().and_then(|details| details.runtime.get("brokerRole"));
        self.id == 0 && role.is_none_or(|role| role != "FOLLOWER")
    }
}

impl Details {
    /// Returns whether the inner secret in the broker's file is no longer a password of its user.
    pub(super) fn has_outdated_secret(&self) -> bool {
        self.runtime.get("outdatedInnerCredentials").is_some()
    }

    pub(super) fn is_in_first_minute(&self) -> bool {
        self.runtime.get("runtime").is_some_and(|uptime| uptime.starts_with("[ 0 days, 0 hours, 0 minutes"))
    }

    pub fn setting<T: FromStr>(&self, key: &str) -> Option<T> {
        self.settings.get(key)?.trim().parse().ok()
    }

    pub fn statistic<T: FromStr>(&self, key: &str) -> Option<T> {
        self.runtime.get(key)?.parse().ok()
    }

    /// Returns whether the broker is not ready only because its Raft group has no leader.
    pub fn lacks_leader(&self) -> bool {
        let cause = self.runtime.get("unreadyCause").map(String::as_str);
        let cause = self.unready_reason.as_ref().and_then(|text| Reason::named_or_from_text(cause, text));
        cause == Some(Reason::NoRaftLeader)
    }

    /// Returns the number of slaves that must be in sync for a master to confirm a send.
    pub(super) fn required_slaves(&self) -> usize {
        let is_sync = self.settings.get("brokerRole").is_some_and(|role| role == "SYNC_MASTER");
        self.setting::<usize>("inSyncReplicas").filter(|_| is_sync).unwrap_or(1).saturating_sub(1)
    }

    pub fn is_raft(&self) -> bool {
        self.setting("enableDLegerCommitLog") == Some(true)
    }

    pub fn version(&self) -> Option<&str> {
        self.runtime.get("brokerVersionDesc").map(String::as_str)
    }

    /// Returns the usage of the fuller of the CommitLog and ConsumeQueue disks. Apache's broker reports -1 for a
    /// directory that does not exist yet.
    pub fn disk_percent(&self) -> Option<u32> {
        let ratios = ["commitLogDiskRatio", "consumeQueueDiskRatio"].into_iter().filter_map(|key| self.statistic(key));
        ratios.filter(|ratio: &f64| *ratio >= 0.0).map(|ratio| (ratio * 100.0).round() as u32).max()
    }
}
