//! Creates and updates the topics, consumer groups and users of a [`Definitions`] file.
//!
//! Invariants:
//! - Anything that the file does not list stays as it is, including revocations.
//! - An existing topic keeps its brokers and queues, because changing them would reorder or hide messages.

use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::{Auth, Request};
use skylark_core::wire::sign::Credentials;

use super::definitions::{Definitions, GroupDefinition, Policy, TopicDefinition, UserDefinition};
use super::{
    Cluster, Failure, GroupChange, PermissionChange, Result, TopicChange, User, UserChange, UserSettings,
    changed_attributes, retains_dead_letters,
};
use crate::transport::Isolated;
use crate::{CommandError, send_request};

impl Cluster {
    /// Applies `definitions`, and returns one line per change. A new user without a password gets `random_password`.
    /// Stops at the first error, which lists the changes so far.
    pub async fn apply(&self, definitions: &Definitions, random_password: &str) -> Result<Vec<String>> {
        let mut changes = Vec::new();
        match self.apply_each(definitions, random_password, &mut changes).await {
            Ok(()) => Ok(changes),
            Err(error) if changes.is_empty() => Err(error),
            Err(error) => Err(error.reworded(format!("{error}. Changes so far: {}", changes.join("; ")))),
        }
    }

    async fn apply_each(&self, all: &Definitions, random_password: &str, changes: &mut Vec<String>) -> Result<()> {
        // A broker that is down may have a topic that looks new.
        self.require_absent().await;
        self.check_failures()?;
        let failed = |kind: &str, name: &str, error: CommandError| {
            error.reworded(format!("cannot apply {kind} {name}: {error}"))
        };
        for topic in &all.topics {
            changes.extend(self.apply_topic(topic).await.map_err(|error| failed("topic", &topic.name, error))?);
        }
        for group in &all.groups {
            changes.extend(self.apply_group(group).await.map_err(|error| failed("group", &group.name, error))?);
        }
        for user in &all.users {
            self.apply_user(user, random_password, changes).await.map_err(|error| failed("user", &user.name, error))?;
        }
        Ok(())
    }

    async fn apply_topic(
        &self,
        TopicDefinition { name, queues, attributes }: &TopicDefinition,
    ) -> Result<Option<String>> {
        let mut change = TopicChange { attributes: attributes.clone(), ..TopicChange::default() };
        let mut plan = self.plan_topic_change(name, &change, retains_dead_letters(name, attributes)).await;
        if plan.iter().all(|update| update.before.is_none()) {
            change.read_queues = *queues;
            change.write_queues = *queues;
            plan = self.plan_topic_change(name, &change, true).await;
        } else if let Some(queues) = queues.filter(|queues| plan.iter().any(|it| it.after.write_queues != *queues)) {
            self.cmd.note(format!(
                "warning: topic {name} keeps its number of queues; change it in the console, or run: skylark topic update {name} --queues {queues}"
            ));
        }
        self.check_failures()?;
        let mut changed = plan.clone();
        changed.retain(|it| {
            it.before.as_ref().is_none_or(|old| !changed_attributes(&old.attributes, &it.after.attributes).is_empty())
        });
        self.warn_of_shortening(&plan).await;
        let updates = self.update_topic(changed).await;
        self.check_failures()?;
        self.warn_of_effects(&plan).await;
        let brokers: Vec<_> = updates.iter().map(|update| &*update.broker.name).collect();
        let line = describe("topic", name, updates.iter().all(|update| update.before.is_none()), &brokers);
        let Some(old) = updates.iter().find_map(|update| update.before.as_ref()) else { return Ok(line) };
        let before = |key: &str| {
            old.attributes.iter().find(|(name, _)| name == key).map_or("unset", |(_, value)| value.as_str())
        };
        let changed = attributes.iter().filter(|(key, value)| before(key) != value.as_str());
        let details: Vec<_> = changed.map(|(key, value)| format!("{key} {} -> {value}", before(key))).collect();
        Ok(line.map(|line| format!("{line}: {}", details.join(", "))))
    }

    async fn apply_group(
        &self,
        GroupDefinition { name, retries, attributes }: &GroupDefinition,
    ) -> Result<Option<String>> {
        let change = GroupChange { retry_max: *retries, attributes: attributes.clone(), ..GroupChange::default() };
        let plan = self.plan_group_change(name, &change, true).await;
        self.check_failures()?;
        if plan.iter().all(|update| update.before.as_ref() == Some(&update.after)) {
            return Ok(None);
        }
        let updates = self.update_group(plan).await;
        self.check_failures()?;
        let brokers: Vec<_> = updates.iter().map(|update| &*update.broker.name).collect();
        Ok(describe("group", name, updates.iter().all(|update| update.before.is_none()), &brokers))
    }

    async fn apply_user(&self, user: &UserDefinition, random_password: &str, changes: &mut Vec<String>) -> Result<()> {
        let name = &*user.name;
        let password = user.password.as_deref().unwrap_or(random_password);
        let settings = UserSettings { password: Some(password), ..UserSettings::default() };
        let variants = self.users(Some(name)).await;
        self.check_failures()?;
        if variants.is_empty() {
            self.cmd.change_user(name, UserChange::Create(settings)).await?;
            changes.push(format!("created user {name}"));
            return self.apply_policies(user, &variants, changes).await;
        }
        // Without a catalog, a new broker starts without the cluster's users.
        for broker in &self.brokers {
            if variants.iter().all(|(_, brokers)| !brokers.contains(&broker.name)) {
                let mut cmd = self.cmd.without_notes();
                cmd.flags.insert("brokerAddr".into(), broker.address.clone());
                cmd.change_user(name, UserChange::Create(settings)).await?;
                changes.push(format!("created user {name} on {}", broker.name));
            }
        }
        self.apply_policies(user, &variants, changes).await?;
        if user.password.is_some() {
            // A connection that needs no credentials accepts any signature, so the update cannot depend on this check.
            let is_new = self.is_password_refused(name, password).await?;
            self.cmd.change_user(name, UserChange::Update(settings)).await?;
            changes.extend(is_new.then(|| format!("changed the password of user {name}")));
        }
        Ok(())
    }

    async fn apply_policies(
        &self,
        UserDefinition { name, policies, .. }: &UserDefinition,
        variants: &[(User, Vec<String>)],
        changes: &mut Vec<String>,
    ) -> Result<()> {
        for Policy { resource, actions, is_allowed } in policies {
            let change = PermissionChange::Set { actions: actions.clone(), is_allowed: *is_allowed };
            // A NameServer may lack a permission that all brokers have.
            self.cmd.change_permissions(name, std::slice::from_ref(resource), &change).await?;
            let was_set = |(user, _): &(User, _)| {
                let before = user.permissions.iter().find(|entry| entry.resource == *resource && !entry.is_fallback);
                change.apply(resource, before).is_ok_and(|after| after.as_ref() == before)
            };
            if variants.is_empty() || !variants.iter().all(was_set) {
                let verb = if *is_allowed { "allowed" } else { "denied" };
                changes.push(format!("{verb} {} on {resource} for user {name}", actions.join(",")));
            }
        }
        for resource in variants.iter().flat_map(|(user, _)| &user.permissions).map(|entry| &entry.resource) {
            if policies.iter().all(|policy| policy.resource != *resource) {
                self.cmd.note(format!(
                    "warning: user {name} keeps an unlisted permission on {resource}; remove it in the console or with `skylark user revoke`"
                ));
            }
        }
        Ok(())
    }

    /// Returns whether any broker refuses a signature with `password`. Servers never reveal a password.
    async fn is_password_refused(&self, name: &str, password: &str) -> Result<bool> {
        let request = Request::Auth(Auth::GetUser { name });
        let credentials = Credentials::new(name, password);
        for broker in &self.brokers {
            let response =
                send_request(&Isolated(&*self.cmd.transport), &broker.address, &request, Some(&credentials)).await?;
            if response.reason == Some(Reason::BadSignature) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn check_failures(&self) -> Result<()> {
        self.failures()
            .first()
            .map_or(Ok(()), |Failure { server, error }| Err(error.reworded(format!("{server}: {error}"))))
    }
}

/// Describes the change of a topic or group, unless `brokers` is empty.
fn describe(kind: &str, name: &str, is_new: bool, brokers: &[&str]) -> Option<String> {
    let verb = if is_new { "created" } else { "updated" };
    (!brokers.is_empty()).then(|| format!("{verb} {kind} {name} on {}", brokers.join(", ")))
}
