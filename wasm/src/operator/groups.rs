//! The operations on consumer groups.

use serde_json::Value;
use skylark_admin::CommandError;
use skylark_admin::operator::{GroupChange, GroupState, GroupUpdate, Member, QueueLag, QueueReset, ResetPlan};
use skylark_core::wire::body::GroupConfig;

use super::json::{Args, dictionary, object, queue_ref, settings_change};
use super::{Cluster, Result, changed, not_found, planned, require_complete};

fn settings(config: &GroupConfig) -> Value {
    object([
        ("consumeEnable", config.consume_enable.into()),
        ("consumeBroadcastEnable", config.broadcast_enable.into()),
        ("consumeMessageOrderly", config.orderly.into()),
        ("retryMaxTimes", config.retry_max.into()),
        ("retryQueueNums", config.retry_queues.into()),
        ("consumeTimeoutMinute", config.consume_timeout_minute.into()),
        ("attributes", dictionary(&config.attributes)),
    ])
}

fn read_change(change: Args<'_>) -> GroupChange {
    GroupChange {
        consume_enable: change.flag("consumeEnable"),
        broadcast_enable: change.flag("consumeBroadcastEnable"),
        orderly: change.flag("consumeMessageOrderly"),
        retry_max: change.int("retryMaxTimes"),
        retry_policy: None,
        retry_queues: change.int("retryQueueNums"),
        consume_timeout_minute: change.int("consumeTimeoutMinute"),
        attributes: change.attributes(),
    }
}

fn queue_json(queue: &QueueLag) -> Value {
    let offsets = &queue.offsets;
    object([
        ("queue", queue_ref(&queue.topic, &queue.broker, queue.queue)),
        ("offset", offsets.consumer.into()),
        ("maxOffset", offsets.broker.into()),
        ("lag", queue.lag().into()),
        ("inFlight", queue.in_flight().into()),
        ("lastConsumedAt", offsets.last_timestamp.into()),
    ])
}

fn member_json(id: &str, member: &Member) -> Value {
    object([
        ("clientId", id.into()),
        ("address", member.address.trim_start_matches('/').into()),
        ("language", (*member.language).into()),
        ("version", (*member.version).into()),
    ])
}

fn group_json(group: &GroupState) -> Value {
    let broker = |(name, config): (&String, _)| object([("broker", (**name).into()), ("settings", settings(config))]);
    let topics = group.topics();
    let subscriptions = group.subscriptions.iter().filter(|(topic, _)| topics.contains(topic.as_str()));
    let subscriptions: Vec<_> = subscriptions.map(|(topic, filter)| (topic.clone(), filter.clone())).collect();
    object([
        ("group", (*group.name).into()),
        ("brokers", group.configs.iter().map(broker).collect()),
        ("members", group.members.iter().map(|(id, member)| member_json(id, member)).collect()),
        ("topics", topics.into_iter().collect()),
        ("subscriptions", dictionary(&subscriptions)),
        ("broadcasting", group.is_broadcasting.into()),
        ("conflict", group.conflict.as_deref().into()),
        ("lag", group.lag().into()),
        ("queues", group.queues.iter().map(queue_json).collect()),
    ])
}

pub(super) async fn list(cluster: &Cluster) -> Value {
    object([("groups", cluster.groups().await.iter().map(group_json).collect())])
}

pub(super) async fn diagnose(cluster: &Cluster, args: Args<'_>) -> Value {
    let mut groups = match args.0["group"].as_str() {
        Some(name) => vec![cluster.group(name).await],
        None => cluster.groups().await,
    };
    groups.retain(GroupState::exists);
    let mut rows: Vec<_> = groups.iter().map(group_json).collect();
    for (row, diagnosis) in rows.iter_mut().zip(cluster.diagnose_groups(&groups).await) {
        row["diagnosis"] = diagnosis.to_json();
    }
    object([("groups", rows.into())])
}

pub(super) async fn producers(cluster: &Cluster) -> Value {
    let producer = |((group, id), member): (&(String, String), &Member)| {
        let mut json = member_json(id, member);
        json["group"] = (**group).into();
        json
    };
    object([("producers", cluster.producers().await.iter().map(producer).collect())])
}

pub(super) async fn describe(cluster: &Cluster, args: Args<'_>) -> Value {
    let group = cluster.group(args.text("group")).await;
    let mut json = group_json(&group);
    json["exists"] = group.exists().into();
    json
}

pub(super) async fn plan(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let group = args.text("group");
    let change = read_change(args.get("change"));
    let updates = cluster.plan_group_change(group, &change, args.flag("create") == Some(true)).await;
    if updates.is_empty() {
        return Err(not_found(cluster, "group", group));
    }
    let broker = |GroupUpdate { broker, before, after }: &GroupUpdate| {
        settings_change(&broker.name, before.as_ref().map(settings), settings(after))
    };
    Ok(object([("group", group.into()), ("brokers", updates.iter().map(broker).collect())]))
}

pub(super) async fn apply(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let mut updates = cluster.plan_group_change(args.text("group"), &GroupChange::default(), true).await;
    for update in &mut updates {
        let after = planned(args, &update.broker, &update.before.as_ref().map(settings).into())?;
        // The plan lists all attributes that the group keeps.
        update.after.attributes.clear();
        update.after = read_change(after).apply(&update.after);
    }
    cluster.update_group(updates).await;
    Ok(changed(cluster))
}

async fn find(cluster: &Cluster, args: Args<'_>) -> Result<GroupState> {
    let name = args.text("group");
    Some(cluster.group(name).await).filter(GroupState::exists).ok_or_else(|| not_found(cluster, "group", name))
}

fn resets_json(queues: &[QueueReset]) -> Value {
    let queue = |at: &QueueReset| {
        object([("queue", queue_ref(&at.topic, &at.broker, at.queue)), ("from", at.from.into()), ("to", at.to.into())])
    };
    object([("queues", queues.iter().map(queue).collect())])
}

pub(super) async fn plan_reset(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let group = find(cluster, args).await?;
    let given = args.texts("topics");
    let topics = if args.0["topics"].is_null() { group.topics() } else { given.iter().map(String::as_str).collect() };
    let plan = cluster.plan_reset(&group, &topics, args.number("timestamp")).await;
    if let Some(topic) = given.iter().find(|topic| plan.queues.iter().all(|queue| queue.topic != **topic)) {
        return Err(not_found(cluster, "topic", topic));
    }
    if plan.queues.is_empty() {
        require_complete(cluster, "")?;
        return Err(CommandError::Usage(format!("group {} has no offsets to reset; select a topic", group.name)));
    }
    Ok(resets_json(&plan.queues))
}

pub(super) async fn apply_reset(cluster: &Cluster, args: Args<'_>) -> Value {
    let queues = args.list("queues").map(|entry| {
        let queue = entry.get("queue");
        QueueReset {
            topic: queue.text("topic").into(),
            broker: queue.text("broker").into(),
            queue: queue.int("id").unwrap_or_default(),
            from: entry.number("from"),
            to: entry.number("to"),
        }
    });
    let plan = ResetPlan { timestamp: args.number("timestamp"), queues: queues.collect() };
    resets_json(&cluster.reset(&cluster.group(args.text("group")).await, plan, true).await)
}

pub(super) async fn delete(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let group = find(cluster, args).await?;
    require_complete(cluster, "nothing was changed. ")?;
    if !group.members.is_empty() {
        return Err(CommandError::Failed(format!(
            "group {} has connected consumers, which would recreate it; stop the consumers first",
            group.name
        )));
    }
    cluster.delete_group(&group.name).await;
    Ok(changed(cluster))
}
