//! Admin commands for topics.

use serde_json::{Value, json};
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::time::Unix;
use skylark_core::wire::body::{TopicRoute, topic_groups};
use skylark_core::wire::request::{Admin, Boundary, QueueRef, Request};
use skylark_core::wire::types::{TopicConfig, plain_config};

use super::selection::Selection;
use crate::discovery::reads::route_request;
use crate::operator::topic::{DEFAULT_QUEUES, READ_WRITE};
use crate::operator::{TopicChange, TopicUpdate};
use crate::{CommandError, CommandOutput, Invocation, pluralize, unreadable_queues_warning};

/// Returns the consumer groups that consume the topic on one broker.
async fn groups(cmd: &Invocation, address: &str, topic: &str) -> Result<Vec<String>, CommandError> {
    Ok(topic_groups(&cmd.request(address, &Request::Admin(Admin::TopicGroups { topic })).await?.body)?)
}

async fn route_of(cmd: &Invocation, topic: &str) -> Result<TopicRoute, CommandError> {
    Ok(TopicRoute::decode(&cmd.request_namesrv(&route_request(topic)).await?.body)?)
}

pub(super) async fn list(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let topics = cmd.topic_names(None).await?;
    if !cmd.is_set("clusterModel") {
        return Ok(CommandOutput::Value(json!(topics)));
    }
    let mut rows = Vec::new();
    for topic in topics {
        let route = route_of(cmd, &topic).await?;
        let clusters: OrdSet<&str> = route.brokers.iter().map(|broker| &*broker.cluster).collect();
        let mut group_names = OrdSet::new();
        for address in route.brokers.iter().filter_map(|broker| broker.master()) {
            group_names.extend(groups(cmd, address, &topic).await?);
        }
        let groups = group_names.into_iter().collect::<Vec<_>>().join(" ");
        rows.extend(clusters.iter().map(|cluster| row![cluster, topic, groups]));
    }
    Ok(CommandOutput::Table(&["cluster", "topic", "groups"], rows))
}

pub(super) async fn route(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let route = route_of(cmd, cmd.require("topic")?).await?;
    let mut rows = Vec::new();
    for queues in &route.queues {
        let broker = route.brokers.iter().find(|broker| broker.name == queues.broker);
        let addresses = broker.map(|data| {
            data.addresses.iter().map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(" ")
        });
        rows.push(row![
            broker.map(|data| &data.cluster),
            queues.broker,
            addresses.unwrap_or_default(),
            queues.read_queues,
            queues.write_queues,
            queues.perm
        ]);
    }
    Ok(CommandOutput::Table(&["cluster", "broker", "addresses", "readQueues", "writeQueues", "perm"], rows))
}

pub(super) async fn clusters(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let route = route_of(cmd, cmd.require("topic")?).await?;
    let clusters: OrdSet<&str> = route.brokers.iter().map(|broker| &*broker.cluster).collect();
    Ok(CommandOutput::Value(clusters.into_iter().collect()))
}

pub(super) async fn status(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let topic = cmd.require("topic")?;
    let timestamp = cmd.get("timestamp").map(|_| cmd.parsed("timestamp", 0)).transpose()?;
    let mut rows = Vec::new();
    for (_, address) in cmd.topic_masters(topic).await? {
        for (queue, range) in cmd.topic_stats(&address, topic).await?.queues {
            let mut row = row![queue.broker, queue.queue_id, range.min, range.max, range.last_update];
            if let Some(timestamp) = timestamp {
                let queue = QueueRef { topic, queue_id: queue.queue_id };
                let request =
                    Request::SearchOffset { queue, timestamp: Unix(timestamp), boundary: Boundary::Lower, lite: None };
                let response = cmd.request(&address, &request).await?;
                let first = response.into_result()?.field.and_then(|offset| offset.parse().ok()).unwrap_or(range.max);
                row.push(json!(if timestamp < 0 { range.max } else { first }));
            }
            rows.push(row);
        }
    }
    let columns: &[_] = &["broker", "queue", "min", "max", "lastUpdated", "offset"];
    Ok(CommandOutput::Table(if timestamp.is_some() { columns } else { &columns[..5] }, rows))
}

pub(super) async fn update(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let topic = cmd.require("topic")?;
    cmd.require_target()?;
    let flag = |name: &str| cmd.get(name).map(|_| cmd.parsed(name, false)).transpose();
    let number = |name: &str| cmd.get(name).map(|_| cmd.parsed(name, 0)).transpose();
    let change = TopicChange {
        read_queues: number("readQueueNums")?,
        write_queues: number("writeQueueNums")?,
        perm: number("perm")?,
        order: flag("order")?,
        attributes: cmd.attributes()?,
    };
    let sys_flags = [(1, flag("unit")?), (2, flag("hasUnitSub")?)];
    let selection = Selection::find(cmd, true).await?;
    let mut plan = selection.cluster.plan_topic_on_all(topic, &change).await;
    selection.check()?;
    // A broker without the topic starts with the queues and the permission of another.
    let other = plan.iter().find_map(|update| update.before.clone());
    let queues = change.read_queues.map_or(DEFAULT_QUEUES, |read| read.min(DEFAULT_QUEUES));
    let template = other
        .map_or_else(|| plain_config(topic, queues, READ_WRITE), |it| TopicConfig { attributes: Vec::new(), ..it });
    let is_direct = plan.iter().all(|update| !update.broker.address.is_empty());
    let mut unreadable = 0;
    let mut results = OrdMap::<_, usize>::new();
    for TopicUpdate { broker, before, after, unreadable_messages } in &mut plan {
        *after = updated_config(before.as_ref().unwrap_or(&template), &change, sys_flags);
        // The user may lack the permission to read the attributes, so every removal is sent.
        after.attributes.extend(change.attributes.iter().filter(|(_, value)| is_direct && value.is_empty()).cloned());
        unreadable += *unreadable_messages;
        if !broker.address.is_empty() {
            *results.entry((after.read_queues, after.write_queues, after.perm)).or_default() += 1;
        }
    }
    if let Some(shortening) = selection.cluster.shortening(&plan).await {
        let hosts = cmd.without_notes().topic_masters(topic).await.map_or(usize::MAX, |hosts| hosts.len());
        cmd.note(shortening.among(hosts).describe(false));
    }
    selection.cluster.update_topic(plan).await;
    selection.finish()?;
    cmd.notes.borrow_mut().extend(unreadable_queues_warning(topic, unreadable));
    let describe = |((read, write, perm), brokers): ((i32, i32, i32), usize)| {
        let write = pluralize(write, "write queue");
        let brokers = pluralize(brokers, "broker");
        format!("{read} read and {write} (permission {perm}) on {brokers}")
    };
    let results: Vec<_> = results.into_iter().map(describe).collect();
    Ok(CommandOutput::Done(format!("topic {topic} now has {}", results.join(", and "))))
}

/// Applies `change` as Apache's flags define it, and sets or clears the given bits of `sys_flag`.
fn updated_config(before: &TopicConfig, change: &TopicChange, sys_flags: [(i32, Option<bool>); 2]) -> TopicConfig {
    let mut after = change.apply(before);
    // Consumers must be able to read added write queues.
    after.read_queues = change.read_queues.unwrap_or(after.read_queues.max(change.write_queues.unwrap_or(0)));
    after.perm = change.perm.unwrap_or(before.perm);
    for (bit, is_set) in sys_flags {
        after.sys_flag = is_set.map_or(after.sys_flag, |is_set| after.sys_flag & !bit | (bit * i32::from(is_set)));
    }
    after
}

pub(super) async fn update_perm(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let topic = cmd.require("topic")?;
    let perm = cmd.parsed("perm", 6)?;
    let selection = Selection::find(cmd, true).await?;
    let mut plan = selection.cluster.plan_topic_change(topic, &TopicChange::default(), false).await;
    selection.check()?;
    for update in &mut plan {
        update.after.perm = perm;
    }
    let updates = selection.cluster.update_topic(plan).await;
    selection.finish()?;
    if updates.is_empty() {
        return Err(CommandError::Failed(format!(
            "topic {topic} not found on the selected brokers; list its brokers with topicRoute"
        )));
    }
    let changed = updates.iter().filter(|update| !update.broker.address.is_empty()).count();
    Ok(CommandOutput::Done(format!("topic {topic} has permission {perm} on {}", pluralize(changed, "broker"))))
}

pub(super) async fn delete(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let topic = cmd.require("topic")?;
    let cluster = cmd.require("clusterName")?;
    let selection = Selection::find(cmd, true).await?;
    selection.cluster.delete_topics(&[topic]).await;
    selection.finish()?;
    Ok(CommandOutput::Done(format!("deleted topic {topic} from cluster {cluster}")))
}

/// Returns a counter's rate over the last minute and its total over the last day, or zeros if the broker has no such
/// counter.
async fn statistic(cmd: &Invocation, address: &str, name: &str, key: &str) -> Result<[Value; 2], CommandError> {
    let response = cmd.request_raw(address, &Request::Admin(Admin::Statistics { name, key })).await?;
    let Ok(response) = response.into_result() else { return Ok([json!(0.0), json!(0)]) };
    let table = response.json()?;
    Ok([table["statsMinute"]["tps"].clone(), table["statsDay"]["sum"].clone()])
}

pub(super) async fn stats_all(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let topics = match cmd.get("topic") {
        Some(topic) => vec![topic.to_owned()],
        None => cmd.topic_names(None).await?,
    };
    let mut rows = Vec::new();
    for topic in topics.iter().filter(|topic| !topic.starts_with("%RETRY%") && !topic.starts_with("%DLQ%")) {
        for (_, address) in cmd.topic_masters(topic).await? {
            let [tps, day] = statistic(cmd, &address, "TOPIC_PUT_NUMS", topic).await?;
            if cmd.is_set("activeTopic") && day == json!(0) {
                continue;
            }
            let groups = groups(cmd, &address, topic).await?;
            if groups.is_empty() {
                rows.push(row![topic, "", 0, tps, 0.0, day, 0]);
            }
            for group in groups {
                let key = format!("{topic}@{group}");
                let [out, out_day] = statistic(cmd, &address, "GROUP_GET_NUMS", &key).await?;
                let stats = cmd.consume_stats(&address, &group, Some(topic)).await?;
                let lag: i64 = stats.queues.iter().map(|(_, offsets)| offsets.broker - offsets.consumer).sum();
                rows.push(row![topic, group, lag, tps, out, day, out_day]);
            }
        }
    }
    Ok(CommandOutput::Table(&["topic", "group", "behind", "inTPS", "outTPS", "in24h", "out24h"], rows))
}

pub(super) async fn queue(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let topic = cmd.require("topic")?;
    let address = match cmd.get("broker") {
        Some(address) => address.to_owned(),
        None => cmd.topic_masters(topic).await?.into_iter().next().map_or_default(|(_, at)| at),
    };
    let queue_id = cmd.parsed("queue", 0)?;
    let index = cmd.parsed("index", 0)?;
    let count = cmd.parsed("count", 10)?;
    let request = Admin::Queue { topic, queue_id, index, count, group: None };
    let response = cmd.request(&address, &Request::Admin(request)).await?.json()?;
    let min = response["minQueueIndex"].as_i64().unwrap_or(0);
    let entries = response["queueData"].as_array().cloned().unwrap_or_default();
    let rows = entries
        .iter()
        .zip(index.max(min)..)
        .map(|(entry, at)| row![at, entry["physicOffset"], entry["physicSize"], entry["tagsCode"]]);
    Ok(CommandOutput::Table(&["index", "position", "size", "tagsCode"], rows.collect()))
}
