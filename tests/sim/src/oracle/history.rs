//! A topic that keeps its messages forever loses none to retention while the disks have space (DUR-13).

use std::collections::BTreeSet;

use skylark_core::retention::RetentionPolicy;
use skylark_store::{StoreCompletion, StoreError};

use super::Oracle;

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// The topics that had an unlimited retention at every deletion so far, or `None` before the first one.
    topics: Option<BTreeSet<String>>,
}

impl Oracle {
    /// Records the topics with an unlimited retention in the table of a node that deletes segments or replaces a master.
    pub fn on_retentions(&mut self, broker: usize, unlimited: &BTreeSet<String>) {
        let topics = self.broker(broker).history.topics.get_or_insert_with(|| unlimited.clone());
        topics.retain(|topic| unlimited.contains(topic));
    }

    /// Ends the guarantee for a broker once one of its disks is short of space.
    pub fn on_space(&mut self, broker: usize, completion: &StoreCompletion) {
        let is_short = match completion {
            StoreCompletion::Measured { usage, .. } => {
                usage.log.is_some_and(|disk| disk.used_percent() > RetentionPolicy::default().forced)
            }
            other => matches!(other, StoreCompletion::Stored { result: Err(StoreError::Full), .. }),
        };
        if is_short {
            self.on_retentions(broker, &BTreeSet::new());
        }
    }

    /// Counts the shortages of a slave's disk once that disk is the master's.
    pub fn on_promotion(&mut self, broker: usize, slave: usize) {
        self.ledger.promoted.insert(broker);
        if let Some(topics) = self.broker(slave).history.topics.take() {
            self.on_retentions(broker, &topics);
        }
    }

    /// Returns whether retention is no excuse for a missing message of `topic`.
    pub fn keeps_forever(&self, broker: usize, topic: &str) -> bool {
        self.brokers
            .get(&broker)
            .and_then(|broker| broker.history.topics.as_ref())
            .is_some_and(|topics| topics.contains(topic))
    }
}
