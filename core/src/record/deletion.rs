//! Decides which records the deletion of a topic covers.

use super::{Record, properties};
use crate::ids::LogPos;
use crate::wire::names::{BROKER_ONLY, RETRY_PREFIX};

impl Record<'_> {
    /// Returns whether the record is a message of a deleted topic, or a deferred message or a retry for one.
    /// `was_deleted_after` tells whether a topic was deleted after a log position. A dead letter belongs to its group.
    pub fn is_deleted(&self, was_deleted_after: &dyn Fn(&str, LogPos) -> bool) -> bool {
        let get = |name| properties::get(self.properties, name);
        let topic = if BROKER_ONLY.contains(&self.topic) { get(properties::REAL_TOPIC) } else { Some(self.topic) };
        let retried = topic.filter(|topic| topic.starts_with(RETRY_PREFIX)).and_then(|_| get(properties::RETRY_TOPIC));
        topic.into_iter().chain(retried).any(|topic| was_deleted_after(topic, self.position))
    }
}
