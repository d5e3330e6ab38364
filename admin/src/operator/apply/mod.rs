//! Creates and updates the topics, consumer groups and users of a [`Definitions`] file.
//!
//! Invariants:
//! - Anything that the file does not list stays as it is, including revocations.
//! - An existing topic keeps its brokers and queues, because changing them would reorder or hide messages.
//! - A server saves a whole table for each change of a group or a user, so these changes are sent in batches.

mod groups;
mod users;

use std::cell::Cell;

use super::definitions::{Definitions, TopicDefinition};
use super::{Cluster, Result, TopicChange, changed_attributes, retains_dead_letters};
use crate::CommandError;

/// The number of groups or users whose changes are sent together.
const BATCH: usize = 500;

/// The part of a file that is applied.
struct Progress<'a> {
    changes: Vec<String>,
    entries: &'a Cell<usize>,
}

impl Progress<'_> {
    fn advance(&self, entries: usize) {
        self.entries.set(self.entries.get() + entries);
    }
}

/// Returns the function that adds an entry of the file to an error.
fn failed<'a>(kind: &'a str, name: &'a str) -> impl Fn(CommandError) -> CommandError + 'a {
    move |error| error.reworded(format!("cannot apply {kind} {name}: {error}"))
}

impl Cluster {
    /// Applies `definitions`, and returns one line per change. A new user without a password gets `random_password`.
    /// `entries` counts the topics, groups and users that are done. The first error ends the run, and lists the changes so far.
    pub async fn apply(
        &self,
        definitions: &Definitions,
        random_password: &str,
        entries: &Cell<usize>,
    ) -> Result<Vec<String>> {
        let mut progress = Progress { changes: Vec::new(), entries };
        match self.apply_each(definitions, random_password, &mut progress).await {
            Ok(()) => Ok(progress.changes),
            Err(error) if progress.changes.is_empty() => Err(error),
            Err(error) => Err(error.reworded(format!("{error}. Changes so far: {}", progress.changes.join("; ")))),
        }
    }

    async fn apply_each(&self, all: &Definitions, random_password: &str, progress: &mut Progress<'_>) -> Result<()> {
        // A broker that is down may have a topic that looks new.
        self.require_absent().await;
        self.require_complete("")?;
        for topic in &all.topics {
            progress.changes.extend(self.apply_topic(topic).await.map_err(failed("topic", &topic.name))?);
            progress.advance(1);
        }
        self.apply_groups(&all.groups, progress).await?;
        self.apply_users(&all.users, random_password, progress).await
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
        self.require_complete("")?;
        let mut changed = plan.clone();
        changed.retain(|it| {
            it.before.as_ref().is_none_or(|old| !changed_attributes(&old.attributes, &it.after.attributes).is_empty())
        });
        self.warn_of_shortening(&plan).await;
        let updates = self.update_topic(changed).await;
        self.require_complete("")?;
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
}

/// Describes the change of a topic or group, unless `brokers` is empty.
fn describe(kind: &str, name: &str, is_new: bool, brokers: &[&str]) -> Option<String> {
    let verb = if is_new { "created" } else { "updated" };
    (!brokers.is_empty()).then(|| format!("{verb} {kind} {name} on {}", brokers.join(", ")))
}
