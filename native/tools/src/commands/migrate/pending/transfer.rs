//! Stores the pending messages at the destination, with the request that a drain uses.

use skylark_admin::operator::parse_records;
use skylark_bridge::identity;
use skylark_client::internal::clock::Clock;
use skylark_core::ids::LogPos;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::record::delay::TimerDeadline;
use skylark_core::record::{NewRecord, Record, properties as p};
use skylark_core::wire::names::DRAIN_TOPIC;
use skylark_core::wire::request::{Admin, Body, QueueRef, Request};

use super::{Entry, HALF_TOPIC, Moved, Pending, PendingState, Route};
use crate::commands::migrate::copy::{Lanes, find_lane};
use crate::commands::migrate::inventory::QueueId;
use crate::commands::migrate::plan::Plan;
use crate::commands::migrate::report::{Report, Risk};
use crate::commands::migrate::{Migration, Result};
use crate::terminal::{CommandError, pluralize};

/// The property that names the migration that has moved a pending message.
pub(in crate::commands::migrate) const MIGRATED_BY: &str = "MIGRATED_BY";
/// The properties that describe how a message has waited at the source.
const DROPPED: [&str; 11] = [
    MIGRATED_BY,
    p::CHECK_TIMES,
    p::CRC32,
    p::DELAY,
    p::POP_CK,
    p::PREPARED_OFFSET,
    p::REAL_QID,
    p::REAL_TOPIC,
    p::SUBJECT,
    p::TIMER_OUT_MS,
    p::TIMER_ROLL_TIMES,
];
const BATCH_BYTES: usize = 1 << 20;

impl Pending {
    /// Moves the remaining messages, except for the kinds that `--allow` leaves at the source.
    pub(in crate::commands::migrate) async fn transfer(
        &self,
        migration: &Migration,
        plan: &Plan,
        lanes: &Lanes,
        mut moved: Moved,
        report: &mut Report<'_>,
    ) -> Result<()> {
        let mut queues = OrdMap::<_, Vec<_>>::new();
        for (route, entries) in self.remaining(&migration.source, plan, lanes).await? {
            let (broker, id) = place(migration, lanes, route);
            let entries =
                entries.into_iter().filter(|entry| !report.allows(route.kind().0) && !moved.take(entry.identity));
            queues
                .entry((&route.topic, &route.queue, broker))
                .or_default()
                .extend(entries.map(|entry| (entry, route, id)));
        }
        let total = queues.values().map(Vec::len).sum::<usize>();
        let run = Clock::default().now().wall.0;
        for ((topic, queue, broker), mut entries) in queues {
            entries.sort_by_key(|(entry, ..)| entry.offset);
            let failed = |reason: String| {
                CommandError::Failed(format!(
                    "cannot move the messages of {topic}, queue {} on {}: {reason}",
                    queue.1, queue.0
                ))
            };
            let mut rest = &entries[..];
            let mut batch = Vec::new();
            let mut count = report.moved;
            while let Some(((first, ..), (last, ..))) = rest.first().zip(rest.last()) {
                let before = rest.len();
                let end = last.offset + 1;
                let (page, _) = migration.source.read_page(topic, queue, first.offset..end).await?;
                for record in parse_records(&page)? {
                    while let Some((entry, route, id)) =
                        rest.first().filter(|(entry, ..)| entry.offset == record.queue_offset)
                    {
                        let text = properties(&migration.name, &record, route, entry, *id);
                        // The destination recognizes a repeated request by these offsets.
                        let copy = NewRecord { queue_offset: count, ..convert(&record, route, &text) };
                        if record.verify().is_err() || copy.size().is_err() {
                            let kind = route.kind().0.name();
                            return Err(failed(format!(
                                "offset {} is corrupt, or its properties are too long; pass --allow {kind}",
                                entry.offset
                            )));
                        }
                        copy.write(LogPos(0), &mut batch);
                        rest = &rest[1..];
                        count += 1;
                    }
                }
                if rest.len() == before {
                    return Err(failed(format!(
                        "offset {} has expired during the run; repeat the command",
                        first.offset
                    )));
                }
                if rest.is_empty() || batch.len() >= BATCH_BYTES {
                    let request = Request::Admin(Admin::ImportRecords {
                        source: "migrate",
                        drain: Some(run),
                        records: Body(&batch),
                    });
                    let result =
                        migration.destination.cluster.change(migration.destination.broker(&broker)?, &request).await;
                    result.map_err(|error| failed(error.to_string()))?;
                    batch = Vec::new();
                    report.moved = count;
                    migration
                        .source
                        .print_progress(|| format!("Moved {count} of {}.", pluralize(total, "pending message")));
                }
            }
        }
        self.carry_dead_letter_offsets(migration, plan).await
    }

    /// Moves each group that consumes a dead-letter topic past the dead letters that it has consumed at the source.
    async fn carry_dead_letter_offsets(
        &self,
        Migration { source, destination, .. }: &Migration,
        plan: &Plan,
    ) -> Result<()> {
        let mut consumed = OrdMap::<_, OrdSet<u64>>::new();
        for (route, entries) in self.messages.iter().filter(|(route, _)| route.kind().0 == Risk::DeadLetters) {
            for (group, offsets) in source
                .offsets
                .get(&route.topic)
                .into_iter()
                .flatten()
                .filter(|(group, _)| plan.groups.contains_key(*group))
            {
                let entries = entries.iter().filter(|entry| Some(&entry.offset) < offsets.get(&route.queue));
                consumed.entry((&route.topic, group)).or_default().extend(entries.map(|entry| entry.identity));
            }
        }
        for ((topic, group), consumed) in consumed {
            for (name, master) in &destination.masters {
                let queue = (name.clone(), 0);
                let stored = destination.bounds(topic, &queue).await?;
                let current = destination.committed(topic, group, &queue);
                let mut offset = current.unwrap_or(0).max(stored.start);
                let scan = destination.scan(topic, &queue, offset..stored.end, |record| {
                    offset += i64::from(record.queue_offset == offset && consumed.contains(&identity(topic, record)));
                });
                scan.await?;
                if !stored.is_empty() && current < Some(offset) {
                    let request = Request::UpdateOffset {
                        group,
                        queue: QueueRef { topic, queue_id: 0 },
                        offset,
                        last_read: None,
                    };
                    destination.cluster.request(&master.broker, &request).await?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the destination queue of a route. Retries and dead letters stay on a broker of their topic.
fn place(Migration { destination, .. }: &Migration, lanes: &Lanes, route: &Route) -> QueueId {
    let lane = find_lane(lanes, &route.origin, &(route.queue.0.clone(), route.target_queue))
        .or_else(|| lanes.get(&route.origin)?.first());
    let any = || (destination.masters.keys().next().cloned().unwrap_or_default(), 0);
    let (broker, id) = lane.and_then(|lane| lane.destination.clone()).unwrap_or_else(any);
    (broker, if route.origin == route.target { id } else { 0 })
}

fn properties(name: &str, record: &Record<'_>, route: &Route, entry: &Entry, queue_id: i32) -> String {
    let queue_id = queue_id.to_string();
    let out_ms = TimerDeadline::relative(entry.due).out_ms.to_string();
    // This property also keeps a delivered timer message from waiting again when a client sends it back.
    let out_ms = if matches!(route.state, PendingState::Delayed | PendingState::InFlight) {
        Some(&*out_ms)
    } else {
        p::get(record.properties, p::TIMER_OUT_MS)
    };
    let mut added = vec![(MIGRATED_BY, name)];
    added.extend(out_ms.map(|ms| (p::TIMER_OUT_MS, ms)));
    added.extend((route.origin != route.target).then_some((p::RETRY_TOPIC, &*route.origin)));
    if route.state != PendingState::Arrived {
        added.extend([(p::REAL_TOPIC, &*route.target), (p::REAL_QID, &*queue_id)]);
    }
    let kept =
        record.properties().filter(|(name, _)| !DROPPED.contains(name) && added.iter().all(|(new, _)| new != name));
    p::encode(kept.chain(added.iter().copied()))
}

fn convert<'a>(record: &Record<'a>, route: &'a Route, properties: &'a str) -> NewRecord<'a> {
    let topic = match route.state {
        PendingState::Arrived => &route.target,
        PendingState::Uncommitted => HALF_TOPIC,
        PendingState::Delayed | PendingState::InFlight => DRAIN_TOPIC,
    };
    let reconsume_times = record.reconsume_times + i32::from(route.state == PendingState::InFlight);
    NewRecord { topic, queue_id: 0, reconsume_times, ..NewRecord::from_record(record, properties) }
}
