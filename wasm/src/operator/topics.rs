//! The operations on topics.

use serde_json::Value;
use skylark_admin::operator::{TopicChange, TopicPlan};

use super::json::{Args, Json};
use super::{Cluster, Result, changed, planned};

fn read_change(change: Args<'_>) -> TopicChange {
    TopicChange {
        read_queues: change.int("readQueues"),
        write_queues: change.int("writeQueues"),
        perm: change.int("perm"),
        order: change.flag("order"),
        attributes: change.attributes(),
    }
}

pub(super) async fn plan(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let topic = args.text("topic");
    let change = read_change(args.get("change"));
    let updates = cluster.plan_topic_change(topic, &change, args.flag("create") == Some(true)).await;
    if updates.is_empty() {
        return Err(cluster.not_found("topic", topic));
    }
    cluster.check_topic_plan(&change, &updates).await?;
    cluster.warn_of_shortening(&updates).await;
    Ok(TopicPlan(topic, updates).to_json())
}

pub(super) async fn apply(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let mut updates = cluster.plan_topic_change(args.text("topic"), &TopicChange::default(), true).await;
    for update in &mut updates {
        let after = planned(args, &update.broker, &update.before.to_json())?;
        // The plan lists all attributes that the topic keeps.
        update.after.attributes.clear();
        update.after = read_change(after).apply(&update.after);
    }
    cluster.warn_of_shortening(&updates).await;
    cluster.warn_of_effects(&cluster.update_topic(updates).await).await;
    Ok(changed(cluster))
}

pub(super) async fn delete(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let topic = args.text("topic");
    cluster.plan_topic_deletion(topic).await?;
    cluster.delete_topics(&[topic]).await;
    Ok(changed(cluster))
}
