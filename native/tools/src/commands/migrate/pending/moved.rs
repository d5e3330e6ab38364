//! Finds the pending messages that earlier runs have moved, in the destination's own topics.

use std::sync::Arc;

use skylark_admin::operator::DLQ_PREFIX;
use skylark_bridge::identity;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::{TIMER_TOPIC, properties};
use skylark_core::wire::names::RETRY_PREFIX;

use super::read::{is_rewritten, real_topic};
use super::{HALF_TOPIC, MIGRATED_BY, Pending};
use crate::commands::migrate::plan::Plan;
use crate::commands::migrate::report::{Report, Risk};
use crate::commands::migrate::{Migration, Result};
use crate::terminal::pluralize;

/// The topic of the transactions that no producer has answered for.
const DISCARD_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";

pub(in crate::commands::migrate) struct Moved {
    /// The number of messages with each identity.
    counts: OrdMap<u64, u32>,
    /// The sorted identities of those that the destination delivers by itself. A transaction needs its producer, so one that
    /// commits at the source must be copied.
    pub delayed: Arc<[u64]>,
}

impl Moved {
    /// Also reports the messages that the destination would deliver although it should not.
    pub async fn read(
        Migration { name, destination, .. }: &Migration,
        plan: &Plan,
        pending: &Pending,
        report: &mut Report<'_>,
    ) -> Result<Self> {
        let mut counts = OrdMap::<u64, u32>::new();
        let mut delayed = OrdSet::new();
        let mut discarded = Vec::new();
        let mut other = None;
        for (broker, master) in &destination.masters {
            for topic in master.topics.keys() {
                let group = topic.strip_prefix(RETRY_PREFIX).or_else(|| topic.strip_prefix(DLQ_PREFIX));
                if !group.map_or([TIMER_TOPIC, HALF_TOPIC, DISCARD_TOPIC].contains(&&**topic), |group| {
                    plan.groups.contains_key(group)
                }) {
                    continue;
                }
                let queue = (broker.clone(), 0);
                let scan = destination.scan(topic, &queue, destination.bounds(topic, &queue).await?, |record| {
                    let Some(writer) = properties::get(record.properties, MIGRATED_BY) else { return };
                    let target = if group.is_some() { topic } else { real_topic(record) };
                    let identity = identity(target, record);
                    if writer != name {
                        if pending.seen.contains(&identity) && (group.is_some() || plan.has_topic(target)) {
                            other = Some((writer.to_owned(), target.to_owned()));
                        }
                    } else if topic == DISCARD_TOPIC {
                        discarded.push(identity);
                    } else {
                        *counts.entry(identity).or_default() +=
                            u32::from(record.prepared_offset == 0 && !is_rewritten(record));
                        delayed.extend((topic == TIMER_TOPIC).then_some(identity));
                    }
                });
                scan.await?;
            }
        }
        if let Some((writer, topic)) = other {
            report.risk(
                Risk::Existing,
                format!("an earlier run has moved pending messages of {topic}; use its access key and --name {writer}"),
            );
        }
        // Retention may have left only a later record of a message.
        let counts = counts.into_iter().map(|(identity, count)| (identity, count.max(1))).collect();
        let mut moved = Self { counts, delayed: delayed.into_iter().collect() };
        for identity in discarded {
            moved.take(identity);
        }
        moved.warn_of_canceled(pending, report);
        Ok(moved)
    }

    fn warn_of_canceled(&self, pending: &Pending, report: &mut Report<'_>) {
        for (route, entries) in &pending.messages {
            let canceled = entries.iter().filter(|entry| pending.readers[&route.queue.0].canceled.contains(&entry.key));
            if let count @ 1.. = canceled.filter(|entry| self.counts.get(&entry.identity) > Some(&0)).count() {
                report.warn(format!(
                    "applications have recalled or finished {} of {} at the source after an earlier cutover had moved them; the destination may still deliver them",
                    pluralize(count, "message"),
                    route.target
                ));
            }
        }
    }

    pub fn is_delayed(&self, identity: u64) -> bool {
        self.delayed.binary_search(&identity).is_ok()
    }

    /// Accounts for one message. Returns `false` if it has yet to move.
    pub(super) fn take(&mut self, identity: u64) -> bool {
        self.counts.get_mut(&identity).filter(|count| **count > 0).map(|count| *count -= 1).is_some()
    }
}
