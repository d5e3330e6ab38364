//! Finds the servers of a cluster: the registered brokers, the brokers that have left, and the hosts of a topic.

pub(crate) mod catalog;
pub(crate) mod fan_out;
pub(crate) mod reads;

use serde_json::Value;
use skylark_core::ordered::OrdSet;
use skylark_core::sorted::sort;
use skylark_core::wire::body::placement::decode_route;
use skylark_core::wire::body::{BrokerData, ClusterInfo};
use skylark_core::wire::request::{Namesrv, Request};

use self::reads::route_request;
use crate::{AdminResponse, CommandError, Invocation, Properties};

/// The brokers that the NameServers list.
#[derive(Default)]
pub(crate) struct Registry {
    /// The brokers of the selected cluster, sorted by name.
    pub brokers: Vec<BrokerData>,
    /// The brokers of other clusters.
    pub others: Vec<BrokerData>,
    /// The NameServers that responded.
    pub namesrvs: Vec<String>,
    /// The NameServers that did not respond or refused the request.
    pub failed_namesrvs: Vec<(String, CommandError)>,
}

/// A replica that has left the routes, and whose broker is not retired. Apache's NameServer remembers none.
pub(crate) struct Departed {
    cluster: String,
    pub name: String,
    pub address: String,
}

impl Departed {
    /// Parses the response to [`Namesrv::Departed`].
    pub fn parse(response: &AdminResponse) -> Result<Vec<Self>, CommandError> {
        let replica = |entry: &Value| {
            let text = |key: &str| entry[key].as_str().unwrap_or_default().into();
            Self { cluster: text("cluster"), name: text("name"), address: text("address") }
        };
        Ok(response.json()?.as_array().into_iter().flatten().map(replica).collect())
    }
}

/// Returns the error for a command that found no broker in `cluster`, or no broker at all.
pub(crate) fn no_brokers(cluster: Option<&str>) -> CommandError {
    let scope = cluster.map_or_default(|cluster| format!(" in cluster {cluster}"));
    CommandError::Failed(format!(
        "no broker is registered{scope}; start a broker, or list the registered ones with clusterList"
    ))
}

/// Returns whether a broker's settings are those of a Skylark Raft node, which gets users and settings from its leader.
/// Apache's DLedger groups replicate neither, and only Skylark has `haSlaves`.
pub(crate) fn is_raft_node(settings: &Properties) -> bool {
    is_enabled(settings, "enableDLegerCommitLog") && settings.contains_key("haSlaves")
}

pub(crate) fn is_enabled(settings: &Properties, key: &str) -> bool {
    settings.get(key).is_some_and(|value| value == "true")
}

impl Invocation {
    /// Returns the cluster that `-c` names.
    pub(crate) fn cluster(&self) -> Option<&str> {
        self.get("clusterName").or_else(|| self.get("cluster"))
    }

    pub(crate) fn selects(&self, cluster: &str) -> bool {
        self.cluster().is_none_or(|selected| selected == cluster)
    }

    /// Merges the brokers of all NameServers, because a restarted NameServer may not know every broker yet.
    pub(crate) async fn registry(&self) -> Result<Registry, CommandError> {
        let mut registry = Registry::default();
        for namesrv in &self.namesrvs {
            let response = self.request(namesrv, &Request::ClusterInfo).await;
            let (info, behind_door) = match response.and_then(|it| Ok((ClusterInfo::decode(&it.body)?, it.field))) {
                Ok(found) => found,
                Err(error) => {
                    registry.failed_namesrvs.push((namesrv.clone(), error));
                    continue;
                }
            };
            registry.namesrvs.extend(behind_door.as_ref().unwrap_or(namesrv).split(';').map(String::from));
            for broker in info.brokers {
                let Some(known) = registry.brokers.iter_mut().find(|known| known.name == broker.name) else {
                    registry.brokers.push(broker);
                    continue;
                };
                for (id, address) in broker.addresses {
                    if known.addresses.iter().all(|known| known.0 != id && known.1 != address) {
                        known.addresses.push((id, address));
                    }
                }
                sort(&mut known.addresses);
            }
        }
        registry.brokers.sort_by(|a, b| a.name.cmp(&b.name));
        registry.others.extend(registry.brokers.extract_if(.., |broker| !self.selects(&broker.cluster)));
        if !registry.namesrvs.is_empty() {
            return Ok(registry);
        }
        let no_address = || CommandError::Usage("no NameServer address; pass one with -n".into());
        Err(registry.failed_namesrvs.pop().map_or_else(no_address, |(_, error)| error))
    }

    /// Returns the selected cluster's brokers, as the first responding NameServer lists them.
    pub async fn listed_brokers(&self) -> Result<Vec<BrokerData>, CommandError> {
        let brokers = ClusterInfo::decode(&self.request_namesrv(&Request::ClusterInfo).await?.body)?.brokers;
        Ok(brokers.into_iter().filter(|broker| self.selects(&broker.cluster)).collect())
    }

    /// Returns the name and address of each target master: the broker given by `-b`, the masters of the cluster given
    /// by `-c`, or else all masters.
    pub(crate) async fn masters(&self) -> Result<Vec<(String, String)>, CommandError> {
        let (masters, absent) = self.masters_and_absent().await?;
        self.note_absent(&mut absent.iter(), &[]);
        Ok(masters)
    }

    /// Like [`Self::masters`], but returns the target brokers that have no master, instead of warning about them.
    pub(crate) async fn masters_and_absent(&self) -> Result<(Vec<(String, String)>, OrdSet<String>), CommandError> {
        if let Some(address) = self.get("brokerAddr").or_else(|| self.get("broker")) {
            return Ok((vec![(address.to_owned(), address.to_owned())], OrdSet::new()));
        }
        let brokers = self.listed_brokers().await?;
        let masters: Vec<_> = (brokers.iter())
            .filter_map(|broker| broker.master().map(|address| (broker.name.clone(), address.to_owned())))
            .collect();
        if masters.is_empty() {
            return Err(no_brokers(self.cluster()));
        }
        let known = brokers.into_iter().map(|broker| broker.name).chain(self.departed().await);
        let absent = known.filter(|name| masters.iter().all(|(other, _)| other != name)).collect();
        Ok((masters, absent))
    }

    /// Returns the name and address of each master that hosts the topic.
    pub(crate) async fn topic_masters(&self, topic: &str) -> Result<Vec<(String, String)>, CommandError> {
        self.topic_brokers(topic, BrokerData::master).await
    }

    /// Returns the name of each broker that hosts `topic`, with the address that `pick` selects.
    pub(crate) async fn topic_brokers(
        &self,
        topic: &str,
        pick: fn(&BrokerData) -> Option<&str>,
    ) -> Result<Vec<(String, String)>, CommandError> {
        let response = self.request_namesrv(&route_request(topic)).await?;
        let route = decode_route(&response.body)?;
        let brokers: Vec<_> =
            route.brokers.iter().filter_map(|broker| Some((broker.name.clone(), pick(broker)?.to_owned()))).collect();
        self.note_absent(&mut route.queues.iter().map(|queues| &queues.broker), &brokers);
        Ok(brokers)
    }

    /// Returns the selected cluster's broker names of which a replica has left and is not retired.
    pub(crate) async fn departed(&self) -> Vec<String> {
        let response = self.request_namesrv(&Request::Namesrv(Namesrv::Departed)).await;
        let departed = response.and_then(|response| Departed::parse(&response)).unwrap_or_default();
        departed.into_iter().filter(|it| self.selects(&it.cluster)).map(|it| it.name).collect()
    }

    /// Warns once about each of the `known` brokers that is not among those that a command has `reached`.
    pub(crate) fn note_absent(&self, known: &mut dyn Iterator<Item = &String>, reached: &[(String, String)]) {
        for name in known.filter(|name| reached.iter().all(|(other, _)| other != *name)) {
            self.note_once(format!("warning: broker {name} is down, so the result omits it"));
        }
    }
}
