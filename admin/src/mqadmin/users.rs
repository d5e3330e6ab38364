//! Admin commands for users and ACLs.

use serde_json::{Value, json};
use skylark_core::wire::request::{Auth, Body, Request};

use super::CommandOutput;
use crate::operator::{UserChange, UserSettings};
use crate::{CommandError, Invocation};

const USER_COLUMNS: &[&str] = &["broker", "userName", "userType", "userStatus"];
const ACL_COLUMNS: &[&str] = &["broker", "subject", "policyType", "resource", "actions", "sourceIps", "decision"];

pub(super) async fn change(cmd: &Invocation, name: &str) -> Result<CommandOutput, CommandError> {
    let servers = change_servers(cmd, name).await?.join(", ");
    Ok(CommandOutput::Done(format!("{name} {}: done on {servers}", subject(cmd, name)?)))
}

/// Returns the user or ACL subject that the command `name` changes.
fn subject<'a>(cmd: &'a Invocation, name: &str) -> Result<&'a str, CommandError> {
    cmd.require(if name.ends_with("User") { "username" } else { "subject" })
}

/// Creates, updates or deletes a user or an ACL, and returns the names of the servers that have the change.
async fn change_servers(cmd: &Invocation, name: &str) -> Result<Vec<String>, CommandError> {
    let target = subject(cmd, name)?;
    let settings =
        UserSettings { password: cmd.get("password"), kind: cmd.get("userType"), status: cmd.get("userStatus") };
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
    let requests = match name {
        "createUser" => return cmd.change_user(target, UserChange::Create(settings)).await,
        "updateUser" => return cmd.change_user(target, UserChange::Update(settings)).await,
        "deleteUser" => return cmd.change_user(target, UserChange::Delete).await,
        "createAcl" => vec![Auth::CreateAcl { subject: target, policies }],
        "updateAcl" => vec![Auth::UpdateAcl { subject: target, policies }],
        _ if resources.is_empty() => vec![Auth::DeleteAcl { subject: target, kind: None, resource: None }],
        _ => {
            resources.iter().map(|item| Auth::DeleteAcl { subject: target, kind: None, resource: Some(item) }).collect()
        }
    };
    cmd.change_access(name, target, &requests).await
}

/// Shows one user, or lists all users.
pub(super) async fn users(cmd: &Invocation) -> Result<CommandOutput, CommandError> {
    let request = match cmd.get("username") {
        Some(name) => Auth::GetUser { name },
        None => Auth::ListUsers { filter: cmd.get("filter") },
    };
    let row = |broker: &str, user: Value| {
        vec![vec![json!(broker), user["username"].clone(), user["userType"].clone(), user["userStatus"].clone()]]
    };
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
                let actions = text(&entry["actions"]);
                let source_ips = text(&entry["sourceIps"]);
                let kind = policy["policyType"].clone();
                let resource = entry["resource"].clone();
                rows.push(vec![
                    json!(broker),
                    subject.clone(),
                    kind,
                    resource,
                    actions,
                    source_ips,
                    entry["decision"].clone(),
                ]);
            }
        }
        rows
    };
    Ok(CommandOutput::Table(ACL_COLUMNS, rows(cmd, request, row).await?))
}

/// Sends `request` to each target broker and builds table rows from the responses. A response body is an object, an
/// array of objects, or empty.
async fn rows(
    cmd: &Invocation,
    request: Auth<'_>,
    row: impl Fn(&str, Value) -> Vec<Vec<Value>>,
) -> Result<Vec<Vec<Value>>, CommandError> {
    let mut rows = Vec::new();
    for (broker, address) in cmd.masters().await? {
        let response = cmd.request(&address, &Request::Auth(request)).await?;
        let found = if response.body.is_empty() { Value::Array(Vec::new()) } else { response.json()? };
        let found = if let Value::Array(all) = found { all } else { vec![found] };
        rows.extend(found.into_iter().flat_map(|item| row(&broker, item)));
    }
    Ok(rows)
}
