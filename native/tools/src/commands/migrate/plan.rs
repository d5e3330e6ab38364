//! Decides which topics and groups the destination needs, checks that they can be migrated, and creates them.
//!
//! Invariant: a topic or group that the destination already has keeps its settings, except for
//! [`Plan::restore_write_queues`].

use std::ops::Range;

use skylark_admin::operator::{is_system_group, is_system_topic};
use skylark_bridge::{MAX_LANES, Mapping};
use skylark_client::internal::clock::Clock;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::properties::{self, BRIDGE_VIA};
use skylark_core::wire::body::placement::{LITE_SINCE, REPLACED_BROKERS, is_state_attribute};
use skylark_core::wire::body::pop::RequestMode;
use skylark_core::wire::body::{BrokerData, GroupConfig};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::{LiteTopic, is_light};
use skylark_core::wire::names::{BRIDGE_GROUP_PREFIX, PROXY_GROUP, READER_GROUP, is_name_char};
use skylark_core::wire::request::{Admin, Body, Group, Pop, Request};
use skylark_core::wire::types::TopicConfig;

use super::inventory::{Inventory, Master, QueueId, Queues, READ, count};
use super::pending::MIGRATED_BY;
use super::report::{Report, Risk, TopicRow};
use super::{Migrate, Migration, Result, concurrently};
use crate::commands::scope::check_complete;
use crate::terminal::{CommandError, pluralize};

/// Bits of a topic's permission.
const READ_WRITE: i32 = 6;

/// A topic's configuration, by broker name.
type Layout = OrdMap<String, TopicConfig>;

pub(super) struct Plan {
    /// Sorted by name.
    pub topics: Vec<TopicPlan>,
    pub groups: OrdMap<String, GroupConfig>,
}

pub(super) struct TopicPlan {
    pub name: String,
    pub source: Layout,
    /// The layout once the missing parts are created.
    pub destination: Layout,
    /// The source's messages at the start of the run.
    pub queues: Queues,
    /// The destination's messages at that time.
    existing: Queues,
    /// The `BRIDGE_VIA` of the first message in each nonempty queue.
    source_paths: Vec<String>,
    destination_paths: Vec<String>,
}

impl Plan {
    /// Checks the brokers, and returns the names of the topics to migrate.
    pub(super) fn select(migration: &Migration, options: &Migrate, report: &mut Report<'_>) -> Result<OrdSet<String>> {
        check_brokers(migration, &options.expect, report)?;
        select_topics(&migration.source, &options.topics)
    }

    pub(super) async fn new(
        migration: &Migration,
        options: &Migrate,
        names: OrdSet<String>,
        report: &mut Report<'_>,
    ) -> Result<Self> {
        let topics = concurrently(names.into_iter().map(|name| TopicPlan::new(migration, name))).await?;
        let mut plan = Self { topics, groups: OrdMap::new() };
        plan.select_groups(&migration.source, options.topics.is_empty(), report);
        for topic in &plan.topics {
            topic.check_settings(report);
            topic.check_messages(migration, &plan, report);
            let (queues, source) = (topic.queues.len(), topic.queues.values().map(count).sum());
            let row = TopicRow { queues, keeps_layout: topic.keeps_layout(), source, ..TopicRow::default() };
            report.topics.insert(topic.name.clone(), row);
        }
        super::settings::check(migration, &plan, report).await;
        plan.check_groups(migration, report).await?;
        Ok(plan)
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

    async fn check_groups(&self, migration: &Migration, report: &mut Report<'_>) -> Result<()> {
        let settings = |group: &GroupConfig| {
            let attributes: OrdSet<_> = group.attributes.iter().cloned().collect();
            (group.consume_enable, group.broadcast_enable, group.orderly, group.retry_max, attributes)
        };
        for name in self.groups.keys() {
            let differs = |master: &Master| {
                let wanted = self.group_on(&migration.source, &master.broker.name, name);
                master.groups.get(name).is_some_and(|existing| settings(existing) != settings(wanted))
            };
            if migration.destination.masters.values().any(differs) {
                report.warn(format!("group {name} has other settings at the destination, and keeps them"));
            }
        }
        if migration.is_cutover {
            if !migration.source.subscriptions(PROXY_GROUP).await?.is_empty() {
                report.risk(
                    Risk::Consumers,
                    "a proxy is connected to the source, so its consumers are unknown; stop it".into(),
                );
            }
            let subscriptions =
                concurrently(self.groups.keys().map(|name| migration.source.subscriptions(name))).await?;
            for (name, topics) in self.groups.keys().zip(subscriptions) {
                if topics.iter().any(|topic| self.has_topic(topic)) {
                    report.risk(Risk::Consumers, format!("group {name} still has consumers at the source; stop them"));
                }
            }
        }
        Ok(())
    }

    /// Returns a group's settings for a destination broker, preferably from the source broker with the same name.
    fn group_on<'a>(&'a self, source: &'a Inventory, broker: &str, group: &str) -> &'a GroupConfig {
        source.masters.get(broker).and_then(|master| master.groups.get(group)).unwrap_or(&self.groups[group])
    }

    /// Creates the topics and groups that the destination lacks.
    pub(super) async fn create(&self, Migration { source, destination, .. }: &Migration) -> Result<()> {
        eprint_line!(
            "Preparing {} and {}.",
            pluralize(self.topics.len(), "topic"),
            pluralize(self.groups.len(), "group")
        );
        let cluster = &destination.cluster;
        let is_selected = |group: &str, topic: &str| self.groups.contains_key(group) && self.has_topic(topic);
        for (name, master) in &destination.masters {
            let broker = &master.broker;
            let topics = self.topics.iter().filter_map(|topic| topic.destination.get(name));
            let topics = topics.filter(|config| !master.topics.contains_key(&config.name)).cloned();
            concurrently(
                topics.map(async |config| Ok(cluster.request(broker, &Request::UpdateTopic { config }).await?)),
            )
            .await?;
            let groups = self.groups.keys().filter(|group| !master.groups.contains_key(*group));
            let groups = groups.map(|group| self.group_on(source, name, group));
            concurrently(groups.map(async |config| Ok(cluster.put_group(broker, None, config).await?))).await?;

            let modes: OrdMap<_, _> = source.masters.values().flat_map(|master| &master.modes.modes).collect();
            for (key @ (topic, group), mode) in modes {
                if is_selected(group, topic) && !master.modes.modes.contains_key(key) {
                    let mode = RequestMode { topic: topic.clone(), group: group.clone(), mode: *mode }.encode();
                    cluster.request(broker, &Request::Pop(Pop::SetMode { mode: Body(&mode) })).await?;
                }
            }
            let forbidden: OrdSet<_> = source.masters.values().flat_map(|master| &master.forbidden).collect();
            for (group, topic) in forbidden {
                if is_selected(group, topic) && !master.groups.contains_key(group) {
                    let request = Request::Group(Group::Forbidden { group, topic, readable: Some(false) });
                    cluster.request(broker, &request).await?;
                }
            }
        }
        Ok(())
    }

    /// Records the source's brokers as replaced, so that edges continue at the destination without repeating messages.
    pub(super) async fn replace_brokers(&self, Migration { source, destination, .. }: &Migration) -> Result<()> {
        let now = Clock::default().now().wall;
        // A later run must not declare the brokers replaced again, because edges may use their successors by then.
        let topics = self.topics.iter().filter(|topic| {
            topic.destination.values().any(|config| attribute(&config.attributes, REPLACED_BROKERS).is_none())
                || topic.destination_paths.is_empty()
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

impl TopicPlan {
    async fn new(migration: &Migration, name: String) -> Result<Self> {
        let (source, mut destination) = (migration.source.layout(&name), migration.destination.layout(&name));
        for (side, layout) in [("source", &source), ("destination", &destination)] {
            if layout.values().any(|config| config.perm & READ == 0 || config.read_queues < config.write_queues.max(1))
            {
                return Err(CommandError::Failed(format!(
                    "topic {name} has unreadable queues at the {side}; make them readable, or select other topics with --topic"
                )));
            }
        }
        let (queues, existing) =
            (migration.source.queues(&source).await?, migration.destination.queues(&destination).await?);
        let source_paths = first_paths(&migration.source, &name, &queues).await?;
        let destination_paths = first_paths(&migration.destination, &name, &existing).await?;
        // An earlier run may have been interrupted, or may have missed a source broker that was down.
        let wanted = place(migration, &source);
        let is_part = |(broker, config): (&String, &TopicConfig)| {
            wanted.get(broker).is_some_and(|wanted| wanted.read_queues == config.read_queues)
        };
        if destination.iter().all(is_part) {
            destination = wanted.into_iter().chain(destination).collect();
        }
        Ok(Self { name, source, destination, queues, existing, source_paths, destination_paths })
    }

    /// Returns whether a producer finds the same list of queues in both clusters, apart from the broker names.
    pub(super) fn keeps_layout(&self) -> bool {
        self.source.len() == self.destination.len()
            && self.source.values().zip(self.destination.values()).all(|(old, new)| {
                old.read_queues == new.read_queues && [old.read_queues, old.write_queues].contains(&new.write_queues)
            })
    }

    /// Returns the offsets of each source queue with its destination queue, if the layout is the same.
    fn pairs(&self) -> impl Iterator<Item = (&Range<i64>, QueueId)> {
        let brokers: OrdMap<_, _> =
            self.source.keys().zip(self.destination.keys()).filter(|_| self.keeps_layout()).collect();
        self.queues
            .iter()
            .filter_map(move |((broker, id), stored)| Some((stored, ((*brokers.get(broker)?).clone(), *id))))
    }

    fn check_settings(&self, report: &mut Report<'_>) {
        let Self { name, source, destination, .. } = self;
        let mut unsupported: OrdSet<_> = Mapping::parse(name).err().map(|error| error.0).into_iter().collect();
        for (key, supported) in [("queue.type", "SimpleCQ"), ("cleanup.policy", "DELETE")] {
            let values = values(source, key).into_iter().filter(|value| *value != supported);
            unsupported.extend(values.map(|value| format!("Skylark does not support {key}={value}")));
        }
        unsupported.extend((self.queues.len() > MAX_LANES).then(|| format!("it has more than {MAX_LANES} queues")));
        for reason in unsupported {
            report.error(format!("cannot migrate topic {name}: {reason}; select other topics with --topic"));
        }
        let types = |layout| -> OrdSet<_> {
            values(layout, "message.type").into_iter().filter(|it| !["NORMAL", "UNSPECIFIED"].contains(it)).collect()
        };
        if types(source) != types(destination) {
            report
                .error(format!("topic {name} has another message.type at the destination; change or delete it there"));
        }
        if !is_writable(destination) {
            report.error(format!("topic {name} is read-only at the destination; give it write permission"));
        } else if !is_writable(source) {
            report.warn(format!("topic {name} is read-only at the source, but writable at the destination"));
        }
        if has_lite_topics(source) && destination.len() > 1 && !self.keeps_layout() {
            report.error(format!(
                "the lite topics of {name} would be split over several brokers; delete the topic at the destination"
            ));
        }
    }

    fn check_messages(&self, migration: &Migration, plan: &Plan, report: &mut Report<'_>) {
        let (name, bridge) = (&self.name, &migration.name);
        if self.source_paths.iter().any(|path| path.split(',').any(|hop| hop == bridge)) {
            report.error(format!("topic {name} came to the source in a migration named {bridge}; pass another --name"));
        }
        // After a cutover, applications write the first message of a queue that had nothing to copy.
        let writers: OrdSet<_> = self.destination_paths.iter().filter_map(|path| path.rsplit(',').next()).collect();
        if let Some(writer) = writers.last().filter(|_| !writers.contains(&**bridge) && !self.source_paths.is_empty()) {
            let resume = format!("if an earlier run copied them, use its access key and --name {writer}; otherwise, ");
            let resume = if writer.is_empty() { "" } else { &resume };
            let problem =
                format!("topic {name} already has messages at the destination; {resume}start with an empty topic");
            report.risk(Risk::Existing, problem);
        }
        let is_shifted = |(stored, to): (&Range<i64>, QueueId)| {
            self.existing
                .get(&to)
                .is_some_and(|it| it.end > 0 && (it.end < stored.start || it.is_empty() && it.end != stored.start))
        };
        if !self.keeps_layout() || self.source.keys().ne(self.destination.keys()) || self.pairs().any(is_shifted) {
            report.renumbered.insert(name.clone());
        }
        if !self.keeps_layout() {
            self.check_order(migration, plan, report);
        }
    }

    /// Reports that a key's new messages can go to another queue than its copies.
    pub(super) fn check_order(&self, migration: &Migration, plan: &Plan, report: &mut Report<'_>) {
        let groups = migration.source.offsets.get(&self.name).into_iter().flatten();
        let has_backlog = groups.filter(|(group, _)| plan.groups.contains_key(*group)).any(|(_, committed)| {
            self.queues.iter().any(|(queue, stored)| stored.start.max(*committed.get(queue).unwrap_or(&0)) < stored.end)
        });
        let describe = |layout: &Layout| {
            let brokers = layout.iter().map(|(broker, config)| format!("{} on {broker}", config.write_queues));
            brokers.collect::<Vec<_>>().join(", ")
        };
        let problem = format!(
            "topic {} changes its queues ({} to {}), so a key's new messages can overtake its backlog; let the consumers finish at the source",
            self.name,
            describe(&self.source),
            describe(&self.destination)
        );
        if has_backlog || !migration.is_cutover {
            report.cutover_risk(Risk::Reorder, problem);
        }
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

fn select_topics(source: &Inventory, selected: &[String]) -> Result<OrdSet<String>> {
    let brokers = source.masters.iter().map(|(name, master)| BrokerData {
        cluster: master.property("brokerClusterName").into(),
        name: name.clone(),
        ..BrokerData::default()
    });
    let brokers: Vec<_> = brokers.collect();
    let mut names: OrdSet<_> = source.masters.values().flat_map(|master| master.topics.keys().cloned()).collect();
    names.retain(|name| !is_system_topic(name, &brokers) && !name.starts_with("RMQ_SYS_") && !is_light(name));
    if let Some(name) = selected.iter().find(|name| !names.contains(*name)) {
        return Err(CommandError::Failed(format!("the source has no application topic {name}; check --topic")));
    }
    names.retain(|name| selected.is_empty() || selected.contains(name));
    if names.is_empty() {
        return Err(CommandError::Failed("the source has no application topics; check --from".into()));
    }
    Ok(names)
}

/// Returns the layout of a new destination topic, on the brokers with the same names if they all exist.
fn place(Migration { source, destination, .. }: &Migration, layout: &Layout) -> Layout {
    let mut brokers: OrdSet<_> = layout.keys().collect();
    if brokers.iter().any(|name| !destination.masters.contains_key(*name)) {
        let first = source.masters.keys().position(|name| layout.contains_key(name)).unwrap_or(0);
        brokers = destination.masters.keys().cycle().skip(first).take(layout.len()).collect();
    }
    // All lite topics of a parent must arrive on one broker.
    let needs_one =
        values(layout, "message.type").contains("LITE") || has_lite_topics(layout) && brokers.len() < layout.len();
    let configs = layout.values().take(if needs_one { 1 } else { brokers.len() }).map(|old| {
        let mut new = TopicConfig { write_queues: old.read_queues, perm: old.perm | READ_WRITE, ..old.clone() };
        new.attributes.retain(|(key, value)| !is_state_attribute(key, value));
        new
    });
    brokers.into_iter().cloned().zip(configs).collect()
}

async fn first_paths(inventory: &Inventory, topic: &str, queues: &Queues) -> Result<Vec<String>> {
    let mut paths = Vec::new();
    for (queue, offsets) in queues {
        let first = offsets.start..offsets.end.min(offsets.start + 1);
        let scan = inventory.scan(topic, queue, first, |record| {
            let get = |name| properties::get(record.properties, name);
            paths.push(get(BRIDGE_VIA).or_else(|| get(MIGRATED_BY)).unwrap_or_default().to_owned());
        });
        scan.await?;
    }
    Ok(paths)
}

fn is_writable(layout: &Layout) -> bool {
    layout.values().all(|config| config.perm & READ_WRITE == READ_WRITE && config.write_queues > 0)
}

fn has_lite_topics(layout: &Layout) -> bool {
    !values(layout, LITE_SINCE).is_empty() || values(layout, "message.type").contains("LITE")
}

/// Returns the values that an attribute has on the brokers.
fn values<'a>(layout: &'a Layout, key: &str) -> OrdSet<&'a str> {
    layout.values().filter_map(|config| attribute(&config.attributes, key)).collect()
}

fn attribute<'a>(attributes: &'a [(String, String)], key: &str) -> Option<&'a str> {
    attributes.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
}
