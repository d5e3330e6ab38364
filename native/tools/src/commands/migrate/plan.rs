//! Decides which topics and groups the destination needs, checks that they can be migrated, and creates them.
//!
//! Invariant: a topic or group that the migration has not created keeps its settings, except for
//! [`Plan::restore_write_queues`]. The others [follow](super::follow) the source.

use skylark_admin::operator::{TopicUpdate, is_system_group, is_system_topic};
use skylark_client::internal::clock::Clock;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::body::placement::REPLACED_BROKERS;
use skylark_core::wire::body::{BrokerData, GroupConfig};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::{LiteTopic, is_light};
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, PROXY_GROUP, READER_GROUP, is_name_char};
use skylark_core::wire::request::{Admin, Request};
use skylark_core::wire::types::TopicConfig;

use super::follow::{Followed, baseline, set_baseline, topic_settings};
use super::groups::{self, GroupPlan};
use super::inventory::{Inventory, Master, count};
use super::report::{Report, Risk, TopicRow};
pub(super) use super::topic::TopicPlan;
use super::topic::attribute;
use super::{Migrate, Migration, Result, concurrently};
use crate::commands::scope::check_complete;
use crate::terminal::{CommandError, pluralize};

/// A topic's configuration, by broker name.
pub(super) type Layout = OrdMap<String, TopicConfig>;

pub(super) struct Plan {
    /// Sorted by name.
    pub topics: Vec<TopicPlan>,
    pub groups: OrdMap<String, GroupConfig>,
    group_settings: Vec<GroupPlan>,
}

impl Plan {
    /// Checks the brokers, and returns the names of the topics to migrate.
    pub(super) fn select(migration: &Migration, options: &Migrate, report: &mut Report<'_>) -> Result<OrdSet<String>> {
        check_brokers(migration, &options.expect, report)?;
        select_topics(&migration.source, options)
    }

    pub(super) async fn new(
        migration: &Migration,
        options: &Migrate,
        names: OrdSet<String>,
        report: &mut Report<'_>,
    ) -> Result<Self> {
        let is_quick = options.cutover || options.dry_run;
        let topics = concurrently(names.into_iter().map(|name| TopicPlan::new(migration, name, is_quick))).await?;
        let mut plan = Self::of_topics(topics);
        plan.select_groups(&migration.source, options.topics.is_empty(), report);
        plan.group_settings = groups::plan(migration, &plan);
        for topic in &plan.topics {
            topic.check_settings(report);
            topic.check_messages(migration, &plan, report);
            let queues = topic.queues.len();
            let source = topic.queues.values().map(count).sum();
            let row = TopicRow { queues, keeps_layout: topic.keeps_layout(), source, ..TopicRow::default() };
            report.topics.insert(topic.name.clone(), row);
        }
        super::unreadable::check(migration, &plan, report).await?;
        super::settings::check(migration, &plan, report).await;
        groups::check(&plan.group_settings, report);
        check_deleted(migration, report);
        if migration.is_cutover {
            plan.check_consumers(&migration.source, report).await?;
        }
        Ok(plan)
    }

    /// Returns a plan without groups. `topics` must be sorted by name.
    pub(super) fn of_topics(topics: Vec<TopicPlan>) -> Self {
        Self { topics, groups: OrdMap::new(), group_settings: Vec::new() }
    }

    pub(super) fn has_topic(&self, name: &str) -> bool {
        self.topic(name).is_some()
    }

    pub(super) fn topic(&self, name: &str) -> Option<&TopicPlan> {
        self.topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).ok().map(|index| &self.topics[index])
    }

    fn select_groups(&mut self, source: &Inventory, selects_all: bool, report: &mut Report<'_>) {
        // A group can have offsets without settings.
        for (topic, groups) in &source.offsets {
            if self.has_topic(LiteTopic::from_queue(topic).map_or(topic, |lite| lite.parent)) {
                self.groups.extend(groups.keys().map(|name| (name.clone(), GroupConfig::new(name))));
            }
        }
        for (name, config) in source.masters.values().flat_map(|master| &master.groups) {
            let is_bound = attribute(&config.attributes, "lite.bind.topic").is_some_and(|topic| self.has_topic(topic));
            if is_bound && !self.groups.contains_key(name) {
                report.warn(format!("the source lists no offsets of lite group {name}, which will start over"));
            }
            if selects_all || is_bound || self.groups.contains_key(name) {
                self.groups.insert(name.clone(), config.clone());
            }
        }
        self.groups.retain(|name, _| !is_system_group(name) && !name.starts_with(BRIDGE_GROUP_PREFIX));
        // Apache's broker creates a group under any name, but no client can consume under such a one.
        self.groups.retain(|name, _| {
            let is_valid = (1..=255).contains(&name.len()) && name.chars().all(is_name_char);
            if !is_valid {
                report.warn(format!("group {name} has an invalid name, and is not migrated"));
            }
            is_valid
        });
        report.groups = self.groups.keys().cloned().collect();
        if let Some(queue) = source.offsets.keys().find(|name| is_light(name) && LiteTopic::from_queue(name).is_none())
        {
            report.warn(format!(
                "light queues such as {queue} are not migrated; their messages are only in their topics"
            ));
        }
    }

    async fn check_consumers(&self, source: &Inventory, report: &mut Report<'_>) -> Result<()> {
        if !source.subscriptions(PROXY_GROUP).await?.is_empty() {
            let problem = "a proxy is connected to the source, so its consumers are unknown; stop it";
            report.risk(Risk::Consumers, problem.into());
        }
        let subscriptions = concurrently(self.groups.keys().map(|name| source.subscriptions(name))).await?;
        for (name, topics) in self.groups.keys().zip(subscriptions) {
            if topics.iter().any(|topic| self.has_topic(topic)) {
                report.risk(Risk::Consumers, format!("group {name} still has consumers at the source; stop them"));
            }
        }
        Ok(())
    }

    /// Returns the source's settings of the topics and groups that follow it, before [`Self::apply`] or after it.
    pub(super) fn followed(&self, Migration { destination, saved, .. }: &Migration, is_applied: bool) -> Followed {
        let mut followed = saved.followed.clone();
        for TopicPlan { name, wanted, destination: layout, .. } in &self.topics {
            for (broker, config) in wanted.iter().filter(|(broker, _)| layout.contains_key(*broker)) {
                let is_new = !destination.masters[broker].topics.contains_key(name);
                if is_new || is_applied && baseline(&followed.topics, name, broker).is_some() {
                    set_baseline(&mut followed.topics, name, broker, topic_settings(config));
                }
            }
        }
        for GroupPlan { name, broker, is_new, source, .. } in &self.group_settings {
            if *is_new || is_applied && baseline(&followed.groups, name, broker).is_some() {
                set_baseline(&mut followed.groups, name, broker, source.clone());
            }
        }
        followed
    }

    /// Creates the topics and groups that the destination lacks, and changes those that follow the source.
    pub(super) async fn apply(&self, destination: &Inventory) -> Result<()> {
        eprint_line!(
            "Preparing {} and {}.",
            pluralize(self.topics.len(), "topic"),
            pluralize(self.groups.len(), "group")
        );
        let Inventory { cluster, masters, .. } = destination;
        let updates = self.topics.iter().flat_map(|topic| &topic.destination).filter_map(|(broker, after)| {
            let master = &masters[broker];
            let after = after.clone();
            let broker = master.broker.clone();
            let before = master.topics.get(&after.name).cloned();
            (before.as_ref() != Some(&after)).then_some(TopicUpdate { broker, before, after, unreadable_messages: 0 })
        });
        concurrently(updates.map(async |update| Ok(cluster.update_topic(vec![update]).await))).await?;
        check_complete(cluster)?;
        concurrently(self.group_settings.iter().map(|group| group.apply(cluster, &masters[&group.broker]))).await?;
        Ok(())
    }

    /// Records the source's brokers as replaced, so that edges continue at the destination without repeating messages.
    pub(super) async fn replace_brokers(&self, Migration { source, destination, saved, .. }: &Migration) -> Result<()> {
        let now = Clock::default().now().wall;
        // A later run must not declare the brokers replaced again, because edges may use their successors by then.
        let topics = self.topics.iter().filter(|topic| {
            topic.destination.values().any(|config| attribute(&config.attributes, REPLACED_BROKERS).is_none())
                || !saved.topics.contains_key(&topic.name) && topic.existing.values().all(|it| it.start >= it.end)
        });
        let changes = topics.map(async |TopicPlan { name, .. }| {
            let entries = source.cluster.brokers_to_replace(name, now).await;
            Ok(destination.cluster.record_replaced(name, &entries).await)
        });
        concurrently(changes).await?;
        check_complete(&destination.cluster)
    }

    /// Gives each topic the source's number of write queues, by which producers place keys. The copy needs all queues
    /// to be writable.
    pub(super) async fn restore_write_queues(&self, Migration { destination, .. }: &Migration) -> Result<()> {
        for topic in self.topics.iter().filter(|topic| topic.keeps_layout()) {
            for (old, (broker, new)) in topic.source.values().zip(&topic.destination) {
                if (1..new.write_queues).contains(&old.write_queues) {
                    let config = TopicConfig { write_queues: old.write_queues, attributes: Vec::new(), ..new.clone() };
                    destination.cluster.request(destination.broker(broker)?, &Request::UpdateTopic { config }).await?;
                }
            }
        }
        Ok(())
    }

    /// Fails the cutover if a consumer that the brokers do not list has committed since the run began.
    pub(super) async fn check_offsets(&self, source: &Inventory, report: &mut Report<'_>) -> Result<()> {
        for (topic, groups) in source.read_offsets().await? {
            let is_selected = self.has_topic(LiteTopic::from_queue(&topic).map_or(&topic, |lite| lite.parent));
            for (group, offsets) in groups.iter().filter(|(group, _)| is_selected && self.groups.contains_key(*group)) {
                if offsets.iter().any(|(queue, offset)| source.committed(&topic, group, queue) != Some(*offset)) {
                    report.risk(
                        Risk::Consumers,
                        format!("group {group} consumed {topic} at the source during the cutover; stop its consumers"),
                    );
                }
            }
        }
        Ok(())
    }

    /// Starts each unused destination queue at the first offset of its source queue.
    pub(super) async fn start_queues(&self, destination: &Inventory) -> Result<()> {
        let queues = self.topics.iter().flat_map(|topic| topic.pairs().map(move |pair| (topic, pair)));
        let queues = queues
            .filter(|(topic, (stored, to))| stored.start > 0 && topic.existing.get(to).is_none_or(|it| it.end == 0));
        let requests = queues.map(async |(TopicPlan { name, .. }, (stored, (broker, queue_id)))| {
            let request = Request::Admin(Admin::StartQueue { topic: name, queue_id, offset: stored.start });
            // An older broker renumbers the messages, which the report shows.
            let result = destination
                .cluster
                .find(destination.broker(&broker)?, &request, &[Code::REQUEST_CODE_NOT_SUPPORTED])
                .await;
            result.map_err(|error| {
                CommandError::Failed(format!(
                    "cannot set the first offset of {name}, queue {queue_id} on {broker}: {error}"
                ))
            })
        });
        concurrently(requests).await.map(drop)
    }
}

/// Warns of the topics and groups that an earlier run has created, and that the source no longer has.
fn check_deleted(Migration { source, destination, saved, .. }: &Migration, report: &mut Report<'_>) {
    let has_topic = |cluster: &Inventory, name: &str| cluster.masters.values().any(|it| it.topics.contains_key(name));
    let has_group = |cluster: &Inventory, name: &str| {
        cluster.masters.values().any(|it| it.groups.contains_key(name))
            || cluster.offsets.values().any(|groups| groups.contains_key(name))
    };
    let topics = saved.followed.topics.keys().filter(|name| !has_topic(source, name) && has_topic(destination, name));
    let groups = saved.followed.groups.keys().filter(|name| !has_group(source, name) && has_group(destination, name));
    for (kind, name) in topics.map(|name| ("topic", name)).chain(groups.map(|name| ("group", name))) {
        report.warn(format!(
            "the source no longer has {kind} {name}, which an earlier run created; remove it with `skylark {kind} delete {name}`"
        ));
    }
}

fn check_brokers(migration: &Migration, expected: &[String], report: &mut Report<'_>) -> Result<()> {
    let sources = &migration.source.masters;
    for (name, master) in &migration.destination.masters {
        // Two clusters behind front doors can have the same private addresses.
        let is_same = |other: &Master| {
            other.broker == master.broker && other.property("bootTimestamp") == master.property("bootTimestamp")
        };
        if sources.values().any(is_same) {
            return Err(CommandError::Failed(format!("broker {name} is in both clusters; check --from and --namesrv")));
        }
        if !master.is_skylark() {
            return Err(CommandError::Failed(format!(
                "destination broker {name} does not run Skylark; check --namesrv"
            )));
        }
    }
    for name in expected.iter().filter(|name| !sources.contains_key(*name)) {
        report.error(format!("source broker {name} is not registered; start it"));
    }
    if expected.is_empty() && !sources.values().all(Master::is_skylark) {
        let problem = format!(
            "Apache's NameServer does not report brokers that are down; if these are all, pass --expect {}",
            sources.keys().cloned().collect::<Vec<_>>().join(",")
        );
        if migration.is_cutover { report.error(problem) } else { report.warn(problem) }
    }
    for (name, master) in sources.iter().filter(|(_, master)| !master.is_skylark()) {
        if master.property("autoCreateSubscriptionGroup") == "false" && !master.groups.contains_key(READER_GROUP) {
            report
                .error(format!("source broker {name} lacks the group {READER_GROUP}, which the copy uses; run `skylark group create {READER_GROUP}` on the source"));
        }
    }
    Ok(())
}

fn select_topics(source: &Inventory, Migrate { topics: selected, exclude, .. }: &Migrate) -> Result<OrdSet<String>> {
    let brokers = source.masters.iter().map(|(name, master)| BrokerData {
        cluster: master.property("brokerClusterName").into(),
        name: name.clone(),
        ..BrokerData::default()
    });
    let brokers: Vec<_> = brokers.collect();
    let mut names: OrdSet<_> = source.masters.values().flat_map(|master| master.topics.keys().cloned()).collect();
    names.retain(|name| !is_system_topic(name, &brokers) && !name.starts_with("RMQ_SYS_") && !is_light(name));
    for (flag, listed) in [("--topic", selected), ("--exclude", exclude)] {
        if let Some(name) = listed.iter().find(|name| !names.contains(*name)) {
            return Err(CommandError::Failed(format!("the source has no application topic {name}; check {flag}")));
        }
    }
    if names.is_empty() {
        return Err(CommandError::Failed("the source has no application topics; check --from".into()));
    }
    names.retain(|name| (selected.is_empty() || selected.contains(name)) && !exclude.contains(name));
    if names.is_empty() {
        return Err(CommandError::Failed("no topic is left to migrate; check --exclude".into()));
    }
    Ok(names)
}
