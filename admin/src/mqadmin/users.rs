//! Admin commands for users and ACLs.

use serde_json::{Value, json};
use skylark_core::wire::request::{Auth, Body, Request};

use super::CommandOutput;
use crate::discovery::reads::objects;
use crate::operator::{UserChange, UserSettings};
use crate::{CommandError, Invocation};

const USER_COLUMNS: &[&str] = &["broker", "userName", "userType", "userStatus"];
const ACL_COLUMNS: &[&str] = &["broker", "subject", "policyType", "resource", "actions", "sourceIps", "decision"];

/// Creates, updates or deletes a user or an ACL.
pub(super) async fn change(cmd: &Invocation, name: &str) -> Result<CommandOutput, CommandError> {
    let target = cmd.require(if name.ends_with("User") { "username" } else { "subject" })?;
    let settings = UserSettings {
        password: cmd.get("password"),
        kind: cmd.get("userType"),
        status: cmd.get("userStatus"),
        overlap_ms: None,
    };
    let list = |key: &str| {
        let all = cmd.get(key).unwrap_or_default().split(',').map(str::trim);
        all.filter(|item| !item.is_empty()).collect::<Vec<_>>()
    };
    let entry = |resource: &&str| json!({ "resource": resource, "actions": list("actions"), "sourceIps": list("sourceIp"), "decision": cmd.get("decision").unwrap_or("Allow") });
    let resources = list("resources");
    let policies =
        json!({ "policies": [{ "policyType": "Custom", "entries": resources.iter().map(entry).collect::<Vec<_>>() }] });
    let policies = policies.to_string();
    let policies = Body(policies.as_bytes());
    let delete = |resource| Auth::DeleteAcl { subject: target, kind: None, resource };
    let servers = match name {
        "createUser" => cmd.change_user(target, UserChange::Create(settings)).await,
        "updateUser" => cmd.change_user(target, UserChange::Update(settings)).await,
        "deleteUser" => cmd.change_user(target, UserChange::Delete).await,
        "createAcl" => cmd.change_access(name, target, &[Auth::CreateAcl { subject: target, policies }]).await,
        "updateAcl" => cmd.change_access(name, target, &[Auth::UpdateAcl { subject: target, policies }]).await,
        _ if resources.is_empty() => cmd.change_access(name, target, &[delete(None)]).await,
        _ => cmd.change_access(name, target, &Vec::from_iter(resources.iter().map(|it| delete(Some(it))))).await,
    };
    Ok(CommandOutput::Done(format!("{name} {target}: done on {}", servers?.join(", "))))
}

/// Shows one user, or lists all users.
pub(super) async fn users(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let request = match cmd.get("username") {
        Some(name) => Auth::GetUser { name },
        None => Auth::ListUsers { filter: cmd.get("filter") },
    };
    let row = |broker: &str, user: Value| vec![row![broker, user["username"], user["userType"], user["userStatus"]]];
    Ok(CommandOutput::Table(USER_COLUMNS, rows(cmd, request, row).await?))
}

/// Shows one subject's ACL, or lists all ACLs.
pub(super) async fn acls(cmd: &Invocation, single: bool) -> Result<CommandOutput, CommandError> {
    let request = if single {
        Auth::GetAcl { subject: cmd.require("subject")? }
    } else {
        Auth::ListAcls { subjects: cmd.get("subject"), resources: cmd.get("resource") }
    };
    let text = |list: &Value| {
        let texts = list.as_array().map(|all| all.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(","));
        json!(texts.unwrap_or_default())
    };
    let row = |broker: &str, acl: Value| {
        let subject = &acl["subject"];
        let mut rows = Vec::new();
        for policy in acl["policies"].as_array().into_iter().flatten() {
            for entry in policy["entries"].as_array().into_iter().flatten() {
                let [actions, source_ips] = ["actions", "sourceIps"].map(|key| text(&entry[key]));
                let kind = &policy["policyType"];
                rows.push(row![broker, subject, kind, entry["resource"], actions, source_ips, entry["decision"]]);
            }
        }
        rows
    };
    Ok(CommandOutput::Table(ACL_COLUMNS, rows(cmd, request, row).await?))
}

/// Sends `request` to each target broker and builds table rows from the responses.
async fn rows(
    cmd: &Invocation,
    request: Auth<'_>,
    row: impl Fn(&str, Value) -> Vec<Vec<Value>>,
) -> Result<Vec<Vec<Value>>, CommandError> {
    let mut rows = Vec::new();
    for (broker, address) in cmd.masters().await? {
        let found = objects(&cmd.request(&address, &Request::Auth(request)).await?)?;
        rows.extend(found.into_iter().flat_map(|item| row(&broker, item)));
    }
    Ok(rows)
}
