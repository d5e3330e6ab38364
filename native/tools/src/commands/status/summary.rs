//! Totals the topics, the consumer lag and the dead letters. These figures do not affect the cluster's health, because
//! their acceptable values depend on the application.

use skylark_admin::diagnosis::survey::{Survey, all_topics};
use skylark_admin::operator::{is_system_group, is_system_topic};
use skylark_core::ordered::OrdSet;
use skylark_core::wire::body::BrokerData;

pub(super) struct Summary<'a> {
    /// The number of topics that applications created.
    pub topics: usize,
    pub groups: usize,
    pub lag: Ranking<'a>,
    /// The stored dead letters, including those that were resent.
    pub dead_letters: Ranking<'a>,
    /// Whether the totals cover at least one whole broker. Otherwise, they are unknown.
    pub has_totals: bool,
    /// The name of each broker that the totals omit, with the reason.
    pub omitted: Vec<(&'a str, String)>,
}

/// The sum of one figure over all groups, and the five groups with the highest nonzero values.
pub(super) type Ranking<'a> = (u64, Vec<(&'a str, u64)>);

impl<'a> Summary<'a> {
    pub(super) fn new(survey: &'a Survey) -> Self {
        let found = &survey.groups;
        let brokers = survey.sets.iter().map(|set| BrokerData {
            cluster: set.cluster.clone(),
            name: set.name.clone(),
            ..BrokerData::default()
        });
        let brokers: Vec<_> = brokers.collect();
        let names = found.groups.keys().chain(found.dead_letters.keys()).filter(|name| !is_system_group(name));
        let failed = found.failures.iter().map(|failure| (&*failure.server, failure.error.to_string()));
        let silent = survey.sets.iter().filter(|set| set.master().is_none());
        let silent = silent.map(|set| (&*set.name, "it has no responding master".into()));
        let missing = survey.missing_brokers().into_iter().map(|name| (name, "it is not registered".into()));
        let omitted: Vec<_> = failed.chain(silent).chain(missing).collect();
        Self {
            topics: all_topics(&survey.namesrvs).into_iter().filter(|topic| !is_system_topic(topic, &brokers)).count(),
            groups: names.collect::<OrdSet<_>>().len(),
            lag: rank(found.groups.iter().map(|(name, group)| (&**name, group.activity.lag))),
            dead_letters: rank(found.dead_letters.iter().map(|(name, count)| (&**name, count.total))),
            has_totals: survey.sets.iter().any(|set| omitted.iter().all(|(name, _)| *name != set.name)),
            omitted,
        }
    }
}

fn rank<'a>(values: impl Iterator<Item = (&'a str, u64)>) -> Ranking<'a> {
    let mut groups: Vec<_> = values.filter(|(name, value)| *value > 0 && !is_system_group(name)).collect();
    groups.sort_by_key(|(_, value)| std::cmp::Reverse(*value));
    let total = groups.iter().map(|(_, value)| value).sum();
    groups.truncate(5);
    (total, groups)
}
