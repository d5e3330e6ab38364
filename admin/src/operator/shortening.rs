//! Finds what a change of a topic's retention costs, and how to undo it.

use serde_json::Value;
use skylark_core::topic_attributes::{Retention, TopicPolicy};
use skylark_core::wire::body::storage::{PREVIOUS_RETENTION, TopicStorage};
use skylark_core::wire::request::{Admin, QueueRef, Request};
use skylark_core::wire::types::TopicConfig;

use super::{Broker, Cluster, Result, TopicUpdate};
use crate::json::object;
use crate::pluralize;
use crate::topic_attributes::{format_retention, format_retention_size};

/// The default of `fileReservedTime`, for a broker that does not report its own.
const DEFAULT_MS: i64 = 72 * HOUR_MS;
const HOUR_MS: i64 = 3_600_000;

/// The effect of a change that shortens a topic's retention.
#[derive(Debug, Default)]
pub struct Shortening {
    topic: String,
    /// The number of stored messages beyond the new retention, and the age of the oldest one in ms.
    messages: u64,
    oldest_ms: i64,
    /// Whether the number follows from a size limit and the average size of the messages.
    is_estimate: bool,
    /// The brokers whose messages could not be counted.
    uncounted: Vec<String>,
    /// The brokers that run Apache RocketMQ, and have no recovery period.
    unprotected: Vec<String>,
    /// The brokers on which the retention is shortened, each with the flags that restore it.
    undo: Vec<(String, String)>,
    is_everywhere: bool,
    /// Whether the messages stop being history, so that they no longer go last when space is short.
    ends_history: bool,
}

impl Shortening {
    /// Describes the effect. `is_final` means that the change skips the recovery period.
    pub fn describe(&self, is_final: bool) -> String {
        let age = match self.oldest_ms / HOUR_MS {
            0 => "less than an hour".into(),
            hours @ ..48 => pluralize(hours, "hour"),
            hours => pluralize(hours / 24, "day"),
        };
        let about = if self.is_estimate { "about " } else { "" };
        let messages = pluralize(self.messages, "message");
        let cost = match self.messages {
            0 if self.uncounted.is_empty() => ", but excludes no stored message yet".into(),
            0 => String::new(),
            _ => format!(", and excludes {about}{messages}, of which the oldest is {age} old"),
        };
        let uncounted = match self.uncounted.join(", ") {
            brokers if brokers.is_empty() => brokers,
            brokers => format!(" The messages on {brokers} could not be counted."),
        };
        let recovery = match self.unprotected.join(", ") {
            _ if is_final => "With --yes, the brokers may delete excluded messages at once".into(),
            brokers if brokers.is_empty() => "Excluded messages remain recoverable for a day".into(),
            brokers => format!("Excluded messages have no day of recovery on {brokers}"),
        };
        let rank =
            if self.ends_history { " A broker that is full may now delete the topic's consumed messages." } else { "" };
        let topic = &self.topic;
        let undo = self.undo_command();
        format!(
            "warning: the new retention of topic {topic} is shorter{cost}.{uncounted}{rank} {recovery}. To undo the change, run: {undo}"
        )
    }

    /// Makes the undo command cluster-wide if the change covers all of the topic's `hosts`.
    pub(crate) fn among(self, hosts: usize) -> Self {
        Self { is_everywhere: self.undo.len() >= hosts, ..self }
    }

    fn undo_command(&self) -> String {
        let command = |flags: &str| format!("skylark topic update '{}' {flags}", self.topic);
        match self.undo.first() {
            Some((_, first)) if self.is_everywhere && self.undo.iter().all(|(_, flags)| flags == first) => {
                command(first)
            }
            _ => {
                let each = self.undo.iter().map(|(broker, flags)| command(&format!("{flags} --broker '{broker}'")));
                each.collect::<Vec<_>>().join(" && ")
            }
        }
    }

    /// Returns the field `shortened` of `skylark topic update --json`.
    pub fn to_json(&self, is_final: bool) -> Value {
        object([
            ("messages", self.uncounted.is_empty().then_some(self.messages).into()),
            ("oldestAgeMs", (self.messages > 0).then_some(self.oldest_ms).into()),
            ("recoverable", (!is_final && self.unprotected.is_empty()).into()),
            ("undo", self.undo_command().into()),
        ])
    }
}

fn retention_of(config: &TopicConfig) -> Retention {
    TopicPolicy::of(&config.attributes).retention()
}

impl Cluster {
    /// Returns the effect of a plan that is not applied yet, if it shortens the topic's retention on any broker.
    pub async fn shortening(&self, plan: &[TopicUpdate]) -> Option<Shortening> {
        let mut found = Shortening::default();
        for TopicUpdate { broker, before, after, .. } in plan {
            let (Some(old), new) = (before.as_ref().map(retention_of), retention_of(after)) else { continue };
            if old == new {
                continue;
            }
            let storage = self.storage_of(broker, &after.name).await;
            let default_ms = storage.as_ref().and_then(|it| it.default_retention_ms).unwrap_or(DEFAULT_MS);
            // A retry or dead-letter topic can have inherited its retention.
            let inherited = storage.as_ref().filter(|it| it.is_own_retention && !old.is_set());
            let inherited = inherited
                .map(|it| Retention { ms: it.retention_ms.or(Retention::FOREVER.ms), bytes: it.retention_bytes });
            // Owed messages can be older than the default retention.
            let oldest = storage.as_ref().and_then(|it| Some(it.keeps_owed.and(it.now)? - it.oldest_stored_at?));
            let expires_owed = new.ms.zip(oldest).is_some_and(|(max_age, age)| age > max_age);
            if new.covers(inherited.unwrap_or(old), default_ms) && !expires_owed {
                continue;
            }
            let flags = [
                (old.ms != new.ms).then(|| format!("--retention {}", format_retention(old.ms))),
                (old.bytes != new.bytes).then(|| format!("--retention-size {}", format_retention_size(old.bytes))),
            ];
            found.undo.push((broker.name.clone(), flags.into_iter().flatten().collect::<Vec<_>>().join(" ")));
            found.topic.clone_from(&after.name);
            found.ends_history |= inherited.unwrap_or(old).is_history(default_ms) && !new.is_history(default_ms);
            let counted = if let Some((storage, now)) = storage.as_ref().and_then(|it| Some((it, it.now?))) {
                let cutoff = now.saturating_sub(new.max_age_ms(default_ms));
                self.count_excluded(broker, storage, (cutoff, new.bytes), &mut found).await.is_ok()
            } else {
                // A broker that is down may run any release.
                found.unprotected.extend((!broker.address.is_empty()).then(|| broker.name.clone()));
                false
            };
            found.uncounted.extend((!counted).then(|| broker.name.clone()));
        }
        found.is_everywhere = self.is_whole && found.undo.len() == plan.len();
        (!found.undo.is_empty()).then_some(found)
    }

    /// Notes the result of [`Self::shortening`] as a warning.
    pub async fn warn_of_shortening(&self, plan: &[TopicUpdate]) {
        if let Some(shortening) = self.shortening(plan).await {
            self.cmd.note(shortening.describe(false));
        }
    }

    /// Adds a broker's messages that are older than `cutoff` or beyond `size_limit`.
    async fn count_excluded(
        &self,
        broker: &Broker,
        storage: &TopicStorage,
        (cutoff, size_limit): (i64, Option<u64>),
        found: &mut Shortening,
    ) -> Result<()> {
        let mut total = 0;
        let mut too_old = 0;
        for (queue_id, stats) in self.topic_queues(broker, &found.topic).await? {
            total += (stats.max - stats.min).max(0) as u64;
            if stats.min < stats.max && storage.oldest_stored_at.is_some_and(|at| at < cutoff) {
                let first = self.offset_at(broker, QueueRef { topic: &found.topic, queue_id }, cutoff).await?;
                too_old += (first - stats.min).max(0) as u64;
            }
        }
        let too_large = match (size_limit, storage.bytes) {
            (Some(limit), Some(bytes)) => total.saturating_sub(limit / (bytes / total.max(1)).max(1)),
            (Some(_), None) => return Err(crate::CommandError::Failed("the broker is still counting".into())),
            (None, _) => 0,
        };
        found.messages += too_old.max(too_large);
        found.is_estimate |= too_large > too_old;
        if let Some((now, oldest)) = storage.now.zip(storage.oldest_stored_at).filter(|_| too_old + too_large > 0) {
            found.oldest_ms = found.oldest_ms.max(now - oldest);
        }
        Ok(())
    }

    async fn storage_of(&self, broker: &Broker, topic: &str) -> Option<TopicStorage> {
        let request = Request::Admin(Admin::TopicStorage { topic });
        let broker = Some(broker).filter(|broker| !broker.address.is_empty())?;
        TopicStorage::decode(&self.request(broker, &request).await.ok()?.body).ok()
    }

    /// Ends the recovery period of an updated topic, so that its brokers can delete the messages beyond its retention.
    pub async fn end_recovery(&self, updates: &[TopicUpdate]) {
        for TopicUpdate { broker, after, .. } in updates {
            if self.storage_of(broker, &after.name).await.is_some_and(|it| it.recoverable_until.is_some()) {
                let attributes = vec![(PREVIOUS_RETENTION.into(), String::new())];
                let request = Request::UpdateTopic { config: TopicConfig { attributes, ..after.clone() } };
                self.record(&broker.name, self.change(broker, &request).await);
            }
        }
    }
}
