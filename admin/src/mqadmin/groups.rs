//! Admin commands for consumer groups and producer groups.

use serde_json::{Value, json};
use skylark_core::ordered::OrdSet;
use skylark_core::wire::body::pop::{ConsumeMode, RequestMode};
use skylark_core::wire::body::{GroupConfig, queue_offsets};
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::RETRY_PREFIX;
use skylark_core::wire::request::{Admin, Body, Group, Pop, Request};

use super::CommandOutput;
use super::selection::Selection;
use crate::discovery::reads::{connections, members, subscription_conflict};
use crate::{CommandError, Invocation, pluralize};

/// Returns the broker given by `-b`, or else the masters that host the consumer group's retry topic.
async fn brokers(cmd: &Invocation, group: &str) -> Result<Vec<(String, String)>, CommandError> {
    if let Some(address) = cmd.get("brokerAddr") {
        return Ok(vec![(address.to_owned(), address.to_owned())]);
    }
    cmd.topic_masters(&format!("{RETRY_PREFIX}{group}")).await.map_err(|_| group_not_found(group))
}

fn group_not_found(group: &str) -> CommandError {
    CommandError::Failed(format!(
        "consumer group {group} not found on any broker; a group is registered when its first consumer connects"
    ))
}

pub(super) async fn update(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let name = cmd.require("groupName")?;
    cmd.require_target()?;
    let defaults = GroupConfig::new(name);
    let config = GroupConfig {
        consume_enable: cmd.parsed("consumeEnable", defaults.consume_enable)?,
        from_min_enable: cmd.parsed("consumeFromMinEnable", defaults.from_min_enable)?,
        broadcast_enable: cmd.parsed("consumeBroadcastEnable", defaults.broadcast_enable)?,
        orderly: cmd.parsed("consumeMessageOrderly", defaults.orderly)?,
        retry_queues: cmd.parsed("retryQueueNums", defaults.retry_queues)?,
        retry_max: cmd.parsed("retryMaxTimes", defaults.retry_max)?,
        broker_id: cmd.parsed("brokerId", defaults.broker_id)?,
        slow_broker_id: cmd.parsed("whichBrokerWhenConsumeSlowly", defaults.slow_broker_id)?,
        notify: cmd.parsed("notifyConsumerIdsChanged", defaults.notify)?,
        attributes: cmd.attributes()?,
        ..defaults
    };
    let selection = Selection::find(cmd, true).await?;
    selection.cluster.replace_group(&config).await;
    let brokers = selection.finish()?;
    Ok(CommandOutput::Done(format!("updated consumer group {name} on {}", pluralize(brokers, "broker"))))
}

pub(super) async fn delete(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let group = cmd.require("groupName")?;
    let clean_offset = cmd.parsed("removeOffset", false)?;
    cmd.require_target()?;
    // A deletion in the catalog always removes the offsets.
    let selection = Selection::find(cmd, clean_offset).await?;
    selection.cluster.delete_group(group, clean_offset).await;
    let brokers = selection.finish()?;
    let suffix = if clean_offset {
        ""
    } else {
        "; its offsets are kept, and a new group with this name will resume from them. To delete the offsets too, pass -r true"
    };
    Ok(CommandOutput::Done(format!("deleted consumer group {group} on {}{suffix}", pluralize(brokers, "broker"))))
}

pub(super) async fn config(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let group = cmd.require("groupName")?;
    let mut configs = Vec::new();
    for (name, address) in cmd.masters().await? {
        // A broker creates a missing group when its config is requested by name. To avoid that, search the list of all
        // groups, unless the user lacks permission to read the list.
        let config = match cmd.group_configs(&address).await {
            Err(CommandError::Refused(Code::NO_PERMISSION, ..)) => {
                Some(cmd.request(&address, &Request::Group(Group::Config { group })).await?.json()?)
            }
            groups => {
                let config = groups?.iter().find(|config| config.name == group).map(GroupConfig::encode);
                config.map(|config| serde_json::from_slice::<Value>(&config)).transpose()?
            }
        };
        if let Some(mut config) = config {
            config["broker"] = json!(name);
            configs.push(config);
        }
    }
    if configs.is_empty() {
        return Err(group_not_found(group));
    }
    Ok(CommandOutput::Value(json!(configs)))
}

pub(super) async fn progress(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    if let Some(group) = cmd.get("groupName") {
        let mut rows = Vec::new();
        for (_, address) in brokers(cmd, group).await? {
            for (queue, entry) in cmd.consume_stats(&address, group, cmd.get("topicName")).await?.queues {
                rows.push(row![
                    queue.topic,
                    queue.broker,
                    queue.queue_id,
                    entry.broker,
                    entry.consumer,
                    entry.broker - entry.consumer,
                    entry.pull - entry.consumer,
                    entry.last_timestamp
                ]);
            }
        }
        let columns = &["topic", "broker", "queue", "brokerOffset", "groupOffset", "behind", "inFlight", "lastTime"];
        return Ok(CommandOutput::Table(columns, rows));
    }
    let topics = cmd.topic_names(None).await?;
    let groups: OrdSet<&str> = topics.iter().filter_map(|topic| topic.strip_prefix(RETRY_PREFIX)).collect();
    let mut rows = Vec::new();
    for group in groups {
        // A consumer appears on every broker that it reads from, so client IDs are deduplicated.
        let mut clients = OrdSet::new();
        let mut message_model = json!("offline");
        let mut tps = 0.0;
        let mut lag = 0;
        for (_, address) in brokers(cmd, group).await? {
            if let Some(group_info) = connections(cmd, &address, group).await? {
                clients.extend(members(&group_info).iter().map(|entry| entry["clientId"].to_string()));
                message_model = group_info["messageModel"].clone();
            }
            let stats = cmd.consume_stats(&address, group, None).await?;
            tps += stats.consume_tps;
            lag += stats.queues.iter().map(|(_, entry)| entry.broker - entry.consumer).sum::<i64>();
        }
        rows.push(row![group, clients.len(), message_model, tps, lag]);
    }
    Ok(CommandOutput::Table(&["group", "members", "model", "TPS", "behind"], rows))
}

pub(super) async fn broker_stats(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let address = cmd.require("brokerAddr")?;
    let response = cmd.request(address, &Request::Admin(Admin::AllOffsets)).await?;
    let table = skylark_core::wire::body::OffsetTable::decode(&response.body)?;
    let mut rows = Vec::new();
    for entry in table.entries {
        for (queue, offsets) in cmd.consume_stats(address, &entry.group, Some(&entry.topic)).await?.queues {
            rows.push(row![
                entry.topic,
                entry.group,
                queue.queue_id,
                offsets.broker,
                offsets.consumer,
                offsets.broker - offsets.consumer,
                offsets.last_timestamp
            ]);
        }
    }
    Ok(CommandOutput::Table(&["topic", "group", "queue", "brokerOffset", "groupOffset", "behind", "lastTime"], rows))
}

pub(super) async fn consumers(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let group = cmd.require("consumerGroup")?;
    for (_, address) in brokers(cmd, group).await? {
        if let Some(group_info) = connections(cmd, &address, group).await? {
            return Ok(CommandOutput::Value(group_info));
        }
    }
    Err(CommandError::Failed(format!("consumer group {group} has no connected consumers")))
}

fn member_row(group: &str, member: &Value) -> Vec<Value> {
    let address = if member["clientAddr"].is_null() { &member["remoteIP"] } else { &member["clientAddr"] };
    let address = address.as_str().unwrap_or_default().trim_start_matches('/');
    row![group, member["clientId"], address, member["language"], member["version"]]
}

const MEMBER_COLUMNS: &[&str] = &["group", "client", "address", "language", "version"];

pub(super) async fn producers(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let group = cmd.require("producerGroup")?;
    let mut rows = Vec::new();
    for (_, address) in cmd.topic_masters(cmd.require("topic")?).await? {
        let response = cmd.request(&address, &Request::Admin(Admin::ProducerConnections { group })).await?.json()?;
        rows.extend(members(&response).iter().map(|member| member_row(group, member)));
    }
    Ok(CommandOutput::Table(MEMBER_COLUMNS, rows))
}

pub(super) async fn all_producers(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let response = cmd.request(cmd.require("broker")?, &Request::Admin(Admin::Producers)).await?.json()?;
    let groups = response["data"].as_object().cloned().unwrap_or_default();
    let rows = groups
        .iter()
        .flat_map(|(group, all)| all.as_array().into_iter().flatten().map(move |member| member_row(group, member)));
    Ok(CommandOutput::Table(MEMBER_COLUMNS, rows.collect()))
}

pub(super) async fn status(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let group = cmd.require("consumerGroup")?;
    let client_filter = cmd.get("clientId");
    let mut rows = Vec::new();
    let mut running_info = String::new();
    let mut seen = OrdSet::new();
    for (_, address) in brokers(cmd, group).await? {
        let Some(group_info) = connections(cmd, &address, group).await? else { continue };
        if let Some(warning) = subscription_conflict(&group_info) {
            cmd.note(warning);
        }
        for member in members(&group_info) {
            let client = member["clientId"].as_str().unwrap_or_default();
            if client_filter.is_some_and(|client_filter| client_filter != client) || !seen.insert(client.to_owned()) {
                continue;
            }
            if client_filter.is_some() {
                let request = Admin::RunningInfo { group, client, stacks: cmd.is_set("jstack") };
                // A Java client's response uses objects as keys, which is not valid JSON, so it is shown verbatim.
                running_info += &cmd.request(&address, &Request::Admin(request)).await?.text();
            }
            rows.push(member_row(group, &member));
        }
    }
    if client_filter.is_some() {
        Ok(CommandOutput::Text(running_info))
    } else {
        Ok(CommandOutput::Table(MEMBER_COLUMNS, rows))
    }
}

pub(super) async fn clone_offsets(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let from = cmd.require("srcGroup")?;
    let to = cmd.require("destGroup")?;
    let topic = cmd.require("topic")?;
    let request = Admin::CloneOffsets { from, to, topic: Some(topic), offline: cmd.parsed("offline", false)? };
    let mut has_offsets = false;
    let brokers = cmd.topic_masters(topic).await?;
    for (_, address) in &brokers {
        // Check that the source group has offsets by listing the topic's groups. If the user lacks permission for that
        // list, assume that the offsets exist: the user may still have permission to copy them.
        let response = cmd.request_raw(address, &Request::Admin(Admin::TopicGroups { topic })).await?;
        has_offsets |= response.code == Code::NO_PERMISSION
            || response.into_result()?.json()?["groupList"]
                .as_array()
                .is_some_and(|groups| groups.contains(&json!(from)));
    }
    if !has_offsets {
        return Err(CommandError::Failed(format!(
            "consumer group {from} has no offsets in topic {topic}; check with consumerProgress"
        )));
    }
    for (_, address) in &brokers {
        cmd.send_change(address, &Request::Admin(request)).await?;
    }
    Ok(CommandOutput::Done(format!("copied the offsets of topic {topic} from group {from} to group {to}")))
}

pub(super) async fn set_mode(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let topic = cmd.require("topicName")?;
    let group = cmd.require("groupName")?;
    let mode = cmd.require("mode")?;
    cmd.require_target()?;
    if !["PULL", "POP"].contains(&mode) {
        return Err(CommandError::Usage(format!("invalid value {mode:?} for --mode: expected PULL or POP")));
    }
    let mode = ConsumeMode { pop: mode == "POP", share: cmd.parsed("popShareQueueNum", 0)? };
    let body = RequestMode { topic: topic.into(), group: group.into(), mode }.encode();
    let masters = cmd.masters().await?;
    for (_, address) in &masters {
        cmd.send_change(address, &Request::Pop(Pop::SetMode { mode: Body(&body) })).await?;
    }
    let name = if mode.pop { "pop" } else { "pull" };
    let brokers = pluralize(masters.len(), "broker");
    Ok(CommandOutput::Done(format!("group {group} now consumes {topic} in {name} mode on {brokers}")))
}

/// Resets a consumer group's offsets to the given time or offset, or to the end of the topic if `to_end` is set.
pub(super) async fn reset(cmd: &Invocation, to_end: bool) -> Result<CommandOutput, CommandError> {
    let group = cmd.require("group")?;
    let topic = cmd.require("topic")?;
    if !to_end && cmd.get("timestamp").is_none() && cmd.get("offset").is_none() {
        return Err(CommandError::Usage(
            "missing required flag --timestamp; alternatively, pass --queue and --offset".into(),
        ));
    }
    let timestamp = cmd.parsed("timestamp", -1)?;
    let queue_id = cmd.parsed("queue", -1)?;
    let offset = cmd.parsed("offset", -1)?;
    let force = cmd.parsed("force", true)?;
    let request = Admin::ResetOffset { group, topic, queue_id: Some(queue_id), offset: Some(offset), timestamp, force };
    let brokers = match cmd.get("broker") {
        Some(address) => vec![(address.to_owned(), address.to_owned())],
        None => cmd.topic_masters(topic).await?,
    };
    let mut rows = Vec::new();
    for (broker, address) in brokers {
        let Some(response) = cmd.send_change(&address, &Request::Admin(request)).await? else { continue };
        for (queue, offset) in queue_offsets(&response.body)? {
            rows.push(row![broker, queue.queue_id, offset]);
        }
    }
    Ok(CommandOutput::Table(&["broker", "queue", "offset"], rows))
}
