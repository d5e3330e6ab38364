//! Reports how much of its space the topics' history takes, so that an operator can act before it stops sends.

use skylark_core::prelude::*;
use skylark_core::topic_attributes::Recovery;
use skylark_store::Store;

use crate::Broker;

impl<S: Store> Broker<S> {
    /// Returns the size of all history, and the space that it can take. Returns `None` without a
    /// retention, or until the messages are counted and the space is known.
    pub(crate) fn history_space(&self) -> Option<(u64, u64)> {
        let topics = Some(&self.tables.topics).filter(|topics| topics.has_retentions())?;
        let retentions = topics.after(None).map(|topic| (topic.key, self.retentions_of(&topic.config.name).current));
        let histories = retentions.filter(|(_, retention)| self.is_history(*retention));
        // Messages beyond a topic's size limit go with their segment.
        let sizes = histories
            .map(|(key, retention)| Some(self.log.stored_bytes(key)?.min(retention.bytes.unwrap_or(u64::MAX))));
        let bytes = sizes.sum::<Option<u64>>()?;
        let limit = self.backlog_capacities().into_iter().flatten().min()?;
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
