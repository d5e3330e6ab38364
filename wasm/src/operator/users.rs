//! The operations on users and their permissions.

use serde_json::Value;
use skylark_admin::Invocation;
use skylark_admin::operator::{Cluster, Permission, PermissionChange, User, UserChange, UserSettings};

use super::json::{Args, object};
use super::{Result, finish};

pub(super) async fn list(cluster: &Cluster) -> Value {
    let permission = |entry: Permission| {
        object([
            ("resource", entry.resource.into()),
            ("actions", entry.actions.into()),
            ("allow", entry.is_allowed.into()),
            ("sourceIps", entry.source_ips.into()),
            ("fallback", entry.is_fallback.into()),
        ])
    };
    let user = |(user, brokers): (User, Vec<String>)| {
        object([
            ("user", user.name.into()),
            ("type", if user.is_super { "super" } else { "normal" }.into()),
            ("enabled", user.is_enabled.into()),
            ("permissions", user.permissions.into_iter().map(permission).collect()),
            ("brokers", brokers.into()),
        ])
    };
    object([("users", cluster.users(None).await.into_iter().map(user).collect())])
}

/// Runs `createUser`, `updateUser`, `deleteUser`, `disconnectUser`, `grant` or `revoke`.
pub(super) async fn change(operation: &str, args: Args<'_>, invocation: &dyn Fn() -> Invocation) -> Result<Value> {
    let user = args.text("username");
    let cmd = invocation();
    let text = |key| args.0[key].as_str();
    let settings = UserSettings { password: text("password"), kind: text("userType"), status: text("userStatus") };
    let change = match operation {
        "createUser" => Some(UserChange::Create(settings)),
        "updateUser" => Some(UserChange::Update(settings)),
        "deleteUser" => Some(UserChange::Delete),
        "disconnectUser" => Some(UserChange::Disconnect(args.text("subject"))),
        _ => None,
    };
    let servers = if let Some(change) = change {
        if change.can_lock_out() {
            Cluster::discover(invocation(), &[], None).await?.refuse_lockout(user).await?;
        }
        cmd.change_user(user, change).await?
    } else {
        let actions = args.texts("actions");
        let is_allowed = args.flag("deny") != Some(true);
        let change = if operation == "grant" {
            PermissionChange::Grant { actions, is_allowed, source_ips: args.texts("sourceIps") }
        } else {
            PermissionChange::Revoke { actions }
        };
        cmd.change_permissions(user, &args.texts("resources"), &change).await?
    };
    Ok(finish(object([("servers", servers.into())]), &[], cmd.notes.take()))
}
