//! Reports how much of its space the topics' history takes, so that an operator can act before it is shortened.

use skylark_core::prelude::*;
use skylark_core::retention::LIMITS;
use skylark_core::topic_attributes::Recovery;
use skylark_store::Store;

use crate::Broker;

impl<S: Store> Broker<S> {
    /// Returns the size of all history, and the size from which it is shortened or stops sends. Returns `None` without a
    /// retention, or until the messages are counted and the space is known.
    pub(crate) fn history_space(&self) -> Option<(u64, u64)> {
        let topics = Some(&self.tables.topics).filter(|topics| topics.has_retentions())?;
        let histories =
            topics.after(None).filter(|topic| self.is_history(self.retentions_of(&topic.config.name).current));
        let bytes = histories.map(|topic| self.log.stored_bytes(topic.key)).sum::<Option<u64>>()?;
        let in_log = Some(self.config.max_log_bytes).filter(|limit| *limit > 0);
        let on_disk = self.log.disk_space()[0].map(|disk| {
            let unusable = 100 - self.config.retention.warning.clamp(LIMITS[2].0, LIMITS[2].1);
            (self.log.size() + self.log.kept().disk_bytes() + disk.free)
                .saturating_sub(disk.total / 100 * u64::from(unusable))
        });
        let limit =
            in_log.map(|limit| limit.saturating_sub(self.log.segment_size())).into_iter().chain(on_disk).min()?;
        Some((bytes, limit))
    }

    /// Adds the space of the history, and the topics whose retention is unknown, to the runtime info.
    pub(crate) fn describe_history(&self, add: &mut dyn FnMut(&str, String)) {
        if let Some((bytes, limit)) = self.history_space() {
            add("historyBytes", bytes.to_string());
            add("historyLimitBytes", limit.to_string());
        }
        let topics = &self.tables.topics;
        let mut all = topics.after(None).take_while(|_| topics.has_retentions());
        if let Some(topic) = all.find(|topic| topic.policy.recovery == Some(Recovery::UNKNOWN)) {
            add("unknownRetention", topic.config.name.clone());
        }
    }
}
