//! Admin commands for users and ACLs.
//!
//! A change goes to every server that stores its own users (see `fan_out`). A server that already has the change counts
//! as done, so that an incomplete command can be repeated. A query goes to the masters.

use serde_json::{Value, json};
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Auth, Body, Request};
use skylark_core::wire::sign::Credentials;

use super::fan_out::{FanOut, Scope};
use super::transport::Isolated;
use super::{CommandError, CommandOutput, Invocation, send_request};

const USER_COLUMNS: &[&str] = &["broker", "userName", "userType", "userStatus"];
const ACL_COLUMNS: &[&str] = &["broker", "subject", "policyType", "resource", "actions", "sourceIps", "decision"];

/// The result of a change on one server.
enum UserChange {
    /// The server has the change.
    Done,
    /// The server refused the change, but may not need it. The refusal counts only if no server has the change.
    Unneeded(CommandError),
    /// The server has a different user with the name of the new one.
    Conflict(CommandError),
    Failed(CommandError),
}

pub(super) async fn change(cmd: &Invocation, name: &str) -> Result<CommandOutput, CommandError> {
    let servers = change_servers(cmd, name).await?.join(", ");
    Ok(CommandOutput::Done(format!("{name} {}: done on {servers}", subject(cmd, name)?)))
}

/// Returns the user or ACL subject that the command `name` changes.
fn subject<'a>(cmd: &'a Invocation, name: &str) -> Result<&'a str, CommandError> {
    cmd.require(if name.ends_with("User") { "username" } else { "subject" })
}

/// Creates, updates or deletes a user or an ACL on each target server, and returns the names of those servers.
pub(crate) async fn change_servers(cmd: &Invocation, name: &str) -> Result<Vec<String>, CommandError> {
    let mut user = serde_json::Map::new();
    for key in ["password", "userType", "userStatus"] {
        user.extend(cmd.get(key).map(|value| (key.to_owned(), json!(value))));
    }
    let list = |key: &str| {
        let all = cmd.get(key).unwrap_or_default().split(',').map(str::trim);
        all.filter(|item| !item.is_empty()).collect::<Vec<_>>()
    };
    let entry = |resource: &&str| json!({ "resource": resource, "actions": list("actions"), "sourceIps": list("sourceIp"), "decision": cmd.get("decision").unwrap_or("Allow") });
    let resources = list("resources");
    let policies =
        json!({ "policies": [{ "policyType": "Custom", "entries": resources.iter().map(entry).collect::<Vec<_>>() }] });
    let user = Value::Object(user).to_string();
    let policies = policies.to_string();
    let user = Body(user.as_bytes());
    let policies = Body(policies.as_bytes());
    let target = subject(cmd, name)?;
    let requests = match name {
        "createUser" => vec![Auth::CreateUser { name: target, user }],
        "updateUser" => vec![Auth::UpdateUser { name: target, user }],
        "deleteUser" => vec![Auth::DeleteUser { name: target }],
        "disconnectUser" => vec![Auth::DisconnectSubject { name: target, subject: cmd.require("subject")? }],
        "createAcl" => vec![Auth::CreateAcl { subject: target, policies }],
        "updateAcl" => vec![Auth::UpdateAcl { subject: target, policies }],
        _ if resources.is_empty() => vec![Auth::DeleteAcl { subject: target, kind: None, resource: None }],
        _ => {
            resources.iter().map(|item| Auth::DeleteAcl { subject: target, kind: None, resource: Some(item) }).collect()
        }
    };
    let username =
        if name.ends_with("User") { target } else { target.split_once(':').map_or(target, |(_, name)| name) };
    let mut fan_out = FanOut::to_brokers(cmd).await?;
    let other_cluster =
        if name.starts_with("delete") { cluster_with_user(cmd, &fan_out, username).await } else { None };
    match other_cluster {
        Some(cluster) => cmd.note(format!(
            "the NameServers were not changed, because cluster {cluster} may still need user {username} there; to change a NameServer, pass its address with -b"
        )),
        None => fan_out.add_namesrvs(cmd, username).await,
    }
    let only_disables = name == "updateUser" && user.0.eq_ignore_ascii_case(br#"{"userStatus":"disable"}"#);
    let is_lockout = only_disables || matches!(name, "deleteUser" | "disconnectUser");
    fan_out.use_catalog(cmd, if is_lockout { Scope::Lockout } else { Scope::User }).await?;
    let mut reached = Vec::new();
    let mut unneeded = Vec::new();
    let mut targets = std::mem::take(&mut fan_out.targets).into_iter();
    while let Some(server) = targets.next() {
        match apply(cmd, &fan_out, &server.address, &requests).await {
            UserChange::Done => reached.push(server.name),
            UserChange::Unneeded(error) => unneeded.push((server, error)),
            UserChange::Failed(error) => fan_out.miss(server, error),
            // Continuing would give one user different passwords on different servers.
            UserChange::Conflict(error) if reached.is_empty() => return Err(error),
            UserChange::Conflict(error) => {
                let reason = CommandError::Failed(format!(
                    "not attempted, because {} has a different user {target}",
                    server.name
                ));
                fan_out.miss(server, error);
                targets.by_ref().for_each(|skipped| fan_out.miss(skipped, reason.clone()));
            }
        }
    }
    for (server, error) in unneeded {
        if reached.is_empty() {
            fan_out.miss(server, error);
        } else {
            cmd.note(format!("left {} unchanged: {error}", server.name));
        }
    }
    fan_out.finish(cmd, &format!("{name} {target}"), &mut reached).await?;
    Ok(reached)
}

/// Returns a cluster outside the selected one that has the user `name`, or whose users cannot be read. Clusters that
/// share NameServers also share the NameServers' users.
pub(crate) async fn cluster_with_user(cmd: &Invocation, fan_out: &FanOut, name: &str) -> Option<String> {
    for (address, cluster) in &fan_out.other_masters {
        if !cmd.request(address, &Request::Auth(Auth::GetUser { name })).await.is_ok_and(|user| user.body.is_empty()) {
            return Some(cluster.clone());
        }
    }
    None
}

/// Sends the requests of one change to one server.
async fn apply(cmd: &Invocation, fan_out: &FanOut, address: &str, requests: &[Auth<'_>]) -> UserChange {
    for request in requests {
        let Err(error) = fan_out.send(cmd, address, &Request::Auth(*request)).await else { continue };
        return match (request, error.reason()) {
            _ if cmd.get("brokerAddr").is_some() => UserChange::Failed(error),
            (Auth::CreateUser { name, .. }, Some(Reason::UserExists)) => {
                compare_user(cmd, address, name, error).await.unwrap_or_else(UserChange::Failed)
            }
            // A caller who may not list users cannot tell beforehand whether a NameServer has its own.
            (Auth::DisconnectSubject { .. }, Some(Reason::AuthenticationDisabled))
            | (Auth::DeleteAcl { .. }, Some(Reason::AclNotFound)) => UserChange::Done,
            (Auth::DeleteAcl { .. } | Auth::DisconnectSubject { .. }, Some(Reason::UserNotFound)) => {
                UserChange::Unneeded(error)
            }
            _ => UserChange::Failed(error),
        };
    }
    UserChange::Done
}

/// Checks whether the existing user `name` on a server equals the one that `createUser` describes. `refusal` is the
/// server's response to `createUser`. Servers never reveal a password, so the check signs a request with it.
async fn compare_user(
    cmd: &Invocation,
    address: &str,
    name: &str,
    refusal: CommandError,
) -> Result<UserChange, CommandError> {
    let request = Request::Auth(Auth::GetUser { name });
    let user = cmd.request(address, &request).await?.json()?;
    let has = |key: &str, value: &str| user[key].as_str().is_some_and(|actual| actual.eq_ignore_ascii_case(value));
    if !has("userType", cmd.get("userType").unwrap_or("Normal")) || !has("userStatus", "enable") {
        return Ok(UserChange::Conflict(refusal));
    }
    let transport = Isolated(&*cmd.transport);
    // A server without authentication accepts any signature, so the password cannot be checked.
    if send_request(&transport, address, &request, None).await?.into_result().is_ok() {
        return Ok(UserChange::Unneeded(refusal));
    }
    let credentials = Credentials::new(name, cmd.require("password")?);
    Ok(match send_request(&transport, address, &request, Some(&credentials)).await?.into_result() {
        // A server checks permissions only after it has accepted the signature.
        Err(error) if error.reason() != Some(Reason::NotPermitted) => UserChange::Conflict(refusal),
        _ => UserChange::Done,
    })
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
