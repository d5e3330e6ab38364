//! The operations on consumer groups.

use serde_json::Value;
use skylark_admin::operator::{GroupChange, GroupPlan, GroupState, Member, QueueReset, ResetPlan};

use super::json::{Args, Json, object};
use super::{Cluster, Result, changed, planned};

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

pub(super) async fn list(cluster: &Cluster) -> Value {
    object([("groups", cluster.groups().await.to_json())])
}

pub(super) async fn diagnose(cluster: &Cluster, args: Args<'_>) -> Value {
    let mut groups = match args.0["group"].as_str() {
        Some(name) => vec![cluster.group(name).await],
        None => cluster.groups().await,
    };
    groups.retain(GroupState::exists);
    let mut rows: Vec<_> = groups.iter().map(Json::to_json).collect();
    for (row, diagnosis) in rows.iter_mut().zip(cluster.diagnose_groups(&groups).await) {
        row["diagnosis"] = diagnosis.to_json();
    }
    object([("groups", rows.into())])
}

pub(super) async fn producers(cluster: &Cluster) -> Value {
    let producer = |((group, id), member): (&(String, String), &Member)| {
        let mut json = (id, member).to_json();
        json["group"] = (**group).into();
        json
    };
    object([("producers", cluster.producers().await.iter().map(producer).collect())])
}

pub(super) async fn describe(cluster: &Cluster, args: Args<'_>) -> Value {
    let group = cluster.group(args.text("group")).await;
    let mut json = group.to_json();
    json["exists"] = group.exists().into();
    json
}

pub(super) async fn plan(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let group = args.text("group");
    let change = read_change(args.get("change"));
    let updates = cluster.plan_group_change(group, &change, args.flag("create") == Some(true)).await;
    if updates.is_empty() {
        return Err(cluster.not_found("group", group));
    }
    Ok(GroupPlan(group, updates).to_json())
}

pub(super) async fn apply(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let mut updates = cluster.plan_group_change(args.text("group"), &GroupChange::default(), true).await;
    for update in &mut updates {
        let after = planned(args, &update.broker, &update.before.to_json())?;
        // The plan lists all attributes that the group keeps.
        update.after.attributes.clear();
        update.after = read_change(after).apply(&update.after);
    }
    cluster.update_group(updates).await;
    Ok(changed(cluster))
}

pub(super) async fn plan_reset(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let group = cluster.existing_group(args.text("group")).await?;
    let plan = cluster.plan_reset(&group, &args.texts("topics"), args.number("timestamp")).await?;
    Ok((&plan.queues[..]).to_json())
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
    (&cluster.reset(&cluster.group(args.text("group")).await, plan, true).await[..]).to_json()
}

pub(super) async fn delete(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let group = cluster.existing_group(args.text("group")).await?;
    cluster.check_group_deletion(&group).await?;
    cluster.delete_group(&group.name, true).await;
    Ok(changed(cluster))
}
