//! Applies the users of a definitions file.
//!
//! Users are changed in batches if one server takes the changes for all, as the catalog's owner does. Otherwise, and for a
//! user that differs between brokers, each change is computed for each server.

use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Auth, Body, Request};
use skylark_core::wire::sign::Credentials;

use super::{BATCH, Progress, failed};
use crate::discovery::fan_out::{FanOut, Scope};
use crate::operator::definitions::{Policy, UserDefinition};
use crate::operator::user::variants_of;
use crate::operator::{Cluster, Permission, PermissionChange, Result, User, UserChange, UserSettings};
use crate::send_request;
use crate::transport::Isolated;

type Variants = [(User, Vec<String>)];

/// The kinds of request, in the order in which a batch sends them. A new password can lock the caller out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Create,
    Grant,
    SetPassword,
}

/// One request of a batch.
struct Step<'a> {
    phase: Phase,
    user: &'a str,
    body: String,
    /// The description of the change, unless the request changes nothing.
    line: Option<String>,
}

impl Policy {
    fn change(&self) -> PermissionChange {
        PermissionChange::Set { actions: self.actions.clone(), is_allowed: self.is_allowed }
    }

    /// Returns the entry that `user` needs, unless the user has it.
    fn missing_entry(&self, user: Option<&User>) -> Option<Permission> {
        let mut entries = user.into_iter().flat_map(|user| &user.permissions);
        let before = entries.find(|entry| entry.resource == self.resource && !entry.is_fallback);
        self.change().apply(&self.resource, before).ok()?.filter(|after| Some(after) != before)
    }

    fn describe(&self, user: &str) -> String {
        let verb = if self.is_allowed { "allowed" } else { "denied" };
        format!("{verb} {} on {} for user {user}", self.actions.join(","), self.resource)
    }
}

impl Cluster {
    pub(super) async fn apply_users(
        &self,
        users: &[UserDefinition],
        random_password: &str,
        progress: &mut Progress<'_>,
    ) -> Result<()> {
        let Some(first) = users.first() else { return Ok(()) };
        let existing = self.users(None).await;
        self.check_failures().map_err(failed("user", &first.name))?;
        let mut fan_out = FanOut::to_brokers(&self.cmd).await?;
        fan_out.add_namesrvs(&self.cmd, &first.name).await;
        let can_change = fan_out.use_catalog(&self.cmd, Scope::User).await.is_ok();
        let target = fan_out.sole_target().filter(|_| can_change);
        let mut batched = Vec::new();
        for user in users {
            let variants = &existing[variants_of(&existing, &user.name)];
            self.warn_of_unlisted_permissions(user, variants);
            if target.is_some() && variants.iter().all(|(_, brokers)| brokers.len() == self.brokers.len()) {
                batched.push((user, variants.first().map(|(current, _)| current)));
                continue;
            }
            self.apply_user(user, variants, random_password, &mut progress.changes)
                .await
                .map_err(failed("user", &user.name))?;
            progress.advance(1);
        }
        let Some(target) = target else { return Ok(()) };
        for batch in batched.chunks(BATCH) {
            let mut steps = Vec::new();
            for (user, current) in batch {
                self.plan_user(user, *current, random_password, &mut steps)
                    .await
                    .map_err(failed("user", &user.name))?;
            }
            self.send_steps(&fan_out, &target.address, &steps, &mut progress.changes).await?;
            progress.advance(batch.len());
        }
        let mut reached = vec![target.name.clone()];
        fan_out.finish(&self.cmd, "the change of users", &mut reached).await
    }

    /// Adds the requests that turn the `current` user into `user`.
    async fn plan_user<'a>(
        &self,
        user: &'a UserDefinition,
        current: Option<&User>,
        random_password: &str,
        steps: &mut Vec<Step<'a>>,
    ) -> Result<()> {
        let name = &*user.name;
        let password = user.password.as_deref().unwrap_or(random_password);
        let settings = UserSettings { password: Some(password), ..UserSettings::default() };
        let mut add = |phase, body, line| steps.push(Step { phase, user: name, body, line });
        if current.is_none() {
            add(Phase::Create, settings.encode(), Some(format!("created user {name}")));
        }
        for policy in &user.policies {
            if let Some(entry) = policy.missing_entry(current) {
                add(Phase::Grant, entry.encode(&format!("User:{name}")), Some(policy.describe(name)));
            }
        }
        if current.is_some() && user.password.is_some() {
            add(Phase::SetPassword, settings.encode(), self.describe_password(name, password).await?);
        }
        Ok(())
    }

    /// Sends the steps of each phase together, and stops after a phase that has a failure.
    async fn send_steps(
        &self,
        fan_out: &FanOut,
        address: &str,
        steps: &[Step<'_>],
        changes: &mut Vec<String>,
    ) -> Result<()> {
        let subjects: Vec<_> = steps.iter().map(|step| format!("User:{}", step.user)).collect();
        let request = |at: &usize| {
            let name = steps[*at].user;
            let body = Body(steps[*at].body.as_bytes());
            Request::Auth(match steps[*at].phase {
                Phase::Create => Auth::CreateUser { name, user: body },
                Phase::Grant => Auth::CreateAcl { subject: &subjects[*at], policies: body },
                Phase::SetPassword => Auth::UpdateUser { name, user: body },
            })
        };
        let mut is_done = vec![false; steps.len()];
        let mut outcome = Ok(());
        for phase in [Phase::Create, Phase::Grant, Phase::SetPassword] {
            let places: Vec<_> = (0..steps.len()).filter(|at| steps[*at].phase == phase).collect();
            for places in places.chunks(BATCH) {
                if outcome.is_err() {
                    break;
                }
                let requests: Vec<_> = places.iter().map(request).collect();
                let results = fan_out.send_all(&self.cmd, address, &requests).await;
                for (at, result) in places.iter().zip(results.unwrap_or_else(|error| vec![Err(error)])) {
                    is_done[*at] = result.is_ok();
                    outcome = outcome.and(result.map_err(failed("user", steps[*at].user)));
                }
            }
        }
        changes.extend(steps.iter().zip(is_done).filter_map(|(step, is_done)| step.line.clone().filter(|_| is_done)));
        outcome
    }

    async fn apply_user(
        &self,
        user: &UserDefinition,
        variants: &Variants,
        random_password: &str,
        changes: &mut Vec<String>,
    ) -> Result<()> {
        let name = &*user.name;
        let password = user.password.as_deref().unwrap_or(random_password);
        let settings = UserSettings { password: Some(password), ..UserSettings::default() };
        if variants.is_empty() {
            self.cmd.change_user(name, UserChange::Create(settings)).await?;
            changes.push(format!("created user {name}"));
        }
        // Without a catalog, a new broker starts without the cluster's users.
        for broker in self.brokers.iter().filter(|_| !variants.is_empty()) {
            if variants.iter().all(|(_, brokers)| !brokers.contains(&broker.name)) {
                let mut cmd = self.cmd.without_notes();
                cmd.flags.insert("brokerAddr".into(), broker.address.clone());
                cmd.change_user(name, UserChange::Create(settings)).await?;
                changes.push(format!("created user {name} on {}", broker.name));
            }
        }
        for policy in &user.policies {
            // A NameServer may lack a permission that all brokers have.
            self.cmd.change_permissions(name, std::slice::from_ref(&policy.resource), &policy.change()).await?;
            if variants.is_empty() || variants.iter().any(|(user, _)| policy.missing_entry(Some(user)).is_some()) {
                changes.push(policy.describe(name));
            }
        }
        if !variants.is_empty() && user.password.is_some() {
            let line = self.describe_password(name, password).await?;
            self.cmd.change_user(name, UserChange::Update(settings)).await?;
            changes.extend(line);
        }
        Ok(())
    }

    fn warn_of_unlisted_permissions(
        &self,
        UserDefinition { name, policies, .. }: &UserDefinition,
        variants: &Variants,
    ) {
        for resource in variants.iter().flat_map(|(user, _)| &user.permissions).map(|entry| &entry.resource) {
            if policies.iter().all(|policy| policy.resource != *resource) {
                self.cmd.note(format!(
                    "warning: user {name} keeps an unlisted permission on {resource}; remove it in the console or with `skylark user revoke`"
                ));
            }
        }
    }

    /// Describes the change of a password if any broker refuses a signature with it. Servers never reveal a password.
    ///
    /// A connection that needs no credentials accepts any signature, so the update cannot depend on this check.
    async fn describe_password(&self, name: &str, password: &str) -> Result<Option<String>> {
        let request = Request::Auth(Auth::GetUser { name });
        let credentials = Credentials::new(name, password);
        for broker in &self.brokers {
            let response =
                send_request(&Isolated(&*self.cmd.transport), &broker.address, &request, Some(&credentials)).await?;
            if response.reason == Some(Reason::BadSignature) {
                return Ok(Some(format!("changed the password of user {name}")));
            }
        }
        Ok(None)
    }
}
