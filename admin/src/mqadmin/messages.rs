//! Admin commands that look up messages.

use serde_json::{Value, json};
use skylark_core::record::{Record, properties};
use skylark_core::time::Unix;
use skylark_core::wire::body::BrokerData;
use skylark_core::wire::id::{offset_id, parse_offset_id};
use skylark_core::wire::request::{QueryMessage, QueueRef, Request};

use super::CommandOutput;
use crate::discovery::reads::{parse_records, pull_request};
use crate::{CommandError, Invocation};

fn record_to_json(record: &Record<'_>) -> Value {
    let properties: serde_json::Map<String, Value> =
        properties::iter(record.properties).map(|(name, value)| (name.to_owned(), json!(value))).collect();
    json!({
        "offsetMsgId": offset_id(&record.store_host, record.position),
        "topic": record.topic,
        "queueId": record.queue_id,
        "queueOffset": record.queue_offset,
        "commitLogOffset": record.position.0,
        "bornTimestamp": record.born_at.0,
        "storeTimestamp": record.stored_at.0,
        "bornHost": record.born_host.to_string(),
        "storeHost": record.store_host.to_string(),
        "reconsumeTimes": record.reconsume_times,
        "sysFlag": record.sys_flag,
        "properties": properties,
        "bodySize": record.body.len(),
        "body": String::from_utf8_lossy(record.body),
    })
}

/// Decodes all records in a response body.
fn decode_records(bytes: &[u8]) -> Result<Vec<Value>, CommandError> {
    Ok(parse_records(bytes)?.iter().map(record_to_json).collect())
}

pub(super) async fn by_id(cmd: &Invocation, offset_ids: bool) -> Result<CommandOutput, CommandError> {
    let id = cmd.require("msgId")?;
    if offset_ids && let Some((host, position)) = parse_offset_id(id) {
        let brokers = cmd.listed_brokers().await?;
        // A message ID can contain any address, so contact the host only if it is a registered broker.
        if brokers.iter().flat_map(|broker| &broker.addresses).any(|(_, address)| *address == host.to_string()) {
            let response =
                cmd.request(&host.to_string(), &Request::ViewMessage { position: position.0 as i64 }).await?;
            return Ok(CommandOutput::Value(decode_records(&response.body)?.into_iter().next().unwrap_or(Value::Null)));
        }
    }
    let found = query(cmd, id, true, (0, i64::MAX), 32).await?;
    let first = found.into_iter().next();
    first
        .map(CommandOutput::Value)
        .ok_or_else(|| CommandError::Failed(format!("message {id} not found; check the message ID and the topic")))
}

async fn query(
    cmd: &Invocation,
    key: &str,
    unique: bool,
    (start, end): (i64, i64),
    max: i32,
) -> Result<Vec<Value>, CommandError> {
    let topic = cmd.require("topic")?;
    let request = QueryMessage { topic, key, max, start: Unix(start), end: Unix(end), unique, by_tag: false };
    let mut messages = Vec::new();
    for (_, address) in cmd.topic_brokers(topic, BrokerData::master_or_slave).await? {
        let response = cmd.request_raw(&address, &Request::QueryMessage(request)).await?;
        if response.code != skylark_core::wire::codes::Code::QUERY_NOT_FOUND {
            messages.extend(decode_records(&response.into_result()?.body)?);
        }
    }
    Ok(messages)
}

pub(super) async fn by_key(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let times = (cmd.parsed("beginTimestamp", 0)?, cmd.parsed("endTimestamp", i64::MAX)?);
    let found = query(cmd, cmd.require("msgKey")?, false, times, cmd.parsed("maxNum", 64)?).await?;
    let rows = found.into_iter().map(|message| {
        let id = message["properties"]["UNIQ_KEY"].clone();
        vec![id, message["queueId"].clone(), message["queueOffset"].clone(), message["offsetMsgId"].clone()]
    });
    Ok(CommandOutput::Table(&["msgId", "queue", "offset", "offsetMsgId"], rows.collect()))
}

pub(super) async fn by_offset(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let topic = cmd.require("topic")?;
    let broker = cmd.require("brokerName")?;
    let queue_id = cmd.parsed("queueId", 0)?;
    let offset = cmd.parsed("offset", 0)?;
    let brokers = cmd.topic_brokers(topic, BrokerData::master_or_slave).await?;
    let Some((_, address)) = brokers.iter().find(|(name, _)| name == broker) else {
        return Err(CommandError::Failed(format!(
            "broker {broker} does not host topic {topic}; list its brokers with topicRoute"
        )));
    };
    let response = cmd.request_raw(address, &pull_request(QueueRef { topic, queue_id }, offset, 1)).await?;
    let not_found = || {
        CommandError::Failed(format!(
            "no message at offset {offset} in queue {queue_id} of topic {topic}; check the offset range with topicStatus"
        ))
    };
    decode_records(&response.body)?.into_iter().next().map(CommandOutput::Value).ok_or_else(not_found)
}
