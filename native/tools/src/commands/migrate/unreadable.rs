//! Finds the unconsumed messages that the source serves to no client, so that the copy cannot read them: those in
//! removed queues, at and above `readQueueNums`, and those in write-only topics.

use std::collections::BTreeMap;
use std::ops::Range;

use skylark_bridge::MAX_LANES;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{QueueRef, Request};

use super::inventory::{Inventory, QueueId, Queues, count};
use super::plan::{Layout, Plan};
use super::report::{Report, Risk};
use super::state::TopicState;
use super::topic::TopicPlan;
use super::{Migration, Result};
use crate::terminal::pluralize;

/// The number of consecutive unused queues that ends a search. Apache's broker responds for any queue ID.
const MAX_UNUSED: i32 = 64;

/// The queues of a topic that were removed after they had received messages.
#[derive(Clone, Default)]
pub(super) struct Removed {
    queues: Queues,
    /// The number of queues on each broker that includes the last used one.
    pub used_queues: BTreeMap<String, i32>,
}

impl Removed {
    /// With `is_quick`, the search ends at the first unused queue after those that an earlier run or a group has seen.
    pub(super) async fn find(
        source: &Inventory,
        layout: &Layout,
        saved: Option<&TopicState>,
        is_quick: bool,
    ) -> Result<Self> {
        let mut removed = Self::default();
        for (name, config) in layout {
            let broker = source.broker(name)?;
            let topic = &*config.name;
            let known = saved.and_then(|saved| saved.used_queues.get(name));
            let offsets = source.offsets.get(topic).into_iter().flatten().flat_map(|(_, offsets)| offsets);
            let consumed =
                offsets.filter(|(queue, offset)| queue.0 == *name && queue.1 < MAX_LANES as i32 && **offset > 0);
            let seen = consumed.map(|(queue, _)| queue.1 + 1).chain(known.copied()).max().unwrap_or(0);
            let unused = if is_quick && known.is_some() { 1 } else { MAX_UNUSED };
            let mut used = config.read_queues;
            let mut queue_id = config.read_queues;
            while queue_id < used.max(seen).saturating_add(unused) {
                // A Skylark broker refuses the first queue that it has never stored.
                let request = Request::MaxOffset(QueueRef { topic, queue_id });
                let Some(end) = source.cluster.find(broker, &request, &[Code::INVALID_PARAMETER]).await? else { break };
                if end.number()? > 0 {
                    let queue = (name.clone(), queue_id);
                    removed.queues.insert(queue.clone(), source.bounds(topic, &queue).await?);
                    used = queue_id + 1;
                }
                queue_id += 1;
            }
            removed.used_queues.insert(name.clone(), used);
        }
        Ok(removed)
    }
}

pub(super) async fn check(migration: &Migration, plan: &Plan, report: &mut Report<'_>) -> Result<()> {
    let source = &migration.source;
    for topic in &plan.topics {
        let name = &topic.name;
        let removed = topic.removed.queues.iter().map(|(queue, stored)| (queue, stored.clone()));
        if let Some((messages, queues)) = unconsumed(source, plan, topic, removed).await? {
            let needed = topic.removed.used_queues.values().max().unwrap_or(&0);
            let problem = format!(
                "topic {name} has {messages} in removed queues ({queues}); raise readQueueNums to {needed} at the source"
            );
            report.cutover_risk(Risk::Unreadable, problem);
        }
        let saved = migration.saved.topics.get(name);
        let write_only = topic.stamps.iter().filter(|(queue, _)| !topic.is_readable(queue)).map(|(queue, stamp)| {
            (queue, saved.map_or(0, |saved| saved.source(queue).end).max(stamp.start)..stamp.end)
        });
        if let Some((messages, queues)) = unconsumed(source, plan, topic, write_only).await? {
            let problem = format!(
                "topic {name} has {messages} in write-only queues ({queues}); give it read permission at the source, or leave it out with --exclude"
            );
            report.cutover_risk(Risk::Unreadable, problem);
        }
    }
    Ok(())
}

/// Describes the number of retained messages that a group still needs, and their queues.
async fn unconsumed(
    source: &Inventory,
    plan: &Plan,
    topic: &TopicPlan,
    queues: impl Iterator<Item = (&QueueId, Range<i64>)>,
) -> Result<Option<(String, String)>> {
    let mut messages = 0;
    let mut names = Vec::new();
    for (queue @ (broker, id), stored) in queues {
        let groups = source.offsets.get(&topic.name).into_iter().flatten();
        // A group without an offset in a removed queue has started after the removal.
        let default = topic.queues.contains_key(queue).then_some(0);
        let offsets = groups
            .filter(|(group, _)| plan.groups.contains_key(*group))
            .filter_map(|(_, offsets)| offsets.get(queue).copied().or(default));
        let unread = offsets.min().unwrap_or(0).max(stored.start)..stored.end;
        if !unread.is_empty() && !source.has_expired(&topic.name, queue, unread.end - 1).await? {
            messages += count(&unread);
            names.push(format!("queue {id} on {broker}"));
        }
    }
    Ok((messages > 0).then(|| (pluralize(messages, "unconsumed message"), names.join(", "))))
}
