//! Admin commands for brokers and NameServers.

use serde_json::{Map, Value, json};
use skylark_core::wire::request::{Admin, Body, Namesrv, Request};

use super::CommandOutput;
use crate::json::Json as _;
use crate::{CommandError, Invocation, Properties, pluralize};

pub(super) async fn list(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let mut rows = Vec::new();
    for broker in cmd.listed_brokers().await? {
        for (id, address) in &broker.addresses {
            let runtime = cmd.runtime_info(address).await?;
            let text = |key: &str| runtime.get(key).map_or("", String::as_str);
            let first = |key: &str| json!(text(key).split(' ').next().unwrap_or_default());
            let number = |key: &str| text(key).parse::<i64>().unwrap_or(0);
            let names = row![broker.cluster, broker.name, id, address];
            let stats = if cmd.is_set("moreStats") {
                let day = |kind: &str, from: &str, to: &str| {
                    json!(number(&format!("msg{kind}Total{to}")) - number(&format!("msg{kind}Total{from}")))
                };
                vec![
                    day("Put", "YesterdayMorning", "TodayMorning"),
                    day("Get", "YesterdayMorning", "TodayMorning"),
                    day("Put", "TodayMorning", "TodayNow"),
                    day("Get", "TodayMorning", "TodayNow"),
                ]
            } else {
                row![text("brokerVersionDesc"), first("putTps"), first("getTransferredTps"), text("commitLogDiskRatio")]
            };
            rows.push(names.into_iter().chain(stats).collect());
        }
    }
    let columns: &[&str] = if cmd.is_set("moreStats") {
        &["cluster", "broker", "id", "address", "inYesterday", "outYesterday", "inToday", "outToday"]
    } else {
        &["cluster", "broker", "id", "address", "version", "inTPS", "outTPS", "diskRatio"]
    };
    Ok(CommandOutput::Table(columns, rows))
}

/// Returns what `read` finds on the only target master, or else an object with an entry for each.
async fn by_master(
    cmd: &Invocation,
    read: impl AsyncFn(&str) -> Result<Properties, CommandError>,
) -> Result<CommandOutput, CommandError> {
    let masters = cmd.masters().await?;
    let mut by_broker = Map::new();
    if let [(_, address)] = &masters[..] {
        return Ok(CommandOutput::Value(read(address).await?.to_json()));
    }
    for (name, address) in masters {
        by_broker.insert(name, read(&address).await?.to_json());
    }
    Ok(CommandOutput::Value(Value::Object(by_broker)))
}

pub(super) async fn status(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    by_master(cmd, async |address| cmd.runtime_info(address).await).await
}

pub(super) async fn broker_config(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    by_master(cmd, async |address| cmd.broker_settings(address).await).await
}

pub(super) async fn update_broker_config(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let key = cmd.require("key")?;
    let value = cmd.require("value")?;
    let reached = cmd.set_broker_settings(&[(key.into(), value.into())]).await?;
    Ok(CommandOutput::Done(format!("set {key} to {value} on {}", pluralize(reached.len(), "broker"))))
}

pub(super) async fn ha_status(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    const COLUMNS: &[&str] =
        &["master", "logEnd", "slaves", "inSyncSlaves", "mostBehind", "leader", "term", "toleratedFailures", "members"];
    const RAFT_COLUMNS: usize = 4;
    let leaderless = leaderless_groups(cmd).await?;
    let masters = match cmd.masters().await {
        Err(_) if !leaderless.is_empty() => Vec::new(),
        masters => masters?,
    };
    let mut responses = Vec::new();
    for (_, address) in masters {
        responses.push((json!(address), cmd.request(&address, &Request::Admin(Admin::HaStatus)).await?.json()?));
    }
    responses.extend(leaderless.into_iter().map(|response| (Value::Null, response)));
    let has_raft = responses.iter().any(|(_, response)| response["raft"].is_object());
    let columns = &COLUMNS[..COLUMNS.len() - if has_raft { 0 } else { RAFT_COLUMNS }];
    let row = |(master, response): (Value, Value)| {
        let slaves = response["haConnectionInfo"].as_array().map_or(&[][..], Vec::as_slice);
        let max_lag = slaves.iter().filter_map(|slave| slave["diff"].as_i64()).max();
        let raft = &response["raft"];
        let members =
            raft["members"].as_array().map(|all| all.iter().map(format_member).collect::<Vec<_>>().join("; "));
        let mut row = row![
            master,
            response["masterCommitLogMaxOffset"],
            slaves.len(),
            response["inSyncSlaveNums"],
            max_lag,
            raft["leader"],
            raft["term"],
            raft["toleratedFailures"],
            members
        ];
        row.truncate(columns.len());
        row
    };
    Ok(CommandOutput::Table(columns, responses.into_iter().map(row).collect()))
}

/// Returns the replication status of one responding node of each target Raft group that has no registered master.
async fn leaderless_groups(cmd: &Invocation) -> Result<Vec<Value>, CommandError> {
    let mut responses = Vec::new();
    if cmd.get("brokerAddr").is_some() {
        return Ok(responses);
    }
    for broker in cmd.listed_brokers().await?.iter().filter(|broker| broker.master().is_none()) {
        for (_, address) in &broker.addresses {
            if let Ok(response) = cmd.request(address, &Request::Admin(Admin::HaStatus)).await {
                responses.extend(response.json().ok().filter(|response: &Value| response["raft"].is_object()));
                break;
            }
        }
    }
    Ok(responses)
}

/// Formats one member of a Raft group for the `members` column.
fn format_member(member: &Value) -> String {
    let text = |key: &str| member[key].as_str().unwrap_or_default();
    let contact = member["lastContactMs"].as_u64().map(|ms| format!(", last contact {ms} ms ago"));
    let lag = member["lagBytes"].as_u64().map(|bytes| format!(", lag {bytes} bytes"));
    format!("{}: {}{}{}", text("id"), text("state"), contact.unwrap_or_default(), lag.unwrap_or_default())
}

pub(super) async fn add_member(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let address = cmd.require("brokerAddr")?;
    let member = cmd.require("member")?;
    cmd.send_change(address, &Request::AddMember { member }).await?;
    Ok(CommandOutput::Done(format!(
        "added {member} to the Raft group of {address}; start the new node with an empty store directory and with all nodes listed in peers or dLegerPeers"
    )))
}

pub(super) async fn remove_member(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let address = cmd.require("brokerAddr")?;
    let member = cmd.require("member")?;
    cmd.send_change(address, &Request::RemoveMember { member }).await?;
    Ok(CommandOutput::Done(format!(
        "removed {member} from the Raft group of {address}; also remove it from peers or dLegerPeers"
    )))
}

pub(super) async fn write_perm(cmd: &Invocation, wipe: bool) -> Result<CommandOutput, CommandError> {
    let broker = cmd.require("brokerName")?;
    let request = if wipe { Namesrv::WipeWrite { broker } } else { Namesrv::AddWrite { broker } };
    let mut rows = Vec::new();
    for address in &cmd.namesrvs {
        let response = cmd.send_change(address, &Request::Namesrv(request)).await?;
        rows.push(row![address, broker, response.and_then(|response| response.field).unwrap_or_default()]);
    }
    Ok(CommandOutput::Table(&["namesrv", "broker", "topics"], rows))
}

pub(super) async fn clean(cmd: &Invocation, name: &str) -> Result<CommandOutput, CommandError> {
    let request = match name {
        "cleanExpiredCQ" => Request::Admin(Admin::CleanQueues),
        "cleanUnusedTopic" => Request::Admin(Admin::CleanTopics),
        _ => Request::DeleteExpired,
    };
    let masters = cmd.masters().await?;
    for (_, address) in &masters {
        cmd.send_change(address, &request).await?;
    }
    Ok(CommandOutput::Done(format!("sent the {name} request to {}", pluralize(masters.len(), "broker"))))
}

pub(super) async fn namesrv_config(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let mut by_address = Map::new();
    for address in &cmd.namesrvs {
        let response = cmd.request(address, &Request::Namesrv(Namesrv::Config)).await?;
        by_address.insert(address.clone(), response.settings().to_json());
    }
    Ok(CommandOutput::Value(Value::Object(by_address)))
}

/// Updates a setting, or sets or deletes a key-value entry. The request goes to every NameServer, because NameServers
/// do not replicate to each other.
pub(super) async fn update_namesrvs(cmd: &Invocation, name: &str) -> Result<CommandOutput, CommandError> {
    let key = cmd.require("key")?;
    let text = format!("{key}={}\n", cmd.get("value").unwrap_or_default());
    let request = match name {
        "updateNamesrvConfig" => Namesrv::UpdateConfig { properties: Body(text.as_bytes()) },
        "updateKvConfig" => Namesrv::PutKv { namespace: cmd.require("namespace")?, key, value: cmd.require("value")? },
        _ => Namesrv::DeleteKv { namespace: cmd.require("namespace")?, key },
    };
    let namesrvs = &cmd.namesrvs;
    for address in namesrvs {
        cmd.send_change(address, &Request::Namesrv(request)).await?;
    }
    let change = cmd.get("value").map_or_else(|| format!("deleted {key}"), |value| format!("set {key} to {value}"));
    Ok(CommandOutput::Done(format!("{change} on {}", pluralize(namesrvs.len(), "NameServer"))))
}
