//! Totals the topics, the consumer lag and the dead letters. These figures do not affect the cluster's health, because
//! their acceptable values depend on the application.

use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use skylark_admin::Invocation;
use skylark_admin::diagnosis::ProbeFailure;
use skylark_admin::diagnosis::survey::{ReplicaSet, Survey};
use skylark_admin::operator::{is_system_group, is_system_topic};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::body::{BrokerData, ConsumeStats, OffsetTable, TopicConfigTable, TopicStats};
use skylark_core::wire::json::Reader;
use skylark_core::wire::request::{Admin, Request};

/// Maximum number of concurrent per-group requests to one broker.
const CONCURRENCY: usize = 16;

#[derive(Default)]
pub(super) struct Summary {
    /// The topics that applications created.
    pub topics: OrdSet<String>,
    pub groups: OrdMap<String, GroupTotals>,
    /// The name of each broker that the totals omit, with the reason.
    pub omitted: Vec<(String, String)>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct GroupTotals {
    pub lag: u64,
    /// The stored dead letters, including those that were resent.
    pub dead_letters: u64,
}

pub(super) async fn collect(prober: &Invocation, survey: &Survey) -> Summary {
    let mut total = Summary::default();
    for (set, summary) in survey.sets.iter().zip(join_all(survey.sets.iter().map(|set| ask_set(prober, set))).await) {
        match summary {
            Ok(summary) => {
                total.topics.extend(summary.topics);
                for (group, totals) in summary.groups {
                    let sum = total.groups.entry(group).or_default();
                    sum.lag += totals.lag;
                    sum.dead_letters += totals.dead_letters;
                }
            }
            Err(failure) => total.omitted.push((set.name.clone(), failure.reason().to_owned())),
        }
    }
    total.omitted.extend(survey.missing_brokers().into_iter().map(|name| (name.into(), "it is not registered".into())));
    total
}

/// Asks the master, or else a replica, which serves the consumers while there is no master.
async fn ask_set(prober: &Invocation, set: &ReplicaSet) -> Result<Summary, ProbeFailure> {
    let Some((broker, _)) = set.master().or_else(|| set.responding().next()) else {
        return Err(ProbeFailure::Unreachable("it did not report its state".into()));
    };
    let address = &broker.address;
    let (topics, lags) = tokio::try_join!(prober.probe(address, Request::TopicConfigs), ask_lags(prober, address))?;
    let topics = TopicConfigTable::decode(&topics.body).map_err(ProbeFailure::malformed)?.topics;
    let mut summary = Summary::default();
    for (group, lag) in lags.into_iter().filter(|(group, _)| !is_system_group(group)) {
        summary.groups.entry(group).or_default().lag += lag;
    }
    let dead_letter_topics = topics.iter().filter_map(|topic| Some((&topic.name, topic.name.strip_prefix("%DLQ%")?)));
    let counts = stream::iter(dead_letter_topics).map(async |(topic, group)| {
        let response = prober.probe(address, Request::TopicStats { topic }).await?;
        let queues = TopicStats::decode(&response.body).map_err(ProbeFailure::malformed)?.queues;
        Ok((group, queues.iter().map(|(_, queue)| (queue.max - queue.min).max(0) as u64).sum()))
    });
    for (group, count) in counts.buffer_unordered(CONCURRENCY).try_collect::<Vec<(&str, u64)>>().await? {
        summary.groups.entry(group.to_owned()).or_default().dead_letters = count;
    }
    let cluster = set.cluster.clone();
    let name = set.name.clone();
    let brokers = [BrokerData { cluster, name, addresses: Vec::new(), acting_master: false }];
    summary.topics =
        topics.into_iter().map(|topic| topic.name).filter(|name| !is_system_topic(name, &brokers)).collect();
    Ok(summary)
}

/// Returns the lag of each consumer group that has offsets on a broker.
async fn ask_lags(prober: &Invocation, address: &str) -> Result<Vec<(String, u64)>, ProbeFailure> {
    match prober.probe(address, Request::Admin(Admin::AllConsumeStats { order: false })).await {
        Ok(response) => return parse_lags(&response.body),
        Err(denied @ ProbeFailure::Denied(..)) => return Err(denied),
        // With about 100,000 consumed queues, the response exceeds the maximum frame size. Ask for each group instead.
        Err(_) => {}
    }
    let offsets = prober.probe(address, Request::Admin(Admin::AllOffsets)).await?;
    let offsets = OffsetTable::decode(&offsets.body).map_err(ProbeFailure::malformed)?;
    let groups: OrdSet<String> = offsets.entries.into_iter().map(|entry| entry.group).collect();
    let lags = stream::iter(groups).map(async |group| {
        let response =
            prober.probe(address, Request::ConsumeStats { group: &group, topic: None, topics: None }).await?;
        Ok((group, lag(&ConsumeStats::decode(&response.body).map_err(ProbeFailure::malformed)?)))
    });
    lags.buffer_unordered(CONCURRENCY).try_collect().await
}

/// Parses a `GET_BROKER_CONSUME_STATS` response into one entry for each group and topic.
fn parse_lags(body: &[u8]) -> Result<Vec<(String, u64)>, ProbeFailure> {
    let mut topics = Vec::new();
    let parsed = Reader::new(body).object(|reader, key| {
        if key != "consumeStatsList" {
            return reader.skip();
        }
        reader.list(|reader| {
            reader.object(|reader, group| {
                reader.list(|reader| reader.raw().map(|stats| topics.push((group.to_string(), stats))))
            })
        })
    });
    parsed.map_err(ProbeFailure::malformed)?;
    let lags = topics
        .into_iter()
        .map(|(group, stats)| ConsumeStats::decode(stats.as_bytes()).map(|stats| (group, lag(&stats))));
    lags.collect::<Result<_, _>>().map_err(ProbeFailure::malformed)
}

fn lag(stats: &ConsumeStats) -> u64 {
    stats.queues.iter().map(|(_, offsets)| (offsets.broker - offsets.consumer).max(0) as u64).sum()
}

impl Summary {
    /// Returns the sum of one figure over all groups, and the five groups with the highest nonzero values.
    pub(super) fn rank(&self, figure: fn(&GroupTotals) -> u64) -> (u64, Vec<(&str, u64)>) {
        let mut groups: Vec<_> = self.groups.iter().map(|(name, totals)| (&**name, figure(totals))).collect();
        groups.retain(|(_, value)| *value > 0);
        groups.sort_by_key(|(_, value)| std::cmp::Reverse(*value));
        let total = groups.iter().map(|(_, value)| value).sum();
        groups.truncate(5);
        (total, groups)
    }
}
