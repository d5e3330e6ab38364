//! Records that brokers are permanently gone, so that bridges stop waiting for them. See [`REPLACED_BROKERS`].
//!
//! Invariant: the NameServers forget a retired broker only after every remaining broker has recorded it.

use std::collections::BTreeSet;

use skylark_core::time::Unix;
use skylark_core::wire::body::placement::{
    HOMES, REPLACED_BROKERS, format_replaced, merge_replaced, parse_home, replaced_brokers,
};
use skylark_core::wire::body::{ClusterInfo, KeyValues};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Namesrv, Request};
use skylark_core::wire::types::TopicConfig;

use super::{Broker, Cluster, Result, is_system_topic};
use crate::{CommandError, Transport};

/// The planned retirement of a broker.
#[derive(Clone, Debug, Default)]
pub struct Retirement {
    pub broker: String,
    /// Whether a NameServer remembers the broker.
    pub is_known: bool,
    /// The application topics of the remaining brokers. The retired broker may have had any of them.
    pub topics: BTreeSet<String>,
    /// The parent topics whose lite topics were on the broker.
    pub lite_parents: BTreeSet<String>,
}

/// Returns `entries` with a new stamp for each of `names`. A stamp increases even if the clock is behind.
pub fn stamp_brokers<'a>(
    mut entries: Vec<(String, u64)>,
    names: impl IntoIterator<Item = &'a str>,
    now: Unix,
) -> Vec<(String, u64)> {
    let stamp = entries.iter().map(|(_, stamp)| stamp.saturating_add(1)).fold(now.0.max(1) as u64, u64::max);
    let new: Vec<_> = names.into_iter().map(|name| (name.into(), stamp)).collect();
    merge_replaced(&mut entries, &format_replaced(&new));
    entries
}

impl<L: Transport> Cluster<L> {
    /// Computes the effect of retiring `broker`. Fails unless every NameServer confirms that it is not registered.
    pub async fn plan_retirement(&self, broker: &str) -> Result<Retirement> {
        let mut plan = Retirement { broker: broker.into(), ..Retirement::default() };
        let mut registered = Vec::new();
        for address in &self.cmd.namesrvs {
            registered
                .extend(ClusterInfo::decode(&self.cmd.request(address, &Request::ClusterInfo).await?.body)?.brokers);
            let departed = match self.cmd.request(address, &Request::Namesrv(Namesrv::Departed)).await {
                Err(CommandError::Refused(Code::REQUEST_CODE_NOT_SUPPORTED, _)) => {
                    return Err(CommandError::Failed(format!(
                        "cannot retire {broker}: NameServer {address} does not support it; use Skylark's NameServers"
                    )));
                }
                response => response?.json()?,
            };
            plan.is_known |= departed.as_array().into_iter().flatten().any(|entry| entry["name"] == broker);
            let homes = self.cmd.request_raw(address, &Request::Namesrv(Namesrv::ListKv { namespace: HOMES })).await?;
            if homes.code != Code::QUERY_NOT_FOUND {
                let homes = KeyValues::decode(&homes.into_result()?.body)?.entries.into_iter();
                let own = homes.filter(|(_, value)| parse_home(value).is_some_and(|(_, home)| home == broker));
                plan.lite_parents.extend(own.map(|(topic, _)| topic));
            }
        }
        plan.is_known |= !plan.lite_parents.is_empty();
        let mut own_topics = BTreeSet::new();
        for (host, configs) in self.on_each(async |host| self.all_topic_configs(host).await).await {
            let topics = configs.into_iter().map(|config| config.name);
            let list = if host.name == broker { &mut own_topics } else { &mut plan.topics };
            list.extend(topics.filter(|topic| !is_system_topic(topic, &registered)));
        }
        if registered.iter().all(|other| other.name != broker) {
            return Ok(plan);
        }
        let sole = own_topics.difference(&plan.topics).map(String::as_str).collect::<Vec<_>>().join(", ");
        let label = if sole.is_empty() { "" } else { ". No other broker has these topics: " };
        Err(CommandError::Failed(format!(
            "cannot retire {broker}: it is registered; run `skylark topic update TOPIC --perm r --broker {broker}` for its \
             topics, let consumers and edges finish its messages, and stop all its replicas{label}{sole}"
        )))
    }

    /// Retires a broker. `on_progress` gets the number of topics that are done.
    pub async fn retire(&self, plan: &Retirement, now: Unix, on_progress: impl Fn(usize)) {
        for (done, topic) in (1..).zip(&plan.topics) {
            let entries = stamp_brokers(self.replaced(topic).await, [&*plan.broker], now);
            self.record_replaced(topic, &entries).await;
            if !self.failures.borrow().is_empty() {
                return;
            }
            on_progress(done);
        }
        for address in &self.cmd.namesrvs {
            let request = Request::Namesrv(Namesrv::ForgetBroker { broker: &plan.broker });
            self.record(&format!("NameServer {address}"), self.cmd.send_change(address, &request).await);
        }
    }

    /// Returns the entries to record on a cluster that takes over `topic` from this one.
    pub async fn brokers_to_replace(&self, topic: &str, now: Unix) -> Vec<(String, u64)> {
        stamp_brokers(self.replaced(topic).await, self.brokers.iter().map(|broker| &*broker.name), now)
    }

    /// Adds `entries` to the replaced brokers of `topic` on each Skylark broker that has the topic. Returns the number
    /// of those brokers.
    pub async fn record_replaced(&self, topic: &str, entries: &[(String, u64)]) -> usize {
        // An empty value would remove the attribute.
        if entries.is_empty() {
            return 0;
        }
        let changed = self.on_each(async |broker| {
            if self.is_apache_broker(broker).await {
                return Ok(false);
            }
            let Some(config) = self.topic_config(broker, topic).await? else { return Ok(false) };
            let config =
                TopicConfig { attributes: vec![(REPLACED_BROKERS.into(), format_replaced(entries))], ..config };
            self.change(broker, &Request::UpdateTopic { config }).await.map(|()| true)
        });
        changed.await.into_iter().filter(|(_, is_changed)| *is_changed).count()
    }

    /// Returns the replaced brokers in the routes of `topic`.
    async fn replaced(&self, topic: &str) -> Vec<(String, u64)> {
        let (request, mut entries) = (Request::Route { topic, standard_json: true, zone: None }, Vec::new());
        for address in &self.cmd.namesrvs {
            if let Ok(response) = self.cmd.request(address, &request).await {
                merge_replaced(&mut entries, &format_replaced(&replaced_brokers(&response.body)));
            }
        }
        entries
    }

    async fn is_apache_broker(&self, broker: &Broker) -> bool {
        let info = self.request(broker, &Request::BrokerInfo).await.and_then(|response| response.json());
        info.is_ok_and(|info| info["table"]["brokerVersionDesc"].as_str().is_some_and(|it| !it.starts_with("Skylark")))
    }
}
