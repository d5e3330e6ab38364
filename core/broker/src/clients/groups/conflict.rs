//! Detects consumers in one group that have different subscriptions.
//!
//! The broker keeps only a group's latest subscription, so such consumers silently miss messages. The conflict is
//! logged and shown to admin tools.

use super::{ConsumerGroup, topics};
use crate::tables::topics::RETRY;
use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::sorted::sort;
use skylark_core::time::Instant;
use skylark_core::wire::types::{ConsumerData, Subscription};

/// Minimum interval between conflict reports for one group, in milliseconds.
const REPORT_INTERVAL_MS: u64 = 3_600_000;
/// Maximum length of a subscription summary, in characters.
const MAX_SUMMARY_CHARS: usize = 200;

/// Two consumers in one group that have different subscriptions. The first consumer set the group's stored
/// subscription, and the second consumer sent a different subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionConflict {
    /// The client ids of the two consumers.
    pub members: [String; 2],
    /// A human-readable summary of each consumer's subscriptions.
    pub subscriptions: [String; 2],
}

impl ConsumerGroup {
    /// Checks whether a member's subscriptions differ from the consumer group's, and records or clears the conflict.
    ///
    /// Returns the conflict if it should be reported. Reports are limited to one per `REPORT_INTERVAL_MS` for each
    /// group.
    pub(super) fn update_conflict(
        &mut self,
        now: Instant,
        conn: ConnId,
        id: &str,
        data: &ConsumerData,
    ) -> Option<SubscriptionConflict> {
        let found = self.find_conflict(conn, id, data);
        // A heartbeat without conflicting subscriptions clears the stored conflict only if its sender is the member
        // that caused that conflict.
        if found.is_some() || self.conflict.as_ref().is_some_and(|stored| stored.members[1] == id) {
            self.conflict = found;
        }
        let is_suppressed =
            self.conflict_reported_at.is_some_and(|reported_at| now.ms_since(reported_at) < REPORT_INTERVAL_MS);
        let conflict = self.conflict.clone().filter(|_| !is_suppressed)?;
        self.conflict_reported_at = Some(now);
        Some(conflict)
    }

    /// Clears the conflict if one of its two members has left.
    pub(super) fn clear_stale_conflict(&mut self) {
        let has_left = |id: &String| self.conn_of(id).is_none();
        if self.conflict.as_ref().is_some_and(|stored| stored.members.iter().any(has_left)) {
            self.conflict = None;
        }
    }

    fn find_conflict(&self, conn: ConnId, id: &str, data: &ConsumerData) -> Option<SubscriptionConflict> {
        let topics = topics(data);
        let mismatch = |incoming: &Subscription| {
            self.subscriptions.get(&incoming.topic).filter(|stored| !is_equivalent(incoming, &stored.data))
        };
        let dropped = self.subscriptions.iter().filter(|(topic, _)| topics.binary_search(&&***topic).is_err());
        let mut differing = data.subscriptions.iter().filter_map(mismatch).chain(dropped.map(|(_, stored)| stored));
        let is_other = |source| source != conn && self.client_of(source).is_some_and(|source| source != id);
        let source = differing.find(|stored| !stored.data.topic.starts_with(RETRY) && is_other(stored.source))?.source;
        let source_subscriptions =
            self.subscriptions.values().filter(|stored| stored.source == source).map(|stored| &stored.data);
        Some(SubscriptionConflict {
            members: [self.client_of(source)?.to_owned(), id.to_owned()],
            subscriptions: [summarize(source_subscriptions), summarize(data.subscriptions.iter())],
        })
    }
}

fn is_equivalent(first: &Subscription, second: &Subscription) -> bool {
    let is_tags = |data: &Subscription| data.expression_type.is_empty() || data.expression_type == "TAG";
    let sorted = |data: &Subscription| {
        let mut tags = data.tags.clone();
        sort(&mut tags);
        tags
    };
    is_tags(first) == is_tags(second)
        && (first.expression == second.expression
            || is_tags(first)
                && !first.tags.is_empty()
                && first.tags.len() == second.tags.len()
                && sorted(first) == sorted(second))
}

fn summarize<'s>(data: impl Iterator<Item = &'s Subscription>) -> String {
    let listed = data.filter(|data| !data.topic.starts_with(RETRY)).take(MAX_SUMMARY_CHARS / 8);
    let parts: Vec<String> = listed.map(|data| format!("{}: {}", data.topic, data.expression)).collect();
    parts.join(", ").chars().take(MAX_SUMMARY_CHARS).collect()
}
