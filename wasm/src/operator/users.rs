//! The changes of users and their permissions.

use serde_json::Value;
use skylark_admin::Invocation;
use skylark_admin::operator::{Cluster, PermissionChange, UserChange, UserSettings};

use super::json::{Args, object};
use super::{Result, finish};

/// Runs `createUser`, `updateUser`, `deleteUser`, `disconnectUser`, `grant` or `revoke`.
pub(super) async fn change(operation: &str, args: Args<'_>, invocation: &dyn Fn() -> Invocation) -> Result<Value> {
    let user = args.text("username");
    let cmd = invocation();
    let text = |key| args.0[key].as_str();
    let settings = UserSettings {
        password: text("password"),
        kind: text("userType"),
        status: text("userStatus"),
        overlap_ms: None,
    };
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
