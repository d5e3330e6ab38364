//! The operations on topics.

use serde_json::Value;
use skylark_admin::CommandError;
use skylark_admin::operator::{TopicChange, TopicUpdate, storage_json};
use skylark_core::wire::types::TopicConfig;

use super::json::{Args, dictionary, object, queue_ref, settings_change};
use super::{Cluster, Result, changed, not_found, planned, require_complete};

fn settings(config: &TopicConfig) -> Value {
    object([
        ("readQueues", config.read_queues.into()),
        ("writeQueues", config.write_queues.into()),
        ("perm", (config.perm & 6).into()),
        ("order", config.order.into()),
        ("attributes", dictionary(&config.attributes)),
    ])
}

fn read_change(change: Args<'_>) -> TopicChange {
    TopicChange {
        read_queues: change.int("readQueues"),
        write_queues: change.int("writeQueues"),
        perm: change.int("perm"),
        order: change.flag("order"),
        attributes: change.attributes(),
    }
}

pub(super) async fn describe(cluster: &Cluster, args: Args<'_>, is_full: bool) -> Value {
    let topic = args.text("topic");
    let mut brokers = Vec::new();
    let mut queues = Vec::new();
    let mut groups = Vec::new();
    let states = cluster.topic(topic).await;
    let mut stored = cluster.topic_storage(if is_full { &states } else { &[] }).await.into_iter();
    for state in states {
        let name = &*state.broker.name;
        let address = state.broker.address.into();
        brokers.push(object([
            ("broker", name.into()),
            ("address", address),
            ("settings", settings(&state.config)),
            ("storage", storage_json(stored.next().flatten().as_ref())),
        ]));
        for (id, stats) in state.queues {
            queues.push(object([
                ("queue", queue_ref(topic, name, id)),
                ("minOffset", stats.min.into()),
                ("maxOffset", stats.max.into()),
                ("lastStoredAt", stats.last_update.into()),
            ]));
        }
    }
    if is_full && !brokers.is_empty() {
        for (group, lag) in cluster.topic_lag(topic).await {
            groups.push(object([("group", group.into()), ("lag", lag.into())]));
        }
    }
    object([("brokers", brokers.into()), ("queues", queues.into()), ("groups", groups.into())])
}

pub(super) async fn plan(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let topic = args.text("topic");
    let change = read_change(args.get("change"));
    let updates = cluster.plan_topic_change(topic, &change, args.flag("create") == Some(true)).await;
    if updates.is_empty() {
        return Err(not_found(cluster, "topic", topic));
    }
    cluster.warn_of_shortening(&updates).await;
    let mut brokers = Vec::new();
    let mut unreadable = 0;
    for TopicUpdate { broker, before, after, unreadable_messages } in updates {
        if change.read_queues.or(change.write_queues).is_some() && after.write_queues > after.read_queues {
            return Err(CommandError::Usage(format!(
                "the topic would have more write queues ({}) than read queues ({}), so some new messages would be unreadable; change both",
                after.write_queues, after.read_queues
            )));
        }
        unreadable += unreadable_messages;
        brokers.push(settings_change(&broker.name, before.as_ref().map(settings), settings(&after)));
    }
    Ok(object([("topic", topic.into()), ("brokers", brokers.into()), ("unreadableMessages", unreadable.into())]))
}

pub(super) async fn apply(cluster: &Cluster, args: Args<'_>) -> Result<Value> {
    let mut updates = cluster.plan_topic_change(args.text("topic"), &TopicChange::default(), true).await;
    for update in &mut updates {
        let after = planned(args, &update.broker, &update.before.as_ref().map(settings).into())?;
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
    let states = cluster.topic(topic).await;
    require_complete(cluster, "nothing was changed. ")?;
    // An interrupted deletion can leave only the route.
    if states.is_empty() && !cluster.has_route(topic).await {
        return Err(not_found(cluster, "topic", topic));
    }
    cluster.delete_topics(&[topic]).await;
    Ok(changed(cluster))
}
