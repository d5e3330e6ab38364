//! Finds and moves the messages that the source holds outside the migrated topics: delayed messages, retries, dead letters
//! and open transactions.
//!
//! The source keeps delivering during a run, so a message is recognized by its [`identity`] wherever it is.
//!
//! Invariants:
//! - No message is missed, because each place is read before those that it feeds.
//! - A message moves only if its delivery is not copied, and no later run copies the delivery of a moved timer.

mod moved;
mod read;
mod timer_scan;
mod transfer;

use std::collections::BTreeMap;

use skylark_admin::operator::DLQ_PREFIX;
use skylark_bridge::identity;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::names::RETRY_PREFIX;
use skylark_core::wire::request::QueueRef;

pub(super) use self::moved::Moved;
pub(super) use self::timer_scan::TimerScan;
pub(super) use self::transfer::MIGRATED_BY;
use super::Result;
use super::copy::Lanes;
use super::inventory::{Inventory, QueueId};
use super::plan::Plan;
use super::report::{Report, Risk};

const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
const KINDS: [(Risk, &str); 4] = [
    (Risk::Transactions, "open transactions"),
    (Risk::Delayed, "delayed messages"),
    (Risk::Retries, "retries"),
    (Risk::DeadLetters, "dead letters"),
];
/// Apache's broker can deliver a timer message at the start of its second.
const EARLY_MS: i64 = 2000;

/// The source's pending messages, without their content.
#[derive(Default)]
pub(super) struct Pending {
    messages: OrdMap<Route, Vec<Entry>>,
    /// The identity of every message that has been pending during the run.
    seen: OrdSet<u64>,
    readers: OrdMap<String, read::ReadProgress>,
    /// The reasons why a kind of message may be incomplete.
    unknown: OrdSet<(Risk, String)>,
    /// The last scan of each broker's timer topic: that of an earlier run, until this run has read the topic.
    pub timer_scans: BTreeMap<String, TimerScan>,
}

/// The queue in which messages are stored, and the one that they are for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    topic: String,
    queue: QueueId,
    state: PendingState,
    /// All retries are for their group's own retry topic. A Skylark broker passes them on to pop consumers.
    target: String,
    target_queue: i32,
    /// The topic to which the producer sent the messages.
    origin: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PendingState {
    /// In a retry or dead-letter topic.
    Arrived,
    Delayed,
    Uncommitted,
    /// Popped from Apache's broker, and not acknowledged.
    InFlight,
}

#[derive(Clone, Copy)]
struct Entry {
    offset: i64,
    identity: u64,
    /// The earliest time of the delivery, in Unix ms.
    due: i64,
    /// The hash by which a recall, an ack or the end of a transaction cancels the message.
    key: u64,
}

impl Route {
    /// Returns the kind of the messages, and the topic or group under which the report counts them.
    fn kind(&self) -> (Risk, &str) {
        match (self.target.strip_prefix(RETRY_PREFIX), self.target.strip_prefix(DLQ_PREFIX)) {
            (Some(group), _) => (Risk::Retries, group),
            (_, Some(group)) => (Risk::DeadLetters, group),
            _ if self.state == PendingState::Uncommitted => (Risk::Transactions, &self.target),
            _ => (Risk::Delayed, &self.target),
        }
    }

    fn is_selected(&self, source: &Inventory, plan: &Plan) -> bool {
        match self.kind() {
            (Risk::Retries | Risk::DeadLetters, group) => {
                let is_gone = || self.origin.starts_with('%') || source.layout(&self.origin).is_empty();
                plan.groups.contains_key(group) && (plan.has_topic(&self.origin) || is_gone())
            }
            (_, topic) => plan.has_topic(topic),
        }
    }
}

impl Pending {
    pub(super) fn new(timer_scans: BTreeMap<String, TimerScan>) -> Self {
        Self { timer_scans, ..Self::default() }
    }

    /// Reads the source again, and fails the cutover if a producer has sent to a migrated topic since the run began.
    pub(super) async fn check_producers(
        &mut self,
        source: &Inventory,
        plan: &Plan,
        moved: &Moved,
        report: &mut Report<'_>,
    ) -> Result<()> {
        let known = self.seen.clone();
        self.read(source).await?;
        let routes = self.messages.iter().filter(|(route, entries)| {
            plan.has_topic(&route.target) && entries.iter().any(|it| !known.contains(&it.identity))
        });
        let mut active: OrdSet<_> = routes.map(|(route, _)| &route.target).collect();
        let current = super::concurrently(plan.topics.iter().map(|topic| source.stamps(&topic.source))).await?;
        for (topic, current) in plan.topics.iter().zip(current) {
            for (queue, stored) in &current {
                let new = topic.stamps.get(queue).map_or(stored.start, |planned| planned.end)..stored.end;
                if !topic.is_readable(queue) {
                    active.extend((!new.is_empty()).then_some(&topic.name));
                    continue;
                }
                // More new messages than pending ones cannot all be deliveries.
                let new = new.start..new.end.min(new.start + (known.len() + moved.delayed.len()) as i64 + 1);
                let scan = source.scan(&topic.name, queue, new, |record| {
                    let identity = identity(&topic.name, record);
                    active.extend((!known.contains(&identity) && !moved.is_delayed(identity)).then_some(&topic.name));
                });
                scan.await?;
            }
        }
        for name in active {
            report.error(format!(
                "topic {name} received messages at the source during the cutover; stop its producers, and repeat the command"
            ));
        }
        Ok(())
    }

    /// Returns the messages of the plan that are neither canceled, nor delivered among the planned or copied messages.
    async fn remaining(&self, source: &Inventory, plan: &Plan, lanes: &Lanes) -> Result<OrdMap<&Route, Vec<Entry>>> {
        let mut remaining = OrdMap::new();
        let mut earliest = OrdMap::new();
        // The times at which each waiting message has arrived in a queue.
        let mut arrivals = OrdMap::<_, Vec<i64>>::new();
        for (route, entries) in self.messages.iter().filter(|(route, _)| route.is_selected(source, plan)) {
            let canceled = &self.readers[&route.queue.0].canceled;
            let entries: Vec<_> = entries.iter().copied().filter(|entry| !canceled.contains(&entry.key)).collect();
            let target = (&route.target, &route.queue.0, route.target_queue);
            for entry in &entries {
                if route.state == PendingState::Arrived {
                    arrivals.entry((target, entry.identity)).or_default().push(entry.due);
                } else {
                    earliest.entry(target).and_modify(|due: &mut i64| *due = entry.due.min(*due)).or_insert(entry.due);
                }
            }
            remaining.insert(route, entries);
        }
        for (target @ (topic, broker, queue_id), due) in earliest {
            let queue = (broker.clone(), queue_id);
            let Some(planned) = plan.topic(topic).and_then(|it| it.queues.get(&queue)) else { continue };
            let copied = super::copy::find_lane(lanes, topic, &queue).and_then(|lane| lane.offset).unwrap_or(0) as i64;
            let first =
                source.cluster.offset_at(source.broker(broker)?, QueueRef { topic, queue_id }, due - EARLY_MS).await?;
            let scan = source.scan(topic, &queue, first.max(planned.start)..planned.end.max(copied), |record| {
                if let Some(identity) = self.seen.get(&identity(topic, record)) {
                    arrivals.entry((target, *identity)).or_default().push(record.stored_at.0);
                }
            });
            scan.await?;
        }
        for (route, entries) in remaining.iter_mut().filter(|(route, _)| route.state != PendingState::Arrived) {
            entries.retain(|entry| {
                let times = arrivals.get_mut(&((&route.target, &route.queue.0, route.target_queue), entry.identity));
                times.and_then(|times| times.pop_if(|at| *at >= entry.due - EARLY_MS)).is_none()
            });
        }
        remaining.retain(|_, entries| !entries.is_empty());
        Ok(remaining)
    }

    /// Reports the pending messages, and fails a cutover if some are unknown.
    pub(super) async fn report(&self, source: &Inventory, plan: &Plan, report: &mut Report<'_>) -> Result<()> {
        self.report_unknown(report);
        let remaining = self.remaining(source, plan, &Lanes::new()).await?;
        for (kind, noun) in KINDS {
            let mut counts = OrdMap::<String, u64>::new();
            for (route, entries) in remaining.iter().filter(|(route, _)| route.kind().0 == kind) {
                *counts.entry(route.kind().1.into()).or_default() += entries.len() as u64;
            }
            if report.allows(kind) && !counts.is_empty() {
                let list: Vec<_> = counts.iter().map(|(name, messages)| format!("{messages} of {name}")).collect();
                report.warn(format!(
                    "{noun} remain at the source ({}); omit --allow {} to move them",
                    list.join(", "),
                    kind.name()
                ));
            }
            report.pending.insert(kind.name(), counts);
        }
        Ok(())
    }

    pub(super) fn report_unknown(&self, report: &mut Report<'_>) {
        for (kind, noun) in KINDS {
            let reasons: Vec<_> =
                self.unknown.iter().filter(|(of, _)| *of == kind).map(|(_, reason)| &**reason).collect();
            if !reasons.is_empty() && report.unknown.insert(kind.name()) {
                let check = if report.allows(kind) { kind } else { Risk::Unknown };
                report.cutover_risk(check, format!("an unknown number of {noun} cannot move: {}", reasons.join("; ")));
            }
        }
    }
}
