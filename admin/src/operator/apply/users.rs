//! Applies the users of a definitions file.
//!
//! The changes are computed for each server that takes them, which usually is only the catalog's owner. A user that differs
//! between brokers is changed on each server, so that no broker gets another one's permissions.

use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Auth, Body, Request};
use skylark_core::wire::sign::Credentials;

use super::{BATCH, Progress, failed};
use crate::CommandError;
use crate::discovery::fan_out::{FanOut, Scope};
use crate::operator::definitions::{Policy, UserDefinition};
use crate::operator::user::{read_users, variants_of};
use crate::operator::{Cluster, Permission, PermissionChange, Result, User, UserSettings};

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
    is_done: bool,
}

impl Policy {
    /// Returns the entry that `user` needs, unless the user has it.
    fn missing_entry(&self, user: Option<&User>) -> Option<Permission> {
        let mut entries = user.into_iter().flat_map(|user| &user.permissions);
        let before = entries.find(|entry| entry.resource == self.resource && !entry.is_fallback);
        let change = PermissionChange::Set { actions: self.actions.clone(), is_allowed: self.is_allowed };
        change.apply(&self.resource, before).ok()?.filter(|after| Some(after) != before)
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
        self.require_complete("").map_err(failed("user", &first.name))?;
        let variants = |user: &UserDefinition| &existing[variants_of(&existing, &user.name)];
        for user @ UserDefinition { name, policies, .. } in users {
            let resources = variants(user).iter().flat_map(|(it, _)| &it.permissions).map(|entry| &entry.resource);
            for resource in resources.filter(|resource| policies.iter().all(|it| it.resource != **resource)) {
                self.cmd.note(format!(
                    "warning: user {name} keeps an unlisted permission on {resource}; remove it in the console or with `skylark user revoke`"
                ));
            }
        }
        let is_uniform = |user: &&_| variants(user).iter().all(|(_, brokers)| brokers.len() == self.brokers.len());
        let (uniform, differing): (Vec<_>, Vec<_>) = users.iter().partition(is_uniform);
        let mut reported = OrdSet::new();
        for (users, scope) in [(differing, Scope::Direct), (uniform, Scope::User)] {
            let Some(first) = users.first() else { continue };
            let done = progress.entries.get();
            let apply = async |fan_out: &FanOut, address: &str| {
                let current = read_users(&self.cmd, address, None).await?;
                let current: OrdMap<_, _> = current.into_iter().map(|user| (user.name.clone(), user)).collect();
                progress.entries.set(done);
                for batch in users.chunks(BATCH) {
                    let mut steps = Vec::new();
                    for user in batch {
                        let planned = self.plan_user(user, current.get(&user.name), random_password, &mut steps);
                        planned.await.map_err(failed("user", &user.name))?;
                    }
                    let outcome = self.send_steps(fan_out, address, &mut steps).await;
                    let lines = steps.into_iter().filter(|step| step.is_done).filter_map(|step| step.line);
                    progress.changes.extend(lines.filter(|line| reported.insert(line.clone())));
                    outcome?;
                    progress.advance(batch.len());
                }
                Ok(())
            };
            let fan_out = FanOut::for_user(&self.cmd, &first.name, false, scope).await?;
            fan_out.run(&self.cmd, "the change of users", apply).await?;
        }
        Ok(())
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
        let mut add = |phase, body, line| steps.push(Step { phase, user: name, body, line, is_done: false });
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

    /// Sends the steps of each phase together, and stops after a batch that has a failure.
    async fn send_steps(&self, fan_out: &FanOut, address: &str, steps: &mut [Step<'_>]) -> Result<()> {
        for phase in [Phase::Create, Phase::Grant, Phase::SetPassword] {
            let mut steps: Vec<_> = steps.iter_mut().filter(|step| step.phase == phase).collect();
            for steps in steps.chunks_mut(BATCH) {
                let subjects: Vec<_> = steps.iter().map(|step| format!("User:{}", step.user)).collect();
                let requests = steps.iter().zip(&subjects).map(|(step, subject)| {
                    let body = Body(step.body.as_bytes());
                    Request::Auth(match phase {
                        Phase::Create => Auth::CreateUser { name: step.user, user: body },
                        Phase::Grant => Auth::CreateAcl { subject, policies: body },
                        Phase::SetPassword => Auth::UpdateUser { name: step.user, user: body },
                    })
                });
                let results = fan_out.send_all(&self.cmd, address, &requests.collect::<Vec<_>>()).await;
                let mut outcome = Ok(());
                for (step, result) in steps.iter_mut().zip(results.unwrap_or_else(|error| vec![Err(error)])) {
                    step.is_done = result.is_ok();
                    outcome = outcome.and(result.map_err(failed("user", step.user)));
                }
                outcome?;
            }
        }
        Ok(())
    }

    /// Describes the change of a password if any broker refuses a signature with it. Servers never reveal a password.
    ///
    /// A connection that needs no credentials accepts any signature, so the update cannot depend on this check.
    async fn describe_password(&self, name: &str, password: &str) -> Result<Option<String>> {
        let request = Request::Auth(Auth::GetUser { name });
        let credentials = Credentials::new(name, password);
        for broker in &self.brokers {
            match self.cmd.request_as(Some(&credentials), &broker.address, &request).await {
                Err(error @ CommandError::Unreachable(..)) => return Err(error),
                Err(error) if error.reason() == Some(Reason::BadSignature) => {
                    return Ok(Some(format!("changed the password of user {name}")));
                }
                _ => {}
            }
        }
        Ok(None)
    }
}
