//! The commands that inspect lite topics and lite consumer groups.

use serde_json::{Value, json};
use skylark_core::wire::request::{Lite, Request};

use crate::Result;
use crate::{CommandError, CommandOutput, Invocation, pluralize};

pub(super) async fn broker_info(cmd: &Invocation) -> Result<CommandOutput> {
    let details = if cmd.is_set("showDetail") { &[][..] } else { &["topicMeta", "groupMeta"] };
    collect(cmd, cmd.masters().await?, Lite::BrokerInfo, details).await
}

/// Runs the command `name` on the brokers of its parent topic.
pub(super) async fn inspect(cmd: &Invocation, name: &str) -> Result<CommandOutput> {
    let topic = cmd.require("parentTopic")?;
    let (request, details): (_, &[&str]) = match name {
        "getParentTopicInfo" => (Lite::ParentInfo { topic }, &[]),
        "getLiteTopicInfo" => (Lite::TopicInfo { topic, lite: cmd.require("liteTopic")? }, &["subscriber"]),
        "getLiteClientInfo" => {
            let group = cmd.require("group")?;
            let client = cmd.require("clientId")?;
            (Lite::ClientInfo { topic, group, client, max: None }, &["liteTopicSet"])
        }
        _ => {
            let group = cmd.require("group")?;
            let top = Some(cmd.parsed("topK", 20)?);
            (Lite::GroupInfo { group, lite: cmd.get("liteTopic"), top }, &[])
        }
    };
    let details = if cmd.is_set("showDetail") || cmd.is_set("showClientId") { &[] } else { details };
    collect(cmd, cmd.topic_masters(topic).await?, request, details).await
}

pub(super) async fn dispatch(cmd: &Invocation) -> Result<CommandOutput> {
    let topic = cmd.require("parentTopic")?;
    let group = cmd.require("group")?;
    let mut brokers = cmd.topic_masters(topic).await?;
    if let Some(wanted) = cmd.get("brokerName") {
        brokers.retain(|(name, _)| name == wanted);
        if brokers.is_empty() {
            return Err(CommandError::Failed(format!("broker {wanted} does not host topic {topic}; see topicRoute")));
        }
    }
    for (_, address) in &brokers {
        cmd.send_change(address, &Request::Lite(Lite::Dispatch { group, client: cmd.get("clientId") })).await?;
    }
    Ok(CommandOutput::Done(format!("triggered a dispatch for group {group} on {}", pluralize(brokers.len(), "broker"))))
}

/// Returns each broker's response with the broker's name, and without the fields in `omitted`.
async fn collect(
    cmd: &Invocation,
    brokers: Vec<(String, String)>,
    request: Lite<'_>,
    omitted: &[&str],
) -> Result<CommandOutput> {
    let mut responses = Vec::new();
    for (name, address) in brokers {
        let mut response = cmd.request(&address, &Request::Lite(request)).await?.json()?;
        if let Some(fields) = response.as_object_mut() {
            fields.retain(|key, _| !omitted.contains(&key.as_str()));
            fields.insert("broker".into(), json!(name));
        }
        responses.push(response);
    }
    Ok(CommandOutput::Value(Value::Array(responses)))
}
