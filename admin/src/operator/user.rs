//! Reads users with their permissions, and grants and revokes single actions.
//!
//! A server keeps one ACL entry per resource, and a request replaces the whole entry. A grant or revocation therefore
//! reads the entry on each server and changes only the given actions.

use std::ops::Range;

use serde_json::{Value, json};
use skylark_core::ordered::OrdMap;
use skylark_core::sorted::sort;
use skylark_core::wire::request::{Auth, Body, Request};

use super::{Cluster, Result};
use crate::discovery::fan_out::{FanOut, Scope, Target};
use crate::discovery::reads::objects;
use crate::{CommandError, Invocation};

/// The actions that `All` stands for.
const ACTIONS: [&str; 7] = ["Pub", "Sub", "Create", "Update", "Delete", "Get", "List"];

/// A user, as one or more brokers have it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub is_super: bool,
    pub is_enabled: bool,
    pub permissions: Vec<Permission>,
}

/// An ACL entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permission {
    /// A pattern such as `Topic:orders-*`.
    pub resource: String,
    pub actions: Vec<String>,
    pub is_allowed: bool,
    /// Empty for any address.
    pub source_ips: Vec<String>,
    /// Whether the entry applies only if no other entry matches. Java: `policyType` `Default`.
    pub is_fallback: bool,
}

/// A change of a user's permissions on some resources.
#[derive(Clone, Debug)]
pub enum PermissionChange {
    /// Adds actions. An empty `source_ips` keeps the addresses of an existing entry.
    Grant { actions: Vec<String>, is_allowed: bool, source_ips: Vec<String> },
    /// Replaces the actions and the decision. An entry with the same decision keeps its addresses.
    Set { actions: Vec<String>, is_allowed: bool },
    /// Removes actions, and an entry once it has none left.
    Revoke { actions: Vec<String> },
}

impl Permission {
    /// Returns the body of the request that gives `subject` this entry.
    pub(super) fn encode(&self, subject: &str) -> String {
        let Self { resource, actions, is_allowed, source_ips, .. } = self;
        let decision = if *is_allowed { "Allow" } else { "Deny" };
        let entry = json!({ "resource": resource, "actions": actions, "sourceIps": source_ips, "decision": decision });
        json!({ "subject": subject, "policies": [{ "policyType": "Custom", "entries": [entry] }] }).to_string()
    }
}

impl PermissionChange {
    /// Returns the entry for `resource` after the change, given the entry before it.
    pub(super) fn apply(&self, resource: &str, before: Option<&Permission>) -> Result<Option<Permission>> {
        let has = |actions: &[String], action: &str| actions.iter().any(|name| name == action || name == "All");
        let had = |action: &str| before.is_some_and(|entry| has(&entry.actions, action));
        let select = |keep: &dyn Fn(&str) -> bool| -> Vec<String> {
            let actions: Vec<String> = ACTIONS.into_iter().filter(|action| keep(action)).map(Into::into).collect();
            if actions.len() == ACTIONS.len() { vec!["All".into()] } else { actions }
        };
        match self {
            Self::Grant { is_allowed, .. } if before.is_some_and(|entry| entry.is_allowed != *is_allowed) => {
                let kind = if *is_allowed { "a Deny" } else { "an Allow" };
                Err(CommandError::Failed(format!(
                    "the user has {kind} entry for {resource}, and a resource can have only one entry; revoke it first"
                )))
            }
            Self::Grant { actions, is_allowed, source_ips } => Ok(Some(Permission {
                resource: resource.into(),
                actions: select(&|action| had(action) || has(actions, action)),
                is_allowed: *is_allowed,
                source_ips: before.filter(|_| source_ips.is_empty()).map_or(source_ips, |old| &old.source_ips).clone(),
                is_fallback: false,
            })),
            Self::Set { actions, is_allowed } => {
                let before = before.filter(|entry| entry.is_allowed == *is_allowed);
                let source_ips = before.map_or_default(|entry| entry.source_ips.clone());
                Self::Grant { actions: actions.clone(), is_allowed: *is_allowed, source_ips }.apply(resource, None)
            }
            Self::Revoke { actions } => {
                let actions = select(&|action| had(action) && !has(actions, action));
                Ok(before.filter(|_| !actions.is_empty()).map(|entry| Permission { actions, ..entry.clone() }))
            }
        }
    }
}

/// Returns an action as servers report it.
pub fn parse_action(text: &str) -> Result<String, String> {
    let action = ACTIONS.into_iter().chain(["All"]).find(|action| action.eq_ignore_ascii_case(text.trim()));
    action.map(Into::into).ok_or_else(|| format!("expected a list of actions from {} and All", ACTIONS.join(", ")))
}

/// Returns a resource as servers report it. They ignore the case of its kind.
pub fn normalize_resource(resource: &str) -> String {
    let (kind, name) = resource.split_once(':').unwrap_or_default();
    let kind = ["Topic", "Group", "Cluster", "Namespace"].into_iter().find(|known| known.eq_ignore_ascii_case(kind));
    kind.map_or_else(|| resource.into(), |kind| format!("{kind}:{name}"))
}

fn permissions(acl: &Value) -> Vec<Permission> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let texts = |value: &Value| list(value).iter().filter_map(Value::as_str).map(Into::into).collect();
    let mut permissions = Vec::new();
    for policy in list(&acl["policies"]) {
        permissions.extend(list(&policy["entries"]).iter().map(|entry| Permission {
            resource: entry["resource"].as_str().unwrap_or_default().into(),
            actions: texts(&entry["actions"]),
            is_allowed: entry["decision"] == "Allow",
            source_ips: texts(&entry["sourceIps"]),
            is_fallback: policy["policyType"] == "Default",
        }));
    }
    sort(&mut permissions);
    permissions
}

/// Returns one user or all users of a server.
pub(super) async fn read_users(cmd: &Invocation, address: &str, name: Option<&str>) -> Result<Vec<User>> {
    let users = objects(&cmd.request(address, &Request::Auth(Auth::ListUsers { filter: name })).await?)?;
    let acls =
        objects(&cmd.request(address, &Request::Auth(Auth::ListAcls { subjects: name, resources: None })).await?)?;
    let mut by_subject = OrdMap::new();
    by_subject.extend(acls.iter().map(|acl| (acl["subject"].as_str().unwrap_or_default(), acl)));
    let users = users.iter().filter(|user| name.is_none_or(|name| user["username"] == name)).map(|user| {
        let has = |key: &str, value: &str| user[key].as_str().is_some_and(|is| is.eq_ignore_ascii_case(value));
        let name = user["username"].as_str().unwrap_or_default();
        let subject = format!("User:{name}");
        User {
            name: name.into(),
            is_super: has("userType", "Super"),
            is_enabled: !has("userStatus", "disable"),
            permissions: by_subject.get(&*subject).copied().map_or_default(permissions),
        }
    });
    Ok(users.collect())
}

/// Returns the positions of a user in `variants`, which is sorted by name.
pub(super) fn variants_of(variants: &[(User, Vec<String>)], name: &str) -> Range<usize> {
    variants.partition_point(|(user, _)| *user.name < *name)..variants.partition_point(|(user, _)| *user.name <= *name)
}

/// Records that `server` has `users`, and keeps `variants` sorted by name.
pub(super) fn add_variants(variants: &mut Vec<(User, Vec<String>)>, users: Vec<User>, server: &str) {
    let sorted = variants.len();
    for user in users {
        let same_name = variants_of(&variants[..sorted], &user.name);
        match variants[same_name].iter_mut().find(|(known, _)| *known == user) {
            Some((_, servers)) => servers.push(server.into()),
            None => variants.push((user, vec![server.into()])),
        }
    }
    variants.sort_by(|a, b| a.0.name.cmp(&b.0.name));
}

impl Cluster {
    /// Returns one user or all users, sorted by name, each with the names of the brokers that have it. A user that
    /// differs between brokers appears once per variant.
    pub async fn users(&self, name: Option<&str>) -> Vec<(User, Vec<String>)> {
        let mut variants = Vec::new();
        for (broker, users) in self.on_each(async |broker| read_users(&self.cmd, &broker.address, name).await).await {
            add_variants(&mut variants, users, &broker.name);
        }
        variants
    }

    /// Fails if `name` is the only enabled super user of a broker, because only a super user can manage users.
    pub async fn refuse_lockout(&self, name: &str) -> Result<()> {
        let users = self.users(None).await;
        let supers = users.iter().filter(|(user, _)| user.is_super && user.is_enabled);
        let (own, others): (Vec<_>, Vec<_>) = supers.partition(|(user, _)| user.name == name);
        let has_no_other = |broker: &&String| others.iter().all(|(_, brokers)| !brokers.contains(broker));
        let brokers: Vec<_> = own.iter().flat_map(|(_, brokers)| brokers).filter(has_no_other).cloned().collect();
        if brokers.is_empty() {
            return Ok(());
        }
        Err(CommandError::Failed(format!(
            "nothing was changed: {name} is the only enabled super user on {}, and only a super user can manage users; \
             first create another one with `skylark user create NAME --type super`",
            brokers.join(", ")
        )))
    }
}

impl Invocation {
    /// Returns whether any server has the user, such as a slave or a NameServer that has missed its deletion.
    pub async fn has_user(&self, name: &str) -> Result<bool> {
        for Target { address, .. } in &FanOut::for_user(self, name, false, Scope::Direct).await?.targets {
            if !self.request(address, &Request::Auth(Auth::GetUser { name })).await?.body.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Changes a user's permissions on every server that stores users, and returns the names of those servers.
    pub async fn change_permissions(
        &self,
        user: &str,
        resources: &[String],
        change: &PermissionChange,
    ) -> Result<Vec<String>> {
        let resources: &Vec<_> = &resources.iter().map(|resource| normalize_resource(resource)).collect();
        let is_revocation = matches!(change, PermissionChange::Revoke { .. });
        let fan_out = FanOut::for_user(self, user, is_revocation, Scope::Permissions(user)).await?;
        let subject = &format!("User:{user}");
        let mut has_changed = false;
        let apply = async |fan_out: &FanOut, address: &str| {
            let acl = objects(&self.request(address, &Request::Auth(Auth::GetAcl { subject })).await?)?;
            let current = acl.first().map_or_default(permissions);
            let mut changes = Vec::new();
            for resource in resources {
                let before = current.iter().find(|entry| entry.resource == *resource && !entry.is_fallback);
                let after = change.apply(resource, before)?;
                changes.extend((after.as_ref() != before).then(|| (resource, after.map(|it| it.encode(subject)))));
            }
            for (resource, body) in &changes {
                let request = match body {
                    Some(body) => Auth::CreateAcl { subject, policies: Body(body.as_bytes()) },
                    None => Auth::DeleteAcl { subject, kind: None, resource: Some(resource) },
                };
                fan_out.send(self, address, &Request::Auth(request)).await?;
                has_changed = true;
            }
            Ok(())
        };
        let reached = fan_out.run(self, &format!("the change of the permissions of {user}"), apply).await?;
        if is_revocation && !has_changed {
            return Err(CommandError::Failed(format!(
                "user {user} has no such permission on {}; list the permissions with `skylark user describe {user}`",
                resources.join(", ")
            )));
        }
        Ok(reached)
    }
}
