//! Decides a topic's layout at the destination, and checks that its settings and messages can be migrated.

use std::collections::BTreeMap;
use std::ops::Range;

use skylark_bridge::{MAX_LANES, Mapping, Side, SourceQueue};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::properties::{self, BRIDGE_VIA};
use skylark_core::wire::body::placement::{LITE_SINCE, WRITE, is_state_attribute};
use skylark_core::wire::types::TopicConfig;

use super::follow::{baseline, follow_topic};
use super::inventory::{Inventory, QueueId, Queues, READ, Stamps};
use super::pending::MIGRATED_BY;
use super::plan::{Layout, Plan};
use super::report::{Report, Risk};
use super::unreadable::Removed;
use super::{Migration, Result};
use crate::terminal::CommandError;

/// Bits of a topic's permission.
const READ_WRITE: i32 = READ | WRITE;

#[derive(Clone)]
pub(super) struct TopicPlan {
    pub name: String,
    pub source: Layout,
    /// The layout once the missing parts are created, and the source's changes are applied.
    pub destination: Layout,
    /// The layout that the topic would get if it were new.
    pub wanted: Layout,
    /// The source's messages at the start of the run. A write-only queue has none.
    pub queues: Queues,
    /// The source's and the destination's queues at that time.
    pub stamps: Stamps,
    pub existing: Stamps,
    pub removed: Removed,
    /// The `BRIDGE_VIA` of the first message in each nonempty queue. Both are empty once a run has saved copies.
    source_paths: Vec<String>,
    destination_paths: Vec<String>,
}

impl TopicPlan {
    /// `is_quick` limits the search for removed queues, as a cutover does.
    pub(super) async fn new(migration: &Migration, name: String, is_quick: bool) -> Result<Self> {
        let source = migration.source.layout(&name);
        let mut destination = migration.destination.layout(&name);
        for (side, layout) in [("source", &source), ("destination", &destination)] {
            let is_unreadable = |config: &TopicConfig| {
                side == "destination" && config.perm & READ == 0 || config.read_queues < config.write_queues.max(1)
            };
            if layout.values().any(is_unreadable) {
                return Err(CommandError::Failed(format!(
                    "topic {name} has unreadable queues at the {side}; make them readable, or leave it out with --exclude"
                )));
            }
        }
        let saved = migration.saved.topics.get(&name);
        let mut stamps = migration.source.stamps(&source).await?;
        let mut queues = Queues::new();
        for (queue, stamp) in &mut stamps {
            let is_readable = source[&queue.0].perm & READ != 0;
            match saved.map(|saved| saved.source(queue)).filter(|known| known.is_unchanged(*stamp)) {
                _ if !is_readable => {}
                // Without a store time, the stamp does not show that the last message has expired.
                Some(known) if known.stored_at != 0 => stamp.start = stamp.start.max(known.start),
                _ => migration.source.skip_expired(&name, queue, stamp).await?,
            }
            queues.insert(queue.clone(), stamp.start..if is_readable { stamp.end } else { stamp.start });
        }
        let removed = Removed::find(&migration.source, &source, saved, is_quick).await?;
        let mut existing = migration.destination.stamps(&destination).await?;
        let mut source_paths = Vec::new();
        let mut destination_paths = Vec::new();
        if saved.is_none_or(|saved| saved.copies.iter().all(|(.., spans)| spans.is_empty())) {
            source_paths = first_paths(&migration.source, &name, &queues).await?;
            let existing = existing.iter().map(|(queue, stamp)| (queue.clone(), stamp.offsets())).collect();
            destination_paths = first_paths(&migration.destination, &name, &existing).await?;
        }
        let wanted = place(migration, &source);
        for (broker, config) in &mut destination {
            if let Some((before, now)) =
                baseline(&migration.saved.followed.topics, &name, broker).zip(wanted.get(broker))
            {
                follow_topic(before, now, config);
            }
        }
        existing.retain(|(broker, id), _| *id < destination[broker].read_queues);
        // An earlier run may have been interrupted, or may have missed a source broker that was down.
        let is_part = |(broker, config): (&String, &TopicConfig)| {
            wanted.get(broker).is_some_and(|wanted| wanted.read_queues == config.read_queues)
        };
        if destination.iter().all(is_part) {
            destination = wanted.clone().into_iter().chain(destination).collect();
        }
        for (broker, config) in &destination {
            for id in 0..config.read_queues {
                existing.entry((broker.clone(), id)).or_default();
            }
        }
        Ok(Self {
            name,
            source,
            destination,
            wanted,
            queues,
            stamps,
            existing,
            removed,
            source_paths,
            destination_paths,
        })
    }

    /// Returns the plan for copying only some of the source's queues.
    pub(super) fn with_queues(&self, queues: Queues) -> Self {
        Self { queues, ..self.clone() }
    }

    pub(super) fn is_readable(&self, (broker, _): &QueueId) -> bool {
        self.source[broker].perm & READ != 0
    }

    pub(super) fn source_queues(&self) -> impl Iterator<Item = SourceQueue> {
        self.queues.keys().map(|queue| self.source_queue(queue))
    }

    pub(super) fn source_queue(&self, (broker, id): &QueueId) -> SourceQueue {
        SourceQueue { side: Side::Remote, topic: self.name.clone(), broker: broker.clone(), id: *id }
    }

    /// Returns the number of read queues on each source broker.
    pub(super) fn read_queues(&self) -> BTreeMap<String, i32> {
        self.source.iter().map(|(broker, config)| (broker.clone(), config.read_queues)).collect()
    }

    /// Returns the destination queue that corresponds to a source queue. If the layout changes, the bridge may choose
    /// another one.
    pub(super) fn target(&self, (broker, id): &QueueId) -> QueueId {
        let paired = self.source.keys().zip(self.destination.iter().cycle()).find(|(name, _)| *name == broker);
        let count = |config: &TopicConfig| if self.keeps_layout() { config.read_queues } else { config.write_queues };
        paired.map_or_else(|| (broker.clone(), *id), |(_, (name, config))| (name.clone(), id % count(config).max(1)))
    }

    /// Returns whether a producer finds the same list of queues in both clusters, apart from the broker names.
    pub(super) fn keeps_layout(&self) -> bool {
        self.source.len() == self.destination.len()
            && self.source.values().zip(self.destination.values()).all(|(old, new)| {
                old.read_queues == new.read_queues && [old.read_queues, old.write_queues].contains(&new.write_queues)
            })
    }

    /// Returns the offsets of each source queue with its destination queue, if the layout is the same.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (&Range<i64>, QueueId)> {
        let brokers: OrdMap<_, _> =
            self.source.keys().zip(self.destination.keys()).filter(|_| self.keeps_layout()).collect();
        self.queues
            .iter()
            .filter_map(move |((broker, id), stored)| Some((stored, ((*brokers.get(broker)?).clone(), *id))))
    }

    pub(super) fn check_settings(&self, report: &mut Report<'_>) {
        let Self { name, source, destination, .. } = self;
        let mut unsupported: OrdSet<_> = Mapping::parse(name).err().map(|error| error.0).into_iter().collect();
        for (key, supported) in [("queue.type", "SimpleCQ"), ("cleanup.policy", "DELETE")] {
            let values = values(source, key).into_iter().filter(|value| *value != supported);
            unsupported.extend(values.map(|value| format!("Skylark does not support {key}={value}")));
        }
        unsupported.extend((self.queues.len() > MAX_LANES).then(|| format!("it has more than {MAX_LANES} queues")));
        for reason in unsupported {
            report.error(format!("cannot migrate topic {name}: {reason}; leave it out with --exclude"));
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
        } else if source.values().any(|config| config.perm & READ == 0) {
            report.warn(format!(
                "topic {name} is write-only at the source, so its messages are not copied; it is readable at the destination"
            ));
        } else if !is_writable(source) {
            report.warn(format!("topic {name} is read-only at the source, but writable at the destination"));
        }
        if has_lite_topics(source) && destination.len() > 1 && !self.keeps_layout() {
            report.error(format!(
                "the lite topics of {name} would be split over several brokers; delete the topic at the destination"
            ));
        }
    }

    pub(super) fn check_messages(&self, migration: &Migration, plan: &Plan, report: &mut Report<'_>) {
        let name = &self.name;
        let bridge = &migration.name;
        if self.source_paths.iter().any(|path| path.split(',').any(|hop| hop == bridge)) {
            report.error(format!("topic {name} came to the source in a migration named {bridge}; pass another --name"));
        }
        if let Some(writer) = self.other_writer(bridge) {
            let resume = format!("if an earlier run copied them, use its access key and --name {writer}; otherwise, ");
            let resume = if writer.is_empty() { "" } else { &resume };
            let problem =
                format!("topic {name} already has messages at the destination; {resume}start with an empty topic");
            report.risk(Risk::Existing, problem);
        }
        let is_shifted = |(stored, to): (&Range<i64>, QueueId)| {
            self.existing
                .get(&to)
                .is_some_and(|it| it.end > 0 && (it.end < stored.start || it.start >= it.end && it.end != stored.start))
        };
        if !self.keeps_layout() || self.source.keys().ne(self.destination.keys()) || self.pairs().any(is_shifted) {
            report.renumbered.insert(name.clone());
        }
        if self.keeps_layout() {
            return;
        }
        let describe = |layout: &Layout| {
            let brokers = layout.iter().map(|(broker, config)| format!("{} on {broker}", config.write_queues));
            brokers.collect::<Vec<_>>().join(", ")
        };
        let change = format!("changes its queues ({} to {})", describe(&self.source), describe(&self.destination));
        // Merged queues cannot be separated again.
        let would_merge = self.existing.len() < self.queues.len()
            && migration.saved.topics.get(name).is_some_and(|saved| saved.keeps_layout);
        if would_merge && !migration.is_cutover {
            let problem = format!(
                "topic {name} {change}, although it had the same layout at the last run; give it the source's queues at the destination"
            );
            report.risk(Risk::Reorder, problem);
        } else {
            self.check_order(&change, migration, plan, report);
        }
    }

    /// Returns the migration, or an empty name for an application, that has filled the destination instead of `bridge`.
    pub(super) fn other_writer(&self, bridge: &str) -> Option<&str> {
        // After a cutover, applications write the first message of a queue that had nothing to copy.
        let writers: OrdSet<_> = self.destination_paths.iter().filter_map(|path| path.rsplit(',').next()).collect();
        writers.last().copied().filter(|_| !writers.contains(bridge) && !self.source_paths.is_empty())
    }

    /// Reports that a key's new messages can go to another queue than its copies, because the topic has a `change`.
    pub(super) fn check_order(&self, change: &str, migration: &Migration, plan: &Plan, report: &mut Report<'_>) {
        let groups = migration.source.offsets.get(&self.name).into_iter().flatten();
        let has_backlog = groups.filter(|(group, _)| plan.groups.contains_key(*group)).any(|(_, committed)| {
            self.queues.iter().any(|(queue, stored)| stored.start.max(*committed.get(queue).unwrap_or(&0)) < stored.end)
        });
        let problem = format!(
            "topic {} {change}, so a key's new messages can overtake its backlog; let the consumers finish at the source",
            self.name
        );
        if has_backlog || !migration.is_cutover {
            report.cutover_risk(Risk::Reorder, problem);
        }
    }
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

pub(super) fn attribute<'a>(attributes: &'a [(String, String)], key: &str) -> Option<&'a str> {
    attributes.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
}
