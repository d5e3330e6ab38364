//! Determines the retention in effect for a topic: its own, an inherited one, and the one that a change has shortened.
//!
//! Invariant: after any change that shortens a retention, the previous one protects the stored messages for a day, unless
//! a request removes [`PREVIOUS_RETENTION`](skylark_core::wire::body::storage::PREVIOUS_RETENTION).

use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::time::Now;
use skylark_core::topic_attributes::{Recovery, Retention, TopicPolicy, retention_values, set_recovery};
use skylark_core::wire::body::storage::RECOVERY_MS;
use skylark_core::wire::types::TopicConfig;
use skylark_store::Store;

use crate::Broker;
use crate::state::tables::Tables;
use crate::state::tables::topics::{DLQ, RETRY};

/// The retentions that protect a topic's messages.
#[derive(Clone, Copy, Default)]
pub(crate) struct Retentions {
    pub current: Retention,
    /// A retention that is in its recovery period.
    pub previous: Option<Retention>,
}

impl<S: Store> Broker<S> {
    /// Returns the tables that a deletion may rely on.
    pub(crate) fn committed_tables(&self) -> &Tables {
        self.replication.committed_tables().unwrap_or(&self.tables)
    }

    /// Returns the default age limit in ms. The segments of a JavaScript broker do not expire.
    pub(crate) fn default_retention_ms(&self) -> i64 {
        if self.config.retention.expires { self.config.retention.reserved_ms() } else { i64::MAX }
    }

    /// Returns whether a retention asks to keep messages for longer than the log does.
    pub(crate) fn is_history(&self, retention: Retention) -> bool {
        retention.is_history(self.config.retention.reserved_ms())
    }

    /// Returns the retentions of a topic. A retry or dead-letter topic without one inherits the longer ones of its sources.
    pub(crate) fn retentions_of(&self, name: &str) -> Retentions {
        let mut found = self.own_retentions(name);
        let default_ms = self.default_retention_ms();
        let group = name.strip_prefix(RETRY).or_else(|| name.strip_prefix(DLQ)).filter(|_| !found.current.is_set());
        let Some(group) = group else { return found };
        let popped = self.retry_owners(name).into_iter().map(|(_, topic)| topic);
        for source in popped.chain(self.tables.offsets.topics(group)).filter(|source| !source.starts_with(RETRY)) {
            let Retentions { current, previous } = self.own_retentions(source);
            if self.is_history(current) {
                found.current = if found.current.is_set() {
                    found.current.union(current, default_ms)
                } else {
                    Retention { ms: Some(current.max_age_ms(0).max(default_ms)), ..current }
                };
            }
            found.previous = self.union_of(found.previous, previous.filter(|previous| self.is_history(*previous)));
        }
        found
    }

    /// Returns the committed retentions of a topic. An uncommitted change protects messages as a recovery period does.
    fn own_retentions(&self, name: &str) -> Retentions {
        let policy = |tables: &Tables| tables.topics.get(name).map_or_else(TopicPolicy::default, |topic| topic.policy);
        let committed = policy(self.committed_tables());
        let latest = policy(&self.tables);
        let uncommitted = Some(latest.retention()).filter(|latest| *latest != committed.retention());
        let previous = self.union_of(self.recoverable(&committed), uncommitted);
        Retentions { current: committed.retention(), previous }
    }

    fn recoverable(&self, policy: &TopicPolicy) -> Option<Retention> {
        policy.recovery.filter(|recovery| recovery.until > self.now.wall.0).map(|recovery| recovery.retention)
    }

    fn union_of(&self, a: Option<Retention>, b: Option<Retention>) -> Option<Retention> {
        a.into_iter().chain(b).reduce(|a, b| a.union(b, self.default_retention_ms()))
    }

    /// Starts a recovery period if `config` shortens the retention of stored messages, and ends one that it undoes.
    pub(super) fn update_recovery(&mut self, now: Now, config: &mut TopicConfig) {
        // A replica copies the attribute from its master.
        let Some(old) = self.tables.topics.get(&config.name).filter(|_| !self.is_slave()) else { return };
        let new = TopicPolicy::of(&config.attributes);
        let topic = config.name.clone();
        let event = if retention_values(&old.config.attributes) != retention_values(&config.attributes) {
            let queues = self.log.queues();
            let has_messages = (0..queues.queue_count(old.key)).any(|id| !queues.range(old.key, id).is_empty());
            let Retentions { current, previous } = self.retentions_of(&topic);
            let previous = self.union_of(self.union_of(Some(current), previous), self.recoverable(&old.policy));
            let excludes = |it: &Retention| {
                !new.retention().covers(*it, self.default_retention_ms())
                    || !it.is_set() && self.may_expire_owed(&topic, new.retention())
            };
            let previous = previous.filter(|it| has_messages && excludes(it));
            let until = now.wall.0.saturating_add(RECOVERY_MS);
            set_recovery(&mut config.attributes, previous.map(|retention| Recovery { retention, until }));
            previous.map(|_| ServerEvent::RetentionShortened { topic })
        } else if old.policy.recovery != new.recovery {
            Some(ServerEvent::RecoveryEnded { topic, is_for_space: false })
        } else {
            return;
        };
        self.out.extend(event.map(Output::Event));
        self.release_blocker();
    }

    /// Returns whether a topic's first retention may be shorter than the age of its oldest owed message.
    fn may_expire_owed(&self, topic: &str, retention: Retention) -> bool {
        let Some(age) = retention.ms.filter(|_| retention != Retention::FOREVER) else { return false };
        let logged_at = || Some(Record::parse(self.log.record_at(self.log.start()).ok()??.as_ref()).ok()?.0.stored_at);
        let oldest = self.log.kept().parts_of(topic).next().map(|part| part.oldest).or_else(logged_at);
        !self.config.retention.expires_owed() && oldest.is_none_or(|at| self.now.wall - at > age)
    }

    /// Removes the attributes of the recovery periods that have ended.
    pub(crate) fn end_recovery_periods(&mut self, now: Now) {
        let topics = &self.tables.topics;
        let all = topics.after(None).take_while(|_| topics.has_retentions() && !self.is_slave());
        let ended = all.filter(|topic| topic.policy.recovery.is_some() && self.recoverable(&topic.policy).is_none());
        for mut config in ended.map(|topic| topic.config.clone()).collect::<Vec<_>>() {
            set_recovery(&mut config.attributes, None);
            self.set_topic(now, config);
        }
    }
}
