//! A topic keeps its messages for its retention (DUR-13), and its owed messages unless a setting deletes them (DUR-8).
//!
//! The retentions come from the operator's acknowledged requests. Every age limit outlasts a simulation.

use std::collections::{BTreeMap, BTreeSet};

use skylark_core::retention::RetentionPolicy;
use skylark_core::topic_attributes::Retention;
use skylark_core::wire::body::losses::{Loss, LossCause};
use skylark_store::{StoreCompletion, StoreError};

use super::{CheckResult, Oracle};
use crate::workload::topic_name;

/// The ID of the operator's first request that sets a retention.
pub const FIRST_RETENTION_REQUEST: i32 = 1 << 30;

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// The retention of each topic, and the log position from which it applies.
    topics: BTreeMap<String, (Retention, u64)>,
    /// The topic and the retention of each request that awaits its response.
    requests: BTreeMap<i32, (String, Retention)>,
    request_count: i32,
    /// The highest position up to which a node has started to delete the log.
    pub deleted_end: u64,
    /// Whether a disk has been too full to accept sends.
    was_short: bool,
    /// Whether the operator has set `fileReservedTime`, and the topics that have had a size limit.
    has_explicit_expiry: bool,
    limited: BTreeSet<String>,
    /// The number of messages of each topic's history that were reported as lost. It is `u64::MAX` after "at least".
    reported: BTreeMap<String, u64>,
}

impl Oracle {
    /// Records a request that sets a retention, and returns its ID.
    pub fn on_retention_request(&mut self, broker: usize, topic: &str, retention: Retention) -> i32 {
        let history = &mut self.broker(broker).history;
        history.request_count += 1;
        history.topics.retain(|name, (old, _)| name != topic || *old == retention);
        history.requests.retain(|_, (name, old)| name != topic || *old == retention);
        history.requests.insert(FIRST_RETENTION_REQUEST + history.request_count, (topic.into(), retention));
        FIRST_RETENTION_REQUEST + history.request_count
    }

    pub fn on_retention_acked(&mut self, broker: usize, id: i32) {
        let history = &mut self.broker(broker).history;
        if let Some((topic, retention)) = history.requests.remove(&id).filter(|(_, retention)| retention.is_set()) {
            history.topics.entry(topic).or_insert((retention, history.deleted_end));
        }
    }

    /// Forgets the retentions that a deletion of their topic, or a store from before their requests, has removed.
    pub fn forget_retentions(&mut self, broker: usize, is_lost: &dyn Fn(&str, Retention) -> bool) {
        let history = &mut self.broker(broker).history;
        history.topics.retain(|topic, (retention, _)| !is_lost(topic, *retention));
        history.requests.retain(|_, (topic, retention)| !is_lost(topic, *retention));
    }

    pub fn on_space(&mut self, broker: usize, completion: &StoreCompletion) {
        self.broker(broker).history.was_short |= match completion {
            StoreCompletion::Measured { usage, .. } => {
                usage.log.is_some_and(|disk| disk.used_percent() > RetentionPolicy::default().warning)
            }
            other => matches!(other, StoreCompletion::Stored { result: Err(StoreError::Full), .. }),
        };
    }

    /// Counts the shortages of a slave's disk once that disk is the master's.
    pub fn on_promotion(&mut self, broker: usize, slave: usize) {
        self.ledger.promoted.insert(broker);
        self.broker(broker).history.was_short |= std::mem::take(&mut self.broker(slave).history.was_short);
    }

    pub fn on_history_lost(&mut self, broker: usize, loss: &Loss) -> CheckResult {
        let history = &mut self.broker(broker).history;
        let is_promotion = loss.cause == LossCause::Promotion.name();
        let count = history.reported.entry(loss.topic.clone()).or_default();
        *count = if loss.is_minimum.is_some() || is_promotion {
            u64::MAX
        } else {
            count.saturating_add(loss.messages as u64)
        };
        if is_promotion {
            return Ok(());
        }
        Err(("DUR-13", format!("broker {broker} {loss}, although no setting asks for that")))
    }

    pub fn on_size_limit(&mut self, broker: usize, topic: &str) {
        self.broker(broker).history.limited.insert(topic.into());
    }

    pub fn on_explicit_expiry(&mut self, broker: usize) {
        self.broker(broker).history.has_explicit_expiry = true;
    }

    /// Returns whether a setting lets `broker` delete owed messages of `topic`.
    pub(super) fn may_delete_owed(&self, broker: usize, topic: &str) -> bool {
        self.brokers.get(&broker).is_some_and(|it| it.history.has_explicit_expiry || it.history.limited.contains(topic))
    }

    /// Checks that retention has deleted owed messages only because of a setting.
    pub fn check_loss_was_asked_for(&self, broker: usize, loss: &Loss) -> CheckResult {
        let is_retention =
            matches!(LossCause::parse(&loss.cause), Some(LossCause::Age | LossCause::Disk | LossCause::Cap));
        if !is_retention || self.may_delete_owed(broker, &loss.topic) {
            Ok(())
        } else {
            Err(("DUR-8", format!("broker {broker} {loss}, although no setting asks for that")))
        }
    }

    /// Returns whether retention is no excuse for a missing message of `topic` at `position`.
    pub fn must_keep(&self, broker: usize, topic: &str, position: u64) -> bool {
        let Some(History { topics, reported, was_short, .. }) = self.brokers.get(&broker).map(|it| &it.history) else {
            return false;
        };
        let is_covered =
            topics.get(topic).is_some_and(|(retention, from)| retention.bytes.is_none() && position >= *from);
        is_covered && !(*was_short && self.ledger.promoted.contains(&broker)) && !reported.contains_key(topic)
    }

    /// Returns whether `node` is a slave of `broker` whose own full disk has taken its copy of the record at `position`. The
    /// master must still have the record.
    pub(super) fn has_slave_dropped(&self, broker: usize, node: usize, position: u64) -> bool {
        let slave = self.brokers.get(&node).filter(|_| !self.uses_raft && node != broker);
        slave.is_some_and(|slave| slave.history.was_short && position < slave.log_start.max(slave.pending_log_start))
    }

    /// Returns whether `node` is or was a slave of `broker` whose own disk has been full.
    pub(super) fn was_slave_short(&self, broker: usize, node: usize) -> bool {
        let was_slave = !self.uses_raft && (node != broker || self.ledger.promoted.contains(&broker));
        was_slave && self.brokers.get(&node).is_some_and(|slave| slave.history.was_short)
    }

    /// Describes a topic that lacks more messages of its retention than its broker has reported.
    pub(super) fn unreported_history(&self) -> Option<String> {
        let mut all =
            self.brokers.iter().flat_map(|(broker, state)| (0..self.topics).map(move |topic| (*broker, state, topic)));
        all.find_map(|(broker, state, topic)| {
            let name = topic_name(topic);
            let (retention, from) = state.history.topics.get(&name).filter(|_| self.draining != Some(broker))?;
            let from = retention.bytes.map_or(0, |bytes| self.ledger.start_of_newest(broker, &name, bytes)).max(*from);
            let missing = self.seen.iter().filter(|(at, seen)| {
                (at.broker, at.topic) == (broker, topic)
                    && seen.position >= from
                    && !self.audit.contains_key(at)
                    && (seen.acked || !self.in_loss_window(**at))
                    && !self.is_destroyed(**at, seen.position)
            });
            let missing = missing.collect::<Vec<_>>();
            let reported = state.history.reported.get(&name).copied().unwrap_or(0);
            let (first, _) = missing.first().filter(|_| missing.len() as u64 > reported)?;
            Some(format!(
                "{name} lacks {} messages of {retention:?}, from {first:?} on, and {reported} were reported",
                missing.len()
            ))
        })
    }
}
