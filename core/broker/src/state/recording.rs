//! Records failures, dead letters and changes, which `activity`, `metrics` and `history` report.
//!
//! Invariant: a failed delivery counts once, when its consumer reports it or else when its invisible time ends.

use skylark_core::ids::ConnId;
use skylark_core::wire::body::activity::DeliveryError;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::names::{is_system_group, retried_topic};
use skylark_store::Store;

use crate::Broker;
use crate::state::failure::Failure;
use crate::state::history::events::EventKind;
use crate::state::statistics::TopicEvent;
use crate::state::tables::topics::{DLQ, RETRY};

/// Number of samples in which a group's progress is ignored after a reset that its consumers perform. They commit the
/// new offsets within 5 s.
const CLIENT_RESET_SAMPLES: u64 = 3;
/// Topics that clients and Skylark's tools fill for their own use.
const TOOL_TOPICS: [&str; 2] = ["RMQ_SYS_TRACE_TOPIC", "SKYLARK_DLQ_RESENT"];

impl<S: Store> Broker<S> {
    /// Adds the creation or update of a topic to the history.
    pub(crate) fn record_topic_change(&mut self, name: &str, is_new: bool) {
        // Lag covers only the read queues, whose number may have changed.
        self.tables.offsets.touch_topic(name);
        self.record_change(if is_new { EventKind::TopicCreated } else { EventKind::TopicUpdated }, name, "");
    }

    /// Counts a failed delivery from `topic`, which can be a pop retry topic or a light queue.
    pub(crate) fn count_failure(&mut self, group: &str, topic: &str, failure: &Failure) {
        let parent = LiteTopic::from_queue(topic).map(|lite| lite.parent);
        let topic = self.log.queues().topic_key(parent.or(retried_topic(topic, group)).unwrap_or(topic));
        let cause = failure.cause.name().into();
        let consumer = failure.consumer.clone();
        let text = failure.error.clone();
        self.statistics.outcomes.record(
            group,
            topic,
            0,
            Some(DeliveryError { at: self.now.wall.0, cause, consumer, text }),
        );
    }

    /// Records that one message has failed `attempts` times, and gets another attempt.
    pub(crate) fn count_attempts(&mut self, group: &str, topic: &str, attempts: i32) {
        if let Some(topic) = self.log.queues().topic_key(topic) {
            self.statistics.outcomes.record_attempts(group, topic, attempts.max(0) as u64);
        }
    }

    /// Counts a delivery whose invisible time has ended, unless its consumer has reported it.
    pub(crate) fn count_expiry(&mut self, group: &str, topic: &str, failure: Option<&Failure>) {
        if let Some(failure) = failure.filter(|it| !it.cause.is_reported()) {
            self.count_failure(group, topic, failure);
        }
    }

    pub(crate) fn is_member(&self, conn: ConnId, group: &str) -> bool {
        self.clients.groups.consumers(group).is_some_and(|members| members.client_of(conn).is_some())
    }

    /// Returns whether this broker remembers how `group` reads `topic`.
    pub(crate) fn tracks_subscription(&self, group: &str, topic: &str) -> bool {
        !(self.is_slave() || topic.starts_with(RETRY) || is_system_group(group) || self.is_broadcasting(group))
    }

    pub(crate) fn is_broadcasting(&self, group: &str) -> bool {
        self.clients.groups.consumers(group).is_some_and(crate::state::clients::groups::ConsumerGroup::is_broadcasting)
    }

    /// Returns whether applications send to the topic, as opposed to the broker or a tool.
    pub(crate) fn is_user_topic(&self, name: &str) -> bool {
        !(self.is_system_topic(name) || name.starts_with(RETRY) || name.starts_with(DLQ) || TOOL_TOPICS.contains(&name))
    }

    /// Records a change of a topic or a consumer group. Ignores system topics and groups, and the old changes that a
    /// replica applies while it catches up.
    pub(crate) fn record_change(&mut self, kind: EventKind, subject: &str, detail: &str) {
        let is_group = matches!(kind, EventKind::OffsetReset | EventKind::GroupDeleted);
        let is_visible = if is_group { !is_system_group(subject) } else { self.is_user_topic(subject) };
        if is_visible && !(self.is_slave() && self.history.is_catching_up(self.now.mono)) {
            self.history.events.push(self.now.wall, kind, subject, detail);
        }
    }

    /// Records that an operator has moved a group's offsets in a topic, so that the move does not count as consumption.
    /// `by_clients` means that the group's consumers have yet to commit the new offsets.
    pub(crate) fn record_offset_reset(&mut self, group: &str, topic: &str, by_clients: bool) {
        self.history.progress.ignore_pair(group, topic, if by_clients { CLIENT_RESET_SAMPLES } else { 1 });
        self.record_change(EventKind::OffsetReset, group, topic);
    }

    /// Drops the statistics and the stored size of a topic that no longer exists.
    pub(crate) fn forget_topic_metrics(&mut self, name: &str) {
        if let Some(key) = self.log.queues().topic_key(name) {
            self.statistics.remove_topic(key, name);
            self.log.clear_topic_size(key);
        }
    }

    /// Counts an event in the topic's metrics, if the topic exists.
    pub(crate) fn count_topic_event(&mut self, topic: &str, event: TopicEvent) {
        if let Some(topic) = self.tables.topics.get(topic) {
            self.statistics.record_event(topic.key, event);
        }
    }

    /// Counts a dead-lettered message. `topic` comes from a client, so the count is attributed to it only if that topic
    /// exists.
    pub(crate) fn count_dead_letter(&mut self, group: &str, topic: &str) {
        let topic = if self.tables.topics.get(topic).is_some() { topic } else { "" };
        self.statistics.record_dead_letter(group, topic);
    }
}
