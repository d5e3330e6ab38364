//! Compares the members of a consumer group.
//!
//! A member that pulls passes over the messages in its queues that it does not want, and leaves the queues of the other
//! members unread. Skylark's clients pop instead if that would lose a message. For any other client, the broker reports a
//! *conflict*.

use super::{ConsumerGroup, Profile};
use crate::state::clients::filter::FilterText;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::types::ReadMode;

/// Minimum interval between conflict reports for one group, in milliseconds.
const REPORT_INTERVAL_MS: u64 = 3_600_000;
/// Maximum length of a subscription summary, in characters.
const MAX_SUMMARY_CHARS: usize = 200;

/// Two consumers of one group, of which one makes the other miss messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionConflict {
    /// The client ids of the two consumers.
    pub members: [String; 2],
    /// A human-readable summary of each consumer's subscriptions.
    pub subscriptions: [String; 2],
}

/// Returns the name and the filter of a consumer without a membership that wants other messages of a topic than a filter.
pub type FindOutsider<'a> = dyn Fn(&str, FilterText<'_>) -> Option<(&'static str, String)> + 'a;

impl ConsumerGroup {
    /// Returns the client IDs among which a member divides the queues: those of the members that share a topic with it.
    pub fn peers(&self, own: &Profile) -> Vec<String> {
        let is_peer = |profile: &Profile| own.overlaps(profile) || own.own().next().is_none();
        self.ids_of(&|member| self.profiles.get(&member.profile).is_none_or(is_peer))
    }

    /// Returns whether the topics of the members make a member that can pop miss messages or retries while it pulls.
    pub fn has_uneven_topics(&self) -> bool {
        let mut pullers = self.profiles().filter(|profile| profile.mode == ReadMode::Pull);
        pullers.any(|puller| self.profiles().any(|other| has_uneven_topics(puller, other, other.pulls)))
    }

    pub fn find_conflict(&self, find_outsider: &FindOutsider<'_>) -> Option<SubscriptionConflict> {
        let is_fixed = |profile: &Profile| profile.pulls && profile.mode != ReadMode::Pull && !self.broadcasting;
        let ids = |id: u64| self.members.values().filter(move |it| it.profile == id).map(|it| &it.client_id);
        for (id, puller) in self.profiles.iter().filter(|(_, profile)| is_fixed(profile)) {
            let member = ids(*id).next()?;
            for (other_id, other) in &self.profiles {
                let has_other_filter = puller.own().any(|own| {
                    other.get(&own.topic).is_some_and(|(it, _)| !FilterText::of(it).is_equivalent(FilterText::of(own)))
                });
                // A client that has reconnected does not conflict with its old connection.
                if (has_other_filter || has_uneven_topics(puller, other, is_fixed(other)))
                    && let Some(other_member) = ids(*other_id).find(|it| *it != member)
                {
                    let mut pair = [(member, puller), (other_member, other)];
                    pair.rotate_left(usize::from(other_id < id));
                    let members = pair.map(|it| it.0.clone());
                    let subscriptions = pair.map(|it| summarize(it.1));
                    return Some(SubscriptionConflict { members, subscriptions });
                }
            }
            for own in puller.own() {
                if let Some((name, filter)) = find_outsider(&own.topic, FilterText::of(own)) {
                    let other = format!("{}: {filter}", own.topic).chars().take(MAX_SUMMARY_CHARS).collect();
                    let members = [member.clone(), name.into()];
                    let subscriptions = [summarize(puller), other];
                    return Some(SubscriptionConflict { members, subscriptions });
                }
            }
        }
        None
    }

    /// Returns the conflict if it should be logged now.
    pub fn take_unreported_conflict(&mut self, now: Instant) -> Option<SubscriptionConflict> {
        let is_due = self.conflict_reported_at.is_none_or(|at| now.ms_since(at) >= REPORT_INTERVAL_MS);
        let conflict = self.conflict.clone().filter(|_| is_due)?;
        self.conflict_reported_at = Some(now);
        Some(conflict)
    }
}

/// Returns whether `other` gets a share of queues that it does not read, or if it `shares_retries`, retries of other topics.
fn has_uneven_topics(puller: &Profile, other: &Profile, shares_retries: bool) -> bool {
    let is_covered = puller.is_within(other);
    !is_covered && puller.overlaps(other) || shares_retries && !(is_covered && other.is_within(puller))
}

fn summarize(profile: &Profile) -> String {
    let listed = profile.own().take(MAX_SUMMARY_CHARS / 8);
    let parts: Vec<String> = listed.map(|data| format!("{}: {}", data.topic, data.expression)).collect();
    parts.join(", ").chars().take(MAX_SUMMARY_CHARS).collect()
}
