//! Counts the messages that the source holds outside the migrated topics: delayed messages, retries, dead letters and
//! open transactions.
//!
//! Invariant: a message that moves during the count is not missed, because each place is read before those that it feeds.

use std::collections::{BTreeMap, BTreeSet};

use skylark_core::record::properties::{self, REAL_TOPIC};
use skylark_core::record::{Record, SCHEDULE_TOPIC};
use skylark_core::wire::body::DelayTable;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::{RETRY_PREFIX, retried_topic};
use skylark_core::wire::request::{Admin, Request};

use super::inventory::{Inventory, Master, count};
use super::plan::Plan;
use super::report::{Report, Risk};
use super::{Migration, Result, concurrently};
use crate::cli::commands::scope::check_plan;

const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
/// Each message of this topic lists the offsets of resolved half messages.
const OP_TOPIC: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";
/// The group under which a broker commits its progress in both topics.
const TRANSACTION_GROUP: &str = "CID_RMQ_SYS_TRANS";
/// Apache's broker commits a popped message at once, and tracks its ack with timer messages to a topic with this prefix.
const REVIVE_PREFIX: &str = "rmq_sys_REVIVE_LOG_";

/// Numbers of messages, by topic or group.
type Counts = BTreeMap<String, u64>;

pub(super) async fn check(Migration { source, .. }: &Migration, plan: &Plan, report: &mut Report<'_>) -> Result<()> {
    let [mut transactions, mut delayed, mut retries, mut dead_letters] = <[Counts; 4]>::default();
    for master in source.masters.values() {
        count_transactions(source, master, &mut transactions).await?;
        count_delay_levels(source, master, &mut delayed).await?;
        count_timers(source, master, &mut delayed).await?;
    }
    for (topic, messages) in &delayed {
        if let Some(group) = retry_group(plan, topic).or(topic.starts_with(REVIVE_PREFIX).then_some("pop consumers")) {
            add(&mut retries, group, *messages);
        }
    }
    let topics: BTreeSet<_> = source.masters.values().flat_map(|master| master.topics.keys()).collect();
    let topics = topics.into_iter().filter_map(|topic| Some((topic, retry_group(plan, topic)?)));
    let lags = topics.map(async |(topic, group)| {
        let queues = source.queues(&source.layout(topic)).await?.into_iter();
        let lags = queues.map(|(queue, stored)| {
            count(&(source.committed(topic, group, &queue).unwrap_or(0).max(stored.start)..stored.end))
        });
        Ok((group, lags.sum::<u64>()))
    });
    for (group, lag) in concurrently(lags).await? {
        add(&mut retries, group, lag);
    }
    for queue in source.cluster.dead_letter_queues(None).await {
        add(&mut dead_letters, &queue.group, queue.select(false).count());
    }
    check_plan(&source.cluster, false)?;

    transactions.retain(|topic, _| plan.has_topic(topic));
    delayed.retain(|topic, _| plan.has_topic(topic));
    dead_letters.retain(|group, _| plan.groups.contains_key(group));
    for (risk, counts, kind, remedy) in [
        (Risk::Transactions, transactions, "open transactions", "let their producers finish them"),
        (Risk::Delayed, delayed, "delayed messages", "repeat the cutover when they are due"),
        (Risk::Retries, retries, "pending retries", "let the consumers finish them"),
        (Risk::DeadLetters, dead_letters, "dead letters", "process them with `skylark dlq`"),
    ] {
        if !counts.is_empty() {
            let list: Vec<_> = counts.iter().map(|(name, messages)| format!("{messages} of {name}")).collect();
            report.cutover_risk(risk, format!("{kind} remain at the source ({}); {remedy}", list.join(", ")));
        }
        report.pending.insert(risk.name(), counts);
    }
    Ok(())
}

async fn count_transactions(source: &Inventory, master: &Master, counts: &mut Counts) -> Result<()> {
    let (queue, mut resolved) = ((master.broker.name.clone(), 0), BTreeSet::new());
    for topic in [OP_TOPIC, HALF_TOPIC].into_iter().filter(|topic| master.topics.contains_key(*topic)) {
        let stored = source.bounds(topic, &queue).await?;
        let start = source.committed(topic, TRANSACTION_GROUP, &queue).unwrap_or(0).max(stored.start);
        let scan = source.scan(topic, &queue, start..stored.end, |record| {
            if topic == OP_TOPIC {
                resolved.extend(String::from_utf8_lossy(record.body).split(',').flat_map(str::parse::<i64>));
            } else if !resolved.contains(&record.queue_offset) {
                add_deferred(counts, record);
            }
        });
        scan.await?;
    }
    Ok(())
}

async fn count_delay_levels(source: &Inventory, master: &Master, counts: &mut Counts) -> Result<()> {
    let (cluster, broker) = (&source.cluster, &master.broker);
    let delivered = DelayTable::decode(&cluster.request(broker, &Request::Admin(Admin::DelayOffsets)).await?.body)?;
    for (id, stored) in cluster.topic_queues(broker, SCHEDULE_TOPIC).await? {
        let next = delivered.levels.iter().find(|(level, _)| *level == id + 1).map_or(0, |(_, next)| *next);
        let (queue, offsets) = ((broker.name.clone(), id), next.max(stored.min)..stored.max);
        source.scan(SCHEDULE_TOPIC, &queue, offsets, |record| add_deferred(counts, record)).await?;
    }
    Ok(())
}

async fn count_timers(source: &Inventory, master: &Master, counts: &mut Counts) -> Result<()> {
    let (request, absent) = (Request::Admin(Admin::TimerMetrics), [Code::REQUEST_CODE_NOT_SUPPORTED]);
    if master.property("timerWheelEnable") != "false"
        && let Some(response) = source.cluster.find(&master.broker, &request, &absent).await?
    {
        for (topic, metric) in response.json()?["timingCount"].as_object().into_iter().flatten() {
            add(counts, topic, metric["count"].as_u64().unwrap_or(0));
        }
    }
    Ok(())
}

/// Returns the migrated group whose retries a topic holds.
fn retry_group<'a>(plan: &'a Plan, topic: &'a str) -> Option<&'a str> {
    let name = topic.strip_prefix(RETRY_PREFIX)?;
    if plan.groups.contains_key(name) {
        return Some(name);
    }
    plan.groups
        .keys()
        .map(String::as_str)
        .find(|group| retried_topic(topic, group).is_some_and(|it| plan.has_topic(it)))
}

fn add_deferred(counts: &mut Counts, record: &Record<'_>) {
    add(counts, properties::get(record.properties, REAL_TOPIC).unwrap_or_default(), 1);
}

fn add(counts: &mut Counts, name: &str, messages: u64) {
    if messages > 0 {
        *counts.entry(name.into()).or_default() += messages;
    }
}
