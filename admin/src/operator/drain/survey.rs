//! Reads the state from which a drain decides: the brokers' topics, and what the source still owes.

use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::java_hash;
use skylark_core::wire::body::bridge::Direction;
use skylark_core::wire::body::drain::{
    DrainQuery, DrainState, DrainStatus, GroupPosition, LITE_INCOMING, Obligation, ObligationKind,
};
use skylark_core::wire::body::edge::{Edge, EdgeList};
use skylark_core::wire::body::placement::{READ, WRITE, dedup_broker};
use skylark_core::wire::body::{BrokerData, OffsetTable};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Admin, Body, BridgeRequest, Namesrv, Request};
use skylark_core::wire::types::TopicConfig;

use super::{Drain, DrainHost};
use crate::CommandError;
use crate::discovery::Departed;
use crate::operator::topic::{is_lite, lite_since};
use crate::operator::{
    Broker, Cluster, DeadLetterQueue, Result, has_paused_keys, is_system_group, is_system_topic, retains_dead_letters,
};

/// The number of polls, and their interval in ms, within which the replicas of a retired broker leave the routes.
const UNREGISTER_POLLS: (u32, u64) = (150, 200);
/// The time after the seal from which an edge's report covers all messages, in ms.
const EDGE_MARGIN_MS: i64 = 1000;

pub(super) struct Master {
    pub broker: Broker,
    pub status: DrainStatus,
    /// The applications' topics.
    pub topics: OrdMap<String, TopicConfig>,
    /// The dead-letter topics that have a retention.
    pub dead_letter_topics: Vec<TopicConfig>,
}

pub(super) struct DrainSurvey {
    pub source: Master,
    pub others: Vec<Master>,
}

pub(super) fn is_writable(topic: &TopicConfig) -> bool {
    topic.perm & WRITE != 0
}

impl Master {
    /// Returns the time with which this broker claims to be the home of a parent's lite topics.
    pub fn home_since(&self, parent: &str) -> Option<i64> {
        lite_since(self.topics.get(parent)?)?.parse().ok()
    }
}

impl DrainSurvey {
    pub fn topics(&self) -> impl Iterator<Item = &TopicConfig> {
        self.source.topics.values()
    }

    pub fn sole_topics(&self) -> impl Iterator<Item = &TopicConfig> {
        self.topics().filter(|topic| self.targets().all(|target| !target.topics.contains_key(&topic.name)))
    }

    /// Returns the topics whose lite topics have their home on the source.
    pub fn lite_parents(&self) -> impl Iterator<Item = &TopicConfig> {
        self.topics().filter(|topic| match self.home(&topic.name) {
            Some(home) => home.broker == self.source.broker,
            None => is_lite(topic) && lite_since(topic).is_none(),
        })
    }

    pub fn home(&self, parent: &str) -> Option<&Master> {
        let claimants = self.others.iter().chain([&self.source]).filter(|it| it.home_since(parent).is_some());
        claimants.min_by_key(|it| (it.home_since(parent), &it.broker.name))
    }

    pub fn has_paused_keys(&self, topic: &str) -> bool {
        self.others.iter().chain([&self.source]).filter_map(|it| it.topics.get(topic)).any(has_paused_keys)
    }

    pub fn targets(&self) -> impl Iterator<Item = &Master> {
        let cluster = &self.source.status.cluster;
        self.others.iter().filter(move |it| it.status.state == DrainState::Active && it.status.cluster == *cluster)
    }

    /// Returns the broker that takes over a topic. The choice is the same in every round, so that the target can
    /// recognize a repeated import.
    pub fn target(&self, topic: &str) -> Result<&Master> {
        let is_moving_home = self.home(topic).is_some_and(|home| home.broker == self.source.broker);
        let rank = |master: &Master| {
            let config = master.topics.get(topic);
            let has_claim = master.home_since(topic).is_some();
            let is_incoming = is_moving_home && config.and_then(lite_since) == Some(LITE_INCOMING);
            (is_incoming, has_claim != is_moving_home, config.map(|config| config.perm & (READ | WRITE)))
        };
        let best = self.targets().map(rank).max();
        let names = self.targets().filter(|it| Some(rank(it)) == best).map(|it| &it.broker.name);
        let name = dedup_broker(names, java_hash(topic));
        self.targets().find(|it| Some(&it.broker.name) == name).ok_or_else(|| {
            let DrainStatus { broker, cluster, .. } = &self.source.status;
            CommandError::Failed(format!(
                "cannot drain {broker}: cluster {cluster} has no other active broker of this release; start or upgrade one"
            ))
        })
    }
}

impl<H: DrainHost> Drain<'_, H> {
    pub(super) async fn survey(&self) -> Result<DrainSurvey> {
        let cluster = self.cluster;
        let name = self.broker;
        let mut others = Vec::new();
        let fail = |reason: &str| CommandError::Failed(format!("cannot drain {name}: {reason}"));
        cluster.check_no_failure()?;
        if let Some(absent) = cluster.departed_brokers().await.first() {
            return Err(fail(&format!("{absent} is down; start it, or abandon its messages with `skylark retire`")));
        }
        let source = cluster.broker(name).ok_or_else(|| {
            fail("no such broker is registered; unless it is already retired, check its name with `skylark status`")
        })?;
        for broker in cluster.brokers() {
            let Some(status) = cluster.drain_status(broker, &[]).await? else { continue };
            let own =
                [BrokerData { name: broker.name.clone(), cluster: status.cluster.clone(), ..BrokerData::default() }];
            let topics = cluster.cmd.topic_configs(&broker.address).await?.into_iter();
            let (dead_letter_topics, topics): (Vec<_>, _) =
                topics.partition(|it| retains_dead_letters(&it.name, &it.attributes));
            let topics = topics.into_iter().filter(|it| it.name == "BenchmarkTest" || !is_system_topic(&it.name, &own));
            let topics = topics.map(|it| (it.name.clone(), it)).collect();
            others.push(Master { broker: broker.clone(), status, topics, dead_letter_topics });
        }
        let index = others.iter().position(|master| master.broker == *source);
        let index = index.ok_or_else(|| fail("it does not support draining; upgrade all its replicas"))?;
        Ok(DrainSurvey { source: others.remove(index), others })
    }
}

impl Cluster {
    /// Returns everything that a running broker still owes.
    pub(crate) async fn obligations(&self, broker: &Broker) -> Result<Vec<Obligation>> {
        let mut readers = Vec::new();
        for other in self.brokers().into_iter().filter(|other| *other != broker) {
            let pairs = self.readers(other).await?.into_iter();
            readers.extend(pairs.map(|(topic, group)| GroupPosition { group, topic, ..GroupPosition::default() }));
        }
        let DrainStatus { mut obligations, sealed_at, .. } = self.count_obligations(broker, readers).await?;
        // Other messages become dead letters, so these are counted last.
        for queue in self.pending_dead_letters(broker).await? {
            let count = Some(queue.select(false).count());
            obligations.push(Obligation::new(ObligationKind::DeadLetters, "", &queue.group, count));
        }
        let request = Request::Bridge(BridgeRequest::ListEdges { name: None, known_version: None });
        let edges = EdgeList::decode(&self.request(broker, &request).await?.body)?.edges;
        obligations.extend(edges.iter().filter_map(|edge| edge_obligation(edge, sealed_at)));
        obligations.sort_by_key(|obligation| obligation.kind);
        Ok(obligations)
    }

    /// Returns the obligations that a broker knows by itself.
    pub(super) async fn local_obligations(&self, broker: &Broker) -> Result<Vec<Obligation>> {
        Ok(self.count_obligations(broker, Vec::new()).await?.obligations)
    }

    async fn count_obligations(&self, broker: &Broker, readers: Vec<GroupPosition>) -> Result<DrainStatus> {
        let status = self.drain_status(broker, &DrainQuery { readers }.encode()).await?;
        status.ok_or_else(|| CommandError::Failed(format!("{} cannot count its messages; upgrade it", broker.name)))
    }

    /// Returns `None` if the broker does not support draining.
    pub(crate) async fn drain_status(&self, broker: &Broker, query: &[u8]) -> Result<Option<DrainStatus>> {
        let request = Request::Admin(Admin::DrainStatus { query: Body(query) });
        let response = self.find(broker, &request, &[Code::REQUEST_CODE_NOT_SUPPORTED]).await?;
        Ok(response.map(|response| DrainStatus::decode(&response.body)).transpose()?)
    }

    /// Returns each topic and group with an offset on a broker.
    pub(super) async fn readers(&self, broker: &Broker) -> Result<OrdSet<(String, String)>> {
        let table = OffsetTable::decode(&self.request(broker, &Request::Admin(Admin::AllOffsets)).await?.body)?;
        let entries = table.entries.into_iter().filter(|it| !is_system_group(&it.group) && !it.queues.is_empty());
        Ok(entries.map(|entry| (entry.topic, entry.group)).collect())
    }

    pub(super) async fn pending_dead_letters(&self, broker: &Broker) -> Result<Vec<DeadLetterQueue>> {
        let topics: Vec<_> =
            self.cmd.topic_configs(&broker.address).await?.into_iter().map(|config| config.name).collect();
        let queues = self.broker_dead_letter_queues(broker, &topics).await?;
        Ok(queues.into_iter().filter(|queue| !queue.pending.is_empty()).collect())
    }

    /// Returns whether a broker has left the routes because it is retired, and the NameServers still remember it.
    pub(crate) async fn is_retired(&self, name: &str) -> Result<bool> {
        Ok(self.departed_replicas(name).await?.iter().any(|(_, is_retired)| *is_retired) && self.broker(name).is_none())
    }

    /// Returns the address of each replica that has left the routes, and whether it confirms that it is retired.
    async fn departed_replicas(&self, name: &str) -> Result<Vec<(String, bool)>> {
        let departed = Departed::parse(&self.cmd.request_namesrv(&Request::Namesrv(Namesrv::Departed)).await?)?;
        let mut replicas = Vec::new();
        for Departed { address, .. } in departed.into_iter().filter(|entry| entry.name == name) {
            let replica = Broker { name: name.into(), address };
            let status = self.drain_status(&replica, &[]).await.ok().flatten();
            replicas
                .push((replica.address, status.is_some_and(|it| it.broker == name && it.state == DrainState::Retired)));
        }
        Ok(replicas)
    }

    /// Waits until all replicas of a retired broker have left the routes.
    pub(crate) async fn wait_until_unregistered(&self, name: &str, host: &impl DrainHost) -> Result<()> {
        self.failures.borrow_mut().retain(|failure| failure.server != name);
        for _ in 0..UNREGISTER_POLLS.0 {
            if self.cmd.registry().await?.brokers.iter().all(|broker| broker.name != name) {
                for (address, _) in self.departed_replicas(name).await?.iter().filter(|(_, is_retired)| !is_retired) {
                    self.cmd.note(format!("warning: the replica at {address} missed the retirement; do not start it"));
                }
                return Ok(());
            }
            host.report(&format!("Waiting for the replicas of {name} to leave the routes"));
            host.sleep(UNREGISTER_POLLS.1).await;
        }
        Err(CommandError::Failed(format!("a replica of {name} has not learned that it is retired; stop that replica")))
    }
}

/// Returns an obligation unless an edge has confirmed that it has every message from before the seal.
fn edge_obligation(Edge { health, last_contact_at, report, .. }: &Edge, sealed_at: Option<i64>) -> Option<Obligation> {
    let elapsed_ms = sealed_at.map_or(0, |at| last_contact_at - at - EDGE_MARGIN_MS);
    let is_current = health.is_connected() && elapsed_ms >= 0;
    let only_sends = report.topics.len() == report.topic_count as usize
        && report.topics.iter().all(|topic| topic.direction == Direction::Out);
    let has_all = report.lag == Some(0) || report.age_ms.is_some_and(|age| (age as i64) < elapsed_ms);
    let is_done = only_sends || is_current && has_all;
    (!is_done).then(|| Obligation::new(ObligationKind::Edge, "", &report.name, report.lag.filter(|_| is_current)))
}
